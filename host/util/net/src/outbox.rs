//! Outbound queue of a connection, bounded in bytes, and the task that writes it to the socket.
//!
//! Senders wait while the queue is full. This backpressure stops delivery only to the client that is not
//! reading. A client that reads nothing within the write timeout is disconnected, because its queue holds
//! shared memory. A frame larger than the bound is queued alone. Frames that are queued together are
//! coalesced into one write.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use crate::memory::{Memory, PROGRESS_BYTES};

/// Size of the buffer that coalesces small frames into one write. Larger frames bypass it.
const WRITE_BUFFER: usize = 64 * 1024;

/// An outbound frame: a head and, for a message, the entry, which is shared rather than copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboundFrame {
    /// The first part of the frame.
    pub head: Bytes,
    /// The rest of the frame; often empty.
    pub body: Bytes,
}

impl From<Bytes> for OutboundFrame {
    fn from(head: Bytes) -> Self {
        Self { head, body: Bytes::new() }
    }
}

/// A queued frame with the resources that are released once it is written: its queue permits and, for a
/// delivery, the broker's accounting guard.
struct QueuedFrame<H> {
    frame: OutboundFrame,
    _permit: OwnedSemaphorePermit,
    _guard: Option<H>,
}

/// The sending end of the queue. Cheap to clone. `H` is the guard that is dropped once a delivery is written.
pub struct Outbox<H = ()> {
    queue: mpsc::UnboundedSender<QueuedFrame<H>>,
    // Bounds the queue: each queued frame holds one permit per byte.
    budget: Arc<Semaphore>,
    bound: u32,
}

impl<H> Clone for Outbox<H> {
    fn clone(&self) -> Self {
        Self { queue: self.queue.clone(), budget: Arc::clone(&self.budget), bound: self.bound }
    }
}

/// The writing end of the queue; see [`Writer::run`].
pub struct Writer<H = ()> {
    queue: mpsc::UnboundedReceiver<QueuedFrame<H>>,
    budget: Arc<Semaphore>,
    write_timeout: Duration,
    memory: Option<Memory>,
}

/// Error returned when the connection is closed and nothing more will be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection is closed")]
pub struct Closed;

/// Creates a queue of at most `bound` bytes. Each write to the peer must make progress within
/// `write_timeout`.
pub fn outbox<H>(bound: usize, write_timeout: Duration) -> (Outbox<H>, Writer<H>) {
    let bound = u32::try_from(bound).unwrap_or(u32::MAX).max(1);
    let budget = Arc::new(Semaphore::new(bound as usize));
    let (sender, receiver) = mpsc::unbounded_channel();
    let writer = Writer { queue: receiver, budget: Arc::clone(&budget), write_timeout, memory: None };
    (Outbox { queue: sender, budget, bound }, writer)
}

impl<H> Outbox<H> {
    /// Queues a frame; waits while the queue is full.
    ///
    /// # Errors
    /// When the connection is closed.
    pub async fn send(&self, frame: impl Into<OutboundFrame>) -> Result<(), Closed> {
        self.queue(frame.into(), None).await
    }

    /// Queues a delivery like [`send`](Self::send), and drops `guard` once it is written.
    ///
    /// # Errors
    /// When the connection is closed.
    pub async fn deliver(&self, frame: OutboundFrame, guard: H) -> Result<(), Closed> {
        self.queue(frame, Some(guard)).await
    }

    async fn queue(&self, frame: OutboundFrame, guard: Option<H>) -> Result<(), Closed> {
        let bytes = u32::try_from(frame.head.len() + frame.body.len()).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.budget)
            .acquire_many_owned(bytes.clamp(1, self.bound))
            .await
            .map_err(|_closed| Closed)?;
        self.queue.send(QueuedFrame { frame, _permit: permit, _guard: guard }).map_err(|_closed| Closed)
    }
}

impl<H> Writer<H> {
    /// Makes the writer disconnect a peer that stalls while other connections wait for `memory`.
    #[must_use]
    pub fn with_stall_detection(mut self, memory: Memory) -> Self {
        self.memory = Some(memory);
        self
    }

    /// Writes frames until every [`Outbox`] is dropped or the peer disconnects. Waiting senders then get
    /// [`Closed`].
    ///
    /// # Errors
    /// When the socket fails, or the peer reads nothing within the write timeout.
    pub async fn run(mut self, mut socket: impl AsyncWrite + Unpin) -> io::Result<()> {
        // `BufWriter` is not used because it flushes its whole buffer in one call, which a slow peer may not
        // read within `write_timeout`.
        let mut buffer = Vec::with_capacity(WRITE_BUFFER);
        let memory = self.memory.take();
        while let Some(first) = self.queue.recv().await {
            let mut next = Some(first);
            while let Some(queued) = next {
                for part in [&queued.frame.head, &queued.frame.body] {
                    if buffer.len() + part.len() > WRITE_BUFFER {
                        write(&mut socket, &buffer, self.write_timeout, memory.as_ref()).await?;
                        buffer.clear();
                    }
                    if part.len() > WRITE_BUFFER {
                        write(&mut socket, part, self.write_timeout, memory.as_ref()).await?;
                    } else {
                        buffer.extend_from_slice(part);
                    }
                }
                next = self.queue.try_recv().ok();
            }
            write(&mut socket, &buffer, self.write_timeout, memory.as_ref()).await?;
            buffer.clear();
            timeout(self.write_timeout, socket.flush()).await??;
        }
        socket.shutdown().await
    }
}

