//! The roles that subscriptions serve, for operators. Consumers claim them in [`admission`](crate::delivery::admission).

use tracing::warn;
use weir_filter::Policy;
use weir_inspect::{SubscriptionRoles, ToolError};
use weir_types::TopicName;

use crate::Gateway;

impl Gateway {
    /// Returns the roles of a subscription's consumers on this instance, and `with_record` the one that it serves.
    ///
    /// # Errors
    /// Fails if the record cannot be read.
    pub async fn roles(
        &self,
        topic: &TopicName,
        subscription: &str,
        with_record: bool,
    ) -> Result<SubscriptionRoles, ToolError> {
        let recorded =
            if with_record { self.records.role(topic, subscription, None).await } else { Ok(None) };
        let recorded = recorded
            .map_err(|error| ToolError::Cluster(format!("cannot read the subscription's role: {error}")))?;
        Ok(SubscriptionRoles { recorded, connected: self.roster.of(topic, subscription) })
    }

    /// Makes a subscription of all partitions of a topic serve a role.
    ///
    /// # Errors
    /// Fails if that cannot be recorded.
    pub async fn assign_role(
        &self,
        topic: &TopicName,
        subscription: &str,
        role: &str,
    ) -> Result<(), ToolError> {
        let recorded = self.records.set_role(topic, subscription, Some(Some(role.to_owned()))).await;
        recorded
            .map_err(|error| ToolError::Cluster(format!("cannot record the subscription's role: {error}")))
    }

    /// Forgets the role of a subscription that has been deleted.
    pub(crate) async fn forget_role(&self, topic: &TopicName, subscription: &str) {
        if let Err(error) = self.records.set_role(topic, subscription, None).await {
            warn!(%topic, subscription, %error, "cannot forget the role of a deleted subscription");
        }
    }

    /// Returns the required bindings as they apply to a subscription. Nobody is exempt while its role is unknown.
    pub(crate) async fn policy_of(&self, topic: &TopicName, subscription: &str) -> Policy {
        let strictest = self.bindings.policy(topic, None);
        if !strictest.depends_on_role() {
            return strictest;
        }
        let record =
            self.records.role(topic, subscription, None).await.unwrap_or_default().unwrap_or_default();
        self.bindings.policy(topic, strictest.owner(&record))
    }
}
