//! Loaded extension versions, their configured forms from which instances are created, and their call
//! statistics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::configurations::Configurations;
use super::key::{ClassName, Kind};
use super::reference::Reference;
use super::schema::{MAX_CONFIG_BYTES, Refusal, Schema};
use super::times::{Histogram, Times};
use crate::artifact::{CompiledBy, Cost, Limits, Loaded};
use crate::clock::Stopwatch;
use crate::filter::Verdict;
use crate::filter::{Broke, BrokeKind, MessageFilter};
use crate::lister::{ListRequest, TopicLister, TopicSet, Topics};
use crate::message::{Field, Messages};

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A loaded and validated artifact, shared by all its configurations.
pub(crate) struct Version {
    loaded: Arc<dyn Loaded>,
    identity: Arc<Identity>,
    schema: Schema,
    /// Limits for native code, whose calls cannot be interrupted. Overruns are only counted.
    uncut: Option<Limits>,
    counters: Arc<Counters>,
    configured: Configurations,
}

/// The identity of a version within its class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The version that the artifact declares.
    pub version: String,
    /// SHA-256 of the artifact, in hex. Empty for a built-in.
    pub sha256: String,
}

/// A version with one configuration applied, from which instances are created.
pub struct Configured {
    id: u64,
    class: ClassName,
    identity: Arc<Identity>,
    uncut: Option<Limits>,
    config: String,
    fields: Arc<[Field]>,
    loaded: Arc<dyn Loaded>,
    counters: Arc<Counters>,
    /// Number of hung calls with this configuration.
    away: AtomicU64,
    /// Number of running calls that are so slow that their worker threads were replaced.
    slow: AtomicU64,
    /// Whether this configuration has produced a verdict.
    works: AtomicBool,
    /// Whether this configuration has failed on a message.
    has_failed: AtomicBool,
}

/// Statistics of one batch, which the caller adds to the version's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Calls made, including retries after a failed batch.
    pub calls: u64,
    /// Messages accepted.
    pub accepted: u64,
    /// Messages filtered out.
    pub rejected: u64,
    /// Messages rescheduled.
    pub rescheduled: u64,
    /// Messages that failed when evaluated individually, or for which the filter returned an error.
    pub broke: u64,
    /// Batches that failed although each of their messages succeeded individually.
    pub passed_alone: u64,
    /// Listings answered.
    pub answered: u64,
    /// Failed calls, indexed like [`CallFailureKind::ALL`].
    pub broken_calls: [u64; BrokeKind::ALL.len()],
    /// Time spent in calls.
    pub elapsed: Duration,
}

impl BrokeKind {
    /// All kinds, in discriminant order.
    pub const ALL: [Self; 6] =
        [Self::Error, Self::Trap, Self::Panic, Self::Deadline, Self::Memory, Self::BadAnswer];
}

impl Tally {
    /// Counts a failed call.
    pub fn broken_call(&mut self, kind: BrokeKind) {
        self.broken_calls[kind as usize] += 1;
    }
}

/// Call statistics of one artifact since it was loaded, or of all artifacts of a version since startup.
/// Rejects and failures are counted separately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Counts {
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
    pub broke: u64,
    /// Batches that failed although each of their messages succeeded individually.
    pub passed_alone: u64,
    /// Listings answered.
    pub answered: u64,
    /// Calls to a native filter that exceeded their deadline. They run to completion, because native code
    /// cannot be interrupted.
    pub late_calls: u64,
    /// Failed calls by kind. Kinds that never occurred are omitted.
    pub broken_calls: BTreeMap<String, u64>,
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
    pub calls_away: u64,
    /// Current memory of all instances in bytes, for a component.
    #[serde(default)]
    pub memory: u64,
    /// Wall-clock microseconds spent compiling or loading cached code, summed over both compilers.
    #[serde(default)]
    pub compile_micros: u64,
    /// The most recent failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_broke: Option<String>,
    /// The latency histogram from which the percentiles are estimated.
    #[serde(skip)]
    pub times: Times,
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
    times: Histogram,
}

