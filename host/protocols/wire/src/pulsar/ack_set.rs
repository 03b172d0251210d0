//! Ack sets: Pulsar's encoding of the unacknowledged messages of a batch.
//!
//! An ack set is a bit set in 64-bit words, lowest first. **A set bit marks an unacknowledged message.**
//! Trailing zero words may be omitted, so an empty set means that the whole batch is acknowledged.

/// Returns the unacknowledged indexes of a batch of `len` messages. Bits beyond `len` are ignored.
pub fn unacked(words: &[i64], len: u32) -> Vec<u32> {
    (0..len).filter(|index| is_unacked(words, *index)).collect()
}

/// Returns whether the message at `index` is unacknowledged.
pub fn is_unacked(words: &[i64], index: u32) -> bool {
    let word = usize::try_from(index / 64).ok().and_then(|word| words.get(word));
    word.is_some_and(|word| word >> (index % 64) & 1 == 1)
}

/// Returns the lowest unacknowledged index.
pub fn first_unacked(words: &[i64]) -> Option<u32> {
    let (word_index, word) = words.iter().enumerate().find(|(_, word)| **word != 0)?;
    u32::try_from(word_index * 64).ok()?.checked_add(word.trailing_zeros())
}

/// Returns the ack set in which exactly these indexes are unacknowledged.
pub fn from_unacked(indexes: impl IntoIterator<Item = u32>) -> Vec<i64> {
    let mut words = Vec::new();
    for index in indexes {
        let word = index as usize / 64;
        if word >= words.len() {
            words.resize(word + 1, 0);
        }
        words[word] |= 1_i64 << (index % 64);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(words: &[i64], len: u32, indexes: &[u32]) {
        assert_eq!(unacked(words, len), indexes);
        assert_eq!(first_unacked(words), indexes.first().copied());
        assert_eq!(from_unacked(indexes.iter().copied()), words);
    }

    #[test]
    fn set_bit_marks_unacknowledged_message() {
        check(&[0b101], 3, &[0, 2]);
    }

    #[test]
    fn words_are_ordered_lowest_first() {
        check(&[i64::MIN, 1], 100, &[63, 64]);
        check(&[0, 0, 2], 200, &[129]);
    }

    #[test]
    fn fully_acknowledged_batch_has_no_words() {
        check(&[], 10, &[]);
    }

    #[test]
    fn omitted_words_are_zero() {
        assert_eq!(unacked(&[1], 200), [0]);
    }

    #[test]
    fn bits_beyond_batch_are_ignored() {
        assert_eq!(unacked(&[-1], 3), [0, 1, 2]);
    }
}
