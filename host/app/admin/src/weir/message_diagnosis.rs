//! Delivery diagnosis: the admin route that explains why a message was not delivered.

use std::collections::BTreeSet;

use axum::Json;
use weir_filter::{ChainActivity, FilterRef};
use weir_inspect::{Decision, Diagnosis, Reevaluation};
use weir_model::routes::DiagnoseMessage;
use weir_model::{FilterVerdict, MessageDiagnosis, TableRead};
use weir_plan::tables::tenant_of;
use weir_rocketmq::server::is_message_id as is_rocketmq_id;
use weir_table::TableName;
use weir_types::access::Permission;
use weir_types::{ClassName, Field, Key, TopicName};

use super::quarantine::MessageId;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, parse};
use crate::{Admin, Shared};

/// A message on a subscription, or for a RocketMQ ID on a consumer group.
struct DiagnosisParams {
    topic: TopicName,
    subscription: String,
    message: String,
}

pub(super) async fn diagnose(
    QueryParams(DiagnoseMessage { topic, subscription, message, again }): QueryParams<DiagnoseMessage>,
    admin: Shared,
    access: Access,
) -> ApiResult<Json<MessageDiagnosis>> {
    let params = DiagnosisParams { topic: parse("topic", &topic)?, subscription, message };
    let originals = access
        .require_originals(&params.topic)
        .await
        .and(access.require_any_subscription(&params.topic).await);
    let sees_originals = originals.is_ok();
    if again {
        originals?;
    }
    let mut diagnosis = find(&admin, &access, &params, again).await?;
    // Another gateway may have decided, so the present verdict is all that this one can show.
    let lacks_decision = admin.backend().gateway().is_some()
        && diagnosis.decisions.is_empty()
        && diagnosis.stored
        && !diagnosis.filters.is_empty();
    if lacks_decision
        && !again
        && sees_originals
        && !admin.authenticator.is_read_only(&access.caller)
        && let Ok(evaluated) = find(&admin, &access, &params, true).await
    {
        diagnosis = evaluated;
    }
    let mut explanations = std::mem::take(&mut diagnosis.explanations);
    let can_explain = !diagnosis.tables.is_empty()
        || diagnosis.filters.iter().any(|class| class == "weir.Cel")
        || declares_paths(&admin, &params, &diagnosis);
    // An explanation quotes the message and the expression, so it needs the rights for both.
    if !sees_originals
        || !access.has(&Permission::TenantAdmin(params.topic.namespace().tenant().to_owned())).await?
    {
        explanations.clear();
        let decisions =
            diagnosis.decisions.iter_mut().chain(diagnosis.again.iter_mut().flat_map(|it| &mut it.decision));
        decisions.flat_map(|it| &mut it.filters).for_each(|filter| filter.expression = None);
    } else if diagnosis.again.is_none() && diagnosis.stored && can_explain {
        // The diagnosis is useful without them. With `again`, a failure is reported.
        explanations =
            find(&admin, &access, &params, true).await.map(|it| it.explanations).unwrap_or_default();
    }
    let lookups = Vec::from_iter(explanations.iter_mut().flat_map(|it| std::mem::take(&mut it.lookups)));
    // One table's cell can be the key in another.
    let (count, own) = (lookups.len(), access.own(lookups, |it| tenant_of(&it.table)).await?);
    if own.len() == count && !admin.authenticator.is_read_only(&access.caller) {
        diagnosis.tables.extend(own);
    }
    let paths = explanations.iter_mut().filter_map(|it| it.paths.take()).collect();
    explanations.retain(|it| !it.expression.is_empty());
    Ok(Json(MessageDiagnosis { explanations, paths, ..diagnosis }))
}

/// Returns whether an extension of the subscription is known to declare payload paths. Calls no extension.
fn declares_paths(admin: &Admin, params: &DiagnosisParams, diagnosis: &MessageDiagnosis) -> bool {
    let MessageDiagnosis { topic, subscription, .. } = diagnosis;
    let activity = match is_rocketmq_id(&params.message) {
        true => admin.bindings.group_activity(topic, subscription),
        false => admin.bindings.activity(&params.topic, subscription),
    };
    let classes = admin.extensions.snapshot();
    activity.into_iter().flat_map(|it| it.filters).any(|FilterRef { class, config }| {
        let configured = classes.cached(&Key::installed(class), config.as_ref());
        configured.is_some_and(|it| Field::paths(it.fields()).next().is_some())
    })
}

