//! Notes for rollbacks: `rollback-notes/SHA256/SHA256`, named by a group and a key. The last writer wins, and the content is
//! opaque here. All methods block, and fail if the store does.

use std::collections::BTreeSet;
use std::io;

use super::AuditLog;
use super::history::folder_in;

const FOLDER: &str = "rollback-notes";

const MAX_NOTE_BYTES: u64 = 4 << 20;

/// Number of keys up to which each is requested, even if it has no note. For more, a listing takes fewer requests.
const MAX_UNLISTED_KEYS: usize = 500;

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

    /// Returns the notes that exist for some keys of a group, and reads no others.
    pub fn notes(&self, group: &str, keys: &[String]) -> io::Result<Vec<Vec<u8>>> {
        let mut names = BTreeSet::from_iter(keys.iter().map(|key| name(group, key)));
        // The listing only saves requests, and a group can be too large for one.
        if names.len() > MAX_UNLISTED_KEYS
            && let Ok(listed) = self.list_notes(group)
        {
            names.retain(|name| listed.contains(name));
        }
        self.read_notes(names)
    }

    /// Returns all notes of a group.
    pub fn all_notes(&self, group: &str) -> io::Result<Vec<Vec<u8>>> {
        self.read_notes(self.list_notes(group)?)
    }

    fn list_notes(&self, group: &str) -> io::Result<BTreeSet<String>> {
        let folder = folder_in(FOLDER, group);
        Ok(self.0.bucket.list(&folder)?.iter().map(|object| format!("{folder}/{}", object.name)).collect())
    }

    fn read_notes(&self, names: BTreeSet<String>) -> io::Result<Vec<Vec<u8>>> {
        let read =
            self.0.bucket.each(&Vec::from_iter(names), |name| self.0.bucket.read(name, MAX_NOTE_BYTES))?;
        Ok(read.into_iter().flatten().map(Vec::from).collect())
    }
}
