//! The Pulsar gateway: weir's filters and listers in front of a real cluster.
//!
//! Clients connect to the gateway as they would to Pulsar Proxy. Frames are relayed unchanged, except lookups,
//! listings and the traffic of bound subscriptions. No state outlives a connection, so losing an instance can
//! cause duplicates but no loss.
//!
//! The modules, from the bottom up:
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `stream`, `shared` | Relaying bytes, and sharing requests |
//! | `unclassified` | The warning about commands that may get around the bindings |
//! | `cluster` | Connections to the brokers, and the gateway's own requests to them |
//! | `delivery` | Consumers: admission, filtering, acknowledgements and quarantine |
//! | `listing` | Topic listings and watches |
//! | `login`, `relay`, `connection` | A client's authentication, the protocol state of its connection, and its sockets |
//! | `tools` | Operators' requests |
//! | `check` | Whether the configuration fits the cluster: for readiness, and for `weir gateway check` |

mod check;
mod cluster;
mod connection;
mod delivery;
mod listing;
mod login;
mod relay;
mod shared;
mod stream;
#[cfg(test)]
mod tests;
mod tools;
mod unclassified;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument as _, info_span};
use weir_auth::Authenticator;
use weir_filter::PauseStatus;
use weir_filter::consumer_filter::{Allowed, ConsumerFilters};
use weir_filter::{Bindings, RetryPolicy, Workers};
use weir_inspect::{Inspector, RemoteEvaluator};
use weir_listing::Listing;
use weir_model::{GatewayStatus, IndexedNamespace};
use weir_net::{Limits, Listener, Metrics};
use weir_pipeline::SubscriptionFilterStats;
use weir_pulsar_common::PulsarEntryDecoder;
use weir_state::{Records, SharedState};
use weir_types::TopicName;
use weir_wire::pulsar::FRAME_PADDING;

pub use check::Assumptions;
pub use check::survey::Survey;
use cluster::Cluster;
pub use cluster::allow_list::{AllowList, AllowedBroker};
pub use cluster::credentials::OwnIdentity;
pub use cluster::rest::AdminUrl;
use cluster::rest::Rest;
use cluster::schema_lookups::SchemaLookups;
pub use cluster::{ClusterAccess, ClusterTls, ServiceUrl};
use delivery::subscriptions::Subscriptions;
pub use listing::admin_listing::AdminListError;
pub use listing::topic_cache::IndexOptions;
use listing::topic_cache::TopicCache;
use listing::topic_properties::ClusterSource;
pub use tools::admin_relay::{RelayError, Relayed};
pub use tools::backlog::{LetterSelection, Origin};
use tools::grants::GrantCache;
pub use tools::new_filter::FilterBringer;
pub use tools::quarantine::counts::QuarantineSize;
pub use tools::quarantine::{Destination, PageStart};
pub use tools::storage_limits::{BacklogQuota, BacklogQuotas};

/// Limit on the large commands that all clients together are sending, in bytes.
/// A connection that would exceed it is closed.
const MAX_LARGE_COMMAND_BYTES: usize = 64 << 20;

/// The settings and components of a [`Gateway`].
pub struct Options {
    /// How to reach the cluster.
    pub cluster: ClusterAccess,
    /// Authenticates clients, if it is on.
    pub authenticator: Arc<Authenticator>,
    /// `gateway.pulsar-verifies-tokens`.
    pub brokers_verify_tokens: bool,
    /// The settings for the topics of listed namespaces.
    pub index: IndexOptions,
    /// Resource limits for peers.
    pub limits: Limits,
    /// The metrics to update.
    pub metrics: Metrics,
    /// What happens to messages on which a filter fails.
    pub failures: FailureOptions,
    /// `broker.consumer-filters`.
    pub consumer_filters: Allowed,
    /// The filter bindings.
    pub bindings: Arc<Bindings>,
    /// The filter worker threads.
    pub workers: Arc<Workers>,
    /// Decides which topics a client may see.
    pub listing: Arc<Listing>,
    /// `gateway.state`. Clients are refused until it has been loaded.
    pub shared_state: SharedState,
}

/// The settings for messages on which a filter fails.
pub struct FailureOptions {
    /// The backoff, and the attempts before quarantine.
    pub retry: RetryPolicy<'static>,
    /// Whether a final failure gets all its attempts even if other messages must wait for them.
    pub retries_final_failures: bool,
    /// `broker.max-withheld`.
    pub max_withheld: usize,
}

