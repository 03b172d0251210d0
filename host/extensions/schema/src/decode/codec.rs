//! The decoder for one schema: that of a payload, or of the key or the value of a key/value message.

use std::borrow::Cow;

use weir_text::{Reason, Remedy, reason};

use super::format::is_json_container;
use super::hints::Definition;
use super::protobuf::descriptors::{self, Types};
use super::{
    Budget, ByteOrder, Decoded, PayloadSettings, Selection, Shape, Shapes, Value, avro, json, primitive,
    protobuf,
};
use crate::{Schema, SchemaKind};

#[derive(Debug)]
pub(super) enum Codec {
    Json(Option<Definition>, Option<Definition>),
    /// Text in a character set.
    Text(Option<String>),
    Avro {
        writer: Definition,
        reader: Option<Definition>,
        /// The length of a header, which Debezium's Avro converter writes.
        offset: usize,
        /// Whether `writer` is only assumed, so that the data may lack fields that were added at the end.
        may_be_older: bool,
    },
    Protobuf(Types),
    Primitive(SchemaKind, Option<ByteOrder>),
    /// Every message fails, for this reason.
    Unusable(Reason),
}

impl Codec {
    pub(super) fn new(writer: &Schema, reader: Option<&Schema>, settings: &PayloadSettings) -> Self {
        let reader = reader.filter(|reader| reader.kind == writer.kind && reader.data != writer.data);
        let codec = match (writer.kind, &settings.protobuf) {
            (SchemaKind::None | SchemaKind::Protobuf, Some((set, name))) => {
                descriptors::root(set, name).and_then(|root| Types::new(root, None)).map(Self::Protobuf)
            }
            (SchemaKind::Protobuf, None) => {
                let reason =
                    reason!("the schema type PROTOBUF has no field numbers; {}", Remedy::DescribeProtobuf);
                return Self::Unusable(reason);
            }
            (SchemaKind::None, None) => Ok(Self::Json(None, None)),
            (SchemaKind::Json, _) => json_definition(writer).and_then(|parsed| {
                Ok(Self::Json(parsed, reader.map(json_definition).transpose()?.flatten()))
            }),
            (SchemaKind::String, _) => Ok(Self::Text(writer.properties.get("__charset").cloned())),
            (SchemaKind::Avro, _) => Definition::new(writer).and_then(|parsed| {
                let offset =
                    writer.properties.get("__AVRO_READ_OFFSET__").map_or(Ok(0), |offset| offset.parse());
                let offset = offset.map_err(|_invalid| "__AVRO_READ_OFFSET__ is not a number")?;
                let reader = reader.map(Definition::new).transpose()?;
                Ok(Self::Avro { writer: parsed, reader, offset, may_be_older: false })
            }),
            (SchemaKind::ProtobufNative, _) => native_types(writer, reader).map(Self::Protobuf),
            (kind @ (SchemaKind::KeyValue | SchemaKind::AutoConsume | SchemaKind::External), _) => {
                return Self::Unusable(reason!("the schema type {kind} is not supported here"));
            }
            (kind, _) => Ok(Self::Primitive(kind, settings.byte_order)),
        };
        codec.unwrap_or_else(|reason| {
            Self::Unusable(reason!("its {} schema is invalid: {reason:.200}", writer.kind))
        })
    }

    /// `part` is `payload` or `key`.
    #[inline]
    pub(super) fn decode<'a>(
        &'a self,
        data: &'a [u8],
        selection: &Selection,
        budget: &mut Budget,
        part: &str,
    ) -> Decoded<Value<'a>> {
        let (name, decoded) = match self {
            Self::Json(writer, reader) => {
                ("JSON", json::decode((writer.as_ref(), reader.as_ref()), data, selection, budget))
            }
            Self::Text(charset) => ("text", decode_text(charset.as_deref(), data, selection, budget)),
            Self::Avro { writer, reader, offset, may_be_older } => {
                let data = data.get(*offset..).unwrap_or_default();
                let may_end_early = *may_be_older && !data.is_empty() && !is_json_container(data);
                ("Avro", avro::decode((writer, reader.as_ref()), (data, may_end_early), selection, budget))
            }
            Self::Protobuf(types) => ("Protobuf", protobuf::decode(types, data, selection, budget)),
            Self::Primitive(kind, order) => (kind.name(), primitive::decode(*kind, *order, data)),
            Self::Unusable(reason) => return Err(reason!("cannot decode the {part}: {reason}").into()),
        };
        decoded.map_err(|error| reason!("cannot decode the {part} as {name}: {error}").into())
    }

    pub(super) fn shapes(&self) -> Option<Shapes> {
        Some(match self {
            Self::Json(writer, reader) => Shapes::of_avro(reader.as_ref().or(writer.as_ref())?, true),
            Self::Avro { writer, reader, .. } => Shapes::of_avro(reader.as_ref().unwrap_or(writer), false),
            Self::Protobuf(types) => Shapes::of_protobuf(types),
            Self::Primitive(SchemaKind::Boolean, _) => Shapes::single(Shape::Bool),
            Self::Primitive(kind, _) if kind.number() < SchemaKind::Date.number() => {
                Shapes::single(Shape::Number)
            }
            Self::Primitive(SchemaKind::Instant | SchemaKind::LocalDateTime, _) => {
                Shapes::single(Shape::Timestamp)
            }
            Self::Primitive(..) => Shapes::single(Shape::Time),
            Self::Text(_) | Self::Unusable(_) => return None,
        })
    }
}

/// Old clients register a JSON Schema instead, which is ignored. Ignoring an Avro record would lose its units and defaults.
fn json_definition(schema: &Schema) -> Result<Option<Definition>, String> {
    let is_record =
        || crate::avro::json::parse(&schema.data).is_ok_and(|(value, _)| value["type"] == "record");
    match Definition::new(schema) {
        Err(reason) if is_record() => Err(reason),
        parsed => Ok(parsed.ok()),
    }
}

fn native_types(writer: &Schema, reader: Option<&Schema>) -> Result<Types, String> {
    let written = descriptors::native_root(&writer.data)?;
    match reader.map(|reader| descriptors::native_root(&reader.data)).transpose()? {
        Some(read) if read.full_name() == written.full_name() => Types::new(read, Some(written)),
        _ => Types::new(written, None),
    }
}

/// A `STRING` often holds JSON. It is read as that, and also as its text.
fn decode_text<'a>(
    charset: Option<&str>,
    data: &'a [u8],
    selection: &Selection,
    budget: &mut Budget,
) -> Decoded<Value<'a>> {
    let text = primitive::text(charset, data)?;
    let parsed = match &text {
        Cow::Borrowed(text) => json::decode((None, None), text.as_bytes(), selection, budget),
        Cow::Owned(text) => {
            json::decode((None, None), text.as_bytes(), selection, budget).map(Value::into_owned)
        }
    };
    match parsed {
        // Most likely this is damaged JSON, which must not get the verdict of a text.
        Err(error) if starts_like_json(&text) => Err(format!("{error}; payload_text has the text").into()),
        Ok(value) if !selection.is_whole() => Ok(value),
        Ok(value) => budget.keep(Value::both(value, Value::Text(text))),
        Err(_not_json) => budget.keep(Value::Text(text)),
    }
}

/// Returns whether a text starts with an object, or with a list of objects, lists or strings. A log line such as
/// `[12:00] started` does not.
fn starts_like_json(text: &str) -> bool {
    let mut start = text.chars().filter(|next| !next.is_whitespace() && *next != '\u{feff}');
    matches!([start.next(), start.next()], [Some('{'), _] | [Some('['), Some('{' | '[' | '"')])
}
