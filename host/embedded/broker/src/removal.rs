//! Background removal of the data of deleted topics, one topic at a time. It resumes after a restart. No
//! caller waits for it, and it holds no locks.
//!
//! A deletion is durable before removal starts, so clients cannot see the data. A new topic with the same
//! name has different ids and is not affected.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_store::{EntryLog, Records};
use weir_tasks::essential;

use crate::catalogue::{PendingDeletion, complete_deletion};
use crate::error::BrokerError;
use crate::failure_log::FailureSource;
use crate::subscription::by_name::BY_NAME;
use crate::subscription::properties::PROPERTIES;
use crate::subscription::seeks::SEEKS;
use crate::tasks::{blocking, sleep_unless_stopped};
use crate::topic::admission::delete_producer_state;

/// Delay before a retry after a store failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Handle of the removal task. Each queued deletion costs a few hundred bytes.
pub(crate) struct TopicRemover {
    queue: mpsc::UnboundedSender<PendingDeletion>,
    pending: Arc<AtomicUsize>,
}

impl TopicRemover {
    /// Starts the task with the deletions left over from the previous run. The task ends between steps once
    /// `stop` is cancelled.
    pub(crate) fn start(
        records: Records,
        log: Arc<dyn EntryLog>,
        tasks: &TaskTracker,
        stop: CancellationToken,
        left_over: Vec<PendingDeletion>,
    ) -> Self {
        let (queue, receiver) = mpsc::unbounded_channel();
        let remover = Self { queue, pending: Arc::default() };
        left_over.into_iter().for_each(|deletion| remover.add(deletion));
        let work = RemovalTask { records, log, stop, pending: Arc::clone(&remover.pending) };
        tasks.spawn(essential("the removal of deleted topics", work.run(receiver)));
        remover
    }

    pub(crate) fn add(&self, deletion: PendingDeletion) {
        self.pending.fetch_add(1, Ordering::Relaxed);
        // If the task has ended, the broker is draining, and the next start resumes the removal.
        let _ended = self.queue.send(deletion);
    }

    pub(crate) fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }
}

struct RemovalTask {
    records: Records,
    log: Arc<dyn EntryLog>,
    stop: CancellationToken,
    pending: Arc<AtomicUsize>,
}

