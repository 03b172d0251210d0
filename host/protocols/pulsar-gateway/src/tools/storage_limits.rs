//! The cluster's limits on what a topic stores: its backlog quotas, and its retention.

use std::time::Duration;

use serde::de::DeserializeOwned;
use weir_inspect::ToolError;
use weir_pulsar_common::RequestError;
use weir_types::{Position, TopicName};

use crate::Gateway;
use crate::cluster::policies::{BrokerConfiguration, CONFIGURATION_PATH, QuotaMap, Retention, StoredQuota};
use crate::cluster::rest::Rest;

const EVICTION: &str = "consumer_backlog_eviction";

/// One type of backlog quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogQuota {
    /// In bytes or in seconds.
    pub limit: u64,
    /// Whether the broker removes messages beyond it. Otherwise it stops the producers.
    pub evicts: bool,
}

/// The backlog quotas that apply to each partition of a topic.
#[derive(Debug, PartialEq, Eq)]
pub struct BacklogQuotas {
    /// The limit in bytes.
    pub size: Option<BacklogQuota>,
    /// The limit in seconds.
    pub age: Option<BacklogQuota>,
}

impl BacklogQuotas {
    /// Takes each type from the first level that sets it, even if that lifts the limit.
    fn of_levels(levels: &[QuotaMap]) -> Self {
        let quota = |stored: &StoredQuota, limit: i64| {
            (limit > 0)
                .then(|| BacklogQuota { limit: limit.cast_unsigned(), evicts: stored.policy == EVICTION })
        };
        let size = levels.iter().find_map(|level| level.destination_storage.as_ref());
        let age = levels.iter().find_map(|level| level.message_age.as_ref());
        Self {
            size: size.and_then(|it| quota(it, it.limit_size)),
            age: age.and_then(|it| quota(it, it.limit_time)),
        }
    }
}

/// Returns `None` if the gateway lacks the right, or the cluster the feature.
fn if_allowed<T: Default>(answer: Result<Option<T>, RequestError>) -> Result<Option<T>, ToolError> {
    match answer {
        Err(error) if !Rest::is_outage(&error) || Rest::is_unknown_route(&error) => Ok(None),
        answer => Ok(Some(answer?.unwrap_or_default())),
    }
}

impl Gateway {
    /// Returns the backlog quotas of a topic or partition, or `None` if the gateway may not read them.
    ///
    /// # Errors
    /// Fails if the admin API does.
    pub async fn backlog_quotas(&self, topic: &TopicName) -> Result<Option<BacklogQuotas>, ToolError> {
        let (topic, budget) = (topic.base(), &self.property_budget);
        let path = format!("namespaces/{}/backlogQuotaMap", topic.namespace());
        let Some(of_namespace) = if_allowed(self.budgeted(&path).await)? else { return Ok(None) };
        let of_topic = if_allowed(budget.spend(self.rest.get(&topic, &["backlogQuotaMap"])).await)?;
        let of_brokers = match if_allowed(self.budgeted::<BrokerConfiguration>(CONFIGURATION_PATH).await)? {
            Some(defaults) => Some(defaults.into()),
            // Only a superuser may read those. This shows them unless another level sets a quota.
            None => {
                if_allowed(budget.spend(self.rest.query(&topic, &["backlogQuotaMap"], "applied=true")).await)?
            }
        };
        Ok(Some(BacklogQuotas::of_levels(&[
            of_topic.unwrap_or_default(),
            of_namespace,
            of_brokers.unwrap_or_default(),
        ])))
    }

    /// Estimates the size of a partition's entries from a position on.
    ///
    /// # Errors
    /// Fails if the admin API does.
    pub async fn bytes_from(&self, partition: &TopicName, start: Position) -> Result<u64, ToolError> {
        Ok(self.internal_stats(partition).await?.bytes_from(start))
    }

    /// Returns whether a partition's retention policy is known to keep all its entries up to an age.
    pub async fn retains(&self, partition: &TopicName, age: Duration) -> bool {
        let topic = partition.base();
        let applied = self.rest.query::<Retention>(&topic, &["retention"], "applied=true");
        let policy = match self.property_budget.spend(applied).await {
            // The cluster may have no topic policies.
            Err(error) if !Rest::is_outage(&error) => {
                self.budgeted(&format!("namespaces/{}/retention", topic.namespace())).await
            }
            policy => policy,
        };
        let Ok(Some(Retention { minutes: Some(minutes), megabytes: Some(megabytes) })) = policy else {
            return false;
        };
        if u64::try_from(minutes).is_ok_and(|minutes| minutes.saturating_mul(60) <= age.as_secs()) {
            return false;
        }
        // Pulsar deletes a ledger only if the others reach the limit.
        let Ok(megabytes) = u64::try_from(megabytes) else { return true };
        self.bytes_from(partition, Position::MIN).await.is_ok_and(|bytes| bytes >> 20 < megabytes)
    }

    async fn budgeted<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, RequestError> {
        self.property_budget.spend(self.rest.get_path(path, None)).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn each_type_of_quota_comes_from_its_own_level() {
        let stored = |size, time, policy| json!({ "limitSize": size, "limitTime": time, "policy": policy });
        let of_topic =
            || from_value(json!({ "message_age": stored(-1, 60, "producer_request_hold") })).unwrap();
        let of_namespace =
            |size| from_value(json!({ "destination_storage": stored(size, -1, EVICTION) })).unwrap();
        let of_brokers = || {
            let settings =
                json!({ "backlogQuotaDefaultLimitGB": "2.0", "backlogQuotaDefaultLimitBytes": "-1" });
            QuotaMap::from(from_value::<BrokerConfiguration>(settings).unwrap())
        };
        let age = Some(BacklogQuota { limit: 60, evicts: false });
        for (namespace, size) in [
            (of_namespace(100), Some(BacklogQuota { limit: 100, evicts: true })),
            (of_namespace(-1), None),
            (QuotaMap::default(), Some(BacklogQuota { limit: 2 << 30, evicts: false })),
        ] {
            assert_eq!(
                BacklogQuotas::of_levels(&[of_topic(), namespace, of_brokers()]),
                BacklogQuotas { size, age }
            );
        }
    }
}
