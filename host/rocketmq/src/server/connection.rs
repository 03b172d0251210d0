//! RocketMQ connection: reads frames, starts a task for each request, and sends the responses as they
//! complete.
//!
//! Responses may be sent in any order, since the client matches them by request ID. Only sent messages are
//! appended to their queue in arrival order.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use crate::frames::{FrameReader, RawFrame, SMALL_FRAME};
use crate::oversized_request::{self, OversizedRequest};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};
use weir_net::memory::{Reservation, Share};
use weir_net::outbox::{Closed, OutboundFrame, Outbox, outbox};
use weir_wire::rocketmq::frame::{DecodeError, encode_head};
use weir_wire::rocketmq::header::Header;
use weir_wire::rocketmq::message::MAX_BODY;
use weir_wire::rocketmq::{Fields, Frame, Language, Limits, RequestCode, ResponseCode};

use super::Service;
use super::errors::{ErrorKind, RequestError};

/// Memory reserved for one read from the store: the largest message plus smaller ones before it.
const READ_BYTES: usize = MAX_BODY + 512 * 1024;

/// Maximum length in bytes of a response remark. Remarks quote the request, which may be large.
const MAX_REMARK_BYTES: usize = 4 * 1024;

/// Allowance for the frame header on top of the maximum message size.
const FRAME_PADDING: usize = 256 * 1024;

/// Idle timeout as a multiple of `limits.keep-alive`: two minutes by default, as in RocketMQ. Only complete
/// frames count as activity, and clients send one every 30 seconds.
const IDLE_KEEP_ALIVES: u32 = 4;

/// How long a connection is still read during shutdown, so that in-flight pulls get an error. A 4.2.0 client
/// waits 30 seconds for a response, even on a closed connection.
const STOP_GRACE: Duration = Duration::from_millis(250);

/// Timeout for a request that weir sends to a client.
pub(super) const CLIENT_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// The reason why a connection ends.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    /// The peer disconnected.
    #[error(transparent)]
    Disconnected(#[from] Closed),
    /// The socket failed.
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    /// The peer violated the protocol.
    #[error("{0}")]
    Violation(String),
}

impl From<oversized_request::ReadError> for ConnectionError {
    fn from(ended: oversized_request::ReadError) -> Self {
        match ended {
            oversized_request::ReadError::Socket(error) => Self::Socket(error),
            oversized_request::ReadError::Violation(_) | oversized_request::ReadError::Stalled => {
                Self::Violation(ended.to_string())
            }
        }
    }
}

/// State shared by the requests of one connection. Groups hold it to notify their members of changes.
pub(super) struct Peer {
    /// Unique connection ID.
    pub(super) id: u64,
    pub(super) service: Arc<Service>,
    /// The local address that the peer connected to.
    pub(super) local: SocketAddr,
    /// The peer's address.
    pub(super) remote: SocketAddr,
    /// Each queued frame holds the reservations of its request and its body until it is written.
    outbox: Outbox<[Option<Reservation>; 2]>,
    /// Memory budget for stored messages and the responses built from them.
    responses: Share,
    /// Memory budget for other large responses, which must not compete with the connection's own pulls.
    lists: Share,
    /// One permit per long-polling pull.
    pub(super) long_poll_permits: Arc<Semaphore>,
    /// One permit per byte that is sent but not yet durable.
    pub(super) publish_permits: Arc<Semaphore>,
    /// When the peer connected.
    pub(super) connected_at: std::time::Instant,
    /// The client version from the last heartbeat.
    pub(super) version: AtomicI32,
    /// The client's language from the last heartbeat.
    pub(super) language: Mutex<Language>,
    /// Cancelled when the connection ends, to wake pending requests.
    pub(super) closed: CancellationToken,
    next_opaque: AtomicI32,
    /// Pending requests to the client, by request ID.
    pending_requests: Mutex<HashMap<i32, oneshot::Sender<Frame>>>,
    /// End of the backoff after the client did not answer a subscription query. Locked during a query.
    pub(super) query_backoff_until: tokio::sync::Mutex<Option<Instant>>,
}

/// The response to a request.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) code: ResponseCode,
    pub(super) remark: Option<String>,
    pub(super) fields: Fields,
    pub(super) body: Bytes,
    /// The reservation for `body`, if it was made in advance.
    pub(super) reservation: Option<Reservation>,
}

