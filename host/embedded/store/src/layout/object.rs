//! On-disk encoding of offload rows: (topic, ledger) → the ledger's object and the state of its local copy.

use std::fmt;
use std::str::FromStr;

use super::{Decoder, decode_ledger_key, ledger_key};
use crate::entries::TopicId;
use crate::error::StoreError;

const ROW_LAYOUT: u8 = 0;

/// State of the local copy of an offloaded ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalCopy {
    /// The local copy is complete.
    Present,
    /// The local copy is being deleted. [`Offload::drop_local`](crate::Offload::drop_local)
    /// resumes the deletion.
    Deleting,
    /// The local copy has been deleted.
    Deleted,
}

/// Offload details of a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffloadInfo {
    /// Time of the offload, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Size of the object in bytes.
    pub object_bytes: u64,
    /// State of the local copy.
    pub local: LocalCopy,
}

/// Identifies an object by ledger and offload attempt. Its string form is the object name, such as
/// `7-42-00000000c0ffee00.ledger`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ObjectId {
    pub(crate) topic: TopicId,
    pub(crate) ledger: u64,
    pub(crate) attempt: u64,
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:016x}.ledger", self.topic.0, self.ledger, self.attempt)
    }
}

impl FromStr for ObjectId {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let parts = || {
            let mut parts = name.strip_suffix(".ledger")?.splitn(3, '-');
            let topic = TopicId(parts.next()?.parse().ok()?);
            let ledger = parts.next()?.parse().ok()?;
            Some(Self { topic, ledger, attempt: u64::from_str_radix(parts.next()?, 16).ok()? })
        };
        // Accept only the canonical form.
        parts().filter(|object: &Self| object.to_string() == name).ok_or(())
    }
}

/// Row of an offloaded ledger. It is encoded as one layout byte, then three little-endian numbers (the
/// offload attempt that produced the object, the object's size in bytes, and the time it was recorded in
/// milliseconds since the Unix epoch), then one byte for [`LocalCopy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObjectRow {
    pub(crate) attempt: u64,
    pub(crate) object_bytes: u64,
    pub(crate) offloaded_at: u64,
    pub(crate) local: LocalCopy,
}

impl ObjectRow {
    pub(crate) fn info(&self) -> OffloadInfo {
        OffloadInfo { at: self.offloaded_at, object_bytes: self.object_bytes, local: self.local }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = vec![ROW_LAYOUT];
        for number in [self.attempt, self.object_bytes, self.offloaded_at] {
            value.extend_from_slice(&number.to_le_bytes());
        }
        value.push(match self.local {
            LocalCopy::Present => 0,
            LocalCopy::Deleting => 1,
            LocalCopy::Deleted => 2,
        });
        value
    }

    /// Reads an item of the offloads table: the ledger ID and its row.
    pub(crate) fn read(item: fjall::Guard) -> Result<(u64, Self), StoreError> {
        let (key, value) = item.into_inner()?;
        Ok((decode_ledger_key(&key)?, Self::decode(&value)?))
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, StoreError> {
        let damaged = || StoreError::damaged("the row of an offloaded ledger has an unknown layout");
        let mut input = Decoder(value);
        if input.u8()? != ROW_LAYOUT {
            return Err(damaged());
        }
        let row = Self {
            attempt: input.u64_le()?,
            object_bytes: input.u64_le()?,
            offloaded_at: input.u64_le()?,
            local: match input.u8()? {
                0 => LocalCopy::Present,
                1 => LocalCopy::Deleting,
                2 => LocalCopy::Deleted,
                _ => return Err(damaged()),
            },
        };
        if input.0.is_empty() { Ok(row) } else { Err(damaged()) }
    }
}

/// Encodes an object ID as a key: topic, ledger and attempt, eight bytes each.
pub(crate) fn object_key(object: ObjectId) -> [u8; 24] {
    let mut key = [0; 24];
    key[..16].copy_from_slice(&ledger_key(object.topic, object.ledger));
    key[16..].copy_from_slice(&object.attempt.to_be_bytes());
    key
}

pub(crate) fn decode_object_key(key: &[u8]) -> Result<ObjectId, StoreError> {
    let mut input = Decoder(key);
    let topic = TopicId(input.u64_be()?);
    Ok(ObjectId { topic, ledger: input.u64_be()?, attempt: input.u64_be()? })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn object_row_round_trips(attempt in any::<u64>(), object_bytes in any::<u64>(), offloaded_at in any::<u64>()) {
            for local in [LocalCopy::Present, LocalCopy::Deleting, LocalCopy::Deleted] {
                let row = ObjectRow { attempt, object_bytes, offloaded_at, local };
                prop_assert_eq!(ObjectRow::decode(&row.encode()).unwrap(), row);
            }
        }

        #[test]
        fn object_id_round_trips_as_key_and_as_string(topic in any::<u64>(), ledger in any::<u64>(), attempt in any::<u64>()) {
            let object = ObjectId { topic: TopicId(topic), ledger, attempt };
            prop_assert_eq!(decode_object_key(&object_key(object)).unwrap(), object);
            prop_assert_eq!(object.to_string().parse(), Ok(object));
        }

        #[test]
        fn decoding_arbitrary_bytes_round_trips_or_fails(bytes in proptest::collection::vec(0_u8..3, 0..40)) {
            if let Ok(row) = ObjectRow::decode(&bytes) {
                prop_assert_eq!(row.encode(), bytes);
            }
        }
    }
}
