//! Backlog, traffic and storage of the embedded brokers, under Pulsar's and RocketMQ's names where they exist.

use prometheus_client::registry::Registry;
use weir_broker::usage::{BrokerUsage, GroupLag, QueueUsage};

use super::gauge;
use super::series::{Series, pulsar_labels};

pub(super) fn register_pulsar(usage: &BrokerUsage, cluster: &str, registry: &mut Registry) {
    totals(usage, cluster, registry);
    topics(usage, cluster, registry);
    subscriptions(usage, cluster, registry);
    let help = "Topics that have no series of their own because the series limit was reached";
    registry.register("weir_topics_left_out", help, gauge(usage.topics_omitted));
    let help = "Subscriptions that have no series of their own because the series limit was reached";
    registry.register("weir_subscriptions_left_out", help, gauge(usage.subscriptions_omitted));
    let help = "Topics that are missing from backlog and storage metrics because they could not be read";
    registry.register("weir_topics_unreadable", help, gauge(usage.topics_unreadable));
}

fn totals(usage: &BrokerUsage, cluster: &str, registry: &mut Registry) {
    let mut series = Series::new(registry, [(vec![("cluster", cluster.to_string())], &usage.total)]);
    let help = "Unacknowledged messages of all subscriptions";
    series.gauge("pulsar_broker_msg_backlog", help, |total| total.backlog);
    let help = "Age of the oldest unacknowledged message of any subscription, or -1";
    series.age("weir_backlog_age_seconds", help, |total| total.backlog_age);
    let help = "Bytes retained by all Pulsar topics, including offloaded bytes";
    series.gauge("pulsar_broker_storage_size", help, |total| total.storage_bytes);
    let help = "Offloaded bytes of all topics, before compression";
    series.gauge("weir_offloaded_bytes", help, |total| total.offloaded_bytes);
    let help = "Messages published per second to all Pulsar topics";
    series.rate("pulsar_broker_rate_in", help, |total| total.incoming.rate);
    let help = "Messages delivered per second from all Pulsar topics";
    series.rate("pulsar_broker_rate_out", help, |total| total.outgoing.rate);
    let help = "Bytes published per second to all Pulsar topics";
    series.rate("pulsar_broker_throughput_in", help, |total| total.incoming.throughput);
    let help = "Bytes delivered per second from all Pulsar topics";
    series.rate("pulsar_broker_throughput_out", help, |total| total.outgoing.throughput);
}

fn topics(usage: &BrokerUsage, cluster: &str, registry: &mut Registry) {
    let items = usage.topics.iter().map(|(name, topic)| (pulsar_labels(cluster, name, None), topic));
    let mut series = Series::new(registry, items);
    let help = "Unacknowledged messages, summed over the subscriptions of a topic";
    series.gauge("pulsar_msg_backlog", help, |topic| topic.backlog);
    let help = "Bytes from the oldest unacknowledged message of a topic onwards";
    series.gauge("pulsar_storage_backlog_size", help, |topic| topic.backlog_bytes);
    let help = "Age of the oldest unacknowledged message of a topic, or -1";
    series.age("pulsar_storage_backlog_age_seconds", help, |topic| topic.backlog_age);
    let help = "Bytes retained by a topic, including offloaded bytes";
    series.gauge("pulsar_storage_size", help, |topic| topic.storage_bytes);
    let help = "Offloaded bytes of a topic, before compression";
    series.gauge("pulsar_storage_offloaded_size", help, |topic| topic.offloaded_bytes);
    let help = "Messages published per second";
    series.rate("pulsar_rate_in", help, |topic| topic.incoming.rate);
    let help = "Messages delivered per second";
    series.rate("pulsar_rate_out", help, |topic| topic.outgoing.rate);
    let help = "Bytes published per second";
    series.rate("pulsar_throughput_in", help, |topic| topic.incoming.throughput);
    let help = "Bytes delivered per second";
    series.rate("pulsar_throughput_out", help, |topic| topic.outgoing.throughput);
    let help = "Messages published since the topic was loaded";
    series.counter("pulsar_in_messages", help, |topic| topic.incoming.messages);
    let help = "Bytes published since the topic was loaded";
    series.counter("pulsar_in_bytes", help, |topic| topic.incoming.bytes);
    let help = "Connected producers";
    series.gauge("pulsar_producers_count", help, |topic| topic.producers);
    let help = "Connected consumers and readers";
    series.gauge("pulsar_consumers_count", help, |topic| topic.consumers);
}

fn subscriptions(usage: &BrokerUsage, cluster: &str, registry: &mut Registry) {
    let items = usage.subscriptions.iter();
    let items = items.map(|(topic, item)| (pulsar_labels(cluster, topic, Some(&item.name)), item));
    let mut series = Series::new(registry, items);
    let help = "Unacknowledged messages";
    series.gauge("pulsar_subscription_back_log", help, |item| item.backlog);
    let help = "Unacknowledged messages, without those known to wait for their delivery time";
    series.gauge("pulsar_subscription_back_log_no_delayed", help, |item| {
        item.backlog.saturating_sub(item.delayed)
    });
    let help = "Age of the oldest unacknowledged message, or -1";
    series.age("weir_subscription_backlog_age_seconds", help, |item| item.backlog_age);
    let help = "Messages delivered to consumers and not yet acknowledged";
    series.gauge("pulsar_subscription_unacked_messages", help, |item| item.unacked);
    let help = "Messages in quarantine";
    series.gauge("weir_subscription_quarantined_messages", help, |item| item.quarantined);
    let help = "Messages delivered per second";
    series.rate("pulsar_subscription_msg_rate_out", help, |item| item.outgoing.rate);
    let help = "Bytes delivered per second";
    series.rate("pulsar_subscription_msg_throughput_out", help, |item| item.outgoing.throughput);
    let help = "Messages redelivered per second";
    series.rate("pulsar_subscription_msg_rate_redeliver", help, |item| item.redelivery_rate);
    let help = "Messages delivered since the topic was loaded";
    series.counter("pulsar_out_messages", help, |item| item.outgoing.messages);
    let help = "Bytes delivered since the topic was loaded";
    series.counter("pulsar_out_bytes", help, |item| item.outgoing.bytes);
    let help = "Connected consumers";
    series.gauge("pulsar_subscription_consumers_count", help, |item| item.consumers);
}

pub(super) fn register_rocketmq(usage: &QueueUsage, registry: &mut Registry) {
    let labels =
        |lag: &GroupLag| vec![("topic", lag.topic.to_string()), ("consumer_group", lag.group.to_string())];
    let mut series = Series::new(registry, usage.groups.iter().map(|lag| (labels(lag), lag)));
    let help = "Stored messages after the committed offsets of a group, before filtering";
    series.gauge("rocketmq_consumer_lag_messages", help, |lag| lag.messages);
    registry.register("weir_rocketmq_lag_messages", "Lag of all RocketMQ groups", gauge(usage.lag));
    let help = "Bytes retained by all RocketMQ topics";
    registry.register("weir_rocketmq_storage_bytes", help, gauge(usage.storage_bytes));
    let help = "Groups that have no series for a topic because the series limit was reached";
    registry.register("weir_rocketmq_groups_left_out", help, gauge(usage.groups_omitted));
}
