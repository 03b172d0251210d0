//! Admin listener with TLS, a connection limit and an idle timeout.
//!
//! The HTTP layer limits the size of headers and bodies. This module limits the number of connections and
//! closes those that transfer almost no data, unless they wait for weir.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use futures_util::future::select_all;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep};
use tracing::{debug, info, warn};
use weir_net::eviction::{BlocksOthers, EvictingSocket};
use weir_net::{Listener, Socket};

use super::progress::Activity;

/// Minimum bytes that a peer must send and receive, in total, per `limits.admin-idle` interval. This is about
/// one small request and its response, and more than one byte per second.
const MIN_PROGRESS_BYTES: u64 = 256;

/// Pause after a failed `accept`, for example when there are too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The client of a connection. It is displayed as its address.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// The address that its listener is bound to.
    pub(crate) listener: SocketAddr,
    pub(crate) is_tls: bool,
    /// Its verified certificate.
    pub(crate) certificate: Option<Arc<[u8]>>,
    pub(crate) activity: Arc<Activity>,
}

impl std::fmt::Display for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.address.fmt(f)
    }
}

impl Connected<IncomingStream<'_, LimitedListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        stream.remote_addr().clone()
    }
}

/// Listeners that share a limit on concurrent connections. Further connections wait in the kernel's accept queue.
pub(crate) struct LimitedListener {
    listeners: Vec<Listener>,
    permits: Arc<Semaphore>,
    idle: Duration,
    blocks_others: BlocksOthers,
    handshakes: JoinSet<Option<(Socket, Peer, OwnedSemaphorePermit)>>,
}

impl LimitedListener {
    /// Creates a listener for at most `connections` connections, each of which is closed after `idle` without
    /// progress. `listeners` must not be empty.
    pub(crate) fn new(
        listeners: Vec<Listener>,
        connections: usize,
        idle: Duration,
        blocks_others: BlocksOthers,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(connections.min(Semaphore::MAX_PERMITS)));
        Self { listeners, permits, idle, blocks_others, handshakes: JoinSet::new() }
    }
}

/// Waits for a permit and a connection, and returns the connection's handshake.
async fn accept_any(
    listeners: &mut [Listener],
    permits: &Arc<Semaphore>,
) -> impl Future<Output = Option<(Socket, Peer, OwnedSemaphorePermit)>> + use<> {
    let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
    let (tcp, address, listener) = loop {
        let accepts: Vec<_> = listeners.iter_mut().map(|listener| Box::pin(listener.accept())).collect();
        let (accepted, index, others) = select_all(accepts).await;
        drop(others);
        match accepted {
            Ok((tcp, address)) => break (tcp, address, &listeners[index]),
            Err(error) => warn!(%error, "cannot accept an admin connection"),
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    };
    let (listener, encryption) = (listener.tcp.local_addr(), listener.encryption.clone());
    async move {
        let log = |error: &io::Error| match weir_net::tls::is_refusal(error) {
            true => info!(peer = %address, reason = %error, "TLS handshake failed"),
            false => debug!(peer = %address, %error, "the connection closed before it could be served"),
        };
        let socket = encryption.accept(tcp).await.inspect_err(log).ok()?;
        let (listener, certificate) = (listener.ok()?, socket.peer_certificate().map(Arc::from));
        let peer = Peer { address, listener, is_tls: socket.is_tls(), certificate, activity: Arc::default() };
        Some((socket, peer, permit))
    }
}

impl axum::serve::Listener for LimitedListener {
    type Io = AdminConnection;
    type Addr = Peer;

    async fn accept(&mut self) -> (AdminConnection, Peer) {
        let (socket, peer, permit) = loop {
            tokio::select! {
                Some(ended) = self.handshakes.join_next() => if let Ok(Some(established)) = ended {
                    break established;
                },
                handshake = accept_any(&mut self.listeners, &self.permits) => drop(self.handshakes.spawn(handshake)),
            }
        };
        let socket = EvictingSocket::new(socket, Arc::clone(&self.blocks_others));
        let idle_timer = Box::pin(tokio::time::sleep(self.idle));
        let activity = Arc::clone(&peer.activity);
        (
            AdminConnection {
                socket,
                activity,
                idle: self.idle,
                idle_timer,
                transferred: 0,
                _permit: permit,
            },
            peer,
        )
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Err(io::Error::other("there can be several local addresses"))
    }
}

/// A connection that times out unless it makes progress.
pub(crate) struct AdminConnection {
    socket: EvictingSocket<Socket>,
    activity: Arc<Activity>,
    idle: Duration,
    /// Fires when the peer must have transferred [`MIN_PROGRESS_BYTES`].
    idle_timer: Pin<Box<Sleep>>,
    /// Bytes sent and received since the last check.
    transferred: u64,
    _permit: OwnedSemaphorePermit,
}

impl AdminConnection {
    /// Returns `Pending`, or a timeout error if the peer made too little progress in the last interval.
    fn pending_or_timeout<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        while self.idle_timer.as_mut().poll(cx).is_ready() {
            if self.transferred < MIN_PROGRESS_BYTES && !self.activity.is_busy() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.transferred = 0;
            self.idle_timer.as_mut().reset(Instant::now() + self.idle);
        }
        Poll::Pending
    }
}

impl AsyncRead for AdminConnection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        match Pin::new(&mut this.socket).poll_read(cx, buf) {
            Poll::Pending => this.pending_or_timeout(cx),
            Poll::Ready(read) => {
                this.transferred += (buf.filled().len() - before) as u64;
                Poll::Ready(read)
            }
        }
    }
}

impl AsyncWrite for AdminConnection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        match Pin::new(&mut this.socket).poll_write_vectored(cx, bytes) {
            Poll::Pending => this.pending_or_timeout(cx),
            Poll::Ready(written) => {
                this.transferred += written.as_ref().map_or(0, |bytes| *bytes as u64);
                Poll::Ready(written)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match Pin::new(&mut this.socket).poll_flush(cx) {
            Poll::Pending => this.pending_or_timeout(cx),
            flushed @ Poll::Ready(_) => flushed,
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}
