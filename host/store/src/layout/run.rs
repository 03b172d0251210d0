//! What lies under one key of the table of entries: a run of entries that follow each other in a ledger and were written
//! together, or one alone.
//!
//! The key is the position of the last of them, so the first key at or behind a position is that of the run it is in.
//! Passing from key to key was a third of the work of a scan over small messages: a run costs it once. Who sends one by one
//! and waits for each gets runs of one.
//!
//! | bytes, numbers little-endian | |
//! | --- | --- |
//! | 1 | layout: 0 for one entry, 1 for a run, 2 for a run whose body lies in its ledger's file |
//! | 4 | the entry's messages; of a run, how many entries it has |
//! | 24 | entries, messages and bytes that the topic took before it |
//! | 8 for each entry of a run | the run's messages, and its bytes, up to and with this entry |
//! | the rest | its body, which is what producers sent; or where that lies (`file.rs`) |

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

use bytes::Bytes;
use fjall::UserValue;

use super::{Extent, Input, Record, decode_entry_key};
use crate::entries::{Counts, Position, StoredEntry};
use crate::store::StoreError;

/// What stands before what producers sent, but for a run's index.
pub(crate) const HEADER_BYTES: usize = 1 + 4 + 3 * 8;

/// A run ends before it is longer: whoever reads one entry of it reads a block of the engine's anyway, which is four times
/// as large. An entry alone may have any length.
pub(crate) const RUN_BYTES: usize = 16 * 1024;
/// The same in a file, where a run is what is read and checked at a time.
pub(crate) const FILED_RUN_BYTES: usize = 64 * 1024;

/// What a run's index has for each entry.
const INDEX_BYTES: usize = 4 + 4;

const ENTRY_LAYOUT: u8 = 0;
const RUN_LAYOUT: u8 = 1;
const FILED_LAYOUT: u8 = 2;

/// A run that is to be stored.
pub(crate) struct NewRun<'a> {
    /// What the topic took before it.
    before: Counts,
    holds: Counts,
    entries: &'a [(u32, &'a [u8])],
}

impl<'a> NewRun<'a> {
    /// Entries, each with its number of messages, as runs of at most so many bytes, index included.
    pub(crate) fn split(
        mut before: Counts,
        mut rest: &'a [(u32, &'a [u8])],
        most: usize,
    ) -> impl Iterator<Item = Self> {
        iter::from_fn(move || {
            let sums = rest.iter().scan(Counts::default(), |sum, (messages, bytes)| {
                *sum =
                    sum.plus(Counts { entries: 1, messages: (*messages).into(), bytes: bytes.len() as u64 });
                Some(*sum)
            });
            let fits = |sum: &Counts| {
                sum.entries * INDEX_BYTES as u64 + sum.bytes <= most as u64 && sum.messages <= u32::MAX.into()
            };
            let (last, holds) = sums.enumerate().take_while(|(nth, sum)| *nth == 0 || fits(sum)).last()?;
            let run = Self { before, holds, entries: rest.split_off(..last + 1)? };
            before = before.plus(holds);
            Some(run)
        })
    }

    pub(crate) fn holds(&self) -> Counts {
        self.holds
    }

    /// All of it, for the engine.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = self.head(if self.entries.len() == 1 { ENTRY_LAYOUT } else { RUN_LAYOUT });
        self.add_body(&mut value);
        value
    }

    /// It at a position of its ledger's file; `last` is where its last entry lies.
    pub(crate) fn record(&self, last: Position, position: u64, follows_sync: bool) -> Record<'a> {
        let mut body = Cow::default();
        match self.entries {
            [(_, alone)] => body = Cow::Borrowed(*alone),
            _ => self.add_body(body.to_mut()),
        }
        Record::new(last, position, follows_sync, self.head(FILED_LAYOUT), body)
    }

    fn head(&self, layout: u8) -> Vec<u8> {
        let (number, indexed) = match layout {
            ENTRY_LAYOUT => (self.holds.messages, &[][..]),
            _ => (self.holds.entries, self.entries),
        };
        let mut head = Vec::with_capacity(HEADER_BYTES + indexed.len() * INDEX_BYTES);
        head.push(layout);
        head.extend_from_slice(&u32::try_from(number).expect("a run is short").to_le_bytes());
        head.extend_from_slice(&self.before.entries.to_le_bytes());
        head.extend_from_slice(&self.before.messages.to_le_bytes());
        head.extend_from_slice(&self.before.bytes.to_le_bytes());
        let (mut through, mut end) = (0_u32, 0_u32);
        for (messages, bytes) in indexed {
            through += messages;
            end += u32::try_from(bytes.len()).expect("a run is short");
            head.extend_from_slice(&through.to_le_bytes());
            head.extend_from_slice(&end.to_le_bytes());
        }
        head
    }

    fn add_body(&self, to: &mut Vec<u8>) {
        to.reserve_exact(self.entries.iter().map(|(_, bytes)| bytes.len()).sum());
        self.entries.iter().for_each(|(_, bytes)| to.extend_from_slice(bytes));
    }
}

