//! Admin routes for bindings, which attach filters to topics and subscriptions.

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_filter::{Binding, FilterRef, OnFailure, Origin, Target};
use weir_model::AuditRecord;
use weir_types::{ClassName, Form, TopicName};

use super::access::Access;
use super::errors::{ApiError, ApiResult};
use super::extractors::{NoBody, QueryParams, RequestBody, from_json};
use super::ownership::{check_quota, check_use, tenant_of};
use super::route_builder::{Api, get};
use super::{Admin, audit};

pub(super) fn routes() -> Api {
    let methods = get(list, "List bindings")
        .put(put, "Create or replace a binding")
        .body::<BindingRequest>(
            "a binding: {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}",
        )
        .delete(remove, "Delete a binding");
    Api::new().route("/bindings", methods)
}

/// Query parameters that identify a binding.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct BindingSelector {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct BindingRequest {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
    #[schemars(with = "Vec<weir_model::Filter>")]
    filters: Vec<FilterRef>,
    #[serde(default)]
    on_failure: OnFailure,
    /// Whether the binding of a RocketMQ group also applies after a consumer's own expression or class.
    #[serde(default)]
    all_consumers: bool,
}

async fn list(access: Access) -> ApiResult<Json<Vec<Binding>>> {
    let mut bindings = visible(&access).await?;
    if !access.sees_configs {
        bindings.iter_mut().flat_map(|binding| &mut binding.filters).for_each(|filter| filter.config = None);
    }
    Ok(Json(bindings))
}

/// Returns the bindings of the caller's tenants.
pub(super) async fn visible(access: &Access) -> ApiResult<Vec<Binding>> {
    access.own(access.admin.bindings.list(), |binding| tenant_of(&binding.target)).await
}

/// Checks that the caller may change the bindings of a target, and returns its tenant.
async fn require_owner(access: &Access, target: &Target) -> ApiResult<Option<String>> {
    let tenant = tenant_of(target);
    access.require_owner(tenant.as_deref()).await.map_err(|error| match (target, &tenant) {
        (Target::Pattern(_), None) => {
            let reason = format!("{}, unless the pattern starts with the literal text TENANT/", error.reason);
            ApiError { reason, ..error }
        }
        _ => error,
    })?;
    Ok(tenant)
}

/// Checks that the caller may set a binding.
pub(super) async fn check(access: &Access, binding: &Binding) -> ApiResult<()> {
    let tenant = require_owner(access, &binding.target).await?;
    binding.filters.iter().try_for_each(|filter| check_use(&filter.class, tenant.as_deref()))?;
    if access.caller.is_superuser {
        return Ok(());
    }
    let mut own = access.admin.bindings.list();
    own.retain(|it| (&it.target, &it.subscription) != (&binding.target, &binding.subscription));
    own.retain(|it| tenant_of(&it.target) == tenant);
    own.push(binding.clone());
    let is_built_in = |class: &ClassName| {
        access.admin.extensions.info(class).is_some_and(|info| info.summary.form == Form::BuiltIn.as_str())
    };
    check_quota(&own, is_built_in)
}

/// Returns the audit record of a binding. `classes` is empty if it was removed.
pub(super) fn record((target, subscription): (&Target, Option<&str>), classes: &[ClassName]) -> AuditRecord {
    let subscription =
        subscription.map_or("all subscriptions".to_owned(), |name| format!("subscription {name:?}"));
    let parts = [subscription].into_iter().chain(classes.iter().map(ToString::to_string));
    let name = match target {
        Target::Topic(topic) => topic.as_str(),
        Target::Pattern(text) | Target::Group(text) => text,
    };
    let detail = Some(parts.collect::<Vec<_>>().join(", "));
    AuditRecord { target: name.to_owned(), tenant: tenant_of(target), detail, ..AuditRecord::default() }
}

/// Parses a binding, and checks that the caller may set it.
pub(super) async fn read(access: &Access, body: &[u8]) -> ApiResult<Binding> {
    let expected = "a binding such as {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}";
    let request: BindingRequest = from_json(body, expected)?;
    let binding = Binding {
        target: target(request.topic, request.pattern, request.group)?,
        subscription: request.subscription,
        filters: request.filters,
        on_failure: request.on_failure,
        all_consumers: request.all_consumers,
        origin: Origin::Rest,
    };
    check(access, &binding).await?;
    Ok(binding)
}

/// Creates a binding, or replaces the one with the same target and subscription. The binding is active and
/// persisted before the response is sent.
async fn put(access: Access, RequestBody(body): RequestBody) -> ApiResult<StatusCode> {
    let binding = read(&access, &body).await?;
    let classes: Vec<ClassName> = binding.filters.iter().map(|filter| filter.class.clone()).collect();
    let key = (&binding.target, binding.subscription.as_deref());
    let record = AuditRecord { sha256: audit::digest(&body), ..record(key, &classes) };
    put_binding(&access.admin, binding).await?;
    access.audit("binding.set", record).await;
    Ok(StatusCode::NO_CONTENT)
}

/// Sets a binding that the caller may set.
pub(super) async fn put_binding(admin: &Admin, binding: Binding) -> ApiResult<()> {
    admin.choices.put_binding(binding, admin.backend().known_topics()).await
}

async fn remove(
    access: Access,
    QueryParams(selector): QueryParams<BindingSelector>,
    _: NoBody,
) -> ApiResult<StatusCode> {
    let target = target(selector.topic, selector.pattern, selector.group)?;
    let key = (&target, selector.subscription.as_deref());
    require_owner(&access, &target).await?;
    if !access.admin.choices.remove_binding(target.clone(), selector.subscription.clone()).await? {
        return Err(ApiError::not_found(format!("no such binding for {target}")));
    }
    access.audit("binding.remove", record(key, &[])).await;
    Ok(StatusCode::NO_CONTENT)
}

fn target(topic: Option<TopicName>, pattern: Option<String>, group: Option<String>) -> ApiResult<Target> {
    match (topic, pattern, group) {
        (Some(topic), None, None) => Ok(Target::Topic(topic)),
        (None, Some(pattern), None) => Ok(Target::Pattern(pattern)),
        (None, None, Some(group)) => Ok(Target::Group(group)),
        (None, None, None) => Err(ApiError::bad_request("one of topic, pattern or group is required")),
        _ => Err(ApiError::bad_request("only one of topic, pattern and group may be specified")),
    }
}
