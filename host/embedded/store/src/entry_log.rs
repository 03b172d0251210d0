//! The entry log: data sent by producers, ordered by topic, ledger and entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use weir_types::position::detach;
use weir_types::{Position, StoredEntry};

use crate::entries::{Counts, TopicId};
use crate::error::StoreError;
use crate::health::Paused;
use crate::ledgers::{LedgerInfo, RolloverCondition};
use crate::search::{Search, SearchResult};

/// Callback invoked once an append is durable or has failed. It runs on the writer thread, so it must only
/// forward the result.
pub type AppendCallback = Box<dyn FnOnce(Result<Position, StoreError>) + Send>;

/// An ordered sequence of appends from one producer. After one append fails, no later one is stored, so a
/// resent message cannot end up after its successors. Clones are cheap and refer to the same sequence.
#[derive(Clone, Debug, Default)]
pub struct AppendSequence(Arc<AtomicU8>);

impl AppendSequence {
    /// New appends are rejected, but queued ones are still written.
    const ENDED: u8 = 1;
    /// Queued appends are rejected too.
    const FAILED: u8 = 2;

    /// Returns whether an append in this sequence has failed, in which case all further appends fail too.
    pub fn has_ended(&self) -> bool {
        self.0.load(Ordering::Acquire) >= Self::ENDED
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.0.load(Ordering::Acquire) >= Self::FAILED
    }

    /// Records that an append was rejected before it was queued. Appends queued earlier can still be stored.
    pub(crate) fn end(&self) {
        self.0.fetch_max(Self::ENDED, Ordering::AcqRel);
    }

    /// Records that a queued append has failed.
    pub(crate) fn fail(&self) {
        self.0.fetch_max(Self::FAILED, Ordering::AcqRel);
    }
}

/// Interface to entry storage.
///
/// A topic's positions are assigned in call order, and `done` is called in the same order.
///
/// Finding a position takes logarithmic time in the number of entries and needs no per-entry memory. Each
/// topic that receives entries uses about 120 bytes of memory.
///
/// The methods that return a `Result` block, and fail if the disk cannot be read or written.
pub trait EntryLog: Send + Sync {
    /// Appends one entry. Returns immediately and calls `done` once the entry is durable.
    ///
    /// At most 128 MiB or 131,072 entries can be queued or in flight. Further appends are rejected with
    /// [`StoreError::Busy`]. In that case `done` is called before this returns, and thus before the callbacks
    /// of earlier appends. Callers that need ordering must first reserve capacity from the
    /// [`WriteBudget`](crate::WriteBudget), waiting if necessary.
    ///
    /// `done` receives [`StoreError::Engine`] if the disk fails, for example because it is full. No
    /// acknowledged entry is lost, and appends resume when the disk recovers. The store retries automatically
    /// with a backoff of up to ten seconds, during which appends are rejected with [`StoreError::Paused`].
    /// The entry of a failed append may still become readable later, but never between acknowledged entries
    /// of its ledger. The topic continues in a new ledger.
    fn append(&self, topic: TopicId, bytes: Bytes, messages: u32, done: AppendCallback) {
        self.append_in(&AppendSequence::default(), topic, bytes, messages, done);
    }

    /// Like [`append`](Self::append), as part of a sequence. After an append in the sequence has failed or
    /// was rejected, nothing more is stored, and `done` receives [`StoreError::AfterFailure`], or
    /// [`StoreError::Paused`] while the store is paused. An oversized entry is rejected without ending the
    /// sequence.
    fn append_in(
        &self,
        sequence: &AppendSequence,
        topic: TopicId,
        bytes: Bytes,
        messages: u32,
        done: AppendCallback,
    );

    /// Returns why appends are currently rejected, or `None` if they are accepted. Does not block on the
    /// disk.
    fn paused(&self) -> Option<Paused>;

    /// Reads durable entries starting at `from` (inclusive), across ledgers. Returns at most `max_entries`
    /// entries and at most `max_bytes` bytes, but always the first entry.
    fn read(
        &self,
        topic: TopicId,
        from: Position,
        max_entries: usize,
        max_bytes: usize,
    ) -> Result<Vec<StoredEntry>, StoreError> {
        let mut entries = self.read_shared(topic, from, max_entries, max_bytes)?;
        entries.iter_mut().for_each(|entry| detach(&mut entry.bytes));
        Ok(entries)
    }

