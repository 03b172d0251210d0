//! On-disk encoding of keys and values: data format 7.
//!
//! Older formats are read as they are. Format 1 had no quarantine rows, format 2 no offloaded ledgers, format
//! 3 one key per entry, format 4 no ledger files, format 5 no filter state in cursors, and format 6 no
//! aliased parts.
//!
//! Numbers in keys are big-endian, so byte order equals numeric order. Any change here requires a new
//! [`FORMAT`], except for additions that earlier weir versions ignore (ledger rows and a topic's floor).

use std::ops::{Bound, RangeInclusive};

use weir_types::{MessagePosition, Position, QuarantineRow};

use crate::entries::{Counts, TopicId};
use crate::error::StoreError;

mod cursor;
mod file;
mod ledger;
mod object;
mod run;

pub use cursor::{AliasedPart, CursorFilterState, CursorState};
pub(crate) use cursor::{decode_cursor, encode_cursor};
pub(crate) use file::{Extent, FileRecord, Frame, Marks, WriteMark};
pub(crate) use ledger::{LedgerRow, decode_ledger_key, ledger_key};
pub use object::{LocalCopy, OffloadInfo};
pub(crate) use object::{ObjectId, ObjectRow, decode_object_key, object_key};
pub(crate) use run::{Body, HEADER_BYTES, MAX_FILE_RUN_BYTES, MAX_RUN_BYTES, NewRun, Run, RunEntries};

/// The data format version that this weir writes.
pub const FORMAT: u32 = 7;

pub(crate) const LOCK_FILE: &str = "lock";
pub(crate) const LEDGERS_DIR: &str = "ledgers";

/// Key in the counters table that marks a journal write as synced before the next write began.
pub(crate) const SYNCED_KEY: &str = "synced";

/// The engine's ID for the entries table, which is the first table that is created.
pub(crate) const ENTRIES_TABLE_ID: u64 = 1;

/// Size of an entry key: topic, ledger and entry, eight bytes each.
pub(crate) const ENTRY_KEY_BYTES: usize = 24;

/// Maximum size of a record or cursor key, in bytes. Clients choose the names, and the engine's limit is
/// 65,535.
pub(crate) const MAX_KEY_BYTES: usize = 32 * 1024;

/// Size of a quarantine row's key without the subscription name: topic, name length, ledger, entry, batch
/// index.
pub(crate) const ROW_KEY_BYTES: usize = 8 + 2 + MESSAGE_POSITION_BYTES;

/// Size of the ledger, entry and batch index at the end of a quarantine row's key.
const MESSAGE_POSITION_BYTES: usize = 8 + 8 + 4;

const ROW_LAYOUT: u8 = 0;

const TOPIC_LIVE: u8 = 0;
const TOPIC_DELETING: u8 = 1;

/// The first ledger of a topic that has not been trimmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) ledger: u64,
    /// Whether data below the floor may still need to be removed.
    pub(crate) pending: bool,
}

/// Stored state of a topic that has or had entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicState {
    /// The topic exists, and its ledgers start at this floor.
    Live(Floor),
    /// Deletion of the topic has started.
    Deleting,
}

/// Encodes the state of a live topic: one tag byte. Once ledgers have been trimmed, the tag is followed by
/// the first remaining ledger and a flag for whether data may remain below it.
pub(crate) fn live_topic(floor: Floor) -> Vec<u8> {
    let mut value = vec![TOPIC_LIVE];
    if floor != Floor::default() {
        value.extend_from_slice(&floor.ledger.to_be_bytes());
        value.push(u8::from(floor.pending));
    }
    value
}

pub(crate) fn deleting_topic() -> Vec<u8> {
    vec![TOPIC_DELETING]
}

