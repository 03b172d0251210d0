//! Schema registry. Schemas are stored by version, and each new one is checked for compatibility.
//! `weir-schema` implements the check, and the [policy](crate::policies) sets its strictness.
//!
//! As in Pulsar, a topic shares its schemas with its partitions and with the non-persistent topic of the same
//! name. Schemas are cached only for filters, so the cost of connecting a producer grows linearly with the
//! number of versions, up to [`MAX_VERSIONS`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use weir_filter::PayloadRules;
use weir_pipeline::{MAX_SCHEMA_VERSIONS, SchemaSource};
use weir_schema::decode::{FormatSpec, has_moved_fields};
use weir_schema::{Compatibility, Schema, SchemaError};
use weir_store::Records;
use weir_types::{NamespaceName, TopicName};

use crate::clock::now;
use crate::error::BrokerError;

/// Maximum number of schema versions per topic. All of them are read when a producer connects.
pub const MAX_VERSIONS: usize = 1_000;

/// Maximum total size of a topic's schema definitions, in bytes.
pub const MAX_TOTAL_DEFINITION_BYTES: usize = 16 * 1024 * 1024;

/// Maximum size of one definition including its properties, in bytes. Other registrations wait while it is
/// checked.
pub const MAX_DEFINITION_BYTES: usize = 512 * 1024;

/// Capacity of the cache for filters.
const CACHE_BYTES: u64 = 32 << 20;

const SCHEMAS: &str = "schemas";

/// One version of a topic's schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSchema {
    /// The version, counted from 0. A deletion also uses up a version.
    pub version: u64,
    /// Registration time in milliseconds since the Unix epoch.
    pub registered_at: u64,
    /// The schema definition.
    pub schema: Schema,
}

#[derive(Serialize, Deserialize)]
struct SchemaRecord<S = Schema> {
    since: u64,
    /// `None` marks the deletion of all earlier versions.
    schema: Option<S>,
}

/// The schemas of all topics. All methods block on disk I/O.
pub(crate) struct SchemaRegistry {
    records: Records,
    /// Serializes changes. Held across disk I/O.
    change_lock: Mutex<()>,
    /// Versions by `purges` and the key of their record, and the latest by `changes` and the topic's prefix.
    cache: Cache<(u64, String), Option<Arc<Schema>>, SchemaWeighter>,
    /// Whether a topic's versions have moved their fields, with the same keys as its latest.
    moved: Cache<(u64, String), bool>,
    /// The number of purges. Only a purge lets a version be used again.
    purges: AtomicU64,
    /// The number of changes of any kind.
    changes: AtomicU64,
    rules: Arc<PayloadRules>,
}

/// Number of topics for which the comparison of their versions is kept.
const CACHED_TOPICS: usize = 4096;

#[derive(Clone)]
struct SchemaWeighter;

impl Weighter<(u64, String), Option<Arc<Schema>>> for SchemaWeighter {
    fn weight(&self, (_, key): &(u64, String), schema: &Option<Arc<Schema>>) -> u64 {
        const OVERHEAD_BYTES: usize = 256;
        (OVERHEAD_BYTES + key.len() + schema.as_deref().map_or(0, Schema::size)) as u64
    }
}

impl SchemaSource for SchemaRegistry {
    /// Also finds deleted versions, because their messages may still be stored.
    fn get(&self, topic: &TopicName, version: u64) -> Result<Option<Arc<Schema>>, String> {
        let key = (self.purges.load(Ordering::Acquire), key(topic, version));
        if let Some(cached) = self.cache.get(&key) {
            return Ok(cached);
        }
        let record = self.records.get::<SchemaRecord>(SCHEMAS, &key.1).map_err(|error| error.to_string())?;
        let Some(schema) = record.and_then(|record| record.schema).map(Arc::new) else { return Ok(None) };
        self.cache.insert(key, Some(Arc::clone(&schema)));
        Ok(Some(schema))
    }

    fn latest(&self, topic: &TopicName) -> Result<FormatSpec, String> {
        let key = (self.changes.load(Ordering::Acquire), prefix(topic));
        let read = || self.read_one(topic, None).map(|found| found.map(|found| Arc::new(found.schema)));
        let latest = self.cache.get_or_insert_with(&key, read).map_err(|error| error.to_string())?;
        let compare = || {
            let mut has_moved = false;
            let moves = |it: &Schema| latest.as_ref().is_some_and(|latest| has_moved_fields(it, latest));
            self.visit(topic, |_, record| has_moved = has_moved || record.schema.as_ref().is_some_and(moves))
                .map(|_| has_moved)
        };
        let has_moved_fields =
            latest.is_some() && self.moved.get_or_insert_with(&key, compare).map_err(|it| it.to_string())?;
        Ok(FormatSpec { writer: None, latest, has_moved_fields, settings: self.rules.of(topic) })
    }

    fn versions(&self, topic: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, String> {
        let mut versions = VecDeque::new();
        let visited = self.visit(topic, |version, record| {
            versions.extend(record.schema.map(|schema| (version, Arc::new(schema))));
            versions.drain(..versions.len().saturating_sub(MAX_SCHEMA_VERSIONS as usize));
        });
        visited.map(|_| versions.into()).map_err(|error| error.to_string())
    }
}

fn key(topic: &TopicName, version: u64) -> String {
    format!("{}{version:016x}", prefix(topic))
}

/// Returns the key prefix of a topic's records. Topic names cannot contain a newline.
fn prefix(topic: &TopicName) -> String {
    format!("{}\n", topic.base().without_domain())
}

impl SchemaRegistry {
    pub(crate) fn new(records: Records, rules: Arc<PayloadRules>) -> Self {
        let cache = Cache::with_weighter(256, CACHE_BYTES, SchemaWeighter);
        Self {
            records,
            change_lock: Mutex::new(()),
            cache,
            moved: Cache::new(CACHED_TOPICS),
            purges: AtomicU64::new(0),
            changes: AtomicU64::new(0),
            rules,
        }
    }

