//! Topic statistics, as plain data that the caller serializes to JSON.
//!
//! Field names follow Pulsar's `TopicStats`, `SubscriptionStats`, `ConsumerStats` and `PublisherStats`.
//! Connection times are strings, as in Pulsar. weir's own timestamps are milliseconds since the Unix epoch,
//! as everywhere in its REST API. Fields that this broker does not track are omitted; clients read them as 0.
//! As in Pulsar, counters restart at 0 when the topic is loaded.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use weir_filter::PauseStatus;
use weir_model::ErrorCode;
use weir_pipeline::FilterStats;

/// Statistics of a non-partitioned topic or of one partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicStats {
    /// Recent publish rate in messages per second.
    pub msg_rate_in: f64,
    /// Recent publish rate in bytes per second.
    pub msg_throughput_in: f64,
    /// Recent dispatch rate in messages per second.
    pub msg_rate_out: f64,
    /// Recent dispatch rate in bytes per second.
    pub msg_throughput_out: f64,
    /// Messages published.
    pub msg_in_counter: u64,
    /// Bytes published, as stored.
    pub bytes_in_counter: u64,
    /// Messages dispatched by all subscriptions, including deleted ones.
    pub msg_out_counter: u64,
    /// Bytes dispatched by all subscriptions, including deleted ones.
    pub bytes_out_counter: u64,
    /// For a non-persistent topic, the messages dropped, counted once per affected subscription, including
    /// deleted ones. Pulsar reports a rate instead (`msgDropRate`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub msg_drop_counter: Option<u64>,
    /// Average size of a published message in bytes.
    pub average_msg_size: f64,
    /// Size of all retained entries in bytes.
    pub storage_size: u64,
    /// Size of the offloaded entries in bytes.
    pub offloaded_storage_size: u64,
    /// Id of the last offloaded ledger, or 0 if no retained ledger is offloaded.
    pub last_offload_ledger_id: u64,
    /// Time of the last successful offload, in milliseconds since the Unix epoch.
    pub last_offload_success_time_stamp: u64,
    /// Time of the last failed offload, in milliseconds since the Unix epoch.
    pub last_offload_failure_time_stamp: u64,
    /// Creation time of the topic in milliseconds since the Unix epoch, or 0 if unknown.
    pub topic_creation_time_stamp: u64,
    /// Publish time of the last stored message, or 0 if there is none.
    pub last_publish_time_stamp: u64,
    /// The earliest `earliest_msg_publish_time_in_backlog` of all subscriptions.
    pub earliest_msg_publish_time_in_backlogs: u64,
    /// Backlog size of the slowest subscription in bytes.
    pub backlog_size: u64,
    /// Whether message deduplication is `Enabled` or `Disabled`.
    pub deduplication_status: &'static str,
    /// Connected producers.
    pub publishers: Vec<PublisherStats>,
    /// Producers that are waiting for exclusive access.
    pub waiting_publishers: u64,
    /// The number of exclusive producers that the topic has had, minus one. Absent if it has had none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_epoch: Option<u64>,
    /// Subscriptions by name.
    pub subscriptions: BTreeMap<String, SubscriptionStats>,
}

/// A client's address and version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientOrigin {
    /// The socket address in Pulsar's format: `/host:port`.
    pub address: String,
    /// The version string that the client sent when it connected.
    pub client_version: String,
    /// The authenticated role, for filters.
    #[serde(skip)]
    pub role: Option<std::sync::Arc<str>>,
    /// Identifies the client's connection.
    #[serde(skip)]
    pub connection: u64,
}

/// Statistics of a connected producer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PublisherStats {
    /// Recent publish rate in messages per second.
    pub msg_rate_in: f64,
    /// Recent publish rate in bytes per second.
    pub msg_throughput_in: f64,
    /// An id that is unique within this broker.
    pub producer_id: u64,
    /// The producer name.
    pub producer_name: String,
    /// `Shared`, `Exclusive`, `WaitForExclusive` or `ExclusiveWithFencing`.
    pub access_mode: &'static str,
    /// Messages published.
    pub msg_in_counter: u64,
    /// Bytes published.
    pub bytes_in_counter: u64,
    /// Average message size in bytes.
    pub average_msg_size: f64,
    /// Connection time in RFC 3339 format, as in Pulsar.
    pub connected_since: String,
    /// Metadata supplied by the client.
    pub metadata: BTreeMap<String, String>,
    /// The client's address and version.
    #[serde(flatten)]
    pub origin: ClientOrigin,
}

