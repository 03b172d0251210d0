//! The listeners for RocketMQ clients: name server, broker, the broker's second port for older clients, and filter
//! server, all with the same handlers.
//!
//! Bytes become frames and headers in `weir-wire`; a [`connection`] takes them one after another and hands each
//! to the file of its family, on a task of its own: no request waits for another, and a pull that waits for
//! messages blocks nobody. What a failure is called on the wire is decided in [`errors`] alone.

mod classes;
mod clients;
mod connection;
mod deletion;
mod diagnosis;
mod errors;
mod finding;
mod groups;
mod inventory;
mod judging;
mod later;
mod locks;
mod offsets;
mod producers;
mod progress;
mod pull;
mod route;
mod selection;
mod send;
mod traffic;
mod verdicts;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug, info_span, warn};
use weir_broker::Workers;
use weir_broker::decisions::GroupDecisions;
use weir_broker::queues::Queues;
use weir_filter::GroupFilters;
use weir_gateway::memory::Memory;
use weir_gateway::rocketmq::{classes as registering, large};

use crate::config::{Limits, Rocketmq};
use crate::metrics::Metrics;
use crate::pulsar::{Advertised, MOST_UNPACKED};

pub(crate) use diagnosis::{Diagnosis, is_message_id};
use groups::Groups;
use later::Later;
use locks::Locks;
use producers::Producers;
use selection::Compiled;
use traffic::Traffic;
pub(crate) use verdicts::trace_gateway;

/// How many bodies are decompressed at a time, besides those that filters read.
const MAX_DECOMPRESSIONS: usize = 4;

/// What all connections share.
pub(crate) struct Service {
    /// Topics, queues, and the groups' offsets.
    queues: Arc<Queues>,
    /// Who consumes what.
    groups: Groups,
    /// The connected producers.
    producers: Producers,
    /// Message counts for admin tools.
    traffic: Traffic,
    /// What class filters decided recently.
    decisions: GroupDecisions,
    /// For the requests and responses of all connections.
    memory: Memory,
    /// See [`MAX_DECOMPRESSIONS`].
    decompressing: Semaphore,
    /// Queues that one consumer has for itself.
    locks: Locks,
    /// What groups registered to be filtered by.
    filters: Arc<GroupFilters>,
    /// The threads that ask it.
    workers: Arc<Workers>,
    /// What pulls want.
    compiled: Compiled,
    /// As many permits as filters may be registered at one time.
    registering: Semaphore,
    /// As many permits as there may be requests that are larger than any message.
    large: Arc<Semaphore>,
    /// As many permits as messages may be looked for at one time.
    finding: Semaphore,
    /// Messages that wait for their time.
    later: Later,
    /// What one peer may make us hold.
    limits: Limits,
    /// The largest filter that a consumer may register, in bytes.
    largest_filter: usize,
    /// What is configured for RocketMQ alone.
    config: Rocketmq,
    /// Topics come into being when a client first uses them.
    auto_create_topics: bool,
    /// The cluster's name.
    cluster: String,
    /// Where routes send clients.
    advertised: Advertised,
    /// Where they send consumers with a class filter; `None`: to the broker.
    filter_server: Option<Advertised>,
    /// The broker's own port.
    port: u16,
    /// A filter that breaks on a message is asked so often, then the message is a dead letter; 0: for ever.
    tries: u32,
    /// What is counted.
    metrics: Metrics,
}

/// What is configured elsewhere, and needed here.
pub(crate) struct Setting {
    pub(crate) limits: Limits,
    pub(crate) largest_filter: usize,
    pub(crate) config: Rocketmq,
    pub(crate) auto_create_topics: bool,
    pub(crate) cluster: String,
    pub(crate) advertised: Advertised,
    pub(crate) filter_server: Option<Advertised>,
    pub(crate) port: u16,
    pub(crate) tries: u32,
    pub(crate) metrics: Metrics,
    pub(crate) decisions: GroupDecisions,
}

impl Service {
    pub(crate) fn new(
        queues: Arc<Queues>,
        filters: Arc<GroupFilters>,
        workers: Arc<Workers>,
        setting: Setting,
    ) -> Self {
        let Setting {
            limits,
            largest_filter,
            config,
            auto_create_topics,
            cluster,
            advertised,
            filter_server,
            port,
            tries,
            metrics,
            decisions,
        } = setting;
        let later = Later::new(&queues, config.delay_levels.0.clone());
        Self {
            filters,
            workers,
            compiled: Compiled::default(),
            registering: Semaphore::new(registering::MAX_AT_ONCE),
            large: Arc::new(Semaphore::new(large::MAX_AT_ONCE)),
            finding: Semaphore::new(finding::MAX_AT_ONCE),
            later,
            filter_server,
            tries,
            queues,
            groups: Groups::default(),
            producers: Producers::default(),
            traffic: Traffic::new(later::now()),
            decisions,
            memory: Memory::new(
                limits.pending_publish.bytes(),
                limits.pending_deliveries.bytes(),
                limits.all_deliveries.bytes(),
            ),
            decompressing: Semaphore::new(MAX_DECOMPRESSIONS),
            locks: Locks::default(),
            limits,
            largest_filter,
            config,
            auto_create_topics,
            cluster,
            advertised,
            port,
            metrics,
        }
    }
}

