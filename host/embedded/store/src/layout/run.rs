//! On-disk encoding of a run, the value type of the entries table. A run is a single entry, or consecutive
//! entries of one ledger that were written together.
//!
//! The key is the position of the last entry, so the first key at or after a position belongs to the run that
//! contains it. With one key per entry, stepping between keys is a third of the cost of scanning small
//! messages; a run pays that cost once. A producer that waits for each acknowledgement gets runs of one
//! entry.
//!
//! | Bytes | Field (numbers are little-endian) |
//! | --- | --- |
//! | 1 | Layout: 0 for a single entry, 1 for a run, 2 for a run whose body is in the ledger file |
//! | 4 | Layout 0: the entry's message count. Otherwise: the run's entry count |
//! | 24 | The topic's cumulative entries, messages and bytes before the run |
//! | 8 per entry (not in layout 0) | Index: the run's messages and bytes up to and including this entry |
//! | rest | The body (the bytes that producers sent) or, in layout 2, its location (`file.rs`) |

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

use bytes::Bytes;
use fjall::UserValue;
use weir_types::{Position, StoredEntry};

use super::{Decoder, Extent, FileRecord, decode_entry_key};
use crate::entries::Counts;
use crate::error::StoreError;

/// Size of the fixed fields that precede the index and the body.
pub(crate) const HEADER_BYTES: usize = 1 + 4 + 3 * 8;

/// Maximum size of a run. Reading one entry loads an engine block anyway, and a block is four times as large.
/// A single entry can have any size.
pub(crate) const MAX_RUN_BYTES: usize = 16 * 1024;
/// Maximum size of a run in a ledger file, where a run is the unit of reading and checksumming.
pub(crate) const MAX_FILE_RUN_BYTES: usize = 64 * 1024;

/// Size of one entry's slot in the run index.
const INDEX_BYTES: usize = 4 + 4;

const ENTRY_LAYOUT: u8 = 0;
const RUN_LAYOUT: u8 = 1;
const FILE_LAYOUT: u8 = 2;

/// A run that has not been stored yet.
pub(crate) struct NewRun<'a> {
    /// The topic's cumulative counts before the run.
    before: Counts,
    contents: Counts,
    entries: &'a [(u32, &'a [u8])],
}

impl<'a> NewRun<'a> {
    /// Splits (message count, payload) pairs into runs of at most `max_bytes` bytes, including the index.
    pub(crate) fn split(
        mut before: Counts,
        mut rest: &'a [(u32, &'a [u8])],
        max_bytes: usize,
    ) -> impl Iterator<Item = Self> {
        iter::from_fn(move || {
            let sums = rest.iter().scan(Counts::default(), |sum, (messages, bytes)| {
                *sum = sum.plus(Counts::of_entry(*messages, bytes));
                Some(*sum)
            });
            let fits = |sum: &Counts| {
                sum.entries * INDEX_BYTES as u64 + sum.bytes <= max_bytes as u64
                    && sum.messages <= u32::MAX.into()
            };
            let (last, contents) =
                sums.enumerate().take_while(|(index, sum)| *index == 0 || fits(sum)).last()?;
            let run = Self { before, contents, entries: rest.split_off(..last + 1)? };
            before = before.plus(contents);
            Some(run)
        })
    }

    pub(crate) fn contents(&self) -> Counts {
        self.contents
    }

    /// Encodes the run with an inline body, for the engine.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = self.header(if self.entries.len() == 1 { ENTRY_LAYOUT } else { RUN_LAYOUT });
        self.add_body(&mut value);
        value
    }

    /// Encodes the run as a record at offset `position` of its ledger file. `last` is the position of its
    /// last entry.
    pub(crate) fn record(&self, last: Position, position: u64, follows_sync: bool) -> FileRecord<'a> {
        let mut body = Cow::default();
        match self.entries {
            [(_, payload)] => body = Cow::Borrowed(*payload),
            _ => self.add_body(body.to_mut()),
        }
        FileRecord::new(last, position, follows_sync, self.header(FILE_LAYOUT), body)
    }

    fn header(&self, layout: u8) -> Vec<u8> {
        let (number, indexed) = match layout {
            ENTRY_LAYOUT => (self.contents.messages, &[][..]),
            _ => (self.contents.entries, self.entries),
        };
        let mut header = Vec::with_capacity(HEADER_BYTES + indexed.len() * INDEX_BYTES);
        header.push(layout);
        header.extend_from_slice(&u32::try_from(number).expect("the size of a run is bounded").to_le_bytes());
        header.extend_from_slice(self.before.to_le_bytes().as_flattened());
        let (mut through, mut end) = (0_u32, 0_u32);
        for (messages, bytes) in indexed {
            through += messages;
            end += u32::try_from(bytes.len()).expect("the size of a run is bounded");
            header.extend_from_slice(&through.to_le_bytes());
            header.extend_from_slice(&end.to_le_bytes());
        }
        header
    }

    fn add_body(&self, to: &mut Vec<u8>) {
        to.reserve_exact(self.entries.iter().map(|(_, bytes)| bytes.len()).sum());
        self.entries.iter().for_each(|(_, bytes)| to.extend_from_slice(bytes));
    }
}

