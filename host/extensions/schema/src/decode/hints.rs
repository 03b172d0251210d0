//! What an Avro definition says about a value beyond its encoding. Both Avro and JSON schemas have such a definition.

use std::borrow::Cow;
use std::f64::consts::LOG10_2;

use hashbrown::HashMap;
use serde_json::Value as Json;

use super::value::NANOS_PER_DAY;
use super::{
    Aliases, BYTES_PER_STEP, Budget, Decoded, NANOS_PER_MILLI, Value, deeper, from_zigzag, json, take,
    take_varint,
};
use crate::avro::json::as_double;
use crate::avro::{AvroSchema, Field, Node, NodeId, NodeType, Primitive};
use crate::{Schema, SchemaKind};

/// Maximum size of a decimal's unscaled value, which takes quadratic time to convert. It holds 1,200 digits.
pub(super) const MAX_DECIMAL_BYTES: usize = 512;

/// Decimals with a larger scale are written with an exponent.
const MAX_PLAIN_SCALE: usize = 64;

/// A parsed definition, with tables for the decoders.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) root: NodeId,
    nodes: Vec<Node>,
    meanings: Vec<Meaning>,
    /// For each record, the index of the field with a name or alias.
    fields: Vec<HashMap<String, usize>>,
    /// For each node, the aliases of its fields.
    aliases: Vec<Option<Aliases>>,
    type_aliases: std::collections::HashMap<String, String>,
    /// Whether defaults are read as in Java. Its consumers apply none to JSON.
    has_java_defaults: bool,
}

/// The logical type of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Plain,
    /// `unit` is in nanoseconds.
    Time {
        unit: i64,
        is_span: bool,
    },
    /// A class of `java.time` that Jackson writes as seconds, and that has no logical type.
    JavaTime {
        is_span: bool,
    },
    Decimal {
        scale: i64,
    },
    /// A decimal that carries its own scale.
    BigDecimal,
    /// A `BigDecimal` or `BigInteger` that Java writes as a string.
    NumberText,
    Uuid,
}

/// A type within a definition.
#[derive(Clone, Copy)]
pub(super) struct Type<'a> {
    pub(super) definition: &'a Definition,
    pub(super) id: NodeId,
}

impl Definition {
    /// Returns each name and alias with the record and the index of its field.
    pub(super) fn names(&self) -> impl Iterator<Item = ((usize, usize), &String)> {
        let records = self.fields.iter().enumerate();
        records.flat_map(|(record, names)| names.iter().map(move |(name, field)| ((record, *field), name)))
    }

    pub(super) fn new(schema: &Schema) -> Result<Self, String> {
        let AvroSchema { nodes, root, aliases, .. } = AvroSchema::parse(&schema.data)?;
        let fields = nodes.iter().map(|node| {
            let NodeType::Record { fields, .. } = &node.node_type else { return HashMap::new() };
            let mut indexes = HashMap::new();
            for (index, field) in fields.iter().enumerate() {
                indexes.extend(field.aliases.iter().map(|alias| (alias.clone(), index)));
            }
            // A name takes precedence over an alias.
            indexes.extend(fields.iter().map(|field| field.name.clone()).zip(0..));
            indexes
        });
        let (fields, meanings) = (Vec::from_iter(fields), nodes.iter().map(meaning).collect());
        let type_aliases = aliases.types;
        let aliases = nodes.iter().zip(&fields).map(|(node, indexes)| {
            let NodeType::Record { fields, .. } = &node.node_type else { return None };
            let names = indexes.iter().map(|(name, index)| (name.as_str(), fields[*index].name.as_str()));
            Aliases::new(names.filter(|(alias, name)| alias != name))
        });
        let aliases = aliases.collect();
        let has_java_defaults = schema.kind == SchemaKind::Avro;
        Ok(Self { root, nodes, meanings, fields, aliases, type_aliases, has_java_defaults })
    }

    pub(super) fn root(&self) -> Type<'_> {
        Type { definition: self, id: self.root }
    }

    pub(super) fn types(&self) -> impl Iterator<Item = Type<'_>> {
        (0..self.nodes.len()).map(|id| Type { definition: self, id })
    }
}

fn meaning(node: &Node) -> Meaning {
    logical_type(node).or_else(|| class(node)).unwrap_or(Meaning::Plain)
}

