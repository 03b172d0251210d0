//! Notes for rollbacks: `rollback-notes/SHA256/SHA256`, named by a group and a key. The last writer wins, and the content is
//! opaque here. All methods block, and fail if the store does.

use std::io;
use std::time::SystemTime;

use super::AuditLog;
use super::history::folder_in;

const FOLDER: &str = "rollback-notes";

const MAX_NOTE_BYTES: u64 = 4 << 20;

fn name(group: &str, key: &str) -> String {
    folder_in(&folder_in(FOLDER, group), key)
}

impl AuditLog {
    /// Creates or replaces a note, or deletes it if `json` is `None`.
    pub fn set_note(&self, group: &str, key: &str, json: Option<&[u8]>) -> io::Result<()> {
        match json {
            Some(json) => self.0.bucket.put(&name(group, key), json),
            None => self.0.bucket.delete(&name(group, key)),
        }
    }

    /// Returns a note, if it exists.
    pub fn note(&self, group: &str, key: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.bucket.read(&name(group, key), MAX_NOTE_BYTES)?.map(Vec::from))
    }

    /// Returns the notes of a group that were written at or after a time, by the store's clock.
    pub fn notes(&self, group: &str, since: SystemTime) -> io::Result<Vec<Vec<u8>>> {
        let folder = folder_in(FOLDER, group);
        let mut listed = self.0.bucket.list(&folder)?;
        listed.retain(|object| object.modified >= since);
        let read = self.each(&listed, |object| {
            self.0.bucket.read(&format!("{folder}/{}", object.name), MAX_NOTE_BYTES)
        })?;
        Ok(read.into_iter().flatten().map(Vec::from).collect())
    }
}
