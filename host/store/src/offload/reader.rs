//! Reader for offloaded entries, with a block cache and prefetching for sequential reads.
//!
//! A missing block is fetched only once; concurrent readers wait for that fetch. A thread that is fetching
//! never waits for another fetch.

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

/// Size of one request for a sequential reader, measured in memory or as stored, whichever is larger. A
/// larger block is fetched on its own. A cloud request takes about 50 ms regardless of its size.
const REQUEST_BYTES: u64 = 2 << 20;

/// A request is also limited to the cache size divided by this number, so that its blocks do not evict each
/// other.
const RUN_SHARE: u64 = 16;

/// Number of requests' worth of data that is cached or in flight ahead of a sequential reader. One is
/// decompressed while the next is fetched.
const RUNS_AHEAD: u64 = 3;

/// Maximum number of concurrent prefetches. Beyond that, blocks are fetched on demand.
const MAX_AHEAD: usize = 16;

/// Maximum number of reads that can block on the object store or on each other, because each occupies a
/// shared thread. Further reads are rejected and can wait asynchronously with [`OffloadReader::until_free`].
pub(super) const MAX_WAITING: usize = 64;

/// How long to wait for a block that another thread is fetching.
const PATIENCE: Duration = Duration::from_secs(60);

/// Memory used by a cached entry in addition to its payload.
const ENTRY_COST: usize = size_of::<StoredEntry>();

/// An object and a block number, or `None` for the object's index.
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

/// Reads objects from one backend.
pub(crate) struct Reader {
    place: Arc<Place>,
    kept: Cache<Key, Piece, Size>,
    /// Size of one request for a sequential reader.
    run_bytes: u64,
    /// The first block of each prefetch that has a thread. Held only briefly.
    ahead: Mutex<HashSet<(ObjectId, usize)>>,
    /// Limits the number of reads that block shared threads.
    turns: Semaphore,
    /// Notified when a permit is released.
    freed: Notify,
}

