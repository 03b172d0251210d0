use serde_json::{Value as Json, json};

use super::{assert_fails, format, schema, selected, whole};
use crate::SchemaKind;
use crate::decode::Format;

#[test]
fn numbers_keep_their_value() {
    for number in
        ["40.256039385849164", "18446744073709551615", "-9223372036854775808", "1234567890123456790.00"]
    {
        assert_eq!(whole(Format::schemaless(), number.as_bytes()).unwrap(), number);
    }
    assert_eq!(whole(Format::schemaless(), b"[NaN, -Infinity, 5.0]").unwrap(), r#"["NaN","-Infinity",5.0]"#);
    assert_eq!(selected(Format::schemaless(), br#"{"a": [NaN], "b": 1}"#, "b").unwrap().unwrap(), "1");
    assert_fails(whole(Format::schemaless(), b"1e999"), "out of range");
}

#[test]
fn damage_in_a_skipped_value_fails_the_message() {
    for skipped in
        ["[1,]", "{\"a\"}", "[}", "01", "1.", "-", "tru", "\"\\x\"", "\"\n\"", "\"Secret", "[[]", "{a:2}"]
    {
        let payload = format!(r#"{{"n": 1, "other": {skipped}}}"#);
        assert_fails(selected(Format::schemaless(), payload.as_bytes(), "n"), "as JSON: expected");
    }
    let deep = format!(r#"{{"deep": {}1{}, "n": 1}}"#, r#"[[{"a":"#.repeat(500), "}]]".repeat(500));
    assert_eq!(selected(Format::schemaless(), deep.as_bytes(), "n").unwrap().unwrap(), "1");
    assert_fails(whole(Format::schemaless(), deep.as_bytes()), "deeper than 128");
}

#[test]
fn the_definition_gives_units_and_defaults() {
    let micros = json!(["null", { "type": "long", "logicalType": "timestamp-micros" }]);
    let definition = json!({ "type": "record", "name": "R", "fields": [
        { "name": "java", "type": micros }, { "name": "counted", "type": micros },
        { "name": "note", "type": ["null", "string"], "default": null },
        { "name": "region", "type": ["null", "string"], "default": "eu" },
    ]});
    let format = format(schema(SchemaKind::Json, definition.to_string(), &[]), None);
    let payload = br#"{"java": 1748779200.123000000, "counted": 1748779200123000}"#;
    let time = "2025-06-01T12:00:00.123Z";
    let decoded: Json = whole(&format, payload).unwrap().parse().unwrap();
    assert_eq!(decoded, json!({ "java": time, "counted": time, "region": "eu" }));
    assert_eq!(selected(&format, payload, "note").unwrap().unwrap(), "null");
    assert_eq!(selected(&format, payload, "other").unwrap(), None);
}

#[test]
fn fuzz_json_agrees_with_serde_json() {
    let seeds = [
        r#"{"a": [1, -2.5e3, true, null, {}, []], "b\u0041": "x\n\ud83d\ude00 é and a longer text", "n": {"m": 0.1}}"#,
        r#" [{"n": 18446744073709551616}, false, ""] "#,
    ];
    weir_fuzz::fuzz(&seeds.map(Vec::from), |input, _| {
        let text = String::from_utf8_lossy(input);
        let has_bare_name =
            text.split(':').any(|before| before.trim_end().ends_with(|c: char| c.is_ascii_digit()));
        let is_extended = has_bare_name
            || text.contains("NaN")
            || text.contains("Infinity")
            || text.starts_with('\u{feff}');
        // serde_json reads `-0` as a double.
        if is_extended || text.contains("-0") || text.matches(['[', '{']).count() > 100 {
            return drop(whole(Format::schemaless(), input));
        }
        let expected = serde_json::from_slice::<Json>(input).ok();
        assert_eq!(whole(Format::schemaless(), input).ok().map(|json| json.parse().unwrap()), expected);
        let field = selected(Format::schemaless(), input, "n.m");
        match expected {
            Some(expected) => {
                assert_eq!(
                    field.unwrap().map(|json| json.parse::<Json>().unwrap()).as_ref(),
                    expected.pointer("/n/m")
                );
            }
            None => assert!(field.is_err() || serde_json::from_slice::<serde::de::IgnoredAny>(input).is_ok()),
        }
    });
}

#[test]
fn only_a_definition_that_is_not_avro_is_ignored() {
    let of = |definition| format(schema(SchemaKind::Json, definition, &[]), None);
    assert_eq!(whole(&of(r#"{"type":"object","id":"urn:jsonschema:R"}"#), b"{}").unwrap(), "{}");
    assert_fails(whole(&of(r#"{"type":"record","name":"R"}"#), b"{}"), "JSON schema is invalid");
}

/// Source: `JSON.toJSONString(Map.of(1001L, 2))` of fastjson 1.2 and 2.0.
#[test]
fn number_is_a_name() {
    let body = br#"{"counts":{1001:2, -7 :{3:[]}},"region":"eu"}"#;
    assert_eq!(selected(Format::schemaless(), body, "region").unwrap().unwrap(), r#""eu""#);
    assert_eq!(selected(Format::schemaless(), body, "counts.1001").unwrap().unwrap(), "2");
    assert!(whole(Format::schemaless(), body).unwrap().contains(r#""-7":{"3":[]}"#));
    assert!(
        whole(Format::schemaless(), b"{1a:2}").is_err() && whole(Format::schemaless(), b"{a:2}").is_err()
    );
}
