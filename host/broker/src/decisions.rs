//! What filters decided about messages lately, for people who ask why one was not delivered.
//!
//! Each subscription that is judged has a `Book`, and in it a `Page` for each batch: which versions judged, which
//! entries, and what became of each message, in two bytes for as many as lie in a row and share it. So a batch costs an
//! allocation or four, and a message next to nothing.
//!
//! Growth: the books of all subscriptions together hold 16 MiB. When that is full, those that hold most give up
//! what is oldest, first of batches that were accepted whole: what was not delivered is what people ask about.

mod groups;
mod traces;

use std::collections::VecDeque;
use std::mem::size_of;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::Mutex;
use weir_filter::{Failure, FilterVersion, Outcome};
use weir_store::{MessagePlace, Position};

pub use self::groups::{GroupBatch, GroupDecisions};
pub(crate) use self::traces::Traces;
pub use self::traces::{MAX_TRACES, Trace, Traced, Wanted};
use crate::subscription::{Indexes, millis};

/// What the record of all subscriptions takes, in bytes. Some 30 million messages of which a tenth passes.
const MAX_BYTES: usize = 16 << 20;

/// What became of a message when it was judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum OutcomeKind {
    /// Every filter accepted it.
    Accepted,
    /// A filter said no.
    Rejected,
    /// A filter wants to be asked again.
    Rescheduled,
    /// A filter failed on it, and it was delivered as the binding says.
    Delivered,
    /// It could not be judged, and will be judged again.
    Withheld,
    /// A filter broke on it, and it was acknowledged as the binding says.
    Discarded,
}

impl OutcomeKind {
    const ALL: [Self; 6] =
        [Self::Accepted, Self::Rejected, Self::Rescheduled, Self::Delivered, Self::Withheld, Self::Discarded];

    /// In one word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Rejected => "rejected",
            Self::Rescheduled => "rescheduled",
            Self::Delivered => "delivered",
            Self::Withheld => "withheld",
            Self::Discarded => "discarded",
        }
    }

    fn of(outcome: &Outcome) -> (Self, Option<&Arc<Failure>>) {
        match outcome {
            Outcome::Accept => (Self::Accepted, None),
            Outcome::Reject => (Self::Rejected, None),
            Outcome::Reschedule(_) => (Self::Rescheduled, None),
            Outcome::Deliver(failure) => (Self::Delivered, Some(failure)),
            Outcome::Withhold(failure) => (Self::Withheld, Some(failure)),
            Outcome::Discard(failure) => (Self::Discarded, Some(failure)),
        }
    }
}

/// What was decided about one message at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// The filters that stood between, in order, with the versions that judged.
    pub filters: Arc<[FilterVersion]>,
    /// What became of the message.
    pub outcome: OutcomeKind,
    /// Which of `filters` had the last word; or which failed, where the message was delivered all the same. `None`
    /// where all accepted, or none could be asked.
    pub by: Option<usize>,
    /// Why it could not be judged.
    pub reason: Option<String>,
}

impl Decision {
    /// What each filter said, in one word: `accepted`, `rejected`, `rescheduled`, `failed`, or `not-asked`.
    pub fn said(&self) -> impl Iterator<Item = (&FilterVersion, &'static str)> {
        let word = |nth| match (self.by, self.outcome) {
            (None, OutcomeKind::Accepted) => "accepted",
            (None, _) => "not-asked",
            (Some(by), _) if nth < by => "accepted",
            (Some(by), OutcomeKind::Delivered) if nth > by => "accepted",
            (Some(by), _) if nth > by => "not-asked",
            (Some(_), OutcomeKind::Rejected) => "rejected",
            (Some(_), OutcomeKind::Rescheduled) => "rescheduled",
            (Some(_), _) => "failed",
        };
        self.filters.iter().enumerate().map(move |(nth, filter)| (filter, word(nth)))
    }
}

/// Entries that were judged one after the other.
#[derive(Debug)]
enum Run {
    /// Whole ones of one ledger without a gap, with as many messages each.
    Whole { first: Position, entries: u32, messages: u32 },
    /// These messages of one.
    Part { position: Position, indexes: Arc<[u32]> },
}

