//! Quarantine administration: listing, releasing and dropping quarantined messages.

use std::sync::Arc;

use bytes::Bytes;
use weir_store::{MessagePlace, Position, Row, StoreError};

use super::{Subscription, cursor};
use crate::error::BrokerError;

/// Rows per read.
const PAGE: usize = 1000;

/// A quarantined message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quarantined {
    /// The message's position and batch index.
    pub place: MessagePlace,
    /// The stored quarantine record.
    pub row: Row,
}

/// A selection of quarantined messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WhichQuarantined {
    /// All quarantined messages of the subscription.
    All,
    /// The listed messages. An entry without a batch index selects all of its quarantined messages.
    These(Vec<(Position, Option<u32>)>),
}

type Rows = Vec<(MessagePlace, Row)>;

impl Subscription {
    /// Returns the position up to which entries may be deleted, because all are acknowledged and none is
    /// quarantined. Blocks on disk I/O.
    pub(crate) fn needs_nothing_up_to(&self) -> Result<Option<Position>, BrokerError> {
        // The lock prevents a release between the two reads. A message quarantined between them was still
        // after the mark-delete position.
        let _none_is_written_meanwhile = self.deleted.lock();
        let mark = self.window.lock().mark_delete();
        if self.window.lock().aside().rows() == 0 {
            return Ok(mark);
        }
        let first = self.rows_after(None, 1)?.into_iter().next();
        Ok(first.map_or(mark, |(place, _)| mark.min(cursor::before(place.position))))
    }

    /// Returns up to `limit` quarantined messages after `after`, in order. Blocks on disk I/O.
    pub(crate) fn quarantined(
        &self,
        after: Option<MessagePlace>,
        limit: usize,
    ) -> Result<Vec<Quarantined>, BrokerError> {
        let _none_is_written_meanwhile = self.deleted.lock();
        let mut rows = self.rows_after(after, limit)?;
        rows.truncate(limit);
        Ok(rows.into_iter().map(|(place, row)| Quarantined { place, row }).collect())
    }

    /// Returns the quarantined messages of one entry, and the entry's bytes if it is still stored. Blocks on
    /// disk I/O.
    pub(crate) fn quarantined_of(
        &self,
        position: Position,
        index: Option<u32>,
    ) -> Result<(Vec<Quarantined>, Option<Bytes>), BrokerError> {
        let rows = {
            let _none_is_written_meanwhile = self.deleted.lock();
            self.rows_of(position, index)?
        };
        let (log, topic) = (&self.topic.log, self.topic.id);
        let entry = log.read(topic, position, 1, 0)?.into_iter().next();
        let bytes = entry.filter(|entry| entry.position == position).map(|entry| entry.bytes);
        Ok((rows.into_iter().map(|(place, row)| Quarantined { place, row }).collect(), bytes))
    }

    /// Releases messages for evaluation by the active filters. Returns their number and the cursor version
    /// that includes the change. Blocks on disk I/O.
    pub(crate) fn release(&self, which: &WhichQuarantined) -> Result<(u64, u64), BrokerError> {
        self.change_rows(which, |subscription, messages| subscription.window.lock().release(messages))
    }

    /// Permanently acknowledges messages. Returns the same values as [`release`](Self::release).
    pub(crate) fn drop_quarantined(&self, which: &WhichQuarantined) -> Result<(u64, u64), BrokerError> {
        self.change_rows(which, |subscription, messages| subscription.window.lock().drop_rows(messages))
    }

    fn change_rows(
        &self,
        which: &WhichQuarantined,
        change: impl Fn(&Self, &[(MessagePlace, u32)]),
    ) -> Result<(u64, u64), BrokerError> {
        // Fail early. The change would otherwise be reported as failed, but still be persisted later.
        if let Some(paused) = self.topic.log.paused()
            && paused.is_of_everything()
        {
            return Err(StoreError::Paused(paused).into());
        }
        let deleted = self.deleted.lock();
        if *deleted || self.stop.is_cancelled() {
            return Err(self.ended());
        }
        let mut changed = 0;
        match which {
            WhichQuarantined::All => {
                let mut after = None;
                loop {
                    let rows = self.rows_after(after, PAGE)?;
                    let Some((last, _)) = rows.last() else { break };
                    after = Some(*last);
                    changed += rows.len() as u64;
                    change(self, &sized(rows));
                }
            }
            WhichQuarantined::These(these) => {
                let mut rows = Rows::new();
                for (position, index) in these {
                    rows.extend(self.rows_of(*position, *index)?);
                }
                rows.sort_unstable_by_key(|(place, _)| *place);
                rows.dedup_by_key(|(place, _)| *place);
                changed += rows.len() as u64;
                change(self, &sized(rows));
            }
        }
        let version = self.window.lock().version();
        drop(deleted);
        self.dirty.notify_one();
        self.wake.notify_one();
        Ok((changed, version))
    }

    /// Reads a page of rows, including pending changes. The caller must hold `deleted`.
    fn rows_after(&self, after: Option<MessagePlace>, limit: usize) -> Result<Rows, BrokerError> {
        let (records, topic) = (&self.topic.engine.records, self.topic.id);
        let mut from = after;
        loop {
            let read = records.rows(topic, &self.name, from, limit)?;
            let more = read.last().filter(|_| read.len() >= limit).map(|(last, _)| *last);
            let rows = self.window.lock().aside().overlay(read, from, limit);
            match more {
                // Every row of this page may be pending deletion.
                Some(last) if rows.is_empty() => from = Some(last),
                _ => return Ok(rows),
            }
        }
    }

    /// Reads the rows of one entry, and fails if there are none. The caller must hold `deleted`.
    fn rows_of(&self, position: Position, index: Option<u32>) -> Result<Rows, BrokerError> {
        let read = self.topic.engine.records.rows_of(self.topic.id, &self.name, position)?;
        let mut rows = self.window.lock().aside().overlay_entry(read, position);
        rows.retain(|(place, _)| index.is_none_or(|index| index == place.index));
        if rows.is_empty() {
            let Position { ledger, entry } = position;
            let message =
                index.map_or(format!("{ledger}:{entry}"), |index| format!("{ledger}:{entry} ({index})"));
            let reason = format!("message {message} is not in the quarantine of subscription {}", self.name);
            return Err(BrokerError::NotQuarantined(reason));
        }
        Ok(rows)
    }
}

fn sized(rows: Rows) -> Vec<(MessagePlace, u32)> {
    rows.into_iter().map(|(place, row)| (place, row.messages)).collect()
}

/// Resolves once the cursor has been persisted at `version`.
pub(crate) async fn written(subscription: Arc<Subscription>, version: u64) -> Result<(), BrokerError> {
    if subscription.durable { cursor::written(subscription, version).await } else { Ok(()) }
}
