//! Ledger upload: writes a closed ledger to an object, verifies the object and records it. Later, drops the
//! ledger's local copy.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use weir_bucket::{IoThrottle, ObjectStoreError, Pacer};
use weir_types::{Position, StoredEntry};

use super::Offload;
use crate::background_pool::{parallel_map, run_low_priority};
use crate::disk::Disk;
use crate::engine::Durability;
use crate::entries::{Counts, LedgerId, TopicId};
use crate::error::StoreError;
use crate::faults::OffloadStep;
use crate::layout::{self, LedgerRow, LocalCopy, ObjectId, ObjectRow, OffloadInfo, Run};
use crate::object::format::ENTRY_HEADER_BYTES;
use crate::object::verify::verify_checksums;
use crate::object::writer::{Block, CompressedBlock};
use crate::object::{Compression, ObjectMetadata, ObjectWriter, verify};
use crate::remote::source::BackendSource;
use crate::remote::{Objects, rows};
use crate::writer::Writer;

/// Expected properties of an object that is being verified.
struct ExpectedObject {
    object: ObjectId,
    /// Row of the object's ledger.
    row: LedgerRow,
    object_bytes: u64,
}

#[derive(Clone, Copy)]
enum VerifyDepth {
    /// Checks that the object store has stored the bytes it was sent. This is enough while the local copy
    /// exists.
    Checksums,
    /// Also checks that the blocks decompress to the ledger's entries.
    Entries,
}

/// Registers an object as being uploaded, and unregisters it on drop.
struct UploadGuard<'a> {
    objects: &'a Objects,
    object: ObjectId,
}

impl<'a> UploadGuard<'a> {
    /// Returns `None` if the ledger is already being offloaded.
    fn begin(objects: &'a Objects, object: ObjectId) -> Option<Self> {
        let mut all = objects.uploading.lock();
        if all.iter().any(|one| (one.topic, one.ledger) == (object.topic, object.ledger)) {
            return None;
        }
        all.insert(object);
        Some(Self { objects, object })
    }
}

impl Drop for UploadGuard<'_> {
    fn drop(&mut self) {
        self.objects.uploading.lock().remove(&self.object);
    }
}

