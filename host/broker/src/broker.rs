//! The broker: opening it on a store, and the calls that concern more than one topic.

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

/// What may be chosen.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    /// The cluster's name, as Pulsar's admin shows it; producers' generated names begin with it.
    pub cluster: String,
    /// Topics come into being when a client first uses them. Pulsar: `allowAutoTopicCreation`.
    pub auto_create_topics: bool,
    /// The largest entry that is taken, in bytes. Pulsar: `maxMessageSize`.
    pub max_message_size: usize,
    /// The most partitions that a topic may have. Pulsar: `maxNumPartitionsPerPartitionedTopic`.
    pub max_partitions: u32,
    /// A message that a filter broke on is judged again after this long, then after twice as long, …
    pub withhold_first_pause: Duration,
    /// … up to this.
    pub withhold_longest_pause: Duration,
    /// When so many messages of a subscription are withheld, nothing new is read for it until one is not.
    pub max_withheld: usize,
    /// A message that was withheld is set aside after so many tries; 0: never.
    pub quarantine_after: u32,
    /// So many messages of a subscription may be set aside; when one more is to be, nothing new is read for it.
    pub max_quarantined: usize,
    /// Bytes of entries that are in memory for one connection, from before they are read until they are
    /// written to it; then nothing is read for its consumers. One read, of an entry of `max_message_size`
    /// at least, is always allowed.
    pub pending_deliveries: usize,
    /// The same for all connections together.
    pub all_deliveries: usize,
    /// How long acknowledged messages are kept.
    pub retention: Retention,
    /// What goes to the object store, if the store has one.
    pub offload: OffloadOptions,
    /// What holds for topics of which neither their own nor their namespace's policy says otherwise.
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

/// The broker. All methods may be called from async code: what blocks runs on blocking threads.
///
/// Topics are loaded when they are first asked for, and stay loaded: at a hundred times the topics in use,
/// a hundred times the memory (some kilobytes each, and a cursor's for each subscription). The others are loaded now and
/// then, one at a time, to be looked after.
pub struct Broker {
    inner: Arc<Inner>,
}

struct Inner {
    catalogue: Catalogue,
    engine: Arc<Engine>,
    removal: Removal,
    /// Lock order: `changing`, `loaded`, whatever a topic locks.
    ///
    /// Held on blocking threads, across the disk: one changes what exists at a time.
    changing: Mutex<()>,
    /// One, for the next change of those that clients wait for.
    turn: Arc<Semaphore>,
    /// Topics that clients wait for and that are not there. Held for moments.
    wanted: Mutex<BTreeSet<TopicName>>,
    /// Held for moments.
    loaded: RwLock<HashMap<TopicName, Arc<Topic>>>,
}

const BINDINGS: &str = "bindings";
const BROKER: &str = "broker";
const OPENED: &str = "opened";

impl Broker {
    /// Opens the broker on a store: reads what exists, fills the listing's index, takes up the bindings
    /// that REST has set ([`Bindings::restore`]), makes tenant and namespace `public/default`.
    ///
    /// Blocks on the disk; needs a tokio runtime around it. Bindings of the configuration file are put into
    /// `bindings` by the caller, before this. What was left of deleted topics is removed in the background.
    ///
    /// # Errors
    /// When the store cannot be read.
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
        // The process may have ended between a deletion and this.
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

