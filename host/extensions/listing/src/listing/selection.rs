//! Topic selection for one client's response. The names are copied only once, as the last step.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use weir_types::TopicName;

use super::{ListResponse, MAX_INLINE_NAMES};
use crate::hash::{hash_of_chunks, utf16_order};
use crate::index::view::{MatchTimer, View, without_domain};
use crate::index::{Part, is_astral};
use crate::names::{Buffer, BufferPool, Names};
use crate::pattern::{MatchError, Pattern};

#[derive(Debug)]
pub(super) struct Selection {
    view: Arc<View>,
    custom_names: Arc<Vec<TopicName>>,
    /// The chunks in topic order, whether they were selected in parallel or in one pass.
    chunks: Vec<SelectionChunk>,
    /// Whether the selection is exactly the topics that match the client's pattern.
    pub(super) filtered: bool,
}

/// The topics selected in one pass.
#[derive(Debug, Default)]
pub(super) struct SelectionChunk {
    /// Ranks of non-partitioned topics in the large segment.
    ranks: Vec<Range<u32>>,
    /// The byte spans of their names. Empty if they must be recomputed.
    spans: Vec<Range<usize>>,
    /// All other topics.
    others: Vec<OtherTopic>,
    /// Number of names.
    count: usize,
    /// Total length of the names, including a comma for each.
    bytes: usize,
    /// Time spent searching for the client's properties.
    pub(super) search_time: Duration,
    /// Whether system topics are included.
    system: bool,
}

#[derive(Clone, Copy, Debug)]
enum OtherTopic {
    /// A topic ID in the snapshot.
    Topic(u32),
    /// An index into the lister's custom names.
    Custom(usize),
}

/// A consecutive run of a response's names, and its CRC.
pub(super) struct WrittenNames {
    names: Buffer,
    crc: u32,
}

/// Memory per name in addition to its bytes, for its end offset. A frame or text needs less.
const NAME_OVERHEAD: usize = size_of::<usize>();

impl SelectionChunk {
    pub(super) fn new(system: bool) -> Self {
        Self { system, ..Self::default() }
    }

    /// Adds the topics of `range` that match `engine`, or all of them without a pattern. The range must be
    /// within one segment and come after those added before.
    pub(super) fn add_range(
        &mut self,
        view: &View,
        range: &Range<u32>,
        engine: Option<&Pattern>,
        timer: &mut MatchTimer,
        ids: impl Iterator<Item = u32>,
    ) -> Result<(), MatchError> {
        let Some((part, _)) = view.snapshot.part(range.start) else { return Ok(()) };
        // If the large segment is empty, the next one starts at the same ID.
        let large = range.start < view.snapshot.large().len();
        let segment = &part.segment;
        let hides_system = !self.system && !segment.system.is_empty();
        // Every topic in the range is listed under its stored name.
        let plain = large && !hides_system && part.hidden.is_empty() && segment.partitioned.is_empty();
        if plain && engine.is_none() {
            self.extend(ids.map(|id| id - part.first));
            return Ok(());
        }
        for id in ids {
            let rank = id - part.first;
            if let Some(pattern) = engine {
                let name = part.segment.names.get(rank);
                if !timer.is_match(pattern, without_domain(name))? {
                    continue;
                }
            }
            if plain {
                self.push(rank);
            } else if !(part.hidden.contains(rank) || hides_system && segment.system.contains(rank)) {
                let partitioned = part.segment.partitioned.contains(rank);
                if large && !partitioned { self.push(rank) } else { self.add_other(part, id) }
            }
        }
        Ok(())
    }

    fn push(&mut self, rank: u32) {
        match self.ranks.last_mut() {
            Some(last) if last.end == rank => last.end += 1,
            _ => self.ranks.push(rank..rank + 1),
        }
    }

    /// Adds a possibly large number of ranks.
    fn extend(&mut self, mut ranks: impl Iterator<Item = u32>) {
        let Some(first) = ranks.next() else { return };
        self.push(first);
        let Some(mut last) = self.ranks.pop() else { return };
        for rank in ranks {
            if rank == last.end {
                last.end += 1;
            } else {
                self.ranks.push(last);
                last = rank..rank + 1;
            }
        }
        self.ranks.push(last);
    }

