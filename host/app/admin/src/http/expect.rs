//! The parameter `expect`, with which a change names the state that its caller has seen.
//!
//! A change of the plugin host checks it in its edit, which runs again if someone else commits first.

use std::fmt::Display;

use axum::http::StatusCode;
use weir_model::route::{Expect, NO_REVISION};

use super::errors::{ApiError, ApiResult};

/// Refuses a request if it names another revision than the one that `subject` has.
pub(crate) fn check(expect: &Expect, subject: impl Display, revision: &str) -> ApiResult<()> {
    let difference = match expect.as_deref() {
        None => return Ok(()),
        Some(expected) if expected == revision => return Ok(()),
        Some(NO_REVISION) => "exists already",
        Some(_) if revision == NO_REVISION => "no longer exists",
        Some(_) => "has changed in the meantime",
    };
    let reason = format!("{subject} {difference}, so nothing was done; check its present state first");
    Err(ApiError {
        revision: Some(revision.into()),
        ..ApiError::new(StatusCode::PRECONDITION_FAILED, reason)
    })
}
