//! On-disk encoding of a ledger row: (topic, ledger) → timestamps, the topic's counts before the ledger, and
//! the ledger's own counts.

use super::Decoder;
use crate::entries::{Counts, TopicId};
use crate::error::StoreError;

const ROW_LAYOUT: u8 = 0;

/// A ledger row. It is encoded as one layout byte followed by little-endian numbers: creation time and close
/// time (milliseconds since the Unix epoch; 0 while open), then the entries, messages and bytes before the
/// ledger, then those in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LedgerRow {
    pub(crate) created_at: u64,
    pub(crate) closed_at: Option<u64>,
    /// The topic's cumulative counts before this ledger, including deleted data.
    pub(crate) before: Counts,
    /// The ledger's own counts. They are zero while it is open.
    pub(crate) contents: Counts,
}

impl LedgerRow {
    pub(crate) fn new(created_at: u64, before: Counts) -> Self {
        Self { created_at, before, ..Self::default() }
    }

    /// Returns the row of the closed ledger, given the topic's cumulative counts `through` its last entry.
    pub(crate) fn closed(self, closed_at: u64, through: Counts) -> Self {
        // 0 means open.
        Self { closed_at: Some(closed_at.max(1)), contents: through.since(self.before), ..self }
    }

    /// Returns the topic's cumulative counts at the time the ledger was closed.
    pub(crate) fn through(&self) -> Counts {
        self.before.plus(self.contents)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self { created_at, closed_at, before, contents } = self;
        let mut value = vec![ROW_LAYOUT];
        value.extend([*created_at, closed_at.unwrap_or(0)].map(u64::to_le_bytes).as_flattened());
        value.extend(before.to_le_bytes().as_flattened());
        value.extend(contents.to_le_bytes().as_flattened());
        value
    }

    /// Reads an item of the ledgers table: the ledger ID and its row.
    pub(crate) fn read(item: fjall::Guard) -> Result<(u64, Self), StoreError> {
        let (key, value) = item.into_inner()?;
        Ok((decode_ledger_key(&key)?, Self::decode(&value)?))
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, StoreError> {
        let mut input = Decoder(value);
        if input.u8()? != ROW_LAYOUT {
            return Err(StoreError::damaged("a ledger row has an unknown layout"));
        }
        let created_at = input.u64_le()?;
        let closed_at = Some(input.u64_le()?).filter(|at| *at != 0);
        let row = Self { created_at, closed_at, before: input.counts()?, contents: input.counts()? };
        if input.0.is_empty() { Ok(row) } else { Err(StoreError::damaged("a ledger row has trailing bytes")) }
    }
}

/// Encodes a ledger key: topic and ledger, eight bytes each.
pub(crate) fn ledger_key(topic: TopicId, ledger: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&topic.0.to_be_bytes());
    key[8..].copy_from_slice(&ledger.to_be_bytes());
    key
}

pub(crate) fn decode_ledger_key(key: &[u8]) -> Result<u64, StoreError> {
    let mut input = Decoder(key);
    let _topic = input.u64_be()?;
    input.u64_be()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn counts() -> impl Strategy<Value = Counts> {
        (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(entries, messages, bytes)| Counts {
            entries,
            messages,
            bytes,
        })
    }

    proptest! {
        #[test]
        fn ledger_row_round_trips(
            created_at in any::<u64>(), closed_at in proptest::option::of(1..u64::MAX),
            before in counts(), contents in counts(),
        ) {
            let row = LedgerRow { created_at, closed_at, before, contents };
            prop_assert_eq!(LedgerRow::decode(&row.encode()).unwrap(), row);
        }

        #[test]
        fn decoding_arbitrary_bytes_round_trips_or_fails(bytes in proptest::collection::vec(0_u8..3, 0..80)) {
            if let Ok(row) = LedgerRow::decode(&bytes) {
                prop_assert_eq!(row.encode(), bytes);
            }
        }
    }
}
