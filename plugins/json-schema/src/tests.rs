//! Unless a test names another source, Python's `jsonschema` 4.26 agrees on which JSON is valid. For `multipleOf`, it must
//! read fractions as `Decimal`.

use serde_json::json;
use weir_plugin_api::testing::TestMessage;

use super::*;

fn filter(config: &Value) -> Result<JsonSchema, Error> {
    JsonSchema::new(Settings::parse(&config.to_string())?)
}

/// Returns whether a message is valid, or why it fails. Asserts that the other side is the complement.
#[track_caller]
fn check(config: &Value, message: &TestMessage) -> Result<bool, String> {
    let [valid, invalid] = ["valid", "invalid"].map(|side| {
        let mut config = config.clone();
        config["select"] = side.into();
        let verdict = message.evaluate(&mut filter(&config).unwrap());
        verdict.map(|verdict| verdict == Verdict::Accept).map_err(|error| error.to_string())
    });
    assert_eq!(valid, invalid.map(|is_accepted| !is_accepted));
    valid
}

#[track_caller]
fn check_payload(schema: &Value, payload: impl AsRef<[u8]>) -> Result<bool, String> {
    check(&json!({ "schema": schema }), &TestMessage::new().payload(payload))
}

#[test]
fn samples_get_their_verdicts() {
    let config = serde_json::from_str(include_str!("../config.json")).unwrap();
    for line in include_str!("../messages.jsonl").lines() {
        let sample: Value = serde_json::from_str(line).unwrap();
        let payload = sample["payload"].as_str().map_or_else(|| sample["payload"].to_string(), str::to_owned);
        let outcome = match check(&config, &TestMessage::new().payload(payload)) {
            Ok(true) => "accept",
            Ok(false) => "reject",
            Err(_) => "fail",
        };
        assert_eq!(outcome, sample["expect"], "{line}");
    }
}

/// Source: the grammar of RFC 8259.
#[test]
fn what_is_not_json_is_invalid_under_any_schema() {
    let unclosed = "[".repeat(100_000);
    for payload in ["", " ", "{", "{} {}", "[1,]", "NaN", "01", "[1e999", "\"\n\"", "{}\0", &unclosed] {
        assert_eq!(check_payload(&json!(true), payload), Ok(false), "{payload:.20}");
    }
    assert_eq!(check_payload(&json!(true), b"\"\xff\""), Ok(false));
    for payload in ["null", " 0\n", "\"\"", "\u{feff}{}"] {
        assert_eq!(check_payload(&json!(true), payload), Ok(true), "{payload}");
    }
}

#[test]
fn json_beyond_the_parser_gets_no_verdict() {
    let lists = json!({ "type": "array", "items": { "$ref": "#" } });
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    assert_eq!(check_payload(&lists, nested(127)), Ok(true));
    for payload in [&nested(128), &nested(100_000), "[1e999]", r#"["\ud800"]"#] {
        let reason = check_payload(&lists, payload).unwrap_err();
        assert!(reason.starts_with("the payload is JSON, but cannot be checked"), "{reason}");
    }
}

#[test]
fn numbers_are_compared_by_value() {
    for (schema, valid, invalid) in [
        (json!({ "type": "integer" }), "1.0", "1.5"),
        (json!({ "type": "integer" }), "123456789012345678901234567890", "1e-300"),
        (json!({ "maximum": 9_007_199_254_740_992_u64 }), "9007199254740992", "9007199254740993"),
        (json!({ "maximum": u64::MAX }), "18446744073709551615", "18446744073709551616"),
    ] {
        assert_eq!([valid, invalid].map(|it| check_payload(&schema, it)), [Ok(true), Ok(false)], "{schema}");
    }
}

/// Source: Python's `fractions`.
#[test]
fn multiples_are_exact() {
    for (divisor, valid, invalid) in [
        (json!(0.01), "[0, -0.0, 2.01, -8.13, 7, 1e308, \"x\"]", ["2.011", "1e-308"]),
        (json!(3), "[18446744073709551615, -9, 3e300]", ["18446744073709551614", "1e300"]),
        (json!(2.5e3), "[0, 5000, 1e4]", ["1000", "2500.5"]),
        (json!(1e300), "[0, 2e300]", ["1", "1.5e300"]),
    ] {
        let schema = json!({ "items": { "multipleOf": divisor } });
        assert_eq!(check_payload(&schema, valid), Ok(true), "{divisor}");
        for number in invalid {
            assert_eq!(check_payload(&schema, format!("[{number}]")), Ok(false), "{number} / {divisor}");
        }
    }
    let prices = json!(Vec::from_iter((0..10_000).map(|cents| f64::from(cents) / 100.0)));
    assert_eq!(check_payload(&json!({ "items": { "multipleOf": 0.01 } }), prices.to_string()), Ok(true));
}

