use serde_json::{Value as Json, json};

use super::{assert_fails, format, schema, selected, whole};
use crate::SchemaKind;
use crate::decode::{Format, avro_from_json};

fn record(name: &str, fields: &[(&str, Json)]) -> Json {
    let fields: Vec<_> = fields.iter().map(|(name, kind)| json!({ "name": name, "type": kind })).collect();
    json!({ "type": "record", "name": name, "fields": fields })
}

fn avro(writer: &Json, latest: &Json) -> Format {
    let of = |definition: &Json| schema(SchemaKind::Avro, definition.to_string(), &[]);
    format(of(writer), of(latest))
}

fn decimal(scale: u32) -> Json {
    json!({ "type": "bytes", "logicalType": "decimal", "precision": 99, "scale": scale })
}

/// Returns a record with every Avro type, its encoding, and the JSON of each field.
fn sample() -> (Json, Vec<u8>, Vec<(&'static str, &'static str)>) {
    let fields: [(&str, Json, &[u8], &str); 18] = [
        ("flag", json!("boolean"), b"\x01", "true"),
        ("small", json!("int"), b"\x7f", "-64"),
        ("large", json!("long"), b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01", "9223372036854775807"),
        ("single", json!("float"), &0.1_f32.to_le_bytes(), "0.1"),
        ("wide", json!("double"), &2_f64.to_le_bytes(), "2.0"),
        ("raw", json!("bytes"), b"\x02a", r#""YQ==""#),
        ("text", json!(["null", "string"]), b"\x02\x04eu", r#""eu""#),
        ("unset", json!(["null", "R"]), b"\x00", "null"),
        ("id", json!({ "type": "fixed", "name": "F", "size": 2 }), b"ab", r#""YWI=""#),
        ("tier", json!({ "type": "enum", "name": "E", "symbols": ["A", "B"] }), b"\x02", r#""B""#),
        ("blocks", json!({ "type": "array", "items": "int" }), b"\x03\x04\x02\x04\x02\x06\x00", "[1,2,3]"),
        ("pairs", json!({ "type": "map", "values": "E" }), b"\x02\x02k\x00\x00", r#"{"k":"A"}"#),
        ("price", decimal(2), b"\x04\xf8\x31", "-19.99"),
        ("tiny", decimal(70), b"\x02\x05", "5e-70"),
        ("own", json!({ "type": "bytes", "logicalType": "big-decimal" }), b"\x06\x02\x05\x06", "0.005"),
        ("day", json!({ "type": "int", "logicalType": "date" }), b"\x01", r#""1969-12-31""#),
        (
            "changed",
            json!({ "type": "long", "connect.name": "io.debezium.time.MicroTimestamp" }),
            b"\x02",
            r#""1970-01-01T00:00:00.000001Z""#,
        ),
        ("inner", record("I", &[("n", json!("int"))]), b"\x80\x01", r#"{"n":64}"#),
    ];
    let definition = record("R", &fields.clone().map(|(name, kind, ..)| (name, kind)));
    let expected = fields.iter().map(|(name, .., json)| (*name, *json)).collect();
    (definition, fields.map(|(_, _, bytes, _)| bytes).concat(), expected)
}

#[test]
fn each_type_is_decoded_and_skipped() {
    let (definition, payload, fields) = sample();
    let format = avro(&definition, &definition);
    for (path, expected) in fields.into_iter().chain([("pairs.k", r#""A""#), ("inner.n", "64")]) {
        assert_eq!(selected(&format, &payload, path).unwrap().as_deref(), Some(expected), "{path}");
    }
    (0..payload.len())
        .for_each(|length| assert_fails(selected(&format, &payload[..length], "flag"), "past the end"));
}

fn encoded(definition: &Json, json: &str) -> Result<Vec<u8>, String> {
    avro_from_json(&schema(SchemaKind::Avro, definition.to_string(), &[]).unwrap(), json)
}

fn sample_as_json() -> (Json, String) {
    let (definition, payload, _) = sample();
    let json = whole(&avro(&definition, &definition), &payload).unwrap();
    (definition, json)
}

#[test]
fn json_of_each_type_is_encoded_again() {
    let (definition, json) = sample_as_json();
    assert_eq!(whole(&avro(&definition, &definition), &encoded(&definition, &json).unwrap()), Ok(json));
}

#[test]
fn sample_is_encoded_as_the_avro_library_reads_it() {
    use apache_avro::types::Value as Avro;
    let logical = |kind, name| json!({ "type": kind, "logicalType": name });
    let money = json!({ "type": "fixed", "name": "M", "size": 3, "logicalType": "decimal", "precision": 6, "scale": 2 });
    let defaults = json!({ "type": "record", "name": "D", "fields": [
        { "name": "a", "type": ["null", "int"] }, { "name": "b", "type": "bytes", "default": "\u{ff}" },
    ]});
    let union = |index, value| Avro::Union(index, Box::new(value));
    let filled = [("a".into(), union(0, Avro::Null)), ("b".into(), Avro::Bytes(vec![0xff]))];
    for (definition, json, expected) in [
        (
            logical("long", "timestamp-millis"),
            r#""1970-01-01T01:00:01.5+01:00""#,
            Avro::TimestampMillis(1_500),
        ),
        (logical("long", "timestamp-micros"), "7", Avro::TimestampMicros(7)),
        (logical("int", "date"), r#""1970-01-03""#, Avro::Date(2)),
        (logical("int", "time-millis"), r#""1.25s""#, Avro::TimeMillis(1_250)),
        (money, "-0.5", Avro::Decimal(apache_avro::Decimal::new([0xff_u8, 0xff, 0xce]).unwrap())),
        (json!(["null", "long", "double"]), "2.5", union(2, Avro::Double(2.5))),
        (json!(["double", "long"]), "9007199254740993", union(1, Avro::Long(9_007_199_254_740_993))),
        (json!(["float", "double"]), "1e300", union(1, Avro::Double(1e300))),
        (json!(["bytes", "string"]), r#""lamp""#, union(1, Avro::String("lamp".into()))),
        (json!(["null", "string"]), r#"{"string": "eu"}"#, union(1, Avro::String("eu".into()))),
        (json!(["int", "long"]), r#"{"long": 1}"#, union(1, Avro::Long(1))),
        (
            json!(["null", record("shop.Address", &[("zip", json!(["null", "int"]))])]),
            r#"{"shop.Address": {"zip": {"int": 7}}}"#,
            union(1, Avro::Record(vec![("zip".into(), union(1, Avro::Int(7)))])),
        ),
        (
            json!(["null", { "type": "array", "items": "int" }]),
            r#"{"array": [1]}"#,
            union(1, Avro::Array(vec![Avro::Int(1)])),
        ),
        (json!("float"), r#""-Infinity""#, Avro::Float(f32::NEG_INFINITY)),
        (json!({ "type": "array", "items": "int" }), "[1, 2]", Avro::Array(vec![Avro::Int(1), Avro::Int(2)])),
        (defaults, "{}", Avro::Record(filled.into())),
    ] {
        let (schema, bytes) = (
            apache_avro::Schema::parse_str(&definition.to_string()).unwrap(),
            encoded(&definition, json).unwrap(),
        );
        let reader = apache_avro::reader::datum::GenericDatumReader::builder(&schema).build().unwrap();
        assert_eq!(reader.read_value(&mut &bytes[..]).unwrap(), expected, "{json}");
    }
}

#[test]
fn sample_that_does_not_fit_names_the_place() {
    let line = record(
        "Line",
        &[("price", decimal(2)), ("day", json!(["null", { "type": "int", "logicalType": "date" }]))],
    );
    let order = record("Order", &[("lines", json!({ "type": "array", "items": line }))]);
    for (json, reason) in [
        ("[]", "payload must be an object with the fields of Order"),
        ("{}", "payload.lines is missing"),
        (r#"{"line": []}"#, "payload.line is not a field of Order"),
        (
            r#"{"lines": [{"price": 1}, {"price": 1.005}]}"#,
            "payload.lines[1].price must be a number with at most 2",
        ),
        (
            r#"{"lines": [{"price": 1, "day": "2025-06-01T12:00:00Z"}]}"#,
            "payload.lines[0].day must be a date",
        ),
    ] {
        assert_fails(encoded(&order, json), reason);
    }
    let uuid = json!({ "type": "fixed", "name": "U", "size": 16, "logicalType": "uuid" });
    for (definition, json, reason) in [
        (json!("float"), "1e40", "a float"),
        (json!("double"), r#""Inf""#, "a double"),
        (json!({ "type": "bytes", "logicalType": "decimal", "precision": 3 }), "1000", "and 3 digits"),
        (json!({ "type": "int", "logicalType": "date" }), r#""25-06-01""#, "a date"),
        (json!({ "type": "int", "logicalType": "time-millis" }), r#""1_0s""#, "a duration"),
        (uuid, r#""123e4567-e89b-12d3-a456-42661417400-""#, "a UUID"),
        (json!(["null", "bytes"]), r#"{"bytes": "abcd"}"#, "write the bare value"),
        (json!(["null", record("R", &[("d", decimal(1))])]), r#"{"R": {"d": "a"}}"#, "write the bare value"),
        (json!(["null", "int"]), r#"{"int": "7"}"#, "an integer of 32 bits"),
        (json!(["null", "int", "string"]), "true", "an integer of 32 bits; or payload must be a string"),
    ] {
        assert_fails(encoded(&definition, json), reason);
    }
}

#[test]
fn fuzz_samples() {
    let (definition, json) = sample_as_json();
    let schema = schema(SchemaKind::Avro, definition.to_string(), &[]).unwrap();
    let wrapped = json.replace(r#""text":"eu""#, r#""text":{"string":"eu"}"#);
    weir_fuzz::fuzz(&[json.into(), wrapped.into()], |bytes, _| {
        drop(avro_from_json(&schema, &String::from_utf8_lossy(bytes)));
    });
}

#[test]
fn the_latest_schema_adds_defaults_names_and_promotions() {
    let item = |field: Json| json!({ "type": "array", "items": { "type": "record", "name": "I", "fields": [field] } });
    let old = record(
        "R",
        &[
            ("amt", json!("int")),
            ("gone", json!("int")),
            ("items", item(json!({ "name": "n", "type": "int" }))),
        ],
    );
    let new = json!({ "type": "record", "name": "R", "fields": [
        { "name": "amount", "aliases": ["amt"], "type": ["null", "double"] },
        { "name": "items", "type": item(json!({ "name": "gift", "type": "boolean", "default": true })) },
        { "name": "region", "type": ["null", "string"], "default": "eu" },
        { "name": "since", "type": { "type": "int", "logicalType": "date" }, "default": 1 },
        { "name": "limit", "type": decimal(1), "default": "\u{ff}" },
        { "name": "home", "type": record("H", &[("zip", json!("int"))]), "default": { "zip": 7 } },
        { "name": "required", "type": "int" },
    ]});
    let (format, payload) = (avro(&old, &new), b"\x0a\x02\x02\x04\x00");
    let expected = json!({
        "amt": 5.0, "amount": 5.0, "gone": 1, "items": [{ "n": 2, "gift": true }], "region": "eu",
        "since": "1970-01-02", "limit": -0.1, "home": { "zip": 7 },
    });
    assert_eq!(whole(&format, payload).unwrap().parse::<Json>().unwrap(), expected);
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(
            selected(&format, payload, name).unwrap().unwrap().parse::<Json>().unwrap(),
            *value,
            "{name}"
        );
    }
    assert_eq!(selected(&format, payload, "required"), Ok(None));
}

/// The values are those of `GenericDatumReader` in Avro 1.12.0. Where none is given, it reads another number or
/// character than the definition has, or fails.
#[test]
fn odd_defaults_are_read_as_in_java_or_fail() {
    let (list, fixed) = (r#"{"type":"array","items":"int"}"#, r#"{"type":"fixed","name":"X","size":2}"#);
    for (kind, default, expected) in [
        (r#""double""#, r#""NaN""#, Some(r#""NaN""#)),
        (r#""float""#, r#""-Infinity""#, Some(r#""-Infinity""#)),
        (r#""double""#, r#"" 1.5f""#, Some("1.5")),
        (r#"["double","null"]"#, "1e999", Some(r#""Infinity""#)),
        (r#""float""#, "16777217", Some("16777216.0")),
        (r#""int""#, "-0", Some("0")),
        (r#""long""#, "1e3", Some("1000")),
        (r#""string""#, r#""\ud83d""#, Some(r#""?""#)),
        (fixed, r#""a""#, Some(r#""YQA=""#)),
        (fixed, r#""abc""#, Some(r#""YWI=""#)),
        (list, "null", Some("[]")),
        (list, r#""[]""#, Some("[]")),
        (&format!(r#"[{list},"null"]"#), "null", Some("[]")),
        (&format!(r#"["null",{list}]"#), "null", Some("null")),
        (r#"{"type":"map","values":"int"}"#, "[]", Some("{}")),
        (
            r#"{"type":"record","name":"S","fields":[{"name":"b","type":"int","default":1}]}"#,
            "null",
            Some(r#"{"b":1}"#),
        ),
        (r#""int""#, "4294967296", None),
        (r#""long""#, "9223372036854775808", None),
        (r#"["int","double"]"#, "1.5", None),
        (r#""int""#, r#""7""#, None),
        (r#""bytes""#, r#""\u0100""#, None),
    ] {
        let latest = format!(
            r#"{{"type":"record","name":"R","fields":[{{"name":"a","type":{kind},"default":{default}}}]}}"#
        );
        let writer = schema(SchemaKind::Avro, record("R", &[]).to_string(), &[]);
        let read = selected(&format(writer, schema(SchemaKind::Avro, latest, &[])), b"", "a");
        match expected {
            Some(_) => assert_eq!(read.unwrap().as_deref(), expected, "{kind} {default}"),
            None => assert_fails(read, "does not fit its field"),
        }
    }
}

/// Avro 1.12.0 finds no logical type in these.
#[test]
fn invalid_logical_types_are_ignored() {
    let bytes = r#""YQ==""#;
    for (definition, payload, expected) in [
        (json!({ "type": "bytes", "logicalType": "decimal", "scale": 2 }), &b"\x02a"[..], bytes),
        (json!({ "type": "bytes", "logicalType": "decimal", "precision": 4, "scale": "2" }), b"\x02a", bytes),
        (json!({ "type": "bytes", "logicalType": "decimal", "precision": 1, "scale": 2 }), b"\x02a", bytes),
        (json!({ "type": "bytes", "logicalType": "decimal", "precision": 1, "scale": -1 }), b"\x02a", bytes),
        (
            json!({ "type": "fixed", "name": "F", "size": 1, "logicalType": "decimal", "precision": 3 }),
            b"a",
            bytes,
        ),
        (json!({ "type": "int", "logicalType": "timestamp-millis" }), b"\x02", "1"),
        (json!({ "type": "long", "logicalType": "date" }), b"\x02", "1"),
        (json!({ "type": "int", "logicalType": "local-date" }), b"\x02", "1"),
        (json!({ "type": "int", "connect.name": "date" }), b"\x02", "1"),
    ] {
        assert_eq!(whole(&avro(&definition, &definition), payload).unwrap(), expected, "{definition}");
    }
}

#[test]
fn malformed_and_unbounded_data_fails() {
    let doubling = (1..30).fold(record("R0", &[]), |inner, n| {
        record(&format!("R{n}"), &[("a", inner), ("b", json!(format!("R{}", n - 1)))])
    });
    for (definition, payload, reason) in [
        (
            json!({ "type": "array", "items": "null" }),
            &b"\xfe\xff\xff\xff\xff\x7f\x00"[..],
            "too many values",
        ),
        (doubling, b"", "too many values"),
        (record("R", &[("a", json!("R"))]), b"", "deeper than 128 levels"),
        (json!(["null", "int"]), b"\x04", "out of range"),
        (json!("string"), b"\x01", "past the end"),
        (json!("long"), &[0xff; 11], "more than 10 bytes"),
        (json!("int"), b"\x00Secret", "after the end"),
        (json!("wrong"), b"", "AVRO schema is invalid"),
    ] {
        let format = avro(&definition, &definition);
        assert_fails(whole(&format, payload), reason);
        assert_fails(selected(&format, payload, "other"), reason);
    }
    assert_fails(
        whole(&avro(&decimal(0), &decimal(0)), &[b"\x82\x08", &[1; 513][..]].concat()),
        "more than 512 bytes",
    );
    let endless =
        json!({ "type": "record", "name": "R", "fields": [{ "name": "a", "type": "R", "default": {} }] });
    assert_fails(whole(&avro(&record("R", &[]), &endless), b""), "deeper than 128 levels");
}

#[test]
fn fuzz_avro_data_and_readers() {
    let (definition, payload, fields) = sample();
    let (own, text) = (avro(&definition, &definition), definition.to_string());
    let renamed = text.replace(r#""name":"small""#, r#""name":"tall","aliases":["small"],"default":1"#);
    weir_fuzz::fuzz(&[payload.clone(), renamed.into()], |input, _| {
        let evolved = format(own.spec().writer.clone(), schema(SchemaKind::Avro, input, &[]));
        for (format, payload) in [(&own, input), (&evolved, &payload)] {
            let Ok(Ok(decoded)) = whole(format, payload).map(|json| json.parse::<Json>()) else { continue };
            for (name, _) in &fields {
                assert_eq!(
                    selected(format, payload, name).unwrap().unwrap().parse::<Json>().unwrap(),
                    decoded[name]
                );
            }
        }
    });
}

#[test]
fn data_without_a_version_may_lack_fields_that_were_added_at_the_end() {
    let latest = json!({ "type": "record", "name": "R", "fields": [
        { "name": "amount", "type": "int" }, { "name": "region", "type": "string", "default": "eu" },
    ]});
    let assumed = format(None, schema(SchemaKind::Avro, latest.to_string(), &[]));
    assert_eq!(whole(&assumed, b"\x10").unwrap(), r#"{"amount":8,"region":"eu"}"#);
    assert_eq!(selected(&assumed, b"\x10", "region").unwrap().unwrap(), r#""eu""#);
    assert_fails(whole(&assumed, b"\x10\x04u"), "as Avro");
    assert_fails(whole(&avro(&latest, &latest), b"\x10"), "as Avro");
}
