//! Admin routes to list, show, release and drop quarantined messages.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use weir_broker::{
    MAX_QUARANTINE_PAGE, MessagePlace, Position, Quarantined, Topic, TopicName, WhichQuarantined,
};
use weir_client::admin::model::{self, QuarantineChanged, QuarantinePage, QuarantinedMessage};

use super::api::{Api, get, post};
use super::errors::Refusal;
use super::names::Params;
use super::{Admin, Shared};
use crate::pulsar;

mod id;

use id::After;
pub(super) use id::MessageId;

pub(super) fn routes() -> Api {
    const WHICH: &[&str] = &["topic", "subscription", "message", "all"];
    let list = get(list, "List quarantined messages").query(&["topic", "subscription", "after", "limit"]);
    let show =
        get(show, "Get a quarantined message with its content").query(&["topic", "subscription", "message"]);
    Api::new()
        .route("/quarantine", list)
        .route("/quarantine/message", show)
        .route(
            "/quarantine/release",
            post(release, "Release quarantined messages for re-evaluation").query(WHICH),
        )
        .route(
            "/quarantine/drop",
            post(drop_them, "Drop quarantined messages by acknowledging them permanently").query(WHICH),
        )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Listed {
    topic: TopicName,
    subscription: Option<String>,
    /// The `next` cursor of the previous page.
    after: Option<After>,
    limit: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct One {
    topic: TopicName,
    subscription: String,
    message: MessageId,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Meant {
    topic: TopicName,
    subscription: String,
    message: Option<MessageId>,
    #[serde(default)]
    all: bool,
}

/// Lists the quarantined messages of a topic across all partitions, for one subscription or for all.
async fn list(State(admin): Shared, Params(asked): Params<Listed>) -> Result<Json<QuarantinePage>, Refusal> {
    let most = asked.limit.unwrap_or(MAX_QUARANTINE_PAGE).clamp(1, MAX_QUARANTINE_PAGE);
    let mut page = QuarantinePage::default();
    let mut known = false;
    for (number, topic) in (0..).zip(topics(&admin, &asked.topic)?) {
        if asked.after.as_ref().is_some_and(|after| number < after.partition) {
            known = true;
            continue;
        }
        let topic = admin.broker.topic(&topic, false).await?;
        let wanted = |name: &String| asked.subscription.as_ref().is_none_or(|wanted| wanted == name);
        for subscription in topic.subscriptions().into_iter().filter(wanted) {
            known = true;
            let place = match &asked.after {
                Some(after) if number == after.partition && subscription < after.subscription => continue,
                Some(after) if number == after.partition && subscription == after.subscription => {
                    Some(after.place)
                }
                _ => None,
            };
            let room = most - page.messages.len();
            let rows = topic.quarantined(&subscription, place, room).await?;
            let last = rows.last().filter(|_| rows.len() == room).map(|one| one.place);
            page.messages.extend(rows.iter().map(|one| shown(topic.name(), &subscription, one)));
            if let Some(place) = last {
                page.next = Some(After { partition: number, place, subscription }.to_string());
                return Ok(Json(page));
            }
        }
    }
    match asked.subscription {
        Some(subscription) if !known => {
            Err(Refusal::not_found(format!("subscription {subscription} does not exist")))
        }
        _ => Ok(Json(page)),
    }
}

async fn show(State(admin): Shared, Params(asked): Params<One>) -> Result<Json<QuarantinedMessage>, Refusal> {
    let One { topic, subscription, message } = asked;
    let topic = lying_in(&admin, &topic, &message).await?;
    let (rows, entry) = topic.quarantined_of(&subscription, message.position, message.index).await?;
    let one = match &rows[..] {
        [one] => one,
        several => {
            let ids: Vec<String> = several.iter().map(|one| id_of(topic.name(), one).to_string()).collect();
            let reason = format!(
                "{} messages of that entry are quarantined; specify one of: {}",
                ids.len(),
                ids.join(", ")
            );
            return Err(Refusal::bad_request(reason));
        }
    };
    let limit = admin.config.limits.max_message_size.bytes();
    let (message, missing) = match entry.map(|entry| pulsar::show(&entry, one.place.index, limit)) {
        Some(Ok(message)) => (Some(message), None),
        Some(Err(reason)) => (None, Some(reason)),
        None => (None, Some("its entry is no longer stored".to_owned())),
    };
    Ok(Json(QuarantinedMessage { quarantined: shown(topic.name(), &subscription, one), message, missing }))
}

async fn release(
    State(admin): Shared,
    Params(asked): Params<Meant>,
) -> Result<Json<QuarantineChanged>, Refusal> {
    let mut messages = 0;
    for (topic, which) in meant(&admin, &asked).await? {
        messages += topic.release(&asked.subscription, which).await?;
    }
    Ok(Json(QuarantineChanged { messages }))
}

async fn drop_them(
    State(admin): Shared,
    Params(asked): Params<Meant>,
) -> Result<Json<QuarantineChanged>, Refusal> {
    let mut messages = 0;
    for (topic, which) in meant(&admin, &asked).await? {
        messages += topic.drop_quarantined(&asked.subscription, which).await?;
    }
    Ok(Json(QuarantineChanged { messages }))
}

/// Resolves the parameters to the topics or partitions involved and the messages selected in each.
async fn meant(admin: &Admin, asked: &Meant) -> Result<Vec<(Arc<Topic>, WhichQuarantined)>, Refusal> {
    let message = match (&asked.message, asked.all) {
        (Some(message), false) => message,
        (None, true) => {
            let mut all = Vec::new();
            for topic in topics(admin, &asked.topic)? {
                let topic = admin.broker.topic(&topic, false).await?;
                // The subscription may not exist on every partition yet.
                if topic.subscriptions().contains(&asked.subscription) {
                    all.push((topic, WhichQuarantined::All));
                }
            }
            return match all.is_empty() {
                true => {
                    Err(Refusal::not_found(format!("subscription {} does not exist", asked.subscription)))
                }
                false => Ok(all),
            };
        }
        (Some(_), true) => {
            return Err(Refusal::bad_request("message and all=true are mutually exclusive"));
        }
        (None, false) => return Err(Refusal::bad_request("either message or all=true is required")),
    };
    let topic = lying_in(admin, &asked.topic, message).await?;
    Ok(vec![(topic, WhichQuarantined::These(vec![(message.position, message.index)]))])
}

/// Returns the topic itself, or its partitions if it is partitioned.
fn topics(admin: &Admin, topic: &TopicName) -> Result<Vec<TopicName>, Refusal> {
    Ok(match admin.broker.partitions(topic, false)? {
        None => vec![topic.clone()],
        Some(partitions) => (0..partitions).map(|partition| topic.with_partition(partition)).collect(),
    })
}

/// Returns the topic or partition that stores a message.
pub(super) async fn lying_in(
    admin: &Admin,
    topic: &TopicName,
    message: &MessageId,
) -> Result<Arc<Topic>, Refusal> {
    let name = match (admin.broker.partitions(topic, false)?, message.partition) {
        (Some(partitions), Some(partition)) if partition < partitions => topic.with_partition(partition),
        (Some(partitions), _) => {
            return Err(Refusal::bad_request(format!(
                "{topic} has {partitions} partitions, but message ID {message} does not name one of \
                     them; expected ledger:entry:partition"
            )));
        }
        (None, Some(partition)) if topic.partition() != Some(partition) => {
            return Err(Refusal::bad_request(format!("{topic} has no partition {partition}")));
        }
        (None, _) => topic.clone(),
    };
    Ok(admin.broker.topic(&name, false).await?)
}

fn id_of(topic: &TopicName, one: &Quarantined) -> MessageId {
    let MessagePlace { position, index } = one.place;
    MessageId { position, partition: topic.partition(), index: (one.row.messages > 1).then_some(index) }
}

fn shown(topic: &TopicName, subscription: &str, one: &Quarantined) -> model::Quarantined {
    let row = one.row.clone();
    model::Quarantined {
        topic: topic.to_string(),
        subscription: subscription.to_owned(),
        id: id_of(topic, one).to_string(),
        times: row.times,
        since: row.since,
        quarantined_at: row.at,
        kind: row.kind,
        class: row.class,
        version: row.version,
        sha256: row.sha256,
        reason: row.reason,
        ..model::Quarantined::default()
    }
}
