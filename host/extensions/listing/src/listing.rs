//! Listing requests, from the query to the names and their hash.

mod choice;
mod client_properties;
mod error;
mod history;
mod lister;
mod lister_result;
mod memory_limiter;
mod planned;
mod selection;
mod visibility;
mod warnings;
mod watching;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use choice::ActiveLister;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, watch};
use weir_registry::Registry;
use weir_types::{ClassName, ListRequest, Mode, NamespaceName};

use crate::client::Client;
use crate::config::{Config, Rule};
use crate::index::Index;
use crate::names::{BufferPool, Names};
use crate::pattern::{MatchError, Pattern, PatternError, quoted_name};
use client_properties::ClientRegistry;
use error::truncate;
use lister::Lister;
use lister_result::ListerResult;
use memory_limiter::MemoryLimiter;
use planned::RecentListings;
use selection::Selection;
use visibility::Tracked;
use warnings::Warnings;
use watching::{WatchKey, WatchState};

pub use choice::Choice;
pub use error::ListError;
pub use visibility::{Instances, Visibility};
pub use watching::{ChangeSignal, ListChange, ListUpdate, Watch, WatchRequest};

/// Up to this many names are processed on the caller's thread, in about 50 µs. Larger lists go to a blocking
/// thread. A name that needs the regex engine counts as several.
const MAX_INLINE_NAMES: usize = 5000;

/// The length of the longest pattern that Pulsar watches by default (`subscriptionPatternMaxLength`).
const PULSAR_PATTERN_MAX_LENGTH: usize = 50;

/// A client's listing request.
#[derive(Clone, Debug)]
pub struct Query {
    /// The request for the lister. Equal requests in flight share one call. The built-in lister is called
    /// only for large results.
    pub request: ListRequest,
    /// A regular expression that the names must match, in Java's dialect, as the client sent it.
    pub pattern: Option<String>,
    /// The hash of the list that the client already has.
    pub hash: Option<String>,
}

/// A query that is within the limits, with the properties of the rule that applies to it.
#[derive(Clone, Debug)]
pub struct AcceptedQuery {
    query: Query,
    /// The name, if the query requests one topic by name. The lister is then not called.
    named: Option<String>,
    needs_properties: bool,
    choice: Arc<Choice>,
    /// The keys that the client has sent and that the built-in lister takes as conditions.
    client_keys: Vec<String>,
    /// Those that it takes as labels, because `client-keys` is not set.
    ignored_keys: Vec<String>,
    /// Whether the client relies on a watch of this pattern to name the new topics.
    needs_watch_updates: bool,
    /// Why weir can never give it that watch.
    unwatchable: Option<String>,
    /// Whether Pulsar would.
    is_watched_by_pulsar: bool,
    /// The client that gets the response. Only such a query raises warnings, and marks hidden topics.
    client: Option<Client>,
    /// The query before the rules applied, unless it asks for one topic.
    sent: Option<Query>,
}

impl AcceptedQuery {
    /// Returns whether its warnings depend on the properties of topics, even if its result does not.
    pub fn reviews_properties(&self) -> bool {
        !self.ignored_keys.is_empty()
    }

    /// Makes it a query whose [warnings](ListResponse::warnings) are only in its response.
    #[must_use]
    pub fn for_preview(self) -> Self {
        Self { client: None, ..self }
    }

    /// Returns the pattern, if the client relies on a watch of it that weir can never serve. The listing is then refused
    /// if Pulsar would serve that watch, because the client would miss messages only with weir.
    pub fn unwatchable_pattern(&self) -> Option<&str> {
        self.unwatchable.as_ref().and(self.query.pattern.as_deref())
    }

    /// Says whether the cluster would watch [that pattern](Self::unwatchable_pattern). Without this, a Pulsar is assumed
    /// that has its default limit, and otherwise the settings of `[listing]`.
    #[must_use]
    pub fn with_cluster_watch(self, is_watched_by_pulsar: bool) -> Self {
        Self { is_watched_by_pulsar, ..self }
    }

