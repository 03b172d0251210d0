//! Types for extensions: status, registration, rollback and logs.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Whether an extension can be called: the field `status` of an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ExtensionStatus {
    /// It can be called.
    Active,
    /// It requires a configuration, and its class has none.
    Unconfigured,
    /// It rejects the configuration of its class.
    Misconfigured,
    /// Its artifact could not be loaded.
    NotLoaded,
    /// It refers to an extension that cannot be called.
    Waiting,
    /// It is a native library that has crashed the server, and is no longer called.
    Failed,
}

impl ExtensionStatus {
    /// Returns the words with which [`Extension::state`] begins.
    pub fn words(self) -> &'static str {
        match self {
            Self::Active => "in-force",
            Self::Unconfigured => "waits for a configuration",
            Self::Misconfigured => "rejects its configuration",
            Self::NotLoaded => "not loaded",
            Self::Waiting => "waits",
            Self::Failed => "failed",
        }
    }
}

/// Names one build of an extension by its declared version and the first eight digits of its SHA-256:
/// `1.2.0+3fa9c1d2`. A part that is empty, such as the digest of a built-in, is left out.
pub fn build_label(version: &str, sha256: &str) -> String {
    let separator = if version.is_empty() || sha256.is_empty() { "" } else { "+" };
    format!("{version}{separator}{sha256:.8}")
}

/// An extension, as returned by `GET /weir/v1/extensions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct Extension {
    /// The class name.
    pub class: String,
    /// The RocketMQ consumer group that registered the extension for its own use, as `topic@group`. `None` if
    /// the extension is global.
    pub scope: Option<String>,
    /// The interfaces that it implements: `filter`, `lister`.
    pub kinds: Vec<String>,
    /// `native`, `component`, `built-in`, or `reference` for a reference to an installed extension.
    pub form: String,
    /// The CRC32 of the artifact, as eight hex digits. Empty for a built-in.
    pub crc32: String,
    /// The SHA-256 of the artifact, in hex. Empty for a built-in.
    pub sha256: String,
    /// The version that the extension declares.
    pub version: String,
    /// The file or address that the artifact came from.
    pub source: String,
    /// The status as a sentence: `in-force`, or the reason why the extension cannot be called.
    pub state: String,
    /// The activation time, in milliseconds since the Unix epoch.
    pub since: u64,
    /// The error from the most recently rejected artifact or configuration of this class.
    pub last_error: Option<String>,
    /// The time of `last_error`, in milliseconds since the Unix epoch.
    pub last_error_at: Option<u64>,
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

impl Extension {
    /// Returns the status, or `None` if it is newer than this crate.
    pub fn status(&self) -> Option<ExtensionStatus> {
        ExtensionStatus::deserialize(self.other.get("status")?).ok()
    }

    /// Returns whether the extension can be called.
    pub fn is_active(&self) -> bool {
        self.status() == Some(ExtensionStatus::Active)
    }

    /// Returns the state for people, with "active" in place of the value in JSON.
    pub fn state_text(&self) -> String {
        let rest = self.state.strip_prefix(ExtensionStatus::Active.words());
        rest.map_or_else(|| self.state.clone(), |rest| format!("active{rest}"))
    }

    /// Returns whether the extension is registered but requires a configuration that has not been set.
    pub fn is_unconfigured(&self) -> bool {
        self.status() == Some(ExtensionStatus::Unconfigured)
    }
}

/// A line of an extension's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct LogLine {
    /// The sequence number among the lines of its class.
    pub number: u64,
    /// The time, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The class that logged the line.
    pub class: String,
    /// The version of the class.
    pub version: String,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: String,
    /// The topic and subscription whose messages the extension was evaluating, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// The text, with control characters escaped.
    pub text: String,
    /// The SHA-256 of the artifact, in hex. Empty for a line from weir itself.
    pub sha256: String,
}

/// The result of a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Registered {
    /// The class name under which the artifact is registered.
    pub class: String,
    /// The CRC32 of the artifact, as eight hex digits.
    pub crc32: String,
    /// The SHA-256 of the artifact, in hex.
    pub sha256: String,
    /// Whether an identical artifact was already active.
    pub unchanged: bool,
    /// Whether it replaced an earlier version.
    pub replaced: bool,
    /// Whether a configuration was sent with it and is now active.
    pub configured: bool,
    /// Whether that differs from the configuration that the class had.
    pub reconfigured: bool,
    /// Whether it was registered as a candidate, leaving the active version unchanged.
    pub candidate: bool,
}

/// The result of a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct RolledBack {
    /// The class name.
    pub class: String,
    /// The SHA-256 of the version that is now active, in hex.
    pub sha256: String,
    /// The declared version of the artifact that is now active.
    pub version: String,
    /// The SHA-256 of the version that was rolled back, in hex.
    pub from_sha256: String,
    /// The declared version of the artifact that was rolled back.
    pub from_version: String,
    /// Whether the previous version's configuration was restored with it.
    pub configuration_too: bool,
    /// After a rollback of the configuration alone, the one that is now active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_config: Option<RestoredConfig>,
}

/// A class configuration after its rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct RestoredConfig {
    /// The configuration, which is `{}` if the class has none.
    pub config: Value,
    /// Its SHA-256 in hex, which names it in a rollback.
    pub sha256: String,
}

/// A file in the plugin directory that is not active.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct RefusedFile {
    /// The file's path.
    pub path: String,
    /// The reason why it is not active.
    pub reason: String,
    /// The time since which it has been in this state, in milliseconds since the Unix epoch.
    pub since: u64,
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A class that is referenced but not registered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct MissingClass {
    /// The class name.
    pub class: String,
    /// A description of what references the class, and of the consequence.
    pub reason: String,
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}