/// Returns the logical type, unless it is unknown or invalid. Consumers then read the underlying type.
///
/// Source: the Avro specification, 1.12.
fn logical_type(node: &Node) -> Option<Meaning> {
    use NodeType::{Fixed, Primitive as Plain};
    use Primitive::{Bytes, Int, Long, String};
    let time = |unit, is_span| Meaning::Time { unit, is_span };
    Some(match (node.attributes.get("logicalType")?.as_str()?, &node.node_type) {
        ("date", Plain(Int)) => time(NANOS_PER_DAY, false),
        ("timestamp-millis" | "local-timestamp-millis", Plain(Long)) => time(NANOS_PER_MILLI, false),
        ("timestamp-micros" | "local-timestamp-micros", Plain(Long)) => time(1_000, false),
        ("timestamp-nanos" | "local-timestamp-nanos", Plain(Long)) => time(1, false),
        ("time-millis", Plain(Int)) => time(NANOS_PER_MILLI, true),
        ("time-micros", Plain(Long)) => time(1_000, true),
        ("decimal", Plain(Bytes)) => decimal_type(node, i32::MAX.into())?,
        ("decimal", Fixed { size, .. }) => decimal_type(node, (LOG10_2 * (8.0 * *size as f64 - 1.0)) as i64)?,
        ("big-decimal", Plain(Bytes)) => Meaning::BigDecimal,
        ("uuid", Plain(String) | Fixed { size: 16, .. }) => Meaning::Uuid,
        _ => return None,
    })
}

fn decimal_type(node: &Node, max_precision: i64) -> Option<Meaning> {
    let precision = node.attributes.get("precision")?.as_i64()?;
    let scale = node.attributes.get("scale").map_or(Some(0), Json::as_i64)?;
    let is_valid = (1..=max_precision).contains(&precision) && (0..=precision).contains(&scale);
    is_valid.then_some(Meaning::Decimal { scale })
}

/// Returns the meaning of a Java class, or of one of Debezium's temporal types.
fn class(node: &Node) -> Option<Meaning> {
    let attribute = |name| node.attributes.get(name).and_then(Json::as_str);
    let time = |unit, is_span| Meaning::Time { unit, is_span };
    let record = match &node.node_type {
        NodeType::Record { name, .. } => Some(name.as_str()),
        _ => None,
    };
    Some(match attribute("connect.name").or(attribute("java-class")).or(record)? {
        "io.debezium.time.Date" => time(NANOS_PER_DAY, false),
        "io.debezium.time.Timestamp" | "java.util.Date" | "java.sql.Timestamp" => {
            time(NANOS_PER_MILLI, false)
        }
        "io.debezium.time.MicroTimestamp" => time(1_000, false),
        "io.debezium.time.NanoTimestamp" => time(1, false),
        "io.debezium.time.Time" => time(NANOS_PER_MILLI, true),
        "io.debezium.time.MicroTime" | "io.debezium.time.MicroDuration" => time(1_000, true),
        "io.debezium.time.NanoTime" => time(1, true),
        "java.time.Instant" | "java.time.OffsetDateTime" | "java.time.ZonedDateTime" => {
            Meaning::JavaTime { is_span: false }
        }
        "java.time.Duration" => Meaning::JavaTime { is_span: true },
        "java.math.BigDecimal" | "java.math.BigInteger" => Meaning::NumberText,
        _ => return None,
    })
}

