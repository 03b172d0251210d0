//! A version: an opened artifact with what it declared and what it has done; and what instances are
//! made from, a version with one configuration.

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

/// An opened artifact, checked. Shared by every configuration of it.
pub(crate) struct Version {
    loaded: Arc<dyn Loaded>,
    identity: Arc<Identity>,
    schema: Schema,
    /// What its calls are held to where nothing can cut them.
    uncut: Option<Limits>,
    counters: Arc<Counters>,
    configured: Configurations,
}

/// Which version of a class it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// What it says of its own version.
    pub version: String,
    /// SHA-256 of its artifact, in hex; empty for a built-in.
    pub sha256: String,
}

/// One version with one configuration, in force: what instances are made from.
pub struct Configured {
    id: u64,
    class: ClassName,
    identity: Arc<Identity>,
    uncut: Option<Limits>,
    config: String,
    fields: Arc<[Field]>,
    loaded: Arc<dyn Loaded>,
    counters: Arc<Counters>,
    /// Calls of this configuration that stay away.
    away: AtomicU64,
    /// Calls of it that take so long that others work in place of their threads.
    slow: AtomicU64,
    /// Whether it has given a verdict …
    works: AtomicBool,
    /// … and whether it has broken on a message.
    broke: AtomicBool,
}

/// What a caller adds to the counters of a version, once a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Calls made, those that judge a broken batch again included.
    pub calls: u64,
    /// Messages that it accepted.
    pub accepted: u64,
    /// Messages that it rejected.
    pub rejected: u64,
    /// Messages that it wants to be asked about again.
    pub rescheduled: u64,
    /// Messages that it broke on when judged alone, or returned an error for.
    pub broke: u64,
    /// Batches that broke although each of their messages passed alone.
    pub passed_alone: u64,
    /// Listings that it answered.
    pub answered: u64,
    /// Calls that broke as a whole, by [`BrokeKind::ALL`].
    pub broken_calls: [u64; BrokeKind::ALL.len()],
    /// Time spent in calls.
    pub elapsed: Duration,
}

impl BrokeKind {
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::Error, Self::Trap, Self::Panic, Self::Deadline, Self::Memory, Self::BadAnswer];
}

impl Tally {
    /// Counts a call that broke as a whole.
    pub fn broken_call(&mut self, kind: BrokeKind) {
        self.broken_calls[kind as usize] += 1;
    }
}

/// What a version has done: one artifact since it was opened, or all that had the version since weir started.
/// *Said no* and *broke* are told apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Counts {
    /// Calls.
    pub calls: u64,
    /// Messages judged: the sum of the four below.
    pub messages: u64,
    /// Messages accepted.
    pub accepted: u64,
    /// Messages rejected.
    pub rejected: u64,
    /// Messages rescheduled.
    pub rescheduled: u64,
    /// Messages that it broke on.
    pub broke: u64,
    /// Batches that broke although each of their messages passed alone.
    pub passed_alone: u64,
    /// Listings answered.
    pub answered: u64,
    /// Calls over messages that took longer than their deadline, and were waited for: nothing can cut a native
    /// library.
    pub late_calls: u64,
    /// Calls that broke as a whole, by kind; kinds that never happened are left out.
    pub broken_calls: BTreeMap<String, u64>,
    /// Time spent in calls, in microseconds.
    pub micros: u64,
    /// An estimate of the time that half of the batches and listings did not exceed, in microseconds.
    pub p50_micros: u64,
    /// The same of 99 in a hundred.
    pub p99_micros: u64,
    /// Instances that are alive at this moment, of all its configurations.
    pub instances: u64,
    /// Calls that have not come back at this moment, after so long that another thread works in place of theirs.
    #[serde(default)]
    pub calls_away: u64,
    /// Bytes that the memories of its instances have at this moment, if it is a component.
    #[serde(default)]
    pub memory: u64,
    /// How long it took by the clock until its code was there, in microseconds: compiled, by both compilers, or found.
    #[serde(default)]
    pub compile_micros: u64,
    /// How it broke the last time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_broke: Option<String>,
    /// The times of batches and listings that both are estimated from.
    #[serde(skip)]
    pub times: Times,
}

