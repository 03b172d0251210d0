//! Disk space reserve for when the disk is full.
//!
//! Every operation that frees space (an acknowledgement, a deletion, an offload) must first persist a record.
//! A reserve file therefore holds some space and is deleted when no other space is left. From then on, all
//! writes except appends are accepted, until there is enough space to recreate the file.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::SPACE_PROBE_BYTES;

const RESERVE_FILE: &str = "reserve";

/// Size of the reserve: enough for the engine to flush its memtables.
const RESERVE_BYTES: u64 = 64 << 20;
/// A reserve is held only on a disk that is at least this many times its size.
const MIN_DISK_TO_RESERVE_RATIO: u64 = 4;

/// Allocates the reserve in a data directory if that leaves space for entries, and releases it otherwise.
/// Returns whether there is space for entries.
///
/// # Errors
/// Fails if the file system's free space cannot be queried or the file cannot be removed.
pub(super) fn allocate_or_release(dir: &Path) -> io::Result<bool> {
    let (disk, path) = (statvfs(dir)?, dir.join(RESERVE_FILE));
    if disk.f_blocks.saturating_mul(disk.f_frsize) < RESERVE_BYTES * MIN_DISK_TO_RESERVE_RATIO {
        return Ok(true);
    }
    // The file may not exist yet. `blocks` counts units of 512 bytes.
    let reserved_bytes = fs::metadata(&path).map_or(0, |file| file.blocks() * 512);
    if disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(reserved_bytes)
        < RESERVE_BYTES + 2 * SPACE_PROBE_BYTES as u64
    {
        if reserved_bytes > 0 {
            fs::remove_file(path)?;
        }
        return Ok(false);
    }
    // The file length stays zero, so a copy of the directory gets an empty file.
    let allocate = |file| Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, RESERVE_BYTES)?);
    if reserved_bytes < RESERVE_BYTES
        && let Err(error) = File::create(path).and_then(allocate)
    {
        tracing::info!(%error, "cannot allocate the disk space reserve; continuing without it");
    }
    Ok(true)
}
