//! Admin routes that read stored messages and move subscription cursors.
//!
//! Source of paths and formats: Pulsar's `PersistentTopics`.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::{BrokerError, PositionedEntry};
use weir_filter::observations::Behaviour;
use weir_types::{MessagePosition, Position, SeekTo, TopicName};

use super::embedded::Embedded;
use super::lookup::{combine_results, topics};
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{PathNames, PathParams, QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};
use crate::http::signature::Content;

pub(crate) fn routes() -> Api {
    let routes = routes! {
        /// Get the ID of the last message.
        GET "/lastMessageId" [Consume] last;
        /// Get the ID of the first message published at or after a timestamp.
        GET "/messageid/{timestamp}" [Consume] published_since;
        /// Get a message by ID: the payload in the body and the metadata in headers.
        GET "/ledger/{ledger}/entry/{entry}" [Consume, shows Content, required Refused] get_entry, returns(Content::Bytes);
        /// Get the nth stored message, counted from the earliest or the latest.
        GET "/examinemessage" [Consume, shows Content, required Refused] examine, returns(Content::Bytes);
        /// Get the number of bytes stored from a message ID onwards.
        PUT "/backlogSize" [Consume] backlog_size, body::<MessageIdRequest>("a message ID");
        /// Expire the messages of all subscriptions that are older than the given number of seconds.
        POST "/all_subscription/expireMessages/{seconds}" [TenantAdmin] expire;
    };
    routes.nest("/subscription/{subscription}", cursor_routes())
}

fn cursor_routes() -> Api {
    routes! {
        /// Peek at the nth unacknowledged message of a subscription without moving its cursor.
        GET "/position/{number}" [Consume, shows Content, required Refused] peek, returns(Content::Bytes);
        /// Reset a subscription to a message ID.
        POST "/resetcursor" [Consume] reset, body::<MessageIdRequest>("a message ID, and whether that message is excluded");
        /// Reset a subscription to a publish time, in milliseconds since the Unix epoch.
        POST "/resetcursor/{timestamp}" [Consume] reset_to_time;
        /// Clear the backlog of a subscription.
        POST "/skip_all" [Consume] skip_all;
        /// Skip the next entries of a subscription, including delivered ones; a batch counts as one entry.
        POST "/skip/{number}" [Consume] skip;
        /// Expire the messages of a subscription that are older than the given number of seconds.
        POST "/expireMessages/{seconds}" [Consume] expire;
    }
}

/// Source: Pulsar's `MessageIdImpl` and `ResetCursorData`.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageIdRequest {
    ledger_id: i64,
    entry_id: i64,
    /// A negative or missing index selects the whole entry.
    batch_index: Option<i32>,
    #[serde(default, alias = "isExcluded")]
    excluded: bool,
}

impl MessageIdRequest {
    pub(crate) fn read(body: &[u8]) -> ApiResult<Self> {
        from_json(body, "a message ID such as {\"ledgerId\": 5, \"entryId\": 3}")
    }

    /// Converts the ID to a seek target. −1:−1 is the earliest position, and `i64::MAX` for both parts is the
    /// latest.
    pub(crate) fn seek_target(&self) -> SeekTo {
        match (u64::try_from(self.ledger_id), u64::try_from(self.entry_id)) {
            (Ok(ledger), _) if ledger >= i64::MAX as u64 => SeekTo::Latest,
            (Ok(ledger), Ok(entry)) => match self.batch_index.and_then(|index| u32::try_from(index).ok()) {
                Some(index) => SeekTo::Message(MessagePosition {
                    position: Position { ledger, entry },
                    index: index + u32::from(self.excluded),
                }),
                None => SeekTo::Position(Position { ledger, entry: entry + u64::from(self.excluded) }),
            },
            (Ok(ledger), Err(_)) => SeekTo::Position(Position { ledger, entry: 0 }),
            (Err(_), _) => SeekTo::Earliest,
        }
    }
}

