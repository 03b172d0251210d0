//! The schemas of topics: kept by version, and compared before one more is taken. How they are compared is said by
//! `weir-schema`, how strictly by [policy](crate::policies).
//!
//! A topic and all its partitions have them together, and so does a non-persistent topic of the same name, as in Pulsar.
//! They are read from the store each time: at a hundred times the versions, a producer that comes takes a hundred times
//! the reading, up to [`MAX_VERSIONS`].

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_filter::{NamespaceName, TopicName};
use weir_schema::{Compatibility, Kind, Schema, SchemaError};
use weir_store::Records;

use crate::broker::Broker;
use crate::error::BrokerError;
use crate::retention::now;
use crate::topic::{Core, Topic};

/// The most versions that a topic may have. Each is read when a producer comes.
pub const MAX_VERSIONS: usize = 1_000;

/// The most bytes that the definitions of a topic's schemas may have, all together.
pub const MAX_DEFINITIONS: usize = 16 * 1024 * 1024;

/// The most bytes of one definition, its properties included. It is compared while others wait.
pub const MAX_DEFINITION: usize = 512 * 1024;

const SCHEMAS: &str = "schemas";

/// A schema that a topic has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSchema {
    /// Counts from 0; a deletion takes a number, too.
    pub version: u64,
    /// When it was taken, in milliseconds since 1970.
    pub since: u64,
    /// What it says.
    pub schema: Schema,
}

#[derive(Serialize, Deserialize)]
struct Row {
    since: u64,
    /// Nothing: here, all before it were deleted.
    schema: Option<Schema>,
}

/// The schemas of all topics. All methods block on the disk.
pub(crate) struct Schemas {
    records: Records,
    /// Held across the disk: one adds a version at a time.
    changing: Mutex<()>,
}

/// What a topic's rows begin with. No name holds a line's end.
fn prefix(topic: &TopicName) -> String {
    format!("{}\n", topic.base().without_domain())
}

impl Schemas {
    pub(crate) fn new(records: Records) -> Self {
        Self { records, changing: Mutex::new(()) }
    }

    /// Those that a topic has, oldest first, and the number of the next one.
    fn read(&self, topic: &TopicName) -> Result<(Vec<TopicSchema>, u64), BrokerError> {
        let mut known = Vec::new();
        let next = self.visit(topic, |version, Row { since, schema }| match schema {
            Some(schema) => known.push(TopicSchema { version, since, schema }),
            None => known.clear(),
        })?;
        Ok((known, next))
    }

    /// Returns one version, or the latest. Holds one definition in memory at a time.
    fn read_one(&self, topic: &TopicName, wanted: Option<u64>) -> Result<Option<TopicSchema>, BrokerError> {
        let mut found = None;
        self.visit(topic, |version, Row { since, schema }| match schema {
            Some(_) if wanted.is_some_and(|wanted| wanted != version) => {}
            schema => found = schema.map(|schema| TopicSchema { version, since, schema }),
        })?;
        Ok(found)
    }

    /// Visits a topic's rows, oldest first, and returns the next free version.
    fn visit(&self, topic: &TopicName, mut visit: impl FnMut(u64, Row)) -> Result<u64, BrokerError> {
        let prefix = prefix(topic);
        let mut next = 0;
        self.records.visit(SCHEMAS, &prefix, |key, row: Row| {
            let version = u64::from_str_radix(&key[prefix.len()..], 16).unwrap_or(next);
            next = version + 1;
            visit(version, row);
            Ok::<_, BrokerError>(())
        })?;
        Ok(next)
    }

    fn write(&self, topic: &TopicName, version: u64, schema: Option<&Schema>) -> Result<(), BrokerError> {
        #[derive(Serialize)]
        struct Written<'a> {
            since: u64,
            schema: Option<&'a Schema>,
        }
        let key = format!("{}{version:016x}", prefix(topic));
        Ok(self.records.put(SCHEMAS, &key, &Written { since: now(), schema })?)
    }

    /// The version of a schema that is there, or is added.
    fn add(
        &self,
        topic: &TopicName,
        schema: &Schema,
        compatibility: Compatibility,
    ) -> Result<u64, BrokerError> {
        check_size(schema)?;
        // Most that come bring one that is there: they wait for nobody.
        if let Some(version) = find(&self.read(topic)?.0, schema) {
            return Ok(version);
        }
        schema.validate()?;
        let _one_at_a_time = self.changing.lock();
        let (known, next) = self.read(topic)?;
        if let Some(version) = find(&known, schema) {
            return Ok(version);
        }
        let definitions: Vec<&Schema> = known.iter().map(|known| &known.schema).collect();
        compatibility.check(&definitions, schema)?;
        let bytes: usize = definitions.iter().copied().chain([schema]).map(size).sum();
        if known.len() >= MAX_VERSIONS || bytes > MAX_DEFINITIONS {
            return Err(BrokerError::TooMany(format!(
                "{} may have {MAX_VERSIONS} schemas of {MAX_DEFINITIONS} bytes together; delete them to begin anew",
                topic.base()
            )));
        }
        self.write(topic, next, Some(schema))?;
        tracing::info!(topic = %topic.base(), version = next, kind = %schema.kind, "the topic has a new schema");
        Ok(next)
    }

    /// Forgets all of a topic's schemas, as if there had been none.
    pub(crate) fn forget(&self, topic: &TopicName) -> Result<(), BrokerError> {
        let _one_at_a_time = self.changing.lock();
        Ok(self.records.delete_all(SCHEMAS, &prefix(topic))?)
    }

    /// The same for all of a namespace.
    pub(crate) fn forget_in(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        let _one_at_a_time = self.changing.lock();
        Ok(self.records.delete_all(SCHEMAS, &format!("{namespace}/"))?)
    }
}

