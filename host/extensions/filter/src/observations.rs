//! Observations: what consumers have done that the broker does not remember, and that a rewind must allow for.
//!
//! The protocols add them without I/O. The server [takes](Observations::take) them, and stores them for all instances.

use std::collections::BTreeMap;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use weir_types::{ClassName, NamespaceName, TopicName};

use crate::chain::Chain;
use crate::kept_subscriptions::KeptSubscriptions;

/// Maximum number of observations that wait to be stored. It is reached only while the store is down.
const MAX_UNSTORED: usize = 100_000;

/// What a consumer has done. The serde names are the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Behaviour {
    /// It was filtered without a stored cursor, as a reader or on a non-persistent topic.
    ReadWithoutCursor,
    /// It has moved its cursor.
    Sought,
    /// It has acknowledged cumulatively.
    AckedCumulatively,
    /// It has acknowledged individually behind a filter.
    AckedIndividually,
    /// Its own filter names this class.
    NamedClass(ClassName),
    /// Its subscription has been deleted, so a later one of that name has another cursor.
    Deleted,
}

/// A behaviour of some consumer of a subscription. The serde names are the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Observation {
    /// What it has done.
    pub behaviour: Behaviour,
    /// A Pulsar topic without its partition suffix, a namespace for all its topics, or a RocketMQ `topic@group`.
    pub topic: String,
    /// Empty if it has no stored cursor, because readers have random names. `None` for a RocketMQ group.
    pub subscription: Option<String>,
}

impl Observation {
    /// Describes a consumer of a Pulsar topic or partition.
    pub fn new(behaviour: Behaviour, topic: &TopicName, subscription: &str) -> Self {
        Self { behaviour, topic: topic.base().to_string(), subscription: Some(subscription.to_owned()) }
    }

    /// Describes the deletion of a subscription from all topics of a namespace.
    pub fn deleted_in(namespace: &NamespaceName, subscription: &str) -> Self {
        let subscription = Some(subscription.to_owned());
        Self { behaviour: Behaviour::Deleted, topic: namespace.to_string(), subscription }
    }
}

/// The last time of each observation, or `None` for one that is to be deleted.
pub type Unstored = BTreeMap<Observation, Option<SystemTime>>;

/// The observations of this instance that are not stored yet.
#[derive(Default)]
pub struct Observations {
    unstored: Mutex<Unstored>,
    added: Notify,
    kept: KeptSubscriptions,
}

impl Observations {
    /// Returns the subscriptions that were kept although their client unsubscribed. They are never stored.
    pub fn kept(&self) -> &KeptSubscriptions {
        &self.kept
    }

    /// Notes a behaviour on a durable subscription.
    pub fn add(&self, behaviour: Behaviour, topic: &TopicName, subscription: &str) {
        self.set(Observation::new(behaviour, topic, subscription), Some(SystemTime::now()));
    }

    /// Notes that a chain applies to a consumer. `subscription` is `None` if it has no stored cursor.
    pub fn add_filtered(&self, chain: &Chain, topic: &TopicName, subscription: Option<&str>) {
        if subscription.is_none() && !chain.binding().filters.is_empty() {
            self.add(Behaviour::ReadWithoutCursor, topic, "");
        }
        if let Some(class) =
            chain.consumer_filter().filter(|filter| !filter.is_expression()).and_then(|filter| filter.class())
        {
            self.add(Behaviour::NamedClass(class.clone()), topic, subscription.unwrap_or_default());
        }
    }

    /// Notes that a RocketMQ group, given as `topic@group`, names a class.
    pub(crate) fn add_group(&self, group: String, class: &ClassName) {
        let observation =
            Observation { behaviour: Behaviour::NamedClass(class.clone()), topic: group, subscription: None };
        self.set(observation, Some(SystemTime::now()));
    }

    /// Notes that a subscription has been deleted from all topics of a namespace.
    pub fn add_deleted_in(&self, namespace: &NamespaceName, subscription: &str) {
        self.set(Observation::deleted_in(namespace, subscription), Some(SystemTime::now()));
    }

    /// Notes that a subscription has been deleted, and forgets what its consumers have done with its cursor. Cumulative
    /// acknowledgements stay, because a client that keeps running creates the subscription again, and still remembers them.
    pub fn forget(&self, topic: &TopicName, subscription: &str) {
        self.add(Behaviour::Deleted, topic, subscription);
        self.kept.forget(topic, subscription);
        for behaviour in [Behaviour::Sought, Behaviour::AckedIndividually] {
            self.set(Observation::new(behaviour, topic, subscription), None);
        }
    }

    /// Waits until something has been added since the last call.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Removes and returns all. The caller must store them, or [return](Self::put_back) them.
    pub fn take(&self) -> Unstored {
        std::mem::take(&mut self.unstored.lock())
    }

    /// Takes back those that could not be stored, unless they have been observed again.
    pub fn put_back(&self, mut rest: Unstored) {
        let mut unstored = self.unstored.lock();
        rest.append(&mut unstored);
        *unstored = rest;
        self.added.notify_one();
    }

    fn set(&self, observation: Observation, time: Option<SystemTime>) {
        let mut unstored = self.unstored.lock();
        if unstored.len() < MAX_UNSTORED {
            unstored.insert(observation, time);
            self.added.notify_one();
        }
    }
}
