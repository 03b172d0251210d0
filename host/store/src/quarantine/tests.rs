//! Quarantine row tests: persistence, paging, atomicity with the cursor, and deletion.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tempfile::TempDir;

use super::*;
use crate::disk::{Faults, Point};
use crate::store::{Options, Store};

const A: TopicId = TopicId(1);
const B: TopicId = TopicId(2);

fn open(folder: &TempDir) -> Store {
    Store::open(folder.path(), Options::default()).unwrap().0
}

fn at(entry: u64, index: u32) -> MessagePlace {
    MessagePlace { position: Position { ledger: 3, entry }, index }
}

fn row(times: u32) -> Row {
    Row {
        messages: 2,
        since: 1_700_000_000_000,
        at: 1_700_000_100_000,
        times,
        kind: "trap".to_owned(),
        class: "demo.Filter".to_owned(),
        version: "1.0.0".to_owned(),
        sha256: "ab".repeat(32),
        reason: "unreachable".to_owned(),
    }
}

fn cursor(entry: u64) -> CursorState {
    CursorState { mark_delete: Some(at(entry, 0).position), ..CursorState::default() }
}

fn put(store: &Store, topic: TopicId, subscription: &str, mark: u64, rows: &[(MessagePlace, Option<Row>)]) {
    let rows = rows.iter().cloned().collect();
    store.records().put_cursor_and_rows(topic, subscription, &cursor(mark), &rows).unwrap();
}

fn places(store: &Store, topic: TopicId, subscription: &str) -> Vec<MessagePlace> {
    let records = store.records();
    let places = records.row_places(topic, subscription).unwrap();
    let rows = records.rows(topic, subscription, None, usize::MAX).unwrap();
    assert_eq!(places, rows.iter().map(|(place, _)| *place).collect::<Vec<_>>());
    places
}

#[test]
fn rows_are_stored_per_subscription_and_read_in_pages() {
    let folder = tempfile::tempdir().unwrap();
    let all: Vec<_> = (0..10).map(|n| (at(n / 2, (n % 2) as u32), Some(row(n as u32)))).collect();
    {
        let store = open(&folder);
        put(&store, A, "s", 9, &all);
        put(&store, A, "ss", 1, &[(at(1, 0), Some(row(1)))]);
        put(&store, B, "s", 2, &[(at(2, 0), Some(row(2)))]);
        // Close the store without an explicit sync, as at process exit.
    }
    let store = open(&folder);
    let records = store.records();
    let (mut read, mut after) = (Vec::new(), None);
    loop {
        let page = records.rows(A, "s", after, 3).unwrap();
        let Some((last, _)) = page.last() else { break };
        assert!(page.len() <= 3);
        after = Some(*last);
        read.extend(page.into_iter().map(|(place, row)| (place, Some(row))));
    }
    assert_eq!(read, all);
    let one: Vec<_> = records.rows_of(A, "s", at(2, 0).position).unwrap();
    assert_eq!(one, [(at(2, 0), row(4)), (at(2, 1), row(5))]);
    put(&store, A, "s", 9, &[(at(2, 0), None), (at(7, 0), None), (at(4, 1), Some(row(90)))]);
    assert_eq!(places(&store, A, "s").len(), 9);
    assert_eq!(records.rows_of(A, "s", at(4, 0).position).unwrap()[1].1.times, 90);
    assert_eq!((places(&store, A, "ss"), places(&store, B, "s")), (vec![at(1, 0)], vec![at(2, 0)]));
}

#[test]
fn rows_are_deleted_with_their_subscription_or_topic() {
    let folder = tempfile::tempdir().unwrap();
    {
        let store = open(&folder);
        for (topic, subscription) in [(A, "s"), (A, "other"), (B, "s")] {
            put(&store, topic, subscription, 5, &[(at(1, 0), Some(row(1))), (at(2, 0), Some(row(2)))]);
        }
        store.records().delete_cursor(A, "s").unwrap();
    }
    let store = open(&folder);
    assert_eq!(places(&store, A, "s"), []);
    assert_eq!((places(&store, A, "other").len(), places(&store, B, "s").len()), (2, 2));
    store.entries().forget(A).unwrap();
    assert!(store.entries().remove(A, &|| true).unwrap());
    assert_eq!((places(&store, A, "other").len(), places(&store, B, "s").len()), (0, 2));
}

/// A cursor and its rows are written atomically, wherever the write fails.
#[test]
fn failed_write_leaves_cursor_and_rows_consistent() {
    for point in [Point::Write, Point::Written] {
        let folder = tempfile::tempdir().unwrap();
        let fails = Arc::new(AtomicBool::new(false));
        let faults = {
            let fails = Arc::clone(&fails);
            Faults::new(move |asked| match fails.load(Ordering::SeqCst) && asked == point {
                true => Err(io::ErrorKind::StorageFull.into()),
                false => Ok(()),
            })
        };
        {
            let (store, _) = Store::open_with(folder.path(), &Options::default(), faults).unwrap();
            put(&store, A, "s", 1, &[(at(1, 0), Some(row(1)))]);
            fails.store(true, Ordering::SeqCst);
            let rows = [(at(1, 0), None), (at(2, 0), Some(row(2)))].into_iter().collect();
            assert!(store.records().put_cursor_and_rows(A, "s", &cursor(2), &rows).is_err());
        }
        let store = open(&folder);
        let (_, found) = store.records().cursors(A).unwrap().remove(0);
        let expected = if found == cursor(1) { at(1, 0) } else { at(2, 0) };
        assert_eq!(places(&store, A, "s"), [expected], "{point:?}: {found:?}");
    }
}
