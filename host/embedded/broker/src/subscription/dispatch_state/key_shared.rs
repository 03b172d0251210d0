//! Key_Shared routing: assigns keys to consumers and queues the entries of each key.
//!
//! Only the first undispatched entry in a key's queue may be sent, and only to the key's owner. It must also
//! wait while a previous owner still has unacknowledged entries of that key. Each key is therefore consumed
//! in order and by one consumer at a time, even while consumers connect and disconnect. A rescheduled or
//! withheld entry blocks only its own key.
//!
//! Keys are assigned by consistent hashing, so that a consumer change moves few keys, or by the hash ranges
//! that consumers claim. Pulsar's assignment differs in details that clients cannot observe.
//!
//! Cost: about 150 bytes per open entry, and logarithmic time per operation. Adding or removing a consumer
//! visits every key with open entries.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use weir_pipeline::KeyHash;
use weir_types::Position;

use crate::subscription::part::Part;
use crate::subscription::types::KeyRanges;

/// Points per consumer on the hash ring. Pulsar: `subscriptionKeySharedConsistentHashingReplicaPoints`.
const REPLICA_POINTS: u32 = 100;

#[derive(Default)]
pub(super) struct KeyRouter {
    owners: KeyOwners,
    /// The keys of the entries in the latest read.
    read: BTreeMap<Position, KeyHash>,
    /// The keys of open entries.
    known: BTreeMap<Part, KeyHash>,
    /// Open parts whose keys are unknown until they are read, because they were released from quarantine.
    unknown: BTreeSet<Part>,
    /// Later chunks, which must go to the consumer that has the earlier chunks.
    sticky: BTreeSet<Part>,
    queues: HashMap<KeyHash, KeyQueue>,
    /// For each consumer, the parts that it may receive next: one per key.
    fronts: BTreeMap<u64, BTreeSet<Part>>,
    /// The ready parts to read for consumers that are available.
    replay_requests: BTreeSet<Part>,
}

#[derive(Default)]
struct KeyOwners {
    ring: BTreeMap<u64, u64>,
    /// The claimed ranges, by start. The value is the end and the consumer.
    claimed: BTreeMap<KeyHash, (KeyHash, u64)>,
}

#[derive(Default)]
struct KeyQueue {
    /// The parts that are not dispatched.
    waiting: BTreeSet<Part>,
    /// The subset of `waiting` that waits only for a consumer.
    parked: BTreeSet<Part>,
    /// The number of dispatched parts, and the single consumer that has them.
    dispatched: usize,
    holder: u64,
    /// This queue's item in `fronts`.
    front: Option<(u64, Part)>,
}

impl KeyOwners {
    fn add(&mut self, consumer_id: u64, ranges: Option<&KeyRanges>) {
        match ranges {
            Some(ranges) => {
                self.claimed.extend(ranges.iter().map(|range| (*range.start(), (*range.end(), consumer_id))));
            }
            None => self.ring.extend(
                (0..REPLICA_POINTS).map(|replica| (ring_point(&(consumer_id, replica)), consumer_id)),
            ),
        }
    }

    fn remove(&mut self, consumer_id: u64) {
        self.ring.retain(|_, owner| *owner != consumer_id);
        self.claimed.retain(|_, (_, owner)| *owner != consumer_id);
    }

    /// Returns the owner of a key, or `None` if no consumer's ranges include it.
    fn owner_of(&self, key: KeyHash) -> Option<u64> {
        if let Some((_, (end, owner))) = self.claimed.range(..=key).next_back() {
            return (key <= *end).then_some(*owner);
        }
        let after = self.ring.range(ring_point(&key)..).next();
        after.or_else(|| self.ring.first_key_value()).map(|(_, owner)| *owner)
    }
}

fn ring_point(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl KeyQueue {
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.dispatched == 0
    }
}

impl KeyRouter {
    pub(super) fn add_consumer(&mut self, consumer_id: u64, ranges: Option<&KeyRanges>) {
        self.owners.add(consumer_id, ranges);
        self.refresh_all_fronts();
    }

    /// Removes a consumer that has no dispatched parts left.
    pub(super) fn remove_consumer(&mut self, consumer_id: u64) {
        self.owners.remove(consumer_id);
        self.refresh_all_fronts();
        self.fronts.remove(&consumer_id);
    }

    pub(super) fn record_keys(&mut self, keys: BTreeMap<Position, KeyHash>) {
        self.read = keys;
    }

    /// Registers a newly opened part of an entry in the latest read.
    pub(super) fn open(&mut self, part: Part) {
        self.enter(part, self.read.get(&part.position).copied().unwrap_or_default());
    }

    pub(super) fn open_with_key_of(&mut self, part: Part, other: Part) {
        self.enter(part, self.known.get(&other).copied().unwrap_or_default());
    }

