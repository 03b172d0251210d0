//! Values that a binding hides in one place of a message, and that stay visible in another.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use weir_filter::Rewrites;
use weir_inspect::{ReplayBatch, ToolError};
use weir_types::{Field, Messages, Rewrite};

use super::reveal::{Leaves, TELLING_CHARS, flatten, property_leaves};
use crate::recent::with_view;

/// Length from which a value that is not just a word is no coincidence, even in a single message.
const CERTAIN_BYTES: usize = 8;

/// Number of different messages from which a value that never varies is a constant.
const CONSTANT_MESSAGES: usize = 3;

/// Maximum number of places that are kept, and that a report names.
const MAX_PLACES: usize = 2000;
const MAX_NAMED: usize = 5;

const KEY: &str = "the key";

/// The hidden values that recent messages show, by the place that shows them. No value is kept.
#[derive(Default)]
pub(super) struct Leftovers {
    /// The last names of the binding's rules, if they are known.
    rules: Option<Vec<String>>,
    messages: u64,
    places: BTreeMap<String, Sightings>,
    hasher: RandomState,
}

#[derive(Default)]
struct Sightings {
    /// The messages that have the place and hide something, and those in which it shows that.
    chances: u64,
    messages: u64,
    has_certain: bool,
    has_address: bool,
    /// Whether a rule names a value that it shows, instead of hiding that with its record or by an allow list.
    has_named: bool,
    /// The hashes of the first few different values, and of the first few different messages.
    values: BTreeSet<u64>,
    contents: BTreeSet<u64>,
}

impl Leftovers {
    pub(super) fn new(rules: Option<Vec<String>>) -> Self {
        Self { rules: rules.map(|all| all.iter().map(|rule| last_name(rule)).collect()), ..Self::default() }
    }

    /// Adds the `delivered` rows of a batch. `rewrites` are the binding's input, its output, and that of all required bindings.
    pub(super) fn add(
        &mut self,
        batch: &ReplayBatch,
        rewrites: [&Rewrites; 3],
        delivered: impl Fn(usize) -> bool,
    ) -> Result<(), ToolError> {
        with_view(batch, &[Field::Key, Field::Payload, Field::Encoding].into(), |view| {
            for (row, properties) in
                (0_u32..).zip(batch.properties()).filter(|(row, _)| delivered(*row as usize))
            {
                self.messages += 1;
                let rewrites = rewrites.map(|it| it.of(row as usize));
                if rewrites[0] != rewrites[1] {
                    let leaves = |rewrite: &Rewrite| {
                        decoded(
                            &view.rewritten([(row, rewrite)]),
                            0,
                            [true, false],
                            property_leaves(&properties, rewrite),
                        )
                    };
                    self.add_message(rewrites.map(leaves), &decoded(view, row, [false, true], Leaves::new()));
                }
            }
        })
    }

