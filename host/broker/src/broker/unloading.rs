//! Letting go of topics that are in memory. Whoever uses one is told to come again, and finds it as it was written.

use weir_filter::{NamespaceName, TopicName};
use weir_store::Roll;

use super::{Broker, Inner};
use crate::error::BrokerError;

impl Broker {
    /// Lets go of a topic, or of all its partitions; one that is not loaded stays so. Its clients come back by themselves.
    ///
    /// # Errors
    /// When it does not exist, or the store cannot write.
    pub async fn unload_topic(&self, name: &TopicName) -> Result<(), BrokerError> {
        let name = name.clone();
        let unload = move |inner: &Inner| {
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

    /// Lets go of all topics of a namespace, one after another.
    ///
    /// # Errors
    /// When it does not exist, or the store cannot write.
    pub async fn unload_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        if !self.has_namespace(namespace) {
            return Err(BrokerError::NamespaceNotFound(namespace.to_string()));
        }
        let loaded = self.loaded();
        let names = loaded.iter().map(|topic| topic.name()).filter(|name| name.namespace() == *namespace);
        for name in names.cloned().collect::<Vec<_>>() {
            self.change(move |inner| inner.unload(&name)).await?;
        }
        Ok(())
    }
}

impl Inner {
    /// To be called while nothing else changes: who asks for it from here on loads it anew, once what it knows is written.
    pub(super) fn unload(&self, name: &TopicName) -> Result<(), BrokerError> {
        let Some(topic) = self.loaded.write().remove(name) else { return Ok(()) };
        topic.leave_offloading();
        topic.unload().iter().for_each(|subscription| subscription.wait_until_written());
        if topic.is_persistent() {
            // It stands in line behind what its producers still had under way, of which the next one has to know.
            self.engine.log.roll(topic.core().id, Roll::IfDue)?;
        }
        Ok(())
    }
}
