//! Sets of the messages of one partition. Their size depends on the number of gaps, and not on that of the messages.

use serde::{Deserialize, Serialize};
use weir_types::position::next;
use weir_types::{MessagePosition, Position};

/// A set of messages. It is stored as its bounds, each as `[ledger, entry, index]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<StoredBound>", into = "Vec<StoredBound>")]
pub struct Spans {
    /// Ascending. Each span starts at an even index, and ends before the next bound.
    bounds: Vec<MessagePosition>,
}

type StoredBound = (u64, u64, u32);

fn first_of(position: Position) -> MessagePosition {
    MessagePosition { position, index: 0 }
}

impl Spans {
    /// Returns the entries from `start` to before `end`.
    pub fn of_entries(start: Position, end: Position) -> Self {
        let mut spans = Self::default();
        spans.push_entries(start, end);
        spans
    }

    /// Returns some messages, in any order. Without an index, each is a whole entry.
    pub fn of_messages(messages: impl IntoIterator<Item = (Position, Option<u32>)>) -> Self {
        let (mut messages, mut spans) = (Vec::from_iter(messages), Self::default());
        messages.sort_unstable();
        for (position, index) in messages {
            match index {
                Some(index) => spans.push_message(MessagePosition { position, index }, false),
                None => spans.push_entries(position, next(position)),
            }
        }
        spans
    }

    /// Adds the entries from `start` to before `end`. No span may start after `start`.
    pub fn push_entries(&mut self, start: Position, end: Position) {
        self.push(first_of(start), first_of(end));
    }

    /// Adds a message, after which no span may start. The last one of its entry joins the first one of the next.
    pub fn push_message(&mut self, message: MessagePosition, is_last: bool) {
        let end = match message.index.checked_add(1).filter(|_| !is_last) {
            Some(index) => MessagePosition { index, ..message },
            None => first_of(next(message.position)),
        };
        self.push(message, end);
    }

    fn push(&mut self, start: MessagePosition, end: MessagePosition) {
        match self.bounds.last_mut() {
            Some(last) if *last >= start => *last = end.max(*last),
            _ if start < end => self.bounds.extend([start, end]),
            _ => {}
        }
    }

    /// Returns the number of spans.
    pub fn len(&self) -> usize {
        self.bounds.len() / 2
    }

    /// Returns whether it has no message.
    pub fn is_empty(&self) -> bool {
        self.bounds.is_empty()
    }

    /// Returns the entry of its first message.
    pub fn start(&self) -> Option<Position> {
        self.bounds.first().map(|first| first.position)
    }

    /// Returns the position after the entry of its last message.
    pub fn end(&self) -> Option<Position> {
        self.bounds.last().map(|last| if last.index == 0 { last.position } else { next(last.position) })
    }

    /// Returns the number of entries that each span touches, summed. A span must not cross ledgers.
    pub fn count_entries(&self) -> u64 {
        let count = |[start, end]: &[MessagePosition; 2]| {
            (end.position.entry + u64::from(end.index > 0)).saturating_sub(start.position.entry)
        };
        self.bounds.as_chunks().0.iter().map(count).sum()
    }

    /// Returns at most `count` spans, from its end.
    #[must_use]
    pub fn last_spans(&self, count: usize) -> Self {
        Self { bounds: self.bounds[self.bounds.len().saturating_sub(2 * count)..].to_vec() }
    }

    /// Returns whether it has a message.
    pub fn contains(&self, message: MessagePosition) -> bool {
        self.bounds.partition_point(|bound| *bound <= message) % 2 == 1
    }

    /// Returns whether it has all messages of an entry (`Some(true)`), or none (`Some(false)`).
    pub fn has_whole(&self, position: Position) -> Option<bool> {
        let after = self.bounds.partition_point(|bound| *bound <= first_of(position));
        self.bounds.get(after).is_none_or(|bound| bound.position > position).then_some(after % 2 == 1)
    }

