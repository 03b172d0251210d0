//! Opens the embedded Pulsar broker from the configuration.

use std::sync::Arc;

use anyhow::Context as _;
use weir_broker::{Broker, BrokerOptions, TopicRule};
use weir_filter::{Bindings, Workers};
use weir_listing::Index;
use weir_pulsar_common::PulsarEntryDecoder;
use weir_store::Store;
use weir_wire::pulsar::FRAME_PADDING;

use super::offload;
use crate::config::Config;

/// Loads the topics of `store` into `index`. Blocks.
pub(super) fn open(
    config: &Config,
    store: &Store,
    index: Arc<Index>,
    bindings: Arc<Bindings>,
    workers: Arc<Workers>,
) -> anyhow::Result<Arc<Broker>> {
    let max_message_size = config.limits.max_message_size.bytes();
    // Clients apply their size limit to a message or chunk without its headers, so an entry may exceed it
    // by the frame padding. Anything larger is rejected as an oversized frame.
    let max_entry = max_message_size + FRAME_PADDING;
    let options = BrokerOptions {
        cluster: config.broker.cluster.clone(),
        auto_create_topics: config.broker.auto_create_topics,
        max_message_size: max_entry,
        max_partitions: config.broker.max_partitions,
        withhold_initial_backoff: config.broker.withhold_initial_backoff,
        withhold_max_backoff: config.broker.withhold_max_backoff,
        max_withheld: config.broker.max_withheld,
        quarantine_after: config.broker.quarantine_after,
        retries_final_failures: config.broker.retries_final_failures,
        consumer_filters: config.broker.consumer_filters,
        max_quarantined: config.broker.max_quarantined,
        pending_deliveries: config.limits.pending_deliveries.bytes(),
        total_pending_deliveries: config.limits.total_pending_deliveries.bytes(),
        retention: config.storage.retention(),
        offload: offload::options(&config.offload),
        rule: TopicRule {
            schema_compatibility: config.broker.schema_compatibility,
            deduplication: config.broker.deduplication,
            message_ttl: config.broker.message_ttl,
            retention: None,
        },
    };
    let decoder = Arc::new(PulsarEntryDecoder::new(max_entry));
    Broker::open(store, index, bindings, workers, decoder, options).context("cannot open the broker")
}
