//! Admin routes for topics: listing, creation, properties, partitions, stats, deletion and lookup.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::{BrokerError, TopicInfo};
use weir_model::ErrorCode;
use weir_pulsar::check_listener_name;
use weir_types::access::GrantScope;
use weir_types::{Domain, NamespaceName, TopicName};

use super::embedded::Embedded;
use super::lookup::{PartitionedMetadata, info, not_found, require_namespace};
use super::{
    brokers, entry_filters, grants, messages, namespace_operations, offload, policies, retention,
    subscriptions, topic_stats,
};
use crate::Admin;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{ForceParams, PathNames, QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};
use crate::weir::topic_lists;

/// Returns the routes under `/admin/v2/{domain}`.
pub(crate) fn routes(domain: Domain) -> Api {
    const PROPERTIES: &str = "a map of properties: {\"env\": \"prod\"}";
    let top = routes! {
        /// List the topics visible to a client with the given properties.
        GET "/{tenant}/{namespace}" [List] topic_lists::of_domain, listing();
        /// List the partitioned topics of a namespace (the topic segment must be `partitioned`).
        GET "/{tenant}/{namespace}/{topic}" [TenantAdmin] partitioned;
        /// Create a non-partitioned topic.
        PUT "/{tenant}/{namespace}/{topic}" [TenantAdmin] create, body::<BTreeMap<String, String>>(PROPERTIES), optional();
        /// Delete a non-partitioned topic.
        DELETE "/{tenant}/{namespace}/{topic}" [TenantAdmin] delete;
    };
    let below_topic = routes! {
        /// Get the partition count of a topic.
        GET "/partitions" [Lookup] partitions;
        /// Create a partitioned topic.
        PUT "/partitions" [TenantAdmin] create_partitioned,
            body::<PartitionsRequest>("a number, or {\"partitions\": 3, \"properties\": {…}}");
        /// Increase the partition count of a topic.
        POST "/partitions" [TenantAdmin] update_partitions, body::<u32>("a number");
        /// Delete a partitioned topic.
        DELETE "/partitions" [TenantAdmin] delete_partitioned;
        /// Get the properties of a topic.
        GET "/properties" [Lookup] show_properties;
        /// Add or update properties of a topic.
        PUT "/properties" [TenantAdmin] update_properties, body::<BTreeMap<String, String>>(PROPERTIES);
        /// Remove a property of a topic.
        DELETE "/properties" [TenantAdmin] remove_property;
        /// Unload a topic; its clients reconnect.
        PUT "/unload" [TenantAdmin] unload;
    };
    let below_topic = below_topic
        .merge(topic_stats::routes())
        .merge(subscriptions::routes())
        .merge(grants::topic_routes())
        .merge(messages::routes())
        .merge(namespace_operations::topic_routes())
        .merge(offload::topic_routes())
        .merge(entry_filters::topic_routes())
        .merge(policies::topic_routes())
        .merge(retention::topic_routes());
    top.nest("/{tenant}/{namespace}/{topic}", below_topic).map(|routes| routes.layer(Extension(domain)))
}

