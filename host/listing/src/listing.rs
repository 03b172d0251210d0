//! One listing, from the request to the hash.

mod clients;
mod error;
mod listed;
mod lister;
mod room;
mod selection;
mod watching;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, watch};
use weir_extension::{Extensions, ListRequest, Mode, NamespaceName, TopicName};

use crate::config::Config;
use crate::index::Index;
use crate::names::{Names, Pool};
use crate::pattern::{Pattern, PatternError};
use crate::topics::TooSlow;
use clients::Clients;
use listed::Listed;
use lister::{InForce, Lister, Question};
use room::Room;
use selection::Selection;
use watching::Watches;

pub use clients::{Client, Rule};
pub use error::ListError;
pub use watching::{ChangeSignal, ListChange, ListUpdate, Watch, WatchRequest};

/// Up to this many names are gone through on the caller's thread, in some 50 µs; more are handed to a blocking
/// one. A name that a pattern's engine has to look at counts as several.
const MAX_INLINE_NAMES: usize = 5000;

/// What a client asks.
#[derive(Clone, Debug)]
pub struct Query {
    /// What the lister is asked; of equal ones in flight it is asked once. The built-in one is asked only when there is
    /// much to go through.
    pub request: ListRequest,
    /// A regular expression that the names must match, in Java's dialect, as the client sent it.
    pub pattern: Option<String>,
    /// The hash of the list that the client already has.
    pub hash: Option<String>,
}

/// What a client is told. Field for field `CommandGetTopicsOfNamespaceResponse`.
///
/// | situation | `topics` | `filtered` | `changed` |
/// | --- | --- | --- | --- |
/// | no pattern | all | no | yes |
/// | a pattern that can be applied exactly | matches | yes | yes |
/// | one topic, named by a client ([`Listing::list_for`]) | its partitions, or itself | yes | yes |
/// | too long a pattern, patterns switched off, no exact meaning here, or it takes too long | all | no | yes |
/// | the client's hash is the computed one | none | as above | no |
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Full names, partitions one by one, sorted by UTF-16 units, each once. Empty when not `changed`.
    pub topics: Names,
    /// The pattern has been applied, exactly.
    pub filtered: bool,
    /// The hash of the list, before `changed` was decided.
    pub hash: String,
    /// The client's hash is not this one.
    pub changed: bool,
}

/// A listing whose lister has answered. It takes none of `listing.memory` until [`answer`](Self::answer) is called.
pub struct PreparedListing {
    inner: Arc<Inner>,
    listed: Arc<Listed>,
    pattern: Option<Pattern>,
    hash: Option<String>,
}

impl PreparedListing {
    /// Applies the pattern, waits for memory, and copies the names.
    ///
    /// # Errors
    /// When the list is too large, or no memory becomes free in time.
    pub async fn answer(self) -> Result<Answer, ListError> {
        self.inner.answer(self.listed, self.pattern, self.hash, &self.inner.room).await
    }
}

/// Answers listings with the lister that the configuration names. Cheap to clone.
///
/// Memory grows with the listings in flight: each holds a set of topics (some bytes for each) and its lister's
/// own names until the last one who asked for it has made his own answer of it, of which all together take no
/// more than `memory`.
#[derive(Clone)]
pub struct Listing {
    inner: Arc<Inner>,
}

struct Inner {
    index: Arc<Index>,
    lister: Arc<Lister>,
    room: Room,
    clients: Clients,
    watches: Watches,
    /// For the lists that are watched, which are held as long as somebody watches them.
    watch_room: Room,
    /// The same, for the first list of a watch.
    first_watch_room: Room,
    /// Grows when the lister in force, or its configuration, may be another one.
    lister_changes: Arc<watch::Sender<u64>>,
    buffers: Arc<Pool>,
    config: Config,
    in_flight: Mutex<HashMap<Arc<Flight>, watch::Receiver<Option<Asked>>>>,
}

/// What makes two askings one: nothing that could tell their answers apart differs.
#[derive(PartialEq, Eq, Hash)]
struct Flight {
    request: ListRequest,
    /// The lister's version and configuration.
    lister: u64,
    /// The namespace's: who has just created a topic must not be told of the time before.
    version: u64,
}

type Asked = Result<Arc<Listed>, ListError>;

