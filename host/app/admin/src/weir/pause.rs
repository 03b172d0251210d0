//! The routes that pause and resume a subscription or a RocketMQ group.

use std::time::{Duration, SystemTime};

use axum::http::StatusCode;
use tokio::time::timeout;
use weir_filter::binding::check_rocketmq_topic;
use weir_filter::control::{Control, Pause, Subscriber, subscriber};
use weir_filter::{Bindings, Target, tenant_of_target};
use weir_model::route::{Expect, NO_REVISION};
use weir_model::routes::{PauseDelivery, ResumeDelivery};
use weir_model::{AuditRecord, timestamp};
use weir_types::{Domain, TopicName};

use super::change::{Changed, change_controls};
use super::subscription_tools::find;
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::expect;
use crate::http::extractors::{NoBody, QueryParams, parse_optional};

/// Maximum number of paused subscriptions and groups.
const MAX_PAUSES: usize = 10_000;

/// Time for which a pause waits for the cluster. It must also work while that does not.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

fn select(topic: Option<&str>, subscription: Option<String>, group: Option<String>) -> ApiResult<Subscriber> {
    match (parse_optional::<TopicName>("topic", topic)?, subscription, group) {
        (Some(topic), ..) if topic.partition().is_some() => Err(ApiError::bad_request(format!(
            "{topic} is a single partition; name {}, because a pause covers all partitions",
            topic.base()
        ))),
        (Some(topic), Some(name), None) => Ok(subscriber(&topic, &name)),
        (None, None, Some(group)) => match group.split_once('@') {
            Some((topic, name)) if !topic.is_empty() && !name.is_empty() => {
                check_rocketmq_topic(topic).map_err(ApiError::bad_request)?;
                Ok((Target::Group(group), String::new()))
            }
            _ => Err(ApiError::bad_request(format!("expected TOPIC@GROUP, but got {group:?}"))),
        },
        _ => Err(ApiError::bad_request("name either a topic and a subscription, or a RocketMQ group")),
    }
}

/// The revision of a pause is the time at which it began.
fn check_expected(expect: &Expect, control: &Control) -> ApiResult<()> {
    let revision = control.pause.as_ref().map_or(NO_REVISION.to_owned(), |pause| pause.since.to_string());
    expect::check(expect, "the pause", &revision)
}

/// Returns the start of an audit record about a subscriber.
pub(super) fn record_of((target, name): &Subscriber) -> AuditRecord {
    let (tenant, (target, detail)) = (
        tenant_of_target(target),
        match target {
            Target::Topic(topic) => (topic.to_string(), Some(format!("subscription {name:?}"))),
            Target::Group(group) | Target::Pattern(group) => (group.clone(), None),
        },
    );
    AuditRecord { target, tenant, detail, ..AuditRecord::default() }
}

pub(super) async fn pause(
    QueryParams(PauseDelivery { topic, subscription, group, expect }): QueryParams<PauseDelivery>,
    access: Access,

    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    let (admin, subscriber) = (&access.admin, select(topic.as_deref(), subscription, group)?);
    let unchecked = match timeout(CLUSTER_TIMEOUT, check(admin, &subscriber)).await {
        Ok(Err(error)) if error.status.is_client_error() => return Err(error),
        Ok(result) => result.err().map(|error| error.reason),
        Err(_elapsed) => Some("the cluster does not answer".to_owned()),
    };
    let by =
        access.caller.role.as_deref().map_or_else(|| access.peer.address.ip().to_string(), str::to_owned);
    let (caller, key) = (access.clone(), subscriber.clone());
    let edit = move |state: &Bindings| {
        let mut control = state.control(key.clone());
        check_expected(&expect, &control)?;
        let is_new = control.pause.is_none();
        if is_new && state.controls().len() >= MAX_PAUSES {
            return Err(ApiError::conflict(format!(
                "{MAX_PAUSES} subscriptions are paused, which is the limit"
            )));
        }
        let new = || Pause { by: by.clone(), since: timestamp(SystemTime::now()) };
        control.pause.get_or_insert_with(new);
        Ok((vec![control], (), is_new.then(|| caller.announcer("subscription.pause", record_of(&key)))))
    };
    let mut changed = change_controls(admin, edit).await?;
    changed.warnings.extend(unchecked.map(|reason| format!("cannot check that the name is right: {reason}")));
    Ok(changed.map(|()| StatusCode::NO_CONTENT))
}

