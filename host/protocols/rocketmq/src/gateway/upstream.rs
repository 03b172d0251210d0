//! Upstream connection to a name server or broker. It carries both forwarded frames and weir's own requests.
//!
//! It ends when the server leaves a probe unanswered. A client whose requests weir answers could not notice that itself.

mod probe;

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use weir_net::ReadHalf;
use weir_net::memory::{Memory, Share, with_guard};
use weir_net::outbox::{Closed, OutboundFrame, Outbox, outbox};
use weir_net::watchdog::Watched;
use weir_wire::rocketmq::frame::{encode, encode_head};
use weir_wire::rocketmq::{Decoder, Fields, Frame, MAX_FRAME, RequestCode};

pub(super) use self::probe::ServerKind;
use super::{Connector, Limits, Options};
use crate::frames::{FrameReader, ReadError, try_decode};

/// Time allowed for writing forwarded frames after the connection ends. Clients commit their offsets last.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum size of a speculative pull response that is retained. A broker response with several messages is
/// smaller.
const MAX_PREFETCH_BYTES: usize = 512 * 1024;

struct ResponseSlot {
    request_code: i32,
    sender: oneshot::Sender<Frame>,
    /// The response is dropped if it is large or memory is short.
    is_speculative: bool,
}

/// A request that has been sent. Dropping it stops waiting for the response.
pub(super) struct PendingRequest<'a> {
    upstream: &'a Upstream,
    opaque: i32,
    receiver: oneshot::Receiver<Frame>,
}

impl PendingRequest<'_> {
    /// Waits for the response, whose body holds part of the connection's memory budget until it is dropped.
    pub(super) async fn response(mut self, response_timeout: Duration) -> Result<Frame, RequestError> {
        let answered = async {
            tokio::select! {
                biased;
                result = &mut self.receiver => result.map_err(|_sender_dropped| RequestError::ConnectionClosed),
                () = self.upstream.closed.cancelled() => Err(RequestError::ConnectionClosed),
            }
        };
        timeout(response_timeout, answered).await.unwrap_or(Err(RequestError::Timeout))
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.upstream.pending.lock().remove(&self.opaque);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RequestError {
    #[error("the connection is closed")]
    ConnectionClosed,
    #[error("timed out waiting for a response")]
    Timeout,
    #[error("the request is too large")]
    TooLarge,
}

/// The sending half of an upstream connection.
pub(super) struct Upstream {
    pub(super) local: SocketAddr,
    connector: Arc<Connector>,
    outbox: Outbox,
    /// Pending requests by request ID. Locked only briefly.
    pending: Mutex<HashMap<i32, ResponseSlot>>,
    /// Counter for the IDs of weir's own requests.
    next_id: AtomicI32,
    /// Cancelled when the connection ends.
    pub(super) closed: CancellationToken,
}

/// The receiving half of an upstream connection.
pub(super) struct UpstreamReader {
    frames: FrameReader<Watched<ReadHalf>>,
    kind: ServerKind,
    address: String,
    upstream: Arc<Upstream>,
    /// Memory budget for responses to speculative requests.
    prefetch: Share,
}

impl Drop for UpstreamReader {
    fn drop(&mut self) {
        self.upstream.closed.cancel();
        // Dropping the senders wakes the pending requests.
        self.upstream.pending.lock().clear();
    }
}

impl Upstream {
    /// Connects to `host:port`.
    pub(super) async fn connect(
        connector: &Arc<Connector>,
        kind: ServerKind,
        address: &str,
        limits: &Limits,
        memory: &Memory,
    ) -> io::Result<(Arc<Self>, UpstreamReader)> {
        let socket = connector.connect(address).await?;
        let local = socket.local_addr()?;
        let (reader, writer_half) = socket.into_split();
        let (outbox, writer) = outbox(limits.pending_output, limits.idle_timeout);
        let writer = writer.with_stall_detection(memory.clone());
        let closed = CancellationToken::new();
        let upstream = Arc::new(Self {
            local,
            connector: Arc::clone(connector),
            outbox,
            pending: Mutex::default(),
            next_id: AtomicI32::new(0),
            closed: closed.clone(),
        });
        tokio::spawn(async move {
            // However the writer ends, also by a panic, the connection ends with it.
            let _close = closed.clone().drop_guard();
            let drain_deadline = async {
                closed.cancelled().await;
                tokio::time::sleep(DRAIN_TIMEOUT).await;
            };
            tokio::select! {
                _written = writer.run(writer_half) => {}
                () = drain_deadline => {}
            }
        });
        // Accept any frame that a client could decode. The message IDs of a batch can make a header several
        // megabytes long.
        let max_frame = limits.frame.max(MAX_FRAME);
        let decoder = Decoder { max_frame, max_header: max_frame };
        let probed = Arc::clone(&upstream);
        let interval = limits.keep_alive.min(probe::MAX_INTERVAL);
        let reader = Watched::new(reader, interval, move || probed.send_probe(kind));
        let frames = FrameReader::new(reader, decoder, memory.responses.share());
        let upstream_reader = UpstreamReader {
            frames,
            kind,
            address: address.to_owned(),
            upstream: Arc::clone(&upstream),
            prefetch: memory.prefetch.share(),
        };
        Ok((upstream, upstream_reader))
    }

    /// Opens a connection for weir's own requests only. Any other frame from the server is discarded.
    pub(super) async fn connect_dedicated(
        kind: ServerKind,
        address: &str,
        options: &Options,
    ) -> io::Result<DedicatedConnection> {
        let Options { connector, limits, .. } = options;
        // Use separate budgets, because clients that have exhausted theirs depend on this connection.
        let (upstream, mut upstream_reader) =
            Self::connect(connector, kind, address, limits, &limits.memory()).await?;
        let reader = tokio::spawn(async move { while let Ok(Some(_)) = upstream_reader.next().await {} });
        Ok(DedicatedConnection { upstream, _reader: AbortOnDropHandle::new(reader) })
    }

    /// Forwards a client's frame.
    pub(super) async fn forward(&self, frame: impl Into<OutboundFrame>) -> Result<(), Closed> {
        self.outbox.send(frame).await
    }

    /// Sends a request and waits up to `response_timeout` for the response. The request ID must differ from
    /// that of every pending request.
    pub(super) async fn call(
        &self,
        request: &Frame,
        response_timeout: Duration,
    ) -> Result<Frame, RequestError> {
        let sent =
            timeout(response_timeout, self.send(request, false)).await.unwrap_or(Err(RequestError::Timeout));
        sent?.response(response_timeout).await
    }

    /// Sends a request that gets no response.
    pub(super) async fn send_one_way(&self, request: &Frame) -> Result<(), RequestError> {
        self.send(request, false).await.map(drop)
    }

    /// Like [`send`](Self::send), for a request that weir has built or rewritten. It gets weir's ID and signature.
    pub(super) async fn send_own(
        &self,
        request: &mut Frame,
        is_speculative: bool,
    ) -> Result<PendingRequest<'_>, RequestError> {
        request.opaque = self.next_request_id();
        self.connector.sign(request);
        self.send(request, is_speculative).await
    }

    /// Sends a request. The response to a speculative request is dropped if it is large or memory is short, so it never
    /// takes the memory that another response is waiting for.
    async fn send(&self, request: &Frame, is_speculative: bool) -> Result<PendingRequest<'_>, RequestError> {
        let mut head = BytesMut::new();
        encode_head(request, request.body.len(), &mut head).map_err(|_sizes| RequestError::TooLarge)?;
        let (sender, receiver) = oneshot::channel();
        let slot = ResponseSlot { request_code: request.code, sender, is_speculative };
        self.pending.lock().insert(request.opaque, slot);
        let pending_request = PendingRequest { upstream: self, opaque: request.opaque, receiver };
        let frame = OutboundFrame { head: head.freeze(), body: request.body.clone() };
        self.outbox.send(frame).await.map_err(|Closed| RequestError::ConnectionClosed)?;
        Ok(pending_request)
    }

    /// Sends a probe. Nothing waits for its response, so the reader discards that.
    fn send_probe(&self, kind: ServerKind) {
        let mut request = kind.probe(self.next_request_id());
        self.connector.sign(&mut request);
        let mut bytes = BytesMut::new();
        encode(&request, &mut bytes).expect("a probe is small");
        // The outbox may be full. The task ends with the writer at the latest.
        let outbox = self.outbox.clone();
        tokio::spawn(async move { outbox.send(bytes.freeze()).await });
    }

    /// Returns an ID for one of weir's own requests. It is negative, because clients use no negative IDs.
    fn next_request_id(&self) -> i32 {
        !(self.next_id.fetch_add(1, Ordering::Relaxed) & i32::MAX)
    }

    /// Builds and sends one of weir's own requests, and waits up to `response_timeout` for the response.
    pub(super) async fn request(
        &self,
        code: RequestCode,
        fields: Fields,
        body: Bytes,
        response_timeout: Duration,
    ) -> Result<Frame, RequestError> {
        let mut request = Frame { body, ..Frame::request(code, self.next_request_id(), fields) };
        self.connector.sign(&mut request);
        self.call(&request, response_timeout).await
    }
}

