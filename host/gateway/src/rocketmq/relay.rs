//! A client's connection, and its counterpart at the server that the client means to talk to.
//!
//! What either sends goes to the other as it came, in its order: brokers know clients by their connections, and tell
//! them things over them. Only these requests stop here: filters that consumers register, pulls that such a filter
//! judges, and questions for brokers, whose answers name weir.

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

/// The most classes that the consumers of one connection may name; more are not known by name.
const MAX_NAMED: usize = 10_000;

/// The longest name of a topic or group that brokers accept, in bytes.
const MAX_NAME: usize = 255;

/// A request that stops here counts once more for each so many bytes that are kept of it.
const LARGE_REQUEST: usize = 1024;

/// How many pulls of one connection may gather messages beyond what one answer of the broker holds.
const MAX_GATHERING: usize = 10;

/// How long a client may take for its last answers once its connection ends.
const LAST_ANSWERS: Duration = Duration::from_secs(3);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// Whom a client means to talk to.
#[derive(Clone)]
pub(super) enum Counterpart {
    /// A name server, whichever answers.
    NameServer,
    /// A broker.
    Broker(Arc<Door>),
}

/// A request that is not passed on.
enum Here {
    /// A consumer registers its filter.
    Register,
    /// Where brokers are.
    Route(RequestCode),
    /// A pull that a filter judges, of this broker.
    Pull(Arc<Door>),
}

/// What the requests of one connection share.
pub(super) struct Relay {
    pub(super) gateway: Arc<Gateway>,
    /// The broker that the client talks to; `None` if that is a name server.
    pub(super) door: Option<Arc<Door>>,
    /// Who answers what is passed on.
    pub(super) remote: Arc<Remote>,
    /// The address at which the client reached us.
    pub(super) local: SocketAddr,
    /// As many permits as pulls may gather messages.
    pub(super) gathering: Semaphore,
    /// Of what they gather from.
    pub(super) known: Known,
    /// Ends what waits.
    pub(super) gone: CancellationToken,
    /// When the client connected.
    pub(super) connected: Instant,
    id: u64,
    client: Outbox,
    from: SocketAddr,
    /// By topic and group: the class that judges, as the client's heartbeats name it, and since when they do. Held for
    /// moments.
    named: Mutex<HashMap<(String, String), (ClassName, Instant)>>,
    /// As many permits as there may be requests that stop here.
    working: Arc<Semaphore>,
    requests: TaskTracker,
}

/// Serves one client to its end, or that of its counterpart.
pub(super) async fn run(
    socket: TcpStream,
    from: SocketAddr,
    to: Counterpart,
    gateway: Arc<Gateway>,
    stop: CancellationToken,
) {
    let local = match socket.set_nodelay(true).and_then(|()| socket.local_addr()) {
        Ok(local) => local,
        Err(error) => return debug!(%error, "a connection was gone before it was served"),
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
        info!(%reason, "closed by us");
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
                    // It may wait for long.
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
        debug!(idle = ?limits.idle, "closed by us: no whole frame came");
        Ok(())
    }

    /// What is larger than any message is taken here, or nowhere.
    async fn take_large(self: &Arc<Self>, large: Large) {
        match large {
            Large::Filter(request, place) if self.door.is_some() => {
                self.start(Here::Register, request, place);
            }
            Large::Filter(request, _) => {
                let remark = "a name server takes no filter".to_owned();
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

    /// What is not passed on. Of what is, it notes what has to be known here.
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

    /// Consumers from 5.1.1 on send no class; what they say of themselves names it.
    fn heard(&self, request: &Frame) {
        // What is wrong with it is for the broker to say.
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

    /// The class that the client's consumers name, and since when, if it has told.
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
            // Gone: then nobody wants to know.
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
            Err(panicked) => refused(request, format!("it was given up: {panicked}")),
        }
    }
}

/// The counterpart of a client, once it was reached.
struct Reached {
    remote: Arc<Remote>,
    reading: Reading,
    /// What the client sent last, and nobody has looked at.
    first: Option<Bytes>,
}

/// Connects to whom a client means to talk to. As long as that is away, what the client asks is refused: it would wait
/// for half a minute otherwise. `None`: the client is gone.
async fn reach(gateway: &Gateway, to: &Counterpart, frames: &mut Frames, client: &Outbox) -> Option<Reached> {
    let mut first: Option<Bytes> = None;
    loop {
        if let Some((remote, reading)) = gateway.connect(to).await {
            return Some(Reached { remote, reading, first });
        }
        let request = first.and_then(|bytes| frames.read(&bytes)).filter(|frame| !frame.is_response());
        if let Some(request) = request {
            let answer = refused(&request, "whom weir would pass it on to is away".to_owned());
            send(client, &request, answer).await.ok()?;
        }
        first =
            timeout(gateway.options.limits.idle, frames.next()).await.ok()?.ok()?.map(RawFrame::into_bytes);
        first.as_ref()?;
    }
}

/// Sends the answer to a request, if it wants one.
async fn send(client: &Outbox, request: &Frame, answer: Frame) -> Result<(), Closed> {
    if request.is_one_way() {
        return Ok(());
    }
    let mut head = BytesMut::new();
    if let Err(error) = encode_head(&answer, answer.body.len(), &mut head) {
        info!(%error, "an answer is too large");
        // A sentence fits.
        let _written = encode_head(&refused(request, error.to_string()), 0, &mut head);
        return client.send(head.freeze()).await;
    }
    client.send(Outgoing { head: head.freeze(), body: answer.body }).await
}

/// What cannot be done is refused with this, whatever it is: clients look at nothing but whether it was done.
pub(super) fn refused(request: &Frame, remark: String) -> Frame {
    debug!(request = request.code, remark, "refused");
    request.response(ResponseCode::SystemError, Some(remark))
}
