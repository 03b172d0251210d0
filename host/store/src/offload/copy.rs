//! Ledger upload: writes a closed ledger to an object, verifies the object and records it. Later, drops the
//! ledger's local copy.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::{Local, ObjectId, Objects, Offload, Offloaded, PlaceError, Source, Step, rows};
use crate::aside::{aside, mapped};
use crate::disk::{Disk, Durability};
use crate::entries::{Counts, Position, StoredEntry, TopicId};
use crate::files::LedgerId;
use crate::layout::{self, ObjectRow, Row, Run};
use crate::object::reader::ENTRY_OVERHEAD_BYTES;
use crate::object::verify::verify_checksums;
use crate::object::writer::{Block, Packed};
use crate::object::{Compression, Head, Writer, verify};
use crate::store::StoreError;
use crate::traffic::{Traffic, Turns};

/// Expected properties of an object that is being verified.
struct Expected {
    object: ObjectId,
    /// Row of the object's ledger.
    row: Row,
    object_bytes: u64,
}

/// How thoroughly an object is verified.
#[derive(Clone, Copy)]
enum Depth {
    /// Checks that the object store has stored the bytes it was sent. This is enough while the local copy
    /// exists.
    Checksums,
    /// Also checks that the blocks decompress to the ledger's entries.
    Entries,
}

/// Registers an object as being uploaded, and unregisters it on drop.
struct UnderWay<'a> {
    objects: &'a Objects,
    object: ObjectId,
}

