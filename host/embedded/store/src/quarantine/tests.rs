//! Quarantine row tests: persistence, paging, atomicity with the cursor, and deletion.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tempfile::TempDir;

use super::*;
use crate::faults::{FaultPoint, Faults};
use crate::log::Options;
use crate::store::Store;

const A: TopicId = TopicId(1);
const B: TopicId = TopicId(2);

fn open(dir: &TempDir) -> Store {
    Store::open(dir.path(), Options::default()).unwrap().0
}

fn at(entry: u64, index: u32) -> MessagePosition {
    MessagePosition { position: Position { ledger: 3, entry }, index }
}

fn row(attempts: u32) -> QuarantineRow {
    QuarantineRow {
        messages: 2,
        first_withheld_at: 1_700_000_000_000,
        quarantined_at: 1_700_000_100_000,
        attempts,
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

fn put(
    store: &Store,
    topic: TopicId,
    subscription: &str,
    mark: u64,
    rows: &[(MessagePosition, Option<QuarantineRow>)],
) {
    let rows = rows.iter().cloned().collect();
    store.records().put_cursor_and_rows(topic, subscription, &cursor(mark), &rows).unwrap();
}

fn positions(store: &Store, topic: TopicId, subscription: &str) -> Vec<MessagePosition> {
    let records = store.records();
    let positions = records.quarantined_positions(topic, subscription).unwrap();
    let rows = records.rows(topic, subscription, None, usize::MAX).unwrap();
    assert_eq!(positions, rows.iter().map(|(position, _)| *position).collect::<Vec<_>>());
    positions
}

#[test]
fn rows_are_stored_per_subscription_and_read_in_pages() {
    let dir = tempfile::tempdir().unwrap();
    let all: Vec<_> = (0..10).map(|n| (at(n / 2, (n % 2) as u32), Some(row(n as u32)))).collect();
    {
        let store = open(&dir);
        put(&store, A, "s", 9, &all);
        put(&store, A, "ss", 1, &[(at(1, 0), Some(row(1)))]);
        put(&store, B, "s", 2, &[(at(2, 0), Some(row(2)))]);
        // Close the store without an explicit sync, as at process exit.
    }
    let store = open(&dir);
    let records = store.records();
    let (mut read, mut after) = (Vec::new(), None);
    loop {
        let page = records.rows(A, "s", after, 3).unwrap();
        let Some((last, _)) = page.last() else { break };
        assert!(page.len() <= 3);
        after = Some(*last);
        read.extend(page.into_iter().map(|(position, row)| (position, Some(row))));
    }
    assert_eq!(read, all);
    let one: Vec<_> = records.rows_of_entry(A, "s", at(2, 0).position).unwrap();
    assert_eq!(one, [(at(2, 0), row(4)), (at(2, 1), row(5))]);
    put(&store, A, "s", 9, &[(at(2, 0), None), (at(7, 0), None), (at(4, 1), Some(row(90)))]);
    assert_eq!(positions(&store, A, "s").len(), 9);
    assert_eq!(records.rows_of_entry(A, "s", at(4, 0).position).unwrap()[1].1.attempts, 90);
    assert_eq!((positions(&store, A, "ss"), positions(&store, B, "s")), (vec![at(1, 0)], vec![at(2, 0)]));
}

#[test]
fn rows_are_deleted_with_their_subscription_or_topic() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = open(&dir);
        for (topic, subscription) in [(A, "s"), (A, "other"), (B, "s")] {
            put(&store, topic, subscription, 5, &[(at(1, 0), Some(row(1))), (at(2, 0), Some(row(2)))]);
        }
        store.records().delete_cursor(A, "s").unwrap();
    }
    let store = open(&dir);
    assert_eq!(positions(&store, A, "s"), []);
    assert_eq!((positions(&store, A, "other").len(), positions(&store, B, "s").len()), (2, 2));
    store.entries().mark_deleted(A).unwrap();
    assert!(store.entries().remove(A, &|| true).unwrap());
    assert_eq!((positions(&store, A, "other").len(), positions(&store, B, "s").len()), (0, 2));
}

/// A cursor and its rows are written atomically, wherever the write fails.
#[test]
fn failed_write_leaves_cursor_and_rows_consistent() {
    for point in [FaultPoint::Write, FaultPoint::Written] {
        let dir = tempfile::tempdir().unwrap();
        let fails = Arc::new(AtomicBool::new(false));
        let faults = {
            let fails = Arc::clone(&fails);
            Faults::new(move |reached| match fails.load(Ordering::SeqCst) && reached == point {
                true => Err(io::ErrorKind::StorageFull.into()),
                false => Ok(()),
            })
        };
        {
            let (store, _) = Store::open_with(dir.path(), &Options::default(), faults).unwrap();
            put(&store, A, "s", 1, &[(at(1, 0), Some(row(1)))]);
            fails.store(true, Ordering::SeqCst);
            let rows = [(at(1, 0), None), (at(2, 0), Some(row(2)))].into_iter().collect();
            assert!(store.records().put_cursor_and_rows(A, "s", &cursor(2), &rows).is_err());
        }
        let store = open(&dir);
        let (_, found) = store.records().cursors(A).unwrap().remove(0);
        let expected = if found == cursor(1) { at(1, 0) } else { at(2, 0) };
        assert_eq!(positions(&store, A, "s"), [expected], "{point:?}: {found:?}");
    }
}
