//! The topics of the namespaces that have been listed recently, and the tasks that fetch their properties.
//!
//! Names are never served from the cache alone: each listing brings the cluster's answer to its own request.
//! Properties are fetched by one task for each namespace, so a listing that gives up does not stop the work.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout, timeout_at};
use tracing::warn;
use weir_listing::{Index, ListError, Properties};
use weir_pulsar_common::RequestError;
use weir_types::{ListRequest, Mode, NameError, NamespaceName, TopicName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse, TopicsMode,
};

use super::topic_table::{Answer, Due, Fetched, IDLE_TIMEOUT, TopicTable, Unknown};
use crate::cluster::unavailable;

/// Maximum concurrent requests for unknown properties, and for refreshes, over all namespaces. They are separate
/// so that a listing never waits for a refresh.
const MAX_UNKNOWN_FETCHES: usize = 16;
const MAX_REFRESHES: usize = 8;

/// Number of topics that are taken from a table at a time.
const BATCH_TOPICS: usize = 128;

/// Pause after a batch in which every request failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Time that a listing waits for properties. Clients wait 30 seconds.
const PROPERTIES_TIMEOUT: Duration = Duration::from_secs(20);

/// Fetches the properties of the topic that is listed under a name.
pub(crate) type Fetcher = Box<
    dyn Fn(TopicName) -> Pin<Box<dyn Future<Output = Result<Properties, RequestError>> + Send>> + Send + Sync,
>;

/// The topics of all recently listed namespaces.
pub(crate) struct TopicCache {
    refresh: Duration,
    fetch: Fetcher,
    unknown_fetches: Semaphore,
    refreshes: Semaphore,
    namespaces: Mutex<HashMap<Key, Cached>>,
}

/// A broker lists only the non-persistent topics that it owns. Lists that include them are therefore kept for each
/// broker, so that one broker's answer never replaces another's.
type Key = (NamespaceName, Option<SocketAddr>);

struct Cached {
    namespace: Arc<Namespace>,
    /// The last answer received in each mode.
    answers: HashMap<Mode, Arc<Answer>>,
    listed: Instant,
}

/// An answer that is yet to be applied to the table of its namespace.
struct Stored {
    namespace: Arc<Namespace>,
    answer: Arc<Answer>,
}

/// The state that the listings of a namespace share with its task.
struct Namespace {
    /// Work on a large table takes milliseconds, which must not block the threads of those who wait.
    table: Arc<tokio::sync::Mutex<TopicTable>>,
    /// Wakes the task when a listing is waiting.
    is_waiting: Notify,
    /// Wakes the listings when properties have been fetched.
    progress: watch::Sender<()>,
    oldest_properties: Mutex<Option<Instant>>,
}

/// A request for all names of a namespace and mode.
pub(crate) struct NamesRequest {
    key: Key,
    mode: Mode,
    sent: Instant,
    /// The answer that the cluster need not repeat.
    known: Option<Arc<Answer>>,
}

impl NamesRequest {
    pub(crate) fn command(&self, request_id: u64) -> CommandGetTopicsOfNamespace {
        CommandGetTopicsOfNamespace {
            request_id,
            namespace: self.key.0.to_string(),
            mode: Some(wire_mode(self.mode).into()),
            topics_hash: self.known.as_ref().and_then(|answer| answer.hash.clone()),
            ..CommandGetTopicsOfNamespace::default()
        }
    }
}

fn wire_mode(mode: Mode) -> TopicsMode {
    match mode {
        Mode::Persistent => TopicsMode::Persistent,
        Mode::NonPersistent => TopicsMode::NonPersistent,
        Mode::All => TopicsMode::All,
    }
}

/// Returns the error for a list with a name that weir cannot parse. Leaving it out would shorten the list.
pub(crate) fn unsupported_name(error: &NameError) -> RequestError {
    RequestError::new(
        ServerError::MetadataError,
        format!("the cluster lists a topic that weir cannot list: {error}"),
    )
}

impl TopicCache {
    pub(crate) fn new(refresh: Duration, fetch: Fetcher) -> Arc<Self> {
        Arc::new(Self {
            refresh,
            fetch,
            unknown_fetches: Semaphore::new(MAX_UNKNOWN_FETCHES),
            refreshes: Semaphore::new(MAX_REFRESHES),
            namespaces: Mutex::default(),
        })
    }

