//! Loaded extension versions, their configured forms from which instances are created, and their call
//! statistics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_runtime::{CompilerInfo, ComponentCost, Limits, LoadedArtifact};
use weir_types::clock::Stopwatch;
use weir_types::{
    CallFailure, CallFailureKind, ClassName, Field, Kind, ListRequest, MessageFilter, Messages, TopicLister,
    TopicSet, Topics, Verdict,
};

use super::config_cache::ConfigCache;
use super::latency_histogram::{AtomicHistogram, LatencyHistogram};
use super::reference::{LoadedReference, Reference};
use super::schema::{ConfigRejection, MAX_CONFIG_BYTES, Schema};

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A loaded and validated artifact, shared by all its configurations.
pub(crate) struct Version {
    loaded: Arc<dyn LoadedArtifact>,
    identity: Arc<VersionIdentity>,
    /// The target if this is a reference. All calls must then go to the target.
    reference: Option<Reference>,
    schema: Schema,
    /// Limits for native code, whose calls cannot be interrupted. Overruns are only counted.
    advisory_limits: Option<Limits>,
    counters: Arc<VersionCounters>,
    configured: ConfigCache,
}

/// The identity of a version within its class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionIdentity {
    /// The version that the artifact declares.
    pub version: String,
    /// SHA-256 of the artifact, in hex. Empty for a built-in.
    pub sha256: String,
}

/// A version with one configuration applied, from which instances are created.
pub struct ConfiguredExtension {
    id: u64,
    class: ClassName,
    identity: Arc<VersionIdentity>,
    advisory_limits: Option<Limits>,
    config: String,
    fields: Arc<[Field]>,
    loaded: Arc<dyn LoadedArtifact>,
    counters: Arc<VersionCounters>,
    /// Number of hung calls with this configuration.
    hung_calls: AtomicU64,
    /// Number of running calls that are so slow that their worker threads were replaced.
    slow_calls: AtomicU64,
    /// Whether this configuration has produced a verdict.
    has_verdict: AtomicBool,
    /// Whether this configuration has failed on a message.
    has_failed: AtomicBool,
}

/// Statistics of one batch, which the caller adds to the version's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchStats {
    /// Calls made, including retries after a failed batch.
    pub calls: u64,
    /// Messages accepted.
    pub accepted: u64,
    /// Messages filtered out.
    pub rejected: u64,
    /// Messages rescheduled.
    pub rescheduled: u64,
    /// Messages that failed when evaluated individually, or for which the filter returned an error.
    pub failed: u64,
    /// Batches that failed although each of their messages succeeded individually.
    pub passed_on_retry: u64,
    /// Listings answered.
    pub answered: u64,
    /// Failed calls, indexed like [`CallFailureKind::ALL`].
    pub failed_calls: [u64; CallFailureKind::ALL.len()],
    /// Time spent in calls.
    pub elapsed: Duration,
}

impl BatchStats {
    /// Counts a failed call.
    pub fn add_failed_call(&mut self, kind: CallFailureKind) {
        self.failed_calls[kind as usize] += 1;
    }
}

/// Call statistics of one artifact since it was loaded, or of all artifacts of a version since startup.
/// Rejects and failures are counted separately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct CallStats {
    /// Calls made.
    pub calls: u64,
    /// Messages evaluated: the sum of `accepted`, `rejected`, `rescheduled` and `failed`.
    pub messages: u64,
    /// Messages accepted.
    pub accepted: u64,
    /// Messages filtered out.
    pub rejected: u64,
    /// Messages rescheduled.
    pub rescheduled: u64,
    /// Messages on which the filter failed.
    #[serde(rename = "broke")]
    pub failed: u64,
    /// Batches that failed although each of their messages succeeded individually.
    #[serde(rename = "passed-alone")]
    pub passed_on_retry: u64,
    /// Listings answered.
    pub answered: u64,
    /// Calls to a native filter that exceeded their deadline. They run to completion, because native code
    /// cannot be interrupted.
    pub late_calls: u64,
    /// Failed calls by kind. Kinds that never occurred are omitted.
    #[serde(rename = "broken-calls")]
    pub failed_calls: BTreeMap<String, u64>,
    /// Time spent in calls, in microseconds.
    pub micros: u64,
    /// Estimated median duration of a batch or listing, in microseconds.
    pub p50_micros: u64,
    /// Estimated 99th percentile of the duration of a batch or listing, in microseconds.
    pub p99_micros: u64,
    /// Live instances across all configurations.
    pub instances: u64,
    /// Calls that are currently hung and whose worker threads were replaced.
    #[serde(default)]
    #[serde(rename = "calls-away")]
    pub hung_calls: u64,
    /// Current memory of all instances in bytes, for a component.
    #[serde(default)]
    pub memory: u64,
    /// Wall-clock microseconds spent compiling or loading cached code, summed over both compilers.
    #[serde(default)]
    pub compile_micros: u64,
    /// The most recent failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "last-broke")]
    pub last_failure: Option<String>,
    /// The latency histogram from which the percentiles are estimated.
    #[serde(skip)]
    pub latencies: LatencyHistogram,
}

