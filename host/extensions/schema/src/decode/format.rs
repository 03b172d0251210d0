//! The choice of a decoder, from a message's schema, the topic's latest schema and the operator's settings.

mod names;
mod paths;
mod redactor;

use std::borrow::Cow;
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock, OnceLock};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};

use super::codec::Codec;
use super::protobuf::descriptors::{self, Types};
use super::{Budget, Decoded, MAX_STEPS, Selection, Shapes, Undecodable, Value, primitive, take, take_array};
use crate::{Schema, SchemaKind, key_value};

pub use self::redactor::Redactor;

/// Capacity of the cache of decoders. Those that are used least are dropped.
const CACHE_BYTES: u64 = 64 << 20;

/// What a schema does not say about the payloads of a topic, and its operator does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PayloadSettings {
    /// An encoded `FileDescriptorSet` and the full name of a message type in it. They apply to payloads with the
    /// schema type `PROTOBUF`, or without a schema.
    pub protobuf: Option<(Vec<u8>, String)>,
    /// The byte order of `INT16`, `INT32` and `INT64`.
    pub byte_order: Option<ByteOrder>,
}

/// Leaves out the descriptor set, which can be large. There are few settings.
impl Hash for PayloadSettings {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.protobuf.as_ref().map(|(set, name)| (set.len(), name)).hash(state);
    }
}

/// The order of an integer's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ByteOrder {
    /// As the Java client writes them.
    Big,
    /// As the Go client writes them.
    Little,
}

/// Everything that determines how a message is decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FormatSpec {
    /// The schema that the message names.
    pub writer: Option<Arc<Schema>>,
    /// The topic's latest schema. It is the reader's schema, and also the writer's if the message names none.
    pub latest: Option<Arc<Schema>>,
    /// Whether an earlier version [has its fields elsewhere](super::has_moved_fields). It matters only for redacting a
    /// message that names no version.
    pub has_moved_fields: bool,
    /// The operator's settings for the topic.
    pub settings: Option<Arc<PayloadSettings>>,
}

/// The parts of a message that are decoded.
#[derive(Clone, Copy, Debug, Default)]
pub struct RawMessage<'a> {
    /// The decompressed payload, or `None` for a tombstone.
    pub payload: Option<&'a [u8]>,
    /// The partition key.
    pub key: Option<&'a str>,
    /// Whether the key is bytes in base64.
    pub key_is_base64: bool,
    /// Whether it is a Pulsar message with a key, even if `key` has not been read.
    pub has_key: bool,
}

impl RawMessage<'_> {
    /// Returns whether compaction and table views take the message for the deletion of its key, although it is not
    /// marked as null. Where an empty payload is a value, such as an empty string, consumers still read it as that.
    fn is_empty_tombstone(&self) -> bool {
        self.has_key && self.payload.is_some_and(<[u8]>::is_empty)
    }
}

/// A decoder for the messages of one [`FormatSpec`].
#[derive(Debug)]
pub struct Format {
    spec: FormatSpec,
    value: Codec,
    /// The decoder of the key of a key/value schema, and whether that key is in the payload.
    key: Option<(Codec, bool)>,
    other_names: OnceLock<Vec<[String; 2]>>,
}

/// Checks that an encoded `FileDescriptorSet` has a usable message type of this name.
///
/// # Errors
/// Returns what is wrong with it.
pub fn check_descriptor_set(set: &[u8], message_type: &str) -> Result<(), String> {
    Types::new(descriptors::root(set, message_type)?, None).map(drop)
}

#[derive(Clone)]
struct FormatWeighter;

impl Weighter<FormatSpec, Arc<Format>> for FormatWeighter {
    fn weight(&self, spec: &FormatSpec, format: &Arc<Format>) -> u64 {
        /// A parsed Avro definition takes about this many times its text.
        const GROWTH: usize = 8;
        let definitions: usize = spec.writer.iter().chain(&spec.latest).map(|schema| schema.size()).sum();
        let codecs = format.key.iter().map(|(key, _)| key).chain([&format.value]);
        let types = codecs.map(|codec| if let Codec::Protobuf(types) = codec { types.bytes } else { 0 });
        (size_of::<Format>() + definitions * GROWTH + types.sum::<usize>()) as u64
    }
}

