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

use crate::catalogue::{Doomed, forget_doomed};
use crate::error::BrokerError;
use crate::subscription::forget_properties;
use crate::topic::forget_producers;
use crate::trouble::Troubled;

/// Delay before a retry after a store failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Handle of the removal task. Each queued deletion costs a few hundred bytes.
pub(crate) struct Removal {
    queue: mpsc::UnboundedSender<Doomed>,
    left: Arc<AtomicUsize>,
}

impl Removal {
    /// Starts the task with the deletions left over from the previous run. The task ends between steps once
    /// `stop` is cancelled.
    pub(crate) fn start(
        records: Records,
        log: Arc<dyn EntryLog>,
        tasks: &TaskTracker,
        stop: CancellationToken,
        left_over: Vec<Doomed>,
    ) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();
        let removal = Self { queue, left: Arc::default() };
        left_over.into_iter().for_each(|doomed| removal.add(doomed));
        let work = Work { records, log, stop, left: Arc::clone(&removal.left) };
        tasks.spawn(work.run(waiting));
        removal
    }

    /// Queues a deleted topic for removal.
    pub(crate) fn add(&self, doomed: Doomed) {
        self.left.fetch_add(1, Ordering::Relaxed);
        // If the task has ended, the broker is draining, and the next start resumes the removal.
        let _ended = self.queue.send(doomed);
    }

    /// Returns the number of unfinished removals.
    pub(crate) fn left(&self) -> usize {
        self.left.load(Ordering::Relaxed)
    }
}

struct Work {
    records: Records,
    log: Arc<dyn EntryLog>,
    stop: CancellationToken,
    left: Arc<AtomicUsize>,
}

impl Work {
    async fn run(self, mut waiting: mpsc::UnboundedReceiver<Doomed>) {
        let mut trouble = Troubled::new(&Arc::default());
        loop {
            let doomed = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                doomed = waiting.recv() => doomed,
            };
            let Some(doomed) = doomed else { return };
            while let Err(error) = self.remove(&doomed).await {
                if let Some(stands) = trouble.failed(Instant::now()) {
                    tracing::warn!(
                        topic = doomed.name, %error, failures = stands.failures,
                        "failed to remove the data of a deleted topic; retrying (logged once a \
                             minute)"
                    );
                }
                tokio::select! {
                    () = self.stop.cancelled() => return,
                    () = tokio::time::sleep(FAILURE_PAUSE) => {}
                }
            }
            if let Some(stood) = trouble.worked() {
                tracing::info!(failures = stood.failures, "data removal of deleted topics has recovered");
            }
            self.left.fetch_sub(1, Ordering::Relaxed);
        }
    }

    async fn remove(&self, doomed: &Doomed) -> Result<(), BrokerError> {
        let (records, log, stop) = (self.records.clone(), Arc::clone(&self.log), self.stop.clone());
        let doomed = doomed.clone();
        let work = move || {
            for id in &doomed.ids {
                log.forget(*id)?;
                forget_producers(&records, *id)?;
                forget_properties(&records, *id)?;
                if !log.remove(*id, &|| !stop.is_cancelled())? {
                    return Ok(());
                }
            }
            forget_doomed(&records, &doomed)?;
            tracing::debug!(topic = doomed.name, "removed the data of a deleted topic");
            Ok(())
        };
        tokio::task::spawn_blocking(work)
            .await
            .map_err(|_panicked| BrokerError::lost("removing a deleted topic"))?
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use weir_filter::TopicName;
    use weir_listing::Index;
    use weir_store::{Options, Position, Store, TopicId};

    use crate::catalogue::Catalogue;

    use super::*;

    const ENTRIES: usize = 3_000;

    fn open(folder: &tempfile::TempDir) -> (Store, Catalogue, Vec<Doomed>) {
        let (store, _) = Store::open(folder.path(), Options::default()).unwrap();
        let (catalogue, doomed) =
            Catalogue::open(store.records(), &*store.entries(), Arc::new(Index::default()), 10).unwrap();
        (store, catalogue, doomed)
    }

    fn append(store: &Store, id: TopicId) {
        let (tell, told) = std::sync::mpsc::channel();
        for _ in 0..ENTRIES {
            let tell = tell.clone();
            let done = Box::new(move |result: Result<Position, _>| tell.send(result).unwrap());
            store.entries().append(id, bytes::Bytes::from_static(b"m"), 1, done);
        }
        drop(tell);
        assert!(told.iter().all(|result| result.is_ok()));
    }

    fn count(store: &Store, id: TopicId) -> u64 {
        store.entries().count_after(id, None).unwrap().entries
    }

    #[tokio::test]
    async fn removal_is_deferred_and_resumes_after_restart() {
        let folder = tempfile::tempdir().unwrap();
        let name = TopicName::new("public/default/t").unwrap();
        let old = {
            let (store, catalogue, doomed) = open(&folder);
            assert!(doomed.is_empty());
            catalogue.create_tenant("public").unwrap();
            catalogue.create_namespace(&name.namespace()).unwrap();
            catalogue.create_topic(&name, None, BTreeMap::new()).unwrap();
            let old = catalogue.id(&name).unwrap();
            append(&store, old);
            let doomed = catalogue.delete_topic(&name).unwrap().unwrap();
            assert_eq!((doomed.ids.as_slice(), count(&store, old)), (&[old][..], ENTRIES as u64));
            // Simulate a process exit before the task has started.
            old
        };

        let (store, catalogue, doomed) = open(&folder);
        assert_eq!(doomed.len(), 1);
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
        let removal = Removal::start(store.records(), store.entries(), &tasks, stop.clone(), doomed);
        removal.add(more);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while removal.left() > 0 {
            assert!(tokio::time::Instant::now() < deadline, "{} removals are still pending", removal.left());
            tokio::task::yield_now().await;
        }
        stop.cancel();
        tasks.close();
        tasks.wait().await;
        drop((store, catalogue, removal));

        let (store, catalogue, doomed) = open(&folder);
        assert!(doomed.is_empty());
        assert_eq!(catalogue.id(&name), Some(third));
        assert_eq!([old, second, third].map(|id| count(&store, id)), [0, 0, ENTRIES as u64]);
    }

    #[tokio::test]
    async fn interrupted_removal_stays_pending_for_the_next_start() {
        let folder = tempfile::tempdir().unwrap();
        let name = TopicName::new("public/default/t").unwrap();
        {
            let (store, catalogue, _) = open(&folder);
            catalogue.create_tenant("public").unwrap();
            catalogue.create_namespace(&name.namespace()).unwrap();
            catalogue.create_topic(&name, None, BTreeMap::new()).unwrap();
            append(&store, catalogue.id(&name).unwrap());
            let doomed = catalogue.delete_topic(&name).unwrap().unwrap();
            let stop = CancellationToken::new();
            stop.cancel();
            let work = Work { records: store.records(), log: store.entries(), stop, left: Arc::default() };
            work.remove(&doomed).await.unwrap();
        }
        let (store, _, doomed) = open(&folder);
        assert_eq!((doomed.len(), store.entries().forgotten().unwrap()), (1, doomed[0].ids.clone()));
    }
}