/// A run as it was stored.
pub(crate) struct Run {
    /// Where its last entry lies.
    last: Position,
    /// What the topic took before it since it was made, whatever has been deleted since.
    before: Counts,
    /// How many entries it has.
    length: u32,
    /// The messages of an entry alone, which has no index.
    messages: u32,
    index: Bytes,
    body: Body,
}

/// What producers sent of a run's entries, one behind the other.
pub(crate) enum Body {
    /// The engine has it.
    Here(Bytes),
    /// It lies in the ledger's file.
    Filed(Extent),
}

/// An entry of a run, where it lies.
pub(crate) struct Entry<'a> {
    pub(crate) position: Position,
    messages: u32,
    run: &'a Bytes,
    range: Range<usize>,
}

/// Those entries of a run that are still to come, in order; an error where its index is damaged, and nothing behind it.
pub(crate) struct Entries<'a> {
    run: &'a Run,
    body: &'a Bytes,
    /// How many of its entries came before.
    number: u32,
    /// The messages and the bytes of those.
    before: (u32, usize),
}

/// Entries that were passed over.
pub(crate) struct Passed {
    /// How many.
    pub(crate) number: usize,
    /// The bytes of all of them.
    pub(crate) bytes: usize,
    /// Where the last one lies.
    pub(crate) position: Position,
}

impl Entry<'_> {
    /// The producer's.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.run[self.range.clone()]
    }

    /// It, as [`EntryLog::lend`](crate::EntryLog::lend) gives it.
    pub(crate) fn lend(self) -> StoredEntry {
        let Self { position, messages, run, range } = self;
        StoredEntry { position, messages, bytes: run.slice(range) }
    }
}

impl Body {
    fn len(&self) -> usize {
        match self {
            Self::Here(bytes) => bytes.len(),
            Self::Filed(extent) => extent.length as usize,
        }
    }
}

impl Run {
    /// # Errors
    /// When it is not what a [`NewRun`] made.
    pub(crate) fn decode(key: &[u8], value: UserValue) -> Result<Self, StoreError> {
        let last = decode_entry_key(key)?;
        let value = Bytes::from(value);
        let mut input = Input(&value);
        let (layout, number) = (input.u8()?, u32::from_le_bytes(input.take()?));
        let before = Counts { entries: input.u64_le()?, messages: input.u64_le()?, bytes: input.u64_le()? };
        let mut rest = value.slice(HEADER_BYTES..);
        let run = |length, index, body| Self { last, before, length, messages: number, index, body };
        match layout {
            ENTRY_LAYOUT => Ok(run(1, Bytes::new(), Body::Here(rest))),
            RUN_LAYOUT | FILED_LAYOUT => {
                let index = (number as usize).checked_mul(INDEX_BYTES);
                let index = rest.split_to(index.filter(|index| *index <= rest.len()).ok_or_else(damaged)?);
                let body =
                    if layout == RUN_LAYOUT { Body::Here(rest) } else { Body::Filed(Extent::decode(&rest)?) };
                let run = run(number, index, body);
                let is_whole = (1..=last.entry.saturating_add(1)).contains(&number.into())
                    && run.through(number)?.1 == run.body.len();
                if is_whole { Ok(run) } else { Err(damaged()) }
            }
            _ => Err(StoreError::damaged("an entry begins with an unknown layout")),
        }
    }

    /// Whether these bytes begin as the head of a run in a file, and are as long as they say.
    pub(crate) fn may_be_filed(head: &[u8]) -> bool {
        let [FILED_LAYOUT, a, b, c, d, ..] = *head else { return false };
        head.len() == HEADER_BYTES + u32::from_le_bytes([a, b, c, d]) as usize * INDEX_BYTES + Extent::BYTES
    }

    pub(crate) fn body(&self) -> &Body {
        &self.body
    }