impl Run {
    fn rows(&self) -> u32 {
        match self {
            Self::Whole { entries, messages, .. } => entries.saturating_mul(*messages),
            Self::Part { indexes, .. } => u32::try_from(indexes.len()).unwrap_or(u32::MAX),
        }
    }

    /// Its messages in order, and whether each lies in a batch.
    fn places(&self) -> Box<dyn Iterator<Item = (MessagePlace, bool)> + '_> {
        match self {
            Self::Whole { first, entries, messages } => {
                Box::new((0..u64::from(*entries)).flat_map(move |nth| {
                    let position = Position { entry: first.entry + nth, ..*first };
                    (0..*messages).map(move |index| (MessagePlace { position, index }, *messages > 1))
                }))
            }
            Self::Part { position, indexes } => Box::new(
                indexes.iter().map(|index| (MessagePlace { position: *position, index: *index }, true)),
            ),
        }
    }

    /// Which row of the run a message is.
    fn row_of(&self, MessagePlace { position, index }: MessagePlace) -> Option<u32> {
        match self {
            Self::Whole { first, entries, messages } => {
                let nth =
                    position.entry.checked_sub(first.entry).filter(|_| position.ledger == first.ledger)?;
                let nth = u32::try_from(nth).ok().filter(|nth| nth < entries && index < *messages)?;
                Some(nth * messages + index)
            }
            Self::Part { position: at, indexes } if *at == position => {
                indexes.binary_search(&index).ok().and_then(|row| u32::try_from(row).ok())
            }
            Self::Part { .. } => None,
        }
    }
}

/// Messages in a row that share what became of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Same {
    /// The [`OutcomeKind`], and from the fourth bit on which filter had the last word: a chain has 32 at most.
    code: u8,
    /// How many more there are beside the first.
    more: u8,
}

const KIND_BITS: u32 = 3;

/// One message of a page.
struct Judged {
    row: u32,
    place: MessagePlace,
    is_batched: bool,
    /// See [`Same`].
    code: u8,
}

/// What was decided about the messages of one batch.
#[derive(Debug)]
pub(crate) struct Page {
    at: u64,
    filters: Arc<[FilterVersion]>,
    runs: Vec<Run>,
    outcomes: Vec<Same>,
    failures: Vec<(u32, Arc<Failure>)>,
    /// Why its entry could not be opened: then nothing was judged, and all share that.
    unreadable: Option<Arc<str>>,
    rows: u32,
}

impl Page {
    pub(crate) fn new(filters: &Arc<[FilterVersion]>) -> Self {
        Self {
            at: millis(SystemTime::now()),
            filters: Arc::clone(filters),
            runs: Vec::new(),
            outcomes: Vec::new(),
            failures: Vec::new(),
            unreadable: None,
            rows: 0,
        }
    }

    /// Of messages of one entry that could not be opened.
    pub(crate) fn unreadable(
        filters: &Arc<[FilterVersion]>,
        position: Position,
        wanted: &Indexes,
        messages: u32,
        outcome: OutcomeKind,
        reason: Arc<str>,
    ) -> Self {
        let mut page = Self { unreadable: Some(reason), ..Self::new(filters) };
        page.entry(position, wanted, messages);
        (0..messages).for_each(|_| page.put(outcome, 0));
        page
    }

    /// Whether it is about no message.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// An entry, or these messages of one: what became of each is to follow.
    pub(crate) fn entry(&mut self, position: Position, shape: &Indexes, messages: u32) {
        let Indexes::These(indexes) = shape else {
            if let Some(Run::Whole { first, entries, messages: each }) = self.runs.last_mut()
                && *each == messages
                && first.ledger == position.ledger
                && first.entry.checked_add(u64::from(*entries)) == Some(position.entry)
            {
                *entries += 1;
                return;
            }
            return self.runs.push(Run::Whole { first: position, entries: 1, messages });
        };
        self.runs.push(Run::Part { position, indexes: Arc::clone(indexes) });
    }

