//! The evaluation job, which runs on a filter worker thread.
//!
//! The job decodes entries, evaluates their messages together, and masks or rewrites partly accepted batches.
//!
//! Subscriptions share the workers in time slices, so a job with slow filters ends after
//! [`Worker::time_slice`]. The caller submits the entries that it did not reach again. Only a partly evaluated
//! entry is resumed, in the next job.

mod together;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use weir_filter::{Evaluation, Failure, OnFailure, Outcome, PauseReason, Paused, Pinned, Rewrites, Worker};
use weir_types::{CpuYielder, Field, MessagePosition, Messages};

use crate::context::SubscriptionContext;
use crate::decoded::{EntryHandle, FollowingChunks};
use crate::decoder::{DecodeError, EntryDecoder};
use crate::hooks::Hooks;
use crate::indexes::Indexes;
use crate::outbound::OutboundEntry;
use crate::restriction::is_accepted;
use crate::selection::{SelectedMessages, Selection, count};
use crate::stats::{FilterStats, truncate_failure};
use crate::task::{EntryTask, TaskAction, TaskResult, WaitReason, WithholdCause};

/// Whole entries are grouped into one filter call until they hold this many messages. A thousand amortize the
/// cost of the call, while little is decoded at once.
pub(crate) const MAX_GROUP_MESSAGES: usize = 1024;

/// A group also ends at this decompressed size, because a few kilobytes can expand a thousandfold.
const MAX_GROUP_BYTES: usize = 8 * 1024 * 1024;

/// The fixed work per entry, expressed in bytes for [`CpuYielder`].
const ENTRY_WORK_BYTES: usize = 256;

/// Delay before the next attempt, for which a gateway fetches the schemas of the copies' sources.
const SOURCE_SCHEMA_DELAY: Duration = Duration::from_millis(20);

/// The purpose of an evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvaluationPurpose {
    /// A first evaluation for delivery.
    Delivery,
    /// A retry for messages that were withheld or rescheduled.
    Retry,
    /// A dry run, without time slicing or side effects.
    DryRun,
}

/// The results for a batch of tasks. Some are missing if the chain paused or the time slice ended.
pub struct BatchResult<T> {
    /// The results, in no particular order.
    pub evaluated: Vec<TaskResult<T>>,
    /// The counts of the outcomes.
    pub stats: FilterStats,
    /// Set if the chain cannot be called.
    pub paused: Option<Paused>,
    /// The time that the filters' batches have occupied a worker.
    pub elapsed: Duration,
    /// A partly evaluated entry, to be continued with [`Job::resume`].
    partial: Option<(Selection<T>, Verdicts)>,
}

impl<T> BatchResult<T> {
    /// Creates a result from entries that needed no evaluation.
    pub fn of(evaluated: Vec<TaskResult<T>>) -> Self {
        Self {
            evaluated,
            stats: FilterStats::default(),
            paused: None,
            elapsed: Duration::ZERO,
            partial: None,
        }
    }

    /// Returns whether an entry is only partly evaluated, and needs [`Job::resume`].
    pub fn has_partial_entry(&self) -> bool {
        self.partial.is_some()
    }
}

/// The outcomes for the messages evaluated so far.
#[derive(Default)]
struct Verdicts {
    outcomes: Vec<Outcome>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
    rewrites: Rewrites,
}

/// One time slice of evaluation for one subscription.
pub struct Job<'a, H: Hooks> {
    worker: &'a mut Worker,
    decoder: &'a dyn EntryDecoder,
    context: &'a SubscriptionContext,
    purpose: EvaluationPurpose,
    hooks: &'a mut H,
    batch: BatchResult<H::Tag>,
}

impl<'a, H: Hooks> Job<'a, H> {
    /// Creates a job on the worker of the current thread.
    pub fn new(
        worker: &'a mut Worker,
        decoder: &'a dyn EntryDecoder,
        context: &'a SubscriptionContext,
        purpose: EvaluationPurpose,
        hooks: &'a mut H,
    ) -> Self {
        Self { worker, decoder, context, purpose, hooks, batch: BatchResult::of(Vec::new()) }
    }

