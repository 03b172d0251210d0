//! Topic unloading. Connected clients are told to reconnect, and find the topic in its persisted state.

use weir_store::RolloverCondition;
use weir_types::{NamespaceName, TopicName};

use super::{Broker, BrokerInner};
use crate::error::BrokerError;

impl Broker {
    /// Unloads a topic, or all its partitions. Does nothing for a topic that is not loaded. Clients reconnect
    /// automatically.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the store cannot be written.
    pub async fn unload_topic(&self, name: &TopicName) -> Result<(), BrokerError> {
        let name = name.clone();
        let unload = move |inner: &BrokerInner| {
            if inner.catalogue.id(&name).is_some() {
                return inner.unload(&name);
            }
            let Some(info) = inner.catalogue.info(&name) else {
                return Err(BrokerError::TopicNotFound(name.to_string()));
            };
            let mut partitions = 0..info.partitions.unwrap_or(0);
            partitions.try_for_each(|partition| inner.unload(&name.with_partition(partition)))
        };
        self.change(unload).await
    }

    /// Unloads all topics of a namespace, one at a time.
    ///
    /// # Errors
    /// Fails if the namespace does not exist or the store cannot be written.
    pub async fn unload_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        self.inner.catalogue.check_namespace(namespace)?;
        let loaded = self.loaded();
        let names = loaded.iter().map(|topic| topic.name()).filter(|name| name.namespace() == *namespace);
        for name in names.cloned().collect::<Vec<_>>() {
            self.change(move |inner| inner.unload(&name)).await?;
        }
        Ok(())
    }
}

impl BrokerInner {
    /// Unloads a topic and waits until its state is persisted. The caller must hold the change lock, so that
    /// the topic cannot be reloaded earlier.
    pub(super) fn unload(&self, name: &TopicName) -> Result<(), BrokerError> {
        let Some(topic) = self.loaded.write().remove(name) else { return Ok(()) };
        topic.unload().iter().for_each(|subscription| subscription.wait_for_final_write());
        if topic.is_persistent() {
            // The roll queues behind the producers' in-flight appends, which the next load of the topic must
            // see.
            self.context.log.roll(topic.core().id, RolloverCondition::IfDue)?;
        }
        Ok(())
    }
}