    /// Returns the request that a listing must send to a broker.
    pub(crate) fn request(
        &self,
        ListRequest { namespace, mode, .. }: &ListRequest,
        broker: SocketAddr,
    ) -> NamesRequest {
        let key = (namespace.clone(), Some(broker).filter(|_| *mode != Mode::Persistent));
        let known = self.namespaces.lock().get(&key).and_then(|cached| cached.answers.get(mode).cloned());
        NamesRequest { key, mode: *mode, sent: Instant::now(), known }
    }

    /// Takes the cluster's response, and resolves to the index from which the listing is to be answered. Equal
    /// responses share their names as soon as this returns.
    pub(crate) fn index(
        self: &Arc<Self>,
        request: NamesRequest,
        response: CommandGetTopicsOfNamespaceResponse,
        needs_properties: bool,
    ) -> impl Future<Output = Result<Arc<Index>, RequestError>> + Send + use<> {
        let (mode, sent) = (request.mode, request.sent);
        let stored = self.store(request, response);
        async move {
            let Some(Stored { namespace, answer }) = stored? else { return Ok(Arc::default()) };
            let apply = move |table: &mut TopicTable, now| {
                table.apply(mode, sent, &answer, now).map_err(|error| unsupported_name(&error))?;
                Ok::<_, RequestError>((now, (!needs_properties).then(|| table.names_index())))
            };
            match namespace.with_table(apply).await?? {
                (_, Some(index)) => Ok(index),
                (applied, None) => namespace.properties_index(mode, applied).await,
            }
        }
    }

    /// Returns `None` for an empty namespace that is not cached, because clients can invent any number of them.
    fn store(
        self: &Arc<Self>,
        NamesRequest { key, mode, known, .. }: NamesRequest,
        response: CommandGetTopicsOfNamespaceResponse,
    ) -> Result<Option<Stored>, RequestError> {
        let mut answer = match response.changed {
            Some(false) => known.ok_or_else(|| unavailable("the broker did not send the list of topics"))?,
            _ => Arc::new(Answer { names: response.topics, hash: response.topics_hash }),
        };
        let mut namespaces = self.namespaces.lock();
        if answer.names.is_empty() && !namespaces.contains_key(&key) {
            return Ok(None);
        }
        let cached = namespaces.entry(key).or_insert_with_key(|key| {
            let namespace = Arc::new(Namespace::new(key.0.clone(), self.refresh));
            tokio::spawn(Arc::clone(self).maintain(key.clone(), Arc::clone(&namespace)));
            Cached { namespace, answers: HashMap::new(), listed: Instant::now() }
        });
        cached.listed = Instant::now();
        let unused = match cached.answers.get(&mode) {
            Some(last) if last.hash.is_some() && last.hash == answer.hash => {
                Some(std::mem::replace(&mut answer, Arc::clone(last)))
            }
            _ => cached.answers.insert(mode, Arc::clone(&answer)),
        };
        let namespace = Arc::clone(&cached.namespace);
        // Freeing a long list takes a while, so release the lock first.
        drop(namespaces);
        drop(unused);
        Ok(Some(Stored { namespace, answer }))
    }

    /// Returns the age of the oldest properties, or zero if there are none.
    pub(crate) fn properties_age(&self) -> Duration {
        let namespaces = self.namespaces.lock();
        let oldest =
            namespaces.values().filter_map(|cached| *cached.namespace.oldest_properties.lock()).min();
        oldest.map(|requested| requested.elapsed()).unwrap_or_default()
    }

    /// The task of a namespace. It removes the namespace and ends when nobody lists it any more.
    async fn maintain(self: Arc<Self>, key: Key, namespace: Arc<Namespace>) {
        let expire = async {
            while !self.remove_if_idle(&key, Instant::now()) {
                sleep(IDLE_TIMEOUT / 10).await;
            }
        };
        tokio::select! {
            () = expire => {}
            () = self.fetch_due(&namespace, Due::Unknown) => {}
            () = self.fetch_due(&namespace, Due::Refresh) => {}
        }
    }

