//! The bytes of keys and values: data format 7. (Format 1 had no rows, format 2 no offloaded ledgers, format 3 a key for
//! each entry, format 4 no files of ledgers, format 5 no filter state in cursors, format 6 no
//! aliased parts; what they have is read as it is.)
//!
//! Numbers in keys are big-endian, so that their order is the order of the bytes. A change of anything
//! here is a new [`FORMAT`](crate::store::FORMAT); what was added so that an earlier weir passes over it (rows of
//! ledgers, a topic's floor) is not.

use std::ops::{Bound, RangeInclusive};

use crate::entries::{Position, TopicId};
use crate::ledgers::trim::Floor;
use crate::quarantine::{self, MAX_REASON_BYTES, MAX_WORD_BYTES, MessagePlace};
use crate::store::StoreError;

mod cursor;
mod file;
mod ledger;
mod object;
mod run;

pub(crate) use cursor::{decode_cursor, encode_cursor};
pub(crate) use file::{Extent, Frame, Marks, Record, Written};
pub(crate) use ledger::{Row, decode_ledger_key, ledger_key};
pub(crate) use object::{ObjectRow, decode_object_key, object_key};
pub(crate) use run::{Body, Entries, FILED_RUN_BYTES, HEADER_BYTES, NewRun, RUN_BYTES, Run};

/// Topic, ledger, entry: eight bytes each.
pub(crate) const ENTRY_KEY_BYTES: usize = 24;

/// The longest key of a record or cursor, in bytes: clients choose names, the engine takes 65,535.
pub(crate) const MAX_KEY_BYTES: usize = 32 * 1024;

/// What a row's key has beside the subscription's name: topic, length of the name, ledger, entry, index.
pub(crate) const ROW_KEY_BYTES: usize = 8 + 2 + PLACE_BYTES;

/// Ledger, entry, index, at the end of a row's key.
const PLACE_BYTES: usize = 8 + 8 + 4;

const ROW_LAYOUT: u8 = 0;

const TOPIC_LIVE: u8 = 0;
const TOPIC_DELETING: u8 = 1;

/// What is noted of a topic that has, or had, entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicState {
    /// It is there from this floor on.
    Live(Floor),
    /// Its deletion began.
    Deleting,
}

/// The state of a topic that is there: a byte, and once ledgers of it were deleted the first that is left
/// and whether something may lie below.
pub(crate) fn live_topic(floor: Floor) -> Vec<u8> {
    let mut value = vec![TOPIC_LIVE];
    if floor != Floor::default() {
        value.extend_from_slice(&floor.ledger.to_be_bytes());
        value.push(u8::from(floor.pending));
    }
    value
}

/// The state of a topic that is being deleted.
pub(crate) fn deleting_topic() -> Vec<u8> {
    vec![TOPIC_DELETING]
}

pub(crate) fn decode_topic(value: &[u8]) -> Result<TopicState, StoreError> {
    let mut input = Input(value);
    match (input.u8()?, input.0.is_empty()) {
        (TOPIC_DELETING, true) => Ok(TopicState::Deleting),
        (TOPIC_LIVE, true) => Ok(TopicState::Live(Floor::default())),
        (TOPIC_LIVE, false) => {
            let floor = Floor { ledger: input.u64_be()?, pending: input.u8()? != 0 };
            Ok(TopicState::Live(floor))
        }
        _ => Err(StoreError::damaged("a topic's state is of an unknown layout")),
    }
}

pub(crate) fn topic_key(topic: TopicId) -> [u8; 8] {
    topic.0.to_be_bytes()
}

/// The topic of a key that begins with one.
pub(crate) fn decode_topic_key(key: &[u8]) -> Result<TopicId, StoreError> {
    Input(key).u64_be().map(TopicId)
}

pub(crate) fn entry_key(topic: TopicId, position: Position) -> [u8; ENTRY_KEY_BYTES] {
    let mut key = [0; ENTRY_KEY_BYTES];
    key[..8].copy_from_slice(&topic.0.to_be_bytes());
    key[8..16].copy_from_slice(&position.ledger.to_be_bytes());
    key[16..].copy_from_slice(&position.entry.to_be_bytes());
    key
}

pub(crate) fn decode_entry_key(key: &[u8]) -> Result<Position, StoreError> {
    let mut input = Input(key);
    let _topic = input.u64_be()?;
    Ok(Position { ledger: input.u64_be()?, entry: input.u64_be()? })
}

/// The key of a record: the table's length and name, then the key, so that no table begins another.
pub(crate) fn record_key(table: &str, key: &str) -> Result<Vec<u8>, StoreError> {
    let bytes = 2 + table.len() + key.len();
    let table_length = u16::try_from(table.len()).ok().filter(|_| bytes <= MAX_KEY_BYTES);
    let Some(table_length) = table_length else {
        return Err(StoreError::KeyTooLong { bytes, limit: MAX_KEY_BYTES });
    };
    let mut encoded = Vec::with_capacity(bytes);
    encoded.extend_from_slice(&table_length.to_be_bytes());
    encoded.extend_from_slice(table.as_bytes());
    encoded.extend_from_slice(key.as_bytes());
    Ok(encoded)
}

