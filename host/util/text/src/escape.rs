//! Escaping of characters that could start a new line, control a terminal, or reorder or hide the surrounding
//! text.

use std::borrow::Cow;

/// Returns whether `c` is a control character, a line or paragraph separator, a bidirectional control, or
/// invisible.
///
/// The zero-width joiner and non-joiner are excluded, because emoji and several scripts need them.
#[must_use]
pub fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
        )
}

/// Returns the text as one printable line, with `\n`, `\t` or `\u{1b}` for each character that [needs
/// escaping](needs_escape).
///
/// Escaping is idempotent.
#[must_use]
pub fn escape(text: &str) -> Cow<'_, str> {
    replace(text, needs_escape, |c| c.escape_default().to_string())
}

/// Returns equivalent JSON that also escapes the unsafe characters that JSON allows unescaped.
#[must_use]
pub fn escape_json(json: &str) -> Cow<'_, str> {
    // In valid JSON, the control characters below the space are white space between tokens.
    replace(json, |c| c > ' ' && needs_escape(c), |c| format!("\\u{:04x}", u32::from(c)))
}

fn replace(text: &str, applies: fn(char) -> bool, escaped: fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(applies) {
        return text.into();
    }
    let mut result = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if applies(c) { result.push_str(&escaped(c)) } else { result.push(c) }
    }
    result.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_text_is_one_printable_line() {
        for (text, expected) in [
            ("grüße 注文 👩\u{200d}💻 DOMAIN\\user \"x\"", "grüße 注文 👩\u{200d}💻 DOMAIN\\user \"x\""),
            ("a\r\nb\tc\0", r"a\r\nb\tc\u{0}"),
            ("\u{1b}[2J\u{9b}2J\u{7f}", r"\u{1b}[2J\u{9b}2J\u{7f}"),
            ("a\u{85}b\u{2028}c\u{2029}", r"a\u{85}b\u{2028}c\u{2029}"),
            ("\u{202e}a\u{2066}\u{200f}\u{61c}\u{200b}", r"\u{202e}a\u{2066}\u{200f}\u{61c}\u{200b}"),
        ] {
            assert_eq!(escape(text), expected);
            assert_eq!(escape(expected), expected);
        }
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let names = ["a\n\u{1b}\u{7f}\u{9b}\\\u{202e}ü"];
        let json = serde_json::to_string_pretty(&names).unwrap();
        let escaped = escape_json(&json);
        assert_eq!(escaped, "[\n  \"a\\n\\u001b\\u007f\\u009b\\\\\\u202eü\"\n]");
        assert_eq!(serde_json::from_str::<[String; 1]>(&escaped).unwrap(), names);
    }
}
