//! The command line.

mod command_line;
mod demo;
mod dry_run;
mod extension_commands;
pub(crate) mod gateway_check;
mod manifests;
mod message_diagnosis;
mod objects;
pub(crate) mod operator_commands;
mod saved_files;
mod try_command;
