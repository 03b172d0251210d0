//! Pulsar connection: its state and the loop that processes its commands in order.
//!
//! Each command completes before the next is read, except for work that is put in a [`ResponseQueue`]:
//! listings, watches, receipts and acknowledgements. Responses are therefore sent in request order. The
//! exception is GET_LAST_MESSAGE_ID, which is answered when its result is ready, because filters may need
//! seconds for it. When a response queue or the outbox is full, the loop waits, which applies backpressure to
//! the peer.
//!
//! Source: Pulsar `ServerCnx` and `PulsarHandler`.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};
use weir_broker::{ClientOrigin, Share};
use weir_listing::Client;
use weir_wire::pulsar::command::{Command, CommandPing, CommandPong};
use weir_wire::pulsar::{Frame, Limits};

use super::Service;
use super::client_kind::ClientKind;
use super::consumer::Consuming;
use super::errors::Refused;
use super::frames;
use super::lane::Lane;
use super::memory::SharedMemory;
use super::outbox::{Closed, Outbox, outbox};
use super::producer::Producing;
use super::reader::FrameReader;
use super::transactions;
use super::watch::Watcher;
use crate::buffers::{BufferBudget, EvictingSocket};

/// Maximum frame size before the handshake: just enough for a CONNECT with a token.
const MAX_FIRST_FRAME: usize = 64 * 1024;

/// Maximum number of pending topic list and schema requests per connection. Reading pauses at the limit.
const MAX_LARGE_REQUESTS: usize = 8;

/// Number of closed producer IDs to remember, so that SENDs still in flight at the close can be ignored.
const MAX_CLOSED_REMEMBERED: usize = 256;

/// The next connection ID.
static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(0);

/// The reason why a connection ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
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

/// The state of a connection.
pub(super) struct Connection<'s> {
    pub(super) service: &'s Arc<Service>,
    /// The local address that the peer connected to.
    pub(super) local: SocketAddr,
    /// The client's identity, for topic listings.
    pub(super) client: Client,
    /// The negotiated protocol version.
    pub(super) protocol: i32,
    /// The client library.
    pub(super) kind: ClientKind,
    /// The client's address and version, for statistics.
    pub(super) origin: ClientOrigin,
    /// Whether the CONNECT handshake is complete.
    pub(super) greeted: bool,
    /// Queue for frames that are sent immediately: pings and messages.
    pub(super) outbox: Outbox,
    /// Responses to requests, in order.
    pub(super) answers: Lane,
    /// Send receipts, in order.
    pub(super) receipts: Lane,
    /// Acknowledgements that need no response.
    pub(super) acks: Lane,
    /// GET_LAST_MESSAGE_ID responses, each sent when it is ready.
    pub(super) last_messages: Lane,
    /// Delivery memory budget shared by the connection's consumers.
    pub(super) share: Share,
    /// One permit per byte that is published but not yet durable.
    pub(super) publishing: Arc<Semaphore>,
    /// One permit for each of [`MAX_LARGE_REQUESTS`].
    large_requests: Arc<Semaphore>,
    /// Memory reservations for large requests and responses.
    pub(super) memory: Arc<SharedMemory>,
    pub(super) producers: HashMap<u64, Producing>,
    pub(super) consumers: HashMap<u64, Consuming>,
    /// Topic list watchers by watcher ID. They end with the connection.
    pub(super) watchers: HashMap<u64, Watcher>,
    closed_producers: VecDeque<u64>,
}

