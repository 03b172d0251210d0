//! `weir.Redact`, the built-in transform that hides fields of payloads, and properties.

mod hash;

use std::cell::LazyCell;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use weir_registry::Builtin;
use weir_runtime::log_failure;
use weir_schema::decode::{Action, Format, FormatSpec, Redaction, Redactor, Undecodable};
use weir_types::message::ColumnMapping;
use weir_types::{CallFailure, CallFailureKind, ClassName, Field, MessageTransform, Messages, Rewrite};

pub use self::hash::HashKey;

pub(crate) const CLASS: &str = "weir.Redact";
/// Maximum number of fields in a configuration.
const MAX_FIELDS: usize = 200;
/// Number of formats for which an instance keeps its fitted rules.
const MAX_FORMATS: usize = 16;

#[derive(Deserialize)]
struct Config {
    fields: Vec<Rule>,
}

#[derive(Deserialize)]
struct Rule {
    path: Option<String>,
    property: Option<Arc<str>>,
    action: String,
    #[serde(default)]
    value: Value,
    count: Option<f64>,
    #[serde(default)]
    optional: bool,
}

/// Returns the class. Without a key, it refuses the action `hash`.
pub(crate) fn builtin(key: Option<HashKey>) -> Builtin {
    let text = |description: &str| json!({ "type": "string", "minLength": 1, "description": description });
    let rule = json!({
        "type": "object",
        "properties": {
            "path": text("A field of the payload, such as customer.email or cards[*].number."),
            "property": text("A property, in place of a path."),
            "action": { "enum": ["remove", "replace", "keep-last", "hash"] },
            "optional": { "type": "boolean", "description": "Whether a topic's schema may lack the path." },
            "value": { "type": ["string", "number", "boolean"], "description": "The new value, for replace." },
            "count": { "type": "integer", "minimum": 0, "maximum": u32::MAX, "description": "The characters to keep, for keep-last." },
        },
        "required": ["action"],
        "additionalProperties": false,
    });
    let schema = json!({
        "type": "object",
        "properties": { "fields": { "type": "array", "minItems": 1, "maxItems": MAX_FIELDS, "items": rule } },
        "required": ["fields"],
        "additionalProperties": false,
    });
    let new = move |config: &Value| {
        Redact::new(config, key.clone()).map_err(|reason| CallFailure::new(CallFailureKind::Error, reason))
    };
    let for_reads = new.clone();
    Builtin::transform(ClassName::new(CLASS).expect("valid class name"), move |config| {
        Ok(Box::new(new(config)?))
    })
    .with_reads(move |config| Ok(for_reads(config)?.fields))
    .with_schema(schema)
}

impl Rule {
    fn action(&self, has_key: bool) -> Result<Action, &'static str> {
        match (self.action.as_str(), &self.value, self.count) {
            ("remove", Value::Null, None) => Ok(Action::Remove),
            ("hash", Value::Null, None) if has_key => Ok(Action::Hash),
            ("hash", Value::Null, None) => {
                Err("hash needs a key; set plugins.hash-key-file, or for weir try, --hash-key-file")
            }
            ("keep-last", Value::Null, Some(count)) => Ok(Action::KeepLast(count as usize)),
            ("keep-last", _, None) => Err("keep-last needs a count"),
            ("replace", Value::Null, _) => Err("replace needs a value"),
            ("replace", value, None) if self.property.is_some() && !value.is_string() => {
                Err("the value for a property must be a string")
            }
            ("replace", value, None) => Ok(Action::Replace(value.clone())),
            _ => Err("only replace has a value, and only keep-last a count"),
        }
    }
}

struct Redact {
    payload: Redaction,
    /// For each path, whether a schema may lack it.
    optional: Vec<bool>,
    properties: Vec<(Arc<str>, Action)>,
    key: Option<HashKey>,
    /// The properties in their order, the topic, and what decoding needs.
    fields: Vec<Field>,
    mapping: Option<ColumnMapping>,
    /// The most recently added is last.
    redactors: Vec<(FormatSpec, Result<Redactor, Undecodable>)>,
}

