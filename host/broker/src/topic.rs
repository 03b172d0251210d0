//! Topics: their producers, entries and subscriptions.

mod deduplication;
mod engine;
mod expiry;
mod ledgers;
mod offload;
mod producers;
mod subscriptions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use weir_filter::{Domain, TopicName};
use weir_store::{EntryLog, Position, TopicId};

pub(crate) use self::engine::{Core, End, Engine};
use crate::catalogue::check_properties_of;
use crate::error::BrokerError;
use crate::figures::{Figures, Filtered};
use crate::opened::Sharers;
use crate::passing::Passing;
use crate::scans::TopicScans;
use crate::stats::{TopicStats, average_size, earliest_time};
use crate::subscription::{MAX_CLIENT_NAME_BYTES, SeekTo, Subscription, read_properties};
use crate::viewing::{Replay, Whose};

use deduplication::Sequences;
pub use offload::OffloadStatus;
pub(crate) use offload::Offloading;
use producers::Producers;
pub(crate) use producers::forget as forget_producers;
pub use producers::{AccessMode, Admitted, ProducerOptions, Queued};

/// Maximum number of producers per topic. Each costs a few hundred bytes.
const MAX_PRODUCERS: usize = 100_000;

/// Maximum number of subscriptions per topic. Each costs a cursor on disk and two tasks.
const MAX_SUBSCRIPTIONS: usize = 10_000;

/// A loaded non-partitioned topic, or one partition.
///
/// Each append wakes one task per subscription.
pub struct Topic {
    core: Arc<Core>,
    /// Serializes the creation and deletion of subscriptions, so that a new cursor cannot be overwritten or
    /// deleted by a concurrent call. Held across disk I/O, on blocking threads.
    ///
    /// Lock order: `change_lock`, `state`, then a subscription's dispatch state.
    changing: Mutex<()>,
    /// Held briefly.
    state: Mutex<State>,
    offloading: Arc<Offloading>,
    /// Whether a client has requested the topic since it was loaded.
    is_wanted: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Set when the topic is being deleted or unloaded. New producers and consumers are then rejected.
    closed: bool,
    producers: Producers,
    subscriptions: BTreeMap<String, Arc<Subscription>>,
}

impl Topic {
    /// Loads a topic with its subscriptions. Blocks on disk I/O and requires a tokio runtime.
    pub(crate) fn load(
        engine: &Arc<Engine>,
        name: &TopicName,
        id: TopicId,
    ) -> Result<Arc<Self>, BrokerError> {
        let passing = match name.domain() {
            Domain::Persistent => None,
            Domain::NonPersistent => Some(Arc::new(Passing::new(engine.passing.clone()))),
        };
        let log: Arc<dyn EntryLog> = match &passing {
            Some(passing) => Arc::<Passing>::clone(passing),
            None => Arc::clone(&engine.log),
        };
        let last = log.bounds(id)?.map(|(_, last)| last);
        let core = Arc::new(Core {
            name: name.clone(),
            id,
            engine: Arc::clone(engine),
            log,
            passing,
            last: watch::Sender::new(last),
            end: watch::Sender::new(End::Open),
            sharers: Sharers::default(),
            scans: TopicScans::default(),
            sequences: Sequences::default(),
            entries_in: AtomicU64::new(0),
            messages_in: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            pace: Mutex::default(),
            offload_failed_at: AtomicU64::new(0),
            messages_out_before: AtomicU64::new(0),
            bytes_out_before: AtomicU64::new(0),
        });
        core.deduplicate()?;
        if !core.sequences.is_on() {
            // Deduplication may have been disabled while the topic was not loaded.
            deduplication::forget(&engine.records, id)?;
        }
        let mut state = State::default();
        if name.domain() == Domain::Persistent {
            state.producers = Producers::load(&engine.records, id)?;
        }
        let mut said = read_properties(&engine.records, id)?;
        for (name, cursor) in engine.records.cursors(id)? {
            let rows = engine.records.row_places(id, &name)?;
            let said = said.remove(&name).unwrap_or_default();
            let subscription = Subscription::resume(&core, &name, cursor, rows, said);
            state.subscriptions.insert(name, subscription);
        }
        let offloads = &engine.offloads;
        offloads.store.read_first(id, offloads.policies.rule(&core.name).read_first);
        let (changing, offloading) = (Mutex::default(), core.engine.offloads.take_over(core.id));
        let (state, is_wanted) = (Mutex::new(state), AtomicBool::new(false));
        Ok(Arc::new(Self { core, changing, state, offloading, is_wanted }))
    }

    /// Marks the topic as requested by a client, so that it stays loaded. The caller must hold a lock that
    /// prevents unloading.
    pub(crate) fn wanted(self: &Arc<Self>) -> Arc<Self> {
        self.is_wanted.store(true, Ordering::Relaxed);
        Arc::clone(self)
    }

