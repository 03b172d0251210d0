//! Relay between a client connection and its upstream connection to a name server or broker.
//!
//! Frames are forwarded unchanged and in order in both directions, because brokers identify clients by their
//! connections and send requests over them. Three kinds of request are intercepted: filter registrations,
//! pulls with a class filter, and route queries, whose responses must contain weir's addresses.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};
use weir_extension::ClassName;
use weir_filter::groups::GroupError;
use weir_wire::rocketmq::body::Heartbeat;
use weir_wire::rocketmq::frame::{DecodeError, encode_head};
use weir_wire::rocketmq::header::{Header, PullMessage, RegisterFilterClass};
use weir_wire::rocketmq::json::from_body;
use weir_wire::rocketmq::{Frame, RequestCode, ResponseCode};

use super::Gateway;
use super::classes::{register, remark, upload_of};
use super::doors::Door;
use super::frames::{Frames, RawFrame};
use super::large::{Ended, Large};
use super::pull::Known;
use super::remote::{Reading, Remote};
use crate::outbox::{Closed, Outbox, Outgoing, outbox};

/// Maximum number of class filter subscriptions tracked per connection. Further ones are ignored.
const MAX_NAMED: usize = 10_000;

/// Maximum length in bytes of a topic or group name that brokers accept.
const MAX_NAME: usize = 255;

/// An intercepted request takes one extra permit for each this many bytes that it retains.
const LARGE_REQUEST: usize = 1024;

/// Maximum number of pulls per connection that may collect messages from more than one broker response.
const MAX_GATHERING: usize = 10;

/// Time allowed for writing the last responses when a connection ends.
const LAST_ANSWERS: Duration = Duration::from_secs(3);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// The server that a client wants to reach.
#[derive(Clone)]
pub(super) enum Counterpart {
    /// Any reachable name server.
    NameServer,
    /// A broker.
    Broker(Arc<Door>),
}

/// A request that the gateway handles instead of forwarding it.
enum Here {
    /// A filter registration.
    Register,
    /// A route or cluster query.
    Route(RequestCode),
    /// A filtered pull from this broker.
    Pull(Arc<Door>),
}

/// State shared by the requests of one connection.
pub(super) struct Relay {
    pub(super) gateway: Arc<Gateway>,
    /// The proxy that the client connected to; `None` for a name server connection.
    pub(super) door: Option<Arc<Door>>,
    /// The connection to which requests are forwarded.
    pub(super) remote: Arc<Remote>,
    /// The local address that the client connected to.
    pub(super) local: SocketAddr,
    /// One permit per pull that may collect messages from several broker responses.
    pub(super) gathering: Semaphore,
    /// The last known state of the queues that this connection pulls from.
    pub(super) known: Known,
    /// Cancelled when the connection ends, to wake pending requests.
    pub(super) gone: CancellationToken,
    /// When the client connected.
    pub(super) connected: Instant,
    id: u64,
    client: Outbox,
    from: SocketAddr,
    /// The filter class that the client's heartbeats name, and the time when it first appeared, by topic and
    /// group. Locked only briefly.
    named: Mutex<HashMap<(String, String), (ClassName, Instant)>>,
    /// Limits the number of intercepted requests in progress.
    working: Arc<Semaphore>,
    requests: TaskTracker,
}

/// Serves a client until its connection or the upstream connection ends.
pub(super) async fn run(
    socket: TcpStream,
    from: SocketAddr,
    to: Counterpart,
    gateway: Arc<Gateway>,
    stop: CancellationToken,
) {
    let local = match socket.set_nodelay(true).and_then(|()| socket.local_addr()) {
        Ok(local) => local,
        Err(error) => return debug!(%error, "the connection closed before it could be served"),
    };
    let limits = &gateway.options.limits;
    let (reader, writer_half) = socket.into_split();
    let sizes = weir_wire::rocketmq::Limits { frame: limits.frame, ..Default::default() };
    let mut frames = Frames::new(reader, sizes, gateway.memory.requests.share());
    let (client, writer) = outbox(limits.pending_output, limits.idle);
    let mut writing = tokio::spawn(writer.yielding(gateway.memory.clone()).run(writer_half));
    let reached = tokio::select! {
        () = stop.cancelled() => None,
        reached = reach(&gateway, &to, &mut frames, &client) => reached,
    };
    let Some(Reached { remote, reading, first }) = reached else { return };
    let door = match &to {
        Counterpart::NameServer => None,
        Counterpart::Broker(door) => Some(Arc::clone(door)),
    };
    let relay = Arc::new(Relay {
        connected: Instant::now(),
        door,
        id: NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed),
        remote,
        local,
        from,
        client,
        named: Mutex::default(),
        working: Arc::new(Semaphore::new(limits.pulls.min(Semaphore::MAX_PERMITS))),
        gathering: Semaphore::new(MAX_GATHERING),
        known: Known::default(),
        gone: CancellationToken::new(),
        requests: TaskTracker::new(),
        gateway: Arc::clone(&gateway),
    });
    let mut written = false;
    let ended = tokio::select! {
        _ended = &mut writing => { written = true; Ok(()) }
        () = stop.cancelled() => Ok(()),
        ended = relay.read_client(frames, first) => ended,
        ended = relay.read_remote(reading) => ended,
    };
    if let Err(reason @ (Ended::Violation(_) | Ended::Stalled)) = &ended {
        gateway.options.metrics.protocol_errors.inc();
        info!(%reason, "closing the connection");
    }
    relay.gone.cancel();
    gateway.filters.gone(relay.id);
    relay.requests.close();
    let abort = writing.abort_handle();
    let finish = async {
        relay.requests.wait().await;
        drop(relay);
        if !written {
            let _written = writing.await;
        }
    };
    if timeout(LAST_ANSWERS, finish).await.is_err() {
        abort.abort();
    }
}

