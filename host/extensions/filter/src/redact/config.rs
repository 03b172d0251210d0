//! The configuration of `weir.Redact`.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use weir_schema::decode::{Action, Redaction, differs_in_prefix, equals_ignoring_case, is_similar};
use weir_text::{Reason, Remedy, reason};
use weir_types::RuleName;

/// Maximum number of rules, of allowed paths, and of allowed properties.
const MAX_FIELDS: usize = 200;

/// The properties with which stock clients count a message's retries, and find its origin.
///
/// Sources: Pulsar's `RetryMessageUtil`, and `retry_router.go` in the Go client.
pub(crate) const RETRY_PROPERTIES: [&str; 7] = [
    "DELAY_TIME",
    "ORIGIN_MESSAGE_ID",
    "ORIGIN_MESSAGE_IDY_TIME",
    "REAL_SUBSCRIPTION",
    "REAL_TOPIC",
    "RECONSUMETIMES",
    "RETRY_TOPIC",
];

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Config {
    #[serde(default)]
    fields: Vec<Rule>,
    allow: Option<Vec<String>>,
    allow_properties: Option<Vec<String>>,
    #[serde(default)]
    ignore_case: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Rule {
    path: Option<String>,
    property: Option<Arc<str>>,
    action: String,
    #[serde(default)]
    value: Value,
    count: Option<f64>,
    #[serde(default)]
    optional: bool,
    ignore_case: Option<bool>,
}

pub(super) fn schema() -> Value {
    let text = |description: &str| json!({ "type": "string", "minLength": 1, "description": description });
    let flag = |description: &str| json!({ "type": "boolean", "description": description });
    let names = |description: &str| {
        let items = json!({ "type": "string", "minLength": 1 });
        json!({ "type": "array", "maxItems": MAX_FIELDS, "items": items, "description": description })
    };
    let rule = json!({
        "type": "object",
        "properties": {
            "path": text("A field of the payload, such as customer.email, cards[*].number or ..email."),
            "property": text("A property, in place of a path."),
            "action": { "enum": ["remove", "replace", "keep-last", "hash"] },
            "optional": flag("Whether a topic's schema may lack the path."),
            "ignore-case": flag("Whether this rule's names match in any case."),
            "value": { "type": ["string", "number", "boolean"], "description": "The new value, for replace." },
            "count": { "type": "integer", "minimum": 0, "maximum": u32::MAX, "description": "The characters to keep, for keep-last." },
        },
        "required": ["action"],
        "additionalProperties": false,
    });
    json!({
        "type": "object",
        "properties": {
            "allow": names("The leaves of the payload to show, such as items[*].sku, or a subtree, such as address.**. All others are hidden."),
            "allow-properties": names("The properties to show. All others are removed, except those that clients need for retries."),
            "fields": { "type": "array", "maxItems": MAX_FIELDS, "items": rule },
            "ignore-case": flag("Whether all names match in any case."),
        },
        "additionalProperties": false,
    })
}

impl Rule {
    fn action(&self, has_key: bool) -> Result<Action, Reason> {
        match (self.action.as_str(), &self.value, self.count) {
            ("remove", Value::Null, None) => Ok(Action::Remove),
            ("hash", Value::Null, None) if has_key => Ok(Action::Hash),
            ("hash", Value::Null, None) => Err(reason!("hash needs a key; {}", Remedy::SetHashKey)),
            ("keep-last", Value::Null, Some(count)) => Ok(Action::KeepLast(count as usize)),
            ("keep-last", _, None) => Err("keep-last needs a count".into()),
            ("replace", Value::Null, _) => Err("replace needs a value".into()),
            ("replace", value, None) if self.property.is_some() && !value.is_string() => {
                Err("the value for a property must be a string".into())
            }
            ("replace", value, None) => Ok(Action::Replace(value.clone())),
            _ => Err("only replace has a value, and only keep-last a count".into()),
        }
    }
}

pub(super) struct PropertyRule {
    pub(super) name: Arc<str>,
    pub(super) action: Action,
    pub(super) ignores_case: bool,
}

impl PropertyRule {
    pub(super) fn selects(&self, name: &str) -> bool {
        *self.name == *name || (self.ignores_case && equals_ignoring_case(&self.name, name))
    }
}

/// A checked configuration.
#[derive(Default)]
pub(crate) struct Rules {
    pub(crate) payload: Redaction,
    pub(super) properties: Vec<PropertyRule>,
    /// The allowed properties, and whether their case is ignored.
    pub(super) allowed_properties: Option<(Vec<String>, bool)>,
    /// Those of the paths, and then those of `properties`.
    pub(super) names: Arc<[RuleName]>,
}

impl Rules {
    pub(crate) fn new(config: &Value, has_key: bool) -> Result<Self, Reason> {
        let Config { fields, allow, allow_properties, ignore_case } =
            Config::deserialize(config).map_err(|error| error.to_string())?;
        if fields.is_empty() && allow.is_none() && allow_properties.is_none() {
            return Err("it hides nothing; set allow, allow-properties, or a rule in fields".into());
        }
        let mut rules =
            Self { allowed_properties: allow_properties.map(|it| (it, ignore_case)), ..Self::default() };
        for (index, rule) in fields.iter().enumerate() {
            let added = rules.add(rule, has_key, rule.ignore_case.unwrap_or(ignore_case));
            added.map_err(|reason| reason!("at /fields/{index}: {reason}"))?;
        }
        if let Some(paths) = &allow {
            let added = rules.payload.allow_only(paths, ignore_case);
            added.map_err(|(index, reason)| format!("at /allow/{index}: {reason}"))?;
        }
        let paths = fields.iter().filter_map(|rule| Some((rule.path.clone()?, rule.optional)));
        let allowed = allow.into_iter().flatten().map(|path| (path, true));
        let properties = fields
            .iter()
            .filter_map(|rule| Some((format!("property {}", rule.property.as_ref()?), rule.optional)));
        let names =
            paths.chain(allowed).chain(properties).map(|(text, is_optional)| RuleName { text, is_optional });
        Ok(Self { names: names.collect(), ..rules })
    }

    fn add(&mut self, rule: &Rule, has_key: bool, ignores_case: bool) -> Result<(), Reason> {
        let action = rule.action(has_key)?;
        match (&rule.path, &rule.property) {
            (Some(path), None) => Ok(self.payload.add(path, action, ignores_case)?),
            (None, Some(name)) => {
                let new = PropertyRule { name: Arc::clone(name), action, ignores_case };
                if self.properties.iter().any(|other| other.selects(name) || new.selects(&other.name)) {
                    return Err(reason!("the property {name:?} is listed twice"));
                }
                self.properties.push(new);
                Ok(())
            }
            _ => Err("expected either a path or a property".into()),
        }
    }

    pub(crate) fn changes_properties(&self) -> bool {
        self.allowed_properties.is_some() || !self.properties.is_empty()
    }

    /// Returns the index and the action of a property's rule. Unless an allow list decides, a rule also covers other
    /// spellings of its name. `has` tells whether the message has a property.
    pub(super) fn property_rule(&self, name: &str, has: impl Fn(&str) -> bool) -> Option<(usize, &Action)> {
        let is_other_spelling = |rule: &PropertyRule| {
            self.allowed_properties.is_none()
                && is_similar(&rule.name, name)
                && !RETRY_PROPERTIES.contains(&name)
                && !(differs_in_prefix(&rule.name, name) && has(&rule.name))
        };
        let own = self.properties.iter().position(|rule| rule.selects(name));
        let index = own.or_else(|| self.properties.iter().position(is_other_spelling))?;
        Some((index, &self.properties[index].action))
    }

    /// Returns whether a rule or the allow list can change a property.
    pub(crate) fn changes_property(&self, name: &str) -> bool {
        self.property_rule(name, |_| false).is_some() || self.hides_property(name)
    }

    /// Returns whether the allow list hides a property that has no rule.
    pub(super) fn hides_property(&self, name: &str) -> bool {
        let Some((allowed, ignores_case)) = &self.allowed_properties else { return false };
        !RETRY_PROPERTIES.contains(&name)
            && !allowed.iter().any(|own| own == name || (*ignores_case && equals_ignoring_case(own, name)))
    }
}