    fn enter(&mut self, part: Part, key: KeyHash) {
        self.unknown.remove(&part);
        self.known.insert(part, key);
        self.change(part, |queue| {
            queue.waiting.insert(part);
        });
    }

    /// Marks a part as waiting only for a consumer.
    pub(super) fn park(&mut self, part: Part) {
        if !self.known.contains_key(&part) {
            self.unknown.insert(part);
        }
        self.change(part, |queue| {
            queue.waiting.insert(part);
            queue.parked.insert(part);
        });
    }

    pub(super) fn replay_requests(&self) -> &BTreeSet<Part> {
        &self.replay_requests
    }

    /// Starts a new set of replay requests. If a consumer is available, it includes the `ready` parts that
    /// must be read to learn their keys, whichever consumer owns them.
    pub(super) fn reset_replay_requests(&mut self, ready: &BTreeSet<Part>, has_available_consumer: bool) {
        self.replay_requests.clear();
        if has_available_consumer {
            self.replay_requests.extend(self.unknown.intersection(ready));
        }
    }

    /// Requests a replay of up to `limit` of the `ready` parts that wait for a consumer.
    pub(super) fn request_replay(&mut self, consumer_id: u64, ready: &BTreeSet<Part>, limit: usize) {
        let mut requests = std::mem::take(&mut self.replay_requests);
        requests.extend(self.waiting_for(consumer_id).filter(|part| ready.contains(part)).take(limit));
        self.replay_requests = requests;
    }

    /// Records the key of a part that has been read again, if it was unknown.
    pub(super) fn learn_key(&mut self, part: Part) {
        if self.unknown.contains(&part) {
            self.open(part);
        }
    }

    /// Takes a delayed part out of its key's queue, so that later entries can overtake it.
    pub(super) fn let_others_overtake(&mut self, part: Part) {
        self.change(part, |queue| {
            queue.waiting.remove(&part);
        });
    }

    /// Pins a part to the consumer that has the preceding parts, even if the key's owner changes.
    pub(super) fn make_sticky(&mut self, part: Part) {
        self.sticky.insert(part);
        self.change(part, |_| {});
    }

    /// Marks a part as not dispatchable, because it is being read or waits for something else.
    pub(super) fn unpark(&mut self, part: Part) {
        self.replay_requests.remove(&part);
        self.change(part, |queue| {
            queue.parked.remove(&part);
        });
    }

    pub(super) fn send(&mut self, part: Part, consumer_id: u64) {
        self.change(part, |queue| {
            queue.parked.remove(&part);
            queue.waiting.remove(&part);
            queue.dispatched += 1;
            queue.holder = consumer_id;
        });
    }

    /// Returns a dispatched part to its key's queue.
    pub(super) fn requeue(&mut self, part: Part) {
        self.change(part, |queue| {
            queue.waiting.insert(part);
            queue.dispatched -= 1;
        });
    }

    /// Removes a completed part, which must not be dispatched.
    pub(super) fn finish(&mut self, part: Part) {
        self.change(part, |queue| {
            queue.parked.remove(&part);
            queue.waiting.remove(&part);
        });
        self.unknown.remove(&part);
        self.sticky.remove(&part);
        if let Some(key) = self.known.remove(&part)
            && self.queues.get(&key).is_some_and(KeyQueue::is_empty)
        {
            self.queues.remove(&key);
        }
    }

    pub(super) fn owner_of(&self, part: Part) -> Option<u64> {
        let key = self.read.get(&part.position).or_else(|| self.known.get(&part)).copied();
        self.owners.owner_of(key.unwrap_or_default())
    }

    /// Returns the first undispatched part with the same key.
    pub(super) fn first_of_key(&self, part: Part) -> Option<Part> {
        self.queues.get(self.known.get(&part)?)?.waiting.first().copied()
    }

    pub(super) fn next_for(&self, consumer_id: u64) -> Option<Part> {
        self.fronts.get(&consumer_id)?.first().copied()
    }

