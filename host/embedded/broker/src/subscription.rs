//! Subscriptions: a cursor, its consumers, and the dispatch of entries to them.

pub(crate) mod backlog;
pub(crate) mod backlog_analysis;
pub(crate) mod by_name;
mod chunk_assembly;
mod consumer_filter;
mod consumer_state;
pub(crate) mod cursor;
pub(crate) mod cursor_recovery;
pub(crate) mod deliveries;
mod delivery_state;
pub(crate) mod diagnosis;
mod dispatch;
pub(crate) mod dispatch_state;
pub(crate) mod evaluate;
mod extent;
mod last_message_id;
mod part;
mod pause_status;
pub(crate) mod properties;
pub(crate) mod quarantine_admin;
pub(crate) mod quarantine_state;
mod records;
pub(crate) mod required;
pub(crate) mod seeks;
mod snapshot;
mod stats;
mod supervision;
pub(crate) mod task;
pub(crate) mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use weir_filter::consumer_filter::ConsumerFilter;
use weir_filter::observations::Behaviour;
use weir_filter::retry::{Backoff, FinalFailureRule, RetryPolicy};
use weir_inspect::{BatchRecord, DecisionLog};
use weir_pipeline::{EvaluationPurpose, SubscriptionContext};
use weir_store::{CursorState, Search, row_key_bytes};
use weir_types::{CpuYielder, MessagePosition, Position, SeekTo, StoredEntry};

use self::consumer_filter::FilterSource;
use self::consumer_state::ConsumerState;
use self::cursor::WriteProgress;
pub use self::deliveries::Deliveries;
pub use self::delivery_state::DeliveryState;
pub use self::diagnosis::DeliveryDiagnosis;
use self::dispatch_state::consumer_set::ConsumerClosed;
use self::dispatch_state::{DispatchLimits, DispatchState, Recovered};
use self::evaluate::Evaluator;
use self::pause_status::ChainCache;
use self::properties::{PROPERTIES, Properties};
use self::required::{Audience, delete_role};
use self::seeks::{SEEKS, StoredSeek};
pub use self::types::{Ack, AckKind, ConsumerOptions, Delivery, KeyRanges, LastSeek, SubscriptionType};
use crate::delivery_budget::cost;
use crate::error::BrokerError;
use crate::non_persistent::{Inbox, NonPersistentLog};
use crate::position::SeekTarget;
use crate::topic_core::TopicCore;

pub use self::part::is_alias;
pub use self::quarantine_admin::{QuarantineItem, QuarantineSelection};

pub(crate) struct Subscription {
    pub(crate) topic: Arc<TopicCore>,
    pub(crate) name: String,
    pub(crate) durable: bool,
    /// Number of live `Consumer` handles, including closed ones. Incremented only under the topic's lock.
    handles: AtomicUsize,
    /// Held briefly. Only `chain_cache` and the locks of the delivery budget and the `AckMemory` may be taken under it.
    pub(crate) state: Mutex<DispatchState>,
    /// Held briefly.
    properties: Mutex<Arc<Properties>>,
    /// Held briefly, and changed only under `deleted`.
    seeks: Mutex<Vec<StoredSeek>>,
    /// First chunks of incomplete messages, each with the time at which the wait began. Held briefly.
    incomplete_chunks: Mutex<BTreeMap<Position, std::time::Instant>>,
    /// The queued entries, if the topic is non-persistent.
    inbox: Option<Arc<Inbox>>,
    /// Held during a lookup in the binding table.
    chain_cache: Mutex<ChainCache>,
    /// Recent filter decisions. Created at the first evaluation.
    decision_log: OnceLock<Arc<DecisionLog>>,
    /// Whether an individual and a cumulative acknowledgement have been [observed](Self::observe).
    observed_acks: [AtomicBool; 2],
    /// Wakes the dispatcher task.
    wake: Arc<Notify>,
    /// Notified when evaluation has advanced or no consumer can accept more.
    progress: Notify,
    /// Wakes the cursor writer task.
    dirty: Notify,
    written: watch::Sender<WriteProgress>,
    /// Stops the dispatcher and the cursor writer.
    stop: CancellationToken,
    /// Whether the cursor has been deleted. Held on a blocking thread while the cursor is written or deleted.
    /// The `state` lock is taken under it.
    deleted: Mutex<bool>,
}

