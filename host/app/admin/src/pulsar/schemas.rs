//! Admin routes for topic schemas and the schema compatibility strategy.
//!
//! Source of paths, fields and status codes: the responses of Pulsar 4.2.4. One response differs: weir
//! reports that a schema is incompatible where Pulsar returns a server error.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::{PolicyScope, TopicSchema};
use weir_schema::{Compatibility, Schema, SchemaError, SchemaKind, key_value};
use weir_types::{Domain, TopicName};

use super::embedded::Embedded;
use super::policies::change;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{ForceParams, PathParams, QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};

/// Returns the routes under `/admin/v2/schemas`.
pub(crate) fn routes() -> Api {
    const SCHEMA: &str = "{\"type\": \"JSON\", \"schema\": \"…\", \"properties\": {}}";
    let routes = routes! {
        /// Get the latest schema of a topic.
        GET "/schema" [Lookup] latest;
        /// Add a schema if it is compatible.
        POST "/schema" [Produce] add, body::<SchemaRequest>(SCHEMA);
        /// Delete the schemas of a topic.
        DELETE "/schema" [TenantAdmin] delete;
        /// Get one schema version of a topic.
        GET "/schema/{version}" [Lookup] version;
        /// List the schemas of a topic.
        GET "/schemas" [Lookup] all;
        /// Test whether a schema is compatible with the schemas of a topic.
        POST "/compatibility" [Lookup] compatibility, body::<SchemaRequest>(SCHEMA), statuses(&[StatusCode::ACCEPTED]);
        /// Get the version number of a schema.
        POST "/version" [Lookup] version_of, body::<SchemaRequest>(SCHEMA);
    };
    // Schemas belong to the topic name, regardless of its domain.
    routes.map(|routes| routes.layer(Extension(Domain::Persistent)))
}

pub(crate) fn namespace_routes() -> Api {
    routes! {
        /// Get the schema compatibility strategy of a namespace.
        GET "/schemaCompatibilityStrategy" [TenantAdmin] strategy;
        /// Set the schema compatibility strategy of a namespace.
        PUT "/schemaCompatibilityStrategy" [TenantAdmin] set_strategy,
            body::<StrategySetting>("a strategy, or \"UNDEFINED\" to unset it");
    }
}

#[derive(Deserialize, JsonSchema)]
struct SchemaRequest {
    #[serde(rename = "type")]
    kind: SchemaKind,
    #[serde(default)]
    schema: String,
    #[serde(default)]
    properties: Option<BTreeMap<String, String>>,
}

fn read(RequestBody(body): &RequestBody) -> ApiResult<Schema> {
    let SchemaRequest { kind, schema, properties } =
        from_json(body, "a schema such as {\"type\": \"JSON\", \"schema\": \"…\", \"properties\": {}}")?;
    let data = match kind {
        SchemaKind::KeyValue => key_value::from_json(&schema).map_err(invalid)?,
        _ => schema.into_bytes(),
    };
    Ok(Schema { kind, data, properties: properties.unwrap_or_default() })
}

fn invalid(error: SchemaError) -> ApiError {
    weir_broker::BrokerError::from(error).into()
}

#[derive(Serialize, JsonSchema)]
struct SchemaResponse {
    version: u64,
    #[serde(rename = "type")]
    kind: SchemaKind,
    timestamp: u64,
    data: String,
    properties: BTreeMap<String, String>,
}

impl SchemaResponse {
    fn from_stored(TopicSchema { version, registered_at, schema }: TopicSchema) -> ApiResult<Self> {
        let data = match schema.kind {
            SchemaKind::KeyValue => key_value::to_json(&schema).map_err(invalid)?,
            _ => String::from_utf8_lossy(&schema.data).into_owned(),
        };
        Ok(Self { version, kind: schema.kind, timestamp: registered_at, data, properties: schema.properties })
    }
}

async fn latest(admin: Embedded, topic: TopicName) -> ApiResult<Json<SchemaResponse>> {
    let found = admin.broker.schema(&topic, None).await?;
    SchemaResponse::from_stored(found.ok_or_else(not_found)?).map(Json)
}

#[derive(Deserialize, JsonSchema)]
struct VersionPath {
    #[schemars(with = "u64")]
    version: String,
}

async fn version(
    admin: Embedded,
    topic: TopicName,
    PathParams(VersionPath { version: text }): PathParams<VersionPath>,
) -> ApiResult<Json<SchemaResponse>> {
    let requested: u64 = text.parse().map_err(|_parse_error| {
        ApiError::bad_request(format!("invalid schema version {text:?}; expected a number"))
    })?;
    let found = admin.broker.schema(&topic, Some(requested)).await?;
    SchemaResponse::from_stored(found.ok_or_else(not_found)?).map(Json)
}

