//! Dispatch of chunked messages. The consumer reassembles them, so one consumer receives all chunks of a
//! message, in order. The verdict on the first chunk applies to all of them.
//!
//! A chunk waits for the consumer that has the earlier chunks, and other entries overtake it in the meantime.
//! If the first chunk was not read here, for example because the subscription started after it, each chunk is
//! evaluated separately.
//!
//! Memory: about 100 bytes per open chunk, and nothing for other entries.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use tokio::time::Instant;
use weir_store::Position;

use super::super::aside::Cause;
use super::super::judging;
use super::super::seat::Seat;
use super::{Judged, Open, Part, Place, Task, Wait, Want, Window};
use crate::decoder::{MessageHash, Piece};

/// Maximum number of verdicts retained for messages whose last chunk has not arrived. The oldest is evicted
/// first. A producer that stops mid-message never sends the last chunk.
const MAX_SAID: usize = 1000;

/// Tracks the chunked messages of a subscription. See the module documentation.
#[derive(Default)]
pub(super) struct Pieces {
    /// Chunks that have been read but not opened yet.
    read: BTreeMap<Position, Piece>,
    /// Chunks that are open.
    open: BTreeMap<Position, Piece>,
    messages: HashMap<MessageHash, Known>,
    /// Verdicts for messages with chunks still to come, oldest first.
    said: VecDeque<(MessageHash, Said)>,
}

/// The open chunks of one message.
#[derive(Default)]
struct Known {
    first: Option<Position>,
    all: BTreeSet<Position>,
}

/// The verdict on a first chunk, which the later chunks follow.
#[derive(Clone, Debug)]
pub(super) enum Said {
    Accepted,
    Rejected,
    SetAside(Cause),
    /// The first chunk will be evaluated again at this time.
    Later(Instant),
}

/// The consumers that may receive an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Anybody,
    /// Only this consumer, which has other chunks of the message.
    Of(u64),
    /// No consumer, until the earlier chunks have been dispatched.
    Later,
}

impl Pieces {
    /// Marks a chunk as open. Does nothing for other entries.
    pub(super) fn open(&mut self, position: Position) {
        let Some(piece) = self.read.remove(&position) else { return };
        let known = self.messages.entry(piece.message).or_default();
        if known.all.insert(position) && piece.is_first {
            known.first = Some(position);
            // A restarted producer may have reused the identifier for a different message.
            self.said.retain(|(message, _)| *message != piece.message);
        }
        self.open.insert(position, piece);
    }

    /// Removes a completed chunk.
    pub(super) fn finish(&mut self, position: Position) {
        let Some(piece) = self.open.remove(&position) else { return };
        if let Some(known) = self.messages.get_mut(&piece.message) {
            known.all.remove(&position);
            if known.all.is_empty() {
                self.messages.remove(&piece.message);
            }
        }
    }

    /// Returns the chunk information of an entry that has been read or is open.
    fn known(&self, position: Position) -> Option<&Piece> {
        self.read.get(&position).or_else(|| self.open.get(&position))
    }

    /// Returns whether an entry that has been read or is open is a chunk.
    pub(super) fn has(&self, position: Position) -> bool {
        self.known(position).is_some()
    }

    /// Records the verdict on a chunk. Later chunks follow the verdict on a first chunk.
    pub(super) fn decide(&mut self, position: Position, said: Said) {
        let Some(piece) = self.open.get(&position) else { return };
        let first = self.messages.get(&piece.message).and_then(|known| known.first);
        if piece.is_first && first.is_some_and(|first| first > position) {
            // The producer has restarted the message.
            return;
        }
        let is_alone = self.others(position).next().is_none();
        if piece.is_first || (piece.is_last && is_alone) {
            self.said.retain(|(message, _)| *message != piece.message);
        }
        if piece.is_first && !piece.is_last {
            self.said.push_back((piece.message, said));
            if self.said.len() > MAX_SAID {
                self.said.pop_front();
            }
        }
    }

    /// Returns whether an open entry is a chunk other than the first.
    pub(super) fn is_later(&self, position: Position) -> bool {
        self.open.get(&position).is_some_and(|piece| !piece.is_first)
    }

    /// Returns the other open chunks of the same message.
    fn others(&self, position: Position) -> impl Iterator<Item = Position> {
        let known = self.open.get(&position).and_then(|piece| self.messages.get(&piece.message));
        known.into_iter().flat_map(|known| &known.all).copied().filter(move |other| *other != position)
    }
}

impl Window {
    /// Records the chunk information of the entries in the latest read.
    pub(crate) fn note_pieces(&mut self, read: BTreeMap<Position, Piece>) {
        self.pieces.read = read;
        // A replayed entry may not have been known to be a chunk.
        let is_open = |position: &&Position| self.open.contains_key(&Part::of(**position));
        let open: Vec<Position> = self.pieces.read.keys().filter(is_open).copied().collect();
        for position in open {
            if self.pieces.open.contains_key(&position) {
                self.pieces.read.remove(&position);
            } else {
                self.pieces.open(position);
            }
        }
    }

