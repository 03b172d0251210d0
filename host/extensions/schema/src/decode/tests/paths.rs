//! What the paths of rules and allow lists select.

use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message as _;
use serde_json::{Value as Json, json};

use super::protobuf::{descriptor_set, native};
use super::redact::apply;
use super::{assert_fails, format, schema, whole};
use crate::SchemaKind;
use crate::decode::protobuf::descriptors::root;
use crate::decode::{
    Action, Budget, Format, RawMessage, Redaction, Redactor, Selection, Value, has_moved_fields,
};

/// A rule that starts with `+` is an allowed path, and one with `-` a removal. Any other keeps one character.
fn rules(paths: &str, ignores_case: bool) -> Redaction {
    let mut redaction = Redaction::default();
    for path in paths.split(' ') {
        match path.split_at(1) {
            ("+", allowed) => redaction.allow_only(&[allowed.to_owned()], ignores_case).unwrap(),
            ("-", removed) => redaction.add(removed, Action::Remove, ignores_case).unwrap(),
            _ => redaction.add(path, Action::KeepLast(1), ignores_case).unwrap(),
        }
    }
    redaction
}

fn shown(format: &Format, redaction: &Redaction, payload: &[u8]) -> Result<Json, String> {
    Ok(serde_json::from_str(&whole(format, &apply(redaction, format, payload)?)?).unwrap())
}

fn record(fields: &Json) -> String {
    json!({ "type": "record", "name": "R", "fields": fields }).to_string()
}

