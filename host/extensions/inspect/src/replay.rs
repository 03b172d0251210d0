//! Message sources for evaluation outside dispatch: batches for shadow-mode candidates, and replays of stored
//! messages.

pub(crate) mod scan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use weir_filter::{Evaluation, MessageLocation, Outcome, Paused, Pinned, ShadowBatch, Viewable, Worker};
use weir_pipeline::{
    Chunk, DecodedMessages, DeliveryTarget, EntryDecoder, FollowingChunks, Indexes, SubscriptionContext,
};
use weir_types::position::next;
use weir_types::{Field, Messages, Position, Rewrite, StoredEntry, TopicName};

use crate::chunk_scan::scan_for_chunks;
use crate::error::ToolError;

/// Maximum entries per replay read.
const REPLAY_ENTRIES: usize = 64;

/// Maximum stored bytes per replay read, except that the first entry is always returned.
const REPLAY_BYTES: usize = 256 * 1024;

/// Message count at which a replay batch ends.
const REPLAY_MESSAGES: usize = 1024;

/// Decompressed size at which a replay batch ends.
const REPLAY_DECOMPRESSED_BYTES: usize = 8 * 1024 * 1024;

/// An entry in the form in which it was evaluated.
pub(crate) struct ShadowEntry {
    pub position: Position,
    pub target: DeliveryTarget,
    /// The following chunks that were evaluated with it.
    pub chunks: FollowingChunks,
    /// The entry, reduced to the evaluated messages.
    pub bytes: Bytes,
    pub indexes: Indexes,
    /// The number of messages in `bytes`.
    pub messages: u32,
    pub is_batch: bool,
}

/// An evaluated batch, with the verdicts of those filters that have a shadow-mode candidate.
pub struct ShadowSubmission {
    pub(crate) candidates: Vec<ShadowBatch>,
    pub(crate) entries: Vec<ShadowEntry>,
}

struct EvaluatedEntries {
    decoder: Arc<dyn EntryDecoder>,
    context: SubscriptionContext,
    entries: Vec<ShadowEntry>,
}

impl ShadowSubmission {
    /// Submits the batch to the candidates without waiting for them.
    pub fn submit(self, decoder: Arc<dyn EntryDecoder>, context: SubscriptionContext) {
        let evaluated: Arc<dyn Viewable + Send + Sync> =
            Arc::new(EvaluatedEntries { decoder, context, entries: self.entries });
        self.candidates.into_iter().for_each(|candidate| candidate.offer(&evaluated));
    }
}

impl Viewable for EvaluatedEntries {
    fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.bytes.len() + entry.chunks.bytes()).sum()
    }

    fn view(&self, fields: &Arc<[Field]>, evaluate: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String> {
        let decoded: Result<Vec<_>, _> =
            self.entries.iter().map(|entry| entry.chunks.decode(&*self.decoder, &entry.bytes)).collect();
        let decoded = decoded.map_err(|error| error.to_string())?;
        let missing = decoded.iter().find_map(|decoded| decoded.payload_error());
        if let Some(error) = missing.filter(|_| fields.contains(&Field::Payload)) {
            return Err(error.to_string());
        }
        let target = self.entries.iter().map(|entry| &entry.target);
        view(&self.context, decoded.iter().map(|decoded| &**decoded).zip(target), fields, evaluate)
    }

    fn location(&self, row: u32) -> MessageLocation {
        let found = locate_row(self.entries.iter().map(|entry| entry.messages), row);
        let at = found.map(|(entry, index)| {
            let ShadowEntry { position, indexes, is_batch, .. } = &self.entries[entry];
            (*position, is_batch.then(|| indexes.stored_index(index).unwrap_or(index)))
        });
        message_location(&self.context, at)
    }
}

/// The first entry to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The first entry at or after this position.
    At(Position),
    /// The first entry published at or after this time, in milliseconds since the Unix epoch.
    Since(u64),
}

/// The stored entries of one topic, here or in another broker.
pub trait EntrySource: Send {
    /// Reads entries at or after `from`, up to about this many entries and bytes. Blocks. Returns none at the
    /// end, or if it cannot read further until earlier entries are released.
    fn read(&mut self, from: Position, entries: usize, bytes: usize) -> Result<Vec<StoredEntry>, ToolError>;

