//! Redaction, against `serde_json`, `apache-avro` and `prost-reflect` as independent encoders and decoders.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde_json::{Value as Json, json};

use super::protobuf::{descriptor_set, native};
use super::{assert_fails, format, schema, whole};
use crate::SchemaKind;
use crate::decode::protobuf::descriptors::root;
use crate::decode::{Action, Format, Redaction, Redactor};

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"},
    {"name": "note", "type": ["null", "string"], "default": null},
    {"name": "customer", "default": null, "type": ["null", {"type": "record", "name": "Customer", "fields": [
        {"name": "email", "type": "string"}, {"name": "age", "type": ["null", "int"], "default": null}]}]},
    {"name": "cards", "type": {"type": "array", "items": {"type": "record", "name": "Card", "fields": [
        {"name": "number", "type": ["null", "string"], "default": null}, {"name": "valid", "type": "boolean"}]}}},
    {"name": "labels", "type": {"type": "map", "values": "string"}},
    {"name": "codes", "type": {"type": "array", "items": "long"}}]}"#;

const PROTOBUF: &str = r#"
    syntax = "proto2";
    package shop;
    message Customer { required string email = 2; optional int32 age = 1; }
    message Card { optional string number = 1; optional bool valid = 2; }
    message Order {
        optional int64 id = 1; optional string note = 200; optional Customer customer = 3; repeated Card cards = 4;
        map<string, string> labels = 5; repeated sint64 codes = 6 [packed = true];
    }"#;

