//! Quarantine rows: the quarantined messages of a subscription, written atomically with its cursor.
//!
//! A row refers to one message of an entry; the entry itself is not moved. A row is valid as long as the
//! cursor marks its message as acknowledged. Both are written in one batch, so a crash cannot leave a message
//! that is in neither. If the cursor is moved back past a message, the cursor takes precedence.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use fjall::Readable as _;
use weir_types::{MessagePosition, Position, QuarantineRow};

use crate::engine::Durability;
use crate::entries::TopicId;
use crate::error::StoreError;
use crate::layout::{self, CursorState};
use crate::records::Records;

/// Rows to write (`Some`) or remove (`None`).
pub type QuarantineChanges = BTreeMap<MessagePosition, Option<QuarantineRow>>;

/// Returns the size of a row key for this subscription, in bytes.
pub fn row_key_bytes(subscription: &str) -> usize {
    layout::ROW_KEY_BYTES + subscription.len()
}

impl Records {
    /// Atomically writes a cursor and applies changes to its subscription's quarantine rows. Durability is
    /// the same as for [`put_cursor`](Self::put_cursor).
    pub fn put_cursor_and_rows(
        &self,
        topic: TopicId,
        subscription: &str,
        cursor: &CursorState,
        rows: &QuarantineChanges,
    ) -> Result<(), StoreError> {
        let key = layout::cursor_key(topic, subscription)?;
        let value = layout::encode_cursor(cursor);
        let prefix = layout::row_prefix(topic, subscription)?;
        self.log.disk.commit(Durability::Process, |engine, batch| {
            batch.insert(&engine.cursors, key, value);
            for (message, row) in rows {
                let key = layout::row_key(&prefix, *message);
                match row {
                    Some(row) => batch.insert(&engine.quarantine, key, layout::encode_row(row)),
                    None => batch.remove(&engine.quarantine, key),
                }
            }
            Ok(())
        })?;
        self.log.queue.sync_soon();
        Ok(())
    }

    /// Returns up to `limit` of a subscription's quarantine rows after `after`, ordered by position.
    pub fn rows(
        &self,
        topic: TopicId,
        subscription: &str,
        after: Option<MessagePosition>,
        limit: usize,
    ) -> Result<Vec<(MessagePosition, QuarantineRow)>, StoreError> {
        let prefix = layout::row_prefix(topic, subscription)?;
        self.read_rows(layout::rows_after(&prefix, after), limit)
    }

    /// Returns the quarantine rows of one entry.
    pub fn rows_of_entry(
        &self,
        topic: TopicId,
        subscription: &str,
        position: Position,
    ) -> Result<Vec<(MessagePosition, QuarantineRow)>, StoreError> {
        let prefix = layout::row_prefix(topic, subscription)?;
        self.read_rows(layout::rows_of_entry(&prefix, position), usize::MAX)
    }

    fn read_rows(
        &self,
        keys: impl RangeBounds<Vec<u8>>,
        limit: usize,
    ) -> Result<Vec<(MessagePosition, QuarantineRow)>, StoreError> {
        self.log.disk.read(|engine| {
            let mut rows = Vec::new();
            for guard in engine.snapshot().range(&engine.quarantine, keys).take(limit) {
                let (key, value) = guard.into_inner()?;
                rows.push((layout::decode_row_key(&key)?, layout::decode_row(&value)?));
            }
            Ok(rows)
        })
    }

    /// Returns the positions of a subscription's quarantined messages in ascending order. Reads only keys,
    /// which takes a few microseconds for ten rows.
    pub fn quarantined_positions(
        &self,
        topic: TopicId,
        subscription: &str,
    ) -> Result<Vec<MessagePosition>, StoreError> {
        let prefix = layout::row_prefix(topic, subscription)?;
        self.log.disk.read(|engine| {
            let keys = engine.snapshot().prefix(&engine.quarantine, &prefix);
            keys.map(|guard| layout::decode_row_key(&guard.key()?)).collect()
        })
    }
}

#[cfg(test)]
mod tests;
