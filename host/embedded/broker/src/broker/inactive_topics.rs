//! Deletion of inactive auto-created non-persistent topics. They hold no data that could be lost, and clients
//! may create thousands of them, such as one per reply.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use weir_types::TopicName;

use super::BrokerInner;
use crate::tasks::sleep_unless_stopped;
use crate::topic::Topic;

/// Interval between checks. A topic that is inactive at two consecutive checks is deleted. Pulsar:
/// `brokerDeleteInactiveTopicsFrequencySeconds`.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Periodically deletes inactive topics, until `stop` is cancelled or the broker is dropped.
pub(super) async fn check_periodically(broker: Weak<BrokerInner>, stop: CancellationToken) {
    let mut inactive = BTreeSet::new();
    while sleep_unless_stopped(CHECK_INTERVAL, &stop).await {
        let Some(broker) = broker.upgrade() else { return };
        let work = move || {
            broker.delete_inactive_topics(&mut inactive);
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

impl BrokerInner {
    /// Deletes auto-created non-persistent topics that are inactive now and were inactive at the previous
    /// check, whose result is in `before`. Blocks like any metadata change.
    pub(super) fn delete_inactive_topics(&self, before: &mut BTreeSet<TopicName>) {
        let unused = |topic: &Arc<Topic>| !topic.is_persistent() && topic.client_counts() == (0, 0);
        let now: BTreeSet<TopicName> =
            self.loaded(None).into_iter().filter(unused).map(|topic| topic.name().clone()).collect();
        for name in now.intersection(before).filter(|name| self.catalogue.is_ephemeral(name)) {
            let _guard = self.change_lock.lock();
            match self.delete(name, false) {
                Ok(()) => tracing::debug!(topic = %name, "deleted inactive non-persistent topic"),
                // A client has connected in the meantime.
                Err(error) => tracing::debug!(topic = %name, %error, "inactive topic was not deleted"),
            }
        }
        *before = now;
    }
}