impl Redact {
    fn new(config: &Value, key: Option<HashKey>) -> Result<Self, String> {
        let Config { fields: rules } = Config::deserialize(config).map_err(|error| error.to_string())?;
        let (mut payload, mut properties) = (Redaction::default(), Vec::<(Arc<str>, Action)>::new());
        for (index, rule) in rules.iter().enumerate() {
            let added = rule.action(key.is_some()).map_err(str::to_owned).and_then(|action| {
                match (&rule.path, &rule.property) {
                    (Some(path), None) => return payload.add(path, action),
                    (None, Some(name)) if properties.iter().any(|(other, _)| other == name) => {
                        return Err(format!("the property {name:?} is listed twice"));
                    }
                    (None, Some(name)) => properties.push((Arc::clone(name), action)),
                    _ => return Err("expected either a path or a property".to_owned()),
                }
                Ok(())
            });
            added.map_err(|reason| format!("at /fields/{index}: {reason}"))?;
        }
        let mut fields = Vec::from_iter(properties.iter().map(|(name, _)| Field::Property(Arc::clone(name))));
        fields.push(Field::Topic);
        fields
            .extend(payload.paths().next().map(|_| [Field::Payload, Field::Encoding]).into_iter().flatten());
        let optional = rules.iter().filter(|rule| rule.path.is_some()).map(|rule| rule.optional).collect();
        Ok(Self { payload, optional, properties, key, fields, mapping: None, redactors: Vec::new() })
    }

    fn rewrite(&mut self, messages: &Messages<'_>, row: u32) -> Result<Rewrite, Undecodable> {
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let text = |index| messages.text(row, mapping.column(index)?);
        let topic = text(self.properties.len()).unwrap_or_default();
        let hash = |value: &str| self.key.as_ref().map(|key| key.hash(topic, value)).unwrap_or_default();
        let change = |(index, (name, action)): (usize, &(Arc<str>, Action))| {
            Some((name.to_string(), action.apply(text(index)?, &hash)))
        };
        let properties = self.properties.iter().enumerate().filter_map(change).collect();
        let mut rewrite = Rewrite { properties, ..Rewrite::default() };
        if self.payload.paths().next().is_none() {
            return Ok(rewrite);
        }
        let (format, _) = messages.encoded(row)?;
        let known = self.redactors.iter().rposition(|(spec, _)| spec == format.spec());
        let index = known.unwrap_or_else(|| {
            self.redactors.drain(..(self.redactors.len() + 1).saturating_sub(MAX_FORMATS));
            self.redactors.push((format.spec().clone(), fit(&self.payload, &self.optional, format)));
            self.redactors.len() - 1
        });
        // A message that is marked as a tombstone could still have bytes.
        if let Some(payload) = messages.payload(row).filter(|payload| !payload.is_empty()) {
            let redactor = self.redactors[index].1.as_ref().map_err(Clone::clone)?;
            let redacted = redactor.apply(format, payload, &hash)?;
            rewrite.payload = (redacted != *payload).then(|| redacted.into());
        }
        Ok(rewrite)
    }
}

/// Fits the rules to a format. If neither the message's schema nor the latest has a path, its field may have been renamed.
fn fit(rules: &Redaction, optional: &[bool], format: &Format) -> Result<Redactor, Undecodable> {
    let redactor = Redactor::new(rules, format)?;
    let latest = LazyCell::new(|| {
        let spec = FormatSpec { writer: format.spec().latest.clone(), ..format.spec().clone() };
        Redactor::new(rules, &Format::cached(spec.writer.is_some().then_some(spec)?)).ok()
    });
    let is_missing = |(index, _): &(usize, &str)| {
        !(optional[*index]
            || redactor.found()[*index]
            || latest.as_ref().is_some_and(|it| it.found()[*index]))
    };
    match rules.paths().enumerate().find(is_missing) {
        Some((_, path)) => Err(format!(
            "the schema has no field {path}; correct the path, or set \"optional\": true if a schema may lack it"
        )
        .into()),
        None => Ok(redactor),
    }
}

impl MessageTransform for Redact {
    fn transform(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> Result<Vec<Option<Rewrite>>, CallFailure> {
        let report = |reason: Undecodable| log_failure(CLASS, env!("CARGO_PKG_VERSION"), &reason.to_string());
        Ok(rows.iter().map(|row| self.rewrite(messages, *row).map_err(report).ok()).collect())
    }

    /// No schema may contradict a rule, and some topic must be able to have each optional path.
    fn check_schemas(&self, topics: &[(&str, &Format)]) -> Result<(), String> {
        let fitted = |(name, format): &(&str, &Format)| {
            fit(&self.payload, &self.optional, format).map_err(|reason| format!("on {name}, {reason}"))
        };
        let redactors = topics.iter().map(fitted).collect::<Result<Vec<_>, _>>()?;
        let is_unknown = |(index, _): &(usize, &str)| redactors.iter().all(|it| !it.found()[*index]);
        match (self.payload.paths().enumerate().find(is_unknown), topics) {
            (None, _) | (_, []) => Ok(()),
            (Some((_, path)), [(name, _)]) => Err(format!("the schema of {name} has no field {path}")),
            (Some((_, path)), _) => {
                Err(format!("none of the {} topics has a field {path} in its schema", topics.len()))
            }
        }
    }
}
