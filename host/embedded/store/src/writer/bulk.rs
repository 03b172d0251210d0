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
use std::thread::JoinHandle;
use std::time::Instant;

use weir_tasks::spawn_essential;
use weir_types::Recent;

use super::{Append, BulkResult, CommitResult, PositionAssigner, Tails, WriteQueue};
use crate::disk::Disk;
use crate::engine::Durability;
use crate::entries::TopicId;
use crate::ledger_files::MIN_FILE_WRITE_BYTES;

/// The main writer's handle to the bulk thread. Dropping it waits for the write in progress.
pub(crate) struct BulkWriter {
    queue: Arc<WriteQueue>,
    thread: Option<(Sender<BulkJob>, JoinHandle<()>)>,
    /// Topics with recent non-bulk appends. If there are none, handing off to another thread has no benefit.
    others: Recent<TopicId>,
}

/// Appends of one topic, and that topic's tail.
type BulkJob = (Vec<Append>, Tails);

impl BulkWriter {
    pub(crate) fn start(
        disk: Arc<Disk>,
        queue: Arc<WriteQueue>,
        assigner: PositionAssigner,
    ) -> io::Result<Self> {
        let ((sender, receiver), result_queue) = (mpsc::channel::<BulkJob>(), Arc::clone(&queue));
        let work = move || {
            for (appends, tails) in receiver {
                let committed = commit(&disk, &assigner, &tails, &appends);
                result_queue.finish_bulk(BulkResult { appends, committed });
            }
        };
        let thread = spawn_essential("weir-store-bulk", work)?;
        Ok(Self { queue, thread: Some((sender, thread)), others: Recent::default() })
    }

    /// Moves one topic's bulk appends out of a synced group and to the bulk thread, if other active topics
    /// would otherwise wait for them.
    pub(super) fn take_from(&mut self, group: &mut Vec<Append>, tails: &Tails) {
        let (bulk, now) = (bulk_topic(group), Instant::now());
        for other in group.iter().filter(|append| Some(append.topic) != bulk) {
            self.others.record(&other.topic, now);
        }
        if let Some((topic, tail)) = bulk.and_then(|topic| tails.get_key_value(&topic))
            && self.others.has_other_than(Some(topic), now)
            && let Some((sender, _)) = &self.thread
            && self.queue.hold(*topic)
        {
            let appends = group.extract_if(.., |append| append.topic == *topic).collect();
            sender
                .send((appends, [(*topic, *tail)].into()))
                .expect("the bulk thread runs until this handle is dropped");
        }
    }
}

impl Drop for BulkWriter {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            // A panic has already been logged.
            let _ = thread.join();
        }
    }
}

/// Returns the topic whose share of the group is large enough for a ledger file and larger than all others
/// combined.
fn bulk_topic(group: &[Append]) -> Option<TopicId> {
    let bytes = |appends: &[Append]| appends.iter().map(|append| append.bytes.len()).sum::<usize>();
    let total_bytes = Some(bytes(group)).filter(|total_bytes| *total_bytes >= MIN_FILE_WRITE_BYTES)?;
    let mut by_topic: HashMap<TopicId, usize> = HashMap::new();
    for run in group.chunk_by(|one, next| one.topic == next.topic) {
        *by_topic.entry(run[0].topic).or_default() += bytes(run);
    }
    by_topic
        .into_iter()
        .find(|(_, topic_bytes)| *topic_bytes >= MIN_FILE_WRITE_BYTES && *topic_bytes > total_bytes / 2)
        .map(|(topic, _)| topic)
}

/// See [`BulkResult::committed`].
fn commit(
    disk: &Disk,
    assigner: &PositionAssigner,
    tails: &Tails,
    appends: &[Append],
) -> Option<CommitResult> {
    let committed = disk.ensure_appendable().and_then(|()| {
        disk.commit_entries(Durability::Machine, |engine, batch| {
            let (assignment, slices) = assigner.assign(engine, batch, tails, appends)?;
            if batch.is_empty() {
                return Ok((Some(assignment), slices));
            }
            // The main writer may be assigning the same ledger ID to another topic.
            *batch = engine.batch();
            Ok((None, Vec::new()))
        })
    });
    committed.map(|(assignment, journal)| Some((assignment?, journal))).transpose()
}
