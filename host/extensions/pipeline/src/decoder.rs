//! Entry decoder: the protocol-independent interface through which entries are read.

use std::ops::Range;

use bytes::Bytes;
use weir_types::{Messages, Rewrite, TopicName};

use crate::resume::Fill;

/// The hash of a key, in Pulsar's range of 65,536 slots.
pub type KeyHash = u16;

/// Decodes the entries of one protocol. The Pulsar listener implements it with `weir-wire`.
pub trait EntryDecoder: Send + Sync + 'static {
    /// Decompresses an entry and splits it into messages. Called on a filter worker thread.
    ///
    /// # Errors
    /// Fails if even the metadata of the messages cannot be read, because the entry is damaged, or the batch is
    /// encrypted, corrupt or too large. The entry is then delivered if the binding's failure policy is `deliver`, and
    /// withheld otherwise. It is never discarded, because no filter has evaluated it.
    fn decode(&self, entry: &Bytes) -> Result<Box<dyn DecodedMessages>, DecodeError>;

    /// Decodes an entry ahead of evaluation if its decoded form needs little extra memory. Returns `None` for
    /// other entries, which are decoded at evaluation, once for all subscriptions. May be called on any
    /// thread that can block.
    fn decode_ahead(&self, _entry: &Bytes) -> Option<Box<dyn DecodedMessages>> {
        None
    }

    /// Decodes an entry of one message if that takes no decompression, for filters that neither read nor change its
    /// payload. The result may [lack the payload](DecodedMessages::payload_error).
    fn decode_metadata(&self, _entry: &Bytes) -> Option<Box<dyn DecodedMessages>> {
        None
    }

    /// Decodes the entries of a [`Run`](crate::Run), which are at these ranges of `bytes`. Returns `None` unless each
    /// would [`decode`](Self::decode) to one whole message with its payload, and all have the same schema version.
    /// Without `needs_payloads`, it may leave them out.
    fn decode_run(
        &self,
        _bytes: &Bytes,
        _entries: &[Range<usize>],
        _needs_payloads: bool,
    ) -> Option<Box<dyn DecodedRows>> {
        None
    }

    /// Returns whether the names of all properties are stored as plain text, so that a search of the entry finds them.
    fn has_plain_properties(&self, _entry: &Bytes) -> bool {
        false
    }

    /// Returns whether an entry has changed since its producer wrote it. No method decodes such an entry.
    fn is_damaged(&self, _entry: &Bytes) -> bool {
        false
    }

    /// Decodes a chunked message. `others` holds all chunks after the first, in order.
    ///
    /// # Errors
    /// See [`decode`](Self::decode).
    fn decode_chunked(
        &self,
        first: &Bytes,
        others: &[Bytes],
    ) -> Result<Box<dyn DecodedMessages>, DecodeError>;

    /// Returns the entry's publish time in milliseconds since the Unix epoch, for seeking by time. Should
    /// read only the entry's metadata.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid entry.
    fn publish_time(&self, entry: &Bytes) -> Result<u64, DecodeError>;

    /// Returns the entry's delivery time and chunk information, or the default if they cannot be read. Should
    /// read only the entry's metadata.
    fn delivery_metadata(&self, entry: &Bytes) -> DeliveryMetadata;

    /// Returns the producer name and the sequence id of the entry, or `None` if they cannot be read. Should
    /// read only the entry's metadata.
    fn sequence(&self, entry: &Bytes) -> Option<(String, Sequence)>;

    /// Returns the hash of the entry's key, by which Key_Shared subscriptions route entries. Should read only
    /// the entry's metadata. The hash is arbitrary if that cannot be read.
    fn key(&self, entry: &Bytes) -> KeyHash;
}

/// The fields of an entry's metadata that affect dispatch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryMetadata {
    /// Earliest delivery time, in milliseconds since the Unix epoch.
    pub deliver_at: Option<u64>,
    /// Set if the entry is a chunk of a larger message.
    pub chunk: Option<Chunk>,
}

/// Hash of the producer's identifier for a chunked message. The identifier itself may have any length.
pub type MessageHash = u128;

/// One entry of a chunked message. A consumer needs all chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Hash of the identifier that all chunks of this message, and no others, carry.
    pub message: MessageHash,
    /// Whether this is the first chunk.
    pub is_first: bool,
    /// Whether this is the last chunk.
    pub is_last: bool,
}

