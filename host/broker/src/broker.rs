//! The broker: start-up, shutdown, and operations that span topics.

mod auto_create;
#[cfg(test)]
mod testing;
mod unloaded_maintenance;
mod unloading;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_filter::{Binding, BindingError, Bindings, NamespaceName, Target, TopicName, Workers};
use weir_listing::Index;
use weir_pipeline::EntryDecoder;
use weir_store::{Paused, Records, Store};

use crate::catalogue::{Catalogue, TopicInfo};
use crate::decisions::DecisionLogs;
use crate::decisions::traces::{Trace, TraceQuery};
use crate::decoded_cache::DecodedCache;
use crate::delivery_budget::{ConnectionBudget, DeliveryBudget, cost};
use crate::dry_run::DryRuns;
use crate::error::BrokerError;
use crate::filter_scheduler::FilterScheduler;
use crate::internal_stats::InternalStats;
use crate::non_persistent::InboxMemory;
use crate::offload::{OffloadManager, OffloadOptions};
use crate::policies::{PolicyScope, TopicPolicies, TopicRule};
use crate::removal::TopicRemover;
use crate::retention::Retention;
use crate::schemas::SchemaRegistry;
use crate::stats::TopicStats;
use crate::subscription::dispatch::{MAX_READ_BYTES, MAX_READ_ENTRIES};
use crate::subscription::fault_points::FaultHook;
use crate::topic::Topic;
use crate::topic::context::{BrokerContext, TopicLifecycle};
use crate::{inactive_topics, offload, rate_meter, retention};

/// Broker configuration.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    /// The cluster name shown by Pulsar's admin API. Generated producer names start with it.
    pub cluster: String,
    /// Whether a topic is auto-created when a client first uses it. Pulsar: `allowAutoTopicCreation`.
    pub auto_create_topics: bool,
    /// Maximum entry size in bytes. Pulsar: `maxMessageSize`.
    pub max_message_size: usize,
    /// Maximum number of partitions per topic. Pulsar: `maxNumPartitionsPerPartitionedTopic`.
    pub max_partitions: u32,
    /// Initial backoff before a message on which a filter failed is evaluated again. It doubles with each
    /// attempt.
    pub withhold_first_pause: Duration,
    /// Maximum backoff for a withheld message.
    pub withhold_longest_pause: Duration,
    /// Maximum number of withheld messages per subscription. At the limit, the dispatcher reads no new
    /// entries.
    pub max_withheld: usize,
    /// Number of failed attempts after which a withheld message is quarantined. 0 disables quarantine.
    pub quarantine_after: u32,
    /// Maximum number of quarantined messages per subscription. If another message is due for quarantine at
    /// the limit, the dispatcher reads no new entries.
    pub max_quarantined: usize,
    /// Memory budget per connection, in bytes, for entries from before they are read until they are written
    /// to the socket. When it is exhausted, nothing is read for the connection's consumers. One read, large
    /// enough for an entry of `max_message_size`, is always allowed.
    pub pending_deliveries: usize,
    /// Memory budget for the pending deliveries of all connections, in bytes.
    pub all_deliveries: usize,
    /// Retention of acknowledged messages.
    pub retention: Retention,
    /// Offload settings. They apply only if an object store is configured.
    pub offload: OffloadOptions,
    /// Defaults for settings that neither the topic policy nor the namespace policy specifies.
    pub rule: TopicRule,
}

impl Default for BrokerOptions {
    fn default() -> Self {
        Self {
            cluster: "standalone".into(),
            auto_create_topics: true,
            max_message_size: 5 * 1024 * 1024,
            max_partitions: 1_000,
            withhold_first_pause: Duration::from_secs(1),
            withhold_longest_pause: Duration::from_secs(60),
            max_withheld: 1_000,
            quarantine_after: 10,
            max_quarantined: 100_000,
            pending_deliveries: 16 * 1024 * 1024,
            all_deliveries: 256 * 1024 * 1024,
            retention: Retention::default(),
            offload: OffloadOptions::default(),
            rule: TopicRule::default(),
        }
    }
}

