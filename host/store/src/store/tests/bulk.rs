//! What one topic gets in bulk is written beside what the others get.

use std::thread;

use super::*;
use crate::files::WORTH_A_WRITE;
use crate::ledgers::Roll;
use crate::writer::{Queue, Writer};

/// So long it is waited for what is not to happen.
const IN_VAIN: Duration = Duration::from_millis(100);

/// A store in which a bulk of `A` is under way until it is told how to end.
struct Stuck {
    store: Store,
    queue: Arc<Queue>,
    /// The next write of the writer fails, once something is sent here.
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
            // Nobody listens after the first time.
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
        // As one group.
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
fn others_do_not_wait_for_it_and_its_own_topic_does() {
    let stuck = Stuck::new();
    send(&*stuck.store.entries(), A, b"a", 1, &stuck.sender);
    append(&stuck.store, B, b"meanwhile", 1).unwrap();
    assert_eq!((stuck.answers.len(), stuck.lengths()), (0, vec![5]));
    stuck.end.send(Ok(())).unwrap();
    assert_eq!([(); 2].map(|()| wait(&stuck.answers).unwrap().entry), [1, 2]);
    assert_eq!(stuck.lengths(), [5, WORTH_A_WRITE, 1]);
}

#[test]
fn a_ledger_is_closed_behind_it() {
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
fn when_it_fails_its_topic_goes_on_in_a_new_ledger() {
    let stuck = Stuck::new();
    send(&*stuck.store.entries(), A, b"a", 1, &stuck.sender);
    stuck.end.send(Err(io::ErrorKind::StorageFull.into())).unwrap();
    wait(&stuck.answers).unwrap_err();
    assert_eq!(wait(&stuck.answers).unwrap().entry, 0);
    assert_eq!(stuck.lengths(), [5, 1]);
}

#[test]
fn a_write_that_panics_has_failed() {
    let Stuck { store, end, answers, _folder, .. } = Stuck::new();
    // It expects to be told.
    drop(end);
    assert!(wait(&answers).unwrap_err().to_string().contains("panicked"));
    append(&store, A, b"a", 1).unwrap();
    assert_eq!(everything(&store, A).len(), 2);
}

#[test]
fn it_is_kept_when_the_writer_fails_meanwhile() {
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
fn closing_waits_for_it() {
    let stuck = Stuck::new();
    send(&*stuck.store.entries(), A, b"a", 1, &stuck.sender);
    stuck.queue.close();
    stuck.answers.recv_timeout(IN_VAIN).unwrap_err();
    stuck.end.send(Ok(())).unwrap();
    assert_eq!([(); 2].map(|()| wait(&stuck.answers).unwrap().entry), [1, 2]);
}

#[test]
fn the_writer_begins_the_ledger_that_it_needs() {
    let folder = folder();
    let store = open_rolling(&folder, 1);
    let (log, (sender, answers)) = (store.entries(), unbounded());
    append(&store, A, b"first", 1).unwrap();
    // The other thread and the writer get to work at the same moment, again and again.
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
