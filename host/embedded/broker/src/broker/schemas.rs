//! Schema administration, for topics that need not be loaded.

use std::sync::Arc;

use weir_pipeline::SchemaSource;
use weir_schema::Schema;
use weir_types::TopicName;

use super::Broker;
use crate::error::BrokerError;
use crate::schemas::{SchemaRegistry, TopicSchema};
use crate::tasks::blocking;

impl Broker {
    /// Returns the schemas as filters see them.
    pub fn schema_source(&self) -> Arc<dyn SchemaSource> {
        self.context().schemas.clone()
    }

    async fn with_schemas<T: Send + 'static>(
        &self,
        topic: &TopicName,
        work: impl FnOnce(&SchemaRegistry, &TopicName) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let (context, topic) = (Arc::clone(&self.inner.context), topic.clone());
        blocking("a schema operation", move || work(&context.schemas, &topic)).await
    }

    /// Returns a topic's schemas, oldest first. The list is empty if the topic does not exist.
    pub async fn schemas(&self, topic: &TopicName) -> Result<Vec<TopicSchema>, BrokerError> {
        self.with_schemas(topic, |schemas, topic| Ok(schemas.read(topic)?.0)).await
    }

    /// Returns one version of a topic's schema, or the latest if `version` is `None`.
    pub async fn schema(
        &self,
        topic: &TopicName,
        version: Option<u64>,
    ) -> Result<Option<TopicSchema>, BrokerError> {
        self.with_schemas(topic, move |schemas, topic| schemas.read_one(topic, version)).await
    }

    /// Registers a schema for a topic, which need not exist yet, and returns its version.
    ///
    /// # Errors
    /// Returns [`BrokerError::Schema`] if the schema is invalid or incompatible with the topic's schemas.
    /// Also fails if the namespace does not exist.
    pub async fn add_schema(&self, topic: &TopicName, schema: Schema) -> Result<u64, BrokerError> {
        self.inner.catalogue.check_namespace(&topic.namespace())?;
        let compatibility = self.topic_rule(topic).schema_compatibility;
        self.with_schemas(topic, move |schemas, topic| schemas.add(topic, &schema, compatibility)).await
    }

    /// Deletes a topic's schemas and returns the version of the deletion marker, which prevents the reuse of
    /// versions.
    pub async fn delete_schemas(&self, topic: &TopicName) -> Result<u64, BrokerError> {
        self.with_schemas(topic, SchemaRegistry::delete).await
    }
}