/// State shared by all connections.
pub struct Gateway {
    cluster: Arc<Cluster>,
    rest: Arc<Rest>,
    has_admin_url: bool,
    logins: Arc<login::Policy>,
    /// Why the configuration has not passed its verification yet.
    unverified: parking_lot::Mutex<Option<String>>,
    unclassified: unclassified::Unclassified,
    grants: GrantCache,
    topics: Arc<TopicCache>,
    watches: listing::topic_watch::SharedWatches,
    visibility_checks: listing::visibility::SharedChecks,
    schemas: Arc<SchemaLookups>,
    /// The durable subscriptions that have consumers, by topic and name.
    stored_properties: shared::InUse<(TopicName, String), delivery::properties::StoredProperties>,
    property_topics: shared::InUse<TopicName, delivery::properties::SharedTopic>,
    property_budget: delivery::properties::Budget,
    departures: Arc<delivery::departures::Departures>,
    limits: Limits,
    metrics: Metrics,
    failures: FailureOptions,
    consumer_filters: Arc<ConsumerFilters>,
    inspector: Inspector,
    bindings: Arc<Bindings>,
    workers: Arc<Workers>,
    listing: Arc<Listing>,
    decoder: PulsarEntryDecoder,
    shared_state: SharedState,
    records: Records,
    subscriptions: Subscriptions,
    roster: weir_inspect::Roster,
    memory: Arc<delivery::memory::Totals>,
    /// One permit, for the consumer that may complete a chunked message while memory is exhausted.
    overdraft: Arc<Semaphore>,
    quarantined: AtomicUsize,
    quarantines: tools::quarantine::counts::Quarantines,
    dead_letters: delivery::dead_letter::DeadLetterState,
    reached_limits: tools::broker_advice::ReachedLimits,
    skipped: AtomicUsize,
    /// One permit for each of [`MAX_LARGE_COMMAND_BYTES`].
    large_commands: Semaphore,
    /// One permit for each operator's request that may read from the cluster.
    tool_requests: Semaphore,
}

impl Gateway {
    /// Creates a gateway. It does not contact the cluster until it is used.
    pub fn new(options: Options) -> Arc<Self> {
        let has_admin_url = options.cluster.admin_url.is_some();
        let (cluster, rest) = options.cluster.into_clients();
        let rest = Arc::new(rest);
        Arc::new(Self {
            topics: TopicCache::new(
                options.index,
                Box::new(ClusterSource(Arc::clone(&cluster), Arc::clone(&rest))),
                options.shared_state.clone(),
            ),
            watches: listing::topic_watch::SharedWatches::default(),
            visibility_checks: listing::visibility::SharedChecks::default(),
            schemas: Arc::new(SchemaLookups::new(Arc::clone(&cluster), Arc::clone(&rest))),
            stored_properties: shared::InUse::default(),
            property_topics: shared::InUse::default(),
            property_budget: delivery::properties::Budget::default(),
            departures: Arc::default(),
            rest,
            cluster,
            logins: Arc::new(login::Policy {
                authenticator: options.authenticator,
                brokers_verify_tokens: options.brokers_verify_tokens,
                refresh_timeout: weir_pulsar_common::token_refresh_timeout(&options.limits),
            }),
            unverified: parking_lot::Mutex::default(),
            roster: weir_inspect::Roster::default(),
            unclassified: unclassified::Unclassified::default(),
            grants: GrantCache::default(),
            decoder: PulsarEntryDecoder::new(options.limits.max_message_size.bytes()),
            limits: options.limits,
            metrics: options.metrics,
            failures: options.failures,
            consumer_filters: Arc::new(ConsumerFilters::new(
                Arc::clone(options.bindings.extensions()),
                options.consumer_filters,
            )),
            inspector: Inspector::default(),
            bindings: options.bindings,
            workers: options.workers,
            listing: options.listing,
            records: options.shared_state.records(),
            shared_state: options.shared_state,
            subscriptions: Subscriptions::default(),
            memory: Arc::default(),
            overdraft: Arc::new(Semaphore::new(1)),
            quarantined: AtomicUsize::new(0),
            quarantines: tools::quarantine::counts::Quarantines::default(),
            dead_letters: delivery::dead_letter::DeadLetterState::default(),
            reached_limits: tools::broker_advice::ReachedLimits::default(),
            skipped: AtomicUsize::new(0),
            large_commands: Semaphore::new(MAX_LARGE_COMMAND_BYTES),
            has_admin_url,
            tool_requests: Semaphore::new(tools::MAX_TOOL_REQUESTS),
        })
    }