    /// Returns whether the namespace is gone.
    fn remove_if_idle(&self, key: &Key, now: Instant) -> bool {
        let mut namespaces = self.namespaces.lock();
        if namespaces.get(key).is_some_and(|cached| now - cached.listed < IDLE_TIMEOUT) {
            return false;
        }
        let removed = namespaces.remove(key);
        drop(namespaces);
        drop(removed);
        true
    }

    /// Fetches properties whenever they are due. Never returns.
    async fn fetch_due(self: &Arc<Self>, namespace: &Namespace, kind: Due) {
        let (poll_interval, mut was_failing) = (self.refresh.min(IDLE_TIMEOUT) / 10, false);
        loop {
            let take = move |table: &mut TopicTable, now| {
                (table.due(kind, BATCH_TOPICS, now), table.oldest_properties())
            };
            // A panic has been logged, and the listings that wait report it.
            let (names, oldest) = namespace.with_table(take).await.unwrap_or_default();
            *namespace.oldest_properties.lock() = oldest;
            match kind {
                Due::Unknown if names.is_empty() => {
                    drop(timeout(poll_interval, namespace.is_waiting.notified()).await);
                }
                Due::Refresh if names.is_empty() => sleep(poll_interval).await,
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
        self: &Arc<Self>,
        namespace: &Namespace,
        kind: Due,
        names: Vec<TopicName>,
    ) -> Result<(), Arc<str>> {
        let mut fetches = JoinSet::new();
        for name in names {
            let this = Arc::clone(self);
            fetches.spawn(async move {
                let permits = if kind == Due::Unknown { &this.unknown_fetches } else { &this.refreshes };
                let _permit = permits.acquire().await;
                let started = Instant::now();
                let result = (this.fetch)(name.clone()).await.map_err(|error| error.text.into());
                Fetched { name, started, result }
            });
        }
        let (mut failure, mut has_success) = (None, false);
        while let Some(joined) = fetches.join_next().await {
            let Ok(fetched) = joined else { continue };
            let reason = fetched.result.as_ref().err().cloned();
            has_success |= reason.is_none();
            namespace.table.lock().await.record(fetched, Instant::now());
            // The listings need not wait for the other requests to time out.
            if failure.is_none() && reason.is_some() {
                failure = reason;
                namespace.progress.send_replace(());
            }
        }
        namespace.progress.send_replace(());
        if has_success { Ok(()) } else { Err(failure.unwrap_or_else(|| "the requests were aborted".into())) }
    }
}

impl Namespace {
    fn new(name: NamespaceName, refresh: Duration) -> Self {
        Self {
            table: Arc::new(TopicTable::new(name, refresh).into()),
            is_waiting: Notify::new(),
            progress: watch::Sender::new(()),
            oldest_properties: Mutex::new(None),
        }
    }

    /// Runs `work` on a blocking thread, with the table and the time at which it was locked.
    async fn with_table<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut TopicTable, Instant) -> T + Send + 'static,
    ) -> Result<T, ListError> {
        let mut table = Arc::clone(&self.table).lock_owned().await;
        let done = tokio::task::spawn_blocking(move || work(&mut table, Instant::now())).await;
        done.map_err(|_panic_or_shutdown| ListError::Aborted)
    }

    /// Waits for the properties that a listing needs.
    async fn properties_index(&self, mode: Mode, applied: Instant) -> Result<Arc<Index>, RequestError> {
        let mut progress = self.progress.subscribe();
        let deadline = tokio::time::Instant::now() + PROPERTIES_TIMEOUT;
        loop {
            let pending =
                match self.with_table(move |table, now| table.properties_index(mode, applied, now)).await? {
                    Ok(index) => return Ok(index),
                    Err(Unknown::Pending(topics)) => topics,
                    Err(Unknown::Failed(topic, reason)) => {
                        return Err(unavailable(format!("the properties of {topic} are unknown: {reason}")));
                    }
                };
            self.is_waiting.notify_one();
            if tokio::time::Instant::now() >= deadline
                || timeout_at(deadline, progress.changed()).await.is_err()
            {
                return Err(unavailable(format!(
                    "the properties of {pending} topics are still being fetched; try again, and raise \
                     gateway.pulsar-properties-refresh if this number does not fall"
                )));
            }
        }
    }
}

#[cfg(test)]
mod tests;
