//! Required bindings in the admin API: what they let a caller read, and their check against schemas.
//!
//! A caller sees originals only if each binding of the topic exempts its role, or is one that it could remove.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::StatusCode;
use weir_filter::{Binding, BindingError, Bindings, Pinned, Policy, Target};
use weir_schema::decode::Format;
use weir_types::access::Permission;
use weir_types::{ClassName, TopicName};

use super::extensions::blocking;
use super::ownership::owner_of;
use super::preview::topics::matching_topics;
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};

/// Who reads stored messages.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(crate) access: Access,
    /// A role whose required bindings apply too.
    pub(crate) as_role: Option<String>,
    /// Whether a tenant's class gets the messages. The tenant's admins can read its log, regardless of the caller.
    pub(crate) is_seen_by_tenant: bool,
}

impl Reader {
    pub(crate) fn new(access: &Access) -> Self {
        Self { access: access.clone(), as_role: None, is_seen_by_tenant: false }
    }

    /// Declares the classes that get the messages.
    pub(crate) fn through<'a>(self, classes: impl IntoIterator<Item = &'a ClassName>) -> Self {
        Self { is_seen_by_tenant: classes.into_iter().any(|class| class.tenant().is_some()), ..self }
    }

    pub(crate) async fn policy(&self, topic: &TopicName) -> ApiResult<Policy> {
        let own = self.access.policy(topic).await?;
        Ok(own.applying(|binding| {
            self.as_role.as_ref().is_some_and(|role| !binding.exempts(Some(role)))
                || (self.is_seen_by_tenant && owner_of(&binding.id()).is_none())
        }))
    }

    /// Returns the required bindings through which the reader sees a topic, ready to be called.
    pub(crate) async fn chain(&self, topic: &TopicName) -> ApiResult<Option<Pinned>> {
        let policy = self.policy(topic).await?;
        policy.check_readable(topic).map_err(|reason| ApiError::new(StatusCode::FORBIDDEN, reason))?;
        let Some(chain) = self.access.admin.bindings.required_chain(topic, &policy) else { return Ok(None) };
        chain.pin_async().await.map(Some).map_err(ApiError::internal)
    }
}

impl Access {
    /// Returns the required bindings of a topic, as they apply to what the caller reads through this API.
    pub(crate) async fn policy(&self, topic: &TopicName) -> ApiResult<Policy> {
        self.lift_own(self.admin.bindings.policy(topic, self.caller.role.as_deref())).await
    }

    /// Lifts the bindings that the caller could remove.
    pub(crate) async fn lift_own(&self, policy: Policy) -> ApiResult<Policy> {
        if !self.may_bind {
            return Ok(policy);
        }
        let mut own = BTreeSet::new();
        for tenant in BTreeSet::from_iter(policy.names().filter_map(|name| name.tenant())) {
            own.extend(
                self.has(&Permission::TenantAdmin(tenant.to_owned())).await?.then(|| tenant.to_owned()),
            );
        }
        Ok(policy
            .lifting(|name| self.caller.is_superuser || name.tenant().is_some_and(|it| own.contains(it))))
    }

    /// Refuses a request that could reveal the originals of a topic to a caller who must not see them.
    pub(crate) async fn require_originals(&self, topic: &TopicName) -> ApiResult<()> {
        refuse_if_applied(&self.policy(topic).await?)
    }

    /// Refuses a request that makes a subscription evaluate for the caller, if that subscription could be exempt.
    pub(crate) async fn require_any_subscription(&self, topic: &TopicName) -> ApiResult<()> {
        let policy = self.policy(topic).await?;
        if policy.depends_on_role() { refuse_if_applied(&policy) } else { Ok(()) }
    }
}

pub(crate) fn refuse_if_applied(policy: &Policy) -> ApiResult<()> {
    let Some(name) = policy.names().next() else { return Ok(()) };
    let reason = format!(
        "the required binding {name} applies to the caller, and this request could reveal what it hides; ask an \
         exempt role or the binding's owner"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, reason))
}

/// Validates a binding, and returns a table with only that and the classes of `state`. Blocks.
pub(crate) fn own_table(state: &Bindings, binding: Binding) -> Result<Bindings, BindingError> {
    let table = Bindings::with_shadows(Arc::clone(state.shadows()));
    table.put(binding, []).map(|()| table)
}

/// Refuses a required binding that contradicts the latest schemas of its topics. A schema that cannot be read now is no
/// obstacle, because a message that the binding does not fit is withheld anyway.
pub(crate) async fn check_schemas(admin: &Shared, binding: &Binding) -> ApiResult<()> {
    if binding.required.is_none() {
        return Ok(());
    }
    let (state, own) = (Arc::clone(&admin.bindings), binding.clone());
    // Setting the binding reports why it is invalid.
    let Ok(table) = blocking(admin, move |_| own_table(&state, own)).await? else { return Ok(()) };
    let topics = match &binding.target {
        Target::Topic(topic) => vec![topic.clone()],
        pattern => matching_topics(admin, pattern).await.unwrap_or_default(),
    };
    // A copy need not have the schema of its source.
    let is_source = |topic: &TopicName| {
        topics.len() == 1 || !["-RETRY", "-DLQ"].iter().any(|it| topic.local().ends_with(it))
    };
    let sources = BTreeSet::from_iter(topics.iter().map(TopicName::base).filter(is_source));
    let sources = Vec::from_iter(sources.into_iter().map(|topic| (topic, admin.backend().schema_source())));
    let check = move |_: &_| {
        let chain =
            sources.first().and_then(|(topic, _)| table.required_chain(topic, &table.policy(topic, None)));
        let formats = sources
            .iter()
            .filter_map(|(topic, source)| Some((topic, Format::cached(source.latest(topic).ok()?))));
        let formats = Vec::from_iter(formats);
        let named = Vec::from_iter(formats.iter().map(|(topic, format)| (topic.as_str(), &**format)));
        chain.map_or(Ok(()), |chain| chain.pin().check_schemas(&named))
    };
    blocking(admin, check).await?.map_err(ApiError::invalid)
}
