//! Topics of numbered queues, read by offset: RocketMQ's topics. They are a name space of their own, beside
//! tenants and namespaces, on the same store.
//!
//! | module | does |
//! | --- | --- |
//! | `queue` | one queue: appending, reading by offset, waiting for more |
//! | `ledgers` | which offset lies where in the store |
//! | `offsets` | how far each group has come, written down |
//! | `groups` | lists and deletes groups, and stores their subscriptions |
//! | `expiry` | deleting what is too old |
//!
//! What lies in a queue is bytes.

mod expiry;
mod groups;
mod ledgers;
mod offsets;
mod queue;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_store::{EntryLog, Records, Room, Store, TopicId};

use crate::catalogue;
use crate::error::BrokerError;
use crate::retention::{Retention, now};
use offsets::Offsets;
pub use queue::{Queue, QueueEntry};

/// The longest name of a topic or group, in bytes. RocketMQ: a message has a byte for the length of its topic,
/// and its sign is not used.
pub const MAX_QUEUE_TOPIC_NAME: usize = 127;

/// The longest name of a group, in bytes. RocketMQ: `Validators.CHARACTER_MAX_LENGTH`.
pub const MAX_GROUP_NAME: usize = 255;

/// Topics whose entries have a number from here on cannot be told apart in a [`Queue::locator`].
const MAX_TOPIC_NUMBER: u64 = 1 << 23;

const TOPICS: &str = "queue-topics";

/// The table of topics that were deleted, by their names.
const ENDED: &str = "ended-queue-topics";

/// What may be chosen.
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// The most queues of one topic.
    pub max_queues: u32,
    /// The most topics. Each queue costs some hundred bytes.
    pub max_topics: usize,
    /// How long messages are kept, whoever has read them.
    pub retention: Retention,
}

impl Default for QueueOptions {
    fn default() -> Self {
        let retention = Retention { size: None, time: None, ..Retention::default() };
        Self { max_queues: 1024, max_topics: 100_000, retention }
    }
}

/// All topics of queues, and the groups' offsets.
pub struct Queues {
    records: Records,
    log: Arc<dyn EntryLog>,
    room: Arc<Room>,
    options: QueueOptions,
    /// Held on blocking threads, across the disk: one topic is made at a time.
    changing: Mutex<()>,
    /// Held for moments.
    topics: RwLock<Topics>,
    offsets: Arc<Offsets>,
    /// By topic: the group that needs what it has not reached, however old that is.
    needed_by: Mutex<BTreeMap<String, String>>,
    stop: CancellationToken,
    /// What looks after ledgers, and removes those of deleted topics.
    tasks: TaskTracker,
}

#[derive(Default)]
struct Topics {
    by_name: BTreeMap<String, Arc<QueueTopic>>,
    /// The topic of a queue, and which of its queues that is.
    by_queue: HashMap<TopicId, (Arc<QueueTopic>, usize)>,
}

impl Topics {
    fn put(&mut self, topic: Arc<QueueTopic>) {
        for (number, queue) in topic.queues.iter().enumerate() {
            self.by_queue.insert(queue.id(), (Arc::clone(&topic), number));
        }
        self.by_name.insert(topic.name.clone(), topic);
    }

