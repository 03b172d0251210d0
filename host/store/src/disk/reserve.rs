//! Room that is kept back for when the disk is full.
//!
//! Whatever gives room back is written down first: an acknowledgement, a deletion, an offload. So a file holds some, and
//! goes when nothing else is left. From then on all is written but entries, until there is room for the file again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::ROOM_BYTES;

const FILE: &str = "reserve";

/// Enough for the engine to write out what it holds in memory …
const BYTES: u64 = 64 << 20;
/// … on a disk that has so many times as much.
const SHARE: u64 = 4;

/// Holds the reserve in a data folder if that leaves room for entries, and gives it up if not. Says whether there is room
/// for entries.
///
/// # Errors
/// When the file system does not say what it has, or the file cannot be removed.
pub(super) fn hold_or_give_up(folder: &Path) -> io::Result<bool> {
    let (disk, path) = (statvfs(folder)?, folder.join(FILE));
    if disk.f_blocks.saturating_mul(disk.f_frsize) < BYTES * SHARE {
        return Ok(true);
    }
    // There may be none yet. Its blocks are counted in 512 bytes.
    let held = fs::metadata(&path).map_or(0, |file| file.blocks() * 512);
    if disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(held) < BYTES + 2 * ROOM_BYTES as u64 {
        if held > 0 {
            fs::remove_file(path)?;
        }
        return Ok(false);
    }
    // Without a length, it is empty to whoever copies the folder.
    let take = |file| Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, BYTES)?);
    if held < BYTES
        && let Err(error) = File::create(path).and_then(take)
    {
        tracing::info!(%error, "no room is kept back for when the disk is full");
    }
    Ok(true)
}
