//! Validation of query parameters, and of the names of weir's headers.
//!
//! Unknown parameters are rejected. If they were ignored, a typo could turn a filtered listing into a full
//! one, or delete the active version instead of the candidate.

use std::collections::BTreeSet;

use axum::extract::{Query, Request, State};
use axum::middleware::Next;
use axum::response::Response;

use super::errors::{ApiError, ApiResult};
use super::openapi::UPLOAD_HEADERS;
use super::signature::{Operation, Operations};
use super::{paths, properties};
use weir_model::{ErrorCode, MANIFEST_BYTES_HEADER};
use weir_text::nearest;

/// Pulsar's flags that weir cannot honour, with the reason. Only `false` is accepted.
const UNSUPPORTED_FLAGS: &[(&str, &str)] = &[
    ("isGlobal", "global policies require geo-replication, which is not supported; set a local policy"),
    ("metadata", "weir's ledgers have no BookKeeper metadata"),
    ("replicated", "replicated subscriptions require geo-replication, which is not supported"),
];

/// Parameters whose value is a name.
const NAME_PARAMS: &[&str] = &["class", "group", "scope", "subscription", "topic"];

/// Middleware that validates query parameters.
///
/// weir's own operations reject any parameter that they do not declare. Pulsar ignores unknown parameters,
/// and its clients send some that have no effect on a single broker, so Pulsar's operations reject only
/// unsupported flags and misspellings.
///
/// Percent-encoding that is not valid UTF-8 is also rejected, because lossy decoding could name a different
/// resource.
pub(crate) async fn validate_query(
    State(operations): State<Operations>,
    request: Request,
    next: Next,
) -> ApiResult<Response> {
    check(&operations, &request)?;
    Ok(next.run(request).await)
}

fn check(operations: &Operations, request: &Request) -> ApiResult<()> {
    let query = request.uri().query().unwrap_or_default();
    if let Some(part) = query.split('&').find(|part| properties::decode(part).is_none()) {
        return Err(ApiError::bad_request(format!("{part:?} is not valid percent-encoded UTF-8")));
    }
    // A malformed query is rejected later by the handler's extractor.
    let given = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
        .map_or_else(|_| Vec::new(), |given| given.0);
    let is_weir_route = request.uri().path().starts_with("/weir/");
    if is_weir_route {
        request.headers().keys().try_for_each(|name| check_header(name.as_str()))?;
    }
    let operation = operations.matched(request.method(), request.extensions());
    for (name, value) in &given {
        let name = name.as_str();
        paths::check_length("the parameter name", name)?;
        if operation.is_none_or(|operation| operation.query_names().all(|it| it != name)) {
            let known = known_names(&operations.0);
            if !known.contains(&name) && (is_weir_route || known.iter().any(|param| is_typo(name, param))) {
                let suggestion = nearest(name, &known)
                    .map(|suggestion| format!("; did you mean {suggestion}?"))
                    .unwrap_or_default();
                return Err(unknown_parameter(format!("unknown query parameter {name:?}{suggestion}")));
            }
            if let Some(operation) = operation.filter(|_| is_weir_route) {
                let supported = operation.query_names().collect::<Vec<_>>().join(", ");
                let supported = if supported.is_empty() { "none" } else { &supported };
                return Err(unknown_parameter(format!(
                    "unknown field `{name}` in the query; supported parameters: {supported}"
                )));
            }
        }
        if let Some((_, reason)) = UNSUPPORTED_FLAGS.iter().find(|(flag, _)| *flag == name)
            && !(value.is_empty() || value.eq_ignore_ascii_case("false"))
        {
            return Err(ApiError::unsupported(format!("{name} must be false: {reason}")));
        }
        if NAME_PARAMS.contains(&name) {
            paths::check_length(&format!("the parameter {name}"), value)?;
        }
    }
    Ok(())
}

/// Refuses an unknown `X-Weir-` header. `name` is in lower case.
fn check_header(name: &str) -> ApiResult<()> {
    let known = || UPLOAD_HEADERS.iter().map(|(name, ..)| *name).chain([MANIFEST_BYTES_HEADER]);
    if !name.starts_with("x-weir-") || known().any(|it| it.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    let known = Vec::from_iter(known()).join(", ");
    Err(unknown_parameter(format!("unknown header {name:.100?}; supported headers: {known}")))
}

fn unknown_parameter(reason: String) -> ApiError {
    ApiError::bad_request(reason).with_code(ErrorCode::Unsupported)
}

/// Returns every parameter that affects at least one operation.
fn known_names(operations: &[Operation]) -> Vec<&str> {
    BTreeSet::from_iter(operations.iter().flat_map(Operation::query_names)).into_iter().collect()
}

/// Returns whether `name` is so close to `expected` that it must be a typo.
fn is_typo(name: &str, expected: &str) -> bool {
    strsim::damerau_levenshtein(name, expected) <= expected.len() / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typo_detection_ignores_pulsar_parameters() {
        /// Parameters that Pulsar's clients send and weir ignores.
        const IGNORED_PULSAR_PARAMS: [&str; 9] = [
            "authoritative",
            "createLocalTopicOnly",
            "deleteSchema",
            "getPreciseBacklog",
            "getTotalNonContiguousDeletedMessagesRange",
            "metadata",
            "replicated",
            "subscriptionBacklogSize",
            "updateLocalTopicOnly",
        ];
        let operations = crate::all_routes().operations;
        let known = known_names(&operations);
        for name in IGNORED_PULSAR_PARAMS {
            assert!(!known.iter().any(|param| is_typo(name, param)), "{name}");
        }
        for (name, expected) in [("propertes", "properties"), ("Mode", "mode"), ("froce", "force")] {
            assert!(known.iter().any(|param| *param == expected && is_typo(name, param)), "{name}");
        }
    }
}
