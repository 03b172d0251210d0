//! An entry whose messages all have a final outcome, prepared for the client.

use bytes::Bytes;
use weir_pipeline::{BatchForms, EntryTask, Indexes, OutboundEntry, PartialBatches};
use weir_wire::pulsar::entry;

use super::held::Received;

/// The form to give a batch if not all its messages are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Masked,
    /// Masked, with an empty slot at the end. The client never acknowledges that slot, so each of its ack sets is
    /// too long for a rewritten batch.
    Padded {
        even_if_whole: bool,
    },
    /// Reduced to the accepted messages. Those that are already acknowledged stay, so that a redelivery has the
    /// same numbering.
    Rewritten {
        unbatches: bool,
    },
}

/// The form that a batch has been given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Stored,
    Masked { slots: u32 },
    Rewritten,
}

/// An entry that is ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) entry: Received,
    pub(crate) bytes: Bytes,
    pub(crate) layout: Layout,
    /// The stored messages that `bytes` contains.
    pub(crate) accepted: Indexes,
}

impl Form {
    pub(crate) fn is_rewritten(self) -> bool {
        matches!(self, Self::Rewritten { .. })
    }

    /// Makes a task prepare this form.
    pub(super) fn request<T>(self, task: &mut EntryTask<T>) {
        task.forms = BatchForms {
            masked: !self.is_rewritten(),
            rewritten: self.is_rewritten(),
            padded: matches!(self, Self::Padded { .. }),
        };
        task.pads_whole_batch = self == Self::Padded { even_if_whole: true };
        task.unbatches = self == Self::Rewritten { unbatches: true };
    }
}

impl Delivery {
    /// Prepares the delivery of the entry as the broker sent it.
    pub(super) fn unchanged(entry: Received) -> Self {
        Self { bytes: entry.bytes.clone(), entry, layout: Layout::Stored, accepted: Indexes::All }
    }

    /// Prepares the delivery of the accepted messages.
    pub(super) fn reduced(entry: Received, outbound: &OutboundEntry, form: Form) -> Self {
        let masked = PartialBatches::Masked { counts_empty_slots: true };
        let rendered = outbound.render(if form.is_rewritten() { PartialBatches::Rewritten } else { masked });
        let rendered = rendered.expect("the task asked for this form");
        let (bytes, layout) = match (&rendered.numbering, &rendered.ack_set) {
            (Indexes::All, None) => return Self::unchanged(entry),
            // Clients derive a message's index in the topic from the broker's metadata and the batch size, so
            // only a batch with the stored numbering can keep it.
            (Indexes::All, Some(_)) => {
                let (slots, padding) = (rendered.permits, rendered.permits.saturating_sub(entry.messages));
                (entry::with_broker_metadata(&entry.bytes, rendered.bytes, padding), Layout::Masked { slots })
            }
            (Indexes::Only(_), _) => (rendered.bytes, Layout::Rewritten),
        };
        Self { entry, bytes, layout, accepted: outbound.accepted.clone() }
    }

    /// Returns the stored messages that the client's indexes refer to.
    pub(crate) fn numbering(&self) -> &Indexes {
        if self.layout == Layout::Rewritten { &self.accepted } else { &Indexes::All }
    }

    /// Returns the batch size that the client sees.
    pub(crate) fn slots(&self) -> u32 {
        match self.layout {
            Layout::Masked { slots } => slots,
            Layout::Stored | Layout::Rewritten => self.accepted.count(self.entry.messages),
        }
    }

    /// Returns the stored messages that are accepted and not acknowledged.
    pub(crate) fn shown(&self) -> Indexes {
        self.entry.unacked_among(&self.accepted)
    }

    /// Returns the least number of the client's permits that the delivery uses.
    pub(super) fn permits(&self) -> i64 {
        self.shown().count(self.entry.messages).into()
    }

    pub(super) fn memory(&self) -> usize {
        self.entry.memory() + if self.layout == Layout::Stored { 0 } else { self.bytes.len() }
    }
}
