//! One filter's result for one message.

use std::time::Duration;

use weir_types::{CallFailure, CallFailureKind, Verdict};

/// One filter's result for one message.
pub(crate) enum RowResult {
    Accept,
    Reject,
    Reschedule(Duration),
    Failed(CallFailure),
    /// Other messages of the batch failed and used up the isolation budget.
    NotEvaluated,
}

/// A result in the form in which two versions are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterVerdict {
    /// The message may be delivered.
    Accept,
    /// The message is filtered out and acknowledged.
    Reject,
    /// The message is evaluated again after this many milliseconds.
    Reschedule(u64),
    /// The version failed on this message individually.
    Failed,
}

impl RowResult {
    /// Returns the same error for each row, for a filter that cannot be called at all.
    pub(crate) fn fail_all(rows: &[u32], reason: String) -> Vec<Self> {
        let cause = CallFailure { kind: CallFailureKind::Error, reason };
        rows.iter().map(|_| Self::Failed(cause.clone())).collect()
    }

    pub(super) fn from_verdict(verdict: Verdict, guest_message: impl FnOnce() -> Option<String>) -> Self {
        match verdict {
            Verdict::Accept => Self::Accept,
            Verdict::Reject => Self::Reject,
            Verdict::Reschedule(delay) => Self::Reschedule(delay.into()),
            Verdict::Failed => Self::Failed(CallFailure {
                kind: CallFailureKind::Error,
                reason: match guest_message() {
                    Some(guest_message) => {
                        format!("the filter returned an error for this message: {guest_message}")
                    }
                    None => "the filter returned an error for this message".to_owned(),
                },
            }),
        }
    }

    pub(crate) fn failure(&self) -> Option<&CallFailure> {
        match self {
            Self::Failed(failure) => Some(failure),
            Self::Accept | Self::Reject | Self::Reschedule(_) | Self::NotEvaluated => None,
        }
    }

    /// Returns the result in the form used for comparisons, or `None` if the row was not evaluated.
    pub(crate) fn to_verdict(&self) -> Option<FilterVerdict> {
        Some(match self {
            Self::Accept => FilterVerdict::Accept,
            Self::Reject => FilterVerdict::Reject,
            Self::Reschedule(delay) => {
                FilterVerdict::Reschedule(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
            }
            Self::Failed(_) => FilterVerdict::Failed,
            Self::NotEvaluated => return None,
        })
    }

    pub(crate) fn is_verdict(&self) -> bool {
        matches!(self, Self::Accept | Self::Reject | Self::Reschedule(_))
    }
}

impl FilterVerdict {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Accept => "accept",
            Self::Reject => "reject",
            Self::Reschedule(_) => "reschedule",
            Self::Failed => "broke",
        }
    }
}

impl std::fmt::Display for FilterVerdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Reschedule(millis) => write!(f, "reschedule in {millis} ms"),
            other => f.write_str(other.as_str()),
        }
    }
}

/// Returns the last failure among the results.
pub(crate) fn last_failure(results: &[RowResult]) -> Option<&CallFailure> {
    results.iter().rev().find_map(RowResult::failure)
}

/// Returns the last failure if no row got a verdict.
pub(crate) fn all_failed(results: &[RowResult]) -> Option<&CallFailure> {
    if results.iter().any(RowResult::is_verdict) { None } else { last_failure(results) }
}
