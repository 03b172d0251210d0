//! The topics of the namespaces that have been listed recently.
//!
//! Names are never served from the cache alone: each listing brings a recent answer of the cluster. Properties are
//! fetched by one task for each namespace, so a listing that gives up does not stop the work.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `listed` | A listing's wait for properties |
//! | `fetching` | The task of a namespace |
//! | `sharing` | The task that exchanges properties with other instances |

mod fetching;
mod listed;
mod sharing;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use weir_listing::{ListError, Properties};
use weir_model::IndexedNamespace;
use weir_pulsar_common::RequestError;
use weir_state::SharedState;
use weir_types::{ListRequest, Mode, NamespaceName, TopicName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse, TopicsMode,
};

pub(crate) use self::listed::Listed;
use self::sharing::{Sharing, Unshared};
use super::answer::Answer;
use super::limits::{Memory, Pace};
use super::topic_table::{IDLE_TIMEOUT, Progress, TopicTable};
use crate::cluster::unavailable;

/// Maximum concurrent requests for unknown properties, and for refreshes, over all namespaces. They are separate
/// so that a listing never waits for a refresh.
const MAX_UNKNOWN_FETCHES: usize = 16;
const MAX_REFRESHES: usize = 8;

/// The settings for the topics of listed namespaces.
#[derive(Clone, Copy, Debug)]
pub struct IndexOptions {
    /// `gateway.pulsar-properties-refresh`.
    pub refresh: Duration,
    /// `gateway.pulsar-properties-rate`.
    pub rate: u32,
    /// `gateway.pulsar-index-memory`.
    pub memory: usize,
}

/// The cache's own requests to the cluster.
pub(crate) trait Source: Send + Sync {
    /// Fetches the properties of the topic that is listed under a name. Returns `None` while it is being created.
    fn properties(&self, name: TopicName) -> BoxFuture<'_, Result<Option<Properties>, RequestError>>;

    /// Asks a broker for names, or else the whole cluster.
    fn names(
        &self,
        request: CommandGetTopicsOfNamespace,
        broker: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<CommandGetTopicsOfNamespaceResponse, RequestError>>;
}

/// The topics of all recently listed namespaces.
pub(crate) struct TopicCache {
    refresh: Duration,
    source: Box<dyn Source>,
    pace: Pace,
    memory: Memory,
    unknown_fetches: Semaphore,
    refreshes: Semaphore,
    namespaces: Mutex<HashMap<Key, Cached>>,
    sharing: Sharing,
}

/// A broker lists only the non-persistent topics that it owns. Lists that include them are therefore kept for each
/// broker, so that one broker's answer never replaces another's. Without a broker, such a list is that of the admin API.
pub(crate) type Key = (NamespaceName, Mode, Option<SocketAddr>);

struct Cached {
    namespace: Arc<Namespace>,
    /// The last answer received.
    answer: Option<Arc<Answer>>,
    listed: Instant,
}

/// The state that the listings of a namespace share with its task.
struct Namespace {
    key: Key,
    /// Work on a large table takes milliseconds, which must not block the threads of those who wait.
    table: Arc<tokio::sync::Mutex<TopicTable>>,
    /// Wakes the task when a listing is waiting.
    is_waiting: Notify,
    /// Wakes the listings when properties have been fetched.
    fetched: watch::Sender<()>,
    /// As of the last work on the table.
    progress: Mutex<Option<Progress>>,
    unshared: Mutex<Unshared>,
    /// The cache's own listings, each with the time at which its answer was applied.
    relisted: crate::shared::Latest<Instant>,
}

/// A request for all names of a namespace and mode.
pub(crate) struct NamesRequest {
    key: Key,
    sent: Instant,
    /// The answer that the cluster need not repeat.
    known: Option<Arc<Answer>>,
}

impl NamesRequest {
    pub(crate) fn command(&self, request_id: u64) -> CommandGetTopicsOfNamespace {
        let mode = match self.key.1 {
            Mode::Persistent => TopicsMode::Persistent,
            Mode::NonPersistent => TopicsMode::NonPersistent,
            Mode::All => TopicsMode::All,
        };
        CommandGetTopicsOfNamespace {
            request_id,
            namespace: self.key.0.to_string(),
            mode: Some(mode.into()),
            topics_hash: self.known.as_ref().and_then(|answer| answer.hash.clone()),
            ..CommandGetTopicsOfNamespace::default()
        }
    }
}

pub(crate) fn metadata_error(text: String) -> RequestError {
    RequestError::new(ServerError::MetadataError, text)
}

impl TopicCache {
    pub(crate) fn new(options: IndexOptions, source: Box<dyn Source>, state: SharedState) -> Arc<Self> {
        Arc::new(Self {
            refresh: options.refresh,
            source,
            pace: Pace::new(options.rate),
            memory: Memory::new(options.memory),
            unknown_fetches: Semaphore::new(MAX_UNKNOWN_FETCHES),
            refreshes: Semaphore::new(MAX_REFRESHES),
            namespaces: Mutex::default(),
            sharing: Sharing::new(state),
        })
    }

    /// Returns the request that a listing must send to a broker.
    pub(crate) fn request(
        &self,
        ListRequest { namespace, mode, .. }: &ListRequest,
        broker: SocketAddr,
    ) -> NamesRequest {
        self.request_for((namespace.clone(), *mode, (*mode != Mode::Persistent).then_some(broker)))
    }

