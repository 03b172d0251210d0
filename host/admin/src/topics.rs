//! Admin routes for topics: listing, creation, properties, partitions, stats, deletion and lookup.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::{Value, json};
use weir_broker::{
    BrokerError, InternalStats, PublisherStats, SubscriptionStats, TopicInfo, TopicStats, average_size,
    earliest_time,
};
use weir_pulsar::check_listener_name;
use weir_types::access::GrantScope;
use weir_types::{Domain, ListRequest, Mode, NamespaceName, TopicName};

use super::access::Access;
use super::errors::{ApiError, ApiResult};
use super::extractors::{ForceParams, PathNames, QueryParams, RequestBody, from_json};
use super::lookup::{info, not_found, partitioned_metadata, require_namespace};
use super::namespaces::{TopicListResponse, list, list_unfiltered};
use super::route_builder::{Api, get, put};
use super::{
    Admin, Shared, brokers, entry_filters, grants, messages, namespace_operations, offload, policies,
    properties, retention, subscriptions,
};

/// The name of the only bundle of a namespace.
const BUNDLE: &str = "0x00000000_0xffffffff";

/// Returns the routes under `/admin/v2/{domain}`.
pub(super) fn routes(domain: Domain) -> Api {
    const PROPERTIES: &str = "a map of properties: {\"env\": \"prod\"}";
    let one = get(
        partitioned,
        "List the partitioned topics of a namespace (the topic segment must be `partitioned`)",
    )
    .query(&["includeSystemTopic"])
    .put(create, "Create a non-partitioned topic")
    .body(PROPERTIES)
    .delete(delete, "Delete a non-partitioned topic")
    .query(&["force"]);
    let partitions = get(partitions, "Get the partition count of a topic")
        .query(&["checkAllowAutoCreation"])
        .put(create_partitioned, "Create a partitioned topic")
        .body("a number, or {\"partitions\": 3, \"properties\": {…}}")
        .post(update_partitions, "Increase the partition count of a topic")
        .body("a number")
        .delete(delete_partitioned, "Delete a partitioned topic")
        .query(&["force"]);
    let properties = get(show_properties, "Get the properties of a topic")
        .put(update_properties, "Add or update properties of a topic")
        .body(PROPERTIES)
        .delete(remove_property, "Remove a property of a topic")
        .query(&["key"]);
    let topics = get(topics, "List the topics visible to a client with the given properties")
        .query(&["properties", "includeSystemTopic", "bundle"])
        .listing();
    let stats = get(stats, "Get the stats of a topic or partition").query(&[
        "excludePublishers",
        "excludeConsumers",
        "getEarliestTimeInBacklog",
    ]);
    let partitioned_stats = get(partitioned_stats, "Get the stats of a partitioned topic").query(&[
        "perPartition",
        "excludePublishers",
        "excludeConsumers",
        "getEarliestTimeInBacklog",
    ]);
    let internal_stats =
        get(internal_stats, "Get the internal stats (ledgers and cursors) of a topic or partition");
    let below_topic = Api::new()
        .route("/partitions", partitions)
        .route("/stats", stats)
        .route("/internalStats", internal_stats)
        .route("/partitioned-stats", partitioned_stats)
        .route("/properties", properties)
        .route("/unload", put(unload, "Unload a topic; its clients reconnect"))
        .merge(subscriptions::routes())
        .merge(grants::topic_routes())
        .merge(messages::routes())
        .merge(namespace_operations::topic_routes())
        .merge(offload::topic_routes())
        .merge(entry_filters::topic_routes())
        .merge(policies::topic_routes())
        .merge(retention::topic_routes());
    Api::new()
        .route("/{tenant}/{namespace}", topics)
        .route("/{tenant}/{namespace}/{topic}", one)
        .nest("/{tenant}/{namespace}/{topic}", below_topic)
        .map(|routes| routes.layer(Extension(domain)))
}

