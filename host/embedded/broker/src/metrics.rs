//! Broker-wide metrics: current totals without topic labels.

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
    /// Bytes of entries in memory for pending deliveries, including overhead.
    pub pending_delivery_bytes: u64,
    /// Deleted topics whose disk space has not been reclaimed yet.
    pub topics_to_remove: u64,
    /// Failed messages that subscriptions without a quarantine have skipped since start-up.
    pub skipped_messages: u64,
    /// Ledgers offloaded since start-up.
    pub ledgers_offloaded: u64,
    /// Failed ledger offloads since start-up.
    pub offload_failures: u64,
    /// Orphan objects found in the object store since start-up.
    pub orphan_objects: u64,
}
