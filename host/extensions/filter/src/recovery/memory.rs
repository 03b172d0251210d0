//! Memory of acknowledgements: the messages that consumers have acknowledged on this instance.
//!
//! A recovery skips them. Whatever is forgotten arrives twice, so the memory is bounded, and is not written before a
//! clean stop. It consists of blocks, each with one subscription's acknowledgements between two changes of the state.

use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_model::timestamp;
use weir_types::{Position, TopicName};

use super::consumer::{ConsumerAcks, Unacknowledged};
use super::message_set::MessageSet;
use crate::spans::Spans;

/// Size of the memory, in bytes.
const MAX_MEMORY_BYTES: usize = 64 << 20;

/// Time for which a stopped instance's memory is kept, and after which a full memory drops a block first.
pub const MEMORY_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// Estimated size at which a block is closed. A block is forgotten as a whole.
const MAX_BLOCK_BYTES: usize = 64 << 10;

/// Upper estimates for an open block: of the block itself, of a batch, and of a message.
const BLOCK_BYTES: usize = 1024;
const BATCH_BYTES: usize = 64;
const MESSAGE_BYTES: usize = 4;

/// The acknowledgements that a recovery counts. The serde names are the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Since {
    /// Those under this generation of the shared state, or a later one.
    Generation(u64),
    /// Those after a change without a known generation, which began at this time in milliseconds since the Unix epoch.
    Change(u64),
    /// Those of the messages that were published from this time on.
    Published(u64),
}

/// The serde names are the stored format.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Block {
    generation: u64,
    /// The times of its first and its last acknowledgement, in milliseconds since the Unix epoch.
    first_time: u64,
    last_time: u64,
    messages: MessageSet,
    /// What it counts towards the memory's size.
    #[serde(skip)]
    bytes: usize,
}

impl Block {
    fn counts(&self, since: Since) -> bool {
        match since {
            Since::Generation(generation) => self.generation >= generation,
            Since::Change(time) => self.first_time >= time,
            // No message is acknowledged before it is published.
            Since::Published(time) => self.last_time >= time,
        }
    }
}

/// What a stopped instance has remembered of one subscription in one partition. The serde names are the stored format.
#[derive(Serialize, Deserialize)]
pub struct SavedAcks {
    /// The partition.
    pub partition: TopicName,
    /// The subscription's name.
    pub subscription: String,
    blocks: VecDeque<Block>,
}

impl SavedAcks {
    /// Returns the messages that have been acknowledged.
    pub fn recall(&self, since: Since) -> MessageSet {
        recall(&self.blocks, since)
    }
}

fn recall(blocks: &VecDeque<Block>, since: Since) -> MessageSet {
    let mut all = MessageSet::default();
    for block in blocks.iter().filter(|block| block.counts(since)) {
        all.extend(&block.messages);
    }
    all
}

/// One subscription in one partition.
#[derive(Default)]
pub(super) struct SubscriptionMemory {
    /// Oldest first.
    blocks: VecDeque<Block>,
    /// The [period](AckMemory::begin_period) of the last block, while that is open.
    open_period: Option<u64>,
    consumers: Vec<Weak<Mutex<Unacknowledged>>>,
}

type SharedSubscription = Arc<Mutex<SubscriptionMemory>>;

/// The memory of one instance.
pub struct AckMemory {
    subscriptions: Mutex<HashMap<(TopicName, String), SharedSubscription>>,
    period: AtomicU64,
    generation: AtomicU64,
    bytes: AtomicUsize,
    max_bytes: usize,
}

impl Default for AckMemory {
    fn default() -> Self {
        Self::with_limit(MAX_MEMORY_BYTES)
    }
}

impl AckMemory {
    /// Returns an empty memory of at most `max_bytes`.
    pub fn with_limit(max_bytes: usize) -> Self {
        Self {
            subscriptions: Mutex::default(),
            period: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            bytes: AtomicUsize::new(0),
            max_bytes,
        }
    }

