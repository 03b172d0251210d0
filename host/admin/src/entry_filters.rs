//! Pulsar's entry filter routes. They bind weir filters, by class name, to every subscription of a topic or
//! namespace.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use weir_broker::namespace_target;
use weir_filter::Target;
use weir_types::ClassName;

use super::Shared;
use super::auth::Authorized;
use super::errors::ApiError;
use super::extractors::{NamespacePath, QueryParams, RequestBody, TopicPath, from_json};
use super::lookup::{info, require_namespace};
use super::no_body::NoBody;
use super::route_builder::{Api, get};

/// Description of the request body.
const BODY: &str = "{\"entryFilterNames\": \"class,class\"}";

/// Returns the topic routes, mounted under `/admin/v2/{domain}`.
pub(super) fn topic_routes() -> Api {
    let methods = get(get_for_topic, "Get the entry filters of a topic")
        .query(&["applied"])
        .post(set_for_topic, "Set the entry filters of a topic")
        .body(BODY)
        .delete(remove_for_topic, "Remove the entry filters of a topic");
    Api::new().route("/{tenant}/{namespace}/{topic}/entryFilters", methods)
}

/// Returns the namespace routes, mounted under `/admin/v2`.
pub(super) fn namespace_routes() -> Api {
    let methods = get(get_for_namespace, "Get the entry filters of a namespace")
        .post(set_for_namespace, "Set the entry filters of a namespace")
        .body(BODY)
        .delete(remove_for_namespace, "Remove the entry filters of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/entryFilters", methods)
}

/// Source: Pulsar's `EntryFilters`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EntryFilters {
    /// Comma-separated class names.
    #[serde(default)]
    entry_filter_names: Option<String>,
}

/// Parameters that Pulsar's admin clients send with policy requests. `authoritative` only matters between
/// brokers, and `isGlobal=true` is rejected on all routes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoutingParams {
    #[serde(rename = "authoritative")]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    _is_global: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GetParams {
    #[serde(rename = "authoritative")]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    _is_global: Option<String>,
    /// Whether to return the effective policy, including an inherited one.
    #[serde(default)]
    applied: bool,
}

/// Builds the response. As in Pulsar, an unset policy has no body.
fn to_response(classes: Option<Vec<ClassName>>) -> Response {
    let Some(classes) = classes else { return StatusCode::NO_CONTENT.into_response() };
    let names: Vec<&str> = classes.iter().map(ClassName::as_str).collect();
    Json(EntryFilters { entry_filter_names: Some(names.join(",")) }).into_response()
}

fn names(body: &[u8]) -> Result<String, ApiError> {
    let request: EntryFilters = from_json(body, "{\"entryFilterNames\": \"class,class\"}")?;
    Ok(request.entry_filter_names.unwrap_or_default())
}

async fn get_for_topic(
    State(admin): Shared,
    TopicPath(name): TopicPath,
    QueryParams(params): QueryParams<GetParams>,
) -> Result<Response, ApiError> {
    info(&admin, &name.base())?;
    Ok(to_response(match params.applied {
        true => Some(admin.broker.applied_entry_filters(&name)),
        false => admin.broker.entry_filters(&Target::Topic(name.base())),
    }))
}

async fn set_for_topic(
    State(admin): Shared,
    Authorized: Authorized,
    TopicPath(name): TopicPath,
    _: QueryParams<RoutingParams>,
    RequestBody(body): RequestBody,
) -> Result<StatusCode, ApiError> {
    info(&admin, &name.base())?;
    admin.broker.set_entry_filters(Target::Topic(name.base()), &names(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_for_topic(
    State(admin): Shared,
    Authorized: Authorized,
    TopicPath(name): TopicPath,
    _: QueryParams<RoutingParams>,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    info(&admin, &name.base())?;
    admin.broker.remove_entry_filters(&Target::Topic(name.base())).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn get_for_namespace(
    State(admin): Shared,
    NamespacePath(namespace): NamespacePath,
    _: QueryParams<RoutingParams>,
) -> Result<Response, ApiError> {
    require_namespace(&admin, &namespace)?;
    Ok(to_response(admin.broker.entry_filters(&namespace_target(&namespace))))
}

async fn set_for_namespace(
    State(admin): Shared,
    Authorized: Authorized,
    NamespacePath(namespace): NamespacePath,
    _: QueryParams<RoutingParams>,
    RequestBody(body): RequestBody,
) -> Result<StatusCode, ApiError> {
    require_namespace(&admin, &namespace)?;
    admin.broker.set_entry_filters(namespace_target(&namespace), &names(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_for_namespace(
    State(admin): Shared,
    Authorized: Authorized,
    NamespacePath(namespace): NamespacePath,
    _: QueryParams<RoutingParams>,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    require_namespace(&admin, &namespace)?;
    admin.broker.remove_entry_filters(&namespace_target(&namespace)).await?;
    Ok(StatusCode::NO_CONTENT)
}
