//! A connection to a name server or a broker: requests of weir's own go over it beside those that it passes on.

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

/// How long a server may take to be connected to. RocketMQ: `connectTimeoutMillis`.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);

/// How long it may take to send what was passed on before the end: clients commit their offsets last.
const LAST_WORDS: Duration = Duration::from_secs(3);

/// The largest response to a speculative pull that is kept. A broker's response with several messages is smaller.
const MAX_PREFETCH_BYTES: usize = 512 * 1024;

/// A response that somebody waited for. As long as it is kept, the connection may have less room for others.
pub(super) struct Response {
    pub(super) frame: Frame,
}

/// Whoever waits for a response.
struct Waiting {
    tell: oneshot::Sender<Response>,
    /// The response is dropped if it is large or memory is short.
    is_speculative: bool,
}

/// A request that was sent. Dropped, nobody waits for its response any more.
pub(super) struct Asked<'a> {
    remote: &'a Remote,
    opaque: i32,
    told: oneshot::Receiver<Response>,
}

impl Asked<'_> {
    /// Waits so long for its response.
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

/// Why there is no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unanswered {
    #[error("its connection is closed")]
    Gone,
    #[error("it does not answer")]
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

/// The sending end.
pub(super) struct Remote {
    /// Our own address.
    pub(super) local: SocketAddr,
    outbox: Outbox,
    /// Who waits for a response, by the number of the request. Held for moments.
    asked: Mutex<HashMap<i32, Waiting>>,
    /// Counts the requests that weir makes up itself.
    own: AtomicI32,
    /// Ends when the connection has.
    gone: CancellationToken,
}

/// The receiving end.
pub(super) struct Reading {
    frames: Frames,
    remote: Arc<Remote>,
    /// For responses to speculative requests.
    prefetch: Share,
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.remote.gone.cancel();
        // Whoever waits is told by that.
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
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "it cannot be connected to in time");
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
        // A server may send whatever its clients can decode. The ids of a batch make a header of megabytes.
        let frame = limits.frame.max(MAX_FRAME);
        let sizes = weir_wire::rocketmq::Limits { frame, header: frame, ..Default::default() };
        let frames = Frames::new(reader, sizes, memory.responses.share());
        let reading = Reading { frames, remote: Arc::clone(&remote), prefetch: memory.prefetch.share() };
        Ok((remote, reading))
    }

    /// The same for weir's own requests alone: whatever else the server sends is passed over.
    pub(super) async fn alone(address: &str, limits: &Limits) -> io::Result<Own> {
        // It has its own budgets, because clients that have exhausted theirs depend on it.
        let (remote, mut reading) = Self::connect(address, limits, &limits.memory()).await?;
        let reads = tokio::spawn(async move { while let Ok(Some(_)) = reading.next().await {} });
        Ok(Own { remote, reads: reads.abort_handle() })
    }

    /// Sends a frame as it is.
    pub(super) async fn pass_on(&self, frame: Bytes) -> Result<(), Closed> {
        self.outbox.send(frame).await
    }

    /// Sends a request and waits so long for its response. Its number must not be that of another one under way.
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

    /// A number for a request that weir makes up itself: clients use none below 0.
    pub(super) fn own_number(&self) -> i32 {
        !(self.own.fetch_add(1, Ordering::Relaxed) & i32::MAX)
    }

    /// Makes up a request, and waits so long for its response.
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

    /// Whether it has.
    pub(super) fn has_ended(&self) -> bool {
        self.gone.is_cancelled()
    }
}

/// A connection for weir's own requests. It ends when this is dropped.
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
    /// The next frame that nobody here waited for, as it came; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Ended> {
        while let Some(raw) = self.frames.next().await? {
            let Some(mut frame) = self.frames.read(&raw.bytes).filter(Frame::is_response) else {
                return Ok(Some(raw.into_bytes()));
            };
            let Some(waiting) = self.remote.asked.lock().remove(&frame.opaque) else {
                // What was asked here concerns no client, though whoever asked has given up.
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
            // The same.
            let _ = waiting.tell.send(Response { frame });
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
