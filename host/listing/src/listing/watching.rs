//! Lists that are watched: whoever asked for one is told what comes and goes (Pulsar's PIP-145).
//!
//! Equal watches are one asking. It is asked again when a topic of the namespace has changed, or the lister or
//! its configuration, and now and then without that: a lister may ask a database, which tells nobody of its changes.
//! What differs from the list before is told. A listing that fails is asked again later and tells nobody anything:
//! clients would unsubscribe.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use weir_extension::ListRequest;

use super::clients::quoted_name;
use super::{Answer, Inner, ListError, Room};
use crate::names::Names;
use crate::pattern::{self, Pattern, PatternError};

/// Between two askings of one watch lies so much time at least, and so many times what the last one took:
/// topics that come by the thousand are told of together.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_FACTOR: u32 = 4;

/// Of the same, so many times what the last one took lie at least before one without a change.
const RENEWAL_FACTOR: u32 = 100;

/// The first pause after a listing that failed, and the longest one.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(30);

/// What a client wants to be told of.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WatchRequest {
    /// Namespace, mode and properties, as for a listing.
    pub request: ListRequest,
    /// A regular expression that the names must match, in Java's dialect, as the client sent it.
    pub pattern: String,
}

/// What has changed in a list. Both are in order; never are both empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListUpdate {
    /// Topics that are there now.
    pub new: Vec<String>,
    /// Topics that are not there any more.
    pub deleted: Vec<String>,
    /// The hash of the list as it is now.
    pub hash: String,
}

/// A list that is watched. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watch {
    told: watch::Receiver<Told>,
    last: Arc<List>,
}

#[derive(Debug)]
struct List {
    topics: Names,
    hash: String,
}

/// Two successive versions of a watched list. It copies no names until [`update`](Self::update) is called.
#[derive(Debug)]
pub struct ListChange {
    before: Arc<List>,
    now: Arc<List>,
}

impl ListChange {
    /// An upper bound of the bytes of the names in the update.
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
    pub(super) fn new(mut topics: watch::Receiver<u64>, lister: watch::Receiver<u64>) -> Self {
        topics.mark_unchanged();
        Self { topics, lister }
    }

    /// Waits for a change since the previous call. Returns `false` when weir is stopping.
    pub async fn changed(&mut self) -> bool {
        tokio::select! {
            changed = self.topics.changed() => changed.is_ok(),
            changed = self.lister.changed() => changed.is_ok(),
        }
    }
}

/// What all who watch the same are told; nothing before the first answer.
type Told = Option<Result<Arc<List>, ListError>>;

/// The watches there are.
#[derive(Default)]
pub(super) struct Watches {
    table: Mutex<HashMap<Arc<WatchRequest>, Weak<watch::Sender<Told>>>>,
}

impl Watch {
    /// The list as it was told last.
    pub fn topics(&self) -> &Names {
        &self.last.topics
    }

    /// Its hash.
    pub fn hash(&self) -> &str {
        &self.last.hash
    }

    /// Waits for a change. `None` when weir is ending.
    pub async fn next(&mut self) -> Option<ListUpdate> {
        self.changed().await.map(|change| change.update())
    }

    /// As [`next`](Self::next), but the caller decides when the names are copied.
    pub async fn changed(&mut self) -> Option<ListChange> {
        loop {
            self.told.changed().await.ok()?;
            let Some(Ok(now)) = self.told.borrow_and_update().clone() else { continue };
            let before = std::mem::replace(&mut self.last, Arc::clone(&now));
            if before.hash != now.hash {
                return Some(ListChange { before, now });
            }
        }
    }
}

/// What only the second of two lists has, and what only the first has.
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