/// The resources that a request holds until its response is queued. This applies backpressure to a client
/// that does not read.
pub(super) struct Permits {
    /// A permit of `limits.pending-requests`.
    pub(super) request: Option<OwnedSemaphorePermit>,
    /// Replaces `request` while a pull waits for messages.
    pub(super) long_poll: Option<OwnedSemaphorePermit>,
    /// The reservation for the request's frame.
    pub(super) frame: Option<Reservation>,
}

impl Response {
    /// Returns an empty success response.
    pub(super) fn success() -> Self {
        Self {
            code: ResponseCode::Success,
            remark: None,
            fields: Fields::new(),
            body: Bytes::new(),
            reservation: None,
        }
    }

    /// Returns a success response with this header.
    pub(super) fn header(header: &impl Header) -> Self {
        Self { fields: header.write(), ..Self::success() }
    }

    /// Returns a success response with this JSON body.
    pub(super) fn json(body: &serde_json::Value) -> Self {
        Self::body(body.to_string().into_bytes())
    }

    /// Returns a success response with this body.
    pub(super) fn body(body: Vec<u8>) -> Self {
        Self { body: body.into(), ..Self::success() }
    }
}

impl From<RequestError> for Response {
    fn from(rejection: RequestError) -> Self {
        let remark = rejection.remark[..rejection.remark.floor_char_boundary(MAX_REMARK_BYTES)].to_owned();
        Self { code: rejection.code, remark: Some(remark), ..Self::success() }
    }
}

/// Serves a connection until it ends.
pub(super) async fn run(
    socket: TcpStream,
    remote: SocketAddr,
    service: &Arc<Service>,
    stop: CancellationToken,
) {
    // Responses are small and latency-sensitive, so disable Nagle's algorithm.
    let local = match socket.set_nodelay(true).and_then(|()| socket.local_addr()) {
        Ok(local) => local,
        Err(error) => return debug!(%error, "the connection closed before it could be served"),
    };
    let limits = &service.limits;
    let idle = limits.keep_alive.saturating_mul(IDLE_KEEP_ALIVES);
    let (reader, writer_half) = socket.into_split();
    let (outbox, writer) = outbox(limits.pending_output.bytes(), idle);
    let mut writing = tokio::spawn(writer.with_stall_detection(service.memory.clone()).run(writer_half));
    let peer = Arc::new(Peer {
        id: NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed),
        service: Arc::clone(service),
        local,
        remote,
        outbox,
        responses: service.memory.responses.share(),
        lists: service.memory.responses.share(),
        long_poll_permits: Arc::new(Semaphore::new(
            limits.handles_per_connection.min(Semaphore::MAX_PERMITS),
        )),
        publish_permits: Arc::new(Semaphore::new(
            limits.pending_publish.bytes().clamp(1, Semaphore::MAX_PERMITS),
        )),
        closed: CancellationToken::new(),
        connected_at: std::time::Instant::now(),
        version: AtomicI32::new(0),
        language: Mutex::default(),
        next_opaque: AtomicI32::new(1),
        pending_requests: Mutex::default(),
        query_backoff_until: tokio::sync::Mutex::default(),
    });
    let requests = TaskTracker::new();
    let stopped = async {
        stop.cancelled().await;
        peer.closed.cancel();
        tokio::time::sleep(STOP_GRACE).await;
    };
    let mut written = false;
    let ended = tokio::select! {
        biased;
        _ended = &mut writing => { written = true; Ok(()) }
        () = stopped => Ok(()),
        ended = peer.read(reader, idle, &requests) => ended,
    };
    match &ended {
        Ok(()) => debug!("closed"),
        Err(ConnectionError::Disconnected(_) | ConnectionError::Socket(_)) => debug!("the peer disconnected"),
        Err(ConnectionError::Violation(reason)) => {
            service.metrics.rocketmq.protocol_errors.inc();
            info!(%reason, "closing the connection");
        }
    }
    peer.closed.cancel();
    peer.leave();
    service.filters.remove_member(peer.id);
    requests.close();
    if written {
        return;
    }
    // Finish in-flight requests, unless the peer violated the protocol.
    let violated = matches!(ended, Err(ConnectionError::Violation(_)));
    let drain_timeout = if violated { Duration::ZERO } else { limits.drain_timeout / 2 };
    let abort = writing.abort_handle();
    let finish = async {
        requests.wait().await;
        drop(peer);
        writing.await
    };
    if timeout(drain_timeout, finish).await.is_err() {
        abort.abort();
    }
}

