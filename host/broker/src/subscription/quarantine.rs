//! What people do with messages that are set aside: look at them, let them back in, drop them.

use std::sync::Arc;

use bytes::Bytes;
use weir_store::{MessagePlace, Position, Row, StoreError};

use super::{Subscription, cursor};
use crate::error::BrokerError;

/// Rows that are read at a time.
const PAGE: usize = 1000;

/// A message that is set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quarantined {
    /// Where it lies.
    pub place: MessagePlace,
    /// What is known of it.
    pub row: Row,
}

/// Which messages are meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WhichQuarantined {
    /// All that are set aside for the subscription.
    All,
    /// These: of an entry one message, or all that are set aside.
    These(Vec<(Position, Option<u32>)>),
}

type Rows = Vec<(MessagePlace, Row)>;

impl Subscription {
    /// Up to where entries may go: where all is acknowledged, and nothing is set aside. Blocks on the disk.
    pub(crate) fn needs_nothing_up_to(&self) -> Result<Option<Position>, BrokerError> {
        // Nothing is let back in between the two. What is set aside between them was open before.
        let _none_is_written_meanwhile = self.deleted.lock();
        let mark = self.window.lock().mark_delete();
        if self.window.lock().aside().rows() == 0 {
            return Ok(mark);
        }
        let first = self.rows_after(None, 1)?.into_iter().next();
        Ok(first.map_or(mark, |(place, _)| mark.min(cursor::before(place.position))))
    }

    /// Messages that are set aside, in order: those behind `after`, at most `limit`. Blocks on the disk.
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

    /// Those of one entry, and the entry's bytes if it is still there. Blocks on the disk.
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

    /// Lets messages back in: they are judged again, by what is in force. Blocks on the disk; gives back how
    /// many they are, and the cursor's version that has them.
    pub(crate) fn release(&self, which: &WhichQuarantined) -> Result<(u64, u64), BrokerError> {
        self.change_rows(which, |subscription, messages| subscription.window.lock().release(messages))
    }

    /// Acknowledges messages for good. Otherwise as [`release`](Self::release).
    pub(crate) fn drop_quarantined(&self, which: &WhichQuarantined) -> Result<(u64, u64), BrokerError> {
        self.change_rows(which, |subscription, messages| subscription.window.lock().drop_rows(messages))
    }

    fn change_rows(
        &self,
        which: &WhichQuarantined,
        change: impl Fn(&Self, &[(MessagePlace, u32)]),
    ) -> Result<(u64, u64), BrokerError> {
        // What cannot be written now would be told as failed, and done later.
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

    /// As they are to be, written or not. `deleted` is to be held.
    fn rows_after(&self, after: Option<MessagePlace>, limit: usize) -> Result<Rows, BrokerError> {
        let (records, topic) = (&self.topic.engine.records, self.topic.id);
        let mut from = after;
        loop {
            let read = records.rows(topic, &self.name, from, limit)?;
            let more = read.last().filter(|_| read.len() >= limit).map(|(last, _)| *last);
            let rows = self.window.lock().aside().overlay(read, from, limit);
            match more {
                // All of a page may be about to go.
                Some(last) if rows.is_empty() => from = Some(last),
                _ => return Ok(rows),
            }
        }
    }

    /// Those of one entry; at least one. `deleted` is to be held.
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

/// Resolves once the cursor has been written as of `version`.
pub(crate) async fn written(subscription: Arc<Subscription>, version: u64) -> Result<(), BrokerError> {
    if subscription.durable { cursor::written(subscription, version).await } else { Ok(()) }
}
