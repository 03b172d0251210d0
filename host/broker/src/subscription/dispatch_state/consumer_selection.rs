//! Consumer selection: single active consumer, round-robin, or by key.

use std::collections::{BTreeMap, BTreeSet};

use weir_pipeline::{BatchForms, KeyHash, PartialBatches, RenderedEntry};
use weir_store::Position;

use super::DispatchState;
use super::chunks::ChunkAffinity;
use super::entry::{PartState, PreparedPart};
use crate::delivery_budget::{ConnectionBudget, Reservation};
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::part::Part;
use crate::subscription::types::{Delivery, KeyRanges, SubscriptionType};

impl DispatchState {
    /// Returns whether several consumers receive entries concurrently and acknowledge them individually.
    pub(super) fn is_shared(&self) -> bool {
        self.kind.is_some_and(SubscriptionType::is_shared)
    }

    /// Sets the subscription type and the topic's partition index. No consumer may be connected.
    pub(crate) fn set_subscription_type(&mut self, kind: SubscriptionType, partition: Option<u32>) {
        if self.kind != Some(kind) {
            // A read in progress was made for a different subscription type.
            self.epoch += 1;
        }
        self.kind = Some(kind);
        self.partition = partition;
        if kind != SubscriptionType::KeyShared {
            self.keys = None;
        } else if self.keys.is_none() {
            // Keys are recorded only at read time, so the open parts must be read again.
            self.reread_open_parts();
            self.keys = Some(Box::default());
        }
    }

    /// Returns whether entries are routed by key.
    pub(crate) fn is_key_shared(&self) -> bool {
        self.keys.is_some()
    }

    /// Records the keys of the entries in the latest read.
    pub(crate) fn record_keys(&mut self, read: BTreeMap<Position, KeyHash>) {
        if let Some(keys) = &mut self.keys {
            keys.record_keys(read);
        }
    }

    /// Validates a new consumer's key hash ranges against those of the connected consumers.
    ///
    /// # Errors
    /// Returns a description of the conflict.
    pub(crate) fn check_ranges(&self, ranges: Option<&KeyRanges>) -> Result<(), String> {
        if ranges.is_some_and(Vec::is_empty) {
            return Err("Ranges for KeyShared policy must not be empty.".to_owned());
        }
        if let Some(mut ranges) = ranges.cloned() {
            ranges.sort_unstable_by_key(|range| *range.start());
            if let Some(pair) = ranges.windows(2).find(|pair| overlap(&pair[0], &pair[1])) {
                let (start, end) = (pair[1].start(), pair[1].end());
                return Err(format!("Range conflict: the consumer's own ranges overlap at {start}-{end}"));
            }
        }
        for consumer in self.consumers.values() {
            match (ranges, &consumer.ranges) {
                (None, None) => {}
                (Some(ranges), Some(others)) => {
                    let overlaps = |range: &&_| others.iter().any(|other| overlap(range, other));
                    if let Some(range) = ranges.iter().find(overlaps) {
                        let (start, end, name) = (range.start(), range.end(), &consumer.identity.name);
                        return Err(format!(
                            "Range conflict with consumer {name}: it owns keys in {start}-{end}"
                        ));
                    }
                }
                _ => {
                    return Err(
                        "consumers with and without key hash ranges cannot share a subscription".to_owned()
                    );
                }
            }
        }
        Ok(())
    }