    /// Where its first entry lies.
    pub(crate) fn first(&self) -> Position {
        Position { entry: self.last.entry - u64::from(self.length - 1), ..self.last }
    }

    /// What the topic had taken before one of its entries; before its first for a position that comes earlier.
    ///
    /// # Errors
    /// When its index is damaged.
    pub(crate) fn before(&self, at: Position) -> Result<Counts, StoreError> {
        self.taken(self.number_of(at))
    }

    /// What the topic had taken with its last entry.
    ///
    /// # Errors
    /// When its index is damaged.
    pub(crate) fn after(&self) -> Result<Counts, StoreError> {
        self.taken(self.length)
    }

    /// Its entries from a position on, given the bytes of its body.
    ///
    /// # Errors
    /// When its index is damaged.
    pub(crate) fn entries<'a>(&'a self, body: &'a Bytes, from: Position) -> Result<Entries<'a>, StoreError> {
        let number = self.number_of(from);
        Ok(Entries { run: self, body, number, before: self.through(number)? })
    }

    /// How many of its entries lie before a position.
    fn number_of(&self, at: Position) -> u32 {
        let first = self.first();
        let before = if at.ledger == first.ledger { at.entry.saturating_sub(first.entry) } else { 0 };
        u32::try_from(before).map_or(self.length, |before| before.min(self.length))
    }

    fn taken(&self, number: u32) -> Result<Counts, StoreError> {
        let (messages, bytes) = self.through(number)?;
        let taken = Counts { entries: number.into(), messages: messages.into(), bytes: bytes as u64 };
        self.before.checked_plus(taken).ok_or_else(damaged)
    }

    /// The messages and the bytes of so many of its first entries.
    fn through(&self, number: u32) -> Result<(u32, usize), StoreError> {
        let Some(before) = (number as usize).checked_sub(1) else { return Ok((0, 0)) };
        if self.index.is_empty() {
            return Ok((self.messages, self.body.len()));
        }
        let mut input = Input(self.index.get(before * INDEX_BYTES..).ok_or_else(damaged)?);
        Ok((u32::from_le_bytes(input.take()?), u32::from_le_bytes(input.take()?) as usize))
    }
}

impl<'a> Entries<'a> {
    /// What producers sent, one entry's behind that of the other.
    pub(crate) fn bytes(&self) -> &'a [u8] {
        self.body.get(self.before.1..).unwrap_or_default()
    }

    /// Passes over those that lie before a place in these bytes, `most` at most, and ends where the index is damaged.
    pub(crate) fn pass_over(&mut self, end: usize, most: usize) -> Option<Passed> {
        let (first, start) = (self.number, self.before.1);
        while self.number < self.run.length
            && ((self.number - first) as usize) < most
            && let Ok(through) = self.run.through(self.number + 1)
            && (self.before.1..=start.saturating_add(end)).contains(&through.1)
        {
            (self.number, self.before) = (self.number + 1, through);
        }
        let number = (self.number - first) as usize;
        if number == 0 {
            return None;
        }
        let (last, left) = (self.run.last, self.run.length - self.number);
        let position = Position { entry: last.entry - u64::from(left), ..last };
        Some(Passed { number, bytes: self.before.1 - start, position })
    }

    fn take(&mut self) -> Result<Entry<'a>, StoreError> {
        let ((before, start), (through, end)) = (self.before, self.run.through(self.number + 1)?);
        let messages = through.checked_sub(before).ok_or_else(damaged)?;
        let range = Some(start..end).filter(|_| start <= end && end <= self.body.len());
        let range = range.ok_or_else(damaged)?;
        let first = self.run.first();
        let position = Position { entry: first.entry + u64::from(self.number), ..first };
        (self.number, self.before) = (self.number + 1, (through, end));
        Ok(Entry { position, messages, run: self.body, range })
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.number == self.run.length {
            return None;
        }
        let taken = self.take();
        if taken.is_err() {
            self.number = self.run.length;
        }
        Some(taken)
    }
}

