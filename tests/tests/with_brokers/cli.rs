//! The command line.

mod dry_run;
pub(crate) mod gateway_check;
mod manifests;
mod operator_commands;
