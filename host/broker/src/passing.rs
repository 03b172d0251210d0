//! Entry log for non-persistent topics. Entries go to the current subscriptions and are never stored.
//!
//! Each subscription has an [`Inbox`] in which entries wait to be read, evaluated and sent. An entry is
//! complete once it is sent, whether or not it is acknowledged. Entries that arrive while no consumer has
//! permits, or while the inbox is full, are dropped and counted for that subscription.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use weir_store::{
    Appended, Counts, EntryLog, Found, LedgerInfo, Paused, Position, Roll, Search, Series, StoreError,
    StoredEntry, TopicId,
};

use crate::budget::cost;

/// Maximum number of entries in one inbox.
const MAX_WAITING_ENTRIES: usize = 10_000;

/// Size at which an inbox is full. The first entry is accepted regardless of its size.
const MAX_WAITING_BYTES: usize = 8 * 1024 * 1024;

/// Maximum size of all inboxes together.
const MAX_BYTES_OF_ALL: usize = 64 * 1024 * 1024;

/// The bytes held by all inboxes. Clones share the counter.
#[derive(Clone, Default)]
pub(crate) struct Room(Arc<AtomicUsize>);

/// The entry log of a non-persistent topic. It forwards entries to the inboxes and stores nothing.
pub(crate) struct Passing {
    room: Room,
    state: Mutex<State>,
    /// Messages dropped for subscriptions that no longer exist.
    lost_before: AtomicU64,
}

#[derive(Default)]
struct State {
    next: u64,
    inboxes: Vec<Weak<Inbox>>,
}

/// The entries queued for one subscription.
#[derive(Default)]
pub(crate) struct Inbox {
    waiting: Mutex<Waiting>,
    /// Number of dropped messages.
    lost: AtomicU64,
}

#[derive(Default)]
struct Waiting {
    letters: VecDeque<Arc<Letter>>,
    bytes: usize,
}

/// An entry, shared by all inboxes.
struct Letter {
    entry: StoredEntry,
    room: Room,
}

impl Letter {
    fn size(&self) -> usize {
        cost(self.entry.bytes.len())
    }
}

impl Drop for Letter {
    fn drop(&mut self) {
        self.room.0.fetch_sub(self.size(), Ordering::Relaxed);
    }
}

impl Passing {
    pub(crate) fn new(room: Room) -> Self {
        Self { room, state: Mutex::default(), lost_before: AtomicU64::new(0) }
    }

    /// Creates the inbox of a new subscription. It receives entries published from now on.
    pub(crate) fn inbox(&self) -> Arc<Inbox> {
        let inbox = Arc::new(Inbox::default());
        self.state.lock().inboxes.push(Arc::downgrade(&inbox));
        inbox
    }

    /// Retains the drop count of a subscription that is being removed.
    pub(crate) fn remember(&self, inbox: &Inbox) {
        self.lost_before.fetch_add(inbox.lost(), Ordering::Relaxed);
    }

    /// Returns the number of messages dropped for subscriptions that no longer exist.
    pub(crate) fn lost_before(&self) -> u64 {
        self.lost_before.load(Ordering::Relaxed)
    }
}

impl Inbox {
    fn put(&self, letter: &Arc<Letter>) {
        let mut waiting = self.waiting.lock();
        let is_full = waiting.letters.len() >= MAX_WAITING_ENTRIES || waiting.bytes >= MAX_WAITING_BYTES;
        if is_full || letter.room.0.load(Ordering::Relaxed) > MAX_BYTES_OF_ALL {
            drop(waiting);
            return self.lose(u64::from(letter.entry.messages));
        }
        waiting.bytes += letter.size();
        waiting.letters.push_back(Arc::clone(letter));
    }

    /// Returns the position of the last queued entry.
    pub(crate) fn last(&self) -> Option<Position> {
        self.waiting.lock().letters.back().map(|letter| letter.entry.position)
    }

