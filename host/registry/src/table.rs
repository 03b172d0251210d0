//! The immutable registry table, which maps each key to its registration and loaded version.
//!
//! A change creates a new table that shares all entries but one. With ten thousand entries that copies ten
//! thousand pointers, about 100 µs per registration, at no cost to readers.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_runtime::Limits;
use weir_types::{ClassName, Field, Form, Key, Kind, Scope, millis};

use super::candidate::{Candidate, StoredCandidate};
use super::checksums::Checksums;
use super::errors::Unavailable;
use super::info::{ExtensionInfo, PreviousVersion, RolledBackVersion};
use super::reference::Reference;
use super::schema::ConfigRejection;
use super::trial::{Trial, TrialHandle};
use super::version::{CallStats, ConfiguredExtension, Version};

/// The weir version stored in rollback records.
pub(super) const HOST_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The origin of a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Origin {
    /// A file in the plugin directory.
    File(PathBuf),
    /// Originally this file in the plugin directory. The version now runs from its stored copy, and deleting
    /// the file does not affect it.
    #[serde(rename = "kept")]
    Detached(PathBuf),
    /// A request, described by its type and sender.
    Upload(String),
    /// Built into weir.
    BuiltIn,
}

/// The persisted metadata of a version: enough to load it again, and to list it if that fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VersionRecord {
    #[serde(flatten)]
    pub checksums: Checksums,
    pub form: Form,
    pub origin: Origin,
    #[serde(with = "millis")]
    pub since: SystemTime,
    /// The version, kinds and contract that the artifact declared.
    pub version: String,
    pub kinds: Vec<Kind>,
    pub contract: String,
    /// Set for a previous version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "left")]
    pub deactivation: Option<Deactivation>,
}

/// When and why a version was deactivated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deactivation {
    #[serde(with = "millis")]
    pub at: SystemTime,
    pub reason: String,
    /// The class configuration at that time, if any.
    #[serde(default)]
    pub config: Option<Value>,
}

/// A rolled-back version. Its artifact is accepted again only by force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RollbackRecord {
    #[serde(flatten)]
    pub checksums: Checksums,
    /// The version that the artifact declared.
    pub version: String,
    /// The class configuration at the time. The artifact is accepted again with a different one.
    #[serde(default)]
    pub config: Option<Value>,
    /// The resource limits at the time. The artifact may work with different ones. Empty in records that
    /// predate this field.
    #[serde(default)]
    pub limits: String,
    /// The weir version at the time. The artifact may work on a different one.
    pub host: String,
    pub reason: String,
    #[serde(with = "millis")]
    pub at: SystemTime,
}

/// The rollback target of a configuration trial. `config` is `None` if the class had no configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreviousConfig {
    pub config: Option<Value>,
}

/// The persisted registration of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registration {
    pub key: Key,
    #[serde(rename = "in_force")]
    pub active: VersionRecord,
    /// Previous versions, newest first.
    #[serde(rename = "kept")]
    pub previous: Vec<VersionRecord>,
    /// Rolled-back versions, most recent first.
    #[serde(default)]
    #[serde(rename = "taken_back")]
    pub rolled_back: Vec<RollbackRecord>,
    /// While the active version is on trial, the digest of the last good version in `previous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_good: Option<String>,
    /// While the class configuration is on trial, the previous configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "config_before")]
    pub previous_config: Option<PreviousConfig>,
    /// The candidate in shadow mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate: Option<StoredCandidate>,
}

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
    pub trial: Option<TrialHandle>,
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

/// The entries by key.
#[derive(Clone, Default)]
pub(crate) struct Table {
    /// Modified only by [`put`](Self::put) and [`remove`](Self::remove).
    pub entries: HashMap<Key, Arc<Entry>>,
    /// The class that each group registered last, keyed by `topic@group`.
    pub groups: HashMap<String, ClassName>,
}

impl Table {
    pub(super) fn put(&mut self, entry: Entry) {
        let Registration { key, active: in_force, .. } = &entry.registration;
        if let Some(group) = key.scope.group() {
            // After a crash, the group's previous registration may still exist too.
            let last = self.groups.get(group).and_then(|class| self.group_entry(group, class));
            if last.is_none_or(|last| last.registration.active.since <= in_force.since) {
                self.groups.insert(group.to_owned(), key.class.clone());
            }
        }
        self.entries.insert(key.clone(), Arc::new(entry));
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.entries.remove(key);
        if let Some(group) = key.scope.group()
            && self.groups.get(group) == Some(&key.class)
        {
            self.groups.remove(group);
        }
    }

    fn group_entry(&self, group: &str, class: &ClassName) -> Option<&Arc<Entry>> {
        self.entries.get(&Key { scope: Scope::Group(group.to_owned()), class: class.clone() })
    }

