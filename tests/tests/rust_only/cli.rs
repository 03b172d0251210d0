//! The command line.

mod command_line;
mod extension_commands;
mod first_steps;
pub(crate) mod gateway_check;
pub(crate) mod manifests;
mod objects;
mod operator_commands;
pub(crate) mod saved_files;
pub(crate) mod try_command;
