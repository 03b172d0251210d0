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

use super::info::TrialInfo;
use super::key::{Key, Kind};
use super::rollback::Reason;
use super::table::{ConfigBefore, Entry, Record, Registration};
use super::version::{Configured, Counts, Version};
use super::{Extensions, no_config};
use crate::builtin::Builtin;
use crate::filter::Broke;

/// Largest difference from the last good version's reject rate that causes no warning.
const REJECTS_SHIFT: f64 = 0.2;

/// Interval between attempts to persist the end of a trial.
const BETWEEN_TRIES: Duration = Duration::from_secs(10);

/// The thresholds for passing a trial and for rolling back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrialRule {
    /// Number of messages after which the trial is passed. A lister needs a tenth as many listings. Zero
    /// disables trials.
    pub messages: u64,
    /// Number of messages before which there is no rollback. For a lister, a tenth as many listings.
    pub minimum: u64,
    /// Failure rate, in parts per million, above which the version is rolled back.
    pub broken_of_million: u32,
}

impl Default for TrialRule {
    /// Returns 1000 messages, a minimum of 100, and a maximum failure rate of 1 %.
    fn default() -> Self {
        Self { messages: 1000, minimum: 100, broken_of_million: 10_000 }
    }
}

impl TrialRule {
    /// Scales the rule for `kind`. Listings are rarer than messages, and each one affects a client.
    fn of(self, kind: Kind) -> Self {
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
    running: Arc<Running>,
    last_good: Option<Arc<Configured>>,
}

/// Shared state of a running trial.
pub(super) struct Running {
    key: Key,
    /// The kind on trial. An extension that implements both kinds is on trial as a filter.
    kind: Kind,
    rule: TrialRule,
    last_good: LastGood,
    /// Whether the class configuration is on trial, with the version unchanged.
    of_configuration: bool,
    /// Whether the counts were reset by a configuration change.
    is_anew: bool,
    /// Messages or listings for which the new version returned a verdict.
    verdicts: AtomicU64,
    /// Messages or listings on which only the new version failed.
    broke: AtomicU64,
    /// The most recent failure.
    last: Mutex<Option<Broke>>,
    /// Whether a call hung, which fails the trial regardless of the message count.
    stayed_away: AtomicBool,
    /// Whether a thread is already ending the trial.
    decided: AtomicBool,
    extensions: Weak<Extensions>,
}

/// The outcome of a trial and the counts at the time of the decision.
struct End {
    failed: bool,
    judged: u64,
    broke: u64,
}

/// The subject of a trial.
#[derive(Clone, Copy)]
struct Tried {
    kind: Kind,
    of_configuration: bool,
}

impl From<Kind> for Tried {
    /// Creates the subject for a version trial of this kind.
    fn from(kind: Kind) -> Self {
        Self { kind, of_configuration: false }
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
    configured: Option<Arc<Configured>>,
}

/// A registry entry's handle to its running trial.
#[derive(Clone)]
pub(super) struct OnTrial {
    running: Arc<Running>,
}

impl Trial {
    /// Returns the fallback for messages or listings on which the new version fails. `None` if the last good
    /// version rejects the caller's configuration or lacked one.
    pub fn last_good(&self) -> Option<&Arc<Configured>> {
        self.last_good.as_ref()
    }

    /// Records a batch, or a listing as one message. `verdicts` counts messages with a verdict from the
    /// version on trial. `failures` counts those on which it failed while the last good version returned a
    /// verdict, and `failure` is the last such failure. Never blocks on disk I/O.
    pub fn count(&self, verdicts: u64, broke: u64, how: Option<&Broke>) {
        self.running.count(verdicts, broke, how);
    }

