//! Which comparisons make sense for a hashed or masked value. `endsWith("1234")` suits a card number that keeps its last four
//! digits, whereas `endsWith("@example.com")` was written for an address and not for its hash.

use regex_syntax::hir::literal::{ExtractKind, Extractor};
use weir_schema::decode::Action;
use weir_types::Comparison;

use super::hash::{CHECK_DIGITS, HEX_DIGITS, VALUE_DIGITS};

/// Returns whether a comparison can only be meant for the value as it was before `action`.
pub(crate) fn needs_original(action: &Action, comparison: &Comparison) -> bool {
    use Comparison::{Equals, Pattern, Prefix, Quantity, Substring, Suffix};
    let is_hex = |text: &str| text.bytes().all(|byte| HEX_DIGITS.contains(&byte));
    match (action, comparison) {
        (Action::Remove | Action::Replace(_), _) => false,
        // No value is that long, so nothing is masked.
        (Action::KeepLast(count), _) if *count >= u32::MAX as usize => false,
        (_, Quantity) => true,
        (_, Pattern(pattern)) => [ExtractKind::Prefix, ExtractKind::Suffix].into_iter().any(|kind| {
            let parsed = regex_syntax::parse(pattern).ok();
            let found = parsed.map(|parsed| Extractor::new().kind(kind).extract(&parsed));
            // Every match has one of these.
            found.as_ref().and_then(|found| found.literals()).is_some_and(|literals| {
                let mut texts = literals.iter().map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
                texts.all(|text| needs_original(action, &Substring(text)))
            })
        }),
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