impl<'a> UnderWay<'a> {
    /// Returns `None` if the ledger is already being offloaded.
    fn begin(objects: &'a Objects, object: ObjectId) -> Option<Self> {
        let mut all = objects.under_way.lock();
        if all.iter().any(|one| (one.topic, one.ledger) == (object.topic, object.ledger)) {
            return None;
        }
        all.insert(object);
        Some(Self { objects, object })
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.objects.under_way.lock().remove(&self.object);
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
        told: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<Offloaded, StoreError> {
        self.write_object(topic, ledger, name, None, told)
    }

    /// Offloads a ledger again after its object [failed verification](StoreError::VerificationFailed). The
    /// old object stays in use until the new one is recorded, because the fault may have been in the object
    /// store's response only.
    ///
    /// # Errors
    /// See [`offload`](Self::offload).
    pub fn offload_again(
        &self,
        topic: TopicId,
        ledger: u64,
        name: &str,
        told: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<Offloaded, StoreError> {
        let row = self.log.disk.read(|engine| rows::object(engine, topic, ledger))?;
        let in_place_of = row.filter(|row| row.local == Local::Kept).map(|row| row.attempt);
        self.write_object(topic, ledger, name, in_place_of, told)
    }

    fn write_object(
        &self,
        topic: TopicId,
        ledger: u64,
        name: &str,
        in_place_of: Option<u64>,
        told: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<Offloaded, StoreError> {
        let objects = self.objects()?;
        let object = objects.attempts.next(topic, ledger);
        let refuse = |why| StoreError::CannotOffload { ledger, why };
        let under_way = UnderWay::begin(objects, object).ok_or(refuse("is already being offloaded"))?;
        // Check only after registering, because another offload may just have finished.
        let row = self.closed(topic, ledger, in_place_of)?;
        let disk = &self.log.disk;
        objects.attempts.begin(disk, object)?;
        disk.pass(Step::Begun)?;
        let mut turns = self.log.traffic().turns();
        let object_bytes =
            aside(|| write(disk, objects, object, &row, name, &mut turns, &|bytes| told(bytes / 2)))??;
        disk.pass(Step::Written)?;
        let goes_on = AtomicBool::new(true);
        let hear = |bytes| goes_on.store(told(row.holds.bytes / 2 + bytes / 2), Ordering::Relaxed);
        let go_on = || goes_on.load(Ordering::Relaxed);
        let written = Expected { object, row, object_bytes };
        aside(|| check(objects, &written, Depth::Checksums, &mut turns, &go_on, &hear))??;
        disk.pass(Step::Checked)?;
        let offloaded =
            self.log.on_writer(move |writer| writer.offloaded(object, object_bytes, in_place_of))?;
        let offloaded = offloaded.ok_or(refuse("was deleted or offloaded concurrently"))?;
        // Release the guard only now: until it was recorded, the object was a pending deletion.
        drop(under_way);
        disk.pass(Step::Recorded)?;
        Ok(offloaded)
    }

    fn closed(&self, topic: TopicId, ledger: u64, in_place_of: Option<u64>) -> Result<Row, StoreError> {
        let refuse = |why| Err(StoreError::CannotOffload { ledger, why });
        let below = self.log.not_below_floor(topic, crate::log::FIRST).ledger > ledger;
        if below || self.log.is_deleted(topic) {
            return refuse("is deleted");
        }
        let (row, object) = self.log.disk.read(|engine| {
            let at = engine.snapshot();
            Ok((rows::ledger(engine, &at, topic, ledger)?, rows::object(engine, topic, ledger)?))
        })?;
        match row {
            None => refuse("does not exist"),
            Some(_) if object.map(|object| object.attempt) != in_place_of => refuse("is already offloaded"),
            Some(row) if row.closed_at.is_none() => refuse("is open"),
            Some(row) if row.holds.entries == 0 => refuse("is empty"),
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
        go_on: &(dyn Fn() -> bool + Sync),
    ) -> Result<bool, StoreError> {
        let disk = &self.log.disk;
        let Some(row) = disk.read(|engine| rows::object(engine, topic, ledger))? else {
            return Err(StoreError::CannotOffload { ledger, why: "is not offloaded" });
        };
        let object = ObjectId { topic, ledger, attempt: row.attempt };
        if row.local == Local::Gone {
            return Ok(true);
        }
        if row.local == Local::Kept {
            let holds = disk.read(|engine| rows::ledger(engine, &engine.snapshot(), topic, ledger))?;
            let holds = holds.ok_or_else(|| StoreError::damaged("an offloaded ledger has no row"))?;
            let (objects, mut turns) = (self.objects()?, self.log.traffic().turns());
            let written = Expected { object, row: holds, object_bytes: row.object_bytes };
            let checked = aside(|| check(objects, &written, Depth::Entries, &mut turns, go_on, &|_| ()))?;
            // The call was cancelled, or the ledger was deleted in the meantime.
            if !go_on() || disk.read(|engine| rows::object(engine, topic, ledger))? != Some(row) {
                return Ok(false);
            }
            checked?;
            if !self.log.on_writer(move |writer| writer.local(object, Local::Going))? {
                // The ledger is no longer offloaded, so the local copy may be the only one.
                return Ok(false);
            }
            disk.pass(Step::Hidden)?;
        }
        disk.files.remove(LedgerId { topic, ledger })?;
        let begin = |ledger| layout::entry_key(topic, Position { ledger, entry: 0 });
        let around = disk.read(|engine| rows::gone_around(engine, topic, ledger))?;
        let (from, to) = (begin(around.start), begin(around.end));
        if !disk.remove_entries(&begin(ledger)..&begin(ledger + 1), &from..&to, go_on)? {
            return Ok(false);
        }
        disk.pass(Step::Dropped)?;
        self.log.on_writer(move |writer| writer.local(object, Local::Gone))?;
        Ok(true)
    }
}

/// Uploads the object and returns its size.
fn write(
    disk: &Disk,
    objects: &Objects,
    object: ObjectId,
    row: &Row,
    name: &str,
    turns: &mut Turns<'_>,
    told: &dyn Fn(u64) -> bool,
) -> Result<u64, StoreError> {
    let ObjectId { topic, ledger, .. } = object;
    let note = |upload: &str| {
        disk.pass(Step::Opened)?;
        disk.commit(Durability::Machine, |engine, batch| {
            rows::disown(engine, batch, object, upload);
            Ok(())
        })?;
        disk.pass(Step::Noted)
    };
    let unfinished = objects.reader.place().begin(&object.to_string(), row.holds.bytes, &note)?;
    let (unfinished, written) = thread::scope(|scope| {
        let (traffic, entries) = (turns.traffic, row.holds.entries);
        let (before, ready) = (Counts::default(), VecDeque::new());
        let blocks = Blocks { traffic, disk, topic, ledger, entries, before, ready };
        let compression = objects.compression;
        let packed = mapped(scope, blocks, bytes_of, move |block| pack(block?, compression))?;
        let mut writer = Writer::new(unfinished, head(topic, ledger, row, name), compression)?;
        let mut before = 0;
        for block in packed {
            let block = block?;
            writer.append(&block)?;
            let done = block.holds.bytes;
            if !told(done) {
                return Err(StoreError::Closed);
            }
            turns.did(done - mem::replace(&mut before, done));
        }
        Ok::<_, StoreError>(writer.finish()?)
    })?;
    if written.holds != row.holds {
        let what = format!(
            "expected ledger {ledger} to contain {:?}, but it contains {:?}",
            row.holds, written.holds
        );
        return Err(StoreError::Damaged(what.into()));
    }
    unfinished.finish()?;
    Ok(written.object_bytes)
}

fn pack(
    (before, entries): (Counts, Vec<StoredEntry>),
    compression: Compression,
) -> Result<Packed, StoreError> {
    let mut block = Block::behind(before);
    for entry in &entries {
        block.push(entry.messages, &entry.bytes)?;
    }
    Ok(block.pack(compression)?)
}

/// The ledger's counts before a block, and the block's entries.
type Unpacked = Result<(Counts, Vec<StoredEntry>), StoreError>;

fn bytes_of(block: &Unpacked) -> usize {
    block.as_ref().map_or(0, |(_, entries)| entries.iter().map(|entry| entry.bytes.len()).sum())
}

/// Iterator that reads a ledger from local disk and groups its entries into blocks.
struct Blocks<'a> {
    traffic: &'a Traffic,
    disk: &'a Disk,
    topic: TopicId,
    ledger: u64,
    /// Expected number of entries in the ledger.
    entries: u64,
    /// Counts of the entries already assigned to blocks.
    before: Counts,
    /// Entries that have been read but not yet assigned.
    ready: VecDeque<StoredEntry>,
}

impl Iterator for Blocks<'_> {
    type Item = Unpacked;

    fn next(&mut self) -> Option<Self::Item> {
        (self.before.entries < self.entries).then(|| self.block())
    }
}

impl Blocks<'_> {
    fn block(&mut self) -> Unpacked {
        let (before, mut entries, mut unpacked) = (self.before, Vec::new(), 0);
        while self.before.entries < self.entries {
            if self.ready.is_empty() {
                self.read()?;
            }
            let bytes = self.ready.front().map_or(0, |entry| entry.bytes.len());
            let Some(entry) = self.ready.pop_front_if(|_| Block::takes(unpacked, bytes)) else { break };
            unpacked += ENTRY_OVERHEAD_BYTES + bytes;
            let one = Counts { entries: 1, messages: entry.messages.into(), bytes: bytes as u64 };
            self.before = self.before.plus(one);
            entries.push(entry);
        }
        Ok((before, entries))
    }

    /// Reads a limited amount into the buffer, so that nothing blocks while the engine lock is held.
    fn read(&mut self) -> Result<(), StoreError> {
        let piece_bytes = self.traffic.piece_bytes();
        let Self { topic, ledger, before: Counts { entries: next, .. }, .. } = *self;
        self.disk.read(|engine| {
            let from = layout::entry_key(topic, Position { ledger, entry: next });
            let to = layout::entry_key(topic, Position { ledger: ledger + 1, entry: 0 });
            let (mut bodies, mut bytes) = (self.disk.files.bodies(topic), 0);
            for guard in engine.entries.range(from..to) {
                let (key, value) = guard.into_inner()?;
                let run = Run::decode(&key, value)?;
                for entry in run.entries(&bodies.of(&run)?, Position { ledger, entry: next })? {
                    let entry = entry?;
                    if bytes >= piece_bytes || entry.position.entry != next + self.ready.len() as u64 {
                        return Ok(());
                    }
                    bytes += entry.bytes().len();
                    self.ready.push_back(entry.lend());
                }
            }
            Ok(())
        })?;
        if self.ready.is_empty() {
            let what = format!(
                "ledger {ledger} should contain {} entries, but entry {next} is missing",
                self.entries
            );
            return Err(StoreError::Damaged(what.into()));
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
fn check(
    objects: &Objects,
    &Expected { object, row, object_bytes }: &Expected,
    depth: Depth,
    turns: &mut Turns<'_>,
    go_on: &(dyn Fn() -> bool + Sync),
    told: &dyn Fn(u64),
) -> Result<(), StoreError> {
    let mut before = 0;
    let done = |read: u64| {
        let done = u128::from(row.holds.bytes) * u128::from(read) / u128::from(object_bytes.max(1));
        let done = u64::try_from(done).unwrap_or(0);
        told(done);
        if go_on() {
            turns.did(done - mem::replace(&mut before, done));
        }
    };
    let not_kept = |what: String| Err(StoreError::NotKept { object: object.to_string(), what });
    let source = Source { go_on, ..Source::new(objects.reader.place(), object) };
    let index = match depth {
        Depth::Checksums => verify_checksums(&source, done),
        Depth::Entries => verify(&source, done).map(|verified| verified.index),
    };
    match index.map_err(StoreError::from) {
        Err(StoreError::Damaged(what)) => not_kept(what.to_string()),
        Err(StoreError::Objects(PlaceError::Missing(_))) => not_kept("it is missing".to_owned()),
        Err(other) => Err(other),
        Ok(index) => {
            let same = index.object_bytes() == object_bytes
                && index.is_of(object)
                && (index.head().before, index.head().holds) == (row.before, row.holds);
            if same { Ok(()) } else { not_kept("its metadata does not match the ledger".to_owned()) }
        }
    }
}

fn head(topic: TopicId, ledger: u64, row: &Row, name: &str) -> Head {
    Head {
        topic: Some(topic),
        name: name.to_owned(),
        ledger,
        created_at: row.created_at,
        closed_at: row.closed_at.unwrap_or(0),
        before: row.before,
        holds: row.holds,
    }
}

impl crate::writer::Writer {
    /// Records an object as its ledger's offloaded copy, replacing the object of attempt `replaces` if given.
    /// Returns `None` if the ledger has changed since the upload began, for example if it was deleted or its
    /// local copy was dropped. Runs on the writer thread, so no other change can intervene.
    pub(crate) fn offloaded(
        &mut self,
        object: ObjectId,
        object_bytes: u64,
        in_place_of: Option<u64>,
    ) -> Result<Option<Offloaded>, StoreError> {
        let ObjectId { topic, ledger, attempt } = object;
        let floor = self.floors.read().get(&topic).map_or(0, |floor| floor.ledger);
        let known = self.disk.read(|engine| rows::object(engine, topic, ledger))?;
        let is_as_it_was = match (known, in_place_of) {
            (None, None) => true,
            (Some(row), Some(attempt)) => row.attempt == attempt && row.local == Local::Kept,
            _ => false,
        };
        if floor > ledger || self.placing.deleted.read().contains(&topic) || !is_as_it_was {
            return Ok(None);
        }
        let row =
            ObjectRow { attempt, object_bytes, offloaded_at: (self.placing.clock)(), local: Local::Kept };
        // Update this before the commit. A read in between finds no row and reads from disk.
        self.tiers.offloaded(topic, ledger);
        self.disk.commit(Durability::Machine, |engine, batch| {
            rows::put(engine, batch, object, &row);
            batch.remove(&engine.unwanted, layout::object_key(object));
            if let Some(attempt) = in_place_of {
                rows::disown(engine, batch, ObjectId { attempt, ..object }, "");
            }
            Ok(())
        })?;
        Ok(Some(row.info()))
    }

    /// Records the state of an offloaded ledger's local copy. Returns false, and records nothing, if `object`
    /// is no longer the ledger's object.
    pub(crate) fn local(&mut self, object: ObjectId, local: Local) -> Result<bool, StoreError> {
        self.disk.commit(Durability::Machine, |engine, batch| {
            let row = rows::object(engine, object.topic, object.ledger)?;
            let Some(row) = row.filter(|row| row.attempt == object.attempt) else { return Ok(false) };
            rows::put(engine, batch, object, &ObjectRow { local, ..row });
            Ok(true)
        })
    }
}
