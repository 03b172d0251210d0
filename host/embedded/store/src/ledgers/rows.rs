//! Ledger rows: reading stored rows and reconstructing missing ones.
//!
//! A row is missing if the entries were written by a weir version without ledger rows. Such ledgers are found
//! by seeking from one ledger to the next in the entries table, which costs two reads per ledger, once.

use fjall::{OwnedWriteBatch, Readable, Snapshot};
use weir_types::Position;

use super::LedgerInfo;
use crate::engine::Engine;
use crate::entries::{Counts, TopicId};
use crate::error::StoreError;
use crate::layout::{self, LedgerRow, Run};
use crate::remote::rows::offloaded_from;

/// A snapshot of a topic's ledgers and entries.
pub(crate) struct LedgerView<'a> {
    engine: &'a Engine,
    at: Snapshot,
    topic: TopicId,
}

impl<'a> LedgerView<'a> {
    pub(crate) fn new(engine: &'a Engine, topic: TopicId) -> Self {
        Self { engine, at: engine.snapshot(), topic }
    }

    fn last_row(&self) -> Result<Option<(u64, LedgerRow)>, StoreError> {
        let prefix = layout::topic_key(self.topic);
        self.at.prefix(&self.engine.ledgers, prefix).next_back().map(LedgerRow::read).transpose()
    }

    /// Returns the last ledger that has an entry.
    fn last_non_empty(&self) -> Result<Option<u64>, StoreError> {
        let prefix = layout::topic_key(self.topic);
        let Some(last) = self.at.prefix(&self.engine.entries, prefix).next_back() else { return Ok(None) };
        Ok(Some(layout::decode_entry_key(&last.key()?)?.ledger))
    }

    /// Returns the first non-empty ledger at or after `from`, and the topic's cumulative counts before it.
    fn first_non_empty(&self, from: u64) -> Result<Option<(u64, Counts)>, StoreError> {
        let range = layout::entry_key(self.topic, Position::start_of(from))
            ..=layout::entry_key(self.topic, Position::MAX);
        let Some(first) = self.at.range(&self.engine.entries, range).next() else { return Ok(None) };
        let run = Run::read(first)?;
        Ok(Some((run.first().ledger, run.before(run.first())?)))
    }

    /// Returns the topic's cumulative counts including this ledger's last entry, or `None` if the ledger is
    /// empty.
    fn through(&self, ledger: u64) -> Result<Option<Counts>, StoreError> {
        let prefix = layout::ledger_key(self.topic, ledger);
        let Some(last) = self.at.prefix(&self.engine.entries, prefix).next_back() else { return Ok(None) };
        Ok(Some(Run::read(last)?.after()?))
    }

    pub(crate) fn is_missing_rows(&self) -> Result<bool, StoreError> {
        Ok(self.last_non_empty()? > self.last_row()?.map(|(ledger, _)| ledger))
    }

    /// Returns the ID of the open ledger, or of the most recent one.
    pub(crate) fn current(&self) -> Result<Option<u64>, StoreError> {
        Ok(self.last_non_empty()?.max(self.last_row()?.map(|(ledger, _)| ledger)))
    }

    /// Returns the last stored row and the missing rows after it, in order. All but the last are closed.
    fn tail(&self, now: u64) -> Result<Vec<(u64, LedgerRow)>, StoreError> {
        let mut tail: Vec<(u64, LedgerRow)> = self.last_row()?.into_iter().collect();
        loop {
            let from = match tail.last() {
                None => 0,
                Some((u64::MAX, _)) => break,
                Some((ledger, _)) => ledger + 1,
            };
            let Some((ledger, before)) = self.first_non_empty(from)? else { break };
            if let Some((ledger, row)) = tail.last_mut()
                && row.closed_at.is_none()
            {
                let through = self.through(*ledger)?.unwrap_or(row.before);
                *row = row.closed(now, through);
            }
            tail.push((ledger, LedgerRow::new(now, before)));
        }
        Ok(tail)
    }

    /// Writes the missing rows. The last ledger stays open.
    pub(crate) fn write_missing_rows(&self, batch: &mut OwnedWriteBatch, now: u64) -> Result<(), StoreError> {
        for (ledger, row) in self.tail(now)? {
            put(self.engine, batch, self.topic, ledger, &row);
        }
        Ok(())
    }

    /// Closes the open ledger and returns the topic's cumulative counts. The row of an empty ledger is
    /// removed.
    pub(crate) fn close(&self, batch: &mut OwnedWriteBatch, now: u64) -> Result<Counts, StoreError> {
        let mut tail = self.tail(now)?;
        let mut totals = Counts::default();
        if let Some((ledger, row)) = tail.last_mut() {
            totals = match (row.closed_at, self.through(*ledger)?) {
                (Some(_), _) => row.through(),
                (None, Some(through)) => {
                    *row = row.closed(now, through);
                    through
                }
                (None, None) => {
                    batch.remove(&self.engine.ledgers, layout::ledger_key(self.topic, *ledger));
                    let before = row.before;
                    tail.pop();
                    before
                }
            };
        }
        for (ledger, row) in tail {
            put(self.engine, batch, self.topic, ledger, &row);
        }
        Ok(totals)
    }

    /// Returns the counts and creation time of the last ledger, or `None` if there is no ledger. No rows may
    /// be missing.
    pub(crate) fn open_ledger(&self) -> Result<Option<(Counts, u64)>, StoreError> {
        let Some((ledger, row)) = self.last_row()? else { return Ok(None) };
        let through = self.through(ledger)?.unwrap_or(row.before);
        Ok(Some((through.since(row.before), row.created_at)))
    }

    /// Iterates over the rows from `floor` onwards, oldest first.
    fn rows(&self, floor: u64) -> impl Iterator<Item = Result<(u64, LedgerRow), StoreError>> {
        let range = layout::ledger_key(self.topic, floor)..=layout::ledger_key(self.topic, u64::MAX);
        self.at.range(&self.engine.ledgers, range).map(LedgerRow::read)
    }

    /// Lists the ledgers from `floor` onwards, oldest first, each with the number of entries before it. No
    /// rows may be missing.
    pub(crate) fn ledger_offsets(&self, floor: u64) -> Result<Vec<(u64, u64)>, StoreError> {
        self.rows(floor).map(|row| row.map(|(ledger, row)| (ledger, row.before.entries))).collect()
    }

    /// Lists the ledgers from `floor` onwards, oldest first. No rows may be missing.
    pub(crate) fn list(&self, floor: u64) -> Result<Vec<LedgerInfo>, StoreError> {
        let mut offloaded = offloaded_from(self.engine, &self.at, self.topic, floor).peekable();
        let mut ledgers = Vec::new();
        for row in self.rows(floor) {
            let (ledger, row) = row?;
            let LedgerRow { created_at, closed_at, before, mut contents } = row;
            // Both iterators are ordered by ledger ID.
            let mut object = None;
            while let Some(found) =
                offloaded.next_if(|found| found.as_ref().map_or(true, |(at, _)| *at <= ledger))
            {
                let (at, row) = found?;
                object = (at == ledger).then(|| row.info());
            }
            if closed_at.is_none() {
                contents = self.through(ledger)?.unwrap_or(before).since(before);
            }
            ledgers.push(LedgerInfo { ledger, created_at, closed_at, contents, offloaded: object });
        }
        Ok(ledgers)
    }
}

pub(crate) fn put(
    engine: &Engine,
    batch: &mut OwnedWriteBatch,
    topic: TopicId,
    ledger: u64,
    row: &LedgerRow,
) {
    batch.insert(&engine.ledgers, layout::ledger_key(topic, ledger), row.encode());
}
