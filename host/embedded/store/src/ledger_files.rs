//! Ledger files, which store the payloads of entries that arrive in bulk.
//!
//! The engine writes each value to its journal, holds it in a memtable, flushes it, and rewrites it in every
//! compaction. That suits a few entries for each of 10,000 topics, which share one sync. Bulk data for one
//! ledger is instead written once, at the end of `ledgers/TOPIC/LEDGER`, and the engine stores only the run
//! headers, which point into that file. Seeking and counting therefore never open a file, and deleting a
//! ledger frees its disk space immediately.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `writing` | Which entries go into files, and which syncs they need |
//! | `recovery` | Reconciliation of files and run headers after a crash |
//!
//! Only a few files stay open, for a pending sync or the next read, so memory and descriptor use do not grow
//! with the number of ledgers. The engine stores about 100 bytes for each 64 KiB of a file, plus 8 bytes per
//! entry.

mod recovery;
mod writing;

#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use weir_bucket::read_at;
use weir_files::{if_found, sync_directory};

use crate::cache;
use crate::entries::{LedgerId, TopicId};
use crate::error::StoreError;
use crate::layout::{Body, Extent, MAX_FILE_RUN_BYTES, Run};

pub(crate) use recovery::Truncation;
use writing::UnsyncedFile;
pub(crate) use writing::{LedgerSlice, MIN_FILE_WRITE_BYTES};

/// Capacity of the cache of recently read runs, in bytes. A reader that fetches a few entries at a time reads
/// the same run repeatedly, and tailing subscriptions follow each other closely. The page cache covers
/// everything else.
const RUN_CACHE_BYTES: usize = 4 << 20;

/// Number of files kept open after a read. Kernel read-ahead depends on the access history of each open file,
/// so catch-up reads take 50% longer if the file is reopened every time.
const MAX_OPEN_READ_FILES: usize = 32;

/// The ledger files of one store.
pub(crate) struct LedgerFiles {
    dir: PathBuf,
    /// Cache of run bodies, keyed by ledger and extent.
    run_cache: Cache<(LedgerId, Extent), Bytes, BodyWeighter>,
    /// Held while pending files are synced. Lock it before `unsynced`. The kernel reports a sync failure only
    /// once, so the error is stored here.
    syncing: Mutex<Result<(), StoreError>>,
    /// Held only briefly.
    unsynced: Mutex<HashMap<LedgerId, UnsyncedFile>>,
    /// For each ledger in a failed group commit, the first entry of that group. Held only briefly.
    failed_entries: Mutex<HashMap<LedgerId, u64>>,
    /// Recently read files, most recent last. Held only briefly.
    recently_read: Mutex<VecDeque<(LedgerId, File)>>,
    removal_count: AtomicU64,
}

/// Reader for the bodies of one topic's runs, whether they are inline or in a ledger file.
pub(crate) struct BodyReader<'a> {
    files: &'a LedgerFiles,
    topic: TopicId,
    /// The most recently read file and its ledger.
    open: Option<(LedgerId, File)>,
    /// Removal count before any file was opened.
    removal_count: u64,
}

#[derive(Clone, Copy)]
struct BodyWeighter;

impl<K> Weighter<K, Bytes> for BodyWeighter {
    fn weight(&self, _: &K, body: &Bytes) -> u64 {
        (size_of::<K>() + body.len()) as u64
    }
}

impl LedgerFiles {
    /// Opens the ledger files in a directory, creating the directory if necessary.
    pub(crate) fn open(dir: PathBuf) -> io::Result<Self> {
        if !dir.try_exists()? {
            fs::create_dir(&dir)?;
            sync_dir(&dir.join(".."))?;
        }

        Ok(Self {
            dir,
            run_cache: cache::new(RUN_CACHE_BYTES / MAX_FILE_RUN_BYTES, RUN_CACHE_BYTES as u64, BodyWeighter),
            syncing: Mutex::new(Ok(())),
            unsynced: Mutex::default(),
            failed_entries: Mutex::default(),
            recently_read: Mutex::default(),
            removal_count: AtomicU64::new(0),
        })
    }

