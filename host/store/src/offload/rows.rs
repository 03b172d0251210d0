//! Stored rows of offloaded ledgers and of objects that are pending deletion.
//!
//! Every object that exists, or might exist, is named by exactly one row: a ledger's row or a pending
//! deletion.

use std::ops::{Bound, Range};

use fjall::{OwnedWriteBatch, Readable, Snapshot};

use super::{Local, ObjectId, Offloaded, ReadFirst, Remote, random};
use crate::disk::{Disk, Durability, Engine};
use crate::entries::TopicId;
use crate::layout::{self, ObjectRow, Row};
use crate::store::StoreError;

/// Counter that holds the store's ID, which is the prefix of its objects' paths.
const NUMBER: &str = "store";

/// The scan of adjacent ledgers stops once it has covered both this many ledgers and this many bytes. The
/// engine ends a table file at 64 MiB, but compression can fit far more data into it.
const AROUND: usize = 1000;
const AROUND_BYTES: u64 = 256 << 20;

/// Number of rows that one deletion step moves.
const STEP: usize = 1024;

impl ObjectRow {
    pub(crate) fn info(&self) -> Offloaded {
        Offloaded { at: self.offloaded_at, object_bytes: self.object_bytes, local: self.local }
    }

    /// Returns whether the ledger is read from its object first.
    fn is_read_there(&self, first: ReadFirst) -> bool {
        self.local != Local::Kept || first == ReadFirst::Objects
    }
}

/// Iterates over a topic's offloaded ledgers from `ledger` onwards, in order.
pub(crate) fn from<'a>(
    engine: &'a Engine,
    at: &'a Snapshot,
    topic: TopicId,
    ledger: u64,
) -> impl DoubleEndedIterator<Item = Result<(u64, ObjectRow), StoreError>> + 'a {
    let range = layout::ledger_key(topic, ledger)..=layout::ledger_key(topic, u64::MAX);
    at.range(&engine.offloads, range).map(|guard| {
        let (key, value) = guard.into_inner()?;
        Ok((layout::decode_ledger_key(&key)?, ObjectRow::decode(&value)?))
    })
}

/// Returns the first ledger at or after `ledger` that must be read from its object.
pub(crate) fn next_remote(
    engine: &Engine,
    at: &Snapshot,
    topic: TopicId,
    ledger: u64,
    first: ReadFirst,
) -> Result<Option<Remote>, StoreError> {
    let object = |(ledger, row): (u64, ObjectRow)| ObjectId { topic, ledger, attempt: row.attempt };
    let mut rows = from(engine, at, topic, ledger);
    while let Some((ledger, row)) = rows.next().transpose()? {
        if row.is_read_there(first) {
            let next = rows.next().transpose()?.filter(|(_, row)| row.is_read_there(first)).map(object);
            return Ok(Some(Remote { object: object((ledger, row)), local: row.local, next }));
        }
    }
    Ok(None)
}

/// Returns a ledger's row in the ledgers table.
pub(crate) fn ledger(
    engine: &Engine,
    at: &Snapshot,
    topic: TopicId,
    ledger: u64,
) -> Result<Option<Row>, StoreError> {
    let row = at.get(&engine.ledgers, layout::ledger_key(topic, ledger))?;
    row.map(|row| Row::decode(&row)).transpose()
}

/// Returns the object row of an offloaded ledger.
pub(crate) fn object(engine: &Engine, topic: TopicId, ledger: u64) -> Result<Option<ObjectRow>, StoreError> {
    let row = engine.offloads.get(layout::ledger_key(topic, ledger))?;
    row.map(|row| ObjectRow::decode(&row)).transpose()
}