    /// Carries out the tasks in order, until the time slice ends or the chain pauses. Without a chain, every
    /// message is accepted.
    pub fn run(mut self, chain: Option<&Pinned>, tasks: Vec<EntryTask<H::Tag>>) -> BatchResult<H::Tag> {
        self.batch.evaluated.reserve_exact(tasks.len());
        match chain {
            Some(chain) => {
                let started = Instant::now();
                self.evaluate(chain, tasks, started);
                self.batch.elapsed = started.elapsed();
            }
            None => tasks.into_iter().for_each(|task| self.deliver(task)),
        }
        self.batch
    }

    /// Continues evaluating the partly evaluated entry of `batch`, and returns the extended result.
    pub fn resume(mut self, chain: &Pinned, batch: BatchResult<H::Tag>) -> BatchResult<H::Tag> {
        self.batch = batch;
        if let Some((selection, verdicts)) = self.batch.partial.take() {
            let started = Instant::now();
            self.evaluate_group(chain, vec![selection], verdicts);
            self.batch.elapsed += started.elapsed();
        }
        self.batch
    }

    /// Evaluates an entry as a probe, and returns whether the failing filters gave verdicts; see
    /// [`Worker::evaluate_probe`]. An entry that cannot be decoded gets none.
    pub fn probe(self, chain: &Pinned, task: &EntryTask<H::Tag>) -> bool {
        let decoded = match &task.chunks {
            FollowingChunks::None => self.hooks.decode(self.decoder, task),
            chunks => chunks.decode(self.decoder, &task.bytes).map(EntryHandle::Owned),
        };
        let Ok(decoded) = decoded else { return false };
        if self.check_readable(chain, task, &decoded).is_err() {
            return false;
        }
        let Ok(schemas) = self.context.schemas_of(chain.reads(), [&*decoded]) else { return false };
        let mut messages = chain.view();
        self.context.view(&*decoded, &task.target, &schemas, &mut messages);
        self.worker.evaluate_probe(chain, &messages)
    }

    /// Decodes entries and evaluates them in groups.
    fn evaluate(&mut self, chain: &Pinned, tasks: Vec<EntryTask<H::Tag>>, started: Instant) {
        let yielder = CpuYielder::default();
        // Sized for the worst case of one message per entry.
        let capacity = tasks.len().min(MAX_GROUP_MESSAGES);
        let (mut group, mut rows, mut bytes) = (Vec::with_capacity(capacity), 0, 0);
        let reads_definition = chain.is_read_by_component(&Field::SchemaDefinition);
        // Evaluates the group, and returns whether the job goes on.
        let flush = |job: &mut Self, group: &mut Vec<_>| {
            let full = std::mem::replace(group, Vec::with_capacity(group.len()));
            job.evaluate_group(chain, full, Verdicts::default())
                && (job.purpose == EvaluationPurpose::DryRun || started.elapsed() < job.worker.time_slice())
        };
        for mut task in tasks {
            // The changes of an earlier evaluation are not kept.
            if matches!(task.action, TaskAction::Deliver(_)) && !chain.may_rewrite() {
                self.deliver(task);
                continue;
            }
            if self.needs_no_decoding(chain, &task) {
                self.batch.stats.processed += u64::from(task.messages);
                self.batch.stats.accepted += u64::from(task.messages);
                self.deliver(task);
                continue;
            }
            let Some(wanted) = self.not_skipped(chain, &task) else {
                self.batch.evaluated.push(task.reject());
                continue;
            };
            let selection = match self.select(chain, &mut task, &wanted) {
                Ok(messages) => Selection { task, messages },
                Err(error) => {
                    self.handle_unreadable(chain, task, &error);
                    continue;
                }
            };
            // A component gets one copy of a definition that all messages share, and otherwise one for each.
            let has_other_schema = |last: &Selection<_>| {
                reads_definition && last.decoded().schema_version() != selection.decoded().schema_version()
            };
            if group.last().is_some_and(has_other_schema) {
                if !flush(self, &mut group) {
                    return;
                }
                (rows, bytes) = (0, 0);
            }
            let size = selection.decoded().decompressed_bytes();
            (rows, bytes) = (rows + selection.decoded().len(), bytes + size);
            yielder.record(size + ENTRY_WORK_BYTES);
            group.push(selection);
            if rows >= MAX_GROUP_MESSAGES || bytes >= MAX_GROUP_BYTES {
                if !flush(self, &mut group) {
                    return;
                }
                (rows, bytes) = (0, 0);
            }
        }
        if !group.is_empty() {
            self.evaluate_group(chain, group, Verdicts::default());
        }
    }