    /// Returns the request for the topics of all brokers.
    pub(crate) fn request_for_cluster(&self, request: &ListRequest) -> NamesRequest {
        self.request_for((request.namespace.clone(), request.mode, None))
    }

    fn request_for(&self, key: Key) -> NamesRequest {
        let known = self.namespaces.lock().get(&key).and_then(|cached| cached.answer.clone());
        NamesRequest { key, sent: Instant::now(), known }
    }

    /// Takes the cluster's response, and resolves to the topics from which the listing is to be answered. Equal
    /// responses share their names as soon as this returns.
    pub(crate) fn apply(
        self: &Arc<Self>,
        request: NamesRequest,
        response: CommandGetTopicsOfNamespaceResponse,
    ) -> impl Future<Output = Result<Listed, RequestError>> + Send + use<> {
        let (cache, sent) = (Arc::clone(self), request.sent);
        let stored = self.store(request, response);
        async move {
            let Some((namespace, answer)) = stored? else { return Ok(Listed { cache, applied: None }) };
            match namespace
                .with_table(move |table, now| table.apply(sent, &answer, now).map(|()| now))
                .await?
            {
                Ok(now) => Ok(Listed { cache, applied: Some((namespace, now)) }),
                Err(reason) => {
                    // The table has not counted the memory of this answer.
                    let _refused = cache.namespaces.lock().get_mut(&namespace.key).map(|it| it.answer.take());
                    Err(metadata_error(reason))
                }
            }
        }
    }

    /// Returns `None` for an empty namespace that is not cached, because clients can invent any number of them.
    #[expect(clippy::type_complexity, reason = "only `apply` takes it")]
    fn store(
        self: &Arc<Self>,
        NamesRequest { key, known, .. }: NamesRequest,
        response: CommandGetTopicsOfNamespaceResponse,
    ) -> Result<Option<(Arc<Namespace>, Arc<Answer>)>, RequestError> {
        let is_empty = response.topics.is_empty() && response.changed != Some(false);
        let mut answer = match response.changed {
            Some(false) => known.ok_or_else(|| unavailable("the broker did not send the list of topics"))?,
            _ => Arc::new(Answer::new(response.topics, response.topics_hash)),
        };
        let mut namespaces = self.namespaces.lock();
        if is_empty && !namespaces.contains_key(&key) {
            return Ok(None);
        }
        let cached = namespaces.entry(key).or_insert_with_key(|key| {
            let namespace = Arc::new(Namespace {
                key: key.clone(),
                table: Arc::new(TopicTable::new(key.0.clone(), self.refresh, self.memory.another()).into()),
                is_waiting: Notify::new(),
                fetched: watch::Sender::new(()),
                progress: Mutex::default(),
                unshared: Mutex::default(),
                relisted: crate::shared::Latest::default(),
            });
            tokio::spawn(Arc::clone(self).maintain(Arc::clone(&namespace)));
            Cached { namespace, answer: None, listed: Instant::now() }
        });
        cached.listed = Instant::now();
        let unused = match &cached.answer {
            Some(last) if last.hash.is_some() && last.hash == answer.hash => {
                Some(std::mem::replace(&mut answer, Arc::clone(last)))
            }
            _ => cached.answer.replace(Arc::clone(&answer)),
        };
        let namespace = Arc::clone(&cached.namespace);
        // Freeing a long list takes a while, so release the lock first.
        drop(namespaces);
        drop(unused);
        Ok(Some((namespace, answer)))
    }

    /// Returns the namespaces whose properties are needed.
    fn tracked(&self) -> Vec<(Arc<Namespace>, Progress)> {
        let tracked = |it: &Cached| Some((Arc::clone(&it.namespace), (*it.namespace.progress.lock())?));
        self.namespaces.lock().values().filter_map(tracked).collect()
    }

    /// Returns the age of the oldest properties, or zero if there are none.
    pub(crate) fn properties_age(&self) -> Duration {
        let oldest = self.tracked().into_iter().filter_map(|(_, progress)| progress.oldest).min();
        oldest.map(|requested| requested.elapsed()).unwrap_or_default()
    }

    /// Returns the namespaces whose properties are needed, sorted by name.
    pub(crate) fn status(&self) -> Vec<IndexedNamespace> {
        let describe = |(namespace, progress): (Arc<Namespace>, Progress)| {
            let mut status = IndexedNamespace::default();
            status.namespace = namespace.key.0.to_string();
            (status.topics, status.unknown) = (progress.topics as u64, progress.unknown as u64);
            status.age_seconds = progress.oldest.map_or(0, |requested| requested.elapsed().as_secs());
            (status.max_age_seconds, status.supplied) =
                (progress.max_age.as_secs(), progress.is_supplied == Some(true));
            status
        };
        let mut all = Vec::from_iter(self.tracked().into_iter().map(describe));
        all.sort_by(|one, other| one.namespace.cmp(&other.namespace));
        all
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
}

impl Namespace {
    /// Runs `work` on a blocking thread, with the table and the time at which it was locked.
    async fn with_table<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut TopicTable, Instant) -> T + Send + 'static,
    ) -> Result<T, ListError> {
        let (this, mut table) = (Arc::clone(self), Arc::clone(&self.table).lock_owned().await);
        let done = tokio::task::spawn_blocking(move || {
            let result = work(&mut table, Instant::now());
            *this.progress.lock() = table.progress(Instant::now());
            result
        });
        done.await.map_err(|_panic_or_shutdown| ListError::Aborted)
    }
}
