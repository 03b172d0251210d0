//! Whether the schemas of a message have a path, and which fields its aliases lead to.

use std::collections::BTreeSet;

use super::Format;
use crate::avro::NodeType;
use crate::decode::PayloadRead;
use crate::decode::codec::Codec;
use crate::decode::hints::{Definition, Type};
use crate::decode::json::declared::is_java;
use crate::decode::protobuf::descriptors::{Content, Repetition, Special, Types};

/// Maximum number of paths that one read leads to. Only the branches of unions multiply them.
const MAX_RENAMED_PATHS: usize = 64;

impl Format {
    /// Returns whether the payload has a definition, and neither that nor the latest has a path. A map has every key, and
    /// any branch of a union counts. `None` stands for any item or key.
    pub fn lacks_path<'p>(&self, path: impl Iterator<Item = Option<&'p str>> + Clone) -> bool {
        lacks(&self.value, path)
    }

    /// Like [`lacks_path`](Self::lacks_path), for the key of a key/value schema.
    pub fn key_lacks_path<'p>(&self, path: impl Iterator<Item = Option<&'p str>> + Clone) -> bool {
        self.key.as_ref().is_some_and(|(key, _)| lacks(key, path))
    }

    /// Returns what else a read depends on because it has aliases: the same part under the names that they stand for.
    pub fn behind_aliases(&self, read: &PayloadRead) -> Vec<PayloadRead> {
        let (writer, reader, is_json) = match &self.value {
            Codec::Json(writer, reader) => (writer.as_ref(), reader.as_ref(), true),
            Codec::Avro { writer, reader, .. } => (Some(writer), reader.as_ref(), false),
            _ => return Vec::new(),
        };
        let [mut written, mut latest] =
            [writer, reader.or(writer)].map(|it| branches(it.map(Definition::root)));
        let mut paths = vec![Vec::new()];
        for step in &read.path {
            let name = step.as_deref();
            let members = members(name, (&written, &latest), is_json);
            if paths.len() * members.len() > MAX_RENAMED_PATHS {
                return vec![PayloadRead::ALL];
            }
            let extended = |path: &Vec<Option<String>>| {
                Vec::from_iter(members.iter().map(|it| [&path[..], &[it.map(str::to_owned)]].concat()))
            };
            paths = paths.iter().flat_map(extended).collect();
            let fields = latest.iter().filter_map(|record| record.field(name?));
            let names = fields.flat_map(|field| field.aliases.iter().chain([&field.name]));
            let names = Vec::from_iter(names.map(|it| Some(it.as_str())).chain([name]));
            written =
                branches(written.iter().flat_map(|it| names.iter().filter_map(|name| part(*it, *name))));
            latest = branches(latest.iter().filter_map(|it| part(*it, name)));
        }
        let others = paths.into_iter().filter(|path| *path != read.path);
        others.map(|path| PayloadRead { path, extent: read.extent }).collect()
    }
}

fn lacks<'p>(codec: &Codec, path: impl Iterator<Item = Option<&'p str>> + Clone) -> bool {
    match codec {
        Codec::Json(Some(writer), reader) | Codec::Avro { writer, reader, .. } => {
            let is_json = matches!(codec, Codec::Json(..));
            let has = |definition: &Definition, is_latest| {
                is_in_avro(definition, (is_latest, is_json), path.clone())
            };
            !(has(reader.as_ref().unwrap_or(writer), true) || has(writer, false))
        }
        Codec::Protobuf(types) => !is_in_protobuf(types, path),
        Codec::Json(None, _) | Codec::Text(_) | Codec::Primitive(..) | Codec::Unusable(_) => false,
    }
}

/// Returns the distinct branches of some types.
fn branches<'a>(types: impl IntoIterator<Item = Type<'a>>) -> Vec<Type<'a>> {
    let mut all = Vec::from_iter(types.into_iter().flat_map(Type::branches));
    all.sort_by_key(|it| it.id);
    all.dedup_by_key(|it| it.id);
    all
}

/// Returns the type of a container's items, or of the field with a name or alias.
fn part<'a>(parent: Type<'a>, name: Option<&str>) -> Option<Type<'a>> {
    parent.items().or_else(|| Some(parent.at(parent.field(name?)?.schema)))
}

/// Returns the members that one step of a path can lead to, given the types in the message's schema and in the latest.
fn members<'a>(
    name: Option<&'a str>,
    (written, latest): (&[Type<'a>], &[Type<'a>]),
    is_json: bool,
) -> BTreeSet<Option<&'a str>> {
    let Some(name) = name else { return [None].into() };
    let mut members = BTreeSet::new();
    let records = Vec::from_iter(written.iter().filter(|it| !it.fields().is_empty()).map(|it| Some(*it)));
    for parent in latest.iter().filter(|it| part(**it, Some(name)).is_some()) {
        for writer in if records.is_empty() { &[None][..] } else { &records } {
            let other = if is_json {
                parent.written_name(name, *writer)
            } else {
                parent.renamed_field(name, *writer).map(|field| field.name.as_str())
            };
            members.insert(other.or(Some(name)));
        }
    }
    if members.is_empty() { [Some(name)].into() } else { members }
}

/// Only the aliases of the latest schema count.
fn is_in_avro<'p>(
    definition: &Definition,
    (is_latest, is_json): (bool, bool),
    path: impl Iterator<Item = Option<&'p str>>,
) -> bool {
    let mut types = branches([definition.root()]);
    for name in path {
        // A name is looked for among a list's items, and a computed name may be that of any field.
        let is_open = |it: &Type<'_>| match name {
            Some(_) => matches!(it.kind(), NodeType::Array(_)) || (is_json && is_java(*it)),
            None => it.items().is_none() && !it.is_null(),
        };
        if types.iter().any(is_open) {
            return true;
        }
        types.retain(|it| is_latest || name.is_none_or(|name| it.renamed_field(name, None).is_none()));
        types = branches(types.into_iter().filter_map(|parent| part(parent, name)));
    }
    !types.is_empty()
}

fn is_in_protobuf<'p>(types: &Types, path: impl Iterator<Item = Option<&'p str>>) -> bool {
    let (mut content, mut repetition) = (Content::Message(0), Repetition::Single);
    for name in path {
        let field = match (repetition, content, name) {
            (Repetition::List, _, None) => {
                repetition = Repetition::Single;
                continue;
            }
            (Repetition::Map, Content::Message(entry), _) => types.messages[entry].fields.last(),
            (Repetition::List, ..) | (.., None) => return true,
            (_, Content::Message(index), Some(name)) => {
                let message = &types.messages[index];
                if matches!(message.special, Some(Special::Wrapper | Special::Choice)) {
                    return true;
                }
                message.names.get(name).map(|index| &message.fields[*index])
            }
            _ => None,
        };
        let Some(field) = field else { return false };
        (content, repetition) = (field.content, field.repetition);
    }
    true
}