impl Offload {
    /// Offloads one closed ledger: writes its object, reads it back, verifies every checksum and records it.
    /// From then on, the ledger can be read from the object store. The local copy is retained.
    ///
    /// `name` is the topic name, which is stored in the object for information. `progress` receives the
    /// number of ledger bytes processed, and cancels the offload by returning false.
    ///
    /// # Errors
    /// Returns [`StoreError::CannotOffload`] if the ledger is missing, open, empty, already offloaded or
    /// being offloaded. Otherwise returns the underlying failure. The ledger is then unchanged, and the next
    /// [`delete_pending`](Self::delete_pending) deletes the object.
    pub fn offload(
        &self,
        topic: TopicId,
        ledger: u64,
        name: &str,
        progress: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<OffloadInfo, StoreError> {
        self.write_object(topic, ledger, name, None, progress)
    }

    /// Offloads a ledger again after its object [failed verification](StoreError::VerificationFailed). The
    /// old object stays in use until the new one is recorded, because the fault may have been in the object
    /// store's response only. Fails like [`offload`](Self::offload).
    pub fn offload_again(
        &self,
        topic: TopicId,
        ledger: u64,
        name: &str,
        progress: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<OffloadInfo, StoreError> {
        let row = self.log.disk.object_row(topic, ledger)?;
        let replaces = row.filter(|row| row.local == LocalCopy::Present).map(|row| row.attempt);
        self.write_object(topic, ledger, name, replaces, progress)
    }

    fn write_object(
        &self,
        topic: TopicId,
        ledger: u64,
        name: &str,
        replaces: Option<u64>,
        progress: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<OffloadInfo, StoreError> {
        let objects = self.objects()?;
        let object = objects.attempts.next(topic, ledger);
        let reject = |reason| StoreError::CannotOffload { ledger, reason };
        let upload_guard = UploadGuard::begin(objects, object).ok_or(reject("is already being offloaded"))?;
        // Check only after registering, because another offload may just have finished.
        let row = self.offloadable_row(topic, ledger, replaces)?;
        let disk = &self.log.disk;
        objects.attempts.begin(disk, &objects.ownership, object)?;
        disk.offload_fault_point(OffloadStep::Begun)?;
        let mut pacer = self.log.queue.throttle.pacer();
        let object_bytes = run_low_priority(|| {
            upload(disk, objects, object, &row, name, &mut pacer, &|bytes| progress(bytes / 2))
        })??;
        disk.offload_fault_point(OffloadStep::Written)?;
        let keep_going = AtomicBool::new(true);
        let on_verified =
            |bytes| keep_going.store(progress(row.contents.bytes / 2 + bytes / 2), Ordering::Relaxed);
        let should_continue = || keep_going.load(Ordering::Relaxed);
        let written = ExpectedObject { object, row, object_bytes };
        run_low_priority(|| {
            verify_object(
                objects,
                &written,
                VerifyDepth::Checksums,
                &mut pacer,
                &should_continue,
                &on_verified,
            )
        })??;
        disk.offload_fault_point(OffloadStep::Checked)?;
        let info = self.log.on_writer(move |writer| writer.record_offload(object, object_bytes, replaces))?;
        let info = info.ok_or(reject("was deleted or offloaded concurrently"))?;
        // Release the guard only now: until it was recorded, the object was a pending deletion.
        drop(upload_guard);
        disk.offload_fault_point(OffloadStep::Recorded)?;
        Ok(info)
    }

    fn offloadable_row(
        &self,
        topic: TopicId,
        ledger: u64,
        replaces: Option<u64>,
    ) -> Result<LedgerRow, StoreError> {
        let reject = |reason| Err(StoreError::CannotOffload { ledger, reason });
        if self.log.floor(topic).ledger > ledger || self.log.is_deleted(topic) {
            return reject("is deleted");
        }
        let (row, object) = self.log.disk.read(|engine| {
            let at = engine.snapshot();
            Ok((rows::ledger(engine, &at, topic, ledger)?, rows::object(engine, topic, ledger)?))
        })?;
        match row {
            None => reject("does not exist"),
            Some(_) if object.map(|object| object.attempt) != replaces => reject("is already offloaded"),
            Some(row) if row.closed_at.is_none() => reject("is open"),
            Some(row) if row.contents.entries == 0 => reject("is empty"),
            Some(row) => Ok(row),
        }
    }

    /// Permanently deletes the local copy of an offloaded ledger. The object may have been stored for hours,
    /// so it is first read back again, this time with decompression. Works in steps and returns whether it
    /// completed. If it did not, the next call resumes.
    ///
    /// # Errors
    /// Returns [`StoreError::VerificationFailed`] if the object is missing or corrupt. Nothing is deleted in
    /// that case, and the ledger must be [offloaded again](Self::offload_again). Also fails if the object
    /// store is unreachable or the disk cannot be written.
    pub fn drop_local(
        &self,
        topic: TopicId,
        ledger: u64,
        should_continue: &(dyn Fn() -> bool + Sync),
    ) -> Result<bool, StoreError> {
        let disk = &self.log.disk;
        let Some(row) = disk.object_row(topic, ledger)? else {
            return Err(StoreError::CannotOffload { ledger, reason: "is not offloaded" });
        };
        let object = ObjectId { topic, ledger, attempt: row.attempt };
        if row.local == LocalCopy::Deleted {
            return Ok(true);
        }
        if row.local == LocalCopy::Present {
            let ledger_row =
                disk.read(|engine| rows::offloaded_ledger(engine, &engine.snapshot(), topic, ledger))?;
            let (objects, mut pacer) = (self.objects()?, self.log.queue.throttle.pacer());
            let written = ExpectedObject { object, row: ledger_row, object_bytes: row.object_bytes };
            let checked = run_low_priority(|| {
                verify_object(objects, &written, VerifyDepth::Entries, &mut pacer, should_continue, &|_| ())
            })?;
            // The call was cancelled, or the ledger was deleted in the meantime.
            if !should_continue() || disk.object_row(topic, ledger)? != Some(row) {
                return Ok(false);
            }
            checked?;
            if !self.log.on_writer(move |writer| writer.local_copy(object, LocalCopy::Deleting))? {
                // The ledger is no longer offloaded, so the local copy may be the only one.
                return Ok(false);
            }
            disk.offload_fault_point(OffloadStep::LocalCopyHidden)?;
        }
        disk.files.remove(LedgerId { topic, ledger })?;
        let begin = |ledger| layout::entry_key(topic, Position::start_of(ledger));
        let dropped_range = disk.read(|engine| rows::dropped_range_around(engine, topic, ledger))?;
        let (from, to) = (begin(dropped_range.start), begin(dropped_range.end));
        if !disk.remove_entries(&begin(ledger)..&begin(ledger + 1), &from..&to, should_continue)? {
            return Ok(false);
        }
        disk.offload_fault_point(OffloadStep::LocalCopyDropped)?;
        self.log.on_writer(move |writer| writer.local_copy(object, LocalCopy::Deleted))?;
        Ok(true)
    }
}

/// Uploads the object and returns its size.
fn upload(
    disk: &Disk,
    objects: &Objects,
    object: ObjectId,
    row: &LedgerRow,
    name: &str,
    pacer: &mut Pacer<'_>,
    progress: &dyn Fn(u64) -> bool,
) -> Result<u64, StoreError> {
    let ObjectId { topic, ledger, .. } = object;
    let on_upload_id = |upload: &str| {
        disk.offload_fault_point(OffloadStep::UploadCreated)?;
        disk.commit(Durability::Machine, |engine, batch| {
            engine.queue_deletion(batch, object, upload);
            Ok(())
        })?;
        Ok(disk.offload_fault_point(OffloadStep::UploadIdStored)?)
    };
    let sink =
        objects.reader.backend().begin_upload(&object.to_string(), row.contents.bytes, &on_upload_id)?;
    let (sink, written) = thread::scope(|scope| {
        let (throttle, entries) = (pacer.throttle, row.contents.entries);
        let (before, buffered) = (Counts::default(), VecDeque::new());
        let blocks = BlockReader { throttle, disk, topic, ledger, entries, before, buffered };
        let compression = objects.compression;
        let compressed =
            parallel_map(scope, blocks, payload_bytes, move |block| compress_block(block?, compression))?;
        let mut writer = ObjectWriter::new(sink, object_metadata(topic, ledger, row, name), compression)?;
        let mut before = 0;
        for block in compressed {
            let block = block?;
            writer.append(&block)?;
            let done = block.through.bytes;
            if !progress(done) {
                return Err(StoreError::Closed);
            }
            pacer.finish_step(done - mem::replace(&mut before, done));
        }
        Ok::<_, StoreError>(writer.finish()?)
    })?;
    if written.contents != row.contents {
        let problem = format!(
            "expected ledger {ledger} to contain {:?}, but it contains {:?}",
            row.contents, written.contents
        );
        return Err(StoreError::Damaged(problem.into()));
    }
    sink.finish()?;
    Ok(written.object_bytes)
}

fn compress_block(
    (before, entries): (Counts, Vec<StoredEntry>),
    compression: Compression,
) -> Result<CompressedBlock, StoreError> {
    let mut block = Block::after(before);
    for entry in &entries {
        block.push(entry.messages, &entry.bytes)?;
    }
    Ok(block.compress(compression)?)
}

/// The ledger's counts before a block, and the block's entries.
type UncompressedBlock = Result<(Counts, Vec<StoredEntry>), StoreError>;

fn payload_bytes(block: &UncompressedBlock) -> usize {
    block.as_ref().map_or(0, |(_, entries)| entries.iter().map(|entry| entry.bytes.len()).sum())
}

/// Iterator that reads a ledger from local disk and groups its entries into blocks.
struct BlockReader<'a> {
    throttle: &'a IoThrottle,
    disk: &'a Disk,
    topic: TopicId,
    ledger: u64,
    /// Expected number of entries in the ledger.
    entries: u64,
    /// Counts of the entries already assigned to blocks.
    before: Counts,
    /// Entries that have been read but not yet assigned.
    buffered: VecDeque<StoredEntry>,
}

impl Iterator for BlockReader<'_> {
    type Item = UncompressedBlock;

    fn next(&mut self) -> Option<Self::Item> {
        (self.before.entries < self.entries).then(|| self.block())
    }
}

impl BlockReader<'_> {
    fn block(&mut self) -> UncompressedBlock {
        let (before, mut entries, mut uncompressed) = (self.before, Vec::new(), 0);
        while self.before.entries < self.entries {
            if self.buffered.is_empty() {
                self.read()?;
            }
            let bytes = self.buffered.front().map_or(0, |entry| entry.bytes.len());
            let Some(entry) = self.buffered.pop_front_if(|_| Block::fits(uncompressed, bytes)) else { break };
            uncompressed += ENTRY_HEADER_BYTES + bytes;
            self.before = self.before.plus(Counts::of_entry(entry.messages, &entry.bytes));
            entries.push(entry);
        }
        Ok((before, entries))
    }

