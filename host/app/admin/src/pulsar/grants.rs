//! Pulsar's routes for the grants of namespaces, topics and subscriptions.
//!
//! Source of paths and formats: Pulsar's `Namespaces` and `PersistentTopics`.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_broker::{BrokerError, PolicyScope};
use weir_model::AuditRecord;
use weir_types::access::{Action, GrantScope, Grants};
use weir_types::{NamespaceName, TopicName};

use super::embedded::Embedded;
use super::lookup::{info, require_namespace};
use crate::http::announced::Announced;
use crate::http::errors::ApiResult;
use crate::http::extractors::{NoBody, PathNames, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};

const ACTIONS: &str = "a list of actions such as [\"produce\", \"consume\"]";
const ROLES: &str = "a list of roles";
const MODE: &str = "\"None\" or \"Prefix\"";
const TOPIC_GRANTS: &str = "a list such as [{\"topic\": \"…\", \"role\": \"…\", \"actions\": [\"consume\"]}]";

pub(crate) fn topic_routes() -> Api {
    routes! {
        /// Get the actions of each role; a topic's include those of its namespace.
        GET "/permissions" [TenantAdmin] show;
        /// Replace the actions of a role.
        POST "/permissions/{role}" [TenantAdmin] grant, body::<Vec<Action>>(ACTIONS);
        /// Revoke all actions of a role.
        DELETE "/permissions/{role}" [TenantAdmin] revoke;
    }
}

pub(crate) fn namespace_routes() -> Api {
    topic_routes().merge(routes! {
        /// Get the roles that may use each subscription.
        GET "/permissions/subscription" [TenantAdmin] show_subscriptions;
        /// Replace the roles that may use a subscription.
        POST "/permissions/subscription/{subscription}" [TenantAdmin] restrict, body::<Vec<String>>(ROLES);
        /// Remove a role from those of a subscription.
        DELETE "/permissions/{subscription}/{role}" [TenantAdmin] unlist;
        /// Get whether a subscription's name must start with its consumer's role.
        GET "/subscriptionAuthMode" [TenantAdmin] show_mode;
        /// Set whether a subscription's name must start with its consumer's role.
        POST "/subscriptionAuthMode" [TenantAdmin] set_mode, body::<SubscriptionAuthMode>(MODE);
    })
}

pub(crate) fn bulk_routes() -> Api {
    routes! {
        /// Grant actions on topics.
        POST "/namespaces/grantPermissionsOnTopics" [OwnTenants] grant_many, body::<Vec<TopicGrant>>(TOPIC_GRANTS);
        /// Revoke roles on topics.
        POST "/namespaces/revokePermissionsOnTopics" [OwnTenants] revoke_many, body::<Vec<TopicGrant>>(TOPIC_GRANTS);
    }
}

/// Source: Pulsar's `SubscriptionAuthMode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum SubscriptionAuthMode {
    #[default]
    None,
    Prefix,
}

impl SubscriptionAuthMode {
    pub(crate) fn of(grants: &Grants) -> Self {
        if grants.subscription_prefix { Self::Prefix } else { Self::None }
    }
}

/// Changes the grants of a scope, and records the change if there is one.
pub(crate) async fn change(
    admin: &Embedded,
    scope: GrantScope,
    (action, detail): (&str, String),
    change: impl FnOnce(&mut Grants) + Send + 'static,
) -> ApiResult<StatusCode> {
    let announced = admin.access.announce(action, record(&scope, detail)).await?;
    let changed = admin.broker.change_grants(scope, change).await;
    announced.finish(matches!(changed, Ok(true))).await;
    changed?;
    Ok(StatusCode::NO_CONTENT)
}

/// Runs the deletion of a tenant, namespace or topic, and records the end of its grants if it had any.
pub(crate) async fn delete_with(
    admin: &Embedded,
    scope: GrantScope,
    deletion: impl Future<Output = Result<(), BrokerError>>,
) -> ApiResult<Result<StatusCode, BrokerError>> {
    let announced = match *admin.broker.grants(&scope) == Grants::default() {
        true => Announced::default(),
        false => admin.access.announce("grant.revoke", record(&scope, "all, by deletion".to_owned())).await?,
    };
    let deleted = deletion.await;
    announced.finish(deleted.is_ok()).await;
    Ok(deleted.map(|()| StatusCode::NO_CONTENT))
}

fn record(scope: &GrantScope, detail: String) -> AuditRecord {
    let (target, tenant) = match scope {
        GrantScope::Tenant(tenant) => (tenant.clone(), tenant.clone()),
        GrantScope::Namespace(namespace) => (namespace.to_string(), namespace.tenant().to_owned()),
        GrantScope::Topic(topic) => (topic.to_string(), topic.namespace().tenant().to_owned()),
    };
    AuditRecord { target, tenant: Some(tenant), detail: Some(detail), ..AuditRecord::default() }
}

fn scope_of(scope: PolicyScope) -> GrantScope {
    match scope {
        PolicyScope::Namespace(namespace) => GrantScope::Namespace(namespace),
        PolicyScope::Topic(topic) => GrantScope::Topic(topic.base()),
    }
}

