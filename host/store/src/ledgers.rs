//! Ledgers: the pieces in which a topic's entries are kept, closed, listed and deleted.
//!
//! Each has a row (`layout/ledger.rs`): when it was begun and closed, what the topic took before it, and what
//! it holds. The last ledger of a topic is open, and its row says nothing of what it holds: that is asked of
//! its entries, so that an append writes no row. A row is written in the batch that brings the ledger's first
//! entry, and again in the batch that brings the first of the next one.
//!
//! Folders made before there were rows get them when somebody asks (`rows`). What is deleted is first marked,
//! then removed (`trim`).

use std::sync::Arc;
use std::time::Duration;

use crate::entries::Counts;
use crate::offload::Offloaded;

pub(crate) mod rows;
pub(crate) mod trim;

#[cfg(test)]
mod model;
#[cfg(test)]
pub(crate) mod tests;

/// A ledger of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerInfo {
    /// Its number; a topic's ledgers have growing ones, with gaps.
    pub ledger: u64,
    /// When it was begun, in milliseconds since 1970. Of one that was made by a weir that did not write this
    /// down: when it was first looked at.
    pub created_at: u64,
    /// When it was closed, in the same way; `None` for the topic's last one.
    pub closed_at: Option<u64>,
    /// What is in it: its durable entries, their messages, and the producers' bytes.
    pub holds: Counts,
    /// Whether it lies in an object store, and since when; `None` if not.
    pub offloaded: Option<Offloaded>,
}

/// When the open ledger is closed, besides the number of its entries
/// ([`Options::max_entries_per_ledger`](crate::Options::max_entries_per_ledger)). One without entries never is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rolling {
    /// Once it holds so many bytes. Pulsar: `managedLedgerMaxSizePerLedgerMbytes`, 2048.
    pub max_bytes: u64,
    /// Once it is so old. Pulsar: `managedLedgerMaxLedgerRolloverTimeMinutes`, 240.
    pub max_age: Duration,
    /// But not before it is so old, however full. Pulsar: `managedLedgerMinLedgerRolloverTimeMinutes`, 10.
    pub min_age: Duration,
}

impl Rolling {
    /// By the number of entries alone, at once.
    pub const BY_ENTRIES: Self =
        Self { max_bytes: u64::MAX, max_age: Duration::MAX, min_age: Duration::ZERO };

    /// Whether a ledger that holds this is to be closed before the next entry. `age` is in milliseconds.
    pub(crate) fn is_full(&self, holds: Counts, max_entries: u64, age: u64) -> bool {
        let age = Duration::from_millis(age);
        holds.entries > 0
            && age >= self.min_age
            && (holds.entries >= max_entries || holds.bytes >= self.max_bytes || age >= self.max_age)
    }
}

impl Default for Rolling {
    /// Pulsar's.
    fn default() -> Self {
        Self {
            max_bytes: 2048 << 20,
            max_age: Duration::from_secs(240 * 60),
            min_age: Duration::from_secs(10 * 60),
        }
    }
}

/// What [`EntryLog::roll`](crate::EntryLog::roll) is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Roll {
    /// Close the ledger if it is as full or as old as [`Rolling`] says: for topics that take no entries.
    IfDue,
    /// Close it if it has an entry.
    Now,
}

/// Tells the time, in milliseconds since 1970.
pub(crate) type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

pub(crate) fn system_clock() -> Clock {
    Arc::new(|| {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // A clock before 1970 is no clock; ages are then nothing.
        since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    })
}
