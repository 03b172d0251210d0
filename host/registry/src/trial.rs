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

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tracing::{error, info, warn};
use weir_types::{CallFailure, Key, Kind};

use super::info::TrialInfo;
use super::rollback::RollbackCause;
use super::table::{Entry, PreviousConfig, Registration, VersionRecord};
use super::version::{CallStats, ConfiguredExtension, Version};
use super::{Registry, empty_config};
use crate::builtin::Builtin;

/// Largest difference from the last good version's reject rate that causes no warning.
const MAX_REJECT_RATE_CHANGE: f64 = 0.2;

/// Interval between attempts to persist the end of a trial.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The thresholds for passing a trial and for rolling back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrialRule {
    /// Number of messages after which the trial is passed. A lister needs a tenth as many listings. Zero
    /// disables trials.
    pub messages: u64,
    /// Number of messages before which there is no rollback. For a lister, a tenth as many listings.
    pub minimum: u64,
    /// Failure rate, in parts per million, above which the version is rolled back.
    pub max_failures_per_million: u32,
}

impl Default for TrialRule {
    /// Returns 1000 messages, a minimum of 100, and a maximum failure rate of 1 %.
    fn default() -> Self {
        Self { messages: 1000, minimum: 100, max_failures_per_million: 10_000 }
    }
}

impl TrialRule {
    /// Scales the rule for `kind`. Listings are rarer than messages, and each one affects a client.
    fn for_kind(self, kind: Kind) -> Self {
        match kind {
            Kind::Filter => self,
            Kind::Lister => {
                Self { messages: self.messages.div_ceil(10), minimum: self.minimum.div_ceil(10), ..self }
            }
        }
    }
}

/// A caller's handle to a running trial.
#[derive(Clone)]
pub struct Trial {
    state: Arc<TrialState>,
    last_good: Option<Arc<ConfiguredExtension>>,
}

/// Shared state of a running trial.
pub(super) struct TrialState {
    key: Key,
    /// The kind on trial. An extension that implements both kinds is on trial as a filter.
    kind: Kind,
    rule: TrialRule,
    last_good: LastGood,
    /// Whether the class configuration is on trial, with the version unchanged.
    is_config_trial: bool,
    /// Whether the counts were reset by a configuration change.
    was_reset: bool,
    /// Messages or listings for which the new version returned a verdict.
    verdicts: AtomicU64,
    /// Messages or listings on which only the new version failed.
    failures: AtomicU64,
    /// The most recent failure.
    last_failure: Mutex<Option<CallFailure>>,
    /// Whether a call hung, which fails the trial regardless of the message count.
    has_hung: AtomicBool,
    /// Whether a thread is already ending the trial.
    decided: AtomicBool,
    extensions: Weak<Registry>,
}

/// The outcome of a trial and the counts at the time of the decision.
struct TrialOutcome {
    failed: bool,
    evaluated: u64,
    failures: u64,
}

/// The subject of a trial.
#[derive(Clone, Copy)]
struct TrialSubject {
    kind: Kind,
    is_config_trial: bool,
}

impl From<Kind> for TrialSubject {
    /// Creates the subject for a version trial of this kind.
    fn from(kind: Kind) -> Self {
        Self { kind, is_config_trial: false }
    }
}

/// The fallback version and the configuration with which it worked.
#[derive(Clone)]
struct LastGood {
    sha256: String,
    version: Arc<Version>,
    /// The class configuration at that time.
    config: Option<Arc<Value>>,
    /// The version with that configuration applied, or `None` if it rejected the configuration.
    configured: Option<Arc<ConfiguredExtension>>,
}

/// A registry entry's handle to its running trial.
#[derive(Clone)]
pub(super) struct TrialHandle {
    state: Arc<TrialState>,
}

impl Trial {
    /// Returns the fallback for messages or listings on which the new version fails. `None` if the last good
    /// version rejects the caller's configuration or lacked one.
    pub fn last_good(&self) -> Option<&Arc<ConfiguredExtension>> {
        self.last_good.as_ref()
    }

    /// Records a batch, or a listing as one message. `verdicts` counts messages with a verdict from the
    /// version on trial. `failures` counts those on which it failed while the last good version returned a
    /// verdict, and `failure` is the last such failure. Never blocks on disk I/O.
    pub fn count(&self, verdicts: u64, failures: u64, failure: Option<&CallFailure>) {
        self.state.count(verdicts, failures, failure);
    }

