//! Metadata catalogue of tenants, namespaces and topics with their properties. It keeps the store's records,
//! an in-memory table and the listing index consistent.
//!
//! Mutating methods block on disk I/O and must be called one at a time. Readers never wait for the disk. The
//! table uses about 200 bytes per topic, plus its properties as one string. Memory and start-up time grow
//! linearly with the number of topics.

mod load;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use weir_listing::{Index, Properties};
use weir_store::{Records, TopicId};
use weir_types::{Domain, NamespaceName, TopicName};

use crate::clock::now;
use crate::error::BrokerError;
use crate::limits::check_properties_of;

const TENANTS: &str = "tenants";
const NAMESPACES: &str = "namespaces";
const TOPICS: &str = "topics";
/// Table of deleted topics whose entries are not removed yet. The key is the name and the first id, because
/// another topic of the same name may be deleted in the meantime.
const PENDING_DELETIONS: &str = "doomed-topics";

/// Metadata of a base topic, as shown by listings and REST.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// The base name.
    pub name: TopicName,
    /// The partition count, or `None` if the topic is not partitioned.
    pub partitions: Option<u32>,
    /// The topic's properties.
    pub properties: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct TopicRecord {
    /// One id per partition, or a single id for a non-partitioned topic.
    ids: Box<[TopicId]>,
    partitioned: bool,
    properties: Properties,
    /// Creation time in milliseconds since the Unix epoch, or 0 if the record predates this field.
    #[serde(default)]
    created_at: u64,
    /// Whether this is an auto-created non-persistent topic. Such a topic is not stored, and is deleted when
    /// inactive.
    #[serde(skip)]
    is_ephemeral: bool,
}

impl TopicRecord {
    fn new(ids: Box<[TopicId]>) -> Self {
        Self { ids, created_at: now(), ..Self::default() }
    }

    fn partitions(&self) -> Option<u32> {
        self.partitioned.then(|| u32::try_from(self.ids.len()).unwrap_or(u32::MAX))
    }
}

/// The stored record of a tenant.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct TenantRecord {
    /// In milliseconds since the Unix epoch, or 0 if it is unknown.
    created_at: u64,
}

/// The stored record of a namespace. It is an empty object, so that fields can be added.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct EmptyRecord {}

type Topics = BTreeMap<TopicName, TopicRecord>;

#[derive(Default)]
struct CatalogueTable {
    tenants: BTreeMap<String, BTreeMap<NamespaceName, Topics>>,
}

/// A deleted topic whose data has not been removed yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingDeletion {
    /// Key of the record in `PENDING_DELETIONS`.
    key: String,
    /// Base name of the topic.
    pub(crate) name: String,
    /// Store ids of the topic's entry logs.
    pub(crate) ids: Vec<TopicId>,
}

/// Deletes a topic's record durably. The record is atomically replaced by a pending deletion, so a crash
/// cannot leave the topic half deleted.
pub(crate) fn mark_deleted(
    records: &Records,
    (table, name): (&str, &str),
    ids: Vec<TopicId>,
) -> Result<PendingDeletion, BrokerError> {
    // Ids are never reused, so the key is unique.
    let key = format!("{name} {}", ids.first().map_or(0, |id| id.0));
    records.replace((table, name), (PENDING_DELETIONS, &key), &ids)?;
    Ok(PendingDeletion { key, name: name.to_owned(), ids })
}

/// Deletes the record of a pending deletion after the topic's data has been removed.
pub(crate) fn complete_deletion(records: &Records, deletion: &PendingDeletion) -> Result<(), BrokerError> {
    Ok(records.delete(PENDING_DELETIONS, &deletion.key)?)
}

pub(crate) struct Catalogue {
    records: Records,
    index: Arc<Index>,
    max_partitions: u32,
    /// Held briefly, never across disk I/O.
    table: RwLock<CatalogueTable>,
    next_ephemeral_id: AtomicU64,
}

/// First id for ephemeral topics. The store's ids never reach it.
const FIRST_EPHEMERAL_ID: u64 = 1 << 63;

impl Catalogue {
    /// Returns whether a topic or namespace with this full name exists.
    pub(crate) fn exists(&self, name: &str) -> bool {
        let table = self.table.read();
        match name.contains("://") {
            true => TopicName::new(name).is_ok_and(|topic| table.topic(&topic).is_some()),
            false => NamespaceName::new(name).is_ok_and(|namespace| table.topics(&namespace).is_some()),
        }
    }

