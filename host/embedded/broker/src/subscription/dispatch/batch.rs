//! One round of the dispatcher: reads a batch, plans its tasks, has them evaluated, and applies the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use weir_filter::{Chain, Panicked, PauseReason, Paused, Pinned, Worker};
use weir_inspect::log_skipped;
use weir_pipeline::{
    BatchResult, Clearance, DecodedMessages, EntryHandle, EvaluationPurpose, FollowingChunks, TaskAction,
    WaitReason,
};
use weir_types::{Field, Position, StoredEntry};

use super::DispatcherState;
use super::hung_filter::wait_for_job;
use super::read::{BatchMetadata, ReadResult, read_batch, read_probes};
use super::read_ahead::{ReadAhead, cost_of};
use crate::delivery_budget::Reservation;
use crate::error::BrokerError;
use crate::subscription::chunk_assembly::ChunkLookup;
use crate::subscription::dispatch_state::NextAction;
use crate::subscription::evaluate::EvaluatedBatch;
use crate::subscription::part::Part;
use crate::subscription::task::{EntryTask, Probed, TaskResult, TaskTag};
use crate::subscription::types::has_key;
use crate::subscription::{Subscription, cursor};

pub(super) async fn dispatch_batch(
    subscription: &Arc<Subscription>,
    work: NextAction,
    epoch: u64,
    chain: Option<Arc<Chain>>,
    mut reservation: Reservation,
    dispatcher: &mut DispatcherState,
) -> Result<(), BrokerError> {
    let prefetched = std::mem::take(&mut dispatcher.entries);
    let decoded = std::mem::take(&mut dispatcher.decoded);
    let (from, max_entries, replay) = match work {
        NextAction::Replay { from, max_entries } => (from, max_entries, true),
        NextAction::Read { from, max_entries } => (from, max_entries, false),
        NextAction::Idle { .. } | NextAction::NoConsumer => return Ok(()),
    };
    subscription.state.lock().record_filtering(chain.is_some());
    dispatcher.schedule.read(cursor::persist_before_sending(subscription)).await?;
    let (sharing, only_keys) = {
        let state = subscription.state.lock();
        let only_keys = state.consumers.reader_key_ranges();
        ((state.consumers.kind(), state.is_key_shared() || only_keys.is_some()), only_keys)
    };
    let newest = *subscription.topic.last.borrow();
    let read = read_batch(subscription, (from, max_entries), prefetched, chain, sharing);
    let (mut entries, chain, metadata) = match dispatcher.schedule.read(read).await? {
        ReadResult::Entries(entries, chain, metadata) => {
            (entries, chain.map(|chain| chain.without(dispatcher.abandoned.filter())), metadata)
        }
        ReadResult::Paused(paused) => {
            pause(subscription, &paused);
            return Ok(());
        }
        ReadResult::IncompleteChunks(position, delay) => {
            subscription.state.lock().halt_for_chunks(position, Instant::now() + delay);
            return Ok(());
        }
    };
    let BatchMetadata { keys, delays, chunks, following_chunks } = metadata;
    reservation.resize(cost_of(&entries, &decoded));
    let read_to = entries.last().map(|entry| entry.position).filter(|_| !replay);
    let reads = |predicate: fn(&Field) -> bool| {
        chain.as_ref().is_some_and(|chain| chain.reads().iter().any(predicate))
    };
    let (mut tasks, parts, mut precomputed) = {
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
        state.record_metadata(keys, chunks);
        let now = Instant::now();
        // An unacknowledged message may have been accepted for an earlier consumer with another filter, or before a
        // required binding or a view. The result of a transform is not kept either, so a verdict on it must not release the
        // original once that binding is gone.
        state.was_restricted |= chain.as_ref().is_some_and(Pinned::may_rewrite);
        let reevaluates =
            chain.as_ref().is_some_and(|chain| chain.has_consumer_filter() || state.was_restricted)
                || reads(Field::is_per_attempt);
        let mut tasks = match replay {
            true => state.plan_replay(&entries, from, now, (chain.is_some(), reevaluates)),
            false => state.plan_new(entries, chain.is_some()),
        };
        state.mark_halted_task(&mut tasks);
        let parts: Vec<Part> = tasks.iter().map(|task| task.tag.part).collect();
        let mut precomputed = match &chain {
            Some(chain) => state.apply_chunk_verdicts(&mut tasks, now, chain),
            None => Vec::new(),
        };
        if reads(Field::is_consumer_field) {
            precomputed.extend(state.assign_consumers(&mut tasks, reservation.connection()));
        }
        (tasks, parts, precomputed)
    };
    dispatcher.last_revision = chain.as_ref().map(Pinned::revision);
    dispatcher.cache_user = chain.is_some().then(|| subscription.topic.cache_users.token());
    if !replay {
        dispatcher.schedule.record_read(read_to.is_some() && read_to < newest);
    }
    subscription.stop.run_until_cancelled(dispatcher.schedule.before_evaluation(chain.as_ref())).await;
    precomputed.extend(attach_read_data(&mut tasks, decoded, following_chunks, &delays));
    let nothing_to_decode = chain.is_none() && tasks.iter().all(EntryTask::is_sendable_as_stored);
    let batch = if tasks.is_empty() {
        EvaluatedBatch::of(Vec::new())
    } else if nothing_to_decode && let Some(clearance) = Clearance::unrestricted(chain.as_ref()) {
        EvaluatedBatch::of(tasks.into_iter().map(|task| task.accept(clearance)).collect())
    } else {
        let purpose = if tasks.iter().all(|task| task.tag.was_evaluated) {
            EvaluationPurpose::Retry
        } else {
            EvaluationPurpose::Delivery
        };
        let read_ahead_after = read_to.filter(|_| dispatcher.schedule.may_read_ahead());
        dispatcher.read_ahead = read_ahead_after
            .filter(|_| chain.is_some())
            .and_then(|last| ReadAhead::begin(subscription, last, max_entries, reservation.connection()));
        match evaluate_batch(subscription, purpose, epoch, chain.clone(), tasks, dispatcher).await {
            Some(Ok(batch)) => batch,
            None => {
                let mut state = subscription.state.lock();
                state.return_unevaluated(parts);
                state.pause.unpause();
                return Ok(());
            }
            Some(Err(panicked)) => {
                subscription.state.lock().return_unevaluated(parts);
                return Err(BrokerError::Closing(panicked.to_string()));
            }
        }
    };
    let EvaluatedBatch { mut result, records, shadow_batches, probe } = batch;
    dispatcher.schedule.record_evaluation(result.evaluated.len(), result.elapsed);
    result.evaluated.extend(precomputed);
    // Record decisions before delivery, so that a consumer which sees a gap can already diagnose it.
    subscription.record_decisions(records);
    apply_batch(subscription, epoch, result, (chain.as_ref(), probe), &parts, read_to, &mut reservation);
    for shadow_batch in shadow_batches {
        shadow_batch.submit(Arc::clone(&subscription.topic.context.decoder), subscription.filter_context());
    }
    dispatcher.schedule.end_time_slice();
    // A batch may have been split, or rewritten for the first time.
    cursor::persist_before_sending(subscription)
        .await
        .inspect_err(|_| subscription.state.lock().drop_prepared())
}

