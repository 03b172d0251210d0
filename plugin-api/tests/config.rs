//! Tests that `#[derive(Config)]` generates a parser and a matching schema.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_plugin_api::Config;

/// Which flights
/// are late.
#[derive(Config, Debug, PartialEq)]
struct Late {
    /// From how many "minutes" on.
    minutes: i64,
    carrier: Option<String>,
    #[config(default = -3)]
    least: i8,
    #[config(default = "UA")]
    own: String,
    #[config(default)]
    rules: Vec<Rule>,
    /// By airport.
    #[config(default)]
    limits: BTreeMap<String, f64>,
    #[config(default = Action::SendBack)]
    action: Action,
}

/// A rule.
#[derive(Config, Debug, PartialEq)]
struct Rule {
    property: String,
    #[config(default = true)]
    required: bool,
}

#[derive(Config, Debug, PartialEq)]
enum Action {
    Drop,
    SendBack,
}

#[derive(Config)]
struct Nothing;

fn schema<T: Config>() -> Value {
    serde_json::from_str(T::SCHEMA).unwrap()
}

#[track_caller]
fn assert_rejected(json: &str, expected: &str) {
    let error = Late::parse(json).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn schema_describes_the_fields() {
    let rule = json!({
        "type": "object", "additionalProperties": false, "description": "A rule.",
        "properties": { "property": {"type": "string"}, "required": {"type": "boolean", "default": true} },
        "required": ["property"],
    });
    let expected = json!({
        "type": "object", "additionalProperties": false, "description": "Which flights are late.",
        "properties": {
            "minutes": {
                "type": "integer", "minimum": i64::MIN, "maximum": i64::MAX,
                "description": "From how many \"minutes\" on."
            },
            "carrier": {"type": "string"},
            "least": {"type": "integer", "minimum": -128, "maximum": 127, "default": -3},
            "own": {"type": "string", "default": "UA"},
            "rules": {"type": "array", "items": rule},
            "limits": {
                "type": "object", "additionalProperties": {"type": "number"}, "description": "By airport."
            },
            "action": {"type": "string", "enum": ["drop", "send-back"]},
        },
        "required": ["minutes"],
    });
    assert_eq!(schema::<Late>(), expected);
}

#[test]
fn omitted_fields_use_their_defaults() {
    let late = Late::parse(r#"{"minutes": 60}"#).unwrap();
    let expected = Late {
        minutes: 60,
        carrier: None,
        least: -3,
        own: "UA".into(),
        rules: vec![],
        limits: BTreeMap::new(),
        action: Action::SendBack,
    };
    assert_eq!(late, expected);
}

#[test]
fn given_fields_are_parsed() {
    let late = Late::parse(
        r#"{"minutes": 1, "carrier": "DL", "rules": [{"property": "tenant"}], "limits": {"ORD": 0.5}, "action": "drop"}"#,
    )
    .unwrap();
    assert_eq!(late.carrier.as_deref(), Some("DL"));
    assert_eq!(late.rules, [Rule { property: "tenant".into(), required: true }]);
    assert_eq!(late.limits["ORD"], 0.5);
    assert_eq!(late.action, Action::Drop);
}

#[test]
fn a_value_field_takes_any_json() {
    #[derive(Config)]
    struct Free {
        /// Any document.
        document: Value,
    }
    let types = ["object", "array", "string", "number", "boolean", "null"];
    let expected = json!({"type": types, "description": "Any document."});
    assert_eq!(schema::<Free>()["properties"]["document"], expected);
    for document in [json!({"a": [1]}), json!(true), Value::Null] {
        assert_eq!(Free::parse(&json!({"document": document}).to_string()).unwrap().document, document);
    }
}

#[test]
fn invalid_fields_are_rejected_by_name() {
    assert_rejected("{}", "missing field `minutes`");
    assert_rejected(r#"{"minutes": 60, "hours": 1}"#, "unknown field `hours`");
    assert_rejected(r#"{"minutes": "60"}"#, "invalid type: string");
    assert_rejected(r#"{"minutes": 1, "least": 200}"#, "invalid value: integer `200`");
    assert_rejected(r#"{"minutes": 1, "rules": [{}]}"#, "missing field `property`");
    assert_rejected(r#"{"minutes": 1, "action": "keep"}"#, "unknown variant `keep`");
    assert_rejected("", "EOF");
}

#[test]
fn empty_configuration_accepts_only_an_empty_object() {
    for schema in [schema::<()>(), schema::<Nothing>()] {
        assert_eq!((&schema["type"], &schema["additionalProperties"]), (&json!("object"), &json!(false)));
    }
    <()>::parse("{}").unwrap();
    Nothing::parse("{}").unwrap();
    assert!(<()>::parse(r#"{"x": 1}"#).is_err());
    assert!(Nothing::parse(r#"{"x": 1}"#).is_err());
}
