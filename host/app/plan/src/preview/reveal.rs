//! Whether a message shows something after a change that transforms hide before it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weir_types::{Messages, Rewrite};

/// Length from which equal texts are not taken for a coincidence.
pub(super) const TELLING_CHARS: usize = 4;

/// The plain values of a message, by path.
pub(super) type Leaves = BTreeMap<String, String>;

/// Compares a message after three `rewrites`: the most that the caller may see, the present output and the planned one.
/// The view has the payload and its encoding.
pub(super) fn reveals(
    view: &Messages<'_>,
    row: u32,
    properties: &[(&str, &str)],
    rewrites: [&Rewrite; 3],
) -> bool {
    let mut leaves = rewrites.map(|rewrite| property_leaves(properties, rewrite));
    let versions = view.rewritten(rewrites.map(|rewrite| (row, rewrite)));
    let decode = |index| serde_json::from_str(&versions.decode_to_json(index, [true, false]).ok()?[0]).ok();
    match [0, 1, 2].map(decode) {
        [Some(full), Some(old), Some(new)] => {
            leaves
                .iter_mut()
                .zip([full, old, new])
                .for_each(|(leaves, value)| flatten(String::new(), value, leaves));
        }
        // Without fields to compare, any other output may show more.
        _ if versions.payload(1) != versions.payload(0) && versions.payload(1) != versions.payload(2) => {
            return true;
        }
        _ => {}
    }
    shows_more(&leaves)
}

pub(super) fn property_leaves(properties: &[(&str, &str)], rewrite: &Rewrite) -> Leaves {
    let all = rewrite.all_properties(properties.iter().copied()).into_iter();
    all.map(|(name, value)| (format!("property {name}"), value.to_owned())).collect()
}

pub(super) fn flatten(path: String, value: Value, leaves: &mut Leaves) {
    // The keys of a map can be what its removal hides.
    if !path.is_empty() && value.as_object().is_some_and(|fields| !fields.is_empty()) {
        leaves.insert(path.clone(), "{}".to_owned());
    }
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            fields.into_iter().for_each(|(name, value)| flatten(step(&path, &name), value, leaves));
        }
        Value::Array(items) => items
            .into_iter()
            .enumerate()
            .for_each(|(index, item)| flatten(format!("{path}[{index}]"), item, leaves)),
        Value::String(text) => leaves.extend([(path, text)]),
        Value::Bool(_) | Value::Number(_) => leaves.extend([(path, value.to_string())]),
    }
}

/// Returns a path as a rule writes it.
fn step(path: &str, name: &str) -> String {
    match name.chars().all(|next| next.is_alphanumeric() || "_-".contains(next)) {
        true if path.is_empty() => name.to_owned(),
        true => format!("{path}.{name}"),
        false => format!("{path}[{name:?}]"),
    }
}

fn shows_more([full, old, new]: &[Leaves; 3]) -> bool {
    let [old_values, new_values] = [old, new].map(|leaves| BTreeSet::from_iter(leaves.values()));
    full.iter().filter(|(path, value)| old.get(*path) != Some(value)).any(|(path, hidden)| {
        let has_moved =
            hidden.len() >= TELLING_CHARS && new_values.contains(hidden) && !old_values.contains(hidden);
        let [old, new] =
            [old, new].map(|leaves| visible(hidden, leaves.get(path).map_or("", String::as_str)));
        has_moved || old.iter().zip(new).any(|(was_visible, is_visible)| is_visible && !was_visible)
    })
}

/// Returns for each character of a hidden value whether `shown` has it: in a mask, at either end, or with all others.
fn visible(hidden: &str, shown: &str) -> Vec<bool> {
    let is_whole = shown == hidden || (hidden.len() >= TELLING_CHARS && shown.contains(hidden));
    let [hidden, shown] = [hidden, shown].map(|text| Vec::from_iter(text.chars()));
    let pairs = || hidden.iter().zip(&shown);
    let fillers = BTreeSet::from_iter(pairs().filter(|(a, b)| a != b).map(|(_, filler)| filler));
    let is_mask =
        hidden.len() == shown.len() && fillers.len() == 1 && fillers.iter().all(|it| !it.is_ascii_digit());
    let start = pairs().take_while(|(a, b)| a == b).count();
    let end = hidden.iter().rev().zip(shown.iter().rev()).take_while(|(a, b)| a == b).count();
    let [start, end] = [start, end].map(|length| if length < TELLING_CHARS { 0 } else { length });
    (0..hidden.len())
        .map(|i| is_whole || (is_mask && hidden[i] == shown[i]) || i < start || i + end >= hidden.len())
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_more_of_a_hidden_value_counts() {
        for (old, new, expected) in [
            (json!({}), json!({ "card": "4111-1234" }), true),
            (json!({ "card": "*******34" }), json!({ "card": "******234" }), true),
            (json!({ "card": "*******34" }), json!({ "card": "41*******" }), true),
            (json!({}), json!({ "card": "…1234" }), true),
            (json!({}), json!({ "copy": ["4111-1234"] }), true),
            (json!({ "card": "4111-1234" }), json!({ "items": [{ "n": 7 }] }), true),
            (json!({ "card": "*****1234" }), json!({ "card": "*******34" }), false),
            (json!({ "card": "*******34" }), json!({ "card": "4f09c2ab7e14" }), false),
            (json!({ "card": "4111-1234" }), json!({ "card": "*******34" }), false),
            (json!({}), json!({ "items": [{ "n": 0 }] }), true),
            (json!({}), json!({ "card": null, "items": [] }), false),
        ] {
            let full = json!({ "card": "4111-1234", "items": [{ "n": 7 }] });
            let leaves = [&full, &old, &new].map(|value| {
                let mut leaves = Leaves::new();
                flatten(String::new(), value.clone(), &mut leaves);
                leaves
            });
            assert_eq!(shows_more(&leaves), expected, "{old} to {new}");
        }
    }
}
