//! Integrity check of a whole object.

use std::{iter, thread};

use bytes::Bytes;

use super::ObjectError;
use super::reader::{Index, Plan, Source, check_begin, read};
use crate::aside::mapped;
use crate::entries::Counts;

/// Stored bytes per read. A larger block is read on its own.
const STEP_BYTES: usize = 4 << 20;

/// Result of a successful verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The object's index.
    pub index: Index,
    /// Total uncompressed size of the blocks, including entry headers.
    pub unpacked_bytes: u64,
}

/// Reads a whole object and checks every checksum and count. After each block, calls `progress` with the
/// offset verified so far.
///
/// # Errors
/// Returns the problem and its offset.
pub fn verify(source: &(impl Source + Sync), mut progress: impl FnMut(u64)) -> Result<Verified, ObjectError> {
    let index = Index::open(source)?;
    check_begin(source)?;
    let mut seen = Counts::default();
    thread::scope(|scope| {
        let counted = mapped(
            scope,
            blocks(&index, source),
            |block| unpacked_bytes(&index, block),
            |block| count(&index, block?),
        )?;
        for (block, counts) in index.blocks().iter().zip(counted) {
            seen = seen.plus(counts?);
            progress(block.offset + u64::from(block.length));
        }
        Ok::<_, ObjectError>(())
    })?;
    let holds = index.head().holds;
    if seen != holds {
        return Err(ObjectError::damaged(
            0,
            format!("expected the object to contain {holds:?}, but it contains {seen:?}"),
        ));
    }
    let unpacked_bytes = seen.bytes + seen.entries * super::reader::ENTRY_OVERHEAD_BYTES as u64;
    Ok(Verified { index, unpacked_bytes })
}

/// Like [`verify`], but checks only the checksums and the index, without decompressing.
pub(crate) fn verify_checksums(
    source: &impl Source,
    mut progress: impl FnMut(u64),
) -> Result<Index, ObjectError> {
    let index = Index::open(source)?;
    check_begin(source)?;
    for (block, read) in index.blocks().iter().zip(blocks(&index, source)) {
        let (plan, bytes) = read?;
        index.checked(&plan, &bytes, plan.blocks.start)?;
        progress(block.offset + u64::from(block.length));
    }
    Ok(index)
}

/// Iterates over the blocks, each with the buffer of the read that covered it.
fn blocks(index: &Index, source: &impl Source) -> impl Iterator<Item = Result<(Plan, Bytes), ObjectError>> {
    let mut next = 0;
    let steps = iter::from_fn(move || {
        let plan = index.plan(next, usize::MAX, STEP_BYTES)?;
        let read = read(source, plan.bytes.clone());
        // Stop reading after the first error.
        next = if read.is_ok() { index.in_front_of(plan.blocks.end).entries } else { u64::MAX };
        Some((plan, read))
    });
    steps.flat_map(|(Plan { bytes, blocks }, read)| {
        blocks.map(move |block| Ok((Plan { bytes: bytes.clone(), blocks: block..block + 1 }, read.clone()?)))
    })
}

fn unpacked_bytes(index: &Index, block: &Result<(Plan, Bytes), ObjectError>) -> usize {
    let Ok((Plan { blocks, .. }, _)) = block else { return 0 };
    let bytes = index.in_front_of(blocks.end).since(index.in_front_of(blocks.start)).bytes;
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn count(index: &Index, (plan, bytes): (Plan, Bytes)) -> Result<Counts, ObjectError> {
    let entries = index.decode(&plan, &bytes)?;
    let counts = entries.iter().fold(Counts::default(), |counts, entry| {
        let bytes = entry.bytes.len() as u64;
        counts.plus(Counts { entries: 1, messages: u64::from(entry.messages), bytes })
    });
    Ok(counts)
}
