//! The index of another broker's topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use weir_types::{NamespaceName, TopicName};

use super::{Index, IrregularNames, Namespace, PropertyUse};
use crate::properties::Properties;

/// The topics that another broker lists in one namespace. Each base topic comes with its distinct names, sorted by
/// partition, and listings return exactly those.
pub struct ListedIndex {
    namespace: NamespaceName,
    live: Index,
    irregular: Arc<IrregularNames>,
    /// Whether a listing has read properties. `None` if there are none.
    was_read: Option<Arc<AtomicBool>>,
    frozen: Option<Arc<Index>>,
}

/// Returns the partition count to store, and the names if that count does not describe them.
fn describe(base: &TopicName, names: &[TopicName]) -> (Option<u32>, Option<Vec<TopicName>>) {
    if names == std::slice::from_ref(base) {
        return (None, None);
    }
    let is_regular = names.iter().zip(0..).all(|(name, n)| name.partition() == Some(n));
    (Some(u32::try_from(names.len()).unwrap_or(u32::MAX)), (!is_regular).then(|| names.to_vec()))
}

impl ListedIndex {
    /// Loads topics that are sorted by name. Unless it `has_properties`, a listing that reads any fails with
    /// [`NeedsProperties`](crate::ListError::NeedsProperties).
    pub fn new<'t>(
        namespace: NamespaceName,
        has_properties: bool,
        topics: impl IntoIterator<Item = (&'t TopicName, &'t [TopicName], Properties)>,
    ) -> Self {
        let (live, mut irregular) = (Index::default(), IrregularNames::new());
        live.load(topics.into_iter().map(|(base, names, properties)| {
            let (partitions, names) = describe(base, names);
            irregular.extend(names.map(|names| (base.as_str().into(), names)));
            (base.clone(), partitions, properties)
        }));
        let was_read = has_properties.then(Arc::default);
        Self { namespace, live, irregular: Arc::new(irregular), was_read, frozen: None }
    }

    /// Adds or replaces a topic.
    pub fn put(&mut self, base: &TopicName, names: &[TopicName], properties: Properties) {
        let (partitions, names) = describe(base, names);
        self.set_irregular(base, names);
        self.live.put(base, partitions, properties);
    }

    /// Removes a topic.
    pub fn remove(&mut self, base: &TopicName) {
        self.set_irregular(base, None);
        self.live.remove(base);
    }

    fn set_irregular(&mut self, base: &TopicName, names: Option<Vec<TopicName>>) {
        self.frozen = None;
        if self.irregular.get(base.as_str()) != names.as_ref() {
            let irregular = Arc::make_mut(&mut self.irregular);
            irregular.remove(base.as_str());
            irregular.extend(names.map(|names| (base.as_str().into(), names)));
        }
    }

    /// Returns the current topics, as an index that must not be changed. It shares their memory, and stays the same
    /// until the next change. Do not call this on an async thread.
    pub fn freeze(&mut self) -> Arc<Index> {
        let freeze = || {
            let snapshot = self.live.namespace(&self.namespace).map(|it| it.snapshot()).unwrap_or_default();
            let namespace = Namespace {
                version: snapshot.version.into(),
                snapshot: snapshot.into(),
                ..Namespace::default()
            };
            let mut index = Index {
                irregular: Some(Arc::clone(&self.irregular)),
                properties: self.was_read.clone().map_or(PropertyUse::Missing, PropertyUse::Noted),
                ..Index::default()
            };
            index.namespaces.get_mut().insert(self.namespace.clone(), Arc::new(namespace));
            Arc::new(index)
        };
        Arc::clone(self.frozen.get_or_insert_with(freeze))
    }

    /// Returns whether a listing has read properties since the last call.
    pub fn take_was_read(&self) -> bool {
        self.was_read.as_ref().is_some_and(|was_read| was_read.swap(false, Ordering::Relaxed))
    }
}
