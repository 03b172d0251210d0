//! Tenants, namespaces and topics: creating, changing, listing and deleting them.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::access::GrantScope;
use weir_types::{NamespaceName, TopicName};

use super::{Broker, BrokerInner};
use crate::catalogue::{Catalogue, TopicInfo};
use crate::error::BrokerError;
use crate::policies::PolicyScope;
use crate::position::SubscriptionStart;
use crate::schemas::SchemaRegistry;
use crate::subscription::required::delete_roles;
use crate::topic::Topic;
use crate::topic_core::TopicLifecycle;

impl Broker {
    /// Returns the tenant names, sorted.
    pub fn tenants(&self) -> Vec<String> {
        self.inner.catalogue.tenants()
    }

    /// Creates a tenant.
    ///
    /// # Errors
    /// Fails if the tenant exists or its name is invalid.
    pub async fn create_tenant(&self, tenant: &str) -> Result<(), BrokerError> {
        let tenant = tenant.to_owned();
        self.change(move |inner| inner.catalogue.create_tenant(&tenant)).await
    }

    /// Returns when a tenant was created, in milliseconds since the Unix epoch, or 0 if that is unknown. Blocks.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn tenant_created_at(&self, tenant: &str) -> Result<u64, BrokerError> {
        self.inner.catalogue.tenant_created_at(tenant)
    }

    /// Deletes an empty tenant.
    ///
    /// # Errors
    /// Fails if the tenant does not exist or has namespaces.
    pub async fn delete_tenant(&self, tenant: &str) -> Result<(), BrokerError> {
        let tenant = tenant.to_owned();
        self.change(move |inner| {
            inner.catalogue.delete_tenant(&tenant)?;
            inner.grants.delete(&GrantScope::Tenant(tenant))
        })
        .await
    }

    /// See [`weir_store::Offload::claim`]. Blocks.
    ///
    /// # Errors
    /// Fails if no object store is configured, or the store cannot be written.
    pub fn claim_objects(&self) -> Result<(), BrokerError> {
        Ok(self.inner.context.offloads.store.claim()?)
    }

    /// Returns the namespaces of a tenant, sorted.
    ///
    /// # Errors
    /// Fails if the tenant does not exist.
    pub fn namespaces(&self, tenant: &str) -> Result<Vec<NamespaceName>, BrokerError> {
        self.inner.catalogue.namespaces(tenant)
    }

    /// Returns whether the namespace exists.
    pub fn has_namespace(&self, namespace: &NamespaceName) -> bool {
        self.inner.catalogue.has_namespace(namespace)
    }

    /// Creates a namespace.
    ///
    /// # Errors
    /// Fails if the namespace exists or its tenant does not.
    pub async fn create_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        let namespace = namespace.clone();
        self.change(move |inner| inner.catalogue.create_namespace(&namespace)).await
    }

    /// Deletes an empty namespace.
    ///
    /// # Errors
    /// Fails if the namespace does not exist or has topics.
    pub async fn delete_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        let namespace = namespace.clone();
        self.change(move |inner| {
            inner.catalogue.delete_namespace(&namespace)?;
            inner.grants.delete(&GrantScope::Namespace(namespace.clone()))?;
            inner.context.schemas.purge_namespace(&namespace)?;
            inner.delete_policies(&PolicyScope::Namespace(namespace))
        })
        .await
    }

    /// Creates a partitioned or non-partitioned topic. The topic is durable and listed when this returns.
    ///
    /// # Errors
    /// Fails if the topic exists, its namespace does not, the name is that of a partition, or there are too
    /// many partitions or properties.
    pub async fn create_topic(
        &self,
        name: &TopicName,
        partitions: Option<u32>,
        properties: BTreeMap<String, String>,
    ) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.catalogue.create_topic(&name, partitions, properties)).await
    }

    /// Returns a topic's partition count, or `None` if it is not partitioned. A missing topic counts as
    /// non-partitioned if `create` is true and auto-creation is enabled; this call does not create it.
    ///
    /// # Errors
    /// Fails if the topic does not exist and cannot be auto-created.
    pub fn partitions(&self, name: &TopicName, create: bool) -> Result<Option<u32>, BrokerError> {
        if let Some(info) = self.inner.catalogue.info(name) {
            return Ok(info.partitions);
        }
        self.inner.catalogue.check_namespace(&name.namespace())?;
        let may_auto_create = create && self.options().auto_create_topics && name.partition().is_none();
        if may_auto_create || self.inner.catalogue.id(name).is_some() {
            return Ok(None);
        }
        Err(BrokerError::TopicNotFound(name.to_string()))
    }

    /// Returns the metadata of a base topic.
    pub fn info(&self, name: &TopicName) -> Option<TopicInfo> {
        self.inner.catalogue.info(name)
    }

    /// Returns the base topics of a namespace, sorted by name.
    ///
    /// # Errors
    /// Fails if the namespace does not exist.
    pub fn list(&self, namespace: &NamespaceName) -> Result<Vec<TopicInfo>, BrokerError> {
        self.inner.catalogue.list(namespace)
    }

    /// Merges `properties` into the topic's properties. The change is durable and visible to listings when
    /// this returns.
    ///
    /// # Errors
    /// Fails if the topic does not exist or would have too many properties.
    pub async fn update_properties(
        &self,
        name: &TopicName,
        properties: BTreeMap<String, String>,
    ) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.catalogue.change_properties(&name, |all| all.extend(properties))).await
    }

    /// Removes a topic property. A missing key is not an error.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn remove_property(&self, name: &TopicName, key: &str) -> Result<(), BrokerError> {
        let (name, key) = (name.clone(), key.to_owned());
        self.change(move |inner| inner.catalogue.change_properties(&name, |all| drop(all.remove(&key)))).await
    }

    /// Increases the partition count of a partitioned topic. Subscriptions that have properties are created on the
    /// new partitions, because clients would create them without, and filters depend on them.
    ///
    /// # Errors
    /// Fails if the topic does not exist or is not partitioned ([`BrokerError::NotAllowed`]), or if the count
    /// is lower than before or above the limit ([`BrokerError::Invalid`]).
    pub async fn update_partitions(&self, name: &TopicName, partitions: u32) -> Result<(), BrokerError> {
        let base = name.clone();
        let previous = self.change(move |inner| inner.catalogue.update_partitions(&base, partitions)).await?;
        let inherited = self.topic(&name.with_partition(0), false).await?.stored_subscription_properties();
        for partition in previous..partitions {
            for (subscription, properties) in &inherited {
                let topic = self.topic(&name.with_partition(partition), false).await?;
                let start = SubscriptionStart::Earliest;
                match topic.create_subscription_with(subscription, start, properties.clone()).await {
                    // A client was faster.
                    Err(BrokerError::AlreadyExists(_)) => {
                        topic.set_subscription_properties(subscription, properties.clone()).await?;
                    }
                    result => result?,
                }
            }
        }
        Ok(())
    }

    /// Deletes a base topic with its partitions, entries and cursors. With `force`, closes its producers and
    /// consumers first. The deletion is permanent when this returns; disk space is reclaimed in the
    /// background.
    ///
    /// # Errors
    /// Fails if the topic does not exist, is a single partition, or has producers or consumers and `force` is
    /// false.
    pub async fn delete_topic(&self, name: &TopicName, force: bool) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.delete(&name, force)).await
    }
}