/// Gives each task its decoded entry and following chunks. Removes the tasks that cannot be evaluated now,
/// and returns their results.
fn attach_read_data(
    tasks: &mut Vec<EntryTask>,
    decoded: Vec<(Position, Box<dyn DecodedMessages>)>,
    mut chunks: ChunkLookup,
    delays: &BTreeMap<Position, Duration>,
) -> Vec<TaskResult> {
    let mut decoded = decoded.into_iter().peekable();
    let attach = |task: &mut EntryTask| {
        let position = task.tag.part.position;
        task.chunks = chunks.by_position.remove(&position).unwrap_or_default();
        while decoded.next_if(|(other, _)| *other < position).is_some() {}
        task.decoded = decoded.next_if(|(other, _)| *other == position).map(|(_, it)| EntryHandle::Owned(it));
        let lacks_chunks = matches!(task.chunks, FollowingChunks::Incomplete | FollowingChunks::Superseded);
        matches!(task.action, TaskAction::Evaluate(_)) && (lacks_chunks || delays.contains_key(&position))
    };
    let result = |mut task: EntryTask| match task.chunks {
        FollowingChunks::Incomplete => task.wait(&WaitReason::NotEvaluated(chunks.retry_delay)),
        FollowingChunks::Superseded => task.reject(),
        _ => {
            task.tag.is_delayed = true;
            let delay = delays[&task.tag.part.position];
            task.wait(&WaitReason::Delayed(delay))
        }
    };
    tasks.extract_if(.., attach).map(result).collect()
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
    let (first, target) = tasks.first().map(|task| (task.tag.part.position, task.target.clone()))?;
    let [newest, unread] = read_probes(subscription, first).await;
    let begin = {
        let (evaluator, chain) = (evaluator.clone(), chain.clone());
        move |worker: &mut Worker| {
            let probe = match evaluator.probe(worker, &chain, newest, &target).verdict_at {
                None => evaluator.probe(worker, &chain, unread, &target),
                verdict_at => Probed { verdict_at, failed_up_to: None },
            };
            EvaluatedBatch { probe, ..evaluator.run(worker, Some(&chain), tasks) }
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

async fn run_job(
    subscription: &Arc<Subscription>,
    chain: &Pinned,
    work: impl FnOnce(&mut Worker) -> EvaluatedBatch + Send + 'static,
    dispatcher: &mut DispatcherState,
) -> Option<Result<EvaluatedBatch, Panicked>> {
    let job = subscription.topic.context.workers.submit(dispatcher.schedule.is_busy(), chain, work).await;
    wait_for_job(subscription, chain, job, dispatcher).await
}

fn apply_batch(
    subscription: &Subscription,
    epoch: u64,
    batch: BatchResult<TaskTag>,
    (chain, probe): (Option<&Pinned>, Probed),
    parts: &[Part],
    read_to: Option<Position>,
    reservation: &mut Reservation,
) {
    let BatchResult { evaluated: mut results, stats, paused, .. } = batch;
    if subscription.chain().is_some_and(|chain| chain.is_held()) {
        results.clear();
    }
    results.sort_unstable_by_key(|evaluated| evaluated.tag.part);
    let mut state = subscription.state.lock();
    subscription.close_outdated(&mut state);
    // New entries after one that was not evaluated are read again, so that there are no gaps before the
    // frontier.
    if results.len() < parts.len() {
        let is_evaluated =
            |part: &Part| results.binary_search_by_key(part, |evaluated| evaluated.tag.part).is_ok();
        if let Some(missing) = parts.iter().find(|part| !is_evaluated(part)) {
            results.retain(|evaluated| evaluated.tag.part < *missing || state.is_open(evaluated.tag.part));
        }
    }
    if let Some(chain) = chain.filter(|_| state.epoch() == epoch) {
        state.record_evidence(chain, &results, probe, Instant::now());
        state.halt_at_failure(&mut results, Instant::now());
    }
    let read_to = read_to.filter(|_| paused.is_none() && results.len() == parts.len());
    let version = state.version();
    state.apply(epoch, results, read_to, &stats, reservation, Instant::now());
    state.return_unevaluated(parts.iter().copied());
    if paused.is_none() {
        state.pause.unpause();
    }
    if state.version() != version {
        subscription.dirty.notify_one();
    }
    let skipped = std::mem::take(&mut state.skipped);
    drop(state);
    if !skipped.is_empty() {
        subscription.topic.context.skipped.fetch_add(skipped.len() as u64, Ordering::Relaxed);
    }
    log_skipped(&subscription.topic.name, &subscription.name, &skipped);
    if let Some(paused) = paused {
        pause(subscription, &paused);
    }
}

fn pause(subscription: &Subscription, paused: &Paused) {
    let until = Instant::now() + paused.retry_after;
    let status = paused.reason.status();
    tracing::debug!(topic = %subscription.topic.name, subscription = subscription.name, reason = status.reason, "delivery paused");
    let mut state = subscription.state.lock();
    state.pause.pause(status, until);
    if matches!(paused.reason, PauseReason::CircuitOpen { .. }) {
        state.pause.prefer_new_entries();
    }
}