/// Threads count in so many places, by turns as they come: two that add to one line of memory take it from each other with
/// each batch. That is 2 KiB a version; with more threads than this, some share.
const STRIPES: usize = 8;

/// What is added to once a batch, by one thread mostly.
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

/// Relaxed atomics: no reader needs them to agree with each other.
#[derive(Default)]
pub(super) struct Counters {
    stripes: [Stripe; STRIPES],
    /// Whether it has given a verdict.
    works: AtomicBool,
    /// Whether the totals include it.
    pub(super) is_enrolled: AtomicBool,
    broke: AtomicU64,
    passed_alone: AtomicU64,
    late_calls: AtomicU64,
    broken_calls: [AtomicU64; BrokeKind::ALL.len()],
    instances: AtomicU64,
    calls_away: AtomicU64,
    cost: Arc<Cost>,
    /// Held for moments, by whoever has just seen it break.
    last_broke: Mutex<Option<String>>,
}

/// An instance that is counted for as long as it lives.
struct Counted<T: ?Sized> {
    /// First: what it takes is given back before nobody counts it any more.
    instance: Box<T>,
    counters: Arc<Counters>,
    /// Whose it is, and what its calls are held to where nothing can cut them.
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
            // The first, the second, the fourth, …: it may be late with every call.
            if late.is_power_of_two() {
                tracing::warn!(%class, ?took, ?deadline, rows = rows.len(), late, "a native filter took longer than its deadline");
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
    /// Checks what an opened artifact declares; `sha256` is its digest, in hex. Where nothing can cut its calls,
    /// `uncut` is what they are held to: one that takes longer is counted.
    ///
    /// # Errors
    /// When it declares no kind, or a schema that is none.
    pub(super) fn new(loaded: Arc<dyn Loaded>, sha256: &str, uncut: Option<Limits>) -> Result<Self, String> {
        if loaded.description().kinds.is_empty() {
            return Err("it declares no kind; expected filter, lister or both".to_owned());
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

    /// What it says of itself.
    pub(super) fn description(&self) -> &crate::artifact::Description {
        self.loaded.description()
    }

    /// What it stands for, if it is a reference.
    pub(super) fn refers_to(&self) -> Option<&Reference> {
        self.loaded.refers_to()
    }

    /// Who compiled what runs of it.
    pub(super) fn compiled_by(&self) -> Option<CompiledBy> {
        self.loaded.compiled_by()
    }

    /// Whether it does this.
    pub(super) fn is(&self, kind: Kind) -> bool {
        self.description().kinds.contains(&kind)
    }

    /// This version with that configuration; the same `Arc` as long as anybody uses it.
    ///
    /// Calls into the extension the first time, and again after it broke, at once or after a while; a no is remembered.
    pub(super) fn configured(&self, config: &Value) -> Result<Arc<Configured>, Refusal> {
        self.configured.get(config, || self.configure(config))
    }

    /// As [`configured`](Self::configured), as far as that is known without a call into the extension.
    pub(super) fn known(&self, config: &Value) -> Result<(), Refusal> {
        match self.configured.known(config) {
            Some(known) => known.map(drop),
            None => self.schema.check(config),
        }
    }
    /// What this artifact has done.
    pub(super) fn counts(&self) -> Counts {
        self.counters.read()
    }

    /// What counts it.
    pub(super) fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    fn configure(&self, config: &Value) -> Result<Arc<Configured>, Refusal> {
        let text = config.to_string();
        if text.len() > MAX_CONFIG_BYTES {
            let reason = format!("it has {} bytes, at most {MAX_CONFIG_BYTES} are taken", text.len());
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
                let reason = format!("it broke when it was given its configuration: {broke}");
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
            broke: AtomicBool::new(false),
        }))
    }
}

impl Configured {
    /// A number that no other version or configuration has: the key of a worker's instances.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The class that it is a version of.
    pub fn class(&self) -> &ClassName {
        &self.class
    }