impl BrokerInner {
    pub(super) fn delete(&self, base: &TopicName, force: bool) -> Result<(), BrokerError> {
        if base.partition().is_some() && self.catalogue.id(base).is_some() {
            let reason = format!("cannot delete the single partition {base}; delete {} instead", base.base());
            return Err(BrokerError::NotAllowed(reason));
        }
        let info = self.catalogue.info(base).ok_or_else(|| BrokerError::TopicNotFound(base.to_string()))?;
        let names: Vec<TopicName> = match info.partitions {
            None => vec![base.clone()],
            Some(n) => (0..n).map(|partition| base.with_partition(partition)).collect(),
        };
        let topics: Vec<Arc<Topic>> = {
            let loaded = self.loaded.read();
            names.iter().filter_map(|name| loaded.get(name).cloned()).collect()
        };
        if !force {
            let users = topics.iter().map(|topic| topic.client_counts());
            let (producers, consumers) = users.fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1));
            if producers + consumers > 0 {
                let reason =
                    format!("topic {base} is in use (producers: {producers}, consumers: {consumers})");
                return Err(BrokerError::InUse(reason));
            }
        }
        let closed: Vec<_> = topics.iter().flat_map(|topic| topic.close(TopicLifecycle::Deleting)).collect();
        let deleted = self.catalogue.delete_topic(base);
        let end = if deleted.is_ok() { TopicLifecycle::Deleted } else { TopicLifecycle::Unloaded };
        for topic in &topics {
            topic.core().lifecycle.send_replace(end);
        }
        for subscription in closed {
            if deleted.is_err() {
                // The topic will be reloaded, and its cursor must include the acknowledgements confirmed to
                // clients.
                subscription.wait_for_final_write();
            }
            subscription.disable_cursor_writes();
        }
        // Unload even after a failure: a closed topic is unusable and must be reloaded.
        let mut loaded = self.loaded.write();
        for name in &names {
            loaded.remove(name);
        }
        if let Some(pending_deletion) = deleted? {
            self.removal.add(pending_deletion);
        }
        // After a crash at this point, the next start deletes the grants, schemas and policies.
        self.grants.delete(&GrantScope::Topic(base.clone()))?;
        delete_roles(&self.context.records, base)?;
        delete_unshared_schemas(&self.catalogue, &self.context.schemas, base)?;
        self.delete_policies(&PolicyScope::Topic(base.clone()))
    }

    fn delete_policies(&self, scope: &PolicyScope) -> Result<(), BrokerError> {
        self.context.offloads.policies.delete(scope)?;
        self.context.policies.delete(scope)
    }
}

/// Deletes the schemas of a deleted topic, unless a topic of the same name in the other domain shares them.
pub(super) fn delete_unshared_schemas(
    catalogue: &Catalogue,
    schemas: &SchemaRegistry,
    topic: &TopicName,
) -> Result<(), BrokerError> {
    match catalogue.exists_in_any_domain(topic.without_domain()) {
        true => Ok(()),
        false => schemas.purge(topic),
    }
}
