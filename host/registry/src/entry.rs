//! A registry entry: a registration with its loaded version, configuration, trial and candidate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::{Map, Value};
use weir_model::{Extension, timestamp};
use weir_types::{Field, Form, Kind};

use crate::candidate::Candidate;
use crate::configured::ConfiguredExtension;
use crate::errors::Unavailable;
use crate::info::ExtensionInfo;
use crate::records::{Origin, Registration, RollbackRecord, VersionRecord};
use crate::reference::Reference;
use crate::schema::{ConfigRejection, empty_config};
use crate::stats::CallStats;
use crate::trial::{LastGood, RunningTrial, Trial};
use crate::version::Version;

/// A registration and its loaded version.
#[derive(Clone)]
pub(crate) struct Entry {
    pub registration: Registration,
    /// The loaded version, or the reason why it failed to load at startup.
    pub opened: Result<Arc<Version>, String>,
    /// The version with the class configuration applied, or the rejection of that configuration.
    pub default: Result<Arc<ConfiguredExtension>, ConfigRejection>,
    /// The class configuration, if any.
    pub config: Option<Arc<Value>>,
    pub last_error: Option<LastError>,
    /// The running trial, if any.
    pub trial: Option<Arc<RunningTrial>>,
    /// The candidate in shadow mode.
    pub candidate: Option<Arc<Candidate>>,
}

/// The last rejection of an artifact or configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastError {
    pub reason: String,
    pub at: SystemTime,
    /// The rejected file, if any. The error is cleared when that file is fixed or deleted.
    pub file: Option<PathBuf>,
}

