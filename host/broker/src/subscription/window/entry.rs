//! What is known of one part of an entry, from the read on until it is done.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_filter::FilterVersion;
use weir_store::{Position, StoredEntry};

use super::super::aside::Cause;
use super::super::joining::Rest;
use super::super::parcel::{Forms, Parcel};
use super::super::part::Part;
use super::super::seat::Who;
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

    pub(crate) fn contains(&self, index: u32) -> bool {
        match self {
            Self::All => true,
            Self::These(these) => these.binary_search(&index).is_ok(),
        }
    }

    /// The indexes, ascending, in an entry of `all` messages.
    pub(crate) fn iter(&self, all: u32) -> impl Iterator<Item = u32> {
        (0..self.count(all)).filter_map(|nth| self.original(nth))
    }

    /// For each of `all` messages, whether it is among these.
    pub(crate) fn flags(&self, all: usize) -> Vec<bool> {
        (0..).take(all).map(|index| self.contains(index)).collect()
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
    pub part: Part,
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
    /// How to prepare it if not all of its messages are delivered.
    pub forms: Forms,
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
            part: Part::of(entry.position),
            entry,
            opened: None,
            previous: None,
            want,
            broke_before,
            was_judged: true,
            offered,
            rest,
            forms: Forms::default(),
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
    pub part: Part,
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

/// A part that is not done. Its messages are all accepted (`left`) or all to be evaluated again (`waiting`).
#[derive(Debug)]
pub(super) struct Open {
    pub previous: Option<Position>,
    /// The number of messages in the stored entry.
    pub messages: u32,
    pub redeliveries: u32,
    pub place: Place,
    /// Accepted and not acknowledged.
    pub left: Indexes,
    pub waiting: Vec<Waiting>,
    /// How often this process has sent it.
    pub times_sent: u32,
    pub numbering: Numbering,
    /// A filter may have removed messages from it: it is masked or rewritten even after an unbinding.
    pub is_reduced: bool,
    /// Set once later entries may have been delivered before it.
    pub deferred: Option<Deferred>,
    /// The consumers that a filter did not want to have it, since all were asked.
    pub declined: BTreeSet<u64>,
}

/// What cumulative acknowledgements need to know of a part that later entries may have overtaken.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Deferred {
    /// The [recipient](super::Recipient::number) that received it before any higher id, and so cannot have dropped it.
    pub in_order_at: Option<u64>,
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
    /// It waits for the delay that its producer set.
    pub is_delayed: bool,
}

impl Waiting {
    /// One that no filter has had.
    pub(super) fn new(index: u32, until: Instant) -> Self {
        Self {
            index,
            until,
            broke: 0,
            tries: 0,
            since: 0,
            was_withheld: false,
            was_judged: false,
            is_delayed: false,
        }
    }
}

impl Open {
    /// A part that is being read, and has no messages yet.
    pub(super) fn new(previous: Option<Position>, messages: u32, numbering: Numbering) -> Self {
        Self {
            previous,
            messages,
            redeliveries: 0,
            place: Place::Busy,
            left: Indexes::These(Arc::default()),
            waiting: Vec::new(),
            times_sent: 0,
            numbering,
            is_reduced: false,
            deferred: None,
            declined: BTreeSet::new(),
        }
    }

    /// The indexes of its messages, ascending.
    pub(super) fn indexes(&self) -> Vec<u32> {
        let waiting = self.waiting.iter().map(|waiting| waiting.index);
        let mut indexes: Vec<u32> = self.left.iter(self.messages).chain(waiting).collect();
        indexes.sort_unstable();
        indexes
    }

    pub(super) fn contains(&self, index: u32) -> bool {
        self.left.contains(index) || self.waiting.iter().any(|waiting| waiting.index == index)
    }

    /// What is to be evaluated now, ascending.
    pub(super) fn due(&self, now: Instant) -> Vec<u32> {
        let due = self.waiting.iter().filter(|waiting| waiting.until <= now);
        let mut due: Vec<u32> = due.map(|waiting| waiting.index).collect();
        due.sort_unstable();
        due
    }

    /// When the first of its waiting messages is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.waiting.iter().map(|waiting| waiting.until).min()
    }

    /// Whether something that was to be judged is neither accepted nor waiting any more.
    pub(super) fn has_lost_some_of(&self, want: &Want) -> bool {
        let Want::Judge(wanted) = want else { return false };
        let indexes = self.indexes();
        !wanted.iter(self.messages).all(|index| indexes.binary_search(&index).is_ok())
    }

    pub(super) fn left(&self) -> u64 {
        u64::from(self.left.count(self.messages))
    }

    /// The number of its messages.
    pub(super) fn len(&self) -> u64 {
        self.left() + self.waiting.len() as u64
    }
}
