//! Batch indexes: sets of the messages of one entry.

use std::sync::Arc;

/// A set of messages of an entry, by their stored batch indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Indexes {
    /// All messages.
    All,
    /// The listed indexes, ascending.
    Only(Arc<[u32]>),
}

impl Indexes {
    /// Returns the size of the set, for an entry of `total` messages.
    pub fn count(&self, total: u32) -> u32 {
        match self {
            Self::All => total,
            Self::Only(indexes) => u32::try_from(indexes.len()).unwrap_or(u32::MAX),
        }
    }

    /// Returns whether the set has no messages.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Only(indexes) if indexes.is_empty())
    }

    /// Returns whether the message with this stored index is in the set.
    pub fn contains(&self, index: u32) -> bool {
        match self {
            Self::All => true,
            Self::Only(indexes) => indexes.binary_search(&index).is_ok(),
        }
    }

    /// Returns the indexes in ascending order, for an entry of `total` messages.
    pub fn iter(&self, total: u32) -> impl Iterator<Item = u32> {
        (0..self.count(total)).filter_map(|i| self.stored_index(i))
    }

    /// Returns a flag for each of `total` messages that indicates whether it is in the set.
    pub fn flags(&self, total: usize) -> Vec<bool> {
        let Self::Only(indexes) = self else { return vec![true; total] };
        let mut flags = vec![false; total];
        for index in indexes.iter().filter(|index| (**index as usize) < total) {
            flags[*index as usize] = true;
        }
        flags
    }

    /// Maps an index within this set to the stored batch index.
    pub fn stored_index(&self, i: u32) -> Option<u32> {
        match self {
            Self::All => Some(i),
            Self::Only(indexes) => indexes.get(i as usize).copied(),
        }
    }
}