impl Subscription {
    /// Builds the subscription and spawns its tasks. `recovered` is `None` for a newly created one.
    pub(crate) fn start(
        topic: &Arc<TopicCore>,
        name: &str,
        durable: bool,
        cursor: CursorState,
        properties: Properties,
        recovered: Option<Recovered>,
    ) -> Arc<Self> {
        /// Limit for the keys of a subscription's quarantine rows. One write may delete all rows, and the
        /// store holds its keys in memory.
        const MAX_ROW_KEY_BYTES: usize = 64 << 20;
        let durable = durable && topic.non_persistent.is_none();
        let options = &topic.context.options;
        let backoff = Backoff::Exponential {
            initial: options.withhold_initial_backoff,
            max: options.withhold_max_backoff,
        };
        let retry = RetryPolicy::new(options.quarantine_after, backoff);
        let limits = DispatchLimits {
            // A non-durable subscription cannot persist quarantine rows.
            retry: if durable { retry } else { RetryPolicy::new(0, backoff) },
            final_failures: FinalFailureRule::new(&retry, options.retries_final_failures, durable),
            skip: retry,
            max_entry_bytes: u32::try_from(options.max_message_size).unwrap_or(u32::MAX),
            is_durable: durable,
            max_withheld: options.max_withheld,
            max_quarantined: options.max_quarantined.min(MAX_ROW_KEY_BYTES / row_key_bytes(name)),
            is_non_persistent: topic.non_persistent.is_some(),
            incarnation: topic.context.incarnation,
        };
        let state = DispatchState::resume(cursor, recovered, limits);
        let is_changed = state.version() > 0;
        let stored_filter = topic.context.consumer_filters.restore(&topic.name, &properties);
        let subscription = Arc::new(Self {
            topic: Arc::clone(topic),
            name: name.to_owned(),
            durable,
            handles: AtomicUsize::new(0),
            state: Mutex::new(state),
            properties: Mutex::new(Arc::new(properties)),
            seeks: Mutex::default(),
            incomplete_chunks: Mutex::default(),
            inbox: topic.non_persistent.as_deref().map(NonPersistentLog::inbox),
            chain_cache: Mutex::new(ChainCache::new(
                stored_filter.map_or(FilterSource::None, FilterSource::Stored),
            )),
            decision_log: OnceLock::new(),
            observed_acks: Default::default(),
            wake: Arc::default(),
            progress: Notify::new(),
            dirty: Notify::new(),
            written: watch::Sender::new(WriteProgress::default()),
            stop: topic.context.stop.child_token(),
            deleted: Mutex::new(false),
        });
        subscription.close_outdated(&mut subscription.state.lock());
        if is_changed {
            subscription.dirty.notify_one();
        }
        subscription.spawn_tasks();
        subscription
    }

