mod allow;
mod avro;
mod json;
mod paths;
mod protobuf;
mod redact;

use std::sync::Arc;

use super::{Budget, ByteOrder, Format, FormatSpec, PayloadSettings, RawMessage, Selection};
use crate::{Schema, SchemaKind, key_value};

fn schema(kind: SchemaKind, data: impl Into<Vec<u8>>, properties: &[(&str, &str)]) -> Option<Arc<Schema>> {
    let properties = properties.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Some(Arc::new(Schema { kind, data: data.into(), properties }))
}

fn format(writer: Option<Arc<Schema>>, latest: Option<Arc<Schema>>) -> Format {
    Format::new(FormatSpec { writer, latest, ..FormatSpec::default() })
}

fn raw(payload: &[u8]) -> RawMessage<'_> {
    RawMessage { payload: Some(payload), ..RawMessage::default() }
}

/// Returns the whole payload as JSON.
fn whole(format: &Format, payload: &[u8]) -> Result<String, String> {
    let decoded = format.payload(&raw(payload), &Selection::Whole, &mut Budget::default());
    decoded.map(|value| value.to_string()).map_err(|error| error.to_string())
}

/// Returns one field as JSON, after decoding nothing else.
fn selected(format: &Format, payload: &[u8], path: &str) -> Result<Option<String>, String> {
    let (path, mut selection) = (Vec::from_iter(path.split('.').map(str::to_owned)), Selection::default());
    *selection.add(&path) = Selection::Whole;
    let decoded =
        format.payload(&raw(payload), &selection, &mut Budget::default()).map_err(|it| it.to_string())?;
    let value = path.iter().try_fold(decoded, |value, _| match value {
        super::Value::Selected(mut fields) => fields.pop()?,
        _ => None,
    });
    Ok(value.map(|value| value.to_string()))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
    let reason = result.expect_err(expected);
    assert!(reason.contains(expected) && !reason.contains("Secret"), "expected {expected:?}: {reason}");
}

