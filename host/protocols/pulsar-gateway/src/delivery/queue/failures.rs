//! Messages without a verdict: when the queue gives up on them, and why a consumer is paused.
//!
//! The queue collects the evidence for the [`FinalFailureRule`], and gives up on an entry's waiting messages together.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weir_filter::retry::{Disposition, Evidence, FinalFailureRule, LatestVerdict};
use weir_filter::{PauseReason, PauseStatus};
use weir_inspect::RemoteTag;
use weir_pipeline::{EntryTask, FollowingChunks, Indexes, TaskAction};
use weir_types::Position;

use super::chunks::Follow;
use super::held::{Held, Received, Stage, Treatment, Waiting};
use super::{Dispatch, Queue, RESERVED_BYTES, Rules};
use crate::delivery::memory::Shortage;

/// Number of entries whose failures are remembered for a redelivery.
/// Beyond it, the attempts of the oldest start again.
const MAX_HISTORIES: usize = 1024;

/// Longest delay after a failure to publish dead letters.
const MAX_PUBLISH_DELAY: Duration = Duration::from_secs(5);

/// The messages of one entry on which the queue has given up.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetters {
    pub(crate) entry: Received,
    pub(crate) chunks: Vec<Received>,
    pub(crate) messages: BTreeMap<u32, Waiting>,
}

/// A message from further on in the topic, on which to test the filters.
#[derive(Debug)]
pub(crate) struct Witness {
    pub(crate) entry: Received,
    pub(crate) chunks: FollowingChunks,
}

/// What happened to the messages of an entry when the broker last sent it.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) waiting: BTreeMap<u32, Waiting>,
    /// Ascending.
    pub(super) quarantined: Vec<u32>,
}

/// The state of a queue's failure handling.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The id of the latest entry for which the current filters gave a verdict.
    pub(super) latest_verdict: Option<u64>,
    /// An entry further on in the topic for which they gave one.
    pub(super) witness: Option<Witness>,
    /// Whether the queue only predicts deliveries, and so must look past a failure under any policy.
    pub(super) is_prediction: bool,
    /// Whether the broker has refused a reader, so that the consumer itself must read ahead for a witness.
    pub(super) reads_ahead: bool,
    /// The entry that was received beyond the usual limits, to test the filters.
    pub(super) sample: Option<u64>,
    pub(super) histories: BTreeMap<Position, History>,
    /// Whether a publish of dead letters is in progress. Its entries may have been dropped since.
    awaits_publish: bool,
    publish_error: Option<String>,
}

impl Witness {
    pub(crate) fn task(&self) -> EntryTask<RemoteTag> {
        let Self { entry, chunks } = self;
        let tag = RemoteTag { id: u64::MAX, position: entry.position(), failed_before: Vec::new() };
        let task =
            EntryTask::new(tag, entry.bytes.clone(), entry.messages, TaskAction::Evaluate(Indexes::All));
        EntryTask { chunks: chunks.clone(), ..task }
    }
}

impl Failures {
    pub(super) fn history(&mut self, position: Position) -> &mut History {
        if self.histories.len() >= MAX_HISTORIES {
            self.histories.pop_first();
        }
        self.histories.entry(position).or_default()
    }

    /// Returns whether dead letters are being published, and will probably be soon.
    pub(super) fn is_publishing(&self) -> bool {
        self.awaits_publish && self.publish_error.is_none()
    }
}

impl Queue {
    /// Returns the messages to quarantine, or without a quarantine to skip, unless a publish is in progress.
    pub(crate) fn dead_letters(&mut self) -> Option<Vec<DeadLetters>> {
        if self.failures.awaits_publish {
            return None;
        }
        let ids = self.waiting_in(Stage::GivenUp);
        for id in &ids {
            self.set_stage(*id, Stage::Publishing);
            // Chunks that arrive from now on are not part of this publish.
            self.open_messages.decide(*id, Some(Follow::Quarantine));
        }
        self.failures.awaits_publish = !ids.is_empty();
        let letters = |held: &Held| DeadLetters {
            entry: held.entry.clone(),
            chunks: held.chunks.iter().map(|id| self.held[id].entry.clone()).collect(),
            messages: held.waiting.clone(),
        };
        self.failures.awaits_publish.then(|| ids.iter().map(|id| letters(&self.held[id])).collect())
    }

    fn waiting_in(&self, stage: Stage) -> Vec<u64> {
        self.waiting.iter().copied().filter(|id| self.held[id].stage == stage).collect()
    }

