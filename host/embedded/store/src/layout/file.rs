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
use weir_types::Position;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Decoder, HEADER_BYTES, MAX_FILE_RUN_BYTES, decode_ledger_key, decode_topic_key, ledger_key};
use crate::entries::LedgerId;
use crate::error::StoreError;

/// Location of a run's body in its ledger file, and the body's XXH3 checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Extent {
    pub(crate) position: u64,
    pub(crate) length: u32,
    checksum: u64,
}

/// A run, encoded for writing to a ledger file.
pub(crate) struct FileRecord<'a> {
    frame: Vec<u8>,
    header: Vec<u8>,
    body: Cow<'a, [u8]>,
    extent: Extent,
}

/// The fixed-size prefix of a record.
pub(crate) struct Frame {
    pub(crate) follows_sync: bool,
    /// Entry ID of the run's last entry.
    pub(crate) last: u64,
    header_bytes: u32,
    checksum: u64,
}

/// The end of the part of a ledger file that the engine has indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteMark {
    /// File offset after the last record.
    pub(crate) position: u64,
    /// Entry ID after that record's last entry.
    pub(crate) entry: u64,
}

/// Accessors for the marks table: (topic, ledger, one of the two kind bytes below) → numbers. Each kind has
/// its own key, because different threads advance them.
pub(crate) struct Marks;

const WRITTEN_MARK: u8 = 0;
const SYNCED_MARK: u8 = 1;

impl Extent {
    pub(super) const BYTES: usize = 8 + 4 + 8;

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut input = Decoder(bytes);
        let (position, length) = (input.u64_le()?, input.u32_le()?);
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

    pub(crate) fn matches(&self, body: &[u8]) -> bool {
        xxh3_64(body) == self.checksum
    }
}

impl<'a> FileRecord<'a> {
    /// Builds the record to be written at file offset `position`. The extent is appended to `header`.
    pub(super) fn new(
        last: Position,
        position: u64,
        follows_sync: bool,
        mut header: Vec<u8>,
        body: Cow<'a, [u8]>,
    ) -> Self {
        let to_u32 = |length| u32::try_from(length).expect("oversized entries are rejected on append");
        let position = position + (Frame::BYTES + header.len() + Extent::BYTES) as u64;
        let extent = Extent { position, length: to_u32(body.len()), checksum: xxh3_64(&body) };
        header.extend_from_slice(&extent.position.to_le_bytes());
        header.extend_from_slice(&extent.length.to_le_bytes());
        header.extend_from_slice(&extent.checksum.to_le_bytes());
        let (header_bytes, checksum) =
            (to_u32(header.len()).to_le_bytes(), checksum(last, &header).to_le_bytes());
        let frame =
            [&[u8::from(follows_sync)][..], &last.entry.to_le_bytes(), &header_bytes, &checksum].concat();
        Self { frame, header, body, extent }
    }

    /// Returns the header, which is also stored in the engine.
    pub(crate) fn header(&self) -> &[u8] {
        &self.header
    }

    /// Returns the parts to write to the file, in order.
    pub(crate) fn parts(&self) -> [&[u8]; 3] {
        [&self.frame, &self.header, &self.body]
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
        let (header_bytes, rest) = rest.split_first_chunk()?;
        let frame = Self {
            follows_sync: *follows_sync == 1,
            last: u64::from_le_bytes(*last),
            header_bytes: u32::from_le_bytes(*header_bytes),
            checksum: u64::from_le_bytes(*rest.first_chunk()?),
        };
        (frame.header_bytes() <= HEADER_BYTES + MAX_FILE_RUN_BYTES + Extent::BYTES).then_some(frame)
    }

    pub(crate) fn header_bytes(&self) -> usize {
        self.header_bytes as usize
    }

    /// Returns whether the frame was written with this header and to this ledger. After a crash, a file can
    /// contain stale blocks of another file.
    pub(crate) fn matches(&self, ledger: u64, header: &[u8]) -> bool {
        checksum(Position { ledger, entry: self.last }, header) == self.checksum
    }
}

fn checksum(last: Position, header: &[u8]) -> u64 {
    xxh3_64_with_seed(header, xxh3_64([last.ledger, last.entry].map(u64::to_le_bytes).as_flattened()))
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
    pub(crate) fn written(table: &Keyspace, id: LedgerId) -> Result<Option<WriteMark>, StoreError> {
        let Some(value) = table.get(key(id, WRITTEN_MARK))? else { return Ok(None) };
        let mut input = Decoder(&value);
        Ok(Some(WriteMark { position: input.u64_le()?, entry: input.u64_le()? }))
    }

    /// Returns the entry ID before which the file is synced, or `None` if every write to it is synced.
    pub(crate) fn synced(table: &Keyspace, id: LedgerId) -> Result<Option<u64>, StoreError> {
        table.get(key(id, SYNCED_MARK))?.map(|value| Decoder(&value).u64_le()).transpose()
    }

    pub(crate) fn put_written(table: &Keyspace, batch: &mut OwnedWriteBatch, id: LedgerId, mark: WriteMark) {
        let value = [mark.position, mark.entry].map(u64::to_le_bytes);
        batch.insert(table, key(id, WRITTEN_MARK), value.as_flattened());
    }

    pub(crate) fn put_synced(table: &Keyspace, batch: &mut OwnedWriteBatch, id: LedgerId, entry: u64) {
        batch.insert(table, key(id, SYNCED_MARK), entry.to_le_bytes());
    }

    pub(crate) fn remove(table: &Keyspace, batch: &mut OwnedWriteBatch, id: LedgerId) {
        batch.remove(table, key(id, WRITTEN_MARK));
        batch.remove(table, key(id, SYNCED_MARK));
    }
}

fn key(id: LedgerId, kind: u8) -> [u8; 17] {
    let mut key = [kind; 17];
    key[..16].copy_from_slice(&ledger_key(id.topic, id.ledger));
    key
}
