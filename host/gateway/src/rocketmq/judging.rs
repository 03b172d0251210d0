//! Evaluation of stored RocketMQ messages with a group's filter, used by both weir's own broker and the
//! gateway.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use weir_extension::Field;
use weir_filter::{
    Chain, Failure, FilterVersion, Judgement, Messages, OnFailure, Outcome, Panicked, Paused, Pinned, Worker,
    Workers,
};
use weir_wire::rocketmq::compression::decompress;
use weir_wire::rocketmq::{Message, properties};

/// A batch ends once its decompressed bodies have this many bytes. Only filter threads decompress, one batch each.
const MAX_DECOMPRESSED_BYTES: usize = 8 * 1024 * 1024;

/// The action to take on a message after evaluation.
#[derive(Clone, Debug)]
pub enum Fate {
    /// Deliver the message to the group.
    Wanted,
    /// Filter the message out.
    Unwanted,
    /// Evaluate the message again after this delay.
    Later(Duration),
    /// The filter failed on the message.
    Broke(Arc<Failure>),
    /// The body cannot be decompressed, for the given reason. The message is dead-lettered.
    Unreadable(Arc<str>),
    /// Not evaluated: the time slice or the batch ended before this message.
    Unreached,
}

/// The verdicts of a chain on a batch, for traces and diagnosis.
#[derive(Clone, Debug)]
pub struct Verdicts {
    /// The filters with their versions.
    pub filters: Arc<[FilterVersion]>,
    /// One verdict per message; `None` if the message was not evaluated.
    pub each: Vec<Option<Verdict>>,
}

/// The result of evaluating one message.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// The outcome, and the index of the filter that decided it.
    Given(Outcome, u8),
    /// A filter reads the body, which cannot be decompressed.
    Unreadable {
        /// The decompression error.
        reason: Arc<str>,
        /// Whether the failure policy delivers the message anyway.
        is_delivered: bool,
    },
}

/// A batch after its evaluation.
pub struct Evaluated<M> {
    /// The messages.
    pub messages: Vec<M>,
    /// The disposition of each message.
    pub fates: Vec<Fate>,
    /// The verdicts that led to the dispositions.
    pub verdicts: Verdicts,
}

/// The worker method that evaluates a batch: [`Worker::judge_turn`] or [`Worker::judge_turn_again`]. Both are
/// limited to one time slice, because consumers wait for the pull and other groups wait for the thread.
pub type Ask = fn(&mut Worker, &Pinned, &Messages<'_>, u32) -> Judgement;

/// An [`EvaluateFn`] that uses the messages as probe messages and returns no verdicts. See
/// [`Worker::hear_witness`].
pub fn as_witness(worker: &mut Worker, chain: &Pinned, messages: &Messages<'_>, _first: u32) -> Judgement {
    worker.hear_witness(chain, messages);
    Judgement::Judged(Vec::new())
}

/// Stored messages to evaluate.
pub struct Batch<M> {
    /// The topic that the messages were sent to.
    pub topic: String,
    /// The messages.
    pub messages: Vec<M>,
    /// Returns the encoded bytes of a message.
    pub bytes: fn(&M) -> &Bytes,
    /// Maximum decompressed size of a body in bytes, for filters that read it.
    pub largest_unpacked: usize,
}

/// Evaluates a batch on a filter worker thread. Returns the messages with their dispositions, or the reason
/// why the filter cannot be called now. A filter that hangs gets no further messages of the group until the
/// call returns.
///
/// # Errors
/// When the worker thread panicked.
pub async fn judge<M: Send + 'static>(
    workers: &Workers,
    ask: Ask,
    chain: Arc<Chain>,
    batch: Batch<M>,
) -> Result<Result<Evaluated<M>, Paused>, Panicked> {
    // Pinning a new version configures it, which can be slow.
    let pinned = match chain.pin_if_known() {
        Some(pinned) => pinned,
        None => tokio::task::spawn_blocking(move || chain.pin()).await?,
    };
    let pinned = match pinned.unless_away() {
        Ok(pinned) => pinned,
        Err(paused) => return Ok(Err(paused)),
    };
    let by = pinned.clone();
    let work = move |worker: &mut Worker| {
        let messages: Vec<&Bytes> = batch.messages.iter().map(batch.bytes).collect();
        let (fates, verdicts) = evaluate(worker, ask, &by, &batch.topic, &messages, batch.largest_unpacked)?;
        Ok(Evaluated { messages: batch.messages, fates, verdicts })
    };
    let mut judging = workers.judge(&pinned, work).await;
    let held = match judging.end().await {
        Ok(judged) => return judged,
        Err(held) => held,
    };
    let paused = pinned.abandon(held.filter());
    tokio::spawn(async move {
        // The messages will be evaluated again, so discard the late result.
        drop(judging.end().await);
        pinned.took_back(held.filter());
    });
    Ok(Err(paused))
}

