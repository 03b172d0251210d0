//! RocketMQ topics: numbered queues that are read by offset. They use the same store as Pulsar topics, but
//! their names are independent of tenants and namespaces.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `queue` | One queue: append, read by offset, wait for new entries |
//! | `ledgers` | Mapping between offsets and store positions |
//! | `offsets` | Persisted consumer group offsets |
//! | `groups` | Listing and deleting groups, and storing their subscriptions |
//! | `expiry` | Retention |
//!
//! Queue entries are opaque bytes.

mod expiry;
mod groups;
mod ledgers;
mod offsets;
mod queue;
mod usage;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_store::{EntryLog, Records, Store, TopicId, WriteBudget};

use self::offsets::GroupOffsets;
use crate::catalogue;
use crate::clock::now;
use crate::error::BrokerError;
use crate::measurement::Measurement;
use crate::retention::Retention;
use crate::tasks::{blocking, run_periodically};
use crate::usage::QueueUsage;
pub use queue::{Queue, QueueEntry};

/// Maximum length of a topic name in bytes. RocketMQ encodes a message's topic length in one signed byte.
pub const MAX_QUEUE_TOPIC_NAME: usize = 127;

/// Maximum length of a group name in bytes. RocketMQ: `Validators.CHARACTER_MAX_LENGTH`.
pub const MAX_GROUP_NAME: usize = 255;

/// Exclusive upper bound of the store ids that fit in a [`Queue::locator`].
const MAX_TOPIC_ID: u64 = 1 << 23;

const TOPICS: &str = "queue-topics";

/// Table of tombstones of deleted topics, by name.
const TOMBSTONES: &str = "ended-queue-topics";

/// Configuration of RocketMQ topics.
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// Maximum number of queues per topic.
    pub max_queues: u32,
    /// Maximum number of topics. Each queue costs a few hundred bytes.
    pub max_topics: usize,
    /// Message retention, which applies regardless of consumption. Default: three days, without a size limit.
    pub retention: Retention,
}

impl Default for QueueOptions {
    fn default() -> Self {
        let time = Some(Duration::from_secs(3 * 24 * 3600));
        let retention = Retention { size: None, time, ..Retention::default() };
        Self { max_queues: 1024, max_topics: 100_000, retention }
    }
}

/// All RocketMQ topics and the offsets of their consumer groups.
pub struct Queues {
    records: Records,
    log: Arc<dyn EntryLog>,
    write_budget: Arc<WriteBudget>,
    options: QueueOptions,
    /// Serializes topic creation and deletion. Held across disk I/O, on blocking threads.
    change_lock: Mutex<()>,
    /// Held briefly.
    topics: RwLock<Topics>,
    offsets: Arc<GroupOffsets>,
    usage: Measurement<QueueUsage>,
    /// For each topic, the group whose unconsumed messages are retained regardless of age.
    retained_for: Mutex<BTreeMap<String, String>>,
    stop: CancellationToken,
    /// Background tasks for retention and for removing the data of deleted topics.
    tasks: TaskTracker,
}

#[derive(Default)]
struct Topics {
    by_name: BTreeMap<String, Arc<QueueTopic>>,
    /// Maps a queue's store id to its topic and queue number.
    by_queue: HashMap<TopicId, (Arc<QueueTopic>, usize)>,
}

impl Topics {
    fn put(&mut self, topic: Arc<QueueTopic>) {
        for (number, queue) in topic.queues.iter().enumerate() {
            self.by_queue.insert(queue.id, (Arc::clone(&topic), number));
        }
        self.by_name.insert(topic.name.clone(), topic);
    }

    fn remove(&mut self, name: &str) {
        for queue in self.by_name.remove(name).iter().flat_map(|topic| &topic.queues) {
            self.by_queue.remove(&queue.id);
        }
    }
}