    /// Returns whether a client has requested the topic since it was loaded.
    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Relaxed)
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// Returns whether messages are stored. The subscriptions of a non-persistent topic last only as long as
    /// their consumers.
    pub fn is_persistent(&self) -> bool {
        self.core.passing.is_none()
    }

    /// Returns the full topic name, including any partition suffix.
    pub fn name(&self) -> &TopicName {
        &self.core.name
    }

    /// Starts a read-only replay of the stored messages from `from` up to the current last entry. Filters see
    /// `subscription` as the subscription name.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn replay(&self, subscription: Option<String>, from: SeekTo) -> Result<Replay, BrokerError> {
        let known = subscription.as_deref().and_then(|name| self.subscription(name).ok());
        let nobody = || Whose {
            topic: Arc::clone(&self.core),
            subscription: subscription.as_deref().map(Arc::from),
            properties: Arc::default(),
        };
        Replay::begin(known.map_or_else(nobody, |known| known.whose()), from).await
    }

    pub(crate) fn subscription(&self, name: &str) -> Result<Arc<Subscription>, BrokerError> {
        let state = self.state.lock();
        let known = state.subscriptions.get(name).cloned();
        known.ok_or_else(|| BrokerError::SubscriptionNotFound(name.to_owned()))
    }

    /// Returns the subscription names, sorted.
    pub fn subscriptions(&self) -> Vec<String> {
        self.state.lock().subscriptions.keys().cloned().collect()
    }

    /// Returns the numbers of connected producers and consumers.
    pub(crate) fn users(&self) -> (usize, usize) {
        let state = self.state.lock();
        let consumers = state.subscriptions.values().map(|one| one.consumers_beside(None)).sum();
        (state.producers.there.len() + state.producers.waiting(), consumers)
    }

    /// Returns whether there is a producer, or a consumer that does not accept arbitrary schemas.
    pub(crate) fn is_used_without_schema(&self) -> bool {
        let state = self.state.lock();
        !state.producers.there.is_empty()
            || state.subscriptions.values().any(|one| one.has_consumer_without_schema())
    }

    /// Adds the topic's current totals to `metrics`.
    pub(crate) fn add_to(&self, figures: &mut Figures) {
        let subscriptions: Vec<Arc<Subscription>> = {
            let state = self.state.lock();
            figures.producers += state.producers.there.len() as u64;
            state.subscriptions.values().cloned().collect()
        };
        for subscription in subscriptions {
            figures.add(&subscription.figures());
        }
    }

    /// Returns the filter statistics of the subscriptions that have evaluated messages.
    pub(crate) fn filtered(&self) -> Vec<Filtered> {
        let subscriptions: Vec<_> = self.state.lock().subscriptions.values().cloned().collect();
        let of = |one: Arc<Subscription>| {
            let stats = one.window.lock().judged()?;
            Some(Filtered { topic: self.name().clone(), subscription: one.name.clone(), stats })
        };
        subscriptions.into_iter().filter_map(of).collect()
    }

    /// Closes all producers and consumers and rejects new ones. `end` gives the reason.
    pub(crate) fn close(&self, end: End) -> Vec<Arc<Subscription>> {
        self.core.end.send_replace(end);
        let subscriptions = {
            let mut state = self.state.lock();
            state.closed = true;
            state.producers.close();
            std::mem::take(&mut state.subscriptions)
        };
        let subscriptions: Vec<_> = subscriptions.into_values().collect();
        for subscription in &subscriptions {
            subscription.stop();
        }
        subscriptions
    }

    /// Closes the topic for a later reload, after any subscription change in progress has finished.
    pub(crate) fn unload(&self) -> Vec<Arc<Subscription>> {
        let _one_at_a_time = self.changing.lock();
        self.close(End::Unloaded)
    }

    /// Samples the publish and dispatch rates. `elapsed` is the time since the previous sample.
    pub(crate) fn look_at_pace(&self, after: Duration) {
        let subscriptions: Vec<_> = {
            let state = self.state.lock();
            state.producers.there.values().for_each(|badge| badge.look_at_pace(after));
            state.subscriptions.values().cloned().collect()
        };
        let core = &self.core;
        let (messages, bytes) =
            (core.messages_in.load(Ordering::Relaxed), core.bytes_in.load(Ordering::Relaxed));
        core.pace.lock().look([messages, bytes], after);
        subscriptions.iter().for_each(|subscription| subscription.window.lock().look_at_pace(after));
    }

    /// Returns the topic's statistics. Counting the backlog costs a few store reads per subscription.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn stats(&self) -> Result<TopicStats, BrokerError> {
        let (publishers, waiting_publishers, topic_epoch, subscriptions, out_before) = {
            let state = self.state.lock();
            let producers = &state.producers;
            let publishers: Vec<_> = producers.there.values().map(|badge| badge.stats()).collect();
            let (waiting, epoch) = (producers.waiting() as u64, producers.epoch());
            let before = [&self.core.messages_out_before, &self.core.bytes_out_before];
            (
                publishers,
                waiting,
                epoch,
                state.subscriptions.clone(),
                before.map(|sent| sent.load(Ordering::Relaxed)),
            )
        };
        let count = move |core: &Arc<Core>| {
            let storage = core.log.count_after(core.id, None)?;
            let ledgers = core.log.ledgers(core.id)?;
            let offloaded = || ledgers.iter().filter_map(|one| Some((one, one.offloaded.as_ref()?)));
            let last_offloaded = offloaded().map(|(one, offloaded)| (offloaded.at, one.ledger)).max();
            let (last_offloaded_at, last_offloaded) = last_offloaded.unwrap_or_default();
            let last_publish_time_stamp = match ledgers.iter().rfind(|one| one.holds.entries > 0) {
                None => 0,
                // Statistics do not wait for an object store.
                Some(one) if one.offloaded.is_some() => one.closed_at.unwrap_or(0),
                Some(one) => {
                    let last = Position { ledger: one.ledger, entry: one.holds.entries - 1 };
                    core.log.lend(core.id, last, 1, 0)?.first().map_or(0, |entry| core.publish_time(entry))
                }
            };
            let [msg_rate_in, msg_throughput_in] = core.pace.lock().per_second();
            let (messages, bytes) =
                (core.messages_in.load(Ordering::Relaxed), core.bytes_in.load(Ordering::Relaxed));
            let mut stats = TopicStats {
                msg_rate_in,
                msg_throughput_in,
                msg_in_counter: messages,
                bytes_in_counter: bytes,
                msg_out_counter: out_before[0],
                bytes_out_counter: out_before[1],
                msg_drop_counter: core.passing.as_deref().map(Passing::lost_before),
                average_msg_size: average_size(bytes, messages),
                storage_size: storage.bytes,
                offloaded_storage_size: offloaded().map(|(one, _)| one.holds.bytes).sum(),
                last_offload_ledger_id: last_offloaded,
                last_offload_success_time_stamp: last_offloaded_at,
                last_offload_failure_time_stamp: core.offload_failed_at.load(Ordering::Relaxed),
                last_publish_time_stamp,
                deduplication_status: if core.sequences.is_on() { "Enabled" } else { "Disabled" },
                publishers,
                waiting_publishers,
                topic_epoch,
                ..TopicStats::default()
            };
            for (name, subscription) in subscriptions {
                let one = subscription.stats()?;
                stats.msg_rate_out += one.msg_rate_out;
                stats.msg_throughput_out += one.msg_throughput_out;
                stats.msg_out_counter += one.msg_out_counter;
                stats.bytes_out_counter += one.bytes_out_counter;
                stats.backlog_size = stats.backlog_size.max(one.backlog_size);
                stats.msg_drop_counter =
                    stats.msg_drop_counter.zip(one.msg_drop_counter).map(|(all, one)| all + one);
                stats.subscriptions.insert(name, one);
            }
            Ok(stats)
        };
        self.core.blocking("counting", count).await
    }

    /// Adds the age of each backlog to `stats`. This reads one entry per subscription, possibly from the
    /// object store.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn add_backlog_times(&self, mut stats: TopicStats) -> Result<TopicStats, BrokerError> {
        let subscriptions = self.state.lock().subscriptions.clone();
        let read = move |core: &Arc<Core>| {
            for (name, of_it) in stats.subscriptions.iter_mut().filter(|(_, one)| one.msg_backlog > 0) {
                let oldest = subscriptions.get(name).map(|one| one.nth_open(1)).transpose()?.flatten();
                of_it.earliest_msg_publish_time_in_backlog =
                    oldest.map_or(0, |entry| core.publish_time(&entry));
            }
            let times = stats.subscriptions.values().map(|one| one.earliest_msg_publish_time_in_backlog);
            stats.earliest_msg_publish_time_in_backlogs = earliest_time(times);
            Ok(stats)
        };
        self.core.blocking("reading", read).await
    }
}

impl State {
    fn check_open(&self, topic: &TopicName) -> Result<(), BrokerError> {
        if self.closed {
            return Err(BrokerError::Closing(format!("topic {topic} is being closed")));
        }
        Ok(())
    }

    fn check_new(&self, subscription: &str, topic: &TopicName) -> Result<(), BrokerError> {
        self.check_open(topic)?;
        if self.subscriptions.contains_key(subscription) {
            return Err(BrokerError::AlreadyExists(format!("subscription {subscription}")));
        }
        if self.subscriptions.len() >= MAX_SUBSCRIPTIONS {
            let reason = format!("topic {topic} has reached the limit of {MAX_SUBSCRIPTIONS} subscriptions");
            return Err(BrokerError::TooMany(reason));
        }
        Ok(())
    }
}

fn check_client(whose: &str, name: &str, metadata: &BTreeMap<String, String>) -> Result<(), BrokerError> {
    if name.len() > MAX_CLIENT_NAME_BYTES {
        return Err(BrokerError::Invalid(format!(
            "a {whose} name must be at most {MAX_CLIENT_NAME_BYTES} bytes long, but is {}",
            name.len()
        )));
    }
    check_properties_of(whose, metadata)
}