async fn find(
    admin: &Admin,
    access: &Access,
    params: &DiagnosisParams,
    reevaluate: bool,
) -> ApiResult<MessageDiagnosis> {
    let DiagnosisParams { topic, subscription, message } = params;
    if is_rocketmq_id(message) {
        // RocketMQ topics are named as if they were in public/default, but belong to no tenant.
        access.require_owner(None).await?;
        return diagnose_rocketmq(admin, topic, subscription.clone(), message.clone(), reevaluate).await;
    }
    let message: MessageId = message.parse().map_err(ApiError::bad_request)?;
    let (topic, position, found) =
        admin.backend().diagnose(topic, subscription, &message, reevaluate).await?;
    let id = MessageId { position, partition: topic.partition(), index: found.index };
    let steps = present_steps(admin, admin.bindings.activity(&topic, subscription));
    Ok(to_model(topic.to_string(), subscription.clone(), id.to_string(), found, &steps))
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
    let topic = topic.as_str().trim_prefix("persistent://public/default/");
    let found = service.diagnose(topic, &group, &id, reevaluate).await?;
    let steps = present_steps(admin, admin.bindings.group_activity(topic, &group));
    Ok(to_model(topic.to_owned(), group, id, found, &steps))
}

/// The class and the revision of each step that applies now.
type Steps = Vec<(ClassName, String)>;

fn present_steps(admin: &Admin, activity: Option<ChainActivity>) -> Steps {
    let classes = admin.extensions.snapshot();
    let step = |FilterRef { class, config }| {
        let revision = classes.revision(&class, config.as_ref());
        (class, revision)
    };
    activity.into_iter().flat_map(|it| it.filters).map(step).collect()
}

/// Adds the expression of each filter to a decision, and marks those that are not among the `present` ones.
fn detailed(decision: &Decision, present: Option<&Steps>) -> weir_model::Decision {
    let mut model = decision_model(decision);
    for (verdict, filter) in model.filters.iter_mut().zip(decision.filters.iter()) {
        let Some(setting) = &filter.setting else { continue };
        verdict.expression.clone_from(&setting.expression);
        verdict.replaced =
            present.is_some_and(|it| !it.contains(&(filter.class.clone(), setting.revision.clone())));
    }
    model
}

fn to_model(
    topic: String,
    subscription: String,
    id: String,
    mut diagnosis: Diagnosis,
    present: &Steps,
) -> MessageDiagnosis {
    let decisions = Vec::from_iter(diagnosis.decisions.iter().map(|it| detailed(it, Some(present))));
    let decider = diagnosis.decisions.first().and_then(|it| decisions[0].filters.get(it.decided_by?));
    if let Some(FilterVerdict { class, .. }) = decider.filter(|it| it.replaced) {
        let note = format!("; the step that decided ({class}) has been changed or removed since");
        diagnosis.reason.push_str(&note);
    }
    let explanations = match &mut diagnosis.reevaluation {
        Some(Reevaluation::Evaluated(_, explanations)) => std::mem::take(explanations),
        _ => Vec::new(),
    };
    MessageDiagnosis {
        topic,
        subscription,
        id,
        state: diagnosis.state.to_owned(),
        reason: diagnosis.reason,
        stored: diagnosis.is_stored,
        filters: diagnosis.filters.iter().map(ToString::to_string).collect(),
        decisions,
        remembered_since: diagnosis.oldest_decision_at,
        again: diagnosis.reevaluation.map(reevaluation_model),
        explanations,
        paths: Vec::new(),
        tables: diagnosis.decisions.iter().flat_map(table_versions).collect(),
    }
}

fn table_versions(decision: &Decision) -> Vec<TableRead> {
    let versions = decision.verdicts().flat_map(|(filter, _)| &filter.identity).flat_map(|it| &it.tables);
    let read = |(table, sha256): &(TableName, String)| {
        let mut read = TableRead::default();
        (read.table, read.sha256, read.at) = (table.to_string(), sha256.clone(), Some(decision.at));
        read
    };
    BTreeSet::from_iter(versions).into_iter().map(read).collect()
}

pub(crate) fn decision_model(decision: &Decision) -> weir_model::Decision {
    let filters = decision.verdicts().map(|(filter, verdict)| {
        let identity = filter.identity.as_deref();
        FilterVerdict {
            class: filter.class.to_string(),
            version: identity.map(|identity| identity.version.clone()).unwrap_or_default(),
            sha256: identity.map(|identity| identity.sha256.clone()).unwrap_or_default(),
            said: verdict.to_owned(),
            required: filter.setting.as_ref().and_then(|it| it.required.as_ref()).map(ToString::to_string),
            ..FilterVerdict::default()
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
        Reevaluation::Evaluated(decision, _) => (Some(detailed(&decision, None)), None),
        Reevaluation::Paused(reason) => (None, Some(reason)),
        Reevaluation::Unfiltered => {
            (None, Some("no binding applies to the subscription, so it receives all messages".to_owned()))
        }
        Reevaluation::Deleted => (None, Some("the message is no longer stored".to_owned())),
    };
    weir_model::Reevaluation { decision, reason }
}
