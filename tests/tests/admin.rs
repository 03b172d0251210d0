//! The admin API, the metrics and the web console.

pub(crate) mod binding_history;
pub(crate) mod change_records;
pub(crate) mod console_api;
mod errors;
pub(crate) mod escaping;
pub(crate) mod metrics;
pub(crate) mod monitoring;
mod network;
pub(crate) mod openapi;
pub(crate) mod options;
mod ready;
mod revisions;
mod supervision;
pub(crate) mod with_clients;
pub(crate) mod with_tools;
