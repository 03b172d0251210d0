//! The named texts of a header (`extFields`), and reading typed values from them.

use std::fmt;
use std::fmt::Write as _;
use std::str::FromStr;

/// The named texts of a header, in the order of the wire. Of two with one name the last one counts, as in a
/// map that is filled.
///
/// They lie one behind the other: a header comes with each request, and would cost two allocations a field.
#[derive(Clone, Default)]
pub struct Fields {
    /// Names and texts. What was replaced is still there.
    text: String,
    /// Where each field begins, its name ends, and its text ends.
    places: Vec<[usize; 3]>,
}

/// What most headers need, in bytes and fields.
const ROOM: (usize, usize) = (512, 16);

/// Why a header does not hold what its request needs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FieldError {
    /// A field that must be there is not.
    #[error("the header lacks {name}, expected {expected}")]
    Missing {
        /// Its name.
        name: &'static str,
        /// What it should hold.
        expected: &'static str,
    },
    /// A field holds something else.
    #[error("{name} of the header is {found:?}, expected {expected}")]
    Malformed {
        /// Its name.
        name: &'static str,
        /// Its text, cut to 100 characters.
        found: String,
        /// What it should hold.
        expected: &'static str,
    },
}

impl Fields {
    /// None.
    pub const fn new() -> Self {
        Self { text: String::new(), places: Vec::new() }
    }

    /// How many.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// The text of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().rev().find(|(own, _)| *own == name).map(|(_, text)| text)
    }

    /// Adds a field behind the others.
    pub fn push(&mut self, name: &str, text: &str) {
        let place = self.put(name, |to| to.push_str(text));
        self.places.push(place);
    }

    /// Adds a field with a value behind the others, unless that is `None`.
    pub fn push_value(&mut self, name: &str, value: &impl FieldValue) {
        let mut is_there = false;
        let place = self.put(name, |to| is_there = value.write(to));
        if is_there {
            self.places.push(place);
        }
    }

    /// Writes a field in the place of the one that has its name, or behind the others.
    pub fn set(&mut self, name: &str, value: i64) {
        let known = self.iter().rposition(|(own, _)| own == name);
        let place = self.put(name, |to| {
            value.write(to);
        });
        match known {
            Some(known) => self.places[known] = place,
            None => self.places.push(place),
        }
    }

    /// Takes out the fields of a name.
    pub fn remove(&mut self, name: &str) {
        let Self { text, places } = self;
        places.retain(|[start, middle, _]| text[*start..*middle] != *name);
    }

    /// Writes these fields in the place of those that have their names.
    pub fn set_all(&mut self, others: &Self) {
        let mut all = Self::new();
        self.iter()
            .filter(|(name, _)| others.get(name).is_none())
            .for_each(|(name, text)| all.push(name, text));
        others.iter().for_each(|(name, text)| all.push(name, text));
        *self = all;
    }

    /// All fields, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + DoubleEndedIterator {
        self.places
            .iter()
            .map(|[start, middle, end]| (&self.text[*start..*middle], &self.text[*middle..*end]))
    }

    fn put(&mut self, name: &str, write: impl FnOnce(&mut String)) -> [usize; 3] {
        if self.text.is_empty() {
            self.text.reserve(ROOM.0);
            self.places.reserve(ROOM.1);
        }
        let start = self.text.len();
        self.text.push_str(name);
        let middle = self.text.len();
        write(&mut self.text);
        [start, middle, self.text.len()]
    }

    /// The value of a field.
    ///
    /// # Errors
    /// When it must be there and is not, or does not hold such a value.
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

/// What a field can hold.
pub trait FieldValue: Sized {
    /// Reads the text of the field `name`, if it is there.
    ///
    /// # Errors
    /// When it must be there and is not, or does not hold such a value.
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError>;

    /// Writes its text; `false` if the field is to be left out.
    fn write(&self, to: &mut String) -> bool;
}

impl<T: FieldValue> FieldValue for Option<T> {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        text.map(|text| T::read(Some(text), name)).transpose()
    }

    fn write(&self, to: &mut String) -> bool {
        self.as_ref().is_some_and(|value| value.write(to))
    }
}

impl FieldValue for String {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        text.map(str::to_owned).ok_or(FieldError::Missing { name, expected: "a text" })
    }

    fn write(&self, to: &mut String) -> bool {
        to.push_str(self);
        true
    }
}

impl FieldValue for bool {
    /// `true`, whatever the case, or the C++ client's `1`; anything else is false, as Java reads it.
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        let text = text.ok_or(FieldError::Missing { name, expected: "true or false" })?;
        Ok(text.eq_ignore_ascii_case("true") || text == "1")
    }

    fn write(&self, to: &mut String) -> bool {
        write!(to, "{self}").is_ok()
    }
}

impl FieldValue for i32 {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        number(text, name, "a whole number of 32 bits")
    }

    fn write(&self, to: &mut String) -> bool {
        write!(to, "{self}").is_ok()
    }
}

impl FieldValue for i64 {
    fn read(text: Option<&str>, name: &'static str) -> Result<Self, FieldError> {
        number(text, name, "a whole number of 64 bits")
    }

    fn write(&self, to: &mut String) -> bool {
        write!(to, "{self}").is_ok()
    }
}

fn number<T: FromStr>(
    text: Option<&str>,
    name: &'static str,
    expected: &'static str,
) -> Result<T, FieldError> {
    let text = text.ok_or(FieldError::Missing { name, expected })?;
    text.parse().map_err(|_says_no_more| {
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
    fn values_are_read_by_their_type() {
        let fields = fields(&[("queueId", "-1"), ("offset", "9223372036854775807"), ("batch", "TRUE")]);
        assert_eq!(fields.read::<i32>("queueId"), Ok(-1));
        assert_eq!(fields.read::<i64>("offset"), Ok(i64::MAX));
        assert_eq!(fields.read::<bool>("batch"), Ok(true));
        assert_eq!(fields.read::<Option<i32>>("reconsumeTimes"), Ok(None));
    }

    #[test]
    fn what_is_missing_or_wrong_is_named() {
        let fields = fields(&[("classCRC", "4294967295")]);
        let error = fields.read::<i32>("classCRC").unwrap_err();
        assert_eq!(
            error.to_string(),
            "classCRC of the header is \"4294967295\", expected a whole number of 32 bits"
        );
        let error = fields.read::<String>("topic").unwrap_err();
        assert_eq!(error.to_string(), "the header lacks topic, expected a text");
        assert!(fields.read::<Option<i32>>("classCRC").is_err(), "there, and wrong");
    }

    #[test]
    fn fields_take_the_place_of_others() {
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
    fn of_two_with_one_name_the_last_counts() {
        assert_eq!(fields(&[("a", "1"), ("a", "2")]).get("a"), Some("2"));
    }
}
