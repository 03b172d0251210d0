//! Pulsar entry decoder: implements the broker's [`EntryDecoder`] with `weir-wire`.

use std::borrow::Cow;
use std::collections::HashSet;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use murmur3::{murmur3_32, murmur3_x64_128};
use weir_net::MAX_DECOMPRESSION_RATIO;
use weir_pipeline::{Chunk, DecodeError, DecodedMessages, DeliveryMetadata, EntryDecoder, KeyHash, Sequence};
use weir_types::{Field, Messages, Properties, Rewrite, TopicName};
use weir_wire::pulsar::entry;
use weir_wire::pulsar::entry::{Edit, Entry, EntryError, Message, OpenEntry};

/// Decoder for Pulsar entries.
pub struct PulsarEntryDecoder {
    /// Maximum decompressed size of an entry in bytes.
    limit: usize,
    max_message_size: usize,
}

impl PulsarEntryDecoder {
    /// Creates a decoder for entries of at most `max_message_size` bytes on the wire. An entry that
    /// decompresses to more than eight times that size is treated as unreadable.
    pub fn new(max_message_size: usize) -> Self {
        Self { limit: max_message_size.saturating_mul(MAX_DECOMPRESSION_RATIO), max_message_size }
    }

    fn decoded(&self, entry: OpenEntry) -> DecodedEntry {
        DecodedEntry { entry, payload_error: None, max_message_size: self.max_message_size }
    }
}

impl EntryDecoder for PulsarEntryDecoder {
    fn decode(&self, entry: &Bytes) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        let parse = || Entry::parse_verified(entry).map_err(|error| decode_error(&error));
        let error = match parse()?.open(self.limit) {
            Ok(entry) => return Ok(Box::new(self.decoded(entry))),
            Err(error) => decode_error(&error),
        };
        let Some(entry) = parse()?.open_without_payload() else { return Err(error) };
        Ok(Box::new(DecodedEntry { payload_error: Some(error), ..self.decoded(entry) }))
    }

    /// Opens only uncompressed entries with one message. For other entries, the stored size does not bound
    /// the number of messages or the decompressed size.
    fn decode_ahead(&self, entry: &Bytes) -> Option<Box<dyn DecodedMessages>> {
        let parsed = Entry::parse(entry).ok().filter(|entry| entry.is_single() && !entry.is_compressed())?;
        if self.is_damaged(entry) {
            return None;
        }
        Some(Box::new(self.decoded(parsed.open(self.limit).ok()?)))
    }

    fn is_damaged(&self, entry: &Bytes) -> bool {
        entry::is_damaged(entry)
    }

    fn decode_chunked(
        &self,
        first: &Bytes,
        others: &[Bytes],
    ) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        let others: Result<Vec<Entry>, _> = others.iter().map(Entry::parse_verified).collect();
        let decoded = others
            .and_then(|others| Entry::parse_verified(first)?.open_with(&others, self.limit))
            .map_err(|error| decode_error(&error))?;
        Ok(Box::new(self.decoded(decoded)))
    }

    fn publish_time(&self, entry: &Bytes) -> Result<u64, DecodeError> {
        Entry::parse(entry).map(|entry| entry.publish_time()).map_err(|error| decode_error(&error))
    }

    fn delivery_metadata(&self, entry: &Bytes) -> DeliveryMetadata {
        let entry::DispatchMetadata { deliver_at, chunk } = entry::dispatch_metadata(entry);
        let chunk_info = chunk.map(|chunk| Chunk {
            message: murmur3_x64_128(&mut &*chunk.uuid, 0).expect("reading from a slice cannot fail"),
            is_first: chunk.index == 0,
            is_last: chunk.index.checked_add(1) == Some(chunk.total),
        });
        DeliveryMetadata { deliver_at, chunk: chunk_info }
    }

    fn sequence(&self, entry: &Bytes) -> Option<(String, Sequence)> {
        let entry = Entry::parse(entry).ok()?;
        // All chunks of a message share its sequence ID.
        let sequence = Sequence { last: entry.last_sequence_id(), is_complete: entry.is_last_chunk() };
        Some((entry.producer_name().to_owned(), sequence))
    }

    fn key(&self, entry: &Bytes) -> KeyHash {
        Entry::parse(entry).map_or(0, |entry| key_hash(&entry))
    }
}

