//! The `/metrics` endpoint, in the format that the scraper accepts.
//!
//! Backlog and storage come from a recent measurement, and other values from counters that other components own.
//! Only a limited number of topics, subscriptions and groups get their own series. Class labels are safe because
//! operators register few classes.

mod candidates;
mod filters;
mod format;
mod series;
mod steps;
mod tables;
mod usage;

use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures_util::future::OptionFuture;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::exemplar::Exemplar;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Registry, Unit};
use weir_broker::BrokerMetrics;
use weir_model::{Extension, ExtensionStatus};
use weir_registry::{CallStats, ExtensionInfo, VersionTotals};
use weir_runtime::{LoaderMetrics, LogMetrics, log_metrics};
use weir_state::SharedState;
use weir_types::LatencyHistogram;

use crate::Admin;
use crate::backend::Totals;
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::status::unready_reason;
use crate::{MAX_FOLLOWERS, Shared};
use format::Format;
use series::{Labels, version_labels};

/// Time after which an unfinished readiness check counts as failed. It is well below the usual scrape timeout.
const READINESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Collects and encodes the current values of all metrics.
pub(super) async fn scrape(admin: Shared, headers: HeaderMap) -> ApiResult<Response> {
    let format = Format::negotiate(&headers);
    let (pulsar, rocketmq, unready) = tokio::join!(
        OptionFuture::from(admin.backend().embedded().map(|broker| broker.usage())),
        OptionFuture::from(admin.rocketmq.is_some().then(|| admin.queues.usage())),
        tokio::time::timeout(READINESS_TIMEOUT, unready_reason(&admin)),
    );
    // Collection takes several locks. One of them is held during disk I/O while a failed store is reopened.
    let text = tokio::task::spawn_blocking(move || {
        let mut registry = Registry::default();
        let build_info = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("weir_build", "Build information", build_info);
        admin.metrics.register(&mut registry);
        admin.authenticator.register_metrics(&mut registry);
        broker(&admin, &mut registry);
        filters::register(&admin, &mut registry);
        steps::register(&admin, &mut registry);
        let help = "1 while the readiness check passes, 0 otherwise";
        registry.register("weir_ready", help, gauge(matches!(unready, Ok(None)).into()));
        let help = "1 while the last reload of the configuration file has been refused, 0 otherwise";
        let is_failing = admin.reload_failing.load(std::sync::atomic::Ordering::Relaxed);
        registry.register("weir_config_reload_failing", help, gauge(is_failing.into()));
        let age = pulsar.as_ref().map(|usage| usage.age).max(rocketmq.as_ref().map(|usage| usage.age));
        let help = "Age of the measurement of backlog, lag, topic rates and storage size";
        registry.register("weir_measurement_age_seconds", help, gauge(age.unwrap_or_default().as_secs()));
        if let Some(usage) = pulsar.and_then(|usage| usage.value) {
            usage::register_pulsar(&usage, &admin.options.cluster, &mut registry);
        }
        if let Some(usage) = rocketmq.and_then(|usage| usage.value) {
            usage::register_rocketmq(&usage, &mut registry);
        }
        extensions(&admin.extensions, &mut registry);
        tables::register(&admin.extensions.tables(), &mut registry);
        candidates::register(admin.bindings.shadows(), &mut registry);
        shared_state(admin.shared_state.as_ref(), &mut registry);
        let followers = MAX_FOLLOWERS - admin.permits.followers.available_permits();
        let help = "Connections that are following an extension log";
        registry.register("weir_log_followers", help, gauge(followers as u64));
        format.encode(&registry)
    });
    let text =
        text.await.map_err(|error| ApiError::internal(format!("metrics collection was aborted: {error}")))?;
    let text = text.map_err(|error| ApiError::internal(format!("cannot encode metrics: {error}")))?;
    Ok(([(header::CONTENT_TYPE, format.content_type()), (header::VARY, "Accept")], text).into_response())
}

fn shared_state(state: Option<&SharedState>, registry: &mut Registry) {
    let instance = state.map(SharedState::instance).unwrap_or_default();
    let help = "Generation of the shared state (gateway.state) that this instance has applied";
    registry.register("weir_gateway_state_generation", help, gauge(instance.generation.unwrap_or(0)));
    let help = "1 while this instance cannot read the shared state or apply all of it, or its local files differ from another's";
    registry.register("weir_gateway_state_failing", help, gauge(instance.last_error.is_some().into()));
    let help =
        "Other instances that make every change fail, because they are unreachable and may still filter";
    let lost = state.map_or(0, |state| state.lost_peers().len());
    registry.register("weir_gateway_unreachable_instances", help, gauge(lost as u64));
    let help =
        "Facts about subscriptions that wait in the data directory until the shared state accepts them";
    registry.register(
        "weir_gateway_state_unsent_facts",
        help,
        gauge(state.map_or(0, SharedState::unsent_facts) as u64),
    );
}

