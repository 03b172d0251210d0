//! Redaction of Avro data. What stays is copied byte for byte.

use std::collections::HashMap;

use serde_json::Value as Json;

use super::encode::{empty, encode, is_plain_string};
use super::{BASE_VALUES, Counterpart, Input, VALUES_PER_BYTE};
use crate::avro::{Field, NodeId, NodeType};
use crate::decode::hints::{Definition, Type};
use crate::decode::redaction::place::{Form, Place, Treatment};
use crate::decode::redaction::planner::{ByName, Planner};
use crate::decode::redaction::{Action, Edits, put_varint};
use crate::decode::{Budget, Decoded, Undecodable, deeper, utf8};

/// The edits of one schema. They refer to each other by index, because types can be recursive.
#[derive(Debug)]
pub(in crate::decode) struct Plan {
    /// Each with the rules that match its value. The first is for the root.
    edits: Vec<(Edit, Vec<usize>)>,
}

/// What to do with a value of one type.
#[derive(Debug)]
enum Edit {
    Keep,
    /// Leaves out an item of an array or map.
    Drop,
    /// Writes these bytes, or leaves out an item.
    Hide(Vec<u8>),
    /// Writes these bytes, unless the value is null.
    Constant(Vec<u8>),
    Text(Action),
    /// One for each branch, and the bytes that replace a hidden one with its index.
    Union(Vec<usize>, Vec<u8>),
    /// One for each field.
    Record(Vec<usize>),
    Items(ByName<usize>),
    Fail(Undecodable),
}

/// A type of the message's schema, and its counterpart in the topic's latest one, which may have other names.
type Types<'a> = (Type<'a>, Option<Type<'a>>);

pub(in crate::decode) fn form_of(declared: Type<'_>) -> Form {
    match declared.kind() {
        NodeType::Array(_) => Form::List,
        NodeType::Map(_) => Form::Map,
        NodeType::Record { .. } => Form::Record,
        _ => Form::Leaf,
    }
}

/// Returns the names and aliases that either schema has for a field.
fn names_of<'a>(field: &'a Field, (writer, reader): Types<'a>) -> Vec<&'a str> {
    [Some(writer), reader].into_iter().flatten().flat_map(|record| record.names_of(&field.name)).collect()
}

struct Builder<'a, 'b> {
    planner: &'a mut Planner<'b>,
    edits: Vec<(Edit, Vec<usize>)>,
    known: HashMap<(Place, NodeId, Option<NodeId>), usize>,
}

impl Builder<'_, '_> {
    fn add(&mut self, edit: Edit, rules: Vec<usize>) -> usize {
        self.edits.push((edit, rules));
        self.edits.len() - 1
    }

    /// Returns the index of a value's edit. If the rules contradict its type, that edit fails.
    fn value(&mut self, place: &Place, types: Types<'_>) -> Decoded<usize> {
        let key = (place.clone(), types.0.id, types.1.map(|it| it.id));
        if let Some(index) = self.known.get(&key) {
            return Ok(*index);
        }
        self.planner.enter()?;
        let index = self.add(Edit::Keep, Vec::new());
        self.known.insert(key, index);
        let planned = self.plan(place, types);
        self.planner.leave();
        self.planner.charge(0)?;
        self.edits[index] = planned.unwrap_or_else(|reason| (Edit::Fail(reason), Vec::new()));
        Ok(index)
    }

    /// Fails if an edit does for every value.
    fn require(&self, index: usize) -> Decoded<usize> {
        if let Edit::Fail(reason) = &self.edits[index].0 { Err(reason.clone()) } else { Ok(index) }
    }

