//! Allow lists under schemas that evolve at random, against `serde_json`, `apache-avro` and `prost-reflect`.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message as _;
use serde_json::{Value as Json, json};

use super::protobuf::{descriptor_set, native};
use super::redact::{apply, as_text};
use super::{format, schema};
use crate::decode::Redaction;
use crate::decode::protobuf::descriptors::root;
use crate::{Schema, SchemaKind};

const MARKER: &str = "MARKER";
const MARKER_NUMBER: i64 = 987_654_321;

#[derive(Clone, Debug)]
struct Field {
    name: String,
    /// Its Protobuf number, which a rename keeps.
    number: usize,
    is_optional: bool,
    is_list: bool,
    kind: Kind,
}

#[derive(Clone, Debug)]
enum Kind {
    Text,
    Number,
    Record(Vec<Field>),
}

/// The random choices of one case. Names and numbers are never used twice.
struct Choices(std::vec::IntoIter<usize>, usize);

impl Choices {
    fn below(&mut self, limit: usize) -> usize {
        self.0.next().unwrap_or(0) % limit
    }

    fn fresh(&mut self) -> usize {
        self.1 += 1;
        self.1
    }

    fn field(&mut self, depth: usize) -> Field {
        let kind = match self.below(if depth < 2 { 3 } else { 2 }) {
            0 => Kind::Text,
            1 => Kind::Number,
            _ => Kind::Record(self.record(depth + 1)),
        };
        let number = self.fresh();
        Field {
            name: format!("f{number}"),
            number,
            is_optional: self.below(2) == 0,
            is_list: self.below(4) == 1,
            kind,
        }
    }

    fn record(&mut self, depth: usize) -> Vec<Field> {
        (0..=self.below(4)).map(|_| self.field(depth)).collect()
    }

    fn evolve(&mut self, fields: &mut Vec<Field>, depth: usize) {
        let (at, count) = (self.below(fields.len()), fields.len());
        match (self.below(7), &mut fields[at].kind) {
            (0, _) => fields.insert(at, self.field(depth)),
            (1, _) => fields[at].name = format!("f{}", self.fresh()),
            (2, _) => fields.rotate_left(at),
            (3, _) if count > 1 => drop(fields.remove(at)),
            // A leaf becomes a record, under the same name.
            (4, Kind::Text | Kind::Number) if depth < 2 => {
                (fields[at].kind, fields[at].number) = (Kind::Record(self.record(depth + 1)), self.fresh());
            }
            (_, Kind::Record(inner)) => self.evolve(inner, depth + 1),
            _ => fields.push(self.field(depth)),
        }
    }
}

/// Returns a record with a marker in each leaf that `is_allowed` refuses.
fn value(fields: &[Field], parent: &str, is_allowed: &mut dyn FnMut(&str) -> bool) -> Json {
    let member = |field: &Field| {
        let path = format!("{parent}{}{}", field.name, if field.is_list { "[*]" } else { "" });
        let value = match &field.kind {
            Kind::Record(inner) => value(inner, &format!("{path}."), is_allowed),
            Kind::Text => json!(if is_allowed(&path) { "shown" } else { MARKER }),
            Kind::Number => json!(if is_allowed(&path) { 123_456_789 } else { MARKER_NUMBER }),
        };
        (field.name.clone(), if field.is_list { json!([value, value]) } else { value })
    };
    Json::Object(fields.iter().map(member).collect())
}

fn avro_definition(fields: &[Field], name: usize) -> Json {
    let field = |field: &Field| {
        let single = match &field.kind {
            Kind::Text => json!("string"),
            Kind::Number => json!("long"),
            Kind::Record(inner) => avro_definition(inner, field.number),
        };
        let own = if field.is_list { json!({ "type": "array", "items": single }) } else { single };
        match field.is_optional {
            true => json!({ "name": field.name, "type": ["null", own], "default": null }),
            false => json!({ "name": field.name, "type": own }),
        }
    };
    json!({ "type": "record", "name": format!("R{name}"), "fields": Json::from_iter(fields.iter().map(field)) })
}

fn protobuf_definition(fields: &[Field], name: &str) -> String {
    let field = |Field { name, number, is_optional, is_list, kind }: &Field| {
        let label = if *is_list {
            "repeated"
        } else if *is_optional {
            "optional"
        } else {
            "required"
        };
        let (nested, kind) = match kind {
            Kind::Text => (String::new(), "string".to_owned()),
            Kind::Number => (String::new(), "int64".to_owned()),
            Kind::Record(inner) => (protobuf_definition(inner, &format!("R{number}")), format!("R{number}")),
        };
        format!("{nested} {label} {kind} {name} = {number};")
    };
    format!("message {name} {{ {} }}", String::from_iter(fields.iter().map(field)))
}

