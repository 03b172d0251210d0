//! Evaluation of a queue's messages with a group's filter.

use std::sync::Arc;

use weir_broker::queues::QueueEntry;
use weir_filter::{Chain, Paused};

use super::Service;
use super::errors::RequestError;
use crate::evaluate::{Batch, EvaluateFn, EvaluatedBatch, evaluate_on_worker};

impl Service {
    /// Evaluates messages on a filter worker thread. Returns them with their dispositions, or the reason why
    /// the filter cannot be called now.
    pub(super) async fn evaluate(
        &self,
        evaluate_fn: EvaluateFn,
        chain: Arc<Chain>,
        topic: &str,
        messages: Vec<QueueEntry>,
    ) -> Result<Result<EvaluatedBatch<QueueEntry>, Paused>, RequestError> {
        let batch = Batch {
            topic: topic.to_owned(),
            messages,
            bytes: |entry: &QueueEntry| &entry.bytes,
            max_decompressed_size: self.max_decompressed_size(),
        };
        evaluate_on_worker(&self.workers, evaluate_fn, chain, batch)
            .await
            .map_err(|panicked| RequestError::internal(&panicked))
    }
}