    /// Reports that a call to the version on trial hangs.
    pub fn stays_away(&self) {
        self.running.stayed_away.store(true, Ordering::Relaxed);
        self.running.count(0, 0, None);
    }
}

impl OnTrial {
    /// Returns the trial for a caller with `config`, or with the class configuration if that is `None`.
    pub(super) fn of(&self, kind: Kind, config: Option<&Value>) -> Option<Trial> {
        if self.running.of_configuration && config.is_some() {
            return None;
        }
        let good = &self.running.last_good;
        let last_good = match config {
            _ if !good.version.is(kind) => None,
            Some(config) => good.version.configured(config).ok(),
            None => good.configured.clone(),
        };
        Some(Trial { running: Arc::clone(&self.running), last_good })
    }

    /// Returns the rollback target if this is a configuration trial.
    pub(super) fn config_before(&self) -> Option<&Option<Arc<Value>>> {
        self.running.of_configuration.then_some(&self.running.last_good.config)
    }

    /// Returns the rollback target of a configuration trial in its persisted form.
    pub(super) fn kept_config(&self) -> Option<ConfigBefore> {
        self.config_before().map(|config| ConfigBefore { config: config.as_deref().cloned() })
    }

    /// Returns the digest of the last good version if this is a version trial.
    pub(super) fn last_good(&self) -> Option<&str> {
        (!self.running.of_configuration).then_some(&self.running.last_good.sha256)
    }

    /// Returns the same trial with its counts reset, after a configuration change.
    pub(super) fn anew(&self) -> Self {
        let Running { key, kind, rule, last_good, of_configuration, extensions, .. } = &*self.running;
        let tried = Tried { kind: *kind, of_configuration: *of_configuration };
        let running = Running::new(key, tried, *rule, last_good.clone(), extensions);
        Self { running: Arc::new(Running { is_anew: true, ..running }) }
    }

    pub(super) fn info(&self) -> TrialInfo {
        let Running { rule, last_good, of_configuration, .. } = &*self.running;
        let (judged, broke) = self.running.so_far();
        TrialInfo {
            judged,
            broke,
            messages: rule.messages,
            of_configuration: *of_configuration,
            last_good: last_good.version.description().version.clone(),
            last_good_sha256: last_good.sha256.clone(),
        }
    }
}

impl LastGood {
    /// Returns an entry's last good state. That is the entry itself, unless it is on trial and has not yet
    /// proven good.
    fn of(entry: &Entry) -> Option<Self> {
        if let Some(trial) = &entry.trial.as_ref().filter(|trial| !trial.running.looks_good()) {
            return Some(trial.running.last_good.clone());
        }
        Some(Self {
            sha256: entry.registration.in_force.checksums.sha256.clone(),
            version: Arc::clone(entry.opened.as_ref().ok()?),
            config: entry.config.clone(),
            configured: entry.default.clone().ok(),
        })
    }
}

impl Running {
    fn new(
        key: &Key,
        Tried { kind, of_configuration }: Tried,
        rule: TrialRule,
        last_good: LastGood,
        extensions: &Weak<Extensions>,
    ) -> Self {
        Self {
            key: key.clone(),
            kind,
            rule,
            last_good,
            of_configuration,
            is_anew: false,
            verdicts: AtomicU64::new(0),
            broke: AtomicU64::new(0),
            last: Mutex::new(None),
            stayed_away: AtomicBool::new(false),
            decided: AtomicBool::new(false),
            extensions: extensions.clone(),
        }
    }

    fn count(self: &Arc<Self>, verdicts: u64, broke: u64, how: Option<&Broke>) {
        if let Some(how) = how {
            *self.last.lock() = Some(how.clone());
        }
        self.broke.fetch_add(broke, Ordering::Relaxed);
        self.verdicts.fetch_add(verdicts, Ordering::Relaxed);
        let (judged, broke) = self.so_far();
        let failed = self.failed(judged, broke);
        if !(failed || judged >= self.rule.messages) || self.decided.swap(true, Ordering::Relaxed) {
            return;
        }
        let (this, outcome) = (Arc::clone(self), End { failed, judged, broke });
        // Ending a trial writes to disk, which must not block a filter worker.
        let ender = std::thread::Builder::new().name("weir-trial".to_owned());
        if let Err(error) = ender.spawn(move || this.end(&outcome)) {
            warn!(class = %self.key, %error, "cannot spawn a thread to end the trial; retrying after the next batch");
            self.decided.store(false, Ordering::Relaxed);
        }
    }

