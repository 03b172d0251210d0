//! Offload tests. Offloaded ledgers must behave exactly like local ones.

use std::pin::pin;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::poll_immediate;
use weir_bucket::ObjectStoreError;
use weir_types::{Position, StoredEntry};

use super::*;
use crate::engine::{Durability, Engine};
use crate::entries::Counts;
use crate::layout::{self, LocalCopy};
use crate::ledgers::tests::{A, Fixture};
use crate::ledgers::{RolloverCondition, RolloverPolicy};
use crate::remote::testing::{FaultyObjectStore, ObjectStoreFault, noise};
use crate::remote::{RemoteLedger, reader};
use crate::search::{Search, SearchCollector};

const CONTINUE: &(dyn Fn() -> bool + Sync) = &|| true;

/// A store with an in-memory object store and ledgers of `per_ledger` entries each. The last ledger is open.
struct OffloadFixture {
    base: Fixture,
    objects: Arc<FaultyObjectStore>,
    at: Vec<Position>,
}

/// The results of all reads and counts of a topic.
#[derive(Debug, PartialEq)]
struct TopicSnapshot {
    entries: Vec<StoredEntry>,
    bounds: Option<(Position, Position)>,
    counts: Vec<Counts>,
    one_by_one: Vec<Vec<StoredEntry>>,
}

impl OffloadFixture {
    fn new(entries: usize, per_ledger: u64) -> Self {
        let objects = Arc::<FaultyObjectStore>::default();
        let base = Fixture::with_objects(per_ledger, RolloverPolicy::BY_ENTRIES, &objects);
        let at =
            (0..entries).map(|n| base.append(&vec![b'a' + u8::try_from(n % 26).unwrap(); n % 50])).collect();
        Self { base, objects, at }
    }

    fn offload(&self) -> Offload {
        self.base.store().offload()
    }

    fn closed(&self) -> Vec<u64> {
        let ledgers = self.base.log().ledgers(A).unwrap();
        ledgers.iter().filter(|one| one.closed_at.is_some()).map(|one| one.ledger).collect()
    }

    fn offload_all(&self) {
        for ledger in self.closed() {
            self.offload().offload(A, ledger, "a", &|_| true).unwrap();
        }
    }

    fn snapshot(&self) -> TopicSnapshot {
        let log = self.base.log();
        let mut after = vec![None];
        after.extend(self.at.iter().copied().map(Some));
        TopicSnapshot {
            entries: self.base.entries(A),
            bounds: log.bounds(A).unwrap(),
            counts: after.into_iter().map(|after| log.count_after(A, after).unwrap()).collect(),
            one_by_one: self.at.iter().map(|at| log.read(A, *at, 2, 60).unwrap()).collect(),
        }
    }

    /// Returns the name of an object whose upload was started, abandoned and cleaned up. An object store can
    /// still create it afterwards.
    fn abandoned_object(&self) -> String {
        let offload = self.offload();
        let attempts = &offload.objects().unwrap().attempts;
        let object = attempts.next(A, self.at[0].ledger);
        attempts.begin(&offload.log.disk, &offload.objects().unwrap().ownership, object).unwrap();
        offload.delete_pending(CONTINUE).unwrap();
        object.to_string()
    }

    /// Runs the pending deletions and returns the names of the remaining objects.
    fn objects_after_cleanup(&self) -> Vec<String> {
        self.offload().delete_pending(CONTINUE).unwrap();
        self.objects.names()
    }
}

