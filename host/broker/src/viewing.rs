//! Message sources for evaluation outside dispatch: batches for shadow-mode candidates, and replays of stored
//! messages.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use weir_filter::{Asked, Field, Messages, Place, TopicName, Viewable};
use weir_store::Position;

use crate::decoder::OpenedEntry;
use crate::error::BrokerError;
use crate::subscription::{
    Indexes, MAX_READ_BYTES, MAX_READ_ENTRIES, Offered, Properties, Rest, SeekTo, look_for_rest, next,
};
use crate::topic::Core;

/// Maximum entries per replay read.
const REPLAY_ENTRIES: usize = 64;

/// Maximum stored bytes per replay read, except that the first entry is always returned.
const REPLAY_BYTES: usize = 256 * 1024;

/// Message count at which a replay batch ends.
const REPLAY_MESSAGES: usize = 1024;

/// Decompressed size at which a replay batch ends.
const REPLAY_UNPACKED: usize = 8 * 1024 * 1024;

/// The subscription for which messages are evaluated, as filters see it.
#[derive(Clone)]
pub(crate) struct Whose {
    pub topic: Arc<Core>,
    /// `None` for a replay that names no subscription.
    pub subscription: Option<Arc<str>>,
    pub properties: Arc<Properties>,
}

impl Whose {
    /// Appends the messages of an entry to a view.
    pub(crate) fn view<'a>(
        &'a self,
        opened: &'a dyn OpenedEntry,
        offered: &'a Offered,
        messages: &mut Messages<'a>,
    ) {
        let first = messages.len();
        opened.view(&self.topic.name, messages);
        self.offer(first..messages.len(), offered, messages);
    }

    /// Fills in the subscription and the target consumer for some rows of a view.
    pub(crate) fn offer<'a>(&'a self, rows: Range<usize>, offered: &'a Offered, messages: &mut Messages<'a>) {
        messages.fill_offer(
            rows,
            &weir_filter::Offer {
                subscription: self.subscription.as_deref(),
                properties: &self.properties,
                consumer: offered.to.as_ref().map(|(_, who)| (who.name.as_str(), &who.metadata)),
                redelivery_count: offered.redelivery_count,
            },
        );
    }
}

/// An entry in the form in which it was evaluated.
pub(crate) struct Seen {
    pub position: Position,
    pub offered: Offered,
    /// The following chunks that were evaluated with it.
    pub rest: Rest,
    /// The entry, reduced to the evaluated messages.
    pub bytes: Bytes,
    pub shape: Indexes,
    /// The number of messages in `bytes`.
    pub messages: u32,
    pub is_batch: bool,
}

/// An evaluated batch, with the verdicts of those filters that have a shadow-mode candidate.
pub(crate) struct Offer {
    pub asked: Vec<Asked>,
    pub entries: Vec<Seen>,
}

/// The entries of a batch that was evaluated for a subscription.
struct Judged {
    whose: Whose,
    entries: Vec<Seen>,
}

impl Offer {
    /// Submits the batch to the candidates without waiting for them.
    pub(crate) fn make(self, whose: Whose) {
        let judged: Arc<dyn Viewable + Send + Sync> = Arc::new(Judged { whose, entries: self.entries });
        self.asked.into_iter().for_each(|asked| asked.offer(&judged));
    }
}

impl Viewable for Judged {
    fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.bytes.len() + entry.rest.bytes()).sum()
    }

    fn view(&self, fields: &Arc<[Field]>, judge: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String> {
        let decoder = &self.whose.topic.engine.decoder;
        let opened: Result<Vec<_>, _> =
            self.entries.iter().map(|entry| entry.rest.open(&**decoder, &entry.bytes)).collect();
        let opened = opened.map_err(|error| error.to_string())?;
        let missing = opened.iter().find_map(|opened| opened.payload_error());
        if let Some(error) = missing.filter(|_| fields.contains(&Field::Payload)) {
            return Err(error.to_string());
        }
        let offered = self.entries.iter().map(|entry| &entry.offered);
        view(&self.whose, opened.iter().map(|opened| &**opened).zip(offered), fields, judge);
        Ok(())
    }

    fn place(&self, row: u32) -> Place {
        let found = nth(self.entries.iter().map(|entry| entry.messages), row);
        let at = found.map(|(entry, nth)| {
            let Seen { position, shape, is_batch, .. } = &self.entries[entry];
            (*position, is_batch.then(|| shape.original(nth).unwrap_or(nth)))
        });
        place(&self.whose, at)
    }
}

/// A read-only pass over the messages that a topic had stored when the replay began.
pub struct Replay {
    whose: Whose,
    next: Position,
    last: Option<Position>,
    unreadable: u64,
}

/// A batch of decoded messages from a [`Replay`].
pub struct Replayed {
    whose: Whose,
    entries: Vec<(Position, Box<dyn OpenedEntry>)>,
    /// The time at which the read started.
    pub began: Instant,
}

