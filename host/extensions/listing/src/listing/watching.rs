//! Topic list watches (Pulsar's PIP-145): clients are notified of added and removed topics.
//!
//! Equal watches share one listing task. It lists again when a topic of the namespace, the lister or its
//! configuration changes. It also lists periodically, because a lister may query a database that sends no
//! notifications. Clients receive the difference from the previous list. A failed listing is retried later
//! and sends no update, because clients would unsubscribe. A watch whose pattern can no longer be applied ends.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use weir_tasks::contain_async;
use weir_types::{ListRequest, NamespaceName};

use super::choice::Choice;
use super::error::{ListError, truncate};
use super::memory_limiter::MemoryLimiter;
use super::{Inner, ListResponse, Listing, first_result};
use crate::index::Index;
use crate::names::Names;
use crate::pattern::{self, Pattern, PatternError, quoted_name};

/// Minimum interval between two listings of one watch, as a duration and as a multiple of the last listing's
/// duration. Topics that are created in bulk are thus reported together.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
const INTERVAL_FACTOR: u32 = 4;

/// Minimum interval before a periodic renewal, as a multiple of the last listing's duration.
const RENEWAL_FACTOR: u32 = 100;

/// Initial and maximum backoff after a failed listing.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Delay before a watcher tries again to get its first list from a new lister.
const REJOIN_DELAY: Duration = Duration::from_secs(5);

/// A client's request to watch a topic list.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WatchRequest {
    /// Namespace, mode, properties and role, as for a listing.
    pub request: ListRequest,
    /// A regular expression that the names must match, in Java's dialect, as the client sent it.
    pub pattern: String,
}

/// The changes to a watched list. Both vectors are sorted, and at least one is non-empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListUpdate {
    /// The added topics.
    pub new: Vec<String>,
    /// The removed topics.
    pub deleted: Vec<String>,
    /// The hash of the updated list.
    pub hash: String,
}

/// A handle to a watched list. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watch {
    receiver: watch::Receiver<WatchState>,
    last: Arc<ListResponse>,
    /// What is needed to join the task of another lister.
    inner: Weak<Inner>,
    request: WatchRequest,
    choice: watch::Receiver<Arc<Choice>>,
}

/// Two successive versions of a watched list. It copies no names until [`update`](Self::update) is called.
#[derive(Debug)]
pub struct ListChange {
    before: Arc<ListResponse>,
    now: Arc<ListResponse>,
}

impl ListChange {
    /// Returns the change from one list to another, or `None` if they are equal.
    pub fn between(before: &Arc<ListResponse>, now: &Arc<ListResponse>) -> Option<Self> {
        (before.hash != now.hash).then(|| Self { before: Arc::clone(before), now: Arc::clone(now) })
    }

    /// Returns an upper bound on the total size of the names in the update, in bytes.
    pub fn max_bytes(&self) -> usize {
        self.before.topics.bytes() + self.now.topics.bytes()
    }

    /// Returns the difference between the two versions.
    pub fn update(&self) -> ListUpdate {
        let (new, deleted) = difference(&self.before.topics, &self.now.topics);
        ListUpdate { new, deleted, hash: self.now.hash.clone() }
    }
}

/// Signals that a namespace's topics, the lister or its configuration have changed.
#[derive(Debug)]
pub struct ChangeSignal {
    topics: watch::Receiver<u64>,
    lister: watch::Receiver<u64>,
}

impl ChangeSignal {
    /// Waits for a change since the previous call. Returns `false` when weir is stopping.
    pub async fn changed(&mut self) -> bool {
        tokio::select! {
            changed = self.topics.changed() => changed.is_ok(),
            changed = self.lister.changed() => changed.is_ok(),
        }
    }
}

/// Identifies equal watches: their request, and the number of the lister's [`Choice`].
pub(super) type WatchKey = (Arc<WatchRequest>, u64);

/// The latest result shared by equal watches. `None` before the first listing completes.
pub(super) type WatchState = Option<Result<Arc<ListResponse>, ListError>>;

impl Watch {
    /// Returns the list as of the last update.
    pub fn topics(&self) -> &Names {
        &self.last.topics
    }

    /// Returns the hash of that list.
    pub fn hash(&self) -> &str {
        &self.last.hash
    }

