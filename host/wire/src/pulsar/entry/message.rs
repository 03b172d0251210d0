//! One message of an entry, read in place.
//!
//! The metadata of a message are walked once, when its entry is opened, and what a filter may ask for is
//! noted as places in the bytes: a batch of a thousand messages costs two allocations, not thousands.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;

use super::OpenEntry;
use crate::pulsar::fields::{Value, fields};

/// The most properties of all messages of an entry together. A property of six bytes costs sixteen here and
/// as many again where it is read; a hundred thousand messages may have ten each.
const MAX_PROPERTIES: usize = 1 << 20;

/// A place in the bytes of an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    start: u32,
    end: u32,
}

impl Span {
    /// `range` lies in an unpacked payload or in metadata, both of which are far below 4 GiB.
    pub(super) fn new(range: &Range<usize>) -> Self {
        Self { start: range.start as u32, end: range.end as u32 }
    }

    pub(super) fn of(self, text: &[u8]) -> &[u8] {
        &text[self.start as usize..self.end as usize]
    }
}

/// The properties of an entry's messages, and the texts that were not UTF-8.
///
/// Clients built on the C++ one send any bytes as a property or key. Such a text is read as Java clients show it, with
/// U+FFFD for each invalid sequence. The entry itself is not changed.
#[derive(Clone, Debug, Default)]
pub(super) struct Texts {
    /// Name and value, message after message.
    pub(super) properties: Vec<(Span, Span)>,
    /// The repaired texts. Spans address them as if they followed the bytes that were parsed.
    repaired: String,
}

