//! `/metrics`, in the format that the scraper accepts.
//!
//! Everything is read at the moment of the scrape, from counters that others keep. No series names a topic or
//! a subscription, whose number would grow with use, but for those of filters that Pulsar has: of a bounded number. Classes
//! are registered by people, and few.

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

/// One version of an extension.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfVersion {
    class: Label,
    version: Label,
}

/// A version, and the form that it came in.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfForm {
    class: Label,
    version: Label,
    form: &'static str,
}

/// What one version said, or how it broke.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    class: Label,
    version: Label,
    outcome: Label,
}

/// A subscription, as Pulsar's series name one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfSubscription {
    cluster: Label,
    namespace: Label,
    topic: Label,
    subscription: Label,
}

/// So many filtered subscriptions have series of their own: four each.
const MAX_FILTERED: usize = 1000;

/// What became of the log lines of a class, whichever version wrote them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfLines {
    class: Label,
    outcome: &'static str,
}

/// Seconds, counted up.
type Seconds = Counter<f64, AtomicU64>;

/// Reads everything that is counted, at this moment.
pub(super) async fn show(State(admin): Shared, headers: HeaderMap) -> Response {
    let format = Format::negotiate(&headers);
    // Locks are taken in turn, one of which is held across the disk while a failed store is opened again.
    let text = tokio::task::spawn_blocking(move || {
        let mut registry = Registry::default();
        let about = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("weir_build", "The weir that answers", about);
        admin.metrics.register(&mut registry);
        broker(&admin.broker, &mut registry);
        filtered(&admin.broker, &mut registry);
        extensions(&admin.extensions, &mut registry);
        candidate::metrics(admin.bindings.shadows(), &mut registry);
        let followers = MAX_FOLLOWERS - admin.followers.available_permits();
        let help = "Connections that follow the log lines of an extension";
        registry.register("weir_log_followers", help, gauge(followers as u64));
        format.encode(&registry)
    });
    let failed = |reason: String| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, reason).into_response();
    match text.await {
        Ok(Ok(text)) => {
            ([(header::CONTENT_TYPE, format.content_type()), (header::VARY, "Accept")], text).into_response()
        }
        Ok(Err(error)) => failed(format!("metrics cannot be written: {error}")),
        Err(error) => failed(format!("metrics were given up: {error}")),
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
        ("topics", "Topics, a partitioned one counted once", topics),
        ("topic_partitions", "Topics, partitions counted one by one", partitions),
        ("topics_loaded", "Those of them that are loaded", loaded),
        ("subscriptions", "Subscriptions of loaded topics", subscriptions),
        ("subscriptions_paused", "Subscriptions that a filter holds at their cursor", paused_subscriptions),
        ("producers", "Producers that are connected", producers),
        ("consumers", "Consumers that are connected", consumers),
        ("unacked_messages", "Messages out at consumers", unacked_messages),
        ("withheld_messages", "Messages that wait because a filter broke on them", withheld_messages),
        (
            "rescheduled_messages",
            "Messages that wait because a filter rescheduled them",
            rescheduled_messages,
        ),
        (
            "quarantined_messages",
            "Messages that are set aside in quarantine, of loaded topics",
            quarantined_messages,
        ),
        ("judging_threads_held", "Judging threads that an extension holds", held_threads),
        ("delivering_bytes", "Bytes of entries in memory on their way to consumers", delivering_bytes),
        ("topics_to_remove", "Deleted topics whose entries still take room", topics_to_remove),
        ("store_failing", "1 while the store cannot be written, 0 otherwise", u64::from(store_failing)),
    ] {
        weir.register(name, help, gauge(value));
    }
    for (name, help, value) in [
        ("store_failures", "Failed writes and vain tries to open the store again", store_failures),
        ("ledgers_offloaded", "Ledgers that were offloaded to the object store", ledgers_offloaded),
        ("offload_failures", "Ledgers whose offload failed, each time", offload_failures),
        ("orphan_objects", "Objects that nothing knew of, and that were deleted", orphan_objects),
    ] {
        weir.register(name, help, counter(value));
    }
}

