//! Batch evaluation: the job that runs on a filter worker thread.
//!
//! The job decodes entries, evaluates their messages together, and masks or rewrites partly accepted batches.
//! It has no access to cursors or consumers.
//!
//! Subscriptions share the workers in time slices, so a job with slow filters ends after [`TIME_SLICE`].
//! Entries that it did not reach are read again. Only a partly evaluated entry is resumed, in the next job.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use weir_filter::{
    CpuYielder, Evaluation, Failure, Messages, OnFailure, Outcome, PauseReason, Paused, Pinned, TopicName,
    Worker,
};
use weir_store::{StoredEntry, detach};

use super::chunk_assembly::FollowingChunks;
use super::dispatch_state::{DeliveryTarget, EntryTask, Indexes, TaskAction, TaskResult, WaitReason};
use super::failure_log;
use super::outbound_entry::OutboundEntry;
use super::quarantine_state::WithholdCause;
use crate::decisions::{BatchRecord, OutcomeKind};
use crate::decoded_cache::EntryHandle;
use crate::decoder::DecodeError;
use crate::delivery_budget::cost;
use crate::replay_source::{ShadowEntry, ShadowSubmission, SubscriptionContext};
use crate::stats::FilterStats;
use crate::topic::TopicCore;

/// Whole entries are grouped into one filter call until they hold this many messages. A thousand amortize the
/// cost of the call, while little is decoded at once.
const MAX_GROUP_MESSAGES: usize = 1024;

/// A group also ends at this decompressed size, because a few kilobytes can expand a thousandfold.
const MAX_GROUP_BYTES: usize = 8 * 1024 * 1024;

/// Time after which a job evaluates no further entries, because other subscriptions are waiting for the
/// worker.
const TIME_SLICE: Duration = Duration::from_millis(200);

/// The result of evaluating a batch. It is partial if the chain paused or the time slice ended.
pub(crate) struct BatchResult {
    pub evaluated: Vec<TaskResult>,
    pub stats: FilterStats,
    /// Set if the chain cannot be called. Entries missing from `evaluated` were not evaluated.
    pub paused: Option<Paused>,
    /// Batches for the candidates that run in shadow mode.
    pub shadow_batches: Vec<ShadowSubmission>,
    /// Records for the decision log.
    pub records: Vec<BatchRecord>,
    /// Time spent on a filter worker.
    pub elapsed: Duration,
    /// A partly evaluated entry, to be continued with [`BatchResult::resume`].
    partial: Option<PartialEntry>,
}

struct PartialEntry {
    task: EntryTask,
    selection: Selection,
    verdicts: Verdicts,
}

/// The outcomes for the messages evaluated so far.
#[derive(Default)]
struct Verdicts {
    outcomes: Vec<Outcome>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
}

/// The purpose of an evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvaluationPurpose {
    /// A first evaluation for delivery.
    Delivery,
    /// A retry for messages that were withheld or rescheduled.
    Retry,
    /// A dry run, without time slicing or side effects.
    DryRun,
}

impl EvaluationPurpose {
    fn evaluate(
        self,
        worker: &mut Worker,
        chain: &Pinned,
        messages: &Messages<'_>,
        first: u32,
    ) -> Evaluation {
        match self {
            Self::Delivery => worker.evaluate_slice(chain, messages, first),
            Self::Retry => worker.evaluate_retry_slice(chain, messages, first),
            Self::DryRun => worker.evaluate_dry_run(chain, messages),
        }
    }
}