impl Listing {
    /// `config.class` answers, with `config.config` or the configuration registered for the class.
    pub fn new(extensions: Arc<Extensions>, index: Arc<Index>, config: Config) -> Self {
        let lister_changes = Arc::new(watch::Sender::new(0));
        let changed = Arc::clone(&lister_changes);
        extensions.on_change(move || changed.send_modify(|n| *n += 1));
        let (watch_room, first_watch_room) = Room::halved("listing.watch-memory", config.watch_memory);
        let inner = Inner {
            index,
            lister: Arc::new(Lister::new(extensions, &config)),
            room: Room::new("listing.memory", config.memory, config.memory_queue, config.memory_timeout),
            clients: Clients::default(),
            watches: Watches::default(),
            watch_room,
            first_watch_room,
            lister_changes,
            buffers: Arc::default(),
            config,
            in_flight: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The topics there are.
    pub fn index(&self) -> &Arc<Index> {
        &self.inner.index
    }

    /// Whether the lister can be called now. An atomic load as long as no registration has changed.
    ///
    /// # Errors
    /// When it cannot, with the reason.
    pub async fn ready(&self) -> Result<(), ListError> {
        let in_force = self.inner.lister.current().await?;
        self.inner.lister.check(&in_force.lister)
    }

    /// Answers one request. The asking of the lister is a task of its own, so that a caller that goes
    /// away strands nobody who joined it.
    ///
    /// # Errors
    /// See [`ListError`]. Failures are not kept: the next call asks anew.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn list(&self, query: Query) -> Result<Answer, ListError> {
        self.inner.check(&query.request)?;
        self.prepare(query, None).await?.answer().await
    }

    /// `named` is the topic that the query asks for by name; the lister is not called for it.
    async fn prepare(&self, query: Query, named: Option<String>) -> Result<PreparedListing, ListError> {
        let Query { request, pattern, hash } = query;
        let (listed, pattern) = match named {
            Some(name) => (self.inner.named(request, name).await?, None),
            None => {
                let pattern = pattern.map_or(Ok(None), |text| self.inner.pattern(&text))?;
                (self.inner.listed(request, pattern.as_ref()).await?, pattern)
            }
        };
        Ok(PreparedListing { inner: Arc::clone(&self.inner), listed, pattern, hash })
    }

    /// All topics of a namespace, those of the broker's own among them, whatever the lister in force would show, or if
    /// there is none: for who looks after them.
    ///
    /// # Errors
    /// When there are too many, or it takes too long until there is room for their names.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn all(&self, namespace: NamespaceName, mode: Mode) -> Result<Answer, ListError> {
        let index = Arc::clone(self.index());
        let find = move || Arc::new(Listed::all(Arc::new(index.view(&namespace, mode))));
        let listed = self.inner.lister.off_thread(find).await.ok_or(ListError::Stopped)?;
        self.inner.answer(listed, None, None, &self.inner.room).await
    }

