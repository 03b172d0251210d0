use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::FileDescriptorSet;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage as _, Value as Proto};
use serde_json::{Value as Json, json};

use super::{assert_fails, format, raw, schema, selected, whole};
use crate::SchemaKind;
use crate::decode::protobuf::descriptors::root;
use crate::decode::{Budget, Format, FormatSpec, PayloadSettings, Selection, Value, check_descriptor_set};

const ORDER: &str = r#"
    syntax = "proto3";
    package shop;
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    enum Status { NEW = 0; PAID = 1; }
    message Item { string sku = 1; int32 count = 2; }
    message Order {
        int32 i32 = 1; sint32 s32 = 2; sint64 s64 = 3; uint64 u64 = 4; sfixed32 f32 = 5; fixed64 f64 = 6;
        bool flag = 7; string note = 8; repeated sint32 codes = 9; optional int64 limit = 10;
        oneof payment { string card = 11; Item voucher = 12; }
        Item first = 13; Status status = 14; float ratio = 15; repeated Item items = 16; map<string, int32> stock = 17;
        google.protobuf.Timestamp at = 18; google.protobuf.Int32Value rank = 19; google.protobuf.Struct extra = 20;
        Order parent = 21; bytes raw = 22;
    }"#;

const TEXT: &str = r#"
    i32: -1 s32: -2 s64: -3 u64: 18446744073709551615 f32: -5 f64: 6 flag: true note: "é" codes: [1, -1] limit: 0
    voucher { sku: "v" } first { count: 2 } status: PAID ratio: 0.1 items: [{ sku: "a" }, {}] stock { key: "k" }
    at { seconds: 1748779200 nanos: 5000 } rank {} extra { fields { key: "a" value { list_value { values: [
    { null_value: NULL_VALUE }, { number_value: 0 }] } } } } raw: "a""#;

/// Returns a descriptor set without its imports.
pub(super) fn descriptor_set(source: &str) -> Vec<u8> {
    FileDescriptorSet { file: vec![protox_parse::parse("order.proto", source).unwrap()] }.encode_to_vec()
}

pub(super) fn native(set: &[u8]) -> Option<Arc<crate::Schema>> {
    let definition =
        json!({ "fileDescriptorSet": BASE64_STANDARD.encode(set), "rootMessageTypeName": "shop.Order" });
    schema(SchemaKind::ProtobufNative, definition.to_string(), &[])
}

fn sample() -> (Format, MessageDescriptor, Vec<u8>) {
    let set = descriptor_set(ORDER);
    let order = root(&set, "shop.Order").unwrap();
    let payload = DynamicMessage::parse_text_format(order.clone(), TEXT).unwrap().encode_to_vec();
    (format(native(&set), None), order, payload)
}

fn parsed(json: Result<String, String>) -> Json {
    json.unwrap().parse().unwrap()
}

#[test]
fn each_type_is_decoded_and_unset_fields_have_defaults() {
    let (format, _, payload) = sample();
    let expected = json!({
        "i32": -1, "s32": -2, "s64": -3, "u64": u64::MAX, "f32": -5, "f64": 6, "flag": true, "note": "é",
        "codes": [1, -1], "limit": 0, "card": null, "voucher": { "sku": "v", "count": 0 },
        "first": { "sku": "", "count": 2 }, "status": "PAID", "ratio": 0.1,
        "items": [{ "sku": "a", "count": 0 }, { "sku": "", "count": 0 }], "stock": { "k": 0 },
        "at": "2025-06-01T12:00:00.000005Z", "rank": 0, "extra": { "a": [null, 0.0] }, "parent": null, "raw": "YQ==",
    });
    assert_eq!(parsed(whole(&format, &payload)), expected);
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(parsed(selected(&format, &payload, name).map(Option::unwrap)), *value, "{name}");
    }
    let empty = parsed(whole(&format, b""));
    assert_eq!(
        ["i32", "status", "codes", "limit"].map(|name| &empty[name]),
        [&json!(0), &json!("NEW"), &json!([]), &Json::Null]
    );
}

