//! Which consumer gets what: one of them everything, each in its turn, or by key.

use std::collections::{BTreeMap, BTreeSet};

use weir_store::Position;

use super::super::seat::Seat;
use super::super::{Delivery, SubscriptionType};
use super::pieces::Turn;
use super::{KeyHash, KeyRanges, Place, Prepared, Sent, Window};
use crate::budget::{Held, Share};

impl Window {
    /// Whether consumers get entries side by side, and each answers for its own.
    pub(super) fn is_shared(&self) -> bool {
        self.kind.is_some_and(SubscriptionType::is_shared)
    }

    /// Shares what there is in this way from now on; there are no consumers. `partition`: of which partition of its
    /// topic the subscription is.
    pub(crate) fn share_as(&mut self, kind: SubscriptionType, partition: Option<u32>) {
        if self.kind != Some(kind) {
            // What is on its way was read for others.
            self.epoch += 1;
        }
        self.kind = Some(kind);
        self.partition = partition;
        if kind != SubscriptionType::KeyShared {
            self.keys = None;
        } else if self.keys.is_none() {
            // Keys are known of what is read from now on: so what is open is read anew.
            self.read_anew();
            self.keys = Some(Box::default());
        }
    }

    /// Whether the keys of new entries are wanted.
    pub(crate) fn shares_by_key(&self) -> bool {
        self.keys.is_some()
    }

    /// Takes the keys of entries that were read.
    pub(crate) fn note_keys(&mut self, read: BTreeMap<Position, KeyHash>) {
        if let Some(keys) = &mut self.keys {
            keys.note(read);
        }
    }

