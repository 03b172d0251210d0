//! Checks, limits and failures that calls to components and to native libraries have in common.

use weir_types::{CallFailure, CallFailureKind, Field, Kind, ListRequest, TopicSet, Topics};

use crate::guest_log::truncate_reason;

/// Maximum number of names per `names` call, whatever the lister requests. A name can have thousands of
/// bytes; a lister that needs more names calls again.
const MAX_NAMES_PER_CALL: u32 = 4096;

/// Converts an error that an extension returned.
pub(crate) fn returned_error(reason: &str) -> CallFailure {
    CallFailure::new(CallFailureKind::Error, truncate_reason(reason))
}

pub(crate) fn invalid_response(reason: impl Into<String>) -> CallFailure {
    CallFailure::new(CallFailureKind::InvalidResponse, reason)
}

pub(crate) fn invalid_set(error: impl std::fmt::Display) -> CallFailure {
    invalid_response(format!("the lister returned an invalid topic set: {error}"))
}

pub(crate) fn wrong_kind(class: &str, kind: Kind) -> CallFailure {
    CallFailure::new(CallFailureKind::Error, format!("{class} is not a {kind}"))
}

pub(crate) fn check_same_fields(found: &[Field], earlier: &[Field]) -> Result<(), CallFailure> {
    let reason = "the filter declared different fields than it did earlier for the same configuration";
    if found == earlier { Ok(()) } else { Err(invalid_response(reason)) }
}

pub(crate) fn request_json(request: &ListRequest) -> Result<String, CallFailure> {
    serde_json::to_string(request).map_err(|error| {
        CallFailure::new(CallFailureKind::Error, format!("cannot serialize the listing request: {error}"))
    })
}

/// Returns the set of the topics in `names`, which has one name per line.
pub(crate) fn named(topics: &dyn Topics, names: &str) -> Result<TopicSet, String> {
    topics.named(&names.split('\n').filter(|name| !name.is_empty()).collect::<Vec<_>>())
}

/// Returns a page of the names in a set, one per line.
pub(crate) fn names(topics: &dyn Topics, set: &TopicSet, start: u32, limit: u32) -> Vec<u8> {
    topics.names(set, start as usize, limit.min(MAX_NAMES_PER_CALL) as usize).join("\n").into_bytes()
}
