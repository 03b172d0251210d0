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
    Courtesy, Failure, Judgement, Messages, OnFailure, Outcome, PauseReason, Paused, Pinned, TopicName,
    Worker,
};
use weir_store::{StoredEntry, detach};

use super::aside::Cause;
use super::joining::Rest;
use super::naming;
use super::parcel::Parcel;
use super::window::{Indexes, Judged, Offered, Task, Wait, Want};
use crate::budget::cost;
use crate::decisions::{OutcomeKind, Page};
use crate::decoder::DecodeError;
use crate::opened::{Opened, are_of_one_run};
use crate::stats::FilterStats;
use crate::topic::Core;
use crate::viewing::{Offer, Seen, Whose};

/// Whole entries are grouped into one filter call until they hold this many messages. A thousand amortize the
/// cost of the call, while little is decoded at once.
const JUDGE_MESSAGES: usize = 1024;

/// A group also ends at this decompressed size, because a few kilobytes can expand a thousandfold.
const JUDGE_BYTES: usize = 8 * 1024 * 1024;

/// Time after which a job evaluates no further entries, because other subscriptions are waiting for the
/// worker.
const TURN: Duration = Duration::from_millis(200);

/// The result of evaluating a batch. It is partial if the chain paused or the time slice ended.
pub(crate) struct Batch {
    pub judged: Vec<Judged>,
    pub tally: FilterStats,
    /// Set if the chain cannot be called. Entries missing from `evaluated` were not evaluated.
    pub paused: Option<Paused>,
    /// Batches for the candidates that run in shadow mode.
    pub offers: Vec<Offer>,
    /// Records for the decision log.
    pub pages: Vec<Page>,
    /// Time spent on a filter worker.
    pub took: Duration,
    /// A partly evaluated entry, to be continued with [`BatchResult::resume`].
    begun: Option<Begun>,
}

struct Begun {
    task: Task,
    part: Selection,
    said: Said,
}

/// The outcomes for the messages evaluated so far.
#[derive(Default)]
struct Said {
    outcomes: Vec<Outcome>,
    /// See [`Worker::decided_by`].
    by: Vec<u8>,
}

/// The purpose of an evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum For {
    /// A first evaluation for delivery.
    Delivery,
    /// A retry for messages that were withheld or rescheduled.
    DeliveryAgain,
    /// A dry run, without time slicing or side effects.
    People,
}

impl For {
    fn judge(self, worker: &mut Worker, chain: &Pinned, messages: &Messages<'_>, first: u32) -> Judgement {
        match self {
            Self::Delivery => worker.judge_turn(chain, messages, first),
            Self::DeliveryAgain => worker.judge_turn_again(chain, messages, first),
            Self::People => worker.judge_aside(chain, messages),
        }
    }
}

/// Carries out each task. Without a chain, every message is accepted.
pub(crate) fn judge(
    worker: &mut Worker,
    whom: For,
    chain: Option<&Pinned>,
    whose: &Whose,
    mut tasks: Vec<Task>,
) -> Batch {
    let mut batch = Batch::of(Vec::with_capacity(tasks.len()));
    let (began, courtesy) = (Instant::now(), Courtesy::default());
    // Sized for the worst case of one message per entry. Without a chain the group stays empty.
    let capacity = chain.map_or(0, |_| tasks.len().min(JUDGE_MESSAGES));
    let mut chunk: Vec<(Task, Selection)> = Vec::with_capacity(capacity);
    if let Some(chain) = chain {
        find_runs(&whose.topic, chain, &mut tasks, &courtesy);
    }
    let (mut rows, mut bytes) = (0, 0);
    for mut task in tasks {
        let opened = task.opened.take();
        let is_within_run = opened.as_ref().is_some_and(Opened::is_viewed_later);
        match (&task.want, chain) {
            (Want::Judge(indexes), Some(chain)) => {
                match Selection::open(&whose.topic, chain, &task, opened, indexes) {
                    Ok(part) => {
                        rows += part.opened.len();
                        bytes += part.opened.unpacked_bytes();
                        courtesy.did(cost(part.opened.unpacked_bytes()));
                        chunk.push((task, part));
                    }
                    // The order of results does not matter, because each identifies its part.
                    Err(error) => batch.failed(task, chain, &error),
                }
            }
            (Want::Judge(indexes) | Want::Deliver(indexes), _) => {
                let parcel = unevaluated(&whose.topic, &task, indexes);
                batch.judged.push(Judged::new(task, Some(parcel), Vec::new()));
            }
        }
        if (rows >= JUDGE_MESSAGES || bytes >= JUDGE_BYTES)
            && !is_within_run
            && let Some(chain) = chain
        {
            let chunk = std::mem::replace(&mut chunk, Vec::with_capacity(capacity));
            let is_through = batch.judge_chunk(worker, whom, chain, whose, chunk, Said::default());
            if !is_through || (whom != For::People && began.elapsed() >= TURN) {
                return batch;
            }
            (rows, bytes) = (0, 0);
        }
    }
    if let Some(chain) = chain
        && !chunk.is_empty()
    {
        batch.judge_chunk(worker, whom, chain, whose, chunk, Said::default());
    }
    batch
}