    fn add_other(&mut self, part: &Part, id: u32) {
        let rank = id - part.first;
        let length = part.segment.names.bytes(rank..rank + 1);
        let partitions = part.segment.partitions(rank).map(|n| n as usize);
        self.count = self.count.saturating_add(partitions.unwrap_or(1));
        let one = length + partitions.map_or(0, |_| "-partition-".len() + 4);
        self.bytes = self.bytes.saturating_add(one.saturating_mul(partitions.unwrap_or(1)));
        self.others.push(OtherTopic::Topic(id));
    }

    pub(super) fn add_custom_names(
        &mut self,
        custom_names: &[TopicName],
        pattern: Option<&Pattern>,
        timer: &mut MatchTimer,
    ) -> Result<(), MatchError> {
        for (at, name) in custom_names.iter().enumerate() {
            if let Some(pattern) = pattern
                && !timer.is_match(pattern, name.base().without_domain())?
            {
                continue;
            }
            self.count += 1;
            self.bytes += name.as_str().len() + 1;
            self.others.push(OtherTopic::Custom(at));
        }
        Ok(())
    }

    /// Computes the byte spans and total size of the names, after all topics have been added.
    pub(super) fn measure(&mut self, view: &View) {
        self.spans = view.snapshot.large().names.spans(&self.ranks);
        self.count = self.count.saturating_add(self.ranks.iter().map(Range::len).sum());
        self.bytes = self.bytes.saturating_add(self.spans.iter().map(Range::len).sum());
    }
}

impl Selection {
    pub(super) fn new(
        view: Arc<View>,
        custom_names: Arc<Vec<TopicName>>,
        mut chunks: Vec<SelectionChunk>,
        filtered: bool,
    ) -> Self {
        chunks.retain(|chunk| chunk.count > 0);
        Self { view, custom_names, chunks, filtered }
    }

    pub(super) fn count(&self) -> usize {
        self.chunks.iter().fold(0, |sum, chunk| sum.saturating_add(chunk.count))
    }

