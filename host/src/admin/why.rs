//! Delivery diagnosis: the admin route that explains why a message was not delivered.

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use weir_broker::{Again, Decision, TopicName};
use weir_client::admin::model::{self, JudgedAgain, Said, WhyMessage};

use super::api::{Api, get};
use super::errors::Refusal;
use super::names::Params;
use super::quarantine::{MessageId, lying_in};
use super::{Admin, Shared};
use crate::rocketmq::{Diagnosis, is_message_id as is_rocketmq_id};

pub(super) fn routes() -> Api {
    let why =
        get(why, "Get the delivery state of a message on a subscription, and the filter decisions about it");
    Api::new().route("/message/why", why.query(&["topic", "subscription", "message", "again"]))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Asked {
    topic: TopicName,
    subscription: String,
    /// A Pulsar or RocketMQ message ID. With a RocketMQ ID, `subscription` is a consumer group.
    message: String,
    /// Whether to re-evaluate the message as a dry run.
    #[serde(default)]
    again: bool,
}

async fn why(State(admin): Shared, Params(asked): Params<Asked>) -> Result<Json<WhyMessage>, Refusal> {
    let Asked { topic, subscription, message, again } = asked;
    if is_rocketmq_id(&message) {
        return why_rocketmq(&admin, &topic, subscription, message, again).await.map(Json);
    }
    let message: MessageId = message.parse().map_err(Refusal::bad_request)?;
    let topic = lying_in(&admin, &topic, &message).await?;
    let why = topic.why(&subscription, message.position, message.index).await?;
    let (position, index) = (why.place.position, message.index);
    let again = match again {
        true => Some(topic.judge_again(&subscription, position, Some(why.place.index)).await?),
        false => None,
    };
    let index = (why.messages > 1).then_some(why.place.index).or(index);
    Ok(Json(WhyMessage {
        topic: topic.name().to_string(),
        subscription,
        id: MessageId { position, partition: topic.name().partition(), index }.to_string(),
        state: why.state.as_str().to_owned(),
        reason: why.state.to_string(),
        stored: why.entry.is_some(),
        filters: why.filters.iter().map(ToString::to_string).collect(),
        decisions: why.decisions.iter().map(told).collect(),
        remembered_since: why.remembered_since,
        again: again.map(told_again),
    }))
}

async fn why_rocketmq(
    admin: &Admin,
    topic: &TopicName,
    group: String,
    id: String,
    again: bool,
) -> Result<WhyMessage, Refusal> {
    let Some(service) = &admin.rocketmq else {
        return Err(Refusal::not_found(format!(
            "{id} is a RocketMQ message ID, but this server stores no RocketMQ messages; use `weir \
                 filter trace` to see the verdicts of a gateway"
        )));
    };
    // A RocketMQ topic has no namespace, so its name arrives with the default one.
    let topic = topic.as_str().strip_prefix("persistent://public/default/").unwrap_or(topic.as_str());
    let Diagnosis { state, reason, filters, decisions, remembered_since, again } =
        service.diagnose(topic, &group, &id, again).await?;
    Ok(WhyMessage {
        topic: topic.to_owned(),
        subscription: group,
        id,
        state: state.to_owned(),
        reason,
        stored: true,
        filters: filters.iter().map(ToString::to_string).collect(),
        decisions: decisions.iter().map(told).collect(),
        remembered_since,
        again: again.map(told_again),
    })
}

/// Converts a decision to its API model.
pub(super) fn told(decision: &Decision) -> model::Decision {
    let filters = decision.said().map(|(filter, said)| {
        let identity = filter.identity.as_deref();
        Said {
            class: filter.class.to_string(),
            version: identity.map(|identity| identity.version.clone()).unwrap_or_default(),
            sha256: identity.map(|identity| identity.sha256.clone()).unwrap_or_default(),
            said: said.to_owned(),
        }
    });
    model::Decision {
        at: decision.at,
        outcome: decision.outcome.as_str().to_owned(),
        filters: filters.collect(),
        reason: decision.reason.clone(),
    }
}

fn told_again(again: Again) -> JudgedAgain {
    let (decision, reason) = match again {
        Again::Judged(decision) => (Some(told(&decision)), None),
        Again::Paused(reason) => (None, Some(reason)),
        Again::Unfiltered => {
            (None, Some("no binding applies to the subscription, so it receives all messages".to_owned()))
        }
        Again::Gone => (None, Some("the message is no longer stored".to_owned())),
    };
    JudgedAgain { decision, reason }
}