    /// Ends the trial, retrying until the result can be persisted.
    fn end(self: &Arc<Self>, outcome: &End) {
        while let Some(extensions) = self.extensions.upgrade() {
            match extensions.end_trial(self, outcome) {
                Ok(()) => return,
                Err(reason) => {
                    error!(class = %self.key, reason, "cannot end the trial; the last good version remains the fallback");
                }
            }
            drop(extensions);
            std::thread::park_timeout(BETWEEN_TRIES);
        }
    }

    /// Returns the number of messages counted and the number of failures among them.
    fn so_far(&self) -> (u64, u64) {
        let broke = self.broke.load(Ordering::Relaxed);
        (self.verdicts.load(Ordering::Relaxed) + broke, broke)
    }

    /// Returns whether this is a version trial that has reached the minimum message count without failing.
    fn looks_good(&self) -> bool {
        let (judged, broke) = self.so_far();
        let is_open = !self.of_configuration && !self.decided.load(Ordering::Relaxed);
        is_open && judged >= self.rule.minimum && !self.failed(judged, broke)
    }

    fn failed(&self, judged: u64, broke: u64) -> bool {
        let (part, whole) = (u128::from(broke) * 1_000_000, u128::from(judged));
        self.stayed_away.load(Ordering::Relaxed)
            || judged >= self.rule.minimum && part > whole * u128::from(self.rule.broken_of_million)
    }