    /// Watches a list: gives what it is now, and tells of what changes. Equal watches share their askings, and
    /// may see changes that lie close together as one.
    ///
    /// # Errors
    /// As [`list`](Self::list); and when the pattern cannot be applied here, exactly.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn watch(&self, request: WatchRequest) -> Result<Watch, ListError> {
        self.inner.watch(request).await
    }

    /// As [`list`](Self::list), for a client: one that sends no properties is given those of a rule, and what
    /// it sends is remembered for its watches. That is done when this returns, so before the client's next request,
    /// or its end.
    ///
    /// Who names one topic, quoted and without properties, gets its partitions, whoever the lister would show it to:
    /// that is how Java clients find those of a topic that a listing has given them.
    ///
    /// # Errors
    /// As `list`.
    ///
    /// # Panics
    /// Outside of a tokio runtime, when it is awaited.
    pub fn list_for(
        &self,
        client: &Client,
        query: Query,
    ) -> impl Future<Output = Result<Answer, ListError>> + Send + use<> {
        let prepared = self.prepare_for(client, query);
        async move { prepared.await?.answer().await }
    }

    /// The first half of [`list_for`](Self::list_for), for callers that decide when the answer may take memory.
    ///
    /// # Errors
    /// As `list_for`.
    ///
    /// # Panics
    /// Outside of a tokio runtime, when it is awaited.
    pub fn prepare_for(
        &self,
        client: &Client,
        query: Query,
    ) -> impl Future<Output = Result<PreparedListing, ListError>> + Send + use<> {
        let config = &self.inner.config;
        let named = clients::named_topic(&query);
        // What is refused is not remembered.
        let query = self.inner.check(&query.request).map(|()| match &named {
            Some(name) => {
                self.inner.clients.asks_by_name(client, name);
                query
            }
            None => self.inner.clients.asks(&config.rules, client, query, config.pattern_max_length),
        });
        let this = self.clone();
        async move { this.prepare(query?, named).await }
    }

    /// Notes that a client asks where a topic is; what it has sent may be a pattern that it is going to watch.
    pub fn looked_up(&self, client: &Client, topic: &TopicName, as_sent: &str) {
        self.inner.clients.looks_up(client, topic, as_sent);
    }

    /// As [`watch`](Self::watch), for a client: with the properties that it has sent with its listing of the
    /// same namespace and pattern, or those of a rule.
    ///
    /// # Errors
    /// As `watch`; and when it cannot be told which properties those are.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn watch_for(
        &self,
        client: &Client,
        namespace: NamespaceName,
        pattern: String,
    ) -> Result<Watch, ListError> {
        // Listing it would not help.
        self.inner.watched_pattern(&pattern)?;
        let rules = &self.inner.config.rules;
        let request = self.inner.clients.watches(rules, client, namespace, pattern)?;
        self.watch(request).await
    }

    /// Returns a signal for changes that may alter any list of a namespace.
    pub fn changes(&self, namespace: &NamespaceName) -> ChangeSignal {
        ChangeSignal::new(self.inner.index.changes(namespace), self.inner.lister_changes.subscribe())
    }

    /// Whether an answer is waiting for `listing.memory`.
    pub fn is_short_of_memory(&self) -> bool {
        self.inner.room.has_waiters()
    }

    /// Room for so many bytes in the memory that all answers share, for a copy of a list that is watched; dropped, it
    /// is given back.
    ///
    /// # Errors
    /// When there is never so much, too many wait already, or it takes too long.
    pub async fn room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ListError> {
        self.inner.room.take(bytes).await
    }

    /// Notes what a client says of a subscription, for the rules that ask for it.
    pub fn subscribed(&self, client: &Client, properties: BTreeMap<String, String>) {
        self.inner.clients.subscribes(&self.inner.config.rules, client, properties);
    }

    /// Forgets what a connection has sent: it has ended.
    pub fn forget(&self, connection: u64) {
        self.inner.clients.forget(connection);
    }

    /// Whether clients are to be told that they may watch.
    pub fn offers_watches(&self) -> bool {
        self.inner.config.watchers
    }

    /// How many different lists are watched.
    pub fn n_watched(&self) -> usize {
        self.inner.watches.len()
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
                Err(ListError::PropertyTooLong { key: cut(key), length: length((key, value)), limit })
            }
            None => Ok(()),
        }
    }

    /// Asks, or joins who is asking the same. There may be more topics than a pattern matches.
    async fn listed(
        self: &Arc<Self>,
        request: ListRequest,
        pattern: Option<&Pattern>,
    ) -> Result<Arc<Listed>, ListError> {
        let lister = self.lister.current().await?;
        let question = Arc::new(Question {
            request,
            index: Arc::clone(&self.index),
            pattern_timeout: self.config.pattern_timeout,
        });
        if let Some(listed) = self.lister.spare(&lister, &question, pattern) {
            return Ok(Arc::new(listed));
        }
        let mut asked = self.join(question, lister)?;
        match asked.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(asked)) => asked.clone(),
            // The sender was dropped without an answer.
            Ok(None) | Err(_) => Err(ListError::Stopped),
        }
    }

    /// Finds one topic by its name, with or without its domain.
    async fn named(&self, request: ListRequest, name: String) -> Result<Arc<Listed>, ListError> {
        let index = Arc::clone(&self.index);
        let find = move || Arc::new(Listed::one(index.view(&request.namespace, request.mode), &name));
        self.lister.off_thread(find).await.ok_or(ListError::Stopped)
    }

    /// Makes one client's answer of an asking's: on this thread if it is a short one.
    async fn answer(
        &self,
        listed: Arc<Listed>,
        pattern: Option<Pattern>,
        known_hash: Option<String>,
        room: &Room,
    ) -> Result<Answer, ListError> {
        let mut selection = match self.select(&listed, pattern.as_ref()).await? {
            Ok(selection) => selection,
            Err(too_slow) => {
                tracing::debug!(%too_slow, "pattern left to the client");
                self.select(&listed, None).await?.map_err(|_nothing_was_matched| ListError::Stopped)?
            }
        };
        drop(listed);
        selection.check(self.config.max_topics)?;
        let bytes = selection.bytes().saturating_mul(room.copies);
        if !room.is_free(bytes) {
            selection.waits();
        }
        let room = room.take(bytes).await?;
        let (lots, filtered) = (selection.lots(), selection.is_filtered());
        let written = if selection.count() <= MAX_INLINE_NAMES {
            lots.into_iter().map(|lot| selection.write(lot, &self.buffers)).collect()
        } else {
            let selection = Arc::new(selection);
            let write = |lot| {
                let (selection, buffers) = (Arc::clone(&selection), Arc::clone(&self.buffers));
                move || selection.write(lot, &buffers)
            };
            let lots = lots.into_iter().map(write).collect();
            // It is as long as its names: whoever is done last lets go of it.
            drop(selection);
            self.lister.off_threads(lots).await.ok_or(ListError::Stopped)?
        };
        Ok(Answer::new(written, filtered, known_hash.as_deref(), &self.buffers, room))
    }

    async fn select(
        &self,
        listed: &Arc<Listed>,
        pattern: Option<&Pattern>,
    ) -> Result<Result<Selection, TooSlow>, ListError> {
        let (candidates, work) = listed.candidates(pattern);
        if work <= MAX_INLINE_NAMES as u64 {
            let piece = listed.select(candidates, pattern);
            return Ok(piece.map(|piece| listed.selection(vec![piece], pattern)));
        }
        // A pattern that takes long has one place and one time limit, however many places there are.
        let n = match pattern.is_none_or(Pattern::is_a_range) {
            true => self.lister.places().min(usize::try_from(work).unwrap_or(usize::MAX) / MAX_INLINE_NAMES),
            false => 1,
        };
        let select = |candidates| {
            let (listed, pattern) = (Arc::clone(listed), pattern.cloned());
            move || listed.select(candidates, pattern.as_ref())
        };
        let pieces = candidates.pieces(n).into_iter().map(select).collect();
        let pieces = self.lister.off_threads(pieces).await.ok_or(ListError::Stopped)?;
        let pieces: Result<Vec<_>, _> = pieces.into_iter().collect();
        Ok(pieces.map(|pieces| listed.selection(pieces, pattern)))
    }

    /// The pattern to apply; none if the client is to do it.
    fn pattern(&self, text: &str) -> Result<Option<Pattern>, ListError> {
        if !self.config.evaluate_patterns || text.encode_utf16().nth(self.config.pattern_max_length).is_some()
        {
            return Ok(None);
        }
        match Pattern::new(text) {
            Ok(pattern) => Ok(Some(pattern)),
            Err(PatternError::Inexact(reason)) => {
                tracing::debug!(pattern = text, reason, "pattern left to the client");
                Ok(None)
            }
            Err(PatternError::Invalid(reason)) => Err(ListError::BadPattern { pattern: cut(text), reason }),
        }
    }

    /// Joins the asking that is under way, or begins one.
    fn join(
        self: &Arc<Self>,
        question: Arc<Question>,
        lister: InForce,
    ) -> Result<watch::Receiver<Option<Asked>>, ListError> {
        let version = self.index.version(&question.request.namespace);
        let flight = Flight { request: question.request.clone(), lister: lister.lister.id(), version };
        let mut in_flight = self.in_flight.lock();
        if let Some(asked) = in_flight.get(&flight) {
            return Ok(asked.clone());
        }
        let limit = self.config.max_in_flight.get();
        if in_flight.len() >= limit {
            return Err(ListError::TooManyListings { limit });
        }
        let flight = Arc::new(flight);
        let (tell, asked) = watch::channel(None);
        in_flight.insert(Arc::clone(&flight), asked.clone());
        drop(in_flight);
        let landing = Landing { inner: Arc::clone(self), flight: Arc::clone(&flight) };
        tokio::spawn(async move {
            let asked = landing.inner.lister.ask(&lister, &question).await;
            // Out of the table first: who comes from now on asks anew.
            drop(landing);
            tell.send_replace(Some(asked));
        });
        Ok(asked)
    }
}

/// Takes an asking out of the table, however it ends.
struct Landing {
    inner: Arc<Inner>,
    flight: Arc<Flight>,
}

impl Drop for Landing {
    fn drop(&mut self) {
        self.inner.in_flight.lock().remove(&self.flight);
    }
}

fn cut(text: &str) -> String {
    text.chars().take(200).collect()
}

#[cfg(test)]
mod tests;