/// The producer's sequence id for an entry. It increases from one entry to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// Sequence id of the entry's last message.
    pub last: u64,
    /// Whether the last message ends in this entry. False for all chunks except the last.
    pub is_complete: bool,
}

/// Messages that filters can read: those of one entry, or of a [`Run`](crate::Run).
pub trait DecodedRows: Send + Sync {
    /// Returns the number of messages, which is at least 1.
    fn len(&self) -> usize;

    /// Returns false: an entry holds at least one message.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends one row per message, in order. `topic` is their topic, including its partition suffix.
    fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>);

    /// Returns the earliest of their producers' times, in milliseconds since the Unix epoch.
    fn publish_time(&self) -> u64 {
        0
    }

    /// Returns the version of the schema that the messages were written with, if any.
    fn schema_version(&self) -> Option<u64> {
        None
    }
}

/// A decoded entry whose messages can be read individually.
pub trait DecodedMessages: DecodedRows {
    /// Returns the approximate decompressed size, which is the memory cost of retaining the decoded entry.
    fn decompressed_bytes(&self) -> usize;

    /// Returns whether the entry is a batch, from which individual messages can be removed.
    fn is_batch(&self) -> bool;

    /// Rewrites the batch to contain only the messages for which `retain` is true. Producer, timestamps,
    /// sequence ids and compression are preserved, and the message count is updated. `retain` has
    /// [`len`](DecodedRows::len) items, of which at least one is true. Called only on batches.
    ///
    /// # Errors
    /// Fails if the compression codec fails.
    fn retain(&self, retain: &[bool]) -> Result<Bytes, DecodeError>;

    /// Like [`retain`](Self::retain), but each slot has the message that it had before, unless that is removed. To keep
    /// the order, messages are repeated, unless the batch would then exceed `max_ordered_bytes`.
    ///
    /// # Errors
    /// See [`retain`](Self::retain).
    fn align(&self, retain: &[bool], max_ordered_bytes: usize) -> Result<Bytes, DecodeError>;

    /// Like [`retain`](Self::retain), but each of the first slots has the message that it had before, or else repeats the
    /// next one. Returns `None` if the batch would be too large.
    ///
    /// # Errors
    /// See [`retain`](Self::retain).
    fn fill(&self, retain: &[bool], fill: Fill) -> Result<Option<Bytes>, DecodeError>;

    /// Returns one message of the batch as an entry of its own, unbatched if the protocol can express that.
    ///
    /// # Errors
    /// See [`retain`](Self::retain).
    fn unbatch(&self, index: usize) -> Result<Bytes, DecodeError> {
        self.retain(&(0..self.len()).map(|other| other == index).collect::<Vec<_>>())
    }

    /// Like [`retain`](Self::retain), but replaces each removed message with an empty slot, so that the
    /// others keep their indexes. Adds or removes empty slots at the end, so that the batch has `slots`.
    ///
    /// # Errors
    /// See [`retain`](Self::retain).
    fn mask(&self, retain: &[bool], slots: usize) -> Result<Bytes, DecodeError>;

    /// Returns the entry with the changes to each message, and with an empty slot in place of a message that has `None`.
    /// Nothing of such a message remains.
    ///
    /// # Errors
    /// Fails if the entry cannot be changed, as a chunk cannot, or the compression codec fails.
    fn rewrite(&self, _rewrites: &[Option<&Rewrite>]) -> Result<Bytes, DecodeError> {
        Err(DecodeError("its format does not support required bindings".to_owned()))
    }

    /// Returns by how many bytes the stored entry may grow, so that clients still accept it.
    fn room(&self) -> usize {
        usize::MAX
    }

    /// Returns the size of each message's payload.
    fn payload_sizes(&self) -> Vec<usize> {
        vec![0; self.len()]
    }

    /// Returns all properties of each message, for display. The last value of a repeated name counts.
    fn properties(&self) -> Vec<Vec<(&str, &str)>> {
        vec![Vec::new(); self.len()]
    }

    /// Returns the reason why views lack the payload if only the metadata could be read, as for an encrypted
    /// entry.
    fn payload_error(&self) -> Option<&DecodeError> {
        None
    }
}

/// The reason why an entry cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry cannot be read: {0}")]
pub struct DecodeError(pub String);
