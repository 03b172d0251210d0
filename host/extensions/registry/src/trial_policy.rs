//! Trial policy: which changes are put on trial, and under which rule.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::Value;
use weir_types::{Key, Kind};

use crate::entry::Entry;
use crate::options::Options;
use crate::trial::{EndTrial, LastGood, RunningTrial};
use crate::version::Version;

/// Starts trials and counts those that ended in a rollback.
pub(crate) struct TrialPolicy {
    /// `None` if the registry holds only built-ins, which have no trials.
    options: Option<Arc<Options>>,
    pub end: Arc<EndTrial>,
    rollbacks: AtomicU64,
}

impl TrialPolicy {
    pub(crate) fn new(options: Option<Arc<Options>>, end: Arc<EndTrial>) -> Self {
        Self { options, end, rollbacks: AtomicU64::new(0) }
    }

    /// Returns the trial, if any, for a version that replaces the one in `before` with `config`. If it is the
    /// last good version, the configuration may still need a trial.
    pub(crate) fn version_trial(
        &self,
        before: &Entry,
        version: &Version,
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<Arc<RunningTrial>> {
        let good = before.last_good()?;
        if good.sha256 == sha256 {
            return self.config_trial(before, sha256, config);
        }
        // The target of a reference has its own trials.
        let refers = version.refers_to.is_some() || good.version.refers_to.is_some();
        if refers || good.version.counts().hung_calls > 0 {
            return None;
        }
        let kind = trial_kind(|kind| version.implements(kind) && good.version.implements(kind))?;
        self.start(&before.registration.key, kind, false, good)
    }

    /// Returns the trial, if any, for a new class configuration. `sha256` is the artifact that will be
    /// active, and it must be the one that worked with the previous configuration.
    pub(crate) fn config_trial(
        &self,
        before: &Entry,
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<Arc<RunningTrial>> {
        let good =
            before.last_good().filter(|good| good.sha256 == sha256 && good.config.as_ref() != config)?;
        let configured = good.configured.as_ref().filter(|configured| configured.hung_calls() == 0);
        let cannot_roll_back = configured.is_none()
            || before.is_built_in()
            || self.options.as_ref()?.config_of(before.class()).is_some();
        if cannot_roll_back || good.version.refers_to.is_some() {
            return None;
        }
        let kind = trial_kind(|kind| good.version.implements(kind))?;
        self.start(&before.registration.key, kind, true, good)
    }

    /// Starts a trial under the configured rule. Returns `None` if trials are disabled.
    pub(crate) fn start(
        &self,
        key: &Key,
        kind: Kind,
        is_config_trial: bool,
        last_good: LastGood,
    ) -> Option<Arc<RunningTrial>> {
        let Options { trial: rule, keep_versions, .. } = self.options.as_deref()?;
        (rule.messages > 0 && *keep_versions > 0)
            .then(|| RunningTrial::start(key, kind, is_config_trial, *rule, last_good, &self.end))
    }

    /// Counts an automatic rollback. Call it before the swap, so that anyone who observes the rollback also
    /// sees it counted.
    pub(crate) fn count_rollback(&self) {
        self.rollbacks.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn rollbacks(&self) -> u64 {
        self.rollbacks.load(Ordering::Relaxed)
    }
}

/// Returns the kind for a trial, preferring `Filter` among the kinds that `implements` accepts.
pub(crate) fn trial_kind(implements: impl Fn(Kind) -> bool) -> Option<Kind> {
    [Kind::Filter, Kind::Transform, Kind::Lister].into_iter().find(|kind| implements(*kind))
}
