//! Call statistics of a version, and the counters from which they are read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use weir_runtime::ComponentCost;
use weir_types::{AtomicHistogram, CallFailureKind, LatencyHistogram};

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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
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
    #[serde(rename = "calls-away")]
    pub hung_calls: u64,
    /// Current memory of all instances in bytes, for a component.
    pub memory: u64,
    /// Wall-clock microseconds spent compiling or loading cached code, summed over both compilers.
    pub compile_micros: u64,
    /// The most recent failure.
    #[serde(rename = "last-broke", skip_serializing_if = "Option::is_none")]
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
    latencies: AtomicHistogram,
}

/// The counters of a version. They are relaxed atomics, because readers need no consistent snapshot.
#[derive(Default)]
pub(crate) struct VersionCounters {
    stripes: [Stripe; STRIPES],
    /// Whether the version has produced a verdict.
    pub has_verdict: AtomicBool,
    /// Whether the totals include these counters.
    pub is_enrolled: AtomicBool,
    pub failed: AtomicU64,
    passed_on_retry: AtomicU64,
    pub late_calls: AtomicU64,
    failed_calls: [AtomicU64; CallFailureKind::ALL.len()],
    pub instances: AtomicU64,
    pub hung_calls: AtomicU64,
    cost: Arc<ComponentCost>,
    /// Held briefly by the caller that observed a failure.
    pub last_failure: Mutex<Option<String>>,
}

impl CallStats {
    pub(crate) fn add(&mut self, other: &Self) {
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
        self.latencies.merge(&other.latencies);
        (self.p50_micros, self.p99_micros) =
            (self.latencies.percentile_micros(50), self.latencies.percentile_micros(99));
    }
}

impl VersionCounters {
    pub(crate) fn new(cost: Arc<ComponentCost>) -> Self {
        Self { cost, ..Self::default() }
    }

    pub(crate) fn add(&self, stats: &BatchStats) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES);
        let own = STRIPE.with(|stripe| &self.stripes[*stripe]);
        if stats.calls > 0 {
            own.latencies.record(stats.elapsed);
        }
        let pairs = [
            (&own.calls, stats.calls),
            (&own.accepted, stats.accepted),
            (&own.rejected, stats.rejected),
            (&own.rescheduled, stats.rescheduled),
            (&self.failed, stats.failed),
            (&self.passed_on_retry, stats.passed_on_retry),
            (&own.answered, stats.answered),
        ];
        for (counter, n) in pairs.into_iter().chain(self.failed_calls.iter().zip(stats.failed_calls)) {
            if n > 0 {
                counter.fetch_add(n, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn read(&self) -> CallStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let sum = |of: fn(&Stripe) -> &AtomicU64| self.stripes.iter().map(of).map(read).sum::<u64>();
        let failures_by_kind = CallFailureKind::ALL.iter().zip(&self.failed_calls);
        let (accepted, rejected) = (sum(|stripe| &stripe.accepted), sum(|stripe| &stripe.rejected));
        let (rescheduled, failed) = (sum(|stripe| &stripe.rescheduled), read(&self.failed));
        let mut latencies = LatencyHistogram::default();
        self.stripes.iter().for_each(|stripe| latencies.merge(&stripe.latencies.read()));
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
            micros: u64::try_from(latencies.total().as_micros()).unwrap_or(u64::MAX),
            p50_micros: latencies.percentile_micros(50),
            p99_micros: latencies.percentile_micros(99),
            instances: read(&self.instances),
            hung_calls: read(&self.hung_calls),
            memory: read(&self.cost.memory),
            compile_micros: read(&self.cost.compile_micros),
            last_failure: self.last_failure.lock().clone(),
            latencies,
        }
    }
}
