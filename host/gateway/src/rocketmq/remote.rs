//! Upstream connection to a name server or broker. It carries both forwarded frames and weir's own requests.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use weir_wire::rocketmq::frame::{EncodeError, encode_head};
use weir_wire::rocketmq::{Fields, Frame, MAX_FRAME, RequestCode};

use super::Limits;
use super::frames::Frames;
use super::large::Ended;
use crate::memory::{Memory, Share, attach};
use crate::outbox::{Closed, Outbox, Outgoing, outbox};

/// Connect timeout. RocketMQ: `connectTimeoutMillis`.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);

/// Time allowed for writing forwarded frames after the connection ends. Clients commit their offsets last.
const LAST_WORDS: Duration = Duration::from_secs(3);

/// Maximum size of a speculative pull response that is retained. A broker response with several messages is
/// smaller.
const MAX_PREFETCH_BYTES: usize = 512 * 1024;

/// A response to a pending request. It holds part of the connection's memory budget until it is dropped.
pub(super) struct Response {
    pub(super) frame: Frame,
}

/// The entry of a pending request in the connection's table.
struct Waiting {
    tell: oneshot::Sender<Response>,
    /// The response is dropped if it is large or memory is short.
    is_speculative: bool,
}

/// A request that has been sent. Dropping it stops waiting for the response.
pub(super) struct Asked<'a> {
    remote: &'a Remote,
    opaque: i32,
    told: oneshot::Receiver<Response>,
}

impl Asked<'_> {
    /// Waits up to `response_timeout` for the response.
    pub(super) async fn response(mut self, patience: Duration) -> Result<Response, Unanswered> {
        let answered = async {
            tokio::select! {
                biased;
                told = &mut self.told => told.map_err(|_its_sender_is_gone| Unanswered::Gone),
                () = self.remote.gone.cancelled() => Err(Unanswered::Gone),
            }
        };
        timeout(patience, answered).await.unwrap_or(Err(Unanswered::Late))
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.remote.asked.lock().remove(&self.opaque);
    }
}

/// The reason why a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unanswered {
    #[error("the connection is closed")]
    Gone,
    #[error("timed out waiting for a response")]
    Late,
    #[error("the request is too large")]
    TooLarge,
}

impl From<Closed> for Unanswered {
    fn from(_: Closed) -> Self {
        Self::Gone
    }
}

impl From<EncodeError> for Unanswered {
    fn from(_: EncodeError) -> Self {
        Self::TooLarge
    }
}

/// The sending half of an upstream connection.
pub(super) struct Remote {
    /// The local address of the connection.
    pub(super) local: SocketAddr,
    outbox: Outbox,
    /// Pending requests by request ID. Locked only briefly.
    asked: Mutex<HashMap<i32, Waiting>>,
    /// Counter for the IDs of weir's own requests.
    own: AtomicI32,
    /// Cancelled when the connection ends.
    gone: CancellationToken,
}

/// The receiving half of an upstream connection.
pub(super) struct Reading {
    frames: Frames,
    remote: Arc<Remote>,
    /// Memory budget for responses to speculative requests.
    prefetch: Share,
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.remote.gone.cancel();
        // Dropping the senders wakes the pending requests.
        self.remote.asked.lock().clear();
    }
}

