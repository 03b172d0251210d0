//! Outbound entries: the bytes that consumers receive, which are the stored entry, a masked
//! batch or a rewritten batch.

use std::sync::Arc;

use bytes::Bytes;

use crate::decoder::{DecodeError, DecodedMessages};
use crate::indexes::Indexes;
use crate::task::EntryTask;

/// The form in which a consumer receives a batch from which a filter has removed messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PartialBatches {
    /// A shorter batch with new indexes. This works with every client.
    #[default]
    Rewritten,
    /// A batch with empty slots and an `ack_set`, so that messages keep the producer's ids.
    Masked {
        /// Whether the client also returns a permit for each empty slot.
        counts_empty_slots: bool,
    },
}

/// The forms in which an entry is prepared. With neither, the stored entry is sent with an `ack_set`, as
/// Pulsar does.
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchForms {
    /// Whether a consumer needs the masked batch.
    pub masked: bool,
    /// Whether a consumer needs the rewritten batch.
    pub rewritten: bool,
    /// Whether the masked batch ends with an empty slot. Clients that never acknowledge empty slots then
    /// include that slot in every `ack_set`, which proves that they use the producer's numbering.
    pub padded: bool,
}

/// An entry that is ready to be sent.
#[derive(Clone, Debug)]
pub struct OutboundEntry {
    /// The messages that are accepted and unacknowledged.
    pub accepted: Indexes,
    /// The number of messages in the stored entry.
    messages: u32,
    body: OutboundBody,
}

#[derive(Clone, Debug)]
enum OutboundBody {
    /// The stored entry, with an `ack_set` that hides the messages which are not accepted.
    Stored(Bytes),
    /// The stored entry without an `ack_set`, because all messages are accepted or it cannot be decoded.
    Whole(Bytes),
    /// The masked batch with its slot count, and the rewritten batch. Each is present only if a consumer
    /// needs it.
    Reduced { masked: Option<(Bytes, u32)>, rewritten: Option<Bytes> },
}

/// The form of an outbound entry that one consumer receives.
pub struct RenderedEntry {
    /// The entry to send.
    pub bytes: Bytes,
    /// The stored messages to which the client's batch indexes refer.
    pub numbering: Indexes,
    /// The indexes for the `ack_set`, if the client has to skip others.
    pub ack_set: Option<Arc<[u32]>>,
    /// The number of messages that the client passes to the application.
    pub messages: u32,
    /// The number of permits that the client returns for the entry.
    pub permits: u32,
}

impl OutboundEntry {
    /// Uses the stored entry unchanged. Messages outside `accepted` reach the client as duplicates.
    pub(crate) fn whole(bytes: Bytes, messages: u32, accepted: Indexes) -> Self {
        Self { accepted, messages, body: OutboundBody::Whole(bytes) }
    }

    /// Uses the stored entry, with an `ack_set` if needed.
    pub(crate) fn stored(bytes: Bytes, messages: u32, accepted: Indexes) -> Self {
        match accepted.count(messages) < messages {
            true => Self { accepted, messages, body: OutboundBody::Stored(bytes) },
            false => Self::whole(bytes, messages, Indexes::All),
        }
    }

    /// Masks or rewrites a task's decoded batch, in the forms that it asks for.
    ///
    /// # Errors
    /// Fails if the batch cannot be encoded.
    pub(crate) fn reduced<T>(
        decoded: &dyn DecodedMessages,
        task: &EntryTask<T>,
        accepted: Indexes,
    ) -> Result<Self, DecodeError> {
        let (messages, forms) = (task.messages, task.forms);
        let keep = accepted.flags(decoded.len());
        let padding = u32::from(forms.padded && keep.last() == Some(&true));
        let mask = || decoded.mask(&keep, padding as usize).map(|bytes| (bytes, messages + padding));
        let masked = forms.masked.then(mask).transpose()?;
        let rewrite = || match &accepted {
            Indexes::Only(only) if task.unbatches && only.len() == 1 => decoded.unbatch(only[0] as usize),
            _ => decoded.retain(&keep),
        };
        let rewritten = forms.rewritten.then(rewrite).transpose()?;
        Ok(Self { accepted, messages, body: OutboundBody::Reduced { masked, rewritten } })
    }

    /// Returns the size of all forms in bytes.
    pub fn size(&self) -> usize {
        match &self.body {
            OutboundBody::Stored(bytes) | OutboundBody::Whole(bytes) => bytes.len(),
            OutboundBody::Reduced { masked, rewritten } => {
                masked.iter().map(|(bytes, _)| bytes).chain(rewritten).map(Bytes::len).sum()
            }
        }
    }

    /// Returns whether a consumer may receive the rewritten form.
    pub fn is_rewritten(&self) -> bool {
        matches!(self.body, OutboundBody::Reduced { rewritten: Some(_), .. })
    }

    /// Returns the extent of the messages that are visible to consumers.
    pub fn extent(&self) -> BatchExtent {
        match self.body {
            OutboundBody::Whole(_) => BatchExtent { masked: self.messages, rewritten: self.messages },
            _ => BatchExtent::of(self.accepted.iter(self.messages)),
        }
    }

    /// Returns the form for one consumer, or `None` if the consumer connected later and needs a form that was
    /// not prepared.
    pub fn render(&self, batches: PartialBatches) -> Option<RenderedEntry> {
        let messages = self.accepted.count(self.messages);
        let ack_set = || Some(self.accepted.iter(self.messages).collect());
        let rendering = |bytes: &Bytes, numbering, ack_set, messages, permits| {
            Some(RenderedEntry { bytes: bytes.clone(), numbering, ack_set, messages, permits })
        };
        match (&self.body, batches) {
            (OutboundBody::Whole(bytes), _) => {
                rendering(bytes, Indexes::All, None, self.messages, self.messages)
            }
            (OutboundBody::Stored(bytes), _) => rendering(bytes, Indexes::All, ack_set(), messages, messages),
            (OutboundBody::Reduced { masked, .. }, PartialBatches::Masked { counts_empty_slots }) => {
                let (bytes, slots) = masked.as_ref()?;
                let permits = if counts_empty_slots { *slots } else { messages };
                rendering(bytes, Indexes::All, ack_set(), messages, permits)
            }
            (OutboundBody::Reduced { rewritten, .. }, PartialBatches::Rewritten) => {
                rendering(rewritten.as_ref()?, self.accepted.clone(), None, messages, messages)
            }
        }
    }
}

/// One more than the batch index of an entry's last visible message, in each form. Zero if no message is
/// visible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchExtent {
    masked: u32,
    rewritten: u32,
}

impl BatchExtent {
    /// Returns the extent of the messages with these indexes.
    pub fn of(indexes: impl Iterator<Item = u32>) -> Self {
        indexes.fold(Self::default(), |extent, index| Self {
            masked: extent.masked.max(index.saturating_add(1)),
            rewritten: extent.rewritten + 1,
        })
    }

    /// Returns whether no message is visible.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns the extent for a consumer that receives batches in this form.
    pub fn for_form(self, batches: PartialBatches) -> u32 {
        if batches == PartialBatches::Rewritten { self.rewritten } else { self.masked }
    }
}