    /// Reports that a call to the version on trial hangs.
    pub fn report_hang(&self) {
        self.state.has_hung.store(true, Ordering::Relaxed);
        self.state.count(0, 0, None);
    }
}

impl TrialHandle {
    /// Returns the trial for a caller with `config`, or with the class configuration if that is `None`.
    pub(super) fn for_caller(&self, kind: Kind, config: Option<&Value>) -> Option<Trial> {
        if self.state.is_config_trial && config.is_some() {
            return None;
        }
        let good = &self.state.last_good;
        let last_good = match config {
            _ if !good.version.implements(kind) => None,
            Some(config) => good.version.configured(config).ok(),
            None => good.configured.clone(),
        };
        Some(Trial { state: Arc::clone(&self.state), last_good })
    }

    /// Returns the rollback target if this is a configuration trial.
    pub(super) fn previous_config(&self) -> Option<&Option<Arc<Value>>> {
        self.state.is_config_trial.then_some(&self.state.last_good.config)
    }

    /// Returns the rollback target of a configuration trial in its persisted form.
    pub(super) fn stored_previous_config(&self) -> Option<PreviousConfig> {
        self.previous_config().map(|config| PreviousConfig { config: config.as_deref().cloned() })
    }

    /// Returns the digest of the last good version if this is a version trial.
    pub(super) fn last_good(&self) -> Option<&str> {
        (!self.state.is_config_trial).then_some(&self.state.last_good.sha256)
    }

    /// Returns the same trial with its counts reset, after a configuration change.
    pub(super) fn restarted(&self) -> Self {
        let TrialState { key, kind, rule, last_good, is_config_trial: of_configuration, extensions, .. } =
            &*self.state;
        let subject = TrialSubject { kind: *kind, is_config_trial: *of_configuration };
        let state = TrialState::new(key, subject, *rule, last_good.clone(), extensions);
        Self { state: Arc::new(TrialState { was_reset: true, ..state }) }
    }

    pub(super) fn info(&self) -> TrialInfo {
        let TrialState { rule, last_good, is_config_trial: of_configuration, .. } = &*self.state;
        let (evaluated, failures) = self.state.progress();
        TrialInfo {
            evaluated,
            failed: failures,
            messages: rule.messages,
            is_config_trial: *of_configuration,
            last_good: last_good.version.description().version.clone(),
            last_good_sha256: last_good.sha256.clone(),
        }
    }
}

impl LastGood {
    /// Returns an entry's last good state. That is the entry itself, unless it is on trial and has not yet
    /// proven good.
    fn of(entry: &Entry) -> Option<Self> {
        if let Some(trial) = &entry.trial.as_ref().filter(|trial| !trial.state.looks_good()) {
            return Some(trial.state.last_good.clone());
        }
        Some(Self {
            sha256: entry.registration.active.checksums.sha256.clone(),
            version: Arc::clone(entry.opened.as_ref().ok()?),
            config: entry.config.clone(),
            configured: entry.default.clone().ok(),
        })
    }
}

impl TrialState {
    fn new(
        key: &Key,
        TrialSubject { kind, is_config_trial }: TrialSubject,
        rule: TrialRule,
        last_good: LastGood,
        extensions: &Weak<Registry>,
    ) -> Self {
        Self {
            key: key.clone(),
            kind,
            rule,
            last_good,
            is_config_trial,
            was_reset: false,
            verdicts: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            last_failure: Mutex::new(None),
            has_hung: AtomicBool::new(false),
            decided: AtomicBool::new(false),
            extensions: extensions.clone(),
        }
    }

