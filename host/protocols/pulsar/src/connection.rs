//! Pulsar connection: its state and the loop that processes its commands in order.
//!
//! Each command completes before the next is read, except for work that is put in a [`ResponseQueue`]:
//! listings, watches, receipts and acknowledgements. Responses are therefore sent in request order. The
//! exception is GET_LAST_MESSAGE_ID, which is answered when its result is ready, because filters may need
//! seconds for it. When a response queue or the outbox is full, the loop waits, which applies backpressure to
//! the peer.
//!
//! Source: Pulsar `ServerCnx` and `PulsarHandler`.

mod ack;
mod consumer;
mod handshake;
mod liveness;
mod lookup;
mod panics;
mod producer;
mod schema;
mod seek;
mod send;
mod session;
pub(crate) mod topic_list;
mod watch;

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};
use weir_broker::{ClientOrigin, ConnectionBudget};
use weir_listing::Client;
use weir_net::{Incoming, ReadHalf};
use weir_pulsar_common::watch_frames::unwatchable_error;
use weir_pulsar_common::{ClientKind, ConnectionError, RequestError, frames, next_connection_id};
use weir_wire::pulsar::command::{Command, CommandPong};
use weir_wire::pulsar::{Frame, Limits};

use super::Service;
use super::memory::SharedMemory;
use super::outbox::{Outbox, outbox};
use super::reader::FrameReader;
use super::response_queue::ResponseQueue;
use super::{permissions, transactions};
use consumer::ConsumerHandle;
use panics::Panics;
use producer::ProducerHandle;
use session::Session;
use watch::Watcher;
use weir_net::eviction::EvictingSocket;
use weir_net::memory::Pool;

pub(crate) use liveness::{Liveness, Peers};
pub use lookup::check_listener_name;
pub use seek::last_batch_index;

/// Maximum frame size before the handshake: just enough for a CONNECT with a token.
const MAX_HANDSHAKE_FRAME: usize = 64 * 1024;

/// Maximum number of pending topic list and schema requests per connection. Reading pauses at the limit.
const MAX_LARGE_REQUESTS: usize = 8;

/// Number of closed producer IDs to remember, so that SENDs still in flight at the close can be ignored.
const MAX_CLOSED_PRODUCERS: usize = 256;

struct Connection<'s> {
    service: &'s Arc<Service>,
    peers: &'s Peers,
    /// The local address that the peer connected to.
    local: SocketAddr,
    peer: SocketAddr,
    /// The peer's verified certificate.
    certificate: Option<Vec<u8>>,
    session: &'s Session,
    /// The client's identity, for topic listings.
    client: Client,
    /// The negotiated protocol version.
    protocol: i32,
    kind: ClientKind,
    /// The client's address and version, for statistics.
    origin: ClientOrigin,
    /// Whether the CONNECT handshake is complete.
    is_connected: bool,
    /// Queue for frames that are sent immediately: pings and messages.
    outbox: Outbox,
    /// Responses to requests, in order.
    responses: ResponseQueue,
    /// Send receipts, in order.
    receipts: ResponseQueue,
    /// Acknowledgements that need no response.
    acks: ResponseQueue,
    /// GET_LAST_MESSAGE_ID responses, each sent when it is ready.
    last_messages: ResponseQueue,
    /// Delivery memory budget shared by the connection's consumers.
    share: ConnectionBudget,
    /// One permit per byte that is published but not yet durable.
    publish_permits: Arc<Semaphore>,
    /// One permit for each of [`MAX_LARGE_REQUESTS`].
    large_requests: Arc<Semaphore>,
    /// Memory reservations for large requests and responses.
    memory: Arc<SharedMemory>,
    producers: HashMap<u64, ProducerHandle>,
    consumers: HashMap<u64, ConsumerHandle>,
    /// Topic list watchers by watcher ID. They end with the connection.
    watchers: HashMap<u64, Watcher>,
    /// Cancelled when the pattern of a watch can no longer be applied.
    unwatchable: CancellationToken,
    closed_producers: VecDeque<u64>,
    panics: Panics,
}

