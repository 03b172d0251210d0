//! Delivery diagnosis: the admin route that explains why a message was not delivered.

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_broker::{Decision, Reevaluation};
use weir_model::{FilterVerdict, MessageDiagnosis};
use weir_pulsar::gateway::Gateway;
use weir_rocketmq::server::{Diagnosis, is_message_id as is_rocketmq_id};
use weir_types::TopicName;

use super::access::Access;
use super::errors::{ApiError, ApiResult};
use super::extractors::QueryParams;
use super::quarantine::{MessageId, topic_of_message};
use super::route_builder::{Api, get};
use super::{Admin, Shared};

pub(super) fn routes() -> Api {
    let methods = get(
        diagnose,
        "Get the delivery state of a message on a subscription, and the filter decisions about it",
    );
    Api::new().route("/message/why", methods)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct DiagnosisParams {
    topic: TopicName,
    subscription: String,
    /// A Pulsar or RocketMQ message ID. With a RocketMQ ID, `subscription` is a consumer group.
    message: String,
    /// Whether to re-evaluate the message as a dry run.
    #[serde(default)]
    again: bool,
}

async fn diagnose(
    admin: Shared,
    access: Access,
    QueryParams(params): QueryParams<DiagnosisParams>,
) -> ApiResult<Json<MessageDiagnosis>> {
    let DiagnosisParams { topic, subscription, message, again } = params;
    if is_rocketmq_id(&message) {
        // RocketMQ topics are named as if they were in public/default, but belong to no tenant.
        access.require_owner(None).await?;
        return diagnose_rocketmq(&admin, &topic, subscription, message, again).await.map(Json);
    }
    let message: MessageId = message.parse().map_err(ApiError::bad_request)?;
    if let Some(gateway) = &admin.gateway {
        return diagnose_in_cluster(gateway, &topic, subscription, message, again).await.map(Json);
    }
    let topic = topic_of_message(&admin, &topic, &message).await?;
    let diagnose = topic.diagnose(&subscription, message.position, message.index).await?;
    let (position, index) = (diagnose.location.position, message.index);
    let reevaluation = match again {
        true => Some(topic.reevaluate(&subscription, position, Some(diagnose.location.index)).await?),
        false => None,
    };
    let index = (diagnose.messages > 1).then_some(diagnose.location.index).or(index);
    Ok(Json(MessageDiagnosis {
        topic: topic.name().to_string(),
        subscription,
        id: MessageId { position, partition: topic.name().partition(), index }.to_string(),
        state: diagnose.state.as_str().to_owned(),
        reason: diagnose.state.to_string(),
        stored: diagnose.entry.is_some(),
        filters: diagnose.filters.iter().map(ToString::to_string).collect(),
        decisions: diagnose.decisions.iter().map(decision_model).collect(),
        remembered_since: diagnose.oldest_decision_at,
        again: reevaluation.map(reevaluation_model),
    }))
}

async fn diagnose_in_cluster(
    gateway: &Gateway,
    topic: &TopicName,
    subscription: String,
    message: MessageId,
    reevaluate: bool,
) -> ApiResult<MessageDiagnosis> {
    let (topic, position) = (message.topic_in_cluster(topic)?, message.position);
    let diagnosis = gateway.diagnose(&topic, &subscription, (position, message.index), reevaluate).await?;
    Ok(MessageDiagnosis {
        topic: topic.to_string(),
        subscription,
        id: MessageId { position, partition: topic.partition(), index: diagnosis.index }.to_string(),
        state: diagnosis.state.to_owned(),
        reason: diagnosis.reason,
        stored: diagnosis.is_stored,
        filters: diagnosis.filters.iter().map(ToString::to_string).collect(),
        decisions: diagnosis.decisions.iter().map(decision_model).collect(),
        remembered_since: diagnosis.oldest_decision_at,
        again: diagnosis.reevaluation.map(reevaluation_model),
    })
}

async fn diagnose_rocketmq(
    admin: &Admin,
    topic: &TopicName,
    group: String,
    id: String,
    reevaluate: bool,
) -> ApiResult<MessageDiagnosis> {
    let Some(service) = &admin.rocketmq else {
        return Err(ApiError::not_found(format!(
            "{id} is a RocketMQ message ID, but this server stores no RocketMQ messages; use `weir \
                 filter trace` to see the verdicts of a gateway"
        )));
    };
    // A RocketMQ topic has no namespace, so its name arrives with the default one.
    let topic = topic.as_str().strip_prefix("persistent://public/default/").unwrap_or(topic.as_str());
    let Diagnosis { state, reason, filters, decisions, log_start, reevaluation } =
        service.diagnose(topic, &group, &id, reevaluate).await?;
    Ok(MessageDiagnosis {
        topic: topic.to_owned(),
        subscription: group,
        id,
        state: state.to_owned(),
        reason,
        stored: true,
        filters: filters.iter().map(ToString::to_string).collect(),
        decisions: decisions.iter().map(decision_model).collect(),
        remembered_since: log_start,
        again: reevaluation.map(reevaluation_model),
    })
}

pub(super) fn decision_model(decision: &Decision) -> weir_model::Decision {
    let filters = decision.verdicts().map(|(filter, verdict)| {
        let identity = filter.identity.as_deref();
        FilterVerdict {
            class: filter.class.to_string(),
            version: identity.map(|identity| identity.version.clone()).unwrap_or_default(),
            sha256: identity.map(|identity| identity.sha256.clone()).unwrap_or_default(),
            said: verdict.to_owned(),
        }
    });
    weir_model::Decision {
        at: decision.at,
        outcome: decision.outcome.as_str().to_owned(),
        filters: filters.collect(),
        reason: decision.reason.clone(),
    }
}

fn reevaluation_model(reevaluation: Reevaluation) -> weir_model::Reevaluation {
    let (decision, reason) = match reevaluation {
        Reevaluation::Evaluated(decision) => (Some(decision_model(&decision)), None),
        Reevaluation::Paused(reason) => (None, Some(reason)),
        Reevaluation::Unfiltered => {
            (None, Some("no binding applies to the subscription, so it receives all messages".to_owned()))
        }
        Reevaluation::Deleted => (None, Some("the message is no longer stored".to_owned())),
    };
    weir_model::Reevaluation { decision, reason }
}
