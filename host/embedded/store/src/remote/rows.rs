//! Stored rows of offloaded ledgers and of objects that are pending deletion.
//!
//! Every object that exists, or might exist, is named by exactly one row: a ledger's row or a pending
//! deletion.

use std::ops::{Bound, Range};

use fjall::{OwnedWriteBatch, Readable, Snapshot};

use super::{ReadPriority, RemoteLedger, random};
use crate::disk::Disk;
use crate::engine::{Durability, Engine};
use crate::entries::TopicId;
use crate::error::StoreError;
use crate::layout::{self, LedgerRow, LocalCopy, ObjectId, ObjectRow};

/// Counter that holds the store's ID, which is the prefix of its objects' paths.
const STORE_ID_COUNTER: &str = "store";

/// The scan of adjacent ledgers stops once it has covered both this many ledgers and this many bytes. The
/// engine ends a table file at 64 MiB, but compression can fit far more data into it.
const MAX_ADJACENT_LEDGERS: usize = 1000;
const MAX_ADJACENT_BYTES: u64 = 256 << 20;

impl ObjectRow {
    /// Returns whether the ledger is read from its object first.
    fn is_read_from_object(&self, priority: ReadPriority) -> bool {
        self.local != LocalCopy::Present || priority == ReadPriority::Objects
    }
}

/// Iterates over a topic's offloaded ledgers from `ledger` onwards, in order.
pub(crate) fn offloaded_from<'a>(
    engine: &'a Engine,
    snapshot: &'a Snapshot,
    topic: TopicId,
    ledger: u64,
) -> impl DoubleEndedIterator<Item = Result<(u64, ObjectRow), StoreError>> + 'a {
    let range = layout::ledger_key(topic, ledger)..=layout::ledger_key(topic, u64::MAX);
    snapshot.range(&engine.offloads, range).map(ObjectRow::read)
}

/// Returns the first ledger at or after `ledger` that must be read from its object.
pub(crate) fn next_remote(
    engine: &Engine,
    snapshot: &Snapshot,
    topic: TopicId,
    ledger: u64,
    priority: ReadPriority,
) -> Result<Option<RemoteLedger>, StoreError> {
    let object = |(ledger, row): (u64, ObjectRow)| ObjectId { topic, ledger, attempt: row.attempt };
    let mut rows = offloaded_from(engine, snapshot, topic, ledger);
    while let Some((ledger, row)) = rows.next().transpose()? {
        if row.is_read_from_object(priority) {
            let next =
                rows.next().transpose()?.filter(|(_, row)| row.is_read_from_object(priority)).map(object);
            return Ok(Some(RemoteLedger { object: object((ledger, row)), local: row.local, next }));
        }
    }
    Ok(None)
}

/// Returns a ledger's row in the ledgers table.
pub(crate) fn ledger(
    engine: &Engine,
    snapshot: &Snapshot,
    topic: TopicId,
    ledger: u64,
) -> Result<Option<LedgerRow>, StoreError> {
    let row = snapshot.get(&engine.ledgers, layout::ledger_key(topic, ledger))?;
    row.map(|row| LedgerRow::decode(&row)).transpose()
}

/// Like [`ledger`], for an offloaded ledger, which must have a row.
pub(crate) fn offloaded_ledger(
    engine: &Engine,
    at: &Snapshot,
    topic: TopicId,
    id: u64,
) -> Result<LedgerRow, StoreError> {
    ledger(engine, at, topic, id)?.ok_or_else(|| StoreError::damaged("an offloaded ledger has no row"))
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
pub(crate) fn dropped_range_around(
    engine: &Engine,
    topic: TopicId,
    ledger: u64,
) -> Result<Range<u64>, StoreError> {
    let snapshot = engine.snapshot();
    let before = layout::ledger_key(topic, 0)..layout::ledger_key(topic, ledger);
    let after = (
        Bound::Excluded(layout::ledger_key(topic, ledger)),
        Bound::Included(layout::ledger_key(topic, u64::MAX)),
    );
    // Finds the furthest adjacent ledger without a local copy, or `end` if the rows run out.
    let last_gone = |rows: &mut dyn Iterator<Item = fjall::Guard>, end: u64| {
        let (mut last, mut bytes) = (ledger, 0);
        for (index, guard) in rows.enumerate() {
            let (next, row) = LedgerRow::read(guard)?;
            let is_gone = object(engine, topic, next)?.is_some_and(|row| row.local == LocalCopy::Deleted);
            if !is_gone || (index >= MAX_ADJACENT_LEDGERS && bytes > MAX_ADJACENT_BYTES) {
                return Ok(last);
            }
            (last, bytes) = (next, bytes + row.contents.bytes);
        }
        Ok::<_, StoreError>(end)
    };
    // Everything before the first ledger has been deleted, but entries can still be appended after the last
    // one.
    let first = last_gone(&mut snapshot.range(&engine.ledgers, before).rev(), 0)?;
    let last = last_gone(&mut snapshot.range(&engine.ledgers, after), ledger)?;
    Ok(first..last + 1)
}

pub(crate) fn put(engine: &Engine, batch: &mut OwnedWriteBatch, object: ObjectId, row: &ObjectRow) {
    batch.insert(&engine.offloads, layout::ledger_key(object.topic, object.ledger), row.encode());
}

impl Disk {
    pub(crate) fn object_row(&self, topic: TopicId, ledger: u64) -> Result<Option<ObjectRow>, StoreError> {
        self.read(|engine| object(engine, topic, ledger))
    }

    /// Returns whether `object` is the offloaded copy of its ledger.
    pub(crate) fn is_recorded(&self, object: ObjectId) -> Result<bool, StoreError> {
        Ok(self.object_row(object.topic, object.ledger)?.is_some_and(|row| row.attempt == object.attempt))
    }

    /// Returns the store's unique ID, generating it on first use.
    pub(crate) fn store_id(&self) -> Result<u64, StoreError> {
        match self.read(|engine| engine.counter(STORE_ID_COUNTER))? {
            0 => {
                let store_id = random()?.max(1);
                self.commit(Durability::Machine, |engine, batch| {
                    engine.put_counter(batch, STORE_ID_COUNTER, store_id);
                    Ok(store_id)
                })
            }
            store_id => Ok(store_id),
        }
    }

    /// Lists the topics that have offloaded ledgers, each with its last offloaded ledger.
    pub(crate) fn last_offloaded(&self) -> Result<Vec<(TopicId, u64)>, StoreError> {
        self.read(|engine| {
            let snapshot = engine.snapshot();
            let (mut found, mut topic) = (Vec::new(), Some(TopicId(0)));
            // One step per topic, regardless of its number of ledgers.
            while let Some(from) = topic
                && let Some(first) = snapshot.range(&engine.offloads, layout::topic_key(from)..).next()
            {
                let next = layout::decode_topic_key(&first.key()?)?;
                let last = snapshot.prefix(&engine.offloads, layout::topic_key(next)).next_back();
                if let Some(last) = last {
                    found.push((next, layout::decode_ledger_key(&last.key()?)?));
                }
                topic = next.0.checked_add(1).map(TopicId);
            }
            Ok(found)
        })
    }
}