/// Serves a connection until it ends.
pub(super) async fn run(
    incoming: Incoming,
    peer: SocketAddr,
    service: &Arc<Service>,
    budget: Pool,
    peers: &Peers,
    stop: CancellationToken,
) {
    let Some((socket, local)) = incoming.establish().await else { return };
    let id = next_connection_id();
    let origin = ClientOrigin { address: format!("/{peer}"), connection: id, ..ClientOrigin::default() };
    let client = Client { connection: id, peer: peer.ip().to_string(), version: String::new(), role: None };
    let limits = &service.limits;
    let (certificate, session) = (socket.peer_certificate().map(Vec::from), Session::default());
    let (reader, writer_half) = socket.into_split();
    let (outbox, writer) = outbox(limits.pending_output.bytes(), limits.keep_alive.saturating_mul(2));
    let (responses, response_task) = ResponseQueue::new(limits.pending_requests, outbox.clone());
    let (receipts, receipt_task) = ResponseQueue::new(limits.pending_requests, outbox.clone());
    let (acks, ack_task) = ResponseQueue::new(limits.pending_requests, outbox.clone());
    let (last_messages, last_message_task) =
        ResponseQueue::unordered(limits.pending_requests, outbox.clone());
    let liveness = Arc::new(Liveness::default());
    let registration = peers.register(id, Arc::clone(&liveness), outbox.clone());
    let publish_permits = limits.pending_publish.bytes().clamp(1, Semaphore::MAX_PERMITS);

    let (mut tasks, panics) = (JoinSet::new(), Panics::default());
    tasks.spawn(panics.watch("the responses of a connection", response_task));
    tasks.spawn(panics.watch("the receipts of a connection", receipt_task));
    tasks.spawn(panics.watch("the acknowledgements of a connection", ack_task));
    tasks.spawn(panics.watch("a search for the last message", last_message_task));
    let memory = SharedMemory::new(budget, Arc::clone(&service.listing));
    let mut writing = tokio::spawn(writer.run(EvictingSocket::new(writer_half, memory.blocks_others())));

    let mut connection = Connection {
        service,
        peers,
        local,
        peer,
        certificate,
        session: &session,
        client,
        protocol: 0,
        kind: ClientKind::default(),
        origin,
        is_connected: false,
        outbox: outbox.clone(),
        responses,
        receipts,
        acks,
        last_messages,
        share: service.broker.connection_budget(),
        publish_permits: Arc::new(Semaphore::new(publish_permits)),
        large_requests: Arc::new(Semaphore::new(MAX_LARGE_REQUESTS)),
        memory,
        producers: HashMap::new(),
        consumers: HashMap::new(),
        watchers: HashMap::new(),
        unwatchable: CancellationToken::new(),
        closed_producers: VecDeque::new(),
        panics: panics.clone(),
    };
    let unwatchable = connection.unwatchable.clone();
    let mut written = None;
    let ended = tokio::select! {
        biased;
        result = &mut writing => { written = Some(result); Ok(()) }
        () = stop.cancelled() => Ok(()),
        reason = session.watch(service, outbox.clone()) => Err(ConnectionError::Unauthorized(reason.to_owned())),
        reason = liveness.watch(limits, outbox) => Err(ConnectionError::Violation(reason.to_owned())),
        () = panics.occurred() => Err(ConnectionError::Violation("a task of the connection failed".to_owned())),
        () = unwatchable.cancelled() => Err(unwatchable_error()),
        // Contained, because only `close` releases the producers and consumers.
        ended = weir_tasks::contain_async("a connection", connection.read(reader, &liveness)) => {
            ended.unwrap_or_else(|panic| Err(ConnectionError::Violation(panic.to_string())))
        }
    };
    match &ended {
        Ok(()) => debug!("closed"),
        Err(ConnectionError::Disconnected(_) | ConnectionError::Socket(_)) => debug!("the peer disconnected"),
        Err(ConnectionError::Unauthorized(reason)) => {
            info!(role = connection.client.role.as_deref(), %reason, "closing the connection");
        }
        Err(ConnectionError::Violation(reason)) => {
            service.metrics.pulsar.protocol_errors.inc();
            info!(%reason, "closing the connection");
        }
    }
    connection.close().await;
    drop(registration);
    if written.is_some() {
        return;
    }
    // Unless the peer violated the protocol, finish in-flight requests, so that a publish that becomes
    // durable gets its receipt. Allow only half of the drain timeout: the broker also needs time to shut down
    // cleanly, even if the peer does not read.
    let violated = matches!(ended, Err(ConnectionError::Violation(_)));
    let drain_timeout = if violated { Duration::ZERO } else { limits.drain_timeout / 2 };
    let abort = writing.abort_handle();
    let finish = async {
        while tasks.join_next().await.is_some() {}
        writing.await
    };
    // On timeout, dropping the `JoinSet` aborts the response queue tasks.
    if tokio::time::timeout(drain_timeout, finish).await.is_err() {
        abort.abort();
    }
}

