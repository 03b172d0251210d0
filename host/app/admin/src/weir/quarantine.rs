//! Admin routes to list, show, release and drop quarantined messages.

mod embedded;
mod gateway;
mod id;
mod selection;

use axum::Json;
use futures_util::future::BoxFuture;
use weir_broker::MAX_QUARANTINE_PAGE;
use weir_inspect::Replay;
use weir_model::routes::{
    CountQuarantine, DropQuarantined, GetQuarantined, ListQuarantine, ReleaseQuarantined,
};
use weir_model::{QuarantineChanged, QuarantinePage, QuarantineSummary, QuarantinedMessage};
use weir_types::TopicName;

pub(crate) use self::embedded::topic_of_message;
pub(crate) use self::id::MessageId;
use self::id::PageCursor;
use self::selection::{Selected, Selection};
use super::message_search::read_one;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, parse, parse_optional};
use crate::{Admin, Shared};

/// A message that is not decoded yet. If it can be, also a replay of its entry, and its index there.
type Shown = (QuarantinedMessage, Option<(Replay, u32)>);

/// The quarantine of one mode.
pub(crate) trait Quarantine: Send + Sync {
    /// Lists up to `page_size` messages across all partitions, for one subscription or for all.
    fn list(&self, params: ListParams, page_size: usize) -> BoxFuture<'_, ApiResult<QuarantinePage>>;

    fn show<'a>(&'a self, admin: &'a Admin, params: ShowParams) -> BoxFuture<'a, ApiResult<Shown>>;

    /// Releases messages to their subscription, or to a topic. `force` allows a topic that could repeat or reveal them.
    fn release<'a>(
        &'a self,
        access: &'a Access,
        selection: &'a Selection,
        options: ReleaseOptions,
    ) -> BoxFuture<'a, ApiResult<QuarantineChanged>>;

    fn discard<'a>(
        &'a self,
        admin: &'a Admin,
        selection: &'a Selection,
    ) -> BoxFuture<'a, ApiResult<QuarantineChanged>>;

    /// Describes the messages that a subscription's count includes.
    fn counted(&self) -> &'static str;
}

pub(crate) struct ListParams {
    topic: TopicName,
    subscription: Option<String>,
    after: Option<PageCursor>,
}

pub(crate) struct ShowParams {
    topic: TopicName,
    subscription: String,
    message: MessageId,
}

/// See [`ReleaseQuarantined`].
pub(crate) struct ReleaseOptions {
    to: Option<TopicName>,
    force: bool,
    ignore_quota: bool,
}

pub(super) async fn list(
    QueryParams(ListQuarantine { topic, subscription, after, limit }): QueryParams<ListQuarantine>,
    admin: Shared,
) -> ApiResult<Json<QuarantinePage>> {
    let after = parse_optional("after", after.as_deref())?;
    let params = ListParams { topic: parse("topic", &topic)?, subscription, after };
    let page_size = limit.unwrap_or(MAX_QUARANTINE_PAGE).clamp(1, MAX_QUARANTINE_PAGE);
    admin.backend().quarantine().list(params, page_size).await.map(Json)
}

pub(super) async fn count(
    QueryParams(CountQuarantine { topic, subscription, message }): QueryParams<CountQuarantine>,
    admin: Shared,
) -> ApiResult<Json<QuarantineSummary>> {
    let selection = Selection::new(&topic, subscription, message.as_deref(), message.is_none())?;
    selection.summary(&admin).await.map(Json)
}

pub(super) async fn show(
    QueryParams(GetQuarantined { topic, subscription, message }): QueryParams<GetQuarantined>,
    admin: Shared,
    access: Access,
) -> ApiResult<Json<QuarantinedMessage>> {
    let params =
        ShowParams { topic: parse("topic", &topic)?, subscription, message: parse("message", &message)? };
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

pub(super) async fn release(
    QueryParams(route): QueryParams<ReleaseQuarantined>,
    access: Access,
) -> ApiResult<Json<QuarantineChanged>> {
    let ReleaseQuarantined { topic, subscription, message, all, to, force, ignore_quota, expect } = route;
    let selection = Selection::new(&topic, subscription, message.as_deref(), all)?;
    if force && to.is_none() {
        return Err(ApiError::bad_request("force=true applies only with to=TOPIC"));
    }
    let options = ReleaseOptions { to: parse_optional("to", to.as_deref())?, force, ignore_quota };
    if to.is_some() {
        access.require_originals(&selection.topic).await?;
    }
    let selection = selection.narrow(&access.admin, &expect).await?;
    access.admin.backend().quarantine().release(&access, &selection, options).await.map(Json)
}

pub(super) async fn drop_messages(
    QueryParams(DropQuarantined { topic, subscription, message, all, expect }): QueryParams<DropQuarantined>,
    admin: Shared,
) -> ApiResult<Json<QuarantineChanged>> {
    let selection =
        Selection::new(&topic, subscription, message.as_deref(), all)?.narrow(&admin, &expect).await?;
    admin.backend().quarantine().discard(&admin, &selection).await.map(Json)
}
