//! Upstream connection to a name server or broker. It carries both forwarded frames and weir's own requests.
//!
//! It ends when the server leaves a probe unanswered. A client whose requests weir answers could not notice that itself.

mod probe;

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use weir_net::ReadHalf;
use weir_net::memory::{Memory, Share};
use weir_net::outbox::{Closed, OutboundFrame, Outbox, outbox};
use weir_net::watchdog::Watched;
use weir_wire::rocketmq::frame::{encode, encode_head};
use weir_wire::rocketmq::{Decoder, Fields, Frame, MAX_FRAME, RequestCode};

pub(super) use self::probe::ServerKind;
use super::{Connector, Limits, Options};
use crate::frames::{FrameReader, RawFrame, ReadError, SharedReservation, share, try_decode};

/// Time allowed for writing forwarded frames after the connection ends. Clients commit their offsets last.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum size of a speculative pull response that is retained. A broker response with several messages is
/// smaller.
const MAX_PREFETCH_BYTES: usize = 512 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The response is dropped if it is large or memory is short.
    Speculative,
    /// It stores a message, and fails after this time without progress.
    Write(Duration),
    Other,
}

struct ResponseSlot {
    request_code: i32,
    sender: oneshot::Sender<Response>,
    purpose: Purpose,
    sent_at: Instant,
    /// When the server last answered an earlier write, or else `sent_at`.
    moved_at: Instant,
}

/// A response, whose body holds part of the connection's memory budget until it is dropped.
pub(super) struct Response {
    pub(super) frame: Frame,
    pub(super) reservation: SharedReservation,
}

/// A frame for the client. Its bytes hold part of the connection's memory budget until they are dropped.
#[derive(Debug)]
pub(super) struct Relayed {
    pub(super) bytes: Bytes,
    /// Set if it is a response.
    pub(super) request_id: Option<i32>,
    pub(super) reservation: SharedReservation,
}

impl Relayed {
    fn new(raw: RawFrame, request_id: Option<i32>) -> Self {
        let (bytes, reservation) = share(raw.bytes, raw.reservation);
        Self { bytes, request_id, reservation }
    }
}

/// A request that has been sent. Dropping it stops waiting for the response.
pub(super) struct PendingRequest<'a> {
    upstream: &'a Upstream,
    opaque: i32,
    receiver: oneshot::Receiver<Response>,
}

