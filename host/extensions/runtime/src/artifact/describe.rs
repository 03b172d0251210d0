//! Parsing and validation of the untrusted JSON in which artifacts of both forms describe themselves.

use serde::Deserialize;
use serde_json::Value;
use weir_types::message::PayloadPath;
use weir_types::{CallFailure, ClassName, Field, Kind};

use super::Description;
use super::calls::invalid_response;

/// Maximum size of a description. A schema with a thousand properties takes a tenth of this.
const MAX_DESCRIPTION_BYTES: usize = 1 << 20;

/// Maximum number of fields that a filter may read. A batch has one column per field.
const MAX_FIELDS: usize = 256;

/// Major contract version that this host supports, for both artifact forms.
pub(crate) const CONTRACT_MAJOR: &str = "1";

#[derive(Deserialize)]
struct RawDescription {
    class: String,
    kinds: Vec<Kind>,
    #[serde(default)]
    version: String,
    contract: String,
    #[serde(default = "any_schema")]
    schema: Value,
}

/// Returns the schema that accepts every configuration.
fn any_schema() -> Value {
    Value::Bool(true)
}

impl Description {
    /// Parses the result of `describe`. Unknown keys are ignored, because a later minor version may add some.
    pub(crate) fn parse(json: &str) -> Result<Self, String> {
        if json.len() > MAX_DESCRIPTION_BYTES {
            return Err(format!(
                "the artifact's description has {} bytes; the limit is {MAX_DESCRIPTION_BYTES}",
                json.len()
            ));
        }
        let raw: RawDescription = serde_json::from_str(json).map_err(|error| {
            format!("the artifact's description is invalid ({error}): {}", truncate(json))
        })?;
        let class = ClassName::new(&raw.class)
            .map_err(|error| format!("the artifact declares an invalid class: {error}"))?;
        if raw.contract.split('.').next() != Some(CONTRACT_MAJOR) {
            return Err(format!(
                "{class} was built for contract version {}, but this host supports {CONTRACT_MAJOR}.x",
                truncate(&raw.contract)
            ));
        }
        let mut kinds = raw.kinds;
        kinds.sort_unstable();
        kinds.dedup();
        if kinds.is_empty() {
            return Err(format!("{class} declares neither a filter nor a lister nor a transform"));
        }
        if kinds.len() > 1 && kinds.contains(&Kind::Transform) {
            return Err(format!(
                "{class} declares a transform and another kind; a transform must be the only one"
            ));
        }
        Ok(Self {
            class,
            kinds,
            version: truncate(&raw.version),
            contract: truncate(&raw.contract),
            schema: raw.schema,
        })
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum RawField {
    /// This must come first: in some released artifacts, a path also has a member `field`.
    Path {
        payload: String,
        #[serde(rename = "as")]
        read_as: String,
        /// Any JSON, because a mismatch here would make the item an unknown kind of field.
        required: Option<Value>,
    },
    Property {
        property: String,
        #[serde(default, rename = "as")]
        read_as: Option<String>,
    },
    SubscriptionProperty {
        #[serde(rename = "subscription-property")]
        name: String,
    },
    ConsumerProperty {
        #[serde(rename = "consumer-property")]
        name: String,
    },
    Named {
        field: String,
    },
}

/// Types that a property can be read as.
const PROPERTY_TYPES: [&str; 2] = ["text", "i64"];

/// The name with which a list of fields ends if it has a required path. It has no column. A host that would ignore the key
/// `required` refuses the list, and quotes this.
const REQUIRED_PATHS: &str = "required payload paths (weir 4.0 or later)";

/// Parses the fields that an extension declares it will read. Each item is `{"property": name}`,
/// `{"property": name, "as": type}`, `{"subscription-property": name}`, `{"consumer-property": name}`,
/// `{"payload": path, "as": type, "required": bool}` or `{"field": name}`. The types are in [`PROPERTY_TYPES`], the field
/// names in [`Field::NAMED`].
pub(crate) fn parse_fields(json: &str) -> Result<Vec<Field>, CallFailure> {
    let invalid =
        |reason| invalid_response(format!("the extension declares an invalid field list: {reason}"));
    if json.len() > MAX_DESCRIPTION_BYTES {
        return Err(invalid(format!("{} bytes exceed the size limit", json.len())));
    }
    let mut raw_fields: Vec<RawField> =
        serde_json::from_str(json).map_err(|error| invalid(format!("{error}: {}", truncate(json))))?;
    raw_fields.pop_if(|last| matches!(last, RawField::Named { field } if field == REQUIRED_PATHS));
    if raw_fields.len() > MAX_FIELDS {
        return Err(invalid(format!("{} fields; the limit is {MAX_FIELDS}", raw_fields.len())));
    }
    raw_fields
        .into_iter()
        .map(|raw| match raw {
            RawField::Path { payload, read_as, required } => {
                let path = PayloadPath::new(&payload, &read_as).map_err(invalid)?;
                let is_required = required.map_or(Some(false), |it| it.as_bool());
                let is_required = is_required
                    .ok_or_else(|| invalid(format!("\"required\" of {path} must be true or false")))?;
                Ok(Field::Path(PayloadPath { is_required, ..path }.into()))
            }
            RawField::Property { property, read_as } => match read_as.as_deref() {
                None | Some("text") => Ok(Field::Property(property.into())),
                Some("i64") => Ok(Field::Number(property.into())),
                Some(other) => Err(invalid(format!(
                    "property {:?} has the unknown type {:?}; expected one of {}",
                    truncate(&property),
                    truncate(other),
                    PROPERTY_TYPES.join(", ")
                ))),
            },
            RawField::SubscriptionProperty { name } => Ok(Field::SubscriptionProperty(name.into())),
            RawField::ConsumerProperty { name } => Ok(Field::ConsumerProperty(name.into())),
            RawField::Named { field } => {
                let known = Field::NAMED.iter().find(|(name, _)| *name == field);
                known.map(|(_, field)| field.clone()).ok_or_else(|| {
                    let names = Field::NAMED.map(|(name, _)| name).join(", ");
                    invalid(format!("unknown field {:?}; expected one of {names}", truncate(&field)))
                })
            }
        })
        .collect()
}

/// Truncates untrusted text for use in an error message.
fn truncate(text: &str) -> String {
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
    fn assert_rejected(json: &str, expected: &str) {
        let error = Description::parse(json).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn invalid_description_reports_cause() {
        assert_rejected("{", "description is invalid");
        assert_rejected(r#"{"class":"a","kinds":["sorter"],"contract":"1.0"}"#, "sorter");
        assert_rejected(r#"{"class":"a b","kinds":["filter"],"contract":"1.0"}"#, "contains ' '");
        assert_rejected(r#"{"class":"a","kinds":[],"contract":"1.0"}"#, "neither a filter nor a lister");
        assert_rejected(
            r#"{"class":"a","kinds":["filter"],"contract":"2.0"}"#,
            "contract version 2.0, but this host supports 1.x",
        );
        assert_rejected(&" ".repeat(MAX_DESCRIPTION_BYTES + 1), "the limit is 1048576");
    }

    #[test]
    fn path_is_required_only_if_it_says_so() {
        let path = |more: &str| format!(r#"{{"payload":"a","as":"text"{more}}}"#);
        let paths = ["", r#","required":false"#, r#","required":true"#].map(path).join(",");
        let fields = parse_fields(&format!(r#"[{paths},{{"field":"{REQUIRED_PATHS}"}}]"#)).unwrap();
        assert_eq!(fields.len(), 3);
        assert_eq!(Vec::from_iter(Field::paths(&fields).map(|it| it.is_required)), [false, false, true]);
        let error = parse_fields(&format!("[{}]", path(r#","required":1"#))).unwrap_err().reason;
        assert!(error.contains("\"required\" of payload.a must be true or false"), "{error}");
    }

    #[test]
    fn parses_field_lists() {
        let found = parse_fields(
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
        assert_eq!(parse_fields(offer).unwrap(), expected);
        let error = parse_fields(r#"[{"property":"a","as":"f64"}]"#).unwrap_err().reason;
        assert!(error.contains(r#""a" has the unknown type "f64"; expected one of text, i64"#), "{error}");
        let error = parse_fields(r#"[{"field":"colour"}]"#).unwrap_err().reason;
        assert!(error.contains("unknown field \"colour\"; expected one of key, ordering-key"), "{error}");
        let path = parse_fields(r#"[{"payload":"a[\"b.c\"]","as":"f64","field":"any"}]"#).unwrap();
        assert_eq!(Field::names(&path), [r#"payload.a["b.c"]"#]);
        for (path, kind, reason) in [
            ("items[0]", "text", "read a list as a whole"),
            ("", "text", "invalid path"),
            ("a", "int", "i64"),
        ] {
            let error = parse_fields(&serde_json::json!([{ "payload": path, "as": kind }]).to_string())
                .unwrap_err()
                .reason;
            assert!(error.contains(reason), "{error}");
        }
        assert!(parse_fields("7").is_err());
        let many = format!("[{}]", vec![r#"{"field":"key"}"#; 257].join(","));
        assert!(parse_fields(&many).unwrap_err().reason.contains("the limit is 256"));
    }
}