fn has_required_fields(message: &DynamicMessage) -> bool {
    use prost_reflect::ReflectMessage as _;
    let is_complete = |value: &prost_reflect::Value| {
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        items.iter().filter_map(|item| item.as_message()).all(has_required_fields)
    };
    message.descriptor().fields().all(|field| !field.is_required() || message.has_field(&field))
        && message.fields().all(|(_, value)| is_complete(value))
}

/// One version in one format: its schema, how to encode a value, and how the reference library decodes the result.
type Version = (Option<Arc<Schema>>, Box<dyn Fn(&Json) -> Vec<u8>>, Box<dyn Fn(&[u8]) -> String>);

fn check(choices: Vec<usize>, version: impl Fn(&[Field]) -> Version) {
    let mut choices = Choices(choices.into_iter(), 0);
    let (mut versions, mut allowed) = (vec![choices.record(0)], Vec::new());
    value(&versions[0], "", &mut |path| {
        allowed.extend((choices.below(2) == 0).then(|| path.to_owned()));
        false
    });
    for index in 0..4 {
        let mut next = versions[index].clone();
        (0..2).for_each(|_| choices.evolve(&mut next, 0));
        versions.push(next);
    }
    let mut redaction = Redaction::default();
    redaction.allow_only(&allowed, false).unwrap();
    let latest = version(&versions[4]).0;
    for fields in &versions {
        let (writer, encode, decode) = version(fields);
        let original = encode(&value(fields, "", &mut |path| allowed.iter().any(|it| it == path)));
        let redacted = apply(&redaction, &format(writer, latest.clone()), &original).unwrap();
        let (before, after) = (decode(&original), decode(&redacted));
        assert!(!redacted.is_empty() && !String::from_utf8_lossy(&redacted).contains(MARKER), "{after}");
        assert!(!after.contains(&MARKER_NUMBER.to_string()), "{after}");
        for shown in ["shown", "123456789"] {
            assert_eq!(after.matches(shown).count(), before.matches(shown).count(), "{allowed:?}: {after}");
        }
    }
}

fn resolved(value: Json, schema: &apache_avro::Schema) -> apache_avro::types::Value {
    apache_avro::types::Value::try_from(value).unwrap().resolve(schema).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(61), cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn json_shows_only_what_is_allowed(choices in prop::collection::vec(any::<usize>(), 400), has_schema: bool) {
        check(choices, |fields| {
            let definition = avro_definition(fields, 0);
            let parsed = apache_avro::Schema::parse_str(&definition.to_string()).unwrap();
            let decode = move |data: &[u8]| {
                let value: Json = serde_json::from_slice(data).unwrap();
                has_schema.then(|| resolved(value.clone(), &parsed));
                value.to_string()
            };
            let schema = schema(SchemaKind::Json, definition.to_string(), &[]).filter(|_| has_schema);
            (schema, Box::new(|value| format!("{value:#}").into_bytes()), Box::new(decode))
        });
    }

    #[test]
    fn avro_shows_only_what_is_allowed(choices in prop::collection::vec(any::<usize>(), 400)) {
        use apache_avro::{reader::datum::GenericDatumReader, writer::datum::GenericDatumWriter};
        check(choices, |fields| {
            let definition = avro_definition(fields, 0);
            let [written, read] = [(); 2].map(|()| apache_avro::Schema::parse_str(&definition.to_string()).unwrap());
            let encode = move |value: &Json| {
                let writer = GenericDatumWriter::builder(&written).build().unwrap();
                writer.write_value_to_vec(resolved(value.clone(), &written)).unwrap()
            };
            let decode = move |mut data: &[u8]| {
                let value = GenericDatumReader::builder(&read).build().unwrap().read_value(&mut data).unwrap();
                assert_eq!(data, b"");
                format!("{value:?}")
            };
            (schema(SchemaKind::Avro, definition.to_string(), &[]), Box::new(encode), Box::new(decode))
        });
    }

    #[test]
    fn protobuf_shows_only_what_is_allowed(choices in prop::collection::vec(any::<usize>(), 400)) {
        check(choices, |fields| {
            let set = descriptor_set(&format!(r#"syntax = "proto2"; package shop; {}"#, protobuf_definition(fields, "Order")));
            let [written, read] = [(); 2].map(|()| root(&set, "shop.Order").unwrap());
            let encode = move |value: &Json| {
                let text = String::from_iter(value.as_object().unwrap().iter().map(|(name, value)| as_text(name, value)));
                let known = DynamicMessage::parse_text_format(written.clone(), &text).unwrap().encode_to_vec();
                // Field 2,000 is unknown to every version.
                [&known[..], b"\x82\x7d\x06", MARKER.as_bytes()].concat()
            };
            let decode = move |data: &[u8]| {
                let message = DynamicMessage::decode(read.clone(), data).unwrap();
                assert!(has_required_fields(&message), "{message}");
                message.to_text_format()
            };
            (native(&set), Box::new(encode), Box::new(decode))
        });
    }
}