/// Number of counter stripes, assigned to threads round-robin to avoid cache line contention on every batch.
/// The stripes take 2 KiB per version. With more threads than stripes, some threads share one.
const STRIPES: usize = 8;

/// The counters that are updated for every batch, usually by a single thread.
#[derive(Default)]
#[repr(align(128))]
struct Stripe {
    calls: AtomicU64,
    accepted: AtomicU64,
    rejected: AtomicU64,
    rescheduled: AtomicU64,
    answered: AtomicU64,
    nanos: AtomicU64,
    latencies: AtomicHistogram,
}

/// The counters of a version. They are relaxed atomics, because readers need no consistent snapshot.
#[derive(Default)]
pub(super) struct VersionCounters {
    stripes: [Stripe; STRIPES],
    /// Whether the version has produced a verdict.
    has_verdict: AtomicBool,
    /// Whether the totals include these counters.
    pub(super) is_enrolled: AtomicBool,
    failed: AtomicU64,
    passed_on_retry: AtomicU64,
    late_calls: AtomicU64,
    failed_calls: [AtomicU64; CallFailureKind::ALL.len()],
    instances: AtomicU64,
    hung_calls: AtomicU64,
    cost: Arc<ComponentCost>,
    /// Held briefly by the caller that observed a failure.
    last_failure: Mutex<Option<String>>,
}

/// An instance that is included in the live instance count until it is dropped.
struct CountedInstance<T: ?Sized> {
    /// Declared first, so that its resources are released before the counters are dropped.
    instance: Box<T>,
    counters: Arc<VersionCounters>,
    /// The class and advisory limits of a native instance.
    advisory_limits: Option<(ClassName, Limits)>,
}

impl<T: ?Sized> CountedInstance<T> {
    fn new(extension: &ConfiguredExtension, instance: Box<T>) -> Box<Self> {
        extension.counters.instances.fetch_add(1, Ordering::Relaxed);
        let advisory_limits = extension.advisory_limits.map(|limits| (extension.class.clone(), limits));
        Box::new(Self { counters: Arc::clone(&extension.counters), advisory_limits, instance })
    }
}

impl<T: ?Sized> Drop for CountedInstance<T> {
    fn drop(&mut self) {
        self.counters.instances.fetch_sub(1, Ordering::Relaxed);
    }
}

impl MessageFilter for CountedInstance<dyn MessageFilter> {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let Some((class, limits)) = &self.advisory_limits else {
            return self.instance.evaluate(messages, rows, verdicts);
        };
        let (mut stopwatch, deadline) = (Stopwatch::start(true), limits.batch_deadline(rows.len()));
        let result = self.instance.evaluate(messages, rows, verdicts);
        let elapsed = stopwatch.lap();
        if elapsed > deadline {
            let late = self.counters.late_calls.fetch_add(1, Ordering::Relaxed) + 1;
            // Log only at powers of two, because every call may be late.
            if late.is_power_of_two() {
                tracing::warn!(%class, ?elapsed, ?deadline, rows = rows.len(), late, "native filter exceeded its deadline");
            }
        }
        result
    }
}

