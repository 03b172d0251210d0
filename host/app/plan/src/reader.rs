//! What required bindings let a caller read.
//!
//! A caller sees originals only if each binding of the topic exempts its role, or is one that it could remove.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_filter::{Binding, Pinned, Policy};
use weir_types::access::Permission;
use weir_types::{ClassName, TopicName};

use crate::context::Requester;
use crate::error::{ErrorKind, PlanError, PlanResult};
use crate::ownership::owner_of;

/// Who reads stored messages.
#[derive(Clone)]
pub struct Reader {
    /// The caller.
    pub requester: Requester,
    /// A role whose required bindings apply too.
    pub as_role: Option<String>,
    /// Whether a tenant's class gets the messages. The tenant's admins can read its log, regardless of the caller.
    pub is_seen_by_tenant: bool,
}

impl Reader {
    /// Reads as the caller alone.
    pub fn new(requester: Requester) -> Self {
        Self { requester, as_role: None, is_seen_by_tenant: false }
    }

    /// Declares the classes that get the messages.
    #[must_use]
    pub fn through<'a>(self, classes: impl IntoIterator<Item = &'a ClassName>) -> Self {
        Self { is_seen_by_tenant: classes.into_iter().any(|class| class.tenant().is_some()), ..self }
    }

    /// Returns the required bindings of a topic, as they apply to the reader.
    pub async fn policy(&self, topic: &TopicName) -> PlanResult<Policy> {
        let policy = self.requester.policy(topic).await?.applying(|binding| {
            self.as_role.as_ref().is_some_and(|role| !binding.exempts(Some(role)))
                || (self.is_seen_by_tenant && owner_of(&binding.id()).is_none())
        });
        Ok(policy.without_idle_step())
    }

    /// Returns the required bindings through which the reader sees a topic, ready to be called.
    pub async fn chain(&self, topic: &TopicName) -> PlanResult<Option<Pinned>> {
        let policy = self.policy(topic).await?;
        policy.check_readable(topic).map_err(|reason| PlanError::new(ErrorKind::Forbidden, reason))?;
        let Some(chain) = self.requester.instance.bindings.required_chain(topic, &policy) else {
            return Ok(None);
        };
        chain.pin_async().await.map(Some).map_err(PlanError::internal)
    }
}

impl Requester {
    /// Returns the required bindings of a topic, as they apply to what the caller reads through this API.
    pub(crate) async fn policy(&self, topic: &TopicName) -> PlanResult<Policy> {
        self.lift_own(self.instance.bindings.policy_with_copies(topic, self.caller.role.as_deref())).await
    }

    /// Lifts the bindings that the caller could remove.
    pub async fn lift_own(&self, policy: Policy) -> PlanResult<Policy> {
        if !self.may_bind {
            return Ok(policy);
        }
        let mut own = BTreeSet::new();
        let bindings = policy.restricting().chain(policy.restricting_copies());
        for tenant in BTreeSet::from_iter(bindings.filter_map(|it| it.required.as_ref()?.tenant())) {
            own.extend(
                self.has(&Permission::TenantAdmin(tenant.to_owned())).await?.then(|| tenant.to_owned()),
            );
        }
        Ok(policy
            .lifting(|name| self.caller.is_superuser || name.tenant().is_some_and(|it| own.contains(it))))
    }

    /// Refuses a request that could reveal the originals of a topic to a caller who must not see them.
    pub async fn require_originals(&self, topic: &TopicName) -> PlanResult<()> {
        refuse_if_applied(&self.policy(topic).await?)
    }

    /// Returns the refusal of a stored message of this topic that is a copy, unless the caller may see any original.
    pub async fn refusal_of_copies(&self, topic: &TopicName) -> PlanResult<Option<PlanError>> {
        Ok(self.policy(topic).await?.restricting_copies().next().map(|binding| refusal(binding)))
    }

    /// Refuses a request that makes a subscription evaluate for the caller, if that subscription could be exempt.
    pub async fn require_any_subscription(&self, topic: &TopicName) -> PlanResult<()> {
        let policy = self.policy(topic).await?;
        let exempts = |binding: &&Arc<Binding>| !binding.except_roles.is_empty();
        if policy.depends_on_role() || policy.restricting().any(|it| exempts(&it)) {
            refuse_if_applied(&policy)?;
        }
        // Any topic can hold copies, of which an exempt subscription gets the originals.
        policy.restricting_copies().find(exempts).map_or(Ok(()), |binding| Err(refusal(binding)))
    }
}

/// Refuses a request if a required binding applies to its caller.
pub fn refuse_if_applied(policy: &Policy) -> PlanResult<()> {
    policy.restricting().next().map_or(Ok(()), |binding| Err(refusal(binding)))
}

fn refusal(binding: &Binding) -> PlanError {
    let reason = format!(
        "{} applies to the caller, and this request could reveal what it hides; ask an exempt role or the binding's owner",
        binding.id()
    );
    PlanError::new(ErrorKind::Forbidden, reason)
}