    /// Like [`read`](Self::read), but without copying, for callers that drop the entries soon. Each entry
    /// keeps its read buffer of 64 KiB or more alive. Use [`detach`] on an entry that is retained.
    fn read_shared(
        &self,
        topic: TopicId,
        from: Position,
        max_entries: usize,
        max_bytes: usize,
    ) -> Result<Vec<StoredEntry>, StoreError> {
        let search = Search { max_entries, max_bytes, ..Search::default() };
        Ok(self.search(topic, from, search)?.entries)
    }

    /// Like [`read_shared`](Self::read_shared), but returns only the entries that match `search`.
    fn search(&self, topic: TopicId, from: Position, search: Search<'_>) -> Result<SearchResult, StoreError>;

    /// Lists the topics that have ever stored an entry and are not deleted, even if no entries remain. Reads
    /// one key per topic.
    fn topics(&self) -> Result<Vec<TopicId>, StoreError>;

    /// Returns the positions of a topic's first and last durable entries, or `None` if it has no entries.
    fn bounds(&self, topic: TopicId) -> Result<Option<(Position, Position)>, StoreError>;

    /// Counts the entries, messages and bytes from `after` (exclusive; `None` means from the start) to the
    /// end of the topic. Reads two entries, regardless of the size of the range.
    fn count_after(&self, topic: TopicId, after: Option<Position>) -> Result<Counts, StoreError>;

    /// Like [`count_after`](Self::count_after), but without requests to the object store. If the ledger of
    /// `after` exists only there, the messages and bytes up to `after` are estimated from that ledger's
    /// averages per entry.
    fn estimate_after(&self, topic: TopicId, after: Option<Position>) -> Result<Counts, StoreError> {
        self.count_after(topic, after)
    }

    /// Lists a topic's ledgers, oldest first. The last ledger is open. The list is empty before the first
    /// entry. Costs two reads plus one row per ledger. The first call for a topic written by an earlier weir
    /// version creates its ledger rows, at two more reads per ledger.
    fn ledgers(&self, topic: TopicId) -> Result<Vec<LedgerInfo>, StoreError>;

    /// Returns the position before which the ledgers of a topic have been trimmed.
    fn deleted_before(&self, topic: TopicId) -> Position;

    /// Returns, for each of a topic's ledgers from oldest to newest, its ID and the number of entries
    /// appended to the topic before it, including deleted entries. Costs the same as
    /// [`ledgers`](Self::ledgers).
    fn ledger_offsets(&self, topic: TopicId) -> Result<Vec<(u64, u64)>, StoreError>;

    /// Closes a topic's open ledger and starts a new one, if the ledger is not empty and the condition `when`
    /// holds. Blocks for one write. Returns whether the ledger was rolled over. A topic that receives entries
    /// rolls over automatically.
    fn roll(&self, topic: TopicId, when: RolloverCondition) -> Result<bool, StoreError>;

    /// Permanently deletes the closed ledgers before ledger `first_retained`. The open ledger is never
    /// deleted. Once this call has started, those ledgers are invisible, even after a crash. Like
    /// [`remove`](Self::remove), it blocks, works in steps and returns whether it completed. If it did not,
    /// the next call for the topic resumes the work, regardless of that call's `first_retained`.
    ///
    /// The caller must ensure that no cursor and no quarantined message still needs those ledgers.
    fn trim(
        &self,
        topic: TopicId,
        first_retained: u64,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError>;

    /// Durably marks a topic as deleted. Its entries become invisible, even after a power failure, and later
    /// appends are rejected with [`StoreError::TopicDeleted`]. Blocks for one write, regardless of the
    /// topic's size; [`remove`](Self::remove) reclaims the disk space. This call is idempotent.
    fn mark_deleted(&self, topic: TopicId) -> Result<(), StoreError>;

    /// Removes the entries, cursors and rows of a topic that is marked as deleted. Blocks for about 1 µs per
    /// entry. It works in steps of about 1,000 entries; between steps, other requests run and
    /// `should_continue` is called. Returns whether it completed. If it did not, the topic remains in
    /// [`marked_deleted`](Self::marked_deleted), even after a restart.
    fn remove(&self, topic: TopicId, should_continue: &dyn Fn() -> bool) -> Result<bool, StoreError>;

    /// Lists the topics that are marked as deleted but not removed yet. Reads a few bytes per topic.
    fn marked_deleted(&self) -> Result<Vec<TopicId>, StoreError>;
}