/// The counters of a version. They are relaxed atomics, because readers need no consistent snapshot.
#[derive(Default)]
pub(super) struct Counters {
    stripes: [Stripe; STRIPES],
    /// Whether the version has produced a verdict.
    works: AtomicBool,
    /// Whether the totals include these counters.
    pub(super) is_enrolled: AtomicBool,
    broke: AtomicU64,
    passed_alone: AtomicU64,
    late_calls: AtomicU64,
    broken_calls: [AtomicU64; BrokeKind::ALL.len()],
    instances: AtomicU64,
    calls_away: AtomicU64,
    cost: Arc<Cost>,
    /// Held briefly by the caller that observed a failure.
    last_broke: Mutex<Option<String>>,
}

/// An instance that is included in the live instance count until it is dropped.
struct Counted<T: ?Sized> {
    /// Declared first, so that its resources are released before the counters are dropped.
    instance: Box<T>,
    counters: Arc<Counters>,
    /// The class and advisory limits of a native instance.
    uncut: Option<(ClassName, Limits)>,
}

impl<T: ?Sized> Counted<T> {
    fn new(of: &Configured, instance: Box<T>) -> Box<Self> {
        of.counters.instances.fetch_add(1, Ordering::Relaxed);
        let uncut = of.uncut.map(|limits| (of.class.clone(), limits));
        Box::new(Self { counters: Arc::clone(&of.counters), uncut, instance })
    }
}

impl<T: ?Sized> Drop for Counted<T> {
    fn drop(&mut self) {
        self.counters.instances.fetch_sub(1, Ordering::Relaxed);
    }
}

impl MessageFilter for Counted<dyn MessageFilter> {
    fn judge(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), Broke> {
        let Some((class, limits)) = &self.uncut else { return self.instance.judge(messages, rows, verdicts) };
        let (mut stopwatch, deadline) = (Stopwatch::start(true), limits.deadline_of(rows.len()));
        let judged = self.instance.judge(messages, rows, verdicts);
        let took = stopwatch.lap();
        if took > deadline {
            let late = self.counters.late_calls.fetch_add(1, Ordering::Relaxed) + 1;
            // Log only at powers of two, because every call may be late.
            if late.is_power_of_two() {
                tracing::warn!(%class, ?took, ?deadline, rows = rows.len(), late, "native filter exceeded its deadline");
            }
        }
        judged
    }
}

impl TopicLister for Counted<dyn TopicLister> {
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, Broke> {
        self.instance.answer(request, topics)
    }
}

impl Version {
    /// Validates the description of a loaded artifact. `sha256` is its digest in hex. `advisory_limits` is
    /// set for code that cannot be interrupted, whose late calls are counted.
    ///
    /// # Errors
    /// Fails if the artifact declares no kind or an invalid schema.
    pub(super) fn new(loaded: Arc<dyn Loaded>, sha256: &str, uncut: Option<Limits>) -> Result<Self, String> {
        if loaded.description().kinds.is_empty() {
            return Err("the artifact declares no kind; expected filter, lister or both".to_owned());
        }
        let schema = Schema::compile(&loaded.description().schema)?;
        let version = loaded.description().version.clone();
        let identity = Arc::new(Identity { version, sha256: sha256.to_owned() });
        let counters = Counters { cost: loaded.cost(), ..Counters::default() };
        Ok(Self {
            loaded,
            identity,
            schema,
            uncut,
            counters: Arc::new(counters),
            configured: Configurations::default(),
        })
    }

    /// Returns the metadata that the artifact declares.
    pub(super) fn description(&self) -> &crate::artifact::Description {
        self.loaded.description()
    }

    /// Returns the target if this is a reference.
    pub(super) fn refers_to(&self) -> Option<&Reference> {
        self.loaded.refers_to()
    }

    /// Returns the compiler that produced the running code.
    pub(super) fn compiled_by(&self) -> Option<CompiledBy> {
        self.loaded.compiled_by()
    }

    /// Returns whether this version implements `kind`.
    pub(super) fn is(&self, kind: Kind) -> bool {
        self.description().kinds.contains(&kind)
    }

    /// Returns this version with `config` applied. The same `Arc` is returned while it is in use.
    ///
    /// The first call runs extension code. A rejection is cached, and a failure is retried immediately or
    /// after a backoff.
    pub(super) fn configured(&self, config: &Value) -> Result<Arc<Configured>, Refusal> {
        self.configured.get(config, || self.configure(config))
    }

