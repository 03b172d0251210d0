//! Shared context: the services common to all topics, and the part of a topic that its subscriptions use.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_filter::{Bindings, TopicName, Workers};
use weir_pipeline::{EntryDecoder, Sequence};
use weir_store::{
    AppendSequence, CursorState, EntryLog, Position, Records, StoreError, StoredEntry, TopicId, WritePermit,
};

use super::deduplication::Deduplicator;
use crate::broker::BrokerOptions;
use crate::decisions::DecisionLogs;
use crate::decoded_cache::{CacheUsers, DecodedCache};
use crate::delivery_budget::DeliveryBudget;
use crate::dry_run::DryRuns;
use crate::error::BrokerError;
use crate::failure_log::RecurringFailure;
use crate::filter_scheduler::{FilterScheduler, SchedulingContext, TopicSchedule};
use crate::non_persistent::{InboxMemory, NonPersistentLog};
use crate::offload::OffloadManager;
use crate::policies::TopicPolicies;
use crate::producer::ProducerInfo;
use crate::rate_meter::RateMeter;
use crate::schemas::SchemaRegistry;
use crate::subscription::cursor::{before, next};
use crate::subscription::fault_points::FaultHook;
use crate::subscription::{LastEntry, SeekTo, SubscriptionStart, TopicBounds};

/// The services and state that all topics share.
pub(crate) struct BrokerContext {
    pub(crate) log: Arc<dyn EntryLog>,
    /// The store's budget for queued writes.
    pub(crate) write_budget: Arc<weir_store::WriteBudget>,
    pub(crate) records: Records,
    pub(crate) bindings: Arc<Bindings>,
    pub(crate) workers: Arc<Workers>,
    pub(crate) scheduler: FilterScheduler,
    pub(crate) decoder: Arc<dyn EntryDecoder>,
    pub(crate) options: BrokerOptions,
    pub(crate) offloads: Arc<OffloadManager>,
    pub(crate) policies: TopicPolicies,
    pub(crate) schemas: SchemaRegistry,
    /// The memory budget for pending deliveries.
    pub(crate) budget: Arc<DeliveryBudget>,
    pub(crate) decoded_cache: DecodedCache,
    /// Recent filter decisions.
    pub(crate) decisions: DecisionLogs,
    /// The limiter for dry runs.
    pub(crate) dry_runs: DryRuns,
    /// The memory used by the inboxes of non-persistent topics.
    pub(crate) inbox_memory: InboxMemory,
    /// The tasks of all subscriptions.
    pub(crate) tasks: TaskTracker,
    /// Appends that are not durable yet.
    pub(crate) appends: TaskTracker,
    /// Stops all subscriptions.
    pub(crate) stop: CancellationToken,
    /// Set if the broker was dropped without a drain. Nothing more is written, as after a process exit.
    pub(crate) abandoned: AtomicBool,
    /// The hook through which tests inject faults between writes.
    pub(crate) fault_hook: FaultHook,
    /// The number of times that this store has been opened. It is part of generated names.
    pub(crate) incarnation: u64,
    pub(crate) next_producer: AtomicU64,
    /// Tracks failing cursor writes across all subscriptions.
    pub(crate) cursor_failures: Arc<RecurringFailure>,
}

/// The part of a topic that its subscriptions use.
pub(crate) struct TopicCore {
    pub(crate) name: TopicName,
    pub(crate) id: TopicId,
    pub(crate) context: Arc<BrokerContext>,
    /// The topic's entry log.
    pub(crate) log: Arc<dyn EntryLog>,
    /// The same log with its concrete type, if the topic is non-persistent.
    pub(crate) non_persistent: Option<Arc<NonPersistentLog>>,
    /// The last durable entry.
    pub(crate) last: watch::Sender<Option<Position>>,
    /// Whether the topic is open, or why it was closed.
    pub(crate) lifecycle: watch::Sender<TopicLifecycle>,
    pub(crate) cache_users: CacheUsers,
    pub(super) schedule: TopicSchedule,
    /// The deduplication state.
    pub(crate) deduplicator: Deduplicator,
    pub(super) entries_in: AtomicU64,
    pub(super) messages_in: AtomicU64,
    pub(super) bytes_in: AtomicU64,
    /// The rates of `messages_in` and `bytes_in`. Held briefly.
    pub(super) rate_meter: Mutex<RateMeter<2>>,
    /// Time of the last failed offload, in milliseconds since the Unix epoch.
    pub(super) offload_failed_at: AtomicU64,
    /// Messages and bytes dispatched by deleted subscriptions. Incremented only under the topic's lock.
    pub(super) messages_out_by_removed: AtomicU64,
    pub(super) bytes_out_by_removed: AtomicU64,
}

