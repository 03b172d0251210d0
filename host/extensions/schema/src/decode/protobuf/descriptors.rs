//! Protobuf message types, as tables for the decoder.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::FileDescriptorSet;
use prost_reflect::{DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, Syntax};
use serde::Deserialize;

use crate::decode::Value;

/// Maximum memory for the types that a root type reaches, and what a field or an enum symbol takes besides its text.
const MAX_TYPE_BYTES: usize = 16 << 20;
const MEMBER_BYTES: usize = 160;

/// Maximum number of symbols that are kept for one number of an enum.
const MAX_ALIASES: usize = 16;

/// The types that a root type reaches. It comes first.
#[derive(Debug, Default)]
pub(in crate::decode) struct Types {
    pub(in crate::decode) messages: Vec<Message>,
    pub(in crate::decode) enums: Vec<Enum>,
    /// The approximate memory.
    pub(in crate::decode) bytes: usize,
}

#[derive(Debug)]
pub(in crate::decode) struct Enum {
    /// A consumer sees the first symbol of a number. The others are aliases, or the writer's.
    pub(in crate::decode) symbols: BTreeMap<i32, Vec<String>>,
    /// Whether a consumer ignores an unknown number, as in proto2.
    is_closed: bool,
}

impl Enum {
    pub(super) fn ignores(&self, number: i32) -> bool {
        self.is_closed && !self.symbols.contains_key(&number)
    }
}

#[derive(Debug, Default)]
pub(in crate::decode) struct Message {
    pub(in crate::decode) special: Option<Special>,
    /// Sorted by number.
    pub(in crate::decode) fields: Vec<Field>,
    /// Indexes into `fields`. A renamed field has two names.
    pub(in crate::decode) names: BTreeMap<String, usize>,
    /// The writer's names. The reader may have given one of them to another field, and a rule must cover both.
    pub(super) written_names: Vec<(String, usize)>,
    pub(super) oneofs: usize,
}

/// The well-known types that CEL does not present as messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::decode) enum Special {
    Timestamp,
    Duration,
    /// A wrapper, `Struct` or `ListValue`, which stands for its only field.
    Wrapper,
    /// `Value`, which stands for the field that is set.
    Choice,
}

#[derive(Debug)]
pub(in crate::decode) struct Field {
    pub(super) number: u32,
    pub(in crate::decode) content: Content,
    pub(in crate::decode) repetition: Repetition,
    pub(in crate::decode) has_presence: bool,
    /// Whether a consumer with either schema needs it.
    pub(super) is_required: bool,
    pub(super) oneof: Option<usize>,
    /// Whether it has two names, and so may be decoded twice.
    pub(super) is_renamed: bool,
    /// The value of a scalar that is not set.
    pub(super) default: Value<'static>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::decode) enum Repetition {
    Single,
    List,
    Map,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::decode) enum Content {
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Float,
    Double,
    String,
    Bytes,
    /// An index into [`Types::enums`].
    Enum(usize),
    /// An index into [`Types::messages`].
    Message(usize),
}

/// Finds the root type in the definition of a `PROTOBUF_NATIVE` schema.
pub(in crate::decode) fn native_root(definition: &[u8]) -> Result<MessageDescriptor, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Native {
        file_descriptor_set: String,
        root_message_type_name: String,
    }
    let native: Native = serde_json::from_slice(definition).map_err(|error| error.to_string())?;
    let set = BASE64_STANDARD.decode(&native.file_descriptor_set).map_err(|error| error.to_string())?;
    root(&set, &native.root_message_type_name)
}

