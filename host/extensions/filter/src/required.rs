//! Required bindings: their names, and which of them apply to a role.

pub(crate) mod copies;
pub(crate) mod roles;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_text::ShellCommand;
use weir_types::{ClassName, TopicName};

use self::copies::Sources;
use crate::binding::Binding;

/// The name of a required binding. `NAME` belongs to the superusers, and `NAME@TENANT` to a tenant's admins too.
///
/// Names sort in the order in which their bindings run: those without a tenant first, then alphabetically.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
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

/// Returns whether a tenant's admins can change a required binding.
pub(crate) fn is_of_tenant(binding: &Binding) -> bool {
    binding.required.as_ref().is_some_and(|name| name.tenant().is_some())
}

/// The required bindings that cover a topic, and from which of them one role is exempt.
///
/// Roles with equal policies may share a subscription. A consumer keeps its policy, and is closed if that changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    /// In order, each with whether the role is exempt.
    pub(crate) own: Vec<(Arc<Binding>, bool)>,
    pub(crate) sources: Sources,
}

impl Policy {
    /// Returns the bindings whose steps a chain has, in order. On a topic with copies, one stands for those of each message's
    /// sources. It follows the superusers' bindings, which may leave it nothing to change, and precedes a tenant's classes.
    pub fn applied(&self) -> impl Iterator<Item = &Arc<Binding>> {
        let of_tenants = |wanted: bool| self.own_applied().filter(move |it| is_of_tenant(it) == wanted);
        of_tenants(false).chain(self.sources.have_step.then(|| &*copies::STEP)).chain(of_tenants(true))
    }

    /// Returns the indexes of a binding's steps in a chain with this policy.
    pub(crate) fn steps_of(&self, binding: &Arc<Binding>) -> Option<Range<usize>> {
        let mut first = 0;
        for applied in self.applied() {
            if Arc::ptr_eq(applied, binding) {
                return Some(first..first + binding.filters.len());
            }
            first += applied.filters.len();
        }
        None
    }

    /// Returns the applied bindings of the topic itself.
    pub fn own_applied(&self) -> impl Iterator<Item = &Arc<Binding>> {
        self.own.iter().filter(|(_, is_exempt)| !is_exempt).map(|(binding, _)| binding)
    }

    /// Returns the names of the bindings that apply to every message.
    pub fn names(&self) -> impl Iterator<Item = &RequiredName> {
        self.own_applied().filter_map(|binding| binding.required.as_ref())
    }

    /// Returns the bindings that keep the role from the stored bytes of the topic. Those of a topic with copies include
    /// the other bindings of its tenant. Otherwise one tenant's binding would bar all others from their dead letters.
    pub fn restricting(&self) -> impl Iterator<Item = &Arc<Binding>> {
        self.own_applied().chain(self.restricting_copies().filter(|_| self.sources.restrict_topic))
    }

    /// Returns the other bindings of the topic's tenant, which keep the role from the stored bytes of a copy.
    pub fn restricting_copies(&self) -> impl Iterator<Item = &Arc<Binding>> {
        let near = self.sources.all.iter().filter(|source| source.is_near && !source.is_exempt);
        near.map(|source| &source.binding)
    }

    /// Leaves out the step for copies if it would change none, and the topic is not known to hold any.
    #[must_use]
    pub fn without_idle_step(mut self) -> Self {
        self.sources.have_step &=
            self.sources.restrict_topic || self.sources.all.iter().any(|it| !it.is_exempt);
        self
    }

    /// Returns the names of the bindings from which the role is exempt.
    pub fn exemptions(&self) -> impl Iterator<Item = &RequiredName> {
        self.own
            .iter()
            .filter(|(_, is_exempt)| *is_exempt)
            .filter_map(|(binding, _)| binding.required.as_ref())
    }

    /// Returns all bindings that can apply to a message, each with whether the role is exempt.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&Arc<Binding>, bool)> {
        let sources = self.sources.all.iter().map(|source| (&source.binding, source.is_exempt));
        self.own.iter().map(|(binding, is_exempt)| (binding, *is_exempt)).chain(sources)
    }

    fn update(mut self, is_exempt: impl Fn(&Arc<Binding>, bool) -> bool) -> Self {
        self.own.iter_mut().for_each(|(binding, flag)| *flag = is_exempt(binding, *flag));
        self.sources.all.iter_mut().for_each(|it| it.is_exempt = is_exempt(&it.binding, it.is_exempt));
        self
    }

    /// Lifts the bindings whose names satisfy `is_lifted`.
    #[must_use]
    pub fn lifting(self, is_lifted: impl Fn(&RequiredName) -> bool) -> Self {
        self.update(|binding, is_exempt| is_exempt || binding.required.as_ref().is_some_and(&is_lifted))
    }

    /// Also applies the bindings that satisfy `applies`.
    #[must_use]
    pub fn applying(self, applies: impl Fn(&Binding) -> bool) -> Self {
        self.update(|binding, is_exempt| is_exempt && !applies(binding))
    }

    /// Returns the policy for two roles whose own bindings are the same, and which share one chain. A copy stays as it
    /// is only if both are exempt from its bindings.
    pub fn shared_with(&self, other: &Self) -> Option<Self> {
        let is_exempt =
            |binding: &Arc<Binding>| other.all().any(|(own, is_exempt)| is_exempt && own == binding);
        (self.own == other.own).then(|| self.clone().update(|binding, own| own && is_exempt(binding)))
    }

    /// Returns whether both give a message the same result.
    pub fn has_same_effect(&self, other: &Self) -> bool {
        self.applied().eq(other.applied()) && self.sources == other.sources
    }

    /// Returns whether another role may get other messages, so that a subscription must record whom it serves. The
    /// bindings of a copy never acknowledge it, and so need no record.
    pub fn depends_on_role(&self) -> bool {
        self.own.iter().any(|(binding, _)| !binding.except_roles.is_empty())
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
        let differs = self.own.iter().find(|(binding, is_exempt)| *is_exempt != binding.exempts(owner));
        let Some((binding, is_exempt)) = differs else { return Ok(()) };
        let owner = owner.map_or("clients without a role".to_owned(), |role| format!("the role {role:?}"));
        let (theirs, own) =
            if *is_exempt { ("applies to", "is exempt") } else { ("exempts", "is not exempt") };
        let assign = ShellCommand::new("weir subscription assign")
            .arg(topic.base())
            .option("-s", subscription)
            .option("--role", "ROLE");
        let reason = format!(
            "subscription {subscription} serves {owner}, and {} {theirs} that, but this consumer's role {own}; use \
             another subscription, or have an admin run `{assign}`",
            binding.id()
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
        match self.restricting().next().filter(|_| topic.is_system()) {
            Some(binding) => Err(format!(
                "{topic} holds unchanged messages of a topic under {}, so only exempt roles can read it",
                binding.id()
            )),
            None => Ok(()),
        }
    }
}