impl Reader {
    /// Creates a reader with a cache of `cache_bytes` bytes.
    pub(crate) fn new(place: Arc<Place>, cache_bytes: u64) -> Self {
        let blocks =
            usize::try_from(cache_bytes / crate::object::writer::BLOCK_BYTES as u64).unwrap_or(usize::MAX);
        // Use one shard, because large blocks would not fit into a fraction of the cache. Sequential one-time
        // reads pass through the cold half.
        let options = OptionsBuilder::new()
            .estimated_items_capacity(blocks.max(32))
            .weight_capacity(cache_bytes)
            .shards(1)
            .hot_allocation(0.5)
            .build()
            .expect("both capacities are set");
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

    /// Resolves when a rejected read can be retried. Each released permit wakes one waiter. A waiter that
    /// does not retry wakes no other, so wait with a timeout.
    pub(crate) async fn until_free(&self) {
        if self.turns.available_permits() == 0 {
            self.freed.notified().await;
        }
    }

    /// Returns the number of available permits.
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

    /// Adds the entries of an offloaded ledger to `batch`, starting at entry `from`, until the ledger ends or
    /// the batch is full.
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

    /// Returns the topic's cumulative counts before an entry.
    pub(crate) fn before(&self, object: ObjectId, entry: u64) -> Result<Option<Counts>, StoreError> {
        let mut turn = self.turn();
        let index = self.index(object, &mut turn)?;
        let Some(plan) = index.plan(entry, 1, 0) else { return Ok(None) };
        let block = plan.blocks.start;
        Ok(index.before(block, &self.block(object, &index, block, 0, &mut turn)?, entry))
    }

    /// Returns an object's index, from the cache or the object store.
    pub(super) fn index(&self, object: ObjectId, turn: &mut Turn<'_>) -> Result<Arc<Index>, StoreError> {
        let key = (object, None);
        if let Some(Piece::Index(index)) = self.kept.get(&key) {
            return Ok(index);
        }
        turn.take()?;
        let guard = match self.kept.get_value_or_guard(&key, Some(PATIENCE)) {
            GuardResult::Value(Piece::Index(index)) => return Ok(index),
            GuardResult::Value(Piece::Block(_)) => unreachable!("a block's key has a block number"),
            GuardResult::Guard(guard) => guard,
            GuardResult::Timeout => return Err(StoreError::ObjectsBusy),
        };
        let index =
            Index::open(&super::Source::new(&self.place, object)).map_err(|error| of(object, error))?;
        if !index.is_of(object) {
            let Head { topic, ledger, .. } = index.head();
            let topic = topic.map_or(0, |topic| topic.0);
            let what = format!("object {object} contains ledger {ledger} of topic {topic}");
            return Err(StoreError::Damaged(what.into()));
        }
        let index = Arc::new(index);
        // An index that is too large for the cache can still be used for this read.
        drop(guard.insert(Piece::Index(Arc::clone(&index))));
        Ok(index)
    }

    /// Returns a block, from the cache or the object store. `wanted` is the number of bytes that the caller
    /// can use.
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
            GuardResult::Value(Piece::Index(_)) => unreachable!("an index's key has no block number"),
            GuardResult::Guard(guard) => guard,
            GuardResult::Timeout => return Err(StoreError::ObjectsBusy),
        };
        // If the previous block is cached, assume a sequential reader.
        let reads_on = number == 0 || self.kept.contains_key(&(object, Some(number - 1)));
        let bytes = if reads_on { self.run_bytes } else { self.run_bytes.min(wanted as u64) };
        self.fetch(object, index, number, guard, bytes)
    }

    /// Fetches a block in one request of up to `max_bytes`, together with the following blocks that are
    /// neither cached nor being fetched.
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
                // The reader that reaches this block gets the error.
                Err(_) => break,
            };
            wanted.get_or_insert_with(|| Arc::clone(&entries));
            drop(guard.insert(Piece::Block(entries)));
        }
        Ok(wanted.expect("the first block was decoded"))
    }

    /// Prefetches the blocks after block `read` if too few of them are cached.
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

    /// Returns whether a block is neither cached nor being fetched.
    fn is_missing(&self, object: ObjectId, block: usize) -> bool {
        let key = (object, Some(block));
        // Check with `contains_key` first, because a lookup would count as a cache hit.
        !self.kept.contains_key(&key)
            && matches!(self.kept.get_value_or_guard(&key, Some(Duration::ZERO)), GuardResult::Guard(_))
    }

    /// Spawns a thread that prefetches from block `missing` onwards, for the reader that has read the block
    /// `before`.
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
            // The thread may start late. If `before` has been evicted by then, its reader has most likely
            // passed the missing block.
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
                // The reader that reaches this block retries and reports the error.
                tracing::debug!(%object, %error, "prefetch failed");
            }
        };
        if thread::Builder::new().name("weir-ahead".to_owned()).spawn(fetch).is_err() {
            self.ahead.lock().remove(&run);
        }
    }
}

/// The permit of one read. It is acquired at the first cache miss and held until the read ends.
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

/// Returns the block after a range that starts at `first` and has at most `max_bytes`, both as stored and in
/// memory. The range always includes `first`.
fn run_end(index: &Index, first: usize, max_bytes: u64) -> usize {
    let blocks = index.blocks();
    let is_too_much = |last: &usize| {
        let stored = blocks[*last].offset + u64::from(blocks[*last].length) - blocks[first].offset;
        stored.max(kept_bytes(index, first..last + 1)) > max_bytes
    };
    (first + 1..blocks.len()).find(is_too_much).unwrap_or(blocks.len())
}

/// Returns the memory that these blocks use in the cache.
fn kept_bytes(index: &Index, blocks: Range<usize>) -> u64 {
    let Counts { entries, bytes, .. } = index.in_front_of(blocks.end).since(index.in_front_of(blocks.start));
    bytes.saturating_add(entries.saturating_mul(ENTRY_COST as u64))
}

/// Decodes one block from bytes that were read starting at offset `begin`.
fn decode(index: &Index, number: usize, begin: u64, read: &Bytes) -> Result<Vec<StoredEntry>, ObjectError> {
    let block = &index.blocks()[number];
    let end = block.offset + u64::from(block.length);
    let at = |at: u64| usize::try_from(at - begin).unwrap_or(usize::MAX).min(read.len());
    let plan = Plan { bytes: block.offset..end, blocks: number..number + 1 };
    index.decode(&plan, &read.slice(at(block.offset)..at(end)))
}

/// Converts an object error, adding the object's name if it is corrupt.
fn of(object: ObjectId, error: ObjectError) -> StoreError {
    match StoreError::from(error) {
        StoreError::Damaged(what) => StoreError::Damaged(format!("object {object}: {what}").into()),
        other => other,
    }
}
