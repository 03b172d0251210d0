//! A ledger's file: one record for each run, one behind the other; and the marks of a file that is being written.
//!
//! | bytes of a record, numbers little-endian | |
//! | --- | --- |
//! | 1 | 1 if all before it was synced when it was written, else 0 |
//! | 8 | the number of the run's last entry |
//! | 4 | the length of its head |
//! | 8 | XXH3 of its ledger's number, that of its last entry, and its head |
//! | so many | its head, as the engine has it (`run.rs`), which ends with the [`Extent`] of its body |
//! | the rest | its body: what producers sent |

use std::borrow::Cow;

use fjall::{Keyspace, OwnedWriteBatch};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{FILED_RUN_BYTES, HEADER_BYTES, Input, decode_ledger_key, decode_topic_key, ledger_key};
use crate::entries::Position;
use crate::files::LedgerId;
use crate::store::StoreError;

/// Where a run's body lies in its ledger's file, and its XXH3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Extent {
    pub(crate) position: u64,
    pub(crate) length: u32,
    checksum: u64,
}

/// A run as it is written to a file.
pub(crate) struct Record<'a> {
    frame: Vec<u8>,
    head: Vec<u8>,
    body: Cow<'a, [u8]>,
    extent: Extent,
}

/// What a record begins with.
pub(crate) struct Frame {
    pub(crate) follows_sync: bool,
    /// The number of the run's last entry.
    pub(crate) last: u64,
    head_bytes: u32,
    checksum: u64,
}

/// How far the engine knows a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Written {
    /// Behind its last record.
    pub(crate) position: u64,
    /// Behind that record's last entry.
    pub(crate) entry: u64,
}

/// The table of marks: topic, ledger and one of the two bytes below → numbers. Each kind has a key of its own, as each is
/// moved on by another thread.
pub(crate) struct Marks;

const WRITTEN: u8 = 0;
const SYNCED: u8 = 1;

impl Extent {
    pub(super) const BYTES: usize = 8 + 4 + 8;

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut input = Input(bytes);
        let (position, length) = (input.u64_le()?, u32::from_le_bytes(input.take()?));
        let extent = Self { position, length, checksum: input.u64_le()? };
        if input.0.is_empty() { Ok(extent) } else { Err(StoreError::damaged("a run's head ends too late")) }
    }

    /// The position behind it.
    pub(crate) fn end(&self) -> u64 {
        self.position.saturating_add(self.length.into())
    }

    /// Whether these are the bytes that were written there.
    pub(crate) fn is_of(&self, body: &[u8]) -> bool {
        xxh3_64(body) == self.checksum
    }
}

impl<'a> Record<'a> {
    /// The record at a position of its file; `head` lacks its extent.
    pub(super) fn new(
        last: Position,
        position: u64,
        follows_sync: bool,
        mut head: Vec<u8>,
        body: Cow<'a, [u8]>,
    ) -> Self {
        let short = |length| u32::try_from(length).expect("longer entries are refused");
        let position = position + (Frame::BYTES + head.len() + Extent::BYTES) as u64;
        let extent = Extent { position, length: short(body.len()), checksum: xxh3_64(&body) };
        head.extend_from_slice(&extent.position.to_le_bytes());
        head.extend_from_slice(&extent.length.to_le_bytes());
        head.extend_from_slice(&extent.checksum.to_le_bytes());
        let (head_bytes, checksum) = (short(head.len()).to_le_bytes(), checksum(last, &head).to_le_bytes());
        let frame =
            [&[u8::from(follows_sync)][..], &last.entry.to_le_bytes(), &head_bytes, &checksum].concat();
        Self { frame, head, body, extent }
    }

    /// What the engine gets of it.
    pub(crate) fn head(&self) -> &[u8] {
        &self.head
    }

    /// What the file gets, in order.
    pub(crate) fn parts(&self) -> [&[u8]; 3] {
        [&self.frame, &self.head, &self.body]
    }

    /// The position behind it.
    pub(crate) fn end(&self) -> u64 {
        self.extent.end()
    }
}

impl Frame {
    pub(crate) const BYTES: usize = 1 + 8 + 4 + 8;

    /// `None` if no record begins so.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [follows_sync @ 0..=1, rest @ ..] = bytes else { return None };
        let (last, rest) = rest.split_first_chunk()?;
        let (head_bytes, rest) = rest.split_first_chunk()?;
        let frame = Self {
            follows_sync: *follows_sync == 1,
            last: u64::from_le_bytes(*last),
            head_bytes: u32::from_le_bytes(*head_bytes),
            checksum: u64::from_le_bytes(*rest.first_chunk()?),
        };
        (frame.head_bytes() <= HEADER_BYTES + FILED_RUN_BYTES + Extent::BYTES).then_some(frame)
    }

    pub(crate) fn head_bytes(&self) -> usize {
        self.head_bytes as usize
    }

    /// Whether it was written with this head, and to this ledger: after a crash a file may show what another one held.
    pub(crate) fn is_of(&self, ledger: u64, head: &[u8]) -> bool {
        checksum(Position { ledger, entry: self.last }, head) == self.checksum
    }
}

fn checksum(last: Position, head: &[u8]) -> u64 {
    xxh3_64_with_seed(head, xxh3_64([last.ledger, last.entry].map(u64::to_le_bytes).as_flattened()))
}

impl Marks {
    /// The ledgers that have a mark.
    pub(crate) fn ledgers(table: &Keyspace) -> Result<Vec<LedgerId>, StoreError> {
        let id = |guard: fjall::Guard| {
            let key = guard.key()?;
            Ok(LedgerId { topic: decode_topic_key(&key)?, ledger: decode_ledger_key(&key)? })
        };
        let mut ledgers = table.iter().map(id).collect::<Result<Vec<_>, StoreError>>()?;
        ledgers.dedup();
        Ok(ledgers)
    }

    /// `None` if the ledger has no file that is being written.
    pub(crate) fn written(table: &Keyspace, id: LedgerId) -> Result<Option<Written>, StoreError> {
        let Some(value) = table.get(key(id, WRITTEN))? else { return Ok(None) };
        let mut input = Input(&value);
        Ok(Some(Written { position: input.u64_le()?, entry: input.u64_le()? }))
    }

    /// The entry before which its file is synced; `None` if each write to it is.
    pub(crate) fn synced(table: &Keyspace, id: LedgerId) -> Result<Option<u64>, StoreError> {
        table.get(key(id, SYNCED))?.map(|value| Input(&value).u64_le()).transpose()
    }

    pub(crate) fn put_written(table: &Keyspace, batch: &mut OwnedWriteBatch, id: LedgerId, to: Written) {
        batch.insert(table, key(id, WRITTEN), [to.position, to.entry].map(u64::to_le_bytes).as_flattened());
    }

    pub(crate) fn put_synced(table: &Keyspace, batch: &mut OwnedWriteBatch, id: LedgerId, entry: u64) {
        batch.insert(table, key(id, SYNCED), entry.to_le_bytes());
    }

    pub(crate) fn remove(table: &Keyspace, batch: &mut OwnedWriteBatch, id: LedgerId) {
        batch.remove(table, key(id, WRITTEN));
        batch.remove(table, key(id, SYNCED));
    }
}

fn key(id: LedgerId, kind: u8) -> [u8; 17] {
    let mut key = [kind; 17];
    key[..16].copy_from_slice(&ledger_key(id.topic, id.ledger));
    key
}
