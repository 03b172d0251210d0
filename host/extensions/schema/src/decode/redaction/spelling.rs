//! Other spellings of a rule's names. Serializers differ in their conventions, so `Email` must not pass a rule for `email`.

use super::equals_ignoring_case;
use crate::decode::Undecodable;

/// Returns whether two names differ at most in case and in the separators between words, as between naming conventions.
pub fn is_similar(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes()
            .filter(|byte| !matches!(byte, b'_' | b'-' | b'.' | b' '))
            .map(|byte| byte.to_ascii_lowercase())
    }
    match letters(one).zip(letters(other)).find(|(one, other)| one != other) {
        None => letters(one).count() == letters(other).count(),
        Some((one, other)) if one.is_ascii() && other.is_ascii() => false,
        Some(_) => {
            let [one, other] =
                [one, other].map(|name| String::from_utf8_lossy(&Vec::from_iter(letters(name))).into_owned());
            equals_ignoring_case(&one, &other)
        }
    }
}

/// Returns whether only one of two similar names starts with an underscore. Beside `id`, `_id` is another field.
pub fn differs_in_prefix(one: &str, other: &str) -> bool {
    one.starts_with('_') != other.starts_with('_')
}

/// The name is the rule's own in another spelling, so it reveals nothing of the message.
#[cold]
pub(in crate::decode) fn other_spelling(own: &str, name: &str) -> Undecodable {
    format!(
        "a rule has the name {own:?}, but the message spells it {name:.100?}; add a rule for that spelling"
    )
    .into()
}

#[cfg(test)]
mod tests {
    use super::is_similar;

    #[test]
    fn names_are_similar_if_only_case_and_separators_differ() {
        for other in ["größeCm", "Größe-Cm", "GRÖßE_CM", "größe.cm", "Größe cm "] {
            assert!(is_similar("größe_cm", other), "{other}");
        }
        assert!(is_similar("card_number", "Card Number") && is_similar("user_email", "user.email"));
        assert!(!is_similar("email", "emails") && !is_similar("größe", "grüße"));
    }
}
