//! Evaluation of a queue's messages with a group's filter.

use std::sync::Arc;

use weir_broker::queues::QueueEntry;
use weir_filter::{Chain, Paused};
use weir_gateway::rocketmq::judging::{Ask, Batch, Evaluated, judge};

use super::Service;
use super::errors::Refused;

impl Service {
    /// Evaluates messages on a filter worker thread. Returns them with their dispositions, or the reason why
    /// the filter cannot be called now.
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
