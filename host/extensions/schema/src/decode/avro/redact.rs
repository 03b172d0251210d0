//! Redaction of Avro data. What no rule names is copied byte for byte.

use serde_json::Value as Json;

use super::{BASE_VALUES, Input, VALUES_PER_BYTE};
use crate::avro::{NodeType, Primitive};
use crate::decode::hints::{Definition, Meaning, Type};
use crate::decode::redaction::{Action, Hasher, Node, Planner, named, put_varint, to_zigzag};
use crate::decode::{Budget, Decoded, json, utf8};

/// What to do with a value of one type.
#[derive(Debug)]
pub(in crate::decode) enum Plan {
    Keep,
    /// Leaves out an item of an array or map.
    Drop,
    /// Writes these bytes, unless the value is null.
    Constant(Vec<u8>),
    Text(Action),
    /// One for each branch.
    Union(Vec<Plan>),
    /// One for each field.
    Record(Vec<Plan>),
    /// For the entries of a map with these keys, and for all other items.
    Items(Vec<(String, Plan)>, Box<Plan>),
}

impl Plan {
    /// `reader` adds the names that the topic's latest schema has for a field.
    pub(in crate::decode) fn new(
        planner: &mut Planner<'_>,
        node: &Node,
        (writer, reader): (Type<'_>, Option<Type<'_>>),
    ) -> Decoded<Self> {
        planner.charge(1 + writer.fields().len())?;
        if let Node::Leaf(rule) = node
            && let action @ (Action::Remove | Action::Replace(_)) = planner.found(*rule)
        {
            let value = if let Action::Replace(value) = action { value } else { &Json::Null };
            return encode(writer, value)
                .map(Self::Constant)
                .ok_or_else(|| planner.misfit(node, &writer.describe()));
        }
        if let NodeType::Union(_) = writer.kind() {
            let branches = writer.branches().map(|branch| Self::new(planner, node, (branch, reader)));
            return branches.collect::<Decoded<_>>().map(Self::Union);
        }
        let reader =
            reader.map(|reader| reader.reading(writer, &mut Budget::default())).transpose()?.flatten();
        let item = |planner: &mut Planner<'_>, node: &Node, item| match node {
            Node::Leaf(rule) if *planner.found(*rule) == Action::Remove => Ok(Self::Drop),
            _ => Self::new(planner, node, (writer.at(item), reader.and_then(Type::items))),
        };
        Ok(match (node, writer.kind()) {
            _ if writer.is_null() => Self::Keep,
            (Node::Leaf(rule), _) if is_plain_string(writer) => Self::Text(planner.found(*rule).clone()),
            (Node::Each(inner), NodeType::Array(id) | NodeType::Map(id)) => {
                Self::Items(Vec::new(), Box::new(item(planner, inner, *id)?))
            }
            (Node::Fields(keys), NodeType::Map(id)) => {
                let plans = keys.iter().map(|(key, inner)| Ok((key.clone(), item(planner, inner, *id)?)));
                Self::Items(plans.collect::<Decoded<_>>()?, Box::new(Self::Keep))
            }
            (Node::Fields(rules), NodeType::Record { fields, .. }) => {
                let mut plans = Vec::with_capacity(fields.len());
                for field in fields {
                    let read = reader.and_then(|reader| reader.field(&field.name));
                    let is_meant = |name: &str| {
                        writer.field(name).is_some_and(|it| it.name == field.name)
                            || reader
                                .and_then(|it| it.field(name))
                                .zip(read)
                                .is_some_and(|(a, b)| a.name == b.name)
                    };
                    let types =
                        (writer.at(field.schema), reader.zip(read).map(|(it, read)| it.at(read.schema)));
                    plans.push(
                        named(rules, is_meant)?
                            .map_or(Ok(Self::Keep), |node| Self::new(planner, node, types))?,
                    );
                }
                Self::Record(plans)
            }
            _ => return Err(planner.misfit(node, &writer.describe())),
        })
    }

    /// Appends the redacted form of exactly one value. See [`decode`](super::decode) for `may_end_early`.
    pub(in crate::decode) fn apply(
        &self,
        writer: &Definition,
        (data, may_end_early): (&[u8], bool),
        hash: Hasher<'_>,
        output: &mut Vec<u8>,
    ) -> Decoded<()> {
        let values_left = BASE_VALUES + data.len() * VALUES_PER_BYTE;
        let mut input = Input { rest: data, values_left, may_end_early, budget: &mut Budget::default() };
        input.redact(writer.root(), self, (hash, output), 0)?;
        match input.rest.len() {
            0 => Ok(()),
            bytes => Err(format!("bytes after the end of the value: {bytes}").into()),
        }
    }
}

pub(in crate::decode) fn is_plain_string(declared: Type<'_>) -> bool {
    *declared.kind() == NodeType::Primitive(Primitive::String) && declared.meaning() == Meaning::Plain
}

