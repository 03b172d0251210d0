//! The admin API, the metrics and the web console.

mod binding_history;
mod change_records;
mod console;
mod console_api;
mod errors;
mod escaping;
mod metrics;
mod metrics_reference;
pub(crate) mod monitoring;
mod network;
mod openapi;
mod options;
mod pulsar_admin;
mod ready;
mod replay;
mod stock_admin;
