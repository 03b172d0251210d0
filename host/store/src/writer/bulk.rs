//! The bulk writer: a second thread that writes one topic's large groups, so that other topics' small appends
//! do not wait for that sync.
//!
//! Bulk entries go into their ledger file, which is synced separately. Meanwhile the queue holds back further
//! appends for that topic, and the main writer runs the callbacks. This preserves ordering, and only the main
//! writer ever creates ledgers.
//!
//! It handles one group at a time. If several topics receive bulk data at once, the main writer writes the
//! rest.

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

/// The main writer's handle to the bulk thread. Dropping it waits for the write in progress.
pub(crate) struct Bulk {
    queue: Arc<Queue>,
    thread: Option<(Sender<Lent>, JoinHandle<()>)>,
    /// Topics with recent non-bulk appends. If there are none, handing off to another thread has no benefit.
    others: Neighbours,
}

/// Appends of one topic, and that topic's tail.
type Lent = (Vec<Append>, Tails);

/// Result of a bulk write.
pub(super) struct Returned {
    pub(super) appends: Vec<Append>,
    /// `None` if nothing was written because the appends start a new ledger.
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

    /// Moves one topic's bulk appends out of a synced group and to the bulk thread, if other active topics
    /// would otherwise wait for them.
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
            lend.send((appends, [(*topic, *tail)].into()))
                .expect("the bulk thread runs until this handle is dropped");
        }
    }
}

impl Drop for Bulk {
    fn drop(&mut self) {
        if let Some((lend, thread)) = self.thread.take() {
            drop(lend);
            // A panic has already been logged.
            let _ = thread.join();
        }
    }
}

/// Returns the topic whose share of the group is large enough for a ledger file and larger than all others
/// combined.
fn bulk_of(group: &[Append]) -> Option<TopicId> {
    let bytes = |appends: &[Append]| appends.iter().map(|append| append.bytes.len()).sum::<usize>();
    let all = Some(bytes(group)).filter(|all| *all >= WORTH_A_WRITE)?;
    let mut by_topic: HashMap<TopicId, usize> = HashMap::new();
    for run in group.chunk_by(|one, next| one.topic == next.topic) {
        *by_topic.entry(run[0].topic).or_default() += bytes(run);
    }
    by_topic.into_iter().find(|(_, own)| *own >= WORTH_A_WRITE && *own > all / 2).map(|(topic, _)| topic)
}

/// See [`BulkResult::committed`].
fn commit(disk: &Disk, placing: &Placing, tails: &Tails, appends: &[Append]) -> Option<Committed> {
    let committed = disk.take_entries().and_then(|()| {
        disk.commit_entries(Durability::Machine, |engine, batch| {
            let (placed, pieces) = placing.fill(engine, batch, tails, appends)?;
            if batch.is_empty() {
                return Ok((Some(placed), pieces));
            }
            // The main writer may be assigning the same ledger ID to another topic.
            *batch = engine.batch();
            Ok((None, Vec::new()))
        })
    });
    committed.map(|(placed, journal)| Some((placed?, journal))).transpose()
}
