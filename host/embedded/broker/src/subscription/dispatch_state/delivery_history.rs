//! Delivery history: what clients may hold, across restarts.
//!
//! Clients outlive a broker restart, and acknowledge messages that the
//! previous process delivered. The cursor records what may have been delivered, and is therefore persisted
//! before the delivery.
//!
//! The cursor does not track each delivery. After a crash with consumers connected, any entry may have been
//! sent. If one of them received rewritten batches, any batch may have been rewritten: see `batch_index`.

use std::collections::BTreeMap;

use weir_pipeline::Indexes;
use weir_store::{CursorFilterState, CursorState};
use weir_types::Position;

use super::batch_index::Numbering;
use super::cursor_version::CursorVersion;
use super::recipients::{Recipient, Recipients};
use crate::subscription::consumer_state::KeptIndexes;

/// The deliveries that the previous process may have made.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PreviousDeliveries {
    /// The highest position that may have been sent.
    up_to: Option<Position>,
    /// Whether filters may have held messages back for later delivery.
    has_held_back: bool,
    /// After a crash, the position up to which the cursor may lack the rejects of entries that were sent.
    pub(super) uncertain_up_to: Option<Position>,
}

impl PreviousDeliveries {
    /// Derives the state from a stored cursor. `last` is the topic's last entry.
    pub(crate) fn of(cursor: &CursorState, last: Option<Position>) -> Self {
        match &cursor.filtered {
            None => Self { up_to: last, ..Self::default() },
            Some(CursorFilterState { has_deferred, sent_up_to, .. }) => Self {
                up_to: sent_up_to.or(last).min(last),
                has_held_back: *has_deferred,
                uncertain_up_to: if sent_up_to.is_none() { last } else { None },
            },
        }
    }
}

/// What this process and its predecessors may have delivered. A method that takes a [`CursorVersion`] records
/// there whether the cursor must be written.
pub(super) struct DeliveryHistory {
    previous: PreviousDeliveries,
    recipients: Recipients,
    /// The highest position that this process or a previous one may have sent.
    sent_up_to: Option<Position>,
    /// The position up to which batches may have been sent rewritten.
    rewritten_up_to: Option<Position>,
    /// Whether the stored `rewritten_up_to` covers the whole topic, so that further rewrites need no cursor
    /// write.
    is_rewrite_open_ended: bool,
    /// See [`CursorFilterState::index_acked`].
    index_acked: BTreeMap<Position, bool>,
    /// The cursor's filter state, except for what is in `recipients` and `index_acked`.
    filtered: Option<CursorFilterState>,
}

impl DeliveryHistory {
    pub(super) fn resume(cursor: &CursorState, previous: PreviousDeliveries) -> Self {
        let mut filtered = cursor.filtered.clone();
        let names = filtered.as_mut().map(|filtered| std::mem::take(&mut filtered.consumers));
        let index_acked = match &mut filtered {
            Some(filtered) => filtered.index_acked.drain(..).collect(),
            None => cursor.partly_acked.iter().map(|(position, _)| (*position, true)).collect(),
        };
        Self {
            index_acked,
            previous,
            recipients: Recipients::resume(names.unwrap_or_default(), previous.up_to),
            sent_up_to: previous.up_to,
            rewritten_up_to: cursor.rewritten_up_to.min(previous.up_to),
            is_rewrite_open_ended: false,
            filtered,
        }
    }

    /// Returns a cursor that holds only the history and the mark-delete position.
    pub(super) fn to_cursor(&self, mark_delete: Option<Position>) -> CursorState {
        let rewritten_up_to = match self.is_rewrite_open_ended {
            true => Some(Position { ledger: u64::MAX, entry: u64::MAX }),
            false => self.rewritten_up_to,
        };
        let index_acked =
            self.index_acked.iter().map(|(id, it)| (*id, *it)).filter(|(id, _)| Some(*id) > mark_delete);
        let filtered = self.filtered.as_ref().map(|filtered| CursorFilterState {
            consumers: self.recipients.names(),
            index_acked: index_acked.collect(),
            ..*filtered
        });
        CursorState { mark_delete, rewritten_up_to, filtered, ..CursorState::default() }
    }

    /// Returns whether a client may have received this entry from the previous process.
    pub(super) fn may_hold(&self, position: Position) -> bool {
        Some(position) <= self.previous.up_to
    }

    /// Returns whether a client that holds this entry from the previous process has also received every
    /// unrejected message up to and including it.
    pub(super) fn holds_all_up_to(&self, position: Position) -> bool {
        !self.previous.has_held_back && self.may_hold(position)
    }

    /// Returns the numbering under which clients may hold an entry that is not open.
    pub(super) fn numbering_of_new(&self, position: Position) -> Numbering {
        match Some(position) {
            at if at > self.sent_up_to => Numbering::Unsent,
            at if at > self.rewritten_up_to => Numbering::Consistent(Indexes::All),
            _ => Numbering::Mixed,
        }
    }

    /// Returns whether a batch after this position may have been sent rewritten.
    pub(super) fn has_rewritten_after(&self, position: Option<Position>) -> bool {
        self.rewritten_up_to > position
    }