/// Attaches shared views to runs of unbatched entries, so that they need not be decoded.
fn find_runs(topic: &Core, chain: &Pinned, tasks: &mut [Task], courtesy: &Courtesy) {
    let is_as_stored =
        |task: &Task| matches!((&task.want, &task.rest), (Want::Judge(Indexes::All), Rest::None));
    let belong_together =
        |a: &Task, b: &Task| is_as_stored(a) && is_as_stored(b) && are_of_one_run(&a.entry, &b.entry);
    for tasks in tasks.chunk_by_mut(belong_together).filter(|tasks| is_as_stored(&tasks[0])) {
        if let Some(run) = topic.run(&tasks.iter().map(|task| &task.entry), chain.reads()) {
            tasks.iter_mut().zip(run.entries()).for_each(|(task, opened)| task.opened = Some(opened));
            courtesy.did(tasks.len() * cost(0));
        }
    }
}

/// Evaluates a probe message; see [`Worker::hear_witness`]. An entry that cannot be decoded is ignored.
pub(crate) fn hear_witness(
    worker: &mut Worker,
    chain: &Pinned,
    whose: &Whose,
    entry: &StoredEntry,
    offered: &Offered,
) {
    let Ok(opened) = whose.topic.open(entry) else { return };
    if opened.check_reads(chain.reads()).is_err() {
        return;
    }
    let mut messages = chain.view();
    opened.view(&whose.topic.name, &mut messages);
    whose.offer(0..opened.len(), offered, &mut messages);
    worker.hear_witness(chain, &messages);
}

/// Accepts entries without decoding them, which needs no filter worker.
pub(crate) fn pass(tasks: Vec<Task>) -> Vec<Judged> {
    let whole = |task: Task| {
        let (Want::Judge(indexes) | Want::Deliver(indexes)) = &task.want;
        let parcel = Parcel::stored(task.entry.bytes.clone(), task.entry.messages, indexes.clone());
        Judged::new(task, Some(parcel), Vec::new())
    };
    tasks.into_iter().map(whole).collect()
}

/// Rejects a task's messages without evaluation, following another chunk of the same message.
pub(crate) fn reject(task: Task) -> Judged {
    Judged::new(task, None, Vec::new())
}

/// Quarantines a task's messages without evaluation, following another chunk of the same message.
pub(crate) fn set_aside(task: Task, cause: &Cause) -> Judged {
    let waits = (0..task.entry.messages).map(|index| (index, Wait::Aside(cause.clone()))).collect();
    Judged::new(task, None, waits)
}

/// Returns whether the entry can be sent as stored, so that [`accept_all`] suffices.
pub(crate) fn is_whole(task: &Task) -> bool {
    let (Want::Judge(indexes) | Want::Deliver(indexes)) = &task.want;
    !Parcel::needs_opening(&task.entry, indexes, task.forms)
}

impl Judged {
    fn new(task: Task, parcel: Option<Parcel>, waits: Vec<(u32, Wait)>) -> Self {
        let messages = task.entry.messages;
        let only_for = task.offered.to.map(|(id, _)| id);
        let Task { part, previous, want, .. } = task;
        Self { part, previous, messages, want, parcel, waits, is_early: false, only_for }
    }

    /// Returns whether no message is left to deliver or to evaluate again.
    pub(crate) fn is_rejected(&self) -> bool {
        self.parcel.is_none() && self.waits.is_empty()
    }
}

/// Postpones all messages of a task until the delivery time set by the producer.
pub(crate) fn put_off(task: Task, delay: Duration) -> Judged {
    Judged { is_early: true, ..wait(task, &Wait::Early(delay)) }
}