    /// Checks `config` against the cache or the schema, without calling the extension.
    pub(super) fn known(&self, config: &Value) -> Result<(), Refusal> {
        match self.configured.known(config) {
            Some(cached) => cached.map(drop),
            None => self.schema.check(config),
        }
    }
    /// Returns the call statistics of this artifact.
    pub(super) fn counts(&self) -> Counts {
        self.counters.read()
    }

    /// Returns the counters of this artifact.
    pub(super) fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    fn configure(&self, config: &Value) -> Result<Arc<Configured>, Refusal> {
        let text = config.to_string();
        if text.len() > MAX_CONFIG_BYTES {
            let reason =
                format!("the configuration has {} bytes; the limit is {MAX_CONFIG_BYTES}", text.len());
            return Err(Refusal::whole(reason));
        }
        self.schema.check(config)?;
        let fields = self.loaded.configure(&text).map_err(|broke| match broke.kind {
            BrokeKind::Error => Refusal::whole(broke.reason),
            BrokeKind::Trap
            | BrokeKind::Panic
            | BrokeKind::Deadline
            | BrokeKind::Memory
            | BrokeKind::BadAnswer => {
                let reason = format!("the extension failed while applying its configuration: {broke}");
                Refusal { broke: true, ..Refusal::whole(reason) }
            }
        })?;
        Ok(Arc::new(Configured {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            class: self.description().class.clone(),
            identity: Arc::clone(&self.identity),
            uncut: self.uncut,
            config: text,
            fields: fields.into(),
            loaded: Arc::clone(&self.loaded),
            counters: Arc::clone(&self.counters),
            away: AtomicU64::new(0),
            slow: AtomicU64::new(0),
            works: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }))
    }
}

impl Configured {
    /// Returns an id that is unique to this version and configuration. Workers key their instances by it.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the class name.
    pub fn class(&self) -> &ClassName {
        &self.class
    }