    /// Records that a batch may be sent rewritten.
    pub(super) fn record_rewritten(&mut self, position: Position, version: &mut CursorVersion) {
        if Some(position) > self.rewritten_up_to {
            self.rewritten_up_to = Some(position);
            if !std::mem::replace(&mut self.is_rewrite_open_ended, true) {
                version.require_persist();
            }
        }
    }

    /// Records an index acknowledgement by a consumer of rewritten batches.
    pub(super) fn record_index_acked(&mut self, id: Position, keeps_indexes_for_all: bool) {
        *self.index_acked.entry(id).or_default() |= keeps_indexes_for_all;
    }

    pub(super) fn record_completed(&mut self, id: Position) {
        self.index_acked.remove(&id);
    }

    pub(super) fn kept_indexes(&self, id: Position) -> KeptIndexes {
        match self.index_acked.get(&id) {
            None => KeptIndexes::No,
            Some(false) => KeptIndexes::WithIndexAcks,
            Some(true) => KeptIndexes::ForAll,
        }
    }

    /// Records that no filter is bound, so that newly published batches are not rewritten.
    pub(super) fn record_unfiltered(&mut self, version: &mut CursorVersion) {
        if std::mem::take(&mut self.is_rewrite_open_ended) {
            version.advance();
        }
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
    pub(super) fn record_deferred(&mut self, position: Position, version: &mut CursorVersion) {
        if !self.may_be_deferred(position)
            && let Some(filtered) = &mut self.filtered
        {
            filtered.deferred_up_to = Some(position);
            version.require_persist();
        }
    }

    /// Returns whether this process or an earlier one may have sent later entries before this one.
    pub(super) fn may_be_deferred(&self, position: Position) -> bool {
        self.filtered.as_ref().is_some_and(|filtered| Some(position) <= filtered.deferred_up_to)
    }

    /// Records that filters evaluate this subscription's messages from now on.
    pub(super) fn record_filtered(&mut self, version: &mut CursorVersion) {
        if self.filtered.is_none() {
            self.filtered = Some(CursorFilterState::default());
            version.require_persist();
        }
    }

    /// Records that a message waits while others overtake it.
    pub(super) fn record_held_back(&mut self, version: &mut CursorVersion) {
        let Some(filtered) = &mut self.filtered else { return };
        // An id that a client acknowledges may now come from this process too.
        self.previous.has_held_back = true;
        if !std::mem::replace(&mut filtered.has_deferred, true) {
            version.require_persist();
        }
    }

    pub(super) fn record_sending(&mut self, version: &mut CursorVersion) {
        if self.filtered.as_mut().is_some_and(|filtered| filtered.sent_up_to.take().is_some()) {
            version.require_persist();
        }
    }

    /// Returns whether filters apply, or have evaluated messages that are still unacknowledged.
    pub(super) fn is_filtered(&self) -> bool {
        self.filtered.is_some()
    }

    pub(super) fn record_sent(&mut self, position: Position) {
        self.sent_up_to = self.sent_up_to.max(Some(position));
    }

    /// Records that a consumer holds an id, and returns the recipient's previous state.
    pub(super) fn record_received(&mut self, name: &str, id: Position) -> Option<Recipient> {
        self.recipients.record_received(name, id)
    }

    /// See [`Recipients::record_acked_up_to`].
    pub(super) fn record_acked_up_to(&mut self, name: &str, id: Position) -> Option<Recipient> {
        self.recipients.record_acked_up_to(name, id)
    }

    /// Records a consumer that may acknowledge cumulatively. `connected` names the other consumers.
    pub(super) fn add_recipient(&mut self, name: &str, connected: &[&str], version: &mut CursorVersion) {
        let is_new = self.recipients.add(name, connected);
        if is_new && self.filtered.as_ref().is_some_and(|filtered| filtered.deferred_up_to.is_some()) {
            version.require_persist();
        }
    }

    /// Removes a consumer that its client has closed.
    pub(super) fn remove_recipient(&mut self, name: &str, version: &mut CursorVersion) {
        self.recipients.remove(name);
        if self.is_filtered() {
            version.advance();
        }
    }

    /// Returns whether the cursor of a filtered subscription does not record how far entries were sent.
    pub(super) fn lacks_checkpoint(&self) -> bool {
        matches!(self.filtered, Some(CursorFilterState { sent_up_to: None, .. }))
    }

    /// Records in the cursor how far entries were sent and rewritten.
    pub(super) fn record_checkpoint(&mut self, version: &mut CursorVersion) {
        if let Some(filtered) = &mut self.filtered {
            filtered.sent_up_to = self.sent_up_to.or(Some(Position { ledger: 0, entry: 0 }));
            self.is_rewrite_open_ended = false;
            version.advance();
        }
    }

    /// Treats all deliveries so far as those of a previous process, because their parts are read again.
    pub(super) fn restart(&mut self, has_deferred_parts: bool) {
        self.previous.up_to = self.sent_up_to;
        self.previous.has_held_back |= has_deferred_parts;
    }

    /// Records a seek, after which acknowledgements apply only to new deliveries.
    pub(super) fn seek(&mut self) {
        self.previous = PreviousDeliveries::default();
        self.recipients = Recipients::default();
        self.index_acked.clear();
        if let Some(filtered) = &mut self.filtered {
            filtered.deferred_up_to = None;
        }
    }
}
