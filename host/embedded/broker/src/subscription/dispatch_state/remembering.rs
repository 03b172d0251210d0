//! Remembering: tells the [`AckMemory`] what consumers are sent and what they acknowledge, so that a recovery can skip it.
//!
//! It starts with a durable subscription's first filter, and outlasts that. A recovery never returns a remembered message,
//! so an entry is left out if its client may acknowledge it unseen:
//!
//! | Entries | Reason |
//! | --- | --- |
//! | Before the end of a recovery, or stored before a crash | They can return with messages that were rejected. The client may drop that copy, or acknowledge it for an earlier one |
//! | Up to the one that the consumer has sought | Clients drop its first indexes, and Go also acknowledges all earlier entries |
//! | Those that the client could not read | It acknowledges them by itself |

use std::sync::Arc;

use weir_filter::recovery::{AckMemory, ConsumerAcks, ShownEntry};
use weir_pipeline::Indexes;
use weir_types::{MessagePosition, Position, TopicName};

use super::DispatchState;
use super::open_part::{OpenPart, PartState};
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::part::Part;

/// A subscription's access to the memory.
pub(super) struct Remembering {
    memory: Arc<AckMemory>,
    partition: TopicName,
    subscription: String,
    /// Carries the acknowledgements of aliases, which the memory would take for other copies of their batch. An alias is
    /// shown only once it is acknowledged: it does not survive a seek, so no consumer can hold it against a recovery.
    aliases: ConsumerAcks,
    /// The whole entries that the current request has acknowledged.
    acknowledged: Vec<Position>,
}

impl DispatchState {
    pub(crate) fn is_remembering(&self) -> bool {
        self.remembering.is_some()
    }

    /// Starts to remember, also for the entries that consumers already hold.
    pub(crate) fn start_remembering(
        &mut self,
        memory: &Arc<AckMemory>,
        partition: &TopicName,
        subscription: &str,
    ) {
        self.remembering = Some(Box::new(Remembering {
            memory: Arc::clone(memory),
            partition: partition.clone(),
            subscription: subscription.to_owned(),
            aliases: memory.consumer(partition, subscription),
            acknowledged: Vec::new(),
        }));
        for id in Vec::from_iter(self.consumers.ids()) {
            self.follow_consumer(id);
        }
        for (part, open) in self.parts.iter() {
            if let PartState::Dispatched { consumer_id, queued: false } = open.state {
                self.remember_sent(consumer_id, part);
            }
        }
    }

    /// Records that a recovery passes the entries before `end` again.
    pub(crate) fn record_recovery(&mut self, end: Position) {
        self.remembered_from = self.remembered_from.max(end);
    }

    pub(super) fn follow_consumer(&mut self, id: u64) {
        if let (Some(remembering), Some(consumer)) = (&self.remembering, self.consumers.get_mut(id)) {
            consumer.acks =
                Some(remembering.memory.consumer(&remembering.partition, &remembering.subscription));
        }
    }

    pub(super) fn remember_sent(&self, consumer_id: u64, part: Part) {
        if self.is_remembering()
            && part.alias.is_none()
            && let Some(consumer @ ConsumerState { acks: Some(acks), .. }) = self.consumers.get(consumer_id)
            && let Some(open) = self.parts.get(part)
        {
            acks.show(self.shown_entry(consumer, part, open));
        }
    }

    /// Records that a consumer's client has not passed the part with this id to the application.
    pub(crate) fn record_unseen(&mut self, consumer_id: u64, id: Position) {
        let Some(part) = self.parts.find(id) else { return };
        if let Some(open) = self.parts.get_mut(part) {
            open.is_unseen = true;
        }
        self.remember_sent(consumer_id, part);
    }

    /// Notes that a consumer completes a part. Call it while the part is open, and then [`flush_remembered`](Self::flush_remembered).
    pub(super) fn remember_part(&mut self, consumer_id: u64, part: Part) {
        if part.alias.is_some() {
            self.remember_messages(consumer_id, part, &[]);
        } else if let Some(remembering) = &mut self.remembering {
            remembering.acknowledged.push(part.position);
        }
    }

    /// Remembers that a consumer acknowledges the messages of an open part that are not in `unacked`, which must be ascending.
    pub(super) fn remember_messages(&self, consumer_id: u64, part: Part, unacked: &[u32]) {
        let Some(Remembering { aliases, .. }) = self.remembering.as_deref() else { return };
        let Some(consumer @ ConsumerState { acks: Some(acks), .. }) = self.consumers.get(consumer_id) else {
            return;
        };
        let is_acknowledged = |index: u32| unacked.binary_search(&index).is_err();
        if part.alias.is_none() {
            acks.acknowledge_messages(part.position, is_acknowledged);
        } else if let Some(open) = self.parts.get(part)
            && open.state == (PartState::Dispatched { consumer_id, queued: false })
        {
            let mut entry = self.shown_entry(consumer, part, open);
            let shown = entry.shown.map_or(Indexes::All, Indexes::Only);
            entry.shown = Some(shown.iter(open.messages).filter(|index| is_acknowledged(*index)).collect());
            aliases.show(entry);
            aliases.acknowledge_entries([part.position]);
        }
    }

    /// Passes the whole entries of one request to the memory, under one lock.
    pub(super) fn flush_remembered(&mut self, consumer_id: u64) {
        /// Capacity that is kept for the next request. A cumulative acknowledgement can complete far more entries.
        const KEPT_CAPACITY: usize = 256;
        if let Some(Remembering { acknowledged, .. }) = self.remembering.as_deref_mut()
            && !acknowledged.is_empty()
            && let Some(ConsumerState { acks: Some(acks), .. }) = self.consumers.get(consumer_id)
        {
            acks.acknowledge_entries(acknowledged.drain(..));
            acknowledged.shrink_to(KEPT_CAPACITY);
        }
    }

    /// Remembers that an operator has dropped a quarantined message of an entry with this many messages.
    pub(super) fn remember_dropped(
        &self,
        MessagePosition { position, index }: MessagePosition,
        messages: u32,
    ) {
        if let Some(Remembering { memory, partition, subscription, .. }) = self.remembering.as_deref() {
            memory.add_dropped(partition, subscription, position, (messages > 1).then_some(index));
        }
    }

    /// Returns a part with the messages that are certain to reach this consumer's application.
    fn shown_entry(&self, consumer: &ConsumerState, part: Part, open: &OpenPart) -> ShownEntry<'static> {
        let position = part.position;
        let may_be_unseen =
            open.is_unseen || position < self.remembered_from || Some(position) <= consumer.sought;
        let shown = match &open.unacked {
            _ if may_be_unseen => Some(Arc::default()),
            Indexes::All => None,
            Indexes::Only(indexes) => Some(Arc::clone(indexes)),
        };
        let is_view = position < self.view_end;
        ShownEntry { position, messages: open.messages, shown, offered: None, is_view, recovery: None }
    }
}
