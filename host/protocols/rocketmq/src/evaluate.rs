//! Evaluation of stored RocketMQ messages with a group's filter, used by both weir's own broker and the
//! gateway.

mod fields;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use weir_filter::{
    Chain, Evaluation, Failure, FilterVersion, OnFailure, Outcome, Panicked, Paused, Pinned, Worker, Workers,
};
use weir_types::{Field, Messages};
use weir_wire::rocketmq::Message;
use weir_wire::rocketmq::compression::decompress;

/// A batch ends once its decompressed bodies have this many bytes. Only filter threads decompress, one batch each.
const MAX_DECOMPRESSED_BYTES: usize = 8 * 1024 * 1024;

/// The action to take on a message after evaluation.
#[derive(Clone, Debug)]
pub(crate) enum Disposition {
    Deliver,
    FilterOut,
    /// Evaluate the message again after this delay.
    Reschedule(Duration),
    Failed(Arc<Failure>),
    /// The body cannot be decompressed, for the given reason. The message is dead-lettered.
    Unreadable(Arc<str>),
    /// Not evaluated: the time slice or the batch ended before this message.
    NotEvaluated,
}

impl Disposition {
    fn failure(&self) -> Option<String> {
        match self {
            Self::Failed(failure) => Some(failure.to_string()),
            Self::Unreadable(reason) => Some(reason.to_string()),
            Self::Deliver | Self::FilterOut | Self::Reschedule(_) | Self::NotEvaluated => None,
        }
    }
}

/// The verdicts of a chain on a batch, for traces and diagnosis.
#[derive(Clone, Debug)]
pub struct Verdicts {
    /// The filters with their versions.
    pub filters: Arc<[FilterVersion]>,
    /// One verdict per message; `None` if the message was not evaluated.
    pub per_message: Vec<Option<Verdict>>,
}

/// Receives a topic, a group, messages, and the verdicts of the group's filter on them.
pub type VerdictObserver = Box<dyn Fn(&str, &str, &[Bytes], &Verdicts) + Send + Sync>;

/// The result of evaluating one message.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// The outcome, and the index of the filter that decided it.
    Decided(Outcome, u8),
    /// A filter reads the body, which cannot be decompressed.
    Unreadable {
        /// The decompression error.
        reason: Arc<str>,
        /// Whether the failure policy delivers the message anyway.
        is_delivered: bool,
    },
}

pub(crate) struct EvaluatedBatch<M> {
    pub messages: Vec<M>,
    pub dispositions: Vec<Disposition>,
    pub verdicts: Verdicts,
}

/// The worker method that evaluates a batch: [`Worker::evaluate_slice`] or [`Worker::evaluate_retry_slice`]. Both are
/// limited to one time slice, because consumers wait for the pull and other groups wait for the thread.
pub(crate) type EvaluateFn = fn(&mut Worker, &Pinned, &Messages<'_>, u32) -> Evaluation;

/// An [`EvaluateFn`] that uses the messages as probe messages and returns no verdicts. See
/// [`Worker::evaluate_probe`].
pub(crate) fn probe(worker: &mut Worker, chain: &Pinned, messages: &Messages<'_>, _first: u32) -> Evaluation {
    worker.evaluate_probe(chain, messages);
    Evaluation::Completed(Vec::new())
}

/// A stored message in encoded form.
pub(crate) trait Encoded: Send + 'static {
    fn bytes(&self) -> &Bytes;

    /// Returns its queue offset and physical offset, unless they are in the bytes.
    fn offsets(&self) -> Option<(i64, i64)> {
        None
    }
}

impl Encoded for Bytes {
    fn bytes(&self) -> &Bytes {
        self
    }
}

/// Evaluates messages on the filter worker threads.
pub(crate) struct Evaluator {
    pub workers: Arc<Workers>,
    /// Maximum decompressed size of a body in bytes, for filters that read it.
    pub max_decompressed_size: usize,
}

