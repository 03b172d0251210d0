//! Entries that are opened once for all subscriptions of their topic.
//!
//! To unpack a batch and find its messages takes many times as long as to judge them. Where several subscriptions of a topic
//! have filters, whoever comes to a batch first leaves it open for the others, with a view of the properties that he has
//! read. Messages that came one by one, and not packed, are shared by `runs.rs`.
//!
//! Growth: [`KEPT_BYTES`] for the batches of all topics, and as much for their runs. Subscriptions that are further apart than
//! that open entries for themselves.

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

/// What all batches that are left open may take, stored, unpacked and viewed. All runs may take as much again.
const KEPT_BYTES: u64 = 16 << 20;

/// What one takes beside that.
const OVERHEAD_BYTES: usize = 512;

/// What is left open.
pub(crate) struct LeftOpen {
    batches: Cache<(TopicId, Position), Arc<OpenBatch>, Size>,
    /// By their first entry, and how many they have; `None` if one of those is of another kind.
    runs: Cache<(TopicId, Position, usize), Option<Arc<Run>>, Size>,
}

/// Held by a topic, and by each of its subscriptions as long as it has consumers and filters judge for it.
#[derive(Clone, Default)]
pub(crate) struct Sharers(Arc<()>);

/// An entry whose messages can be viewed.
pub(crate) enum Opened {
    Own(Box<dyn OpenedEntry>),
    Shared(Arc<OpenBatch>),
    /// It has one message, which is viewed with the others of its run: by the entry that `ends` that.
    InRun {
        is_batch: bool,
        ends: Option<Arc<Run>>,
    },
}

/// One that is left open.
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

/// Most of it is for what has come last: once all have had something, nobody asks for it again.
fn cache<K: Eq + Hash, V: Clone>() -> Cache<K, V, Size>
where
    Size: Weighter<K, V>,
{
    let mut options = OptionsBuilder::new();
    options.estimated_items_capacity(1024).weight_capacity(KEPT_BYTES).shards(1).hot_allocation(0.25);
    let options = options.build().expect("both capacities are given");
    Cache::with_options(options, Size, DefaultHashBuilder::default(), DefaultLifecycle::default())
}

impl Core {
    /// Whether what one subscription opens may serve another.
    pub(crate) fn shares(&self) -> bool {
        let n_subscriptions = Arc::strong_count(&self.sharers.0) - 1;
        // Only a store never gives a position twice.
        n_subscriptions >= 2 && self.passing.is_none()
    }

    /// Opens one of its entries, or finds it open.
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

/// Each as [`OpenedEntry`] has it.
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
        self.entry().ok_or_else(|| DecodeError("it has only one message".to_owned()))?.keep(keep)
    }

    pub(crate) fn mask(&self, keep: &[bool], padding: usize) -> Result<Bytes, DecodeError> {
        self.entry().ok_or_else(|| DecodeError("it has only one message".to_owned()))?.mask(keep, padding)
    }

    /// Fails if filters that read these fields would miss its payload.
    pub(crate) fn check_reads(&self, fields: &[Field]) -> Result<(), DecodeError> {
        let missing = self.entry().and_then(OpenedEntry::payload_error);
        missing.filter(|_| fields.contains(&Field::Payload)).cloned().map_or(Ok(()), Err)
    }

    /// Whether its message is not in a view before later entries are.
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
