//! Reader for offloaded entries, with a block cache and prefetching for sequential reads.
//!
//! A missing block is fetched only once; concurrent readers wait for that fetch. A thread that is fetching
//! never waits for another fetch.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle, GuardResult, PlaceholderGuard};
use quick_cache::{DefaultHashBuilder, Weighter};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use weir_bucket::OffloadBackend;
use weir_types::StoredEntry;

use super::RemoteLedger;
use super::source::BackendSource;
use crate::cache;
use crate::entries::Counts;
use crate::error::StoreError;
use crate::layout::ObjectId;
use crate::object::{ObjectError, ObjectIndex, ObjectMetadata, ReadPlan};
use crate::search::SearchCollector;

/// Size of one request for a sequential reader, measured in memory or as stored, whichever is larger. A
/// larger block is fetched on its own. A cloud request takes about 50 ms regardless of its size.
const REQUEST_BYTES: u64 = 2 << 20;

/// A request is also limited to the cache size divided by this number, so that its blocks do not evict each
/// other.
const CACHE_TO_REQUEST_RATIO: u64 = 16;

/// Number of requests' worth of data that is cached or in flight ahead of a sequential reader. One is
/// decompressed while the next is fetched.
const REQUESTS_AHEAD: u64 = 3;

/// Maximum number of concurrent prefetches. Beyond that, blocks are fetched on demand.
const MAX_PREFETCHES: usize = 16;

/// Maximum number of reads that can block on the object store or on each other, because each occupies a
/// shared thread. Further reads are rejected and can wait asynchronously with [`OffloadReader::until_free`].
pub(crate) const MAX_BLOCKED_READS: usize = 64;

/// How long to wait for a block that another thread is fetching.
const FETCH_WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Memory used by a cached entry in addition to its payload.
const ENTRY_MEMORY_OVERHEAD: usize = size_of::<StoredEntry>();

/// An object and a block number, or `None` for the object's index.
type CacheKey = (ObjectId, Option<usize>);

#[derive(Clone)]
enum CacheValue {
    Index(Arc<ObjectIndex>),
    Block(Arc<[StoredEntry]>),
}

#[derive(Clone, Copy)]
struct CacheWeighter;

impl Weighter<CacheKey, CacheValue> for CacheWeighter {
    fn weight(&self, _: &CacheKey, value: &CacheValue) -> u64 {
        let bytes = match value {
            CacheValue::Index(index) => size_of::<ObjectIndex>() + size_of_val(index.blocks()),
            CacheValue::Block(entries) => {
                entries.iter().map(|entry| ENTRY_MEMORY_OVERHEAD + entry.bytes.len()).sum()
            }
        };
        bytes as u64
    }
}

type Guard<'a> = PlaceholderGuard<
    'a,
    CacheKey,
    CacheValue,
    CacheWeighter,
    DefaultHashBuilder,
    DefaultLifecycle<CacheKey, CacheValue>,
>;

/// Reads objects from one backend.
pub(crate) struct OffloadReader {
    backend: Arc<dyn OffloadBackend>,
    cache: Cache<CacheKey, CacheValue, CacheWeighter>,
    /// Size of one request for a sequential reader.
    request_bytes: u64,
    /// The first block of each prefetch that has a thread. Held only briefly.
    prefetches: Mutex<HashSet<(ObjectId, usize)>>,
    /// Limits the number of reads that block shared threads.
    permits: Semaphore,
    /// Notified when a permit is released.
    freed: Notify,
}

impl OffloadReader {
    pub(crate) fn new(backend: Arc<dyn OffloadBackend>, cache_bytes: u64) -> Self {
        let blocks =
            usize::try_from(cache_bytes / crate::object::writer::BLOCK_BYTES as u64).unwrap_or(usize::MAX);
        let cache = cache::new(blocks.max(32), cache_bytes, CacheWeighter);
        let request_bytes = REQUEST_BYTES.min(cache_bytes / CACHE_TO_REQUEST_RATIO);
        Self {
            backend,
            cache,
            request_bytes,
            prefetches: Mutex::default(),
            permits: Semaphore::new(MAX_BLOCKED_READS),
            freed: Notify::new(),
        }
    }

