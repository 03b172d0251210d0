//! Filter server and proxy for stock RocketMQ brokers.
//!
//! weir queries the cluster's name server for its brokers and opens a *broker proxy* for each: a local
//! address through which clients reach that broker. Consumers with a class filter connect to it in one of two
//! modes:
//!
//! - *Filter server mode*: weir registers the proxy address with the broker as a filter server (request 301),
//!   and the name server passes it on to consumers. Brokers support this up to 4.9.5 and 5.1.0.
//! - *Proxy mode*: clients use weir as their name server. weir forwards their requests and replaces the
//!   broker addresses in the responses with proxy addresses. This works with all broker versions.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `connector` | TLS to the cluster, and signatures on weir's own requests |
//! | `upstream` | Connection to a name server or broker |
//! | `check` | The RocketMQ part of `weir gateway check` |
//! | `former_registrations` | Adopts the filters in the directory of a former key |
//! | `name_servers` | The choice among several name servers |
//! | `deployment` | What the instances of one deployment record: its ID, and which broker has which port |
//! | `ports` | The listening sockets |
//! | `broker_proxies` | Broker discovery and the proxy address of each broker |
//! | `retry` | Messages that a filter reschedules or fails on |
//! | `proxied_groups` | What kind of consumers a group has behind RocketMQ's proxy |
//! | `broker_session` | weir's own connection to a broker: filter server registration and retry processing |
//! | `sample` | What the admin API reads: recent messages, backlogs and waiting retries |
//! | `unclassified` | The warning about requests that weir does not know |
//! | `relay` | A client connection and its upstream connection, with filtered pulls and route rewriting |

mod broker_proxies;
mod broker_session;
mod check;
mod connector;
mod deployment;
mod former_registrations;
mod name_servers;
mod ports;
mod proxied_groups;
mod relay;
mod retry;
mod sample;
mod unclassified;
mod upstream;

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::{OnceCell, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug, info_span};
use weir_filter::Workers;
use weir_net::memory::Memory;
use weir_net::{Acceptor, Listener, Metrics};
use weir_state::Stores;
use weir_tasks::{essential, report_failure};

use crate::acl::Security;
use crate::evaluate::Evaluator;
pub use crate::evaluate::VerdictObserver;
use crate::group_filters::GroupFilters;
use crate::locks::Locks;
use crate::{class_filter, frames};
use broker_proxies::{BrokerProxies, Target};
pub use check::Check;
pub use connector::Connector;
use deployment::Deployment;
pub use ports::Listeners;
use proxied_groups::ProxiedGroups;
pub use retry::waiting::WaitingRetries;
pub use sample::Sampler;
use unclassified::Unclassified;
use upstream::{ServerKind, Upstream, UpstreamReader};

/// The name of the task that accepts the connections of one port.
const LISTENER: &str = "rocketmq-listener";

/// Resource limits for peers of the gateway.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of client connections. Further connections are closed.
    pub connections: usize,
    /// Maximum number of pending pulls and other locally handled requests per connection. Reading pauses at
    /// the limit.
    pub pulls: usize,
    /// Maximum frame size in bytes.
    pub frame: usize,
    /// Maximum size in bytes of a filter that a consumer registers.
    pub filter: usize,
    /// Maximum bytes queued for writing to one connection. Reading from their source pauses at the limit.
    pub pending_output: usize,
    /// Maximum bytes of requests in memory per connection. Reading from the client pauses at the limit.
    pub pending_requests: usize,
    /// Maximum bytes of messages in transit to a filter or the client, per connection. Reading from the
    /// broker pauses at the limit.
    pub pending_deliveries: usize,
    /// Maximum bytes of messages in transit, across all connections.
    pub total_pending_deliveries: usize,
    /// Maximum decompressed size of a message body in bytes, for filters that read it.
    pub max_decompressed_size: usize,
    /// Idle timeout. A connection is closed if the client sends no complete frame, or the peer reads nothing,
    /// for this long.
    pub idle_timeout: Duration,
    /// Silence after which a name server or broker is probed, and the time allowed for its response. At most 15
    /// seconds of it are used.
    pub keep_alive: Duration,
}

impl Limits {
    fn memory(&self) -> Memory {
        Memory::new(self.pending_requests, self.pending_deliveries, self.total_pending_deliveries)
    }
}

/// Gateway settings.
pub struct Options {
    /// The cluster's name servers as `host:port`. One that does not answer is skipped.
    pub name_servers: Vec<String>,
    /// How weir connects to them and to the brokers.
    pub connector: Arc<Connector>,
    /// TLS and access control for clients.
    pub security: Security,
    /// Resource limits for peers.
    pub limits: Limits,
    /// Maps a local listen address to the address that is advertised to clients.
    pub advertise: Box<dyn Fn(SocketAddr) -> String + Send + Sync>,
    /// The brokers' delay levels, starting with level 1. RocketMQ: `messageDelayLevel`.
    pub delay_levels: Vec<Duration>,
    /// Number of filter failures after which a message is dead-lettered; 0 means unlimited.
    pub max_attempts: u32,
    /// The directory of the former key `gateway.registrations`, whose filters are adopted.
    pub registrations: Option<PathBuf>,
    /// Where the deployment's ID and the brokers' ports are recorded.
    pub stores: Stores,
    /// Whether weir has run in this data directory before.
    pub has_used_directory: bool,
    /// Whether the shared state has had no change since `weir gateway init`.
    pub has_new_state: bool,
    /// Receives the reason why the gateway is not ready, until it is.
    pub unready_reason: watch::Sender<Option<String>>,
    /// Returns why the filters may be out of date. Meanwhile nothing is evaluated, and new connections are closed.
    pub stale_reason: Box<dyn Fn() -> Option<String> + Send + Sync>,
    /// Called with the verdicts that took effect. It must not block.
    pub on_verdicts: VerdictObserver,
    /// Reads through this gateway once it serves.
    pub sampler: Sampler,
    /// The metrics to update.
    pub metrics: Metrics,
}

