//! Memory budgets for requests and responses, for each connection and in total.
//!
//! A task reserves bytes before it reads them from a socket or the store, and releases them when they have been processed or
//! written. To rule out deadlocks, a task never waits for a budget of which it already holds a part.
//!
//! The last quarter of the response budget is for connections that hold none of it. Slow consumers therefore get one response
//! at a time once the rest is in use, and delay others only when that one response for each fills the whole budget.
//!
//! A peer that stops in the middle of a frame, or does not read, keeps its reservations. Its connection is closed after
//! [`STALL_TIMEOUT`] if another connection is waiting for memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

/// Time allowed to receive or send [`PROGRESS_BYTES`] of a frame while other connections wait for memory.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of bytes that count as progress.
pub const PROGRESS_BYTES: usize = 256 << 10;

/// Limit on the large buffers of one listener, across all connections. For RocketMQ, these are the requests.
const LISTENER_BYTES: usize = 128 << 20;

/// Pulsar and admin buffers up to this size need no reservation. The connection limits bound their total.
pub const SMALL_BUFFER_BYTES: usize = 64 << 10;

/// Interval at which a connection that holds a part of a short budget checks whether it may have more.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

const NEVER_CLOSED: &str = "the semaphore is never closed";

/// Limit on the bytes that the gateway has prefetched from brokers, across all connections.
/// At the limit, it pulls on demand.
const TOTAL_PREFETCH_BYTES: usize = 64 << 20;

/// The budgets of a RocketMQ server or gateway. Clones share them.
#[derive(Clone)]
pub struct Memory {
    /// Requests that are being received or processed.
    pub requests: Budget,
    /// Messages and other responses on their way to clients.
    pub responses: Budget,
    /// Responses to speculative pulls. Nothing waits for this budget.
    pub prefetch: Budget,
}

impl Memory {
    /// Creates the budgets. The limits are in bytes: requests per connection, responses per connection, and
    /// responses across all connections.
    pub fn new(requests: usize, responses: usize, total_responses: usize) -> Self {
        Self {
            requests: Budget::new(requests, LISTENER_BYTES),
            responses: Budget::new(responses, total_responses).with_last_quarter_reserved(),
            prefetch: Budget::new(responses, TOTAL_PREFETCH_BYTES),
        }
    }

    /// Completes when [`Budget::stall_timeout`] completes for the request or the response budget.
    pub async fn stall_timeout(&self) {
        tokio::select! {
            () = self.requests.stall_timeout() => {}
            () = self.responses.stall_timeout() => {}
        }
    }
}

/// Bytes that several connections share, granted in the order of the requests. Clones share them.
#[derive(Clone)]
pub struct Pool {
    size: u32,
    free: Arc<Semaphore>,
    /// The number of tasks that wait for `free`.
    waiters: watch::Sender<usize>,
}

impl Default for Pool {
    /// Creates the pool for the large buffers of one listener.
    fn default() -> Self {
        Self::new(LISTENER_BYTES)
    }
}

impl Pool {
    fn new(bytes: usize) -> Self {
        let size = permits(bytes, u32::MAX);
        Self { size, free: Arc::new(Semaphore::new(size as usize)), waiters: watch::Sender::new(0) }
    }

    /// Waits until `bytes` are free. A larger request than the pool takes all of it.
    pub async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        if let Some(permit) = self.try_reserve(bytes) {
            return permit;
        }
        let _waiter = Waiter::new(&self.waiters);
        Arc::clone(&self.free).acquire_many_owned(permits(bytes, self.size)).await.expect(NEVER_CLOSED)
    }

    fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).try_acquire_many_owned(permits(bytes, self.size)).ok()
    }

    /// Returns whether a task is waiting in [`reserve`](Self::reserve).
    pub fn has_waiters(&self) -> bool {
        *self.waiters.borrow() > 0
    }
}

/// A [`Pool`] with a limit for each connection. Clones share the pool.
#[derive(Clone)]
pub struct Budget {
    per_connection: u32,
    pool: Pool,
    /// The bytes of the pool that only connections without a reservation may take.
    headroom: usize,
}

impl Budget {
    fn new(per_connection: usize, total: usize) -> Self {
        Self { per_connection: permits(per_connection, u32::MAX), pool: Pool::new(total), headroom: 0 }
    }

    fn with_last_quarter_reserved(self) -> Self {
        Self { headroom: self.pool.size as usize / 4, ..self }
    }

    /// Returns whether a connection that holds a part of the budget may have to release it before it gets `bytes` more.
    pub fn is_short_of(&self, bytes: usize) -> bool {
        self.pool.free.available_permits() < self.headroom.saturating_add(bytes)
    }

    /// Reserves the bytes if that leaves the headroom free.
    fn try_reserve_more(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.pool.try_reserve(bytes).filter(|_| !self.is_short_of(0))
    }

