//! Acknowledgements across restarts. Clients outlive a broker restart, and acknowledge messages that the
//! previous process delivered. The cursor records what may have been delivered, and is therefore persisted
//! before the delivery.
//!
//! The cursor does not track each delivery. After a crash with consumers connected, any entry may have been
//! sent. If one of them received rewritten batches, any batch may have been rewritten: see `batch_index`.

use weir_pipeline::Indexes;
use weir_store::{CursorFilterState, CursorState, Position};

use super::DispatchState;
use super::batch_index::Numbering;

/// The deliveries that the previous process may have made.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PreviousDeliveries {
    /// The highest position that may have been sent.
    pub(super) up_to: Option<Position>,
    /// Whether filters may have held messages back for later delivery.
    pub(super) has_held_back: bool,
}

impl PreviousDeliveries {
    /// Derives the state from a stored cursor. `last` is the topic's last entry.
    pub(crate) fn of(cursor: &CursorState, last: Option<Position>) -> Self {
        match &cursor.filtered {
            None => Self { up_to: last, ..Self::default() },
            Some(CursorFilterState { has_deferred: has_kept_back, sent_up_to, .. }) => {
                Self { up_to: sent_up_to.or(last).min(last), has_held_back: *has_kept_back }
            }
        }
    }

    /// Returns whether a client may have received this entry from the previous process.
    pub(super) fn may_hold(&self, position: Position) -> bool {
        Some(position) <= self.up_to
    }

    /// Returns whether a client that holds this entry has also received every unrejected message up to and
    /// including it.
    pub(super) fn holds_all_up_to(&self, position: Position) -> bool {
        !self.has_held_back && self.may_hold(position)
    }
}

/// The position up to which batches may have been sent rewritten.
#[derive(Clone, Copy, Debug)]
pub(super) struct RewriteHorizon {
    up_to: Option<Position>,
    /// Whether the stored cursor covers the whole topic, so that further rewrites need no cursor write.
    is_open_ended: bool,
}

impl RewriteHorizon {
    pub(super) fn resume(up_to: Option<Position>) -> Self {
        Self { up_to, is_open_ended: false }
    }

    pub(super) fn to_store(self) -> Option<Position> {
        if self.is_open_ended { Some(Position { ledger: u64::MAX, entry: u64::MAX }) } else { self.up_to }
    }
}

impl DispatchState {
    /// Returns the numbering under which clients may hold an entry that is not open.
    pub(super) fn numbering_of_new(&self, position: Position) -> Numbering {
        match Some(position) {
            at if at > self.sent_up_to => Numbering::Unsent,
            at if at > self.rewrites.up_to => Numbering::Consistent(Indexes::All),
            _ => Numbering::Mixed,
        }
    }

    /// Records that a batch may be sent rewritten.
    pub(super) fn record_rewritten(&mut self, position: Position) {
        if Some(position) > self.rewrites.up_to {
            self.rewrites.up_to = Some(position);
            if !std::mem::replace(&mut self.rewrites.is_open_ended, true) {
                self.require_persist();
            }
        }
    }

    /// Records that no filter is bound, so that newly published batches are not rewritten.
    pub(crate) fn record_unfiltered(&mut self) {
        self.version += u64::from(std::mem::take(&mut self.rewrites.is_open_ended));
    }

    /// Records that a filter has removed messages from a batch that is still open.
    pub(super) fn record_reduced(&mut self, position: Position) {
        if let Some(filtered) = &mut self.filtered {
            filtered.reduced_up_to = filtered.reduced_up_to.max(Some(position));
        }
    }

    /// Returns whether a filter may have removed messages from a batch for which the cursor lists `unacked`.
    pub(super) fn may_be_reduced(&self, position: Position, unacked: &Indexes) -> bool {
        *unacked != Indexes::All
            && self.filtered.as_ref().is_some_and(|filtered| Some(position) <= filtered.reduced_up_to)
    }

