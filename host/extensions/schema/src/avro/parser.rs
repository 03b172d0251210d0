//! Parser from the JSON of a definition to its graph.
//!
//! Releases of Pulsar differ in what they store, and keep their definitions through an upgrade. The parser therefore
//! fails only if a definition has no meaning. Anything else that Pulsar 4.2.4 refuses is a [flaw](AvroSchema::flaw).
//!
//! Source: `Schema.Parser` of Avro 1.12 for Java, and Pulsar's `StructSchemaDataValidator`.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Map, Value};

use super::{Aliases, AvroSchema, Field, Node, NodeId, NodeType, Primitive, json, simple_name};

/// Maximum length of a type's full name, or of a field's name. It is copied for each alias, and a namespace for each use.
const MAX_NAME_BYTES: usize = 1_024;

/// The size of the largest array in Java.
const MAX_FIXED_BYTES: u64 = i32::MAX as u64 - 8;

/// Stands for a named type until its definition ends.
const INCOMPLETE: NodeType = NodeType::Primitive(Primitive::Null);

type Attributes = Map<String, Value>;

pub(super) fn parse(definition: &[u8]) -> Result<AvroSchema, String> {
    let (value, has_trailing_text) = json::parse(definition)?;
    let mut parser = Parser::default();
    parser
        .require(!has_trailing_text, || "text follows the definition; comments must precede its end".into());
    let root = parser.read(&value, "")?;
    let Parser { nodes, undefined, aliases, flaw, .. } = parser;
    if let Some(name) = undefined.keys().next() {
        return Err(format!("the type {name:?} is not defined"));
    }
    let flaw = flaw.or_else(|| nodes.iter().find_map(|node| check_members(&node.node_type, &nodes).err()));
    Ok(AvroSchema { nodes, root, aliases, flaw })
}

#[derive(Default)]
struct Parser {
    nodes: Vec<Node>,
    /// The first definition of each full name.
    names: HashMap<String, NodeId>,
    /// Nodes that are reserved for names whose definitions must follow.
    undefined: BTreeMap<String, NodeId>,
    aliases: Aliases,
    flaw: Option<String>,
}

impl Parser {
    /// Recursion depth is bounded by the JSON parser's nesting limit.
    fn read(&mut self, value: &Value, namespace: &str) -> Result<NodeId, String> {
        match value {
            Value::String(name) => Ok(self.resolve_name(name, namespace)),
            Value::Array(branches) => self.union(branches, namespace),
            Value::Object(attributes) => self.object(attributes, namespace),
            other => Err(format!("{other} is not a schema")),
        }
    }

    fn resolve_name(&mut self, name: &str, namespace: &str) -> NodeId {
        if let Some(primitive) = Primitive::from_name(name) {
            return self.add(NodeType::Primitive(primitive), BTreeMap::new());
        }
        self.require(!name.starts_with('.'), || format!("the reference {name:?} starts with a dot"));
        let full = full_name(name, namespace);
        let known = self.names.get(&full).or_else(|| self.names.get(name));
        if let Some(id) = known.or_else(|| self.undefined.get(&full)) {
            return *id;
        }
        let id = self.add(INCOMPLETE, BTreeMap::new());
        self.undefined.insert(full, id);
        id
    }

    fn union(&mut self, values: &[Value], namespace: &str) -> Result<NodeId, String> {
        let mut branches = Vec::new();
        for value in values {
            let branch = self.read(value, namespace)?;
            if matches!(self.nodes[branch].node_type, NodeType::Union(_)) {
                return Err("a union directly contains another union".to_owned());
            }
            branches.push(branch);
        }
        Ok(self.add(NodeType::Union(branches), BTreeMap::new()))
    }

    fn object(&mut self, attributes: &Attributes, namespace: &str) -> Result<NodeId, String> {
        let kind = match attributes.get("type").ok_or("a schema has no type")? {
            Value::String(kind) => kind.as_str(),
            nested => {
                self.require(false, || "the type of a schema is another schema instead of a name".into());
                return self.read(nested, namespace);
            }
        };
        let node_type = match (kind, Primitive::from_name(kind)) {
            (_, Some(primitive)) => NodeType::Primitive(primitive),
            ("array", _) => NodeType::Array(self.read(required(attributes, kind, "items")?, namespace)?),
            ("map", _) => NodeType::Map(self.read(required(attributes, kind, "values")?, namespace)?),
            ("record" | "error" | "enum" | "fixed", _) => return self.named(kind, attributes, namespace),
            (name, _) => return Ok(self.resolve_name(name, namespace)),
        };
        Ok(self.add(node_type, extra_attributes(attributes)))
    }

