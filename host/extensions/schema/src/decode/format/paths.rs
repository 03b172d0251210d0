//! Whether the schemas of a message have a path.

use super::Format;
use crate::avro::NodeType;
use crate::decode::codec::Codec;
use crate::decode::hints::{Definition, Type};
use crate::decode::json::declared::is_java;
use crate::decode::protobuf::descriptors::{Content, Repetition, Special, Types};

impl Format {
    /// Returns whether the payload has a definition, and neither that nor the latest has a path. A map has every key, and
    /// any branch of a union counts. `None` stands for any item or key.
    pub fn lacks_path<'p>(&self, path: impl Iterator<Item = Option<&'p str>> + Clone) -> bool {
        lacks(&self.value, path)
    }
}

fn lacks<'p>(codec: &Codec, path: impl Iterator<Item = Option<&'p str>> + Clone) -> bool {
    match codec {
        Codec::Json(Some(writer), reader) | Codec::Avro { writer, reader, .. } => {
            let is_json = matches!(codec, Codec::Json(..));
            !reader.iter().chain([writer]).any(|definition| is_in_avro(definition, is_json, path.clone()))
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

fn is_in_avro<'p>(
    definition: &Definition,
    is_json: bool,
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
        types = branches(types.into_iter().filter_map(|parent| {
            let field = || parent.field(name?).filter(|field| Some(field.name.as_str()) == name);
            parent.items().or_else(|| Some(parent.at(field()?.schema)))
        }));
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
