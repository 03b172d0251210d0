//! Entry map: values by position, for entries that mostly come and go in ascending order.
//!
//! A tree alone would cost an unbatched message more than most filters do.

use std::collections::{BTreeMap, VecDeque};

use weir_types::Position;

/// The number of slots that an empty map keeps.
const SPARE_SLOTS: usize = 16;

/// Adding the highest position and removing the lowest take constant time.
pub(super) struct EntryMap<T> {
    /// The entries that came in ascending order. A removal leaves an empty slot, but the first is never empty.
    slots: VecDeque<(Position, Option<T>)>,
    empty_slots: usize,
    others: BTreeMap<Position, T>,
}

impl<T> Default for EntryMap<T> {
    fn default() -> Self {
        Self { slots: VecDeque::new(), empty_slots: 0, others: BTreeMap::new() }
    }
}

impl<T> EntryMap<T> {
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.empty_slots + self.others.len()
    }

    /// Adds a position that it does not have.
    pub(super) fn insert(&mut self, position: Position, value: T) {
        if self.slots.back().is_some_and(|(last, _)| position <= *last) {
            self.others.insert(position, value);
            return;
        }
        // An old entry must not keep the slots of all later ones.
        if self.empty_slots > self.slots.len() / 2 {
            self.slots.retain(|(_, value)| value.is_some());
            self.empty_slots = 0;
        }
        self.slots.push_back((position, Some(value)));
    }

    pub(super) fn get_mut(&mut self, position: Position) -> Option<&mut T> {
        let in_slot = self.find(position).and_then(|index| self.slots[index].1.as_mut());
        in_slot.or_else(|| self.others.get_mut(&position))
    }

    pub(super) fn remove(&mut self, position: Position) -> Option<T> {
        let Some(value) = self.find(position).and_then(|index| self.slots[index].1.take()) else {
            return self.others.remove(&position);
        };
        self.empty_slots += 1;
        while self.slots.pop_front_if(|(_, value)| value.is_none()).is_some() {
            self.empty_slots -= 1;
        }
        if self.slots.is_empty() {
            self.slots.shrink_to(SPARE_SLOTS);
        }
        Some(value)
    }

    /// Returns the lowest position.
    pub(super) fn first(&self) -> Option<Position> {
        let in_slot = self.slots.front().map(|(position, _)| position);
        in_slot.into_iter().chain(self.others.keys().next()).min().copied()
    }

    /// Returns the positions, in no order.
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        let in_slots = self.slots.iter().filter(|(_, value)| value.is_some()).map(|(position, _)| position);
        in_slots.chain(self.others.keys()).copied()
    }

    fn find(&self, position: Position) -> Option<usize> {
        if position > self.slots.back()?.0 {
            None
        } else if position == self.slots[0].0 {
            Some(0)
        } else {
            self.slots.binary_search_by_key(&position, |(position, _)| *position).ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_agrees_with_a_tree(steps in prop::collection::vec((any::<bool>(), 0..6_u64), 0..200)) {
            let (mut map, mut tree) = (EntryMap::default(), BTreeMap::new());
            for (step, (inserts, offset)) in (0..).zip(steps) {
                let position = Position { ledger: 1, entry: step / 4 + offset };
                prop_assert_eq!(map.get_mut(position), tree.get_mut(&position));
                if inserts && !tree.contains_key(&position) {
                    map.insert(position, step);
                    tree.insert(position, step);
                } else {
                    prop_assert_eq!(map.remove(position), tree.remove(&position));
                }
                prop_assert_eq!((map.len(), map.first()), (tree.len(), tree.keys().next().copied()));
            }
            let mut positions = Vec::from_iter(map.positions());
            positions.sort_unstable();
            prop_assert_eq!(positions, Vec::from_iter(tree.into_keys()));
        }
    }
}
