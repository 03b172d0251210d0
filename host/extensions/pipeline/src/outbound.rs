//! Outbound entries: the bytes that consumers receive, which are the stored entry, a masked batch or a rewritten
//! batch.
//!
//! This is the one exit for the entries of a filtered subscription. Sockets take only a [`ConsumerEntry`], and only
//! [`OutboundEntry::render`] creates one.

use std::sync::Arc;

use bytes::Bytes;
use weir_types::position::detached;

use crate::decoder::{DecodeError, DecodedMessages, EntryDecoder};
use crate::indexes::Indexes;
use crate::resume::Fill;
use crate::selection::count;
use crate::task::EntryTask;

const TOO_LARGE_TO_FILL: &str = "the consumer has sought into this batch, which is too large to keep its indexes without \
                                 a mask; seek by time, or use a client that takes masked batches";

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
    /// Whether the masked batch ends with its last accepted message, unless it is padded. A reader can then tell by
    /// the batch size that it has reached the end of the entry.
    pub trimmed: bool,
    /// If set, the rewritten batch is [aligned](DecodedMessages::align), with this limit in bytes. Its rendering then says
    /// which messages it has, but not in which slots or how often.
    pub aligned: Option<u32>,
    /// The same for a [filled](DecodedMessages::fill) batch. If that is too large, only the masked one is prepared, and
    /// without that the messages are withheld.
    pub filled: Option<Fill>,
}

/// An entry that is ready to be sent.
#[derive(Clone, Debug)]
pub struct OutboundEntry {
    /// The messages that are accepted and unacknowledged.
    pub accepted: Indexes,
    /// The number of messages in the stored entry.
    messages: u32,
    /// Set if the verdicts apply only to the consumer with this id.
    pub only_for_consumer: Option<u64>,
    body: OutboundBody,
    /// The batch in the numbering of an [earlier delivery](EntryTask::sent_before), and that numbering.
    repeated: Option<Box<(Bytes, Indexes)>>,
    /// Whether its rewritten form is [aligned](BatchForms::aligned).
    pub is_aligned: bool,
    /// Whether the subscription's own transform has evaluated it.
    pub is_view: bool,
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

/// The consumer for which an entry is rendered.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    /// Its id, as in [`DeliveryTarget`](crate::DeliveryTarget).
    pub id: u64,
    /// The form in which it receives this batch.
    pub batches: PartialBatches,
    /// Whether it relies on the producer's indexes, even if an earlier delivery had others.
    pub needs_producers_indexes: bool,
}

/// The bytes of an entry, released to one consumer.
#[derive(Clone, Debug)]
pub struct ConsumerEntry(Bytes);

impl std::ops::Deref for ConsumerEntry {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.0
    }
}

/// The form of an outbound entry that one consumer receives.
pub struct RenderedEntry {
    /// The entry to send.
    pub bytes: ConsumerEntry,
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
    fn new<T>(task: &EntryTask<T>, accepted: Indexes, body: OutboundBody) -> Self {
        let only_for_consumer = task.target.consumer.as_ref().map(|(id, _)| *id);
        Self {
            accepted,
            messages: task.messages,
            only_for_consumer,
            body,
            repeated: None,
            is_aligned: false,
            is_view: false,
        }
    }