    /// Returns whether any registration references this artifact. Scans all entries, which takes a few
    /// hundred microseconds for ten thousand.
    pub(super) fn references_artifact(&self, sha256: &str) -> bool {
        self.entries.values().any(|entry| entry.registration.records().any(|r| r.checksums.sha256 == sha256))
    }
}

impl Registration {
    /// Creates a registration without previous versions.
    pub(super) fn first(key: Key, active: VersionRecord) -> Self {
        Self {
            key,
            active,
            previous: Vec::new(),
            rolled_back: Vec::new(),
            last_good: None,
            previous_config: None,
            candidate: None,
        }
    }

    /// Returns all records with a stored artifact: the active version, the previous versions and the
    /// candidate.
    pub(super) fn records(&self) -> impl Iterator<Item = &VersionRecord> {
        let candidate = self.candidate.iter().map(|candidate| &candidate.record);
        std::iter::once(&self.active).chain(&self.previous).chain(candidate)
    }

    /// Returns the digests of all stored artifacts.
    pub(super) fn artifacts(&self) -> Vec<String> {
        self.records().map(|record| record.checksums.sha256.clone()).collect()
    }

    /// Returns the rollback record if this artifact was rolled back with the same configuration, limits and
    /// weir version.
    pub(super) fn rollback_record(
        &self,
        sha256: &str,
        config: Option<&Value>,
        limits: Limits,
    ) -> Option<&RollbackRecord> {
        let limits = limits.to_string();
        self.rolled_back.iter().find(|version| {
            let same_limits = version.limits.is_empty() || version.limits == limits;
            let is_same = version.checksums.sha256 == sha256 && version.config.as_ref() == config;
            is_same && same_limits && version.host == HOST_VERSION
        })
    }

    /// Returns the previous versions to retain when the artifact `sha256` is activated: the newest `n`
    /// distinct ones, always including the last good version. `deactivation` is recorded for the currently
    /// active version.
    pub(super) fn previous_after_swap(
        &self,
        sha256: &str,
        n: usize,
        deactivation: Deactivation,
        last_good: Option<&str>,
    ) -> Vec<VersionRecord> {
        let mut seen = HashSet::from([sha256]);
        let outgoing = VersionRecord { deactivation: Some(deactivation), ..self.active.clone() };
        let all = std::iter::once(&outgoing).chain(&self.previous);
        let older = all.filter(|record| seen.insert(&record.checksums.sha256));
        let mut previous: Vec<VersionRecord> = older.cloned().collect();
        let evicted = previous.split_off(n.min(previous.len()));
        let is_last_good = |record: &VersionRecord| Some(record.checksums.sha256.as_str()) == last_good;
        if let (Some(good), Some(oldest)) = (evicted.into_iter().find(is_last_good), previous.last_mut()) {
            *oldest = good;
        }
        previous
    }
}

