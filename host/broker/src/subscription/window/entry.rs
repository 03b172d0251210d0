//! What is known of one entry, from the read on until it is done.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use weir_filter::FilterVersion;
use weir_store::{Position, StoredEntry};

use super::super::aside::Cause;
use super::super::joining::Rest;
use super::super::seat::Who;
use super::copies::Copies;
use super::numbering::Numbering;
use crate::budget::Held;
use crate::opened::Opened;

/// Which messages of an entry, by their index in what is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Indexes {
    /// All of them.
    All,
    /// These, ascending.
    These(Arc<[u32]>),
}

impl Indexes {
    pub(crate) fn count(&self, all: u32) -> u32 {
        match self {
            Self::All => all,
            Self::These(these) => u32::try_from(these.len()).unwrap_or(u32::MAX),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::These(these) if these.is_empty())
    }

    pub(super) fn contains(&self, index: u32) -> bool {
        match self {
            Self::All => true,
            Self::These(these) => these.binary_search(&index).is_ok(),
        }
    }

    /// The index in what is stored of the `nth` message of an entry cut to these.
    pub(crate) fn original(&self, nth: u32) -> Option<u32> {
        match self {
            Self::All => Some(nth),
            Self::These(these) => these.get(nth as usize).copied(),
        }
    }
}

/// An entry that was read, and what is to be made of it.
pub(crate) struct Task {
    pub entry: StoredEntry,
    /// It, if it was opened ahead, or need not be.
    pub opened: Option<Opened>,
    /// The entry before it, done or not.
    pub previous: Option<Position>,
    pub want: Want,
    /// Messages that a filter broke on before, ascending: they have been named.
    pub broke_before: Vec<u32>,
    /// Filters have had all of it before: not so what is new, or has only waited for its time.
    pub was_judged: bool,
    pub offered: Offered,
    /// What is judged with it.
    pub rest: Rest,
    /// The shape in which clients have it; what is left of it goes out in the same, if it need not be judged.
    pub shape: Option<Indexes>,
    /// None of its messages goes past one that waits: consumers share by key.
    pub keeps_order: bool,
}

impl Task {
    /// Messages of an entry are to be judged for people who ask. What breaks a filter is named in the log for those who are
    /// to get it, not for them.
    pub(crate) fn for_people(entry: StoredEntry, these: Indexes, rest: Rest) -> Self {
        let broke_before = (0..entry.messages).collect();
        let (want, offered) = (Want::Judge(these), Offered::default());
        Self {
            entry,
            opened: None,
            previous: None,
            want,
            broke_before,
            was_judged: true,
            offered,
            rest,
            shape: None,
            keeps_order: false,
        }
    }
}

/// To whom an entry is offered, as far as filters ask for that, and the how manieth time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offered {
    /// The number of the consumer, and who it is.
    pub to: Option<(u64, Arc<Who>)>,
    /// How often it was asked for again.
    pub redelivery_count: u32,
}

/// What is to be made of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Want {
    /// These messages are to be judged.
    Judge(Indexes),
    /// These have been, and are to be delivered.
    Deliver(Indexes),
}

/// What has become of a [`Task`].
#[derive(Clone, Debug)]
pub(crate) struct Judged {
    pub position: Position,
    pub previous: Option<Position>,
    /// How many messages are stored.
    pub messages: u32,
    pub want: Want,
    /// What may be delivered.
    pub parcel: Option<Parcel>,
    /// What is to be judged again, ascending.
    pub waits: Vec<(u32, Wait)>,
    /// Its producer does not want it delivered yet.
    pub is_early: bool,
    /// The verdict is about this consumer, and no other.
    pub only_for: Option<u64>,
}

/// Bytes for a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parcel {
    pub bytes: Bytes,
    /// How many messages are in `bytes`.
    pub messages: u32,
    /// Which ones are in `bytes`.
    pub shape: Indexes,
    /// Which ones of those are accepted and not acknowledged. Others are there for want of a way to cut the entry, or since
    /// clients have it so.
    pub accepted: Indexes,
    /// It could not be cut.
    pub is_uncut: bool,
}

impl Parcel {
    /// Where in `bytes` the accepted messages lie, if there are others.
    pub(super) fn left(&self) -> Option<Arc<[u32]>> {
        if self.shape == self.accepted {
            return None;
        }
        let left = (0..self.messages)
            .filter(|nth| self.shape.original(*nth).is_some_and(|index| self.accepted.contains(index)));
        let left: Arc<[u32]> = left.collect();
        (left.len() < self.messages as usize).then_some(left)
    }
}

/// A parcel that no consumer has taken yet, and what it takes of a connection's share.
#[derive(Debug)]
pub(super) struct Prepared {
    pub parcel: Parcel,
    pub held: Held,
    /// What was said of it is said of this consumer: for another one it is judged again.
    pub only_for: Option<u64>,
}

