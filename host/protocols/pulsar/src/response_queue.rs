//! Ordered response queue: sends responses in request order, however long each takes to compute.
//!
//! A connection has one queue for responses with a request ID and another for send receipts. A slow listing
//! therefore delays later responses, but no receipts, and no messages for existing consumers. Requests that may
//! wait for filters use an unordered queue.

use std::pin::Pin;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::outbox::{Closed, OutboundFrame, Outbox, ResponseLimit};

/// A future that produces a response, or `None` if nothing needs to be sent.
type ResponseFuture = Pin<Box<dyn Future<Output = Option<OutboundFrame>> + Send>>;

/// The sending end of a response queue. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ResponseQueue {
    queue: mpsc::Sender<ResponseFuture>,
    /// Limits the bytes of already encoded responses in the queue.
    encoded: ResponseLimit,
    outbox: Outbox,
}

impl ResponseQueue {
    /// Creates a queue of at most `depth` pending responses, and the task that sends them. The task ends when
    /// every [`ResponseQueue`] is dropped or the connection is closed.
    pub(crate) fn new(depth: usize, outbox: Outbox) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, mut receiver) = mpsc::channel::<ResponseFuture>(depth);
        let response_queue = Self { queue, encoded: ResponseLimit::default(), outbox: outbox.clone() };
        let task = async move {
            while let Some(response) = receiver.recv().await {
                let Some(frame) = response.await else { continue };
                if outbox.send(frame).await.is_err() {
                    return;
                }
            }
        };
        (response_queue, task)
    }

    /// Like [`new`](Self::new), but sends each response when it is ready. At most `depth` responses are
    /// computed concurrently.
    pub(crate) fn unordered(depth: usize, outbox: Outbox) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, mut receiver) = mpsc::channel::<ResponseFuture>(depth);
        let response_queue = Self { queue, encoded: ResponseLimit::default(), outbox: outbox.clone() };
        let task = async move {
            let mut running = JoinSet::new();
            loop {
                tokio::select! {
                    Some(response) = receiver.recv(), if running.len() < depth => {
                        running.spawn(response);
                    }
                    Some(result) = running.join_next() => {
                        let frame = match result {
                            Ok(Some(frame)) => frame,
                            // As in an ordered queue, a panic ends the queue's task.
                            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                            Ok(None) | Err(_) => continue,
                        };
                        if outbox.send(frame).await.is_err() {
                            return;
                        }
                    }
                    else => return,
                }
            }
        };
        (response_queue, task)
    }

    /// Queues a response, waiting while the queue is full. The future is not polled until it reaches the
    /// front, so spawn any work that must run in the meantime.
    pub(crate) async fn push(
        &self,
        response: impl Future<Output = Option<OutboundFrame>> + Send + 'static,
    ) -> Result<(), Closed> {
        self.queue.send(Box::pin(response)).await.map_err(|_closed| Closed)
    }

    /// Like [`push`](Self::push), for a response that uses shared memory. The future is not polled until
    /// earlier responses have been written, so a connection holds one such response at a time.
    pub(crate) async fn push_large(
        &self,
        response: impl Future<Output = Option<OutboundFrame>> + Send + 'static,
    ) -> Result<(), Closed> {
        let outbox = self.outbox.clone();
        self.push(async move {
            outbox.responses_written().await;
            response.await
        })
        .await
    }

    /// Cancels `token` once the responses queued so far are in the outbox, or the connection is closed.
    pub(crate) async fn cancel_when_sent(&self, token: CancellationToken) -> Result<(), Closed> {
        let guard = token.drop_guard();
        self.push(async move {
            drop(guard);
            None
        })
        .await
    }

    /// Queues a response that is already encoded.
    pub(crate) async fn push_ready(&self, frame: impl Into<OutboundFrame>) -> Result<(), Closed> {
        let frame = frame.into();
        let permit = self.encoded.admit(&frame).await;
        self.push(async move {
            drop(permit);
            Some(frame)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::AsyncReadExt;
    use tokio::sync::oneshot;

    use super::*;
    use crate::outbox::outbox;

    #[tokio::test]
    async fn slow_response_delays_later_ones_only_in_ordered_queue() {
        for in_order in [true, false] {
            check(in_order).await;
        }
    }

    async fn check(in_order: bool) {
        let (outbox, writer) = outbox(100, std::time::Duration::from_secs(60));
        let (near, mut far) = tokio::io::duplex(100);
        let queue = if in_order {
            let (queue, task) = ResponseQueue::new(10, outbox);
            tokio::spawn(task);
            queue
        } else {
            let (queue, task) = ResponseQueue::unordered(10, outbox);
            tokio::spawn(task);
            queue
        };
        tokio::spawn(writer.run(near));

        let (release, released) = oneshot::channel::<()>();
        queue
            .push(async move {
                released.await.unwrap();
                Some(OutboundFrame::from(Bytes::from_static(b"1")))
            })
            .await
            .unwrap();
        queue.push(std::future::ready(None)).await.unwrap();
        queue.push_ready(Bytes::from_static(b"2")).await.unwrap();
        drop(queue);
        let mut read = String::new();
        if !in_order {
            read.push(char::from(far.read_u8().await.unwrap()));
        }
        release.send(()).unwrap();
        far.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, if in_order { "12" } else { "21" });
    }
}