impl<'a> Type<'a> {
    #[inline]
    pub(super) fn kind(self) -> &'a NodeType {
        &self.definition.nodes[self.id].node_type
    }

    #[inline]
    pub(super) fn meaning(self) -> Meaning {
        self.definition.meanings[self.id]
    }

    #[inline]
    pub(super) fn at(self, id: NodeId) -> Self {
        Self { id, ..self }
    }

    /// Returns the most digits that a decimal may have.
    pub(super) fn precision(self) -> Option<u64> {
        self.definition.nodes[self.id].attributes.get("precision")?.as_u64()
    }

    /// Returns the branches of a union, or else the type itself.
    pub(super) fn branches(self) -> impl Iterator<Item = Self> + Clone {
        let (branches, own) = match self.kind() {
            NodeType::Union(branches) => (branches.as_slice(), None),
            _ => (&[][..], Some(self)),
        };
        branches.iter().map(move |id| self.at(*id)).chain(own)
    }

    /// Returns the only branch that is not null.
    pub(super) fn without_null(self) -> Option<Self> {
        // Further branches could only be nulls, which a valid union does not repeat.
        let mut others =
            self.branches().take(3).filter(|it| *it.kind() != NodeType::Primitive(Primitive::Null));
        others.next().filter(|_| others.next().is_none())
    }

    /// Returns the only branch that a JSON value with this first byte can have.
    pub(super) fn for_json(self, first: u8) -> Option<Self> {
        /// Nothing is paid for the search.
        const MAX_BRANCHES: usize = 32;
        let fits = |branch: &Self| match branch.kind() {
            NodeType::Primitive(Primitive::Null | Primitive::Boolean) | NodeType::Union(_) => false,
            NodeType::Primitive(Primitive::Int | Primitive::Long | Primitive::Float | Primitive::Double) => {
                matches!(first, b'-' | b'0'..=b'9')
            }
            NodeType::Primitive(_) | NodeType::Fixed { .. } | NodeType::Enum { .. } => first == b'"',
            NodeType::Array(_) => first == b'[',
            NodeType::Map(_) | NodeType::Record { .. } => first == b'{',
        };
        self.without_null().or_else(|| {
            let mut fitting = self.branches().take(MAX_BRANCHES).filter(fits);
            fitting.next().filter(|_| fitting.next().is_none() && self.branches().nth(MAX_BRANCHES).is_none())
        })
    }

    pub(super) fn fields(self) -> &'a [Field] {
        if let NodeType::Record { fields, .. } = self.kind() { fields } else { &[] }
    }

    /// Returns the field of a record that has this name or alias.
    pub(super) fn field(self, name: &str) -> Option<&'a Field> {
        self.index_of(name).map(|index| &self.fields()[index])
    }

    /// Returns whether a field of a record has this name. An alias does not count.
    pub(super) fn has_field(self, name: &str) -> bool {
        self.field(name).is_some_and(|field| field.name == name)
    }

    #[inline]
    pub(super) fn aliases(self) -> Option<&'a Aliases> {
        self.definition.aliases[self.id].as_ref()
    }

    /// Returns the index of the field that has this name or alias.
    pub(super) fn index_of(self, name: &str) -> Option<usize> {
        self.definition.fields[self.id].get(name).copied()
    }

    /// Returns the name and the aliases of the field that has this name or alias.
    pub(super) fn names_of(self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let names = &self.definition.fields[self.id];
        let index = names.get(name);
        names.iter().filter(move |(_, other)| Some(*other) == index).map(|(name, _)| name.as_str())
    }

    pub(super) fn is_null(self) -> bool {
        *self.kind() == NodeType::Primitive(Primitive::Null)
    }

    /// Names the type for an error message.
    pub(super) fn describe(self) -> String {
        let name = match self.kind() {
            NodeType::Primitive(primitive) => primitive.name().to_owned(),
            NodeType::Array(_) => "a list (write [*] for its items)".to_owned(),
            NodeType::Map(_) => "a map".to_owned(),
            NodeType::Union(_) => Vec::from_iter(self.branches().take(8).map(Self::describe)).join(" or "),
            NodeType::Fixed { name, .. } | NodeType::Enum { name, .. } | NodeType::Record { name, .. } => {
                name.clone()
            }
        };
        if self.meaning() == Meaning::Plain { name } else { format!("{name} with a logical type") }
    }

    /// Returns the type of the items of an array or map.
    pub(super) fn items(self) -> Option<Self> {
        if let NodeType::Array(id) | NodeType::Map(id) = self.kind() { Some(self.at(*id)) } else { None }
    }

    /// Returns the branch of this reader's type that reads what was written as `writer`.
    pub(super) fn reading(self, writer: Type<'_>, budget: &mut Budget) -> Decoded<Option<Self>> {
        let NodeType::Union(branches) = self.kind() else { return Ok(Some(self)) };
        budget.charge(branches.len() / 4)?;
        let is_named = |own: &String, written: &String| {
            own.rsplit('.').next() == written.rsplit('.').next()
                || self.definition.type_aliases.get(written) == Some(own)
        };
        let same = self.branches().find(|branch| match (branch.kind(), writer.kind()) {
            (NodeType::Primitive(own), NodeType::Primitive(written)) => own == written,
            (NodeType::Array(_), NodeType::Array(_)) | (NodeType::Map(_), NodeType::Map(_)) => true,
            (NodeType::Record { name, .. }, NodeType::Record { name: written, .. })
            | (NodeType::Enum { name, .. }, NodeType::Enum { name: written, .. })
            | (NodeType::Fixed { name, .. }, NodeType::Fixed { name: written, .. }) => {
                is_named(name, written)
            }
            _ => false,
        });
        Ok(same.or_else(|| self.without_null()))
    }

    pub(super) fn integer(self, number: i64) -> Value<'a> {
        match (self.meaning(), self.kind()) {
            (Meaning::Time { unit, is_span }, _) => Value::counted_time(number, unit, is_span),
            _ => Value::Int(number),
        }
    }

    /// Gives a time the unit of this type, if it has one.
    #[inline]
    pub(super) fn give_unit(self, value: &mut Value<'_>) {
        match value {
            Value::Time(time) => {
                if let Meaning::Time { unit, is_span } = self.meaning()
                    && is_span == time.is_span
                {
                    time.unit = unit;
                }
            }
            Value::Both(both) => self.give_unit(&mut both[1]),
            _ => {}
        }
    }

    pub(super) fn text(self, text: Cow<'a, str>) -> Value<'a> {
        match (self.meaning() == Meaning::NumberText).then(|| json::number_in(&text)).flatten() {
            Some(number) => Value::both(Value::Text(text), number),
            None => Value::Text(text),
        }
    }

    pub(super) fn bytes(self, bytes: Cow<'a, [u8]>, budget: &mut Budget) -> Decoded<Value<'a>> {
        Ok(match (self.meaning(), <[u8; 16]>::try_from(&*bytes)) {
            (Meaning::Decimal { scale }, _) => decimal(&bytes, scale, budget)?,
            (Meaning::BigDecimal, _) => {
                let rest = &mut &*bytes;
                let length = from_zigzag(take_varint(rest)?);
                decimal(take(rest, length)?, from_zigzag(take_varint(rest)?), budget)?
            }
            (Meaning::Uuid, Ok(uuid)) => {
                let hex = format!("{:032x}", u128::from_be_bytes(uuid));
                let text = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
                Value::both(Value::Bytes(bytes), Value::Text(text.into()))
            }
            _ => Value::Bytes(bytes),
        })
    }

    /// Returns the default of one of this record's fields, if it has one.
    pub(super) fn default_of(
        self,
        field: &'a Field,
        depth: usize,
        budget: &mut Budget,
    ) -> Decoded<Option<Value<'a>>> {
        field
            .default
            .as_ref()
            .map(|default| self.at(field.schema).default(default, depth, budget))
            .transpose()
    }

    /// Fails where Java would read another number than the definition has, or replace a character.
    fn default(self, json: &'a Json, depth: usize, budget: &mut Budget) -> Decoded<Value<'a>> {
        let depth = deeper(depth)?;
        let invalid = || "a default of the schema does not fit its field";
        // The specification ties a default to the first branch of a union, but Python does not.
        let mut branches = self.branches().inspect(|branch| budget.spent += 1 + branch.fields().len());
        let branch = branches.find(|branch| branch.fits(json) || branch.takes_as_empty(json));
        let is_float =
            |it: &Self| matches!(it.kind(), NodeType::Primitive(Primitive::Float | Primitive::Double));
        let Some(branch) = branch.or_else(|| as_double(json).and_then(|_| self.branches().find(is_float)))
        else {
            return json.is_null().then_some(Value::Null).ok_or(invalid().into());
        };
        let text = || json.as_str().ok_or_else(invalid);
        let latin_1 =
            || text()?.chars().map(u8::try_from).collect::<Result<Vec<_>, _>>().map_err(|_wide| invalid());
        let value = match branch.kind() {
            NodeType::Primitive(Primitive::Null) | NodeType::Union(_) => Value::Null,
            NodeType::Primitive(Primitive::Boolean) => Value::Bool(*json == true),
            NodeType::Primitive(Primitive::Int) => {
                let number = whole_number(json).filter(|number| i32::try_from(*number).is_ok());
                branch.integer(number.ok_or_else(invalid)?)
            }
            NodeType::Primitive(Primitive::Long) => branch.integer(whole_number(json).ok_or_else(invalid)?),
            NodeType::Primitive(Primitive::Float) if self.definition.has_java_defaults => {
                Value::float(as_double(json).ok_or_else(invalid)? as f32)
            }
            NodeType::Primitive(Primitive::Float | Primitive::Double) => {
                Value::Double(as_double(json).ok_or_else(invalid)?)
            }
            NodeType::Primitive(Primitive::String) | NodeType::Enum { .. } => branch.text(text()?.into()),
            NodeType::Primitive(Primitive::Bytes) => branch.bytes(latin_1()?.into(), budget)?,
            NodeType::Fixed { size, .. } => {
                let (mut bytes, size) = (latin_1()?, usize::try_from(*size).unwrap_or(usize::MAX));
                budget.charge(size.max(bytes.len()) / BYTES_PER_STEP)?;
                // Java pads or cuts it.
                bytes.resize(size, 0);
                branch.bytes(bytes.into(), budget)?
            }
            NodeType::Array(item) => {
                let items = json.as_array().into_iter().flatten();
                let items = items.map(|json| branch.at(*item).default(json, depth, budget));
                Value::List(items.collect::<Decoded<_>>()?)
            }
            NodeType::Map(item) => {
                let entry = |(key, json): (&'a String, _)| {
                    Ok((budget.keep(Value::text(key))?, branch.at(*item).default(json, depth, budget)?))
                };
                Value::Map(json.as_object().into_iter().flatten().map(entry).collect::<Decoded<_>>()?)
            }
            NodeType::Record { fields, .. } => {
                let field = |field: &'a Field| {
                    let json = json.get(&field.name).or(field.default.as_ref()).ok_or_else(invalid)?;
                    let name = budget.keep(Value::text(&field.name))?;
                    Ok((name, branch.at(field.schema).default(json, depth, budget)?))
                };
                Value::record(fields.iter().map(field).collect::<Decoded<_>>()?, branch.aliases())
            }
        };
        budget.keep(value)
    }

    fn fits(self, default: &Json) -> bool {
        match self.kind() {
            NodeType::Primitive(Primitive::Null) => default.is_null(),
            NodeType::Primitive(Primitive::Boolean) => default.is_boolean(),
            NodeType::Primitive(Primitive::Int | Primitive::Long) if !self.definition.has_java_defaults => {
                default.is_i64()
            }
            NodeType::Primitive(Primitive::Int | Primitive::Long | Primitive::Float | Primitive::Double) => {
                default.is_number()
            }
            NodeType::Primitive(_) | NodeType::Fixed { .. } | NodeType::Enum { .. } => default.is_string(),
            NodeType::Array(_) => default.is_array(),
            NodeType::Map(_) | NodeType::Record { .. } => default.is_object(),
            NodeType::Union(_) => false,
        }
    }

    /// Returns whether a default of another type, such as null, stands for `[]` or `{}`. Java looks only at its items.
    fn takes_as_empty(self, default: &Json) -> bool {
        let can_be_empty = match self.kind() {
            NodeType::Array(_) | NodeType::Map(_) => true,
            NodeType::Record { fields, .. } => fields.iter().all(|field| field.default.is_some()),
            _ => false,
        };
        let has_items = default.as_array().is_some_and(|items| !items.is_empty())
            || default.as_object().is_some_and(|members| !members.is_empty());
        self.definition.has_java_defaults && can_be_empty && !has_items
    }
}

