//! Offload policies: when ledgers are offloaded, and when their local copies are deleted.
//!
//! A topic's policy overrides its namespace's, which overrides the broker's. Unset fields are inherited.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_store::ReadPriority;
use weir_threshold::OffloadThresholds;

use crate::policies::Policy;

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

impl Policy for OffloadPolicy {
    type Rule = OffloadRule;

    const TABLE: &str = "offload-policies";

    fn apply_to(self, inherited: OffloadRule) -> OffloadRule {
        let number = |value: Option<i64>, inherited: Option<u64>| {
            value.map_or(inherited, |value| u64::try_from(value).ok())
        };
        let lag = |millis: i64| u64::try_from(millis).ok().map(Duration::from_millis);
        OffloadRule {
            automatic: OffloadThresholds {
                bytes: number(self.threshold_bytes, inherited.automatic.bytes),
                seconds: number(self.threshold_seconds, inherited.automatic.seconds),
            },
            deletion_lag: self.deletion_lag_millis.map_or(inherited.deletion_lag, lag),
            read_first: self.read_first.unwrap_or(inherited.read_first),
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_store::{Options, Store};
    use weir_types::TopicName;

    use super::*;
    use crate::policies::{PolicyScope, PolicyTable};

    #[test]
    fn topic_policy_overrides_namespace_and_broker() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Options::default()).unwrap();
        let broker = OffloadRule {
            automatic: OffloadThresholds { bytes: Some(7), seconds: None },
            ..Default::default()
        };
        let open = || {
            PolicyTable::<OffloadPolicy>::open(store.records(), broker, |key| !key.ends_with("gone")).unwrap()
        };
        let policies = open();
        let [topic, other] =
            ["public/default/t", "public/default/other"].map(|name| TopicName::new(name).unwrap());
        let namespace = PolicyScope::Namespace(topic.namespace());
        assert_eq!(policies.rule(&topic), broker);
        let namespace_policy =
            OffloadPolicy { threshold_bytes: Some(-1), deletion_lag_millis: Some(-1), ..Default::default() };
        let put = |policies: &PolicyTable<OffloadPolicy>, scope: &PolicyScope, to| {
            policies.change(scope, || Ok(()), |policy| *policy = to).unwrap();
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
        assert_eq!(store.records().scan::<OffloadPolicy>(OffloadPolicy::TABLE, "").unwrap().len(), 2);
        let policies = open();
        policies.delete(&namespace).unwrap();
        assert_eq!(policies.rule(&other), broker);
    }
}
