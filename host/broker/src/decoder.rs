//! What the broker must know of a protocol's entries, without knowing the protocol.

use bytes::Bytes;
use weir_filter::{Messages, TopicName};

use crate::subscription::KeyHash;

/// Reads the entries of one protocol. `host` implements it over `wire`.
pub trait EntryDecoder: Send + Sync + 'static {
    /// Opens an entry: decompresses and splits it. Called on a judging thread.
    ///
    /// # Errors
    /// When not even the metadata of its messages can be read (a batch that is encrypted, corrupt or too large). Where the binding
    /// says to deliver what breaks it is delivered then, else it is withheld: no filter has judged it, so
    /// it is never acknowledged.
    fn open(&self, entry: &Bytes) -> Result<Box<dyn OpenedEntry>, DecodeError>;

    /// The same ahead of time, for entries that take little more memory open than stored; `None` for others, which are opened
    /// when they are judged, once for all subscriptions. Called on any thread that may wait.
    fn open_ahead(&self, _entry: &Bytes) -> Option<Box<dyn OpenedEntry>> {
        None
    }

    /// Opens a message that came in several entries as one; `others` come behind the first, in order, and are all there.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    fn open_whole(&self, first: &Bytes, others: &[Bytes]) -> Result<Box<dyn OpenedEntry>, DecodeError>;

    /// When the producer published the entry, in milliseconds since 1970: for seeking by time. Should
    /// read the head of the entry only.
    ///
    /// # Errors
    /// When the bytes are not an entry.
    fn publish_time(&self, entry: &Bytes) -> Result<u64, DecodeError>;

    /// What the entry's producer wants of those who deliver it. Should read the head of the entry only; one that cannot be
    /// read wants nothing.
    fn head(&self, entry: &Bytes) -> Head;

    /// Who sent the entry, and which of its messages it holds, by the numbers that their producer gave them. Should read
    /// the head of the entry only; `None` if it cannot be read.
    fn sequence(&self, entry: &Bytes) -> Option<(String, Sequence)>;

    /// The hash of the entry's key, by which key-shared subscriptions share entries. Should read the head of the entry
    /// only; an entry whose head cannot be read has any.
    fn key(&self, entry: &Bytes) -> KeyHash;
}

/// What a producer wants of those who deliver an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The time before which it is not to be delivered, in milliseconds since 1970.
    pub deliver_at: Option<u64>,
    /// It is one of several pieces of a message.
    pub piece: Option<Piece>,
}

/// The hash of what a producer calls a message: it may be of any length.
pub type MessageHash = u128;

/// One of several entries that a message lies in: a consumer needs all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// Of what all pieces of the message say, and no other one's.
    pub message: MessageHash,
    /// It comes before the others.
    pub is_first: bool,
    /// It comes after them.
    pub is_last: bool,
}

/// A producer's numbers of the messages in an entry: they grow from one entry to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// That of the last one.
    pub last: u64,
    /// Whether the last one ends here: false for all chunks of a message but the last.
    pub is_whole: bool,
}

/// An entry whose messages can be seen one by one.
pub trait OpenedEntry: Send + Sync {
    /// How many messages it holds; at least 1.
    fn len(&self) -> usize;

    /// Never: an entry holds a message.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many bytes it takes unpacked, about: what holding it open costs.
    fn unpacked_bytes(&self) -> usize;

    /// Whether it is a batch, so that single messages of it can be left out.
    fn is_batch(&self) -> bool;

    /// Appends one row for each message, in order. `topic` is where the entry lies, partition and all.
    fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>);

    /// The entry rewritten to the messages at which `keep` is true: same producer, times, sequence ids
    /// and compression, the count of messages to match. `keep` has [`len`](Self::len) items, at least
    /// one of them true; only called on batches.
    ///
    /// # Errors
    /// When it cannot be written (a codec failed).
    fn keep(&self, keep: &[bool]) -> Result<Bytes, DecodeError>;

    /// As [`keep`](Self::keep), with an empty slot in place of each other message and `padding` further empty slots at
    /// the end, so that the kept messages keep their indexes.
    ///
    /// # Errors
    /// As `keep`.
    fn mask(&self, keep: &[bool], padding: usize) -> Result<Bytes, DecodeError>;

    /// Why its payload is missing from views, if only its metadata could be read: it is encrypted, for example.
    fn payload_error(&self) -> Option<&DecodeError> {
        None
    }
}

/// Why an entry's messages cannot be seen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry cannot be read: {0}")]
pub struct DecodeError(pub String);
