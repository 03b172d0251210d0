//! Ids of topics and ledgers, and counts of entries.

use serde::{Deserialize, Serialize};

/// Permanent numeric ID of a topic. It is never reused after the topic is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicId(pub u64);

/// A ledger and the topic that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LedgerId {
    pub(crate) topic: TopicId,
    pub(crate) ledger: u64,
}

/// Totals for a range of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of entries.
    pub entries: u64,
    /// Number of messages in the entries.
    pub messages: u64,
    /// Total size of the entries, in bytes.
    pub bytes: u64,
}

impl Counts {
    /// Returns the counts of one entry.
    pub(crate) fn of_entry(messages: u32, payload: &[u8]) -> Self {
        Self { entries: 1, messages: messages.into(), bytes: payload.len() as u64 }
    }

    pub(crate) fn plus(self, more: Self) -> Self {
        Self {
            entries: self.entries + more.entries,
            messages: self.messages + more.messages,
            bytes: self.bytes + more.bytes,
        }
    }

    pub(crate) fn checked_plus(self, more: Self) -> Option<Self> {
        Some(Self {
            entries: self.entries.checked_add(more.entries)?,
            messages: self.messages.checked_add(more.messages)?,
            bytes: self.bytes.checked_add(more.bytes)?,
        })
    }

    /// Returns the stored form: entries, messages and bytes.
    pub(crate) fn to_le_bytes(self) -> [[u8; 8]; 3] {
        [self.entries, self.messages, self.bytes].map(u64::to_le_bytes)
    }

    /// Returns the increase since `earlier`.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            entries: self.entries.saturating_sub(earlier.entries),
            messages: self.messages.saturating_sub(earlier.messages),
            bytes: self.bytes.saturating_sub(earlier.bytes),
        }
    }
}