    /// Adds a consumer and returns its id. The caller must hold the topic's lock.
    pub(crate) fn add_consumer(
        self: &Arc<Self>,
        options: ConsumerOptions,
        (filter, audience): (Option<Arc<ConsumerFilter>>, Audience),
    ) -> Result<(u64, Deliveries), BrokerError> {
        /// Each consumer costs a few hundred bytes plus its queue.
        const MAX_CONSUMERS: usize = 10_000;
        let resume_points = self.resume_points(&options);
        let mut state = self.state.lock();
        if let Some(reason) = state.pause.failure() {
            return Err(BrokerError::Closing(reason.to_owned()));
        }
        self.close_outdated(&mut state);
        if self.durable != options.durable {
            let (existing, requested) =
                if self.durable { ("durable", "non-durable") } else { ("non-durable", "durable") };
            return Err(BrokerError::NotAllowed(format!(
                "a {existing} subscription named {} already exists; use a different name for the {requested} \
                     one",
                self.name
            )));
        }
        let is_reader = options.kind == SubscriptionType::Exclusive && !self.durable;
        if options.key_ranges.is_some() && options.kind != SubscriptionType::KeyShared && !is_reader {
            let reason = "key hash ranges apply only to Key_Shared subscriptions and to readers";
            return Err(BrokerError::NotAllowed(reason.to_owned()));
        }
        match state.consumers.kind().filter(|_| !state.consumers.is_empty()) {
            Some(SubscriptionType::Exclusive) => {
                return Err(BrokerError::ConsumerBusy("Exclusive consumer is already connected".to_owned()));
            }
            Some(kind) if kind != options.kind => {
                return Err(BrokerError::ConsumerBusy("Subscription is of different type".to_owned()));
            }
            _ if state.consumers.len() >= MAX_CONSUMERS => {
                let reason =
                    format!("subscription {} has reached the limit of {MAX_CONSUMERS} consumers", self.name);
                return Err(BrokerError::TooMany(reason));
            }
            Some(_) => {}
            None => state.set_subscription_type(options.kind, self.topic.name.partition()),
        }
        state.consumers.check_ranges(options.key_ranges.as_ref()).map_err(BrokerError::ConsumerAssign)?;
        let source = self.join_filter(filter, options.kind, state.consumers.is_empty())?;
        self.join_audience(&mut state, audience)?;
        self.set_filter_source(&mut state, source);
        let wake = Arc::new(Notify::new());
        let consumer_state = ConsumerState::new(options, resume_points, Arc::clone(&wake));
        let active = consumer_state.active.subscribe();
        let id = state.add_consumer(consumer_state);
        let not_before = state.first_delivery_at(id);
        drop(state);
        // The active consumer may have changed to one that already has permits.
        self.wake.notify_one();
        self.handles.fetch_add(1, Ordering::AcqRel);
        Ok((id, Deliveries { subscription: Arc::clone(self), id, wake, active, not_before }))
    }

    /// Removes a consumer whose handle is dropped, and returns whether that was the last handle.
    pub(crate) fn remove_consumer(&self, id: u64) -> bool {
        let mut state = self.state.lock();
        state.remove_consumer(id);
        if state.consumers.is_empty() && matches!(self.filter_source(), FilterSource::Consumers(_)) {
            self.set_filter_source(&mut state, FilterSource::None);
        }
        drop(state);
        self.wake.notify_one();
        self.handles.fetch_sub(1, Ordering::AcqRel) == 1
    }

    pub(crate) fn wake_dispatcher(&self) {
        self.wake.notify_one();
    }

    pub(crate) fn wake_writer(&self) {
        self.dirty.notify_one();
    }

    /// Applies acknowledgements in memory and returns the cursor version that includes them.
    pub(crate) fn acknowledge(
        &self,
        consumer_id: u64,
        kind: AckKind,
        acks: &[Ack],
    ) -> Result<u64, BrokerError> {
        self.observe_ack(kind == AckKind::Cumulative);
        let mut state = self.state.lock();
        // An idle subscription has not noticed its first filter yet.
        if state.checked_bindings != Some(self.topic.context.bindings.generation()) {
            self.update_remembering(&mut state);
        }
        state.acknowledge(consumer_id, kind, acks).map_err(|ConsumerClosed| {
            BrokerError::Closing(format!("the consumer of subscription {} is closed", self.name))
        })?;
        let version = state.version();
        self.log_warnings(&mut state, consumer_id);
        drop(state);
        self.dirty.notify_one();
        self.wake.notify_one();
        Ok(version)
    }

    /// Follows a change of the filters or the recovery in what is remembered of acknowledgements.
    fn update_remembering(&self, state: &mut DispatchState) {
        if !self.durable || (!state.is_filtered() && self.chain().is_none()) {
            return;
        }
        let (bindings, partition) = (&self.topic.context.bindings, &self.topic.name);
        if let Some(recovery) = bindings.recovery(partition, &self.name)
            && !recovery.holds_delivery()
            && let Some(passed) = recovery.partitions.get(partition)
        {
            state.record_recovery(passed.end);
        }
        if !state.is_remembering() {
            state.start_remembering(bindings.acknowledgements(), partition, &self.name);
        }
    }

