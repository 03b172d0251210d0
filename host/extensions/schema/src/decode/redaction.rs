//! Redaction rules: which values of a payload to hide or to show, and how.
//!
//! `path` parses a rule's path, and `place` follows all paths through a payload at once. With a `planner`, the `redact`
//! module of each encoding turns that into a plan for one schema.

mod effect;
mod path;
pub(super) mod place;
pub(super) mod planner;
mod records;
pub(super) mod spelling;

use serde_json::Value as Json;

use self::path::Step;

pub use self::effect::{Effect, PayloadRead, ReadExtent};
pub use self::path::{equals_ignoring_case, names_of_path};

/// What to do with a value. A null, and a value that is absent, stay so.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Removes it, or makes it null where the encoding has no absent values.
    Remove,
    /// Puts this string, number, boolean or null in its place.
    Replace(Json),
    /// Replaces each character of a string with `*`, except this many at the end.
    KeepLast(usize),
    /// Replaces a string that is not empty with its hash.
    Hash,
}

/// Computes the result of [`Action::Hash`].
pub type Hasher<'a> = &'a dyn Fn(&str) -> String;

impl Action {
    /// Returns what becomes of a string, or `None` if it is removed or null.
    pub fn apply(&self, text: &str, hash: Hasher<'_>) -> Option<String> {
        match self {
            Self::Remove => None,
            Self::Replace(value) => value.as_str().map(str::to_owned),
            Self::KeepLast(count) => {
                let hidden = text.chars().count().saturating_sub(*count);
                let shown = text.char_indices().nth(hidden).map_or("", |(start, _)| &text[start..]);
                Some("*".repeat(hidden) + shown)
            }
            Self::Hash if text.is_empty() => Some(String::new()),
            Self::Hash => Some(hash(text)),
        }
    }

    /// Returns whether it leaves no value.
    pub fn is_removal(&self) -> bool {
        matches!(self, Self::Remove | Self::Replace(Json::Null))
    }
}

/// Paths with their actions, and an optional allow list.
#[derive(Debug, Default)]
pub struct Redaction {
    rules: Vec<Rule>,
    has_allow_list: bool,
}

#[derive(Debug)]
pub(super) struct Rule {
    text: String,
    steps: Vec<Step>,
    /// `None` for an allowed path.
    action: Option<Action>,
    ignores_case: bool,
}

impl Rule {
    /// Returns whether a name in this rule's path selects a field that has the name `actual`.
    pub(super) fn selects(&self, name: &str, actual: &str) -> bool {
        name == actual || (self.ignores_case && equals_ignoring_case(name, actual))
    }

    pub(super) fn ignores_case(&self) -> bool {
        self.ignores_case
    }

    /// Returns whether it has an action. Only such a rule follows a field's former names, which can only hide more.
    pub(super) fn hides(&self) -> bool {
        self.action.is_some()
    }

    /// Returns whether it is unclear which of two rules applies to some value. A path without `..` takes precedence
    /// over one with it.
    fn overlaps(&self, other: &Self) -> bool {
        let is_same = |one: &str, another: &str| self.selects(one, another) || other.selects(one, another);
        for pair in self.steps.iter().zip(&other.steps) {
            match pair {
                (Step::Name(one), Step::Name(another)) | (Step::Deep(one), Step::Deep(another))
                    if is_same(one, another) => {}
                (Step::Each, Step::Each) => {}
                (Step::Each, Step::Name(_)) | (Step::Name(_), Step::Each) => return true,
                _ => return false,
            }
        }
        true
    }
}

