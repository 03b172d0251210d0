//! Required bindings: their names, and which of them apply to a role.

use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_types::{ClassName, TopicName};

use crate::binding::Binding;

/// The name of a required binding. `NAME` belongs to the superusers, and `NAME@TENANT` to a tenant's admins too.
///
/// Names sort in the order in which their bindings run: those without a tenant first, then alphabetically.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct RequiredName(ClassName);

impl RequiredName {
    /// Returns the tenant that owns the binding.
    pub fn tenant(&self) -> Option<&str> {
        self.0.tenant()
    }
}

impl TryFrom<String> for RequiredName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        ClassName::new(&text).map(Self).map_err(|_invalid| {
            format!(
                "invalid name {text:.80?} for a required binding: expected NAME or NAME@TENANT, with up to {} letters, \
                 digits and ._-$",
                ClassName::MAX_BYTES
            )
        })
    }
}

impl From<RequiredName> for String {
    fn from(name: RequiredName) -> Self {
        name.to_string()
    }
}

impl Ord for RequiredName {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.tenant(), self.0.base()).cmp(&(other.tenant(), other.0.base()))
    }
}

impl PartialOrd for RequiredName {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for RequiredName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The required bindings that cover a topic, and from which of them one role is exempt.
///
/// Roles with equal policies may share a subscription. A consumer keeps its policy, and is closed if that changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy(pub(crate) Vec<(Arc<Binding>, bool)>);

impl Policy {
    /// Returns the bindings that apply, in order.
    pub fn applied(&self) -> impl Iterator<Item = &Arc<Binding>> {
        self.0.iter().filter(|(_, is_exempt)| !is_exempt).map(|(binding, _)| binding)
    }

    /// Returns the names of those bindings.
    pub fn names(&self) -> impl Iterator<Item = &RequiredName> {
        self.applied().filter_map(|binding| binding.required.as_ref())
    }

    /// Returns the names of the bindings from which the role is exempt.
    pub(crate) fn exemptions(&self) -> impl Iterator<Item = &RequiredName> {
        self.0.iter().filter(|(_, is_exempt)| *is_exempt).filter_map(|(binding, _)| binding.required.as_ref())
    }

    /// Lifts the bindings whose names satisfy `is_lifted`.
    #[must_use]
    pub fn lifting(mut self, is_lifted: impl Fn(&RequiredName) -> bool) -> Self {
        for (binding, is_exempt) in &mut self.0 {
            *is_exempt |= binding.required.as_ref().is_some_and(&is_lifted);
        }
        self
    }

    /// Also applies the bindings that satisfy `applies`.
    #[must_use]
    pub fn applying(mut self, applies: impl Fn(&Binding) -> bool) -> Self {
        self.0.iter_mut().for_each(|(binding, is_exempt)| *is_exempt &= !applies(binding));
        self
    }

    /// Returns whether another role may get other messages, so that a subscription must record whom it serves.
    pub fn depends_on_role(&self) -> bool {
        self.0.iter().any(|(binding, _)| !binding.except_roles.is_empty())
    }

    /// Checks that a consumer with this policy may use a subscription that serves `owner`.
    ///
    /// # Errors
    /// Returns the reason if a binding applies to only one of the two.
    pub fn check_shares_with(
        &self,
        owner: Option<&str>,
        topic: &TopicName,
        subscription: &str,
    ) -> Result<(), String> {
        let differs = self.0.iter().find(|(binding, is_exempt)| *is_exempt != binding.exempts(owner));
        let Some((binding, is_exempt)) = differs else { return Ok(()) };
        let owner = owner.map_or("clients without a role".to_owned(), |role| format!("the role {role:?}"));
        let (theirs, own) =
            if *is_exempt { ("applies to", "is exempt") } else { ("exempts", "is not exempt") };
        let reason = format!(
            "subscription {subscription} serves {owner}, and {} {theirs} that, but this consumer's role {own}; use \
             another subscription, or have an admin run `weir subscription assign {} -s {subscription:?} --role ROLE`",
            binding.id(),
            topic.base()
        );
        // Some clients show only the error's code.
        tracing::warn!(%topic, reason, "refused a consumer");
        Err(reason)
    }

    /// Checks that the role may read a topic at all. A gateway's dead letters are originals without a schema.
    ///
    /// # Errors
    /// Returns the reason if it may not.
    pub fn check_readable(&self, topic: &TopicName) -> Result<(), String> {
        match self.applied().next().filter(|_| topic.is_system()) {
            Some(binding) => Err(format!(
                "{topic} holds unchanged messages of a topic under {}, so only exempt roles can read it",
                binding.id()
            )),
            None => Ok(()),
        }
    }
}