#[test]
fn offloaded_ledgers_read_and_count_like_local_ones() {
    let mut f = OffloadFixture::new(100, 10);
    let before = f.snapshot();
    assert_eq!(before.entries.len(), 100);
    let closed = f.closed();
    f.offload_all();
    assert_eq!(f.snapshot(), before);
    f.offload().set_read_priority(A, ReadPriority::Objects);
    f.objects.take_reads();
    assert_eq!(f.snapshot(), before);
    assert!(!f.objects.take_reads().is_empty(), "reads go to the object store");
    f.offload().set_read_priority(A, ReadPriority::Disk);
    assert!(!f.offload().has_remote_only_ledgers().unwrap());
    // Interleave local and remote-only ledgers.
    for ledger in closed.iter().skip(1).step_by(3) {
        assert!(f.offload().drop_local(A, *ledger, CONTINUE).unwrap());
        assert_eq!(f.snapshot(), before);
    }
    for ledger in &closed {
        assert!(f.offload().drop_local(A, *ledger, CONTINUE).unwrap());
    }
    assert_eq!(f.snapshot(), before);
    let on_disk = f.base.store().log.disk.read(|engine| Ok(engine.entries.iter().count())).unwrap();
    assert_eq!(on_disk, 10, "only the open ledger's entries are on disk");
    assert!(f.offload().has_remote_only_ledgers().unwrap());
    f.base.reopen();
    assert_eq!(f.snapshot(), before);
    let info = f.base.log().ledgers(A).unwrap();
    let offloaded: Vec<_> = info.iter().map(|one| one.offloaded.map(|one| one.local)).collect();
    assert_eq!(offloaded[..9], [Some(LocalCopy::Deleted); 9]);
    assert_eq!(offloaded[9], None);
    assert_eq!(f.objects_after_cleanup().len(), 9);
}

#[test]
fn last_entry_can_be_in_the_object_store() {
    let mut f = OffloadFixture::new(20, 10);
    f.base.log().roll(A, RolloverCondition::Now).unwrap();
    let before = f.snapshot();
    f.offload_all();
    for ledger in f.closed() {
        f.offload().drop_local(A, ledger, CONTINUE).unwrap();
    }
    assert_eq!(f.snapshot(), before);
    f.base.reopen();
    assert_eq!(f.snapshot(), before);
    let next = f.base.append(b"next");
    assert!(next > f.at[19]);
    assert_eq!(f.base.log().bounds(A).unwrap(), Some((f.at[0], next)));
    assert_eq!(f.base.log().count_after(A, Some(f.at[18])).unwrap().entries, 2);
}

#[test]
fn ineligible_ledger_reports_the_reason() {
    let f = OffloadFixture::new(15, 10);
    let [closed, open] = [f.at[0].ledger, f.at[14].ledger];
    let error_for = |ledger| f.offload().offload(A, ledger, "a", &|_| true).unwrap_err().to_string();
    assert_eq!(error_for(open), format!("ledger {open} cannot be offloaded: it is open"));
    assert_eq!(error_for(99), "ledger 99 cannot be offloaded: it does not exist");
    f.offload().offload(A, closed, "a", &|_| true).unwrap();
    assert_eq!(error_for(closed), format!("ledger {closed} cannot be offloaded: it is already offloaded"));
    assert!(f.offload().drop_local(A, open, CONTINUE).is_err());
    f.base.log().trim(A, open, CONTINUE).unwrap();
    assert_eq!(error_for(closed), format!("ledger {closed} cannot be offloaded: it is deleted"));
    let unconfigured = Fixture::new(1, RolloverPolicy::BY_ENTRIES);
    let error = unconfigured.store().offload().offload(A, 0, "a", &|_| true).unwrap_err();
    assert!(matches!(error, StoreError::NoObjectStore));
}

#[test]
fn object_store_faults_lose_no_entries_and_leak_no_objects() {
    for (entries, bytes) in [(5, 30), (9, 100_000)] {
        for fault in ObjectStoreFault::ALL {
            let f = OffloadFixture::new(0, entries);
            let at: Vec<_> = (0..=entries).map(|_| f.base.append(&noise(bytes))).collect();
            let before = f.base.entries(A);
            let ledger = at[0].ledger;
            f.objects.set(fault);
            let error = f.offload().offload(A, ledger, "a", &|_| true).unwrap_err();
            assert_eq!(f.base.log().ledgers(A).unwrap()[0].offloaded, None, "{fault:?}: {error}");
            assert_eq!(f.base.entries(A), before, "{fault:?}");
            f.objects.set(ObjectStoreFault::Healthy);
            assert_eq!(f.objects_after_cleanup(), Vec::<String>::new(), "{fault:?}: {error}");
            f.offload().offload(A, ledger, "a", &|_| true).unwrap();
            f.offload().drop_local(A, ledger, CONTINUE).unwrap();
            assert_eq!(f.base.entries(A), before, "{fault:?}");
            assert_eq!(f.objects_after_cleanup().len(), 1);
        }
    }
}