    /// Parses a named type. If the name is taken, references still go to its first definition.
    fn named(&mut self, kind: &str, attributes: &Attributes, namespace: &str) -> Result<NodeId, String> {
        let (name, id) = self.declare(attributes, namespace)?;
        self.nodes[id].node_type = match kind {
            "enum" => enumeration(name.clone(), attributes)?,
            "fixed" => fixed(name.clone(), attributes)?,
            _ => {
                let values = required(attributes, kind, "fields")?.as_array();
                let mut fields = Vec::new();
                for value in values.ok_or("the fields of a record are not an array")? {
                    let field = value.as_object().ok_or("a field is not an object")?;
                    let schema = self.read(required(field, "a field", "type")?, namespace_of(&name))?;
                    fields.push(self.field(field, schema, &name)?);
                }
                NodeType::Record { name: name.clone(), fields }
            }
        };
        let first = self.names[&name];
        let is_allowed = first == id || may_repeat(&self.nodes[first].node_type, &self.nodes[id].node_type);
        self.require(is_allowed, || format!("{name:?} is defined twice"));
        Ok(id)
    }

    /// Returns the full name of a type, and reserves its node, so that the type can refer to itself.
    fn declare(&mut self, attributes: &Attributes, namespace: &str) -> Result<(String, NodeId), String> {
        let name = attributes.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
        let name = name.ok_or("a record, enum or fixed type has no name")?;
        let name = full_name(name, attributes.get("namespace").and_then(Value::as_str).unwrap_or(namespace));
        check_length(&name)?;
        let is_valid = name.split('.').all(is_name) && Primitive::from_name(&name).is_none();
        self.require(is_valid, || invalid_name(&name));
        for alias in self.aliases(attributes) {
            self.require(is_name(simple_name(alias)), || invalid_name(alias));
            self.aliases.types.insert(full_name(alias, namespace_of(&name)), name.clone());
        }
        let id = self.undefined.remove(&name).unwrap_or_else(|| self.add(INCOMPLETE, BTreeMap::new()));
        self.nodes[id].attributes = extra_attributes(attributes);
        self.names.entry(name.clone()).or_insert(id);
        Ok((name, id))
    }

    fn field(&mut self, attributes: &Attributes, schema: NodeId, record: &str) -> Result<Field, String> {
        let name = attributes.get("name").and_then(Value::as_str).ok_or("a field has no name")?;
        check_length(name)?;
        let aliases = Vec::from_iter(self.aliases(attributes).into_iter().map(str::to_owned));
        if !aliases.is_empty() {
            let of_record = self.aliases.fields.entry(record.to_owned()).or_default();
            of_record.extend(aliases.iter().map(|alias| (alias.clone(), name.to_owned())));
        }
        let mut default = attributes.get("default").cloned();
        if let Some(Value::String(text)) = &default
            && matches!(
                self.nodes[schema].node_type,
                NodeType::Primitive(Primitive::Float | Primitive::Double)
            )
        {
            let number = java_double(text);
            self.require(number.is_some(), || {
                format!("the default of field {name:?} is not a decimal number")
            });
            default = number.map(json::double).or(default);
        }
        let mut attributes = extra_attributes(attributes);
        if let Some(order) = attributes.remove("order") {
            match order.as_str().unwrap_or_default().to_ascii_lowercase().as_str() {
                "ascending" => {}
                order @ ("descending" | "ignore") => attributes.extend([("order".to_owned(), order.into())]),
                _ => self.require(false, || format!("field {name:?} has an unknown order")),
            }
        }
        Ok(Field { name: name.to_owned(), schema, default, aliases, attributes })
    }

    fn aliases<'a>(&mut self, attributes: &'a Attributes) -> Vec<&'a str> {
        let Some(aliases) = attributes.get("aliases") else { return Vec::new() };
        let is_valid = aliases.as_array().is_some_and(|all| all.iter().all(Value::is_string));
        self.require(is_valid, || "aliases are not an array of strings".into());
        aliases.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
    }

    fn add(&mut self, node_type: NodeType, attributes: BTreeMap<String, Value>) -> NodeId {
        self.nodes.push(Node { node_type, attributes });
        self.nodes.len() - 1
    }

    /// Records the first flaw.
    fn require(&mut self, is_met: bool, flaw: impl FnOnce() -> String) {
        if !is_met {
            self.flaw.get_or_insert_with(flaw);
        }
    }
}