/// Carries out each task. Without a chain, every message is accepted.
pub(crate) fn evaluate(
    worker: &mut Worker,
    purpose: EvaluationPurpose,
    chain: Option<&Pinned>,
    context: &SubscriptionContext,
    tasks: Vec<EntryTask>,
) -> BatchResult {
    let mut batch = BatchResult::of(Vec::with_capacity(tasks.len()));
    let (started, yielder) = (Instant::now(), CpuYielder::default());
    // Sized for the worst case of one message per entry. Without a chain the group stays empty.
    let capacity = chain.map_or(0, |_| tasks.len().min(MAX_GROUP_MESSAGES));
    let mut group: Vec<(EntryTask, Selection)> = Vec::with_capacity(capacity);

    let (mut rows, mut bytes) = (0, 0);
    for mut task in tasks {
        let decoded = task.decoded.take();

        match (&task.action, chain) {
            (TaskAction::Evaluate(indexes), Some(chain)) => {
                match Selection::decode(&context.topic, chain, &task, decoded, indexes) {
                    Ok(selection) => {
                        rows += selection.decoded.len();
                        bytes += selection.decoded.decompressed_bytes();
                        yielder.record(cost(selection.decoded.decompressed_bytes()));
                        group.push((task, selection));
                    }
                    // The order of results does not matter, because each identifies its part.
                    Err(error) => batch.handle_unreadable(task, chain, &error),
                }
            }
            (TaskAction::Evaluate(indexes) | TaskAction::Deliver(indexes), _) => {
                let outbound = unevaluated(&context.topic, &task, indexes);
                batch.evaluated.push(TaskResult::new(task, Some(outbound), Vec::new()));
            }
        }
        if (rows >= MAX_GROUP_MESSAGES || bytes >= MAX_GROUP_BYTES)
            && let Some(chain) = chain
        {
            let group = std::mem::replace(&mut group, Vec::with_capacity(capacity));
            let is_complete =
                batch.evaluate_group(worker, purpose, chain, context, group, Verdicts::default());
            if !is_complete || (purpose != EvaluationPurpose::DryRun && started.elapsed() >= TIME_SLICE) {
                return batch;
            }
            (rows, bytes) = (0, 0);
        }
    }
    if let Some(chain) = chain
        && !group.is_empty()
    {
        batch.evaluate_group(worker, purpose, chain, context, group, Verdicts::default());
    }
    batch
}

/// Evaluates a probe message; see [`Worker::evaluate_probe`]. An entry that cannot be decoded is ignored.
pub(crate) fn evaluate_probe(
    worker: &mut Worker,
    chain: &Pinned,
    context: &SubscriptionContext,
    entry: &StoredEntry,
    target: &DeliveryTarget,
) {
    let Ok(decoded) = context.topic.decode(entry) else { return };
    if decoded.check_fields_readable(chain.reads()).is_err() {
        return;
    }
    let mut messages = chain.view();
    decoded.view(&context.topic.name, &mut messages);
    context.fill_delivery_context(0..decoded.len(), target, &mut messages);
    worker.evaluate_probe(chain, &messages);
}

/// Accepts entries without decoding them, which needs no filter worker.
pub(crate) fn accept_all(tasks: Vec<EntryTask>) -> Vec<TaskResult> {
    let whole = |task: EntryTask| {
        let (TaskAction::Evaluate(indexes) | TaskAction::Deliver(indexes)) = &task.action;
        let outbound = OutboundEntry::stored(task.entry.bytes.clone(), task.entry.messages, indexes.clone());
        TaskResult::new(task, Some(outbound), Vec::new())
    };
    tasks.into_iter().map(whole).collect()
}

/// Rejects a task's messages without evaluation, following another chunk of the same message.
pub(crate) fn reject(task: EntryTask) -> TaskResult {
    TaskResult::new(task, None, Vec::new())
}

/// Quarantines a task's messages without evaluation, following another chunk of the same message.
pub(crate) fn quarantine(task: EntryTask, cause: &WithholdCause) -> TaskResult {
    let waits =
        (0..task.entry.messages).map(|index| (index, WaitReason::Quarantine(cause.clone()))).collect();
    TaskResult::new(task, None, waits)
}

/// Returns whether the entry can be sent as stored, so that [`accept_all`] suffices.
pub(crate) fn is_sendable_as_stored(task: &EntryTask) -> bool {
    let (TaskAction::Evaluate(indexes) | TaskAction::Deliver(indexes)) = &task.action;
    !OutboundEntry::needs_decoding(&task.entry, indexes, task.forms)
}

