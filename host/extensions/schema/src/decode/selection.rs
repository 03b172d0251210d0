//! The parts of a payload that a reader wants.

/// A linear search compares lengths first, which is faster up to about this many fields.
const MAX_LINEAR: usize = 8;

/// The parts of a value to decode. A decoder may return more.
#[derive(Debug)]
pub enum Selection {
    /// The value with everything in it.
    Whole,
    /// Some fields, sorted by name. Without fields, it only matters whether the value is present or null.
    Fields(Vec<(String, Selection)>),
    /// Like `Whole`, but the items of a list need only this.
    Items(Box<Selection>),
    /// Like `Whole`, but an object needs only the members with these names, which are sorted.
    Members(Vec<String>),
}

impl Default for Selection {
    fn default() -> Self {
        Self::Fields(Vec::new())
    }
}

impl Selection {
    /// Selects the presence of the value at `path`, and returns the selection that covers it.
    pub fn add(&mut self, path: &[String]) -> &mut Self {
        match (self, path) {
            (Self::Fields(fields), [name, rest @ ..]) => {
                let found = fields.binary_search_by(|(field, _)| field.cmp(name));
                let index = found.unwrap_or_else(|index| {
                    fields.insert(index, (name.clone(), Self::default()));
                    index
                });
                fields[index].1.add(rest)
            }
            (covering, _) => covering,
        }
    }

    /// Returns the index and the selection of a selected field.
    #[inline]
    pub fn field(&self, name: &[u8]) -> Option<(usize, &Self)> {
        let Self::Fields(fields) = self else { return None };
        let index = match fields.len() {
            ..=MAX_LINEAR => fields.iter().position(|(field, _)| field.as_bytes() == name)?,
            _ => fields.binary_search_by(|(field, _)| field.as_bytes().cmp(name)).ok()?,
        };
        Some((index, &fields[index].1))
    }

    /// Returns whether the value is decoded as itself, and not as [selected fields](super::Value::Selected).
    pub(super) fn is_whole(&self) -> bool {
        !matches!(self, Self::Fields(_))
    }

    /// Returns the selection of each item of a list that is decoded.
    pub(super) fn of_item(&self) -> &Self {
        if let Self::Items(item) = self { item } else { &Self::Whole }
    }

    /// Returns whether an object that is decoded as itself needs a member.
    #[inline]
    pub(super) fn keeps(&self, member: &str) -> bool {
        match self {
            Self::Members(names) if names.len() <= MAX_LINEAR => names.iter().any(|name| name == member),
            Self::Members(names) => names.binary_search_by(|name| name.as_str().cmp(member)).is_ok(),
            _ => true,
        }
    }

    /// Returns a selection that can be passed on to the parts of a value.
    pub(super) fn unnarrowed(&self) -> &Self {
        if self.is_whole() { &Self::Whole } else { self }
    }
}