    /// Reads a limited amount into the buffer, so that nothing blocks while the engine lock is held.
    fn read(&mut self) -> Result<(), StoreError> {
        let max_bytes = self.throttle.step_bytes();
        let Self { topic, ledger, before: Counts { entries: next, .. }, .. } = *self;
        self.disk.read(|engine| {
            let from = layout::entry_key(topic, Position { ledger, entry: next });
            let to = layout::entry_key(topic, Position::start_of(ledger + 1));
            let (mut bodies, mut bytes) = (self.disk.files.body_reader(topic), 0);
            for guard in engine.entries.range(from..to) {
                let run = Run::read(guard)?;
                for entry in run.entries(&bodies.body(&run)?, Position { ledger, entry: next })? {
                    let entry = entry?;
                    if bytes >= max_bytes || entry.position.entry != next + self.buffered.len() as u64 {
                        return Ok(());
                    }
                    bytes += entry.bytes().len();
                    self.buffered.push_back(entry.into_shared());
                }
            }
            Ok(())
        })?;
        if self.buffered.is_empty() {
            let problem = format!(
                "ledger {ledger} should contain {} entries, but entry {next} is missing",
                self.entries
            );
            return Err(StoreError::Damaged(problem.into()));
        }
        Ok(())
    }
}

/// Reads back and verifies a whole object. `progress` receives the number of ledger bytes verified, and
/// `should_continue` is called before each read.
///
/// # Errors
/// Returns [`StoreError::VerificationFailed`] if the object is missing or differs from what was written. Also
/// fails if the object store is unreachable.
fn verify_object(
    objects: &Objects,
    &ExpectedObject { object, row, object_bytes }: &ExpectedObject,
    depth: VerifyDepth,
    pacer: &mut Pacer<'_>,
    should_continue: &(dyn Fn() -> bool + Sync),
    progress: &dyn Fn(u64),
) -> Result<(), StoreError> {
    let mut before = 0;
    let done = |read: u64| {
        let done = u128::from(row.contents.bytes) * u128::from(read) / u128::from(object_bytes.max(1));
        let done = u64::try_from(done).unwrap_or(0);
        progress(done);
        if should_continue() {
            pacer.finish_step(done - mem::replace(&mut before, done));
        }
    };

    let source = BackendSource { should_continue, ..BackendSource::new(objects.reader.backend(), object) };
    let index = match depth {
        VerifyDepth::Checksums => verify_checksums(&source, done),
        VerifyDepth::Entries => verify(&source, done).map(|verified| verified.index),
    };
    let problem = match index.map_err(StoreError::from) {
        Err(StoreError::Damaged(problem)) => problem.to_string(),
        Err(StoreError::Objects(ObjectStoreError::Missing(_))) => "it is missing".to_owned(),
        Err(other) => return Err(other),
        Ok(index)
            if index.object_bytes() == object_bytes
                && index.belongs_to(object)
                && (index.metadata().before, index.metadata().contents) == (row.before, row.contents) =>
        {
            return Ok(());
        }
        Ok(_) => "its metadata does not match the ledger".to_owned(),
    };
    Err(StoreError::VerificationFailed { object: object.to_string(), problem })
}