fn of_namespace(admin: &Embedded, namespace: NamespaceName) -> ApiResult<Grants> {
    require_namespace(admin, &namespace)?;
    Ok(Grants::clone(&admin.broker.grants(&GrantScope::Namespace(namespace))))
}

async fn show(admin: Embedded, scope: PolicyScope) -> ApiResult<Json<BTreeMap<String, BTreeSet<Action>>>> {
    let topic = match scope {
        PolicyScope::Namespace(namespace) => return Ok(Json(of_namespace(&admin, namespace)?.actions)),
        PolicyScope::Topic(topic) => info(&admin, &topic.base())?.name,
    };
    let mut actions = of_namespace(&admin, topic.namespace())?.actions;
    for (role, own) in &admin.broker.grants(&GrantScope::Topic(topic)).actions {
        actions.entry(role.clone()).or_default().extend(own);
    }
    Ok(Json(actions))
}

async fn set_actions(
    admin: &Embedded,
    scope: GrantScope,
    role: String,
    actions: BTreeSet<Action>,
) -> ApiResult<StatusCode> {
    let what = ("grant.set", format!("role {role:?}: {}", json!(actions)));
    change(admin, scope, what, move |grants| drop(grants.actions.insert(role, actions))).await
}

async fn remove_role(admin: &Embedded, scope: GrantScope, role: String) -> ApiResult<StatusCode> {
    let what = ("grant.revoke", format!("role {role:?}"));
    change(admin, scope, what, move |grants| drop(grants.actions.remove(&role))).await
}

async fn grant(
    admin: Embedded,
    scope: PolicyScope,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    set_actions(&admin, scope_of(scope), path.role, from_json(&body, ACTIONS)?).await
}

async fn revoke(admin: Embedded, scope: PolicyScope, path: PathNames, _: NoBody) -> ApiResult<StatusCode> {
    remove_role(&admin, scope_of(scope), path.role).await
}

async fn show_subscriptions(
    admin: Embedded,
    namespace: NamespaceName,
) -> ApiResult<Json<BTreeMap<String, BTreeSet<String>>>> {
    Ok(Json(of_namespace(&admin, namespace)?.subscriptions))
}

async fn restrict(
    admin: Embedded,
    namespace: NamespaceName,
    PathNames { subscription, .. }: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let roles: BTreeSet<String> = from_json(&body, ROLES)?;
    let what = ("grant.set", format!("subscription {subscription:?}: {}", json!(roles)));
    let replace = move |grants: &mut Grants| drop(grants.subscriptions.insert(subscription, roles));
    change(&admin, GrantScope::Namespace(namespace), what, replace).await
}

/// As in Pulsar, removing the last role opens the subscription to all roles with `consume`.
async fn unlist(
    admin: Embedded,
    namespace: NamespaceName,
    PathNames { subscription, role, .. }: PathNames,
    _: NoBody,
) -> ApiResult<StatusCode> {
    let what = ("grant.revoke", format!("subscription {subscription:?}: role {role:?}"));
    change(&admin, GrantScope::Namespace(namespace), what, move |grants| {
        if grants
            .subscriptions
            .get_mut(&subscription)
            .is_some_and(|roles| roles.remove(&role) && roles.is_empty())
        {
            grants.subscriptions.remove(&subscription);
        }
    })
    .await
}

async fn show_mode(admin: Embedded, namespace: NamespaceName) -> ApiResult<Json<SubscriptionAuthMode>> {
    Ok(Json(SubscriptionAuthMode::of(&of_namespace(&admin, namespace)?)))
}

async fn set_mode(
    admin: Embedded,
    namespace: NamespaceName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let mode = from_json::<Option<SubscriptionAuthMode>>(&body, MODE)?.unwrap_or_default();
    let what = ("grant.set", format!("subscription auth mode {mode:?}"));
    let set = move |grants: &mut Grants| grants.subscription_prefix = mode == SubscriptionAuthMode::Prefix;
    change(&admin, GrantScope::Namespace(namespace), what, set).await
}

#[derive(Deserialize, JsonSchema)]
struct TopicGrant {
    topic: TopicName,
    role: String,
    #[serde(default)]
    actions: BTreeSet<Action>,
}

/// Parses the body and checks every item, so that a refusal changes nothing.
async fn read_many(admin: &Embedded, body: &[u8]) -> ApiResult<Vec<TopicGrant>> {
    let items: Vec<TopicGrant> = from_json(body, TOPIC_GRANTS)?;
    for TopicGrant { topic, .. } in &items {
        admin.access.require_owner(Some(topic.namespace().tenant())).await?;
        info(admin, &topic.base())?;
    }
    Ok(items)
}

async fn grant_many(admin: Embedded, RequestBody(body): RequestBody) -> ApiResult<StatusCode> {
    for TopicGrant { topic, role, actions } in read_many(&admin, &body).await? {
        set_actions(&admin, GrantScope::Topic(topic.base()), role, actions).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn revoke_many(admin: Embedded, RequestBody(body): RequestBody) -> ApiResult<StatusCode> {
    for TopicGrant { topic, role, .. } in read_many(&admin, &body).await? {
        remove_role(&admin, GrantScope::Topic(topic.base()), role).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
