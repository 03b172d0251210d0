//! Payload decoding: the value that a stock consumer reads from a message. CEL filters, the fields `decoded-payload`
//! and `decoded-key`, and the tools for operators all use it.
//!
//! Schemas and data come from clients, so work and memory are bounded by a [`Budget`]. Errors never quote data.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `value`, `selection`, `budget` | The result, the parts of it that are wanted, and what it may cost |
//! | `json`, `avro`, `protobuf`, `primitive` | One decoder for each encoding |
//! | `hints`, `aliases` | What an Avro definition says about a value: units, defaults and aliases |
//! | `codec`, `format` | Choose the decoder for a message's schema |
//! | `redaction` | Rules that hide values; the `redact` module of each encoding applies them |
//! | `json_text` | Writes a value as JSON |
//! | `shape` | The fields and types that a schema allows, for checking an expression |

mod aliases;
mod avro;
mod budget;
mod codec;
mod format;
mod hints;
mod json;
mod json_text;
mod primitive;
mod protobuf;
mod redaction;
mod selection;
mod shape;
#[cfg(test)]
mod tests;
mod value;

use weir_text::Reason;

pub use aliases::Aliases;
pub use avro::from_json::avro_from_json;
pub use avro::layout::has_moved_fields;
pub use budget::{BYTES_PER_STEP, Budget, MAX_STEPS};
pub use format::{
    ByteOrder, Format, FormatSpec, PayloadSettings, RawMessage, Redactor, check_descriptor_set,
};
pub use redaction::planner::Found;
pub use redaction::spelling::{differs_in_prefix, is_similar};
pub use redaction::{
    Action, Effect, Hasher, Mark, PayloadRead, ReadExtent, Redaction, equals_ignoring_case, names_of_path,
};
pub use selection::Selection;
pub use shape::{Shape, ShapeField, Shapes};
pub use value::{NANOS_PER_MILLI, NANOS_PER_SECOND, Time, Value, Written};

/// Maximum nesting of decoded values.
const MAX_DEPTH: usize = 128;

/// The reason why a message cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Undecodable(pub Reason);

impl<T: Into<Reason>> From<T> for Undecodable {
    #[cold]
    fn from(reason: T) -> Self {
        Self(reason.into())
    }
}

type Decoded<T> = Result<T, Undecodable>;

/// Returns the next level of nesting.
fn deeper(depth: usize) -> Decoded<usize> {
    if depth < MAX_DEPTH {
        Ok(depth + 1)
    } else {
        Err(format!("nesting is deeper than {MAX_DEPTH} levels").into())
    }
}

/// Removes `length` bytes from the start of `rest`.
#[inline]
fn take<'a>(rest: &mut &'a [u8], length: impl TryInto<usize>) -> Decoded<&'a [u8]> {
    let taken = length.try_into().ok().and_then(|length| rest.split_off(..length));
    taken.ok_or_else(past_the_end)
}

#[inline]
fn take_array<const N: usize>(rest: &mut &[u8]) -> Decoded<[u8; N]> {
    let (array, after) = rest.split_first_chunk().ok_or_else(past_the_end)?;
    *rest = after;
    Ok(*array)
}

/// Removes a base-128 integer, as Avro and Protobuf write them.
#[inline]
fn take_varint(rest: &mut &[u8]) -> Decoded<u64> {
    let mut number = 0_u64;
    for shift in (0..10).map(|index| index * 7) {
        let [byte] = take_array(rest)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err("an integer has more than 10 bytes".into())
}

fn from_zigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

fn utf8(bytes: &[u8]) -> Decoded<&str> {
    simdutf8::basic::from_utf8(bytes).map_err(|_invalid| "the text is not valid UTF-8".into())
}

fn past_the_end() -> Undecodable {
    "a value extends past the end of the data".into()
}
