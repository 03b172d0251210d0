//! Escaping of names and properties in tables, errors, logs and printed commands.

pub(crate) mod with_clients;
pub(crate) mod with_tools;
