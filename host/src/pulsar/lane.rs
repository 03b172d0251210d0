//! Answers in the order in which they were asked for, whatever the time each takes.
//!
//! A connection has a lane for answers with a request id, and one for receipts. So a slow listing
//! holds back the answers asked for after it, and no receipt and no message. What may wait for filters has a lane where
//! nothing waits for what is before it.

use std::pin::Pin;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::outbox::{Closed, Outbox, Outgoing, ResponseLimit};

/// What becomes an answer; `None`: there is nothing to say after all.
type Answer = Pin<Box<dyn Future<Output = Option<Outgoing>> + Send>>;

/// The asking end. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Lane {
    queue: mpsc::Sender<Answer>,
    /// Bounds the answers that wait here already encoded.
    encoded: ResponseLimit,
    outbox: Outbox,
}

impl Lane {
    /// A lane of at most `depth` waiting answers, and the work of sending them: it ends when every
    /// [`Lane`] is dropped or the connection is closed.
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

    /// As [`new`](Self::new), but each answer is sent when it is there; at most `depth` are worked on at a time.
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
                        // One that panicked has nothing to say; the panic is in the log.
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

    /// Puts an answer in line; waits while the lane is full. The answer is not polled before its turn:
    /// what shall go on meanwhile is to be spawned.
    ///
    /// # Errors
    /// When the connection is closed.
    pub(crate) async fn push(
        &self,
        answer: impl Future<Output = Option<Outgoing>> + Send + 'static,
    ) -> Result<(), Closed> {
        self.queue.send(Box::pin(answer)).await.map_err(|_closed_has_one_meaning| Closed)
    }

    /// As [`push`](Self::push), for an answer that takes shared memory. It is not polled before the earlier responses
    /// have been written, so a connection holds one such answer at a time.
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

    /// Puts an answer in line that is known already.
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
    async fn a_slow_answer_holds_back_those_after_it_or_none() {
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