    /// Chooses the active consumer of a Failover subscription, and notifies the consumers whose status
    /// changes. The lowest priority level wins. Among equals, the current consumer stays active, except that
    /// partitions are spread over them by name, as in Pulsar.
    pub(super) fn choose_active(&mut self) {
        if self.kind != Some(SubscriptionType::Failover) {
            self.active = None;
            return;
        }
        let best = self.consumers.values().map(|consumer| consumer.priority).min();
        let equals = self.consumers.iter().filter(|(_, consumer)| Some(consumer.priority) == best);
        let mut equals: Vec<(&str, u64)> =
            equals.map(|(id, consumer)| (consumer.identity.name.as_str(), *id)).collect();
        let chosen = match self.partition {
            Some(partition) if !equals.is_empty() => {
                equals.sort_unstable();
                equals.get(partition as usize % equals.len())
            }
            _ => equals.iter().find(|(_, id)| Some(*id) == self.active).or(equals.first()),
        };
        let chosen = chosen.map(|(_, id)| *id);
        if let Some(before) = self.active.filter(|before| Some(*before) != chosen) {
            // Its unacknowledged parts go to the new active consumer, in order.
            let pending: Vec<Part> = self
                .consumers
                .get(&before)
                .into_iter()
                .flat_map(|consumer| consumer.pending.iter().copied())
                .collect();
            pending.into_iter().for_each(|part| self.requeue(part, false));
        }
        self.active = chosen;
        for (id, consumer) in &self.consumers {
            let is_active = Some(Some(*id) == chosen);
            consumer.active.send_if_modified(|current| std::mem::replace(current, is_active) != is_active);
        }
    }

    /// Returns the name of the active consumer of a Failover subscription.
    pub(crate) fn active_name(&self) -> Option<&str> {
        Some(&self.consumers.get(&self.active?)?.identity.name)
    }

    pub(super) fn has_available_consumer(&self) -> bool {
        self.available_consumers().next().is_some()
    }

    /// Returns the consumers that can accept an entry: by priority level, and round-robin within a level.
    pub(super) fn available_consumers(&self) -> impl Iterator<Item = (u64, &ConsumerState)> {
        let (shared, active) = (self.is_shared(), self.active);
        let consumers = self.priority_levels.iter().flat_map(|level| {
            let after = self.consumers.range(self.last_served + 1..);
            after
                .chain(self.consumers.range(..=self.last_served))
                .filter(|(_, consumer)| consumer.priority == *level)
        });
        let consumers = consumers.filter(move |(id, consumer)| {
            active.is_none_or(|active_id| active_id == **id) && consumer.is_available(shared)
        });
        consumers.map(|(id, consumer)| (*id, consumer))
    }

    /// Returns the forms that the connected consumers need for a filtered batch.
    pub(super) fn forms_needed(&self) -> BatchForms {
        let is_rewritten = |consumer: &ConsumerState| consumer.batches == PartialBatches::Rewritten;
        let masked = !self.consumers.values().all(is_rewritten);
        BatchForms { masked, rewritten: !masked || self.consumers.values().any(is_rewritten), padded: false }
    }

    /// Returns the key hash ranges to which a reader has limited its subscription.
    pub(crate) fn reader_key_ranges(&self) -> Option<KeyRanges> {
        self.consumers.values().next().filter(|_| !self.is_shared())?.ranges.clone()
    }

    /// Returns the distinct connection budgets of the available consumers, in dispatch order.
    pub(crate) fn available_budgets(&self) -> Vec<ConnectionBudget> {
        let mut seen = BTreeSet::new();
        let budgets = self.available_consumers().map(|(_, consumer)| &consumer.budget);
        budgets.filter(|budget| seen.insert(budget.id())).cloned().collect()
    }

    /// Returns the next available consumer whose connection budget can take over `reservation`.
    fn select_consumer(&self, reservation: &mut Reservation) -> Option<u64> {
        self.available_consumers()
            .find(|(_, consumer)| reservation.move_to(&consumer.budget))
            .map(|(id, _)| id)
    }

