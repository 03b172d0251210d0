//! New required bindings that can hide nothing, because they miss the topics that they are meant for.

use std::sync::Arc;

use weir_filter::{Binding, BindingId, Coverage, Target};
use weir_types::TopicName;

use super::comparison::Comparison;
use crate::topics::matching_topics;

const ONLY_PULSAR: &str = "a required binding applies only to Pulsar topics";

/// Returns the required bindings that get a new topic or pattern.
fn retargeted(comparison: &Comparison) -> impl Iterator<Item = &Binding> {
    let set = comparison.changes.bindings.values().filter(|it| it.is_set && it.binding.required.is_some());
    set.map(|it| &it.binding)
        .filter(|new| comparison.tables[0].find(&new.id()).is_none_or(|old| old.target != new.target))
}

/// Describes each of the `missing` Pulsar topics that gets a new required binding, if RocketMQ has a topic of that name,
/// and any such binding on a gateway for RocketMQ alone.
pub(super) async fn in_rocketmq(comparison: &Arc<Comparison>, missing: Vec<TopicName>) -> Vec<String> {
    let (mut found, instance) = (Vec::new(), &comparison.requester.instance);
    let Some(groups) = &instance.groups else { return found };
    for topic in missing.into_iter().filter(|it| TopicName::new(it.local()).is_ok_and(|short| short == *it)) {
        if retargeted(comparison).all(|it| it.target != Target::Topic(topic.clone())) {
            continue;
        }
        // Any group will do.
        let sample = Arc::clone(groups).recent(topic.local().to_owned(), "weir".to_owned(), 1);
        if comparison.in_time(sample).await.is_ok_and(|sample| sample.has_topic) {
            found.push(format!("{} exists only in RocketMQ, and {ONLY_PULSAR}", topic.local()));
        }
    }
    if found.is_empty() && instance.is_rocketmq_gateway_only && retargeted(comparison).next().is_some() {
        found.push(format!("this is a gateway only for RocketMQ, and {ONLY_PULSAR}"));
    }
    found
}

/// Describes each new required binding among the `unmatched`, if its pattern would cover a topic with that topic's
/// namespace before it, or as a glob.
pub(super) async fn patterns(comparison: &Arc<Comparison>, unmatched: Vec<BindingId>) -> Vec<String> {
    let mut found = Vec::new();
    for binding in Vec::from_iter(retargeted(comparison).filter(|it| unmatched.contains(&it.id()))) {
        let Target::Pattern(text) = &binding.target else { continue };
        let text = text.trim_start_matches('^').trim_prefix("persistent://");
        // With two parts, the first may be the tenant or the namespace.
        let (start, local) =
            text.split_once('/').filter(|(_, local)| !local.contains('/')).unwrap_or(("", text));
        let meant = local.replace(".*", "*").replace('*', ".*");
        let place = comparison
            .extent
            .tenant
            .as_ref()
            .map_or("(.*/)?".to_owned(), |tenant| format!("{tenant}/(.*/)?"));
        let wide = Target::Pattern(match start {
            "" => format!("{place}({meant})"),
            _ if comparison.extent.tenant.is_some() => format!("{place}({meant})"),
            _ => format!("(({start})/.*|.*/({start}))/({meant})"),
        });
        let search = Box::pin(matching_topics(&comparison.requester.instance, &wide, 1));
        let Some(topic) = comparison.in_time(search).await.ok().and_then(|mut topics| topics.pop()) else {
            continue;
        };
        let (namespace, group) =
            (topic.namespace(), if meant.contains('|') { format!("({meant})") } else { meant });
        let full = [String::new(), format!("{namespace}/"), format!("{}/", namespace.tenant())]
            .map(|start| start + &group);
        let covers = |pattern: &&String| {
            Coverage::new(Target::Pattern((*pattern).clone()), None).is_ok_and(|it| it.covers(&topic, ""))
        };
        found.extend(full.iter().find(covers).map(|full| {
            format!("the pattern {text} covers no topic, because it is a regular expression for the whole name; for {topic}, write {full}")
        }));
    }
    found
}
