//! Zero-copy view of one message of an entry.
//!
//! A message's metadata is scanned once, when its entry is opened, and the fields that a filter may read are
//! recorded as byte ranges. A batch of a thousand messages therefore needs two allocations rather than
//! thousands.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;

use super::Entry;
use super::run::Envelope;
use crate::pulsar::protobuf_reader::{Value, fields};

/// Maximum number of properties across all messages of an entry: ten each for 100,000 messages. A six-byte
/// property uses sixteen bytes here, and as many again when it is read.
const MAX_PROPERTIES: usize = 1 << 20;

/// A byte range in an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    start: u32,
    end: u32,
}

impl Span {
    /// Creates a span. `range` refers to a decompressed payload or to metadata, both of which are far below 4
    /// GiB.
    pub(super) fn new(range: &Range<usize>) -> Self {
        Self { start: range.start as u32, end: range.end as u32 }
    }

    /// Returns the span moved forward by `offset` bytes.
    pub(super) fn after(self, offset: usize) -> Self {
        Self::new(&(offset + self.start as usize..offset + self.end as usize))
    }

    pub(super) fn slice(self, text: &[u8]) -> &[u8] {
        &text[self.start as usize..self.end as usize]
    }
}

/// The properties of an entry's messages, and repaired copies of strings that were not UTF-8.
///
/// Clients built on the C++ client may send arbitrary bytes as a property or key. Such a string is read as
/// the Java client reads it, with U+FFFD for each invalid sequence. The entry itself is not changed.
#[derive(Clone, Debug, Default)]
pub(super) struct StringTable {
    /// The name and value of each property, in message order.
    pub(super) properties: Vec<(Span, Span)>,
    /// The repaired strings. Spans address them as if they followed the parsed bytes.
    repaired: String,
}

impl StringTable {
    /// Records the string at `range` of `parsed`, repairing it if necessary.
    fn record(&mut self, parsed: &[u8], range: Range<usize>) -> Span {
        let Cow::Owned(repaired) = String::from_utf8_lossy(&parsed[range.clone()]) else {
            return Span::new(&range);
        };
        let start = parsed.len() + self.repaired.len();
        self.repaired.push_str(&repaired);
        Span::new(&(start..start + repaired.len()))
    }

    #[inline]
    fn bytes<'a>(&'a self, parsed: &'a [u8], span: Span) -> &'a [u8] {
        let (start, end) = (span.start as usize, span.end as usize);
        parsed
            .get(start..end)
            .unwrap_or_else(|| &self.repaired.as_bytes()[start - parsed.len()..end - parsed.len()])
    }

    /// Returns a string that was recorded from `parsed`.
    #[inline]
    pub(super) fn get<'a>(&'a self, parsed: &'a [u8], span: Span) -> &'a str {
        std::str::from_utf8(self.bytes(parsed, span))
            .expect("strings are validated or repaired when they are recorded")
    }

    /// Returns the memory use in bytes.
    pub(super) fn size(&self) -> usize {
        size_of_val(self.properties.as_slice()) + self.repaired.len()
    }
}

/// The numbers of the recorded fields. Entry metadata and batched message metadata use different numbers for
/// the same fields.
pub(super) struct FieldNumbers {
    properties: u32,
    key: u32,
    key_is_base64: u32,
    ordering_key: u32,
    event_time: u32,
    sequence_id: u32,
    null_value: u32,
    payload_size: u32,
    compacted_out: u32,
}

/// Field numbers in `MessageMetadata`. 0 marks a field that it does not have.
pub(super) const ENTRY_FIELDS: FieldNumbers = FieldNumbers {
    properties: 4,
    key: 6,
    key_is_base64: 17,
    ordering_key: 18,
    event_time: 12,
    sequence_id: 2,
    null_value: 25,
    payload_size: 0,
    compacted_out: 0,
};

/// Field numbers in `SingleMessageMetadata`.
pub(super) const BATCHED_FIELDS: FieldNumbers = FieldNumbers {
    properties: 1,
    key: 2,
    key_is_base64: 6,
    ordering_key: 7,
    event_time: 5,
    sequence_id: 8,
    null_value: 9,
    payload_size: 3,
    compacted_out: 4,
};