impl Service {
    /// How many bytes a message may have once it is unpacked, for filters that read it.
    fn largest_unpacked(&self) -> usize {
        self.limits.max_message_size.bytes().saturating_mul(MOST_UNPACKED)
    }

    /// Runs `work`, which decompresses bodies one at a time, on a blocking thread.
    async fn decompress<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, errors::Refused> {
        let _permit = self.decompressing.acquire().await;
        offsets::blocking(|| Ok(work())).await
    }
}

/// The listening sockets.
pub(crate) struct Listeners {
    name_server: TcpListener,
    broker: TcpListener,
    /// Clients before 4.5.1 send what is to be answered quickly to the broker's port less two.
    second: TcpListener,
    /// `None`: the broker is it.
    filter_server: Option<TcpListener>,
}

/// How often a free pair of ports is looked for.
const TRIES: usize = 100;

impl Listeners {
    /// Binds them. Where the broker's port is 0, one is looked for whose neighbour is free, too.
    ///
    /// # Errors
    /// When an address cannot be listened on, with the key that names it.
    pub(crate) async fn bind(
        name_server: &str,
        broker: &str,
        filter_server: &str,
    ) -> Result<Self, (&'static str, String, io::Error)> {
        let failed = |key, address: &str| {
            let address = address.to_owned();
            move |error| (key, address, error)
        };
        let key = "listen.rocketmq-broker";
        let name_server_listener = TcpListener::bind(name_server)
            .await
            .map_err(failed("listen.rocketmq-name-server", name_server))?;
        let filter_server = match filter_server {
            "" => None,
            address => {
                let bound = TcpListener::bind(address).await;
                Some(bound.map_err(failed("listen.rocketmq-filter-server", address))?)
            }
        };
        let mut tries = 0;
        loop {
            let listener = TcpListener::bind(broker).await.map_err(failed(key, broker))?;
            let address = listener.local_addr().map_err(failed(key, broker))?;
            let second = SocketAddr::new(address.ip(), address.port().saturating_sub(2));
            tries += 1;
            match TcpListener::bind(second).await {
                Ok(second) => {
                    return Ok(Self {
                        name_server: name_server_listener,
                        broker: listener,
                        second,
                        filter_server,
                    });
                }
                Err(_) if broker.ends_with(":0") && tries < TRIES => {}
                Err(error) => return Err((key, second.to_string(), error)),
            }
        }
    }

    /// Where the name server is.
    pub(crate) fn name_server(&self) -> io::Result<SocketAddr> {
        self.name_server.local_addr()
    }

    /// Where the broker is.
    pub(crate) fn broker(&self) -> io::Result<SocketAddr> {
        self.broker.local_addr()
    }

    /// Where the filter server is, if it is not the broker.
    pub(crate) fn filter_server(&self) -> io::Result<Option<SocketAddr>> {
        self.filter_server.as_ref().map(TcpListener::local_addr).transpose()
    }

    /// Whether nobody from elsewhere can connect.
    pub(crate) fn are_loopback(&self) -> io::Result<bool> {
        let addresses = [Some(self.name_server()?), Some(self.broker()?), self.filter_server()?];
        Ok(addresses.into_iter().flatten().all(|address| address.ip().is_loopback()))
    }
}

/// How long to wait before accepting again when the system gives no socket (too many open files).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections until `stop`, then waits until those that are open have sent what is under way.
pub(crate) async fn serve(listeners: Listeners, service: Arc<Service>, stop: CancellationToken) {
    let connections = TaskTracker::new();
    let free = Arc::new(Semaphore::new(service.limits.connections));
    service.restore_subscriptions().await;
    service.later.go_on(&service);
    let accept = |listener| accept(listener, &service, &free, &connections, &stop);
    let accepting = [listeners.name_server, listeners.broker, listeners.second].map(accept);
    let [name_server, broker, second] = accepting;
    let filter_server = async {
        if let Some(listener) = listeners.filter_server {
            accept(listener).await;
        }
    };
    let expiry = stop.run_until_cancelled(service.expire_subscriptions());
    tokio::join!(name_server, broker, second, filter_server, expiry);
    connections.close();
    connections.wait().await;
    service.later.end().await;
}

async fn accept(
    listener: TcpListener,
    service: &Arc<Service>,
    free: &Arc<Semaphore>,
    connections: &TaskTracker,
    stop: &CancellationToken,
) {
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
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
        let Ok(permit) = Arc::clone(free).try_acquire_owned() else {
            // Nothing is said before a request: the protocol has no words for it.
            debug!(%peer, "a connection too many was closed");
            service.metrics.rocketmq_connections_refused.inc();
            continue;
        };
        let (service, stop) = (Arc::clone(service), stop.clone());
        connections.spawn(
            async move {
                service.metrics.rocketmq_connections.inc();
                connection::run(socket, peer, &service, stop).await;
                service.metrics.rocketmq_connections.dec();
                drop(permit);
            }
            .instrument(info_span!("rocketmq", %peer)),
        );
    }
}