    /// Records that later entries may be sent before this one.
    pub(super) fn record_deferred(&mut self, position: Position) {
        if !self.may_be_deferred(position)
            && let Some(filtered) = &mut self.filtered
        {
            filtered.deferred_up_to = Some(position);
            self.require_persist();
        }
    }

    /// Returns whether this process or an earlier one may have sent later entries before this one.
    pub(super) fn may_be_deferred(&self, position: Position) -> bool {
        self.filtered.as_ref().is_some_and(|filtered| Some(position) <= filtered.deferred_up_to)
    }

    /// Records a consumer that may acknowledge cumulatively.
    pub(super) fn record_recipient(&mut self, name: &str) {
        let connected: Vec<&str> =
            self.consumers.values().map(|consumer| consumer.identity.name.as_str()).collect();
        let is_new = self.recipients.add(name, &connected);
        if is_new && self.filtered.as_ref().is_some_and(|filtered| filtered.deferred_up_to.is_some()) {
            self.require_persist();
        }
    }

    /// Returns the cursor version that must be synced to disk before anything more is sent.
    pub(crate) fn required_version(&self) -> u64 {
        self.required_version
    }

    /// Records that filters evaluate this subscription's messages from now on.
    pub(crate) fn record_filtered(&mut self) {
        if self.filtered.is_none() {
            self.filtered = Some(CursorFilterState::default());
            self.require_persist();
        }
    }

    /// Records that a message waits while others overtake it.
    pub(super) fn record_held_back(&mut self) {
        let Some(filtered) = &mut self.filtered else { return };
        // An id that a client acknowledges may now come from this process too.
        self.previous_deliveries.has_held_back = true;
        if !std::mem::replace(&mut filtered.has_deferred, true) {
            self.require_persist();
        }
    }

    /// Records that entries are about to be sent, and returns the cursor version that must be persisted
    /// first.
    pub(crate) fn record_sending(&mut self) -> u64 {
        if self.filtered.as_mut().is_some_and(|filtered| filtered.sent_up_to.take().is_some()) {
            self.require_persist();
        }
        self.required_version
    }

    /// Returns whether no consumer is left and the cursor does not yet record how far entries were sent.
    pub(crate) fn needs_idle_checkpoint(&self) -> bool {
        self.consumers.is_empty() && matches!(self.filtered, Some(CursorFilterState { sent_up_to: None, .. }))
    }

    /// Records in the cursor how far entries were sent, if [that is needed](Self::needs_idle_checkpoint).
    /// Call this only while no read is in progress, so that the next delivery starts with a read.
    pub(crate) fn record_idle_checkpoint(&mut self) {
        if self.needs_idle_checkpoint()
            && let Some(filtered) = &mut self.filtered
        {
            filtered.sent_up_to = self.sent_up_to.or(Some(Position { ledger: 0, entry: 0 }));
            self.rewrites.is_open_ended = false;
            self.version += 1;
            self.drop_prepared();
        }
    }

    /// Removes the recipient of a consumer that its client has closed, unless another consumer of that name
    /// is already connected.
    pub(crate) fn remove_recipient(&mut self, consumer_id: u64, name: &str) {
        if self.consumers.iter().all(|(id, other)| *id == consumer_id || other.identity.name != name) {
            self.recipients.remove(name);
            self.version += u64::from(self.is_filtered());
        }
    }

    /// Returns whether filters apply, or have evaluated messages that are still unacknowledged.
    pub(crate) fn is_filtered(&self) -> bool {
        self.filtered.is_some()
    }

    /// Returns the filter state to store in the cursor.
    pub(crate) fn filtered(&self) -> Option<CursorFilterState> {
        let filtered = self.filtered.as_ref()?;
        Some(CursorFilterState { consumers: self.recipients.names(), ..*filtered })
    }

    pub(super) fn require_persist(&mut self) {
        self.version += 1;
        self.required_version = self.version;
    }
}