/// Makes all messages of a task wait for the given reason.
pub(crate) fn wait(task: Task, wait: &Wait) -> Judged {
    let wait = |index| (index, wait.clone());
    let waits = match &task.want {
        Want::Judge(Indexes::These(these)) => these.iter().copied().map(wait).collect(),
        Want::Judge(Indexes::All) | Want::Deliver(_) => (0..task.entry.messages).map(wait).collect(),
    };
    Judged::new(task, None, waits)
}

/// A decoded entry, reduced to the messages that are to be evaluated.
struct Selection {
    opened: Opened,
    /// The rewritten entry, if only some messages are selected.
    cut: Option<Bytes>,
    shape: Indexes,
    /// The complete entry, if `decoded` is a reduced form of it.
    whole: Option<Opened>,
}

impl Selection {
    /// Returns the bytes that were decoded, detached from the store's buffers. `entry` is the stored entry.
    fn bytes(&self, entry: &StoredEntry) -> Bytes {
        self.cut.clone().unwrap_or_else(|| kept(&entry.bytes))
    }

    fn seen(&self, task: &Task) -> Seen {
        let (position, offered, rest) = (task.entry.position, task.offered.clone(), task.rest.kept());
        let (bytes, shape) = (self.bytes(&task.entry), self.shape.clone());
        let (messages, is_batch) = (count(self.opened.len()), self.opened.is_batch());
        Seen { position, offered, rest, bytes, shape, messages, is_batch }
    }

    fn open(
        topic: &Core,
        chain: &Pinned,
        task: &Task,
        opened: Option<Opened>,
        wanted: &Indexes,
    ) -> Result<Self, DecodeError> {
        let decoder = &*topic.engine.decoder;
        let opened = match (&task.rest, opened) {
            (Rest::None, Some(opened)) => opened,
            (Rest::None, None) => topic.open(&task.entry)?,
            (rest, _) => Opened::Own(rest.open(decoder, &task.entry.bytes)?),
        };
        opened.check_reads(chain.reads())?;
        let keep = matches!(wanted, Indexes::These(_)).then(|| wanted.flags(opened.len()));
        let Some(keep) = keep.filter(|keep| opened.is_batch() && keep.contains(&false)) else {
            return Ok(Self { opened, cut: None, shape: Indexes::All, whole: None });
        };
        if !keep.contains(&true) {
            return Err(DecodeError(format!(
                "the batch has {} messages and contains none of the indexes {wanted:?}",
                opened.len()
            )));
        }
        let bytes = opened.keep(&keep)?;
        let shape = wanted.iter(task.entry.messages).filter(|index| (*index as usize) < keep.len()).collect();
        let (whole, opened) = (Some(opened), Opened::Own(decoder.open(&bytes)?));
        Ok(Self { opened, cut: Some(bytes), shape: Indexes::These(shape), whole })
    }
}

/// Returns bytes that no longer borrow from the store's buffers, so that they can be retained.
pub(crate) fn kept(lent: &Bytes) -> Bytes {
    let mut bytes = lent.clone();
    detach(&mut bytes);
    bytes
}

/// Prepares messages that need no evaluation. An entry that cannot be reduced is sent whole: that duplicates
/// some messages, whereas skipping it would lose some.
fn unevaluated(topic: &Core, task: &Task, accepted: &Indexes) -> Parcel {
    let entry = &task.entry;
    if is_whole(task) {
        return Parcel::stored(kept(&entry.bytes), entry.messages, accepted.clone());
    }
    let reduced =
        topic.open(entry).and_then(|opened| Parcel::of(entry, &opened, accepted.clone(), task.forms));
    reduced.unwrap_or_else(|_unreadable| Parcel::whole(kept(&entry.bytes), entry.messages, accepted.clone()))
}

/// Maximum length of the failure message in statistics, in bytes.
const MAX_FAILURE_BYTES: usize = 1024;

fn bounded(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_FAILURE_BYTES));
    text
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

impl Batch {
    /// Creates a result from entries that needed no evaluation.
    pub(crate) fn of(judged: Vec<Judged>) -> Self {
        Self {
            judged,
            tally: FilterStats::default(),
            paused: None,
            offers: Vec::new(),
            pages: Vec::new(),
            took: Duration::ZERO,
            begun: None,
        }
    }

    /// Runs a job and adds its duration to the result.
    pub(crate) fn timed(hop: impl FnOnce() -> Self) -> Self {
        let (began, mut batch) = (Instant::now(), hop());
        batch.took += began.elapsed();
        batch
    }

    /// Returns whether an entry is only partly evaluated.
    pub(crate) fn is_begun(&self) -> bool {
        self.begun.is_some()
    }

