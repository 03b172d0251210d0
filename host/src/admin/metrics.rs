//! The `/metrics` endpoint, in the format that the scraper accepts.
//!
//! All values are read at scrape time from counters owned by other components. To bound cardinality, no
//! series has a topic or subscription label, except for a limited number of Pulsar's filter series. Class
//! labels are safe because operators register few classes.

mod format;

use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::exemplar::Exemplar;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Registry, Unit};
use weir_broker::{Broker, Figures, FilterStats, Filtered};
use weir_extension::{
    Counts, ExtensionInfo, Extensions, LoaderFigures, LogFigures, Times, VersionTotals, log_figures,
};

use super::errors::Refusal;
use super::{MAX_FOLLOWERS, Shared, candidate};
use format::Format;
pub(super) use format::Label;

/// Labels that identify an extension version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfVersion {
    class: Label,
    version: Label,
}

/// Labels for an extension version and its artifact form.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfForm {
    class: Label,
    version: Label,
    form: &'static str,
}

/// Labels for a verdict or failure kind of an extension version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    class: Label,
    version: Label,
    outcome: Label,
}

/// Pulsar's labels for a subscription.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfSubscription {
    cluster: Label,
    namespace: Label,
    topic: Label,
    subscription: Label,
}

/// Maximum number of filtered subscriptions that get their own series (four each).
const MAX_FILTERED: usize = 1000;

/// Labels for the guest log lines of a class, across all its versions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfLines {
    class: Label,
    outcome: &'static str,
}

/// A counter of seconds.
type Seconds = Counter<f64, AtomicU64>;

/// Collects and encodes the current values of all metrics.
pub(super) async fn show(State(admin): Shared, headers: HeaderMap) -> Response {
    let format = Format::negotiate(&headers);
    // Collection takes several locks. One of them is held during disk I/O while a failed store is reopened.
    let text = tokio::task::spawn_blocking(move || {
        let mut registry = Registry::default();
        let about = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("weir_build", "Build information", about);
        admin.metrics.register(&mut registry);
        broker(&admin.broker, &mut registry);
        filtered(&admin.broker, &mut registry);
        extensions(&admin.extensions, &mut registry);
        candidate::metrics(admin.bindings.shadows(), &mut registry);
        let followers = MAX_FOLLOWERS - admin.followers.available_permits();
        let help = "Connections that are following an extension log";
        registry.register("weir_log_followers", help, gauge(followers as u64));
        format.encode(&registry)
    });
    let failed = |reason: String| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, reason).into_response();
    match text.await {
        Ok(Ok(text)) => {
            ([(header::CONTENT_TYPE, format.content_type()), (header::VARY, "Accept")], text).into_response()
        }
        Ok(Err(error)) => failed(format!("cannot encode metrics: {error}")),
        Err(error) => failed(format!("metrics collection was aborted: {error}")),
    }
}

fn broker(broker: &Broker, registry: &mut Registry) {
    let Figures {
        topics,
        partitions,
        loaded,
        subscriptions,
        paused_subscriptions,
        producers,
        consumers,
        unacked_messages,
        withheld_messages,
        rescheduled_messages,
        quarantined_messages,
        held_threads,
        delivering_bytes,
        topics_to_remove,
        store_failing,
        store_failures,
        ledgers_offloaded,
        offload_failures,
        orphan_objects,
    } = broker.figures();
    let weir = registry.sub_registry_with_prefix("weir");
    for (name, help, value) in [
        ("topics", "Topics, counting a partitioned topic once", topics),
        ("topic_partitions", "Topics, counting each partition separately", partitions),
        ("topics_loaded", "Loaded topics, counting each partition separately", loaded),
        ("subscriptions", "Subscriptions of loaded topics", subscriptions),
        (
            "subscriptions_paused",
            "Subscriptions whose delivery is paused at the cursor by a filter",
            paused_subscriptions,
        ),
        ("producers", "Connected producers", producers),
        ("consumers", "Connected consumers", consumers),
        ("unacked_messages", "Messages delivered to consumers and not yet acknowledged", unacked_messages),
        ("withheld_messages", "Messages withheld after a filter failure", withheld_messages),
        (
            "rescheduled_messages",
            "Messages waiting after being rescheduled by a filter",
            rescheduled_messages,
        ),
        ("quarantined_messages", "Quarantined messages of loaded topics", quarantined_messages),
        ("judging_threads_held", "Filter worker threads blocked by a hung extension", held_threads),
        ("delivering_bytes", "Bytes of entries held in memory for delivery to consumers", delivering_bytes),
        (
            "topics_to_remove",
            "Deleted topics whose entries have not yet been removed from disk",
            topics_to_remove,
        ),
        ("store_failing", "1 while the store is not writable, 0 otherwise", u64::from(store_failing)),
    ] {
        weir.register(name, help, gauge(value));
    }
    for (name, help, value) in [
        ("store_failures", "Failed writes and failed attempts to reopen the store", store_failures),
        ("ledgers_offloaded", "Ledgers offloaded to the object store", ledgers_offloaded),
        ("offload_failures", "Failed attempts to offload a ledger", offload_failures),
        ("orphan_objects", "Orphaned objects deleted from the object store", orphan_objects),
    ] {
        weir.register(name, help, counter(value));
    }
}

