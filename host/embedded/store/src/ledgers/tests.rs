//! Ledger tests through the public API: rollover, listing, trimming, and data directories that predate ledger
//! rows.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::unbounded;
use tempfile::TempDir;
use weir_types::{Position, StoredEntry};

use super::*;
use crate::entries::TopicId;
use crate::error::StoreError;
use crate::faults::{FaultPoint, Faults};
use crate::layout;
use crate::log::Options;
use crate::offload::OffloadOptions;
use crate::remote::testing::FaultyObjectStore;
use crate::store::Store;

const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const A: TopicId = TopicId(1);
const B: TopicId = TopicId(2);
const MINUTE: u64 = 60_000;

/// A store with a manually advanced clock.
pub(crate) struct Fixture {
    pub(crate) dir: TempDir,
    pub(crate) now: Arc<AtomicU64>,
    store: Option<Store>,
    max_entries: u64,
    pub(crate) policy: RolloverPolicy,
    /// The object store to which ledgers are offloaded.
    objects: Option<Arc<FaultyObjectStore>>,
}

impl Fixture {
    pub(crate) fn new(max_entries: u64, policy: RolloverPolicy) -> Self {
        Self::make(max_entries, policy, None)
    }

    pub(crate) fn with_objects(
        max_entries: u64,
        policy: RolloverPolicy,
        objects: &Arc<FaultyObjectStore>,
    ) -> Self {
        Self::make(max_entries, policy, Some(Arc::clone(objects)))
    }

    fn make(max_entries: u64, policy: RolloverPolicy, objects: Option<Arc<FaultyObjectStore>>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let now = Arc::new(AtomicU64::new(1_000_000));
        let mut fixture = Self { dir, now, store: None, max_entries, policy, objects };
        fixture.reopen();
        fixture
    }

    pub(crate) fn reopen(&mut self) {
        self.reopen_with(Faults::none());
    }

    fn reopen_with(&mut self, faults: Faults) {
        self.store = None;
        let now = self.now.clone();
        let options = Options { max_entries_per_ledger: self.max_entries, ..Options::default() };
        let clock = Arc::new(move || now.load(Ordering::SeqCst));
        let (store, recovered) = Store::open_with_clock(self.dir.path(), &options, faults, clock).unwrap();
        assert_eq!(recovered.repairs, Vec::<String>::new());
        store.set_rollover_policy(self.policy);
        if let Some(objects) = &self.objects {
            store
                .offload_to_backend(&"test".parse().unwrap(), objects.backend(), OffloadOptions::default())
                .unwrap();
        }
        self.store = Some(store);
    }

    fn advance_clock(&self, millis: u64) {
        self.now.fetch_add(millis, Ordering::SeqCst);
    }

    pub(crate) fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }

    pub(crate) fn log(&self) -> Arc<dyn crate::EntryLog> {
        self.store().entries()
    }

    pub(crate) fn try_append(&self, topic: TopicId, bytes: &[u8]) -> Result<Position, StoreError> {
        let (sender, results) = unbounded();
        let done = Box::new(move |result| sender.send(result).unwrap());
        self.log().append(topic, Bytes::copy_from_slice(bytes), 2, done);
        results.recv_timeout(TIMEOUT).expect("every append completes")
    }

    pub(crate) fn append(&self, bytes: &[u8]) -> Position {
        self.try_append(A, bytes).unwrap()
    }

    /// Appends entries of the given sizes without waiting, so that those after the first form a run.
    pub(crate) fn append_run(&self, sizes: &[usize]) -> Vec<Position> {
        let (sender, results) = unbounded();
        for size in sizes {
            let sender = sender.clone();
            let done = Box::new(move |result| sender.send(result).unwrap());
            self.log().append(A, vec![7; *size].into(), 2, done);
        }
        sizes
            .iter()
            .map(|_| results.recv_timeout(TIMEOUT).expect("every append completes").unwrap())
            .collect()
    }

    /// Retries the append until the store accepts writes again.
    fn append_with_retry(&self, bytes: &[u8]) {
        let deadline = std::time::Instant::now() + TIMEOUT;
        while let Err(error) = self.try_append(A, bytes) {
            assert!(std::time::Instant::now() < deadline, "{error}");
            std::thread::yield_now();
        }
    }

    pub(crate) fn entries(&self, topic: TopicId) -> Vec<StoredEntry> {
        let from = Position { ledger: 0, entry: 0 };
        self.log().read(topic, from, usize::MAX, usize::MAX).unwrap()
    }

    /// Returns the entries and bytes of each ledger. The open ledger is last.
    fn sizes(&self) -> Vec<(u64, u64)> {
        let ledgers = self.log().ledgers(A).unwrap();
        ledgers.iter().map(|one| (one.contents.entries, one.contents.bytes)).collect()
    }

    fn ledger_ids(&self) -> Vec<u64> {
        self.log().ledgers(A).unwrap().iter().map(|one| one.ledger).collect()
    }
}

