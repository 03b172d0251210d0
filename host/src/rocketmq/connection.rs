//! One connection: it reads frames, starts what each asks for, and sends answers as they come.
//!
//! Requests are answered in any order; a client knows them by their number. Only messages that are sent are
//! put into their queue in the order in which they came.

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

/// The memory that is reserved for one read of the store: the largest message, and smaller ones before it.
const READ_BYTES: usize = MAX_BODY + 512 * 1024;

/// The longest remark of a response, in bytes. Remarks quote the request, which may be large.
const MAX_REMARK: usize = 4 * 1024;

/// What a frame may have beyond the largest message: its header.
const FRAME_PADDING: usize = 256 * 1024;

/// A connection from which no whole frame came for so many times `limits.keep-alive` is closed: two minutes,
/// unless it is configured otherwise, as in RocketMQ. Clients send something every thirty seconds.
const IDLE_KEEP_ALIVES: u32 = 4;

/// How long a connection is still read after a stop, so that pulls on their way are refused. A 4.2.0 client waits thirty
/// seconds for a response, even if the connection is closed.
const STOP_GRACE: Duration = Duration::from_millis(250);

/// How long a peer may take to answer what it is asked.
pub(super) const ANSWERED: Duration = Duration::from_secs(3);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// Why a connection ends.
#[derive(Debug, thiserror::Error)]
enum Ended {
    /// The peer is gone.
    #[error(transparent)]
    Gone(#[from] Closed),
    /// The socket failed.
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    /// The peer does not keep to the protocol.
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

/// What the requests of one connection share. Groups keep it to tell their members what changed.
pub(super) struct Peer {
    /// A number of its own.
    pub(super) id: u64,
    pub(super) service: Arc<Service>,
    /// The address at which the peer reached us.
    pub(super) local: SocketAddr,
    /// The peer's own.
    pub(super) remote: SocketAddr,
    /// A frame keeps the reservations of its request and its body until it is written.
    outbox: Outbox<[Option<Reservation>; 2]>,
    /// For stored messages, and the responses that are made of them.
    responses: Share,
    /// For other large responses, which must not compete with the connection's own pulls.
    lists: Share,
    /// As many permits as there may be pulls that wait for messages.
    pub(super) waiting: Arc<Semaphore>,
    /// As many permits as there may be bytes sent and not yet durable.
    pub(super) publishing: Arc<Semaphore>,
    /// When it connected.
    pub(super) connected: std::time::Instant,
    /// The version that its last heartbeat had.
    pub(super) version: AtomicI32,
    /// What its client is written in, as that said.
    pub(super) language: Mutex<Language>,
    /// Ends what waits.
    pub(super) closed: CancellationToken,
    next_opaque: AtomicI32,
    /// What it was asked and has not answered, by number.
    asked: Mutex<HashMap<i32, oneshot::Sender<Frame>>>,
    /// Until when it is not asked for its subscriptions, as it did not answer. Held while it is asked.
    pub(super) silent_until: tokio::sync::Mutex<Option<Instant>>,
}

/// What a request is answered with.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) code: ResponseCode,
    pub(super) remark: Option<String>,
    pub(super) fields: Fields,
    pub(super) body: Bytes,
    /// The memory of `body`, if it was reserved in advance.
    pub(super) reservation: Option<Reservation>,
}

/// What a request holds until its response is queued, so that a client that does not read is not read either.
pub(super) struct Permits {
    /// One of `limits.pending-requests`.
    pub(super) working: Option<OwnedSemaphorePermit>,
    /// Replaces `working` while a pull waits for messages.
    pub(super) waiting: Option<OwnedSemaphorePermit>,
    /// The memory of the request's frame.
    pub(super) frame: Option<Reservation>,
}

impl Answer {
    /// Done, and nothing to say.
    pub(super) fn done() -> Self {
        Self {
            code: ResponseCode::Success,
            remark: None,
            fields: Fields::new(),
            body: Bytes::new(),
            reservation: None,
        }
    }

    /// Done, with this header.
    pub(super) fn header(header: &impl Header) -> Self {
        Self { fields: header.write(), ..Self::done() }
    }

    /// Done, with this JSON body.
    pub(super) fn json(body: &serde_json::Value) -> Self {
        Self::body(body.to_string().into_bytes())
    }

