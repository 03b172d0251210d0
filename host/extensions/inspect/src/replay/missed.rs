//! The search for the messages that a subscription has missed.
//!
//! A message was delivered if it is not in the quarantine, and every chain that may have evaluated it accepts it again.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Instant;

use weir_filter::{OnFailure, Outcome, Pinned, Spans, Worker};
use weir_pipeline::{EntryTask, EvaluationPurpose, FollowingChunks, Hooks, Indexes, Job, TaskAction};
use weir_runtime::varying_readings;
use weir_types::position::next;
use weir_types::{Field, MessagePosition, Position, StoredEntry};

use super::{REPLAY_BYTES, Replay, following_chunks};
use crate::error::ToolError;

/// Maximum entries per read.
const MAX_ENTRIES: usize = 1024;

/// A broker does not verify the number of messages that an entry declares. Any further ones share the fate of the last.
const MAX_BATCH_MESSAGES: u32 = 1 << 20;

/// The chains that may have evaluated a partition's messages for a subscription.
pub struct Judges {
    /// Those that have been undone, or why they are unknown.
    pub former: Result<Vec<Pinned>, String>,
    /// The one that applies now. What it rejects need not return.
    pub present: Option<Pinned>,
    /// The first entry that only the present chain can have evaluated.
    pub until: Position,
    /// The entries that it has certainly not evaluated.
    pub certain: Range<Position>,
}

/// What to search a partition with.
pub struct Search<'a> {
    /// Without them, only the quarantined messages are missed.
    pub judges: Option<Judges>,
    /// The quarantined messages that are to return.
    pub quarantined: &'a Spans,
    /// The messages that count. The others are in the backlog anyway.
    pub acknowledged: &'a Spans,
    /// When to give up.
    pub deadline: Instant,
    /// The number of spans at which to give up.
    pub max_spans: usize,
}

/// The result of a search.
#[derive(Default)]
pub struct Missed {
    /// The stored messages that must not be skipped, with all their chunks.
    pub spans: Spans,
    /// The number of acknowledged ones that the present chain does not reject.
    pub messages: u64,
    /// How many of those may have been delivered.
    pub doubtful: u64,
    /// The first reason for that.
    pub doubt: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    Accept,
    Reject,
    None,
}

/// The verdict for each message of each entry.
struct Verdicts(Vec<Vec<Verdict>>);

impl Verdicts {
    fn of(&self, entry: usize, index: u32) -> Verdict {
        self.0.get(entry).and_then(|all| all.get(index as usize)).copied().unwrap_or(Verdict::None)
    }

    /// Returns whether one of the two accepts a message that the other rejects.
    fn contradicts(&self, other: &Self) -> bool {
        let mut pairs = self.0.iter().zip(&other.0).flat_map(|(own, other)| own.iter().zip(other));
        pairs.any(|(own, other)| own != other && *own != Verdict::None && *other != Verdict::None)
    }
}

impl Hooks for Verdicts {
    type Tag = usize;

    fn on_evaluated<'a>(
        &mut self,
        _: &Pinned,
        entries: impl Iterator<Item = (&'a usize, &'a Indexes, &'a [Outcome], &'a [u8])>,
    ) {
        let verdict = |outcome: &Outcome| match outcome {
            Outcome::Accept => Verdict::Accept,
            Outcome::Reject => Verdict::Reject,
            _ => Verdict::None,
        };
        entries.for_each(|(entry, _, outcomes, _)| self.0[*entry] = outcomes.iter().map(verdict).collect());
    }
}

/// What the former chains say of a message.
enum Fate<'a> {
    Delivered,
    Missed,
    Doubtful(&'a str),
}

impl Judges {
    /// Removes the chains whose verdicts a replay cannot repeat.
    fn repeatable(self) -> Self {
        let reads_consumer = |chain: &Pinned| chain.reads().iter().any(Field::is_per_attempt);
        let obstacle = |chain: &Pinned| {
            if let Some(paused) = chain.paused() {
                return Some(format!("the former filters cannot run: {}", paused.reason));
            }
            if reads_consumer(chain) {
                return Some("the former filters read the consumer or the redelivery count".to_owned());
            }
            if chain.has_component() && chain.on_failure() == OnFailure::Discard {
                return Some(
                    "the former filters may have missed deadlines, which discarded messages".to_owned(),
                );
            }
            let class = chain.native_class_not_in(self.present.as_ref())?;
            Some(format!(
                "{class} is a native library, whose verdicts may have depended on more than the message"
            ))
        };
        let former = self.former.and_then(|all| all.iter().find_map(obstacle).map_or(Ok(all), Err));
        Self { former, present: self.present.filter(|chain| !reads_consumer(chain)), ..self }
    }

    fn fate(&self, position: Position, verdicts: &(impl Iterator<Item = Verdict> + Clone)) -> Fate<'_> {
        let all_are = |wanted| verdicts.clone().all(|verdict| verdict == wanted);
        match &self.former {
            _ if position >= self.until => Fate::Delivered,
            Err(reason) => Fate::Doubtful(reason),
            Ok(_) if all_are(Verdict::Accept) => Fate::Delivered,
            Ok(_) if all_are(Verdict::Reject) && self.certain.contains(&position) => Fate::Missed,
            Ok(_) if verdicts.clone().any(|verdict| verdict == Verdict::None) => {
                Fate::Doubtful("the former filters give no verdict on them")
            }
            Ok(_) => Fate::Doubtful("it is unknown which of the filters has evaluated them"),
        }
    }
}

