//! Paths in expressions and in declarations, after a schema has changed.

use std::sync::Arc;

use serde_json::{Value, json};
use weir_schema::decode::{Format, FormatSpec, avro_from_json};
use weir_types::message::PayloadPath;
use weir_types::{Field, MessageFilter as _};

use super::paths::{declared, first_cell, protobuf_format};
use super::schemas::{assert_true, logical, record};
use super::{assert_fails, compile, format, run, schema};

fn evolved(kind: &str, writer: &Value, latest: &Value) -> Format {
    let [writer, latest] = [writer, latest].map(|it| Some(schema(kind, it)));
    Format::new(FormatSpec { writer, latest, ..FormatSpec::default() })
}

fn encode(kind: &str, definition: &Value, json: &str) -> Vec<u8> {
    if kind == "AVRO" { avro_from_json(&schema(kind, definition), json).unwrap() } else { json.into() }
}

fn required(path: &str, payload: Option<&[u8]>, format: Option<&Format>) -> Result<Option<String>, String> {
    let path = PayloadPath { is_required: true, ..PayloadPath::new(path, "json").unwrap() };
    first_cell((&[Field::Path(Arc::new(path))], "json"), payload, format)
}

/// Returns a version of a schema whose fields are renamed in each, and a message of it.
fn version(number: usize) -> (Value, String) {
    let field = |name: &str, kind: Value| {
        let aliases = Vec::from_iter((0..number).map(|earlier| format!("{name}{earlier}")));
        json!({ "name": format!("{name}{number}"), "aliases": aliases, "type": ["null", kind], "default": null })
    };
    let inner = json!({ "type": "record", "name": "I", "fields": [field("n", json!("int")), field("none", json!("int"))] });
    let fields = [
        field("delay", json!("int")),
        field("home", inner),
        field("items", json!({ "type": "array", "items": "I" })),
        field("by", json!({ "type": "map", "values": "I" })),
    ];
    let message = r#"{"delay@":200,"home@":{"n@":1},"items@":[{"n@":2}],"by@":{"k":{"n@":3}}}"#;
    (json!({ "type": "record", "name": "R", "fields": fields }), message.replace('@', &number.to_string()))
}

#[test]
fn path_follows_the_aliases_of_the_latest_schema() {
    for (kind, written, read) in
        ["AVRO", "JSON"].into_iter().flat_map(|kind| (0..9).map(move |n| (kind, n / 3, n % 3)))
    {
        let (writer, message) = version(written);
        let (format, payload) = (evolved(kind, &writer, &version(2).0), encode(kind, &writer, &message));
        let named = |text: &str| text.replace('@', &read.to_string());
        for expression in [
            "has(payload.delay@) && payload.delay@ == 200 && payload.?home@.n@.orValue(0) == 1",
            "payload.by@.k.n@ == 3 && has(payload.home@) && !has(payload.home@.none@)",
            "payload.items@.exists(i, i.n@ == 2 && has(i.n@) && !has(i.none@) && 'n@' in i)",
            "payload.items@[0].n@ == 2 && payload.by@.all(k, payload.by@[k].?n@.orValue(0) == 3)",
            "payload.delay@ == 200 && payload.delay2 != 7 && cel.bind(h, payload.home@, h.n@ == 1)",
        ] {
            // The others decode the payload whole.
            let forms = ["", "size(payload) > 0 && ", "'delay@' in payload && "]
                .map(|it| named(&format!("{it}{expression}")));
            assert_true(&format, &payload, &forms.each_ref().map(String::as_str));
            assert!(compile(&forms[0]).unwrap().warnings(&format).is_empty(), "{}", forms[0]);
        }
        for (path, expected) in [("delay@", Some("200")), ("by@.k.n@", Some("3")), ("home@.none@", None)] {
            let (path, expected) = (named(path), Ok(expected.map(str::to_owned)));
            assert_eq!(required(&path, Some(&payload), Some(&format)), expected, "{path} of {message}");
            let whole = [Field::Path(PayloadPath::new(&path, "json").unwrap().into()), Field::DecodedPayload];
            assert_eq!(first_cell((&whole, "json"), Some(&payload), Some(&format)), expected, "{path}");
        }
    }
}

