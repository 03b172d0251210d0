//! Places in a payload, and what the rules do there. A place knows how far each path has come, and nothing else, so
//! even a recursive schema has few of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::path::Step;
use super::spelling::is_similar;
use super::{Action, Mark, Redaction, Rule};

/// The progress of the paths that can still match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::decode) struct Place(Vec<Cursor>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(in crate::decode) struct Cursor {
    /// Whether the path only searches here, as after `..`. A value of another shape then contradicts nothing. This
    /// comes first, so that an exact path takes precedence.
    is_searching: bool,
    rule: usize,
    /// The number of steps that have matched.
    step: usize,
}

/// The shape of a value that is not null.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::decode) enum Form {
    Leaf,
    List,
    /// A map, or any JSON object.
    Map,
    Record,
}

pub(in crate::decode) enum Treatment<'a> {
    Keep,
    /// The allow list does not have the value.
    Hide,
    Apply(usize, &'a Action),
    /// It depends on the parts of the value.
    Enter,
}

/// A rule whose path cannot continue in a value, and what the value would have to be.
pub(in crate::decode) struct Contradiction {
    pub(in crate::decode) rule: usize,
    pub(in crate::decode) needs: String,
}

impl Place {
    fn of(cursors: impl IntoIterator<Item = Cursor>) -> Self {
        let mut cursors = Vec::from_iter(cursors);
        cursors.sort_unstable();
        cursors.dedup();
        Self(cursors)
    }

    pub(in crate::decode) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether only paths with `..` have come here.
    pub(in crate::decode) fn is_searched(&self) -> bool {
        self.0.iter().all(|cursor| cursor.is_searching)
    }
}

impl Redaction {
    pub(in crate::decode) fn root(&self) -> Place {
        Place::of((0..self.rules.len()).map(|rule| Cursor { is_searching: false, rule, step: 0 }))
    }

