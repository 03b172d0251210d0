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
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use rustix::buffer::spare_capacity;
use rustix::io::{pread, retry_on_intr};

use crate::entries::TopicId;
use crate::layout::{Body, Extent, FILED_RUN_BYTES, Run};
use crate::store::StoreError;

pub(crate) use recovery::Cut;
use writing::Unsynced;
pub(crate) use writing::{Piece, WORTH_A_WRITE};

/// Capacity of the cache of recently read runs, in bytes. A reader that fetches a few entries at a time reads
/// the same run repeatedly, and tailing subscriptions follow each other closely. The page cache covers
/// everything else.
const KEPT_BYTES: usize = 4 << 20;

/// Number of files kept open after a read. Kernel read-ahead depends on the access history of each open file,
/// so catch-up reads take 50% longer if the file is reopened every time.
const MAX_READ_LATELY: usize = 32;

/// A ledger and the topic that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LedgerId {
    pub(crate) topic: TopicId,
    pub(crate) ledger: u64,
}

/// The ledger files of one store.
pub(crate) struct Files {
    folder: PathBuf,
    /// Cache of run bodies, keyed by ledger and extent.
    kept: Cache<(LedgerId, Extent), Bytes, Size>,
    /// Held while pending files are synced. Lock it before `unsynced`. The kernel reports a sync failure only
    /// once, so the error is stored here.
    syncing: Mutex<Result<(), StoreError>>,
    /// Held only briefly.
    unsynced: Mutex<HashMap<LedgerId, Unsynced>>,
    /// For each ledger in a failed group commit, the first entry of that group. Held only briefly.
    refused: Mutex<HashMap<LedgerId, u64>>,
    /// Recently read files, most recent last. Held only briefly.
    read_lately: Mutex<VecDeque<(LedgerId, File)>>,
    n_removals: AtomicU64,
}

/// Reader for the bodies of one topic's runs, whether they are inline or in a ledger file.
pub(crate) struct Bodies<'a> {
    files: &'a Files,
    topic: TopicId,
    /// The most recently read file and its ledger.
    open: Option<(LedgerId, File)>,
    /// Removal count before any file was opened.
    n_removals: u64,
}

#[derive(Clone, Copy)]
struct Size;

impl<K> Weighter<K, Bytes> for Size {
    fn weight(&self, _: &K, body: &Bytes) -> u64 {
        (size_of::<K>() + body.len()) as u64
    }
}

impl Files {
    /// Opens the ledger files in a directory, creating the directory if necessary.
    pub(crate) fn open(folder: PathBuf) -> io::Result<Self> {
        if !folder.try_exists()? {
            fs::create_dir(&folder)?;
            sync_folder(&folder.join(".."))?;
        }
        // Half of the cache is left for runs that are read once, sequentially.
        let options = OptionsBuilder::new()
            .estimated_items_capacity(KEPT_BYTES / FILED_RUN_BYTES)
            .weight_capacity(KEPT_BYTES as u64)
            .shards(1)
            .hot_allocation(0.5)
            .build()
            .expect("both capacities are set");
        let kept =
            Cache::with_options(options, Size, DefaultHashBuilder::default(), DefaultLifecycle::default());
        Ok(Self {
            folder,
            kept,
            syncing: Mutex::new(Ok(())),
            unsynced: Mutex::default(),
            refused: Mutex::default(),
            read_lately: Mutex::default(),
            n_removals: AtomicU64::new(0),
        })
    }

