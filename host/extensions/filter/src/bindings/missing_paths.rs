//! The paths that filters read, and that the latest schema of their topic lacks. Finding them needs no message, and only
//! [`Bindings::learn_paths`] calls an extension.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use serde_json::Value;
use weir_registry::{ConfiguredExtension, Snapshot};
use weir_schema::decode::{Format, FormatSpec, PayloadRead};
use weir_types::message::PayloadPath;
use weir_types::{ClassName, Field, Key, TopicName};

use super::Bindings;
use crate::binding::{BindingId, FilterRef, Target};
use crate::builtins::CEL;
use crate::retry_topic::holds_copies;

const LEARN_INTERVAL: Duration = Duration::from_secs(1);

/// The paths of one step that the latest schema lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingPaths {
    /// A base topic.
    pub topic: TopicName,
    /// `None` for a binding of the whole topic that no subscription uses now.
    pub subscription: Option<String>,
    /// `None` for a filter that consumers have chosen.
    pub binding: Option<BindingId>,
    /// The class.
    pub class: ClassName,
    /// Sorted, and written like `payload.items[*].sku`.
    pub paths: Vec<String>,
}

/// What is kept between two searches.
#[derive(Default)]
pub(super) struct PathMemory {
    learned: ArcSwap<Learned>,
    comparisons: Mutex<HashMap<TopicName, Comparison>>,
}

/// What the filters of all bindings read, also if no subscription has called them.
#[derive(Default)]
struct Learned {
    /// Those of the registry and of the bindings.
    generations: (u64, u64),
    /// By class and revision.
    readers: HashMap<(ClassName, String), Option<PathReader>>,
}

/// The last comparison with a topic's schema.
#[derive(Default)]
struct Comparison {
    latest: FormatSpec,
    /// By [`PathReader::id`].
    missing: HashMap<u64, Vec<String>>,
}

/// A configured extension that reads paths. It does not keep the extension's instances alive.
#[derive(Clone)]
struct PathReader {
    /// See [`ConfiguredExtension::id`].
    id: u64,
    class: ClassName,
    fields: Arc<[Field]>,
    cel_config: Option<Arc<str>>,
}

/// A subscription, a binding and one of its filters.
type Step = (Option<String>, Option<BindingId>, PathReader);

impl Bindings {
    /// Repeats `learn_paths`. Returns only after a panic.
    pub async fn follow_paths(self: Arc<Self>) {
        let learn = |bindings: Arc<Self>| tokio::task::spawn_blocking(move || bindings.learn_paths());
        while learn(Arc::clone(&self)).await.is_ok() {
            tokio::time::sleep(LEARN_INTERVAL).await;
        }
    }

    /// Configures each bound filter whose paths are unknown, as after a restart. Blocks.
    pub(crate) fn learn_paths(&self) {
        let (classes, table) = (self.extensions().snapshot(), self.table.load_full());
        let (known, generations) = (self.paths.learned.load_full(), (classes.generation(), table.generation));
        if known.generations == generations {
            return;
        }
        let mut readers = HashMap::new();
        let bindings = table.all.values().map(|entry| &entry.binding);
        for filter in bindings.filter(|it| !matches!(it.target, Target::Group(_))).flat_map(|it| &it.filters)
        {
            let key = revision_of(&classes, filter);
            let configure = || {
                let extension = classes.configured_step(&filter.class, filter.config.as_ref())?;
                Some(PathReader::of(&extension))
            };
            if !readers.contains_key(&key)
                && let Some(reader) = known.readers.get(&key).cloned().or_else(configure)
            {
                readers.insert(key, reader);
            }
        }
        self.paths.learned.store(Arc::new(Learned { generations, readers }));
    }

    /// Returns the base topics whose filters read paths of the payload.
    pub fn decoded_topics(&self) -> Vec<TopicName> {
        self.steps_with_paths().into_keys().collect()
    }

