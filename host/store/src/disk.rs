//! The engine on its disk: committing, and coming back after a failure.
//!
//! The engine refuses every write after one that failed, since it cannot know what reached the disk. It
//! still reads. So a failed write is answered with its error, and the engine is opened anew from what is
//! on the disk: by the writer, or by a write that comes when it is due, with growing pauses while that
//! keeps failing. Opened anew it holds all that was acknowledged, and perhaps what failed last.
//!
//! It is taken for good again once it has written something, and a file beside it as large as a group of
//! entries: on a disk with room for a few bytes each next write would fail like the one before. Where that room
//! comes from on a full disk is in `reserve`.

mod removal;
mod reserve;

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fjall::config::{BlockSizePolicy, FilterPolicy};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch, PersistMode, Readable};
use parking_lot::{Mutex, RwLock};

use crate::entries::TopicId;
use crate::files::{Cut, Files, Piece};
use crate::health::{FULL, Health};
use crate::journal;
use crate::layout::{self, TopicState};
use crate::ledgers::trim::Floor;
use crate::offload::Step;
use crate::store::{FORMAT, LEDGERS_FOLDER, LOCK_FILE, StoreError};

/// The engine's cache of blocks read, in bytes.
const CACHE_BYTES: u64 = 32 << 20;
/// Entries are collected in memory up to so many bytes, then written out in order of their keys.
const ENTRIES_IN_MEMORY_BYTES: u64 = 32 << 20;
/// Entries are written and read in blocks of so many bytes: with the engine's 4 KiB a scan of messages of 1 KiB spent
/// a quarter of its time on loading them. Tables of an earlier weir keep theirs.
const ENTRIES_BLOCK_BYTES: u32 = 64 << 10;
/// The same for each of the other tables.
const RECORDS_IN_MEMORY_BYTES: u64 = 8 << 20;
/// Marks and counters are few, and written over and over.
const MARKS_IN_MEMORY_BYTES: u64 = 1 << 20;
/// Threads that write out and merge. Two leave a small machine its cores.
const WORKER_THREADS: usize = 2;
/// The pause before the second try to reopen; the first has none, each next one doubles it.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// After a failure there has to be room for so many bytes: what the writer writes at a time.
const ROOM_BYTES: usize = 8 << 20;
/// Where that is tried out, beside the engine's folder.
const ROOM_FILE: &str = "room";
/// Between two looks for room while the reserve is given up.
const FULL_PAUSE: Duration = Duration::from_millis(500);
/// Between two looks whether the folder is still there, for writes that are not synced.
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);
/// The store's counter that is written to see whether the engine writes.
const RECOVERIES: &str = "recoveries";
/// The key among them by which a write of the journal shows that it was synced before the next one began.
pub(crate) const SYNCED: &str = "synced";

/// The engine's number for the table of entries: the first that [`Disk::create`] makes.
pub(crate) const ENTRIES_ID: u64 = 1;

/// The open engine and its tables.
pub(crate) struct Engine {
    db: Database,
    /// Grows each time that it is opened anew.
    pub(crate) generation: u64,
    /// Topic, ledger, last entry → a run of entries. The one table that grows with traffic.
    pub(crate) entries: Keyspace,
    /// Topic → whether it is being deleted, and from which ledger on it is there; eight bytes and one, or ten,
    /// for each topic that took an entry.
    pub(crate) topics: Keyspace,
    /// Table and key → JSON.
    pub(crate) records: Keyspace,
    /// Topic and subscription → cursor.
    pub(crate) cursors: Keyspace,
    /// Topic, subscription, ledger, entry, index → what is known of a message that was set aside.
    pub(crate) rows: Keyspace,
    /// The store's own counters.
    pub(crate) counters: Keyspace,
    /// Topic and ledger → the ledger's row.
    pub(crate) ledgers: Keyspace,
    /// Topic and ledger → the object that it was offloaded to.
    pub(crate) offloads: Keyspace,
    /// Topic, ledger, attempt → the name of its upload, or nothing: an object that is to be deleted.
    pub(crate) unwanted: Keyspace,
    /// Topic and ledger → how far the file of an open ledger is known, and synced.
    pub(crate) marks: Keyspace,
}

