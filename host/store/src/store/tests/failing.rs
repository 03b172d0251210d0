//! Disk failure tests. No acknowledged data is lost, and the store recovers automatically.

use super::*;

/// Opens a store whose disk fails at every fault point for which `should_fail` returns true.
fn open_failing(folder: &TempDir, plan: impl Fn(Point) -> bool + Send + Sync + 'static) -> Store {
    let faults =
        Faults::new(
            move |point| {
                if plan(point) { Err(io::Error::from(io::ErrorKind::StorageFull)) } else { Ok(()) }
            },
        );
    Store::open_with(folder.path(), &Options::default(), faults).unwrap().0
}

/// Waits for the store to recover by itself, without any write.
fn until_recovered(store: &Store) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    while let Some(paused) = store.entries().paused() {
        assert!(std::time::Instant::now() < deadline, "the store never recovered: {paused}");
        std::thread::yield_now();
    }
}

fn check_failed_write(failing: Point) {
    let folder = folder();
    let broken = Arc::new(AtomicUsize::new(0));
    let plan = {
        let broken = broken.clone();
        move |point| point == failing && broken.load(Ordering::SeqCst) > 0
    };
    let store = open_failing(&folder, plan);
    let acknowledged = append(&store, A, b"before", 1).unwrap();
    broken.store(1, Ordering::SeqCst);
    let error = append(&store, A, b"failed", 1).unwrap_err();
    assert_eq!(error.to_string(), "storage failed: no storage space");
    assert_eq!(everything(&store, A)[0].position, acknowledged, "existing entries stay readable");
    broken.store(0, Ordering::SeqCst);
    until_recovered(&store);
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
    check(&open(&folder));
}

#[test]
fn failed_write_loses_no_acknowledged_entry() {
    check_failed_write(Point::Write);
}

#[test]
fn failed_sync_loses_no_acknowledged_entry() {
    check_failed_write(Point::Sync);
}

#[test]
fn repeated_panic_during_reopen_kills_no_thread() {
    let (folder, broken) = (folder(), Arc::new(AtomicUsize::new(0)));
    let left = broken.clone();
    let store = open_failing(&folder, move |point| {
        let take_one = || left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        assert!(point != Point::Write || take_one().is_err(), "injected panic");
        false
    });
    broken.store(2, Ordering::SeqCst);
    append(&store, A, b"lost", 1).unwrap_err();
    until_recovered(&store);
    append(&store, A, b"0", 1).unwrap();
    assert_eq!(broken.load(Ordering::SeqCst), 0);
}

#[test]
fn appends_fail_during_a_disk_failure_and_resume_afterwards() {
    let folder = folder();
    let broken = Arc::new(AtomicUsize::new(0));
    let plan = {
        let broken = broken.clone();
        move |_| broken.load(Ordering::SeqCst) > 0
    };
    let store = open_failing(&folder, plan);
    append(&store, A, b"0", 1).unwrap();
    broken.store(1, Ordering::SeqCst);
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
    broken.store(0, Ordering::SeqCst);
    // The retry happens after the backoff, even without new writes.
    until_recovered(&store);
    append(&store, A, b"1", 1).unwrap();
    assert_eq!(payloads(&store, A), ["0", "1"]);
    store.records().put("t", "k", &1).unwrap();
}

#[test]
fn appends_after_a_failure_in_their_sequence_are_rejected() {
    let folder = folder();
    let broken = Arc::new(AtomicUsize::new(0));
    // The first write blocks while the others queue up, and then fails.
    let (entered, inside) = unbounded::<()>();
    let (go, gate) = unbounded::<()>();
    let plan = {
        let broken = broken.clone();
        move |point| {
            let first = point == Point::Write && broken.swap(0, Ordering::SeqCst) > 0;
            if first {
                entered.send(()).unwrap();
                gate.recv_timeout(TIMEOUT).unwrap();
            }
            first
        }
    };
    let store = open_failing(&folder, plan);
    let log = store.entries();
    let (one, other) = (Series::default(), Series::default());
    let (sender, answers) = unbounded();
    let send = |series: &Series, text: &'static str| {
        let answers = sender.clone();
        let done = Box::new(move |answer: Answer| answers.send((text, answer)).unwrap());
        log.append_in(series, A, Bytes::from_static(text.as_bytes()), 1, done);
    };
    broken.store(1, Ordering::SeqCst);
    send(&one, "m0");
    inside.recv_timeout(TIMEOUT).unwrap();
    send(&one, "m1");
    send(&other, "of another");
    go.send(()).unwrap();
    let answered: BTreeMap<_, _> = (0..3).map(|_| answers.recv_timeout(TIMEOUT).unwrap()).collect();
    assert!(matches!(answered["m0"], Err(StoreError::Engine(_))), "{answered:?}");
    assert!(matches!(answered["m1"], Err(StoreError::AfterFailure)), "{answered:?}");
    assert!(answered["of another"].is_ok(), "{answered:?}");
    assert!(one.has_ended() && !other.has_ended());
    until_recovered(&store);
    send(&one, "m2");
    let (_, refused) = answers.recv_timeout(TIMEOUT).unwrap();
    assert!(matches!(refused, Err(StoreError::AfterFailure)), "{refused:?}");
    // The producer reconnects.
    let again = Series::default();
    for text in ["m0", "m1", "m2"] {
        send(&again, text);
    }
    for _ in 0..3 {
        answers.recv_timeout(TIMEOUT).unwrap().1.unwrap();
    }
    assert_eq!(payloads(&store, A), ["of another", "m0", "m1", "m2"]);
}

#[test]
fn full_disk_accepts_deletions_but_rejects_appends() {
    let folder = folder();
    let failing = Arc::new(Mutex::new(Vec::new()));
    let plan = Arc::clone(&failing);
    let store = open_failing(&folder, move |point| plan.lock().contains(&point));
    append(&store, A, b"old", 1).unwrap();
    *failing.lock() = vec![Point::Written, Point::Sync, Point::Room];
    append(&store, A, b"too much", 1).unwrap_err();
    // The reserve has been released.
    *failing.lock() = vec![Point::Room];
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !append(&store, B, b"refused", 1).unwrap_err().to_string().contains("the disk is full") {
        assert!(std::time::Instant::now() < deadline, "{:?}", store.entries().paused());
    }
    store.entries().forget(A).unwrap();
    assert!(store.entries().remove(A, &|| true).unwrap());
    assert!(!store.entries().paused().unwrap().is_of_everything());
    failing.lock().clear();
    until_recovered(&store);
    append(&store, B, b"new", 1).unwrap();
    assert_eq!(payloads(&store, B), ["new"]);
}