impl Remote {
    /// Connects to `host:port`.
    pub(super) async fn connect(
        address: &str,
        limits: &Limits,
        memory: &Memory,
    ) -> io::Result<(Arc<Self>, Reading)> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "timed out while connecting");
        let socket = timeout(CONNECT_PATIENCE, TcpStream::connect(address)).await.map_err(late)??;
        socket.set_nodelay(true)?;
        let local = socket.local_addr()?;
        let (reader, writer_half) = socket.into_split();
        let (outbox, writer) = outbox(limits.pending_output, limits.idle);
        let writer = writer.yielding(memory.clone());
        let gone = CancellationToken::new();
        let remote = Arc::new(Self {
            local,
            outbox,
            asked: Mutex::default(),
            own: AtomicI32::new(0),
            gone: gone.clone(),
        });
        tokio::spawn(async move {
            let cut = async {
                gone.cancelled().await;
                tokio::time::sleep(LAST_WORDS).await;
            };
            tokio::select! {
                _written = writer.run(writer_half) => gone.cancel(),
                () = cut => {}
            }
        });
        // Accept any frame that a client could decode. The message IDs of a batch can make a header several
        // megabytes long.
        let frame = limits.frame.max(MAX_FRAME);
        let sizes = weir_wire::rocketmq::Limits { frame, header: frame, ..Default::default() };
        let frames = Frames::new(reader, sizes, memory.responses.share());
        let reading = Reading { frames, remote: Arc::clone(&remote), prefetch: memory.prefetch.share() };
        Ok((remote, reading))
    }

    /// Opens a connection for weir's own requests only. Any other frame from the server is discarded.
    pub(super) async fn alone(address: &str, limits: &Limits) -> io::Result<Own> {
        // Use separate budgets, because clients that have exhausted theirs depend on this connection.
        let (remote, mut reading) = Self::connect(address, limits, &limits.memory()).await?;
        let reads = tokio::spawn(async move { while let Ok(Some(_)) = reading.next().await {} });
        Ok(Own { remote, reads: reads.abort_handle() })
    }

    /// Forwards a frame unchanged.
    pub(super) async fn pass_on(&self, frame: Bytes) -> Result<(), Closed> {
        self.outbox.send(frame).await
    }

    /// Sends a request and waits up to `response_timeout` for the response. The request ID must differ from
    /// that of every pending request.
    pub(super) async fn ask(&self, request: &Frame, patience: Duration) -> Result<Response, Unanswered> {
        let sent = timeout(patience, self.send(request, false)).await.unwrap_or(Err(Unanswered::Late));
        sent?.response(patience).await
    }

    /// Sends a request. The response to a speculative request is dropped if it is large or memory is short, so it never
    /// takes the memory that another response is waiting for.
    pub(super) async fn send(&self, request: &Frame, is_speculative: bool) -> Result<Asked<'_>, Unanswered> {
        let mut head = BytesMut::new();
        encode_head(request, request.body.len(), &mut head)?;
        let (tell, told) = oneshot::channel();
        self.asked.lock().insert(request.opaque, Waiting { tell, is_speculative });
        let asked = Asked { remote: self, opaque: request.opaque, told };
        self.outbox.send(Outgoing { head: head.freeze(), body: request.body.clone() }).await?;
        Ok(asked)
    }

    /// Returns an ID for one of weir's own requests. It is negative, because clients use no negative IDs.
    pub(super) fn own_number(&self) -> i32 {
        !(self.own.fetch_add(1, Ordering::Relaxed) & i32::MAX)
    }

    /// Builds and sends one of weir's own requests, and waits up to `response_timeout` for the response.
    pub(super) async fn request(
        &self,
        code: RequestCode,
        fields: Fields,
        body: Bytes,
        patience: Duration,
    ) -> Result<Response, Unanswered> {
        self.ask(&Frame { body, ..Frame::request(code, self.own_number(), fields) }, patience).await
    }

    /// Waits until the connection has ended.
    pub(super) async fn ended(&self) {
        self.gone.cancelled().await;
    }

    /// Returns whether the connection has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.gone.is_cancelled()
    }
}

/// A connection for weir's own requests, closed on drop.
pub(super) struct Own {
    pub(super) remote: Arc<Remote>,
    reads: AbortHandle,
}

impl Drop for Own {
    fn drop(&mut self) {
        self.reads.abort();
    }
}

impl Reading {
    /// Returns the next frame to forward to the client, or `None` at the end of the stream. Responses to
    /// pending requests are routed to their callers.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Ended> {
        while let Some(raw) = self.frames.next().await? {
            let Some(mut frame) = self.frames.read(&raw.bytes).filter(Frame::is_response) else {
                return Ok(Some(raw.into_bytes()));
            };
            let Some(waiting) = self.remote.asked.lock().remove(&frame.opaque) else {
                // A late response to one of weir's own requests must not reach the client.
                if frame.opaque < 0 {
                    continue;
                }
                return Ok(Some(raw.into_bytes()));
            };
            let (size, mut reservation) = (raw.bytes.len(), raw.reservation);
            if waiting.is_speculative && reservation.is_some() {
                reservation = self.prefetch.try_reserve(size).filter(|_| size <= MAX_PREFETCH_BYTES);
                if reservation.is_none() {
                    continue;
                }
            }
            if let Some(reservation) = reservation {
                frame.body = attach(frame.body, reservation);
            }
            // The caller may have stopped waiting.
            let _ = waiting.tell.send(Response { frame });
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