    /// Returns the error for a client that would miss messages which it would get from Pulsar.
    fn refusal(&self) -> Option<ListError> {
        let pattern = self.unwatchable_pattern().filter(|_| self.is_watched_by_pulsar)?;
        Some(ListError::NeedsWatch { pattern: truncate(pattern), reason: self.unwatchable.clone()? })
    }

    /// Returns the class of the lister that serves it.
    pub fn lister(&self) -> &ClassName {
        &self.choice.class
    }

    /// Returns the request for the lister.
    pub fn request(&self) -> &ListRequest {
        &self.query.request
    }

    /// Returns whether the response is known to depend on the properties of topics. For other listers than the
    /// built-in one, only their call shows that.
    pub fn needs_properties(&self) -> bool {
        self.needs_properties
    }
}

/// The response to a listing. Its fields correspond to those of `CommandGetTopicsOfNamespaceResponse`.
///
/// | Situation | `topics` | `filtered` | `changed` |
/// | --- | --- | --- | --- |
/// | no pattern | all | no | yes |
/// | a pattern that can be applied exactly | matches | yes | yes |
/// | one topic requested by name ([`Listing::prepare_for`]) | its partitions, or itself | yes | yes |
/// | the pattern is too long, too slow or not exactly translatable, or patterns are disabled | all | no | yes |
/// | the client's hash equals the computed one | none | as above | no |
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListResponse {
    /// Distinct full names, one per partition, sorted by UTF-16 units. Empty unless `changed` is set.
    pub topics: Names,
    /// Whether the pattern was applied exactly.
    pub filtered: bool,
    /// The hash of the full list, even if `changed` is false.
    pub hash: String,
    /// Whether the hash differs from the client's.
    pub changed: bool,
    /// Why the client may miss topics that it expects.
    pub warnings: Vec<String>,
}

/// A listing whose lister call has completed. It uses none of `listing.memory` until [`finish`](Self::finish)
/// is called.
pub struct PreparedListing {
    inner: Arc<Inner>,
    lister_result: Arc<ListerResult>,
    pattern: Option<Pattern>,
    hash: Option<String>,
    warnings: Vec<String>,
}

impl PreparedListing {
    /// Applies the pattern, waits for memory, and copies the names.
    ///
    /// # Errors
    /// If the list is too large, or no memory becomes free in time.
    pub async fn finish(self) -> Result<ListResponse, ListError> {
        let Self { inner, lister_result, pattern, hash, warnings } = self;
        let response = inner.build_response(lister_result, pattern, hash, &inner.memory).await?;
        Ok(ListResponse { warnings, ..response })
    }
}

/// Serves topic listings with the configured lister. Cheap to clone. Its futures panic if they are awaited
/// outside a Tokio runtime.
///
/// Memory use grows with the listings in flight. Each holds a topic set (a few bytes per topic) and the
/// lister's custom names until its last caller has built a response. All responses together are limited to
/// `listing.memory`.
#[derive(Clone)]
pub struct Listing {
    inner: Arc<Inner>,
}

struct Inner {
    index: Arc<Index>,
    lister: Arc<Lister>,
    choice: watch::Sender<Arc<Choice>>,
    memory: MemoryLimiter,
    clients: ClientRegistry,
    warnings: Warnings,
    recent: Mutex<RecentListings>,
    tracked: Mutex<Tracked>,
    watches: Mutex<HashMap<WatchKey, Weak<watch::Sender<WatchState>>>>,
    /// Memory budget for watched lists, which are held as long as they have a watcher.
    watch_memory: MemoryLimiter,
    /// The same budget, with the lower limit that applies to the first list of a watch.
    first_watch_memory: MemoryLimiter,
    /// Incremented when the active lister or its configuration may have changed.
    lister_changes: watch::Sender<u64>,
    buffers: Arc<BufferPool>,
    config: Config,
    /// Replaces the rules of `config`, because a reload can change them.
    rules: ArcSwap<Vec<Rule>>,
    in_flight: Mutex<HashMap<CallKey, watch::Receiver<Option<CallResult>>>>,
}