    /// Resolves when a rejected read can be retried. Each released permit wakes one waiter. A waiter that
    /// does not retry wakes no other, so wait with a timeout.
    pub(crate) async fn until_free(&self) {
        if self.permits.available_permits() == 0 {
            self.freed.notified().await;
        }
    }

    #[cfg(test)]
    pub(crate) fn available_permits(&self) -> usize {
        self.permits.available_permits()
    }

    pub(crate) fn permit(&self) -> ReadPermit<'_> {
        ReadPermit { reader: self, permit: None }
    }

    pub(crate) fn backend(&self) -> &dyn OffloadBackend {
        &*self.backend
    }

    /// Adds the entries of an offloaded ledger to `batch`, starting at entry `from`, until the ledger ends or
    /// the batch is full.
    pub(crate) fn read(
        self: &Arc<Self>,
        ledger: &RemoteLedger,
        from: u64,
        batch: &mut SearchCollector<'_>,
    ) -> Result<(), StoreError> {
        let (object, mut permit) = (ledger.object, self.permit());
        let index = self.index(object, &mut permit)?;
        let Some(plan) = index.plan(from, 1, 0) else { return Ok(()) };
        let mut block = plan.blocks.start;
        while block < index.blocks().len() {
            let entries = self.block(object, &index, block, batch.remaining_bytes(), &mut permit)?;
            for entry in entries.iter().filter(|entry| entry.position.entry >= from) {
                if !batch.skip_if_unmatched(entry.position, &entry.bytes) && !batch.push(entry.clone()) {
                    self.prefetch_after(ledger, &index, block);
                    return Ok(());
                }
            }
            block += 1;
        }
        self.prefetch_after(ledger, &index, block);
        Ok(())
    }

    /// Returns the topic's cumulative counts before an entry.
    pub(crate) fn before(&self, object: ObjectId, entry: u64) -> Result<Option<Counts>, StoreError> {
        let mut permit = self.permit();
        let index = self.index(object, &mut permit)?;
        let Some(plan) = index.plan(entry, 1, 0) else { return Ok(None) };
        let block = plan.blocks.start;
        Ok(index.before(block, &self.block(object, &index, block, 0, &mut permit)?, entry))
    }

    /// Returns an object's index, from the cache or the object store.
    pub(crate) fn index(
        &self,
        object: ObjectId,
        permit: &mut ReadPermit<'_>,
    ) -> Result<Arc<ObjectIndex>, StoreError> {
        let key = (object, None);
        if let Some(CacheValue::Index(index)) = self.cache.get(&key) {
            return Ok(index);
        }
        permit.acquire()?;
        let guard = match self.cache.get_value_or_guard(&key, Some(FETCH_WAIT_TIMEOUT)) {
            GuardResult::Value(CacheValue::Index(index)) => return Ok(index),
            GuardResult::Value(CacheValue::Block(_)) => unreachable!("a block's key has a block number"),
            GuardResult::Guard(guard) => guard,
            GuardResult::Timeout => return Err(StoreError::ObjectsBusy),
        };
        let index = ObjectIndex::open(&BackendSource::new(self.backend(), object))
            .map_err(|error| object_error(object, error))?;
        if !index.belongs_to(object) {
            let ObjectMetadata { topic, ledger, .. } = index.metadata();
            let topic = topic.map_or(0, |topic| topic.0);
            let problem = format!("object {object} contains ledger {ledger} of topic {topic}");
            return Err(StoreError::Damaged(problem.into()));
        }
        let index = Arc::new(index);
        // An index that is too large for the cache can still be used for this read.
        drop(guard.insert(CacheValue::Index(Arc::clone(&index))));
        Ok(index)
    }

    /// Returns a block, from the cache or the object store. `wanted` is the number of bytes that the caller
    /// can use.
    fn block(
        &self,
        object: ObjectId,
        index: &ObjectIndex,
        number: usize,
        wanted: usize,
        permit: &mut ReadPermit<'_>,
    ) -> Result<Arc<[StoredEntry]>, StoreError> {
        let key = (object, Some(number));
        if let Some(CacheValue::Block(entries)) = self.cache.get(&key) {
            return Ok(entries);
        }
        permit.acquire()?;
        let guard = match self.cache.get_value_or_guard(&key, Some(FETCH_WAIT_TIMEOUT)) {
            GuardResult::Value(CacheValue::Block(entries)) => return Ok(entries),
            GuardResult::Value(CacheValue::Index(_)) => unreachable!("an index's key has no block number"),
            GuardResult::Guard(guard) => guard,
            GuardResult::Timeout => return Err(StoreError::ObjectsBusy),
        };
        // If the previous block is cached, assume a sequential reader.
        let is_sequential = number == 0 || self.cache.contains_key(&(object, Some(number - 1)));
        let bytes = if is_sequential { self.request_bytes } else { self.request_bytes.min(wanted as u64) };
        self.fetch(object, index, number, guard, bytes)
    }

    /// Fetches a block in one request of up to `max_bytes`, together with the following blocks that are
    /// neither cached nor being fetched.
    fn fetch(
        &self,
        object: ObjectId,
        index: &ObjectIndex,
        first: usize,
        guard: Guard<'_>,
        max_bytes: u64,
    ) -> Result<Arc<[StoredEntry]>, StoreError> {
        let (mut guards, mut end) = (vec![guard], first + 1);
        let max_end = request_end(index, first, max_bytes);
        while end < max_end
            && let GuardResult::Guard(guard) =
                self.cache.get_value_or_guard(&(object, Some(end)), Some(Duration::ZERO))
        {
            guards.push(guard);
            end += 1;
        }
        let range = index.blocks()[first].offset..index.blocks()[end - 1].end();
        let read = self.backend.read(&object.to_string(), range.clone())?;
        let mut first_block = None;
        for (number, guard) in (first..end).zip(guards) {
            let plan = ReadPlan { bytes: range.clone(), blocks: number..number + 1 };
            let entries: Arc<[StoredEntry]> = match index.decode(&plan, &read) {
                Ok(entries) => entries.into(),
                Err(error) if number == first => return Err(object_error(object, error)),
                // The reader that reaches this block gets the error.
                Err(_) => break,
            };
            first_block.get_or_insert_with(|| Arc::clone(&entries));
            drop(guard.insert(CacheValue::Block(entries)));
        }
        Ok(first_block.expect("the first block was decoded"))
    }

    /// Prefetches the blocks after block `read` if too few of them are cached.
    fn prefetch_after(self: &Arc<Self>, ledger: &RemoteLedger, index: &Arc<ObjectIndex>, read: usize) {
        let before = (ledger.object, Some(read.saturating_sub(1)));
        if read > 0 && !self.cache.contains_key(&before) {
            return;
        }
        let mut next = read + 1;
        while cached_bytes(index, read..next) <= REQUESTS_AHEAD * self.request_bytes {
            if next >= index.blocks().len() {
                if let Some(object) = ledger.next.filter(|object| self.is_missing(*object, 0)) {
                    self.spawn_prefetch(object, None, 0, before);
                }
                return;
            }
            if self.is_missing(ledger.object, next) {
                self.spawn_prefetch(ledger.object, Some(Arc::clone(index)), next, before);
                next = request_end(index, next, self.request_bytes);
            } else {
                next += 1;
            }
        }
    }

    /// Returns whether a block is neither cached nor being fetched.
    fn is_missing(&self, object: ObjectId, block: usize) -> bool {
        let key = (object, Some(block));
        // Check with `contains_key` first, because a lookup would count as a cache hit.
        !self.cache.contains_key(&key)
            && matches!(self.cache.get_value_or_guard(&key, Some(Duration::ZERO)), GuardResult::Guard(_))
    }

    /// Spawns a thread that prefetches from block `missing` onwards, for the reader that has read the block
    /// `before`.
    fn spawn_prefetch(
        self: &Arc<Self>,
        object: ObjectId,
        known_index: Option<Arc<ObjectIndex>>,
        missing: usize,
        before: CacheKey,
    ) {
        let prefetch = (object, missing);
        let mut prefetches = self.prefetches.lock();
        if prefetches.len() >= MAX_PREFETCHES || !prefetches.insert(prefetch) {
            return;
        }
        drop(prefetches);
        let reader = Arc::clone(self);
        let fetch = move || {
            // The thread may start late. If `before` has been evicted by then, its reader has most likely
            // passed the missing block.
            if !reader.cache.contains_key(&before) {
                reader.prefetches.lock().remove(&prefetch);
                return;
            }
            let fetched = known_index
                .map_or_else(|| reader.index(object, &mut reader.permit()), Ok)
                .and_then(|index| {
                    let key = (object, Some(missing));
                    match reader.cache.get_value_or_guard(&key, Some(Duration::ZERO)) {
                        GuardResult::Guard(guard) => {
                            reader.fetch(object, &index, missing, guard, reader.request_bytes).map(drop)
                        }
                        GuardResult::Value(_) | GuardResult::Timeout => Ok(()),
                    }
                });
            reader.prefetches.lock().remove(&prefetch);
            if let Err(error) = fetched {
                // The reader that reaches this block retries and reports the error.
                tracing::debug!(%object, %error, "prefetch failed");
            }
        };
        if thread::Builder::new().name("weir-ahead".to_owned()).spawn(fetch).is_err() {
            self.prefetches.lock().remove(&prefetch);
        }
    }
}

