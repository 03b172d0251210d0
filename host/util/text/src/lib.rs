//! Handling of user-supplied text: decoding it regardless of how an editor saved it, and escaping it for safe
//! output.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `decode` | Encodings, byte order marks and line endings of whole files |
//! | `lines` | Line-by-line decoding of streams |
//! | [`json`] | JSON documents and their numbers |
//! | `escape` | Escaping of characters that a terminal or log viewer would interpret |
//! | `reason`, `remedy` | Error texts whose remedies each front end can word itself |
//! | `shell` | Commands that are safe to paste into a shell |
//! | `suggest` | Suggestions for misspelled names |

mod decode;
mod escape;
pub mod json;
mod lines;
mod reason;
mod remedy;
mod shell;
mod suggest;

pub use decode::{TextError, decode, read};
pub use escape::{escape, escape_json, needs_escape};
pub use lines::Lines;
pub use reason::Reason;
pub use remedy::{Remedy, TableOption};
pub use shell::ShellCommand;
pub use suggest::{is_misspelling, nearest};
