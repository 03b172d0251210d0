//! The state of one part of an entry, from its first read until it is complete.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;
use weir_pipeline::{Indexes, OutboundEntry, TaskAction};
use weir_types::Position;

use super::batch_index::Numbering;
use crate::delivery_budget::Reservation;

/// An outbound entry that is waiting for a consumer, with its budget reservation.
#[derive(Debug)]
pub(super) struct PreparedPart {
    pub outbound: Box<OutboundEntry>,
    pub reservation: Reservation,
    /// The number of slots that were [filled](super::resuming), unless the batch was too large for that.
    pub filled_slots: Option<u32>,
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
/// (`waiting`). Only a subscription that [keeps its order](super::ordering) has parts with both.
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
    /// The [tag](crate::Delivery::tag) of its latest delivery.
    pub tag: Option<i32>,
    /// Whether a client has acknowledged it because it could not read it.
    pub is_unseen: bool,
    /// The consumer that was last chosen for it, if that [drops its first indexes](super::resuming).
    pub resumed_by: Option<u64>,
    /// Why it holds back later parts, if the subscription keeps its order.
    pub wait_reason: Option<Box<str>>,
    /// Whether its accepted messages were held while the filters changed, and need new verdicts.
    pub is_outdated: bool,
    /// Whether a filter may have removed messages. If so, the part is masked or rewritten even after the
    /// binding is removed.
    pub is_reduced: bool,
    /// Whether the part began with all messages of its entry, unlike after a seek into a batch.
    pub was_whole: bool,
    /// Set once later entries may have been delivered before this part.
    pub deferred: Option<Deferral>,
    /// The consumers for which a filter has rescheduled the part in the current pass over all consumers.
    pub declined: BTreeSet<u64>,
}

/// The state that cumulative acknowledgements need for a part that later entries may have overtaken.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Deferral {
    /// The [recipient](super::recipients::Recipient::number) that received the part before any higher id, and
    /// so cannot have dropped it.
    pub in_order_at: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingMessage {
    pub index: u32,
    pub until: Instant,
    /// The end of its backoff, if a change of the filters has made it due earlier.
    pub interrupted: Option<Instant>,
    /// Consecutive times that the message was withheld, or 0 if it is rescheduled.
    pub withheld_count: u32,
    /// Attempts that count towards quarantine. The first rescheduling does not count.
    pub attempts: u32,
    /// When the message was first withheld or rescheduled, in milliseconds since the Unix epoch, or 0 if it
    /// never was.
    pub since: u64,
    /// Whether statistics already count the message as withheld.
    pub was_withheld: bool,
    pub was_evaluated: bool,
    /// Whether the message is waiting for its delivery time.
    pub is_delayed: bool,
    /// Whether its retries end as soon as the filters are known to work.
    pub awaits_witness: bool,
}

impl WaitingMessage {
    /// Creates the state of a message that has not been evaluated.
    pub(super) fn new(index: u32, until: Instant) -> Self {
        Self {
            index,
            until,
            interrupted: None,
            withheld_count: 0,
            attempts: 0,
            since: 0,
            was_withheld: false,
            was_evaluated: false,
            is_delayed: false,
            awaits_witness: false,
        }
    }

    /// Makes the message due. An early attempt does not count towards quarantine.
    pub(super) fn retry_early(&mut self, now: Instant) {
        self.attempts = self.attempts.saturating_sub(u32::from(self.until > now));
        self.until = now;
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
            tag: None,
            is_unseen: false,
            resumed_by: None,
            wait_reason: None,
            is_outdated: false,
            is_reduced: false,
            was_whole: false,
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

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.waiting.iter().map(|waiting| waiting.until).min()
    }

    /// Returns whether a message that `action` evaluates is no longer accepted or waiting.
    pub(super) fn has_completed_any_of(&self, action: &TaskAction) -> bool {
        let TaskAction::Evaluate(wanted) = action else { return false };
        let indexes = self.indexes();
        !wanted.iter(self.messages).all(|index| indexes.binary_search(&index).is_ok())
    }

    /// Returns whether messages have left the part, and all of them by being acknowledged.
    pub(super) fn lacks_only_acked(&self) -> bool {
        self.was_whole && !self.is_reduced && self.waiting.is_empty() && self.len() < u64::from(self.messages)
    }

    pub(super) fn unacked_count(&self) -> u64 {
        u64::from(self.unacked.count(self.messages))
    }

    pub(super) fn len(&self) -> u64 {
        self.unacked_count() + self.waiting.len() as u64
    }
}
