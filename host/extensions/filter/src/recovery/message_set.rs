//! Message set: the messages of one partition, at two bytes each or less, however they are scattered.

use std::collections::BTreeMap;

use data_encoding::BASE64;
use roaring::RoaringTreemap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use weir_types::position::next;
use weir_types::{MessagePosition, Position};

/// A message's key has its entry between the high and the low bits of its index. Successive batches are then close
/// together, whatever their size.
const LOW_INDEX_BITS: u32 = 7;
const ENTRY_BITS: u32 = 40;
const INDEX_BITS: u32 = u64::BITS - ENTRY_BITS;

/// Approximate memory of a ledger and of a bitmap's container, beyond their serialized form.
const LEDGER_BYTES: usize = 512;
const CONTAINER_BYTES: usize = 48;

/// A set of whole entries and of single messages. It ignores a message whose entry id or index has no room in its key,
/// so use it only where a missing message is harmless.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageSet {
    ledgers: BTreeMap<u64, LedgerSet>,
}

/// It is stored as a list of pairs, because serde cannot read a map with integer keys inside an untagged enum.
impl Serialize for MessageSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.ledgers)
    }
}

impl<'de> Deserialize<'de> for MessageSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self { ledgers: Vec::<(u64, LedgerSet)>::deserialize(deserializer)?.into_iter().collect() })
    }
}

/// Each bitmap is stored in Roaring's portable format, as Base64.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct LedgerSet {
    #[serde(serialize_with = "write_bitmap", deserialize_with = "read_bitmap")]
    entries: RoaringTreemap,
    #[serde(serialize_with = "write_bitmap", deserialize_with = "read_bitmap")]
    messages: RoaringTreemap,
}

impl Eq for LedgerSet {}

fn key(entry: u64, index: u32) -> Option<u64> {
    let (high, low) = (u64::from(index >> LOW_INDEX_BITS), u64::from(index % (1 << LOW_INDEX_BITS)));
    let fits = entry >> ENTRY_BITS == 0 && index >> INDEX_BITS == 0;
    fits.then_some((((high << ENTRY_BITS) | entry) << LOW_INDEX_BITS) | low)
}

impl MessageSet {
    /// Adds all messages of an entry.
    pub fn insert_entry(&mut self, position: Position) {
        self.ledgers.entry(position.ledger).or_default().entries.insert(position.entry);
    }

    /// Adds some messages of an entry. Ascending indexes are fastest.
    pub fn insert_messages(&mut self, position: Position, indexes: &[u32]) {
        if indexes.is_empty() {
            return;
        }
        let messages = &mut self.ledgers.entry(position.ledger).or_default().messages;
        let keys = indexes.iter().filter_map(|index| key(position.entry, *index));
        // Appending needs no search, and stops at the first key that is not the highest.
        if let Err(unsorted) = messages.append(keys.clone()) {
            messages.extend(keys.skip(unsorted.valid_until() as usize));
        }
    }

    /// Returns whether an entry was added as a whole.
    pub fn has_entry(&self, position: Position) -> bool {
        self.ledgers.get(&position.ledger).is_some_and(|ledger| ledger.entries.contains(position.entry))
    }

    /// Returns whether it has a message.
    pub fn contains(&self, MessagePosition { position, index }: MessagePosition) -> bool {
        let Some(ledger) = self.ledgers.get(&position.ledger) else { return false };
        ledger.entries.contains(position.entry)
            || key(position.entry, index).is_some_and(|key| ledger.messages.contains(key))
    }

    /// Returns whether it has no message.
    pub fn is_empty(&self) -> bool {
        self.ledgers.is_empty()
    }

    /// Adds the messages of another set.
    pub fn extend(&mut self, other: &Self) {
        for (id, other) in &other.ledgers {
            let ledger = self.ledgers.entry(*id).or_default();
            ledger.entries |= &other.entries;
            ledger.messages |= &other.messages;
        }
    }

    /// Returns the position after the entry of its last message.
    pub fn end(&self) -> Option<Position> {
        let (ledger, set) = self.ledgers.last_key_value()?;
        let entry_of = |key: u64| (key >> LOW_INDEX_BITS) % (1 << ENTRY_BITS);
        let last_keys = set
            .messages
            .bitmaps()
            .filter_map(|(high, bitmap)| Some((u64::from(high) << u32::BITS) | u64::from(bitmap.max()?)));
        let entry = last_keys.map(entry_of).max().max(set.entries.max())?;
        Some(next(Position { ledger: *ledger, entry }))
    }

    /// Makes it as small as it can be.
    pub fn compact(&mut self) {
        for bitmap in self.ledgers.values_mut().flat_map(|it| [&mut it.entries, &mut it.messages]) {
            bitmap.optimize();
            // A copy has no spare capacity.
            *bitmap = bitmap.clone();
        }
    }

    /// Returns its approximate size in bytes, in memory and before Base64.
    pub fn size(&self) -> usize {
        let bitmaps = self.ledgers.values().flat_map(|it| it.entries.bitmaps().chain(it.messages.bitmaps()));
        let sizes = bitmaps.map(|(_, bitmap)| {
            bitmap.serialized_size() + bitmap.statistics().n_containers as usize * CONTAINER_BYTES
        });
        self.ledgers.len() * LEDGER_BYTES + sizes.sum::<usize>()
    }
}

fn write_bitmap<S: Serializer>(bitmap: &RoaringTreemap, serializer: S) -> Result<S::Ok, S::Error> {
    let mut bytes = Vec::with_capacity(bitmap.serialized_size());
    bitmap.serialize_into(&mut bytes).map_err(ser::Error::custom)?;
    serializer.serialize_str(&BASE64.encode(&bytes))
}

fn read_bitmap<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RoaringTreemap, D::Error> {
    let bytes = BASE64.decode(String::deserialize(deserializer)?.as_bytes()).map_err(de::Error::custom)?;
    RoaringTreemap::deserialize_from(&bytes[..]).map_err(de::Error::custom)
}