/// A stored run. Its index is checked on use, so the methods that read it fail if it is corrupt.
pub(crate) struct Run {
    /// Position of the last entry.
    last: Position,
    /// The topic's cumulative counts before the run, including deleted data.
    before: Counts,
    length: u32,
    /// Message count of a single entry, which has no index.
    messages: u32,
    index: Bytes,
    body: Body,
}

/// The concatenated payloads of a run's entries.
pub(crate) enum Body {
    /// Stored in the engine.
    Inline(Bytes),
    /// Stored in the ledger file.
    InFile(Extent),
}

/// An entry that borrows from the body of its run.
pub(crate) struct RunEntry<'a> {
    pub(crate) position: Position,
    messages: u32,
    run: &'a Bytes,
    range: Range<usize>,
}

/// Iterator over the remaining entries of a run. If the index is corrupt, it yields one error and ends.
pub(crate) struct RunEntries<'a> {
    run: &'a Run,
    body: &'a Bytes,
    /// Number of entries already consumed.
    consumed: u32,
    /// Messages and bytes in the consumed entries.
    before: (u32, usize),
}

/// Summary of skipped entries.
pub(crate) struct SkippedEntries {
    pub(crate) count: usize,
    /// Their total size in bytes.
    pub(crate) bytes: usize,
    /// Position of the last one.
    pub(crate) position: Position,
}

impl RunEntry<'_> {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.run[self.range.clone()]
    }

    /// Converts the entry without copying, as returned by
    /// [`EntryLog::read_shared`](crate::EntryLog::read_shared).
    pub(crate) fn into_shared(self) -> StoredEntry {
        let Self { position, messages, run, range } = self;
        StoredEntry { position, messages, bytes: run.slice(range) }
    }
}

impl Body {
    fn len(&self) -> usize {
        match self {
            Self::Inline(bytes) => bytes.len(),
            Self::InFile(extent) => extent.length as usize,
        }
    }
}

impl Run {
    /// Reads an item of the entries table.
    pub(crate) fn read(item: fjall::Guard) -> Result<Self, StoreError> {
        let (key, value) = item.into_inner()?;
        Self::decode(&key, value)
    }

    /// Fails if the value was not encoded by a [`NewRun`].
    pub(crate) fn decode(key: &[u8], value: UserValue) -> Result<Self, StoreError> {
        let last = decode_entry_key(key)?;
        let value = Bytes::from(value);
        let mut input = Decoder(&value);
        let (layout, number, before) = (input.u8()?, input.u32_le()?, input.counts()?);
        let mut rest = value.slice(HEADER_BYTES..);
        let run = |length, index, body| Self { last, before, length, messages: number, index, body };
        match layout {
            ENTRY_LAYOUT => Ok(run(1, Bytes::new(), Body::Inline(rest))),
            RUN_LAYOUT | FILE_LAYOUT => {
                let index = (number as usize).checked_mul(INDEX_BYTES);
                let index = rest.split_to(index.filter(|index| *index <= rest.len()).ok_or_else(damaged)?);
                let body = if layout == RUN_LAYOUT {
                    Body::Inline(rest)
                } else {
                    Body::InFile(Extent::decode(&rest)?)
                };
                let run = run(number, index, body);
                let is_valid = (1..=last.entry.saturating_add(1)).contains(&number.into())
                    && run.through(number)?.1 == run.body.len();
                if is_valid { Ok(run) } else { Err(damaged()) }
            }
            _ => Err(StoreError::damaged("an entry has an unknown layout")),
        }
    }

    /// Returns whether `header` has the layout byte of a run in a ledger file and the length that its entry
    /// count implies.
    pub(crate) fn may_be_file_header(header: &[u8]) -> bool {
        let [FILE_LAYOUT, a, b, c, d, ..] = *header else { return false };
        header.len() == HEADER_BYTES + u32::from_le_bytes([a, b, c, d]) as usize * INDEX_BYTES + Extent::BYTES
    }

