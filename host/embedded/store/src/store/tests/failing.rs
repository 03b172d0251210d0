//! Disk failure tests. No acknowledged data is lost, and the store recovers automatically.

use super::*;

/// Opens a store whose disk fails at every fault point for which `should_fail` returns true.
fn open_failing(dir: &TempDir, should_fail: impl Fn(FaultPoint) -> bool + Send + Sync + 'static) -> Store {
    let faults = Faults::new(move |point| {
        if should_fail(point) { Err(io::Error::from(io::ErrorKind::StorageFull)) } else { Ok(()) }
    });
    Store::open_with(dir.path(), &Options::default(), faults).unwrap().0
}

/// Waits for the store to recover by itself, without any write.
pub(super) fn wait_for_recovery(store: &Store) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    while let Some(paused) = store.entries().paused() {
        assert!(std::time::Instant::now() < deadline, "the store never recovered: {paused}");
        std::thread::yield_now();
    }
}

fn check_failed_write(failing: FaultPoint) {
    let dir = temp_dir();
    let failing_writes = Arc::new(AtomicUsize::new(0));
    let should_fail = {
        let failing_writes = failing_writes.clone();
        move |point| point == failing && failing_writes.load(Ordering::SeqCst) > 0
    };
    let store = open_failing(&dir, should_fail);
    let acknowledged = append(&store, A, b"before", 1).unwrap();
    failing_writes.store(1, Ordering::SeqCst);
    let error = append(&store, A, b"failed", 1).unwrap_err();
    assert_eq!(error.to_string(), "storage failed: no storage space");
    assert_eq!(read_all(&store, A)[0].position, acknowledged, "existing entries stay readable");
    failing_writes.store(0, Ordering::SeqCst);
    wait_for_recovery(&store);
    let after = append(&store, A, b"after", 1).unwrap();
    assert!(after.ledger > acknowledged.ledger);
    let check = |store: &Store| {
        let found = payloads(store, A);
        let counts = store.entries().count_after(A, Some(acknowledged)).unwrap();
        assert_eq!(counts.entries, found.len() as u64 - 1);
        let acknowledged = found.into_iter().filter(|payload| payload != "failed");
        assert_eq!(acknowledged.collect::<Vec<_>>(), ["before", "after"]);
    };
    check(&store);
    drop(store);
    check(&open(&dir));
}

#[test]
fn failed_write_loses_no_acknowledged_entry() {
    check_failed_write(FaultPoint::Write);
}

#[test]
fn failed_sync_loses_no_acknowledged_entry() {
    check_failed_write(FaultPoint::Sync);
}

#[test]
fn unsynced_entries_that_the_journal_has_lost_pause_the_store_until_a_restart() {
    let dir = temp_dir();
    append(&open(&dir), A, b"synced", 1).unwrap();
    let journal = File::options().write(true).open(dir.path().join("engine/0.jnl")).unwrap();
    // Every sync fails, and takes all writes since this point with it.
    let synced_bytes = Arc::new(AtomicUsize::new(usize::MAX));
    let (length, file) = (Arc::clone(&synced_bytes), journal.try_clone().unwrap());
    let faults = Faults::new(move |point| match (point, length.load(Ordering::SeqCst)) {
        (FaultPoint::Reopen, length) => file.set_len(length as u64),
        (FaultPoint::Sync, ..usize::MAX) => Err(io::Error::other("failed sync")),
        _ => Ok(()),
    });
    let options = Options { sync_appends: false, ..Options::default() };
    let (store, _) = Store::open_with(dir.path(), &options, faults).unwrap();
    synced_bytes.store(journal.metadata().unwrap().len() as usize, Ordering::SeqCst);
    append(&store, A, b"lost", 1).unwrap();
    store.records().put("t", "k", &1).unwrap_err();
    let error = append(&store, A, b"refused", 1).unwrap_err().to_string();
    assert!(error.contains("are lost; restart weir to continue without them"), "{error}");
    drop(store);
    assert_eq!(payloads(&open(&dir), A), ["synced"]);
}