#[test]
fn ledger_is_full_by_entries_bytes_or_age_after_the_minimum_age() {
    let policy = RolloverPolicy {
        max_bytes: 100,
        max_age: Duration::from_secs(240),
        min_age: Duration::from_secs(10),
    };
    let full = |entries, bytes, seconds: u64| {
        policy.is_full(Counts { entries, messages: 1, bytes }, 5, seconds * 1000)
    };
    assert!(full(5, 0, 10) && full(1, 100, 10) && full(1, 0, 240) && full(9, 999, 999));
    assert!(!full(4, 99, 239));
    assert!(!full(5, 100, 9), "a full ledger stays open until the minimum age");
    assert!(!full(0, 0, 999), "an empty ledger is never full");
}

#[test]
fn defaults_match_pulsar() {
    let RolloverPolicy { max_bytes, max_age, min_age } = RolloverPolicy::default();
    assert_eq!((max_bytes, max_age.as_secs() / 60, min_age.as_secs() / 60), (2048 * 1024 * 1024, 240, 10));
    assert_eq!(Options::default().max_entries_per_ledger, 50_000);
}

#[test]
fn ledger_rolls_over_by_size() {
    let fixture = Fixture::new(1000, RolloverPolicy { max_bytes: 25, ..RolloverPolicy::BY_ENTRIES });
    for _ in 0..7 {
        fixture.append(&[0; 10]);
    }
    assert_eq!(fixture.sizes(), [(3, 30), (3, 30), (1, 10)]);
}

#[test]
fn ledger_rolls_over_by_age_on_append_or_on_request() {
    let fixture = Fixture::new(
        1000,
        RolloverPolicy {
            max_age: Duration::from_secs(240),
            min_age: Duration::ZERO,
            ..RolloverPolicy::BY_ENTRIES
        },
    );
    fixture.append(b"a");
    fixture.advance_clock(239_999);
    fixture.append(b"b");
    assert!(!fixture.log().roll(A, RolloverCondition::IfDue).unwrap());
    fixture.advance_clock(1);
    fixture.append(b"c");
    assert_eq!(fixture.sizes(), [(2, 2), (1, 1)]);
    fixture.advance_clock(240_000);
    assert!(fixture.log().roll(A, RolloverCondition::IfDue).unwrap());
    assert!(!fixture.log().roll(A, RolloverCondition::IfDue).unwrap(), "the new ledger is empty");
    assert!(!fixture.log().roll(A, RolloverCondition::Now).unwrap());
    assert_eq!(fixture.sizes(), [(2, 2), (1, 1), (0, 0)]);
    let ledgers = fixture.log().ledgers(A).unwrap();
    assert_eq!(ledgers[0].created_at, 1_000_000);
    assert_eq!(ledgers[0].closed_at, Some(1_240_000));
    assert_eq!((ledgers[1].created_at, ledgers[1].closed_at), (1_240_000, Some(1_480_000)));
    assert_eq!((ledgers[2].created_at, ledgers[2].closed_at), (1_480_000, None));
    assert_eq!(fixture.append(b"d"), Position { ledger: ledgers[2].ledger, entry: 0 });
}

#[test]
fn full_ledger_stays_open_until_the_minimum_age() {
    let fixture =
        Fixture::new(2, RolloverPolicy { min_age: Duration::from_secs(600), ..RolloverPolicy::BY_ENTRIES });
    for _ in 0..5 {
        fixture.append(b"x");
    }
    assert_eq!(fixture.sizes(), [(5, 5)]);
    fixture.advance_clock(10 * MINUTE);
    fixture.append(b"x");
    assert_eq!(fixture.sizes(), [(5, 5), (1, 1)]);
    assert!(
        fixture.log().roll(A, RolloverCondition::Now).unwrap(),
        "a forced rollover ignores the minimum age"
    );
}

