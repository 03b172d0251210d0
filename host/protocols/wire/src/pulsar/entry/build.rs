//! Entry builders, which encode what a producer sends.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;

use super::{CHECKSUM_LEN, CHECKSUM_MAGIC};
use crate::pulsar::codec::{CodecError, compress};
use crate::pulsar::command::CompressionType;
use crate::pulsar::metadata::{MessageMetadata, SingleMessageMetadata};

/// Builds an entry with a checksum from this metadata and the unmodified payload.
pub fn write(metadata: &MessageMetadata, payload: &[u8]) -> Bytes {
    frame(&metadata.encode_to_vec(), payload)
}

/// Builds an entry with one message, setting the compression type and size in `metadata`.
///
/// # Errors
/// When the codec fails.
pub fn single(
    mut metadata: MessageMetadata,
    payload: &Bytes,
    compression: CompressionType,
) -> Result<Bytes, CodecError> {
    if compression != CompressionType::None {
        metadata.compression = Some(compression.into());
        metadata.uncompressed_size = Some(payload.len() as u32);
    }
    Ok(write(&metadata, &compress(compression, payload)?))
}

/// Builder for a batch. It has no size limit: the caller decides when it is full.
#[derive(Clone, Debug, Default)]
pub struct BatchBuilder {
    body: BytesMut,
    len: i32,
    /// The lowest and highest sequence ID of the messages that have one.
    sequence_ids: Option<(u64, u64)>,
}

impl BatchBuilder {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a message, setting its payload size in `metadata`.
    pub fn push(&mut self, mut metadata: SingleMessageMetadata, payload: &[u8]) {
        metadata.payload_size = payload.len() as i32;
        let metadata_len = metadata.encoded_len();
        self.body.reserve(4 + metadata_len + payload.len());
        self.body.put_u32(metadata_len as u32);
        metadata.encode_raw(&mut self.body);
        self.body.put_slice(payload);
        self.len += 1;
        if let Some(id) = metadata.sequence_id {
            let (lowest, highest) = self.sequence_ids.unwrap_or((id, id));
            self.sequence_ids = Some((lowest.min(id), highest.max(id)));
        }
    }

    /// Returns the number of messages.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns whether the batch has no messages.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the uncompressed size of the messages in bytes.
    pub fn size(&self) -> usize {
        self.body.len()
    }

    /// Returns the concatenated messages, as in the payload of an uncompressed entry.
    pub fn into_body(self) -> Bytes {
        self.body.freeze()
    }

    /// Builds the entry. Sets the message count, size, compression type and any sequence IDs in `metadata`.
    ///
    /// # Errors
    /// When the codec fails.
    pub fn finish(
        self,
        mut metadata: MessageMetadata,
        compression: CompressionType,
    ) -> Result<Bytes, CodecError> {
        metadata.num_messages_in_batch = Some(self.len);
        if let Some((lowest, highest)) = self.sequence_ids {
            metadata.sequence_id = lowest;
            metadata.highest_sequence_id = Some(highest);
        }
        single(metadata, &self.body.freeze(), compression)
    }
}

/// Assembles an entry from its metadata and payload, and adds the checksum.
pub(super) fn frame(metadata: &[u8], payload: &[u8]) -> Bytes {
    let mut entry = BytesMut::with_capacity(CHECKSUM_LEN + 4 + metadata.len() + payload.len());
    entry.put_u16(CHECKSUM_MAGIC);
    entry.put_u32(0);
    entry.put_u32(metadata.len() as u32);
    entry.put_slice(metadata);
    entry.put_slice(payload);
    let checksum = crc_fast::crc32_iscsi(&entry[CHECKSUM_LEN..]);
    entry[2..CHECKSUM_LEN].copy_from_slice(&checksum.to_be_bytes());
    entry.freeze()
}
