//! Admin routes for subscriptions. On a partitioned topic they apply to all partitions.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_broker::{BrokerError, SubscriptionStart};
use weir_filter::consumer_filter::{PROPERTY, text_in};
use weir_inspect::BacklogAnalysis;
use weir_types::{MessagePosition, Position, SeekTo, TopicName};

use super::embedded::Embedded;
use super::lookup::{combine_results, topics};
use super::messages::MessageIdRequest;
use crate::Shared;
use crate::http::access::Access;
use crate::http::announced::Announced;
use crate::http::errors::ApiResult;
use crate::http::extractors::{ForceParams, PathNames, QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};
use crate::weir::audit;

pub(crate) fn routes() -> Api {
    routes! {
        /// List the subscriptions of a topic.
        GET "/subscriptions" [Consume] list;
        /// Create a subscription.
        PUT "/subscription/{subscription}" [Consume] create,
            body::<CreateRequest>("the start position: a message ID or \"earliest\""), optional();
        /// Delete a subscription.
        DELETE "/subscription/{subscription}" [Consume] delete;
        /// Analyze how the filters of a subscription would treat its backlog.
        POST "/subscription/{subscription}/analyzeBacklog" [Consume, required RefusedWithExemptions] analyze,
            body::<StartPosition>("the message ID to start from"), optional();
        /// Get the properties of a subscription.
        GET "/subscription/{subscription}/properties" [Consume] show_properties;
        /// Replace the properties of a subscription, which filters can read.
        PUT "/subscription/{subscription}/properties" [Consume] set_properties,
            body::<BTreeMap<String, String>>("a map of properties");
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("type" = ["object", "string"], "pattern" = "^(earliest|latest)$"))]
struct CreateRequest {
    ledger_id: Option<i64>,
    entry_id: Option<i64>,
    properties: Option<BTreeMap<String, String>>,
}

async fn list(admin: Embedded, name: TopicName) -> ApiResult<Json<Vec<String>>> {
    let topics = topics(&admin.broker, &name, false).await?;
    let all: BTreeSet<String> = topics.iter().flat_map(|topic| topic.subscriptions()).collect();
    Ok(Json(all.into_iter().collect()))
}

/// Creates a subscription. The body is the ID of its first message, `"earliest"`, or `"latest"`, which is the
/// default. An ID may be accompanied by `properties`, as Pulsar's clients send them.
async fn create(
    admin: Embedded,
    name: TopicName,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let (to, properties) = read_start(&body)?;
    if properties.contains_key(PROPERTY) {
        admin.access.require_any_subscription(&name).await?;
    }
    let start = match to {
        SeekTo::Earliest => SubscriptionStart::Earliest,
        SeekTo::Position(position) | SeekTo::Message(MessagePosition { position, .. }) => {
            SubscriptionStart::At(position)
        }
        SeekTo::Latest | SeekTo::PublishTime(_) => SubscriptionStart::Latest,
    };
    let topics = topics(&admin.broker, &name, true).await?;
    let announced = match properties.get(PROPERTY) {
        Some(filter) => announce_filter(&admin.access, &name, &path.subscription, Some(filter)).await?,
        None => Announced::default(),
    };
    let mut results = Vec::new();
    for topic in topics {
        let created = topic.create_subscription_with(&path.subscription, start, properties.clone()).await;
        if created.is_ok() && matches!(to, SeekTo::Message(MessagePosition { index: 1.., .. })) {
            topic.seek(&path.subscription, to).await?;
        }
        results.push(created);
    }
    announced.finish(results.iter().any(Result::is_ok)).await;
    combine_results(results, |error| matches!(error, BrokerError::AlreadyExists(_)))
}

/// Parses the start position and the properties of a new subscription.
fn read_start(body: &[u8]) -> ApiResult<(SeekTo, BTreeMap<String, String>)> {
    const EXPECTED: &str =
        "\"earliest\", \"latest\" or {\"ledgerId\": 5, \"entryId\": 3, \"properties\": {…}}";
    match String::from_utf8_lossy(body).trim().trim_matches('"').to_ascii_lowercase().as_str() {
        "earliest" => return Ok((SeekTo::Earliest, BTreeMap::new())),
        "" | "null" | "latest" => return Ok((SeekTo::Latest, BTreeMap::new())),
        _ => {}
    }
    let CreateRequest { properties, ledger_id, entry_id } = from_json(body, EXPECTED)?;
    let to = if ledger_id.or(entry_id).is_some() {
        MessageIdRequest::read(body)?.seek_target()
    } else {
        SeekTo::Latest
    };
    Ok((to, properties.unwrap_or_default()))
}

async fn delete(
    admin: Embedded,
    name: TopicName,
    path: PathNames,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    let mut deleted = Vec::new();
    for topic in topics(&admin.broker, &name, false).await? {
        deleted.push(topic.delete_subscription(&path.subscription, params.force).await);
    }
    combine_results(deleted, |error| matches!(error, BrokerError::SubscriptionNotFound(_)))
}

async fn show_properties(
    admin: Embedded,
    name: TopicName,
    path: PathNames,
) -> ApiResult<Json<BTreeMap<String, String>>> {
    let mut properties = BTreeMap::new();
    for topic in topics(&admin.broker, &name, false).await? {
        properties.extend(
            topic.subscription_properties(&path.subscription)?.iter().map(|(k, v)| (k.clone(), v.clone())),
        );
    }
    Ok(Json(properties))
}

/// Replaces the subscription's properties with the JSON map in the body.
async fn set_properties(
    admin: Embedded,
    name: TopicName,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let properties: BTreeMap<String, String> =
        from_json(&body, "a map of properties such as {\"region\": \"west\"}")?;
    let (filter, mut is_audited) = (properties.get(PROPERTY).map(String::as_str), false);
    if filter.is_some() {
        admin.access.require_any_subscription(&name).await?;
    }
    for topic in topics(&admin.broker, &name, false).await? {
        let is_changed = text_in(&*topic.subscription_properties(&path.subscription)?) != filter;
        let announced = match is_changed && !is_audited {
            true => announce_filter(&admin.access, &name, &path.subscription, filter).await?,
            false => Announced::default(),
        };
        is_audited |= is_changed;
        let stored = topic.set_subscription_properties(&path.subscription, properties.clone()).await;
        announced.finish(stored.is_ok()).await;
        stored?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Records the `weir.filter` that is about to be stored on a subscription, because it acts like a binding.
pub(crate) async fn announce_filter(
    access: &Access,
    topic: &TopicName,
    subscription: &str,
    filter: Option<&str>,
) -> ApiResult<Announced> {
    let detail = format!("subscription {subscription:?}, {}", filter.unwrap_or("no filter"));
    access.announce("subscription.filter", audit::of_topic(topic, detail)).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct StartPosition {
    ledger_id: i64,
    entry_id: i64,
}

/// Reports how the subscription's filters would treat its backlog. The optional body is the start position,
/// as Pulsar's `ResetCursorData`.
async fn analyze(
    admin: Shared,
    name: TopicName,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<Json<BacklogAnalysis>> {
    let from = match body.trim_ascii() {
        b"" | b"null" => None,
        body => {
            let StartPosition { ledger_id, entry_id } = from_json(body, "{\"ledgerId\": 5, \"entryId\": 3}")?;
            // -1:-1 is the earliest position.
            let number = |number: i64| u64::try_from(number).ok();
            number(ledger_id).map(|ledger| Position { ledger, entry: number(entry_id).unwrap_or(0) })
        }
    };
    Ok(Json(admin.backend().analyze_backlog(&name, &path.subscription, from).await?))
}
