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
use weir_pipeline::{DecodeError, EntryHandle, SharedBatch};
use weir_store::{Position, TopicId, detach};

use crate::topic::context::TopicCore;

/// Capacity of the cache, counting stored bytes, decompressed bytes and views.
const CACHE_BYTES: u64 = 16 << 20;

/// Additional bytes charged per cached item.
const OVERHEAD_BYTES: usize = 512;

/// The broker-wide cache of decoded entries.
pub(crate) struct DecodedCache {
    batches: Cache<(TopicId, Position), Arc<SharedBatch>, CacheWeighter>,
}

/// Counts the users of a topic's cached entries. The topic holds one clone, as does each filtered
/// subscription while it has consumers.
#[derive(Clone, Default)]
pub(crate) struct CacheUsers(Arc<()>);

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
        Self {
            batches: Cache::with_options(
                options,
                CacheWeighter,
                DefaultHashBuilder::default(),
                DefaultLifecycle::default(),
            ),
        }
    }
}

impl TopicCore {
    /// Returns whether an entry decoded for one subscription can be reused by another.
    pub(crate) fn uses_decoded_cache(&self) -> bool {
        let n_subscriptions = Arc::strong_count(&self.cache_users.0) - 1;
        // Positions are valid cache keys only for persistent topics, where they are never reused.
        n_subscriptions >= 2 && self.non_persistent.is_none()
    }

    /// Decodes an entry of this topic, or returns it from the cache.
    pub(crate) fn decode(
        &self,
        position: Position,
        bytes: &Bytes,
        messages: u32,
    ) -> Result<EntryHandle, DecodeError> {
        let decoder = &self.context.decoder;
        if !self.uses_decoded_cache() {
            return decoder.decode(bytes).map(EntryHandle::Owned);
        }
        if let Some(plain) = (messages == 1).then(|| decoder.decode_ahead(bytes)).flatten() {
            return Ok(EntryHandle::Owned(plain));
        }
        let batch = self.context.decoded_cache.batches.get_or_insert_with(&(self.id, position), || {
            let decoded = decoder.decode(&detached(bytes))?;
            Ok(Arc::new(SharedBatch::new(decoded, self.name.clone(), bytes.len())))
        })?;
        Ok(EntryHandle::Shared(batch))
    }
}

/// Returns bytes that no longer borrow from the store's buffers, so that they can be retained.
pub(crate) fn detached(borrowed: &Bytes) -> Bytes {
    let mut bytes = borrowed.clone();
    detach(&mut bytes);
    bytes
}