    /// Returns its whole entries from `start` on. A span that crosses ledgers yields only those of its last one, because
    /// the ends of the others are unknown.
    pub fn entries_from(&self, start: Position) -> impl Iterator<Item = Position> {
        let passed = self.bounds.partition_point(|bound| *bound <= first_of(start)) / 2;
        self.bounds.as_chunks::<2>().0[passed..].iter().flat_map(move |[first, end]| {
            let (first, end) =
                (if first.index == 0 { first.position } else { next(first.position) }, end.position);
            let first = first.max(start).max(Position { entry: 0, ..end });
            let entries = if first < end { first.entry..end.entry } else { 0..0 };
            entries.map(move |entry| Position { entry, ..end })
        })
    }

    /// Returns the messages that either has.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.combine(other, |own, other| own || other)
    }

    /// Returns the messages that both have.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.combine(other, |own, other| own && other)
    }

    /// Returns the messages that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        self.combine(other, |own, other| own && !other)
    }

    fn combine(&self, other: &Self, keeps: fn(bool, bool) -> bool) -> Self {
        let mut bounds = [&self.bounds[..], &other.bounds].concat();
        bounds.sort();
        let mut is_inside = false;
        bounds.retain(|bound| {
            let is_kept = keeps(self.contains(*bound), other.contains(*bound));
            std::mem::replace(&mut is_inside, is_kept) != is_kept
        });
        Self { bounds }
    }
}

impl TryFrom<Vec<StoredBound>> for Spans {
    type Error = &'static str;

    fn try_from(stored: Vec<StoredBound>) -> Result<Self, Self::Error> {
        let bound = |(ledger, entry, index)| MessagePosition { position: Position { ledger, entry }, index };
        let bounds = Vec::from_iter(stored.into_iter().map(bound));
        let is_valid = bounds.len().is_multiple_of(2) && bounds.is_sorted_by(|a, b| a < b);
        is_valid.then_some(Self { bounds }).ok_or("the bounds of spans must be ascending pairs")
    }
}

impl From<Spans> for Vec<StoredBound> {
    fn from(spans: Spans) -> Self {
        spans.bounds.into_iter().map(|it| (it.position.ledger, it.position.entry, it.index)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Listed = Vec<(Position, Option<u32>)>;

    fn listed() -> impl Strategy<Value = Listed> {
        let position = (0..2_u64, 0..4_u64).prop_map(|(ledger, entry)| Position { ledger, entry });
        prop::collection::vec((position, prop::option::weighted(0.8, 0..3_u32)), 0..12)
    }

    proptest! {
        #[test]
        fn operations_agree_with_those_on_lists(a in listed(), b in listed()) {
            let (left, right) = (Spans::of_messages(a.clone()), Spans::of_messages(b.clone()));
            let results = [left.union(&right), left.intersection(&right), left.without(&right)];
            for position in (0..3).flat_map(|ledger| (0..5).map(move |entry| Position { ledger, entry })) {
                let has = |list: &Listed, index| list.contains(&(position, None)) || list.contains(&(position, Some(index)));
                for index in 0..4 {
                    let (x, y) = (has(&a, index), has(&b, index));
                    let found = results.each_ref().map(|it| it.contains(MessagePosition { position, index }));
                    prop_assert_eq!(found, [x || y, x && y, x && !y]);
                }
                let count = (0..4).filter(|index| has(&a, *index)).count();
                prop_assert_eq!(left.has_whole(position), [0, 4].contains(&count).then_some(count == 4));
            }
            let start = Position { ledger: 0, entry: 2 };
            let whole = a.iter().filter(|(position, index)| index.is_none() && *position >= start);
            let whole = std::collections::BTreeSet::from_iter(whole.map(|(position, _)| *position));
            prop_assert_eq!(Vec::from_iter(left.entries_from(start)), Vec::from_iter(whole));
            for spans in results {
                prop_assert_eq!(serde_json::from_value::<Spans>(serde_json::json!(spans)).unwrap(), spans);
            }
        }
    }

    #[test]
    fn stored_bounds_must_be_ascending_pairs() {
        for text in ["[[1,0,0]]", "[[1,0,1],[1,0,1]]", "[[2,0,0],[1,0,0]]"] {
            assert!(serde_json::from_str::<Spans>(text).is_err(), "{text}");
        }
    }
}
