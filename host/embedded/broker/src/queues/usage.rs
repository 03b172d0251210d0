//! Lag and storage size of all RocketMQ topics, for metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Queues;
use crate::error::BrokerError;
use crate::measurement::{Measured, retain_highest};
use crate::usage::{GroupLag, QueueUsage};

impl Queues {
    /// Returns a recent measurement of all topics, and of the groups that have committed an offset.
    pub async fn usage(self: &Arc<Self>) -> Measured<QueueUsage> {
        let queues = Arc::clone(self);
        self.usage.get(move || queues.measure_usage()).await
    }

    fn measure_usage(&self) -> Result<QueueUsage, BrokerError> {
        let mut all = QueueUsage::default();
        for topic in self.names().iter().filter_map(|name| self.topic(name)) {
            if self.stop.is_cancelled() {
                return Err(BrokerError::Closing("the broker is draining".to_owned()));
            }
            let (mut stored, mut consumed) = (0, BTreeMap::<_, u64>::new());
            for queue in (0..topic.len()).filter_map(|number| topic.queue(number)) {
                let (begin, end) = (queue.begin(), queue.end());
                if begin < end {
                    stored += end - begin;
                    all.storage_bytes += self.log.estimate_after(queue.id, None)?.bytes;
                }
                for (group, offset) in self.offsets(queue) {
                    *consumed.entry(group).or_default() += offset.min(end).saturating_sub(begin);
                }
            }
            all.groups.extend(consumed.into_iter().map(|(group, consumed)| GroupLag {
                topic: topic.name().to_owned(),
                group: group.to_string(),
                messages: stored - consumed,
            }));
        }
        all.lag = all.groups.iter().map(|group| group.messages).sum();
        all.groups_omitted = retain_highest(&mut all.groups, &[|group| group.messages]);
        Ok(all)
    }
}
