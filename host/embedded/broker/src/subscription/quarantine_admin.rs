//! Quarantine administration: listing, releasing and dropping quarantined messages.

use bytes::Bytes;
use weir_store::StoreError;
use weir_types::{MessagePosition, Position, QuarantineRow};

use super::Subscription;
use super::quarantine_state::QuarantineRows;
use crate::error::BrokerError;
use crate::position::before;

/// Rows per read.
const PAGE_SIZE: usize = 1000;

/// What an operator does with quarantined messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum QuarantineChange {
    Release,
    Drop,
}

/// A quarantined message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantineItem {
    /// The message's position and batch index.
    pub location: MessagePosition,
    /// The stored quarantine record.
    pub row: QuarantineRow,
}

/// A selection of quarantined messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuarantineSelection {
    /// All quarantined messages of the subscription.
    All,
    /// The listed messages. An entry without a batch index selects all of its quarantined messages.
    Messages(Vec<(Position, Option<u32>)>),
}

impl Subscription {
    /// Returns the position up to which entries may be deleted, because all are acknowledged and none is
    /// quarantined. Blocks on disk I/O.
    pub(crate) fn deletable_up_to(&self) -> Result<Option<Position>, BrokerError> {
        // The lock prevents a release between the two reads. A message quarantined between them was still
        // after the mark-delete position.
        let _cursor_lock = self.deleted.lock();
        let mark_delete = self.state.lock().mark_delete();
        if self.state.lock().quarantine.rows() == 0 {
            return Ok(mark_delete);
        }
        let first = self.rows_after(None, 1)?.into_iter().next();
        Ok(first.map_or(mark_delete, |(location, _)| mark_delete.min(before(location.position))))
    }

    /// Returns up to `limit` quarantined messages after `after`, in order. Blocks on disk I/O.
    pub(crate) fn quarantined(
        &self,
        after: Option<MessagePosition>,
        limit: usize,
    ) -> Result<Vec<QuarantineItem>, BrokerError> {
        let _cursor_lock = self.deleted.lock();
        let mut rows = self.rows_after(after, limit)?;
        rows.truncate(limit);
        Ok(rows.into_iter().map(|(location, row)| QuarantineItem { location, row }).collect())
    }

    /// Returns the quarantined messages of one entry, and the entry's bytes if it is still stored. Blocks on
    /// disk I/O.
    pub(crate) fn quarantined_in_entry(
        &self,
        position: Position,
        index: Option<u32>,
    ) -> Result<(Vec<QuarantineItem>, Option<Bytes>), BrokerError> {
        let rows = {
            let _cursor_lock = self.deleted.lock();
            self.entry_rows(position, index)?
        };
        let bytes = self.topic.entry(position)?.map(|entry| entry.bytes);
        Ok((rows.into_iter().map(|(location, row)| QuarantineItem { location, row }).collect(), bytes))
    }

    /// Releases or drops messages. Returns their number and the cursor version that includes the change.
    /// Blocks on disk I/O.
    pub(crate) fn change_quarantine(
        &self,
        selection: &QuarantineSelection,
        change: QuarantineChange,
    ) -> Result<(u64, u64), BrokerError> {
        // Fail early. The change would otherwise be reported as failed, but still be persisted later.
        if let Some(paused) = self.topic.log.paused()
            && paused.affects_all_writes()
        {
            return Err(StoreError::Paused(paused).into());
        }
        let deleted = self.deleted.lock();
        if *deleted || self.stop.is_cancelled() {
            return Err(self.closed());
        }
        // The recovery may already have chosen its start, and its seek would then acknowledge an earlier released message.
        let recovery = self.topic.context.bindings.recovery(&self.topic.name, &self.name);
        if change == QuarantineChange::Release && recovery.is_some_and(|recovery| recovery.holds_delivery()) {
            return Err(BrokerError::NotAllowed(format!(
                "a recovery is about to move the cursor of subscription {}; release the messages when delivery has resumed",
                self.name
            )));
        }
        let mut changed = 0;
        let mut apply = |rows: &QuarantineRows| {
            changed += rows.len() as u64;
            let messages: Vec<_> = rows.iter().map(|(location, row)| (*location, row.messages)).collect();
            match change {
                QuarantineChange::Release => self.state.lock().release(&messages),
                QuarantineChange::Drop => self.state.lock().drop_rows(&messages),
            }
        };
        match selection {
            QuarantineSelection::All => {
                let mut after = None;
                loop {
                    let rows = self.rows_after(after, PAGE_SIZE)?;
                    let Some((last, _)) = rows.last() else { break };
                    after = Some(*last);
                    apply(&rows);
                }
            }
            QuarantineSelection::Messages(selected) => {
                let mut rows = Vec::new();
                for (position, index) in selected {
                    rows.extend(self.entry_rows(*position, *index)?);
                }
                rows.sort_unstable_by_key(|(location, _)| *location);
                rows.dedup_by_key(|(location, _)| *location);
                apply(&rows);
            }
        }
        let version = self.state.lock().version();
        drop(deleted);
        self.dirty.notify_one();
        self.wake.notify_one();
        Ok((changed, version))
    }

    /// Reads a page of rows, including pending changes. The caller must hold `deleted`.
    fn rows_after(
        &self,
        after: Option<MessagePosition>,
        limit: usize,
    ) -> Result<QuarantineRows, BrokerError> {
        let (records, topic) = (&self.topic.context.records, self.topic.id);
        let mut from = after;
        loop {
            let read = records.rows(topic, &self.name, from, limit)?;
            let more = read.last().filter(|_| read.len() >= limit).map(|(last, _)| *last);
            let rows = self.state.lock().quarantine.overlay(read, from, limit);
            match more {
                // Every row of this page may be pending deletion.
                Some(last) if rows.is_empty() => from = Some(last),
                _ => return Ok(rows),
            }
        }
    }

    /// Reads the rows of one entry, and fails if there are none. The caller must hold `deleted`.
    fn entry_rows(&self, position: Position, index: Option<u32>) -> Result<QuarantineRows, BrokerError> {
        let read = self.topic.context.records.rows_of_entry(self.topic.id, &self.name, position)?;
        let mut rows = self.state.lock().quarantine.overlay_entry(read, position);
        rows.retain(|(location, _)| index.is_none_or(|index| index == location.index));
        if rows.is_empty() {
            let message = position.message_id(&self.topic.name, index);
            let reason = format!("message {message} is not in the quarantine of subscription {}", self.name);
            return Err(BrokerError::NotQuarantined(reason));
        }
        Ok(rows)
    }
}
