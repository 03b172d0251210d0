//! Reading and changing the policies of namespaces and topics.

use std::sync::Arc;

use weir_types::TopicName;

use super::Broker;
use crate::error::BrokerError;
use crate::policies::{PolicyScope, TopicPolicy, TopicRule};
use crate::tasks::blocking;

impl Broker {
    /// Returns the policy of a namespace or topic, which is empty if none is set.
    ///
    /// # Errors
    /// Fails if the namespace or topic does not exist.
    pub fn topic_policy(&self, scope: &PolicyScope) -> Result<TopicPolicy, BrokerError> {
        self.check_exists(scope)?;
        Ok(self.context().policies.get(scope))
    }

    /// Returns a topic's effective policy, merged from all levels.
    pub fn topic_rule(&self, topic: &TopicName) -> TopicRule {
        self.context().policies.rule(topic)
    }

    /// Updates the policy of a namespace or topic. The change is active and durable when this returns.
    ///
    /// # Errors
    /// Fails if the namespace or topic does not exist.
    pub async fn change_topic_policy(
        self: &Arc<Self>,
        scope: PolicyScope,
        change: impl FnOnce(&mut TopicPolicy) + Send + 'static,
    ) -> Result<(), BrokerError> {
        let broker = Arc::clone(self);
        let work = move || {
            broker.context().policies.change(&scope, || broker.check_exists(&scope), change)?;
            // If this fails, the topic's next maintenance applies the policy.
            broker.loaded().iter().try_for_each(|topic| topic.core().apply_deduplication_policy())
        };
        blocking("a policy change", work).await
    }

    pub(crate) fn check_exists(&self, scope: &PolicyScope) -> Result<(), BrokerError> {
        match scope {
            PolicyScope::Namespace(namespace) => self.inner.catalogue.check_namespace(namespace),
            PolicyScope::Topic(topic) if self.info(&topic.base()).is_none() => {
                Err(BrokerError::TopicNotFound(topic.to_string()))
            }
            PolicyScope::Topic(_) => Ok(()),
        }
    }
}