impl Relay {
    async fn read_client(self: &Arc<Self>, mut frames: Frames, first: Option<Bytes>) -> Result<(), Ended> {
        let limits = &self.gateway.options.limits;
        let (mut first, mut has_asked) = (first, false);
        loop {
            let next = match first.take() {
                Some(bytes) => Ok(Some(bytes)),
                None => match timeout(limits.idle, frames.next()).await {
                    Ok(next) => next.map(|raw| raw.map(RawFrame::into_bytes)),
                    Err(_elapsed) => break,
                },
            };
            let bytes = match next {
                Ok(Some(bytes)) => bytes,
                Ok(None) => return Ok(()),
                Err(Ended::Violation(DecodeError::FrameTooLarge { .. })) if has_asked => {
                    let large = timeout(limits.idle, frames.large(limits.filter, &self.gateway.large)).await;
                    let Ok(large) = large else { break };
                    self.take_large(large?).await;
                    continue;
                }
                Err(ended) => return Err(ended),
            };
            let request = frames.read(&bytes).filter(|frame| !frame.is_response());
            has_asked |= request.is_some();
            if let Some(mut request) = request
                && let Some(here) = self.stops_here(&request)
            {
                let mut kept = bytes.len();
                if let Here::Pull(_) = here {
                    // The pull may wait a long time, so drop its body.
                    kept -= request.body.len();
                    request.body = Bytes::new();
                }
                drop(bytes);
                let permits = u32::try_from((1 + kept / LARGE_REQUEST).min(limits.pulls)).unwrap_or(u32::MAX);
                let permits = Arc::clone(&self.working).acquire_many_owned(permits).await;
                self.start(here, request, permits.expect("the semaphore is never closed"));
            } else if self.remote.pass_on(bytes).await.is_err() {
                return Ok(());
            }
        }
        debug!(idle = ?limits.idle, "closing the idle connection: no complete frame received");
        Ok(())
    }

    /// Handles an oversized request. These are never forwarded.
    async fn take_large(self: &Arc<Self>, large: Large) {
        match large {
            Large::Filter(request, place) if self.door.is_some() => {
                self.start(Here::Register, request, place);
            }
            Large::Filter(request, _) => {
                let remark = "filters cannot be registered with a name server".to_owned();
                let _gone = send(&self.client, &request, refused(&request, remark)).await;
            }
            Large::Refused(request, remark) => {
                let _gone = send(&self.client, &request, refused(&request, remark)).await;
            }
        }
    }

