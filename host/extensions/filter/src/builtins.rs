//! Built-in filters and their class names.

use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use weir_cel::{CelFilter, MAX_CEL_EXPRESSION};
use weir_registry::Builtin;
use weir_runtime::log_failure;
use weir_types::message::ColumnMapping;
use weir_types::{
    CallFailure, CallFailureKind, ClassName, Field, Finding, MessageFilter, Messages, ReadName, Verdict,
};

use crate::redact::{self, HashKey};
use crate::sql92::{MAX_SQL92_EXPRESSION, Sql92};
use crate::tag::TagExpression;

/// Returns `weir.Tag`, `weir.Sql92`, `weir.Cel` and `weir.Redact`, for the [`Registry`](weir_registry::Registry).
pub fn builtins() -> Vec<Builtin> {
    builtins_with(None)
}

/// Like [`builtins`], with the key that `weir.Redact` needs for hashes.
pub fn builtins_with(key: Option<HashKey>) -> Vec<Builtin> {
    vec![tag(), sql92(), cel(), redact::builtin(key)]
}

pub(crate) const CEL: &str = "weir.Cel";
pub(crate) const TAG: &str = "weir.Tag";

/// Default name of the property that holds a message's tag.
const TAGS: &str = "TAGS";

#[derive(Deserialize)]
struct TagConfig {
    expression: String,
    property: Option<Arc<str>>,
}

/// Returns the filter that accepts messages whose tag is listed in an expression.
fn tag() -> Builtin {
    let schema = json!({
        "type": "object",
        "properties": {
            "expression": {
                "type": "string",
                "description": "`*`, or tags separated by `||`: \"TagA || TagB\"",
            },
            "property": {
                "type": "string",
                "minLength": 1,
                "default": TAGS,
                "description": "The property that holds a message's tag.",
            },
        },
        "required": ["expression"],
        "additionalProperties": false,
    });
    builtin(TAG, schema, PropertyFilter::fields, |TagConfig { expression, property }| {
        let advice = crate::advice::of_tags(&expression);
        let expression = TagExpression::new(&expression).map_err(error)?;
        let property = property.unwrap_or_else(|| TAGS.into());
        let accepts_all = expression.matches(None);
        let matches = move |row: &Row<'_>| expression.matches(row.text(0));
        Ok(PropertyFilter {
            advice,
            accepts_all,
            ..PropertyFilter::new(vec![Field::Property(property)], matches)
        })
    })
}

#[derive(Deserialize)]
struct ExpressionConfig {
    expression: String,
}

/// Returns the filter that accepts messages whose properties satisfy an SQL92 expression.
fn sql92() -> Builtin {
    let schema = json!({
        "type": "object",
        "properties": {
            "expression": {
                "type": "string",
                "minLength": 1,
                "description": format!(
                    "A condition on message properties, at most {MAX_SQL92_EXPRESSION} bytes long: \
                         \"delay > 60 AND carrier IN ('AA', 'DL')\""
                ),
            },
        },
        "required": ["expression"],
        "additionalProperties": false,
    });
    builtin("weir.Sql92", schema, PropertyFilter::fields, |ExpressionConfig { expression }| {
        let expression = Sql92::new(&expression).map_err(error)?;
        if let Some(trailing_input) = expression.trailing_input() {
            return Err(error(trailing_input));
        }
        let fields = expression.properties().iter().cloned().map(Field::Property).collect();
        Ok(PropertyFilter::new(fields, move |row| expression.matches_by_value(|index| row.text(index))))
    })
}

/// Returns the filter that accepts messages whose payload and metadata satisfy a CEL expression.
fn cel() -> Builtin {
    let schema = json!({
        "type": "object",
        "properties": {
            "expression": {
                "type": "string",
                "description": format!(
                    "A CEL condition, at most {MAX_CEL_EXPRESSION} bytes long: \
                     \"payload.priority > 7 && properties.region == 'eu'\""
                ),
            },
        },
        "required": ["expression"],
        "additionalProperties": false,
    });
    builtin(CEL, schema, CelFilter::fields, |ExpressionConfig { expression }| {
        let filter =
            CelFilter::new(&expression, |reason| log_failure(CEL, env!("CARGO_PKG_VERSION"), reason))
                .map_err(error)?;
        filter.declare_tables().map_err(error).map(|()| filter)
    })
    .with_analysis(|config| config["expression"].as_str().map(weir_cel::payload_reads))
}

fn builtin<Config: DeserializeOwned + 'static, F: MessageFilter + 'static>(
    class: &str,
    schema: Value,
    fields: fn(&F) -> &[Field],
    compile: fn(Config) -> Result<F, CallFailure>,
) -> Builtin {
    let new = move |config: &Value| compile(Config::deserialize(config).map_err(error)?);
    let class = ClassName::new(class).expect("valid class name");
    Builtin::filter(class, Vec::new(), move |config| Ok(Box::new(new(config)?)))
        .with_reads(move |config| Ok(fields(&new(config)?).to_vec()))
        .with_schema(schema)
}

fn error(reason: impl std::fmt::Display) -> CallFailure {
    CallFailure::new(CallFailureKind::Error, reason.to_string())
}

/// Accepts the messages whose properties satisfy `matches`, and rejects the others.
struct PropertyFilter<F> {
    fields: Vec<Field>,
    mapping: Option<ColumnMapping>,
    matches: F,
    advice: Option<String>,
    accepts_all: bool,
}

/// One message of a batch.
struct Row<'a> {
    messages: &'a Messages<'a>,
    mapping: &'a ColumnMapping,
    row: u32,
}

impl<'a> Row<'a> {
    /// Returns the value of the filter's field at `index`, or `None` if the message lacks it.
    #[inline]
    fn text(&self, index: usize) -> Option<&'a str> {
        self.messages.text(self.row, self.mapping.column(index)?)
    }
}

