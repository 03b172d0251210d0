//! Accounting of the entries that filtered consumers hold, for each connection and in total.
//!
//! A connection's buffers are counted apart, and have no total limit. Waiting on a partly read frame could deadlock, and
//! slow clients that keep the instance at its limit would slow all others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use weir_net::Limits;

use crate::stream::BACKED_UP_BYTES;

/// The limit that is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    None,
    /// Half of the total limit. The other half is kept for consumers that are not paused.
    Half,
    Connection,
    Total,
}

/// The bytes of all connections.
#[derive(Default)]
pub(crate) struct Totals {
    /// In the entries of filtered consumers.
    pub(crate) held: AtomicUsize,
    /// Partly read, or not yet written.
    pub(crate) buffered: AtomicUsize,
}

/// The memory of one connection. Only the connection's task changes it.
pub(crate) struct Memory {
    bytes: AtomicUsize,
    /// The number of consumers whose entries are being evaluated or quarantined.
    evaluating: AtomicUsize,
    buffered: AtomicUsize,
    totals: Arc<Totals>,
    limit: usize,
    total_limit: usize,
}

impl Memory {
    pub(crate) fn new(totals: Arc<Totals>, limits: &Limits) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            evaluating: AtomicUsize::new(0),
            buffered: AtomicUsize::new(0),
            totals,
            limit: limits.pending_deliveries.bytes(),
            total_limit: limits.total_pending_deliveries.bytes(),
        }
    }

    /// Records a change in a consumer's bytes, and in whether it is evaluating.
    pub(crate) fn update(&self, before: (usize, bool), after: (usize, bool)) {
        if before != after {
            // Wrapping addition of the difference also subtracts.
            let bytes = after.0.wrapping_sub(before.0);
            self.bytes.fetch_add(bytes, Relaxed);
            self.totals.held.fetch_add(bytes, Relaxed);
            self.evaluating.fetch_add(usize::from(after.1).wrapping_sub(before.1.into()), Relaxed);
        }
    }

    /// Records the bytes in the connection's buffers.
    pub(crate) fn set_buffered(&self, bytes: usize) {
        let before = self.buffered.swap(bytes, Relaxed);
        if before != bytes {
            self.totals.buffered.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    pub(crate) fn shortage(&self) -> Shortage {
        match self.totals.held.load(Relaxed) {
            total if total > self.total_limit => Shortage::Total,
            _ if self.bytes.load(Relaxed) > self.limit => Shortage::Connection,
            total if total > self.total_limit / 2 => Shortage::Half,
            _ => Shortage::None,
        }
    }

    /// Returns whether to stop reading from the broker until an evaluation has ended. That takes a bounded time,
    /// unlike a pause.
    ///
    /// While bytes are `unwritten`, the client is the bottleneck, and further entries would only wait within the total.
    pub(crate) fn must_wait(&self, unwritten: usize) -> bool {
        let is_short = || matches!(self.shortage(), Shortage::Connection | Shortage::Total);
        self.evaluating.load(Relaxed) > 0
            && self.bytes.load(Relaxed) >= BACKED_UP_BYTES.min(self.limit)
            && (unwritten > 0 || is_short())
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.set_buffered(0);
    }
}
