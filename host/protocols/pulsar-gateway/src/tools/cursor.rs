//! The entries that a subscription of the cluster has acknowledged, according to the admin API. Unlike a consumer,
//! this disturbs nobody and creates nothing.

use std::collections::HashMap;

use serde::Deserialize;
use weir_filter::Spans;
use weir_pulsar_common::RequestError;
use weir_types::{Position, TopicName};

use crate::cluster::rest::{Rest, encode};
use crate::cluster::unavailable;

/// A ledger and an entry. Entry -1 precedes a ledger's first.
type SignedPosition = (i64, i64);

fn after((ledger, entry): SignedPosition) -> Position {
    let [ledger, entry] = [ledger, entry.saturating_add(1)].map(|id| id.max(0).cast_unsigned());
    Position { ledger, entry }
}

/// A snapshot of a subscription's cursor.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// All entries up to this one are acknowledged.
    mark_delete: SignedPosition,
    /// Further acknowledged ranges, ascending. Each excludes its start and includes its end.
    ranges: Vec<(SignedPosition, SignedPosition)>,
}

/// The part of Pulsar's `internalStats` that the tools use.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InternalStats {
    cursors: HashMap<String, CursorStats>,
    ledgers: Vec<LedgerStats>,
    last_confirmed_entry: String,
    current_ledger_size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LedgerStats {
    ledger_id: u64,
    entries: u64,
    size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CursorStats {
    mark_delete_position: String,
    individually_deleted_messages: String,
}

impl InternalStats {
    /// Returns the position after the last entry of each ledger, oldest first.
    pub(super) fn ledger_ends(&self) -> Vec<Position> {
        let end = |&LedgerStats { ledger_id, entries, .. }| {
            // The open ledger is listed as empty.
            let last = self.last_confirmed_entry.strip_prefix(&format!("{ledger_id}:"));
            let last = last.and_then(|entry| entry.parse::<u64>().ok());
            Position { ledger: ledger_id, entry: last.map_or(entries, |last| last.saturating_add(1)) }
        };
        self.ledgers.iter().map(end).collect()
    }

    /// Estimates the size of the entries from a position on, as Pulsar does for a backlog: by each ledger's average.
    pub(super) fn bytes_from(&self, start: Position) -> u64 {
        let bytes = |(ledger, end): (&LedgerStats, Position)| {
            let size = if ledger.entries < end.entry { self.current_ledger_size } else { ledger.size };
            let entries = end.entry - start.clamp(Position::start_of(end.ledger), end).entry;
            (u128::from(size) * u128::from(entries) / u128::from(end.entry.max(1))) as u64
        };
        self.ledgers.iter().zip(self.ledger_ends()).map(bytes).sum()
    }

    /// Returns `None` if the subscription does not exist.
    pub(super) fn cursor(
        &self,
        topic: &TopicName,
        subscription: &str,
    ) -> Result<Option<Cursor>, RequestError> {
        // A cursor's name is encoded by Java's `URLEncoder`.
        let name = encode(subscription).replace("%20", "+").replace("%2A", "*");
        let Some(stats) = self.cursors.get(&name) else { return Ok(None) };
        let cursor = Cursor::parse(&stats.mark_delete_position, &stats.individually_deleted_messages);
        cursor.map(Some).ok_or_else(|| {
            unavailable(format!("the cursor {name} in the internalStats of {topic} has an unknown format"))
        })
    }
}

impl Cursor {
    /// Returns `None` if the topic or the subscription does not exist.
    pub(crate) async fn fetch(
        rest: &Rest,
        topic: &TopicName,
        subscription: &str,
    ) -> Result<Option<Self>, RequestError> {
        let stats: Option<InternalStats> = rest.get(topic, &["internalStats"]).await?;
        stats.map_or(Ok(None), |stats| stats.cursor(topic, subscription))
    }

    /// Parses a position such as `3:0`, and ranges such as `[(3:1..3:4],(5:-1..5:0]]`.
    fn parse(mark_delete: &str, ranges: &str) -> Option<Self> {
        let position = |text: &str| {
            let (ledger, entry) = text.split_once(':')?;
            Some((ledger.parse().ok()?, entry.parse().ok()?))
        };
        let range = |text: &str| {
            let (start, end) = text.trim().strip_prefix('(')?.strip_suffix(']')?.split_once("..")?;
            Some((position(start)?, position(end)?))
        };
        let ranges = ranges.strip_circumfix('[', ']')?.split_terminator(',');
        let mut ranges: Vec<_> = ranges.map(range).collect::<Option<_>>()?;
        ranges.sort_unstable();
        Some(Self { mark_delete: position(mark_delete)?, ranges })
    }

    /// Returns a position at or before the first entry of the backlog.
    pub(crate) fn start(&self) -> Position {
        after(self.mark_delete)
    }

    /// Returns the acknowledged entries.
    pub(crate) fn acknowledged(&self) -> Spans {
        let mut spans = Spans::of_entries(Position::MIN, self.start());
        self.ranges.iter().for_each(|(start, end)| spans.push_entries(after(*start), after(*end)));
        spans
    }

    pub(crate) fn is_acknowledged(&self, position: Position) -> bool {
        let at = (position.ledger.cast_signed(), position.entry.cast_signed());
        let earlier = &self.ranges[..self.ranges.partition_point(|(start, _)| *start < at)];
        at <= self.mark_delete || earlier.last().is_some_and(|(_, end)| at <= *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGES: &str = "[(3:1..3:3],(3:4..3:5], (5:-1..5:0]]";

    #[test]
    fn backlog_excludes_the_acknowledged_ranges() {
        let cursor = Cursor::parse("3:0", RANGES).unwrap();
        let entries = (0..7).map(|entry| (3, entry)).chain([(2, 9), (5, 0), (5, 1)]);
        for (ledger, entry) in entries.clone() {
            let position = Position { ledger, entry };
            assert_eq!(cursor.acknowledged().has_whole(position), Some(cursor.is_acknowledged(position)));
        }
        let backlog = entries.filter(|&(ledger, entry)| !cursor.is_acknowledged(Position { ledger, entry }));
        assert_eq!(backlog.collect::<Vec<_>>(), [(3, 1), (3, 4), (3, 6), (5, 1)]);
        assert_eq!(cursor.start(), Position { ledger: 3, entry: 1 });
        assert_eq!(Cursor::parse("7:-1", "[]").unwrap().start(), Position { ledger: 7, entry: 0 });
    }

    #[test]
    fn unknown_formats_are_refused() {
        for (mark_delete, ranges) in [("3", "[]"), ("3:0", ""), ("3:0", "[[3:1..3:2]]"), ("3:0", "[(3:1]]")] {
            assert_eq!(Cursor::parse(mark_delete, ranges), None, "{mark_delete} {ranges}");
        }
    }

    #[test]
    fn fuzz_cursor() {
        weir_fuzz::fuzz(&[format!("3:0|{RANGES}").into_bytes()], |bytes, _| {
            let text = String::from_utf8_lossy(bytes);
            let cursor = text.split_once('|').and_then(|(mark, ranges)| Cursor::parse(mark, ranges));
            if let Some(cursor @ Cursor { mark_delete: (0.., 0..), .. }) = cursor {
                let start = cursor.start();
                assert!(cursor.is_acknowledged(Position { entry: start.entry - 1, ..start }), "{text}");
            }
        });
    }
}