impl Entry {
    /// Returns the configured extension; see [`Registry::configured`](super::Registry::configured).
    pub(super) fn configured(
        &self,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<Arc<ConfiguredExtension>, Unavailable> {
        let class = &self.registration.key.class;
        let rejected = |reason: String| Unavailable::Rejected { class: class.clone(), reason };
        let version = self.opened.as_ref().map_err(|reason| rejected(reason.clone()))?;
        if !version.implements(kind) {
            return Err(Unavailable::WrongKind { class: class.clone(), expected: kind });
        }
        if let (None, EntryState::Unconfigured(rejection) | EntryState::PerBinding(rejection)) =
            (config, self.state())
        {
            return Err(rejected(format!("it requires a configuration: {rejection}")));
        }
        let configured = match config {
            Some(config) => version.configured(config),
            // A failed call may be transient, so retry it. A rejection is final.
            None if matches!(&self.default, Err(rejection) if rejection.call_failed) => {
                version.configured(self.config.as_deref().unwrap_or(&super::empty_config()))
            }
            None => self.default.clone(),
        };
        configured.map_err(|rejection| rejected(format!("it rejects its configuration: {rejection}")))
    }

    /// Checks whether [`configured`](Self::configured) would fail, as far as is known without calling the
    /// extension.
    pub(super) fn check_available(&self, kind: Kind, config: Option<&Value>) -> Result<(), Unavailable> {
        let class = &self.registration.key.class;
        let rejected = |reason: String| Unavailable::Rejected { class: class.clone(), reason };
        let version = self.opened.as_ref().map_err(|reason| rejected(reason.clone()))?;
        if !version.implements(kind) {
            return Err(Unavailable::WrongKind { class: class.clone(), expected: kind });
        }
        if let (None, EntryState::Unconfigured(rejection) | EntryState::PerBinding(rejection)) =
            (config, self.state())
        {
            return Err(rejected(format!("it requires a configuration: {rejection}")));
        }
        let cached = match config {
            Some(config) => version.check_cached(config),
            None => self.default.as_ref().map(drop).map_err(Clone::clone),
        };
        cached.map_err(|rejection| rejected(format!("it rejects its configuration: {rejection}")))
    }

    /// Returns the class configuration, or the previous one while it is on trial.
    pub(super) fn good_config(&self) -> &Option<Arc<Value>> {
        self.trial.as_ref().and_then(TrialHandle::previous_config).unwrap_or(&self.config)
    }

    /// Returns the trial in which a caller with this configuration takes part.
    pub(super) fn trial(&self, kind: Kind, config: Option<&Value>) -> Option<Trial> {
        self.trial.as_ref()?.for_caller(kind, config)
    }

    /// Returns whether the extension accepts the class configuration, or there is none.
    pub(super) fn is_configured(&self) -> bool {
        self.default.is_ok() || self.config.is_none()
    }

    /// Returns whether both entries have the same version and configuration.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let same_version = match (&self.opened, &other.opened) {
            (Ok(one), Ok(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_err() == other.is_err(),
        };
        same_version && self.registration == other.registration && self.config == other.config
    }

    /// Returns the source file of the active version.
    pub(super) fn origin_file(&self) -> Option<&Path> {
        match &self.registration.active.origin {
            Origin::File(path) => Some(path),
            Origin::Detached(_) | Origin::Upload(_) | Origin::BuiltIn => None,
        }
    }

    /// Returns the target if this is a reference.
    pub(super) fn refers_to(&self) -> Option<&Reference> {
        self.opened.as_ref().ok()?.refers_to()
    }

    pub(super) fn is_built_in(&self) -> bool {
        self.registration.active.form == Form::BuiltIn
    }

    /// Returns whether the entry can be called, and if not, the reason.
    pub(super) fn state(&self) -> EntryState<'_> {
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
    pub(super) fn info(&self, counts: CallStats) -> ExtensionInfo {
        let Registration { key, active: in_force, previous: kept, rolled_back: taken_back, .. } =
            &self.registration;
        let built_in = self.is_built_in();
        let compiled = self.opened.as_ref().ok().and_then(|version| version.compiled_by());
        let code = match (&compiled, in_force.form) {
            (Some(compiled), _) => compiled.compiler,
            (None, Form::BuiltIn) => "built-in",
            (None, Form::Native) if self.opened.is_ok() => "native",
            (None, _) => "",
        };
        ExtensionInfo {
            code: code.to_owned(),
            code_note: compiled.and_then(|compiled| compiled.note),
            class: key.class.clone(),
            scope: key.scope.group().map(str::to_owned),
            refers_to: self.refers_to().map(|reference| reference.class.clone()),
            kinds: in_force.kinds.clone(),
            form: in_force.form,
            crc32: if built_in { String::new() } else { format!("{:08x}", in_force.checksums.crc32) },
            sha256: in_force.checksums.sha256.clone(),
            size: in_force.checksums.size,
            version: in_force.version.clone(),
            contract: in_force.contract.clone(),
            source: in_force.origin.to_string(),
            state: self.state().to_string(),
            config: self.config.as_deref().cloned(),
            config_set_by: None,
            grants: Vec::new(),
            deadline_micros: None,
            memory_limit: None,
            reads: self
                .default
                .as_ref()
                .map_or_else(|_rejection| Vec::new(), |configured| Field::names(configured.reads())),
            since: in_force.since,
            last_error: self.last_error.as_ref().map(|last| last.reason.clone()),
            last_error_at: self.last_error.as_ref().map(|last| last.at),
            previous_count: kept.len(),
            previous: kept.iter().map(VersionRecord::info).collect(),
            trial: self.trial.as_ref().map(TrialHandle::info),
            candidate: self.candidate.as_deref().map(Candidate::info),
            rolled_back: taken_back.iter().map(RollbackRecord::info).collect(),
            counts,
        }
    }
}

impl VersionRecord {
    fn info(&self) -> PreviousVersion {
        PreviousVersion {
            sha256: self.checksums.sha256.clone(),
            version: self.version.clone(),
            source: self.origin.to_string(),
            since: self.since,
            until: self.deactivation.as_ref().map(|deactivation| deactivation.at),
            // Older records have no deactivation reason.
            reason: self
                .deactivation
                .as_ref()
                .map_or_else(|| "replaced".to_owned(), |deactivation| deactivation.reason.clone()),
        }
    }
}

impl RollbackRecord {
    fn info(&self) -> RolledBackVersion {
        RolledBackVersion {
            sha256: self.checksums.sha256.clone(),
            version: self.version.clone(),
            reason: self.reason.clone(),
            at: self.at,
        }
    }
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Detached(path) => write!(f, "stored copy of {}", path.display()),
            Self::Upload(from) => f.write_str(from),
            Self::BuiltIn => f.write_str("built in"),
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
