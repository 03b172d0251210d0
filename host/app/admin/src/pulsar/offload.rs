//! Admin routes for tiered storage: triggering an offload, its status, and the offload policies of namespaces
//! and topics.
//!
//! Source of paths, fields and messages: Pulsar's `PersistentTopics`, `Namespaces` and `OffloadPoliciesImpl`.

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use weir_broker::{OffloadPolicy, PolicyScope};
use weir_store::ReadPriority;
use weir_threshold::Status;
use weir_types::{Domain, Position, TopicName};

use super::embedded::Embedded;
use super::lookup::not_found;
use super::messages::PulsarMessageId;
use super::policies::{AppliedParams, OptionalJson};
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};

/// Pulsar's offload driver names.
const DRIVERS: [&str; 6] = ["S3", "aws-s3", "google-cloud-storage", "filesystem", "azureblob", "aliyun-oss"];

/// Returns Pulsar's driver name for an `offload.to` location.
fn driver(to: &str) -> Option<&'static str> {
    match to.split_once("://").map(|(scheme, _)| scheme) {
        _ if to.is_empty() => None,
        Some("s3" | "s3a") => Some("aws-s3"),
        Some("gs") => Some("google-cloud-storage"),
        Some("azure" | "az") => Some("azureblob"),
        _ => Some("filesystem"),
    }
}

/// Returns the bucket or container of an `offload.to` location.
fn bucket(to: &str) -> Option<&str> {
    to.split_once("://").and_then(|(_, rest)| rest.split('/').next()).filter(|bucket| !bucket.is_empty())
}

pub(crate) fn topic_routes() -> Api {
    routes! {
        /// Get the status of the latest offload.
        GET "/offload" [TenantAdmin] status;
        /// Offload the ledgers before a message ID.
        PUT "/offload" [TenantAdmin] trigger, body::<MessageId>("a message ID");
        /// Get the offload policies of a topic.
        GET "/offloadPolicies" [TenantAdmin] topic_policy;
        /// Set the offload policies of a topic.
        POST "/offloadPolicies" [TenantAdmin] set_policy, body::<OffloadPolicies>("Pulsar's OffloadPolicies");
        /// Remove the offload policies of a topic.
        DELETE "/offloadPolicies" [TenantAdmin] remove_policy;
    }
}

