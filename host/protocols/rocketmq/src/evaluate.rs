//! Evaluation of stored RocketMQ messages with a group's filter, used by both weir's own broker and the
//! gateway.

mod fields;
mod queue;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use weir_filter::{
    Chain, Evaluation, Failure, FilterVersion, OnFailure, Outcome, Panicked, Paused, Pinned, Worker, Workers,
};
use weir_types::{Field, Messages};
use weir_wire::rocketmq::Message;
use weir_wire::rocketmq::compression::decompress;
use weir_wire::rocketmq::message::MessageError;
use weir_wire::rocketmq::message::sys_flag::STORED_BATCH;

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
    /// No retry can give the message a verdict, for the given reason. It is dead-lettered.
    Unreadable(Arc<str>),
    /// Not evaluated: the time slice or the batch ended before this message.
    NotEvaluated,
}

impl Disposition {
    /// Returns whether the message was evaluated, but neither accepted nor rejected.
    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self, Self::Reschedule(_) | Self::Failed(_) | Self::Unreadable(_))
    }

    /// See [`Failure::is_temporary`].
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::Failed(failure) if failure.is_temporary())
    }

    fn failure(&self) -> Option<String> {
        match self {
            Self::Failed(failure) => Some(failure.to_string()),
            Self::Unreadable(reason) => Some(reason.to_string()),
            Self::Deliver | Self::FilterOut | Self::Reschedule(_) | Self::NotEvaluated => None,
        }
    }
}

pub(crate) fn undecodable_reason(error: &MessageError) -> String {
    format!("the message cannot be decoded: {error}")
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
    /// The message is damaged or cannot be decoded, or a filter reads its body, which cannot be decompressed.
    Unreadable {
        /// The error.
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
        let (reason, may_deliver) = match Message::decode_leniently(bytes) {
            // A client would drop it together with the rest of the response. If only the body is damaged, the client
            // would not notice, and RocketMQ's proxy or a send-back would give it a new checksum.
            Err(error) => (undecodable_reason(&error), false),
            Ok((message, _)) if message.sys_flag & STORED_BATCH == STORED_BATCH => (
                "the message is a stored batch that is corrupt, too large, or read with POP".to_owned(),
                true,
            ),
            Ok((message, text)) => {
                let payload = || decompress(message.sys_flag, &bytes.slice_ref(message.body), limit);
                match reads_payload.then(payload).transpose() {
                    Ok(payload) => {
                        decompressed += payload.as_ref().map_or(0, Bytes::len);
                        payloads.extend(payload);
                        indices.push(index);
                        texts.push(text);
                        continue;
                    }
                    Err(error) => {
                        // The failed attempt may have cost as much as decompressing the largest allowed body.
                        decompressed += limit;
                        (format!("the filter cannot read the payload: {error}"), true)
                    }
                }
            }
        };
        let (reason, is_delivered) =
            (Arc::<str>::from(reason), may_deliver && chain.on_failure() == OnFailure::Deliver);
        dispositions[index] =
            if is_delivered { Disposition::Deliver } else { Disposition::Unreadable(Arc::clone(&reason)) };
        verdicts[index] = Some(Verdict::Unreadable { reason, is_delivered });
    }
    let texts: Vec<&str> = texts.iter().map(Cow::as_ref).collect();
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
    worker.set_publish_time(
        stored.first().and_then(|bytes| Message::store_timestamp_of(bytes)?.try_into().ok()),
    );
    let evaluation = evaluate_fn(worker, chain, &view, 0);
    worker.recycle(view);
    let outcomes = match evaluation {
        Evaluation::Completed(outcomes) => outcomes,
        Evaluation::Paused(paused) => return Err(paused),
    };
    let decided_by = worker.decided_by().into_iter().chain(std::iter::repeat(0));
    // Messages that the time slice did not reach have no outcome.
    for ((index, outcome), filter_index) in indices.into_iter().zip(outcomes).zip(decided_by) {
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

#[cfg(test)]
mod tests;
