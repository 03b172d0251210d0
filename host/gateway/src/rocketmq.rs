//! Beside real RocketMQ brokers, and in front of them.
//!
//! weir asks the cluster's name server which brokers there are, and opens a *door* (`doors`) for each: an address of
//! its own, at which clients reach that broker through weir. Consumers with a class filter come to it in either way:
//!
//! - *beside*: weir tells the broker that its door is a filter server (301), and the name server tells the consumers.
//!   Brokers take that up to 4.9.5 and 5.1.0.
//! - *in front*: clients have weir as their name server. It passes their questions on, and answers with its doors in the
//!   place of the brokers. This goes with every broker.
//!
//! | module | does |
//! | --- | --- |
//! | `doors` | the brokers that there are, and the address of each here |
//! | `keeping` | weir's own connection to a broker: registers there, and looks after what waits there |
//! | `relay` | a client's connection, and its counterpart |
//! | `route` | where brokers are: what a name server says, with doors in their place |
//! | [`classes`] | what consumers register to be filtered by |
//! | [`frames`] | reads frames within a memory budget |
//! | [`large`] | requests that are larger than any message |
//! | `shared` | the same, in a folder that several instances share |
//! | `pull` | pulls that a filter judges |
//! | [`judging`] | messages before a group's filter |
//! | `later` | messages that a filter puts off, or breaks on |
//! | [`marks`] | what is written on them |
//! | `remote` | a connection to a name server or broker |

pub mod classes;
mod doors;
pub mod frames;
pub mod judging;
mod keeping;
pub mod large;
mod later;
pub mod marks;
mod pull;
mod relay;
mod remote;
mod route;
mod shared;

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug, error, info_span, warn};
use weir_filter::{GroupFilters, Workers};

use crate::memory::Memory;
use crate::metrics::{Counted, Metrics};
use doors::Doors;
pub use doors::Listeners;
use judging::Verdicts;
use relay::Counterpart;
use remote::{Own, Reading, Remote};
use shared::Shared;

/// What one peer may make us hold.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Connections of clients at one time; further ones are closed.
    pub connections: usize,
    /// Pulls of one connection that may wait, and other requests that are answered here; then reading stops.
    pub pulls: usize,
    /// The largest frame, in bytes.
    pub frame: usize,
    /// The largest filter that a consumer may register, in bytes.
    pub filter: usize,
    /// Bytes of one connection that wait to be written to it; then whatever it comes from is not read.
    pub pending_output: usize,
    /// Bytes of requests of one connection that are in memory; then the client is not read.
    pub pending_requests: usize,
    /// Bytes of messages of one connection that are on their way to a filter or the client; then the broker is not read.
    pub pending_deliveries: usize,
    /// The same for all connections together.
    pub all_deliveries: usize,
    /// How many bytes a message's body may have once it is unpacked, for filters that read it.
    pub largest_unpacked: usize,
    /// A client from which no whole frame comes for so long is closed, and so is a peer that takes nothing.
    pub idle: Duration,
}

impl Limits {
    fn memory(&self) -> Memory {
        Memory::new(self.pending_requests, self.pending_deliveries, self.all_deliveries)
    }
}

/// Receives a topic, a group, messages, and the verdicts of the group's filter on them.
pub type VerdictObserver = Box<dyn Fn(&str, &str, &[Bytes], &Verdicts) + Send + Sync>;

/// How to be a gateway.
pub struct Options {
    /// The cluster's name servers, `host:port` each. The first one that can be connected to is asked.
    pub name_servers: Vec<String>,
    /// What one peer may make us hold.
    pub limits: Limits,
    /// What clients are told of an address of ours, by which they can reach it.
    pub advertise: Box<dyn Fn(SocketAddr) -> String + Send + Sync>,
    /// The brokers' levels of delay, the first one being level 1. RocketMQ: `messageDelayLevel`.
    pub delay_levels: Vec<Duration>,
    /// A filter that breaks on a message is asked so often, then the message is a dead letter; 0: for ever.
    pub tries: u32,
    /// A folder in which instances share what groups register.
    pub registrations: Option<PathBuf>,
    /// Called with the verdicts that took effect. It must not block.
    pub on_verdicts: VerdictObserver,
    /// What is counted.
    pub metrics: Metrics,
}

