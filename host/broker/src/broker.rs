//! The broker: start-up, shutdown, and operations that span topics.

mod idle;
#[cfg(test)]
mod testing;
mod unloading;
mod wanted;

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
use weir_store::{Paused, Records, Store};

use crate::budget::{Budget, Share, cost};
use crate::catalogue::{Catalogue, TopicInfo};
use crate::decisions::{Decisions, Trace, Wanted};
use crate::decoder::EntryDecoder;
use crate::error::BrokerError;
use crate::inspection::Inspections;
use crate::internal::InternalStats;
use crate::offload::{self, OffloadOptions, Offloads};
use crate::opened::LeftOpen;
use crate::pace;
use crate::passing::Room;
use crate::policies::{PolicyOf, TopicPolicies, TopicRule};
use crate::removal::Removal;
use crate::retention::{self, Retention};
use crate::scans::Scans;
use crate::schemas::Schemas;
use crate::stats::TopicStats;
use crate::subscription::{MAX_READ_BYTES, MAX_READ_ENTRIES, Steps};
use crate::topic::{End, Engine, Topic};
use crate::unused;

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
            cluster: "weir".into(),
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
    inner: Arc<Inner>,
}

struct Inner {
    catalogue: Catalogue,
    engine: Arc<Engine>,
    removal: Removal,
    /// Serializes metadata changes. Held across disk I/O, on blocking threads.
    ///
    /// Lock order: `change_lock`, `loaded`, then a topic's locks.
    changing: Mutex<()>,
    /// A single permit, so that queued changes wait without occupying a blocking thread.
    turn: Arc<Semaphore>,
    /// Missing topics that clients are waiting to have auto-created. Held briefly.
    wanted: Mutex<BTreeSet<TopicName>>,
    /// Held briefly.
    loaded: RwLock<HashMap<TopicName, Arc<Topic>>>,
}