/// The lifecycle state of a loaded topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicLifecycle {
    /// The topic is in service.
    Open,
    /// A deletion is in progress, and may still fail.
    Deleting,
    /// The topic has been deleted.
    Deleted,
    /// The topic has been unloaded, and can be loaded again.
    Unloaded,
}

impl TopicCore {
    /// Queues an entry. The receiver yields its position once it is durable. `dedup` holds the producer and
    /// the sequence id if deduplication is enabled, and `reservation` the write capacity reserved for the
    /// entry.
    pub(crate) fn append(
        self: &Arc<Self>,
        series: &AppendSequence,
        entry: Bytes,
        messages: u32,
        dedup: Option<(Arc<ProducerInfo>, Option<Sequence>)>,
        reservation: Option<WritePermit>,
    ) -> oneshot::Receiver<Result<Position, StoreError>> {
        let (sender, receiver) = oneshot::channel();
        let core = Arc::clone(self);
        let size = entry.len() as u64;
        let in_flight = self.context.appends.token();
        if let Some((producer, _)) = &dedup {
            self.deduplicator.begin_append(&producer.name);
        }
        let done = Box::new(move |result: Result<Position, StoreError>| {
            // Release the capacity now, rather than when the client reads its receipt, because others are
            // waiting for it.
            drop(reservation);
            if let Ok(position) = result {
                core.entries_in.fetch_add(1, Ordering::Relaxed);
                core.messages_in.fetch_add(u64::from(messages), Ordering::Relaxed);
                core.bytes_in.fetch_add(size, Ordering::Relaxed);
                core.scheduling_context().record_message();
                let before = core.last.send_replace(Some(position));
                if before.is_some_and(|before| before.ledger != position.ledger) {
                    core.context.offloads.ledger_closed(&core.name);
                }
            }
            if let Some((producer, sequence)) = dedup {
                core.deduplicator.finish_append(&producer.name, sequence, result.as_ref().ok().copied());
            }
            // The producer may have disconnected.
            drop(sender.send(result));
            drop(in_flight);
        });
        self.log.append_in(series, self.id, entry, messages, done);
        receiver
    }

