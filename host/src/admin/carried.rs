//! Configuration uploaded with an artifact, either in a header or as a prefix of the request body.

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use serde_json::Value;

use super::errors::Refusal;
use super::names::from_json;

/// Maximum length of `X-Weir-Config` in bytes. Servers and proxies limit the total size of request headers
/// and reject larger ones without explanation, and a configuration can exceed that limit.
const MAX_HEADER: usize = 64 << 10;

/// Location of the configuration in an upload request.
pub(super) enum Carried {
    /// The request has no configuration.
    Nothing,
    /// The value of the `X-Weir-Config` header.
    Here(Value),
    /// The configuration precedes the artifact in the body. `X-Weir-Config-Bytes` gives its length.
    InFront(u64),
}

impl Carried {
    /// Parses the headers. `limit` is the maximum size of a request body without an artifact.
    pub(super) fn of(headers: &HeaderMap, limit: u64) -> Result<Self, Refusal> {
        let (header, length) = (headers.get("x-weir-config"), headers.get("x-weir-config-bytes"));
        match (header, length) {
            (None, None) => Ok(Self::Nothing),
            (Some(_), Some(_)) => Err(Refusal::bad_request(
                "X-Weir-Config and X-Weir-Config-Bytes are mutually exclusive".to_owned(),
            )),
            (Some(json), None) if json.len() > MAX_HEADER => Err(Refusal::new(
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                format!(
                    "the X-Weir-Config header is {} bytes, the limit is {MAX_HEADER}; send the \
                         configuration before the artifact in the body with its length in \
                         X-Weir-Config-Bytes (as weir extension register does), or set it afterwards \
                         (weir extension configure, or PUT …/config)",
                    json.len()
                ),
            )),
            (Some(json), None) => read(json.as_bytes(), "the X-Weir-Config header").map(Self::Here),
            (None, Some(length)) => {
                let bytes = length.to_str().ok().and_then(|length| length.trim().parse::<u64>().ok());
                match bytes {
                    Some(bytes) if bytes > limit => {
                        Err(Refusal::too_large("the configuration", bytes, limit, "limits.admin-body"))
                    }
                    Some(bytes) => Ok(Self::InFront(bytes)),
                    None => Err(Refusal::bad_request(format!(
                        "X-Weir-Config-Bytes is {length:?}, expected a number of bytes"
                    ))),
                }
            }
        }
    }

    /// Returns the number of body bytes that precede the artifact.
    pub(super) fn in_front(&self) -> u64 {
        match self {
            Self::Nothing | Self::Here(_) => 0,
            Self::InFront(bytes) => *bytes,
        }
    }

    /// Returns the configuration, if any, and leaves only the artifact in `body`.
    pub(super) fn take(self, body: &mut Bytes) -> Result<Option<Value>, Refusal> {
        match self {
            Self::Nothing => Ok(None),
            Self::Here(config) => Ok(Some(config)),
            Self::InFront(bytes) => {
                let there = body.len();
                let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
                if bytes > there {
                    return Err(Refusal::bad_request(format!(
                        "X-Weir-Config-Bytes declares {bytes} bytes of configuration, but the body \
                             has only {there}"
                    )));
                }
                let first = body.split_to(bytes);
                read(&first, "the body prefix declared by X-Weir-Config-Bytes").map(Some)
            }
        }
    }
}

fn read(json: &[u8], what: &str) -> Result<Value, Refusal> {
    from_json(json, "a JSON configuration")
        .map_err(|refusal| Refusal::bad_request(refusal.reason.replacen("the body", what, 1)))
}
