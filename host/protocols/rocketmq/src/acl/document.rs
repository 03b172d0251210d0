//! TOML files that hold secrets. Errors name the line and never quote the file, as serde's would.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::signature::Key;

const MAX_KEY_BYTES: usize = 1024;

/// A table of a document. Each error is a message that starts with a line number.
pub(super) struct Section<'a> {
    text: &'a str,
    table: DeTable<'a>,
    /// The offset of the table in `text`.
    start: usize,
}

impl<'a> Section<'a> {
    /// Parses a document and returns its top level.
    pub(super) fn parse(text: &'a str) -> Result<Self, String> {
        match DeTable::parse(text) {
            Ok(table) => Ok(Self { text, table: table.into_inner(), start: 0 }),
            Err(error) => {
                let start = error.span().unwrap_or_default().start;
                // A no-break space or a typographic quote looks correct in an editor.
                let looks_correct = text.get(start..).and_then(|rest| rest.chars().next());
                let hint = match looks_correct.is_some_and(|found| !found.is_ascii()) {
                    true => " (found a character that is not ASCII)",
                    false => "",
                };
                Err(error_at(text, start, &format!("invalid TOML: {}{hint}", error.message())))
            }
        }
    }

    /// Returns an error about the value of `key`, or about the section if it has no such key.
    pub(super) fn error(&self, key: &str, reason: &str) -> String {
        error_at(self.text, self.get(key).map_or(self.start, |value| value.span().start), reason)
    }

    fn get(&self, key: &str) -> Option<&Spanned<DeValue<'a>>> {
        self.table.get(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.table.keys().map(|key| &**key.get_ref())
    }

    /// Refuses every key but these.
    pub(super) fn allow_only(&self, known: &[&str]) -> Result<(), String> {
        match self.keys().find(|key| !known.contains(key)) {
            Some(key) => Err(self.error(key, &format!("unknown key; expected {}", known.join(", ")))),
            None => Ok(()),
        }
    }

    /// Converts the value of `key`, if there is one. `reason` is the error if `convert` returns `None`.
    pub(super) fn value<'s, T>(
        &'s self,
        key: &str,
        reason: &str,
        convert: impl FnOnce(&'s DeValue<'a>) -> Option<T>,
    ) -> Result<Option<T>, String> {
        self.get(key).map(|value| convert(value.get_ref()).ok_or_else(|| self.error(key, reason))).transpose()
    }

    pub(super) fn table(&self, key: &str) -> Result<Option<Self>, String> {
        self.get(key).map(|value| self.nested(value, &format!("{key} must be a table"))).transpose()
    }

    /// Returns the tables of an array, or none if `key` is absent.
    pub(super) fn tables(&self, key: &str) -> Result<Vec<Self>, String> {
        let reason = format!("expected [[{key}]] tables");
        let items = self.value(key, &reason, DeValue::as_array)?;
        items.iter().flat_map(|items| items.iter()).map(|item| self.nested(item, &reason)).collect()
    }

    fn nested(&self, value: &Spanned<DeValue<'a>>, reason: &str) -> Result<Self, String> {
        let start = value.span().start;
        let table = value.get_ref().as_table().ok_or_else(|| error_at(self.text, start, reason))?;
        Ok(Self { text: self.text, table: table.clone(), start })
    }

    /// Reads `access-key` and `secret-key`.
    pub(super) fn key(&self) -> Result<Key, String> {
        let is_valid = |text: &&str| {
            (1..=MAX_KEY_BYTES).contains(&text.len())
                && text.trim() == *text
                && !text.contains(char::is_control)
        };
        let [access_key, secret_key] = ["access-key", "secret-key"].map(|key| {
            let reason = format!(
                "{key} must be a quoted string of 1 to {MAX_KEY_BYTES} bytes, without surrounding spaces or control \
                 characters"
            );
            let text = self.value(key, &reason, |value| value.as_str().filter(is_valid))?;
            text.ok_or_else(|| self.error(key, &format!("{key} is missing")))
        });
        Ok(Key::new(access_key?, secret_key?))
    }
}

fn error_at(text: &str, offset: usize, reason: &str) -> String {
    format!("line {}: {reason}", 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count())
}