impl Peer {
    /// Returns the broker's address as this peer sees it.
    pub(super) fn store_host(&self) -> SocketAddr {
        SocketAddr::new(self.local.ip().to_canonical(), self.service.port)
    }

    /// Reserves the memory for one read from the store, waiting if necessary. The caller must not already
    /// hold a part of that budget.
    pub(super) async fn reserve_read(&self) -> Result<Reservation, RequestError> {
        tokio::select! {
            biased;
            reservation = self.responses.reserve(READ_BYTES) => Ok(reservation),
            () = self.closed.cancelled() => Err(RequestError::internal(&Closed)),
        }
    }

    /// Like [`reserve_read`](Self::reserve_read), but does not wait.
    pub(super) fn try_reserve_read(&self) -> Option<Reservation> {
        self.responses.try_reserve(READ_BYTES)
    }

    async fn read(
        self: &Arc<Self>,
        socket: OwnedReadHalf,
        idle: Duration,
        requests: &TaskTracker,
    ) -> Result<(), ConnectionError> {
        let limits = &self.service.limits;
        let frame = limits.max_message_size.bytes().saturating_add(FRAME_PADDING);
        let memory = self.service.memory.requests.share();
        let mut frames = FrameReader::new(socket, Limits { frame, ..Limits::default() }, memory);
        // One permit per request in progress.
        let request_permits = Arc::new(Semaphore::new(limits.pending_requests));
        let idle_error =
            |_elapsed| ConnectionError::Violation(format!("no complete frame received for {idle:?}"));
        let mut has_valid_request = false;
        loop {
            let RawFrame { bytes, reservation } = match timeout(idle, frames.next())
                .await
                .map_err(idle_error)?
            {
                Ok(Some(raw)) => raw,
                Ok(None) => return Ok(()),
                Err(oversized_request::ReadError::Violation(DecodeError::FrameTooLarge { .. }))
                    if has_valid_request =>
                {
                    timeout(idle, self.read_oversized(&mut frames, requests)).await.map_err(idle_error)??;
                    continue;
                }
                Err(ended) => return Err(ended.into()),
            };
            let frame = frames.decoder().read(bytes).map_err(oversized_request::ReadError::from)?;
            if frame.is_response() {
                match self.pending_requests.lock().remove(&frame.opaque) {
                    // The requester may have stopped waiting.
                    Some(sender) => drop(sender.send(frame)),
                    None => debug!(opaque = frame.opaque, "received a response to no pending request"),
                }
                continue;
            }
            has_valid_request = true;
            let permit =
                Arc::clone(&request_permits).acquire_owned().await.map_err(|_never_closed| Closed)?;
            let permits = Permits { request: Some(permit), long_poll: None, frame: reservation };
            self.start(frame, permits, requests).await;
        }
    }

    /// Handles a request that exceeds the frame size limit.
    async fn read_oversized(
        self: &Arc<Self>,
        frames: &mut FrameReader,
        requests: &TaskTracker,
    ) -> Result<(), ConnectionError> {
        let service = &self.service;
        match frames.read_oversized(service.max_filter_size, &service.oversized_permits).await? {
            OversizedRequest::Filter(frame, permit) => {
                let peer = Arc::clone(self);
                requests.spawn(async move {
                    let result = peer.register_class(&frame).await;
                    peer.respond(&frame, result, None).await;
                    drop(permit);
                });
            }
            OversizedRequest::Rejected(request, remark) => {
                self.respond(&request, Err(RequestError::new(ErrorKind::InvalidMessage, remark)), None).await;
            }
        }
        Ok(())
    }

    /// Starts the handler for a request. Sent messages are appended to their queue before this returns.
    async fn start(self: &Arc<Self>, mut frame: Frame, mut permits: Permits, requests: &TaskTracker) {
        let peer = Arc::clone(self);
        match RequestCode::of(frame.code) {
            Some(
                send
                @ (RequestCode::SendMessage | RequestCode::SendMessageV2 | RequestCode::SendBatchMessage),
            ) => {
                let sending = self.send(send, &frame).await;
                frame.body = Bytes::new();
                requests.spawn(async move {
                    let result = match sending {
                        Ok(sending) => sending.await,
                        Err(rejection) => Err(rejection),
                    };
                    peer.respond(&frame, result, Some(permits)).await;
                })
            }
            Some(RequestCode::PullMessage | RequestCode::LitePullMessage) => {
                // A waiting pull releases its request permit, so it must not retain the rest of the frame.
                let fields = std::mem::take(&mut frame.fields);
                (frame.body, frame.remark) = (Bytes::new(), None);
                requests.spawn(async move {
                    let result = peer.pull(fields, frame.version, &mut permits).await;
                    peer.respond(&frame, result, Some(permits)).await;
                })
            }
            code => requests.spawn(async move {
                let result = match code {
                    Some(code) => peer.handle(code, &frame).await,
                    None => Err(RequestError::unsupported(frame.code)),
                };
                peer.respond(&frame, result, Some(permits)).await;
            }),
        };
    }