impl PublisherStats {
    /// Adds the statistics of the same producer on another partition. A client uses one name for all
    /// partitions.
    pub fn add(&mut self, other: &Self) {
        self.msg_rate_in += other.msg_rate_in;
        self.msg_throughput_in += other.msg_throughput_in;
        self.msg_in_counter += other.msg_in_counter;
        self.bytes_in_counter += other.bytes_in_counter;
        self.average_msg_size = average_size(self.bytes_in_counter, self.msg_in_counter);
    }
}

/// Statistics of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionStats {
    /// Recent dispatch rate in messages per second.
    pub msg_rate_out: f64,
    /// Recent dispatch rate in bytes per second.
    pub msg_throughput_out: f64,
    /// Recent redelivery rate in messages per second.
    pub msg_rate_redeliver: f64,
    /// Recent acknowledgement rate in messages per second.
    pub message_ack_rate: f64,
    /// Unacknowledged messages, whether unread, dispatched or waiting. Each message of a batch counts,
    /// whereas Pulsar counts entries.
    pub msg_backlog: u64,
    /// The backlog without `msg_delayed`.
    pub msg_backlog_no_delayed: u64,
    /// Messages that the dispatcher has read and is holding until their delivery time.
    pub msg_delayed: u64,
    /// Publish time of the oldest unacknowledged message, if [requested](crate::Topic::add_backlog_times). It
    /// is 0 if not requested or if there is no backlog.
    pub earliest_msg_publish_time_in_backlog: u64,
    /// Unacknowledged entries.
    pub backlog_entries: u64,
    /// Bytes from the first unacknowledged entry onwards, as in Pulsar.
    pub backlog_size: u64,
    /// Messages dispatched to consumers and not yet acknowledged.
    pub unacked_messages: u64,
    /// Entries waiting for redelivery.
    pub msg_in_replay: u64,
    /// `Exclusive`, `Failover`, `Shared` or `Key_Shared`. Empty if no consumer has connected since the topic
    /// was loaded.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// Name of the active consumer of a Failover subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_consumer_name: Option<String>,
    /// Whether the subscription is durable.
    #[serde(rename = "isDurable")]
    pub durable: bool,
    /// The subscription's properties.
    pub subscription_properties: BTreeMap<String, String>,
    /// The mark-delete position as `ledger:entry`, or `-1:-1` before the first entry. Empty when aggregated
    /// over partitions.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mark_delete_position: String,
    /// The position of the next read, in the same format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub read_position: String,
    /// Ranges of acknowledged entries after the mark-delete position.
    pub non_contiguous_deleted_messages_ranges: u64,
    /// Connected consumers.
    pub consumers: Vec<ConsumerStats>,
    /// Messages dispatched.
    pub msg_out_counter: u64,
    /// Bytes dispatched.
    pub bytes_out_counter: u64,
    /// Entries redelivered.
    pub redelivered_counter: u64,
    /// Messages that have expired.
    pub total_msg_expired: u64,
    /// For a non-persistent topic, the messages dropped because no consumer had permits or the inbox was
    /// full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub msg_drop_counter: Option<u64>,
    /// The filter statistics.
    #[serde(flatten)]
    pub filter: FilterStats,
    /// The reason why delivery is paused, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<PausedStats>,
    /// The reason why some messages do not reach a consumer although delivery continues, with the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl SubscriptionStats {
    /// Adds the statistics of the same subscription on another partition, as Pulsar does for a partitioned
    /// topic. Consumers are merged by name. Fields that cannot be summed take the first value that is set.
    pub fn add(&mut self, other: Self) {
        self.msg_rate_out += other.msg_rate_out;
        self.msg_throughput_out += other.msg_throughput_out;
        self.msg_rate_redeliver += other.msg_rate_redeliver;
        self.message_ack_rate += other.message_ack_rate;
        self.msg_backlog += other.msg_backlog;
        self.msg_backlog_no_delayed += other.msg_backlog_no_delayed;
        self.msg_delayed += other.msg_delayed;
        self.earliest_msg_publish_time_in_backlog = earliest_time([
            self.earliest_msg_publish_time_in_backlog,
            other.earliest_msg_publish_time_in_backlog,
        ]);
        self.backlog_entries += other.backlog_entries;
        self.backlog_size += other.backlog_size;
        self.unacked_messages += other.unacked_messages;
        self.msg_in_replay += other.msg_in_replay;
        self.non_contiguous_deleted_messages_ranges += other.non_contiguous_deleted_messages_ranges;
        self.msg_out_counter += other.msg_out_counter;
        self.bytes_out_counter += other.bytes_out_counter;
        self.redelivered_counter += other.redelivered_counter;
        self.total_msg_expired += other.total_msg_expired;
        self.msg_drop_counter = sum(self.msg_drop_counter, other.msg_drop_counter);
        self.filter.add(&other.filter);
        self.paused = self.paused.take().or(other.paused);
        self.warning = self.warning.take().or(other.warning);
        self.active_consumer_name = self.active_consumer_name.take().or(other.active_consumer_name);
        self.durable |= other.durable;
        if self.kind.is_empty() {
            self.kind = other.kind;
        }
        if self.subscription_properties.is_empty() {
            self.subscription_properties = other.subscription_properties;
        }
        self.mark_delete_position.clear();
        self.read_position.clear();
        for consumer in other.consumers {
            match self.consumers.iter_mut().find(|existing| existing.consumer_name == consumer.consumer_name)
            {
                Some(existing) => existing.add(&consumer),
                None => self.consumers.push(consumer),
            }
        }
    }
}

