//! The message filter trait, verdicts and call failures.

use std::sync::Arc;
use std::time::Duration;

use weir_model::Explanation;
use weir_schema::decode::Format;
use weir_text::{Reason, reason};

use crate::Finding;
use crate::message::{Field, Messages};
use crate::{ReadName, Rewrite, RuleMatches, TopicSchemas};

/// A filter's decision about one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Deliver the message.
    Accept,
    /// Filter the message out: it is permanently acknowledged for this subscription.
    Reject,
    /// Evaluate the message again after this delay.
    Reschedule(Delay),
    /// The filter returned an error for this message. This is a failure, not a reject.
    Failed,
}

/// A delay in whole milliseconds, as in the contract, of at most 49 days. It keeps the per-message
/// [`Verdict`] at eight bytes, where a `Duration` would need sixteen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay(u32);

impl Delay {
    /// Creates a delay of `millis` milliseconds.
    pub const fn from_millis(millis: u32) -> Self {
        Self(millis)
    }
}

impl From<Delay> for Duration {
    fn from(delay: Delay) -> Self {
        Self::from_millis(delay.0.into())
    }
}

/// Evaluates batches of messages. An instance belongs to one worker and is never called concurrently.
///
/// Implemented by native libraries, components and built-in filters.
pub trait MessageFilter: Send {
    /// Evaluates `rows` (ascending indices into `messages`) and appends one verdict per row to `verdicts`, in
    /// order.
    ///
    /// # Errors
    /// Fails if the whole call failed. No message then has a verdict, `verdicts` is unchanged, and the
    /// instance must be discarded.
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure>;

    /// For a transform, takes the changes to each message that has been accepted since the last call, in order.
    fn take_rewrites(&mut self) -> Option<Vec<Rewrite>> {
        None
    }

    /// For a transform with rules, takes their matches since the last call.
    fn take_matches(&mut self) -> Option<RuleMatches> {
        None
    }

    /// Returns the properties that a built-in filter reads and that none of the rows has. `in_payload` adds such fields of
    /// the payload, for which it decodes the rows again.
    fn absent_names(&mut self, _messages: &Messages<'_>, _rows: &[u32], _in_payload: bool) -> Vec<ReadName> {
        Vec::new()
    }

    /// Returns whether the filter is certain to reject a message, whatever the values of the fields that are unknown.
    fn rejects_regardless(
        &mut self,
        _messages: &Messages<'_>,
        _row: u32,
        _is_unknown: fn(&Field) -> bool,
    ) -> bool {
        false
    }

    /// Checks the configuration against the schemas of the topics that a binding covers.
    ///
    /// # Errors
    /// Returns why it cannot work for them.
    fn check_schemas(&self, _topics: &[TopicSchemas]) -> Result<(), String> {
        Ok(())
    }

    /// Explains the verdict on one message, if this kind of filter can.
    fn explain(&mut self, _messages: &Messages<'_>, _row: u32) -> Option<Explanation> {
        None
    }

    /// Returns likely mistakes in the configuration, for messages of this format.
    fn warnings(&self, _format: &Format) -> Vec<Finding> {
        Vec::new()
    }

    /// Returns whether the filter is known to read a field that the schema of this format lacks.
    fn reads_unknown_field(&self, _format: &Format) -> bool {
        false
    }
}

/// Prepares named values for an explanation: the first few, each cut to a readable length. `None` is a missing value.
pub fn shown_values(values: impl Iterator<Item = (String, Option<String>)>) -> Vec<(String, String)> {
    /// The payload may be decoded once for each.
    const MAX_VALUES: usize = 16;
    const MAX_VALUE_CHARS: usize = 200;
    let shown = |(name, text): (String, Option<String>)| {
        let text = text.unwrap_or_else(|| "(missing)".to_owned());
        let cut = text.char_indices().nth(MAX_VALUE_CHARS).map(|(end, _)| format!("{}…", &text[..end]));
        (name, cut.unwrap_or(text))
    };
    values.take(MAX_VALUES).map(shown).collect()
}

/// A failed call into an extension. It must never be treated as a reject or as an empty listing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}: {reason}")]
pub struct CallFailure {
    /// The kind of failure.
    pub kind: CallFailureKind,
    /// A one-line message for the operator.
    pub reason: Reason,
    /// Where a component was when it trapped or was interrupted.
    pub backtrace: Option<Arc<Backtrace>>,
}

/// The functions that a component was running. It contains no data of the component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backtrace {
    /// The escaped function names, innermost first. Empty if the component has no names.
    pub frames: Vec<String>,
    /// After a missed deadline, how to find the place in the component's language, if the frames may not show it.
    pub hint: Option<&'static str>,
}

impl Backtrace {
    /// What is shown for a backtrace without frames.
    pub const UNAVAILABLE: &str = "unavailable, because the component was built without function names";
}

impl std::fmt::Display for Backtrace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.frames.is_empty() {
            true => f.write_str(Self::UNAVAILABLE),
            false => f.write_str(&self.frames.join(" <- ")),
        }
    }
}

impl CallFailure {
    /// Creates a failure.
    pub fn new(kind: CallFailureKind, reason: impl Into<Reason>) -> Self {
        Self { kind, reason: reason.into(), backtrace: None }
    }

    /// Returns the text that follows the word "failed". It leaves out the kind of a plain error.
    pub fn cause(&self) -> &dyn std::fmt::Display {
        if self.kind == CallFailureKind::Error { &self.reason } else { self }
    }

    /// Returns the failure of a later call to the instance that failed with this one.
    #[cold]
    pub fn repeated(&self) -> Self {
        Self::new(self.kind, reason!("this instance failed earlier and must be discarded: {}", self.reason))
    }
}

/// The kind of a call failure. Each kind is counted separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum CallFailureKind {
    /// The extension returned an error.
    Error,
    /// A component trapped because of a panic, `unreachable`, or a forbidden import.
    Trap,
    /// A native library panicked.
    Panic,
    /// The call exceeded its deadline.
    Deadline,
    /// The extension exceeded its limit on memory, tables or handles.
    Memory,
    /// The response was malformed or too large.
    InvalidResponse,
    /// Something that a native library needs has failed, such as a service or a file.
    Temporary,
}

impl CallFailureKind {
    /// All kinds, in discriminant order.
    pub const ALL: [Self; 7] = [
        Self::Error,
        Self::Trap,
        Self::Panic,
        Self::Deadline,
        Self::Memory,
        Self::InvalidResponse,
        Self::Temporary,
    ];

    /// Returns the label used in metrics and statistics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Trap => "trap",
            Self::Panic => "panic",
            Self::Deadline => "deadline",
            Self::Memory => "memory",
            Self::InvalidResponse => "bad-answer",
            Self::Temporary => "temporary",
        }
    }
}

impl std::fmt::Display for CallFailureKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}
