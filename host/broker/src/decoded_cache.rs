//! Cache of decoded entries, shared by the subscriptions of a topic.
//!
//! Decompressing and splitting a batch takes many times longer than evaluating its messages. If a topic has
//! several filtered subscriptions, the first to reach a batch caches it for the others, with a view of the
//! properties that it has read. `unbatched.rs` handles messages that are neither batched nor compressed.
//!
//! Memory: [`CACHE_BYTES`] for the batches of all topics, and the same again for runs of unbatched messages.
//! Subscriptions that are further apart than that decode entries separately.

mod unbatched;

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use weir_filter::{Field, Messages, Rows, SharedView, TopicName};
use weir_store::{Position, StoredEntry, TopicId};

use crate::decoder::{DecodeError, DecodedMessages};
use crate::subscription::detached;
use crate::topic::TopicCore;
use unbatched::UnbatchedRun;
pub(crate) use unbatched::are_in_same_run;

/// Capacity of each of the two caches, counting stored bytes, decompressed bytes and views.
const CACHE_BYTES: u64 = 16 << 20;

/// Additional bytes charged per cached item.
const OVERHEAD_BYTES: usize = 512;

/// The broker-wide cache of decoded entries.
pub(crate) struct DecodedCache {
    batches: Cache<(TopicId, Position), Arc<CachedBatch>, CacheWeighter>,
    /// Keyed by first entry and entry count. The value is `None` if an entry of the run is not eligible.
    runs: Cache<(TopicId, Position, usize), Option<Arc<UnbatchedRun>>, CacheWeighter>,
}

/// Counts the users of a topic's cached entries. The topic holds one clone, as does each filtered
/// subscription while it has consumers.
#[derive(Clone, Default)]
pub(crate) struct CacheUsers(Arc<()>);

/// An entry whose messages can be viewed.
pub(crate) enum EntryHandle {
    Owned(Box<dyn DecodedMessages>),
    Shared(Arc<CachedBatch>),
    /// A single message that is viewed together with its run. Only the run's last entry has `completed_run`,
    /// and appends the rows of all.
    InRun {
        is_batch: bool,
        completed_run: Option<Arc<UnbatchedRun>>,
    },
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

impl<K> Weighter<K, Option<Arc<UnbatchedRun>>> for CacheWeighter {
    fn weight(&self, _: &K, run: &Option<Arc<UnbatchedRun>>) -> u64 {
        (OVERHEAD_BYTES + run.as_ref().map_or(0, |run| run.max_bytes())) as u64
    }
}

impl Default for DecodedCache {
    fn default() -> Self {
        Self { batches: cache(), runs: cache() }
    }
}

/// Creates a cache that gives most of its capacity to recent items, because an item is not requested again
/// once every subscription has read it.
fn cache<K: Eq + Hash, V: Clone>() -> Cache<K, V, CacheWeighter>
where
    CacheWeighter: Weighter<K, V>,
{
    let mut options = OptionsBuilder::new();
    options.estimated_items_capacity(1024).weight_capacity(CACHE_BYTES).shards(1).hot_allocation(0.25);
    let options = options.build().expect("both capacities are set");
    Cache::with_options(options, CacheWeighter, DefaultHashBuilder::default(), DefaultLifecycle::default())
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

/// These methods mirror those of [`DecodedMessages`].
impl EntryHandle {
    fn entry(&self) -> Option<&dyn DecodedMessages> {
        match self {
            Self::Owned(decoded) => Some(&**decoded),
            Self::Shared(batch) => Some(&*batch.decoded),
            Self::InRun { .. } => None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entry().map_or(1, DecodedMessages::len)
    }

    pub(crate) fn decompressed_bytes(&self) -> usize {
        self.entry().map_or(0, DecodedMessages::decompressed_bytes)
    }

    pub(crate) fn is_batch(&self) -> bool {
        matches!(self, Self::InRun { is_batch: true, .. })
            || self.entry().is_some_and(DecodedMessages::is_batch)
    }

    pub(crate) fn retain(&self, retain: &[bool]) -> Result<Bytes, DecodeError> {
        self.entry().ok_or_else(|| DecodeError("the entry holds only one message".to_owned()))?.retain(retain)
    }

    pub(crate) fn mask(&self, retain: &[bool], padding: usize) -> Result<Bytes, DecodeError> {
        self.entry()
            .ok_or_else(|| DecodeError("the entry holds only one message".to_owned()))?
            .mask(retain, padding)
    }

    /// Fails if `fields` includes the payload and the payload could not be decoded.
    pub(crate) fn check_fields_readable(&self, fields: &[Field]) -> Result<(), DecodeError> {
        let missing = self.entry().and_then(DecodedMessages::payload_error);
        missing.filter(|_| fields.contains(&Field::Payload)).cloned().map_or(Ok(()), Err)
    }

    /// Returns whether the message's row is appended by a later entry of its run.
    pub(crate) fn is_viewed_later(&self) -> bool {
        matches!(self, Self::InRun { completed_run: None, .. })
    }

    pub(crate) fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>) {
        match self {
            Self::Owned(decoded) => decoded.view(topic, messages),
            Self::Shared(batch) => batch.view.append_to(&**batch, messages),
            Self::InRun { completed_run: ends, .. } => ends.iter().for_each(|run| run.view(topic, messages)),
        }
    }
}
