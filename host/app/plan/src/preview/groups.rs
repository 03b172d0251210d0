//! Evaluation of the recent messages of the RocketMQ groups that a change concerns.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt as _;
use weir_filter::{BindingId, Target, Worker};
use weir_model::SubscriptionChange;
use weir_rocketmq::sample::Sample;
use weir_table::scope::{self, Lookups};
use weir_types::Scope;

use super::binding::{Observation, Tally};
use super::comparison::Comparison;
use super::effects::{Effect, Side, summarize};
use super::extent::MAX_PREVIEW_TOPICS;
use super::report::{Examined, Report};
use crate::error::{PlanError, PlanResult};

pub(super) async fn examine(comparison: &Arc<Comparison>, report: &mut Report) {
    for (index, name) in concerned(comparison).into_iter().enumerate() {
        let subject = Target::Group(name.clone()).to_string();
        if index >= MAX_PREVIEW_TOPICS {
            report.skip(&subject, format!("a preview examines at most {MAX_PREVIEW_TOPICS} groups"));
            continue;
        }
        match comparison.in_time(group(comparison, name.clone()).boxed()).await {
            Ok((is_absent, examined)) => {
                report.census.absent_groups.extend(is_absent.then_some(name));
                report.add(&subject, examined);
            }
            Err(error) => report.add_failure(&subject, error),
        }
    }
}

/// Says what it means for some kinds of consumers, if a binding begins to cover all those of a group.
pub(super) fn advice(Comparison { tables: [present, _], changes, .. }: &Comparison) -> Option<String> {
    let mut set = changes.bindings.iter().filter(|(_, it)| it.is_set && it.binding.all_consumers);
    let (_, first) = set.find(|(id, _)| present.find(id).is_none_or(|old| !old.all_consumers))?;
    Some(format!(
        "a binding for all consumers, as that of {}, gives POP, gRPC, pull and concurrent broadcasting consumers no retry, \
         so their failed or rescheduled messages are dead-lettered at once; with the policy pause, POP is refused, and lite \
         topics always are",
        first.binding.scope()
    ))
}

/// Returns `topic@group` for the groups whose binding is affected, or whose own filter is a class that changes.
fn concerned(Comparison { requester, changes, extent, .. }: &Comparison) -> BTreeSet<String> {
    let instance = &requester.instance;
    let uses_changed_class = |name: &String| {
        let Some((topic, group)) = name.split_once('@') else { return false };
        let own = instance.bindings.group_activity(topic, group).and_then(|it| it.filters.into_iter().next());
        let key =
            own.map(|own| instance.extensions.locate(&Scope::of_group(topic, group), &own.class, None).0);
        key.is_some_and(|key| key.is_installed() && changes.classes.contains(&key.class))
    };
    let mut names = BTreeSet::new();
    if extent.covers(None) && !changes.classes.is_empty() {
        names.extend(instance.bindings.filtered_groups().into_iter().filter(uses_changed_class));
    }
    for (target, _) in changes.targets() {
        if let Target::Group(name) = target {
            names.insert(name.clone());
        }
    }
    names
}

/// Returns whether the group has neither consumers nor offsets on its topic, and its results.
async fn group(comparison: &Arc<Comparison>, name: String) -> PlanResult<(bool, Examined)> {
    let (instance, count) = (&comparison.requester.instance, comparison.extent.count);
    let (topic, group) = name.split_once('@').unwrap_or_default();
    let groups = instance
        .groups
        .clone()
        .ok_or_else(|| PlanError::conflict("this instance does not serve RocketMQ"))?;
    let sample = groups.recent(topic.to_owned(), group.to_owned(), count).await?;
    let shared = Arc::clone(comparison);
    instance.scans.run(move |worker| Ok((sample.is_absent(), compare(&shared, worker, &name, &sample)))).await
}

fn compare(comparison: &Comparison, worker: &mut Worker, name: &str, sample: &Sample) -> Examined {
    let ((topic, group), target) = (name.split_once('@').unwrap_or_default(), Target::Group(name.to_owned()));
    let id = BindingId::Ordinary(target.clone(), None);
    let sides = comparison.tables.each_ref().map(|table| {
        let chain = sample.chain(table);
        // The binding follows the group's own class, unless that bypasses it.
        let bound = table.find(&id).map(|it| it.filters).unwrap_or_default();
        let applies = matches!(&chain, Ok(Some(chain)) if chain.binding().filters.ends_with(&bound));
        let mut side = Side::new(chain).pin();
        side.steps
            .iter_mut()
            .rev()
            .take(if applies { bound.len() } else { 0 })
            .for_each(|step| step.binding = Some(id.clone()));
        side
    });
    let mut lookups = Lookups::new();
    let old = sample.evaluate(worker, sides[0].pinned.as_ref());
    let new = scope::counting(&mut lookups, || sample.evaluate(worker, sides[1].pinned.as_ref()));
    let (ids, mut row) = (sample.ids(), SubscriptionChange::default());
    (row.name, row.topic, row.subscription) = (target.to_string(), topic.to_owned(), Some(group.to_owned()));
    row.exists = sample.exists;
    row.lookups = comparison.visible(&lookups);
    if !sample.has_consumers() {
        row.notes
            .push("no consumer is connected, so the group's own tags or expression are unknown".to_owned());
    }
    let effects = ids.iter().zip(old.iter().zip(&new)).rev().map(|(id, (old, new))| {
        (
            id.as_str(),
            Effect {
                fates: [sides[0].fate(old), sides[1].fate(new)],
                changes_content: false,
                reveals: false,
            },
        )
    });
    let summary = summarize(&comparison.changes, &sides, row, true, effects);
    let (first, mut tally) =
        (sides[1].steps.iter().take_while(|step| step.binding.is_none()).count(), Tally::default());
    for (message, steps) in ids.iter().zip(new).filter(|(_, steps)| steps.len() > first) {
        tally.add(
            topic,
            message,
            &Observation { steps: steps[first..].to_vec(), is_changed: false, presence: Vec::new() },
        );
    }
    Examined { summaries: vec![summary], tallies: vec![(id, tally)], ..Examined::default() }
}