    pub(crate) fn body_reader(&self, topic: TopicId) -> BodyReader<'_> {
        BodyReader { files: self, topic, open: None, removal_count: self.removal_count() }
    }

    /// Returns a counter that increases before a file is removed. An engine snapshot does not keep ledger
    /// files alive, so a reader whose read fails must retry if the counter has increased since it took its
    /// snapshot.
    pub(crate) fn removal_count(&self) -> u64 {
        self.removal_count.load(Ordering::SeqCst)
    }

    /// Durably removes the file of a hidden ledger, if there is one.
    pub(crate) fn remove(&self, id: LedgerId) -> io::Result<()> {
        self.unlink(id)?;
        sync_dir(&self.topic_dir(id.topic))
    }

    /// Durably removes the files of all of a topic's ledgers below `floor`. Calls `should_continue` before
    /// each file. Returns whether all were removed.
    pub(crate) fn remove_below(
        &self,
        topic: TopicId,
        floor: u64,
        should_continue: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        // List the directory instead of the ledger rows: a crash can leave a file whose ledger row was never
        // persisted.
        let dir = self.topic_dir(topic);
        for file in if_found(fs::read_dir(&dir))?.into_iter().flatten() {
            if let Ok(ledger) = file?.file_name().to_string_lossy().parse()
                && ledger < floor
            {
                if !should_continue() {
                    return Ok(false);
                }
                self.unlink(LedgerId { topic, ledger })?;
            }
        }
        sync_dir(&dir).map(|()| true)
    }

    /// Like [`remove_below`](Self::remove_below), for all of a topic's files and its directory.
    pub(crate) fn remove_topic(
        &self,
        topic: TopicId,
        should_continue: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        let is_empty = self.remove_below(topic, u64::MAX, should_continue)?;
        if is_empty && if_found(fs::remove_dir_all(self.topic_dir(topic)))?.is_some() {
            sync_dir(&self.dir)?;
        }
        Ok(is_empty)
    }

    fn unlink(&self, id: LedgerId) -> io::Result<()> {
        self.removal_count.fetch_add(1, Ordering::SeqCst);
        if_found(fs::remove_file(self.path(id)))?;
        // An open file keeps its disk space. The second increment stops readers that already opened it from
        // caching the handle.
        self.removal_count.fetch_add(1, Ordering::SeqCst);
        while self.take_open(id).is_some() {}
        Ok(())
    }

    fn take_open(&self, id: LedgerId) -> Option<File> {
        let mut open = self.recently_read.lock();
        let index = open.iter().rposition(|(other, _)| *other == id)?;
        open.remove(index).map(|(_, file)| file)
    }

    fn topic_dir(&self, topic: TopicId) -> PathBuf {
        self.dir.join(topic.0.to_string())
    }

    fn path(&self, id: LedgerId) -> PathBuf {
        self.topic_dir(id.topic).join(id.ledger.to_string())
    }
}

impl BodyReader<'_> {
    /// Returns the concatenated payloads of a run's entries.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the file is missing or its content is corrupt. Also fails if the
    /// disk cannot be read.
    pub(crate) fn body(&mut self, run: &Run) -> Result<Bytes, StoreError> {
        match run.body() {
            Body::Inline(bytes) => Ok(bytes.clone()),
            Body::InFile(extent) => {
                let id = LedgerId { topic: self.topic, ledger: run.first().ledger };
                self.files.run_cache.get_or_insert_with(&(id, *extent), || self.read(id, *extent))
            }
        }
    }

    fn read(&mut self, id: LedgerId, extent: Extent) -> Result<Bytes, StoreError> {
        let files = self.files;
        let damaged = |problem: &str| StoreError::damaged(&format!("{} {problem}", files.path(id).display()));
        let current = self.open.take().filter(|(last, _)| *last == id).map(|(_, file)| file);
        let file = match current.or_else(|| files.take_open(id)) {
            Some(file) => file,
            None => if_found(File::open(files.path(id)))?.ok_or_else(|| damaged("is missing"))?,
        };
        let (_, file) = self.open.insert((id, file));
        read_body(file, extent)?
            .ok_or_else(|| damaged(&format!("is corrupt at bytes {} to {}", extent.position, extent.end())))
    }
}

impl Drop for BodyReader<'_> {
    fn drop(&mut self) {
        let Some(last) = self.open.take() else { return };
        let mut open = self.files.recently_read.lock();
        if self.files.removal_count() == self.removal_count {
            if open.len() == MAX_OPEN_READ_FILES {
                open.pop_front();
            }
            open.push_back(last);
        }
    }
}

/// Reads a run's body. Returns `None` if it is truncated or corrupt.
fn read_body(file: &File, extent: Extent) -> io::Result<Option<Bytes>> {
    Ok(read_at(file, extent.position, extent.length as usize)?.filter(|body| extent.matches(body)))
}

/// Ignores a missing directory: a topic has none before its first file or after its deletion.
fn sync_dir(dir: &Path) -> io::Result<()> {
    if_found(sync_directory(dir)).map(drop)
}
