//! Consumer lifecycle: connection, permits, delivery and redelivery.

use weir_types::Position;

use super::DispatchState;
use super::consumer_set::ConsumerClosed;
use super::open_part::{OpenPart, PartState};
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::part::Part;
use crate::subscription::types::{Delivery, SubscriptionType};

/// Some readers never acknowledge masked batches. Above these numbers of open parts and messages, a reader's
/// oldest parts are completed.
const MAX_READER_PARTS: usize = 1000;
/// The number of messages for [`MAX_READER_PARTS`].
const MAX_READER_MESSAGES: u64 = 1_000_000;

impl DispatchState {
    pub(crate) fn add_consumer(&mut self, consumer: ConsumerState) -> u64 {
        if !self.consumers.is_shared() {
            let connected: Vec<&str> = self.consumers.names_except(None).collect();
            self.history.add_recipient(&consumer.identity.name, &connected, &mut self.version);
        }
        let id = self.consumers.insert(consumer);
        self.follow_consumer(id);
        if let (Some(keys), Some(consumer)) = (&mut self.keys, self.consumers.get(id)) {
            keys.add_consumer(id, consumer.ranges.as_ref());
        }
        self.choose_active();
        self.retry_declined();
        id
    }

    /// Removes a consumer. Its unacknowledged parts become ready for redelivery.
    pub(crate) fn remove_consumer(&mut self, id: u64) {
        self.record_leaving(id);
        let Some(consumer) = self.consumers.get_mut(id) else { return };
        let pending = std::mem::take(&mut consumer.pending);
        consumer.queue.clear();
        for part in pending {
            self.requeue(part, false);
        }
        self.consumers.remove(id);
        if let Some(keys) = &mut self.keys {
            keys.remove_consumer(id);
        }
        self.choose_active();
        if self.consumers.is_empty() {
            // The next consumer may take a long time to connect, so retain the verdicts but not the bytes.
            self.drop_prepared();
        }
    }

    /// Drops the bytes of all prepared parts. They are read again when a consumer is available.
    pub(crate) fn drop_prepared(&mut self) {
        while let Some((part, _)) = self.parts.pop_prepared() {
            self.set_state(part, PartState::Ready);
        }
    }

    pub(crate) fn remove_all_consumers(&mut self) {
        for id in self.consumers.ids().collect::<Vec<_>>() {
            self.remove_consumer(id);
        }
    }

    pub(crate) fn next_delivery(&mut self, id: u64) -> Result<Option<Delivery>, ConsumerClosed> {
        let Some((delivery, consumer)) = self.consumers.pop(id)? else { return Ok(None) };
        let part = delivery.part;
        self.history.record_sent(part.position);
        let recipient = self.history.record_received(&consumer.identity.name, part.id());
        if let Some(open) = self.parts.get_mut(part) {
            open.state = PartState::Dispatched { consumer_id: id, queued: false };
            open.numbering.record_delivery(delivery.numbering.clone());
            open.tag = delivery.tag;
            if let Some(deferred) = &mut open.deferred {
                let in_order_at = recipient.filter(|recipient| !recipient.has_reached(part.id()));
                deferred.in_order_at = in_order_at.map(|recipient| recipient.number).or(deferred.in_order_at);
            }
            open.times_sent += 1;
        }
        let never_acks_masked = consumer.never_acks_masked;
        self.record_form(id, &delivery);
        self.remember_sent(id, part);
        if self.limits.is_non_persistent {
            self.finish(part);
        } else if never_acks_masked {
            self.finish_oldest_of_reader(part);
        }
        Ok(Some(delivery))
    }

    /// Limits the parts that a reader leaves unacknowledged. `newest` has just been sent to it.
    fn finish_oldest_of_reader(&mut self, newest: Part) {
        while self.parts.len() > MAX_READER_PARTS || self.parts.messages() > MAX_READER_MESSAGES {
            let is_sent = |open: &OpenPart| matches!(open.state, PartState::Dispatched { queued: false, .. });
            let Some((oldest, _)) = self.parts.range(..newest).find(|(_, open)| is_sent(open)) else { break };
            self.finish(oldest);
        }
    }

    /// Schedules a consumer's parts for redelivery. Exclusive and Failover subscriptions always redeliver all
    /// of them, to preserve their order.
    pub(crate) fn redeliver(&mut self, consumer: u64, ids: Option<&[Position]>) {
        self.observe_redelivery(consumer, ids.unwrap_or_default());
        let parts: Vec<Part> = match (ids, self.consumers.get(consumer)) {
            (_, None) => return,
            (Some(ids), Some(consumer)) if self.consumers.is_shared() => ids
                .iter()
                .filter_map(|id| self.parts.find(*id))
                .filter(|part| consumer.pending.contains(part))
                .collect(),
            (_, Some(consumer)) => consumer.pending.iter().copied().collect(),
        };
        for part in parts {
            self.requeue(part, true);
        }
    }

    /// Schedules all of a consumer's parts for redelivery, and tags further deliveries with `epoch`.
    pub(crate) fn begin_epoch(&mut self, id: u64, epoch: u64) {
        if let Some(consumer) = self.consumers.get_mut(id) {
            consumer.epoch = consumer.epoch.max(Some(epoch));
        }
        self.redeliver(id, None);
    }

    fn requeue(&mut self, part: Part, is_requested: bool) {
        let Some(open) = self.parts.get_mut(part) else { return };
        let PartState::Dispatched { queued, .. } = open.state else { return };
        if is_requested && !queued {
            open.redeliveries += 1;
        }
        self.set_state(part, PartState::Ready);
    }

    /// Sets the subscription type and the topic's partition index. No consumer may be connected.
    pub(crate) fn set_subscription_type(&mut self, kind: SubscriptionType, partition: Option<u32>) {
        if self.consumers.kind() != Some(kind) {
            // A read in progress was made for a different subscription type.
            self.read.invalidate();
        }
        if kind.is_shared() && self.awaited_part().is_some() {
            // A shared subscription has no part with both accepted and waiting messages.
            self.reread_open_parts();
        }
        self.consumers.set_kind(kind, partition);
        if kind != SubscriptionType::KeyShared {
            self.keys = None;
        } else if self.keys.is_none() {
            // Keys are recorded only at read time, so the open parts must be read again.
            self.reread_open_parts();
            self.keys = Some(Box::default());
        }
    }

    /// Chooses the active consumer of a Failover subscription. The unacknowledged parts of the previous one
    /// go to it, in order.
    fn choose_active(&mut self) {
        for part in self.consumers.choose_active() {
            self.requeue(part, false);
        }
    }

    /// Removes the recipient of a consumer that its client has closed, unless another consumer of that name
    /// is already connected.
    pub(crate) fn remove_recipient(&mut self, consumer_id: u64, name: &str) {
        if self.consumers.names_except(Some(consumer_id)).all(|other| other != name) {
            self.history.remove_recipient(name, &mut self.version);
        }
    }
}