    /// Returns the parts that wait for a consumer, key by key, in the order of each key's first part.
    fn waiting_for(&self, consumer_id: u64) -> impl Iterator<Item = Part> + '_ {
        let queues = self.fronts.get(&consumer_id).into_iter().flatten();
        let queues = queues.filter_map(|front| self.queues.get(self.known.get(front)?));
        queues.flat_map(|queue| queue.parked.iter().copied())
    }

    fn change(&mut self, part: Part, change: impl FnOnce(&mut KeyQueue)) {
        let Some(key) = self.known.get(&part).copied() else { return };
        change(self.queues.entry(key).or_default());
        self.refresh_front(key);
    }

    fn refresh_all_fronts(&mut self) {
        for key in self.queues.keys().copied().collect::<Vec<_>>() {
            self.refresh_front(key);
        }
    }

    /// Updates `fronts` to hold exactly the next dispatchable part of this key.
    fn refresh_front(&mut self, key: KeyHash) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let first = queue.waiting.first().filter(|first| queue.parked.contains(first));
        let owner = match first {
            Some(first) if queue.dispatched > 0 && self.sticky.contains(first) => Some(queue.holder),
            _ => self.owners.owner_of(key).filter(|owner| queue.dispatched == 0 || queue.holder == *owner),
        };
        let front = owner.zip(first.copied());
        if front == queue.front {
            return;
        }
        if let Some((consumer_id, part)) = std::mem::replace(&mut queue.front, front)
            && let Some(fronts) = self.fronts.get_mut(&consumer_id)
        {
            fronts.remove(&part);
        }
        if let Some((consumer_id, part)) = front {
            self.fronts.entry(consumer_id).or_default().insert(part);
        }
    }
}

#[cfg(test)]
#[expect(clippy::single_range_in_vec_init, reason = "a consumer has a list of ranges")]
mod tests {
    use super::*;

    const fn at(entry: u64) -> Part {
        Part::of(Position { ledger: 1, entry })
    }

    /// Builds a router in which entry `i` has the key `hashes[i]` and waits for a consumer.
    fn keys(hashes: &[KeyHash], consumers: &[(u64, KeyRanges)]) -> KeyRouter {
        let mut keys = KeyRouter::default();
        consumers.iter().for_each(|(consumer_id, ranges)| keys.add_consumer(*consumer_id, Some(ranges)));
        keys.record_keys((0..).map(|entry| at(entry).position).zip(hashes.iter().copied()).collect());
        for position in (0..hashes.len() as u64).map(at) {
            keys.open(position);
            keys.park(position);
        }
        keys
    }

    #[test]
    fn owner_receives_a_key_in_order() {
        let mut keys = keys(&[7, 7, 9, 7], &[(1, vec![0..=8]), (2, vec![9..=9])]);
        assert_eq!((keys.next_for(1), keys.next_for(2)), (Some(at(0)), Some(at(2))));
        keys.send(at(0), 1);
        assert_eq!(keys.next_for(1), Some(at(1)));
        // A redelivered entry precedes the others.
        keys.requeue(at(0));
        assert_eq!(keys.next_for(1), None);
        keys.park(at(0));
        assert_eq!(keys.next_for(1), Some(at(0)));
        // A rescheduled entry blocks its key.
        keys.unpark(at(0));
        assert_eq!((keys.next_for(1), keys.next_for(2)), (None, Some(at(2))));
        keys.finish(at(0));
        assert_eq!(keys.next_for(1), Some(at(1)));
        assert_eq!(keys.waiting_for(1).collect::<Vec<_>>(), [at(1), at(3)]);
    }

    #[test]
    fn key_moves_only_after_the_previous_owner_has_finished() {
        let mut keys = keys(&[7, 7], &[(1, vec![0..=9])]);
        keys.send(at(0), 1);
        keys.owners.remove(1);
        keys.add_consumer(2, Some(&vec![0..=9]));
        assert_eq!(keys.next_for(2), None, "consumer 1 still has the first entry");
        keys.requeue(at(0));
        keys.finish(at(0));
        assert_eq!(keys.next_for(2), Some(at(1)));
        keys.send(at(1), 2);
        keys.requeue(at(1));
        keys.finish(at(1));
        assert_eq!((keys.known.len(), keys.queues.len()), (0, 0));
    }

    #[test]
    fn unclaimed_key_waits_for_an_owner() {
        let mut keys = keys(&[7, 20], &[(1, vec![0..=9])]);
        assert_eq!(keys.waiting_for(1).collect::<Vec<_>>(), [at(0)]);
        keys.add_consumer(2, Some(&vec![10..=u16::MAX]));
        assert_eq!(keys.next_for(2), Some(at(1)));
    }

    #[test]
    fn adding_a_consumer_moves_few_keys() {
        let mut owners = KeyOwners::default();
        (1..=4).for_each(|consumer_id| owners.add(consumer_id, None));
        let before: Vec<_> = (0..=u16::MAX).map(|key| owners.owner_of(key)).collect();
        for consumer_id in 1..=4 {
            let keys = before.iter().filter(|owner| **owner == Some(consumer_id)).count();
            assert!((10_000..24_000).contains(&keys), "consumer {consumer_id} owns {keys} keys");
        }
        owners.add(5, None);
        let moved = (0..=u16::MAX).zip(&before).filter(|(key, before)| owners.owner_of(*key) != **before);
        let moved: Vec<_> = moved.map(|(key, _)| owners.owner_of(key)).collect();
        assert!(moved.iter().all(|owner| *owner == Some(5)) && moved.len() < 24_000, "{}", moved.len());
    }
}
