//! What the schemas of a JSON payload say about one of its values. The data need not follow them: serializers such as
//! Jackson even write other names.

use serde_json::{Map, Value as Json};

use crate::avro::{Field, NodeId, NodeType, Primitive};
use crate::decode::avro::encode::{NIL_UUID, empty_branch, empty_symbol, encode, is_plain_string};
use crate::decode::hints::{Meaning, Type};
use crate::decode::redaction::Action;
use crate::decode::redaction::planner::Planner;
use crate::decode::redaction::spelling::is_similar;
use crate::decode::{Decoded, deeper};

#[derive(Clone, Default)]
pub(in crate::decode) struct Declared<'a> {
    /// Its types in the message's schema.
    pub(super) types: Vec<Type<'a>>,
    /// Its types in the topic's latest schema, which may have other names for a field.
    latest: Vec<Type<'a>>,
    /// Whether any value is allowed.
    is_free: bool,
    is_required: bool,
}

pub(super) type DeclaredKey = ([Vec<NodeId>; 2], [bool; 2]);

/// Java declares `Object` as a record without fields, and writes its other classes in ways of their own.
pub(in crate::decode) fn is_java(declared: Type<'_>) -> bool {
    matches!(declared.kind(), NodeType::Record { name, .. } if name.starts_with("java."))
}

impl<'a> Declared<'a> {
    pub(in crate::decode) fn root(writer: Option<Type<'a>>, latest: Option<Type<'a>>) -> Self {
        let (types, latest) = (Vec::from_iter(writer), Vec::from_iter(latest));
        Self { types, latest, is_free: writer.is_none(), is_required: false }
    }

    pub(super) fn key(&self) -> DeclaredKey {
        let ids = [&self.types, &self.latest].map(|types| types.iter().map(|it| it.id).collect());
        (ids, [self.is_free, self.is_required])
    }

