//! The embedded broker's quarantine, in which messages stay in place.

use std::slice::from_ref;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use weir_broker::{Broker, MAX_QUARANTINE_PAGE, QuarantineItem, QuarantineSelection, Topic};
use weir_model::{QuarantineChanged, QuarantinePage, QuarantinedMessage};
use weir_types::{MessagePosition, SeekTo, TopicName};

use super::{
    ListParams, MessageId, PageCursor, Quarantine, ReleaseOptions, Selected, Selection, ShowParams, Shown,
};
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::pulsar::lookup::{partition_names, topics};

impl Quarantine for Arc<Broker> {
    fn list(&self, params: ListParams, page_size: usize) -> BoxFuture<'_, ApiResult<QuarantinePage>> {
        Box::pin(async move {
            let (mut page, page_size) = (QuarantinePage::default(), page_size.min(MAX_QUARANTINE_PAGE));
            let mut subscription_found = false;
            let partitions = self.partitions(&params.topic, false)?;
            for (partition_index, topic) in (0..).zip(partition_names(&params.topic, partitions)) {
                if params.after.as_ref().is_some_and(|after| partition_index < after.partition) {
                    subscription_found = true;
                    continue;
                }
                let topic = self.topic(&topic, false).await?;
                let is_selected =
                    |name: &String| params.subscription.as_ref().is_none_or(|only| only == name);
                for subscription in topic.subscriptions().into_iter().filter(is_selected) {
                    subscription_found = true;
                    let location = match &params.after {
                        Some(after)
                            if partition_index == after.partition && subscription < after.subscription =>
                        {
                            continue;
                        }
                        Some(after)
                            if partition_index == after.partition && subscription == after.subscription =>
                        {
                            Some(after.location)
                        }
                        _ => None,
                    };
                    let remaining = page_size - page.messages.len();
                    let rows = topic.quarantined(&subscription, location, remaining).await?;
                    let last = rows.last().filter(|_| rows.len() == remaining).map(|record| record.location);
                    page.messages
                        .extend(rows.iter().map(|record| to_model(topic.name(), &subscription, record)));
                    if let Some(location) = last {
                        page.next = Some(
                            PageCursor { partition: partition_index, location, subscription }.to_string(),
                        );
                        return Ok(page);
                    }
                }
            }
            match params.subscription {
                Some(subscription) if !subscription_found => {
                    Err(ApiError::not_found(format!("subscription {subscription} does not exist")))
                }
                _ => Ok(page),
            }
        })
    }

    fn show<'a>(&'a self, admin: &'a Admin, params: ShowParams) -> BoxFuture<'a, ApiResult<Shown>> {
        Box::pin(async move {
            let ShowParams { topic, subscription, message } = params;
            let topic = topic_of_message(self, &topic, &message).await?;
            let (rows, entry) =
                topic.quarantined_in_entry(&subscription, message.position, message.index).await?;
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
            let (message, missing) = match entry
                .map(|entry| weir_pulsar_common::view_message(&entry, record.location.index, limit))
            {
                Some(Ok(message)) => (Some(message), None),
                Some(Err(reason)) => (None, Some(reason)),
                None => (None, Some("its entry is no longer stored".to_owned())),
            };
            let MessagePosition { position, index } = record.location;
            let replay = match message {
                Some(_) => Some(topic.replay(None, SeekTo::Position(position)).await?.until(position)),
                None => None,
            };
            let quarantined = to_model(topic.name(), &subscription, record);
            let shown = QuarantinedMessage { quarantined, message, missing, ..QuarantinedMessage::default() };
            Ok((shown, replay.map(|replay| (replay, index))))
        })
    }

    fn release<'a>(
        &'a self,
        _: &'a Access,
        params: &'a Selection,
        options: ReleaseOptions,
    ) -> BoxFuture<'a, ApiResult<QuarantineChanged>> {
        Box::pin(async move {
            if options.to.is_some() {
                return Err(ApiError::conflict(
                    "only a gateway releases messages to a topic; the embedded broker keeps them in place, so omit --to \
                 (to=TOPIC) to release them to their own subscription",
                ));
            }
            let mut released = QuarantineChanged::default();
            for (topic, selection) in resolve_selection(self, params).await? {
                released.messages += topic.release(&params.subscription, selection).await?;
            }
            Ok(released)
        })
    }

    fn discard<'a>(
        &'a self,
        _: &'a Admin,
        params: &'a Selection,
    ) -> BoxFuture<'a, ApiResult<QuarantineChanged>> {
        Box::pin(async move {
            let mut dropped = QuarantineChanged::default();
            for (topic, selection) in resolve_selection(self, params).await? {
                dropped.messages += topic.drop_quarantined(&params.subscription, selection).await?;
            }
            Ok(dropped)
        })
    }

    fn counted(&self) -> &'static str {
        "in quarantine"
    }
}

/// Resolves the parameters to the topics or partitions involved and the messages selected in each.
async fn resolve_selection(
    broker: &Arc<Broker>,
    params: &Selection,
) -> ApiResult<Vec<(Arc<Topic>, QuarantineSelection)>> {
    let ids = match &params.messages {
        Selected::Message(id) => from_ref(id),
        Selected::Listed(ids) => ids,
        Selected::All => {
            let mut topics = topics(broker, &params.topic, false).await?;
            // The subscription may not exist on every partition yet.
            topics.retain(|topic| topic.subscriptions().contains(&params.subscription));
            if topics.is_empty() {
                return Err(ApiError::not_found(format!(
                    "subscription {} does not exist",
                    params.subscription
                )));
            }
            return Ok(topics.into_iter().map(|topic| (topic, QuarantineSelection::All)).collect());
        }
    };
    let mut selections = Vec::new();
    for ids in ids.chunk_by(|one, next| one.partition == next.partition) {
        let messages = ids.iter().map(|id| (id.position, id.index)).collect();
        let topic = topic_of_message(broker, &params.topic, &ids[0]).await?;
        selections.push((topic, QuarantineSelection::Messages(messages)));
    }
    Ok(selections)
}

/// Returns the topic or partition that stores a message.
pub(crate) async fn topic_of_message(
    broker: &Arc<Broker>,
    topic: &TopicName,
    message: &MessageId,
) -> ApiResult<Arc<Topic>> {
    let name = message.topic_among(topic, broker.partitions(topic, false)?)?;
    Ok(broker.topic(&name, false).await?)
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
