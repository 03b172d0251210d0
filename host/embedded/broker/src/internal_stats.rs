//! Internal topic statistics: ledgers and cursors, as plain data that the caller serializes to JSON.
//!
//! Field names follow Pulsar's `PersistentTopicInternalStats` and `ManagedLedgerInternalStats`. Fields that
//! this broker does not track are omitted; clients read them as 0. As in Pulsar, the open ledger is listed as
//! empty, and its size is reported in separate fields.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use schemars::JsonSchema;
use serde::Serialize;
use weir_store::LedgerInfo;
use weir_types::Position;

use crate::clock::format_time;
use crate::position::format_position;
use crate::stats::SubscriptionStats;

/// Internal statistics of a non-partitioned topic or of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InternalStats {
    /// Entries added since the topic was loaded.
    pub entries_added_counter: u64,
    /// Entries currently stored.
    pub number_of_entries: u64,
    /// Size of the stored entries in bytes.
    pub total_size: u64,
    /// Entries in the open ledger.
    pub current_ledger_entries: u64,
    /// Size of the open ledger in bytes.
    pub current_ledger_size: u64,
    /// Creation time of the open ledger, such as `2026-11-30T09:00:00.000Z`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_ledger_created_timestamp: Option<String>,
    /// Position of the last durable entry as `ledger:entry`, or `-1:-1` if there is none.
    pub last_confirmed_entry: String,
    /// `LedgerOpened`, or `None` before the first entry.
    pub state: &'static str,
    /// The ledgers, oldest first.
    pub ledgers: Vec<InternalLedger>,
    /// Cursors by subscription name.
    pub cursors: BTreeMap<String, InternalCursor>,
    /// Always empty: schemas are not stored in ledgers.
    pub schema_ledgers: [InternalLedger; 0],
    /// A placeholder: topics are not compacted.
    pub compacted_ledger: CompactedLedger,
}

/// Internal statistics of a ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InternalLedger {
    /// The ledger id.
    pub ledger_id: u64,
    /// Number of entries, or 0 while the ledger is open.
    pub entries: u64,
    /// Size in bytes, or 0 while the ledger is open.
    pub size: u64,
    /// Whether the ledger has been offloaded to an object store.
    pub offloaded: bool,
    /// Always false: ledgers are not replicated.
    pub under_replicated: bool,
}

/// Internal statistics of a subscription's cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InternalCursor {
    /// Position up to which all entries are acknowledged, or `-1:-1` before the first entry.
    pub mark_delete_position: String,
    /// Position of the next read, or `-1:-1` if nothing has been read.
    pub read_position: String,
    /// Acknowledged entries, offset so that `entries_added_counter` minus this value is the backlog. Can be
    /// negative if the subscription had a backlog when the topic was loaded.
    pub messages_consumed_counter: i64,
    /// Whether a consumer is connected.
    pub active: bool,
    /// Unacknowledged entries.
    pub number_of_entries_since_first_not_acked_message: u64,
    /// Ranges of acknowledged entries after the mark-delete position.
    pub total_non_contiguous_deleted_messages_range: u64,
    /// Always -1: cursors are not stored in ledgers.
    pub cursor_ledger: i64,
    /// Always -1: cursors are not stored in ledgers.
    pub cursor_ledger_last_entry: i64,
    /// Always `NoLedger`.
    pub state: &'static str,
}

/// Placeholder for the compacted ledger, which does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompactedLedger {
    ledger_id: i64,
    entries: i64,
    size: i64,
    offloaded: bool,
    under_replicated: bool,
}

impl Default for CompactedLedger {
    fn default() -> Self {
        Self { ledger_id: -1, entries: -1, size: -1, offloaded: false, under_replicated: false }
    }
}

impl InternalStats {
    /// Builds the statistics from a topic's ledgers, oldest first, and its last durable entry.
    pub(crate) fn new(ledgers: &[LedgerInfo], last: Option<Position>) -> Self {
        let mut stats = Self {
            number_of_entries: ledgers.iter().map(|ledger| ledger.contents.entries).sum(),
            total_size: ledgers.iter().map(|ledger| ledger.contents.bytes).sum(),
            last_confirmed_entry: format_position(last),
            state: "None",
            ..Self::default()
        };
        for ledger in ledgers {
            let open = ledger.closed_at.is_none();
            stats.ledgers.push(InternalLedger {
                ledger_id: ledger.ledger,
                entries: if open { 0 } else { ledger.contents.entries },
                size: if open { 0 } else { ledger.contents.bytes },
                offloaded: ledger.offloaded.is_some(),
                under_replicated: false,
            });
        }
        if let Some(current) = ledgers.last() {
            stats.state = "LedgerOpened";
            stats.current_ledger_entries = current.contents.entries;
            stats.current_ledger_size = current.contents.bytes;
            let created = UNIX_EPOCH.checked_add(Duration::from_millis(current.created_at));
            stats.last_ledger_created_timestamp = created.map(format_time);
        }
        stats
    }
}

impl InternalCursor {
    /// Builds the cursor statistics. `entries_added` counts the topic's entries since it was loaded.
    pub(crate) fn new(stats: SubscriptionStats, entries_added: u64) -> Self {
        Self {
            active: !stats.consumers.is_empty(),
            mark_delete_position: stats.mark_delete_position,
            read_position: stats.read_position,
            messages_consumed_counter: entries_added.wrapping_sub(stats.backlog_entries) as i64,
            number_of_entries_since_first_not_acked_message: stats.backlog_entries,
            total_non_contiguous_deleted_messages_range: stats.non_contiguous_deleted_messages_ranges,
            cursor_ledger: -1,
            cursor_ledger_last_entry: -1,
            state: "NoLedger",
        }
    }
}