    /// Continues evaluating the partly evaluated entry for one more time slice.
    pub(crate) fn go_on(mut self, worker: &mut Worker, whom: For, chain: &Pinned, whose: &Whose) -> Self {
        if let Some(Begun { task, part, said }) = self.begun.take() {
            self.judge_chunk(worker, whom, chain, whose, vec![(task, part)], said);
        }
        self
    }

    /// Evaluates a group of entries. `verdicts` holds the outcomes already known for the first entry. Returns
    /// false if the chain paused or did not reach the last message.
    fn judge_chunk(
        &mut self,
        worker: &mut Worker,
        whom: For,
        chain: &Pinned,
        whose: &Whose,
        mut chunk: Vec<(Task, Selection)>,
        mut said: Said,
    ) -> bool {
        let first = said.outcomes.len();
        let judgement = {
            let mut messages = worker.view(chain);
            chunk.iter().for_each(|(_, part)| part.opened.view(&whose.topic.name, &mut messages));
            let mut rows = 0..0;
            for (task, part) in &chunk {
                rows = rows.end..rows.end + part.opened.len();
                whose.offer(rows.clone(), &task.offered, &mut messages);
            }
            let judgement = whom.judge(worker, chain, &messages, count(first));
            worker.give_back(messages);
            judgement
        };
        match judgement {
            Judgement::Judged(outcomes) => {
                said.outcomes.extend(outcomes);
                said.by.resize(first, 0);
                said.by.extend(worker.decided_by());
            }
            Judgement::Paused(paused) => {
                if let PauseReason::BreaksOnEverything { class, .. } = &paused.reason
                    && first > 0
                {
                    // Withhold the rest of the entry. The messages that opened the circuit breaker would
                    // otherwise come first on every retry, and later ones would never be evaluated.
                    let failure = Arc::new(Failure::NotReached { class: class.clone() });
                    said.outcomes.resize(chunk[0].1.opened.len(), Outcome::Withhold(failure));
                    chunk.truncate(1);
                    self.take_up(chain, &whose.topic.name, chunk, said);
                }
                self.paused = Some(paused);
                return false;
            }
        }
        let asked = worker.asked();
        if !asked.is_empty() {
            let entries = chunk.iter().map(|(task, part)| part.seen(task)).collect();
            self.offers.push(Offer { asked, entries });
        }
        self.take_up(chain, &whose.topic.name, chunk, said)
    }

    /// Applies `verdicts` to the entries in order. Returns false if they do not cover all messages.
    fn take_up(
        &mut self,
        chain: &Pinned,
        topic: &TopicName,
        chunk: Vec<(Task, Selection)>,
        mut said: Said,
    ) -> bool {
        let mut page = Page::new(chain.versions());
        said.by.resize(said.outcomes.len(), 0);
        let (mut outcomes, mut by) = (&said.outcomes[..], &said.by[..]);
        let (mut is_through, courtesy) = (true, Courtesy::default());
        for (task, part) in chunk {
            let length = part.opened.len();
            if outcomes.len() < length {
                is_through = false;
                if !outcomes.is_empty() {
                    let said = Said { outcomes: outcomes.to_vec(), by: by.to_vec() };
                    self.begun = Some(Begun { task, part, said });
                }
                break;
            }
            let (of_entry, by_entry);
            (of_entry, outcomes) = outcomes.split_at(length);
            (by_entry, by) = by.split_at(length);
            page.entry(task.entry.position, &part.shape, count(length));
            of_entry.iter().zip(by_entry).for_each(|(outcome, by)| page.outcome(outcome, *by));
            naming::name(topic, chain.subscription(), &task, &part.shape, of_entry);
            self.judged_entry(task, &part, of_entry, by_entry, chain);
            courtesy.did(cost(part.opened.unpacked_bytes()));
        }
        if !page.is_empty() {
            self.pages.push(page);
        }
        is_through
    }