impl TaskResult {
    fn new(task: EntryTask, outbound: Option<OutboundEntry>, waits: Vec<(u32, WaitReason)>) -> Self {
        let messages = task.entry.messages;
        let only_for_consumer = task.target.consumer.map(|(id, _)| id);
        let EntryTask { part, previous, action, .. } = task;
        Self { part, previous, messages, action, outbound, waits, is_delayed: false, only_for_consumer }
    }

    /// Returns whether no message is left to deliver or to evaluate again.
    pub(crate) fn is_rejected(&self) -> bool {
        self.outbound.is_none() && self.waits.is_empty()
    }
}

/// Postpones all messages of a task until the delivery time set by the producer.
pub(crate) fn postpone(task: EntryTask, delay: Duration) -> TaskResult {
    TaskResult { is_delayed: true, ..wait(task, &WaitReason::Delayed(delay)) }
}

/// Makes all messages of a task wait for the given reason.
pub(crate) fn wait(task: EntryTask, wait: &WaitReason) -> TaskResult {
    let wait = |index| (index, wait.clone());
    let waits = match &task.action {
        TaskAction::Evaluate(Indexes::Only(these)) => these.iter().copied().map(wait).collect(),
        TaskAction::Evaluate(Indexes::All) | TaskAction::Deliver(_) => {
            (0..task.entry.messages).map(wait).collect()
        }
    };
    TaskResult::new(task, None, waits)
}

/// A decoded entry, reduced to the messages that are to be evaluated.
struct Selection {
    decoded: EntryHandle,
    /// The rewritten entry, if only some messages are selected.
    reduced: Option<Bytes>,
    indexes: Indexes,
    /// The complete entry, if `decoded` is a reduced form of it.
    whole: Option<EntryHandle>,
}

impl Selection {
    /// Returns the bytes that were decoded, detached from the store's buffers. `entry` is the stored entry.
    fn bytes(&self, entry: &StoredEntry) -> Bytes {
        self.reduced.clone().unwrap_or_else(|| detached(&entry.bytes))
    }

    fn to_shadow_entry(&self, task: &EntryTask) -> ShadowEntry {
        let (position, target, chunks) = (task.entry.position, task.target.clone(), task.chunks.detached());
        let (bytes, indexes) = (self.bytes(&task.entry), self.indexes.clone());
        let (messages, is_batch) = (count(self.decoded.len()), self.decoded.is_batch());
        ShadowEntry { position, target, chunks, bytes, indexes, messages, is_batch }
    }

    fn decode(
        topic: &TopicCore,
        chain: &Pinned,
        task: &EntryTask,
        decoded: Option<EntryHandle>,
        wanted: &Indexes,
    ) -> Result<Self, DecodeError> {
        let decoder = &*topic.context.decoder;
        let decoded = match (&task.chunks, decoded) {
            (FollowingChunks::None, Some(decoded)) => decoded,
            (FollowingChunks::None, None) => topic.decode(&task.entry)?,
            (chunks, _) => EntryHandle::Owned(chunks.decode(decoder, &task.entry.bytes)?),
        };
        decoded.check_fields_readable(chain.reads())?;
        let keep = matches!(wanted, Indexes::Only(_)).then(|| wanted.flags(decoded.len()));
        let Some(keep) = keep.filter(|keep| decoded.is_batch() && keep.contains(&false)) else {
            return Ok(Self { decoded, reduced: None, indexes: Indexes::All, whole: None });
        };
        if !keep.contains(&true) {
            return Err(DecodeError(format!(
                "the batch has {} messages and contains none of the indexes {wanted:?}",
                decoded.len()
            )));
        }
        let bytes = decoded.retain(&keep)?;
        let indexes =
            wanted.iter(task.entry.messages).filter(|index| (*index as usize) < keep.len()).collect();
        let (whole, decoded) = (Some(decoded), EntryHandle::Owned(decoder.decode(&bytes)?));
        Ok(Self { decoded, reduced: Some(bytes), indexes: Indexes::Only(indexes), whole })
    }
}

