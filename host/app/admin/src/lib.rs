//! Admin HTTP server. It serves the parts of Pulsar's REST API that the CLI, topic listing and `pulsar-admin`
//! need, weir's own API under `/weir/v1`, `/metrics` and the web console.
//!
//! weir's own routes, in `weir`, work over the `backend` trait, which has all that differs between the modes. Those
//! of Pulsar's API, in `pulsar`, take the broker from `pulsar::embedded`.
//!
//! Each group of routes has its own file. As in Pulsar, every error body has a `reason`. `http::errors`
//! maps errors to statuses and codes.

mod backend;
mod blocking;
mod console;
mod http;
mod metrics;
mod pulsar;
mod relay;
mod weir;

use std::borrow::Borrow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request};
use axum::middleware::{self, Next};
use axum::response::Response;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tracing::debug;
use weir_auth::{AuditLog, Authenticator};
use weir_broker::Retention;
use weir_broker::queues::Queues;
use weir_filter::consumer_filter::Allowed;
use weir_filter::{Bindings, Workers};
use weir_inspect::DryRuns;
use weir_listing::Listing;
use weir_net::memory::Pool;
use weir_net::{AdvertisedAddress, Limits, Listener, Metrics, ServiceUrls};
use weir_plan::{Groups, Instance};
use weir_registry::Registry;
use weir_state::SharedState;
use weir_store::Records;
use weir_types::Domain;
use weir_units::{ByteSize, Percentage};

use backend::Backend;
pub use backend::PulsarBackend;
pub use console::ConsoleCache;
use http::errors::ApiError;
use http::listener::{LimitedListener, Peer};
use http::route_builder::{Api, routes};
use http::signature::Content;
pub use http::startup_gate::StartupGate;
use http::{auth, browser_guard, drain_body, errors, query_validation, responses, startup_gate};
use pulsar::{brokers, embedded, namespaces, schemas, topics, unsupported};

/// The configuration values that the admin API applies or reports.
pub struct Options {
    /// `[limits]`.
    pub limits: Limits,
    /// `listen.allowed-hosts`.
    pub allowed_hosts: Vec<String>,
    /// `broker.cluster`.
    pub cluster: String,
    /// `broker.auto-create-topics`.
    pub auto_create_topics: bool,
    /// `broker.consumer-filters`.
    pub consumer_filters: Allowed,
    /// The default retention, from `[storage]`.
    pub retention: Retention,
    /// The object store, from `[offload]`.
    pub offload: OffloadLocation,
    /// `plugins.max-artifact-size`.
    pub max_artifact_size: ByteSize,
    /// `plugins.replay-share`.
    pub replay_share: Percentage,
    /// `plugins.replay-timeout`.
    pub replay_timeout: Duration,
}

/// Where ledgers are offloaded. An empty value is not set.
pub struct OffloadLocation {
    /// `offload.to`.
    pub to: String,
    /// `offload.endpoint`.
    pub endpoint: String,
    /// `offload.region`.
    pub region: String,
}