pub(crate) fn namespace_routes() -> Api {
    routes! {
        /// Get the offload size threshold, in bytes.
        GET "/offloadThreshold" [TenantAdmin] threshold;
        /// Set the offload size threshold.
        PUT "/offloadThreshold" [TenantAdmin] set_threshold, body::<i64>("a number of bytes");
        /// Get the offload age threshold, in seconds.
        GET "/offloadThresholdInSeconds" [TenantAdmin] threshold_seconds;
        /// Set the offload age threshold.
        PUT "/offloadThresholdInSeconds" [TenantAdmin] set_threshold_seconds, body::<i64>("a number of seconds");
        /// Get the offload deletion lag (how long an offloaded ledger stays on disk), in milliseconds.
        GET "/offloadDeletionLagMs" [TenantAdmin] deletion_lag;
        /// Set the offload deletion lag.
        PUT "/offloadDeletionLagMs" [TenantAdmin] set_deletion_lag, body::<i64>("a number of milliseconds");
        /// Remove the offload deletion lag.
        DELETE "/offloadDeletionLagMs" [TenantAdmin] clear_deletion_lag;
        /// Get the offload policies of a namespace.
        GET "/offloadPolicies" [TenantAdmin] policy;
        /// Set the offload policies of a namespace.
        POST "/offloadPolicies" [TenantAdmin] set_policy, body::<OffloadPolicies>("Pulsar's OffloadPolicies");
        /// Remove the offload policies of a namespace.
        DELETE "/removeOffloadPolicies" [TenantAdmin] remove_policy;
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct MessageId {
    ledger_id: i64,
    entry_id: i64,
}

/// Starts offloading everything before the message ID in the body. Responds once the offload has started.
async fn trigger(admin: Embedded, name: TopicName, RequestBody(body): RequestBody) -> ApiResult<StatusCode> {
    check_single_topic(&admin, &name)?;
    let body = if body.trim_ascii().is_empty() { &b"null"[..] } else { &body };
    let expected = "a message ID such as {\"ledgerId\": 7, \"entryId\": 0, \"partitionIndex\": -1}";
    let id = from_json::<Option<Map<String, Value>>>(body, expected)?;
    let id = id.ok_or_else(|| ApiError::bad_request("messageId is null"))?;
    // Deserializing the struct directly would also accept an array of two numbers.
    let id = serde_json::from_value::<MessageId>(Value::Object(id));
    let id = id.map_err(|error| ApiError::bad_request(format!("the body is not {expected}: {error}")))?;
    // Entry -1 is the position before the first entry of a ledger.
    let before = Position { ledger: id.ledger_id.cast_unsigned(), entry: id.entry_id.max(0).cast_unsigned() };
    admin.broker.trigger_offload(&name, before).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The progress or result of the latest offload.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct OffloadStatus {
    /// `NOT_RUN`, `RUNNING`, `SUCCESS` or `ERROR`.
    status: &'static str,
    last_error: String,
    first_unoffloaded_message: PulsarMessageId,
    offloaded_bytes: u64,
    total_bytes: u64,
}

/// Returns Pulsar's offload status, extended with the progress in bytes.
async fn status(admin: Embedded, name: TopicName) -> ApiResult<Json<OffloadStatus>> {
    check_single_topic(&admin, &name)?;
    let offload = admin.broker.offload_status(&name).await?;
    let first = match &offload.status {
        Status::Success { first_unoffloaded } => Some(Position { ledger: *first_unoffloaded, entry: 0 }),
        Status::NotRun | Status::Running | Status::Error(_) => None,
    };
    Ok(Json(OffloadStatus {
        status: offload.status.word(),
        last_error: offload.status.last_error().to_owned(),
        first_unoffloaded_message: PulsarMessageId::new(first, None),
        offloaded_bytes: offload.done_bytes,
        total_bytes: offload.total_bytes,
    }))
}

/// Checks that the name is a non-partitioned persistent topic or a single partition, because only those have
/// ledgers.
fn check_single_topic(admin: &Embedded, name: &TopicName) -> ApiResult<()> {
    if name.domain() == Domain::NonPersistent {
        return Err(ApiError::unsupported("Need to provide a persistent topic name"));
    }
    match admin.broker.info(&name.base()) {
        None => Err(not_found(name)),
        Some(info) if info.partitions.is_some() && name.partition().is_none() => Err(ApiError::not_found(
            format!("{name} is a partitioned topic; offload each partition separately"),
        )),
        Some(_) => Ok(()),
    }
}

async fn threshold(admin: Embedded, scope: PolicyScope) -> ApiResult<Json<i64>> {
    Ok(Json(admin.broker.offload_policy(&scope)?.threshold_bytes.unwrap_or(-1)))
}

async fn threshold_seconds(admin: Embedded, scope: PolicyScope) -> ApiResult<Json<i64>> {
    Ok(Json(admin.broker.offload_policy(&scope)?.threshold_seconds.unwrap_or(-1)))
}

async fn deletion_lag(admin: Embedded, scope: PolicyScope) -> ApiResult<OptionalJson<i64>> {
    Ok(OptionalJson(admin.broker.offload_policy(&scope)?.deletion_lag_millis))
}

async fn set_threshold(admin: Embedded, scope: PolicyScope, body: RequestBody) -> ApiResult<StatusCode> {
    let bytes = from_json(&body.0, "a number of bytes (negative disables the threshold)")?;
    change(&admin, scope, move |policy| policy.threshold_bytes = Some(bytes)).await
}

async fn set_threshold_seconds(
    admin: Embedded,
    scope: PolicyScope,
    body: RequestBody,
) -> ApiResult<StatusCode> {
    let seconds = from_json(&body.0, "a number of seconds (negative disables the threshold)")?;
    change(&admin, scope, move |policy| policy.threshold_seconds = Some(seconds)).await
}

async fn set_deletion_lag(admin: Embedded, scope: PolicyScope, body: RequestBody) -> ApiResult<StatusCode> {
    let lag = from_json(&body.0, "a number of milliseconds (negative disables deletion)")?;
    change(&admin, scope, move |policy| policy.deletion_lag_millis = Some(lag)).await
}

async fn clear_deletion_lag(admin: Embedded, scope: PolicyScope) -> ApiResult<StatusCode> {
    change(&admin, scope, |policy| policy.deletion_lag_millis = None).await
}

async fn policy(admin: Embedded, scope: PolicyScope) -> ApiResult<OptionalJson<OffloadPolicies>> {
    Ok(OptionalJson(OffloadPolicies::show(&admin, &admin.broker.offload_policy(&scope)?)))
}

/// Returns the offload policy of a topic. With `applied`, returns the effective policy merged from all
/// levels.
async fn topic_policy(
    admin: Embedded,
    name: TopicName,
    QueryParams(AppliedParams { applied }): QueryParams<AppliedParams>,
) -> ApiResult<OptionalJson<OffloadPolicies>> {
    let mut policy = admin.broker.offload_policy(&PolicyScope::Topic(name.clone()))?;
    if applied {
        let rule = admin.broker.offload_rule(&name);
        let number = |number: Option<u64>| Some(number.map_or(-1, |n| i64::try_from(n).unwrap_or(i64::MAX)));
        policy = OffloadPolicy {
            threshold_bytes: number(rule.automatic.bytes),
            threshold_seconds: number(rule.automatic.seconds),
            deletion_lag_millis: number(
                rule.deletion_lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
            ),
            read_first: Some(rule.read_first),
        };
    }
    Ok(OptionalJson(OffloadPolicies::show(&admin, &policy)))
}

async fn remove_policy(admin: Embedded, scope: PolicyScope) -> ApiResult<StatusCode> {
    change(&admin, scope, |policy| *policy = OffloadPolicy::default()).await
}

async fn set_policy(admin: Embedded, scope: PolicyScope, body: RequestBody) -> ApiResult<StatusCode> {
    let requested: Option<OffloadPolicies> =
        from_json(&body.0, "offload policies such as {\"managedLedgerOffloadThresholdInBytes\": 0}")?;
    let requested =
        requested.ok_or_else(|| ApiError::bad_request("the offload policies must not be null"))?;
    let policy = requested.read(&admin)?;
    change(&admin, scope, move |current| *current = policy).await
}

async fn change(
    admin: &Embedded,
    scope: PolicyScope,
    change: impl FnOnce(&mut OffloadPolicy) + Send + 'static,
) -> ApiResult<StatusCode> {
    admin.broker.change_offload_policy(scope, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The supported subset of Pulsar's `OffloadPolicies`. All ledgers are offloaded to the same object store.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct OffloadPolicies {
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_ledger_offload_driver: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_ledger_offload_bucket: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_ledger_offload_threshold_in_bytes: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_ledger_offload_threshold_in_seconds: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_ledger_offload_deletion_lag_in_millis: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_ledger_offloaded_read_priority: Option<String>,
    /// Object store settings, and tuning options of Pulsar's offloaders (threads, buffer sizes), which are
    /// only hints.
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl OffloadPolicies {
    /// Returns `None` if the policy sets nothing.
    pub(crate) fn show(admin: &Embedded, policy: &OffloadPolicy) -> Option<Self> {
        let to = &admin.options.offload.to;
        let priority = policy.read_first.map(|first| match first {
            ReadPriority::Disk => "BOOKKEEPER_FIRST",
            ReadPriority::Objects => "TIERED_STORAGE_FIRST",
        });
        (!policy.is_empty()).then(|| Self {
            managed_ledger_offload_driver: driver(to).map(str::to_owned),
            managed_ledger_offload_bucket: bucket(to).map(str::to_owned),
            others: Map::new(),
            managed_ledger_offload_threshold_in_bytes: policy.threshold_bytes,
            managed_ledger_offload_threshold_in_seconds: policy.threshold_seconds,
            managed_ledger_offload_deletion_lag_in_millis: policy.deletion_lag_millis,
            managed_ledger_offloaded_read_priority: priority.map(str::to_owned),
        })
    }

    /// Returns a field that selects an object store or credentials other than the configured ones.
    fn conflicting_setting(&self, admin: &Embedded) -> Option<&str> {
        let offload = &admin.options.offload;
        let own_bucket = bucket(&offload.to).unwrap_or_default();
        if let Some(requested) = &self.managed_ledger_offload_driver {
            let requested = if requested.eq_ignore_ascii_case("S3") { "aws-s3" } else { requested };
            if !driver(&offload.to).is_some_and(|own| own.eq_ignore_ascii_case(requested)) {
                return Some("managedLedgerOffloadDriver");
            }
        }
        if !["", own_bucket].contains(&self.managed_ledger_offload_bucket.as_deref().unwrap_or_default()) {
            return Some("managedLedgerOffloadBucket");
        }
        let effective = |configured: &str, variables: [&str; 2]| match configured {
            "" => variables.iter().find_map(|name| std::env::var(name).ok()).unwrap_or_default(),
            configured => configured.to_owned(),
        };
        let region = effective(&offload.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let endpoint = effective(&offload.endpoint, ["AWS_ENDPOINT_URL", "AWS_ENDPOINT"]);
        // Pulsar repeats each of these fields with a prefix for each driver.
        let configured = [
            ("OffloadBucket", own_bucket),
            ("OffloadRegion", &region),
            ("ServiceEndpoint", &endpoint),
            ("fileSystemURI", &offload.to),
            ("fileSystemProfilePath", ""),
            ("CredentialId", ""),
            ("CredentialSecret", ""),
            ("OffloadRole", ""),
            ("ServiceAccountKeyFile", ""),
            ("ExtraConfigurations", ""),
        ];
        let is_unset = |value: &Value| value.is_null() || value == "" || *value == json!({});
        let mut given = self.others.iter().filter(|(_, value)| !is_unset(value));
        let conflicting = given.find(|(field, value)| {
            configured.iter().any(|(suffix, own)| field.ends_with(suffix) && value.as_str() != Some(own))
        });
        conflicting.map(|(field, _)| field.as_str())
    }

    pub(crate) fn read(self, admin: &Embedded) -> ApiResult<OffloadPolicy> {
        let reject = ApiError::invalid_for_pulsar;
        if let Some(driver) = &self.managed_ledger_offload_driver
            && !DRIVERS.iter().any(|known| known.eq_ignore_ascii_case(driver))
        {
            return Err(reject(format!("The driver is not supported, support value: {}", DRIVERS.join(","))));
        }
        let read_first = match self.managed_ledger_offloaded_read_priority.as_deref() {
            None => None,
            Some("BOOKKEEPER_FIRST" | "bookkeeper-first") => Some(ReadPriority::Disk),
            Some("TIERED_STORAGE_FIRST" | "tiered-storage-first") => Some(ReadPriority::Objects),
            Some(other) => {
                let expected = "expected BOOKKEEPER_FIRST or TIERED_STORAGE_FIRST";
                return Err(reject(format!("invalid read priority {other:?}; {expected}")));
            }
        };
        if let Some(field) = self.conflicting_setting(admin) {
            return Err(reject(format!(
                "{field} differs from weir's configuration: all ledgers go to one object store \
                     (offload.to) with one set of credentials; omit the field"
            )));
        }
        Ok(OffloadPolicy {
            threshold_bytes: self.managed_ledger_offload_threshold_in_bytes,
            threshold_seconds: self.managed_ledger_offload_threshold_in_seconds,
            deletion_lag_millis: self.managed_ledger_offload_deletion_lag_in_millis,
            read_first,
        })
    }
}