/// Key for coalescing lister calls. It contains everything that can affect the result.
#[derive(Clone, PartialEq, Eq, Hash)]
struct CallKey {
    request: Arc<ListRequest>,
    /// The lister's version and configuration.
    lister: u64,
    /// The address of the index. The call keeps the index alive, so no other can have it.
    index: usize,
    /// The namespace's version. A client that has just created a topic must not join an older call.
    version: u64,
}

type CallResult = Result<Arc<ListerResult>, ListError>;

impl Listing {
    /// Creates a listing service for the lister `config.class`, with `config.config` or the configuration
    /// registered for that class.
    pub fn new(extensions: Arc<Registry>, index: Arc<Index>, config: Config) -> Self {
        let lister_changes = watch::Sender::new(0);
        let changed = lister_changes.clone();
        extensions.on_change(move || changed.send_modify(|n| *n += 1));
        let (watch_memory, first_watch_memory) =
            MemoryLimiter::with_headroom("listing.watch-memory", config.watch_memory);
        let memory =
            MemoryLimiter::new("listing.memory", config.memory, config.memory_queue, config.memory_timeout);
        let inner = Inner {
            lister: Arc::new(Lister::new(extensions, &config)),
            choice: watch::Sender::new(Arc::new(Choice::new(0, None, &config))),
            index,
            memory,
            clients: ClientRegistry::default(),
            warnings: Warnings::default(),
            recent: Mutex::default(),
            tracked: Mutex::default(),
            watches: Mutex::default(),
            watch_memory,
            first_watch_memory,
            lister_changes,
            buffers: Arc::default(),
            rules: ArcSwap::from_pointee(config.rules.clone()),
            config,
            in_flight: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns the `[listing]` configuration.
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// Replaces `listing.rules` for later requests.
    pub fn set_rules(&self, rules: Vec<Rule>) {
        let mut tracked = self.inner.tracked.lock();
        tracked.history.add_rules(self.inner.rules.swap(Arc::new(rules)));
    }

    /// Returns the topic index.
    pub fn index(&self) -> &Arc<Index> {
        &self.inner.index
    }

    /// Checks that the lister can be called. Costs an atomic load while the registry is unchanged.
    pub async fn ready(&self) -> Result<(), ListError> {
        let active = self.inner.lister.current(&self.choice()).await?;
        self.inner.lister.check(&active.lister)
    }

    /// Serves one request. The lister call runs in its own task, so a cancelled caller does not affect others
    /// that share the call.
    ///
    /// # Errors
    /// See [`ListError`]. Failures are not cached.
    pub async fn list(&self, query: Query) -> Result<ListResponse, ListError> {
        self.prepare(self.index(), self.accept(None, query)?).await?.finish().await
    }

    /// Drops the properties that the built-in lister ignores, and checks the rest against the limits. With a client,
    /// also takes its role and applies the rules, as [`prepare_for`](Self::prepare_for) describes. Without one, only
    /// the rules for the request's role apply, and warnings are only in the response.
    ///
    /// # Errors
    /// If the query's properties exceed the limits, or the built-in lister has an invalid configuration.
    pub fn accept(&self, client: Option<&Client>, query: Query) -> Result<AcceptedQuery, ListError> {
        self.accept_with(self.choice(), client, query)
    }

    fn accept_with(
        &self,
        choice: Arc<Choice>,
        client: Option<&Client>,
        mut query: Query,
    ) -> Result<AcceptedQuery, ListError> {
        let Inner { config, clients, rules, lister, .. } = &*self.inner;
        let sent = client.map(|_| query.clone());
        let mut ignored_keys = Vec::new();
        if !query.request.properties.is_empty()
            && let Some(keys) = lister.client_keys(&choice)?
        {
            // Java's admin client has the same version, but sends no pattern.
            let may_be_labels =
                query.pattern.is_some() && client.is_some_and(Client::lists_with_consumer_properties);
            ignored_keys = keys.keep_conditions(&mut query.request.properties, may_be_labels);
        }
        self.inner.check(&query.request)?;
        if let Some(client) = client {
            if choice.draft.is_none() {
                clients.record_listing(client, &query);
            }
            query.request.role.clone_from(&client.role);
        }
        let named = client.and_then(|_| client_properties::named_topic(&query));
        if named.is_some() {
            ignored_keys.clear();
        }
        let ListRequest { namespace, properties, role, mode } = &mut query.request;
        let supplied = match (client, &named) {
            (None, _) => {
                let client = Client { role: role.clone(), ..Client::default() };
                clients.role_properties(&rules.load(), &client, namespace)
            }
            (Some(_), Some(_)) => BTreeMap::new(),
            (Some(client), None) => clients.rule_properties(&rules.load(), client, namespace, properties),
        };
        let own_keys = properties.keys().filter(|key| !supplied.contains_key(*key));
        let client_keys = if choice.is_builtin { own_keys.cloned().collect() } else { Vec::new() };
        ignored_keys.retain(|key| !supplied.contains_key(key));
        properties.extend(supplied);
        let is_watched = config.watchers && *mode == Mode::Persistent;
        let needs_watch_updates =
            is_watched && named.is_none() && client.is_some_and(Client::needs_watch_updates);
        let watched = query.pattern.as_deref().filter(|_| needs_watch_updates);
        let unwatchable = match watched.map(|text| self.inner.watched_pattern(text)) {
            Some(Err(ListError::UnwatchablePattern { reason, .. })) => Some(reason),
            _ => None,
        };
        let limit = config.pattern_max_length.min(PULSAR_PATTERN_MAX_LENGTH);
        let is_watched_by_pulsar =
            config.evaluate_patterns && watched.is_some_and(|text| crate::pattern::length(text) <= limit);
        Ok(AcceptedQuery {
            needs_properties: named.is_none() && choice.needs_properties(&query.request),
            needs_watch_updates,
            unwatchable,
            is_watched_by_pulsar,
            client: client.cloned(),
            sent: sent.filter(|_| named.is_none()),
            query,
            named,
            choice,
            client_keys,
            ignored_keys,
        })
    }

    /// Runs the lister stage on the topics of `index`.
    ///
    /// # Errors
    /// As for [`list`](Self::list).
    pub async fn prepare(
        &self,
        index: &Arc<Index>,
        accepted: AcceptedQuery,
    ) -> Result<PreparedListing, ListError> {
        let (inner, request) = (Arc::clone(&self.inner), accepted.query.request.clone());
        if let Some(refusal) = accepted.refusal() {
            inner.report_refusal(&accepted, &refusal);
            return Err(refusal);
        }
        let (lister_result, pattern, warnings) = match &accepted.named {
            Some(name) => (inner.find_by_name(index, request, name.clone()).await?, None, Vec::new()),
            None => {
                let pattern =
                    accepted.query.pattern.as_deref().map_or(Ok(None), |text| inner.pattern(text))?;
                let result = inner.lister_result(&accepted.choice, index, request, pattern.as_ref()).await?;
                let shows_all = accepted.choice.is_builtin && !accepted.needs_properties;
                if let Some(client) = accepted.client.as_ref().filter(|_| !shows_all) {
                    inner.mark_hidden(client, &accepted.query.request, &result).await?;
                }
                let warnings = inner.report_warnings(&accepted, &result, pattern.is_some());
                (result, pattern, warnings)
            }
        };
        if let Some((client, sent)) = accepted.client.as_ref().zip(accepted.sent) {
            inner.recent.lock().add(client, sent);
        }
        Ok(PreparedListing { inner, lister_result, pattern, hash: accepted.query.hash, warnings })
    }

    /// Lists all topics of a namespace for administration, including system topics. Does not use the lister.
    ///
    /// # Errors
    /// If there are too many topics, or no memory becomes free in time.
    pub async fn all(&self, namespace: NamespaceName, mode: Mode) -> Result<ListResponse, ListError> {
        self.all_in(Arc::clone(self.index()), namespace, mode).await
    }

    /// Like [`all`](Self::all), for the topics of `index`.
    ///
    /// # Errors
    /// As for `all`.
    pub async fn all_in(
        &self,
        index: Arc<Index>,
        namespace: NamespaceName,
        mode: Mode,
    ) -> Result<ListResponse, ListError> {
        let find = move || Arc::new(ListerResult::all(Arc::new(index.view(&namespace, mode))));
        let lister_result = self.inner.lister.run_blocking(find).await?;
        self.inner.build_response(lister_result, None, None, &self.inner.memory).await
    }

    /// Runs the first stage of a listing for a specific client, so that the caller controls when the response may
    /// allocate memory.
    ///
    /// The properties of a matching rule apply. The listing is recorded before this function returns, and thus
    /// before the client's next request or disconnection.
    ///
    /// A request for one quoted topic name without properties returns that topic's partitions and bypasses
    /// the lister. Java clients use such requests to find the partitions of a topic that a listing returned.
    pub fn prepare_for(
        &self,
        client: &Client,
        query: Query,
    ) -> impl Future<Output = Result<PreparedListing, ListError>> + Send + use<> {
        let (this, query) = (self.clone(), self.accept(Some(client), query));
        async move { this.prepare(this.index(), query?).await }
    }

    /// Returns what to watch for a client that [sends no properties](Client::can_send_properties). Those of a matching
    /// rule apply.
    ///
    /// # Errors
    /// If the pattern cannot be watched, or the client has listed with properties after all.
    pub fn watch_request(
        &self,
        client: &Client,
        namespace: NamespaceName,
        pattern: String,
    ) -> Result<WatchRequest, ListError> {
        let Inner { clients, rules, .. } = &*self.inner;
        self.inner.watched_pattern(&pattern)?;
        if clients.has_sent_properties(client) {
            let reason = "the client lists with properties, and a watch carries none".to_owned();
            return Err(ListError::UnwatchablePattern { pattern: truncate(&pattern), reason });
        }
        // As with a listing by name, rules do not apply.
        let properties = match quoted_name(&pattern) {
            Some(_) => BTreeMap::new(),
            None => clients.rule_properties(&rules.load(), client, &namespace, &BTreeMap::new()),
        };
        let request =
            ListRequest { namespace, mode: Mode::Persistent, properties, role: client.role.clone() };
        Ok(WatchRequest { request, pattern })
    }

    /// Returns a signal for changes of the lister or its configuration.
    pub fn lister_changes(&self) -> watch::Receiver<u64> {
        self.inner.lister_changes.subscribe()
    }

    /// Returns a signal for changes that may alter any list of a namespace.
    pub fn changes(&self, namespace: &NamespaceName) -> ChangeSignal {
        self.inner.changes(namespace)
    }

    /// Returns whether a response is waiting for `listing.memory`.
    pub fn is_short_of_memory(&self) -> bool {
        self.inner.memory.has_waiters()
    }

    /// Reserves `bytes` of the response memory budget for a copy of a watched list. Dropping the permit
    /// releases them.
    ///
    /// # Errors
    /// If the size exceeds the budget, the queue is full, or the wait times out.
    pub async fn reserve_memory(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ListError> {
        self.inner.memory.acquire(bytes).await
    }

    /// Records the properties of a client's subscription, for rules that match on them.
    pub fn record_subscription(&self, client: &Client, properties: BTreeMap<String, String>) {
        self.inner.clients.record_subscription(&self.inner.rules.load(), client, properties);
    }

    /// Drops the recorded state of a closed connection.
    pub fn remove_connection(&self, connection: u64) {
        self.inner.clients.remove_connection(connection);
    }

    /// Returns whether watches are advertised to clients.
    pub fn offers_watches(&self) -> bool {
        self.inner.config.watchers
    }
}

impl Inner {
    fn check(&self, request: &ListRequest) -> Result<(), ListError> {
        let (count, limit) = (request.properties.len(), self.config.max_properties);
        if count > limit {
            return Err(ListError::TooManyProperties { count, limit });
        }
        let limit = self.config.max_property_length;
        let length = |(key, value): (&String, &String)| key.len().max(value.len());
        match request.properties.iter().find(|pair| length(*pair) > limit) {
            Some((key, value)) => {
                Err(ListError::PropertyTooLong { key: truncate(key), length: length((key, value)), limit })
            }
            None => Ok(()),
        }
    }

    /// Calls the lister, or joins an equal call in flight. The result may include topics that `pattern` does
    /// not match.
    async fn lister_result(
        self: &Arc<Self>,
        choice: &Arc<Choice>,
        index: &Arc<Index>,
        request: ListRequest,
        pattern: Option<&Pattern>,
    ) -> Result<Arc<ListerResult>, ListError> {
        let lister = self.lister.current(choice).await?;
        if choice.needs_properties(&request) && !index.use_properties() {
            return Err(ListError::NeedsProperties);
        }
        if let Some(lister_result) = self.lister.try_builtin(&lister, index, &request, pattern) {
            return Ok(Arc::new(lister_result));
        }
        first_result(&mut self.join(Arc::clone(index), choice.relevant(request), lister)?).await
    }

    /// Finds one topic by name, with or without its domain.
    async fn find_by_name(
        &self,
        index: &Arc<Index>,
        request: ListRequest,
        name: String,
    ) -> Result<Arc<ListerResult>, ListError> {
        let index = Arc::clone(index);
        let find =
            move || Arc::new(ListerResult::by_name(index.view(&request.namespace, request.mode), &name));
        self.lister.run_blocking(find).await
    }

    /// Builds one client's response from a lister result. A short response is built on the calling thread.
    async fn build_response(
        &self,
        lister_result: Arc<ListerResult>,
        pattern: Option<Pattern>,
        known_hash: Option<String>,
        memory: &MemoryLimiter,
    ) -> Result<ListResponse, ListError> {
        let selection = match self.select(&lister_result, pattern.as_ref()).await? {
            Ok(selection) => selection,
            Err(too_slow) => {
                tracing::debug!(%too_slow, "pattern evaluation left to the client");
                self.select(&lister_result, None).await?.map_err(|_no_pattern| ListError::Aborted)?
            }
        };
        drop(lister_result);
        self.write_response(selection, known_hash, memory).await
    }

    /// Waits for memory, and copies the selected names.
    async fn write_response(
        &self,
        mut selection: Selection,
        known_hash: Option<String>,
        memory: &MemoryLimiter,
    ) -> Result<ListResponse, ListError> {
        let (count, limit) = (selection.count(), self.config.max_topics);
        if count > limit {
            return Err(ListError::TooManyTopics { count, limit });
        }
        let bytes = selection.bytes().saturating_mul(memory.copies);
        if !memory.is_free(bytes) {
            selection.release_spans();
        }
        let memory = memory.acquire(bytes).await?;
        let (write_groups, filtered) = (selection.write_groups(), selection.filtered);
        let written = if count <= MAX_INLINE_NAMES {
            write_groups.into_iter().map(|group| selection.write(group, &self.buffers)).collect()
        } else {
            let selection = Arc::new(selection);
            let write = |group| {
                let (selection, buffers) = (Arc::clone(&selection), Arc::clone(&self.buffers));
                move || selection.write(group, &buffers)
            };
            let write_groups = write_groups.into_iter().map(write).collect();
            // The selection is as large as the list. Drop this reference, so that the last writer frees it.
            drop(selection);
            self.lister.run_blocking_parallel(write_groups).await?
        };
        Ok(ListResponse::new(written, filtered, known_hash.as_deref(), &self.buffers, memory))
    }

    async fn select(
        &self,
        lister_result: &Arc<ListerResult>,
        pattern: Option<&Pattern>,
    ) -> Result<Result<Selection, MatchError>, ListError> {
        let (candidates, work) = lister_result.candidates(pattern);
        if work <= MAX_INLINE_NAMES as u64 && !pattern.is_some_and(Pattern::backtracks) {
            let chunk = lister_result.select(candidates, pattern);
            return Ok(chunk.map(|chunk| lister_result.selection(vec![chunk], pattern)));
        }
        // A pattern that needs the regex engine gets one thread and one time limit, however many threads are
        // free.
        let max_chunks = usize::try_from(work).unwrap_or(usize::MAX) / MAX_INLINE_NAMES;
        let n = if pattern.is_none_or(Pattern::is_prefix_only) {
            self.lister.parallelism().min(max_chunks)
        } else {
            1
        };
        let select = |candidates| {
            let (lister_result, pattern) = (Arc::clone(lister_result), pattern.cloned());
            move || lister_result.select(candidates, pattern.as_ref())
        };
        let chunks = candidates.chunks(n).into_iter().map(select).collect();
        let chunks = self.lister.run_blocking_parallel(chunks).await?;
        let chunks: Result<Vec<_>, _> = chunks.into_iter().collect();
        Ok(chunks.map(|chunks| lister_result.selection(chunks, pattern)))
    }

    /// Compiles the pattern, or returns `None` if the client must apply it.
    fn pattern(&self, text: &str) -> Result<Option<Pattern>, ListError> {
        if !self.config.evaluate_patterns || text.encode_utf16().nth(self.config.pattern_max_length).is_some()
        {
            return Ok(None);
        }
        match Pattern::new(text) {
            Ok(pattern) => Ok(Some(pattern)),
            Err(reason @ (PatternError::Inexact(_) | PatternError::LookAround)) => {
                tracing::debug!(pattern = text, %reason, "pattern evaluation left to the client");
                Ok(None)
            }
            Err(PatternError::Invalid(reason)) => {
                Err(ListError::BadPattern { pattern: truncate(text), reason })
            }
        }
    }

    /// Joins an equal lister call in flight, or starts one.
    fn join(
        self: &Arc<Self>,
        index: Arc<Index>,
        request: ListRequest,
        lister: Arc<ActiveLister>,
    ) -> Result<watch::Receiver<Option<CallResult>>, ListError> {
        let (version, address) = (index.version(&request.namespace), Arc::as_ptr(&index).addr());
        let request = Arc::new(request);
        let key = CallKey { request, lister: lister.lister.id(), index: address, version };
        let mut in_flight = self.in_flight.lock();
        if let Some(outcome) = in_flight.get(&key) {
            return Ok(outcome.clone());
        }
        let limit = self.config.max_in_flight.get();
        if in_flight.len() >= limit {
            return Err(ListError::TooManyListings { limit });
        }
        let (sender, outcome) = watch::channel(None);
        in_flight.insert(key.clone(), outcome.clone());
        drop(in_flight);
        let guard = InFlightGuard { inner: Arc::clone(self), key };
        tokio::spawn(async move {
            let outcome = guard.inner.lister.call_with_fallback(&lister, &index, &guard.key.request).await;
            // Remove the entry first, so that later requests start a new call.
            drop(guard);
            sender.send_replace(Some(outcome));
        });
        Ok(outcome)
    }
}

/// Waits for the first result of a task that several requests share.
async fn first_result<T: Clone>(
    receiver: &mut watch::Receiver<Option<Result<T, ListError>>>,
) -> Result<T, ListError> {
    let first = receiver.wait_for(Option::is_some).await;
    // An error means that the sender was dropped without a result.
    first.ok().and_then(|first| first.clone()).unwrap_or(Err(ListError::Aborted))
}

/// Removes a call from the in-flight table, however it ends.
struct InFlightGuard {
    inner: Arc<Inner>,
    key: CallKey,
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.inner.in_flight.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests;
