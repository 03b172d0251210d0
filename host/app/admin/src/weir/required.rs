//! Required bindings in the admin API: what they let a caller read, and their check against schemas.
//!
//! A caller sees originals only if each binding of the topic exempts its role, or is one that it could remove.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::StatusCode;
use weir_filter::{Binding, BindingError, Bindings, Pinned, Policy, Target, Worker, holds_copies};
use weir_inspect::ReplayBatch;
use weir_pipeline::SchemaSource;
use weir_schema::decode::{Format, FormatSpec};
use weir_types::access::Permission;
use weir_types::{ClassName, TopicName, TopicSchemas};

use super::extensions::blocking;
use super::ownership::owner_of;
use super::preview::topics::matching_topics;
use super::recent::{Item, Scan, with_view};
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};

/// Number of a topic's recent messages in which a path is looked for, if its JSON schema lacks it.
const SAMPLED_MESSAGES: usize = 1000;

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
        for tenant in
            BTreeSet::from_iter(policy.restricting().filter_map(|it| it.required.as_ref()?.tenant()))
        {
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
        if policy.depends_on_role() || policy.restricting().any(|it| !it.except_roles.is_empty()) {
            refuse_if_applied(&policy)
        } else {
            Ok(())
        }
    }
}

pub(crate) fn refuse_if_applied(policy: &Policy) -> ApiResult<()> {
    let Some(name) = policy.restricting().find_map(|binding| binding.required.as_ref()) else {
        return Ok(());
    };
    let reason = format!(
        "the required binding {name} applies to the caller, and this request could reveal what it hides; ask an \
         exempt role or the binding's owner"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, reason))
}

/// Returns a table with only one binding and the classes of `state`. The lookup tables that it reads need not exist.
pub(crate) fn own_table(state: &Bindings, binding: Binding) -> Result<Bindings, BindingError> {
    let table = Bindings::with_shadows(Arc::clone(state.shadows()));
    table.restore([binding]).remove(0).map(|()| table)
}

/// Refuses a required binding that contradicts the schemas of its topics. A schema that cannot be read now is no obstacle,
/// because a message that the binding does not fit is withheld anyway.
pub(crate) async fn check_schemas(access: &Access, binding: &Binding) -> ApiResult<()> {
    if binding.required.is_none() {
        return Ok(());
    }
    let admin = &access.admin;
    let (state, own) = (Arc::clone(&admin.bindings), binding.clone());
    // Setting the binding reports why it is invalid.
    let Ok(table) = blocking(admin, move |_| own_table(&state, own)).await? else { return Ok(()) };
    let topics = match &binding.target {
        Target::Topic(topic) => vec![topic.clone()],
        pattern => matching_topics(admin, pattern).await.unwrap_or_default(),
    };
    // A copy need not have the schema of its source.
    let is_source = |topic: &TopicName| topics.len() == 1 || !holds_copies(topic);
    let sources = BTreeSet::from_iter(topics.iter().map(TopicName::base).filter(is_source));
    let sources = Vec::from_iter(sources.into_iter().map(|topic| (topic, admin.backend().schema_source())));
    let load = move |_: &_| {
        let (first, _) = sources.first()?;
        let chain = table.required_chain(first, &table.policy(first, None))?.pin();
        let schemas =
            sources.iter().filter_map(|(topic, source)| Some((topic.clone(), schemas_of(&**source, topic)?)));
        Some((chain, schemas.unzip::<_, _, Vec<_>, Vec<_>>()))
    };
    let Some((chain, (topics, mut schemas))) = blocking(admin, load).await? else { return Ok(()) };
    let check = |schemas: &[TopicSchemas]| {
        let (chain, schemas) = (chain.clone(), schemas.to_vec());
        blocking(admin, move |_| chain.check_schemas(&schemas))
    };
    if check(&schemas).await?.is_ok() {
        return Ok(());
    }
    for (topic, schemas) in topics.iter().zip(&mut schemas).filter(|(_, it)| it.latest.is_json_with_schema())
    {
        schemas.seen = seen_paths(access, topic, &chain).await.unwrap_or_default();
    }
    check(&schemas).await?.map_err(ApiError::invalid)
}

/// Blocks.
fn schemas_of(source: &dyn SchemaSource, topic: &TopicName) -> Option<TopicSchemas> {
    let latest = Format::cached(source.latest(topic).ok()?);
    let versions =
        earlier_formats(source, topic, &latest).unwrap_or_default().into_iter().map(|(_, format)| format);
    Some(TopicSchemas { versions: versions.collect(), ..TopicSchemas::new(topic.as_str(), latest) })
}

/// Returns the formats of a topic's stored versions other than the latest. Blocks.
pub(crate) fn earlier_formats(
    source: &dyn SchemaSource,
    topic: &TopicName,
    latest: &Format,
) -> Result<Vec<(u64, Arc<Format>)>, String> {
    let Some(schema) = &latest.spec().latest else { return Ok(Vec::new()) };
    let format = |writer| Format::cached(FormatSpec { writer: Some(writer), ..latest.spec().clone() });
    let earlier = source.versions(topic)?.into_iter().filter(|(_, other)| other != schema);
    Ok(earlier.map(|(version, writer)| (version, format(writer))).collect())
}

/// Returns the paths of a chain's rules that recent messages have, as far as the caller may see them.
async fn seen_paths(access: &Access, topic: &TopicName, chain: &Pinned) -> ApiResult<BTreeSet<String>> {
    let topics = access.admin.backend().partitions(topic).await?;
    let reader = Reader::new(access).through(chain.versions().iter().map(|filter| &filter.class));
    let (scan, chain) =
        (Scan { topics, count: SAMPLED_MESSAGES, entry: None, reader: Some(reader) }, chain.clone());
    let select = move |worker: &mut Worker, batch: &ReplayBatch| {
        let rows = with_view(batch, chain.reads(), |view| worker.evaluate_steps(&chain, view).len())?;
        let matches = worker.matches();
        let seen = matches.iter().flat_map(|(_, it)| it.iter()).filter(|(_, counts)| counts.matches > 0);
        let seen = Arc::new(Vec::from_iter(seen.map(|(rule, _)| rule.text.clone())));
        Ok((0..).take(rows).map(|row| Item { row, bytes: 0, value: Arc::clone(&seen) }).collect())
    };
    Ok(scan.run(&access.admin, select).await?.take().iter().flat_map(|seen| seen.iter().cloned()).collect())
}