    fn judged_entry(
        &mut self,
        mut task: Task,
        part: &Selection,
        outcomes: &[Outcome],
        by: &[u8],
        chain: &Pinned,
    ) {
        let length = part.opened.len();
        if part.shape == Indexes::All {
            // Use the actual message count, not the one that the producer declared.
            task.entry.messages = count(length);
        }
        let (mut kept, mut waits) = (0, Vec::new());
        let is_waiting = |outcome: &Outcome| matches!(outcome, Outcome::Reschedule(_) | Outcome::Withhold(_));
        let is_accepted = |outcome: &Outcome| matches!(outcome, Outcome::Accept | Outcome::Deliver(_));
        let first_waiting = if task.keeps_order { outcomes.iter().position(is_waiting) } else { None };
        let is_behind = |nth| first_waiting.is_some_and(|first| nth > first);
        for (nth, (outcome, by)) in outcomes.iter().zip(by).enumerate() {
            if is_behind(nth) && is_accepted(outcome) {
                // The message is counted at its final evaluation.
                waits.extend(part.shape.original(count(nth)).map(|index| (index, Wait::Behind)));
                continue;
            }
            self.tally.count(outcome);
            let wait = match outcome {
                Outcome::Accept | Outcome::Deliver(_) => {
                    kept += 1;
                    continue;
                }
                Outcome::Reject | Outcome::Discard(_) => continue,
                Outcome::Reschedule(delay) => {
                    Wait::Reschedule(*delay, chain.versions()[usize::from(*by)].clone())
                }
                Outcome::Withhold(failure) => Wait::Withhold(Cause::of(failure)),
            };
            waits.extend(part.shape.original(count(nth)).map(|index| (index, wait)));
        }
        let accepted = match kept {
            0 => None,
            all if all == length => Some(part.shape.clone()),
            _ => {
                let kept =
                    (0..).zip(outcomes).filter(|(nth, outcome)| is_accepted(outcome) && !is_behind(*nth));
                Some(Indexes::These(kept.filter_map(|(nth, _)| part.shape.original(count(nth))).collect()))
            }
        };
        let whole = part.whole.as_ref().unwrap_or(&part.opened);
        let parcel = match accepted.map(|these| Parcel::of(&task.entry, whole, these, task.forms)).transpose()
        {
            Ok(parcel) => parcel,
            Err(error) => return self.failed(task, chain, &error),
        };
        self.judged.push(Judged::new(task, parcel, waits));
    }

    /// Handles an entry that cannot be decoded or rewritten. It is delivered or withheld according to the
    /// failure policy, but never discarded.
    fn failed(&mut self, task: Task, chain: &Pinned, error: &DecodeError) {
        let (Want::Judge(wanted) | Want::Deliver(wanted)) = task.want.clone();
        let indexes: Vec<u32> = match &wanted {
            Indexes::All => (0..task.entry.messages).collect(),
            Indexes::These(these) => these.to_vec(),
        };
        let n = indexes.len() as u64;
        self.tally.processed += n;
        let reason = bounded(error.to_string());
        self.tally.last_failure = Some(reason.clone());
        let reason: Arc<str> = reason.into();
        let became = match chain.on_failure() {
            OnFailure::Deliver => OutcomeKind::Delivered,
            OnFailure::Withhold | OnFailure::Discard => OutcomeKind::Withheld,
        };
        let (position, messages) = (task.entry.position, count(indexes.len()));
        let page =
            Page::unreadable(chain.versions(), position, &wanted, messages, became, Arc::clone(&reason));
        self.pages.push(page);
        let judged = match chain.on_failure() {
            OnFailure::Deliver => {
                self.tally.broke_delivered += n;
                let parcel = Parcel::whole(kept(&task.entry.bytes), task.entry.messages, wanted);
                Judged::new(task, Some(parcel), Vec::new())
            }
            // `discard` is for messages on which the filter fails when they are evaluated alone. This entry
            // was not evaluated at all. If its producer encrypts, for example, discarding would lose the
            // whole backlog unseen.
            OnFailure::Withhold | OnFailure::Discard => {
                self.tally.withheld_attempts += n;
                let cause = Cause::Unreadable(reason);
                let waits = indexes.into_iter().map(|index| (index, Wait::Withhold(cause.clone()))).collect();
                Judged::new(task, None, waits)
            }
        };
        self.judged.push(judged);
    }
}

impl FilterStats {
    fn count(&mut self, outcome: &Outcome) {
        self.processed += 1;
        let (counter, failure) = match outcome {
            Outcome::Accept => (&mut self.accepted, None),
            Outcome::Reject => (&mut self.rejected, None),
            Outcome::Reschedule(_) => (&mut self.rescheduled, None),
            Outcome::Deliver(failure) => (&mut self.broke_delivered, Some(failure)),
            Outcome::Withhold(failure) => (&mut self.withheld_attempts, Some(failure)),
            Outcome::Discard(failure) => (&mut self.broke_discarded, Some(failure)),
        };
        *counter += 1;
        if let Some(failure) = failure {
            self.last_failure = Some(bounded(failure.to_string()));
        }
    }
}
