//! Pulsar's calls for entry filters: weir's filters, by class, between topics and every subscription.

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

/// What is sent.
const BODY: &str = "{\"entryFilterNames\": \"class,class\"}";

/// Those under `/admin/v2/{domain}`.
pub(super) fn of_topics() -> Api {
    let calls = get(of_topic, "Filters between a topic and every subscription")
        .query(&["applied"])
        .post(set_of_topic, "Put filters there")
        .body(BODY)
        .delete(remove_of_topic, "Take them away");
    Api::new().route("/{tenant}/{namespace}/{topic}/entryFilters", calls)
}

/// Those under `/admin/v2`.
pub(super) fn of_namespaces() -> Api {
    let calls = get(of_one_namespace, "Filters between all topics of a namespace and every subscription")
        .post(set_of_namespace, "Put filters there")
        .body(BODY)
        .delete(remove_of_namespace, "Take them away");
    Api::new().route("/namespaces/{tenant}/{namespace}/entryFilters", calls)
}

/// Source: Pulsar's `EntryFilters`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EntryFilters {
    /// Classes with commas between.
    #[serde(default)]
    entry_filter_names: Option<String>,
}

/// The parameters that Pulsar's admin clients send with policy calls. `authoritative` only matters between brokers,
/// and `isGlobal=true` is refused for all routes.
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
    /// What holds for the topic, whoever has said so.
    #[serde(default)]
    applied: bool,
}

/// As Pulsar says that nobody has set something: without a body.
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
