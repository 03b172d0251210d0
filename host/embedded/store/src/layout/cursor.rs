//! The stored state of a cursor, and its on-disk encoding.
//!
//! ```text
//! layout | mark-delete | acknowledged ranges | partly acknowledged batches | aliased parts | rewritten up to | filter state as JSON
//! ```
//!
//! Layout 0, used by data formats up to 6, has no aliased parts and no rewrite position.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_types::Position;

use super::{Decoder, put_position};
use crate::error::StoreError;

const LAYOUT: u8 = 1;
const LAYOUT_OF_FORMAT_6: u8 = 0;

/// Maximum number of acknowledged ranges that are stored. Entries in further ranges are redelivered after a
/// restart.
const MAX_ACKED_RANGES: usize = 100_000;

/// Sentinel that is stored as the last range of a cursor that ends with a filter state. It covers no entry.
const FILTER_STATE_SENTINEL: (Position, Position) =
    (Position { ledger: u64::MAX, entry: u64::MAX - 1 }, Position { ledger: u64::MAX, entry: u64::MAX });

/// Acknowledgement state of a subscription: everything up to `mark_delete`, the ranges in `acked_ranges`, and
/// the batches in `partly_acked` except for the indexes listed there.
///
/// Its size grows with the number of acknowledgement holes, not with the number of acknowledgements. Only the
/// first 100,000 ranges are stored; entries in further ranges are redelivered after a restart. Pulsar:
/// `managedLedgerMaxUnackedRangesToPersist`, 10,000.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorState {
    /// Everything up to this position is acknowledged. `None` means that the cursor is before the first
    /// entry.
    pub mark_delete: Option<Position>,
    /// Acknowledged ranges after `mark_delete`, in ascending order. Each is (exclusive start, inclusive end).
    #[serde(rename = "done")]
    pub acked_ranges: Vec<(Position, Position)>,
    /// Partly acknowledged batches after `mark_delete`, in ascending order, each with its unacknowledged
    /// indexes.
    #[serde(rename = "partly")]
    pub partly_acked: Vec<(Position, Vec<u32>)>,
    /// Unacknowledged messages that were moved from their batch's ID to an alias. For an entry listed here,
    /// the messages still under its own ID are those in `partly_acked`, or none if it is not listed there.
    pub aliased: Vec<AliasedPart>,
    /// Clients may hold rewritten batches up to this position, whose indexes differ from the producer's.
    pub rewritten_up_to: Option<Position>,
    /// Set if filters may have evaluated some of the unacknowledged messages.
    pub filtered: Option<CursorFilterState>,
}

/// Messages of a batch that one subscription delivers under a separate ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasedPart {
    /// Position of the batch.
    pub position: Position,
    /// The number of messages in the batch.
    pub messages: u32,
    /// The entry ID that clients see instead of the batch's.
    pub alias: u64,
    /// The indexes of the unacknowledged messages, ascending.
    pub indexes: Vec<u32>,
}

/// The effect of filters on messages that clients received before a restart and may acknowledge after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorFilterState {
    /// Filters may have deferred some messages. A cumulative acknowledgement then does not imply that earlier
    /// messages were delivered.
    #[serde(rename = "has_kept_back")]
    pub has_deferred: bool,
    /// No client has received an entry after this position. `None` while consumers are active.
    pub sent_up_to: Option<Position>,
    /// The last entry that later entries may have overtaken, where cumulative acknowledgements apply.
    #[serde(default)]
    pub deferred_up_to: Option<Position>,
    /// The last batch from which filters removed some messages.
    #[serde(default)]
    pub reduced_up_to: Option<Position>,
    /// Names of the consumers that may reconnect and acknowledge cumulatively.
    #[serde(default)]
    pub consumers: Vec<String>,
    /// IDs of the batches that a consumer of rewritten batches has partly acknowledged by index, each with
    /// whether its remaining messages must keep their indexes for any consumer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub index_acked: Vec<(Position, bool)>,
}

pub(crate) fn encode_cursor(cursor: &CursorState) -> Vec<u8> {
    let mut value = vec![LAYOUT];
    put_optional(&mut value, cursor.mark_delete);
    let acked_ranges = &cursor.acked_ranges[..cursor.acked_ranges.len().min(MAX_ACKED_RANGES)];
    let filtered = cursor.filtered.as_ref().map(|_| &FILTER_STATE_SENTINEL);
    put_count(&mut value, acked_ranges.len() + usize::from(filtered.is_some()));
    for (after, up_to) in acked_ranges.iter().chain(filtered) {
        put_position(&mut value, *after);
        put_position(&mut value, *up_to);
    }
    put_count(&mut value, cursor.partly_acked.len());
    for (position, indexes) in &cursor.partly_acked {
        put_position(&mut value, *position);
        put_indexes(&mut value, indexes);
    }
    put_count(&mut value, cursor.aliased.len());
    for part in &cursor.aliased {
        put_position(&mut value, part.position);
        value.extend_from_slice(&part.messages.to_le_bytes());
        value.extend_from_slice(&part.alias.to_le_bytes());
        put_indexes(&mut value, &part.indexes);
    }
    put_optional(&mut value, cursor.rewritten_up_to);
    if let Some(filtered) = &cursor.filtered {
        serde_json::to_writer(&mut value, filtered)
            .expect("the filter state contains no map, and writing to a Vec cannot fail");
    }
    value
}