/// Returns bytes that no longer borrow from the store's buffers, so that they can be retained.
pub(crate) fn detached(borrowed: &Bytes) -> Bytes {
    let mut bytes = borrowed.clone();
    detach(&mut bytes);
    bytes
}

/// Prepares messages that need no evaluation. An entry that cannot be reduced is sent whole: that duplicates
/// some messages, whereas skipping it would lose some.
fn unevaluated(topic: &TopicCore, task: &EntryTask, accepted: &Indexes) -> OutboundEntry {
    let entry = &task.entry;
    if is_sendable_as_stored(task) {
        return OutboundEntry::stored(detached(&entry.bytes), entry.messages, accepted.clone());
    }
    let reduced = topic
        .decode(entry)
        .and_then(|decoded| OutboundEntry::of(entry, &decoded, accepted.clone(), task.forms));
    reduced.unwrap_or_else(|_unreadable| {
        OutboundEntry::whole(detached(&entry.bytes), entry.messages, accepted.clone())
    })
}

/// Maximum length of the failure message in statistics, in bytes.
const MAX_FAILURE_BYTES: usize = 1024;

fn truncate_failure(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_FAILURE_BYTES));
    text
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

impl BatchResult {
    /// Creates a result from entries that needed no evaluation.
    pub(crate) fn of(evaluated: Vec<TaskResult>) -> Self {
        Self {
            evaluated,
            stats: FilterStats::default(),
            paused: None,
            shadow_batches: Vec::new(),
            records: Vec::new(),
            elapsed: Duration::ZERO,
            partial: None,
        }
    }

    /// Runs a job and adds its duration to the result.
    pub(crate) fn timed(job: impl FnOnce() -> Self) -> Self {
        let (started, mut batch) = (Instant::now(), job());
        batch.elapsed += started.elapsed();
        batch
    }

    /// Returns whether an entry is only partly evaluated.
    pub(crate) fn has_partial_entry(&self) -> bool {
        self.partial.is_some()
    }

    /// Continues evaluating the partly evaluated entry for one more time slice.
    pub(crate) fn resume(
        mut self,
        worker: &mut Worker,
        purpose: EvaluationPurpose,
        chain: &Pinned,
        context: &SubscriptionContext,
    ) -> Self {
        if let Some(PartialEntry { task, selection: part, verdicts: said }) = self.partial.take() {
            self.evaluate_group(worker, purpose, chain, context, vec![(task, part)], said);
        }
        self
    }

    /// Evaluates a group of entries. `verdicts` holds the outcomes already known for the first entry. Returns
    /// false if the chain paused or did not reach the last message.
    fn evaluate_group(
        &mut self,
        worker: &mut Worker,
        purpose: EvaluationPurpose,
        chain: &Pinned,
        context: &SubscriptionContext,
        mut group: Vec<(EntryTask, Selection)>,
        mut verdicts: Verdicts,
    ) -> bool {
        let first = verdicts.outcomes.len();
        let evaluation = {
            let mut messages = worker.view(chain);
            group
                .iter()
                .for_each(|(_, selection)| selection.decoded.view(&context.topic.name, &mut messages));
            let mut rows = 0..0;
            for (task, selection) in &group {
                rows = rows.end..rows.end + selection.decoded.len();
                context.fill_delivery_context(rows.clone(), &task.target, &mut messages);
            }
            let evaluation = purpose.evaluate(worker, chain, &messages, count(first));
            worker.recycle(messages);
            evaluation
        };
        match evaluation {
            Evaluation::Completed(outcomes) => {
                verdicts.outcomes.extend(outcomes);
                verdicts.decided_by.resize(first, 0);
                verdicts.decided_by.extend(worker.decided_by());
            }
            Evaluation::Paused(paused) => {
                if let PauseReason::CircuitOpen { class, .. } = &paused.reason
                    && first > 0
                {
                    // Withhold the rest of the entry. The messages that opened the circuit breaker would
                    // otherwise come first on every retry, and later ones would never be evaluated.
                    let failure = Arc::new(Failure::NotEvaluated { class: class.clone() });
                    verdicts.outcomes.resize(group[0].1.decoded.len(), Outcome::Withhold(failure));
                    group.truncate(1);
                    self.apply_verdicts(chain, &context.topic.name, group, verdicts);
                }
                self.paused = Some(paused);
                return false;
            }
        }
        let candidates = worker.shadow_batches();
        if !candidates.is_empty() {
            let entries = group.iter().map(|(task, selection)| selection.to_shadow_entry(task)).collect();
            self.shadow_batches.push(ShadowSubmission { candidates, entries });
        }
        self.apply_verdicts(chain, &context.topic.name, group, verdicts)
    }

