//! The checkpoints of recent changes: `checkpoints/SHA256/MILLISECONDS.json`. Their content is opaque here. All methods block.

use std::io;
use std::ops::RangeInclusive;

use super::AuditLog;
use super::history::folder_in;

const FOLDER: &str = "checkpoints";

/// Number of checkpoints that are kept under one key.
const KEPT_CHECKPOINTS: usize = 64;

const MAX_CHECKPOINT_BYTES: u64 = 64 << 20;

fn object_name(folder: &str, time: u64) -> String {
    format!("{folder}/{time:015}.json")
}

impl AuditLog {
    /// Stores a checkpoint under a key, and deletes that key's oldest ones.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn store_checkpoint(&self, key: &str, time: u64, json: &[u8]) -> io::Result<()> {
        let folder = folder_in(FOLDER, key);
        self.0.bucket.put(&object_name(&folder, time), json)?;
        for old in self.checkpoint_times(&folder)?.into_iter().skip(KEPT_CHECKPOINTS) {
            self.0.bucket.delete(&object_name(&folder, old))?;
        }
        Ok(())
    }

    /// Returns the newest checkpoint of a key and a period that `select` accepts.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn find_checkpoint<T>(
        &self,
        key: &str,
        period: &RangeInclusive<u64>,
        select: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let folder = folder_in(FOLDER, key);
        for time in self.checkpoint_times(&folder)?.into_iter().filter(|time| period.contains(time)) {
            let json = self.0.bucket.read(&object_name(&folder, time), MAX_CHECKPOINT_BYTES)?;
            if let Some(found) = json.as_deref().and_then(&select) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Newest first.
    fn checkpoint_times(&self, folder: &str) -> io::Result<Vec<u64>> {
        let objects = self.0.bucket.list(folder)?;
        let mut times: Vec<u64> =
            objects.iter().filter_map(|object| object.name.strip_suffix(".json")?.parse().ok()).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        Ok(times)
    }
}