impl<F: Fn(&Row<'_>) -> bool> PropertyFilter<F> {
    fn new(fields: Vec<Field>, matches: F) -> Self {
        Self { fields, mapping: None, matches, advice: None, accepts_all: false }
    }

    fn fields(&self) -> &[Field] {
        &self.fields
    }
}

impl<F: Fn(&Row<'_>) -> bool + Send> MessageFilter for PropertyFilter<F> {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        if let Some((field, _)) =
            self.fields.iter().zip(mapping.columns()).find(|(_, column)| column.is_none())
        {
            return Err(error(format!("the batch lacks the field {field:?}, which this filter reads")));
        }
        verdicts.extend(rows.iter().map(|&row| match (self.matches)(&Row { messages, mapping, row }) {
            true => Verdict::Accept,
            false => Verdict::Reject,
        }));
        Ok(())
    }

    fn absent_names(&mut self, messages: &Messages<'_>, rows: &[u32], _in_payload: bool) -> Vec<ReadName> {
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let absent = |(index, field): (usize, &Field)| {
            let Field::Property(name) = field else { return None };
            let is_absent = rows.iter().all(|&row| Row { messages, mapping, row }.text(index).is_none());
            is_absent.then(|| ReadName::Property(Arc::clone(name)))
        };
        self.fields.iter().enumerate().filter(|_| !self.accepts_all).filter_map(absent).collect()
    }

    fn warnings(&self, _format: &weir_schema::decode::Format) -> Vec<Finding> {
        Vec::from_iter(self.advice.clone().map(Finding::Advice))
    }
}

#[cfg(test)]
mod tests {
    use weir_registry::Registry;
    use weir_types::Kind;

    use super::*;

    /// Configures the class and evaluates messages with the properties `TAGS` and `delay`.
    fn evaluate(
        name: &str,
        config: &Value,
        messages: &[(Option<&str>, &str)],
    ) -> Result<Vec<Verdict>, String> {
        let extensions = Registry::with_builtins(builtins());
        let configured = extensions.configured(&ClassName::new(name).unwrap(), Kind::Filter, Some(config));
        let configured = configured.map_err(|error| error.to_string())?;
        // Other filters in a chain may read more fields, in a different order.
        let other = [Field::Payload, Field::Property("delay".into()), Field::Property("TAGS".into())];
        let mut batch = Messages::new(other.into());
        for (tag, delay) in messages {
            let mut row = batch.row();
            if let Some(tag) = tag {
                row.property("TAGS", tag);
            }
            row.property("delay", delay);
        }
        let mut verdicts = Vec::new();
        let rows: Vec<u32> = (0..messages.len() as u32).collect();
        let mut filter = configured.filter().map_err(|error| error.to_string())?;
        filter.evaluate(&batch, &rows, &mut verdicts).map_err(|error| error.to_string())?;
        Ok(verdicts)
    }

    const MESSAGES: [(Option<&str>, &str); 3] = [(Some("a"), "10"), (Some("b"), "100"), (None, "late")];

    #[test]
    fn builtins_evaluate_according_to_config() {
        use Verdict::{Accept, Reject};
        let verdicts_of = |name, config: Value| evaluate(name, &config, &MESSAGES).unwrap();
        assert_eq!(verdicts_of("weir.Tag", json!({ "expression": "a || c" })), [Accept, Reject, Reject]);
        assert_eq!(verdicts_of("weir.Tag", json!({ "expression": "*" })), [Accept, Accept, Accept]);
        let other = json!({ "expression": "100 || late", "property": "delay" });
        assert_eq!(verdicts_of("weir.Tag", other), [Reject, Accept, Accept]);
        assert_eq!(
            verdicts_of("weir.Sql92", json!({ "expression": "delay > 60" })),
            [Reject, Accept, Reject]
        );
        let both = json!({ "expression": "TAGS IS NULL OR delay <= 10" });
        assert_eq!(verdicts_of("weir.Sql92", both), [Accept, Reject, Accept]);
        let mixed = [(None, "60.5"), (None, "59.5"), (Some("a"), "late")];
        let by_value = evaluate("weir.Sql92", &json!({ "expression": "delay > 60 OR TAGS = 'a'" }), &mixed);
        assert_eq!(by_value.unwrap(), [Accept, Reject, Accept]);
    }

    #[track_caller]
    fn assert_rejected(name: &str, config: &Value, reason: &str) {
        let error = evaluate(name, config, &[]).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }

    #[test]
    fn invalid_config_is_rejected_with_reason() {
        assert_rejected("weir.Tag", &json!({}), "\"expression\" is a required property");
        assert_rejected("weir.Tag", &json!({ "expression": "||" }), "contains no tag");
        assert_rejected("weir.Tag", &json!({ "expression": "a", "tag": "b" }), "'tag' was unexpected");
        assert_rejected("weir.Sql92", &json!({ "expression": "" }), "shorter than 1 character");
        assert_rejected(
            "weir.Sql92",
            &json!({ "expression": "delay >" }),
            "expected a name, a literal or `(`",
        );
        assert_rejected("weir.Sql92", &json!({ "expression": "x".repeat(70_000) }), "70000 bytes");
        for (expression, reason) in [
            (
                "region LIKE 'e%'",
                "at character 8 of the expression: expected an operator or the end, found the name \
                     LIKE; use CONT",
            ),
            (
                "a > 3 b",
                "at character 7 of the expression: expected an operator or the end, found the name b",
            ),
            ("a != 3", "found '!'; use <> for inequality"),
            ("a = \"eu\"", "found '\"'; use single quotes for strings"),
        ] {
            assert_rejected("weir.Sql92", &json!({ "expression": expression }), reason);
        }
    }
}
