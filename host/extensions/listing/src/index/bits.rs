//! Dense bitset of ranks, for property values that many topics share.

use std::ops::Range;

use roaring::RoaringBitmap;

/// A set of ranks with one bit per topic. Intersection processes about 64 topics per nanosecond.
#[derive(Debug)]
pub(crate) struct BitSet {
    words: Box<[u64]>,
    /// The number of ranks.
    pub(crate) len: usize,
}

const BITS: u32 = u64::BITS;

impl BitSet {
    /// Creates a set from sorted ranks.
    pub(crate) fn new(ranks: &[u32]) -> Self {
        let words = ranks.last().map_or(0, |last| last / BITS + 1);
        let mut words = vec![0; words as usize].into_boxed_slice();
        for rank in ranks {
            words[(rank / BITS) as usize] |= 1 << (rank % BITS);
        }
        Self { words, len: ranks.len() }
    }

    pub(crate) fn contains(&self, rank: u32) -> bool {
        self.words.get((rank / BITS) as usize).is_some_and(|word| word >> (rank % BITS) & 1 == 1)
    }

    /// Returns the sorted ranks in `within` that are in all of the sets. There must be at least one set.
    pub(crate) fn intersect(sets: &[&Self], within: Range<u32>) -> Vec<u32> {
        // A chunk of this many words fits in the L1 cache.
        const CHUNK_WORDS: usize = 512;
        let mut found = Vec::new();
        let Some((first, others)) = sets.split_first() else { return found };
        let shortest = sets.iter().map(|set| set.words.len()).min().unwrap_or(0);
        let end = (within.end.div_ceil(BITS) as usize).min(shortest);
        let mut at = (within.start / BITS) as usize;
        let mut chunk = [0; CHUNK_WORDS];
        while at < end {
            let words = &mut chunk[..CHUNK_WORDS.min(end - at)];
            words.copy_from_slice(&first.words[at..at + words.len()]);
            for other in others {
                for (word, other) in words.iter_mut().zip(&other.words[at..]) {
                    *word &= other;
                }
            }
            let mut next = found.len();
            found.resize(next + 2 * words.len(), 0);
            for (word, number) in words.iter().zip(at as u32..) {
                let (first, second) = (number * BITS, word & word.wrapping_sub(1));
                // Few words have more than two bits set. Write two ranks unconditionally, because a branch
                // would be unpredictable.
                found[next] = first + word.trailing_zeros();
                found[next + 1] = first + second.trailing_zeros();
                next += usize::from(*word != 0) + usize::from(second != 0);
                let mut remaining = second & second.wrapping_sub(1);
                if remaining != 0 {
                    found.resize(found.len() + BITS as usize, 0);
                }
                while remaining != 0 {
                    found[next] = first + remaining.trailing_zeros();
                    next += 1;
                    remaining &= remaining - 1;
                }
            }
            found.truncate(next);
            at += words.len();
        }
        // The bounds of the range may fall within a word.
        found.truncate(found.partition_point(|rank| *rank < within.end));
        found.drain(..found.partition_point(|rank| *rank < within.start));
        found
    }

    /// Converts the set to the bitmap type that listers use.
    pub(crate) fn to_bitmap(&self) -> RoaringBitmap {
        let bytes: Vec<u8> = self.words.iter().flat_map(|word| word.to_le_bytes()).collect();
        RoaringBitmap::from_lsb0_bytes(0, &bytes)
    }

    /// Returns the memory use in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.words.len() * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn ranks() -> impl Strategy<Value = BTreeSet<u32>> {
        proptest::collection::btree_set(0_u32..40_000, 0..300)
    }

    proptest! {
        #[test]
        fn intersection_matches_btree_set(sets in proptest::collection::vec(ranks(), 1..4), start in 0_u32..40_000, length in 0_u32..40_000) {
            let within = start..start + length;
            let bits: Vec<BitSet> =
                sets.iter().map(|set| BitSet::new(&set.iter().copied().collect::<Vec<_>>())).collect();
            let common = sets[0].iter().copied();
            let common = common.filter(|rank| within.contains(rank) && sets.iter().all(|set| set.contains(rank)));
            let expected: Vec<u32> = common.collect();
            prop_assert_eq!(BitSet::intersect(&bits.iter().collect::<Vec<_>>(), within), expected);
            for (bits, set) in bits.iter().zip(&sets) {
                prop_assert!(bits.to_bitmap().iter().eq(set.iter().copied()));
                prop_assert!(BitSet::intersect(&[bits], 0..u32::MAX).iter().eq(set));
                prop_assert!((start..start + 100).all(|rank| bits.contains(rank) == set.contains(&rank)));
            }
        }
    }
}
