//! The names in recent messages, and those of a binding that look like mistakes beside them.
//!
//! A name that is only absent may be rare or new, so a finding needs the evidence of another one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weir_filter::Rewrites;
use weir_filter::advice::UncheckedNames;
use weir_inspect::{ReplayBatch, ToolError};
use weir_schema::decode::{PayloadRead, equals_ignoring_case};
use weir_text::is_misspelling;
use weir_types::{Field, JsonType, RuleMatches};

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

    /// Returns the name that the messages have in place of an absent one, unless `is_named` knows it too.
    fn instead_of(&self, absent: &str, is_named: impl Fn(&str) -> bool) -> Option<&String> {
        if self.0.keys().any(|name| slips(absent, name) == Some(0)) {
            return None;
        }
        self.0.keys().find(|name| slips(absent, name) == Some(1) && !is_named(name))
    }

    /// Describes the names in whose place the messages have a similar one, and the fields that always have another type.
    pub(super) fn warnings(&self, own: &UncheckedNames) -> BTreeSet<String> {
        let mut warnings = BTreeSet::new();
        // A name that was not kept would look absent.
        if self.is_full() {
            return warnings;
        }
        let fields = Vec::from_iter(own.fields.iter().map(without_items));
        for field in &fields {
            if let Some(similar) = self.instead_of(field, |name| fields.iter().any(|it| it == name)) {
                warnings.insert(format!("no recent message has payload.{field}, but there is {similar:?}"));
            }
        }
        for (read, expected) in &own.compared {
            let field = without_items(read);
            if let Some([Some(found)]) = self.0.get(&field).map(Vec::from_iter).as_deref()
                && !own.compared.contains(&(read.clone(), *found))
            {
                let [found, expected] = [found, expected].map(|it| format!("{it:?}").to_lowercase());
                warnings.insert(format!(
                    "payload.{field} is a {found} in all recent messages, and is compared with a {expected}; correct the literal, or convert the field"
                ));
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
                warnings.insert(format!(
                    "no recent message has the allowed property {name:?}, but there is the {similar}, which would be removed"
                ));
            }
        }
        warnings
    }

    /// Describes each rule that must match, but finds only a similar name, for which there is no other rule.
    pub(super) fn misspelt<'a>(&self, steps: impl Iterator<Item = &'a RuleMatches>) -> Vec<String> {
        let rules = Vec::from_iter(steps.flat_map(RuleMatches::iter));
        let has_rule = |name: &str| {
            rules.iter().any(|(rule, counts)| counts.matches > 0 && slips(&rule.text, name) == Some(0))
        };
        let absent = rules.iter().filter(|(rule, counts)| !rule.is_optional && counts.matches == 0);
        let described = absent.filter_map(|(rule, _)| {
            let similar = self.instead_of(&rule.text, has_rule)?;
            Some(format!("no recent message has {}, but there is {similar:?}", rule.text))
        });
        described.collect()
    }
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
            (cel("!has(payload.delted)"), "but there is \"deleted\""),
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
            (
                cel(
                    "!has(payload.error) && payload.priority != 9 && payload.note != 'a' && payload.size == 2",
                ),
                "",
            ),
            (cel("string(payload.priority) == '9' && int(payload.id) > 1 && 'a' in payload.tags"), ""),
            (cel("payload.id == 7 || payload.id == '7' || has(payload.deleted) || has(payload.Deleted)"), ""),
        ] {
            let binding = serde_json::json!({ "topic": "t", "filters": [filter], "origin": "rest" });
            let warnings = names.warnings(&UncheckedNames::of(&serde_json::from_value(binding).unwrap()));
            assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{filter}: {warnings:?}");
            assert!(warnings.iter().all(|it| it.contains(expected)), "{filter}: {warnings:?}");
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
        ] {
            assert_eq!(slips(rule, name), expected, "{rule} and {name}");
        }
    }
}
