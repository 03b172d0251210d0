//! Redaction of Protobuf. Records that no rule names, including those of unknown fields, are copied byte for byte.

use serde_json::Value as Json;

use super::descriptors::{Content, Field, Repetition, Special, Types};
use super::wire::{self, BYTES, Wire, wire_type};
use crate::decode::redaction::{Action, Hasher, Node, Planner, named, put_varint, to_zigzag};
use crate::decode::{Decoded, utf8};

/// What to do with the fields of a message, by number.
#[derive(Debug)]
pub(in crate::decode) struct Plan(Vec<(u32, Edit)>);

/// What to do with each record of a field.
#[derive(Debug)]
enum Edit {
    Drop,
    /// Writes these bytes in place of each value.
    Constant(Content, Vec<u8>),
    Text(Action),
    Message(Plan),
    /// For the entries of a map with these keys.
    Entries(Vec<(String, Edit)>),
}

impl Plan {
    /// Plans for the message type with this index.
    pub(in crate::decode) fn new(
        planner: &mut Planner<'_>,
        node: &Node,
        types: &Types,
        index: usize,
    ) -> Decoded<Self> {
        let message = &types.messages[index];
        planner.charge(1 + message.fields.len())?;
        let Node::Fields(rules) = node else { return Err(planner.misfit(node, "a message")) };
        let mut edits = Vec::new();
        for (at, field) in message.fields.iter().enumerate() {
            if let Some(inner) = named(rules, |name| message.names.get(name) == Some(&at))? {
                edits.push((field.number, Edit::of_field(planner, inner, types, field)?));
            }
        }
        Ok(Self(edits))
    }

    /// Appends the redacted form of a message.
    pub(in crate::decode) fn apply(
        &self,
        mut rest: &[u8],
        hash: Hasher<'_>,
        output: &mut Vec<u8>,
    ) -> Decoded<()> {
        while !rest.is_empty() {
            let start = rest;
            let (number, wire) = wire::record(&mut rest)?;
            let edit =
                self.0.iter().find(|(other, _)| *other == number).map(|(_, edit)| edit.for_record(wire));
            match edit.transpose()?.flatten() {
                Some(edit) => edit.apply(number, wire, hash, output)?,
                None => output.extend_from_slice(&start[..start.len() - rest.len()]),
            }
        }
        Ok(())
    }
}

