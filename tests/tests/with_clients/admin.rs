//! The admin API, the metrics and the web console.

pub(crate) mod binding_history;
pub(crate) mod console_api;
pub(crate) mod escaping;
mod metrics;
mod metrics_reference;
pub(crate) mod monitoring;
pub(crate) mod openapi;
mod options;
mod pulsar_admin;
mod replay;
mod rewinds;
mod stock_admin;