#[test]
fn clock_going_backwards_causes_no_rollover_or_failure() {
    let fixture = Fixture::new(
        1000,
        RolloverPolicy {
            max_age: Duration::from_secs(1),
            min_age: Duration::ZERO,
            ..RolloverPolicy::BY_ENTRIES
        },
    );
    fixture.append(b"a");
    fixture.now.store(0, Ordering::SeqCst);
    fixture.append(b"b");
    assert!(fixture.log().roll(A, RolloverCondition::Now).unwrap());
    let ledgers = fixture.log().ledgers(A).unwrap();
    assert!(ledgers[0].closed_at.is_some(), "a ledger closed at time 0 counts as closed");
    assert_eq!(fixture.sizes(), [(2, 2), (0, 0)]);
}

#[test]
fn first_append_after_a_restart_starts_a_new_ledger() {
    let mut fixture = Fixture::new(1000, RolloverPolicy::BY_ENTRIES);
    fixture.append(&[0; 10]);
    fixture.append(&[0; 5]);
    fixture.reopen();
    assert_eq!(fixture.sizes(), [(2, 15)]);
    assert_eq!(fixture.log().ledgers(A).unwrap()[0].closed_at, None);
    fixture.append(&[0; 7]);
    assert_eq!(fixture.sizes(), [(2, 15), (1, 7)]);
    assert_eq!(fixture.log().ledgers(A).unwrap()[0].contents.messages, 4);
    fixture.reopen();
    // Roll over without any append since the restart.
    assert!(fixture.log().roll(A, RolloverCondition::Now).unwrap());
    assert_eq!(fixture.sizes(), [(2, 15), (1, 7), (0, 0)]);
    fixture.reopen();
    fixture.append(b"x");
    assert_eq!(fixture.sizes(), [(2, 15), (1, 7), (1, 1)], "the empty ledger is dropped");
    assert_eq!(fixture.log().ledgers(B).unwrap(), []);
    assert!(!fixture.log().roll(B, RolloverCondition::Now).unwrap());
}

#[test]
fn trim_permanently_deletes_the_oldest_ledgers() {
    let mut fixture = Fixture::new(3, RolloverPolicy::BY_ENTRIES);
    let at: Vec<Position> = (0..8).map(|_| fixture.append(&[0; 10])).collect();
    let ledgers = fixture.ledger_ids();
    assert!(fixture.log().trim(A, ledgers[0], &|| true).unwrap(), "there is nothing before the first ledger");
    assert_eq!(fixture.entries(A).len(), 8);
    assert!(fixture.log().trim(A, ledgers[1], &|| true).unwrap());
    let check = |fixture: &Fixture| {
        assert_eq!(fixture.ledger_ids(), ledgers[1..]);
        assert_eq!(fixture.entries(A).len(), 5);
        assert_eq!(fixture.log().bounds(A).unwrap(), Some((at[3], at[7])));
        let all = Counts { entries: 5, messages: 10, bytes: 50 };
        assert_eq!(fixture.log().count_after(A, None).unwrap(), all);
        assert_eq!(
            fixture.log().count_after(A, Some(at[1])).unwrap(),
            all,
            "counting from a trimmed position starts at the first entry"
        );
        assert_eq!(fixture.log().count_after(A, Some(at[4])).unwrap().entries, 3);
        assert_eq!(fixture.log().read(A, at[0], 1, 100).unwrap()[0].position, at[3]);
    };
    check(&fixture);
    fixture.reopen();
    check(&fixture);
    assert!(fixture.log().trim(A, u64::MAX, &|| true).unwrap());
    assert_eq!(fixture.ledger_ids(), ledgers[2..], "the open ledger is not trimmed");
    assert_eq!(fixture.append(b"x").ledger, ledgers[2] + 1, "a new ledger starts after the restart");
}

