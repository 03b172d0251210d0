//! Evaluation of the next messages of a queue, which may have to stop at a message without a verdict: under the failure
//! policy `pause`, for an orderly consumer, and at a reschedule or a temporary failure for a consumer without a retry topic.
//! The consumer's offset then stays at that message, and its pulls retry it.

use std::sync::Arc;
use std::time::Duration;

use weir_filter::{Chain, OnFailure, Panicked, PauseReason, Paused, Worker};

use super::{Disposition, Encoded, EvaluateFn, EvaluatedBatch, Evaluator};

/// Time for which an orderly consumer's queue waits at a failure that only another filter or binding can end.
const ORDERLY_FINAL_FAILURE_WAIT: Duration = Duration::from_secs(30);

/// That time for a rescheduled message, and for a failure that may pass, such as a missed deadline.
const ORDERLY_RETRY_WAIT: Duration = Duration::from_secs(10 * 60);

impl Evaluator {
    /// Like [`evaluate`](Self::evaluate), but the batch ends before a message at which the queue stops, and a batch that
    /// starts with one pauses. `first` describes where the first message is. The futures are awaited only if they matter.
    pub(crate) async fn evaluate_pull<M: Encoded>(
        &self,
        chain: &Arc<Chain>,
        topic: &str,
        mut messages: Vec<M>,
        first: String,
        is_orderly: impl Future<Output = bool>,
        has_retries: impl Future<Output = bool>,
    ) -> Result<Result<EvaluatedBatch<M>, Paused>, Panicked> {
        let stopped = chain.stopped_queues();
        let waited = stopped.waited(&first).filter(|_| !messages.is_empty());
        // Retries must not open the circuit breaker, which would stop the group's other queues too.
        let (evaluate_fn, rest): (EvaluateFn, _) = match waited {
            Some(_) => (Worker::evaluate_retry_slice, messages.split_off(1)),
            None => (Worker::evaluate_slice, Vec::new()),
        };
        let mut batch = match self.evaluate(evaluate_fn, Arc::clone(chain), topic, messages).await? {
            Ok(batch) => batch,
            paused => return Ok(paused),
        };
        let is_orderly = batch.dispositions.iter().any(Disposition::is_undecided) && is_orderly.await;
        let pauses =
            |outcome: &Disposition| chain.on_failure() == OnFailure::Pause && outcome.failure().is_some();
        let is_for_later =
            |outcome: &Disposition| outcome.is_temporary() || matches!(outcome, Disposition::Reschedule(_));
        let waits = batch.dispositions.iter().any(is_for_later) && (is_orderly || !has_retries.await);
        let stops = |outcome: &Disposition| {
            pauses(outcome) || (is_orderly && outcome.is_undecided()) || (waits && is_for_later(outcome))
        };
        match batch.dispositions.iter().position(stops) {
            None => {}
            Some(0) => {
                let head = &batch.dispositions[0];
                let message = first.clone();
                let cause = head.failure().unwrap_or_else(|| "the filter rescheduled the message".to_owned());
                if pauses(head) {
                    return Ok(Err(stopped.stop(first, PauseReason::Stopped { message, cause })));
                }
                if head.is_temporary() {
                    return Ok(Err(stopped.stop(first, PauseReason::Temporary { message, cause })));
                }
                let seconds = orderly_wait(head).as_secs();
                if waited.is_none_or(|waited| waited.as_secs() < seconds) {
                    return Ok(Err(stopped.stop(first, PauseReason::Orderly { message, cause, seconds })));
                }
                let reason = format!("{cause}; its queue waited for {seconds} seconds");
                batch.dispositions = vec![Disposition::Unreadable(reason.into())];
            }
            Some(end) => batch.dispositions.truncate(end),
        }
        if waited.is_some() && !matches!(batch.dispositions[0], Disposition::NotEvaluated) {
            stopped.resume(&first);
        }
        batch.messages.extend(rest);
        batch.dispositions.resize(batch.messages.len(), Disposition::NotEvaluated);
        Ok(Ok(batch))
    }
}

fn orderly_wait(disposition: &Disposition) -> Duration {
    match disposition {
        Disposition::Failed(failure) if failure.is_final() => ORDERLY_FINAL_FAILURE_WAIT,
        Disposition::Unreadable(_) => ORDERLY_FINAL_FAILURE_WAIT,
        _ => ORDERLY_RETRY_WAIT,
    }
}