    /// Declares that the entries before this position will not be read again.
    fn release(&mut self, _before: Position) {}
}

/// Entries in memory, in ascending order.
impl EntrySource for Vec<StoredEntry> {
    fn read(&mut self, from: Position, entries: usize, _: usize) -> Result<Vec<StoredEntry>, ToolError> {
        Ok(self.iter().filter(|entry| entry.position >= from).take(entries).cloned().collect())
    }
}

/// Reads the chunks that follow `entry`, if it is the first of several.
pub(crate) fn following_chunks(
    source: &mut dyn EntrySource,
    decoder: &dyn EntryDecoder,
    entry: &StoredEntry,
    chunk: Option<Chunk>,
) -> Result<FollowingChunks, ToolError> {
    let read = |from| source.read(from, REPLAY_ENTRIES, REPLAY_BYTES);
    match chunk.filter(|chunk| chunk.is_first && !chunk.is_last) {
        Some(chunk) => scan_for_chunks(decoder, read, entry, chunk.message),
        None => Ok(FollowingChunks::None),
    }
}

/// A read-only pass over the messages that a topic had stored when the replay began.
pub struct Replay {
    source: Box<dyn EntrySource>,
    decoder: Arc<dyn EntryDecoder>,
    context: SubscriptionContext,
    next: Position,
    last: Option<Position>,
    unreadable: u64,
    /// The required bindings that apply to the reader, with a worker for them.
    restriction: Option<(Pinned, Box<Worker>)>,
    withheld: u64,
}

/// A batch of decoded messages from a [`Replay`].
pub struct ReplayBatch {
    context: SubscriptionContext,
    entries: Vec<(Position, Box<dyn DecodedMessages>)>,
    /// Under required bindings, the rows that the reader may see, with their changes.
    visible: Option<Vec<(u32, Rewrite)>>,
    /// The time at which the read started.
    pub started: Instant,
}

impl Replay {
    /// Creates a replay from the first entry of `source` to `last`.
    pub fn new(
        source: Box<dyn EntrySource>,
        decoder: Arc<dyn EntryDecoder>,
        context: SubscriptionContext,
        last: Option<Position>,
    ) -> Self {
        Self {
            source,
            decoder,
            context,
            next: Position { ledger: 0, entry: 0 },
            last,
            unreadable: 0,
            restriction: None,
            withheld: 0,
        }
    }

    /// Starts the replay at the first entry at or after `first`.
    #[must_use]
    pub fn starting_at(self, first: Position) -> Self {
        Self { next: first, ..self }
    }

    /// Ends the replay at the entry `last`, unless it ends earlier.
    #[must_use]
    pub fn until(self, last: Position) -> Self {
        Self { last: self.last.min(Some(last)), ..self }
    }

    /// Shows only what a chain of required bindings lets through, and as it leaves that.
    #[must_use]
    pub fn restricted(self, chain: Option<Pinned>) -> Self {
        Self { restriction: chain.map(|chain| (chain, Box::default())), ..self }
    }

    /// Returns the position of the next entry, and its publish time if it has one. Blocks on I/O.
    pub fn peek(&mut self) -> Result<Option<(Position, Option<u64>)>, ToolError> {
        let entries = self.source.read(self.next, 1, 1)?;
        Ok(entries.first().map(|entry| (entry.position, self.decoder.publish_time(&entry.bytes).ok())))
    }

