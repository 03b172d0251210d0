//! Metrics of single steps of chains: their failures, filters that have stopped accepting or finding rows, paths that the
//! schema lacks, and the matches of redaction rules.

use std::collections::BTreeMap;

use prometheus_client::registry::Registry;
use weir_broker::retain_highest;
use weir_filter::{BindingId, StepReport, Target};

use super::series::{Labels, Series, pulsar_labels};
use super::{Admin, gauge};
use crate::weir::attention::missing_paths;

/// The values of one series.
#[derive(Default)]
struct Values {
    is_stopped: bool,
    messages: u64,
    matches: u64,
    failures: u64,
}

/// Returns the labels of a step's subscription or group.
fn labels(cluster: &str, step: &StepReport) -> Labels {
    match &step.target {
        Target::Topic(topic) => pulsar_labels(cluster, topic, Some(&step.subscription)),
        Target::Group(name) | Target::Pattern(name) => {
            let (topic, group) = name.split_once('@').unwrap_or((name, ""));
            vec![("topic", topic.to_string()), ("consumer_group", group.to_string())]
        }
    }
}

pub(super) fn register(admin: &Admin, registry: &mut Registry) {
    // A chain can have a class twice, and a path can be both allowed and changed.
    let [mut filters, mut rules, mut tables, mut paths] = <[BTreeMap<Labels, Values>; 4]>::default();
    for step in admin.bindings.step_reports() {
        let with = |more: Labels| [labels(&admin.options.cluster, &step), more].concat();
        let sums = filters.entry(with(vec![("class", step.class.to_string())])).or_default();
        sums.messages += step.totals.messages;
        sums.failures += step.totals.failed;
        sums.is_stopped |= step.stop.is_some();
        for (table, stop) in &step.table_stops {
            tables.entry(with(vec![("table", table.to_string())])).or_default().is_stopped |= stop.is_some();
        }
        let Some(BindingId::Required(required)) = &step.binding else { continue };
        for ((rule, counts), stop) in step.matches.iter().zip(&step.rule_stops) {
            let key = with(vec![("required", required.to_string()), ("rule", rule.text.to_string())]);
            let values = Values {
                is_stopped: stop.is_some(),
                messages: counts.messages,
                matches: counts.matches,
                failures: 0,
            };
            rules.entry(key).or_insert(values);
        }
    }
    // A consumer's own filter must not be able to raise an alert.
    for step in missing_paths(admin).into_iter().filter(|step| step.binding.is_some()) {
        for path in &step.paths {
            let mut labels = pulsar_labels(&admin.options.cluster, &step.topic, step.subscription.as_deref());
            labels.extend([("class", step.class.to_string()), ("path", format!("{path:.200}"))]);
            paths.entry(labels).or_default().is_stopped = true;
        }
    }
    let [mut filters, mut rules, mut tables, mut paths] = [filters, rules, tables, paths].map(Vec::from_iter);
    let limit = |all: &mut Vec<(Labels, Values)>| {
        retain_highest(all, &[|(_, values)| values.is_stopped.into(), |(_, values)| values.failures])
    };
    let help = "Filters, lookups and redaction rules that have no series of their own because the series limit was reached";
    registry.register(
        "weir_steps_left_out",
        help,
        gauge(limit(&mut filters) + limit(&mut rules) + limit(&mut tables) + limit(&mut paths)),
    );

    let mut series = Series::new(registry, filters.iter().map(|(labels, values)| (labels.clone(), values)));
    let help = "1 while a filter that used to accept messages rejects all of them, 0 otherwise";
    series.gauge("weir_filter_stopped_accepting", help, |values| values.is_stopped.into());
    let help = "Evaluations by one class for a subscription or RocketMQ group; a message that is retried counts each time";
    series.counter("weir_step_evaluations", help, |values| values.messages);
    let help = "Those of the evaluations that have failed";
    series.counter("weir_step_failures", help, |values| values.failures);

    let mut series = Series::new(registry, paths.iter().map(|(labels, values)| (labels.clone(), values)));
    let help = "1 for each path that a bound filter reads and the topic's latest schema lacks";
    series.gauge("weir_filter_path_missing", help, |values| values.is_stopped.into());

    let mut series = Series::new(registry, tables.iter().map(|(labels, values)| (labels.clone(), values)));
    let help = "1 while lookups in a table have stopped finding rows, 0 otherwise";
    series.gauge("weir_table_stopped_matching", help, |values| values.is_stopped.into());

    let mut series = Series::new(registry, rules.iter().map(|(labels, values)| (labels.clone(), values)));
    let help = "1 while a redaction rule or allowed path that used to match finds nothing, 0 otherwise";
    series.gauge("weir_redaction_rule_stopped_matching", help, |values| values.is_stopped.into());
    let help = "Messages in which a redaction rule could have found a value";
    series.counter("weir_redaction_rule_messages", help, |values| values.messages);
    let help = "Messages in which a redaction rule has found a value other than null";
    series.counter("weir_redaction_rule_matches", help, |values| values.matches);
}