#[test]
fn offload_can_be_cancelled() {
    let f = OffloadFixture::new(15, 10);
    let ledger = f.at[0].ledger;
    assert!(f.offload().offload(A, ledger, "a", &|_| false).is_err());
    assert_eq!(f.objects_after_cleanup(), Vec::<String>::new());
    f.offload().offload(A, ledger, "a", &|_| true).unwrap();
}

#[test]
fn upload_in_progress_is_neither_deleted_nor_duplicated() {
    let f = OffloadFixture::new(15, 10);
    let ledger = f.at[0].ledger;
    f.objects.set(ObjectStoreFault::Hangs);
    thread::scope(|scope| {
        let offload = f.offload();
        let offloading = scope.spawn(move || offload.offload(A, ledger, "a", &|_| true));
        while f.base.store().log.objects.get().unwrap().uploading.lock().is_empty() {
            thread::yield_now();
        }
        let again = f.offload().offload(A, ledger, "a", &|_| true).unwrap_err();
        assert!(again.to_string().ends_with("it is already being offloaded"), "{again}");
        assert_eq!(
            f.offload().delete_pending(CONTINUE).unwrap(),
            0,
            "no request is sent to the object store"
        );
        f.objects.set(ObjectStoreFault::Healthy);
        offloading.join().unwrap().unwrap();
    });
    assert_eq!(f.objects_after_cleanup().len(), 1);
    assert_eq!(f.offload().sweep(CONTINUE).unwrap(), SweepReport { objects: 1, ..SweepReport::default() });
}

#[test]
fn deleting_a_ledger_deletes_its_object() {
    let f = OffloadFixture::new(45, 10);
    f.offload_all();
    assert_eq!(f.objects.names().len(), 4);
    f.base.log().trim(A, f.at[20].ledger, CONTINUE).unwrap();
    assert_eq!(f.objects_after_cleanup().len(), 2);
    assert_eq!(f.base.entries(A).len(), 25);
    f.base.log().mark_deleted(A).unwrap();
    // An unreachable object store does not block the removal of a topic.
    f.objects.set(ObjectStoreFault::Unreachable);
    assert!(f.base.log().remove(A, CONTINUE).unwrap());
    f.offload().delete_pending(CONTINUE).unwrap_err();
    f.objects.set(ObjectStoreFault::Healthy);
    assert_eq!(f.objects_after_cleanup(), Vec::<String>::new());
}

#[test]
fn removing_a_topic_ignores_the_objects_of_later_topics() {
    let (f, earlier) = (OffloadFixture::new(15, 10), TopicId(0));
    f.offload_all();
    f.base.try_append(earlier, b"x").unwrap();
    f.base.log().mark_deleted(earlier).unwrap();
    let steps = std::sync::atomic::AtomicUsize::new(0);
    let within_limit = || steps.fetch_add(1, std::sync::atomic::Ordering::Relaxed) < 100;
    assert!(f.base.log().remove(earlier, &within_limit).unwrap());
    assert_eq!((f.objects_after_cleanup().len(), f.base.entries(A).len()), (1, 15));
}

#[test]
fn trim_during_an_offload_wins() {
    let f = OffloadFixture::new(25, 10);
    let ledger = f.at[0].ledger;
    let trim = |done| {
        if done > 0 {
            f.base.log().trim(A, ledger + 1, CONTINUE).unwrap();
        }
        true
    };
    let error = f.offload().offload(A, ledger, "a", &trim).unwrap_err();
    assert!(error.to_string().ends_with("was deleted or offloaded concurrently"), "{error}");
    assert_eq!(f.objects_after_cleanup(), Vec::<String>::new());
    assert_eq!(f.base.entries(A).len(), 15);
}

