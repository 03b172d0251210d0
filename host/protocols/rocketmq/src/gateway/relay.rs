//! Relay between a client connection and its upstream connection to a name server or broker.
//!
//! Frames are forwarded unchanged and in order in both directions, because brokers identify clients by their
//! connections and send requests over them. Four kinds of request are intercepted: filter registrations,
//! pulls with a class filter, POP for a filtered group, and name server requests, whose routes must contain weir's
//! addresses and whose changes go to every name server. The response to any other pull or POP is filtered if the group has
//! a binding for all consumers by then. Such a binding also refuses the requests whose messages weir cannot filter.
//!
//! With accounts, weir checks each request first. Forwarded requests keep their client's signature.

mod addressee;
mod consumer;
mod copies;
mod forwarded;
mod heartbeats;
mod name_server_changes;
mod pop;
mod pull;
mod pulled;
mod queue_hints;
mod route;
mod unfiltered;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};
use weir_net::Incoming;
use weir_net::outbox::{Closed, OutboundFrame, Outbox, outbox};
use weir_tasks::contain_async;
use weir_wire::rocketmq::frame::{DecodeError, encode_head};
use weir_wire::rocketmq::header::{Header, PullMessage, RegisterFilterClass};
use weir_wire::rocketmq::requests::{effect_of, may_change_name_server};
use weir_wire::rocketmq::{Decoder, Frame, RequestCode, ResponseCode};

use self::consumer::Question;
use self::copies::Copies;
use self::forwarded::Forwarded;
use self::heartbeats::Heartbeats;
use self::name_server_changes::NameServerConnections;
use self::queue_hints::QueueHints;
use super::Gateway;
use super::broker_proxies::{BrokerProxy, Target};
use super::upstream::{Relayed, Upstream, UpstreamReader};
use crate::acl::{Guard, Refusal, Requester};
use crate::class_filter::{record_unread, register, remark, run_registration, to_upload};
use crate::frames::{FrameReader, OversizedRequest, RawFrame, ReadError, try_decode};
use crate::inquiry::{Inquiries, LockEvidence};

/// An intercepted request takes one extra permit for each this many bytes that it retains.
const BYTES_PER_PERMIT: usize = 1024;

/// Maximum number of pulls per connection that may collect messages from more than one broker response.
const MAX_PREFETCHING_PULLS: usize = 10;

/// Time allowed for writing the last responses when a connection ends.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The first client version that tells a failed offset query from a group without an offset: 5.0.0.
const FIRST_VERSION_WITH_OFFSET_ERRORS: i32 = 413;

/// What the log says a panic has ended.
const CONNECTION: &str = "a RocketMQ connection";
const REQUEST: &str = "a RocketMQ request";

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// A request that the gateway handles instead of forwarding it.
enum Intercepted {
    Register,
    /// A heartbeat without the subscriptions, which this connection has never had.
    ReducedHeartbeat,
    NameServer,
    NameServerChange,
    Pull(Arc<BrokerProxy>),
    Pop(Arc<BrokerProxy>),
}

/// State shared by the requests of one connection.
struct Relay {
    gateway: Arc<Gateway>,
    target: Target,
    /// The connection to which requests are forwarded.
    upstream: Arc<Upstream>,
    name_server_connections: NameServerConnections,
    /// The local address that the client connected to.
    local: SocketAddr,
    /// One permit per pull that may collect messages from several broker responses.
    prefetch_permits: Semaphore,
    /// The last known state of the queues that this connection pulls from.
    queue_hints: QueueHints,
    /// Cancelled when the connection ends, to wake pending requests.
    closed: CancellationToken,
    connected_at: Instant,
    id: u64,
    client: Outbox,
    peer: SocketAddr,
    heartbeats: Heartbeats,
    inquiries: Inquiries,
    lock_evidence: LockEvidence,
    question: Question,
    forwarded: Forwarded,
    copies: Copies,
    /// Limits the number of intercepted requests in progress.
    request_permits: Arc<Semaphore>,
    requests: TaskTracker,
}

