//! Files and the heads of their runs, made to agree whenever the engine is opened.
//!
//! After a crash either may be ahead of the other, in ledgers that were open:
//!
//! | the machine ended | so | and then |
//! | --- | --- | --- |
//! | after a file was synced, before the journal was | heads are missing | they are taken from the file |
//! | while a file was written | its end is torn | that is cut, unless a later write shows that it was synced: then the store is not opened |
//! | after the journal was synced, before a file was (appends do not wait for the disk) | bodies are missing | the ledger ends before the first of them |
//!
//! What is known to have been synced is not looked at: if it is not as it was written, that is damage, which whoever reads it is
//! told. So this reads what the last second brought, and opens one file for each topic that has one.

use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;

use fjall::OwnedWriteBatch;
use rustix::fs::{Advice, fadvise};

use super::{Files, LedgerId, if_there, read_at, read_body, sync_folder};
use crate::disk::Engine;
use crate::entries::Position;
use crate::layout::{self, Body, Frame, Marks, Run, TopicState, Written};
use crate::store::StoreError;

/// How far the next write is looked for behind one that is broken: several groups.
const SEARCHED_BYTES: u64 = 64 << 20;

/// What was cut from a ledger, which is named by its file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cut {
    #[error("cut an unfinished write from the end of ledger {}: bytes {} to {}", .0.display(), .1.start, .1.end)]
    Torn(PathBuf, Range<u64>),
    /// Entries that were acknowledged without waiting for the disk.
    #[error("entries {} to {} of ledger {} were not synced, and are lost", .1.start, .1.end - 1, .0.display())]
    Lost(PathBuf, Range<u64>),
}

impl Files {
    /// Puts into a batch, which is to be durable, what makes the engine agree with the files. No file that is there is
    /// appended to after that.
    pub(crate) fn recover(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
    ) -> Result<Vec<Cut>, StoreError> {
        *self.syncing.lock() = Ok(());
        self.unsynced.lock().clear();
        let mut cuts = Vec::new();
        for id in Marks::ledgers(&engine.marks)? {
            let state = engine.topics.get(layout::topic_key(id.topic))?;
            if let Some(TopicState::Live(_)) = state.map(|state| layout::decode_topic(&state)).transpose()?
                && let Some(written) = Marks::written(&engine.marks, id)?
            {
                cuts.extend(self.recover_ledger(engine, batch, id, written)?);
            }
            Marks::remove(&engine.marks, batch, id);
        }
        self.refused.lock().clear();
        Ok(cuts)
    }

    fn recover_ledger(
        &self,
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        id: LedgerId,
        written: Written,
    ) -> Result<Option<Cut>, StoreError> {
        let path = self.path(id);
        let file = if_there(File::options().read(true).write(true).open(&path))?;
        let length = file.as_ref().map(File::metadata).transpose()?.map_or(0, |file| file.len());
        let unsynced = Marks::synced(&engine.marks, id)?.unwrap_or(written.entry)..written.entry;
        if unsynced.is_empty() && length <= written.position {
            return Ok(None);
        }
        if let Some(file) = &file {
            file.sync_data()?;
            sync_folder(&self.folder_of(id.topic))?;
            sync_folder(&self.folder)?;
            // What the system could not write out it still shows, until it forgets it. Not every one does that when asked.
            let _ = fadvise(file, 0, None, Advice::DontNeed);
        }
        if let Some(lost) = first_lost(engine, id, file.as_ref(), unsynced)? {
            for guard in engine.entries.range(keys(id, lost..u64::MAX)) {
                batch.remove(&engine.entries, guard.key()?);
            }
            return Ok(Some(Cut::Lost(path, lost..next_entry(engine, id)?)));
        }
        let Some(file) = file else { return Ok(None) };
        let refused = self.refused.lock().get(&id).copied().unwrap_or(u64::MAX);
        let whole = adopt(engine, batch, id, &file, written.position, next_entry(engine, id)?..refused)?;
        if whole >= length {
            return Ok(None);
        }
        if shows_a_sync(id, &file, whole + 1..length)? {
            return Err(StoreError::damaged(&format!(
                "ledger {} is broken at byte {whole}, and was synced beyond that: this is no torn tail",
                path.display()
            )));
        }
        file.set_len(whole)?;
        Ok(Some(Cut::Torn(path, whole..length)))
    }
}

/// The first of these entries whose run the file does not hold.
fn first_lost(
    engine: &Engine,
    id: LedgerId,
    file: Option<&File>,
    entries: Range<u64>,
) -> Result<Option<u64>, StoreError> {
    if entries.is_empty() {
        return Ok(None);
    }
    for guard in engine.entries.range(keys(id, entries)) {
        let (key, value) = guard.into_inner()?;
        let run = Run::decode(&key, value)?;
        if let Body::Filed(extent) = run.body()
            && file.map_or(Ok(None), |file| read_body(file, *extent))?.is_none()
        {
            return Ok(Some(run.first().entry));
        }
    }
    Ok(None)
}

/// Puts the heads of the runs from a position on into the batch, as long as they are whole and hold the next of these entries.
/// Gives back the position behind them.
fn adopt(
    engine: &Engine,
    batch: &mut OwnedWriteBatch,
    id: LedgerId,
    file: &File,
    mut position: u64,
    entries: Range<u64>,
) -> Result<u64, StoreError> {
    let mut next = entries.start;
    while let Some(frame) = read_at(file, position, Frame::BYTES)?.and_then(|frame| Frame::decode(&frame))
        && let Some(head) = read_at(file, position + Frame::BYTES as u64, frame.head_bytes())?
        && frame.is_of(id.ledger, &head)
        && frame.last < entries.end
    {
        let key = layout::entry_key(id.topic, Position { ledger: id.ledger, entry: frame.last });
        let run = Run::decode(&key, head.clone().into())?;
        match run.body() {
            Body::Filed(extent) if run.first().entry == next && read_body(file, *extent)?.is_some() => {
                batch.insert(&engine.entries, key, head);
                (position, next) = (extent.end(), frame.last + 1);
            }
            _ => break,
        }
    }
    Ok(position)
}

/// Whether a record begins among these bytes that was written when all before it was synced.
fn shows_a_sync(id: LedgerId, file: &File, among: Range<u64>) -> Result<bool, StoreError> {
    let length = (among.end - among.start).min(SEARCHED_BYTES) as usize;
    let Some(bytes) = read_at(file, among.start, length)? else { return Ok(false) };
    Ok((0..length).any(|at| {
        Frame::decode(&bytes[at..]).filter(|frame| frame.follows_sync).is_some_and(|frame| {
            let head = bytes[at + Frame::BYTES..].get(..frame.head_bytes());
            // What producers sent may look like a frame; a head of the right length is rare enough to be hashed.
            head.is_some_and(|head| Run::may_be_filed(head) && frame.is_of(id.ledger, head))
        })
    }))
}

/// The number behind that of the last entry which the engine has of a ledger.
fn next_entry(engine: &Engine, id: LedgerId) -> Result<u64, StoreError> {
    let Some(last) = engine.entries.range(keys(id, 0..u64::MAX)).next_back() else { return Ok(0) };
    Ok(layout::decode_entry_key(&last.key()?)?.entry + 1)
}

fn keys(id: LedgerId, entries: Range<u64>) -> Range<[u8; layout::ENTRY_KEY_BYTES]> {
    let key = |entry| layout::entry_key(id.topic, Position { ledger: id.ledger, entry });
    key(entries.start)..key(entries.end)
}
