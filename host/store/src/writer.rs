//! The writing thread: takes what is queued, gives positions, writes one batch, syncs once, answers.
//!
//! What waits is in `writer/queue.rs`; where it goes in `writer/placing.rs`; what happens to ledgers between two groups in
//! `writer/ledgers.rs`. `writer/bulk.rs` keeps a topic that gets much from holding up the others.
//!
//! While one group is being synced the next one gathers, so a slower disk makes larger groups instead of
//! a longer queue: an append alone costs one fsync, a thousand at once cost one fsync too.

mod bulk;
mod ledgers;
mod placing;
mod queue;
mod syncer;

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::RwLock;

use crate::disk::{Disk, Durability};
use crate::entries::{Appended, Position, TopicId};
use crate::ledgers::trim::Floors;
use crate::offload::tiers::Tiers;
use crate::store::StoreError;

pub(crate) use bulk::Bulk;
use bulk::Returned;
use placing::Placed;
pub(crate) use placing::{Placing, Tails};
use queue::Work;
pub(crate) use queue::{Append, MAX_HELD_BYTES, MAX_HELD_ENTRIES, Queue};
pub(crate) use syncer::Syncer;

/// The topics deleted since the start, so that a late append makes no ghost. Eight bytes a deletion.
pub(crate) type Deleted = RwLock<HashSet<TopicId>>;

/// Where a group lies and how durable the journal is, or why it was not written.
type Committed = Result<(Placed, Durability), StoreError>;

pub(crate) struct Writer {
    pub(crate) disk: Arc<Disk>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) syncer: Syncer,
    pub(crate) bulk: Bulk,
    pub(crate) floors: Arc<Floors>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) placing: Placing,
    /// Of the topics that took entries since the start.
    pub(crate) tails: Tails,
}

impl Writer {
    /// Works until the queue is closed and empty.
    pub(crate) fn run(mut self) {
        loop {
            match self.queue.next() {
                Work::Group { mut appends, durability, sync_at } => {
                    if durability == Durability::Machine {
                        self.bulk.take_from(&mut appends, &self.tails);
                    }
                    match (!appends.is_empty() && self.write(appends, durability), sync_at) {
                        (true, _) => {}
                        (false, Some(deadline)) => self.queue.sync_by(deadline),
                        (false, None) => self.queue.sync_soon(),
                    }
                }
                Work::Returned(Returned { appends, committed }) => {
                    let is_synced = match committed {
                        Some(committed) => self.settle(appends, Durability::Machine, committed),
                        None => self.write(appends, Durability::Machine),
                    };
                    self.queue.let_on();
                    if !is_synced {
                        self.queue.sync_soon();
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
        let begun = Instant::now();
        let committed = self.disk.take_entries().and_then(|()| {
            let fill = |engine: &_, batch: &mut _| self.placing.fill(engine, batch, &self.tails, &appends);
            self.disk.commit_entries(durability, fill)
        });
        let sync = (committed.is_ok() && durability == Durability::Machine).then(|| begun.elapsed());
        self.queue.expect_again(appends.len(), sync);
        self.settle(appends, durability, committed)
    }

    /// Notes what has become of a group, and answers each of it, in order. Gives back whether the journal was synced with it.
    fn settle(&mut self, appends: Vec<Append>, durability: Durability, committed: Committed) -> bool {
        let bytes = appends.iter().map(|append| append.bytes.len()).sum();
        // Before anybody is answered: who gives back the room that he took for an entry finds that there is room.
        self.queue.give_back(appends.len(), bytes);
        match committed {
            Ok((Placed { tails, positions }, journal)) => {
                // Who need not wait for the disk is not held up by others.
                if durability == Durability::Machine {
                    self.queue.traffic.appended(bytes);
                }
                self.tails.extend(tails);
                for (append, position) in appends.into_iter().zip(positions) {
                    if position.is_err() {
                        append.series.break_off();
                    }
                    answer(append.done, position);
                }
                journal == Durability::Machine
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
                false
            }
        }
    }

    pub(crate) fn begin_deletion(&mut self, topic: TopicId) -> Result<(), StoreError> {
        self.disk.begin_deletion(topic)?;
        self.placing.deleted.write().insert(topic);
        self.tails.remove(&topic);
        self.floors.write().remove(&topic);
        self.tiers.forget(topic);
        Ok(())
    }
}

/// Calls what the caller gave us. It must not panic; if it does, the others still get their answers.
fn answer(done: Appended, result: Result<Position, StoreError>) {
    if catch_unwind(AssertUnwindSafe(|| done(result))).is_err() {
        tracing::error!("a callback of an append panicked");
    }
}