/// A message ID. A part that does not apply is -1.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PulsarMessageId {
    ledger_id: i64,
    entry_id: i64,
    partition_index: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_index: Option<u32>,
}

impl PulsarMessageId {
    pub(crate) fn new(position: Option<Position>, partition: Option<u32>) -> Self {
        let (ledger_id, entry_id) =
            position.map_or((-1, -1), |it| (it.ledger.cast_signed(), it.entry.cast_signed()));
        Self { ledger_id, entry_id, partition_index: partition.map_or(-1, i64::from), batch_index: None }
    }
}

fn id(topic: &TopicName, position: Option<Position>) -> Json<PulsarMessageId> {
    Json(PulsarMessageId::new(position, topic.partition()))
}

/// Builds Pulsar's HTTP response for an entry.
fn entry_response(admin: &Embedded, (position, entry): &PositionedEntry) -> ApiResult<Response> {
    let limit = admin.options.limits.max_message_size.bytes();
    let unreadable = |reason| ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, reason);
    let (headers, payload) = weir_pulsar_common::as_http(entry, limit).map_err(unreadable)?;
    let mut response = Response::new(Body::from(payload));
    let content_type = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    let id_header = ("X-Pulsar-Message-ID", format!("{}:{}", position.ledger, position.entry));
    for (name, value) in std::iter::once(id_header).chain(headers) {
        let name =
            HeaderName::from_bytes(name.as_bytes()).expect("header names contain only letters and dashes");
        // Omit a value that is invalid in a header, such as a key with a line feed, and still return the
        // message.
        if let Ok(value) = HeaderValue::from_str(&value) {
            response.headers_mut().insert(name, value);
        }
    }
    Ok(response)
}

async fn last(admin: Embedded, name: TopicName) -> ApiResult<Json<PulsarMessageId>> {
    let topic = admin.broker.topic(&name, false).await?;
    let Some(last) = topic.last() else { return Ok(id(&name, None)) };
    let mut id = id(&name, Some(last));
    match topic.entry(last).await {
        Ok((_, entry)) => id.batch_index = weir_pulsar::last_batch_index(&entry),
        // Retention has deleted the entry.
        Err(BrokerError::MessageNotFound(_)) => {}
        Err(other) => return Err(other.into()),
    }
    Ok(id)
}

#[derive(Deserialize, JsonSchema)]
struct TimestampPath {
    timestamp: u64,
}

async fn published_since(
    admin: Embedded,
    name: TopicName,
    PathParams(TimestampPath { timestamp }): PathParams<TimestampPath>,
) -> ApiResult<Json<PulsarMessageId>> {
    let topic = admin.broker.topic(&name, false).await?;
    Ok(id(&name, Some(topic.published_since(timestamp).await?)))
}

async fn get_entry(
    admin: Embedded,
    name: TopicName,
    PathParams(EntryPath { ledger, entry }): PathParams<EntryPath>,
) -> ApiResult<Response> {
    let topic = admin.broker.topic(&name, false).await?;
    entry_response(&admin, &topic.entry(Position { ledger, entry }).await?)
}