/// Returns the routes under `/lookup/v2`.
pub(crate) fn lookup_routes() -> Api {
    routes! {
        /// Look up the broker that serves a topic.
        GET "/topic/{domain}/{tenant}/{namespace}/{topic}" [Lookup] lookup;
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct PartitionedParams {
    #[serde(default)]
    include_system_topic: bool,
}

/// Handles `…/partitioned`, which lists the base names of partitioned topics. It shares the topic route, so
/// that a topic named `partitioned` can still be created and deleted.
async fn partitioned(
    admin: Embedded,
    Extension(domain): Extension<Domain>,
    namespace: NamespaceName,
    path: PathNames,
    QueryParams(params): QueryParams<PartitionedParams>,
) -> ApiResult<Json<Vec<TopicName>>> {
    if path.topic != "partitioned" {
        let reason = "GET is not supported on a topic itself; request its stats, properties or partitions";
        return Err(ApiError::unsupported(reason));
    }
    let topics = admin.broker.list(&namespace)?;
    let is_partitioned_in_domain =
        |topic: &TopicInfo| topic.partitions.is_some() && topic.name.domain() == domain;
    let names = topics.into_iter().filter(is_partitioned_in_domain).map(|topic| topic.name);
    Ok(Json(names.filter(|name| params.include_system_topic || !name.is_system()).collect()))
}

/// Creates a non-partitioned topic. The optional body is a JSON map of properties.
async fn create(admin: Embedded, name: TopicName, RequestBody(body): RequestBody) -> ApiResult<StatusCode> {
    let properties = if body.trim_ascii().is_empty() { BTreeMap::new() } else { read_properties(&body)? };
    admin.broker.create_topic(&name, None, properties).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
enum PartitionsRequest {
    Number(i64),
    Quoted(String),
    Metadata {
        partitions: i64,
        #[serde(default)]
        properties: Option<BTreeMap<String, String>>,
        #[serde(default)]
        deleted: bool,
    },
}

/// Creates a partitioned topic. The body is the partition count, or an object with the count and properties.
async fn create_partitioned(
    admin: Embedded,
    name: TopicName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let expected = "a number of partitions, or {\"partitions\": 3, \"properties\": {…}}";
    let (partitions, properties) = match from_json(&body, expected)? {
        PartitionsRequest::Number(partitions) => (partitions, None),
        PartitionsRequest::Quoted(text) => (from_json(text.as_bytes(), expected)?, None),
        PartitionsRequest::Metadata { deleted: true, .. } => {
            return Err(ApiError::bad_request("deleted must be false for a new topic"));
        }
        PartitionsRequest::Metadata { partitions, properties, .. } => (partitions, properties),
    };
    let partitions = number_of_partitions(partitions, StatusCode::NOT_ACCEPTABLE)?;
    admin.broker.create_topic(&name, Some(partitions), properties.unwrap_or_default()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update_partitions(
    admin: Embedded,
    name: TopicName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let partitions = from_json(&body, "a number of partitions")?;
    let partitions = number_of_partitions(partitions, StatusCode::UNPROCESSABLE_ENTITY)?;
    admin.broker.update_partitions(&name, partitions).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn number_of_partitions(partitions: i64, status: StatusCode) -> ApiResult<u32> {
    let number = u32::try_from(partitions).ok().filter(|number| *number > 0);
    number.ok_or_else(|| {
        ApiError::new(status, "Number of partitions should be more than 0").with_code(ErrorCode::Invalid)
    })
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct MetadataParams {
    #[serde(default)]
    check_allow_auto_creation: bool,
}

/// Returns Pulsar's partitioned topic metadata. A non-partitioned topic has 0 partitions and no properties.
async fn partitions(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<MetadataParams>,
) -> ApiResult<Json<PartitionedMetadata>> {
    let auto_creates = params.check_allow_auto_creation && admin.options.auto_create_topics;
    let info = admin.broker.info(&name.base());
    if info.is_none() && !auto_creates {
        return Err(not_found(&name));
    }
    let info = info.filter(|_| name.partition().is_none());
    let partitions = info.as_ref().and_then(|info| info.partitions).unwrap_or(0);
    let properties = info.map(|info| info.properties).filter(|it| partitions > 0 && !it.is_empty());
    Ok(Json(PartitionedMetadata { partitions, deleted: false, properties }))
}

async fn delete(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    if info(&admin, &name)?.partitions.is_some() {
        return Err(ApiError::conflict(format!(
            "{name} is a partitioned topic; delete it through …/partitions"
        )));
    }
    delete_durably(&admin, &name, params.force).await
}

async fn delete_partitioned(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    if info(&admin, &name)?.partitions.is_none() {
        return Err(ApiError::conflict(format!("Topic {name} is not the partitioned topic.")));
    }
    delete_durably(&admin, &name, params.force).await
}

async fn unload(admin: Embedded, name: TopicName) -> ApiResult<StatusCode> {
    admin.broker.unload_topic(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Deletes a topic. An operator may try this to free a full disk, so a storage error explains why that cannot
/// work yet.
async fn delete_durably(admin: &Embedded, name: &TopicName, force: bool) -> ApiResult<StatusCode> {
    let deletion = admin.broker.delete_topic(name, force);
    match grants::delete_with(admin, GrantScope::Topic(name.clone()), deletion).await? {
        Ok(status) => Ok(status),
        Err(error @ BrokerError::Storage(_)) => {
            let reason = format!(
                "cannot delete {name}: the deletion must be persisted before it frees disk space; {error}"
            );
            Err(ApiError { reason, ..error.into() })
        }
        Err(error) => Err(error.into()),
    }
}

async fn show_properties(admin: Embedded, name: TopicName) -> ApiResult<Json<BTreeMap<String, String>>> {
    Ok(Json(info(&admin, &name.base())?.properties))
}

/// Merges the JSON map in the body into the topic's properties. Listings reflect the change before the
/// response is sent.
async fn update_properties(
    admin: Embedded,
    name: TopicName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    if name.domain() == Domain::NonPersistent {
        return Err(ApiError::new(StatusCode::NOT_ACCEPTABLE, "Need to provide a persistent topic name"));
    }
    admin.broker.update_properties(&name.base(), read_properties(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, JsonSchema)]
struct KeyParams {
    key: String,
}

async fn remove_property(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<KeyParams>,
) -> ApiResult<StatusCode> {
    admin.broker.remove_property(&name.base(), &params.key).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct LookupParams {
    #[serde(default)]
    listener_name: String,
}

/// The addresses of the broker that serves a topic.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct LookupData {
    broker_id: String,
    broker_url: Option<String>,
    native_url: Option<String>,
    broker_url_ssl: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    broker_url_tls: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    http_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    http_url_tls: Option<String>,
}

/// Returns the advertised address of this broker, which serves every topic.
async fn lookup(
    admin: Embedded,
    path: PathNames,
    QueryParams(params): QueryParams<LookupParams>,
    headers: HeaderMap,
) -> ApiResult<Json<LookupData>> {
    let name = path.topic_in(&path.domain)?;
    require_namespace(&admin, &name.namespace())?;
    check_listener_name(&params.listener_name).map_err(ApiError::bad_request)?;
    for name in headers.get_all("X-Pulsar-ListenerName") {
        check_listener_name(&String::from_utf8_lossy(name.as_bytes())).map_err(ApiError::bad_request)?;
    }
    let (local, host) = (admin.local_pulsar_address(), brokers::host(&headers));
    let (url, tls_url) = (admin.urls.plain_url(local), admin.urls.tls_url(local));
    Ok(Json(LookupData {
        broker_id: admin.pulsar_address(),
        broker_url: url.clone(),
        native_url: url,
        broker_url_ssl: tls_url.clone().unwrap_or_default(),
        broker_url_tls: tls_url,
        http_url: (!admin.access.peer.is_tls).then(|| format!("http://{host}")),
        http_url_tls: admin.access.peer.is_tls.then(|| format!("https://{host}")),
    }))
}

impl Admin {
    /// Returns the `host:port` of the Pulsar listener that lookups report.
    pub(crate) fn pulsar_address(&self) -> String {
        self.advertised.address(self.local_pulsar_address())
    }

    /// Returns the address of the Pulsar listener as seen from this machine.
    fn local_pulsar_address(&self) -> SocketAddr {
        let mut local = SocketAddr::new(self.pulsar.ip(), self.pulsar.port());
        if local.ip().is_unspecified() {
            local.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
        }
        local
    }
}

fn read_properties(body: &[u8]) -> ApiResult<BTreeMap<String, String>> {
    from_json(body, "a map of properties such as {\"env\": \"prod\"}")
}
