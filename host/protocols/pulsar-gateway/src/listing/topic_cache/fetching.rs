//! The task of a namespace, which fetches the properties of its topics whenever they are due.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::warn;
use weir_types::TopicName;

use super::{MAX_UNKNOWN_FETCHES, Namespace, TopicCache};
use crate::listing::topic_table::{Due, Fetched, IDLE_TIMEOUT};

/// Number of topics that are taken from a table at a time.
pub(super) const BATCH_TOPICS: usize = 128;

/// Pause after a batch in which every request failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The pauses before further requests for a topic that is being created, in milliseconds.
const CREATION_PAUSES: [u64; 5] = [50, 150, 400, 800, 1600];

impl TopicCache {
    /// Runs until the namespace is no longer listed, and then removes it.
    pub(super) async fn maintain(self: Arc<Self>, namespace: Arc<Namespace>) {
        let expire = async {
            while !self.remove_if_idle(&namespace.key, Instant::now()) {
                sleep(IDLE_TIMEOUT / 10).await;
            }
        };
        let work = async {
            tokio::select! {
                () = expire => {}
                () = self.fetch_due(&namespace, Due::Unknown) => {}
                () = self.fetch_due(&namespace, Due::Refresh) => {}
            }
        };
        if weir_tasks::contain_async("the refresh of a namespace's topics", work).await.is_err() {
            // Nothing would refresh this table. The next listing starts a new one, with a new task.
            let removed = self.namespaces.lock().remove(&namespace.key);
            drop(removed);
        }
    }

    /// Returns the interval at which the cache looks for work that nothing announces.
    pub(super) fn poll_interval(&self) -> Duration {
        (self.refresh / 10).min(Duration::from_secs(5))
    }

    /// Never returns.
    async fn fetch_due(self: &Arc<Self>, namespace: &Arc<Namespace>, kind: Due) {
        let mut was_failing = false;
        loop {
            // A panic has been logged, and the listings that wait report it.
            let names = namespace
                .with_table(move |table, now| table.due(kind, BATCH_TOPICS, now))
                .await
                .unwrap_or_default();
            if names.is_empty() && namespace.unshared.lock().finish(kind) {
                self.wake_sharing();
            }
            match kind {
                Due::Unknown if names.is_empty() => {
                    drop(timeout(self.poll_interval(), namespace.is_waiting.notified()).await);
                }
                Due::Refresh if names.is_empty() => sleep(self.poll_interval()).await,
                _ => match self.fetch_batch(namespace, kind, names).await {
                    Ok(()) => was_failing = false,
                    Err(reason) => {
                        if !std::mem::replace(&mut was_failing, true) {
                            warn!(%reason, "cannot fetch the properties of topics");
                        }
                        sleep(FAILURE_PAUSE).await;
                    }
                },
            }
        }
    }

    /// Fetches and records the properties of some topics. Fails if every request does.
    async fn fetch_batch(
        &self,
        namespace: &Namespace,
        kind: Due,
        names: Vec<TopicName>,
    ) -> Result<(), Arc<str>> {
        // The first sweep of a large namespace takes long, and must not hold up the others.
        let unknown = namespace.progress.lock().map_or(0, |progress| progress.unknown);
        let is_urgent = kind == Due::Unknown && unknown <= self.pace.burst();
        let permits = if kind == Due::Unknown { &self.unknown_fetches } else { &self.refreshes };
        let fetch = |name: TopicName| async move {
            let Fetched { name, started, result } = self.fetch_topic(name, is_urgent, permits).await;
            let reason = result.as_ref().err().cloned();
            let shared = result.clone().ok().map(|properties| (name.clone(), properties));
            namespace.table.lock().await.record(Fetched { name, started, result }, Instant::now());
            shared.into_iter().for_each(|(name, it)| namespace.unshared.lock().add(kind, name, started, it));
            reason
        };
        let mut fetches = stream::iter(names).map(fetch).buffer_unordered(MAX_UNKNOWN_FETCHES);
        let (mut failure, mut has_success) = (None, false);
        while let Some(reason) = fetches.next().await {
            has_success |= reason.is_none();
            // The listings need not wait for the other requests to time out.
            if failure.is_none() && reason.is_some() {
                failure = reason;
                namespace.fetched.send_replace(());
            }
        }
        namespace.fetched.send_replace(());
        failure.filter(|_| !has_success).map_or(Ok(()), Err)
    }

    /// Fetches the properties of a topic, and waits a few seconds if it is being created.
    pub(super) async fn fetch_topic(&self, name: TopicName, is_urgent: bool, permits: &Semaphore) -> Fetched {
        let mut pauses = CREATION_PAUSES.into_iter().map(Duration::from_millis);
        loop {
            self.pace.take(is_urgent).await;
            let permit = permits.acquire().await;
            let started = Instant::now();
            let response = self.source.properties(name.clone()).await;
            // Other namespaces must not wait for the pause.
            drop(permit);
            let result = match (response, pauses.next()) {
                (Ok(None), Some(pause)) => {
                    sleep(pause).await;
                    continue;
                }
                (Ok(None), None) => Err("the cluster has not finished creating the topic; try again".into()),
                (Ok(Some(properties)), _) => Ok(properties),
                (Err(error), _) => Err(error.text.into()),
            };
            return Fetched { name, started, result };
        }
    }
}
