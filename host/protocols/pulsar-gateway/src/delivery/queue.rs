//! The entries of one filtered consumer, between their arrival from the broker and their delivery.
//!
//! The queue does no I/O. Its owner feeds it entries and permits, carries out the evaluations and dead-letter
//! publishes that it asks for, and sends its [`Output`].
//!
//! Two rules make it safe to lose this state at any time:
//!
//! - An entry is delivered or acknowledged only when all its messages have a final outcome.
//! - Except on Shared subscriptions and non-persistent topics, no entry overtakes an undecided one, which a cumulative acknowledgement
//!   would otherwise complete.

mod arrivals;
mod backlog;
mod chunks;
mod delivery;
mod failures;
mod held;
mod permits;
mod rewind;
mod suspension;
#[cfg(test)]
mod tests;
mod work;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use weir_filter::PauseStatus;
use weir_filter::{ChainRevision, RetryPolicy};
use weir_inspect::RemoteTag;
use weir_pipeline::{
    Chunk, Clearance, EntryTask, EvaluationPurpose, Indexes, OutboundEntry, TaskAction, TaskResult,
    WaitReason,
};
use weir_types::Position;
use weir_wire::pulsar::codec::MAX_UNCOMPRESSED_SIZE;
use weir_wire::pulsar::command::MessageIdData;

use super::memory::Shortage;
use arrivals::Arrivals;
use chunks::{Follow, OpenMessages};
pub(crate) use delivery::{Delivery, Form, Layout};
use failures::Failures;
pub(crate) use failures::{DeadLetters, Witness};
use held::{Held, Stage, Treatment};
pub(crate) use held::{Received, Waiting, charged};
use permits::Permits;
use rewind::Rewinds;
use suspension::Suspension;
use work::Runs;
pub(crate) use work::{Tasks, Work};

/// Maximum number of entries in one evaluation.
const MAX_TASKS: usize = 2048;

/// An entry that is not for this consumer goes back to the broker at once, unless it has been redelivered this
/// often. It then waits first, because perhaps no consumer wants it.
const MAX_IMMEDIATE_RETURNS: u32 = 16;

/// The memory that a paused consumer may use however short memory is.
const RESERVED_BYTES: usize = 16 << 10;

/// Clients group their acknowledgements for 100 ms, and a reconnect would drop those.
const RECONNECT_GRACE: Duration = Duration::from_secs(1);

/// How the broker dispatches a subscription's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dispatch {
    /// To one consumer: Exclusive and Failover.
    Single,
    ByKey,
    /// In any order, so entries may overtake a waiting one.
    Shared,
}

/// The settings of a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) consumer_id: u64,
    pub(crate) dispatch: Dispatch,
    pub(crate) is_persistent: bool,
    /// Without a quarantine, the queue gives up only on failures of filters that work.
    pub(crate) has_quarantine: bool,
    pub(crate) retries_final_failures: bool,
    pub(crate) retry: RetryPolicy<'static>,
    /// The number of waiting messages at which no more are requested.
    pub(crate) max_waiting: usize,
    /// The memory beyond which a stalled consumer discards further entries.
    pub(crate) max_bytes: usize,
}

/// The result of some [`Work`]. Tasks without a result are repeated.
#[derive(Default)]
pub(crate) struct Evaluated {
    pub(crate) results: Vec<TaskResult<RemoteTag>>,
    pub(crate) pause: Option<Pause>,
    /// `None` if the work ended before it had a chain.
    pub(crate) traits: Option<ChainTraits>,
    pub(crate) probe_has_verdict: bool,
    /// Whether the tasks were a run, and did not have to be split.
    pub(crate) was_run: bool,
    /// `None` if no filter was called.
    pub(crate) revision: Option<ChainRevision>,
}

/// The reason why the filters cannot be called.
pub(crate) struct Pause {
    pub(crate) status: PauseStatus,
    /// The delay before trying again.
    pub(crate) delay: Duration,
    /// Whether a filter has failed on all recent messages.
    pub(crate) is_failing: bool,
}

