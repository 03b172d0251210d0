//! Accounting of the entries that filtered consumers hold, for each connection and in total.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use weir_net::Limits;

/// The limit that is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    None,
    /// Half of the total limit. The other half is kept for consumers that are not paused.
    Half,
    Connection,
    Total,
}

/// The memory of one connection. Only the connection's task changes it.
pub(crate) struct Memory {
    bytes: AtomicUsize,
    /// The number of consumers whose entries are being evaluated or quarantined.
    evaluating: AtomicUsize,
    total: Arc<AtomicUsize>,
    limit: usize,
    total_limit: usize,
}

impl Memory {
    pub(crate) fn new(total: Arc<AtomicUsize>, limits: &Limits) -> Self {
        let (limit, total_limit) =
            (limits.pending_deliveries.bytes(), limits.total_pending_deliveries.bytes());
        Self { bytes: AtomicUsize::new(0), evaluating: AtomicUsize::new(0), total, limit, total_limit }
    }

    /// Records a change in a consumer's bytes, and in whether it is evaluating.
    pub(crate) fn update(&self, before: (usize, bool), after: (usize, bool)) {
        if before != after {
            // Wrapping addition of the difference also subtracts.
            let bytes = after.0.wrapping_sub(before.0);
            self.bytes.fetch_add(bytes, Relaxed);
            self.total.fetch_add(bytes, Relaxed);
            self.evaluating.fetch_add(usize::from(after.1).wrapping_sub(before.1.into()), Relaxed);
        }
    }

    pub(crate) fn shortage(&self) -> Shortage {
        match self.total.load(Relaxed) {
            total if total > self.total_limit => Shortage::Total,
            _ if self.bytes.load(Relaxed) > self.limit => Shortage::Connection,
            total if total > self.total_limit / 2 => Shortage::Half,
            _ => Shortage::None,
        }
    }

    /// Returns whether to stop reading from the broker until an evaluation has ended. That takes a bounded time,
    /// unlike a pause.
    pub(crate) fn must_wait(&self) -> bool {
        matches!(self.shortage(), Shortage::Connection | Shortage::Total) && self.evaluating.load(Relaxed) > 0
    }
}
