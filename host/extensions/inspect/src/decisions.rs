//! Decision log: recent filter decisions, used to diagnose why a message was not delivered.
//!
//! Each filtered subscription has a `DecisionLog` with one `BatchRecord` per batch. A record holds the filter
//! versions, the entries, and the outcomes, run-length encoded in two bytes per run. A batch therefore costs
//! one to four allocations, and a message almost nothing.
//!
//! Memory: the logs of all subscriptions share 16 MiB. At the limit, the largest logs evict their oldest
//! records. Fully accepted batches go first, because operators ask about undelivered messages.

pub(crate) mod groups;
pub(crate) mod traces;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::Mutex;
use weir_filter::{Failure, FilterVersion, Outcome};
use weir_pipeline::Indexes;
use weir_types::{MessagePosition, Position};

pub use self::groups::{GroupBatch, GroupDecisions};
pub use self::traces::{MAX_TRACES, Trace, TraceQuery, TraceRecord, Traces};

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
    pub decided_by: Option<usize>,
    /// The reason why the evaluation failed.
    pub reason: Option<String>,
}

impl Decision {
    /// Returns the class of the filter that has decided, or "a filter" if that is unknown.
    pub fn decider(&self) -> &str {
        self.decided_by.and_then(|index| self.filters.get(index)).map_or("a filter", |it| it.class.as_str())
    }

    /// Returns each filter's verdict: `accepted`, `rejected`, `rescheduled`, `failed` or `not-asked`.
    pub fn verdicts(&self) -> impl Iterator<Item = (&FilterVersion, &'static str)> {
        let turn = |i: usize| self.filters.get(i).and_then(|it| it.setting.as_ref()).map_or(i, |it| it.turn);
        let verdict = move |i| match (self.decided_by, self.outcome) {
            (None, OutcomeKind::Accepted) => "accepted",
            (None, _) => "not-asked",
            (Some(decided_by), _) if turn(i) < turn(decided_by) => "accepted",
            (Some(decided_by), OutcomeKind::Delivered) if turn(i) > turn(decided_by) => "accepted",
            (Some(decided_by), _) if turn(i) > turn(decided_by) => "not-asked",
            (Some(_), OutcomeKind::Rejected) => "rejected",
            (Some(_), OutcomeKind::Rescheduled) => "rescheduled",
            (Some(_), _) => "failed",
        };
        self.filters.iter().enumerate().map(move |(i, filter)| (filter, verdict(i)))
    }
}

/// Entries that were evaluated consecutively.
#[derive(Debug)]
enum EntryRun {
    /// Consecutive complete entries of one ledger, each with the same number of messages.
    Whole { first: Position, entries: u32, messages: u32 },
    /// Some messages of one entry.
    Part { position: Position, indexes: Arc<[u32]> },
}

impl EntryRun {
    fn rows(&self) -> u32 {
        match self {
            Self::Whole { entries, messages, .. } => entries.saturating_mul(*messages),
            Self::Part { indexes, .. } => u32::try_from(indexes.len()).unwrap_or(u32::MAX),
        }
    }