/// A topic with its queues.
pub struct QueueTopic {
    name: String,
    queues: Vec<Arc<Queue>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct TopicRecord {
    /// Store id of each queue.
    ids: Vec<TopicId>,
    /// The offset of each queue's first entry.
    #[serde(default)]
    first: Vec<u64>,
}

/// The record of a deleted topic. Its consumers retain their offsets, so a new topic of the same name
/// continues after them. It costs a few tens of bytes, and is deleted at the first start after
/// [`TOMBSTONE_TTL`].
#[derive(Debug, Default, Serialize, Deserialize)]
struct Tombstone {
    /// For each queue, an offset greater than any that it has used.
    ends: Vec<u64>,
    /// Deletion time in milliseconds since the Unix epoch.
    at: u64,
}

/// Offsets skipped for messages that may still reach a queue while its topic is being deleted.
const OFFSET_GAP: u64 = 1 << 20;

const TOMBSTONE_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

impl Queues {
    /// Loads the topics and offsets. Blocks on disk I/O and requires a tokio runtime.
    pub fn open(store: &Store, options: QueueOptions) -> Result<Arc<Self>, BrokerError> {
        let (records, log) = (store.records(), store.entries());
        let mut topics = Topics::default();
        for (name, record) in records.scan::<TopicRecord>(TOPICS, "")? {
            topics.put(Arc::new(QueueTopic::load(&name, &record, &log)?));
        }
        let cutoff = now().saturating_sub(TOMBSTONE_TTL.as_secs() * 1000);
        for (name, Tombstone { at, .. }) in records.scan::<Tombstone>(TOMBSTONES, "")? {
            if at < cutoff && !topics.by_name.contains_key(&name) {
                records.delete(TOMBSTONES, &name)?;
            }
        }
        let all = topics.by_name.values().flat_map(|topic| &topic.queues);
        let offsets = GroupOffsets::open(records.clone(), all.map(|queue| (queue.id, queue.end())))?;
        let queues = Arc::new(Self {
            records,
            log,
            write_budget: store.write_budget(),
            options,
            change_lock: Mutex::new(()),
            topics: RwLock::new(topics),
            offsets,
            usage: Measurement::new(),
            retained_for: Mutex::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        let (owner, interval) = (Arc::downgrade(&queues), queues.options.retention.check);
        let maintain = |queues: &Self, _| queues.maintain_all();
        queues.tasks.spawn(run_periodically(
            "queue maintenance",
            owner,
            interval,
            queues.stop.clone(),
            maintain,
        ));
        Ok(queues)
    }

    /// Returns the store's write budget, which all producers share. See [`Queue::append_reserved`].
    pub fn write_budget(&self) -> &WriteBudget {
        &self.write_budget
    }

    /// Returns the topic with this name.
    pub fn topic(&self, name: &str) -> Option<Arc<QueueTopic>> {
        self.topics.read().by_name.get(name).cloned()
    }

    /// Returns the names of all topics, sorted.
    pub fn names(&self) -> Vec<String> {
        self.topics.read().by_name.keys().cloned().collect()
    }

    /// Resolves a [`Queue::locator`] to its topic, queue number and offset.
    pub fn locate(&self, locator: i64) -> Option<(Arc<QueueTopic>, usize, u64)> {
        let (id, offset) = Queue::decode_locator(locator);
        let (topic, number) = self.topics.read().by_queue.get(&id).cloned()?;
        Some((topic, number, offset))
    }

    /// Makes a topic retain exactly the messages that `group` has not consumed, regardless of their age.
    pub fn retain_for(&self, topic: &str, group: &str) {
        self.retained_for.lock().insert(topic.to_owned(), group.to_owned());
    }

    /// Deletes a topic with its entries and group offsets. The deletion is permanent when this returns; disk
    /// space is reclaimed in the background.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn delete(self: &Arc<Self>, name: &str) -> Result<(), BrokerError> {
        let (this, name) = (Arc::clone(self), name.to_owned());
        let deleted = blocking("deleting a topic", move || {
            let _guard = this.change_lock.lock();
            let topic = this.topic(&name).ok_or_else(|| BrokerError::TopicNotFound(name.clone()))?;
            let ids: Vec<TopicId> = topic.queues.iter().map(|queue| queue.id).collect();
            let Tombstone { mut ends, .. } = this.records.get(TOMBSTONES, &name)?.unwrap_or_default();
            ends.resize(ends.len().max(topic.len()), 0);
            ends.iter_mut().zip(&topic.queues).for_each(|(end, queue)| *end = queue.end() + OFFSET_GAP);
            this.records.put(TOMBSTONES, &name, &Tombstone { ends, at: now() })?;
            let deletion = catalogue::mark_deleted(&this.records, (TOPICS, &name), ids)?;
            this.topics.write().remove(&name);
            deletion.ids.iter().for_each(|id| this.offsets.remove_queue(*id));
            topic.queues.iter().for_each(|queue| queue.close());
            Ok(deletion)
        });
        let deletion = deleted.await?;
        self.tasks.spawn(expiry::remove(Arc::clone(self), deletion));
        Ok(())
    }

    /// Returns the topic, after creating it or adding queues so that it has at least `queues` queues.
    ///
    /// # Errors
    /// Fails if the name or the queue count is invalid, or the topic limit is reached.
    pub async fn create(self: &Arc<Self>, name: &str, queues: u32) -> Result<Arc<QueueTopic>, BrokerError> {
        check_topic_name(name)?;
        if queues == 0 || queues > self.options.max_queues {
            let max = self.options.max_queues;
            return Err(BrokerError::Invalid(format!(
                "the queue count must be between 1 and {max}, but is {queues}"
            )));
        }
        if let Some(topic) = self.topic(name).filter(|topic| topic.len() >= queues as usize) {
            return Ok(topic);
        }
        let (this, name) = (Arc::clone(self), name.to_owned());
        blocking("creating a topic", move || this.create_blocking(&name, queues)).await
    }

    fn create_blocking(&self, name: &str, queues: u32) -> Result<Arc<QueueTopic>, BrokerError> {
        let _guard = self.change_lock.lock();
        let existing = self.topic(name);
        let mut all = existing.as_ref().map_or_else(Vec::new, |topic| topic.queues.clone());
        if let Some(topic) = existing.filter(|topic| topic.len() >= queues as usize) {
            return Ok(topic);
        }
        if all.is_empty() && self.topics.read().by_name.len() >= self.options.max_topics {
            return Err(BrokerError::TooMany(format!(
                "cannot create the topic: the limit of {} topics is reached",
                self.options.max_topics
            )));
        }
        let Tombstone { ends, .. } = self.records.get(TOMBSTONES, name)?.unwrap_or_default();
        while all.len() < queues as usize {
            let id = self.records.new_topic_id()?;
            if id.0 >= MAX_TOPIC_ID {
                let reason = format!(
                    "cannot create the queue: the store has used all {MAX_TOPIC_ID} ids for \
                         topics and queues"
                );
                return Err(BrokerError::TooMany(reason));
            }
            let first = ends.get(all.len()).copied().unwrap_or(0);
            all.push(Arc::new(Queue::load(id, first, Arc::clone(&self.log))?));
        }
        let (ids, first) = all.iter().map(|queue| (queue.id, queue.ledgers.first)).unzip();
        self.records.put(TOPICS, name, &TopicRecord { ids, first })?;
        let topic = Arc::new(QueueTopic { name: name.to_owned(), queues: all });
        self.topics.write().put(Arc::clone(&topic));
        Ok(topic)
    }

    /// Returns a group's committed offset in a queue, which is the next offset to consume.
    pub fn offset(&self, group: &str, queue: &Queue) -> Option<u64> {
        self.offsets.get(group, queue.id)
    }

    /// Returns all groups with a committed offset in a queue, with their offsets, in no particular order.
    pub fn offsets(&self, queue: &Queue) -> Vec<(Arc<str>, u64)> {
        self.offsets.for_queue(queue.id)
    }

    /// Commits a group's offset, even if it is lower than the previous one. It is persisted about 100 ms
    /// later; after a crash in between, messages are consumed again.
    ///
    /// # Errors
    /// Fails if the group name is invalid or the limit on stored offsets is reached.
    pub fn commit(&self, group: &str, queue: &Queue, offset: u64) -> Result<(), BrokerError> {
        check_group_name(group)?;
        self.offsets.set(group, queue.id, offset)
    }

    /// Stops the background tasks and persists pending offsets.
    pub async fn drain(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.offsets.drain().await;
    }
}

impl QueueTopic {
    fn load(name: &str, record: &TopicRecord, log: &Arc<dyn EntryLog>) -> Result<Self, BrokerError> {
        let first = record.first.iter().copied().chain(std::iter::repeat(0));
        let load = |(id, first): (&TopicId, u64)| Queue::load(*id, first, Arc::clone(log)).map(Arc::new);
        let queues = record.ids.iter().zip(first).map(load).collect::<Result<_, _>>()?;
        Ok(Self { name: name.to_owned(), queues })
    }