fn damaged() -> StoreError {
    StoreError::damaged("a run of entries is not what its index says")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::entries::TopicId;
    use crate::layout::entry_key;

    const BEFORE: Counts = Counts { entries: 7, messages: 70, bytes: 700 };

    fn position(entry: u64) -> Position {
        Position { ledger: 3, entry }
    }

    proptest! {
        #[test]
        fn a_run_gives_back_what_it_took(
            sizes in proptest::collection::vec((0_u32..9, 0_usize..40), 1..30),
            first in 0_u64..5,
            from in 0_u64..40,
            (end, most) in (0_usize..400, 0_usize..30),
            is_filed: bool,
        ) {
            let entries: Vec<(u32, Vec<u8>)> =
                sizes.iter().zip(0_u8..).map(|((messages, size), number)| (*messages, vec![number; *size])).collect();
            let given: Vec<(u32, &[u8])> = entries.iter().map(|(messages, bytes)| (*messages, &bytes[..])).collect();
            let new = NewRun::split(BEFORE, &given, RUN_BYTES).next().unwrap();
            let last = position(first + entries.len() as u64 - 1);
            let record = new.record(last, 0, false);
            let value = if is_filed { record.head().to_vec() } else { new.encode() };
            let run = Run::decode(&entry_key(TopicId(1), last), value.into()).unwrap();
            let body = &match run.body() {
                Body::Here(body) => body.clone(),
                Body::Filed(extent) => Bytes::from(record.parts().concat()).slice(extent.position as usize..),
            };
            prop_assert_eq!(run.first(), position(first));

            let skipped = usize::try_from(from.saturating_sub(first)).unwrap().min(entries.len());
            let kept: Vec<StoredEntry> =
                run.entries(body, position(from)).unwrap().map(|entry| entry.unwrap().lend()).collect();
            let expected = (first..).zip(&entries).skip(skipped).map(|(at, (messages, bytes))| {
                StoredEntry { position: position(at), messages: *messages, bytes: bytes.clone().into() }
            });
            prop_assert_eq!(&kept, &expected.collect::<Vec<_>>());
            let mut rest = run.entries(body, position(from)).unwrap();
            let ends: Vec<usize> = kept.iter().scan(0, |end, entry| {
                *end += entry.bytes.len();
                Some(*end)
            }).collect();
            let passed = rest.pass_over(end, most);
            let number = ends.iter().take(most).take_while(|own| **own <= end).count();
            let expected = number.checked_sub(1).map(|last| (number, ends[last], kept[last].position));
            prop_assert_eq!(passed.map(|passed| (passed.number, passed.bytes, passed.position)), expected);
            prop_assert_eq!(rest.next().map(|entry| entry.unwrap().lend()), kept.get(number).cloned());
            let taken = |entries: &[(u32, Vec<u8>)]| BEFORE.plus(Counts {
                entries: entries.len() as u64,
                messages: entries.iter().map(|(messages, _)| u64::from(*messages)).sum(),
                bytes: entries.iter().map(|(_, bytes)| bytes.len() as u64).sum(),
            });
            prop_assert_eq!(run.before(position(from)).unwrap(), taken(&entries[..skipped]));
            prop_assert_eq!(run.after().unwrap(), taken(&entries));
        }

        #[test]
        fn any_bytes_are_a_run_or_an_error(
            layout in 0_u8..4, length in 0_u8..4, before in prop::sample::select(vec![0, u8::MAX]),
            rest in proptest::collection::vec(0_u8..6, 0..80), last in 0_u64..4,
        ) {
            let value = [&[layout, length, 0, 0, 0][..], &[before; 24], &rest].concat().into();
            if let Ok(run) = Run::decode(&entry_key(TopicId(1), position(last)), value) {
                prop_assert!(run.first() <= position(last));
                let body = &Bytes::from(rest);
                let _ = run.entries(body, position(0)).map(|entries| entries.for_each(drop));
                let _ = run.entries(body, position(0)).map(|mut entries| entries.pass_over(50, 2).is_some());
                prop_assert!(run.after().is_ok() || before > 0);
            }
        }
    }

    #[test]
    fn a_run_ends_before_it_is_long_and_an_entry_alone_may_be() {
        let (long, short) = (vec![0; RUN_BYTES + 1], vec![0; RUN_BYTES / 2]);
        let lengths = |entries: &[(u32, &[u8])]| -> Vec<u64> {
            NewRun::split(BEFORE, entries, RUN_BYTES).map(|run| run.holds().entries).collect()
        };
        assert_eq!(lengths(&[(1, &long), (1, &[])]), [1, 1]);
        assert_eq!(lengths(&[(u32::MAX, &short), (1, &[])]), [1, 1], "its messages could not be counted");
        assert_eq!(lengths(&[(1, &short), (1, &short), (1, &[])]), [1, 2]);
    }
}