/// Returns the routes under `/lookup/v2`.
pub(super) fn lookup_routes() -> Api {
    let lookup = get(lookup, "Look up the broker that serves a topic").query(&["listenerName"]);
    Api::new().route("/topic/{domain}/{tenant}/{namespace}/{topic}", lookup)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ListParams {
    properties: String,
    include_system_topic: bool,
    bundle: String,
}

/// Lists the topics visible to a client with the given properties (see [`properties::parse`]). Partitions are
/// listed individually.
async fn topics(
    admin: Shared,
    access: Access,
    Extension(domain): Extension<Domain>,
    namespace: NamespaceName,
    QueryParams(params): QueryParams<ListParams>,
) -> ApiResult<TopicListResponse> {
    let properties = properties::parse(&params.properties).map_err(ApiError::bad_request)?;
    require_namespace(&admin, &namespace)?;
    if admin.gateway.is_some() && !params.bundle.trim().is_empty() {
        return Err(ApiError::unsupported("a gateway cannot list one bundle; use the cluster's admin URL"));
    }
    if !["", BUNDLE].contains(&params.bundle.trim()) {
        let reason = format!("{namespace} has no bundle {:?}; its only bundle is {BUNDLE}", params.bundle);
        return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, reason));
    }
    let mode = match domain {
        Domain::Persistent => Mode::Persistent,
        Domain::NonPersistent => Mode::NonPersistent,
    };
    if params.include_system_topic {
        return list_unfiltered(&access, namespace, mode, &properties).await;
    }
    list(&admin, None, ListRequest { namespace, mode, properties, role: access.caller.role }).await
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartitionedParams {
    #[serde(default)]
    include_system_topic: bool,
}

