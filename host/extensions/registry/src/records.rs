//! The persisted records of a registration. Their serde names are the stored format.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_runtime::{Description, Limits};
use weir_types::{ClassName, Form, Key, Kind, millis};

use crate::checksums::Checksums;
use crate::info::{PreviousVersion, RolledBackVersion};
use crate::outline::{Outline, revision};
use crate::substitute::mark::{Baseline, Substitution};

/// The `host` of every rollback record. The previous release cannot parse a record without it.
pub(crate) const RELEASED_HOST: &str = "0.1.0";

/// Maximum number of further configurations in a rollback record.
const MAX_SAME_CONFIGS: usize = 8;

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
    /// The evidence of the artifact's signatures. It is verified whenever the artifact is loaded, if keys are trusted
    /// by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Arc<str>>,
    /// The [digest of its source](weir_runtime::source_digest), if weir has built it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_digest: Option<String>,
    /// Set for a previous version.
    #[serde(rename = "left", default, skip_serializing_if = "Option::is_none")]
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

/// A rolled-back version. [`bars`](Self::bars) says when its artifact is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RollbackRecord {
    #[serde(flatten)]
    pub checksums: Checksums,
    /// The version that the artifact declared.
    pub version: String,
    /// The class configuration at the time. The artifact may work with a different one.
    #[serde(default)]
    pub config: Option<Value>,
    /// The resource limits at the time. The artifact may work with different ones. Empty in records that
    /// predate this field.
    #[serde(default)]
    pub limits: String,
    /// Always [`RELEASED_HOST`]. Only earlier releases read it.
    pub host: String,
    pub reason: String,
    #[serde(with = "millis")]
    pub at: SystemTime,
    /// Whether instances share this record. Its stored name comes from records that were only shared for uploads.
    #[serde(rename = "uploaded", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
    /// Whether the version came from the plugin directory, where other instances may still have it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_file: bool,
    /// The digest of the version that took its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<String>,
    /// The digests of the configurations that count as `config`, because only a rollback has led from that to them.
    /// Newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub same_configs: Vec<String>,
    /// The [digest of its source](weir_runtime::source_digest), by which other builds are refused too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_digest: Option<String>,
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
    #[serde(rename = "taken_back", default)]
    pub rolled_back: Vec<RollbackRecord>,
    /// While the active version is on trial, the digest of the last good version in `previous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_good: Option<String>,
    /// While the class configuration is on trial, the previous configuration.
    #[serde(rename = "config_before", default, skip_serializing_if = "Option::is_none")]
    pub previous_config: Option<PreviousConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate: Option<StoredCandidate>,
    /// Set while the outcome of a trial is not in the shared state yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpublished: Option<TrialBase>,
    /// Set during a trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Baseline>,
    /// Set after an automatic rollback, until someone accepts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub substitution: Option<Substitution>,
    /// The uses on this instance when it adopted the `substitution`. Its configuration file may have bindings that the
    /// instance which published the rollback lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_uses: Option<Arc<Outline>>,
    /// Set while the shared version or configuration does not work on this instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<Substitution>,
}

/// The shared version and configuration that were active when a trial ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TrialBase {
    pub active: Option<VersionRecord>,
    pub config: Option<Value>,
    /// Without a shared version, the digests of the rolled-back ones.
    #[serde(default)]
    pub rolled_back: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredCandidate {
    pub record: VersionRecord,
    /// The configuration uploaded with the candidate. It becomes the class configuration on promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<Value>,
}

impl Registration {
    /// Creates a registration without previous versions.
    pub(crate) fn first(key: Key, active: VersionRecord) -> Self {
        let (previous, rolled_back) = (Vec::new(), Vec::new());
        Self {
            key,
            active,
            previous,
            rolled_back,
            last_good: None,
            previous_config: None,
            candidate: None,
            unpublished: None,
            baseline: None,
            substitution: None,
            own_uses: None,
            behind: None,
        }
    }

    /// Returns all records with a stored artifact: the active version, the previous versions and the
    /// candidate.
    pub(crate) fn records(&self) -> impl Iterator<Item = &VersionRecord> {
        let candidate = self.candidate.iter().map(|candidate| &candidate.record);
        std::iter::once(&self.active).chain(&self.previous).chain(candidate)
    }

    /// Returns the digests of all stored artifacts.
    pub(crate) fn artifacts(&self) -> Vec<String> {
        self.records().map(|record| record.checksums.sha256.clone()).collect()
    }

    pub(crate) fn rollback_of(&self, sha256: &str) -> Option<&RollbackRecord> {
        self.rolled_back.iter().find(|record| record.checksums.sha256 == sha256)
    }

    /// Returns the plugin file from which the latest version that is no upload has come.
    pub(crate) fn latest_file(&self) -> Option<&Path> {
        std::iter::once(&self.active).chain(&self.previous).find_map(|record| match &record.origin {
            Origin::File(path) | Origin::Detached(path) => Some(path.as_path()),
            Origin::Upload(_) | Origin::BuiltIn => None,
        })
    }

    /// Returns why the active version must not run, if another instance has rolled it back to one that this one lacks.
    pub(crate) fn revocation(&self) -> Option<String> {
        let (reason, version) =
            (&self.rollback_of(&self.active.checksums.sha256)?.reason, self.active.label());
        Some(format!(
            "version {version} was rolled back, and this instance lacks the previous version; put that or a corrected one \
             into plugins.directory ({reason})"
        ))
    }