fn object_metadata(topic: TopicId, ledger: u64, row: &LedgerRow, name: &str) -> ObjectMetadata {
    ObjectMetadata {
        topic: Some(topic),
        name: name.to_owned(),
        ledger,
        created_at: row.created_at,
        closed_at: row.closed_at.unwrap_or(0),
        before: row.before,
        contents: row.contents,
    }
}

impl Writer {
    /// Records an object as its ledger's offloaded copy, replacing the object of attempt `replaces` if given.
    /// Returns `None` if the ledger has changed since the upload began, for example if it was deleted or its
    /// local copy was dropped. Runs on the writer thread, so no other change can intervene.
    pub(crate) fn record_offload(
        &mut self,
        object: ObjectId,
        object_bytes: u64,
        replaces: Option<u64>,
    ) -> Result<Option<OffloadInfo>, StoreError> {
        let ObjectId { topic, ledger, attempt } = object;
        let floor = self.floors.read().get(&topic).map_or(0, |floor| floor.ledger);
        let known = self.disk.object_row(topic, ledger)?;
        let is_unchanged = match (known, replaces) {
            (None, None) => true,
            (Some(row), Some(attempt)) => row.attempt == attempt && row.local == LocalCopy::Present,
            _ => false,
        };
        if floor > ledger || self.assigner.deleted.read().contains(&topic) || !is_unchanged {
            return Ok(None);
        }
        let offloaded_at = (self.assigner.clock)();
        let row = ObjectRow { attempt, object_bytes, offloaded_at, local: LocalCopy::Present };
        // Update this before the commit. A read in between finds no row and reads from disk.
        self.tiers.record_offload(topic, ledger);
        self.disk.commit(Durability::Machine, |engine, batch| {
            rows::put(engine, batch, object, &row);
            batch.remove(&engine.pending_deletions, layout::object_key(object));
            if let Some(attempt) = replaces {
                engine.queue_deletion(batch, ObjectId { attempt, ..object }, "");
            }
            Ok(())
        })?;
        Ok(Some(row.info()))
    }

    /// Records the state of an offloaded ledger's local copy. Returns false, and records nothing, if `object`
    /// is no longer the ledger's object.
    pub(crate) fn local_copy(&mut self, object: ObjectId, local_copy: LocalCopy) -> Result<bool, StoreError> {
        self.disk.commit(Durability::Machine, |engine, batch| {
            let row = rows::object(engine, object.topic, object.ledger)?;
            let Some(row) = row.filter(|row| row.attempt == object.attempt) else { return Ok(false) };
            rows::put(engine, batch, object, &ObjectRow { local: local_copy, ..row });
            Ok(true)
        })
    }
}
