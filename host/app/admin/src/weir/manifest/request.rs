//! Reads the body of a request that has a manifest.

use std::sync::Arc;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, StatusCode, header};
use tokio::sync::OwnedSemaphorePermit;
use weir_model::{MANIFEST_BYTES_HEADER, Manifest};
use weir_plan::manifest::{Document, Options, Wanted};

use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::from_json;
use crate::{Admin, MAX_UPLOADS};

/// A manifest can be this many times as large as other requests, because it holds all bindings.
const MANIFEST_BODY_FACTOR: u64 = 16;

/// Returns a warning if bindings that were made one by one are too large for one manifest.
pub(super) fn size_warning(admin: &Admin, manifest: &Manifest) -> Option<String> {
    let needed = (serde_json::to_vec(manifest).ok()?.len() as u64).div_ceil(MANIFEST_BODY_FACTOR);
    (needed > admin.options.limits.admin_body.0).then(|| {
        format!(
            "the manifest is too large for one request; to apply it, raise limits.admin-body to {}KiB",
            needed.div_ceil(1024) + 1
        )
    })
}

/// Hold the permit while the artifacts are in memory.
pub(super) async fn read(
    access: &Access,
    options: &Options,
    headers: &HeaderMap,
    body: Body,
) -> ApiResult<(Wanted, OwnedSemaphorePermit)> {
    let (json, artifacts, permit) = read_body(access, headers, body).await?;
    access.peer.activity.enter("validating the manifest");
    let document: Document = from_json(&json, "a manifest with extensions, tables, bindings and a lister")?;
    let requester = access.requester();
    let options = options.clone();
    // Compressed files can expand far beyond the body. A table may be twice as large as its file.
    let room = access.admin.options.max_artifact_size.0.saturating_mul(2 * MAX_UPLOADS as u64);
    let wanted =
        blocking(&access.admin, move |_| document.read(artifacts, room, &requester, &options)).await??;
    Ok((wanted, permit))
}

/// Returns the manifest and what follows it. The request counts as so many uploads as its size needs.
async fn read_body(
    access: &Access,
    headers: &HeaderMap,
    body: Body,
) -> ApiResult<(Bytes, Bytes, OwnedSemaphorePermit)> {
    let number = |name: &str| {
        let parsed =
            headers.get(name).map(|value| value.to_str().ok().and_then(|text| text.parse::<u64>().ok()));
        parsed
            .map(|number| {
                number.ok_or_else(|| ApiError::bad_request(format!("{name} is not a number of bytes")))
            })
            .transpose()
    };
    let (json_len, body_len) = (number(MANIFEST_BYTES_HEADER)?, number(header::CONTENT_LENGTH.as_str())?);
    let (max_body, max_artifact) =
        (access.admin.options.limits.admin_body.0, access.admin.options.max_artifact_size.0);
    let max_json = max_body.saturating_mul(MANIFEST_BODY_FACTOR);
    if let Some(len) = json_len.or(body_len).filter(|len| *len > max_json) {
        return Err(ApiError::too_large(
            "the manifest",
            len,
            max_json,
            &format!("{MANIFEST_BODY_FACTOR} times limits.admin-body"),
        ));
    }
    let max_uploads = MAX_UPLOADS as u64;
    let uploads = json_len.map_or(0, |json| {
        body_len.map_or(max_uploads, |len| len.saturating_sub(json).div_ceil(max_artifact))
    });
    if uploads > max_uploads {
        let reason = format!(
            "the new artifacts and the tables together are larger than {MAX_UPLOADS} times plugins.max-artifact-size; register some of them first"
        );
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, reason));
    }
    if uploads > 0 {
        access.admit_upload()?;
    }
    // A large manifest needs as much memory as an upload.
    let permits = uploads.max(u64::from(json_len.or(body_len).is_none_or(|len| len > max_body)));
    let permit = Arc::clone(&access.admin.permits.uploads)
        .acquire_many_owned(u32::try_from(permits).unwrap_or(u32::MAX))
        .await;
    let permit = permit.map_err(|_never_closed| ApiError::unavailable())?;
    let limit = usize::try_from(max_json.saturating_add(uploads * max_artifact)).unwrap_or(usize::MAX);
    let mut bytes = to_bytes(body, limit)
        .await
        .map_err(|error| ApiError::bad_request(format!("cannot read the manifest: {error}")))?;
    let json_len =
        json_len.map_or(Some(bytes.len()), |len| usize::try_from(len).ok().filter(|len| *len <= bytes.len()));
    let json_len = json_len
        .ok_or_else(|| ApiError::bad_request(format!("the body is shorter than {MANIFEST_BYTES_HEADER}")))?;
    Ok((bytes.split_to(json_len), bytes, permit))
}
