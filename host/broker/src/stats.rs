//! What a topic tells of itself. Plain data under Pulsar's names: a caller makes JSON of it.
//!
//! Source of the names: Pulsar's `TopicStats`, `SubscriptionStats`, `ConsumerStats`, `PublisherStats`. Their moments are
//! text; those that are weir's own are milliseconds since 1970, as everywhere in its REST.
//! Only members that this broker really knows are here; clients take missing ones for 0. Counters begin
//! at 0 when the topic is loaded, as Pulsar's do.

use std::collections::BTreeMap;

use serde::Serialize;

/// A topic, or one partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicStats {
    /// Messages published a second, of late.
    pub msg_rate_in: f64,
    /// Their bytes.
    pub msg_throughput_in: f64,
    /// Messages sent to consumers a second, of late.
    pub msg_rate_out: f64,
    /// Their bytes.
    pub msg_throughput_out: f64,
    /// Messages published.
    pub msg_in_counter: u64,
    /// Their bytes, as stored.
    pub bytes_in_counter: u64,
    /// Messages sent to consumers, of all subscriptions, those that are gone included.
    pub msg_out_counter: u64,
    /// Their bytes.
    pub bytes_out_counter: u64,
    /// Messages that were lost to subscriptions, those that are gone included, if the topic is not persistent: each
    /// once for each that it was lost to. (Pulsar has rates: `msgDropRate`.)
    #[serde(skip_serializing_if = "Option::is_none")]
    pub msg_drop_counter: Option<u64>,
    /// Bytes of a published message, on average.
    pub average_msg_size: f64,
    /// Bytes of all entries that are kept.
    pub storage_size: u64,
    /// Bytes of those that lie in the object store.
    pub offloaded_storage_size: u64,
    /// The ledger that was offloaded last; 0 if none was, or it is gone.
    pub last_offload_ledger_id: u64,
    /// When that was, in milliseconds since 1970.
    pub last_offload_success_time_stamp: u64,
    /// When offloading failed last, likewise.
    pub last_offload_failure_time_stamp: u64,
    /// When the topic was created, in milliseconds since 1970; 0 if that is not known.
    pub topic_creation_time_stamp: u64,
    /// The publish time of the last stored message; 0 if there is none.
    pub last_publish_time_stamp: u64,
    /// The earliest `earliest_msg_publish_time_in_backlog` of its subscriptions.
    pub earliest_msg_publish_time_in_backlogs: u64,
    /// The backlog of the slowest subscription, in bytes of its unread entries.
    pub backlog_size: u64,
    /// Whether what producers send again is stored once: `Enabled` or `Disabled`.
    pub deduplication_status: &'static str,
    /// Connected producers.
    pub publishers: Vec<PublisherStats>,
    /// Producers that wait until they are alone.
    pub waiting_publishers: u64,
    /// How often a producer was alone on the topic, less one; nothing if none ever was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_epoch: Option<u64>,
    /// Subscriptions by name.
    pub subscriptions: BTreeMap<String, SubscriptionStats>,
}

/// Where a client connects from, and what it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientOrigin {
    /// Its socket address as Pulsar writes it: `/host:port`.
    pub address: String,
    /// The version that it sent when it connected.
    pub client_version: String,
}

/// A connected producer.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PublisherStats {
    /// Messages published a second, of late.
    pub msg_rate_in: f64,
    /// Their bytes.
    pub msg_throughput_in: f64,
    /// Unique in this broker.
    pub producer_id: u64,
    /// Its name.
    pub producer_name: String,
    /// `Shared`, `Exclusive`, `WaitForExclusive` or `ExclusiveWithFencing`.
    pub access_mode: &'static str,
    /// Messages published by it.
    pub msg_in_counter: u64,
    /// Their bytes.
    pub bytes_in_counter: u64,
    /// Bytes of a message, on average.
    pub average_msg_size: f64,
    /// When it came, as Pulsar writes it: RFC 3339.
    pub connected_since: String,
    /// What the client says of itself.
    pub metadata: BTreeMap<String, String>,
    /// Its client.
    #[serde(flatten)]
    pub origin: ClientOrigin,
}

