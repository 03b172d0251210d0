//! What an Avro definition says about a value beyond its encoding. Both Avro and JSON schemas have such a definition.

use std::borrow::Cow;
use std::collections::HashMap;

use serde_json::Value as Json;

use super::value::NANOS_PER_DAY;
use super::{
    BYTES_PER_STEP, Budget, Decoded, NANOS_PER_MILLI, Value, deeper, from_zigzag, json, take, take_varint,
};
use crate::avro::{AvroSchema, Field, Node, NodeId, NodeType, Primitive};

/// Maximum size of a decimal's unscaled value, which takes quadratic time to convert. It holds 1,200 digits.
const MAX_DECIMAL_BYTES: usize = 512;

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
    type_aliases: HashMap<String, String>,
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
    pub(super) fn new(definition: &[u8]) -> Result<Self, String> {
        let AvroSchema { nodes, root, mut aliases } = AvroSchema::parse(definition)?;
        let fields = nodes.iter().map(|node| {
            let NodeType::Record { name, fields } = &node.node_type else { return HashMap::new() };
            let mut indexes: HashMap<_, _> = fields.iter().map(|field| field.name.clone()).zip(0..).collect();
            for (alias, field) in aliases.fields.remove(name).unwrap_or_default() {
                let index = indexes[&field];
                indexes.entry(alias).or_insert(index);
            }
            indexes
        });
        let (fields, meanings) = (fields.collect(), nodes.iter().map(meaning).collect());
        Ok(Self { root, nodes, meanings, fields, type_aliases: aliases.types })
    }

    pub(super) fn root(&self) -> Type<'_> {
        Type { definition: self, id: self.root }
    }

    pub(super) fn types(&self) -> impl Iterator<Item = Type<'_>> {
        (0..self.nodes.len()).map(|id| Type { definition: self, id })
    }
}

/// Sources: the Avro specification 1.12, and Debezium's documentation of its temporal types.
fn meaning(node: &Node) -> Meaning {
    let attribute = |name| node.attributes.get(name).and_then(Json::as_str);
    let time = |unit, is_span| Meaning::Time { unit, is_span };
    let record = match &node.node_type {
        NodeType::Record { name, .. } => Some(name.as_str()),
        _ => None,
    };
    let name = attribute("logicalType").or(attribute("connect.name")).or(attribute("java-class")).or(record);
    let name = name.unwrap_or_default();
    match name.strip_prefix("local-").unwrap_or(name) {
        "date" | "io.debezium.time.Date" => time(NANOS_PER_DAY, false),
        "timestamp-millis" | "io.debezium.time.Timestamp" | "java.util.Date" | "java.sql.Timestamp" => {
            time(NANOS_PER_MILLI, false)
        }
        "timestamp-micros" | "io.debezium.time.MicroTimestamp" => time(1_000, false),
        "timestamp-nanos" | "io.debezium.time.NanoTimestamp" => time(1, false),
        "time-millis" | "io.debezium.time.Time" => time(NANOS_PER_MILLI, true),
        "time-micros" | "io.debezium.time.MicroTime" | "io.debezium.time.MicroDuration" => time(1_000, true),
        "io.debezium.time.NanoTime" => time(1, true),
        "java.time.Instant" | "java.time.OffsetDateTime" | "java.time.ZonedDateTime" => {
            Meaning::JavaTime { is_span: false }
        }
        "java.time.Duration" => Meaning::JavaTime { is_span: true },
        "decimal" => {
            Meaning::Decimal { scale: node.attributes.get("scale").and_then(Json::as_i64).unwrap_or(0) }
        }
        "big-decimal" => Meaning::BigDecimal,
        "java.math.BigDecimal" | "java.math.BigInteger" => Meaning::NumberText,
        "uuid" => Meaning::Uuid,
        _ => Meaning::Plain,
    }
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
        self.definition.fields[self.id].get(name).map(|index| &self.fields()[*index])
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
            NodeType::Primitive(primitive) => format!("{primitive:?}").to_lowercase(),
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

    fn default(self, json: &'a Json, depth: usize, budget: &mut Budget) -> Decoded<Value<'a>> {
        let depth = deeper(depth)?;
        // The specification ties a default to the first branch of a union, but Python does not.
        let mut branches = self.branches().inspect(|_| budget.spent += 1);
        let invalid = || "a default of the schema does not fit its field";
        let branch = branches.find(|branch| branch.fits(json));
        let Some(branch) = branch else {
            return json.is_null().then_some(Value::Null).ok_or(invalid().into());
        };
        let value = match (json, branch.kind()) {
            (Json::Null, _) => Value::Null,
            (Json::Bool(flag), _) => Value::Bool(*flag),
            (Json::Number(number), NodeType::Primitive(Primitive::Int | Primitive::Long)) => {
                branch.integer(number.as_i64().ok_or_else(invalid)?)
            }
            (Json::Number(number), _) => Value::Double(number.as_f64().ok_or_else(invalid)?),
            (Json::String(text), NodeType::Primitive(Primitive::Bytes) | NodeType::Fixed { .. }) => {
                let bytes: Option<Vec<u8>> = text.chars().map(|byte| u8::try_from(byte).ok()).collect();
                branch.bytes(bytes.ok_or_else(invalid)?.into(), budget)?
            }
            (Json::String(text), _) => branch.text(text.into()),
            (Json::Array(items), _) => {
                let item = branch.items().ok_or_else(invalid)?;
                Value::List(
                    items.iter().map(|json| item.default(json, depth, budget)).collect::<Decoded<_>>()?,
                )
            }
            (Json::Object(entries), NodeType::Map(item)) => {
                let entry = |(key, json): (&'a String, _)| {
                    Ok((budget.keep(Value::text(key))?, branch.at(*item).default(json, depth, budget)?))
                };
                Value::Map(entries.iter().map(entry).collect::<Decoded<_>>()?)
            }
            (Json::Object(entries), _) => {
                let field = |field: &'a Field| {
                    let json = entries.get(&field.name).or(field.default.as_ref()).ok_or_else(invalid)?;
                    let name = budget.keep(Value::text(&field.name))?;
                    Ok((name, branch.at(field.schema).default(json, depth, budget)?))
                };
                Value::Map(branch.fields().iter().map(field).collect::<Decoded<_>>()?)
            }
        };
        budget.keep(value)
    }

    fn fits(self, default: &Json) -> bool {
        match self.kind() {
            NodeType::Primitive(Primitive::Null) => default.is_null(),
            NodeType::Primitive(Primitive::Boolean) => default.is_boolean(),
            NodeType::Primitive(Primitive::Int | Primitive::Long) => default.is_i64(),
            NodeType::Primitive(Primitive::Float | Primitive::Double) => default.is_number(),
            NodeType::Primitive(_) | NodeType::Fixed { .. } | NodeType::Enum { .. } => default.is_string(),
            NodeType::Array(_) => default.is_array(),
            NodeType::Map(_) | NodeType::Record { .. } => default.is_object(),
            NodeType::Union(_) => false,
        }
    }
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