    fn observe_ack(&self, is_cumulative: bool) {
        let has_been_filtered = self.decision_log.get().is_some();
        if (is_cumulative || has_been_filtered)
            && !self.observed_acks[usize::from(is_cumulative)].swap(true, Ordering::Relaxed)
        {
            self.observe(if is_cumulative {
                Behaviour::AckedCumulatively
            } else {
                Behaviour::AckedIndividually
            });
        }
    }

    /// Notes a behaviour that a later rewind must allow for.
    pub(crate) fn observe(&self, behaviour: Behaviour) {
        if self.durable {
            self.topic.context.bindings.observations().add(behaviour, &self.topic.name, &self.name);
        }
    }

    /// Logs once for each consumer that it has trouble with masked batches.
    pub(crate) fn log_warnings(&self, state: &mut DispatchState, consumer_id: u64) {
        if let Some(warning) = state.take_batch_warning(consumer_id) {
            tracing::warn!(topic = %self.topic.name, subscription = self.name, "{warning}");
        }
    }

    /// Returns the context of this subscription that is visible to filters.
    pub(crate) fn filter_context(&self) -> SubscriptionContext {
        let (topic, subscription) = (self.topic.name.clone(), Some(self.name.as_str().into()));
        let schemas = Arc::clone(&self.topic.context.schemas);
        SubscriptionContext { topic, subscription, properties: self.properties(), schemas }
    }

    pub(crate) fn evaluator(&self, purpose: EvaluationPurpose) -> Evaluator {
        Evaluator { topic: Arc::clone(&self.topic), context: self.filter_context(), purpose }
    }

    /// Records filter decisions in the decision log and sends them to open traces.
    pub(crate) fn record_decisions(&self, records: Vec<BatchRecord>) {
        if !records.is_empty() {
            let decisions = &self.topic.context.inspector.decisions;
            decisions.traces.publish(&self.topic.name, &self.name, &records);
            decisions.append(self.decision_log.get_or_init(|| decisions.log()), records);
        }
    }

    /// Moves the cursor durably and closes all consumers.
    pub(crate) async fn seek(self: &Arc<Self>, to: SeekTo) -> Result<(), BrokerError> {
        let target = self.target(to).await?;
        if self.durable {
            return cursor::move_to(Arc::clone(self), target).await;
        }
        self.state.lock().seek(&target, BTreeSet::new());
        self.wake.notify_one();
        Ok(())
    }

    async fn target(&self, to: SeekTo) -> Result<SeekTarget, BrokerError> {
        let whole = SeekTarget { mark_delete: self.topic.resolve_seek(to).await?, partial_batch: None };
        let SeekTo::Message(MessagePosition { position, index: index @ 1.. }) = to else { return Ok(whole) };
        Ok(match self.topic.blocking("seeking", move |core| core.entry(position)).await? {
            None => whole,
            Some(entry) if index >= entry.messages => {
                SeekTarget { mark_delete: Some(position), partial_batch: None }
            }
            Some(entry) => {
                SeekTarget { partial_batch: Some((position, (index..entry.messages).collect())), ..whole }
            }
        })
    }

    /// Returns whether any `Consumer` handle is still alive.
    pub(crate) fn has_handles(&self) -> bool {
        self.handles.load(Ordering::Acquire) > 0
    }

    pub(crate) fn consumer_count_except(&self, excluded: Option<u64>) -> usize {
        self.state.lock().consumers.ids().filter(|id| Some(*id) != excluded).count()
    }

    pub(crate) fn has_consumer_without_schema(&self) -> bool {
        self.state.lock().consumers.values().any(|consumer_state| !consumer_state.accepts_any_schema)
    }