/// Returns the hash slot (0 to 65,535) of an entry's key. Uses the ordering key, then the partition key, then
/// producer name and sequence ID, which spreads entries without a key evenly.
///
/// Source: Pulsar `Commands.peekStickyKey`, `Murmur3_32Hash`, `StickyKeyConsumerSelector`.
fn key_hash(entry: &Entry) -> KeyHash {
    let key: Cow<'_, [u8]> = match (entry.ordering_key(), entry.key()) {
        (Some(key), _) => Cow::Borrowed(key),
        (None, Some(key)) if entry.key_is_base64() => {
            // A key that is not valid base64 is used as it is.
            BASE64_STANDARD.decode(key).map_or(Cow::Borrowed(key.as_bytes()), Cow::Owned)
        }
        (None, Some(key)) => Cow::Borrowed(key.as_bytes()),
        (None, None) => format!("{}-{}", entry.producer_name(), entry.sequence_id()).into_bytes().into(),
    };
    let hash = murmur3_32(&mut &*key, 0).expect("reading from a slice cannot fail");
    // Pulsar clears the sign bit of the hash and takes the remainder modulo 65,536.
    (hash & 0xffff) as KeyHash
}

pub(super) fn decode_error(error: &EntryError) -> DecodeError {
    let cause = std::error::Error::source(error);
    DecodeError(cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
}

struct DecodedEntry {
    entry: OpenEntry,
    payload_error: Option<DecodeError>,
    max_message_size: usize,
}

impl DecodedEntry {
    /// Rejects a filtered batch that is too large for clients. It may compress less well than the producer's
    /// batch.
    fn deliverable(&self, reduced: Result<Bytes, EntryError>) -> Result<Bytes, DecodeError> {
        let reduced = reduced.map_err(|error| decode_error(&error))?;
        let limit = self.max_message_size.max(self.entry.entry().stored_bytes());
        if reduced.len() > limit {
            let size = reduced.len();
            return Err(DecodeError(format!("the filtered batch has {size} bytes, the limit is {limit}")));
        }
        Ok(reduced)
    }
}

impl DecodedMessages for DecodedEntry {
    fn len(&self) -> usize {
        self.entry.len()
    }

    fn decompressed_bytes(&self) -> usize {
        self.entry.decompressed_bytes()
    }

    fn is_batch(&self) -> bool {
        self.entry.is_batch()
    }

    fn view<'a>(&'a self, topic: &'a TopicName, view: &mut Messages<'a>) {
        let entry = &self.entry;
        let messages = || entry.messages();
        let Some(any) = messages().next() else { return };
        let first = view.append(messages().len());
        // Check for duplicate property names only if a filter reads properties.
        if view.reads_properties() && messages().any(|message| message.may_have_duplicate_names()) {
            let lists: Vec<Vec<(&str, &str)>> =
                messages().map(|message| deduplicated_properties(&message)).collect();
            view.fill_properties(first, lists.iter().map(Vec::as_slice));
        } else {
            view.fill_properties(first, messages().map(BorrowedProperties));
        }
        if !view.reads_more_than_properties() {
            return;
        }
        view.fill_all_properties(first, messages().map(|message| message.properties()));
        view.fill_text(&Field::Topic, first, topic.as_str());
        view.fill_text(&Field::Producer, first, any.producer_name());
        view.fill_texts(&Field::Key, first, messages().map(|message| message.key()));
        view.fill_bytes(&Field::OrderingKey, first, messages().map(|message| message.ordering_key()));
        let publish_times = messages().map(|message| Some(signed(message.publish_time())));
        view.fill_numbers(&Field::PublishTime, first, publish_times);
        let event_times = messages().map(|message| message.event_time().map(signed));
        view.fill_numbers(&Field::EventTime, first, event_times);
        let sequence_ids = messages().map(|message| Some(signed(message.sequence_id())));
        view.fill_numbers(&Field::SequenceId, first, sequence_ids);
        view.fill_texts(&Field::ReplicatedFrom, first, messages().map(|_| entry.entry().replicated_from()));
        view.fill_numbers(&Field::DeliverAtTime, first, messages().map(|_| entry.entry().deliver_at_time()));
        view.fill_payloads(first, messages().map(|message| message.payload()));
        for (encoding, message) in view.encodings_mut(first).iter_mut().zip(messages()) {
            (encoding.is_null, encoding.key_is_base64) = (message.is_null(), message.key_is_base64());
            encoding.has_key = message.key().is_some();
        }
    }

    fn retain(&self, keep: &[bool]) -> Result<Bytes, DecodeError> {
        self.deliverable(self.entry.keep(keep))
    }

    fn unbatch(&self, index: usize) -> Result<Bytes, DecodeError> {
        self.deliverable(self.entry.unbatch(index))
    }

    fn mask(&self, keep: &[bool], slots: usize) -> Result<Bytes, DecodeError> {
        self.deliverable(self.entry.mask_to(keep, slots))
    }

    fn rewrite(&self, rewrites: &[Option<&Rewrite>]) -> Result<Bytes, DecodeError> {
        let edits = self.entry.messages().zip(rewrites).map(|(message, rewrite)| {
            rewrite.map(|rewrite| Edit {
                payload: rewrite.payload.as_deref(),
                properties: rewrite
                    .changes_properties()
                    .then(|| rewrite.all_properties(message.properties())),
            })
        });
        self.entry.edit(&Vec::from_iter(edits)).map_err(|error| decode_error(&error))
    }

    fn room(&self) -> usize {
        self.max_message_size.saturating_sub(self.entry.entry().stored_bytes())
    }

    fn payload_sizes(&self) -> Vec<usize> {
        self.entry.messages().map(|message| message.payload().len()).collect()
    }

    fn properties(&self) -> Vec<Vec<(&str, &str)>> {
        self.entry.messages().map(|message| message.properties().collect()).collect()
    }

    fn publish_time(&self) -> u64 {
        self.entry.entry().publish_time()
    }

    fn schema_version(&self) -> Option<u64> {
        self.entry.entry().schema_version()
    }

    fn payload_error(&self) -> Option<&DecodeError> {
        self.payload_error.as_ref()
    }
}

