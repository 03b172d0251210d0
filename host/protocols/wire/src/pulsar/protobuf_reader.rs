//! Zero-copy protobuf field reader.
//!
//! It is used where prost's structs are too expensive (a batch of a thousand messages, from which a filter
//! reads one property) or too lenient (prost decodes a missing required field as zero and drops unknown
//! fields).

use std::ops::Range;

use bytes::BufMut;
use prost::encoding::encode_varint;
pub(crate) use prost::encoding::encoded_len_varint as varint_len;

/// One field of a protobuf message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Field<'a> {
    /// The field number.
    pub(crate) tag: u32,
    pub(crate) value: Value<'a>,
    /// The field's byte range in the message, including its key.
    pub(crate) range: Range<usize>,
}

/// The value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Varint(u64),
    /// A fixed-size value of four or eight bytes.
    Fixed,
    /// A string, bytes, a message or packed numbers, with its byte range in the message.
    Bytes(&'a [u8], Range<usize>),
}

/// The reason why bytes are not valid protobuf fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// A field is truncated.
    #[error("truncated field at byte {0}")]
    Truncated(usize),
    /// A varint is longer than ten bytes or exceeds 64 bits.
    #[error("the varint at byte {0} exceeds 64 bits")]
    Varint(usize),
    /// A field key is invalid.
    #[error("invalid field number or wire type at byte {0}")]
    Key(usize),
}

/// Iterates over the fields of `message`, stopping after the first error.
pub(crate) fn fields(message: &[u8]) -> Fields<'_> {
    Fields { message, position: 0 }
}

/// The iterator returned by [`fields`].
pub(crate) struct Fields<'a> {
    message: &'a [u8],
    position: usize,
}

impl<'a> Fields<'a> {
    #[inline(always)]
    fn field(&mut self) -> Result<Field<'a>, FieldError> {
        let start = self.position;
        let key = self.varint()?;
        let tag = u32::try_from(key >> 3).ok().filter(|tag| *tag != 0).ok_or(FieldError::Key(start))?;
        let value = match key & 7 {
            0 => Value::Varint(self.varint()?),
            1 => self.take(8).map(|_| Value::Fixed)?,
            2 => {
                let len =
                    usize::try_from(self.varint()?).map_err(|_too_large| FieldError::Truncated(start))?;
                let range = self.take(len)?;
                Value::Bytes(&self.message[range.clone()], range)
            }
            5 => self.take(4).map(|_| Value::Fixed)?,
            // Wire types 3 and 4 are groups, which Pulsar has never used.
            _ => return Err(FieldError::Key(start)),
        };
        Ok(Field { tag, value, range: start..self.position })
    }

    #[inline(always)]
    fn take(&mut self, len: usize) -> Result<Range<usize>, FieldError> {
        if len > self.message.len() - self.position {
            return Err(FieldError::Truncated(self.position));
        }
        let start = self.position;
        self.position += len;
        Ok(start..self.position)
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, FieldError> {
        // Nearly all keys and lengths are one byte.
        let Some(byte @ 0..0x80) = self.message.get(self.position) else { return self.long_varint() };
        self.position += 1;
        Ok(u64::from(*byte))
    }

    #[inline]
    fn long_varint(&mut self) -> Result<u64, FieldError> {
        let start = self.position;
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = *self.message.get(self.position).ok_or(FieldError::Truncated(start))?;
            self.position += 1;
            // Only one bit of the tenth byte fits in 64 bits.
            if shift == 63 && byte > 1 {
                return Err(FieldError::Varint(start));
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(FieldError::Varint(start))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<Field<'a>, FieldError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.position >= self.message.len() {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.position = self.message.len();
        }
        Some(field)
    }
}

pub(crate) fn put_varint_field(tag: u32, value: u64, out: &mut impl BufMut) {
    encode_varint(u64::from(tag) << 3, out);
    encode_varint(value, out);
}

/// Writes the key and length of a length-delimited field. The caller writes its `len` bytes.
pub(crate) fn put_bytes_key(tag: u32, len: usize, out: &mut impl BufMut) {
    encode_varint(u64::from(tag) << 3 | 2, out);
    encode_varint(len as u64, out);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn varint(value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        encode_varint(value, &mut out);
        out
    }

    #[test]
    fn varints_round_trip() {
        for value in [0, 1, 127, 128, 300, 1 << 32, u64::MAX - 1, u64::MAX] {
            let mut bytes = Vec::new();
            put_varint_field(5, value, &mut bytes);
            let field = fields(&bytes).next().unwrap().unwrap();
            assert_eq!((field.tag, field.value), (5, Value::Varint(value)));
            assert_eq!(varint(value).len(), varint_len(value), "{value}");
        }
    }

    #[test]
    fn minus_one_encodes_to_ten_bytes() {
        assert_eq!(varint(u64::MAX).len(), 10);
    }

    #[test]
    fn malformed_fields_have_specific_errors() {
        let first_error = |bytes: &[u8]| fields(bytes).next().unwrap().unwrap_err();
        assert_eq!(first_error(&[0x08]), FieldError::Truncated(1));
        assert_eq!(first_error(&[0x0a, 5, 1, 2]), FieldError::Truncated(2));
        assert_eq!(first_error(&[0x00, 0]), FieldError::Key(0));
        assert_eq!(first_error(&[0x0b]), FieldError::Key(0));
        assert_eq!(
            first_error(&[0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2]),
            FieldError::Varint(1)
        );
        assert_eq!(
            first_error(&[0x0a, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1]),
            FieldError::Truncated(11)
        );
    }

    #[test]
    fn iteration_stops_after_error() {
        assert_eq!(fields(&[0x0b, 0x08, 1]).count(), 1);
    }
}
