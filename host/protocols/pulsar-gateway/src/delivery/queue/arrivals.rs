//! A map whose keys count up, and whose values mostly leave in the order of their arrival.

use std::collections::VecDeque;
use std::ops::Index;

/// Lookups take constant time, except for values that have outlasted many later ones.
pub(super) struct Arrivals<T> {
    /// Ascending. A removal leaves an empty slot, but the first is never empty.
    slots: VecDeque<(u64, Option<Box<T>>)>,
    len: usize,
    next_id: u64,
}

impl<T> Arrivals<T> {
    pub(super) fn new() -> Self {
        Self { slots: VecDeque::new(), len: 0, next_id: 0 }
    }

    /// Returns the value's id.
    #[inline]
    pub(super) fn push(&mut self, value: T) -> u64 {
        // An old value must not keep the slots of all later ones.
        if self.slots.len() > 2 * self.len {
            self.slots.retain(|(_, value)| value.is_some());
            self.slots.shrink_to(2 * self.len);
        }
        let id = self.next_id;
        self.slots.push_back((id, Some(Box::new(value))));
        self.next_id += 1;
        self.len += 1;
        id
    }

    #[inline]
    pub(super) fn get(&self, id: u64) -> Option<&T> {
        self.slots[self.find(id)?].1.as_deref()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        let index = self.find(id)?;
        self.slots[index].1.as_deref_mut()
    }

    #[inline]
    pub(super) fn contains(&self, id: u64) -> bool {
        self.get(id).is_some()
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Box<T>> {
        let index = self.find(id)?;
        let value = self.slots[index].1.take()?;
        self.len -= 1;
        while self.slots.pop_front_if(|(_, value)| value.is_none()).is_some() {}
        if self.len == 0 {
            // An idle consumer holds no memory for entries.
            self.slots = VecDeque::new();
        }
        Some(value)
    }

    /// Returns the values with their ids, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.slots.iter().filter_map(|(id, value)| Some((*id, value.as_deref()?)))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    #[inline]
    fn find(&self, id: u64) -> Option<usize> {
        // The ids since the last compaction are consecutive.
        let index = self.slots.len().wrapping_sub(self.next_id.wrapping_sub(id) as usize);
        match self.slots.get(index) {
            Some((found, _)) if *found == id => Some(index),
            _ => self.slots.binary_search_by_key(&id, |(id, _)| *id).ok(),
        }
    }
}

impl<T> Index<&u64> for Arrivals<T> {
    type Output = T;

    #[inline]
    fn index(&self, id: &u64) -> &T {
        self.get(*id).expect("the id has a value")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::Arrivals;

    #[test]
    fn fuzz_it_agrees_with_a_tree() {
        weir_fuzz::fuzz(&[(0..=255).collect(), [0, 0, 3, 0, 5, 3].repeat(40)], |steps, _| {
            let (mut arrivals, mut tree) = (Arrivals::new(), BTreeMap::new());
            for step in steps.iter().take(300) {
                if step % 2 == 0 {
                    tree.insert(arrivals.push(step), step);
                    assert!(arrivals.slots.len() <= 2 * tree.len());
                } else {
                    let id = arrivals.next_id.wrapping_sub((step / 2 % 8).into());
                    assert_eq!(arrivals.remove(id).map(|value| *value), tree.remove(&id));
                }
            }
            assert!(arrivals.iter().eq(tree.iter().map(|(id, value)| (*id, value))));
            assert!(tree.iter().all(|(id, value)| arrivals[id] == *value));
        });
    }
}