    /// Returns whether a chain without filters can tell from the stored bytes that an entry holds no copy.
    fn needs_no_decoding(&self, chain: &Pinned, task: &EntryTask<H::Tag>) -> bool {
        chain.only_watches_for_copies()
            && self.purpose == EvaluationPurpose::Delivery
            && *task.action.indexes() == Indexes::All
            && self.decoder.has_plain_properties(&task.bytes)
            && !chain.may_miss_copy(&task.bytes)
    }

    /// Returns the messages of a task that a recovery does not skip, unless there are none.
    fn not_skipped(&self, chain: &Pinned, task: &EntryTask<H::Tag>) -> Option<Indexes> {
        let all = task.action.indexes();
        let Some((recovery, position)) = chain.recovery().zip(self.hooks.position(&task.tag)) else {
            return Some(all.clone());
        };
        // A dry run reads wherever it likes, and so says nothing about the cursor.
        if self.purpose != EvaluationPurpose::DryRun {
            recovery.note_arrival(position);
        }
        if let Some(is_skipped) = recovery.skips_entry(position) {
            return (!is_skipped).then(|| all.clone());
        }
        let rest =
            all.iter(task.messages).filter(|&index| !recovery.skips(MessagePosition { position, index }));
        Some(Indexes::Only(rest.collect())).filter(|rest| !rest.is_empty())
    }

    /// Decodes a task's entry and selects the messages to evaluate.
    fn select(
        &self,
        chain: &Pinned,
        task: &mut EntryTask<H::Tag>,
        wanted: &Indexes,
    ) -> Result<SelectedMessages, DecodeError> {
        let decoded = match (task.decoded.take(), &task.chunks) {
            (Some(decoded), FollowingChunks::None) => decoded,
            (None, FollowingChunks::None)
                if task.messages == 1
                    && !needs_payloads(chain)
                    && let Some(decoded) = self.decoder.decode_metadata(&task.bytes) =>
            {
                EntryHandle::Owned(decoded)
            }
            (None, FollowingChunks::None) => self.hooks.decode(self.decoder, task)?,
            (_, chunks) => EntryHandle::Owned(chunks.decode(self.decoder, &task.bytes)?),
        };
        self.check_readable(chain, task, &decoded)?;
        SelectedMessages::of(task, wanted, decoded, self.decoder)
    }

    /// Fails if the chain cannot see all that it reads. A transform must not take a chunk for a whole payload.
    fn check_readable(
        &self,
        chain: &Pinned,
        task: &EntryTask<H::Tag>,
        decoded: &EntryHandle,
    ) -> Result<(), DecodeError> {
        let reads = chain.reads_for(|| decoded.properties());
        let is_stray_chunk = chain.may_rewrite()
            && reads.contains(&Field::Payload)
            && matches!(task.chunks, FollowingChunks::None)
            && self.decoder.delivery_metadata(&task.bytes).chunk.is_some();
        if is_stray_chunk {
            return Err(DecodeError("it is a chunk without the rest of its message".to_owned()));
        }
        if let Some(reason) = task.schema_doubt
            && reads.iter().any(Field::is_schema_field)
        {
            return Err(DecodeError(reason.to_owned()));
        }
        decoded.check_fields_readable(reads)
    }

    /// Prepares messages that need no evaluation. An entry that cannot be reduced is sent whole: that
    /// duplicates some messages, whereas skipping it would lose some.
    fn deliver(&mut self, task: EntryTask<H::Tag>) {
        let accepted = || task.action.indexes().clone();
        let outbound = match task.is_sendable_as_stored() {
            true => self.unchanged(&task, accepted(), true),
            false => {
                let decoded = self.hooks.decode(self.decoder, &task);
                match decoded.and_then(|decoded| OutboundEntry::reduced(&*decoded, &task, accepted())) {
                    Ok(outbound) => outbound,
                    // The whole batch would show the rejected messages.
                    Err(error) if task.forms.filled.is_some() => {
                        let reason = error.to_string().into();
                        let cause = WithholdCause::Unreadable {
                            reason,
                            has_doubtful_schema: false,
                            lacks_chunks: false,
                        };
                        return self.batch.evaluated.push(task.wait(&WaitReason::Withhold(cause)));
                    }
                    Err(_unreadable) => self.unchanged(&task, accepted(), false),
                }
            }
        };
        self.finish(task, outbound, Vec::new());
    }

