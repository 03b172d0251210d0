//! Message and message id types.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use parking_lot::Mutex;
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{KeyValue, MessageIdData};
use weir_wire::pulsar::{MessageMetadata, SingleMessageMetadata};

/// A message to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutgoingMessage {
    /// The payload.
    pub payload: Bytes,
    /// The properties, as name and value pairs.
    pub properties: Vec<(String, String)>,
    /// The key. Messages with the same key go to the same partition.
    pub key: Option<String>,
    /// The event time, in milliseconds since the Unix epoch.
    pub event_time: Option<u64>,
}

impl OutgoingMessage {
    /// Creates a message with only a payload.
    pub fn new(payload: impl Into<Bytes>) -> Self {
        Self { payload: payload.into(), ..Self::default() }
    }

    /// Adds a property.
    #[must_use]
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.push((name.into(), value.into()));
        self
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    pub(crate) fn batched_metadata(&self, sequence_id: u64) -> SingleMessageMetadata {
        SingleMessageMetadata {
            properties: self.pairs(),
            partition_key: self.key.clone(),
            event_time: self.event_time,
            sequence_id: Some(sequence_id),
            ..Default::default()
        }
    }

    pub(crate) fn unbatched_metadata(&self, metadata: MessageMetadata) -> MessageMetadata {
        MessageMetadata {
            properties: self.pairs(),
            partition_key: self.key.clone(),
            event_time: self.event_time,
            ..metadata
        }
    }

    fn pairs(&self) -> Vec<KeyValue> {
        self.properties.iter().map(|(name, value)| KeyValue::new(name, value)).collect()
    }
}

/// The position of a message in a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    /// The ledger id.
    pub ledger: u64,
    /// The entry id within the ledger.
    pub entry: u64,
    /// The partition index, or −1 if the topic is not partitioned.
    pub partition: i32,
    /// The index within the batch, or −1 if the message is not batched.
    pub batch_index: i32,
}

impl std::fmt::Display for MessageId {
    /// Formats the id as Pulsar does: `ledger:entry:partition`, followed by the batch index if there is one.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.ledger, self.entry, self.partition)?;
        if self.batch_index >= 0 { write!(f, ":{}", self.batch_index) } else { Ok(()) }
    }
}

impl MessageId {
    pub(crate) fn new(id: &MessageIdData, partition: i32, batch_index: i32) -> Self {
        Self { ledger: id.ledger_id, entry: id.entry_id, partition, batch_index }
    }

    pub(crate) fn entry_data(&self) -> MessageIdData {
        MessageIdData {
            ledger_id: self.ledger,
            entry_id: self.entry,
            partition: Some(self.partition).filter(|partition| *partition >= 0),
            ..Default::default()
        }
    }
}

/// A received message.
#[derive(Clone, Debug)]
pub struct ReceivedMessage {
    /// The topic or partition.
    pub topic: Arc<str>,
    /// The message id.
    pub id: MessageId,
    /// The number of times that the message's entry was delivered before.
    pub redelivery_count: u32,
    /// The name of the producer.
    pub producer_name: String,
    /// The producer's sequence id.
    pub sequence_id: u64,
    /// The publish time, in milliseconds since the Unix epoch.
    pub publish_time: u64,
    /// The event time, in milliseconds since the Unix epoch, if the producer set one.
    pub event_time: Option<u64>,
    /// The key.
    pub key: Option<String>,
    /// Whether the key is bytes in base64.
    pub key_is_base64: bool,
    /// The properties, as the producer wrote them.
    pub properties: Vec<(String, String)>,
    /// The payload.
    pub payload: Bytes,
    /// The source number of the message's topic within its consumer.
    pub(crate) source: usize,
    /// The acknowledgement state of the message's batch. `None` if it is not batched.
    pub(crate) batch: Option<Arc<BatchAcks>>,
}

impl ReceivedMessage {
    /// Returns the value of a property. If the name occurs more than once, returns the last value.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// Tracks the unacknowledged messages of a batch. The entry is complete when none remain.
#[derive(Debug)]
pub(crate) struct BatchAcks {
    unacked: Mutex<Vec<bool>>,
}

impl BatchAcks {
    /// Creates the state for a batch of `len` messages. `words` is the `ack_set` of unacknowledged messages;
    /// if it is empty, all are unacknowledged.
    pub(crate) fn new(len: u32, words: &[i64]) -> Self {
        let unacked = (0..len).map(|index| words.is_empty() || ack_set::is_unacked(words, index)).collect();
        Self { unacked: Mutex::new(unacked) }
    }

    pub(crate) fn is_unacked(&self, index: u32) -> bool {
        self.unacked.lock()[index as usize]
    }

    /// Marks one message as acknowledged and returns the id to send.
    pub(crate) fn acknowledge(&self, id: &MessageId) -> MessageIdData {
        let mut unacked = self.unacked.lock();
        unacked[id.batch_index as usize] = false;
        Self::data(id, &unacked)
    }

    /// Marks a message and all earlier ones in the batch as acknowledged, and returns the id to send.
    pub(crate) fn acknowledge_up_to(&self, id: &MessageId) -> MessageIdData {
        let mut unacked = self.unacked.lock();
        unacked[..=id.batch_index as usize].fill(false);
        Self::data(id, &unacked)
    }

    fn data(id: &MessageId, unacked: &[bool]) -> MessageIdData {
        let words = ack_set::from_unacked((0..unacked.len() as u32).filter(|index| unacked[*index as usize]));
        // An empty ack set means the entire entry. Send that as a plain acknowledgement, which servers
        // support best.
        let batch_size = (!words.is_empty()).then_some(unacked.len() as i32);
        MessageIdData { ack_set: words, batch_size, ..id.entry_data() }
    }
}

/// Returns the current time in milliseconds since the Unix epoch.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(batch_index: i32) -> MessageId {
        MessageId { ledger: 5, entry: 3, partition: -1, batch_index }
    }

    #[test]
    fn batch_is_complete_when_all_messages_are_acked() {
        let acks = BatchAcks::new(3, &[]);
        let first = acks.acknowledge(&id(1));
        assert_eq!((first.ack_set, first.batch_size), (vec![0b101], Some(3)));
        assert_eq!(acks.acknowledge(&id(0)).ack_set, [0b100]);
        let last = acks.acknowledge(&id(2));
        assert_eq!((last.ack_set, last.batch_size), (vec![], None));
    }

    #[test]
    fn cumulative_ack_covers_earlier_messages() {
        let acks = BatchAcks::new(70, &[]);
        let data = acks.acknowledge_up_to(&id(65));
        assert_eq!(ack_set::unacked(&data.ack_set, 70), [66, 67, 68, 69]);
    }

    #[test]
    fn initial_ack_set_is_applied() {
        let acks = BatchAcks::new(2, &[0b10]);
        assert!(!acks.is_unacked(0) && acks.is_unacked(1));
        assert!(acks.acknowledge(&id(1)).ack_set.is_empty());
    }

    #[test]
    fn ids_are_formatted_like_pulsars() {
        assert_eq!(id(-1).to_string(), "5:3:-1");
        assert_eq!(id(2).to_string(), "5:3:-1:2");
    }
}
