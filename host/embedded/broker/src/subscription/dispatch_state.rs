//! Dispatch state: a subscription's consumers, and its entries between the mark-delete position and the last
//! entry read (the *frontier*). It has no I/O or tasks, and the caller passes in the time.
//!
//! The unit is the [`Part`]: the messages of an entry that share one message id. Most entries have one part.
//! A part that has been read and is not complete is *open*, and is in one of these states:
//!
//! - ready: it must be read again;
//! - busy: it is being read and evaluated;
//! - prepared: its bytes are in memory, but no consumer is available;
//! - dispatched: it is queued for a consumer, or sent;
//! - waiting: a filter rescheduled it or failed on it.
//!
//! Completed parts are not tracked. Each open part records the position of the preceding entry, which is all
//! that the cursor needs.
//!
//! **One id, one part.** A part is sent only when all its messages are accepted. Where others may overtake them,
//! messages that must wait move to a new part with an alias, and the cursor is persisted before the accepted ones are sent.
//! A whole-entry acknowledgement is therefore valid at any time and from any consumer.
//!
//! [`DispatchState`] coordinates components that each own their state:
//!
//! | Module | State |
//! | --- | --- |
//! | `open_part`, `open_parts`, `batch_index` | The open parts, their queues and their numberings |
//! | `read_progress`, `unread` | The frontier, and acknowledgements of the entries after it |
//! | `consumer_set`, `key_shared`, `chunks` | The consumers, and which of them may receive a part |
//! | `retry` | The retry rule, and the counts of waiting messages |
//! | `pausing`, `halt`, `ordering` | Pauses of all delivery, and from one part onwards |
//! | `masking` | The warnings about consumers of masked batches |
//! | `final_failures` | The evidence on which a failing message is not retried |
//! | `cursor_version` | Which changes must be persisted, and when |
//! | `delivery_history`, `recipients` | What clients may hold, across restarts |
//! | `remembering` | What consumers have seen and acknowledged, for recoveries |
//!
//! The other modules hold its operations:
//!
//! | Module | Operations |
//! | --- | --- |
//! | `reading`, `outcomes`, `dispatching` | Planning reads, applying evaluation results, and dispatching parts |
//! | `resuming` | The form of an entry that a consumer has sought |
//! | `consumers`, `consumer_verdicts` | Connection and redelivery; verdicts that depend on the consumer |
//! | `acknowledging`, `aliases`, `quarantine` | Completing, splitting and reopening parts |
//! | `persistence` | Building the cursor, and seeks |
//! | `non_persistent` | Dropping entries that no consumer can take, or that wait for too long |
//! | `message_status`, `stats` | Diagnosis and statistics |
//!
//! Memory: about 300 bytes per open entry, for at most 100,000 (`MAX_OPEN_ENTRIES`), and 4 bytes per message
//! of a partly acknowledged entry, for at most 4 million (`MAX_OPEN_MESSAGES`). Completed entries cost
//! nothing, so any number of rejected entries may follow an unacknowledged one.

mod acknowledging;
mod aliases;
mod batch_index;
mod chunks;
pub(super) mod consumer_set;
mod consumer_verdicts;
mod consumers;
mod cursor_version;
pub(super) mod delivery_history;
mod dispatching;
mod final_failures;
mod halt;
mod key_shared;
mod masking;
mod message_status;
mod non_persistent;
mod open_part;
mod open_parts;
mod ordering;
mod outcomes;
mod pausing;
mod persistence;
mod quarantine;
mod read_progress;
mod reading;
mod recipients;
mod remembering;
mod resuming;
mod retry;
mod stats;
mod unread;

use tokio::time::Instant;
use weir_filter::retry::{FinalFailureRule, RetryPolicy};
use weir_pipeline::FilterStats;
use weir_store::CursorState;
use weir_types::position::next;
use weir_types::{MessagePosition, Position};

