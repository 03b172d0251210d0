//! Query parameter validation.
//!
//! Unknown parameters are rejected. If they were ignored, a typo could turn a filtered listing into a full
//! one, or delete the active version instead of the candidate.

use std::sync::Arc;

use axum::extract::{MatchedPath, Query, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::api::Call;
use super::errors::Refusal;
use super::{paths, properties};
use crate::config::nearest;

/// Every parameter that affects at least one operation. Add new parameters here.
pub(super) const TAKEN: &[&str] = &[
    "after",
    "again",
    "all",
    "applied",
    "brokerId",
    "bundle",
    "checkAllowAutoCreation",
    "class",
    "count",
    "excludeConsumers",
    "excludePublishers",
    "follow",
    "force",
    "from",
    "getEarliestTimeInBacklog",
    "group",
    "includeSystemTopic",
    "initialPosition",
    "key",
    "limit",
    "lines",
    "listenerName",
    "message",
    "messagePosition",
    "messageTTL",
    "mode",
    "pattern",
    "perPartition",
    "properties",
    "sample",
    "scope",
    "shadow",
    "subscription",
    "topic",
];

/// Pulsar's flags that weir cannot honour, with the reason. Only `false` is accepted.
const UNSUPPORTED_FLAGS: &[(&str, &str)] = &[
    ("isGlobal", "global policies require geo-replication, which is not supported; set a local policy"),
    ("metadata", "weir's ledgers have no BookKeeper metadata"),
    ("replicated", "replicated subscriptions require geo-replication, which is not supported"),
];

/// Parameters whose value is a name.
const NAMES: &[&str] = &["class", "group", "scope", "subscription", "topic"];

/// Middleware that validates query parameters.
///
/// weir's own operations reject any parameter that they do not declare. Pulsar ignores unknown parameters,
/// and its clients send some that have no effect on a single broker, so Pulsar's operations reject only
/// unsupported flags and misspellings.
///
/// Percent-encoding that is not valid UTF-8 is also rejected, because lossy decoding could name a different
/// resource.
pub(super) async fn are_known(State(calls): State<Arc<[Call]>>, request: Request, next: Next) -> Response {
    match check(&calls, &request) {
        Ok(()) => next.run(request).await,
        Err(refusal) => refusal.into_response(),
    }
}

fn check(calls: &[Call], request: &Request) -> Result<(), Refusal> {
    let query = request.uri().query().unwrap_or_default();
    if let Some(part) = query.split('&').find(|part| properties::decode(part).is_none()) {
        return Err(Refusal::bad_request(format!("{part:?} is not valid percent-encoded UTF-8")));
    }
    // A malformed query is rejected later by the handler's extractor.
    let given = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
        .map_or_else(|_| Vec::new(), |given| given.0);
    let is_ours = request.uri().path().starts_with("/weir/");
    let own_call = call_of(calls, request).filter(|_| is_ours);
    for (name, value) in &given {
        let name = name.as_str();
        paths::check_length("the parameter name", name)?;
        if !TAKEN.contains(&name) && (is_ours || TAKEN.iter().any(|taken| is_slip(name, taken))) {
            let meant =
                nearest(name, TAKEN).map(|meant| format!("; did you mean {meant}?")).unwrap_or_default();
            return Err(Refusal::bad_request(format!("unknown query parameter {name:?}{meant}")));
        }
        if let Some(call) = own_call.filter(|call| !call.query.contains(&name)) {
            let known = if call.query.is_empty() { "none".to_owned() } else { call.query.join(", ") };
            return Err(Refusal::bad_request(format!(
                "unknown field `{name}` in the query; supported parameters: {known}"
            )));
        }
        if let Some((_, reason)) = UNSUPPORTED_FLAGS.iter().find(|(flag, _)| *flag == name)
            && !(value.is_empty() || value.eq_ignore_ascii_case("false"))
        {
            return Err(Refusal::unsupported(format!("{name} must be false: {reason}")));
        }
        if NAMES.contains(&name) {
            paths::check_length(&format!("the parameter {name}"), value)?;
        }
    }
    Ok(())
}

fn call_of<'c>(calls: &'c [Call], request: &Request) -> Option<&'c Call> {
    let route = request.extensions().get::<MatchedPath>()?.as_str();
    let method = if request.method() == Method::HEAD { "get" } else { request.method().as_str() };
    calls.iter().find(|call| call.path == route && call.method.eq_ignore_ascii_case(method))
}

/// Returns whether `name` is so close to `expected` that it must be a typo.
fn is_slip(name: &str, meant: &str) -> bool {
    strsim::damerau_levenshtein(name, meant) <= meant.len() / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typo_detection_ignores_pulsar_parameters() {
        /// Parameters that Pulsar's clients send and weir ignores.
        const PULSARS: [&str; 9] = [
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
        for name in PULSARS {
            assert!(!TAKEN.iter().any(|taken| is_slip(name, taken)), "{name}");
        }
        for (name, meant) in [("propertes", "properties"), ("Mode", "mode"), ("froce", "force")] {
            assert!(TAKEN.iter().any(|taken| *taken == meant && is_slip(name, taken)), "{name}");
        }
    }
}