    /// Applies `verdicts` to the entries in order. Returns false if they do not cover all messages.
    fn apply_verdicts(
        &mut self,
        chain: &Pinned,
        topic: &TopicName,
        group: Vec<(EntryTask, Selection)>,
        mut verdicts: Verdicts,
    ) -> bool {
        let mut record = BatchRecord::new(chain.versions());
        verdicts.decided_by.resize(verdicts.outcomes.len(), 0);
        let (mut outcomes, mut decided_by) = (&verdicts.outcomes[..], &verdicts.decided_by[..]);
        let (mut is_complete, yielder) = (true, CpuYielder::default());
        for (task, selection) in group {
            let length = selection.decoded.len();
            if outcomes.len() < length {
                is_complete = false;
                if !outcomes.is_empty() {
                    let verdicts = Verdicts { outcomes: outcomes.to_vec(), decided_by: decided_by.to_vec() };
                    self.partial = Some(PartialEntry { task, selection, verdicts });
                }
                break;
            }
            let (entry_outcomes, entry_decided_by);
            (entry_outcomes, outcomes) = outcomes.split_at(length);
            (entry_decided_by, decided_by) = decided_by.split_at(length);
            record.push_entry(task.entry.position, &selection.indexes, count(length));
            entry_outcomes
                .iter()
                .zip(entry_decided_by)
                .for_each(|(outcome, decided_by)| record.outcome(outcome, *decided_by));
            failure_log::log_failures(topic, chain.subscription(), &task, &selection.indexes, entry_outcomes);
            self.finish_entry(task, &selection, entry_outcomes, entry_decided_by, chain);
            yielder.record(cost(selection.decoded.decompressed_bytes()));
        }
        if !record.is_empty() {
            self.records.push(record);
        }
        is_complete
    }

    fn finish_entry(
        &mut self,
        mut task: EntryTask,
        selection: &Selection,
        outcomes: &[Outcome],
        decided_by: &[u8],
        chain: &Pinned,
    ) {
        let length = selection.decoded.len();
        if selection.indexes == Indexes::All {
            // Use the actual message count, not the one that the producer declared.
            task.entry.messages = count(length);
        }
        let (mut kept, mut waits) = (0, Vec::new());
        let is_waiting = |outcome: &Outcome| matches!(outcome, Outcome::Reschedule(_) | Outcome::Withhold(_));
        let is_accepted = |outcome: &Outcome| matches!(outcome, Outcome::Accept | Outcome::Deliver(_));
        let first_waiting = if task.preserves_order { outcomes.iter().position(is_waiting) } else { None };
        let is_blocked = |i| first_waiting.is_some_and(|first| i > first);
        for (i, (outcome, decided_by)) in outcomes.iter().zip(decided_by).enumerate() {
            if is_blocked(i) && is_accepted(outcome) {
                // The message is counted at its final evaluation.
                waits.extend(
                    selection.indexes.stored_index(count(i)).map(|index| (index, WaitReason::Blocked)),
                );
                continue;
            }
            self.stats.count(outcome);
            let wait = match outcome {
                Outcome::Accept | Outcome::Deliver(_) => {
                    kept += 1;
                    continue;
                }
                Outcome::Reject | Outcome::Discard(_) => continue,
                Outcome::Reschedule(delay) => {
                    WaitReason::Reschedule(*delay, chain.versions()[usize::from(*decided_by)].clone())
                }
                Outcome::Withhold(failure) => WaitReason::Withhold(WithholdCause::row_version(failure)),
            };
            waits.extend(selection.indexes.stored_index(count(i)).map(|index| (index, wait)));
        }
        let accepted = match kept {
            0 => None,
            all if all == length => Some(selection.indexes.clone()),
            _ => {
                let kept = (0..).zip(outcomes).filter(|(i, outcome)| is_accepted(outcome) && !is_blocked(*i));
                Some(Indexes::Only(
                    kept.filter_map(|(i, _)| selection.indexes.stored_index(count(i))).collect(),
                ))
            }
        };
        let whole = selection.whole.as_ref().unwrap_or(&selection.decoded);
        let outbound = match accepted
            .map(|these| OutboundEntry::of(&task.entry, whole, these, task.forms))
            .transpose()
        {
            Ok(outbound) => outbound,
            Err(error) => return self.handle_unreadable(task, chain, &error),
        };
        self.evaluated.push(TaskResult::new(task, outbound, waits));
    }