/// What the queue needs to know about the filters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChainTraits {
    /// Whether the verdicts may be different at another delivery.
    pub(crate) is_per_attempt: bool,
    /// Whether they depend on the consumer, so that a rescheduled message may be meant for another.
    pub(crate) routes: bool,
    /// Whether a failed message stops delivery: under the policy `pause`, and for a reader that must not skip it.
    pub(crate) pauses: bool,
    /// See [`weir_filter::Pinned::gives_verdicts`].
    pub(crate) gives_verdicts: bool,
}

/// What to send to the broker.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Entries to acknowledge individually.
    pub(crate) rejected: Vec<MessageIdData>,
    /// Entries to redeliver to another consumer.
    pub(crate) returned: Vec<Position>,
    /// Whether to ask for all unacknowledged entries again.
    pub(crate) rewinds: bool,
    pub(crate) permits: u32,
}

/// The entries of one consumer. Their ids count up in the order of arrival.
///
/// An entry is either `held`, in some [`Stage`], or `ready`. The other collections are indexes of `held`.
pub(crate) struct Queue {
    rules: Rules,
    permits: Permits,
    held: Arrivals<Held>,
    ready: BTreeMap<u64, Box<Delivery>>,
    open_messages: OpenMessages,
    /// Held entries that can be evaluated now, and are not retries.
    fresh: VecDeque<u64>,
    /// Held entries by their [`Stage::due`].
    timers: BTreeSet<(Instant, u64)>,
    /// Held entries with waiting messages.
    waiting: BTreeSet<u64>,
    evaluating: Vec<u64>,
    runs: Runs,
    was_retry: bool,
    pause: Option<Pause>,
    /// The end of the pause.
    resume_at: Instant,
    traits: ChainTraits,
    failures: Failures,
    rewinds: Rewinds,
    suspension: Suspension,
    shortage: Shortage,
    /// The permits of the entries that will use up the client's.
    queued: i64,
    bytes: usize,
    has_discarded: bool,
    /// Whether the connection no longer waits for the dead letters that are being published, so that entries can pile up.
    pub(crate) has_slow_letters: bool,
    /// The end of the time for acknowledgements before a reconnect that reading ahead has caused. `Some(None)` once
    /// it is over.
    grace: Option<Option<Instant>>,
    output: Output,
}

impl Queue {
    /// Creates the queue of a consumer whose client has already granted `permits` to the broker.
    pub(crate) fn new(rules: Rules, permits: i64) -> Self {
        Self {
            rules,
            permits: Permits::new(permits),
            held: Arrivals::new(),
            ready: BTreeMap::new(),
            open_messages: OpenMessages::default(),
            fresh: VecDeque::new(),
            timers: BTreeSet::new(),
            waiting: BTreeSet::new(),
            evaluating: Vec::new(),
            runs: Runs::default(),
            was_retry: false,
            pause: None,
            resume_at: Instant::now(),
            traits: ChainTraits::default(),
            failures: Failures::default(),
            rewinds: Rewinds::default(),
            suspension: Suspension::default(),
            shortage: Shortage::None,
            queued: 0,
            bytes: 0,
            has_discarded: false,
            has_slow_letters: false,
            grace: None,
            output: Output::default(),
        }
    }

    /// Adds permits from the client.
    pub(crate) fn grant(&mut self, permits: u32) {
        self.permits.grant(permits);
    }

    /// Adds an entry from the broker.
    pub(crate) fn receive(&mut self, entry: Received, chunk: Option<Chunk>, form: Form, now: Instant) {
        self.permits.received(entry.charged(), entry.memory());
        self.permits.backlog.received(entry.position(), entry.charged());
        if self.is_current(entry.position(), now) {
            self.add(entry, chunk, form, now);
        }
    }

