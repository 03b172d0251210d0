//! The plan for redacting JSON. Data need not follow its schema, so the plan has every path, whether declared or not.

use std::collections::{BTreeSet, HashMap};

use super::declared::{Declared, DeclaredKey};
use crate::decode::avro::redact::form_of;
use crate::decode::redaction::place::{Contradiction, Form, Place, Treatment};
use crate::decode::redaction::planner::{ByName, Planner};
use crate::decode::redaction::spelling::is_similar;
use crate::decode::redaction::{Action, Rule};
use crate::decode::{Decoded, Undecodable};

/// The nodes refer to each other by index, because `..` repeats at every depth. The first is for the root.
#[derive(Debug)]
pub(in crate::decode) struct Plan(pub(super) Vec<Node>);

/// What to do with the value at one place.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// For a leaf, a list and an object, each with the rules that match it.
    pub(super) edits: [(Edit, Vec<usize>); 3],
    pub(super) removes_null: bool,
    /// The marks of a null, and of an empty list or object.
    pub(super) if_empty: Vec<usize>,
}

#[derive(Debug, Default)]
pub(super) enum Edit {
    #[default]
    Keep,
    Remove,
    /// Writes this JSON text.
    Constant(String),
    /// Writes 0 for a number, and otherwise null. Producers write a time or a decimal in forms of their own, and their
    /// consumers read no other.
    Zero,
    Text(Action),
    Items(usize),
    Members(ByName<usize>),
    Fail(Undecodable),
}

struct Builder<'a, 'b> {
    planner: &'a mut Planner<'b>,
    nodes: Vec<Node>,
    known: HashMap<(Place, DeclaredKey), usize>,
}

impl Plan {
    pub(in crate::decode) fn new(planner: &mut Planner<'_>, declared: &Declared<'_>) -> Decoded<Self> {
        let root = planner.rules.root();
        let mut builder = Builder { planner, nodes: vec![Node::default()], known: HashMap::new() };
        let mut node = builder.node(&root, declared, true)?;
        // A payload cannot be left out.
        let fails = Edit::Fail("it is neither an object nor a list, so it has no fields to allow".into());
        let object = match node.edits[2].0 {
            Edit::Remove => declared.empty_object(builder.planner)?,
            _ => String::new(),
        };
        let empties = [fails, Edit::Constant("[]".to_owned()), Edit::Constant(object)];
        for ((edit, _), empty) in
            node.edits.iter_mut().zip(empties).filter(|(it, _)| matches!(it.0, Edit::Remove))
        {
            *edit = empty;
        }
        builder.nodes[0] = node;
        Ok(Self(builder.nodes))
    }
}

impl Builder<'_, '_> {
    /// With `is_checked`, a rule that contradicts the declared type is an error.
    fn index(&mut self, place: &Place, declared: &Declared<'_>, is_checked: bool) -> Decoded<usize> {
        let key = (place.clone(), declared.key());
        if let Some(index) = self.known.get(&key) {
            return Ok(*index);
        }
        let index = self.nodes.len();
        self.nodes.push(Node::default());
        self.known.insert(key, index);
        self.planner.enter()?;
        self.nodes[index] = self.node(place, declared, is_checked)?;
        self.planner.leave();
        Ok(index)
    }

    fn node(&mut self, place: &Place, declared: &Declared<'_>, is_checked: bool) -> Decoded<Node> {
        let rules = self.planner.rules;
        if is_checked {
            self.check(place, declared)?;
        }
        let free = declared.is_free().then_some(Form::Leaf);
        declared.branches().map(form_of).chain(free).for_each(|form| drop(self.planner.find(place, form)));
        let is_time = declared.is_time() && !rules.continues(place);
        let mut node = Node { if_empty: rules.ending_early(place), ..Node::default() };
        let forms = [Form::Leaf, if is_time { Form::Leaf } else { Form::List }, Form::Map];
        for (slot, form) in node.edits.iter_mut().zip(forms) {
            *slot = (self.edit(place, declared, form)?, rules.matching(place, form));
        }
        node.removes_null = match rules.action(place) {
            Some((_, action)) => *action == Action::Remove,
            None => rules.is_hidden(place) && matches!(node.edits[0].0, Edit::Remove),
        };
        Ok(node)
    }

