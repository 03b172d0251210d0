//! In-memory index of topics and their properties.

mod arena;
mod bits;
mod postings;
mod segment;
mod snapshot;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use weir_extension::{Mode, NamespaceName, TopicName, Topics};

use crate::config::MAX_PAGE;
use crate::properties::Properties;
use crate::topics::View;
use segment::{Growing, Topic};

pub(crate) use segment::is_astral;
pub(crate) use snapshot::{Part, Snapshot};

/// Index of all topics, by namespace. It stores base topics, each with its partition count.
///
/// A namespace consists of one large sorted segment and a few small segments of recent changes. A change
/// costs O(log n) in the number of changes since the last read. The first reader after some changes builds a
/// segment from them, at a few microseconds each, and all other readers share it without blocking. A
/// background thread merges the changes into the large segment once they reach about ten thousand topics or
/// 1/64 of the total. Merging costs about 0.3 µs per topic and blocks neither writers nor readers.
///
/// Memory grows with topics and properties: about 20 bytes per topic plus its name, with four low-cardinality
/// properties (see the segment). It nearly doubles while a namespace is merged. A namespace is merged in one
/// pass, so a billion topics would need incremental merging.
///
/// A namespace keeps an empty entry after its last topic is removed.
#[derive(Default)]
pub struct Index {
    /// Lock order: this lock, then one namespace's `changes`.
    namespaces: RwLock<HashMap<NamespaceName, Arc<Namespace>>>,
}

/// Number of pending changes at which the writer builds the segment instead of waiting for a reader.
const MAX_CHANGES: usize = 4096;

#[derive(Default)]
struct Namespace {
    /// Incremented by every change, under the `changes` lock.
    version: AtomicU64,
    /// Publishes the version to watchers.
    changed: watch::Sender<u64>,
    /// Changes that are not yet in the snapshot. `None` is a removed topic.
    changes: Mutex<BTreeMap<TopicName, Option<Topic>>>,
    /// Written under the `changes` lock.
    snapshot: ArcSwap<Snapshot>,
}

impl Index {
    /// Adds a base topic, or replaces its partition count and properties. `partitions` is `None` for a
    /// non-partitioned topic. Any snapshot taken after this returns includes the change.
    pub fn put(&self, topic: &TopicName, partitions: Option<u32>, properties: impl Into<Properties>) {
        let namespace = self.namespace_or_new(&topic.namespace());
        let new = Topic { partitions, properties: properties.into() };
        let mut changes = namespace.changes.lock();
        let known = match changes.get(topic) {
            Some(known) => known.as_ref() == Some(&new),
            None => namespace.snapshot.load().is(topic.as_str(), &new),
        };
        if !known {
            changes.insert(topic.clone(), Some(new));
            namespace.changed(&mut changes);
        }
    }

    /// Removes a base topic and returns whether it existed.
    pub fn remove(&self, topic: &TopicName) -> bool {
        let Some(namespace) = self.namespace(&topic.namespace()) else { return false };
        let mut changes = namespace.changes.lock();
        let was_there = match changes.get(topic) {
            Some(known) => known.is_some(),
            None => namespace.snapshot.load().id(topic.as_str()).is_some(),
        };
        if was_there {
            changes.insert(topic.clone(), None);
            namespace.changed(&mut changes);
        }
        was_there
    }

    /// Bulk-loads an empty index at startup. For topics sorted by name this takes a tenth of the time of
    /// individual [`put`](Self::put) calls. Topics that are out of order fall back to `put`.
    pub fn load<P: Into<Properties>>(&self, topics: impl IntoIterator<Item = (TopicName, Option<u32>, P)>) {
        let mut all: HashMap<NamespaceName, Growing> = HashMap::new();
        // Consecutive topics are usually in the same namespace.
        let mut now: Option<(NamespaceName, Growing)> = None;
        let mut late = Vec::new();
        for (name, partitions, properties) in topics {
            let (_, growing) = match &mut now {
                Some(known) if name.is_in(&known.0) => known,
                _ => {
                    all.extend(now.take());
                    let namespace = name.namespace();
                    let growing = all.remove(&namespace).unwrap_or_default();
                    now.insert((namespace, growing))
                }
            };
            let topic = Topic { partitions, properties: properties.into() };
            if growing.last().is_none_or(|last| last < name.as_str()) {
                growing.push(&name, &topic);
            } else {
                late.push((name, topic));
            }
        }
        for (namespace, growing) in all.into_iter().chain(now) {
            let segment = growing.finish();
            let namespace = self.namespace_or_new(&namespace);
            let mut changes = namespace.changes.lock();
            let version = namespace.version.fetch_add(1, Ordering::Release) + 1;
            let behind = namespace.snapshot.load().loaded(segment, version);
            namespace.snapshot.store(Arc::new(behind));
            namespace.take_in(&mut changes);
            namespace.changed.send_replace(version);
        }
        for (name, Topic { partitions, properties }) in late {
            self.put(&name, partitions, properties);
        }
    }