/// A gateway to one cluster.
pub struct Gateway {
    filters: Arc<GroupFilters>,
    evaluator: Evaluator,
    options: Options,
    /// Memory budgets for the requests and responses of all clients.
    memory: Memory,
    /// Unique ID that identifies this instance to brokers on all its connections.
    client_id: String,
    proxies: BrokerProxies,
    /// Set before the first proxy opens.
    deployment: OnceCell<Deployment>,
    /// The index of the name server that answered last.
    preferred_name_server: AtomicUsize,
    schedule: retry::waiting::Schedule,
    /// The locks that clients have requested through this instance.
    locks: Locks,
    proxied_groups: ProxiedGroups,
    unclassified: Unclassified,
    acceptor: Acceptor,
    oversized_permits: Arc<Semaphore>,
    registration_permits: Arc<Semaphore>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Gateway {
    /// Serves until `stop` is cancelled, then waits for connections to send their in-flight responses.
    pub fn serve(
        filters: Arc<GroupFilters>,
        workers: Arc<Workers>,
        options: Options,
        listeners: Listeners,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Listeners { name_server, ports } = listeners;
            let process = std::process::id();
            // The process ID alone is not unique across containers.
            let client_id = format!("weir@{process}@{:016x}", RandomState::new().hash_one(process));
            let gateway = Arc::new(Self {
                filters,
                evaluator: Evaluator { workers, max_decompressed_size: options.limits.max_decompressed_size },
                memory: options.limits.memory(),
                acceptor: Acceptor::new(options.limits.connections, options.metrics.rocketmq.clone()),
                options,
                client_id,
                proxies: BrokerProxies::new(ports),
                deployment: OnceCell::new(),
                preferred_name_server: AtomicUsize::new(0),
                schedule: retry::waiting::Schedule::default(),
                locks: Locks::default(),
                proxied_groups: ProxiedGroups::default(),
                unclassified: Unclassified::default(),
                oversized_permits: Arc::new(Semaphore::new(frames::MAX_CONCURRENT_OVERSIZED)),
                registration_permits: Arc::new(Semaphore::new(class_filter::MAX_CONCURRENT_REGISTRATIONS)),
                tasks: TaskTracker::new(),
                stop: stop.clone(),
            });
            gateway.options.sampler.0.get_or_init(|| Arc::downgrade(&gateway));
            if stop.run_until_cancelled(gateway.adopt_registrations()).await.is_none() {
                return;
            }
            gateway.load_readiness().await;
            match name_server.map(TcpListener::from_std).transpose() {
                Ok(None) => {}
                Ok(Some(listener)) => gateway.start_accepting(listener, Target::NameServer),
                Err(error) => report_failure(LISTENER, &error.to_string()),
            }
            tokio::select! {
                () = stop.cancelled() => {}
                () = gateway.discover_brokers() => {}
                () = gateway.keep_posting_retries() => {}
                () = gateway.keep_posting_orderly_groups() => {}
                () = gateway.filters.keep_posting_uploaders() => {}
            }
            gateway.tasks.close();
            gateway.tasks.wait().await;
            gateway.acceptor.drain().await;
            gateway.post_retries().await;
        })
    }

    fn start_accepting(self: &Arc<Self>, tcp: TcpListener, target: Target) {
        self.tasks.spawn(essential(LISTENER, Arc::clone(self).accept(tcp, target)));
    }

    async fn accept(self: Arc<Self>, tcp: TcpListener, target: Target) {
        let closed = match &target {
            Target::NameServer => self.stop.clone(),
            Target::Broker(proxy) => proxy.closed.clone(),
        };
        let serve = |socket, peer| {
            relay::run(socket, peer, target.clone(), Arc::clone(&self), closed.clone())
                .instrument(info_span!("rocketmq", %peer))
        };
        let encryption = self.options.security.encryption.clone();
        self.acceptor
            .run([Listener::new(tcp, encryption, self.options.security.proxies.clone())], &closed, serve)
            .await;
    }

    /// Connects to the client's name server or broker. Returns `None` if it is unreachable.
    async fn connect(&self, target: &Target) -> Option<(Arc<Upstream>, UpstreamReader)> {
        let Options { connector, limits, .. } = &self.options;
        let connect = |kind, address: String| async move {
            Upstream::connect(connector, kind, &address, limits, &self.memory).await
        };
        let connected = match target {
            Target::NameServer => {
                let first = self.try_name_servers(|address| connect(ServerKind::NameServer, address));
                first.await.map(|(_, connected)| connected)
            }
            Target::Broker(proxy) => connect(ServerKind::Broker, proxy.broker_address()).await,
        };
        connected.inspect_err(|error| debug!(%error, "cannot connect to the upstream server")).ok()
    }
}