/// Serves a connection until it ends.
pub(super) async fn run(
    socket: TcpStream,
    service: &Arc<Service>,
    budget: Arc<BufferBudget>,
    stop: CancellationToken,
) {
    // Responses are small and latency-sensitive, so disable Nagle's algorithm.
    let local = match socket.set_nodelay(true).and_then(|()| socket.local_addr()) {
        Ok(local) => local,
        Err(error) => return debug!(%error, "the connection closed before it could be served"),
    };
    // If the peer has already disconnected, the first read detects it.
    let peer = socket.peer_addr().map(|peer| peer.ip().to_string()).unwrap_or_default();
    let address = socket.peer_addr().map(|peer| format!("/{peer}")).unwrap_or_default();
    let origin = ClientOrigin { address, client_version: String::new() };
    let client =
        Client { connection: NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed), peer, version: String::new() };
    let limits = &service.limits;
    let (reader, writer_half) = socket.into_split();
    let (outbox, writer) = outbox(limits.pending_output.bytes(), limits.keep_alive.saturating_mul(2));
    let (answers, answering) = Lane::new(limits.pending_requests, outbox.clone());
    let (receipts, receipting) = Lane::new(limits.pending_requests, outbox.clone());
    let (acks, acking) = Lane::new(limits.pending_requests, outbox.clone());
    let (last_messages, finding) = Lane::in_any_order(limits.pending_requests, outbox.clone());
    let liveness = Liveness::default();
    let publishing = limits.pending_publish.bytes().clamp(1, Semaphore::MAX_PERMITS);

    let mut work = JoinSet::new();
    work.spawn(answering);
    work.spawn(receipting);
    work.spawn(acking);
    work.spawn(finding);
    let memory = SharedMemory::new(budget, Arc::clone(&service.listing));
    let mut writing = tokio::spawn(writer.run(EvictingSocket::new(writer_half, memory.blocks_others())));

    let mut connection = Connection {
        service,
        local,
        client,
        protocol: 0,
        kind: ClientKind::default(),
        origin,
        greeted: false,
        outbox: outbox.clone(),
        answers,
        receipts,
        acks,
        last_messages,
        share: service.broker.share(),
        publishing: Arc::new(Semaphore::new(publishing)),
        large_requests: Arc::new(Semaphore::new(MAX_LARGE_REQUESTS)),
        memory,
        producers: HashMap::new(),
        consumers: HashMap::new(),
        watchers: HashMap::new(),
        closed_producers: VecDeque::new(),
    };
    let mut written = None;
    let ended = tokio::select! {
        biased;
        result = &mut writing => { written = Some(result); Ok(()) }
        () = stop.cancelled() => Ok(()),
        reason = liveness.watch(limits, outbox) => Err(Ended::Violation(reason.to_owned())),
        ended = connection.read(reader, &liveness) => ended,
    };
    match &ended {
        Ok(()) => debug!("closed"),
        Err(Ended::Gone(_) | Ended::Socket(_)) => debug!("the peer disconnected"),
        Err(Ended::Violation(reason)) => {
            service.metrics.protocol_errors.inc();
            info!(%reason, "closing the connection");
        }
    }
    connection.close().await;
    if written.is_some() {
        return;
    }
    // Unless the peer violated the protocol, finish in-flight requests, so that a publish that becomes
    // durable gets its receipt. Allow only half of the drain timeout: the broker also needs time to shut down
    // cleanly, even if the peer does not read.
    let violated = matches!(ended, Err(Ended::Violation(_)));
    let patience = if violated { Duration::ZERO } else { limits.drain_timeout / 2 };
    let abort = writing.abort_handle();
    let finish = async {
        while work.join_next().await.is_some() {}
        writing.await
    };
    // On timeout, dropping the `JoinSet` aborts the response queue tasks.
    if tokio::time::timeout(patience, finish).await.is_err() {
        abort.abort();
    }
}