    /// Uses a task's stored `bytes`. Messages outside `accepted` are hidden by an `ack_set` if the entry
    /// `is_readable`, and otherwise reach the client as duplicates.
    pub(crate) fn unchanged<T>(
        task: &EntryTask<T>,
        bytes: Bytes,
        accepted: Indexes,
        is_readable: bool,
    ) -> Self {
        match (is_readable, accepted.count(task.messages) < task.messages) {
            (true, true) => Self::new(task, accepted, OutboundBody::Stored(bytes)),
            (true, false) => Self::new(task, Indexes::All, OutboundBody::Whole(bytes)),
            (false, _) => Self::new(task, accepted, OutboundBody::Whole(bytes)),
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
        let hidden_at_end = keep.iter().rev().take_while(|keep| !**keep).count();
        let padding = u32::from(forms.padded && hidden_at_end == 0);
        let removed = if forms.trimmed && !forms.padded { hidden_at_end } else { 0 };
        let mask = || {
            let bytes = decoded.mask(&keep, keep.len() + padding as usize - removed)?;
            Ok((bytes, (messages + padding).saturating_sub(count(removed))))
        };
        let masked = forms.masked.then(mask).transpose()?;
        let rewrite = || match &accepted {
            Indexes::Only(only) if task.unbatches && only.len() == 1 => decoded.unbatch(only[0] as usize),
            _ => match forms.aligned {
                Some(max_ordered_bytes) => decoded.align(&keep, max_ordered_bytes as usize),
                None => decoded.retain(&keep),
            },
        };
        let rewritten = match forms.filled {
            Some(fill) => decoded.fill(&keep, fill)?,
            None => forms.rewritten.then(rewrite).transpose()?,
        };
        if forms.filled.is_some() && rewritten.is_none() && masked.is_none() {
            return Err(DecodeError(TOO_LARGE_TO_FILL.to_owned()));
        }
        let outbound = Self::new(task, accepted, OutboundBody::Reduced { masked, rewritten });
        Ok(Self { is_aligned: forms.aligned.is_some(), ..outbound })
    }

    /// Adds the batch as it was [sent before](EntryTask::sent_before), unless a filter has accepted fewer messages
    /// this time or the batch cannot be built.
    ///
    /// Acknowledged messages keep their content, which the C++ client copies to its dead-letter topic, unless
    /// verdicts are per consumer and this consumer may not be meant to have it.
    pub(crate) fn repeat_numbering<T>(&mut self, decoder: &dyn EntryDecoder, task: &EntryTask<T>) {
        let Some(sent) = task.sent_before.as_ref().filter(|_| self.accepted == *task.action.indexes()) else {
            return;
        };
        let batch = match sent {
            Indexes::All => Ok(detached(&task.bytes)),
            Indexes::Only(_) => {
                decoder.decode(&task.bytes).and_then(|all| all.retain(&sent.flags(all.len())))
            }
        };
        let mask = |bytes: Bytes| {
            let batch = decoder.decode(&bytes)?;
            let indexes = (0..).take(batch.len()).filter_map(|slot| sent.stored_index(slot));
            batch.mask(&indexes.map(|index| self.accepted.contains(index)).collect::<Vec<_>>(), batch.len())
        };
        let batch = if self.only_for_consumer.is_some() { batch.and_then(mask) } else { batch };
        self.repeated = batch.ok().map(|bytes| Box::new((bytes, sent.clone())));
    }

    /// Returns the size of all forms in bytes.
    pub fn size(&self) -> usize {
        let body = match &self.body {
            OutboundBody::Stored(bytes) | OutboundBody::Whole(bytes) => bytes.len(),
            OutboundBody::Reduced { masked, rewritten } => {
                masked.iter().map(|(bytes, _)| bytes).chain(rewritten).map(Bytes::len).sum()
            }
        };
        body + self.repeated.as_ref().map_or(0, |repeated| repeated.0.len())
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

    /// Releases the entry to a consumer. Returns `None` if the verdicts are for another consumer, or if this one
    /// connected later and needs a form that was not prepared.
    pub fn render(&self, to: Recipient) -> Option<RenderedEntry> {
        if self.only_for_consumer.is_some_and(|id| id != to.id) {
            return None;
        }
        let messages = self.accepted.count(self.messages);
        let ack_set = || Some(self.accepted.iter(self.messages).collect());
        let rendering = |bytes: &Bytes, numbering, ack_set, messages, permits| {
            Some(RenderedEntry { bytes: ConsumerEntry(bytes.clone()), numbering, ack_set, messages, permits })
        };
        if let (Some((bytes, sent)), PartialBatches::Masked { counts_empty_slots }) =
            (self.repeated.as_deref(), to.batches)
            && (*sent == Indexes::All || !to.needs_producers_indexes)
        {
            let slots = (0..).zip(sent.iter(self.messages));
            let unacked = slots.filter_map(|(slot, index)| self.accepted.contains(index).then_some(slot));
            let permits = if counts_empty_slots { sent.count(self.messages) } else { messages };
            return rendering(bytes, sent.clone(), Some(unacked.collect()), messages, permits);
        }
        match (&self.body, to.batches) {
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