/// The embedded broker. All methods may be called from async code; blocking work runs on blocking threads.
///
/// A topic is loaded on first use and stays loaded, so memory grows linearly with the topics in use: a few
/// kilobytes each, plus a cursor per subscription. Other topics are loaded periodically, one at a time, for
/// maintenance.
pub struct Broker {
    inner: Arc<BrokerInner>,
}

struct BrokerInner {
    catalogue: Catalogue,
    context: Arc<BrokerContext>,
    removal: TopicRemover,
    /// Serializes metadata changes. Held across disk I/O, on blocking threads.
    ///
    /// Lock order: `change_lock`, `loaded`, then a topic's locks.
    change_lock: Mutex<()>,
    /// A single permit, so that queued changes wait without occupying a blocking thread.
    change_permit: Arc<Semaphore>,
    /// Missing topics that clients are waiting to have auto-created. Held briefly.
    pending_creations: Mutex<BTreeSet<TopicName>>,
    /// Held briefly.
    loaded: RwLock<HashMap<TopicName, Arc<Topic>>>,
}

const BINDINGS: &str = "bindings";
const BROKER: &str = "broker";
const INCARNATION: &str = "opened";

impl Broker {
    /// Opens the broker on a store. Loads the catalogue, fills the listing index, restores the bindings set
    /// over REST ([`Bindings::restore`]), and creates the namespace `public/default` on the first start.
    ///
    /// Blocks on disk I/O and requires a tokio runtime. The caller must first add the configuration file's
    /// bindings to `bindings`. Data left over from deleted topics is removed in the background.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn open(
        store: &Store,
        index: Arc<Index>,
        bindings: Arc<Bindings>,
        workers: Arc<Workers>,
        decoder: Arc<dyn EntryDecoder>,
        options: BrokerOptions,
    ) -> Result<Arc<Self>, BrokerError> {
        Self::open_with(store, index, bindings, workers, decoder, options, FaultHook::none())
    }

    pub(crate) fn open_with(
        store: &Store,
        index: Arc<Index>,
        bindings: Arc<Bindings>,
        workers: Arc<Workers>,
        decoder: Arc<dyn EntryDecoder>,
        options: BrokerOptions,
        fault_points: FaultHook,
    ) -> Result<Arc<Self>, BrokerError> {
        let (records, log) = (store.records(), store.entries());
        let incarnation = records.get::<u64>(BROKER, INCARNATION)?.unwrap_or(0) + 1;
        records.put(BROKER, INCARNATION, &incarnation)?;
        let (catalogue, pending_deletions) =
            Catalogue::open(records.clone(), &*log, index, options.max_partitions)?;
        if incarnation == 1 {
            catalogue.create_tenant("public")?;
            catalogue.create_namespace(&NamespaceName::new("public/default")?)?;
        }
        restore_bindings(&records, &bindings)?;
        let read_reservation = MAX_READ_BYTES.max(options.max_message_size) + cost(0) * MAX_READ_ENTRIES;
        let exists = |key: &str| catalogue.exists(key);
        let (offloads, closed) = OffloadManager::open(store.offload(), &records, &options.offload, exists)?;
        let policies = TopicPolicies::open(records.clone(), options.rule, exists)?;
        let schemas = SchemaRegistry::new(records.clone());
        // The process may have exited after deleting a topic but before deleting its schemas.
        for deleted in
            pending_deletions.iter().filter(|pending_deletions| pending_deletions.name.contains("://"))
        {
            delete_unshared_schemas(&catalogue, &schemas, &TopicName::new(&deleted.name)?)?;
        }
        let budget =
            DeliveryBudget::new(options.all_deliveries, options.pending_deliveries, read_reservation);
        let context = Arc::new(BrokerContext {
            log,
            write_budget: store.write_budget(),
            records,
            bindings,
            scheduler: FilterScheduler::new(workers.n_threads()),
            workers,
            decoder,
            options,
            offloads: Arc::new(offloads),
            policies,
            schemas,
            budget,
            decoded_cache: DecodedCache::default(),
            decisions: DecisionLogs::default(),
            dry_runs: DryRuns::default(),
            inbox_memory: InboxMemory::default(),
            tasks: TaskTracker::new(),
            appends: TaskTracker::new(),
            stop: CancellationToken::new(),
            abandoned: AtomicBool::new(false),
            fault_hook: fault_points,
            incarnation,
            next_producer: AtomicU64::new(0),
            cursor_failures: Arc::default(),
        });
        let (tasks, stop) = (&context.tasks, context.stop.child_token());
        let removal = TopicRemover::start(
            context.records.clone(),
            Arc::clone(&context.log),
            tasks,
            stop,
            pending_deletions,
        );
        let inner = BrokerInner {
            catalogue,
            context,
            removal,
            change_lock: Mutex::new(()),
            change_permit: Arc::new(Semaphore::new(1)),
            pending_creations: Mutex::default(),
            loaded: RwLock::new(HashMap::new()),
        };
        let inner = Arc::new(inner);
        let (retention, stop) = (inner.context.options.retention, inner.context.stop.child_token());
        inner.context.tasks.spawn(retention::run_maintenance(
            Arc::downgrade(&inner),
            |inner| inner.loaded(None),
            retention,
            stop,
        ));
        let stop = inner.context.stop.child_token();
        inner.context.tasks.spawn(unloaded_maintenance::run_maintenance(
            Arc::downgrade(&inner),
            retention.check,
            stop,
        ));
        let stop = inner.context.stop.child_token();
        inner.context.tasks.spawn(inactive_topics::check_periodically(
            Arc::downgrade(&inner),
            BrokerInner::delete_inactive_topics,
            stop,
        ));
        let stop = inner.context.stop.child_token();
        inner.context.tasks.spawn(rate_meter::sample_periodically(
            Arc::downgrade(&inner),
            |inner| inner.loaded(None),
            stop,
        ));
        offload::start(&inner.context, Arc::downgrade(&inner), BrokerInner::loaded, closed);
        Ok(Arc::new(Self { inner }))
    }

    /// Returns the bindings set over REST, for callers that need them before the broker is open. Blocks on
    /// disk I/O.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn stored_bindings(store: &Store) -> Result<Vec<Binding>, BrokerError> {
        let stored = store.records().scan::<Binding>(BINDINGS, "")?;
        Ok(stored.into_iter().map(|(_, binding)| binding).collect())
    }

    /// Returns the broker's configuration.
    pub fn options(&self) -> &BrokerOptions {
        &self.inner.context.options
    }

    /// Returns the reason why the store is rejecting writes, or `None` if it accepts them. Does no disk I/O.
    pub fn paused(&self) -> Option<Paused> {
        self.inner.context.log.paused()
    }

    /// Checks on disk that the store's directory still exists. If it does not, [`paused`](Self::paused)
    /// reports that from then on.
    pub async fn check_store_directory(&self) {
        let records = self.inner.context.records.clone();
        // The check neither panics nor returns a result.
        let _result = tokio::task::spawn_blocking(move || records.check_directory()).await;
    }

    /// Creates the delivery budget that the consumers of one connection share. Call it once per connection.
    pub fn connection_budget(&self) -> ConnectionBudget {
        self.inner.context.budget.connection()
    }

    /// Starts a trace of filter decisions. Dispatch never waits for a trace: records that do not fit in its
    /// buffer are dropped and counted.
    ///
    /// # Errors
    /// Fails if [`MAX_TRACES`](crate::decisions::MAX_TRACES) traces are already open.
    pub fn trace(&self, query: TraceQuery) -> Result<Trace, BrokerError> {
        self.inner.context.decisions.traces.open(query)
    }

    /// Creates a decision log for RocketMQ groups. It shares its memory limit and its traces with the
    /// subscriptions.
    pub fn group_decisions(&self) -> crate::decisions::GroupDecisions {
        crate::decisions::GroupDecisions::new(Arc::clone(&self.inner.context))
    }

    pub(crate) fn catalogue(&self) -> &Catalogue {
        &self.inner.catalogue
    }

    pub(crate) fn context(&self) -> &BrokerContext {
        &self.inner.context
    }

    pub(crate) fn loaded(&self) -> Vec<Arc<Topic>> {
        self.inner.loaded(None)
    }

    /// Runs a metadata change on a blocking thread, one change at a time.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&BrokerInner) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let inner = Arc::clone(&self.inner);
        // Wait asynchronously: many queued changes would otherwise occupy the blocking threads that disk
        // reads need.
        let change_permit = Arc::clone(&inner.change_permit).acquire_owned().await;
        let work = move || {
            let _permit = change_permit;
            let _guard = inner.change_lock.lock();
            if inner.context.stop.is_cancelled() {
                return Err(BrokerError::Closing("the broker is draining".to_owned()));
            }
            change(&inner)
        };
        tokio::task::spawn_blocking(work)
            .await
            .map_err(|_panicked| BrokerError::aborted("a metadata change"))?
    }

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

    /// Deletes an empty tenant.
    ///
    /// # Errors
    /// Fails if the tenant does not exist or has namespaces.
    pub async fn delete_tenant(&self, tenant: &str) -> Result<(), BrokerError> {
        let tenant = tenant.to_owned();
        self.change(move |inner| inner.catalogue.delete_tenant(&tenant)).await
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
        if !self.has_namespace(&name.namespace()) {
            return Err(BrokerError::NamespaceNotFound(name.namespace().to_string()));
        }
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
        let remove = move |all: &mut BTreeMap<String, String>| {
            all.remove(&key);
        };
        self.change(move |inner| inner.catalogue.change_properties(&name, remove)).await
    }

    /// Increases the partition count of a partitioned topic.
    ///
    /// # Errors
    /// Fails if the topic does not exist or is not partitioned ([`BrokerError::NotAllowed`]), or if the count
    /// is lower than before or above the limit ([`BrokerError::Invalid`]).
    pub async fn update_partitions(&self, name: &TopicName, partitions: u32) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.catalogue.update_partitions(&name, partitions)).await
    }

    /// Deletes a base topic with its partitions, entries and cursors. With `force`, closes its producers and
    /// consumers first. The deletion is permanent when this returns; disk space is reclaimed in the
    /// background (see [`pending_deletions`](Self::pending_deletions)).
    ///
    /// # Errors
    /// Fails if the topic does not exist, is a single partition, or has producers or consumers and `force` is
    /// false.
    pub async fn delete_topic(&self, name: &TopicName, force: bool) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.delete(&name, force)).await
    }

    /// Returns the number of deleted topics whose disk space has not been reclaimed yet.
    pub fn pending_deletions(&self) -> usize {
        self.inner.removal.pending()
    }

    /// Returns the statistics of a non-partitioned topic or of one partition.
    ///
    /// # Errors
    /// Fails if the topic does not exist. A partitioned base topic has no statistics of its own.
    pub async fn stats(&self, name: &TopicName) -> Result<TopicStats, BrokerError> {
        let stats = self.topic(name, false).await?.stats().await?;
        let topic_creation_time_stamp = self.catalogue().created_at(&name.base());
        Ok(TopicStats { topic_creation_time_stamp, ..stats })
    }

    /// Returns the ledger and cursor statistics of a non-partitioned topic or of one partition.
    ///
    /// # Errors
    /// Fails if the topic does not exist. A partitioned base topic has no ledgers.
    pub async fn internal_stats(&self, name: &TopicName) -> Result<InternalStats, BrokerError> {
        self.topic(name, false).await?.internal_stats().await
    }

    /// Sets a binding. It is active and durable when this returns. Batches in flight finish with the previous
    /// binding.
    ///
    /// # Errors
    /// See [`BindingError`]. On error, nothing has changed.
    pub async fn put_binding(&self, binding: Binding) -> Result<(), BrokerError> {
        self.change(move |inner| inner.put_binding(&binding)).await
    }

    /// Removes a binding durably and returns whether it existed.
    ///
    /// # Errors
    /// Fails if the binding comes from the configuration file.
    pub async fn remove_binding(
        &self,
        target: &Target,
        subscription: Option<&str>,
    ) -> Result<bool, BrokerError> {
        let (target, subscription) = (target.clone(), subscription.map(str::to_owned));
        self.change(move |inner| inner.remove_binding(&target, subscription.as_deref())).await
    }

    /// Stops accepting entries, closes producers and consumers, and waits until accepted entries are durable
    /// and all cursors are persisted.
    pub async fn drain(&self) {
        let context = &self.inner.context;
        context.stop.cancel();
        let loaded = std::mem::take(&mut *self.inner.loaded.write());
        for topic in loaded.values() {
            topic.close(TopicLifecycle::Unloaded);
        }
        context.appends.close();
        context.appends.wait().await;
        context.tasks.close();
        context.tasks.wait().await;
    }
}