impl Format {
    /// Prepares a decoder. If a schema is invalid, decoding fails.
    pub fn new(spec: FormatSpec) -> Self {
        let (none, no_settings) = (Schema::default(), PayloadSettings::default());
        let settings = spec.settings.as_deref().unwrap_or(&no_settings);
        let writer = spec.writer.as_deref().or(spec.latest.as_deref()).unwrap_or(&none);
        let reader = spec.latest.as_deref().filter(|latest| latest.kind == writer.kind && *latest != writer);
        let (mut value, key) = match (writer.kind == SchemaKind::KeyValue).then(|| key_value::split(writer)) {
            None => (Codec::new(writer, reader, settings), None),
            Some(Err(invalid)) => {
                let unusable = || Codec::Unusable(invalid.to_string().into());
                (unusable(), Some((unusable(), false)))
            }
            Some(Ok((key, value))) => {
                let (read_key, read_value) = reader.and_then(|reader| key_value::split(reader).ok()).unzip();
                // Only Java has key/value schemas.
                let for_key = PayloadSettings { byte_order: Some(ByteOrder::Big), protobuf: None };
                let for_value = PayloadSettings { protobuf: settings.protobuf.clone(), ..for_key.clone() };
                let is_inline =
                    writer.properties.get("kv.encoding.type").is_none_or(|name| name != "SEPARATED");
                let key = Codec::new(&key, read_key.as_ref(), &for_key);
                (Codec::new(&value, read_value.as_ref(), &for_value), Some((key, is_inline)))
            }
        };
        if let Codec::Avro { may_be_older, .. } = &mut value {
            *may_be_older = spec.writer.is_none();
        }
        Self { spec, value, key, other_names: OnceLock::new() }
    }

    /// Like [`new`](Self::new), but shares the decoder with all others who need it.
    pub fn cached(spec: FormatSpec) -> Arc<Self> {
        // With so few items expected, the cache has one shard, and so can hold a large format.
        static FORMATS: LazyLock<Cache<FormatSpec, Arc<Format>, FormatWeighter>> =
            LazyLock::new(|| Cache::with_weighter(32, CACHE_BYTES, FormatWeighter));
        let Ok(format) =
            FORMATS.get_or_insert_with(&spec.clone(), || Ok::<_, Infallible>(Arc::new(Self::new(spec))));
        format
    }

