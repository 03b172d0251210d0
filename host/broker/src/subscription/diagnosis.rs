//! Delivery diagnosis: reports a message's state on a subscription, and the filter decisions about it.

use std::fmt;

use bytes::Bytes;
use tokio::time::Instant;
use weir_store::{MessagePosition, Position, QuarantineRow, StoredEntry};
use weir_types::ClassName;

use super::Subscription;
use super::dispatch_state::message_status::{MessageStatus, SubscriptionStatus};
use super::dispatch_state::read_progress::StartReason;
use super::part::is_alias;
use crate::clock;
use crate::decisions::{Decision, OutcomeKind};
use crate::error::BrokerError;
use crate::position::before;
use crate::stats::PausedStats;

/// Maximum number of recent decisions returned for a message. A withheld message is evaluated repeatedly.
const MAX_DECISIONS: usize = 10;

/// The diagnosis of one message on one subscription.
#[derive(Clone, Debug)]
pub struct DeliveryDiagnosis {
    /// The message's position and batch index.
    pub location: MessagePosition,
    /// The number of messages in its entry, or 1 if the entry is no longer stored.
    pub messages: u32,
    /// The message's delivery state.
    pub state: DeliveryState,
    /// The entry's bytes, or `None` if it is no longer stored.
    pub entry: Option<Bytes>,
    /// The retained filter decisions about the message, newest first.
    pub decisions: Vec<Decision>,
    /// The subscription's current filters, in order.
    pub filters: Vec<ClassName>,
    /// Time of the subscription's oldest retained decision, in milliseconds since the Unix epoch.
    pub oldest_decision_at: Option<u64>,
}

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
            Self::Completed => "done",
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
            Self::Acknowledged => f.write_str("is acknowledged: it was delivered, skipped or expired"),
            Self::Completed => f.write_str(
                "is acknowledged: it was consumed, skipped or expired, or a filter rejected it \
                     before the oldest retained decision; a restart clears the decision log",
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

impl Subscription {
    /// Diagnoses one message. Blocks on disk I/O.
    pub(crate) fn diagnose(
        &self,
        position: Position,
        index: Option<u32>,
    ) -> Result<DeliveryDiagnosis, BrokerError> {
        let (position, index) = match is_alias(position) {
            true => self
                .resolve_alias(position, index)
                .map(|location| (location.position, Some(location.index)))?,
            false => (position, index),
        };
        let entry = self.stored_entry(position)?;
        let messages = entry.as_ref().map_or(1, |entry| entry.messages);
        let index = self.resolve_index(position, entry.as_ref(), index)?;
        let location = MessagePosition { position, index };
        let row = self.quarantine_row(location)?;
        let (status, SubscriptionStatus { paused, consumers, available_consumers, is_filtered }) = {
            let dispatch_state = self.lock_refreshed_state();
            (dispatch_state.message_status(location, Instant::now()), dispatch_state.subscription_status())
        };
        let log = self.decision_log.get();
        let decisions = log.map_or_else(Vec::new, |log| log.find(location, MAX_DECISIONS));
        let last_outcome = decisions.first().map(|decision| decision.outcome);
        let done = match last_outcome {
            Some(OutcomeKind::Rejected) => DeliveryState::Rejected,
            Some(OutcomeKind::Discarded) => DeliveryState::Discarded,
            Some(OutcomeKind::Accepted | OutcomeKind::Delivered) => DeliveryState::Acknowledged,
            None if !is_filtered => DeliveryState::Acknowledged,
            _ => DeliveryState::Completed,
        };
        let state = match (row, status) {
            (Some(row), _) => DeliveryState::Quarantined(row),
            (_, MessageStatus::BeforeStart(_)) if last_outcome.is_some() => done,
            (_, MessageStatus::Done | MessageStatus::BeforeStart(StartReason::Resumed)) => done,
            (_, MessageStatus::BeforeStart(StartReason::Created)) => DeliveryState::BeforeInitialPosition,
            (_, MessageStatus::BeforeStart(StartReason::Seek)) => DeliveryState::SkippedBySeek,
            (_, MessageStatus::Dispatched { consumer, times }) => {
                DeliveryState::Dispatched { consumer, times }
            }
            (_, MessageStatus::Withheld { until, times }) => {
                DeliveryState::Withheld { until, times, consumers }
            }
            (_, MessageStatus::Rescheduled { until }) => match self.delayed_until(entry.as_ref()) {
                Some(until) => DeliveryState::Delayed { until, consumers },
                None => DeliveryState::Rescheduled { until, consumers },
            },
            (_, MessageStatus::BlockedByKey(first)) => DeliveryState::BlockedByKey(first),
            (_, MessageStatus::Evaluating) => DeliveryState::Evaluating,
            (_, MessageStatus::Ready | MessageStatus::Unread) if paused.is_some() => {
                DeliveryState::Paused(paused.unwrap_or_default())
            }
            (_, MessageStatus::Ready | MessageStatus::Prepared) => {
                DeliveryState::AwaitingConsumer { consumers }
            }
            (_, MessageStatus::Unread) => DeliveryState::Unread {
                before: self.unread_before(position)?,
                consumers,
                available_consumers,
            },
        };
        let oldest_decision_at = log.and_then(|log| log.oldest_time());
        let entry = entry.map(|entry| entry.bytes);
        let chain = self.chain();
        let filters = chain.iter().flat_map(|chain| &chain.binding().filters);
        let filters = filters.map(|filter| filter.class.clone()).collect();
        Ok(DeliveryDiagnosis { location, messages, state, entry, decisions, filters, oldest_decision_at })
    }

    /// Returns the stored message that a consumer received under an alias.
    fn resolve_alias(&self, alias: Position, index: Option<u32>) -> Result<MessagePosition, BrokerError> {
        self.state.lock().resolve(alias, index.unwrap_or(0)).ok_or_else(|| {
            BrokerError::MessageNotFound(format!(
                "{}:{} is a temporary id that subscription {} cannot map to a single unacknowledged \
                     message; use the id that was returned to the producer",
                alias.ledger,
                alias.entry.cast_signed(),
                self.name
            ))
        })
    }

    /// Returns the entry at `position`, or `None` if it has been deleted. Fails if it never existed.
    pub(crate) fn stored_entry(&self, position: Position) -> Result<Option<StoredEntry>, BrokerError> {
        let topic = &self.topic;
        let read = self.read(position, 1, 0)?;
        if let Some(entry) = read.into_iter().next().filter(|entry| entry.position == position) {
            return Ok(Some(entry));
        }
        let (Position { ledger, entry }, last) = (position, *topic.last.borrow());
        let first = topic.log.bounds(topic.id)?.map(|(first, _)| first);
        match last {
            Some(last) if position > last => Err(BrokerError::MessageNotFound(format!(
                "topic {} has no message {ledger}:{entry}; its last message is {}:{}",
                topic.name, last.ledger, last.entry
            ))),
            None => Err(BrokerError::MessageNotFound(format!("topic {} has no messages", topic.name))),
            Some(_) if first.is_some_and(|first| position > first) => Err(BrokerError::MessageNotFound(
                format!("topic {} has no message {ledger}:{entry} and never had one", topic.name),
            )),
            // If no ledger has been deleted, a position before the first entry never existed.
            Some(_)
                if topic.log.ledger_offsets(topic.id)?.first().is_some_and(|(_, before)| *before == 0) =>
            {
                Err(BrokerError::MessageNotFound(format!(
                    "topic {} has no message {ledger}:{entry} and never had one; its first message \
                         comes later",
                    topic.name
                )))
            }
            Some(_) => Ok(None),
        }
    }

    /// Validates a batch index against an entry. The index may be omitted for a single message.
    pub(crate) fn resolve_index(
        &self,
        position: Position,
        entry: Option<&StoredEntry>,
        index: Option<u32>,
    ) -> Result<u32, BrokerError> {
        let (Position { ledger, entry: at }, messages) = (position, entry.map(|entry| entry.messages));
        let partition = self.topic.name.partition().map_or(-1, i64::from);
        match (index, messages) {
            (Some(index), Some(messages)) if index >= messages => Err(BrokerError::MessageNotFound(format!(
                "batch {ledger}:{at} has {messages} messages, so index {index} does not exist"
            ))),
            (None, Some(messages)) if messages > 1 => Err(BrokerError::Invalid(format!(
                "{ledger}:{at} is a batch of {messages} messages; specify one, from \
                     {ledger}:{at}:{partition}:0 to {ledger}:{at}:{partition}:{}",
                messages - 1
            ))),
            (index, _) => Ok(index.unwrap_or(0)),
        }
    }

    /// Returns the message's quarantine row, if it has one.
    fn quarantine_row(&self, location: MessagePosition) -> Result<Option<QuarantineRow>, BrokerError> {
        match self.quarantined_in_entry(location.position, Some(location.index)) {
            Ok((rows, _)) => Ok(rows.into_iter().next().map(|message| message.row)),
            Err(BrokerError::NotQuarantined(_)) => Ok(None),
            Err(other) => Err(other),
        }
    }

    /// Returns the entry's delivery time, if it is in the future.
    fn delayed_until(&self, entry: Option<&StoredEntry>) -> Option<u64> {
        let at = self.topic.context.decoder.delivery_metadata(&entry?.bytes).deliver_at?;
        (at > clock::now()).then_some(at)
    }

    /// Returns the number of unread messages before `position`.
    fn unread_before(&self, position: Position) -> Result<u64, BrokerError> {
        let frontier = self.state.lock().frontier();
        let count = |after| self.topic.log.count_after(self.topic.id, after);
        let (all, from) = (count(frontier)?, count(before(position))?);
        Ok(all.messages.saturating_sub(from.messages))
    }
}