#[test]
fn sweep_deletes_orphans_and_finds_missing_objects() {
    let f = OffloadFixture::new(45, 10);
    f.offload_all();
    let names = f.objects.names();
    let [orphan, parts] = [(); 2].map(|()| f.abandoned_object());
    f.objects.insert_object(&orphan);
    // An unrelated object must not be deleted.
    f.objects.insert_object("README");
    // The process exited just before it sent the first part.
    f.objects.insert_incomplete_upload(&parts);
    let report = f.offload().sweep(CONTINUE).unwrap();
    assert_eq!(
        report,
        SweepReport { objects: 6, orphans: 2, names: vec![orphan, parts], ..SweepReport::default() }
    );
    assert_eq!(f.objects.names().len(), 5);

    let before = f.base.entries(A);
    let [local, remote_only] = [f.at[0].ledger, f.at[10].ledger];
    f.offload().drop_local(A, remote_only, CONTINUE).unwrap();
    for ledger in [local, remote_only] {
        let name = names.iter().find(|name| name.starts_with(&format!("{}-{ledger}-", A.0))).unwrap();
        f.objects.lose(name);
    }
    let report = f.offload().sweep(CONTINUE).unwrap();
    assert_eq!((report.to_offload_again, report.lost), (vec![(A, local)], vec![(A, remote_only)]));
    f.offload().offload_again(A, local, "a", &|_| true).unwrap();
    assert_eq!(f.offload().sweep(CONTINUE).unwrap().to_offload_again, vec![]);
    let error = f.base.log().read(A, f.at[10], 1, 1).unwrap_err();
    assert!(matches!(error, StoreError::Objects(ObjectStoreError::Missing(_))), "{error}");
    // The ledgers before and after the lost one are still readable.
    assert_eq!(f.base.log().read(A, f.at[0], 20, 10_000).unwrap(), before[..10]);
    assert_eq!(f.base.log().read(A, f.at[20], 100, 10_000).unwrap(), before[20..]);
}

#[test]
fn local_copy_is_dropped_only_if_the_object_verifies() {
    let corrupt: [fn(&FaultyObjectStore, &[String]); 3] = [
        |objects, names| objects.lose(&names[0]),
        // This offset is in a block, not in the index.
        |objects, names| objects.damage(&names[0], 200),
        |objects, names| objects.copy_over(&names[1], &names[0]),
    ];
    for corrupt in corrupt {
        let f = OffloadFixture::new(25, 10);
        let (ledger, before) = (f.at[0].ledger, f.snapshot());
        f.offload_all();
        let names = f.objects.names();
        corrupt(&f.objects, &names);
        let error = f.offload().drop_local(A, ledger, CONTINUE).unwrap_err();
        assert!(
            matches!(&error, StoreError::VerificationFailed { object, .. } if *object == names[0]),
            "{error}"
        );
        assert_eq!(f.snapshot(), before);
        // A failed second offload changes nothing.
        f.objects.set(ObjectStoreFault::Full);
        f.offload().offload_again(A, ledger, "a", &|_| true).unwrap_err();
        f.objects.set(ObjectStoreFault::Healthy);
        assert!(f.base.log().ledgers(A).unwrap()[0].offloaded.is_some());
        f.offload().offload_again(A, ledger, "a", &|_| true).unwrap();
        assert!(f.offload().drop_local(A, ledger, CONTINUE).unwrap());
        assert_eq!(f.snapshot(), before);
        assert!(!f.objects_after_cleanup().contains(&names[0]));
        assert_eq!(f.objects_after_cleanup().len(), 2);
    }
}

