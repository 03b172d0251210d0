//! The history of each binding, and rollbacks. The entries are stored beside the audit log.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::StatusCode;
use weir_auth::Revisions;
use weir_filter::{Binding, BindingId, Bindings, Change, Target, revision};
use weir_inspect::{Start, ToolError};
use weir_model::{BindingRevision, BindingRollback, Rewind};
use weir_plan::bindings::{BindingRequest, details};
use weir_plan::topics::{MAX_PATTERN_TOPICS, matching_topics};
use weir_types::{Domain, Position, TopicName};

use super::bindings::{self, BindingSelector};
use super::subscription_tools;
use crate::Shared;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::route_builder::{Api, get, post};

/// Maximum number of changes in one response.
const MAX_LISTED_CHANGES: usize = 100;

pub(crate) fn routes() -> Api {
    let history = get(list, "List the last changes of a binding, oldest first").without(&["expect", "to"]);
    let rollback = post(roll_back, "Restore an earlier state of a binding");
    Api::new().route("/bindings/history", history).route("/bindings/rollback", rollback)
}

async fn read(admin: &Shared, change: &Change, wanted: Revisions) -> ApiResult<Vec<BindingRevision>> {
    let (log, key) = (admin.audit.clone(), weir_commit::key(&change.id));
    let entries = blocking(admin, move |_| log.history(&key, wanted));
    entries.await?.map_err(|error| {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("cannot read the history: {error}"))
    })
}

async fn list(
    access: Access,
    QueryParams(selector): QueryParams<BindingSelector>,
) -> ApiResult<Json<Vec<BindingRevision>>> {
    let newest = Revisions::Last(MAX_LISTED_CHANGES);
    read(&access.admin, &selector.removal(&access).await?, newest).await.map(Json)
}

async fn roll_back(
    access: Access,
    QueryParams(selector): QueryParams<BindingSelector>,
    _: NoBody,
) -> ApiResult<Json<BindingRollback>> {
    let (admin, to) = (&access.admin, selector.to);
    let mut change = selector.removal(&access).await?;
    admin.refresh().await?;
    let current = admin.bindings.find(&change.id);
    let undone = first_to_undo(admin, &change, to, current.as_ref()).await?;
    let restored =
        undone.before.map(|before| serde_json::from_value::<BindingRequest>(serde_json::json!(before)));
    change.binding =
        restored.transpose().map_err(ApiError::internal)?.map(BindingRequest::into_binding).transpose()?;
    if change.binding == current {
        return Err(ApiError::conflict("the binding is already in that state"));
    }
    if let Some(binding) = &change.binding {
        bindings::check(&access, binding).await?;
        if let Some(class) = admin.bindings.missing_class(binding) {
            return Err(ApiError::conflict(format!(
                "that state needs {class}, which is no longer registered; register it first"
            )));
        }
    }
    change.expected.get_or_insert_with(|| revision(current.as_ref()));
    let before = admin.bindings.draft(None);
    bindings::commit(&access, vec![change.clone()], None).await?;

    let mut report = BindingRollback::default();
    (report.binding, report.since) = (change.binding.as_ref().map(details), undone.time);
    if let Err(error) = add_rewinds(admin, &change, &[before, admin.bindings.draft(None)], &mut report).await
    {
        report.warnings.push(format!("the subscriptions to rewind could not all be found: {}", error.reason));
    }
    Ok(Json(report))
}

/// Returns the change after the one with the number `to`, or else the last.
async fn first_to_undo(
    admin: &Shared,
    change: &Change,
    to: Option<u64>,
    current: Option<&Binding>,
) -> ApiResult<BindingRevision> {
    let wanted = to.map_or(Revisions::Last(1), Revisions::After);
    match (read(admin, change, wanted).await?.into_iter().next(), to) {
        (None, None) => Err(ApiError::conflict("the binding has no recorded change to undo")),
        (None, Some(to)) => {
            Err(ApiError::conflict(format!("the binding has no recorded change after number {to}")))
        }
        (Some(last), None) if last.after != current.map(details) => Err(ApiError::conflict(
            "the binding differs from the result of its last recorded change, so that is not the one to undo; name the change to return to",
        )),
        (Some(found), _) => Ok(found),
    }
}

/// Adds the subscriptions to which the binding applies in one of `tables`.
async fn add_rewinds(
    admin: &Shared,
    change: &Change,
    tables: &[Bindings],
    report: &mut BindingRollback,
) -> ApiResult<()> {
    // A required binding may have moved. What it has rejected is on the topics that it covered before the rollback.
    let Some(Binding { target, .. }) = tables.iter().find_map(|table| table.find(&change.id)) else {
        return Ok(());
    };
    let topics = match &target {
        Target::Topic(topic) => vec![topic.clone()],
        Target::Pattern(_) => matching_topics(&admin.instance(), &target).await?,
        Target::Group(_) => {
            report.warnings.push(
                "to deliver the group's messages again, use RocketMQ's mqadmin resetOffsetByTime".to_owned(),
            );
            return Ok(());
        }
    };
    let is_partial = topics.len() == MAX_PATTERN_TOPICS;
    report.warnings.extend(
        is_partial.then(|| format!("only the first {MAX_PATTERN_TOPICS} matching topics are listed")),
    );
    let persistent = topics.iter().filter(|topic| topic.domain() == Domain::Persistent);
    for topic in persistent.map(TopicName::base).collect::<BTreeSet<_>>() {
        let partitions = admin.backend().partitions(&topic).await?;
        let mut names = match subscription_tools::names(admin, &partitions).await {
            Err(error) if error.status == StatusCode::NOT_FOUND => continue,
            names => names?,
        };
        let mut chains = |name: &String| {
            matches!(change.id, BindingId::Required(_))
                || tables
                    .iter()
                    .filter_map(|table| table.chain(&topic, name))
                    .any(|it| change.concerns(it.binding()))
        };
        names.retain(&mut chains);
        if names.is_empty() {
            continue;
        }
        let times = oldest_times(admin, &partitions).await?;
        let oldest = times.iter().flatten().max().copied();
        if oldest.is_some() && times.contains(&None) {
            report.warnings.push(format!("some partitions of {topic} store no messages"));
        }
        for subscription in names {
            let mut rewind = Rewind::default();
            (rewind.topic, rewind.to, rewind.oldest) = (topic.to_string(), report.since, oldest);
            for (partition, _) in partitions.iter().zip(&times).filter(|(_, oldest)| oldest.is_some()) {
                // Without this time, the rewind itself still refuses to skip messages.
                let unacknowledged = subscription_tools::backlog_time(admin, partition, &subscription).await;
                rewind.to = rewind.to.min(unacknowledged.ok().flatten().unwrap_or(u64::MAX));
            }
            rewind.subscription = subscription;
            report.rewinds.push(rewind);
        }
    }
    Ok(())
}

/// Returns the publish time of each partition's first stored message.
async fn oldest_times(admin: &Shared, partitions: &[TopicName]) -> ApiResult<Vec<Option<u64>>> {
    let mut times = Vec::new();
    for partition in partitions {
        let ends = match admin.backend().ledger_ends(partition).await {
            Err(ToolError::TopicNotFound(_)) => Vec::new(),
            ends => ends?,
        };
        times.push(match ends.into_iter().find(|end| end.entry > 0) {
            Some(end) => {
                let mut replay =
                    admin.backend().replay(partition, None, Start::At(Position { entry: 0, ..end })).await?;
                blocking(admin, move |_| replay.next_publish_time()).await??
            }
            None => None,
        });
    }
    Ok(times)
}
