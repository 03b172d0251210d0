//! Topics: their producers, entries and subscriptions.

pub(crate) mod admission;
mod consumer;
mod diagnosis;
mod expiry;
mod ledgers;
mod offload;
mod peek;
mod producer;
mod quarantine;
mod schemas;
mod stats;
mod subscriptions;
pub(crate) mod usage;

pub use self::admission::{Admission, ProducerOptions, QueuedProducer};
pub use self::consumer::Consumer;
pub use self::peek::PositionedEntry;
pub use self::producer::{AccessMode, Producer, Published};
pub use self::quarantine::MAX_QUARANTINE_PAGE;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use weir_inspect::{EntrySource, Replay, ToolError};
use weir_pipeline::SubscriptionContext;
use weir_store::TopicId;
use weir_types::position::next;
use weir_types::{Domain, Position, SeekTo, StoredEntry, TopicName};

use self::admission::TopicProducers;
use crate::context::BrokerContext;
use crate::error::BrokerError;
use crate::offload::TopicOffloadState;
use crate::subscription::Subscription;
use crate::subscription::cursor_recovery::recover_subscriptions;
use crate::topic_core::{TopicCore, TopicLifecycle};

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
    /// Messages and bytes dispatched, and messages dropped, by subscriptions that no longer exist.
    messages_out_by_removed: u64,
    bytes_out_by_removed: u64,
    dropped_by_removed: u64,
}

impl Topic {
    /// Loads a topic with its subscriptions. Blocks on disk I/O and requires a tokio runtime.
    pub(crate) fn load(
        context: &Arc<BrokerContext>,
        name: &TopicName,
        id: TopicId,
    ) -> Result<Arc<Self>, BrokerError> {
        let core = TopicCore::load(context, name, id)?;
        let mut state = TopicState::default();
        if name.domain() == Domain::Persistent {
            state.producers = TopicProducers::load(&context.records, id)?;
        }
        state.subscriptions = recover_subscriptions(&core)?;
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
    pub async fn replay(&self, subscription: Option<String>, from: SeekTo) -> Result<Replay, BrokerError> {
        let existing = subscription.as_deref().and_then(|name| self.subscription(name).ok());
        let anonymous = || SubscriptionContext {
            topic: self.name().clone(),
            subscription: subscription.as_deref().map(Arc::from),
            properties: Arc::default(),
            schemas: Arc::clone(&self.core.context.schemas) as _,
        };
        let context = existing.map_or_else(anonymous, |existing| existing.filter_context());
        let last = *self.core.last.borrow();
        let first = self.core.resolve_seek(from).await?.map_or(Position::MIN, next);
        let (entries, decoder) =
            (TopicEntries(Arc::clone(&self.core)), Arc::clone(&self.core.context.decoder));
        Ok(Replay::new(Box::new(entries), decoder, context, last).starting_at(first))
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

    fn all_subscriptions(&self) -> Vec<Arc<Subscription>> {
        self.state.lock().subscriptions.values().cloned().collect()
    }

    pub(crate) fn client_counts(&self) -> (usize, usize) {
        let state = self.state.lock();
        let consumers =
            state.subscriptions.values().map(|subscription| subscription.consumer_count_except(None)).sum();
        (state.producers.connected.len() + state.producers.waiting.len(), consumers)
    }

    /// Returns whether there is a producer, or a consumer that does not accept arbitrary schemas.
    pub(crate) fn is_used_without_schema(&self) -> bool {
        let state = self.state.lock();
        !state.producers.connected.is_empty()
            || state.subscriptions.values().any(|subscription| subscription.has_consumer_without_schema())
    }

    /// Closes all producers and consumers and rejects new ones. `end` gives the reason.
    pub(crate) fn close(&self, end: TopicLifecycle) -> Vec<Arc<Subscription>> {
        self.core.lifecycle.send_replace(end);
        let subscriptions: Vec<_> = {
            let mut state = self.state.lock();
            state.closed = true;
            state.producers.close();
            std::mem::take(&mut state.subscriptions).into_values().collect()
        };
        subscriptions.iter().for_each(|subscription| subscription.stop());
        subscriptions
    }

    /// Closes the topic for a later reload, after any subscription change in progress has finished.
    pub(crate) fn unload(&self) -> Vec<Arc<Subscription>> {
        self.core.context.offloads.detach(self.core.id, &self.offloading);
        let _guard = self.change_lock.lock();
        self.close(TopicLifecycle::Unloaded)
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

struct TopicEntries(Arc<TopicCore>);

impl EntrySource for TopicEntries {
    fn read(&mut self, from: Position, entries: usize, bytes: usize) -> Result<Vec<StoredEntry>, ToolError> {
        let read = self.0.log.read_shared(self.0.id, from, entries, bytes);
        read.map_err(|error| BrokerError::from(error).into())
    }
}