impl TopicLister for CountedInstance<dyn TopicLister> {
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, CallFailure> {
        self.instance.answer(request, topics)
    }
}

impl Version {
    /// Validates the description of a loaded artifact. `sha256` is its digest in hex. `advisory_limits` is
    /// set for code that cannot be interrupted, whose late calls are counted.
    ///
    /// # Errors
    /// Fails if the artifact declares no kind or an invalid schema.
    pub(super) fn new(
        loaded: Arc<dyn LoadedArtifact>,
        sha256: &str,
        advisory_limits: Option<Limits>,
    ) -> Result<Self, String> {
        if loaded.description().kinds.is_empty() {
            return Err("the artifact declares no kind; expected filter, lister or both".to_owned());
        }
        let schema = Schema::compile(&loaded.description().schema)?;
        let version = loaded.description().version.clone();
        let identity = Arc::new(VersionIdentity { version, sha256: sha256.to_owned() });
        let counters = VersionCounters { cost: loaded.cost(), ..VersionCounters::default() };
        Ok(Self {
            loaded,
            identity,
            reference: None,
            schema,
            advisory_limits,
            counters: Arc::new(counters),
            configured: ConfigCache::default(),
        })
    }

    /// Creates the version for a reference that a group registers as `class`.
    pub(super) fn of_reference(class: ClassName, target: Reference, sha256: &str) -> Result<Self, String> {
        let loaded = Arc::new(LoadedReference::new(class, target.class.clone()));
        Ok(Self { reference: Some(target), ..Self::new(loaded, sha256, None)? })
    }

    /// Returns the metadata that the artifact declares.
    pub(super) fn description(&self) -> &weir_runtime::Description {
        self.loaded.description()
    }

    /// Returns the target if this is a reference.
    pub(super) fn refers_to(&self) -> Option<&Reference> {
        self.reference.as_ref()
    }

    /// Returns the compiler that produced the running code.
    pub(super) fn compiled_by(&self) -> Option<CompilerInfo> {
        self.loaded.compiled_by()
    }

    /// Returns whether this version implements `kind`.
    pub(super) fn implements(&self, kind: Kind) -> bool {
        self.description().kinds.contains(&kind)
    }

    /// Returns this version with `config` applied. The same `Arc` is returned while it is in use.
    ///
    /// The first call runs extension code. A rejection is cached, and a failure is retried immediately or
    /// after a backoff.
    pub(super) fn configured(&self, config: &Value) -> Result<Arc<ConfiguredExtension>, ConfigRejection> {
        self.configured.get(config, || self.configure(config))
    }

    /// Checks `config` against the cache or the schema, without calling the extension.
    pub(super) fn check_cached(&self, config: &Value) -> Result<(), ConfigRejection> {
        match self.configured.cached(config) {
            Some(cached) => cached.map(drop),
            None => self.schema.check(config),
        }
    }
    /// Returns the call statistics of this artifact.
    pub(super) fn counts(&self) -> CallStats {
        self.counters.read()
    }

    /// Returns the counters of this artifact.
    pub(super) fn counters(&self) -> &Arc<VersionCounters> {
        &self.counters
    }

    fn configure(&self, config: &Value) -> Result<Arc<ConfiguredExtension>, ConfigRejection> {
        let text = config.to_string();
        if text.len() > MAX_CONFIG_BYTES {
            let reason =
                format!("the configuration has {} bytes; the limit is {MAX_CONFIG_BYTES}", text.len());
            return Err(ConfigRejection::whole(reason));
        }
        self.schema.check(config)?;
        let fields = self.loaded.configure(&text).map_err(|failure| match failure.kind {
            CallFailureKind::Error => ConfigRejection::whole(failure.reason),
            CallFailureKind::Trap
            | CallFailureKind::Panic
            | CallFailureKind::Deadline
            | CallFailureKind::Memory
            | CallFailureKind::InvalidResponse => {
                let reason = format!("the extension failed while applying its configuration: {failure}");
                ConfigRejection { call_failed: true, ..ConfigRejection::whole(reason) }
            }
        })?;
        Ok(Arc::new(ConfiguredExtension {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            class: self.description().class.clone(),
            identity: Arc::clone(&self.identity),
            advisory_limits: self.advisory_limits,
            config: text,
            fields: fields.into(),
            loaded: Arc::clone(&self.loaded),
            counters: Arc::clone(&self.counters),
            hung_calls: AtomicU64::new(0),
            slow_calls: AtomicU64::new(0),
            has_verdict: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }))
    }
}