    /// What became of the next message; `by` is the filter that had the last word.
    pub(crate) fn outcome(&mut self, outcome: &Outcome, by: u8) {
        let (kind, failure) = OutcomeKind::of(outcome);
        self.failures.extend(failure.map(|failure| (self.rows, Arc::clone(failure))));
        self.put(kind, by);
    }

    fn put(&mut self, kind: OutcomeKind, by: u8) {
        let code = kind as u8 | by << KIND_BITS;
        match self.outcomes.last_mut() {
            Some(same) if same.code == code && same.more < u8::MAX => same.more += 1,
            _ => self.outcomes.push(Same { code, more: 0 }),
        }
        self.rows += 1;
    }

    fn is_accepted(&self) -> bool {
        self.outcomes.iter().all(|same| same.code == OutcomeKind::Accepted as u8)
    }

    /// What it takes, about.
    fn bytes(&self) -> usize {
        let parts = self.runs.iter().map(|run| match run {
            Run::Whole { .. } => 0,
            Run::Part { indexes, .. } => size_of_val(&**indexes),
        });
        size_of::<Self>()
            + self.runs.capacity() * size_of::<Run>()
            + parts.sum::<usize>()
            + self.outcomes.capacity() * size_of::<Same>()
            + self.failures.capacity() * size_of::<(u32, Arc<Failure>)>()
            + self.failures.iter().map(|(_, failure)| bytes_of(failure)).sum::<usize>()
            + self.unreadable.as_ref().map_or(0, |reason| reason.len())
    }

    /// What was decided about a message, if it was among them.
    pub(crate) fn find(&self, place: MessagePlace) -> Option<Decision> {
        let mut before = 0;
        let row = self.runs.iter().find_map(|run| {
            let row = run.row_of(place).map(|row| before + row);
            before += run.rows();
            row
        });
        self.decision(row?)
    }

    /// Its messages, in the order in which they were judged.
    fn all(&self) -> impl Iterator<Item = Judged> {
        let codes = self.outcomes.iter();
        let codes = codes.flat_map(|same| std::iter::repeat_n(same.code, usize::from(same.more) + 1));
        let judged = (0..).zip(self.runs.iter().flat_map(Run::places)).zip(codes);
        judged.map(|((row, (place, is_batched)), code)| Judged { row, place, is_batched, code })
    }

    fn decision(&self, row: u32) -> Option<Decision> {
        let mut left = row;
        let same = self.outcomes.iter().find(|same| match left.checked_sub(u32::from(same.more) + 1) {
            Some(rest) => {
                left = rest;
                false
            }
            None => true,
        })?;
        Some(self.decided(row, same.code))
    }

    fn decided(&self, row: u32, code: u8) -> Decision {
        let outcome = OutcomeKind::ALL[usize::from(code & ((1 << KIND_BITS) - 1))];
        let failure = self.failures.binary_search_by_key(&row, |(of, _)| *of).ok();
        let failure = failure.map(|at| &self.failures[at].1);
        let by = match (outcome, failure) {
            _ if self.unreadable.is_some() => None,
            (OutcomeKind::Accepted, _) => None,
            (OutcomeKind::Delivered, Some(failure)) => {
                self.filters.iter().position(|filter| filter.class == *failure.class())
            }
            _ => Some(usize::from(code >> KIND_BITS)),
        };
        let unreadable = self.unreadable.as_ref().map(ToString::to_string);
        let reason = unreadable.or_else(|| failure.map(ToString::to_string));
        let (at, filters) = (self.at, Arc::clone(&self.filters));
        Decision { at, filters, outcome, by, reason }
    }
}

fn bytes_of(failure: &Failure) -> usize {
    size_of::<Failure>()
        + match failure {
            Failure::Broke { broke, .. } | Failure::Resting { broke, .. } => broke.reason.len(),
            _ => 0,
        }
}