impl Inner {
    /// Begins a watch, or joins an equal one.
    ///
    /// # Errors
    /// As a listing; and when the pattern cannot be applied here, exactly: an update cannot say that it is
    /// unfiltered.
    pub(super) async fn watch(self: &Arc<Self>, request: WatchRequest) -> Result<Watch, ListError> {
        self.check(&request.request)?;
        self.watched_pattern(&request.pattern)?;
        let mut told = self.watches.join(self, request);
        let first = match told.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(first)) => first.clone(),
            Ok(None) | Err(_) => Err(ListError::Stopped),
        };
        first.map(|last| Watch { told, last })
    }

    /// Source: Pulsar `TopicListService.handleWatchTopicList`, which counts what stands behind `://` alone; what stands before
    /// the domain belongs to a pattern, too.
    pub(super) fn watched_pattern(&self, text: &str) -> Result<Pattern, ListError> {
        let refused = |reason: String| ListError::PatternRefused { pattern: super::cut(text), reason };
        if !self.config.evaluate_patterns {
            return Err(refused(
                "evaluating subscription patterns is disabled (listing.evaluate-patterns)".into(),
            ));
        }
        let limit = self.config.pattern_max_length;
        if pattern::length(text) > limit {
            return Err(refused(format!(
                "it is longer than the maximum: {limit} (listing.pattern-max-length)"
            )));
        }
        match Pattern::new(text) {
            Ok(pattern) => Ok(pattern),
            Err(error @ PatternError::Inexact(_)) => Err(refused(error.to_string())),
            Err(PatternError::Invalid(reason)) => {
                Err(ListError::BadPattern { pattern: super::cut(text), reason })
            }
        }
    }

    /// Asks for as long as somebody wants to know.
    async fn follow(self: Arc<Self>, request: Arc<WatchRequest>, tell: Arc<watch::Sender<Told>>) {
        let mut topics = self.index.changes(&request.request.namespace);
        let mut lister = self.lister_changes.subscribe();
        let mut retry = FIRST_RETRY;
        loop {
            // Seen first: a change that comes while the list is made is asked for again.
            topics.mark_unchanged();
            lister.mark_unchanged();
            let began = tokio::time::Instant::now();
            let mut renewal = self.config.watch_renewal;
            let room = if tell.borrow().is_none() { &self.first_watch_room } else { &self.watch_room };
            let pause = match self.watched(&request, room).await {
                Ok(answer) => {
                    retry = FIRST_RETRY;
                    let list = Arc::new(List { topics: answer.topics, hash: answer.hash });
                    tell.send_if_modified(|told| {
                        let is_new = !matches!(told, Some(Ok(last)) if last.hash == list.hash);
                        if is_new {
                            *told = Some(Ok(list));
                        }
                        is_new
                    });
                    renewal = renewal.max(began.elapsed().saturating_mul(RENEWAL_FACTOR));
                    PAUSE.max(began.elapsed().saturating_mul(PAUSE_FACTOR))
                }
                Err(error) if tell.borrow().is_none() => {
                    self.watches.forget(&request);
                    tell.send_replace(Some(Err(error)));
                    return;
                }
                Err(error) => {
                    tracing::warn!(namespace = %request.request.namespace, pattern = request.pattern, %error,
                        "a watched list could not be made; who watches it keeps what was told");
                    topics.mark_changed();
                    let pause = retry;
                    retry = (retry * 2).min(LONGEST_RETRY);
                    pause
                }
            };
            let wait = async {
                tokio::time::sleep(pause).await;
                tokio::select! {
                    changed = topics.changed() => changed.is_ok(),
                    changed = lister.changed() => changed.is_ok(),
                    () = tokio::time::sleep(renewal) => true,
                }
            };
            tokio::select! {
                () = tell.closed() => if self.watches.end(&request, &tell) { return },
                goes_on = wait => if !goes_on { return },
            }
        }
    }

    async fn watched(self: &Arc<Self>, request: &WatchRequest, room: &Room) -> Result<Answer, ListError> {
        let pattern = self.watched_pattern(&request.pattern)?;
        // A watch must show the same topics as a listing with its pattern.
        let named = quoted_name(&request.pattern).filter(|_| request.request.properties.is_empty());
        let (listed, pattern) = match named {
            Some(name) => (self.named(request.request.clone(), name).await?, None),
            None => (self.listed(request.request.clone(), Some(&pattern)).await?, Some(pattern)),
        };
        let answer = self.answer(listed, pattern, None, room).await?;
        match answer.filtered {
            true => Ok(answer),
            false => Err(ListError::PatternRefused {
                pattern: super::cut(&request.pattern),
                reason: "it takes too long to be matched (listing.pattern-timeout)".to_owned(),
            }),
        }
    }
}

impl Watches {
    fn join(&self, inner: &Arc<Inner>, request: WatchRequest) -> watch::Receiver<Told> {
        let mut table = self.table.lock();
        if let Some(tell) = table.get(&request).and_then(Weak::upgrade) {
            return tell.subscribe();
        }
        let (tell, told) = watch::channel(None);
        let (request, tell) = (Arc::new(request), Arc::new(tell));
        table.insert(Arc::clone(&request), Arc::downgrade(&tell));
        drop(table);
        tokio::spawn(Arc::clone(inner).follow(request, tell));
        told
    }

    fn forget(&self, request: &WatchRequest) {
        self.table.lock().remove(request);
    }

    /// Ends a watch unless somebody has joined it; gives back whether it did.
    fn end(&self, request: &WatchRequest, tell: &watch::Sender<Told>) -> bool {
        let mut table = self.table.lock();
        let ends = tell.receiver_count() == 0;
        if ends {
            table.remove(request);
        }
        ends
    }

    /// How many different lists are watched.
    pub(super) fn len(&self) -> usize {
        self.table.lock().len()
    }
}
