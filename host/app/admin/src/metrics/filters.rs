//! Metrics of filtered subscriptions, on the embedded broker or a gateway.

use prometheus_client::registry::Registry;
use weir_broker::retain_highest;

use super::series::{Series, pulsar_labels};
use super::{Admin, gauge};

pub(super) fn register(admin: &Admin, registry: &mut Registry) {
    let mut all = admin.backend().filter_stats();
    let omitted = retain_highest(
        &mut all,
        &[|item| item.is_paused.into(), |item| item.stats.withheld_now, |item| item.stats.processed],
    );
    let help = "Filtered subscriptions that have no series of their own because the series limit was reached";
    registry.register("weir_filtered_subscriptions_left_out", help, gauge(omitted));

    let cluster = &admin.options.cluster;
    let items = all.iter().map(|item| (pulsar_labels(cluster, &item.topic, Some(&item.subscription)), item));
    let mut series = Series::new(registry, items);
    // The counts are gauges in Pulsar, so their names have no `_total` suffix.
    let help = "Messages evaluated by the filters of a subscription";
    series.gauge("pulsar_subscription_filter_processed_msg_count", help, |item| item.stats.processed);
    let help = "Messages accepted by all filters";
    series.gauge("pulsar_subscription_filter_accepted_msg_count", help, |item| item.stats.accepted);
    let help = "Messages rejected by a filter";
    series.gauge("pulsar_subscription_filter_rejected_msg_count", help, |item| item.stats.rejected);
    let help = "Messages rescheduled by a filter";
    series.gauge("pulsar_subscription_filter_rescheduled_msg_count", help, |item| item.stats.rescheduled);
    let help = "1 while delivery is paused by a filter, 0 otherwise";
    series.gauge("weir_subscription_paused", help, |item| item.is_paused.into());
    let help = "Messages withheld after a filter failure; on a gateway, also rescheduled messages";
    series.gauge("weir_subscription_withheld_messages", help, |item| item.stats.withheld_now);
}
