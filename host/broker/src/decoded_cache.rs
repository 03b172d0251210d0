//! Cache of decoded batches, shared by the subscriptions of a topic.
//!
//! Decompressing and splitting a batch takes many times longer than evaluating its messages. If a topic has
//! several filtered subscriptions, the first to reach a batch caches it for the others, with a view of the
//! properties that it has read. Messages that are neither batched nor compressed are not cached, because a
//! lookup costs as much as decoding one.
//!
//! Memory: [`CACHE_BYTES`] for all topics. Subscriptions that are further apart than that decode entries
//! separately.

use std::ops::Deref;

use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use weir_filter::{Field, Messages, Rows, SharedView, TopicName};
use weir_store::{Position, StoredEntry, TopicId};

use crate::decoder::{DecodeError, DecodedMessages};
use crate::subscription::detached;
use crate::topic::TopicCore;

/// Capacity of the cache, counting stored bytes, decompressed bytes and views.
const CACHE_BYTES: u64 = 16 << 20;

/// Additional bytes charged per cached item.
const OVERHEAD_BYTES: usize = 512;

/// The broker-wide cache of decoded entries.
pub(crate) struct DecodedCache {
    batches: Cache<(TopicId, Position), Arc<CachedBatch>, CacheWeighter>,
}

/// Counts the users of a topic's cached entries. The topic holds one clone, as does each filtered
/// subscription while it has consumers.
#[derive(Clone, Default)]
pub(crate) struct CacheUsers(Arc<()>);

/// An entry whose messages can be viewed.
pub(crate) enum EntryHandle {
    Owned(Box<dyn DecodedMessages>),
    Shared(Arc<CachedBatch>),
}

/// A decoded batch in the cache.
pub(crate) struct CachedBatch {
    decoded: Box<dyn DecodedMessages>,
    topic: TopicName,
    view: SharedView,
    stored_bytes: usize,
}

#[derive(Clone, Copy)]
struct CacheWeighter;

impl<K> Weighter<K, Arc<CachedBatch>> for CacheWeighter {
    fn weight(&self, _: &K, batch: &Arc<CachedBatch>) -> u64 {
        let decompressed = batch.decoded.decompressed_bytes();
        (OVERHEAD_BYTES + batch.stored_bytes + decompressed + batch.view.max_bytes(decompressed)) as u64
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
    pub(crate) fn decode(&self, entry: &StoredEntry) -> Result<EntryHandle, DecodeError> {
        let decoder = &self.context.decoder;
        if !self.uses_decoded_cache() {
            return decoder.decode(&entry.bytes).map(EntryHandle::Owned);
        }
        if let Some(plain) = (entry.messages == 1).then(|| decoder.decode_ahead(&entry.bytes)).flatten() {
            return Ok(EntryHandle::Owned(plain));
        }
        let batch =
            self.context.decoded_cache.batches.get_or_insert_with(&(self.id, entry.position), || {
                let decoded = decoder.decode(&detached(&entry.bytes))?;
                let (topic, view) = (self.name.clone(), SharedView::new(decoded.len()));
                Ok(Arc::new(CachedBatch { decoded, topic, view, stored_bytes: entry.bytes.len() }))
            })?;
        Ok(EntryHandle::Shared(batch))
    }
}

impl Rows for CachedBatch {
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        self.decoded.view(&self.topic, messages);
    }
}

impl EntryHandle {
    /// Fails if `fields` includes the payload and the payload could not be decoded.
    pub(crate) fn check_fields_readable(&self, fields: &[Field]) -> Result<(), DecodeError> {
        self.payload_error().filter(|_| fields.contains(&Field::Payload)).cloned().map_or(Ok(()), Err)
    }

    /// Like [`DecodedMessages::view`], but a shared batch extracts each property only once.
    pub(crate) fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>) {
        match self {
            Self::Owned(decoded) => decoded.view(topic, messages),
            Self::Shared(batch) => batch.view.append_to(&**batch, messages),
        }
    }
}

impl Deref for EntryHandle {
    type Target = dyn DecodedMessages;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Owned(decoded) => &**decoded,
            Self::Shared(batch) => &*batch.decoded,
        }
    }
}