    /// Returns the mark of the automatic rollback to the active version, unless someone has accepted it.
    pub(crate) fn unconfirmed_rollback(&self) -> Option<Substitution> {
        let mark = self.substitution.as_ref()?;
        match mark.sha256.is_empty() || mark.sha256 == self.active.checksums.sha256 {
            true => Some(mark.clone()),
            false => mark.for_another_version(),
        }
    }

    /// Returns the previous versions to retain when the artifact `sha256` is activated: the newest `n`
    /// distinct ones, always including the last good version. `deactivation` is recorded for the currently
    /// active version.
    pub(crate) fn previous_after_swap(
        &self,
        sha256: &str,
        n: usize,
        deactivation: Deactivation,
        last_good: Option<&str>,
    ) -> Vec<VersionRecord> {
        let mut seen = HashSet::from([sha256]);
        let outgoing = VersionRecord { deactivation: Some(deactivation), ..self.active.clone() };
        let all = self.revocation().is_none().then_some(&outgoing).into_iter().chain(&self.previous);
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

impl VersionRecord {
    /// Returns the version with a short digest, because two builds can declare the same version.
    pub(crate) fn label(&self) -> String {
        weir_model::build_label(&self.version, &self.checksums.sha256)
    }

    /// Creates the record of a version that is registered now.
    pub(crate) fn new(description: &Description, checksums: Checksums, form: Form, origin: Origin) -> Self {
        Self {
            checksums,
            form,
            origin,
            since: SystemTime::now(),
            version: description.version.clone(),
            kinds: description.kinds.clone(),
            contract: description.contract.clone(),
            signature: None,
            source_digest: None,
            deactivation: None,
        }
    }

    /// Returns the digest of what was uploaded: the source, or else the artifact.
    pub(crate) fn upload_digest(&self) -> &String {
        self.source_digest.as_ref().unwrap_or(&self.checksums.sha256)
    }

    pub(crate) fn is_upload(&self) -> bool {
        matches!(self.origin, Origin::Upload(_))
    }

    pub(crate) fn built_in(description: &Description) -> Self {
        Self::new(description, Checksums::default(), Form::BuiltIn, Origin::BuiltIn)
    }

    pub(crate) fn info(&self) -> PreviousVersion {
        let deactivation = self.deactivation.as_ref();
        PreviousVersion {
            crc32: format!("{:08x}", self.checksums.crc32),
            sha256: self.checksums.sha256.clone(),
            version: self.version.clone(),
            source: self.origin.to_string(),
            since: self.since,
            until: deactivation.map(|deactivation| deactivation.at),
            // Older records have no deactivation reason.
            reason: deactivation.map_or("replaced", |deactivation| &deactivation.reason).to_owned(),
        }
    }
}

impl RollbackRecord {
    pub(crate) fn is_manual(&self) -> bool {
        weir_model::released::is_manual_rollback(&self.reason)
    }

    /// Returns whether this rollback refuses its artifact.
    ///
    /// Another configuration or other limits may correct the artifact, so they end the block. But a plugin file is
    /// registered again without anyone asking for it, and a trial would not find the wrong verdicts for which someone
    /// has rolled it back.
    pub(crate) fn bars(&self, origin: &Origin, config: Option<&Value>, limits: Limits) -> bool {
        let same_limits = self.limits.is_empty() || self.limits == limits.to_string();
        let same_settings = self.has_config(config) && same_limits;
        let is_manual_for_file = self.is_manual() && matches!(origin, Origin::File(_));
        same_settings || is_manual_for_file
    }

    /// Returns whether both record the same event. The same artifact can be rolled back again later.
    pub(crate) fn is_same_rollback(&self, other: &Self) -> bool {
        self.checksums == other.checksums && self.at == other.at
    }

    fn has_config(&self, config: Option<&Value>) -> bool {
        let digest = config_digest(config);
        digest == config_digest(self.config.as_ref()) || self.same_configs.contains(&digest)
    }

    /// Notes that a rollback has replaced one class configuration with another. That is no attempt to correct the artifact,
    /// so it does not end the block of a manual rollback.
    pub(crate) fn extend_to_config(&mut self, from: Option<&Value>, to: Option<&Value>) {
        if self.is_manual() && self.has_config(from) && !self.has_config(to) {
            self.same_configs.insert(0, config_digest(to));
            self.same_configs.truncate(MAX_SAME_CONFIGS);
        }
    }

    /// Returns the warning for a change that activates this artifact again without force.
    pub(crate) fn warning(&self, class: &ClassName, cause: &str) -> String {
        let version = weir_model::build_label(&self.version, &self.checksums.sha256);
        format!(
            "version {version} of {class} was rolled back, and this change activates it again {cause} ({})",
            self.reason
        )
    }

    pub(crate) fn info(&self) -> RolledBackVersion {
        RolledBackVersion {
            crc32: format!("{:08x}", self.checksums.crc32),
            sha256: self.checksums.sha256.clone(),
            version: self.version.clone(),
            reason: self.reason.clone(),
            at: self.at,
        }
    }
}

/// No configuration has the digest of `{}`, because an extension cannot tell them apart.
fn config_digest(config: Option<&Value>) -> String {
    revision("", config)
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
