//! Header fields (`extFields`): named strings with typed access.

use std::fmt;
use std::fmt::Write as _;
use std::str::FromStr;

/// The fields of a header, in wire order. If a name occurs twice, the last value applies, as in a map.
///
/// All fields share one buffer, because every request has a header and separate strings would cost two
/// allocations per field.
#[derive(Clone, Default)]
pub struct Fields {
    /// The concatenated names and values, including those that have been replaced.
    text: String,
    /// For each field, the offsets of its start, the end of its name and the end of its value.
    spans: Vec<[usize; 3]>,
}

/// Initial capacity in bytes and in fields, which is enough for most headers.
const INITIAL_CAPACITY: (usize, usize) = (512, 16);

/// The reason why a header field cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum FieldError {
    #[error("header field {name} is missing, expected {expected}")]
    Missing { name: &'static str, expected: &'static str },
    #[error("header field {name} is {found:?}, expected {expected}")]
    Malformed {
        name: &'static str,
        /// The value, truncated to 100 characters.
        found: String,
        expected: &'static str,
    },
}

impl Fields {
    /// Creates an empty set of fields.
    pub const fn new() -> Self {
        Self { text: String::new(), spans: Vec::new() }
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the value of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().rev().find(|(field_name, _)| *field_name == name).map(|(_, text)| text)
    }

    /// Appends a field.
    pub fn push(&mut self, name: &str, text: &str) {
        let span = self.put(name, |out| out.push_str(text));
        self.spans.push(span);
    }

    /// Appends a field with a typed value, unless the value is `None`.
    pub fn push_value(&mut self, name: &str, value: &impl FieldValue) {
        let mut is_present = false;
        let span = self.put(name, |out| is_present = value.write(out));
        if is_present {
            self.spans.push(span);
        }
    }

    /// Replaces the field with this name, or appends it.
    pub fn set(&mut self, name: &str, value: i64) {
        let existing = self.iter().rposition(|(field_name, _)| field_name == name);
        let span = self.put(name, |out| {
            value.write(out);
        });
        match existing {
            Some(existing) => self.spans[existing] = span,
            None => self.spans.push(span),
        }
    }

    /// Removes all fields with this name.
    pub fn remove(&mut self, name: &str) {
        let Self { text, spans } = self;
        spans.retain(|[start, middle, _]| text[*start..*middle] != *name);
    }

    /// Appends `others`, removing existing fields with the same names.
    pub fn set_all(&mut self, others: &Self) {
        let mut all = Self::new();
        let kept = self.iter().filter(|(name, _)| others.get(name).is_none());
        kept.chain(others.iter()).for_each(|(name, text)| all.push(name, text));
        *self = all;
    }

    /// Returns all fields in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + DoubleEndedIterator {
        self.spans.iter().map(|[start, middle, end]| (&self.text[*start..*middle], &self.text[*middle..*end]))
    }

    fn put(&mut self, name: &str, write: impl FnOnce(&mut String)) -> [usize; 3] {
        if self.text.is_empty() {
            self.text.reserve(INITIAL_CAPACITY.0);
            self.spans.reserve(INITIAL_CAPACITY.1);
        }
        let start = self.text.len();
        self.text.push_str(name);
        let middle = self.text.len();
        write(&mut self.text);
        [start, middle, self.text.len()]
    }

    /// Parses the value of a field.
    ///
    /// # Errors
    /// When a required field is missing, or the value is invalid.
    pub fn read<T: FieldValue>(&self, name: &'static str) -> Result<T, FieldError> {
        T::read(self.get(name), name)
    }
}

impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Fields {}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// A type that can be stored in a header field.
pub trait FieldValue: Sized {
    /// Parses the value of field `name`. `text` is `None` if the field is absent.
    ///
    /// # Errors
    /// When a required field is missing, or the value is invalid.
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError>;

    /// Writes the value. Returns `false` if the field must be omitted.
    fn write(&self, out: &mut String) -> bool;
}

impl<T: FieldValue> FieldValue for Option<T> {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        text.map(|text| T::read(Some(text), name)).transpose()
    }

    fn write(&self, out: &mut String) -> bool {
        self.as_ref().is_some_and(|value| value.write(out))
    }
}

impl FieldValue for String {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        text.map(str::to_owned).ok_or(FieldError::Missing { name, expected: "a string" })
    }

    fn write(&self, out: &mut String) -> bool {
        out.push_str(self);
        true
    }
}

impl FieldValue for bool {
    /// Accepts `true` in any case, and the C++ client's `1`. As in Java, anything else is false.
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        let text = text.ok_or(FieldError::Missing { name, expected: "true or false" })?;
        Ok(text.eq_ignore_ascii_case("true") || text == "1")
    }

    fn write(&self, out: &mut String) -> bool {
        write!(out, "{self}").is_ok()
    }
}

impl FieldValue for i32 {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        number(text, name, "a 32-bit integer")
    }

    fn write(&self, out: &mut String) -> bool {
        write!(out, "{self}").is_ok()
    }
}

impl FieldValue for i64 {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        number(text, name, "a 64-bit integer")
    }

    fn write(&self, out: &mut String) -> bool {
        write!(out, "{self}").is_ok()
    }
}

fn number<T: FromStr>(
    text: Option<&str>,
    name: &'static str,
    expected: &'static str,
) -> Result<T, FieldError> {
    let text = text.ok_or(FieldError::Missing { name, expected })?;
    text.parse().map_err(|_parse_error| {
        let found = text.chars().take(100).collect();
        FieldError::Malformed { name, found, expected }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(pairs: &[(&'static str, &str)]) -> Fields {
        let mut fields = Fields::new();
        pairs.iter().for_each(|(name, text)| fields.push(name, text));
        fields
    }

    #[test]
    fn values_are_parsed_by_type() {
        let fields = fields(&[("queueId", "-1"), ("offset", "9223372036854775807"), ("batch", "TRUE")]);
        assert_eq!(fields.read::<i32>("queueId"), Ok(-1));
        assert_eq!(fields.read::<i64>("offset"), Ok(i64::MAX));
        assert_eq!(fields.read::<bool>("batch"), Ok(true));
        assert_eq!(fields.read::<Option<i32>>("reconsumeTimes"), Ok(None));
    }

    #[test]
    fn errors_name_the_missing_or_invalid_field() {
        let fields = fields(&[("classCRC", "4294967295")]);
        let error = fields.read::<i32>("classCRC").unwrap_err();
        assert_eq!(error.to_string(), "header field classCRC is \"4294967295\", expected a 32-bit integer");
        let error = fields.read::<String>("topic").unwrap_err();
        assert_eq!(error.to_string(), "header field topic is missing, expected a string");
        assert!(
            fields.read::<Option<i32>>("classCRC").is_err(),
            "an optional field must be valid if present"
        );
    }

    #[test]
    fn set_replaces_existing_fields() {
        let mut all = fields(&[("a", "1"), ("b", "2"), ("a", "3")]);
        all.set_all(&fields(&[("a", "4"), ("c", "5")]));
        assert_eq!(all, fields(&[("b", "2"), ("a", "4"), ("c", "5")]));
        all.set("a", -6);
        all.set("d", 7);
        assert_eq!(all, fields(&[("b", "2"), ("a", "-6"), ("c", "5"), ("d", "7")]));
        all.remove("a");
        assert_eq!(all, fields(&[("b", "2"), ("c", "5"), ("d", "7")]));
    }

    #[test]
    fn last_duplicate_field_wins() {
        assert_eq!(fields(&[("a", "1"), ("a", "2")]).get("a"), Some("2"));
    }
}
