//! Identifiers of extensions: class names, scopes, keys, kinds and forms.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NamespaceName;

/// The name of an extension: letters, digits and `._-$`, at most [`ClassName::MAX_BYTES`] long.
///
/// A class that a tenant owns is named `CLASS@TENANT`, so that tenants cannot collide with each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub struct ClassName(Arc<str>);

impl ClassName {
    /// Maximum length of a class name.
    pub const MAX_BYTES: usize = 255;

    /// Validates a class name.
    ///
    /// # Errors
    /// Returns a message if the length or a character is invalid.
    pub fn new(text: &str) -> Result<Self, String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '$');
        if text.is_empty() || text.len() > Self::MAX_BYTES {
            return Err(format!(
                "a class name must have 1 to {} characters, but has {}",
                Self::MAX_BYTES,
                text.len()
            ));
        }
        let (base, tenant) = text.split_once('@').map_or((text, None), |(base, tenant)| (base, Some(tenant)));
        let is_tenant = |name: &str| !name.contains('/') && NamespaceName::new(&format!("{name}/n")).is_ok();
        if base.is_empty() || !tenant.is_none_or(is_tenant) {
            return Err(format!(
                "class name {text:?} is invalid; expected CLASS, or CLASS@TENANT for a tenant's class"
            ));
        }
        match base.chars().find(|c| !is_allowed(*c)) {
            Some(bad) => Err(format!(
                "class name {text:?} contains {bad:?}; only letters, digits and ._-$ are allowed"
            )),
            None => Ok(Self(text.into())),
        }
    }

    /// Returns the tenant that owns the class, or `None` if it is installed for everyone.
    pub fn tenant(&self) -> Option<&str> {
        Some(self.0.split_once('@')?.1)
    }

    /// Returns the name without its tenant. This is the name that the artifact declares.
    pub fn base(&self) -> &str {
        self.0.split_once('@').map_or(&self.0, |(base, _)| base)
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for ClassName {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        Self::new(&text)
    }
}

impl std::fmt::Display for ClassName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The visibility of a registration.
///
/// Its `Debug` output is hashed into the names of stored files, so its variants must not be renamed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    /// Visible to all clients. Registered through the plugin directory, the REST API or the CLI.
    Installed,
    /// Visible only to the RocketMQ group that registered it, on one topic. The value is `topic@group`.
    Group(String),
}

impl Scope {
    /// Returns the scope of a group on a topic. Neither name can contain `@`.
    pub fn of_group(topic: &str, group: &str) -> Self {
        Self::Group(format!("{topic}@{group}"))
    }

    /// Returns `topic@group`, or `None` for the installed scope.
    pub fn group(&self) -> Option<&str> {
        match self {
            Self::Installed => None,
            Self::Group(group) => Some(group),
        }
    }
}

/// The key of a registration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The visibility of the registration.
    pub scope: Scope,
    /// The class name.
    pub class: ClassName,
}

impl Key {
    /// Returns the key of an installed class.
    pub fn installed(class: ClassName) -> Self {
        Self { scope: Scope::Installed, class }
    }

    /// Returns whether the key is in the installed scope.
    pub fn is_installed(&self) -> bool {
        self.scope == Scope::Installed
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.scope.group() {
            None => self.class.fmt(f),
            Some(group) => write!(f, "{} of {group}", self.class),
        }
    }
}

/// The function that an extension provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Evaluates messages.
    Filter,
    /// Selects the topics in a listing.
    Lister,
    /// Changes messages.
    Transform,
}

impl Kind {
    /// Returns the display name: `filter`, `lister` or `transform`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Filter => "filter",
            Self::Lister => "lister",
            Self::Transform => "transform",
        }
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The form of an extension's artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Form {
    /// A trusted shared library, loaded only from the plugin directory.
    Native,
    /// A sandboxed WebAssembly component.
    Component,
    /// The name of an installed extension, which a group can register instead of its own artifact.
    Reference,
    /// Built into weir.
    BuiltIn,
}

impl Form {
    /// Returns the display name: `native`, `component`, `reference` or `built-in`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Component => "component",
            Self::Reference => "reference",
            Self::BuiltIn => "built-in",
        }
    }
}
