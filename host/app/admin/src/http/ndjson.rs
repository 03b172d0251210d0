//! Streamed responses in newline-delimited JSON.
//!
//! The listener closes idle connections, so a stream that has no output sends spaces from time to time.

use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;

use crate::Admin;

/// Maximum time without output.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Number of spaces that keep a connection alive. It exceeds `listener::MIN_PROGRESS_BYTES`.
pub(crate) const KEEP_ALIVE_BYTES: usize = 512;

pub(crate) fn keep_alive_interval(admin: &Admin) -> Duration {
    KEEP_ALIVE_INTERVAL.min(admin.options.limits.admin_idle / 4)
}

pub(crate) fn keep_alive_line() -> String {
    format!("{:KEEP_ALIVE_BYTES$}\n", "")
}

/// Formats a value as a line of JSON that ends with `padding` spaces.
pub(crate) fn line(value: &impl Serialize, padding: usize) -> String {
    let json = serde_json::to_string(value).expect("a line contains only strings and numbers");
    format!("{json}{:padding$}\n", "")
}

pub(crate) fn response(body: Body) -> Response {
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}