    /// Returns the messages in order, each with whether it is part of a batch.
    fn messages(&self) -> Box<dyn Iterator<Item = (MessagePosition, bool)> + '_> {
        match self {
            Self::Whole { first, entries, messages } => {
                Box::new((0..u64::from(*entries)).flat_map(move |i| {
                    let position = Position { entry: first.entry + i, ..*first };
                    (0..*messages).map(move |index| (MessagePosition { position, index }, *messages > 1))
                }))
            }
            Self::Part { position, indexes } => Box::new(
                indexes.iter().map(|index| (MessagePosition { position: *position, index: *index }, true)),
            ),
        }
    }

    /// Returns a message's row within the run.
    fn row_of(&self, MessagePosition { position, index }: MessagePosition) -> Option<u32> {
        match self {
            Self::Whole { first, entries, messages } => {
                let i =
                    position.entry.checked_sub(first.entry).filter(|_| position.ledger == first.ledger)?;
                let i = u32::try_from(i).ok().filter(|i| i < entries && index < *messages)?;
                Some(i * messages + index)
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
struct OutcomeRun {
    /// The [`OutcomeKind`] in the low three bits and the index of the deciding filter above them. A chain has
    /// at most 32 filters.
    code: u8,
    /// Number of messages after the first.
    repeats: u8,
}

const KIND_BITS: u32 = 3;

/// The decisions about the messages of one batch.
#[derive(Debug)]
pub struct BatchRecord {
    at: u64,
    filters: Arc<[FilterVersion]>,
    runs: Vec<EntryRun>,
    outcomes: Vec<OutcomeRun>,
    failures: Vec<(u32, Arc<Failure>)>,
    /// The reason why the entry could not be decoded. If set, no message was evaluated and the reason applies
    /// to all of them.
    unreadable: Option<Arc<str>>,
    rows: u32,
}

impl BatchRecord {
    pub(crate) fn new(filters: &Arc<[FilterVersion]>) -> Self {
        Self {
            at: weir_model::timestamp(SystemTime::now()),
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
        let mut record = Self { unreadable: Some(reason), ..Self::new(filters) };
        record.push_entry(position, wanted, messages);
        (0..messages).for_each(|_| record.push_code(outcome, 0));
        record
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Adds an entry, or some of its messages. Their outcomes must be pushed next.
    pub(crate) fn push_entry(&mut self, position: Position, selected: &Indexes, messages: u32) {
        let Indexes::Only(indexes) = selected else {
            if let Some(EntryRun::Whole { first, entries, messages: each }) = self.runs.last_mut()
                && *each == messages
                && first.ledger == position.ledger
                && first.entry.checked_add(u64::from(*entries)) == Some(position.entry)
            {
                *entries += 1;
                return;
            }
            return self.runs.push(EntryRun::Whole { first: position, entries: 1, messages });
        };
        self.runs.push(EntryRun::Part { position, indexes: Arc::clone(indexes) });
    }

    /// Adds the outcome of the next message. `decided_by` is the index of the deciding filter.
    pub(crate) fn outcome(&mut self, outcome: &Outcome, decided_by: u8) {
        let (kind, failure) = OutcomeKind::of(outcome);
        self.failures.extend(failure.map(|failure| (self.rows, Arc::clone(failure))));
        self.push_code(kind, decided_by);
    }

    fn push_code(&mut self, kind: OutcomeKind, decided_by: u8) {
        let code = kind as u8 | decided_by << KIND_BITS;
        match self.outcomes.last_mut() {
            Some(run) if run.code == code && run.repeats < u8::MAX => run.repeats += 1,
            _ => self.outcomes.push(OutcomeRun { code, repeats: 0 }),
        }
        self.rows += 1;
    }

    fn is_accepted(&self) -> bool {
        self.outcomes.iter().all(|run| run.code == OutcomeKind::Accepted as u8)
    }

    /// Returns the approximate memory use in bytes.
    fn bytes(&self) -> usize {
        let parts = self.runs.iter().map(|run| match run {
            EntryRun::Whole { .. } => 0,
            EntryRun::Part { indexes, .. } => size_of_val(&**indexes),
        });
        size_of::<Self>()
            + self.runs.capacity() * size_of::<EntryRun>()
            + parts.sum::<usize>()
            + self.outcomes.capacity() * size_of::<OutcomeRun>()
            + self.failures.capacity() * size_of::<(u32, Arc<Failure>)>()
            + self.failures.iter().map(|(_, failure)| bytes_of(failure)).sum::<usize>()
            + self.unreadable.as_ref().map_or(0, |reason| reason.len())
    }

    pub(crate) fn find(&self, location: MessagePosition) -> Option<Decision> {
        let mut before = 0;
        let row = self.runs.iter().find_map(|run| {
            let row = run.row_of(location).map(|row| before + row);
            before += run.rows();
            row
        })?;
        Some(self.decode_decision(row, self.codes().nth(row as usize)?))
    }

    /// Returns each message's [`OutcomeRun::code`], in evaluation order.
    fn codes(&self) -> impl Iterator<Item = u8> {
        self.outcomes.iter().flat_map(|run| std::iter::repeat_n(run.code, usize::from(run.repeats) + 1))
    }

    fn decode_decision(&self, row: u32, code: u8) -> Decision {
        let outcome = OutcomeKind::ALL[usize::from(code & ((1 << KIND_BITS) - 1))];
        let failure = self.failures.binary_search_by_key(&row, |(of, _)| *of).ok();
        let failure = failure.map(|at| &self.failures[at].1);
        let decided_by = match (outcome, failure) {
            _ if self.unreadable.is_some() => None,
            (OutcomeKind::Accepted, _) => None,
            (OutcomeKind::Delivered, Some(failure)) => {
                self.filters.iter().position(|filter| filter.class == *failure.class())
            }
            _ => Some(usize::from(code >> KIND_BITS)),
        };
        let unreadable = self.unreadable.as_ref().map(ToString::to_string);
        let reason = unreadable.or_else(|| failure.map(|failure| reason_of(failure)));
        let (at, filters) = (self.at, Arc::clone(&self.filters));
        Decision { at, filters, outcome, decided_by, reason }
    }
}

/// Leaves out the class of a filter that has failed, because the decision names it.
fn reason_of(failure: &Failure) -> String {
    match failure {
        Failure::Failed { cause, .. } => cause.cause().to_string(),
        other => other.to_string(),
    }
}

fn bytes_of(failure: &Failure) -> usize {
    size_of::<Failure>()
        + match failure {
            Failure::Failed { cause, .. } | Failure::CircuitOpen { cause, .. } => cause.reason.len(),
            _ => 0,
        }
}

/// The recent decisions of one subscription.
pub struct DecisionLog {
    records: Mutex<LogRecords>,
    /// Bytes used by all logs.
    total: Arc<AtomicUsize>,
}

#[derive(Default)]
struct LogRecords {
    /// Batches with at least one message that was not accepted, oldest first.
    others: VecDeque<BatchRecord>,
    /// Fully accepted batches, oldest first.
    accepted: VecDeque<BatchRecord>,
    bytes: usize,
}

impl DecisionLog {
    /// Returns up to `limit` decisions about a message, newest first.
    pub fn find(&self, location: MessagePosition, limit: usize) -> Vec<Decision> {
        let records = self.records.lock();
        let mut found: Vec<Decision> = [&records.others, &records.accepted]
            .into_iter()
            .flat_map(|records| records.iter().rev().filter_map(|record| record.find(location)).take(limit))
            .collect();
        drop(records);
        found.sort_by_key(|decision| std::cmp::Reverse(decision.at));
        found.truncate(limit);
        found
    }

    /// Returns the time of the oldest retained decision, in milliseconds since the Unix epoch.
    pub fn oldest_time(&self) -> Option<u64> {
        let records = self.records.lock();
        [&records.others, &records.accepted].into_iter().filter_map(|records| Some(records.front()?.at)).min()
    }

    fn bytes(&self) -> usize {
        self.records.lock().bytes
    }

    fn evict_to(&self, limit: usize) {
        let mut records = self.records.lock();
        let before = records.bytes;
        while records.bytes > limit {
            let oldest = records.accepted.pop_front().or_else(|| records.others.pop_front());
            records.bytes = oldest.map_or(0, |record| records.bytes.saturating_sub(record.bytes()));
        }
        self.total.fetch_sub(before - records.bytes, Ordering::Relaxed);
    }
}

impl Drop for DecisionLog {
    fn drop(&mut self) {
        self.total.fetch_sub(self.records.get_mut().bytes, Ordering::Relaxed);
    }
}

/// The logs of all subscriptions, with their memory limit and the open traces.
pub struct DecisionLogs {
    limit: usize,
    total: Arc<AtomicUsize>,
    /// Lock order: this lock, then a log's records.
    logs: Mutex<Vec<Weak<DecisionLog>>>,
    /// The open traces.
    pub traces: Traces,
}

impl Default for DecisionLogs {
    fn default() -> Self {
        Self::new(MAX_BYTES)
    }
}

impl DecisionLogs {
    fn new(limit: usize) -> Self {
        Self { limit, total: Arc::default(), logs: Mutex::default(), traces: Traces::default() }
    }

    /// Creates the log for a subscription at its first evaluation.
    pub fn log(&self) -> Arc<DecisionLog> {
        let log = Arc::new(DecisionLog { records: Mutex::default(), total: Arc::clone(&self.total) });
        let mut logs = self.logs.lock();
        logs.retain(|log| log.strong_count() > 0);
        logs.push(Arc::downgrade(&log));
        drop(logs);
        log
    }

    /// Appends records to a log, and evicts old records if the memory limit is exceeded.
    pub fn append(&self, log: &DecisionLog, new: impl IntoIterator<Item = BatchRecord>) {
        let mut bytes = 0;
        {
            let mut records = log.records.lock();
            for record in new {
                bytes += record.bytes();
                let queue = if record.is_accepted() { &mut records.accepted } else { &mut records.others };
                queue.push_back(record);
            }
            records.bytes += bytes;
        }
        if self.total.fetch_add(bytes, Ordering::Relaxed) + bytes > self.limit {
            self.evict();
        }
    }

    /// Frees a quarter of the limit, so that eviction does not run for every batch.
    fn evict(&self) {
        // If another thread is already evicting, it does so for all logs.
        let Some(logs) = self.logs.try_lock() else { return };
        let logs: Vec<Arc<DecisionLog>> = logs.iter().filter_map(Weak::upgrade).collect();
        let per_log_cap = per_log_cap(logs.iter().map(|log| log.bytes()).collect(), self.limit / 4 * 3);
        logs.iter().for_each(|log| log.evict_to(per_log_cap));
    }
}

/// Returns the per-log cap that keeps the total within `limit`. Logs below the cap are left intact.
fn per_log_cap(mut sizes: Vec<usize>, limit: usize) -> usize {
    sizes.sort_unstable();
    let (mut remaining, mut others) = (limit, sizes.len());
    for size in sizes {
        let share = remaining / others;
        if size > share {
            return share;
        }
        (remaining, others) = (remaining - size, others - 1);
    }
    usize::MAX
}

#[cfg(test)]
mod tests;