    /// Returns the paths at a place, each with its next step unless it ends there.
    fn paths_at<'a>(&'a self, place: &Place) -> impl Iterator<Item = (Cursor, &'a Rule, Option<&'a Step>)> {
        place.0.iter().map(|cursor| {
            let rule = &self.rules[cursor.rule];
            (*cursor, rule, rule.steps.get(cursor.step))
        })
    }

    /// Returns the place of a part. `[*]` selects it if it `is_entry` of a list or map, and a name if `has_name` says so.
    pub(in crate::decode) fn step(
        &self,
        place: &Place,
        is_entry: bool,
        has_name: impl Fn(&Rule, &str) -> bool,
    ) -> Place {
        let next = self.paths_at(place).flat_map(|(cursor, rule, step)| {
            let passed = Cursor { step: cursor.step + 1, ..cursor };
            match step {
                Some(Step::Name(name)) => [has_name(rule, name).then_some(passed), None],
                Some(Step::Each) => [is_entry.then_some(passed), None],
                Some(Step::Deep(name)) => [has_name(rule, name).then_some(passed), Some(cursor)]
                    .map(|next| Some(Cursor { is_searching: true, ..next? })),
                Some(Step::Rest) => [Some(cursor), None],
                None => [None, None],
            }
        });
        Place::of(next.flatten())
    }

    /// Returns the place of a list's items, and of those values of a map whose keys no path names.
    pub(in crate::decode) fn item(&self, place: &Place) -> Place {
        self.step(place, true, |_, _| false)
    }

    /// Returns the place of the field or entry with a name.
    pub(super) fn member(&self, place: &Place, name: &str) -> Place {
        self.step(place, true, |rule, own| rule.selects(own, name))
    }

    /// Returns the place of any item, and those of the members that a path names without `..`.
    pub(super) fn parts(&self, place: &Place) -> Vec<Place> {
        let names = BTreeSet::from_iter(self.paths_at(place).filter_map(|(.., step)| match step {
            Some(Step::Name(name)) => Some(name),
            _ => None,
        }));
        names.into_iter().map(|name| self.member(place, name)).chain([self.item(place)]).collect()
    }

    /// Returns the place of a field that stands for its whole message, such as the map in a Protobuf `Struct`. A rule
    /// with an action may also spell out such fields. `is_this` tells whether a name is this one, if it is any of them.
    pub(in crate::decode) fn unwrap(&self, place: &Place, is_this: impl Fn(&str) -> Option<bool>) -> Place {
        let next = self.paths_at(place).flat_map(|(cursor, rule, step)| match step {
            Some(Step::Name(name)) if let Some(is_this) = is_this(name).filter(|_| rule.hides()) => [
                is_this.then_some(Cursor { step: cursor.step + 1, ..cursor }),
                Some(Cursor { is_searching: true, ..cursor }),
            ],
            _ => [Some(cursor), None],
        });
        Place::of(next.flatten())
    }

    /// Returns the names that paths look for next.
    pub(in crate::decode) fn names_at<'a>(&'a self, place: &Place) -> Vec<(&'a Rule, &'a str)> {
        let names = self.paths_at(place).filter_map(|(_, rule, step)| match step {
            Some(Step::Name(name) | Step::Deep(name)) => Some((rule, name.as_str())),
            _ => None,
        });
        names.collect()
    }

    /// Returns the names whose other spellings would be shown here, each with whether `..` searches for it. Such a rule
    /// then applies, and any other fails the message. `others` is the place of parts that no path names.
    pub(in crate::decode) fn guarded_names<'a>(
        &'a self,
        place: &Place,
        others: &Place,
    ) -> BTreeMap<&'a str, bool> {
        let mut names = BTreeMap::new();
        for (_, _, step) in
            self.paths_at(place).filter(|(_, rule, _)| rule.hides() && !self.is_hidden(others))
        {
            if let Some(step @ (Step::Name(name) | Step::Deep(name))) = step {
                *names.entry(name.as_str()).or_default() |= matches!(step, Step::Deep(_));
            }
        }
        names
    }

    /// Returns the place of a part whose name is another spelling of `name`.
    pub(in crate::decode) fn respelt(&self, place: &Place, is_entry: bool, name: &str) -> Place {
        self.step(place, is_entry, |rule, own| rule.hides() && is_similar(own, name))
    }

    /// Returns the rules that end here.
    pub(in crate::decode) fn ending(&self, place: &Place) -> Vec<usize> {
        let ending = self.paths_at(place).filter(|(.., step)| matches!(step, None | Some(Step::Rest)));
        ending.map(|(cursor, ..)| cursor.rule).collect()
    }

    /// Returns the [`Mark`]s of a value of this form. An allowed path without `**` matches only a leaf.
    pub(in crate::decode) fn matching(&self, place: &Place, form: Form) -> Vec<usize> {
        let mut rules = self.ending(place);
        if form != Form::Leaf && self.action(place).is_none() {
            match self.treat(place, form) {
                Ok(Treatment::Hide) => {
                    rules.iter_mut().for_each(|rule| *rule = Mark::NoLeaf.index(*rule, self.rules.len()));
                }
                _ => rules.retain(|rule| self.rules[*rule].steps.last() == Some(&Step::Rest)),
            }
        }
        for (cursor, rule, _) in
            self.paths_at(place).filter(|(cursor, ..)| cursor.step > 0 && !cursor.is_searching)
        {
            let is_parent = matches!(
                rule.steps[cursor.step..],
                [Step::Deep(_), ..] | [Step::Name(_)] | [Step::Name(_), Step::Rest]
            );
            if is_parent && form != Form::Leaf {
                rules.push(Mark::HasParent.index(cursor.rule, self.rules.len()));
            }
        }
        rules
    }

    /// Returns the [`Mark`]s of a null, or of a list or map without items.
    pub(in crate::decode) fn ending_early(&self, place: &Place) -> Vec<usize> {
        let passing = self
            .paths_at(place)
            .filter(|(cursor, _, step)| !cursor.is_searching && !matches!(step, None | Some(Step::Rest)));
        let passing = passing.filter(|(cursor, _, step)| cursor.step > 0 || *step == Some(&Step::Each));
        passing.map(|(cursor, ..)| Mark::MayLackParent.index(cursor.rule, self.rules.len())).collect()
    }

    /// Returns whether a path with an action names a part of the value here.
    pub(super) fn names_a_part(&self, place: &Place) -> bool {
        self.paths_at(place).any(|(cursor, rule, step)| {
            rule.hides() && !cursor.is_searching && matches!(step, Some(Step::Name(_) | Step::Each))
        })
    }

    /// Returns whether a path with `..` looks for a name here or further down.
    pub(super) fn searches(&self, place: &Place) -> bool {
        self.paths_at(place).any(|(cursor, rule, step)| {
            rule.hides() && step.is_some_and(|step| cursor.is_searching || matches!(step, Step::Deep(_)))
        })
    }

    /// Of several searches that end here, the one with the longest path counts.
    pub(in crate::decode) fn action(&self, place: &Place) -> Option<(usize, &Action)> {
        let ending = self.paths_at(place).filter(|(_, rule, step)| step.is_none() && rule.hides());
        let (cursor, rule, _) =
            ending.min_by_key(|(cursor, ..)| (cursor.is_searching, Reverse(cursor.step)))?;
        Some((cursor.rule, rule.action.as_ref()?))
    }

    /// Returns whether an exact path with an action continues from here.
    pub(in crate::decode) fn continues(&self, place: &Place) -> bool {
        self.paths_at(place)
            .any(|(cursor, rule, step)| rule.hides() && !cursor.is_searching && step.is_some())
    }

    /// Returns whether everything here is shown, unless a rule has an action for it.
    pub(in crate::decode) fn is_open(&self, place: &Place) -> bool {
        self.has_allow_list && self.paths_at(place).any(|(.., step)| step == Some(&Step::Rest))
    }

    /// Returns whether parts that no path names stay.
    pub(in crate::decode) fn keeps_others(&self, place: &Place) -> bool {
        !self.has_allow_list || self.is_open(place)
    }

    /// Returns whether any value is hidden here, even a null. A search shows nothing on its way, because the keys of a
    /// map can be personal data.
    pub(in crate::decode) fn is_hidden(&self, place: &Place) -> bool {
        self.has_allow_list
            && self.paths_at(place).all(|(cursor, _, step)| cursor.is_searching && step.is_some())
    }

    /// Returns what becomes of a value.
    pub(in crate::decode) fn treat(&self, place: &Place, form: Form) -> Result<Treatment<'_>, Contradiction> {
        if let Some((rule, action)) = self.action(place) {
            return Ok(Treatment::Apply(rule, action));
        }
        let (mut is_entered, mut is_searched, mut is_allowed) = (false, false, false);
        for (cursor, rule, step) in self.paths_at(place) {
            let needs = match (step, form) {
                (None, _) => {
                    is_allowed |= form == Form::Leaf;
                    continue;
                }
                (Some(Step::Rest), _) => continue,
                (Some(Step::Name(name)), Form::Leaf | Form::List) => {
                    format!("the name {name:?} needs a record or a map")
                }
                (Some(Step::Each), Form::Leaf | Form::Record) => "[*] needs a list or a map".to_owned(),
                (Some(Step::Deep(name)), Form::Leaf) => format!("..{name} needs a record, a map or a list"),
                _ => {
                    *(if cursor.is_searching { &mut is_searched } else { &mut is_entered }) = true;
                    continue;
                }
            };
            if rule.hides() && !cursor.is_searching {
                return Err(Contradiction { rule: cursor.rule, needs });
            }
        }
        Ok(match self.keeps_others(place) || is_allowed {
            is_shown if is_entered || (is_shown && is_searched) => Treatment::Enter,
            true => Treatment::Keep,
            false => Treatment::Hide,
        })
    }
}