fn broker(admin: &Admin, registry: &mut Registry) {
    let Totals { broker: metrics, properties_age, buffered_bytes, dead_letters } = admin.backend().totals();
    let (store_failing, store_failures) = admin.records.failures();
    let blocked_threads = admin.workers.n_blocked() as u64;
    let BrokerMetrics {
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
        pending_delivery_bytes,
        topics_to_remove,
        skipped_messages,
        ledgers_offloaded,
        offload_failures,
        orphan_objects,
    } = metrics;
    let weir = registry.sub_registry_with_prefix("weir");
    for (name, help, value) in [
        (
            "gateway_properties_age_seconds",
            "Age of the oldest topic properties that the Pulsar gateway holds for listings",
            properties_age.as_secs(),
        ),
        ("topics", "Topics, counting a partitioned topic once", topics),
        ("topic_partitions", "Topics, counting each partition separately", partitions),
        ("topics_loaded", "Loaded topics, counting each partition separately", loaded),
        ("subscriptions", "Subscriptions of loaded topics", subscriptions),
        (
            "subscriptions_paused",
            "Subscriptions whose delivery is paused at the cursor by a filter",
            paused_subscriptions,
        ),
        (
            "subscriptions_paused_by_operator",
            "Subscriptions and RocketMQ groups that an operator has paused, on all instances",
            admin.bindings.controls().iter().filter(|it| it.pause.is_some()).count() as u64,
        ),
        (
            "recoveries_stalled",
            "Recoveries that have held delivery for over five minutes, or have not advanced for an hour",
            admin.recoveries.stalled() as u64,
        ),
        (
            "remembered_acks_bytes",
            "Memory of the acknowledgements that this instance remembers for recoveries",
            admin.bindings.acknowledgements().size() as u64,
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
        (
            "quarantined_messages",
            "Quarantined messages of loaded topics, or on a Pulsar gateway the dead letters of all instances",
            quarantined_messages,
        ),
        (
            "delivering_bytes",
            "Bytes of entries held in memory for delivery to consumers",
            pending_delivery_bytes,
        ),
        (
            "topics_to_remove",
            "Deleted topics whose entries have not yet been removed from disk",
            topics_to_remove,
        ),
        ("store_failing", "1 while the store is not writable, 0 otherwise", u64::from(store_failing)),
    ] {
        weir.register(name, help, gauge(value));
    }
    if let Some((available, size)) = admin.records.disk_space() {
        let help = "Available space on the file system of the data directory";
        weir.register("disk_available_bytes", help, gauge(available));
        weir.register("disk_size_bytes", "Size of the file system of the data directory", gauge(size));
    }
    let help = "Bytes in the buffers of the Pulsar gateway's connections, beyond those held for delivery";
    weir.register("gateway_buffered_bytes", help, gauge(buffered_bytes));
    let help = "Messages that the Pulsar gateway has quarantined in dead-letter topics";
    weir.register("gateway_quarantined_messages", help, counter(dead_letters));
    let help =
        "Failed messages that subscriptions without a quarantine have skipped, as on a non-persistent topic";
    weir.register("skipped_messages", help, counter(skipped_messages));
    let help = "Filter worker threads blocked by a hung extension";
    weir.register("filter_threads_blocked", help, gauge(blocked_threads));
    for (name, help, value) in [
        ("store_failures", "Failed writes and failed attempts to reopen the store", store_failures),
        ("ledgers_offloaded", "Ledgers offloaded to the object store", ledgers_offloaded),
        ("offload_failures", "Failed attempts to offload a ledger", offload_failures),
        ("orphan_objects", "Orphaned objects deleted from the object store", orphan_objects),
    ] {
        weir.register(name, help, counter(value));
    }
}

fn extensions(extensions: &weir_registry::Registry, registry: &mut Registry) {
    let LoaderMetrics { libraries, max_libraries, compilations, compile_time, cache_hits, damaged } =
        extensions.loader_metrics();
    let sub_registry = registry.sub_registry_with_prefix("weir_extension");
    let help = "Native libraries loaded; they stay loaded until restart";
    sub_registry.register("native_libraries", help, gauge(libraries as u64));
    let help = "Maximum number of loaded native libraries (plugins.max-native-libraries)";
    sub_registry.register("native_libraries_limit", help, gauge(max_libraries as u64));
    let help = "Component compilations, by either compiler";
    sub_registry.register("compilations", help, counter(compilations));
    let help = "Wall-clock time spent compiling components";
    sub_registry.register_with_unit(
        "compile",
        help,
        Unit::Seconds,
        ConstCounter::new(compile_time.as_secs_f64()),
    );
    let help = "Components loaded from the compilation cache";
    sub_registry.register("compile_cache_hits", help, counter(cache_hits));
    let help = "Compilation cache files that were corrupt or incompatible and were recompiled";
    sub_registry.register("code_damaged", help, counter(damaged));
    let help = "Versions and configurations rolled back automatically after too many failures on trial";
    let rollbacks = counter(extensions.auto_rollbacks());
    sub_registry.register("rollbacks", help, rollbacks);
    let weir = registry.sub_registry_with_prefix("weir");
    let help = "Files in the plugin directory that are not active";
    let files = gauge(extensions.rejected_files().len() as u64);
    weir.register("plugin_files_inactive", help, files);

    let versions = VersionMetrics::default();
    // Skip group registrations: clients choose their class names, so cardinality would be unbounded.
    let installed = extensions.list().into_iter().filter(|extension| extension.key.is_installed());
    installed.for_each(|extension| versions.add_active(&extension));
    extensions.totals().into_iter().for_each(|totals| versions.add(totals));
    let sub_registry = registry.sub_registry_with_prefix("weir_extension");
    let help = "1 if the version is active and can be called, 0 otherwise";
    sub_registry.register("active", help, versions.active);
    let help = "Messages evaluated, by verdict (the outcome broke is a failure)";
    sub_registry.register("messages", help, versions.messages);
    sub_registry.register("calls", "Calls by outcome: answered, or the kind of failure", versions.calls);
    let help = "Calls that exceeded their deadline and could not be interrupted";
    sub_registry.register("late_calls", help, versions.late_calls);
    sub_registry.register("listings", "Topic listings served", versions.listings);
    let help = "Duration of a message batch or a topic listing, regardless of the number of calls";
    sub_registry.register_with_unit("call", help, Unit::Seconds, versions.times);
    sub_registry.register("instances", "Live instances", versions.instances);
    let help = "Memory used by the instances of a component";
    sub_registry.register_with_unit("memory", help, Unit::Bytes, versions.memory);
    let help = "Wall-clock time to compile a component or load it from the cache";
    sub_registry.register_with_unit("version_compile", help, Unit::Seconds, versions.compiling);
    let lines = Family::<Labels, Counter>::default();
    for LogMetrics { class, logged, dropped } in log_metrics() {
        for (outcome, count) in [("logged", logged), ("dropped", dropped)] {
            let labels = vec![("class", class.to_string()), ("outcome", outcome.to_string())];
            lines.get_or_create(&labels).inc_by(count);
        }
    }
    let help = "Guest log lines; dropped lines exceeded the rate limit of the class";
    sub_registry.register("log_lines", help, lines);
}

/// Latency histogram of a version's batches and listings, with the total duration.
#[derive(Debug, Default)]
struct CallHistogram(OnceLock<(LatencyHistogram, Duration)>);

impl TypedMetric for CallHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for CallHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Some((times, sum)) = self.0.get() else { return Ok(()) };
        let buckets = Vec::from_iter(times.buckets());
        let no_exemplars: Option<&HashMap<usize, Exemplar<Labels, f64>>> = None;
        encoder.encode_histogram(sum.as_secs_f64(), times.count(), &buckets, no_exemplars)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// Per-version metrics: which versions are active, and each version's totals since startup.
#[derive(Default)]
struct VersionMetrics {
    active: Family<Labels, Gauge>,
    messages: Family<Labels, Counter>,
    calls: Family<Labels, Counter>,
    late_calls: Family<Labels, Counter>,
    listings: Family<Labels, Counter>,
    times: Family<Labels, CallHistogram>,
    instances: Family<Labels, Gauge>,
    memory: Family<Labels, Gauge>,
    compiling: Family<Labels, Counter<f64, AtomicU64>>,
}

impl VersionMetrics {
    fn add_active(&self, extension: &ExtensionInfo) {
        let Extension { class, version, form, .. } = &extension.summary;
        let labels = version_labels(class, version, Some(("form", form.as_str())));
        self.active.get_or_create(&labels).set(i64::from(extension.status == ExtensionStatus::Active));
    }

    fn add(&self, VersionTotals { class, version, counts }: VersionTotals) {
        let outcome_labels = |outcome: &str| version_labels(&class, &version, Some(("outcome", outcome)));
        let CallStats { calls, accepted, rejected, rescheduled, failed, answered, failed_calls, .. } =
            &counts;
        for (outcome, count) in
            [("accepted", accepted), ("rejected", rejected), ("rescheduled", rescheduled), ("broke", failed)]
        {
            self.messages.get_or_create(&outcome_labels(outcome)).inc_by(*count);
        }
        let failed: u64 = failed_calls.values().sum();
        self.calls.get_or_create(&outcome_labels("answered")).inc_by(calls.saturating_sub(failed));
        for (kind, count) in failed_calls {
            self.calls.get_or_create(&outcome_labels(kind)).inc_by(*count);
        }
        let labels = version_labels(&class, &version, None);
        self.listings.get_or_create(&labels).inc_by(*answered);
        self.late_calls.get_or_create(&labels).inc_by(counts.late_calls);
        for (family, current) in [(&self.instances, counts.instances), (&self.memory, counts.memory)] {
            family.get_or_create(&labels).set(i64::try_from(current).unwrap_or(i64::MAX));
        }
        let compile_time = Duration::from_micros(counts.compile_micros);
        self.compiling.get_or_create(&labels).inc_by(compile_time.as_secs_f64());
        let histogram = (counts.latencies, Duration::from_micros(counts.micros));
        self.times.get_or_create(&labels).0.get_or_init(|| histogram);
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