    pub(crate) fn body(&self) -> &Body {
        &self.body
    }

    pub(crate) fn first(&self) -> Position {
        Position { entry: self.last.entry - u64::from(self.length - 1), ..self.last }
    }

    /// Returns the topic's cumulative counts before the entry at `at`. An earlier position gives the counts
    /// before the run.
    pub(crate) fn before(&self, at: Position) -> Result<Counts, StoreError> {
        self.totals(self.entries_before(at))
    }

    /// Returns the topic's cumulative counts including the run's last entry.
    pub(crate) fn after(&self) -> Result<Counts, StoreError> {
        self.totals(self.length)
    }

    /// Iterates over the entries starting at `from`, given the run's body.
    pub(crate) fn entries<'a>(
        &'a self,
        body: &'a Bytes,
        from: Position,
    ) -> Result<RunEntries<'a>, StoreError> {
        let consumed = self.entries_before(from);
        Ok(RunEntries { run: self, body, consumed, before: self.through(consumed)? })
    }

    /// Returns the number of the run's entries that precede `at`.
    fn entries_before(&self, at: Position) -> u32 {
        let first = self.first();
        let before = if at.ledger == first.ledger { at.entry.saturating_sub(first.entry) } else { 0 };
        u32::try_from(before).map_or(self.length, |before| before.min(self.length))
    }

    fn totals(&self, count: u32) -> Result<Counts, StoreError> {
        let (messages, bytes) = self.through(count)?;
        let totals = Counts { entries: count.into(), messages: messages.into(), bytes: bytes as u64 };
        self.before.checked_plus(totals).ok_or_else(damaged)
    }

    /// Returns the messages and bytes in the first `count` entries.
    fn through(&self, count: u32) -> Result<(u32, usize), StoreError> {
        let Some(before) = (count as usize).checked_sub(1) else { return Ok((0, 0)) };
        if self.index.is_empty() {
            return Ok((self.messages, self.body.len()));
        }
        let mut input = Decoder(self.index.get(before * INDEX_BYTES..).ok_or_else(damaged)?);
        Ok((input.u32_le()?, input.u32_le()? as usize))
    }
}

impl<'a> RunEntries<'a> {
    /// Returns the concatenated payloads of the remaining entries.
    pub(crate) fn bytes(&self) -> &'a [u8] {
        self.body.get(self.before.1..).unwrap_or_default()
    }

    /// Skips up to `max_entries` entries that end at or before offset `end` of [`bytes`](Self::bytes). Stops
    /// early if the index is corrupt.
    pub(crate) fn skip_until(&mut self, end: usize, max_entries: usize) -> Option<SkippedEntries> {
        let (first, start) = (self.consumed, self.before.1);
        while self.consumed < self.run.length
            && ((self.consumed - first) as usize) < max_entries
            && let Ok(through) = self.run.through(self.consumed + 1)
            && (self.before.1..=start.saturating_add(end)).contains(&through.1)
        {
            (self.consumed, self.before) = (self.consumed + 1, through);
        }
        let count = (self.consumed - first) as usize;
        if count == 0 {
            return None;
        }
        let (last, remaining) = (self.run.last, self.run.length - self.consumed);
        let position = Position { entry: last.entry - u64::from(remaining), ..last };
        Some(SkippedEntries { count, bytes: self.before.1 - start, position })
    }

    fn decode_next(&mut self) -> Result<RunEntry<'a>, StoreError> {
        let ((before, start), (through, end)) = (self.before, self.run.through(self.consumed + 1)?);
        let messages = through.checked_sub(before).ok_or_else(damaged)?;
        let range = (start <= end && end <= self.body.len()).then_some(start..end);
        let range = range.ok_or_else(damaged)?;
        let first = self.run.first();
        let position = Position { entry: first.entry + u64::from(self.consumed), ..first };
        (self.consumed, self.before) = (self.consumed + 1, (through, end));
        Ok(RunEntry { position, messages, run: self.body, range })
    }
}

impl<'a> Iterator for RunEntries<'a> {
    type Item = Result<RunEntry<'a>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.consumed == self.run.length {
            return None;
        }
        let entry = self.decode_next();
        if entry.is_err() {
            self.consumed = self.run.length;
        }
        Some(entry)
    }
}