impl ConfiguredExtension {
    /// Returns an id that is unique to this version and configuration. Workers key their instances by it.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the class name.
    pub fn class(&self) -> &ClassName {
        &self.class
    }

    /// Returns the version and digest.
    pub fn identity(&self) -> &Arc<VersionIdentity> {
        &self.identity
    }

    /// Returns the fields that the extension reads.
    pub fn reads(&self) -> &Arc<[Field]> {
        &self.fields
    }

    /// Returns whether this is a component. Use [`Messages::for_components`] for a view that only components
    /// evaluate.
    pub fn is_component(&self) -> bool {
        self.loaded.is_component()
    }

    /// Returns the number of messages on which this version has failed, across all topics, if it has never
    /// produced a verdict. Otherwise returns 0.
    pub fn failures_without_verdict(&self) -> u64 {
        let VersionCounters { has_verdict: works, failed: broke, .. } = &*self.counters;
        if works.load(Ordering::Relaxed) { 0 } else { broke.load(Ordering::Relaxed) }
    }

    /// Returns whether this configuration has produced a verdict on any topic.
    pub fn has_verdict(&self) -> bool {
        self.has_verdict.load(Ordering::Relaxed)
    }

    /// Returns whether this configuration has failed on a message.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns whether a call is currently slow or hung.
    pub fn is_blocked(&self) -> bool {
        self.slow_calls.load(Ordering::Relaxed) > 0 || self.hung_calls() > 0
    }