    /// The bindings that REST has set, for what has to be known before the broker is open. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn stored_bindings(store: &Store) -> Result<Vec<Binding>, BrokerError> {
        let stored = store.records().scan::<Binding>(BINDINGS, "")?;
        Ok(stored.into_iter().map(|(_, binding)| binding).collect())
    }

    /// What was chosen.
    pub fn options(&self) -> &BrokerOptions {
        &self.inner.engine.options
    }

    /// Why nothing can be stored right now; `None` while it can. Does not wait for the disk.
    pub fn paused(&self) -> Option<Paused> {
        self.inner.engine.log.paused()
    }

    /// Has the store look whether its folder is still there: if it is not, [`paused`](Self::paused) says so from then
    /// on. Asks the disk.
    pub async fn look_at_store(&self) {
        let records = self.inner.engine.records.clone();
        // It does not panic, and says nothing.
        let _looked = tokio::task::spawn_blocking(move || records.look()).await;
    }

    /// What the consumers of one connection share: to be made once for each connection.
    pub fn share(&self) -> Share {
        self.inner.engine.budget.share()
    }

    /// Follows what filters decide from now on. Nobody waits for a follower: what it has no room for is lost to it, and
    /// counted.
    ///
    /// # Errors
    /// When [`MAX_TRACES`](crate::decisions::MAX_TRACES) others follow.
    pub fn trace(&self, wanted: Wanted) -> Result<Trace, BrokerError> {
        self.inner.engine.decisions.traces.follow(wanted)
    }

    /// A decision log for RocketMQ groups. It shares its memory limit and its traces with the subscriptions.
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

    /// Changes what exists, on a blocking thread, one change at a time.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Inner) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let inner = Arc::clone(&self.inner);
        // A thousand that wait hold no thread: without one, nobody reads from the disk.
        let turn = Arc::clone(&inner.turn).acquire_owned().await;
        let work = move || {
            let _turn = turn;
            let _one_at_a_time = inner.changing.lock();
            if inner.engine.stop.is_cancelled() {
                return Err(BrokerError::Closing("the broker is draining".to_owned()));
            }
            change(&inner)
        };
        tokio::task::spawn_blocking(work).await.map_err(|_panicked| BrokerError::lost("a change"))?
    }

    /// Tenants, sorted.
    pub fn tenants(&self) -> Vec<String> {
        self.inner.catalogue.tenants()
    }

    /// Makes a tenant.
    ///
    /// # Errors
    /// When it exists, or its name is none.
    pub async fn create_tenant(&self, tenant: &str) -> Result<(), BrokerError> {
        let tenant = tenant.to_owned();
        self.change(move |inner| inner.catalogue.create_tenant(&tenant)).await
    }

    /// Deletes a tenant that has no namespaces.
    ///
    /// # Errors
    /// When there is none, or it has namespaces.
    pub async fn delete_tenant(&self, tenant: &str) -> Result<(), BrokerError> {
        let tenant = tenant.to_owned();
        self.change(move |inner| inner.catalogue.delete_tenant(&tenant)).await
    }

    /// Namespaces of a tenant, sorted.
    ///
    /// # Errors
    /// When there is no such tenant.
    pub fn namespaces(&self, tenant: &str) -> Result<Vec<NamespaceName>, BrokerError> {
        self.inner.catalogue.namespaces(tenant)
    }

    /// Whether there is this namespace.
    pub fn has_namespace(&self, namespace: &NamespaceName) -> bool {
        self.inner.catalogue.has_namespace(namespace)
    }

    /// Makes a namespace.
    ///
    /// # Errors
    /// When it exists, or its tenant does not.
    pub async fn create_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        let namespace = namespace.clone();
        self.change(move |inner| inner.catalogue.create_namespace(&namespace)).await
    }

    /// Deletes a namespace that has no topics.
    ///
    /// # Errors
    /// When there is none, or it has topics.
    pub async fn delete_namespace(&self, namespace: &NamespaceName) -> Result<(), BrokerError> {
        let namespace = namespace.clone();
        self.change(move |inner| {
            inner.catalogue.delete_namespace(&namespace)?;
            inner.engine.schemas.forget_in(&namespace)?;
            inner.forget_policies(&PolicyOf::Namespace(namespace))
        })
        .await
    }

    /// Makes a topic, or a partitioned one. Listed, and durable, when this returns.
    ///
    /// # Errors
    /// When it exists, its namespace does not, it names a partition, or has too many partitions or properties.
    pub async fn create_topic(
        &self,
        name: &TopicName,
        partitions: Option<u32>,
        properties: BTreeMap<String, String>,
    ) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.catalogue.create_topic(&name, partitions, properties)).await
    }

    /// How many partitions a topic has: `None` if it is not partitioned. One that is not there counts as
    /// not partitioned if `create` is true and the options allow it to be made; it is not made yet.
    ///
    /// # Errors
    /// When it does not exist and may not be made.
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

    /// What is known of a base topic.
    pub fn info(&self, name: &TopicName) -> Option<TopicInfo> {
        self.inner.catalogue.info(name)
    }

    /// The base topics of a namespace, by name.
    ///
    /// # Errors
    /// When there is no such namespace.
    pub fn list(&self, namespace: &NamespaceName) -> Result<Vec<TopicInfo>, BrokerError> {
        self.inner.catalogue.list(namespace)
    }

    /// Merges properties into a topic's; visible to listings, and durable, when this returns.
    ///
    /// # Errors
    /// When it does not exist, or would have too many.
    pub async fn update_properties(
        &self,
        name: &TopicName,
        properties: BTreeMap<String, String>,
    ) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.catalogue.change_properties(&name, |all| all.extend(properties))).await
    }

    /// Takes one property from a topic; no matter if it has none of that key.
    ///
    /// # Errors
    /// When the topic does not exist.
    pub async fn remove_property(&self, name: &TopicName, key: &str) -> Result<(), BrokerError> {
        let (name, key) = (name.clone(), key.to_owned());
        let remove = move |all: &mut BTreeMap<String, String>| {
            all.remove(&key);
        };
        self.change(move |inner| inner.catalogue.change_properties(&name, remove)).await
    }

    /// Gives a partitioned topic more partitions.
    ///
    /// # Errors
    /// When it does not exist, is not partitioned ([`BrokerError::NotAllowed`]), or would have fewer or
    /// too many ([`BrokerError::Invalid`]).
    pub async fn update_partitions(&self, name: &TopicName, partitions: u32) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.catalogue.update_partitions(&name, partitions)).await
    }

    /// Deletes a base topic with its partitions, entries and cursors. With `force`, its producers and
    /// consumers are closed first. It is gone for good when this returns; the room of its entries is given
    /// back in the background ([`removing`](Self::removing)).
    ///
    /// # Errors
    /// When it does not exist, is one partition, or has producers or consumers.
    pub async fn delete_topic(&self, name: &TopicName, force: bool) -> Result<(), BrokerError> {
        let name = name.clone();
        self.change(move |inner| inner.delete(&name, force)).await
    }

    /// Deleted topics whose entries still take room.
    pub fn removing(&self) -> usize {
        self.inner.removal.left()
    }

    /// What a topic, or one partition, tells of itself.
    ///
    /// # Errors
    /// When it does not exist (a partitioned base has no stats of its own).
    pub async fn stats(&self, name: &TopicName) -> Result<TopicStats, BrokerError> {
        let stats = self.topic(name, false).await?.stats().await?;
        let topic_creation_time_stamp = self.catalogue().created_at(&name.base());
        Ok(TopicStats { topic_creation_time_stamp, ..stats })
    }

    /// What a topic, or one partition, tells of its ledgers and cursors.
    ///
    /// # Errors
    /// When it does not exist (a partitioned base has no ledgers).
    pub async fn internal_stats(&self, name: &TopicName) -> Result<InternalStats, BrokerError> {
        self.topic(name, false).await?.internal_stats().await
    }

    /// Sets a binding, durably: it is in force, and survives a restart, when this returns. Batches under
    /// way end on the one before.
    ///
    /// # Errors
    /// See [`BindingError`]; nothing has changed then.
    pub async fn put_binding(&self, binding: Binding) -> Result<(), BrokerError> {
        self.change(move |inner| inner.put_binding(&binding)).await
    }

    /// Takes a binding away, durably; gives back whether there was one.
    ///
    /// # Errors
    /// When the configuration file wrote it.
    pub async fn remove_binding(
        &self,
        target: &Target,
        subscription: Option<&str>,
    ) -> Result<bool, BrokerError> {
        let (target, subscription) = (target.clone(), subscription.map(str::to_owned));
        self.change(move |inner| inner.remove_binding(&target, subscription.as_deref())).await
    }

    /// Stops taking entries, closes producers and consumers, waits until the entries taken are durable
    /// and all cursors are written.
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
    /// Ends the tasks of a broker that was not drained, as the end of the process would: acknowledgements
    /// whose futures have not resolved may be lost.
    fn drop(&mut self) {
        let engine = &self.inner.engine;
        if !engine.stop.is_cancelled() {
            engine.abandoned.store(true, Ordering::Release);
            engine.stop.cancel();
        }
    }
}