    /// Returns the format of messages without a schema, which is JSON.
    pub fn schemaless() -> &'static Self {
        static FORMAT: LazyLock<Format> = LazyLock::new(|| Format::new(FormatSpec::default()));
        &FORMAT
    }

    /// Returns what this format was made from.
    pub fn spec(&self) -> &FormatSpec {
        &self.spec
    }

    /// Decodes the selected parts of a message's value.
    ///
    /// # Errors
    /// Fails if the payload does not fit the schema, or exceeds a limit.
    pub fn payload<'a>(
        &'a self,
        message: &RawMessage<'a>,
        selection: &Selection,
        budget: &mut Budget,
    ) -> Result<Value<'a>, Undecodable> {
        let decoded = self.value_bytes(message).and_then(|data| match data {
            Some(data) => self.value.decode(data, selection, budget, "payload"),
            None => Ok(Value::Null),
        });
        match (decoded, message.payload) {
            (Err(_), _) if message.is_empty_tombstone() => Ok(Value::Null),
            (Err(error), Some(data)) if self.is_assumed() && budget.spent <= MAX_STEPS => {
                // A topic with a schema also takes messages from producers without one.
                let plain = Self::schemaless().value.decode(data, selection, budget, "payload").ok();
                plain.filter(|_| is_json_container(data)).ok_or_else(|| {
                    format!("{error} (the message names no schema, so the topic's latest was used)").into()
                })
            }
            (decoded, _) => decoded,
        }
    }

    /// Returns a message's value as text, or `None` for a tombstone.
    ///
    /// # Errors
    /// Fails if the payload is not text.
    pub fn text<'a>(&self, message: &RawMessage<'a>) -> Result<Option<Cow<'a, str>>, Undecodable> {
        let Some(data) = self.value_bytes(message)? else { return Ok(None) };
        let text = match &self.value {
            Codec::Text(charset) => primitive::text(charset.as_deref(), data),
            Codec::Json(..) => primitive::text(None, data),
            _ if self.is_assumed() && is_json_container(data) => primitive::text(None, data),
            _ if message.is_empty_tombstone() => return Ok(None),
            _ => Err("its schema has a binary encoding".into()),
        };
        text.map(Some).map_err(|error| format!("cannot read the payload as text: {error}").into())
    }

    /// Decodes a message's key: that of a key/value schema, or else the text or bytes that the producer set.
    ///
    /// # Errors
    /// Fails if the key does not fit the schema, or exceeds a limit.
    pub fn key<'a>(
        &'a self,
        message: &RawMessage<'a>,
        budget: &mut Budget,
    ) -> Result<Value<'a>, Undecodable> {
        let codec = self.key.as_ref().map(|(codec, _)| codec);
        match (&self.key, message.key) {
            (Some((_, true)), _) if message.is_empty_tombstone() => Ok(Value::Null),
            (Some((_, true)), _) => match message.payload.map(split_inline).transpose()? {
                Some([Some(key), _]) => decode_key(codec, key, budget),
                _ => Ok(Value::Null),
            },
            (_, None) => Ok(Value::Null),
            (_, Some(key)) if message.key_is_base64 => {
                let key = BASE64_STANDARD.decode(key).map_err(|_invalid| "the key is not valid base64")?;
                decode_key(codec, &key, budget).map(Value::into_owned)
            }
            (_, Some(key)) => decode_key(codec, key.as_bytes(), budget),
        }
    }

    /// Returns the types of the payload, and those of the key, as far as a schema gives them.
    pub fn shapes(&self) -> [Option<Shapes>; 2] {
        [self.value.shapes(), self.key.as_ref().and_then(|(key, _)| key.shapes())]
    }

    /// Returns whether payloads have a JSON schema, whose names they need not have.
    pub fn is_json_with_schema(&self) -> bool {
        matches!(self.value, Codec::Json(Some(_), _))
    }

    /// Returns the reason if no payload can be decoded, whatever its bytes.
    pub fn obstacle(&self) -> Option<Undecodable> {
        let zeros: &[u8] = match self.value {
            Codec::Primitive(SchemaKind::Int16, _) => &[0; 2],
            Codec::Primitive(SchemaKind::Int32, _) => &[0; 4],
            Codec::Primitive(SchemaKind::Int64, _) => &[0; 8],
            Codec::Unusable(_) => &[],
            _ => return None,
        };
        self.value.decode(zeros, &Selection::Whole, &mut Budget::default(), "payload").err()
    }

    /// Returns whether the topic's schema stands in for one that the message does not name.
    fn is_assumed(&self) -> bool {
        let is_plain_json = matches!((&self.value, &self.key), (Codec::Json(..), None | Some((_, false))));
        self.spec.writer.is_none() && self.spec.latest.is_some() && !is_plain_json
    }

    #[inline]
    fn value_bytes<'a>(&self, message: &RawMessage<'a>) -> Decoded<Option<&'a [u8]>> {
        match (&self.key, message.payload) {
            (Some((_, true)), _) if message.is_empty_tombstone() => Ok(None),
            (Some((_, true)), Some(payload)) => split_inline(payload).map(|[_, value]| value),
            (_, payload) => Ok(payload),
        }
    }
}

/// Splits a payload into its key and its value. Each has a length, which is -1 for null.
fn split_inline(mut payload: &[u8]) -> Decoded<[Option<&[u8]>; 2]> {
    let mut part = || match i32::from_be_bytes(take_array(&mut payload)?) {
        -1 => Ok(None),
        length => take(&mut payload, length).map(Some),
    };
    let parts = part().and_then(|key| Ok([key, part()?]));
    parts.map_err(|error| format!("cannot decode the payload as KEY_VALUE: {error}").into())
}

pub(super) fn is_json_container(data: &[u8]) -> bool {
    matches!(data.trim_ascii_start().first(), Some(b'{' | b'['))
}

fn decode_key<'a>(codec: Option<&'a Codec>, key: &'a [u8], budget: &mut Budget) -> Decoded<Value<'a>> {
    let text_or_bytes = || match str::from_utf8(key) {
        Ok(text) => Value::both(Value::text(text), Value::bytes(key)),
        Err(_binary) => Value::bytes(key),
    };
    let value = match codec {
        Some(Codec::Text(charset)) => Value::Text(primitive::text(charset.as_deref(), key)?),
        // Debezium's envelope format writes JSON under the schema `BYTES`.
        Some(codec @ Codec::Json(None, None)) => {
            let json =
                is_json_container(key).then(|| codec.decode(key, &Selection::Whole, budget, "key").ok());
            json.flatten().unwrap_or_else(text_or_bytes)
        }
        Some(codec) => return codec.decode(key, &Selection::Whole, budget, "key"),
        None => text_or_bytes(),
    };
    budget.keep(value)
}
