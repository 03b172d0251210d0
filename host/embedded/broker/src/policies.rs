//! Topic policies at three levels: broker, namespace and topic. A level inherits the fields that it does not
//! set from the level above.
//!
//! Each kind of policy stores its namespace and topic levels in its own `PolicyTable`.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_schema::Compatibility;
use weir_store::Records;
use weir_types::{NamespaceName, TopicName};

use crate::error::BrokerError;
use crate::retention::RetentionPolicy;

/// The namespace or topic to which a policy applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyScope {
    /// All topics of a namespace.
    Namespace(NamespaceName),
    /// One topic, with all its partitions.
    Topic(TopicName),
}

impl PolicyScope {
    /// Returns the record key. Namespace names and topic names cannot collide.
    fn key(&self) -> String {
        match self {
            Self::Namespace(namespace) => namespace.to_string(),
            Self::Topic(topic) => topic.base().to_string(),
        }
    }
}

/// A kind of policy: settings of a namespace or topic, each of which may be unset.
pub(crate) trait Policy: Copy + Default + PartialEq + Serialize + DeserializeOwned {
    /// The effective settings of a topic.
    type Rule: Copy;

    const TABLE: &str;

    /// Overrides the settings of the level above.
    fn apply_to(self, inherited: Self::Rule) -> Self::Rule;
}

/// The policies of one kind, cached in memory and persisted. A policy equal to its default is treated as
/// unset.
pub(crate) struct PolicyTable<P: Policy> {
    records: Records,
    broker: P::Rule,
    /// Serializes changes. Held across disk I/O.
    change_lock: Mutex<()>,
    /// Held briefly, never across disk I/O.
    policies: RwLock<BTreeMap<String, P>>,
}

impl<P: Policy> PolicyTable<P> {
    /// Loads the stored policies, and deletes those whose namespace or topic no longer exists.
    pub(crate) fn open(
        records: Records,
        broker: P::Rule,
        exists: impl Fn(&str) -> bool,
    ) -> Result<Self, BrokerError> {
        let mut policies = BTreeMap::new();
        for (key, policy) in records.scan(P::TABLE, "")? {
            if exists(&key) {
                policies.insert(key, policy);
            } else {
                records.delete(P::TABLE, &key)?;
            }
        }
        Ok(Self { records, broker, change_lock: Mutex::new(()), policies: RwLock::new(policies) })
    }

    pub(crate) fn get(&self, scope: &PolicyScope) -> P {
        self.policies.read().get(&scope.key()).copied().unwrap_or_default()
    }

    /// Returns the effective settings of a topic or partition.
    pub(crate) fn rule(&self, topic: &TopicName) -> P::Rule {
        let inherited = self.get(&PolicyScope::Namespace(topic.namespace())).apply_to(self.broker);
        self.get(&PolicyScope::Topic(topic.clone())).apply_to(inherited)
    }

    /// Updates a policy durably if `check` succeeds. Blocks on disk I/O.
    pub(crate) fn change(
        &self,
        scope: &PolicyScope,
        check: impl FnOnce() -> Result<(), BrokerError>,
        change: impl FnOnce(&mut P),
    ) -> Result<(), BrokerError> {
        let _guard = self.change_lock.lock();
        check()?;
        let (key, mut policy) = (scope.key(), self.get(scope));
        let (unset, was_unset) = (P::default(), policy == P::default());
        change(&mut policy);
        if policy != unset {
            self.records.put(P::TABLE, &key, &policy)?;
            self.policies.write().insert(key, policy);
        } else if !was_unset {
            self.records.delete(P::TABLE, &key)?;
            self.policies.write().remove(&key);
        }
        Ok(())
    }

    /// Deletes the policy of a deleted namespace or topic. If this fails, the next start deletes it.
    pub(crate) fn delete(&self, scope: &PolicyScope) -> Result<(), BrokerError> {
        self.change(scope, || Ok(()), |policy| *policy = P::default())
    }
}

/// The policy of a namespace or topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct TopicPolicy {
    /// Compatibility strategy for new schemas. Only namespaces set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_compatibility: Option<Compatibility>,
    /// Whether message deduplication is enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deduplication: Option<bool>,
    /// Seconds after which an unacknowledged message expires. 0 disables expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_ttl_seconds: Option<u32>,
    /// Retention of acknowledged messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionPolicy>,
}

/// The effective policy of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicRule {
    /// Compatibility strategy for new schemas. Pulsar: `schemaCompatibilityStrategy`.
    pub schema_compatibility: Compatibility,
    /// Whether message deduplication is enabled. Pulsar: `brokerDeduplicationEnabled`.
    pub deduplication: bool,
    /// Time after which an unacknowledged message expires, checked at the retention check interval. `None`
    /// disables expiry. Pulsar: `ttlDurationDefaultInSeconds`.
    pub message_ttl: Option<Duration>,
    /// Retention of acknowledged messages, if set by the namespace or the topic. Otherwise
    /// [`BrokerOptions::retention`](crate::BrokerOptions::retention) applies.
    pub retention: Option<RetentionPolicy>,
}

impl Policy for TopicPolicy {
    type Rule = TopicRule;

    const TABLE: &str = "topic-policies";

    fn apply_to(self, inherited: TopicRule) -> TopicRule {
        TopicRule {
            schema_compatibility: self.schema_compatibility.unwrap_or(inherited.schema_compatibility),
            deduplication: self.deduplication.unwrap_or(inherited.deduplication),
            message_ttl: match self.message_ttl_seconds {
                None => inherited.message_ttl,
                Some(seconds) => Some(Duration::from_secs(seconds.into())).filter(|ttl| !ttl.is_zero()),
            },
            retention: self.retention.or(inherited.retention),
        }
    }
}
