//! Types for bindings.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A binding, which attaches a chain of filters to subscriptions. Exactly one of `topic`, `pattern` and
/// `group` is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub struct Binding {
    /// A single topic, by its base name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// A pattern that selects all matching topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<String>,
    /// A RocketMQ topic and consumer group, as `topic@group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The subscription. `None` selects all subscriptions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    /// The filters, in evaluation order.
    pub filters: Vec<Filter>,
    /// The failure policy for messages on which a filter fails: `deliver`, `withhold`, `discard` or `pause`.
    /// `None` selects the server's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<String>,
    /// Where the binding was defined: `file` or `rest`. Set only in responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Whether the binding of a RocketMQ group also applies after a consumer's own expression or class.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_consumers: bool,
    /// The name of a required binding, which applies to every subscription in addition to all other bindings. Only
    /// superusers can change `NAME`, and the admins of a tenant can change `NAME@TENANT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<String>,
    /// The roles to which a required binding does not apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_roles: Vec<String>,
    /// Patterns of further topics that hold copies of a required binding's messages. It changes the copies there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies_in: Vec<String>,
    /// Patterns of topics that hold no such copies, so that a message is delivered there whatever source it claims.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub no_copies_in: Vec<String>,
    /// Which value its filters mean, if `weir.Redact` changes one that they read: `original` or `output`. Without it,
    /// such a filter does not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sees: Option<String>,
    /// Identifies the content, for a change that must not overwrite another. Set only in the list of bindings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
}

/// What identifies a binding: the name of a required one, or else its target and subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BindingId {
    /// A single topic.
    pub topic: Option<String>,
    /// A pattern of topics.
    pub pattern: Option<String>,
    /// A RocketMQ `topic@group`.
    pub group: Option<String>,
    /// The subscription, unless the binding is for all.
    pub subscription: Option<String>,
    /// The name of a required binding.
    pub required: Option<String>,
}

impl Binding {
    /// Returns what identifies it.
    pub fn id(&self) -> BindingId {
        let Self { topic, pattern, group, subscription, required, .. } = self.clone();
        match required {
            Some(_) => BindingId { required, ..BindingId::default() },
            None => BindingId { topic, pattern, group, subscription, required },
        }
    }
}

/// Changes of bindings, of which a preview takes up to 16.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BindingEdits {
    /// The bindings to set.
    pub bindings: Vec<Binding>,
    /// The bindings to remove.
    pub remove: Vec<BindingId>,
}

/// A filter in a binding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Filter {
    /// A class name. The filter uses the class's configuration.
    Class(String),
    /// A class with a configuration specific to this binding.
    Configured {
        /// The class name.
        class: String,
        /// The configuration for this binding.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        config: Option<Value>,
    },
}

impl Filter {
    /// Returns the class name.
    pub fn class(&self) -> &str {
        match self {
            Self::Class(class) | Self::Configured { class, .. } => class,
        }
    }
}
