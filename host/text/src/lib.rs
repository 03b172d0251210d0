//! Users' text: reading it however an editor saved it, and printing it so that it stays text.
//!
//! | module | holds |
//! | --- | --- |
//! | `decode` | encodings, byte order marks and line ends of a whole file |
//! | `lines` | the same for a stream, line by line |
//! | [`json`] | JSON documents and their numbers |
//! | `escape` | characters that a terminal or a log viewer would act on |

mod decode;
mod escape;
pub mod json;
mod lines;

pub use decode::{Encoding, TextError, decode, read};
pub use escape::{escape, escape_json, needs_escape};
pub use lines::Lines;
