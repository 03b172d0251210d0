//! The records of a batch send request.
//!
//! ```text
//! u32 total | u32 magic = 0 | u32 crc = 0 | i32 flag | i32 length, body | i16 length, properties
//! ```
//!
//! The fields that all records share (topic, queue, producer and time) are in the request header.

use super::message::{MessageError, Reader};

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
    /// Removes the first record from `bytes`, unless it is invalid. The magic number and checksum are ignored,
    /// because no client sets them.
    fn decode(bytes: &mut &'a [u8]) -> Result<Self, MessageError> {
        let (total, mut rest) = Reader::sized(bytes)?;
        rest.u32("magic")?;
        rest.u32("checksum")?;
        let record = Self { flag: rest.i32("flag")?, body: rest.body()?, properties: rest.properties()? };
        rest.end(total)?;
        *bytes = &bytes[total..];
        Ok(record)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::{BufMut, BytesMut};
    use weir_fuzz::fuzz;

    use super::*;

    /// Encodes a record as a producer does.
    pub(in crate::rocketmq) fn encode(record: &Record<'_>, out: &mut BytesMut) {
        out.put_u32((22 + record.body.len() + record.properties.len()) as u32);
        out.put_bytes(0, 8);
        out.put_i32(record.flag);
        out.put_u32(record.body.len() as u32);
        out.put_slice(record.body);
        out.put_u16(record.properties.len() as u16);
        out.put_slice(record.properties.as_bytes());
    }

    fn batch() -> Vec<u8> {
        let mut out = BytesMut::new();
        for (flag, body, properties) in [(0, "", ""), (-1, "two", "TAGS\u{1}a\u{2}"), (7, "three", "")] {
            encode(&Record { flag, body: body.as_bytes(), properties }, &mut out);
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
                encode(&record, &mut reencoded);
            }
            assert!(reencoded.len() <= bytes.len());
            assert!(records(&reencoded).all(|record| record.is_ok()));
        });
    }
}
