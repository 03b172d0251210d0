//! Names of tables.

use std::borrow::Borrow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::ClassName;

/// Maximum length of a name, with its tenant.
const MAX_NAME_BYTES: usize = 128;

/// The name of a table: `NAME`, or `NAME@TENANT` for one that a tenant owns. Extensions always use the whole name, so
/// a tenant's table cannot take the place of another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct TableName(Arc<str>);

impl TableName {
    /// Validates a name.
    ///
    /// # Errors
    /// Returns a message if the length or a character is invalid.
    pub fn new(text: &str) -> Result<Self, String> {
        let is_valid = text.len() <= MAX_NAME_BYTES
            && text.starts_with(|first: char| first.is_ascii_alphanumeric())
            && ClassName::new(text).is_ok_and(|name| !name.base().contains('$'));
        is_valid.then(|| Self(text.into())).ok_or_else(|| {
            format!(
                "invalid table name {:?}; expected NAME or NAME@TENANT, of at most {MAX_NAME_BYTES} letters, digits and ._-, \
                 starting with a letter or digit",
                &text[..text.floor_char_boundary(2 * MAX_NAME_BYTES)]
            )
        })
    }

    /// Returns the tenant that owns the table, or `None` if it belongs to the superusers.
    pub fn tenant(&self) -> Option<&str> {
        Some(self.0.split_once('@')?.1)
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for TableName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for TableName {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        Self::new(&text)
    }
}

impl std::fmt::Display for TableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