    /// Waits for the next change, without copying any names.
    ///
    /// # Errors
    /// [`ListError::UnwatchablePattern`] if the pattern can no longer be applied, and [`ListError::Aborted`] when weir is
    /// stopping. Either ends the watch.
    pub async fn changed(&mut self) -> Result<ListChange, ListError> {
        loop {
            // A task ends if its first listing fails. The watcher keeps its list until another task succeeds.
            let has_failed = match &*self.receiver.borrow() {
                Some(Err(error @ ListError::UnwatchablePattern { .. })) => return Err(error.clone()),
                state => matches!(state, Some(Err(_))),
            };
            tokio::select! {
                biased;
                switched = self.choice.changed() => {
                    switched.map_err(|_stopping| ListError::Aborted)?;
                    self.rejoin()?;
                }
                () = tokio::time::sleep(REJOIN_DELAY), if has_failed => self.rejoin()?,
                changed = self.receiver.changed(), if !has_failed => {
                    changed.map_err(|_stopping| ListError::Aborted)?;
                }
            }
            let Some(Ok(now)) = self.receiver.borrow_and_update().clone() else { continue };
            let before = std::mem::replace(&mut self.last, Arc::clone(&now));
            if let Some(change) = ListChange::between(&before, &now) {
                return Ok(change);
            }
        }
    }

    fn rejoin(&mut self) -> Result<(), ListError> {
        let choice = Arc::clone(&self.choice.borrow_and_update());
        self.receiver =
            self.inner.upgrade().ok_or(ListError::Aborted)?.join_watch(choice, self.request.clone(), false);
        Ok(())
    }
}

/// Returns the names that are only in `now`, and those that are only in `before`.
fn difference(before: &Names, now: &Names) -> (Vec<String>, Vec<String>) {
    let (mut new, mut deleted) = (Vec::new(), Vec::new());
    let (mut before, mut now) = (before.iter().peekable(), now.iter().peekable());
    loop {
        let order = match (before.peek(), now.peek()) {
            (Some(old), Some(new)) => crate::hash::utf16_order(old, new),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (None, None) => return (new, deleted),
        };
        if order.is_lt() {
            deleted.extend(before.next().map(str::to_owned));
        } else if order.is_gt() {
            new.extend(now.next().map(str::to_owned));
        } else {
            before.next();
            now.next();
        }
    }
}

impl Listing {
    /// Watches a topic list: returns its current content and reports later changes. Equal watches share their
    /// lister calls. Changes in quick succession may be reported as one.
    ///
    /// # Errors
    /// As for [`list`](Self::list), and if the broker cannot apply the pattern exactly, because an update
    /// cannot be marked as unfiltered.
    pub async fn watch(&self, request: WatchRequest) -> Result<Watch, ListError> {
        self.inner.check(&request.request)?;
        self.inner.watched_pattern(&request.pattern)?;
        let choice = self.inner.choice.subscribe();
        let mut receiver = self.inner.join_watch(self.choice(), request.clone(), true);
        let first = first_result(&mut receiver).await;
        self.inner.report_first_listing(&request, first.as_ref().err());
        let last = first?;
        Ok(Watch { receiver, last, inner: Arc::downgrade(&self.inner), request, choice })
    }

    /// Like [`AcceptedQuery::needs_properties`](super::AcceptedQuery::needs_properties), for a watch.
    pub fn watch_needs_properties(&self, request: &WatchRequest) -> bool {
        self.choice().needs_properties(&request.request)
    }

    /// Lists once for a watch whose topics are in another index than this service's. The list counts towards
    /// `listing.watch-memory`.
    ///
    /// # Errors
    /// As for [`watch`](Self::watch).
    pub async fn list_watched(
        &self,
        request: &WatchRequest,
        is_first: bool,
        index: Arc<Index>,
    ) -> Result<ListResponse, ListError> {
        let memory = if is_first { &self.inner.first_watch_memory } else { &self.inner.watch_memory };
        let listed = self.inner.list_for_watch(&self.choice(), &index, request, memory).await;
        if is_first {
            self.inner.report_first_listing(request, listed.as_ref().err());
        }
        listed
    }
}

impl Inner {
    pub(super) fn changes(&self, namespace: &NamespaceName) -> ChangeSignal {
        ChangeSignal { topics: self.index.changes(namespace), lister: self.lister_changes.subscribe() }
    }

    /// Joins an equal watch, or starts one. `is_new` is false if the watcher already holds a list.
    fn join_watch(
        self: &Arc<Self>,
        choice: Arc<Choice>,
        request: WatchRequest,
        is_new: bool,
    ) -> watch::Receiver<WatchState> {
        let request = WatchRequest { request: choice.relevant(request.request), ..request };
        let key = (Arc::new(request), choice.number);
        let mut watches = self.watches.lock();
        if let Some(sender) = watches.get(&key).and_then(Weak::upgrade) {
            return sender.subscribe();
        }
        let (sender, receiver) = watch::channel(None);
        let sender = Arc::new(sender);
        watches.insert(key.clone(), Arc::downgrade(&sender));
        drop(watches);
        tokio::spawn(Arc::clone(self).run_watch(key, choice, is_new, sender));
        receiver
    }

    /// Ends a watch unless a new watcher has joined. Returns whether it ended.
    fn end_if_unused(&self, key: &WatchKey, sender: &watch::Sender<WatchState>) -> bool {
        let mut watches = self.watches.lock();
        let ends = sender.receiver_count() == 0;
        if ends {
            watches.remove(key);
        }
        ends
    }

