//! Receipts of changes with the header `Idempotency-Key`, so that no instance carries out a repeated request again.
//!
//! A receipt is an object in the audit log's store. It is created empty before the change, and deleted if the change fails.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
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
const MAX_BYTES: u64 = 64 << 20;

/// Time for which a receipt is kept.
const LIFETIME: Duration = Duration::from_hours(24);

/// The response to a change that has been made. This is a stored format.
#[derive(Serialize, Deserialize)]
struct Receipt {
    /// The SHA-256 of the request's body.
    request: Vec<u8>,
    status: u16,
    headers: Vec<(String, String)>,
    body: String,
    /// Present if the change is unconfirmed.
    refusal: Option<Refusal>,
}

impl Receipt {
    fn into_response(self) -> ApiResult<Response> {
        let mut response = Response::builder().status(self.status);
        for (name, value) in self.headers {
            response = response.header(name, value);
        }
        if let Some(refusal) = self.refusal {
            response = response.extension(refusal);
        }
        response.body(self.body.into()).map_err(ApiError::internal)
    }
}

/// Returns the name of the receipt for a change through one of weir's own routes, if it has a key.
pub(super) fn name(operation: &Operation, access: &Access, request: &Request) -> ApiResult<Option<String>> {
    let Some(key) = request.headers().get(HEADER) else { return Ok(None) };
    if key.is_empty() {
        return Err(ApiError::bad_request("the header Idempotency-Key is empty"));
    }
    // Otherwise anybody could fill the store.
    let applies = operation.path.starts_with("/weir/") && operation.policy.need != Need::Nothing;
    let identity = format!("{key:?} {:?} {} {}", access.caller.role, request.method(), request.uri());
    Ok(applies.then(|| format!("{FOLDER}/{}", digest_of(identity.as_bytes()))))
}

/// Runs a request, or answers it from its receipt.
pub(super) async fn run_once(
    access: Access,
    name: String,
    request: Request,
    next: Next,
) -> ApiResult<Response> {
    let (log, receipt) = (access.admin.audit.clone(), name.clone());
    let earlier = blocking(&access.admin, move |_| claim(&log, &receipt)).await?.map_err(|error| {
        let reason =
            format!("cannot store the request's receipt, which the command line does not need: {error}");
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    })?;
    let ((parts, body), digest) = (request.into_parts(), Arc::new(Mutex::new(Sha256::new())));
    let updated = Arc::clone(&digest);
    let mut body = body.into_data_stream().inspect_ok(move |chunk| updated.lock().update(chunk));
    let digest = move || digest.lock().finalize_reset().to_vec();
    if let Some(json) = earlier {
        while body.try_next().await.map_err(|error| ApiError::bad_request(error.to_string()))?.is_some() {}
        let reason = match serde_json::from_slice::<Receipt>(&json) {
            Ok(receipt) if receipt.request == digest() => return receipt.into_response(),
            Ok(_) => "an earlier attempt of this request has been carried out with other content",
            Err(_) => "an earlier attempt of this request is still running, or was interrupted",
        };
        return Err(ApiError::conflict(format!("{reason}; check the present state first")));
    }
    let (parts, body) = next.run(Request::from_parts(parts, Body::from_stream(body))).await.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(ApiError::internal)?;
    let (refusal, text) =
        (parts.extensions.get::<Refusal>(), |bytes| String::from_utf8_lossy(bytes).into_owned());
    let is_made =
        parts.status.is_success() || refusal.is_some_and(|it| it.code == Some(ErrorCode::Unconfirmed));
    let receipt = is_made.then(|| Receipt {
        request: digest(),
        status: parts.status.as_u16(),
        headers: parts
            .headers
            .iter()
            .map(|(name, value)| (name.to_string(), text(value.as_bytes())))
            .collect(),
        body: text(&body),
        refusal: refusal.cloned(),
    });
    let log = access.admin.audit.clone();
    if let Ok(Err(error)) = blocking(&access.admin, move |_| settle(&log, &name, receipt)).await {
        warn!(%error, "cannot update the receipts of requests");
    }
    Ok(Response::from_parts(parts, body.into()))
}

/// Creates a receipt, or returns its content if an earlier request has done that.
fn claim(log: &AuditLog, name: &str) -> io::Result<Option<Vec<u8>>> {
    if log.store().create(name, b"")? {
        return Ok(None);
    }
    Ok(Some(log.store().read(name, MAX_BYTES)?.unwrap_or_default().into()))
}

fn settle(log: &AuditLog, name: &str, receipt: Option<Receipt>) -> io::Result<()> {
    let store = log.store();
    let Some(receipt) = receipt else { return store.delete(name) };
    store.put(name, &serde_json::to_vec(&receipt)?)?;
    let mut expired = store.list(FOLDER)?;
    expired.retain(|receipt| receipt.modified.elapsed().is_ok_and(|age| age > LIFETIME));
    store.each(&expired, |receipt| store.delete(&format!("{FOLDER}/{}", receipt.name))).map(drop)
}
