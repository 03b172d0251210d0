//! What a redaction does to the parts of a payload that a filter reads.

use super::Redaction;
use super::path::{self, Step};
use super::place::Place;
use super::spelling::is_similar;

/// A part of a payload on which a filter's verdict depends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadRead {
    /// The names that lead to it, with `None` for any item or key.
    pub path: Vec<Option<String>>,
    /// How much of it counts.
    pub extent: ReadExtent,
}

/// How much of a value a filter reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadExtent {
    /// Whether it is present or null.
    Presence,
    /// Its length, or the number of its items.
    Size,
    /// The value, unless it is a record or a list.
    Leaf,
    /// The value with everything in it.
    Whole,
}

impl PayloadRead {
    /// The whole payload.
    pub const ALL: Self = Self { path: Vec::new(), extent: ReadExtent::Whole };
}

/// Formats the path as a rule writes it. The whole payload is `**`.
impl std::fmt::Display for PayloadRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = self.path.iter().fold(String::new(), |text, name| path::join(&text, name.as_deref()));
        f.write_str(if text.is_empty() { "**" } else { &text })
    }
}

/// What a redaction does to something that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The original and the output cannot be told apart by it.
    Untouched,
    /// It is the same in the output of an ordinary message, but an odd one could reveal something through it.
    Adjacent,
    /// It is the same in the output, unless the message [has a record there](PayloadRead::find_record).
    ChangedIfRecord,
    /// The output has something else there.
    Changed,
}

impl Redaction {
    /// Returns the effect on a read. `other_names` are [those of the format](crate::decode::Format::other_names).
    pub fn effect_on(&self, read: &PayloadRead, other_names: &[[String; 2]]) -> Effect {
        match (self.is_empty(), &read.path[..], read.extent) {
            (true, ..) => Effect::Untouched,
            // A payload of the type `STRING` is also the text of its JSON.
            (false, [], ReadExtent::Leaf) => Effect::Changed,
            (false, [], ReadExtent::Size) => {
                self.effect_here(&self.root(), read.extent).max(Effect::Adjacent)
            }
            (false, path, extent) => match self.effect_at(&self.root(), path, extent, other_names) {
                // The payload itself is a record.
                Effect::ChangedIfRecord if !matches!(path, [Some(_), ..]) => Effect::Changed,
                effect => effect,
            },
        }
    }

    fn effect_at(
        &self,
        place: &Place,
        path: &[Option<String>],
        extent: ReadExtent,
        other_names: &[[String; 2]],
    ) -> Effect {
        if let Some((rule, action)) = self.action(place) {
            // A replaced field is still present. For an item, presence may stand for `in`, which compares it.
            let is_same = path.is_empty()
                && extent == ReadExtent::Presence
                && !action.is_removal()
                && self.rules[rule].steps.last() != Some(&Step::Each);
            return if is_same { Effect::Adjacent } else { Effect::Changed };
        }
        let [name, rest @ ..] = path else { return self.effect_here(place, extent) };
        let (parts, may_select_more) = match name {
            Some(name) => {
                let is_alias = |own: &str| other_names.iter().any(|[one, other]| one == own && other == name);
                let guarded = self.guarded_names(place, &self.item(place));
                let is_respelt =
                    guarded.iter().any(|(own, is_searched)| *is_searched && is_similar(own, name));
                let member = self.step(place, true, |rule, own| {
                    rule.selects(own, name)
                        || (rule.hides() && (is_alias(own) || (is_respelt && is_similar(own, name))))
                });
                let mut names = self.names_at(place).into_iter();
                (vec![member], names.any(|(rule, own)| rule.hides() && is_similar(own, name)))
            }
            None => (self.parts(place), self.searches(place)),
        };
        let effects = parts.iter().map(|part| match self.is_hidden(part) {
            true => Effect::Changed,
            false => self.effect_at(part, rest, extent, other_names),
        });
        let is_selected = |name: &str| self.names_at(place).iter().any(|(rule, own)| rule.selects(own, name));
        let least = adjacent_if(may_select_more && !name.as_deref().is_some_and(is_selected));
        effects.fold(least, Effect::max)
    }

    /// Returns the effect on the value at a place that has no action.
    fn effect_here(&self, place: &Place, extent: ReadExtent) -> Effect {
        // An allowed path without `**` hides a value that turns out to be a record or a list.
        let is_restricted = !self.keeps_others(place);
        let loses_parts = is_restricted && self.ending(place).is_empty();
        let loses_items = || {
            let parts = self.parts(place);
            (loses_parts && self.is_hidden(&self.item(place)))
                || parts.iter().filter_map(|part| self.action(part)).any(|(_, it)| it.is_removal())
        };
        match extent {
            ReadExtent::Presence => adjacent_if(is_restricted),
            ReadExtent::Size if loses_items() => Effect::Changed,
            ReadExtent::Size => adjacent_if(is_restricted || self.searches(place)),
            ReadExtent::Leaf | ReadExtent::Whole if loses_parts || self.names_a_part(place) => {
                Effect::Changed
            }
            ReadExtent::Leaf => Effect::Untouched,
            ReadExtent::Whole if self.searches(place) => Effect::ChangedIfRecord,
            ReadExtent::Whole => adjacent_if(is_restricted),
        }
    }
}

fn adjacent_if(condition: bool) -> Effect {
    if condition { Effect::Adjacent } else { Effect::Untouched }
}