#[test]
fn counts_stay_correct_after_all_entries_are_trimmed() {
    let mut fixture = Fixture::new(3, RolloverPolicy::BY_ENTRIES);
    for _ in 0..4 {
        fixture.append(&[0; 10]);
    }
    fixture.log().roll(A, RolloverCondition::Now).unwrap();
    assert!(fixture.log().trim(A, u64::MAX, &|| true).unwrap());
    assert_eq!((fixture.sizes(), fixture.log().bounds(A).unwrap()), (vec![(0, 0)], None));
    fixture.reopen();
    assert_eq!(fixture.sizes(), [(0, 0)]);
    fixture.append(&[0; 9]);
    assert_eq!(fixture.sizes(), [(1, 9)]);
    assert_eq!(fixture.log().count_after(A, None).unwrap(), Counts { entries: 1, messages: 2, bytes: 9 });
}

#[test]
fn interrupted_trim_hides_ledgers_and_resumes_later() {
    let mut fixture = Fixture::new(3, RolloverPolicy::BY_ENTRIES);
    for _ in 0..7 {
        fixture.append(b"x");
    }
    assert!(!fixture.log().trim(A, u64::MAX, &|| false).unwrap());
    assert_eq!(fixture.sizes(), [(1, 1)]);
    fixture.reopen();
    assert_eq!((fixture.sizes(), fixture.entries(A).len()), (vec![(1, 1)], 1));
    let stored = |fixture: &Fixture| {
        fixture.store().log.disk.read(|engine| Ok(engine.entries.iter().count())).unwrap()
    };
    assert_eq!(stored(&fixture), 7);
    assert!(fixture.log().trim(A, 0, &|| true).unwrap());
    assert_eq!((stored(&fixture), fixture.entries(A).len()), (1, 1));
}

#[test]
fn deleted_topic_leaves_no_rows_and_is_not_restored_by_trim() {
    let mut fixture = Fixture::new(2, RolloverPolicy::BY_ENTRIES);
    for _ in 0..5 {
        fixture.append(b"x");
    }
    fixture.try_append(B, b"b").unwrap();
    assert!(!fixture.log().trim(A, u64::MAX, &|| false).unwrap());
    fixture.log().mark_deleted(A).unwrap();
    assert_eq!(fixture.log().ledgers(A).unwrap(), []);
    assert!(fixture.log().trim(A, u64::MAX, &|| true).unwrap());
    assert!(!fixture.log().roll(A, RolloverCondition::Now).unwrap());
    fixture.reopen();
    assert_eq!(fixture.log().marked_deleted().unwrap(), [A]);
    assert!(fixture.log().remove(A, &|| true).unwrap());
    let rows = fixture.store().log.disk.read(|engine| Ok(engine.ledgers.iter().count())).unwrap();
    assert_eq!(rows, 1, "only the other topic's row remains");
    assert_eq!(fixture.log().ledgers(B).unwrap().len(), 1);
}

#[test]
fn ledger_sizes_stay_correct_after_failed_writes() {
    let mut fixture = Fixture::new(3, RolloverPolicy::BY_ENTRIES);
    let failing = Arc::new(AtomicU64::new(0));
    for point in [FaultPoint::Write, FaultPoint::Sync] {
        let fails = failing.clone();
        fixture.reopen_with(Faults::new(move |at| {
            if at == point && fails.load(Ordering::SeqCst) > 0 {
                fails.fetch_sub(1, Ordering::SeqCst);
                return Err(std::io::Error::other("no space"));
            }
            Ok(())
        }));
        fixture.append(b"before");
        for _ in 0..2 {
            failing.store(1, Ordering::SeqCst);
            fixture.try_append(A, b"lost?").unwrap_err();
            fixture.append_with_retry(b"after");
            failing.store(1, Ordering::SeqCst);
            fixture.log().roll(A, RolloverCondition::Now).unwrap_err();
            fixture.append_with_retry(b"after the roll");
        }
        let stored = fixture.entries(A);
        for one in fixture.log().ledgers(A).unwrap() {
            let in_ledger: Vec<_> =
                stored.iter().filter(|entry| entry.position.ledger == one.ledger).collect();
            assert_eq!(in_ledger.len() as u64, one.contents.entries);
            assert_eq!(
                in_ledger.iter().map(|entry| entry.bytes.len() as u64).sum::<u64>(),
                one.contents.bytes
            );
        }
        let listed: u64 = fixture.log().ledgers(A).unwrap().iter().map(|one| one.contents.entries).sum();
        assert_eq!(listed, stored.len() as u64);
    }
}