    /// Returns the types that a value other than null can have.
    pub(super) fn branches(&self) -> impl Iterator<Item = Type<'a>> {
        self.types.iter().flat_map(|it| it.branches()).filter(|it| !it.is_null())
    }

    pub(super) fn is_free(&self) -> bool {
        self.is_free || self.branches().any(is_java)
    }

    /// Returns whether the value is a time, which Jackson may write as a list of numbers.
    pub(super) fn is_time(&self) -> bool {
        self.branches().any(|it| matches!(it.meaning(), Meaning::Time { .. }))
    }

    fn records(&self) -> impl Iterator<Item = Type<'a>> {
        self.types.iter().chain(&self.latest).flat_map(|it| it.branches())
    }

    /// Returns the names of the fields that either schema has here.
    pub(super) fn field_names(&self) -> impl Iterator<Item = &'a str> {
        self.records().flat_map(Type::fields).map(|field| field.name.as_str())
    }

    /// Returns whether one record has both fields.
    pub(super) fn has_both(&self, one: &str, other: &str) -> bool {
        let has_both = |record: Type<'_>| record.field(one).is_some() && record.field(other).is_some();
        self.records().any(has_both)
    }

    /// Returns all names and aliases of the field that has this one.
    pub(super) fn aliases(&self, name: &str) -> Vec<&'a str> {
        self.records().flat_map(|it| it.names_of(name)).collect()
    }

    /// Steps to the member with a name, or to any item.
    pub(super) fn inner(&self, name: Option<&str>) -> Self {
        let field = |record: Type<'a>| -> Option<&'a Field> {
            let name = name?;
            let by_alias = || self.aliases(name).into_iter().find_map(|alias| record.field(alias));
            let similar = || record.fields().iter().find(|field| is_similar(&field.name, name));
            record.field(name).or_else(by_alias).or_else(similar)
        };
        let part = |parent: Type<'a>| parent.items().or_else(|| Some(parent.at(field(parent)?.schema)));
        let is_required = |record: Type<'a>| {
            field(record)
                .is_some_and(|it| it.default.is_none() && !record.at(it.schema).branches().any(Type::is_null))
        };
        let distinct = |mut types: Vec<Type<'a>>| {
            types.sort_by_key(|it| it.id);
            types.dedup_by_key(|it| it.id);
            types
        };
        Self {
            types: distinct(self.branches().filter(|it| !is_java(*it)).filter_map(part).collect()),
            latest: distinct(self.latest.iter().flat_map(|it| it.branches()).filter_map(part).collect()),
            is_free: self.is_free(),
            is_required: self.branches().any(|it| !is_java(it) && is_required(it)),
        }
    }

    /// Returns whether the result of an action has one of the declared types.
    pub(super) fn permits(&self, action: &Action) -> bool {
        let is_number = |it: Type<'_>| matches!(it.meaning(), Meaning::Decimal { .. } | Meaning::NumberText);
        let is_object =
            |it: Type<'_>| matches!(it.kind(), NodeType::Record { name, .. } if name == "java.lang.Object");
        // JSON has bytes in base64.
        let holds = |it: Type<'_>, value: &Json| {
            (*it.kind() != NodeType::Primitive(Primitive::Bytes) || value == "")
                && encode(it, value).is_some()
        };
        self.branches().next().is_none()
            || self.branches().any(is_object)
            || match action {
                Action::Remove | Action::Replace(Json::Null) => !self.is_required,
                Action::Replace(value) => {
                    self.branches().any(|it| holds(it, value) || (is_number(it) && value.is_number()))
                }
                Action::KeepLast(_) | Action::Hash => self.branches().any(is_plain_string),
            }
    }

    /// Returns whether a hidden value cannot be absent, and is a time or a decimal.
    pub(super) fn needs_zero(&self) -> bool {
        self.is_required && self.branches().any(|it| !matches!(it.meaning(), Meaning::Plain | Meaning::Uuid))
    }

    /// Returns the text that replaces a hidden value, or `None` if it may be absent.
    pub(super) fn placeholder(&self, planner: &mut Planner<'_>) -> Decoded<Option<String>> {
        let required = self.types.first().filter(|_| self.is_required);
        required.map(|declared| Ok(empty(planner, *declared, 0)?.to_string())).transpose()
    }

    /// Returns an object with only the members that the schema requires.
    pub(super) fn empty_object(&self, planner: &mut Planner<'_>) -> Decoded<String> {
        match self.branches().find(|it| !it.fields().is_empty() && !is_java(*it)) {
            Some(record) => Ok(empty(planner, record, 0)?.to_string()),
            None => Ok("{}".to_owned()),
        }
    }
}

fn empty(planner: &mut Planner<'_>, declared: Type<'_>, depth: usize) -> Decoded<Json> {
    let depth = deeper(depth)?;
    planner.charge(1 + declared.fields().len())?;
    Ok(match (declared.kind(), declared.meaning()) {
        (NodeType::Union(_), _) => empty(planner, empty_branch(declared)?.1, depth)?,
        (_, Meaning::Uuid) => NIL_UUID.into(),
        // See `Edit::Zero`. Here the form is unknown.
        (_, meaning) if meaning != Meaning::Plain => Json::Null,
        _ if declared.is_null() || is_java(declared) => Json::Null,
        (NodeType::Record { fields, .. }, _) => {
            let required = fields.iter().filter(|field| field.default.is_none());
            let member = |it: &Field| Ok((it.name.clone(), empty(planner, declared.at(it.schema), depth)?));
            Json::Object(required.map(member).collect::<Decoded<_>>()?)
        }
        (NodeType::Enum { symbols, default, .. }, _) => empty_symbol(symbols, default.as_ref())?.1.into(),
        (NodeType::Array(_), _) => Json::Array(Vec::new()),
        (NodeType::Map(_), _) => Json::Object(Map::new()),
        (NodeType::Primitive(Primitive::Boolean), _) => false.into(),
        (NodeType::Primitive(Primitive::String | Primitive::Bytes) | NodeType::Fixed { .. }, _) => "".into(),
        (NodeType::Primitive(Primitive::Float | Primitive::Double), _) => 0.0.into(),
        (NodeType::Primitive(_), _) => 0.into(),
    })
}