    fn plan(&mut self, place: &Place, (writer, reader): Types<'_>) -> Decoded<(Edit, Vec<usize>)> {
        let rules = self.planner.rules;
        if rules.is_hidden(place) {
            return Ok((Edit::Hide(empty(self.planner, writer, 0)?), Vec::new()));
        }
        if place.len() == 0 {
            return Ok((Edit::Keep, Vec::new()));
        }
        if let Some((rule, action @ (Action::Remove | Action::Replace(_)))) = rules.action(place) {
            let matching = self.planner.find(place, Form::Leaf);
            let value = if let Action::Replace(value) = action { value } else { &Json::Null };
            let bytes = encode(writer, value).ok_or_else(|| self.planner.misfit(rule, &writer.describe()))?;
            return Ok((Edit::Constant(bytes), matching));
        }
        if let NodeType::Union(_) = writer.kind() {
            return Ok((self.union(place, (writer, reader))?, Vec::new()));
        }
        if writer.is_null() {
            return Ok((Edit::Keep, Vec::new()));
        }
        let reader =
            reader.map(|reader| reader.reading(writer, &mut Budget::default())).transpose()?.flatten();
        let matching = self.planner.find(place, form_of(writer));
        let edit = match self.planner.treat(place, form_of(writer), || writer.describe())? {
            Treatment::Keep => Edit::Keep,
            Treatment::Hide => Edit::Hide(empty(self.planner, writer, 0)?),
            Treatment::Apply(_, action) if is_plain_string(writer) => Edit::Text(action.clone()),
            Treatment::Apply(rule, _) => return Err(self.planner.misfit(rule, &writer.describe())),
            Treatment::Enter => match writer.items() {
                Some(item) => self.items(place, form_of(writer), (item, reader.and_then(Type::items)))?,
                None => {
                    self.planner.charge_parts(place, writer.fields().len())?;
                    let mut names =
                        Vec::from_iter(writer.fields().iter().map(|field| names_of(field, (writer, reader))));
                    self.planner.respell(place, &mut names)?;
                    let fields = writer.fields().iter().zip(&names);
                    let fields =
                        fields.map(|(field, names)| self.field(place, field, names, (writer, reader)));
                    Edit::Record(fields.collect::<Decoded<_>>()?)
                }
            },
        };
        Ok((edit, matching))
    }

    /// A branch that contradicts a rule fails only the messages that have it, unless no branch fits.
    fn union(&mut self, place: &Place, (writer, reader): Types<'_>) -> Decoded<Edit> {
        let edits = writer
            .branches()
            .map(|branch| self.value(place, (branch, reader)))
            .collect::<Decoded<Vec<_>>>()?;
        let values = writer.branches().zip(&edits).filter(|(branch, _)| !branch.is_null());
        values.map(|(_, edit)| self.require(*edit)).reduce(Result::or).transpose()?;
        let hides = edits.iter().any(|edit| matches!(self.edits[*edit].0, Edit::Hide(_)));
        Ok(Edit::Union(edits, if hides { empty(self.planner, writer, 0)? } else { Vec::new() }))
    }

    fn field(
        &mut self,
        place: &Place,
        field: &Field,
        names: &[&str],
        (writer, reader): Types<'_>,
    ) -> Decoded<usize> {
        let read = Counterpart::of(field, writer, reader);
        let shown = [Some(&field.name), read.new_name];
        let place = self.planner.rules.step(place, false, |rule, name| {
            shown.iter().flatten().any(|own| rule.selects(name, own))
                || (rule.hides() && names.iter().any(|own| rule.selects(name, own)))
        });
        let index = self.value(&place, (writer.at(field.schema), read.read_as))?;
        self.require(index)
    }

    fn items(&mut self, place: &Place, form: Form, types: Types<'_>) -> Decoded<Edit> {
        let rules = self.planner.rules;
        let places = match form {
            Form::Map => self.planner.entries(place)?,
            _ => ByName::new(Vec::new(), Vec::new(), rules.item(place)),
        };
        let edits = places.try_map(|place, is_named| {
            if matches!(rules.action(&place), Some((_, Action::Remove))) {
                let matching = self.planner.find(&place, Form::Leaf);
                return Ok(self.add(Edit::Drop, matching));
            }
            let index = self.value(&place, types)?;
            // A search does not expect every map to have its name as a key.
            if is_named && place.is_searched() { Ok(index) } else { self.require(index) }
        });
        edits.map(Edit::Items)
    }
}

impl Plan {
    pub(in crate::decode) fn new(planner: &mut Planner<'_>, types: Types<'_>) -> Decoded<Self> {
        let root = planner.rules.root();
        let mut builder = Builder { planner, edits: Vec::new(), known: HashMap::new() };
        let index = builder.value(&root, types)?;
        builder.require(index)?;
        Ok(Self { edits: builder.edits })
    }