    /// Dispatches the prepared parts. Returns whether a consumer is limited only by its connection budget.
    pub(super) fn dispatch_prepared(&mut self) -> bool {
        if self.keys.is_some() {
            return self.dispatch_by_key();
        }
        let mut skipped = Vec::new();
        self.reassign_prepared();
        while let Some((part, mut prepared)) = self.prepared.pop_first() {
            // Earlier parts go first, which preserves the order for a single active consumer.
            let has_earlier_ready = self.first_ready().is_some_and(|ready| ready < part);
            let affinity = self.affinity(part);
            let candidate = match affinity {
                _ if has_earlier_ready => None,
                ChunkAffinity::Any => match prepared.only_for_consumer {
                    None => self.select_consumer(&mut prepared.reservation),
                    Some(id) => {
                        self.available_consumers().find(|(candidate, _)| *candidate == id).map(|(id, _)| id)
                    }
                },
                ChunkAffinity::Consumer(id) => {
                    self.available_consumers().find(|(candidate, _)| *candidate == id).map(|(id, _)| id)
                }
                ChunkAffinity::Blocked => None,
            };
            let candidate = candidate.filter(|id| prepared.reservation.move_to(&self.consumers[id].budget));
            match candidate {
                Some(id) => self.dispatch_to(id, part, prepared),
                // Later parts may overtake this one.
                None if !has_earlier_ready && affinity != ChunkAffinity::Any => {
                    skipped.push((part, prepared));
                }
                None => {
                    self.prepared.insert(part, prepared);
                    break;
                }
            }
        }
        self.prepared.extend(skipped);
        false
    }

    /// Dispatches the first part of each key to its owner, and records which parts must be read for each
    /// consumer.
    fn dispatch_by_key(&mut self) -> bool {
        self.replay_requests.clear();
        let mut lacks_budget = false;
        let available: Vec<u64> = self.available_consumers().map(|(id, _)| id).collect();
        if let Some(keys) = &self.keys
            && !available.is_empty()
        {
            self.replay_requests.extend(keys.unknown().intersection(&self.ready));
        }
        for id in available {
            while let Some(part) = self.keys.as_ref().and_then(|keys| keys.next_for(id)) {
                let Some(consumer) = self.consumers.get(&id).filter(|consumer| consumer.is_available(true))
                else {
                    break;
                };
                let Some(mut prepared) = self.prepared.remove(&part) else {
                    if !consumer.budget.has_capacity() {
                        lacks_budget = true;
                    } else if let Some(keys) = &self.keys {
                        let capacity = usize::try_from(consumer.entry_capacity()).unwrap_or(usize::MAX);
                        let unread = keys.waiting_for(id).filter(|part| self.ready.contains(part));
                        self.replay_requests.extend(unread.take(capacity));
                    }
                    break;
                };
                if prepared.only_for_consumer.is_some_and(|other| other != id) {
                    self.set_state(part, PartState::Ready);
                    continue;
                }
                if !prepared.reservation.move_to(&consumer.budget) {
                    self.prepared.insert(part, prepared);
                    lacks_budget = true;
                    break;
                }
                self.dispatch_to(id, part, prepared);
            }
        }
        lacks_budget
    }

    fn dispatch_to(&mut self, id: u64, part: Part, prepared: PreparedPart) {
        let PreparedPart { outbound: parcel, reservation: held, .. } = prepared;
        let is_shared = self.is_shared();
        let (Some(open), Some(consumer)) = (self.open.get_mut(&part), self.consumers.get_mut(&id)) else {
            return;
        };
        let Some(RenderedEntry { bytes, numbering: counted, ack_set: shown, messages, permits }) =
            parcel.render(consumer.batches)
        else {
            return self.set_state(part, PartState::Ready);
        };
        self.last_served = id;
        open.state = PartState::Dispatched { consumer_id: id, queued: true };
        consumer.unacked += open.unacked_count();
        consumer.push(Delivery {
            position: part.id(),
            redelivery_count: open.redeliveries,
            consumer_epoch: consumer.epoch.filter(|_| !is_shared),
            entry: bytes,
            messages,
            ack_set: shown,
            reservation: held,
            part,
            numbering: counted,
            permits,
        });
        if let Some(keys) = &mut self.keys {
            keys.send(part, id);
        }
    }

    /// Returns the parts to replay now.
    pub(super) fn parts_to_replay(&self) -> &BTreeSet<Part> {
        if self.keys.is_some() { &self.replay_requests } else { &self.ready }
    }
}

fn overlap(one: &std::ops::RangeInclusive<KeyHash>, other: &std::ops::RangeInclusive<KeyHash>) -> bool {
    one.start() <= other.end() && other.start() <= one.end()
}