/// State shared by all admin request handlers.
pub struct Admin {
    /// The embedded broker, or the gateway that serves Pulsar clients in its place.
    pub backend: PulsarBackend,
    /// The gateway, if it relays Pulsar's admin API.
    pub admin_relay: Option<Arc<weir_pulsar_gateway::Gateway>>,
    /// The store in the data directory, whose health is reported.
    pub records: Records,
    /// The filter worker threads.
    pub workers: Arc<Workers>,
    /// The registered extensions.
    pub extensions: Arc<Registry>,
    /// The topic listing service.
    pub listing: Arc<Listing>,
    /// Stores the bindings and the lister that are chosen at run time.
    pub committer: Arc<weir_commit::Committer>,
    /// The filter bindings.
    pub bindings: Arc<Bindings>,
    /// The state that this instance shares with others, if `gateway.state` is set.
    pub shared_state: Option<SharedState>,
    /// What this instance knows of the running recoveries.
    pub recoveries: Arc<weir_plan::recovery::LocalRecoveries>,
    /// Topics used by RocketMQ clients.
    pub queues: Arc<Queues>,
    /// The embedded RocketMQ broker, if it runs.
    pub rocketmq: Option<Arc<weir_rocketmq::server::Service>>,
    /// Reads messages through the RocketMQ gateway, if there is one.
    pub rocketmq_gateway: Option<weir_rocketmq::gateway::Sampler>,
    /// Settings from the configuration.
    pub options: Options,
    /// Identifies clients.
    pub authenticator: Arc<Authenticator>,
    /// Where changes are recorded.
    pub audit: AuditLog,
    /// The address that identifies this broker.
    pub advertised: AdvertisedAddress,
    /// The addresses that lookups return.
    pub urls: ServiceUrls,
    /// Local address of the Pulsar listener.
    pub pulsar: SocketAddr,
    /// The counters of the listeners.
    pub metrics: Metrics,
    /// Limits on concurrent expensive requests.
    pub permits: Permits,
    /// Speeds up the console's repeated requests.
    pub console: ConsoleCache,
    /// Cancelled on shutdown to end long-running responses.
    pub stop: CancellationToken,
    /// Readiness flag. Set once all listeners are serving, cleared when shutdown begins.
    pub ready: AtomicBool,
    /// Whether a readiness check has found the lister usable.
    pub has_listed: AtomicBool,
    /// Why the RocketMQ gateway is not ready, if there is one.
    pub rocketmq_unready_reason: tokio::sync::watch::Receiver<Option<String>>,
    /// Whether the last reload of the configuration file was refused.
    pub reload_failing: Arc<AtomicBool>,
}

impl Admin {
    fn backend(&self) -> &dyn Backend {
        &*self.backend.0
    }

    /// Returns the parts that planning uses.
    pub fn instance(&self) -> Instance {
        let groups: Option<Arc<dyn Groups>> = match (self.rocketmq_gateway.clone(), self.rocketmq.clone()) {
            (Some(gateway), _) => Some(Arc::new(gateway)),
            (None, Some(embedded)) => Some(embedded),
            (None, None) => None,
        };
        Instance {
            cluster: Arc::<dyn Backend>::clone(&self.backend.0),
            own_broker: self
                .backend()
                .embedded()
                .and(self.shared_state.as_ref())
                .map(|state| state.instance().name),
            groups,
            is_rocketmq_gateway_only: self.rocketmq_gateway.is_some() && self.backend().embedded().is_some(),
            extensions: Arc::clone(&self.extensions),
            bindings: Arc::clone(&self.bindings),
            listing: Arc::clone(&self.listing),
            committer: Arc::clone(&self.committer),
            shared_state: self.shared_state.clone(),
            recoveries: Arc::clone(&self.recoveries),
            audit: self.audit.clone(),
            scans: self.permits.scans.clone(),
            stop: self.stop.clone(),
            has_authentication: self.authenticator.is_enabled(),
            consumer_filters: self.options.consumer_filters,
            max_artifact_size: self.options.max_artifact_size.0,
        }
    }

    /// Applies what other instances have just changed.
    async fn refresh(&self) -> errors::ApiResult<()> {
        self.refresh_or(ApiError::internal).await
    }

    /// Like [`refresh`](Self::refresh), with the error that `explain` makes of the state's.
    pub(crate) async fn refresh_or(
        &self,
        explain: impl FnOnce(std::io::Error) -> ApiError,
    ) -> errors::ApiResult<()> {
        let Some(state) = self.shared_state.clone() else { return Ok(()) };
        blocking::blocking(self, move |_| state.refresh()).await?.map_err(explain)
    }
}

/// Limits on concurrent expensive requests.
pub struct Permits {
    /// Further uploads wait before their body is read.
    uploads: Arc<Semaphore>,
    /// One commit at a time.
    commits: Arc<Semaphore>,
    /// Clients that follow extension logs.
    followers: Arc<Semaphore>,
    replays: Arc<Semaphore>,
    /// Scans of recent messages. They can be long, and readers wait for the broker's own dry runs.
    scans: DryRuns,
    /// Each read of the audit log uses a blocking thread. Other roles share the first permit, and superusers the second.
    audit_reads: [Arc<Semaphore>; 2],
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            uploads: Arc::new(Semaphore::new(MAX_UPLOADS)),
            commits: Arc::new(Semaphore::new(1)),
            followers: Arc::new(Semaphore::new(MAX_FOLLOWERS)),
            replays: Arc::new(Semaphore::new(MAX_REPLAYS)),
            scans: DryRuns::default(),
            audit_reads: std::array::from_fn(|_| Arc::new(Semaphore::new(1))),
        }
    }
}