    /// Validates and compiles the pattern of a watch.
    ///
    /// Source: Pulsar `TopicListService.handleWatchTopicList`, which counts only the length after `://`. Here
    /// the text before the domain counts too, since it is part of the pattern.
    pub(super) fn watched_pattern(&self, text: &str) -> Result<Pattern, ListError> {
        let unwatchable = |reason: String| ListError::UnwatchablePattern { pattern: truncate(text), reason };
        if !self.config.evaluate_patterns {
            return Err(unwatchable(
                "evaluating subscription patterns is disabled (listing.evaluate-patterns)".into(),
            ));
        }
        let limit = self.config.pattern_max_length;
        if pattern::length(text) > limit {
            return Err(unwatchable(format!(
                "it is longer than the maximum: {limit} (listing.pattern-max-length)"
            )));
        }
        match Pattern::for_watch(text) {
            Ok(pattern) => Ok(pattern),
            Err(error @ (PatternError::Inexact(_) | PatternError::LookAround)) => {
                Err(unwatchable(error.to_string()))
            }
            Err(PatternError::Invalid(reason)) => {
                Err(ListError::BadPattern { pattern: truncate(text), reason })
            }
        }
    }

    /// Keeps a watched list up to date for as long as it has watchers.
    async fn run_watch(
        self: Arc<Self>,
        key: WatchKey,
        choice: Arc<Choice>,
        is_new: bool,
        sender: Arc<watch::Sender<WatchState>>,
    ) {
        let request = &key.0;
        let mut changes = self.changes(&request.request.namespace);
        let mut retry = INITIAL_BACKOFF;
        loop {
            // Mark changes as seen first, so that a change during the listing triggers another one.
            changes.topics.mark_unchanged();
            changes.lister.mark_unchanged();
            let start = tokio::time::Instant::now();
            let mut renewal = self.config.watch_renewal;
            let memory = if is_new && sender.borrow().is_none() {
                &self.first_watch_memory
            } else {
                &self.watch_memory
            };
            let listing = self.list_for_watch(&choice, &self.index, request, memory);
            let listed = contain_async("the listing for a watch", listing).await;
            let pause = match listed.unwrap_or(Err(ListError::Aborted)) {
                Ok(list) => {
                    retry = INITIAL_BACKOFF;
                    sender.send_if_modified(|state| {
                        let is_new = !matches!(state, Some(Ok(last)) if last.hash == list.hash);
                        if is_new {
                            *state = Some(Ok(Arc::new(list)));
                        }
                        is_new
                    });
                    renewal = renewal.max(start.elapsed().saturating_mul(RENEWAL_FACTOR));
                    MIN_INTERVAL.max(start.elapsed().saturating_mul(INTERVAL_FACTOR))
                }
                Err(error)
                    if sender.borrow().is_none() || matches!(error, ListError::UnwatchablePattern { .. }) =>
                {
                    self.watches.lock().remove(&key);
                    sender.send_replace(Some(Err(error)));
                    return;
                }
                Err(error) => {
                    tracing::warn!(namespace = %request.request.namespace, pattern = request.pattern, %error,
                        "failed to refresh a watched topic list; watchers keep the previous list");
                    changes.topics.mark_changed();
                    let pause = retry;
                    retry = (retry * 2).min(MAX_BACKOFF);
                    pause
                }
            };
            let wait = async {
                tokio::time::sleep(pause).await;
                tokio::select! {
                    keep_running = changes.changed() => keep_running,
                    () = tokio::time::sleep(renewal) => true,
                }
            };
            tokio::select! {
                () = sender.closed() => if self.end_if_unused(&key, &sender) { return },
                keep_running = wait => if !keep_running { return },
            }
        }
    }

    async fn list_for_watch(
        self: &Arc<Self>,
        choice: &Arc<Choice>,
        index: &Arc<Index>,
        request: &WatchRequest,
        memory: &MemoryLimiter,
    ) -> Result<ListResponse, ListError> {
        let pattern = self.watched_pattern(&request.pattern)?;
        // A watch must show the same topics as a listing with its pattern.
        let named = quoted_name(&request.pattern).filter(|_| request.request.properties.is_empty());
        let (result, pattern) = match named {
            Some(name) => (self.find_by_name(index, request.request.clone(), name).await?, None),
            None => (
                self.lister_result(choice, index, request.request.clone(), Some(&pattern)).await?,
                Some(pattern),
            ),
        };
        let selection = self.select(&result, pattern.as_ref()).await?.map_err(|error| {
            ListError::UnwatchablePattern { pattern: truncate(&request.pattern), reason: error.to_string() }
        })?;
        drop(result);
        self.write_response(selection, None, memory).await
    }
}
