//! Consumer selection: single active consumer, round-robin, or by key.

use std::collections::{BTreeMap, BTreeSet};

use weir_store::Position;

use super::super::parcel::{Forms, PartialBatches, Rendering};
use super::super::seat::Seat;
use super::super::{Delivery, SubscriptionType};
use super::pieces::Turn;
use super::{KeyHash, KeyRanges, Part, Place, Prepared, Window};
use crate::budget::{Held, Share};

impl Window {
    /// Returns whether several consumers receive entries concurrently and acknowledge them individually.
    pub(super) fn is_shared(&self) -> bool {
        self.kind.is_some_and(SubscriptionType::is_shared)
    }

    /// Sets the subscription type and the topic's partition index. No consumer may be connected.
    pub(crate) fn share_as(&mut self, kind: SubscriptionType, partition: Option<u32>) {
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
            self.read_anew();
            self.keys = Some(Box::default());
        }
    }

    /// Returns whether entries are routed by key.
    pub(crate) fn shares_by_key(&self) -> bool {
        self.keys.is_some()
    }

    /// Records the keys of the entries in the latest read.
    pub(crate) fn note_keys(&mut self, read: BTreeMap<Position, KeyHash>) {
        if let Some(keys) = &mut self.keys {
            keys.note(read);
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
            if let Some(two) = ranges.windows(2).find(|two| overlap(&two[0], &two[1])) {
                let (start, end) = (two[1].start(), two[1].end());
                return Err(format!("Range conflict: the consumer's own ranges overlap at {start}-{end}"));
            }
        }
        for seat in self.seats.values() {
            match (ranges, &seat.ranges) {
                (None, None) => {}
                (Some(ranges), Some(others)) => {
                    let both = |range: &&_| others.iter().any(|other| overlap(range, other));
                    if let Some(range) = ranges.iter().find(both) {
                        let (start, end, name) = (range.start(), range.end(), &seat.who.name);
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
        let best = self.seats.values().map(|seat| seat.priority).min();
        let equals = self.seats.iter().filter(|(_, seat)| Some(seat.priority) == best);
        let mut equals: Vec<(&str, u64)> = equals.map(|(id, seat)| (seat.who.name.as_str(), *id)).collect();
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
            let out: Vec<Part> =
                self.seats.get(&before).into_iter().flat_map(|seat| seat.out.iter().copied()).collect();
            out.into_iter().for_each(|part| self.take_back(part, false));
        }
        self.active = chosen;
        for (id, seat) in &self.seats {
            let is_active = Some(Some(*id) == chosen);
            seat.active.send_if_modified(|told| std::mem::replace(told, is_active) != is_active);
        }
    }

    /// Returns the name of the active consumer of a Failover subscription.
    pub(crate) fn active_name(&self) -> Option<&str> {
        Some(&self.seats.get(&self.active?)?.who.name)
    }

    pub(super) fn someone_can_take(&self) -> bool {
        self.takers().next().is_some()
    }

    /// Returns the consumers that can accept an entry: by priority level, and round-robin within a level.
    pub(super) fn takers(&self) -> impl Iterator<Item = (u64, &Seat)> {
        let (shared, active) = (self.is_shared(), self.active);
        let seats = self.levels.iter().flat_map(|level| {
            let after = self.seats.range(self.last_served + 1..);
            after.chain(self.seats.range(..=self.last_served)).filter(|(_, seat)| seat.priority == *level)
        });
        let seats =
            seats.filter(move |(id, seat)| active.is_none_or(|it| it == **id) && seat.can_take(shared));
        seats.map(|(id, seat)| (*id, seat))
    }

    /// Returns the forms that the connected consumers need for a filtered batch.
    pub(super) fn forms_needed(&self) -> Forms {
        let is_rewritten = |seat: &Seat| seat.batches == PartialBatches::Rewritten;
        let masked = !self.seats.values().all(is_rewritten);
        Forms { masked, rewritten: !masked || self.seats.values().any(is_rewritten), padded: false }
    }

    /// Returns the key hash ranges to which a reader has limited its subscription.
    pub(crate) fn only_keys(&self) -> Option<KeyRanges> {
        self.seats.values().next().filter(|_| !self.is_shared())?.ranges.clone()
    }

    /// Returns the distinct connection budgets of the available consumers, in dispatch order.
    pub(crate) fn takers_shares(&self) -> Vec<Share> {
        let mut seen = BTreeSet::new();
        let shares = self.takers().map(|(_, seat)| &seat.share);
        shares.filter(|share| seen.insert(share.id())).cloned().collect()
    }

    /// Returns the next available consumer whose connection budget can take over `reservation`.
    fn taker(&self, held: &mut Held) -> Option<u64> {
        self.takers().find(|(_, seat)| held.move_to(&seat.share)).map(|(id, _)| id)
    }

    /// Dispatches the prepared parts. Returns whether a consumer is limited only by its connection budget.
    pub(super) fn hand_out(&mut self) -> bool {
        if self.keys.is_some() {
            return self.hand_out_by_key();
        }
        let mut kept = Vec::new();
        self.offer_anew();
        while let Some((part, mut prepared)) = self.prepared.pop_first() {
            // Earlier parts go first, which preserves the order for a single active consumer.
            let after_another = self.first_ready().is_some_and(|ready| ready < part);
            let turn = self.turn(part);
            let taker = match turn {
                _ if after_another => None,
                Turn::Anybody => match prepared.only_for {
                    None => self.taker(&mut prepared.held),
                    Some(id) => self.takers().find(|(taker, _)| *taker == id).map(|(id, _)| id),
                },
                Turn::Of(id) => self.takers().find(|(taker, _)| *taker == id).map(|(id, _)| id),
                Turn::Later => None,
            };
            let taker = taker.filter(|id| prepared.held.move_to(&self.seats[id].share));
            match taker {
                Some(id) => self.hand_to(id, part, prepared),
                // Later parts may overtake this one.
                None if !after_another && turn != Turn::Anybody => kept.push((part, prepared)),
                None => {
                    self.prepared.insert(part, prepared);
                    break;
                }
            }
        }
        self.prepared.extend(kept);
        false
    }

    /// Dispatches the first part of each key to its owner, and records which parts must be read for each
    /// consumer.
    fn hand_out_by_key(&mut self) -> bool {
        self.wanted.clear();
        let mut lacks_room = false;
        let takers: Vec<u64> = self.takers().map(|(id, _)| id).collect();
        if let Some(keys) = &self.keys
            && !takers.is_empty()
        {
            self.wanted.extend(keys.unknown().intersection(&self.ready));
        }
        for id in takers {
            while let Some(part) = self.keys.as_ref().and_then(|keys| keys.next_for(id)) {
                let Some(seat) = self.seats.get(&id).filter(|seat| seat.can_take(true)) else { break };
                let Some(mut prepared) = self.prepared.remove(&part) else {
                    if !seat.share.has_room() {
                        lacks_room = true;
                    } else if let Some(keys) = &self.keys {
                        let most = usize::try_from(seat.entries_wanted()).unwrap_or(usize::MAX);
                        let unread = keys.waiting_for(id).filter(|part| self.ready.contains(part));
                        self.wanted.extend(unread.take(most));
                    }
                    break;
                };
                if prepared.only_for.is_some_and(|other| other != id) {
                    self.put(part, Place::Ready);
                    continue;
                }
                if !prepared.held.move_to(&seat.share) {
                    self.prepared.insert(part, prepared);
                    lacks_room = true;
                    break;
                }
                self.hand_to(id, part, prepared);
            }
        }
        lacks_room
    }

    fn hand_to(&mut self, id: u64, part: Part, prepared: Prepared) {
        let Prepared { parcel, held, .. } = prepared;
        let is_shared = self.is_shared();
        let (Some(open), Some(seat)) = (self.open.get_mut(&part), self.seats.get_mut(&id)) else {
            return;
        };
        let Some(Rendering { bytes, counted, shown, messages, permits }) = parcel.render(seat.batches) else {
            return self.put(part, Place::Ready);
        };
        self.last_served = id;
        open.place = Place::Out { seat: id, queued: true };
        seat.unacked += open.left();
        seat.push(Delivery {
            position: part.id(),
            redelivery_count: open.redeliveries,
            consumer_epoch: seat.epoch.filter(|_| !is_shared),
            entry: bytes,
            messages,
            left: shown,
            held,
            part,
            counted,
            permits,
        });
        if let Some(keys) = &mut self.keys {
            keys.send(part, id);
        }
    }

    /// Returns the parts to replay now.
    pub(super) fn to_read(&self) -> &BTreeSet<Part> {
        if self.keys.is_some() { &self.wanted } else { &self.ready }
    }
}

fn overlap(one: &std::ops::RangeInclusive<KeyHash>, other: &std::ops::RangeInclusive<KeyHash>) -> bool {
    one.start() <= other.end() && other.start() <= one.end()
}
