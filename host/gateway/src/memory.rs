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

/// How long [`PROGRESS_BYTES`] of a frame may take to be received or sent while other connections wait for memory.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of bytes that count as progress.
pub const PROGRESS_BYTES: usize = 256 << 10;

/// Bytes of requests of all connections that are being received or processed.
const TOTAL_REQUEST_BYTES: usize = 128 << 20;

/// Bytes of all connections that the gateway has pulled from brokers ahead of need.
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
    /// Takes the limits in bytes: for the requests of a connection, for its responses, and for the responses of all.
    pub fn new(requests: usize, responses: usize, total_responses: usize) -> Self {
        Self {
            requests: Budget::new(requests, TOTAL_REQUEST_BYTES),
            responses: Budget::new(responses, total_responses),
            prefetch: Budget::new(responses, TOTAL_PREFETCH_BYTES),
        }
    }

    /// As [`Budget::stall_timeout`], for any of the budgets.
    pub(crate) async fn stall_timeout(&self) {
        tokio::select! {
            () = self.requests.stall_timeout() => {}
            () = self.responses.stall_timeout() => {}
        }
    }
}

/// A limit for each connection and one for all. Clones share it.
#[derive(Clone)]
pub struct Budget {
    each: u32,
    total: u32,
    free: Arc<Semaphore>,
    /// The number of connections that wait for `free`.
    waiters: watch::Sender<usize>,
}

impl Budget {
    fn new(each: usize, total: usize) -> Self {
        let total = permits(total, u32::MAX);
        let free = Arc::new(Semaphore::new(total as usize));
        Self { each: permits(each, u32::MAX), total, free, waiters: watch::Sender::new(0) }
    }

    /// The share of a new connection.
    pub fn share(&self) -> Share {
        let free = Arc::new(Semaphore::new(self.each as usize));
        Share { budget: self.clone(), free, turn: Mutex::new(()) }
    }

    /// Completes once [`STALL_TIMEOUT`] has passed and a connection is waiting for this budget.
    pub(crate) async fn stall_timeout(&self) {
        tokio::time::sleep(STALL_TIMEOUT).await;
        let mut waiters = self.waiters.subscribe();
        // It fails only without a sender, and `self` has one.
        let _ = waiters.wait_for(|waiters| *waiters > 0).await;
    }
}

/// One connection's part of a [`Budget`].
pub struct Share {
    budget: Budget,
    free: Arc<Semaphore>,
    /// Lets one task of the connection queue for the total at a time, so that connections are served in turn.
    turn: Mutex<()>,
}

impl Share {
    /// Waits until the bytes can be reserved. More bytes than a limit count as that limit, so that every frame can pass.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        const OPEN: &str = "the semaphore is never closed";
        let _turn = self.turn.lock().await;
        let Budget { each, total, free, waiters } = &self.budget;
        let own = Arc::clone(&self.free).acquire_many_owned(permits(bytes, *each)).await.expect(OPEN);
        let total = match Arc::clone(free).try_acquire_many_owned(permits(bytes, *total)) {
            Ok(total) => total,
            Err(_exhausted) => {
                let _waiter = Waiter::new(waiters);
                Arc::clone(free).acquire_many_owned(permits(bytes, *total)).await.expect(OPEN)
            }
        };
        Reservation { own, total }
    }

    /// Reserves the bytes if that needs no waiting.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let Budget { each, total, free, .. } = &self.budget;
        let own = Arc::clone(&self.free).try_acquire_many_owned(permits(bytes, *each)).ok()?;
        let total = Arc::clone(free).try_acquire_many_owned(permits(bytes, *total)).ok()?;
        Some(Reservation { own, total })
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
    own: OwnedSemaphorePermit,
    total: OwnedSemaphorePermit,
}

impl Reservation {
    /// Releases what exceeds `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        for permit in [&mut self.own, &mut self.total] {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }

    /// Adds another reservation of the same share.
    pub fn merge(&mut self, other: Self) {
        self.own.merge(other.own);
        self.total.merge(other.total);
    }
}

/// The same bytes, which keep `guard` alive until their last slice is dropped.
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
    async fn both_limits_hold() {
        let budget = Budget::new(10, 15);
        let (first, second) = (budget.share(), budget.share());
        let mut held = first.reserve(10).await;
        assert!(first.try_reserve(1).is_none(), "the limit of the connection");
        assert!(second.try_reserve(6).is_none(), "the total");
        let mut waiting = pin!(second.reserve(8));
        assert!(is_pending(waiting.as_mut()).await);
        assert_eq!(*budget.waiters.borrow(), 1);
        held.shrink(7);
        drop((waiting.await, held));
        assert_eq!(*budget.waiters.borrow(), 0);
        assert!(first.try_reserve(1000).is_some(), "a frame above the limits passes alone");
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