    /// Adds an entry that has been received before, and [taken out](Self::take_entries).
    #[inline]
    pub(crate) fn add(&mut self, entry: Received, chunk: Option<Chunk>, form: Form, now: Instant) {
        let position = entry.position();
        if let Some(sample) = self.failures.sample.take().filter(|_| self.is_sampling()) {
            self.remove(sample);
            self.fresh.pop_back_if(|id| *id == sample);
        }
        let is_at_limit = self.bytes > self.max_stalled_bytes() || !self.permits.exceed(self.queued);
        if self.is_sampling() && is_at_limit && chunk.is_none() {
            let id = self.hold(Held::new(entry, form));
            self.failures.sample = Some(id);
            return self.fresh.push_back(id);
        }
        // Permits bound the number of messages, but they may be far larger than the earlier ones.
        let is_too_much =
            self.bytes > self.max_stalled_bytes() && (self.is_stalled() || self.has_slow_letters);
        // A reconnect would bring nothing back, and would lose what is published meanwhile.
        if !self.rules.is_persistent && (is_too_much || self.is_clogged()) {
            return;
        }
        self.has_discarded |= is_too_much || self.has_scanned_too_far();
        let is_same = |id| {
            let held: &Held = &self.held[id];
            held.entry.position() == position && held.entry.bytes == entry.bytes
        };
        // An entry can come twice if it was on its way when the client asked for a redelivery.
        if self.has_discarded || (!self.is_ordered() && chunk.is_none() && self.waiting.iter().any(is_same)) {
            return;
        }
        let id = self.hold(Held::new(entry, form));
        match chunk {
            None => self.fresh.push_back(id),
            Some(chunk) if self.open_messages.knows(chunk) && self.held[&id].entry.is_damaged() => {
                self.receive_damaged_chunk(id, chunk, now);
            }
            Some(chunk) => self.receive_chunk(id, chunk, now),
        }
    }

    fn receive_chunk(&mut self, id: u64, chunk: Chunk, now: Instant) {
        let position = self.held[&id].entry.position();
        match (self.open_messages.receive(id, chunk, now), chunk.is_first) {
            // The producer has started the message again.
            (Some(Follow::First(old)), true) if self.held[&old].entry.position() < position => {
                self.reject(old);
                self.fresh.push_back(id);
            }
            // The broker has rewound. The old chunks can neither be completed, nor dropped without letting
            // later entries overtake them.
            (Some(Follow::First(_)), true) => self.discard_all(),
            (Some(Follow::Quarantine), false) => {
                self.held.get_mut(id).expect("it has just been added").follows_quarantined = true;
                self.fresh.push_back(id);
            }
            (None, _) | (_, true) => self.fresh.push_back(id),
            (Some(Follow::Accept(clearance)), false) => self.accept(id, clearance, None),
            (Some(Follow::Reject), false) => self.reject(id),
            (Some(Follow::First(first)), false) => {
                self.set_stage(id, Stage::FirstChunk);
                let held = self.held.get_mut(first).expect("an undecided first chunk is held");
                held.chunks.push(id);
                if chunk.is_last {
                    self.end_wait_for_chunks(first, now);
                }
            }
        }
    }

    /// A damaged chunk neither shares the verdict on its message nor restarts it. It fails on its own.
    fn receive_damaged_chunk(&mut self, id: u64, chunk: Chunk, now: Instant) {
        let known = self.open_messages.receive(id, Chunk { is_first: false, ..chunk }, now);
        if let Some(Follow::First(first)) = known
            && chunk.is_last
        {
            self.end_wait_for_chunks(first, now);
        }
        self.fresh.push_back(id);
    }

    fn end_wait_for_chunks(&mut self, first: u64, now: Instant) {
        let held = &self.held[&first];
        if held.stage.due().is_some() && held.waiting.is_empty() {
            self.set_stage(first, Stage::Recheck(now));
        }
    }

    /// Delivers the messages of a masked batch once more, in another form.
    pub(crate) fn repeat(&mut self, delivery: Delivery, form: Form) {
        let accepted = delivery.accepted.iter(delivery.entry.messages).collect();
        let id = self.hold(Held { accepted, ..Held::new(delivery.entry, form) });
        self.fresh.push_back(id);
    }

