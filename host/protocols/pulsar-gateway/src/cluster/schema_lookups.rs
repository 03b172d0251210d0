//! Requests for schemas. The consumers of a topic and its partitions share them, and all topics share a few connections.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use parking_lot::{Mutex, Once};
use serde::Deserialize;
use tokio::sync::Semaphore;
use tracing::warn;
use weir_model::timestamp;
use weir_pulsar_common::RequestError;
use weir_schema::{Schema, SchemaKind};
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{Command, CommandGetSchema};

use super::rest::{Rest, encode};
use super::schema_reuse::{Replacement, VersionUse};
use super::side_connection::{SideConnection, unexpected};
use super::{Cluster, unavailable};
use crate::shared::{InUse, Latest};

/// Maximum number of concurrent requests. Each has a connection to a broker.
const MAX_CONNECTIONS: usize = 8;

/// A broker closes a connection that leaves its pings unanswered, which it sends every 30 seconds.
const MAX_IDLE_TIME: Duration = Duration::from_secs(55);

/// Minimum time for which an answer is kept, so that a replacement is also noticed after consumers have reconnected.
const MIN_RETENTION: Duration = Duration::from_secs(300);

/// If the admin API does not say when it was registered, a new definition is taken to be at most this old.
const ASSUMED_REGISTRATION_AGE: Duration = Duration::from_secs(5);

/// A schema and its version, if there is one.
pub(crate) type Found = Option<(Arc<Schema>, u64)>;

/// The answer about one version of a topic's schema, or with `None` the latest. It is kept while a consumer holds this.
pub(crate) struct Lookup {
    topic: TopicName,
    version: Option<u64>,
    pub(crate) answer: Latest<Found>,
    pub(super) usage: Mutex<VersionUse>,
    history: Arc<History>,
    retention: Once,
}

/// What the lookups of one topic have in common.
#[derive(Default)]
struct History {
    /// See [`SchemaLookups::replaced_at`].
    replaced_at: AtomicU64,
    /// The lowest version that has an answer. After a deletion, it is the first to be used again.
    lowest: Mutex<Weak<Lookup>>,
}

impl Lookup {
    /// Holds it until nobody has used it for [`MIN_RETENTION`].
    async fn retain(self: Arc<Self>) {
        let mut idle_checks = 0;
        while idle_checks < 2 {
            tokio::time::sleep(MIN_RETENTION).await;
            let is_recent = self.answer.last().is_some_and(|(began, _)| began.elapsed() < MIN_RETENTION);
            let is_used = is_recent || Arc::strong_count(&self) > 1;
            idle_checks = if is_used { 0 } else { idle_checks + 1 };
        }
    }
}

pub(crate) struct SchemaLookups {
    cluster: Arc<Cluster>,
    rest: Arc<Rest>,
    lookups: InUse<(TopicName, Option<u64>), Lookup>,
    histories: InUse<TopicName, History>,
    permits: Semaphore,
    /// The most recently used is last.
    idle: Mutex<Vec<(SideConnection, Instant)>>,
}

impl SchemaLookups {
    pub(crate) fn new(cluster: Arc<Cluster>, rest: Arc<Rest>) -> Self {
        Self {
            cluster,
            rest,
            lookups: InUse::default(),
            histories: InUse::default(),
            permits: Semaphore::new(MAX_CONNECTIONS),
            idle: Mutex::default(),
        }
    }

    pub(crate) fn lookup(&self, topic: &TopicName, version: Option<u64>) -> Arc<Lookup> {
        let create = || Lookup {
            topic: topic.clone(),
            version,
            answer: Latest::default(),
            usage: Mutex::default(),
            history: self.history(topic),
            retention: Once::new(),
        };
        self.lookups.get_or((topic.base(), version), create)
    }

    /// Returns when a topic's versions last started at 0 again, in milliseconds since the Unix epoch, or 0.
    pub(crate) fn replaced_at(&self, topic: &TopicName) -> u64 {
        self.history(topic).replaced_at.load(Ordering::Acquire)
    }

    /// Finds out whether a topic's versions had started again by `since`, if an earlier one is known.
    pub(crate) async fn check_history(&self, topic: &TopicName, since: Instant) -> Result<(), RequestError> {
        let lowest = self.history(topic).lowest.lock().upgrade();
        if let Some(lowest) = lowest {
            self.get(&lowest, since).await?;
        }
        Ok(())
    }

    fn history(&self, topic: &TopicName) -> Arc<History> {
        self.histories.get_or(topic.base(), History::default)
    }

    /// Returns the answer to a request that began at `since` or later, and when it began.
    pub(crate) async fn get(
        &self,
        lookup: &Arc<Lookup>,
        since: Instant,
    ) -> Result<(Instant, Found), RequestError> {
        lookup.answer.since(since, self.check(lookup)).await
    }

    /// Makes a request, and records if a version has another definition than before.
    async fn check(&self, lookup: &Arc<Lookup>) -> Result<Found, RequestError> {
        let start = SystemTime::now();
        let found = self.request(lookup).await?;
        if found.is_some() {
            lookup.retention.call_once(|| drop(tokio::spawn(Arc::clone(lookup).retain())));
            let mut lowest = lookup.history.lowest.lock();
            if lookup.version.is_some() && lowest.upgrade().is_none_or(|known| lookup.version < known.version)
            {
                *lowest = Arc::downgrade(lookup);
            }
        }
        let Some((checked, Some((old, old_version)))) = lookup.answer.last() else { return Ok(found) };
        let new = match &found {
            // A lower latest version proves nothing, because answers can overtake each other.
            Some((new, version)) if *new != old && *version == old_version => new,
            // The messages of a deleted version keep their definition until its number is used again.
            _ if lookup.version.is_some() => return Ok(Some((old, old_version))),
            _ => return Ok(found),
        };
        // JSON names its fields, so it can be read with either definition.
        if old.kind != SchemaKind::Json || new.kind != SchemaKind::Json {
            // The check of another version may have found this replacement already.
            let is_known = lookup.history.replaced_at.load(Ordering::Acquire)
                >= timestamp(SystemTime::now() - checked.elapsed());
            let registered = match self.first_registration(&lookup.topic).await? {
                Some(registered) => registered,
                None if is_known => 0,
                None => timestamp(start - checked.elapsed().min(ASSUMED_REGISTRATION_AGE)),
            };
            lookup.history.replaced_at.fetch_max(registered, Ordering::Release);
            lookup.usage.lock().replacement = Some(Replacement { checked, noticed: timestamp(start) });
        }
        warn!(topic = %lookup.topic.base(), version = lookup.version, "the cluster has reused a schema version for another definition");
        Ok(found)
    }

    /// Returns when version 0 was registered. Only the admin API has that time, and older brokers answer 0.
    pub(crate) async fn first_registration(&self, topic: &TopicName) -> Result<Option<u64>, RequestError> {
        #[derive(Deserialize)]
        struct Registered {
            timestamp: u64,
        }
        let path = format!("schemas/{}/{}/schema/0", topic.namespace(), encode(topic.base().local()));
        match self.rest.get_path::<Registered>(&path, None).await {
            Ok(schema) => Ok(schema.map(|schema| schema.timestamp).filter(|millis| *millis > 0)),
            Err(error) if Rest::is_outage(&error) => Err(error),
            Err(_has_no_access) => Ok(None),
        }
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
            connection.resume();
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
