//! Checks, limits and failures that calls to components and to native libraries have in common.

use weir_table::{Row, scope};
use weir_text::Reason;
use weir_types::{
    CallFailure, CallFailureKind, Field, Kind, ListRequest, NamespaceName, TopicName, TopicSet, Topics,
};

use crate::guest_log::truncate_reason;

/// Maximum number of names per `names` call, whatever the lister requests. A name can have thousands of
/// bytes; a lister that needs more names calls again.
const MAX_NAMES_PER_CALL: u32 = 4096;

/// Converts an error that an extension returned.
pub(crate) fn returned_error(reason: &str) -> CallFailure {
    CallFailure::new(CallFailureKind::Error, truncate_reason(reason))
}

pub(crate) fn invalid_response(reason: impl Into<Reason>) -> CallFailure {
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

/// Declares a table, with one column on each line.
pub(crate) fn declare_table(table: &str, columns: &str) -> Result<(), String> {
    scope::declare(table, columns.lines())
}

pub(crate) fn table_row(table: &str, key: &str) -> Result<Option<String>, String> {
    scope::with_row(table, key, |row| row.map(Row::to_json))
}

/// Returns the existing topics that a table names, in the rows that have a value in a column.
pub(crate) fn in_table(
    topics: &dyn Topics,
    namespace: &NamespaceName,
    [table, column, value, topic_column]: [&str; 4],
) -> Result<TopicSet, String> {
    let full_name = |name: &str| {
        let name = if name.contains('/') {
            TopicName::new(name)
        } else {
            TopicName::new(&format!("{namespace}/{name}"))
        };
        name.ok().map(|name| name.base())
    };
    let names = scope::with_matches(table, (column, value), topic_column, |cells| {
        Vec::from_iter(cells.filter_map(full_name))
    })?;
    let mut found = TopicSet::default();
    for page in names.chunks(MAX_NAMES_PER_CALL as usize) {
        // A client would create a topic that the table still names after its deletion.
        let existing = topics.named(&Vec::from_iter(page.iter().map(TopicName::as_str)))?.ranks;
        *std::sync::Arc::make_mut(&mut found.ranks) |= &*existing;
    }
    Ok(found)
}
