//! Per-connection accounting of the memory that all connections share.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;
use weir_listing::Listing;

use weir_net::eviction::BlocksOthers;
use weir_net::memory::Pool;

/// Reserves shared memory for a connection and tracks whether the connection holds any.
pub(super) struct SharedMemory {
    budget: Pool,
    listing: Arc<Listing>,
    /// Each [`Reservation`] holds a clone.
    reservations: Arc<()>,
}

/// Shared memory that a connection holds until this is dropped.
pub(super) struct Reservation<T = OwnedSemaphorePermit> {
    _memory: T,
    _counted: Arc<()>,
}

impl SharedMemory {
    pub(super) fn new(budget: Pool, listing: Arc<Listing>) -> Arc<Self> {
        Arc::new(Self { budget, listing, reservations: Arc::new(()) })
    }

    /// Waits for `bytes` of the listener's budget.
    pub(super) async fn reserve(&self, bytes: usize) -> Reservation {
        self.track(self.budget.reserve(bytes).await)
    }

    /// Records that the connection holds `memory`, which may come from `listing.memory`.
    pub(super) fn track<T>(&self, memory: T) -> Reservation<T> {
        Reservation { _memory: memory, _counted: Arc::clone(&self.reservations) }
    }

    /// Returns whether any connection is waiting for the listener's budget.
    pub(super) fn has_waiters(&self) -> bool {
        self.budget.has_waiters()
    }

    /// Returns the condition under which the connection is closed if it stalls.
    pub(super) fn blocks_others(self: &Arc<Self>) -> BlocksOthers {
        let this = Arc::clone(self);
        Arc::new(move || {
            Arc::strong_count(&this.reservations) > 1
                && (this.has_waiters() || this.listing.is_short_of_memory())
        })
    }
}