pub(crate) fn decode_topic(value: &[u8]) -> Result<TopicState, StoreError> {
    let mut input = Decoder(value);
    match (input.u8()?, input.0.is_empty()) {
        (TOPIC_DELETING, true) => Ok(TopicState::Deleting),
        (TOPIC_LIVE, true) => Ok(TopicState::Live(Floor::default())),
        (TOPIC_LIVE, false) => {
            Ok(TopicState::Live(Floor { ledger: input.u64_be()?, pending: input.u8()? != 0 }))
        }
        _ => Err(StoreError::damaged("a topic state has an unknown layout")),
    }
}

pub(crate) fn topic_key(topic: TopicId) -> [u8; 8] {
    topic.0.to_be_bytes()
}

/// Decodes the topic ID at the start of a key.
pub(crate) fn decode_topic_key(key: &[u8]) -> Result<TopicId, StoreError> {
    Decoder(key).u64_be().map(TopicId)
}

pub(crate) fn entry_key(topic: TopicId, position: Position) -> [u8; ENTRY_KEY_BYTES] {
    let mut key = [0; ENTRY_KEY_BYTES];
    key[..8].copy_from_slice(&topic.0.to_be_bytes());
    key[8..16].copy_from_slice(&position.ledger.to_be_bytes());
    key[16..].copy_from_slice(&position.entry.to_be_bytes());
    key
}

pub(crate) fn decode_entry_key(key: &[u8]) -> Result<Position, StoreError> {
    let mut input = Decoder(key);
    let _topic = input.u64_be()?;
    Ok(Position { ledger: input.u64_be()?, entry: input.u64_be()? })
}

/// Encodes a record key: table name length, table name, key. The length keeps one table from being a prefix
/// of another.
pub(crate) fn record_key(table: &str, key: &str) -> Result<Vec<u8>, StoreError> {
    check_key_bytes(2 + table.len() + key.len())?;
    Ok([&(table.len() as u16).to_be_bytes(), table.as_bytes(), key.as_bytes()].concat())
}

pub(crate) fn cursor_key(topic: TopicId, subscription: &str) -> Result<Vec<u8>, StoreError> {
    check_key_bytes(8 + subscription.len())?;
    Ok([&topic_key(topic), subscription.as_bytes()].concat())
}

/// Maximum length of a row's reason, in bytes. Longer reasons are truncated.
const MAX_REASON_BYTES: usize = 1024;

/// Maximum length of a row's other strings, in bytes. Longer strings are truncated.
const MAX_FIELD_BYTES: usize = 256;

/// Returns the key prefix of a subscription's quarantine rows. The name is preceded by its length, so that no
/// name is a prefix of another.
pub(crate) fn row_prefix(topic: TopicId, subscription: &str) -> Result<Vec<u8>, StoreError> {
    check_key_bytes(ROW_KEY_BYTES + subscription.len())?;
    Ok([&topic_key(topic)[..], &(subscription.len() as u16).to_be_bytes(), subscription.as_bytes()].concat())
}

/// The length of any part of an accepted key fits into 16 bits.
fn check_key_bytes(bytes: usize) -> Result<(), StoreError> {
    if bytes <= MAX_KEY_BYTES { Ok(()) } else { Err(StoreError::KeyTooLong { bytes, limit: MAX_KEY_BYTES }) }
}

pub(crate) fn row_key(prefix: &[u8], message: MessagePosition) -> Vec<u8> {
    let MessagePosition { position: Position { ledger, entry }, index } = message;
    [prefix, &ledger.to_be_bytes(), &entry.to_be_bytes(), &index.to_be_bytes()].concat()
}

/// Returns the key range of the rows after `after`, or of all rows if it is `None`.
pub(crate) fn rows_after(prefix: &[u8], after: Option<MessagePosition>) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
    let key = |position, index| row_key(prefix, MessagePosition { position, index });
    let from = match after {
        None => Bound::Included(key(Position::MIN, 0)),
        Some(after) => Bound::Excluded(key(after.position, after.index)),
    };
    (from, Bound::Included(key(Position::MAX, u32::MAX)))
}