/// The parsed metadata of a message.
#[derive(Clone, Debug, Default)]
pub(super) struct ParsedMessage {
    /// The range of its properties among those of the entry.
    properties: Range<usize>,
    /// Whether two of its properties may have the same name.
    may_have_duplicates: bool,
    pub(super) key: Option<Span>,
    pub(super) key_is_base64: bool,
    pub(super) ordering_key: Option<Span>,
    event_time: u64,
    pub(super) sequence_id: Option<u64>,
    null_value: bool,
    compacted_out: bool,
    pub(super) payload_size: Option<i32>,
    /// The range of its payload in the entry's decompressed payload.
    pub(super) payload: Range<usize>,
    /// The range of the whole message there, including its length and metadata.
    pub(super) record: Range<usize>,
}

/// Parses the metadata at `range` of `text`. Appends its properties to `strings`, and passes the fields that
/// are not recorded here to `others`.
///
/// # Errors
/// With an error message, when the metadata is invalid.
pub(super) fn parse(
    text: &[u8],
    range: Range<usize>,
    tags: &FieldNumbers,
    strings: &mut StringTable,
    mut others: impl FnMut(u32, Value<'_>) -> Result<(), String>,
) -> Result<ParsedMessage, String> {
    let base = range.start;
    let in_text = |range: Range<usize>| base + range.start..base + range.end;
    let first = strings.properties.len();
    let mut parsed = ParsedMessage::default();
    // A one-hash Bloom filter over the length and the first and last byte of each name. Distinct bits prove
    // that the names are distinct.
    let mut seen = 0_u128;
    for field in fields(&text[range]) {
        let field = field.map_err(|error| error.to_string())?;
        match (field.tag, field.value) {
            (tag, Value::Bytes(_, range)) if tag == tags.properties => {
                if strings.properties.len() == MAX_PROPERTIES {
                    return Err(format!("the entry has more than {MAX_PROPERTIES} properties"));
                }
                let (name, value) = property(text, in_text(range), strings)?;
                let bit = name_bit(strings.bytes(text, name));
                parsed.may_have_duplicates |= seen & bit != 0;
                seen |= bit;
                strings.properties.push((name, value));
            }
            (tag, Value::Bytes(_, range)) if tag == tags.key => {
                parsed.key = Some(strings.record(text, in_text(range)));
            }
            (tag, Value::Bytes(_, range)) if tag == tags.ordering_key => {
                parsed.ordering_key = Some(Span::new(&in_text(range)));
            }
            (tag, Value::Varint(value)) if tag == tags.event_time => parsed.event_time = value,
            (tag, Value::Varint(value)) if tag == tags.sequence_id => parsed.sequence_id = Some(value),
            (tag, Value::Varint(value)) if tag == tags.key_is_base64 => parsed.key_is_base64 = value != 0,
            (tag, Value::Varint(value)) if tag == tags.null_value => parsed.null_value = value != 0,
            (tag, Value::Varint(value)) if tag == tags.compacted_out => parsed.compacted_out = value != 0,
            (tag, Value::Varint(value)) if tag == tags.payload_size => {
                parsed.payload_size = Some(value as i32);
            }
            (tag, value) => others(tag, value)?,
        }
    }
    parsed.properties = first..strings.properties.len();
    Ok(parsed)
}

/// Parses the `KeyValue` at `range` of `text`.
#[inline]
fn property(text: &[u8], range: Range<usize>, strings: &mut StringTable) -> Result<(Span, Span), String> {
    let (base, bytes) = (range.start, &text[range]);
    if let Some((name, value)) = property_fast_path(bytes) {
        let at = |range: Range<usize>| Span::new(&(base + range.start..base + range.end));
        return Ok((at(name), at(value)));
    }
    let (mut name, mut value) = (None, None);
    for field in fields(bytes) {
        let field = field.map_err(|error| error.to_string())?;
        let Value::Bytes(_, range) = field.value else { continue };
        match field.tag {
            1 => name = Some(strings.record(text, base + range.start..base + range.end)),
            2 => value = Some(strings.record(text, base + range.start..base + range.end)),
            _ => {}
        }
    }
    name.zip(value).ok_or_else(|| "a property has no name or no value".to_owned())
}

/// Fast path for a `KeyValue` as producers write it: name then value, once each, both UTF-8 and shorter than
/// 128 bytes. Returns their ranges, or `None` for any other form. It is twice as fast as iterating over the
/// fields.
fn property_fast_path(bytes: &[u8]) -> Option<(Range<usize>, Range<usize>)> {
    const NAME: u8 = 1 << 3 | 2;
    const VALUE: u8 = 2 << 3 | 2;
    let [NAME, name_len @ 0..0x80, rest @ ..] = bytes else { return None };
    let (name, rest) = rest.split_at_checked(usize::from(*name_len))?;
    let [VALUE, value_len @ 0..0x80, value @ ..] = rest else { return None };
    // The framing bytes are ASCII, so the whole is UTF-8 exactly if both strings are.
    if value.len() != usize::from(*value_len) || !(bytes.is_ascii() || std::str::from_utf8(bytes).is_ok()) {
        return None;
    }
    let name = 2..2 + name.len();
    let value = name.end + 2..bytes.len();
    Some((name, value))
}

fn name_bit(name: &[u8]) -> u128 {
    let first = usize::from(*name.first().unwrap_or(&0));
    let last = usize::from(*name.last().unwrap_or(&0));
    1 << ((name.len() ^ first << 1 ^ last << 3) % 128)
}

#[inline]
pub(super) fn check_utf8(what: &str, bytes: &[u8]) -> Result<(), String> {
    if bytes.is_ascii() {
        return Ok(());
    }
    std::str::from_utf8(bytes).map(drop).map_err(|error| format!("the {what} is not UTF-8: {error}"))
}

/// A message of an [`OpenEntry`](super::OpenEntry) or an [`OpenRun`](super::OpenRun).
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The bytes that its spans refer to.
    pub(super) text: &'a [u8],
    pub(super) strings: &'a StringTable,
    /// The bytes that contain its payload.
    pub(super) body: &'a Bytes,
    pub(super) parsed: &'a ParsedMessage,
    pub(super) holder: Holder<'a>,
}

