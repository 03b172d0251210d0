//! Outbound entries: the bytes that consumers receive for a part, which are the stored entry, a masked batch
//! or a rewritten batch.

use std::sync::Arc;

use bytes::Bytes;
use weir_store::StoredEntry;

use super::judging::kept;
use super::window::Indexes;
use crate::decoder::DecodeError;
use crate::opened::Opened;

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

/// The forms in which a part is prepared. With neither, the stored entry is sent with an `ack_set`, as Pulsar does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Forms {
    pub masked: bool,
    pub rewritten: bool,
    /// Whether the masked batch ends with an empty slot. Clients that never acknowledge empty slots then
    /// include that slot in every `ack_set`, which proves that they use the producer's numbering.
    pub padded: bool,
}

/// A part that is ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Parcel {
    /// The messages that are accepted and unacknowledged.
    pub accepted: Indexes,
    /// The number of messages in the stored entry.
    messages: u32,
    body: Body,
}

#[derive(Clone, Debug)]
enum Body {
    /// The stored entry, with an `ack_set` that hides the messages which are not accepted.
    Stored(Bytes),
    /// The stored entry without an `ack_set`, because all messages are accepted or it cannot be decoded.
    Whole(Bytes),
    /// The masked batch with its slot count, and the rewritten batch. Each is present only if a consumer
    /// needs it.
    Reduced { masked: Option<(Bytes, u32)>, rewritten: Option<Bytes> },
}

/// The form of an outbound entry that one consumer receives.
pub(super) struct Rendering {
    pub bytes: Bytes,
    /// The stored messages to which the client's batch indexes refer.
    pub counted: Indexes,
    /// The indexes for the `ack_set`, if the client has to skip others.
    pub shown: Option<Arc<[u32]>>,
    /// The number of messages that the client passes to the application.
    pub messages: u32,
    pub permits: u32,
}

impl Parcel {
    /// Uses the stored entry unchanged. Messages outside `accepted` reach the client as duplicates.
    pub(super) fn whole(bytes: Bytes, messages: u32, accepted: Indexes) -> Self {
        Self { accepted, messages, body: Body::Whole(bytes) }
    }

    /// Returns whether the entry must be decoded to deliver these messages.
    pub(super) fn needs_opening(entry: &StoredEntry, accepted: &Indexes, forms: Forms) -> bool {
        (forms.masked || forms.rewritten) && accepted.count(entry.messages) < entry.messages
    }

    /// Uses the stored entry, with an `ack_set` if needed.
    pub(super) fn stored(bytes: Bytes, messages: u32, accepted: Indexes) -> Self {
        match accepted.count(messages) < messages {
            true => Self { accepted, messages, body: Body::Stored(bytes) },
            false => Self::whole(bytes, messages, Indexes::All),
        }
    }

    /// Prepares the accepted messages of a decoded entry in the given forms.
    ///
    /// # Errors
    /// Fails if the batch cannot be encoded.
    pub(super) fn of(
        entry: &StoredEntry,
        opened: &Opened,
        accepted: Indexes,
        forms: Forms,
    ) -> Result<Self, DecodeError> {
        let messages = entry.messages;
        if !Self::needs_opening(entry, &accepted, forms) {
            return Ok(Self::stored(kept(&entry.bytes), messages, accepted));
        }
        let keep = accepted.flags(opened.len());
        let padding = u32::from(forms.padded && keep.last() == Some(&true));
        let mask = || opened.mask(&keep, padding as usize).map(|bytes| (bytes, messages + padding));
        let masked = forms.masked.then(mask).transpose()?;
        let rewritten = forms.rewritten.then(|| opened.keep(&keep)).transpose()?;
        Ok(Self { accepted, messages, body: Body::Reduced { masked, rewritten } })
    }

    /// Returns the size of all forms in bytes.
    pub(super) fn size(&self) -> usize {
        match &self.body {
            Body::Stored(bytes) | Body::Whole(bytes) => bytes.len(),
            Body::Reduced { masked, rewritten } => {
                masked.iter().map(|(bytes, _)| bytes).chain(rewritten).map(Bytes::len).sum()
            }
        }
    }

    /// Returns whether a consumer may receive the rewritten form.
    pub(super) fn is_rewritten(&self) -> bool {
        matches!(self.body, Body::Reduced { rewritten: Some(_), .. })
    }

    /// Returns the extent of the messages that are visible to consumers.
    pub(super) fn extent(&self) -> Extent {
        match self.body {
            Body::Whole(_) => Extent { masked: self.messages, rewritten: self.messages },
            _ => Extent::of(self.accepted.iter(self.messages)),
        }
    }

    /// Returns the form for one consumer, or `None` if the consumer connected later and needs a form that was
    /// not prepared.
    pub(super) fn render(&self, batches: PartialBatches) -> Option<Rendering> {
        let messages = self.accepted.count(self.messages);
        let shown = || Some(self.accepted.iter(self.messages).collect());
        let rendering = |bytes: &Bytes, counted, shown, messages, permits| {
            Some(Rendering { bytes: bytes.clone(), counted, shown, messages, permits })
        };
        match (&self.body, batches) {
            (Body::Whole(bytes), _) => rendering(bytes, Indexes::All, None, self.messages, self.messages),
            (Body::Stored(bytes), _) => rendering(bytes, Indexes::All, shown(), messages, messages),
            (Body::Reduced { masked, .. }, PartialBatches::Masked { counts_empty_slots }) => {
                let (bytes, slots) = masked.as_ref()?;
                let permits = if counts_empty_slots { *slots } else { messages };
                rendering(bytes, Indexes::All, shown(), messages, permits)
            }
            (Body::Reduced { rewritten, .. }, PartialBatches::Rewritten) => {
                rendering(rewritten.as_ref()?, self.accepted.clone(), None, messages, messages)
            }
        }
    }
}

/// One more than the batch index of an entry's last visible message, in each form. Zero if no message is
/// visible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    masked: u32,
    rewritten: u32,
}

impl Extent {
    /// Returns the extent of the messages with these indexes.
    pub(super) fn of(indexes: impl Iterator<Item = u32>) -> Self {
        indexes.fold(Self::default(), |extent, index| Self {
            masked: extent.masked.max(index.saturating_add(1)),
            rewritten: extent.rewritten + 1,
        })
    }

    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(super) fn seen_as(self, batches: PartialBatches) -> u32 {
        if batches == PartialBatches::Rewritten { self.rewritten } else { self.masked }
    }
}