/// Returns the key range of one entry's rows.
pub(crate) fn rows_of_entry(prefix: &[u8], position: Position) -> RangeInclusive<Vec<u8>> {
    let key = |index| row_key(prefix, MessagePosition { position, index });
    key(0)..=key(u32::MAX)
}

pub(crate) fn decode_row_key(key: &[u8]) -> Result<MessagePosition, StoreError> {
    let Some((_, message)) = key.split_last_chunk::<MESSAGE_POSITION_BYTES>() else {
        return Err(StoreError::damaged("a quarantine row key is truncated"));
    };
    let mut input = Decoder(message);
    let position = Position { ledger: input.u64_be()?, entry: input.u64_be()? };
    Ok(MessagePosition { position, index: u32::from_be_bytes(input.take()?) })
}

/// Encodes a quarantine row, truncating its strings to their limits.
pub(crate) fn encode_row(row: &QuarantineRow) -> Vec<u8> {
    let mut value = vec![ROW_LAYOUT];
    value.extend_from_slice(&row.messages.to_le_bytes());
    value.extend_from_slice(&row.first_withheld_at.to_le_bytes());
    value.extend_from_slice(&row.quarantined_at.to_le_bytes());
    value.extend_from_slice(&row.attempts.to_le_bytes());
    for (text, limit) in [
        (&row.kind, MAX_FIELD_BYTES),
        (&row.class, MAX_FIELD_BYTES),
        (&row.version, MAX_FIELD_BYTES),
        (&row.sha256, MAX_FIELD_BYTES),
        (&row.reason, MAX_REASON_BYTES),
    ] {
        let text = &text.as_bytes()[..text.floor_char_boundary(limit)];
        let length = u16::try_from(text.len()).expect("both limits are far below 65,536");
        value.extend_from_slice(&length.to_le_bytes());
        value.extend_from_slice(text);
    }
    value
}

pub(crate) fn decode_row(value: &[u8]) -> Result<QuarantineRow, StoreError> {
    let mut input = Decoder(value);
    if input.u8()? != ROW_LAYOUT {
        return Err(StoreError::damaged("a quarantine row has an unknown layout"));
    }
    let row = QuarantineRow {
        messages: input.u32_le()?,
        first_withheld_at: input.u64_le()?,
        quarantined_at: input.u64_le()?,
        attempts: input.u32_le()?,
        kind: input.text()?,
        class: input.text()?,
        version: input.text()?,
        sha256: input.text()?,
        reason: input.text()?,
    };
    if input.0.is_empty() { Ok(row) } else { Err(StoreError::damaged("a quarantine row has trailing bytes")) }
}

fn put_position(value: &mut Vec<u8>, position: Position) {
    value.extend_from_slice(&position.ledger.to_le_bytes());
    value.extend_from_slice(&position.entry.to_le_bytes());
}

/// Decoder for the remaining bytes of a stored value.
struct Decoder<'a>(&'a [u8]);

