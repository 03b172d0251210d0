//! Topics: their producers, entries and subscriptions.

pub(crate) mod context;
mod deduplication;
mod expiry;
mod ledgers;
pub(crate) mod offload;
pub(crate) mod producers;
mod subscriptions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use weir_filter::{Domain, TopicName};
use weir_pipeline::SubscriptionContext;
use weir_store::{EntryLog, Position, TopicId};

use self::context::{BrokerContext, TopicCore, TopicLifecycle};
use self::deduplication::Deduplicator;
use self::offload::TopicOffloadState;
use self::producers::TopicProducers;
use crate::catalogue::check_properties_of;
use crate::decoded_cache::CacheUsers;
use crate::error::BrokerError;
use crate::filter_scheduler::TopicSchedule;
use crate::metrics::{BrokerMetrics, SubscriptionFilterStats};
use crate::non_persistent::NonPersistentLog;
use crate::replay_source::Replay;
use crate::stats::{TopicStats, average_size, earliest_time};
use crate::subscription::properties::read_properties;
use crate::subscription::{MAX_CLIENT_NAME_BYTES, SeekTo, Subscription};
pub use offload::OffloadStatus;
pub use producers::{AccessMode, Admission, ProducerOptions, QueuedProducer};

/// Maximum number of producers per topic. Each costs a few hundred bytes.
const MAX_PRODUCERS: usize = 100_000;

/// Maximum number of subscriptions per topic. Each costs a cursor on disk and two tasks.
const MAX_SUBSCRIPTIONS: usize = 10_000;

/// A loaded non-partitioned topic, or one partition.
///
/// Each append wakes one task per subscription.
pub struct Topic {
    core: Arc<TopicCore>,
    /// Serializes the creation and deletion of subscriptions, so that a new cursor cannot be overwritten or
    /// deleted by a concurrent call. Held across disk I/O, on blocking threads.
    ///
    /// Lock order: `change_lock`, `state`, then a subscription's dispatch state.
    change_lock: Mutex<()>,
    /// Held briefly.
    state: Mutex<TopicState>,
    offloading: Arc<TopicOffloadState>,
    /// Whether a client has requested the topic since it was loaded.
    is_requested: AtomicBool,
}

#[derive(Default)]
struct TopicState {
    /// Set when the topic is being deleted or unloaded. New producers and consumers are then rejected.
    closed: bool,
    producers: TopicProducers,
    subscriptions: BTreeMap<String, Arc<Subscription>>,
}

impl Topic {
    /// Loads a topic with its subscriptions. Blocks on disk I/O and requires a tokio runtime.
    pub(crate) fn load(
        context: &Arc<BrokerContext>,
        name: &TopicName,
        id: TopicId,
    ) -> Result<Arc<Self>, BrokerError> {
        let non_persistent = match name.domain() {
            Domain::Persistent => None,
            Domain::NonPersistent => Some(Arc::new(NonPersistentLog::new(context.inbox_memory.clone()))),
        };
        let log: Arc<dyn EntryLog> = match &non_persistent {
            Some(non_persistent) => Arc::<NonPersistentLog>::clone(non_persistent),
            None => Arc::clone(&context.log),
        };
        let last = log.bounds(id)?.map(|(_, last)| last);
        let core = Arc::new(TopicCore {
            name: name.clone(),
            id,
            context: Arc::clone(context),
            log,
            non_persistent,
            last: watch::Sender::new(last),
            lifecycle: watch::Sender::new(TopicLifecycle::Open),
            cache_users: CacheUsers::default(),
            schedule: TopicSchedule::default(),
            deduplicator: Deduplicator::default(),
            entries_in: AtomicU64::new(0),
            messages_in: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            rate_meter: Mutex::default(),
            offload_failed_at: AtomicU64::new(0),
            messages_out_by_removed: AtomicU64::new(0),
            bytes_out_by_removed: AtomicU64::new(0),
        });
        core.apply_deduplication_policy()?;
        if !core.deduplicator.is_enabled() {
            // Deduplication may have been disabled while the topic was not loaded.
            deduplication::delete_snapshot(&context.records, id)?;
        }
        let mut state = TopicState::default();
        if name.domain() == Domain::Persistent {
            state.producers = TopicProducers::load(&context.records, id)?;
        }
        let mut properties = read_properties(&context.records, id)?;
        for (name, cursor) in context.records.cursors(id)? {
            let rows = context.records.quarantined_positions(id, &name)?;
            let properties = properties.remove(&name).unwrap_or_default();
            let subscription = Subscription::resume(&core, &name, cursor, rows, properties);
            state.subscriptions.insert(name, subscription);
        }
        let offloads = &context.offloads;
        offloads.store.set_read_priority(id, offloads.policies.rule(&core.name).read_first);
        let (change_lock, offloading) = (Mutex::default(), core.context.offloads.attach(core.id));
        let (state, is_requested) = (Mutex::new(state), AtomicBool::new(false));
        Ok(Arc::new(Self { core, change_lock, state, offloading, is_requested }))
    }

