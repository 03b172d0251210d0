//! Receipts of changes with the header `Idempotency-Key`, so that no instance carries out a repeated request again.
//!
//! A receipt is an object in the audit log's store. It is created before the change, and deleted if the change fails.

use std::io;
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use tracing::warn;
use weir_auth::AuditLog;
use weir_model::route::Need;
use weir_model::{ErrorCode, Refusal};
use weir_registry::digest_of;

use super::access::Access;
use super::errors::{ApiError, ApiResult};
use super::signature::Operation;
use crate::blocking::blocking;

const HEADER: &str = "idempotency-key";
const FOLDER: &str = "receipts";

/// The content of a receipt once its change has been made.
const DONE: &[u8] = b"done";

/// Time for which a receipt is kept.
const LIFETIME: Duration = Duration::from_hours(24);

/// Returns the name of the receipt for a change through one of weir's own routes, if it has a key.
pub(super) fn name(operation: &Operation, access: &Access, request: &Request) -> Option<String> {
    let key = request.headers().get(HEADER)?;
    // Otherwise anybody could fill the store.
    let applies = operation.path.starts_with("/weir/") && operation.policy.need != Need::Nothing;
    let identity = format!("{key:?} {:?} {} {}", access.caller.role, request.method(), request.uri());
    applies.then(|| format!("{FOLDER}/{}", digest_of(identity.as_bytes())))
}

/// Runs a request, unless its receipt exists.
pub(super) async fn run_once(
    access: Access,
    name: String,
    request: Request,
    next: Next,
) -> ApiResult<Response> {
    let (log, receipt) = (access.admin.audit.clone(), name.clone());
    let refusal = blocking(&access.admin, move |_| claim(&log, &receipt)).await?.map_err(|error| {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("cannot store the request's receipt: {error}"))
    })?;
    if let Some(refusal) = refusal {
        return Ok(refusal.into_response());
    }
    let response = next.run(request).await;
    let code = response.extensions().get::<Refusal>().and_then(|refusal| refusal.code);
    let is_done = response.status().is_success() || code == Some(ErrorCode::Unconfirmed);
    let log = access.admin.audit.clone();
    if let Ok(Err(error)) = blocking(&access.admin, move |_| settle(&log, &name, is_done)).await {
        warn!(%error, "cannot update the receipts of requests");
    }
    Ok(response)
}

/// Creates a receipt, or returns what to answer if an earlier request has done that.
fn claim(log: &AuditLog, name: &str) -> io::Result<Option<ApiError>> {
    if log.store().create(name, b"")? {
        return Ok(None);
    }
    Ok(Some(match log.store().read(name, DONE.len() as u64)? {
        Some(content) if content == DONE => {
            ApiError::conflict("this request has been carried out already, and nothing was repeated")
                .with_code(ErrorCode::AlreadyDone)
        }
        _ => ApiError::conflict(
            "an earlier attempt of this request is still running, or was interrupted; check the present state first",
        ),
    }))
}

fn settle(log: &AuditLog, name: &str, is_done: bool) -> io::Result<()> {
    let store = log.store();
    if !is_done {
        return store.delete(name);
    }
    store.put(name, DONE)?;
    let mut expired = store.list(FOLDER)?;
    expired.retain(|receipt| receipt.modified.elapsed().is_ok_and(|age| age > LIFETIME));
    store.each(&expired, |receipt| store.delete(&format!("{FOLDER}/{}", receipt.name))).map(drop)
}
