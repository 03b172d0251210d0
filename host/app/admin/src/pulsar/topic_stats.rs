//! Pulsar's topic statistics.

use std::collections::BTreeMap;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::{
    InternalStats, PublisherStats, SubscriptionStats, TopicStats, average_size, earliest_time,
};
use weir_types::{Domain, TopicName};

use super::embedded::Embedded;
use super::lookup::{PartitionedMetadata, info, partitioned_metadata};
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;
use crate::http::route_builder::{Api, routes};

pub(crate) fn routes() -> Api {
    routes! {
        /// Get the stats of a topic or partition.
        GET "/stats" [Lookup] stats, without("perPartition");
        /// Get the internal stats (ledgers and cursors) of a topic or partition.
        GET "/internalStats" [Lookup] internal_stats;
        /// Get the stats of a partitioned topic.
        GET "/partitioned-stats" [Lookup] partitioned_stats;
    }
}

/// Parameters that include or exclude parts of the stats. Pulsar's other parameters only enable extra
/// computation, which weir always performs.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
struct StatsParams {
    exclude_publishers: bool,
    exclude_consumers: bool,
    get_earliest_time_in_backlog: bool,
    /// Defaults to true.
    per_partition: Option<bool>,
}

impl StatsParams {
    async fn stats_of(&self, admin: &Embedded, name: &TopicName) -> ApiResult<TopicStats> {
        let mut stats = admin.broker.stats(name).await?;
        if self.get_earliest_time_in_backlog {
            stats = admin.broker.topic(name, false).await?.add_backlog_times(stats).await?;
        }
        if self.exclude_publishers {
            stats.publishers.clear();
        }
        if self.exclude_consumers {
            stats.subscriptions.values_mut().for_each(|subscription| subscription.consumers.clear());
        }
        for subscription in stats.subscriptions.values_mut() {
            subscription
                .paused
                .iter_mut()
                .for_each(|it| admin.access.screen_pause(Some(it.code), &mut it.reason));
            subscription.filter.last_failure.take_if(|_| !admin.access.may_bind);
        }
        Ok(stats)
    }
}

async fn stats(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<StatsParams>,
) -> ApiResult<Json<TopicStats>> {
    if name.partition().is_none() && info(&admin, &name)?.partitions.is_some() {
        return Err(ApiError::not_found(format!(
            "{name} is a partitioned topic; request its partitioned-stats"
        )));
    }
    Ok(Json(params.stats_of(&admin, &name).await?))
}

/// Returns the internal stats of a topic or a single partition, as Pulsar does. The `metadata` parameter is
/// not read because weir's ledgers have no metadata.
async fn internal_stats(admin: Embedded, name: TopicName) -> ApiResult<Json<InternalStats>> {
    if name.partition().is_none() && admin.broker.info(&name).is_some_and(|info| info.partitions.is_some()) {
        return Err(ApiError::not_found(format!(
            "{name} is a partitioned topic; request the internalStats of its partitions"
        )));
    }
    Ok(Json(admin.broker.internal_stats(&name).await?))
}

/// The stats of a partitioned topic, combined and for each partition.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct PartitionedStats {
    msg_rate_in: f64,
    msg_throughput_in: f64,
    msg_rate_out: f64,
    msg_throughput_out: f64,
    msg_in_counter: u64,
    bytes_in_counter: u64,
    msg_out_counter: u64,
    bytes_out_counter: u64,
    average_msg_size: f64,
    storage_size: u64,
    offloaded_storage_size: u64,
    topic_creation_time_stamp: u64,
    last_publish_time_stamp: Option<u64>,
    earliest_msg_publish_time_in_backlogs: u64,
    backlog_size: u64,
    publishers: Vec<PublisherStats>,
    waiting_publishers: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    msg_drop_counter: Option<u64>,
    metadata: PartitionedMetadata,
    subscriptions: BTreeMap<String, SubscriptionStats>,
    partitions: BTreeMap<String, TopicStats>,
}

/// Returns the stats of each partition and the totals of the additive fields.
async fn partitioned_stats(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<StatsParams>,
) -> ApiResult<Json<PartitionedStats>> {
    let (partition_count, metadata) = partitioned_metadata(&admin, &name)?;
    let mut partitions = BTreeMap::new();
    for index in 0..partition_count {
        let partition = name.with_partition(index);
        let stats = params.stats_of(&admin, &partition).await?;
        partitions.insert(partition.as_str().to_owned(), stats);
    }
    let mut subscriptions = BTreeMap::<String, SubscriptionStats>::new();
    for (name, partition_stats) in partitions.values().flat_map(|stats| stats.subscriptions.clone()) {
        subscriptions.entry(name).or_default().add(partition_stats);
    }
    let mut publishers = BTreeMap::<&str, PublisherStats>::new();
    for partition_stats in partitions.values().flat_map(|stats| &stats.publishers) {
        let total = publishers.entry(&partition_stats.producer_name);
        total.and_modify(|total| total.add(partition_stats)).or_insert_with(|| partition_stats.clone());
    }
    let sum = |field: fn(&TopicStats) -> u64| partitions.values().map(field).sum::<u64>();
    let rate = |field: fn(&TopicStats) -> f64| partitions.values().map(field).sum::<f64>();
    Ok(Json(PartitionedStats {
        msg_rate_in: rate(|stats| stats.msg_rate_in),
        msg_throughput_in: rate(|stats| stats.msg_throughput_in),
        msg_rate_out: rate(|stats| stats.msg_rate_out),
        msg_throughput_out: rate(|stats| stats.msg_throughput_out),
        msg_in_counter: sum(|stats| stats.msg_in_counter),
        bytes_in_counter: sum(|stats| stats.bytes_in_counter),
        msg_out_counter: sum(|stats| stats.msg_out_counter),
        bytes_out_counter: sum(|stats| stats.bytes_out_counter),
        average_msg_size: average_size(
            sum(|stats| stats.bytes_in_counter),
            sum(|stats| stats.msg_in_counter),
        ),
        storage_size: sum(|stats| stats.storage_size),
        offloaded_storage_size: sum(|stats| stats.offloaded_storage_size),
        topic_creation_time_stamp: earliest_time(
            partitions.values().map(|stats| stats.topic_creation_time_stamp),
        ),
        last_publish_time_stamp: partitions.values().map(|stats| stats.last_publish_time_stamp).max(),
        earliest_msg_publish_time_in_backlogs: earliest_time(
            partitions.values().map(|stats| stats.earliest_msg_publish_time_in_backlogs),
        ),
        backlog_size: sum(|stats| stats.backlog_size),
        publishers: publishers.into_values().collect(),
        waiting_publishers: sum(|stats| stats.waiting_publishers),
        msg_drop_counter: (name.domain() == Domain::NonPersistent)
            .then(|| sum(|stats| stats.msg_drop_counter.unwrap_or_default())),
        metadata,
        subscriptions,
        partitions: if params.per_partition == Some(false) { BTreeMap::new() } else { partitions },
    }))
}