/// The pages of one subscription.
pub(crate) struct Book {
    pages: Mutex<Pages>,
    /// Of all books.
    total: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Pages {
    /// Batches of which something was not accepted, oldest first.
    others: VecDeque<Page>,
    /// Those that were accepted whole.
    accepted: VecDeque<Page>,
    bytes: usize,
}

impl Book {
    /// What was decided about a message, the last time first, `most` times at most.
    pub(crate) fn find(&self, place: MessagePlace, most: usize) -> Vec<Decision> {
        let pages = self.pages.lock();
        let mut found: Vec<Decision> = [&pages.others, &pages.accepted]
            .into_iter()
            .flat_map(|pages| pages.iter().rev().filter_map(|page| page.find(place)).take(most))
            .collect();
        drop(pages);
        found.sort_by_key(|decision| std::cmp::Reverse(decision.at));
        found.truncate(most);
        found
    }

    /// When the oldest decision was made that it knows of, in milliseconds since 1970.
    pub(crate) fn since(&self) -> Option<u64> {
        let pages = self.pages.lock();
        [&pages.others, &pages.accepted].into_iter().filter_map(|pages| Some(pages.front()?.at)).min()
    }

    fn bytes(&self) -> usize {
        self.pages.lock().bytes
    }

    /// Gives up pages until it has so many bytes at most.
    fn cut_to(&self, most: usize) {
        let mut pages = self.pages.lock();
        let before = pages.bytes;
        while pages.bytes > most {
            let oldest = pages.accepted.pop_front().or_else(|| pages.others.pop_front());
            pages.bytes = oldest.map_or(0, |page| pages.bytes.saturating_sub(page.bytes()));
        }
        self.total.fetch_sub(before - pages.bytes, Ordering::Relaxed);
    }
}

impl Drop for Book {
    fn drop(&mut self) {
        self.total.fetch_sub(self.pages.get_mut().bytes, Ordering::Relaxed);
    }
}

/// The record of all subscriptions.
pub(crate) struct Decisions {
    most: usize,
    total: Arc<AtomicUsize>,
    /// Lock order: this, then the pages of a book.
    books: Mutex<Vec<Weak<Book>>>,
    /// Who follows.
    pub(crate) traces: Traces,
}

impl Default for Decisions {
    fn default() -> Self {
        Self::new(MAX_BYTES)
    }
}

impl Decisions {
    fn new(most: usize) -> Self {
        Self { most, total: Arc::default(), books: Mutex::default(), traces: Traces::default() }
    }

    /// For a subscription that is judged the first time.
    pub(crate) fn book(&self) -> Arc<Book> {
        let book = Arc::new(Book { pages: Mutex::default(), total: Arc::clone(&self.total) });
        let mut books = self.books.lock();
        books.retain(|book| book.strong_count() > 0);
        books.push(Arc::downgrade(&book));
        drop(books);
        book
    }

    /// Writes pages into a book, and makes room if that is too much.
    pub(crate) fn keep(&self, book: &Book, new: impl IntoIterator<Item = Page>) {
        let mut bytes = 0;
        {
            let mut pages = book.pages.lock();
            for page in new {
                bytes += page.bytes();
                let of = if page.is_accepted() { &mut pages.accepted } else { &mut pages.others };
                of.push_back(page);
            }
            pages.bytes += bytes;
        }
        if self.total.fetch_add(bytes, Ordering::Relaxed) + bytes > self.most {
            self.make_room();
        }
    }

    /// Takes a quarter away, so that it need not be done for each batch.
    fn make_room(&self) {
        // Whoever does it does it for all.
        let Some(books) = self.books.try_lock() else { return };
        let books: Vec<Arc<Book>> = books.iter().filter_map(Weak::upgrade).collect();
        let level = level(books.iter().map(|book| book.bytes()).collect(), self.most / 4 * 3);
        books.iter().for_each(|book| book.cut_to(level));
    }
}

/// What each may have at most, so that all together have no more than `most`: who has less keeps it.
fn level(mut sizes: Vec<usize>, most: usize) -> usize {
    sizes.sort_unstable();
    let (mut left, mut others) = (most, sizes.len());
    for size in sizes {
        let share = left / others;
        if size > share {
            return share;
        }
        (left, others) = (left - size, others - 1);
    }
    usize::MAX
}

#[cfg(test)]
mod tests;
