//! Avro schema parser, covering what is needed for equality and compatibility checks.
//!
//! Names are not validated against Avro's naming rules: client libraries generate them, and some use `$`.
//!
//! Source: the Avro specification, 1.12.

mod reads;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value};

pub(crate) use self::reads::{Effort, TooComplex};

/// Index of a [`Node`].
type Id = usize;

/// An Avro schema as a graph. Nodes are in definition order, so equal schemas have equal graphs.
#[derive(Debug)]
pub(crate) struct Avro {
    nodes: Vec<Node>,
    root: Id,
    aliases: Aliases,
}

/// Aliases that map a writer's names to the names in this schema. They do not affect schema equality.
#[derive(Debug, Default)]
struct Aliases {
    /// Alias → name of a record, enum or fixed type, both as full names.
    types: HashMap<String, String>,
    /// Record's full name → field alias → field name.
    fields: HashMap<String, HashMap<String, String>>,
}

#[derive(Debug, PartialEq)]
struct Node {
    shape: Shape,
    /// Additional attributes, such as logical types and language-specific class names.
    said: BTreeMap<String, Value>,
}

#[derive(Debug, PartialEq)]
enum Shape {
    Primitive(Primitive),
    Array(Id),
    Map(Id),
    Union(Vec<Id>),
    Fixed { name: String, size: u64 },
    Enum { name: String, symbols: Vec<String>, default: Option<Value> },
    Record { name: String, fields: Vec<Field> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

#[derive(Debug, PartialEq)]
struct Field {
    name: String,
    schema: Id,
    default: Option<Value>,
    said: BTreeMap<String, Value>,
}

impl PartialEq for Avro {
    fn eq(&self, other: &Self) -> bool {
        (self.root, &self.nodes) == (other.root, &other.nodes)
    }
}

impl Primitive {
    fn of(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" => Self::Int,
            "long" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" => Self::Bytes,
            "string" => Self::String,
            _ => return None,
        })
    }
}

impl Avro {
    /// Parses a schema definition.
    ///
    /// # Errors
    /// Returns a human-readable description of the problem.
    pub(crate) fn parse(definition: &[u8]) -> Result<Self, String> {
        let value: Value =
            serde_json::from_slice(definition).map_err(|error| format!("invalid JSON: {error}"))?;
        let mut reader = Reader::default();
        let root = reader.read(&value, "")?;
        Ok(Self { nodes: reader.nodes, root, aliases: reader.aliases })
    }

    /// Returns whether this schema can read all data written with `writer`, by the rules of the Pulsar
    /// broker.
    ///
    /// # Errors
    /// Fails if the comparison exceeds the remaining `budget`.
    pub(crate) fn reads(&self, writer: &Self, effort: &mut Effort) -> Result<bool, TooComplex> {
        reads::reads(self, writer, effort)
    }

    pub(crate) fn is_union(&self) -> bool {
        matches!(self.nodes[self.root].shape, Shape::Union(_))
    }
}

