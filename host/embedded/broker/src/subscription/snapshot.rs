//! Cursor snapshot: the acknowledgement state that a loaded cursor holds for entries that have not been read
//! since.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_pipeline::Indexes;
use weir_store::{AliasedPart, CursorState};
use weir_types::position::next;
use weir_types::{MessagePosition, Position};

use super::part::Part;
use crate::position::before;

/// The acknowledged ranges, partly acknowledged batches and aliased parts of a loaded cursor.
#[derive(Clone, Debug, Default)]
pub(crate) struct CursorSnapshot {
    done: Vec<(Position, Position)>,
    /// The unacknowledged messages under the producer's id. Empty if an entry has only aliased ones.
    partial: BTreeMap<Position, Arc<[u32]>>,
    /// Keyed by entry and alias. Each of these entries is also in `partial`.
    aliased: BTreeMap<(Position, u64), AliasedPart>,
}

impl CursorSnapshot {
    pub(crate) fn of(cursor: CursorState) -> Self {
        let partial =
            cursor.partly_acked.into_iter().map(|(position, unacked)| (position, unacked.into())).collect();
        let mut snapshot = Self { done: cursor.acked_ranges, partial, aliased: BTreeMap::new() };
        cursor.aliased.into_iter().for_each(|part| snapshot.add_aliased(part));
        snapshot
    }

    fn add_aliased(&mut self, part: AliasedPart) {
        self.partial.entry(part.position).or_default();
        self.aliased.insert((part.position, part.alias), part);
    }

    fn aliased_of(&self, position: Position) -> impl Iterator<Item = &AliasedPart> {
        self.aliased.range((position, 0)..=(position, u64::MAX)).map(|(_, part)| part)
    }

    /// Returns an entry's unacknowledged messages that have the producer's id, or `None` if there are none.
    pub(crate) fn unaliased(&self, position: Position) -> Option<Indexes> {
        match self.partial.get(&position) {
            Some(unacked) => (!unacked.is_empty()).then(|| Indexes::Only(Arc::clone(unacked))),
            None => (!self.is_in_acked_range(position)).then_some(Indexes::All),
        }
    }

    /// Returns all unacknowledged messages of an entry, or `None` if there are none.
    pub(crate) fn unacknowledged(&self, position: Position) -> Option<Indexes> {
        let Some(unacked) = self.partial.get(&position) else { return self.unaliased(position) };
        let aliased = self.aliased_of(position).flat_map(|part| &part.indexes);
        let mut all: Vec<u32> = unacked.iter().chain(aliased).copied().collect();
        all.sort_unstable();
        (!all.is_empty()).then(|| Indexes::Only(all.into()))
    }

    fn is_in_acked_range(&self, position: Position) -> bool {
        let runs = self.done.partition_point(|(_, up_to)| *up_to < position);
        self.done.get(runs).is_some_and(|(after, _)| *after < position)
    }

    pub(crate) fn is_message_done(&self, location: MessagePosition) -> bool {
        !self.unaliased(location.position).is_some_and(|unacked| unacked.contains(location.index))
            && !self.is_aliased(location)
    }

    pub(crate) fn is_aliased(&self, location: MessagePosition) -> bool {
        self.aliased_of(location.position).any(|part| part.indexes.contains(&location.index))
    }

    /// Reopens completed parts. They are given in ascending order, each with its entry's message count and
    /// its indexes.
    pub(crate) fn reopen(&mut self, parts: Vec<(Part, u32, Vec<u32>)>) {
        // Split the acknowledged ranges at the reopened entries, in one pass.
        let mut opened = parts.iter().map(|(part, ..)| part.position).peekable();
        let mut done = Vec::with_capacity(self.done.len() + parts.len());
        for (after, up_to) in std::mem::take(&mut self.done) {
            let mut from = after;
            while let Some(position) = opened.next_if(|position| *position <= up_to) {
                if position <= from {
                    continue;
                }
                if let Some(end) = before(position).filter(|end| *end > from) {
                    done.push((from, end));
                }
                from = position;
            }
            if from < up_to {
                done.push((from, up_to));
            }
        }
        self.done = done;
        for (Part { position, alias, .. }, messages, indexes) in parts {
            if let Some(alias) = alias.map(u64::from) {
                self.add_aliased(AliasedPart { position, messages, alias, indexes });
            }
        }
    }

    /// Completes the part with this alias, and returns whether it existed.
    pub(crate) fn complete_aliased(&mut self, id: Position) -> bool {
        let [first, last] = [0, u64::MAX].map(|entry| (Position { entry, ..id }, entry));
        let key = self.aliased.range(first..=last).map(|(key, _)| *key).find(|(_, alias)| *alias == id.entry);
        key.and_then(|key| self.aliased.remove(&key)).is_some()
    }