fn required<'a>(attributes: &'a Attributes, owner: &str, name: &str) -> Result<&'a Value, String> {
    attributes.get(name).ok_or_else(|| match attributes.get("name").and_then(Value::as_str) {
        Some(own) => format!("{owner} named {own:?} has no {name}"),
        None => format!("{owner} has no {name}"),
    })
}

fn check_length(name: &str) -> Result<(), String> {
    if name.len() > MAX_NAME_BYTES {
        return Err(format!("a name is longer than {MAX_NAME_BYTES} bytes"));
    }
    Ok(())
}

fn enumeration(name: String, attributes: &Attributes) -> Result<NodeType, String> {
    let symbols = required(attributes, "enum", "symbols")?.as_array();
    let symbols = symbols.ok_or("the symbols of an enum are not an array")?.iter();
    let symbols = symbols.map(|it| it.as_str().map(str::to_owned).ok_or("an enum symbol is not a string"));
    let default = attributes.get("default").filter(|default| default.is_string()).cloned();
    Ok(NodeType::Enum { name, symbols: symbols.collect::<Result<_, _>>()?, default })
}

fn fixed(name: String, attributes: &Attributes) -> Result<NodeType, String> {
    let size = required(attributes, "fixed", "size")?.as_u64();
    Ok(NodeType::Fixed { name, size: size.ok_or("the size of a fixed type is not a non-negative integer")? })
}

/// Returns whether Pulsar accepts a second definition of a name. For a record, it does so only inside the first.
fn may_repeat(first: &NodeType, second: &NodeType) -> bool {
    match (first, second) {
        (NodeType::Enum { symbols, .. }, NodeType::Enum { symbols: others, .. }) => symbols == others,
        (_, NodeType::Record { .. }) => *first == INCOMPLETE,
        _ => first == second,
    }
}

/// Returns the flaw, if any, among the fields, symbols or branches of a type.
fn check_members(node_type: &NodeType, nodes: &[Node]) -> Result<(), String> {
    let members: Vec<&str> = match node_type {
        NodeType::Record { fields, .. } => fields.iter().map(|field| field.name.as_str()).collect(),
        NodeType::Enum { name, symbols, default: Some(default) }
            if symbols.iter().all(|it| default != it) =>
        {
            return Err(format!("the default of {name:?} is not one of its symbols"));
        }
        NodeType::Enum { symbols, .. } => symbols.iter().map(String::as_str).collect(),
        NodeType::Union(branches) => branches.iter().map(|id| nodes[*id].node_type.name()).collect(),
        NodeType::Fixed { name, size } if *size > MAX_FIXED_BYTES => {
            return Err(format!("the size of {name:?} exceeds {MAX_FIXED_BYTES}"));
        }
        _ => return Ok(()),
    };
    let mut seen = HashSet::new();
    for member in members {
        if !matches!(node_type, NodeType::Union(_)) && !is_name(member) {
            return Err(invalid_name(member));
        }
        if !seen.insert(member) {
            return Err(format!("{:?} has {member:?} twice", node_type.name()));
        }
    }
    Ok(())
}

/// Pulsar adds `$` to Avro's rule. Rust has no test for Java's letters and digits, so this accepts a few more.
fn is_name(name: &str) -> bool {
    let is_allowed = |it: char| (it.is_alphanumeric() && it.len_utf16() == 1) || matches!(it, '_' | '$');
    name.starts_with(|first: char| !first.is_numeric()) && name.chars().all(is_allowed)
}

fn invalid_name(name: &str) -> String {
    format!(
        "{name:?} is not a valid name; use letters, digits, _ and $, with no digit first, and no primitive type"
    )
}

/// Parses a number as Java's `Double.parseDouble` does, except in hexadecimal.
fn java_double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|it| it <= ' ');
    if matches!(text.trim_start_matches(['+', '-']), "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let digits = text.trim_suffix(['f', 'F', 'd', 'D']);
    digits.parse().ok().filter(|_| digits.contains(|it: char| it.is_ascii_digit()))
}

fn full_name(name: &str, namespace: &str) -> String {
    match name.rsplit_once('.').unwrap_or((namespace, name)) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    }
}

fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

/// Returns the attributes that the graph does not model, excluding documentation.
fn extra_attributes(attributes: &Attributes) -> BTreeMap<String, Value> {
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
    extra_attributes.map(|(name, value)| (name.clone(), value.clone())).collect()
}
