//! Entries that the broker has withdrawn: after a redelivery request, a failover, a rewind or a skip.
//!
//! Delivering them would reorder messages. On an Exclusive or Failover subscription, the entries that were
//! already on their way must be dropped as well, because a cumulative acknowledgement of one of those would
//! complete the others. The broker sends such a consumer ascending positions, so a lower one proves the rewind.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weir_types::Position;

use super::{Dispatch, Queue, Received};

/// Time for which entries are dropped before the rewind is requested again. A rewind goes unnoticed if all earlier
/// entries have been acknowledged meanwhile.
const REWIND_TIMEOUT: Duration = Duration::from_secs(1);

/// The broker's progress through the topic for an Exclusive or Failover consumer.
#[derive(Debug, Default)]
pub(super) struct Rewinds {
    latest: Option<Position>,
    is_awaited: bool,
    /// Set once an arriving entry has been dropped.
    pub(super) deadline: Option<Instant>,
}

impl Queue {
    /// Drops the entries that a redelivery request covers. Without positions, those are all.
    pub(crate) fn redeliver(&mut self, positions: &[Position]) {
        let is_single = self.rules.dispatch == Dispatch::Single;
        // A non-persistent topic sends nothing twice.
        if self.rules.is_persistent {
            self.rewinds.is_awaited |= is_single && (self.bytes > 0 || self.has_discarded);
            if is_single || positions.is_empty() {
                self.drop_all();
            } else {
                // A chunked message goes back only as a whole, which a client cannot ask for before it has it.
                self.drop_entries(|position, is_chunk| !is_chunk && positions.contains(&position));
            }
        }
    }

    /// Asks the broker again for entries that were rejected, and not acknowledged. Later ones must not overtake them.
    pub(crate) fn take_back(&mut self, rejected: &[Position], now: Instant) {
        if self.is_ordered() {
            self.drop_all();
            self.rewinds.is_awaited = true;
            self.rewinds.deadline = Some(now);
        } else {
            self.output.returned.extend(rejected);
        }
    }

    /// Removes and returns all entries, in the order of their arrival, and forgets what the filters have said of them.
    pub(crate) fn take_entries(&mut self) -> Vec<Received> {
        let held = self.held.iter().map(|(id, held)| (id, held.entry.clone()));
        let all =
            BTreeMap::from_iter(held.chain(self.ready.iter().map(|(id, ready)| (*id, ready.entry.clone()))));
        self.drop_entries(|_, _| true);
        self.open_messages.clear();
        self.failures.histories.clear();
        self.pause = None;
        all.into_values().collect()
    }

    /// Handles the broker's choice of the active Failover consumer. It has rewound by then.
    pub(crate) fn set_active(&mut self, is_active: bool) {
        if !is_active {
            self.redeliver(&[]);
        } else if self.rewinds.deadline.is_none() {
            self.rewinds.is_awaited = false;
        }
    }

    /// Drops the entries up to the mark-delete position, which an operator or a TTL may have moved.
    pub(crate) fn skip_to(&mut self, mark: Position) {
        let signed = |at: Position| (at.ledger.cast_signed(), at.entry.cast_signed());
        self.drop_entries(|position, _| signed(position) <= signed(mark));
    }

    /// Notes the position of an arriving entry. Returns false if the broker sent it before an awaited rewind.
    pub(super) fn is_current(&mut self, position: Position, now: Instant) -> bool {
        if self.rules.dispatch != Dispatch::Single || !self.rules.is_persistent {
            return true;
        }
        if self.rewinds.latest.replace(position).is_some_and(|latest| position <= latest) {
            self.rewinds.is_awaited = false;
            self.rewinds.deadline = None;
            self.drop_all();
        } else if self.rewinds.is_awaited {
            self.rewinds.deadline.get_or_insert(now + REWIND_TIMEOUT);
        }
        !self.rewinds.is_awaited
    }

    /// Drops all entries, and those that still arrive, so that the consumer [must reconnect](Self::must_reconnect).
    pub(super) fn discard_all(&mut self) {
        self.drop_all();
        self.has_discarded = true;
        self.pause = None;
    }

    fn drop_all(&mut self) {
        self.drop_entries(|_, _| true);
        self.open_messages.clear();
        self.has_discarded = false;
    }

    fn drop_entries(&mut self, is_dropped: impl Fn(Position, bool) -> bool) {
        let dropped =
            self.held.iter().filter(|(_, held)| is_dropped(held.entry.position(), held.entry.is_chunk()));
        for id in dropped.map(|(id, _)| id).collect::<Vec<_>>() {
            let Some(held) = self.held.get_mut(id) else { continue };
            // Otherwise a consumer that often asks for redeliveries would never get past a failing message.
            if !held.waiting.is_empty() {
                self.failures.history(held.entry.position()).waiting = std::mem::take(&mut held.waiting);
            }
            self.open_messages.decide(id, None);
            for (_, chunk) in self.remove(id).into_iter().skip(1) {
                // Its first chunk has been skipped, so no client can use it.
                if !is_dropped(chunk.position(), true) {
                    self.output.rejected.push(chunk.rejection());
                }
            }
        }
        for (_, ready) in
            self.ready.extract_if(.., |_, ready| is_dropped(ready.entry.position(), ready.entry.is_chunk()))
        {
            self.queued -= ready.permits();
            self.bytes -= ready.memory();
        }
    }
}