    /// Accepts connections until `stop` is cancelled, then waits for the open ones to drain.
    pub fn serve(
        self: Arc<Self>,
        listeners: Vec<Listener>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let acceptor = weir_pulsar_common::acceptor(&self.limits, &self.metrics);
            let serve = |socket, peer| {
                connection::run(socket, peer, Arc::clone(&self), stop.clone())
                    .instrument(info_span!("pulsar", %peer))
            };
            let departures =
                weir_tasks::essential("pulsar-departures", Arc::clone(&self).follow_departures());
            let _departures = AbortOnDropHandle::new(tokio::spawn(departures));
            let watch = weir_tasks::essential("pulsar-stored-filters", Arc::clone(&self).watch_properties());
            let _watch = AbortOnDropHandle::new(tokio::spawn(watch));
            let sizes = weir_tasks::essential("pulsar-quarantines", Arc::clone(&self).watch_quarantines());
            let _sizes = AbortOnDropHandle::new(tokio::spawn(sizes));
            let schemas = weir_tasks::essential("pulsar-schemas", Arc::clone(&self).watch_schemas());
            let _schemas = AbortOnDropHandle::new(tokio::spawn(schemas));
            acceptor.run(listeners, &stop, serve).await;
            acceptor.drain().await;
        })
    }

    /// Returns why no consumer can be served: no broker answers, or the configuration is not [verified](Self::verify).
    pub async fn cluster_error(&self) -> Option<String> {
        cluster::probe::error(&self.cluster).await.or_else(|| self.unverified.lock().clone())
    }

    /// Returns this instance's connections and filtered subscriptions.
    pub fn status(&self) -> GatewayStatus {
        GatewayStatus {
            connections: self.metrics.pulsar.open(),
            held_bytes: self.memory.held.load(Ordering::Relaxed) as u64,
            buffered_bytes: self.memory.buffered.load(Ordering::Relaxed) as u64,
            brokers: self.cluster.brokers(),
            subscriptions: self
                .subscriptions
                .all()
                .iter()
                .map(|subscription| subscription.status())
                .collect(),
            ..GatewayStatus::default()
        }
    }

    /// Returns the subscriptions of a topic or partition that are paused on this instance, with the reasons.
    pub fn pauses(&self, topic: &TopicName) -> Vec<(String, PauseStatus)> {
        let own = self.subscriptions.of(topic).into_iter();
        own.filter_map(|it| Some((it.name.to_string(), it.pause()?))).collect()
    }

    /// Returns why a subscription of a topic or partition is paused on this instance.
    pub fn pause(&self, topic: &TopicName, subscription: &str) -> Option<PauseStatus> {
        self.subscriptions.get(topic, subscription)?.pause()
    }

    /// Returns the topics on which this instance has filtered a subscription.
    pub fn filtered_topics(&self) -> Vec<TopicName> {
        self.subscriptions.all().iter().map(|subscription| subscription.topic.clone()).collect()
    }

    /// Returns the age of the oldest topic properties that are cached for listings, or zero.
    pub fn properties_age(&self) -> Duration {
        self.topics.properties_age()
    }

    /// Returns the namespaces whose topics' properties are held for listings.
    pub fn indexed_namespaces(&self) -> Vec<IndexedNamespace> {
        self.topics.status()
    }

    /// Has a topic's properties fetched again, because a client may have changed them.
    pub async fn topic_changed(&self, topic: &TopicName) {
        self.topics.topic_changed(topic).await;
    }

    /// Returns the decision logs, traces and dry-run threads of the subscriptions.
    pub fn inspector(&self) -> &Inspector {
        &self.inspector
    }

    /// Creates an evaluator with a decision log of its own.
    fn evaluator(&self) -> RemoteEvaluator {
        // Clients apply their size limit to a message without its headers.
        let max_entry = self.limits.max_message_size.bytes() + FRAME_PADDING;
        self.inspector.remote_evaluator(Arc::new(PulsarEntryDecoder::new(max_entry)))
    }

    /// Returns the statistics of the filtered subscriptions, sorted by name.
    pub fn filter_stats(&self) -> Vec<SubscriptionFilterStats> {
        self.subscriptions.all().iter().map(|subscription| subscription.filter_stats()).collect()
    }

    /// Returns the number of failed messages that subscriptions without a quarantine have skipped on this instance.
    pub fn skipped_messages(&self) -> u64 {
        self.skipped.load(Ordering::Relaxed) as u64
    }

    /// Returns the number of messages that this instance has quarantined in dead-letter topics.
    pub fn quarantined_messages(&self) -> u64 {
        self.quarantined.load(Ordering::Relaxed) as u64
    }
}
