//! Pulsar entry decoder: implements the broker's [`EntryDecoder`] with `weir-wire`.

use std::borrow::Cow;
use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use murmur3::{murmur3_32, murmur3_x64_128};
use weir_net::MAX_DECOMPRESSION_RATIO;
use weir_pipeline::{
    Chunk, DecodeError, DecodedMessages, DecodedRows, DeliveryMetadata, EntryDecoder, Fill, KeyHash, Sequence,
};
use weir_types::{CpuYielder, Messages, Rewrite, TopicName};
use weir_wire::pulsar::entry;
use weir_wire::pulsar::entry::{Edit, Entry, EntryError, OpenEntry, OpenRun};

use crate::rows::append_rows;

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

    fn decode_metadata(&self, entry: &Bytes) -> Option<Box<dyn DecodedMessages>> {
        let parsed = Entry::parse(entry).ok()?;
        // The metadata of a batch's message is in its payload.
        if !parsed.is_single() || (parsed.is_batch() && parsed.is_compressed()) || self.is_damaged(entry) {
            return None;
        }
        if !parsed.is_compressed() {
            return Some(Box::new(self.decoded(parsed.open(self.limit).ok()?)));
        }
        let payload_error = Some(DecodeError("its payload was not decompressed".to_owned()));
        Some(Box::new(DecodedEntry { payload_error, ..self.decoded(parsed.open_without_payload()?) }))
    }

    fn decode_run(
        &self,
        bytes: &Bytes,
        entries: &[Range<usize>],
        needs_payloads: bool,
    ) -> Option<Box<dyn DecodedRows>> {
        let yielder = CpuYielder::default();
        let entries = entries.iter().cloned().inspect(|entry| yielder.record(entry.len()));
        let open = if needs_payloads { OpenRun::open } else { OpenRun::open_without_payloads };
        Some(Box::new(DecodedRun(open(bytes, entries)?)))
    }

    fn has_plain_properties(&self, entry: &Bytes) -> bool {
        Entry::parse(entry).is_ok_and(|entry| !entry.is_compressed() && !entry.is_encrypted())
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

struct DecodedRun(OpenRun);

impl DecodedRows for DecodedRun {
    fn len(&self) -> usize {
        self.0.messages().len()
    }

    fn view<'a>(&'a self, topic: &'a TopicName, view: &mut Messages<'a>) {
        append_rows(&self.0.messages(), topic, view);
    }

    fn publish_time(&self) -> u64 {
        self.0.messages().map(|message| message.publish_time()).min().unwrap_or(0)
    }

    fn schema_version(&self) -> Option<u64> {
        self.0.schema_version()
    }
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

impl DecodedRows for DecodedEntry {
    fn len(&self) -> usize {
        self.entry.len()
    }

    fn view<'a>(&'a self, topic: &'a TopicName, view: &mut Messages<'a>) {
        append_rows(&self.entry.messages(), topic, view);
    }

    fn publish_time(&self) -> u64 {
        self.entry.entry().publish_time()
    }

    fn schema_version(&self) -> Option<u64> {
        self.entry.entry().schema_version()
    }
}

impl DecodedMessages for DecodedEntry {
    fn decompressed_bytes(&self) -> usize {
        self.entry.decompressed_bytes()
    }

    fn is_batch(&self) -> bool {
        self.entry.is_batch()
    }

    fn retain(&self, keep: &[bool]) -> Result<Bytes, DecodeError> {
        self.deliverable(self.entry.keep(keep))
    }

    fn align(&self, keep: &[bool], max_ordered_bytes: usize) -> Result<Bytes, DecodeError> {
        self.deliverable(self.entry.align(keep, max_ordered_bytes))
    }

    fn fill(&self, keep: &[bool], fill: Fill) -> Result<Option<Bytes>, DecodeError> {
        let max_bytes = self.max_message_size.min(fill.max_bytes as usize);
        self.entry.fill(keep, fill.slots as usize, max_bytes).map_err(|error| decode_error(&error))
    }

    fn unbatch(&self, index: usize) -> Result<Bytes, DecodeError> {
        self.deliverable(self.entry.unbatch(index))
    }

    fn mask(&self, keep: &[bool], slots: usize) -> Result<Bytes, DecodeError> {
        self.deliverable(self.entry.mask_to(keep, slots))
    }

