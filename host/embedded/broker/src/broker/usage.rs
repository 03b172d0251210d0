//! Usage of all topics, for metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Broker, BrokerInner};
use crate::error::BrokerError;
use crate::measurement::{Measured, retain_highest};
use crate::topic::usage::stored_usage;
use crate::usage::BrokerUsage;

impl Broker {
    /// Returns a recent measurement of the topics that are loaded or have ever stored an entry. It loads no
    /// topic, and reads only the local disk.
    pub async fn usage(&self) -> Measured<BrokerUsage> {
        let inner = Arc::clone(&self.inner);
        self.inner.usage.get(move || inner.measure_usage()).await
    }
}

impl BrokerInner {
    fn measure_usage(&self) -> Result<BrokerUsage, BrokerError> {
        let with_entries = self.context.log.topics()?.into_iter().collect();
        // Sorted, so that ties for a series are decided the same way each time.
        let mut topics = BTreeMap::from_iter(self.catalogue.topics_with_ids(&with_entries));
        topics.extend(self.loaded(None).iter().map(|topic| (topic.name().clone(), topic.core().id)));
        let mut all = BrokerUsage::default();
        for (name, id) in topics {
            if self.context.stop.is_cancelled() {
                return Err(BrokerError::Closing("the broker is draining".to_owned()));
            }
            let loaded = self.loaded(Some(&name)).pop();
            match loaded.map_or_else(|| stored_usage(&self.context, id), |topic| topic.usage()) {
                Ok((topic, subscriptions)) => {
                    all.total.add(&topic);
                    all.subscriptions.extend(subscriptions.into_iter().map(|usage| (name.clone(), usage)));
                    all.topics.push((name, topic));
                }
                Err(error) => {
                    if all.topics_unreadable == 0 {
                        tracing::warn!(topic = %name, %error, "cannot measure backlog and storage for metrics");
                    }
                    all.topics_unreadable += 1;
                }
            }
        }
        all.topics_omitted = retain_highest(
            &mut all.topics,
            &[
                |(_, topic)| topic.backlog,
                |(_, topic)| topic.backlog_age.unwrap_or(0),
                |(_, topic)| topic.storage_bytes,
                |(_, topic)| (topic.incoming.throughput + topic.outgoing.throughput) as u64,
            ],
        );
        all.subscriptions_omitted = retain_highest(
            &mut all.subscriptions,
            &[
                |(_, subscription)| subscription.backlog,
                |(_, subscription)| subscription.backlog_age.unwrap_or(0),
                |(_, subscription)| subscription.quarantined,
                |(_, subscription)| subscription.outgoing.throughput as u64,
            ],
        );
        Ok(all)
    }
}