impl PendingRequest<'_> {
    /// Waits up to `response_timeout` for the response.
    pub(super) async fn response(self, response_timeout: Duration) -> Result<Response, RequestError> {
        timeout(response_timeout, self.answered()).await.unwrap_or(Err(RequestError::Timeout))
    }

    async fn answered(mut self) -> Result<Response, RequestError> {
        tokio::select! {
            biased;
            result = &mut self.receiver => result.map_err(|_sender_dropped| RequestError::ConnectionClosed),
            () = self.upstream.closed.cancelled() => Err(RequestError::ConnectionClosed),
        }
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
        Ok(self.exchange(request, response_timeout).await?.frame)
    }

    /// Like [`call`](Self::call), for a caller that copies from the response.
    pub(super) async fn exchange(
        &self,
        request: &Frame,
        response_timeout: Duration,
    ) -> Result<Response, RequestError> {
        let sent = timeout(response_timeout, self.send(request, Purpose::Other)).await;
        let sent = sent.unwrap_or(Err(RequestError::Timeout));
        sent?.response(response_timeout).await
    }

    /// Sends a request that gets no response.
    pub(super) async fn send_one_way(&self, request: &Frame) -> Result<(), RequestError> {
        self.send(request, Purpose::Other).await.map(drop)
    }

    /// Like [`send`](Self::send), for a request that weir has built or rewritten. It gets weir's ID and signature.
    pub(super) async fn send_own(
        &self,
        request: &mut Frame,
        is_speculative: bool,
    ) -> Result<PendingRequest<'_>, RequestError> {
        request.opaque = self.next_request_id();
        self.connector.sign(request);
        self.send(request, if is_speculative { Purpose::Speculative } else { Purpose::Other }).await
    }

    /// Sends a request. The response to a speculative request is dropped if it is large or memory is short, so it never
    /// takes the memory that another response is waiting for.
    async fn send(&self, request: &Frame, purpose: Purpose) -> Result<PendingRequest<'_>, RequestError> {
        let mut head = BytesMut::new();
        encode_head(request, request.body.len(), &mut head).map_err(|_sizes| RequestError::TooLarge)?;
        let (sender, receiver) = oneshot::channel();
        let now = Instant::now();
        let slot = ResponseSlot { request_code: request.code, sender, purpose, sent_at: now, moved_at: now };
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
        self.call(&self.own_request(code, fields, body), response_timeout).await
    }

    /// Like [`request`](Self::request), for a write or a request whose failure would close the connection under a write.
    ///
    /// A write that fails is repeated, so a slow server must not fail it. The timeout therefore starts again with each answer
    /// to an earlier write, and is at least that of any unanswered write. Later writes do not restart it, or a request that
    /// the server has lost would never end.
    pub(super) async fn request_among_writes(
        &self,
        code: RequestCode,
        fields: Fields,
        body: Bytes,
        response_timeout: Duration,
    ) -> Result<Frame, RequestError> {
        let request = self.own_request(code, fields, body);
        let purpose = match code {
            RequestCode::SendMessageV2 => Purpose::Write(response_timeout),
            _ => Purpose::Other,
        };
        let mut exchange = pin!(async { self.send(&request, purpose).await?.answered().await });
        let mut check_at = Instant::now() + response_timeout;
        loop {
            if let Ok(response) = timeout_at(check_at, exchange.as_mut()).await {
                return Ok(response?.frame);
            }
            let now = Instant::now();
            check_at = match self.deadline_of(request.opaque, response_timeout) {
                Some(deadline) if deadline <= now => return Err(RequestError::Timeout),
                Some(deadline) => deadline.min(now + response_timeout),
                // It has just been answered.
                None => now + response_timeout,
            };
        }
    }

    /// Returns when a pending request fails, unless a write makes progress before.
    fn deadline_of(&self, opaque: i32, response_timeout: Duration) -> Option<Instant> {
        let pending = self.pending.lock();
        let write_timeouts = pending.values().filter_map(|slot| match slot.purpose {
            Purpose::Write(write_timeout) => Some(write_timeout),
            Purpose::Speculative | Purpose::Other => None,
        });
        Some(pending.get(&opaque)?.moved_at + write_timeouts.fold(response_timeout, Duration::max))
    }

    /// Removes the slot of a request that has been answered.
    fn take_slot(&self, opaque: i32) -> Option<ResponseSlot> {
        let mut pending = self.pending.lock();
        let answered = pending.remove(&opaque)?;
        if let Purpose::Write(_) = answered.purpose {
            let now = Instant::now();
            for later in pending.values_mut().filter(|slot| slot.sent_at >= answered.sent_at) {
                later.moved_at = now;
            }
        }
        Some(answered)
    }

    fn own_request(&self, code: RequestCode, fields: Fields, body: Bytes) -> Frame {
        let mut request = Frame { body, ..Frame::request(code, self.next_request_id(), fields) };
        self.connector.sign(&mut request);
        request
    }
}

/// A connection for weir's own requests, closed on drop.
pub(super) struct DedicatedConnection {
    pub(super) upstream: Arc<Upstream>,
    _reader: AbortOnDropHandle<()>,
}

impl UpstreamReader {
    /// Returns the next frame to forward to the client, or `None` at the end of the stream. Responses to pending requests
    /// are routed to their callers.
    pub(super) async fn next(&mut self) -> Result<Option<Relayed>, ReadError> {
        while let Some(raw) = self.frames.next().await.inspect_err(|error| self.report(error))? {
            let Some(frame) = try_decode(&raw.bytes).filter(Frame::is_response) else {
                return Ok(Some(Relayed::new(raw, None)));
            };
            let Some(slot) = self.upstream.take_slot(frame.opaque) else {
                // A late response to one of weir's own requests must not reach the client.
                if frame.opaque < 0 {
                    continue;
                }
                return Ok(Some(Relayed::new(raw, Some(frame.opaque))));
            };
            if frame.opaque < 0 {
                self.upstream.connector.report_refusal(slot.request_code, &frame);
            }
            let (size, mut reservation) = (raw.bytes.len(), raw.reservation);
            if slot.purpose == Purpose::Speculative && reservation.is_some() {
                reservation = self.prefetch.try_reserve(size).filter(|_| size <= MAX_PREFETCH_BYTES);
                if reservation.is_none() {
                    continue;
                }
            }
            let (body, reservation) = share(frame.body, reservation);
            // The caller may have stopped waiting.
            let _ = slot.sender.send(Response { frame: Frame { body, ..frame }, reservation });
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
