//! An entry whose messages all have a final outcome, prepared for the client.

use bytes::Bytes;
use weir_pipeline::{
    BatchForms, ConsumerEntry, EntryTask, Fill, Indexes, OutboundEntry, PartialBatches, Recipient,
};
use weir_wire::pulsar::entry::declared_messages;

use super::held::Received;

/// The form to give a batch if not all its messages are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Masked,
    /// Masked, and without the empty slots at the end, so that a reader can tell where the entry ends.
    Trimmed,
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
    /// Without empty slots, for a client that also holds the batch masked. A slot has either the same message in both
    /// copies, or is empty in the masked one. So whichever of their acknowledgements the client merges, on whichever
    /// connection, they complete only the messages that they were meant for.
    Aligned {
        /// Up to this size, messages are repeated to keep their order. Otherwise each appears once, in another order.
        max_ordered_bytes: u32,
    },
    /// Without empty slots, for a client that drops the [first ones](weir_pipeline::ResumePoint).
    Filled {
        fill: Fill,
        /// Whether it is padded instead if it would be too large.
        may_mask: bool,
        /// Whether it takes the place of an aligned batch.
        is_aligned: bool,
    },
}

/// The form that a batch has been given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Stored,
    Masked { slots: u32 },
    Rewritten,
    Aligned { slots: u32 },
    Filled { slots: u32 },
}

/// An entry that is ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) entry: Received,
    pub(crate) bytes: ConsumerEntry,
    pub(crate) layout: Layout,
    /// The stored messages that `bytes` contains.
    pub(crate) accepted: Indexes,
    /// See [`OutboundEntry::is_view`].
    pub(crate) is_view: bool,
}

impl Form {
    pub(crate) fn is_rewritten(self) -> bool {
        matches!(self, Self::Rewritten { .. } | Self::Aligned { .. } | Self::Filled { .. })
    }

    /// Makes a task prepare this form.
    pub(super) fn request<T>(self, task: &mut EntryTask<T>) {
        let is_padded = matches!(self, Self::Padded { .. } | Self::Filled { may_mask: true, .. });
        task.forms = BatchForms {
            masked: !self.is_rewritten() || is_padded,
            rewritten: self.is_rewritten(),
            padded: is_padded,
            trimmed: self == Self::Trimmed,
            aligned: match self {
                Self::Aligned { max_ordered_bytes } => Some(max_ordered_bytes),
                _ => None,
            },
            filled: match self {
                Self::Filled { fill, .. } => Some(fill),
                _ => None,
            },
        };
        task.pads_whole_batch = self == Self::Padded { even_if_whole: true };
        task.unbatches = self == Self::Rewritten { unbatches: true };
    }
}

impl Delivery {
    /// Returns whether all messages of the entry are accepted.
    pub(crate) fn is_whole(&self) -> bool {
        self.accepted.count(self.entry.messages) == self.entry.messages
    }

    /// Prepares the delivery of the accepted messages to the consumer with this id.
    pub(super) fn new(mut entry: Received, outbound: &OutboundEntry, id: u64, form: Form) -> Self {
        let masked = PartialBatches::Masked { counts_empty_slots: true };
        let batches = if outbound.is_rewritten() { PartialBatches::Rewritten } else { masked };
        let rendered = outbound.render(Recipient { id, batches, needs_producers_indexes: true });
        let rendered = rendered.expect("the task asked for this form, for this consumer");
        let slots = || declared_messages(&rendered.bytes).unwrap_or(1);
        let layout = match (&rendered.numbering, &rendered.ack_set, form) {
            (Indexes::All, None, _) => Layout::Stored,
            (Indexes::All, Some(_), _) => Layout::Masked { slots: rendered.permits },
            (_, _, Form::Aligned { .. } | Form::Filled { is_aligned: true, .. }) => {
                Layout::Aligned { slots: slots() }
            }
            (_, _, Form::Filled { .. }) => Layout::Filled { slots: slots() },
            _ => Layout::Rewritten,
        };
        let accepted = if layout == Layout::Stored { Indexes::All } else { outbound.accepted.clone() };
        // An entry of a run comes back as a copy, and one of the two is enough.
        if rendered.bytes.as_ptr() != entry.bytes.as_ptr() && *rendered.bytes == entry.bytes {
            entry.bytes = Bytes::clone(&rendered.bytes);
        }
        Self { entry, bytes: rendered.bytes, layout, accepted, is_view: outbound.is_view }
    }

    /// Returns the batch size that the client sees.
    pub(crate) fn slots(&self) -> u32 {
        match self.layout {
            Layout::Masked { slots } | Layout::Aligned { slots } | Layout::Filled { slots } => slots,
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
        self.entry.memory()
            + if self.bytes.as_ptr() == self.entry.bytes.as_ptr() { 0 } else { self.bytes.len() }
    }
}
