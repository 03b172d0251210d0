//! The admin API, the metrics and the web console.

mod binding_history;
mod console_api;
mod monitoring;
mod openapi;