impl Redaction {
    /// Adds a path such as `cards[*].number`, `labels["a.b"]` or `..email`.
    ///
    /// # Errors
    /// Fails if it is malformed, or overlaps with an earlier one.
    pub fn add(&mut self, path: &str, action: Action, ignores_case: bool) -> Result<(), String> {
        let rule =
            Rule { text: path.to_owned(), steps: path::parse(path)?, action: Some(action), ignores_case };
        if rule.steps.contains(&Step::Rest) {
            return Err(format!(
                "invalid path {path:?}: ** is only for allow; an action applies to the whole field"
            ));
        }
        if let Some(other) = self.rules.iter().find(|other| other.hides() && other.overlaps(&rule)) {
            return Err(format!("the paths {:?} and {path:?} overlap", other.text));
        }
        self.rules.push(rule);
        Ok(())
    }

    /// Hides every value that has no rule and is not among `paths`.
    ///
    /// # Errors
    /// Returns the index of a malformed path, and the reason.
    pub fn allow_only(&mut self, paths: &[String], ignores_case: bool) -> Result<(), (usize, String)> {
        self.has_allow_list = true;
        for (index, path) in paths.iter().enumerate() {
            let steps = path::parse(path).map_err(|reason| (index, reason))?;
            if steps.iter().any(|step| matches!(step, Step::Deep(_))) {
                let reason = "an allowed path cannot have .., which would show fields that are added later";
                return Err((index, format!("invalid path {path:?}: {reason}; write each path in full")));
            }
            self.rules.push(Rule { text: path.clone(), steps, action: None, ignores_case });
        }
        Ok(())
    }

    /// Returns whether payloads stay as they are.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && !self.has_allow_list
    }

    /// Returns whether every value that no path names is hidden.
    pub fn has_allow_list(&self) -> bool {
        self.has_allow_list
    }

    /// Returns the paths in the order in which they were added.
    pub fn paths(&self) -> impl ExactSizeIterator<Item = &str> {
        self.rules.iter().map(|rule| rule.text.as_str())
    }

    /// Returns whether a rule's action applies to the value at a path, or the allow list shows it.
    pub fn names(&self, path: &[Option<String>]) -> bool {
        let mut place = self.root();
        for name in path {
            if self.action(&place).is_some() {
                break;
            }
            place =
                self.step(&place, true, |rule, own| name.as_ref().is_some_and(|it| rule.selects(own, it)));
        }
        !self.ending(&place).is_empty()
    }

    /// Returns the indexes of the paths that lead through a field on their way.
    pub(super) fn nested_paths(&self) -> impl Iterator<Item = usize> {
        let is_nested = |rule: &Rule| !matches!(rule.steps[..], [Step::Deep(_), ..] | [_] | [_, Step::Rest]);
        (0..self.rules.len()).filter(move |index| is_nested(&self.rules[*index]))
    }
}

/// What a payload can show about a path. A list of marks has one section for each kind, with an element for each path.
#[derive(Clone, Copy, Debug)]
pub enum Mark {
    /// The payload itself has something other than null there.
    Matched,
    /// The path is allowed, but names a record or a list, which is therefore hidden.
    NoLeaf,
    /// The payload has a record or a map in which the path's last name could be.
    HasParent,
    /// The path can end early without a mistake: at a null, at an empty list, or where the schema vouches for the rest.
    MayLackParent,
}

impl Mark {
    /// The number of kinds.
    pub const KINDS: usize = 4;

    /// Returns the place of this mark of a path in the list for so many paths.
    pub fn index(self, path: usize, paths: usize) -> usize {
        self as usize * paths + path
    }
}

/// What the editing of one payload needs besides its plan.
pub(super) struct Edits<'a> {
    pub(super) hash: Hasher<'a>,
    /// A list of [`Mark`]s.
    pub(super) matched: &'a mut [bool],
}

impl Edits<'_> {
    #[inline]
    pub(super) fn mark(&mut self, rules: &[usize]) {
        for rule in rules {
            if let Some(is_matched) = self.matched.get_mut(*rule) {
                *is_matched = true;
            }
        }
    }
}

/// Appends a base-128 integer.
pub(super) fn put_varint(output: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }
    output.push(number as u8);
}

pub(super) fn to_zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63).cast_unsigned()
}
