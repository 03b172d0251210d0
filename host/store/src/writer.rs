//! The writing thread: takes what is queued, gives positions, writes one batch, syncs once, answers.
//!
//! What waits is in `writer/queue.rs`; what happens to ledgers between two groups in `writer/ledgers.rs`.
//!
//! While one group is being synced the next one gathers, so a slower disk makes larger groups instead of
//! a longer queue: an append alone costs one fsync, a thousand at once cost one fsync too.

mod ledgers;
mod queue;
mod syncer;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use fjall::OwnedWriteBatch;
use parking_lot::RwLock;

use crate::disk::{Disk, Durability, Engine};
use crate::entries::{Appended, Counts, Position, TopicId};
use crate::files::{LedgerId, Piece};
use crate::layout::Row;
use crate::ledgers::rows::{self, View};
use crate::ledgers::trim::Floors;
use crate::ledgers::{Clock, Rolling};
use crate::offload::tiers::Tiers;
use crate::store::StoreError;

use queue::Work;
pub(crate) use queue::{Append, MAX_HELD_BYTES, MAX_HELD_ENTRIES, Queue};
pub(crate) use syncer::Syncer;

const NEXT_LEDGER: &str = "next-ledger";

/// Where a topic's next entry goes.
#[derive(Clone, Copy)]
pub(crate) struct Tail {
    ledger: u64,
    /// The row of that ledger, which is open.
    row: Row,
    /// What the topic has taken so far.
    taken: Counts,
    /// Of the engine that it was begun in. One that is opened anew holds what the disk has: each topic goes on behind that,
    /// in a new ledger.
    generation: u64,
}

impl Tail {
    /// No entries yet, of those that come next.
    fn piece<'a>(&self, topic: TopicId) -> Piece<'a> {
        let id = LedgerId { topic, ledger: self.ledger };
        Piece { id, first: self.holds().entries, before: self.taken, entries: Vec::new(), is_last: false }
    }

    /// What the open ledger holds.
    fn holds(&self) -> Counts {
        self.taken.since(self.row.before)
    }
}

/// The topics deleted since the start, so that a late append makes no ghost. Eight bytes a deletion.
pub(crate) type Deleted = RwLock<HashSet<TopicId>>;

pub(crate) struct Writer {
    pub(crate) disk: Arc<Disk>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) syncer: Syncer,
    pub(crate) deleted: Arc<Deleted>,
    pub(crate) floors: Arc<Floors>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) max_entries_per_ledger: u64,
    pub(crate) rolling: Arc<RwLock<Rolling>>,
    pub(crate) clock: Clock,
    /// The topics that took entries since the start; about 120 bytes each, so 100,000 busy topics take 12 MB.
    pub(crate) tails: HashMap<TopicId, Tail>,
}

impl Writer {
    /// Works until the queue is closed and empty.
    pub(crate) fn run(mut self) {
        loop {
            match self.queue.next() {
                Work::Group { appends, durability, sync_at } => {
                    match (self.write(appends, durability), sync_at) {
                        (true, _) => {}
                        (false, Some(deadline)) => self.queue.sync_by(deadline),
                        (false, None) => self.queue.sync_soon(),
                    }
                }
                Work::Run(task) => task(&mut self),
                Work::Sync => self.syncer.sync(),
                // What became of it is logged there.
                Work::Recover => drop(self.disk.take_entries()),
                Work::Stop => return,
            }
        }
    }

    /// Writes a group and answers each of it, in order. Gives back whether the journal was synced with it.
    fn write(&mut self, appends: Vec<Append>, durability: Durability) -> bool {
        let (entries, bytes) = (appends.len(), appends.iter().map(|append| append.bytes.len()).sum());
        let (disk, begun) = (self.disk.clone(), Instant::now());
        let result = disk.take_entries().and_then(|()| {
            disk.commit_entries(durability, |engine, batch| self.fill(engine, batch, &appends))
        });
        let is_synced = matches!(result, Ok((_, Durability::Machine)));
        let sync = (result.is_ok() && durability == Durability::Machine).then(|| begun.elapsed());
        // Before anybody is answered: who gives back the room that he took for an entry finds that there is room.
        self.queue.written(entries, bytes, sync);
        match result {
            Ok((Placed { tails, positions }, _)) => {
                self.tails.extend(tails);
                for (append, position) in appends.into_iter().zip(positions) {
                    if position.is_err() {
                        append.series.break_off();
                    }
                    answer(append.done, position);
                }
            }
            Err(error) => {
                for append in &appends {
                    // What failed may be found again when the engine is reopened: these topics go on in
                    // a new ledger, after whatever is there then.
                    self.tails.remove(&append.topic);
                    append.series.break_off();
                }
                for append in appends {
                    answer(append.done, Err(error.clone()));
                }
            }
        }
        is_synced
    }

    /// Gives a group its positions, and sorts it by ledgers, whose rows go into the batch. Changes nothing of ours: the commit
    /// may still fail.
    fn fill<'a>(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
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
                    let tail = match self.tails.get(&topic) {
                        Some(tail) if tail.generation == engine.generation => *tail,
                        _ => {
                            Disk::note_topic(engine, batch, topic)?;
                            let taken = close(engine, batch, topic, now, &mut pieces)?;
                            self.begin(engine, batch, topic, &mut next_ledger, now, taken)
                        }
                    };
                    new.insert(Filling { tail, piece: tail.piece(topic) })
                }
            };
            let age = now.saturating_sub(tail.row.created_at);
            if rolling.is_full(tail.holds(), self.max_entries_per_ledger, age) {
                rows::put(engine, batch, topic, tail.ledger, &tail.row.closed(now, tail.taken));
                *tail = self.begin(engine, batch, topic, &mut next_ledger, now, tail.taken);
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

    /// Begins a topic's next ledger in this batch.
    fn begin(
        &self,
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

    pub(crate) fn begin_deletion(&mut self, topic: TopicId) -> Result<(), StoreError> {
        self.disk.begin_deletion(topic)?;
        self.deleted.write().insert(topic);
        self.tails.remove(&topic);
        self.floors.write().remove(&topic);
        self.tiers.forget(topic);
        Ok(())
    }
}

/// What a topic gets of a group.
struct Filling<'a> {
    tail: Tail,
    /// What its open ledger gets.
    piece: Piece<'a>,
}

/// Where a group lies once it is committed.
struct Placed {
    tails: Vec<(TopicId, Tail)>,
    /// One for each append.
    positions: Vec<Result<Position, StoreError>>,
}

/// Closes the ledger that the engine has open for a topic, if there is one. Gives back what the topic has taken so far.
fn close(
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

/// Calls what the caller gave us. It must not panic; if it does, the others still get their answers.
fn answer(done: Appended, result: Result<Position, StoreError>) {
    if catch_unwind(AssertUnwindSafe(|| done(result))).is_err() {
        tracing::error!("a callback of an append panicked");
    }
}
