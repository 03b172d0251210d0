//! One filter's result for one message.

use weir_text::Reason;
use weir_types::{CallFailure, CallFailureKind, Delay, Rewrite, Verdict};

/// The reason for a failure that the filter has not explained.
const NO_REASON: &str = "the filter returned an error without a reason";

pub(crate) enum RowResult {
    Accept,
    /// A transform has accepted the message with these changes.
    Rewritten(Box<Rewrite>),
    Reject,
    Reschedule(Delay),
    Failed(CallFailure),
    /// Other messages of the batch failed and used up the isolation budget.
    NotEvaluated,
}

impl RowResult {
    /// Returns the same error for each row, for a filter that cannot be called at all.
    pub(crate) fn fail_all(rows: &[u32], reason: impl Into<Reason>) -> Vec<Self> {
        let cause = CallFailure::new(CallFailureKind::Error, reason);
        rows.iter().map(|_| Self::Failed(cause.clone())).collect()
    }

    pub(super) fn from_verdict(verdict: Verdict, guest_message: impl FnOnce() -> Option<Reason>) -> Self {
        match verdict {
            Verdict::Accept => Self::Accept,
            Verdict::Reject => Self::Reject,
            Verdict::Reschedule(delay) => Self::Reschedule(delay),
            Verdict::Failed => {
                let reason = guest_message().unwrap_or_else(|| NO_REASON.into());
                Self::Failed(CallFailure::new(CallFailureKind::Error, reason))
            }
        }
    }

    pub(crate) fn rewrite(&self) -> Option<&Rewrite> {
        if let Self::Rewritten(rewrite) = self { Some(rewrite) } else { None }
    }

    pub(crate) fn failure(&self) -> Option<&CallFailure> {
        match self {
            Self::Failed(failure) => Some(failure),
            Self::Accept | Self::Rewritten(_) | Self::Reject | Self::Reschedule(_) | Self::NotEvaluated => {
                None
            }
        }
    }

    /// Returns the result in the form used for comparisons, or `None` if the row was not evaluated.
    pub(crate) fn to_verdict(&self) -> Option<Verdict> {
        Some(match self {
            Self::Accept | Self::Rewritten(_) => Verdict::Accept,
            Self::Reject => Verdict::Reject,
            Self::Reschedule(delay) => Verdict::Reschedule(*delay),
            Self::Failed(_) => Verdict::Failed,
            Self::NotEvaluated => return None,
        })
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.failure().is_some_and(|failure| failure.kind == CallFailureKind::Temporary)
    }

    pub(crate) fn is_verdict(&self) -> bool {
        matches!(self, Self::Accept | Self::Rewritten(_) | Self::Reject | Self::Reschedule(_))
    }
}

pub(crate) fn last_failure(results: &[RowResult]) -> Option<&CallFailure> {
    results.iter().rev().find_map(RowResult::failure)
}

/// Returns the last failure if no row got a verdict.
pub(crate) fn all_failed(results: &[RowResult]) -> Option<&CallFailure> {
    if results.iter().any(RowResult::is_verdict) { None } else { last_failure(results) }
}