#[test]
fn replacement_object_is_discarded_if_the_local_copy_was_dropped() {
    let f = OffloadFixture::new(25, 10);
    let (ledger, before) = (f.at[0].ledger, f.snapshot());
    f.offload_all();
    // Drop the local copy while the replacement object is being written.
    let progress = |done| {
        if done > 0 && f.base.log().ledgers(A).unwrap()[0].offloaded.unwrap().local == LocalCopy::Present {
            assert!(f.offload().drop_local(A, ledger, CONTINUE).unwrap());
        }
        true
    };
    let error = f.offload().offload_again(A, ledger, "a", &progress).unwrap_err();
    assert!(matches!(error, StoreError::CannotOffload { .. }), "{error}");
    assert_eq!(f.snapshot(), before);
    assert_eq!(f.objects_after_cleanup().len(), 2);
}

#[test]
fn object_of_another_ledger_is_rejected() {
    let f = OffloadFixture::new(25, 10);
    f.offload_all();
    let names = f.objects.names();
    f.offload().drop_local(A, f.at[0].ledger, CONTINUE).unwrap();
    f.objects.copy_over(&names[1], &names[0]);
    let error = f.base.log().read(A, f.at[0], 100, 10_000).unwrap_err().to_string();
    assert!(
        error.ends_with(&format!("object {} contains ledger {} of topic {}", names[0], f.at[10].ledger, A.0))
    );
}

#[test]
fn dropping_local_copies_frees_shared_table_files() {
    let f = OffloadFixture::new(0, 26);
    // Small entries go to the engine, and the large one to a ledger file.
    for size in [&[16_000; 25][..], &[100_000]].concat().repeat(10) {
        f.base.append(&noise(size));
    }
    f.base.log().roll(A, RolloverCondition::Now).unwrap();
    let disk = &f.base.store().log.disk;
    disk.read(|engine| Ok(engine.entries.rotate_memtable_and_wait()?)).unwrap();
    let disk_usage = || disk.read(|engine| Ok(engine.entries.disk_space())).unwrap();
    let before = disk_usage();
    assert!(before > 4_000_000, "{before}");
    let files = || std::fs::read_dir(f.base.dir.path().join("ledgers/1")).unwrap().count();
    let entries = f.base.entries(A);
    assert_eq!(files(), 10);
    f.offload_all();
    for ledger in f.closed() {
        f.offload().drop_local(A, ledger, CONTINUE).unwrap();
    }
    assert!(disk_usage() < before / 100, "{} of {before}", disk_usage());
    assert!(files() == 0 && f.base.entries(A) == entries);
}

#[test]
fn address_without_the_offloaded_objects_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    let mut base = Fixture::new(10, RolloverPolicy::BY_ENTRIES);
    let to = |base: &Fixture, name: &str| {
        let address = at(name).to_str().unwrap().parse().unwrap();
        base.store().offload_to(&address, &[], OffloadOptions::default())
    };
    // The address can change while nothing is offloaded.
    to(&base, "first").unwrap();
    base.reopen();
    to(&base, "prod").unwrap();
    let positions: Vec<_> = (0..15).map(|_| base.append(b"x")).collect();
    base.store().offload().offload(A, positions[0].ledger, "a", &|_| true).unwrap();
    base.reopen();
    // The address can change while every ledger has a local copy.
    to(&base, "elsewhere").unwrap();
    base.reopen();
    to(&base, "prod").unwrap();
    base.store().offload().drop_local(A, positions[0].ledger, CONTINUE).unwrap();
    base.reopen();
    let error = to(&base, "prdo").unwrap_err().to_string();
    let expected = format!("none of the ledgers offloaded to {} are at this address", at("prod").display());
    assert!(error.contains(&expected), "{error}");
    assert!(!at("prdo").exists());
    // Restoring the address works, and so does moving the objects to the new one.
    to(&base, "prod").unwrap();
    base.reopen();
    std::fs::rename(at("prod"), at("prdo")).unwrap();
    to(&base, "prdo").unwrap();
    assert_eq!(base.entries(A).len(), 15);
}