    fn how_it_broke(&self) -> String {
        self.last.lock().as_ref().map_or_else(|| "unknown".to_owned(), ToString::to_string)
    }
}

impl Extensions {
    /// Returns the trial, if any, for a version that replaces the one in `before` with `config`. If it is the
    /// last good version, the configuration may still need a trial.
    pub(super) fn trial_after(
        &self,
        before: &Entry,
        version: &Version,
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<OnTrial> {
        let good = LastGood::of(before)?;
        if good.sha256 == sha256 {
            return self.trial_of_configuration(before, sha256, config);
        }
        // The target of a reference has its own trials.
        let refers = version.refers_to().is_some() || good.version.refers_to().is_some();
        if refers || good.version.counts().calls_away > 0 {
            return None;
        }
        let kind = tried_as(|kind| version.is(kind) && good.version.is(kind))?;
        Some(self.trial(&before.registration.key, kind.into(), self.trial_rule()?, good))
    }

    /// Returns the trial, if any, for a new class configuration. `sha256` is the artifact that will be
    /// active, and it must be the one that worked with the previous configuration.
    pub(super) fn trial_of_configuration(
        &self,
        before: &Entry,
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<OnTrial> {
        let good =
            LastGood::of(before).filter(|good| good.sha256 == sha256 && good.config.as_ref() != config)?;
        let configured = good.configured.as_ref().filter(|configured| configured.calls_away() == 0);
        let cannot_go_back =
            configured.is_none() || before.is_built_in() || self.set_by_file(&before.registration.key.class);
        if cannot_go_back || good.version.refers_to().is_some() {
            return None;
        }
        let kind = tried_as(|kind| good.version.is(kind))?;
        let of = Tried { kind, of_configuration: true };
        Some(self.trial(&before.registration.key, of, self.trial_rule()?, good))
    }

    /// Restarts a version trial that was running at shutdown. Calls into the extension.
    pub(super) fn trial_again(
        &self,
        key: &Key,
        kept: &[Record],
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<OnTrial> {
        let record = kept.iter().find(|record| record.checksums.sha256 == sha256)?;
        let opened = self.reopen(key, record);
        let version = opened.inspect_err(|reason| {
            warn!(class = %key, version = record.version, reason, "cannot load the last good version for the trial");
        });
        let config = match &record.left {
            Some(left) => left.config.clone().map(Arc::new),
            None => config.cloned(),
        };
        let (sha256, version) = (sha256.to_owned(), version.ok()?);
        let configured = version.configured(config.as_deref().unwrap_or(&no_config())).ok();
        let last_good = LastGood { sha256, version, config, configured };
        let kind = tried_as(|kind| last_good.version.is(kind))?;
        Some(self.trial(key, kind.into(), self.trial_rule()?, last_good))
    }

    /// Restarts a configuration trial that was running at shutdown.
    pub(super) fn configuration_again(
        &self,
        registration: &Registration,
        version: &Arc<Version>,
        config: Option<&Arc<Value>>,
    ) -> Option<OnTrial> {
        let before = registration.config_before.clone()?.config.map(Arc::new);
        let class = &registration.key.class;
        if before.as_ref() == config || self.set_by_file(class) {
            return None;
        }
        let configured = version.configured(before.as_deref().unwrap_or(&no_config()));
        let configured = configured.inspect_err(|refusal| {
            warn!(%class, reason = refusal.reason, "the extension no longer accepts its previous configuration");
        });
        let last_good = LastGood {
            sha256: registration.in_force.checksums.sha256.clone(),
            version: Arc::clone(version),
            config: before,
            configured: Some(configured.ok()?),
        };
        let of = Tried { kind: tried_as(|kind| version.is(kind))?, of_configuration: true };
        Some(self.trial(&registration.key, of, self.trial_rule()?, last_good))
    }

    /// Returns the trial rule, or `None` if trials are disabled.
    fn trial_rule(&self) -> Option<TrialRule> {
        let options = &self.door.as_ref()?.options;
        (options.trial.messages > 0 && options.keep_versions > 0).then_some(options.trial)
    }

    fn trial(&self, key: &Key, tried: Tried, rule: TrialRule, last_good: LastGood) -> OnTrial {
        let running = Running::new(key, tried, rule.of(tried.kind), last_good, &self.this);
        OnTrial { running: Arc::new(running) }
    }

    /// Replaces a class with a built-in and puts it on trial, for tests in other crates. It is never rolled
    /// back, because built-ins are not retained.
    ///
    /// # Panics
    /// Panics if the class is not registered or the schema is not a valid JSON Schema.
    #[doc(hidden)]
    pub fn put_on_trial(&self, builtin: Builtin, rule: TrialRule) {
        let class = crate::artifact::Loaded::description(&builtin).class.clone();
        let before = self.entry(&class).expect("the class is already registered");
        self.put_builtin(builtin);
        let entry = self.entry(&class).expect("the built-in was just added");
        let last_good = LastGood::of(&before).expect("a built-in is always loaded");
        let kind =
            tried_as(|kind| last_good.version.is(kind)).expect("a version implements at least one kind");
        let trial = self.trial(&Key::installed(class), kind.into(), rule, last_good);
        let entry = Entry { trial: Some(trial), ..Entry::clone(&entry) };
        self.swap(self.books.lock(), |table| table.put(entry));
    }

    fn end_trial(&self, running: &Arc<Running>, end: &End) -> Result<(), String> {
        let mut done = false;
        while !done {
            let entry = self.entry_of(&running.key);
            let on_trial = |entry: &Arc<Entry>| {
                entry.trial.as_ref().is_some_and(|trial| Arc::ptr_eq(&trial.running, running))
            };
            // Another version or a rollback may already have ended this trial.
            let Some(entry) = entry.filter(on_trial) else { return Ok(()) };
            done = match end.failed {
                true => self.take_back(&entry, running, end)?,
                false => self.pass(&entry, running, end)?,
            };
        }
        Ok(())
    }

    /// Rolls back after a failed trial. Returns `false` if the entry has changed in the meantime.
    fn take_back(&self, entry: &Arc<Entry>, running: &Running, end: &End) -> Result<bool, String> {
        let reason = |last_good: &str| match running.stayed_away.load(Ordering::Relaxed) {
            true => "a call did not return".to_owned(),
            false => format!(
                "{}failed on {} of its first {} {}, which {last_good} handled; last failure: {}",
                if running.is_anew { "reconfigured during its trial, then " } else { "" },
                end.broke,
                end.judged,
                match running.kind {
                    Kind::Filter => "messages",
                    Kind::Lister => "listings",
                },
                running.how_it_broke()
            ),
        };
        if running.of_configuration {
            return self
                .configure_back(entry, &reason("the previous configuration"))
                .map_err(|error| error.to_string());
        }
        let LastGood { sha256, version, .. } = &running.last_good;
        let record = entry.registration.kept.iter().find(|record| record.checksums.sha256 == *sha256);
        let record = record.ok_or_else(|| format!("the artifact {sha256} is no longer retained"))?;
        let reason = Reason::Broke(reason(&format!("version {}", record.version)));
        let done = self.go_back(entry, record, version, &reason);
        Ok(done.map_err(|error| error.to_string())?.is_some())
    }

    /// Records a passed trial. Returns `false` if the entry has changed in the meantime.
    fn pass(&self, entry: &Arc<Entry>, running: &Running, end: &End) -> Result<bool, String> {
        let key = &running.key;
        let books = self.books.lock();
        let Some(now) = self.entry_of(key).filter(|now| now.is_same_as(entry)) else { return Ok(false) };
        let mut passed = Entry { trial: None, ..Entry::clone(&now) };
        if running.of_configuration {
            passed.registration.config_before = None;
            let door = self.door.as_ref().ok_or("this registry holds only built-in extensions")?;
            door.store.write_registration(&passed.registration).map_err(|error| error.to_string())?;
            self.swap(books, |table| table.put(passed));
            info!(class = %key, evaluated = end.judged, failures = end.broke, "configuration passed its trial");
            return Ok(true);
        }
        passed.registration.last_good = None;
        let door = self.door.as_ref().ok_or("this registry holds only built-in extensions")?;
        door.store.write_registration(&passed.registration).map_err(|error| error.to_string())?;
        self.swap(books, |table| table.put(passed));
        let (version, End { judged, broke, .. }) = (&entry.registration.in_force.version, end);
        info!(class = %key, version, judged, broke, "extension passed its trial");
        if let Ok(version) = &entry.opened {
            warn_of_rejects(running, &version.counts());
        }
        Ok(true)
    }

    /// Returns the number of versions and configurations rolled back automatically since startup.
    pub fn taken_back(&self) -> u64 {
        self.taken_back.load(Ordering::Relaxed)
    }
}

/// Returns the kind for a trial, preferring `Filter` among the kinds that `implements` accepts.
fn tried_as(does: impl Fn(Kind) -> bool) -> Option<Kind> {
    [Kind::Filter, Kind::Lister].into_iter().find(|kind| does(*kind))
}

/// Warns if the reject rate has changed a lot. Rejects are not failures, but a large change deserves
/// attention.
fn warn_of_rejects(running: &Running, new: &Counts) {
    let old = running.last_good.version.counts();
    if let Some([before, now]) = shift_of_rejects(&old, new, running.rule.minimum) {
        let [before, now] = [before, now].map(|rate| format!("{:.0} %", rate * 100.0));
        warn!(class = %running.key, before, now, "the new version's reject rate differs significantly from the previous version's");
    }
}

/// Returns the old and new reject rates if each covers at least `minimum` messages and they differ
/// significantly.
pub(super) fn shift_of_rejects(old: &Counts, new: &Counts, minimum: u64) -> Option<[f64; 2]> {
    if old.messages.min(new.messages) < minimum.max(1) {
        return None;
    }
    #[expect(clippy::cast_precision_loss, reason = "an approximate rate is sufficient")]
    let [before, now] = [old, new].map(|counts| counts.rejected as f64 / counts.messages as f64);
    ((before - now).abs() > REJECTS_SHIFT).then_some([before, now])
}
