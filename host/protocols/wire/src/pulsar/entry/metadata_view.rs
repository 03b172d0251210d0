//! Zero-copy view of the entry-level fields of an entry's metadata.
//!
//! Every entry is parsed when it is published and again when it is evaluated. Decoding all of its metadata
//! would cost more than running a filter on it.

use std::ops::Range;

use prost::Message as _;

use super::MAX_METADATA_FIELDS;
use super::message::{ENTRY_FIELDS, ParsedMessage, Span, StringTable, check_utf8, parse};
use crate::pulsar::command::validate::ENCRYPTION_KEYS;
use crate::pulsar::metadata::EncryptionKeys;
use crate::pulsar::protobuf_reader::Value;

/// Field numbers of `MessageMetadata`.
pub(super) mod tag {
    pub(in crate::pulsar::entry) const PRODUCER_NAME: u32 = 1;
    pub(in crate::pulsar::entry) const SEQUENCE_ID: u32 = 2;
    pub(in crate::pulsar::entry) const PUBLISH_TIME: u32 = 3;
    pub(in crate::pulsar::entry) const REPLICATED_FROM: u32 = 5;
    pub(in crate::pulsar::entry) const PARTITION_KEY: u32 = 6;
    pub(in crate::pulsar::entry) const REPLICATE_TO: u32 = 7;
    pub(in crate::pulsar::entry) const COMPRESSION: u32 = 8;
    pub(in crate::pulsar::entry) const UNCOMPRESSED_SIZE: u32 = 9;
    pub(in crate::pulsar::entry) const NUM_MESSAGES_IN_BATCH: u32 = 11;
    pub(in crate::pulsar::entry) const ENCRYPTION_KEYS: u32 = 13;
    pub(in crate::pulsar::entry) const ENCRYPTION_ALGO: u32 = 14;
    pub(in crate::pulsar::entry) const SCHEMA_VERSION: u32 = 16;
    pub(in crate::pulsar::entry) const DELIVER_AT_TIME: u32 = 19;
    pub(in crate::pulsar::entry) const MARKER_TYPE: u32 = 20;
    pub(in crate::pulsar::entry) const HIGHEST_SEQUENCE_ID: u32 = 24;
    pub(in crate::pulsar::entry) const UUID: u32 = 26;
    pub(in crate::pulsar::entry) const NUM_CHUNKS_FROM_MSG: u32 = 27;
    pub(in crate::pulsar::entry) const CHUNK_ID: u32 = 29;
    pub(in crate::pulsar::entry) const COMPACTED_BATCH_INDEXES: u32 = 31;
}

/// The length-delimited fields: strings, bytes, messages and packed numbers. All other fields below
/// `FIRST_UNKNOWN_FIELD` are varints.
const LENGTH_DELIMITED_FIELDS: [u32; 13] = [1, 4, 5, 6, 7, 13, 14, 15, 16, 18, 26, 31, 32];
const FIRST_UNKNOWN_FIELD: u32 = 35;

/// The entry-level metadata fields, with the same types as in `MessageMetadata`.
#[derive(Clone, Debug, Default)]
pub(super) struct MetadataView {
    pub producer_name: Option<Span>,
    pub publish_time: Option<u64>,
    pub replicated_from: Option<Span>,
    pub deliver_at_time: Option<i64>,
    pub highest_sequence_id: Option<u64>,
    pub compression: Option<i32>,
    pub uncompressed_size: u32,
    pub messages_in_batch: Option<i32>,
    /// The number of messages left by compaction, or 0 if the entry was not compacted.
    pub compacted: usize,
    pub is_marker: bool,
    pub is_encrypted: bool,
    pub schema_version: Option<i64>,
    pub uuid: Option<Span>,
    pub chunks: i32,
    pub chunk: i32,
}

