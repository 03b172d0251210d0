//! Messages as the payload decoder takes them.

use weir_schema::decode::{Format, RawMessage};

#[cfg(doc)]
use super::Field;
use super::Messages;

/// How the payload and the key of a message are to be read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Encoding<'a> {
    /// `None` for a message of a topic without a schema or settings.
    pub format: Option<&'a Format>,
    /// Whether the message is a tombstone.
    pub is_null: bool,
    /// Whether the key is bytes in base64.
    pub key_is_base64: bool,
    /// Whether it is a Pulsar message with a key.
    pub has_key: bool,
    /// Whether it is a copy whose schema may order the fields differently from the one that it was written with.
    pub may_be_mislabelled: bool,
}

impl<'a> Messages<'a> {
    /// Returns the encodings of the rows from `first` on, for filling. There are none unless
    /// [`Field::Encoding`] is read.
    pub fn encodings_mut(&mut self, first: usize) -> &mut [Encoding<'a>] {
        self.encodings.get_mut(first..).unwrap_or_default()
    }

    /// Returns the encoding of each row, if that is read.
    pub fn encodings(&self) -> &[Encoding<'a>] {
        &self.encodings
    }

    /// Returns a message with its decoder. The batch must have the payload and the encoding, and the key if that is
    /// to be decoded.
    ///
    /// # Errors
    /// Fails if it does not have the message's payload or encoding.
    #[inline]
    pub fn encoded(&self, row: u32) -> Result<(&Format, RawMessage<'_>), &'static str> {
        let found = self.payload(row).zip(self.encodings.get(row as usize));
        let (payload, encoding) = found.ok_or("the message has no payload")?;
        let message = RawMessage {
            payload: (!encoding.is_null).then_some(payload),
            key: self.projection.key_column.and_then(|column| self.text(row, column)),
            key_is_base64: encoding.key_is_base64,
            has_key: encoding.has_key,
        };
        Ok((encoding.format.unwrap_or_else(|| Format::schemaless()), message))
    }
}