#[test]
fn primitives_are_read_as_java_writes_them() {
    let june = 1_748_779_200_123_i64.to_be_bytes();
    let (day, noon) = (20_240_i64.to_be_bytes(), 43_200_500_000_000_i64.to_be_bytes());
    for (kind, payload, expected) in [
        (SchemaKind::Boolean, &[1][..], "true"),
        (SchemaKind::Int8, &[0xff], "-1"),
        (SchemaKind::Float, &0.1_f32.to_be_bytes(), "0.1"),
        (SchemaKind::Double, &f64::NAN.to_be_bytes(), r#""NaN""#),
        (SchemaKind::Timestamp, &june, r#""2025-06-01T12:00:00.123Z""#),
        (SchemaKind::Timestamp, &i64::MAX.to_be_bytes(), "9223372036854775807"),
        (
            SchemaKind::Instant,
            b"\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01",
            r#""1969-12-31T23:59:59.000000001Z""#,
        ),
        (SchemaKind::LocalDate, &day, r#""2025-06-01""#),
        (SchemaKind::LocalTime, &noon, r#""43200.5s""#),
        (SchemaKind::LocalDateTime, &[day, noon].concat(), r#""2025-06-01T12:00:00.500Z""#),
    ] {
        let format = format(schema(kind, "", &[]), None);
        assert_eq!(whole(&format, payload).as_deref(), Ok(expected), "{kind}");
        assert_fails(whole(&format, &[payload, b"\0"].concat()), "bytes, expected");
    }
}

#[test]
fn the_operator_chooses_the_byte_order() {
    let decode = |byte_order| {
        let settings = Some(Arc::new(PayloadSettings { byte_order, protobuf: None }));
        let format = Format::new(FormatSpec {
            writer: schema(SchemaKind::Int32, "", &[]),
            settings,
            ..FormatSpec::default()
        });
        assert_eq!(format.obstacle().is_some(), byte_order.is_none());
        whole(&format, &[0, 0, 1, 2])
    };
    assert_eq!(decode(Some(ByteOrder::Big)).unwrap(), "258");
    assert_eq!(decode(Some(ByteOrder::Little)).unwrap(), "33619968");
    assert_fails(decode(None), "set byte-order");
}

#[test]
fn strings_are_text_unless_they_hold_an_object_or_list() {
    let of = |charset| format(schema(SchemaKind::String, "", &[("__charset", charset)]), None);
    for (charset, payload, expected) in [
        ("UTF-8", &b"12345"[..], r#""12345""#),
        ("UTF-8", b"[INFO] up", r#""[INFO] up""#),
        ("UTF-8", b"", r#""""#),
        ("UTF-8", br#"{"a": 1}"#, r#"{"a":1}"#),
        ("ISO-8859-1", b"\xe9", r#""é""#),
        ("UTF-16", b"\xfe\xff\0[\0]", "[]"),
        ("UTF-16LE", b"\xe9\0", r#""é""#),
    ] {
        assert_eq!(whole(&of(charset), payload).as_deref(), Ok(expected));
    }
    assert_fails(whole(&of("UTF-8"), br#"{"Secret": "#), "payload_text has the text");
    assert_fails(whole(&of("UTF-8"), b"\xe9"), "not valid UTF-8");
    assert_fails(whole(&of("UTF-16"), b"\0"), "not valid UTF-16");
    assert_fails(whole(&of("GBK"), b"a"), "GBK is not supported");
}

const ID: &str = r#"{"type": "record", "name": "K", "fields": [{"name": "id", "type": "int"}]}"#;

fn change_stream(encoding: &str) -> Format {
    let offset = r#"{"__AVRO_READ_OFFSET__": "5"}"#;
    let properties = [
        ("kv.encoding.type", encoding),
        ("key.schema.type", "AVRO"),
        ("key.schema.properties", offset),
        ("value.schema.type", "JSON"),
    ];
    format(schema(SchemaKind::KeyValue, key_value::join(ID.as_bytes(), ID.as_bytes()), &properties), None)
}

fn key(format: &Format, message: &RawMessage<'_>) -> Result<String, String> {
    format.key(message, &mut Budget::default()).map(|key| key.to_string()).map_err(|error| error.to_string())
}

#[test]
fn key_value_messages_have_the_value_as_their_payload() {
    let (inline, separated) = (change_stream("INLINE"), change_stream("SEPARATED"));
    let payload = key_value::join(b"\0\0\0\0\x01\x0e", br#"{"id": 8}"#);
    assert_eq!(whole(&inline, &payload).unwrap(), r#"{"id":8}"#);
    assert_eq!(key(&inline, &raw(&payload)).unwrap(), r#"{"id":7}"#);
    assert_eq!(inline.text(&raw(&payload)).unwrap().unwrap(), r#"{"id": 8}"#);
    assert_eq!([whole(&inline, &[0xff; 8]).unwrap(), key(&inline, &raw(&[0xff; 8])).unwrap()], ["null"; 2]);
    (0..payload.len()).for_each(|length| assert_fails(whole(&inline, &payload[..length]), "past the end"));
    assert_fails(whole(&inline, b"\x7f\xff\xff\xffSecret"), "as KEY_VALUE");

    let tombstone = RawMessage { payload: None, key: Some("AAAAAAEO"), key_is_base64: true, has_key: true };
    assert_eq!(key(&separated, &tombstone).unwrap(), r#"{"id":7}"#);
    assert_eq!(
        separated.payload(&tombstone, &Selection::Whole, &mut Budget::default()),
        Ok(super::Value::Null)
    );
    assert_eq!(whole(&separated, br#"{"id": 8}"#).unwrap(), r#"{"id":8}"#);
    assert_fails(key(&separated, &RawMessage { key: Some("Secret!"), ..tombstone }), "not valid base64");
}

#[test]
fn a_message_without_a_version_has_the_latest_schema_or_is_json() {
    let format = format(None, schema(SchemaKind::Avro, ID, &[]));
    assert_eq!(whole(&format, b"0").unwrap(), r#"{"id":24}"#);
    assert_eq!(whole(&format, br#"{"id": 8}"#).unwrap(), r#"{"id":8}"#);
    assert_fails(whole(&format, b"12"), "names no schema");
}

#[test]
fn fuzz_key_value_payloads_and_definitions() {
    let (format, payload) = (change_stream("INLINE"), key_value::join(b"\0\0\0\0\x01\x0e", br#"{"id": 8}"#));
    let written = format.spec().writer.clone().unwrap();
    weir_fuzz::fuzz(&[payload.clone(), written.data.clone()], |input, _| {
        let redefined = self::format(
            Some(Arc::new(Schema { data: input.to_vec(), ..(*written).clone() })),
            Some(written.clone()),
        );
        for (format, payload) in [(&format, input), (&redefined, &payload)] {
            for json in [whole(format, payload), key(format, &raw(payload))].into_iter().flatten() {
                serde_json::from_str::<serde::de::IgnoredAny>(&json).unwrap();
            }
            drop(format.shapes());
        }
    });
}