impl Edit {
    fn of_field(planner: &mut Planner<'_>, node: &Node, types: &Types, field: &Field) -> Decoded<Self> {
        let removes = |planner: &mut Planner<'_>, node: &Node| matches!(node, Node::Leaf(rule) if planner.found(*rule).is_removal());
        let entry =
            if let Content::Message(entry) = field.content { &types.messages[entry].fields[..] } else { &[] };
        let of_entry = |planner: &mut Planner<'_>, node: &Node, value: &Field| match removes(planner, node) {
            true => Ok(Self::Drop),
            false => Ok(Self::Message(Plan(vec![(
                value.number,
                Self::of_value(planner, node, types, value.content)?,
            )]))),
        };
        match (field.repetition, node, entry) {
            _ if removes(planner, node) && field.is_required => Err(planner.misfit(node, "a required field")),
            _ if removes(planner, node) => Ok(Self::Drop),
            (Repetition::Single, ..) => Self::of_value(planner, node, types, field.content),
            (Repetition::List, Node::Each(inner), _) if removes(planner, inner) => Ok(Self::Drop),
            (Repetition::List, Node::Each(inner), _) => Self::of_value(planner, inner, types, field.content),
            (Repetition::Map, Node::Each(inner), [_, value]) => of_entry(planner, inner, value),
            (Repetition::Map, Node::Fields(keys), [key, value]) if key.content == Content::String => {
                let edits =
                    keys.iter().map(|(key, inner)| Ok((key.clone(), of_entry(planner, inner, value)?)));
                edits.collect::<Decoded<_>>().map(Self::Entries)
            }
            (Repetition::List, ..) => Err(planner.misfit(node, "a list (write [*] for its items)")),
            (Repetition::Map, ..) => Err(planner.misfit(node, "a map (write [*] for its values)")),
        }
    }

    fn of_value(planner: &mut Planner<'_>, node: &Node, types: &Types, content: Content) -> Decoded<Self> {
        let action = if let Node::Leaf(rule) = node { Some(planner.found(*rule)) } else { None };
        let edit = match (content, action) {
            (Content::Message(index), action) => match (&types.messages[index], action) {
                // A wrapper stands for its value.
                (wrapper, Some(_)) if wrapper.special == Some(Special::Wrapper) => {
                    match &wrapper.fields[..] {
                        [value]
                            if value.repetition == Repetition::Single
                                && !matches!(value.content, Content::Message(_)) =>
                        {
                            Some(Self::Message(Plan(vec![(
                                value.number,
                                Self::of_value(planner, node, types, value.content)?,
                            )])))
                        }
                        _ => None,
                    }
                }
                (_, Some(_)) => None,
                (_, None) => Some(Self::Message(Plan::new(planner, node, types, index)?)),
            },
            (_, Some(Action::Replace(value))) => {
                encode(types, content, value).map(|it| Self::Constant(content, it))
            }
            (Content::String, Some(action)) => Some(Self::Text(action.clone())),
            _ => None,
        };
        edit.ok_or_else(|| {
            let name = format!("{content:?}").to_lowercase();
            planner.misfit(node, &format!("the type {}", name.split('(').next().unwrap_or_default()))
        })
    }

    /// Returns the edit for one record. That of a map's entry depends on its key.
    fn for_record(&self, wire: Wire<'_>) -> Decoded<Option<&Self>> {
        let (Self::Entries(edits), Wire::Bytes(mut rest)) = (self, wire) else { return Ok(Some(self)) };
        let mut key = &[][..];
        while !rest.is_empty() {
            if let (1, Wire::Bytes(bytes)) = wire::record(&mut rest)? {
                key = bytes;
            }
        }
        Ok(edits.iter().find(|(name, _)| name.as_bytes() == key).map(|(_, edit)| edit))
    }

    fn apply(&self, number: u32, wire: Wire<'_>, hash: Hasher<'_>, output: &mut Vec<u8>) -> Decoded<()> {
        let mut put = |wire_type: u64, data: &[u8]| {
            put_varint(output, u64::from(number) << 3 | wire_type);
            if wire_type == BYTES {
                put_varint(output, data.len() as u64);
            }
            output.extend_from_slice(data);
        };
        match (self, wire) {
            (Self::Drop, _) => {}
            (Self::Constant(content, value), _) if wire.holds(*content) => put(wire_type(*content), value),
            (Self::Constant(content, value), Wire::Bytes(mut packed)) => {
                let mut items = Vec::new();
                while !packed.is_empty() {
                    wire::packed(&mut packed, *content)?;
                    items.extend_from_slice(value);
                }
                put(BYTES, &items);
            }
            (Self::Text(action), Wire::Bytes(text)) => {
                put(BYTES, action.apply(utf8(text)?, hash).unwrap_or_default().as_bytes());
            }
            (Self::Message(plan), Wire::Bytes(message)) => {
                let mut inner = Vec::with_capacity(message.len());
                plan.apply(message, hash, &mut inner)?;
                put(BYTES, &inner);
            }
            _ => {
                return Err(format!(
                    "field {number} is a group, or does not have the type that the schema gives it"
                )
                .into());
            }
        }
        Ok(())
    }
}

/// Returns a scalar without its tag and length, or `None` if it does not have the type.
fn encode(types: &Types, content: Content, value: &Json) -> Option<Vec<u8>> {
    let (int32, uint32) = (|| i32::try_from(value.as_i64()?).ok(), || u32::try_from(value.as_u64()?).ok());
    let varint = match content {
        Content::String | Content::Bytes => return Some(value.as_str()?.into()),
        Content::Fixed32 => return Some(uint32()?.to_le_bytes().into()),
        Content::Sfixed32 => return Some(int32()?.to_le_bytes().into()),
        Content::Fixed64 => return Some(value.as_u64()?.to_le_bytes().into()),
        Content::Sfixed64 => return Some(value.as_i64()?.to_le_bytes().into()),
        Content::Float => return Some((value.as_f64()? as f32).to_le_bytes().into()),
        Content::Double => return Some(value.as_f64()?.to_le_bytes().into()),
        Content::Message(_) => return None,
        Content::Bool => value.as_bool()?.into(),
        Content::Int32 => i64::from(int32()?).cast_unsigned(),
        Content::Int64 => value.as_i64()?.cast_unsigned(),
        Content::Uint32 => uint32()?.into(),
        Content::Uint64 => value.as_u64()?,
        Content::Sint32 => to_zigzag(int32()?.into()),
        Content::Sint64 => to_zigzag(value.as_i64()?),
        Content::Enum(index) => {
            let mut members = types.enums[index].symbols.iter();
            let member = members
                .find(|(number, names)| Some(**number) == int32() || names.iter().any(|it| value == it));
            i64::from(*member?.0).cast_unsigned()
        }
    };
    let mut bytes = Vec::new();
    put_varint(&mut bytes, varint);
    Some(bytes)
}
