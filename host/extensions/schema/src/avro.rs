//! Avro schema parser, covering what is needed for decoding, and for equality and compatibility checks.
//!
//! Names are not validated against Avro's naming rules: client libraries generate them, and some use `$`.
//!
//! Source: the Avro specification, 1.12.

mod resolution;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value};

pub(crate) use self::resolution::{StepBudget, can_read};

/// Index of a [`Node`].
pub(crate) type NodeId = usize;

/// An Avro schema as a graph. Nodes are in definition order, so equal schemas have equal graphs.
#[derive(Debug)]
pub(crate) struct AvroSchema {
    pub(crate) nodes: Vec<Node>,
    pub(crate) root: NodeId,
    pub(crate) aliases: Aliases,
}

/// Aliases that map a writer's names to the names in this schema. They do not affect schema equality.
#[derive(Debug, Default)]
pub(crate) struct Aliases {
    /// Alias → name of a record, enum or fixed type, both as full names.
    pub(crate) types: HashMap<String, String>,
    /// Record's full name → field alias → field name.
    pub(crate) fields: HashMap<String, HashMap<String, String>>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Node {
    pub(crate) node_type: NodeType,
    /// Additional attributes, such as logical types and language-specific class names.
    pub(crate) attributes: BTreeMap<String, Value>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum NodeType {
    Primitive(Primitive),
    Array(NodeId),
    Map(NodeId),
    Union(Vec<NodeId>),
    Fixed { name: String, size: u64 },
    Enum { name: String, symbols: Vec<String>, default: Option<Value> },
    Record { name: String, fields: Vec<Field> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Primitive {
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
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) schema: NodeId,
    pub(crate) default: Option<Value>,
    attributes: BTreeMap<String, Value>,
}

impl PartialEq for AvroSchema {
    fn eq(&self, other: &Self) -> bool {
        (self.root, &self.nodes) == (other.root, &other.nodes)
    }
}

impl Primitive {
    fn from_name(name: &str) -> Option<Self> {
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

impl AvroSchema {
    /// Parses a schema definition.
    ///
    /// # Errors
    /// Returns a human-readable description of the problem.
    pub(crate) fn parse(definition: &[u8]) -> Result<Self, String> {
        let value: Value =
            serde_json::from_slice(definition).map_err(|error| format!("invalid JSON: {error}"))?;
        let mut reader = Parser::default();
        let root = reader.read(&value, "")?;
        Ok(Self { nodes: reader.nodes, root, aliases: reader.aliases })
    }

    pub(crate) fn is_union(&self) -> bool {
        matches!(self.nodes[self.root].node_type, NodeType::Union(_))
    }
}

/// Returns a full name without its namespace.
fn simple_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

#[derive(Default)]
struct Parser {
    nodes: Vec<Node>,
    names: HashMap<String, NodeId>,
    aliases: Aliases,
}

impl Parser {
    /// Recursion depth is bounded by the JSON parser's nesting limit.
    fn read(&mut self, value: &Value, namespace: &str) -> Result<NodeId, String> {
        match value {
            Value::String(name) => self.resolve_name(name, namespace),
            Value::Array(branches) => {
                let branches = branches.iter().map(|branch| self.read(branch, namespace));
                let branches: Vec<NodeId> = branches.collect::<Result<_, _>>()?;
                if branches.iter().any(|branch| matches!(self.nodes[*branch].node_type, NodeType::Union(_))) {
                    return Err("a union directly contains another union".to_owned());
                }
                Ok(self.add(NodeType::Union(branches), BTreeMap::new()))
            }
            Value::Object(attributes) => self.object(attributes, namespace),
            other => Err(format!("{other} is not a schema")),
        }
    }

    fn resolve_name(&mut self, name: &str, namespace: &str) -> Result<NodeId, String> {
        if let Some(primitive) = Primitive::from_name(name) {
            return Ok(self.add(NodeType::Primitive(primitive), BTreeMap::new()));
        }
        let known = self.names.get(&full_name(name, namespace)).or_else(|| self.names.get(name));
        known.copied().ok_or_else(|| format!("{name:?} is used before it is defined"))
    }

    fn object(&mut self, attributes: &Map<String, Value>, namespace: &str) -> Result<NodeId, String> {
        let kind = match attributes.get("type") {
            Some(Value::String(kind)) => kind.as_str(),
            // `type` holds a nested schema instead of a type name.
            Some(nested) => return self.read(nested, namespace),
            None => return Err("a schema has no type".to_owned()),
        };
        let required = |name: &str| attributes.get(name).ok_or_else(|| format!("{kind} has no {name}"));
        let node_type = match kind {
            "array" => NodeType::Array(self.read(required("items")?, namespace)?),
            "map" => NodeType::Map(self.read(required("values")?, namespace)?),
            "fixed" => {
                let size = required("size")?
                    .as_u64()
                    .ok_or("the size of a fixed type is not a non-negative integer")?;
                return self.parse_named_type(attributes, namespace, |_, name, _| {
                    Ok(NodeType::Fixed { name, size })
                });
            }
            "enum" => {
                let symbols =
                    required("symbols")?.as_array().ok_or("the symbols of an enum are not an array")?;
                let symbol = |symbol: &Value| {
                    symbol.as_str().map(str::to_owned).ok_or("an enum symbol is not a string")
                };
                let symbols: Vec<String> = symbols.iter().map(symbol).collect::<Result<_, _>>()?;
                let default = attributes.get("default").cloned();
                return self.parse_named_type(attributes, namespace, |_, name, _| {
                    Ok(NodeType::Enum { name, symbols, default })
                });
            }
            "record" | "error" => {
                let fields =
                    required("fields")?.as_array().ok_or("the fields of a record are not an array")?;
                return self.parse_named_type(attributes, namespace, |reader, name, namespace| {
                    let fields = fields.iter().map(|field| reader.field(field, &name, namespace));
                    Ok(NodeType::Record {
                        fields: fields.collect::<Result<_, String>>()?,
                        name: name.clone(),
                    })
                });
            }
            name => match Primitive::from_name(name) {
                Some(primitive) => NodeType::Primitive(primitive),
                None => return self.resolve_name(name, namespace),
            },
        };
        Ok(self.add(node_type, extra_attributes(attributes)))
    }

    /// Parses a named type, which may refer to itself by that name.
    fn parse_named_type(
        &mut self,
        attributes: &Map<String, Value>,
        namespace: &str,
        read: impl FnOnce(&mut Self, String, &str) -> Result<NodeType, String>,
    ) -> Result<NodeId, String> {
        let name = attributes.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
        let name = name.ok_or("a record, enum or fixed type has no name")?;
        let name = full_name(name, attributes.get("namespace").and_then(Value::as_str).unwrap_or(namespace));
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace).to_owned();
        for alias in aliases(attributes) {
            self.aliases.types.insert(full_name(alias, &namespace), name.clone());
        }
        // Reserve the node first, so that the type can refer to itself.
        let id = self.add(NodeType::Primitive(Primitive::Null), extra_attributes(attributes));
        if self.names.insert(name.clone(), id).is_some() {
            return Err(format!("{name:?} is defined twice"));
        }
        self.nodes[id].node_type = read(self, name, &namespace)?;
        Ok(id)
    }

    fn field(&mut self, value: &Value, record: &str, namespace: &str) -> Result<Field, String> {
        let attributes = value.as_object().ok_or("a field is not an object")?;
        let name = attributes.get("name").and_then(Value::as_str).ok_or("a field has no name")?;
        let schema = attributes.get("type").ok_or_else(|| format!("field {name:?} has no type"))?;
        for alias in aliases(attributes) {
            let field_aliases = self.aliases.fields.entry(record.to_owned()).or_default();
            field_aliases.insert(alias.to_owned(), name.to_owned());
        }
        Ok(Field {
            name: name.to_owned(),
            schema: self.read(schema, namespace)?,
            default: attributes.get("default").cloned(),
            attributes: extra_attributes(attributes),
        })
    }

    fn add(&mut self, node_type: NodeType, attributes: BTreeMap<String, Value>) -> NodeId {
        self.nodes.push(Node { node_type, attributes });
        self.nodes.len() - 1
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

fn aliases(attributes: &Map<String, Value>) -> impl Iterator<Item = &str> {
    attributes.get("aliases").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// Returns the attributes that the graph does not model, excluding documentation.
fn extra_attributes(attributes: &Map<String, Value>) -> BTreeMap<String, Value> {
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
    let extra_attributes = attributes.iter().filter(|(name, _)| !KNOWN.contains(&name.as_str()));
    extra_attributes
        .filter(|(name, value)| *name != "order" || *value != "ascending")
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
