//! Redelivery of a filtered batch that a client has partly acknowledged by index.
//!
//! Rewriting the rest would lower its indexes. The client would drop it as a duplicate after a cumulative
//! acknowledgement, and further index acknowledgements would be ambiguous. So the batch keeps its numbering, and an
//! `ack_set` hides the acknowledged messages, as in Pulsar.

use std::sync::Arc;

use bytes::Bytes;
use weir_pipeline::{EntryDecoder, Indexes, PartialBatches, RenderedEntry};
use weir_types::position::detached;

#[derive(Clone, Debug)]
pub(crate) struct SameNumbering {
    /// The messages of the batch as it was sent.
    sent: Indexes,
    /// Those that are not acknowledged.
    unacked: Indexes,
    bytes: Option<Bytes>,
}

impl SameNumbering {
    pub(super) fn new(sent: Indexes, unacked: Indexes) -> Self {
        Self { sent, unacked, bytes: None }
    }

    /// Builds the batch from the stored entry. If that fails, the pipeline reports the same error.
    ///
    /// Acknowledged messages keep their content, which the C++ client copies to its dead-letter topic, unless
    /// verdicts are `per_consumer` and this consumer may not be meant to have it.
    pub(super) fn encode(&mut self, decoder: &dyn EntryDecoder, stored: &Bytes, per_consumer: bool) {
        let sent = match &self.sent {
            Indexes::All => Ok(detached(stored)),
            sent @ Indexes::Only(_) => {
                decoder.decode(stored).and_then(|all| all.retain(&sent.flags(all.len())))
            }
        };
        let mask = |sent: Bytes| {
            let batch = decoder.decode(&sent)?;
            let indexes = (0..).take(batch.len()).filter_map(|slot| self.sent.stored_index(slot));
            batch.mask(&indexes.map(|index| self.unacked.contains(index)).collect::<Vec<_>>(), 0)
        };
        self.bytes = if per_consumer { sent.and_then(mask) } else { sent }.ok();
    }

    pub(super) fn has_producers_indexes(&self) -> bool {
        self.sent == Indexes::All
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.as_ref().map_or(0, Bytes::len)
    }

    /// Returns the batch, unless the client ignores an `ack_set` or a filter has `accepted` fewer messages this time.
    /// `total` is the size of the stored batch.
    pub(super) fn render(
        &self,
        accepted: &Indexes,
        total: u32,
        batches: PartialBatches,
    ) -> Option<RenderedEntry> {
        let PartialBatches::Masked { counts_empty_slots } = batches else { return None };
        let bytes = self.bytes.clone().filter(|_| *accepted == self.unacked)?;
        let slots = (0..).zip(self.sent.iter(total));
        let ack_set: Arc<[u32]> =
            slots.filter_map(|(slot, index)| accepted.contains(index).then_some(slot)).collect();
        let messages = accepted.count(total);
        let permits = if counts_empty_slots { self.sent.count(total) } else { messages };
        Some(RenderedEntry { bytes, numbering: self.sent.clone(), ack_set: Some(ack_set), messages, permits })
    }
}
