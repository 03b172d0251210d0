//! The delivery states of a message, and the sentences that describe them.

use std::fmt;

use weir_types::{MessagePosition, Position, QuarantineRow};

use crate::clock;
use crate::stats::PausedStats;

/// The delivery state of a message. Times are in milliseconds since the Unix epoch. `Display` produces a
/// sentence about the message, without the subject.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeliveryState {
    /// A filter rejected the message, so it is acknowledged.
    Rejected,
    /// A filter failed on the message, and the failure policy discarded it.
    Discarded,
    /// The message was not filtered out, and is acknowledged.
    Acknowledged,
    /// The message is acknowledged, but the cause is not recorded.
    Completed,
    /// The message is acknowledged, although its last evaluation left it waiting.
    Abandoned,
    /// The message precedes the subscription's initial position.
    BeforeInitialPosition,
    /// A seek moved the cursor past the message.
    SkippedBySeek,
    /// The message was quarantined after too many attempts.
    Quarantined(QuarantineRow),
    /// The message is queued for a consumer, or sent and not yet acknowledged.
    Dispatched {
        /// The consumer name.
        consumer: String,
        /// The number of times that the message was sent.
        times: u32,
    },
    /// The message is deliverable, but no consumer is available.
    AwaitingConsumer {
        /// The number of connected consumers.
        consumers: usize,
    },
    /// The message waits for this earlier message with the same key, which is rescheduled or withheld.
    BlockedByKey(MessagePosition),
    /// The message is being read or evaluated.
    Evaluating,
    /// The producer requested delayed delivery.
    Delayed {
        /// The delivery time.
        until: u64,
        /// The number of connected consumers.
        consumers: usize,
    },
    /// A filter rescheduled the message.
    Rescheduled {
        /// The time of the next evaluation.
        until: u64,
        /// The number of connected consumers.
        consumers: usize,
    },
    /// The message is withheld because its evaluation failed.
    Withheld {
        /// The time of the next attempt.
        until: u64,
        /// The number of attempts so far.
        times: u32,
        /// The number of connected consumers.
        consumers: usize,
    },
    /// Delivery is paused for the subscription.
    Paused(PausedStats),
    /// The dispatcher has not read the message yet.
    Unread {
        /// The number of unread messages before it.
        before: u64,
        /// The number of connected consumers.
        consumers: usize,
        /// The number of consumers that can accept messages.
        available_consumers: usize,
    },
}

impl DeliveryState {
    /// Returns the state's name.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Discarded => "discarded",
            Self::Acknowledged => "acknowledged",
            Self::Completed | Self::Abandoned => "done",
            Self::BeforeInitialPosition => "before-begin",
            Self::SkippedBySeek => "behind-seek",
            Self::Quarantined(_) => "quarantined",
            Self::Dispatched { .. } => "out",
            Self::AwaitingConsumer { .. } => "waits",
            Self::BlockedByKey(_) => "in-line",
            Self::Evaluating => "judging",
            Self::Delayed { .. } => "delayed",
            Self::Rescheduled { .. } => "rescheduled",
            Self::Withheld { .. } => "withheld",
            Self::Paused(_) => "paused",
            Self::Unread { .. } => "unread",
        }
    }
}

impl fmt::Display for DeliveryState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = |until: &u64, consumers: &usize| {
            let remaining = until.saturating_sub(clock::now());
            let then = if remaining == 0 {
                "immediately".to_owned()
            } else {
                format!("in {:.1} s", remaining as f64 / 1000.0)
            };
            if *consumers == 0 { format!("{then}, if a consumer is connected by then") } else { then }
        };
        let no_consumer = "no consumer is connected";
        match self {
            Self::Rejected => {
                f.write_str("was rejected by a filter, and is acknowledged for this subscription")
            }
            Self::Discarded => f.write_str(
                "caused a filter failure, and was discarded for this subscription by the binding's \
                     failure policy",
            ),
            Self::Acknowledged => f.write_str("is acknowledged: it was delivered, skipped, expired or dropped from the quarantine"),
            Self::Completed => f.write_str(
                "is acknowledged: it was consumed, skipped, expired or dropped from the quarantine, or a filter \
                     rejected it before the oldest retained decision; a restart clears the decision log",
            ),
            Self::Abandoned => f.write_str(
                "is acknowledged, although no filter has accepted or rejected it: it was dropped from the quarantine, \
                     skipped or expired, or delivered after its filter was removed",
            ),
            Self::BeforeInitialPosition => {
                f.write_str("was published before this subscription's initial position")
            }
            Self::SkippedBySeek => f.write_str("precedes the position to which this subscription was reset"),
            Self::Quarantined(row) => write!(
                f,
                "is in quarantine after {} attempts; the last one ended with: {}",
                row.attempts, row.reason
            ),
            Self::Dispatched { consumer, times: 0 } => write!(f, "is queued for consumer {consumer:?}"),
            Self::Dispatched { consumer, times: 1 } => {
                write!(f, "was delivered to consumer {consumer:?}, which has not acknowledged it")
            }
            Self::Dispatched { consumer, times } => write!(
                f,
                "was delivered {times} times, most recently to consumer {consumer:?}, which has not \
                     acknowledged it"
            ),
            Self::AwaitingConsumer { consumers: 0 } => write!(f, "can be delivered, but {no_consumer}"),
            Self::AwaitingConsumer { .. } => f.write_str(
                "can be delivered, but its consumer has no permits or too many unacknowledged \
                     messages",
            ),
            Self::BlockedByKey(MessagePosition { position: Position { ledger, entry }, index }) => write!(
                f,
                "is blocked by batch index {index} of {ledger}:{entry}, which has the same key and \
                     will be evaluated again"
            ),
            Self::Evaluating => f.write_str("is being evaluated"),
            Self::Delayed { until, consumers } => {
                write!(f, "was delayed by its producer and is due {}", when(until, consumers))
            }
            Self::Rescheduled { until, consumers } => {
                write!(
                    f,
                    "was rescheduled by a filter and will be evaluated again {}",
                    when(until, consumers)
                )
            }
            Self::Withheld { until, times, consumers } => write!(
                f,
                "is withheld after {times} failed evaluations and will be evaluated again {}",
                when(until, consumers)
            ),
            Self::Paused(paused) => write!(f, "is waiting because delivery is paused: {}", paused.reason),
            Self::Unread { consumers: 0, .. } => write!(f, "has not been read because {no_consumer}"),
            Self::Unread { before, available_consumers: 0, .. } => write!(
                f,
                "has not been read: {before} messages come before it, and no consumer can accept more"
            ),
            Self::Unread { before, .. } => {
                write!(f, "has not been read yet: {before} messages come before it")
            }
        }
    }
}
