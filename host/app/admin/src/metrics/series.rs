//! Metrics that have one series for each topic, subscription or group.

use std::fmt::Display;
use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry};
use weir_types::TopicName;

pub(super) type Labels = Vec<(&'static str, String)>;

/// Returns Pulsar's labels for a topic, or for one of its subscriptions.
pub(super) fn pulsar_labels(cluster: &str, topic: &TopicName, subscription: Option<&str>) -> Labels {
    let mut labels = vec![
        ("cluster", cluster.to_string()),
        ("namespace", topic.namespace().to_string()),
        ("topic", topic.to_string()),
    ];
    labels.extend(subscription.map(|name| ("subscription", name.to_string())));
    labels
}

/// Returns the labels of an extension version, followed by `extra`, which is a name and a value.
pub(super) fn version_labels(
    class: impl Display,
    version: impl Display,
    extra: Option<(&'static str, &str)>,
) -> Labels {
    let mut labels = vec![("class", class.to_string()), ("version", version.to_string())];
    labels.extend(extra.map(|(name, value)| (name, value.to_string())));
    labels
}

/// Registers metrics of the same labelled items.
pub(super) struct Series<'a, T> {
    registry: &'a mut Registry,
    items: Vec<(Labels, &'a T)>,
}

impl<'a, T> Series<'a, T> {
    pub(super) fn new(registry: &'a mut Registry, items: impl IntoIterator<Item = (Labels, &'a T)>) -> Self {
        Self { registry, items: items.into_iter().collect() }
    }

    pub(super) fn gauge(&mut self, name: &str, help: &str, value: fn(&T) -> u64) {
        self.register(name, help, |gauge: &Gauge, item| gauge.set(value(item).cast_signed()));
    }

    /// Registers a gauge that is -1 if there is no age, as in Pulsar.
    pub(super) fn age(&mut self, name: &str, help: &str, value: fn(&T) -> Option<u64>) {
        self.register(name, help, |gauge: &Gauge, item| gauge.set(value(item).map_or(-1, u64::cast_signed)));
    }

    pub(super) fn rate(&mut self, name: &str, help: &str, value: fn(&T) -> f64) {
        self.register(name, help, |gauge: &Gauge<f64, AtomicU64>, item| gauge.set(value(item)));
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: fn(&T) -> u64) {
        self.register(name, help, |counter: &Counter, item| counter.inc_by(value(item)));
    }

    fn register<M: Default, R>(&mut self, name: &str, help: &str, set: impl Fn(&M, &T) -> R)
    where
        Family<Labels, M>: Metric,
    {
        let family = Family::<Labels, M>::default();
        for (labels, item) in &self.items {
            set(&family.get_or_create(labels), item);
        }
        self.registry.register(name, help, family);
    }
}
