//! Lookup tables: immutable maps from a text key to a row, which extensions read. `weir-registry` keeps their versions.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `name` | The name of a table, with its tenant |
//! | `row`, `table` | The encoding, which is the same in memory and in storage, and the indexes |
//! | `key` | Numbers, times and bytes as keys, in the spellings that databases export |
//! | `parse` | Files as people save them and databases export them |
//! | [`scope`] | What the extension that runs on a thread declares and reads |

mod key;
mod name;
mod parse;
mod row;
pub mod scope;
mod table;
#[cfg(test)]
mod tests;

pub use key::Key;
pub use name::TableName;
pub use parse::{FileOptions, MAX_COLUMNS, PACKED_FORMAT, ParseError, Parsed, is_packed, max_file_bytes};
pub use row::{Cell, Row};
pub use table::Table;

/// Returns the name under which a column is stored. Letter case and surrounding white space do not matter.
pub fn column_name(text: &str) -> String {
    parse::trim(text).to_lowercase()
}
