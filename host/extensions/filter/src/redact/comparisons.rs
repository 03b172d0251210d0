//! Which comparisons make sense for a hashed or masked value. `endsWith("1234")` suits a card number that keeps its last four
//! digits, whereas `endsWith("@example.com")` was written for an address and not for its hash.

use std::collections::BTreeSet;

use regex_automata::nfa::thompson::{self, NFA, State};
use regex_automata::util::look::Look;
use regex_automata::util::primitives::StateID;
use weir_schema::decode::Action;
use weir_types::Comparison;

use super::hash::{CHECK_DIGITS, HEX_DIGITS, VALUE_DIGITS};

/// Larger patterns and counts are not examined, because a consumer can choose the pattern.
const MAX_AUTOMATON_BYTES: usize = 64 << 10;
const MAX_SHOWN: usize = 16;

/// The number of stars up to which a masked value is tried.
const MAX_STARS: usize = 64;

/// Returns whether a comparison can only be meant for the value as it was before `action`.
pub(crate) fn needs_original(action: &Action, comparison: &Comparison) -> bool {
    use Comparison::{Equals, Pattern, Prefix, Quantity, Substring, Suffix};
    let is_hex = |text: &str| text.bytes().all(|byte| HEX_DIGITS.contains(&byte));
    match (action, comparison) {
        (Action::Remove | Action::Replace(_), _) => false,
        // No value is that long, so nothing is masked.
        (Action::KeepLast(count), _) if *count >= u32::MAX as usize => false,
        (_, Quantity) => true,
        (_, Pattern(pattern)) => may_match(pattern, action) == Some(false),
        (Action::Hash, Equals(text)) => {
            !(is_hex(text) && [0, VALUE_DIGITS + CHECK_DIGITS].contains(&text.len()))
        }
        (Action::Hash, Prefix(text) | Suffix(text) | Substring(text)) => !is_hex(text),
        (Action::KeepLast(_), Prefix(text)) => !text.is_empty() && !text.starts_with('*'),
        (Action::KeepLast(count), Equals(text) | Suffix(text) | Substring(text)) => {
            !text.starts_with('*') && text.chars().count() > *count
        }
    }
}

/// Returns whether a pattern finds the empty text or some result of the action, or `None` if that is unknown.
fn may_match(pattern: &str, action: &Action) -> Option<bool> {
    let config = thompson::Config::new().nfa_size_limit(Some(MAX_AUTOMATON_BYTES));
    let nfa = NFA::compiler().configure(config).build(pattern).ok()?;
    let follow = |states: &States, holds: &dyn Fn(Look) -> bool| closure(&nfa, states, holds);
    let read = |states: &States, bytes: &[u8]| {
        follow(&step(&nfa, states, bytes), &|look| !is_start(look) && !is_end(look))
    };
    let start = States::from([nfa.start_unanchored()]);
    let mut states = follow(&start, &|look| !is_end(look));
    match *action {
        Action::KeepLast(count) if count > MAX_SHOWN => return None,
        Action::KeepLast(count) => {
            let mut stars = read(&states, b"*");
            states.clone_from(&stars);
            for _ in 1..MAX_STARS {
                stars = read(&stars, b"*");
                states.extend(&stars);
            }
            let (rest, first): (Vec<u8>, Vec<u8>) = (0..=u8::MAX).partition(|byte| byte & 0xc0 == 0x80);
            for _ in 0..count {
                states = read(&states, &first);
                // A character has up to four bytes.
                (0..3).for_each(|_| states.extend(read(&states, &rest)));
            }
        }
        _ => (0..VALUE_DIGITS + CHECK_DIGITS).for_each(|_| states = read(&states, HEX_DIGITS)),
    }
    let mut ends = follow(&states, &|look| !is_start(look));
    ends.extend(follow(&start, &|_| true));
    Some(ends.iter().any(|id| matches!(nfa.state(*id), State::Match { .. })))
}

type States = BTreeSet<StateID>;

fn is_start(look: Look) -> bool {
    matches!(look, Look::Start | Look::StartLF | Look::StartCRLF)
}

fn is_end(look: Look) -> bool {
    matches!(look, Look::End | Look::EndLF | Look::EndCRLF)
}

/// Returns the states after any one of these bytes. A match stays one.
fn step(nfa: &NFA, states: &States, bytes: &[u8]) -> States {
    let next = |id: StateID, byte: u8| match nfa.state(id) {
        State::ByteRange { trans } => trans.matches_byte(byte).then_some(trans.next),
        State::Sparse(ranges) => ranges.matches_byte(byte),
        State::Dense(table) => table.matches_byte(byte),
        State::Match { .. } => Some(id),
        _ => None,
    };
    states.iter().flat_map(|id| bytes.iter().filter_map(move |byte| next(*id, *byte))).collect()
}