impl MetadataView {
    /// Parses the metadata at `range` of `text` into its entry-level and message-level fields, and appends its properties
    /// to `strings`. The spans of the former count from the start of the range, and those of the latter from that of `text`.
    ///
    /// # Errors
    /// With an error message, when a field is missing or invalid.
    pub(super) fn read(
        text: &[u8],
        range: Range<usize>,
        strings: &mut StringTable,
    ) -> Result<(Self, ParsedMessage), String> {
        let mut view = Self::default();
        let parsed = parse(text, range, &ENTRY_FIELDS, strings, |number, value| view.record(number, value))?;
        let missing = |field: &str| format!("missing required field {field}");
        view.producer_name.ok_or_else(|| missing("producer_name"))?;
        parsed.sequence_id.ok_or_else(|| missing("sequence_id"))?;
        view.publish_time.ok_or_else(|| missing("publish_time"))?;
        Ok((view, parsed))
    }

    /// Records a field. Rejects anything that clients could not decode, even in fields that weir does not
    /// use.
    #[inline]
    fn record(&mut self, number: u32, value: Value<'_>) -> Result<(), String> {
        let has_expected_type = match value {
            Value::Bytes(..) => number >= FIRST_UNKNOWN_FIELD || LENGTH_DELIMITED_FIELDS.contains(&number),
            Value::Varint(_) => {
                !LENGTH_DELIMITED_FIELDS.contains(&number) || number == tag::COMPACTED_BATCH_INDEXES
            }
            Value::Fixed => number >= FIRST_UNKNOWN_FIELD,
        };
        if !has_expected_type {
            return Err(format!("field {number} has the wrong wire type"));
        }
        match (number, value) {
            (tag::PRODUCER_NAME, Value::Bytes(name, range)) => {
                check_utf8("producer name", name)?;
                self.producer_name = Some(Span::new(&range));
            }
            (tag::PUBLISH_TIME, Value::Varint(time)) => self.publish_time = Some(time),
            (tag::COMPRESSION, Value::Varint(number)) => self.compression = Some(number as i32),
            (tag::UNCOMPRESSED_SIZE, Value::Varint(size)) => self.uncompressed_size = size as u32,
            (tag::NUM_MESSAGES_IN_BATCH, Value::Varint(messages)) => {
                self.messages_in_batch = Some(messages as i32);
            }
            (tag::ENCRYPTION_KEYS, Value::Bytes(key, _)) => {
                let decoded = EncryptionKeys::decode(key).map_err(|error| error.to_string());
                let checked = ENCRYPTION_KEYS.check(key, &mut { MAX_METADATA_FIELDS });
                let valid = decoded.and_then(|_| checked.map_err(|error| error.to_string()));
                valid.map_err(|error| format!("invalid encryption keys: {error}"))?;
                self.is_encrypted = true;
            }
            (tag::ENCRYPTION_ALGO, Value::Bytes(name, _)) => {
                check_utf8("encryption algorithm", name)?;
                self.is_encrypted = true;
            }
            (tag::REPLICATED_FROM | tag::REPLICATE_TO, Value::Bytes(name, range)) => {
                check_utf8("cluster name", name)?;
                if number == tag::REPLICATED_FROM {
                    self.replicated_from = Some(Span::new(&range));
                }
            }
            (tag::DELIVER_AT_TIME, Value::Varint(time)) => self.deliver_at_time = Some(time.cast_signed()),
            // Old brokers padded the eight bytes. A producer without a schema sends none.
            (tag::SCHEMA_VERSION, Value::Bytes(version, _)) => {
                self.schema_version = version.first_chunk().copied().map(i64::from_be_bytes);
            }
            (tag::MARKER_TYPE, Value::Varint(_)) => self.is_marker = true,
            (tag::HIGHEST_SEQUENCE_ID, Value::Varint(id)) => self.highest_sequence_id = Some(id),
            (tag::UUID, Value::Bytes(uuid, range)) => {
                check_utf8("uuid of the chunked message", uuid)?;
                self.uuid = Some(Span::new(&range));
            }
            (tag::NUM_CHUNKS_FROM_MSG, Value::Varint(chunks)) => self.chunks = chunks as i32,
            (tag::CHUNK_ID, Value::Varint(chunk)) => self.chunk = chunk as i32,
            (tag::COMPACTED_BATCH_INDEXES, Value::Varint(_)) => self.compacted += 1,
            // In a packed field, each number ends with a byte below 128.
            (tag::COMPACTED_BATCH_INDEXES, Value::Bytes(numbers, _)) => {
                self.compacted += numbers.iter().filter(|byte| **byte < 0x80).count();
            }
            _ => {}
        }
        Ok(())
    }
}
