//! Permits and redelivery requests while delivery is paused.
//!
//! A request makes the broker count a redelivery of the entries that wait here, although the client has never seen them.
//! Its dead-letter policy would then remove them on arrival. So requests wait for the end of the pause, and are merged.

use std::collections::BTreeSet;

use weir_filter::PauseStatus;
use weir_types::Position;

use super::{Dispatch, Queue};

/// Number of postponed entries beyond which all are requested instead. It is Pulsar's default limit of a consumer's
/// unacknowledged messages.
const MAX_POSTPONED: usize = 50_000;

/// What an operator's pause or a recovery keeps back.
#[derive(Debug, Default)]
pub(super) struct Suspension {
    pub(super) status: Option<PauseStatus>,
    /// The entries that the client has requested again. An empty set stands for all.
    postponed: Option<BTreeSet<Position>>,
}

impl Suspension {
    /// Returns whether the client has dropped all that it had, so that any delivery would overtake those messages.
    pub(super) fn awaits_all(&self) -> bool {
        self.postponed.as_ref().is_some_and(BTreeSet::is_empty)
    }
}

impl Queue {
    /// Sets why an operator or a recovery holds the subscription, if one does. The broker gets no permits meanwhile,
    /// except for a non-persistent topic, which would drop its messages.
    pub(crate) fn suspend(&mut self, status: Option<PauseStatus>) {
        self.suspension.status = status.filter(|_| self.rules.is_persistent);
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspension.status.is_some()
    }

    /// Keeps the client's request for these entries, or without any for all, if it has to wait. Returns whether it has to.
    pub(crate) fn postpone_redelivery(&mut self, positions: &[Position]) -> bool {
        if !self.postpones_redeliveries() {
            return false;
        }
        let is_all = positions.is_empty() || self.suspension.awaits_all();
        let postponed = self.suspension.postponed.get_or_insert_default();
        postponed.extend(positions);
        if is_all || postponed.len() > MAX_POSTPONED {
            postponed.clear();
        }
        true
    }

    /// Returns whether [`take_postponed`](Self::take_postponed) has a request.
    pub(crate) fn has_due_redelivery(&self) -> bool {
        self.suspension.postponed.is_some() && !self.postpones_redeliveries()
    }

    /// Returns the merged requests, once the pause has ended. An empty list stands for all entries.
    pub(crate) fn take_postponed(&mut self) -> Option<Vec<Position>> {
        if !self.has_due_redelivery() {
            return None;
        }
        self.suspension.postponed.take().map(Vec::from_iter)
    }

    /// A broker counts no redeliveries for a single consumer. That one gets its earlier messages again, even while a
    /// filter stops at a later one.
    fn postpones_redeliveries(&self) -> bool {
        let is_counted = self.rules.is_persistent && self.rules.dispatch != Dispatch::Single;
        self.is_suspended() || (is_counted && (self.pause.is_some() || self.stop().is_some()))
    }
}
