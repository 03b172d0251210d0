//! Backlog, traffic and storage of topics and subscriptions, as plain data for metrics.

use weir_types::TopicName;

/// The usage of all Pulsar topics, including those that are not loaded.
#[derive(Debug, Default)]
pub struct BrokerUsage {
    /// The total of all topics, including the omitted ones.
    pub total: TopicUsage,
    /// The topics and partitions that get their own series.
    pub topics: Vec<(TopicName, TopicUsage)>,
    /// The durable subscriptions that get their own series.
    pub subscriptions: Vec<(TopicName, SubscriptionUsage)>,
    /// Topics that are only in the total.
    pub topics_omitted: u64,
    /// Subscriptions that are only in the total.
    pub subscriptions_omitted: u64,
    /// Topics that are not in the total, because they could not be read.
    pub topics_unreadable: u64,
}

/// Messages that were published or delivered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Messages since the topic was loaded.
    pub messages: u64,
    /// Bytes since the topic was loaded.
    pub bytes: u64,
    /// Recent messages per second.
    pub rate: f64,
    /// Recent bytes per second.
    pub throughput: f64,
}

impl Traffic {
    pub(crate) fn add(&mut self, other: Self) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.rate += other.rate;
        self.throughput += other.throughput;
    }
}

/// The usage of a topic or partition. Readers count as consumers and traffic, but have no backlog.
#[derive(Debug, Default)]
pub struct TopicUsage {
    /// Published messages.
    pub incoming: Traffic,
    /// Messages delivered by the current subscriptions.
    pub outgoing: Traffic,
    /// Unacknowledged messages, summed over the subscriptions.
    pub backlog: u64,
    /// Bytes from the oldest unacknowledged entry onwards.
    pub backlog_bytes: u64,
    /// Age of the oldest unacknowledged message in seconds, if there is one.
    pub backlog_age: Option<u64>,
    /// Bytes of all retained entries.
    pub storage_bytes: u64,
    /// Bytes of the offloaded entries.
    pub offloaded_bytes: u64,
    /// Connected producers.
    pub producers: u64,
    /// Connected consumers.
    pub consumers: u64,
}

impl TopicUsage {
    pub(crate) fn add(&mut self, other: &Self) {
        self.incoming.add(other.incoming);
        self.outgoing.add(other.outgoing);
        self.backlog += other.backlog;
        self.backlog_bytes += other.backlog_bytes;
        self.backlog_age = self.backlog_age.max(other.backlog_age);
        self.storage_bytes += other.storage_bytes;
        self.offloaded_bytes += other.offloaded_bytes;
        self.producers += other.producers;
        self.consumers += other.consumers;
    }
}

/// The usage of a subscription of one topic or partition.
#[derive(Debug, Default)]
pub struct SubscriptionUsage {
    /// The subscription's name.
    pub name: String,
    /// Delivered messages.
    pub outgoing: Traffic,
    /// Recent redeliveries per second.
    pub redelivery_rate: f64,
    /// Unacknowledged messages.
    pub backlog: u64,
    /// Age of the oldest unacknowledged message in seconds, if there is one.
    pub backlog_age: Option<u64>,
    /// Messages that the dispatcher has read and is holding until their delivery time.
    pub delayed: u64,
    /// Messages dispatched to consumers and not yet acknowledged.
    pub unacked: u64,
    /// Messages in quarantine.
    pub quarantined: u64,
    /// Connected consumers.
    pub consumers: u64,
}

/// The usage of all RocketMQ topics.
#[derive(Debug, Default)]
pub struct QueueUsage {
    /// Bytes of all retained messages.
    pub storage_bytes: u64,
    /// The lag of all groups, including the omitted ones.
    pub lag: u64,
    /// The groups that get their own series.
    pub groups: Vec<GroupLag>,
    /// Groups that are only in the total, counted once for each topic.
    pub groups_omitted: u64,
}

/// The lag of a consumer group on one topic.
#[derive(Debug)]
pub struct GroupLag {
    /// The topic.
    pub topic: String,
    /// The group.
    pub group: String,
    /// Stored messages after the group's committed offsets.
    pub messages: u64,
}