/// Encodes a single entry. This is also the encoding that predates runs.
fn encode_single_entry(before: Counts, messages: u32, bytes: &[u8]) -> Vec<u8> {
    layout::NewRun::split(before, &[(messages, bytes)], 0).next().unwrap().encode()
}

/// Creates a format 1 data directory, which has no ledger rows.
fn create_format_1_dir(dir: &TempDir, ledgers: &[(u64, u64)]) {
    let engine = dir.path().join("engine");
    let db = fjall::Database::builder(&engine)
        .journal_compression(fjall::CompressionType::None)
        .manual_journal_persist(true)
        .open()
        .unwrap();
    let table = |name| db.keyspace(name, fjall::KeyspaceCreateOptions::default).unwrap();
    let entries = table("entries");
    let [topics, _records, _cursors, counters] = ["topics", "records", "cursors", "counters"].map(table);
    let mut totals = Counts::default();
    for &(ledger, count) in ledgers {
        for entry in 0..count {
            let value = encode_single_entry(totals, 2, &[7; 10]);
            entries.insert(layout::entry_key(A, Position { ledger, entry }), value).unwrap();
            totals = totals.plus(Counts { entries: 1, messages: 2, bytes: 10 });
        }
    }
    topics.insert(layout::topic_key(A), [0]).unwrap();
    let next = ledgers.last().unwrap().0 + 1;
    counters.insert("next-ledger", next.to_be_bytes()).unwrap();
    db.persist(fjall::PersistMode::SyncAll).unwrap();
    fs::write(dir.path().join("format"), "weir store format 1\n").unwrap();
}

#[test]
fn ledgers_of_a_format_1_directory_are_discovered() {
    for first_append in [false, true] {
        let mut fixture = Fixture::new(1000, RolloverPolicy::BY_ENTRIES);
        fixture.store = None;
        fixture.dir = tempfile::tempdir().unwrap();
        create_format_1_dir(&fixture.dir, &[(3, 2), (5, 1), (9, 4)]);
        fixture.reopen();
        if first_append {
            assert_eq!(fixture.append(&[0; 10]), Position { ledger: 10, entry: 0 });
        }
        let mut expected = vec![(2, 20), (1, 10), (4, 40)];
        expected.extend(first_append.then_some((1, 10)));
        assert_eq!(fixture.sizes(), expected);
        let ledgers = fixture.log().ledgers(A).unwrap();
        assert!(ledgers[..2].iter().all(|one| one.closed_at == Some(1_000_000)), "{ledgers:?}");
        assert_eq!(ledgers.last().unwrap().closed_at, None);
        fixture.advance_clock(500);
        fixture.reopen();
        assert_eq!(fixture.log().ledgers(A).unwrap(), ledgers, "the rows are reconstructed only once");
        assert!(fixture.log().trim(A, 9, &|| true).unwrap());
        assert_eq!(fixture.sizes(), expected[2..]);
        assert_eq!(fixture.log().count_after(A, None).unwrap().entries, 4 + u64::from(first_append));
    }
}

#[test]
fn ledgers_added_by_an_older_version_are_discovered() {
    let mut fixture = Fixture::new(1000, RolloverPolicy::BY_ENTRIES);
    fixture.append(&[0; 10]);
    let ledger = fixture.append(&[0; 10]).ledger;
    // Simulate a version without ledger rows: after a restart it starts the next ledger and writes no row.
    let totals = Counts { entries: 2, messages: 4, bytes: 20 };
    fixture
        .store()
        .log
        .disk
        .commit(crate::engine::Durability::Machine, |engine, batch| {
            let key = layout::entry_key(A, Position { ledger: ledger + 1, entry: 0 });
            batch.insert(&engine.entries, key, encode_single_entry(totals, 1, &[0; 5]));
            batch.insert(&engine.counters, "next-ledger", (ledger + 2).to_be_bytes());
            Ok(())
        })
        .unwrap();
    fixture.reopen();
    assert_eq!(fixture.sizes(), [(2, 20), (1, 5)]);
    fixture.append(&[0; 1]);
    assert_eq!(fixture.sizes(), [(2, 20), (1, 5), (1, 1)]);
}