/// The source of a message's producer, publish time and other entry-level fields.
#[derive(Clone, Copy, Debug)]
pub(super) enum Holder<'a> {
    Entry(&'a Entry),
    Run(&'a Envelope),
}

impl<'a> Message<'a> {
    /// Returns the properties as the producer wrote them. A name may occur twice, in which case the last
    /// value applies.
    pub fn properties(&self) -> impl ExactSizeIterator<Item = (&'a str, &'a str)> + use<'a> {
        let Self { text, strings, .. } = *self;
        strings.properties[self.parsed.properties.clone()]
            .iter()
            .map(move |(name, value)| (strings.get(text, *name), strings.get(text, *value)))
    }

    /// Returns whether two properties may have the same name. `false` is exact.
    #[inline]
    pub fn may_have_duplicate_names(&self) -> bool {
        self.parsed.may_have_duplicates
    }

    /// Returns the number of properties.
    #[inline]
    pub fn property_count(&self) -> usize {
        self.parsed.properties.len()
    }

    /// Returns the UTF-8 name of the property at `index`, or `None` if it is out of range.
    #[inline(always)]
    pub fn property_name(&self, index: usize) -> Option<&'a [u8]> {
        let (name, _) = self.strings.properties[self.parsed.properties.clone()].get(index)?;
        Some(self.strings.bytes(self.text, *name))
    }

    /// Returns the value of the property at `index`.
    ///
    /// # Panics
    /// When `index` is out of range.
    #[inline]
    pub fn property_value(&self, index: usize) -> &'a str {
        let (_, value) = self.strings.properties[self.parsed.properties.clone()][index];
        self.strings.get(self.text, value)
    }

    /// Returns the name and the value of the property at `index`.
    ///
    /// # Panics
    /// When the index is out of range.
    pub fn property_at(&self, index: usize) -> (&'a str, &'a str) {
        let (name, value) = self.strings.properties[self.parsed.properties.clone()][index];
        (self.strings.get(self.text, name), self.strings.get(self.text, value))
    }

    /// Returns the value of the named property, if present.
    pub fn property(&self, name: &str) -> Option<&'a str> {
        self.properties().filter(|(key, _)| *key == name).last().map(|(_, value)| value)
    }

    /// Returns the partition key as the producer wrote it: in base64 if [`Message::key_is_base64`].
    #[inline]
    pub fn key(&self) -> Option<&'a str> {
        self.parsed.key.map(|span| self.strings.get(self.text, span))
    }

    /// Returns whether the partition key is base64-encoded bytes.
    #[inline]
    pub fn key_is_base64(&self) -> bool {
        self.parsed.key_is_base64
    }

    /// Returns the ordering key.
    pub fn ordering_key(&self) -> Option<&'a [u8]> {
        self.parsed.ordering_key.map(|span| span.slice(self.text))
    }

    /// Returns the event time in milliseconds since the Unix epoch, if the producer set one.
    pub fn event_time(&self) -> Option<u64> {
        Some(self.parsed.event_time).filter(|time| *time != 0)
    }

    /// Returns the publish time in milliseconds since the Unix epoch. All messages of a batch share it.
    pub fn publish_time(&self) -> u64 {
        match self.holder {
            Holder::Entry(entry) => entry.publish_time(),
            Holder::Run(envelope) => envelope.publish_time,
        }
    }

    /// Returns the producer name.
    pub fn producer_name(&self) -> &'a str {
        match self.holder {
            Holder::Entry(entry) => entry.producer_name(),
            Holder::Run(envelope) => self.strings.get(self.text, envelope.producer_name),
        }
    }

    /// Returns the cluster from which the message was replicated.
    pub fn replicated_from(&self) -> Option<&'a str> {
        match self.holder {
            Holder::Entry(entry) => entry.replicated_from(),
            Holder::Run(envelope) => envelope.replicated_from.map(|it| self.strings.get(self.text, it)),
        }
    }

    /// Returns the time until which the producer has delayed it, in milliseconds since the Unix epoch.
    pub fn deliver_at_time(&self) -> Option<i64> {
        match self.holder {
            Holder::Entry(entry) => entry.deliver_at_time(),
            Holder::Run(envelope) => envelope.deliver_at_time,
        }
    }

    /// Returns the sequence ID. Like Pulsar's clients, falls back to that of the batch.
    pub fn sequence_id(&self) -> u64 {
        match (self.parsed.sequence_id, self.holder) {
            (None, Holder::Entry(entry)) => entry.sequence_id(),
            (own, _) => own.unwrap_or(0),
        }
    }

    /// Returns the decompressed payload, which shares the entry's memory.
    #[inline]
    pub fn payload(&self) -> Bytes {
        self.body.slice(self.parsed.payload.clone())
    }

    /// Returns whether the value is null, as opposed to empty.
    #[inline]
    pub fn is_null(&self) -> bool {
        self.parsed.null_value
    }

    /// Returns whether compaction has removed the message. Clients skip such messages.
    pub fn is_compacted_out(&self) -> bool {
        self.parsed.compacted_out
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::pulsar::command::KeyValue;
    use prost::Message as _;

    /// Reference implementation that parses a property field by field.
    fn by_fields(bytes: &[u8]) -> Option<(Cow<'_, str>, Cow<'_, str>)> {
        let (mut name, mut value) = (None, None);
        for field in fields(bytes) {
            let field = field.ok()?;
            if let Value::Bytes(text, _) = field.value {
                match field.tag {
                    1 => name = Some(text),
                    2 => value = Some(text),
                    _ => {}
                }
            }
        }
        Some((String::from_utf8_lossy(name?), String::from_utf8_lossy(value?)))
    }

    #[track_caller]
    fn check(bytes: &[u8]) {
        let mut strings = StringTable::default();
        let found = property(bytes, 0..bytes.len(), &mut strings).ok();
        let found =
            found.map(|(name, value)| (strings.get(bytes, name).into(), strings.get(bytes, value).into()));
        assert_eq!(found, by_fields(bytes), "{bytes:02x?}");
    }

    #[test]
    fn character_split_across_name_and_value_is_invalid() {
        // The two halves would form one character, but the framing bytes separate them.
        check(b"\x0a\x02a\xc3\x12\x01\xbc");
        check("\u{a}\u{2}a\u{12}\u{1}\u{fc}".as_bytes());
        check(b"\x0a\x00\x12\x00");
        check(b"\x0a\x01a\x12\x02b");
        check(b"\x12\x01b\x0a\x01a");
    }

    proptest! {
        #[test]
        fn fast_path_matches_reference_parser(
            key in "\\PC{0,140}", value in "\\PC{0,140}", at in any::<prop::sample::Index>(), flip in 0_u8..255,
        ) {
            let mut bytes = KeyValue::new(key, value).encode_to_vec();
            check(&bytes);
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            check(&bytes);
            bytes.truncate(at);
            check(&bytes);
        }
    }
}
