//! A closed ledger → its object, checked → its row; and, later, dropping what local disk has of it.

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

/// What an object is to be.
struct Expected {
    object: ObjectId,
    /// Of its ledger.
    row: Row,
    object_bytes: u64,
}

/// How closely it is looked at.
#[derive(Clone, Copy)]
enum Depth {
    /// Whether the store has kept what it was given: enough as long as local disk has the ledger, too.
    Checksums,
    /// And whether that unpacks to the ledger's entries.
    Entries,
}

/// Takes an object off those that are under way, however writing it ends.
struct UnderWay<'a> {
    objects: &'a Objects,
    object: ObjectId,
}

impl<'a> UnderWay<'a> {
    /// `None` if the ledger is being offloaded already.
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
    /// Offloads one closed ledger: writes its object, reads that back, compares every checksum, and notes
    /// it. From then on the ledger may be read from there; what local disk has of it stays. `name` is the topic's, for
    /// people who find the object. `told` hears how many of the ledger's bytes are done, and gives it up by saying no.
    ///
    /// # Errors
    /// [`StoreError::CannotOffload`] when the ledger is not there, open, empty, offloaded, or being offloaded;
    /// otherwise what failed. Nothing has changed then, and the object goes with the next [`clean`](Self::clean).
    pub fn offload(
        &self,
        topic: TopicId,
        ledger: u64,
        name: &str,
        told: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<Offloaded, StoreError> {
        self.write_object(topic, ledger, name, None, told)
    }

    /// Offloads a ledger anew whose object was [not kept](StoreError::NotKept). Until the new one is recorded, the old one is
    /// the ledger's: what was wrong may have been the store's answer.
    ///
    /// # Errors
    /// As [`offload`](Self::offload).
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
        let under_way = UnderWay::begin(objects, object).ok_or(refuse("is being offloaded already"))?;
        // Behind that: another one may have come to its end just now.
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
        let offloaded = offloaded.ok_or(refuse("was deleted, or offloaded by another, meanwhile"))?;
        // Not before: until then it is one to be deleted.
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
            None => refuse("is not there"),
            Some(_) if object.map(|object| object.attempt) != in_place_of => refuse("is offloaded already"),
            Some(row) if row.closed_at.is_none() => refuse("is open"),
            Some(row) if row.holds.entries == 0 => refuse("is empty"),
            Some(row) => Ok(row),
        }
    }

    /// Drops what local disk has of an offloaded ledger, for good; before, its object is read back once more, as it may have
    /// lain there for hours, and this time unpacked.
    /// Takes steps, and gives back whether it came to the end: if it did not, the next call goes on.
    ///
    /// # Errors
    /// [`StoreError::NotKept`] when the object is not what it was, and nothing was dropped: the ledger has to be
    /// [offloaded again](Self::offload_again). When the object store does not answer, or the disk cannot be written.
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
            // Given up, or deleted meanwhile.
            if !go_on() || disk.read(|engine| rows::object(engine, topic, ledger))? != Some(row) {
                return Ok(false);
            }
            checked?;
            if !self.log.on_writer(move |writer| writer.local(object, Local::Going))? {
                // It is not offloaded any more: what lies here may be all there is.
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

/// Writes the object; gives back its length.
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
        let what = format!("ledger {ledger} was to hold {:?} and holds {:?}", row.holds, written.holds);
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

/// What the ledger holds in front of a block, and the block's entries.
type Unpacked = Result<(Counts, Vec<StoredEntry>), StoreError>;

fn bytes_of(block: &Unpacked) -> usize {
    block.as_ref().map_or(0, |(_, entries)| entries.iter().map(|entry| entry.bytes.len()).sum())
}

/// The entries of a ledger on disk, as many at a time as go into a block, and what the ledger holds in front of them.
struct Blocks<'a> {
    traffic: &'a Traffic,
    disk: &'a Disk,
    topic: TopicId,
    ledger: u64,
    /// How many it is to hold.
    entries: u64,
    /// What was taken …
    before: Counts,
    /// … and what was read behind that.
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

    /// Nothing waits while the engine is held.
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
            let what =
                format!("ledger {ledger} was to hold {} entries, number {next} is missing", self.entries);
            return Err(StoreError::Damaged(what.into()));
        }
        Ok(())
    }
}

/// Reads an object back, all of it; `told` hears how many of the ledger's bytes are done, and `go_on` is asked before each
/// read.
///
/// # Errors
/// [`StoreError::NotKept`] when it is not what was written; when the store does not answer.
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
        Err(StoreError::Objects(PlaceError::Missing(_))) => not_kept("it is not there".to_owned()),
        Err(other) => Err(other),
        Ok(index) => {
            let same = index.object_bytes() == object_bytes
                && index.is_of(object)
                && (index.head().before, index.head().holds) == (row.before, row.holds);
            if same { Ok(()) } else { not_kept("it is another object".to_owned()) }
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
    /// Notes that an object is its ledger's, in place of that of another attempt if there was one; `None` if the ledger is
    /// not as it was then: deleted, say, or gone from local disk. On the writer's thread, so that nothing comes in between.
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
        // Before: a read that comes in between finds nothing, and reads from disk.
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

    /// Notes what is left of an offloaded ledger on disk. False if it is not offloaded so any more: then nothing is noted.
    pub(crate) fn local(&mut self, object: ObjectId, local: Local) -> Result<bool, StoreError> {
        self.disk.commit(Durability::Machine, |engine, batch| {
            let row = rows::object(engine, object.topic, object.ledger)?;
            let Some(row) = row.filter(|row| row.attempt == object.attempt) else { return Ok(false) };
            rows::put(engine, batch, object, &ObjectRow { local, ..row });
            Ok(true)
        })
    }
}
