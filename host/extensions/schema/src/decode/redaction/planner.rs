//! The work that the plans of all encodings share.

use hashbrown::HashMap;
use serde_json::Value as Json;

use super::place::{Contradiction, Form, Place, Treatment};
use super::spelling::{is_similar, other_spelling};
use super::{Action, Redaction, equals_ignoring_case};
use crate::decode::{Budget, Decoded, Undecodable};

/// Maximum nesting of types while a plan is made, which is recursive.
const MAX_PLAN_DEPTH: usize = 256;

/// The number of paths that one step of the budget can follow.
const PATHS_PER_STEP: usize = 64;

/// What a schema has at the end of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Found {
    /// Nothing.
    Nothing,
    /// A record, list or map, where an allowed path needs a leaf.
    Subtree,
    /// A field, or a place for any value.
    Field,
}

/// The state of fitting rules to one schema.
pub(in crate::decode) struct Planner<'a> {
    pub(in crate::decode) rules: &'a Redaction,
    pub(in crate::decode) found: Vec<Found>,
    budget: Budget,
    depth: usize,
}

impl<'a> Planner<'a> {
    pub(in crate::decode) fn new(rules: &'a Redaction) -> Self {
        Self { rules, found: vec![Found::Nothing; rules.rules.len()], budget: Budget::default(), depth: 0 }
    }

    /// Pays for a part of the plan. A schema with many unions could otherwise make it grow exponentially. After one
    /// failure, every charge fails.
    pub(in crate::decode) fn charge(&mut self, parts: usize) -> Decoded<()> {
        self.budget.charge(parts).map_err(|_exhausted| "the paths are too complex for this schema".into())
    }

    /// Pays for following the paths at a place into this many parts.
    pub(in crate::decode) fn charge_parts(&mut self, place: &Place, parts: usize) -> Decoded<()> {
        self.charge((1 + parts).saturating_mul(1 + place.len() / PATHS_PER_STEP))
    }

    /// Goes one level deeper, until [`leave`](Self::leave).
    pub(in crate::decode) fn enter(&mut self) -> Decoded<()> {
        self.charge(if self.depth < MAX_PLAN_DEPTH { 1 } else { usize::MAX })?;
        self.depth += 1;
        Ok(())
    }

    pub(in crate::decode) fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Records that the schema has a value of this form at a place, and returns the rules that match it.
    pub(in crate::decode) fn find(&mut self, place: &Place, form: Form) -> Vec<usize> {
        let matching = self.rules.matching(place, form);
        for rule in self.rules.ending(place) {
            let found = if matching.contains(&rule) { Found::Field } else { Found::Subtree };
            self.found[rule] = self.found[rule].max(found);
        }
        matching
    }

    /// Returns the treatment of a value whose type `describe` names.
    pub(in crate::decode) fn treat(
        &self,
        place: &Place,
        form: Form,
        describe: impl FnOnce() -> String,
    ) -> Decoded<Treatment<'a>> {
        self.rules
            .treat(place, form)
            .map_err(|Contradiction { rule, needs }| self.error(rule, &needs, &describe()))
    }

    /// Returns the error for an action that does not fit what the schema has.
    pub(in crate::decode) fn misfit(&self, rule: usize, found: &str) -> Undecodable {
        let needs = match &self.rules.rules[rule].action {
            None | Some(Action::Remove | Action::Replace(Json::Null)) => {
                "only a field that may be null or absent can be removed (use replace with a value, or leave it out of \
                 an allow list)"
                    .to_owned()
            }
            Some(Action::Replace(value)) => format!("the value {value} must have the field's type"),
            Some(Action::KeepLast(_) | Action::Hash) => "keep-last and hash need a plain string".to_owned(),
        };
        self.error(rule, &needs, found)
    }

    fn error(&self, rule: usize, needs: &str, found: &str) -> Undecodable {
        format!(
            "{} does not fit the schema: {needs}, but the schema has {found}",
            self.rules.rules[rule].text
        )
        .into()
    }

    /// Returns the places of a map's values.
    pub(in crate::decode) fn entries(&mut self, place: &Place) -> Decoded<ByName<Place>> {
        let rules = self.rules;
        let names = rules.names_at(place);
        self.charge_parts(place, names.len())?;
        let (mut exact, mut folded) = (Vec::new(), Vec::new());
        for (rule, key) in names {
            let (list, ignores_case) =
                (if rule.ignores_case { &mut folded } else { &mut exact }, rule.ignores_case);
            let is_key = |rule: &super::Rule, name: &str| {
                (rule.ignores_case || !ignores_case) && rule.selects(name, key)
            };
            list.push((key.to_owned(), rules.step(place, true, is_key)));
        }
        let others = rules.item(place);
        let guarded = rules.guarded_names(place, &others).into_iter();
        let guarded = guarded
            .map(|(own, is_searched)| (own.to_owned(), is_searched.then(|| rules.respelt(place, true, own))));
        Ok(ByName::new(exact, folded, others).guarding(guarded.collect()))
    }

    /// Takes the names of each field of a record. If that has a rule's name only in another spelling, this adds the rule's
    /// to them, or [fails](Redaction::guarded_names).
    pub(in crate::decode) fn respell<'n>(&self, place: &Place, fields: &mut [Vec<&'n str>]) -> Decoded<()>
    where
        'a: 'n,
    {
        let (rules, wanted) = (self.rules, self.rules.names_at(place));
        let has_rule = |names: &Vec<&str>| {
            wanted.iter().any(|(rule, own)| names.iter().any(|name| rule.selects(own, name)))
        };
        let is_listed = Vec::from_iter(fields.iter().map(has_rule));
        let mut guarded = rules.guarded_names(place, &rules.step(place, false, |_, _| false));
        guarded.retain(|own, _| fields.iter().flatten().all(|name| name != own));
        for (own, is_searched) in guarded {
            for (names, _) in fields.iter_mut().zip(&is_listed).filter(|(_, is_listed)| !**is_listed) {
                match names.iter().find(|name| is_similar(own, name)) {
                    Some(_) if is_searched => names.push(own),
                    Some(name) => return Err(other_spelling(own, name)),
                    None => {}
                }
            }
        }
        Ok(())
    }
}

