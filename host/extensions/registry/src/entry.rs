//! A registry entry: a registration with its loaded version, configuration, trial and candidate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use weir_model::ExtensionStatus;
use weir_text::{Reason, ShellCommand, reason};
use weir_types::{ClassName, Form, Kind};

use crate::candidate::Candidate;
use crate::config_cache::ConfigResult;
use crate::configured::ConfiguredExtension;
use crate::errors::{ConfigRejection, Unavailable};
use crate::outline::revision;
use crate::records::{Origin, Registration};
use crate::reference::Reference;
use crate::trial::{LastGood, RunningTrial, Trial};
use crate::version::Version;

pub(crate) const COMPILING: &str = "this instance is still compiling it";

#[derive(Clone)]
pub(crate) struct Entry {
    pub registration: Registration,
    /// The loaded version, or the reason why it failed to load at startup.
    pub opened: Result<Arc<Version>, Reason>,
    /// The version with the class configuration applied, or the rejection of that configuration.
    pub default: ConfigResult,
    pub config: Option<Arc<Value>>,
    pub last_error: Option<LastError>,
    pub trial: Option<Arc<RunningTrial>>,
    pub candidate: Option<Arc<Candidate>>,
    /// Whether it is not loaded because it [waits](Self::compiling).
    pub is_compiling: bool,
}

/// The last rejection of an artifact or configuration.
#[derive(Clone)]
pub(crate) struct LastError {
    pub reason: Reason,
    pub at: SystemTime,
    /// The rejected file, if any. The error is cleared when that file is fixed or deleted.
    pub file: Option<PathBuf>,
}

/// Whether an entry can be called.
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
    /// The native library has ended an earlier process.
    Failed(String),
}

impl Entry {
    /// Creates an entry without a trial or candidate, and applies the class configuration to its version.
    pub(crate) fn new(
        registration: Registration,
        opened: Result<Arc<Version>, Reason>,
        config: Option<Arc<Value>>,
    ) -> Self {
        let default = match &opened {
            Ok(version) => version.configured_or_empty(config.as_deref()),
            Err(reason) => Err(ConfigRejection::whole(reason.clone())),
        };
        Self {
            registration,
            opened,
            default,
            config,
            last_error: None,
            trial: None,
            candidate: None,
            is_compiling: false,
        }
    }

    /// Creates the entry of a group whose component comes from another instance, and is not loaded yet.
    pub(crate) fn compiling(registration: Registration, config: Option<Arc<Value>>) -> Self {
        Self { is_compiling: true, ..Self::new(registration, Err(COMPILING.into()), config) }
    }

    pub(crate) fn class(&self) -> &ClassName {
        &self.registration.key.class
    }

    /// Returns the digest of the active version.
    pub(crate) fn sha256(&self) -> &str {
        &self.registration.active.checksums.sha256
    }

