//! On-disk format of a ledger file, which is a sequence of one record per run, and the marks of a file that
//! is being written.
//!
//! | Bytes | Record field (numbers are little-endian) |
//! | --- | --- |
//! | 1 | 1 if all preceding data was synced when the record was written, otherwise 0 |
//! | 8 | Entry ID of the run's last entry |
//! | 4 | Length of the header |
//! | 8 | XXH3 of the header, seeded with the XXH3 of the ledger ID and the last entry ID |
//! | header length | The run header as stored in the engine (`run.rs`), which ends with the [`Extent`] of the body |
//! | rest | The body: the bytes that producers sent |

use std::borrow::Cow;

use fjall::{Keyspace, OwnedWriteBatch};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{FILED_RUN_BYTES, HEADER_BYTES, Input, decode_ledger_key, decode_topic_key, ledger_key};
use crate::entries::Position;
use crate::files::LedgerId;
use crate::store::StoreError;

/// Location of a run's body in its ledger file, and the body's XXH3 checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Extent {
    pub(crate) position: u64,
    pub(crate) length: u32,
    checksum: u64,
}

/// A run, encoded for writing to a ledger file.
pub(crate) struct Record<'a> {
    frame: Vec<u8>,
    head: Vec<u8>,
    body: Cow<'a, [u8]>,
    extent: Extent,
}

/// The fixed-size prefix of a record.
pub(crate) struct Frame {
    pub(crate) follows_sync: bool,
    /// Entry ID of the run's last entry.
    pub(crate) last: u64,
    head_bytes: u32,
    checksum: u64,
}

/// The end of the part of a ledger file that the engine has indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Written {
    /// File offset after the last record.
    pub(crate) position: u64,
    /// Entry ID after that record's last entry.
    pub(crate) entry: u64,
}

/// Accessors for the marks table: (topic, ledger, one of the two kind bytes below) → numbers. Each kind has
/// its own key, because different threads advance them.
pub(crate) struct Marks;

const WRITTEN: u8 = 0;
const SYNCED: u8 = 1;

impl Extent {
    pub(super) const BYTES: usize = 8 + 4 + 8;

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut input = Input(bytes);
        let (position, length) = (input.u64_le()?, u32::from_le_bytes(input.take()?));
        let extent = Self { position, length, checksum: input.u64_le()? };
        if input.0.is_empty() {
            Ok(extent)
        } else {
            Err(StoreError::damaged("a run header has trailing bytes"))
        }
    }

    /// Returns the file offset after the body.
    pub(crate) fn end(&self) -> u64 {
        self.position.saturating_add(self.length.into())
    }

    /// Returns whether `body` matches the checksum.
    pub(crate) fn is_of(&self, body: &[u8]) -> bool {
        xxh3_64(body) == self.checksum
    }
}

impl<'a> Record<'a> {
    /// Builds the record to be written at file offset `position`. The extent is appended to `header`.
    pub(super) fn new(
        last: Position,
        position: u64,
        follows_sync: bool,
        mut head: Vec<u8>,
        body: Cow<'a, [u8]>,
    ) -> Self {
        let short = |length| u32::try_from(length).expect("oversized entries are rejected on append");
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

    /// Returns the header, which is also stored in the engine.
    pub(crate) fn head(&self) -> &[u8] {
        &self.head
    }

    /// Returns the parts to write to the file, in order.
    pub(crate) fn parts(&self) -> [&[u8]; 3] {
        [&self.frame, &self.head, &self.body]
    }

    /// Returns the file offset after the record.
    pub(crate) fn end(&self) -> u64 {
        self.extent.end()
    }
}

impl Frame {
    pub(crate) const BYTES: usize = 1 + 8 + 4 + 8;

    /// Returns `None` if `bytes` cannot be the start of a record.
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

    /// Returns whether the frame was written with this header and to this ledger. After a crash, a file can
    /// contain stale blocks of another file.
    pub(crate) fn is_of(&self, ledger: u64, head: &[u8]) -> bool {
        checksum(Position { ledger, entry: self.last }, head) == self.checksum
    }
}

fn checksum(last: Position, head: &[u8]) -> u64 {
    xxh3_64_with_seed(head, xxh3_64([last.ledger, last.entry].map(u64::to_le_bytes).as_flattened()))
}

impl Marks {
    /// Lists the ledgers that have a mark.
    pub(crate) fn ledgers(table: &Keyspace) -> Result<Vec<LedgerId>, StoreError> {
        let id = |guard: fjall::Guard| {
            let key = guard.key()?;
            Ok(LedgerId { topic: decode_topic_key(&key)?, ledger: decode_ledger_key(&key)? })
        };
        let mut ledgers = table.iter().map(id).collect::<Result<Vec<_>, StoreError>>()?;
        ledgers.dedup();
        Ok(ledgers)
    }

    /// Returns `None` if the ledger has no file that is being written.
    pub(crate) fn written(table: &Keyspace, id: LedgerId) -> Result<Option<Written>, StoreError> {
        let Some(value) = table.get(key(id, WRITTEN))? else { return Ok(None) };
        let mut input = Input(&value);
        Ok(Some(Written { position: input.u64_le()?, entry: input.u64_le()? }))
    }

    /// Returns the entry ID before which the file is synced, or `None` if every write to it is synced.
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