impl Texts {
    /// Notes the text at `range` of `parsed`.
    fn note(&mut self, parsed: &[u8], range: Range<usize>) -> Span {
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

    /// A text that was noted of `parsed`.
    #[inline]
    pub(super) fn get<'a>(&'a self, parsed: &'a [u8], span: Span) -> &'a str {
        std::str::from_utf8(self.bytes(parsed, span))
            .expect("texts are checked or repaired when they are noted")
    }

    /// The memory that it holds.
    pub(super) fn size(&self) -> usize {
        size_of_val(self.properties.as_slice()) + self.repaired.len()
    }
}

/// The numbers of the fields that are noted; an entry's metadata and a batched message's have the same
/// fields under different numbers.
pub(super) struct Tags {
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

/// Of `MessageMetadata`. 0 stands for what it does not have.
pub(super) const OUTER: Tags = Tags {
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

/// Of `SingleMessageMetadata`.
pub(super) const BATCHED: Tags = Tags {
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

/// What was noted of a message.
#[derive(Clone, Debug, Default)]
pub(super) struct Parsed {
    /// Which of the entry's properties are its.
    properties: Range<usize>,
    /// Two of them may have one name.
    may_repeat: bool,
    pub(super) key: Option<Span>,
    pub(super) key_is_base64: bool,
    pub(super) ordering_key: Option<Span>,
    event_time: u64,
    pub(super) sequence_id: Option<u64>,
    null_value: bool,
    compacted_out: bool,
    pub(super) payload_size: Option<i32>,
    /// Where its payload lies in the entry's unpacked payload.
    pub(super) payload: Range<usize>,
    /// Where all of it lies there, its length and metadata included.
    pub(super) record: Range<usize>,
}

/// Reads the metadata that lie at `range` of `text`; appends the properties, and has `others` look at the fields that are
/// not noted here.
///
/// # Errors
/// With a sentence, when they are not metadata of a message.
pub(super) fn parse(
    text: &[u8],
    range: Range<usize>,
    tags: &Tags,
    texts: &mut Texts,
    mut others: impl FnMut(u32, Value<'_>) -> Result<(), String>,
) -> Result<Parsed, String> {
    let base = range.start;
    let at = |range: &Range<usize>| Span::new(&(base + range.start..base + range.end));
    let first = texts.properties.len();
    let mut parsed = Parsed::default();
    // Names that differ in their length, first or last bytes mostly set different bits: then all is said.
    let mut seen = 0_u128;
    for field in fields(&text[range]) {
        let field = field.map_err(|error| error.to_string())?;
        match (field.tag, field.value) {
            (tag, Value::Bytes(_, range)) if tag == tags.properties => {
                if texts.properties.len() == MAX_PROPERTIES {
                    return Err(format!("with it the entry has more than {MAX_PROPERTIES} properties"));
                }
                let (name, value) = property(text, base + range.start..base + range.end, texts)?;
                let bit = name_bit(texts.bytes(text, name));
                parsed.may_repeat |= seen & bit != 0;
                seen |= bit;
                texts.properties.push((name, value));
            }
            (tag, Value::Bytes(_, range)) if tag == tags.key => {
                parsed.key = Some(texts.note(text, base + range.start..base + range.end));
            }
            (tag, Value::Bytes(_, range)) if tag == tags.ordering_key => {
                parsed.ordering_key = Some(at(&range));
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
    parsed.properties = first..texts.properties.len();
    Ok(parsed)
}

/// Reads the `KeyValue` at `range` of `text`.
fn property(text: &[u8], range: Range<usize>, texts: &mut Texts) -> Result<(Span, Span), String> {
    let (base, bytes) = (range.start, &text[range]);
    if let Some((name, value)) = usual_property(bytes) {
        let at = |range: Range<usize>| Span::new(&(base + range.start..base + range.end));
        return Ok((at(name), at(value)));
    }
    let (mut name, mut value) = (None, None);
    for field in fields(bytes) {
        let field = field.map_err(|error| error.to_string())?;
        let Value::Bytes(_, range) = field.value else { continue };
        match field.tag {
            1 => name = Some(texts.note(text, base + range.start..base + range.end)),
            2 => value = Some(texts.note(text, base + range.start..base + range.end)),
            _ => {}
        }
    }
    name.zip(value).ok_or_else(|| "a property lacks its name or its value".to_owned())
}

/// The places of name and value in a `KeyValue` as producers write it: both once, in this order, of less than 128
/// bytes each. `None` for others, and where they are not UTF-8. Half the work of looking at its fields one by one.
fn usual_property(bytes: &[u8]) -> Option<(Range<usize>, Range<usize>)> {
    const NAME: u8 = 1 << 3 | 2;
    const VALUE: u8 = 2 << 3 | 2;
    let [NAME, name_len @ 0..0x80, rest @ ..] = bytes else { return None };
    let (name, rest) = rest.split_at_checked(usize::from(*name_len))?;
    let [VALUE, value_len @ 0..0x80, value @ ..] = rest else { return None };
    // What stands around the texts is ASCII: so all of it is UTF-8 exactly if both of them are.
    if value.len() != usize::from(*value_len) || !(bytes.is_ascii() || std::str::from_utf8(bytes).is_ok()) {
        return None;
    }
    let name = 2..2 + name.len();
    let value = name.end + 2..bytes.len();
    Some((name, value))
}

fn name_bit(name: &[u8]) -> u128 {
    let [first, last] = [name.first(), name.last()].map(|byte| usize::from(*byte.unwrap_or(&0)));
    1 << ((name.len() ^ first << 1 ^ last << 3) % 128)
}

pub(super) fn check_text(what: &str, bytes: &[u8]) -> Result<(), String> {
    match std::str::from_utf8(bytes) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("the {what} is not UTF-8: {error}")),
    }
}

/// A message of an [`OpenEntry`].
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    entry: &'a OpenEntry,
    parsed: &'a Parsed,
}

impl<'a> Message<'a> {
    pub(super) fn new(entry: &'a OpenEntry, parsed: &'a Parsed) -> Self {
        Self { entry, parsed }
    }

    /// Its properties, as the producer wrote them: a name may come twice, and then the last one stands.
    pub fn properties(&self) -> impl ExactSizeIterator<Item = (&'a str, &'a str)> + use<'a> {
        let entry = self.entry;
        entry.texts().properties[self.parsed.properties.clone()]
            .iter()
            .map(move |(name, value)| (entry.text_at(*name), entry.text_at(*value)))
    }

    /// Whether two of its properties may have one name. If not, no two have.
    pub fn may_repeat_a_name(&self) -> bool {
        self.parsed.may_repeat
    }

    /// How many properties it has.
    #[inline]
    pub fn property_count(&self) -> usize {
        self.parsed.properties.len()
    }

    /// The name of one of its properties, which is UTF-8; `None` if there are fewer.
    #[inline]
    pub fn property_name(&self, nth: usize) -> Option<&'a [u8]> {
        let (name, _) = self.entry.texts().properties[self.parsed.properties.clone()].get(nth)?;
        Some(self.entry.texts().bytes(self.entry.text(), *name))
    }

    /// The value of one of its properties.
    ///
    /// # Panics
    /// When there are fewer.
    #[inline]
    pub fn property_value(&self, nth: usize) -> &'a str {
        let (_, value) = self.entry.texts().properties[self.parsed.properties.clone()][nth];
        self.entry.text_at(value)
    }

    /// The property of that name; `None` if it has none.
    pub fn property(&self, name: &str) -> Option<&'a str> {
        self.properties().filter(|(of, _)| *of == name).last().map(|(_, value)| value)
    }