/// The properties of a message without duplicate names, borrowed from the entry.
struct BorrowedProperties<'a>(Message<'a>);

impl<'a> Properties<'a> for BorrowedProperties<'a> {
    #[inline(always)]
    fn count(&self) -> usize {
        self.0.property_count()
    }

    #[inline(always)]
    fn name(&self, index: usize) -> Option<&[u8]> {
        self.0.property_name(index)
    }

    #[inline(always)]
    fn value(&self, index: usize) -> &'a str {
        self.0.property_value(index)
    }
}

/// Returns the properties of a message, keeping the last value of a duplicate name as Pulsar's clients do.
/// They never send duplicates, but other producers may.
fn deduplicated_properties<'a>(message: &Message<'a>) -> Vec<(&'a str, &'a str)> {
    let mut properties: Vec<(&str, &str)> = message.properties().collect();
    properties.reverse();
    let mut names = HashSet::with_capacity(properties.len());
    properties.retain(|(name, _)| names.insert(*name));
    properties.reverse();
    properties
}

/// Converts a time or sequence ID to `i64`. Real values are far below 2^63, so larger ones saturate.
fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weir_types::{Cell, TopicName};
    use weir_wire::pulsar::command::{CompressionType, KeyValue};
    use weir_wire::pulsar::entry::BatchBuilder;
    use weir_wire::pulsar::{MessageMetadata, SingleMessageMetadata};

    use super::*;

    /// Builds a batch whose messages have these properties.
    fn batch(messages: &[&[(&str, &str)]]) -> Bytes {
        let mut batch = BatchBuilder::new();
        for sent in messages {
            let properties = sent.iter().map(|(name, value)| KeyValue::new(*name, *value)).collect();
            batch.push(SingleMessageMetadata { properties, ..SingleMessageMetadata::default() }, b"");
        }
        batch.finish(MessageMetadata::default(), CompressionType::None).unwrap()
    }

    /// Asserts the value of property `name` for each message, in both view formats.
    #[track_caller]
    fn check(messages: &[&[(&str, &str)]], name: &str, expected: &[Option<&str>]) {
        let topic = TopicName::new("t").unwrap();
        let opened = PulsarEntryDecoder::new(1 << 20).decode(&batch(messages)).unwrap();
        let fields: Arc<[Field]> = [Field::Property(name.into()), Field::Topic].into();
        for mut view in [Messages::new(fields.clone()), Messages::for_components(fields)] {
            opened.view(&topic, &mut view);
            let found: Vec<Cell<'_>> = (0..view.len()).map(|row| view.cell(row as u32, 0)).collect();
            let expected: Vec<Cell<'_>> =
                expected.iter().map(|value| value.map_or(Cell::Missing, Cell::Text)).collect();
            assert_eq!(found, expected);
            assert_eq!(view.cell(0, 1), Cell::Text(topic.as_str()));
        }
    }

    /// Asserts the key, ordering key, publish time, event time, producer and sequence ID of each message, in
    /// both view formats.
    #[track_caller]
    fn check_metadata(entry: &Bytes, expected: &[[Cell<'_>; 6]]) {
        use Field::{EventTime, Key, OrderingKey, Producer, PublishTime, SequenceId};
        let topic = TopicName::new("t").unwrap();
        let opened = PulsarEntryDecoder::new(1 << 20).decode(entry).unwrap();
        let fields: Arc<[Field]> = [Key, OrderingKey, PublishTime, EventTime, Producer, SequenceId].into();
        for mut view in [Messages::new(fields.clone()), Messages::for_components(fields)] {
            // Add the entry twice, since an entry is rarely the first in its view.
            opened.view(&topic, &mut view);
            opened.view(&topic, &mut view);
            assert_eq!(view.len(), 2 * expected.len());
            for (row, cells) in (0_u32..).zip(expected.iter().chain(expected)) {
                let found: Vec<Cell<'_>> = (0..cells.len()).map(|column| view.cell(row, column)).collect();
                assert_eq!(found, *cells, "row {row}");
            }
        }
    }

    #[test]
    fn view_has_metadata_of_single_messages_and_batches() {
        use Cell::{Missing, Number, Text};
        let outer = MessageMetadata {
            partition_key: Some("key".into()),
            ordering_key: Some(Bytes::from_static(b"order")),
            publish_time: 2000,
            event_time: Some(1000),
            producer_name: "p".into(),
            sequence_id: 7,
            ..MessageMetadata::default()
        };
        let single = [Text("key"), Cell::Bytes(b"order"), Number(2000), Number(1000), Text("p"), Number(7)];
        check_metadata(&entry::write(&outer, b""), &[single]);

        let own = SingleMessageMetadata {
            partition_key: Some("own".into()),
            ordering_key: Some(Bytes::from_static(b"\xff")),
            event_time: Some(1001),
            sequence_id: Some(8),
            ..SingleMessageMetadata::default()
        };
        let mut batch = BatchBuilder::new();
        batch.push(own, b"");
        batch.push(SingleMessageMetadata { sequence_id: Some(9), ..SingleMessageMetadata::default() }, b"");
        let first = [Text("own"), Cell::Bytes(b"\xff"), Number(2000), Number(1001), Text("p"), Number(8)];
        let second = [Missing, Missing, Number(2000), Missing, Text("p"), Number(9)];
        check_metadata(&batch.finish(outer, CompressionType::None).unwrap(), &[first, second]);
    }

    #[test]
    fn only_uncompressed_single_messages_are_opened_ahead() {
        let ahead =
            |entry: &Bytes| PulsarEntryDecoder::new(1 << 20).decode_ahead(entry).map(|it| it.is_batch());
        assert_eq!(ahead(&entry::write(&MessageMetadata::default(), b"")), Some(false));
        assert_eq!(ahead(&batch(&[&[]])), Some(true));
        let two = batch(&[&[], &[]]);
        assert_eq!(ahead(&two), None);
        // The metadata claims one message, but lists two compacted indices.
        let (num_messages_in_batch, compacted_batch_indexes) = (Some(1), vec![0, 1]);
        let inconsistent =
            MessageMetadata { num_messages_in_batch, compacted_batch_indexes, ..MessageMetadata::default() };
        assert_eq!(ahead(&entry::write(&inconsistent, &Entry::parse(&two).unwrap().payload())), None);
        let mut compressed = BatchBuilder::new();
        compressed.push(SingleMessageMetadata::default(), b"");
        assert_eq!(
            ahead(&compressed.finish(MessageMetadata::default(), CompressionType::Lz4).unwrap()),
            None
        );
    }

    /// Returns copies of an entry, each with one bit changed.
    fn damaged(entry: &Bytes) -> impl Iterator<Item = Bytes> {
        (0..entry.len() * 8).map(|bit| {
            let mut bytes = entry.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes.into()
        })
    }

    #[test]
    fn damaged_entry_is_neither_decoded_nor_shown() {
        let decoder = PulsarEntryDecoder::new(1 << 20);
        let readers = |entry: &Bytes| {
            [
                !decoder.is_damaged(entry),
                decoder.decode(entry).is_ok(),
                crate::as_http(entry, 1 << 20).is_ok(),
                crate::view_message(entry, 0, 1 << 20).is_ok(),
            ]
        };
        let single = |codec| entry::single(MessageMetadata::default(), &"payload".into(), codec).unwrap();
        for intact in
            [single(CompressionType::None), single(CompressionType::Lz4), batch(&[&[("a", "1")], &[]])]
        {
            assert_eq!(readers(&intact), [true; 4]);
            assert_eq!(readers(&intact.slice(6..)), [true; 4], "an entry needs no checksum");
            for entry in damaged(&intact) {
                assert_eq!(readers(&entry), [false; 4], "{entry:?}");
                assert!(decoder.decode_ahead(&entry).is_none(), "{entry:?}");
            }
        }
    }

    #[test]
    fn message_with_a_damaged_chunk_is_not_decoded() {
        let [first, last] = [0, 1].map(|index| {
            let (uuid, num_chunks_from_msg, chunk_id) = (Some("u".into()), Some(2), Some(index));
            entry::write(
                &MessageMetadata { uuid, num_chunks_from_msg, chunk_id, ..Default::default() },
                b"half",
            )
        });
        let decodes = |first: &Bytes, last: &Bytes| {
            PulsarEntryDecoder::new(1 << 20).decode_chunked(first, std::slice::from_ref(last)).is_ok()
        };
        assert!(decodes(&first, &last));
        assert!(!damaged(&first).any(|first| decodes(&first, &last)));
        assert!(!damaged(&last).any(|last| decodes(&first, &last)));
    }

    #[test]
    fn key_hashes_match_pulsar() {
        let with_key =
            |key: &str| MessageMetadata { partition_key: Some(key.into()), ..MessageMetadata::default() };
        let key_hash =
            |metadata: &MessageMetadata| PulsarEntryDecoder::new(0).key(&entry::write(metadata, b""));
        let plain = key_hash(&with_key("key"));
        assert_eq!(plain, 27_204);
        let encoded = MessageMetadata { partition_key_b64_encoded: Some(true), ..with_key("a2V5") };
        let ordering =
            MessageMetadata { ordering_key: Some(Bytes::from_static(b"key")), ..with_key("other") };
        assert_eq!([key_hash(&encoded), key_hash(&ordering)], [plain; 2]);
        let numbered = |sequence_id| MessageMetadata { sequence_id, ..MessageMetadata::default() };
        assert_ne!(key_hash(&numbered(1)), key_hash(&numbered(2)));
    }

    #[test]
    fn last_duplicate_property_wins() {
        check(
            &[&[("a", "1"), ("b", "2"), ("a", "3"), ("a", "4")], &[("b", "5"), ("a", "6")]],
            "a",
            &[Some("4"), Some("6")],
        );
        check(&[&[("", "1"), ("a", "2"), ("", "3")], &[]], "", &[Some("3"), None]);
    }

    #[test]
    fn similar_property_names_are_distinguished() {
        let names: Vec<String> = (0..200).map(|n| format!("p{n:03}x")).collect();
        let sent: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), name.as_str())).collect();
        for name in &names {
            check(
                &[&sent, &sent[100..], &sent[..100]],
                name,
                &[
                    Some(name),
                    sent[100..].iter().find(|(other, _)| other == name).map(|(_, value)| *value),
                    sent[..100].iter().find(|(other, _)| other == name).map(|(_, value)| *value),
                ],
            );
        }
    }
}
