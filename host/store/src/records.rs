//! Records: metadata as JSON by table and key, and cursors.

use std::fmt;
use std::sync::Arc;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};

use crate::disk::Durability;
use crate::entries::{Position, TopicId};
use crate::layout;
use crate::log::Log;
use crate::store::StoreError;

const NEXT_TOPIC: &str = "next-topic";

/// Metadata and cursors. Cheap to clone. All calls block on the disk.
///
/// A durable write is one fsync (some 0.1 ms on an SSD) that nobody shares: fit for what people and
/// connections do, not for what messages do. A table is read whole at a start, so a hundred times the
/// topics means a hundred times the start; one key costs the same at any size.
#[derive(Clone)]
pub struct Records {
    pub(crate) log: Arc<Log>,
}

/// How far a subscription has come: everything up to `mark_delete`, what lies in `done`, and of what is in
/// `partly` all but the indexes named there.
///
/// Its size grows with the holes in what is acknowledged, not with the acknowledgements. Of more than
/// 100,000 runs only the first 100,000 are kept; what is left out is
/// delivered again after a restart. Pulsar: `managedLedgerMaxUnackedRangesToPersist`, 10,000.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorState {
    /// Everything up to here is acknowledged; `None`: nothing yet, from the first entry on.
    pub mark_delete: Option<Position>,
    /// Runs beyond it, ascending: after the first position (exclusive) up to the second (inclusive) every
    /// entry is acknowledged.
    pub done: Vec<(Position, Position)>,
    /// Batches beyond it, ascending, of which only these indexes are still to be acknowledged.
    pub partly: Vec<(Position, Vec<u32>)>,
    /// Unacknowledged messages that were moved out of their batch's id. Of an entry that is listed here, the
    /// messages under its own id are those in `partly`: none, if it is not listed there.
    pub aliased: Vec<AliasedPart>,
    /// Clients may hold batches up to here that were rewritten, so that their indexes differ from the producer's.
    pub rewritten_up_to: Option<Position>,
    /// There if filters may have judged some of what is not acknowledged.
    pub filtered: Option<Filtered>,
}

/// Messages of a batch that one subscription delivers under an id of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasedPart {
    /// The batch.
    pub position: Position,
    /// The number of messages in the batch.
    pub messages: u32,
    /// The entry id that clients see instead of the batch's.
    pub alias: u64,
    /// The indexes of the unacknowledged messages, ascending.
    pub indexes: Vec<u32>,
}

/// What filters have done to the messages that clients had from the process before, and may acknowledge to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filtered {
    /// They may have kept some back for later: who acknowledges all up to a position then says nothing of what lies
    /// before it.
    pub has_kept_back: bool,
    /// No client has an entry behind this one; `None` while consumers are at work.
    pub sent_up_to: Option<Position>,
    /// The last entry that later ones may have overtaken, where cumulative acknowledgements apply.
    #[serde(default)]
    pub deferred_up_to: Option<Position>,
    /// The last batch from which they have removed some messages.
    #[serde(default)]
    pub reduced_up_to: Option<Position>,
    /// The names of the consumers that may come back and acknowledge cumulatively.
    #[serde(default)]
    pub consumers: Vec<String>,
}

impl Records {
    pub(crate) fn new(log: Arc<Log>) -> Self {
        Self { log }
    }

    /// Whether the store cannot be written at this moment, and how often writing it has failed since the
    /// start, each vain try to open it again included. Does not touch the disk.
    pub fn failures(&self) -> (bool, u64) {
        self.log.disk.failures()
    }

    /// Looks whether the store's folder is still there; if it is not, the store takes no writes from now on, and
    /// says so ([`EntryLog::paused`](crate::EntryLog::paused)). Asks the disk.
    pub fn look(&self) {
        self.log.disk.look();
    }

