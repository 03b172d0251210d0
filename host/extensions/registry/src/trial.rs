//! Trials of new versions and configurations, with automatic rollback.
//!
//! Until a new version has evaluated enough messages without too many failures, the last good version stays
//! loaded. It evaluates the messages on which the new version fails, and is reactivated if the trial fails.
//!
//! Callers report once per batch. Only the presence of a verdict matters, not its value. A message on which
//! both versions fail is not counted. For a lister, a listing counts as one message.
//!
//! "Good" refers to a version together with its configuration. A new class configuration for the same version
//! gets the same kind of trial, among the callers that use the class configuration. If the configuration
//! changes during a version's trial, the trial continues with it; if that trial fails, the configuration goes
//! on trial with the previous version. A trial that was running at shutdown restarts from zero.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tracing::{error, warn};
use weir_tasks::contain;
use weir_types::{CallFailure, Key, Kind};

use crate::configured::ConfiguredExtension;
use crate::info::TrialInfo;
use crate::options::TrialRule;
use crate::records::PreviousConfig;
use crate::stats::CallStats;
use crate::version::Version;

/// Largest difference from the last good version's reject rate that causes no warning.
const MAX_REJECT_RATE_CHANGE: f64 = 0.2;

/// Interval between attempts to persist the end of a trial.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A caller's handle to a running trial.
#[derive(Clone)]
pub struct Trial {
    state: Arc<RunningTrial>,
    pub(crate) last_good: Option<Arc<ConfiguredExtension>>,
    pub(crate) may_fall_back: bool,
}

/// Shared state of a running trial.
pub(crate) struct RunningTrial {
    pub key: Key,
    /// The kind on trial. An extension that implements both kinds is on trial as a filter.
    kind: Kind,
    rule: TrialRule,
    pub last_good: LastGood,
    /// Whether the class configuration is on trial, with the version unchanged.
    pub is_config_trial: bool,
    /// Whether the counts were reset by a configuration change.
    was_reset: bool,
    counts: TrialCounts,
    end: Arc<EndTrial>,
}

#[derive(Default)]
struct TrialCounts {
    /// Messages or listings for which the new version returned a verdict.
    verdicts: AtomicU64,
    /// Messages or listings on which only the new version failed.
    failures: AtomicU64,
    last_failure: Mutex<Option<CallFailure>>,
    /// Whether a call hung, which fails the trial regardless of the message count.
    has_hung: AtomicBool,
    /// Whether a thread is already ending the trial.
    decided: AtomicBool,
}

/// Applies the outcome of a trial to the registry. It is called again if it fails.
pub(crate) type EndTrial = dyn Fn(&RunningTrial, &TrialOutcome) -> Result<(), String> + Send + Sync;

/// The outcome of a trial and the counts at the time of the decision.
pub(crate) struct TrialOutcome {
    pub failed: bool,
    pub evaluated: u64,
    pub failures: u64,
}

/// The fallback version and the configuration with which it worked.
#[derive(Clone)]
pub(crate) struct LastGood {
    pub sha256: String,
    pub version: Arc<Version>,
    /// The class configuration at that time.
    pub config: Option<Arc<Value>>,
    /// The version with that configuration applied, or `None` if it rejected the configuration.
    pub configured: Option<Arc<ConfiguredExtension>>,
}

impl Trial {
    /// Returns the fallback for messages or listings on which the new version fails. `None` if the last good
    /// version rejects the caller's configuration or lacked one.
    pub fn last_good(&self) -> Option<&Arc<ConfiguredExtension>> {
        self.last_good.as_ref()
    }

    /// Returns whether the last good version's results may be used. If the rest of the chain has changed since it was
    /// active, they only show which failures are the new version's fault.
    pub fn may_fall_back(&self) -> bool {
        self.may_fall_back
    }

    /// Records a batch, or a listing as one message. `verdicts` counts messages with a verdict from the
    /// version on trial. `failures` counts those on which it failed while the last good version returned a
    /// verdict, and `failure` is the last such failure. Never blocks on disk I/O.
    pub fn count(&self, verdicts: u64, failures: u64, failure: Option<&CallFailure>) {
        self.state.count(verdicts, failures, failure);
    }

    /// Reports that a call to the version on trial hangs.
    pub fn report_hang(&self) {
        self.state.counts.has_hung.store(true, Ordering::Relaxed);
        self.state.count(0, 0, None);
    }
}

impl RunningTrial {
    pub(crate) fn start(
        key: &Key,
        kind: Kind,
        is_config_trial: bool,
        rule: TrialRule,
        last_good: LastGood,
        end: &Arc<EndTrial>,
    ) -> Arc<Self> {
        let key = key.clone();
        let rule = rule.for_kind(kind);
        let end = Arc::clone(end);
        let counts = TrialCounts::default();
        Arc::new(Self { key, kind, rule, last_good, is_config_trial, was_reset: false, counts, end })
    }

    /// Returns the trial for a caller with `config`, or with the class configuration if that is `None`.
    pub(crate) fn for_caller(self: &Arc<Self>, kind: Kind, config: Option<&Value>) -> Option<Trial> {
        if self.is_config_trial && config.is_some() {
            return None;
        }
        let good = &self.last_good;
        let last_good = match config {
            _ if !good.version.implements(kind) => None,
            Some(config) => good.version.configured(config).ok(),
            None => good.configured.clone(),
        };
        Some(Trial { state: Arc::clone(self), last_good, may_fall_back: true })
    }

    /// Returns the rollback target if this is a configuration trial.
    pub(crate) fn previous_config(&self) -> Option<&Option<Arc<Value>>> {
        self.is_config_trial.then_some(&self.last_good.config)
    }