    async fn read_remote(&self, mut reading: Reading) -> Result<(), Ended> {
        while let Some(frame) = reading.next().await? {
            if self.client.send(frame).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Returns how to handle a request locally, or `None` to forward it. Also records the filter classes
    /// named in heartbeats.
    fn stops_here(&self, request: &Frame) -> Option<Here> {
        let code = RequestCode::of(request.code)?;
        let Some(door) = &self.door else {
            let is_question =
                matches!(code, RequestCode::GetRouteInfoByTopic | RequestCode::GetBrokerClusterInfo);
            return is_question.then_some(Here::Route(code));
        };
        match code {
            RequestCode::RegisterMessageFilterClass => Some(Here::Register),
            RequestCode::PullMessage | RequestCode::LitePullMessage => {
                let flags = request.fields.read::<i32>("sysFlag");
                let is_judged = flags.is_ok_and(|flags| flags & PullMessage::CLASS_FILTER != 0);
                is_judged.then(|| Here::Pull(Arc::clone(door)))
            }
            RequestCode::HeartBeat => {
                self.heard(request);
                None
            }
            _ => None,
        }
    }

    /// Records the filter classes named in a heartbeat. Consumers from 5.1.1 on upload no filter, so this is
    /// the only source of the class name.
    fn heard(&self, request: &Frame) {
        // The broker reports malformed heartbeats.
        let Ok(heartbeat) = from_body::<Heartbeat>(&request.body) else { return };
        let mut before = self.named.lock();
        let mut named = HashMap::new();
        for group in heartbeat.consumer_data_set {
            for subscription in group.subscription_data_set {
                if subscription.class_filter_mode
                    && named.len() < MAX_NAMED
                    && subscription.topic.len().max(group.group_name.len()) <= MAX_NAME
                    && let Ok(class) = ClassName::new(&subscription.sub_string)
                {
                    let key = (subscription.topic, group.group_name.clone());
                    let since = before.get(&key).map_or_else(Instant::now, |(_, since)| *since);
                    named.insert(key, (class, since));
                }
            }
        }
        *before = named;
    }

    /// Returns the filter class that the client's heartbeats name, and the time when it first appeared.
    pub(super) fn named(&self, topic: &str, group: &str) -> Option<(ClassName, Instant)> {
        let named = self.named.lock();
        if named.is_empty() {
            return None;
        }
        named.get(&(topic.to_owned(), group.to_owned())).cloned()
    }

    fn start(self: &Arc<Self>, here: Here, request: Frame, permit: OwnedSemaphorePermit) {
        let relay = Arc::clone(self);
        self.requests.spawn(async move {
            let answer = match here {
                Here::Register => relay.register(&request).await,
                Here::Route(code) => relay.route(code, &request).await,
                Here::Pull(door) => relay.pull(&door, &request).await,
            };
            // If the client has disconnected, the response is not needed.
            let _gone = send(&relay.client, &request, answer).await;
            // Held until now, so that a client that does not read cannot pile up responses.
            drop(permit);
        });
    }

    async fn register(&self, request: &Frame) -> Frame {
        let header = match RegisterFilterClass::read(&request.fields) {
            Ok(header) => header,
            Err(error) => return refused(request, error.to_string()),
        };
        let _one_of_few = self.gateway.registering.acquire().await;
        let (gateway, declared) = (Arc::clone(&self.gateway), header.class_crc);
        let upload = upload_of(header, request.body.clone(), self.id, self.from);
        let registered = tokio::task::spawn_blocking(move || {
            let is_in_force = register(&gateway.filters, &upload, declared)?;
            if let Some(shared) = gateway.shared.as_ref().filter(|_| is_in_force) {
                shared.put(&upload, &gateway.filters);
            }
            Ok::<_, GroupError>(is_in_force)
        });
        match registered.await {
            Ok(Ok(is_in_force)) => request.response(ResponseCode::Success, remark(is_in_force)),
            Ok(Err(error)) => refused(request, error.to_string()),
            Err(panicked) => refused(request, format!("the request was aborted: {panicked}")),
        }
    }
}

/// An established upstream connection.
struct Reached {
    remote: Arc<Remote>,
    reading: Reading,
    /// The client's latest frame, which has not been processed yet.
    first: Option<Bytes>,
}

/// Connects to the upstream server. While it is unreachable, the client's requests are rejected, because the
/// client would otherwise wait 30 seconds. Returns `None` if the client disconnects.
async fn reach(gateway: &Gateway, to: &Counterpart, frames: &mut Frames, client: &Outbox) -> Option<Reached> {
    let mut first: Option<Bytes> = None;
    loop {
        if let Some((remote, reading)) = gateway.connect(to).await {
            return Some(Reached { remote, reading, first });
        }
        let request = first.and_then(|bytes| frames.read(&bytes)).filter(|frame| !frame.is_response());
        if let Some(request) = request {
            let answer = refused(&request, "weir cannot reach the upstream name server or broker".to_owned());
            send(client, &request, answer).await.ok()?;
        }
        first =
            timeout(gateway.options.limits.idle, frames.next()).await.ok()?.ok()?.map(RawFrame::into_bytes);
        first.as_ref()?;
    }
}

/// Sends the response to a request, unless the request is one-way.
async fn send(client: &Outbox, request: &Frame, answer: Frame) -> Result<(), Closed> {
    if request.is_one_way() {
        return Ok(());
    }
    let mut head = BytesMut::new();
    if let Err(error) = encode_head(&answer, answer.body.len(), &mut head) {
        info!(%error, "the response is too large");
        // An error message always fits.
        let _written = encode_head(&refused(request, error.to_string()), 0, &mut head);
        return client.send(head.freeze()).await;
    }
    client.send(Outgoing { head: head.freeze(), body: answer.body }).await
}

/// Builds an error response. All errors use the same code, because clients only check for success.
pub(super) fn refused(request: &Frame, remark: String) -> Frame {
    debug!(request = request.code, remark, "request rejected");
    request.response(ResponseCode::SystemError, Some(remark))
}