    /// Which version of it.
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// The fields that it reads.
    pub fn reads(&self) -> &Arc<[Field]> {
        &self.fields
    }

    /// Whether it is a component: a view that is judged by components only is made by
    /// [`Messages::for_components`].
    pub fn is_component(&self) -> bool {
        self.loaded.is_component()
    }

    /// On how many messages its version has broken, of whatever topics, if that has never given a verdict; else 0.
    pub fn only_broke(&self) -> u64 {
        let Counters { works, broke, .. } = &*self.counters;
        if works.load(Ordering::Relaxed) { 0 } else { broke.load(Ordering::Relaxed) }
    }

    /// Whether it has given a verdict with this configuration, on whatever topic.
    pub fn has_worked(&self) -> bool {
        self.works.load(Ordering::Relaxed)
    }

    /// Whether it has broken on a message with this configuration.
    pub fn has_broken(&self) -> bool {
        self.broke.load(Ordering::Relaxed)
    }

    /// Whether it is at a call that takes long, or does not come back from one.
    pub fn is_held_up(&self) -> bool {
        self.slow.load(Ordering::Relaxed) > 0 || self.calls_away() > 0
    }

    /// A call of it takes long, and another thread works in place of its own.
    pub fn is_slow(&self) {
        self.slow.fetch_add(1, Ordering::Relaxed);
    }

    /// One that [was slow](Self::is_slow) is over.
    pub fn was_slow(&self) {
        self.slow.fetch_sub(1, Ordering::Relaxed);
    }

    /// A fresh instance for the calling worker.
    ///
    /// # Errors
    /// When it cannot be made, with the reason.
    pub fn filter(self: &Arc<Self>) -> Result<Box<dyn MessageFilter>, Broke> {
        let instance = self.loaded.filter(&self.config, &self.fields)?;
        Ok(Counted::new(self, instance))
    }

    /// A fresh lister for the calling worker.
    ///
    /// # Errors
    /// When it cannot be made, with the reason.
    pub fn lister(self: &Arc<Self>) -> Result<Box<dyn TopicLister>, Broke> {
        let instance = self.loaded.lister(&self.config)?;
        Ok(Counted::new(self, instance))
    }

    /// Remembers how it broke, for people who ask; once a batch.
    pub fn broke(&self, how: &Broke) {
        *self.counters.last_broke.lock() = Some(how.to_string());
    }

    /// A call of it has not come back for long, and holds its thread until it does.
    pub fn stays_away(&self) {
        self.away.fetch_add(1, Ordering::Relaxed);
        self.counters.calls_away.fetch_add(1, Ordering::Relaxed);
    }

    /// One that [stayed away](Self::stays_away) has come back.
    pub fn came_back(&self) {
        self.away.fetch_sub(1, Ordering::Relaxed);
        self.counters.calls_away.fetch_sub(1, Ordering::Relaxed);
    }

    /// How many calls of it stay away at this moment; those of its version with other configurations do not count.
    pub fn calls_away(&self) -> u64 {
        self.away.load(Ordering::Relaxed)
    }

    /// Whether it is not to be called any more, since so many calls of its version stay away. One that always comes
    /// back itself is called until they are four times as many: others may be taken back to its configuration.
    pub fn is_given_up(&self, most: u64) -> bool {
        let of_version = self.counters.calls_away.load(Ordering::Relaxed);
        of_version >= most && (self.calls_away() > 0 || of_version >= most.saturating_mul(4))
    }

    /// Adds to the counters of this version. Once a batch: each number is an atomic addition.
    pub fn count(&self, tally: &Tally) {
        self.counters.add(tally);
        // Read first: the line is shared by all threads.
        let note = |flag: &AtomicBool, is: bool| {
            if is && !flag.load(Ordering::Relaxed) {
                flag.store(true, Ordering::Relaxed);
            }
        };
        let works = tally.accepted + tally.rejected + tally.rescheduled > 0;
        note(&self.counters.works, works);
        note(&self.works, works);
        note(&self.broke, tally.broke > 0);
    }
}

impl Counts {
    /// Adds what another one has done.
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
