//! The admin API, the metrics and the web console.

mod binding_history;
pub(crate) mod change_records;
pub(crate) mod console_api;
mod errors;
pub(crate) mod metrics;
mod network;
pub(crate) mod openapi;
mod options;
mod ready;
mod supervision;
