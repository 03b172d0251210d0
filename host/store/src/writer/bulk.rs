//! The second writing thread: for what one topic gets in bulk, so that the few entries of others do not wait for its sync.
//!
//! Such entries go into their ledger's file, which is synced by itself. The topic is held in the queue meanwhile, and the writer
//! answers: so order is kept, and ledgers are begun by the writer alone.
//!
//! Growth: one group at a time. Where several topics get bulk at once, the writer has the others'.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::{Builder, JoinHandle};
use std::time::Instant;

use super::{Append, Committed, Placing, Queue, Tails};
use crate::disk::{Disk, Durability};
use crate::entries::TopicId;
use crate::files::WORTH_A_WRITE;
use crate::neighbours::Neighbours;

/// The writer's end of it. Dropping it waits for what is under way.
pub(crate) struct Bulk {
    queue: Arc<Queue>,
    thread: Option<(Sender<Lent>, JoinHandle<()>)>,
    /// Those that had something other than bulk. Without any, the way over another thread is for nobody's good.
    others: Neighbours,
}

/// Appends of one topic, and its tail.
type Lent = (Vec<Append>, Tails);

/// What has become of them.
pub(super) struct Returned {
    pub(super) appends: Vec<Append>,
    /// `None`: nothing, as a ledger begins with them.
    pub(super) committed: Option<Committed>,
}

impl Bulk {
    pub(crate) fn start(disk: Arc<Disk>, queue: Arc<Queue>, placing: Placing) -> io::Result<Self> {
        let ((lend, lent), back) = (mpsc::channel::<Lent>(), Arc::clone(&queue));
        let work = move || {
            for (appends, tails) in lent {
                let committed = commit(&disk, &placing, &tails, &appends);
                back.hand_back(Returned { appends, committed });
            }
        };
        let thread = Builder::new().name("weir-store-bulk".to_owned()).spawn(work)?;
        Ok(Self { queue, thread: Some((lend, thread)), others: Neighbours::default() })
    }

    /// Takes the bulk out of a group that waits for the disk, if others are there who would wait for it.
    pub(super) fn take_from(&mut self, group: &mut Vec<Append>, tails: &Tails) {
        let (bulk, now) = (bulk_of(group), Instant::now());
        for other in group.iter().filter(|append| Some(append.topic) != bulk) {
            self.others.note(other.topic, now);
        }
        if let Some((topic, tail)) = bulk.and_then(|topic| tails.get_key_value(&topic))
            && self.others.are_beside(*topic, now)
            && let Some((lend, _)) = &self.thread
            && self.queue.hold(*topic)
        {
            let appends = group.extract_if(.., |append| append.topic == *topic).collect();
            lend.send((appends, [(*topic, *tail)].into())).expect("it has handed back all that it was lent");
        }
    }
}

impl Drop for Bulk {
    fn drop(&mut self) {
        if let Some((lend, thread)) = self.thread.take() {
            drop(lend);
            // A panic is in the log.
            let _ = thread.join();
        }
    }
}

/// The topic that has enough of a group for a file, and more than all others together.
fn bulk_of(group: &[Append]) -> Option<TopicId> {
    let bytes = |appends: &[Append]| appends.iter().map(|append| append.bytes.len()).sum::<usize>();
    let all = Some(bytes(group)).filter(|all| *all >= WORTH_A_WRITE)?;
    let mut by_topic: HashMap<TopicId, usize> = HashMap::new();
    for run in group.chunk_by(|one, next| one.topic == next.topic) {
        *by_topic.entry(run[0].topic).or_default() += bytes(run);
    }
    by_topic.into_iter().find(|(_, own)| *own >= WORTH_A_WRITE && *own > all / 2).map(|(topic, _)| topic)
}

/// See [`Returned::committed`].
fn commit(disk: &Disk, placing: &Placing, tails: &Tails, appends: &[Append]) -> Option<Committed> {
    let committed = disk.take_entries().and_then(|()| {
        disk.commit_entries(Durability::Machine, |engine, batch| {
            let (placed, pieces) = placing.fill(engine, batch, tails, appends)?;
            if batch.is_empty() {
                return Ok((Some(placed), pieces));
            }
            // The writer may be giving the same number to a ledger of another topic.
            *batch = engine.batch();
            Ok((None, Vec::new()))
        })
    });
    committed.map(|(placed, journal)| Some((placed?, journal))).transpose()
}
