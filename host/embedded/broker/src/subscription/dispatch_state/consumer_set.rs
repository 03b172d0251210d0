//! The connected consumers of a subscription, and their selection: single active consumer, or round-robin by
//! priority level.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use weir_pipeline::{BatchForms, KeyHash, PartialBatches};

use crate::delivery_budget::{ConnectionBudget, Reservation};
use crate::limits::MAX_READ_ENTRIES;
use crate::rate_meter::OutgoingCounters;
use crate::subscription::consumer_state::{ConsumerState, KeptIndexes};
use crate::subscription::part::Part;
use crate::subscription::types::{Delivery, KeyRanges, SubscriptionType};

#[derive(Default)]
pub(crate) struct ConsumerSet {
    kind: Option<SubscriptionType>,
    partition: Option<u32>,
    by_id: BTreeMap<u64, ConsumerState>,
    /// The consumers' priority levels, ascending.
    priority_levels: Vec<i32>,
    last_id: u64,
    /// The active consumer of a Failover subscription.
    active: Option<u64>,
    last_served: u64,
    /// Counters for all consumers, including disconnected ones.
    pub outgoing: OutgoingCounters,
    pub redelivered_entries: u64,
}

impl ConsumerSet {
    /// Returns the subscription type, or `None` before the first consumer.
    pub(crate) fn kind(&self) -> Option<SubscriptionType> {
        self.kind
    }