/// Whether an entry can be called.
#[derive(Debug)]
pub(crate) enum EntryState<'a> {
    Active,
    /// The extension requires a configuration and the class has none. A binding must supply one or wait.
    Unconfigured(&'a ConfigRejection),
    /// Like `Unconfigured`, for a built-in. This is normal, because each binding supplies its own
    /// configuration.
    PerBinding(&'a ConfigRejection),
    /// The extension rejects the class configuration.
    Misconfigured(&'a ConfigRejection),
    /// The extension failed to load at startup.
    NotLoaded(&'a str),
}

impl Entry {
    /// Returns the configured extension; see [`Registry::configured`](crate::Registry::configured).
    pub(crate) fn configured(
        &self,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<Arc<ConfiguredExtension>, Unavailable> {
        let version = self.callable(kind, config)?;
        let configured = match config {
            Some(config) => version.configured(config),
            // A failed call may be transient, so retry it. A rejection is final.
            None if matches!(&self.default, Err(rejection) if rejection.call_failed) => {
                version.configured(self.config.as_deref().unwrap_or(&empty_config()))
            }
            None => self.default.clone(),
        };
        configured.map_err(|rejection| self.rejected(format!("it rejects its configuration: {rejection}")))
    }

    /// Checks whether [`configured`](Self::configured) would fail, as far as is known without calling the
    /// extension.
    pub(crate) fn check_available(&self, kind: Kind, config: Option<&Value>) -> Result<(), Unavailable> {
        let version = self.callable(kind, config)?;
        let cached = match config {
            Some(config) => version.check_cached(config),
            None => self.default.as_ref().map(drop).map_err(Clone::clone),
        };
        cached.map_err(|rejection| self.rejected(format!("it rejects its configuration: {rejection}")))
    }

    /// Returns the loaded version if it implements `kind` and a configuration is available.
    fn callable(&self, kind: Kind, config: Option<&Value>) -> Result<&Version, Unavailable> {
        let version = self.opened.as_ref().map_err(|reason| self.rejected(reason.clone()))?;
        if !version.implements(kind) {
            return Err(Unavailable::WrongKind {
                class: self.registration.key.class.clone(),
                expected: kind,
            });
        }
        if let (None, EntryState::Unconfigured(rejection) | EntryState::PerBinding(rejection)) =
            (config, self.state())
        {
            return Err(self.rejected(format!("it requires a configuration: {rejection}")));
        }
        Ok(version)
    }

    fn rejected(&self, reason: String) -> Unavailable {
        Unavailable::Rejected { class: self.registration.key.class.clone(), reason }
    }

    /// Returns the candidate to keep when the version with this digest is activated. Returns `None` if that
    /// version is the candidate itself.
    pub(crate) fn candidate_after_swap(
        &self,
        sha256: &str,
        config: Option<&Arc<Value>>,
    ) -> Option<Arc<Candidate>> {
        let candidate = self.candidate.as_ref().filter(|candidate| candidate.sha256() != sha256)?;
        Some(candidate.restarted(config))
    }

    /// Returns the last good state. That is the entry itself, unless it is on trial and has not yet proven
    /// good.
    pub(crate) fn last_good(&self) -> Option<LastGood> {
        if let Some(trial) = self.trial.as_ref().filter(|trial| !trial.looks_good()) {
            return Some(trial.last_good().clone());
        }
        Some(LastGood {
            sha256: self.registration.active.checksums.sha256.clone(),
            version: Arc::clone(self.opened.as_ref().ok()?),
            config: self.config.clone(),
            configured: self.default.clone().ok(),
        })
    }

    /// Returns the class configuration, or the previous one while it is on trial.
    pub(crate) fn good_config(&self) -> &Option<Arc<Value>> {
        self.trial.as_deref().and_then(RunningTrial::previous_config).unwrap_or(&self.config)
    }

    /// Returns the trial in which a caller with this configuration takes part.
    pub(crate) fn trial(&self, kind: Kind, config: Option<&Value>) -> Option<Trial> {
        self.trial.as_ref()?.for_caller(kind, config)
    }

    /// Returns whether the extension accepts the class configuration, or there is none.
    pub(crate) fn is_configured(&self) -> bool {
        self.default.is_ok() || self.config.is_none()
    }

    /// Returns whether both entries have the same version and configuration.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        let same_version = match (&self.opened, &other.opened) {
            (Ok(one), Ok(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_err() == other.is_err(),
        };
        same_version && self.registration == other.registration && self.config == other.config
    }

    /// Returns the source file of the active version.
    pub(crate) fn origin_file(&self) -> Option<&Path> {
        match &self.registration.active.origin {
            Origin::File(path) => Some(path),
            Origin::Detached(_) | Origin::Upload(_) | Origin::BuiltIn => None,
        }
    }

    /// Returns the target if this is a reference.
    pub(crate) fn refers_to(&self) -> Option<&Reference> {
        self.opened.as_ref().ok()?.refers_to()
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.registration.active.form == Form::BuiltIn
    }

    /// Returns whether the entry can be called, and if not, the reason.
    pub(crate) fn state(&self) -> EntryState<'_> {
        match (&self.opened, &self.default) {
            (Err(reason), _) => EntryState::NotLoaded(reason),
            (Ok(_), Ok(_)) => EntryState::Active,
            // A failed call may be transient and is retried, so it does not imply that a configuration is
            // required.
            (Ok(_), Err(rejection)) if self.config.is_none() && !rejection.call_failed => {
                match self.is_built_in() {
                    true => EntryState::PerBinding(rejection),
                    false => EntryState::Unconfigured(rejection),
                }
            }
            (Ok(_), Err(rejection)) => EntryState::Misconfigured(rejection),
        }
    }

    /// Returns the entry's status. `counts` are the statistics for its class and version.
    pub(crate) fn info(&self, counts: CallStats) -> ExtensionInfo {
        let Registration { key, active, previous, rolled_back, .. } = &self.registration;
        let built_in = self.is_built_in();
        let compiled = self.opened.as_ref().ok().and_then(|version| version.compiled_by());
        let code = match (&compiled, active.form) {
            (Some(compiled), _) => compiled.compiler,
            (None, Form::BuiltIn) => "built-in",
            (None, Form::Native) if self.opened.is_ok() => "native",
            (None, _) => "",
        };
        let summary = Extension {
            class: key.class.to_string(),
            scope: key.scope.group().map(str::to_owned),
            kinds: active.kinds.iter().map(Kind::to_string).collect(),
            form: active.form.as_str().to_owned(),
            crc32: if built_in { String::new() } else { format!("{:08x}", active.checksums.crc32) },
            sha256: active.checksums.sha256.clone(),
            version: active.version.clone(),
            source: active.origin.to_string(),
            state: self.state().to_string(),
            since: timestamp(active.since),
            last_error: self.last_error.as_ref().map(|last| last.reason.clone()),
            last_error_at: self.last_error.as_ref().map(|last| timestamp(last.at)),
            other: Map::new(),
        };
        ExtensionInfo {
            code: code.to_owned(),
            code_note: compiled.and_then(|compiled| compiled.note),
            key: key.clone(),
            summary,
            refers_to: self.refers_to().map(|reference| reference.class.clone()),
            size: active.checksums.size,
            contract: active.contract.clone(),
            config: self.config.as_deref().cloned(),
            config_set_by: None,
            grants: Vec::new(),
            deadline_micros: None,
            memory_limit: None,
            reads: self
                .default
                .as_ref()
                .map_or_else(|_rejection| Vec::new(), |configured| Field::names(configured.reads())),
            previous_count: previous.len(),
            previous: previous.iter().map(VersionRecord::info).collect(),
            trial: self.trial.as_deref().map(RunningTrial::info),
            candidate: self.candidate.as_deref().map(Candidate::info),
            rolled_back: rolled_back.iter().map(RollbackRecord::info).collect(),
            counts,
        }
    }
}

impl std::fmt::Display for EntryState<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Active => f.write_str("in-force"),
            Self::Unconfigured(rejection) => write!(f, "waits for a configuration: {rejection}"),
            Self::PerBinding(_) => f.write_str("in-force, configured by each binding"),
            Self::Misconfigured(rejection) => write!(f, "rejects its configuration: {rejection}"),
            Self::NotLoaded(reason) => write!(f, "not loaded: {reason}"),
        }
    }
}