    /// Returns a topic's schemas, oldest first, and the next free version.
    pub(crate) fn read(&self, topic: &TopicName) -> Result<(Vec<TopicSchema>, u64), BrokerError> {
        let mut existing = Vec::new();
        let next = self.visit(topic, |version, SchemaRecord { since, schema }| match schema {
            Some(schema) => existing.push(TopicSchema { version, registered_at: since, schema }),
            None => existing.clear(),
        })?;
        Ok((existing, next))
    }

    /// Returns one version, or the latest. Holds one definition in memory at a time.
    pub(crate) fn read_one(
        &self,
        topic: &TopicName,
        wanted: Option<u64>,
    ) -> Result<Option<TopicSchema>, BrokerError> {
        let mut found = None;
        self.visit(topic, |version, SchemaRecord { since, schema }| match schema {
            Some(_) if wanted.is_some_and(|wanted| wanted != version) => {}
            schema => found = schema.map(|schema| TopicSchema { version, registered_at: since, schema }),
        })?;
        Ok(found)
    }

    /// Visits a topic's records, oldest first, and returns the next free version.
    fn visit(&self, topic: &TopicName, mut visit: impl FnMut(u64, SchemaRecord)) -> Result<u64, BrokerError> {
        let prefix = prefix(topic);
        let mut next = 0;
        self.records.visit(SCHEMAS, &prefix, |key, row: SchemaRecord| {
            let version = u64::from_str_radix(&key[prefix.len()..], 16).unwrap_or(next);
            next = version + 1;
            visit(version, row);
            Ok::<_, BrokerError>(())
        })?;
        Ok(next)
    }

    fn write(&self, topic: &TopicName, version: u64, schema: Option<&Schema>) -> Result<(), BrokerError> {
        let written = self.records.put(SCHEMAS, &key(topic, version), &SchemaRecord { since: now(), schema });
        self.changes.fetch_add(1, Ordering::Release);
        Ok(written?)
    }

    /// Returns the version of a schema, registering the schema if it is new.
    pub(crate) fn add(
        &self,
        topic: &TopicName,
        schema: &Schema,
        compatibility: Compatibility,
    ) -> Result<u64, BrokerError> {
        check_size(schema)?;
        // Most clients supply a schema that is already registered, so check that without the lock.
        if let Some(version) = find(&self.read(topic)?.0, schema) {
            return Ok(version);
        }
        schema.validate()?;
        let _guard = self.change_lock.lock();
        let (existing, next) = self.read(topic)?;
        if let Some(version) = find(&existing, schema) {
            return Ok(version);
        }
        let definitions: Vec<&Schema> = existing.iter().map(|existing| &existing.schema).collect();
        compatibility.check(&definitions, schema)?;
        let bytes: usize = definitions.iter().copied().chain([schema]).map(Schema::size).sum();
        if existing.len() >= MAX_VERSIONS || bytes > MAX_TOTAL_DEFINITION_BYTES {
            return Err(BrokerError::Invalid(format!(
                "topic {} has reached the limit of {MAX_VERSIONS} schemas or {MAX_TOTAL_DEFINITION_BYTES} bytes \
                     in total; delete its schemas to register new ones",
                topic.base()
            )));
        }
        self.write(topic, next, Some(schema))?;
        tracing::info!(topic = %topic.base(), version = next, kind = %schema.kind, "registered new schema version");
        Ok(next)
    }

    /// Marks all versions as deleted, and returns the version of the marker.
    pub(crate) fn delete(&self, topic: &TopicName) -> Result<u64, BrokerError> {
        let _guard = self.change_lock.lock();
        let (_, next) = self.read(topic)?;
        self.write(topic, next, None)?;
        Ok(next)
    }

    /// Removes all schema records of a topic, including the version history.
    pub(crate) fn purge(&self, topic: &TopicName) -> Result<(), BrokerError> {
        self.purge_prefix(&prefix(topic))
    }

    pub(crate) fn purge_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        self.purge_prefix(&format!("{namespace}/"))
    }

    fn purge_prefix(&self, prefix: &str) -> Result<(), BrokerError> {
        let _guard = self.change_lock.lock();
        let deleted = self.records.delete_all(SCHEMAS, prefix);
        self.purges.fetch_add(1, Ordering::Release);
        self.changes.fetch_add(1, Ordering::Release);
        Ok(deleted?)
    }
}

fn find(existing: &[TopicSchema], schema: &Schema) -> Option<u64> {
    let index = schema.find_in(existing.iter().map(|existing| &existing.schema))?;
    Some(existing[index].version)
}

pub(crate) fn check_size(schema: &Schema) -> Result<(), BrokerError> {
    match schema.size() {
        size if size > MAX_DEFINITION_BYTES => Err(BrokerError::Schema(SchemaError::Invalid {
            kind: schema.kind,
            reason: format!("its size of {size} bytes exceeds the limit of {MAX_DEFINITION_BYTES}"),
        })),
        _ => Ok(()),
    }
}