/// Returns a full name without its namespace.
fn short(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

#[derive(Default)]
struct Reader {
    nodes: Vec<Node>,
    names: HashMap<String, Id>,
    aliases: Aliases,
}

impl Reader {
    /// Recursion depth is bounded by the JSON parser's nesting limit.
    fn read(&mut self, value: &Value, space: &str) -> Result<Id, String> {
        match value {
            Value::String(name) => self.named(name, space),
            Value::Array(branches) => {
                let branches: Result<Vec<Id>, String> =
                    branches.iter().map(|branch| self.read(branch, space)).collect();
                let branches = branches?;
                if branches.iter().any(|branch| matches!(self.nodes[*branch].shape, Shape::Union(_))) {
                    return Err("a union directly contains another union".to_owned());
                }
                Ok(self.add(Shape::Union(branches), BTreeMap::new()))
            }
            Value::Object(said) => self.object(said, space),
            other => Err(format!("{other} is not a schema")),
        }
    }

    fn named(&mut self, name: &str, space: &str) -> Result<Id, String> {
        if let Some(primitive) = Primitive::of(name) {
            return Ok(self.add(Shape::Primitive(primitive), BTreeMap::new()));
        }
        let known = self.names.get(&full(name, space)).or_else(|| self.names.get(name));
        known.copied().ok_or_else(|| format!("{name:?} is used before it is defined"))
    }

    fn object(&mut self, said: &Map<String, Value>, space: &str) -> Result<Id, String> {
        let kind = match said.get("type") {
            Some(Value::String(kind)) => kind.as_str(),
            // `type` holds a nested schema instead of a type name.
            Some(nested) => return self.read(nested, space),
            None => return Err("a schema has no type".to_owned()),
        };
        let part = |name: &str| said.get(name).ok_or_else(|| format!("{kind} has no {name}"));
        let shape = match kind {
            "array" => Shape::Array(self.read(part("items")?, space)?),
            "map" => Shape::Map(self.read(part("values")?, space)?),
            "fixed" => {
                let size =
                    part("size")?.as_u64().ok_or("the size of a fixed type is not a non-negative integer")?;
                return self.define(said, space, |_, name, _| Ok(Shape::Fixed { name, size }));
            }
            "enum" => {
                let symbols = part("symbols")?.as_array().ok_or("the symbols of an enum are not an array")?;
                let symbol = |symbol: &Value| {
                    symbol.as_str().map(str::to_owned).ok_or("an enum symbol is not a string")
                };
                let symbols: Vec<String> = symbols.iter().map(symbol).collect::<Result<_, _>>()?;
                let default = said.get("default").cloned();
                return self.define(said, space, |_, name, _| Ok(Shape::Enum { name, symbols, default }));
            }
            "record" | "error" => {
                let fields = part("fields")?.as_array().ok_or("the fields of a record are not an array")?;
                return self.define(said, space, |reader, name, space| {
                    let fields = fields.iter().map(|field| reader.field(field, &name, space));
                    Ok(Shape::Record { fields: fields.collect::<Result<_, String>>()?, name: name.clone() })
                });
            }
            name => match Primitive::of(name) {
                Some(primitive) => Shape::Primitive(primitive),
                None => return self.named(name, space),
            },
        };
        Ok(self.add(shape, rest(said)))
    }

    /// Parses a named type, which may refer to itself by that name.
    fn define(
        &mut self,
        said: &Map<String, Value>,
        space: &str,
        read: impl FnOnce(&mut Self, String, &str) -> Result<Shape, String>,
    ) -> Result<Id, String> {
        let name = said.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
        let name = name.ok_or("a record, enum or fixed type has no name")?;
        let name = full(name, said.get("namespace").and_then(Value::as_str).unwrap_or(space));
        let space = name.rsplit_once('.').map_or("", |(space, _)| space).to_owned();
        for alias in aliases(said) {
            self.aliases.types.insert(full(alias, &space), name.clone());
        }
        // Reserve the node first, so that the type can refer to itself.
        let id = self.add(Shape::Primitive(Primitive::Null), rest(said));
        if self.names.insert(name.clone(), id).is_some() {
            return Err(format!("{name:?} is defined twice"));
        }
        self.nodes[id].shape = read(self, name, &space)?;
        Ok(id)
    }

    fn field(&mut self, value: &Value, record: &str, space: &str) -> Result<Field, String> {
        let said = value.as_object().ok_or("a field is not an object")?;
        let name = said.get("name").and_then(Value::as_str).ok_or("a field has no name")?;
        let schema = said.get("type").ok_or_else(|| format!("field {name:?} has no type"))?;
        for alias in aliases(said) {
            let of_record = self.aliases.fields.entry(record.to_owned()).or_default();
            of_record.insert(alias.to_owned(), name.to_owned());
        }
        Ok(Field {
            name: name.to_owned(),
            schema: self.read(schema, space)?,
            default: said.get("default").cloned(),
            said: rest(said),
        })
    }

    fn add(&mut self, shape: Shape, said: BTreeMap<String, Value>) -> Id {
        self.nodes.push(Node { shape, said });
        self.nodes.len() - 1
    }
}

fn full(name: &str, space: &str) -> String {
    if name.contains('.') || space.is_empty() { name.to_owned() } else { format!("{space}.{name}") }
}

fn aliases(said: &Map<String, Value>) -> impl Iterator<Item = &str> {
    said.get("aliases").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// Returns the attributes that the graph does not model, excluding documentation.
fn rest(said: &Map<String, Value>) -> BTreeMap<String, Value> {
    const KNOWN: [&str; 11] = [
        "aliases",
        "default",
        "doc",
        "fields",
        "items",
        "name",
        "namespace",
        "size",
        "symbols",
        "type",
        "values",
    ];
    let rest = said.iter().filter(|(name, _)| !KNOWN.contains(&name.as_str()));
    rest.filter(|(name, value)| *name != "order" || *value != "ascending")
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