    fn rewrite(&self, rewrites: &[Option<&Rewrite>]) -> Result<Bytes, DecodeError> {
        let edits = self.entry.messages().zip(rewrites).map(|(message, rewrite)| {
            let message = &message;
            let property = |index| {
                (message.property_name(index).unwrap_or_default(), move || message.property_at(index))
            };
            let before = (0..message.property_count()).map(property);
            rewrite.map(|rewrite| Edit {
                payload: rewrite.payload.as_deref(),
                properties: rewrite.changes_properties().then(|| rewrite.all_properties_lazily(before)),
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

    fn payload_error(&self) -> Option<&DecodeError> {
        self.payload_error.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weir_types::{Cell, Field};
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

    #[test]
    fn compressed_batch_has_no_plain_properties() {
        let decoder = PulsarEntryDecoder::new(1 << 20);
        let mut compressed = BatchBuilder::new();
        compressed.push(SingleMessageMetadata::default(), b"");
        let compressed = compressed.finish(MessageMetadata::default(), CompressionType::Lz4).unwrap();
        assert!(decoder.has_plain_properties(&batch(&[&[("a", "b")]])));
        assert!(!decoder.has_plain_properties(&compressed));
        assert!(!decoder.has_plain_properties(&Bytes::from_static(b"not an entry")));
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
    fn view_of_a_run_is_that_of_its_entries() {
        use Field::{
            DeliverAtTime, Key, Payload, Producer, Properties, Property, PublishTime, ReplicatedFrom,
        };
        let entries = [("a", 7, "1"), ("bb", 5, "22"), ("a", 6, "")].map(|(name, time, value)| {
            let metadata = MessageMetadata {
                producer_name: name.into(),
                publish_time: time,
                properties: vec![KeyValue::new("a", "first"), KeyValue::new(name, value)],
                partition_key: (time > 5).then(|| value.into()),
                replicated_from: (time < 7).then(|| name.into()),
                deliver_at_time: Some(time.cast_signed()),
                ..MessageMetadata::default()
            };
            entry::write(&metadata, value.as_bytes())
        });
        let [first, second, third] = entries.each_ref().map(Bytes::len);
        let ranges = [0..first, first..first + second, first + second..first + second + third];
        let (decoder, topic) = (PulsarEntryDecoder::new(1 << 20), TopicName::new("t").unwrap());
        let run = decoder.decode_run(&entries.concat().into(), &ranges, true).unwrap();
        assert_eq!((run.len(), run.publish_time()), (3, 5));
        let decoded = entries.each_ref().map(|entry| decoder.decode(entry).unwrap());
        let fields: Arc<[Field]> = [
            Property("a".into()),
            Properties,
            Key,
            Producer,
            PublishTime,
            ReplicatedFrom,
            DeliverAtTime,
            Payload,
        ]
        .into();
        for new in [Messages::new, Messages::for_components] {
            let (mut together, mut each) = (new(fields.clone()), new(fields.clone()));
            run.view(&topic, &mut together);
            decoded.iter().for_each(|entry| entry.view(&topic, &mut each));
            for (row, column) in (0..3).flat_map(|row| (0..fields.len()).map(move |column| (row, column))) {
                assert_eq!(
                    together.cell(row, column),
                    each.cell(row, column),
                    "row {row} of {:?}",
                    fields[column]
                );
            }
            assert_eq!(together.cell(1, 3), Cell::Text("bb"));
        }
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

    #[test]
    fn properties_of_an_unbatched_message_need_no_decompression() {
        let (decoder, topic) = (PulsarEntryDecoder::new(1 << 20), TopicName::new("t").unwrap());
        let metadata = MessageMetadata { properties: vec![KeyValue::new("a", "1")], ..Default::default() };
        let entry = entry::single(metadata, &"payload".into(), CompressionType::Zstd).unwrap();
        let (alone, ranges) =
            (decoder.decode_metadata(&entry).unwrap(), Vec::from_iter(Some(0..entry.len())));
        assert!(alone.payload_error().is_some() && decoder.decode_run(&entry, &ranges, true).is_none());
        let run = decoder.decode_run(&entry, &ranges, false).unwrap();
        let mut view = Messages::new([Field::Property("a".into())].into());
        alone.view(&topic, &mut view);
        run.view(&topic, &mut view);
        assert_eq!([view.cell(0, 0), view.cell(1, 0)], [Cell::Text("1"); 2]);

        let mut batch = BatchBuilder::new();
        batch.push(SingleMessageMetadata::default(), b"");
        let batch = batch.finish(MessageMetadata::default(), CompressionType::Zstd).unwrap();
        assert!(decoder.decode_metadata(&batch).is_none());
        assert!(decoder.decode_run(&batch, &Vec::from_iter(Some(0..batch.len())), false).is_none());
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
                assert!(decoder.decode_metadata(&entry).is_none(), "{entry:?}");
                let ranges = Vec::from_iter(Some(0..entry.len()));
                for needs_payloads in [true, false] {
                    assert!(decoder.decode_run(&entry, &ranges, needs_payloads).is_none(), "{entry:?}");
                }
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