    /// Returns whether a topic with this name, given without a domain, exists in either domain.
    pub(crate) fn exists_in_any_domain(&self, name: &str) -> bool {
        [Domain::Persistent, Domain::NonPersistent]
            .iter()
            .any(|domain| self.exists(&format!("{}://{name}", domain.as_str())))
    }

    // ---- tenants and namespaces

    pub(crate) fn tenants(&self) -> Vec<String> {
        self.table.read().tenants.keys().cloned().collect()
    }

    pub(crate) fn create_tenant(&self, tenant: &str) -> Result<(), BrokerError> {
        // Validate the tenant name as the first segment of a namespace name.
        NamespaceName::new(&format!("{tenant}/default"))?;
        if self.table.read().tenants.contains_key(tenant) {
            return Err(BrokerError::AlreadyExists(format!("tenant {tenant}")));
        }
        let created_at = weir_model::timestamp(std::time::SystemTime::now());
        self.records.put(TENANTS, tenant, &TenantRecord { created_at })?;
        self.table.write().tenants.entry(tenant.to_owned()).or_default();
        Ok(())
    }

    pub(crate) fn tenant_created_at(&self, tenant: &str) -> Result<u64, BrokerError> {
        Ok(self.records.get::<TenantRecord>(TENANTS, tenant)?.unwrap_or_default().created_at)
    }

    pub(crate) fn delete_tenant(&self, tenant: &str) -> Result<(), BrokerError> {
        let namespaces = self.table.read().namespaces(tenant)?.len();
        if namespaces > 0 {
            return Err(BrokerError::InUse(format!(
                "tenant {tenant} is not empty (namespaces: {namespaces})"
            )));
        }
        self.records.delete(TENANTS, tenant)?;
        self.table.write().tenants.remove(tenant);
        Ok(())
    }

    pub(crate) fn namespaces(&self, tenant: &str) -> Result<Vec<NamespaceName>, BrokerError> {
        Ok(self.table.read().namespaces(tenant)?.keys().cloned().collect())
    }

    pub(crate) fn has_namespace(&self, namespace: &NamespaceName) -> bool {
        self.table.read().topics(namespace).is_some()
    }

