//! Required bindings that would leave data visible: a rule with a misspelt name, or a topic that only RocketMQ has.
//!
//! A name that is only absent may be rare or new, so these need the evidence of another one.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use weir_filter::{Rewrites, Target};
use weir_inspect::{ReplayBatch, ToolError};
use weir_text::is_misspelling;
use weir_types::{Field, RuleMatches, TopicName};

use super::comparison::Comparison;
use crate::recent::with_view;

/// Maximum number of different names that are kept of a topic's messages.
const MAX_NAMES: usize = 2000;

/// Maximum length of such a name, with those of its parents.
const MAX_PATH_BYTES: usize = 256;

/// How [`weir_types::RuleName`] marks a property.
const PROPERTY: &str = "property ";

/// The names in some messages, written as in rules, but without the steps into lists.
#[derive(Default)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Adds the properties and JSON fields of a batch, after `rewrites`.
    pub(super) fn add(&mut self, batch: &ReplayBatch, rewrites: &Rewrites) -> Result<(), ToolError> {
        with_view(batch, &[Field::Payload].into(), |view| {
            for (row, properties) in (0_u32..).zip(batch.properties()) {
                let rewrite = rewrites.of(row as usize);
                for (name, _) in rewrite.all_properties(properties.iter().copied()) {
                    self.insert(format!("{PROPERTY}{name}"));
                }
                let payload = rewrite.payload.as_ref().or(view.payload(row));
                if let Some(json) = payload.and_then(|payload| serde_json::from_slice(payload).ok()) {
                    self.add_fields("", &json);
                }
            }
        })
    }

    fn add_fields(&mut self, prefix: &str, value: &Value) {
        for item in value.as_array().into_iter().flatten() {
            self.add_fields(prefix, item);
        }
        let fields = value.as_object().into_iter().flatten();
        for (name, field) in fields.filter(|(name, _)| prefix.len() + name.len() <= MAX_PATH_BYTES) {
            self.add_fields(&format!("{prefix}{name}."), field);
            self.insert(format!("{prefix}{name}"));
        }
    }

    fn insert(&mut self, name: String) {
        if self.0.len() < MAX_NAMES && name.len() <= MAX_PATH_BYTES {
            self.0.insert(name);
        }
    }

    /// Describes each rule that must match, but finds only a similar name, for which there is no other rule.
    pub(super) fn misspelt<'a>(&self, steps: impl Iterator<Item = &'a RuleMatches>) -> Vec<String> {
        let rules = Vec::from_iter(steps.flat_map(RuleMatches::iter));
        let has_rule = |name: &str| {
            rules.iter().any(|(rule, counts)| counts.matches > 0 && slips(&rule.text, name) == Some(0))
        };
        let absent = rules.iter().filter(|(rule, counts)| {
            !rule.is_optional
                && counts.matches == 0
                && !self.0.iter().any(|name| slips(&rule.text, name) == Some(0))
        });
        let described = absent.filter_map(|(rule, _)| {
            let similar = self.0.iter().find(|name| slips(&rule.text, name) == Some(1) && !has_rule(name))?;
            Some(format!("no recent message has {}, but there is {similar:?}", rule.text))
        });
        described.collect()
    }
}

/// Returns how many steps of a rule are misspellings of those of a name, or `None` if they differ otherwise.
fn slips(rule: &str, name: &str) -> Option<usize> {
    let slip = |(own, other): (&str, &str)| match own == other || own == "*" {
        true => Some(0),
        false => is_misspelling(own, other).then_some(1),
    };
    if rule.starts_with(PROPERTY) || name.starts_with(PROPERTY) {
        return slip((rule.strip_prefix(PROPERTY)?, name.strip_prefix(PROPERTY)?));
    }
    let path = rule.replace("[*]", "");
    let searched = path.rsplit_once("..").map(|(_, end)| end);
    let own = searched.unwrap_or(&path).trim_start_matches('.').rsplit('.');
    let (length, other_length) = (own.clone().count(), name.split('.').count());
    if length > other_length || (length < other_length && searched.is_none()) {
        return None;
    }
    own.zip(name.rsplit('.')).map(slip).sum()
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_is_compared_with_a_name_step_by_step() {
        for (rule, name, expected) in [
            ("email", "email", Some(0)),
            ("emial", "email", Some(1)),
            ("card_number", "cardNumber", Some(1)),
            ("custmer.email", "customer.email", Some(1)),
            ("cards[*].numbr", "cards.number", Some(1)),
            ("..emial", "a.b.email", Some(1)),
            ("property emial", "property email", Some(1)),
            ("property emial", "email", None),
            ("emial", "customer.email", None),
            ("billing.zip", "shipping.zip", None),
            ("phone2", "phone1", None),
            ("zip", "vip", None),
        ] {
            assert_eq!(slips(rule, name), expected, "{rule} and {name}");
        }
    }
}
