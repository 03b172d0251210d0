//! Eviction of peers that stop reading.
//!
//! Such a peer keeps its memory reservations and would make all others wait. [`EvictingSocket`] disconnects
//! it, but only while others are waiting.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// How long a peer may make no progress while it holds memory that other connections wait for.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether a stalled connection is blocking other connections.
pub type BlocksOthers = Arc<dyn Fn() -> bool + Send + Sync>;

/// A socket whose writes fail once they have been blocked for [`STALL_TIMEOUT`] while other connections wait
/// for memory.
pub struct EvictingSocket<S> {
    socket: S,
    blocks_others: BlocksOthers,
    /// Timer that runs while a write is blocked.
    stalled: Option<Pin<Box<Sleep>>>,
}

/// A connection, or its writing half.
pub trait Tcp {
    /// Returns the TCP connection, unless TLS lies between.
    fn plain(&self) -> Option<&TcpStream>;
}

impl<S: Tcp> EvictingSocket<S> {
    /// Wraps `socket`.
    pub fn new(socket: S, blocks_others: BlocksOthers) -> Self {
        Self { socket, blocks_others, stalled: None }
    }

    /// `force` tries the blocked operation once more.
    fn check<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
        force: impl Fn(&TcpStream) -> Option<T>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let timer = self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(STALL_TIMEOUT)));
        while timer.as_mut().poll(cx).is_ready() {
            if (self.blocks_others)() {
                // The kernel reports a socket as writable only when much of its buffer is free, but accepts
                // bytes sooner.
                if let Some(written) = self.socket.plain().and_then(&force) {
                    self.stalled = None;
                    return Poll::Ready(Ok(written));
                }
                let reason = "the peer is not reading its responses while other connections wait for memory";
                tracing::warn!(reason, "closing a connection");
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
            }
            timer.as_mut().reset(Instant::now() + STALL_TIMEOUT);
        }
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EvictingSocket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_read(cx, into)
    }
}

impl<S: AsyncWrite + Tcp + Unpin> AsyncWrite for EvictingSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.socket).poll_write(cx, bytes);
        this.check(cx, written, |tcp| rustix::io::write(tcp, bytes).ok())
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.socket).poll_write_vectored(cx, bytes);
        this.check(cx, written, |tcp| rustix::io::writev(tcp, bytes).ok())
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.socket).poll_flush(cx);
        this.check(cx, flushed, |_| None)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::Socket;
    use crate::memory::Pool;

    async fn connection() -> (Socket, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (listener.accept().await.unwrap().0.into(), far)
    }

    #[tokio::test]
    async fn slow_peer_that_keeps_reading_is_not_evicted() {
        let (near, mut far) = connection().await;
        let (checked, mut checks) = tokio::sync::mpsc::unbounded_channel();
        let mut socket = EvictingSocket::new(near, Arc::new(move || checked.send(()).is_ok()));
        let writing = tokio::spawn(async move { socket.write_all(&vec![0; 64 << 20]).await });
        // Between two checks, read too little for the socket to become writable.
        let reading = async {
            loop {
                far.read_exact(&mut vec![0; 32 << 10]).await.expect("the connection stays open");
                tokio::time::sleep(STALL_TIMEOUT / 20).await;
            }
        };
        let checking = async {
            for _ in 0..3 {
                checks.recv().await.expect("the writer is still running");
            }
        };
        tokio::select! {
            () = reading => {}
            () = checking => {}
        }
        assert!(!writing.is_finished());
    }

    #[tokio::test]
    async fn stalled_peer_is_evicted_only_while_others_wait() {
        let budget = Pool::default();
        let held = budget.reserve(usize::MAX).await;
        let (near, _far) = connection().await;
        let (checked, mut checks) = tokio::sync::mpsc::unbounded_channel();
        let watched = budget.clone();
        let blocks_others = move || {
            let has_waiters = watched.has_waiters();
            checked.send(has_waiters).unwrap();
            has_waiters
        };
        let mut socket = EvictingSocket::new(near, Arc::new(blocks_others));
        let writing = tokio::spawn(async move {
            let _held = held;
            socket.write_all(&vec![0; 64 << 20]).await
        });
        assert_eq!(checks.recv().await, Some(false));
        assert!(!writing.is_finished());
        drop(budget.reserve(1).await);
        assert_eq!(writing.await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(!budget.has_waiters());
    }
}
