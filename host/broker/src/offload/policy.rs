//! Offload policies: when ledgers are offloaded, and when their local copies are deleted.
//!
//! A topic's policy overrides its namespace's, which overrides the broker's. Unset fields are inherited.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_store::{ReadPriority, Records};
use weir_threshold::OffloadThresholds;
use weir_types::TopicName;

use crate::error::BrokerError;
use crate::policies::{PolicyScope, PolicyTable};

const POLICIES: &str = "offload-policies";

/// The offload policy of a namespace or topic. As in Pulsar, a negative number means *never*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct OffloadPolicy {
    /// Offload closed ledgers in excess of this many bytes. 0 offloads each ledger as soon as it is closed.
    pub threshold_bytes: Option<i64>,
    /// Offload a ledger this many seconds after it was closed.
    pub threshold_seconds: Option<i64>,
    /// Delete the local copy this many milliseconds after the ledger was offloaded.
    pub deletion_lag_millis: Option<i64>,
    /// Which copy to read while both exist.
    pub read_first: Option<ReadPriority>,
}

impl OffloadPolicy {
    /// Returns whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The effective offload settings of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffloadRule {
    /// Thresholds for automatic offloading. Default: disabled.
    pub automatic: OffloadThresholds,
    /// Delay between offloading a ledger and deleting its local copy. `None` retains the copy. Default: 4
    /// hours. Pulsar: `managedLedgerOffloadDeletionLagMs`.
    pub deletion_lag: Option<Duration>,
    /// Which copy to read while both exist.
    pub read_first: ReadPriority,
}

impl Default for OffloadRule {
    fn default() -> Self {
        Self {
            automatic: OffloadThresholds::default(),
            deletion_lag: Some(Duration::from_secs(4 * 3600)),
            read_first: ReadPriority::default(),
        }
    }
}

impl OffloadRule {
    /// Applies the overrides of a more specific policy.
    fn with_overrides(self, policy: &OffloadPolicy) -> Self {
        let number = |value: Option<i64>, inherited: Option<u64>| {
            value.map_or(inherited, |value| u64::try_from(value).ok())
        };
        let lag = |millis: i64| u64::try_from(millis).ok().map(Duration::from_millis);
        Self {
            automatic: OffloadThresholds {
                bytes: number(policy.threshold_bytes, self.automatic.bytes),
                seconds: number(policy.threshold_seconds, self.automatic.seconds),
            },
            deletion_lag: policy.deletion_lag_millis.map_or(self.deletion_lag, lag),
            read_first: policy.read_first.unwrap_or(self.read_first),
        }
    }
}

/// The offload policies of all levels.
pub(crate) struct OffloadPolicies {
    table: PolicyTable<OffloadPolicy>,
    broker: OffloadRule,
}

impl OffloadPolicies {
    pub(crate) fn open(
        records: Records,
        broker: OffloadRule,
        exists: impl Fn(&str) -> bool,
    ) -> Result<Self, BrokerError> {
        Ok(Self { table: PolicyTable::open(records, POLICIES, exists)?, broker })
    }

    pub(crate) fn table(&self) -> &PolicyTable<OffloadPolicy> {
        &self.table
    }

    /// Returns the effective settings of a topic or partition.
    pub(crate) fn rule(&self, topic: &TopicName) -> OffloadRule {
        let namespace = self.table.get(&PolicyScope::Namespace(topic.namespace()));
        self.broker
            .with_overrides(&namespace)
            .with_overrides(&self.table.get(&PolicyScope::Topic(topic.clone())))
    }
}

#[cfg(test)]
mod tests {
    use weir_store::{Options, Store};

    use super::*;

    #[test]
    fn topic_policy_overrides_namespace_and_broker() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Options::default()).unwrap();
        let broker = OffloadRule {
            automatic: OffloadThresholds { bytes: Some(7), seconds: None },
            ..Default::default()
        };
        let open = || OffloadPolicies::open(store.records(), broker, |key| !key.ends_with("gone")).unwrap();
        let policies = open();
        let [topic, other] =
            ["public/default/t", "public/default/other"].map(|name| TopicName::new(name).unwrap());
        let namespace = PolicyScope::Namespace(topic.namespace());
        assert_eq!(policies.rule(&topic), broker);
        let namespace_policy =
            OffloadPolicy { threshold_bytes: Some(-1), deletion_lag_millis: Some(-1), ..Default::default() };
        let put = |policies: &OffloadPolicies, scope: &PolicyScope, to| {
            policies.table.change(scope, || Ok(()), |policy| *policy = to).unwrap();
        };
        put(&policies, &namespace, namespace_policy);
        let topic_policy = OffloadPolicy {
            threshold_bytes: Some(0),
            threshold_seconds: Some(60),
            read_first: Some(ReadPriority::Objects),
            ..Default::default()
        };
        put(&policies, &PolicyScope::Topic(topic.with_partition(3)), topic_policy);
        put(&policies, &PolicyScope::Topic(TopicName::new("public/default/gone").unwrap()), topic_policy);
        for policies in [policies, open()] {
            let automatic = OffloadThresholds { bytes: Some(0), seconds: Some(60) };
            let expected = OffloadRule { automatic, deletion_lag: None, read_first: ReadPriority::Objects };
            assert_eq!(policies.rule(&topic), expected);
            assert_eq!(policies.rule(&topic.with_partition(0)), expected);
            let off = OffloadRule { automatic: OffloadThresholds::default(), deletion_lag: None, ..broker };
            assert_eq!(policies.rule(&other), off);
        }
        assert_eq!(store.records().scan::<OffloadPolicy>(POLICIES, "").unwrap().len(), 2);
        let policies = open();
        policies.table.delete(&namespace).unwrap();
        assert_eq!(policies.rule(&other), broker);
    }
}
