//! Error responses.

use reqwest::{Method, Response, StatusCode};
use serde::Deserialize as _;
use serde_json::Value;
use weir_model::{ERROR_CODE_HEADER, ErrorCode, Refusal, released};

use super::AdminError;

/// Length at which a reason is truncated, because it may be a stack trace.
const MAX_REASON_CHARS: usize = 1000;

/// Returns the error for a response. `in_header` is the code from its header, which Pulsar's routes use.
pub(super) fn error(
    method: Method,
    path: String,
    status: StatusCode,
    in_header: Option<ErrorCode>,
    body: &[u8],
) -> AdminError {
    let Refusal { reason: text, code, problems, .. } = parse(body);
    let code = code.or(in_header).unwrap_or_else(|| match status {
        StatusCode::NOT_FOUND if released::is_missing_namespace(&text) => ErrorCode::MissingNamespace,
        _ => ErrorCode::of_status(status.as_u16()),
    });
    let reason = match text.char_indices().nth(MAX_REASON_CHARS) {
        _ if text.is_empty() => status.canonical_reason().unwrap_or("refused").to_owned(),
        // The page comes from a proxy or from an unrelated server.
        _ if text.starts_with('<') => format!("{status}, with an HTML page instead of an error message"),
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    };
    AdminError::Refused { method, path, status, reason, code, problems }
}

/// Returns the report in the error of an unconfirmed change, as JSON.
pub(super) fn report(body: &[u8]) -> Option<Vec<u8>> {
    Some(parse(body).report?.to_string().into_bytes())
}

pub(super) fn code_in_header(response: &Response) -> Option<ErrorCode> {
    let name = response.headers().get(ERROR_CODE_HEADER)?.to_str().ok()?;
    ErrorCode::deserialize(Value::from(name)).ok()
}

/// Reads what it can from a body. That of a proxy may be plain text, or have a `code` of another kind.
fn parse(body: &[u8]) -> Refusal {
    let json: Value = weir_model::json::from_slice(body).unwrap_or_default();
    Refusal::deserialize(&json).unwrap_or_else(|_foreign| {
        let mut refusal = Refusal::default();
        refusal.reason = match json["reason"].as_str() {
            Some(reason) => reason.to_owned(),
            None => String::from_utf8_lossy(body).trim().to_owned(),
        };
        refusal
    })
}
