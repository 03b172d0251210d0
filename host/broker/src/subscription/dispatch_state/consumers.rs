//! Consumer lifecycle: connection, permits, delivery and redelivery.

use std::time::{Duration, SystemTime};

use weir_store::Position;

use super::entry::{OpenPart, PartState};
use super::{ConsumerClosed, DispatchState};
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::part::Part;
use crate::subscription::types::Delivery;

/// Some readers never acknowledge masked batches. Above these numbers of open parts and messages, a reader's
/// oldest parts are completed.
const MAX_READER_PARTS: usize = 1000;
const MAX_READER_MESSAGES: u64 = 1_000_000;

impl DispatchState {
    /// Adds a consumer and returns its id.
    pub(crate) fn add_consumer(&mut self, consumer: ConsumerState) -> u64 {
        if !self.is_shared() {
            self.record_recipient(&consumer.identity.name);
        }
        let id = self.next_consumer_id;
        self.next_consumer_id += 1;
        if let Some(keys) = &mut self.keys {
            keys.add_consumer(id, consumer.ranges.as_ref());
        }
        if let Err(at) = self.priority_levels.binary_search(&consumer.priority) {
            self.priority_levels.insert(at, consumer.priority);
        }
        self.consumers.insert(id, consumer);
        self.choose_active();
        self.retry_declined();
        id
    }

    /// Removes a consumer. Its unacknowledged parts become ready for redelivery.
    pub(crate) fn remove_consumer(&mut self, id: u64) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        let pending = std::mem::take(&mut consumer.pending);
        consumer.queue.clear();
        for part in pending {
            self.requeue(part, false);
        }
        if let Some(consumer) = self.consumers.remove(&id) {
            consumer.wake.notify_one();
            if self.consumers.values().all(|other| other.priority != consumer.priority) {
                self.priority_levels.retain(|level| *level != consumer.priority);
            }
        }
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
        for (part, _) in std::mem::take(&mut self.prepared) {
            self.set_state(part, PartState::Ready);
        }
    }

    /// Closes all consumers.
    pub(crate) fn remove_all_consumers(&mut self) {
        for id in self.consumers.keys().copied().collect::<Vec<_>>() {
            self.remove_consumer(id);
        }
    }

    pub(crate) fn flow(&mut self, consumer: u64, permits: u32) {
        if let Some(consumer) = self.consumers.get_mut(&consumer) {
            consumer.permits = consumer.permits.saturating_add(i64::from(permits));
            consumer.last_flow = Some(SystemTime::now());
            if !std::mem::replace(&mut consumer.has_granted_permits, true) {
                // The Go client drops active-consumer notifications that arrive with its SUBSCRIBE response,
                // so send it again.
                consumer.active.send_if_modified(|active| active.is_some());
            }
        }
    }

    /// Samples the dispatch rates. `elapsed` is the time since the previous sample.
    pub(crate) fn sample_rates(&mut self, elapsed: Duration) {
        self.outgoing.sample(elapsed);
        self.consumers.values_mut().for_each(|consumer| consumer.outgoing.sample(elapsed));
    }

    /// Dequeues a consumer's next delivery, if there is one.
    pub(crate) fn next_delivery(&mut self, id: u64) -> Result<Option<Delivery>, ConsumerClosed> {
        let consumer = self.consumers.get_mut(&id).ok_or(ConsumerClosed)?;
        let Some(delivery) = consumer.pop() else { return Ok(None) };
        let part = delivery.part;
        self.sent_up_to = self.sent_up_to.max(Some(part.position));
        let is_redelivery = delivery.redelivery_count > 0;
        self.outgoing.record_delivery(delivery.messages, delivery.entry.len(), is_redelivery);
        self.redelivered += u64::from(is_redelivery);
        let recipient = self.recipients.record_received(&consumer.identity.name, part.id());
        if let Some(open) = self.open.get_mut(&part) {
            open.state = PartState::Dispatched { consumer_id: id, queued: false };
            open.numbering.record_delivery(delivery.numbering.clone());
            if let Some(deferred) = &mut open.deferred {
                let in_order_at = recipient.filter(|recipient| !recipient.has_reached(part.id()));
                deferred.in_order_at = in_order_at.map(|recipient| recipient.number).or(deferred.in_order_at);
            }
            open.times_sent += 1;
        }
        if self.limits.is_non_persistent {
            self.finish(part);
        } else if consumer.never_acks_masked {
            self.finish_oldest_of_reader(part);
        }
        Ok(Some(delivery))
    }

    /// Limits the parts that a reader leaves unacknowledged. `newest` has just been sent to it.
    fn finish_oldest_of_reader(&mut self, newest: Part) {
        while self.open.len() > MAX_READER_PARTS || self.open_messages > MAX_READER_MESSAGES {
            let is_sent = |open: &OpenPart| matches!(open.state, PartState::Dispatched { queued: false, .. });
            let Some((&oldest, _)) = self.open.range(..newest).find(|(_, open)| is_sent(open)) else { break };
            self.finish(oldest);
        }
    }

    /// Schedules a consumer's parts for redelivery. Exclusive and Failover subscriptions always redeliver all
    /// of them, to preserve their order.
    pub(crate) fn redeliver(&mut self, consumer: u64, ids: Option<&[Position]>) {
        let parts: Vec<Part> = match (ids, self.consumers.get(&consumer)) {
            (_, None) => return,
            (Some(ids), Some(consumer)) if self.is_shared() => ids
                .iter()
                .filter_map(|id| self.find(*id))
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
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.epoch = consumer.epoch.max(Some(epoch));
        }
        self.redeliver(id, None);
    }

    pub(super) fn requeue(&mut self, part: Part, is_requested: bool) {
        let Some(open) = self.open.get_mut(&part) else { return };
        let PartState::Dispatched { queued, .. } = open.state else { return };
        if is_requested && !queued {
            open.redeliveries += 1;
        }
        self.set_state(part, PartState::Ready);
    }
}