    /// Returns the version and digest.
    pub fn identity(&self) -> &Arc<Identity> {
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
    pub fn only_broke(&self) -> u64 {
        let Counters { works, broke, .. } = &*self.counters;
        if works.load(Ordering::Relaxed) { 0 } else { broke.load(Ordering::Relaxed) }
    }

    /// Returns whether this configuration has produced a verdict on any topic.
    pub fn has_worked(&self) -> bool {
        self.works.load(Ordering::Relaxed)
    }

    /// Returns whether this configuration has failed on a message.
    pub fn has_broken(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns whether a call is currently slow or hung.
    pub fn is_held_up(&self) -> bool {
        self.slow.load(Ordering::Relaxed) > 0 || self.calls_away() > 0
    }

    /// Records that a call is slow and its worker thread was replaced.
    pub fn is_slow(&self) {
        self.slow.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the end of a [slow call](Self::begin_slow_call).
    pub fn was_slow(&self) {
        self.slow.fetch_sub(1, Ordering::Relaxed);
    }

    /// Creates a filter instance for the calling worker.
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    pub fn filter(self: &Arc<Self>) -> Result<Box<dyn MessageFilter>, Broke> {
        let instance = self.loaded.filter(&self.config, &self.fields)?;
        Ok(Counted::new(self, instance))
    }

    /// Creates a lister instance for the calling worker.
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    pub fn lister(self: &Arc<Self>) -> Result<Box<dyn TopicLister>, Broke> {
        let instance = self.loaded.lister(&self.config)?;
        Ok(Counted::new(self, instance))
    }

    /// Records the most recent failure for status queries. Call at most once per batch.
    pub fn broke(&self, how: &Broke) {
        *self.counters.last_broke.lock() = Some(how.to_string());
    }

    /// Records that a call hangs. It occupies its thread until it returns.
    pub fn stays_away(&self) {
        self.away.fetch_add(1, Ordering::Relaxed);
        self.counters.calls_away.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a [hung call](Self::begin_hung_call) has returned.
    pub fn came_back(&self) {
        self.away.fetch_sub(1, Ordering::Relaxed);
        self.counters.calls_away.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the number of hung calls with this configuration only.
    pub fn calls_away(&self) -> u64 {
        self.away.load(Ordering::Relaxed)
    }

    /// Returns whether this extension must no longer be called because its version has at least `limit` hung
    /// calls. A configuration with no hung calls of its own is allowed four times the limit, because it may
    /// be a rollback target.
    pub fn is_given_up(&self, most: u64) -> bool {
        let of_version = self.counters.calls_away.load(Ordering::Relaxed);
        of_version >= most && (self.calls_away() > 0 || of_version >= most.saturating_mul(4))
    }

    /// Adds a batch to the version's counters. Each non-zero value costs an atomic addition.
    pub fn count(&self, tally: &Tally) {
        self.counters.add(tally);
        // Read before writing, because all threads share this cache line.
        let note = |flag: &AtomicBool, is: bool| {
            if is && !flag.load(Ordering::Relaxed) {
                flag.store(true, Ordering::Relaxed);
            }
        };
        let works = tally.accepted + tally.rejected + tally.rescheduled > 0;
        note(&self.counters.works, works);
        note(&self.works, works);
        note(&self.has_failed, tally.broke > 0);
    }
}

impl Counts {
    /// Adds `other` to these statistics.
    pub(super) fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.messages += other.messages;
        self.accepted += other.accepted;
        self.rejected += other.rejected;
        self.rescheduled += other.rescheduled;
        self.broke += other.broke;
        self.passed_alone += other.passed_alone;
        self.answered += other.answered;
        self.late_calls += other.late_calls;
        for (kind, calls) in &other.broken_calls {
            *self.broken_calls.entry(kind.clone()).or_default() += calls;
        }
        self.micros += other.micros;
        self.instances += other.instances;
        self.calls_away += other.calls_away;
        self.memory += other.memory;
        self.compile_micros += other.compile_micros;
        if other.last_broke.is_some() {
            self.last_broke.clone_from(&other.last_broke);
        }
        self.times.add(&other.times);
        (self.p50_micros, self.p99_micros) = (self.times.percentile(50), self.times.percentile(99));
    }
}

impl Counters {
    fn add(&self, tally: &Tally) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES);
        let own = STRIPE.with(|stripe| &self.stripes[*stripe]);
        if tally.calls > 0 {
            own.times.add(tally.elapsed);
        }
        let pairs = [
            (&own.calls, tally.calls),
            (&own.accepted, tally.accepted),
            (&own.rejected, tally.rejected),
            (&own.rescheduled, tally.rescheduled),
            (&self.broke, tally.broke),
            (&self.passed_alone, tally.passed_alone),
            (&own.answered, tally.answered),
            (&own.nanos, u64::try_from(tally.elapsed.as_nanos()).unwrap_or(u64::MAX)),
        ];
        for (counter, n) in pairs.into_iter().chain(self.broken_calls.iter().zip(tally.broken_calls)) {
            if n > 0 {
                counter.fetch_add(n, Ordering::Relaxed);
            }
        }
    }

    pub(super) fn read(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let sum = |of: fn(&Stripe) -> &AtomicU64| self.stripes.iter().map(of).map(read).sum::<u64>();
        let broken = BrokeKind::ALL.iter().zip(&self.broken_calls);
        let (accepted, rejected) = (sum(|stripe| &stripe.accepted), sum(|stripe| &stripe.rejected));
        let (rescheduled, broke) = (sum(|stripe| &stripe.rescheduled), read(&self.broke));
        let mut times = Times::default();
        self.stripes.iter().for_each(|stripe| times.add(&stripe.times.read()));
        Counts {
            calls: sum(|stripe| &stripe.calls),
            messages: accepted + rejected + rescheduled + broke,
            accepted,
            rejected,
            rescheduled,
            broke,
            passed_alone: read(&self.passed_alone),
            answered: sum(|stripe| &stripe.answered),
            late_calls: read(&self.late_calls),
            broken_calls: broken
                .map(|(kind, counter)| (kind.as_str().to_owned(), read(counter)))
                .filter(|(_, n)| *n > 0)
                .collect(),
            micros: sum(|stripe| &stripe.nanos) / 1000,
            p50_micros: times.percentile(50),
            p99_micros: times.percentile(99),
            instances: read(&self.instances),
            calls_away: read(&self.calls_away),
            memory: read(&self.cost.memory),
            compile_micros: read(&self.cost.compiling),
            last_broke: self.last_broke.lock().clone(),
            times,
        }
    }
}
