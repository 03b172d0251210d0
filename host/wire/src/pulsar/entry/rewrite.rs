//! A batch reduced to some of its messages: rewritten without the others, or masked so that indexes stay.

use bytes::{BufMut, Bytes, BytesMut};

use super::outline::tag;
use super::{EntryError, OpenEntry, build};
use crate::pulsar::codec::compress_as;
use crate::pulsar::fields::{Value, fields, put_varint_field};

/// A message of a batch without content: the length of its metadata, `payload_size = 0` and `compacted_out = true`.
const EMPTY_SLOT: [u8; 8] = [0, 0, 0, 4, 3 << 3, 0, 4 << 3, 1];

impl OpenEntry {
    /// The entry with only the messages at which `keep` is true, packed as it was, with a checksum.
    ///
    /// Messages stay as they are, byte for byte. So do the metadata, fields that we do not know included,
    /// but for the number of messages, the size of the payload, and the lowest and highest sequence id
    /// where the messages have their own.
    ///
    /// If all are kept, it is the stored entry itself.
    ///
    /// # Errors
    /// When it is not a batch, `keep` has another length or keeps nothing, a compaction has been here, or
    /// the codec fails.
    pub fn keep(&self, keep: &[bool]) -> Result<Bytes, EntryError> {
        if self.keeps_all(keep)? {
            return Ok(self.entry.stored.clone());
        }
        let kept = self.records().zip(keep).filter(|(_, keep)| **keep).map(|(record, _)| record);
        self.with_records(&kept.collect::<Vec<_>>(), keep)
    }

    /// The entry with an empty slot in place of each message at which `keep` is false, and `padding` further empty
    /// slots at its end. Kept messages keep their indexes. Send it with an `ack_set` of the kept ones: some clients
    /// show empty slots otherwise.
    ///
    /// # Errors
    /// As [`keep`](Self::keep).
    pub fn mask(&self, keep: &[bool], padding: usize) -> Result<Bytes, EntryError> {
        if self.keeps_all(keep)? && padding == 0 {
            return Ok(self.entry.stored.clone());
        }
        let slots = self.records().zip(keep).map(|(record, keep)| if *keep { record } else { &EMPTY_SLOT });
        let slots: Vec<&[u8]> = slots.chain(std::iter::repeat_n(&EMPTY_SLOT[..], padding)).collect();
        self.with_records(&slots, &vec![true; keep.len()])
    }

    /// Checks that the entry can be reduced to `keep`; returns whether that is all of it.
    fn keeps_all(&self, keep: &[bool]) -> Result<bool, EntryError> {
        if !self.batch {
            return Err(EntryError::NotDivisible("it is not a batch"));
        }
        if keep.len() != self.len() {
            return Err(EntryError::NotDivisible("there is not one verdict for each of its messages"));
        }
        if !keep.contains(&true) {
            return Err(EntryError::NotDivisible("an entry without messages is none"));
        }
        if keep.contains(&false) && self.entry.outline.compacted > 0 {
            // Its messages are counted by the index that they once had.
            return Err(EntryError::NotDivisible("it was compacted"));
        }
        Ok(!keep.contains(&false))
    }

    fn records(&self) -> impl Iterator<Item = &[u8]> {
        self.messages.iter().map(|parsed| &self.body[parsed.record.clone()])
    }

    /// The entry with these records as its batch, and the sequence ids of the messages at which `keep` is true.
    fn with_records(&self, records: &[&[u8]], keep: &[bool]) -> Result<Bytes, EntryError> {
        let body = Bytes::from(records.concat());
        let metadata = self.metadata_of(keep, records.len(), body.len());
        let payload = compress_as(self.entry.compression()?, &self.entry.payload(), &body)?;
        Ok(build::frame(&metadata, &payload))
    }

    /// The metadata with what the kept messages change, field by field in the order they had.
    fn metadata_of(&self, keep: &[bool], number: usize, body: usize) -> BytesMut {
        let ids = || {
            let kept = self.messages.iter().zip(keep).filter(|(_, keep)| **keep);
            kept.filter_map(|(parsed, _)| parsed.sequence_id)
        };
        let original = self.entry.metadata_bytes();
        let mut metadata = BytesMut::with_capacity(original.len() + 8);
        // The bytes were read before, when the entry was parsed: none of the fields is an error.
        for field in fields(original).flatten() {
            let Value::Varint(value) = field.value else {
                metadata.put_slice(&original[field.range]);
                continue;
            };
            let value = match field.tag {
                tag::NUM_MESSAGES_IN_BATCH => number as u64,
                tag::UNCOMPRESSED_SIZE => body as u64,
                tag::SEQUENCE_ID => ids().min().unwrap_or(value),
                tag::HIGHEST_SEQUENCE_ID => ids().max().unwrap_or(value),
                _ => {
                    metadata.put_slice(&original[field.range]);
                    continue;
                }
            };
            put_varint_field(field.tag, value, &mut metadata);
        }
        metadata
    }
}