    /// Returns the rollback target of a configuration trial in its persisted form.
    pub(crate) fn stored_previous_config(&self) -> Option<PreviousConfig> {
        self.previous_config().map(|config| PreviousConfig { config: config.as_deref().cloned() })
    }

    /// Returns the digest of the last good version if this is a version trial.
    pub(crate) fn last_good_digest(&self) -> Option<&str> {
        (!self.is_config_trial).then_some(&self.last_good.sha256)
    }

    /// Returns the same trial with its counts reset, after a configuration change.
    pub(crate) fn restarted(&self) -> Arc<Self> {
        let key = self.key.clone();
        let last_good = self.last_good.clone();
        let end = Arc::clone(&self.end);
        Arc::new(Self { key, last_good, end, was_reset: true, counts: TrialCounts::default(), ..*self })
    }

    pub(crate) fn info(&self) -> TrialInfo {
        let (evaluated, failed) = self.progress();
        TrialInfo {
            evaluated,
            failed,
            messages: self.rule.messages,
            is_config_trial: self.is_config_trial,
            last_good: self.last_good.version.description().version.clone(),
            last_good_sha256: self.last_good.sha256.clone(),
        }
    }

    fn count(self: &Arc<Self>, verdicts: u64, failures: u64, failure: Option<&CallFailure>) {
        if let Some(failure) = failure {
            *self.counts.last_failure.lock() = Some(failure.clone());
        }
        self.counts.failures.fetch_add(failures, Ordering::Relaxed);
        self.counts.verdicts.fetch_add(verdicts, Ordering::Relaxed);
        let (evaluated, failures) = self.progress();
        let failed = self.failed(evaluated, failures);
        if !(failed || evaluated >= self.rule.messages) || self.counts.decided.swap(true, Ordering::Relaxed) {
            return;
        }
        let this = Arc::clone(self);
        let outcome = TrialOutcome { failed, evaluated, failures };
        // Ending a trial writes to disk, which must not block a filter worker.
        let builder = std::thread::Builder::new().name("weir-trial".to_owned());
        if let Err(error) = builder.spawn(move || this.finish(&outcome)) {
            warn!(class = %self.key, %error, "cannot spawn a thread to end the trial; retrying after the next batch");
            self.counts.decided.store(false, Ordering::Relaxed);
        }
    }

    /// Ends the trial, retrying until the result can be persisted.
    fn finish(&self, outcome: &TrialOutcome) {
        let end = || contain("the decision of a trial", || (self.end)(self, outcome));
        while let Err(reason) = end().unwrap_or_else(|panic| Err(panic.to_string())) {
            error!(class = %self.key, reason, "cannot end the trial; the last good version remains the fallback");
            std::thread::park_timeout(RETRY_INTERVAL);
        }
    }

    /// Returns the number of messages counted and the number of failures among them.
    fn progress(&self) -> (u64, u64) {
        let failures = self.counts.failures.load(Ordering::Relaxed);
        (self.counts.verdicts.load(Ordering::Relaxed) + failures, failures)
    }

    /// Returns whether this is a version trial that has reached the minimum message count without failing.
    pub(crate) fn looks_good(&self) -> bool {
        let (evaluated, failures) = self.progress();
        let is_open = !self.is_config_trial && !self.counts.decided.load(Ordering::Relaxed);
        is_open && evaluated >= self.rule.minimum && !self.failed(evaluated, failures)
    }

    fn failed(&self, evaluated: u64, failures: u64) -> bool {
        let part = u128::from(failures) * 1_000_000;
        let whole = u128::from(evaluated);
        self.counts.has_hung.load(Ordering::Relaxed)
            || evaluated >= self.rule.minimum && part > whole * u128::from(self.rule.max_failures_per_million)
    }

    /// Describes why the trial failed. `last_good` names the fallback.
    pub(crate) fn describe_failure(&self, end: &TrialOutcome, last_good: &str) -> String {
        if self.counts.has_hung.load(Ordering::Relaxed) {
            return "a call did not return".to_owned();
        }
        let reset = if self.was_reset { "reconfigured during its trial, then " } else { "" };
        let unit = if self.kind == Kind::Lister { "listings" } else { "messages" };
        let last = self.counts.last_failure.lock().as_ref().map_or("unknown".to_owned(), ToString::to_string);
        format!(
            "{reset}failed on {} of its first {} {unit}, which {last_good} handled{}{last}",
            end.failures,
            end.evaluated,
            weir_model::released::LAST_FAILURE
        )
    }

    /// Warns if the reject rate has changed a lot. Rejects are not failures, but a large change deserves
    /// attention.
    pub(crate) fn warn_on_reject_rate_change(&self, new: &CallStats) {
        let old = self.last_good.version.counts();
        if let Some(rates) = reject_rate_change(&old, new, self.rule.minimum) {
            let [before, now] = rates.map(|rate| format!("{:.0} %", rate * 100.0));
            warn!(class = %self.key, before, now, "the new version's reject rate differs significantly from the previous version's");
        }
    }
}

/// Returns the old and new reject rates if each covers at least `minimum` messages and they differ
/// significantly.
pub(crate) fn reject_rate_change(old: &CallStats, new: &CallStats, minimum: u64) -> Option<[f64; 2]> {
    if old.messages.min(new.messages) < minimum.max(1) {
        return None;
    }
    #[expect(clippy::cast_precision_loss, reason = "an approximate rate is sufficient")]
    let [before, now] = [old, new].map(|counts| counts.rejected as f64 / counts.messages as f64);
    ((before - now).abs() > MAX_REJECT_RATE_CHANGE).then_some([before, now])
}
