//! Dispatch of chunked messages. The consumer reassembles them, so one consumer receives all chunks of a
//! message, in order. The verdict on the first chunk applies to all of them.
//!
//! A chunk waits for the consumer that has the earlier chunks, and other entries overtake it in the meantime.
//! If the first chunk was not read here, for example because the subscription started after it, each chunk is
//! evaluated separately.
//!
//! Memory: about 100 bytes per open chunk, and nothing for other entries.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use weir_filter::Pinned;
use weir_pipeline::{Chunk, Clearance, MessageHash, TaskAction, WaitReason, WithholdCause};
use weir_types::{Field, Position};

use super::open_part::PartState;
use super::open_parts::OpenParts;
use crate::subscription::part::Part;
use crate::subscription::task::{EntryTask, TaskResult};

/// Maximum number of verdicts retained for messages whose last chunk has not arrived. The oldest is evicted
/// first. A producer that stops mid-message never sends the last chunk.
const MAX_CHUNK_VERDICTS: usize = 1000;

/// Delay of a chunk whose first chunk is about to be evaluated again.
const FIRST_CHUNK_DELAY: Duration = Duration::from_millis(100);

/// Tracks the chunked messages of a subscription. See the module documentation.
#[derive(Default)]
pub(super) struct ChunkTracker {
    /// Chunks that have been read but not opened yet.
    read: BTreeMap<Position, Chunk>,
    open: BTreeMap<Position, Chunk>,
    messages: HashMap<MessageHash, OpenChunks>,
    /// Verdicts for messages with chunks still to come, oldest first.
    verdicts: VecDeque<(MessageHash, ChunkVerdict)>,
}

#[derive(Default)]
struct OpenChunks {
    first: Option<Position>,
    all: BTreeSet<Position>,
    /// Set if the first chunk has been accepted under the current required bindings.
    clearance: Option<Clearance>,
}

/// The verdict on a first chunk, which the later chunks follow.
#[derive(Clone, Debug)]
pub(super) enum ChunkVerdict {
    Accepted(Clearance),
    Rejected,
    Quarantined(WithholdCause),
    /// The first chunk will be evaluated again at this time.
    Waiting(Instant),
}

/// The consumers that may receive an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChunkAffinity {
    Any,
    /// Only this consumer, which has other chunks of the message.
    Consumer(u64),
    /// No consumer, until the earlier chunks have been dispatched.
    Blocked,
}

impl ChunkTracker {
    /// Marks a chunk as open. Does nothing for other entries.
    pub(super) fn open(&mut self, position: Position) {
        let Some(chunk) = self.read.remove(&position) else { return };
        let chunks = self.messages.entry(chunk.message).or_default();
        if chunks.all.insert(position) && chunk.is_first {
            (chunks.first, chunks.clearance) = (Some(position), None);
            // A restarted producer may have reused the identifier for a different message.
            self.verdicts.retain(|(message, _)| *message != chunk.message);
        }
        self.open.insert(position, chunk);
    }

    pub(super) fn forget_verdicts(&mut self) {
        self.verdicts.clear();
        self.messages.values_mut().for_each(|chunks| chunks.clearance = None);
    }

    pub(super) fn finish(&mut self, position: Position) {
        let Some(chunk) = self.open.remove(&position) else { return };
        if let Some(chunks) = self.messages.get_mut(&chunk.message) {
            chunks.all.remove(&position);
            if chunks.all.is_empty() {
                self.messages.remove(&chunk.message);
            }
        }
    }

    /// Returns the chunk information of an entry that has been read or is open.
    fn get(&self, position: Position) -> Option<&Chunk> {
        self.read.get(&position).or_else(|| self.open.get(&position))
    }

    /// Returns whether an entry that has been read or is open is a chunk.
    pub(super) fn is_chunk(&self, position: Position) -> bool {
        self.get(position).is_some()
    }

    /// Records the verdict on a chunk. Later chunks follow the verdict on a first chunk.
    pub(super) fn record_verdict(&mut self, position: Position, verdict: ChunkVerdict) {
        let Some(chunk) = self.open.get(&position) else { return };
        let first = self.messages.get(&chunk.message).and_then(|chunks| chunks.first);
        if chunk.is_first && first.is_some_and(|first| first > position) {
            // The producer has restarted the message.
            return;
        }
        let is_alone = self.others(position).next().is_none();
        if chunk.is_first || (chunk.is_last && is_alone) {
            self.verdicts.retain(|(message, _)| *message != chunk.message);
        }
        if chunk.is_first && !chunk.is_last {
            if let (Some(chunks), ChunkVerdict::Accepted(clearance)) =
                (self.messages.get_mut(&chunk.message), &verdict)
            {
                chunks.clearance = Some(*clearance);
            }
            self.verdicts.push_back((chunk.message, verdict));
            if self.verdicts.len() > MAX_CHUNK_VERDICTS {
                self.verdicts.pop_front();
            }
        }
    }

