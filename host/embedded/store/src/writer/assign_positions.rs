//! Position assignment for a group commit, including the ledgers that the group opens and closes.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem;
use std::sync::Arc;

use fjall::OwnedWriteBatch;
use parking_lot::RwLock;
use weir_types::Position;

use super::{Append, DeletedTopics};
use crate::disk::Disk;
use crate::engine::Engine;
use crate::entries::{Counts, LedgerId, TopicId};
use crate::error::StoreError;
use crate::layout::LedgerRow;
use crate::ledger_files::LedgerSlice;
use crate::ledgers::rows::{self, LedgerView};
use crate::ledgers::{Clock, RolloverPolicy};

pub(super) const NEXT_LEDGER_COUNTER: &str = "next-ledger";

/// The append position of a topic.
#[derive(Clone, Copy)]
pub(crate) struct Tail {
    pub(super) ledger: u64,
    /// Row of the open ledger.
    pub(super) row: LedgerRow,
    /// The topic's cumulative counts.
    totals: Counts,
    /// Generation of the engine in which the ledger was opened. A reopened engine contains whatever reached
    /// the disk, so each topic continues after that in a new ledger.
    generation: u64,
}

/// Tails by topic. Each uses about 120 bytes, so 100,000 active topics use 12 MB.
pub(crate) type Tails = HashMap<TopicId, Tail>;

/// The settings and shared state that, together with the tails, determine positions.
#[derive(Clone)]
pub(crate) struct PositionAssigner {
    pub(crate) deleted: Arc<DeletedTopics>,
    pub(crate) max_entries_per_ledger: u64,
    pub(crate) rollover_policy: Arc<RwLock<RolloverPolicy>>,
    pub(crate) clock: Clock,
}

/// One topic's state while a group is being assigned.
struct TopicAssignment<'a> {
    tail: Tail,
    /// The entries assigned to its open ledger.
    slice: LedgerSlice<'a>,
}

/// The positions and new tails that take effect once the group is committed.
pub(super) struct Assignment {
    pub(super) tails: Vec<(TopicId, Tail)>,
    /// One result per append.
    pub(super) positions: Vec<Result<Position, StoreError>>,
}

impl Tail {
    /// Returns an empty slice that starts at the tail.
    fn empty_slice<'a>(&self, topic: TopicId) -> LedgerSlice<'a> {
        let (id, first) = (LedgerId { topic, ledger: self.ledger }, self.contents().entries);
        LedgerSlice { id, first, before: self.totals, entries: Vec::new(), is_last: false }
    }

    /// Returns the counts of the open ledger.
    pub(super) fn contents(&self) -> Counts {
        self.totals.since(self.row.before)
    }
}

impl PositionAssigner {
    /// Assigns positions to a group, splits it by ledger and adds the ledger rows to the batch. It changes no
    /// in-memory state, because the commit may still fail.
    pub(super) fn assign<'a>(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        tails: &Tails,
        appends: &'a [Append],
    ) -> Result<(Assignment, Vec<LedgerSlice<'a>>), StoreError> {
        let (mut by_topic, mut slices) = (HashMap::new(), Vec::new());
        let mut positions = Vec::with_capacity(appends.len());
        let first_ledger = engine.counter(NEXT_LEDGER_COUNTER)?;
        let mut next_ledger = first_ledger;
        let (rollover_policy, now) = (*self.rollover_policy.read(), (self.clock)());
        for append in appends {
            let topic = append.topic;
            if append.sequence.has_failed() {
                positions.push(Err(StoreError::AfterFailure));
                continue;
            }
            if self.deleted.read().contains(&topic) {
                positions.push(Err(StoreError::TopicDeleted(topic)));
                continue;
            }
            let TopicAssignment { tail, slice } = match by_topic.entry(topic) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let tail = match tails.get(&topic) {
                        Some(tail) if tail.generation == engine.generation => *tail,
                        _ => {
                            Disk::register_topic(engine, batch, topic)?;
                            let totals = close_ledger(engine, batch, topic, now, &mut slices)?;
                            open_ledger(engine, batch, topic, &mut next_ledger, now, totals)
                        }
                    };
                    new.insert(TopicAssignment { tail, slice: tail.empty_slice(topic) })
                }
            };
            let age = now.saturating_sub(tail.row.created_at);
            if rollover_policy.is_full(tail.contents(), self.max_entries_per_ledger, age) {
                rows::put(engine, batch, topic, tail.ledger, &tail.row.closed(now, tail.totals));
                *tail = open_ledger(engine, batch, topic, &mut next_ledger, now, tail.totals);
                slices.push(LedgerSlice { is_last: true, ..mem::replace(slice, tail.empty_slice(topic)) });
            }
            slice.entries.push((append.messages, &append.bytes));
            positions.push(Ok(Position { ledger: tail.ledger, entry: tail.contents().entries }));
            tail.totals = tail.totals.plus(Counts::of_entry(append.messages, &append.bytes));
        }
        let tails = by_topic.iter().map(|(topic, by_topic)| (*topic, by_topic.tail)).collect();
        slices.extend(by_topic.into_values().map(|by_topic| by_topic.slice));
        if next_ledger != first_ledger {
            engine.put_counter(batch, NEXT_LEDGER_COUNTER, next_ledger);
        }
        Ok((Assignment { tails, positions }, slices))
    }
}

/// Starts a topic's next ledger in this batch.
pub(super) fn open_ledger(
    engine: &Engine,
    batch: &mut OwnedWriteBatch,
    topic: TopicId,
    next_ledger: &mut u64,
    now: u64,
    totals: Counts,
) -> Tail {
    let (ledger, row) = (*next_ledger, LedgerRow::new(now, totals));
    *next_ledger += 1;
    rows::put(engine, batch, topic, ledger, &row);
    Tail { ledger, row, totals, generation: engine.generation }
}

/// Closes the topic's open ledger in the engine, if there is one. Returns the topic's cumulative counts.
pub(super) fn close_ledger(
    engine: &Engine,
    batch: &mut OwnedWriteBatch,
    topic: TopicId,
    now: u64,
    slices: &mut Vec<LedgerSlice<'_>>,
) -> Result<Counts, StoreError> {
    let view = LedgerView::new(engine, topic);
    slices.extend(view.current()?.map(|ledger| LedgerSlice::closing(LedgerId { topic, ledger })));
    view.close(batch, now)
}