fn not_found() -> ApiError {
    ApiError::not_found("Schema not found")
}

/// All schemas of a topic.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct SchemaList {
    get_schema_responses: Vec<SchemaResponse>,
}

async fn all(admin: Embedded, topic: TopicName) -> ApiResult<Json<SchemaList>> {
    let schemas = admin.broker.schemas(&topic).await?.into_iter().map(SchemaResponse::from_stored);
    Ok(Json(SchemaList { get_schema_responses: schemas.collect::<Result<_, _>>()? }))
}

/// The version number of a schema, or -1 if there is none.
#[derive(Serialize, JsonSchema)]
struct SchemaVersion {
    version: i64,
}

/// The result of adding a schema.
#[derive(Serialize, JsonSchema)]
struct AddedSchema {
    version: SchemaVersion,
}

async fn add(admin: Embedded, topic: TopicName, body: RequestBody) -> ApiResult<Json<AddedSchema>> {
    let version = admin.broker.add_schema(&topic, read(&body)?).await?;
    Ok(Json(AddedSchema { version: SchemaVersion { version: version.cast_signed() } }))
}

/// Deletes the schemas of a topic. Even with `force`, no version is used again, so stored messages keep their definitions.
async fn delete(
    admin: Embedded,
    topic: TopicName,
    QueryParams(ForceParams { force }): QueryParams<ForceParams>,
) -> ApiResult<Json<SchemaVersion>> {
    // Any schema could then become the latest, and give the fields of stored messages other names.
    admin.access.require_originals(&topic).await?;
    let marker = admin.broker.delete_schemas(&topic).await?;
    Ok(Json(SchemaVersion { version: if force { -1 } else { marker.cast_signed() } }))
}

/// Whether a schema is compatible, and under which strategy.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct CompatibilityResult {
    compatibility: bool,
    schema_compatibility_strategy: Compatibility,
}

async fn compatibility(
    admin: Embedded,
    topic: TopicName,
    body: RequestBody,
) -> ApiResult<(StatusCode, Json<CompatibilityResult>)> {
    let schema = read(&body)?;
    schema.validate().map_err(invalid)?;
    let stored = admin.broker.schemas(&topic).await?;
    let strategy = admin.broker.topic_rule(&topic).schema_compatibility;
    let check = move || {
        let definitions: Vec<&Schema> = stored.iter().map(|stored| &stored.schema).collect();
        strategy.check(&definitions, &schema).is_ok()
    };
    let is_compatible =
        tokio::task::spawn_blocking(check).await.map_err(|_panicked| ApiError::unavailable())?;
    let body = CompatibilityResult { compatibility: is_compatible, schema_compatibility_strategy: strategy };
    Ok((StatusCode::ACCEPTED, Json(body)))
}

/// Returns the version of a schema, or −1 if the topic does not have it.
async fn version_of(admin: Embedded, topic: TopicName, body: RequestBody) -> ApiResult<Json<SchemaVersion>> {
    let schema = read(&body)?;
    let stored = admin.broker.schemas(&topic).await?;
    let version =
        stored.iter().find(|stored| stored.schema.is_equivalent(&schema)).map(|stored| stored.version);
    Ok(Json(SchemaVersion { version: version.map_or(-1, u64::cast_signed) }))
}

/// Returns the strategy of a namespace, or `UNDEFINED` if none is set.
async fn strategy(admin: Embedded, scope: PolicyScope) -> ApiResult<Json<StrategySetting>> {
    let policy = admin.broker.topic_policy(&scope)?;
    Ok(Json(
        policy
            .schema_compatibility
            .map_or(StrategySetting::Undefined(Undefined::Undefined), StrategySetting::Strategy),
    ))
}

/// A compatibility strategy as sent by clients. `UNDEFINED` means unset.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum StrategySetting {
    Strategy(Compatibility),
    Undefined(Undefined),
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Undefined {
    Undefined,
}

impl StrategySetting {
    pub(crate) fn strategy(self) -> Option<Compatibility> {
        match self {
            Self::Strategy(strategy) => Some(strategy),
            Self::Undefined(Undefined::Undefined) => None,
        }
    }
}

async fn set_strategy(admin: Embedded, scope: PolicyScope, body: RequestBody) -> ApiResult<StatusCode> {
    let request: StrategySetting = from_json(
        &body.0,
        "a strategy such as \"FULL\" or \"BACKWARD_TRANSITIVE\" (\"UNDEFINED\" unsets it)",
    )?;
    change(&admin, scope, move |policy| policy.schema_compatibility = request.strategy()).await
}
