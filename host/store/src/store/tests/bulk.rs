//! Tests of the bulk writer, which writes one topic's large groups concurrently with other topics' appends.

use std::thread;

use super::*;
use crate::files::WORTH_A_WRITE;
use crate::ledgers::Roll;
use crate::writer::{Queue, Writer};

/// How long to wait for an event that must not happen.
const IN_VAIN: Duration = Duration::from_millis(100);

/// A store in which a bulk write of topic `A` is blocked until the test supplies its result.
struct Stuck {
    store: Store,
    queue: Arc<Queue>,
    /// Sending here makes the main writer's next write fail.
    fail: Sender<()>,
    end: Sender<io::Result<()>>,
    sender: Sender<Answer>,
    answers: Receiver<Answer>,
    _folder: TempDir,
}

impl Stuck {
    fn new() -> Self {
        let (folder, (entered, inside), (end, ends)) = (folder(), unbounded(), unbounded());
        let (fail, fails) = unbounded();
        let faults = Faults::new(move |point| match (point, thread::current().name()) {
            // Blocks only once, because the receiver is dropped afterwards.
            (Point::Write, Some("weir-store-bulk")) if entered.send(()).is_ok() => {
                ends.recv_timeout(TIMEOUT).unwrap()
            }
            (Point::Write, Some("weir-store")) if fails.try_recv().is_ok() => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        });
        let store = Store::open_with(folder.path(), &Options::default(), faults).unwrap().0;
        append(&store, A, b"first", 1).unwrap();
        let (log, (sender, answers)) = (store.entries(), unbounded());
        let bulk = sender.clone();
        // Queue both appends as one group.
        let both = move |writer: &mut Writer| {
            log.append(B, Bytes::from_static(b"first"), 1, Box::new(drop));
            send(&*log, A, &[b'x'; WORTH_A_WRITE], 1, &bulk);
            Ok(Arc::clone(&writer.queue))
        };
        let queue = store.log.on_writer(both).unwrap();
        inside.recv_timeout(TIMEOUT).unwrap();
        Self { store, queue, fail, end, sender, answers, _folder: folder }
    }

    fn lengths(&self) -> Vec<usize> {
        everything(&self.store, A).iter().map(|entry| entry.bytes.len()).collect()
    }
}

#[test]
fn bulk_write_blocks_only_its_own_topic() {
    let stuck = Stuck::new();
    send(&*stuck.store.entries(), A, b"a", 1, &stuck.sender);
    append(&stuck.store, B, b"meanwhile", 1).unwrap();
    assert_eq!((stuck.answers.len(), stuck.lengths()), (0, vec![5]));
    stuck.end.send(Ok(())).unwrap();
    assert_eq!([(); 2].map(|()| wait(&stuck.answers).unwrap().entry), [1, 2]);
    assert_eq!(stuck.lengths(), [5, WORTH_A_WRITE, 1]);
}

#[test]
fn rollover_waits_for_the_bulk_write() {
    let stuck = Stuck::new();
    let (tell, rolled) = unbounded();
    stuck.queue.run(Box::new(move |writer| tell.send(writer.roll(A, Roll::Now)).unwrap()));
    rolled.recv_timeout(IN_VAIN).unwrap_err();
    stuck.end.send(Ok(())).unwrap();
    assert!(rolled.recv_timeout(TIMEOUT).unwrap().unwrap());
    wait(&stuck.answers).unwrap();
    assert_eq!(stuck.store.entries().ledgers(A).unwrap()[0].holds.entries, 2);
}

#[test]
fn topic_continues_in_a_new_ledger_after_a_failed_bulk_write() {
    let stuck = Stuck::new();
    send(&*stuck.store.entries(), A, b"a", 1, &stuck.sender);
    stuck.end.send(Err(io::ErrorKind::StorageFull.into())).unwrap();
    wait(&stuck.answers).unwrap_err();
    assert_eq!(wait(&stuck.answers).unwrap().entry, 0);
    assert_eq!(stuck.lengths(), [5, 1]);
}

#[test]
fn panic_in_a_bulk_write_is_reported_as_a_failure() {
    let Stuck { store, end, answers, _folder, .. } = Stuck::new();
    // Dropping the sender makes the fault hook panic.
    drop(end);
    assert!(wait(&answers).unwrap_err().to_string().contains("panicked"));
    append(&store, A, b"a", 1).unwrap();
    assert_eq!(everything(&store, A).len(), 2);
}

#[test]
fn bulk_write_survives_a_concurrent_failure_of_the_main_writer() {
    let stuck = Stuck::new();
    append(&stuck.store, B, b"behind the first", 1).unwrap();
    stuck.fail.send(()).unwrap();
    let (sender, failed) = unbounded();
    send(&*stuck.store.entries(), B, b"fails", 1, &sender);
    while !stuck.fail.is_empty() {
        thread::yield_now();
    }
    stuck.end.send(Ok(())).unwrap();
    wait(&failed).unwrap_err();
    wait(&stuck.answers).unwrap();
    append(&stuck.store, A, b"a", 1).unwrap();
    assert_eq!(stuck.lengths(), [5, WORTH_A_WRITE, 1]);
}

#[test]
fn close_waits_for_the_bulk_write() {
    let stuck = Stuck::new();
    send(&*stuck.store.entries(), A, b"a", 1, &stuck.sender);
    stuck.queue.close();
    stuck.answers.recv_timeout(IN_VAIN).unwrap_err();
    stuck.end.send(Ok(())).unwrap();
    assert_eq!([(); 2].map(|()| wait(&stuck.answers).unwrap().entry), [1, 2]);
}

#[test]
fn concurrent_writers_allocate_distinct_ledgers() {
    let folder = folder();
    let store = open_rolling(&folder, 1);
    let (log, (sender, answers)) = (store.entries(), unbounded());
    append(&store, A, b"first", 1).unwrap();
    // Repeatedly start the bulk writer and the main writer at the same time.
    for _ in 0..50 {
        let (log, sender) = (Arc::clone(&log), sender.clone());
        let both = move |_: &mut Writer| {
            send(&*log, B, b"b", 1, &sender);
            send(&*log, A, &[b'x'; WORTH_A_WRITE], 1, &sender);
            Ok(())
        };
        store.log.on_writer(both).unwrap();
        let [one, other] = [(); 2].map(|()| wait(&answers).unwrap().ledger);
        assert_ne!(one, other);
    }
    assert_eq!([A, B].map(|topic| everything(&store, topic).len()), [51, 50]);
}
