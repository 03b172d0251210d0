//! Whether the cluster keeps acknowledged messages, on which the recovery from a wrong filter depends.

use serde_json::Value;
use weir_inspect::NoRetention;
use weir_types::{NamespaceName, TopicName};

use super::rest::Rest;

/// Returns whether a policy in Pulsar's format keeps anything, or `None` if it is not set.
fn retains(policy: Option<Value>) -> Option<bool> {
    let policy = policy?;
    Some(policy["retentionTimeInMinutes"].as_i64()? != 0 && policy["retentionSizeInMB"].as_i64()? != 0)
}

impl Rest {
    /// Returns `None` if the namespace has retention, or the admin API does not say.
    pub(crate) async fn namespace_without_retention(&self, namespace: NamespaceName) -> Option<NoRetention> {
        let policy = self.get_path(&format!("namespaces/{namespace}/retention"), None).await.ok()??;
        let has_retention = match retains(Some(policy)) {
            Some(has_retention) => has_retention,
            None => self.retains_by_default().await,
        };
        (!has_retention).then_some(NoRetention::Namespace(namespace))
    }

    /// The same for a topic. The request can make a broker load its bundle.
    pub(crate) async fn topic_without_retention(&self, topic: &TopicName) -> Option<NoRetention> {
        // This fails if topic policies are turned off.
        match retains(self.get(topic, &["retention"]).await.unwrap_or_default()) {
            Some(true) => None,
            Some(false) => Some(NoRetention::Topic(topic.clone())),
            None => self.namespace_without_retention(topic.namespace()).await,
        }
    }

    /// Only a superuser may read the settings. Otherwise Pulsar's default is assumed.
    async fn retains_by_default(&self) -> bool {
        let Ok(Some(settings)) = self.get_path::<Value>("brokers/configuration/runtime", None).await else {
            return false;
        };
        ["defaultRetentionTimeInMinutes", "defaultRetentionSizeInMB"].iter().all(|key| settings[key] != "0")
    }
}