    /// Reads the next batch, or returns `None` at the end. Blocks on I/O.
    pub fn read(&mut self) -> Result<Option<ReplayBatch>, ToolError> {
        let Some(mut batch) = self.read_stored()? else { return Ok(None) };
        let Some((chain, worker)) = &mut self.restriction else { return Ok(Some(batch)) };
        let mut evaluation = None;
        batch
            .view(chain.reads(), &mut |view| evaluation = Some(worker.evaluate_dry_run(chain, view)))
            .map_err(ToolError::Cluster)?;
        let outcomes = match evaluation.expect("a successful view calls back once") {
            Evaluation::Completed(outcomes) => outcomes,
            Evaluation::Paused(Paused { reason, .. }) => {
                return Err(ToolError::NotAllowed(format!("cannot apply the required bindings: {reason}")));
            }
        };
        let rewrites = worker.rewrites();
        let accepted = (0..).zip(&outcomes).filter(|(_, outcome)| **outcome == Outcome::Accept);
        let visible = Vec::from_iter(accepted.map(|(row, _)| (row, rewrites.of(row as usize).clone())));
        self.withheld += (outcomes.len() - visible.len()) as u64;
        batch.visible = Some(visible);
        Ok(Some(batch))
    }

    /// Returns the number of messages so far that required bindings have rejected or failed on.
    pub fn withheld(&self) -> u64 {
        self.withheld
    }

    fn read_stored(&mut self) -> Result<Option<ReplayBatch>, ToolError> {
        let started = Instant::now();
        let (source, decoder) = (&mut *self.source, &*self.decoder);
        let (mut entries, mut messages, mut decompressed) = (Vec::new(), 0, 0);
        while entries.is_empty() && self.last.is_some_and(|last| self.next <= last) {
            source.release(self.next);
            let read = source.read(self.next, REPLAY_ENTRIES, REPLAY_BYTES)?;
            if read.first().is_none_or(|first| Some(first.position) > self.last) {
                return Ok(None);
            }
            for entry in read {
                if self.last.is_none_or(|last| entry.position > last)
                    || messages >= REPLAY_MESSAGES
                    || decompressed >= REPLAY_DECOMPRESSED_BYTES
                {
                    break;
                }
                self.next = next(entry.position);
                let chunks = match decoder.delivery_metadata(&entry.bytes).chunk {
                    // This chunk was evaluated with its first chunk, or the first chunk precedes the replay.
                    Some(chunk) if !chunk.is_first => continue,
                    chunk => following_chunks(source, decoder, &entry, chunk)?,
                };
                match chunks.decode(decoder, &entry.bytes) {
                    Ok(decoded) if decoded.payload_error().is_none() => {
                        messages += decoded.len();
                        decompressed += decoded.decompressed_bytes();
                        entries.push((entry.position, decoded));
                    }
                    Ok(_) | Err(_) => self.unreadable += u64::from(entry.messages),
                }
            }
        }
        Ok((!entries.is_empty()).then(|| ReplayBatch {
            context: self.context.clone(),
            entries,
            visible: None,
            started,
        }))
    }

    /// Returns the number of messages so far that could not be decoded, such as encrypted ones.
    pub fn unreadable(&self) -> u64 {
        self.unreadable
    }
}

impl ReplayBatch {
    /// Like [`Viewable::view`], as the filters of any subscription and consumer see the messages.
    ///
    /// # Errors
    /// Fails if a schema cannot be read.
    pub fn view_for(
        &self,
        subscription: Option<&str>,
        properties: &Arc<BTreeMap<String, String>>,
        target: &DeliveryTarget,
        fields: &Arc<[Field]>,
        evaluate: &mut dyn FnMut(&Messages<'_>),
    ) -> Result<(), String> {
        let (subscription, properties) = (subscription.map(Arc::from), Arc::clone(properties));
        let context = SubscriptionContext { subscription, properties, ..self.context.clone() };
        let entries = self.entries.iter().map(|(_, decoded)| (&**decoded, target));
        view(&context, entries, fields, &mut |stored| match &self.visible {
            Some(visible) => {
                evaluate(&stored.rewritten(visible.iter().map(|(row, rewrite)| (*row, rewrite))));
            }
            None => evaluate(stored),
        })
    }

    /// Returns all properties of each message. The last value of a repeated name counts.
    pub fn properties(&self) -> impl Iterator<Item = Vec<(&str, &str)>> {
        let mut stored = Vec::from_iter(self.entries.iter().flat_map(|(_, decoded)| decoded.properties()));
        if let Some(visible) = &self.visible {
            stored = visible
                .iter()
                .map(|(row, it)| it.all_properties(stored[*row as usize].iter().copied()))
                .collect();
        }
        stored.into_iter()
    }

    /// Returns the number of a row among the stored messages, of which required bindings may have left some out.
    pub fn stored_row(&self, row: u32) -> u32 {
        self.visible.as_ref().and_then(|visible| visible.get(row as usize)).map_or(row, |(row, _)| *row)
    }

    /// Returns the position of each entry, and the number of its stored messages.
    pub fn entries(&self) -> impl Iterator<Item = (Position, usize)> {
        self.entries.iter().map(|(position, decoded)| (*position, decoded.len()))
    }

    /// Returns the number of messages.
    pub fn messages(&self) -> u64 {
        self.visible.as_ref().map_or_else(|| self.entries().map(|(_, messages)| messages).sum(), Vec::len)
            as u64
    }
}

impl Viewable for ReplayBatch {
    fn bytes(&self) -> usize {
        self.entries.iter().map(|(_, decoded)| decoded.decompressed_bytes()).sum()
    }

