//! The plan for redacting Protobuf. Paths see through `Struct`, `Value` and the wrappers, as the decoder does.

use std::collections::HashMap;

use serde_json::Value as Json;

use super::descriptors::{Content, Field, Repetition, Special, Types};
use super::encode::{empty, encode, put};
use super::wire::wire_type;
use crate::decode::redaction::Action;
use crate::decode::redaction::place::{Form, Place, Treatment};
use crate::decode::redaction::planner::{ByName, Planner};
use crate::decode::{Decoded, Undecodable};

/// The largest field number.
const MAX_NUMBER: u32 = (1 << 29) - 1;

/// The plans of messages refer to each other by index, because types can be recursive.
#[derive(Debug)]
pub(in crate::decode) struct Plan {
    pub(super) messages: Vec<MessagePlan>,
    /// `None` if the payload stays as it is.
    pub(super) root: Option<usize>,
    /// The rules that match any payload.
    pub(super) rules: Vec<usize>,
    /// A field number that the root type does not have.
    pub(super) unused_number: u32,
}

#[derive(Debug, Default)]
pub(super) struct MessagePlan {
    /// Sorted by field number.
    pub(super) edits: Vec<(u32, Matched)>,
    pub(super) keeps_unknown: bool,
}

/// An edit, and the rules that match its value.
pub(super) type Matched = (Edit, Vec<usize>);

/// What to do with each record of a field.
#[derive(Debug)]
pub(super) enum Edit {
    Keep,
    /// Keeps an allowed leaf, unless it has another wire type.
    Show(Content, Repetition),
    /// Leaves it out, because of a rule.
    Drop,
    /// Leaves it out, because of the allow list.
    Hide,
    /// Writes these bytes in place of each value.
    Constant(Content, Vec<u8>),
    /// Writes this whole record instead.
    Record(Vec<u8>),
    Text(Action),
    Message(usize),
    /// For the entries of a map whose keys have this type.
    Entries(Content, Box<ByName<Matched>>),
    Fail(Undecodable),
}

struct Builder<'a, 'b> {
    planner: &'a mut Planner<'b>,
    types: &'a Types,
    messages: Vec<MessagePlan>,
    known: HashMap<(Place, usize), Decoded<usize>>,
}

impl Plan {
    pub(in crate::decode) fn new(planner: &mut Planner<'_>, types: &Types) -> Decoded<Self> {
        let (place, fields) = (planner.rules.root(), &types.messages[0].fields);
        let mut builder = Builder { planner, types, messages: Vec::new(), known: HashMap::new() };
        let (edit, rules) = builder.value(&place, Content::Message(0), Repetition::Single)?;
        let root = match edit {
            Edit::Keep | Edit::Show(..) => None,
            Edit::Message(index) => Some(index),
            _ => Some(builder.message(&Place::default(), 0)?),
        };
        builder.planner.charge(0)?;
        let is_unused = |number: &u32| fields.binary_search_by_key(number, |field| field.number).is_err();
        let unused_number = (1..=MAX_NUMBER).rev().find(is_unused).unwrap_or(MAX_NUMBER);
        Ok(Self { messages: builder.messages, root, rules, unused_number })
    }
}

fn describe(content: Content) -> String {
    let name = format!("{content:?}").to_lowercase();
    format!("the type {}", name.split('(').next().unwrap_or_default())
}

impl Builder<'_, '_> {
    /// Returns the index of the plan for a message type.
    fn message(&mut self, place: &Place, of_type: usize) -> Decoded<usize> {
        let key = (place.clone(), of_type);
        if let Some(known) = self.known.get(&key) {
            return known.clone();
        }
        self.planner.enter()?;
        let index = self.messages.len();
        self.messages.push(MessagePlan::default());
        self.known.insert(key.clone(), Ok(index));
        let edits = self.fields(place, of_type);
        self.planner.leave();
        let keeps_unknown = self.planner.rules.keeps_others(place);
        // Recursive types may already refer to this plan. If it stays empty, it keeps nothing.
        let planned =
            edits.map(|edits| self.messages[index] = MessagePlan { edits, keeps_unknown }).map(|()| index);
        self.known.insert(key, planned.clone());
        planned
    }

    fn fields(&mut self, place: &Place, of_type: usize) -> Decoded<Vec<(u32, Matched)>> {
        let (rules, message) = (self.planner.rules, &self.types.messages[of_type]);
        self.planner.charge_parts(place, message.names.len())?;
        let mut names = vec![Vec::new(); message.fields.len()];
        let written = message.written_names.iter().map(|(name, index)| (name, index));
        message.names.iter().chain(written).for_each(|(name, index)| names[*index].push(name.as_str()));
        if message.special.is_none() {
            self.planner.respell(place, &mut names)?;
        }
        let mut edits = Vec::new();
        for (index, field) in message.fields.iter().enumerate() {
            let inner = match message.special {
                Some(Special::Wrapper | Special::Choice) => {
                    rules.unwrap(place, |name| message.names.get(name).map(|other| *other == index))
                }
                _ => rules
                    .step(place, false, |rule, name| names[index].iter().any(|own| rule.selects(name, own))),
            };
            let edit = match message.special {
                Some(Special::Choice) => self.choice(&inner, &message.fields, index),
                _ => self.field(&inner, field)?,
            };
            edits.push((field.number, edit));
        }
        Ok(edits)
    }