impl ObjectIndex {
    /// Returns whether the index's metadata names the topic and ledger of `object`.
    pub(crate) fn belongs_to(&self, object: ObjectId) -> bool {
        (self.metadata().topic, self.metadata().ledger) == (Some(object.topic), object.ledger)
    }
}

/// The permit of one read. It is acquired at the first cache miss and held until the read ends.
pub(crate) struct ReadPermit<'r> {
    reader: &'r OffloadReader,
    permit: Option<SemaphorePermit<'r>>,
}

impl ReadPermit<'_> {
    fn acquire(&mut self) -> Result<(), StoreError> {
        if self.permit.is_none() {
            self.permit =
                Some(self.reader.permits.try_acquire().map_err(|_no_permits| StoreError::ObjectsBusy)?);
        }
        Ok(())
    }
}

impl Drop for ReadPermit<'_> {
    fn drop(&mut self) {
        if self.permit.take().is_some() {
            self.reader.freed.notify_one();
        }
    }
}

/// Returns the block after a range that starts at `first` and has at most `max_bytes`, both as stored and in
/// memory. The range always includes `first`.
fn request_end(index: &ObjectIndex, first: usize, max_bytes: u64) -> usize {
    let blocks = index.blocks();
    let exceeds_limit = |last: &usize| {
        let stored = blocks[*last].end() - blocks[first].offset;
        stored.max(cached_bytes(index, first..last + 1)) > max_bytes
    };
    (first + 1..blocks.len()).find(exceeds_limit).unwrap_or(blocks.len())
}

/// Returns the memory that these blocks use in the cache.
fn cached_bytes(index: &ObjectIndex, blocks: Range<usize>) -> u64 {
    let Counts { entries, bytes, .. } = index.counts_of_blocks(blocks);
    bytes.saturating_add(entries.saturating_mul(ENTRY_MEMORY_OVERHEAD as u64))
}

/// Converts an object error, adding the object's name if it is corrupt.
fn object_error(object: ObjectId, error: ObjectError) -> StoreError {
    match StoreError::from(error) {
        StoreError::Damaged(problem) => StoreError::Damaged(format!("object {object}: {problem}").into()),
        other => other,
    }
}
