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

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};
use weir_gateway::memory::{Reservation, Share};
use weir_gateway::outbox::{Closed, Outbox, Outgoing, outbox};
use weir_gateway::rocketmq::frames::{Frames, RawFrame, SMALL_FRAME};
use weir_gateway::rocketmq::large::{self, Large};
use weir_wire::rocketmq::frame::{DecodeError, encode_head};
use weir_wire::rocketmq::header::Header;
use weir_wire::rocketmq::message::MAX_BODY;
use weir_wire::rocketmq::{Fields, Frame, Language, Limits, RequestCode, ResponseCode};

use super::Service;
use super::errors::{Fault, Refused};

/// Memory reserved for one read from the store: the largest message plus smaller ones before it.
const READ_BYTES: usize = MAX_BODY + 512 * 1024;

/// Maximum length in bytes of a response remark. Remarks quote the request, which may be large.
const MAX_REMARK: usize = 4 * 1024;

/// Allowance for the frame header on top of the maximum message size.
const FRAME_PADDING: usize = 256 * 1024;

/// Idle timeout as a multiple of `limits.keep-alive`: two minutes by default, as in RocketMQ. Only complete
/// frames count as activity, and clients send one every 30 seconds.
const IDLE_KEEP_ALIVES: u32 = 4;

/// How long a connection is still read during shutdown, so that in-flight pulls get an error. A 4.2.0 client
/// waits 30 seconds for a response, even on a closed connection.
const STOP_GRACE: Duration = Duration::from_millis(250);

