//! Mapping between queue offsets and store positions, held as the first offset of each ledger.
//!
//! That is sufficient because entry ids within a ledger have no gaps, and the store records how many entries
//! preceded each ledger. The mapping stays valid when the oldest ledgers are deleted.

use parking_lot::{Mutex, RwLock};
use weir_store::{EntryLog, StoreError, TopicId};
use weir_types::Position;

/// The ledgers of one queue, in order. Each costs a few tens of bytes. A new ledger starts at every restart
/// and every 50,000 entries.
#[derive(Debug, Default)]
pub(super) struct OffsetIndex {
    /// Offset of the first entry ever appended, even if it has been deleted.
    pub first: u64,
    /// Held briefly. The store's writer thread also takes it.
    ledgers: RwLock<Vec<Ledger>>,
    /// Serializes reloads, so that an older result cannot overwrite a newer one. Held across disk I/O.
    reload_lock: Mutex<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ledger {
    number: u64,
    first_offset: u64,
}

impl OffsetIndex {
    /// Creates an empty mapping for a queue whose first entry has the offset `first`.
    pub(super) fn new(first: u64) -> Self {
        Self { first, ..Self::default() }
    }

    /// Returns an entry's offset, or `None` if its ledger has not been loaded yet.
    pub(super) fn offset(&self, position: Position) -> Option<u64> {
        let ledgers = self.ledgers.read();
        let found = ledgers.binary_search_by_key(&position.ledger, |ledger| ledger.number).ok()?;
        Some(ledgers[found].first_offset + position.entry)
    }

    /// Returns the position that the entry at `offset` has or would have, or `None` if the offset precedes
    /// all ledgers.
    pub(super) fn position(&self, offset: u64) -> Option<Position> {
        let ledgers = self.ledgers.read();
        let end = ledgers.partition_point(|ledger| ledger.first_offset <= offset);
        let ledger = ledgers[..end].last()?;
        Some(Position { ledger: ledger.number, entry: offset - ledger.first_offset })
    }

    /// Returns the first offset of the oldest ledger, which may still be empty.
    pub(super) fn begin(&self) -> u64 {
        self.ledgers.read().first().map_or(self.first, |ledger| ledger.first_offset)
    }

    /// Returns the first offset of the newest ledger, which may still be empty.
    pub(super) fn last_ledger_begin(&self) -> u64 {
        self.ledgers.read().last().map_or(self.first, |ledger| ledger.first_offset)
    }

    /// Reloads the ledger list from the store. Blocks on disk I/O.
    pub(super) fn reload(&self, log: &dyn EntryLog, id: TopicId) -> Result<(), StoreError> {
        let _guard = self.reload_lock.lock();
        let ledgers = log.ledger_offsets(id)?.into_iter();
        let ledgers = ledgers
            .map(|(number, preceding)| Ledger { number, first_offset: self.first + preceding })
            .collect();
        *self.ledgers.write() = ledgers;
        Ok(())
    }
}
