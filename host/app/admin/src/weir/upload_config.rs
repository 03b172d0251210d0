//! Configuration uploaded with an artifact, either in a header or as a prefix of the request body.

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use serde_json::Value;

use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::parse_json;

/// Maximum length of `X-Weir-Config` in bytes. Servers and proxies limit the total size of request headers
/// and reject larger ones without explanation, and a configuration can exceed that limit.
const MAX_HEADER_BYTES: usize = 64 << 10;

/// Location of the configuration in an upload request.
pub(crate) enum UploadConfig {
    /// The request has no configuration.
    Absent,
    /// The value of the `X-Weir-Config` header.
    Header(Value),
    /// The configuration precedes the artifact in the body. `X-Weir-Config-Bytes` gives its length.
    BodyPrefix(u64),
}

impl UploadConfig {
    /// Parses the headers. `limit` is the maximum size of a request body without an artifact.
    pub(crate) fn from_headers(headers: &HeaderMap, limit: u64) -> ApiResult<Self> {
        let (header, length) = (headers.get("x-weir-config"), headers.get("x-weir-config-bytes"));
        match (header, length) {
            (None, None) => Ok(Self::Absent),
            (Some(_), Some(_)) => Err(ApiError::bad_request(
                "X-Weir-Config and X-Weir-Config-Bytes are mutually exclusive".to_owned(),
            )),
            (Some(json), None) if json.len() > MAX_HEADER_BYTES => Err(ApiError::new(
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                format!(
                    "the X-Weir-Config header is {} bytes, the limit is {MAX_HEADER_BYTES}; send the \
                         configuration before the artifact in the body with its length in \
                         X-Weir-Config-Bytes (as weir extension register does), or set it afterwards \
                         (weir extension configure, or PUT …/config)",
                    json.len()
                ),
            )),
            (Some(json), None) => read(json.as_bytes(), "the X-Weir-Config header").map(Self::Header),
            (None, Some(length)) => {
                let bytes = length.to_str().ok().and_then(|length| length.trim().parse::<u64>().ok());
                match bytes {
                    Some(bytes) if bytes > limit => {
                        Err(ApiError::too_large("the configuration", bytes, limit, "limits.admin-body"))
                    }
                    Some(bytes) => Ok(Self::BodyPrefix(bytes)),
                    None => Err(ApiError::bad_request(format!(
                        "X-Weir-Config-Bytes is {length:?}, expected a number of bytes"
                    ))),
                }
            }
        }
    }

    /// Returns the number of body bytes that precede the artifact.
    pub(crate) fn prefix_len(&self) -> u64 {
        match self {
            Self::Absent | Self::Header(_) => 0,
            Self::BodyPrefix(bytes) => *bytes,
        }
    }

    /// Returns the configuration, if any, and leaves only the artifact in `body`.
    pub(crate) fn take(self, body: &mut Bytes) -> ApiResult<Option<Value>> {
        match self {
            Self::Absent => Ok(None),
            Self::Header(config) => Ok(Some(config)),
            Self::BodyPrefix(bytes) => {
                let body_len = body.len();
                let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
                if bytes > body_len {
                    return Err(ApiError::bad_request(format!(
                        "X-Weir-Config-Bytes declares {bytes} bytes of configuration, but the body \
                             has only {body_len}"
                    )));
                }
                let prefix = body.split_to(bytes);
                read(&prefix, "the body prefix declared by X-Weir-Config-Bytes").map(Some)
            }
        }
    }
}

fn read(json: &[u8], origin: &str) -> ApiResult<Value> {
    parse_json(json)
        .map_err(|error| ApiError::bad_request(format!("{origin} is not a JSON configuration: {error}")))
}
