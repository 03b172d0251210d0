//! The state of one part of an entry, from its first read until it is complete.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_filter::FilterVersion;
use weir_store::{Position, StoredEntry};

use super::super::chunk_assembly::FollowingChunks;
use super::super::consumer_state::ConsumerIdentity;
use super::super::outbound_entry::{BatchForms, OutboundEntry};
use super::super::part::Part;
use super::super::quarantine_state::WithholdCause;
use super::batch_index::Numbering;
use crate::decoded_cache::EntryHandle;
use crate::delivery_budget::Reservation;

/// A set of messages of an entry, by their stored batch indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Indexes {
    /// All messages.
    All,
    /// The listed indexes, ascending.
    Only(Arc<[u32]>),
}

impl Indexes {
    pub(crate) fn count(&self, total: u32) -> u32 {
        match self {
            Self::All => total,
            Self::Only(indexes) => u32::try_from(indexes.len()).unwrap_or(u32::MAX),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Only(indexes) if indexes.is_empty())
    }

    pub(crate) fn contains(&self, index: u32) -> bool {
        match self {
            Self::All => true,
            Self::Only(indexes) => indexes.binary_search(&index).is_ok(),
        }
    }

    /// Returns the indexes in ascending order, for an entry of `total` messages.
    pub(crate) fn iter(&self, total: u32) -> impl Iterator<Item = u32> {
        (0..self.count(total)).filter_map(|i| self.stored_index(i))
    }

    /// Returns a flag for each of `total` messages that indicates whether it is in the set.
    pub(crate) fn flags(&self, total: usize) -> Vec<bool> {
        (0..).take(total).map(|index| self.contains(index)).collect()
    }

    /// Maps an index within this set to the stored batch index.
    pub(crate) fn stored_index(&self, i: u32) -> Option<u32> {
        match self {
            Self::All => Some(i),
            Self::Only(indexes) => indexes.get(i as usize).copied(),
        }
    }
}

/// An entry that has been read, with the action to perform on it.
pub(crate) struct EntryTask {
    pub part: Part,
    pub entry: StoredEntry,
    /// The decoded entry, if it was decoded ahead.
    pub decoded: Option<EntryHandle>,
    /// Position of the preceding entry, whether or not that is complete.
    pub previous: Option<Position>,
    pub action: TaskAction,
    /// Messages on which a filter has failed before, ascending. They have already been logged.
    pub failed_before: Vec<u32>,
    /// Whether filters have evaluated all these messages before. False for new and for merely delayed
    /// messages.
    pub was_evaluated: bool,
    pub target: DeliveryTarget,
    /// The following chunks, which are evaluated together with this entry.
    pub chunks: FollowingChunks,
    /// The forms to prepare if not all messages are delivered.
    pub forms: BatchForms,
    /// Whether no message may overtake a waiting one, as on Key_Shared subscriptions.
    pub preserves_order: bool,
}

impl EntryTask {
    /// Creates a task for a dry run. All messages are marked as having failed before, so that a dry run logs
    /// no warnings.
    pub(crate) fn for_dry_run(entry: StoredEntry, indexes: Indexes, chunks: FollowingChunks) -> Self {
        let failed_before = (0..entry.messages).collect();
        let (action, target) = (TaskAction::Evaluate(indexes), DeliveryTarget::default());
        Self {
            part: Part::of(entry.position),
            entry,
            decoded: None,
            previous: None,
            action,
            failed_before,
            was_evaluated: true,
            target,
            chunks,
            forms: BatchForms::default(),
            preserves_order: false,
        }
    }
}

/// The intended consumer of an entry, if filters read it, and the redelivery count.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeliveryTarget {
    /// The consumer's id and identity.
    pub consumer: Option<(u64, Arc<ConsumerIdentity>)>,
    /// The number of requested redeliveries.
    pub redelivery_count: u32,
}

/// The action to perform on an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TaskAction {
    /// Evaluate these messages.
    Evaluate(Indexes),
    /// Deliver these messages, which have already been accepted.
    Deliver(Indexes),
}

/// The result of an [`EntryTask`].
#[derive(Clone, Debug)]
pub(crate) struct TaskResult {
    pub part: Part,
    pub previous: Option<Position>,
    /// The number of messages in the stored entry.
    pub messages: u32,
    pub action: TaskAction,
    /// The deliverable messages, if any.
    pub outbound: Option<OutboundEntry>,
    /// The messages to evaluate again, ascending.
    pub waits: Vec<(u32, WaitReason)>,
    /// Whether the entry is waiting for its delivery time.
    pub is_delayed: bool,
    /// Set if the verdict applies only to this consumer.
    pub only_for_consumer: Option<u64>,
}

/// An outbound entry that is waiting for a consumer, with its budget reservation.
#[derive(Debug)]
pub(super) struct PreparedPart {
    pub outbound: OutboundEntry,
    pub reservation: Reservation,
    /// Set if the verdict applies only to this consumer. For another one, the part is evaluated again.
    pub only_for_consumer: Option<u64>,
}