#[test]
fn unreachable_object_store_does_not_block_local_reads() {
    let f = OffloadFixture::new(45, 10);
    f.offload_all();
    let before = f.snapshot();
    f.objects.set(ObjectStoreFault::Unreachable);
    f.offload().set_read_priority(A, ReadPriority::Objects);
    assert_eq!(f.snapshot(), before);
    f.objects.set(ObjectStoreFault::Healthy);
    f.objects.take_reads();
    assert_eq!(
        (f.base.entries(A).len(), f.objects.take_reads()),
        (45, vec![]),
        "the object store is not retried immediately"
    );
    f.offload().drop_local(A, f.at[10].ledger, CONTINUE).unwrap();
    f.objects.set(ObjectStoreFault::Unreachable);
    assert_eq!(
        f.base.log().read(A, f.at[0], 100, 10_000).unwrap(),
        before.entries[..10],
        "the read stops at the unavailable ledger"
    );
    f.base.log().read(A, f.at[10], 1, 1).unwrap_err();
    let remaining = f.base.log().count_after(A, Some(f.at[12])).unwrap();
    assert_eq!(remaining.entries, 32, "counting still works");
}

#[test]
fn corrupt_local_entry_falls_back_to_the_object_and_spares_earlier_entries() {
    let f = OffloadFixture::new(45, 10);
    f.offload_all();
    let before = f.base.entries(A);
    let corrupt = |at: Position| {
        let corrupt = |engine: &Engine, batch: &mut fjall::OwnedWriteBatch| {
            batch.insert(&engine.entries, layout::entry_key(A, at), b"?");
            Ok(())
        };
        f.base.store().log.disk.commit(Durability::Process, corrupt).unwrap();
    };
    corrupt(f.at[14]);
    assert_eq!(f.base.entries(A), before);
    // This entry's ledger is not offloaded.
    corrupt(f.at[43]);
    let read = |at: usize| f.base.log().read(A, f.at[at], 100, 10_000);
    assert_eq!(read(40).unwrap(), before[40..43]);
    assert!(matches!(read(43).unwrap_err(), StoreError::Damaged(_)));
    assert_eq!(read(44).unwrap(), before[44..]);
}

#[test]
fn corrupt_block_does_not_affect_other_blocks() {
    let f = OffloadFixture::new(0, 100);
    f.base.append(b"first");
    let noise = noise(100_000);
    for _ in 0..100 {
        f.base.append(&noise);
    }
    f.offload_all();
    let ledger = f.closed()[0];
    f.offload().drop_local(A, ledger, CONTINUE).unwrap();
    f.objects.damage(&f.objects.names()[0], 2_000_000);
    let read = |entry| f.base.log().read(A, Position { ledger, entry }, 100, 64 << 20);
    let before = read(0).unwrap().len() as u64;
    assert!((10..90).contains(&before), "{before}");
    assert!(matches!(read(before).unwrap_err(), StoreError::Damaged(_)));
    // A block holds up to three of these entries. One entry is in the open ledger.
    assert_eq!(read(before + 3).unwrap().len() as u64, 101 - (before + 3));
}

#[test]
fn undeletable_object_does_not_block_others() {
    let f = OffloadFixture::new(45, 10);
    f.offload_all();
    let names = f.objects.names();
    f.base.log().trim(A, f.at[20].ledger, CONTINUE).unwrap();
    f.objects.fail_object(&names[0]);
    assert_eq!(f.objects_after_cleanup(), [&names[0], &names[2], &names[3]].map(String::clone));
    f.objects.fail_object("");
    assert_eq!(f.objects_after_cleanup(), names[2..]);

    // The same applies to orphans and to missing objects.
    let orphans = [(); 2].map(|()| f.abandoned_object());
    orphans.iter().for_each(|orphan| f.objects.insert_object(orphan));
    f.objects.fail_object(&orphans[0]);
    assert_eq!(f.offload().sweep(CONTINUE).unwrap().names, orphans[1..]);
    f.objects.lose(&names[3]);
    f.objects.fail_object(&names[2]);
    let report = f.offload().sweep(CONTINUE).unwrap();
    assert_eq!((report.names.len(), report.to_offload_again), (1, vec![(A, f.at[30].ledger)]));
}