    fn count(self: &Arc<Self>, verdicts: u64, failures: u64, failure: Option<&CallFailure>) {
        if let Some(failure) = failure {
            *self.last_failure.lock() = Some(failure.clone());
        }
        self.failures.fetch_add(failures, Ordering::Relaxed);
        self.verdicts.fetch_add(verdicts, Ordering::Relaxed);
        let (evaluated, failures) = self.progress();
        let failed = self.failed(evaluated, failures);
        if !(failed || evaluated >= self.rule.messages) || self.decided.swap(true, Ordering::Relaxed) {
            return;
        }
        let (this, outcome) = (Arc::clone(self), TrialOutcome { failed, evaluated, failures });
        // Ending a trial writes to disk, which must not block a filter worker.
        let builder = std::thread::Builder::new().name("weir-trial".to_owned());
        if let Err(error) = builder.spawn(move || this.finish(&outcome)) {
            warn!(class = %self.key, %error, "cannot spawn a thread to end the trial; retrying after the next batch");
            self.decided.store(false, Ordering::Relaxed);
        }
    }

    /// Ends the trial, retrying until the result can be persisted.
    fn finish(self: &Arc<Self>, outcome: &TrialOutcome) {
        while let Some(extensions) = self.extensions.upgrade() {
            match extensions.end_trial(self, outcome) {
                Ok(()) => return,
                Err(reason) => {
                    error!(class = %self.key, reason, "cannot end the trial; the last good version remains the fallback");
                }
            }
            drop(extensions);
            std::thread::park_timeout(RETRY_INTERVAL);
        }
    }

    /// Returns the number of messages counted and the number of failures among them.
    fn progress(&self) -> (u64, u64) {
        let failures = self.failures.load(Ordering::Relaxed);
        (self.verdicts.load(Ordering::Relaxed) + failures, failures)
    }

    /// Returns whether this is a version trial that has reached the minimum message count without failing.
    fn looks_good(&self) -> bool {
        let (evaluated, failures) = self.progress();
        let is_open = !self.is_config_trial && !self.decided.load(Ordering::Relaxed);
        is_open && evaluated >= self.rule.minimum && !self.failed(evaluated, failures)
    }

    fn failed(&self, evaluated: u64, failures: u64) -> bool {
        let (part, whole) = (u128::from(failures) * 1_000_000, u128::from(evaluated));
        self.has_hung.load(Ordering::Relaxed)
            || evaluated >= self.rule.minimum && part > whole * u128::from(self.rule.max_failures_per_million)
    }

    fn describe_last_failure(&self) -> String {
        self.last_failure.lock().as_ref().map_or_else(|| "unknown".to_owned(), ToString::to_string)
    }
}