/// The reason why a message waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WaitReason {
    /// The producer requested delayed delivery.
    Delayed(Duration),
    /// This filter rescheduled the message by at least this delay. Repeated rescheduling increases the
    /// backoff and eventually quarantines the message.
    Reschedule(Duration, FilterVersion),
    /// The evaluation failed. The message is retried with increasing backoff, and eventually quarantined.
    Withhold(WithholdCause),
    /// The message's first chunk was quarantined for this cause. This chunk follows as soon as the quarantine
    /// has capacity.
    Quarantine(WithholdCause),
    /// The message was not evaluated, because no consumer was eligible or chunks are still missing.
    NotEvaluated(Duration),
    /// The message was accepted, but follows a waiting message of its batch. See
    /// [`EntryTask::preserves_order`].
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PartState {
    Ready,
    Busy,
    Prepared,
    /// Assigned to a consumer: still in its queue, or sent.
    Dispatched {
        consumer_id: u64,
        queued: bool,
    },
    Waiting(Instant),
}

/// An incomplete part. Its messages are either all accepted (`unacked`) or all to be evaluated again
/// (`waiting`).
#[derive(Debug)]
pub(super) struct OpenPart {
    pub previous: Option<Position>,
    /// The number of messages in the stored entry.
    pub messages: u32,
    pub redeliveries: u32,
    pub state: PartState,
    /// The messages that are accepted and not acknowledged.
    pub unacked: Indexes,
    pub waiting: Vec<WaitingMessage>,
    /// The number of times that this process has sent the part.
    pub times_sent: u32,
    pub numbering: Numbering,
    /// Whether a filter may have removed messages. If so, the part is masked or rewritten even after the
    /// binding is removed.
    pub is_reduced: bool,
    /// Set once later entries may have been delivered before this part.
    pub deferred: Option<Deferral>,
    /// The consumers for which a filter has rescheduled the part in the current pass over all consumers.
    pub declined: BTreeSet<u64>,
}

/// The state that cumulative acknowledgements need for a part that later entries may have overtaken.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Deferral {
    /// The [recipient](super::Recipient::number) that received the part before any higher id, and so cannot
    /// have dropped it.
    pub in_order_at: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingMessage {
    pub index: u32,
    pub until: Instant,
    /// Consecutive times that the message was withheld, or 0 if it is rescheduled.
    pub withheld_count: u32,
    /// Attempts that count towards quarantine. The first rescheduling does not count.
    pub attempts: u32,
    /// When the message was first withheld or rescheduled, in milliseconds since the Unix epoch, or 0 if it
    /// never was.
    pub since: u64,
    /// Whether statistics already count the message as withheld.
    pub was_withheld: bool,
    /// Whether a filter has evaluated the message.
    pub was_evaluated: bool,
    /// Whether the message is waiting for its delivery time.
    pub is_delayed: bool,
}

impl WaitingMessage {
    /// Creates the state of a message that has not been evaluated.
    pub(super) fn new(index: u32, until: Instant) -> Self {
        Self {
            index,
            until,
            withheld_count: 0,
            attempts: 0,
            since: 0,
            was_withheld: false,
            was_evaluated: false,
            is_delayed: false,
        }
    }
}

impl OpenPart {
    /// Creates a busy part that has no messages yet.
    pub(super) fn new(previous: Option<Position>, messages: u32, numbering: Numbering) -> Self {
        Self {
            previous,
            messages,
            redeliveries: 0,
            state: PartState::Busy,
            unacked: Indexes::Only(Arc::default()),
            waiting: Vec::new(),
            times_sent: 0,
            numbering,
            is_reduced: false,
            deferred: None,
            declined: BTreeSet::new(),
        }
    }

    /// Returns the indexes of the part's messages, ascending.
    pub(super) fn indexes(&self) -> Vec<u32> {
        let waiting = self.waiting.iter().map(|waiting| waiting.index);
        let mut indexes: Vec<u32> = self.unacked.iter(self.messages).chain(waiting).collect();
        indexes.sort_unstable();
        indexes
    }

    pub(super) fn contains(&self, index: u32) -> bool {
        self.unacked.contains(index) || self.waiting.iter().any(|waiting| waiting.index == index)
    }

    /// Returns the indexes of the messages that are due for evaluation, ascending.
    pub(super) fn due(&self, now: Instant) -> Vec<u32> {
        let due = self.waiting.iter().filter(|waiting| waiting.until <= now);
        let mut due: Vec<u32> = due.map(|waiting| waiting.index).collect();
        due.sort_unstable();
        due
    }

    /// Returns the earliest time at which a waiting message is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.waiting.iter().map(|waiting| waiting.until).min()
    }

    /// Returns whether a message that `action` evaluates is no longer accepted or waiting.
    pub(super) fn has_completed_any_of(&self, action: &TaskAction) -> bool {
        let TaskAction::Evaluate(wanted) = action else { return false };
        let indexes = self.indexes();
        !wanted.iter(self.messages).all(|index| indexes.binary_search(&index).is_ok())
    }

    pub(super) fn unacked_count(&self) -> u64 {
        u64::from(self.unacked.count(self.messages))
    }

    /// Returns the number of messages in the part.
    pub(super) fn len(&self) -> u64 {
        self.unacked_count() + self.waiting.len() as u64
    }
}