impl Drop for Broker {
    /// Stops the tasks of an undrained broker as a process exit would: acknowledgements whose futures have
    /// not resolved may be lost.
    fn drop(&mut self) {
        let context = &self.inner.context;
        if !context.stop.is_cancelled() {
            context.abandoned.store(true, Ordering::Release);
            context.stop.cancel();
        }
    }
}

impl BrokerInner {
    /// Returns the named topic if it is loaded, or all loaded topics if `name` is `None`.
    fn loaded(&self, name: Option<&TopicName>) -> Vec<Arc<Topic>> {
        let loaded = self.loaded.read();
        match name {
            Some(name) => loaded.get(name).cloned().into_iter().collect(),
            None => loaded.values().cloned().collect(),
        }
    }

    fn load(&self, name: &TopicName, create: bool) -> Result<Arc<Topic>, BrokerError> {
        if let Some(topic) = self.loaded.read().get(name) {
            return Ok(Arc::clone(topic));
        }
        let id = match self.catalogue.id(name) {
            Some(id) => id,
            None if self.catalogue.info(name).is_some() => {
                let reason = format!("{name} is a partitioned topic; address one of its partitions");
                return Err(BrokerError::NotAllowed(reason));
            }
            None if !self.catalogue.has_namespace(&name.namespace()) => {
                return Err(BrokerError::NamespaceNotFound(name.namespace().to_string()));
            }
            None if create && name.partition().is_none() => {
                self.catalogue.auto_create(name)?;
                self.catalogue.id(name).ok_or_else(|| BrokerError::TopicNotFound(name.to_string()))?
            }
            None => return Err(BrokerError::TopicNotFound(name.to_string())),
        };
        let topic = Topic::load(&self.context, name, id)?;
        let mut loaded = self.loaded.write();
        // `drain` takes the loaded topics only once, so it would miss this topic.
        if self.context.stop.is_cancelled() {
            drop(loaded);
            topic.close(TopicLifecycle::Unloaded);
            return Err(BrokerError::Closing("the broker is draining".to_owned()));
        }
        loaded.insert(name.clone(), Arc::clone(&topic));
        Ok(topic)
    }