/// A value for each name.
#[derive(Debug)]
pub(in crate::decode) struct ByName<T> {
    /// Sorted by length and name.
    exact: Vec<(String, T)>,
    /// The index of each of those names.
    indexes: HashMap<Box<[u8]>, usize>,
    /// For other names that equal these, apart from their case.
    folded: Vec<(String, T)>,
    pub(in crate::decode) other: T,
    /// Names whose other spellings must not get `other`. Without a value, they fail.
    guarded: Vec<(String, Option<T>)>,
}

impl<T> ByName<T> {
    pub(in crate::decode) fn new(mut exact: Vec<(String, T)>, folded: Vec<(String, T)>, other: T) -> Self {
        exact.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
        exact.dedup_by(|a, b| a.0 == b.0);
        let indexes =
            exact.iter().enumerate().map(|(index, (name, _))| (name.as_bytes().into(), index)).collect();
        Self { exact, indexes, folded, other, guarded: Vec::new() }
    }

    pub(in crate::decode) fn guarding(self, guarded: Vec<(String, Option<T>)>) -> Self {
        Self { guarded, ..self }
    }

    /// Returns the guarded name of which an unlisted one is another spelling, and its value.
    #[inline]
    pub(in crate::decode) fn misspelt(&self, name: &str) -> Option<(&str, Option<&T>)> {
        self.guarded
            .iter()
            .find(|(own, _)| is_similar(own, name))
            .map(|(own, value)| (own.as_str(), value.as_ref()))
    }

    /// Returns the value of a name that is listed.
    #[inline]
    pub(in crate::decode) fn listed(&self, name: &[u8]) -> Option<&T> {
        match self.indexes.get(name) {
            Some(index) => Some(&self.exact[*index].1),
            None if self.folded.is_empty() => None,
            None => {
                let name = str::from_utf8(name).ok()?;
                self.folded.iter().find(|(own, _)| equals_ignoring_case(own, name)).map(|(_, value)| value)
            }
        }
    }

    /// Fails for another spelling of a guarded name that has no value.
    #[inline]
    pub(in crate::decode) fn get(&self, name: &[u8]) -> Decoded<&T> {
        if let Some(value) = self.listed(name) {
            return Ok(value);
        }
        let name = str::from_utf8(name).unwrap_or_default();
        self.misspelt(name)
            .map_or(Ok(&self.other), |(own, value)| value.ok_or_else(|| other_spelling(own, name)))
    }

    /// `convert` also learns whether the value is that of a listed name.
    pub(in crate::decode) fn try_map<U>(
        self,
        mut convert: impl FnMut(T, bool) -> Decoded<U>,
    ) -> Decoded<ByName<U>> {
        let other = convert(self.other, false)?;
        let guarded = self
            .guarded
            .into_iter()
            .map(|(name, value)| Ok((name, value.map(|it| convert(it, true)).transpose()?)));
        let guarded = guarded.collect::<Decoded<_>>()?;
        let mut list = |list: Vec<(String, T)>| {
            list.into_iter()
                .map(|(name, value)| Ok((name, convert(value, true)?)))
                .collect::<Decoded<Vec<_>>>()
        };
        Ok(ByName {
            exact: list(self.exact)?,
            indexes: self.indexes,
            folded: list(self.folded)?,
            other,
            guarded,
        })
    }
}