/// Handles `…/partitioned`, which lists the base names of partitioned topics. It shares the topic route, so
/// that a topic named `partitioned` can still be created and deleted.
async fn partitioned(
    admin: Shared,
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
async fn create(admin: Shared, name: TopicName, RequestBody(body): RequestBody) -> ApiResult<StatusCode> {
    let properties = if body.trim_ascii().is_empty() { BTreeMap::new() } else { read_properties(&body)? };
    admin.broker.create_topic(&name, None, properties).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Creates a partitioned topic. The body is the partition count, or an object with the count and properties.
async fn create_partitioned(
    admin: Shared,
    name: TopicName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Body {
        Number(i64),
        Metadata {
            partitions: i64,
            #[serde(default)]
            properties: Option<BTreeMap<String, String>>,
            #[serde(default)]
            deleted: bool,
        },
    }
    let expected = "a number of partitions, or {\"partitions\": 3, \"properties\": {…}}";
    let (partitions, properties) = match from_json(&body, expected)? {
        Body::Number(partitions) => (partitions, None),
        Body::Metadata { deleted: true, .. } => {
            return Err(ApiError::bad_request("deleted must be false for a new topic"));
        }
        Body::Metadata { partitions, properties, .. } => (partitions, properties),
    };
    let partitions = number_of_partitions(partitions, StatusCode::NOT_ACCEPTABLE)?;
    admin.broker.create_topic(&name, Some(partitions), properties.unwrap_or_default()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update_partitions(
    admin: Shared,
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
    number.ok_or_else(|| ApiError::new(status, "Number of partitions should be more than 0"))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetadataParams {
    #[serde(default)]
    check_allow_auto_creation: bool,
}

/// Returns Pulsar's partitioned topic metadata. A non-partitioned topic has 0 partitions and no properties.
async fn partitions(
    admin: Shared,
    name: TopicName,
    QueryParams(params): QueryParams<MetadataParams>,
) -> ApiResult<Json<Value>> {
    let auto_creates = params.check_allow_auto_creation && admin.options.auto_create_topics;
    let info = admin.broker.info(&name.base());
    if info.is_none() && !auto_creates {
        return Err(not_found(&name));
    }
    let info = info.filter(|_| name.partition().is_none());
    let partitions = info.as_ref().and_then(|info| info.partitions).unwrap_or(0);
    let mut metadata = json!({ "partitions": partitions, "deleted": false });
    if let Some(info) = info.filter(|info| partitions > 0 && !info.properties.is_empty()) {
        metadata["properties"] = json!(info.properties);
    }
    Ok(Json(metadata))
}

async fn delete(
    admin: Shared,
    access: Access,
    name: TopicName,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    if info(&admin, &name)?.partitions.is_some() {
        return Err(ApiError::conflict(format!(
            "{name} is a partitioned topic; delete it through …/partitions"
        )));
    }
    delete_durably(&access, &name, params.force).await
}

async fn delete_partitioned(
    admin: Shared,
    access: Access,
    name: TopicName,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    if info(&admin, &name)?.partitions.is_none() {
        return Err(ApiError::conflict(format!("Topic {name} is not the partitioned topic.")));
    }
    delete_durably(&access, &name, params.force).await
}

async fn unload(admin: Shared, name: TopicName) -> ApiResult<StatusCode> {
    admin.broker.unload_topic(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Deletes a topic. An operator may try this to free a full disk, so a storage error explains why that cannot
/// work yet.
async fn delete_durably(access: &Access, name: &TopicName, force: bool) -> ApiResult<StatusCode> {
    let deletion = access.admin.broker.delete_topic(name, force);
    match grants::delete_with(access, GrantScope::Topic(name.clone()), deletion).await {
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

/// Parameters that include or exclude parts of the stats. Pulsar's other parameters only enable extra
/// computation, which weir always performs.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatsParams {
    exclude_publishers: bool,
    exclude_consumers: bool,
    get_earliest_time_in_backlog: bool,
    /// Defaults to true.
    per_partition: Option<bool>,
}

impl StatsParams {
    async fn stats_of(&self, admin: &Admin, name: &TopicName) -> ApiResult<TopicStats> {
        let mut stats = admin.broker.stats(name).await?;
        if self.get_earliest_time_in_backlog {
            stats = admin.broker.topic(name, false).await?.add_backlog_times(stats).await?;
        }
        if self.exclude_publishers {
            stats.publishers.clear();
        }
        if self.exclude_consumers {
            stats.subscriptions.values_mut().for_each(|subscription| subscription.consumers.clear());
        }
        Ok(stats)
    }
}

async fn stats(
    admin: Shared,
    name: TopicName,
    QueryParams(params): QueryParams<StatsParams>,
) -> ApiResult<Json<TopicStats>> {
    if name.partition().is_none() && info(&admin, &name)?.partitions.is_some() {
        return Err(ApiError::not_found(format!(
            "{name} is a partitioned topic; request its partitioned-stats"
        )));
    }
    Ok(Json(params.stats_of(&admin, &name).await?))
}

/// Returns the internal stats of a topic or a single partition, as Pulsar does. The `metadata` parameter is
/// not read because weir's ledgers have no metadata.
async fn internal_stats(admin: Shared, name: TopicName) -> ApiResult<Json<InternalStats>> {
    if name.partition().is_none() && admin.broker.info(&name).is_some_and(|info| info.partitions.is_some()) {
        return Err(ApiError::not_found(format!(
            "{name} is a partitioned topic; request the internalStats of its partitions"
        )));
    }
    Ok(Json(admin.broker.internal_stats(&name).await?))
}

/// Returns the stats of each partition and the totals of the additive fields.
async fn partitioned_stats(
    admin: Shared,
    name: TopicName,
    QueryParams(params): QueryParams<StatsParams>,
) -> ApiResult<Json<Value>> {
    let (partition_count, metadata) = partitioned_metadata(&admin, &name)?;
    let mut partitions = BTreeMap::new();
    for index in 0..partition_count {
        let partition = name.with_partition(index);
        let stats = params.stats_of(&admin, &partition).await?;
        partitions.insert(partition.as_str().to_owned(), stats);
    }
    let mut subscriptions = BTreeMap::<String, SubscriptionStats>::new();
    for (name, partition_stats) in partitions.values().flat_map(|stats| stats.subscriptions.clone()) {
        subscriptions.entry(name).or_default().add(partition_stats);
    }
    let mut publishers = BTreeMap::<&str, PublisherStats>::new();
    for partition_stats in partitions.values().flat_map(|stats| &stats.publishers) {
        let total = publishers.entry(&partition_stats.producer_name);
        total.and_modify(|total| total.add(partition_stats)).or_insert_with(|| partition_stats.clone());
    }
    let sum = |field: fn(&TopicStats) -> u64| partitions.values().map(field).sum::<u64>();
    let rate = |field: fn(&TopicStats) -> f64| partitions.values().map(field).sum::<f64>();
    let mut stats = json!({
        "msgRateIn": rate(|stats| stats.msg_rate_in),
        "msgThroughputIn": rate(|stats| stats.msg_throughput_in),
        "msgRateOut": rate(|stats| stats.msg_rate_out),
        "msgThroughputOut": rate(|stats| stats.msg_throughput_out),
        "msgInCounter": sum(|stats| stats.msg_in_counter),
        "bytesInCounter": sum(|stats| stats.bytes_in_counter),
        "msgOutCounter": sum(|stats| stats.msg_out_counter),
        "bytesOutCounter": sum(|stats| stats.bytes_out_counter),
        "averageMsgSize": average_size(sum(|stats| stats.bytes_in_counter), sum(|stats| stats.msg_in_counter)),
        "storageSize": sum(|stats| stats.storage_size),
        "offloadedStorageSize": sum(|stats| stats.offloaded_storage_size),
        "topicCreationTimeStamp": earliest_time(partitions.values().map(|stats| stats.topic_creation_time_stamp)),
        "lastPublishTimeStamp": partitions.values().map(|stats| stats.last_publish_time_stamp).max(),
        "earliestMsgPublishTimeInBacklogs":
            earliest_time(partitions.values().map(|stats| stats.earliest_msg_publish_time_in_backlogs)),
        "backlogSize": sum(|stats| stats.backlog_size),
        "publishers": publishers.into_values().collect::<Vec<_>>(),
        "waitingPublishers": sum(|stats| stats.waiting_publishers),
        "metadata": metadata,
        "subscriptions": subscriptions,
        "partitions": {},
    });
    if params.per_partition != Some(false) {
        stats["partitions"] = json!(partitions);
    }
    if name.domain() == Domain::NonPersistent {
        stats["msgDropCounter"] = sum(|stats| stats.msg_drop_counter.unwrap_or_default()).into();
    }
    Ok(Json(stats))
}

async fn show_properties(admin: Shared, name: TopicName) -> ApiResult<Json<BTreeMap<String, String>>> {
    Ok(Json(info(&admin, &name.base())?.properties))
}

/// Merges the JSON map in the body into the topic's properties. Listings reflect the change before the
/// response is sent.
async fn update_properties(
    admin: Shared,
    name: TopicName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    if name.domain() == Domain::NonPersistent {
        return Err(ApiError::new(StatusCode::NOT_ACCEPTABLE, "Need to provide a persistent topic name"));
    }
    admin.broker.update_properties(&name.base(), read_properties(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct KeyParams {
    key: String,
}

async fn remove_property(
    admin: Shared,
    name: TopicName,
    QueryParams(params): QueryParams<KeyParams>,
) -> ApiResult<StatusCode> {
    admin.broker.remove_property(&name.base(), &params.key).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LookupParams {
    #[serde(default)]
    listener_name: String,
}

/// Returns the advertised address of this broker, which serves every topic.
async fn lookup(
    admin: Shared,
    path: PathNames,
    QueryParams(params): QueryParams<LookupParams>,
    Access { peer, .. }: Access,
    headers: HeaderMap,
) -> ApiResult<Json<Value>> {
    let name = path.topic_in(&path.domain)?;
    require_namespace(&admin, &name.namespace())?;
    check_listener_name(&params.listener_name).map_err(ApiError::bad_request)?;
    for name in headers.get_all("X-Pulsar-ListenerName") {
        check_listener_name(&String::from_utf8_lossy(name.as_bytes())).map_err(ApiError::bad_request)?;
    }
    let (local, host) = (admin.local_pulsar_address(), brokers::host(&headers));
    let (url, tls_url) = (admin.urls.plain_url(local), admin.urls.tls_url(local));
    let mut answer = json!({
        "brokerId": admin.pulsar_address(),
        "brokerUrl": url,
        "nativeUrl": url,
        "brokerUrlSsl": tls_url.as_deref().unwrap_or_default(),
    });
    match peer.is_tls {
        true => answer["httpUrlTls"] = json!(format!("https://{host}")),
        false => answer["httpUrl"] = json!(format!("http://{host}")),
    }
    if let Some(tls_url) = tls_url {
        answer["brokerUrlTls"] = json!(tls_url);
    }
    Ok(Json(answer))
}

impl Admin {
    /// Returns the `host:port` of the Pulsar listener that lookups report.
    pub(super) fn pulsar_address(&self) -> String {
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
