//! Deleted topics: gone for good, also when the process ends in between.

use std::fs;
use std::time::Instant;

use super::*;
use crate::layout;
use crate::offload::testing::noise;

#[test]
fn a_deleted_topic_is_gone_for_good() {
    let folder = folder();
    {
        let store = open_rolling(&folder, 700);
        let (sender, answers) = unbounded();
        for _ in 0..2_500 {
            send(&*store.entries(), A, b"a", 1, &sender);
        }
        for _ in 0..2_500 {
            wait(&answers).unwrap();
        }
        append(&store, B, b"b", 1).unwrap();
        store.records().put_cursor(A, "sub", &CursorState::default()).unwrap();
        delete(&store, A);
        assert_eq!(everything(&store, A), []);
        let error = append(&store, A, b"late", 1).unwrap_err();
        assert_eq!(error.to_string(), "topic 1 is deleted");
    }
    let (store, recovered) = Store::open(folder.path(), Options::default()).unwrap();
    assert_eq!(recovered.topics, 1);
    assert_eq!(everything(&store, A), []);
    assert_eq!(store.entries().bounds(A).unwrap(), None);
    assert_eq!(store.records().cursors(A).unwrap(), []);
    assert_eq!(payloads(&store, B), ["b"]);
}

#[test]
fn a_deletion_that_is_interrupted_goes_on_after_a_restart() {
    let folder = folder();
    let removed = |store: &Store| store.log.disk.topics().unwrap().deleting.is_empty();
    {
        let store = open(&folder);
        for _ in 0..3 {
            let (sender, answers) = unbounded();
            for _ in 0..1_000 {
                send(&*store.entries(), A, b"a", 1, &sender);
            }
            for _ in 0..1_000 {
                wait(&answers).unwrap();
            }
        }
        store.records().put_cursor(A, "sub", &CursorState::default()).unwrap();
        store.entries().forget(A).unwrap();
        assert_eq!(everything(&store, A), []);
        // One step, and the end of the process.
        let steps = std::cell::Cell::new(0);
        let once = || steps.replace(steps.get() + 1) == 0;
        assert!(!store.entries().remove(A, &once).unwrap());
        assert!(!removed(&store));
    }
    let (store, recovered) = Store::open(folder.path(), Options::default()).unwrap();
    assert_eq!(recovered.topics, 0);
    assert_eq!(store.entries().forgotten().unwrap(), [A]);
    assert_eq!(everything(&store, A), []);
    assert!(append(&store, A, b"late", 1).is_err());
    // The next topic takes entries meanwhile.
    append(&store, B, b"b", 1).unwrap();
    delete(&store, A);
    assert!(removed(&store));
    assert_eq!(store.records().cursors(A).unwrap(), []);
    assert_eq!(payloads(&store, B), ["b"]);
    drop(store);
    // Seen by a process that knows of no deletion: there is nothing left.
    let (store, recovered) = Store::open(folder.path(), Options::default()).unwrap();
    assert_eq!((recovered.topics, everything(&store, A)), (1, vec![]));
}

/// Writes out what is in memory.
fn flush(store: &Store) {
    store.log.disk.read(|engine| Ok(engine.entries.rotate_memtable_and_wait()?)).unwrap();
}

/// Entries of a topic that the engine has, whoever hides them.
fn left(store: &Store, topic: TopicId) -> usize {
    let prefix = layout::topic_key(topic);
    store.log.disk.read(|engine| Ok(engine.entries.prefix(prefix).count())).unwrap()
}

/// Waits until the files of entries have at most so many bytes.
#[track_caller]
fn wait_for_room(store: &Store, most: u64) {
    let folder = store.log.disk.read(|engine| Ok(engine.entries.path().to_owned())).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // One that goes meanwhile has none.
        let bytes = |file: io::Result<fs::DirEntry>| file.unwrap().metadata().map_or(0, |file| file.len());
        let there: u64 = fs::read_dir(folder.join("tables")).unwrap().map(bytes).sum();
        if there <= most {
            return;
        }
        assert!(Instant::now() < deadline, "{there} bytes are left, expected at most {most}");
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

#[test]
fn what_is_deleted_gives_its_room_back() {
    // One by one and small, or the engine would not get them.
    const ENTRY: usize = 16_000;
    let folder = folder();
    let store = open_rolling(&folder, 20);
    let first_of_ledger: Vec<Position> = (0..10)
        .map(|_| {
            let [first, ..] = [(); 20].map(|()| append(&store, A, &noise(ENTRY), 1).unwrap());
            flush(&store);
            first
        })
        .collect();
    let (ledger, most) = (20 * ENTRY as u64, |ledgers: u64| (ledgers * 20 + 10) * ENTRY as u64);
    assert!(store.log.disk.read(|engine| Ok(engine.entries.disk_space())).unwrap() > 10 * ledger);
    assert!(store.entries().trim(A, first_of_ledger[7].ledger, &|| true).unwrap());
    wait_for_room(&store, most(3));
    assert_eq!(everything(&store, A).len(), 60);
    delete(&store, A);
    wait_for_room(&store, most(0));
    drop(store);
    // The journal still has the entries, and that they were removed.
    let store = open(&folder);
    assert_eq!(left(&store, A), 0);
}

#[test]
fn no_entry_comes_back_when_the_file_that_removed_it_goes() {
    let folder = folder();
    let store = open(&folder);
    for _ in 0..10 {
        append(&store, A, b"a", 1).unwrap();
        append(&store, B, b"b", 1).unwrap();
    }
    // A file of both, and one that has nothing but removals.
    flush(&store);
    store.entries().forget(A).unwrap();
    let steps = std::cell::Cell::new(0);
    assert!(!store.entries().remove(A, &|| steps.replace(steps.get() + 1) < 2).unwrap());
    assert_eq!(left(&store, A), 0);
    flush(&store);
    assert!(store.entries().remove(A, &|| true).unwrap());
    assert_eq!(left(&store, A), 0);
    assert_eq!(payloads(&store, B).len(), 10);
    drop(store);
    let store = open(&folder);
    assert_eq!((left(&store, A), payloads(&store, B).len()), (0, 10));
}
