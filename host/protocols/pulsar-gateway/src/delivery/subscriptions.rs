//! The filtered subscriptions that this instance has served: what their consumers share, and their status.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::warn;
use weir_filter::Chain;
use weir_filter::PauseStatus;
use weir_filter::consumer_filter::ConsumerFilter;
use weir_inspect::RemoteEvaluator;
use weir_model::GatewaySubscription;
use weir_pipeline::{FilterStats, SubscriptionFilterStats};
use weir_types::TopicName;

use super::advice;

/// Number of subscriptions at which those without consumers are forgotten.
const MAX_IDLE_SUBSCRIPTIONS: usize = 10_000;

type Key = (TopicName, Arc<str>);

/// The subscriptions by topic and name.
#[derive(Default)]
pub(crate) struct Subscriptions(Mutex<BTreeMap<Key, Arc<Subscription>>>);

/// A subscription of one topic or partition.
pub(crate) struct Subscription {
    pub(crate) topic: TopicName,
    pub(crate) name: Arc<str>,
    pub(crate) evaluator: RemoteEvaluator,
    pub(crate) stats: Mutex<FilterStats>,
    /// The status of each connected consumer, by its serial number.
    pub(crate) consumers: Mutex<HashMap<u64, ConsumerStatus>>,
    /// The number of failed messages that were skipped, because there is no quarantine.
    pub(crate) skipped: AtomicU64,
    /// Whether a consumer has turned on index acknowledgements. The record can lag behind this.
    pub(crate) has_index_acks: AtomicBool,
    warning: Mutex<Option<String>>,
    chain: Mutex<Option<Arc<Chain>>>,
}

/// The part of a consumer's state that operators can see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsumerStatus {
    pub(crate) paused: Option<PauseStatus>,
    pub(crate) withheld: usize,
    /// Shown beside the subscription's own warning.
    pub(crate) warning: Option<String>,
}

impl Subscriptions {
    pub(crate) fn get(&self, topic: &TopicName, name: &str) -> Option<Arc<Subscription>> {
        self.0.lock().get(&(topic.clone(), name.into())).cloned()
    }

    /// Adds a consumer to its subscription, and returns that.
    pub(crate) fn join(
        &self,
        (topic, name): (&TopicName, &str),
        serial: u64,
        evaluator: impl FnOnce() -> RemoteEvaluator,
    ) -> Arc<Subscription> {
        let mut all = self.0.lock();
        if all.len().is_multiple_of(MAX_IDLE_SUBSCRIPTIONS) {
            all.retain(|_, subscription| Arc::strong_count(subscription) > 1);
        }
        let create = |(topic, name): &Key| Subscription {
            topic: topic.clone(),
            name: Arc::clone(name),
            evaluator: evaluator(),
            stats: Mutex::default(),
            consumers: Mutex::default(),
            skipped: AtomicU64::new(0),
            has_index_acks: AtomicBool::new(false),
            warning: Mutex::default(),
            chain: Mutex::default(),
        };
        let key = (topic.clone(), name.into());
        let subscription = all.entry(key.clone()).or_insert_with(|| Arc::new(create(&key)));
        subscription.consumers.lock().insert(serial, ConsumerStatus::default());
        Arc::clone(subscription)
    }

    /// Removes a subscription unless it has consumers, and returns whether it is gone.
    pub(crate) fn remove_unused(&self, topic: &TopicName, name: &str) -> bool {
        let (mut all, key) = (self.0.lock(), (topic.clone(), name.into()));
        let is_unused = all.get(&key).is_none_or(|subscription| subscription.consumers.lock().is_empty());
        if is_unused {
            all.remove(&key);
        }
        is_unused
    }

    /// Returns the subscriptions of a topic or partition.
    pub(crate) fn of(&self, topic: &TopicName) -> Vec<Arc<Subscription>> {
        let all = self.0.lock();
        let own = all.range((topic.clone(), Arc::default())..).take_while(|((it, _), _)| it == topic);
        own.map(|(_, subscription)| Arc::clone(subscription)).collect()
    }

    /// Returns all subscriptions, sorted by topic and name.
    pub(crate) fn all(&self) -> Vec<Arc<Subscription>> {
        self.0.lock().values().cloned().collect()
    }
}

impl Subscription {
    /// Returns the chain that other consumers use if it is the same as `found`, so that they share its circuit
    /// breakers.
    pub(crate) fn share(&self, found: Arc<Chain>) -> Arc<Chain> {
        let mut chain = self.chain.lock();
        chain.take_if(|chain| !chain.is_same(&found));
        Arc::clone(chain.get_or_insert(found))
    }

    /// Returns the consumer filter that the connected consumers have.
    pub(crate) fn consumer_filter(&self) -> Option<Arc<ConsumerFilter>> {
        self.chain.lock().as_ref()?.consumer_filter().cloned()
    }

    /// Removes a consumer. A consumer filter is released with the last one.
    pub(crate) fn remove_consumer(&self, serial: u64) {
        let mut consumers = self.consumers.lock();
        consumers.remove(&serial);
        self.chain.lock().take_if(|chain| consumers.is_empty() && chain.consumer_filter().is_some());
    }

    /// Shows a warning in the status, and logs it if it is new.
    pub(crate) fn warn(&self, warning: &str) {
        if self.warning.lock().replace(warning.to_owned()).as_deref() != Some(warning) {
            warn!(topic = %self.topic, subscription = &*self.name, "{warning}");
        }
    }

    /// Like [`warn`](Self::warn), unless the status has another warning.
    pub(crate) fn advise(&self, advice: &str) {
        if self.warning.lock().is_none() {
            self.warn(advice);
        }
    }

    pub(crate) fn filter_stats(&self) -> SubscriptionFilterStats {
        let GatewaySubscription { subscription, withheld, .. } = self.status();
        let stats = FilterStats { withheld_now: withheld, ..self.stats.lock().clone() };
        SubscriptionFilterStats {
            topic: self.topic.clone(),
            subscription,
            stats,
            is_paused: self.pause().is_some_and(|pause| pause.is_fault()),
        }
    }

    /// Returns why a consumer receives nothing.
    pub(crate) fn pause(&self) -> Option<PauseStatus> {
        self.consumers.lock().values().find_map(|status| status.paused.clone())
    }

    pub(crate) fn status(&self) -> GatewaySubscription {
        let paused = self.pause().map(|pause| pause.reason);
        let (stats, consumers) = (self.stats.lock().clone(), self.consumers.lock());
        let of_consumer = consumers.values().find_map(|status| status.warning.clone());
        GatewaySubscription {
            topic: self.topic.to_string(),
            subscription: self.name.to_string(),
            consumers: consumers.len() as u64,
            accepted: stats.accepted + stats.failed_delivered,
            rejected: stats.rejected + stats.failed_discarded,
            quarantined: stats.quarantined,
            withheld: consumers.values().map(|status| status.withheld as u64).sum(),
            paused,
            last_failure: stats.last_failure,
            skipped: self.skipped.load(Ordering::Relaxed),
            warning: advice::join(self.warning.lock().clone().into_iter().chain(of_consumer)),
        }
    }
}