    pub(crate) fn check_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        self.table.read().try_topics(namespace).map(drop)
    }

    pub(crate) fn create_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        if self.table.read().namespaces(namespace.tenant())?.contains_key(namespace) {
            return Err(BrokerError::AlreadyExists(format!("namespace {namespace}")));
        }
        self.records.put(NAMESPACES, namespace.as_str(), &EmptyRecord {})?;
        if let Some(tenant) = self.table.write().tenants.get_mut(namespace.tenant()) {
            tenant.entry(namespace.clone()).or_default();
        }
        Ok(())
    }

    pub(crate) fn delete_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        let topics = self.table.read().try_topics(namespace)?.len();
        if topics > 0 {
            return Err(BrokerError::InUse(format!("namespace {namespace} is not empty (topics: {topics})")));
        }
        self.records.delete(NAMESPACES, namespace.as_str())?;
        if let Some(tenant) = self.table.write().tenants.get_mut(namespace.tenant()) {
            tenant.remove(namespace);
        }
        Ok(())
    }

    // ---- topics

    pub(crate) fn info(&self, base: &TopicName) -> Option<TopicInfo> {
        self.table.read().topic(base).map(|record| info(base, record))
    }

    pub(crate) fn list(&self, namespace: &NamespaceName) -> Result<Vec<TopicInfo>, BrokerError> {
        Ok(self.table.read().try_topics(namespace)?.iter().map(|(name, record)| info(name, record)).collect())
    }

    /// Returns the names of all base topics.
    pub(crate) fn names(&self) -> Vec<TopicName> {
        let table = self.table.read();
        table.tenants.values().flat_map(BTreeMap::values).flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Returns the topics and partitions with these ids. Scans all topics.
    pub(crate) fn topics_with_ids(&self, ids: &HashSet<TopicId>) -> Vec<(TopicName, TopicId)> {
        let mut found = Vec::new();
        for (name, record) in self.table.read().tenants.values().flat_map(BTreeMap::values).flatten() {
            for (partition, id) in (0..).zip(&record.ids).filter(|(_, id)| ids.contains(id)) {
                let name = if record.partitioned { name.with_partition(partition) } else { name.clone() };
                found.push((name, *id));
            }
        }
        found
    }

    /// Returns a receiver that is notified of each change to a namespace's topics, after the change is
    /// visible here.
    pub(crate) fn changes(&self, namespace: &NamespaceName) -> watch::Receiver<u64> {
        self.index.changes(namespace)
    }

    /// Returns the number of base topics, and the number of topics with each partition counted separately.
    pub(crate) fn count(&self) -> (u64, u64) {
        let table = self.table.read();
        let topics = table.tenants.values().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
        topics.fold((0, 0), |(topics, partitions), record| (topics + 1, partitions + record.ids.len() as u64))
    }

    /// Returns the store id of a topic or partition, or `None` if it does not exist or is a partitioned base
    /// topic.
    pub(crate) fn id(&self, name: &TopicName) -> Option<TopicId> {
        let table = self.table.read();
        match name.partition() {
            None => table.topic(name).filter(|record| !record.partitioned)?.ids.first().copied(),
            Some(partition) => {
                let record = table.topic(&name.base()).filter(|record| record.partitioned)?;
                record.ids.get(partition as usize).copied()
            }
        }
    }

    pub(crate) fn create_topic(
        &self,
        name: &TopicName,
        partitions: Option<u32>,
        properties: BTreeMap<String, String>,
    ) -> Result<(), BrokerError> {
        check_properties_of("topic", &properties)?;
        let n = self.check_partitions(name, partitions)?;
        self.check_new(name)?;
        let (ids, partitioned) = (self.records.new_topic_ids(n)?.into(), partitions.is_some());
        self.put(name, TopicRecord { partitioned, properties: properties.into(), ..TopicRecord::new(ids) })
    }

    pub(crate) fn auto_create(&self, name: &TopicName) -> Result<(), BrokerError> {
        if name.domain() == Domain::Persistent {
            return self.create_topic(name, None, BTreeMap::new());
        }
        self.check_new(name)?;
        let ids = [TopicId(self.next_ephemeral_id.fetch_add(1, Ordering::Relaxed))].into();
        self.insert_in_memory(name, TopicRecord { is_ephemeral: true, ..TopicRecord::new(ids) });
        Ok(())
    }

    /// Auto-creates persistent topics in one write, skipping those that exist or cannot be created.
    /// Non-persistent topics need no write and are created individually.
    pub(crate) fn auto_create_all(
        &self,
        names: impl IntoIterator<Item = TopicName>,
    ) -> Result<(), BrokerError> {
        let is_new = |name: &TopicName| name.domain() == Domain::Persistent && self.check_new(name).is_ok();
        let names: Vec<TopicName> = names.into_iter().filter(is_new).collect();
        // A single topic is created individually, so that its client gets any error.
        if names.len() < 2 {
            return Ok(());
        }
        let ids = self.records.new_topic_ids(u32::try_from(names.len()).unwrap_or(u32::MAX))?;
        let created_at = now();
        let record = |id| TopicRecord { created_at, ids: [id].into(), ..TopicRecord::default() };
        let rows = names.iter().zip(&ids).map(|(name, id)| (name.as_str().to_owned(), record(*id)));
        self.records.put_all(TOPICS, rows)?;
        names.iter().zip(ids).for_each(|(name, id)| self.insert_in_memory(name, record(id)));
        Ok(())
    }

    /// Returns a topic's creation time in milliseconds since the Unix epoch, or 0 if unknown.
    pub(crate) fn created_at(&self, base: &TopicName) -> u64 {
        self.table.read().topic(base).map_or(0, |record| record.created_at)
    }

    /// Returns whether a topic is an auto-created non-persistent topic.
    pub(crate) fn is_ephemeral(&self, name: &TopicName) -> bool {
        self.table.read().topic(name).is_some_and(|record| record.is_ephemeral)
    }

    fn check_new(&self, name: &TopicName) -> Result<(), BrokerError> {
        if name.partition().is_some() {
            let reason =
                format!("{name} is a partition name; create the partitioned topic {} instead", name.base());
            return Err(BrokerError::NotAllowed(reason));
        }
        if self.table.read().try_topics(&name.namespace())?.contains_key(name) {
            return Err(BrokerError::AlreadyExists(format!("topic {name}")));
        }
        Ok(())
    }

    fn check_partitions(&self, base: &TopicName, partitions: Option<u32>) -> Result<u32, BrokerError> {
        match partitions {
            None => Ok(1),
            Some(0) => Err(BrokerError::Invalid("Number of partitions should be more than 0".to_owned())),
            Some(n) if n > self.max_partitions => Err(BrokerError::Invalid(format!(
                "too many partitions: the limit is {}, but {n} were requested",
                self.max_partitions
            ))),
            Some(n) => {
                // Clients address partitions by name, so the longest of those names must be valid too.
                TopicName::new(base.with_partition(n - 1).as_str())?;
                Ok(n)
            }
        }
    }

    pub(crate) fn change_properties(
        &self,
        base: &TopicName,
        change: impl FnOnce(&mut BTreeMap<String, String>),
    ) -> Result<(), BrokerError> {
        let record = self.record(base)?;
        let mut properties = record.properties.to_map();
        change(&mut properties);
        check_properties_of("topic", &properties)?;
        self.put(base, TopicRecord { properties: properties.into(), ..record })
    }

    /// Returns the previous number of partitions.
    pub(crate) fn update_partitions(&self, base: &TopicName, partitions: u32) -> Result<u32, BrokerError> {
        let record = self.record(base)?;
        let Some(current) = record.partitions() else {
            return Err(BrokerError::NotAllowed(format!("Topic {base} is not the partitioned topic.")));
        };
        self.check_partitions(base, Some(partitions))?;
        if partitions < current {
            let reason = format!("cannot reduce the partition count of topic {base} below {current}");
            return Err(BrokerError::Invalid(reason));
        }
        let mut ids = record.ids.into_vec();
        ids.extend(self.records.new_topic_ids(partitions - current)?);
        self.put(base, TopicRecord { ids: ids.into(), ..record })?;
        Ok(current)
    }

    /// Deletes a topic durably; see [`mark_deleted`]. A non-persistent topic leaves no data to remove.
    pub(crate) fn delete_topic(&self, base: &TopicName) -> Result<Option<PendingDeletion>, BrokerError> {
        let TopicRecord { ids, is_ephemeral, .. } = self.record(base)?;
        let deletion = match base.domain() {
            Domain::Persistent => Some(mark_deleted(&self.records, (TOPICS, base.as_str()), ids.into_vec())?),
            Domain::NonPersistent if is_ephemeral => None,
            Domain::NonPersistent => {
                self.records.delete(TOPICS, base.as_str())?;
                None
            }
        };
        if let Some(topics) = self.table.write().topics_mut(&base.namespace()) {
            topics.remove(base);
        }
        self.index.remove(base);
        Ok(deletion)
    }

    fn record(&self, base: &TopicName) -> Result<TopicRecord, BrokerError> {
        let table = self.table.read();
        table.topic(base).cloned().ok_or_else(|| BrokerError::TopicNotFound(base.to_string()))
    }

    fn put(&self, base: &TopicName, record: TopicRecord) -> Result<(), BrokerError> {
        self.records.put(TOPICS, base.as_str(), &record)?;
        self.insert_in_memory(base, TopicRecord { is_ephemeral: false, ..record });
        Ok(())
    }

    fn insert_in_memory(&self, base: &TopicName, record: TopicRecord) {
        let (partitions, properties) = (record.partitions(), record.properties.clone());
        let replaced = self
            .table
            .write()
            .topics_mut(&base.namespace())
            .and_then(|topics| topics.insert(base.clone(), record));
        if let Some(replaced) = replaced.filter(|replaced| replaced.properties != properties) {
            self.index.note_replaced(base, replaced.properties);
        }
        // Update the index last, so that a notified watcher finds the topic in the table.
        self.index.put(base, partitions, properties);
    }
}

impl CatalogueTable {
    fn namespaces(&self, tenant: &str) -> Result<&BTreeMap<NamespaceName, Topics>, BrokerError> {
        self.tenants.get(tenant).ok_or_else(|| BrokerError::TenantNotFound(tenant.to_owned()))
    }

    fn try_topics(&self, namespace: &NamespaceName) -> Result<&Topics, BrokerError> {
        self.topics(namespace).ok_or_else(|| BrokerError::NamespaceNotFound(namespace.to_string()))
    }

    fn topics(&self, namespace: &NamespaceName) -> Option<&Topics> {
        self.tenants.get(namespace.tenant())?.get(namespace)
    }

    fn topics_mut(&mut self, namespace: &NamespaceName) -> Option<&mut Topics> {
        self.tenants.get_mut(namespace.tenant())?.get_mut(namespace)
    }

    fn topic(&self, base: &TopicName) -> Option<&TopicRecord> {
        self.topics(&base.namespace())?.get(base)
    }
}

fn info(name: &TopicName, record: &TopicRecord) -> TopicInfo {
    TopicInfo { name: name.clone(), partitions: record.partitions(), properties: record.properties.to_map() }
}
