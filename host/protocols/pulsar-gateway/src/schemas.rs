//! The cluster's schemas, for filters that read them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use weir_pipeline::{MessageSchema, SchemaSource, Schemas};
use weir_pulsar_common::RequestError;
use weir_schema::SchemaKind;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{Command, CommandGetSchema};

use super::Gateway;
use super::cluster::{Cluster, unavailable};
use super::side_connection::{SideConnection, unexpected};

/// Time allowed for fetching the schemas of one batch.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Size of the cached definitions at which a cache is emptied.
const MAX_CACHED_BYTES: usize = 1 << 20;

/// Maximum number of concurrent fetches. Each has a connection to a broker.
pub(super) const MAX_FETCHES: usize = 8;

/// The schemas of one topic. As in Pulsar's clients, each consumer has its own cache, because a topic that is
/// deleted and created again reuses versions.
pub(super) struct SchemaCache {
    cluster: Arc<Cluster>,
    fetches: Arc<Semaphore>,
    runtime: Handle,
    cached: Mutex<BTreeMap<u64, Arc<MessageSchema>>>,
}

impl SchemaCache {
    pub(super) fn new(gateway: &Gateway) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(&gateway.cluster),
            fetches: Arc::clone(&gateway.schema_fetches),
            runtime: Handle::current(),
            cached: Mutex::default(),
        })
    }

    /// Returns these versions. Delivery fetches them ahead, so that no filter worker waits for the cluster.
    pub(super) async fn fetch(&self, topic: &TopicName, versions: BTreeSet<u64>) -> Result<Schemas, String> {
        let cached = |version| (version, self.cached.lock().get(&version).cloned());
        let mut schemas = Schemas(versions.into_iter().map(cached).collect());
        if schemas.0.values().any(Option::is_none) {
            let fetched = tokio::time::timeout(TIMEOUT, self.fetch_missing(topic, &mut schemas)).await;
            fetched.map_err(|_elapsed| "the cluster did not answer in time")?.map_err(|error| error.text)?;
        }
        Ok(schemas)
    }

    async fn fetch_missing(&self, topic: &TopicName, schemas: &mut Schemas) -> Result<(), RequestError> {
        let _permit = self.fetches.acquire().await;
        let credentials = self.cluster.own_credentials().await?;
        let mut connection = SideConnection::to_any(&self.cluster, &credentials).await?;
        for (version, slot) in schemas.0.iter_mut().filter(|(_, slot)| slot.is_none()) {
            let Some(schema) = request(&mut connection, topic, *version).await? else { continue };
            let mut cached = self.cached.lock();
            if cached.values().map(|schema| schema.definition.len()).sum::<usize>() >= MAX_CACHED_BYTES {
                cached.clear();
            }
            cached.insert(*version, Arc::clone(slot.insert(Arc::new(schema))));
        }
        Ok(())
    }
}

/// For replays, dry runs and shadow mode, which have threads of their own.
impl SchemaSource for SchemaCache {
    fn get(&self, topic: &TopicName, version: u64) -> Result<Option<Arc<MessageSchema>>, String> {
        self.runtime.block_on(self.fetch(topic, [version].into()))?.get(topic, version)
    }
}

async fn request(
    connection: &mut SideConnection,
    topic: &TopicName,
    version: u64,
) -> Result<Option<MessageSchema>, RequestError> {
    let schema_version = Some(Bytes::copy_from_slice(&version.to_be_bytes()));
    let request = CommandGetSchema { request_id: 0, topic: topic.to_string(), schema_version };
    let response = match connection.request(request).await? {
        Command::GetSchemaResponse(response) => response,
        other => return Err(unexpected(&other)),
    };
    match response.schema {
        // A deleted version has the type `None`.
        Some(schema) => Ok(SchemaKind::from_number(schema.schema_type)
            .filter(|kind| *kind != SchemaKind::None)
            .map(|kind| MessageSchema { kind: kind.to_string(), definition: schema.schema_data.to_vec() })),
        None if response.error_code() == ServerError::TopicNotFound => Ok(None),
        None => Err(unavailable(format!("version {version} of {topic}: {}", response.error_message()))),
    }
}
