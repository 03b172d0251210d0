//! Which consumer of a key-shared subscription gets which key, and which entries wait for it.
//!
//! The entries of one key form a *line*. Only the first of a line that no consumer has may go out, and only to the
//! owner of the key, and not while another consumer, which owned the key before, still has some of them: so each
//! key is seen in order, by one consumer at a time, also while consumers come and go. An entry that a filter put off
//! or broke on holds its line up, and no other.
//!
//! Owners stand on a ring, each at many places, so that one who comes or goes moves few keys; or they have named
//! the ranges of hashes that they want. As Pulsar's: its assignment differs in detail, which no client can see.
//!
//! Growth: about 150 bytes for each open entry; one step costs a logarithm of their number. A consumer that comes or
//! goes costs a look at each key that has open entries.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;

use weir_store::Position;

use super::Part;

/// The hash of a key, in Pulsar's 65,536 slots. The host computes it.
pub type KeyHash = u16;

/// The ranges of hashes that a consumer names for itself.
pub type KeyRanges = Vec<RangeInclusive<KeyHash>>;

/// How often a consumer stands on the ring. Pulsar: `subscriptionKeySharedConsistentHashingReplicaPoints`.
const PLACES: u32 = 100;

/// See the file's head.
#[derive(Default)]
pub(super) struct Keys {
    owners: Owners,
    /// The keys of entries that were read last.
    read: BTreeMap<Position, KeyHash>,
    /// The keys of open entries.
    known: BTreeMap<Part, KeyHash>,
    /// Open entries that came back without being read (from quarantine): their keys are learned as they are.
    unknown: BTreeSet<Part>,
    /// Open entries that go where those before them went: a message came in pieces.
    staying: BTreeSet<Part>,
    lines: HashMap<KeyHash, Line>,
    /// By consumer: the entries that may go to it next, one of each of its lines.
    fronts: BTreeMap<u64, BTreeSet<Part>>,
}

#[derive(Default)]
struct Owners {
    ring: BTreeMap<u64, u64>,
    /// Those who named their ranges, by the start of each: its end, and the consumer.
    named: BTreeMap<KeyHash, (KeyHash, u64)>,
}

#[derive(Default)]
struct Line {
    /// Those that no consumer has.
    waiting: BTreeSet<Part>,
    /// Those of them that wait for nothing but a consumer.
    parked: BTreeSet<Part>,
    /// How many are out, all at one consumer, and at which.
    out: usize,
    at: u64,
    /// What `fronts` has of this line.
    front: Option<(u64, Part)>,
}

impl Owners {
    fn add(&mut self, seat: u64, ranges: Option<&KeyRanges>) {
        match ranges {
            Some(ranges) => {
                self.named.extend(ranges.iter().map(|range| (*range.start(), (*range.end(), seat))));
            }
            None => self.ring.extend((0..PLACES).map(|place| (scatter(&(seat, place)), seat))),
        }
    }

    fn remove(&mut self, seat: u64) {
        self.ring.retain(|_, owner| *owner != seat);
        self.named.retain(|_, (_, owner)| *owner != seat);
    }

    /// Nobody has it if nobody named it.
    fn of(&self, key: KeyHash) -> Option<u64> {
        if let Some((_, (end, owner))) = self.named.range(..=key).next_back() {
            return (key <= *end).then_some(*owner);
        }
        let after = self.ring.range(scatter(&key)..).next();
        after.or_else(|| self.ring.first_key_value()).map(|(_, owner)| *owner)
    }
}

