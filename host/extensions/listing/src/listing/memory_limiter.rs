//! Memory limiter for listing responses, with a queue for those that must wait.
//!
//! As in Pulsar's PIP-442, the queue is FIFO, and a large response at its head blocks those behind it. Small
//! responses can also use a reserve, so that they do not wait behind large ones. Pulsar estimates a
//! response's size from the previous one, whereas here it is known before any name is copied.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_units::ByteSize;

use super::error::ListError;

/// Bytes per permit, so that the budget fits within a semaphore's permit limit.
const UNIT_BYTES: usize = 1024;

/// The reserve for small responses is the budget divided by this.
const RESERVE_DIVISOR: usize = 16;

/// A response is small if this many of its size fit in the reserve.
const RESERVE_RESPONSES: usize = 64;

pub(super) struct MemoryLimiter {
    budget: Arc<Semaphore>,
    /// Memory that only small responses can use.
    reserve: Arc<Semaphore>,
    /// The size of `budget`. A response that fits only together with the reserve takes all of it.
    units: usize,
    /// Size of the largest small response, in units.
    max_small_units: usize,
    bytes: usize,
    /// Number of copies of a list that are in memory at once. A response is also encoded into a frame or
    /// text.
    pub(super) copies: usize,
    /// Units that must remain free.
    headroom: u32,
    /// The configuration key of the budget.
    key: &'static str,
    queue: Semaphore,
    queue_length: usize,
    timeout: Duration,
}

impl MemoryLimiter {
    /// Creates a limiter for `memory`, configured by `key`, for lists that are copied once. Up to
    /// `queue_length` callers wait, each for at most `timeout`.
    pub(super) fn new(key: &'static str, memory: ByteSize, queue_length: usize, timeout: Duration) -> Self {
        let units = (memory.bytes() / UNIT_BYTES).clamp(1, Semaphore::MAX_PERMITS);
        // Without a queue nothing waits, so no reserve is needed.
        let reserved = if queue_length == 0 { 0 } else { units / RESERVE_DIVISOR };
        let max_small_units = reserved / RESERVE_RESPONSES;
        let reserved = max_small_units * RESERVE_RESPONSES;
        Self {
            budget: Arc::new(Semaphore::new(units - reserved)),
            reserve: Arc::new(Semaphore::new(reserved)),
            units: units - reserved,
            max_small_units,
            bytes: memory.bytes(),
            copies: 2,
            headroom: 0,
            key,
            queue: Semaphore::new(queue_length.min(Semaphore::MAX_PERMITS)),
            queue_length,
            timeout,
        }
    }

    /// Creates two limiters that share one budget, without a queue, for lists that are not copied. The first
    /// may use all of it. The second is for new lists and may use half, because a list that is recomputed
    /// briefly exists in both versions.
    pub(super) fn with_headroom(key: &'static str, memory: ByteSize) -> (Self, Self) {
        let whole = Self { copies: 1, ..Self::new(key, memory, 0, Duration::ZERO) };
        let bytes = whole.bytes / 2;
        let headroom = u32::try_from(bytes / UNIT_BYTES).unwrap_or(u32::MAX);
        let budget = Arc::clone(&whole.budget);
        let new = Self { bytes, headroom, budget, copies: 1, ..Self::new(key, memory, 0, Duration::ZERO) };
        (whole, new)
    }

    /// Returns whether `bytes` could be reserved without waiting.
    pub(super) fn is_free(&self, bytes: usize) -> bool {
        self.budget.available_permits() >= bytes.div_ceil(UNIT_BYTES) + self.headroom as usize
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.queue.available_permits() < self.queue_length.min(Semaphore::MAX_PERMITS)
    }

    /// Reserves `bytes`, waiting if necessary. Dropping the permit releases them.
    ///
    /// # Errors
    /// If the size exceeds the budget, the queue is full, or the wait times out.
    pub(super) async fn acquire(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ListError> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES).min(self.units));
        let Some(units) = units.ok().filter(|_| bytes <= self.bytes) else {
            return Err(ListError::ResponseTooLarge { bytes, limit: self.bytes, key: self.key });
        };
        let with_headroom = units.saturating_add(self.headroom);
        if let Ok(mut permit) = Arc::clone(&self.budget).try_acquire_many_owned(with_headroom) {
            drop(permit.split(self.headroom as usize));
            return Ok(permit);
        }
        if units as usize <= self.max_small_units
            && let Ok(permit) = Arc::clone(&self.reserve).try_acquire_many_owned(units)
        {
            return Ok(permit);
        }
        let timed_out = ListError::MemoryTimeout { waited: self.timeout, limit: self.bytes, key: self.key };
        if self.queue_length == 0 {
            return Err(timed_out);
        }
        let queue_full = |_no_permit| ListError::TooManyWaiting { limit: self.queue_length };
        let _queue_slot = self.queue.try_acquire().map_err(queue_full)?;
        let permit = Arc::clone(&self.budget).acquire_many_owned(units);
        match tokio::time::timeout(self.timeout, permit).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_elapsed) => Err(timed_out),
        }
    }
}
