//! Cache of decoded entries, shared by the subscriptions of a topic.
//!
//! Decompressing and splitting a batch takes many times longer than evaluating its messages. If a topic has
//! several filtered subscriptions, the first to reach a batch caches it for the others, with a view of the
//! properties that it has read. `unbatched.rs` handles messages that are neither batched nor compressed.
//!
//! Memory: [`CACHE_BYTES`] for the batches of all topics, and the same again for runs of unbatched messages.
//! Subscriptions that are further apart than that decode entries separately.

mod runs;

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use weir_filter::{Field, Messages, Rows, SharedView, TopicName};
use weir_store::{Position, StoredEntry, TopicId};

use crate::decoder::{DecodeError, OpenedEntry};
use crate::subscription::kept;
use crate::topic::Core;
use runs::Run;
pub(crate) use runs::are_of_one_run;

/// Capacity of each of the two caches, counting stored bytes, decompressed bytes and views.
const KEPT_BYTES: u64 = 16 << 20;

/// Additional bytes charged per cached item.
const OVERHEAD_BYTES: usize = 512;

/// The broker-wide cache of decoded entries.
pub(crate) struct LeftOpen {
    batches: Cache<(TopicId, Position), Arc<OpenBatch>, Size>,
    /// Keyed by first entry and entry count. The value is `None` if an entry of the run is not eligible.
    runs: Cache<(TopicId, Position, usize), Option<Arc<Run>>, Size>,
}

/// Counts the users of a topic's cached entries. The topic holds one clone, as does each filtered
/// subscription while it has consumers.
#[derive(Clone, Default)]
pub(crate) struct Sharers(Arc<()>);

/// An entry whose messages can be viewed.
pub(crate) enum Opened {
    Own(Box<dyn OpenedEntry>),
    Shared(Arc<OpenBatch>),
    /// A single message that is viewed together with its run. Only the run's last entry has `completed_run`,
    /// and appends the rows of all.
    InRun {
        is_batch: bool,
        ends: Option<Arc<Run>>,
    },
}

/// A decoded batch in the cache.
pub(crate) struct OpenBatch {
    opened: Box<dyn OpenedEntry>,
    topic: TopicName,
    view: SharedView,
    stored_bytes: usize,
}

#[derive(Clone, Copy)]
struct Size;

impl<K> Weighter<K, Arc<OpenBatch>> for Size {
    fn weight(&self, _: &K, batch: &Arc<OpenBatch>) -> u64 {
        let unpacked = batch.opened.unpacked_bytes();
        (OVERHEAD_BYTES + batch.stored_bytes + unpacked + batch.view.most_bytes(unpacked)) as u64
    }
}

impl<K> Weighter<K, Option<Arc<Run>>> for Size {
    fn weight(&self, _: &K, run: &Option<Arc<Run>>) -> u64 {
        (OVERHEAD_BYTES + run.as_ref().map_or(0, |run| run.most_bytes())) as u64
    }
}

impl Default for LeftOpen {
    fn default() -> Self {
        Self { batches: cache(), runs: cache() }
    }
}

/// Creates a cache that gives most of its capacity to recent items, because an item is not requested again
/// once every subscription has read it.
fn cache<K: Eq + Hash, V: Clone>() -> Cache<K, V, Size>
where
    Size: Weighter<K, V>,
{
    let mut options = OptionsBuilder::new();
    options.estimated_items_capacity(1024).weight_capacity(KEPT_BYTES).shards(1).hot_allocation(0.25);
    let options = options.build().expect("both capacities are set");
    Cache::with_options(options, Size, DefaultHashBuilder::default(), DefaultLifecycle::default())
}

impl Core {
    /// Returns whether an entry decoded for one subscription can be reused by another.
    pub(crate) fn shares(&self) -> bool {
        let n_subscriptions = Arc::strong_count(&self.sharers.0) - 1;
        // Positions are valid cache keys only for persistent topics, where they are never reused.
        n_subscriptions >= 2 && self.passing.is_none()
    }

    /// Decodes an entry of this topic, or returns it from the cache.
    pub(crate) fn open(&self, entry: &StoredEntry) -> Result<Opened, DecodeError> {
        let decoder = &self.engine.decoder;
        if !self.shares() {
            return decoder.open(&entry.bytes).map(Opened::Own);
        }
        if let Some(plain) = (entry.messages == 1).then(|| decoder.open_ahead(&entry.bytes)).flatten() {
            return Ok(Opened::Own(plain));
        }
        let batch = self.engine.left_open.batches.get_or_insert_with(&(self.id, entry.position), || {
            let opened = decoder.open(&kept(&entry.bytes))?;
            let (topic, view) = (self.name.clone(), SharedView::new(opened.len()));
            Ok(Arc::new(OpenBatch { opened, topic, view, stored_bytes: entry.bytes.len() }))
        })?;
        Ok(Opened::Shared(batch))
    }
}

impl Rows for OpenBatch {
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        self.opened.view(&self.topic, messages);
    }
}

/// These methods mirror those of [`DecodedMessages`].
impl Opened {
    fn entry(&self) -> Option<&dyn OpenedEntry> {
        match self {
            Self::Own(opened) => Some(&**opened),
            Self::Shared(batch) => Some(&*batch.opened),
            Self::InRun { .. } => None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entry().map_or(1, OpenedEntry::len)
    }

    pub(crate) fn unpacked_bytes(&self) -> usize {
        self.entry().map_or(0, OpenedEntry::unpacked_bytes)
    }

    pub(crate) fn is_batch(&self) -> bool {
        matches!(self, Self::InRun { is_batch: true, .. }) || self.entry().is_some_and(OpenedEntry::is_batch)
    }

    pub(crate) fn keep(&self, keep: &[bool]) -> Result<Bytes, DecodeError> {
        self.entry().ok_or_else(|| DecodeError("the entry holds only one message".to_owned()))?.keep(keep)
    }

    pub(crate) fn mask(&self, keep: &[bool], padding: usize) -> Result<Bytes, DecodeError> {
        self.entry()
            .ok_or_else(|| DecodeError("the entry holds only one message".to_owned()))?
            .mask(keep, padding)
    }

    /// Fails if `fields` includes the payload and the payload could not be decoded.
    pub(crate) fn check_reads(&self, fields: &[Field]) -> Result<(), DecodeError> {
        let missing = self.entry().and_then(OpenedEntry::payload_error);
        missing.filter(|_| fields.contains(&Field::Payload)).cloned().map_or(Ok(()), Err)
    }

    /// Returns whether the message's row is appended by a later entry of its run.
    pub(crate) fn is_viewed_later(&self) -> bool {
        matches!(self, Self::InRun { ends: None, .. })
    }

    pub(crate) fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>) {
        match self {
            Self::Own(opened) => opened.view(topic, messages),
            Self::Shared(batch) => batch.view.append_to(&**batch, messages),
            Self::InRun { ends, .. } => ends.iter().for_each(|run| run.view(topic, messages)),
        }
    }
}