/// A place on the ring.
fn scatter(of: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

impl Line {
    fn is_over(&self) -> bool {
        self.waiting.is_empty() && self.out == 0
    }
}

impl Keys {
    /// A consumer comes, with the ranges that it names.
    pub(super) fn sit(&mut self, seat: u64, ranges: Option<&KeyRanges>) {
        self.owners.add(seat, ranges);
        self.settle_all();
    }

    /// A consumer has gone, and has nothing any more.
    pub(super) fn stand_up(&mut self, seat: u64) {
        self.owners.remove(seat);
        self.settle_all();
        self.fronts.remove(&seat);
    }

    /// Notes the keys of entries that were read for the first time.
    pub(super) fn note(&mut self, keys: BTreeMap<Position, KeyHash>) {
        self.read = keys;
    }

    /// A part of an entry that was read is open now.
    pub(super) fn open(&mut self, part: Part) {
        self.enter(part, self.read.get(&part.position).copied().unwrap_or_default());
    }

    /// A part is open now that has the key of another.
    pub(super) fn open_beside(&mut self, part: Part, other: Part) {
        self.enter(part, self.known.get(&other).copied().unwrap_or_default());
    }

    fn enter(&mut self, part: Part, key: KeyHash) {
        self.unknown.remove(&part);
        self.known.insert(part, key);
        self.change(part, |line| {
            line.waiting.insert(part);
        });
    }

    /// An open entry waits for a consumer.
    pub(super) fn park(&mut self, part: Part) {
        if !self.known.contains_key(&part) {
            self.unknown.insert(part);
        }
        self.change(part, |line| {
            line.waiting.insert(part);
            line.parked.insert(part);
        });
    }

    /// Those that are to be read for their keys, whoever gets them.
    pub(super) fn unknown(&self) -> &BTreeSet<Part> {
        &self.unknown
    }

    /// An open entry is read once more.
    pub(super) fn learn(&mut self, part: Part) {
        if self.unknown.contains(&part) {
            self.open(part);
        }
    }

    /// Its producer does not want it delivered yet: others of its key go past it.
    pub(super) fn step_aside(&mut self, part: Part) {
        self.change(part, |line| {
            line.waiting.remove(&part);
        });
    }

    /// It goes to the consumer that has what lies before it, whoever owns the key by then.
    pub(super) fn stay(&mut self, part: Part) {
        self.staying.insert(part);
        self.change(part, |_| {});
    }

    /// It does not: it is being read, or waits for something else.
    pub(super) fn unpark(&mut self, part: Part) {
        self.change(part, |line| {
            line.parked.remove(&part);
        });
    }

    /// A consumer gets it.
    pub(super) fn send(&mut self, part: Part, seat: u64) {
        self.change(part, |line| {
            line.parked.remove(&part);
            line.waiting.remove(&part);
            line.out += 1;
            line.at = seat;
        });
    }

    /// The consumer has it no more.
    pub(super) fn take_back(&mut self, part: Part) {
        self.change(part, |line| {
            line.waiting.insert(part);
            line.out -= 1;
        });
    }

    /// It is done, and at no consumer.
    pub(super) fn finish(&mut self, part: Part) {
        self.change(part, |line| {
            line.parked.remove(&part);
            line.waiting.remove(&part);
        });
        self.unknown.remove(&part);
        self.staying.remove(&part);
        if let Some(key) = self.known.remove(&part)
            && self.lines.get(&key).is_some_and(Line::is_over)
        {
            self.lines.remove(&key);
        }
    }

    /// Who gets the entries of its key from now on; nobody, if nobody named it.
    pub(super) fn owner_of(&self, part: Part) -> Option<u64> {
        let key = self.read.get(&part.position).or_else(|| self.known.get(&part)).copied();
        self.owners.of(key.unwrap_or_default())
    }

    /// The first entry of the same key that no consumer has.
    pub(super) fn first_in_line(&self, part: Part) -> Option<Part> {
        self.lines.get(self.known.get(&part)?)?.waiting.first().copied()
    }

    /// What may go to a consumer next.
    pub(super) fn next_for(&self, seat: u64) -> Option<Part> {
        self.fronts.get(&seat)?.first().copied()
    }

    /// What waits for a consumer, in order, and behind each entry what follows it in its line.
    pub(super) fn waiting_for(&self, seat: u64) -> impl Iterator<Item = Part> + '_ {
        let lines = self.fronts.get(&seat).into_iter().flatten();
        let lines = lines.filter_map(|front| self.lines.get(self.known.get(front)?));
        lines.flat_map(|line| line.parked.iter().copied())
    }

    fn change(&mut self, part: Part, change: impl FnOnce(&mut Line)) {
        let Some(key) = self.known.get(&part).copied() else { return };
        change(self.lines.entry(key).or_default());
        self.settle(key);
    }

    fn settle_all(&mut self) {
        for key in self.lines.keys().copied().collect::<Vec<_>>() {
            self.settle(key);
        }
    }

    /// Sees to it that `fronts` has of a line what may go out next, and nothing else.
    fn settle(&mut self, key: KeyHash) {
        let Some(line) = self.lines.get_mut(&key) else { return };
        let first = line.waiting.first().filter(|first| line.parked.contains(first));
        let owner = match first {
            Some(first) if line.out > 0 && self.staying.contains(first) => Some(line.at),
            _ => self.owners.of(key).filter(|owner| line.out == 0 || line.at == *owner),
        };
        let front = owner.zip(first.copied());
        if front == line.front {
            return;
        }
        if let Some((seat, part)) = std::mem::replace(&mut line.front, front)
            && let Some(fronts) = self.fronts.get_mut(&seat)
        {
            fronts.remove(&part);
        }
        if let Some((seat, part)) = front {
            self.fronts.entry(seat).or_default().insert(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(entry: u64) -> Part {
        Part::of(Position { ledger: 1, entry })
    }

    /// Keys of which entries 0, 1, 2, … have these, all of them waiting for a consumer.
    fn keys(of: &[KeyHash], seats: &[(u64, KeyRanges)]) -> Keys {
        let mut keys = Keys::default();
        seats.iter().for_each(|(seat, ranges)| keys.sit(*seat, Some(ranges)));
        keys.note((0..).map(|entry| at(entry).position).zip(of.iter().copied()).collect());
        for position in (0..of.len() as u64).map(at) {
            keys.open(position);
            keys.park(position);
        }
        keys
    }

    #[test]
    fn a_key_is_seen_in_order_by_its_owner() {
        let mut keys = keys(&[7, 7, 9, 7], &[(1, vec![0..=8]), (2, vec![9..=9])]);
        assert_eq!((keys.next_for(1), keys.next_for(2)), (Some(at(0)), Some(at(2))));
        keys.send(at(0), 1);
        assert_eq!(keys.next_for(1), Some(at(1)));
        // Asked for again: it comes before the others.
        keys.take_back(at(0));
        assert_eq!(keys.next_for(1), None);
        keys.park(at(0));
        assert_eq!(keys.next_for(1), Some(at(0)));
        // One that a filter puts off holds its line up.
        keys.unpark(at(0));
        assert_eq!((keys.next_for(1), keys.next_for(2)), (None, Some(at(2))));
        keys.finish(at(0));
        assert_eq!(keys.next_for(1), Some(at(1)));
        assert_eq!(keys.waiting_for(1).collect::<Vec<_>>(), [at(1), at(3)]);
    }

    #[test]
    fn a_key_moves_when_its_last_owner_has_none_of_it() {
        let mut keys = keys(&[7, 7], &[(1, vec![0..=9])]);
        keys.send(at(0), 1);
        keys.owners.remove(1);
        keys.sit(2, Some(&vec![0..=9]));
        assert_eq!(keys.next_for(2), None, "consumer 1 still has the first");
        keys.take_back(at(0));
        keys.finish(at(0));
        assert_eq!(keys.next_for(2), Some(at(1)));
        keys.send(at(1), 2);
        keys.take_back(at(1));
        keys.finish(at(1));
        assert_eq!((keys.known.len(), keys.lines.len()), (0, 0));
    }

    #[test]
    fn what_nobody_named_waits() {
        let mut keys = keys(&[7, 20], &[(1, vec![0..=9])]);
        assert_eq!(keys.waiting_for(1).collect::<Vec<_>>(), [at(0)]);
        keys.sit(2, Some(&vec![10..=u16::MAX]));
        assert_eq!(keys.next_for(2), Some(at(1)));
    }

    #[test]
    fn few_keys_move_when_a_consumer_comes() {
        let mut owners = Owners::default();
        (1..=4).for_each(|seat| owners.add(seat, None));
        let before: Vec<_> = (0..=u16::MAX).map(|key| owners.of(key)).collect();
        for seat in 1..=4 {
            let keys = before.iter().filter(|owner| **owner == Some(seat)).count();
            assert!((10_000..24_000).contains(&keys), "consumer {seat} has {keys}");
        }
        owners.add(5, None);
        let moved = (0..=u16::MAX).zip(&before).filter(|(key, before)| owners.of(*key) != **before);
        let moved: Vec<_> = moved.map(|(key, _)| owners.of(key)).collect();
        assert!(moved.iter().all(|owner| *owner == Some(5)) && moved.len() < 24_000, "{}", moved.len());
    }
}
