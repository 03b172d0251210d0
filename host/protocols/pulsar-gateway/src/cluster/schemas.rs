//! The cluster's schemas, for filters that read them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use weir_filter::{PayloadRules, Pinned};
use weir_pipeline::{MAX_SCHEMA_VERSIONS, SchemaSource, Schemas, SourceVersions};
use weir_pulsar_common::RequestError;
use weir_schema::decode::{Format, FormatSpec, has_moved_fields};
use weir_schema::{Schema, SchemaKind};
use weir_types::{Field, TopicName};
use weir_wire::pulsar::entry::Origin;

use super::schema_lookups::{Found, Lookup, SchemaLookups};
use crate::Gateway;

/// Time allowed for fetching the schemas of one batch.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Size of the cached definitions at which a cache is emptied.
const MAX_CACHED_BYTES: usize = 1 << 20;

/// Age at which a schema is fetched again without any sign of a change.
const MAX_SCHEMA_AGE: Duration = Duration::from_secs(60);

/// Age from which the latest one is fetched in the background while it is in use, so that delivery need not wait.
const EARLY_LATEST_AGE: Duration = Duration::from_secs(50);

/// Age from which a failure is such a sign. It limits the requests for a topic with many bad messages.
const MIN_LATEST_AGE: Duration = Duration::from_secs(1);

/// The schemas of one topic, for one consumer.
pub(crate) struct SchemaCache {
    lookups: Arc<SchemaLookups>,
    /// Only answers from this time on count. It starts at the cache's creation, and advances with each sign that
    /// [versions may have been reused](super::schema_reuse).
    valid_from: Mutex<Instant>,
    runtime: Handle,
    rules: Arc<PayloadRules>,
    cached: Mutex<BTreeMap<u64, Version>>,
    latest: Mutex<Option<Latest>>,
    /// The sources of copies that the last evaluation has asked for, and the caches of the last fetch.
    wanted_sources: Arc<Mutex<BTreeSet<TopicName>>>,
    sources: Mutex<BTreeMap<TopicName, Arc<Self>>>,
}

/// What is known about the schemas of some entries.
pub(crate) struct Fetched {
    pub(crate) schemas: Schemas,
    /// Whether one of them names no version.
    pub(crate) lacks_version: bool,
    /// The indexes of those that may have an earlier definition of their version.
    pub(crate) doubtful: Vec<usize>,
}

/// A schema with its lookup, which keeps the answer for other consumers.
type Version = (Arc<Schema>, Arc<Lookup>);