    /// Returns the version with this digest, if it is loaded as the active one or for the trial.
    pub(crate) fn loaded(&self, sha256: &str) -> Option<Arc<Version>> {
        let active = self.opened.as_ref().ok().filter(|_| self.sha256() == sha256);
        let last_good =
            self.trial.as_ref().map(|trial| &trial.last_good).filter(|good| good.sha256 == sha256);
        active.or(last_good.map(|good| &good.version)).cloned()
    }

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
                version.configured_or_empty(self.config.as_deref())
            }
            None => self.default.clone(),
        };
        configured.map_err(|rejection| self.rejected(reason!("it rejects its configuration: {rejection}")))
    }

    pub(crate) fn check_available(&self, kind: Kind, config: Option<&Value>) -> Result<(), Unavailable> {
        let version = self.callable(kind, config)?;
        let cached = match config {
            Some(config) => version.check_cached(config),
            None => self.default.as_ref().map(drop).map_err(Clone::clone),
        };
        cached.map_err(|rejection| self.rejected(reason!("it rejects its configuration: {rejection}")))
    }

    /// Returns the loaded version if it implements `kind` and a configuration is available.
    fn callable(&self, kind: Kind, config: Option<&Value>) -> Result<&Version, Unavailable> {
        let version = self.opened.as_ref().map_err(|reason| self.rejected(reason.clone()))?;
        self.crash().map_or(Ok(()), |reason| Err(self.rejected(reason)))?;
        if !version.implements(kind) {
            return Err(Unavailable::WrongKind { class: self.class().clone(), expected: kind });
        }
        if let (None, EntryState::Unconfigured(rejection) | EntryState::PerBinding(rejection)) =
            (config, self.state())
        {
            return Err(self.rejected(reason!("it requires a configuration: {rejection}")));
        }
        Ok(version)
    }

    /// Returns why the active version is not called, if it has ended an earlier process.
    pub(crate) fn crash(&self) -> Option<String> {
        let crash = self.opened.as_ref().ok()?.code.loaded.crash()?;
        let activate = ShellCommand::new("weir extension activate").arg(self.class());
        let version = self.registration.active.label();
        Some(format!("version {version} ended weir with {crash}; replace it, or run `{activate}`"))
    }

    pub(crate) fn awaits_recovery(&self, config: Option<&Value>) -> bool {
        self.crash().is_some() || self.rejection(config).is_some_and(|rejection| rejection.is_temporary)
    }

    /// Returns whether the class is unusable for a reason that does not lie in this configuration.
    pub(crate) fn has_outage(&self, config: Option<&Value>) -> bool {
        let is_transient = |rejection: ConfigRejection| rejection.is_temporary || rejection.is_late;
        self.opened.is_err() || self.crash().is_some() || self.rejection(config).is_some_and(is_transient)
    }

    fn rejection(&self, config: Option<&Value>) -> Option<ConfigRejection> {
        match (config, &self.opened) {
            (Some(config), Ok(version)) => version.check_cached(config).err(),
            _ => self.default.clone().err(),
        }
    }

    fn rejected(&self, reason: impl Into<Reason>) -> Unavailable {
        Unavailable::Rejected { class: self.class().clone(), reason: reason.into() }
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
            return Some(trial.last_good.clone());
        }
        Some(LastGood {
            sha256: self.sha256().to_owned(),
            version: Arc::clone(self.opened.as_ref().ok().filter(|_| self.crash().is_none())?),
            config: self.config.clone(),
            configured: self.default.clone().ok(),
        })
    }

    /// Returns the class configuration, or the previous one while it is on trial.
    pub(crate) fn good_config(&self) -> &Option<Arc<Value>> {
        self.trial.as_deref().and_then(RunningTrial::previous_config).unwrap_or(&self.config)
    }

    /// Returns the configuration that a failed trial restores. There is none if a later commit has configured the class,
    /// because that must not be undone.
    pub(crate) fn config_before_trial(&self) -> Option<&Option<Arc<Value>>> {
        let (trial, baseline) = self.trial.as_ref().zip(self.registration.baseline.as_ref())?;
        (baseline.began_with == Some(revision(self.sha256(), self.config.as_deref())))
            .then_some(&trial.last_good.config)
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
            (Err(_), Err(_)) => self.is_compiling == other.is_compiling,
            _ => false,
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

    pub(crate) fn refers_to(&self) -> Option<&Reference> {
        self.opened.as_ref().ok()?.refers_to.as_ref()
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.registration.active.form == Form::BuiltIn
    }

    pub(crate) fn state(&self) -> EntryState<'_> {
        if let Some(reason) = self.crash() {
            return EntryState::Failed(reason);
        }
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
}

impl EntryState<'_> {
    pub(crate) fn status(&self) -> ExtensionStatus {
        match self {
            Self::Active | Self::PerBinding(_) => ExtensionStatus::Active,
            Self::Unconfigured(_) => ExtensionStatus::Unconfigured,
            Self::Misconfigured(_) => ExtensionStatus::Misconfigured,
            Self::NotLoaded(_) => ExtensionStatus::NotLoaded,
            Self::Failed(_) => ExtensionStatus::Failed,
        }
    }
}

impl std::fmt::Display for EntryState<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.status().words())?;
        match self {
            Self::Active => Ok(()),
            Self::PerBinding(_) => f.write_str(", configured by each binding"),
            Self::Unconfigured(rejection) | Self::Misconfigured(rejection) => write!(f, ": {rejection}"),
            Self::NotLoaded(reason) => write!(f, ": {reason}"),
            Self::Failed(reason) => write!(f, ": {reason}"),
        }
    }
}
