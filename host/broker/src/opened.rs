//! Batches that are opened once for all subscriptions of their topic.
//!
//! To unpack a batch and find its messages takes many times as long as to judge them. Where several subscriptions of a topic
//! have filters, whoever comes to a batch first leaves it open for the others, with a view of the properties that he has
//! read. A message alone that is not packed is opened as soon as it would be found here.
//!
//! Growth: [`KEPT_BYTES`] for all topics together. Subscriptions that are further apart than that open batches for themselves.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use weir_filter::{Messages, Rows, SharedView, TopicName};
use weir_store::{Position, StoredEntry, TopicId};

use crate::decoder::{DecodeError, OpenedEntry};
use crate::subscription::kept;
use crate::topic::Core;

/// What all batches that are left open may take, stored, unpacked and viewed.
const KEPT_BYTES: u64 = 16 << 20;

/// What one takes beside that.
const OVERHEAD_BYTES: usize = 512;

/// The batches that are left open.
pub(crate) struct OpenBatches(Cache<(TopicId, Position), Arc<OpenBatch>, Size>);

/// Held by a topic, and by each of its subscriptions as long as filters judge for it.
#[derive(Clone, Default)]
pub(crate) struct Sharers(Arc<()>);

/// An entry that is open.
pub(crate) enum Opened {
    Own(Box<dyn OpenedEntry>),
    Shared(Arc<dyn OpenedEntry>),
}

struct OpenBatch {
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

impl Default for OpenBatches {
    fn default() -> Self {
        // Most of it is for what has come last: once all have had a batch, nobody asks for it again.
        let mut options = OptionsBuilder::new();
        options.estimated_items_capacity(1024).weight_capacity(KEPT_BYTES).shards(1).hot_allocation(0.25);
        let options = options.build().expect("both capacities are given");
        Self(Cache::with_options(options, Size, DefaultHashBuilder::default(), DefaultLifecycle::default()))
    }
}

impl Sharers {
    fn n_subscriptions(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl Core {
    /// Opens one of its entries, or finds it open.
    pub(crate) fn open(&self, entry: &StoredEntry) -> Result<Opened, DecodeError> {
        let decoder = &self.engine.decoder;
        // Only a store never gives a position twice.
        if self.sharers.n_subscriptions() < 2 || self.passing.is_some() {
            return decoder.open(&entry.bytes).map(Opened::Own);
        }
        if let Some(plain) = (entry.messages == 1).then(|| decoder.open_ahead(&entry.bytes)).flatten() {
            return Ok(Opened::Own(plain));
        }
        let batch = self.engine.open_batches.0.get_or_insert_with(&(self.id, entry.position), || {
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

impl OpenedEntry for OpenBatch {
    fn len(&self) -> usize {
        self.opened.len()
    }

    fn unpacked_bytes(&self) -> usize {
        self.opened.unpacked_bytes()
    }

    fn is_batch(&self) -> bool {
        self.opened.is_batch()
    }

    fn view<'a>(&'a self, _its_own: &'a TopicName, messages: &mut Messages<'a>) {
        self.view.append_to(self, messages);
    }

    fn keep(&self, keep: &[bool]) -> Result<Bytes, DecodeError> {
        self.opened.keep(keep)
    }
}

impl Deref for Opened {
    type Target = dyn OpenedEntry;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Own(opened) => &**opened,
            Self::Shared(opened) => &**opened,
        }
    }
}