impl Engine {
    fn open(folder: &Path, generation: u64) -> Result<Self, StoreError> {
        let db = Database::builder(folder)
            .cache_size(CACHE_BYTES)
            .worker_threads(WORKER_THREADS)
            // Producers compress; and our check of the journal's tail reads values as they are.
            .journal_compression(fjall::CompressionType::None)
            .manual_journal_persist(true)
            .open()?;
        let table = |name, in_memory| {
            db.keyspace(name, || KeyspaceCreateOptions::default().max_memtable_size(in_memory))
        };
        // Entries are read in runs, and never looked for where they are not.
        let entries = db.keyspace("entries", || {
            KeyspaceCreateOptions::default()
                .max_memtable_size(ENTRIES_IN_MEMORY_BYTES)
                .data_block_size_policy(BlockSizePolicy::all(ENTRIES_BLOCK_BYTES))
                .filter_policy(FilterPolicy::disabled())
        })?;
        let engine = Self {
            topics: table("topics", RECORDS_IN_MEMORY_BYTES)?,
            records: table("records", RECORDS_IN_MEMORY_BYTES)?,
            cursors: table("cursors", RECORDS_IN_MEMORY_BYTES)?,
            rows: table("quarantine", RECORDS_IN_MEMORY_BYTES)?,
            counters: table("counters", MARKS_IN_MEMORY_BYTES)?,
            ledgers: table("ledgers", RECORDS_IN_MEMORY_BYTES)?,
            offloads: table("offloads", RECORDS_IN_MEMORY_BYTES)?,
            unwanted: table("unwanted-objects", RECORDS_IN_MEMORY_BYTES)?,
            marks: table("marks", MARKS_IN_MEMORY_BYTES)?,
            entries,
            generation,
            db,
        };
        if engine.entries.id() != ENTRIES_ID {
            return Err(StoreError::damaged("the table of entries is not the engine's first"));
        }
        Ok(engine)
    }

    /// A view in which nothing moves.
    pub(crate) fn snapshot(&self) -> fjall::Snapshot {
        self.db.snapshot()
    }

    /// One that holds nothing.
    pub(crate) fn batch(&self) -> OwnedWriteBatch {
        self.db.batch()
    }

    /// A counter's value; 0 before it was written.
    pub(crate) fn counter(&self, name: &str) -> Result<u64, StoreError> {
        let Some(value) = self.counters.get(name)? else { return Ok(0) };
        let bytes = <[u8; 8]>::try_from(&*value)
            .map_err(|_not_eight| StoreError::damaged("a counter is not eight bytes long"))?;
        Ok(u64::from_be_bytes(bytes))
    }

    /// Commits a batch, and makes it and all before it survive the end of the machine.
    fn sync_with(&self, mut batch: OwnedWriteBatch) -> Result<(), StoreError> {
        batch.insert(&self.counters, SYNCED, []);
        Ok(batch.durability(Some(PersistMode::SyncAll)).commit()?)
    }
}

/// What [`Disk::topics`] finds.
#[derive(Default)]
pub(crate) struct Topics {
    /// Those that are not being deleted.
    pub(crate) live: Vec<TopicId>,
    /// Those whose deletion began and did not end.
    pub(crate) deleting: Vec<TopicId>,
    /// Those of which ledgers were deleted.
    pub(crate) floors: Vec<(TopicId, Floor)>,
    /// Those of which ledgers were offloaded, and the last of them.
    pub(crate) offloaded: Vec<(TopicId, u64)>,
}

/// Where something can be made to fail, or the process to be ended, for tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Point {
    /// Before anything is written.
    Write,
    /// When all is written and is to be synced.
    Sync,
    /// When all is written and need not be synced.
    Written,
    /// When a failed engine is opened anew.
    Reopen,
    /// When it is asked whether there is room for entries.
    Room,
    /// When this step of an offload is done.
    Offload(Step),
}

/// The variable that names a step of an offload at which a build for tests waits for its end.
#[cfg(feature = "fault-points")]
const STOP_AT: &str = "OFFLOAD_STOPS_AT";

