//! Who wrote an entry, when, and with which schema. Reading only that takes a fraction of a full parse.

use super::Layout;
use super::metadata_view::tag;
use crate::pulsar::protobuf_reader::{Field, Value, fields};

/// For a valid entry, each field has the value of the [`Entry`](super::Entry) method with its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Entry` describes them")]
pub struct Origin<'a> {
    pub producer_name: &'a [u8],
    pub sequence_id: u64,
    pub publish_time: u64,
    pub schema_version: Option<u64>,
}

impl<'a> Origin<'a> {
    /// Returns `None` only for an invalid entry.
    pub fn read(stored: &'a [u8]) -> Option<Self> {
        let mut origin = Self::default();
        for field in fields(&stored[Layout::parse(stored).ok()?.metadata]) {
            let Field { tag, value, .. } = field.ok()?;
            match (tag, value) {
                (tag::PRODUCER_NAME, Value::Bytes(name, _)) => origin.producer_name = name,
                (tag::SEQUENCE_ID, Value::Varint(id)) => origin.sequence_id = id,
                (tag::PUBLISH_TIME, Value::Varint(time)) => origin.publish_time = time,
                (tag::SCHEMA_VERSION, Value::Bytes(version, _)) => {
                    origin.schema_version =
                        version.first_chunk().and_then(|bytes| i64::from_be_bytes(*bytes).try_into().ok());
                }
                _ => {}
            }
        }
        Some(origin)
    }
}
