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

use super::{Files, LedgerId};
use crate::disk::{Durability, Engine};
use crate::entries::{Counts, Position};
use crate::layout::{self, FILED_RUN_BYTES, Marks, NewRun, RUN_BYTES, Written};
use crate::store::StoreError;

/// Size from which a ledger file is faster than the engine, if it needs no additional sync.
pub(crate) const WORTH_A_WRITE: usize = 16 << 10;
/// Size from which a ledger file is faster even though it needs an additional sync.
pub(super) const WORTH_A_SYNC: usize = 1 << 20;

/// Maximum number of files waiting for the next sync. At the limit, entries of other ledgers go to the
/// engine.
pub(super) const MAX_UNSYNCED: usize = 64;

/// The part of a group commit that belongs to one ledger.
pub(crate) struct Piece<'a> {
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
pub(super) struct Unsynced {
    /// Kept open, because the kernel might otherwise discard a writeback error.
    open: Open,
    /// The entry ID after the last entry in the file.
    entry: u64,
}

/// A file that is open for writing, with the handles needed to sync it.
struct Open {
    file: File,
    /// The two parent directories, if the file is new.
    folders: Option<[File; 2]>,
}

impl Open {
    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.folders.iter().flatten().try_for_each(File::sync_all)
    }
}

impl Piece<'_> {
    /// Returns an empty slice that closes a ledger.
    pub(crate) fn end_of(id: LedgerId) -> Self {
        Self { id, first: 0, before: Counts::default(), entries: Vec::new(), is_last: true }
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|(_, bytes)| bytes.len()).sum()
    }

    /// Splits the entries into runs of at most `max_bytes` bytes, each with the position of its last entry.
    fn runs(&self, most: usize) -> impl Iterator<Item = (Position, NewRun<'_>)> {
        NewRun::split(self.before, &self.entries, most).scan(self.first, |next, run| {
            *next += run.holds().entries;
            Some((Position { ledger: self.id.ledger, entry: *next - 1 }, run))
        })
    }
}

impl Files {
    /// Writes a group's entries to ledger files or adds them to `batch`. Returns the durability with which
    /// the batch must be committed for the whole group to have the `required` durability.
    pub(crate) fn put(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        pieces: &[Piece<'_>],
        wanted: Durability,
    ) -> Result<Durability, StoreError> {
        let mut files_suffice = batch.is_empty() && !pieces.is_empty();
        for piece in pieces {
            if self.is_worth_it(piece, pieces.len(), wanted)
                && let Some((open, position)) = self.end_of(engine, piece.id)?
            {
                files_suffice &= position > 0;
                self.append(engine, batch, piece, (open, position), wanted)?;
            } else {
                files_suffice = false;
                for (last, run) in piece.runs(RUN_BYTES) {
                    batch.insert(&engine.entries, layout::entry_key(piece.id.topic, last), run.encode());
                }
            }
            if piece.is_last {
                self.close(engine, batch, piece.id)?;
            }
        }
        Ok(if files_suffice { Durability::Process } else { wanted })
    }

    /// Records that a group commit has failed. Producers will resend it, so recovery must not restore its
    /// entries from the files.
    pub(crate) fn refuse(&self, pieces: &[Piece<'_>]) {
        let filled = pieces.iter().filter(|piece| !piece.entries.is_empty());
        self.refused.lock().extend(filled.map(|piece| (piece.id, piece.first)));
    }

    /// Syncs all files written so far and records that in `batch`.
    pub(crate) fn sync(&self, engine: &Engine, batch: &mut OwnedWriteBatch) -> Result<(), StoreError> {
        for (id, entry) in self.sync_those(|_| true)? {
            Marks::put_synced(&engine.marks, batch, id, entry);
        }
        Ok(())
    }

    /// Syncs the selected pending files, continuing after errors. Returns the next entry ID for each file.
    fn sync_those(&self, is_meant: impl Fn(LedgerId) -> bool) -> Result<Vec<(LedgerId, u64)>, StoreError> {
        let mut outcome = self.syncing.lock();
        let those: Vec<_> = self.unsynced.lock().extract_if(|id, _| is_meant(*id)).collect();
        for (_, unsynced) in &those {
            if let Err(error) = unsynced.open.sync() {
                *outcome = Err(error.into());
            }
        }
        outcome.clone().map(|()| those.iter().map(|(id, unsynced)| (*id, unsynced.entry)).collect())
    }

    fn is_worth_it(&self, piece: &Piece<'_>, n_pieces: usize, wanted: Durability) -> bool {
        let has_room = || {
            let unsynced = self.unsynced.lock();
            unsynced.len() < MAX_UNSYNCED || unsynced.contains_key(&piece.id)
        };
        match wanted {
            Durability::Process if !piece.is_last => piece.bytes() >= WORTH_A_WRITE && has_room(),
            Durability::Machine if n_pieces == 1 => piece.bytes() >= WORTH_A_WRITE,
            _ => piece.bytes() >= WORTH_A_SYNC,
        }
    }

    /// Appends a slice to its ledger file and adds its run headers to the batch.
    fn append(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        piece: &Piece<'_>,
        (open, begin): (Open, u64),
        wanted: Durability,
    ) -> Result<(), StoreError> {
        let id = piece.id;
        let (mut position, mut records) = (begin, Vec::new());
        for (last, run) in piece.runs(FILED_RUN_BYTES) {
            let record = run.record(last, position, wanted == Durability::Machine && position == begin);
            batch.insert(&engine.entries, layout::entry_key(id.topic, last), record.head());
            position = record.end();
            records.push(record);
        }
        let mut parts: Vec<_> = records.iter().flat_map(layout::Record::parts).map(IoSlice::new).collect();
        if let Err(error) = write_all_at(&open.file, &mut parts, begin) {
            // Free the disk space. If this fails too, recovery truncates the file.
            let _ = open.file.set_len(begin);
            return Err(error.into());
        }
        let entry = piece.first + piece.entries.len() as u64;
        if !piece.is_last {
            Marks::put_written(&engine.marks, batch, id, Written { position, entry });
        }
        if wanted == Durability::Machine || piece.is_last {
            return Ok(open.sync()?);
        }
        if begin == 0 {
            Marks::put_synced(&engine.marks, batch, id, piece.first);
        }
        self.unsynced.lock().entry(id).or_insert(Unsynced { open, entry }).entry = entry;
        Ok(())
    }

    /// Opens or creates a ledger's file and returns it with its append position. Returns `None` if the
    /// process is out of file descriptors, so that the caller falls back to the engine, which needs none.
    fn end_of(&self, engine: &Engine, id: LedgerId) -> Result<Option<(Open, u64)>, StoreError> {
        let written = Marks::written(&engine.marks, id)?;
        let (folder, is_new) = (self.folder_of(id.topic), written.is_none());
        // Do not create parent directories: if they are missing, the store is gone.
        if is_new && !folder.try_exists()? {
            fs::create_dir(&folder)?;
        }
        let open = || -> io::Result<Open> {
            let folders = if is_new { Some([File::open(&folder)?, File::open(&self.folder)?]) } else { None };
            let file = File::options().write(true).create(is_new).truncate(is_new).open(self.path(id))?;
            Ok(Open { file, folders })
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
            self.sync_those(|other| other == id)?;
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