/// Serves a client until its connection or the upstream connection ends.
pub(super) async fn run(
    incoming: Incoming,
    peer: SocketAddr,
    target: Target,
    gateway: Arc<Gateway>,
    stop: CancellationToken,
) {
    if let Some(reason) = (gateway.options.stale_reason)() {
        info!(reason, "refusing a connection");
        return;
    }
    let Some((socket, local)) = incoming.establish().await else { return };
    let limits = &gateway.options.limits;
    let (reader, writer_half) = socket.into_split();
    let decoder = Decoder { max_frame: limits.frame, ..Decoder::default() };
    let mut frames = FrameReader::new(reader, decoder, gateway.memory.requests.share());
    let (client, writer) = outbox(limits.pending_output, limits.idle_timeout);
    let mut writing = tokio::spawn(writer.with_stall_detection(gateway.memory.clone()).run(writer_half));
    let connected = tokio::select! {
        () = stop.cancelled() => None,
        connected = connect_upstream(&gateway, &target, &mut frames, &client) => connected,
    };
    let Some((upstream, upstream_reader, first)) = connected else { return };
    let relay = Arc::new(Relay {
        connected_at: Instant::now(),
        target,
        id: NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed),
        upstream,
        name_server_connections: NameServerConnections::default(),
        local,
        peer,
        client,
        heartbeats: Heartbeats::default(),
        inquiries: Inquiries::default(),
        lock_evidence: LockEvidence::default(),
        question: Question::default(),
        forwarded: Forwarded::default(),
        copies: Copies::default(),
        request_permits: Arc::new(Semaphore::new(limits.pulls.min(Semaphore::MAX_PERMITS))),
        prefetch_permits: Semaphore::new(MAX_PREFETCHING_PULLS),
        queue_hints: QueueHints::default(),
        closed: CancellationToken::new(),
        requests: TaskTracker::new(),
        gateway: Arc::clone(&gateway),
    });
    let mut written = false;
    let ended = tokio::select! {
        _ended = &mut writing => { written = true; Ok(()) }
        () = stop.cancelled() => Ok(()),
        // After a panic the connection is closed as usual, so that its consumers leave their groups.
        ended = contain_async(CONNECTION, relay.read_client(frames, first)) => ended.unwrap_or(Ok(())),
        ended = contain_async(CONNECTION, relay.read_upstream(upstream_reader)) => ended.unwrap_or(Ok(())),
    };
    if let Err(reason) = &ended
        && (matches!(reason, ReadError::Violation(_) | ReadError::Stalled) || reason.is_timeout())
    {
        gateway.options.metrics.rocketmq.protocol_errors.inc();
        info!(%reason, "closing the connection");
    }
    relay.closed.cancel();
    gateway.filters.remove_member(relay.id);
    relay.requests.close();
    let abort = writing.abort_handle();
    let finish = async {
        relay.requests.wait().await;
        drop(relay);
        if !written {
            let _written = writing.await;
        }
    };
    if timeout(DRAIN_TIMEOUT, finish).await.is_err() {
        abort.abort();
    }
}

impl Relay {
    async fn read_client(
        self: &Arc<Self>,
        mut frames: FrameReader,
        mut first: Option<Bytes>,
    ) -> Result<(), ReadError> {
        let limits = &self.gateway.options.limits;
        let mut guard = Guard::new(&self.gateway.options.security, self.peer);
        let mut has_valid_request = false;
        loop {
            let next = match first.take() {
                Some(bytes) => Ok(Some(bytes)),
                None => match timeout(limits.idle_timeout, frames.next()).await {
                    Ok(next) => next.map(|raw| raw.map(RawFrame::into_bytes)),
                    Err(_elapsed) => break,
                },
            };
            let bytes = match next {
                Ok(Some(bytes)) => bytes,
                Ok(None) => return Ok(()),
                Err(ReadError::Violation(DecodeError::FrameTooLarge { .. }))
                    if has_valid_request && guard.is_authenticated() =>
                {
                    let read = frames.read_oversized(limits.filter, &self.gateway.oversized_permits);
                    let Ok(oversized) = timeout(limits.idle_timeout, read).await else { break };
                    self.handle_oversized(oversized?, &mut guard).await;
                    continue;
                }
                Err(ended) => return Err(ended),
            };
            // What cannot be decoded cannot be checked.
            let frame =
                if self.has_accounts() { Some(Decoder::read(bytes.clone())?) } else { try_decode(&bytes) };
            let handled = match frame {
                Some(request) if !request.is_response() => {
                    has_valid_request = true;
                    self.handle(request, bytes, &mut guard).await
                }
                Some(response) if response.opaque < 0 => {
                    self.question.answer(response);
                    Ok(())
                }
                Some(response) => self.forward(&response, bytes).await,
                None => {
                    self.gateway.unclassified.report(None);
                    self.upstream.forward(bytes).await
                }
            };
            if handled.is_err() {
                return Ok(());
            }
        }
        debug!(idle = ?limits.idle_timeout, "closing the idle connection: no complete frame received");
        Ok(())
    }