    /// A number for a new topic, never given before and never again, also after a crash.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn new_topic_id(&self) -> Result<TopicId, StoreError> {
        self.take_topic_ids(1).map(TopicId)
    }

    /// The same, for so many topics, in one write.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn new_topic_ids(&self, topics: u32) -> Result<Vec<TopicId>, StoreError> {
        let first = self.take_topic_ids(topics)?;
        Ok((first..first + u64::from(topics)).map(TopicId).collect())
    }

    fn take_topic_ids(&self, topics: u32) -> Result<u64, StoreError> {
        // Two threads must not read the same number.
        let _one_at_a_time = self.log.new_topic.lock();
        self.log.disk.commit(Durability::Machine, |engine, batch| {
            let next = engine.counter(NEXT_TOPIC)?;
            batch.insert(&engine.counters, NEXT_TOPIC, (next + u64::from(topics)).to_be_bytes());
            Ok(next)
        })
    }

    /// One record; `None` if there is none.
    ///
    /// # Errors
    /// When the disk cannot be read, or the record is not of this type.
    pub fn get<T: DeserializeOwned>(&self, table: &str, key: &str) -> Result<Option<T>, StoreError> {
        let encoded = layout::record_key(table, key)?;
        match self.log.disk.read(|engine| Ok(engine.records.get(&encoded)?))? {
            None => Ok(None),
            Some(value) => serde_json::from_slice(&value).map(Some).map_err(record_error(table, key)),
        }
    }

    /// Writes one record; durable when this returns.
    ///
    /// # Errors
    /// When the disk cannot be written, or the key is longer than 32 KiB.
    pub fn put<T: Serialize>(&self, table: &str, key: &str, value: &T) -> Result<(), StoreError> {
        let encoded = layout::record_key(table, key)?;
        let value = serde_json::to_vec(value).map_err(record_error(table, key))?;
        self.log.disk.commit(Durability::Machine, |engine, batch| {
            batch.insert(&engine.records, encoded, value);
            Ok(())
        })
    }

    /// Writes many records of one table, all or none; durable when this returns. Each waits in memory until then: for
    /// thousands at a time, which take little longer than one.
    ///
    /// # Errors
    /// When the disk cannot be written, or a key is longer than 32 KiB.
    pub fn put_all<T: Serialize>(
        &self,
        table: &str,
        records: impl IntoIterator<Item = (String, T)>,
    ) -> Result<(), StoreError> {
        self.log.disk.commit(Durability::Machine, |engine, batch| {
            for (key, value) in records {
                let encoded = layout::record_key(table, &key)?;
                let value = serde_json::to_vec(&value).map_err(record_error(table, &key))?;
                batch.insert(&engine.records, encoded, value);
            }
            Ok(())
        })
    }

    /// Deletes the record at `from` and writes one at `to`, both or neither; durable when this returns. Each
    /// is a table and a key.
    ///
    /// # Errors
    /// When the disk cannot be written, or the key is longer than 32 KiB.
    pub fn replace<T: Serialize>(
        &self,
        from: (&str, &str),
        to: (&str, &str),
        value: &T,
    ) -> Result<(), StoreError> {
        let (old, new) = (layout::record_key(from.0, from.1)?, layout::record_key(to.0, to.1)?);
        let value = serde_json::to_vec(value).map_err(record_error(to.0, to.1))?;
        self.log.disk.commit(Durability::Machine, |engine, batch| {
            batch.remove(&engine.records, old);
            batch.insert(&engine.records, new, value);
            Ok(())
        })
    }

    /// Deletes one record, or nothing if there is none; durable when this returns.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn delete(&self, table: &str, key: &str) -> Result<(), StoreError> {
        let encoded = layout::record_key(table, key)?;
        self.log.disk.commit(Durability::Machine, |engine, batch| {
            batch.remove(&engine.records, encoded);
            Ok(())
        })
    }

    /// Deletes all records of a table whose key begins with `prefix`, or none of them; durable when this returns. Each
    /// key waits in memory until then.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn delete_all(&self, table: &str, prefix: &str) -> Result<(), StoreError> {
        let start = layout::record_key(table, prefix)?;
        let is_there = self.log.disk.read(|engine| match engine.records.prefix(&start).next() {
            Some(guard) => guard.key().map(|_| true).map_err(StoreError::from),
            None => Ok(false),
        })?;
        if !is_there {
            return Ok(());
        }
        self.log.disk.commit(Durability::Machine, |engine, batch| {
            for guard in engine.records.prefix(&start) {
                batch.remove(&engine.records, guard.key()?);
            }
            Ok(())
        })
    }

    /// All records of a table whose key begins with `prefix`, in the order of the keys' bytes.
    ///
    /// # Errors
    /// When the disk cannot be read, or a record is not of this type.
    pub fn scan<T: DeserializeOwned>(
        &self,
        table: &str,
        prefix: &str,
    ) -> Result<Vec<(String, T)>, StoreError> {
        let mut records = Vec::new();
        self.visit(table, prefix, |key, record| {
            records.push((key.to_owned(), record));
            Ok::<_, StoreError>(())
        })?;
        Ok(records)
    }

    /// As [`scan`](Self::scan), one record after another: a table may have millions.
    ///
    /// # Errors
    /// As `scan`; and the first one of `each`, which ends it.
    pub fn visit<T: DeserializeOwned, E: From<StoreError>>(
        &self,
        table: &str,
        prefix: &str,
        mut each: impl FnMut(&str, T) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = layout::record_key(table, prefix)?;
        let skip = start.len() - prefix.len();
        let visited = self.log.disk.read(|engine| {
            for guard in engine.records.prefix(&start) {
                let (key, value) = guard.into_inner()?;
                let key = std::str::from_utf8(&key[skip..]).map_err(|_its_place_says_nothing| not_text())?;
                // Checked as a whole, and not text by text.
                let value = std::str::from_utf8(&value).map_err(serde_json::Error::custom);
                let record = value.and_then(serde_json::from_str).map_err(record_error(table, key))?;
                if let Err(error) = each(key, record) {
                    return Ok(Err(error));
                }
            }
            Ok(Ok(()))
        });
        visited?
    }

    /// Writes a cursor. Survives the end of the process at once, and the end of the machine within a
    /// second: an acknowledgement lost with a machine only means a message delivered again.
    ///
    /// Waits for the fsync that may be under way, so some tenths of a millisecond.
    ///
    /// # Errors
    /// When the disk cannot be written, or the subscription's name is longer than 32 KiB.
    pub fn put_cursor(
        &self,
        topic: TopicId,
        subscription: &str,
        cursor: &CursorState,
    ) -> Result<(), StoreError> {
        let key = layout::cursor_key(topic, subscription)?;
        let value = layout::encode_cursor(cursor);
        self.log.disk.commit(Durability::Process, |engine, batch| {
            batch.insert(&engine.cursors, key, value);
            Ok(())
        })?;
        self.log.sync_soon();
        Ok(())
    }

    /// Makes all cursors written so far survive the end of the machine.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn sync(&self) -> Result<(), StoreError> {
        self.log.disk.sync()
    }

    /// All cursors of a topic, by subscription.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn cursors(&self, topic: TopicId) -> Result<Vec<(String, CursorState)>, StoreError> {
        let prefix = layout::topic_key(topic);
        self.log.disk.read(|engine| {
            let mut cursors = Vec::new();
            for guard in engine.cursors.prefix(prefix) {
                let (key, value) = guard.into_inner()?;
                cursors.push((text(&key[prefix.len()..])?, layout::decode_cursor(&value)?));
            }
            Ok(cursors)
        })
    }

    /// Forgets a cursor with its [rows](Self::rows), or nothing if there is none; durable when this returns.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn delete_cursor(&self, topic: TopicId, subscription: &str) -> Result<(), StoreError> {
        let key = layout::cursor_key(topic, subscription)?;
        let rows = layout::row_prefix(topic, subscription)?;
        self.log.disk.commit(Durability::Machine, |engine, batch| {
            batch.remove(&engine.cursors, key);
            for guard in engine.rows.prefix(&rows) {
                batch.remove(&engine.rows, guard.key()?);
            }
            Ok(())
        })
    }
}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

fn record_error(table: &str, key: &str) -> impl FnOnce(serde_json::Error) -> StoreError {
    move |source| StoreError::Record {
        table: table.to_owned(),
        key: key.to_owned(),
        source: Arc::new(source),
    }
}

fn text(bytes: &[u8]) -> Result<String, StoreError> {
    String::from_utf8(bytes.to_vec()).map_err(|_its_place_says_nothing| not_text())
}

fn not_text() -> StoreError {
    StoreError::damaged("a key is not text")
}
