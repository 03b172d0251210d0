//! Decoder for Avro's binary encoding, as a serde deserializer that allocates nothing.
//!
//! Both the schema and the data come from a client, so nesting and work are bounded. Errors never quote data.
//!
//! Source: the Avro specification, 1.12.

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

use super::{AvroSchema, Field, Node, NodeId, NodeType, Primitive};

/// Maximum nesting of values. A union counts as a level.
const MAX_DEPTH: usize = 128;

/// Data may hold this many values, plus [`VALUES_PER_BYTE`]. Nulls and records take no bytes, so the length
/// alone does not bound the work.
const BASE_VALUES: usize = 10_000;
const VALUES_PER_BYTE: usize = 4;

/// A parsed writer's schema, which decodes the data written with it.
#[derive(Debug)]
pub struct AvroDecoder(AvroSchema);

impl AvroDecoder {
    /// Parses a schema definition.
    ///
    /// # Errors
    /// Returns a human-readable description of the problem.
    pub fn new(definition: &[u8]) -> Result<Self, String> {
        AvroSchema::parse(definition).map(Self)
    }

    /// Decodes one value. Records are presented as maps, enums as their symbols, unions as the branch that was
    /// written, and decimals as `f64`. Other logical types are presented as their underlying type.
    ///
    /// # Errors
    /// Fails if `data` is not exactly one value of the schema, if it exceeds a limit, or if `seed` fails.
    pub fn decode<'de, S: DeserializeSeed<'de>>(&self, data: &'de [u8], seed: S) -> Result<S::Value, Error> {
        let values_left = BASE_VALUES + data.len() * VALUES_PER_BYTE;
        let mut input = Input { rest: data, values_left };
        let value =
            seed.deserialize(Datum { input: &mut input, nodes: &self.0.nodes, id: self.0.root, depth: 0 })?;
        match input.rest.len() {
            0 => Ok(value),
            bytes => Err(Error::custom(format_args!("bytes after the end of the value: {bytes}"))),
        }
    }
}

struct Input<'de> {
    rest: &'de [u8],
    values_left: usize,
}

impl<'de> Input<'de> {
    fn take(&mut self, length: impl TryInto<usize>) -> Result<&'de [u8], Error> {
        let taken = length.try_into().ok().and_then(|length| self.rest.split_off(..length));
        taken.ok_or_else(|| Error::custom("a value extends past the end of the data"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.take(N)?.try_into().map_err(Error::custom)
    }

    fn long(&mut self) -> Result<i64, Error> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(Error::custom("an integer has more than 10 bytes"))
    }

    fn bytes(&mut self) -> Result<&'de [u8], Error> {
        let length = self.long()?;
        self.take(length)
    }

    fn text(&mut self) -> Result<&'de str, Error> {
        str::from_utf8(self.bytes()?).map_err(Error::custom)
    }

    fn one_of<'a, T>(&mut self, choices: &'a [T]) -> Result<&'a T, Error> {
        let choice = usize::try_from(self.long()?).ok().and_then(|index| choices.get(index));
        choice.ok_or_else(|| Error::custom("the index of a union branch or enum symbol is out of range"))
    }
}

/// The next value of the input, and its type.
struct Datum<'a, 'de> {
    input: &'a mut Input<'de>,
    nodes: &'a [Node],
    id: NodeId,
    depth: usize,
}

impl<'de> Datum<'_, 'de> {
    fn child(&mut self, id: NodeId) -> Datum<'_, 'de> {
        Datum { input: self.input, nodes: self.nodes, id, depth: self.depth + 1 }
    }
}