impl RemovalTask {
    async fn run(self, mut receiver: mpsc::UnboundedReceiver<PendingDeletion>) {
        let mut failure_tracker = FailureSource::new(&Arc::default());
        loop {
            let deletion = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                deletion = receiver.recv() => deletion,
            };
            let Some(deletion) = deletion else { return };
            while let Err(error) = self.remove(&deletion).await {
                if let Some(summary) = failure_tracker.record_failure(Instant::now()) {
                    tracing::warn!(
                        topic = deletion.name, %error, failures = summary.failures,
                        "failed to remove the data of a deleted topic; retrying (logged once a \
                             minute)"
                    );
                }
                if !sleep_unless_stopped(RETRY_DELAY, &self.stop).await {
                    return;
                }
            }
            if let Some(summary) = failure_tracker.record_success() {
                tracing::info!(failures = summary.failures, "data removal of deleted topics has recovered");
            }
            self.pending.fetch_sub(1, Ordering::Relaxed);
        }
    }

    async fn remove(&self, deletion: &PendingDeletion) -> Result<(), BrokerError> {
        let (records, log, stop) = (self.records.clone(), Arc::clone(&self.log), self.stop.clone());
        let deletion = deletion.clone();
        let work = move || {
            for id in &deletion.ids {
                log.mark_deleted(*id)?;
                delete_producer_state(&records, *id)?;
                PROPERTIES.delete_all(&records, *id)?;
                SEEKS.delete_all(&records, *id)?;
                BY_NAME.delete_all(&records, *id)?;
                if !log.remove(*id, &|| !stop.is_cancelled())? {
                    return Ok(());
                }
            }
            complete_deletion(&records, &deletion)?;
            tracing::debug!(topic = deletion.name, "removed the data of a deleted topic");
            Ok(())
        };
        blocking("removing a deleted topic", work).await
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use weir_listing::Index;
    use weir_store::{Options, Store, TopicId};
    use weir_types::{Position, TopicName};

    use crate::catalogue::Catalogue;

    use super::*;

    const ENTRIES: usize = 3_000;

    fn open(dir: &tempfile::TempDir) -> (Store, Catalogue, Vec<PendingDeletion>) {
        let (store, _) = Store::open(dir.path(), Options::default()).unwrap();
        let (catalogue, deletion) =
            Catalogue::open(store.records(), &*store.entries(), Arc::new(Index::default()), 10).unwrap();
        (store, catalogue, deletion)
    }

    fn append(store: &Store, id: TopicId) {
        let (sender, receiver) = std::sync::mpsc::channel();
        for _ in 0..ENTRIES {
            let sender = sender.clone();
            let done = Box::new(move |result: Result<Position, _>| sender.send(result).unwrap());
            store.entries().append(id, bytes::Bytes::from_static(b"m"), 1, done);
        }
        drop(sender);
        assert!(receiver.iter().all(|result| result.is_ok()));
    }

    fn count(store: &Store, id: TopicId) -> u64 {
        store.entries().count_after(id, None).unwrap().entries
    }

    #[tokio::test]
    async fn removal_is_deferred_and_resumes_after_restart() {
        let dir = tempfile::tempdir().unwrap();
        let name = TopicName::new("public/default/t").unwrap();
        let old = {
            let (store, catalogue, deletion) = open(&dir);
            assert!(deletion.is_empty());
            catalogue.create_tenant("public").unwrap();
            catalogue.create_namespace(&name.namespace()).unwrap();
            catalogue.create_topic(&name, None, BTreeMap::new()).unwrap();
            let old = catalogue.id(&name).unwrap();
            append(&store, old);
            let deletion = catalogue.delete_topic(&name).unwrap().unwrap();
            assert_eq!((deletion.ids.as_slice(), count(&store, old)), (&[old][..], ENTRIES as u64));
            // Simulate a process exit before the task has started.
            old
        };

        let (store, catalogue, deletion) = open(&dir);
        assert_eq!(deletion.len(), 1);
        assert!(catalogue.info(&name).is_none());
        // A topic with the same name is independent: deleting it does not replace the first pending deletion.
        catalogue.create_topic(&name, None, BTreeMap::new()).unwrap();
        let second = catalogue.id(&name).unwrap();
        append(&store, second);
        let more = catalogue.delete_topic(&name).unwrap().unwrap();
        catalogue.create_topic(&name, None, BTreeMap::new()).unwrap();
        let third = catalogue.id(&name).unwrap();
        append(&store, third);
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let remover = TopicRemover::start(store.records(), store.entries(), &tasks, stop.clone(), deletion);
        remover.add(more);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while remover.pending() > 0 {
            assert!(
                tokio::time::Instant::now() < deadline,
                "{} removals are still pending",
                remover.pending()
            );
            tokio::task::yield_now().await;
        }
        stop.cancel();
        tasks.close();
        tasks.wait().await;
        drop((store, catalogue, remover));

        let (store, catalogue, deletion) = open(&dir);
        assert!(deletion.is_empty());
        assert_eq!(catalogue.id(&name), Some(third));
        assert_eq!([old, second, third].map(|id| count(&store, id)), [0, 0, ENTRIES as u64]);
    }

    #[tokio::test]
    async fn interrupted_removal_stays_pending_for_the_next_start() {
        let dir = tempfile::tempdir().unwrap();
        let name = TopicName::new("public/default/t").unwrap();
        {
            let (store, catalogue, _) = open(&dir);
            catalogue.create_tenant("public").unwrap();
            catalogue.create_namespace(&name.namespace()).unwrap();
            catalogue.create_topic(&name, None, BTreeMap::new()).unwrap();
            append(&store, catalogue.id(&name).unwrap());
            let deletion = catalogue.delete_topic(&name).unwrap().unwrap();
            let stop = CancellationToken::new();
            stop.cancel();
            let work =
                RemovalTask { records: store.records(), log: store.entries(), stop, pending: Arc::default() };
            work.remove(&deletion).await.unwrap();
        }
        let (store, _, deletion) = open(&dir);
        assert_eq!((deletion.len(), store.entries().marked_deleted().unwrap()), (1, deletion[0].ids.clone()));
    }
}
