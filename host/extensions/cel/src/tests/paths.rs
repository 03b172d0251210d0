//! A declared path and the same path in an expression agree, in each format.

use std::sync::mpsc::{Sender, channel};

use serde_json::{Value, json};
use weir_schema::decode::Format;
use weir_types::message::{Decoding, PayloadPath};
use weir_types::{CallFailure, Cell, Field, MessageFilter, Messages, Verdict};

use super::schemas::{avro_long, logical, record};
use super::{batch, compile, format, run};
use crate::check_paths;

/// Sends the cell of its only column, as a literal of CEL.
struct Spy(&'static str, Sender<Option<String>>);

impl MessageFilter for Spy {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        _: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let literal = match (self.0, messages.cell(0, 0)) {
            ("text", Cell::Text(text)) => Some(json!(text).to_string()),
            ("json", Cell::Text(text)) => Some(text.to_owned()),
            ("i64", Cell::Number(number)) => Some(number.to_string()),
            ("f64", Cell::Number(bits)) => Some(format!("{:?}", f64::from_bits(bits.cast_unsigned()))),
            ("bool", Cell::Number(flag)) => Some((flag != 0).to_string()),
            (_, cell) => (cell != Cell::Missing).then(|| panic!("{cell:?}")),
        };
        self.1.send(literal).unwrap();
        verdicts.push(Verdict::Accept);
        Ok(())
    }
}

