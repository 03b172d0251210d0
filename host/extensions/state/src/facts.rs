//! The stored form of a subscription's record: a folder with one object for each fact.
//!
//! Writers never replace each other's marks, and one listing reads them all. The store and the data directory have the
//! same layout. All functions block.

use std::io;

use weir_bucket::{Bucket, ListedObject};
use weir_registry::digest_of;
use weir_types::TopicName;

use crate::forget::is_fenced;
use crate::seeks::Seek;

pub(crate) const FOLDER: &str = "subscriptions";

/// The object with the stored `weir.filter` as a JSON string. It is empty if there is none, which saves a read.
pub(crate) const FILTER: &str = "filter";

pub(crate) const MAX_BYTES: u64 = 1 << 20;

/// Something that has happened on a subscription. It is removed only after the subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// It may get rewritten batches.
    Rewritten,
    /// A consumer has acknowledged by index.
    IndexAcks,
    /// A consumer whose client does not by default has acknowledged by index, and gets masked batches for that.
    OptionalIndexAcks,
    /// A consumer has left masked batches unacknowledged.
    NoIndexAcks,
    /// A consumer has acknowledged in a transaction.
    Transactions,
    /// It has had a stored filter that a consumer must state to use.
    FilterOfConsumer,
    /// Its topic was hidden from the consumer that created it.
    CreatedHidden,
    /// A consumer has subscribed that may have seen the topic.
    Visible,
}

impl Mark {
    const ALL: [Self; 8] = [
        Self::Rewritten,
        Self::IndexAcks,
        Self::OptionalIndexAcks,
        Self::NoIndexAcks,
        Self::Transactions,
        Self::FilterOfConsumer,
        Self::CreatedHidden,
        Self::Visible,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rewritten => "rewritten",
            Self::IndexAcks => "index-acks",
            Self::OptionalIndexAcks => "optional-index-acks",
            Self::NoIndexAcks => "no-index-acks",
            Self::Transactions => "transactions",
            Self::FilterOfConsumer => "filter-of-consumer",
            Self::CreatedHidden => "created-hidden",
            Self::Visible => "visible",
        }
    }
}

/// What is known about a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Its marks, each once.
    pub marks: Vec<Mark>,
    /// The last known text of its stored `weir.filter`. `Some(None)` if it had none, and `None` if that is unknown.
    pub filter: Option<Option<String>>,
    /// The seeks of its consumers, oldest first.
    pub seeks: Vec<Seek>,
    /// Whether the store did not answer, so that this is only what the instance has read or written before.
    pub is_stale: bool,
    /// Whether the absence of [`Mark::Rewritten`] proves that no instance has rewritten a batch: the store has
    /// answered, and was never used by an instance that records nothing.
    pub is_complete: bool,
}

/// One object of a record.
#[derive(Clone)]
pub(crate) struct Fact {
    /// The subscription's [`key`].
    pub key: String,
    pub name: String,
    pub content: Vec<u8>,
}

impl Fact {
    pub(crate) fn mark(key: &str, mark: Mark) -> Self {
        Self { key: key.to_owned(), name: mark.name().to_owned(), content: Vec::new() }
    }

    pub(crate) fn filter(key: &str, text: Option<&str>) -> Self {
        let content = text.map(|text| serde_json::Value::from(text).to_string()).unwrap_or_default();
        Self { key: key.to_owned(), name: FILTER.to_owned(), content: content.into_bytes() }
    }

    pub(crate) fn put(&self, bucket: &Bucket) -> io::Result<()> {
        bucket.put(&format!("{FOLDER}/{}/{}", self.key, self.name), &self.content)
    }
}

/// Returns the name of a subscription's folder.
pub(crate) fn key(topic: &TopicName, subscription: &str) -> String {
    digest_of(serde_json::json!([topic.to_string(), subscription]).to_string().as_bytes())
}

pub(crate) fn list(bucket: &Bucket, key: &str) -> io::Result<Vec<ListedObject>> {
    bucket.list(&format!("{FOLDER}/{key}"))
}

/// Returns the facts, or `None` while the record is being deleted. A corrupt filter is unknown.
pub(crate) fn read(bucket: &Bucket, key: &str) -> io::Result<Option<Record>> {
    let objects = list(bucket, key)?;
    if is_fenced(&objects) {
        return Ok(None);
    }
    let size = |name| objects.iter().find(|object| object.name == name).map(|object| object.size);
    let filter = match size(FILTER) {
        None => None,
        Some(0) => Some(None),
        Some(_) => bucket
            .read(&format!("{FOLDER}/{key}/{FILTER}"), MAX_BYTES)?
            .and_then(|bytes| serde_json::from_slice(&bytes).ok().map(Some)),
    };
    let marks = Mark::ALL.into_iter().filter(|mark| size(mark.name()).is_some()).collect();
    let mut seeks = Vec::from_iter(objects.iter().filter_map(|object| Seek::parse(&object.name)));
    seeks.sort_unstable();
    Ok(Some(Record { marks, filter, seeks, ..Record::default() }))
}

/// Returns the marks of `record` that `other` lacks.
pub(crate) fn missing_marks(record: &Record, other: &Record) -> Vec<Mark> {
    record.marks.iter().copied().filter(|mark| !other.marks.contains(mark)).collect()
}