    /// Marks the topic as requested by a client, so that it stays loaded. The caller must hold a lock that
    /// prevents unloading.
    pub(crate) fn mark_requested(self: &Arc<Self>) -> Arc<Self> {
        self.is_requested.store(true, Ordering::Relaxed);
        Arc::clone(self)
    }

    /// Returns whether a client has requested the topic since it was loaded.
    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }

    pub(crate) fn core(&self) -> &Arc<TopicCore> {
        &self.core
    }

    /// Returns whether messages are stored. The subscriptions of a non-persistent topic last only as long as
    /// their consumers.
    pub fn is_persistent(&self) -> bool {
        self.core.non_persistent.is_none()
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
        let existing = subscription.as_deref().and_then(|name| self.subscription(name).ok());
        let anonymous = || SubscriptionContext {
            topic: self.name().clone(),
            subscription: subscription.as_deref().map(Arc::from),
            properties: Arc::default(),
        };
        let context = existing.map_or_else(anonymous, |existing| existing.filter_context());
        Replay::begin(Arc::clone(&self.core), context, from).await
    }

    pub(crate) fn subscription(&self, name: &str) -> Result<Arc<Subscription>, BrokerError> {
        let state = self.state.lock();
        let existing = state.subscriptions.get(name).cloned();
        existing.ok_or_else(|| BrokerError::SubscriptionNotFound(name.to_owned()))
    }

    /// Returns the subscription names, sorted.
    pub fn subscriptions(&self) -> Vec<String> {
        self.state.lock().subscriptions.keys().cloned().collect()
    }

    /// Returns the numbers of connected producers and consumers.
    pub(crate) fn client_counts(&self) -> (usize, usize) {
        let state = self.state.lock();
        let consumers =
            state.subscriptions.values().map(|subscription| subscription.consumer_count_except(None)).sum();
        (state.producers.connected.len() + state.producers.waiting(), consumers)
    }

    /// Returns whether there is a producer, or a consumer that does not accept arbitrary schemas.
    pub(crate) fn is_used_without_schema(&self) -> bool {
        let state = self.state.lock();
        !state.producers.connected.is_empty()
            || state.subscriptions.values().any(|subscription| subscription.has_consumer_without_schema())
    }

    /// Adds the topic's current totals to `metrics`.
    pub(crate) fn add_metrics_to(&self, metrics: &mut BrokerMetrics) {
        let subscriptions: Vec<Arc<Subscription>> = {
            let state = self.state.lock();
            metrics.producers += state.producers.connected.len() as u64;
            state.subscriptions.values().cloned().collect()
        };
        for subscription in subscriptions {
            metrics.add(&subscription.metrics());
        }
    }

    /// Returns the filter statistics of the subscriptions that have evaluated messages.
    pub(crate) fn filter_stats(&self) -> Vec<SubscriptionFilterStats> {
        let subscriptions: Vec<_> = self.state.lock().subscriptions.values().cloned().collect();
        let stats_of = |subscription: Arc<Subscription>| {
            let stats = subscription.state.lock().filter_stats()?;
            Some(SubscriptionFilterStats {
                topic: self.name().clone(),
                subscription: subscription.name.clone(),
                stats,
            })
        };
        subscriptions.into_iter().filter_map(stats_of).collect()
    }

    /// Closes all producers and consumers and rejects new ones. `end` gives the reason.
    pub(crate) fn close(&self, end: TopicLifecycle) -> Vec<Arc<Subscription>> {
        self.core.lifecycle.send_replace(end);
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
        let _guard = self.change_lock.lock();
        self.close(TopicLifecycle::Unloaded)
    }

    /// Samples the publish and dispatch rates. `elapsed` is the time since the previous sample.
    pub(crate) fn sample_rates(&self, elapsed: Duration) {
        let subscriptions: Vec<_> = {
            let state = self.state.lock();
            state.producers.connected.values().for_each(|producer| producer.sample_rates(elapsed));
            state.subscriptions.values().cloned().collect()
        };
        let core = &self.core;
        let (messages, bytes) =
            (core.messages_in.load(Ordering::Relaxed), core.bytes_in.load(Ordering::Relaxed));
        core.rate_meter.lock().sample([messages, bytes], elapsed);
        subscriptions.iter().for_each(|subscription| subscription.state.lock().sample_rates(elapsed));
    }

    /// Returns the topic's statistics. Counting the backlog costs a few store reads per subscription.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn stats(&self) -> Result<TopicStats, BrokerError> {
        let (publishers, waiting_publishers, topic_epoch, subscriptions, removed_out) = {
            let state = self.state.lock();
            let producers = &state.producers;
            let publishers: Vec<_> = producers.connected.values().map(|producer| producer.stats()).collect();
            let (waiting, epoch) = (producers.waiting() as u64, producers.epoch());
            let before = [&self.core.messages_out_by_removed, &self.core.bytes_out_by_removed];
            (
                publishers,
                waiting,
                epoch,
                state.subscriptions.clone(),
                before.map(|sent| sent.load(Ordering::Relaxed)),
            )
        };
        let count = move |core: &Arc<TopicCore>| {
            let storage = core.log.count_after(core.id, None)?;
            let ledgers = core.log.ledgers(core.id)?;
            let offloaded = || ledgers.iter().filter_map(|item| Some((item, item.offloaded.as_ref()?)));
            let last_offloaded = offloaded().map(|(item, offloaded)| (offloaded.at, item.ledger)).max();
            let (last_offloaded_at, last_offloaded) = last_offloaded.unwrap_or_default();
            let last_publish_time_stamp = match ledgers.iter().rfind(|item| item.contents.entries > 0) {
                None => 0,
                // Statistics do not wait for an object store.
                Some(item) if item.offloaded.is_some() => item.closed_at.unwrap_or(0),
                Some(item) => {
                    let last = Position { ledger: item.ledger, entry: item.contents.entries - 1 };
                    core.log
                        .read_shared(core.id, last, 1, 0)?
                        .first()
                        .map_or(0, |entry| core.publish_time(entry))
                }
            };
            let [msg_rate_in, msg_throughput_in] = core.rate_meter.lock().per_second();
            let (messages, bytes) =
                (core.messages_in.load(Ordering::Relaxed), core.bytes_in.load(Ordering::Relaxed));
            let mut stats = TopicStats {
                msg_rate_in,
                msg_throughput_in,
                msg_in_counter: messages,
                bytes_in_counter: bytes,
                msg_out_counter: removed_out[0],
                bytes_out_counter: removed_out[1],
                msg_drop_counter: core.non_persistent.as_deref().map(NonPersistentLog::dropped_by_removed),
                average_msg_size: average_size(bytes, messages),
                storage_size: storage.bytes,
                offloaded_storage_size: offloaded().map(|(item, _)| item.contents.bytes).sum(),
                last_offload_ledger_id: last_offloaded,
                last_offload_success_time_stamp: last_offloaded_at,
                last_offload_failure_time_stamp: core.offload_failed_at.load(Ordering::Relaxed),
                last_publish_time_stamp,
                deduplication_status: if core.deduplicator.is_enabled() { "Enabled" } else { "Disabled" },
                publishers,
                waiting_publishers,
                topic_epoch,
                ..TopicStats::default()
            };
            for (name, subscription) in subscriptions {
                let item = subscription.stats()?;
                stats.msg_rate_out += item.msg_rate_out;
                stats.msg_throughput_out += item.msg_throughput_out;
                stats.msg_out_counter += item.msg_out_counter;
                stats.bytes_out_counter += item.bytes_out_counter;
                stats.backlog_size = stats.backlog_size.max(item.backlog_size);
                stats.msg_drop_counter =
                    stats.msg_drop_counter.zip(item.msg_drop_counter).map(|(all, item)| all + item);
                stats.subscriptions.insert(name, item);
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
        let read = move |core: &Arc<TopicCore>| {
            for (name, subscription_stats) in
                stats.subscriptions.iter_mut().filter(|(_, subscription)| subscription.msg_backlog > 0)
            {
                let oldest = subscriptions
                    .get(name)
                    .map(|subscription| subscription.nth_unacknowledged(1))
                    .transpose()?
                    .flatten();
                subscription_stats.earliest_msg_publish_time_in_backlog =
                    oldest.map_or(0, |entry| core.publish_time(&entry));
            }
            let times = stats
                .subscriptions
                .values()
                .map(|subscription| subscription.earliest_msg_publish_time_in_backlog);
            stats.earliest_msg_publish_time_in_backlogs = earliest_time(times);
            Ok(stats)
        };
        self.core.blocking("reading", read).await
    }
}

impl TopicState {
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

fn check_client(
    client_kind: &str,
    name: &str,
    metadata: &BTreeMap<String, String>,
) -> Result<(), BrokerError> {
    if name.len() > MAX_CLIENT_NAME_BYTES {
        return Err(BrokerError::Invalid(format!(
            "a {client_kind} name must be at most {MAX_CLIENT_NAME_BYTES} bytes long, but is {}",
            name.len()
        )));
    }
    check_properties_of(client_kind, metadata)
}