    /// Reserves `bytes` of the connection's limit on data that is not yet durable, waiting if necessary.
    /// Dropping the permit releases them.
    pub(super) async fn reserve_publish(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Closed> {
        let limit = self.service.limits.pending_publish.bytes().max(1);
        let bytes = u32::try_from(bytes.clamp(1, limit)).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.publish_permits).acquire_many_owned(bytes).await;
        permit.map_err(|_never_closed| Closed)
    }

    async fn handle(self: &Arc<Self>, code: RequestCode, frame: &Frame) -> Result<Response, RequestError> {
        match code {
            RequestCode::GetRouteInfoByTopic => self.route(frame),
            RequestCode::GetBrokerClusterInfo => Ok(self.cluster(frame)),
            RequestCode::GetAllTopicListFromNameServer => Ok(self.topics()),
            RequestCode::UpdateAndCreateTopic => self.create_topic(frame).await,
            RequestCode::HeartBeat => self.heartbeat(frame).await,
            RequestCode::UnregisterClient => self.unregister(frame).await,
            RequestCode::RegisterMessageFilterClass => self.register_class(frame).await,
            RequestCode::ConsumerSendMsgBack => self.send_back(frame).await,
            RequestCode::DeleteTopicInBroker => self.delete_topic(frame).await,
            // Deleting the topic in the broker already removed it from the name server.
            RequestCode::DeleteTopicInNameServer => Ok(Response::success()),
            // Admin tools send this when they delete a topic. There is nothing to delete, because weir
            // rejects KV configuration.
            RequestCode::DeleteKvConfig => Ok(Response::success()),
            RequestCode::GetConsumerListByGroup => self.members(frame),
            RequestCode::CheckClientConfig => self.check_client(frame),
            RequestCode::LockBatchMq => self.lock(frame),
            RequestCode::UnlockBatchMq => self.unlock(frame),
            RequestCode::QueryConsumerOffset => self.consumer_offset(frame),
            RequestCode::UpdateConsumerOffset => self.commit(frame),
            RequestCode::ViewMessageById => self.view_message(frame).await,
            RequestCode::QueryMessage => self.query(frame).await,
            RequestCode::GetMaxOffset => self.max_offset(frame),
            RequestCode::GetMinOffset => self.min_offset(frame),
            RequestCode::SearchOffsetByTimestamp => self.offset_at(frame).await,
            RequestCode::GetEarliestMsgStoreTime => self.earliest_time(frame).await,
            RequestCode::GetBrokerRuntimeInfo => Ok(self.runtime_info()),
            RequestCode::QueryTopicConsumeByWho => self.groups_of(frame),
            RequestCode::GetTopicStatsInfo => self.topic_stats(frame).await,
            RequestCode::GetTopicConfig => self.topic_config(frame),
            RequestCode::GetConsumeStats => self.consume_stats(frame).await,
            RequestCode::GetConsumerRunningInfo => self.running_info(frame).await,
            RequestCode::GetConsumerConnectionList => self.connections(frame),
            RequestCode::InvokeBrokerToResetOffset => self.reset_offsets(frame).await,
            RequestCode::DeleteSubscriptionGroup => self.delete_group(frame).await,
            RequestCode::GetAllTopicConfig => Ok(self.all_topic_configs()),
            RequestCode::GetTopicsByCluster => self.topics_of_cluster(frame),
            RequestCode::GetSystemTopicListFromNameServer | RequestCode::GetSystemTopicListFromBroker => {
                Ok(self.system_topics())
            }
            RequestCode::GetAllSubscriptionGroupConfig => Ok(self.all_group_configs()),
            RequestCode::GetSubscriptionGroupConfig => Self::group_config(frame),
            RequestCode::QueryTopicsByConsumer => self.topics_of_group(frame),
            RequestCode::QuerySubscriptionByConsumer => self.subscription_of_group(frame),
            RequestCode::GetProducerConnectionList => self.producer_connections(frame),
            RequestCode::GetAllProducerInfo => Ok(self.all_producers()),
            RequestCode::ViewBrokerStatsData => self.traffic_stats(frame),
            other => Err(RequestError::unsupported(other.number())),
        }
    }

