//! The names in recent messages, and those of a binding that look like mistakes beside them.
//!
//! A name that is only absent may be rare or new, so it gets only advice.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weir_filter::Rewrites;
use weir_filter::advice::UncheckedNames;
use weir_inspect::{ReplayBatch, ToolError};
use weir_schema::decode::{PayloadRead, equals_ignoring_case};
use weir_text::is_misspelling;
use weir_types::Finding::{Advice, Effect};
use weir_types::{Field, Finding, JsonType, RuleMatches};

use crate::recent::with_view;

/// Maximum number of different names that are kept of a topic's messages.
const MAX_NAMES: usize = 2000;

/// Maximum length of such a name, with those of its parents.
const MAX_PATH_BYTES: usize = 256;

/// How [`weir_types::RuleName`] marks a property.
const PROPERTY: &str = "property ";

/// The names in some messages, written as in rules, but without the steps into lists. Each has the types of its values
/// other than null, with `None` for an object.
#[derive(Default)]
pub(super) struct Names(BTreeMap<String, BTreeSet<Option<JsonType>>>);

impl Names {
    /// Adds the properties and JSON fields of a batch, after `rewrites`.
    pub(super) fn add(&mut self, batch: &ReplayBatch, rewrites: &Rewrites) -> Result<(), ToolError> {
        with_view(batch, &[Field::Payload].into(), |view| {
            for (row, properties) in (0_u32..).zip(batch.properties()) {
                let rewrite = rewrites.of(row as usize);
                for (name, _) in rewrite.all_properties(properties.iter().copied()) {
                    self.insert(format!("{PROPERTY}{name}"), &Value::Null);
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
            self.insert(format!("{prefix}{name}"), field);
        }
    }

    fn insert(&mut self, name: String, value: &Value) {
        if name.len() > MAX_PATH_BYTES || (self.is_full() && !self.0.contains_key(&name)) {
            return;
        }
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let types = values.iter().filter(|it| !it.is_null()).map(|it| match it {
            Value::Bool(_) => Some(JsonType::Bool),
            Value::Number(_) => Some(JsonType::Number),
            Value::String(_) => Some(JsonType::String),
            _ => None,
        });
        self.0.entry(name).or_default().extend(types);
    }

    fn is_full(&self) -> bool {
        self.0.len() >= MAX_NAMES
    }

    /// Returns the names that the messages have in place of an absent one.
    fn similar(&self, absent: &str) -> Vec<&String> {
        let is_absent = self.0.keys().all(|name| slips(absent, name) != Some(0));
        self.0.keys().filter(|name| is_absent && slips(absent, name) == Some(1)).collect()
    }

    /// Returns the first of those that `is_named` does not know.
    fn instead_of(&self, absent: &str, is_named: impl Fn(&str) -> bool) -> Option<&String> {
        self.similar(absent).into_iter().find(|name| !is_named(name))
    }

    /// Returns a name that is an absent one with more or fewer parents, or as a property instead of a field.
    fn elsewhere(&self, absent: &str) -> Option<&String> {
        let absent = absent.replace("[*]", "");
        let ends_with = |long: &str, short: &str| {
            long.trim_prefix(PROPERTY)
                .strip_suffix(short.trim_prefix(PROPERTY))
                .is_some_and(|it| it.is_empty() || it.ends_with('.'))
        };
        // `payload` is CEL's word, which a rule does not have.
        let is_moved =
            |name: &&String| ends_with(name, &absent) || absent.strip_prefix("payload.") == Some(name);
        self.0.keys().find(is_moved).filter(|_| !self.0.contains_key(&absent))
    }

    /// Describes the names that the messages lack, and the fields that always have another type.
    pub(super) fn findings(&self, own: &UncheckedNames, is_required: bool) -> BTreeSet<Finding> {
        let mut warnings = BTreeSet::new();
        // A name that was not kept would look absent.
        if self.is_full() {
            return warnings;
        }
        let fields = Vec::from_iter(own.fields.iter().map(without_items));
        let has_fields = self.0.keys().any(|name| !name.starts_with(PROPERTY));
        for (field, read) in
            fields.iter().zip(&own.fields).filter(|(it, _)| !it.is_empty() && !self.0.contains_key(*it))
        {
            // `in` may look for an item of a list.
            let parent = field.rsplit_once('.').and_then(|(parent, _)| self.0.get(parent));
            if parent.is_some_and(|types| !types.contains(&None)) {
                continue;
            }
            let absent = format!("no recent message has payload.{field}");
            if field.strip_prefix("payload.").is_some_and(|rest| self.0.contains_key(rest)) {
                warnings.insert(Advice(format!("{absent}; remove the extra \"payload.\" from the path")));
                continue;
            }
            warnings.extend(
                match (
                    self.instead_of(field, |name| fields.iter().any(|it| it == name)),
                    self.elsewhere(field),
                ) {
                    // A required filter would let through what it is meant to hide.
                    (_, Some(other)) if is_required => {
                        Some(Effect(format!("{absent}, but there is {}", in_cel(other))))
                    }
                    (Some(other), _) | (_, Some(other)) => {
                        Some(Advice(format!("{absent}, but there is {}", in_cel(other))))
                    }
                    // Any item may be the value of a map, whose key is part of its name.
                    (None, None) => (has_fields && !read.path.contains(&None)).then_some(Advice(absent)),
                },
            );
        }
        for (read, expected) in &own.compared {
            let field = without_items(read);
            if let Some([Some(found)]) = self.0.get(&field).map(Vec::from_iter).as_deref()
                && !own.compared.contains(&(read.clone(), *found))
            {
                let [found, expected] = [found, expected].map(|it| format!("{it:?}").to_lowercase());
                warnings.insert(Effect(format!(
                    "payload.{field} is a {found} in all recent messages, and is compared with a {expected}; correct the literal, or convert the field"
                )));
            }
        }
        let is_allowed = |name: &str| {
            let name = name.trim_prefix(PROPERTY);
            own.allowed_properties
                .iter()
                .any(|(it, ignores_case)| it == name || (*ignores_case && equals_ignoring_case(it, name)))
        };
        for (name, _) in &own.allowed_properties {
            if let Some(similar) = self.instead_of(&format!("{PROPERTY}{name}"), is_allowed) {
                warnings.insert(Advice(format!(
                    "no recent message has the allowed property {name:?}, but there is the {similar}, which would be removed"
                )));
            }
        }
        warnings
    }

    /// Describes each rule that must match, but finds only a similar name.
    pub(super) fn misspelt<'a>(&self, steps: impl Iterator<Item = &'a RuleMatches>) -> Vec<String> {
        describe_absent(steps, |rule| {
            let mut similar = self.similar(rule);
            // A list, such as `phones`, often stands beside a rare `phone`.
            similar.retain(|name| slips(rule, name.trim_suffix('s')) != Some(0));
            similar.extend(self.without_cel_prefix(rule));
            similar
        })
    }

    /// Describes each rule that must match, but whose name the messages have only in another place.
    pub(super) fn misplaced<'a>(&self, steps: impl Iterator<Item = &'a RuleMatches>) -> Vec<String> {
        describe_absent(steps, |rule| {
            self.elsewhere(rule).filter(|_| self.without_cel_prefix(rule).is_none()).into_iter().collect()
        })
    }

    /// Returns the name that a rule has after `payload.`, which is CEL's word, unless the messages have such a field.
    fn without_cel_prefix(&self, rule: &str) -> Option<&String> {
        let rest = rule
            .strip_prefix("payload")
            .filter(|rest| rest.starts_with('.') && !self.0.contains_key("payload"))?;
        self.0.keys().find(|name| slips(rest, name).is_some())
    }
}

/// Describes each rule that must match and does not, if there is no other rule for one of its `candidates`.
fn describe_absent<'a, 'n>(
    steps: impl Iterator<Item = &'a RuleMatches>,
    candidates: impl Fn(&str) -> Vec<&'n String>,
) -> Vec<String> {
    let rules = Vec::from_iter(steps.flat_map(RuleMatches::iter));
    let has_rule = |name: &str| {
        rules.iter().any(|(rule, counts)| counts.matches > 0 && slips(&rule.text, name) == Some(0))
    };
    let absent = rules.iter().filter(|(rule, counts)| !rule.is_optional && counts.matches == 0);
    let described = absent.filter_map(|(rule, _)| {
        let other = candidates(&rule.text).into_iter().find(|name| !has_rule(name))?;
        Some(format!(
            "no recent message has {}, but there is {other:?} (if that is another field, set \"optional\": true in the rule)",
            rule.text
        ))
    });
    described.collect()
}

fn in_cel(name: &str) -> String {
    name.strip_prefix(PROPERTY)
        .map_or_else(|| format!("payload.{name}"), |name| format!("the property {name:?}"))
}

fn without_items(read: &PayloadRead) -> String {
    Vec::from_iter(read.path.iter().flatten().map(String::as_str)).join(".")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_or_another_type_gets_a_warning() {
        let mut names = Names::default();
        let payload = serde_json::json!({
            "priority": 9, "deleted": true, "note": null, "tags": ["a"], "items": [{ "price": 1 }], "id": "7", "size": 1,
        });
        names.add_fields("", &payload);
        names.add_fields("", &serde_json::json!({ "size": "large" }));
        names.insert(format!("{PROPERTY}region"), &Value::Null);
        let cel = |text: &str| serde_json::json!({ "class": "weir.Cel", "config": { "expression": text } });
        let allow = |config: Value| serde_json::json!({ "class": "weir.Redact", "config": config });
        for (filter, expected) in [
            (cel("!has(payload.delted)"), "but there is payload.deleted"),
            (cel("payload.items.exists(i, i.prise > 1)"), "payload.items.prise, but"),
            (
                cel("payload.priority != '9'"),
                "is a number in all recent messages, and is compared with a string",
            ),
            (cel("payload.deleted == 'true'"), "is a bool"),
            (cel("payload.id in [7, 8]"), "is a string"),
            (cel("1 in payload.tags"), "is a string"),
            (allow(serde_json::json!({ "allow-properties": ["regoin"] })), "there is the property region"),
            (allow(serde_json::json!({ "allow-properties": ["Region"] })), "there is the property region"),
            (allow(serde_json::json!({ "allow-properties": ["Region"], "ignore-case": true })), ""),
            (allow(serde_json::json!({ "allow-properties": ["region", "regions", "trace-id"] })), ""),
            (cel("payload.priority != 9 && payload.note != 'a' && payload.size == 2"), ""),
            (cel("string(payload.priority) == '9' && int(payload.id) > 1 && 'a' in payload.tags"), ""),
            (cel("payload.id == 7 || payload.id == '7' || has(payload.deleted)"), ""),
            (cel("!has(payload.error)"), "no recent message has payload.error"),
            (cel("!has(payload.payload.id)"), "remove the extra"),
            (cel("!has(payload.price)"), "but there is payload.items.price"),
        ] {
            let binding = serde_json::json!({ "topic": "t", "filters": [filter], "origin": "rest" });
            let warnings =
                names.findings(&UncheckedNames::of(&serde_json::from_value(binding).unwrap()), false);
            assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{filter}: {warnings:?}");
            assert!(warnings.iter().all(|it| it.text().contains(expected)), "{filter}: {warnings:?}");
        }
    }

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
            ("password", "passport", None),
        ] {
            assert_eq!(slips(rule, name), expected, "{rule} and {name}");
        }
    }
}