/// Why, and for how long, a message waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Its producer does not want it delivered yet.
    Early(Duration),
    /// A filter said when to ask again: not sooner, and after ever longer pauses if it says so again and again; after so
    /// many of them it is set aside, too.
    Reschedule(Duration, FilterVersion),
    /// A filter broke: ever longer pauses, and after so many of them it is set aside.
    Withhold(Cause),
    /// It is set aside as soon as there is room, as what it belongs to was for this.
    Aside(Cause),
    /// It was not judged: nobody could be offered it, or some of its message is still to come.
    Unasked(Duration),
    /// It was accepted, and lies behind one of its batch that waits: see [`Task::keeps_order`].
    Behind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Ready,
    Busy,
    Prepared,
    /// At a consumer: still in its queue, or sent.
    Out {
        seat: u64,
        queued: bool,
    },
    Waiting(Instant),
}

#[derive(Debug)]
pub(super) struct Open {
    pub previous: Option<Position>,
    pub messages: u32,
    pub redeliveries: u32,
    pub place: Place,
    /// Accepted and not acknowledged.
    pub left: Indexes,
    pub waiting: Vec<Waiting>,
    /// The shape in which it was last sent.
    pub sent: Option<Sent>,
    /// The shape in which it stands in a consumer's queue.
    pub queued: Option<Sent>,
    /// What clients mean by an index.
    pub numbering: Numbering,
    /// The number of the delivery that was sent last.
    pub sent_at: u64,
    /// A first part is done.
    pub is_later_part: bool,
    /// How often what is out, or will be, has been sent.
    pub copies: Copies,
    /// Copies of earlier parts that may still be acknowledged.
    pub in_doubt: Copies,
    /// The client that has it passes over it: see [`Window::cumulative`].
    pub passed_over: bool,
    /// The consumers that a filter did not want to have it, since all were asked.
    pub declined: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub index: u32,
    pub until: Instant,
    /// How often it was withheld in a row; 0 for a rescheduled one.
    pub broke: u32,
    /// How often it was tried in vain; what a filter has put off once was not.
    pub tries: u32,
    /// When it was withheld or put off first, in milliseconds since 1970; 0 if no filter has.
    pub since: u64,
    /// Counted as a message that was withheld.
    pub was_withheld: bool,
    /// A filter has had it.
    pub was_judged: bool,
}

impl Waiting {
    /// One that no filter has had.
    pub(super) fn new(index: u32, until: Instant) -> Self {
        Self { index, until, broke: 0, tries: 0, since: 0, was_withheld: false, was_judged: false }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub shape: Indexes,
    pub messages: u32,
}

impl Open {
    /// What is to be judged now, ascending. Of messages that a client has had, and of others, not in one go: they were not
    /// redelivered as often.
    pub(super) fn due(&self, now: Instant) -> Vec<u32> {
        let due = self.waiting.iter().filter(|waiting| waiting.until <= now).map(|waiting| waiting.index);
        let (mut seen, mut new): (Vec<u32>, Vec<u32>) = due.partition(|index| self.was_sent(*index));
        let due = if seen.is_empty() { &mut new } else { &mut seen };
        due.sort_unstable();
        std::mem::take(due)
    }

    /// The shape in which it was sent, if that has been one and has all that is left.
    pub(super) fn shape_for_the_rest(&self) -> Option<Indexes> {
        let sent = self.sent.as_ref().filter(|_| self.numbering.is_one())?;
        let mut left = (0..self.messages).filter(|index| self.left.contains(*index));
        left.all(|index| sent.shape.contains(index)).then(|| sent.shape.clone())
    }

    /// Whether it was among what was sent last.
    pub(super) fn was_sent(&self, index: u32) -> bool {
        self.sent.as_ref().is_some_and(|sent| sent.shape.contains(index))
    }

    /// Whether something that was to be judged is neither accepted nor waiting any more.
    pub(super) fn has_lost_some_of(&self, want: &Want) -> bool {
        let Want::Judge(Indexes::These(these)) = want else { return false };
        let waiting: BTreeSet<u32> = self.waiting.iter().map(|waiting| waiting.index).collect();
        !these.iter().all(|index| self.left.contains(*index) || waiting.contains(index))
    }

    /// These are accepted, and no others.
    pub(super) fn accept(&mut self, accepted: Option<&Indexes>) {
        self.left = accepted.cloned().unwrap_or(Indexes::These(Arc::default()));
        let Some(sent) = &self.sent else { return };
        let knows = |index: u32| sent.shape.contains(index);
        let left = || (0..self.messages).filter(|index| self.left.contains(*index));
        if !self.left.is_empty() && !left().any(knows) {
            // It was others that were asked for again.
            self.redeliveries = 0;
        }
        if self.copies.count() > 0 && !left().all(knows) {
            // Who acknowledges a copy that was sent before has not seen all of them.
            self.in_doubt.take(&mut self.copies);
            self.is_later_part = true;
        }
    }

    pub(super) fn left(&self) -> u64 {
        u64::from(self.left.count(self.messages))
    }
}