    /// Checks the ranges that another consumer names against those of the others.
    ///
    /// # Errors
    /// With what is wrong with them.
    pub(crate) fn check_ranges(&self, ranges: Option<&KeyRanges>) -> Result<(), String> {
        if ranges.is_some_and(Vec::is_empty) {
            return Err("Ranges for KeyShared policy must not be empty.".to_owned());
        }
        if let Some(mut ranges) = ranges.cloned() {
            ranges.sort_unstable_by_key(|range| *range.start());
            if let Some(two) = ranges.windows(2).find(|two| overlap(&two[0], &two[1])) {
                let (start, end) = (two[1].start(), two[1].end());
                return Err(format!("Range conflict: the consumer names keys of {start}-{end} twice"));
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
                            "Range conflict with consumer {name}: it has keys of {start}-{end}"
                        ));
                    }
                }
                _ => return Err("some consumers name the ranges of their keys, and others do not".to_owned()),
            }
        }
        Ok(())
    }

    /// Chooses who gets everything on a failover subscription, and tells those for whom that is news. The best is who
    /// has the lowest priority level. Among equals it stays who it is; partitions are spread over them, by their names,
    /// as Pulsar does.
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
            // What it has not acknowledged goes to the next, in order.
            let out: Vec<Position> =
                self.seats.get(&before).into_iter().flat_map(|seat| seat.out.iter().copied()).collect();
            out.into_iter().for_each(|position| self.take_back(position, false));
        }
        self.active = chosen;
        for (id, seat) in &self.seats {
            let is_active = Some(Some(*id) == chosen);
            seat.active.send_if_modified(|told| std::mem::replace(told, is_active) != is_active);
        }
    }

    /// The name of who gets everything, on a failover subscription.
    pub(crate) fn active_name(&self) -> Option<&str> {
        Some(&self.seats.get(&self.active?)?.who.name)
    }

    pub(super) fn someone_can_take(&self) -> bool {
        self.takers().next().is_some()
    }

    /// Consumers that can take something, from the one whose turn it is.
    pub(super) fn takers(&self) -> impl Iterator<Item = (u64, &Seat)> {
        let (shared, active) = (self.is_shared(), self.active);
        let after = self.seats.range(self.last_served + 1..);
        let seats = after.chain(self.seats.range(..=self.last_served));
        let seats =
            seats.filter(move |(id, seat)| active.is_none_or(|it| it == **id) && seat.can_take(shared));
        seats.map(|(id, seat)| (*id, seat))
    }

    /// The shares of those that can take something, each once, in their turn.
    pub(crate) fn takers_shares(&self) -> Vec<Share> {
        let mut seen = BTreeSet::new();
        let shares = self.takers().map(|(_, seat)| &seat.share);
        shares.filter(|share| seen.insert(share.id())).cloned().collect()
    }

    /// The next consumer that can take it and has room for it in its share.
    fn taker(&self, held: &mut Held) -> Option<u64> {
        self.takers().find(|(_, seat)| held.move_to(&seat.share)).map(|(id, _)| id)
    }

    /// Hands out what is prepared. Gives back whether somebody could take more if its connection had room.
    pub(super) fn hand_out(&mut self) -> bool {
        if self.keys.is_some() {
            return self.hand_out_by_key();
        }
        let mut kept = Vec::new();
        self.offer_anew();
        while let Some((position, mut prepared)) = self.prepared.pop_first() {
            // What was read before goes first: where one consumer gets it all, that is the order.
            let after_another = self.first_ready().is_some_and(|ready| ready < position);
            let turn = self.turn(position);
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
                Some(id) => self.hand_to(id, position, prepared),
                // Others go past it.
                None if !after_another && turn != Turn::Anybody => kept.push((position, prepared)),
                None => {
                    self.prepared.insert(position, prepared);
                    break;
                }
            }
        }
        self.prepared.extend(kept);
        false
    }

    /// To each consumer what is first of its keys, and notes what is to be read for it.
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
            while let Some(position) = self.keys.as_ref().and_then(|keys| keys.next_for(id)) {
                let Some(seat) = self.seats.get(&id).filter(|seat| seat.can_take(true)) else { break };
                let Some(mut prepared) = self.prepared.remove(&position) else {
                    if !seat.share.has_room() {
                        lacks_room = true;
                    } else if let Some(keys) = &self.keys {
                        let most = usize::try_from(seat.entries_wanted()).unwrap_or(usize::MAX);
                        let unread = keys.waiting_for(id).filter(|position| self.ready.contains(position));
                        self.wanted.extend(unread.take(most));
                    }
                    break;
                };
                if prepared.only_for.is_some_and(|other| other != id) {
                    self.put(position, Place::Ready);
                    continue;
                }
                if !prepared.held.move_to(&seat.share) {
                    self.prepared.insert(position, prepared);
                    lacks_room = true;
                    break;
                }
                self.hand_to(id, position, prepared);
            }
        }
        lacks_room
    }

    fn hand_to(&mut self, id: u64, position: Position, prepared: Prepared) {
        let Prepared { parcel, held, .. } = prepared;
        self.last_served = id;
        let is_shared = self.is_shared();
        let (Some(open), Some(seat)) = (self.open.get_mut(&position), self.seats.get_mut(&id)) else {
            return;
        };
        open.place = Place::Out { seat: id, queued: true };
        let left = parcel.left();
        let is_as_before =
            open.numbering.is_one() && open.sent.as_ref().is_none_or(|sent| sent.shape == parcel.shape);
        let is_marked = left.is_some() && seat.is_by_index && is_as_before;
        let is_to_cut = left.is_some() && !is_marked && !parcel.is_uncut;
        let left = left.filter(|_| is_marked || is_to_cut);
        let shown = left.as_ref().map(|left| u32::try_from(left.len()).unwrap_or(u32::MAX));
        let (shape, messages) = match shown.filter(|_| is_to_cut) {
            Some(shown) => (parcel.accepted, shown),
            None => (parcel.shape, parcel.messages),
        };
        open.queued = Some(Sent { shape, messages });
        seat.unacked += open.left();
        seat.push(Delivery {
            position,
            redelivery_count: open.redeliveries,
            consumer_epoch: seat.epoch.filter(|_| !is_shared),
            entry: parcel.bytes,
            messages: shown.unwrap_or(messages),
            left,
            is_to_cut,
            held,
        });
        if let Some(keys) = &mut self.keys {
            keys.send(position, id);
            if !open.waiting.is_empty() {
                keys.hold_up(position);
            }
        }
    }

    /// What is to be read once more now.
    pub(super) fn to_read(&self) -> &BTreeSet<Position> {
        if self.keys.is_some() { &self.wanted } else { &self.ready }
    }
}

fn overlap(one: &std::ops::RangeInclusive<KeyHash>, other: &std::ops::RangeInclusive<KeyHash>) -> bool {
    one.start() <= other.end() && other.start() <= one.end()
}
