//! The cluster's schemas, for filters that read them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use weir_filter::{PayloadRules, Pinned};
use weir_pipeline::{MAX_SCHEMA_VERSIONS, SchemaSource, Schemas};
use weir_pulsar_common::RequestError;
use weir_schema::decode::{Format, FormatSpec, has_moved_fields};
use weir_schema::{Schema, SchemaKind};
use weir_types::{Field, TopicName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{Command, CommandGetSchema};

use super::side_connection::{SideConnection, unexpected};
use super::{Cluster, unavailable};
use crate::Gateway;

/// Time allowed for fetching the schemas of one batch.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Size of the cached definitions at which a cache is emptied.
const MAX_CACHED_BYTES: usize = 1 << 20;

/// Maximum number of concurrent fetches. Each has a connection to a broker.
pub(crate) const MAX_FETCHES: usize = 8;

/// Age at which the latest schema is fetched again without any sign of a change.
const MAX_LATEST_AGE: Duration = Duration::from_secs(60);

/// Age from which a failure is such a sign. It limits the requests for a topic with many bad messages.
const MIN_LATEST_AGE: Duration = Duration::from_secs(1);

/// The schemas of one topic. As in Pulsar's clients, each consumer has its own cache, because a topic that is
/// deleted and created again reuses versions.
pub(crate) struct SchemaCache {
    cluster: Arc<Cluster>,
    fetches: Arc<Semaphore>,
    runtime: Handle,
    rules: Arc<PayloadRules>,
    cached: Mutex<BTreeMap<u64, Arc<Schema>>>,
    latest: Mutex<Option<Latest>>,
    /// The connection of the last fetch, while every batch needs one.
    kept: Mutex<Option<SideConnection>>,
}

struct Latest {
    schema: Option<Arc<Schema>>,
    version: u64,
    /// See [`FormatSpec::has_moved_fields`]. `None` until it is needed, because it costs a request for each version.
    has_moved_fields: Option<bool>,
    fetched: Instant,
    /// The fields of the filters that it was fetched for. Other filters have another list, and may read a new field.
    reads: Arc<[Field]>,
    /// Whether those filters read a field that it lacks, once that is known. A new version could give the field a
    /// default at any moment, so every batch then fetches the schema again.
    lacks_field: Option<bool>,
}

/// Whether messages without a schema version are to be redacted.
#[derive(Clone, Copy, PartialEq)]
enum Unversioned {
    Ignored,
    /// By a tool, for which a recent answer will do.
    Inspected,
    /// For delivery. Avro data could be of a version that has just been added, so the answer must be new.
    Delivered,
}

fn may_be_avro(schema: Option<&Schema>) -> bool {
    schema.is_some_and(|schema| matches!(schema.kind, SchemaKind::Avro | SchemaKind::KeyValue))
}

impl Latest {
    fn is(&self, schema: Option<&Arc<Schema>>, reads: &Arc<[Field]>) -> bool {
        self.schema.as_ref() == schema && Arc::ptr_eq(&self.reads, reads)
    }
}

impl SchemaCache {
    pub(crate) fn new(gateway: &Gateway) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(&gateway.cluster),
            fetches: Arc::clone(&gateway.schema_fetches),
            runtime: Handle::current(),
            rules: Arc::clone(gateway.bindings.payload_rules()),
            cached: Mutex::default(),
            latest: Mutex::default(),
            kept: Mutex::default(),
        })
    }

    /// Returns what a chain needs for messages of these versions. Delivery fetches that ahead, so that no filter
    /// worker waits for the cluster.
    pub(crate) async fn fetch_for(
        &self,
        topic: &TopicName,
        (versions, lacks_version): (BTreeSet<u64>, bool),
        chain: &Pinned,
    ) -> Result<Schemas, String> {
        let unversioned =
            if lacks_version && chain.transforms() { Unversioned::Delivered } else { Unversioned::Ignored };
        let schemas = self.fetch(topic, versions, (chain.reads(), unversioned)).await?;
        let is_unchecked = self.latest.lock().as_ref().is_some_and(|latest| latest.lacks_field.is_none());
        if is_unchecked && schemas.latest.is_some() {
            let (spec, pinned) = (schemas.latest(topic)?, chain.clone());
            let check =
                tokio::task::spawn_blocking(move || pinned.reads_unknown_field(&Format::cached(spec)));
            let lacks_field = check.await.ok();
            if let Some(latest) =
                self.latest.lock().as_mut().filter(|it| it.is(schemas.latest.as_ref(), chain.reads()))
            {
                latest.lacks_field = lacks_field;
            }
        }
        Ok(schemas)
    }

    /// Returns these versions, and the latest if `reads` needs it.
    async fn fetch(
        &self,
        topic: &TopicName,
        versions: BTreeSet<u64>,
        (reads, unversioned): (&Arc<[Field]>, Unversioned),
    ) -> Result<Schemas, String> {
        let mut schemas = Schemas::default();
        let cached = |version| (version, self.cached.lock().get(&version).cloned());
        schemas.versions = versions.into_iter().map(cached).collect();
        let mut wanted: Vec<_> =
            schemas.versions.iter().filter(|(_, it)| it.is_none()).map(|(it, _)| Some(*it)).collect();
        if reads.contains(&Field::Encoding) {
            schemas.settings = self.rules.of(topic);
            // A version that has not been seen may be a new one.
            match self.current_latest(reads, unversioned).filter(|_| wanted.is_empty()) {
                Some(latest) => (schemas.latest, schemas.has_moved_fields) = latest,
                None => wanted.push(None),
            }
        }
        if !wanted.is_empty() {
            in_time(self.fetch_wanted(topic, wanted, (reads, unversioned), &mut schemas)).await?;
        }
        Ok(schemas)
    }

    /// Returns whether a failure may be due to an outdated latest schema, which is then up to date.
    pub(crate) async fn was_outdated(&self, topic: &TopicName, reads: &Arc<[Field]>) -> bool {
        let Some(old) = self.latest.lock().take_if(|latest| latest.fetched.elapsed() >= MIN_LATEST_AGE)
        else {
            return false;
        };
        self.fetch(topic, BTreeSet::new(), (reads, Unversioned::Ignored))
            .await
            .is_ok_and(|schemas| schemas.latest != old.schema)
    }

    fn current_latest(
        &self,
        reads: &Arc<[Field]>,
        unversioned: Unversioned,
    ) -> Option<(Option<Arc<Schema>>, bool)> {
        let is_current = |latest: &&Latest| {
            let suffices = match unversioned {
                _ if !may_be_avro(latest.schema.as_deref()) => true,
                Unversioned::Ignored => true,
                Unversioned::Inspected => latest.has_moved_fields.is_some(),
                Unversioned::Delivered => false,
            };
            Arc::ptr_eq(&latest.reads, reads)
                && latest.fetched.elapsed() < MAX_LATEST_AGE
                && latest.lacks_field != Some(true)
                && suffices
        };
        let latest = self.latest.lock();
        latest.as_ref().filter(is_current).map(|it| (it.schema.clone(), it.has_moved_fields.unwrap_or(true)))
    }

    /// Returns whether a version before `version` has its fields elsewhere.
    async fn compare_versions(
        &self,
        connection: &mut Option<SideConnection>,
        topic: &TopicName,
        (latest, version): (&Schema, u64),
    ) -> Result<bool, RequestError> {
        if version > MAX_SCHEMA_VERSIONS {
            return Ok(true);
        }
        for earlier in (0..version).rev() {
            if self
                .request(connection, topic, Some(earlier))
                .await?
                .is_some_and(|(it, _)| has_moved_fields(&it, latest))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn fetch_versions(&self, topic: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, RequestError> {
        let (_permit, mut connection) = (self.fetches.acquire().await, None);
        let Some((latest, last)) = self.request(&mut connection, topic, None).await? else {
            return Ok(Vec::new());
        };
        let mut versions = Vec::new();
        for version in last.saturating_sub(MAX_SCHEMA_VERSIONS - 1)..last {
            let found = self.request(&mut connection, topic, Some(version)).await?;
            versions.extend(found.map(|(schema, _)| (version, Arc::new(schema))));
        }
        versions.push((last, Arc::new(latest)));
        Ok(versions)
    }

    /// `None` stands for the latest version.
    async fn fetch_wanted(
        &self,
        topic: &TopicName,
        wanted: Vec<Option<u64>>,
        (reads, unversioned): (&Arc<[Field]>, Unversioned),
        schemas: &mut Schemas,
    ) -> Result<(), RequestError> {
        let _permit = self.fetches.acquire().await;
        let mut connection = self.kept.lock().take();
        let mut keeps_connection = false;
        for wanted in wanted {
            let found = self.request(&mut connection, topic, wanted).await?;
            let version = found.as_ref().map_or(0, |(_, version)| *version);
            match (wanted, found.map(|(schema, _)| Arc::new(schema))) {
                (None, schema) => {
                    let old = self
                        .latest
                        .lock()
                        .take()
                        .filter(|old| old.schema == schema && old.version == version);
                    let mut has_moved_fields = old.as_ref().and_then(|old| old.has_moved_fields);
                    let is_needed = unversioned != Unversioned::Ignored && may_be_avro(schema.as_deref());
                    if let Some(latest) =
                        schema.as_deref().filter(|_| is_needed && has_moved_fields.is_none())
                    {
                        has_moved_fields =
                            Some(self.compare_versions(&mut connection, topic, (latest, version)).await?);
                    }
                    let lacks_field =
                        old.filter(|old| old.is(schema.as_ref(), reads)).and_then(|old| old.lacks_field);
                    keeps_connection =
                        lacks_field == Some(true) || (is_needed && unversioned == Unversioned::Delivered);
                    (schemas.latest, schemas.has_moved_fields) =
                        (schema.clone(), has_moved_fields.unwrap_or(true));
                    let (fetched, reads) = (Instant::now(), Arc::clone(reads));
                    *self.latest.lock() =
                        Some(Latest { schema, version, has_moved_fields, fetched, reads, lacks_field });
                }
                (Some(version), Some(schema)) => {
                    let mut cached = self.cached.lock();
                    if cached.values().map(|schema| schema.size()).sum::<usize>() >= MAX_CACHED_BYTES {
                        cached.clear();
                    }
                    cached.insert(version, Arc::clone(&schema));
                    schemas.versions.insert(version, Some(schema));
                }
                (Some(_), None) => {}
            }
        }
        *self.kept.lock() = connection.filter(|_| keeps_connection);
        Ok(())
    }

    /// Makes a request on `connection`, or on a new one if that fails. A broker closes an idle connection.
    async fn request(
        &self,
        connection: &mut Option<SideConnection>,
        topic: &TopicName,
        version: Option<u64>,
    ) -> Result<Option<(Schema, u64)>, RequestError> {
        if let Some(open) = connection
            && let Ok(schema) = request(open, topic, version).await
        {
            return Ok(schema);
        }
        let credentials = self.cluster.own_credentials().await?;
        let new = SideConnection::to_any(&self.cluster, &credentials).await?;
        request(connection.insert(new), topic, version).await
    }
}

/// For replays, dry runs and shadow mode, which have threads of their own.
impl SchemaSource for SchemaCache {
    fn get(&self, topic: &TopicName, version: u64) -> Result<Option<Arc<Schema>>, String> {
        self.runtime
            .block_on(self.fetch(topic, [version].into(), (&Arc::default(), Unversioned::Ignored)))?
            .get(topic, version)
    }

    fn latest(&self, topic: &TopicName) -> Result<FormatSpec, String> {
        let used = self.latest.lock().as_ref().map(|latest| Arc::clone(&latest.reads));
        let reads = used.unwrap_or_else(|| [Field::Encoding].into());
        self.runtime
            .block_on(self.fetch(topic, BTreeSet::new(), (&reads, Unversioned::Inspected)))?
            .latest(topic)
    }

    fn versions(&self, topic: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, String> {
        self.runtime.block_on(in_time(self.fetch_versions(topic)))
    }
}

async fn in_time<T>(fetch: impl Future<Output = Result<T, RequestError>>) -> Result<T, String> {
    let fetched = tokio::time::timeout(TIMEOUT, fetch).await;
    fetched.map_err(|_elapsed| "the cluster did not answer in time")?.map_err(|error| error.text)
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