impl Evaluator {
    /// Evaluates messages that were sent to `topic`. Returns them with their dispositions, or the reason why
    /// the filter cannot be called now. A filter that hangs gets no further messages of the group until the
    /// call returns.
    pub(crate) async fn evaluate<M: Encoded>(
        &self,
        evaluate_fn: EvaluateFn,
        chain: Arc<Chain>,
        topic: &str,
        messages: Vec<M>,
    ) -> Result<Result<EvaluatedBatch<M>, Paused>, Panicked> {
        let pinned = match chain.pin_async().await?.check_abandoned() {
            Ok(pinned) => pinned,
            Err(paused) => return Ok(Err(paused)),
        };
        let (chain, topic, limit) = (pinned.clone(), topic.to_owned(), self.max_decompressed_size);
        let work = move |worker: &mut Worker| {
            let (dispositions, verdicts) = evaluate(worker, evaluate_fn, &chain, &topic, &messages, limit)?;
            Ok(EvaluatedBatch { messages, dispositions, verdicts })
        };
        let job = self.workers.evaluate(&pinned, work).await;
        job.wait_or_abandon(&pinned).await.unwrap_or_else(|paused| Ok(Err(paused)))
    }

    /// Like [`evaluate`](Self::evaluate), for the next messages of a queue. Under the failure policy `pause`, the
    /// batch ends before a failing message, and a batch that starts with one pauses. `locate_first` describes where
    /// the first message is.
    pub(crate) async fn evaluate_pull<M: Encoded>(
        &self,
        chain: &Arc<Chain>,
        topic: &str,
        mut messages: Vec<M>,
        locate_first: impl FnOnce() -> String,
    ) -> Result<Result<EvaluatedBatch<M>, Paused>, Panicked> {
        if chain.on_failure() != OnFailure::Pause || messages.is_empty() {
            return self.evaluate(Worker::evaluate_slice, Arc::clone(chain), topic, messages).await;
        }
        let (stopped, first) = (chain.stopped_queues(), locate_first());
        // Retries must not open the circuit breaker, which would stop the group's other queues too.
        let (evaluate_fn, rest): (EvaluateFn, _) = match stopped.contains(&first) {
            true => (Worker::evaluate_retry_slice, messages.split_off(1)),
            false => (Worker::evaluate_slice, Vec::new()),
        };
        Ok(self.evaluate(evaluate_fn, Arc::clone(chain), topic, messages).await?.and_then(|mut batch| {
            if let Some(cause) = batch.dispositions[0].failure() {
                return Err(stopped.stop(first, cause));
            }
            stopped.resume(&first);
            let end = batch.dispositions.iter().take_while(|it| it.failure().is_none()).count();
            batch.dispositions.truncate(end);
            batch.messages.extend(rest);
            batch.dispositions.resize(batch.messages.len(), Disposition::NotEvaluated);
            Ok(batch)
        }))
    }

    /// Evaluates a message that is due for a retry, and passes the verdict to `record`. While the filter is
    /// paused, the message is rescheduled. Without a chain, it is accepted.
    pub(crate) async fn reevaluate(
        &self,
        chain: Option<Arc<Chain>>,
        topic: &str,
        message: &Bytes,
        record: impl FnOnce(&Verdicts),
    ) -> Result<Disposition, Panicked> {
        let Some(chain) = chain else { return Ok(Disposition::Deliver) };
        // The message has left its queue, so `pause` can only keep it out of the dead-letter queue.
        let keeps_failures = chain.on_failure() == OnFailure::Pause;
        Ok(match self.evaluate(Worker::evaluate_retry_slice, chain, topic, vec![message.clone()]).await? {
            Ok(mut evaluated) => {
                record(&evaluated.verdicts);
                let disposition = evaluated.dispositions.pop();
                disposition
                    .filter(|it| !keeps_failures || it.failure().is_none())
                    .unwrap_or(Disposition::NotEvaluated)
            }
            Err(paused) => Disposition::Reschedule(paused.retry_after),
        })
    }
}