#[test]
fn other_encodings_need_decode() {
    let schema = json!({ "required": ["id"], "type": "object" });
    let [plain, decoding] = [false, true].map(|decode| json!({ "schema": schema, "decode": decode }));
    let message = |kind, payload: &[u8]| TestMessage::new().schema(kind, "", 0).payload(payload);
    for kind in ["JSON", "STRING"] {
        assert_eq!(check(&plain, &message(kind, br#"{"id":1}"#)), Ok(true));
        assert_eq!(check(&plain, &message(kind, b"{")), Ok(false));
    }
    // The Avro data happens to be JSON too.
    for message in [message("AVRO", b"2"), message("STRING", b"{\0}\0"), message("STRING", b"\"\xe9\"")] {
        assert!(check(&plain, &message).unwrap_err().contains(r#"set "decode": true"#));
        assert_eq!(check(&decoding, &message.clone().decoded_payload(r#"{"id":25}"#)), Ok(true));
        assert_eq!(check(&decoding, &message.decoded_payload("null")), Ok(false));
    }
}

#[test]
fn unusable_schemas_are_refused() {
    for (schema, expected) in [
        (json!({ "$ref": "https://schemas.invalid/order.json" }), "fetches no references"),
        (json!({ "items": { "$ref": "order.json" } }), "order.json"),
        (json!({ "$schema": "https://schemas.invalid/meta" }), "schemas.invalid/meta"),
        (json!({ "$ref": "#/$defs/missing" }), "/$defs/missing"),
        (json!({ "properties": { "id": { "type": "text" } } }), "schema/properties/id/type"),
        (json!({ "pattern": "(?=a)" }), "(?=a)"),
        (json!({ "pattern": "^{.*}$" }), "put a backslash"),
        (json!({ "minimum": 0, "exclusiveMinimum": true }), "draft-04"),
        (json!({ "multipleOf": 0 }), "schema/multipleOf"),
        (json!("order.json"), "order.json"),
    ] {
        let reason = filter(&json!({ "schema": schema })).err().expect("it is refused").to_string();
        assert!(reason.contains(expected), "{schema}: {reason}");
    }
}

/// Sources: OpenAPI 3.0.3 on `nullable`, and Node.js for the patterns.
#[test]
fn schemas_that_tools_write_are_used() {
    let pet = json!({ "type": "object", "required": ["id"], "properties": { "id": { "type": "integer", "nullable": true } } });
    for (schema, valid, invalid) in [
        (json!({ "type": "string", "nullable": true }), "null", "1"),
        (json!({ "type": "string", "enum": ["a"], "x-nullable": true }), "null", r#""b""#),
        (json!({ "type": "string", "nullable": false }), r#""a""#, "null"),
        (
            json!({ "nullable": true, "allOf": [{ "$ref": "#/$defs/pet" }], "$defs": { "pet": pet } }),
            "null",
            "{}",
        ),
        (
            json!({ "$ref": "#/components/schemas/enum", "components": { "schemas": { "enum": pet } } }),
            r#"{"id":null}"#,
            "null",
        ),
        (json!({ "const": { "type": "a", "nullable": true } }), r#"{"type":"a","nullable":true}"#, "null"),
        (json!({ "$schema": "http://json-schema.org/schema#", "type": "integer" }), "1", "null"),
        (json!({ "$schema": "https://json-schema.org/draft-07/schema", "type": "integer" }), "1", "null"),
        (json!({ "pattern": r"^[\w-.]+@[.-\d]-\\d-$" }), r#""a-b.c@--\\d-""#, r#""a b@1-\\d-""#),
        (json!({ "patternProperties": { r"^[\w-.]+$": false } }), r#"{"a b":1}"#, r#"{"a-b":1}"#),
    ] {
        assert_eq!([valid, invalid].map(|it| check_payload(&schema, it)), [Ok(true), Ok(false)], "{schema}");
    }
}

#[test]
fn tombstone_is_null() {
    let tombstone = TestMessage::new().key("k1").payload("");
    for (types, is_valid) in [(json!(["object", "null"]), true), (json!("object"), false)] {
        assert_eq!(check(&json!({ "schema": { "type": types } }), &tombstone), Ok(is_valid));
    }
}