    /// Tells the queue how much memory the connection and the instance have left.
    pub(crate) fn set_shortage(&mut self, shortage: Shortage) {
        if std::mem::replace(&mut self.shortage, shortage) != shortage {
            self.give_up();
        }
    }

    /// Returns the next tasks, unless an evaluation is in progress or the filters are paused.
    pub(crate) fn work(&mut self, now: Instant) -> Option<Work> {
        if self.is_evaluating() || (self.pause.is_some() && now < self.resume_at) {
            return None;
        }
        while self.fresh.pop_front_if(|id| !self.held.contains(*id)).is_some() {}
        // Retries and new entries take turns.
        let mut ids = if self.was_retry && !self.fresh.is_empty() { Vec::new() } else { self.take_due(now) };
        self.was_retry = !ids.is_empty();
        if ids.is_empty() {
            ids.extend(self.fresh.drain(..self.fresh.len().min(MAX_TASKS)));
            ids.retain(|id| self.held.contains(*id));
        }
        // Entries behind the stop stay undecided, so that a corrected filter evaluates them.
        if let Some(stop) = self.stop() {
            let behind: Vec<_> = ids.extract_if(.., |id| *id > stop).collect();
            behind.into_iter().rev().for_each(|id| self.fresh.push_front(id));
        }
        if ids.is_empty() {
            self.pause = None;
            return None;
        }
        let is_retry = ids.iter().all(|id| self.waiting.contains(id));
        let tasks = self.tasks(&ids);
        let newest =
            self.fresh.back().or(ids.last()).filter(|id| self.pause.is_some() && self.held.contains(**id));
        let work = Work {
            purpose: if is_retry { EvaluationPurpose::Retry } else { EvaluationPurpose::Delivery },
            tasks,
            probe: self.witness_after(ids[0]).map(Witness::task).or_else(|| newest.map(|id| self.task(*id))),
        };
        self.evaluating = ids;
        Some(work)
    }

    /// Applies the result of the last [`work`](Self::work).
    pub(crate) fn evaluated(&mut self, mut evaluated: Evaluated, now: Instant) {
        self.runs.end(evaluated.was_run);
        let ended =
            std::mem::replace(&mut self.pause, evaluated.pause.take()).filter(|_| self.pause.is_none());
        // The reconnect that follows would repeat what is delivered first, and could split a chunked message, which some
        // clients then never complete. A failing filter's entries stay, or they would cause the same pause again.
        if self.has_discarded && ended.is_some_and(|pause| !pause.is_failing) {
            self.discard_all();
            evaluated.results.clear();
        }
        if let Some(pause) = &self.pause {
            self.resume_at = now + pause.delay;
        }
        self.traits = evaluated.traits.unwrap_or(self.traits);
        let mut unfinished = std::mem::take(&mut self.evaluating);
        let mut finished = Vec::with_capacity(evaluated.results.len());
        self.output.rejected.reserve(evaluated.results.len());
        if self.traits.pauses {
            evaluated.results.sort_by_key(|result| result.tag.id);
        }
        for result in &mut evaluated.results {
            if self.traits.pauses && self.stop().is_some_and(|stop| stop < result.tag.id) {
                break;
            }
            finished.push(result.tag.id);
            self.apply(result, now);
        }
        finished.sort_unstable();
        unfinished.sort_unstable();
        unfinished.dedup();
        if finished == unfinished {
            unfinished.clear();
        }
        for id in unfinished.into_iter().rev().filter(|id| finished.binary_search(id).is_err()) {
            match self.waiting.contains(&id) {
                true => self.set_stage(id, Stage::Recheck(now)),
                false => self.fresh.push_front(id),
            }
        }
        self.give_up();
    }

    /// Ends the pause, because its cause may be gone.
    pub(crate) fn resume(&mut self, now: Instant) {
        self.resume_at = now;
    }