/// Returns an integer, even if it is written as `1.0` or `1e3`.
fn whole_number(json: &Json) -> Option<i64> {
    let is_whole = |number: &f64| number.fract() == 0.0 && number.abs() < i64::MAX as f64;
    json.as_i64().or_else(|| json.as_f64().filter(is_whole).map(|number| number as i64))
}

/// Converts a big-endian two's complement integer with a scale.
fn decimal<'a>(unscaled: &[u8], scale: i64, budget: &mut Budget) -> Decoded<Value<'a>> {
    if unscaled.len() > MAX_DECIMAL_BYTES {
        return Err(format!("a decimal has more than {MAX_DECIMAL_BYTES} bytes").into());
    }
    budget.charge(unscaled.len().pow(2) / (16 * BYTES_PER_STEP))?;
    let number = num_bigint::BigInt::from_signed_bytes_be(unscaled);
    let (sign, digits) =
        (if number.sign() == num_bigint::Sign::Minus { "-" } else { "" }, number.magnitude());
    let text = match usize::try_from(scale) {
        Ok(0) => number.to_string(),
        Ok(scale @ ..=MAX_PLAIN_SCALE) => {
            let padded = format!("{digits:0width$}", width = scale + 1);
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => format!("{number}e{}", scale.saturating_neg()),
    };
    Ok(Value::Decimal(text.into()))
}