const BINDINGS: &str = "bindings";
const BROKER: &str = "broker";
const OPENED: &str = "opened";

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
        Self::open_with(store, index, bindings, workers, decoder, options, Steps::none())
    }

    pub(crate) fn open_with(
        store: &Store,
        index: Arc<Index>,
        bindings: Arc<Bindings>,
        workers: Arc<Workers>,
        decoder: Arc<dyn EntryDecoder>,
        options: BrokerOptions,
        steps: Steps,
    ) -> Result<Arc<Self>, BrokerError> {
        let (records, log) = (store.records(), store.entries());
        let opened = records.get::<u64>(BROKER, OPENED)?.unwrap_or(0) + 1;
        records.put(BROKER, OPENED, &opened)?;
        let (catalogue, doomed) = Catalogue::open(records.clone(), &*log, index, options.max_partitions)?;
        if opened == 1 {
            catalogue.create_tenant("public")?;
            catalogue.create_namespace(&NamespaceName::new("public/default")?)?;
        }
        restore_bindings(&records, &bindings)?;
        let read = MAX_READ_BYTES.max(options.max_message_size) + cost(0) * MAX_READ_ENTRIES;
        let exists = |key: &str| catalogue.has(key);
        let (offloads, closed) = Offloads::open(store.offload(), &records, &options.offload, exists)?;
        let policies = TopicPolicies::open(records.clone(), options.rule, exists)?;
        let schemas = Schemas::new(records.clone());
        // The process may have exited after deleting a topic but before deleting its schemas.
        for deleted in doomed.iter().filter(|doomed| doomed.name.contains("://")) {
            forget_schemas(&catalogue, &schemas, &TopicName::new(&deleted.name)?)?;
        }
        let budget = Budget::new(options.all_deliveries, options.pending_deliveries, read);
        let engine = Arc::new(Engine {
            log,
            room: store.room(),
            records,
            bindings,
            scans: Scans::new(workers.n_threads()),
            workers,
            decoder,
            options,
            offloads: Arc::new(offloads),
            policies,
            schemas,
            budget,
            left_open: LeftOpen::default(),
            decisions: Decisions::default(),
            inspections: Inspections::default(),
            passing: Room::default(),
            tasks: TaskTracker::new(),
            appends: TaskTracker::new(),
            stop: CancellationToken::new(),
            abandoned: AtomicBool::new(false),
            steps,
            opened,
            next_producer: AtomicU64::new(0),
            unwritten_cursors: Arc::default(),
        });
        let (tasks, stop) = (&engine.tasks, engine.stop.child_token());
        let removal = Removal::start(engine.records.clone(), Arc::clone(&engine.log), tasks, stop, doomed);
        let inner = Inner {
            catalogue,
            engine,
            removal,
            changing: Mutex::new(()),
            turn: Arc::new(Semaphore::new(1)),
            wanted: Mutex::default(),
            loaded: RwLock::new(HashMap::new()),
        };
        let inner = Arc::new(inner);
        let (retention, stop) = (inner.engine.options.retention, inner.engine.stop.child_token());
        inner.engine.tasks.spawn(retention::look_after(
            Arc::downgrade(&inner),
            |inner| inner.loaded(None),
            retention,
            stop,
        ));
        let stop = inner.engine.stop.child_token();
        inner.engine.tasks.spawn(idle::look_after(Arc::downgrade(&inner), retention.check, stop));
        let stop = inner.engine.stop.child_token();
        inner.engine.tasks.spawn(unused::look_after(Arc::downgrade(&inner), Inner::forget_unused, stop));
        let stop = inner.engine.stop.child_token();
        inner.engine.tasks.spawn(pace::look_after(Arc::downgrade(&inner), |inner| inner.loaded(None), stop));
        offload::start(&inner.engine, Arc::downgrade(&inner), Inner::loaded, closed);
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
        &self.inner.engine.options
    }

    /// Returns the reason why the store is rejecting writes, or `None` if it accepts them. Does no disk I/O.
    pub fn paused(&self) -> Option<Paused> {
        self.inner.engine.log.paused()
    }

    /// Checks on disk that the store's directory still exists. If it does not, [`paused`](Self::paused)
    /// reports that from then on.
    pub async fn look_at_store(&self) {
        let records = self.inner.engine.records.clone();
        // The check neither panics nor returns a result.
        let _looked = tokio::task::spawn_blocking(move || records.look()).await;
    }

    /// Creates the delivery budget that the consumers of one connection share. Call it once per connection.
    pub fn share(&self) -> Share {
        self.inner.engine.budget.share()
    }

    /// Starts a trace of filter decisions. Dispatch never waits for a trace: records that do not fit in its
    /// buffer are dropped and counted.
    ///
    /// # Errors
    /// Fails if [`MAX_TRACES`](crate::decisions::MAX_TRACES) traces are already open.
    pub fn trace(&self, wanted: Wanted) -> Result<Trace, BrokerError> {
        self.inner.engine.decisions.traces.follow(wanted)
    }

    /// Creates a decision log for RocketMQ groups. It shares its memory limit and its traces with the
    /// subscriptions.
    pub fn group_decisions(&self) -> crate::decisions::GroupDecisions {
        crate::decisions::GroupDecisions::new(Arc::clone(&self.inner.engine))
    }

    pub(crate) fn catalogue(&self) -> &Catalogue {
        &self.inner.catalogue
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.inner.engine
    }

    pub(crate) fn loaded(&self) -> Vec<Arc<Topic>> {
        self.inner.loaded(None)
    }

    /// Runs a metadata change on a blocking thread, one change at a time.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Inner) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let inner = Arc::clone(&self.inner);
        // Wait asynchronously: many queued changes would otherwise occupy the blocking threads that disk
        // reads need.
        let turn = Arc::clone(&inner.turn).acquire_owned().await;
        let work = move || {
            let _turn = turn;
            let _one_at_a_time = inner.changing.lock();
            if inner.engine.stop.is_cancelled() {
                return Err(BrokerError::Closing("the broker is draining".to_owned()));
            }
            change(&inner)
        };
        tokio::task::spawn_blocking(work).await.map_err(|_panicked| BrokerError::lost("a metadata change"))?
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
            inner.engine.schemas.forget_in(&namespace)?;
            inner.forget_policies(&PolicyOf::Namespace(namespace))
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
        let may_be_made = create && self.options().auto_create_topics && name.partition().is_none();
        if may_be_made || self.inner.catalogue.id(name).is_some() {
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
    pub fn removing(&self) -> usize {
        self.inner.removal.left()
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
        let engine = &self.inner.engine;
        engine.stop.cancel();
        let loaded = std::mem::take(&mut *self.inner.loaded.write());
        for topic in loaded.values() {
            topic.close(End::Unloaded);
        }
        engine.appends.close();
        engine.appends.wait().await;
        engine.tasks.close();
        engine.tasks.wait().await;
    }
}

impl Drop for Broker {
    /// Stops the tasks of an undrained broker as a process exit would: acknowledgements whose futures have
    /// not resolved may be lost.
    fn drop(&mut self) {
        let engine = &self.inner.engine;
        if !engine.stop.is_cancelled() {
            engine.abandoned.store(true, Ordering::Release);
            engine.stop.cancel();
        }
    }
}

