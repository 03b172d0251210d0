//! Reading entries out of objects: by blocks, which are kept for a while, and ahead of whoever reads on.
//!
//! A block that nobody has yet is fetched once, however many ask for it: they wait for whoever fetches it. Nobody
//! who fetches waits for another.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle, GuardResult, PlaceholderGuard};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::place::Place;
use super::{Batch, ObjectId, Remote};
use crate::entries::{Counts, StoredEntry};
use crate::object::{Head, Index, ObjectError, Plan};
use crate::store::StoreError;

/// What whoever reads on gets with one request, as it is kept in memory, or as it is stored if that is more; a larger
/// block alone. Some 50 ms pass with a request to a cloud, whatever it brings.
const REQUEST_BYTES: u64 = 2 << 20;

/// But no more than this part of what may be kept: what is fetched would push out what was fetched with it.
const RUN_SHARE: u64 = 16;

/// So many runs are there or on their way ahead of whoever reads on: one is unpacked while the next is fetched.
const RUNS_AHEAD: u64 = 3;

/// Runs that are fetched ahead at one time; what is beyond that is fetched when it is asked for.
const MAX_AHEAD: usize = 16;

/// Reads that may wait for the store, or for one another, at one time: each holds a thread that others need. Who
/// comes then is told to come again, and may wait for that without a thread ([`Reader::until_free`]).
pub(super) const MAX_WAITING: usize = 64;

/// How long to wait for a block that somebody else fetches.
const PATIENCE: Duration = Duration::from_secs(60);

/// What an entry takes beside its bytes.
const ENTRY_COST: usize = size_of::<StoredEntry>();

/// The part of an object that is kept: `None` is its index.
type Key = (ObjectId, Option<usize>);

#[derive(Clone)]
enum Piece {
    Index(Arc<Index>),
    Block(Arc<[StoredEntry]>),
}

#[derive(Clone, Copy)]
struct Size;

impl Weighter<Key, Piece> for Size {
    fn weight(&self, _: &Key, piece: &Piece) -> u64 {
        let bytes = match piece {
            Piece::Index(index) => size_of::<Index>() + size_of_val(index.blocks()),
            Piece::Block(entries) => entries.iter().map(|entry| ENTRY_COST + entry.bytes.len()).sum(),
        };
        bytes as u64
    }
}

type Guard<'a> = PlaceholderGuard<'a, Key, Piece, Size, DefaultHashBuilder, DefaultLifecycle<Key, Piece>>;

/// Reads objects of one place.
pub(crate) struct Reader {
    place: Arc<Place>,
    kept: Cache<Key, Piece, Size>,
    /// What one request brings to whoever reads on.
    run_bytes: u64,
    /// The first blocks of the runs that threads were started for. Held for moments.
    ahead: Mutex<HashSet<(ObjectId, usize)>>,
    /// For those who wait on threads that others need.
    turns: Semaphore,
    /// Told when one of them has gone.
    freed: Notify,
}

impl Reader {
    /// Keeps up to so many bytes.
    pub(crate) fn new(place: Arc<Place>, cache_bytes: u64) -> Self {
        let blocks =
            usize::try_from(cache_bytes / crate::object::writer::BLOCK_BYTES as u64).unwrap_or(usize::MAX);
        // One shard, or large blocks would not fit into their part of it. What is read once and in order goes
        // through the half that is not for what is read again.
        let options = OptionsBuilder::new()
            .estimated_items_capacity(blocks.max(32))
            .weight_capacity(cache_bytes)
            .shards(1)
            .hot_allocation(0.5)
            .build()
            .expect("both capacities are given");
        let kept =
            Cache::with_options(options, Size, DefaultHashBuilder::default(), DefaultLifecycle::default());
        let run_bytes = REQUEST_BYTES.min(cache_bytes / RUN_SHARE);
        Self {
            place,
            kept,
            run_bytes,
            ahead: Mutex::default(),
            turns: Semaphore::new(MAX_WAITING),
            freed: Notify::new(),
        }
    }

    /// Resolves when a read that was told to come again may: for one of those who wait each time. One that does not come
    /// after all wakes no other, so wait for a while only.
    pub(crate) async fn until_free(&self) {
        if self.turns.available_permits() == 0 {
            self.freed.notified().await;
        }
    }

    /// How many more may wait.
    #[cfg(test)]
    pub(super) fn free(&self) -> usize {
        self.turns.available_permits()
    }