impl<'de> Deserializer<'de> for Datum<'_, 'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        if self.depth > MAX_DEPTH {
            return Err(Error::custom(format_args!("nesting is deeper than {MAX_DEPTH} levels")));
        }
        if self.input.values_left == 0 {
            return Err(Error::custom("the data has too many values for its size"));
        }
        self.input.values_left -= 1;
        let node = &self.nodes[self.id];
        match &node.node_type {
            NodeType::Primitive(primitive) => visit_primitive(node, *primitive, self.input, visitor),
            NodeType::Fixed { size, .. } => visit_bytes(node, self.input.take(*size)?, visitor),
            NodeType::Enum { symbols, .. } => visitor.visit_str(self.input.one_of(symbols)?),
            NodeType::Union(branches) => {
                let branch = *self.input.one_of(branches)?;
                self.child(branch).deserialize_any(visitor)
            }
            NodeType::Array(item) => visitor.visit_seq(Blocks { parent: self, item: *item, remaining: 0 }),
            NodeType::Map(item) => visitor.visit_map(Blocks { parent: self, item: *item, remaining: 0 }),
            NodeType::Record { fields, .. } => visitor.visit_map(RecordFields { parent: self, fields }),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

fn visit_primitive<'de, V: Visitor<'de>>(
    node: &Node,
    primitive: Primitive,
    input: &mut Input<'de>,
    visitor: V,
) -> Result<V::Value, Error> {
    match primitive {
        Primitive::Null => visitor.visit_unit(),
        Primitive::Boolean => visitor.visit_bool(input.array()? != [0]),
        Primitive::Int | Primitive::Long => visitor.visit_i64(input.long()?),
        Primitive::Float => visitor.visit_f32(f32::from_le_bytes(input.array()?)),
        Primitive::Double => visitor.visit_f64(f64::from_le_bytes(input.array()?)),
        Primitive::Bytes => visit_bytes(node, input.bytes()?, visitor),
        Primitive::String => visitor.visit_borrowed_str(input.text()?),
    }
}

fn visit_bytes<'de, V: Visitor<'de>>(node: &Node, bytes: &'de [u8], visitor: V) -> Result<V::Value, Error> {
    if node.attributes.get("logicalType").is_none_or(|name| name != "decimal") {
        return visitor.visit_borrowed_bytes(bytes);
    }
    // The unscaled value is big-endian two's complement.
    let sign = if bytes.first() >= Some(&0x80) { -1.0 } else { 0.0 };
    let unscaled = bytes.iter().fold(sign, |high, byte| high * 256.0 + f64::from(*byte));
    let scale = node.attributes.get("scale").and_then(serde_json::Value::as_f64).unwrap_or(0.0);
    visitor.visit_f64(unscaled / 10_f64.powf(scale))
}

/// The items of an array or a map.
struct Blocks<'a, 'de> {
    parent: Datum<'a, 'de>,
    item: NodeId,
    /// Items left in the current block.
    remaining: u64,
}

impl Blocks<'_, '_> {
    /// Moves to the next item, and returns whether there is one.
    fn advance(&mut self) -> Result<bool, Error> {
        if self.remaining == 0 {
            let count = self.parent.input.long()?;
            if count == 0 {
                return Ok(false);
            }
            if count < 0 {
                let _block_bytes = self.parent.input.long()?;
            }
            self.remaining = count.unsigned_abs();
        }
        self.remaining -= 1;
        Ok(true)
    }
}

impl<'de> SeqAccess<'de> for Blocks<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.advance()?.then(|| self.next_value_seed(seed)).transpose()
    }
}

impl<'de> MapAccess<'de> for Blocks<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.advance()?.then(|| seed.deserialize(StrDeserializer::new(self.parent.input.text()?))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.parent.child(self.item))
    }
}

/// The unread fields of a record.
struct RecordFields<'a, 'de> {
    parent: Datum<'a, 'de>,
    fields: &'a [Field],
}

impl<'de> MapAccess<'de> for RecordFields<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.fields.first().map(|field| seed.deserialize(StrDeserializer::new(&field.name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let field =
            self.fields.split_off_first().ok_or_else(|| Error::custom("the record has no more fields"))?;
        seed.deserialize(self.parent.child(field.schema))
    }
}