struct Latest {
    schema: Option<Arc<Schema>>,
    version: u64,
    /// See [`FormatSpec::has_moved_fields`]. `None` until it is needed, because it costs a request for each version.
    has_moved_fields: Option<bool>,
    fetched: Instant,
    lookup: Arc<Lookup>,
    /// Whether a newer answer has been asked for in the background.
    is_renewing: bool,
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
        Self::empty(&gateway.schemas, Handle::current(), gateway.bindings.payload_rules())
    }

    fn empty(lookups: &Arc<SchemaLookups>, runtime: Handle, rules: &Arc<PayloadRules>) -> Arc<Self> {
        Arc::new(Self {
            lookups: Arc::clone(lookups),
            valid_from: Mutex::new(Instant::now()),
            runtime,
            rules: Arc::clone(rules),
            cached: Mutex::default(),
            latest: Mutex::default(),
            wanted_sources: Arc::default(),
            sources: Mutex::default(),
        })
    }

    /// Any producer can claim any source, so a failure must not pause delivery. Only the messages with that claim fail.
    async fn fetch_source(&self, source: &TopicName) -> SourceVersions {
        let new = || Self::empty(&self.lookups, self.runtime.clone(), &self.rules);
        let cache = Arc::clone(self.sources.lock().entry(source.clone()).or_insert_with(new));
        let fetched = in_time(cache.fetch_versions(source)).await;
        fetched
            .inspect_err(
                |reason| tracing::debug!(%source, reason, "cannot read the schemas of a claimed source"),
            )
            .ok()
    }

    /// Returns what a chain needs for these entries. Delivery fetches that ahead, so that no filter
    /// worker waits for the cluster.
    pub(crate) async fn fetch_for(
        &self,
        topic: &TopicName,
        entries: &[Origin<'_>],
        chain: &Pinned,
    ) -> Result<Fetched, String> {
        let lookups = self.observe(topic, entries);
        let versions = lookups.keys().flatten().copied().collect();
        let lacks_version = lookups.contains_key(&None);
        let mut schemas = self.fetch_for_versions(topic, versions, lacks_version, chain).await?;
        let wanted = std::mem::take(&mut *self.wanted_sources.lock());
        self.sources.lock().retain(|source, _| wanted.contains(source));
        for source in wanted {
            let versions = self.fetch_source(&source).await;
            schemas.sources.insert(source, versions);
        }
        schemas.wanted_sources = Arc::clone(&self.wanted_sources);
        let replaced_at = self.lookups.replaced_at(topic);
        let is_doubtful = |entry: &Origin<'_>| {
            entry.publish_time < replaced_at || lookups[&entry.schema_version].usage.lock().is_doubtful(entry)
        };
        let doubtful = match replaced_at {
            0 => Vec::new(),
            _ => (0..entries.len()).filter(|index| is_doubtful(&entries[*index])).collect(),
        };
        Ok(Fetched { schemas, lacks_version, doubtful })
    }

    async fn fetch_for_versions(
        &self,
        topic: &TopicName,
        versions: BTreeSet<u64>,
        lacks_version: bool,
        chain: &Pinned,
    ) -> Result<Schemas, String> {
        let unversioned =
            if lacks_version && chain.transforms() { Unversioned::Delivered } else { Unversioned::Ignored };
        let start = Instant::now();
        let schemas = self.fetch(topic, versions.clone(), (chain.reads(), unversioned), false).await?;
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
            if lacks_field == Some(true) && self.latest.lock().as_ref().is_some_and(|it| it.fetched < start) {
                return self.fetch(topic, versions, (chain.reads(), unversioned), true).await;
            }
        }
        Ok(schemas)
    }

    /// Outdates the answers that are older than a producer of these entries. Returns the lookup of each version, which
    /// remembers its producers only while someone holds it.
    fn observe(&self, topic: &TopicName, entries: &[Origin<'_>]) -> BTreeMap<Option<u64>, Arc<Lookup>> {
        let now = Instant::now();
        let mut lookups = BTreeMap::new();
        for run in entries.chunk_by(|one, next| one.schema_version == next.schema_version) {
            let version = run[0].schema_version;
            let lookup = lookups.entry(version).or_insert_with(|| self.lookups.lookup(topic, version));
            let mut usage = lookup.usage.lock();
            let mut valid_from = self.valid_from.lock();
            // Only the sequence id 0 can show that a name has passed to another producer.
            for same in
                run.chunk_by(|one, next| one.producer_name == next.producer_name && next.sequence_id > 0)
            {
                *valid_from = usage.observe(&same[0], now).max(*valid_from);
            }
        }
        lookups
    }

    /// Returns the time from which an answer counts, if it may have this age.
    fn oldest_valid(&self, age: Duration) -> Instant {
        let valid_from = *self.valid_from.lock();
        Instant::now().checked_sub(age).map_or(valid_from, |oldest| oldest.max(valid_from))
    }

    /// Returns these versions, and the latest if `reads` needs it. With `is_suspect`, that is fetched again.
    async fn fetch(
        &self,
        topic: &TopicName,
        versions: BTreeSet<u64>,
        (reads, unversioned): (&Arc<[Field]>, Unversioned),
        is_suspect: bool,
    ) -> Result<Schemas, String> {
        let (mut schemas, mut newest) = (Schemas::default(), None);
        let fetch = async {
            for version in versions {
                if !self.cached.lock().contains_key(&version) {
                    newest = Some(version);
                    self.lookups.check_history(topic, self.oldest_valid(MAX_SCHEMA_AGE)).await?;
                }
                schemas.versions.insert(version, self.fetch_version(topic, version).await?);
            }
            if reads.contains(&Field::Encoding) {
                schemas.settings = self.rules.of(topic);
                // A version that has not been seen may be a new one.
                (schemas.latest, schemas.has_moved_fields) =
                    match self.current_latest(reads, unversioned).filter(|_| newest.is_none() && !is_suspect)
                    {
                        Some(latest) => latest,
                        None => self.fetch_latest(topic, (reads, unversioned), (newest, is_suspect)).await?,
                    };
            }
            Ok(())
        };
        in_time(fetch).await?;
        Ok(schemas)
    }

    /// Returns whether a failure may be due to an outdated latest schema, which is then up to date.
    pub(crate) async fn was_outdated(&self, topic: &TopicName, reads: &Arc<[Field]>) -> bool {
        let Some(old) = self.latest.lock().take_if(|latest| latest.fetched.elapsed() >= MIN_LATEST_AGE)
        else {
            return false;
        };
        self.fetch(topic, BTreeSet::new(), (reads, Unversioned::Ignored), true)
            .await
            .is_ok_and(|schemas| schemas.latest != old.schema)
    }

    fn current_latest(
        &self,
        reads: &Arc<[Field]>,
        unversioned: Unversioned,
    ) -> Option<(Option<Arc<Schema>>, bool)> {
        let is_current = |latest: &&mut Latest| {
            let suffices = match unversioned {
                _ if !may_be_avro(latest.schema.as_deref()) => true,
                Unversioned::Ignored => true,
                Unversioned::Inspected => latest.has_moved_fields.is_some(),
                Unversioned::Delivered => false,
            };
            Arc::ptr_eq(&latest.reads, reads)
                && latest.fetched >= self.oldest_valid(MAX_SCHEMA_AGE)
                && latest.lacks_field != Some(true)
                && suffices
        };
        let mut latest = self.latest.lock();
        let latest = latest.as_mut().filter(is_current)?;
        if latest.fetched.elapsed() >= EARLY_LATEST_AGE && !std::mem::replace(&mut latest.is_renewing, true) {
            let (lookups, lookup) = (Arc::clone(&self.lookups), Arc::clone(&latest.lookup));
            let since = latest.fetched + MAX_SCHEMA_AGE / 2;
            self.runtime.spawn(async move { in_time(lookups.get(&lookup, since)).await });
        }
        Some((latest.schema.clone(), latest.has_moved_fields.unwrap_or(true)))
    }

    async fn fetch_version(
        &self,
        topic: &TopicName,
        version: u64,
    ) -> Result<Option<Arc<Schema>>, RequestError> {
        let known = self.cached.lock().get(&version).cloned();
        let (used, lookup) = known.unzip();
        let lookup = lookup.unwrap_or_else(|| self.lookups.lookup(topic, Some(version)));
        let since = match lookup.answer.last() {
            // A version that was missing may exist by now.
            Some((_, None)) => Instant::now(),
            _ => self.oldest_valid(MAX_SCHEMA_AGE),
        };
        let (checked, Some((schema, _))) = self.lookups.get(&lookup, since).await? else { return Ok(None) };
        match used {
            Some(used) if Arc::ptr_eq(&used, &schema) => return Ok(Some(schema)),
            // The other versions and the latest have been replaced too.
            Some(_) => {
                let mut valid_from = self.valid_from.lock();
                *valid_from = checked.max(*valid_from);
            }
            None => {}
        }
        let mut cached = self.cached.lock();
        if cached.values().map(|(schema, _)| schema.size()).sum::<usize>() >= MAX_CACHED_BYTES {
            cached.clear();
        }
        cached.insert(version, (Arc::clone(&schema), lookup));
        Ok(Some(schema))
    }

    /// Returns the latest schema, which is at least the version `newest`, and whether fields have moved.
    async fn fetch_latest(
        &self,
        topic: &TopicName,
        (reads, unversioned): (&Arc<[Field]>, Unversioned),
        (newest, is_suspect): (Option<u64>, bool),
    ) -> Result<(Option<Arc<Schema>>, bool), RequestError> {
        let (lookup, start) = (self.lookups.lookup(topic, None), Instant::now());
        let has_other_needs = |old: &Latest| !Arc::ptr_eq(&old.reads, reads) || old.lacks_field == Some(true);
        let is_suspect = is_suspect || self.latest.lock().as_ref().is_some_and(has_other_needs);
        let recent = self.oldest_valid(EARLY_LATEST_AGE);
        let suffices = |found: &Found| {
            newest <= found.as_ref().map(|(_, version)| *version)
                && !(unversioned == Unversioned::Delivered
                    && may_be_avro(found.as_ref().map(|(it, _)| &**it)))
        };
        let mut answer = self.lookups.get(&lookup, if is_suspect { start } else { recent }).await?;
        if !suffices(&answer.1) {
            answer = self.lookups.get(&lookup, start).await?;
        }
        let (fetched, (schema, version)) = (answer.0, answer.1.unzip());
        let version = version.unwrap_or(0);
        let old = self.latest.lock().take().filter(|old| old.schema == schema && old.version == version);
        let mut has_moved_fields = old.as_ref().and_then(|old| old.has_moved_fields);
        let is_needed = unversioned != Unversioned::Ignored && may_be_avro(schema.as_deref());
        if let Some(latest) = schema.as_deref().filter(|_| is_needed && has_moved_fields.is_none()) {
            has_moved_fields = Some(self.compare_versions(topic, latest, version).await?);
        }
        let lacks_field = old.filter(|old| old.is(schema.as_ref(), reads)).and_then(|old| old.lacks_field);
        let (result, reads) = ((schema.clone(), has_moved_fields.unwrap_or(true)), Arc::clone(reads));
        *self.latest.lock() = Some(Latest {
            schema,
            version,
            has_moved_fields,
            fetched,
            lookup,
            is_renewing: false,
            reads,
            lacks_field,
        });
        Ok(result)
    }

    /// Returns whether a version before `version` has its fields elsewhere.
    async fn compare_versions(
        &self,
        topic: &TopicName,
        latest: &Schema,
        version: u64,
    ) -> Result<bool, RequestError> {
        if version > MAX_SCHEMA_VERSIONS {
            return Ok(true);
        }
        for earlier in (0..version).rev() {
            if self.fetch_version(topic, earlier).await?.is_some_and(|it| has_moved_fields(&it, latest)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn fetch_versions(&self, topic: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, RequestError> {
        let (_, latest) = self.lookups.get(&self.lookups.lookup(topic, None), Instant::now()).await?;
        let Some((latest, last)) = latest else { return Ok(Vec::new()) };
        let mut versions = Vec::new();
        for version in last.saturating_sub(MAX_SCHEMA_VERSIONS - 1)..last {
            versions.extend(self.fetch_version(topic, version).await?.map(|schema| (version, schema)));
        }
        versions.push((last, latest));
        Ok(versions)
    }
}

/// For replays, dry runs and shadow mode, which have threads of their own.
impl SchemaSource for SchemaCache {
    fn get(&self, topic: &TopicName, version: u64) -> Result<Option<Arc<Schema>>, String> {
        self.runtime
            .block_on(self.fetch(topic, [version].into(), (&Arc::default(), Unversioned::Ignored), false))?
            .get(topic, version)
    }

    fn latest(&self, topic: &TopicName) -> Result<FormatSpec, String> {
        let used = self.latest.lock().as_ref().map(|latest| Arc::clone(&latest.reads));
        let reads = used.unwrap_or_else(|| [Field::Encoding].into());
        self.runtime
            .block_on(self.fetch(topic, BTreeSet::new(), (&reads, Unversioned::Inspected), false))?
            .latest(topic)
    }

    fn versions(&self, topic: &TopicName) -> Result<Vec<(u64, Arc<Schema>)>, String> {
        self.runtime.block_on(in_time(self.fetch_versions(topic)))
    }

    fn versions_of_source(&self, source: &TopicName) -> Result<SourceVersions, String> {
        Ok(self.runtime.block_on(self.fetch_source(source)))
    }

    fn replaced_at(&self, topic: &TopicName) -> u64 {
        self.lookups.replaced_at(topic)
    }
}

async fn in_time<T>(fetch: impl Future<Output = Result<T, RequestError>>) -> Result<T, String> {
    let fetched = tokio::time::timeout(TIMEOUT, fetch).await;
    fetched.map_err(|_elapsed| "the cluster did not answer in time")?.map_err(|error| error.text)
}