    pub(super) fn turn(&self) -> Turn<'_> {
        Turn { of: self, taken: None }
    }

    pub(crate) fn place(&self) -> &Arc<Place> {
        &self.place
    }

    /// Adds the entries of an offloaded ledger from `from` on, up to its end or until the batch is full.
    pub(crate) fn read(
        self: &Arc<Self>,
        ledger: &Remote,
        from: u64,
        batch: &mut Batch<'_>,
    ) -> Result<(), StoreError> {
        let (object, mut turn) = (ledger.object, self.turn());
        let index = self.index(object, &mut turn)?;
        let Some(plan) = index.plan(from, 1, 0) else { return Ok(()) };
        let mut block = plan.blocks.start;
        while block < index.blocks().len() {
            let entries = self.block(object, &index, block, batch.room(), &mut turn)?;
            for entry in entries.iter().filter(|entry| entry.position.entry >= from) {
                if !batch.pass_over(entry.position, &entry.bytes) && !batch.push(entry.clone()) {
                    self.look_ahead(ledger, &index, block);
                    return Ok(());
                }
            }
            block += 1;
        }
        self.look_ahead(ledger, &index, block);
        Ok(())
    }

    /// What the topic had taken before an entry.
    pub(crate) fn before(&self, object: ObjectId, entry: u64) -> Result<Option<Counts>, StoreError> {
        let mut turn = self.turn();
        let index = self.index(object, &mut turn)?;
        let Some(plan) = index.plan(entry, 1, 0) else { return Ok(None) };
        let block = plan.blocks.start;
        Ok(index.before(block, &self.block(object, &index, block, 0, &mut turn)?, entry))
    }

    /// What an object says of itself.
    pub(super) fn index(&self, object: ObjectId, turn: &mut Turn<'_>) -> Result<Arc<Index>, StoreError> {
        let key = (object, None);
        if let Some(Piece::Index(index)) = self.kept.get(&key) {
            return Ok(index);
        }
        turn.take()?;
        let guard = match self.kept.get_value_or_guard(&key, Some(PATIENCE)) {
            GuardResult::Value(Piece::Index(index)) => return Ok(index),
            GuardResult::Value(Piece::Block(_)) => unreachable!("blocks have a number"),
            GuardResult::Guard(guard) => guard,
            GuardResult::Timeout => return Err(StoreError::ObjectsBusy),
        };
        let index =
            Index::open(&super::Source::new(&self.place, object)).map_err(|error| of(object, error))?;
        if !index.is_of(object) {
            let Head { topic, ledger, .. } = index.head();
            let topic = topic.map_or(0, |topic| topic.0);
            let what = format!("object {object} holds ledger {ledger} of topic {topic}");
            return Err(StoreError::Damaged(what.into()));
        }
        let index = Arc::new(index);
        // One that is too large for the cache is still good for this time.
        drop(guard.insert(Piece::Index(Arc::clone(&index))));
        Ok(index)
    }

    /// A block; `wanted` is how many bytes whoever asks would take.
    fn block(
        &self,
        object: ObjectId,
        index: &Index,
        number: usize,
        wanted: usize,
        turn: &mut Turn<'_>,
    ) -> Result<Arc<[StoredEntry]>, StoreError> {
        let key = (object, Some(number));
        if let Some(Piece::Block(entries)) = self.kept.get(&key) {
            return Ok(entries);
        }
        turn.take()?;
        let guard = match self.kept.get_value_or_guard(&key, Some(PATIENCE)) {
            GuardResult::Value(Piece::Block(entries)) => return Ok(entries),
            GuardResult::Value(Piece::Index(_)) => unreachable!("an index has no number"),
            GuardResult::Guard(guard) => guard,
            GuardResult::Timeout => return Err(StoreError::ObjectsBusy),
        };
        // Whoever has read the block before this one reads on.
        let reads_on = number == 0 || self.kept.contains_key(&(object, Some(number - 1)));
        let bytes = if reads_on { self.run_bytes } else { self.run_bytes.min(wanted as u64) };
        self.fetch(object, index, number, guard, bytes)
    }

    /// Fetches a block, and those behind it that nobody has or fetches, up to so many bytes: one request.
    fn fetch(
        &self,
        object: ObjectId,
        index: &Index,
        first: usize,
        guard: Guard<'_>,
        max_bytes: u64,
    ) -> Result<Arc<[StoredEntry]>, StoreError> {
        let blocks = index.blocks();
        let begin = blocks[first].offset;
        let (mut guards, mut end) = (vec![guard], first + 1);
        let most = run_end(index, first, max_bytes);
        while end < most
            && let GuardResult::Guard(guard) =
                self.kept.get_value_or_guard(&(object, Some(end)), Some(Duration::ZERO))
        {
            guards.push(guard);
            end += 1;
        }
        let last = &blocks[end - 1];
        let range = begin..last.offset + u64::from(last.length);
        let read = self.place.read(&object.to_string(), range)?;
        let mut wanted = None;
        for (number, guard) in (first..end).zip(guards) {
            let entries: Arc<[StoredEntry]> = match decode(index, number, begin, &read) {
                Ok(entries) => entries.into(),
                Err(error) if number == first => return Err(of(object, error)),
                // Whoever comes to it is told.
                Err(_) => break,
            };
            wanted.get_or_insert_with(|| Arc::clone(&entries));
            drop(guard.insert(Piece::Block(entries)));
        }
        Ok(wanted.expect("the first block is among them"))
    }

    /// Fetches what comes behind a block that has been read, if too little of it is there.
    fn look_ahead(self: &Arc<Self>, ledger: &Remote, index: &Arc<Index>, read: usize) {
        let before = (ledger.object, Some(read.saturating_sub(1)));
        if read > 0 && !self.kept.contains_key(&before) {
            return;
        }
        let mut next = read + 1;
        while kept_bytes(index, read..next) <= RUNS_AHEAD * self.run_bytes {
            if next >= index.blocks().len() {
                if let Some(object) = ledger.next.filter(|object| self.is_missing(*object, 0)) {
                    self.fetch_ahead(object, None, 0, before);
                }
                return;
            }
            if self.is_missing(ledger.object, next) {
                self.fetch_ahead(ledger.object, Some(Arc::clone(index)), next, before);
                next = run_end(index, next, self.run_bytes);
            } else {
                next += 1;
            }
        }
    }

    /// Whether nobody has a block, or fetches it.
    fn is_missing(&self, object: ObjectId, block: usize) -> bool {
        let key = (object, Some(block));
        // Asking for one that is there would count as reading it.
        !self.kept.contains_key(&key)
            && matches!(self.kept.get_value_or_guard(&key, Some(Duration::ZERO)), GuardResult::Guard(_))
    }

    /// Has a thread fetch the run from block `missing` on, for whoever has read the block `before`.
    fn fetch_ahead(
        self: &Arc<Self>,
        object: ObjectId,
        known: Option<Arc<Index>>,
        missing: usize,
        before: Key,
    ) {
        let run = (object, missing);
        let mut ahead = self.ahead.lock();
        if ahead.len() >= MAX_AHEAD || !ahead.insert(run) {
            return;
        }
        drop(ahead);
        let reader = Arc::clone(self);
        let fetch = move || {
            // A thread may begin late. Once that block has left the cache, whoever read it is most likely past what is missing.
            if !reader.kept.contains_key(&before) {
                reader.ahead.lock().remove(&run);
                return;
            }
            let fetched =
                known.map_or_else(|| reader.index(object, &mut reader.turn()), Ok).and_then(|index| {
                    let key = (object, Some(missing));
                    match reader.kept.get_value_or_guard(&key, Some(Duration::ZERO)) {
                        GuardResult::Guard(guard) => {
                            reader.fetch(object, &index, missing, guard, reader.run_bytes).map(drop)
                        }
                        GuardResult::Value(_) | GuardResult::Timeout => Ok(()),
                    }
                });
            reader.ahead.lock().remove(&run);
            if let Err(error) = fetched {
                // Whoever comes to it tries again, and tells.
                tracing::debug!(%object, %error, "nothing was fetched ahead");
            }
        };
        if thread::Builder::new().name("weir-ahead".to_owned()).spawn(fetch).is_err() {
            self.ahead.lock().remove(&run);
        }
    }
}