/// Refuses a mistyped name, and a pause that would lose messages.
async fn check(admin: &Admin, (target, name): &Subscriber) -> ApiResult<()> {
    match target {
        Target::Topic(topic) if topic.domain() != Domain::Persistent || topic.is_system() => {
            Err(ApiError::bad_request(format!(
                "{topic} cannot be paused, because it keeps no backlog, or is a system topic"
            )))
        }
        Target::Topic(topic) => find(admin, &admin.backend().partitions(topic).await?, name).await.map(drop),
        Target::Group(text) | Target::Pattern(text) => {
            let (topic, group) = text.split_once('@').unwrap_or_default();
            let groups = admin
                .instance()
                .groups
                .ok_or_else(|| ApiError::conflict("this weir does not serve RocketMQ"))?;
            if groups.recent(topic.to_owned(), group.to_owned(), 1).await?.is_absent()
                && !admin.bindings.filtered_groups().contains(text)
            {
                return Err(ApiError::not_found(format!(
                    "the group {group} has neither consumers nor offsets on {topic}"
                )));
            }
            Ok(())
        }
    }
}

pub(super) async fn resume(
    QueryParams(ResumeDelivery { topic, subscription, group, expect }): QueryParams<ResumeDelivery>,
    access: Access,

    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    let (admin, subscriber) = (&access.admin, select(topic.as_deref(), subscription, group)?);
    let mut changed = end(&access, subscriber.clone(), expect).await?;
    if let (Target::Topic(topic), name) = &subscriber
        && let Some(source) = admin.bindings.paused_source(topic, name)
    {
        changed.warnings.push(format!(
            "it stays paused, because this is the retry topic of a paused subscription; run {}",
            source.resume_command()
        ));
    } else if !changed.value {
        check(admin, &subscriber).await?;
        changed.warnings.push(
            "it was not paused by an operator; a pause with another reason ends when its cause is gone"
                .to_owned(),
        );
    }
    Ok(changed.map(|_| StatusCode::NO_CONTENT))
}

/// Ends a pause, and returns whether there was one.
async fn end(access: &Access, subscriber: Subscriber, expect: Expect) -> ApiResult<Changed<bool>> {
    let caller = access.clone();
    let edit = move |state: &Bindings| {
        let control = state.control(subscriber.clone());
        check_expected(&expect, &control)?;
        let record =
            control.pause.is_some().then(|| caller.announcer("subscription.resume", record_of(&subscriber)));
        Ok((vec![Control { pause: None, ..control }], record.is_some(), record))
    };
    change_controls(&access.admin, edit).await
}

/// Ends the pause of a subscription that has just been deleted from all partitions, so that a new one of that name is served.
/// Returns what to tell the operator, if it had a pause.
pub(super) async fn end_after_deletion(access: &Access, subscriber: Subscriber) -> ApiResult<Option<String>> {
    let control = access.admin.bindings.control(subscriber.clone());
    // Any other deletion must also work while the shared state does not.
    if control.pause.is_none() {
        return Ok(None);
    }
    let changed = end(access, subscriber, None).await.map_err(|mut error| {
        error.reason = format!(
            "the subscription is deleted, but its pause stays: {}; run {}",
            error.reason,
            control.resume_command()
        );
        error
    })?;
    let mut notes = vec!["the pause of the subscription has ended, also on its retry topic".to_owned()];
    notes.extend(changed.warnings);
    notes.extend(changed.unconfirmed);
    Ok(Some(notes.join("; ")))
}