impl Replay {
    /// Reads up to the last acknowledged or quarantined message, and returns those that the subscription has missed. Blocks.
    ///
    /// # Errors
    /// Fails if the entries cannot be read, or at a limit of the search.
    pub fn find_missed(mut self, search: Search<'_>) -> Result<Missed, ToolError> {
        let Search { judges, quarantined, acknowledged, deadline, max_spans } = search;
        let mut judges = judges.map(Judges::repeatable);
        let judged = judges.as_ref().and_then(|it| acknowledged.end().min(Some(it.until)));
        // The last chunk of a message can follow the end.
        let (end, mut open_chunks) = (judged.max(quarantined.end()), HashSet::new());
        let (mut missed, mut worker) = (Missed::default(), Worker::default());
        while self.last.is_some_and(|last| self.next <= last)
            && (Some(self.next) < end || (!open_chunks.is_empty() && Some(self.next) < acknowledged.end()))
        {
            if Instant::now() > deadline {
                return Err(ToolError::TooSlow(
                    "the search for the missed messages takes too long".to_owned(),
                ));
            }
            self.source.release(self.next);
            let entries = self.source.read(self.next, MAX_ENTRIES, REPLAY_BYTES)?;
            let Some(last) = entries.last() else { break };
            self.next = next(last.position);
            let (former, present) = self.judge(&mut worker, judges.as_mut(), &entries)?;
            for (number, StoredEntry { position, messages, bytes }) in entries.iter().enumerate() {
                let (position, chunk) = (*position, self.decoder.delivery_metadata(bytes).chunk);
                if let Some(chunk) = chunk.filter(|chunk| !chunk.is_first) {
                    if open_chunks.contains(&chunk.message) {
                        missed.spans.push_entries(position, next(position));
                    }
                    if chunk.is_last {
                        open_chunks.remove(&chunk.message);
                    }
                    continue;
                }
                for index in 0..(*messages).clamp(1, MAX_BATCH_MESSAGES) {
                    let message = MessagePosition { position, index };
                    let is_rejected =
                        present.as_ref().is_some_and(|it| it.of(number, index) == Verdict::Reject);
                    let fate = match &judges {
                        _ if quarantined.contains(message) => Fate::Missed,
                        Some(judges) => judges.fate(position, &former.iter().map(|it| it.of(number, index))),
                        None => Fate::Delivered,
                    };
                    // Where all else returns, skipping the rejected ones would only add spans.
                    let is_known = judges.as_ref().is_none_or(|judges| judges.former.is_ok());
                    if matches!(fate, Fate::Delivered)
                        || (is_rejected && is_known && !quarantined.contains(message))
                    {
                        continue;
                    }
                    missed.spans.push_message(message, index + 1 >= (*messages).min(MAX_BATCH_MESSAGES));
                    open_chunks.extend(chunk.filter(|chunk| !chunk.is_last).map(|chunk| chunk.message));
                    if !is_rejected && acknowledged.contains(message) {
                        missed.count(&fate);
                    }
                }
            }
            if missed.spans.len() > max_spans {
                return Err(ToolError::TooMany(format!(
                    "the missed messages form more than {max_spans} separate runs, which is the limit of a recovery"
                )));
            }
        }
        // A consumer may hold later entries with the verdicts of a former chain.
        if let Some(judges) = judges {
            let unread = Spans::of_entries(self.next, judges.until);
            missed.spans = missed.spans.union(&unread.without(acknowledged));
        }
        Ok(missed)
    }

    /// Returns the verdicts of the former chains and of the present one. A former chain whose verdicts vary is given up.
    fn judge(
        &mut self,
        worker: &mut Worker,
        judges: Option<&mut Judges>,
        entries: &[StoredEntry],
    ) -> Result<(Vec<Verdicts>, Option<Verdicts>), ToolError> {
        let Some(judges) = judges else { return Ok((Vec::new(), None)) };
        let mut former = Vec::new();
        for chain in judges.former.clone().unwrap_or_default() {
            // Some languages read the clock or random numbers when an instance starts, so only a second pass counts.
            let verdicts = self.verdicts(worker, &chain, entries)?;
            let readings = varying_readings();
            if chain.has_component()
                && (self.verdicts(worker, &chain, entries)?.contradicts(&verdicts)
                    || varying_readings() != readings)
            {
                judges.former =
                    Err("the former filters read the clock or random numbers, or keep state".to_owned());
            }
            former.push(verdicts);
        }
        let present = judges.present.as_ref().map(|chain| self.verdicts(worker, chain, entries));
        Ok((former, present.transpose()?))
    }

    fn verdicts(
        &mut self,
        worker: &mut Worker,
        chain: &Pinned,
        entries: &[StoredEntry],
    ) -> Result<Verdicts, ToolError> {
        let mut tasks = Vec::new();
        for (number, entry) in entries.iter().enumerate() {
            let chunks = match self.decoder.delivery_metadata(&entry.bytes).chunk {
                Some(chunk) if !chunk.is_first => continue,
                _ if !chain.reads().contains(&Field::Payload) => FollowingChunks::None,
                chunk => following_chunks(&mut *self.source, &*self.decoder, entry, chunk)?,
            };
            let action = TaskAction::Evaluate(Indexes::All);
            let messages = entry.messages.min(MAX_BATCH_MESSAGES);
            tasks.push(EntryTask { chunks, ..EntryTask::new(number, entry.bytes.clone(), messages, action) });
        }
        let mut verdicts = Verdicts(vec![Vec::new(); entries.len()]);
        Job::new(worker, &*self.decoder, &self.context, EvaluationPurpose::DryRun, &mut verdicts)
            .run(Some(chain), tasks);
        Ok(verdicts)
    }
}

impl Missed {
    fn count(&mut self, fate: &Fate<'_>) {
        self.messages += 1;
        if let Fate::Doubtful(reason) = fate {
            self.doubtful += 1;
            self.doubt.get_or_insert_with(|| (*reason).to_owned());
        }
    }
}
