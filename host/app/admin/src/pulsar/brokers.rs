//! Pulsar's cluster and broker routes. weir reports one cluster with itself as the only broker.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::{HeaderMap, StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{PathNames, QueryParams};
use crate::http::route_builder::{Api, routes};
use crate::weir::status;
use crate::{Admin, Shared};

pub(crate) fn routes() -> Api {
    routes! {
        /// List clusters (always one).
        GET "/clusters" [Role] clusters;
        /// Get the service URLs of a cluster.
        GET "/clusters/{cluster}" [Superuser] cluster;
        /// List brokers (always one).
        GET "/brokers" [Superuser] brokers;
        /// List the brokers of a cluster.
        GET "/brokers/{cluster}" [Superuser] cluster_brokers;
        /// Get the leader broker.
        GET "/brokers/leaderBroker" [Superuser] leader;
        /// Get the weir version.
        GET "/brokers/version" [Role] version;
        /// List dynamic configuration keys (always empty).
        GET "/brokers/configuration" [Superuser] async || Json(Vec::<String>::new());
        /// Get dynamic configuration values (always empty).
        GET "/brokers/configuration/values" [Superuser] async || Json(BTreeMap::<String, String>::new());
        /// Get the runtime configuration (only clusterName).
        GET "/brokers/configuration/runtime" [Role] runtime;
        /// Check broker health (same as readiness).
        GET "/brokers/health" [Superuser] health;
        /// Check broker readiness.
        GET "/brokers/ready" [Role] health;
    }
}

async fn clusters(admin: Shared) -> Json<Vec<String>> {
    Json(vec![admin.options.cluster.clone()])
}

fn check_cluster(admin: &Admin, cluster: &str) -> ApiResult<()> {
    match cluster == admin.options.cluster {
        true => Ok(()),
        false => Err(ApiError::not_found("Cluster does not exist")),
    }
}

/// The service URLs of a cluster, which are always empty.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ClusterData {
    service_url: &'static str,
    broker_service_url: &'static str,
}

async fn cluster(admin: Shared, path: PathNames) -> ApiResult<Json<ClusterData>> {
    check_cluster(&admin, &path.cluster)?;
    Ok(Json(ClusterData { service_url: "", broker_service_url: "" }))
}

/// Returns the `Host` header, which is the address that the client used to reach weir.
pub(crate) fn host(headers: &HeaderMap) -> String {
    headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default().to_owned()
}

async fn brokers(headers: HeaderMap) -> Json<Vec<String>> {
    Json(vec![host(&headers)])
}

async fn cluster_brokers(admin: Shared, path: PathNames, headers: HeaderMap) -> ApiResult<Json<Vec<String>>> {
    check_cluster(&admin, &path.cluster)?;
    Ok(Json(vec![host(&headers)]))
}

/// A broker and its admin URL.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct BrokerInfo {
    broker_id: String,
    service_url: String,
}

async fn leader(headers: HeaderMap) -> Json<BrokerInfo> {
    let host = host(&headers);
    Json(BrokerInfo { service_url: format!("http://{host}"), broker_id: host })
}

async fn version() -> &'static str {
    env!("CARGO_PKG_VERSION")
}

/// The supported part of Pulsar's runtime configuration.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct RuntimeConfiguration {
    cluster_name: String,
}

/// `pulsar-admin clusters list` calls this to identify the current cluster.
async fn runtime(admin: Shared) -> Json<RuntimeConfiguration> {
    Json(RuntimeConfiguration { cluster_name: admin.options.cluster.clone() })
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct HealthParams {
    #[serde(default)]
    broker_id: String,
}

/// Pulsar's readiness endpoint. Returns `ok`, or 503 with the same reason as `/weir/v1/ready`.
async fn health(
    admin: Shared,
    QueryParams(HealthParams { broker_id }): QueryParams<HealthParams>,
    headers: HeaderMap,
) -> ApiResult<&'static str> {
    // The broker list reports the admin address as the broker ID, and a lookup reports the Pulsar address.
    if !["", &host(&headers), &admin.pulsar_address()].contains(&broker_id.as_str()) {
        return Err(ApiError::not_found(format!("broker {broker_id:?} does not exist")));
    }
    match status::unready_reason(&admin).await {
        None => Ok("ok"),
        Some(reason) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)),
    }
}