impl PublisherStats {
    /// Adds what its producer on another partition says: a client has one of the same name on each.
    pub fn add(&mut self, other: &Self) {
        self.msg_rate_in += other.msg_rate_in;
        self.msg_throughput_in += other.msg_throughput_in;
        self.msg_in_counter += other.msg_in_counter;
        self.bytes_in_counter += other.bytes_in_counter;
        self.average_msg_size = average_size(self.bytes_in_counter, self.msg_in_counter);
    }
}

/// A subscription.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionStats {
    /// Messages sent a second, of late.
    pub msg_rate_out: f64,
    /// Their bytes.
    pub msg_throughput_out: f64,
    /// Messages sent once more a second, of late.
    pub msg_rate_redeliver: f64,
    /// Messages acknowledged a second, of late.
    pub message_ack_rate: f64,
    /// Messages that are not acknowledged: unread ones and those out at consumers or waiting. (Pulsar
    /// counts entries here; a batch counts with its messages.)
    pub msg_backlog: u64,
    /// The backlog without `msg_delayed`.
    pub msg_backlog_no_delayed: u64,
    /// Messages that dispatch has read and holds back until the time that their producer set.
    pub msg_delayed: u64,
    /// The publish time of the oldest unacknowledged message, if that was [asked for](crate::Topic::add_backlog_times);
    /// else, and without a backlog, 0.
    pub earliest_msg_publish_time_in_backlog: u64,
    /// Entries that are not acknowledged.
    pub backlog_entries: u64,
    /// Bytes from the first one that is not acknowledged on, as Pulsar counts them.
    pub backlog_size: u64,
    /// Messages out at consumers.
    pub unacked_messages: u64,
    /// Entries waiting to be delivered once more.
    pub msg_in_replay: u64,
    /// `Exclusive`, `Failover`, `Shared` or `Key_Shared`; empty while no consumer has come since the topic was loaded.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// Who gets everything, on a failover subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_consumer_name: Option<String>,
    /// Whether it outlives its consumers.
    #[serde(rename = "isDurable")]
    pub durable: bool,
    /// What is said of it.
    pub subscription_properties: BTreeMap<String, String>,
    /// The cursor's mark-delete position as `ledger:entry`; `-1:-1` before the first entry. Empty of several partitions.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mark_delete_position: String,
    /// The position that is read next, in the same form.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub read_position: String,
    /// Runs of acknowledged entries beyond the mark-delete position.
    pub non_contiguous_deleted_messages_ranges: u64,
    /// Connected consumers.
    pub consumers: Vec<ConsumerStats>,
    /// Messages sent.
    pub msg_out_counter: u64,
    /// Their bytes.
    pub bytes_out_counter: u64,
    /// Entries sent more than once.
    pub redelivered_counter: u64,
    /// Messages that were acknowledged because they had waited too long.
    pub total_msg_expired: u64,
    /// Messages that came when no consumer wanted more, or there was no room, if the topic is not persistent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub msg_drop_counter: Option<u64>,
    /// What the filters made of the messages.
    #[serde(flatten)]
    pub filter: FilterStats,
    /// Why delivery waits at the cursor, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<PausedStats>,
}

impl SubscriptionStats {
    /// Adds what another partition says of the subscription of that name, as Pulsar does for a partitioned topic; consumers by
    /// their names. What cannot be added is what the first one that has it says.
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
            match self.consumers.iter_mut().find(|known| known.consumer_name == consumer.consumer_name) {
                Some(known) => known.add(&consumer),
                None => self.consumers.push(consumer),
            }
        }
    }
}

/// Bytes of a message, on average; 0 of none.
#[expect(clippy::cast_precision_loss, reason = "a statistic; exact up to 2^52 bytes")]
pub fn average_size(bytes: u64, messages: u64) -> f64 {
    if messages == 0 { 0.0 } else { bytes as f64 / messages as f64 }
}

/// The earliest of some times, where 0 stands for none.
pub fn earliest_time(times: impl IntoIterator<Item = u64>) -> u64 {
    times.into_iter().filter(|time| *time > 0).min().unwrap_or(0)
}

fn sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).reduce(|one, other| one + other)
}

