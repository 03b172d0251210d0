//! Searches: reads that return only the matching entries, up to a limit.

use memchr::memmem::Finder;
use weir_types::{Position, StoredEntry};

use crate::layout::RunEntries;

/// Predicate and limits of a search. The default matches all entries and has no limits.
#[derive(Clone, Copy)]
pub struct Search<'a> {
    /// Maximum number of entries to return.
    pub max_entries: usize,
    /// Maximum total size of the returned entries; the first entry is always returned. The same limit applies
    /// to skipped entries.
    pub max_bytes: usize,
    /// Maximum number of entries to scan.
    pub max_scanned: usize,
    /// A byte string that every matching entry contains. Entries without it can be skipped in bulk.
    pub required_bytes: &'a [u8],
    /// Returns whether an entry with these bytes matches. It is called during the read, so it should take no
    /// longer than the read itself.
    pub predicate: &'a dyn Fn(&[u8]) -> bool,
}

impl Default for Search<'_> {
    fn default() -> Self {
        let all = usize::MAX;
        Self { max_entries: all, max_bytes: all, max_scanned: all, required_bytes: b"", predicate: &|_| true }
    }
}

/// Result of a search.
#[derive(Clone, Debug, Default)]
pub struct SearchResult {
    /// The matching entries, in order.
    pub entries: Vec<StoredEntry>,
    /// Position of the last entry scanned, if any.
    pub last: Option<Position>,
}

/// Collects the results of one search, up to its limits.
pub(crate) struct SearchCollector<'a> {
    pub(crate) result: SearchResult,
    search: Search<'a>,
    /// Finder for the search's required bytes, if it has any.
    required: Option<Finder<'a>>,
    scanned: usize,
    /// Total size of the collected entries.
    bytes: usize,
    /// Total size of the skipped entries.
    skipped_bytes: usize,
}

impl<'a> SearchCollector<'a> {
    pub(crate) fn new(search: Search<'a>) -> Self {
        let required = Some(search.required_bytes).filter(|required| !required.is_empty()).map(Finder::new);
        Self { result: SearchResult::default(), search, required, scanned: 0, bytes: 0, skipped_bytes: 0 }
    }

    /// Returns whether no further entry fits, however small.
    pub(crate) fn is_full(&self) -> bool {
        let entries = self.result.entries.len();
        self.scanned >= self.search.max_scanned
            || self.skipped_bytes > self.search.max_bytes
            || entries >= self.search.max_entries
            || (self.bytes > self.search.max_bytes && entries > 0)
    }

    pub(crate) fn remaining_bytes(&self) -> usize {
        self.search.max_bytes.saturating_sub(self.bytes)
    }

    /// Skips the leading entries of `entries` that do not contain the required bytes.
    pub(crate) fn skip_without_required(&mut self, entries: &mut RunEntries<'_>) {
        let Some(required) = self.required.as_ref().filter(|_| !self.is_full()) else { return };
        let bytes = entries.bytes();
        let end = required.find(bytes).unwrap_or(bytes.len()).min(self.search.max_bytes - self.skipped_bytes);
        if let Some(last) = entries.skip_until(end, self.search.max_scanned - self.scanned) {
            self.scanned += last.count;
            self.skipped_bytes = self.skipped_bytes.saturating_add(last.bytes);
            self.result.last = Some(last.position);
        }
    }

    /// Skips an entry if it does not match the predicate. Returns whether it was skipped.
    pub(crate) fn skip_if_unmatched(&mut self, position: Position, bytes: &[u8]) -> bool {
        if self.is_full() || (self.search.predicate)(bytes) {
            return false;
        }
        self.scanned += 1;
        self.skipped_bytes = self.skipped_bytes.saturating_add(bytes.len());
        self.result.last = Some(position);
        true
    }

    /// Adds an entry and returns whether it fitted. After one entry does not fit, no later one does.
    pub(crate) fn push(&mut self, entry: StoredEntry) -> bool {
        let bytes = self.bytes.saturating_add(entry.bytes.len());
        if self.is_full() || (bytes > self.search.max_bytes && !self.result.entries.is_empty()) {
            self.search.max_entries = self.result.entries.len();
            return false;
        }
        self.bytes = bytes;
        self.scanned += 1;
        self.result.last = Some(entry.position);
        self.result.entries.push(entry);
        true
    }
}
