//! Quarantine state of a subscription: the cause recorded for each message, and the row changes that are not
//! persisted yet.
//!
//! The cursor treats a quarantined message as acknowledged. Its row is written atomically with the cursor
//! that moves past it, and deleted atomically with the cursor that reopens it. Until such a write succeeds,
//! the row change stays here and is included in every attempt.

use std::collections::{BTreeMap, BTreeSet};

use weir_store::QuarantineChanges;
use weir_types::{MessagePosition, Position, QuarantineRow};

use crate::position::SeekTarget;

/// Maximum number of unpersisted row changes. A row takes about 300 bytes and at most 2.5 KiB. At the limit,
/// no further message is quarantined until the store accepts writes again.
const MAX_UNWRITTEN: usize = 8192;

/// Quarantine rows, in order.
pub(crate) type QuarantineRows = Vec<(MessagePosition, QuarantineRow)>;

/// The number of quarantine rows, and their unpersisted changes.
#[derive(Debug, Default)]
pub(crate) struct QuarantineState {
    rows: usize,
    /// The pending change of each row, with the cursor version that it belongs to.
    changes: BTreeMap<MessagePosition, (u64, Option<QuarantineRow>)>,
}

impl QuarantineState {
    /// Restores the state from the number of valid rows on disk. The `stale` rows are scheduled for deletion.
    pub(crate) fn resume(rows: usize, stale: Vec<MessagePosition>, version: u64) -> Self {
        Self { rows, changes: stale.into_iter().map(|location| (location, (version, None))).collect() }
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    pub(crate) fn has_capacity(&self, limit: usize) -> bool {
        self.rows < limit && self.changes.len() < MAX_UNWRITTEN
    }

    pub(crate) fn put(&mut self, location: MessagePosition, row: QuarantineRow, version: u64) {
        self.rows += 1;
        self.changes.insert(location, (version, Some(row)));
    }

    /// Schedules a row for deletion.
    pub(crate) fn remove(&mut self, location: MessagePosition, version: u64) {
        self.rows = self.rows.saturating_sub(1);
        self.changes.insert(location, (version, None));
    }

    /// Returns the row changes that the next cursor write must include.
    pub(crate) fn unwritten(&self) -> QuarantineChanges {
        self.changes.iter().map(|(location, (_, row))| (*location, row.clone())).collect()
    }

    /// Records that the cursor has been persisted at `version`.
    pub(crate) fn mark_persisted(&mut self, version: u64) {
        self.changes.retain(|_, (row_version, _)| *row_version > version);
    }

    /// Applies the pending changes to a page of at most `limit` rows that was read from disk after `after`.
    pub(crate) fn overlay(
        &self,
        read: QuarantineRows,
        after: Option<MessagePosition>,
        limit: usize,
    ) -> QuarantineRows {
        // Rows after the end of a full page were not read, so ignore the changes there.
        let end = read.last().filter(|_| read.len() >= limit).map(|(last, _)| *last);
        let is_in_page =
            |location: MessagePosition| Some(location) > after && end.is_none_or(|end| location <= end);
        apply_changes(read, self.changes.iter().filter(|(location, _)| is_in_page(**location)))
    }

    /// Applies the pending changes to the rows of one entry.
    pub(crate) fn overlay_entry(&self, read: QuarantineRows, position: Position) -> QuarantineRows {
        let [first, last] = [0, u32::MAX].map(|index| MessagePosition { position, index });
        apply_changes(read, self.changes.range(first..=last))
    }

    /// Handles a seek to `target`: messages from there onwards leave quarantine and are delivered again.
    /// `on_disk` lists the persisted rows.
    pub(crate) fn seek(&mut self, target: &SeekTarget, on_disk: BTreeSet<MessagePosition>, version: u64) {
        let mut all = on_disk;
        for (location, (_, row)) in &self.changes {
            match row {
                Some(_) => all.insert(*location),
                None => all.remove(location),
            };
        }
        let reopened = |location: &MessagePosition| !target.skips(*location);
        self.rows = all.iter().filter(|location| !reopened(location)).count();
        for location in all.into_iter().filter(reopened) {
            self.changes.insert(location, (version, None));
        }
    }
}

fn apply_changes<'a>(
    read: QuarantineRows,
    changes: impl Iterator<Item = (&'a MessagePosition, &'a (u64, Option<QuarantineRow>))>,
) -> QuarantineRows {
    let mut rows: BTreeMap<_, _> = read.into_iter().collect();
    for (location, (_, row)) in changes {
        match row {
            Some(row) => rows.insert(*location, row.clone()),
            None => rows.remove(location),
        };
    }
    rows.into_iter().collect()
}
