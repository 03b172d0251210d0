//! The broker: start-up, shutdown, and operations that span topics.

mod grants;
mod inactive_topics;
mod loading;
mod maintenance;
mod metadata;
mod offload;
mod policies;
mod schemas;
mod stats;
#[cfg(test)]
mod testing;
mod unloaded_maintenance;
mod unloading;
mod usage;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_filter::consumer_filter::ConsumerFilters;
use weir_filter::{Bindings, Workers};
use weir_inspect::Inspector;
use weir_listing::Index;
use weir_pipeline::EntryDecoder;
use weir_store::{Paused, Store};
use weir_tasks::essential;
use weir_types::{NamespaceName, TopicName};

use self::metadata::delete_unshared_schemas;
use crate::catalogue::Catalogue;
use crate::context::BrokerContext;
use crate::decoded_cache::DecodedCache;
use crate::delivery_budget::{ConnectionBudget, DeliveryBudget, cost};
use crate::error::BrokerError;
use crate::fault_points::FaultHook;
use crate::grants::GrantTable;
use crate::limits::{MAX_READ_BYTES, MAX_READ_ENTRIES};
use crate::measurement::Measurement;
use crate::non_persistent::InboxMemory;
use crate::offload::OffloadManager;
use crate::options::BrokerOptions;
use crate::policies::PolicyTable;
use crate::removal::TopicRemover;
use crate::schemas::SchemaRegistry;
use crate::tasks::blocking;
use crate::topic::Topic;
use crate::topic_core::TopicLifecycle;
use crate::usage::BrokerUsage;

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
    grants: GrantTable,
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
    usage: Measurement<BrokerUsage>,
}

const BROKER: &str = "broker";
const INCARNATION: &str = "opened";

impl Broker {
    /// Opens the broker on a store. Loads the catalogue, fills the listing index, and creates the
    /// namespace `public/default` on the first start.
    ///
    /// Blocks on disk I/O and requires a tokio runtime. The caller must first fill `bindings`. Data left over
    /// from deleted topics is removed in the background.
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
        fault_hook: FaultHook,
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
        let read_reservation = MAX_READ_BYTES.max(options.max_message_size) + cost(0) * MAX_READ_ENTRIES;
        let exists = |key: &str| catalogue.exists(key);
        let (offloads, closed) = OffloadManager::open(store.offload(), &records, &options.offload, exists)?;
        let policies = PolicyTable::open(records.clone(), options.rule, exists)?;
        let grants =
            GrantTable::open(records.clone(), |scope| grants::check_exists(&catalogue, scope).is_ok())?;
        let schemas = Arc::new(SchemaRegistry::new(records.clone(), Arc::clone(bindings.payload_rules())));
        // The process may have exited after deleting a topic but before deleting its schemas.
        for deleted in pending_deletions.iter().filter(|deletion| deletion.name.contains("://")) {
            delete_unshared_schemas(&catalogue, &schemas, &TopicName::new(&deleted.name)?)?;
        }
        let budget = DeliveryBudget::new(
            options.total_pending_deliveries,
            options.pending_deliveries,
            read_reservation,
        );
        let context = Arc::new(BrokerContext {
            consumer_filters: ConsumerFilters::new(
                Arc::clone(bindings.extensions()),
                options.consumer_filters,
            ),
            log,
            write_budget: store.write_budget(),
            records,
            bindings,
            workers,
            decoder,
            options,
            offloads: Arc::new(offloads),
            policies,
            schemas,
            budget,
            decoded_cache: DecodedCache::default(),
            inspector: Inspector::default(),
            inbox_memory: InboxMemory::default(),
            tasks: TaskTracker::new(),
            appends: TaskTracker::new(),
            stop: CancellationToken::new(),
            abandoned: AtomicBool::new(false),
            fault_hook,
            incarnation,
            skipped: AtomicU64::new(0),
            next_producer: AtomicU64::new(0),
            cursor_failures: Arc::default(),
        });
        let BrokerContext { records, log, options, tasks, stop, .. } = &*context;
        let removal = TopicRemover::start(
            records.clone(),
            Arc::clone(log),
            tasks,
            stop.child_token(),
            pending_deletions,
        );
        let inner = Arc::new(BrokerInner {
            catalogue,
            grants,
            context: Arc::clone(&context),
            removal,
            change_lock: Mutex::new(()),
            change_permit: Arc::new(Semaphore::new(1)),
            pending_creations: Mutex::default(),
            loaded: RwLock::default(),
            usage: Measurement::new(),
        });
        let (broker, interval) = (|| Arc::downgrade(&inner), options.retention.check);
        let maintaining = unloaded_maintenance::run_maintenance(broker(), interval, stop.child_token());
        tasks.spawn(essential("the maintenance of unloaded topics", maintaining));
        let checking = inactive_topics::check_periodically(broker(), stop.child_token());
        tasks.spawn(essential("the check for inactive topics", checking));
        maintenance::start_maintenance(&inner);
        offload::start_offloading(&inner, closed);
        Ok(Arc::new(Self { inner }))
    }

    /// Returns the broker's configuration.
    pub fn options(&self) -> &BrokerOptions {
        &self.inner.context.options
    }

    /// Returns the consumer filters in use.
    pub fn consumer_filters(&self) -> &ConsumerFilters {
        &self.inner.context.consumer_filters
    }

    /// Returns the reason why the store is rejecting writes, or `None` if it accepts them. Does no disk I/O.
    pub fn paused(&self) -> Option<Paused> {
        self.inner.context.log.paused()
    }

    /// Creates the delivery budget that the consumers of one connection share. Call it once per connection.
    pub fn connection_budget(&self) -> ConnectionBudget {
        self.inner.context.budget.connection()
    }

    /// Returns the decision logs, traces and dry-run threads of the subscriptions.
    pub fn inspector(&self) -> &Inspector {
        &self.inner.context.inspector
    }

    /// Returns the names of all base topics.
    pub fn topic_names(&self) -> Vec<TopicName> {
        self.inner.catalogue.names()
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
        blocking("a metadata change", work).await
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
}