    /// Creates the share for a new connection.
    pub fn share(&self) -> Share {
        let free = Arc::new(Semaphore::new(self.per_connection as usize));
        Share { budget: self.clone(), free, queue_lock: Mutex::new(()) }
    }

    /// Completes once [`STALL_TIMEOUT`] has passed and a connection is waiting for this budget.
    pub async fn stall_timeout(&self) {
        tokio::time::sleep(STALL_TIMEOUT).await;
        let mut waiters = self.pool.waiters.subscribe();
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
        let _queue_guard = self.queue_lock.lock().await;
        let own = Arc::clone(&self.free).acquire_many_owned(permits(bytes, self.budget.per_connection));
        let connection = own.await.expect(NEVER_CLOSED);
        while self.must_leave_headroom(&connection) {
            if let Some(total) = self.budget.try_reserve_more(bytes) {
                return Reservation { connection, total };
            }
            // It must not queue for the total, where it would be ahead of connections that hold none.
            let all_released = self.free.acquire_many(self.rest_of_limit(&connection));
            if timeout(RECHECK_INTERVAL, all_released).await.is_ok() {
                break;
            }
        }
        Reservation { connection, total: self.budget.pool.reserve(bytes).await }
    }

    /// Reserves the bytes if they are available immediately.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let own = Arc::clone(&self.free).try_acquire_many_owned(permits(bytes, self.budget.per_connection));
        let connection = own.ok()?;
        let total = if self.must_leave_headroom(&connection) {
            self.budget.try_reserve_more(bytes)?
        } else {
            self.budget.pool.try_reserve(bytes)?
        };
        Some(Reservation { connection, total })
    }

    /// Returns whether the budget has headroom, and the connection holds more than `requested`.
    fn must_leave_headroom(&self, requested: &OwnedSemaphorePermit) -> bool {
        self.budget.headroom > 0 && self.free.available_permits() < self.rest_of_limit(requested) as usize
    }

    fn rest_of_limit(&self, requested: &OwnedSemaphorePermit) -> u32 {
        self.budget.per_connection - permits(requested.num_permits(), self.budget.per_connection)
    }

    /// Returns the budget that this is a share of.
    pub fn budget(&self) -> &Budget {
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

/// Wraps `bytes` so that `guard`, such as a reservation, is dropped together with their last slice.
pub fn with_guard(bytes: impl AsRef<[u8]> + Send + 'static, guard: impl Send + 'static) -> Bytes {
    struct Guarded<B, G>(B, G);

    impl<B: AsRef<[u8]>, G> AsRef<[u8]> for Guarded<B, G> {
        fn as_ref(&self) -> &[u8] {
            self.0.as_ref()
        }
    }

    Bytes::from_owner(Guarded(bytes, guard))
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
        assert_eq!(*budget.pool.waiters.borrow(), 1);
        held.shrink(7);
        drop((waiting.await, held));
        assert_eq!(*budget.pool.waiters.borrow(), 0);
        assert!(first.try_reserve(1000).is_some(), "a frame above the limits may use the whole budget");
    }

    #[tokio::test(start_paused = true)]
    async fn last_quarter_of_the_responses_is_for_connections_that_hold_none() {
        let budget = Memory::new(1, 100, 100).responses;
        let (slow, other) = (budget.share(), budget.share());
        let held = [slow.reserve(50).await, slow.try_reserve(25).expect("three quarters are for anyone")];
        assert!(budget.is_short_of(1) && slow.try_reserve(1).is_none());
        let mut more = pin!(slow.reserve(10));
        assert!(timeout(10 * RECHECK_INTERVAL, more.as_mut()).await.is_err());
        assert!(!budget.pool.has_waiters(), "no peer is disconnected while the last quarter has room");

        let first = other.try_reserve(20).expect("it does not queue behind the slow connection");
        let mut second = pin!(other.reserve(20));
        assert!(is_pending(second.as_mut()).await);
        drop(first);
        assert!(!is_pending(second).await, "it holds none again");

        // The slow connection still holds a part when there is room again.
        let [_kept, released] = held;
        drop(released);
        assert!(timeout(2 * RECHECK_INTERVAL, more).await.is_ok());
    }

    #[tokio::test]
    async fn one_connection_may_fill_the_other_budgets() {
        let share = Memory::new(1, 2 * TOTAL_PREFETCH_BYTES, 1).prefetch.share();
        let _held = share.reserve(TOTAL_PREFETCH_BYTES - 1).await;
        assert!(share.try_reserve(1).is_some());
    }

    #[tokio::test]
    async fn attached_bytes_are_reserved_until_the_last_slice_is_dropped() {
        let share = Budget::new(4, 4).share();
        let slice = with_guard(Bytes::from("weir"), share.reserve(4).await).slice(1..2);
        assert!(share.try_reserve(1).is_none());
        drop(slice);
        assert!(share.try_reserve(4).is_some());
    }
}