    /// Removes and returns the aliased parts of the entries up to and including `position`.
    pub(crate) fn take_aliased_up_to(&mut self, position: Position) -> Vec<AliasedPart> {
        let later = self.aliased.split_off(&(next(position), 0));
        std::mem::replace(&mut self.aliased, later).into_values().collect()
    }

    pub(crate) fn done(&self) -> &[(Position, Position)] {
        &self.done
    }

    /// Returns the partly acknowledged batches, each with its number of unacknowledged messages.
    pub(crate) fn partial(&self) -> Vec<(Position, u64)> {
        let unacked_count =
            |position| self.unacknowledged(position).map_or(0, |unacked| u64::from(unacked.count(0)));
        self.partial.keys().map(|position| (*position, unacked_count(*position))).collect()
    }

    /// Drops the state of entries that have been read, which the dispatch state now tracks.
    pub(crate) fn discard_up_to(&mut self, frontier: Position) {
        let runs = self.done.partition_point(|(_, up_to)| *up_to <= frontier);
        self.done.drain(..runs);
        if self.partial.first_key_value().is_some_and(|(first, _)| *first <= frontier) {
            self.partial = self.partial.split_off(&next(frontier));
            self.take_aliased_up_to(frontier);
        }
    }

    /// Appends the state of the entries after `frontier` to `cursor`.
    pub(crate) fn append_to(&self, cursor: &mut CursorState, frontier: Option<Position>) {
        for (after, up_to) in &self.done {
            if Some(*up_to) > frontier {
                cursor.acked_ranges.push((frontier.map_or(*after, |frontier| frontier.max(*after)), *up_to));
            }
        }
        let partial = self.partial.iter().filter(|(position, _)| Some(**position) > frontier);
        cursor.partly_acked.extend(partial.map(|(position, unacked)| (*position, unacked.to_vec())));
        cursor.aliased.extend(self.aliased.values().filter(|part| Some(part.position) > frontier).cloned());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ENTRIES: u64 = 24;

    fn at(entry: u64) -> Position {
        Position { ledger: 1, entry }
    }

    /// Returns the number of messages in an entry.
    fn messages(entry: u64) -> u32 {
        if entry.is_multiple_of(3) { 3 } else { 1 }
    }

    /// Builds a cursor in which the messages marked in `done` are acknowledged.
    fn cursor(done: &BTreeMap<(u64, u32), bool>) -> CursorState {
        let mut cursor = CursorState::default();
        for entry in 0..ENTRIES {
            let unacked: Vec<u32> = (0..messages(entry)).filter(|index| !done[&(entry, *index)]).collect();
            match (unacked.len(), cursor.acked_ranges.last_mut()) {
                (0, Some((_, up_to))) if Some(*up_to) == before(at(entry)) => *up_to = at(entry),
                (0, _) => {
                    let after = before(at(entry)).unwrap_or(at(0));
                    cursor.acked_ranges.push((after, at(entry)));
                }
                (unacked_count, _) if unacked_count < messages(entry) as usize => {
                    cursor.partly_acked.push((at(entry), unacked));
                }
                _ => {}
            }
        }
        cursor
    }

    proptest! {
        #[test]
        fn reopen_affects_only_the_reopened_messages(
            done in prop::collection::vec(any::<bool>(), 3 * ENTRIES as usize),
            reopened in prop::collection::btree_set((0..ENTRIES, 0_u32..3), 0..20),
        ) {
            let all = (0..ENTRIES).flat_map(|entry| (0..messages(entry)).map(move |index| (entry, index)));
            let mut done: BTreeMap<(u64, u32), bool> = all.zip(done).collect();
            let mut snapshot = CursorSnapshot::of(cursor(&done));
            let reopened: Vec<_> = reopened.into_iter().filter(|one| done.get(one) == Some(&true)).collect();
            let part = |&(entry, index): &(u64, u32)| match messages(entry) {
                1 => (Part::of(at(entry)), 1, vec![0]),
                size => (Part::new_aliased(at(entry), index, 1), size, vec![index]),
            };
            snapshot.reopen(reopened.iter().map(part).collect());
            done.extend(reopened.into_iter().map(|one| (one, false)));
            let mut stored = CursorState::default();
            snapshot.append_to(&mut stored, None);
            let snapshot = CursorSnapshot::of(stored);
            for ((entry, index), done) in done {
                let location = MessagePosition { position: at(entry), index };
                prop_assert_eq!(snapshot.is_message_done(location), done, "{:?} of {:?}", location, snapshot);
            }
            prop_assert!(snapshot.done.is_sorted() && snapshot.done.iter().all(|(after, up_to)| after < up_to));
        }
    }
}