    /// Expires all messages up to and including `up_to`, even if they are dispatched. Blocks on disk I/O.
    pub(crate) fn expire(&self, up_to: Position) -> Result<(), BrokerError> {
        let count = |after| self.topic.log.estimate_after(self.topic.id, after);
        let frontier = self.state.lock().frontier();
        // An estimate avoids waiting for the object store. At worst, entries that are read concurrently count
        // twice in this statistic.
        let unread = match frontier < Some(up_to) {
            true => count(frontier)?.messages.saturating_sub(count(Some(up_to))?.messages),
            false => 0,
        };
        let expired = self.state.lock().expire(up_to, unread);
        if expired > 0 {
            tracing::debug!(topic = %self.topic.name, subscription = self.name, expired, "expired messages");
            self.dirty.notify_one();
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Acknowledges up to `entries` of the oldest unacknowledged entries, even if they are dispatched. Blocks
    /// on disk I/O.
    pub(crate) fn skip(&self, entries: u64) -> Result<(), BrokerError> {
        let last = *self.topic.last.borrow();
        let last_skipped = if entries == 0 { return Ok(()) } else { self.nth_unacknowledged(entries)? };
        if let Some(up_to) = last_skipped.map(|entry| entry.position).or(last) {
            self.finish_up_to(up_to);
        }
        Ok(())
    }

    /// Acknowledges all messages up to and including `up_to`, even if they are dispatched.
    pub(crate) fn finish_up_to(&self, up_to: Position) {
        // The unread count only affects the return value, which is not used.
        self.state.lock().finish_up_to(up_to, 0);
        self.dirty.notify_one();
        self.wake.notify_one();
    }

    /// Closes the consumers and stops the tasks. A durable cursor is written once more.
    pub(crate) fn stop(&self) {
        // Cancel under the lock, so that the final cursor write sees no consumers.
        let mut state = self.state.lock();
        self.stop.cancel();
        state.remove_all_consumers();
    }

    /// Deletes the cursor, the properties, and the other records. Blocks on disk I/O.
    pub(crate) fn delete_cursor(&self) -> Result<(), BrokerError> {
        let mut deleted = self.deleted.lock();
        if self.durable && !*deleted {
            let records = &self.topic.context.records;
            records.delete_cursor(self.topic.id, &self.name)?;
            PROPERTIES.write(records, self.topic.id, &self.name, &Properties::default())?;
            SEEKS.write(records, self.topic.id, &self.name, &Vec::new())?;
            by_name::BY_NAME.write(records, self.topic.id, &self.name, &false)?;
            delete_role(records, &self.topic.name, &self.name)?;
            self.topic.context.bindings.observations().forget(&self.topic.name, &self.name);
        }
        *deleted = true;
        Ok(())
    }

    /// Resolves when the cursor's current state has been written, or the write has failed.
    pub(crate) async fn flush_cursor(self: &Arc<Self>) {
        if self.durable {
            let version = self.state.lock().version();
            self.dirty.notify_one();
            // The writer task logs failures.
            drop(cursor::wait_until_persisted(Arc::clone(self), version).await);
        }
    }

    /// Blocks until the final cursor write of a stopped subscription has finished or failed. Must be called
    /// on a blocking thread of the runtime.
    pub(crate) fn wait_for_final_write(&self) {
        if self.durable {
            tokio::runtime::Handle::current().block_on(cursor::closed(self));
        }
    }

    /// Prevents further cursor writes. Blocks while one is in progress.
    pub(crate) fn disable_cursor_writes(&self) {
        *self.deleted.lock() = true;
    }

    pub(crate) fn inbox(&self) -> Option<&Inbox> {
        self.inbox.as_deref()
    }

    /// Reads entries starting at `from`, from the inbox or the store. Their bytes are
    /// borrowed from the store's buffers. Blocks on disk I/O.
    fn read(&self, from: Position, entries: usize, bytes: usize) -> Result<Vec<StoredEntry>, BrokerError> {
        if let Some(inbox) = self.inbox() {
            return Ok(inbox.read(from, entries, bytes));
        }
        let yielder = CpuYielder::default();
        let all = |entry: &[u8]| {
            yielder.record(cost(entry.len()));
            true
        };
        let search = Search { max_entries: entries, max_bytes: bytes, predicate: &all, ..Search::default() };
        Ok(self.topic.log.search(self.topic.id, from, search)?.entries)
    }
}