/// Adds the states that can be reached without a byte.
fn closure(nfa: &NFA, states: &States, holds: &dyn Fn(Look) -> bool) -> States {
    let (mut all, mut open) = (States::new(), Vec::from_iter(states.iter().copied()));
    while let Some(id) = open.pop() {
        if !all.insert(id) {
            continue;
        }
        match nfa.state(id) {
            State::Look { look, next } if holds(*look) => open.push(*next),
            State::Union { alternates } => open.extend(alternates),
            State::BinaryUnion { alt1, alt2 } => open.extend([alt1, alt2]),
            State::Capture { next, .. } => open.push(*next),
            _ => {}
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_registry::Registry;
    use weir_types::{ClassName, Kind};

    use crate::builtins::builtins_with;
    use crate::redact::HashKey;

    #[test]
    fn only_comparisons_with_original_values_are_found() {
        let registry = Registry::with_builtins(builtins_with(Some(HashKey::new(&[b'k'; 32]).unwrap())));
        let create = |class, config| {
            let configured =
                registry.configured(&ClassName::new(class).unwrap(), Kind::Filter, Some(&config));
            configured.unwrap().filter().unwrap()
        };
        let redact = registry.configured(
            &ClassName::new("weir.Redact").unwrap(),
            Kind::Transform,
            Some(&json!({ "fields": [
                { "path": "email", "action": "hash" },
                { "path": "cards[*].number", "action": "keep-last", "count": 4 },
                { "property": "user", "action": "hash" },
                { "property": "TAGS", "action": "hash" },
                { "property": "amount", "action": "keep-last", "count": 2 },
            ] })),
        );
        let (redact, hash) = (redact.unwrap().filter().unwrap(), "0f".repeat(24));
        for (class, expression, expected) in [
            ("weir.Cel", "payload.email == 'a@b.c'", true),
            ("weir.Cel", "payload.id > 1 && !(payload['email'] in ['', 'a@b.c'])", true),
            ("weir.Cel", "payload.?email.orValue('').lowerAscii().endsWith('@b.c')", true),
            ("weir.Cel", r"payload.email.matches(r'.*@(b|d)\.c$')", true),
            ("weir.Cel", "payload.cards.exists(c, c.number.startsWith('4'))", true),
            ("weir.Cel", "cel.bind(c, payload.cards[0], c.number == '4111111111111111')", true),
            ("weir.Cel", "properties.user != 'ann'", true),
            ("weir.Cel", "payload.email.matches('^.+@.+$')", true),
            ("weir.Cel", "payload.cards[0].number.matches('^[0-9]{16}$')", true),
            ("weir.Cel", "payload.cards[0].number.matches('^(DE|FR)')", true),
            ("weir.Cel", "payload.email.upperAscii() == 'A@B.C'", true),
            ("weir.Cel", "properties.user in {'ann': 1}", true),
            ("weir.Cel", "payload.email.matches('^$') || payload.email.matches('^[0-9a-f]{48}$')", false),
            (
                "weir.Cel",
                "payload.cards.all(c, c.number.matches('^[*]{12}[0-9]{4}$') || c.number.matches('äöü$'))",
                false,
            ),
            ("weir.Cel", &format!("payload.email == '{hash}' || properties.user in ['{hash}']"), false),
            (
                "weir.Cel",
                "payload.email != '' && size(payload.email) > 0 && payload.email == properties.user",
                false,
            ),
            ("weir.Cel", "payload.email < '8' || payload.email.matches('^[0-7]')", false),
            ("weir.Cel", "payload.cards.all(c, c.number.endsWith('1234') || c.number == '****1234')", false),
            (
                "weir.Cel",
                "payload.name == 'ann' && payload.tags.all(payload, payload.email == 'a@b.c')",
                false,
            ),
            ("weir.Sql92", "amount > 99", true),
            ("weir.Sql92", "region = 'eu' OR NOT (user IN ('ann'))", true),
            (
                "weir.Sql92",
                &format!("user = '{hash}' AND amount IS NOT NULL AND amount ENDSWITH '00'"),
                false,
            ),
            ("weir.Tag", "a || b", true),
            ("weir.Tag", "*", false),
        ] {
            let found =
                create(class, json!({ "expression": expression })).comparisons().iter().any(|(part, it)| {
                    redact.action_on(part).is_some_and(|action| super::needs_original(&action, it))
                });
            assert_eq!(found, expected, "{expression}");
        }
    }
}