pub(crate) fn cursor_key(topic: TopicId, subscription: &str) -> Result<Vec<u8>, StoreError> {
    let bytes = 8 + subscription.len();
    if bytes > MAX_KEY_BYTES {
        return Err(StoreError::KeyTooLong { bytes, limit: MAX_KEY_BYTES });
    }
    let mut encoded = Vec::with_capacity(bytes);
    encoded.extend_from_slice(&topic_key(topic));
    encoded.extend_from_slice(subscription.as_bytes());
    Ok(encoded)
}

/// What the keys of a subscription's rows begin with. The name's length stands before it, so that no name
/// begins another.
pub(crate) fn row_prefix(topic: TopicId, subscription: &str) -> Result<Vec<u8>, StoreError> {
    let bytes = ROW_KEY_BYTES + subscription.len();
    let length = u16::try_from(subscription.len()).ok().filter(|_| bytes <= MAX_KEY_BYTES);
    let Some(length) = length else {
        return Err(StoreError::KeyTooLong { bytes, limit: MAX_KEY_BYTES });
    };
    let mut prefix = Vec::with_capacity(bytes);
    prefix.extend_from_slice(&topic_key(topic));
    prefix.extend_from_slice(&length.to_be_bytes());
    prefix.extend_from_slice(subscription.as_bytes());
    Ok(prefix)
}

pub(crate) fn row_key(prefix: &[u8], place: MessagePlace) -> Vec<u8> {
    let mut key = Vec::with_capacity(prefix.len() + PLACE_BYTES);
    key.extend_from_slice(prefix);
    key.extend_from_slice(&place.position.ledger.to_be_bytes());
    key.extend_from_slice(&place.position.entry.to_be_bytes());
    key.extend_from_slice(&place.index.to_be_bytes());
    key
}

/// The keys of the rows behind a place; of all rows without one.
pub(crate) fn rows_after(prefix: &[u8], after: Option<MessagePlace>) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
    const FIRST: Position = Position { ledger: 0, entry: 0 };
    const LAST: Position = Position { ledger: u64::MAX, entry: u64::MAX };
    let key = |position, index| row_key(prefix, MessagePlace { position, index });
    let from = match after {
        None => Bound::Included(key(FIRST, 0)),
        Some(after) => Bound::Excluded(key(after.position, after.index)),
    };
    (from, Bound::Included(key(LAST, u32::MAX)))
}

/// The keys of the rows of one entry.
pub(crate) fn rows_of_entry(prefix: &[u8], position: Position) -> RangeInclusive<Vec<u8>> {
    let key = |index| row_key(prefix, MessagePlace { position, index });
    key(0)..=key(u32::MAX)
}

pub(crate) fn decode_row_key(key: &[u8]) -> Result<MessagePlace, StoreError> {
    let Some((_, place)) = key.split_last_chunk::<PLACE_BYTES>() else {
        return Err(StoreError::damaged("a row's key ends too early"));
    };
    let mut input = Input(place);
    let position = Position { ledger: input.u64_be()?, entry: input.u64_be()? };
    Ok(MessagePlace { position, index: u32::from_be_bytes(input.take()?) })
}

/// A row as bytes; its texts as long as they may be.
pub(crate) fn encode_row(row: &quarantine::Row) -> Vec<u8> {
    let mut value = vec![ROW_LAYOUT];
    value.extend_from_slice(&row.messages.to_le_bytes());
    value.extend_from_slice(&row.since.to_le_bytes());
    value.extend_from_slice(&row.at.to_le_bytes());
    value.extend_from_slice(&row.times.to_le_bytes());
    for (text, limit) in [
        (&row.kind, MAX_WORD_BYTES),
        (&row.class, MAX_WORD_BYTES),
        (&row.version, MAX_WORD_BYTES),
        (&row.sha256, MAX_WORD_BYTES),
        (&row.reason, MAX_REASON_BYTES),
    ] {
        let text = &text.as_bytes()[..text.floor_char_boundary(limit)];
        let length = u16::try_from(text.len()).expect("both limits are far below 65,536");
        value.extend_from_slice(&length.to_le_bytes());
        value.extend_from_slice(text);
    }
    value
}

pub(crate) fn decode_row(value: &[u8]) -> Result<quarantine::Row, StoreError> {
    let mut input = Input(value);
    match input.u8()? {
        ROW_LAYOUT => {}
        _ => return Err(StoreError::damaged("a row begins with an unknown layout")),
    }
    let row = quarantine::Row {
        messages: u32::from_le_bytes(input.take()?),
        since: u64::from_le_bytes(input.take()?),
        at: u64::from_le_bytes(input.take()?),
        times: u32::from_le_bytes(input.take()?),
        kind: input.text()?,
        class: input.text()?,
        version: input.text()?,
        sha256: input.text()?,
        reason: input.text()?,
    };
    if input.0.is_empty() { Ok(row) } else { Err(StoreError::damaged("a row ends too late")) }
}