/// Returns a value in the encoding of a type, or `None` if it does not have that type.
pub(in crate::decode) fn encode(declared: Type<'_>, value: &Json) -> Option<Vec<u8>> {
    let long = |number: i64| {
        let mut bytes = Vec::new();
        put_varint(&mut bytes, to_zigzag(number));
        bytes
    };
    let is_valid_text = |text: &str| match declared.meaning() {
        Meaning::Plain => true,
        Meaning::NumberText => json::number_in(text).is_some(),
        Meaning::Uuid => {
            text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
                && text.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
        }
        _ => false,
    };
    Some(match (declared.kind(), value) {
        (NodeType::Union(_), _) => {
            return (0..)
                .zip(declared.branches())
                .find_map(|(index, it)| Some([long(index), encode(it, value)?].concat()));
        }
        (NodeType::Primitive(Primitive::Null), Json::Null) => Vec::new(),
        (NodeType::Primitive(Primitive::Boolean), Json::Bool(flag)) => vec![u8::from(*flag)],
        (NodeType::Primitive(Primitive::Int), _) => long(i32::try_from(value.as_i64()?).ok()?.into()),
        (NodeType::Primitive(Primitive::Long), _) => long(value.as_i64()?),
        (NodeType::Primitive(Primitive::Float), _) => (value.as_f64()? as f32).to_le_bytes().to_vec(),
        (NodeType::Primitive(Primitive::Double), _) => value.as_f64()?.to_le_bytes().to_vec(),
        (NodeType::Primitive(Primitive::String | Primitive::Bytes), Json::String(text))
            if is_valid_text(text) =>
        {
            [long(text.len().try_into().ok()?), text.as_bytes().to_vec()].concat()
        }
        (NodeType::Enum { symbols, .. }, Json::String(text)) => {
            long((0..).zip(symbols).find(|it| it.1 == text)?.0)
        }
        // Zero has the same bytes at every scale.
        (kind, _) if matches!(declared.meaning(), Meaning::Decimal { .. }) && value.as_f64() == Some(0.0) => {
            match kind {
                NodeType::Fixed { size: size @ ..=64, .. } => vec![0; *size as usize],
                NodeType::Primitive(Primitive::Bytes) => [long(1), vec![0]].concat(),
                _ => return None,
            }
        }
        _ => return None,
    })
}

impl<'a> Input<'a, '_> {
    fn redact(
        &mut self,
        declared: Type<'a>,
        plan: &Plan,
        (hash, output): (Hasher<'_>, &mut Vec<u8>),
        depth: usize,
    ) -> Decoded<()> {
        let start = self.rest;
        let copy = |input: &Self, output: &mut Vec<u8>| {
            output.extend_from_slice(&start[..start.len() - input.rest.len()]);
        };
        match plan {
            Plan::Keep => self.skip(declared, depth).map(|()| copy(self, output))?,
            Plan::Drop => self.skip(declared, depth)?,
            Plan::Constant(bytes) => {
                let branch = self.begin(declared)?;
                self.skip_branch(branch, depth)?;
                if branch.is_null() { copy(self, output) } else { output.extend_from_slice(bytes) }
            }
            Plan::Text(action) => {
                let text = action.apply(utf8(self.bytes()?)?, hash).unwrap_or_default();
                put_varint(output, (text.len() as u64) << 1);
                output.extend_from_slice(text.as_bytes());
            }
            Plan::Union(plans) => {
                let index = usize::try_from(self.long()?).unwrap_or(usize::MAX);
                let found = declared.branches().nth(index).zip(plans.get(index));
                let (branch, plan) = found.ok_or("the index of a union branch is out of range")?;
                copy(self, output);
                self.redact(branch, plan, (hash, output), depth)?;
            }
            Plan::Record(plans) => {
                self.begin(declared)?;
                for (field, plan) in declared.fields().iter().zip(plans) {
                    if !self.lacks(field, depth + 1) {
                        self.redact(declared.at(field.schema), plan, (hash, output), depth + 1)?;
                    }
                }
            }
            Plan::Items(keys, others) => {
                let (item, mut block, mut count) = (declared.items().unwrap_or(declared), Vec::new(), 0_u64);
                self.blocks(|input| {
                    let (start, mut plan) = (input.rest, &**others);
                    if let NodeType::Map(_) = declared.kind() {
                        let key = input.bytes()?;
                        plan = keys
                            .iter()
                            .find(|(name, _)| name.as_bytes() == key)
                            .map_or(plan, |(_, plan)| plan);
                    }
                    if !matches!(plan, Plan::Drop) {
                        block.extend_from_slice(&start[..start.len() - input.rest.len()]);
                        count += 1;
                    }
                    input.redact(item, plan, (hash, &mut block), depth + 1)
                })?;
                if count > 0 {
                    put_varint(output, count << 1);
                    output.append(&mut block);
                }
                output.push(0);
            }
        }
        Ok(())
    }
}