    fn has_accounts(&self) -> bool {
        self.gateway.options.security.accounts.is_some()
    }

    /// Returns whether the broker's next response may wait until this connection has released the previous ones.
    fn is_memory_short(&self) -> bool {
        self.gateway.memory.responses.is_short_of(self.gateway.options.limits.frame)
    }

    /// Returns the connection for a request whose sender holds a response meanwhile. If memory is short, the answer on the
    /// client's connection could wait for that very response to be released.
    fn upstream_while_holding(&self, proxy: &BrokerProxy) -> Arc<Upstream> {
        proxy.session().filter(|_| self.is_memory_short()).unwrap_or_else(|| Arc::clone(&self.upstream))
    }

    /// Refuses, starts or forwards a request, which was decoded from `bytes`.
    async fn handle(
        self: &Arc<Self>,
        mut request: Frame,
        bytes: Bytes,
        guard: &mut Guard<'_>,
    ) -> Result<(), Closed> {
        let requester = match guard.check(&request).await {
            Ok(requester) => requester,
            Err(refusal) => return send(&self.client, &request, refusal_response(&request, &refusal)).await,
        };
        if let Err(remark) = self.check_addressee(&request) {
            return send(&self.client, &request, error_response(&request, remark)).await;
        }
        if let Err(refusal) = self.check_unfiltered(&request) {
            return send(&self.client, &request, *refusal).await;
        }
        if effect_of(request.code).is_none() {
            self.gateway.unclassified.report(Some(request.code));
        }
        let Some(intercepted) = self.intercept(&request) else {
            return match self.forwarded.record(&request, self.gateway.options.limits.pulls) {
                Ok(()) => self.forward(&request, bytes).await,
                Err(remark) => send(&self.client, &request, error_response(&request, remark)).await,
            };
        };
        let mut retained = bytes.len();
        if let Intercepted::Pull(_) | Intercepted::Pop(_) = intercepted {
            // The pull may wait a long time, so drop its body.
            retained -= request.body.len();
            request.body = Bytes::new();
        }
        drop(bytes);
        let permits = (1 + retained / BYTES_PER_PERMIT).min(self.gateway.options.limits.pulls);
        let permits = u32::try_from(permits).unwrap_or(u32::MAX);
        let permits = Arc::clone(&self.request_permits).acquire_many_owned(permits).await;
        self.start(intercepted, request, requester, permits.expect("the semaphore is never closed"));
        Ok(())
    }

    /// Forwards a frame, which was decoded from `bytes`.
    async fn forward(&self, frame: &Frame, bytes: Bytes) -> Result<(), Closed> {
        if !self.has_accounts() {
            return self.upstream.forward(bytes).await;
        }
        // The broker's JSON parser accepts other spellings of a name than weir's, so it gets the header as weir has
        // checked it. The signature covers only the values, and stays valid.
        let mut head = BytesMut::new();
        match encode_head(frame, frame.body.len(), &mut head) {
            Ok(()) => {
                self.upstream.forward(OutboundFrame { head: head.freeze(), body: frame.body.clone() }).await
            }
            Err(_too_large) if frame.is_response() => Ok(()),
            Err(error) => send(&self.client, frame, error_response(frame, error.to_string())).await,
        }
    }