    pub(crate) fn bodies(&self, topic: TopicId) -> Bodies<'_> {
        Bodies { files: self, topic, open: None, n_removals: self.n_removals() }
    }

    /// Returns a counter that increases before a file is removed. An engine snapshot does not keep ledger
    /// files alive, so a reader whose read fails must retry if the counter has increased since it took its
    /// snapshot.
    pub(crate) fn n_removals(&self) -> u64 {
        self.n_removals.load(Ordering::SeqCst)
    }

    /// Durably removes the file of a hidden ledger, if there is one.
    pub(crate) fn remove(&self, id: LedgerId) -> io::Result<()> {
        self.unlink(id)?;
        sync_folder(&self.folder_of(id.topic))
    }

    /// Durably removes the files of all of a topic's ledgers below `floor`. Calls `should_continue` before
    /// each file. Returns whether all were removed.
    pub(crate) fn remove_below(
        &self,
        topic: TopicId,
        floor: u64,
        go_on: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        // List the directory instead of the ledger rows: a crash can leave a file whose ledger row was never
        // persisted.
        let folder = self.folder_of(topic);
        for file in if_there(fs::read_dir(&folder))?.into_iter().flatten() {
            if let Ok(ledger) = file?.file_name().to_string_lossy().parse()
                && ledger < floor
            {
                if !go_on() {
                    return Ok(false);
                }
                self.unlink(LedgerId { topic, ledger })?;
            }
        }
        sync_folder(&folder).map(|()| true)
    }

    /// Like [`remove_below`](Self::remove_below), for all of a topic's files and its directory.
    pub(crate) fn remove_topic(&self, topic: TopicId, go_on: &dyn Fn() -> bool) -> io::Result<bool> {
        let is_empty = self.remove_below(topic, u64::MAX, go_on)?;
        if is_empty && if_there(fs::remove_dir_all(self.folder_of(topic)))?.is_some() {
            sync_folder(&self.folder)?;
        }
        Ok(is_empty)
    }

    fn unlink(&self, id: LedgerId) -> io::Result<()> {
        self.n_removals.fetch_add(1, Ordering::SeqCst);
        if_there(fs::remove_file(self.path(id)))?;
        // An open file keeps its disk space. The second increment stops readers that already opened it from
        // caching the handle.
        self.n_removals.fetch_add(1, Ordering::SeqCst);
        while self.take_open(id).is_some() {}
        Ok(())
    }

    fn take_open(&self, id: LedgerId) -> Option<File> {
        let mut open = self.read_lately.lock();
        let nth = open.iter().rposition(|(other, _)| *other == id)?;
        open.remove(nth).map(|(_, file)| file)
    }

    fn folder_of(&self, topic: TopicId) -> PathBuf {
        self.folder.join(topic.0.to_string())
    }

    fn path(&self, id: LedgerId) -> PathBuf {
        self.folder_of(id.topic).join(id.ledger.to_string())
    }
}

impl Bodies<'_> {
    /// Returns the concatenated payloads of a run's entries.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the file is missing or its content is corrupt. Also fails if the
    /// disk cannot be read.
    pub(crate) fn of(&mut self, run: &Run) -> Result<Bytes, StoreError> {
        match run.body() {
            Body::Here(bytes) => Ok(bytes.clone()),
            Body::Filed(extent) => {
                let id = LedgerId { topic: self.topic, ledger: run.first().ledger };
                self.files.kept.get_or_insert_with(&(id, *extent), || self.read(id, *extent))
            }
        }
    }

    fn read(&mut self, id: LedgerId, extent: Extent) -> Result<Bytes, StoreError> {
        let files = self.files;
        let damaged = |what: &str| StoreError::damaged(&format!("{} {what}", files.path(id).display()));
        let own = self.open.take().filter(|(last, _)| *last == id).map(|(_, file)| file);
        let file = match own.or_else(|| files.take_open(id)) {
            Some(file) => file,
            None => if_there(File::open(files.path(id)))?.ok_or_else(|| damaged("is missing"))?,
        };
        let (_, file) = self.open.insert((id, file));
        read_body(file, extent)?
            .ok_or_else(|| damaged(&format!("is corrupt at bytes {} to {}", extent.position, extent.end())))
    }
}

impl Drop for Bodies<'_> {
    fn drop(&mut self) {
        let Some(last) = self.open.take() else { return };
        let mut open = self.files.read_lately.lock();
        if self.files.n_removals() == self.n_removals {
            if open.len() == MAX_READ_LATELY {
                open.pop_front();
            }
            open.push_back(last);
        }
    }
}

/// Reads a run's body. Returns `None` if it is truncated or corrupt.
fn read_body(file: &File, extent: Extent) -> io::Result<Option<Bytes>> {
    Ok(read_at(file, extent.position, extent.length as usize)?.filter(|body| extent.is_of(body)))
}

/// Reads `length` bytes at `position`. Returns `None` if the file is too short.
pub(crate) fn read_at(file: &File, position: u64, length: usize) -> io::Result<Option<Bytes>> {
    // `read_exact_at` would require zeroing the buffer first.
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let position = position + bytes.len() as u64;
        if retry_on_intr(|| pread(file, spare_capacity(&mut bytes), position))? == 0 {
            return Ok(None);
        }
    }
    bytes.truncate(length);
    Ok(Some(bytes.into()))
}

/// Ignores a missing directory: a topic has none before its first file or after its deletion.
fn sync_folder(folder: &Path) -> io::Result<()> {
    if_there(File::open(folder))?.map_or(Ok(()), |folder| folder.sync_all())
}

/// Maps a "not found" error to `None`.
fn if_there<T>(done: io::Result<T>) -> io::Result<Option<T>> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