    /// Its partition key, as the producer wrote it: in base 64 if [`Message::key_is_base64`].
    pub fn key(&self) -> Option<&'a str> {
        self.parsed.key.map(|span| self.entry.text_at(span))
    }

    /// Whether its partition key is bytes, written in base 64.
    pub fn key_is_base64(&self) -> bool {
        self.parsed.key_is_base64
    }

    /// Its ordering key.
    pub fn ordering_key(&self) -> Option<&'a [u8]> {
        self.parsed.ordering_key.map(|span| span.of(self.entry.text()))
    }

    /// The event time that the producer set, in milliseconds since 1970; `None` if it set none.
    pub fn event_time(&self) -> Option<u64> {
        Some(self.parsed.event_time).filter(|time| *time != 0)
    }

    /// When it was published, in milliseconds since 1970. All messages of a batch have its time.
    pub fn publish_time(&self) -> u64 {
        self.entry.entry.publish_time()
    }

    /// Who published it.
    pub fn producer_name(&self) -> &'a str {
        self.entry.entry.producer_name()
    }

    /// Its sequence id; that of its batch if it has none of its own, as Pulsar's clients do.
    pub fn sequence_id(&self) -> u64 {
        self.parsed.sequence_id.unwrap_or(self.entry.entry.sequence_id())
    }

    /// Its payload, unpacked. Shares the entry's memory.
    pub fn payload(&self) -> Bytes {
        self.entry.body.slice(self.parsed.payload.clone())
    }

    /// Whether the producer sent no value, as opposed to an empty one.
    pub fn is_null(&self) -> bool {
        self.parsed.null_value
    }

    /// Whether a compaction has taken it away: clients do not show it.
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

    /// The same, one field after the other.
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
        let mut texts = Texts::default();
        let found = property(bytes, 0..bytes.len(), &mut texts).ok();
        let found =
            found.map(|(name, value)| (texts.get(bytes, name).into(), texts.get(bytes, value).into()));
        assert_eq!(found, by_fields(bytes), "{bytes:02x?}");
    }

    #[test]
    fn a_text_is_not_cut_within_a_character() {
        // Together the two halves of a character would be one, but for what stands between them.
        check(b"\x0a\x02a\xc3\x12\x01\xbc");
        check("\u{a}\u{2}a\u{12}\u{1}\u{fc}".as_bytes());
        check(b"\x0a\x00\x12\x00");
        check(b"\x0a\x01a\x12\x02b");
        check(b"\x12\x01b\x0a\x01a");
    }

    proptest! {
        #[test]
        fn the_usual_form_is_read_as_any_other(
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
