//! Parsing and validation of the untrusted JSON in which artifacts of both forms describe themselves.

use serde::Deserialize;
use serde_json::Value;

use crate::artifact::{Description, OpenError};
use crate::extensions::{ClassName, Kind};
use crate::filter::{Broke, BrokeKind};
use crate::message::Field;

/// Maximum size of a description. A schema with a thousand properties takes a tenth of this.
const MAX_DESCRIPTION: usize = 1 << 20;

/// Maximum number of fields that a filter may read. A batch has one column per field.
const MAX_FIELDS: usize = 256;

/// Major contract version that this host supports, for both artifact forms.
pub(crate) const CONTRACT: &str = "1";

#[derive(Deserialize)]
struct Answer {
    class: String,
    kinds: Vec<Kind>,
    #[serde(default)]
    version: String,
    contract: String,
    #[serde(default = "any_schema")]
    schema: Value,
}

/// Returns the schema that accepts every configuration.
fn anything() -> Value {
    Value::Bool(true)
}

impl Description {
    /// Parses the result of `describe`. Unknown keys are ignored, because a later minor version may add some.
    ///
    /// # Errors
    /// Fails if the JSON does not follow the contract or names an unsupported contract version.
    pub(crate) fn parse(json: &str) -> Result<Self, OpenError> {
        let refuse = |why: String| Err(OpenError(why));
        if json.len() > MAX_DESCRIPTION {
            return refuse(format!(
                "the artifact's description has {} bytes; the limit is {MAX_DESCRIPTION}",
                json.len()
            ));
        }
        let answer: Answer = match serde_json::from_str(json) {
            Ok(answer) => answer,
            Err(error) => {
                return refuse(format!("the artifact's description is invalid ({error}): {}", cut(json)));
            }
        };
        let class = ClassName::new(&answer.class)
            .map_err(|error| OpenError(format!("the artifact declares an invalid class: {error}")))?;
        if answer.contract.split('.').next() != Some(CONTRACT) {
            return refuse(format!(
                "{class} was built for contract version {}, but this host supports {CONTRACT}.x",
                cut(&answer.contract)
            ));
        }
        let mut kinds = answer.kinds;
        kinds.sort_unstable();
        kinds.dedup();
        if kinds.is_empty() {
            return refuse(format!("{class} declares neither a filter nor a lister"));
        }
        Ok(Self {
            class,
            kinds,
            version: cut(&answer.version),
            contract: cut(&answer.contract),
            schema: answer.schema,
        })
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum FieldAnswer {
    Property {
        property: String,
        #[serde(default, rename = "as")]
        read_as: Option<String>,
    },
    OfSubscription {
        #[serde(rename = "subscription-property")]
        name: String,
    },
    OfConsumer {
        #[serde(rename = "consumer-property")]
        name: String,
    },
    Named {
        field: String,
    },
}

/// Types that a property can be read as.
const AS: [&str; 2] = ["text", "i64"];

/// Parses the fields that an extension declares it will read. An invalid list is a
/// [`CallFailureKind::InvalidResponse`].
pub(crate) fn fields_of(json: &str) -> Result<Vec<Field>, Broke> {
    fields(json).map_err(|reason| Broke { kind: BrokeKind::BadAnswer, reason })
}

/// Parses a field list. Each item is `{"property": name}`, `{"property": name, "as": type}`,
/// `{"subscription-property": name}`, `{"consumer-property": name}` or `{"field": name}`. The types are in
/// [`PROPERTY_TYPES`], the field names in [`Field::NAMED`].
fn fields(json: &str) -> Result<Vec<Field>, String> {
    let wrong = |why: String| format!("the extension declares an invalid field list: {why}");
    if json.len() > MAX_DESCRIPTION {
        return Err(wrong(format!("{} bytes exceed the size limit", json.len())));
    }
    let answers: Vec<FieldAnswer> =
        serde_json::from_str(json).map_err(|error| wrong(format!("{error}: {}", cut(json))))?;
    if answers.len() > MAX_FIELDS {
        return Err(wrong(format!("{} fields; the limit is {MAX_FIELDS}", answers.len())));
    }
    answers
        .into_iter()
        .map(|answer| match answer {
            FieldAnswer::Property { property, read_as } => match read_as.as_deref() {
                None | Some("text") => Ok(Field::Property(property.into())),
                Some("i64") => Ok(Field::Number(property.into())),
                Some(other) => Err(wrong(format!(
                    "property {:?} has the unknown type {:?}; expected one of {}",
                    cut(&property),
                    cut(other),
                    AS.join(", ")
                ))),
            },
            FieldAnswer::OfSubscription { name } => Ok(Field::SubscriptionProperty(name.into())),
            FieldAnswer::OfConsumer { name } => Ok(Field::ConsumerProperty(name.into())),
            FieldAnswer::Named { field } => {
                let known = Field::NAMED.iter().find(|(name, _)| *name == field);
                known.map(|(_, field)| field.clone()).ok_or_else(|| {
                    let names = Field::NAMED.map(|(name, _)| name).join(", ");
                    wrong(format!("unknown field {:?}; expected one of {names}", cut(&field)))
                })
            }
        })
        .collect()
}

/// Truncates untrusted text for use in an error message.
fn cut(text: &str) -> String {
    text.chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_description() {
        let json = r#"{"class":"demo.A","kinds":["filter"],"version":"2","contract":"1.7","new":[]}"#;
        let found = Description::parse(json).unwrap();
        assert_eq!(
            (found.class.as_str(), &found.kinds[..], &*found.version),
            ("demo.A", &[Kind::Filter][..], "2")
        );
        assert_eq!(found.schema, Value::Bool(true));
    }

    #[track_caller]
    fn refused(json: &str, because: &str) {
        let error = Description::parse(json).unwrap_err().to_string();
        assert!(error.contains(because), "{error}");
    }

    #[test]
    fn invalid_description_reports_cause() {
        refused("{", "description is invalid");
        refused(r#"{"class":"a","kinds":["sorter"],"contract":"1.0"}"#, "sorter");
        refused(r#"{"class":"a b","kinds":["filter"],"contract":"1.0"}"#, "contains ' '");
        refused(r#"{"class":"a","kinds":[],"contract":"1.0"}"#, "neither a filter nor a lister");
        refused(
            r#"{"class":"a","kinds":["filter"],"contract":"2.0"}"#,
            "contract version 2.0, but this host supports 1.x",
        );
        refused(&" ".repeat(MAX_DESCRIPTION + 1), "the limit is 1048576");
    }

    #[test]
    fn parses_field_lists() {
        let found = fields(
            r#"[{"property":"a"},{"field":"event-time"},{"property":"b","as":"i64"},{"property":"c","as":"text"}]"#,
        );
        let expected = [
            Field::Property("a".into()),
            Field::EventTime,
            Field::Number("b".into()),
            Field::Property("c".into()),
        ];
        assert_eq!(found.unwrap(), expected);
        let offer =
            r#"[{"consumer-property":"a"},{"subscription-property":"b"},{"field":"redelivery-count"}]"#;
        let expected = [
            Field::ConsumerProperty("a".into()),
            Field::SubscriptionProperty("b".into()),
            Field::RedeliveryCount,
        ];
        assert_eq!(fields(offer).unwrap(), expected);
        let error = fields(r#"[{"property":"a","as":"f64"}]"#).unwrap_err();
        assert!(error.contains(r#""a" has the unknown type "f64"; expected one of text, i64"#), "{error}");
        let error = fields(r#"[{"field":"colour"}]"#).unwrap_err();
        assert!(error.contains("unknown field \"colour\"; expected one of key, ordering-key"), "{error}");
        assert!(fields("7").is_err());
        let many = format!("[{}]", vec![r#"{"field":"key"}"#; 257].join(","));
        assert!(fields(&many).unwrap_err().contains("the limit is 256"));
    }
}
