//! Schema administration, for topics that need not be loaded.

use std::sync::Arc;

use weir_schema::Schema;
use weir_types::TopicName;

use super::Broker;
use crate::error::BrokerError;
use crate::schemas::TopicSchema;
use crate::tasks::blocking;

impl Broker {
    async fn with_schemas<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let broker = Arc::clone(self);
        blocking("a schema operation", move || work(&broker)).await
    }

    /// Returns a topic's schemas, oldest first. The list is empty if the topic does not exist.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn schemas(self: &Arc<Self>, topic: &TopicName) -> Result<Vec<TopicSchema>, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| Ok(broker.context().schemas.read(&topic)?.0)).await
    }

    /// Returns one version of a topic's schema, or the latest if `version` is `None`.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn schema(
        self: &Arc<Self>,
        topic: &TopicName,
        version: Option<u64>,
    ) -> Result<Option<TopicSchema>, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| broker.context().schemas.read_one(&topic, version)).await
    }

    /// Registers a schema for a topic, which need not exist yet, and returns its version.
    ///
    /// # Errors
    /// Returns [`BrokerError::Schema`] if the schema is invalid or incompatible with the topic's schemas.
    /// Also fails if the namespace does not exist.
    pub async fn add_schema(self: &Arc<Self>, topic: &TopicName, schema: Schema) -> Result<u64, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| {
            if !broker.has_namespace(&topic.namespace()) {
                return Err(BrokerError::NamespaceNotFound(topic.namespace().to_string()));
            }
            let rule = broker.topic_rule(&topic);
            broker.context().schemas.add(&topic, &schema, rule.schema_compatibility)
        })
        .await
    }

    /// Deletes a topic's schemas and returns the version of the deletion marker, which prevents the reuse of
    /// versions.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub async fn delete_schemas(self: &Arc<Self>, topic: &TopicName) -> Result<u64, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| broker.context().schemas.delete(&topic)).await
    }

    /// Deletes a topic's schemas and version history, so that versions start at 0 again.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub async fn purge_schemas(self: &Arc<Self>, topic: &TopicName) -> Result<(), BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| broker.context().schemas.purge(&topic)).await
    }
}
