//! Reads an uploaded artifact, its signature and its headers.

use std::sync::Arc;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, StatusCode, header};
use tokio::sync::OwnedSemaphorePermit;
use weir_registry::{MAX_SIGNATURE_BYTES, Upload};

use super::upload_config::UploadConfig;
use crate::Admin;
use crate::http::errors::{ApiError, ApiResult};

/// Reads an artifact and the metadata in its headers. Hold the upload permit while the artifact is in memory.
///
/// An oversized body is rejected by its declared length before it is buffered. Any bytes that the client
/// still sends are discarded so that it receives the error (see `drain_body.rs`).
pub(crate) async fn read_upload(
    admin: &Admin,
    force: bool,
    from: String,
    headers: &HeaderMap,
    body: Body,
) -> ApiResult<(Upload, OwnedSemaphorePermit)> {
    let limit = admin.options.max_artifact_size;
    let declared_len =
        header_text(headers, header::CONTENT_LENGTH.as_str())?.and_then(|length| length.parse::<u64>().ok());
    let upload_config = UploadConfig::from_headers(headers, admin.options.limits.admin_body.0)?;
    let signature_len = signature_len(headers)?;
    let prefix_len = upload_config.prefix_len().saturating_add(signature_len.unwrap_or(0));
    let artifact = declared_len.map(|declared_len| declared_len.saturating_sub(prefix_len));
    if let Some(declared_len) = artifact.filter(|declared_len| *declared_len > limit.0) {
        return Err(ApiError::too_large("the artifact", declared_len, limit.0, "plugins.max-artifact-size"));
    }
    let crc32 = match header_text(headers, "x-weir-crc32")? {
        None => None,
        Some(hex) => Some(u32::from_str_radix(hex, 16).map_err(|error| {
            ApiError::bad_request(format!("X-Weir-Crc32 is {hex:?}, expected up to 8 hex digits: {error}"))
        })?),
    };
    // A line of `sha256sum` also has the file's name.
    let sha256 = header_text(headers, "x-weir-sha256")?
        .map(|line| line.split(' ').next().unwrap_or(line).to_ascii_lowercase());
    let permit = Arc::clone(&admin.permits.uploads)
        .acquire_owned()
        .await
        .map_err(|_never_closed| ApiError::unavailable())?;
    let max_body_len = usize::try_from(limit.0.saturating_add(prefix_len)).unwrap_or(usize::MAX);
    let mut bytes = to_bytes(body, max_body_len).await.map_err(|error| match declared_len {
        // The request declared no length, so reading may have stopped at the limit.
        None => ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the artifact is unreadable or larger than {limit} (plugins.max-artifact-size): {error}"),
        ),
        Some(_) => ApiError::bad_request(format!("cannot read the artifact: {error}")),
    })?;
    let config = upload_config.take(&mut bytes)?;
    let signature = signature_len.map(|len| take_signature(&mut bytes, len)).transpose()?;
    if bytes.is_empty() && (config.is_some() || crc32.is_some() || sha256.is_some()) {
        let reason = "X-Weir-Config, X-Weir-Crc32 and X-Weir-Sha256 require a component in the request body";
        return Err(ApiError::bad_request(reason));
    }
    if header_text(headers, header::CONTENT_TYPE.as_str())?.is_some_and(|kind| kind.contains("form"))
        && !bytes.is_empty()
        && let Err(error) = weir_runtime::sniff(&bytes)
    {
        let error = ApiError::from(weir_registry::RegisterError::NotAnArtifact(error));
        let reason = format!(
            "{}; with curl, use --data-binary @FILE, because -d and -F change the body",
            error.reason
        );
        return Err(ApiError { reason, ..error });
    }
    Ok((Upload { bytes, crc32, sha256, signature, config, force, from }, permit))
}

/// Returns the length of the signature, which is in the body between any configuration and the artifact.
fn signature_len(headers: &HeaderMap) -> ApiResult<Option<u64>> {
    let Some(text) = header_text(headers, "x-weir-signature-bytes")? else { return Ok(None) };
    match text.parse() {
        Ok(len) if len <= MAX_SIGNATURE_BYTES => Ok(Some(len)),
        Ok(len) => Err(ApiError::too_large("the signature", len, MAX_SIGNATURE_BYTES, "not configurable")),
        Err(_) => Err(ApiError::bad_request(format!(
            "X-Weir-Signature-Bytes is {text:?}, expected a number of bytes"
        ))),
    }
}

fn take_signature(body: &mut Bytes, len: u64) -> ApiResult<String> {
    let Some(len) = usize::try_from(len).ok().filter(|len| *len < body.len()) else {
        return Err(ApiError::bad_request(format!(
            "X-Weir-Signature-Bytes declares {len} bytes of signature before the component, but the body has only {}",
            body.len()
        )));
    };
    weir_text::decode(&body.split_to(len)).map(String::from).map_err(|error| {
        ApiError::bad_request(format!(
            "the signature declared by X-Weir-Signature-Bytes is not text: {error}"
        ))
    })
}

fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> ApiResult<Option<&'h str>> {
    match headers.get(name).map(|value| value.to_str()) {
        None => Ok(None),
        Some(Ok(header_text)) => Ok(Some(header_text.trim())),
        Some(Err(_)) => Err(ApiError::bad_request(format!("the {name} header is not valid text"))),
    }
}
