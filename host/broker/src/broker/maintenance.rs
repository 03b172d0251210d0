//! Periodic work on loaded topics: ledger maintenance and rate sampling.

use std::sync::Weak;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::BrokerInner;
use crate::clock::now;
use crate::retention::Retention;
use crate::tasks::sleep_unless_stopped;

/// Pulsar: `statsUpdateFrequencyInSecs`, 60 s.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Periodically runs maintenance on the loaded topics: rolls due ledgers and deletes unneeded ones. Ends when
/// `stop` is cancelled or the broker is dropped.
pub(super) async fn maintain_loaded_topics(
    broker: Weak<BrokerInner>,
    retention: Retention,
    stop: CancellationToken,
) {
    while sleep_unless_stopped(retention.check, &stop).await {
        let Some(topics) = broker.upgrade().map(|broker| broker.loaded(None)) else { return };
        let stop = stop.clone();
        let work = move || {
            for topic in topics {
                if stop.is_cancelled() {
                    return;
                }
                if let Err(error) = topic.run_maintenance(retention, now(), &|| !stop.is_cancelled()) {
                    tracing::warn!(topic = %topic.name(), %error, "ledger maintenance failed; will retry");
                    // A store-wide failure would affect the remaining topics too.
                    if topic.core().log.paused().is_some_and(|paused| paused.affects_all_writes()) {
                        return;
                    }
                }
            }
        };
        if tokio::task::spawn_blocking(work).await.is_err() {
            tracing::error!("ledger maintenance panicked; will retry");
        }
    }
}

/// Samples the rates of all loaded topics periodically, until `stop` is cancelled or the broker is dropped.
pub(super) async fn sample_rates(broker: Weak<BrokerInner>, stop: CancellationToken) {
    let mut sampled_at = Instant::now();
    while sleep_unless_stopped(SAMPLE_INTERVAL, &stop).await {
        let Some(broker) = broker.upgrade() else { return };
        let elapsed = sampled_at.elapsed();
        sampled_at = Instant::now();
        let sample = move || broker.loaded(None).iter().for_each(|topic| topic.sample_rates(elapsed));
        if tokio::task::spawn_blocking(sample).await.is_err() {
            tracing::error!("rate sampling panicked; will retry");
        }
    }
}
