//! The admin API, the metrics and the web console.

mod change_records;
mod console;
mod escaping;
mod monitoring;
