//! Broker configuration and its defaults.

use std::time::Duration;

use weir_filter::consumer_filter::Allowed;

use crate::offload::OffloadOptions;
use crate::policies::TopicRule;
use crate::retention::Retention;

/// Broker configuration.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    /// The cluster name shown by Pulsar's admin API. Generated producer names start with it.
    pub cluster: String,
    /// Whether a topic is auto-created when a client first uses it. Pulsar: `allowAutoTopicCreation`.
    pub auto_create_topics: bool,
    /// Maximum entry size in bytes. Pulsar: `maxMessageSize`.
    pub max_message_size: usize,
    /// Maximum number of partitions per topic. Pulsar: `maxNumPartitionsPerPartitionedTopic`.
    pub max_partitions: u32,
    /// Initial backoff before a message on which a filter failed is evaluated again. It doubles with each
    /// attempt.
    pub withhold_initial_backoff: Duration,
    /// Maximum backoff for a withheld message.
    pub withhold_max_backoff: Duration,
    /// Maximum number of withheld messages per subscription. At the limit, the dispatcher reads no new
    /// entries.
    pub max_withheld: usize,
    /// Number of failed attempts after which a withheld message is quarantined. 0 disables quarantine.
    pub quarantine_after: u32,
    /// Whether a [final failure](weir_pipeline::WithholdCause::is_final) gets all its attempts even if other
    /// messages must wait for them. It is set when the operator has chosen the retry schedule.
    pub retries_final_failures: bool,
    /// Maximum number of quarantined messages per subscription. If another message is due for quarantine at
    /// the limit, the dispatcher reads no new entries.
    pub max_quarantined: usize,
    /// The filters that consumers may state.
    pub consumer_filters: Allowed,
    /// Memory budget per connection, in bytes, for entries from before they are read until they are written
    /// to the socket. When it is exhausted, nothing is read for the connection's consumers. One read, large
    /// enough for an entry of `max_message_size`, is always allowed.
    pub pending_deliveries: usize,
    /// Memory budget for the pending deliveries of all connections, in bytes.
    pub total_pending_deliveries: usize,
    /// Retention of acknowledged messages.
    pub retention: Retention,
    /// Offload settings. They apply only if an object store is configured.
    pub offload: OffloadOptions,
    /// Defaults for settings that neither the topic policy nor the namespace policy specifies.
    pub rule: TopicRule,
}

impl Default for BrokerOptions {
    fn default() -> Self {
        Self {
            cluster: "standalone".into(),
            auto_create_topics: true,
            max_message_size: 5 * 1024 * 1024,
            max_partitions: 1_000,
            withhold_initial_backoff: Duration::from_secs(1),
            withhold_max_backoff: Duration::from_secs(60),
            max_withheld: 1_000,
            quarantine_after: 10,
            retries_final_failures: false,
            max_quarantined: 100_000,
            consumer_filters: Allowed::default(),
            pending_deliveries: 16 * 1024 * 1024,
            total_pending_deliveries: 256 * 1024 * 1024,
            retention: Retention::default(),
            offload: OffloadOptions::default(),
            rule: TopicRule::default(),
        }
    }
}