impl Replay {
    pub(crate) async fn begin(whose: Whose, from: SeekTo) -> Result<Self, BrokerError> {
        let last = *whose.topic.last.borrow();
        let next = whose.topic.find(from).await?.map_or(Position { ledger: 0, entry: 0 }, next);
        Ok(Self { whose, next, last, unreadable: 0 })
    }

    /// Reads the next batch, or returns `None` at the end. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn read(&mut self) -> Result<Option<Replayed>, BrokerError> {
        let began = Instant::now();
        let topic = &self.whose.topic;
        let (mut entries, mut messages, mut unpacked) = (Vec::new(), 0, 0);
        while entries.is_empty() && self.last.is_some_and(|last| self.next <= last) {
            let read = topic.log.lend(topic.id, self.next, REPLAY_ENTRIES, REPLAY_BYTES)?;
            if read.is_empty() {
                return Ok(None);
            }
            for entry in read {
                if self.last.is_none_or(|last| entry.position > last)
                    || messages >= REPLAY_MESSAGES
                    || unpacked >= REPLAY_UNPACKED
                {
                    break;
                }
                self.next = next(entry.position);
                let decoder = &*topic.engine.decoder;
                let rest = match decoder.head(&entry.bytes).piece {
                    // This chunk was evaluated with its first chunk, or the first chunk precedes the replay.
                    Some(piece) if !piece.is_first => continue,
                    Some(piece) if !piece.is_last => {
                        let read =
                            |from| Ok(topic.log.lend(topic.id, from, MAX_READ_ENTRIES, MAX_READ_BYTES)?);
                        look_for_rest(decoder, read, &entry, piece.message)?
                    }
                    _ => Rest::None,
                };
                match rest.open(decoder, &entry.bytes) {
                    Ok(opened) if opened.payload_error().is_none() => {
                        messages += opened.len();
                        unpacked += opened.unpacked_bytes();
                        entries.push((entry.position, opened));
                    }
                    Ok(_) | Err(_) => self.unreadable += u64::from(entry.messages),
                }
            }
        }
        Ok((!entries.is_empty()).then(|| Replayed { whose: self.whose.clone(), entries, began }))
    }

    /// Returns the number of messages so far that could not be decoded, such as encrypted ones.
    pub fn unreadable(&self) -> u64 {
        self.unreadable
    }
}

impl Replayed {
    /// Returns the number of messages.
    pub fn messages(&self) -> u64 {
        self.entries.iter().map(|(_, opened)| opened.len() as u64).sum()
    }
}

impl Viewable for Replayed {
    fn bytes(&self) -> usize {
        self.entries.iter().map(|(_, opened)| opened.unpacked_bytes()).sum()
    }

    fn view(&self, fields: &Arc<[Field]>, judge: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String> {
        let offered = Offered::default();
        view(&self.whose, self.entries.iter().map(|(_, opened)| (&**opened, &offered)), fields, judge);
        Ok(())
    }

    fn place(&self, row: u32) -> Place {
        let lengths = self.entries.iter().map(|(_, opened)| u32::try_from(opened.len()).unwrap_or(u32::MAX));
        let at = nth(lengths, row).map(|(entry, nth)| {
            let (position, opened) = &self.entries[entry];
            (*position, opened.is_batch().then_some(nth))
        });
        place(&self.whose, at)
    }
}

fn view<'a>(
    whose: &'a Whose,
    entries: impl Iterator<Item = (&'a dyn OpenedEntry, &'a Offered)>,
    fields: &Arc<[Field]>,
    judge: &mut dyn FnMut(&Messages<'_>),
) {
    let mut messages = Messages::new(Arc::clone(fields));
    entries.for_each(|(entry, offered)| whose.view(entry, offered, &mut messages));
    judge(&messages);
}

/// Maps a row to the index of its entry and its index within that entry.
fn nth(lengths: impl Iterator<Item = u32>, row: u32) -> Option<(usize, u32)> {
    let mut left = row;
    for (entry, length) in lengths.enumerate() {
        match left.checked_sub(length) {
            None => return Some((entry, left)),
            Some(rest) => left = rest,
        }
    }
    None
}

/// Returns a message's location, with its id in the format of Pulsar clients: ledger, entry, partition and
/// batch index.
fn place(whose: &Whose, at: Option<(Position, Option<u32>)>) -> Place {
    let subscription = whose.subscription.as_deref().map(str::to_owned);
    Place { topic: whose.topic.name.to_string(), subscription, id: id(&whose.topic.name, at) }
}

fn id(topic: &TopicName, at: Option<(Position, Option<u32>)>) -> String {
    let partition = topic.partition().map_or(-1, i64::from);
    match at {
        Some((Position { ledger, entry }, None)) => format!("{ledger}:{entry}:{partition}"),
        Some((Position { ledger, entry }, Some(index))) => format!("{ledger}:{entry}:{partition}:{index}"),
        None => "?".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_maps_to_its_entry() {
        let at = |row| nth([1, 3, 0, 2].into_iter(), row);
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
