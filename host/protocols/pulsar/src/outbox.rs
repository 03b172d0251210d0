//! Outbound queue of a Pulsar connection. Each delivery holds its part of the broker's delivery budget until
//! it is written.
//!
//! All other frames count against a small per-connection limit, so a peer that does not read holds little
//! memory.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_broker::Reservation;
use weir_net::outbox::Writer;

pub(crate) use weir_net::outbox::{Closed, OutboundFrame};

/// Maximum bytes of responses in one queue of a connection. A larger response is queued alone.
const MAX_RESPONSE_BYTES: u32 = 256 << 10;

/// Memory that a queued frame uses in addition to its bytes.
const FRAME_OVERHEAD_BYTES: usize = 192;

/// Limit on the responses in one queue.
#[derive(Clone)]
pub(super) struct ResponseLimit(Arc<Semaphore>);

impl Default for ResponseLimit {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_RESPONSE_BYTES as usize)))
    }
}

impl ResponseLimit {
    /// Waits until the queue has capacity for `frame`.
    pub(super) async fn admit(&self, frame: &OutboundFrame) -> OwnedSemaphorePermit {
        let bytes = frame.head.len() + frame.body.len() + FRAME_OVERHEAD_BYTES;
        self.acquire(u32::try_from(bytes).unwrap_or(u32::MAX).min(MAX_RESPONSE_BYTES)).await
    }

    async fn acquire(&self, bytes: u32) -> OwnedSemaphorePermit {
        Arc::clone(&self.0).acquire_many_owned(bytes).await.expect("the semaphore is never closed")
    }
}

/// The resource that a queued frame releases once it has been written.
pub(crate) enum Charge {
    Delivery { _reservation: Reservation },
    Response { _permit: OwnedSemaphorePermit },
}

/// The sending end of the outbound queue. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Outbox {
    queue: weir_net::outbox::Outbox<Charge>,
    responses: ResponseLimit,
}

/// Returns a queue of at most `bound` bytes, and its writer, which fails if the peer reads nothing for `timeout`.
pub(crate) fn outbox(bound: usize, timeout: Duration) -> (Outbox, Writer<Charge>) {
    let (queue, writer) = weir_net::outbox::outbox(bound, timeout);
    (Outbox { queue, responses: ResponseLimit::default() }, writer)
}

impl Outbox {
    /// Queues a frame that is not a delivery; waits while the queue is full.
    pub(crate) async fn send(&self, frame: impl Into<OutboundFrame>) -> Result<(), Closed> {
        let frame = frame.into();
        let charge = Charge::Response { _permit: self.responses.admit(&frame).await };
        self.queue.deliver(frame, charge).await
    }

    /// Queues a delivery, and releases `reservation` once it has been written.
    pub(crate) async fn deliver(&self, frame: OutboundFrame, reservation: Reservation) -> Result<(), Closed> {
        self.queue.deliver(frame, Charge::Delivery { _reservation: reservation }).await
    }

    /// Waits until the responses queued so far have been written, or the connection is closed.
    pub(super) async fn responses_written(&self) {
        drop(self.responses.acquire(MAX_RESPONSE_BYTES).await);
    }
}
