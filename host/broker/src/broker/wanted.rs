//! Topic loading and auto-creation. Missing topics that clients request concurrently are created in one
//! write.

use std::sync::Arc;

use weir_filter::TopicName;

use super::{Broker, Inner};
use crate::error::BrokerError;
use crate::topic::Topic;

/// Registers a missing topic for auto-creation. If the client leaves before the topic is created, no topic is
/// left behind.
struct Want<'i> {
    inner: &'i Inner,
    name: &'i TopicName,
}

impl<'i> Want<'i> {
    fn new(inner: &'i Inner, name: &'i TopicName) -> Self {
        inner.wanted.lock().insert(name.clone());
        Self { inner, name }
    }
}

impl Drop for Want<'_> {
    fn drop(&mut self) {
        // Other clients that wait for the same topic create it when their own change runs.
        self.inner.wanted.lock().remove(self.name);
    }
}

impl Broker {
    /// Loads and returns a non-partitioned topic or one partition. Creates a missing topic if `create` is
    /// true and auto-creation is enabled.
    ///
    /// A name with a partition suffix (`-partition-3`) always denotes a partition. It exists if its base
    /// topic has enough partitions, and is never auto-created.
    ///
    /// # Errors
    /// Fails if the topic does not exist and cannot be auto-created, or is a partitioned base topic.
    pub async fn topic(&self, name: &TopicName, create: bool) -> Result<Arc<Topic>, BrokerError> {
        if let Some(topic) = self.inner.loaded.read().get(name) {
            return Ok(topic.wanted());
        }
        let create = create && self.options().auto_create_topics;
        let is_missing =
            move |inner: &Inner, name: &TopicName| create && inner.catalogue.info(&name.base()).is_none();
        let _wanted = is_missing(&self.inner, name).then(|| Want::new(&self.inner, name));
        let name = name.clone();
        let load = move |inner: &Inner| {
            // Loading an existing topic does not trigger the write, so more creations can accumulate in the
            // meantime.
            if is_missing(inner, &name) {
                inner.create_wanted();
            }
            inner.load(&name, create).map(|topic| topic.wanted())
        };
        self.change(load).await
    }

    /// Resolves once the non-partitioned topic or partition exists.
    pub fn created(&self, name: &TopicName) -> impl Future<Output = ()> + Send + use<> {
        let (inner, name) = (Arc::clone(&self.inner), name.clone());
        async move {
            let mut changes = inner.catalogue.changes(&name.namespace());
            while inner.catalogue.id(&name).is_none() {
                // The index lives as long as the broker.
                changes.changed().await.unwrap_or(());
            }
        }
    }

    /// Returns the number of topics that are waiting to be auto-created.
    #[cfg(test)]
    pub(crate) fn wanted(&self) -> usize {
        self.inner.wanted.lock().len()
    }
}

impl Inner {
    /// Creates all pending topics in one write. A topic that is skipped here is created or rejected when its
    /// own change runs.
    fn create_wanted(&self) {
        let wanted = std::mem::take(&mut *self.wanted.lock());
        if let Err(error) = self.catalogue.create_all_for_use(wanted) {
            tracing::debug!(%error, "failed to auto-create topics in one write");
        }
    }
}
