//! Write queue tests: its bound, its tolerance of misbehaving callbacks, and draining on close.

use super::*;

#[test]
fn full_queue_rejects_appends_with_busy() {
    let dir = temp_dir();
    let store = open(&dir);
    let log = store.entries();
    let (sender, results) = unbounded();
    // Block the writer in the first callback until the test releases it.
    let (go, gate) = unbounded::<()>();
    let (entered, inside) = unbounded::<()>();
    log.append(
        A,
        Bytes::from_static(b"first"),
        1,
        Box::new(move |_| {
            entered.send(()).unwrap();
            gate.recv_timeout(TIMEOUT).unwrap();
        }),
    );
    inside.recv_timeout(TIMEOUT).unwrap();
    let shared = Bytes::from(vec![7; 1 << 20]);
    let fits = MAX_PENDING_BYTES / shared.len();
    for _ in 0..fits {
        let results = sender.clone();
        log.append(A, shared.clone(), 1, Box::new(move |result| results.send(result).unwrap()));
    }
    assert!(results.is_empty());
    let (rejection_sender, rejection) = unbounded();
    log.append(A, shared.clone(), 1, Box::new(move |result| rejection_sender.send(result).unwrap()));
    let error = rejection.try_recv().expect("the callback runs immediately").unwrap_err();
    assert!(matches!(error, StoreError::Busy { entries, .. } if entries == fits), "{error}");
    go.send(()).unwrap();
    for _ in 0..fits {
        wait(&results).unwrap();
    }
    append(&store, A, b"there is room again", 1).unwrap();
    const { assert!(MAX_PENDING_ENTRIES >= 1000) };
}

#[test]
fn appends_are_synced_individually_only_if_configured() {
    const APPENDS: usize = 200;
    for sync_appends in [true, false] {
        let dir = temp_dir();
        let syncs = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&syncs);
        let faults = Faults::new(move |point| {
            counted.fetch_add(usize::from(point == FaultPoint::Sync), Ordering::SeqCst);
            Ok(())
        });
        let options = Options { sync_appends, ..Options::default() };
        let store = Store::open_with(dir.path(), &options, faults).unwrap().0;
        let before = syncs.load(Ordering::SeqCst);
        for _ in 0..APPENDS {
            append(&store, A, b"a", 1).unwrap();
        }
        let after = || syncs.load(Ordering::SeqCst) - before;
        if sync_appends {
            assert_eq!(after(), APPENDS);
        } else {
            assert!(after() < APPENDS, "syncs are periodic");
            let deadline = std::time::Instant::now() + TIMEOUT;
            while after() == 0 {
                assert!(std::time::Instant::now() < deadline, "no periodic sync happened");
                std::thread::yield_now();
            }
        }
    }
}

#[test]
fn appends_acknowledged_together_are_grouped_again() {
    const SENDERS: usize = 10;
    const ROUNDS: usize = 20;
    let dir = temp_dir();
    let syncs = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&syncs);
    // Simulate a slow disk. The writer waits for the next appends for a fraction of the sync time.
    let faults = Faults::new(move |point| {
        if point == FaultPoint::Sync {
            counted.fetch_add(1, Ordering::SeqCst);
            crossbeam_channel::after(Duration::from_millis(40)).recv().unwrap();
        }
        Ok(())
    });
    let store = Store::open_with(dir.path(), &Options::default(), faults).unwrap().0;
    let (sender, results) = unbounded();
    let send = || {
        let sender = sender.clone();
        store.entries().append(A, Bytes::from_static(b"a"), 1, Box::new(move |it| sender.send(it).unwrap()));
    };
    (0..SENDERS).for_each(|_| send());
    let before = syncs.load(Ordering::SeqCst);
    for _ in 0..SENDERS * ROUNDS {
        wait(&results).unwrap();
        send();
    }
    // Without that wait, the first append of each round would be synced alone, giving two syncs per round.
    let after = syncs.load(Ordering::SeqCst) - before;
    assert!(after < ROUNDS * 3 / 2, "{after} syncs for {ROUNDS} rounds");
}

#[test]
fn panicking_callback_does_not_affect_other_appends() {
    let dir = temp_dir();
    let store = open(&dir);
    store.entries().append(A, Bytes::from_static(b"a"), 1, Box::new(|_| panic!("intentional panic")));
    append(&store, A, b"b", 1).unwrap();
    assert_eq!(payloads(&store, A), ["a", "b"]);
}

#[test]
fn close_writes_queued_appends() {
    let dir = temp_dir();
    let store = open(&dir);
    let completed = Arc::new(Mutex::new(0));
    for i in 0..3_000_u32 {
        let completed = completed.clone();
        let done = Box::new(move |result: AppendResult| {
            result.unwrap();
            *completed.lock() += 1;
        });
        store.entries().append(A, Bytes::copy_from_slice(&i.to_le_bytes()), 1, done);
    }
    drop(store);
    assert_eq!(*completed.lock(), 3_000);
    assert_eq!(read_all(&open(&dir), A).len(), 3_000);
}

#[test]
fn callback_can_drop_the_last_reference() {
    let dir = temp_dir();
    let store = open(&dir);
    let (sender, done) = unbounded();
    let held = store.entries();
    store.entries().append(
        A,
        Bytes::from_static(b"a"),
        1,
        Box::new(move |result| {
            drop(held);
            sender.send(result).unwrap();
        }),
    );
    drop(store);
    done.recv_timeout(TIMEOUT).unwrap().unwrap();
}