/// What filters have said, under the names that Pulsar has for it. They are gauges there, so their names have no ending.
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
        "Messages judged for a subscription",
        counts(|stats| stats.processed),
    );
    own.register("accepted_msg_count", "Those that all filters accepted", counts(|stats| stats.accepted));
    own.register("rejected_msg_count", "Those that a filter rejected", counts(|stats| stats.rejected));
    own.register("rescheduled_msg_count", "Those that a filter put off", counts(|stats| stats.rescheduled));
    let help = "Filtered subscriptions that have no series of their own, as too many have";
    registry.register("weir_filtered_subscriptions_left_out", help, gauge(more as u64));
}

fn extensions(extensions: &Extensions, registry: &mut Registry) {
    let LoaderFigures { libraries, max_libraries, compilations, compiling, found_compiled, damaged } =
        extensions.figures();
    let own = registry.sub_registry_with_prefix("weir_extension");
    own.register("native_libraries", "Native libraries held open until a restart", gauge(libraries as u64));
    let most = gauge(max_libraries as u64);
    own.register("native_libraries_limit", "How many may be (plugins.max-native-libraries)", most);
    own.register("compilations", "Components compiled, by either compiler", counter(compilations));
    let compiling = seconds(compiling.as_secs_f64());
    own.register_with_unit("compile", "Time that compiling took, by the clock", Unit::Seconds, compiling);
    own.register("found_compiled", "Components whose code was found compiled", counter(found_compiled));
    let help = "Files of compiled code that were damaged or foreign, and made anew";
    own.register("code_damaged", help, counter(damaged));
    let help = "Versions and configurations that broke too often on trial, and were taken back by themselves";
    own.register("versions_taken_back", help, counter(extensions.taken_back()));
    let weir = registry.sub_registry_with_prefix("weir");
    let files = gauge(extensions.refused().len() as u64);
    weir.register("drop_folder_files_not_in_force", "Files of the drop folder that are not in force", files);

    let of_versions = Versions::default();
    // What groups register for themselves has names that anybody chooses.
    let installed = extensions.list().into_iter().filter(|extension| extension.scope.is_none());
    installed.for_each(|extension| of_versions.add_in_force(&extension));
    extensions.totals().into_iter().for_each(|totals| of_versions.add(totals));
    let own = registry.sub_registry_with_prefix("weir_extension");
    own.register("in_force", "1 where the version can be called, 0 otherwise", of_versions.in_force);
    own.register("messages", "Messages judged, by what was said, or broke", of_versions.messages);
    own.register("calls", "Calls, by whether they were answered or how they broke", of_versions.calls);
    let help = "Calls that took longer than their deadline, and that nothing can cut";
    own.register("late_calls", help, of_versions.late_calls);
    own.register("listings", "Listings answered", of_versions.listings);
    let help = "Time that a batch of messages or a listing took, whatever its calls";
    own.register_with_unit("call", help, Unit::Seconds, of_versions.times);
    own.register("instances", "Instances that are alive", of_versions.instances);
    let help = "Memory that the instances of a component have";
    own.register_with_unit("memory", help, Unit::Bytes, of_versions.memory);
    let help = "Time until the code of a component was there, compiled or found, by the clock";
    own.register_with_unit("version_compile", help, Unit::Seconds, of_versions.compiling);
    let lines = Family::<OfLines, Counter>::default();
    for LogFigures { class, logged, dropped } in log_figures() {
        for (outcome, count) in [("logged", logged), ("dropped", dropped)] {
            lines.get_or_create(&OfLines { class: Label::new(&class), outcome }).inc_by(count);
        }
    }
    own.register("log_lines", "Lines for the log; dropped are those beyond what a class may write", lines);
}

/// The times of a version's batches and listings, and their sum.
#[derive(Debug, Default)]
struct CallTimes(OnceLock<(Times, Duration)>);

impl TypedMetric for CallTimes {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for CallTimes {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Some((times, sum)) = self.0.get() else { return Ok(()) };
        // What the encoder takes for "without an upper bound".
        let buckets = times.buckets().map(|(bound, n)| (if bound.is_finite() { bound } else { f64::MAX }, n));
        let buckets: Vec<(f64, u64)> = buckets.collect();
        let none: Option<&HashMap<usize, Exemplar<OfVersion, f64>>> = None;
        encoder.encode_histogram(sum.as_secs_f64(), times.count(), &buckets, none)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// Which versions are in force, and what every version has done since the start.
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
