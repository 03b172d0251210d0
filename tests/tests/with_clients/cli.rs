//! The command line.

pub(crate) mod demo;
pub(crate) mod dry_run;
mod manifests;
mod message_diagnosis;
pub(crate) mod operator_commands;
mod saved_files;
mod try_command;
