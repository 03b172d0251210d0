//! Results of evaluating a chain: per-message outcomes, failures and pause reasons.

use std::sync::Arc;
use std::time::Duration;

use weir_model::ErrorCode;
use weir_registry::{ConfiguredExtension, Unavailable, VersionIdentity};
use weir_text::{Reason, Remedy};
use weir_types::{CallFailure, ClassName, TopicName};

use super::UNAVAILABLE_RETRY_DELAY;
use crate::retry::is_final;

/// A chain's result for one message, after the failure policy is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Every filter accepted the message.
    Accept,
    /// A filter rejected the message. It is filtered out and acknowledged for this subscription.
    Reject,
    /// A filter rescheduled the message for evaluation after this delay.
    Reschedule(Duration),
    /// A filter failed on the message and the policy is `deliver`. The other filters accepted it.
    Deliver(Arc<Failure>),
    /// The message is withheld for a retry. Either a filter failed on it individually and the policy is
    /// `withhold` or `pause`; or the policy is `discard` but the filter itself may be faulty; or the message was not
    /// evaluated in time.
    Withhold(Arc<Failure>),
    /// A filter failed on the message individually and the policy is `discard`, so it is acknowledged.
    Discard(Arc<Failure>),
}

/// Reason that a filter returned no verdict for a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum Failure {
    /// The filter failed on this message individually.
    #[error("{class} failed: {}", .cause.cause())]
    Failed { class: ClassName, identity: Arc<VersionIdentity>, cause: CallFailure },
    /// The filter failed on a batch, and time ran out while its messages were evaluated individually. This
    /// message is retried later.
    #[error(
        "{class} failed on a batch and is too slow to evaluate its messages individually; this message \
         was not evaluated"
    )]
    NotEvaluated { class: ClassName },
    /// The filter cannot be called. Occurs only with the `deliver` policy.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The filter is skipped because its circuit breaker is open. Occurs only with the `deliver` policy.
    #[error(
        "{class} is skipped while its circuit breaker is open, because it failed on every message; \
             last failure: {cause}"
    )]
    CircuitOpen { class: ClassName, cause: CallFailure },
    /// A call of the filter hangs. Occurs only with the `deliver` policy.
    #[error("{class} hangs in a call and is skipped until the call returns")]
    Hung { class: ClassName },
}

impl Failure {
    /// Returns whether this version of the filter would fail on the same message again.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Failed { cause, .. } if is_final(cause))
    }

    /// Returns whether the cause is outside the message, which must therefore be neither discarded nor skipped.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Failed { cause, .. } if cause.kind == weir_types::CallFailureKind::Temporary)
    }

    /// Returns the filter's class.
    pub fn class(&self) -> &ClassName {
        match self {
            Self::Failed { class, .. }
            | Self::NotEvaluated { class }
            | Self::CircuitOpen { class, .. }
            | Self::Hung { class } => class,
            Self::Unavailable(unavailable) => unavailable.class(),
        }
    }
}

/// A chain's result for a batch.
#[derive(Clone, Debug, PartialEq)]
pub enum Evaluation {
    /// One outcome per message, in order.
    Completed(Vec<Outcome>),
    /// No message was evaluated and none may be delivered. Delivery pauses at the cursor.
    Paused(Paused),
}

/// A pause in delivery. No message is delivered or acknowledged, and no attempt is counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paused {
    /// The reason for the pause.
    pub reason: PauseReason,
    /// The delay before pinning the chain again.
    pub retry_after: Duration,
}