    /// Appends the redacted form of exactly one value. See [`decode`](super::decode) for `may_end_early`.
    pub(in crate::decode) fn apply(
        &self,
        writer: &Definition,
        (data, may_end_early): (&[u8], bool),
        edits: &mut Edits<'_>,
        output: &mut Vec<u8>,
    ) -> Decoded<()> {
        let values_left = BASE_VALUES + data.len() * VALUES_PER_BYTE;
        let budget = &mut Budget::default();
        let mut input = Input { rest: data, values_left, may_end_early, is_latest: false, budget };
        input.redact(writer.root(), (self, 0), (edits, output), 0)?;
        match input.rest.len() {
            0 => Ok(()),
            bytes => Err(format!("bytes after the end of the value: {bytes}").into()),
        }
    }
}

impl<'a> Input<'a, '_> {
    fn redact(
        &mut self,
        declared: Type<'a>,
        (plan, index): (&Plan, usize),
        (edits, output): (&mut Edits<'_>, &mut Vec<u8>),
        depth: usize,
    ) -> Decoded<()> {
        let (start, (edit, rules)) = (self.rest, &plan.edits[index]);
        let copy = |input: &Self, output: &mut Vec<u8>| {
            output.extend_from_slice(&start[..start.len() - input.rest.len()]);
        };
        match edit {
            Edit::Keep => self.skip(declared, depth).map(|()| copy(self, output))?,
            Edit::Drop => self.skip(declared, depth)?,
            Edit::Hide(bytes) => self.skip(declared, depth).map(|()| output.extend_from_slice(bytes))?,
            Edit::Constant(bytes) => {
                let branch = self.begin(declared)?;
                self.skip_branch(branch, depth)?;
                if branch.is_null() {
                    copy(self, output);
                    return Ok(());
                }
                output.extend_from_slice(bytes);
            }
            Edit::Text(action) => {
                let text = action.apply(utf8(self.bytes()?)?, edits.hash).unwrap_or_default();
                put_varint(output, (text.len() as u64) << 1);
                output.extend_from_slice(text.as_bytes());
            }
            Edit::Union(branches, hidden) => {
                let index = usize::try_from(self.long()?).unwrap_or(usize::MAX);
                let found = declared.branches().nth(index).zip(branches.get(index));
                let (branch, &inner) = found.ok_or("the index of a union branch is out of range")?;
                if let (Edit::Hide(_), rules) = &plan.edits[inner] {
                    edits.mark(rules);
                    return self.skip(branch, depth).map(|()| output.extend_from_slice(hidden));
                }
                copy(self, output);
                self.redact(branch, (plan, inner), (edits, output), depth)?;
            }
            Edit::Record(fields) => {
                let depth = self.begin(declared).and_then(|_| deeper(depth))?;
                for (field, inner) in declared.fields().iter().zip(fields) {
                    if !self.lacks(field, depth) {
                        self.redact(declared.at(field.schema), (plan, *inner), (edits, output), depth)?;
                    }
                }
            }
            Edit::Items(items) => {
                self.redact_items(declared, (plan, items), (edits, output), deeper(depth)?)?;
            }
            Edit::Fail(reason) => return Err(reason.clone()),
        }
        edits.mark(rules);
        Ok(())
    }

    fn redact_items(
        &mut self,
        declared: Type<'a>,
        (plan, items): (&Plan, &ByName<usize>),
        (edits, output): (&mut Edits<'_>, &mut Vec<u8>),
        depth: usize,
    ) -> Decoded<()> {
        let (item, mut block, mut count) = (declared.items().unwrap_or(declared), Vec::new(), 0_u64);
        self.blocks(|input| {
            let start = input.rest;
            let inner = if let NodeType::Map(_) = declared.kind() {
                *items.get(input.bytes()?)?
            } else {
                items.other
            };
            if let (Edit::Drop | Edit::Hide(_), rules) = &plan.edits[inner] {
                edits.mark(rules);
                return input.skip(item, depth);
            }
            block.extend_from_slice(&start[..start.len() - input.rest.len()]);
            count += 1;
            input.redact(item, (plan, inner), (edits, &mut block), depth)
        })?;
        if count > 0 {
            put_varint(output, count << 1);
            output.append(&mut block);
        }
        output.push(0);
        Ok(())
    }
}