impl Inner {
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
                self.catalogue.create_for_use(name)?;
                self.catalogue.id(name).ok_or_else(|| BrokerError::TopicNotFound(name.to_string()))?
            }
            None => return Err(BrokerError::TopicNotFound(name.to_string())),
        };
        let topic = Topic::load(&self.engine, name, id)?;
        let mut loaded = self.loaded.write();
        // `drain` takes the loaded topics only once, so it would miss this topic.
        if self.engine.stop.is_cancelled() {
            drop(loaded);
            topic.close(End::Unloaded);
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
            let users = topics.iter().map(|topic| topic.users());
            let (producers, consumers) = users.fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1));
            if producers + consumers > 0 {
                let reason =
                    format!("topic {base} is in use (producers: {producers}, consumers: {consumers})");
                return Err(BrokerError::InUse(reason));
            }
        }
        let closed: Vec<_> = topics.iter().flat_map(|topic| topic.close(End::Deleting)).collect();
        let deleted = self.catalogue.delete_topic(base);
        let end = if deleted.is_ok() { End::Deleted } else { End::Unloaded };
        for topic in &topics {
            topic.core().end.send_replace(end);
        }
        for subscription in closed {
            if deleted.is_err() {
                // The topic will be reloaded, and its cursor must include the acknowledgements confirmed to
                // clients.
                subscription.wait_until_written();
            }
            subscription.forget_cursor();
        }
        // Unload even after a failure: a closed topic is unusable and must be reloaded.
        let mut loaded = self.loaded.write();
        for name in &names {
            loaded.remove(name);
        }
        if let Some(doomed) = deleted? {
            self.removal.add(doomed);
        }
        // After a crash at this point, the next start deletes the schemas and policies.
        forget_schemas(&self.catalogue, &self.engine.schemas, base)?;
        self.forget_policies(&PolicyOf::Topic(base.clone()))
    }

    fn forget_policies(&self, of: &PolicyOf) -> Result<(), BrokerError> {
        self.engine.offloads.policies.table().forget(of)?;
        self.engine.policies.forget(of)
    }

    /// Deletes auto-created non-persistent topics that are inactive now and were inactive at the previous
    /// check, whose result is in `before`. Blocks like any metadata change.
    fn forget_unused(&self, before: &mut BTreeSet<TopicName>) {
        let unused = |topic: &Arc<Topic>| !topic.is_persistent() && topic.users() == (0, 0);
        let loaded: Vec<Arc<Topic>> = self.loaded.read().values().cloned().collect();
        let now: BTreeSet<TopicName> =
            loaded.into_iter().filter(unused).map(|topic| topic.name().clone()).collect();
        for name in now.intersection(before).filter(|name| self.catalogue.is_only_in_use(name)) {
            let _one_at_a_time = self.changing.lock();
            match self.delete(name, false) {
                Ok(()) => tracing::debug!(topic = %name, "deleted inactive non-persistent topic"),
                // A client has connected in the meantime.
                Err(error) => tracing::debug!(topic = %name, %error, "inactive topic was not deleted"),
            }
        }
        *before = now;
    }

    fn put_binding(&self, binding: &Binding) -> Result<(), BrokerError> {
        let bindings = &self.engine.bindings;
        let key = binding_key(&binding.target, binding.subscription.as_deref());
        let before = bindings
            .list()
            .into_iter()
            .find(|known| known.target == binding.target && known.subscription == binding.subscription);
        bindings.put(binding.clone(), self.catalogue.names())?;
        let Err(error) = self.engine.records.put(BINDINGS, &key, binding) else { return Ok(()) };
        // A binding that could not be persisted must not stay active.
        let undone = match before {
            Some(before) => bindings.restore([before]).into_iter().collect(),
            None => bindings.remove(&binding.target, binding.subscription.as_deref()).map(drop),
        };
        if let Err(error) = undone {
            tracing::error!(key, %error, "binding is active but was not persisted; set it again");
        }
        Err(error.into())
    }

    fn remove_binding(&self, target: &Target, subscription: Option<&str>) -> Result<bool, BrokerError> {
        let removed = self.engine.bindings.remove(target, subscription)?;
        if removed {
            self.engine.records.delete(BINDINGS, &binding_key(target, subscription))?;
        }
        Ok(removed)
    }
}

/// Deletes the schemas of a deleted topic, unless a topic of the same name in the other domain shares them.
fn forget_schemas(catalogue: &Catalogue, schemas: &Schemas, topic: &TopicName) -> Result<(), BrokerError> {
    match catalogue.has_name(topic.without_domain()) {
        true => Ok(()),
        false => schemas.forget(topic),
    }
}

fn restore_bindings(records: &Records, bindings: &Bindings) -> Result<(), BrokerError> {
    let (keys, stored): (Vec<_>, Vec<_>) = records.scan::<Binding>(BINDINGS, "")?.into_iter().unzip();
    for (key, restored) in keys.into_iter().zip(bindings.restore(stored)) {
        match restored {
            Ok(()) => {}
            Err(BindingError::FixedByFile { .. }) => {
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