pub(crate) fn decode_cursor(value: &[u8]) -> Result<CursorState, StoreError> {
    let mut input = Decoder(value);
    let layout = input.u8()?;
    if ![LAYOUT, LAYOUT_OF_FORMAT_6].contains(&layout) {
        return Err(StoreError::damaged("a cursor has an unknown layout"));
    }
    let mut cursor = CursorState { mark_delete: optional(&mut input)?, ..CursorState::default() };
    for _ in 0..input.u64_le()? {
        cursor.acked_ranges.push((input.position()?, input.position()?));
    }
    let is_filtered = cursor.acked_ranges.pop_if(|range| *range == FILTER_STATE_SENTINEL).is_some();
    for _ in 0..input.u64_le()? {
        cursor.partly_acked.push((input.position()?, indexes(&mut input)?));
    }
    if layout == LAYOUT {
        for _ in 0..input.u64_le()? {
            cursor.aliased.push(AliasedPart {
                position: input.position()?,
                messages: input.u32_le()?,
                alias: input.u64_le()?,
                indexes: indexes(&mut input)?,
            });
        }
        cursor.rewritten_up_to = optional(&mut input)?;
    }
    cursor.filtered = match (is_filtered, input.0) {
        (false, []) => None,
        (false, _) => return Err(StoreError::damaged("a cursor has trailing bytes")),
        // Format 5 stored only the fact that the subscription had filters.
        (true, []) => Some(CursorFilterState { has_deferred: true, ..CursorFilterState::default() }),
        (true, json) => Some(from_json(json)?),
    };
    if layout == LAYOUT_OF_FORMAT_6 {
        migrate(&mut cursor, input.0)?;
    }
    Ok(cursor)
}

/// Fills in the fields that format 6 did not store. That version rewrote every filtered or partly
/// acknowledged batch.
fn migrate(cursor: &mut CursorState, json: &[u8]) -> Result<(), StoreError> {
    #[derive(Deserialize)]
    struct LastCumulative {
        cumulative: Option<(String, Position)>,
    }
    cursor.rewritten_up_to = cursor.partly_acked.last().map(|(position, _)| *position);
    let Some(filtered) = &mut cursor.filtered else { return Ok(()) };
    let sent = filtered.sent_up_to.or(Some(FILTER_STATE_SENTINEL.1));
    filtered.reduced_up_to = cursor.rewritten_up_to;
    filtered.deferred_up_to = sent.filter(|_| filtered.has_deferred);
    cursor.rewritten_up_to = cursor.rewritten_up_to.max(sent);
    if !json.is_empty() {
        filtered.consumers.extend(from_json::<LastCumulative>(json)?.cumulative.map(|(name, _)| name));
    }
    Ok(())
}

fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(json)
        .map_err(|error| StoreError::damaged(&format!("cannot parse the filter state of a cursor: {error}")))
}

fn put_count(value: &mut Vec<u8>, count: usize) {
    value.extend_from_slice(&(count as u64).to_le_bytes());
}

fn put_optional(value: &mut Vec<u8>, position: Option<Position>) {
    value.push(u8::from(position.is_some()));
    position.into_iter().for_each(|position| put_position(value, position));
}

fn optional(input: &mut Decoder<'_>) -> Result<Option<Position>, StoreError> {
    (input.u8()? != 0).then(|| input.position()).transpose()
}

fn put_indexes(value: &mut Vec<u8>, indexes: &[u32]) {
    put_count(value, indexes.len());
    indexes.iter().for_each(|index| value.extend_from_slice(&index.to_le_bytes()));
}

