//! Types for declarative management.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Binding, ChangePreview, ManifestTable};

/// The header that gives the length of a manifest in a request. The artifacts follow it, in its order, and then the
/// files of its tables.
pub const MANIFEST_BYTES_HEADER: &str = "X-Weir-Manifest-Bytes";

/// The extensions, tables, bindings and lister that are managed through the API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct Manifest {
    /// Uploaded classes, and the configurations of others.
    pub extensions: Vec<ManifestExtension>,
    /// The bindings.
    pub bindings: Vec<Binding>,
    /// The lister that replaces `listing.class`.
    pub lister: Option<ManifestLister>,
    /// The lookup tables.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<ManifestTable>,
    /// What the server has and the manifest lacks, one kind in each item. Only an export with `all=true` has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

/// A class in a [`Manifest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct ManifestExtension {
    /// The class name.
    pub class: String,
    /// The SHA-256 of its artifact. `None` if the artifact is managed in another way.
    pub sha256: Option<String>,
    /// The length of the artifact in the request. It can be left out if the server has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The evidence of the artifact's signatures.
    pub signature: Option<String>,
    /// The configuration of the class.
    pub config: Option<Value>,
}

/// The choice of a lister, by itself or in a [`Manifest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct ManifestLister {
    /// The class name.
    pub class: String,
    /// The configuration, if it overrides that of the class.
    pub config: Option<Value>,
}

/// The differences between a [`Manifest`] and a server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct Plan {
    /// What applying it changes.
    pub changes: Vec<PlannedChange>,
    /// With this as `expect`, applying makes exactly these changes or none.
    pub revision: String,
    /// What the server has and the manifest lacks. Only pruning removes it.
    pub kept: Vec<String>,
    /// A summary of `preview` by binding. On each topic, the subscription that changes most counts.
    pub verdicts: Vec<VerdictChange>,
    /// The effects on each subscription. Applying computes them only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<ChangePreview>,
    /// Doubts about the files of tables, and in a diff the unreachable instances. They do not prevent a strict apply.
    /// Without a preview, also the rolled-back versions that become active again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// One change of a [`Plan`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct PlannedChange {
    /// `extension`, `config`, `table`, `binding` or `lister`.
    pub kind: String,
    /// The class, or the subscriptions of the binding.
    pub name: String,
    /// What there is now. Null if it is new.
    pub before: Value,
    /// What there will be. Null if it is removed.
    pub after: Value,
}

/// How a [`Plan`] changes the verdicts on the recent messages that one binding covers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct VerdictChange {
    /// The subscriptions of the binding.
    pub name: String,
    /// The messages that were compared.
    pub messages: u64,
    /// Those that would get another verdict.
    pub different: u64,
    /// Those of them that are accepted now.
    pub no_longer_accepted: u64,
    /// Why fewer messages were compared, or none.
    pub note: Option<String>,
}