fn find(known: &[TopicSchema], schema: &Schema) -> Option<u64> {
    let place = schema.find_in(known.iter().map(|known| &known.schema))?;
    Some(known[place].version)
}

fn size(schema: &Schema) -> usize {
    let said = schema.properties.iter().map(|(name, value)| name.len() + value.len());
    schema.data.len() + said.sum::<usize>()
}

fn check_size(schema: &Schema) -> Result<(), BrokerError> {
    match size(schema) {
        size if size > MAX_DEFINITION => Err(BrokerError::Schema(SchemaError::Invalid {
            kind: schema.kind,
            reason: format!("it has {size} bytes, at most {MAX_DEFINITION} are taken"),
        })),
        _ => Ok(()),
    }
}

impl Topic {
    /// Registers the schema that a producer brings; gives back its version.
    ///
    /// # Errors
    /// [`BrokerError::Schema`] when it is none, or does not go with those that the topic has.
    pub async fn add_schema(&self, schema: Schema) -> Result<u64, BrokerError> {
        let add = move |core: &Arc<Core>| {
            let rule = core.engine.policies.rule(&core.name);
            core.engine.schemas.add(&core.name, &schema, rule.schema_compatibility)
        };
        self.core().blocking("adding a schema", add).await
    }

    /// Takes the schema that a consumer brings: it has to read what the topic's has written. It becomes the topic's
    /// where there is nobody and nothing yet. [`Kind::AutoConsume`] goes with any.
    ///
    /// # Errors
    /// [`BrokerError::Schema`] when it does not.
    pub async fn check_schema(&self, schema: Schema) -> Result<(), BrokerError> {
        if schema.kind == Kind::AutoConsume {
            return Ok(());
        }
        check_size(&schema)?;
        let is_used = self.is_used_without_schema() || self.core().last.borrow().is_some();
        let check = move |core: &Arc<Core>| {
            let compatibility = core.engine.policies.rule(&core.name).schema_compatibility;
            let schemas = &core.engine.schemas;
            let (known, _) = schemas.read(&core.name)?;
            if known.is_empty() && !is_used {
                return schemas.add(&core.name, &schema, compatibility).map(drop);
            }
            if known.is_empty() && compatibility != Compatibility::AlwaysCompatible {
                let reason = format!(
                    "Failed to add schema to an active topic with empty(BYTES) schema: new schema type {}",
                    schema.kind
                );
                return Err(SchemaError::Incompatible(reason).into());
            }
            let definitions: Vec<&Schema> = known.iter().map(|known| &known.schema).collect();
            Ok(compatibility.check_reader(&definitions, &schema)?)
        };
        self.core().blocking("checking a schema", check).await
    }
}

impl Broker {
    async fn with_schemas<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let broker = Arc::clone(self);
        let work = tokio::task::spawn_blocking(move || work(&broker)).await;
        work.map_err(|_panicked| BrokerError::lost("a look at schemas"))?
    }

    /// The schemas that a topic has, oldest first; none if there is no such topic.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn schemas(self: &Arc<Self>, topic: &TopicName) -> Result<Vec<TopicSchema>, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| Ok(broker.engine().schemas.read(&topic)?.0)).await
    }

    /// Returns one version of a topic's schema, or the latest if `version` is `None`.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn schema(
        self: &Arc<Self>,
        topic: &TopicName,
        version: Option<u64>,
    ) -> Result<Option<TopicSchema>, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| broker.engine().schemas.read_one(&topic, version)).await
    }

    /// Adds a schema to a topic, which need not be there yet; gives back its version.
    ///
    /// # Errors
    /// [`BrokerError::Schema`] when it is none, or does not go with those that the topic has; when there is no such
    /// namespace.
    pub async fn add_schema(self: &Arc<Self>, topic: &TopicName, schema: Schema) -> Result<u64, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| {
            if !broker.has_namespace(&topic.namespace()) {
                return Err(BrokerError::NamespaceNotFound(topic.namespace().to_string()));
            }
            let rule = broker.topic_rule(&topic);
            broker.engine().schemas.add(&topic, &schema, rule.schema_compatibility)
        })
        .await
    }

    /// Deletes a topic's schemas; gives back the number that the deletion takes, so that no version comes twice.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub async fn delete_schemas(self: &Arc<Self>, topic: &TopicName) -> Result<u64, BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| {
            let schemas = &broker.engine().schemas;
            let _one_at_a_time = schemas.changing.lock();
            let (_, next) = schemas.read(&topic)?;
            schemas.write(&topic, next, None)?;
            Ok(next)
        })
        .await
    }

    /// Forgets a topic's schemas: versions count from 0 again.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub async fn forget_schemas(self: &Arc<Self>, topic: &TopicName) -> Result<(), BrokerError> {
        let topic = topic.clone();
        self.with_schemas(move |broker| broker.engine().schemas.forget(&topic)).await
    }
}