/// Registers the per-subscription filter metrics under Pulsar's names. They are gauges in Pulsar, so the
/// names have no `_total` suffix.
fn filtered(broker: &Broker, registry: &mut Registry) {
    let (all, more) = broker.filtered(MAX_FILTERED);
    let counts = |count: fn(&FilterStats) -> u64| {
        let family = Family::<OfSubscription, Gauge>::default();
        for Filtered { topic, subscription, stats } in &all {
            let labels = OfSubscription {
                cluster: Label::new(&broker.options().cluster),
                namespace: Label::new(topic.namespace()),
                topic: Label::new(topic),
                subscription: Label::new(subscription),
            };
            family.get_or_create(&labels).set(i64::try_from(count(stats)).unwrap_or(i64::MAX));
        }
        family
    };
    let own = registry.sub_registry_with_prefix("pulsar_subscription_filter");
    own.register(
        "processed_msg_count",
        "Messages evaluated by the filters of a subscription",
        counts(|stats| stats.processed),
    );
    own.register("accepted_msg_count", "Messages accepted by all filters", counts(|stats| stats.accepted));
    own.register("rejected_msg_count", "Messages rejected by a filter", counts(|stats| stats.rejected));
    own.register(
        "rescheduled_msg_count",
        "Messages rescheduled by a filter",
        counts(|stats| stats.rescheduled),
    );
    let help = "Filtered subscriptions that have no series of their own because the series limit was reached";
    registry.register("weir_filtered_subscriptions_left_out", help, gauge(more as u64));
}

fn extensions(extensions: &Extensions, registry: &mut Registry) {
    let LoaderFigures { libraries, max_libraries, compilations, compiling, found_compiled, damaged } =
        extensions.figures();
    let own = registry.sub_registry_with_prefix("weir_extension");
    own.register(
        "native_libraries",
        "Native libraries loaded; they stay loaded until restart",
        gauge(libraries as u64),
    );
    let most = gauge(max_libraries as u64);
    own.register(
        "native_libraries_limit",
        "Maximum number of loaded native libraries (plugins.max-native-libraries)",
        most,
    );
    own.register("compilations", "Component compilations, by either compiler", counter(compilations));
    let compiling = seconds(compiling.as_secs_f64());
    own.register_with_unit("compile", "Wall-clock time spent compiling components", Unit::Seconds, compiling);
    own.register("found_compiled", "Components loaded from the compilation cache", counter(found_compiled));
    let help = "Compilation cache files that were corrupt or incompatible and were recompiled";
    own.register("code_damaged", help, counter(damaged));
    let help = "Versions and configurations rolled back automatically after too many failures on trial";
    own.register("versions_taken_back", help, counter(extensions.taken_back()));
    let weir = registry.sub_registry_with_prefix("weir");
    let files = gauge(extensions.refused().len() as u64);
    weir.register(
        "drop_folder_files_not_in_force",
        "Files in the plugin directory that are not active",
        files,
    );

    let of_versions = Versions::default();
    // Skip group registrations: clients choose their class names, so cardinality would be unbounded.
    let installed = extensions.list().into_iter().filter(|extension| extension.scope.is_none());
    installed.for_each(|extension| of_versions.add_in_force(&extension));
    extensions.totals().into_iter().for_each(|totals| of_versions.add(totals));
    let own = registry.sub_registry_with_prefix("weir_extension");
    own.register(
        "in_force",
        "1 if the version is active and can be called, 0 otherwise",
        of_versions.in_force,
    );
    own.register(
        "messages",
        "Messages evaluated, by verdict (the outcome broke is a failure)",
        of_versions.messages,
    );
    own.register("calls", "Calls by outcome: answered, or the kind of failure", of_versions.calls);
    let help = "Calls that exceeded their deadline and could not be interrupted";
    own.register("late_calls", help, of_versions.late_calls);
    own.register("listings", "Topic listings served", of_versions.listings);
    let help = "Duration of a message batch or a topic listing, regardless of the number of calls";
    own.register_with_unit("call", help, Unit::Seconds, of_versions.times);
    own.register("instances", "Live instances", of_versions.instances);
    let help = "Memory used by the instances of a component";
    own.register_with_unit("memory", help, Unit::Bytes, of_versions.memory);
    let help = "Wall-clock time to compile a component or load it from the cache";
    own.register_with_unit("version_compile", help, Unit::Seconds, of_versions.compiling);
    let lines = Family::<OfLines, Counter>::default();
    for LogFigures { class, logged, dropped } in log_figures() {
        for (outcome, count) in [("logged", logged), ("dropped", dropped)] {
            lines.get_or_create(&OfLines { class: Label::new(&class), outcome }).inc_by(count);
        }
    }
    own.register("log_lines", "Guest log lines; dropped lines exceeded the rate limit of the class", lines);
}

