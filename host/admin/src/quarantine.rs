//! Admin routes to list, show, release and drop quarantined messages.

use std::sync::Arc;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_broker::{MAX_QUARANTINE_PAGE, QuarantineItem, QuarantineSelection, Topic};
use weir_model::{AuditRecord, QuarantineChanged, QuarantinePage, QuarantineReleased, QuarantinedMessage};
use weir_pulsar::gateway::{Destination, Gateway, Origin};
use weir_store::{MessagePosition, Position};
use weir_types::TopicName;
use weir_types::access::Permission;

use super::access::Access;
use super::errors::{ApiError, ApiResult};
use super::extractors::QueryParams;
use super::lookup::{partition_names, topics};
use super::route_builder::{Api, get, post};
use super::{Admin, Shared};

mod id;

pub(super) use id::MessageId;
use id::PageCursor;

pub(super) fn routes() -> Api {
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
struct ListParams {
    topic: TopicName,
    subscription: Option<String>,
    /// The `next` cursor of the previous page.
    #[schemars(with = "Option<String>")]
    after: Option<PageCursor>,
    limit: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ShowParams {
    topic: TopicName,
    subscription: String,
    #[schemars(with = "String")]
    message: MessageId,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SelectParams {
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
    /// The topic to which a gateway publishes the messages.
    to: Option<TopicName>,
    /// Allows `to` to be the topic that they came from.
    #[serde(default)]
    force: bool,
}

impl SelectParams {
    /// Returns the topic or partition in a gateway's cluster, and the selected message, or `None` for all.
    fn in_cluster(&self) -> ApiResult<(TopicName, Option<Origin>)> {
        let Some(id) = self.message()? else { return Ok((self.topic.clone(), None)) };
        Ok((id.topic_in_cluster(&self.topic)?, Some((id.position, id.index))))
    }

    /// Returns the selected message, or `None` for all.
    fn message(&self) -> ApiResult<Option<&MessageId>> {
        match (&self.message, self.all) {
            (Some(_), true) => Err(ApiError::bad_request("message and all=true are mutually exclusive")),
            (None, false) => Err(ApiError::bad_request("either message or all=true is required")),
            (message, _) => Ok(message.as_ref()),
        }
    }
}

/// Lists the quarantined messages of a topic across all partitions, for one subscription or for all.
async fn list(
    admin: Shared,
    QueryParams(params): QueryParams<ListParams>,
) -> ApiResult<Json<QuarantinePage>> {
    let page_size = params.limit.unwrap_or(MAX_QUARANTINE_PAGE).clamp(1, MAX_QUARANTINE_PAGE);
    if let Some(gateway) = &admin.gateway {
        let start = params.after.map(|after| (after.subscription, after.location.position));
        let (messages, next) =
            gateway.quarantined(&params.topic, params.subscription.as_deref(), start, page_size).await?;
        let next = next.map(|(subscription, position)| {
            PageCursor { partition: 0, location: MessagePosition { position, index: 0 }, subscription }
                .to_string()
        });
        return Ok(Json(QuarantinePage { messages, next }));
    }
    let mut page = QuarantinePage::default();
    let mut subscription_found = false;
    let partitions = admin.broker.partitions(&params.topic, false)?;
    for (partition_index, topic) in (0..).zip(partition_names(&params.topic, partitions)) {
        if params.after.as_ref().is_some_and(|after| partition_index < after.partition) {
            subscription_found = true;
            continue;
        }
        let topic = admin.broker.topic(&topic, false).await?;
        let is_selected = |name: &String| params.subscription.as_ref().is_none_or(|only| only == name);
        for subscription in topic.subscriptions().into_iter().filter(is_selected) {
            subscription_found = true;
            let location = match &params.after {
                Some(after) if partition_index == after.partition && subscription < after.subscription => {
                    continue;
                }
                Some(after) if partition_index == after.partition && subscription == after.subscription => {
                    Some(after.location)
                }
                _ => None,
            };
            let remaining = page_size - page.messages.len();
            let rows = topic.quarantined(&subscription, location, remaining).await?;
            let last = rows.last().filter(|_| rows.len() == remaining).map(|record| record.location);
            page.messages.extend(rows.iter().map(|record| to_model(topic.name(), &subscription, record)));
            if let Some(location) = last {
                page.next =
                    Some(PageCursor { partition: partition_index, location, subscription }.to_string());
                return Ok(Json(page));
            }
        }
    }
    match params.subscription {
        Some(subscription) if !subscription_found => {
            Err(ApiError::not_found(format!("subscription {subscription} does not exist")))
        }
        _ => Ok(Json(page)),
    }
}

async fn show(
    admin: Shared,
    QueryParams(params): QueryParams<ShowParams>,
) -> ApiResult<Json<QuarantinedMessage>> {
    let ShowParams { topic, subscription, message } = params;
    if let Some(gateway) = &admin.gateway {
        let (topic, origin) = (message.topic_in_cluster(&topic)?, (message.position, message.index));
        return Ok(Json(gateway.quarantined_message(&topic, &subscription, origin).await?));
    }
    let topic = topic_of_message(&admin, &topic, &message).await?;
    let (rows, entry) = topic.quarantined_in_entry(&subscription, message.position, message.index).await?;
    let record = match &rows[..] {
        [record] => record,
        several => {
            let ids: Vec<String> =
                several.iter().map(|record| id_of(topic.name(), record).to_string()).collect();
            let reason = format!(
                "{} messages of that entry are quarantined; specify one of: {}",
                ids.len(),
                ids.join(", ")
            );
            return Err(ApiError::bad_request(reason));
        }
    };
    let limit = admin.options.limits.max_message_size.bytes();
    let (message, missing) =
        match entry.map(|entry| weir_pulsar::view_message(&entry, record.location.index, limit)) {
            Some(Ok(message)) => (Some(message), None),
            Some(Err(reason)) => (None, Some(reason)),
            None => (None, Some("its entry is no longer stored".to_owned())),
        };
    Ok(Json(QuarantinedMessage {
        quarantined: to_model(topic.name(), &subscription, record),
        message,
        missing,
    }))
}

async fn release(
    access: Access,
    QueryParams(params): QueryParams<ReleaseParams>,
) -> ApiResult<Json<QuarantineReleased>> {
    let ReleaseParams { topic, subscription, message, all, to, force } = params;
    let params = SelectParams { topic, subscription, message, all };
    match (&access.admin.gateway, to) {
        (_, None) if force => Err(ApiError::bad_request("force=true applies only with to=TOPIC")),
        (Some(gateway), Some(to)) => release_to(&access, gateway, &params, to, force).await.map(Json),
        (Some(_), None) => Err(Gateway::release_error(&params.topic, &params.subscription).into()),
        (None, Some(_)) => Err(ApiError::conflict(
            "only a gateway releases messages to a topic; the embedded broker keeps them in place, so omit --to \
             (to=TOPIC) to release them to their own subscription",
        )),
        (None, None) => {
            let mut released = QuarantineReleased::default();
            for (topic, selection) in resolve_selection(&access.admin, &params).await? {
                released.messages += topic.release(&params.subscription, selection).await?;
            }
            Ok(Json(released))
        }
    }
}

/// The gateway publishes with its own credentials, so the caller's rights on the target are checked here.
async fn release_to(
    access: &Access,
    gateway: &Gateway,
    params: &SelectParams,
    to: TopicName,
    force: bool,
) -> ApiResult<QuarantineReleased> {
    let (topic, origin) = params.in_cluster()?;
    access.require(&Permission::Produce(to.clone())).await?;
    let may_subscribe = access.has(&Permission::TenantAdmin(to.namespace().tenant().to_owned())).await?;
    let destination = Destination { topic: to, may_be_source: force, may_subscribe };
    let result = gateway.release_quarantined(&topic, &params.subscription, origin, &destination).await;
    // A request that fails may still have published messages.
    let outcome = result.as_ref().map_or_else(ToString::to_string, |it| format!("{} messages", it.messages));
    let record = AuditRecord {
        target: topic.to_string(),
        tenant: Some(topic.namespace().tenant().to_owned()),
        detail: Some(format!(
            "subscription {:?}, to {}: {outcome:.200}",
            params.subscription, destination.topic
        )),
        ..AuditRecord::default()
    };
    access.audit("quarantine.release", record).await;
    Ok(result?)
}

async fn drop_messages(
    admin: Shared,
    QueryParams(params): QueryParams<SelectParams>,
) -> ApiResult<Json<QuarantineChanged>> {
    if let Some(gateway) = &admin.gateway {
        let (topic, origin) = params.in_cluster()?;
        let messages = gateway.drop_quarantined(&topic, &params.subscription, origin).await?;
        return Ok(Json(QuarantineChanged { messages }));
    }
    let mut messages = 0;
    for (topic, selection) in resolve_selection(&admin, &params).await? {
        messages += topic.drop_quarantined(&params.subscription, selection).await?;
    }
    Ok(Json(QuarantineChanged { messages }))
}

/// Resolves the parameters to the topics or partitions involved and the messages selected in each.
async fn resolve_selection(
    admin: &Admin,
    params: &SelectParams,
) -> ApiResult<Vec<(Arc<Topic>, QuarantineSelection)>> {
    match params.message()? {
        Some(message) => {
            let topic = topic_of_message(admin, &params.topic, message).await?;
            Ok(vec![(topic, QuarantineSelection::Messages(vec![(message.position, message.index)]))])
        }
        None => {
            let mut topics = topics(admin, &params.topic, false).await?;
            // The subscription may not exist on every partition yet.
            topics.retain(|topic| topic.subscriptions().contains(&params.subscription));
            if topics.is_empty() {
                return Err(ApiError::not_found(format!(
                    "subscription {} does not exist",
                    params.subscription
                )));
            }
            Ok(topics.into_iter().map(|topic| (topic, QuarantineSelection::All)).collect())
        }
    }
}

/// Returns the topic or partition that stores a message.
pub(super) async fn topic_of_message(
    admin: &Admin,
    topic: &TopicName,
    message: &MessageId,
) -> ApiResult<Arc<Topic>> {
    let name = match (admin.broker.partitions(topic, false)?, message.partition) {
        (Some(partitions), Some(partition)) if partition < partitions => topic.with_partition(partition),
        (Some(partitions), _) => {
            return Err(ApiError::bad_request(format!(
                "{topic} has {partitions} partitions, but message ID {message} does not name one of \
                     them; expected ledger:entry:partition"
            )));
        }
        (None, Some(partition)) if topic.partition() != Some(partition) => {
            return Err(ApiError::bad_request(format!("{topic} has no partition {partition}")));
        }
        (None, _) => topic.clone(),
    };
    Ok(admin.broker.topic(&name, false).await?)
}

fn id_of(topic: &TopicName, record: &QuarantineItem) -> MessageId {
    let MessagePosition { position, index } = record.location;
    MessageId { position, partition: topic.partition(), index: (record.row.messages > 1).then_some(index) }
}

fn to_model(topic: &TopicName, subscription: &str, record: &QuarantineItem) -> weir_model::Quarantined {
    let row = record.row.clone();
    weir_model::Quarantined {
        topic: topic.to_string(),
        subscription: subscription.to_owned(),
        id: id_of(topic, record).to_string(),
        times: row.attempts,
        since: row.first_withheld_at,
        quarantined_at: row.quarantined_at,
        kind: row.kind,
        class: row.class,
        version: row.version,
        sha256: row.sha256,
        reason: row.reason,
        ..weir_model::Quarantined::default()
    }
}
