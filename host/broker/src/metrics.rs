//! Broker-wide metrics: current totals without topic labels.

use std::sync::atomic::{AtomicU64, Ordering};

use weir_filter::TopicName;
use weir_pipeline::FilterStats;

use crate::broker::Broker;

/// A snapshot of broker-wide totals. Subscription totals cover loaded topics only; other topics have no
/// clients and evaluate nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerMetrics {
    /// Topics, with a partitioned topic counted once.
    pub topics: u64,
    /// Topics, with each partition counted separately.
    pub partitions: u64,
    /// Loaded topics, with each partition counted separately.
    pub loaded: u64,
    /// Subscriptions of loaded topics.
    pub subscriptions: u64,
    /// Subscriptions whose delivery is paused because of a filter.
    pub paused_subscriptions: u64,
    /// Connected producers.
    pub producers: u64,
    /// Connected consumers.
    pub consumers: u64,
    /// Messages dispatched to consumers and not yet acknowledged.
    pub unacked_messages: u64,
    /// Messages withheld after a filter failure.
    pub withheld_messages: u64,
    /// Messages that a filter has rescheduled.
    pub rescheduled_messages: u64,
    /// Quarantined messages.
    pub quarantined_messages: u64,
    /// Filter worker threads that are blocked in an extension.
    pub blocked_threads: u64,
    /// Bytes of entries in memory for pending deliveries, including overhead.
    pub pending_delivery_bytes: u64,
    /// Deleted topics whose disk space has not been reclaimed yet.
    pub topics_to_remove: u64,
    /// Whether writes to the store are currently failing.
    pub store_failing: bool,
    /// Failed store writes since start-up.
    pub store_failures: u64,
    /// Ledgers offloaded since start-up.
    pub ledgers_offloaded: u64,
    /// Failed ledger offloads since start-up.
    pub offload_failures: u64,
    /// Orphan objects found in the object store since start-up.
    pub orphan_objects: u64,
}

impl BrokerMetrics {
    /// Adds the totals of one subscription.
    pub(crate) fn add(&mut self, subscription: &SubscriptionMetrics) {
        self.subscriptions += 1;
        self.paused_subscriptions += u64::from(subscription.paused);
        self.consumers += subscription.consumers;
        self.unacked_messages += subscription.unacked_messages;
        self.withheld_messages += subscription.withheld_messages;
        self.rescheduled_messages += subscription.rescheduled_messages;
        self.quarantined_messages += subscription.quarantined_messages;
    }
}

/// The filter statistics of one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionFilterStats {
    /// The topic, including its partition suffix.
    pub topic: TopicName,
    /// The subscription.
    pub subscription: String,
    /// The statistics since the topic was loaded.
    pub stats: FilterStats,
}

/// The current totals of one subscription.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SubscriptionMetrics {
    pub paused: bool,
    pub consumers: u64,
    pub unacked_messages: u64,
    pub withheld_messages: u64,
    pub rescheduled_messages: u64,
    pub quarantined_messages: u64,
}

impl Broker {
    /// Returns the filter statistics of up to `limit` subscriptions that have evaluated messages, sorted by
    /// name, and the number of subscriptions omitted. Costs as much as [`metrics`](Self::metrics).
    pub fn filter_stats(&self, limit: usize) -> (Vec<SubscriptionFilterStats>, usize) {
        let mut all: Vec<SubscriptionFilterStats> =
            self.loaded().iter().flat_map(|topic| topic.filter_stats()).collect();
        all.sort_by(|a, b| (&a.topic, &a.subscription).cmp(&(&b.topic, &b.subscription)));
        let omitted = all.len().saturating_sub(limit);
        all.truncate(limit);
        (all, omitted)
    }

    /// Returns the current totals. Briefly locks each loaded topic and subscription, without disk I/O or
    /// extension calls. Takes a few milliseconds for ten thousand topics, so do not call it on an async
    /// thread.
    pub fn metrics(&self) -> BrokerMetrics {
        let (topics, partitions) = self.catalogue().count();
        let context = self.context();
        let (store_failing, store_failures) = context.records.failures();
        let (loaded, counters) = (self.loaded(), &context.offloads.counters);
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let mut metrics = BrokerMetrics {
            topics,
            partitions,
            loaded: loaded.len() as u64,
            blocked_threads: context.workers.n_blocked() as u64,
            pending_delivery_bytes: context.budget.reserved() as u64,
            topics_to_remove: self.pending_deletions() as u64,
            store_failing,
            store_failures,
            ledgers_offloaded: count(&counters.ledgers),
            offload_failures: count(&counters.failures),
            orphan_objects: count(&counters.orphans),
            ..BrokerMetrics::default()
        };
        for topic in loaded {
            topic.add_metrics_to(&mut metrics);
        }
        metrics
    }
}