    fn unchanged(&self, task: &EntryTask<H::Tag>, accepted: Indexes, is_readable: bool) -> OutboundEntry {
        OutboundEntry::unchanged(task, self.hooks.detach(&task.bytes), accepted, is_readable)
    }

    fn finish(
        &mut self,
        task: EntryTask<H::Tag>,
        mut outbound: OutboundEntry,
        waits: Vec<(u32, WaitReason)>,
    ) {
        outbound.repeat_numbering(self.decoder, &task);
        self.batch.evaluated.push(task.finish(Some(outbound), waits));
    }

    /// Evaluates a group of entries. `verdicts` holds the outcomes already known for the first entry. Returns
    /// false if the chain paused or did not reach the last message.
    fn evaluate_group(
        &mut self,
        chain: &Pinned,
        mut group: Vec<Selection<H::Tag>>,
        mut verdicts: Verdicts,
    ) -> bool {
        let first = verdicts.outcomes.len();
        match self.call_filters(chain, &group, count(first)) {
            Evaluation::Completed(outcomes) => {
                verdicts.outcomes.extend(outcomes);
                verdicts.rewrites.adopt(self.worker.rewrites(), first..verdicts.outcomes.len());
                verdicts.decided_by.resize(first, 0);
                verdicts.decided_by.extend(self.worker.decided_by());
            }
            Evaluation::Paused(paused) => {
                if let PauseReason::CircuitOpen { class, .. } = &paused.reason
                    && first > 0
                {
                    // Withhold the rest of the entry. The messages that opened the circuit breaker would
                    // otherwise come first on every retry, and later ones would never be evaluated.
                    let failure = Arc::new(Failure::NotEvaluated { class: class.clone() });
                    verdicts.outcomes.resize(group[0].decoded().len(), Outcome::Withhold(failure));
                    group.truncate(1);
                    self.apply_verdicts(chain, group, verdicts);
                }
                self.batch.paused = Some(paused);
                return false;
            }
        }
        let shadow_batches = self.worker.shadow_batches();
        if !shadow_batches.is_empty() {
            self.hooks.on_shadow_batches(shadow_batches, &group);
        }
        self.apply_verdicts(chain, group, verdicts)
    }

    /// Builds one view of a group, and evaluates it from row `first`.
    fn call_filters(&mut self, chain: &Pinned, group: &[Selection<H::Tag>], first: u32) -> Evaluation {
        let entries = group.iter().map(|selection| &**selection.decoded());
        let schemas = match self.context.schemas_of(chain.reads(), entries) {
            Ok(schemas) => schemas,
            Err(reason) => return Evaluation::Paused(Paused::unavailable(PauseReason::NoSchema { reason })),
        };
        self.worker.set_publish_time(
            group.first().and_then(|first| self.decoder.publish_time(&first.task.bytes).ok()),
        );
        let mut messages = self.worker.view(chain);
        for selection in group {
            selection.decoded().view(&self.context.topic, &mut messages);
            self.context.complete(&**selection.decoded(), &selection.task.target, &schemas, &mut messages);
        }
        if let Err(reason) =
            self.context.mark_mislabelled(&mut messages, |source| chain.transforms_copy_of(source))
        {
            return Evaluation::Paused(Paused {
                reason: PauseReason::NoSchema { reason },
                retry_after: SOURCE_SCHEMA_DELAY,
            });
        }
        self.evaluate_view(chain, messages, first)
    }

    fn evaluate_view(&mut self, chain: &Pinned, messages: Messages<'_>, first: u32) -> Evaluation {
        let evaluation = match self.purpose {
            EvaluationPurpose::Delivery => self.worker.evaluate_slice(chain, &messages, first),
            EvaluationPurpose::Retry => self.worker.evaluate_retry_slice(chain, &messages, first),
            EvaluationPurpose::DryRun => self.worker.evaluate_dry_run(chain, &messages),
        };
        self.worker.recycle(messages);
        evaluation
    }

