//! A topic's statistics, as far as the command line shows them. Pulsar lacks weir's counters, which are then 0.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::output::{self, Table};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TopicStats {
    pub(super) msg_in_counter: u64,
    bytes_in_counter: u64,
    msg_out_counter: u64,
    bytes_out_counter: u64,
    storage_size: i64,
    /// Only non-persistent topics drop messages, when consumers are too slow or absent.
    msg_drop_counter: Option<u64>,
    pub(crate) subscriptions: BTreeMap<String, SubscriptionStats>,
    /// Those of a partitioned topic.
    partitions: BTreeMap<String, Self>,
}

/// Pulsar's counts can become negative after a race.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SubscriptionStats {
    r#type: Option<String>,
    consumers: Vec<IgnoredAny>,
    msg_backlog: i64,
    unacked_messages: i64,
    filter_accepted_msg_count: i64,
    filter_rejected_msg_count: i64,
    filter_rescheduled_msg_count: i64,
    filter_broke_delivered_msg_count: i64,
    filter_broke_withheld_msg_count: i64,
    filter_broke_discarded_msg_count: i64,
    withheld_msg_now: i64,
    quarantined_msg_now: i64,
    pub(crate) paused: Option<Pause>,
    warning: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Pause {
    pub(crate) reason: String,
    since: Option<u64>,
}

/// Prints the topic's totals, then a row for each subscription of the topic or of each partition.
pub(super) fn print(stats: &TopicStats) {
    let mut totals =
        Table::new(&["messages in", "bytes in", "messages out", "bytes out", "stored bytes", "dropped"]);
    let counters =
        [stats.msg_in_counter, stats.bytes_in_counter, stats.msg_out_counter, stats.bytes_out_counter];
    let [messages_in, bytes_in, messages_out, bytes_out] = counters.map(|count| count.to_string());
    let dropped = stats.msg_drop_counter.map_or_else(|| "-".to_owned(), |dropped| dropped.to_string());
    totals.row([messages_in, bytes_in, messages_out, bytes_out, stats.storage_size.to_string(), dropped]);
    totals.print();
    let mut rows = Vec::new();
    if stats.partitions.is_empty() {
        rows.extend(stats.subscriptions.iter().map(|(name, subscription)| (name.clone(), subscription)));
    }
    for (partition, stats) in &stats.partitions {
        let index = partition.rsplit_once("-partition-").map_or("", |(_, index)| index);
        rows.extend(stats.subscriptions.iter().map(|(name, it)| (format!("{name} [{index}]"), it)));
    }
    if rows.is_empty() {
        return;
    }
    let mut table = Table::new(&[
        "subscription",
        "type",
        "consumers",
        "backlog",
        "unacked",
        "accepted",
        "rejected",
        "rescheduled",
        "failed",
        "withheld",
        "quarantined",
        "paused",
    ]);
    for (name, it) in &rows {
        let failed = it.filter_broke_delivered_msg_count
            + it.filter_broke_withheld_msg_count
            + it.filter_broke_discarded_msg_count;
        table.row([
            name.clone(),
            it.r#type.clone().unwrap_or_default(),
            it.consumers.len().to_string(),
            it.msg_backlog.to_string(),
            it.unacked_messages.to_string(),
            it.filter_accepted_msg_count.to_string(),
            it.filter_rejected_msg_count.to_string(),
            it.filter_rescheduled_msg_count.to_string(),
            failed.to_string(),
            it.withheld_msg_now.to_string(),
            it.quarantined_msg_now.to_string(),
            match &it.paused {
                None => "-".to_owned(),
                Some(Pause { reason, since: None }) => reason.clone(),
                Some(Pause { reason, since: Some(since) }) => {
                    format!("since {}: {reason}", output::format_time(*since))
                }
            },
        ]);
    }
    output::line("");
    table.print();
    for (name, subscription) in rows {
        subscription.warning.iter().for_each(|text| output::note(&format!("warning: {name}: {text}")));
    }
}