    /// Removes later chunks from `tasks` and returns their results, which follow the verdict on the first
    /// chunk. If the first chunk is among `tasks`, truncates them before its next chunk. `is_assembled` means
    /// that a first chunk is evaluated with the whole message.
    pub(crate) fn follow(&self, tasks: &mut Vec<Task>, now: Instant, is_whole: bool) -> Vec<Judged> {
        let mut followed = Vec::new();
        let mut judged_now = BTreeSet::new();
        let mut rest = Vec::with_capacity(tasks.len());
        for task in std::mem::take(tasks) {
            let position = task.entry.position;
            let Some(piece) =
                self.pieces.known(position).copied().filter(|_| matches!(task.want, Want::Judge(_)))
            else {
                rest.push(task);
                continue;
            };
            if piece.is_first {
                judged_now.insert(piece.message);
                rest.push(task);
                continue;
            }
            if judged_now.contains(&piece.message) {
                break;
            }
            let first = self.pieces.messages.get(&piece.message).and_then(|known| known.first);
            if is_whole && first.is_some_and(|first| first > position) {
                // This chunk belongs to a message that the producer has restarted.
                followed.push(judging::reject(task));
                continue;
            }
            match self.said_of(piece.message) {
                None => rest.push(task),
                Some(Said::Accepted) => followed.extend(judging::pass(vec![task])),
                Some(Said::Rejected) => followed.push(judging::reject(task)),
                Some(Said::SetAside(cause)) => followed.push(judging::set_aside(task, &cause)),
                Some(Said::Later(until)) => {
                    let delay = until.saturating_duration_since(now);
                    followed.push(judging::wait(task, &Wait::Early(delay)));
                }
            }
        }
        *tasks = rest;
        followed
    }

    /// Returns the verdict on a message's first chunk, if it is known.
    fn said_of(&self, message: MessageHash) -> Option<Said> {
        if let Some((_, said)) = self.pieces.said.iter().find(|(other, _)| *other == message) {
            return Some(said.clone());
        }
        let open = self.open.get(&Part::of(self.pieces.messages.get(&message)?.first?))?;
        if !open.left.is_empty() {
            return Some(Said::Accepted);
        }
        open.next_due().map(Said::Later)
    }

    /// Returns the other open chunks of the same message. A chunk holds one message, so it has no aliased
    /// parts.
    fn other_pieces(&self, part: Part) -> impl Iterator<Item = Part> {
        self.pieces.others(part.position).map(Part::of)
    }

    /// Withdraws the prepared later chunks of a message whose chunk `part` is not deliverable now.
    pub(super) fn recall_later(&mut self, part: Part) {
        let is_prepared = |other: &Part| *other > part && self.prepared.contains_key(other);
        let later: Vec<Part> = self.other_pieces(part).filter(is_prepared).collect();
        later.into_iter().for_each(|other| self.put(other, Place::Ready));
    }

    /// Makes the later chunks due if `part` has been evaluated again, possibly early, and no longer waits.
    pub(super) fn wake_later(&mut self, part: Part, now: Instant) {
        if self.open.get(&part).is_none_or(|open| !open.waiting.is_empty()) {
            return;
        }
        let later: Vec<Part> = self.other_pieces(part).filter(|other| *other > part).collect();
        for other in later {
            if let Some(open @ Open { place: Place::Waiting(_), .. }) = self.open.get_mut(&other) {
                open.waiting.iter_mut().for_each(|waiting| waiting.until = now);
                self.put(other, Place::Ready);
            }
        }
    }

    /// Returns which consumers may receive a part.
    pub(super) fn turn(&self, part: Part) -> Turn {
        let mut turn = Turn::Anybody;
        for other in self.other_pieces(part) {
            match self.open.get(&other).map(|open| open.place) {
                Some(Place::Out { seat, .. }) => turn = Turn::Of(seat),
                Some(_) if other < part => return Turn::Later,
                _ => {}
            }
        }
        turn
    }

    /// Returns whether a part is waiting for earlier chunks, or for a specific consumer that is unavailable.
    pub(super) fn is_held(&self, part: Part) -> bool {
        match self.turn(part) {
            Turn::Anybody => false,
            Turn::Of(id) => {
                let can_take = |seat: &Seat| seat.can_take(self.is_shared()) && seat.share.has_room();
                !self.seats.get(&id).is_some_and(can_take)
            }
            Turn::Later => true,
        }
    }

    /// Returns the first ready part that could be dispatched once it is read.
    pub(super) fn first_ready(&self) -> Option<Part> {
        self.ready.iter().copied().find(|part| !self.is_held(*part))
    }
}