    fn add_message(&mut self, [input, output, last]: [Leaves; 3], key: &Leaves) {
        let plain = |text: &str| text.to_lowercase().replace("%40", "@");
        let is_named = |path: &str| self.rules.as_ref().is_none_or(|rules| rules.contains(&last_name(path)));
        let changed = input.iter().filter(|(path, value)| output.get(*path) != Some(value));
        let telling = changed.filter(|(_, value)| {
            value.len() >= TELLING_CHARS && !["true", "false"].contains(&value.as_str())
        });
        let mut hidden = Vec::from_iter(telling.map(|(path, value)| (is_named(path), plain(value))));
        let mut shown = Vec::from_iter(key.values().map(|value| (KEY.to_owned(), plain(value))));
        // A value that a transform has moved is shown on purpose.
        for (path, value) in last.iter().filter(|(path, value)| input.get(*path) == Some(value)) {
            shown.push((without_indexes(path), plain(value)));
            // A map may have such values as its keys.
            if let Some((parent, name)) = path.split_once("[\"").filter(|(parent, _)| !parent.is_empty()) {
                shown.push((format!("a name in {}", without_indexes(parent)), plain(name)));
            }
        }
        let (hides, all) =
            (!hidden.is_empty(), String::from_iter(shown.iter().map(|(_, text)| text.as_str())));
        hidden.retain(|(_, value)| all.contains(value));
        let mut found = BTreeMap::new();
        for (place, text) in shown.into_iter().filter(|_| hides) {
            let best = hidden
                .iter()
                .filter(|(_, value)| has_word(&text, value))
                .max_by_key(|(is_named, value)| (*is_named, value.len()));
            found.entry(place).and_modify(|known: &mut Option<_>| *known = known.or(best)).or_insert(best);
        }
        for (place, best) in found {
            if best.is_none() && self.places.len() >= MAX_PLACES / 2 && !self.places.contains_key(&place) {
                continue;
            }
            let is_full = self.places.len() >= MAX_PLACES;
            let Some(seen) = (if is_full {
                self.places.get_mut(&place)
            } else {
                Some(self.places.entry(place).or_default())
            }) else {
                continue;
            };
            seen.chances += 1;
            let Some((is_named, value)) = best else { continue };
            seen.messages += 1;
            seen.has_named |= is_named;
            seen.has_address |= value.contains('@');
            seen.has_certain |= value.len() >= CERTAIN_BYTES && !value.chars().all(char::is_alphabetic);
            for (hashes, hash) in [
                (&mut seen.values, self.hasher.hash_one(value)),
                (&mut seen.contents, self.hasher.hash_one(&input)),
            ] {
                hashes.extend((hashes.len() < CONSTANT_MESSAGES).then_some(hash));
            }
        }
    }

    /// Describes the places that show a hidden value, and those where that may be meant.
    pub(super) fn describe(&self) -> [Vec<String>; 2] {
        let mut texts = [Vec::new(), Vec::new()];
        for (place, seen) in
            self.places.iter().filter(|(_, it)| it.has_certain || it.messages * 2 > it.chances)
        {
            let is_constant = seen.values.len() == 1 && seen.contents.len() == CONSTANT_MESSAGES;
            let may_be_meant = !seen.has_address && (is_constant || !seen.has_named);
            let remedy = if place == KEY {
                "keys are delivered unchanged, so let the producer use another"
            } else {
                "hide it there too"
            };
            let texts = &mut texts[usize::from(may_be_meant)];
            texts.extend((texts.len() < MAX_NAMED).then(|| {
                format!(
                    "in {} of the recent messages ({}), {place:.200} has a value that the binding hides; {remedy}",
                    seen.messages, self.messages
                )
            }));
        }
        texts
    }
}

/// Returns the letters and digits of the last name in a path, so that its spellings are equal.
fn last_name(path: &str) -> String {
    let mut names = path.trim_prefix("property ").rsplit(['.', '[']);
    let name = names.find(|name| name.contains(char::is_alphabetic)).unwrap_or_default();
    name.to_lowercase().replace(|next: char| !next.is_alphanumeric(), "")
}

/// Adds the plain values of a message's payload or key to `leaves`.
fn decoded(view: &Messages<'_>, row: u32, parts: [bool; 2], mut leaves: Leaves) -> Leaves {
    if let Ok(texts) = view.decode_to_json(row, parts)
        && let Ok(value) = serde_json::from_str(&texts.concat())
    {
        flatten(String::new(), value, &mut leaves);
    }
    leaves
}

/// Returns whether a text is a value, or has it between separators.
fn has_word(text: &str, value: &str) -> bool {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    let continues = |next: char| if is_number { next.is_ascii_digit() } else { next.is_alphanumeric() };
    text.match_indices(value).any(|(start, _)| {
        !text[..start].ends_with(continues) && !text[start + value.len()..].starts_with(continues)
    })
}

fn without_indexes(path: &str) -> String {
    let general = |part: &str| match part.split_once(']') {
        Some((index, rest)) if index.parse::<usize>().is_ok() => format!("*]{rest}"),
        _ => part.to_owned(),
    };
    Vec::from_iter(path.split('[').map(general)).join("[")
}
