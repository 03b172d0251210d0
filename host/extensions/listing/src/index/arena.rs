//! String arena: many short strings stored in order in one buffer, each followed by a comma.

use std::ops::Range;

use prefetch_index::prefetch_index;

use crate::names::Buffer;

/// Strings indexed by rank, with an overhead of five bytes each.
///
/// They are stored joined by commas, the format that the topic list hash uses, so that adjacent strings can
/// be copied and hashed in one operation.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    joined: String,
    /// Start offset of each string relative to its block's base, plus one entry for the end of the last
    /// string.
    starts: Vec<u32>,
    /// Start offset of each block of [`BLOCK_LEN`] strings. A block is under 4 GiB, because a name has at
    /// most 4096 bytes.
    bases: Vec<u64>,
}

/// Prefetch distance, in ranges. Scattered strings each cause a cache miss. A larger distance gives no
/// further gain.
const PREFETCH_DISTANCE: usize = 32;

/// Number of strings per block.
const BLOCK_LEN: u32 = 1 << 16;

impl Arena {
    pub(crate) fn with_capacity(texts: usize, bytes: usize) -> Self {
        let mut starts = Vec::with_capacity(texts + 1);
        starts.push(0);
        Self { joined: String::with_capacity(bytes + texts), starts, bases: vec![0] }
    }

    /// Appends a string. The caller is responsible for the order.
    pub(crate) fn push(&mut self, text: &str) {
        if self.starts.is_empty() {
            *self = Self::with_capacity(0, 0);
        }
        self.joined.push_str(text);
        self.joined.push(',');
        let end = self.joined.len() as u64;
        if self.len().wrapping_add(1).is_multiple_of(BLOCK_LEN) {
            self.bases.push(end);
        }
        let base = self.bases.last().copied().unwrap_or(0);
        self.starts.push(u32::try_from(end - base).expect("a block of names is under 4 GiB"));
    }

    pub(crate) fn shrink(&mut self) {
        self.joined.shrink_to_fit();
        self.starts.shrink_to_fit();
    }

    pub(crate) fn len(&self) -> u32 {
        u32::try_from(self.starts.len().saturating_sub(1)).expect("ranks fit in u32")
    }

    fn start(&self, rank: u32) -> usize {
        let Some(start) = self.starts.get(rank as usize) else { return 0 };
        let base = self.bases[(rank / BLOCK_LEN) as usize];
        usize::try_from(base).expect("an in-memory offset fits in usize") + *start as usize
    }

    /// Returns the string at `rank`, which must exist.
    pub(crate) fn get(&self, rank: u32) -> &str {
        &self.joined[self.start(rank)..self.start(rank + 1) - 1]
    }

    /// Returns the byte span of each range of ranks, including the commas.
    pub(crate) fn spans(&self, ranks: &[Range<u32>]) -> Vec<Range<usize>> {
        let span = |(at, span): (usize, &Range<u32>)| {
            if let Some(upcoming) = ranks.get(at + PREFETCH_DISTANCE) {
                prefetch_index(&self.starts, upcoming.start as usize);
            }
            self.start(span.start)..self.start(span.end)
        };
        ranks.iter().enumerate().map(span).collect()
    }

    /// Appends the strings of `ranks`, whose byte spans are `spans`, to the buffer and records where each
    /// ends.
    pub(crate) fn copy(&self, ranks: &[Range<u32>], spans: &[Range<usize>], to: &mut Buffer) {
        for (at, (ranks, span)) in ranks.iter().zip(spans).enumerate() {
            if let Some(upcoming) = spans.get(at + PREFETCH_DISTANCE) {
                prefetch_index(self.joined.as_bytes(), upcoming.start);
                // Most names are shorter than a cache line, but many straddle two.
                prefetch_index(self.joined.as_bytes(), upcoming.end - 1);
            }
            let begin = to.joined.len();
            to.joined.push_str(&self.joined[span.clone()]);
            if ranks.len() == 1 {
                // The common case for a sparse set.
                to.ends.push(to.joined.len() - 1);
            } else {
                let ends =
                    (ranks.start + 1..=ranks.end).map(|next| begin + self.start(next) - span.start - 1);
                to.ends.extend(ends);
            }
        }
    }

    /// Returns the total length of the strings of `ranks`, including the commas.
    pub(crate) fn bytes(&self, ranks: Range<u32>) -> usize {
        self.start(ranks.end) - self.start(ranks.start)
    }

    /// Returns the first rank in `within` whose string is not less than `text`, or the end of `within` if
    /// there is none.
    pub(crate) fn lower_bound(&self, within: Range<u32>, text: &[u8]) -> u32 {
        self.partition_point(within, |stored| stored < text)
    }

    /// Returns the ranks in `within` whose strings start with `prefix`.
    pub(crate) fn prefix_range(&self, within: Range<u32>, prefix: &[u8]) -> Range<u32> {
        let first = self.lower_bound(within.clone(), prefix);
        let end = self.partition_point(first..within.end, |stored| stored.starts_with(prefix));
        first..end
    }

    pub(crate) fn find(&self, text: &str) -> Option<u32> {
        let at = self.lower_bound(0..self.len(), text.as_bytes());
        (at < self.len() && self.get(at) == text).then_some(at)
    }

    fn partition_point(&self, within: Range<u32>, before: impl Fn(&[u8]) -> bool) -> u32 {
        let Range { mut start, mut end } = within;
        while start < end {
            let middle = start + (end - start) / 2;
            let text = &self.joined.as_bytes()[self.start(middle)..self.start(middle + 1) - 1];
            if before(text) {
                start = middle + 1;
            } else {
                end = middle;
            }
        }
        start
    }

    /// Returns the memory use in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.joined.capacity() + self.starts.capacity() * 4 + self.bases.capacity() * 8
    }
}
