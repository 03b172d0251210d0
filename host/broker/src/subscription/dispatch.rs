//! The dispatcher: a task that reads a batch of entries, evaluates it, and dispatches it to consumers.
//!
//! There is one task per loaded subscription. An idle task costs a few hundred bytes. An active one holds at
//! most two batches in addition to the consumers' queues, or three if filters reject nearly everything.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::time::Instant;
use weir_filter::{Chain, Field, FilterVersion, Panicked, PauseReason, Paused, Pinned, Worker};
use weir_pipeline::{
    BatchResult, Chunk, DecodedMessages, DeliveryMetadata, EntryDecoder, EntryHandle, EvaluationPurpose,
    FollowingChunks, KeyHash, TaskAction, WaitReason,
};
use weir_store::{Position, StoreError, StoredEntry, detach};

use super::chunk_assembly::ChunkLookup;
use super::consumer_state::millis;
use super::dispatch_state::NextAction;
use super::dispatch_state::key_shared::KeyRanges;
use super::evaluate::EvaluatedBatch;
use super::hung_filter::AbandonedJob;
use super::part::Part;
use super::read_ahead::{PrefetchedEntries, ReadAhead, cost_of};
use super::task::{EntryTask, TaskResult, TaskTag};
use super::{Subscription, SubscriptionType, cursor, hung_filter};
use crate::decoded_cache::CacheUsers;
use crate::delivery_budget::{BudgetTickets, Reservation};
use crate::error::BrokerError;
use crate::filter_scheduler::SubscriptionSchedule;
use crate::non_persistent::Inbox;

/// Maximum entries per read. The read size grows beyond this if filters reject nearly everything.
pub(crate) const MAX_READ_ENTRIES: usize = 256;

/// Maximum bytes per read, except that the first entry is always returned.
pub(crate) const MAX_READ_BYTES: usize = 1024 * 1024;

/// Maximum bytes per read for a filter that may be failing or hung. Such a batch may be held for a long time,
/// while other consumers on the connection wait for the memory budget.
const MAX_SUSPECT_READ_BYTES: usize = 64 * 1024;

/// Maximum messages per read, except that the first entry is always returned. The bookkeeping for a small
/// message is larger than the message.
const MAX_READ_MESSAGES: u64 = 64 * 1024;

/// Interval at which bindings and extensions are checked while delivery is paused or messages are
/// rescheduled, so that a change takes effect promptly.
pub(super) const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Delay before a retry after a failed read or a filter worker panic.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Time without consumers after which the cursor records how far entries were sent. The next consumer must
/// then wait for a cursor write.
const IDLE_CHECKPOINT_DELAY: Duration = Duration::from_secs(1);

/// The dispatcher's state between rounds.
#[derive(Default)]
pub(super) struct DispatcherState {
    pub(super) abandoned: AbandonedJob,
    read_ahead: Option<ReadAhead>,
    schedule: SubscriptionSchedule,
    /// Entries read ahead for the next round. Empty if that round does its own read.
    entries: Vec<StoredEntry>,
    /// The read-ahead entries that have already been decoded.
    decoded: Vec<(Position, Box<dyn DecodedMessages>)>,
    /// The filter versions used in the last round, or `None` if it was unfiltered.
    last_versions: Option<Arc<[FilterVersion]>>,
    /// Registers the subscription as a user of the topic's decoded-entry cache.
    cache_user: Option<CacheUsers>,
}

impl DispatcherState {
    /// Releases the read-ahead and the time slice, which other subscriptions may be waiting for.
    pub(super) fn suspend(&mut self) {
        self.read_ahead = None;
        self.schedule.suspend();
    }
}