#[test]
fn sequential_reads_prefetch_and_fetch_each_byte_once() {
    let f = OffloadFixture::new(0, 100);
    for _ in 0..201 {
        f.base.append(&noise(100_000));
    }
    f.offload_all();
    let ledgers = f.closed();
    for ledger in &ledgers {
        f.offload().drop_local(A, *ledger, CONTINUE).unwrap();
    }
    f.objects.take_reads();
    let (mut from, mut read) = (Position { ledger: 0, entry: 0 }, 0);
    loop {
        let entries = f.base.log().read(A, from, 10, 1 << 20).unwrap();
        let Some(last) = entries.last() else { break };
        from = Position { entry: last.position.entry + 1, ..last.position };
        read += entries.len();
    }
    assert_eq!(read, 201);
    let mut reads = f.objects.take_reads();
    // Exclude the index reads, which overlap the last blocks.
    reads.retain(|(_, range)| range.end - range.start > 64 * 1024);
    assert!(reads.len() <= 16, "20 MB in requests of 2 MiB: {reads:?}");
    reads.sort_by_key(|(name, range)| (name.clone(), range.start));
    for pair in reads.windows(2) {
        assert!(pair[0].0 != pair[1].0 || pair[0].1.end <= pair[1].1.start, "{pair:?} was read twice");
    }
}

#[test]
fn highly_compressible_data_is_fetched_in_requests_that_fit_the_cache() {
    let f = OffloadFixture::new(0, 200);
    for _ in 0..201 {
        f.base.append(&[0; 100_000]);
    }
    f.offload_all();
    let ledger =
        RemoteLedger { object: f.objects.names()[0].parse().unwrap(), local: LocalCopy::Deleted, next: None };
    // 20 MB of entries that compress to less than 1 MB, with a 16 MiB cache.
    let reader = Arc::new(OffloadReader::new(f.objects.backend(), 16 << 20));
    f.objects.take_reads();
    for entry in 0..200 {
        let mut batch = SearchCollector::new(Search { max_entries: 1, ..Search::default() });
        reader.read(&ledger, entry, &mut batch).unwrap();
        assert_eq!(batch.result.entries[0].position.entry, entry);
    }
    let mut reads: Vec<_> = f.objects.take_reads().into_iter().map(|(_, range)| range).collect();
    // Exclude the index read at the end of the object.
    let end = reader.index(ledger.object, &mut reader.permit()).unwrap().object_bytes();
    reads.retain(|range| range.end < end);
    reads.sort_by_key(|range| range.start);
    assert!(reads.windows(2).all(|pair| pair[0].end <= pair[1].start), "read twice: {reads:?}");
}

#[test]
fn busy_read_can_be_retried_when_a_permit_is_released() {
    let f = OffloadFixture::new(15, 10);
    f.offload_all();
    f.offload().drop_local(A, f.at[0].ledger, CONTINUE).unwrap();
    f.objects.set(ObjectStoreFault::Hangs);
    let read = || f.base.log().read(A, f.at[0], 1, 1);
    let reader = &f.base.store().log.objects.get().unwrap().reader;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    thread::scope(|scope| {
        let waiting: Vec<_> = (0..reader::MAX_BLOCKED_READS).map(|_| scope.spawn(read)).collect();
        let deadline = Instant::now() + Duration::from_secs(60);
        while reader.available_permits() > 0 && Instant::now() < deadline {
            thread::yield_now();
        }
        let rejected = (reader.available_permits() == 0).then(read);
        let offload = f.offload();
        let mut free = pin!(offload.until_free());
        let is_free_at_once = runtime.block_on(async { poll_immediate(&mut free).await.is_some() });
        f.objects.set(ObjectStoreFault::Healthy);
        assert!(matches!(rejected, Some(Err(StoreError::ObjectsBusy))), "{rejected:?}");
        assert!(!is_free_at_once);
        runtime.block_on(free);
        for one in waiting {
            assert_eq!(one.join().unwrap().unwrap().len(), 1);
        }
    });
    assert_eq!(read().unwrap().len(), 1);
}
