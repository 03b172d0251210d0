//! The admin address: Pulsar's REST as far as command line, listing and `pulsar-admin` need it, weir's own
//! under `/weir/v1`, and `/metrics`.
//!
//! One file for each family of addresses. Errors are `{"reason": "…"}` everywhere, as Pulsar's; which
//! status stands for which failure is decided in [`errors`] alone.

mod api;
mod auth;
mod backlogs;
mod bindings;
mod brokers;
mod brought;
mod candidate;
mod carried;
mod deduplication;
mod entry_filters;
mod errors;
mod extensions;
mod ledgers;
mod linger;
mod listener;
mod logs;
mod message_ttl;
mod metrics;
mod names;
mod namespaces;
mod no_body;
mod offload;
mod parameters;
mod paths;
mod policies;
mod properties;
mod quarantine;
mod replay;
mod responses;
mod retention;
mod rocketmq;
mod schemas;
mod starting;
mod status;
mod stored;
mod subscriptions;
mod topics;
mod trace;
mod unserved;
mod why;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::serve::ListenerExt as _;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tracing::debug;
use weir_broker::queues::Queues;
use weir_broker::{Bindings, Broker, Domain, Listing};
use weir_extension::Extensions;

use crate::buffers::BufferBudget;
use crate::config::{Config, Limits};
use crate::metrics::Metrics;
use crate::pulsar::Advertised;
use crate::token::Token;

use api::{Api, get};
use errors::Refusal;
use listener::Bounded;
pub(crate) use starting::Start;

/// What admin calls are answered from.
pub(crate) struct Admin {
    pub(crate) broker: Arc<Broker>,
    pub(crate) extensions: Arc<Extensions>,
    pub(crate) listing: Arc<Listing>,
    pub(crate) bindings: Arc<Bindings>,
    /// The topics of RocketMQ clients.
    pub(crate) queues: Arc<Queues>,
    /// The embedded RocketMQ broker, if it runs.
    pub(crate) rocketmq: Option<Arc<crate::rocketmq::Service>>,
    pub(crate) config: Config,
    /// What registrations must bring; `None` where nothing is needed.
    pub(crate) token: Option<Token>,
    pub(crate) advertised: Advertised,
    /// Where the Pulsar listener is bound.
    pub(crate) pulsar: SocketAddr,
    pub(crate) metrics: Metrics,
    /// Artifacts that may be taken in at one time; others wait unread.
    pub(crate) uploads: Semaphore,
    /// Those who may follow log lines at one time.
    pub(crate) followers: Arc<Semaphore>,
    /// Replays that may be under way at one time.
    pub(crate) replays: Arc<Semaphore>,
    /// Ends what goes on as long as admin calls are served.
    pub(crate) stop: CancellationToken,
    /// Whether clients may come: set once everything is served, unset when a stop begins.
    pub(crate) ready: AtomicBool,
}

/// Uploads at one time: each holds an artifact of up to `plugins.max-artifact-size` in memory.
pub(crate) const MAX_UPLOADS: usize = 4;

/// Followers of log lines at one time, of which each keeps a connection.
pub(crate) const MAX_FOLLOWERS: usize = 16;

/// Replays at one time, of which each has a thread.
pub(crate) const MAX_REPLAYS: usize = 2;

type Shared = axum::extract::State<Arc<Admin>>;

/// Serves until `stop`, then ends once the calls under way are answered. Until [`open`], it says that weir starts.
///
/// # Errors
/// When the listener fails.
pub(crate) async fn serve(
    listener: TcpListener,
    limits: Limits,
    start: Arc<Start>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let listener = Bounded::new(listener, limits.admin_connections, limits.admin_idle, start.blocks_others());
    let service = Router::new()
        .fallback(starting::answer)
        .layer(middleware::from_fn(log))
        .layer(middleware::from_fn(linger::read_to_the_end))
        .with_state(start);
    let service = service.into_make_service_with_connect_info::<SocketAddr>();
    // Axum knows the peer's address behind its own wrapper only.
    axum::serve(listener.tap_io(|_peer| ()), service).with_graceful_shutdown(stop.cancelled_owned()).await
}

/// Ends the start: from here on, calls are answered.
pub(crate) fn open(start: &Start, admin: Arc<Admin>) {
    let (listing, broker) = (Arc::clone(&admin.listing), Arc::clone(&admin.broker));
    start.serve(router(admin, start.budget()), broker, listing);
}

/// All addresses.
fn router(admin: Arc<Admin>, budget: Arc<BufferBudget>) -> Router {
    let body = admin.config.limits.admin_body.bytes();
    let with_token = middleware::from_fn_with_state(Arc::clone(&admin), auth::registrations);
    let api = served(extending().map(|routes| routes.route_layer(with_token)));
    let calls: Arc<[api::Call]> = api.calls().into();
    let response_limits = Arc::new(responses::ResponseLimits::new(&calls, budget));
    api.with_page()
        .fallback(unserved::answer)
        .method_not_allowed_fallback(no_such_method)
        .layer(DefaultBodyLimit::max(body))
        .layer(middleware::from_fn_with_state(response_limits, responses::limit))
        .layer(middleware::from_fn_with_state(calls, parameters::are_known))
        .layer(middleware::map_response(errors::in_json))
        .with_state(admin)
}

/// Weir's own about extensions and what they do, of which those that change something may need a token.
fn extending() -> Api {
    Api::new()
        .merge(extensions::routes())
        .merge(candidate::routes())
        .merge(logs::routes())
        .merge(bindings::routes())
        .merge(quarantine::routes())
        .merge(why::routes())
        .merge(trace::routes())
}

/// The whole table.
fn served(extending: Api) -> Api {
    Api::new()
        .nest(
            "/weir/v1",
            extending.merge(status::routes()).merge(rocketmq::routes()).merge(namespaces::all_topics()),
        )
        .route("/metrics", get(metrics::show, "Figures for Prometheus"))
        .nest("/admin/v2", namespaces::routes().merge(brokers::routes()))
        .nest("/admin/v2/persistent", topics::routes(Domain::Persistent))
        .nest("/admin/v2/non-persistent", topics::routes(Domain::NonPersistent))
        .nest("/admin/v2/schemas", schemas::routes())
        .nest("/lookup/v2", topics::lookup_routes())
}

async fn no_such_method(request: Request) -> Refusal {
    Refusal::new(
        axum::http::StatusCode::METHOD_NOT_ALLOWED,
        format!("{} does not serve {}", request.uri().path(), request.method()),
    )
}

async fn log(ConnectInfo(peer): ConnectInfo<SocketAddr>, request: Request, next: Next) -> Response {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let response = next.run(request).await;
    debug!(%peer, %method, path, status = response.status().as_u16(), "admin call");
    response
}