    fn check(&self, place: &Place, declared: &Declared<'_>) -> Decoded<()> {
        let describe = || Vec::from_iter(declared.types.iter().map(|it| it.describe())).join(" or ");
        match self.planner.rules.action(place) {
            Some((rule, action)) if !declared.permits(action) => Err(self.planner.misfit(rule, &describe())),
            None if !declared.is_free() => {
                let fits =
                    declared.branches().map(|it| self.planner.treat(place, form_of(it), describe).map(drop));
                fits.reduce(Result::or).unwrap_or(Ok(()))
            }
            _ => Ok(()),
        }
    }

    fn edit(&mut self, place: &Place, declared: &Declared<'_>, form: Form) -> Decoded<Edit> {
        let rules = self.planner.rules;
        Ok(match rules.treat(place, form) {
            Err(Contradiction { needs, .. }) => {
                Edit::Fail(format!("a value has another shape: {needs}").into())
            }
            Ok(Treatment::Keep) => Edit::Keep,
            Ok(Treatment::Hide) if declared.needs_zero() => Edit::Zero,
            Ok(Treatment::Hide) => declared.placeholder(self.planner)?.map_or(Edit::Remove, Edit::Constant),
            Ok(Treatment::Apply(_, Action::Remove)) => Edit::Remove,
            Ok(Treatment::Apply(_, Action::Replace(value))) => Edit::Constant(value.to_string()),
            Ok(Treatment::Apply(_, action)) => Edit::Text(action.clone()),
            Ok(Treatment::Enter) if form == Form::List => {
                Edit::Items(self.index(&rules.item(place), &declared.inner(None), true)?)
            }
            Ok(Treatment::Enter) => self.members(place, declared)?,
        })
    }

    fn members(&mut self, place: &Place, declared: &Declared<'_>) -> Decoded<Edit> {
        let rules = self.planner.rules;
        let (wanted, fields) = (rules.names_at(place), BTreeSet::from_iter(declared.field_names()));
        let mut names = fields.clone();
        for (rule, name) in &wanted {
            names.extend((!rule.ignores_case()).then_some(*name));
            names.extend(declared.aliases(name));
        }
        self.planner.charge_parts(place, names.len() + wanted.len())?;
        self.planner.charge(wanted.len() * fields.len() / 16)?;
        // Where the schema has a list or a record, an allowed `[*]` must not show the members of an object.
        let is_map = rules.keeps_others(place)
            || declared.is_free()
            || declared.branches().any(|it| form_of(it) == Form::Map);
        let mut member = |name: &str, is_exact: bool| {
            let aliases = declared.aliases(name);
            let has_name = |rule: &Rule, own: &str| {
                ((is_exact || rule.ignores_case()) && rule.selects(own, name))
                    || (is_exact && rule.hides() && aliases.iter().any(|alias| rule.selects(own, alias)))
            };
            let inner = rules.step(place, is_map, has_name);
            let is_plain = inner.len() == 0 && !rules.has_allow_list();
            let types = if is_plain { Declared::default() } else { declared.inner(Some(name)) };
            // A search does not expect every map to have its name as a key.
            let is_checked = fields.contains(name) || !rules.step(place, false, has_name).is_searched();
            Ok((name.to_owned(), self.index(&inner, &types, is_checked)?))
        };
        let mut exact = names.iter().map(|name| member(name, true)).collect::<Decoded<Vec<_>>>()?;
        let folded =
            wanted.iter().filter(|(rule, _)| rule.ignores_case()).map(|(_, name)| member(name, false));
        let folded = folded.collect::<Decoded<Vec<_>>>()?;
        let others = rules.step(place, is_map, |_, _| false);
        let guarded = rules.guarded_names(place, &others);
        // A field that the schema declares beside the rule's own is another one.
        exact.retain(|(name, _)| {
            wanted
                .iter()
                .any(|(rule, own)| rule.selects(own, name) || declared.aliases(own).contains(&name.as_str()))
                || !guarded.keys().any(|own| is_similar(own, name) && !declared.has_both(own, name))
        });
        let other = self.index(&others, &declared.inner(None), true)?;
        let guarded = guarded.into_iter().map(|(own, is_searched)| {
            let mut respelt = || self.index(&rules.respelt(place, is_map, own), &declared.inner(None), false);
            Ok((own.to_owned(), is_searched.then(&mut respelt).transpose()?))
        });
        Ok(Edit::Members(ByName::new(exact, folded, other).guarding(guarded.collect::<Decoded<_>>()?)))
    }
}
