//! Deletion of inactive auto-created non-persistent topics. They hold no data that could be lost, and clients
//! may create thousands of them, such as one per reply.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use weir_filter::TopicName;

/// Interval between checks. A topic that is inactive at two consecutive checks is deleted. Pulsar:
/// `brokerDeleteInactiveTopicsFrequencySeconds`.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Periodically calls `delete_inactive` with the topics that were inactive at the previous check. Ends when
/// `stop` is cancelled or the broker is dropped.
pub(crate) async fn check_periodically<T: Send + Sync + 'static>(
    broker: Weak<T>,
    delete_inactive: fn(&T, &mut BTreeSet<TopicName>),
    stop: CancellationToken,
) {
    let mut inactive = BTreeSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let Some(broker) = broker.upgrade() else { return };
        let work = move || {
            delete_inactive(&broker, &mut inactive);
            inactive
        };
        inactive = match tokio::task::spawn_blocking(work).await {
            Ok(inactive) => inactive,
            Err(error) => {
                tracing::error!(%error, "inactive topic check failed; will retry");
                BTreeSet::new()
            }
        };
    }
}