/// Evaluates messages on the calling thread. `limit` is the maximum decompressed size of a body in bytes.
///
/// # Errors
/// When the chain cannot be called now.
pub fn evaluate(
    worker: &mut Worker,
    ask: Ask,
    chain: &Pinned,
    topic: &str,
    stored: &[&Bytes],
    limit: usize,
) -> Result<(Vec<Fate>, Verdicts), Paused> {
    let mut fates = vec![Fate::Unreached; stored.len()];
    let mut verdicts = vec![None; stored.len()];
    let (mut places, mut texts) = (Vec::with_capacity(stored.len()), Vec::with_capacity(stored.len()));
    let reads_payload = chain.reads().contains(&Field::Payload);
    let (mut payloads, mut decompressed) = (Vec::new(), 0);
    for (place, bytes) in stored.iter().enumerate() {
        if decompressed >= MAX_DECOMPRESSED_BYTES {
            break;
        }
        let Some(text) = Message::properties_of(bytes) else {
            is_whole(bytes, topic);
            fates[place] = Fate::Unwanted;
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
                    fates[place] = match (is_whole(bytes, topic), is_delivered) {
                        (false, _) => Fate::Unwanted,
                        (true, true) => Fate::Wanted,
                        (true, false) => Fate::Unreadable(Arc::clone(&reason)),
                    };
                    verdicts[place] = Some(Verdict::Unreadable { reason, is_delivered });
                    continue;
                }
            }
        }
        places.push(place);
        texts.push(text);
    }
    let messages = || places.iter().map(|place| stored[*place]);
    let mut view = worker.view(chain);
    let first = view.append(places.len());
    view.look_up_properties(first, &texts, properties::get);
    view.fill_text(&Field::Topic, first, topic);
    view.fill_texts(&Field::Key, first, texts.iter().map(|text| properties::get(text, properties::KEYS)));
    view.fill_numbers(&Field::PublishTime, first, messages().map(|bytes| Message::born_timestamp_of(bytes)));
    view.fill_payloads(first, payloads.into_iter());
    let judgement = ask(worker, chain, &view, 0);
    worker.give_back(view);
    let outcomes = match judgement {
        Judgement::Judged(outcomes) => outcomes,
        Judgement::Paused(paused) => return Err(paused),
    };
    let decided_by = worker.decided_by().into_iter().chain(std::iter::repeat(0));
    // Messages that the time slice did not reach have no outcome.
    for ((place, outcome), by) in places.into_iter().zip(outcomes).zip(decided_by) {
        if !matches!(outcome, Outcome::Reject) && !is_whole(stored[place], topic) {
            fates[place] = Fate::Unwanted;
            continue;
        }
        fates[place] = match &outcome {
            Outcome::Accept | Outcome::Deliver(_) => Fate::Wanted,
            Outcome::Reject | Outcome::Discard(_) => Fate::Unwanted,
            Outcome::Reschedule(delay) => Fate::Later(*delay),
            Outcome::Withhold(failure) if matches!(**failure, Failure::NotReached { .. }) => continue,
            Outcome::Withhold(failure) => Fate::Broke(Arc::clone(failure)),
        };
        verdicts[place] = Some(Verdict::Given(outcome, by));
    }
    Ok((fates, Verdicts { filters: Arc::clone(chain.versions()), each: verdicts }))
}

/// Returns whether the whole message can be decoded, and logs an error if not. Corrupt messages are skipped,
/// because the client would drop them together with the rest of the response.
fn is_whole(stored: &Bytes, topic: &str) -> bool {
    let read = Message::decode(&mut &stored[..]);
    if let Err(error) = &read {
        let offset = Message::queue_offset_of(stored);
        tracing::error!(topic, offset, %error, "cannot decode a stored message");
    }
    read.is_ok()
}

#[cfg(test)]
mod tests;
