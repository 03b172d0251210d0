//! Integrity check of a whole object.

use std::{iter, thread};

use bytes::Bytes;

use super::ObjectError;
use super::format::{ENTRY_HEADER_BYTES, PRELUDE_BYTES, check_prelude};
use super::reader::{ObjectIndex, ObjectSource, ReadPlan, read};
use crate::background_pool::parallel_map;
use crate::entries::Counts;

/// Stored bytes per read. A larger block is read on its own.
const READ_BYTES: usize = 4 << 20;

/// Result of a successful verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedObject {
    /// The object's index.
    pub index: ObjectIndex,
    /// Total uncompressed size of the blocks, including entry headers.
    pub uncompressed_bytes: u64,
}

/// Reads a whole object and checks every checksum and count. After each block, calls `progress` with the
/// offset verified so far.
///
/// # Errors
/// Returns the problem and its offset.
pub fn verify(
    source: &(impl ObjectSource + Sync),
    mut progress: impl FnMut(u64),
) -> Result<VerifiedObject, ObjectError> {
    let index = ObjectIndex::open(source)?;
    check_prelude(&read(source, 0..PRELUDE_BYTES as u64)?)?;
    let mut actual = Counts::default();
    thread::scope(|scope| {
        let counted = parallel_map(
            scope,
            blocks(&index, source),
            |block| uncompressed_bytes(&index, block),
            |block| count(&index, block?),
        )?;
        for (block, counts) in index.blocks().iter().zip(counted) {
            actual = actual.plus(counts?);
            progress(block.end());
        }
        Ok::<_, ObjectError>(())
    })?;
    let expected = index.metadata().contents;
    if actual != expected {
        return Err(ObjectError::damaged(
            0,
            format!("expected the object to contain {expected:?}, but it contains {actual:?}"),
        ));
    }
    let uncompressed_bytes = actual.bytes + actual.entries * ENTRY_HEADER_BYTES as u64;
    Ok(VerifiedObject { index, uncompressed_bytes })
}

/// Like [`verify`], but checks only the checksums and the index, without decompressing.
pub(crate) fn verify_checksums(
    source: &impl ObjectSource,
    mut progress: impl FnMut(u64),
) -> Result<ObjectIndex, ObjectError> {
    let index = ObjectIndex::open(source)?;
    check_prelude(&read(source, 0..PRELUDE_BYTES as u64)?)?;
    for (block, read) in index.blocks().iter().zip(blocks(&index, source)) {
        let (plan, bytes) = read?;
        index.checked_block(&plan, &bytes, plan.blocks.start)?;
        progress(block.end());
    }
    Ok(index)
}

/// Iterates over the blocks, each with the buffer of the read that covered it.
fn blocks(
    index: &ObjectIndex,
    source: &impl ObjectSource,
) -> impl Iterator<Item = Result<(ReadPlan, Bytes), ObjectError>> {
    let mut next = 0;
    let steps = iter::from_fn(move || {
        let plan = index.plan(next, usize::MAX, READ_BYTES)?;
        let read = read(source, plan.bytes.clone());
        // Stop reading after the first error.
        next = if read.is_ok() { index.counts_before_block(plan.blocks.end).entries } else { u64::MAX };
        Some((plan, read))
    });
    steps.flat_map(|(ReadPlan { bytes, blocks }, read)| {
        blocks.map(move |block| {
            Ok((ReadPlan { bytes: bytes.clone(), blocks: block..block + 1 }, read.clone()?))
        })
    })
}

fn uncompressed_bytes(index: &ObjectIndex, block: &Result<(ReadPlan, Bytes), ObjectError>) -> usize {
    let Ok((ReadPlan { blocks, .. }, _)) = block else { return 0 };
    usize::try_from(index.counts_of_blocks(blocks.clone()).bytes).unwrap_or(usize::MAX)
}

fn count(index: &ObjectIndex, (plan, bytes): (ReadPlan, Bytes)) -> Result<Counts, ObjectError> {
    let entries = index.decode(&plan, &bytes)?;
    Ok(entries
        .iter()
        .map(|entry| Counts::of_entry(entry.messages, &entry.bytes))
        .fold(Counts::default(), Counts::plus))
}
