//! Entries whose messages can be viewed at any time: for candidates that judge beside, and for replays.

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

/// What one read of a replay takes, at most: entries …
const REPLAY_ENTRIES: usize = 64;

/// … bytes, after the first entry …
const REPLAY_BYTES: usize = 256 * 1024;

/// … messages, after the first entry …
const REPLAY_MESSAGES: usize = 1024;

/// … and bytes unpacked.
const REPLAY_UNPACKED: usize = 8 * 1024 * 1024;

/// For which subscription messages are judged, as filters may know it.
#[derive(Clone)]
pub(crate) struct Whose {
    pub topic: Arc<Core>,
    /// None where somebody asks what a filter would say, and names none.
    pub subscription: Option<Arc<str>>,
    pub properties: Arc<Properties>,
}

impl Whose {
    /// Appends the messages of an entry.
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

    /// Says of some rows of a view to whom they are offered.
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

/// An entry of a batch that was judged, as it was judged.
pub(crate) struct Seen {
    pub position: Position,
    pub offered: Offered,
    /// What was judged with it.
    pub rest: Rest,
    /// Cut to the messages that were judged.
    pub bytes: Bytes,
    pub shape: Indexes,
    /// How many messages it has, so cut.
    pub messages: u32,
    pub is_batch: bool,
}

/// What the filters of a batch said that have a candidate, and its entries.
pub(crate) struct Offer {
    pub asked: Vec<Asked>,
    pub entries: Vec<Seen>,
}

/// A batch that was judged for a subscription.
struct Judged {
    whose: Whose,
    entries: Vec<Seen>,
}

impl Offer {
    /// Hands the batch to the candidates, and waits for none of them.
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

/// The messages of a topic that were stored before this was made, from some position on: to be looked at, and
/// nothing else.
pub struct Replay {
    whose: Whose,
    next: Position,
    last: Option<Position>,
    unreadable: u64,
}

/// Some messages of a [`Replay`], opened.
pub struct Replayed {
    whose: Whose,
    entries: Vec<(Position, Box<dyn OpenedEntry>)>,
    /// When reading them began.
    pub began: Instant,
}

impl Replay {
    pub(crate) async fn begin(whose: Whose, from: SeekTo) -> Result<Self, BrokerError> {
        let last = *whose.topic.last.borrow();
        let next = whose.topic.find(from).await?.map_or(Position { ledger: 0, entry: 0 }, next);
        Ok(Self { whose, next, last, unreadable: 0 })
    }

    /// The next messages; `None` at the end. Blocks on the disk.
    ///
    /// # Errors
    /// When the disk cannot be read.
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
                    // It was judged with the first one, or that lies before the beginning.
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

    /// Messages that could not be opened so far: encrypted ones, for instance.
    pub fn unreadable(&self) -> u64 {
        self.unreadable
    }
}

impl Replayed {
    /// How many messages there are.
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

/// In which entry a row lies, and where in it.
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

/// As Pulsar's clients write an id: ledger, entry, partition, and the index in a batch.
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
    fn a_row_lies_in_its_entry() {
        let at = |row| nth([1, 3, 0, 2].into_iter(), row);
        let found: Vec<_> = (0..7).map(at).collect();
        let expected =
            [Some((0, 0)), Some((1, 0)), Some((1, 1)), Some((1, 2)), Some((3, 0)), Some((3, 1)), None];
        assert_eq!(found, expected);
    }

    #[test]
    fn an_id_is_written_as_clients_write_it() {
        let position = Position { ledger: 7, entry: 9 };
        let id = |topic: &str, index| id(&TopicName::new(topic).unwrap(), Some((position, index)));
        assert_eq!(id("t", None), "7:9:-1");
        assert_eq!(id("t", Some(3)), "7:9:-1:3");
        assert_eq!(id("t-partition-2", Some(0)), "7:9:2:0");
    }
}
