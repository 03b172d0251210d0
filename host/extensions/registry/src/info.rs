//! Registry status types for the CLI and the REST API.

use std::path::PathBuf;
use std::time::SystemTime;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value, json};
use weir_model::{Extension, ExtensionStatus, RefusedFile, timestamp};
use weir_runtime::Grant;
use weir_text::Reason;
use weir_types::{ClassName, Form, Key, Kind, millis};

use crate::reference::Reference;
use crate::stats::CallStats;

/// Status of a registered extension: the summary that clients know, and further details.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct ExtensionInfo {
    /// The registry key.
    #[serde(skip)]
    pub key: Key,
    /// The class, artifact and state.
    #[serde(flatten)]
    pub summary: Extension,
    /// The last error of the summary, with its remedies.
    #[serde(skip)]
    pub last_error: Option<Reason>,
    /// Whether it can be called.
    pub status: ExtensionStatus,
    /// For a reference, the installed extension that evaluates the messages.
    pub refers_to: Option<ClassName>,
    /// Size of the artifact in bytes. Zero for a built-in.
    pub size: u64,
    /// The contract version that the artifact was built against.
    pub contract: String,
    /// The running code: `winch` or `cranelift` for a component, `native`, or `built-in`. Empty if the
    /// artifact is not loaded.
    pub code: String,
    /// Progress of the tier-up from Winch to Cranelift, or the reason why it will not happen.
    pub code_note: Option<String>,
    /// The class configuration, used by bindings without their own. It is active unless `state` reports that
    /// it was rejected. If it is absent, the extension receives `{}`.
    pub config: Option<Value>,
    /// The source of `config`: `file` for the configuration file, or `rest` for an upload or REST call.
    pub config_set_by: Option<String>,
    /// Names of the message fields that the extension reads with `config`. Empty if it rejects that
    /// configuration.
    pub reads: Vec<String>,
    /// Additional capabilities granted in the extension's section of the configuration file.
    #[schemars(with = "Vec<String>")]
    pub grants: Vec<Grant>,
    /// Time limit per message, in microseconds. `None` for a built-in.
    pub deadline_micros: Option<u64>,
    /// Memory limit per instance, in bytes. `None` unless the extension is a component.
    pub memory_limit: Option<usize>,
    /// Number of retained previous versions.
    #[serde(rename = "versions-kept")]
    pub previous_count: usize,
    /// The retained previous versions, newest first.
    #[serde(rename = "kept")]
    pub previous: Vec<PreviousVersion>,
    /// Progress of the trial, if one is running.
    pub trial: Option<TrialInfo>,
    /// The candidate in shadow mode, if any.
    pub candidate: Option<CandidateInfo>,
    /// Rolled-back versions, most recent first. Their artifacts are refused without force or other settings.
    #[serde(rename = "taken-back")]
    pub rolled_back: Vec<RolledBackVersion>,
    /// What an automatic rollback has restored, until someone accepts it. Subscriptions that may never have run with it pause.
    pub unaccepted_rollback: Option<Substitute>,
    /// What its owner should know although it has loaded, such as imports that trap when they are called.
    pub notes: Vec<String>,
    /// Call statistics since startup for all artifacts with this class and version, or for this group and artifact.
    pub counts: CallStats,
}

/// What an automatic rollback has restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Substitute {
    /// The active version, perhaps with its configuration.
    Version,
    /// Only the class configuration.
    Configuration,
}

/// A previously active version that is retained for rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct PreviousVersion {
    /// CRC32 of the artifact, as eight hex digits.
    pub crc32: String,
    /// SHA-256 of the artifact, in lower-case hex.
    pub sha256: String,
    /// The version that the artifact declares.
    pub version: String,
    /// The file or address that the artifact came from.
    pub source: String,
    /// Activation time, in milliseconds since the Unix epoch.
    #[serde(with = "millis")]
    #[schemars(with = "u64")]
    pub since: SystemTime,
    /// Deactivation time, in milliseconds since the Unix epoch.
    #[serde(with = "millis::option")]
    #[schemars(with = "Option<u64>")]
    pub until: Option<SystemTime>,
    /// The reason for the deactivation.
    pub reason: String,
}