/// Finds a type in an encoded `FileDescriptorSet`, which may omit the well-known types.
pub(in crate::decode) fn root(set: &[u8], name: &str) -> Result<MessageDescriptor, String> {
    let files = FileDescriptorSet::decode(set).map_err(|error| error.to_string())?.file;
    if let Some(file) =
        files.iter().find(|it| !matches!(it.syntax.as_deref(), None | Some("proto2" | "proto3")))
    {
        return Err(format!(
            "{:.100} has the syntax {:.20?}, but weir reads only proto2 and proto3; describe the same fields in one of those",
            file.name(),
            file.syntax()
        ));
    }
    let parse = || {
        DescriptorPool::decode(set).or_else(|_incomplete| {
            let mut pool = DescriptorPool::global();
            pool.decode_file_descriptor_set(set).map(|()| pool)
        })
    };
    // The library trusts a set to come from a compiler.
    let pool = std::panic::catch_unwind(parse).map_err(|_panicked| "the descriptor set is malformed")?;
    let pool = pool.map_err(|error| error.to_string())?;
    pool.get_message_by_name(name).ok_or_else(|| {
        let own =
            pool.all_messages().filter(|it| !it.is_map_entry() && it.package_name() != "google.protobuf");
        let names: Vec<_> = own.take(10).map(|message| message.full_name().to_owned()).collect();
        match names.is_empty() {
            true => "the descriptor set has no message types".to_owned(),
            false => format!(
                "the descriptor set has no message type {name:?}; its types include {}",
                names.join(", ")
            ),
        }
    })
}

impl Types {
    /// Returns the reader's and the writer's names, each with the message and the index of its field.
    pub(in crate::decode) fn names(&self) -> impl Iterator<Item = ((usize, usize), &String)> {
        self.messages.iter().enumerate().flat_map(|(index, message)| {
            let written = message.written_names.iter().map(|(name, field)| (name, field));
            message.names.iter().chain(written).map(move |(name, field)| ((index, *field), name))
        })
    }

    /// Combines the reader's types with those of the writer. Fields correspond by number.
    pub(in crate::decode) fn new(
        reader: MessageDescriptor,
        writer: Option<MessageDescriptor>,
    ) -> Result<Self, String> {
        let mut builder = Builder::default();
        builder.message_index(reader, writer);
        while let Some((reader, writer)) = builder.pairs.get(builder.types.messages.len()).cloned() {
            let message = builder.message(&reader, writer.as_ref());
            builder.types.messages.push(message);
            if builder.types.bytes > MAX_TYPE_BYTES {
                return Err(format!("its types need more than {} MiB", MAX_TYPE_BYTES >> 20));
            }
        }
        Ok(builder.types)
    }
}

#[derive(Default)]
struct Builder {
    types: Types,
    /// The reader's and the writer's type for each of the messages, including those not built yet.
    pairs: Vec<(MessageDescriptor, Option<MessageDescriptor>)>,
    /// By the names of both types.
    indexes: HashMap<(String, Option<String>), usize>,
}

impl Builder {
    fn message_index(&mut self, reader: MessageDescriptor, writer: Option<MessageDescriptor>) -> usize {
        let key =
            (reader.full_name().to_owned(), writer.as_ref().map(|writer| writer.full_name().to_owned()));
        *self.indexes.entry(key).or_insert_with(|| {
            self.pairs.push((reader, writer));
            self.pairs.len() - 1
        })
    }

    fn enum_index(&mut self, reader: &EnumDescriptor, writer: Option<&EnumDescriptor>) -> usize {
        let key = (reader.full_name().to_owned(), writer.map(|writer| writer.full_name().to_owned()));
        *self.indexes.entry(key).or_insert_with(|| {
            let mut symbols = BTreeMap::<_, Vec<_>>::new();
            for value in
                [Some(reader), writer].into_iter().flatten().flat_map(|it| &it.enum_descriptor_proto().value)
            {
                let known = symbols.entry(value.number()).or_default();
                if known.len() < MAX_ALIASES && !known.iter().any(|known| known == value.name()) {
                    known.push(value.name().to_owned());
                }
                self.types.bytes += MEMBER_BYTES + value.name().len();
            }
            self.types
                .enums
                .push(Enum { symbols, is_closed: reader.parent_file().syntax() == Syntax::Proto2 });
            self.types.enums.len() - 1
        })
    }