#[test]
fn json_without_a_schema() {
    let run = |paths, ignores_case, text: &str| {
        shown(&format(None, None), &rules(paths, ignores_case), text.as_bytes())
    };
    for (paths, ignores_case, payload, expected) in [
        (
            "..e",
            false,
            r#"{"e":"ab","x":[{"y":{"e":"cd"}},1],"ee":"ef"}"#,
            r#"{"e":"*b","x":[{"y":{"e":"*d"}},1],"ee":"ef"}"#,
        ),
        ("-..e a.e", false, r#"{"e":1,"a":{"e":"ab"},"b":{"e":{}}}"#, r#"{"a":{"e":"*b"},"b":{}}"#),
        (
            "..a.e",
            false,
            r#"{"a":1,"b":{"a":{"e":"ab"}},"e":"cd"}"#,
            r#"{"a":1,"b":{"a":{"e":"*b"}},"e":"cd"}"#,
        ),
        ("[*].e", false, r#"[{"e":"ab"},{},null]"#, r#"[{"e":"*b"},{},null]"#),
        (
            "a.straße",
            true,
            r#"{"A":{"STRASSE":"ab","straße":"cd"}}"#,
            r#"{"A":{"STRASSE":"*b","straße":"*d"}}"#,
        ),
        (
            "+id +a[*].b",
            false,
            r#"{"x":null,"id":1,"a":[{"c":2,"b":3},4,null],"y":{}}"#,
            r#"{"id":1,"a":[{"b":3},null]}"#,
        ),
        ("+a +b.**", false, r#"{"a":{"new":1},"b":{"new":[1]}}"#, r#"{"b":{"new":[1]}}"#),
        (
            "+b.** ..e",
            false,
            r#"{"e":"ab","b":{"e":"cd"},"users":{"ann":{"e":"ef"}}}"#,
            r#"{"e":"*b","b":{"e":"*d"}}"#,
        ),
        ("+ID", true, r#"{"id":1,"x":2}"#, r#"{"id":1}"#),
        ("+id", false, r#"[{"id":1}]"#, "[]"),
        ("+id", false, r#"{"x":1}"#, "{}"),
    ] {
        assert_eq!(run(paths, ignores_case, payload), Ok(serde_json::from_str(expected).unwrap()), "{paths}");
    }
    assert_fails(run("+id", false, r#""Secret""#), "no fields to allow");
    assert_fails(run("..e", false, r#"{"a":{"e":["Secret"]}}"#), "not a string");
    assert_fails(run("..e", false, &format!("{}{}", "[".repeat(200), "]".repeat(200))), "nesting is deeper");
}

#[test]
fn json_name_in_another_spelling_than_the_rules_never_passes() {
    let fields = json!([{ "name": "cardNumber", "type": ["null", "string"], "default": null }]);
    let format = format(schema(SchemaKind::Json, record(&fields), &[]), None);
    let [camel, snake] = [br#"{"cardNumber":"Secret"}"#.as_slice(), br#"{"card_number":"Secret"}"#];
    for (path, own, other) in [("cardNumber", camel, snake), ("card_number", snake, camel)] {
        assert_eq!(shown(&format, &rules(path, false), own).unwrap()[path], "*****t");
        assert_fails(shown(&format, &rules(path, false), other), "the message spells it");
    }
    for payload in [camel, snake] {
        assert_eq!(shown(&format, &rules("-cardNumber -card_number", false), payload), Ok(json!({})));
    }
}

#[test]
fn other_spelling_never_passes_in_json_that_no_schema_describes() {
    let unrelated = schema(SchemaKind::Json, record(&json!([{ "name": "id", "type": "int" }])), &[]);
    for format in [format(None, None), format(unrelated, None)] {
        let run = |paths, text: &str| shown(&format, &rules(paths, false), text.as_bytes());
        for (paths, payload) in [
            ("-email", r#"{"Email":"Secret"}"#),
            ("-email", r#"{"email":"a","E-Mail":"Secret"}"#),
            ("card_number", r#"{"cardNumber":"Secret"}"#),
            ("customer.email", r#"{"Customer":{"email":"Secret"}}"#),
            ("-état_civil", r#"{"ÉtatCivil":"Secret"}"#),
            ("+a.** a.email", r#"{"a":{"Email":"Secret"}}"#),
        ] {
            assert_fails(run(paths, payload), "the message spells it");
        }
        for (paths, payload, expected) in [
            (
                "-email",
                r#"{"email":"a","emails":1,"a":{"Email":2}}"#,
                json!({ "emails": 1, "a": { "Email": 2 } }),
            ),
            ("-key", r#"{"_key":1,"key":2}"#, json!({ "_key": 1 })),
            (
                "..email",
                r#"{"a":[{"EMAIL":"ab"}],"email":"cd"}"#,
                json!({ "a": [{ "EMAIL": "*b" }], "email": "*d" }),
            ),
            ("-..key", r#"{"a":{"_key":1},"_key":2,"key":3}"#, json!({ "a": {}, "_key": 2 })),
            ("-..name ..Name", r#"{"name":"ab","Name":"cd"}"#, json!({ "Name": "*d" })),
            ("-email -Email", r#"{"Email":"a"}"#, json!({})),
            ("+id email", r#"{"id":1,"Email":"a"}"#, json!({ "id": 1 })),
        ] {
            let redacted = apply(&rules(paths, false), &format, payload.as_bytes()).unwrap();
            assert_eq!(serde_json::from_slice::<Json>(&redacted).unwrap(), expected, "{paths}");
        }
    }
}

#[test]
fn other_spelling_never_passes_as_a_field_or_a_key() {
    let of = |kind, names: &[&str]| {
        let fields = names.iter().map(|name| json!({ "name": name, "type": "string", "default": "" }));
        schema(kind, record(&fields.collect()), &[])
    };
    let map = record(&json!([{ "name": "m", "type": { "type": "map", "values": "string" } }]));
    let proto = |field: &str| {
        format(
            native(&descriptor_set(&format!(
                r#"syntax = "proto3"; package shop; message Order {{ {field} = 1; }}"#
            ))),
            None,
        )
    };
    let (avro, json) = (SchemaKind::Avro, SchemaKind::Json);
    for (format, [other, own], payload) in [
        (format(of(avro, &["E"]), None), ["e", "E"], &b"\x04ab"[..]),
        (format(of(avro, &["E"]), of(avro, &["e"])), ["e", "E"], b"\x04ab"),
        (format(of(json, &["E"]), of(json, &["e"])), ["e", "E"], br#"{"E":"ab"}"#),
        (format(schema(avro, map, &[]), None), ["m.e", "m.E"], b"\x02\x02E\x04ab\0"),
        (proto("string E"), ["e", "E"], b"\x0a\x02ab"),
        (proto("map<string, string> m"), ["m.e", "m.E"], b"\x0a\x07\x0a\x01E\x12\x02ab"),
    ] {
        assert_fails(apply(&rules(other, false), &format, payload), "the message spells it");
        for redaction in [
            rules(own, false),
            rules(other, true),
            rules("..e", false),
            rules(&format!("{other} {own}"), false),
        ] {
            let redacted = apply(&redaction, &format, payload).unwrap();
            assert!(redacted.windows(2).any(|pair| pair == b"*b"), "{own}: {redacted:?}");
        }
    }
    // A record that has both names has two different fields.
    for (kind, payload) in [(avro, &b"\x04ab\x04cd"[..]), (json, br#"{"e":"ab","E":"cd"}"#)] {
        let result = shown(&format(of(kind, &["e", "E"]), None), &rules("e", false), payload);
        assert_eq!(result, Ok(json!({ "e": "*b", "E": "cd" })));
    }
}

#[test]
fn neither_a_default_nor_a_null_is_a_match() {
    let fields = json!([{ "name": "a", "type": ["string", "null"], "default": "x" }]);
    let (redaction, of) = (rules("a", false), |kind, fields: &Json| schema(kind, record(fields), &[]));
    let older = json!([{ "name": "b", "type": "int" }]);
    for (format, payload, expected) in [
        (format(of(SchemaKind::Json, &fields), None), &br#"{"a":"x"}"#[..], true),
        (format(of(SchemaKind::Json, &fields), None), br#"{"a":null}"#, false),
        (format(of(SchemaKind::Json, &fields), None), b"{}", false),
        (format(of(SchemaKind::Avro, &fields), None), b"\0\x02x", true),
        (format(of(SchemaKind::Avro, &fields), None), b"\x02", false),
        (format(of(SchemaKind::Avro, &older), of(SchemaKind::Avro, &fields)), b"\x02", false),
    ] {
        let mut matched = [false];
        Redactor::new(&redaction, &format)
            .unwrap()
            .apply(&format, payload, &str::to_owned, &mut matched)
            .unwrap();
        assert_eq!(matched, [expected], "{payload:?}");
    }
}

#[test]
fn protobuf_paths_are_those_of_the_decoded_value() {
    let set = descriptor_set(
        r#"syntax = "proto3"; package shop;
        import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
        message Order {
            google.protobuf.Struct extra = 1; google.protobuf.StringValue note = 2; map<int32, string> notes = 3;
            google.protobuf.Timestamp at = 4; Order parent = 5; string e = 6;
        }"#,
    );
    let text = r#"
        extra { fields { key: "e" value { string_value: "ab" } } fields { key: "in" value { list_value { values {
            struct_value { fields { key: "e" value { string_value: "cd" } } } } } } } }
        note { value: "ef" } notes { key: -5 value: "gh" } at { seconds: 60 } parent { parent { e: "ij" } }"#;
    let payload =
        DynamicMessage::parse_text_format(root(&set, "shop.Order").unwrap(), text).unwrap().encode_to_vec();
    let format = format(native(&set), None);
    for (paths, pointer, expected) in [
        ("extra.e", "/extra/e", json!("*b")),
        ("extra.fields.e.string_value", "/extra/e", json!("*b")),
        ("-extra.e", "/extra", json!({ "in": [{ "e": "cd" }] })),
        ("extra.in[*].e", "/extra/in/0/e", json!("*d")),
        ("..e", "/extra", json!({ "e": "*b", "in": [{ "e": "*d" }] })),
        ("..e", "/parent/parent/e", json!("*j")),
        ("note", "/note", json!("*f")),
        ("note.value", "/note", json!("*f")),
        ("notes.-5", "/notes/-5", json!("*h")),
        ("+extra.e +extra.in", "/extra", json!({ "e": "ab", "in": null })),
        ("+extra", "/extra", Json::Null),
        ("+at +note", "/at", json!("1970-01-01T00:01:00Z")),
        ("+at +note", "/note", json!("ef")),
        ("+at +note", "/parent", Json::Null),
    ] {
        let result = shown(&format, &rules(paths, false), &payload).unwrap();
        assert_eq!(result.pointer(pointer), Some(&expected), "{paths}: {result}");
    }
    for paths in ["+e", "-extra -note -notes -at -parent"] {
        let redacted = apply(&rules(paths, false), &format, &payload).unwrap();
        assert!(!redacted.is_empty() && whole(&format, &redacted) == whole(&format, b""), "{paths}");
    }
}

#[test]
fn strings_keep_their_character_set() {
    let text = r#"{"e":"éü"}"#;
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
    for (charset, payload) in [
        ("ISO-8859-1", text.chars().map(|it| it as u8).collect()),
        ("UTF-16BE", utf16(u16::to_be_bytes)),
        ("UTF-16", [vec![0xff, 0xfe], utf16(u16::to_le_bytes)].concat()),
    ] {
        let format = format(schema(SchemaKind::String, "", &[("__charset", charset)]), None);
        assert_eq!(shown(&format, &rules("e", false), &payload), Ok(json!({ "e": "*ü" })), "{charset}");
    }
}

#[test]
fn only_appended_fields_leave_unversioned_avro_readable() {
    let [a, b] = ["a", "b"].map(|name| json!({ "name": name, "type": "string" }));
    let nested = |fields| json!({ "name": "n", "type": { "type": "record", "name": "N", "fields": fields } });
    for (earlier, latest, expected) in [
        (json!([a]), json!([a, b]), false),
        (json!([a]), json!([{ "name": "a", "type": "string", "default": "", "doc": "new" }]), false),
        (json!([a]), json!([b, a]), true),
        (json!([a]), json!([b]), true),
        (json!([a, b]), json!([a]), true),
        (json!([a]), json!([{ "name": "a", "type": ["null", "string"] }]), true),
        (json!([nested(json!([a])), b]), json!([nested(json!([a, b])), b]), true),
    ] {
        let [earlier, latest] =
            [earlier, latest].map(|fields| schema(SchemaKind::Avro, record(&fields), &[]).unwrap());
        assert_eq!(has_moved_fields(&earlier, &latest), expected, "{latest:?}");
    }
}

#[test]
fn empty_payload_with_a_key_is_null_unless_it_is_a_value() {
    let avro = schema(SchemaKind::Avro, record(&json!([{ "name": "a", "type": "int" }])), &[]);
    for (writer, is_null) in [(None, true), (avro, true), (schema(SchemaKind::String, "", &[]), false)] {
        let format = format(writer, None);
        let decode = |has_key| {
            let message = RawMessage { payload: Some(b""), has_key, ..RawMessage::default() };
            format.payload(&message, &Selection::Whole, &mut Budget::default())
        };
        assert_eq!((decode(true) == Ok(Value::Null), decode(false).is_err()), (is_null, is_null));
    }
}

#[test]
fn protobuf_rule_covers_a_name_that_moved_to_another_number() {
    let [written, latest] = [1, 2].map(|number| {
        descriptor_set(&format!(
            r#"syntax = "proto3"; package shop; message Order {{ string e = {number}; }}"#
        ))
    });
    let redacted = apply(&rules("e", false), &format(native(&written), native(&latest)), b"\x0a\x02ab");
    assert_eq!(redacted.unwrap(), b"\x0a\x02*b");
}

#[test]
fn json_that_departs_from_its_schema_shows_no_more() {
    let zip = json!({ "type": "record", "name": "A", "fields": [{ "name": "zipCode", "type": "string" }] });
    let fields = json!([
        { "name": "id", "type": "string" },
        { "name": "homeAddress", "type": ["null", zip] },
        { "name": "tags", "type": ["null", { "type": "array", "items": "string" }] },
        { "name": "at", "type": { "type": "long", "logicalType": "timestamp-micros" } },
    ]);
    let format = format(schema(SchemaKind::Json, record(&fields), &[]), None);
    let run = |paths, text: &str| {
        apply(&rules(paths, false), &format, text.as_bytes()).map(|it| String::from_utf8(it).unwrap())
    };
    for (paths, payload, expected) in [
        ("+tags[*]", r#"{"tags":{"email":"ab"}}"#, r#"{"tags":{}}"#),
        ("+id", r#"{"at":"2020-01-01T00:00:00Z","at":5}"#, r#"{"at":null,"at":0}"#),
        ("id", r#"{"_id":"ab","id":"cd"}"#, r#"{"_id":"ab","id":"*d"}"#),
        ("..e -kid..e", r#"{"e":"ab","kid":{"e":"cd"}}"#, r#"{"e":"*b","kid":{}}"#),
    ] {
        assert_eq!(run(paths, payload).as_deref(), Ok(expected), "{paths}");
    }
    assert_fails(run("id", r#"{"_id":"ab"}"#), "add a rule for that spelling");
    assert_eq!(
        run("..zipCode", r#"{"home_address":{"zip_code":"ab"}}"#).unwrap(),
        r#"{"home_address":{"zip_code":"*b"}}"#
    );
    assert_eq!(run("..e", r#"{"n":{7:{"e":"ab"},-1:2}}"#).unwrap(), r#"{"n":{7:{"e":"*b"},-1:2}}"#);
}