use self::chunks::ChunkTracker;
use self::consumer_set::ConsumerSet;
use self::cursor_version::CursorVersion;
use self::delivery_history::{DeliveryHistory, PreviousDeliveries};
use self::final_failures::ChainEvidence;
use self::halt::Halt;
use self::key_shared::KeyRouter;
use self::masking::MaskingState;
use self::open_part::PartState;
use self::open_parts::OpenParts;
use self::pausing::PauseState;
use self::read_progress::{ReadProgress, StartReason};
use self::remembering::Remembering;
use self::retry::WaitingCounts;
use self::unread::UnreadEntries;
use super::part::Part;
use super::quarantine_state::{QuarantineRows, QuarantineState};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextAction {
    /// Read entries again.
    Replay {
        from: Position,
        max_entries: usize,
    },
    Read {
        from: Position,
        max_entries: usize,
    },
    /// Wait for an event, or until the given time.
    Idle {
        until: Option<Instant>,
    },
    NoConsumer,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DispatchLimits {
    pub retry: RetryPolicy<'static>,
    pub final_failures: FinalFailureRule,
    /// The retries after which a subscription without a quarantine gives up on a failing message, if its policy allows that.
    pub skip: RetryPolicy<'static>,
    /// The size of the largest entry that clients accept.
    pub max_entry_bytes: u32,
    /// Whether there is a quarantine.
    pub is_durable: bool,
    pub max_withheld: usize,
    pub max_quarantined: usize,
    /// Whether the topic is non-persistent, so that a part is complete once it is sent.
    pub is_non_persistent: bool,
    /// The number of times that the store has been opened. It makes aliases unique.
    pub incarnation: u64,
}

/// What a previous process left for a subscription, besides its cursor.
#[derive(Default)]
pub(crate) struct Recovered {
    /// The positions of the quarantined messages.
    pub rows: Vec<MessagePosition>,
    pub previous_deliveries: PreviousDeliveries,
}

pub(crate) struct DispatchState {
    limits: DispatchLimits,
    version: CursorVersion,
    read: ReadProgress,
    unread: UnreadEntries,
    parts: OpenParts,
    waiting: WaitingCounts,
    /// Whether a round of retries is in progress. Parts that become due meanwhile wait for the next round.
    is_retrying: bool,
    pub consumers: ConsumerSet,
    /// Set on a Key_Shared subscription.
    keys: Option<Box<KeyRouter>>,
    chunks: ChunkTracker,
    history: DeliveryHistory,
    /// Set on a durable subscription that has, or has had, a filter.
    remembering: Option<Box<Remembering>>,
    /// No acknowledgement of an earlier entry is remembered.
    remembered_from: Position,
    /// The position after the last entry that a view has evaluated.
    view_end: Position,
    pub quarantine: QuarantineState,
    pub pause: PauseState,
    halt: Option<Halt>,
    masking: MaskingState,
    evidence: ChainEvidence,
    /// The final failures that were skipped and have not been logged.
    pub skipped: QuarantineRows,
    /// The generation of the bindings at which the policy of the consumers was last found to be current.
    pub(super) checked_bindings: Option<u64>,
    /// Whether a required binding has applied since the subscription was loaded.
    pub(super) was_restricted: bool,
    filter_stats: FilterStats,
    expired: u64,
}

impl DispatchState {
    /// Restores the state from a cursor. `recovered` is `None` for a newly created subscription.
    pub(crate) fn resume(cursor: CursorState, recovered: Option<Recovered>, limits: DispatchLimits) -> Self {
        let start_reason = if recovered.is_some() { StartReason::Resumed } else { StartReason::Created };
        let Recovered { rows, previous_deliveries } = recovered.unwrap_or_default();
        let read = ReadProgress::new(cursor.mark_delete, start_reason);
        let history = DeliveryHistory::resume(&cursor, previous_deliveries);
        let unread = UnreadEntries::of(cursor);
        let is_done = |location: &MessagePosition| {
            !read.is_unread(location.position) || unread.is_message_done(*location)
        };
        // If the cursor was moved back over a message, its row is stale and the message is delivered again.
        let (valid, stale): (Vec<_>, Vec<_>) = rows.into_iter().partition(is_done);
        let mut version = CursorVersion::default();
        if !stale.is_empty() {
            version.advance();
        }
        Self {
            quarantine: QuarantineState::resume(valid.len(), stale, version.current()),
            limits,
            version,
            read,
            unread,
            parts: OpenParts::default(),
            waiting: WaitingCounts::default(),
            is_retrying: false,
            consumers: ConsumerSet::default(),
            keys: None,
            chunks: ChunkTracker::default(),
            history,
            remembering: None,
            remembered_from: previous_deliveries.uncertain_up_to.map_or(Position::MIN, next),
            view_end: Position::MIN,
            pause: PauseState::default(),
            halt: None,
            masking: MaskingState::default(),
            evidence: ChainEvidence::default(),
            skipped: Vec::new(),
            checked_bindings: None,
            was_restricted: false,
            filter_stats: FilterStats::default(),
            expired: 0,
        }
    }

    /// See [`ReadProgress::epoch`].
    pub(crate) fn epoch(&self) -> u64 {
        self.read.epoch()
    }

    /// Returns the last entry that was read.
    pub(crate) fn frontier(&self) -> Option<Position> {
        self.read.frontier()
    }

    /// Moves an open part to a new state, and updates the indexes of the old and new states.
    fn set_state(&mut self, part: Part, state: PartState) {
        self.leave_state(part);
        if self.parts.enqueue(part, state)
            && let Some(keys) = &mut self.keys
            && matches!(state, PartState::Ready | PartState::Prepared)
        {
            keys.park(part);
        }
    }

    fn leave_state(&mut self, part: Part) {
        let Some(open) = self.parts.dequeue(part) else { return };
        if let Some(keys) = &mut self.keys {
            match open.state {
                PartState::Ready | PartState::Prepared => keys.unpark(part),
                PartState::Dispatched { .. } => keys.requeue(part),
                PartState::Busy | PartState::Waiting(_) => {}
            }
        }
        if let PartState::Dispatched { consumer_id, queued } = open.state
            && let Some(consumer) = self.consumers.get_mut(consumer_id)
        {
            consumer.release(part, open.unacked_count(), queued);
        }
    }

    /// Completes a part.
    fn finish(&mut self, part: Part) {
        self.leave_state(part);
        if let Some(keys) = &mut self.keys {
            keys.finish(part);
        }
        self.chunks.finish(part.position);
        self.history.record_completed(part.id());
        if let Some(open) = self.parts.remove(part) {
            self.waiting.remove(&open.waiting, &self.limits.retry);
            self.version.advance();
        }
    }
}