/// Returns the cell of the first field, or the reason for which the message fails.
pub(super) fn first_cell(
    (fields, kind): (&[Field], &'static str),
    payload: Option<&[u8]>,
    format: Option<&Format>,
) -> Result<Option<String>, String> {
    let ((sender, receiver), (report, reasons)) = (channel(), channel());
    let mut filter = Decoding::around(Box::new(Spy(kind, sender)), &fields.into(), move |reason| {
        assert!(!reason.to_string().contains("Secret"));
        report.send(reason.to_string()).unwrap();
    });
    let mut messages = batch(&compile("payload == 1").unwrap(), payload.unwrap_or_default(), format, 1);
    messages.encodings_mut(0)[0].is_null = payload.is_none();
    let mut verdicts = Vec::new();
    filter.evaluate(&messages, &[0], &mut verdicts).unwrap();
    let read = receiver.try_recv();
    if let (Ok(Some(literal)), [(_, shown), ..]) = (&read, &messages.path_values(0, fields)[..]) {
        // JSON has a string for a float that is not finite.
        let is_same = shown == literal
            || shown.trim_matches('"').parse::<f64>().is_ok_and(|it| format!("{it:?}") == *literal);
        assert!(is_same || shown.ends_with('…'), "an explanation shows {shown} for {literal}");
    }
    read.map_err(|_uncalled| {
        assert_eq!(verdicts, [Verdict::Failed]);
        reasons.try_recv().unwrap()
    })
}

/// Fails if the message does.
pub(super) fn declared(
    path: &str,
    kind: &'static str,
    payload: &[u8],
    format: Option<&Format>,
) -> Result<Option<String>, ()> {
    let fields = [Field::Path(PayloadPath::new(path, kind).unwrap().into())];
    first_cell((&fields, kind), Some(payload), format).map_err(drop)
}

#[test]
fn explanation_shows_why_a_path_has_no_value() {
    for (path, kind, payload, expected) in [
        ("a", "i64", r#"{"a": "7"}"#, r#""7""#),
        ("a", "text", r#"{"a": null}"#, "null"),
        ("a", "text", "{}", "(missing)"),
        ("a.b", "bool", r#"{"a": 1}"#, "(not in an object)"),
        ("a", "json", "{", "(cannot be decoded)"),
    ] {
        let fields = [Field::Path(PayloadPath::new(path, kind).unwrap().into())];
        let messages = batch(&compile("payload == 1").unwrap(), payload.as_bytes(), None, 1);
        assert_eq!(messages.path_values(0, &fields), [(format!("payload.{path}"), expected.to_owned())]);
    }
}

fn avro_text(text: &str) -> Vec<u8> {
    [avro_long(text.len() as i64), text.into()].concat()
}

/// Protobuf's encoding of a number, or of bytes.
fn field(number: u8, value: Result<u64, &[u8]>) -> Vec<u8> {
    let varint = |number: u64| avro_long((number >> 1).cast_signed() ^ -(number & 1).cast_signed());
    match value {
        Ok(value) => [vec![number << 3], varint(value)].concat(),
        Err(bytes) => [vec![number << 3 | 2], varint(bytes.len() as u64), bytes.into()].concat(),
    }
}

pub(super) fn protobuf_format() -> Format {
    use base64::Engine as _;
    let text = |number, text: &str| field(number, Err(text.as_bytes()));
    let member = |name, number, label, kind, of: &str| {
        let of = if of.is_empty() { Vec::new() } else { text(6, of) };
        field(
            2,
            Err(&[text(1, name), field(3, Ok(number)), field(4, Ok(label)), field(5, Ok(kind)), of].concat()),
        )
    };
    let inner = [text(1, "Inner"), member("n", 1, 1, 3, ""), member("s", 2, 1, 9, "")].concat();
    let members = [
        ("n", 1, 1, 3, ""),
        ("s", 2, 1, 9, ""),
        ("b", 3, 1, 8, ""),
        ("e", 4, 1, 14, ".E"),
        ("c", 5, 1, 11, ".Inner"),
        ("l", 6, 3, 9, ""),
    ];
    let outer = [text(1, "R"), members.map(|(a, b, c, d, e)| member(a, b, c, d, e)).concat()].concat();
    let symbols = [("A", 0), ("B", 1)]
        .map(|(name, number)| field(2, Err(&[text(1, name), field(2, Ok(number))].concat())));
    let file = [
        text(1, "r.proto"),
        field(4, Err(&inner)),
        field(4, Err(&outer)),
        field(5, Err(&[text(1, "E"), symbols.concat()].concat())),
        text(12, "proto3"),
    ];
    let set = base64::prelude::BASE64_STANDARD.encode(field(1, Err(&file.concat())));
    format("PROTOBUF_NATIVE", &json!({ "fileDescriptorSet": set, "rootMessageTypeName": "R" }))
}

fn avro_format() -> Format {
    let inner = json!({ "type": "record", "name": "Inner", "fields": [{ "name": "n", "type": "long" }, { "name": "s", "type": "string" }] });
    let fields = [
        ("n", json!("long")),
        ("s", json!("string")),
        ("b", json!("boolean")),
        ("e", json!({ "type": "enum", "name": "E", "symbols": ["A", "B"] })),
        ("c", json!(["null", inner])),
        ("l", json!({ "type": "array", "items": "string" })),
        ("t", logical("long", "timestamp-micros")),
        ("d", json!("double")),
    ];
    format("AVRO", &record(&fields))
}

#[test]
fn declared_path_has_the_value_that_an_expression_reads() {
    let (avro, protobuf, mut state) = (avro_format(), protobuf_format(), 1_u64);
    let mut pick = |count: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % count
    };
    for _ in 0..12 {
        let (n, s) = ([0, 7, -1, 1 << 40][pick(4)], ["", "Secret", "Zürich \"東京\""][pick(3)]);
        let (b, e, has_inner, d) = (pick(2) == 1, pick(2), pick(3) > 0, [0.0, 10.0, -2.5, 1e300][pick(4)]);
        let inner = if has_inner {
            json!({ "n": n, "s": s })
        } else {
            [Value::Null, json!([1]), json!("Secret")][pick(3)].clone()
        };
        let json =
            json!({ "n": n, "s": s, "b": b, "e": (["A", "B"][e]), "c": inner, "l": [s], "d": d }).to_string();
        let inner =
            if has_inner { [avro_long(1), avro_long(n), avro_text(s)].concat() } else { avro_long(0) };
        let list = [avro_long(1), avro_text(s), avro_long(0)].concat();
        let rest = [avro_long(1_735_689_540_000_500), f64::to_le_bytes(d).into()].concat();
        let binary =
            [avro_long(n), avro_text(s), vec![b.into()], avro_long(e as i64), inner, list, rest].concat();
        // A proto3 writer leaves out the defaults.
        let number = |number, value: u64| if value == 0 { Vec::new() } else { field(number, Ok(value)) };
        let scalars = [
            number(1, n.cast_unsigned()),
            if s.is_empty() { Vec::new() } else { field(2, Err(s.as_bytes())) },
        ]
        .concat();
        let inner = if has_inner { field(5, Err(&scalars)) } else { Vec::new() };
        let wire =
            [scalars, number(3, b.into()), number(4, e as u64), inner, field(6, Err(s.as_bytes()))].concat();
        for (payload, format) in [(json.as_bytes(), None), (&binary, Some(&avro)), (&wire, Some(&protobuf))] {
            for path in ["n", "s", "b", "e", "c.n", "c.s", "l", "t", "d", "none", "none.deeper", "n.deeper"] {
                let holds = |expression: String| run(&mut compile(&expression).unwrap(), payload, format);
                let has = holds(format!("has(payload.{path})"));
                let mut is_read = false;
                for kind in ["text", "i64", "f64", "bool", "json"] {
                    let case = format!("{path} as {kind} in {payload:?} of {json}");
                    match declared(path, kind, payload, format) {
                        Ok(Some(literal)) => {
                            assert_eq!(holds(format!("payload.{path} == {literal}")), Ok(true), "{case}");
                        }
                        Ok(None) => assert_eq!(has, Ok(false), "{case}"),
                        Err(()) => {
                            assert!(kind != "json" || has.is_err(), "{case}");
                            continue;
                        }
                    }
                    is_read |= kind != "json";
                }
                assert_eq!(is_read, has.is_ok() && path != "l", "{path} in {payload:?}");
            }
        }
    }
}

#[test]
fn another_type_fails_the_message_and_gets_a_warning_from_the_schema() {
    for (value, kind) in [
        ("\"7\"", "i64"),
        ("7.5", "i64"),
        ("18446744073709551615", "i64"),
        ("7", "text"),
        ("1", "bool"),
        ("[1]", "f64"),
    ] {
        assert_eq!(
            declared("a", kind, format!(r#"{{"a": {value}}}"#).as_bytes(), None),
            Err(()),
            "{value} as {kind}"
        );
    }
    for (path, kind, warning) in [
        ("c.n", "f64", None),
        ("e", "text", None),
        ("c.s", "i64", Some("payload.c.s is a string in the topic's schema, and is read as an integer")),
        ("c.m", "json", Some("payload.c.m is not in the topic's latest schema")),
    ] {
        let found = check_paths([PayloadPath::new(path, kind).unwrap()].iter(), &avro_format()).warnings;
        assert!(
            found.len() == warning.iter().len()
                && found.iter().zip(warning).all(|(it, text)| it.text().starts_with(text)),
            "{found:?}"
        );
    }
}

#[test]
fn integer_key_of_a_protobuf_map_is_named_by_its_digits() {
    use base64::Engine as _;
    let text = |number, text: &str| field(number, Err(text.as_bytes()));
    let member = |name, number, label, kind, more: Vec<u8>| {
        let parts = [text(1, name), field(3, Ok(number)), field(4, Ok(label)), field(5, Ok(kind)), more];
        field(2, Err(&parts.concat()))
    };
    let is_map_entry = field(7, Err(&field(7, Ok(1))));
    let entry =
        [text(1, "MEntry"), member("key", 1, 1, 5, vec![]), member("value", 2, 1, 9, vec![]), is_map_entry];
    let record = [text(1, "R"), member("m", 1, 3, 11, text(6, ".R.MEntry")), field(3, Err(&entry.concat()))];
    let file = [text(1, "m.proto"), field(4, Err(&record.concat())), text(12, "proto3")];
    let set = base64::prelude::BASE64_STANDARD.encode(field(1, Err(&file.concat())));
    let format = format("PROTOBUF_NATIVE", &json!({ "fileDescriptorSet": set, "rootMessageTypeName": "R" }));
    let payload = field(1, Err(&[field(1, Ok(1)), text(2, "x")].concat()));
    assert_eq!(declared(r#"m["1"]"#, "text", &payload, Some(&format)), Ok(Some(r#""x""#.to_owned())));
    assert_eq!(declared("m.2", "text", &payload, Some(&format)), Ok(None));
    // CEL's keys keep their types.
    for (expression, holds) in [("payload.m[1] == 'x'", true), ("'1' in payload.m", false)] {
        assert_eq!(
            run(&mut compile(expression).unwrap(), &payload, Some(&format)),
            Ok(holds),
            "{expression}"
        );
    }
}

#[test]
fn float_keeps_the_digits_of_an_integer_or_fails() {
    for (number, expected) in [
        ("9007199254740992", Some("9007199254740992.0")),
        ("9007199254740993", None),
        ("-1834567890123456789", None),
        ("18446744073709551615", None),
        ("123456789012345678901234567890", None),
        ("1152921504606846976", Some("1.152921504606847e18")),
        // JavaScript writes that double like this.
        ("1152921504606847000", Some("1.152921504606847e18")),
        ("0.10000000000000000555", Some("0.1")),
        ("1.0000000000000000001e30", Some("1e30")),
    ] {
        let found = declared("a", "f64", format!(r#"{{"a": {number}}}"#).as_bytes(), None);
        assert_eq!(found, expected.map(|it| Some(it.to_owned())).ok_or(()), "{number}");
    }
}

#[test]
fn text_that_is_built_for_paths_counts_towards_the_budget() {
    let payload = json!({ "a": "x".repeat(1 << 20) }).to_string();
    let path = |kind| Field::Path(PayloadPath::new("a", kind).unwrap().into());
    for field in [path("json"), path("text"), Field::DecodedPayload] {
        let read =
            |copies| first_cell((&vec![field.clone(); copies], "json"), Some(payload.as_bytes()), None);
        assert!(read(4).is_ok(), "{field}");
        super::assert_fails(read(256).map(|_| true), "more than 250000 steps");
    }
}

/// The test kits of the SDKs run the same file.
#[test]
fn shared_cases_have_their_results() {
    let cases = include_str!("../../../../../tests/sdk/paths.tsv");
    for line in cases.lines().filter(|line| !line.starts_with('#')) {
        let [path, kind, payload, expected] = Vec::from_iter(line.split('\t')).try_into().unwrap();
        let expected = match (kind, expected.strip_prefix('=')) {
            ("text", Some(text)) => format!("={}", json!(text)),
            ("f64", Some(number)) => format!("={:?}", number.parse::<f64>().unwrap()),
            _ => expected.to_owned(),
        };
        let result =
            match PayloadPath::new(path, kind).map(|_| declared(path, kind, payload.as_bytes(), None)) {
                Ok(Ok(Some(value))) => format!("={value}"),
                Ok(Ok(None)) => "missing".to_owned(),
                Ok(Err(())) => "fail".to_owned(),
                Err(_) => "invalid".to_owned(),
            };
        assert_eq!(result, expected, "{line}");
    }
}
