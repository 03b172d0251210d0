//! Ledger file writes: which entries go into files, and which syncs they need.
//!
//! A file is written before the batch that contains its run headers, and the file contains those headers too.
//! A single sync of the file therefore makes the entries durable, because `recovery.rs` restores any headers
//! that the journal lost. Recovery uses two marks for each open ledger that has a file: where the headers
//! known to the engine end and, if appends are not synced, up to which entry the file is synced. A closed
//! ledger has no marks, because its file is synced before the batch that closes it.

use std::fs::{self, File};
use std::io::{self, IoSlice};

use fjall::OwnedWriteBatch;
use rustix::io::{Errno, pwritev, retry_on_intr};
use weir_types::Position;

use super::LedgerFiles;
use crate::engine::{Durability, Engine};
use crate::entries::{Counts, LedgerId};
use crate::error::StoreError;
use crate::layout::{self, MAX_FILE_RUN_BYTES, MAX_RUN_BYTES, Marks, NewRun, WriteMark};

/// Size from which a ledger file is faster than the engine, if it needs no additional sync.
pub(crate) const MIN_FILE_WRITE_BYTES: usize = 16 << 10;
/// Size from which a ledger file is faster even though it needs an additional sync.
pub(super) const MIN_EXTRA_SYNC_BYTES: usize = 1 << 20;

/// Maximum number of files waiting for the next sync. At the limit, entries of other ledgers go to the
/// engine.
pub(super) const MAX_UNSYNCED_FILES: usize = 64;

/// The part of a group commit that belongs to one ledger.
pub(crate) struct LedgerSlice<'a> {
    pub(crate) id: LedgerId,
    /// ID of the first entry.
    pub(crate) first: u64,
    /// The topic's cumulative counts before the first entry.
    pub(crate) before: Counts,
    /// Message count and payload of each entry.
    pub(crate) entries: Vec<(u32, &'a [u8])>,
    /// Whether the ledger is closed after these entries.
    pub(crate) is_last: bool,
}

/// A file that has been written since the last sync.
pub(super) struct UnsyncedFile {
    /// Kept open, because the kernel might otherwise discard a writeback error.
    open: OpenFile,
    /// The entry ID after the last entry in the file.
    entry: u64,
}

/// A file that is open for writing, with the handles needed to sync it.
struct OpenFile {
    file: File,
    /// The two parent directories, if the file is new.
    dirs: Option<[File; 2]>,
}

impl OpenFile {
    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.dirs.iter().flatten().try_for_each(File::sync_all)
    }
}

impl LedgerSlice<'_> {
    /// Returns an empty slice that closes a ledger.
    pub(crate) fn closing(id: LedgerId) -> Self {
        Self { id, first: 0, before: Counts::default(), entries: Vec::new(), is_last: true }
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|(_, bytes)| bytes.len()).sum()
    }

    /// Splits the entries into runs of at most `max_bytes` bytes, each with the position of its last entry.
    fn runs(&self, max_bytes: usize) -> impl Iterator<Item = (Position, NewRun<'_>)> {
        NewRun::split(self.before, &self.entries, max_bytes).scan(self.first, |next, run| {
            *next += run.contents().entries;
            Some((Position { ledger: self.id.ledger, entry: *next - 1 }, run))
        })
    }
}

