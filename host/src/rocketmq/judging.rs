//! Messages of a queue before a group's filter.

use std::sync::Arc;

use weir_broker::queues::QueueEntry;
use weir_filter::{Chain, Paused};
use weir_gateway::rocketmq::judging::{Ask, Batch, Evaluated, judge};

use super::Service;
use super::errors::Refused;

impl Service {
    /// Has a group's filter judge messages, on a judging thread. Gives them back with the fate of each, or why the
    /// filter cannot be asked now.
    pub(super) async fn judged(
        &self,
        ask: Ask,
        chain: Arc<Chain>,
        topic: &str,
        messages: Vec<QueueEntry>,
    ) -> Result<Result<Evaluated<QueueEntry>, Paused>, Refused> {
        let batch = Batch {
            topic: topic.to_owned(),
            messages,
            bytes: |entry: &QueueEntry| &entry.bytes,
            largest_unpacked: self.largest_unpacked(),
        };
        judge(&self.workers, ask, chain, batch).await.map_err(|panicked| Refused::internal(&panicked))
    }
}