/// What fails, for tests: in use nothing does.
pub(crate) struct Faults(Option<Box<dyn Fn(Point) -> std::io::Result<()> + Send + Sync>>);

impl Faults {
    pub(crate) fn none() -> Self {
        Self(None)
    }

    /// None; with the feature `fault-points`, whoever comes to the step of an offload that the environment names
    /// stays there, so that a test can kill the process at it.
    pub(crate) fn in_use() -> Self {
        #[cfg(feature = "fault-points")]
        if let Ok(name) = std::env::var(STOP_AT) {
            return Self(Some(Box::new(move |point| {
                if let Point::Offload(step) = point
                    && step.name() == name
                {
                    tracing::warn!(step = name, "stays at this step of an offload");
                    loop {
                        std::thread::park();
                    }
                }
                Ok(())
            })));
        }
        Self::none()
    }

    #[cfg(test)]
    pub(crate) fn new(fault: impl Fn(Point) -> std::io::Result<()> + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(fault)))
    }

    fn check(&self, point: Point) -> Result<(), StoreError> {
        match &self.0 {
            None => Ok(()),
            Some(fault) => Ok(fault(point)?),
        }
    }
}

/// How durable a commit is when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// It survives the end of the process.
    Process,
    /// It survives the end of the machine.
    Machine,
}

struct State {
    /// `None` when the last attempt to reopen it failed: then nothing can be read either.
    engine: Option<Engine>,
    /// Whether writes are refused: until the engine is open again and has written something.
    failed: bool,
    /// Whether entries are refused, and nothing else: the disk is full but for its reserve.
    is_full: bool,
    /// Failures since the last commit that went well.
    failures: u32,
    /// All failures since the start.
    ever: u64,
}

pub(crate) struct Disk {
    folder: PathBuf,
    pub(crate) files: Files,
    /// Readers and committers share it; reopening has it alone. Taken last: nothing else is locked or
    /// called while it is held.
    state: RwLock<State>,
    /// Says the same as `state.failed`, with the cause, to those that must not wait for it.
    health: Arc<Health>,
    /// Called after each failure.
    on_failure: OnceLock<Box<dyn Fn() + Send + Sync>>,
    faults: Faults,
    /// Held for the life of the store, also while the engine is reopened. By it the folder is known again.
    lock: File,
    /// When that was looked at last.
    looked_at: Mutex<Instant>,
}

impl Disk {
    /// Makes an empty engine in a folder that is not there yet.
    pub(crate) fn create(folder: &Path) -> Result<(), StoreError> {
        let engine = Engine::open(folder, 0)?;
        engine.db.persist(PersistMode::SyncAll)?;
        Ok(())
    }

    pub(crate) fn open(folder: &Path, lock: File, faults: Faults) -> Result<Self, StoreError> {
        // First: opening the engine takes room.
        let has_room = has_room(folder, &faults);
        let engine = Some(Engine::open(folder, 0)?);
        let state = State { engine, failed: false, is_full: false, failures: 0, ever: 0 };
        let disk = Self {
            folder: folder.to_owned(),
            files: Files::open(folder.with_file_name(LEDGERS_FOLDER))?,
            state: RwLock::new(state),
            health: Arc::default(),
            on_failure: OnceLock::new(),
            faults,
            lock,
            looked_at: Mutex::new(Instant::now()),
        };
        disk.works(&mut disk.state.write(), has_room);
        Ok(disk)
    }

    pub(crate) fn health(&self) -> Arc<Health> {
        self.health.clone()
    }

    /// Has `listener` called after each failure; to be set once.
    pub(crate) fn on_failure(&self, listener: impl Fn() + Send + Sync + 'static) {
        if self.on_failure.set(Box::new(listener)).is_err() {
            tracing::error!("who hears of failures was told twice; the first stands");
        }
    }