/// Returns the range formed by a ledger whose local copy is being dropped and the adjacent ledgers that
/// permanently have no local data. The engine's table files do not align with ledgers, and a file that falls
/// entirely within this range can be dropped. The search in each direction is limited by
/// [`MAX_ADJACENT_BYTES`].
pub(crate) fn gone_around(engine: &Engine, topic: TopicId, ledger: u64) -> Result<Range<u64>, StoreError> {
    let at = engine.snapshot();
    let before = layout::ledger_key(topic, 0)..layout::ledger_key(topic, ledger);
    let behind = (
        Bound::Excluded(layout::ledger_key(topic, ledger)),
        Bound::Included(layout::ledger_key(topic, u64::MAX)),
    );
    // Finds the furthest adjacent ledger without a local copy, or `end` if the rows run out.
    let last_gone = |rows: &mut dyn Iterator<Item = fjall::Guard>, end: u64| {
        let (mut last, mut bytes) = (ledger, 0);
        for (nth, guard) in rows.enumerate() {
            let (key, row) = guard.into_inner()?;
            let (next, row) = (layout::decode_ledger_key(&key)?, Row::decode(&row)?);
            let is_gone = object(engine, topic, next)?.is_some_and(|row| row.local == Local::Gone);
            if !is_gone || (nth >= AROUND && bytes > AROUND_BYTES) {
                return Ok(last);
            }
            (last, bytes) = (next, bytes + row.holds.bytes);
        }
        Ok::<_, StoreError>(end)
    };
    // Everything before the first ledger has been deleted, but entries can still be appended after the last
    // one.
    let first = last_gone(&mut at.range(&engine.ledgers, before).rev(), 0)?;
    let last = last_gone(&mut at.range(&engine.ledgers, behind), ledger)?;
    Ok(first..last + 1)
}

pub(crate) fn put(engine: &Engine, batch: &mut OwnedWriteBatch, object: ObjectId, row: &ObjectRow) {
    batch.insert(&engine.offloads, layout::ledger_key(object.topic, object.ledger), row.encode());
}

/// Marks an object for deletion. `upload` is its upload ID if the upload may be incomplete, and empty
/// otherwise.
pub(crate) fn disown(engine: &Engine, batch: &mut OwnedWriteBatch, object: ObjectId, upload: &str) {
    batch.insert(&engine.unwanted, layout::object_key(object), upload);
}

impl Disk {
    /// Returns the store's unique ID, generating it on first use.
    pub(crate) fn number(&self) -> Result<u64, StoreError> {
        match self.read(|engine| engine.counter(NUMBER))? {
            0 => {
                let number = random()?.max(1);
                self.commit(Durability::Machine, |engine, batch| {
                    batch.insert(&engine.counters, NUMBER, number.to_be_bytes());
                    Ok(number)
                })
            }
            number => Ok(number),
        }
    }

    /// Lists the topics that have offloaded ledgers, each with its last offloaded ledger.
    pub(crate) fn last_offloaded(&self) -> Result<Vec<(TopicId, u64)>, StoreError> {
        self.read(|engine| {
            let at = engine.snapshot();
            let (mut found, mut topic) = (Vec::new(), Some(TopicId(0)));
            // One step per topic, regardless of its number of ledgers.
            while let Some(from) = topic {
                let Some(first) = at.range(&engine.offloads, layout::topic_key(from)..).next() else { break };
                let key = first.key()?;
                let next = layout::decode_topic_key(&key)?;
                let last = at.prefix(&engine.offloads, layout::topic_key(next)).next_back();
                if let Some(last) = last {
                    found.push((next, layout::decode_ledger_key(&last.key()?)?));
                }
                topic = next.0.checked_add(1).map(TopicId);
            }
            Ok(found)
        })
    }

    /// Removes the object rows of a topic's ledgers up to `to` and marks their objects for deletion. Works in
    /// steps and calls `should_continue` between them. Returns whether it completed.
    pub(crate) fn disown_below(
        &self,
        topic: TopicId,
        to: Bound<u64>,
        go_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        let to = to.map(|ledger| layout::ledger_key(topic, ledger));
        let from = Bound::Included(layout::ledger_key(topic, 0));
        loop {
            if !go_on() {
                return Ok(false);
            }
            let rows = self.read(|engine| {
                let rows = engine.offloads.range((from, to)).take(STEP).map(|guard| {
                    let (key, value) = guard.into_inner()?;
                    let (ledger, row) = (layout::decode_ledger_key(&key)?, ObjectRow::decode(&value)?);
                    Ok(ObjectId { topic, ledger, attempt: row.attempt })
                });
                rows.collect::<Result<Vec<_>, StoreError>>()
            })?;
            if rows.is_empty() {
                return Ok(true);
            }
            self.commit(Durability::Machine, |engine, batch| {
                for object in rows {
                    batch.remove(&engine.offloads, layout::ledger_key(topic, object.ledger));
                    disown(engine, batch, object, "");
                }
                Ok(())
            })?;
            self.pass(super::Step::Disowned)?;
        }
    }
}
