//! Pulsar protocol listener for unmodified Java, C++, Python, Go and Rust clients.
//!
//! `weir-wire` decodes bytes into frames and commands, and a [`Connection`](connection::Connection) processes
//! them in order. Each family of commands has a module that turns a command into broker calls and their
//! result into a response. Only [`errors`] maps failures to protocol error codes.

mod ack;
mod client_kind;
mod connection;
mod consumer;
mod decoder;
mod errors;
mod frames;
mod handshake;
mod lookup;
mod memory;
mod message_view;
pub(crate) mod outbox;
mod producer;
mod reader;
mod response_queue;
mod rest_entry;
mod schema;
mod seek;
mod send;
mod topic_list;
mod transactions;
mod watch;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug, info_span, warn};
use weir_broker::{Broker, Listing};
use weir_wire::pulsar::{NO_REQUEST, ServerError};

use crate::buffers::BufferBudget;
use crate::config::Limits;
use crate::metrics::Metrics;

pub(crate) use decoder::{MAX_DECOMPRESSION_RATIO, PulsarEntryDecoder};
pub(crate) use lookup::check_listener_name;
pub(crate) use message_view::view_message;
pub(crate) use rest_entry::as_http;
pub(crate) use seek::last_batch_index;

/// State shared by all connections.
pub(crate) struct Service {
    /// The embedded broker.
    pub(crate) broker: Arc<Broker>,
    /// Decides which topics a client may see.
    pub(crate) listing: Arc<Listing>,
    /// Resource limits for peers.
    pub(crate) limits: Limits,
    /// The address that lookups return.
    pub(crate) advertised: AdvertisedAddress,
    /// The metrics to update.
    pub(crate) metrics: Metrics,
}

/// The address that is advertised to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdvertisedAddress {
    /// `host`, `host:port`, or empty.
    configured: String,
    /// The port of the listener.
    port: u16,
}

impl AdvertisedAddress {
    /// Creates the address from the value of `listen.advertised` and the bound port.
    pub(crate) fn new(configured: &str, port: u16) -> Self {
        Self { configured: configured.to_owned(), port }
    }

    /// Returns the same host with another port. A port in `listen.advertised` applies only to the Pulsar
    /// listener.
    pub(crate) fn with_port(&self, port: u16) -> Self {
        let host = match self.configured.rsplit_once(':') {
            Some((host, end))
                if end.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')) =>
            {
                host
            }
            _ => &self.configured,
        };
        Self { configured: host.to_owned(), port }
    }

    /// Returns `host:port` for a client that connected to `local`, an address known to work for that client.
    pub(crate) fn address(&self, local: SocketAddr) -> String {
        let has_port = |text: &str| {
            let port = text.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>()));
            // An IPv6 address without brackets has colons and no port.
            matches!(port, Some((host, Ok(_))) if !host.contains(':') || host.ends_with(']'))
        };
        match self.configured.as_str() {
            "" => SocketAddr::new(local.ip(), self.port).to_string(),
            host if has_port(host) => host.to_owned(),
            host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{}", self.port),
            host => format!("{host}:{}", self.port),
        }
    }
}

/// Pause after a failed `accept`, for example when there are too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections until `stop` is cancelled, then waits for open connections to send their in-flight
/// responses.
pub(crate) async fn serve(listener: TcpListener, service: Arc<Service>, stop: CancellationToken) {
    let connections = TaskTracker::new();
    let connection_permits = Arc::new(Semaphore::new(service.limits.connections));
    let budget = Arc::new(BufferBudget::default());
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&connection_permits).try_acquire_owned() else {
            reject_connection(&socket, &service);
            continue;
        };
        service.metrics.connections_opened.inc();
        let (service, budget, stop) = (Arc::clone(&service), Arc::clone(&budget), stop.clone());
        let span = info_span!("pulsar", %peer);
        connections.spawn(
            async move {
                service.metrics.connections.inc();
                connection::run(socket, &service, budget, stop).await;
                service.metrics.connections.dec();
                drop(permit);
            }
            .instrument(span),
        );
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

/// Sends a "too many connections" error if that is possible without blocking. The caller closes the socket.
fn reject_connection(socket: &TcpStream, service: &Service) {
    service.metrics.connections_refused.inc();
    let text = format!("too many connections; the limit is {}", service.limits.connections);
    let frame = frames::error(NO_REQUEST, ServerError::NotAllowedError, text);
    if let Err(error) = socket.try_write(&frame.head) {
        debug!(%error, "connection limit reached; closed the new connection without an error response");
    }
}
