//! Whether the cluster keeps acknowledged messages, on which the recovery from a wrong filter depends.

use weir_inspect::NoRetention;
use weir_types::{NamespaceName, TopicName};

use super::policies::Retention;
use super::rest::Rest;

/// Returns whether a policy keeps anything, or `None` if it is not set.
fn retains(policy: Option<Retention>) -> Option<bool> {
    let Retention { minutes, megabytes } = policy?;
    Some(minutes? != 0 && megabytes? != 0)
}

impl Rest {
    /// Returns `None` if the namespace has retention, or the admin API does not say.
    pub(crate) async fn namespace_without_retention(&self, namespace: NamespaceName) -> Option<NoRetention> {
        let policy = self.get_path(&format!("namespaces/{namespace}/retention"), None).await.ok()??;
        let has_retention = match retains(policy) {
            Some(has_retention) => has_retention,
            None => self.retains_by_default().await,
        };
        (!has_retention).then_some(NoRetention::Namespace(namespace))
    }

    /// The same for a topic. The request can make a broker load its bundle.
    pub(crate) async fn topic_without_retention(&self, topic: &TopicName) -> Option<NoRetention> {
        // This fails if topic policies are turned off.
        match retains(self.get(topic, &["retention"]).await.unwrap_or_default().flatten()) {
            Some(true) => None,
            Some(false) => Some(NoRetention::Topic(topic.clone())),
            None => self.namespace_without_retention(topic.namespace()).await,
        }
    }

    /// Only a superuser may read the settings. Otherwise Pulsar's default is assumed.
    async fn retains_by_default(&self) -> bool {
        let settings = self.broker_configuration().await.unwrap_or_default();
        let is_set = |key| settings.get::<i64>(key).is_some_and(|limit| limit != 0);
        is_set("defaultRetentionTimeInMinutes") && is_set("defaultRetentionSizeInMB")
    }
}