    /// Returns the memory that the names need, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let bytes = self.chunks.iter().fold(0_usize, |sum, chunk| sum.saturating_add(chunk.bytes));
        bytes.saturating_add(self.count().saturating_mul(NAME_OVERHEAD))
    }

    /// Frees data that can be recomputed, because many selections may be waiting for memory.
    pub(super) fn release_spans(&mut self) {
        self.chunks.iter_mut().for_each(|chunk| chunk.spans = Vec::new());
    }

    /// Groups consecutive chunks whose names are written together. Returns as many groups as are worth
    /// writing in parallel, or one if names must be inserted between those of the large segment.
    pub(super) fn write_groups(&self) -> Vec<Range<usize>> {
        let n = self.chunks.len();
        let write_groups =
            if self.is_plain() { (self.count() / MAX_INLINE_NAMES).clamp(1, n.max(1)) } else { 1 };
        (0..write_groups).map(|group| group * n / write_groups..(group + 1) * n / write_groups).collect()
    }

    /// Returns whether all names can be copied from the large segment in their stored order.
    fn is_plain(&self) -> bool {
        !self.view.snapshot.large().astral && self.chunks.iter().all(|chunk| chunk.others.is_empty())
    }

    /// Writes the names of one [group](Self::write_groups).
    pub(super) fn write(&self, group: Range<usize>, pool: &BufferPool) -> WrittenNames {
        let chunks = &self.chunks[group.clone()];
        let bytes = chunks.iter().fold(0_usize, |sum, chunk| sum.saturating_add(chunk.bytes));
        let mut names = pool.take(chunks.iter().fold(0, |sum, chunk| sum.saturating_add(chunk.count)), bytes);
        if self.is_plain() {
            let large = &self.view.snapshot.large().names;
            for chunk in chunks {
                match chunk.spans.is_empty() {
                    true => large.copy(&chunk.ranks, &large.spans(&chunk.ranks), &mut names),
                    false => large.copy(&chunk.ranks, &chunk.spans, &mut names),
                }
            }
        } else {
            names = self.write_mixed(names);
        }
        if group.end == self.chunks.len() {
            // The hash covers the commas between names, but no trailing comma.
            names.joined.truncate(names.ends.last().copied().unwrap_or(0));
        }
        WrittenNames { crc: crc32c::crc32c(names.joined.as_bytes()), names }
    }

    /// Writes all names in order, inserting the other names between those of the large segment.
    fn write_mixed(&self, mut to: Buffer) -> Buffer {
        let (extras, large) = (self.extras(), self.view.snapshot.large());
        let astral = large.astral || extras.iter().any(|extra| is_astral(extra));
        let names = &large.names;
        let mut between: Vec<Range<u32>> = Vec::new();
        let mut ranges = self.chunks.iter().flat_map(|chunk| chunk.ranks.iter().cloned()).peekable();
        // The rank before which the next name is inserted.
        let mut at = 0;
        for extra in extras {
            at = names.lower_bound(at..names.len(), extra.as_bytes());
            between.clear();
            while let Some(range) = ranges.peek_mut().filter(|range| range.start < at) {
                let end = range.end.min(at);
                between.push(range.start..end);
                range.start = end;
                ranges.next_if(Range::is_empty);
            }
            names.copy(&between, &names.spans(&between), &mut to);
            to.push(&extra);
        }
        let rest: Vec<_> = ranges.collect();
        names.copy(&rest, &names.spans(&rest), &mut to);
        if astral { sorted(&to) } else { to }
    }

    /// Returns the sorted, distinct names to insert between those of the large segment. A partition's name
    /// is formatted once here, because names are compared many times.
    fn extras(&self) -> Vec<Cow<'_, str>> {
        let mut extras = Vec::new();
        for other in self.chunks.iter().flat_map(|chunk| &chunk.others) {
            let (name, partitions) = match *other {
                OtherTopic::Custom(at) => (self.custom_names[at].as_str(), None),
                OtherTopic::Topic(id) => match self.view.snapshot.part(id) {
                    Some((part, rank)) => (part.segment.names.get(rank), part.segment.partitions(rank)),
                    None => continue,
                },
            };
            match partitions {
                None => extras.push(Cow::from(name)),
                Some(n) => {
                    if let Some(names) = self.view.irregular_names(name) {
                        extras.extend(names.iter().map(|name| Cow::from(name.as_str())));
                        continue;
                    }
                    // Partition names sort as text.
                    let mut order: Vec<u32> = (0..n).collect();
                    if n > 10 {
                        order.sort_by_cached_key(u32::to_string);
                    }
                    extras.extend(order.into_iter().map(|index| format!("{name}-partition-{index}").into()));
                }
            }
        }
        extras.sort();
        // The lister may have returned both a partition and its base topic.
        extras.dedup();
        extras
    }
}

impl ListResponse {
    /// Builds a response from the written names and compares its hash with the client's. The names hold the
    /// memory permit.
    pub(super) fn new(
        written: Vec<WrittenNames>,
        filtered: bool,
        known_hash: Option<&str>,
        pool: &Arc<BufferPool>,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let hash = hash_of_chunks(written.iter().map(|group| (group.crc, group.names.joined.len())));
        let topics =
            Names::new(written.into_iter().map(|group| group.names).collect(), Arc::clone(pool), permit);
        let changed = known_hash != Some(hash.as_str());
        let topics = if changed { topics } else { Names::default() };
        Self { topics, filtered, hash, changed, warnings: Vec::new() }
    }
}

/// Sorts names by UTF-16 units.
fn sorted(buffer: &Buffer) -> Buffer {
    let mut names: Vec<&str> = buffer.iter().collect();
    names.sort_by(|a, b| utf16_order(a, b));
    let mut sorted =
        Buffer { joined: String::with_capacity(buffer.joined.len()), ends: Vec::with_capacity(names.len()) };
    names.into_iter().for_each(|name| sorted.push(name));
    sorted
}
