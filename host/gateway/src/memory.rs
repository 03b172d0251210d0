//! Memory budgets for requests and responses, for each connection and in total.
//!
//! A task reserves bytes before it reads them from a socket or the store, and releases them when they have been processed or
//! written. To rule out deadlocks, a task never waits for a budget of which it already holds a part.
//!
//! A peer that stops in the middle of a frame, or does not read, keeps its reservations. Its connection is closed after
//! [`STALL_TIMEOUT`] if another connection is waiting for memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};

/// Time allowed to receive or send [`PROGRESS_BYTES`] of a frame while other connections wait for memory.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of bytes that count as progress.
pub const PROGRESS_BYTES: usize = 256 << 10;

/// Limit on the bytes of requests being received or processed, across all connections.
const TOTAL_REQUEST_BYTES: usize = 128 << 20;

/// Limit on the bytes that the gateway has prefetched from brokers, across all connections.
const TOTAL_PREFETCH_BYTES: usize = 64 << 20;

/// The budgets of one server. Clones share them.
#[derive(Clone)]
pub struct Memory {
    /// Requests that are being received or processed.
    pub requests: Budget,
    /// Messages and other responses on their way to clients.
    pub responses: Budget,
    /// Responses to speculative pulls. Nothing waits for this budget.
    pub(crate) prefetch: Budget,
}

impl Memory {
    /// Creates the budgets. The limits are in bytes: requests per connection, responses per connection, and
    /// responses across all connections.
    pub fn new(requests: usize, responses: usize, total_responses: usize) -> Self {
        Self {
            requests: Budget::new(requests, TOTAL_REQUEST_BYTES),
            responses: Budget::new(responses, total_responses),
            prefetch: Budget::new(responses, TOTAL_PREFETCH_BYTES),
        }
    }

    /// Completes when [`Budget::stall_timeout`] completes for the request or the response budget.
    pub(crate) async fn stall_timeout(&self) {
        tokio::select! {
            () = self.requests.stall_timeout() => {}
            () = self.responses.stall_timeout() => {}
        }
    }
}

/// Memory budget with a per-connection limit and a total limit. Clones share it.
#[derive(Clone)]
pub struct Budget {
    per_connection: u32,
    total: u32,
    free: Arc<Semaphore>,
    /// The number of connections that wait for `free`.
    waiters: watch::Sender<usize>,
}

impl Budget {
    fn new(per_connection: usize, total: usize) -> Self {
        let total = permits(total, u32::MAX);
        let free = Arc::new(Semaphore::new(total as usize));
        Self {
            per_connection: permits(per_connection, u32::MAX),
            total,
            free,
            waiters: watch::Sender::new(0),
        }
    }

    /// Creates the share for a new connection.
    pub fn share(&self) -> Share {
        let free = Arc::new(Semaphore::new(self.per_connection as usize));
        Share { budget: self.clone(), free, queue_lock: Mutex::new(()) }
    }

    /// Completes once [`STALL_TIMEOUT`] has passed and a connection is waiting for this budget.
    pub(crate) async fn stall_timeout(&self) {
        tokio::time::sleep(STALL_TIMEOUT).await;
        let mut waiters = self.waiters.subscribe();
        // `wait_for` fails only if the sender is dropped, and `self` owns it.
        let _ = waiters.wait_for(|waiters| *waiters > 0).await;
    }
}

/// One connection's part of a [`Budget`].
pub struct Share {
    budget: Budget,
    free: Arc<Semaphore>,
    /// Allows only one task per connection to queue for the total, so that connections are served fairly.
    queue_lock: Mutex<()>,
}

impl Share {
    /// Waits until the bytes can be reserved. A request above a limit is capped at that limit, so that any
    /// frame can pass.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        const OPEN: &str = "the semaphore is never closed";
        let _queue_guard = self.queue_lock.lock().await;
        let Budget { per_connection: each, total, free, waiters } = &self.budget;
        let connection = Arc::clone(&self.free).acquire_many_owned(permits(bytes, *each)).await.expect(OPEN);
        let total = match Arc::clone(free).try_acquire_many_owned(permits(bytes, *total)) {
            Ok(total) => total,
            Err(_exhausted) => {
                let _waiter = Waiter::new(waiters);
                Arc::clone(free).acquire_many_owned(permits(bytes, *total)).await.expect(OPEN)
            }
        };
        Reservation { connection, total }
    }

    /// Reserves the bytes if they are available immediately.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let Budget { per_connection: each, total, free, .. } = &self.budget;
        let connection = Arc::clone(&self.free).try_acquire_many_owned(permits(bytes, *each)).ok()?;
        let total = Arc::clone(free).try_acquire_many_owned(permits(bytes, *total)).ok()?;
        Some(Reservation { connection, total })
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }
}

fn permits(bytes: usize, limit: u32) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).clamp(1, limit)
}

/// Counts a connection as waiting until it is dropped.
struct Waiter<'a>(&'a watch::Sender<usize>);

impl<'a> Waiter<'a> {
    fn new(waiters: &'a watch::Sender<usize>) -> Self {
        waiters.send_modify(|waiters| *waiters += 1);
        Self(waiters)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|waiters| *waiters -= 1);
    }
}

/// Reserved bytes. Dropping it releases them.
#[derive(Debug)]
pub struct Reservation {
    connection: OwnedSemaphorePermit,
    total: OwnedSemaphorePermit,
}

impl Reservation {
    /// Shrinks the reservation to `bytes` and releases the rest.
    pub fn shrink(&mut self, bytes: usize) {
        for permit in [&mut self.connection, &mut self.total] {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }

    /// Adds another reservation of the same share.
    pub fn merge(&mut self, other: Self) {
        self.connection.merge(other.connection);
        self.total.merge(other.total);
    }
}

/// Returns the same bytes, wrapped so that `guard` stays alive until their last slice is dropped.
pub(crate) fn attach(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Owner<G>(Bytes, G);
    impl<G> AsRef<[u8]> for Owner<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Owner(bytes, guard))
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::Poll;

    use super::*;

    async fn is_pending(mut future: Pin<&mut impl Future>) -> bool {
        std::future::poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_pending())).await
    }

    #[tokio::test]
    async fn enforces_per_connection_and_total_limits() {
        let budget = Budget::new(10, 15);
        let (first, second) = (budget.share(), budget.share());
        let mut held = first.reserve(10).await;
        assert!(first.try_reserve(1).is_none(), "the per-connection limit applies");
        assert!(second.try_reserve(6).is_none(), "the total limit applies");
        let mut waiting = pin!(second.reserve(8));
        assert!(is_pending(waiting.as_mut()).await);
        assert_eq!(*budget.waiters.borrow(), 1);
        held.shrink(7);
        drop((waiting.await, held));
        assert_eq!(*budget.waiters.borrow(), 0);
        assert!(first.try_reserve(1000).is_some(), "a frame above the limits may use the whole budget");
    }

    #[tokio::test]
    async fn attached_bytes_are_reserved_until_the_last_slice_is_dropped() {
        let share = Budget::new(4, 4).share();
        let slice = attach(Bytes::from("weir"), share.reserve(4).await).slice(1..2);
        assert!(share.try_reserve(1).is_none());
        drop(slice);
        assert!(share.try_reserve(4).is_some());
    }
}