/// A connection for weir's own requests, closed on drop.
pub(super) struct DedicatedConnection {
    pub(super) upstream: Arc<Upstream>,
    _reader: AbortOnDropHandle<()>,
}

impl UpstreamReader {
    /// Returns the next frame to forward to the client, with its request ID if it is a response, or `None` at the end
    /// of the stream. Responses to pending requests are routed to their callers.
    pub(super) async fn next(&mut self) -> Result<Option<(Bytes, Option<i32>)>, ReadError> {
        while let Some(raw) = self.frames.next().await.inspect_err(|error| self.report(error))? {
            let Some(mut frame) = try_decode(&raw.bytes).filter(Frame::is_response) else {
                return Ok(Some((raw.into_bytes(), None)));
            };
            let Some(slot) = self.upstream.pending.lock().remove(&frame.opaque) else {
                // A late response to one of weir's own requests must not reach the client.
                if frame.opaque < 0 {
                    continue;
                }
                return Ok(Some((raw.into_bytes(), Some(frame.opaque))));
            };
            if frame.opaque < 0 {
                self.upstream.connector.report_refusal(slot.request_code, &frame);
            }
            let (size, mut reservation) = (raw.bytes.len(), raw.reservation);
            if slot.is_speculative && reservation.is_some() {
                reservation = self.prefetch.try_reserve(size).filter(|_| size <= MAX_PREFETCH_BYTES);
                if reservation.is_none() {
                    continue;
                }
            }
            if let Some(reservation) = reservation {
                frame.body = with_guard(frame.body, reservation);
            }
            // The caller may have stopped waiting.
            let _ = slot.sender.send(frame);
        }
        Ok(None)
    }

    fn report(&self, error: &ReadError) {
        if error.is_timeout() {
            warn!(address = self.address, "closing a connection to a {}: {error}", self.kind.name());
        }
    }
}

#[cfg(test)]
mod tests;