#[test]
fn whole_value_gains_no_alias() {
    let (latest, message) = version(2);
    for (kind, home, size) in [("AVRO", r#"{"n2":1,"none2":null}"#, 2), ("JSON", r#"{"n2":1}"#, 1)] {
        let (format, payload) = (format(kind, &latest), encode(kind, &latest, &message));
        assert_eq!(declared("home0", "json", &payload, Some(&format)), Ok(Some(home.to_owned())));
        let expression = format!(
            "size(payload) == 4 && payload.all(name, name.endsWith('2')) && size(payload.home0) == {size} && \
             payload.home0 == {home} && payload.home0.none1 == null"
        );
        assert_true(&format, &payload, &[&expression]);
    }
}

#[test]
fn field_takes_precedence_over_an_alias_and_a_new_field_has_its_default() {
    let field = |name, alias| json!({ "name": name, "aliases": [alias], "type": "int", "default": 9 });
    let of = |fields: &[Value]| json!({ "type": "record", "name": "R", "fields": fields });
    let (swapped, renamed) = (of(&[field("a", "b"), field("b", "a")]), of(&[field("a", "b")]));
    let (both, other) = (record(&[("a", json!("int")), ("b", json!("int"))]), record(&[("c", json!("int"))]));
    let (split, only_b) = (of(&[field("a", "b"), field("b", "c")]), record(&[("b", json!("int"))]));
    for (writer, latest, message, expected) in [
        (&only_b, &renamed, r#"{"b":2}"#, "payload.a == 2 && payload.b == 2"),
        (&only_b, &split, r#"{"b":2}"#, "payload.a == 9 && payload.b == 2"),
        (&swapped, &swapped, r#"{"a":1,"b":2}"#, "payload.a == 1 && payload.b == 2"),
        (&both, &renamed, r#"{"a":1,"b":2}"#, "payload.a == 1 && payload.b == 2"),
        (&other, &renamed, r#"{"c":1}"#, "payload.a == 9 && payload.b == 9"),
        // Only the latest schema's aliases count.
        (&renamed, &other, r#"{"a":1}"#, "payload.a == 1 && !has(payload.b)"),
    ] {
        for kind in ["AVRO", "JSON"] {
            let whole = format!("size(payload) > 0 && {expected}");
            assert_true(&evolved(kind, writer, latest), &encode(kind, writer, message), &[expected, &whole]);
        }
    }
    for message in [r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#] {
        assert_true(
            &format("JSON", &renamed),
            message.as_bytes(),
            &["payload.b == 2", "size(payload) + payload.b == 4"],
        );
    }
}

#[test]
fn required_path_fails_only_if_the_payload_and_both_schemas_lack_it() {
    let inner =
        |name, field| json!({ "type": "record", "name": name, "fields": [{ "name": field, "type": "int" }] });
    let shared = [
        ("unset", json!(["null", inner("A", "a")])),
        ("either", json!([inner("B", "b"), inner("C", "c")])),
        ("labels", json!({ "type": "map", "values": "A" })),
    ];
    let [writer, latest] =
        ["old", "new"].map(|name| record(&[&shared[..], &[(name, json!(["null", "int"]))]].concat()));
    for kind in ["AVRO", "JSON"] {
        let format = evolved(kind, &writer, &latest);
        let payload = encode(kind, &writer, r#"{"either":{"b":1},"labels":{}}"#);
        for path in ["old", "new", "unset", "unset.a", "either.c", "labels.any", "labels.any.a"] {
            assert_eq!(required(path, Some(&payload), Some(&format)), Ok(None), "{path} in {kind}");
        }
        for path in ["gone", "gone.a", "unset.gone", "either.gone", "labels.any.gone"] {
            let reason = format!("payload.{path} is in neither the message nor its schemas");
            assert_fails(required(path, Some(&payload), Some(&format)).map(|_| true), &reason);
            assert_eq!(declared(path, "json", &payload, Some(&format)), Ok(None), "{path} in {kind}");
            assert_eq!(required(path, None, Some(&format)), Ok(None), "{path} of a tombstone");
        }
    }
    let object = json!({ "type": "record", "name": "Object", "namespace": "java.lang", "fields": [] });
    let (json, protobuf) = (format("JSON", &record(&[("any", object)])), protobuf_format());
    for (path, payload, format, expected) in [
        ("more", r#"{"more":1}"#, Some(&json), Ok(Some("1"))),
        ("more", r#"{"more":null}"#, Some(&json), Ok(None)),
        ("any.thing", "{}", Some(&json), Ok(None)),
        ("more", "{}", Some(&json), Err(())),
        ("more", "{}", None, Ok(None)),
        ("c", "", Some(&protobuf), Ok(None)),
        ("c.n", "", Some(&protobuf), Ok(Some("0"))),
        ("c.gone", "", Some(&protobuf), Err(())),
        ("gone", "", Some(&protobuf), Err(())),
    ] {
        let found = required(path, Some(payload.as_bytes()), format).map_err(drop);
        assert_eq!(found, expected.map(|it| it.map(str::to_owned)), "{path} in {payload}");
    }
}

/// The units of Avro's timestamps, in nanoseconds.
const UNITS: [(&str, i64); 3] =
    [("timestamp-millis", 1_000_000), ("timestamp-micros", 1_000), ("timestamp-nanos", 1)];

#[test]
fn time_is_a_number_in_the_unit_of_the_latest_schema() {
    let of = |name| record(&[("at", json!(["null", logical("long", name)]))]);
    let mut state = 1_u64;
    for round in 0..72 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let ((own, own_unit), (name, unit)) = (UNITS[round % 3], UNITS[round / 3 % 3]);
        let count = (state.cast_signed() >> 2) / own_unit;
        let nanos = count * own_unit;
        // Jackson writes the seconds, rounded down, and the nanoseconds after them.
        let seconds = format!("{}.{:09}", nanos.div_euclid(1_000_000_000), nanos.rem_euclid(1_000_000_000));
        let time = chrono::DateTime::from_timestamp_nanos(nanos).to_rfc3339();
        for (kind, written, has_unit) in [
            ("AVRO", count.to_string(), own == name),
            ("JSON", count.to_string(), own == name),
            ("JSON", seconds, false),
        ] {
            let (format, case) =
                (evolved(kind, &of(own), &of(name)), format!("{written} of {own} as {name} in {kind}"));
            let payload = encode(kind, &of(own), &format!(r#"{{"at":{written}}}"#));
            let read = |kind| declared("at", kind, &payload, Some(&format));
            assert_eq!(read("i64"), Ok(Some(nanos.div_euclid(unit).to_string())), "{case}");
            match read("f64") {
                Ok(number) => assert!(has_unit && number == Some(format!("{:?}", count as f64)), "{case}"),
                Err(()) => assert!(!has_unit || count.abs() > 1 << 53, "{case}"),
            }
            assert_eq!(read("text"), read("json"), "{case}");
            let text = read("text").unwrap().unwrap();
            assert_true(
                &format,
                &payload,
                &[&format!("payload.at == {text} && payload.at == timestamp({time:?})")],
            );
        }
    }
}

/// Each value is read from a message of the latest schema, and from one before its field was renamed.
#[test]
fn logical_type_has_the_value_that_an_expression_reads() {
    const ID: &str = r#""3f2b8c1e-7a54-4d09-9b6e-0c1d2e3f4a5b""#;
    const NOON: &str = r#""2025-06-01T12:00:00Z""#;
    let decimal =
        |scale| json!({ "type": "bytes", "logicalType": "decimal", "precision": 30, "scale": scale });
    let class = |base, name| json!({ "type": base, "java-class": name });
    let packed = json!({ "type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid" });
    let (local, long) = (logical("long", "local-timestamp-micros"), "1834567890123456789");
    // The format, the type, the sample, and the value as text, as an integer and as a float.
    for (kind, declaration, sample, expected) in [
        ("AVRO", packed, ID, [Some(ID), None, None]),
        ("AVRO", logical("string", "uuid"), ID, [Some(ID), None, None]),
        ("AVRO", logical("int", "date"), "20240", [Some(r#""2025-06-01""#), Some("20240"), Some("20240.0")]),
        ("AVRO", logical("int", "time-millis"), "1500", [Some(r#""1.5s""#), Some("1500"), Some("1500.0")]),
        ("AVRO", local.clone(), NOON, [Some(NOON), Some("1748779200000000"), Some("1748779200000000.0")]),
        ("AVRO", logical("long", "timestamp-millis"), long, [None, Some(long), None]),
        ("AVRO", decimal(2), "19.99", [None, None, Some("19.99")]),
        ("AVRO", decimal(2), "20", [None, Some("20"), Some("20.0")]),
        ("AVRO", decimal(0), long, [None, Some(long), None]),
        ("AVRO", logical("bytes", "big-decimal"), "-0.5", [None, None, Some("-0.5")]),
        ("AVRO", class("string", "java.math.BigDecimal"), r#""7""#, [Some(r#""7""#), Some("7"), Some("7.0")]),
        ("JSON", decimal(2), "19.99", [None, None, Some("19.99")]),
        (
            "JSON",
            logical("int", "date"),
            "[2025,6,1]",
            [Some(r#""2025-06-01""#), Some("20240"), Some("20240.0")],
        ),
        ("JSON", local, "[2025,6,1,12,0]", [Some(NOON), Some("1748779200000000"), None]),
        ("JSON", logical("long", "time-micros"), "[0,1]", [Some(r#""60s""#), Some("60000000"), None]),
        (
            "JSON",
            class("string", "java.time.Instant"),
            "1748779200.000000000",
            [Some(NOON), Some("1748779200000"), None],
        ),
        (
            "JSON",
            class("string", "java.time.Duration"),
            "1.500000000",
            [Some(r#""1.5s""#), Some("1500"), None],
        ),
    ] {
        let latest = json!({ "type": "record", "name": "R", "fields": [{ "name": "new", "aliases": ["old"], "type": declaration }] });
        for (name, writer) in [("old", &record(&[("old", declaration.clone())])), ("new", &latest)] {
            let (format, case) =
                (evolved(kind, writer, &latest), format!("{name} {sample} as {declaration} in {kind}"));
            let payload = encode(kind, writer, &format!(r#"{{"{name}":{sample}}}"#));
            let read = |kind| declared("old", kind, &payload, Some(&format)).ok().flatten();
            let [text, integer, float] = ["text", "i64", "f64"].map(read);
            assert_eq!([&text, &integer, &float].map(Option::as_deref), expected, "{case}");
            let json = read("json").unwrap();
            assert_eq!(text, json.starts_with('"').then(|| json.clone()), "{case}");
            // An integer without a float is exact, or has been converted from another unit.
            let integer = integer.filter(|_| float.is_some() || text.is_none());
            // In an expression, Jackson's list is a time only beside another.
            let (value, numbers) = match sample.starts_with('[') {
                true if json.ends_with("s\"") => ("duration(payload.old)", [None, None]),
                true => ("timestamp(payload.old)", [None, None]),
                false => ("payload.old", [integer, float]),
            };
            for literal in numbers.into_iter().flatten().chain([json]) {
                let mut filter = compile(&format!("{value} == {literal}")).unwrap();
                assert_eq!(run(&mut filter, &payload, Some(&format)), Ok(true), "{literal} for {case}");
            }
        }
    }
}

#[test]
fn symbol_that_the_latest_schema_lacks_is_its_default_as_text_and_as_json() {
    let of = |symbols: &[&str]| {
        record(&[("e", json!({ "type": "enum", "name": "E", "symbols": symbols, "default": "A" }))])
    };
    let format = evolved("AVRO", &of(&["A", "B"]), &of(&["A"]));
    for kind in ["text", "json"] {
        assert_eq!(declared("e", kind, b"\x02", Some(&format)), Ok(Some(r#""A""#.to_owned())));
    }
}
