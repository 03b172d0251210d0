//! How much memory all answers may take together, and the queue of those that wait for some.
//!
//! As Pulsar's PIP-442: first come, first served, and a large answer at the head holds back those behind it.
//! Small answers can also use a reserve, so that they do not wait behind large ones.
//! In Pulsar an answer's size is guessed from the last one; here it is known before a name is copied.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_units::ByteSize;

use super::ListError;

/// What is counted, in bytes: fewer than a semaphore has permits.
const UNIT: usize = 1024;

/// The reserve for small answers is this fraction of the memory.
const RESERVE_DIVISOR: usize = 16;

/// An answer is small if the reserve holds this many of its size.
const SMALL_ANSWERS: usize = 64;

pub(super) struct Room {
    budget: Arc<Semaphore>,
    /// Memory that only small answers can use.
    reserve: Arc<Semaphore>,
    /// The size of `budget`. An answer that fits only together with the reserve takes all of it.
    units: usize,
    /// The largest small answer, in units.
    small: usize,
    bytes: usize,
    /// How often what lies here is in memory: an answer is written into a frame or a text.
    pub(super) copies: usize,
    /// What stays free, in units.
    left_free: u32,
    /// What configures it.
    key: &'static str,
    queue: Semaphore,
    queue_length: usize,
    patience: Duration,
}

impl Room {
    /// Room for so much, as `key` says, which so many may wait for, so long. What lies there is copied once.
    pub(super) fn new(key: &'static str, memory: ByteSize, queue_length: usize, patience: Duration) -> Self {
        let units = (memory.bytes() / UNIT).clamp(1, Semaphore::MAX_PERMITS);
        // Without a queue nothing waits, so no reserve is needed.
        let reserved = if queue_length == 0 { 0 } else { units / RESERVE_DIVISOR };
        let small = reserved / SMALL_ANSWERS;
        let reserved = small * SMALL_ANSWERS;
        let (bytes, units) = (memory.bytes(), units - reserved);
        let reserve = Arc::new(Semaphore::new(reserved));
        let queue = Semaphore::new(queue_length.min(Semaphore::MAX_PERMITS));
        let budget = Arc::new(Semaphore::new(units));
        Self {
            budget,
            reserve,
            units,
            small,
            bytes,
            copies: 2,
            left_free: 0,
            key,
            queue,
            queue_length,
            patience,
        }
    }

    /// Room for so much, as `key` says, without a queue, of what is not copied; and the same room for those who come
    /// new to it, who may take half of it: what is there is made anew now and then, beside what it was before.
    pub(super) fn halved(key: &'static str, memory: ByteSize) -> (Self, Self) {
        let whole = Self { copies: 1, ..Self::new(key, memory, 0, Duration::ZERO) };
        let bytes = whole.bytes / 2;
        let left_free = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX);
        let budget = Arc::clone(&whole.budget);
        let new = Self { bytes, left_free, budget, copies: 1, ..Self::new(key, memory, 0, Duration::ZERO) };
        (whole, new)
    }

    /// Whether nobody would wait for so much.
    pub(super) fn is_free(&self, bytes: usize) -> bool {
        self.budget.available_permits() >= bytes.div_ceil(UNIT) + self.left_free as usize
    }

    /// Whether an answer is waiting for memory.
    pub(super) fn has_waiters(&self) -> bool {
        self.queue.available_permits() < self.queue_length.min(Semaphore::MAX_PERMITS)
    }

    /// Waits for room for so many bytes, which is given back with what comes back.
    ///
    /// # Errors
    /// When there is never so much, too many wait already, or it takes too long.
    pub(super) async fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ListError> {
        let too_large = ListError::AnswerTooLarge { bytes, limit: self.bytes, key: self.key };
        let units = u32::try_from(bytes.div_ceil(UNIT).min(self.units))
            .map_err(|_it_is_too_large| too_large.clone())?;
        if bytes > self.bytes {
            return Err(too_large);
        }
        let with_free = units.saturating_add(self.left_free);
        if let Ok(mut room) = Arc::clone(&self.budget).try_acquire_many_owned(with_free) {
            drop(room.split(self.left_free as usize));
            return Ok(room);
        }
        if units as usize <= self.small
            && let Ok(room) = Arc::clone(&self.reserve).try_acquire_many_owned(units)
        {
            return Ok(room);
        }
        let no_room = ListError::NoRoom { waited: self.patience, limit: self.bytes, key: self.key };
        if self.queue_length == 0 {
            return Err(no_room);
        }
        let no_place = |_no_permit| ListError::TooManyWaiting { limit: self.queue_length };
        let _place = self.queue.try_acquire().map_err(no_place)?;
        let room = Arc::clone(&self.budget).acquire_many_owned(units);
        match tokio::time::timeout(self.patience, room).await {
            Ok(room) => Ok(room.expect("the semaphore is never closed")),
            Err(_elapsed) => Err(no_room),
        }
    }
}