/// Latency histogram of a version's batches and listings, with the total duration.
#[derive(Debug, Default)]
struct CallTimes(OnceLock<(Times, Duration)>);

impl TypedMetric for CallTimes {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for CallTimes {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Some((times, sum)) = self.0.get() else { return Ok(()) };
        // The encoder represents the `+Inf` bucket as `f64::MAX`.
        let buckets = times.buckets().map(|(bound, n)| (if bound.is_finite() { bound } else { f64::MAX }, n));
        let buckets: Vec<(f64, u64)> = buckets.collect();
        let none: Option<&HashMap<usize, Exemplar<OfVersion, f64>>> = None;
        encoder.encode_histogram(sum.as_secs_f64(), times.count(), &buckets, none)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// Per-version metrics: which versions are active, and each version's totals since startup.
#[derive(Default)]
struct Versions {
    in_force: Family<OfForm, Gauge>,
    messages: Family<Outcome, Counter>,
    calls: Family<Outcome, Counter>,
    late_calls: Family<OfVersion, Counter>,
    listings: Family<OfVersion, Counter>,
    times: Family<OfVersion, CallTimes>,
    instances: Family<OfVersion, Gauge>,
    memory: Family<OfVersion, Gauge>,
    compiling: Family<OfVersion, Seconds>,
}

impl Versions {
    fn add_in_force(&self, extension: &ExtensionInfo) {
        let ExtensionInfo { class, version, form, state, .. } = extension;
        let of_form = OfForm { class: Label::new(class), version: Label::new(version), form: form.as_str() };
        self.in_force.get_or_create(&of_form).set(i64::from(state.starts_with("in-force")));
    }

    fn add(&self, VersionTotals { class, version, counts }: VersionTotals) {
        let (class, version) = (Label::new(class), Label::new(version));
        let of = |outcome: &str| Outcome {
            class: class.clone(),
            version: version.clone(),
            outcome: Label::new(outcome),
        };
        let Counts { calls, accepted, rejected, rescheduled, broke, answered, broken_calls, .. } = &counts;
        for (outcome, count) in
            [("accepted", accepted), ("rejected", rejected), ("rescheduled", rescheduled), ("broke", broke)]
        {
            self.messages.get_or_create(&of(outcome)).inc_by(*count);
        }
        let broken: u64 = broken_calls.values().sum();
        self.calls.get_or_create(&of("answered")).inc_by(calls.saturating_sub(broken));
        for (kind, count) in broken_calls {
            self.calls.get_or_create(&of(kind)).inc_by(*count);
        }
        let of_version = OfVersion { class, version };
        self.listings.get_or_create(&of_version).inc_by(*answered);
        self.late_calls.get_or_create(&of_version).inc_by(counts.late_calls);
        for (family, now) in [(&self.instances, counts.instances), (&self.memory, counts.memory)] {
            family.get_or_create(&of_version).set(i64::try_from(now).unwrap_or(i64::MAX));
        }
        let compiling = Duration::from_micros(counts.compile_micros);
        self.compiling.get_or_create(&of_version).inc_by(compiling.as_secs_f64());
        let told = (counts.times, Duration::from_micros(counts.micros));
        self.times.get_or_create(&of_version).0.get_or_init(|| told);
    }
}

fn gauge(value: u64) -> Gauge {
    let gauge = Gauge::default();
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    gauge
}

fn counter(value: u64) -> Counter {
    let counter = Counter::default();
    counter.inc_by(value);
    counter
}

fn seconds(value: f64) -> Seconds {
    let seconds = Seconds::default();
    seconds.inc_by(value);
    seconds
}