    fn delete(&self, base: &TopicName, force: bool) -> Result<(), BrokerError> {
        if base.partition().is_some() && self.catalogue.id(base).is_some() {
            let reason = format!("cannot delete the single partition {base}; delete {} instead", base.base());
            return Err(BrokerError::NotAllowed(reason));
        }
        let Some(info) = self.catalogue.info(base) else {
            return Err(BrokerError::TopicNotFound(base.to_string()));
        };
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
        // After a crash at this point, the next start deletes the schemas and policies.
        delete_unshared_schemas(&self.catalogue, &self.context.schemas, base)?;
        self.delete_policies(&PolicyScope::Topic(base.clone()))
    }

    fn delete_policies(&self, scope: &PolicyScope) -> Result<(), BrokerError> {
        self.context.offloads.policies.table().delete(scope)?;
        self.context.policies.delete(scope)
    }

    /// Deletes auto-created non-persistent topics that are inactive now and were inactive at the previous
    /// check, whose result is in `before`. Blocks like any metadata change.
    fn delete_inactive_topics(&self, before: &mut BTreeSet<TopicName>) {
        let unused = |topic: &Arc<Topic>| !topic.is_persistent() && topic.client_counts() == (0, 0);
        let loaded: Vec<Arc<Topic>> = self.loaded.read().values().cloned().collect();
        let now: BTreeSet<TopicName> =
            loaded.into_iter().filter(unused).map(|topic| topic.name().clone()).collect();
        for name in now.intersection(before).filter(|name| self.catalogue.is_ephemeral(name)) {
            let _guard = self.change_lock.lock();
            match self.delete(name, false) {
                Ok(()) => tracing::debug!(topic = %name, "deleted inactive non-persistent topic"),
                // A client has connected in the meantime.
                Err(error) => tracing::debug!(topic = %name, %error, "inactive topic was not deleted"),
            }
        }
        *before = now;
    }

