//! Cache of decoded batches, shared by the subscriptions of a topic.
//!
//! Decompressing and splitting a batch takes many times longer than evaluating its messages. If a topic has
//! several filtered subscriptions, the first to reach a batch caches it for the others, with a view of the
//! properties that it has read. Messages that are neither batched nor compressed are not cached, because a
//! lookup costs as much as decoding one.
//!
//! Memory: [`CACHE_BYTES`] for all topics. Subscriptions that are further apart than that decode entries
//! separately.

use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use weir_pipeline::{DecodeError, EntryDecoder, SharedBatch};
use weir_store::TopicId;
use weir_types::position::detached;
use weir_types::{Position, TopicName};

/// Capacity of the cache, counting stored bytes, decompressed bytes and views.
const CACHE_BYTES: u64 = 16 << 20;

/// Additional bytes charged per cached item.
const OVERHEAD_BYTES: usize = 512;

pub(crate) struct DecodedCache {
    batches: Cache<(TopicId, Position), Arc<SharedBatch>, CacheWeighter>,
}

#[derive(Clone, Copy)]
struct CacheWeighter;

impl<K> Weighter<K, Arc<SharedBatch>> for CacheWeighter {
    fn weight(&self, _: &K, batch: &Arc<SharedBatch>) -> u64 {
        (OVERHEAD_BYTES + batch.max_bytes()) as u64
    }
}

impl Default for DecodedCache {
    /// Gives most of the capacity to recent items, because an item is not requested again once every
    /// subscription has read it.
    fn default() -> Self {
        let mut options = OptionsBuilder::new();
        options.estimated_items_capacity(1024).weight_capacity(CACHE_BYTES).shards(1).hot_allocation(0.25);
        let options = options.build().expect("both capacities are set");
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        Self { batches: Cache::with_options(options, CacheWeighter, hasher, lifecycle) }
    }
}

impl DecodedCache {
    /// Returns the cached batch at a position of a persistent topic, after decoding `bytes` if needed.
    pub(crate) fn get_or_decode(
        &self,
        key: (TopicId, Position),
        topic: &TopicName,
        bytes: &Bytes,
        decoder: &dyn EntryDecoder,
    ) -> Result<Arc<SharedBatch>, DecodeError> {
        self.batches.get_or_insert_with(&key, || {
            let decoded = decoder.decode(&detached(bytes))?;
            Ok(Arc::new(SharedBatch::new(decoded, topic.clone(), bytes.len())))
        })
    }
}
