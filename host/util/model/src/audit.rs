//! The audit log.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A change to an extension, a binding, a configuration or a grant. This is also a stored format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "kebab-case")]
pub struct AuditRecord {
    /// When the change was made, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The authenticated role or RocketMQ access key that made it, if any.
    pub role: Option<String>,
    /// Where it came from: a client's address, a file of the plugin directory, or weir itself.
    pub source: String,
    /// What was done, such as `extension.register` or `grant.revoke`.
    pub action: String,
    /// The class, binding, tenant, namespace or topic that was changed.
    pub target: String,
    /// The tenant that owns the target. Its admins can read the record.
    pub tenant: Option<String>,
    /// The SHA-256 of the artifact, or of the request body that held a binding or configuration.
    pub sha256: Option<String>,
    /// Further facts, such as a version or the granted actions. Never a configuration.
    pub detail: Option<String>,
    /// What identifies a binding that was removed, and so finds its history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<crate::BindingId>,
    /// Fields of a newer server.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}
