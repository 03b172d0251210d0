//! Who wrote an entry, when, and with which schema. Reading only that takes a fraction of a full parse.

use super::Layout;
use super::metadata_view::tag;
use crate::pulsar::protobuf_reader::{Field, Value, fields};

/// For a valid entry, each field has the value of the [`Entry`](super::Entry) method with its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
        let (mut producer_name, mut sequence_id, mut publish_time, mut schema_version) =
            (None, None, None, None);
        for field in fields(&stored[Layout::parse(stored).ok()?.metadata]) {
            let Field { tag, value, .. } = field.ok()?;
            match (tag, value) {
                (tag::PRODUCER_NAME, Value::Bytes(name, _)) => producer_name = Some(name),
                (tag::SEQUENCE_ID, Value::Varint(id)) => sequence_id = Some(id),
                (tag::PUBLISH_TIME, Value::Varint(time)) => publish_time = Some(time),
                (tag::SCHEMA_VERSION, Value::Bytes(version, _)) => {
                    schema_version =
                        version.first_chunk().and_then(|bytes| i64::from_be_bytes(*bytes).try_into().ok());
                }
                _ => {}
            }
        }
        Some(Self {
            producer_name: producer_name?,
            sequence_id: sequence_id?,
            publish_time: publish_time?,
            schema_version,
        })
    }
}
