//! Which entries go into files, and what has to be synced for them.
//!
//! A file is written before the batch that holds its heads, and holds those too. So one sync, the file's, makes entries
//! durable: `recovery.rs` finds what the journal has lost. It is led by two marks of each open ledger that has a file: where
//! the heads that the engine has end, and, if appends do not wait for the disk, up to which entry the file is synced. A
//! closed ledger has no marks: its file is synced before the batch that closes it.

use std::fs::{self, File};
use std::io::{self, IoSlice};

use fjall::OwnedWriteBatch;
use rustix::io::{Errno, pwritev, retry_on_intr};

use super::{Files, LedgerId};
use crate::disk::{Durability, Engine};
use crate::entries::{Counts, Position};
use crate::layout::{self, FILED_RUN_BYTES, Marks, NewRun, RUN_BYTES, Written};
use crate::store::StoreError;

/// From so many bytes on a file is the faster place, as long as it costs no further sync …
pub(crate) const WORTH_A_WRITE: usize = 16 << 10;
/// … and from so many if it does.
pub(super) const WORTH_A_SYNC: usize = 1 << 20;

/// So many files may wait for the next sync; until then, other ledgers' entries go to the engine.
pub(super) const MAX_UNSYNCED: usize = 64;

/// What one ledger gets of a group of appends.
pub(crate) struct Piece<'a> {
    pub(crate) id: LedgerId,
    /// The number of its first entry.
    pub(crate) first: u64,
    /// What the topic took before that one.
    pub(crate) before: Counts,
    /// How many messages each has, and its bytes.
    pub(crate) entries: Vec<(u32, &'a [u8])>,
    /// The ledger is closed behind it.
    pub(crate) is_last: bool,
}

/// A file that was written since the last sync.
pub(super) struct Unsynced {
    /// Kept open, or the system might forget that it could not write it out.
    open: Open,
    /// The entry behind those in it.
    entry: u64,
}

/// A file that is written, with all that its sync takes.
struct Open {
    file: File,
    /// The folders that name it, if it is new.
    folders: Option<[File; 2]>,
}

impl Open {
    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.folders.iter().flatten().try_for_each(File::sync_all)
    }
}

impl Piece<'_> {
    /// The end of a ledger that gets no more entries.
    pub(crate) fn end_of(id: LedgerId) -> Self {
        Self { id, first: 0, before: Counts::default(), entries: Vec::new(), is_last: true }
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|(_, bytes)| bytes.len()).sum()
    }

    /// Its entries as runs of at most so many bytes, each with the position of its last one.
    fn runs(&self, most: usize) -> impl Iterator<Item = (Position, NewRun<'_>)> {
        NewRun::split(self.before, &self.entries, most).scan(self.first, |next, run| {
            *next += run.holds().entries;
            Some((Position { ledger: self.id.ledger, entry: *next - 1 }, run))
        })
    }
}

impl Files {
    /// Puts a group's entries into files, or into its batch. Gives back how durable the batch has to be, for all of it to be
    /// as durable as is `wanted`.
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

    /// A group has failed, and its producers will send it again: what files have of it is not to be taken for entries.
    pub(crate) fn refuse(&self, pieces: &[Piece<'_>]) {
        let filled = pieces.iter().filter(|piece| !piece.entries.is_empty());
        self.refused.lock().extend(filled.map(|piece| (piece.id, piece.first)));
    }

    /// Syncs all that was written so far, and notes so in a batch.
    pub(crate) fn sync(&self, engine: &Engine, batch: &mut OwnedWriteBatch) -> Result<(), StoreError> {
        for (id, entry) in self.sync_those(|_| true)? {
            Marks::put_synced(&engine.marks, batch, id, entry);
        }
        Ok(())
    }

    /// Syncs some of the files that wait, whatever becomes of each. Gives back the entry behind those in each.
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

    /// Writes a piece at the end of its file, and puts its heads into the batch.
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
            // For its room. If not even that can be done, recovery does it.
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

    /// Opens a ledger's file, or makes it, and says where it goes on.
    /// `None` if the process can open no more files: the engine needs none.
    fn end_of(&self, engine: &Engine, id: LedgerId) -> Result<Option<(Open, u64)>, StoreError> {
        let written = Marks::written(&engine.marks, id)?;
        let (folder, is_new) = (self.folder_of(id.topic), written.is_none());
        // Not the folders above it: if those are gone, so is the store.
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

    /// Syncs the file of a ledger that this batch closes, and takes its marks away.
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
