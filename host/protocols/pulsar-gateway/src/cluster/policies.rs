//! The settings of brokers and the policies of namespaces, as Pulsar's admin API returns them.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde::Deserialize;
use weir_pulsar_common::RequestError;
use weir_types::NamespaceName;

use super::rest::Rest;

/// The path of a [`BrokerConfiguration`]. Only a superuser may read it.
pub(crate) const CONFIGURATION_PATH: &str = "brokers/configuration/runtime";

/// A broker's settings, each as text. It is empty if they cannot be read.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct BrokerConfiguration(BTreeMap<String, Option<String>>);

impl BrokerConfiguration {
    pub(crate) fn get<T: FromStr>(&self, key: &str) -> Option<T> {
        self.0.get(key)?.as_ref()?.parse().ok()
    }

    pub(crate) fn set(&mut self, key: &str, value: &impl ToString) {
        self.0.insert(key.to_owned(), Some(value.to_string()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The policies that a namespace sets. Source: Pulsar `Policies`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NamespacePolicies {
    pub(crate) message_ttl_in_seconds: Option<i64>,
    pub(crate) subscription_expiration_time_minutes: Option<i64>,
    pub(crate) backlog_quota_map: QuotaMap,
    pub(crate) max_producers_per_topic: Option<i64>,
    pub(crate) max_consumers_per_topic: Option<i64>,
    pub(crate) max_subscriptions_per_topic: Option<i64>,
    pub(crate) max_topics_per_namespace: Option<i64>,
    pub(crate) max_unacked_messages_per_consumer: Option<i64>,
    pub(crate) max_unacked_messages_per_subscription: Option<i64>,
    pub(crate) schema_validation_enforced: bool,
    pub(crate) encryption_required: bool,
}

/// Pulsar's `backlogQuotaMap` for one level: a topic, a namespace or the brokers.
#[derive(Default, Deserialize)]
pub(crate) struct QuotaMap {
    pub(crate) destination_storage: Option<StoredQuota>,
    pub(crate) message_age: Option<StoredQuota>,
}

/// A limit that is not positive is none.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct StoredQuota {
    pub(crate) limit_size: i64,
    pub(crate) limit_time: i64,
    pub(crate) policy: String,
}

/// A retention policy. A negative limit is none. Both are absent if the policy is not set.
#[derive(Deserialize)]
pub(crate) struct Retention {
    #[serde(rename = "retentionTimeInMinutes")]
    pub(crate) minutes: Option<i64>,
    #[serde(rename = "retentionSizeInMB")]
    pub(crate) megabytes: Option<i64>,
}

impl From<BrokerConfiguration> for QuotaMap {
    /// Source: Pulsar `BacklogQuotaManager`.
    fn from(settings: BrokerConfiguration) -> Self {
        let gigabytes =
            settings.get::<f64>("backlogQuotaDefaultLimitGB").filter(|gigabytes| *gigabytes > 0.0);
        let bytes = gigabytes.map(|gigabytes| (gigabytes * f64::from(1 << 30)) as i64);
        let quota = || StoredQuota {
            limit_size: bytes.or(settings.get("backlogQuotaDefaultLimitBytes")).unwrap_or(-1),
            limit_time: settings.get("backlogQuotaDefaultLimitSecond").unwrap_or(-1),
            policy: settings.get("backlogQuotaDefaultRetentionPolicy").unwrap_or_default(),
        };
        Self { destination_storage: Some(quota()), message_age: Some(quota()) }
    }
}

impl Rest {
    pub(crate) async fn broker_configuration(&self) -> Result<BrokerConfiguration, RequestError> {
        Ok(self.get_path(CONFIGURATION_PATH, None).await?.unwrap_or_default())
    }

    /// A namespace that does not exist has none.
    pub(crate) async fn policies(
        &self,
        namespace: &NamespaceName,
    ) -> Result<NamespacePolicies, RequestError> {
        Ok(self.get_path(&format!("namespaces/{namespace}"), None).await?.unwrap_or_default())
    }
}