    /// Separates later acknowledgements from earlier ones. Call it before a change of the state takes effect, with the
    /// change's generation if that is known.
    pub fn begin_period(&self, generation: Option<u64>) {
        if let Some(generation) = generation {
            self.generation.store(generation, Ordering::SeqCst);
        }
        self.period.fetch_add(1, Ordering::SeqCst);
    }

    /// Starts to follow a consumer of a durable subscription. The result must not outlast the consumer's connection.
    pub fn consumer(self: &Arc<Self>, partition: &TopicName, subscription: &str) -> ConsumerAcks {
        let (shared, unacknowledged) = (self.subscription(partition, subscription), Arc::default());
        let mut memory = shared.lock();
        memory.consumers.retain(|consumer| consumer.strong_count() > 0);
        memory.consumers.push(Arc::downgrade(&unacknowledged));
        drop(memory);
        ConsumerAcks::new(Arc::clone(self), shared, unacknowledged)
    }

    /// Returns whether a consumer of the subscription is followed, or anything is remembered of it.
    pub fn knows(&self, partition: &TopicName, subscription: &str) -> bool {
        self.find(partition, subscription).is_some()
    }

    /// Remembers that an operator has dropped a quarantined message, or without an index a whole entry.
    pub fn add_dropped(
        &self,
        partition: &TopicName,
        subscription: &str,
        position: Position,
        index: Option<u32>,
    ) {
        let indexes = index.as_ref().map(std::slice::from_ref);
        self.add(&self.subscription(partition, subscription), [(position, indexes)]);
    }

    /// Forgets a subscription that has been deleted, because its name may be used again.
    pub fn forget(&self, partition: &TopicName, subscription: &str) {
        let (mut all, key) = (self.subscriptions.lock(), (partition.clone(), subscription.to_owned()));
        let Some(memory) = all.get(&key) else { return };
        while self.drop_oldest_block(&mut memory.lock()).is_some() {}
        if !is_needed(memory) {
            all.remove(&key);
        }
    }

    /// Returns the messages that have been acknowledged.
    pub fn recall(&self, partition: &TopicName, subscription: &str, since: Since) -> MessageSet {
        let found = self.find(partition, subscription);
        found.map(|memory| recall(&memory.lock().blocks, since)).unwrap_or_default()
    }

    /// Returns the entries that connected consumers have been shown, and may not have acknowledged.
    pub fn unacknowledged(&self, partition: &TopicName, subscription: &str) -> Spans {
        let Some(memory) = self.find(partition, subscription) else { return Spans::default() };
        let consumers = Vec::from_iter(memory.lock().consumers.iter().filter_map(Weak::upgrade));
        consumers.iter().fold(Spans::default(), |all, consumer| all.union(&consumer.lock().entries()))
    }

    /// Returns everything, for an instance that is stopping.
    pub fn save(&self) -> Vec<SavedAcks> {
        let mut all = Vec::new();
        for ((partition, subscription), memory) in &*self.subscriptions.lock() {
            let mut memory = memory.lock();
            self.close_block(&mut memory);
            if !memory.blocks.is_empty() {
                let (partition, subscription) = (partition.clone(), subscription.clone());
                all.push(SavedAcks { partition, subscription, blocks: memory.blocks.clone() });
            }
        }
        all
    }