    /// Done, with this body.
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

/// Serves one connection to its end.
pub(super) async fn run(
    socket: TcpStream,
    remote: SocketAddr,
    service: &Arc<Service>,
    stop: CancellationToken,
) {
    // Answers are small and waited for: never hold one back to fill a segment.
    let local = match socket.set_nodelay(true).and_then(|()| socket.local_addr()) {
        Ok(local) => local,
        Err(error) => return debug!(%error, "a connection was gone before it was served"),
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
        Err(Ended::Gone(_) | Ended::Socket(_)) => debug!("the peer is gone"),
        Err(Ended::Violation(reason)) => {
            service.metrics.rocketmq_protocol_errors.inc();
            info!(%reason, "closed by us");
        }
    }
    peer.closed.cancel();
    peer.leave();
    service.filters.gone(peer.id);
    requests.close();
    if written {
        return;
    }
    // What is under way is still answered, unless the peer broke the rules.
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
    /// The broker's address, as this peer reaches it.
    pub(super) fn store_host(&self) -> SocketAddr {
        SocketAddr::new(self.local.ip().to_canonical(), self.service.port)
    }

    /// Waits for the memory that one read of the store may take. The caller must not hold any of it already.
    pub(super) async fn reserve_read(&self) -> Result<Reservation, Refused> {
        tokio::select! {
            biased;
            reservation = self.responses.reserve(READ_BYTES) => Ok(reservation),
            () = self.closed.cancelled() => Err(Refused::internal(&Closed)),
        }
    }

    /// As [`reserve_read`](Self::reserve_read), without waiting.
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
        // As many permits as there may be requests that are worked on.
        let working = Arc::new(Semaphore::new(limits.pending_requests));
        let silent = |_elapsed| Ended::Violation(format!("no whole frame came for {idle:?}"));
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
                    None => debug!(opaque = frame.opaque, "a response came; nothing was asked"),
                }
                continue;
            }
            has_asked = true;
            let permit = Arc::clone(&working).acquire_owned().await.map_err(|_never_closed| Closed)?;
            let permits = Permits { working: Some(permit), waiting: None, frame: reservation };
            self.start(frame, permits, requests).await;
        }
    }

    /// Takes a request that is larger than any message may be.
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

    /// Starts what a request asks for. Messages are put into their queue before this returns.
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
                // One that waits lets go of its permit, and of whatever else came with it.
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

    /// Waits until so many bytes more may be there that were sent and are not yet durable; they count until what it gives
    /// back is dropped.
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
            // The name server forgot it with the broker.
            RequestCode::DeleteTopicInNameServer => Ok(Answer::done()),
            // Tools send it when they delete a topic. There is nothing to delete, as storing such settings is refused.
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

    async fn answer(&self, request: &Frame, answer: Result<Answer, Refused>, mut permits: Option<Permits>) {
        let answer = answer.and_then(|answer| self.within_budget(answer)).unwrap_or_else(|refused| {
            debug!(request = request.code, code = ?refused.code, remark = refused.remark, "refused");
            refused.into()
        });
        if request.is_one_way() {
            return;
        }
        let Answer { code, remark, fields, body, reservation } = answer;
        let frame = Frame { fields, ..request.response(code, remark) };
        // The request's memory covers a header that grows with the request, such as the ids of a batch.
        let of_request = permits.as_mut().and_then(|permits| permits.frame.take());
        // Gone: then nobody wants to know.
        let _gone = self.send_frame(&frame, body, [of_request, reservation]).await;
    }

    /// Makes the reservation of a response match its body. A large body for which there is no memory is refused.
    fn within_budget(&self, mut answer: Answer) -> Result<Answer, Refused> {
        let size = answer.body.len();
        match &mut answer.reservation {
            Some(reservation) => reservation.shrink(size),
            None if size < SMALL_FRAME => {}
            None => {
                let busy = || {
                    let remark = format!(
                        "there is no memory for a response of {size} bytes (limits.pending-deliveries, \
                         limits.all-deliveries); try again"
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
            info!(%error, "an answer is too large");
            let refused = Refused::new(Fault::Request, error.to_string());
            let refused = Frame {
                code: refused.code.number(),
                remark: Some(refused.remark),
                fields: Fields::new(),
                ..frame.clone()
            };
            // A sentence fits.
            let _written = encode_head(&refused, 0, &mut head);
            return self.outbox.send(head.freeze()).await;
        }
        self.outbox.deliver(Outgoing { head: head.freeze(), body }, reservations).await
    }

    /// Asks the peer something and waits for its answer, for [`ANSWERED`] at most: not every client knows every question.
    pub(super) async fn ask(&self, code: RequestCode, header: &impl Header) -> Option<Frame> {
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        let (asked, answer) = oneshot::channel();
        self.asked.lock().insert(opaque, asked);
        let question = Frame::request(code, opaque, header.write());
        let asking = async {
            self.send_frame(&question, Bytes::new(), [None, None]).await.ok()?;
            answer.await.ok()
        };
        let answer = tokio::select! {
            answer = timeout(ANSWERED, asking) => answer.ok().flatten(),
            () = self.closed.cancelled() => None,
        };
        self.asked.lock().remove(&opaque);
        answer
    }

    /// Sends the peer a request that wants no answer. Waits for nobody: what cannot be sent at once is sent later,
    /// or never, if the peer is gone.
    pub(super) fn tell(self: &Arc<Self>, code: RequestCode, header: &impl Header) {
        self.tell_with(code, header, Bytes::new());
    }

    /// The same with a body.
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
