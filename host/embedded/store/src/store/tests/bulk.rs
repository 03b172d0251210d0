//! Tests of the bulk writer, which writes one topic's large groups concurrently with other topics' appends.

use std::thread;

use super::*;
use crate::ledger_files::MIN_FILE_WRITE_BYTES;
use crate::ledgers::RolloverCondition;
use crate::writer::{WriteQueue, Writer};

/// How long to wait for an event that must not happen.
const QUIET_PERIOD: Duration = Duration::from_millis(100);

/// A store in which a bulk write of topic `A` is blocked until the test supplies its result.
struct BlockedBulkWrite {
    store: Store,
    queue: Arc<WriteQueue>,
    /// Sending here makes the main writer's next write fail.
    fail: Sender<()>,
    end: Sender<io::Result<()>>,
    sender: Sender<AppendResult>,
    results: Receiver<AppendResult>,
    _dir: TempDir,
}

impl BlockedBulkWrite {
    fn new() -> Self {
        let (dir, (entered, inside), (end, ends)) = (temp_dir(), unbounded(), unbounded());
        let (fail, fails) = unbounded();
        let faults = Faults::new(move |point| match (point, thread::current().name()) {
            // Blocks only once, because the receiver is dropped afterwards.
            (FaultPoint::Write, Some("weir-store-bulk")) if entered.send(()).is_ok() => {
                ends.recv_timeout(TIMEOUT).unwrap()
            }
            (FaultPoint::Write, Some("weir-store")) if fails.try_recv().is_ok() => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        });
        let store = Store::open_with(dir.path(), &Options::default(), faults).unwrap().0;
        append(&store, A, b"first", 1).unwrap();
        let (log, (sender, results)) = (store.entries(), unbounded());
        let bulk = sender.clone();
        // Queue both appends as one group.
        let both = move |writer: &mut Writer| {
            log.append(B, Bytes::from_static(b"first"), 1, Box::new(drop));
            send(&*log, A, &[b'x'; MIN_FILE_WRITE_BYTES], 1, &bulk);
            Ok(Arc::clone(&writer.queue))
        };
        let queue = store.log.on_writer(both).unwrap();
        inside.recv_timeout(TIMEOUT).unwrap();
        Self { store, queue, fail, end, sender, results, _dir: dir }
    }

    fn lengths(&self) -> Vec<usize> {
        read_all(&self.store, A).iter().map(|entry| entry.bytes.len()).collect()
    }
}

#[test]
fn bulk_write_blocks_only_its_own_topic() {
    let blocked = BlockedBulkWrite::new();
    send(&*blocked.store.entries(), A, b"a", 1, &blocked.sender);
    append(&blocked.store, B, b"meanwhile", 1).unwrap();
    assert_eq!((blocked.results.len(), blocked.lengths()), (0, vec![5]));
    blocked.end.send(Ok(())).unwrap();
    assert_eq!([(); 2].map(|()| wait(&blocked.results).unwrap().entry), [1, 2]);
    assert_eq!(blocked.lengths(), [5, MIN_FILE_WRITE_BYTES, 1]);
}

#[test]
fn rollover_waits_for_the_bulk_write() {
    let blocked = BlockedBulkWrite::new();
    let (roll_sender, rolled) = unbounded();
    blocked
        .queue
        .run(Box::new(move |writer| roll_sender.send(writer.roll(A, RolloverCondition::Now)).unwrap()));
    rolled.recv_timeout(QUIET_PERIOD).unwrap_err();
    blocked.end.send(Ok(())).unwrap();
    assert!(rolled.recv_timeout(TIMEOUT).unwrap().unwrap());
    wait(&blocked.results).unwrap();
    assert_eq!(blocked.store.entries().ledgers(A).unwrap()[0].contents.entries, 2);
}

#[test]
fn topic_continues_in_a_new_ledger_after_a_failed_bulk_write() {
    let blocked = BlockedBulkWrite::new();
    send(&*blocked.store.entries(), A, b"a", 1, &blocked.sender);
    blocked.end.send(Err(io::ErrorKind::StorageFull.into())).unwrap();
    wait(&blocked.results).unwrap_err();
    assert_eq!(wait(&blocked.results).unwrap().entry, 0);
    assert_eq!(blocked.lengths(), [5, 1]);
}

#[test]
fn panic_in_a_bulk_write_is_reported_as_a_failure() {
    let BlockedBulkWrite { store, end, results, _dir, .. } = BlockedBulkWrite::new();
    // Dropping the sender makes the fault hook panic.
    drop(end);
    assert!(wait(&results).unwrap_err().to_string().contains("panicked"));
    append(&store, A, b"a", 1).unwrap();
    assert_eq!(read_all(&store, A).len(), 2);
}

#[test]
fn bulk_write_survives_a_concurrent_failure_of_the_main_writer() {
    let blocked = BlockedBulkWrite::new();
    append(&blocked.store, B, b"behind the first", 1).unwrap();
    blocked.fail.send(()).unwrap();
    let (sender, failed) = unbounded();
    send(&*blocked.store.entries(), B, b"fails", 1, &sender);
    while !blocked.fail.is_empty() {
        thread::yield_now();
    }
    blocked.end.send(Ok(())).unwrap();
    wait(&failed).unwrap_err();
    wait(&blocked.results).unwrap();
    append(&blocked.store, A, b"a", 1).unwrap();
    assert_eq!(blocked.lengths(), [5, MIN_FILE_WRITE_BYTES, 1]);
}

#[test]
fn close_waits_for_the_bulk_write() {
    let blocked = BlockedBulkWrite::new();
    send(&*blocked.store.entries(), A, b"a", 1, &blocked.sender);
    blocked.queue.close();
    blocked.results.recv_timeout(QUIET_PERIOD).unwrap_err();
    blocked.end.send(Ok(())).unwrap();
    assert_eq!([(); 2].map(|()| wait(&blocked.results).unwrap().entry), [1, 2]);
}

#[test]
fn concurrent_writers_allocate_distinct_ledgers() {
    let dir = temp_dir();
    let store = open_rolling(&dir, 1);
    let (log, (sender, results)) = (store.entries(), unbounded());
    append(&store, A, b"first", 1).unwrap();
    // Repeatedly start the bulk writer and the main writer at the same time.
    for _ in 0..50 {
        let (log, sender) = (Arc::clone(&log), sender.clone());
        let both = move |_: &mut Writer| {
            send(&*log, B, b"b", 1, &sender);
            send(&*log, A, &[b'x'; MIN_FILE_WRITE_BYTES], 1, &sender);
            Ok(())
        };
        store.log.on_writer(both).unwrap();
        let [one, other] = [(); 2].map(|()| wait(&results).unwrap().ledger);
        assert_ne!(one, other);
    }
    assert_eq!([A, B].map(|topic| read_all(&store, topic).len()), [51, 50]);
}
