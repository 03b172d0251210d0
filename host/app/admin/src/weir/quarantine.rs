//! Admin routes to list, show, release and drop quarantined messages.

mod embedded;
mod gateway;
mod id;

use axum::Json;
use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_broker::MAX_QUARANTINE_PAGE;
use weir_inspect::Replay;
use weir_model::{QuarantineChanged, QuarantinePage, QuarantinedMessage};
use weir_types::TopicName;

pub(crate) use self::embedded::topic_of_message;
pub(crate) use self::id::MessageId;
use self::id::PageCursor;
use super::message_search::read_one;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;
use crate::http::route_builder::{Api, get, post};
use crate::{Admin, Shared};

/// A message that is not decoded yet. If it can be, also a replay of its entry, and its index there.
type Shown = (QuarantinedMessage, Option<(Replay, u32)>);

/// The quarantine of one mode.
pub(crate) trait Quarantine: Send + Sync {
    /// Lists a page of `page_size` messages across all partitions, for one subscription or for all.
    fn list(&self, params: ListParams, page_size: usize) -> BoxFuture<'_, ApiResult<QuarantinePage>>;

    fn show<'a>(&'a self, admin: &'a Admin, params: ShowParams) -> BoxFuture<'a, ApiResult<Shown>>;

    /// Releases messages to their subscription, or to a topic. `force` allows a topic that could repeat or reveal them.
    fn release<'a>(
        &'a self,
        access: &'a Access,
        params: &'a SelectParams,
        options: ReleaseOptions,
    ) -> BoxFuture<'a, ApiResult<QuarantineChanged>>;

    /// Returns the number of messages that were dropped.
    fn discard<'a>(&'a self, params: &'a SelectParams) -> BoxFuture<'a, ApiResult<u64>>;

    /// Describes the messages that a subscription's count includes.
    fn counted(&self) -> &'static str;
}

pub(crate) fn routes() -> Api {
    let list = get(list, "List quarantined messages");
    let show = get(show, "Get a quarantined message with its content");
    Api::new()
        .route("/quarantine", list)
        .route("/quarantine/message", show)
        .route(
            "/quarantine/release",
            post(release, "Release quarantined messages for re-evaluation, or to a topic"),
        )
        .route(
            "/quarantine/drop",
            post(drop_messages, "Drop quarantined messages by acknowledging them permanently"),
        )
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListParams {
    topic: TopicName,
    subscription: Option<String>,
    /// The `next` cursor of the previous page.
    #[schemars(with = "Option<String>")]
    after: Option<PageCursor>,
    limit: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ShowParams {
    topic: TopicName,
    subscription: String,
    #[schemars(with = "String")]
    message: MessageId,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SelectParams {
    topic: TopicName,
    subscription: String,
    #[schemars(with = "Option<String>")]
    message: Option<MessageId>,
    #[serde(default)]
    all: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReleaseParams {
    topic: TopicName,
    subscription: String,
    #[schemars(with = "Option<String>")]
    message: Option<MessageId>,
    #[serde(default)]
    all: bool,
    /// The topic to which a gateway publishes copies, instead of returning the messages to their subscription.
    to: Option<TopicName>,
    /// Allows `to` to be the topic that they came from, or to lack its required bindings.
    #[serde(default)]
    force: bool,
    /// Releases even if the rewound backlog exceeds a quota of the cluster.
    #[serde(default, rename = "ignore-quota")]
    ignore_quota: bool,
}

/// See [`ReleaseParams`].
pub(crate) struct ReleaseOptions {
    to: Option<TopicName>,
    force: bool,
    ignore_quota: bool,
}

impl SelectParams {
    /// Returns the selected message, or `None` for all.
    fn message(&self) -> ApiResult<Option<&MessageId>> {
        match (&self.message, self.all) {
            (Some(_), true) => Err(ApiError::bad_request("message and all=true are mutually exclusive")),
            (None, false) => Err(ApiError::bad_request("either message or all=true is required")),
            (message, _) => Ok(message.as_ref()),
        }
    }
}

async fn list(
    admin: Shared,
    QueryParams(params): QueryParams<ListParams>,
) -> ApiResult<Json<QuarantinePage>> {
    let page_size = params.limit.unwrap_or(MAX_QUARANTINE_PAGE).clamp(1, MAX_QUARANTINE_PAGE);
    admin.backend().quarantine().list(params, page_size).await.map(Json)
}

async fn show(
    admin: Shared,
    access: Access,
    QueryParams(params): QueryParams<ShowParams>,
) -> ApiResult<Json<QuarantinedMessage>> {
    access.require_originals(&params.topic).await?;
    let refusal = access.requester().refusal_of_copies(&params.topic).await?;
    let (mut message, source) = admin.backend().quarantine().show(&admin, params).await?;
    if let Some((replay, index)) = source {
        // The record is useful even while the schemas cannot be read.
        match read_one(&access, &TopicName::new(&message.quarantined.topic)?, replay, index).await {
            Ok(decoded) => message.decoded = decoded,
            Err(error) => message.decoded.stopped = Some(error.reason),
        }
        // A dead letter is no longer in its batch.
        message.decoded.messages.iter_mut().for_each(|it| it.id.clone_from(&message.quarantined.id));
    }
    match refusal
        .filter(|_| serde_json::json!(message).to_string().contains(weir_types::message::SOURCE_PROPERTY))
    {
        Some(refusal) => Err(refusal.into()),
        None => Ok(Json(message)),
    }
}

async fn release(
    access: Access,
    QueryParams(params): QueryParams<ReleaseParams>,
) -> ApiResult<Json<QuarantineChanged>> {
    let ReleaseParams { topic, subscription, message, all, to, force, ignore_quota } = params;
    if force && to.is_none() {
        return Err(ApiError::bad_request("force=true applies only with to=TOPIC"));
    }
    if to.is_some() {
        access.require_originals(&topic).await?;
    }
    let params = SelectParams { topic, subscription, message, all };
    access
        .admin
        .backend()
        .quarantine()
        .release(&access, &params, ReleaseOptions { to, force, ignore_quota })
        .await
        .map(Json)
}

async fn drop_messages(
    admin: Shared,
    QueryParams(params): QueryParams<SelectParams>,
) -> ApiResult<Json<QuarantineChanged>> {
    let messages = admin.backend().quarantine().discard(&params).await?;
    Ok(Json(QuarantineChanged { messages, warnings: Vec::new() }))
}
