//! Requests for schemas. The consumers of a topic and its partitions share them, and all topics share a few connections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weir_pulsar_common::RequestError;
use weir_schema::{Schema, SchemaKind};
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{Command, CommandGetSchema};

use super::side_connection::{SideConnection, unexpected};
use super::{Cluster, unavailable};
use crate::shared::{InUse, Latest};

/// Maximum number of concurrent requests. Each has a connection to a broker.
const MAX_CONNECTIONS: usize = 8;

/// A broker closes a connection that leaves its pings unanswered, which it sends every 30 seconds.
const MAX_IDLE_TIME: Duration = Duration::from_secs(55);

/// A schema and its version, if there is one.
pub(crate) type Found = Option<(Arc<Schema>, u64)>;

/// The answer about one version of a topic's schema, or with `None` the latest. It is kept while a consumer holds this.
pub(crate) struct Lookup {
    topic: TopicName,
    version: Option<u64>,
    pub(crate) answer: Latest<Found>,
}

pub(crate) struct SchemaLookups {
    cluster: Arc<Cluster>,
    lookups: InUse<(TopicName, Option<u64>), Lookup>,
    permits: Semaphore,
    /// The most recently used is last.
    idle: Mutex<Vec<(SideConnection, Instant)>>,
}

impl SchemaLookups {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            lookups: InUse::default(),
            permits: Semaphore::new(MAX_CONNECTIONS),
            idle: Mutex::default(),
        }
    }

    pub(crate) fn lookup(&self, topic: &TopicName, version: Option<u64>) -> Arc<Lookup> {
        let create = || Lookup { topic: topic.clone(), version, answer: Latest::default() };
        self.lookups.get_or((topic.base(), version), create)
    }

    /// Returns the answer to a request that began at `since` or later, and when it began.
    pub(crate) async fn get(
        &self,
        lookup: &Lookup,
        since: Instant,
    ) -> Result<(Instant, Found), RequestError> {
        lookup.answer.since(since, self.request(lookup)).await
    }

    /// Makes a request on an idle connection, or on a new one if that fails.
    async fn request(&self, Lookup { topic, version, .. }: &Lookup) -> Result<Found, RequestError> {
        let _permit = self.permits.acquire().await;
        let idle = {
            let mut idle = self.idle.lock();
            idle.retain(|(_, since)| since.elapsed() < MAX_IDLE_TIME);
            idle.pop()
        };
        let mut answered = None;
        if let Some((mut connection, _)) = idle {
            answered = request(&mut connection, topic, *version).await.ok().map(|found| (found, connection));
        }
        let (found, connection) = match answered {
            Some(answered) => answered,
            None => {
                let credentials = self.cluster.own_credentials().await?;
                let mut connection = SideConnection::to_any(&self.cluster, &credentials).await?;
                (request(&mut connection, topic, *version).await?, connection)
            }
        };
        self.idle.lock().push((connection, Instant::now()));
        Ok(found.map(|(schema, version)| (Arc::new(schema), version)))
    }
}

/// Returns a schema and its version.
async fn request(
    connection: &mut SideConnection,
    topic: &TopicName,
    version: Option<u64>,
) -> Result<Option<(Schema, u64)>, RequestError> {
    let schema_version = version.map(|version| Bytes::copy_from_slice(&version.to_be_bytes()));
    let request = CommandGetSchema { request_id: 0, topic: topic.to_string(), schema_version };
    let response = match connection.request(request).await? {
        Command::GetSchemaResponse(response) => response,
        other => return Err(unexpected(&other)),
    };
    match (response.error_code(), response.schema.as_ref()) {
        // A deleted version has the type `None`.
        (_, Some(schema)) => Ok(SchemaKind::from_number(schema.schema_type)
            .filter(|kind| *kind != SchemaKind::None)
            .map(|kind| {
                let properties =
                    schema.properties.iter().map(|pair| (pair.key.clone(), pair.value.clone())).collect();
                let bytes = response.schema_version.iter().flatten();
                let version = bytes.fold(0, |version: u64, byte| version << 8 | u64::from(*byte));
                (Schema { kind, data: schema.schema_data.to_vec(), properties }, version)
            })),
        (ServerError::TopicNotFound, None) => Ok(None),
        // A gateway needs no right to schemas for JSON. Without it, any other payload fails.
        (ServerError::AuthorizationError, None) if version.is_none() => Ok(None),
        (_, None) => {
            let which =
                version.map_or("the latest version".to_owned(), |version| format!("version {version}"));
            Err(unavailable(format!("{which} of {topic}: {}", response.error_message())))
        }
    }
}
