//! The paths that filters read, and that the latest schema of their topic lacks. Finding them needs no message, and calls no
//! extension.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use weir_registry::ConfiguredExtension;
use weir_schema::decode::{Format, FormatSpec, PayloadRead};
use weir_types::message::PayloadPath;
use weir_types::{ClassName, Field, TopicName};

use super::Chain;
use super::live::LiveChains;
use crate::binding::{BindingId, Target};
use crate::builtins::CEL;

/// The paths of one step of a subscription that the latest schema lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingPaths {
    /// A base topic.
    pub topic: TopicName,
    /// The subscription's name.
    pub subscription: String,
    /// `None` for a filter that consumers have chosen.
    pub binding: Option<BindingId>,
    /// The class.
    pub class: ClassName,
    /// Sorted, and written like `payload.items[*].sku`.
    pub paths: Vec<String>,
}

/// The last comparison of a chain with a schema.
#[derive(Default)]
pub(super) struct Comparison {
    latest: FormatSpec,
    /// By [`ConfiguredExtension::id`].
    missing: BTreeMap<u64, Vec<String>>,
}

/// The steps of a chain that decode payloads.
type DecodingSteps = Vec<(Option<BindingId>, Arc<ConfiguredExtension>)>;

impl LiveChains {
    /// Returns the chains that decode payloads, by base topic. The schema of a retry topic is that of a consumer.
    fn decoding(&self) -> BTreeMap<TopicName, Vec<(Arc<Chain>, DecodingSteps)>> {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for chain in self.all().into_iter().filter(|chain| chain.is_bound() && !chain.has_copies) {
            let Some((Target::Topic(topic), _)) = chain.subscriber().cloned() else { continue };
            let steps = chain.decoding_steps();
            if !steps.is_empty() {
                topics.entry(topic).or_default().push((chain, steps));
            }
        }
        topics
    }

    pub(crate) fn decoded_topics(&self) -> Vec<TopicName> {
        self.decoding().into_keys().collect()
    }

    pub(crate) fn missing_paths(
        &self,
        latest: impl Fn(&TopicName) -> Option<FormatSpec>,
    ) -> Vec<MissingPaths> {
        let mut found = Vec::new();
        for (topic, chains) in self.decoding() {
            let Some(latest) = latest(&topic) else { continue };
            let mut by_subscription = BTreeMap::<_, Vec<_>>::new();
            for (chain, steps) in chains {
                // Each partition has a chain of its own.
                let items = by_subscription.entry(chain.subscription.clone()).or_default();
                for item in chain.missing_paths(&topic, steps, &latest) {
                    if !items.contains(&item) {
                        items.push(item);
                    }
                }
            }
            found.extend(by_subscription.into_values().flatten());
        }
        found
    }
}

impl Chain {
    fn decoding_steps(&self) -> DecodingSteps {
        let (classes, resolved) = (self.extensions.snapshot(), self.resolved.load_full());
        let steps = self.bindings_of_steps().zip(&self.binding.filters).enumerate();
        let configured = steps.filter_map(|(index, (binding, filter))| {
            let (key, config) = self.locate(&classes, index, filter);
            // A configuration that is in use may have left the cache.
            let in_use = || Some(Arc::clone(&resolved.as_ref()?.filters.get(index)?.as_ref().ok()?.filter));
            Some((binding, classes.cached(&key, config.as_ref()).or_else(in_use)?))
        });
        let has_paths = |it: &ConfiguredExtension| match it.class().as_str() {
            CEL => it.fields().contains(&Field::Encoding),
            _ => Field::paths(it.fields()).next().is_some(),
        };
        configured.filter(|(_, extension)| has_paths(extension)).collect()
    }

    fn missing_paths(
        &self,
        topic: &TopicName,
        steps: DecodingSteps,
        latest: &FormatSpec,
    ) -> Vec<MissingPaths> {
        let last = std::mem::take(&mut *self.comparison.lock());
        let known = if last.latest == *latest { last.missing } else { BTreeMap::new() };
        let (mut missing, mut found) = (BTreeMap::new(), Vec::new());
        for (binding, extension) in steps {
            let compare = || compare(&extension, &Format::cached(latest.clone()));
            let paths = known.get(&extension.id()).cloned().unwrap_or_else(compare);
            missing.insert(extension.id(), paths.clone());
            if !paths.is_empty() {
                let (topic, subscription) = (topic.clone(), self.subscription.clone());
                found.push(MissingPaths {
                    topic,
                    subscription,
                    binding,
                    class: extension.class().clone(),
                    paths,
                });
            }
        }
        *self.comparison.lock() = Comparison { latest: latest.clone(), missing };
        found
    }
}

fn compare(extension: &ConfiguredExtension, format: &Format) -> Vec<String> {
    let (payload, key) = if extension.class().as_str() == CEL {
        let config = serde_json::from_str::<Value>(extension.config()).unwrap_or_default();
        let expression = config["expression"].as_str().unwrap_or_default();
        (weir_cel::payload_reads(expression), weir_cel::key_reads(expression))
    } else {
        (Field::paths(extension.fields()).map(PayloadPath::read).collect(), Vec::new())
    };
    let name = |root: &str, read: &PayloadRead| {
        let path = read.to_string();
        format!("{root}{}{path}", if path.starts_with('[') { "" } else { "." })
    };
    let payload = payload.iter().filter(|read| format.lacks_path(read.path.iter().map(Option::as_deref)));
    let key = key.iter().filter(|read| format.key_lacks_path(read.path.iter().map(Option::as_deref)));
    let names = payload.map(|read| name("payload", read)).chain(key.map(|read| name("decoded_key", read)));
    BTreeSet::from_iter(names).into_iter().collect()
}
