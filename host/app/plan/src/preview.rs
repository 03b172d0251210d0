//! The preview of a change. It evaluates recent messages with each subscription's chain in two whole states.
//!
//! | Module | Job |
//! | --- | --- |
//! | `extent`, `comparison` | The limits of a preview, and what its parts share |
//! | `changes` | The bindings and classes in which the states differ |
//! | `topics` | The topics that those can concern |
//! | `audiences` | The subscriptions and roles of a topic, with their two chains |
//! | `compare`, `groups` | Evaluation of a Pulsar topic's messages, and of a RocketMQ group's |
//! | `effects`, `reveal` | What happens to each message, and which of that deserves a warning |
//! | `binding`, `gateway`, `absent`, `retention` | Likely mistakes in a binding, and advice |
//! | `names`, `leftovers`, `misdirected` | The mistakes in a required binding that refuse it |
//! | `report` | The result |

mod absent;
mod audiences;
mod binding;
mod changes;
mod compare;
mod comparison;
mod effects;
pub(crate) mod extent;
mod gateway;
mod groups;
mod leftovers;
mod misdirected;
mod names;
mod report;
mod retention;
mod reveal;
mod topics;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::time::Instant;
use weir_filter::{Binding, BindingId, Bindings, Change, OnFailure, Target, owner_of};
use weir_model::{BindingPreview, ChangePreview, Overrides};
use weir_registry::Unavailable;
use weir_types::{Domain, TopicName};

use self::changes::Changes;
use self::comparison::Comparison;
use self::extent::{CONCURRENCY, Extent, GUARD_SECONDS, MAX_PREVIEW_RESULTS, MAX_PREVIEW_TOPICS};
use self::report::{Examined, Report};
use crate::context::Requester;
use crate::error::{ErrorKind, PlanError, PlanResult};

/// The limits that a request sets.
#[derive(Clone, Copy)]
pub struct PreviewParams {
    /// The number of recent messages of each topic.
    pub count: Option<usize>,
    /// The seconds after which the preview returns what it has found.
    pub timeout: Option<u64>,
}

/// Previews changes of bindings that the caller may make.
pub async fn of_bindings(
    requester: &Requester,
    changes: Vec<Change>,
    params: PreviewParams,
) -> PlanResult<ChangePreview> {
    Ok(preview(requester, changes, params).await?.preview)
}

/// Refuses the change of a required binding if a short preview shows that it would lose messages or leave data visible.
/// A preview that fails is no obstacle.
pub async fn guard(requester: &Requester, change: &Change, overrides: Overrides) -> PlanResult<()> {
    if !matches!(change.id, BindingId::Required(_))
        || requester.instance.bindings.find(&change.id) == change.binding
    {
        return Ok(());
    }
    let params = PreviewParams { count: None, timeout: Some(GUARD_SECONDS) };
    let Ok(found) = of_bindings(requester, vec![change.clone()], params).await else { return Ok(()) };
    let Some(reason) = found.refusal(overrides) else { return Ok(()) };
    Err(PlanError { cause: found.cause_of_refusal(overrides), ..PlanError::needs_force(reason) })
}

/// Evaluates recent messages with a binding that the caller may set.
pub async fn dry_run(
    requester: &Requester,
    binding: Binding,
    params: PreviewParams,
) -> PlanResult<BindingPreview> {
    check_has_verdicts(requester, &binding)?;
    let Report { preview, mut tallies, failure, .. } =
        preview(requester, vec![Change::set(binding.clone())], params).await?;
    let tally = tallies.remove(&binding.id()).unwrap_or_default();
    let pause = || preview.subscriptions.first().and_then(|row| row.paused.as_ref()).map(PlanError::invalid);
    if let Some(error) = failure.or_else(pause).filter(|_| tally.counts.messages == 0) {
        return Err(error);
    }
    let warnings =
        preview.misdirected.iter().chain(preview.objections()).chain(&preview.overrides).cloned().collect();
    Ok(BindingPreview {
        counts: tally.counts,
        filters: tally.into_filters(&binding),
        warnings,
        subscriptions: preview.subscriptions,
        advice: preview.advice,
    })
}

/// Refuses a dry run that could evaluate no message.
fn check_has_verdicts(requester: &Requester, binding: &Binding) -> PlanResult<()> {
    match (&binding.target, requester.instance.bindings.missing_class(binding)) {
        (Target::Topic(topic), _) if topic.is_system() => {
            Err(PlanError::conflict(format!("the system topic {topic} is never filtered")))
        }
        (Target::Topic(topic), _) if topic.domain() != Domain::Persistent => {
            Err(PlanError::conflict(format!("{topic} is non-persistent and stores no messages")))
        }
        (_, Some(class)) if binding.on_failure != OnFailure::Deliver => {
            Err(Unavailable::Missing { class: class.clone() }.into())
        }
        _ => Ok(()),
    }
}