impl Inner {
    /// The topic of that name, if it is loaded; all that are without one.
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
                let reason = format!("{name} is partitioned: its partitions are topics of their own");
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
        // Draining takes what is loaded away, once.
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
            let reason = format!("{base} is one partition; delete {}", base.base());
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
                // What it acknowledges to its clients at its end is read again with the topic.
                subscription.wait_until_written();
            }
            subscription.forget_cursor();
        }
        // Also after a failure: what is closed is of no use, and is loaded anew.
        let mut loaded = self.loaded.write();
        for name in &names {
            loaded.remove(name);
        }
        if let Some(doomed) = deleted? {
            self.removal.add(doomed);
        }
        // After a crash before this, the next start does it.
        forget_schemas(&self.catalogue, &self.engine.schemas, base)?;
        self.forget_policies(&PolicyOf::Topic(base.clone()))
    }

    fn forget_policies(&self, of: &PolicyOf) -> Result<(), BrokerError> {
        self.engine.offloads.policies.table().forget(of)?;
        self.engine.policies.forget(of)
    }

    /// Deletes topics that are there only because somebody used them, if nobody does and nobody did at the last look,
    /// which `before` has. Blocks, as every change.
    fn forget_unused(&self, before: &mut BTreeSet<TopicName>) {
        let unused = |topic: &Arc<Topic>| !topic.is_persistent() && topic.users() == (0, 0);
        let loaded: Vec<Arc<Topic>> = self.loaded.read().values().cloned().collect();
        let now: BTreeSet<TopicName> =
            loaded.into_iter().filter(unused).map(|topic| topic.name().clone()).collect();
        for name in now.intersection(before).filter(|name| self.catalogue.is_only_in_use(name)) {
            let _one_at_a_time = self.changing.lock();
            match self.delete(name, false) {
                Ok(()) => tracing::debug!(topic = %name, "nobody uses a topic that stores nothing: it goes"),
                // Somebody has come meanwhile.
                Err(error) => tracing::debug!(topic = %name, %error, "a topic stays"),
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
        // What is not durable is not in force either.
        let undone = match before {
            Some(before) => bindings.restore([before]).into_iter().collect(),
            None => bindings.remove(&binding.target, binding.subscription.as_deref()).map(drop),
        };
        if let Err(error) = undone {
            tracing::error!(key, %error, "binding is in force but not kept: set it again");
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

/// Forgets the schemas of a topic that was deleted, unless one of the other domain has them, too.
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
                tracing::info!(key, "binding dropped: the configuration file has one of its own");
                records.delete(BINDINGS, &key)?;
            }
            Err(error) => tracing::error!(key, %error, "binding not taken up again"),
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