fn indexes(input: &mut Decoder<'_>) -> Result<Vec<u32>, StoreError> {
    (0..input.u64_le()?).map(|_| input.u32_le()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const fn at(entry: u64) -> Position {
        Position { ledger: 7, entry }
    }

    fn positions() -> impl Strategy<Value = Position> {
        (0_u64..4, 0_u64..40).prop_map(|(ledger, entry)| Position { ledger, entry })
    }

    /// Decodes a format 6 cursor with the given partly acknowledged batches and filter state.
    fn decode_format_6(partly: &[Position], filtered: Option<&str>) -> CursorState {
        let mut value = vec![LAYOUT_OF_FORMAT_6, 0];
        put_count(&mut value, usize::from(filtered.is_some()));
        filtered
            .iter()
            .flat_map(|_| [FILTER_STATE_SENTINEL.0, FILTER_STATE_SENTINEL.1])
            .for_each(|end| put_position(&mut value, end));
        put_count(&mut value, partly.len());
        for position in partly {
            put_position(&mut value, *position);
            put_indexes(&mut value, &[1]);
        }
        value.extend_from_slice(filtered.unwrap_or_default().as_bytes());
        decode_cursor(&value).unwrap()
    }

    #[test]
    fn older_formats_assume_sent_batches_were_rewritten() {
        let idle = r#"{"has_kept_back":false,"sent_up_to":{"ledger":7,"entry":5},"cumulative":null}"#;
        let dispatching = r#"{"has_kept_back":false,"sent_up_to":null,"cumulative":null}"#;
        for (partly, filtered, rewritten_up_to, has_deferred) in [
            (&[][..], None, None, None),
            (&[at(2), at(3)], None, Some(at(3)), None),
            (&[at(2)], Some(idle), Some(at(5)), Some(false)),
            (&[], Some(dispatching), Some(FILTER_STATE_SENTINEL.1), Some(false)),
            (&[], Some(""), Some(FILTER_STATE_SENTINEL.1), Some(true)),
        ] {
            let cursor = decode_format_6(partly, filtered);
            assert_eq!(cursor.partly_acked, partly.iter().map(|at| (*at, vec![1])).collect::<Vec<_>>());
            assert_eq!(cursor.rewritten_up_to, rewritten_up_to, "{filtered:?}");
            assert_eq!(cursor.filtered.map(|filtered| filtered.has_deferred), has_deferred);
        }
    }

    #[test]
    fn format_6_cumulative_consumer_is_migrated() {
        let json = r#"{"has_kept_back":true,"sent_up_to":{"ledger":7,"entry":5},"cumulative":["c",{"ledger":7,"entry":3}]}"#;
        let filtered = decode_format_6(&[at(2)], Some(json)).filtered.unwrap();
        assert_eq!((filtered.deferred_up_to, filtered.reduced_up_to), (Some(at(5)), Some(at(2))));
        assert_eq!(filtered.consumers, ["c"]);
    }

    #[test]
    fn ranges_beyond_the_limit_are_dropped() {
        let ranges = |count: u64| (0..count).map(|i| (at(3 * i), at(3 * i + 1))).collect();
        let round_trip = |acked_ranges| {
            decode_cursor(&encode_cursor(&CursorState { acked_ranges, ..CursorState::default() })).unwrap()
        };
        assert_eq!(
            round_trip(ranges(MAX_ACKED_RANGES as u64 + 5)).acked_ranges,
            ranges(MAX_ACKED_RANGES as u64)
        );
    }

    proptest! {
        #[test]
        fn cursor_round_trips(
            (mark_delete, rewritten_up_to) in (prop::option::of(positions()), prop::option::of(positions())),
            acked_ranges in prop::collection::vec((positions(), positions()), 0..20),
            partly_acked in prop::collection::vec((positions(), any::<Vec<u32>>()), 0..20),
            aliased in prop::collection::vec((positions(), any::<(u32, u64, Vec<u32>)>()), 0..5),
            filtered in prop::option::of((any::<bool>(), positions(), ".*")),
        ) {
            let filtered = filtered.map(|(has_deferred, at, name)| {
                let at = Some(at);
                CursorFilterState { has_deferred, sent_up_to: at, deferred_up_to: at, reduced_up_to: at, consumers: vec![name], index_acked: Vec::from_iter(at.zip(Some(has_deferred))) }
            });
            let part = |(position, (messages, alias, indexes))| AliasedPart { position, messages, alias, indexes };
            let aliased = aliased.into_iter().map(part).collect();
            let cursor = CursorState { mark_delete, acked_ranges, partly_acked, aliased, rewritten_up_to, filtered };
            prop_assert_eq!(decode_cursor(&encode_cursor(&cursor)).unwrap(), cursor);
        }

        #[test]
        fn decoding_arbitrary_bytes_round_trips_or_fails(bytes in prop::collection::vec(0_u8..3, 0..80)) {
            if let Ok(cursor) = decode_cursor(&bytes) {
                prop_assert_eq!(decode_cursor(&encode_cursor(&cursor)).unwrap(), cursor);
            }
        }
    }
}