/// Reason that delivery to a subscription is paused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum PauseReason {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error("delivery was paused by {by}; the backlog is kept until someone resumes it")]
    ByOperator { by: String },
    #[error("a recovery is rewinding the subscription; delivery continues when it has moved the cursors")]
    Rewinding,
    /// Two patterns match the topic, for the same subscriptions.
    #[error(
        "patterns {first:?} and {second:?} both match {topic}; bind the topic by name, or change one \
             of the patterns"
    )]
    Ambiguous { topic: TopicName, first: String, second: String },
    /// A filter's circuit breaker is open because it failed on every message of several batches.
    #[error("{class} fails on every message; last failure: {cause}; correct the filter, or roll it back")]
    CircuitOpen { class: ClassName, cause: CallFailure },
    #[error(
        "{class} (version {version}) hangs in a call that cannot be interrupted; activate another \
             version (replace its file, or {}), or unbind it",
        Remedy::RollBack(.class.to_string())
    )]
    Hung { class: ClassName, version: String },
    /// The pinned filter was failing and has since been replaced or unbound. Evaluation is retried
    /// immediately with the current chain.
    #[error("{class} has been replaced or unbound")]
    Replaced { class: ClassName },
    /// The chain has the bindings of an earlier commit than the classes. Its owner is about to look it up again.
    #[error("the bindings have just changed; try again")]
    Outdated,
    #[error("cannot get the schema of a message: {reason}; delivery resumes when the schema can be read")]
    NoSchema { reason: String },
    /// A required binding cannot be enforced.
    #[error("{reason}")]
    Required { reason: String },
    /// A filter reads what an earlier redaction changes, and has not said which value it means.
    #[error("{reason}")]
    ReadsHidden { reason: Reason },
    /// The subscription's stored `weir.filter` cannot be used.
    #[error("{reason}")]
    BadConsumerFilter { reason: String },
    #[error(
        "the failure policy `pause` stops delivery at {message}: {cause}; fix the filter, or bind it with \
         --on-failure withhold to continue without the message"
    )]
    Stopped { message: String, cause: String },
    /// A consumer that gets no retries waits at a temporary failure.
    #[error(
        "delivery waits at {message} until a temporary failure ends: {cause}; if the message is at fault, make that a plain error"
    )]
    Temporary { message: String, cause: String },
    /// A non-durable subscription [may not skip](crate::OnFailure::may_skip) a message on which the filters have failed.
    #[error(
        "a reader cannot pass {message}, which has no verdict: {cause}; fix the filter or change the binding, seek past the \
         message, or bind with --on-failure discard or deliver"
    )]
    NoVerdict { message: String, cause: String },
    /// An Exclusive or Failover subscription of the embedded broker waits for a message that is rescheduled or retried.
    #[error(
        "later messages cannot overtake on this subscription type; {message} waits for a retry: {cause}; if that lasts, \
         correct the filter or bind it with another --on-failure"
    )]
    Ordered { message: String, cause: String },
    #[error(
        "a consumer that is orderly or has no retry topic waits at {message}: {cause}; without a verdict, the message is \
         dead-lettered after {seconds} seconds"
    )]
    Orderly { message: String, cause: String, seconds: u64 },
    #[error(
        "delivery waits at {message}, which has no verdict, until it can be moved to the retry or dead-letter queue: {cause}; check that the broker accepts writes"
    )]
    NotMoved { message: String, cause: String },
}

/// A pause as operators and their programs see it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive] // So that other crates must call `new`.
pub struct PauseStatus {
    /// Its kind.
    pub code: ErrorCode,
    /// Its description.
    pub reason: String,
}

impl PauseStatus {
    /// Every code that a pause may have. A test requires a row for each in `docs/troubleshooting.md`.
    const CODES: [ErrorCode; 8] = [
        ErrorCode::PausedByOperator,
        ErrorCode::MissingClass,
        ErrorCode::MissingTable,
        ErrorCode::UnusableChain,
        ErrorCode::FailingFilter,
        ErrorCode::WaitingMessage,
        ErrorCode::Unavailable,
        ErrorCode::Other,
    ];

    /// Creates a status. Debug builds assert that the code is one of those for pauses.
    pub fn new(code: ErrorCode, reason: String) -> Self {
        debug_assert!(Self::CODES.contains(&code), "add {code} to PauseStatus::CODES");
        Self { code, reason }
    }

    /// Returns whether something is wrong, so that an alert should fire.
    pub fn is_fault(&self) -> bool {
        self.code != ErrorCode::PausedByOperator
    }

    /// Returns the status for a failure of weir, its store or the cluster.
    pub fn unavailable(reason: String) -> Self {
        Self::new(ErrorCode::Unavailable, reason)
    }

    /// Returns the status for messages that hold up later ones.
    pub fn waiting(reason: String) -> Self {
        Self::new(ErrorCode::WaitingMessage, reason)
    }
}

impl Paused {
    /// Returns a pause for something that may be available again soon.
    pub fn unavailable(reason: impl Into<PauseReason>) -> Self {
        Self { reason: reason.into(), retry_after: UNAVAILABLE_RETRY_DELAY }
    }

    /// Returns a pause with a short retry delay, since the call may still return.
    pub(crate) fn hung(filter: &ConfiguredExtension) -> Self {
        Self::unavailable(PauseReason::hung(filter))
    }

    pub(crate) fn circuit_open(class: &ClassName, cause: CallFailure, retry_after: Duration) -> Self {
        Self { reason: PauseReason::CircuitOpen { class: class.clone(), cause }, retry_after }
    }
}

impl PauseReason {
    /// Returns its code and its description.
    pub fn status(&self) -> PauseStatus {
        PauseStatus::new(self.code(), self.to_string())
    }