#[derive(Deserialize, JsonSchema)]
struct EntryPath {
    ledger: u64,
    entry: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ExamineParams {
    /// `earliest`, or `latest` (the default).
    initial_position: Option<String>,
    /// Counted from 1. If it is missing or 0, it is 1.
    #[serde(default)]
    message_position: u64,
}

async fn examine(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<ExamineParams>,
) -> ApiResult<Response> {
    let from_end = match params.initial_position.as_deref() {
        None | Some("latest") => true,
        Some("earliest") => false,
        Some(other) => {
            let reason = format!("initialPosition is {other:?}, expected earliest or latest");
            return Err(ApiError::invalid_for_pulsar(reason));
        }
    };
    let topic = admin.broker.topic(&name, false).await?;
    entry_response(&admin, &topic.nth_entry(params.message_position.max(1), from_end).await?)
}

async fn backlog_size(
    admin: Embedded,
    name: TopicName,
    RequestBody(body): RequestBody,
) -> ApiResult<Json<u64>> {
    let topic = admin.broker.topic(&name, false).await?;
    Ok(Json(match MessageIdRequest::read(&body)?.seek_target() {
        SeekTo::Position(position) | SeekTo::Message(MessagePosition { position, .. }) => {
            topic.bytes_from(position).await?
        }
        SeekTo::Latest => 0,
        _ => topic.bytes_from(Position { ledger: 0, entry: 0 }).await?,
    }))
}

#[derive(Deserialize, JsonSchema)]
struct CountPath {
    subscription: String,
    number: u64,
}

async fn peek(
    admin: Embedded,
    name: TopicName,
    PathParams(CountPath { subscription, number }): PathParams<CountPath>,
) -> ApiResult<Response> {
    let topic = admin.broker.topic(&name, false).await?;
    // Pulsar creates a missing subscription here, at the earliest message.
    if !topic.subscriptions().contains(&subscription) {
        match topic.create_subscription(&subscription, weir_broker::SubscriptionStart::Earliest).await {
            Ok(()) | Err(BrokerError::AlreadyExists(_)) => {}
            Err(other) => return Err(other.into()),
        }
    }
    entry_response(&admin, &topic.peek(&subscription, number.max(1)).await?)
}

async fn reset(
    admin: Embedded,
    name: TopicName,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let to = MessageIdRequest::read(&body)?.seek_target();
    let topic = admin.broker.topic(&name, false).await?;
    topic.end_recovery(&path.subscription).await?;
    topic.seek(&path.subscription, to).await?;
    admin.bindings.observations().add(Behaviour::Sought, &name, &path.subscription);
    Ok(StatusCode::NO_CONTENT)
}

async fn reset_to_time(
    admin: Embedded,
    name: TopicName,
    path: PathNames,
    PathParams(TimestampPath { timestamp }): PathParams<TimestampPath>,
) -> ApiResult<StatusCode> {
    seek_all(&admin, &name, &path.subscription, SeekTo::PublishTime(timestamp)).await
}

async fn skip_all(admin: Embedded, name: TopicName, path: PathNames) -> ApiResult<StatusCode> {
    seek_all(&admin, &name, &path.subscription, SeekTo::Latest).await
}

async fn skip(
    admin: Embedded,
    name: TopicName,
    PathParams(CountPath { subscription, number }): PathParams<CountPath>,
) -> ApiResult<StatusCode> {
    admin.broker.topic(&name, false).await?.skip(&subscription, number).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, JsonSchema)]
struct ExpirePath {
    /// `None` selects all subscriptions.
    subscription: Option<String>,
    seconds: u64,
}

/// Expires messages on each partition that has the subscription.
async fn expire(
    admin: Embedded,
    name: TopicName,
    PathParams(ExpirePath { subscription, seconds }): PathParams<ExpirePath>,
) -> ApiResult<StatusCode> {
    let mut results = Vec::new();
    for topic in topics(&admin.broker, &name, false).await? {
        let all = subscription.clone().map_or_else(|| topic.subscriptions(), |one| vec![one]);
        for subscription in all {
            results.push(topic.expire_older(&subscription, Duration::from_secs(seconds)).await);
        }
    }
    combine_results(results, |error| matches!(error, BrokerError::SubscriptionNotFound(_)))
}

/// Seeks the subscription on each partition that has it.
async fn seek_all(
    admin: &Embedded,
    name: &TopicName,
    subscription: &str,
    to: SeekTo,
) -> ApiResult<StatusCode> {
    let mut results = Vec::new();
    for topic in topics(&admin.broker, name, false).await? {
        topic.end_recovery(subscription).await?;
        let result = topic.seek(subscription, to).await;
        if result.is_ok() && to != SeekTo::Latest {
            admin.bindings.observations().add(Behaviour::Sought, topic.name(), subscription);
        }
        results.push(result);
    }
    combine_results(results, |error| matches!(error, BrokerError::SubscriptionNotFound(_)))
}
