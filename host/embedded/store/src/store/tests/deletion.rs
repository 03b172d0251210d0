//! Topic deletion tests. Deletion is permanent, even if the process exits partway through.

use std::fs;
use std::time::Instant;

use super::*;
use crate::layout;
use crate::remote::testing::noise;

#[test]
fn topic_deletion_is_permanent() {
    let dir = temp_dir();
    {
        let store = open_rolling(&dir, 700);
        let (sender, results) = unbounded();
        for _ in 0..2_500 {
            send(&*store.entries(), A, b"a", 1, &sender);
        }
        for _ in 0..2_500 {
            wait(&results).unwrap();
        }
        append(&store, B, b"b", 1).unwrap();
        store.records().put_cursor(A, "sub", &CursorState::default()).unwrap();
        delete(&store, A);
        assert_eq!(read_all(&store, A), []);
        let error = append(&store, A, b"late", 1).unwrap_err();
        assert_eq!(error.to_string(), "topic 1 is deleted");
    }
    let (store, recovered) = Store::open(dir.path(), Options::default()).unwrap();
    assert_eq!(recovered.topics, 1);
    assert_eq!(read_all(&store, A), []);
    assert_eq!(store.entries().bounds(A).unwrap(), None);
    assert_eq!(store.records().cursors(A).unwrap(), []);
    assert_eq!(payloads(&store, B), ["b"]);
}

#[test]
fn interrupted_deletion_resumes_after_a_restart() {
    let dir = temp_dir();
    let removed = |store: &Store| store.log.disk.topics().unwrap().deleting.is_empty();
    {
        let store = open(&dir);
        for _ in 0..3 {
            let (sender, results) = unbounded();
            for _ in 0..1_000 {
                send(&*store.entries(), A, b"a", 1, &sender);
            }
            for _ in 0..1_000 {
                wait(&results).unwrap();
            }
        }
        store.records().put_cursor(A, "sub", &CursorState::default()).unwrap();
        store.entries().mark_deleted(A).unwrap();
        assert_eq!(read_all(&store, A), []);
        // Run one step and then close the store.
        let steps = std::cell::Cell::new(0);
        let once = || steps.replace(steps.get() + 1) == 0;
        assert!(!store.entries().remove(A, &once).unwrap());
        assert!(!removed(&store));
    }
    let (store, recovered) = Store::open(dir.path(), Options::default()).unwrap();
    assert_eq!(recovered.topics, 0);
    assert_eq!(store.entries().marked_deleted().unwrap(), [A]);
    assert_eq!(read_all(&store, A), []);
    assert!(append(&store, A, b"late", 1).is_err());
    // Another topic accepts entries in the meantime.
    append(&store, B, b"b", 1).unwrap();
    delete(&store, A);
    assert!(removed(&store));
    assert_eq!(store.records().cursors(A).unwrap(), []);
    assert_eq!(payloads(&store, B), ["b"]);
    drop(store);
    // After another restart there is no deletion marker, and no data is left.
    let (store, recovered) = Store::open(dir.path(), Options::default()).unwrap();
    assert_eq!((recovered.topics, read_all(&store, A)), (1, vec![]));
}

/// Flushes the memtable of the entries table.
fn flush(store: &Store) {
    store.log.disk.read(|engine| Ok(engine.entries.rotate_memtable_and_wait()?)).unwrap();
}

/// Returns the number of a topic's keys in the entries table, including hidden ones.
fn stored_keys(store: &Store, topic: TopicId) -> usize {
    let prefix = layout::topic_key(topic);
    store.log.disk.read(|engine| Ok(engine.entries.prefix(prefix).count())).unwrap()
}

/// Waits until the entries table's files total at most `max_bytes` bytes.
#[track_caller]
fn wait_for_disk_usage(store: &Store, max_bytes: u64) {
    let dir = store.log.disk.read(|engine| Ok(engine.entries.path().to_owned())).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // A file that is removed concurrently counts as empty.
        let bytes = |file: io::Result<fs::DirEntry>| file.unwrap().metadata().map_or(0, |file| file.len());
        let used: u64 = fs::read_dir(dir.join("tables")).unwrap().map(bytes).sum();
        if used <= max_bytes {
            return;
        }
        assert!(Instant::now() < deadline, "{used} bytes are left, expected at most {max_bytes}");
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

#[test]
fn deletion_frees_disk_space() {
    // Append small entries one at a time, so that they go to the engine and not to ledger files.
    const ENTRY: usize = 16_000;
    let dir = temp_dir();
    let store = open_rolling(&dir, 20);
    let first_of_ledger: Vec<Position> = (0..10)
        .map(|_| {
            let [first, ..] = [(); 20].map(|()| append(&store, A, &noise(ENTRY), 1).unwrap());
            flush(&store);
            first
        })
        .collect();
    let (ledger, max_bytes) = (20 * ENTRY as u64, |ledgers: u64| (ledgers * 20 + 10) * ENTRY as u64);
    assert!(store.log.disk.read(|engine| Ok(engine.entries.disk_space())).unwrap() > 10 * ledger);
    assert!(store.entries().trim(A, first_of_ledger[7].ledger, &|| true).unwrap());
    wait_for_disk_usage(&store, max_bytes(3));
    assert_eq!(read_all(&store, A).len(), 60);
    delete(&store, A);
    wait_for_disk_usage(&store, max_bytes(0));
    drop(store);
    // The journal still contains the entries and their tombstones.
    let store = open(&dir);
    assert_eq!(stored_keys(&store, A), 0);
}

#[test]
fn dropping_a_tombstone_file_does_not_resurrect_entries() {
    let dir = temp_dir();
    let store = open(&dir);
    for _ in 0..10 {
        append(&store, A, b"a", 1).unwrap();
        append(&store, B, b"b", 1).unwrap();
    }
    // Create one file with both topics' entries, and one with only tombstones.
    flush(&store);
    store.entries().mark_deleted(A).unwrap();
    let steps = std::cell::Cell::new(0);
    assert!(!store.entries().remove(A, &|| steps.replace(steps.get() + 1) < 2).unwrap());
    assert_eq!(stored_keys(&store, A), 0);
    flush(&store);
    assert!(store.entries().remove(A, &|| true).unwrap());
    assert_eq!(stored_keys(&store, A), 0);
    assert_eq!(payloads(&store, B).len(), 10);
    drop(store);
    let store = open(&dir);
    assert_eq!((stored_keys(&store, A), payloads(&store, B).len()), (0, 10));
}
