//! Immutable index segment: the sorted topic names of a namespace, and their metadata.

use roaring::RoaringBitmap;
use weir_types::TopicName;

use super::arena::Arena;
use super::postings::{Postings, PostingsBuilder};
use crate::properties::Properties;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TopicMetadata {
    pub(crate) partitions: Option<u32>,
    pub(crate) properties: Properties,
}

/// Topics indexed by rank, which is their position in the byte order of full names. `non-persistent://`
/// topics come first.
///
/// In addition to its name, a topic takes seven bytes (a comma, an offset and its property count), and four
/// more if it is partitioned. Each property takes two bytes for a less common value, or one bit for each very
/// common value. Rare values take more, plus the value itself ([`Postings`]).
#[derive(Debug, Default)]
pub(crate) struct Segment {
    pub(crate) names: Arena,
    /// The rank of the first `persistent://` name.
    pub(crate) first_persistent: u32,
    /// The ranks of partitioned topics, and their partition counts in the same order.
    pub(crate) partitioned: RoaringBitmap,
    partitions: Vec<u32>,
    n_properties: Vec<u16>,
    pub(crate) postings: Postings,
    /// The ranks of system topics, which listings omit.
    pub(crate) system: RoaringBitmap,
    /// Set if a name has a character above U+FFFF, so that UTF-16 order may differ from byte order.
    pub(crate) astral: bool,
}

impl Segment {
    /// Builds a segment from topics that are sorted by name and distinct.
    pub(crate) fn new<'a>(topics: impl IntoIterator<Item = (&'a TopicName, &'a TopicMetadata)>) -> Self {
        let mut builder = SegmentBuilder::default();
        topics.into_iter().for_each(|(name, topic)| builder.push(name, topic));
        builder.finish()
    }

    /// Returns whether all names of `other` sort after those of this segment.
    fn is_before(&self, other: &Self) -> bool {
        self.len() == 0 || other.len() == 0 || self.names.get(self.len() - 1) < other.names.get(0)
    }

    /// Merges segments, each given with its hidden ranks, which are left out. Later segments override earlier
    /// ones. Takes time linear in the topics and properties.
    pub(crate) fn merged(segments: &[(&Self, &RoaringBitmap)]) -> Self {
        let topics: usize = segments.iter().map(|(segment, _)| segment.len() as usize).sum();
        let bytes = segments.iter().map(|(segment, _)| segment.names.bytes(0..segment.len())).sum();
        let mut merged = Self { names: Arena::with_capacity(topics, bytes), ..Self::default() };
        let in_order = segments.is_sorted_by(|(a, _), (b, _)| a.is_before(b));
        let mut heads = vec![0_u32; segments.len()];
        let mut maps: Vec<Vec<u32>> =
            segments.iter().map(|(segment, _)| vec![REMOVED; segment.len() as usize]).collect();
        loop {
            for (head, (segment, hidden)) in heads.iter_mut().zip(segments) {
                while *head < segment.len() && hidden.contains(*head) {
                    *head += 1;
                }
            }
            let remaining = segments.iter().zip(&heads).enumerate();
            let mut remaining = remaining.filter(|(_, ((segment, _), head))| **head < segment.len());
            let first = match in_order {
                true => remaining.next(),
                false => remaining.min_by_key(|(_, ((segment, _), head))| segment.names.get(**head)),
            };
            let Some((source, ((segment, _), head))) = first else { break };
            let head = *head;
            let partitions = segment.partitions(head);
            let n_properties = segment.n_properties[head as usize];
            let system = segment.system.contains(head);
            let rank = merged.push(segment.names.get(head), partitions, n_properties, system);
            maps[source][head as usize] = rank;
            heads[source] += 1;
        }
        let mut postings = PostingsBuilder::default();
        for ((segment, _), map) in segments.iter().zip(&maps) {
            postings.extend(&segment.postings, |rank| Some(map[rank as usize]).filter(|new| *new != REMOVED));
        }
        merged.finish(postings)
    }

    fn push(&mut self, name: &str, partitions: Option<u32>, n_properties: u16, system: bool) -> u32 {
        let rank = self.len();
        debug_assert!(rank == 0 || self.names.get(rank - 1) < name, "{name} is out of order");
        self.names.push(name);
        if let Some(partitions) = partitions {
            self.partitioned.insert(rank);
            self.partitions.push(partitions);
        }
        if system {
            self.system.insert(rank);
        }
        self.n_properties.push(n_properties);
        self.astral |= is_astral(name);
        rank
    }

    fn finish(mut self, postings: PostingsBuilder) -> Self {
        self.postings = postings.finish(self.len() as usize);
        self.names.shrink();
        self.partitions.shrink_to_fit();
        self.n_properties.shrink_to_fit();
        self.first_persistent = self.names.lower_bound(0..self.len(), b"persistent://");
        self
    }

    pub(crate) fn len(&self) -> u32 {
        self.names.len()
    }

    /// Returns a topic's partition count, or `None` if it is not partitioned.
    pub(crate) fn partitions(&self, rank: u32) -> Option<u32> {
        self.partitioned.contains(rank).then(|| self.partitions[self.partitioned.rank(rank) as usize - 1])
    }

    /// Returns whether the stored metadata at `rank` equals `topic`.
    pub(crate) fn has_metadata(&self, rank: u32, topic: &TopicMetadata) -> bool {
        self.partitions(rank) == topic.partitions
            && self.n_properties[rank as usize] == property_count(topic)
            && topic.properties.iter().all(|(key, value)| self.postings.has(key, value, rank))
    }

    /// Returns the approximate memory use in bytes.
    pub(crate) fn memory(&self) -> usize {
        let columns = self.partitions.capacity() * 4 + self.n_properties.capacity() * 2;
        let bitmaps = self.partitioned.serialized_size() + self.system.serialized_size();
        self.names.memory() + columns + bitmaps + self.postings.memory()
    }
}

#[derive(Default)]
pub(crate) struct SegmentBuilder {
    segment: Segment,
    postings: PostingsBuilder,
}

impl SegmentBuilder {
    /// Adds a topic whose name sorts after the [last](Self::last) one.
    pub(crate) fn push(&mut self, name: &TopicName, topic: &TopicMetadata) {
        let rank =
            self.segment.push(name.as_str(), topic.partitions, property_count(topic), name.is_system());
        for (key, value) in topic.properties.iter() {
            self.postings.push(rank, key, value);
        }
    }

    pub(crate) fn last(&self) -> Option<&str> {
        self.segment.len().checked_sub(1).map(|rank| self.segment.names.get(rank))
    }

    pub(crate) fn finish(self) -> Segment {
        self.segment.finish(self.postings)
    }
}

/// Marks a removed topic in a map from old to new ranks.
const REMOVED: u32 = u32::MAX;

/// Returns whether a name has a character above U+FFFF. Other names have the same order in UTF-8 and UTF-16.
pub(crate) fn is_astral(name: &str) -> bool {
    name.bytes().any(|byte| byte >= 0xF0)
}

/// Returns the number of properties, saturating at `u16::MAX`. The broker allows only a thousand.
fn property_count(topic: &TopicMetadata) -> u16 {
    u16::try_from(topic.properties.iter().count()).unwrap_or(u16::MAX)
}