#[test]
fn only_the_items_of_a_list_are_narrowed() {
    let (format, _, payload) = sample();
    let narrowed = |name: &str| {
        let mut selection = Selection::default();
        *selection.add(&[name.to_owned()]) =
            Selection::Items(Box::new(Selection::Members(vec!["sku".to_owned()])));
        let decoded = format.payload(&raw(&payload), &selection, &mut Budget::default());
        let Ok(Value::Selected(fields)) = decoded else { panic!("{decoded:?}") };
        fields[0].as_ref().map(Value::to_string)
    };
    assert_eq!(narrowed("items").unwrap(), r#"[{"sku":"a"},{"sku":""}]"#);
    for name in ["first", "codes", "stock", "extra", "at"] {
        assert_eq!(narrowed(name), selected(&format, &payload, name).unwrap(), "{name}");
    }
}

#[test]
fn repeated_occurrences_are_merged() {
    let (format, ..) = sample();
    let payload = b"\x08\x01\x08\x02\x6a\x03\x0a\x01a\x6a\x02\x10\x07\x62\x02\x10\x01\x5a\x00\x62\x03\x0a\x01v\x48\x02\x4a\x01\x04";
    let merged = parsed(whole(&format, payload));
    let expected =
        [json!(2), json!({ "sku": "a", "count": 7 }), json!({ "sku": "v", "count": 0 }), json!([1, 2])];
    assert_eq!(["i32", "first", "voucher", "codes"].map(|name| merged[name].clone()), expected);
}

#[test]
fn the_latest_schema_adds_fields_and_names() {
    let version = |fields| {
        native(&descriptor_set(&format!("syntax = 'proto3'; package shop; message Order {{ {fields} }}")))
    };
    let format =
        format(version("int32 amt = 1; int32 gone = 2;"), version("int32 amount = 1; string region = 3;"));
    assert_eq!(
        parsed(whole(&format, b"\x08\x05\x10\x01")),
        json!({ "amt": 5, "amount": 5, "gone": 1, "region": "" })
    );
}

#[test]
fn a_descriptor_set_covers_payloads_without_field_numbers() {
    let source = "package shop; message Order { optional int32 n = 1 [default = 7]; optional group G = 2 { optional int32 m = 3; } }";
    let settings = |name: &str| PayloadSettings {
        protobuf: Some((descriptor_set(source), name.to_owned())),
        byte_order: None,
    };
    assert_fails(check_descriptor_set(&descriptor_set(source), "Order"), "its types include shop.Order");
    for writer in [None, schema(SchemaKind::Protobuf, "{}", &[])] {
        let format = Format::new(FormatSpec {
            writer,
            latest: None,
            has_moved_fields: false,
            settings: Some(Arc::new(settings("shop.Order"))),
        });
        assert_eq!(whole(&format, b"\x13\x18\x01\x14\x23\x24").unwrap(), r#"{"g":{"m":1},"n":null}"#);
    }
    assert_fails(whole(&format(schema(SchemaKind::Protobuf, "{}", &[]), None), b""), "set descriptor-set");
}

#[test]
fn malformed_and_oversized_data_fails() {
    let (format, ..) = sample();
    let nested = (0..200).fold(Vec::new(), |inner: Vec<u8>, _| {
        [&[0xaa, 0x01, inner.len() as u8 | 0x80, (inner.len() >> 7) as u8][..], &inner].concat()
    });
    for (payload, reason) in [
        (&b"\x42\x7fSecret"[..], "past the end"),
        (b"\x00\x00", "field number is out of range"),
        (b"\x0f", "invalid wire type"),
        (b"\x0a\x00", "field 1 does not have the type"),
        (b"\x42\x01\xff", "not valid UTF-8"),
        (br#"{"Secret": 1}"#, "as Protobuf"),
        (&nested, "deeper than 128"),
        (&b"\x82\x01\x00".repeat(400_000), "more than 250000 steps"),
        (&b"\xfb\x01".repeat(400_000), "past the end"),
    ] {
        assert_fails(whole(&format, payload), reason);
    }
    assert_eq!(selected(&format, &b"\x82\x01\x00".repeat(400_000), "i32").unwrap().unwrap(), "0");
}

/// Returns the JSON of the fields whose notation needs no conversion.
fn plain_json(value: &Proto) -> Json {
    match value {
        Proto::Bool(flag) => json!(flag),
        Proto::I32(number) => json!(number),
        Proto::I64(number) => json!(number),
        Proto::U64(number) => json!(number),
        Proto::String(text) => json!(text),
        Proto::List(items) => items.iter().map(plain_json).collect(),
        Proto::Message(message) => {
            let fields = message.descriptor().fields().collect::<Vec<_>>();
            fields.iter().map(|field| (field.name(), plain_json(&message.get_field(field)))).collect()
        }
        other => unreachable!("{other}"),
    }
}

#[test]
fn fuzz_protobuf_agrees_with_prost() {
    let (format, order, payload) = sample();
    weir_fuzz::fuzz(&[payload], |input, _| {
        let decoded = whole(&format, input);
        let Ok(expected) = DynamicMessage::decode(order.clone(), input) else { return };
        // prost overlooks some wrong wire types, and then writes the message correctly.
        let rewritten = expected.encode_to_vec();
        let input = if decoded.is_ok() { input } else { &rewritten };
        let decoded = parsed(whole(&format, input));
        for field in order.fields().filter(|field| field.number() <= 13 || field.name() == "items") {
            let is_null = field.supports_presence() && !expected.has_field(&field);
            let expected = if is_null { Json::Null } else { plain_json(&expected.get_field(&field)) };
            assert_eq!(decoded[field.name()], expected, "{}", field.name());
            assert_eq!(parsed(selected(&format, input, field.name()).map(Option::unwrap)), expected);
        }
    });
}

#[test]
fn fuzz_descriptor_sets() {
    let (own, _, payload) = sample();
    weir_fuzz::fuzz(&[descriptor_set(ORDER)], |set, _| {
        let format = format(own.spec().writer.clone(), native(set));
        if let Ok(json) = whole(&format, &payload) {
            serde_json::from_str::<serde::de::IgnoredAny>(&json).unwrap();
        }
        drop(format.shapes());
    });
}

#[test]
fn a_closed_enum_ignores_unknown_numbers_and_renamed_fields_are_paid_for() {
    let version = |symbol: &str, field: &str| {
        native(&descriptor_set(&format!(
            "syntax = 'proto2'; package shop; enum S {{ NONE = 0; {symbol} = 1; }}
            message Order {{ optional Order {field} = 1; optional S s = 2; repeated S all = 3 [packed = true]; }}"
        )))
    };
    let format = format(version("PAID", "next"), version("SETTLED", "child"));
    let decoded = parsed(whole(&format, b"\x10\x07\x1a\x03\x01\x07\x00"));
    assert_eq!([&decoded["s"], &decoded["all"]], [&Json::Null, &json!(["SETTLED", "NONE"])]);

    let mut nested = b"\x78\x00".repeat(10_000);
    for _ in 0..12 {
        let mut outer = vec![0x0a];
        prost_reflect::prost::encode_length_delimiter(nested.len(), &mut outer).unwrap();
        nested = [outer, nested].concat();
    }
    assert_fails(whole(&format, &nested), "steps");
}

#[test]
fn edition_is_named_as_the_cause() {
    let mut file = protox_parse::parse("order.proto", "message Order {}").unwrap();
    file.syntax = Some("editions".to_owned());
    let format = format(native(&FileDescriptorSet { file: vec![file] }.encode_to_vec()), None);
    assert_fails(whole(&format, b"\x08\x01"), r#"order.proto has the syntax "editions""#);
}
