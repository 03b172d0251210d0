//! Required bindings that would leave data visible, because only RocketMQ has their topic.

use std::sync::Arc;

use weir_filter::Target;
use weir_types::TopicName;

use super::comparison::Comparison;

/// Describes each of the `missing` Pulsar topics that gets a new required binding, if RocketMQ has a topic of that name.
pub(super) async fn in_rocketmq(comparison: &Arc<Comparison>, missing: Vec<TopicName>) -> Vec<String> {
    let (mut found, [present, planned]) = (Vec::new(), &comparison.tables);
    let Some(groups) = &comparison.requester.instance.groups else { return found };
    for topic in missing.into_iter().filter(|it| TopicName::new(it.local()).is_ok_and(|short| short == *it)) {
        let target = Target::Topic(topic.clone());
        let is_new = comparison.changes.bindings.iter().any(|(id, it)| {
            let [before, after] =
                [present, planned].map(|table| table.find(id).is_some_and(|own| own.target == target));
            it.binding.required.is_some() && after && !before
        });
        if !is_new {
            continue;
        }
        // Any group will do.
        let sample = Arc::clone(groups).recent(topic.local().to_owned(), "weir".to_owned(), 1);
        if comparison.in_time(sample).await.is_ok_and(|sample| sample.has_topic) {
            found.push(format!(
                "{} exists only in RocketMQ, and a required binding applies only to Pulsar topics",
                topic.local()
            ));
        }
    }
    found
}
