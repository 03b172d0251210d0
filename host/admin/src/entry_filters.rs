//! Pulsar's entry filter routes. They bind weir filters, by class name, to every subscription of a topic or
//! namespace.

use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::{PolicyScope, namespace_target};
use weir_filter::{Binding, FilterRef, OnFailure, Origin, Target};
use weir_model::AuditRecord;
use weir_types::{ClassName, TopicName};

use super::access::Access;
use super::errors::ApiResult;
use super::extractors::{NoBody, QueryParams, RequestBody, from_json};
use super::lookup::{info, require_namespace};
use super::policies::OptionalJson;
use super::route_builder::{Api, get};
use super::{Admin, Shared, audit, bindings};

const BODY: &str = "{\"entryFilterNames\": \"class,class\"}";

pub(super) fn topic_routes() -> Api {
    let methods = get(get_for_topic, "Get the entry filters of a topic")
        .post(set, "Set the entry filters of a topic")
        .body::<EntryFilters>(BODY)
        .delete(remove, "Remove the entry filters of a topic");
    Api::new().route("/entryFilters", methods)
}

pub(super) fn namespace_routes() -> Api {
    let methods = get(get_for_namespace, "Get the entry filters of a namespace")
        .post(set, "Set the entry filters of a namespace")
        .body::<EntryFilters>(BODY)
        .delete(remove, "Remove the entry filters of a namespace");
    Api::new().route("/entryFilters", methods)
}

/// Source: Pulsar's `EntryFilters`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EntryFilters {
    /// Comma-separated class names.
    #[serde(default)]
    entry_filter_names: Option<String>,
}

/// Parameters that Pulsar's admin clients send with policy requests. `authoritative` only matters between
/// brokers, and `isGlobal=true` is rejected on all routes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RoutingParams {
    #[serde(rename = "authoritative")]
    #[schemars(skip)]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    #[schemars(skip)]
    _is_global: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GetParams {
    #[serde(rename = "authoritative")]
    #[schemars(skip)]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    #[schemars(skip)]
    _is_global: Option<String>,
    /// Whether to return the effective policy, including an inherited one.
    #[serde(default)]
    applied: bool,
}

/// Builds the response. As in Pulsar, an unset policy has no body.
fn to_response(classes: Option<Vec<ClassName>>) -> OptionalJson<EntryFilters> {
    OptionalJson(classes.map(|classes| {
        let names: Vec<&str> = classes.iter().map(ClassName::as_str).collect();
        EntryFilters { entry_filter_names: Some(names.join(",")) }
    }))
}

/// Returns the binding target of a namespace or topic, which must exist.
fn target(admin: &Admin, scope: &PolicyScope) -> ApiResult<Target> {
    match scope {
        PolicyScope::Topic(name) => info(admin, &name.base()).map(|_| Target::Topic(name.base())),
        PolicyScope::Namespace(name) => require_namespace(admin, name).map(|()| namespace_target(name)),
    }
}

async fn get_for_topic(
    admin: Shared,
    name: TopicName,
    QueryParams(params): QueryParams<GetParams>,
) -> ApiResult<OptionalJson<EntryFilters>> {
    info(&admin, &name.base())?;
    Ok(to_response(match params.applied {
        true => Some(admin.broker.applied_entry_filters(&name)),
        false => admin.broker.entry_filters(&Target::Topic(name.base())),
    }))
}

async fn get_for_namespace(
    admin: Shared,
    scope: PolicyScope,
    _: QueryParams<RoutingParams>,
) -> ApiResult<OptionalJson<EntryFilters>> {
    Ok(to_response(admin.broker.entry_filters(&target(&admin, &scope)?)))
}

async fn set(
    admin: Shared,
    access: Access,
    scope: PolicyScope,
    _: QueryParams<RoutingParams>,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let target = target(&admin, &scope)?;
    let EntryFilters { entry_filter_names } = from_json(&body, BODY)?;
    let names = entry_filter_names.unwrap_or_default();
    // The broker rejects the invalid names.
    let classes: Vec<ClassName> =
        names.split(',').filter_map(|name| ClassName::new(name.trim()).ok()).collect();
    let filters = classes.iter().map(|class| FilterRef { class: class.clone(), config: None }).collect();
    let (subscription, on_failure, origin) = (None, OnFailure::default(), Origin::Rest);
    bindings::check(&access, &Binding { target: target.clone(), subscription, filters, on_failure, origin })
        .await?;
    let record = AuditRecord { sha256: audit::digest(&body), ..bindings::record((&target, None), &classes) };
    admin.broker.set_entry_filters(target, &names).await?;
    access.audit("binding.set", record).await;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    admin: Shared,
    access: Access,
    scope: PolicyScope,
    _: QueryParams<RoutingParams>,
    _: NoBody,
) -> ApiResult<StatusCode> {
    let target = target(&admin, &scope)?;
    if admin.broker.remove_entry_filters(&target).await? {
        access.audit("binding.remove", bindings::record((&target, None), &[])).await;
    }
    Ok(StatusCode::NO_CONTENT)
}