    /// Handles an oversized request. These are never forwarded.
    async fn handle_oversized(self: &Arc<Self>, oversized: OversizedRequest, guard: &mut Guard<'_>) {
        let (response, request) = match (oversized, &self.target) {
            (OversizedRequest::Filter(request, permit), Target::Broker(_)) => {
                match guard.check(&request).await {
                    Ok(requester) => return self.start(Intercepted::Register, request, requester, permit),
                    Err(refusal) => (refusal_response(&request, &refusal), request),
                }
            }
            (OversizedRequest::Filter(request, _), Target::NameServer) => {
                (error_response(&request, "filters cannot be registered with a name server"), request)
            }
            (OversizedRequest::Rejected(request, remark), _) => {
                record_unread(&self.gateway.filters, guard, &request);
                (error_response(&request, remark), request)
            }
        };
        let _closed = send(&self.client, &request, response).await;
    }

    async fn read_upstream(self: &Arc<Self>, mut upstream_reader: UpstreamReader) -> Result<(), ReadError> {
        while let Some(Relayed { bytes: frame, request_id, reservation }) = upstream_reader.next().await? {
            let is_for_client = match request_id {
                // A name server's response gets here only if it is late. It would reveal the brokers' own addresses.
                Some(id) => {
                    !matches!(self.target, Target::NameServer)
                        && !self.filter_response(id, &frame, reservation)
                }
                None => match try_decode(&frame) {
                    Some(request) => self.admit_server_request(&request).await.unwrap_or(false),
                    None => {
                        self.gateway.unclassified.report(None);
                        true
                    }
                },
            };
            if is_for_client && self.client.send(frame).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Returns how to handle a request locally, or `None` to forward it. Also records heartbeats and locks.
    fn intercept(&self, request: &Frame) -> Option<Intercepted> {
        let Target::Broker(proxy) = &self.target else {
            if may_change_name_server(request.code) {
                return Some(Intercepted::NameServerChange);
            }
            return (!request.is_one_way()).then_some(Intercepted::NameServer);
        };
        let code = RequestCode::of(request.code)?;
        if let Some(group) = request.fields.get("consumerGroup") {
            self.record_if_proxied(group, code);
        }
        match code {
            RequestCode::RegisterMessageFilterClass => Some(Intercepted::Register),
            _ if is_pull_by_class(request) => Some(Intercepted::Pull(Arc::clone(proxy))),
            RequestCode::LockBatchMq | RequestCode::UnlockBatchMq => {
                self.record_locks(code, request);
                None
            }
            RequestCode::QueryConsumerOffset => {
                self.lock_evidence.record_offset_query(request);
                None
            }
            RequestCode::PopMessage => self.filters_pop(request).then(|| Intercepted::Pop(Arc::clone(proxy))),
            RequestCode::HeartBeat => {
                (!self.heartbeats.record(request)).then_some(Intercepted::ReducedHeartbeat)
            }
            _ => None,
        }
    }

    fn start(
        self: &Arc<Self>,
        intercepted: Intercepted,
        request: Frame,
        requester: Requester,
        permit: OwnedSemaphorePermit,
    ) {
        let relay = Arc::clone(self);
        self.requests.spawn(async move {
            let serve = async {
                match intercepted {
                    Intercepted::Register => relay.register(&request, requester).await,
                    Intercepted::ReducedHeartbeat => heartbeats::ask_for_subscriptions(&request),
                    Intercepted::NameServer => relay.ask_name_server(&request).await,
                    Intercepted::NameServerChange => relay.change_name_servers(&request).await,
                    Intercepted::Pull(proxy) => relay.pull(&proxy, &request).await,
                    Intercepted::Pop(proxy) => relay.pop(&proxy, &request, None).await,
                }
            };
            let response = respond_despite_panic(&request, serve).await;
            // If the client has disconnected, the response is not needed.
            let _closed = send(&relay.client, &request, response).await;
            // Held until now, so that a client that does not read cannot pile up responses.
            drop(permit);
        });
    }

    async fn register(&self, request: &Frame, requester: Requester) -> Frame {
        let header = match RegisterFilterClass::read(&request.fields) {
            Ok(header) => header,
            Err(error) => return error_response(request, error.to_string()),
        };
        self.heartbeats.record_upload(&header.topic, &header.consumer_group, &header.class_name);
        let (gateway, declared) = (Arc::clone(&self.gateway), header.class_crc);
        let upload = to_upload(header, request.body.clone(), self.id, &requester);
        let registered = run_registration(
            &self.gateway.filters,
            &self.gateway.registration_permits,
            upload,
            move |upload| register(&gateway.filters, &gateway.options.security, &requester, upload, declared),
        );
        match registered.await {
            Ok(Ok(is_active)) => request.response(ResponseCode::Success, remark(is_active)),
            Ok(Err(error)) if error.is_busy() => {
                request.response(ResponseCode::SystemBusy, Some(error.to_string()))
            }
            Ok(Err(error)) => error_response(request, error.to_string()),
            Err(panicked) => error_response(request, format!("the request was aborted: {panicked}")),
        }
    }
}

fn is_pull_by_class(request: &Frame) -> bool {
    matches!(RequestCode::of(request.code), Some(RequestCode::PullMessage | RequestCode::LitePullMessage))
        && request.fields.read::<i32>("sysFlag").is_ok_and(|flags| flags & PullMessage::CLASS_FILTER != 0)
}

/// Connects to the upstream server. While it is unreachable, the client's requests are rejected, because the
/// client would otherwise wait 30 seconds. Also returns the client's latest frame, which has not been processed
/// yet. Returns `None` if the client disconnects.
async fn connect_upstream(
    gateway: &Gateway,
    target: &Target,
    frames: &mut FrameReader,
    client: &Outbox,
) -> Option<(Arc<Upstream>, UpstreamReader, Option<Bytes>)> {
    let mut first: Option<Bytes> = None;
    loop {
        if let Some((upstream, upstream_reader)) = gateway.connect(target).await {
            return Some((upstream, upstream_reader, first));
        }
        let request = first.and_then(|bytes| try_decode(&bytes)).filter(|frame| !frame.is_response());
        if let Some(request) = request {
            let response = error_response(&request, "weir cannot reach the upstream name server or broker");
            send(client, &request, response).await.ok()?;
        }
        let Ok(Ok(Some(raw))) = timeout(gateway.options.limits.idle_timeout, frames.next()).await else {
            return None;
        };
        first = Some(raw.into_bytes());
    }
}

/// Sends the response to a request, unless the request is one-way.
async fn send(client: &Outbox, request: &Frame, response: Frame) -> Result<(), Closed> {
    // After an error, an older client would start at either end of the queue. After a timeout, it asks again.
    let would_reset = request.code == RequestCode::QueryConsumerOffset.number()
        && response.code == ResponseCode::SystemError.number()
        && request.version < FIRST_VERSION_WITH_OFFSET_ERRORS;
    if request.is_one_way() || would_reset {
        return Ok(());
    }
    let mut head = BytesMut::new();
    if let Err(error) = encode_head(&response, response.body.len(), &mut head) {
        info!(%error, "the response is too large");
        // An error message always fits.
        let _written = encode_head(&error_response(request, error.to_string()), 0, &mut head);
        return client.send(head.freeze()).await;
    }
    client.send(OutboundFrame { head: head.freeze(), body: response.body }).await
}

/// Returns the response of `serve`, or an error if that panics. Without one, the client would wait for its timeout.
async fn respond_despite_panic(request: &Frame, serve: impl Future<Output = Frame>) -> Frame {
    contain_async(REQUEST, serve).await.unwrap_or_else(|panic| error_response(request, panic.to_string()))
}

fn refusal_response(request: &Frame, refusal: &Refusal) -> Frame {
    request.response(ResponseCode::NoPermission, Some(refusal.to_string()))
}

/// Builds an error response. Errors other than refusals use the same code, because clients only check for success.
fn error_response(request: &Frame, remark: impl Into<String>) -> Frame {
    let remark = remark.into();
    debug!(request = request.code, remark, "request rejected");
    request.response(ResponseCode::SystemError, Some(remark))
}