    /// Returns the paths that those filters read, and that the `latest` schema of their topic lacks. Blocks.
    pub fn missing_paths(&self, latest: impl Fn(&TopicName) -> Option<FormatSpec>) -> Vec<MissingPaths> {
        let mut previous = std::mem::take(&mut *self.paths.comparisons.lock());
        let (mut comparisons, mut found) = (HashMap::new(), Vec::new());
        for (topic, steps) in self.steps_with_paths() {
            let Some(latest) = latest(&topic) else { continue };
            let mut known =
                previous.remove(&topic).filter(|it| it.latest == latest).unwrap_or_default().missing;
            // Each partition has a chain of its own.
            let (mut missing, mut distinct) = (HashMap::new(), BTreeSet::new());
            for (subscription, binding, reader) in steps {
                let compare = || reader.missing_in(&Format::cached(latest.clone()));
                let paths = missing
                    .entry(reader.id)
                    .or_insert_with(|| known.remove(&reader.id).unwrap_or_else(compare));
                if !paths.is_empty() {
                    distinct.insert((subscription, binding, reader.class, paths.clone()));
                }
            }
            found.extend(distinct.into_iter().map(|(subscription, binding, class, paths)| MissingPaths {
                topic: topic.clone(),
                subscription,
                binding,
                class,
                paths,
            }));
            comparisons.insert(topic, Comparison { latest, missing });
        }
        *self.paths.comparisons.lock() = comparisons;
        found
    }

    /// Returns the steps of the chains in use, and those of the other bindings that name a topic. Leaves out retry topics,
    /// whose schema is that of a consumer.
    fn steps_with_paths(&self) -> BTreeMap<TopicName, Vec<Step>> {
        let (classes, learned) = (self.extensions().snapshot(), self.paths.learned.load_full());
        let reader_of = |filter: &FilterRef| match classes
            .cached(&Key::installed(filter.class.clone()), filter.config.as_ref())
        {
            Some(extension) => Some(PathReader::of(&extension)),
            None => learned.readers.get(&revision_of(&classes, filter)).cloned(),
        };
        let (mut topics, mut in_use) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for chain in self.live.all().into_iter().filter(|chain| chain.is_bound()) {
            let Some((Target::Topic(topic), subscription)) = chain.subscriber() else { continue };
            for (index, (binding, filter)) in
                chain.bindings_of_steps().zip(&chain.binding().filters).enumerate()
            {
                in_use.extend(binding.clone());
                // A consumer's configuration may have left the cache.
                let called = || PathReader::of(&*chain.last_called(index)?);
                if let Some(reader) = reader_of(filter).unwrap_or_else(called) {
                    topics.entry(topic.clone()).or_default().push((
                        Some(subscription.clone()),
                        binding,
                        reader,
                    ));
                }
            }
        }
        for (id, entry) in self.table.load().all.iter().filter(|(id, _)| !in_use.contains(*id)) {
            let Target::Topic(topic) = &entry.binding.target else { continue };
            for reader in entry.binding.filters.iter().filter_map(|filter| reader_of(filter)?) {
                let step = (entry.binding.subscription.clone(), Some(id.clone()), reader);
                topics.entry(topic.clone()).or_default().push(step);
            }
        }
        topics.retain(|topic, _| !holds_copies(topic));
        topics
    }
}

fn revision_of(classes: &Snapshot, filter: &FilterRef) -> (ClassName, String) {
    (filter.class.clone(), classes.revision(&filter.class, filter.config.as_ref()))
}

impl PathReader {
    /// Returns `None` if the extension reads no path.
    fn of(extension: &ConfiguredExtension) -> Option<Self> {
        let (class, fields) = (extension.class(), extension.fields());
        let is_cel = class.as_str() == CEL;
        let has_paths =
            if is_cel { fields.contains(&Field::Encoding) } else { Field::paths(fields).next().is_some() };
        has_paths.then(|| Self {
            id: extension.id(),
            class: class.clone(),
            fields: Arc::clone(fields),
            cel_config: is_cel.then(|| extension.config().into()),
        })
    }

    fn missing_in(&self, format: &Format) -> Vec<String> {
        let (payload, key) = if let Some(config) = &self.cel_config {
            let config = serde_json::from_str::<Value>(config).unwrap_or_default();
            let expression = config["expression"].as_str().unwrap_or_default();
            (weir_cel::payload_reads(expression), weir_cel::key_reads(expression))
        } else {
            (Field::paths(&self.fields).map(PayloadPath::read).collect(), Vec::new())
        };
        let name = |root: &str, read: &PayloadRead| {
            let path = read.to_string();
            format!("{root}{}{path}", if path.starts_with('[') { "" } else { "." })
        };
        let payload = payload.iter().filter(|read| format.lacks_path(read.path.iter().map(Option::as_deref)));
        let key = key.iter().filter(|read| format.key_lacks_path(read.path.iter().map(Option::as_deref)));
        let names =
            payload.map(|read| name("payload", read)).chain(key.map(|read| name("decoded_key", read)));
        BTreeSet::from_iter(names).into_iter().collect()
    }
}