async fn write(
    socket: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
    write_timeout: Duration,
    memory: Option<&Memory>,
) -> io::Result<()> {
    let Some(memory) = memory else { return write_all(socket, bytes, write_timeout).await };
    for bytes in bytes.chunks(PROGRESS_BYTES) {
        tokio::select! {
            biased;
            written = write_all(socket, bytes, write_timeout) => written?,
            () = memory.stall_timeout() => {
                tracing::info!("closing a connection that is not reading while other connections wait for memory");
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
    }
    Ok(())
}

/// Writes all bytes. There is no overall timeout, but each write must make progress within `write_timeout`.
async fn write_all(
    socket: &mut (impl AsyncWrite + Unpin),
    mut bytes: &[u8],
    write_timeout: Duration,
) -> io::Result<()> {
    while !bytes.is_empty() {
        match timeout(write_timeout, socket.write(bytes)).await?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }
    Ok(())
}

impl<H> Drop for Writer<H> {
    fn drop(&mut self) {
        self.budget.close();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::AsyncReadExt;

    use super::*;

    const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn frames_arrive_in_order() {
        let (outbox, writer) = outbox::<()>(100, WRITE_TIMEOUT);
        let (near, mut far) = tokio::io::duplex(16);
        let writing = tokio::spawn(writer.run(near));
        let sending = tokio::spawn(async move {
            for i in 0..50_u8 {
                let frame = OutboundFrame { head: vec![i].into(), body: vec![i; 10].into() };
                outbox.send(frame).await.unwrap();
            }
        });
        let mut read = Vec::new();
        far.read_to_end(&mut read).await.unwrap();
        sending.await.unwrap();
        writing.await.unwrap().unwrap();
        let expected: Vec<u8> = (0..50_u8).flat_map(|i| [i; 11]).collect();
        assert_eq!(read, expected);
    }

    #[tokio::test]
    async fn full_queue_blocks_sender() {
        let (outbox, writer) = outbox::<()>(10, WRITE_TIMEOUT);
        outbox.send(Bytes::from_static(&[0; 10])).await.unwrap();
        let blocked_send = outbox.send(Bytes::from_static(&[0; 1]));
        tokio::pin!(blocked_send);
        assert!(std::future::poll_fn(|cx| Poll::Ready(blocked_send.as_mut().poll(cx))).await.is_pending());
        drop(writer);
        assert_eq!(blocked_send.await, Err(Closed));
    }

    #[tokio::test]
    async fn frame_larger_than_bound_is_sent() {
        let (outbox, writer) = outbox::<()>(10, WRITE_TIMEOUT);
        let (near, mut far) = tokio::io::duplex(1024);
        outbox.send(Bytes::from_static(&[7; 100])).await.unwrap();
        drop(outbox);
        writer.run(near).await.unwrap();
        let mut read = Vec::new();
        far.read_to_end(&mut read).await.unwrap();
        assert_eq!(read, [7; 100]);
    }

    #[tokio::test(start_paused = true)]
    async fn peer_that_does_not_read_times_out() {
        let (outbox, writer) = outbox::<()>(1 << 20, Duration::from_millis(50));
        let (near, _far) = tokio::io::duplex(16);
        let writing = tokio::spawn(writer.run(near));
        outbox.send(Bytes::from(vec![7; 100_000])).await.unwrap();
        let error = writing.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(outbox.send(Bytes::from_static(b"more")).await, Err(Closed));
    }

    /// Writer that accepts one byte per call, after a pause.
    struct SlowWriter {
        pause: Duration,
        sleep: Option<Pin<Box<tokio::time::Sleep>>>,
        received: Vec<u8>,
    }

    impl AsyncWrite for &mut SlowWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let pause = self.pause;
            let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(pause)));
            std::task::ready!(sleep.as_mut().poll(cx));
            self.sleep = None;
            self.received.push(bytes[0]);
            Poll::Ready(Ok(1))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_peer_that_makes_progress_does_not_time_out() {
        let write_timeout = Duration::from_secs(2);
        let (outbox, writer) = outbox::<()>(1 << 20, write_timeout);
        let sent: Vec<Vec<u8>> = (0..30).map(|i| vec![i; 10]).collect();
        for frame in &sent {
            outbox.send(Bytes::from(frame.clone())).await.unwrap();
        }
        drop(outbox);
        let mut slow = SlowWriter { pause: Duration::from_millis(10), sleep: None, received: Vec::new() };
        let started = tokio::time::Instant::now();
        writer.run(&mut slow).await.unwrap();
        assert!(
            started.elapsed() > write_timeout,
            "the transfer must outlast the write timeout for this test to be meaningful"
        );
        assert_eq!(slow.received, sent.concat());
    }
}