    /// Applies the result of publishing the last [`dead_letters`](Self::dead_letters).
    pub(crate) fn published(&mut self, result: Result<(), String>, now: Instant) {
        self.failures.awaits_publish = false;
        self.failures.publish_error = result.err();
        for id in self.waiting_in(Stage::Publishing) {
            // A non-persistent topic would drop all later messages meanwhile.
            if self.failures.publish_error.is_some() && (self.rules.is_persistent || !self.is_crowded()) {
                self.set_stage(id, Stage::Recheck(now + self.rules.retry.max_delay().min(MAX_PUBLISH_DELAY)));
                continue;
            }
            self.set_stage(id, Stage::Evaluation);
            let held = self.held.get_mut(id).expect("a waiting entry is held");
            let messages = std::mem::take(&mut held.waiting).into_keys();
            if self.rules.is_persistent && !held.accepted.is_empty() {
                let quarantined = &mut self.failures.history(held.entry.position()).quarantined;
                quarantined.extend(messages);
                quarantined.sort_unstable();
            }
            self.finish(id, None);
        }
    }

    /// Returns the position of the oldest entry, if only a verdict on a later one can end a pause.
    pub(crate) fn needs_witness(&self) -> Option<Position> {
        let awaits_witness = |id: &u64| self.disposition(*id) == Disposition::AwaitWitness;
        let is_needed = self.is_failing() || self.waiting.iter().any(awaits_witness);
        self.held
            .values()
            .next()
            .filter(|_| is_needed && !self.traits.pauses)
            .map(|held| held.entry.position())
    }

    /// Sets whether to ask for entries beyond the client's permits while a witness is needed, as far as memory allows.
    pub(crate) fn read_ahead(&mut self, is_on: bool) {
        self.failures.reads_ahead = is_on;
    }

    /// Returns the entries from `start` on that have been [read ahead](Self::read_ahead).
    pub(crate) fn candidates(&self, start: Position) -> Vec<Received> {
        let entries = self.held.values().map(|held| &held.entry).filter(|_| self.failures.reads_ahead);
        entries.filter(|entry| entry.position() >= start).cloned().collect()
    }

    /// Returns whether arriving entries serve only to test the filters. A non-persistent topic cannot be searched
    /// for a witness, and its broker would drop these entries for lack of permits.
    pub(super) fn is_sampling(&self) -> bool {
        !self.rules.is_persistent && self.is_failing()
    }

