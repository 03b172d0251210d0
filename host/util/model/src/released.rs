//! The only place where a decision depends on the wording of weir's errors and records.
//!
//! Servers up to release 26afaa38 send no error codes, and some of their records have only a sentence where later ones
//! have data. These texts are copies of what those releases wrote. Never change them, and match no new text here.

use crate::{ErrorCode, ExtensionStatus, Problem};

/// The first line of the reason for which a strict apply is refused. Each further line is a warning.
pub const STRICT_REFUSAL: &str = "nothing was applied, because the preview has warnings:";

/// Part of the error for a table that is stored, but that an instance has not confirmed.
pub const UNCONFIRMED_TABLE: &str = "but do not publish messages that depend on it yet";

/// The start of the stored reason for a manual rollback. Instances of every release read it from the shared state.
pub const MANUAL_ROLLBACK: &str = "manually rolled back";

/// The start of [`Diff::state`](crate::Diff::state) for a candidate that has been stopped. The reason follows.
pub const STOPPED_CANDIDATE: &str = "stopped: ";

/// The reason in a dead letter whose schema version may have been replaced.
const REPLACED_SCHEMA: &str = "its schema version has been deleted and used again, and it may have the earlier \
    definition; restart the producers that were connected at the deletion, with another name if theirs ends like app-1-2";

/// Returns the code of an error response that has none.
pub fn error_code(status: u16, reason: &str) -> ErrorCode {
    match status {
        400 if reason.starts_with("unknown query parameter") || reason.contains("` in the query; ") => {
            ErrorCode::Unsupported
        }
        403 if reason.ends_with("requires a superuser") => ErrorCode::NeedsSuperuser,
        403 if reason.contains("is not authorized") => ErrorCode::NeedsPermission,
        404 if reason.ends_with("is not registered") => ErrorCode::MissingClass,
        404 if reason.starts_with("the table ") && reason.ends_with("does not exist") => {
            ErrorCode::MissingTable
        }
        404 if is_missing_namespace(reason) => ErrorCode::MissingNamespace,
        404 if reason.contains("is not quarantined") || reason.contains("is not in the quarantine") => {
            ErrorCode::MissingMessage
        }
        412 if reason.starts_with(STRICT_REFUSAL) => ErrorCode::StrictRefusal,
        504 if reason.contains(UNCONFIRMED_TABLE) => ErrorCode::Unconfirmed,
        _ => ErrorCode::of_status(status),
    }
}

/// Returns whether a reason says that a namespace or a tenant is missing. These are also Pulsar's words, and its binary
/// protocol has no code for them, so they are still needed to choose a hint there.
pub fn is_missing_namespace(reason: &str) -> bool {
    let reason = reason.to_ascii_lowercase();
    ["namespace ", "tenant "].iter().any(|subject| reason.starts_with(subject))
        && reason.ends_with("does not exist")
}

/// Returns the problems in the reason of an error response that has no code.
pub fn problems(status: u16, reason: &str) -> Vec<Problem> {
    let is_item = |name: &str| name == "lister" || (name.ends_with(']') && !name.contains(' '));
    let of_item = |line: &str| {
        let (item, reason) = line.split_once(": ").filter(|(name, _)| is_item(name))?;
        Some(Problem::new(Some(item), reason))
    };
    match (status, reason.strip_prefix(STRICT_REFUSAL)) {
        (412, Some(warnings)) => warnings.trim().lines().map(|line| Problem::new(None, line)).collect(),
        (422, _) if reason.lines().any(|line| of_item(line).is_some()) => {
            reason.lines().map(|line| of_item(line).unwrap_or_else(|| Problem::new(None, line))).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the status of an extension from a server that sends only its state.
pub(crate) fn extension_status(state: &str) -> Option<ExtensionStatus> {
    let beginnings = [
        ("in-force", ExtensionStatus::Active),
        ("waits for a configuration", ExtensionStatus::Unconfigured),
        ("rejects its configuration", ExtensionStatus::Misconfigured),
        ("not loaded", ExtensionStatus::NotLoaded),
        ("waits", ExtensionStatus::Waiting),
    ];
    beginnings.into_iter().find(|(words, _)| state.starts_with(words)).map(|(_, status)| status)
}

/// Returns whether the reason in a stored rollback is that of a manual one.
pub fn is_manual_rollback(reason: &str) -> bool {
    let is_of_2254e70 = reason.starts_with("rolled back to version ") && reason.contains(" by hand (");
    reason.starts_with(MANUAL_ROLLBACK) || is_of_2254e70
}

/// Returns why a candidate in this state has been stopped, if it has.
pub fn candidate_stop(state: &str) -> Option<&str> {
    state.strip_prefix(STOPPED_CANDIDATE)
}

/// Returns whether the reason in a dead letter says that its schema version may have been replaced.
pub fn has_doubtful_schema(reason: &str) -> bool {
    reason.contains(REPLACED_SCHEMA)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reasons are those of release 26afaa38.
    #[test]
    fn errors_of_released_servers_get_the_codes_of_today() {
        for (status, reason, code) in [
            (400, r#"unknown query parameter "preview""#, "unsupported"),
            (400, "unknown field `all` in the query; supported parameters: tenant", "unsupported"),
            (400, "the body is not a binding: unknown field `topik`", "invalid"),
            (403, r#"role "bob" is not authorized: this requires a superuser"#, "needs-superuser"),
            (403, r#"role "bob" is not authorized: this requires consume on the topic"#, "needs-permission"),
            (403, "a.B@red can be used only for the topics of its own tenant", "forbidden"),
            (404, "demo.None is not registered", "missing-class"),
            (404, "the table out does not exist", "missing-table"),
            (404, "Namespace does not exist", "missing-namespace"),
            (404, "tenant red does not exist", "missing-namespace"),
            (404, "message 3:4 is not in the quarantine of subscription s", "missing-message"),
            (404, "message 3:4:-1 is not quarantined for subscription s", "missing-message"),
            (404, "subscription s does not exist", "not-found"),
            (412, "nothing was applied, because the preview has warnings:\none", "strict-refusal"),
            (
                504,
                "the table t is stored, but do not publish messages that depend on it yet: …",
                "unconfirmed",
            ),
            (504, "upstream timed out", "timed-out"),
        ] {
            assert_eq!(error_code(status, reason).to_string(), code, "{reason}");
        }
    }

    #[test]
    fn problems_are_read_from_the_lines_of_a_reason() {
        let expected =
            [Problem::new(Some("bindings[1]"), "a: b"), Problem::new(None, "removing a.B: it is in use")];
        assert_eq!(problems(422, "bindings[1]: a: b\nremoving a.B: it is in use"), expected);
        assert_eq!(problems(422, "a.B: it is no filter"), []);
        let warnings = problems(412, "nothing was applied, because the preview has warnings:\none\ntwo: b");
        assert_eq!(warnings, [Problem::new(None, "one"), Problem::new(None, "two: b")]);
    }
}
