//! Clusters and brokers: there is one of each, and this is it.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Api, get};
use super::errors::Refusal;
use super::names::{One, Params};
use super::{Admin, Shared, status};

pub(super) fn routes() -> Api {
    Api::new()
        .route("/clusters", get(clusters, "The clusters: there is one"))
        .route("/clusters/{cluster}", get(cluster, "Where a cluster is served"))
        .route("/brokers", get(brokers, "The brokers: there is one"))
        .route("/brokers/{cluster}", get(brokers_of, "The brokers of a cluster"))
        .route("/brokers/leaderBroker", get(leader, "The broker that leads the others"))
        .route("/brokers/version", get(version, "The version of weir"))
        .route("/brokers/configuration", get(no_names, "Settings that can be changed while it runs: none"))
        .route("/brokers/configuration/values", get(no_values, "Such settings that were changed: none"))
        .route("/brokers/configuration/runtime", get(runtime, "Of Pulsar's settings, the cluster's name"))
        .route("/brokers/health", get(health, "Whether clients may come").query(&["brokerId"]))
        .route("/brokers/ready", get(health, "The same").query(&["brokerId"]))
}

async fn clusters(State(admin): Shared) -> Json<Vec<String>> {
    Json(vec![admin.config.broker.cluster.clone()])
}

fn is_ours(admin: &Admin, cluster: &str) -> Result<(), Refusal> {
    match cluster == admin.config.broker.cluster {
        true => Ok(()),
        false => Err(Refusal::not_found("Cluster does not exist")),
    }
}

async fn cluster(State(admin): Shared, One(cluster): One) -> Result<Json<Value>, Refusal> {
    is_ours(&admin, &cluster)?;
    Ok(Json(json!({ "serviceUrl": "", "brokerServiceUrl": "" })))
}

/// As whoever asks has reached it.
fn host(headers: &HeaderMap) -> String {
    headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default().to_owned()
}

async fn brokers(headers: HeaderMap) -> Json<Vec<String>> {
    Json(vec![host(&headers)])
}

async fn brokers_of(
    State(admin): Shared,
    One(cluster): One,
    headers: HeaderMap,
) -> Result<Json<Vec<String>>, Refusal> {
    is_ours(&admin, &cluster)?;
    Ok(Json(vec![host(&headers)]))
}

async fn leader(headers: HeaderMap) -> Json<Value> {
    let host = host(&headers);
    Json(json!({ "brokerId": host, "serviceUrl": format!("http://{host}") }))
}

async fn version() -> &'static str {
    env!("CARGO_PKG_VERSION")
}

async fn no_names() -> Json<Vec<String>> {
    Json(Vec::new())
}

async fn no_values() -> Json<Value> {
    Json(json!({}))
}

/// `pulsar-admin clusters list` asks which one it is talking to.
async fn runtime(State(admin): Shared) -> Json<Value> {
    Json(json!({ "clusterName": admin.config.broker.cluster }))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HealthParams {
    #[serde(default)]
    broker_id: String,
}

/// Pulsar's readiness address: `ok`, or 503 with the reason that weir's own gives.
async fn health(
    State(admin): Shared,
    Params(HealthParams { broker_id }): Params<HealthParams>,
    headers: HeaderMap,
) -> Result<&'static str, Refusal> {
    // The list of brokers gives the admin address as the id, and a lookup gives the Pulsar address.
    if !["", &host(&headers), &admin.pulsar_address()].contains(&broker_id.as_str()) {
        return Err(Refusal::not_found(format!("broker {broker_id:?} does not exist")));
    }
    match status::unready(&admin).await {
        None => Ok("ok"),
        Some(reason) => Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, reason)),
    }
}
