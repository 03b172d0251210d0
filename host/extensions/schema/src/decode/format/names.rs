//! Whether a filter and a redaction can reach one field by different paths.

use std::collections::{BTreeMap, BTreeSet};

use super::Format;
use crate::decode::codec::Codec;
use crate::decode::protobuf::descriptors::Special;

/// Number of names of one field that are paired.
const MAX_NAMES: usize = 16;

impl Format {
    /// Returns the pairs of names that stand for one field, in both orders. They come from aliases and renamed fields.
    pub fn other_names(&self) -> &[[String; 2]] {
        self.other_names.get_or_init(|| match &self.value {
            Codec::Json(writer, reader) => {
                writer.iter().chain(reader).flat_map(|it| pairs(it.names())).collect()
            }
            Codec::Avro { writer, reader, .. } => {
                reader.iter().chain([writer]).flat_map(|it| pairs(it.names())).collect()
            }
            Codec::Protobuf(types) => pairs(types.names()),
            Codec::Text(_) | Codec::Primitive(..) | Codec::Unusable(_) => Vec::new(),
        })
    }

    /// Returns whether each field has one path, which cannot lead to the bytes of another field.
    pub fn has_distinct_paths(&self) -> bool {
        let has_detours = match &self.value {
            Codec::Avro { may_be_older, .. } => *may_be_older && self.spec.has_moved_fields,
            // A rule may spell out the fields inside a `Struct`.
            Codec::Protobuf(types) => types.messages.iter().any(|it| it.special == Some(Special::Choice)),
            _ => false,
        };
        !has_detours && self.other_names().is_empty()
    }

    /// Returns whether the order of the fields in a payload is known only from its schema.
    pub fn is_avro(&self) -> bool {
        matches!(self.value, Codec::Avro { .. })
    }
}

fn pairs<'a>(names: impl Iterator<Item = ((usize, usize), &'a String)>) -> Vec<[String; 2]> {
    let mut fields = BTreeMap::<_, BTreeSet<_>>::new();
    for (field, name) in names {
        fields.entry(field).or_default().insert(name);
    }
    let mut pairs = Vec::new();
    for names in fields.values() {
        for one in names.iter().take(MAX_NAMES) {
            let others = names.iter().take(MAX_NAMES).filter(|other| *other != one);
            pairs.extend(others.map(|other| [(*one).clone(), (*other).clone()]));
        }
    }
    pairs
}