/// Returns the average message size in bytes, or 0 if there are no messages.
#[expect(clippy::cast_precision_loss, reason = "a statistic; exact up to 2^52 bytes")]
pub fn average_size(bytes: u64, messages: u64) -> f64 {
    if messages == 0 { 0.0 } else { bytes as f64 / messages as f64 }
}

/// Returns the earliest non-zero time, or 0 if there is none.
pub fn earliest_time(times: impl IntoIterator<Item = u64>) -> u64 {
    times.into_iter().filter(|time| *time > 0).min().unwrap_or(0)
}

fn sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).reduce(|one, other| one + other)
}

/// The reason why a subscription's delivery is paused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PausedStats {
    /// The kind of the cause.
    pub code: ErrorCode,
    /// A description of the cause. It names the class if a filter is responsible.
    pub reason: String,
    /// Start of the pause, in milliseconds since the Unix epoch.
    pub since: u64,
}

impl PausedStats {
    pub(crate) fn new(PauseStatus { code, reason, .. }: PauseStatus, since: u64) -> Self {
        Self { code, reason, since }
    }
}

/// Statistics of a connected consumer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerStats {
    /// Recent dispatch rate in messages per second.
    pub msg_rate_out: f64,
    /// Recent dispatch rate in bytes per second.
    pub msg_throughput_out: f64,
    /// Recent redelivery rate in messages per second.
    pub msg_rate_redeliver: f64,
    /// Recent acknowledgement rate in messages per second.
    pub message_ack_rate: f64,
    /// The consumer name.
    pub consumer_name: String,
    /// Remaining permits. Negative after a batch that exceeded them.
    pub available_permits: i64,
    /// Messages dispatched to this consumer and not yet acknowledged.
    pub unacked_messages: u64,
    /// Messages dispatched.
    pub msg_out_counter: u64,
    /// Bytes dispatched.
    pub bytes_out_counter: u64,
    /// Connection time in RFC 3339 format, as in Pulsar.
    pub connected_since: String,
    /// Metadata supplied by the client.
    pub metadata: BTreeMap<String, String>,
    /// The client's address and version.
    #[serde(flatten)]
    pub origin: ClientOrigin,
    /// Time of the last flow command in milliseconds since the Unix epoch, or 0 if there has been none.
    pub last_consumed_flow_timestamp: u64,
}

impl ConsumerStats {
    fn add(&mut self, other: &Self) {
        self.msg_rate_out += other.msg_rate_out;
        self.msg_throughput_out += other.msg_throughput_out;
        self.msg_rate_redeliver += other.msg_rate_redeliver;
        self.message_ack_rate += other.message_ack_rate;
        self.available_permits += other.available_permits;
        self.unacked_messages += other.unacked_messages;
        self.msg_out_counter += other.msg_out_counter;
        self.bytes_out_counter += other.bytes_out_counter;
    }
}