#[test]
fn repeated_panic_during_reopen_kills_no_thread() {
    let (dir, failing_writes) = (temp_dir(), Arc::new(AtomicUsize::new(0)));
    let remaining = failing_writes.clone();
    let store = open_failing(&dir, move |point| {
        let take_one =
            || remaining.try_update(Ordering::SeqCst, Ordering::SeqCst, |remaining| remaining.checked_sub(1));
        assert!(point != FaultPoint::Write || take_one().is_err(), "injected panic");
        false
    });
    failing_writes.store(2, Ordering::SeqCst);
    append(&store, A, b"lost", 1).unwrap_err();
    wait_for_recovery(&store);
    append(&store, A, b"0", 1).unwrap();
    assert_eq!(failing_writes.load(Ordering::SeqCst), 0);
}

#[test]
fn appends_fail_during_a_disk_failure_and_resume_afterwards() {
    let dir = temp_dir();
    let failing_writes = Arc::new(AtomicUsize::new(0));
    let should_fail = {
        let failing_writes = failing_writes.clone();
        move |_| failing_writes.load(Ordering::SeqCst) > 0
    };
    let store = open_failing(&dir, should_fail);
    append(&store, A, b"0", 1).unwrap();
    failing_writes.store(1, Ordering::SeqCst);
    append(&store, A, b"lost", 1).unwrap_err();
    for _ in 0..20 {
        let error = append(&store, A, b"lost", 1).unwrap_err();
        let text = error.to_string();
        assert!(matches!(error, StoreError::Paused(_)), "{text}");
        assert!(text.starts_with("storage is paused: no storage space; retrying in "), "{text}");
    }
    assert!(matches!(store.records().put("t", "k", &1), Err(StoreError::Paused(_))));
    assert_eq!(
        store.entries().paused().map(|paused| paused.cause.to_string()).as_deref(),
        Some("no storage space")
    );
    assert_eq!(payloads(&store, A), ["0"], "existing entries stay readable");
    failing_writes.store(0, Ordering::SeqCst);
    // The retry happens after the backoff, even without new writes.
    wait_for_recovery(&store);
    append(&store, A, b"1", 1).unwrap();
    assert_eq!(payloads(&store, A), ["0", "1"]);
    store.records().put("t", "k", &1).unwrap();
}

#[test]
fn appends_after_a_failure_in_their_sequence_are_rejected() {
    let dir = temp_dir();
    let failing_writes = Arc::new(AtomicUsize::new(0));
    // The first write blocks while the others queue up, and then fails.
    let (entered, inside) = unbounded::<()>();
    let (go, gate) = unbounded::<()>();
    let should_fail = {
        let failing_writes = failing_writes.clone();
        move |point| {
            let first = point == FaultPoint::Write && failing_writes.swap(0, Ordering::SeqCst) > 0;
            if first {
                entered.send(()).unwrap();
                gate.recv_timeout(TIMEOUT).unwrap();
            }
            first
        }
    };
    let store = open_failing(&dir, should_fail);
    let log = store.entries();
    let (one, other) = (AppendSequence::default(), AppendSequence::default());
    let (sender, results) = unbounded();
    let send = |sequence: &AppendSequence, text: &'static str| {
        let results = sender.clone();
        let done = Box::new(move |result: AppendResult| results.send((text, result)).unwrap());
        log.append_in(sequence, A, Bytes::from_static(text.as_bytes()), 1, done);
    };
    failing_writes.store(1, Ordering::SeqCst);
    send(&one, "m0");
    inside.recv_timeout(TIMEOUT).unwrap();
    send(&one, "m1");
    send(&other, "of another");
    go.send(()).unwrap();
    let outcomes: BTreeMap<_, _> = (0..3).map(|_| results.recv_timeout(TIMEOUT).unwrap()).collect();
    assert!(matches!(outcomes["m0"], Err(StoreError::Engine(_))), "{outcomes:?}");
    assert!(matches!(outcomes["m1"], Err(StoreError::AfterFailure)), "{outcomes:?}");
    assert!(outcomes["of another"].is_ok(), "{outcomes:?}");
    assert!(one.has_ended() && !other.has_ended());
    wait_for_recovery(&store);
    send(&one, "m2");
    let (_, rejected) = results.recv_timeout(TIMEOUT).unwrap();
    assert!(matches!(rejected, Err(StoreError::AfterFailure)), "{rejected:?}");
    // The producer reconnects.
    let again = AppendSequence::default();
    for text in ["m0", "m1", "m2"] {
        send(&again, text);
    }
    for _ in 0..3 {
        results.recv_timeout(TIMEOUT).unwrap().1.unwrap();
    }
    assert_eq!(payloads(&store, A), ["of another", "m0", "m1", "m2"]);
}
