//! Ordered response queue: sends responses in request order, however long each takes to compute.
//!
//! A connection has one queue for responses with a request ID and another for send receipts. A slow listing
//! therefore delays later responses, but no receipts or messages. Requests that may wait for filters use an
//! unordered queue.

use std::pin::Pin;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::outbox::{Closed, Outbox, Outgoing, ResponseLimit};

/// A future that produces a response, or `None` if nothing needs to be sent.
type Answer = Pin<Box<dyn Future<Output = Option<Outgoing>> + Send>>;

/// The sending end of a response queue. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Lane {
    queue: mpsc::Sender<Answer>,
    /// Limits the bytes of already encoded responses in the queue.
    encoded: ResponseLimit,
    outbox: Outbox,
}

impl Lane {
    /// Creates a queue of at most `depth` pending responses, and the task that sends them. The task ends when
    /// every [`ResponseQueue`] is dropped or the connection is closed.
    pub(crate) fn new(depth: usize, outbox: Outbox) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, mut answers) = mpsc::channel::<Answer>(depth);
        let lane = Self { queue, encoded: ResponseLimit::default(), outbox: outbox.clone() };
        let work = async move {
            while let Some(answer) = answers.recv().await {
                let Some(frame) = answer.await else { continue };
                if outbox.send(frame).await.is_err() {
                    return;
                }
            }
        };
        (lane, work)
    }

    /// Like [`new`](Self::new), but sends each response when it is ready. At most `depth` responses are
    /// computed concurrently.
    pub(crate) fn in_any_order(depth: usize, outbox: Outbox) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, mut answers) = mpsc::channel::<Answer>(depth);
        let lane = Self { queue, encoded: ResponseLimit::default(), outbox: outbox.clone() };
        let work = async move {
            let mut answering = JoinSet::new();
            loop {
                tokio::select! {
                    Some(answer) = answers.recv(), if answering.len() < depth => {
                        answering.spawn(answer);
                    }
                    Some(answered) = answering.join_next() => {
                        // A task that panicked has no response. The panic is already logged.
                        let Ok(Some(frame)) = answered else { continue };
                        if outbox.send(frame).await.is_err() {
                            return;
                        }
                    }
                    else => return,
                }
            }
        };
        (lane, work)
    }

    /// Queues a response, waiting while the queue is full. The future is not polled until it reaches the
    /// front, so spawn any work that must run in the meantime.
    ///
    /// # Errors
    /// When the connection is closed.
    pub(crate) async fn push(
        &self,
        answer: impl Future<Output = Option<Outgoing>> + Send + 'static,
    ) -> Result<(), Closed> {
        self.queue.send(Box::pin(answer)).await.map_err(|_closed_has_one_meaning| Closed)
    }

    /// Like [`push`](Self::push), for a response that uses shared memory. The future is not polled until
    /// earlier responses have been written, so a connection holds one such response at a time.
    ///
    /// # Errors
    /// When the connection is closed.
    pub(crate) async fn push_large(
        &self,
        answer: impl Future<Output = Option<Outgoing>> + Send + 'static,
    ) -> Result<(), Closed> {
        let outbox = self.outbox.clone();
        self.push(async move {
            outbox.responses_written().await;
            answer.await
        })
        .await
    }

    /// Queues a response that is already encoded.
    ///
    /// # Errors
    /// When the connection is closed.
    pub(crate) async fn answer(&self, frame: impl Into<Outgoing>) -> Result<(), Closed> {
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
    use crate::pulsar::outbox::outbox;

    #[tokio::test]
    async fn slow_response_delays_later_ones_only_in_ordered_queue() {
        for in_order in [true, false] {
            check(in_order).await;
        }
    }

    async fn check(in_order: bool) {
        let (outbox, writer) = outbox(100, std::time::Duration::from_secs(60));
        let (near, mut far) = tokio::io::duplex(100);
        let lane = if in_order {
            let (lane, work) = Lane::new(10, outbox);
            tokio::spawn(work);
            lane
        } else {
            let (lane, work) = Lane::in_any_order(10, outbox);
            tokio::spawn(work);
            lane
        };
        tokio::spawn(writer.run(near));

        let (slow, is_slow) = oneshot::channel::<()>();
        lane.push(async move {
            is_slow.await.unwrap();
            Some(Outgoing::from(Bytes::from_static(b"1")))
        })
        .await
        .unwrap();
        lane.push(std::future::ready(None)).await.unwrap();
        lane.answer(Bytes::from_static(b"2")).await.unwrap();
        drop(lane);
        let mut read = String::new();
        if !in_order {
            read.push(char::from(far.read_u8().await.unwrap()));
        }
        slow.send(()).unwrap();
        far.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, if in_order { "12" } else { "21" });
    }
}