fn damaged() -> StoreError {
    StoreError::damaged("a run of entries does not match its index")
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
        fn run_round_trips(
            sizes in proptest::collection::vec((0_u32..9, 0_usize..40), 1..30),
            first in 0_u64..5,
            from in 0_u64..40,
            (end, max_entries) in (0_usize..400, 0_usize..30),
            in_file: bool,
        ) {
            let entries: Vec<(u32, Vec<u8>)> =
                sizes.iter().zip(0_u8..).map(|((messages, size), number)| (*messages, vec![number; *size])).collect();
            let borrowed: Vec<(u32, &[u8])> = entries.iter().map(|(messages, bytes)| (*messages, &bytes[..])).collect();
            let new = NewRun::split(BEFORE, &borrowed, MAX_RUN_BYTES).next().unwrap();
            let last = position(first + entries.len() as u64 - 1);
            let record = new.record(last, 0, false);
            let value = if in_file { record.header().to_vec() } else { new.encode() };
            let run = Run::decode(&entry_key(TopicId(1), last), value.into()).unwrap();
            let body = &match run.body() {
                Body::Inline(body) => body.clone(),
                Body::InFile(extent) => Bytes::from(record.parts().concat()).slice(extent.position as usize..),
            };
            prop_assert_eq!(run.first(), position(first));

            let skipped = usize::try_from(from.saturating_sub(first)).unwrap().min(entries.len());
            let decoded: Vec<StoredEntry> =
                run.entries(body, position(from)).unwrap().map(|entry| entry.unwrap().into_shared()).collect();
            let expected = (first..).zip(&entries).skip(skipped).map(|(at, (messages, bytes))| {
                StoredEntry { position: position(at), messages: *messages, bytes: bytes.clone().into() }
            });
            prop_assert_eq!(&decoded, &expected.collect::<Vec<_>>());
            let mut rest = run.entries(body, position(from)).unwrap();
            let ends: Vec<usize> = decoded.iter().scan(0, |end, entry| {
                *end += entry.bytes.len();
                Some(*end)
            }).collect();
            let skipped_entries = rest.skip_until(end, max_entries);
            let number = ends.iter().take(max_entries).take_while(|own| **own <= end).count();
            let expected = number.checked_sub(1).map(|last| (number, ends[last], decoded[last].position));
            prop_assert_eq!(skipped_entries.map(|skipped_entries| (skipped_entries.count, skipped_entries.bytes, skipped_entries.position)), expected);
            prop_assert_eq!(rest.next().map(|entry| entry.unwrap().into_shared()), decoded.get(number).cloned());
            let totals = |entries: &[(u32, Vec<u8>)]| BEFORE.plus(Counts {
                entries: entries.len() as u64,
                messages: entries.iter().map(|(messages, _)| u64::from(*messages)).sum(),
                bytes: entries.iter().map(|(_, bytes)| bytes.len() as u64).sum(),
            });
            prop_assert_eq!(run.before(position(from)).unwrap(), totals(&entries[..skipped]));
            prop_assert_eq!(run.after().unwrap(), totals(&entries));
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(
            layout in 0_u8..4, length in 0_u8..4, before in prop::sample::select(vec![0, u8::MAX]),
            rest in proptest::collection::vec(0_u8..6, 0..80), last in 0_u64..4,
        ) {
            let value = [&[layout, length, 0, 0, 0][..], &[before; 24], &rest].concat().into();
            if let Ok(run) = Run::decode(&entry_key(TopicId(1), position(last)), value) {
                prop_assert!(run.first() <= position(last));
                let body = &Bytes::from(rest);
                let _ = run.entries(body, position(0)).map(|entries| entries.for_each(drop));
                let _ = run.entries(body, position(0)).map(|mut entries| entries.skip_until(50, 2).is_some());
                prop_assert!(run.after().is_ok() || before > 0);
            }
        }
    }

    #[test]
    fn runs_are_split_at_the_size_limit_but_single_entries_are_not() {
        let (long, short) = (vec![0; MAX_RUN_BYTES + 1], vec![0; MAX_RUN_BYTES / 2]);
        let lengths = |entries: &[(u32, &[u8])]| -> Vec<u64> {
            NewRun::split(BEFORE, entries, MAX_RUN_BYTES).map(|run| run.contents().entries).collect()
        };
        assert_eq!(lengths(&[(1, &long), (1, &[])]), [1, 1]);
        assert_eq!(lengths(&[(u32::MAX, &short), (1, &[])]), [1, 1], "the message count would overflow");
        assert_eq!(lengths(&[(1, &short), (1, &short), (1, &[])]), [1, 2]);
    }
}