impl Connection<'_> {
    async fn read(&mut self, socket: OwnedReadHalf, liveness: &Liveness) -> Result<(), Ended> {
        let limits = Limits::server(self.service.limits.max_message_size.bytes());
        let first = Limits { frame: limits.frame.min(MAX_FIRST_FRAME), ..limits };
        let mut reader = FrameReader::new(socket, first, Arc::clone(&self.memory));
        while let Some(frame) = reader.next().await? {
            liveness.heard.store(true, Ordering::Relaxed);
            self.frame(frame).await?;
            if self.greeted {
                liveness.greeted.store(true, Ordering::Relaxed);
                reader.set_limits(limits);
            }
        }
        Ok(())
    }

    async fn frame(&mut self, frame: Frame) -> Result<(), Ended> {
        let command = match frame {
            Frame::Simple(command) => command,
            Frame::Payload(Command::Send(send), entry) => {
                self.handshaken("SEND")?;
                return self.send(&send, entry).await;
            }
            Frame::Payload(command, _) => return Err(not_for_servers(command.name())),
            Frame::Unknown(number) => {
                return Err(Ended::Violation(format!("unsupported command type {number}")));
            }
        };
        if let Command::Connect(connect) = command {
            return self.connect(connect).await;
        }
        self.handshaken(command.name())?;
        match command {
            Command::Ping(_) => Ok(self.outbox.send(frames::simple(CommandPong {})).await?),
            // Receiving the frame has already updated the liveness state.
            Command::Pong(_) | Command::AuthResponse(_) => Ok(()),
            Command::PartitionedTopicMetadata(request) => self.partitions(request).await,
            Command::LookupTopic(request) => self.lookup(&request).await,
            Command::GetTopicsOfNamespace(request) => self.list_topics(request).await,
            Command::Producer(request) => self.add_producer(request).await,
            Command::CloseProducer(request) => self.close_producer(request).await,
            Command::Subscribe(request) => self.subscribe(request).await,
            Command::Flow(request) => self.flow(&request),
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
            Command::WatchTopicList(request) => self.watch_topics(request).await,
            Command::WatchTopicListClose(request) => self.close_watch(request).await,
            other => match transactions::refusal(&other) {
                Some(refusal) => Ok(self.answers.answer(frames::simple(refusal)).await?),
                None => Err(not_for_servers(other.name())),
            },
        }
    }

    fn handshaken(&self, command: &str) -> Result<(), Ended> {
        match self.greeted {
            true => Ok(()),
            false => Err(Ended::Violation(format!("received {command} before CONNECT"))),
        }
    }

    /// Responds to a request with an error.
    pub(super) async fn refuse(&self, request_id: u64, refused: Refused) -> Result<(), Ended> {
        debug!(request_id, code = %refused.code, text = refused.text, "request rejected");
        Ok(self.answers.answer(frames::error(request_id, refused.code, refused.text)).await?)
    }

    /// Waits for a permit for another request with a large response.
    pub(super) async fn admit_large_request(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.large_requests).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Returns whether the connection may open another producer, consumer or watcher.
    pub(super) fn has_room(&self) -> bool {
        self.producers.len() + self.consumers.len() + self.watchers.len()
            < self.service.limits.handles_per_connection
    }

    /// Records that a producer was closed, so that its in-flight SENDs are not treated as protocol
    /// violations.
    pub(super) fn remember_closed(&mut self, producer_id: u64) {
        if self.closed_producers.len() == MAX_CLOSED_REMEMBERED {
            self.closed_producers.pop_front();
        }
        self.closed_producers.push_back(producer_id);
    }

    pub(super) fn was_closed(&self, producer_id: u64) -> bool {
        self.closed_producers.contains(&producer_id)
    }

    /// Closes the connection's producers and consumers. Their names are free again when this returns.
    async fn close(mut self) {
        // Watchers hold clones of the response queue, which ends only when all clones are dropped.
        self.watchers.clear();
        self.service.listing.forget(self.client.connection);
        for (_, producing) in self.producers.drain() {
            producing.close().await;
        }
        for (_, consuming) in self.consumers.drain() {
            consuming.close().await;
        }
    }
}

fn not_for_servers(command: &str) -> Ended {
    Ended::Violation(format!("{command} is not a valid command for a server"))
}

/// Keep-alive state of a connection.
#[derive(Default)]
struct Liveness {
    /// A command was received since the last check.
    heard: AtomicBool,
    /// The handshake is complete.
    greeted: AtomicBool,
}

impl Liveness {
    /// Pings a silent peer. Returns the reason to close the connection when the peer does not respond or does
    /// not complete the handshake in time. Only complete commands count as activity.
    async fn watch(&self, limits: &crate::config::Limits, outbox: Outbox) -> &'static str {
        tokio::time::sleep(limits.handshake_timeout).await;
        if !self.greeted.load(Ordering::Relaxed) {
            return "no CONNECT within the handshake timeout";
        }
        loop {
            let heard = self.heard.swap(false, Ordering::Relaxed);
            let ask = async {
                // If the peer is not reading, the ping blocks, and the keep-alive timer closes the
                // connection.
                if !heard {
                    let _closed = outbox.send(frames::simple(CommandPing {})).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = ask => {}
                () = tokio::time::sleep(limits.keep_alive) => {}
            }
            if !heard && !self.heard.load(Ordering::Relaxed) {
                return "keep-alive timeout: the peer did not respond to PING";
            }
        }
    }
}