/// What the chain between a topic and a subscription has said since the topic was loaded. `processed` counts
/// judgements: it is the sum of what was accepted, rejected, rescheduled, delivered or discarded after a
/// failure, and of the attempts that ended withheld; so rescheduled and withheld messages count in it more
/// than once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FilterStats {
    /// Messages judged.
    #[serde(rename = "filterProcessedMsgCount")]
    pub processed: u64,
    /// All filters said yes.
    #[serde(rename = "filterAcceptedMsgCount")]
    pub accepted: u64,
    /// A filter said no.
    #[serde(rename = "filterRejectedMsgCount")]
    pub rejected: u64,
    /// A filter wants to be asked again.
    #[serde(rename = "filterRescheduledMsgCount")]
    pub rescheduled: u64,
    /// A filter broke, and the message was delivered.
    #[serde(rename = "filterBrokeDeliveredMsgCount")]
    pub broke_delivered: u64,
    /// Messages that were withheld, each once however often it was tried again: a filter broke on them, or
    /// they could not be read.
    #[serde(rename = "filterBrokeWithheldMsgCount")]
    pub broke_withheld: u64,
    /// Judgements that ended so, the first of each message and those after it.
    #[serde(rename = "filterWithheldAttemptCount")]
    pub withheld_attempts: u64,
    /// A filter broke, and the message was acknowledged.
    #[serde(rename = "filterBrokeDiscardedMsgCount")]
    pub broke_discarded: u64,
    /// Messages that wait at this moment because a filter broke on them.
    #[serde(rename = "withheldMsgNow")]
    pub withheld_now: u64,
    /// Messages that wait at this moment because a filter rescheduled them.
    #[serde(rename = "rescheduledMsgNow")]
    pub rescheduled_now: u64,
    /// Messages that were set aside after too many tries.
    #[serde(rename = "filterQuarantinedMsgCount")]
    pub quarantined: u64,
    /// Messages that are set aside at this moment, whenever that was. They are not in the backlog.
    #[serde(rename = "quarantinedMsgNow")]
    pub quarantined_now: u64,
    /// How a filter broke last, in its own words if it gave any; at most 1024 bytes.
    #[serde(rename = "filterLastFailure", skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
}

impl FilterStats {
    /// Whether nothing has been judged.
    pub fn is_empty(&self) -> bool {
        self.processed == 0
    }

    /// Adds what others said.
    pub(crate) fn add(&mut self, other: &Self) {
        self.processed += other.processed;
        self.accepted += other.accepted;
        self.rejected += other.rejected;
        self.rescheduled += other.rescheduled;
        self.broke_delivered += other.broke_delivered;
        self.broke_withheld += other.broke_withheld;
        self.withheld_attempts += other.withheld_attempts;
        self.broke_discarded += other.broke_discarded;
        self.withheld_now += other.withheld_now;
        self.rescheduled_now += other.rescheduled_now;
        self.quarantined += other.quarantined;
        self.quarantined_now += other.quarantined_now;
        if other.last_failure.is_some() {
            self.last_failure.clone_from(&other.last_failure);
        }
    }
}

/// Why a subscription waits at its cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PausedStats {
    /// A sentence that names the class.
    pub reason: String,
    /// Since when, in milliseconds since 1970.
    pub since: u64,
}

/// A connected consumer.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerStats {
    /// Messages sent to it a second, of late.
    pub msg_rate_out: f64,
    /// Their bytes.
    pub msg_throughput_out: f64,
    /// Messages sent once more a second, of late.
    pub msg_rate_redeliver: f64,
    /// Messages acknowledged a second, of late.
    pub message_ack_rate: f64,
    /// Its name.
    pub consumer_name: String,
    /// Messages that it may still be sent; negative after a batch larger than what was left.
    pub available_permits: i64,
    /// Messages out at it.
    pub unacked_messages: u64,
    /// Messages sent to it.
    pub msg_out_counter: u64,
    /// Their bytes.
    pub bytes_out_counter: u64,
    /// When it came, as Pulsar writes it: RFC 3339.
    pub connected_since: String,
    /// What the client says of itself.
    pub metadata: BTreeMap<String, String>,
    /// Its client.
    #[serde(flatten)]
    pub origin: ClientOrigin,
    /// When it last asked for messages, in milliseconds since 1970; 0 if it has not.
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