    /// Ends the pause and all backoffs, because the filters have changed.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        self.resume_at = now;
        self.failures.latest_verdict = None;
        self.failures.witness = None;
        for id in self.timers.iter().map(|(_, id)| *id).collect::<Vec<_>>() {
            self.set_stage(id, Stage::Recheck(now));
        }
    }

    /// Passes on the entries that may be delivered now. `send` returns the permits that one has used, or `None`
    /// if it has to wait.
    pub(crate) fn deliver(&mut self, mut send: impl FnMut(&Delivery) -> Option<u32>) {
        let barrier = if self.is_ordered() { self.held.iter().next().map(|(id, _)| id) } else { self.stop() };
        while (self.permits.may_deliver() || self.sheds_surplus())
            && !self.suspension.awaits_all()
            && let Some(first) = self.ready.first_entry()
            && barrier.is_none_or(|barrier| *first.key() < barrier)
            && let Some(permits) = send(first.get())
        {
            let delivery = first.remove();
            self.permits.delivered(permits);
            self.queued -= delivery.permits();
            self.bytes -= delivery.memory();
        }
    }

    /// Returns whether some entries are decided, and not yet delivered.
    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns the acknowledgements that the next [`output`](Self::output) will have.
    pub(crate) fn rejections(&mut self) -> &mut Vec<MessageIdData> {
        &mut self.output.rejected
    }

    /// Returns what to send to the broker now.
    pub(crate) fn output(&mut self, now: Instant) -> Output {
        self.output.permits = self.permits.request(self.demand());
        self.open_messages.tick(now, self.permits.may_receive() && !self.has_discarded);
        self.output.rewinds = self.rewinds.deadline.take_if(|deadline| *deadline <= now).is_some();
        if self.permits.has_scanned_ahead && self.lacks_entries() {
            let end = self.grace.unwrap_or(Some(now + RECONNECT_GRACE));
            self.grace = Some(end.filter(|end| now < *end));
        }
        std::mem::take(&mut self.output)
    }

    /// Returns when the queue next has something to do, if that depends on a timer.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let work = self.pause.as_ref().map(|_| self.resume_at).or(self.timers.first().map(|(due, _)| *due));
        work.filter(|_| !self.is_evaluating())
            .into_iter()
            .chain(self.rewinds.deadline)
            .chain(self.grace.flatten().filter(|_| self.lacks_entries()))
            .min()
    }

    /// Returns whether a job is running that will soon free memory.
    fn is_busy(&self) -> bool {
        self.is_evaluating() || self.failures.is_publishing()
    }

    /// Returns whether some entries wait for a retry.
    pub(crate) fn is_waiting(&self) -> bool {
        self.pause.is_some() || !self.waiting.is_empty()
    }

    /// Returns whether delivery can go on once further chunks have arrived.
    pub(crate) fn needs_chunks(&self) -> bool {
        self.is_assembling() && !self.is_stalled()
    }

    /// Returns the memory that the entries use, with the copy that is being evaluated.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.runs.bytes
    }

    /// Returns whether entries were discarded, and the consumer needs them now. The broker sends them again when
    /// it reconnects.
    pub(crate) fn must_reconnect(&self) -> bool {
        self.lacks_entries() && (!self.permits.has_scanned_ahead || self.grace == Some(None))
    }

    fn lacks_entries(&self) -> bool {
        self.has_discarded
            && !self.is_stalled()
            && !self.is_busy()
            && (self.bytes == self.waiting_bytes() || self.is_assembling())
    }

    /// Returns whether an evaluation is in progress.
    pub(crate) fn is_evaluating(&self) -> bool {
        !self.evaluating.is_empty()
    }

    fn max_stalled_bytes(&self) -> usize {
        if self.shortage == Shortage::None { self.rules.max_bytes } else { RESERVED_BYTES }
    }

    /// Returns whether decided entries exceed the memory, and no running job will free it.
    fn is_clogged(&self) -> bool {
        let max_bytes = if self.shortage == Shortage::Total { RESERVED_BYTES } else { self.rules.max_bytes };
        self.bytes > max_bytes && self.fresh.is_empty() && !self.is_busy() && !self.is_assembling()
    }

    fn is_assembling(&self) -> bool {
        self.bytes < MAX_UNCOMPRESSED_SIZE && self.open_messages.expecting().next().is_some()
    }

    #[inline]
    fn hold(&mut self, held: Held) -> u64 {
        self.queued += i64::from(held.queued);
        self.bytes += held.entry.memory();
        self.held.push(held)
    }

    /// Removes and returns the entries that are due for an evaluation. Hands back those for other consumers.
    fn take_due(&mut self, now: Instant) -> Vec<u64> {
        let mut ids = Vec::new();
        while let Some(&(_, id)) = self.timers.first().filter(|(due, _)| *due <= now && ids.len() < MAX_TASKS)
        {
            self.set_stage(id, Stage::Evaluation);
            if self.held[&id].treatment == Treatment::Return {
                self.open_messages.decide(id, None);
                let returned = self.remove(id).into_iter().map(|(_, entry)| entry.position());
                self.output.returned.extend(returned);
            } else {
                ids.push(id);
            }
        }
        ids.sort_unstable();
        ids
    }

    fn apply(&mut self, result: &mut TaskResult<RemoteTag>, now: Instant) {
        let id = result.tag.id;
        let Some(held) = self.held.get_mut(id) else { return };
        if let [(_, WaitReason::NotEvaluated(delay))] = result.waits[..] {
            return self.set_stage(id, Stage::Recheck(now + delay));
        }
        if let TaskAction::Evaluate(evaluated) = &result.action {
            // A reject may come from a filter before the one that fails.
            let has_reject = result.waits.len() < evaluated.count(result.messages) as usize;
            if result.outbound.is_some() || (has_reject && self.traits.gives_verdicts) {
                self.failures.latest_verdict =
                    self.failures.latest_verdict.max(Some(*held.chunks.last().unwrap_or(&id)));
            }
        }
        if !result.waits.is_empty() && result.messages == held.entry.messages {
            // The others were evaluated only for the numbering.
            let unacked = held.entry.unacked();
            result.waits.retain(|(index, _)| unacked.contains(*index));
        }
        let waits = &result.waits;
        let stops = self.traits.pauses && !self.failures.is_prediction;
        if held.treatment == Treatment::Stop {
            let delay = held.wait(waits, &self.rules.retry, now);
            if stops && held.waiting.values().any(Waiting::has_failed) {
                return self.set_stage(id, Stage::Backoff(now + delay));
            }
            // The whole entry starts again.
            held.treatment = Treatment::Retry;
            held.waiting.clear();
            self.waiting.remove(&id);
            return self.fresh.push_front(id);
        }
        // Under required bindings or a view, the accepted messages have been evaluated again to assemble them.
        let was_assembled = matches!(result.action, TaskAction::Deliver(_));
        if was_assembled {
            held.accepted.clear();
        }
        if waits.is_empty() && held.accepted.is_empty() {
            return self.finish(id, result.outbound.take());
        }
        held.accepted
            .extend(result.outbound.iter().flat_map(|outbound| outbound.accepted.iter(result.messages)));
        held.accepted.sort_unstable();
        if let Some(history) = self.failures.histories.get_mut(&held.entry.position()) {
            held.waiting.append(&mut history.waiting);
        }
        let mut delay = held.wait(waits, &self.rules.retry, now);
        // A message that fails only together with the others would otherwise pass each retry, forever.
        for waiting in held.waiting.values_mut() {
            waiting.is_exhausted |= was_assembled && waiting.cause.is_final();
        }
        if waits.is_empty() {
            return self.finish(id, None);
        }
        if stops && held.waiting.values().any(Waiting::has_failed) {
            held.treatment = Treatment::Stop;
            held.accepted = Vec::new();
        } else if self.rules.dispatch == Dispatch::Shared
            && self.traits.is_per_attempt
            && held.is_rescheduled()
            && held.accepted.is_empty()
        {
            held.treatment = Treatment::Return;
            if held.entry.command.redelivery_count() < MAX_IMMEDIATE_RETURNS {
                delay = Duration::ZERO;
            }
        }
        self.waiting.insert(id);
        // Other entries take its place. Even where they cannot overtake, they show whether the filters work.
        for id in std::iter::once(id).chain(held.chunks.clone()) {
            let held = self.held.get_mut(id).expect("the chunks of a held entry are held");
            self.queued -= i64::from(std::mem::take(&mut held.queued));
        }
        self.set_stage(id, Stage::Backoff(now + delay));
    }

    /// Completes an entry that has no waiting messages. If earlier evaluations accepted some of its messages,
    /// one more task has to assemble the batch.
    fn finish(&mut self, id: u64, outbound: Option<Box<OutboundEntry>>) {
        self.waiting.remove(&id);
        let held = &self.held[&id];
        match outbound.filter(|outbound| !held.entry.unacked_among(&outbound.accepted).is_empty()) {
            _ if !held.accepted.is_empty() => self.fresh.push_front(id),
            Some(outbound) => self.accept(id, Clearance::after_first_chunk(&outbound), Some(outbound)),
            None => self.reject(id),
        }
    }

    fn accept(&mut self, first: u64, clearance: Clearance, mut outbound: Option<Box<OutboundEntry>>) {
        self.open_messages.decide(first, Some(Follow::Accept(clearance)));
        let form = self.held[&first].form;
        for (id, entry) in self.remove(first) {
            // Further chunks share the verdict on the first.
            let chunk =
                || EntryTask::new((), entry.bytes.clone(), entry.messages, TaskAction::Deliver(Indexes::All));
            let outbound =
                outbound.take().or_else(|| chunk().accept(clearance).outbound).expect("it has been accepted");
            let delivery = Delivery::new(entry, &outbound, self.rules.consumer_id, form);
            self.queued += delivery.permits();
            self.bytes += delivery.memory();
            self.permits.decided(delivery.entry.charged(), delivery.permits());
            self.ready.insert(id, Box::new(delivery));
        }
    }

    fn reject(&mut self, first: u64) {
        self.open_messages.decide(first, Some(Follow::Reject));
        for id in self.take_with_chunks(first) {
            if let Some(held) = self.release(id) {
                self.permits.decided(held.entry.charged(), 0);
                self.output.rejected.push(held.entry.rejection());
            }
        }
    }

    /// Removes a held entry and its further chunks.
    fn remove(&mut self, first: u64) -> Vec<(u64, Received)> {
        let mut removed = Vec::with_capacity(1);
        for id in self.take_with_chunks(first) {
            if let Some(held) = self.release(id) {
                removed.push((id, held.entry));
            }
        }
        removed
    }

    /// Ends an entry's wait, and returns its id and those of its further chunks, all of which must be released.
    fn take_with_chunks(&mut self, first: u64) -> impl Iterator<Item = u64> + use<> {
        self.waiting.remove(&first);
        let chunks = self.held.get_mut(first).map(|held| std::mem::take(&mut held.chunks));
        std::iter::once(first).chain(chunks.unwrap_or_default())
    }

    fn release(&mut self, id: u64) -> Option<Box<Held>> {
        let held = self.held.remove(id)?;
        if let Some(due) = held.stage.due() {
            self.timers.remove(&(due, id));
        }
        self.queued -= i64::from(held.queued);
        self.bytes -= held.entry.memory();
        Some(held)
    }

    /// Moves an entry to another stage, if it is still held.
    fn set_stage(&mut self, id: u64, stage: Stage) {
        let Some(held) = self.held.get_mut(id) else { return };
        if let Some(due) = std::mem::replace(&mut held.stage, stage).due() {
            self.timers.remove(&(due, id));
        }
        self.timers.extend(stage.due().map(|due| (due, id)));
    }
}