    /// Records that a call is slow and its worker thread was replaced.
    pub fn begin_slow_call(&self) {
        self.slow_calls.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the end of a [slow call](Self::begin_slow_call).
    pub fn end_slow_call(&self) {
        self.slow_calls.fetch_sub(1, Ordering::Relaxed);
    }

    /// Creates a filter instance for the calling worker.
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    pub fn filter(self: &Arc<Self>) -> Result<Box<dyn MessageFilter>, CallFailure> {
        let instance = self.loaded.filter(&self.config, &self.fields)?;
        Ok(CountedInstance::new(self, instance))
    }

    /// Creates a lister instance for the calling worker.
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    pub fn lister(self: &Arc<Self>) -> Result<Box<dyn TopicLister>, CallFailure> {
        let instance = self.loaded.lister(&self.config)?;
        Ok(CountedInstance::new(self, instance))
    }

    /// Records the most recent failure for status queries. Call at most once per batch.
    pub fn record_failure(&self, failure: &CallFailure) {
        *self.counters.last_failure.lock() = Some(failure.to_string());
    }

    /// Records that a call hangs. It occupies its thread until it returns.
    pub fn begin_hung_call(&self) {
        self.hung_calls.fetch_add(1, Ordering::Relaxed);
        self.counters.hung_calls.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a [hung call](Self::begin_hung_call) has returned.
    pub fn end_hung_call(&self) {
        self.hung_calls.fetch_sub(1, Ordering::Relaxed);
        self.counters.hung_calls.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the number of hung calls with this configuration only.
    pub fn hung_calls(&self) -> u64 {
        self.hung_calls.load(Ordering::Relaxed)
    }

    /// Returns whether this extension must no longer be called because its version has at least `limit` hung
    /// calls. A configuration with no hung calls of its own is allowed four times the limit, because it may
    /// be a rollback target.
    pub fn exceeds_hung_limit(&self, limit: u64) -> bool {
        let version_hung_calls = self.counters.hung_calls.load(Ordering::Relaxed);
        version_hung_calls >= limit
            && (self.hung_calls() > 0 || version_hung_calls >= limit.saturating_mul(4))
    }

    /// Adds a batch to the version's counters. Each non-zero value costs an atomic addition.
    pub fn count(&self, stats: &BatchStats) {
        self.counters.add(stats);
        // Read before writing, because all threads share this cache line.
        let set_if = |flag: &AtomicBool, condition: bool| {
            if condition && !flag.load(Ordering::Relaxed) {
                flag.store(true, Ordering::Relaxed);
            }
        };
        let has_verdict = stats.accepted + stats.rejected + stats.rescheduled > 0;
        set_if(&self.counters.has_verdict, has_verdict);
        set_if(&self.has_verdict, has_verdict);
        set_if(&self.has_failed, stats.failed > 0);
    }
}

impl CallStats {
    /// Adds `other` to these statistics.
    pub(super) fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.messages += other.messages;
        self.accepted += other.accepted;
        self.rejected += other.rejected;
        self.rescheduled += other.rescheduled;
        self.failed += other.failed;
        self.passed_on_retry += other.passed_on_retry;
        self.answered += other.answered;
        self.late_calls += other.late_calls;
        for (kind, calls) in &other.failed_calls {
            *self.failed_calls.entry(kind.clone()).or_default() += calls;
        }
        self.micros += other.micros;
        self.instances += other.instances;
        self.hung_calls += other.hung_calls;
        self.memory += other.memory;
        self.compile_micros += other.compile_micros;
        if other.last_failure.is_some() {
            self.last_failure.clone_from(&other.last_failure);
        }
        self.latencies.add(&other.latencies);
        (self.p50_micros, self.p99_micros) = (self.latencies.percentile(50), self.latencies.percentile(99));
    }
}

impl VersionCounters {
    fn add(&self, stats: &BatchStats) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES);
        let own = STRIPE.with(|stripe| &self.stripes[*stripe]);
        if stats.calls > 0 {
            own.latencies.add(stats.elapsed);
        }
        let pairs = [
            (&own.calls, stats.calls),
            (&own.accepted, stats.accepted),
            (&own.rejected, stats.rejected),
            (&own.rescheduled, stats.rescheduled),
            (&self.failed, stats.failed),
            (&self.passed_on_retry, stats.passed_on_retry),
            (&own.answered, stats.answered),
            (&own.nanos, u64::try_from(stats.elapsed.as_nanos()).unwrap_or(u64::MAX)),
        ];
        for (counter, n) in pairs.into_iter().chain(self.failed_calls.iter().zip(stats.failed_calls)) {
            if n > 0 {
                counter.fetch_add(n, Ordering::Relaxed);
            }
        }
    }

    pub(super) fn read(&self) -> CallStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let sum = |of: fn(&Stripe) -> &AtomicU64| self.stripes.iter().map(of).map(read).sum::<u64>();
        let failures_by_kind = CallFailureKind::ALL.iter().zip(&self.failed_calls);
        let (accepted, rejected) = (sum(|stripe| &stripe.accepted), sum(|stripe| &stripe.rejected));
        let (rescheduled, failed) = (sum(|stripe| &stripe.rescheduled), read(&self.failed));
        let mut latencies = LatencyHistogram::default();
        self.stripes.iter().for_each(|stripe| latencies.add(&stripe.latencies.read()));
        CallStats {
            calls: sum(|stripe| &stripe.calls),
            messages: accepted + rejected + rescheduled + failed,
            accepted,
            rejected,
            rescheduled,
            failed,
            passed_on_retry: read(&self.passed_on_retry),
            answered: sum(|stripe| &stripe.answered),
            late_calls: read(&self.late_calls),
            failed_calls: failures_by_kind
                .map(|(kind, counter)| (kind.as_str().to_owned(), read(counter)))
                .filter(|(_, n)| *n > 0)
                .collect(),
            micros: sum(|stripe| &stripe.nanos) / 1000,
            p50_micros: latencies.percentile(50),
            p99_micros: latencies.percentile(99),
            instances: read(&self.instances),
            hung_calls: read(&self.hung_calls),
            memory: read(&self.cost.memory),
            compile_micros: read(&self.cost.compile_micros),
            last_failure: self.last_failure.lock().clone(),
            latencies,
        }
    }
}
