//! The embedded broker's Pulsar listener, for unmodified Java, C++, Python, Go and Rust clients.
//!
//! `weir-wire` decodes bytes into frames and commands, and `connection` processes them in order. Each of its
//! submodules handles a family of commands: it turns a command into broker calls and their result into a
//! response. Only `errors` maps failures to protocol error codes.

mod connection;
mod errors;
mod memory;
mod outbox;
mod permissions;
mod reader;
mod response_queue;
mod transactions;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info_span};
use weir_auth::Authenticator;
use weir_broker::Broker;
use weir_listing::Listing;
use weir_net::memory::Pool;
use weir_net::{Limits, Listener, Metrics, ServiceUrls};
use weir_pulsar_common::acceptor;

pub use connection::{check_listener_name, last_batch_index};

/// State shared by all connections.
pub struct Service {
    /// The embedded broker.
    pub broker: Arc<Broker>,
    /// Decides which topics a client may see.
    pub listing: Arc<Listing>,
    /// Resource limits for peers.
    pub limits: Limits,
    /// The addresses that lookups return.
    pub urls: ServiceUrls,
    /// Identifies clients.
    pub authenticator: Arc<Authenticator>,
    /// The metrics to update.
    pub metrics: Metrics,
}

/// Accepts connections until `stop` is cancelled, then waits for open connections to send their in-flight
/// responses.
pub fn serve(
    listeners: Vec<Listener>,
    service: Arc<Service>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let acceptor = acceptor(&service.limits, &service.metrics);
        let (pool, peers) = (Pool::default(), Arc::new(connection::Peers::default()));
        let serve = |incoming, peer| {
            let (service, pool, stop) = (Arc::clone(&service), pool.clone(), stop.clone());
            let peers = Arc::clone(&peers);
            async move { connection::run(incoming, peer, &service, pool, &peers, stop).await }
                .instrument(info_span!("pulsar", %peer))
        };
        acceptor.run(listeners, &stop, serve).await;
        acceptor.drain().await;
    })
}
