//! Files of ledgers: where the bytes of entries lie when many come at once.
//!
//! The engine writes what it is given into its journal, holds it in memory, writes it out, and writes it again whenever it
//! merges. That suits a few entries for each of ten thousand topics, which share one sync. What one ledger gets in bulk is
//! written once, at the end of `ledgers/TOPIC/LEDGER`, and the engine gets the heads of its runs alone, which say where. So
//! finding and counting never open a file, and deleting a ledger gives its room back at once.
//!
//! | file | holds |
//! | --- | --- |
//! | `writing` | which entries go into files, and what has to be synced for them |
//! | `recovery` | files and heads, made to agree after a crash |
//!
//! Few files stay open, for a sync or for the next read, so a hundred times the ledgers take neither memory nor descriptors.
//! The engine holds some hundred bytes for each 64 KiB in a file, and eight for each entry.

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

/// Runs that were read lately are kept up to so many bytes: who takes a few entries at a time comes back to the same run, and
/// subscriptions that keep up follow each other closely. The system keeps the rest.
const KEPT_BYTES: usize = 4 << 20;

/// So many files stay open behind a read. The system reads ahead for each by how it was read so far: who catches up on one
/// that is opened anew each time takes half as long again.
const MAX_READ_LATELY: usize = 32;

/// A ledger, and whose it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LedgerId {
    pub(crate) topic: TopicId,
    pub(crate) ledger: u64,
}

/// The files of one store.
pub(crate) struct Files {
    folder: PathBuf,
    /// Bodies of runs, by their ledger and place.
    kept: Cache<(LedgerId, Extent), Bytes, Size>,
    /// Held while files that waited are synced, and before `unsynced`. The system tells of a failure once: it stays here.
    syncing: Mutex<Result<(), StoreError>>,
    /// Held for moments.
    unsynced: Mutex<HashMap<LedgerId, Unsynced>>,
    /// The first entry of each ledger that a failed group had. Held for moments.
    refused: Mutex<HashMap<LedgerId, u64>>,
    /// The last one at the end. Held for moments.
    read_lately: Mutex<VecDeque<(LedgerId, File)>>,
    n_removals: AtomicU64,
}

/// Reads the bodies of one topic's runs, wherever they lie.
pub(crate) struct Bodies<'a> {
    files: &'a Files,
    topic: TopicId,
    /// The file that was read last, and its ledger.
    open: Option<(LedgerId, File)>,
    /// Before any was opened.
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
    /// Those in a folder, which is made if it is not there.
    pub(crate) fn open(folder: PathBuf) -> io::Result<Self> {
        if !folder.try_exists()? {
            fs::create_dir(&folder)?;
            sync_folder(&folder.join(".."))?;
        }
        // Half of it is for what is read once and in order.
        let options = OptionsBuilder::new()
            .estimated_items_capacity(KEPT_BYTES / FILED_RUN_BYTES)
            .weight_capacity(KEPT_BYTES as u64)
            .shards(1)
            .hot_allocation(0.5)
            .build()
            .expect("both capacities are given");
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

    /// Grows before a file goes. A snapshot of the engine keeps no file: who fails to read one, and finds that this has grown
    /// since he looked what is there, looks again.
    pub(crate) fn n_removals(&self) -> u64 {
        self.n_removals.load(Ordering::SeqCst)
    }

    /// Removes the file of a ledger that is hidden, if it has one; durably.
    pub(crate) fn remove(&self, id: LedgerId) -> io::Result<()> {
        self.unlink(id)?;
        sync_folder(&self.folder_of(id.topic))
    }

    /// The same for all of a topic's ledgers in front of one; `go_on` is asked before each. Gives back whether none is left.
    pub(crate) fn remove_below(
        &self,
        topic: TopicId,
        floor: u64,
        go_on: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        // Not by the rows of ledgers: a crash may leave a file whose ledger was never written down.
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

    /// The same for all that a topic has.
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
        // A file that is open keeps its room: whoever has opened it until now does not leave it so.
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
    /// What producers sent of a run's entries, one behind the other.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] when its file is gone, or does not hold what was written; when the disk cannot be read.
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
            None => if_there(File::open(files.path(id)))?.ok_or_else(|| damaged("is not there"))?,
        };
        let (_, file) = self.open.insert((id, file));
        read_body(file, extent)?.ok_or_else(|| {
            damaged(&format!(
                "does not hold what was written at bytes {} to {}",
                extent.position,
                extent.end()
            ))
        })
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

/// A run's body; `None` if the file does not hold it.
fn read_body(file: &File, extent: Extent) -> io::Result<Option<Bytes>> {
    Ok(read_at(file, extent.position, extent.length as usize)?.filter(|body| extent.is_of(body)))
}

/// So many bytes of a file; `None` if it ends before them.
pub(crate) fn read_at(file: &File, position: u64, length: usize) -> io::Result<Option<Bytes>> {
    // Not `read_exact_at`, which wants them cleared first.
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

/// A topic has no folder before its first file, and none after its deletion.
fn sync_folder(folder: &Path) -> io::Result<()> {
    if_there(File::open(folder))?.map_or(Ok(()), |folder| folder.sync_all())
}

/// `None` in place of "not found".
fn if_there<T>(done: io::Result<T>) -> io::Result<Option<T>> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
