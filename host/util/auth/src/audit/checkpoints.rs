//! The checkpoints of recent changes: `checkpoints/SHA256/MILLISECONDS-ID.json`. Their content is opaque here. All methods block.

use std::io;
use std::ops::RangeInclusive;

use super::AuditLog;
use super::history::folder_in;

const FOLDER: &str = "checkpoints";

/// Number of checkpoints that are kept under one key.
const KEPT_CHECKPOINTS: usize = 1000;

const MAX_CHECKPOINT_BYTES: u64 = 64 << 20;

fn name(key: &str, time: u64, id: u64) -> String {
    format!("{}/{time:015}-{id:016x}.json", folder_in(FOLDER, key))
}

impl AuditLog {
    /// Stores a checkpoint under a key, and deletes that key's oldest ones. It replaces one with the same time and id.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn store_checkpoint(&self, key: &str, time: u64, id: u64, json: &[u8]) -> io::Result<()> {
        self.0.bucket.put(&name(key, time, id), json)?;
        for (_, name) in self.list_checkpoints(key)?.into_iter().skip(KEPT_CHECKPOINTS) {
            self.0.bucket.delete(&name)?;
        }
        Ok(())
    }

    /// Deletes a checkpoint, if it exists.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn delete_checkpoint(&self, key: &str, time: u64, id: u64) -> io::Result<()> {
        self.0.bucket.delete(&name(key, time, id))
    }

    /// Returns the newest checkpoint of a key and a period that `select` accepts.
    ///
    /// # Errors
    /// Fails if the store does, or with `NotFound` if none is accepted and some of the period may have been deleted.
    pub fn find_checkpoint<T>(
        &self,
        key: &str,
        period: &RangeInclusive<u64>,
        mut select: impl FnMut(&[u8]) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let all = self.list_checkpoints(key)?;
        for (_, name) in all.iter().filter(|(time, _)| period.contains(time)) {
            let json = self.0.bucket.read(name, MAX_CHECKPOINT_BYTES)?;
            if let Some(found) = json.as_deref().and_then(&mut select) {
                return Ok(Some(found));
            }
        }
        match all.get(KEPT_CHECKPOINTS - 1) {
            Some((oldest, _)) if oldest > period.start() => Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("only the last {KEPT_CHECKPOINTS} changes and rewinds are kept"),
            )),
            _ => Ok(None),
        }
    }

    /// Returns the time and the object of each, newest first.
    fn list_checkpoints(&self, key: &str) -> io::Result<Vec<(u64, String)>> {
        let folder = folder_in(FOLDER, key);
        let objects = self.0.bucket.list(&folder)?;
        let mut all = Vec::from_iter(objects.iter().filter_map(|object| {
            let time: u64 = object.name.split_once('-')?.0.parse().ok()?;
            Some((time, format!("{folder}/{}", object.name)))
        }));
        all.sort_unstable_by(|a, b| b.cmp(a));
        Ok(all)
    }
}
