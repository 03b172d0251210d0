//! The command line.

mod command_line;
pub(crate) mod dry_run;
mod extension_commands;
mod first_steps;
pub(crate) mod gateway_check;
pub(crate) mod manifests;
mod objects;
pub(crate) mod operator_commands;
pub(crate) mod saved_files;
pub(crate) mod try_command;
pub(crate) mod with_clients;
