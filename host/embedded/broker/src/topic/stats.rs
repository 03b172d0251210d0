//! Statistics and metrics of a loaded topic.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_pipeline::SubscriptionFilterStats;
use weir_types::Position;

use super::Topic;
use crate::error::BrokerError;
use crate::metrics::BrokerMetrics;
use crate::stats::{TopicStats, average_size, earliest_time};
use crate::subscription::Subscription;
use crate::topic_core::TopicCore;

impl Topic {
    pub(crate) fn add_metrics_to(&self, metrics: &mut BrokerMetrics) {
        metrics.producers += self.state.lock().producers.connected.len() as u64;
        self.all_subscriptions().iter().for_each(|subscription| subscription.add_metrics_to(metrics));
    }

    /// Returns the filter statistics of the subscriptions that have evaluated messages or are paused.
    pub(crate) fn filter_stats(&self) -> Vec<SubscriptionFilterStats> {
        let stats_of = |subscription: Arc<Subscription>| {
            let (stats, is_paused) = subscription.state.lock().filter_stats()?;
            let subscription = subscription.name.clone();
            Some(SubscriptionFilterStats { topic: self.name().clone(), subscription, stats, is_paused })
        };
        self.all_subscriptions().into_iter().filter_map(stats_of).collect()
    }

    /// Samples the publish and dispatch rates. `elapsed` is the time since the previous sample.
    pub(crate) fn sample_rates(&self, elapsed: Duration) {
        self.state.lock().producers.connected.values().for_each(|producer| producer.incoming.sample(elapsed));
        self.core.incoming.sample(elapsed);
        for subscription in self.all_subscriptions() {
            subscription.state.lock().consumers.sample_rates(elapsed);
        }
    }

    /// Returns the topic's statistics. Counting the backlog costs a few store reads per subscription.
    pub async fn stats(&self) -> Result<TopicStats, BrokerError> {
        let (stats, subscriptions) = {
            let state = self.state.lock();
            let stats = TopicStats {
                publishers: state.producers.connected.values().map(|producer| producer.stats()).collect(),
                waiting_publishers: state.producers.waiting.len() as u64,
                topic_epoch: state.producers.epoch,
                msg_out_counter: state.messages_out_by_removed,
                bytes_out_counter: state.bytes_out_by_removed,
                msg_drop_counter: (!self.is_persistent()).then_some(state.dropped_by_removed),
                ..TopicStats::default()
            };
            (stats, state.subscriptions.clone())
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
                    let entries = core.log.read_shared(core.id, last, 1, 0)?;
                    entries.first().map_or(0, |entry| core.publish_time(entry))
                }
            };
            let [msg_rate_in, msg_throughput_in] = core.incoming.rates();
            let [messages, bytes] = core.incoming.totals();
            let mut stats = TopicStats {
                msg_rate_in,
                msg_throughput_in,
                msg_in_counter: messages,
                bytes_in_counter: bytes,
                average_msg_size: average_size(bytes, messages),
                storage_size: storage.bytes,
                offloaded_storage_size: offloaded().map(|(item, _)| item.contents.bytes).sum(),
                last_offload_ledger_id: last_offloaded,
                last_offload_success_time_stamp: last_offloaded_at,
                last_offload_failure_time_stamp: core.offload_failed_at.load(Ordering::Relaxed),
                last_publish_time_stamp,
                deduplication_status: if core.deduplicator.is_enabled() { "Enabled" } else { "Disabled" },
                ..stats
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
    pub async fn add_backlog_times(&self, mut stats: TopicStats) -> Result<TopicStats, BrokerError> {
        let subscriptions = self.state.lock().subscriptions.clone();
        let read = move |core: &Arc<TopicCore>| {
            for (name, item) in stats.subscriptions.iter_mut().filter(|(_, item)| item.msg_backlog > 0) {
                let Some(subscription) = subscriptions.get(name) else { continue };
                let oldest = subscription.nth_unacknowledged(1)?;
                item.earliest_msg_publish_time_in_backlog =
                    oldest.map_or(0, |entry| core.publish_time(&entry));
            }
            let times = stats.subscriptions.values().map(|item| item.earliest_msg_publish_time_in_backlog);
            stats.earliest_msg_publish_time_in_backlogs = earliest_time(times);
            Ok(stats)
        };
        self.core.blocking("reading", read).await
    }
}