/// Maximum concurrent uploads. Each holds an artifact of up to `plugins.max-artifact-size` in memory.
const MAX_UPLOADS: usize = 4;

/// Maximum concurrent log followers. Each holds a connection.
const MAX_FOLLOWERS: usize = 16;

/// Maximum concurrent replays. Each uses a thread.
const MAX_REPLAYS: usize = 2;

/// The router's state. As a type of this crate, it lets [`http::extractors`] be implemented for types of other crates.
///
/// The trait object hides the fields of [`Admin`]. Otherwise the compiler proves for each handler that all of them
/// are `Send` and `Sync`, which is slow.
#[derive(Clone)]
struct Shared(Arc<dyn Borrow<Admin> + Send + Sync>);

impl std::ops::Deref for Shared {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        (*self.0).borrow()
    }
}

/// Serves requests until `stop` is cancelled, then waits for the requests in flight. Until [`open`] is
/// called, responses report that weir is starting.
///
/// # Errors
/// Fails if the listener fails.
pub async fn serve(
    listeners: Vec<Listener>,
    limits: Limits,
    start: Arc<StartupGate>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let listener =
        LimitedListener::new(listeners, limits.admin_connections, limits.admin_idle, start.blocks_others());
    let service = Router::new()
        .fallback(startup_gate::handle)
        .layer(middleware::from_fn(errors::add_codes))
        .layer(middleware::from_fn(log))
        .layer(middleware::from_fn(http::progress::track))
        .layer(middleware::from_fn(drain_body::drain_unread_body))
        .with_state(start);
    let service = service.into_make_service_with_connect_info::<Peer>();
    axum::serve(listener, service).with_graceful_shutdown(stop.cancelled_owned()).await
}

/// Opens the startup gate so that requests reach the admin routes.
pub fn open(start: &StartupGate, admin: Arc<Admin>) {
    start.listing.get_or_init(|| Arc::clone(&admin.listing));
    weir::attention::share(&admin);
    let admin = Shared(admin);
    start.routes.send_replace(Some((router(admin.clone(), start.budget.clone()), admin)));
}

fn router(admin: Shared, budget: Pool) -> Router {
    let body_limit = admin.options.limits.admin_body.bytes();
    let (router, operations) = all_routes().finish();
    let response_limits = Arc::new(responses::ResponseLimits::new(&operations.0, budget));
    router
        .fallback(unsupported::handle)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::max(body_limit))
        .layer(middleware::from_fn_with_state(response_limits, responses::limit))
        .layer(middleware::from_fn_with_state(operations.clone(), query_validation::validate_query))
        .layer(middleware::from_fn_with_state(admin.clone(), embedded::guard))
        .layer(middleware::from_fn_with_state((admin.clone(), operations), auth::guard))
        .layer(middleware::from_fn_with_state(admin.clone(), browser_guard::guard))
        .layer(middleware::map_response(errors::to_json_error))
        .with_state(admin)
}

fn all_routes() -> Api {
    let metrics = routes! {
        /// Get Prometheus metrics.
        GET "/metrics" [Metrics] metrics::scrape,
            returns(Content::Text("text/plain")), returns(Content::Text("application/openmetrics-text"));
    };
    metrics
        .nest("/weir/v1", weir::routes().merge(console::routes()))
        .nest("/admin/v2", namespaces::routes().merge(brokers::routes()))
        .nest("/admin/v2/persistent", topics::routes(Domain::Persistent))
        .nest("/admin/v2/non-persistent", topics::routes(Domain::NonPersistent))
        .nest("/admin/v2/schemas/{tenant}/{namespace}/{topic}", schemas::routes())
        .nest("/lookup/v2", topics::lookup_routes())
}

async fn method_not_allowed(request: Request) -> ApiError {
    ApiError::unsupported(format!(
        "{} does not support the method {}",
        request.uri().path(),
        request.method()
    ))
}

async fn log(ConnectInfo(peer): ConnectInfo<Peer>, request: Request, next: Next) -> Response {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let response = next.run(request).await;
    debug!(%peer, %method, path, status = response.status().as_u16(), "admin request");
    response
}