    fn is_failing(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.is_failing)
    }

    /// Records a newer entry of the topic for which the filters gave a verdict.
    pub(crate) fn witnessed(&mut self, witness: Witness, now: Instant) {
        self.failures.witness = Some(witness);
        self.resume_at = now;
        self.give_up();
    }

    /// Returns the reason why the consumer does not receive some or all of its messages.
    pub(crate) fn pause_status(&self) -> Option<PauseStatus> {
        match self.suspension.status.as_ref().or(self.pause.as_ref().map(|pause| &pause.status)) {
            Some(status) => Some(status.clone()),
            None => self.reader_stop().or_else(|| self.wait_reason().map(PauseStatus::waiting)),
        }
    }

    fn reader_stop(&self) -> Option<PauseStatus> {
        let held = &self.held[&self.stop().filter(|_| !self.rules.has_quarantine)?];
        let (index, waiting) = held.waiting.iter().find(|(_, waiting)| waiting.has_failed())?;
        Some(PauseReason::NoVerdict { message: held.name(*index), cause: waiting.describe() }.status())
    }

    fn wait_reason(&self) -> Option<String> {
        let publish_error = self.failures.publish_error.as_ref();
        let mut lasting = self.waiting.iter().map(|id| &self.held[id]).filter(|held| self.is_lasting(held));
        let is_mixed =
            |held: &&Held| self.traits.routes && held.is_rescheduled() && !held.accepted.is_empty();
        let (reason, held) = if let Some(id) = self.stop() {
            ("the failure policy is pause".to_owned(), &self.held[&id])
        } else if let Some(held) = lasting.clone().find(is_mixed) {
            let reason = "a batch also has messages for other consumers, and the gateway cannot split it; use one \
                          subscription for each audience";
            (reason.to_owned(), held)
        } else {
            match lasting.next() {
                Some(held) if self.is_ordered() => {
                    ("later messages cannot overtake on this subscription type".to_owned(), held)
                }
                Some(held) if self.is_full() || publish_error.is_some() => {
                    (format!("{} entries are withheld", self.waiting.len()), held)
                }
                _ => return self.chunk_pause_reason(),
            }
        };
        let publish_error = publish_error.map(|error| format!("; cannot quarantine: {error}"));
        Some(format!(
            "{reason}; {}{}; if that lasts, correct the filter or bind it with another --on-failure",
            held.describe_wait()?,
            publish_error.unwrap_or_default()
        ))
    }

    fn chunk_pause_reason(&self) -> Option<String> {
        let Position { ledger, entry } = self.held.get(self.open_messages.overdue()?)?.entry.position();
        let cause = match self.shortage {
            Shortage::Total => "limits.total-pending-deliveries leaves no room for the rest of",
            _ if self.is_ordered() => "waiting up to a minute for the rest of",
            _ => return None,
        };
        Some(format!("{cause} the chunked message {ledger}:{entry}"))
    }

    pub(crate) fn waiting_messages(&self) -> usize {
        self.waiting.iter().map(|id| self.held[id].waiting.len()).sum()
    }

    /// Returns the entries that have waiting messages.
    pub(crate) fn waiting(&self) -> impl DoubleEndedIterator<Item = &Received> {
        self.waiting.iter().map(|id| &self.held[id].entry)
    }

    /// Makes failures final without evidence, for a queue that only predicts deliveries.
    pub(crate) fn assume_filters_work(&mut self) {
        self.failures.is_prediction = true;
        self.failures.latest_verdict = Some(u64::MAX);
    }

    /// Gives up on the entries that have used their attempts, and on final failures.
    pub(super) fn give_up(&mut self) {
        if let Some(oldest) = self.held.values().next()
            && let Some(witness) = &self.failures.witness
            && witness.entry.position() < oldest.entry.position()
        {
            self.failures.witness = None;
        }
        let is_hopeless = |id: &u64| {
            let held = &self.held[id];
            matches!((held.stage, held.treatment), (Stage::Backoff(_), Treatment::Retry))
                && (self.is_exhausted(held) || self.disposition(*id) == Disposition::GiveUp)
        };
        for id in self.waiting.iter().copied().filter(is_hopeless).collect::<Vec<_>>() {
            self.set_stage(id, Stage::GivenUp);
        }
        // A non-persistent topic cannot wait, so the older half makes room.
        if !self.rules.is_persistent && self.is_crowded() {
            let older = self.waiting.iter().copied().take(self.waiting.len().div_ceil(2));
            for id in Vec::from_iter(older.filter(|id| self.held[id].stage.due().is_some())) {
                self.set_stage(id, Stage::GivenUp);
            }
        }
    }

    /// Returns the first entry at which the failure policy stops delivery.
    pub(super) fn stop(&self) -> Option<u64> {
        self.waiting.iter().copied().find(|id| self.held[id].treatment == Treatment::Stop)
    }

    /// Returns whether further entries would only pile up.
    pub(super) fn is_stalled(&self) -> bool {
        self.pause.is_some()
            || (self.waiting.iter().any(|id| self.is_lasting(&self.held[id]))
                && (self.is_ordered() || self.is_full() || self.stop().is_some()))
    }

    /// Returns whether so much is waiting that no more is requested.
    pub(super) fn is_full(&self) -> bool {
        self.rules.is_persistent && self.is_crowded()
    }

    fn is_crowded(&self) -> bool {
        let max_bytes =
            if self.shortage == Shortage::None { self.rules.max_bytes / 2 } else { RESERVED_BYTES };
        self.waiting_messages() >= self.rules.max_waiting || self.waiting_bytes() >= max_bytes
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        let with_chunks = |id| std::iter::once(id).chain(&self.held[id].chunks);
        self.waiting.iter().flat_map(with_chunks).map(|id| self.held[id].entry.memory()).sum()
    }

    pub(crate) fn is_ordered(&self) -> bool {
        self.rules.dispatch != Dispatch::Shared && self.rules.is_persistent
    }

    /// Returns whether a waiting entry is not about to be quarantined.
    fn is_lasting(&self, held: &Held) -> bool {
        !matches!(held.stage, Stage::GivenUp | Stage::Publishing) || self.failures.publish_error.is_some()
    }

    fn is_exhausted(&self, held: &Held) -> bool {
        let is_kept =
            |message: &Waiting| if message.has_failed() { self.traits.pauses } else { self.traits.routes };
        self.rules.has_quarantine
            && held.waiting.values().all(|message| message.is_exhausted && !is_kept(message))
    }

    /// Returns the most patient disposition among the waiting messages of an entry.
    fn disposition(&self, id: u64) -> Disposition {
        if self.traits.pauses {
            return Disposition::Retry;
        }
        let Rules { retry, retries_final_failures, has_quarantine, .. } = self.rules;
        let rule = FinalFailureRule::new(&retry, retries_final_failures, has_quarantine);
        let evidence = self.evidence(id);
        let decide = |message: &Waiting| {
            if message.cause.is_temporary() && !has_quarantine {
                Disposition::Retry
            } else if message.has_failed() && message.is_exhausted {
                evidence.disposition()
            } else if message.cause.is_final() {
                rule.decide(message.attempts.counted, evidence)
            } else {
                Disposition::Retry
            }
        };
        self.held[&id].waiting.values().map(decide).min().unwrap_or(Disposition::Retry)
    }

    fn evidence(&self, id: u64) -> Evidence {
        let latest = match self.failures.latest_verdict {
            _ if self.witness_after(id).is_some() => LatestVerdict::Witness,
            Some(latest) if latest >= id => LatestVerdict::Witness,
            Some(latest) => LatestVerdict::EntriesAgo(id - latest),
            None => LatestVerdict::None,
        };
        Evidence { gives_verdicts: self.traits.gives_verdicts, latest }
    }

    pub(super) fn witness_after(&self, id: u64) -> Option<&Witness> {
        self.failures
            .witness
            .as_ref()
            .filter(|witness| witness.entry.position() >= self.held[&id].entry.position())
    }
}