    /// Reads. Works while writes fail, as long as the engine is open.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&Engine) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let state = self.state.read();
        match &state.engine {
            Some(engine) => read(engine),
            None => Err(self.refusal()),
        }
    }

    /// Commits what `fill` puts into a batch, all or nothing, and gives back what it gives back.
    ///
    /// An error of `fill` is only handed on; a failed commit has the engine reopened before the next.
    pub(crate) fn commit<T>(
        &self,
        durability: Durability,
        fill: impl FnOnce(&Engine, &mut OwnedWriteBatch) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let committed =
            self.commit_entries(durability, |engine, batch| Ok((fill(engine, batch)?, Vec::new())));
        committed.map(|(filled, _journal)| filled)
    }

    /// As [`commit`](Self::commit), with the entries that `fill` gives back besides. Says, too, how durable the journal is
    /// then, and so what was committed before: files may have made its sync needless.
    pub(crate) fn commit_entries<'a, T>(
        &self,
        durability: Durability,
        fill: impl FnOnce(&Engine, &mut OwnedWriteBatch) -> Result<(T, Vec<Piece<'a>>), StoreError>,
    ) -> Result<(T, Durability), StoreError> {
        self.recover()?;
        let result = {
            let state = self.state.read();
            let Some(engine) = state.engine.as_ref().filter(|_| !state.failed) else {
                return Err(self.refusal());
            };
            let mut batch = engine.batch();
            let (filled, pieces) = unless_it_panics(|| fill(engine, &mut batch))?;
            unless_it_panics(|| self.write(engine, batch, &pieces, durability))
                .inspect_err(|_| self.files.refuse(&pieces))
                .map(|journal| ((filled, journal), state.failures))
        };
        match result {
            Ok((filled, 0)) => Ok(filled),
            Ok((filled, _)) => {
                self.state.write().failures = 0;
                Ok(filled)
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// A step of an offload is done.
    pub(crate) fn pass(&self, step: Step) -> Result<(), StoreError> {
        self.faults.check(Point::Offload(step))
    }

    /// Makes all that was committed survive the end of the machine.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        let result = {
            let state = self.state.read();
            let Some(engine) = &state.engine else { return Err(self.refusal()) };
            let mut batch = engine.batch();
            // Also while writes fail: a full disk has room for what it took.
            let synced = unless_it_panics(|| self.files.sync(engine, &mut batch));
            if state.failed {
                return Err(self.refusal());
            }
            let sync = || self.faults.check(Point::Sync).and_then(|()| engine.sync_with(batch));
            synced.and_then(|()| unless_it_panics(sync))
        };
        result.map_err(|error| self.failed(error))
    }

    /// Looks whether the folder is still there. If it is not, nothing is written until it is back.
    pub(crate) fn look(&self) {
        if !self.state.read().failed
            && let Err(error) = self.check_place()
        {
            self.failed(error);
        }
    }

    fn is_time_to_look(&self) -> bool {
        let mut looked_at = self.looked_at.lock();
        let is_time = looked_at.elapsed() >= BETWEEN_LOOKS;
        if is_time {
            *looked_at = Instant::now();
        }
        is_time
    }

    /// Somebody may have deleted the folder, or moved it away. Files that are open can be written all the same, and
    /// nobody would ever find what is in them.
    fn check_place(&self) -> Result<(), StoreError> {
        let folder = self.folder.parent().unwrap_or(&self.folder);
        let ours = self.lock.metadata()?;
        match fs::metadata(folder.join(LOCK_FILE)) {
            Ok(there) if (there.dev(), there.ino()) == (ours.dev(), ours.ino()) => Ok(()),
            _ => Err(StoreError::Gone { folder: folder.display().to_string() }),
        }
    }

    /// Gives back how durable the journal is.
    fn write(
        &self,
        engine: &Engine,
        mut batch: OwnedWriteBatch,
        pieces: &[Piece<'_>],
        durability: Durability,
    ) -> Result<Durability, StoreError> {
        self.faults.check(Point::Write)?;
        // A microsecond or two, where writing and syncing take a hundred. Where nobody waits for that, now and then will do.
        if durability == Durability::Machine || self.is_time_to_look() {
            self.check_place()?;
        }
        let journal = self.files.put(engine, &mut batch, pieces, durability)?;
        let is_synced = journal == Durability::Machine && !batch.is_empty();
        let fault = self.faults.check(if is_synced { Point::Sync } else { Point::Written });
        if !is_synced || fault.is_err() {
            batch.durability(Some(PersistMode::Buffer)).commit()?;
            return fault.map(|()| Durability::Process);
        }
        // What is written down for good may speak of entries that came before it.
        self.files.sync(engine, &mut batch)?;
        engine.sync_with(batch).map(|()| Durability::Machine)
    }

    /// Makes the engine agree with the files of ledgers, at the start. Gives back a sentence for each cut.
    pub(crate) fn recover_files(&self) -> Result<Vec<String>, StoreError> {
        self.read(|engine| {
            let mut batch = engine.batch();
            let cuts = self.files.recover(engine, &mut batch)?;
            if !batch.is_empty() {
                engine.sync_with(batch)?;
            }
            Ok(cuts.iter().map(Cut::to_string).collect())
        })
    }

    /// Whether writes fail at this moment, and how many writes and tries to recover failed since the start.
    pub(crate) fn failures(&self) -> (bool, u64) {
        let state = self.state.read();
        (state.failed || state.is_full, state.ever)
    }

    /// Notes a failure of a write; gives it back.
    fn failed(&self, error: StoreError) -> StoreError {
        {
            let mut state = self.state.write();
            // Another thread may have met the same failure; its pause counts.
            if !state.failed {
                let pause = self.pause(&mut state, &error);
                tracing::error!(%error, ?pause, "a write failed; nothing is written until the store is open again");
            }
        }
        self.tell();
        error
    }

    /// Refuses writes for a while; gives back how long.
    fn pause(&self, state: &mut State, error: &StoreError) -> Duration {
        let pause = pause_after(state.failures);
        state.failed = true;
        state.failures = state.failures.saturating_add(1);
        state.ever += 1;
        let cause = match error {
            // "Storage failed" is what being paused says.
            StoreError::Engine(cause) => cause.to_string(),
            other => other.to_string(),
        };
        self.health.failed(&cause, Instant::now() + pause);
        pause
    }

    fn tell(&self) {
        if let Some(listener) = self.on_failure.get() {
            listener();
        }
    }

    /// What a write is answered with while none is taken.
    fn refusal(&self) -> StoreError {
        self.health.paused().map_or(StoreError::Closed, StoreError::Paused)
    }

    /// Opens the engine anew if a write failed and the next try is due.
    ///
    /// # Errors
    /// When it is not due, or does not work: nothing can be written then.
    pub(crate) fn recover(&self) -> Result<(), StoreError> {
        if !self.state.read().failed {
            return Ok(());
        }
        let tried = {
            let mut state = self.state.write();
            if !state.failed {
                return Ok(());
            }
            if self.health.retry_at().is_some_and(|at| Instant::now() < at) {
                return Err(self.refusal());
            }
            let has_room = self.check_place().is_ok() && has_room(&self.folder, &self.faults);
            let tried = unless_it_panics(|| self.reopen(&mut state));
            match &tried {
                Ok(()) => {
                    self.works(&mut state, has_room);
                    tracing::info!(folder = %self.folder.display(), "the store is open again after a failed write");
                }
                Err(error) => {
                    let pause = self.pause(&mut state, error);
                    tracing::error!(%error, ?pause, "the store does not work yet");
                }
            }
            tried
        };
        tried.map_err(|_told_in_the_refusal| {
            self.tell();
            self.refusal()
        })
    }

    /// As [`recover`](Self::recover), for who would append; looks for room if there was none, and that is due.
    ///
    /// # Errors
    /// When no entries are taken.
    pub(crate) fn take_entries(&self) -> Result<(), StoreError> {
        self.recover()?;
        if !self.state.read().is_full {
            return Ok(());
        }
        let mut state = self.state.write();
        if !state.failed && self.health.retry_at() <= Some(Instant::now()) {
            self.works(&mut state, has_room(&self.folder, &self.faults));
        }
        if state.is_full { Err(self.refusal()) } else { Ok(()) }
    }

    /// The engine writes; entries, too, if there is room.
    fn works(&self, state: &mut State, has_room: bool) {
        match (state.is_full, has_room) {
            (false, false) => tracing::error!("{FULL}"),
            (true, true) => tracing::info!("the disk has room again"),
            _ => {}
        }
        (state.failed, state.is_full) = (false, !has_room);
        if has_room { self.health.recovered() } else { self.health.failed(FULL, Instant::now() + FULL_PAUSE) }
    }

    /// Opens the engine anew and has it write. As long as there is no room the old one stays, and reads.
    fn reopen(&self, state: &mut State) -> Result<(), StoreError> {
        self.faults.check(Point::Reopen)?;
        self.check_place()?;
        self.try_room()?;
        // The old engine has to be gone, with its lock, before the folder can be opened again.
        state.engine = None;
        // A write that ended early is a torn tail, as after a crash.
        if let Some(sentence) = journal::cut_torn_tail(&self.folder, FORMAT)? {
            tracing::warn!(folder = %self.folder.display(), "{sentence}");
        }
        let engine = state.engine.insert(Engine::open(&self.folder, state.ever)?);
        let mut batch = engine.batch();
        for cut in self.files.recover(engine, &mut batch)? {
            if let Cut::Lost(..) = cut {
                // Whoever uses the store remembers them, and would pass over those that come in their place.
                return Err(StoreError::damaged(&format!("{cut}: start weir anew to go on without them")));
            }
            tracing::warn!("{cut}");
        }
        batch.insert(&engine.counters, RECOVERIES, (engine.counter(RECOVERIES)? + 1).to_be_bytes());
        self.write(engine, batch, &[], Durability::Machine).map(drop)
    }

    fn try_room(&self) -> Result<(), StoreError> {
        // Not zeros, for which some file systems need no room.
        let bytes = vec![0xa5; 64 * 1024];
        let path = self.folder.with_file_name(ROOM_FILE);
        let tried = File::create(&path).and_then(|mut file| {
            for _ in 0..ROOM_BYTES / bytes.len() {
                file.write_all(&bytes)?;
            }
            file.sync_all()
        });
        let removed = fs::remove_file(&path);
        Ok(tried.and(removed)?)
    }

    /// The topics that have, or had, entries.
    pub(crate) fn topics(&self) -> Result<Topics, StoreError> {
        self.read(|engine| {
            let mut topics = Topics::default();
            for guard in engine.snapshot().iter(&engine.topics) {
                let (key, state) = guard.into_inner()?;
                let topic = <[u8; 8]>::try_from(&*key)
                    .map_err(|_not_eight| StoreError::damaged("a topic's key is not eight bytes long"))?;
                let topic = TopicId(u64::from_be_bytes(topic));
                match layout::decode_topic(&state)? {
                    TopicState::Deleting => topics.deleting.push(topic),
                    TopicState::Live(floor) => {
                        topics.live.push(topic);
                        if floor != Floor::default() {
                            topics.floors.push((topic, floor));
                        }
                    }
                }
            }
            Ok(topics)
        })
    }

    /// Notes that a topic has entries, in the batch that brings the first since the start.
    pub(crate) fn note_topic(
        engine: &Engine,
        batch: &mut OwnedWriteBatch,
        topic: TopicId,
    ) -> Result<(), StoreError> {
        let key = layout::topic_key(topic);
        if !engine.topics.contains_key(key)? {
            batch.insert(&engine.topics, key, layout::live_topic(Floor::default()));
        }
        Ok(())
    }
}

/// A write that panics has failed: if its thread ended, everybody would wait for it for ever.
fn unless_it_panics<T>(write: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(write))
        .unwrap_or_else(|_logged| Err(std::io::Error::other("a write has panicked").into()))
}

/// Whether there is room for entries beside the engine's folder. Where that cannot be told, writing will.
fn has_room(engine: &Path, faults: &Faults) -> bool {
    faults.check(Point::Room).is_ok()
        && reserve::hold_or_give_up(engine.parent().unwrap_or(engine)).unwrap_or(true)
}

fn pause_after(failures: u32) -> Duration {
    match failures {
        0 => Duration::ZERO,
        n => FIRST_PAUSE.saturating_mul(1 << (n - 1).min(16)).min(LONGEST_PAUSE),
    }
}