/// A path as a user writes it, its steps, and an action.
type Rule = (&'static str, &'static [&'static str], Action);

fn hash(text: &str) -> String {
    format!("#{}", text.len())
}

pub(super) fn apply(redaction: &Redaction, format: &Format, payload: &[u8]) -> Result<Vec<u8>, String> {
    let mut matched = vec![false; redaction.paths().len()];
    let redacted =
        Redactor::new(redaction, format).and_then(|it| it.apply(format, payload, &hash, &mut matched));
    redacted.map(|it| it.unwrap_or_else(|| payload.to_vec())).map_err(|it| it.to_string())
}

pub(super) fn redact(format: &Format, rules: &[(&str, Action)], payload: &[u8]) -> Result<Vec<u8>, String> {
    let mut redaction = Redaction::default();
    rules.iter().try_for_each(|(path, action)| redaction.add(path, action.clone(), false))?;
    apply(&redaction, format, payload)
}

/// Redacts a decoded value. Returns whether it remains.
fn model(value: &mut Json, steps: &[&str], action: &Action) -> bool {
    match (steps, &mut *value, action) {
        ([], _, Action::Remove) => return false,
        (_, Json::Null, _) => {}
        ([], _, Action::Replace(new)) => *value = new.clone(),
        ([], Json::String(text), Action::Hash) if !text.is_empty() => *text = hash(text),
        ([], Json::String(text), Action::KeepLast(count)) => {
            let mut chars = Vec::from_iter(text.chars());
            chars.iter_mut().rev().skip(*count).for_each(|it| *it = '*');
            *text = String::from_iter(chars);
        }
        ([_, rest @ ..], Json::Array(items), _) => items.retain_mut(|item| model(item, rest, action)),
        ([step, rest @ ..], Json::Object(members), _) => {
            members.retain(|name, member| (*step != "*" && step != name) || model(member, rest, action));
        }
        _ => {}
    }
    true
}

fn any_order() -> impl Strategy<Value = Json> {
    use proptest::collection::{btree_map, vec};
    use proptest::option::of;
    // Long texts change the size of the lengths that precede them.
    let text = || prop_oneof![4 => ".{0,6}", 1 => "[a\"\\\\é😀]{100,140}"];
    let customer = of((text(), of(any::<i32>())))
        .prop_map(|it| it.map(|(email, age)| json!({ "email": email, "age": age })));
    let card =
        (of(text()), any::<bool>()).prop_map(|(number, valid)| json!({ "number": number, "valid": valid }));
    // An entry of a Protobuf map leaves out an empty value.
    let labels = btree_map("a|b|a\\.b", ".{1,6}", 0..4);
    (any::<i64>(), of(text()), customer, vec(card, 0..4), labels, vec(any::<i64>(), 0..4)).prop_map(
        |(id, note, customer, cards, labels, codes)| {
            json!({ "id": id, "note": note, "customer": customer, "cards": cards, "labels": labels, "codes": codes })
        },
    )
}

fn any_rules() -> impl Strategy<Value = Vec<Rule>> {
    let changes =
        || vec![Action::Hash, Action::KeepLast(0), Action::KeepLast(4), Action::Replace(json!("\"é"))];
    let texts = || [changes(), vec![Action::Remove]].concat();
    let numbers = || vec![Action::Remove, Action::Replace(json!(0)), Action::Replace(json!(-300))];
    let rules = |path, steps: &'static [&'static str], actions: Vec<Action>| {
        Vec::from_iter(actions.into_iter().map(|action| (path, steps, action)))
    };
    // The rules of different groups do not overlap.
    let groups = [
        rules("id", &["id"], vec![Action::Replace(json!(i64::MIN))]),
        rules("note", &["note"], texts()),
        [
            rules("customer", &["customer"], vec![Action::Remove]),
            rules("customer.email", &["customer", "email"], changes()),
            rules("customer.age", &["customer", "age"], numbers()),
            rules("..email", &["customer", "email"], changes()),
        ]
        .concat(),
        ["cards[*].number", "..number", "cards..number"]
            .map(|path| rules(path, &["cards", "*", "number"], texts()))
            .concat(),
        rules("cards[*].valid", &["cards", "*", "valid"], vec![Action::Replace(json!(false))]),
        [
            rules("labels[*]", &["labels", "*"], texts()),
            rules(r#"labels["a.b"]"#, &["labels", "a.b"], texts()),
        ]
        .concat(),
        rules("codes[*]", &["codes", "*"], numbers()),
    ];
    groups
        .map(|group| prop::option::of(prop::sample::select(group)))
        .prop_map(|rules| rules.into_iter().flatten().collect())
}

/// Checks that redacting and then decoding equals decoding and then redacting.
fn check<T: PartialEq + std::fmt::Debug>(
    format: &Format,
    (mut order, rules): (Json, Vec<Rule>),
    encode: impl Fn(&Json) -> Vec<u8>,
    decode: impl Fn(&[u8]) -> T,
) {
    let paths = Vec::from_iter(rules.iter().map(|(path, _, action)| (*path, action.clone())));
    let redacted = redact(format, &paths, &encode(&order)).unwrap();
    for (_, steps, action) in &rules {
        model(&mut order, steps, action);
    }
    assert_eq!(decode(&redacted), decode(&encode(&order)));
}

fn to_avro(order: &Json) -> Vec<u8> {
    let schema = apache_avro::Schema::parse_str(AVRO).unwrap();
    let value = apache_avro::types::Value::try_from(order.clone()).unwrap().resolve(&schema).unwrap();
    apache_avro::writer::datum::GenericDatumWriter::builder(&schema)
        .build()
        .unwrap()
        .write_value_to_vec(value)
        .unwrap()
}

fn from_avro(mut data: &[u8]) -> apache_avro::types::Value {
    let schema = apache_avro::Schema::parse_str(AVRO).unwrap();
    let value = apache_avro::reader::datum::GenericDatumReader::builder(&schema)
        .build()
        .unwrap()
        .read_value(&mut data);
    assert_eq!(data, b"");
    value.unwrap()
}

/// Returns a field in Protobuf's text format.
pub(super) fn as_text(name: &str, value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::Array(items) => items.iter().map(|item| as_text(name, item)).collect(),
        Json::Object(entries) if name == "labels" => entries
            .iter()
            .map(|(key, value)| as_text("labels ", &json!({ "key": key, "value": value })))
            .collect(),
        Json::Object(fields) => {
            format!("{name} {{ {} }} ", String::from_iter(fields.iter().map(|it| as_text(it.0, it.1))))
        }
        Json::String(text) => format!("{name}: \"{}\" ", text.as_bytes().escape_ascii()),
        _ => format!("{name}: {value} "),
    }
}

fn to_protobuf(message: &MessageDescriptor, order: &Json) -> Vec<u8> {
    let text = String::from_iter(order.as_object().unwrap().iter().map(|(name, value)| as_text(name, value)));
    DynamicMessage::parse_text_format(message.clone(), &text).unwrap().encode_to_vec()
}

fn protobuf() -> (Format, MessageDescriptor) {
    let set = descriptor_set(PROTOBUF);
    (format(native(&set), None), root(&set, "shop.Order").unwrap())
}

fn avro() -> Format {
    format(schema(SchemaKind::Avro, AVRO, &[]), None)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

    #[test]
    fn json_commutes_with_decoding(case in (any_order(), any_rules()), is_pretty: bool, has_schema: bool) {
        let format = format(schema(SchemaKind::Json, AVRO, &[]).filter(|_| has_schema), None);
        let encode = |order: &Json| if is_pretty { format!("{order:#}") } else { order.to_string() }.into_bytes();
        check(&format, case, encode, |data| serde_json::from_slice::<Json>(data).unwrap());
    }

    #[test]
    fn avro_commutes_with_decoding(case in (any_order(), any_rules())) {
        check(&avro(), case, to_avro, from_avro);
    }

    #[test]
    fn protobuf_commutes_with_decoding(case in (any_order(), any_rules())) {
        let (format, message) = protobuf();
        let encode = |order: &Json| [to_protobuf(&message, order), b"\xf8\x07\x01".to_vec()].concat();
        // The comparison includes the unknown field at the end.
        check(&format, case, encode, |data| DynamicMessage::decode(message.clone(), data).unwrap());
    }
}

#[test]
fn dirty_json_hides_every_spelling_and_keeps_the_rest() {
    let run = |text: &str| {
        let redacted = redact(
            &format(None, None),
            &[("a.b", Action::KeepLast(1)), ("c", Action::Remove)],
            text.as_bytes(),
        );
        redacted.map(|bytes| String::from_utf8(bytes).unwrap())
    };
    for (text, expected) in [
        (
            r#"{"a":{"b":"xy","b":"zz"},"\u0061":{"\u0062":"\u00e9q"}}"#,
            r#"{"a":{"b":"*y","b":"*z"},"\u0061":{"\u0062":"*q"}}"#,
        ),
        (
            r#"{"c":1,"n":1.10000000000000000001e400,"c":[{}],"x":NaN}"#,
            r#"{"n":1.10000000000000000001e400,"x":NaN}"#,
        ),
        ("\u{feff}{\"c\":1,\"c\":2}", "\u{feff}{}"),
        (r#"{"a":null}"#, r#"{"a":null}"#),
    ] {
        assert_eq!(run(text).as_deref(), Ok(expected));
    }
    for text in [
        r#"{"a":{"b":["Secret"]}}"#,
        r#"{"a":[{"b":"Secret"}]}"#,
        r#"{"a":"Secret"}"#,
        r#"[{"c":"Secret"}]"#,
        r#"{} {"c":"Secret"}"#,
        "Secret",
    ] {
        assert_fails(run(text), "cannot redact");
    }
}

#[test]
fn rule_that_contradicts_the_schema_is_refused() {
    for format in [avro(), protobuf().0, format(schema(SchemaKind::Json, AVRO, &[]), None)] {
        for (path, action, reason) in [
            ("id", Action::Hash, "need a plain string"),
            ("id", Action::Replace(json!("x")), "must have the field's type"),
            ("customer.age", Action::Replace(json!(1_u64 << 40)), "must have the field's type"),
            ("customer.email", Action::Remove, "may be null or absent"),
            ("cards.number", Action::Hash, "does not fit the schema"),
            ("note[*]", Action::Hash, "needs a list or a map"),
        ] {
            assert_fails(redact(&format, &[(path, action)], b""), reason);
        }
    }
}

#[test]
fn either_name_of_a_renamed_field_selects_it() {
    let record = |field| {
        schema(SchemaKind::Avro, format!(r#"{{"type": "record", "name": "R", "fields": [{field}]}}"#), &[])
    };
    let (old, new) = (
        r#"{"name": "mail", "type": "string"}"#,
        r#"{"name": "email", "aliases": ["mail"], "type": "string"}"#,
    );
    for (writer, path) in [(old, "email"), (old, "mail"), (new, "mail"), (new, "email")] {
        let format = format(record(writer), record(new));
        assert_eq!(redact(&format, &[(path, Action::KeepLast(1))], b"\x04ab").unwrap(), b"\x04*b");
    }
}

#[test]
fn fuzz_redacted_payloads_stay_decodable() {
    let order = json!({
        "id": 7, "note": "n", "customer": { "email": "é@x", "age": 3 }, "cards": [{ "number": "41", "valid": true }],
        "labels": { "a": "1", "b": "2" }, "codes": [1, -1],
    });
    let rules = [
        ("note", Action::Remove),
        ("customer.email", Action::KeepLast(1)),
        ("cards[*].number", Action::Replace(json!("x"))),
        ("labels.a", Action::Remove),
        ("codes[*]", Action::Replace(json!(0))),
    ];
    let (protobuf, message) = protobuf();
    let seeds = [order.to_string().into_bytes(), to_avro(&order), to_protobuf(&message, &order)];
    let formats = [format(None, None), avro(), protobuf, format(schema(SchemaKind::Json, AVRO, &[]), None)];
    let mut allowing = Redaction::default();
    allowing.add("..email", Action::KeepLast(1), true).unwrap();
    allowing
        .allow_only(&["id", "customer.**", "cards[*].valid", "labels.b"].map(str::to_owned), false)
        .unwrap();
    weir_fuzz::fuzz(&seeds, |payload, _| {
        for format in &formats {
            if let Ok(redacted) = redact(format, &rules, payload) {
                assert!(whole(format, payload).is_err() || whole(format, &redacted).is_ok());
                assert_eq!(redact(format, &rules, &redacted), Ok(redacted));
            }
            if let Ok(redacted) = apply(&allowing, format, payload) {
                assert!(whole(format, payload).is_err() || whole(format, &redacted).is_ok());
                assert_eq!(redacted.is_empty(), payload.is_empty());
                assert_eq!(apply(&allowing, format, &redacted), Ok(redacted));
            }
        }
    });
}

#[test]
fn fuzz_paths() {
    weir_fuzz::fuzz(
        &[br#"cards[*].number"#.into(), br#"["a\u002e"]["b"].c[*]"#.into(), br#"..a..["b"].**"#.into()],
        |path, _| {
            let (mut redaction, path) = (Redaction::default(), String::from_utf8_lossy(path));
            match redaction.add(&path, Action::Remove, false) {
                Ok(()) => assert_fails(redaction.add(&path, Action::Hash, true), "overlap"),
                Err(reason) => assert!(reason.starts_with("invalid path"), "{reason}"),
            }
        },
    );
}
