//! Values that a binding hides in one place of a message, and that stay visible in another.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use weir_filter::Rewrites;
use weir_inspect::{ReplayBatch, ToolError};
use weir_types::{Field, Messages, Rewrite};

use super::reveal::{Leaves, TELLING_CHARS, flatten, property_leaves};
use crate::recent::with_view;

/// Length from which a value in a single message is no coincidence. A shorter one must be in half of the messages.
const CERTAIN_BYTES: usize = 8;

/// Number of different messages from which a value that never varies is a constant.
const CONSTANT_MESSAGES: usize = 3;

/// Maximum number of places that are kept, and that a report names.
const MAX_PLACES: usize = 1000;
const MAX_NAMED: usize = 5;

const KEY: &str = "the key";

/// The hidden values that recent messages show, by the place that shows them. No value is kept.
#[derive(Default)]
pub(super) struct Leftovers {
    messages: u64,
    places: BTreeMap<String, Sightings>,
    hasher: RandomState,
}

#[derive(Default)]
struct Sightings {
    messages: u64,
    longest: usize,
    /// The hashes of the first few different values, and of the first few different messages.
    values: BTreeSet<u64>,
    contents: BTreeSet<u64>,
}

impl Leftovers {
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
        let changed = input.iter().filter(|(path, value)| output.get(*path) != Some(value));
        let hidden = changed.map(|(_, value)| value.as_str());
        let mut hidden = BTreeSet::from_iter(
            hidden.filter(|it| it.len() >= TELLING_CHARS && !["true", "false"].contains(it)),
        );
        // A value that a transform has moved is shown on purpose.
        let kept = last.iter().filter(|(path, value)| input.get(*path) == Some(value));
        let shown = Vec::from_iter(
            kept.map(|(path, value)| (path.as_str(), value)).chain(key.values().map(|value| (KEY, value))),
        );
        let all = String::from_iter(shown.iter().map(|(_, value)| value.as_str()));
        hidden.retain(|value| all.contains(value));
        let mut found = BTreeMap::new();
        for (path, text) in shown {
            if let Some(value) =
                hidden.iter().filter(|value| has_word(text, value)).max_by_key(|value| value.len())
            {
                found.insert(without_indexes(path), *value);
            }
        }
        for (place, value) in found {
            if self.places.len() < MAX_PLACES || self.places.contains_key(&place) {
                let seen = self.places.entry(place).or_default();
                (seen.messages, seen.longest) = (seen.messages + 1, seen.longest.max(value.len()));
                for (hashes, hash) in [
                    (&mut seen.values, self.hasher.hash_one(value)),
                    (&mut seen.contents, self.hasher.hash_one(&input)),
                ] {
                    hashes.extend((hashes.len() < CONSTANT_MESSAGES).then_some(hash));
                }
            }
        }
    }

    /// Describes the places that certainly show a hidden value, and those that may be meant to: where it is a constant, and
    /// where an allow list keeps it.
    pub(super) fn describe(&self, has_allow_list: bool) -> [Vec<String>; 2] {
        let mut texts = [Vec::new(), Vec::new()];
        for (place, seen) in self
            .places
            .iter()
            .filter(|(_, it)| it.longest >= CERTAIN_BYTES || it.messages * 2 > self.messages)
        {
            let is_constant = seen.values.len() == 1 && seen.contents.len() == CONSTANT_MESSAGES;
            let (is_doubtful, remedy) = match place.as_str() {
                KEY => (
                    is_constant && seen.longest < CERTAIN_BYTES,
                    "keys are delivered unchanged, so let the producer use another",
                ),
                _ => (is_constant || has_allow_list, "hide it there too"),
            };
            let texts = &mut texts[usize::from(is_doubtful)];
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
    text.match_indices(value).any(|(start, _)| {
        !text[..start].ends_with(char::is_alphanumeric)
            && !text[start + value.len()..].starts_with(char::is_alphanumeric)
    })
}

fn without_indexes(path: &str) -> String {
    let general = |part: &str| match part.split_once(']') {
        Some((index, rest)) if index.parse::<usize>().is_ok() => format!("*]{rest}"),
        _ => part.to_owned(),
    };
    Vec::from_iter(path.split('[').map(general)).join("[")
}