/// Timeout for a request that weir sends to a client.
pub(super) const ANSWERED: Duration = Duration::from_secs(3);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// The reason why a connection ends.
#[derive(Debug, thiserror::Error)]
enum Ended {
    /// The peer disconnected.
    #[error(transparent)]
    Gone(#[from] Closed),
    /// The socket failed.
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    /// The peer violated the protocol.
    #[error("{0}")]
    Violation(String),
}

impl From<large::Ended> for Ended {
    fn from(ended: large::Ended) -> Self {
        match ended {
            large::Ended::Socket(error) => Self::Socket(error),
            large::Ended::Violation(_) | large::Ended::Stalled => Self::Violation(ended.to_string()),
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
    pub(super) waiting: Arc<Semaphore>,
    /// One permit per byte that is sent but not yet durable.
    pub(super) publishing: Arc<Semaphore>,
    /// When the peer connected.
    pub(super) connected: std::time::Instant,
    /// The client version from the last heartbeat.
    pub(super) version: AtomicI32,
    /// The client's language from the last heartbeat.
    pub(super) language: Mutex<Language>,
    /// Cancelled when the connection ends, to wake pending requests.
    pub(super) closed: CancellationToken,
    next_opaque: AtomicI32,
    /// Pending requests to the client, by request ID.
    asked: Mutex<HashMap<i32, oneshot::Sender<Frame>>>,
    /// End of the backoff after the client did not answer a subscription query. Locked during a query.
    pub(super) silent_until: tokio::sync::Mutex<Option<Instant>>,
}

/// The response to a request.
#[derive(Debug)]
pub(super) struct Answer {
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
    pub(super) working: Option<OwnedSemaphorePermit>,
    /// Replaces `request` while a pull waits for messages.
    pub(super) waiting: Option<OwnedSemaphorePermit>,
    /// The reservation for the request's frame.
    pub(super) frame: Option<Reservation>,
}

impl Answer {
    /// Returns an empty success response.
    pub(super) fn done() -> Self {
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
        Self { fields: header.write(), ..Self::done() }
    }

    /// Returns a success response with this JSON body.
    pub(super) fn json(body: &serde_json::Value) -> Self {
        Self::body(body.to_string().into_bytes())
    }

    /// Returns a success response with this body.
    pub(super) fn body(body: Vec<u8>) -> Self {
        Self { body: body.into(), ..Self::done() }
    }
}

impl From<Refused> for Answer {
    fn from(refused: Refused) -> Self {
        let remark = refused.remark[..refused.remark.floor_char_boundary(MAX_REMARK)].to_owned();
        Self { code: refused.code, remark: Some(remark), ..Self::done() }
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
    let mut writing = tokio::spawn(writer.yielding(service.memory.clone()).run(writer_half));
    let peer = Arc::new(Peer {
        id: NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed),
        service: Arc::clone(service),
        local,
        remote,
        outbox,
        responses: service.memory.responses.share(),
        lists: service.memory.responses.share(),
        waiting: Arc::new(Semaphore::new(limits.handles_per_connection.min(Semaphore::MAX_PERMITS))),
        publishing: Arc::new(Semaphore::new(limits.pending_publish.bytes().clamp(1, Semaphore::MAX_PERMITS))),
        closed: CancellationToken::new(),
        connected: std::time::Instant::now(),
        version: AtomicI32::new(0),
        language: Mutex::default(),
        next_opaque: AtomicI32::new(1),
        asked: Mutex::default(),
        silent_until: tokio::sync::Mutex::default(),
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
        Err(Ended::Gone(_) | Ended::Socket(_)) => debug!("the peer disconnected"),
        Err(Ended::Violation(reason)) => {
            service.metrics.rocketmq_protocol_errors.inc();
            info!(%reason, "closing the connection");
        }
    }
    peer.closed.cancel();
    peer.leave();
    service.filters.gone(peer.id);
    requests.close();
    if written {
        return;
    }
    // Finish in-flight requests, unless the peer violated the protocol.
    let violated = matches!(ended, Err(Ended::Violation(_)));
    let patience = if violated { Duration::ZERO } else { limits.drain_timeout / 2 };
    let abort = writing.abort_handle();
    let finish = async {
        requests.wait().await;
        drop(peer);
        writing.await
    };
    if timeout(patience, finish).await.is_err() {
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
    pub(super) async fn reserve_read(&self) -> Result<Reservation, Refused> {
        tokio::select! {
            biased;
            reservation = self.responses.reserve(READ_BYTES) => Ok(reservation),
            () = self.closed.cancelled() => Err(Refused::internal(&Closed)),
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
    ) -> Result<(), Ended> {
        let limits = &self.service.limits;
        let frame = limits.max_message_size.bytes().saturating_add(FRAME_PADDING);
        let memory = self.service.memory.requests.share();
        let mut frames = Frames::new(socket, Limits { frame, ..Limits::default() }, memory);
        // One permit per request in progress.
        let working = Arc::new(Semaphore::new(limits.pending_requests));
        let silent = |_elapsed| Ended::Violation(format!("no complete frame received for {idle:?}"));
        let mut has_asked = false;
        loop {
            let RawFrame { bytes, reservation } = match timeout(idle, frames.next()).await.map_err(silent)? {
                Ok(Some(raw)) => raw,
                Ok(None) => return Ok(()),
                Err(large::Ended::Violation(DecodeError::FrameTooLarge { .. })) if has_asked => {
                    timeout(idle, self.read_large(&mut frames, requests)).await.map_err(silent)??;
                    continue;
                }
                Err(ended) => return Err(ended.into()),
            };
            let frame = frames.decoder().read(bytes).map_err(large::Ended::from)?;
            if frame.is_response() {
                match self.asked.lock().remove(&frame.opaque) {
                    // The requester may have stopped waiting.
                    Some(asked) => drop(asked.send(frame)),
                    None => debug!(opaque = frame.opaque, "received a response to no pending request"),
                }
                continue;
            }
            has_asked = true;
            let permit = Arc::clone(&working).acquire_owned().await.map_err(|_never_closed| Closed)?;
            let permits = Permits { working: Some(permit), waiting: None, frame: reservation };
            self.start(frame, permits, requests).await;
        }
    }

    /// Handles a request that exceeds the frame size limit.
    async fn read_large(self: &Arc<Self>, frames: &mut Frames, requests: &TaskTracker) -> Result<(), Ended> {
        let service = &self.service;
        match frames.large(service.largest_filter, &service.large).await? {
            Large::Filter(frame, place) => {
                let peer = Arc::clone(self);
                requests.spawn(async move {
                    let answer = peer.register_class(&frame).await;
                    peer.answer(&frame, answer, None).await;
                    drop(place);
                });
            }
            Large::Refused(request, remark) => {
                self.answer(&request, Err(Refused::new(Fault::Message, remark)), None).await;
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
                    let answer = match sending {
                        Ok(sending) => sending.await,
                        Err(refused) => Err(refused),
                    };
                    peer.answer(&frame, answer, Some(permits)).await;
                })
            }
            Some(RequestCode::PullMessage | RequestCode::LitePullMessage) => {
                // A waiting pull releases its request permit, so it must not retain the rest of the frame.
                let fields = std::mem::take(&mut frame.fields);
                (frame.body, frame.remark) = (Bytes::new(), None);
                requests.spawn(async move {
                    let answer = peer.pull(fields, frame.version, &mut permits).await;
                    peer.answer(&frame, answer, Some(permits)).await;
                })
            }
            code => requests.spawn(async move {
                let answer = match code {
                    Some(code) => peer.handle(code, &frame).await,
                    None => Err(Refused::not_served(frame.code)),
                };
                peer.answer(&frame, answer, Some(permits)).await;
            }),
        };
    }

    /// Reserves `bytes` of the connection's limit on data that is not yet durable, waiting if necessary.
    /// Dropping the permit releases them.
    pub(super) async fn publish(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Closed> {
        let most = self.service.limits.pending_publish.bytes().max(1);
        let bytes = u32::try_from(bytes.clamp(1, most)).unwrap_or(u32::MAX);
        let held = Arc::clone(&self.publishing).acquire_many_owned(bytes).await;
        held.map_err(|_never_closed| Closed)
    }

    async fn handle(self: &Arc<Self>, code: RequestCode, frame: &Frame) -> Result<Answer, Refused> {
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
            RequestCode::DeleteTopicInNameServer => Ok(Answer::done()),
            // Admin tools send this when they delete a topic. There is nothing to delete, because weir
            // rejects KV configuration.
            RequestCode::DeleteKvConfig => Ok(Answer::done()),
            RequestCode::GetConsumerListByGroup => self.members(frame),
            RequestCode::CheckClientConfig => self.check_client(frame),
            RequestCode::LockBatchMq => self.lock(frame),
            RequestCode::UnlockBatchMq => self.unlock(frame),
            RequestCode::QueryConsumerOffset => self.consumer_offset(frame),
            RequestCode::UpdateConsumerOffset => self.commit(frame),
            RequestCode::ViewMessageById => self.view(frame).await,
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
            other => Err(Refused::not_served(other.number())),
        }
    }

    async fn answer(&self, request: &Frame, result: Result<Answer, Refused>, mut permits: Option<Permits>) {
        let response = result.and_then(|response| self.within_budget(response)).unwrap_or_else(|refused| {
            debug!(request = request.code, code = ?refused.code, remark = refused.remark, "request rejected");
            refused.into()
        });
        if request.is_one_way() {
            return;
        }
        let Answer { code, remark, fields, body, reservation } = response;
        let frame = Frame { fields, ..request.response(code, remark) };
        // The request's reservation covers a header that grows with the request, such as the IDs of a batch.
        let of_request = permits.as_mut().and_then(|permits| permits.frame.take());
        // If the client has disconnected, the response is not needed.
        let _gone = self.send_frame(&frame, body, [of_request, reservation]).await;
    }

    /// Adjusts a response's reservation to its body. Fails if the body is large and no memory is available.
    fn within_budget(&self, mut answer: Answer) -> Result<Answer, Refused> {
        let size = answer.body.len();
        match &mut answer.reservation {
            Some(reservation) => reservation.shrink(size),
            None if size < SMALL_FRAME => {}
            None => {
                let busy = || {
                    let remark = format!(
                        "not enough memory for a response of {size} bytes \
                             (limits.pending-deliveries, limits.all-deliveries); try again"
                    );
                    Refused::new(Fault::TooMany, remark)
                };
                answer.reservation = Some(self.lists.try_reserve(size).ok_or_else(busy)?);
            }
        }
        Ok(answer)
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
            let refused = Refused::new(Fault::Request, error.to_string());
            let refused = Frame {
                code: refused.code.number(),
                remark: Some(refused.remark),
                fields: Fields::new(),
                ..frame.clone()
            };
            // An error message always fits.
            let _written = encode_head(&refused, 0, &mut head);
            return self.outbox.send(head.freeze()).await;
        }
        self.outbox.deliver(Outgoing { head: head.freeze(), body }, reservations).await
    }

    /// Sends a request to the client and waits up to [`CLIENT_REQUEST_TIMEOUT`] for the response. Not every
    /// client supports every request.
    pub(super) async fn ask(&self, code: RequestCode, header: &impl Header) -> Option<Frame> {
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        let (asked, answer) = oneshot::channel();
        self.asked.lock().insert(opaque, asked);
        let question = Frame::request(code, opaque, header.write());
        let asking = async {
            self.send_frame(&question, Bytes::new(), [None, None]).await.ok()?;
            answer.await.ok()
        };
        let response = tokio::select! {
            result = timeout(ANSWERED, asking) => result.ok().flatten(),
            () = self.closed.cancelled() => None,
        };
        self.asked.lock().remove(&opaque);
        response
    }

    /// Sends a one-way request to the client without waiting. It is queued in the background, and dropped if
    /// the client disconnects.
    pub(super) fn tell(self: &Arc<Self>, code: RequestCode, header: &impl Header) {
        self.tell_with(code, header, Bytes::new());
    }

    /// Like [`notify`](Self::notify), with a body.
    pub(super) fn tell_with(self: &Arc<Self>, code: RequestCode, header: &impl Header, body: Bytes) {
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        let frame = Frame::one_way(code, opaque, header.write());
        let peer = Arc::clone(self);
        tokio::spawn(async move {
            let closed = peer.closed.clone();
            tokio::select! {
                _told = peer.send_frame(&frame, body, [None, None]) => {}
                () = closed.cancelled() => {}
            }
        });
    }
}