    fn view(&self, fields: &Arc<[Field]>, evaluate: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String> {
        let SubscriptionContext { subscription, properties, .. } = &self.context;
        self.view_for(subscription.as_deref(), properties, &DeliveryTarget::default(), fields, evaluate)
    }

    fn location(&self, row: u32) -> MessageLocation {
        let row = self.stored_row(row);
        let lengths =
            self.entries.iter().map(|(_, decoded)| u32::try_from(decoded.len()).unwrap_or(u32::MAX));
        let at = locate_row(lengths, row).map(|(entry, index)| {
            let (position, decoded) = &self.entries[entry];
            (*position, decoded.is_batch().then_some(index))
        });
        message_location(&self.context, at)
    }
}

fn view<'a>(
    context: &'a SubscriptionContext,
    entries: impl Iterator<Item = (&'a dyn DecodedMessages, &'a DeliveryTarget)> + Clone,
    fields: &Arc<[Field]>,
    evaluate: &mut dyn FnMut(&Messages<'_>),
) -> Result<(), String> {
    let schemas = context.schemas_of(fields, entries.clone().map(|(entry, _)| entry))?;
    let mut messages = Messages::new(Arc::clone(fields));
    entries.for_each(|(entry, target)| context.view(entry, target, &schemas, &mut messages));
    context.mark_mislabelled(&mut messages, |_| true)?;
    evaluate(&messages);
    Ok(())
}

/// Maps a row to the index of its entry and its index within that entry.
fn locate_row(lengths: impl Iterator<Item = u32>, row: u32) -> Option<(usize, u32)> {
    let mut remaining = row;
    for (entry, length) in lengths.enumerate() {
        match remaining.checked_sub(length) {
            None => return Some((entry, remaining)),
            Some(rest) => remaining = rest,
        }
    }
    None
}

/// Returns a message's location, with its id in the format of Pulsar clients: ledger, entry, partition and
/// batch index.
fn message_location(context: &SubscriptionContext, at: Option<(Position, Option<u32>)>) -> MessageLocation {
    let subscription = context.subscription.as_deref().map(str::to_owned);
    MessageLocation { topic: context.topic.to_string(), subscription, id: id(&context.topic, at) }
}

fn id(topic: &TopicName, at: Option<(Position, Option<u32>)>) -> String {
    at.map_or_else(|| "?".to_owned(), |(position, index)| position.message_id(topic, index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_maps_to_its_entry() {
        let at = |row| locate_row([1, 3, 0, 2].into_iter(), row);
        let found: Vec<_> = (0..7).map(at).collect();
        let expected =
            [Some((0, 0)), Some((1, 0)), Some((1, 1)), Some((1, 2)), Some((3, 0)), Some((3, 1)), None];
        assert_eq!(found, expected);
    }

    #[test]
    fn id_uses_the_client_format() {
        let position = Position { ledger: 7, entry: 9 };
        let id = |topic: &str, index| id(&TopicName::new(topic).unwrap(), Some((position, index)));
        assert_eq!(id("t", None), "7:9:-1");
        assert_eq!(id("t", Some(3)), "7:9:-1:3");
        assert_eq!(id("t-partition-2", Some(0)), "7:9:2:0");
    }
}
