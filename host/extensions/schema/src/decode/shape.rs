//! The fields and types that a schema allows, whichever its encoding.

use std::collections::{BTreeMap, VecDeque};

use super::Aliases;
use super::hints::{Definition, Meaning, Type};
use super::protobuf::descriptors::{Content, Repetition, Special, Types};
use crate::avro::{NodeType, Primitive};

/// The types of a schema. They refer to each other by index, because a type can contain itself.
#[derive(Debug)]
pub struct Shapes {
    /// The index of the payload's type.
    pub root: usize,
    /// The types.
    pub all: Vec<Shape>,
}

/// A type. Any value may also be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Any value, or one that can be read in several ways.
    Unknown,
    /// A boolean.
    Bool,
    /// A number.
    Number,
    /// A string.
    Text,
    /// Bytes.
    Bytes,
    /// A length of time, or a point in time that is read as a number.
    Time,
    /// A point in time that has no number of its own.
    Timestamp,
    /// An enum with these symbols.
    Enum {
        /// The symbols.
        symbols: Vec<String>,
        /// Whether a member can be read as a number.
        has_numbers: bool,
    },
    /// A list with items of this type.
    List(usize),
    /// A map with values of this type.
    Map(usize),
    /// A record or message.
    Record(BTreeMap<String, ShapeField>),
}

/// A field of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShapeField {
    /// The index of its type.
    pub shape: usize,
    /// Whether it counts as absent while it has its default, as a plain proto3 scalar does.
    pub hides_default: bool,
    /// Whether its name here is a former one.
    pub is_alias: bool,
}

impl Shapes {
    /// Returns the paths of the leaves nearest to the root, with `None` for the items of a list or map. It visits at most
    /// `limit` places, because types can be recursive.
    pub fn leaves(&self, limit: usize) -> Vec<Vec<Option<String>>> {
        let (mut pending, mut leaves) = (VecDeque::from([(Vec::new(), self.root)]), Vec::new());
        for _ in 0..limit {
            let Some((path, index)) = pending.pop_front() else { break };
            let below = |name: Option<&String>, shape: usize| ([&path[..], &[name.cloned()]].concat(), shape);
            match &self.all[index] {
                Shape::Record(fields) => {
                    let room = limit.saturating_sub(pending.len());
                    let fields = fields.iter().filter(|(_, field)| !field.is_alias);
                    pending.extend(fields.take(room).map(|(name, field)| below(Some(name), field.shape)));
                }
                Shape::List(item) | Shape::Map(item) => pending.push_back(below(None, *item)),
                _ => leaves.push(path),
            }
        }
        leaves
    }

    pub(super) fn single(shape: Shape) -> Self {
        Self { root: 0, all: vec![shape] }
    }

    pub(super) fn of_avro(definition: &Definition, is_json: bool) -> Self {
        let shape =
            |node: Type<'_>| node.without_null().map_or(Shape::Unknown, |node| avro_shape(node, is_json));
        // A nullable type refers to its branch, so that a record is not copied for each use.
        let mut shapes = Self { root: branch(definition.root()), all: Vec::new() };
        shapes.all.extend(definition.types().map(|node| match node.kind() {
            NodeType::Union(_) => Shape::Unknown,
            _ => shape(node),
        }));
        shapes
    }

    pub(super) fn of_protobuf(types: &Types) -> Self {
        let mut all = vec![Shape::Unknown; types.messages.len()];
        let first_enum = all.len();
        let symbols = types.enums.iter().map(|it| it.symbols.values().flatten().cloned().collect());
        all.extend(symbols.map(|symbols| Shape::Enum { symbols, has_numbers: true }));
        let add = |all: &mut Vec<Shape>, shape| {
            all.push(shape);
            all.len() - 1
        };
        let of_content = |all: &mut Vec<Shape>, content| match content {
            Content::Message(index) => index,
            Content::Enum(index) => first_enum + index,
            Content::Bool => add(all, Shape::Bool),
            Content::String => add(all, Shape::Text),
            Content::Bytes => add(all, Shape::Bytes),
            _ => add(all, Shape::Number),
        };
        for (index, message) in types.messages.iter().enumerate() {
            let fields = message.names.iter().map(|(name, index)| {
                let field = &message.fields[*index];
                let shape = match (field.repetition, field.content) {
                    (Repetition::Map, Content::Message(entry)) => {
                        let value =
                            types.messages[entry].fields.last().map_or(Content::Bytes, |it| it.content);
                        let shape = Shape::Map(of_content(&mut all, value));
                        add(&mut all, shape)
                    }
                    (Repetition::List, content) => {
                        let shape = Shape::List(of_content(&mut all, content));
                        add(&mut all, shape)
                    }
                    (_, content) => of_content(&mut all, content),
                };
                let hides_default = !field.has_presence && field.repetition == Repetition::Single;
                (name.clone(), ShapeField { shape, hides_default, is_alias: false })
            });
            let record = Shape::Record(fields.collect());
            all[index] = match message.special {
                None => record,
                Some(Special::Timestamp) => Shape::Timestamp,
                Some(Special::Duration) => Shape::Time,
                Some(Special::Wrapper | Special::Choice) => Shape::Unknown,
            };
        }
        Self { root: 0, all }
    }
}

fn branch(node: Type<'_>) -> usize {
    node.without_null().unwrap_or(node).id
}

fn avro_shape(node: Type<'_>, is_json: bool) -> Shape {
    match (node.kind(), node.meaning()) {
        (NodeType::Record { name, .. }, _) if is_json && name.starts_with("java.") => Shape::Unknown,
        (NodeType::Record { fields, .. }, _) => {
            let aliases = node.aliases().into_iter().flat_map(Aliases::names);
            let aliases = aliases.filter_map(|alias| Some((alias, node.field(alias)?)));
            let fields =
                fields.iter().map(|it| (it.name.as_str(), it)).chain(aliases).map(|(name, field)| {
                    let shape = branch(node.at(field.schema));
                    (
                        name.to_owned(),
                        ShapeField { shape, hides_default: false, is_alias: name != field.name },
                    )
                });
            Shape::Record(fields.collect())
        }
        (NodeType::Array(item), _) => Shape::List(branch(node.at(*item))),
        (NodeType::Map(item), _) => Shape::Map(branch(node.at(*item))),
        (NodeType::Enum { symbols, .. }, _) => Shape::Enum { symbols: symbols.clone(), has_numbers: is_json },
        (NodeType::Primitive(Primitive::Boolean), _) => Shape::Bool,
        (NodeType::Primitive(Primitive::String), Meaning::Plain | Meaning::Uuid) => Shape::Text,
        (NodeType::Primitive(Primitive::Bytes) | NodeType::Fixed { .. }, Meaning::Plain) if !is_json => {
            Shape::Bytes
        }
        (
            NodeType::Primitive(Primitive::Bytes | Primitive::Null) | NodeType::Fixed { .. },
            Meaning::Plain,
        ) => Shape::Unknown,
        (NodeType::Primitive(_), Meaning::Plain) | (_, Meaning::Decimal { .. } | Meaning::BigDecimal) => {
            Shape::Number
        }
        (_, Meaning::Time { .. }) if !is_json => Shape::Time,
        _ => Shape::Unknown,
    }
}
