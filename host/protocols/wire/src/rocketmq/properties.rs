//! Message properties, encoded as one string: `name 0x01 value 0x02 name 0x01 value 0x02 …`
//!
//! Source: RocketMQ 5 `MessageDecoder.string2messageProperties`. Its parsing is reproduced exactly, so weir
//! ignores the same malformed pairs as clients do.

/// Separator between a name and its value.
pub const NAME_END: char = '\u{1}';

/// Separator between a value and the next name.
pub const VALUE_END: char = '\u{2}';

/// Maximum size of a message's properties in bytes.
pub const MAX_PROPERTIES: usize = i16::MAX as usize;

/// The message's tag.
pub const TAGS: &str = "TAGS";
/// The message's keys, separated by spaces.
pub const KEYS: &str = "KEYS";
/// The producer-assigned message ID.
pub const UNIQUE_KEY: &str = "UNIQ_KEY";
/// The message's delay level.
pub const DELAY: &str = "DELAY";
/// The client that waits for the reply to a request message.
pub const REPLY_TO: &str = "REPLY_TO_CLIENT";
/// `true` on the half message of a transaction.
pub const TRANSACTION_PREPARED: &str = "TRAN_MSG";
/// The region of the broker that stored a message. Consumers need it for message traces.
pub const REGION: &str = "MSG_REGION";
/// Whether consumers may trace a message.
pub const TRACE_ON: &str = "TRACE_ON";
/// The original topic of a retried message.
pub const RETRY_TOPIC: &str = "RETRY_TOPIC";
/// The original ID of a retried message.
pub const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
/// The destination topic of a delayed message.
pub const REAL_TOPIC: &str = "REAL_TOPIC";
/// The destination queue of a delayed message.
pub const REAL_QUEUE_ID: &str = "REAL_QID";
/// The receipt of a message that was popped from a retry topic.
pub const POP_RECEIPT: &str = "POP_CK";

/// Iterates over the name-value pairs in order. Skips those whose name or value is missing or empty.
pub fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    segments(text).filter_map(pair)
}

/// Splits at [`VALUE_END`]. Filters do this for every message, and `str::split` is measurably slower.
fn segments(text: &str) -> impl Iterator<Item = &str> {
    let mut start = 0;
    memchr::memchr_iter(VALUE_END as u8, text.as_bytes()).chain([text.len()]).map(move |end| {
        let segment = &text[start..end];
        start = end + 1;
        segment
    })
}

/// Parses one pair. The value may contain [`NAME_END`].
fn pair(segment: &str) -> Option<(&str, &str)> {
    let end = memchr::memchr(NAME_END as u8, segment.as_bytes())?;
    let (name, value) = (&segment[..end], &segment[end + 1..]);
    (!name.is_empty() && !value.is_empty()).then_some((name, value))
}

/// Returns the value of a property. If the name occurs twice, the last value applies.
///
/// Filters call this for every message, so it searches from the end and rules out most other names by their
/// length.
pub fn get<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let text = text.trim_suffix(VALUE_END);
    let (bytes, mut end) = (text.as_bytes(), text.len());
    loop {
        let start = memchr::memrchr(VALUE_END as u8, &bytes[..end]).map_or(0, |at| at + 1);
        let segment = &bytes[start..end];
        if segment.get(name.len()) == Some(&(NAME_END as u8))
            && segment.starts_with(name.as_bytes())
            && let Some((key, value)) = pair(&text[start..end])
            && key.len() == name.len()
        {
            return Some(value);
        }
        end = start.checked_sub(1)?;
    }
}

/// Appends a property.
pub fn push(text: &mut String, name: &str, value: &str) {
    if !text.is_empty() && !text.ends_with(VALUE_END) {
        text.push(VALUE_END);
    }
    text.push_str(name);
    text.push(NAME_END);
    text.push_str(value);
    text.push(VALUE_END);
}

/// Returns the properties without those of this name.
pub fn without(text: &str, name: &str) -> String {
    let mut rest = String::with_capacity(text.len());
    pairs(text).filter(|(key, _)| *key != name).for_each(|(key, value)| push(&mut rest, key, value));
    rest
}

#[cfg(test)]
mod tests {
    use weir_fuzz::fuzz;

    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[(&str, &str)]) {
        let found: Vec<_> = pairs(text).collect();
        assert_eq!(found, expected, "{text:?}");
    }

    #[test]
    fn pairs_are_parsed_as_in_java() {
        check("", &[]);
        check("a\u{1}1\u{2}", &[("a", "1")]);
        check("a\u{1}1", &[("a", "1")]);
        check(
            "a\u{1}1\u{2}b\u{1}\u{2}c\u{1}x\u{1}y\u{2}d\u{2}e\u{1}6",
            &[("a", "1"), ("c", "x\u{1}y"), ("e", "6")],
        );
        check("a\u{1}1\u{1}\u{1}\u{2}", &[("a", "1\u{1}\u{1}")]);
        check("\u{1}1\u{2}", &[]);
        check("\u{1}\u{1}\u{2}", &[]);
        check("a\u{1}\u{1}1\u{2}", &[("a", "\u{1}1")]);
    }

    #[test]
    fn properties_round_trip() {
        let mut text = String::new();
        push(&mut text, "KEYS", "b0");
        push(&mut text, "TAGS", "中文");
        assert_eq!(text, "KEYS\u{1}b0\u{2}TAGS\u{1}中文\u{2}");
        check(&text, &[("KEYS", "b0"), ("TAGS", "中文")]);
        let mut open = "a\u{1}1".to_owned();
        push(&mut open, "b", "2");
        check(&open, &[("a", "1"), ("b", "2")]);
        assert_eq!(without(&open, "a"), "b\u{1}2\u{2}");
        assert_eq!(get("a\u{1}1\u{2}a\u{1}2\u{2}", "a"), Some("2"));
        assert_eq!(get("a\u{1}1\u{2}", "A"), None);
        assert_eq!(
            get("a\u{1}1\u{2}a\u{1}\u{2}b\u{1}2", "a"),
            Some("1"),
            "the second occurrence is malformed"
        );
    }

    #[test]
    fn fuzz_parsed_pairs_round_trip() {
        let seeds = ["a\u{1}1\u{2}b\u{1}\u{2}c\u{1}x\u{1}y\u{2}", "\u{1}中\u{2}d\u{1}\u{1}", "e\u{1}6"];
        fuzz(&seeds.map(|seed| seed.as_bytes().to_vec()), |bytes, _| {
            let text = String::from_utf8_lossy(bytes);
            let mut reencoded = String::new();
            pairs(&text).for_each(|(name, value)| push(&mut reencoded, name, value));
            assert!(pairs(&reencoded).eq(pairs(&text)), "{text:?}");
            let last = |name| pairs(&text).filter(|(key, _)| *key == name).last().map(|(_, value)| value);
            assert!(pairs(&text).all(|(name, _)| get(&text, name) == last(name)), "{text:?}");
        });
    }
}