    /// Applies `verdicts` to the entries in order. Returns false if they do not cover all messages.
    fn apply_verdicts(&mut self, chain: &Pinned, group: Vec<Selection<H::Tag>>, verdicts: Verdicts) -> bool {
        let Verdicts { mut outcomes, mut decided_by, mut rewrites } = verdicts;
        decided_by.resize(outcomes.len(), 0);
        let ranges = group.iter().scan(0, |end, selection| {
            *end += selection.decoded().len();
            Some(*end - selection.decoded().len()..*end)
        });
        let (known, yielder) = (outcomes.len(), CpuYielder::default());
        let complete = group.iter().zip(ranges.take_while(|rows| rows.end <= known));
        // Empty unless the chain may rewrite entries.
        let mut restricted = Vec::new();
        for (selection, rows) in complete.clone().filter(|_| chain.may_rewrite()) {
            let changes = Vec::from_iter(rows.clone().map(|row| rewrites.of(row)));
            restricted.push(selection.restrict(
                chain,
                &changes,
                (&mut outcomes[rows.clone()], &mut decided_by[rows]),
            ));
            yielder.record(selection.decoded().decompressed_bytes());
        }
        let reported = complete.enumerate().filter(|(i, _)| restricted.get(*i).is_none_or(Result::is_ok));
        self.hooks.on_evaluated(
            chain,
            reported.map(|(_, (it, rows))| {
                (&it.task.tag, it.indexes(), &outcomes[rows.clone()], &decided_by[rows])
            }),
        );
        let (mut start, mut restricted) = (0, restricted.into_iter());
        for selection in group {
            let (end, size) = (start + selection.decoded().len(), selection.decoded().decompressed_bytes());
            if end > outcomes.len() {
                if start < outcomes.len() {
                    rewrites.skip(start);
                    let (outcomes, decided_by) = (outcomes.split_off(start), decided_by.split_off(start));
                    self.batch.partial = Some((selection, Verdicts { outcomes, decided_by, rewrites }));
                }
                return false;
            }
            match restricted.next().unwrap_or(Ok(None)) {
                Ok(bytes) => self.finish_entry(
                    chain,
                    (selection, bytes),
                    &outcomes[start..end],
                    &decided_by[start..end],
                ),
                Err(error) => self.set_aside(chain, selection.task, &error, false),
            }
            yielder.record(size + ENTRY_WORK_BYTES);
            start = end;
        }
        true
    }

    /// Turns the outcomes of an entry's messages into its result. `restricted` takes the place of the stored entry.
    fn finish_entry(
        &mut self,
        chain: &Pinned,
        (mut selection, restricted): (Selection<H::Tag>, Option<Bytes>),
        outcomes: &[Outcome],
        decided_by: &[u8],
    ) {
        if *selection.indexes() == Indexes::All {
            // Use the actual message count, not the one that the producer declared.
            selection.task.messages = selection.count();
        }
        let (mut retained, mut waits) = (0, Vec::new());
        let is_waiting = |outcome: &Outcome| matches!(outcome, Outcome::Reschedule(_) | Outcome::Withhold(_));
        let first_waiting =
            if selection.task.preserves_order { outcomes.iter().position(is_waiting) } else { None };
        let is_blocked = |i| first_waiting.is_some_and(|first| i > first);
        for (i, (outcome, decided_by)) in outcomes.iter().zip(decided_by).enumerate() {
            let index = || selection.indexes().stored_index(count(i));
            if is_blocked(i) && is_accepted(outcome) {
                // The message is counted at its final evaluation.
                waits.extend(index().map(|index| (index, WaitReason::Blocked)));
                continue;
            }
            self.batch.stats.count(outcome);
            retained += usize::from(is_accepted(outcome));
            if let Some(wait) = wait_reason(chain, outcome, *decided_by) {
                waits.extend(index().map(|index| (index, wait)));
            }
        }
        let accepted = match retained {
            0 => return self.batch.evaluated.push(selection.task.finish(None, waits)),
            all if all == outcomes.len() => selection.indexes().clone(),
            _ => {
                let retained =
                    (0..).zip(outcomes).filter(|(i, outcome)| is_accepted(outcome) && !is_blocked(*i));
                Indexes::Only(
                    retained.filter_map(|(i, _)| selection.indexes().stored_index(count(i))).collect(),
                )
            }
        };
        let Selection { mut task, messages } = selection;
        let is_restricted = restricted.map(|bytes| task.bytes = bytes).is_some();
        let prepare = |accepted| match task.needs_reducing(&accepted) {
            true if is_restricted => {
                OutboundEntry::reduced(&*self.decoder.decode(&task.bytes)?, &task, accepted)
            }
            true => OutboundEntry::reduced(messages.whole(), &task, accepted),
            false => Ok(self.unchanged(&task, accepted, true)),
        };
        match prepare(accepted) {
            Ok(mut outbound) => {
                outbound.is_view = chain.has_view();
                self.finish(task, outbound, waits);
            }
            // The stored entry has messages that the filters have not accepted.
            Err(error) => self.set_aside(chain, task, &error, false),
        }
    }

