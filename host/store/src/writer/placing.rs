//! Position assignment for a group commit, including the ledgers that the group opens and closes.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem;
use std::sync::Arc;

use fjall::OwnedWriteBatch;
use parking_lot::RwLock;

use super::{Append, Deleted};
use crate::disk::{Disk, Engine};
use crate::entries::{Counts, Position, TopicId};
use crate::files::{LedgerId, Piece};
use crate::layout::Row;
use crate::ledgers::rows::{self, View};
use crate::ledgers::{Clock, Rolling};
use crate::store::StoreError;

pub(super) const NEXT_LEDGER: &str = "next-ledger";

/// The append position of a topic.
#[derive(Clone, Copy)]
pub(crate) struct Tail {
    pub(super) ledger: u64,
    /// Row of the open ledger.
    pub(super) row: Row,
    /// The topic's cumulative counts.
    taken: Counts,
    /// Generation of the engine in which the ledger was opened. A reopened engine contains whatever reached
    /// the disk, so each topic continues after that in a new ledger.
    generation: u64,
}

/// Tails by topic. Each uses about 120 bytes, so 100,000 active topics use 12 MB.
pub(crate) type Tails = HashMap<TopicId, Tail>;

/// The settings and shared state that, together with the tails, determine positions.
#[derive(Clone)]
pub(crate) struct Placing {
    pub(crate) deleted: Arc<Deleted>,
    pub(crate) max_entries_per_ledger: u64,
    pub(crate) rolling: Arc<RwLock<Rolling>>,
    pub(crate) clock: Clock,
}

/// One topic's state while a group is being assigned.
struct Filling<'a> {
    tail: Tail,
    /// The entries assigned to its open ledger.
    piece: Piece<'a>,
}

/// The positions and new tails that take effect once the group is committed.
pub(super) struct Placed {
    pub(super) tails: Vec<(TopicId, Tail)>,
    /// One result per append.
    pub(super) positions: Vec<Result<Position, StoreError>>,
}

impl Tail {
    /// Returns an empty slice that starts at the tail.
    fn piece<'a>(&self, topic: TopicId) -> Piece<'a> {
        let id = LedgerId { topic, ledger: self.ledger };
        Piece { id, first: self.holds().entries, before: self.taken, entries: Vec::new(), is_last: false }
    }

    /// Returns the counts of the open ledger.
    pub(super) fn holds(&self) -> Counts {
        self.taken.since(self.row.before)
    }
}

impl Placing {
    /// Assigns positions to a group, splits it by ledger and adds the ledger rows to the batch. It changes no
    /// in-memory state, because the commit may still fail.
    pub(super) fn fill<'a>(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        tails: &Tails,
        appends: &'a [Append],
    ) -> Result<(Placed, Vec<Piece<'a>>), StoreError> {
        let (mut filling, mut pieces) = (HashMap::new(), Vec::new());
        let mut positions = Vec::with_capacity(appends.len());
        let first_ledger = engine.counter(NEXT_LEDGER)?;
        let mut next_ledger = first_ledger;
        let (rolling, now) = (*self.rolling.read(), (self.clock)());
        for append in appends {
            let topic = append.topic;
            if append.series.is_broken() {
                positions.push(Err(StoreError::AfterFailure));
                continue;
            }
            if self.deleted.read().contains(&topic) {
                positions.push(Err(StoreError::TopicDeleted(topic)));
                continue;
            }
            let Filling { tail, piece } = match filling.entry(topic) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let tail = match tails.get(&topic) {
                        Some(tail) if tail.generation == engine.generation => *tail,
                        _ => {
                            Disk::note_topic(engine, batch, topic)?;
                            let taken = close(engine, batch, topic, now, &mut pieces)?;
                            begin(engine, batch, topic, &mut next_ledger, now, taken)
                        }
                    };
                    new.insert(Filling { tail, piece: tail.piece(topic) })
                }
            };
            let age = now.saturating_sub(tail.row.created_at);
            if rolling.is_full(tail.holds(), self.max_entries_per_ledger, age) {
                rows::put(engine, batch, topic, tail.ledger, &tail.row.closed(now, tail.taken));
                *tail = begin(engine, batch, topic, &mut next_ledger, now, tail.taken);
                pieces.push(Piece { is_last: true, ..mem::replace(piece, tail.piece(topic)) });
            }
            piece.entries.push((append.messages, &append.bytes));
            positions.push(Ok(Position { ledger: tail.ledger, entry: tail.holds().entries }));
            tail.taken.entries += 1;
            tail.taken.messages += u64::from(append.messages);
            tail.taken.bytes += append.bytes.len() as u64;
        }
        let tails = filling.iter().map(|(topic, filling)| (*topic, filling.tail)).collect();
        pieces.extend(filling.into_values().map(|filling| filling.piece));
        if next_ledger != first_ledger {
            batch.insert(&engine.counters, NEXT_LEDGER, next_ledger.to_be_bytes());
        }
        Ok((Placed { tails, positions }, pieces))
    }
}

/// Starts a topic's next ledger in this batch.
pub(super) fn begin(
    engine: &Engine,
    batch: &mut OwnedWriteBatch,
    topic: TopicId,
    next_ledger: &mut u64,
    now: u64,
    taken: Counts,
) -> Tail {
    let tail =
        Tail { ledger: *next_ledger, row: Row::begun(now, taken), taken, generation: engine.generation };
    *next_ledger += 1;
    rows::put(engine, batch, topic, tail.ledger, &tail.row);
    tail
}

/// Closes the topic's open ledger in the engine, if there is one. Returns the topic's cumulative counts.
pub(super) fn close(
    engine: &Engine,
    batch: &mut OwnedWriteBatch,
    topic: TopicId,
    now: u64,
    pieces: &mut Vec<Piece<'_>>,
) -> Result<Counts, StoreError> {
    let view = View::new(engine, topic);
    pieces.extend(view.current()?.map(|ledger| Piece::end_of(LedgerId { topic, ledger })));
    view.close(batch, now)
}