    /// Reads queued entries like [`EntryLog::read`], without removing them.
    pub(crate) fn read(&self, from: Position, max_entries: usize, max_bytes: usize) -> Vec<StoredEntry> {
        let waiting = self.waiting.lock();
        let first = waiting.letters.partition_point(|letter| letter.entry.position < from);
        let mut bytes = 0;
        let letters = waiting.letters.range(first..).take(max_entries).take_while(|letter| {
            let is_first = bytes == 0;
            bytes += letter.size();
            is_first || bytes <= max_bytes
        });
        letters.map(|letter| letter.entry.clone()).collect()
    }

    /// Removes the entries up to and including `done`.
    pub(crate) fn forget_up_to(&self, done: Option<Position>) {
        let mut waiting = self.waiting.lock();
        while let Some(letter) = waiting.letters.pop_front_if(|letter| Some(letter.entry.position) <= done) {
            waiting.bytes -= letter.size();
        }
    }

    /// Counts the unread messages after `after`, up to and including `up_to`, as dropped.
    pub(crate) fn pass_by(&self, after: Option<Position>, up_to: Option<Position>) {
        let waiting = self.waiting.lock();
        let passed = waiting.letters.iter().filter(|letter| {
            let position = Some(letter.entry.position);
            position > after && position <= up_to
        });
        let messages = passed.map(|letter| u64::from(letter.entry.messages)).sum();
        drop(waiting);
        self.lose(messages);
    }

    pub(crate) fn lose(&self, messages: u64) {
        self.lost.fetch_add(messages, Ordering::Relaxed);
    }

    /// Returns the number of dropped messages.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

impl EntryLog for Passing {
    fn append_in(&self, _: &Series, _: TopicId, bytes: Bytes, messages: u32, done: Appended) {
        let mut state = self.state.lock();
        let position = Position { ledger: 0, entry: state.next };
        state.next += 1;
        state.inboxes.retain(|inbox| inbox.strong_count() > 0);
        if !state.inboxes.is_empty() {
            // Copy the bytes: they are a slice of a connection's buffer and would keep all of it alive.
            let entry = StoredEntry { position, messages, bytes: Bytes::copy_from_slice(&bytes) };
            self.room.0.fetch_add(cost(bytes.len()), Ordering::Relaxed);
            let letter = Arc::new(Letter { entry, room: self.room.clone() });
            state.inboxes.iter().filter_map(Weak::upgrade).for_each(|inbox| inbox.put(&letter));
        }
        // Call this under the lock, so that positions are reported in order.
        done(Ok(position));
    }

    fn paused(&self) -> Option<Paused> {
        None
    }

    fn search(&self, _: TopicId, _: Position, _: Search<'_>) -> Result<Found, StoreError> {
        Ok(Found::default())
    }

    fn topics(&self) -> Result<Vec<TopicId>, StoreError> {
        Ok(Vec::new())
    }

    fn bounds(&self, _: TopicId) -> Result<Option<(Position, Position)>, StoreError> {
        Ok(None)
    }

    fn count_after(&self, _: TopicId, _: Option<Position>) -> Result<Counts, StoreError> {
        Ok(Counts::default())
    }

    fn ledgers(&self, _: TopicId) -> Result<Vec<LedgerInfo>, StoreError> {
        Ok(Vec::new())
    }

    fn taken_before(&self, _: TopicId) -> Result<Vec<(u64, u64)>, StoreError> {
        Ok(Vec::new())
    }

    fn roll(&self, _: TopicId, _: Roll) -> Result<bool, StoreError> {
        Ok(false)
    }

    fn trim(&self, _: TopicId, _: u64, _: &dyn Fn() -> bool) -> Result<bool, StoreError> {
        Ok(true)
    }

    fn forget(&self, _: TopicId) -> Result<(), StoreError> {
        Ok(())
    }

    fn remove(&self, _: TopicId, _: &dyn Fn() -> bool) -> Result<bool, StoreError> {
        Ok(true)
    }

    fn forgotten(&self) -> Result<Vec<TopicId>, StoreError> {
        Ok(Vec::new())
    }
}
