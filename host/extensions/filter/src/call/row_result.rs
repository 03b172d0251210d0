//! One filter's result for one message.

use std::time::Duration;

use weir_types::{CallFailure, CallFailureKind, Verdict};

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
pub(crate) enum FilterVerdict {
    Accept,
    Reject,
    Reschedule(Duration),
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
            Verdict::Failed => {
                let detail = guest_message().map_or_else(String::new, |message| format!(": {message}"));
                let reason = format!("the filter returned an error for this message{detail}");
                Self::Failed(CallFailure::new(CallFailureKind::Error, reason))
            }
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
            Self::Reschedule(delay) => FilterVerdict::Reschedule(*delay),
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
            Self::Reschedule(delay) => write!(f, "reschedule in {} ms", delay.as_millis()),
            other => f.write_str(other.as_str()),
        }
    }
}

pub(crate) fn last_failure(results: &[RowResult]) -> Option<&CallFailure> {
    results.iter().rev().find_map(RowResult::failure)
}

/// Returns the last failure if no row got a verdict.
pub(crate) fn all_failed(results: &[RowResult]) -> Option<&CallFailure> {
    if results.iter().any(RowResult::is_verdict) { None } else { last_failure(results) }
}