/// Evaluates messages on the calling thread. `limit` is the maximum decompressed size of a body in bytes.
///
/// # Errors
/// When the chain cannot be called now.
pub(crate) fn evaluate(
    worker: &mut Worker,
    evaluate_fn: EvaluateFn,
    chain: &Pinned,
    topic: &str,
    encoded: &[impl Encoded],
    limit: usize,
) -> Result<(Vec<Disposition>, Verdicts), Paused> {
    let stored: Vec<&Bytes> = encoded.iter().map(Encoded::bytes).collect();
    let mut dispositions = vec![Disposition::NotEvaluated; stored.len()];
    let mut verdicts = vec![None; stored.len()];
    let (mut indices, mut texts) = (Vec::with_capacity(stored.len()), Vec::with_capacity(stored.len()));
    let reads_payload = chain.reads().contains(&Field::Payload);
    let (mut payloads, mut decompressed) = (Vec::new(), 0);
    for (index, bytes) in stored.iter().enumerate() {
        if decompressed >= MAX_DECOMPRESSED_BYTES {
            break;
        }
        let Some(text) = Message::properties_of(bytes) else {
            is_intact(bytes, topic);
            dispositions[index] = Disposition::FilterOut;
            continue;
        };
        if reads_payload {
            let (flags, body) =
                Message::body_of(bytes).expect("the body precedes the properties, which were found");
            match decompress(flags, &bytes.slice_ref(body), limit) {
                Ok(payload) => {
                    decompressed += payload.len();
                    payloads.push(payload);
                }
                Err(error) => {
                    // The failed attempt may have cost as much as decompressing the largest allowed body.
                    decompressed += limit;
                    let reason = Arc::<str>::from(format!("the filter cannot read the payload: {error}"));
                    let is_delivered = chain.on_failure() == OnFailure::Deliver;
                    dispositions[index] = match (is_intact(bytes, topic), is_delivered) {
                        (false, _) => Disposition::FilterOut,
                        (true, true) => Disposition::Deliver,
                        (true, false) => Disposition::Unreadable(Arc::clone(&reason)),
                    };
                    verdicts[index] = Some(Verdict::Unreadable { reason, is_delivered });
                    continue;
                }
            }
        }
        indices.push(index);
        texts.push(text);
    }
    let mut view = worker.view(chain);
    let first = view.append(indices.len());
    fields::fill(
        &mut view,
        (topic, chain.subscription()),
        &texts,
        indices.iter().map(|index| &encoded[*index]),
    );
    view.fill_payloads(first, payloads.into_iter());
    let format = chain.rocketmq_format().map(|format| &**format);
    view.encodings_mut(first).iter_mut().for_each(|encoding| encoding.format = format);
    let evaluation = evaluate_fn(worker, chain, &view, 0);
    worker.recycle(view);
    let outcomes = match evaluation {
        Evaluation::Completed(outcomes) => outcomes,
        Evaluation::Paused(paused) => return Err(paused),
    };
    let decided_by = worker.decided_by().into_iter().chain(std::iter::repeat(0));
    // Messages that the time slice did not reach have no outcome.
    for ((index, outcome), filter_index) in indices.into_iter().zip(outcomes).zip(decided_by) {
        if !matches!(outcome, Outcome::Reject) && !is_intact(stored[index], topic) {
            dispositions[index] = Disposition::FilterOut;
            continue;
        }
        dispositions[index] = match &outcome {
            Outcome::Accept | Outcome::Deliver(_) => Disposition::Deliver,
            Outcome::Reject | Outcome::Discard(_) => Disposition::FilterOut,
            Outcome::Reschedule(delay) => Disposition::Reschedule(*delay),
            Outcome::Withhold(failure) if matches!(**failure, Failure::NotEvaluated { .. }) => continue,
            Outcome::Withhold(failure) => Disposition::Failed(Arc::clone(failure)),
        };
        verdicts[index] = Some(Verdict::Decided(outcome, filter_index));
    }
    Ok((dispositions, Verdicts { filters: Arc::clone(chain.versions()), per_message: verdicts }))
}

/// Returns whether the whole message can be decoded, and logs an error if not. Corrupt messages are skipped,
/// because the client would drop them together with the rest of the response.
fn is_intact(stored: &Bytes, topic: &str) -> bool {
    let read = Message::decode(&mut &stored[..]);
    if let Err(error) = &read {
        let offset = Message::queue_offset_of(stored);
        tracing::error!(topic, offset, %error, "cannot decode a stored message");
    }
    read.is_ok()
}

#[cfg(test)]
mod tests;