/// Runs the dispatcher until the subscription stops.
pub(crate) async fn dispatch(subscription: Arc<Subscription>) {
    let mut last = subscription.topic.last.subscribe();
    let mut filters = None;
    let mut tickets = BudgetTickets::default();
    let mut dispatcher = DispatcherState::default();
    while !subscription.stop.is_cancelled() {
        let stored = *last.borrow_and_update();
        let newest = subscription.inbox().map_or(stored, Inbox::last);
        let generation = Some(subscription.topic.context.bindings.generations());
        let filters_changed = std::mem::replace(&mut filters, generation) != generation;
        let has_chain_changed =
            filters_changed && has_chain_changed(&subscription, dispatcher.last_versions.as_ref()).await;
        let (work, epoch, needs_poll, budgets, done) = {
            let mut state = subscription.state.lock();
            if filters_changed {
                state.unpause();
            }
            if has_chain_changed {
                state.retry_waiting_now(Instant::now());
            }
            let has_waiting = dispatcher.last_versions.is_some() && state.has_waiting_messages();
            let work = state.next_action(Instant::now(), newest);
            let budgets = match work {
                NextAction::Read { .. } | NextAction::Replay { .. } => state.available_budgets(),
                NextAction::Idle { .. } | NextAction::NoConsumer => Vec::new(),
            };
            (work, state.epoch(), state.is_paused() || has_waiting, budgets, state.mark_delete())
        };
        if let Some(inbox) = subscription.inbox() {
            inbox.remove_up_to(done);
        }
        subscription.progress.notify_waiters();
        match work {
            NextAction::NoConsumer => {
                dispatcher.suspend();
                tickets.leave_queues();
                dispatcher.cache_user.take_if(|_| subscription.state.lock().consumers.is_empty());
                let checkpoint_at = subscription
                    .state
                    .lock()
                    .needs_idle_checkpoint()
                    .then(|| Instant::now() + IDLE_CHECKPOINT_DELAY);
                let appends = match subscription.inbox() {
                    None => None,
                    Some(inbox) => {
                        drop_undeliverable(&subscription, inbox, newest);
                        Some(&mut last)
                    }
                };
                wait(&subscription, appends, checkpoint_at).await;
                if checkpoint_at.is_some_and(|at| at <= Instant::now())
                    && subscription.topic.log.paused().is_none()
                {
                    subscription.state.lock().record_idle_checkpoint();
                    subscription.dirty.notify_one();
                }
            }
            NextAction::Idle { until } => {
                dispatcher.read_ahead = None;
                dispatcher.schedule.idle();
                tickets.leave_queues();
                let poll = needs_poll.then(|| Instant::now() + PAUSE_POLL_INTERVAL);
                let until = until.into_iter().chain(poll).min();
                wait(&subscription, Some(&mut last), until).await;
            }
            NextAction::Read { .. } | NextAction::Replay { .. } => {
                if tickets.is_queued() && dispatcher.schedule.should_leave_budget_queue() {
                    tickets.leave_queues();
                }
                if !tickets.is_queued() {
                    let acquire = dispatcher.schedule.before_read(subscription.topic.scheduling_context());
                    subscription.stop.run_until_cancelled(acquire).await;
                }
                let read_ahead = match dispatcher
                    .read_ahead
                    .take()
                    .filter(|read_ahead| read_ahead.matches(&work, &budgets))
                {
                    Some(read_ahead) => dispatcher.schedule.read(read_ahead.finish()).await,
                    None => None,
                };
                let reservation = match read_ahead {
                    Some(PrefetchedEntries { reservation: held, entries, decoded: opened }) => {
                        tickets.leave_queues();
                        (dispatcher.entries, dispatcher.decoded) = (entries, opened);
                        Some(held)
                    }
                    None => tickets.reserve_read(&budgets, &subscription.wake),
                };
                let Some(reservation) = reservation else {
                    // A queued reader must not hold resources that others wait for.
                    dispatcher.suspend();
                    subscription.state.lock().drop_prepared();
                    wait(&subscription, None, None).await;
                    continue;
                };
                let chain = subscription.chain();
                let done =
                    dispatch_batch(&subscription, work, epoch, chain, reservation, &mut dispatcher).await;
                dispatcher.schedule.end_time_slice();
                match done {
                    Ok(()) => {}
                    Err(BrokerError::Storage(StoreError::ObjectsBusy)) => {
                        subscription.state.lock().drop_prepared();
                        tokio::select! {
                            () = subscription.topic.context.offloads.store.until_free() => {}
                            () = tokio::time::sleep(RETRY_DELAY) => {}
                            () = subscription.stop.cancelled() => {}
                        }
                    }
                    Err(error) => {
                        tracing::warn!(
                            topic = %subscription.topic.name, subscription = subscription.name, %error,
                            "dispatch failed; will retry"
                        );
                        let until = Instant::now() + RETRY_DELAY;
                        subscription.state.lock().pause_after_error(error.to_string(), until);
                    }
                }
            }
        }
    }
}

