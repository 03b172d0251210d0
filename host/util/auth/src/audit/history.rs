//! The histories of bindings: `binding-history/SHA256/NUMBER.json`, where the digest is that of the binding's key.
//!
//! A reader first files the pending changes of its binding, so every number that it shows is stored. In a stored
//! history, another change may have taken the object that a pending one was due. That change then goes into the next
//! object, with the number at which it belongs.

use std::fmt::Write as _;
use std::io;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use tracing::warn;
use weir_model::{BindingRevision, json};

use super::AuditLog;
use super::pending::Pending;

const MAX_ENTRY_BYTES: u64 = 64 << 20;

/// The greatest difference between the clocks of two instances that is allowed for.
const MAX_SKEW_MILLIS: u64 = 600_000;

/// A part of a history.
#[derive(Clone, Copy, Debug)]
pub enum Revisions {
    /// This many of the newest changes.
    Last(usize),
    /// The changes after the one with this number.
    After(u64),
}

/// The content of an object. The oldest objects have only the revision.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Entry {
    #[serde(flatten)]
    revision: BindingRevision,
    /// The number of its commit.
    commit: Option<u64>,
    /// The first of the objects before it that hold later changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    belongs_at: Option<u64>,
}

impl Entry {
    fn is_later_than(&self, other: &Self) -> bool {
        let (this, that) = (&self.revision, &other.revision);
        match (self.commit, this.before == that.after, this.after == that.before) {
            // Numbers start again in a store whose generations were deleted.
            (Some(_), ..) => self.commit > other.commit && this.time >= that.time,
            (None, false, true) => false,
            (None, ..) => this.time > that.time,
        }
    }
}

pub(super) fn folder(key: &str) -> String {
    folder_in("binding-history", key)
}

/// Returns the folder below `parent` that is named after the SHA-256 of a key.
pub(super) fn folder_in(parent: &str, key: &str) -> String {
    let mut folder = format!("{parent}/");
    for byte in ring::digest::digest(&ring::digest::SHA256, key.as_bytes()).as_ref() {
        write!(folder, "{byte:02x}").expect("a string accepts all text");
    }
    folder
}

#[derive(Clone, Copy)]
struct Listed {
    number: u64,
    size: u64,
}

impl AuditLog {
    /// Returns changes of the binding with this key, oldest first. Blocks.
    ///
    /// # Errors
    /// Fails if the store does, or an entry is corrupt.
    pub fn history(&self, key: &str, wanted: Revisions) -> io::Result<Vec<BindingRevision>> {
        self.settle()?.iter().try_for_each(|pending| self.file_revision(key, pending))?;
        let folder = folder(key);
        let listed = self.list_entries(&folder)?;
        let first = match wanted {
            Revisions::Last(count) => listed.len().saturating_sub(count),
            Revisions::After(number) => listed.partition_point(|it| it.number <= number),
        };
        // An entry that belongs before the wanted ones pushes another among them.
        let (mut entries, mut start, mut end) = (Vec::new(), first, listed.len());
        while start < end {
            let read = self.0.bucket.each(&listed[start..end], |it| self.read_entry(&folder, *it))?;
            let earliest = read.iter().filter_map(|entry| entry.belongs_at).min().unwrap_or(u64::MAX);
            entries.splice(..0, read);
            (start, end) = (start.min(listed.partition_point(|it| it.number < earliest)), start);
        }
        entries.sort_by_key(|it| match it.belongs_at {
            Some(number) => (number, false, it.commit),
            None => (it.revision.number, true, None),
        });
        let renumbered = entries.into_iter().zip(&listed[start..]).map(|(mut entry, listed)| {
            entry.revision.number = listed.number;
            entry.revision
        });
        Ok(renumbered.skip(first - start).collect())
    }

    /// Adds what a commit has done to one binding to its history, unless it is there.
    pub(super) fn file_revision(&self, key: &str, pending: &Pending) -> io::Result<()> {
        let Some(text) =
            pending.stored.revisions.get(key).filter(|_| !pending.is_filed.load(Ordering::Relaxed))
        else {
            return Ok(());
        };
        let parsed = json::from_slice(text.as_bytes());
        let Ok(revision) =
            parsed.inspect_err(|error| warn!(key, %error, "skipping a corrupt pending change"))
        else {
            return Ok(());
        };
        let (folder, mut entry) =
            (folder(key), Entry { revision, commit: pending.number(), belongs_at: None });
        entry.revision.time = pending.stored.audit.time;
        // Another instance may take the number first, with this change or another.
        while self.find_place(&folder, &mut entry)? {
            let name = format!("{folder}/{:010}.json", entry.revision.number);
            if self.0.bucket.create(&name, &serde_json::to_vec(&entry)?)? {
                break;
            }
        }
        Ok(())
    }

    /// Gives an entry its number, or returns false if it has been filed.
    fn find_place(&self, folder: &str, entry: &mut Entry) -> io::Result<bool> {
        let listed = self.list_entries(folder)?;
        (entry.revision.number, entry.belongs_at) = (listed.last().map_or(1, |last| last.number + 1), None);
        for listed in listed.into_iter().rev() {
            let other = match self.read_entry(folder, listed) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => continue,
                other => other?,
            };
            if (other.commit, other.revision.time) == (entry.commit, entry.revision.time) {
                return Ok(false);
            }
            if other.belongs_at.is_some() {
                continue;
            }
            if other.is_later_than(entry) {
                entry.belongs_at = Some(listed.number);
            } else if (other.commit.is_some() && other.commit < entry.commit)
                || entry.revision.time.saturating_sub(other.revision.time) > MAX_SKEW_MILLIS
            {
                break;
            }
        }
        Ok(true)
    }

    fn list_entries(&self, folder: &str) -> io::Result<Vec<Listed>> {
        let number =
            |name: &str| name.strip_suffix(".json").filter(|digits| digits.len() == 10)?.parse().ok();
        let objects = self.0.bucket.list(folder)?.into_iter();
        let mut listed = Vec::from_iter(
            objects.filter_map(|it| Some(Listed { number: number(&it.name)?, size: it.size })),
        );
        listed.sort_unstable_by_key(|it| it.number);
        Ok(listed)
    }

    fn read_entry(&self, folder: &str, listed: Listed) -> io::Result<Entry> {
        let name = format!("{folder}/{:010}.json", listed.number);
        let bytes = self.0.bucket.read(&name, listed.size.min(MAX_ENTRY_BYTES))?.unwrap_or_default();
        json::from_slice(&bytes).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{name} is corrupt: {error}"))
        })
    }
}
