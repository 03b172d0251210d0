//! Pulsar's entry filter routes. They bind weir filters, by class name, to every subscription of a topic or
//! namespace.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use weir_broker::{Target, of_namespace};
use weir_extension::ClassName;

use super::Shared;
use super::api::{Api, get};
use super::auth::MayChange;
use super::errors::Refusal;
use super::names::{InNamespace, Named, Params, Sent, from_json};
use super::namespaces::exists;
use super::no_body::NoBody;
use super::topics::info;

/// Description of the request body.
const BODY: &str = "{\"entryFilterNames\": \"class,class\"}";

/// Returns the topic routes, mounted under `/admin/v2/{domain}`.
pub(super) fn of_topics() -> Api {
    let calls = get(of_topic, "Get the entry filters of a topic")
        .query(&["applied"])
        .post(set_of_topic, "Set the entry filters of a topic")
        .body(BODY)
        .delete(remove_of_topic, "Remove the entry filters of a topic");
    Api::new().route("/{tenant}/{namespace}/{topic}/entryFilters", calls)
}

/// Returns the namespace routes, mounted under `/admin/v2`.
pub(super) fn of_namespaces() -> Api {
    let calls = get(of_one_namespace, "Get the entry filters of a namespace")
        .post(set_of_namespace, "Set the entry filters of a namespace")
        .body(BODY)
        .delete(remove_of_namespace, "Remove the entry filters of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/entryFilters", calls)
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
struct Routing {
    #[serde(rename = "authoritative")]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    _is_global: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    #[serde(rename = "authoritative")]
    _authoritative: Option<String>,
    #[serde(rename = "isGlobal")]
    _is_global: Option<String>,
    /// Whether to return the effective policy, including an inherited one.
    #[serde(default)]
    applied: bool,
}

/// Builds the response. As in Pulsar, an unset policy has no body.
fn told(classes: Option<Vec<ClassName>>) -> Response {
    let Some(classes) = classes else { return StatusCode::NO_CONTENT.into_response() };
    let names: Vec<&str> = classes.iter().map(ClassName::as_str).collect();
    Json(EntryFilters { entry_filter_names: Some(names.join(",")) }).into_response()
}

fn names(body: &[u8]) -> Result<String, Refusal> {
    let sent: EntryFilters = from_json(body, "{\"entryFilterNames\": \"class,class\"}")?;
    Ok(sent.entry_filter_names.unwrap_or_default())
}

async fn of_topic(
    State(admin): Shared,
    Named(name): Named,
    Params(asked): Params<Asked>,
) -> Result<Response, Refusal> {
    info(&admin, &name.base())?;
    Ok(told(match asked.applied {
        true => Some(admin.broker.applied_entry_filters(&name)),
        false => admin.broker.entry_filters(&Target::Topic(name.base())),
    }))
}

async fn set_of_topic(
    State(admin): Shared,
    MayChange: MayChange,
    Named(name): Named,
    _: Params<Routing>,
    Sent(body): Sent,
) -> Result<StatusCode, Refusal> {
    info(&admin, &name.base())?;
    admin.broker.set_entry_filters(Target::Topic(name.base()), &names(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_of_topic(
    State(admin): Shared,
    MayChange: MayChange,
    Named(name): Named,
    _: Params<Routing>,
    _: NoBody,
) -> Result<StatusCode, Refusal> {
    info(&admin, &name.base())?;
    admin.broker.remove_entry_filters(&Target::Topic(name.base())).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn of_one_namespace(
    State(admin): Shared,
    InNamespace(namespace): InNamespace,
    _: Params<Routing>,
) -> Result<Response, Refusal> {
    exists(&admin, &namespace)?;
    Ok(told(admin.broker.entry_filters(&of_namespace(&namespace))))
}

async fn set_of_namespace(
    State(admin): Shared,
    MayChange: MayChange,
    InNamespace(namespace): InNamespace,
    _: Params<Routing>,
    Sent(body): Sent,
) -> Result<StatusCode, Refusal> {
    exists(&admin, &namespace)?;
    admin.broker.set_entry_filters(of_namespace(&namespace), &names(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_of_namespace(
    State(admin): Shared,
    MayChange: MayChange,
    InNamespace(namespace): InNamespace,
    _: Params<Routing>,
    _: NoBody,
) -> Result<StatusCode, Refusal> {
    exists(&admin, &namespace)?;
    admin.broker.remove_entry_filters(&of_namespace(&namespace)).await?;
    Ok(StatusCode::NO_CONTENT)
}