/// Returns whether there are withheld or rescheduled messages, and the chain has changed or been removed
/// since it had the versions `before`.
async fn has_chain_changed(subscription: &Subscription, before: Option<&Arc<[FilterVersion]>>) -> bool {
    let Some(before) = before.filter(|_| subscription.state.lock().has_waiting_messages()) else {
        return false;
    };
    let Some(chain) = subscription.chain() else { return true };
    // Pinning configures a new version, which can be slow.
    let current = tokio::task::spawn_blocking(move || Arc::clone(chain.pin().versions())).await;
    current.is_ok_and(|current| current != *before)
}

/// Drops the pending entries of a non-persistent topic, unless a consumer has permits and is merely slow.
fn drop_undeliverable(subscription: &Subscription, inbox: &Inbox, newest: Option<Position>) {
    let mut state = subscription.state.lock();
    if !state.has_demand() {
        let (messages, read_to) = state.drop_undelivered(newest);
        drop(state);
        inbox.count_dropped(messages);
        inbox.count_unread_as_dropped(read_to, newest);
    }
}

async fn wait(
    subscription: &Subscription,
    last: Option<&mut watch::Receiver<Option<Position>>>,
    until: Option<Instant>,
) {
    let appended = async {
        match last {
            // The topic owns the sender and outlives the subscription.
            Some(last) => last.changed().await.unwrap_or(()),
            None => std::future::pending().await,
        }
    };
    let due = async {
        match until {
            Some(until) => tokio::time::sleep_until(until).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = subscription.wake.notified() => {}
        () = appended => {}
        () = due => {}
        () = subscription.stop.cancelled() => {}
    }
}

/// The metadata read from a batch's entries, for shared or filtered subscriptions.
#[derive(Default)]
struct BatchMetadata {
    /// Key hashes, for Key_Shared subscriptions and for readers with key hash ranges.
    keys: BTreeMap<Position, KeyHash>,
    /// The remaining delay of each delayed entry.
    delays: BTreeMap<Position, Duration>,
    /// The entries that are chunks.
    chunks: BTreeMap<Position, Chunk>,
    /// The following chunks of each first chunk, if a filter reads payloads.
    following_chunks: ChunkLookup,
}

impl BatchMetadata {
    fn of(
        entries: &[StoredEntry],
        (kind, needs_keys): (Option<SubscriptionType>, bool),
        is_filtered: bool,
        decoder: &dyn EntryDecoder,
    ) -> Self {
        let mut metadata = Self::default();
        let is_shared = kind.is_some_and(SubscriptionType::is_shared);
        if !is_shared && !is_filtered && !needs_keys {
            return metadata;
        }
        let now = millis(SystemTime::now());
        for StoredEntry { position, bytes, .. } in entries {
            let DeliveryMetadata { deliver_at, chunk: piece } = decoder.delivery_metadata(bytes);
            let delay = deliver_at.filter(|_| is_shared).and_then(|at| at.checked_sub(now));
            if let Some(delay) = delay.filter(|remaining| *remaining > 0) {
                metadata.delays.insert(*position, Duration::from_millis(delay));
            }
            metadata.chunks.extend(piece.map(|chunk| (*position, chunk)));
            if needs_keys {
                metadata.keys.insert(*position, decoder.key(bytes));
            }
        }
        metadata
    }
}

/// The result of a read.
enum ReadResult {
    /// The first message is missing chunks. Retry after this delay.
    IncompleteChunks(Duration),
    Entries(Vec<StoredEntry>, Option<Pinned>, BatchMetadata),
    Paused(Paused),
}

/// Reads and evaluates one batch, and applies the results.
async fn dispatch_batch(
    subscription: &Arc<Subscription>,
    work: NextAction,
    epoch: u64,
    chain: Option<Arc<Chain>>,
    mut reservation: Reservation,
    dispatcher: &mut DispatcherState,
) -> Result<(), BrokerError> {
    let precomputed = std::mem::take(&mut dispatcher.entries);
    let decoded = std::mem::take(&mut dispatcher.decoded);
    let (from, max_entries, replay) = match work {
        NextAction::Replay { from, max_entries } => (from, max_entries, true),
        NextAction::Read { from, max_entries } => (from, max_entries, false),
        NextAction::Idle { .. } | NextAction::NoConsumer => return Ok(()),
    };
    match chain {
        Some(_) => subscription.state.lock().record_filtered(),
        None => subscription.state.lock().record_unfiltered(),
    }
    dispatcher.schedule.read(cursor::persist_before_sending(subscription)).await?;
    let (sharing, only_keys) = {
        let state = subscription.state.lock();
        let only_keys = state.reader_key_ranges();
        ((state.kind, state.is_key_shared() || only_keys.is_some()), only_keys)
    };
    let newest = *subscription.topic.last.borrow();
    let (mut entries, chain, BatchMetadata { keys, delays: early, chunks: pieces, following_chunks: rests }) =
        match dispatcher
            .schedule
            .read(read(subscription, (from, max_entries), precomputed, chain, sharing))
            .await?
        {
            ReadResult::Entries(entries, chain, metadata) => {
                (entries, chain.map(|chain| chain.without(dispatcher.abandoned.filter())), metadata)
            }
            ReadResult::Paused(paused) => {
                pause(subscription, &paused);
                return Ok(());
            }
            ReadResult::IncompleteChunks(pause) => {
                let reason = "waiting for the remaining chunks of a message".to_owned();
                subscription.state.lock().pause(reason, Instant::now() + pause);
                return Ok(());
            }
        };
    reservation.resize(cost_of(&entries, &decoded));
    let read_to = entries.last().map(|entry| entry.position).filter(|_| !replay);
    let reads = |predicate: fn(&Field) -> bool| {
        chain.as_ref().is_some_and(|chain| chain.reads().iter().any(predicate))
    };
    let reevaluates = reads(Field::is_per_attempt);
    let (mut tasks, parts, precomputed) = {
        let mut state = subscription.state.lock();
        if state.epoch() != epoch {
            return Ok(());
        }
        let is_unwanted = |entry: &StoredEntry| {
            let key = keys.get(&entry.position);
            only_keys.as_ref().zip(key).is_some_and(|(ranges, key)| !has_key(ranges, *key))
        };
        // Like acknowledged entries, these produce no task.
        entries.retain(|entry| replay || !is_unwanted(entry));
        state.record_keys(keys);
        state.record_chunks(pieces);
        let now = Instant::now();
        let mut tasks = match replay {
            true => state.plan_replay(&entries, from, now, (chain.is_some(), reevaluates)),
            false => state.plan_new(entries, chain.is_some()),
        };
        let parts: Vec<Part> = tasks.iter().map(|task| task.tag.part).collect();
        let mut precomputed = if chain.is_some() {
            state.apply_chunk_verdicts(&mut tasks, now, reads(|field| *field == Field::Payload))
        } else {
            Vec::new()
        };
        if reads(Field::is_consumer_field) {
            precomputed.extend(state.assign_consumers(&mut tasks, reservation.connection()));
        }
        (tasks, parts, precomputed)
    };
    dispatcher.last_versions = chain.as_ref().map(|chain| Arc::clone(chain.versions()));
    dispatcher.cache_user = chain.is_some().then(|| subscription.topic.cache_users.clone());
    let topic = subscription.topic.scheduling_context();
    match &chain {
        None => dispatcher.schedule.record_unfiltered(topic),
        // Filters that may be failing or hung run on separate threads.
        Some(chain) if chain.is_suspect() => dispatcher.schedule = SubscriptionSchedule::default(),
        Some(_) => {
            if !replay {
                dispatcher.schedule.record_read(topic, read_to.is_some() && read_to < newest);
            }
            subscription.stop.run_until_cancelled(dispatcher.schedule.before_evaluation(topic)).await;
        }
    }
    let needs_evaluation = |task: &EntryTask| matches!(task.action, TaskAction::Evaluate(_));
    let is_delayed =
        |task: &mut EntryTask| early.contains_key(&task.tag.part.position) && needs_evaluation(task);
    let ChunkLookup { by_position: mut following_chunks, retry_delay: chunk_retry_delay } = rests;
    let is_incomplete = |task: &mut EntryTask| {
        matches!(following_chunks.get(&task.tag.part.position), Some(FollowingChunks::Incomplete))
            && needs_evaluation(task)
    };
    let wait = WaitReason::NotEvaluated(chunk_retry_delay);
    let mut unfinished: Vec<TaskResult> =
        tasks.extract_if(.., is_incomplete).map(|task| task.wait(&wait)).collect();
    let is_superseded = |task: &mut EntryTask| {
        matches!(following_chunks.get(&task.tag.part.position), Some(FollowingChunks::Superseded))
            && needs_evaluation(task)
    };
    unfinished.extend(tasks.extract_if(.., is_superseded).map(EntryTask::reject));
    let mut decoded = decoded.into_iter().peekable();
    for task in &mut tasks {
        let position = task.tag.part.position;
        task.chunks = following_chunks.remove(&position).unwrap_or_default();
        while decoded.next_if(|(other, _)| *other < position).is_some() {}
        task.decoded = decoded.next_if(|(other, _)| *other == position).map(|(_, it)| EntryHandle::Owned(it));
    }
    let delayed: Vec<TaskResult> = tasks
        .extract_if(.., is_delayed)
        .map(|mut task| {
            task.tag.is_delayed = true;
            let delay = early[&task.tag.part.position];
            task.wait(&WaitReason::Delayed(delay))
        })
        .collect();

    let nothing_to_decode = chain.is_none() && tasks.iter().all(EntryTask::is_sendable_as_stored);
    let batch = if tasks.is_empty() || nothing_to_decode {
        EvaluatedBatch::of(tasks.into_iter().map(EntryTask::accept).collect())
    } else {
        let purpose = if tasks.iter().all(|task| task.tag.was_evaluated) {
            EvaluationPurpose::Retry
        } else {
            EvaluationPurpose::Delivery
        };
        let read_ahead_after =
            read_to.filter(|_| dispatcher.schedule.may_read_ahead(&subscription.topic.context.scheduler));

        dispatcher.read_ahead = read_ahead_after
            .filter(|_| chain.is_some())
            .and_then(|last| ReadAhead::begin(subscription, last, max_entries, reservation.connection()));
        match evaluate_batch(subscription, purpose, epoch, chain, tasks, dispatcher).await {
            Some(Ok(batch)) => batch,
            None => {
                let mut state = subscription.state.lock();
                state.return_unevaluated(parts);
                state.unpause();
                return Ok(());
            }
            Some(Err(panicked)) => {
                subscription.state.lock().return_unevaluated(parts);
                return Err(BrokerError::Closing(panicked.to_string()));
            }
        }
    };
    let EvaluatedBatch { mut result, records, shadow_batches, elapsed } = batch;
    dispatcher.schedule.record_evaluation(result.evaluated.len(), elapsed);
    result.evaluated.extend(delayed.into_iter().chain(unfinished).chain(precomputed));
    // Record decisions before delivery, so that a consumer which sees a gap can already diagnose it.
    subscription.record_decisions(records);
    apply_batch(subscription, epoch, result, &parts, read_to, &mut reservation);
    for shadow_batch in shadow_batches {
        shadow_batch.submit(Arc::clone(&subscription.topic.context.decoder), subscription.filter_context());
    }
    dispatcher.schedule.end_time_slice();
    // A batch may have been split, or rewritten for the first time.
    cursor::persist_before_sending(subscription)
        .await
        .inspect_err(|_| subscription.state.lock().drop_prepared())
}

/// Evaluates a batch in one worker job, plus further jobs as long as a job ends in the middle of an entry.
/// Returns `None` if the batch has been abandoned.
async fn evaluate_batch(
    subscription: &Arc<Subscription>,
    purpose: EvaluationPurpose,
    epoch: u64,
    chain: Option<Pinned>,
    tasks: Vec<EntryTask>,
    dispatcher: &mut DispatcherState,
) -> Option<Result<EvaluatedBatch, Panicked>> {
    let evaluator = subscription.evaluator(purpose);
    let Some(chain) = chain else {
        let reduce = move |worker: &mut Worker| evaluator.run(worker, None, tasks);
        return Some(subscription.topic.context.workers.run(reduce).await);
    };
    let probe = read_probe_entry(subscription).await;
    let begin = {
        let (evaluator, chain) = (evaluator.clone(), chain.clone());
        move |worker: &mut Worker| {
            if let Some((entry, first)) = probe.zip(tasks.first()) {
                evaluator.probe(worker, &chain, entry, first.target.clone());
            }
            evaluator.run(worker, Some(&chain), tasks)
        }
    };
    let mut evaluated = run_job(subscription, &chain, begin, dispatcher).await;
    while let Some(Ok(batch)) = evaluated {
        let is_wanted = !subscription.stop.is_cancelled() && subscription.state.lock().epoch() == epoch;
        if !batch.result.has_partial_entry() || !is_wanted {
            return Some(Ok(batch));
        }
        let (evaluator, pinned) = (evaluator.clone(), chain.clone());
        let resume = move |worker: &mut Worker| evaluator.resume(worker, &pinned, batch);
        evaluated = run_job(subscription, &chain, resume, dispatcher).await;
    }
    evaluated
}

/// Runs one job on a filter worker and waits for its result.
async fn run_job(
    subscription: &Arc<Subscription>,
    chain: &Pinned,
    work: impl FnOnce(&mut Worker) -> EvaluatedBatch + Send + 'static,
    dispatcher: &mut DispatcherState,
) -> Option<Result<EvaluatedBatch, Panicked>> {
    let workers = &subscription.topic.context.workers;
    let job = match dispatcher.schedule.is_busy() {
        true => workers.scan(chain, work).await,
        false => workers.evaluate(chain, work).await,
    };
    hung_filter::outcome(subscription, chain, job, dispatcher).await
}

/// Returns the topic's newest entry as a probe, if a filter has failed on all messages at the cursor.
async fn read_probe_entry(subscription: &Arc<Subscription>) -> Option<StoredEntry> {
    if !subscription.state.lock().prefers_new_entries() {
        return None;
    }
    let (last, reader) = ((*subscription.topic.last.borrow())?, Arc::clone(subscription));
    // If the read fails, this attempt proceeds without a probe.
    tokio::task::spawn_blocking(move || reader.read(last, 1, 0)).await.ok()?.ok()?.pop()
}

fn apply_batch(
    subscription: &Subscription,
    epoch: u64,
    batch: BatchResult<TaskTag>,
    parts: &[Part],
    read_to: Option<Position>,
    reservation: &mut Reservation,
) {
    let BatchResult { evaluated: mut results, stats, paused, .. } = batch;
    let read_to = read_to.filter(|_| paused.is_none() && results.len() == parts.len());
    results.sort_unstable_by_key(|evaluated| evaluated.tag.part);
    let mut state = subscription.state.lock();
    // New entries after one that was not evaluated are read again, so that there are no gaps before the
    // frontier.
    if results.len() < parts.len() {
        let is_evaluated =
            |part: &Part| results.binary_search_by_key(part, |evaluated| evaluated.tag.part).is_ok();
        if let Some(missing) = parts.iter().find(|part| !is_evaluated(part)) {
            results.retain(|evaluated| evaluated.tag.part < *missing || state.is_open(evaluated.tag.part));
        }
    }
    let version = state.version();
    state.apply(epoch, results, read_to, &stats, reservation, Instant::now());
    state.return_unevaluated(parts.iter().copied());
    if paused.is_none() {
        state.unpause();
    }
    if state.version() != version {
        subscription.dirty.notify_one();
    }
    drop(state);
    if let Some(paused) = paused {
        pause(subscription, &paused);
    }
}

fn pause(subscription: &Subscription, paused: &Paused) {
    let until = Instant::now() + paused.retry_after;
    let reason = paused.reason.to_string();
    tracing::debug!(topic = %subscription.topic.name, subscription = subscription.name, reason, "delivery paused");
    let mut state = subscription.state.lock();
    state.pause(reason, until);
    if matches!(paused.reason, PauseReason::CircuitOpen { .. }) {
        state.prefer_new_entries();
    }
}

/// Reads a batch, unless `prefetched` already holds it.
async fn read(
    subscription: &Arc<Subscription>,
    (from, max_entries): (Position, usize),
    prefetched: Vec<StoredEntry>,
    chain: Option<Arc<Chain>>,
    sharing @ (kind, _): (Option<SubscriptionType>, bool),
) -> Result<ReadResult, BrokerError> {
    let subscription = Arc::clone(subscription);
    let read = move || {
        let chain = chain.as_ref().map(Chain::pin);
        if let Some(paused) = chain.as_ref().and_then(Pinned::paused) {
            return Ok(ReadResult::Paused(paused.clone()));
        }
        let is_suspect = chain.as_ref().is_some_and(Pinned::is_suspect);
        let max_bytes = if is_suspect { MAX_SUSPECT_READ_BYTES } else { MAX_READ_BYTES };
        let mut entries = match prefetched.is_empty() {
            true => subscription.read(from, max_entries, max_bytes)?,
            false => prefetched,
        };
        if chain.is_none() && subscription.inbox().is_none() {
            // The bytes are borrowed from the store, and all of these entries will wait for a consumer.
            entries.iter_mut().for_each(|entry| detach(&mut entry.bytes));
        }
        let mut messages = 0;
        let fit = entries.iter().take_while(|entry| {
            messages += u64::from(entry.messages);
            messages <= MAX_READ_MESSAGES
        });
        let fit = fit.count().max(1).min(entries.len());
        entries.truncate(fit);
        let is_shared = kind.is_some_and(SubscriptionType::is_shared);
        let following_chunks = match &chain {
            Some(chain) if chain.reads().contains(&Field::Payload) => {
                subscription.collect_chunks(&mut entries, is_shared)?
            }
            _ => ChunkLookup::default(),
        };
        if fit > 0 && entries.is_empty() {
            return Ok(ReadResult::IncompleteChunks(following_chunks.retry_delay));
        }
        let mut metadata =
            BatchMetadata::of(&entries, sharing, chain.is_some(), &*subscription.topic.context.decoder);
        metadata.following_chunks = following_chunks;
        if subscription.inbox().is_some() {
            // Non-persistent topics do not support delayed delivery.
            metadata.delays.clear();
        }
        Ok(ReadResult::Entries(entries, chain, metadata))
    };
    tokio::task::spawn_blocking(read).await.map_err(|_panicked| BrokerError::aborted("reading"))?
}

/// Returns whether a key hash is in one of the ranges.
pub(super) fn has_key(ranges: &KeyRanges, key: KeyHash) -> bool {
    ranges.iter().any(|range| range.contains(&key))
}