/// The turn of one read: taken with the first piece that is not there yet, and kept for the others.
pub(super) struct Turn<'r> {
    of: &'r Reader,
    taken: Option<SemaphorePermit<'r>>,
}

impl Turn<'_> {
    fn take(&mut self) -> Result<(), StoreError> {
        if self.taken.is_none() {
            self.taken = Some(self.of.turns.try_acquire().map_err(|_all_taken| StoreError::ObjectsBusy)?);
        }
        Ok(())
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.taken.take().is_some() {
            self.of.freed.notify_one();
        }
    }
}

/// The block behind a run of at most so many bytes, stored or kept; a run has its first block at least.
fn run_end(index: &Index, first: usize, max_bytes: u64) -> usize {
    let blocks = index.blocks();
    let is_too_much = |last: &usize| {
        let stored = blocks[*last].offset + u64::from(blocks[*last].length) - blocks[first].offset;
        stored.max(kept_bytes(index, first..last + 1)) > max_bytes
    };
    (first + 1..blocks.len()).find(is_too_much).unwrap_or(blocks.len())
}

/// What blocks take in memory.
fn kept_bytes(index: &Index, blocks: Range<usize>) -> u64 {
    let Counts { entries, bytes, .. } = index.in_front_of(blocks.end).since(index.in_front_of(blocks.start));
    bytes.saturating_add(entries.saturating_mul(ENTRY_COST as u64))
}

/// One block of what was read from `begin` on.
fn decode(index: &Index, number: usize, begin: u64, read: &Bytes) -> Result<Vec<StoredEntry>, ObjectError> {
    let block = &index.blocks()[number];
    let end = block.offset + u64::from(block.length);
    let at = |at: u64| usize::try_from(at - begin).unwrap_or(usize::MAX).min(read.len());
    let plan = Plan { bytes: block.offset..end, blocks: number..number + 1 };
    index.decode(&plan, &read.slice(at(block.offset)..at(end)))
}

/// What is wrong with an object; what is damaged is named.
fn of(object: ObjectId, error: ObjectError) -> StoreError {
    match StoreError::from(error) {
        StoreError::Damaged(what) => StoreError::Damaged(format!("object {object}: {what}").into()),
        other => other,
    }
}
