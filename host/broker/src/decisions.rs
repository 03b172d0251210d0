//! Decision log: recent filter decisions, used to diagnose why a message was not delivered.
//!
//! Each filtered subscription has a `DecisionLog` with one `BatchRecord` per batch. A record holds the filter
//! versions, the entries, and the outcomes, run-length encoded in two bytes per run. A batch therefore costs
//! one to four allocations, and a message almost nothing.
//!
//! Memory: the logs of all subscriptions share 16 MiB. At the limit, the largest logs evict their oldest
//! records. Fully accepted batches go first, because operators ask about undelivered messages.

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

/// Memory limit for the logs of all subscriptions. It holds about 30 million messages if a tenth of them are
/// accepted.
const MAX_BYTES: usize = 16 << 20;

/// The outcome of evaluating a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum OutcomeKind {
    /// Every filter accepted the message.
    Accepted,
    /// A filter rejected the message.
    Rejected,
    /// A filter rescheduled the message for another evaluation.
    Rescheduled,
    /// A filter failed, and the binding's failure policy delivered the message.
    Delivered,
    /// The message could not be evaluated and will be retried.
    Withheld,
    /// A filter failed, and the binding's failure policy acknowledged the message without delivery.
    Discarded,
}

impl OutcomeKind {
    const ALL: [Self; 6] =
        [Self::Accepted, Self::Rejected, Self::Rescheduled, Self::Delivered, Self::Withheld, Self::Discarded];

    /// Returns the outcome's name.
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

/// The result of one evaluation of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Time of the evaluation, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The filter chain in order, with the versions that were used.
    pub filters: Arc<[FilterVersion]>,
    /// The outcome for the message.
    pub outcome: OutcomeKind,
    /// Index in `filters` of the filter that decided, or of the one that failed if the message was delivered
    /// anyway. `None` if all filters accepted or none could be called.
    pub by: Option<usize>,
    /// The reason why the evaluation failed.
    pub reason: Option<String>,
}

impl Decision {
    /// Returns each filter's verdict: `accepted`, `rejected`, `rescheduled`, `failed` or `not-asked`.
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

/// Entries that were evaluated consecutively.
#[derive(Debug)]
enum Run {
    /// Consecutive complete entries of one ledger, each with the same number of messages.
    Whole { first: Position, entries: u32, messages: u32 },
    /// Some messages of one entry.
    Part { position: Position, indexes: Arc<[u32]> },
}

impl Run {
    fn rows(&self) -> u32 {
        match self {
            Self::Whole { entries, messages, .. } => entries.saturating_mul(*messages),
            Self::Part { indexes, .. } => u32::try_from(indexes.len()).unwrap_or(u32::MAX),
        }
    }

    /// Returns the messages in order, each with whether it is part of a batch.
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

    /// Returns a message's row within the run.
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

/// Consecutive messages with the same outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Same {
    /// The [`OutcomeKind`] in the low three bits and the index of the deciding filter above them. A chain has
    /// at most 32 filters.
    code: u8,
    /// Number of messages after the first.
    more: u8,
}

const KIND_BITS: u32 = 3;

/// One message of a [`BatchRecord`].
struct Judged {
    row: u32,
    place: MessagePlace,
    is_batched: bool,
    /// See [`OutcomeRun`].
    code: u8,
}

/// The decisions about the messages of one batch.
#[derive(Debug)]
pub(crate) struct Page {
    at: u64,
    filters: Arc<[FilterVersion]>,
    runs: Vec<Run>,
    outcomes: Vec<Same>,
    failures: Vec<(u32, Arc<Failure>)>,
    /// The reason why the entry could not be decoded. If set, no message was evaluated and the reason applies
    /// to all of them.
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

    /// Creates a record for the messages of an entry that could not be decoded.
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

    /// Returns whether the record has no messages.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Adds an entry, or some of its messages. Their outcomes must be pushed next.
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

    /// Adds the outcome of the next message. `decided_by` is the index of the deciding filter.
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

    /// Returns the approximate memory use in bytes.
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

    /// Returns the decision about a message, if the record contains it.
    pub(crate) fn find(&self, place: MessagePlace) -> Option<Decision> {
        let mut before = 0;
        let row = self.runs.iter().find_map(|run| {
            let row = run.row_of(place).map(|row| before + row);
            before += run.rows();
            row
        });
        self.decision(row?)
    }

    /// Returns the messages in evaluation order.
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

/// The decision log of one subscription.
pub(crate) struct Book {
    pages: Mutex<Pages>,
    /// Bytes used by all logs.
    total: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Pages {
    /// Batches with at least one message that was not accepted, oldest first.
    others: VecDeque<Page>,
    /// Fully accepted batches, oldest first.
    accepted: VecDeque<Page>,
    bytes: usize,
}

impl Book {
    /// Returns up to `limit` decisions about a message, newest first.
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

    /// Returns the time of the oldest retained decision, in milliseconds since the Unix epoch.
    pub(crate) fn since(&self) -> Option<u64> {
        let pages = self.pages.lock();
        [&pages.others, &pages.accepted].into_iter().filter_map(|pages| Some(pages.front()?.at)).min()
    }

    fn bytes(&self) -> usize {
        self.pages.lock().bytes
    }

    /// Evicts records until the log uses at most `limit` bytes.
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

/// The decision logs of all subscriptions.
pub(crate) struct Decisions {
    most: usize,
    total: Arc<AtomicUsize>,
    /// Lock order: this lock, then a log's records.
    books: Mutex<Vec<Weak<Book>>>,
    /// The open traces.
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

    /// Creates the log for a subscription at its first evaluation.
    pub(crate) fn book(&self) -> Arc<Book> {
        let book = Arc::new(Book { pages: Mutex::default(), total: Arc::clone(&self.total) });
        let mut books = self.books.lock();
        books.retain(|book| book.strong_count() > 0);
        books.push(Arc::downgrade(&book));
        drop(books);
        book
    }

    /// Appends records to a log, and evicts old records if the memory limit is exceeded.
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

    /// Frees a quarter of the limit, so that eviction does not run for every batch.
    fn make_room(&self) {
        // If another thread is already evicting, it does so for all logs.
        let Some(books) = self.books.try_lock() else { return };
        let books: Vec<Arc<Book>> = books.iter().filter_map(Weak::upgrade).collect();
        let level = level(books.iter().map(|book| book.bytes()).collect(), self.most / 4 * 3);
        books.iter().for_each(|book| book.cut_to(level));
    }
}

/// Returns the per-log cap that keeps the total within `limit`. Logs below the cap are left intact.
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
