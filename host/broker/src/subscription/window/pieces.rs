//! Messages that came in several entries, since they are larger than one may be. They are put together by a consumer: so
//! one consumer gets all pieces of one, in order, and what a filter says of the first one is said of all.
//!
//! A piece waits for the consumer that has the ones before it; others go past it meanwhile. Of a message whose first piece
//! was not read here (the subscription began behind it, say) each piece is judged by itself.
//!
//! Growth: some 100 bytes for each open entry that is a piece; nothing for others.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use tokio::time::Instant;
use weir_store::Position;

use super::super::aside::Cause;
use super::super::judging;
use super::super::seat::Seat;
use super::{Judged, Open, Part, Place, Task, Wait, Want, Window};
use crate::decoder::{MessageHash, Piece};

/// Of so many messages whose last piece has not come yet it is known what was said; of one more, the oldest is forgotten.
/// A producer that ends in the middle never sends the last one.
const MAX_SAID: usize = 1000;

/// See the file's head.
#[derive(Default)]
pub(super) struct Pieces {
    /// Those of entries that were read and have not been taken up.
    read: BTreeMap<Position, Piece>,
    /// Those of open entries.
    open: BTreeMap<Position, Piece>,
    messages: HashMap<MessageHash, Known>,
    /// What was said of messages of which more is to come, the oldest first.
    said: VecDeque<(MessageHash, Said)>,
}

/// The open entries of one message.
#[derive(Default)]
struct Known {
    first: Option<Position>,
    all: BTreeSet<Position>,
}

/// What has become of a first piece, and becomes of those behind it.
#[derive(Clone, Debug)]
pub(super) enum Said {
    Accepted,
    Rejected,
    SetAside(Cause),
    /// It is judged again then.
    Later(Instant),
}

/// Who may get an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Anybody,
    /// This consumer, which has begun to get the message.
    Of(u64),
    /// Nobody, as long as no consumer has what comes before it.
    Later,
}

impl Pieces {
    /// The entry is open from now on, if it was not.
    pub(super) fn open(&mut self, position: Position) {
        let Some(piece) = self.read.remove(&position) else { return };
        let known = self.messages.entry(piece.message).or_default();
        if known.all.insert(position) && piece.is_first {
            known.first = Some(position);
            // A producer that began anew may have sent another one under this name.
            self.said.retain(|(message, _)| *message != piece.message);
        }
        self.open.insert(position, piece);
    }

    /// The entry is done.
    pub(super) fn finish(&mut self, position: Position) {
        let Some(piece) = self.open.remove(&position) else { return };
        if let Some(known) = self.messages.get_mut(&piece.message) {
            known.all.remove(&position);
            if known.all.is_empty() {
                self.messages.remove(&piece.message);
            }
        }
    }

    /// What is known of an entry that was read, or is open.
    fn known(&self, position: Position) -> Option<&Piece> {
        self.read.get(&position).or_else(|| self.open.get(&position))
    }

    /// Whether an entry that was read, or is open, is a piece of a message.
    pub(super) fn has(&self, position: Position) -> bool {
        self.known(position).is_some()
    }

    /// This is what was said of it. If it is a first piece, the others follow.
    pub(super) fn decide(&mut self, position: Position, said: Said) {
        let Some(piece) = self.open.get(&position) else { return };
        let first = self.messages.get(&piece.message).and_then(|known| known.first);
        if piece.is_first && first.is_some_and(|first| first > position) {
            // Its producer has begun the message anew.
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

    /// Whether it comes behind others of its message.
    pub(super) fn is_later(&self, position: Position) -> bool {
        self.open.get(&position).is_some_and(|piece| !piece.is_first)
    }

    /// The other open pieces of the same message.
    fn others(&self, position: Position) -> impl Iterator<Item = Position> {
        let known = self.open.get(&position).and_then(|piece| self.messages.get(&piece.message));
        known.into_iter().flat_map(|known| &known.all).copied().filter(move |other| *other != position)
    }
}

impl Window {
    /// Takes what the heads of entries say that were read.
    pub(crate) fn note_pieces(&mut self, read: BTreeMap<Position, Piece>) {
        self.pieces.read = read;
        // Of entries that are read once more, it may not have been known.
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

    /// Takes the later pieces out of what is to be judged: what has become of the first one becomes of them. Where that is
    /// to be judged now, the tasks end before them. `is_whole`: a first one is judged with all of its message.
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
                // It belongs to one that its producer began anew.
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

    /// What was said of the first piece of a message; `None` if that is not known here.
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

    /// The other open pieces of the same message. A piece holds one message, so it has no aliased parts.
    fn other_pieces(&self, part: Part) -> impl Iterator<Item = Part> {
        self.pieces.others(part.position).map(Part::of)
    }

    /// The first piece of a message goes to nobody now: nor do those that were to follow it.
    pub(super) fn recall_later(&mut self, part: Part) {
        let is_prepared = |other: &Part| *other > part && self.prepared.contains_key(other);
        let later: Vec<Part> = self.other_pieces(part).filter(is_prepared).collect();
        later.into_iter().for_each(|other| self.put(other, Place::Ready));
    }

    /// A piece has been judged again, maybe before its time: if it waits no more, nor do those behind it.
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

    /// Who may get a part that was read.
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

    /// Whether it waits for a certain consumer, which can take nothing now.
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

    /// The first part that is to be read once more and may go out then.
    pub(super) fn first_ready(&self) -> Option<Part> {
        self.ready.iter().copied().find(|part| !self.is_held(*part))
    }
}