fn put_position(value: &mut Vec<u8>, position: Position) {
    value.extend_from_slice(&position.ledger.to_le_bytes());
    value.extend_from_slice(&position.entry.to_le_bytes());
}

/// What is left to read of a value that we wrote.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        let Some((head, rest)) = self.0.split_first_chunk::<N>() else {
            return Err(StoreError::damaged("a stored value ends too early"));
        };
        self.0 = rest;
        Ok(*head)
    }

    fn u8(&mut self) -> Result<u8, StoreError> {
        let [byte] = self.take()?;
        Ok(byte)
    }

    fn u64_be(&mut self) -> Result<u64, StoreError> {
        Ok(u64::from_be_bytes(self.take()?))
    }

    fn u64_le(&mut self) -> Result<u64, StoreError> {
        Ok(u64::from_le_bytes(self.take()?))
    }

    fn position(&mut self) -> Result<Position, StoreError> {
        Ok(Position { ledger: u64::from_le_bytes(self.take()?), entry: u64::from_le_bytes(self.take()?) })
    }

    fn text(&mut self) -> Result<String, StoreError> {
        let length = u16::from_le_bytes(self.take()?);
        let Some((head, rest)) = self.0.split_at_checked(length.into()) else {
            return Err(StoreError::damaged("a stored text ends too early"));
        };
        self.0 = rest;
        String::from_utf8(head.to_vec()).map_err(|_not_text| StoreError::damaged("a stored text is none"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn positions() -> impl Strategy<Value = Position> {
        (0_u64..4, 0_u64..40).prop_map(|(ledger, entry)| Position { ledger, entry })
    }

    proptest! {
        #[test]
        fn a_row_survives_encoding(
            (messages, times, since, at) in any::<(u32, u32, u64, u64)>(),
            words in prop::array::uniform4(".{0,40}"),
            reason in ".{0,200}",
        ) {
            let [kind, class, version, sha256] = words;
            let row = quarantine::Row { messages, since, at, times, kind, class, version, sha256, reason };
            prop_assert_eq!(decode_row(&encode_row(&row)).unwrap(), row);
        }

        #[test]
        fn any_bytes_are_a_row_or_an_error(bytes in prop::collection::vec(0_u8..4, 0..80)) {
            if let Ok(row) = decode_row(&bytes) {
                prop_assert_eq!(encode_row(&row), bytes);
            }
        }

        #[test]
        fn row_keys_sort_as_their_places(a in (positions(), 0_u32..4), b in (positions(), 0_u32..4)) {
            let prefix = row_prefix(TopicId(7), "s").unwrap();
            let place = |(position, index)| MessagePlace { position, index };
            let key = |at| row_key(&prefix, place(at));
            prop_assert_eq!(key(a).cmp(&key(b)), place(a).cmp(&place(b)));
            prop_assert_eq!(decode_row_key(&key(a)).unwrap(), place(a));
        }

        #[test]
        fn entry_keys_sort_as_topic_and_position(a in (0_u64..3, positions()), b in (0_u64..3, positions())) {
            let key = |(topic, position)| entry_key(TopicId(topic), position);
            prop_assert_eq!(key(a).cmp(&key(b)), a.cmp(&b));
        }
    }

    #[test]
    fn a_row_keeps_as_much_of_its_texts_as_there_is_room_for() {
        let word = "ü".repeat(MAX_WORD_BYTES);
        let row = quarantine::Row {
            messages: 1,
            since: 1,
            at: 2,
            times: 3,
            kind: word.clone(),
            class: word.clone(),
            version: word.clone(),
            sha256: word.clone(),
            reason: format!("x{}", "ü".repeat(MAX_REASON_BYTES)),
        };
        let kept = decode_row(&encode_row(&row)).unwrap();
        assert_eq!(kept.class, "ü".repeat(MAX_WORD_BYTES / 2));
        assert_eq!(kept.reason.len(), MAX_REASON_BYTES - 1, "no character is cut in two");
    }

    #[test]
    fn a_subscription_is_not_the_beginning_of_another() {
        let prefix = |name| row_prefix(TopicId(1), name).unwrap();
        assert!(!prefix("ss").starts_with(&prefix("s")));
        let error = row_prefix(TopicId(1), &"x".repeat(MAX_KEY_BYTES)).unwrap_err();
        assert!(matches!(error, StoreError::KeyTooLong { .. }), "{error}");
    }

    #[test]
    fn a_table_is_not_the_beginning_of_another() {
        assert_ne!(record_key("topic", "s/a").unwrap(), record_key("topics", "/a").unwrap());
    }

    #[test]
    fn a_name_that_the_engine_would_not_take_is_refused() {
        let error = record_key("topics", &"x".repeat(MAX_KEY_BYTES)).unwrap_err();
        assert!(matches!(error, StoreError::KeyTooLong { .. }), "{error}");
    }
}