impl Decoder<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        let Some((head, rest)) = self.0.split_first_chunk::<N>() else {
            return Err(StoreError::damaged("a stored value is truncated"));
        };
        self.0 = rest;
        Ok(*head)
    }

    fn u8(&mut self) -> Result<u8, StoreError> {
        let [byte] = self.take()?;
        Ok(byte)
    }

    fn u32_le(&mut self) -> Result<u32, StoreError> {
        Ok(u32::from_le_bytes(self.take()?))
    }

    fn u64_be(&mut self) -> Result<u64, StoreError> {
        Ok(u64::from_be_bytes(self.take()?))
    }

    fn u64_le(&mut self) -> Result<u64, StoreError> {
        Ok(u64::from_le_bytes(self.take()?))
    }

    fn position(&mut self) -> Result<Position, StoreError> {
        Ok(Position { ledger: self.u64_le()?, entry: self.u64_le()? })
    }

    fn counts(&mut self) -> Result<Counts, StoreError> {
        Ok(Counts { entries: self.u64_le()?, messages: self.u64_le()?, bytes: self.u64_le()? })
    }

    fn text(&mut self) -> Result<String, StoreError> {
        let length = u16::from_le_bytes(self.take()?);
        let Some((head, rest)) = self.0.split_at_checked(length.into()) else {
            return Err(StoreError::damaged("a stored string is truncated"));
        };
        self.0 = rest;
        String::from_utf8(head.to_vec())
            .map_err(|_not_utf8| StoreError::damaged("a stored string is not valid UTF-8"))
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
        fn quarantine_row_round_trips(
            (messages, attempts, first_withheld_at, quarantined_at) in any::<(u32, u32, u64, u64)>(),
            words in prop::array::uniform4(".{0,40}"),
            reason in ".{0,200}",
        ) {
            let [kind, class, version, sha256] = words;
            let row = QuarantineRow { messages, first_withheld_at, quarantined_at, attempts, kind, class, version, sha256, reason };
            prop_assert_eq!(decode_row(&encode_row(&row)).unwrap(), row);
        }

        #[test]
        fn decoding_arbitrary_bytes_round_trips_or_fails(bytes in prop::collection::vec(0_u8..4, 0..80)) {
            if let Ok(row) = decode_row(&bytes) {
                prop_assert_eq!(encode_row(&row), bytes);
            }
        }

        #[test]
        fn row_keys_sort_by_message_position(a in (positions(), 0_u32..4), b in (positions(), 0_u32..4)) {
            let prefix = row_prefix(TopicId(7), "s").unwrap();
            let message = |(position, index)| MessagePosition { position, index };
            let key = |at| row_key(&prefix, message(at));
            prop_assert_eq!(key(a).cmp(&key(b)), message(a).cmp(&message(b)));
            prop_assert_eq!(decode_row_key(&key(a)).unwrap(), message(a));
        }

        #[test]
        fn entry_keys_sort_by_topic_and_position(a in (0_u64..3, positions()), b in (0_u64..3, positions())) {
            let key = |(topic, position)| entry_key(TopicId(topic), position);
            prop_assert_eq!(key(a).cmp(&key(b)), a.cmp(&b));
        }
    }

    #[test]
    fn long_row_strings_are_truncated() {
        let word = "ü".repeat(MAX_FIELD_BYTES);
        let row = QuarantineRow {
            messages: 1,
            first_withheld_at: 1,
            quarantined_at: 2,
            attempts: 3,
            kind: word.clone(),
            class: word.clone(),
            version: word.clone(),
            sha256: word.clone(),
            reason: format!("x{}", "ü".repeat(MAX_REASON_BYTES)),
        };
        let decoded = decode_row(&encode_row(&row)).unwrap();
        assert_eq!(decoded.class, "ü".repeat(MAX_FIELD_BYTES / 2));
        assert_eq!(decoded.reason.len(), MAX_REASON_BYTES - 1, "truncation respects character boundaries");
    }

    #[test]
    fn subscription_prefixes_do_not_overlap() {
        let prefix = |name| row_prefix(TopicId(1), name).unwrap();
        assert!(!prefix("ss").starts_with(&prefix("s")));
        let error = row_prefix(TopicId(1), &"x".repeat(MAX_KEY_BYTES)).unwrap_err();
        assert!(matches!(error, StoreError::KeyTooLong { .. }), "{error}");
    }

    #[test]
    fn table_prefixes_do_not_overlap() {
        assert_ne!(record_key("topic", "s/a").unwrap(), record_key("topics", "/a").unwrap());
    }

    #[test]
    fn overlong_key_is_rejected() {
        let error = record_key("topics", &"x".repeat(MAX_KEY_BYTES)).unwrap_err();
        assert!(matches!(error, StoreError::KeyTooLong { .. }), "{error}");
    }
}
