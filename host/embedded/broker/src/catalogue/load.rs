//! Loading the catalogue and the listing index from the store at start-up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::RwLock;
use weir_listing::Index;
use weir_store::{EntryLog, Records, TopicId};
use weir_types::{NamespaceName, TopicName};

use super::{
    Catalogue, CatalogueTable, EmptyRecord, FIRST_EPHEMERAL_ID, NAMESPACES, PENDING_DELETIONS,
    PendingDeletion, TENANTS, TOPICS, TopicRecord,
};
use crate::error::BrokerError;

impl Catalogue {
    pub(crate) fn open(
        records: Records,
        log: &dyn EntryLog,
        index: Arc<Index>,
        max_partitions: u32,
    ) -> Result<(Self, Vec<PendingDeletion>), BrokerError> {
        let mut deletions = Vec::new();
        for (key, ids) in records.scan::<Vec<TopicId>>(PENDING_DELETIONS, "")? {
            let name = key.split(' ').next().unwrap_or_default().to_owned();
            tracing::info!(topic = name, "resuming data removal of deleted topic");
            deletions.push(PendingDeletion { key, name, ids });
        }
        let known: BTreeSet<TopicId> = deletions.iter().flat_map(|deletion| &deletion.ids).copied().collect();
        let ids: Vec<TopicId> = log.marked_deleted()?.into_iter().filter(|id| !known.contains(id)).collect();
        if !ids.is_empty() {
            deletions.push(PendingDeletion { key: String::new(), name: String::new(), ids });
        }
        let mut table = CatalogueTable::default();
        for (tenant, EmptyRecord {}) in records.scan(TENANTS, "")? {
            table.tenants.entry(tenant).or_default();
        }
        for (namespace, EmptyRecord {}) in records.scan(NAMESPACES, "")? {
            let namespace = NamespaceName::new(&namespace)?;
            let tenant = table.tenants.entry(namespace.tenant().to_owned()).or_default();
            tenant.entry(namespace).or_default();
        }
        table.read(&records, &index)?;
        let (table, next_ephemeral_id) = (RwLock::new(table), AtomicU64::new(FIRST_EPHEMERAL_ID));
        Ok((Self { records, index, max_partitions, table, next_ephemeral_id }, deletions))
    }
}

impl CatalogueTable {
    /// Loads all topics in name order. This thread reads the records while a second thread fills the index
    /// and the table, which takes about as long.
    fn read(&mut self, records: &Records, index: &Index) -> Result<(), BrokerError> {
        /// Topics per batch sent to the second thread, and the capacity of the channel in batches.
        const BATCH_SIZE: usize = 4096;
        const MAX_QUEUED_BATCHES: usize = 16;
        std::thread::scope(|scope| {
            let (sender, batches) =
                std::sync::mpsc::sync_channel::<Vec<(TopicName, TopicRecord)>>(MAX_QUEUED_BATCHES);
            scope.spawn(move || {
                let mut topics = Vec::new();
                index.load(batches.into_iter().flatten().map(|(name, record)| {
                    let index_entry = (name.clone(), record.partitions(), record.properties.clone());
                    topics.push((name, record));
                    index_entry
                }));
                self.fill(topics);
            });
            let mut batch = Vec::with_capacity(BATCH_SIZE);
            records.visit(TOPICS, "", |name, record| {
                batch.push((TopicName::new(name)?, record));
                if batch.len() == BATCH_SIZE {
                    // The receiver ends early only by a panic, which the scope propagates.
                    let _panicked =
                        sender.send(std::mem::replace(&mut batch, Vec::with_capacity(BATCH_SIZE)));
                }
                Ok::<_, BrokerError>(())
            })?;
            let _panicked = sender.send(batch);
            Ok(())
        })
    }

    /// Inserts topics that are sorted by name. Building a map from sorted input is many times faster.
    fn fill(&mut self, topics: Vec<(TopicName, TopicRecord)>) {
        let mut topics = topics.into_iter().peekable();
        while let Some(namespace) = topics.peek().map(|(name, _)| name.namespace()) {
            let in_namespace = std::iter::from_fn(|| topics.next_if(|(name, _)| name.is_in(&namespace)));
            let mut in_namespace: BTreeMap<_, _> = in_namespace.collect();
            let tenant = self.tenants.entry(namespace.tenant().to_owned()).or_default();
            // A namespace with topics in both domains appears in two runs.
            tenant.entry(namespace).or_default().append(&mut in_namespace);
        }
    }
}