    /// Returns the filter scheduler's view of this topic.
    pub(crate) fn scheduling_context(&self) -> SchedulingContext<'_> {
        let appended = self.entries_in.load(Ordering::Relaxed);
        SchedulingContext {
            scheduler: &self.context.scheduler,
            id: self.id,
            topic_schedule: &self.schedule,
            appended,
        }
    }

    /// Returns an entry's publish time for statistics, or 0 if it cannot be read.
    pub(super) fn publish_time(&self, entry: &StoredEntry) -> u64 {
        self.context.decoder.publish_time(&entry.bytes).unwrap_or(0)
    }

    /// Runs `work` on a blocking thread. `operation` names it in errors.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        operation: &'static str,
        work: impl FnOnce(&Arc<Self>) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let core = Arc::clone(self);
        let done = tokio::task::spawn_blocking(move || work(&core)).await;
        done.map_err(|_panicked| BrokerError::aborted(operation))?
    }

    pub(crate) async fn bounds(self: &Arc<Self>) -> Result<Option<TopicBounds>, BrokerError> {
        self.blocking("reading", |core| {
            let Some((first, last)) = core.log.bounds(core.id)? else { return Ok(None) };
            let entry = core.log.read(core.id, last, 1, 0)?.into_iter().next();
            let last = |entry: StoredEntry| LastEntry {
                position: entry.position,
                messages: entry.messages,
                entry: entry.bytes,
            };
            Ok(entry.map(|entry| TopicBounds { first, last: Some(last(entry)) }))
        })
        .await
    }

    /// Returns the topic's bounds with the given last entry and message count.
    pub(crate) async fn bounds_with_last(
        self: &Arc<Self>,
        last: Option<(Position, u32)>,
    ) -> Result<Option<TopicBounds>, BrokerError> {
        self.blocking("reading", move |core| {
            let Some((first, _)) = core.log.bounds(core.id)? else { return Ok(None) };
            let read = |(position, messages)| {
                let entry = core.log.read(core.id, position, 1, 0)?.into_iter().next();
                // The entry may have been deleted since.
                let entry = entry
                    .filter(|entry| entry.position == position)
                    .map_or_else(Bytes::new, |entry| entry.bytes);
                Ok::<_, BrokerError>(LastEntry { position, messages, entry })
            };
            Ok(Some(TopicBounds { first, last: last.map(read).transpose()? }))
        })
        .await
    }

    /// Returns the mark-delete position at which `to` is read next.
    pub(crate) async fn resolve_seek(self: &Arc<Self>, to: SeekTo) -> Result<Option<Position>, BrokerError> {
        match to {
            SeekTo::Earliest => Ok(None),
            SeekTo::Latest => Ok(*self.last.borrow()),
            SeekTo::Position(position) => Ok(self.clamp_to_last(before(position))),
            SeekTo::Message(place) => Ok(self.clamp_to_last(before(place.position))),
            SeekTo::PublishTime(time) => self.blocking("seeking", move |core| core.before_time(time)).await,
        }
    }

    /// Returns the position before the first entry published at or after `time`. Blocks on about sixty
    /// single-entry reads, regardless of the topic's size.
    pub(super) fn before_time(&self, time: u64) -> Result<Option<Position>, BrokerError> {
        let Some((first, last)) = self.log.bounds(self.id)? else { return Ok(None) };
        self.before_time_in(first..next(last), time)
    }

    /// Like [`before_time`](Self::before_time), but searches only `range`.
    pub(super) fn before_time_in(
        &self,
        range: Range<Position>,
        time: u64,
    ) -> Result<Option<Position>, BrokerError> {
        let number = |at: Position| u128::from(at.ledger) << 64 | u128::from(at.entry);
        let half = |half: u128| u64::try_from(half).expect("half of a u128 fits in a u64");
        let position = |number: u128| Position {
            ledger: half(number >> 64),
            entry: half(number & u128::from(u64::MAX)),
        };
        // Invariant: all entries before `low` were published before `time`, and none at or after `high` was.
        let Range { start: mut low, end: mut high } = range.clone();
        while low < high {
            let middle = position(number(low) + (number(high) - number(low)) / 2);
            let entry = self.log.read(self.id, middle, 1, 0)?.into_iter().next();
            // An entry whose publish time cannot be read counts as earlier.
            let earlier = entry.filter(|entry| {
                self.context.decoder.publish_time(&entry.bytes).map_or(true, |published| published < time)
            });
            match earlier {
                Some(entry) => low = next(entry.position),
                None => high = middle,
            }
        }
        Ok((low > range.start).then(|| before(low)).flatten())
    }

    /// Returns the cursor for a new subscription. Blocks on disk I/O for [`SubscriptionStart::Since`].
    pub(super) fn initial_cursor(&self, start: SubscriptionStart) -> Result<CursorState, BrokerError> {
        let mark_delete = match start {
            SubscriptionStart::Earliest => None,
            SubscriptionStart::Latest => *self.last.borrow(),
            SubscriptionStart::At(position) => self.clamp_to_last(before(position)),
            SubscriptionStart::Since(time) => self.before_time(time)?,
        };
        Ok(CursorState { mark_delete, ..CursorState::default() })
    }

    /// Clamps a position to the last entry. A cursor beyond it, from the id of a deleted topic for example,
    /// would skip new messages.
    fn clamp_to_last(&self, mark_delete: Option<Position>) -> Option<Position> {
        mark_delete.min(*self.last.borrow())
    }
}
