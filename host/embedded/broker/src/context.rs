//! Broker context: the services that all topics share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_filter::consumer_filter::ConsumerFilters;
use weir_filter::{Bindings, Workers};
use weir_inspect::Inspector;
use weir_pipeline::EntryDecoder;
use weir_store::{EntryLog, Records};

use crate::decoded_cache::DecodedCache;
use crate::delivery_budget::DeliveryBudget;
use crate::failure_log::RecurringFailure;
use crate::fault_points::FaultHook;
use crate::non_persistent::InboxMemory;
use crate::offload::OffloadManager;
use crate::options::BrokerOptions;
use crate::policies::{PolicyTable, TopicPolicy};
use crate::schemas::SchemaRegistry;

pub(crate) struct BrokerContext {
    pub(crate) log: Arc<dyn EntryLog>,
    pub(crate) write_budget: Arc<weir_store::WriteBudget>,
    pub(crate) records: Records,
    pub(crate) bindings: Arc<Bindings>,
    pub(crate) consumer_filters: ConsumerFilters,
    pub(crate) workers: Arc<Workers>,
    pub(crate) decoder: Arc<dyn EntryDecoder>,
    pub(crate) options: BrokerOptions,
    pub(crate) offloads: Arc<OffloadManager>,
    pub(crate) policies: PolicyTable<TopicPolicy>,
    pub(crate) schemas: Arc<SchemaRegistry>,
    pub(crate) budget: Arc<DeliveryBudget>,
    pub(crate) decoded_cache: DecodedCache,
    pub(crate) inspector: Inspector,
    pub(crate) inbox_memory: InboxMemory,
    /// The tasks of all subscriptions.
    pub(crate) tasks: TaskTracker,
    /// Appends that are not durable yet.
    pub(crate) appends: TaskTracker,
    /// Stops all subscriptions.
    pub(crate) stop: CancellationToken,
    /// Set if the broker was dropped without a drain. Nothing more is written, as after a process exit.
    pub(crate) abandoned: AtomicBool,
    pub(crate) fault_hook: FaultHook,
    /// The number of times that this store has been opened. It is part of generated names.
    pub(crate) incarnation: u64,
    pub(crate) next_producer: AtomicU64,
    /// The number of failed messages that subscriptions without a quarantine have skipped.
    pub(crate) skipped: AtomicU64,
    /// Tracks failing cursor writes across all subscriptions.
    pub(crate) cursor_failures: Arc<RecurringFailure>,
}