impl Connection<'_> {
    async fn read(&mut self, socket: ReadHalf, liveness: &Arc<Liveness>) -> Result<(), ConnectionError> {
        let limits = Limits::server(self.service.limits.max_message_size.bytes());
        let first = Limits { frame: limits.frame.min(MAX_HANDSHAKE_FRAME), ..limits };
        let mut reader = FrameReader::new(socket, first, Arc::clone(&self.memory), Arc::clone(liveness));
        while let Some(frame) = reader.next().await? {
            liveness.record_command();
            self.frame(frame).await?;
            if self.is_connected {
                liveness.record_handshake();
                reader.set_limits(limits);
            }
        }
        Ok(())
    }

    async fn frame(&mut self, frame: Frame) -> Result<(), ConnectionError> {
        let command = match frame {
            Frame::Simple(command) => command,
            Frame::Payload(Command::Send(send), entry) => {
                self.require_handshake("SEND")?;
                return self.send(&send, entry).await;
            }
            Frame::Payload(command, _) => return Err(unexpected_command(command.name())),
            Frame::Unknown(number) => {
                return Err(ConnectionError::Violation(format!("unsupported command type {number}")));
            }
        };
        if let Command::Connect(connect) = command {
            return self.connect(connect).await;
        }
        self.require_handshake(command.name())?;
        let lease = match self.session.authorize(self.service, &command) {
            Ok(lease) => lease,
            Err(error) => {
                return Ok(self
                    .responses
                    .push_ready(frames::simple(permissions::refusal(&command, error)))
                    .await?);
            }
        };
        match command {
            Command::Ping(_) => Ok(self.outbox.send(frames::simple(CommandPong {})).await?),
            // Receiving the frame has already updated the liveness state.
            Command::Pong(_) => Ok(()),
            Command::AuthResponse(response) => self.refresh(response).await,
            Command::PartitionedTopicMetadata(request) => self.partitions(request).await,
            Command::LookupTopic(request) => self.lookup(request).await,
            Command::GetTopicsOfNamespace(request) => self.list_topics(request).await,
            Command::Producer(request) => self.add_producer(request, lease).await,
            Command::CloseProducer(request) => self.close_producer(request).await,
            Command::Subscribe(request) => self.subscribe(request, lease).await,
            Command::Flow(request) => self.flow(&request).await,
            Command::Ack(request) => self.acknowledge(request).await,
            Command::RedeliverUnacknowledgedMessages(request) => {
                self.redeliver(&request);
                Ok(())
            }
            Command::Unsubscribe(request) => self.unsubscribe(request).await,
            Command::CloseConsumer(request) => self.close_consumer(request).await,
            Command::Seek(request) => self.seek(request).await,
            Command::GetLastMessageId(request) => self.last_message_id(request).await,
            Command::ConsumerStats(request) => self.consumer_stats(request).await,
            Command::GetSchema(request) => self.schema(request).await,
            Command::GetOrCreateSchema(request) => self.register_schema(request).await,
            Command::WatchTopicList(request) => self.watch_topics(request, lease).await,
            Command::WatchTopicListClose(request) => self.close_watch(request).await,
            other => match transactions::error_response(&other) {
                Some(response) => Ok(self.responses.push_ready(frames::simple(response)).await?),
                None => Err(unexpected_command(other.name())),
            },
        }
    }

    fn require_handshake(&self, command: &str) -> Result<(), ConnectionError> {
        match self.is_connected {
            true => Ok(()),
            false => Err(ConnectionError::Violation(format!("received {command} before CONNECT"))),
        }
    }

    /// Responds to a request with an error.
    async fn reject(&self, request_id: u64, error: RequestError) -> Result<(), ConnectionError> {
        debug!(request_id, code = %error.code, text = error.text, "request rejected");
        Ok(self.responses.push_ready(frames::error(request_id, error.code, error.text)).await?)
    }

    /// Waits for a permit for another request with a large response.
    async fn admit_large_request(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.large_requests).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Returns whether the connection may open another producer, consumer or watcher.
    fn can_open_handle(&self) -> bool {
        self.producers.len() + self.consumers.len() + self.watchers.len()
            < self.service.limits.handles_per_connection
    }

    /// Fails if the connection may not open another producer or consumer.
    fn check_handle_limit(&self) -> Result<(), RequestError> {
        if self.can_open_handle() {
            return Ok(());
        }
        let text = format!(
            "too many producers and consumers on this connection; the limit is {} \
             (limits.handles-per-connection)",
            self.service.limits.handles_per_connection
        );
        Err(RequestError::temporary(text))
    }

    /// Records that a producer was closed, so that its in-flight SENDs are not treated as protocol
    /// violations.
    fn remember_closed(&mut self, producer_id: u64) {
        if self.closed_producers.len() == MAX_CLOSED_PRODUCERS {
            self.closed_producers.pop_front();
        }
        self.closed_producers.push_back(producer_id);
    }

    /// Closes the connection's producers and consumers. Their names are free again when this returns.
    async fn close(mut self) {
        // Watchers and producers hold clones of the response queue, which ends only when all clones are dropped.
        self.watchers.clear();
        self.service.listing.remove_connection(self.client.connection);
        for (_, producer) in self.producers.drain() {
            producer.close().await;
        }
        for (_, consumer) in self.consumers.drain() {
            consumer.close().await;
        }
    }
}

fn unexpected_command(command: &str) -> ConnectionError {
    ConnectionError::Violation(format!("{command} is not a valid command for a server"))
}