    fn code(&self) -> ErrorCode {
        match self {
            Self::ByOperator { .. } | Self::Rewinding => ErrorCode::PausedByOperator,
            Self::Ambiguous { .. }
            | Self::Required { .. }
            | Self::ReadsHidden { .. }
            | Self::BadConsumerFilter { .. } => ErrorCode::UnusableChain,
            Self::CircuitOpen { .. } | Self::Hung { .. } => ErrorCode::FailingFilter,
            Self::Stopped { .. }
            | Self::Temporary { .. }
            | Self::NoVerdict { .. }
            | Self::Ordered { .. }
            | Self::Orderly { .. } => ErrorCode::WaitingMessage,
            Self::Unavailable(Unavailable::Temporary { .. })
            | Self::Replaced { .. }
            | Self::Outdated
            | Self::NoSchema { .. }
            | Self::NotMoved { .. } => ErrorCode::Unavailable,
            Self::Unavailable(cause) => cause.missing_part().unwrap_or(ErrorCode::UnusableChain),
        }
    }

    pub(super) fn hung(filter: &ConfiguredExtension) -> Self {
        Self::Hung { class: filter.class().clone(), version: filter.identity().to_string() }
    }
}

impl std::fmt::Display for Paused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; retrying in {} ms", self.reason, self.retry_after.as_millis())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use weir_types::{CallFailureKind, Kind};

    use super::*;

    /// Returns the code and the symptom, without backticks, of each row of the manual's table of pauses.
    fn documented_pauses() -> Vec<(String, String)> {
        let page = include_str!("../../../../../docs/troubleshooting.md");
        let (_, section) = page.split_once("\n## Why a subscription pauses\n").unwrap();
        let lines = section.lines().take_while(|line| !line.starts_with('#'));
        let rows = lines.filter(|line| line.starts_with("| `")).map(|row| {
            let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim().replace('`', "")));
            (cells[1].clone(), cells[2].clone())
        });
        rows.collect()
    }

    /// Returns the listed variants of an enum. It does not compile if one is left out.
    macro_rules! every_variant {
        ($name:ident: $($variant:ident { $($field:tt: $value:expr),* }),* $(,)?) => {{
            let _is_exhaustive = |value: &$name| match value {
                $($name::$variant { .. } => ()),*
            };
            [$($name::$variant { $($field: $value),* }),*]
        }};
    }

    #[test]
    fn manual_has_a_row_for_every_code_of_a_pause() {
        let documented = BTreeSet::from_iter(documented_pauses().into_iter().map(|(code, _)| code));
        assert_eq!(documented, BTreeSet::from(PauseStatus::CODES.map(|code| code.to_string())));
    }

    #[test]
    fn manual_quotes_the_start_of_every_reason() {
        // The placeholders are the manual's. A text that another module writes is left empty.
        let class = || ClassName::new("CLASS").unwrap();
        let message = || "MESSAGE".to_owned();
        let of_class = every_variant!(Unavailable:
            Missing { class: class() },
            WrongKind { class: class(), expected: Kind::Filter },
            Rejected { class: class(), reason: "".into() },
            Temporary { class: class(), reason: "".into() },
        );
        let reasons = every_variant!(PauseReason:
            Unavailable { 0: of_class[0].clone() },
            Ambiguous { topic: TopicName::new("a/b/c").unwrap(), first: "A".into(), second: "B".into() },
            CircuitOpen { class: class(), cause: CallFailure::new(CallFailureKind::Error, "") },
            Hung { class: class(), version: "VERSION".into() },
            Replaced { class: class() },
            Outdated {},
            ByOperator { by: "ROLE".into() },
            Rewinding {},
            NoSchema { reason: String::new() },
            Required { reason: String::new() },
            ReadsHidden { reason: "".into() },
            BadConsumerFilter { reason: String::new() },
            Stopped { message: message(), cause: String::new() },
            Temporary { message: message(), cause: String::new() },
            NoVerdict { message: message(), cause: String::new() },
            Ordered { message: message(), cause: String::new() },
            Orderly { message: message(), cause: String::new(), seconds: 30 },
            NotMoved { message: message(), cause: String::new() },
        );
        let rows = documented_pauses();
        for reason in reasons.into_iter().chain(of_class.map(PauseReason::from)) {
            let status = reason.status();
            let (code, text) = (status.code.to_string(), status.reason.replace('`', ""));
            let start = Vec::from_iter(text.split_whitespace().take(4)).join(" ");
            let has_row = rows.iter().any(|(of_row, symptom)| *of_row == code && symptom.contains(&start));
            assert!(has_row, "docs/troubleshooting.md has no row for {code} with {start:?}");
        }
    }
}