/// Progress of a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct TrialInfo {
    /// Messages counted so far: those with a verdict, plus `failed`.
    #[serde(rename = "judged")]
    pub evaluated: u64,
    /// Messages on which this version failed and the last good version did not.
    #[serde(rename = "broke")]
    pub failed: u64,
    /// Number of messages after which the trial is passed.
    pub messages: u64,
    /// Whether the class configuration is on trial. The last good version is then the same artifact with the
    /// previous configuration.
    #[serde(rename = "of-configuration")]
    pub is_config_trial: bool,
    /// The version that the last good artifact declares.
    pub last_good: String,
    /// SHA-256 of the last good version.
    pub last_good_sha256: String,
}

/// Status of a candidate in shadow mode.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct CandidateInfo {
    /// The version that the artifact declares.
    pub version: String,
    /// CRC32 of the artifact, as eight hex digits.
    pub crc32: String,
    /// SHA-256 of the artifact, in lower-case hex.
    pub sha256: String,
    /// The artifact form.
    pub form: Form,
    /// Size of the artifact in bytes.
    pub size: u64,
    /// The address that the artifact came from.
    pub source: String,
    /// Upload time, in milliseconds since the Unix epoch.
    #[serde(with = "millis")]
    #[schemars(with = "u64")]
    pub since: SystemTime,
    /// `judging` while the candidate runs, otherwise `stopped: …` or `not loaded: …`.
    pub state: String,
    /// The configuration uploaded with the candidate.
    pub config: Option<Value>,
}

/// A version that was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct RolledBackVersion {
    /// CRC32 of the artifact, as eight hex digits.
    pub crc32: String,
    /// SHA-256 of the artifact, in lower-case hex.
    pub sha256: String,
    /// The version that the artifact declares.
    pub version: String,
    /// The reason for the rollback.
    pub reason: String,
    /// Time of the rollback, in milliseconds since the Unix epoch.
    #[serde(with = "millis")]
    #[schemars(with = "u64")]
    pub at: SystemTime,
}

/// An inactive file in the plugin directory, with the reason. The registry compares its exact path and time;
/// its JSON is a [`RefusedFile`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(into = "RefusedFile")]
#[schemars(!into, rename = "RefusedFile")]
pub struct RejectedFile {
    /// Path of the file.
    pub path: PathBuf,
    /// The class that the file declares, if that could be read.
    pub class: Option<ClassName>,
    /// The reason why the file is inactive.
    #[schemars(with = "String")]
    pub reason: Reason,
    /// When the file became inactive.
    #[schemars(with = "u64")]
    pub since: SystemTime,
}

impl From<RejectedFile> for RefusedFile {
    fn from(RejectedFile { path, class, reason, since }: RejectedFile) -> Self {
        let other = Map::from_iter([("class".to_owned(), json!(class))]);
        Self { path: path.display().to_string(), reason: reason.to_string(), since: timestamp(since), other }
    }
}

/// Metadata of an artifact that was loaded without being registered.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Inspection {
    /// The class that the artifact declares.
    pub class: ClassName,
    /// The extension kinds that it implements.
    pub kinds: Vec<Kind>,
    /// The artifact form.
    pub form: Form,
    /// The version that the artifact declares.
    pub version: String,
    /// The contract version that the artifact was built against.
    pub contract: String,
    /// CRC32 of the artifact, as eight hex digits.
    pub crc32: String,
    /// SHA-256 of the artifact, in lower-case hex.
    pub sha256: String,
    /// Size of the artifact in bytes.
    pub size: u64,
    /// JSON Schema of the configuration.
    pub schema: Value,
    /// Names of the message fields that the extension reads when unconfigured. `None` if it requires a
    /// configuration.
    pub reads: Option<Vec<String>>,
    /// The extension's error message if it requires a configuration.
    pub reads_note: Option<String>,
}

/// The active registration of a group on a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRegistration {
    /// The registry key.
    pub key: Key,
    /// The target, if the registration is a reference.
    pub refers_to: Option<Reference>,
    /// SHA-256 of the artifact, or of its source if weir has built it, in lower-case hex.
    pub sha256: String,
    /// Activation time.
    pub since: SystemTime,
    /// Digests of the retained previous versions, newest first.
    pub previous_digests: Vec<String>,
}

/// The configuration of a class.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClassConfig {
    /// The configuration value.
    pub config: Value,
    /// Whether the configuration file sets it. If so, it cannot be changed at run time.
    pub set_by_file: bool,
}
