//! The records of a batch send request.
//!
//! ```text
//! u32 total | u32 magic = 0 | u32 crc = 0 | i32 flag | i32 length, body | i16 length, properties
//! ```
//!
//! The fields that all records share (topic, queue, producer and time) are in the request header.

use bytes::{BufMut, BytesMut};

use super::message::{MAX_BODY, MessageError, Reader, text};
use super::properties::MAX_PROPERTIES;

/// One message of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// Application-defined flags.
    pub flag: i32,
    /// The message body.
    pub body: &'a [u8],
    /// See [`properties`](super::properties).
    pub properties: &'a str,
}

/// Size of a record excluding its body and properties.
const RECORD_OVERHEAD_BYTES: usize = 22;

/// Iterates over the records of a batch, stopping after the first error.
pub fn records(mut batch: &[u8]) -> impl Iterator<Item = Result<Record<'_>, MessageError>> {
    std::iter::from_fn(move || {
        if batch.is_empty() {
            return None;
        }
        let record = Record::decode(&mut batch);
        if record.is_err() {
            batch = &[];
        }
        Some(record)
    })
}

impl<'a> Record<'a> {
    /// Removes the first record from `bytes`. The magic number and checksum are ignored, because no client
    /// sets them.
    ///
    /// # Errors
    /// See [`MessageError`]. `bytes` is then unchanged.
    pub fn decode(bytes: &mut &'a [u8]) -> Result<Self, MessageError> {
        let total = Reader(bytes).u32("size")? as usize;
        let record = bytes.get(..total).ok_or(MessageError::Truncated("size"))?;
        let mut rest = Reader(record.get(4..).ok_or(MessageError::Truncated("size"))?);
        rest.u32("magic")?;
        rest.u32("checksum")?;
        let flag = rest.i32("flag")?;
        let length = rest.i32("body")?;
        let body = rest.bytes(length, "body")?;
        let length = i16::from_be_bytes(rest.take("properties")?);
        let properties = text(rest.bytes(length.into(), "properties")?, "properties")?;
        if !rest.0.is_empty() {
            return Err(MessageError::Size { declared: total, actual: total - rest.0.len() });
        }
        *bytes = &bytes[total..];
        Ok(Self { flag, body, properties })
    }

    /// Encodes the record.
    ///
    /// # Errors
    /// When the properties or the body are too long. Nothing is written in that case.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), MessageError> {
        let parts =
            [("properties", self.properties.len(), MAX_PROPERTIES), ("body", self.body.len(), MAX_BODY)];
        if let Some((part, length, limit)) = parts.into_iter().find(|(_, length, limit)| length > limit) {
            return Err(MessageError::TooLong { part, length, limit });
        }
        out.put_u32((RECORD_OVERHEAD_BYTES + self.body.len() + self.properties.len()) as u32);
        out.put_u32(0);
        out.put_u32(0);
        out.put_i32(self.flag);
        out.put_u32(self.body.len() as u32);
        out.put_slice(self.body);
        out.put_u16(self.properties.len() as u16);
        out.put_slice(self.properties.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use weir_fuzz::fuzz;

    use super::*;

    fn batch() -> Vec<u8> {
        let mut out = BytesMut::new();
        for (flag, body, properties) in [(0, "", ""), (-1, "two", "TAGS\u{1}a\u{2}"), (7, "three", "")] {
            Record { flag, body: body.as_bytes(), properties }.encode(&mut out).unwrap();
        }
        out.to_vec()
    }

    #[test]
    fn records_round_trip() {
        let bytes = batch();
        let read: Result<Vec<_>, _> = records(&bytes).collect();
        let bodies: Vec<_> = read.unwrap().iter().map(|record| (record.flag, record.body)).collect();
        assert_eq!(bodies, [(0, &b""[..]), (-1, b"two"), (7, b"three")]);
    }

    #[test]
    fn truncated_batch_ends_with_error() {
        let bytes = batch();
        let read: Vec<_> = records(&bytes[..bytes.len() - 1]).collect();
        assert_eq!(read.len(), 3);
        assert_eq!(read[2], Err(MessageError::Truncated("size")));
    }

    #[test]
    fn fuzz_batch_decoding_does_not_panic() {
        fuzz(&[batch()], |bytes, _| {
            let mut reencoded = BytesMut::new();
            for record in records(bytes).map_while(Result::ok) {
                record.encode(&mut reencoded).unwrap();
            }
            assert!(reencoded.len() <= bytes.len());
            assert!(records(&reencoded).all(|record| record.is_ok()));
        });
    }
}