    /// Returns its approximate size in bytes.
    pub fn size(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn find(&self, partition: &TopicName, subscription: &str) -> Option<SharedSubscription> {
        self.subscriptions.lock().get(&(partition.clone(), subscription.to_owned())).cloned()
    }

    fn subscription(&self, partition: &TopicName, subscription: &str) -> SharedSubscription {
        let mut all = self.subscriptions.lock();
        if all.len() == all.capacity() {
            all.retain(|_, memory| is_needed(memory));
            // Otherwise the next few insertions would search again.
            let count = all.len();
            all.reserve(count);
        }
        Arc::clone(all.entry((partition.clone(), subscription.to_owned())).or_default())
    }

    /// Remembers some messages of each entry, or with `None` all.
    pub(super) fn add(
        &self,
        subscription: &Mutex<SubscriptionMemory>,
        entries: impl IntoIterator<Item = (Position, Option<impl AsRef<[u32]>>)>,
    ) {
        let mut entries = entries.into_iter().peekable();
        if entries.peek().is_none() {
            return;
        }
        let now = timestamp(SystemTime::now());
        let mut memory = subscription.lock();
        let block = self.open_block(&mut memory, now);
        let mut bytes = 0;
        for (position, indexes) in entries {
            if let Some(indexes) = indexes {
                block.messages.insert_messages(position, indexes.as_ref());
                bytes += BATCH_BYTES + indexes.as_ref().len() * MESSAGE_BYTES;
            } else {
                block.messages.insert_entry(position);
                bytes += MESSAGE_BYTES;
            }
        }
        block.last_time = now;
        block.bytes += bytes;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if block.bytes >= MAX_BLOCK_BYTES {
            self.close_block(&mut memory);
        }
        drop(memory);
        if self.size() > self.max_bytes {
            self.evict(now);
        }
    }

    fn open_block<'a>(&self, memory: &'a mut SubscriptionMemory, now: u64) -> &'a mut Block {
        let period = self.period.load(Ordering::SeqCst);
        if memory.open_period != Some(period) {
            self.close_block(memory);
            memory.open_period = Some(period);
            memory.blocks.push_back(Block {
                generation: self.generation.load(Ordering::SeqCst),
                first_time: now,
                last_time: now,
                messages: MessageSet::default(),
                bytes: BLOCK_BYTES,
            });
            self.bytes.fetch_add(BLOCK_BYTES, Ordering::Relaxed);
        }
        memory.blocks.back_mut().expect("an open period has a block")
    }

    /// Replaces the open block's estimate with its size.
    fn close_block(&self, memory: &mut SubscriptionMemory) {
        if memory.open_period.take().is_some()
            && let Some(block) = memory.blocks.back_mut()
        {
            block.messages.compact();
            let estimate = std::mem::replace(&mut block.bytes, size_of::<Block>() + block.messages.size());
            self.bytes.fetch_add(block.bytes, Ordering::Relaxed);
            self.bytes.fetch_sub(estimate, Ordering::Relaxed);
        }
    }

    /// Frees a sixteenth of the memory. Expired blocks go first, and then the oldest ones of whichever subscription has
    /// most, so that a busy subscription does not evict a quiet one.
    fn evict(&self, now: u64) {
        let mut all = self.subscriptions.lock();
        if self.size() <= self.max_bytes {
            return;
        }
        let expiry = now.saturating_sub(MEMORY_LIFETIME.as_secs() * 1000);
        let (memories, mut largest) = (Vec::from_iter(all.values()), BinaryHeap::new());
        for (number, memory) in memories.iter().enumerate() {
            let mut memory = memory.lock();
            while memory.blocks.front().is_some_and(|block| block.last_time < expiry) {
                self.drop_oldest_block(&mut memory);
            }
            largest.push((memory.blocks.iter().map(|block| block.bytes).sum::<usize>(), number));
        }
        while self.size() > self.max_bytes - self.max_bytes / 16
            && let Some((bytes, number)) = largest.pop()
        {
            if let Some(freed) = self.drop_oldest_block(&mut memories[number].lock()) {
                largest.push((bytes.saturating_sub(freed), number));
            }
        }
        all.retain(|_, memory| is_needed(memory));
    }

    fn drop_oldest_block(&self, memory: &mut SubscriptionMemory) -> Option<usize> {
        let block = memory.blocks.pop_front()?;
        if memory.blocks.is_empty() {
            memory.open_period = None;
        }
        self.bytes.fetch_sub(block.bytes, Ordering::Relaxed);
        Some(block.bytes)
    }
}

fn is_needed(memory: &SharedSubscription) -> bool {
    Arc::strong_count(memory) > 1 || !memory.lock().blocks.is_empty()
}
