//! Memory limiter for listing responses, with a queue for those that must wait.
//!
//! As in Pulsar's PIP-442, the queue is FIFO, and a large response at its head blocks those behind it. Small
//! responses can also use a reserve, so that they do not wait behind large ones. Pulsar estimates a
//! response's size from the previous one, whereas here it is known before any name is copied.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_units::ByteSize;

use super::ListError;

/// Bytes per permit, so that the budget fits within a semaphore's permit limit.
const UNIT: usize = 1024;

/// The reserve for small responses is the budget divided by this.
const RESERVE_DIVISOR: usize = 16;

/// A response is small if this many of its size fit in the reserve.
const SMALL_ANSWERS: usize = 64;

pub(super) struct Room {
    budget: Arc<Semaphore>,
    /// Memory that only small responses can use.
    reserve: Arc<Semaphore>,
    /// The size of `budget`. A response that fits only together with the reserve takes all of it.
    units: usize,
    /// Size of the largest small response, in units.
    small: usize,
    bytes: usize,
    /// Number of copies of a list that are in memory at once. A response is also encoded into a frame or
    /// text.
    pub(super) copies: usize,
    /// Units that must remain free.
    left_free: u32,
    /// The configuration key of the budget.
    key: &'static str,
    queue: Semaphore,
    queue_length: usize,
    patience: Duration,
}

impl Room {
    /// Creates a limiter for `memory`, configured by `key`, for lists that are copied once. Up to
    /// `queue_length` callers wait, each for at most `timeout`.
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

    /// Creates two limiters that share one budget, without a queue, for lists that are not copied. The first
    /// may use all of it. The second is for new lists and may use half, because a list that is recomputed
    /// briefly exists in both versions.
    pub(super) fn halved(key: &'static str, memory: ByteSize) -> (Self, Self) {
        let whole = Self { copies: 1, ..Self::new(key, memory, 0, Duration::ZERO) };
        let bytes = whole.bytes / 2;
        let left_free = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX);
        let budget = Arc::clone(&whole.budget);
        let new = Self { bytes, left_free, budget, copies: 1, ..Self::new(key, memory, 0, Duration::ZERO) };
        (whole, new)
    }

    /// Returns whether `bytes` could be reserved without waiting.
    pub(super) fn is_free(&self, bytes: usize) -> bool {
        self.budget.available_permits() >= bytes.div_ceil(UNIT) + self.left_free as usize
    }

    /// Returns whether a response is waiting for memory.
    pub(super) fn has_waiters(&self) -> bool {
        self.queue.available_permits() < self.queue_length.min(Semaphore::MAX_PERMITS)
    }

    /// Reserves `bytes`, waiting if necessary. Dropping the permit releases them.
    ///
    /// # Errors
    /// If the size exceeds the budget, the queue is full, or the wait times out.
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