    fn put_binding(&self, binding: &Binding) -> Result<(), BrokerError> {
        let bindings = &self.context.bindings;
        let key = binding_key(&binding.target, binding.subscription.as_deref());
        let before = bindings.list().into_iter().find(|existing| {
            existing.target == binding.target && existing.subscription == binding.subscription
        });
        bindings.put(binding.clone(), self.catalogue.names())?;
        let Err(error) = self.context.records.put(BINDINGS, &key, binding) else { return Ok(()) };
        // A binding that could not be persisted must not stay active.
        let rollback = match before {
            Some(before) => bindings.restore([before]).into_iter().collect(),
            None => bindings.remove(&binding.target, binding.subscription.as_deref()).map(drop),
        };
        if let Err(error) = rollback {
            tracing::error!(key, %error, "binding is active but was not persisted; set it again");
        }
        Err(error.into())
    }

    fn remove_binding(&self, target: &Target, subscription: Option<&str>) -> Result<bool, BrokerError> {
        let removed = self.context.bindings.remove(target, subscription)?;
        if removed {
            self.context.records.delete(BINDINGS, &binding_key(target, subscription))?;
        }
        Ok(removed)
    }
}

/// Deletes the schemas of a deleted topic, unless a topic of the same name in the other domain shares them.
fn delete_unshared_schemas(
    catalogue: &Catalogue,
    schemas: &SchemaRegistry,
    topic: &TopicName,
) -> Result<(), BrokerError> {
    match catalogue.exists_in_any_domain(topic.without_domain()) {
        true => Ok(()),
        false => schemas.purge(topic),
    }
}

fn restore_bindings(records: &Records, bindings: &Bindings) -> Result<(), BrokerError> {
    let (keys, stored): (Vec<_>, Vec<_>) = records.scan::<Binding>(BINDINGS, "")?.into_iter().unzip();
    for (key, restored) in keys.into_iter().zip(bindings.restore(stored)) {
        match restored {
            Ok(()) => {}
            Err(BindingError::DefinedInFile { .. }) => {
                tracing::info!(key, "dropped stored binding because the configuration file overrides it");
                records.delete(BINDINGS, &key)?;
            }
            Err(error) => tracing::error!(key, %error, "failed to restore binding"),
        }
    }
    Ok(())
}

fn binding_key(target: &Target, subscription: Option<&str>) -> String {
    let (kind, text) = match target {
        Target::Topic(topic) => ("topic", topic.as_str()),
        Target::Pattern(pattern) => ("pattern", pattern.as_str()),
        Target::Group(group) => ("group", group.as_str()),
    };
    serde_json::json!([kind, text, subscription]).to_string()
}