    pub(super) fn set_kind(&mut self, kind: SubscriptionType, partition: Option<u32>) {
        (self.kind, self.partition) = (Some(kind), partition);
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&ConsumerState> {
        self.by_id.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut ConsumerState> {
        self.by_id.get_mut(&id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.by_id.keys().copied()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &ConsumerState> {
        self.by_id.values()
    }

    pub(super) fn names_except(&self, excluded: Option<u64>) -> impl Iterator<Item = &str> {
        self.by_id
            .iter()
            .filter(move |(id, _)| Some(**id) != excluded)
            .map(|(_, consumer)| consumer.identity.name.as_str())
    }

    pub(super) fn insert(&mut self, consumer: ConsumerState) -> u64 {
        if let Err(at) = self.priority_levels.binary_search(&consumer.priority) {
            self.priority_levels.insert(at, consumer.priority);
        }
        self.last_id += 1;
        self.by_id.insert(self.last_id, consumer);
        self.last_id
    }

    /// Removes a consumer and ends its stream of deliveries.
    pub(super) fn remove(&mut self, id: u64) {
        let Some(consumer) = self.by_id.remove(&id) else { return };
        consumer.wake.notify_one();
        if self.values().all(|other| other.priority != consumer.priority) {
            self.priority_levels.retain(|level| *level != consumer.priority);
        }
    }

    /// Returns whether several consumers receive entries concurrently and acknowledge them individually.
    pub(super) fn is_shared(&self) -> bool {
        self.kind.is_some_and(SubscriptionType::is_shared)
    }

    /// Returns the connections of the Exclusive consumer, or of those that own a part of `ranges`.
    pub(crate) fn rival_connections(&self, ranges: Option<&KeyRanges>) -> BTreeSet<u64> {
        let is_wanted = |owned| ranges.into_iter().flatten().any(|range| overlap(range, owned));
        let rivals = self.by_id.values().filter(|consumer| {
            self.kind == Some(SubscriptionType::Exclusive) || consumer.ranges.iter().flatten().any(is_wanted)
        });
        rivals.map(|consumer| consumer.origin.connection).collect()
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
        for consumer in self.by_id.values() {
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
    ///
    /// Returns the unacknowledged parts of a consumer that is no longer active.
    pub(super) fn choose_active(&mut self) -> Vec<Part> {
        if self.kind != Some(SubscriptionType::Failover) {
            self.active = None;
            return Vec::new();
        }
        let best = self.by_id.values().map(|consumer| consumer.priority).min();
        let equals = self.by_id.iter().filter(|(_, consumer)| Some(consumer.priority) == best);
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
        let replaced = std::mem::replace(&mut self.active, chosen).filter(|before| Some(*before) != chosen);
        for (id, consumer) in &self.by_id {
            let is_active = Some(Some(*id) == chosen);
            consumer.active.send_if_modified(|current| std::mem::replace(current, is_active) != is_active);
        }
        let replaced = replaced.and_then(|id| self.get(id));
        replaced.map_or_else(Vec::new, |consumer| consumer.pending.iter().copied().collect())
    }

    pub(crate) fn active_name(&self) -> Option<&str> {
        Some(&self.by_id.get(&self.active?)?.identity.name)
    }

    /// Returns the name of a consumer that has acknowledged cumulatively.
    pub(crate) fn cumulative_name(&self) -> Option<&str> {
        self.values().find(|it| it.acks_cumulatively).map(|it| it.identity.name.as_str())
    }

    pub(super) fn has_available(&self) -> bool {
        self.available().next().is_some()
    }

    /// Returns the consumers that can accept an entry: by priority level, and round-robin within a level.
    pub(super) fn available(&self) -> impl Iterator<Item = (u64, &ConsumerState)> {
        let (shared, active) = (self.is_shared(), self.active);
        let consumers = self.priority_levels.iter().flat_map(|level| {
            let after = self.by_id.range(self.last_served + 1..);
            after
                .chain(self.by_id.range(..=self.last_served))
                .filter(|(_, consumer)| consumer.priority == *level)
        });
        let consumers = consumers.filter(move |(id, consumer)| {
            active.is_none_or(|active_id| active_id == **id) && consumer.is_available(shared)
        });
        consumers.map(|(id, consumer)| (*id, consumer))
    }

    /// Returns the forms that the connected consumers need for a filtered batch.
    pub(super) fn forms_needed(&self, kept: KeptIndexes) -> BatchForms {
        let is_rewritten = |consumer: &ConsumerState| consumer.form(kept) == PartialBatches::Rewritten;
        let masked = !self.by_id.values().all(is_rewritten);
        let rewritten = !masked || self.by_id.values().any(is_rewritten);
        let trimmed = self.by_id.values().any(|consumer| consumer.is_reader);
        BatchForms { masked, rewritten, trimmed, ..BatchForms::default() }
    }

    /// Returns the key hash ranges to which a reader has limited its subscription.
    pub(crate) fn reader_key_ranges(&self) -> Option<KeyRanges> {
        self.by_id.values().next().filter(|_| !self.is_shared())?.ranges.clone()
    }

    /// Returns the distinct connection budgets of the available consumers, in dispatch order.
    pub(crate) fn available_budgets(&self) -> Vec<ConnectionBudget> {
        let mut seen = BTreeSet::new();
        let budgets = self.available().map(|(_, consumer)| &consumer.budget);
        budgets.filter(|budget| seen.insert(budget.id())).cloned().collect()
    }

    /// Returns the next available consumer whose connection budget can take over `reservation`.
    pub(super) fn select(&self, reservation: &mut Reservation) -> Option<u64> {
        self.available().find(|(_, consumer)| reservation.move_to(&consumer.budget)).map(|(id, _)| id)
    }

    /// Returns the maximum number of entries per replay. Under memory pressure it is limited to what
    /// consumers can accept, because the rest would be dropped again.
    pub(super) fn max_replay_entries(&self) -> u64 {
        let max = MAX_READ_ENTRIES as u64;
        let (mut total_capacity, mut unpressured_capacity, mut under_pressure) = (0_u64, 0_u64, false);
        for (_, consumer) in self.available() {
            total_capacity = total_capacity.saturating_add(consumer.entry_capacity());
            if consumer.budget.is_under_pressure() {
                under_pressure = true;
            } else {
                unpressured_capacity = unpressured_capacity.saturating_add(consumer.entry_capacity());
            }
        }
        match (under_pressure, unpressured_capacity) {
            (false, _) => max,
            (true, 0) => max.min(total_capacity).max(1),
            (true, others) => max.min(others),
        }
    }

    pub(crate) fn flow(&mut self, consumer: u64, permits: u32) {
        if let Some(consumer) = self.by_id.get_mut(&consumer) {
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
        self.by_id.values_mut().for_each(|consumer| consumer.outgoing.sample(elapsed));
    }

    /// Returns whether any consumer has permits, however slow its connection is, or has not sent its first
    /// flow command yet.
    pub(crate) fn has_demand(&self) -> bool {
        self.by_id.values().any(|consumer| consumer.permits > 0 || !consumer.has_granted_permits)
    }

    /// Queues a delivery with `unacked` unacknowledged messages for a consumer.
    pub(super) fn push(&mut self, id: u64, delivery: Delivery, unacked: u64) {
        if let Some(consumer) = self.by_id.get_mut(&id) {
            self.last_served = id;
            consumer.unacked += unacked;
            consumer.push(delivery);
        }
    }

    /// Dequeues and counts a consumer's next delivery, if there is one.
    pub(super) fn pop(&mut self, id: u64) -> Result<Option<(Delivery, &ConsumerState)>, ConsumerClosed> {
        let consumer = self.by_id.get_mut(&id).ok_or(ConsumerClosed)?;
        let Some(delivery) = consumer.pop() else { return Ok(None) };
        let is_redelivery = delivery.redelivery_count > 0;
        self.outgoing.record_delivery(delivery.messages, delivery.entry.len(), is_redelivery);
        self.redelivered_entries += u64::from(is_redelivery);
        Ok(Some((delivery, consumer)))
    }

    /// Counts the messages that a consumer has acknowledged since it had `unacked_before` unacknowledged
    /// ones.
    pub(super) fn count_acknowledged(&mut self, id: u64, unacked_before: u64) {
        if let Some(consumer) = self.by_id.get_mut(&id) {
            let acknowledged = unacked_before.saturating_sub(consumer.unacked);
            consumer.outgoing.acknowledged += acknowledged;
            self.outgoing.acknowledged += acknowledged;
        }
    }

    pub(super) fn unacked_messages(&self) -> u64 {
        self.values().map(|consumer| consumer.unacked).sum()
    }
}

fn overlap(one: &RangeInclusive<KeyHash>, other: &RangeInclusive<KeyHash>) -> bool {
    one.start() <= other.end() && other.start() <= one.end()
}

#[derive(Debug)]
pub(crate) struct ConsumerClosed;
