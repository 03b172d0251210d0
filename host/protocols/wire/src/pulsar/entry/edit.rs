//! Editing of an entry: new payloads and properties for its messages, and no trace of the hidden ones.

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::encoding::{WireType, encode_key, encode_varint};

use super::metadata_view::tag;
use super::rewrite::{EMPTY_SLOT, with_broker_metadata};
use super::{EntryError, Message, OpenEntry, build};
use crate::pulsar::codec::compress_as;
use crate::pulsar::protobuf_reader::{fields, put_varint_field};

/// The changes to one message.
#[derive(Clone, Debug, Default)]
pub struct Edit<'a> {
    /// The new payload. A tombstone stays one unless this has bytes.
    pub payload: Option<&'a [u8]>,
    /// All properties afterwards. Those that are unchanged keep their bytes, even if they are not UTF-8.
    pub properties: Option<Vec<(&'a str, &'a str)>>,
}

/// The numbers of the fields that an edit changes.
struct Tags {
    properties: u32,
    size: u32,
    null_value: u32,
}

const IN_BATCH: Tags = Tags { properties: 1, size: 3, null_value: 9 };
const IN_ENTRY: Tags = Tags { properties: 4, size: tag::UNCOMPRESSED_SIZE, null_value: 25 };
/// `partition_key`, `partition_key_b64_encoded` and `ordering_key` of an entry.
const KEY_TAGS: [u32; 3] = [6, 17, 18];

impl OpenEntry {
    /// Returns the entry with one edit for each message. In a batch, `None` leaves an empty slot. Indexes, keys,
    /// compression and unknown fields stay.
    ///
    /// Clients copy the first message's key into the metadata of a batch, and the Go client its properties too. No
    /// consumer reads them there, so the properties are dropped, and the key is if that message is hidden.
    ///
    /// # Errors
    /// When the edits do not match the messages, they change a chunked message, compaction has removed slots, or the
    /// codec fails.
    pub fn edit(&self, edits: &[Option<Edit<'_>>]) -> Result<Bytes, EntryError> {
        if edits.len() != self.len() || self.len() != self.entry.messages() as usize {
            return Err(EntryError::NotEditable("it does not have the messages that it declares"));
        }
        let mut metadata = BytesMut::with_capacity(self.entry.metadata_bytes().len() + 8);
        let body = match (self.message(0).filter(|_| !self.batch), edits) {
            (None, _) => self.edit_batch(edits, &mut metadata),
            (Some(message), [Some(edit)]) if self.entry.is_chunk() => {
                return edit
                    .is_void(&message)
                    .then(|| self.entry.stored.clone())
                    .ok_or(EntryError::NotEditable("it is a chunked message, which cannot be transformed"));
            }
            (Some(message), [Some(edit)]) => {
                edit.write(&message, self.entry.metadata_bytes(), &IN_ENTRY, &mut metadata);
                edit.payload.map_or_else(|| self.body.clone(), Bytes::copy_from_slice)
            }
            (Some(_), _) => return Err(EntryError::NotDivisible("it is not a batch")),
        };
        let payload = compress_as(self.entry.compression()?, &self.entry.payload(), &body)?;
        Ok(with_broker_metadata(&self.entry.stored, build::frame(&metadata, &payload), Some(0)))
    }

    /// Writes the entry's metadata, and returns its uncompressed payload.
    fn edit_batch(&self, edits: &[Option<Edit<'_>>], metadata: &mut BytesMut) -> Bytes {
        let mut body = BytesMut::with_capacity(self.body.len() + self.body.len() / 8);
        for ((message, parsed), edit) in self.messages().zip(&self.messages).zip(edits) {
            let Some(edit) = edit else {
                body.put_slice(&EMPTY_SLOT);
                continue;
            };
            let start = body.len();
            body.put_u32(0);
            edit.write(
                &message,
                &self.body[parsed.record.start + 4..parsed.payload.start],
                &IN_BATCH,
                &mut body,
            );
            let length = (body.len() - start - 4) as u32;
            body[start..start + 4].copy_from_slice(&length.to_be_bytes());
            body.put_slice(edit.payload.unwrap_or(&self.body[parsed.payload.clone()]));
        }
        let original = self.entry.metadata_bytes();
        for field in fields(original).flatten() {
            let is_copy =
                field.tag == IN_ENTRY.properties || (KEY_TAGS.contains(&field.tag) && edits[0].is_none());
            if !is_copy && field.tag != IN_ENTRY.size {
                metadata.put_slice(&original[field.range]);
            }
        }
        put_varint_field(IN_ENTRY.size, body.len() as u64, metadata);
        body.freeze()
    }
}

impl Edit<'_> {
    fn is_void(&self, message: &Message<'_>) -> bool {
        self.payload.is_none_or(|payload| *payload == message.payload())
            && self.properties.as_ref().is_none_or(|after| after.iter().copied().eq(message.properties()))
    }

    /// Appends the message's new metadata.
    fn write(&self, message: &Message<'_>, original: &[u8], tags: &Tags, output: &mut BytesMut) {
        let (mut indexes, mut after) =
            (0..message.property_count(), self.properties.iter().flatten().copied().peekable());
        for field in fields(original).flatten() {
            let is_kept = match field.tag {
                tag if tag == tags.properties && self.properties.is_some() => {
                    let is_at = |index, (name, value): &(&str, &str)| {
                        message.property_name(index) == Some(name.as_bytes())
                            && message.property_value(index) == *value
                    };
                    indexes.next().is_some_and(|index| after.next_if(|next| is_at(index, next)).is_some())
                }
                tag if tag == tags.size => self.payload.is_none(),
                tag if tag == tags.null_value => self.payload.is_none_or(<[u8]>::is_empty),
                _ => true,
            };
            if is_kept {
                output.put_slice(&original[field.range]);
            }
        }
        for (name, value) in after {
            let mut pair = BytesMut::new();
            put_bytes_field(1, name.as_bytes(), &mut pair);
            put_bytes_field(2, value.as_bytes(), &mut pair);
            put_bytes_field(tags.properties, &pair, output);
        }
        if let Some(payload) = self.payload {
            put_varint_field(tags.size, payload.len() as u64, output);
        }
    }
}

fn put_bytes_field(tag: u32, bytes: &[u8], output: &mut BytesMut) {
    encode_key(tag, WireType::LengthDelimited, output);
    encode_varint(bytes.len() as u64, output);
    output.put_slice(bytes);
}