    async fn respond(
        &self,
        request: &Frame,
        result: Result<Response, RequestError>,
        mut permits: Option<Permits>,
    ) {
        let response = result.and_then(|response| self.within_budget(response)).unwrap_or_else(|rejection| {
            debug!(request = request.code, code = ?rejection.code, remark = rejection.remark, "request rejected");
            rejection.into()
        });
        if request.is_one_way() {
            return;
        }
        let Response { code, remark, fields, body, reservation } = response;
        let frame = Frame { fields, ..request.response(code, remark) };
        // The request's reservation covers a header that grows with the request, such as the IDs of a batch.
        let request_reservation = permits.as_mut().and_then(|permits| permits.frame.take());
        // If the client has disconnected, the response is not needed.
        let _closed = self.send_frame(&frame, body, [request_reservation, reservation]).await;
    }

    /// Adjusts a response's reservation to its body. Fails if the body is large and no memory is available.
    fn within_budget(&self, mut response: Response) -> Result<Response, RequestError> {
        let size = response.body.len();
        match &mut response.reservation {
            Some(reservation) => reservation.shrink(size),
            None if size < SMALL_FRAME => {}
            None => {
                let busy = || {
                    let remark = format!(
                        "not enough memory for a response of {size} bytes \
                             (limits.pending-deliveries, limits.all-deliveries); try again"
                    );
                    RequestError::new(ErrorKind::Busy, remark)
                };
                response.reservation = Some(self.lists.try_reserve(size).ok_or_else(busy)?);
            }
        }
        Ok(response)
    }

    async fn send_frame(
        &self,
        frame: &Frame,
        body: Bytes,
        reservations: [Option<Reservation>; 2],
    ) -> Result<(), Closed> {
        let mut head = BytesMut::new();
        if let Err(error) = encode_head(frame, body.len(), &mut head) {
            info!(%error, "the response is too large");
            let rejection = RequestError::new(ErrorKind::InvalidRequest, error.to_string());
            let rejection = Frame {
                code: rejection.code.number(),
                remark: Some(rejection.remark),
                fields: Fields::new(),
                ..frame.clone()
            };
            // An error message always fits.
            let _written = encode_head(&rejection, 0, &mut head);
            return self.outbox.send(head.freeze()).await;
        }
        self.outbox.deliver(OutboundFrame { head: head.freeze(), body }, reservations).await
    }

    /// Sends a request to the client and waits up to [`CLIENT_REQUEST_TIMEOUT`] for the response. Not every
    /// client supports every request.
    pub(super) async fn call(&self, code: RequestCode, header: &impl Header) -> Option<Frame> {
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        self.pending_requests.lock().insert(opaque, sender);
        let request = Frame::request(code, opaque, header.write());
        let exchange = async {
            self.send_frame(&request, Bytes::new(), [None, None]).await.ok()?;
            receiver.await.ok()
        };
        let response = tokio::select! {
            result = timeout(CLIENT_REQUEST_TIMEOUT, exchange) => result.ok().flatten(),
            () = self.closed.cancelled() => None,
        };
        self.pending_requests.lock().remove(&opaque);
        response
    }

    /// Sends a one-way request to the client without waiting. It is queued in the background, and dropped if
    /// the client disconnects.
    pub(super) fn notify(self: &Arc<Self>, code: RequestCode, header: &impl Header) {
        self.notify_with_body(code, header, Bytes::new());
    }

    /// Like [`notify`](Self::notify), with a body.
    pub(super) fn notify_with_body(self: &Arc<Self>, code: RequestCode, header: &impl Header, body: Bytes) {
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        let frame = Frame::one_way(code, opaque, header.write());
        let peer = Arc::clone(self);
        tokio::spawn(async move {
            let closed = peer.closed.clone();
            tokio::select! {
                _sent = peer.send_frame(&frame, body, [None, None]) => {}
                () = closed.cancelled() => {}
            }
        });
    }
}