async fn preview(
    requester: &Requester,
    mut changes: Vec<Change>,
    params: PreviewParams,
) -> PlanResult<Report> {
    crate::conflicts::check_rights(requester, &changes)?;
    let mut owners = BTreeSet::from_iter(changes.iter().map(|change| owner_of(&change.id)));
    let tenant = owners.pop_first().flatten().filter(|_| owners.is_empty());
    if tenant.is_none() && !requester.caller.is_superuser {
        return Err(PlanError::malformed(
            "the bindings belong to several tenants; preview those of each tenant separately",
        ));
    }
    let focus = changes.iter().map(|change| change.id.clone()).collect();
    let extent = Extent { focus, ..Extent::new(params.count, params.timeout, tenant)? };
    let instance = requester.instance.clone();
    let draft = requester.instance.blocking(move |_| {
        // A change to a binding of the configuration file can be previewed too.
        for binding in changes.iter_mut().filter_map(|change| change.binding.as_mut()) {
            binding.origin = instance.bindings.find(&binding.id()).map_or(binding.origin, |old| old.origin);
        }
        let topics = instance.cluster.known_topics();
        let ((), proposal) = crate::change::propose(&instance, |proposal| {
            Ok(proposal.change_bindings(&changes, &topics).map_err(|(_, error)| error)?)
        })?;
        PlanResult::Ok(proposal.bindings().draft(None))
    });
    run(requester, draft.await??, extent).await
}

/// Compares the present state with the draft `planned`. What cannot be examined is part of the report.
pub(crate) fn run(
    requester: &Requester,
    planned: Bindings,
    extent: Extent,
) -> BoxFuture<'_, PlanResult<Report>> {
    Box::pin(async move {
        let (own, deadline) = (requester.clone(), Instant::now() + extent.timeout);
        let start = requester.instance.blocking(move |_| {
            let tables = [own.instance.bindings.draft(None), planned];
            Arc::new(Comparison {
                changes: Changes::between(&tables, &extent),
                requester: own,
                tables,
                extent,
                deadline,
            })
        });
        let comparison = start.await?;
        let (mut report, reviews) =
            tokio::join!(examine(&comparison).boxed(), binding::review_all(&comparison).boxed());
        report.finish(&comparison.changes, reviews);
        let missing = report.missing.keys().cloned().collect();
        report.preview.misdirected.extend(misdirected::in_rocketmq(&comparison, missing).boxed().await);
        let unmatched = std::mem::take(&mut report.unmatched);
        report.preview.misdirected.extend(misdirected::patterns(&comparison, unmatched).boxed().await);
        let census = std::mem::take(&mut report.census);
        report.preview.advice.extend(comparison.blocking(move |it| Ok(census.advice(&it.changes))).await?);
        let retention = retention::advice(&comparison, &report.preview.subscriptions).boxed().await;
        report.preview.advice.extend(retention);
        report.preview.advice.extend(groups::advice(&comparison));
        Ok(report)
    })
}

/// Examines what bindings name first, so that a slow listing cannot use up its time.
async fn examine(comparison: &Arc<Comparison>) -> Report {
    let (mut report, named) = (Report::default(), comparison.changes.named_topics());
    examine_topics(comparison, &named, &mut report).await;
    groups::examine(comparison, &mut report).await;
    let others = topics::search(comparison, &named, &mut report).await;
    examine_topics(comparison, &others, &mut report).await;
    report
}

/// A chain that meets the first copy in a topic is outdated. The topic's next one has the step for copies.
async fn compare_topic(
    comparison: &Arc<Comparison>,
    topic: &TopicName,
) -> PlanResult<(BTreeSet<String>, Examined)> {
    let generation = comparison.tables[1].generation();
    let compared = compare::topic(comparison, topic).await;
    if comparison.tables[1].generation() == generation {
        return compared;
    }
    compare::topic(comparison, topic).await
}

async fn examine_topics(comparison: &Arc<Comparison>, topics: &[TopicName], report: &mut Report) {
    let work = topics.iter().map(|topic| comparison.in_time(compare_topic(comparison, topic).boxed()));
    let mut results = stream::iter(Vec::from_iter(work)).buffered(CONCURRENCY);
    for topic in topics {
        let has_room =
            report.examined < MAX_PREVIEW_TOPICS && report.preview.subscriptions.len() < MAX_PREVIEW_RESULTS;
        match if has_room { results.next().await } else { None } {
            Some(Ok((subscriptions, examined))) => {
                report.census.topics.insert(topic.clone(), subscriptions);
                report.add(topic.as_str(), examined);
            }
            Some(Err(error)) if error.kind == ErrorKind::NotFound => report.add_missing(topic, error),
            Some(Err(error)) => report.add_failure(topic.as_str(), error),
            None => report.skip(
                topic.as_str(),
                format!(
                    "a preview stops after {MAX_PREVIEW_TOPICS} topics or {MAX_PREVIEW_RESULTS} subscriptions"
                ),
            ),
        }
    }
}