    /// Returns a snapshot of a namespace's topics in one mode.
    ///
    /// Builds the snapshot if there are pending changes, at a few microseconds each, so do not call this on
    /// an async thread.
    pub fn snapshot(&self, namespace: &NamespaceName, mode: Mode) -> Arc<dyn Topics> {
        Arc::new(self.view(namespace, mode))
    }

    /// Returns every base topic, one namespace at a time. Each namespace's snapshot is taken when the
    /// iterator reaches it.
    pub fn topics(&self) -> impl Iterator<Item = TopicName> + use<> {
        let namespaces: Vec<Arc<Namespace>> = self.namespaces.read().values().cloned().collect();
        namespaces.into_iter().flat_map(|namespace| {
            let view = View::new(namespace.snapshot(), Mode::All);
            let all = view.all();
            let pages = (0..).step_by(MAX_PAGE).map(move |start| view.names(&all, start, MAX_PAGE));
            let names = pages.take_while(|page| !page.is_empty()).flatten();
            names.map(|name| TopicName::new(&name).expect("indexed names are valid"))
        })
    }

    /// Returns the approximate memory use of a namespace in bytes, and its number of topics.
    pub fn memory(&self, namespace: &NamespaceName) -> (usize, u64) {
        let snapshot = self.namespace(namespace).map(|namespace| namespace.snapshot()).unwrap_or_default();
        (snapshot.memory(), snapshot.len())
    }

    pub(crate) fn view(&self, namespace: &NamespaceName, mode: Mode) -> View {
        let snapshot = self.namespace(namespace).map(|namespace| namespace.snapshot());
        View::new(snapshot.unwrap_or_default(), mode)
    }

    /// Like [`view`](Self::view), but returns `None` if the snapshot would have to be built first.
    pub(crate) fn ready_view(&self, namespace: &NamespaceName, mode: Mode) -> Option<View> {
        let Some(namespace) = self.namespace(namespace) else { return Some(View::new(Arc::default(), mode)) };
        let known = namespace.snapshot.load_full();
        (known.version == namespace.version.load(Ordering::Acquire)).then(|| View::new(known, mode))
    }

    /// Returns a counter that increases with every change to a namespace, or 0 for an unknown namespace.
    pub(crate) fn version(&self, namespace: &NamespaceName) -> u64 {
        self.namespace(namespace).map_or(0, |namespace| namespace.version.load(Ordering::Acquire))
    }

    /// Subscribes to the changes of a namespace, which need not exist yet.
    pub fn changes(&self, namespace: &NamespaceName) -> watch::Receiver<u64> {
        self.namespace_or_new(namespace).changed.subscribe()
    }

    fn namespace(&self, name: &NamespaceName) -> Option<Arc<Namespace>> {
        self.namespaces.read().get(name).cloned()
    }

    fn namespace_or_new(&self, name: &NamespaceName) -> Arc<Namespace> {
        self.namespace(name)
            .unwrap_or_else(|| self.namespaces.write().entry(name.clone()).or_default().clone())
    }
}

impl Namespace {
    /// Records a change. The caller holds the `changes` lock.
    fn changed(self: &Arc<Self>, changes: &mut BTreeMap<TopicName, Option<Topic>>) {
        let version = self.version.fetch_add(1, Ordering::Release) + 1;
        if changes.len() >= MAX_CHANGES {
            self.take_in(changes);
        }
        self.changed.send_replace(version);
    }

    fn snapshot(self: &Arc<Self>) -> Arc<Snapshot> {
        let known = self.snapshot.load();
        if known.version == self.version.load(Ordering::Acquire) {
            return Arc::clone(&known);
        }
        self.take_in(&mut self.changes.lock());
        self.snapshot.load_full()
    }

    /// Applies the pending changes to the snapshot. The caller holds the `changes` lock.
    fn take_in(self: &Arc<Self>, changes: &mut BTreeMap<TopicName, Option<Topic>>) {
        let version = self.version.load(Ordering::Acquire);
        let known = self.snapshot.load();
        if known.version == version {
            return;
        }
        let mut fresh = known.changed(&std::mem::take(changes), version);
        if fresh.wants_merging() {
            fresh = self.merge_behind(fresh);
        }
        self.snapshot.store(Arc::new(fresh));
    }

    /// Starts a background merge and returns the snapshot marked as merging. If the thread cannot be started,
    /// the merge is retried after the next changes. The caller holds the `changes` lock.
    fn merge_behind(self: &Arc<Self>, fresh: Snapshot) -> Snapshot {
        let (this, marked) = (Arc::clone(self), fresh.begin_merging());
        let merge = move || {
            let merged = marked.merged();
            let changes = this.changes.lock();
            let ended = this.snapshot.load().end_merging(merged);
            this.snapshot.store(Arc::new(ended));
            drop(changes);
        };
        match std::thread::Builder::new().name("weir-topics".to_owned()).spawn(merge) {
            Ok(_ends_by_itself) => fresh.begin_merging(),
            Err(error) => {
                tracing::warn!(%error, "failed to start the topic index merge thread; listings will become slower");
                fresh
            }
        }
    }
}

#[cfg(test)]
mod tests;