impl Registry {
    /// Returns the trial, if any, for a version that replaces the one in `before` with `config`. If it is the
    /// last good version, the configuration may still need a trial.
    pub(super) fn version_trial(
        &self,
        before: &Entry,
        version: &Version,
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<TrialHandle> {
        let good = LastGood::of(before)?;
        if good.sha256 == sha256 {
            return self.config_trial(before, sha256, config);
        }
        // The target of a reference has its own trials.
        let refers = version.refers_to().is_some() || good.version.refers_to().is_some();
        if refers || good.version.counts().hung_calls > 0 {
            return None;
        }
        let kind = trial_kind(|kind| version.implements(kind) && good.version.implements(kind))?;
        Some(self.trial(&before.registration.key, kind.into(), self.trial_rule()?, good))
    }

    /// Returns the trial, if any, for a new class configuration. `sha256` is the artifact that will be
    /// active, and it must be the one that worked with the previous configuration.
    pub(super) fn config_trial(
        &self,
        before: &Entry,
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<TrialHandle> {
        let good =
            LastGood::of(before).filter(|good| good.sha256 == sha256 && good.config.as_ref() != config)?;
        let configured = good.configured.as_ref().filter(|configured| configured.hung_calls() == 0);
        let cannot_roll_back =
            configured.is_none() || before.is_built_in() || self.set_by_file(&before.registration.key.class);
        if cannot_roll_back || good.version.refers_to().is_some() {
            return None;
        }
        let kind = trial_kind(|kind| good.version.implements(kind))?;
        let subject = TrialSubject { kind, is_config_trial: true };
        Some(self.trial(&before.registration.key, subject, self.trial_rule()?, good))
    }

    /// Restarts a version trial that was running at shutdown. Calls into the extension.
    pub(super) fn restore_version_trial(
        &self,
        key: &Key,
        previous: &[VersionRecord],
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<TrialHandle> {
        let record = previous.iter().find(|record| record.checksums.sha256 == sha256)?;
        let opened = self.reopen(key, record);
        let version = opened.inspect_err(|reason| {
            warn!(class = %key, version = record.version, reason, "cannot load the last good version for the trial");
        });
        let config = match &record.deactivation {
            Some(left) => left.config.clone().map(Arc::new),
            None => config.cloned(),
        };
        let (sha256, version) = (sha256.to_owned(), version.ok()?);
        let configured = version.configured(config.as_deref().unwrap_or(&empty_config())).ok();
        let last_good = LastGood { sha256, version, config, configured };
        let kind = trial_kind(|kind| last_good.version.implements(kind))?;
        Some(self.trial(key, kind.into(), self.trial_rule()?, last_good))
    }

    /// Restarts a configuration trial that was running at shutdown.
    pub(super) fn restore_config_trial(
        &self,
        registration: &Registration,
        version: &Arc<Version>,
        config: Option<&Arc<Value>>,
    ) -> Option<TrialHandle> {
        let before = registration.previous_config.clone()?.config.map(Arc::new);
        let class = &registration.key.class;
        if before.as_ref() == config || self.set_by_file(class) {
            return None;
        }
        let configured = version.configured(before.as_deref().unwrap_or(&empty_config()));
        let configured = configured.inspect_err(|rejection| {
            warn!(%class, reason = rejection.reason, "the extension no longer accepts its previous configuration");
        });
        let last_good = LastGood {
            sha256: registration.active.checksums.sha256.clone(),
            version: Arc::clone(version),
            config: before,
            configured: Some(configured.ok()?),
        };
        let subject =
            TrialSubject { kind: trial_kind(|kind| version.implements(kind))?, is_config_trial: true };
        Some(self.trial(&registration.key, subject, self.trial_rule()?, last_good))
    }

    /// Returns the trial rule, or `None` if trials are disabled.
    fn trial_rule(&self) -> Option<TrialRule> {
        let options = &self.loader.as_ref()?.options;
        (options.trial.messages > 0 && options.keep_versions > 0).then_some(options.trial)
    }

    fn trial(&self, key: &Key, subject: TrialSubject, rule: TrialRule, last_good: LastGood) -> TrialHandle {
        let state = TrialState::new(key, subject, rule.for_kind(subject.kind), last_good, &self.this);
        TrialHandle { state: Arc::new(state) }
    }

    /// Replaces a class with a built-in and puts it on trial, for tests in other crates. It is never rolled
    /// back, because built-ins are not retained.
    ///
    /// # Panics
    /// Panics if the class is not registered or the schema is not a valid JSON Schema.
    #[doc(hidden)]
    pub fn put_on_trial(&self, builtin: Builtin, rule: TrialRule) {
        let class = weir_runtime::LoadedArtifact::description(&builtin).class.clone();
        let before = self.entry(&class).expect("the class is already registered");
        self.put_builtin(builtin);
        let entry = self.entry(&class).expect("the built-in was just added");
        let last_good = LastGood::of(&before).expect("a built-in is always loaded");
        let kind = trial_kind(|kind| last_good.version.implements(kind))
            .expect("a version implements at least one kind");
        let trial = self.trial(&Key::installed(class), kind.into(), rule, last_good);
        let entry = Entry { trial: Some(trial), ..Entry::clone(&entry) };
        self.swap(self.writer.lock(), |table| table.put(entry));
    }

    fn end_trial(&self, state: &Arc<TrialState>, end: &TrialOutcome) -> Result<(), String> {
        let mut done = false;
        while !done {
            let entry = self.entry_of(&state.key);
            let on_trial = |entry: &Arc<Entry>| {
                entry.trial.as_ref().is_some_and(|trial| Arc::ptr_eq(&trial.state, state))
            };
            // Another version or a rollback may already have ended this trial.
            let Some(entry) = entry.filter(on_trial) else { return Ok(()) };
            done = match end.failed {
                true => self.fail_trial(&entry, state, end)?,
                false => self.pass_trial(&entry, state, end)?,
            };
        }
        Ok(())
    }

    /// Rolls back after a failed trial. Returns `false` if the entry has changed in the meantime.
    fn fail_trial(&self, entry: &Arc<Entry>, state: &TrialState, end: &TrialOutcome) -> Result<bool, String> {
        let reason = |last_good: &str| match state.has_hung.load(Ordering::Relaxed) {
            true => "a call did not return".to_owned(),
            false => format!(
                "{}failed on {} of its first {} {}, which {last_good} handled; last failure: {}",
                if state.was_reset { "reconfigured during its trial, then " } else { "" },
                end.failures,
                end.evaluated,
                match state.kind {
                    Kind::Filter => "messages",
                    Kind::Lister => "listings",
                },
                state.describe_last_failure()
            ),
        };
        if state.is_config_trial {
            return self
                .roll_back_config(entry, &reason("the previous configuration"))
                .map_err(|error| error.to_string());
        }
        let LastGood { sha256, version, .. } = &state.last_good;
        let record = entry.registration.previous.iter().find(|record| record.checksums.sha256 == *sha256);
        let record = record.ok_or_else(|| format!("the artifact {sha256} is no longer retained"))?;
        let reason = RollbackCause::TrialFailed(reason(&format!("version {}", record.version)));
        let done = self.roll_back_to(entry, record, version, &reason);
        Ok(done.map_err(|error| error.to_string())?.is_some())
    }

    /// Records a passed trial. Returns `false` if the entry has changed in the meantime.
    fn pass_trial(&self, entry: &Arc<Entry>, state: &TrialState, end: &TrialOutcome) -> Result<bool, String> {
        let key = &state.key;
        let writer = self.writer.lock();
        let Some(now) = self.entry_of(key).filter(|now| now.is_same_as(entry)) else { return Ok(false) };
        let mut passed = Entry { trial: None, ..Entry::clone(&now) };
        if state.is_config_trial {
            passed.registration.previous_config = None;
            let loader = self.loader.as_ref().ok_or("this registry holds only built-in extensions")?;
            loader.store.write_registration(&passed.registration).map_err(|error| error.to_string())?;
            self.swap(writer, |table| table.put(passed));
            info!(class = %key, evaluated = end.evaluated, failures = end.failures, "configuration passed its trial");
            return Ok(true);
        }
        passed.registration.last_good = None;
        let loader = self.loader.as_ref().ok_or("this registry holds only built-in extensions")?;
        loader.store.write_registration(&passed.registration).map_err(|error| error.to_string())?;
        self.swap(writer, |table| table.put(passed));
        let (version, TrialOutcome { evaluated: judged, failures: broke, .. }) =
            (&entry.registration.active.version, end);
        info!(class = %key, version, judged, broke, "extension passed its trial");
        if let Ok(version) = &entry.opened {
            warn_on_reject_rate_change(state, &version.counts());
        }
        Ok(true)
    }

    /// Returns the number of versions and configurations rolled back automatically since startup.
    pub fn auto_rollbacks(&self) -> u64 {
        self.auto_rollbacks.load(Ordering::Relaxed)
    }
}

/// Returns the kind for a trial, preferring `Filter` among the kinds that `implements` accepts.
fn trial_kind(implements: impl Fn(Kind) -> bool) -> Option<Kind> {
    [Kind::Filter, Kind::Lister].into_iter().find(|kind| implements(*kind))
}

/// Warns if the reject rate has changed a lot. Rejects are not failures, but a large change deserves
/// attention.
fn warn_on_reject_rate_change(state: &TrialState, new: &CallStats) {
    let old = state.last_good.version.counts();
    if let Some([before, now]) = reject_rate_change(&old, new, state.rule.minimum) {
        let [before, now] = [before, now].map(|rate| format!("{:.0} %", rate * 100.0));
        warn!(class = %state.key, before, now, "the new version's reject rate differs significantly from the previous version's");
    }
}

/// Returns the old and new reject rates if each covers at least `minimum` messages and they differ
/// significantly.
pub(super) fn reject_rate_change(old: &CallStats, new: &CallStats, minimum: u64) -> Option<[f64; 2]> {
    if old.messages.min(new.messages) < minimum.max(1) {
        return None;
    }
    #[expect(clippy::cast_precision_loss, reason = "an approximate rate is sufficient")]
    let [before, now] = [old, new].map(|counts| counts.rejected as f64 / counts.messages as f64);
    ((before - now).abs() > MAX_REJECT_RATE_CHANGE).then_some([before, now])
}