    /// Plans for one field of a `Value`, whose type is known only in a message. The first field is `null_value`.
    fn choice(&mut self, place: &Place, fields: &[Field], index: usize) -> Matched {
        let record = |value: &Json| {
            let fits = |field: &&Field| match field.content {
                Content::Enum(_) => value.is_null(),
                content => encode(self.types, content, value).is_some(),
            };
            let (field, mut bytes) = (fields.iter().find(fits)?, Vec::new());
            let data = if value.is_null() { vec![0] } else { encode(self.types, field.content, value)? };
            put(&mut bytes, field.number, wire_type(field.content), &data);
            Some(Edit::Record(bytes))
        };
        let null = record(&Json::Null);
        match self.planner.rules.action(place) {
            Some((_, Action::Remove)) => {}
            _ if index == 0 => return (Edit::Show(fields[0].content, Repetition::Single), Vec::new()),
            Some((_, Action::Replace(value))) if let Some(edit) = record(value) => {
                return (edit, self.planner.find(place, Form::Leaf));
            }
            _ => {}
        }
        match self.field(place, &fields[index]) {
            Ok((Edit::Hide, rules)) => (null.unwrap_or(Edit::Hide), rules),
            planned => planned.unwrap_or_else(|reason| (Edit::Fail(reason), Vec::new())),
        }
    }

    fn field(&mut self, place: &Place, field: &Field) -> Decoded<Matched> {
        let (form, name) = match field.repetition {
            Repetition::Single => {
                return match self.value(place, field.content, Repetition::Single)? {
                    (Edit::Drop, rules) if field.is_required => {
                        Err(self.planner.misfit(rules[0], "a required field"))
                    }
                    (Edit::Hide, rules) if field.is_required => Ok((
                        Edit::Constant(field.content, empty(self.planner, self.types, field.content, 0)?),
                        rules,
                    )),
                    planned => Ok(planned),
                };
            }
            Repetition::List => (Form::List, "a list (write [*] for its items)"),
            Repetition::Map => (Form::Map, "a map (write [*] for its values)"),
        };
        let mut matching = self.planner.find(place, form);
        let edit = match self.planner.treat(place, form, || name.to_owned())? {
            Treatment::Keep => Edit::Keep,
            Treatment::Hide => Edit::Hide,
            Treatment::Apply(_, action) if action.is_removal() => Edit::Drop,
            Treatment::Apply(rule, _) => return Err(self.planner.misfit(rule, name)),
            Treatment::Enter if form == Form::Map => self.entries(place, field.content)?,
            Treatment::Enter => {
                let (edit, more) =
                    self.value(&self.planner.rules.item(place), field.content, Repetition::List)?;
                matching.extend(more);
                edit
            }
        };
        Ok((edit, matching))
    }

    fn entries(&mut self, place: &Place, entry: Content) -> Decoded<Edit> {
        let fields =
            if let Content::Message(entry) = entry { &self.types.messages[entry].fields[..] } else { &[] };
        let [key, value] = fields else { return Err("a map's type is malformed".into()) };
        let keeps_unknown = self.planner.rules.keeps_others(place);
        let edits = self.planner.entries(place)?.try_map(|place, is_named| {
            match self.value(&place, value.content, Repetition::Single) {
                Ok(planned @ (Edit::Keep | Edit::Drop | Edit::Hide, _)) => Ok(planned),
                Ok(planned) => {
                    let edits = vec![(key.number, (Edit::Keep, Vec::new())), (value.number, planned)];
                    self.messages.push(MessagePlan { edits, keeps_unknown });
                    Ok((Edit::Message(self.messages.len() - 1), Vec::new()))
                }
                // A search does not expect every map to have its name as a key.
                Err(reason) if is_named && place.is_searched() => Ok((Edit::Fail(reason), Vec::new())),
                Err(reason) => Err(reason),
            }
        });
        Ok(Edit::Entries(key.content, Box::new(edits?)))
    }

    /// Plans for a single value, or for each item of a list.
    fn value(&mut self, place: &Place, content: Content, repetition: Repetition) -> Decoded<Matched> {
        let (rules, types) = (self.planner.rules, self.types);
        if rules.action(place).is_some_and(|(_, action)| action.is_removal()) {
            return Ok((Edit::Drop, self.planner.find(place, Form::Leaf)));
        }
        if rules.is_hidden(place) || place.len() == 0 {
            return Ok((if rules.has_allow_list() { Edit::Hide } else { Edit::Keep }, Vec::new()));
        }
        let form = match content {
            Content::Message(index) => match types.messages[index].special {
                Some(Special::Wrapper | Special::Choice) => {
                    let index = self.message(place, index)?;
                    let is_hidden = matches!(self.messages[index].edits[..], [(_, (Edit::Hide, _))]);
                    return Ok((if is_hidden { Edit::Hide } else { Edit::Message(index) }, Vec::new()));
                }
                Some(Special::Timestamp | Special::Duration) if !rules.continues(place) => Form::Leaf,
                _ => Form::Record,
            },
            _ => Form::Leaf,
        };
        let matching = self.planner.find(place, form);
        let edit = match (self.planner.treat(place, form, || describe(content))?, content) {
            (Treatment::Keep, _) if rules.keeps_others(place) => Edit::Keep,
            (Treatment::Keep, _) => Edit::Show(content, repetition),
            (Treatment::Enter, Content::Message(index)) => Edit::Message(self.message(place, index)?),
            (Treatment::Hide | Treatment::Enter, _) => Edit::Hide,
            (Treatment::Apply(rule, Action::Replace(value)), _) => {
                let bytes = encode(types, content, value)
                    .ok_or_else(|| self.planner.misfit(rule, &describe(content)))?;
                Edit::Constant(content, bytes)
            }
            (Treatment::Apply(_, action), Content::String) => Edit::Text(action.clone()),
            (Treatment::Apply(rule, _), _) => return Err(self.planner.misfit(rule, &describe(content))),
        };
        Ok((edit, matching))
    }
}