impl LedgerFiles {
    /// Writes a group's entries to ledger files or adds them to `batch`. Returns the durability with which
    /// the batch must be committed for the whole group to have the `required` durability.
    pub(crate) fn put(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        slices: &[LedgerSlice<'_>],
        required: Durability,
    ) -> Result<Durability, StoreError> {
        let mut files_suffice = batch.is_empty() && !slices.is_empty();
        for slice in slices {
            if self.should_use_file(slice, slices.len(), required)
                && let Some((open, position)) = self.open_for_append(engine, slice.id)?
            {
                files_suffice &= position > 0;
                self.append(engine, batch, slice, (open, position), required)?;
            } else {
                files_suffice = false;
                for (last, run) in slice.runs(MAX_RUN_BYTES) {
                    batch.insert(&engine.entries, layout::entry_key(slice.id.topic, last), run.encode());
                }
            }
            if slice.is_last {
                self.close(engine, batch, slice.id)?;
            }
        }
        Ok(if files_suffice { Durability::Process } else { required })
    }

    /// Records that a group commit has failed. Producers will resend it, so recovery must not restore its
    /// entries from the files.
    pub(crate) fn record_failed(&self, slices: &[LedgerSlice<'_>]) {
        let non_empty = slices.iter().filter(|slice| !slice.entries.is_empty());
        self.failed_entries.lock().extend(non_empty.map(|slice| (slice.id, slice.first)));
    }

    /// Syncs all files written so far and records that in `batch`.
    pub(crate) fn sync(&self, engine: &Engine, batch: &mut OwnedWriteBatch) -> Result<(), StoreError> {
        for (id, entry) in self.sync_selected(|_| true)? {
            Marks::put_synced(&engine.marks, batch, id, entry);
        }
        Ok(())
    }

    /// Syncs the selected pending files, continuing after errors. Returns the next entry ID for each file.
    fn sync_selected(
        &self,
        is_selected: impl Fn(LedgerId) -> bool,
    ) -> Result<Vec<(LedgerId, u64)>, StoreError> {
        let mut outcome = self.syncing.lock();
        let selected: Vec<_> = self.unsynced.lock().extract_if(|id, _| is_selected(*id)).collect();
        for (_, unsynced) in &selected {
            if let Err(error) = unsynced.open.sync() {
                *outcome = Err(error.into());
            }
        }
        outcome.clone().map(|()| selected.iter().map(|(id, unsynced)| (*id, unsynced.entry)).collect())
    }

    fn should_use_file(&self, slice: &LedgerSlice<'_>, slice_count: usize, required: Durability) -> bool {
        let has_capacity = || {
            let unsynced = self.unsynced.lock();
            unsynced.len() < MAX_UNSYNCED_FILES || unsynced.contains_key(&slice.id)
        };
        match required {
            Durability::Process if !slice.is_last => slice.bytes() >= MIN_FILE_WRITE_BYTES && has_capacity(),
            Durability::Machine if slice_count == 1 => slice.bytes() >= MIN_FILE_WRITE_BYTES,
            _ => slice.bytes() >= MIN_EXTRA_SYNC_BYTES,
        }
    }

    /// Appends a slice to its ledger file and adds its run headers to the batch.
    fn append(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        slice: &LedgerSlice<'_>,
        (open, start): (OpenFile, u64),
        required: Durability,
    ) -> Result<(), StoreError> {
        let id = slice.id;
        let (mut position, mut records) = (start, Vec::new());
        for (last, run) in slice.runs(MAX_FILE_RUN_BYTES) {
            let record = run.record(last, position, required == Durability::Machine && position == start);
            batch.insert(&engine.entries, layout::entry_key(id.topic, last), record.header());
            position = record.end();
            records.push(record);
        }
        let mut parts: Vec<_> =
            records.iter().flat_map(layout::FileRecord::parts).map(IoSlice::new).collect();
        if let Err(error) = write_all_at(&open.file, &mut parts, start) {
            // Free the disk space. If this fails too, recovery truncates the file.
            let _ = open.file.set_len(start);
            return Err(error.into());
        }
        let entry = slice.first + slice.entries.len() as u64;
        if !slice.is_last {
            Marks::put_written(&engine.marks, batch, id, WriteMark { position, entry });
        }
        if required == Durability::Machine || slice.is_last {
            return Ok(open.sync()?);
        }
        if start == 0 {
            Marks::put_synced(&engine.marks, batch, id, slice.first);
        }
        self.unsynced.lock().entry(id).or_insert(UnsyncedFile { open, entry }).entry = entry;
        Ok(())
    }

    /// Opens or creates a ledger's file and returns it with its append position. Returns `None` if the
    /// process is out of file descriptors, so that the caller falls back to the engine, which needs none.
    fn open_for_append(&self, engine: &Engine, id: LedgerId) -> Result<Option<(OpenFile, u64)>, StoreError> {
        let written = Marks::written(&engine.marks, id)?;
        let (dir, is_new) = (self.topic_dir(id.topic), written.is_none());
        // Do not create parent directories: if they are missing, the store is gone.
        if is_new && !dir.try_exists()? {
            fs::create_dir(&dir)?;
        }
        let open = || -> io::Result<OpenFile> {
            let dirs = if is_new { Some([File::open(&dir)?, File::open(&self.dir)?]) } else { None };
            let file = File::options().write(true).create(is_new).truncate(is_new).open(self.path(id))?;
            Ok(OpenFile { file, dirs })
        };
        match open() {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                Ok(None)
            }
            open => Ok(Some((open?, written.map_or(0, |written| written.position)))),
        }
    }

    /// Syncs the file of a ledger that this batch closes, and removes the ledger's marks.
    fn close(&self, engine: &Engine, batch: &mut OwnedWriteBatch, id: LedgerId) -> Result<(), StoreError> {
        if Marks::written(&engine.marks, id)?.is_some() {
            self.sync_selected(|other| other == id)?;
            Marks::remove(&engine.marks, batch, id);
        }
        Ok(())
    }
}

fn write_all_at(file: &File, mut parts: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
    while !parts.is_empty() {
        let written = retry_on_intr(|| pwritev(file, parts, position))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut parts, written);
        position += written as u64;
    }
    Ok(())
}