    /// Returns the topic name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number of queues.
    pub fn len(&self) -> usize {
        self.queues.len()
    }

    /// Returns false: a topic has at least one queue.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the queue with this number.
    pub fn queue(&self, number: usize) -> Option<&Arc<Queue>> {
        self.queues.get(number)
    }
}

/// Validates a topic name.
///
/// # Errors
/// Returns [`BrokerError::Invalid`] with the reason.
pub fn check_topic_name(name: &str) -> Result<(), BrokerError> {
    check_name("topic", name, MAX_QUEUE_TOPIC_NAME)
}

/// Validates a group name.
///
/// # Errors
/// Returns [`BrokerError::Invalid`] with the reason.
pub fn check_group_name(name: &str) -> Result<(), BrokerError> {
    check_name("group", name, MAX_GROUP_NAME)
}

/// Source: RocketMQ `Validators`.
fn check_name(kind: &str, name: &str, max: usize) -> Result<(), BrokerError> {
    if name.is_empty() || name.len() > max {
        let length = name.len();
        return Err(BrokerError::Invalid(format!(
            "a {kind} name must be 1 to {max} bytes long, but is {length}"
        )));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '%' | '|' | '_' | '-');
    match name.chars().find(|c| !is_allowed(*c)) {
        None => Ok(()),
        Some(found) => Err(BrokerError::Invalid(format!(
            "a {kind} name may contain only letters, digits and the characters % | _ -, but {name:?} \
                 contains {found:?}"
        ))),
    }
}