    /// Handles an entry that cannot be decoded or rewritten. It is delivered or withheld according to the
    /// failure policy, but never discarded.
    fn handle_unreadable(&mut self, task: EntryTask, chain: &Pinned, error: &DecodeError) {
        let (TaskAction::Evaluate(wanted) | TaskAction::Deliver(wanted)) = task.action.clone();
        let indexes: Vec<u32> = match &wanted {
            Indexes::All => (0..task.entry.messages).collect(),
            Indexes::Only(these) => these.to_vec(),
        };
        let n = indexes.len() as u64;
        self.stats.processed += n;
        let reason = truncate_failure(error.to_string());
        self.stats.last_failure = Some(reason.clone());
        let reason: Arc<str> = reason.into();
        let outcome = match chain.on_failure() {
            OnFailure::Deliver => OutcomeKind::Delivered,
            OnFailure::Withhold | OnFailure::Discard => OutcomeKind::Withheld,
        };
        let (position, messages) = (task.entry.position, count(indexes.len()));
        let record = BatchRecord::unreadable(
            chain.versions(),
            position,
            &wanted,
            messages,
            outcome,
            Arc::clone(&reason),
        );
        self.records.push(record);
        let evaluated = match chain.on_failure() {
            OnFailure::Deliver => {
                self.stats.failed_delivered += n;
                let outbound = OutboundEntry::whole(detached(&task.entry.bytes), task.entry.messages, wanted);
                TaskResult::new(task, Some(outbound), Vec::new())
            }
            // `discard` is for messages on which the filter fails when they are evaluated alone. This entry
            // was not evaluated at all. If its producer encrypts, for example, discarding would lose the
            // whole backlog unseen.
            OnFailure::Withhold | OnFailure::Discard => {
                self.stats.withheld_attempts += n;
                let cause = WithholdCause::Unreadable(reason);
                let waits =
                    indexes.into_iter().map(|index| (index, WaitReason::Withhold(cause.clone()))).collect();
                TaskResult::new(task, None, waits)
            }
        };
        self.evaluated.push(evaluated);
    }
}

impl FilterStats {
    fn count(&mut self, outcome: &Outcome) {
        self.processed += 1;
        let (counter, failure) = match outcome {
            Outcome::Accept => (&mut self.accepted, None),
            Outcome::Reject => (&mut self.rejected, None),
            Outcome::Reschedule(_) => (&mut self.rescheduled, None),
            Outcome::Deliver(failure) => (&mut self.failed_delivered, Some(failure)),
            Outcome::Withhold(failure) => (&mut self.withheld_attempts, Some(failure)),
            Outcome::Discard(failure) => (&mut self.failed_discarded, Some(failure)),
        };
        *counter += 1;
        if let Some(failure) = failure {
            self.last_failure = Some(truncate_failure(failure.to_string()));
        }
    }
}