    /// Returns whether an entry that has been read or is open is a chunk other than the first.
    pub(super) fn is_later_chunk(&self, position: Position) -> bool {
        self.get(position).is_some_and(|chunk| !chunk.is_first)
    }

    fn others(&self, position: Position) -> impl Iterator<Item = Position> {
        let chunks = self.open.get(&position).and_then(|chunk| self.messages.get(&chunk.message));
        chunks.into_iter().flat_map(|chunks| &chunks.all).copied().filter(move |other| *other != position)
    }

    pub(super) fn record_read(&mut self, parts: &OpenParts, read: BTreeMap<Position, Chunk>) {
        self.read = read;
        // A replayed entry may not have been known to be a chunk.
        let is_open = |position: &&Position| parts.contains(Part::of(**position));
        let open: Vec<Position> = self.read.keys().filter(is_open).copied().collect();
        for position in open {
            if self.open.contains_key(&position) {
                self.read.remove(&position);
            } else {
                self.open(position);
            }
        }
    }

    /// Removes later chunks from `tasks` and returns their results, which follow the verdict on the first
    /// chunk. If the first chunk is among `tasks`, truncates them before its next chunk.
    pub(super) fn apply_verdicts(
        &self,
        parts: &OpenParts,
        tasks: &mut Vec<EntryTask>,
        now: Instant,
        chain: &Pinned,
    ) -> Vec<TaskResult> {
        // Such a chain evaluates a first chunk with the whole message.
        let is_assembled = chain.reads().contains(&Field::Payload);
        let mut results = Vec::new();
        let mut evaluating = BTreeSet::new();
        let mut remaining = Vec::with_capacity(tasks.len());
        for task in std::mem::take(tasks) {
            let position = task.tag.part.position;
            let Some(chunk) =
                self.get(position).copied().filter(|_| matches!(task.action, TaskAction::Evaluate(_)))
            else {
                remaining.push(task);
                continue;
            };
            if chunk.is_first {
                evaluating.insert(chunk.message);
                remaining.push(task);
                continue;
            }
            if evaluating.contains(&chunk.message) {
                break;
            }
            let first = self.messages.get(&chunk.message).and_then(|chunks| chunks.first);
            if is_assembled && first.is_some_and(|first| first > position) {
                // This chunk belongs to a message that the producer has restarted.
                results.push(task.reject());
                continue;
            }
            match self.first_chunk_verdict(parts, chunk.message, chain, now) {
                None => remaining.push(task),
                Some(ChunkVerdict::Accepted(clearance)) => results.push(task.accept(clearance)),
                Some(ChunkVerdict::Rejected) => results.push(task.reject()),
                Some(ChunkVerdict::Quarantined(cause)) => {
                    results.push(task.wait(&WaitReason::Quarantine(cause)));
                }
                Some(ChunkVerdict::Waiting(until)) => {
                    let delay = until.saturating_duration_since(now);
                    results.push(task.wait(&WaitReason::Delayed(delay)));
                }
            }
        }
        *tasks = remaining;
        results
    }

    fn first_chunk_verdict(
        &self,
        parts: &OpenParts,
        message: MessageHash,
        chain: &Pinned,
        now: Instant,
    ) -> Option<ChunkVerdict> {
        if let Some((_, verdict)) = self.verdicts.iter().find(|(other, _)| *other == message) {
            return Some(verdict.clone());
        }
        let chunks = self.messages.get(&message)?;
        let open = parts.get(Part::of(chunks.first?))?;
        if !open.unacked.is_empty() {
            // A first chunk that was accepted before the current required bindings has to pass them first.
            let clearance = chunks.clearance.or(Clearance::unrestricted(Some(chain)));
            return Some(
                clearance.map_or(ChunkVerdict::Waiting(now + FIRST_CHUNK_DELAY), ChunkVerdict::Accepted),
            );
        }
        open.next_due().map(ChunkVerdict::Waiting)
    }

    /// Returns which consumers may receive a part.
    pub(super) fn affinity(&self, parts: &OpenParts, part: Part) -> ChunkAffinity {
        let mut affinity = ChunkAffinity::Any;
        for other in self.other_chunks(part) {
            match parts.get(other).map(|open| open.state) {
                Some(PartState::Dispatched { consumer_id, .. }) => {
                    affinity = ChunkAffinity::Consumer(consumer_id);
                }
                Some(_) if other < part => return ChunkAffinity::Blocked,
                _ => {}
            }
        }
        affinity
    }

    /// Returns the other open chunks of the same message. A chunk holds one message, so it has no aliased
    /// parts.
    pub(super) fn other_chunks(&self, part: Part) -> impl Iterator<Item = Part> {
        self.others(part.position).map(Part::of)
    }
}
