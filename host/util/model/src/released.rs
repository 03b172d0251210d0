//! The only place where a decision depends on the wording of weir's records, or of Pulsar's errors.
//!
//! Some stored records have a sentence and no field for their kind. Never change these texts, and match no new text here.

/// The start of the stored reason for a manual rollback. Instances of every release read it from the shared state.
pub const MANUAL_ROLLBACK: &str = "manually rolled back";

/// The start of [`Diff::state`](crate::Diff::state) for a candidate that has been stopped. The reason follows.
pub const STOPPED_CANDIDATE: &str = "stopped: ";

/// In the stored reason for a failed trial, this precedes the extension's error.
pub const LAST_FAILURE: &str = "; last failure: ";

/// The reason in a dead letter whose schema version may have been replaced.
const REPLACED_SCHEMA: &str = "its schema version has been deleted and used again, and it may have the earlier \
    definition; restart the producers that were connected at the deletion, with another name if theirs ends like app-1-2";

/// Returns whether a reason says that a namespace or a tenant is missing. These are Pulsar's words. Neither its binary
/// protocol nor its admin API has a code for them.
pub fn is_missing_namespace(reason: &str) -> bool {
    let reason = reason.to_ascii_lowercase();
    ["namespace ", "tenant "].iter().any(|subject| reason.starts_with(subject))
        && reason.ends_with("does not exist")
}

/// Returns whether the reason in a stored rollback is that of a manual one.
pub fn is_manual_rollback(reason: &str) -> bool {
    let is_by_hand = reason.starts_with("rolled back to version ") && reason.contains(" by hand (");
    reason.starts_with(MANUAL_ROLLBACK) || is_by_hand
}

/// Returns why a candidate in this state has been stopped, if it has.
pub fn candidate_stop(state: &str) -> Option<&str> {
    state.strip_prefix(STOPPED_CANDIDATE)
}

/// Returns whether the reason in a dead letter says that its schema version may have been replaced.
pub fn has_doubtful_schema(reason: &str) -> bool {
    reason.contains(REPLACED_SCHEMA)
}

/// Removes an extension's error, which can quote a message, from a text that may have the reason for a failed trial.
pub fn remove_last_failure(text: &mut String) {
    text.truncate(text.find(LAST_FAILURE).unwrap_or(text.len()));
}