    fn remove(&mut self, name: &str) {
        for queue in self.by_name.remove(name).iter().flat_map(|topic| &topic.queues) {
            self.by_queue.remove(&queue.id());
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
    /// Where the entries of each queue lie.
    ids: Vec<TopicId>,
    /// The offset of each queue's first entry.
    #[serde(default)]
    first: Vec<u64>,
}

/// What is remembered of a topic that was deleted: whoever consumed it keeps his offsets, and the next topic of that name
/// goes on behind them. Some tens of bytes for each name, until a start finds it to be older than [`REMEMBERED`].
#[derive(Debug, Default, Serialize, Deserialize)]
struct Ended {
    /// For each queue that there was an offset behind all that it had.
    ends: Vec<u64>,
    /// When, in milliseconds since 1970.
    at: u64,
}

/// So many messages may come into a queue while its topic is deleted.
const LAST_ONES: u64 = 1 << 20;

/// How long what has ended is remembered.
const REMEMBERED: Duration = Duration::from_secs(7 * 24 * 3600);

impl Queues {
    /// Reads what exists. Blocks on the disk; needs a tokio runtime around it.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn open(store: &Store, options: QueueOptions) -> Result<Arc<Self>, BrokerError> {
        let (records, log) = (store.records(), store.entries());
        let mut topics = Topics::default();
        for (name, record) in records.scan::<TopicRecord>(TOPICS, "")? {
            topics.put(Arc::new(QueueTopic::load(&name, &record, &log)?));
        }
        let old = now().saturating_sub(REMEMBERED.as_secs() * 1000);
        for (name, Ended { at, .. }) in records.scan::<Ended>(ENDED, "")? {
            if at < old && !topics.by_name.contains_key(&name) {
                records.delete(ENDED, &name)?;
            }
        }
        let all = topics.by_name.values().flat_map(|topic| &topic.queues);
        let offsets = Offsets::open(records.clone(), all.map(|queue| (queue.id(), queue.end())))?;
        let queues = Arc::new(Self {
            records,
            log,
            room: store.room(),
            options,
            changing: Mutex::new(()),
            topics: RwLock::new(topics),
            offsets,
            needed_by: Mutex::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        queues.tasks.spawn(expiry::look_after(Arc::downgrade(&queues), queues.stop.clone()));
        Ok(queues)
    }

    /// Room for what is sent and not stored yet, of all who send: see [`Queue::append_in`].
    pub fn room(&self) -> &Room {
        &self.room
    }

    /// The topic of this name.
    pub fn topic(&self, name: &str) -> Option<Arc<QueueTopic>> {
        self.topics.read().by_name.get(name).cloned()
    }

    /// The names of all topics, sorted.
    pub fn names(&self) -> Vec<String> {
        self.topics.read().by_name.keys().cloned().collect()
    }

    /// The topic, the queue's number there, and the offset of a [`Queue::locator`].
    pub fn locate(&self, locator: i64) -> Option<(Arc<QueueTopic>, usize, u64)> {
        let (id, offset) = Queue::located(locator);
        let (topic, number) = self.topics.read().by_queue.get(&id).cloned()?;
        Some((topic, number, offset))
    }

    /// What this group has not reached in a topic is kept, however old it is, and nothing else.
    pub fn keep_for(&self, topic: &str, group: &str) {
        self.needed_by.lock().insert(topic.to_owned(), group.to_owned());
    }

    /// Deletes a topic with its entries and the groups' offsets. It is gone for good when this returns; the room of
    /// its entries is given back in the background.
    ///
    /// # Errors
    /// When there is none of this name.
    pub async fn delete(self: &Arc<Self>, name: &str) -> Result<(), BrokerError> {
        let (own, name) = (Arc::clone(self), name.to_owned());
        let deleted = tokio::task::spawn_blocking(move || {
            let _one_at_a_time = own.changing.lock();
            let topic = own.topic(&name).ok_or_else(|| BrokerError::TopicNotFound(name.clone()))?;
            let ids: Vec<TopicId> = topic.queues.iter().map(|queue| queue.id()).collect();
            let Ended { mut ends, .. } = own.records.get(ENDED, &name)?.unwrap_or_default();
            ends.resize(ends.len().max(topic.len()), 0);
            ends.iter_mut().zip(&topic.queues).for_each(|(end, queue)| *end = queue.end() + LAST_ONES);
            own.records.put(ENDED, &name, &Ended { ends, at: now() })?;
            let doomed = catalogue::doom(&own.records, (TOPICS, &name), ids)?;
            own.topics.write().remove(&name);
            doomed.ids.iter().for_each(|id| own.offsets.forget(*id));
            topic.queues.iter().for_each(|queue| queue.close());
            Ok::<_, BrokerError>(doomed)
        });
        let doomed = deleted.await.map_err(|_panicked| BrokerError::lost("deleting a topic"))??;
        self.tasks.spawn(expiry::remove(Arc::clone(self), doomed));
        Ok(())
    }

    /// The topic of this name; made with so many queues if it is not there, and given more if it has fewer.
    ///
    /// # Errors
    /// When its name is none, it would have too many queues, or there are too many topics.
    pub async fn create(self: &Arc<Self>, name: &str, queues: u32) -> Result<Arc<QueueTopic>, BrokerError> {
        check_topic_name(name)?;
        if queues == 0 || queues > self.options.max_queues {
            let most = self.options.max_queues;
            return Err(BrokerError::Invalid(format!(
                "a topic has 1 to {most} queues, {queues} were asked for"
            )));
        }
        if let Some(topic) = self.topic(name).filter(|topic| topic.len() >= queues as usize) {
            return Ok(topic);
        }
        let (own, name) = (Arc::clone(self), name.to_owned());
        let made = tokio::task::spawn_blocking(move || own.make(&name, queues)).await;
        made.map_err(|_panicked| BrokerError::lost("making a topic"))?
    }

    fn make(&self, name: &str, queues: u32) -> Result<Arc<QueueTopic>, BrokerError> {
        let _one_at_a_time = self.changing.lock();
        let known = self.topic(name);
        let mut all = known.as_ref().map_or_else(Vec::new, |topic| topic.queues.clone());
        if all.len() >= queues as usize
            && let Some(topic) = known
        {
            return Ok(topic);
        }
        if all.is_empty() && self.topics.read().by_name.len() >= self.options.max_topics {
            return Err(BrokerError::TooMany(format!(
                "there are {} topics already",
                self.options.max_topics
            )));
        }
        let Ended { ends, .. } = self.records.get(ENDED, name)?.unwrap_or_default();
        while all.len() < queues as usize {
            let id = self.records.new_topic_id()?;
            if id.0 >= MAX_TOPIC_NUMBER {
                let reason =
                    format!("the store has had {MAX_TOPIC_NUMBER} topics and queues; it takes no more");
                return Err(BrokerError::TooMany(reason));
            }
            let first = ends.get(all.len()).copied().unwrap_or(0);
            all.push(Arc::new(Queue::load(id, first, Arc::clone(&self.log))?));
        }
        let (ids, first) = all.iter().map(|queue| (queue.id(), queue.first())).unzip();
        self.records.put(TOPICS, name, &TopicRecord { ids, first })?;
        let topic = Arc::new(QueueTopic { name: name.to_owned(), queues: all });
        self.topics.write().put(Arc::clone(&topic));
        Ok(topic)
    }

    /// The offset that a group has reached in a queue: the next one that it wants.
    pub fn offset(&self, group: &str, queue: &Queue) -> Option<u64> {
        self.offsets.get(group, queue.id())
    }

    /// The groups that have reached something in a queue, each with its offset there, in no order.
    pub fn offsets(&self, queue: &Queue) -> Vec<(Arc<str>, u64)> {
        self.offsets.of_queue(queue.id())
    }

    /// A group has reached this offset; a smaller one than before is taken, too. Written down within a moment:
    /// what is lost with the process is consumed again.
    ///
    /// # Errors
    /// When the group's name is none, or too many are remembered.
    pub fn commit(&self, group: &str, queue: &Queue, offset: u64) -> Result<(), BrokerError> {
        check_group_name(group)?;
        self.offsets.set(group, queue.id(), offset)
    }

    /// Ends what goes on in the background, and writes down what is not yet.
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

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How many queues it has.
    pub fn len(&self) -> usize {
        self.queues.len()
    }

    /// Whether it has no queue: never.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// The queue of this number.
    pub fn queue(&self, number: usize) -> Option<&Arc<Queue>> {
        self.queues.get(number)
    }
}

/// Whether a topic may have this name.
///
/// # Errors
/// [`BrokerError::Invalid`], with what is wrong.
pub fn check_topic_name(name: &str) -> Result<(), BrokerError> {
    check_name("topic", name, MAX_QUEUE_TOPIC_NAME)
}

/// Whether a group may have this name.
///
/// # Errors
/// [`BrokerError::Invalid`], with what is wrong.
pub fn check_group_name(name: &str) -> Result<(), BrokerError> {
    check_name("group", name, MAX_GROUP_NAME)
}

/// Source: RocketMQ `Validators`.
fn check_name(what: &str, name: &str, most: usize) -> Result<(), BrokerError> {
    if name.is_empty() || name.len() > most {
        let length = name.len();
        return Err(BrokerError::Invalid(format!(
            "a {what}'s name has 1 to {most} bytes, this one has {length}"
        )));
    }
    let may_be = |c: char| c.is_ascii_alphanumeric() || matches!(c, '%' | '|' | '_' | '-');
    match name.chars().find(|c| !may_be(*c)) {
        None => Ok(()),
        Some(found) => Err(BrokerError::Invalid(format!(
            "a {what}'s name has letters, digits, and the characters % | _ -; {name:?} has {found:?}"
        ))),
    }
}