    fn message(&mut self, reader: &MessageDescriptor, writer: Option<&MessageDescriptor>) -> Message {
        let mut message = Message { special: special(reader), ..Message::default() };
        let removed = writer.into_iter().flat_map(MessageDescriptor::fields);
        let mut fields: Vec<_> = reader.fields().map(|field| (field, true)).collect();
        fields
            .extend(removed.filter(|it| reader.get_field(it.number()).is_none()).map(|field| (field, false)));
        fields.sort_by_key(|(field, _)| field.number());
        let mut oneofs = HashMap::new();
        for (index, (field, is_readers)) in fields.into_iter().enumerate() {
            let written = writer.and_then(|writer| writer.get_field(field.number()));
            if is_readers {
                message.names.insert(field.name().to_owned(), index);
            }
            if let Some(written) = &written {
                message.names.entry(written.name().to_owned()).or_insert(index);
                message.written_names.push((written.name().to_owned(), index));
            }
            let oneof = field.containing_oneof().filter(|oneof| !oneof.is_synthetic()).map(|oneof| {
                let next = oneofs.len();
                *oneofs.entry(oneof.name().to_owned()).or_insert(next)
            });
            message.fields.push(self.field(&field, written.as_ref(), oneof));
        }
        let texts = message
            .names
            .keys()
            .chain(message.written_names.iter().map(|(name, _)| name))
            .map(String::len)
            .chain(message.fields.iter().map(|it| it.default.own_bytes()));
        self.types.bytes += message.fields.len() * MEMBER_BYTES + texts.sum::<usize>();
        Message { oneofs: oneofs.len(), ..message }
    }

    fn field(
        &mut self,
        field: &FieldDescriptor,
        written: Option<&FieldDescriptor>,
        oneof: Option<usize>,
    ) -> Field {
        let is_renamed = written.is_some_and(|written| written.name() != field.name());
        let is_required = [Some(field), written].into_iter().flatten().any(FieldDescriptor::is_required);
        let written = written.map(FieldDescriptor::kind);
        let content = match field.kind() {
            Kind::Bool => Content::Bool,
            Kind::Int32 => Content::Int32,
            Kind::Int64 => Content::Int64,
            Kind::Uint32 => Content::Uint32,
            Kind::Uint64 => Content::Uint64,
            Kind::Sint32 => Content::Sint32,
            Kind::Sint64 => Content::Sint64,
            Kind::Fixed32 => Content::Fixed32,
            Kind::Fixed64 => Content::Fixed64,
            Kind::Sfixed32 => Content::Sfixed32,
            Kind::Sfixed64 => Content::Sfixed64,
            Kind::Float => Content::Float,
            Kind::Double => Content::Double,
            Kind::String => Content::String,
            Kind::Bytes => Content::Bytes,
            Kind::Enum(own) => Content::Enum(self.enum_index(&own, written.as_ref().and_then(Kind::as_enum))),
            Kind::Message(own) => Content::Message(
                self.message_index(own, written.as_ref().and_then(Kind::as_message).cloned()),
            ),
        };
        let repetition = match (field.is_map(), field.is_list()) {
            (true, _) => Repetition::Map,
            (_, true) => Repetition::List,
            _ => Repetition::Single,
        };
        let default = match content {
            Content::Message(_) => Value::Null,
            _ => scalar(field.default_value()),
        };
        Field {
            number: field.number(),
            content,
            repetition,
            has_presence: field.supports_presence(),
            is_required,
            oneof,
            is_renamed,
            default,
        }
    }
}

fn scalar(value: prost_reflect::Value) -> Value<'static> {
    use prost_reflect::Value as Proto;
    match value {
        Proto::Bool(flag) => Value::Bool(flag),
        Proto::I32(number) | Proto::EnumNumber(number) => Value::Int(number.into()),
        Proto::I64(number) => Value::Int(number),
        Proto::U32(number) => Value::Int(number.into()),
        Proto::U64(number) => Value::unsigned(number),
        Proto::F32(number) => Value::float(number),
        Proto::F64(number) => Value::Double(number),
        Proto::String(text) => Value::Text(text.into()),
        Proto::Bytes(bytes) => Value::Bytes(bytes.to_vec().into()),
        Proto::Message(_) | Proto::List(_) | Proto::Map(_) => Value::Null,
    }
}

fn special(message: &MessageDescriptor) -> Option<Special> {
    Some(match message.full_name().strip_prefix("google.protobuf.")? {
        "Timestamp" => Special::Timestamp,
        "Duration" => Special::Duration,
        "Value" => Special::Choice,
        "Struct" | "ListValue" | "BoolValue" | "BytesValue" | "DoubleValue" | "FloatValue" | "Int32Value"
        | "Int64Value" | "StringValue" | "UInt32Value" | "UInt64Value" => Special::Wrapper,
        _ => return None,
    })
}
