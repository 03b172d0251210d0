//! Messages before a group's filter: as filters see them, and what becomes of each. For stored messages of weir's own
//! broker and of others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use weir_extension::Field;
use weir_filter::{Chain, Failure, Judgement, Messages, Outcome, Panicked, Paused, Pinned, Worker, Workers};
use weir_wire::rocketmq::compression::decompress;
use weir_wire::rocketmq::{Message, properties};

/// What a filter makes of a message.
#[derive(Clone, Debug)]
pub enum Fate {
    /// The group gets it.
    Wanted,
    /// It does not.
    Unwanted,
    /// It is to be asked about again after this time.
    Later(Duration),
    /// The filter broke on it.
    Broke(Arc<Failure>),
    /// The filter was too slow to come to it.
    Unreached,
}

/// Asks a worker: [`Worker::judge_turn`], or [`Worker::judge_turn_again`]. Consumers wait for a pull, and others for the
/// thread.
pub type Ask = fn(&mut Worker, &Pinned, &Messages<'_>, u32) -> Judgement;

/// An [`Ask`] that decides nothing: see [`Worker::hear_witness`].
pub fn as_witness(worker: &mut Worker, chain: &Pinned, messages: &Messages<'_>, _first: u32) -> Judgement {
    worker.hear_witness(chain, messages);
    Judgement::Judged(Vec::new())
}

/// Stored messages that are to be judged.
pub struct Batch<M> {
    /// The topic that they were sent to.
    pub topic: String,
    /// The messages.
    pub messages: Vec<M>,
    /// The bytes of one.
    pub bytes: fn(&M) -> &Bytes,
    /// How many bytes a body may have once it is unpacked, for filters that read it.
    pub largest_unpacked: usize,
}

/// Has a group's filter judge messages, on a judging thread. Gives them back with the fate of each, or why the filter
/// cannot be asked now: one that does not come back from a call gets no other message of the group until it does.
///
/// # Errors
/// When a judging thread panicked.
pub async fn judge<M: Send + 'static>(
    workers: &Workers,
    ask: Ask,
    chain: Arc<Chain>,
    batch: Batch<M>,
) -> Result<Result<(Vec<M>, Vec<Fate>), Paused>, Panicked> {
    // A version that is new is configured there, which may take a while.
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
        let fates = fates(worker, ask, &by, &batch.topic, &messages, batch.largest_unpacked)?;
        Ok((batch.messages, fates))
    };
    let mut judging = workers.judge(&pinned, work).await;
    let held = match judging.end().await {
        Ok(judged) => return judged,
        Err(held) => held,
    };
    let paused = pinned.abandon(held.filter());
    tokio::spawn(async move {
        // Its messages are judged again: what it still says of them is said to nobody.
        drop(judging.end().await);
        pinned.took_back(held.filter());
    });
    Ok(Err(paused))
}

fn fates(
    worker: &mut Worker,
    ask: Ask,
    chain: &Pinned,
    topic: &str,
    stored: &[&Bytes],
    limit: usize,
) -> Result<Vec<Fate>, Paused> {
    let mut fates = vec![Fate::Unwanted; stored.len()];
    let (mut places, mut texts) = (Vec::with_capacity(stored.len()), Vec::with_capacity(stored.len()));
    for (place, bytes) in stored.iter().enumerate() {
        match Message::properties_of(bytes) {
            Some(text) => {
                places.push(place);
                texts.push(text);
            }
            None => drop(is_whole(bytes, topic)),
        }
    }
    let messages = || places.iter().map(|place| stored[*place]);
    let mut view = worker.view(chain);
    let first = view.append(places.len());
    view.look_up_properties(first, &texts, properties::get);
    view.fill_text(&Field::Topic, first, topic);
    view.fill_texts(&Field::Key, first, texts.iter().map(|text| properties::get(text, properties::KEYS)));
    view.fill_numbers(&Field::PublishTime, first, messages().map(|bytes| Message::born_timestamp_of(bytes)));
    let payloads = messages().map(|bytes| {
        let (flags, body) = Message::body_of(bytes).expect("its properties lie behind it");
        let packed = bytes.slice_ref(body);
        // One that cannot be unpacked is seen as it was sent.
        decompress(flags, &packed, limit).unwrap_or(packed)
    });
    view.fill_payloads(first, payloads);
    let judgement = ask(worker, chain, &view, 0);
    worker.give_back(view);
    let outcomes = match judgement {
        Judgement::Judged(outcomes) => outcomes,
        Judgement::Paused(paused) => return Err(paused),
    };
    // What its turn did not come to has no outcome.
    let outcomes = outcomes.into_iter().map(Some).chain(std::iter::repeat(None));
    for (place, outcome) in places.into_iter().zip(outcomes) {
        let Some(outcome) = outcome else {
            fates[place] = Fate::Unreached;
            continue;
        };
        if !matches!(outcome, Outcome::Reject) && !is_whole(stored[place], topic) {
            continue;
        }
        fates[place] = match outcome {
            Outcome::Accept | Outcome::Deliver(_) => Fate::Wanted,
            Outcome::Reject | Outcome::Discard(_) => Fate::Unwanted,
            Outcome::Reschedule(delay) => Fate::Later(delay),
            Outcome::Withhold(failure) if matches!(*failure, Failure::NotReached { .. }) => Fate::Unreached,
            Outcome::Withhold(failure) => Fate::Broke(failure),
        };
    }
    Ok(fates)
}

/// Whether all of a message can be read. One that cannot is damaged, and is passed over: its client would drop it, and all
/// that came with it.
fn is_whole(stored: &Bytes, topic: &str) -> bool {
    let read = Message::decode(&mut &stored[..]);
    if let Err(error) = &read {
        let offset = Message::queue_offset_of(stored);
        tracing::error!(topic, offset, %error, "a stored message cannot be read");
    }
    read.is_ok()
}

#[cfg(test)]
mod tests;