/// A gateway to one cluster.
pub struct Gateway {
    /// What groups registered to be filtered by.
    filters: Arc<GroupFilters>,
    /// The threads that ask it.
    workers: Arc<Workers>,
    options: Options,
    /// For the requests and responses of all clients.
    memory: Memory,
    /// What brokers know this instance by, whatever its connections; no other one has it.
    client_id: String,
    doors: Doors,
    shared: Option<Shared>,
    /// As many permits as there may be connections.
    free: Arc<Semaphore>,
    /// As many permits as there may be requests that are larger than any message.
    large: Arc<Semaphore>,
    /// As many permits as filters may be registered at one time.
    registering: Semaphore,
    /// Everything that runs.
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// How long to wait before accepting again when the system gives no socket (too many open files).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

impl Gateway {
    /// Serves until `stop`, then waits until connections have been sent what is under way.
    pub async fn serve(
        filters: Arc<GroupFilters>,
        workers: Arc<Workers>,
        options: Options,
        listeners: Listeners,
        stop: CancellationToken,
    ) {
        let (name_server, doors) = listeners.split();
        let free = Arc::new(Semaphore::new(options.limits.connections.min(Semaphore::MAX_PERMITS)));
        let tasks = TaskTracker::new();
        let shared = options.registrations.as_deref().map(Shared::new);
        let process = std::process::id();
        // Processes in containers have the same numbers.
        let client_id = format!("weir@{process}@{:016x}", RandomState::new().hash_one(process));
        let gateway = Arc::new(Self {
            filters,
            workers,
            memory: options.limits.memory(),
            options,
            client_id,
            doors,
            shared,
            free,
            large: Arc::new(Semaphore::new(large::MAX_AT_ONCE)),
            registering: Semaphore::new(classes::MAX_AT_ONCE),
            tasks,
            stop: stop.clone(),
        });
        // Before anybody pulls.
        gateway.look_at_shared().await;
        match name_server.map(TcpListener::from_std).transpose() {
            Ok(None) => {}
            Ok(Some(listener)) => {
                gateway.tasks.spawn(Arc::clone(&gateway).accept(listener, Counterpart::NameServer));
            }
            Err(error) => error!(%error, "weir is not the name server of clients"),
        }
        tokio::select! {
            () = stop.cancelled() => {}
            () = gateway.look_for_brokers() => {}
            () = gateway.keep_looking_at_shared() => {}
        }
        gateway.tasks.close();
        gateway.tasks.wait().await;
    }

    async fn keep_looking_at_shared(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(shared::LOOK).await;
            self.look_at_shared().await;
        }
    }

    /// Takes what other instances have registered, if they share it.
    async fn look_at_shared(self: &Arc<Self>) {
        if self.shared.is_none() {
            return;
        }
        let gateway = Arc::clone(self);
        let looking = tokio::task::spawn_blocking(move || {
            if let Some(shared) = &gateway.shared {
                shared.look(&gateway.filters);
            }
        });
        if let Err(panicked) = looking.await {
            error!(%panicked, "what other instances registered is not known");
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, to: Counterpart) {
        let closed = match &to {
            Counterpart::NameServer => self.stop.clone(),
            Counterpart::Broker(door) => door.closed.clone(),
        };
        loop {
            let accepted = tokio::select! {
                () = closed.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let (socket, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn!(%error, "no connection could be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() else {
                // Nothing is said before a request: the protocol has no words for it.
                debug!(%peer, "a connection too many was closed");
                self.options.metrics.connections_refused.inc();
                continue;
            };
            let (gateway, to) = (Arc::clone(&self), to.clone());
            self.tasks.spawn(
                async move {
                    let _counted = Counted::new(&gateway.options.metrics.connections);
                    let stop = gateway.stop.clone();
                    relay::run(socket, peer, to, gateway, stop).await;
                    drop(permit);
                }
                .instrument(info_span!("rocketmq", %peer)),
            );
        }
    }

    /// Connects to whom a client means to talk to; `None` if that is away.
    async fn connect(&self, to: &Counterpart) -> Option<(Arc<Remote>, Reading)> {
        let addresses = match to {
            Counterpart::NameServer => self.options.name_servers.clone(),
            Counterpart::Broker(door) => vec![door.broker_address()],
        };
        for address in addresses {
            match Remote::connect(&address, &self.options.limits, &self.memory).await {
                Ok(connected) => return Some(connected),
                Err(error) => debug!(address, %error, "cannot be connected to"),
            }
        }
        None
    }

    /// The first name server that can be connected to, for requests of weir's own.
    async fn name_server(&self) -> io::Result<Own> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "there is none");
        for address in &self.options.name_servers {
            match Remote::alone(address, &self.options.limits).await {
                Ok(connected) => return Ok(connected),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}