    /// Handles an entry that cannot be decoded. It is delivered or withheld according to the
    /// failure policy, but never discarded.
    fn handle_unreadable(&mut self, chain: &Pinned, task: EntryTask<H::Tag>, error: &DecodeError) {
        if chain.may_miss_copy(&task.bytes) {
            return self.set_aside(chain, task, error, false);
        }
        if chain.versions().is_empty() {
            let outbound = self.unchanged(&task, task.action.indexes().clone(), false);
            return self.finish(task, outbound, Vec::new());
        }
        // No stock client encrypts a batch of copies, so an entry that cannot be decoded is none of them,
        // unless it is damaged.
        let is_uncovered = || match self.decoder.decode(&task.bytes) {
            Ok(decoded) => !chain.adds_bindings(&decoded.properties()),
            Err(_undecodable) => {
                !self.decoder.is_damaged(&task.bytes)
                    && self.decoder.delivery_metadata(&task.bytes).chunk.is_none()
            }
        };
        let is_delivered = match chain.on_failure() {
            _ if chain.is_required_only_for_copies() => is_uncovered(),
            OnFailure::Deliver => !chain.has_consumer_filter(),
            // `discard` is for messages on which the filter fails when they are evaluated alone. This entry
            // was not evaluated at all. If its producer encrypts, for example, discarding would lose the
            // whole backlog unseen.
            OnFailure::Withhold | OnFailure::Discard | OnFailure::Pause => false,
        };
        self.set_aside(chain, task, error, is_delivered);
    }

    /// Withholds an entry that cannot be decoded or rewritten, or delivers it as it is stored.
    fn set_aside(
        &mut self,
        chain: &Pinned,
        task: EntryTask<H::Tag>,
        error: &DecodeError,
        is_delivered: bool,
    ) {
        let reason: Arc<str> = truncate_failure(error.to_string()).into();
        self.hooks.on_unreadable(chain, &task, &reason, is_delivered);
        let (stats, messages) =
            (&mut self.batch.stats, u64::from(task.action.indexes().count(task.messages)));
        stats.processed += messages;
        stats.last_failure = Some(reason.to_string());
        if is_delivered {
            stats.failed_delivered += messages;
            let outbound = self.unchanged(&task, task.action.indexes().clone(), false);
            self.finish(task, outbound, Vec::new());
        } else {
            stats.withheld_attempts += messages;
            if self.purpose != EvaluationPurpose::DryRun {
                chain.record_unreadable();
            }
            let cause = WithholdCause::Unreadable {
                reason,
                has_doubtful_schema: task.schema_doubt.is_some(),
                lacks_chunks: matches!(task.chunks, FollowingChunks::Missing(_)),
            };
            self.batch.evaluated.push(task.wait(&WaitReason::Withhold(cause)));
        }
    }
}

/// Returns whether a chain reads payloads, or may rewrite an entry.
fn needs_payloads(chain: &Pinned) -> bool {
    chain.may_rewrite() || chain.reads().contains(&Field::Payload)
}

/// Returns why a message with this outcome has to be evaluated again, if it has to.
#[inline]
fn wait_reason(chain: &Pinned, outcome: &Outcome, decided_by: u8) -> Option<WaitReason> {
    match outcome {
        Outcome::Accept | Outcome::Deliver(_) | Outcome::Reject | Outcome::Discard(_) => None,
        Outcome::Reschedule(delay) => {
            Some(WaitReason::Reschedule(*delay, chain.versions()[usize::from(decided_by)].clone()))
        }
        Outcome::Withhold(failure) => Some(WaitReason::Withhold(WithholdCause::of(failure))),
    }
}
