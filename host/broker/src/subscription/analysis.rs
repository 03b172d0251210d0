//! Backlog analysis: evaluates a subscription's backlog as a dry run, without delivering it.

use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use serde::Serialize;
use weir_filter::{Field, Pinned, Worker};
use weir_store::{Position, StoredEntry};

use super::cursor::next;
use super::dispatch::{MAX_READ_BYTES, MAX_READ_ENTRIES, has_key};
use super::ends::LetThrough;
use super::joining::Rest;
use super::judging::{For, judge};
use super::parcel::{Extent, Parcel};
use super::snapshot::Snapshot;
use super::window::{Indexes, Judged, KeyRanges, Task, Want};
use super::{Subscription, spell};
use crate::decoder::MessageHash;
use crate::error::BrokerError;
use crate::viewing::Whose;

/// Maximum number of entries per analysis. Pulsar: `subscriptionBacklogScanMaxEntries`.
const MAX_ENTRIES: u64 = 10_000;

/// Time limit of one analysis. Clients wait for one minute.
const LONGEST: Duration = Duration::from_secs(30);

/// The predicted outcome of filtering a backlog. A message that would be withheld and retried counts as
/// rescheduled.
///
/// Field names follow Pulsar's `AnalyzeSubscriptionBacklogResult`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BacklogAnalysis {
    /// Entries that are not fully acknowledged.
    pub entries: u64,
    /// Unacknowledged messages in those entries.
    pub messages: u64,
    /// Entries in which no message would be delivered or evaluated again.
    pub filter_rejected_entries: u64,
    /// Entries in which at least one message would be delivered.
    pub filter_accepted_entries: u64,
    /// Entries in which no message would be delivered and at least one would be evaluated again.
    pub filter_rescheduled_entries: u64,
    /// Messages that would be acknowledged without delivery.
    pub filter_rejected_messages: u64,
    /// Messages that would be delivered.
    pub filter_accepted_messages: u64,
    /// Messages that would be evaluated again.
    pub filter_rescheduled_messages: u64,
    /// Whether the analysis stopped before the end of the backlog. Clients then continue after
    /// `last_message_id`.
    pub aborted: bool,
    /// The first entry analysed, as `ledger:entry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_message_id: Option<String>,
    /// The last entry analysed, as `ledger:entry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_message_id: Option<String>,
}

/// The predicted outcomes for the messages of one entry.
#[derive(Clone, Copy)]
struct Fate {
    asked: u64,
    accepted: u64,
    /// Messages that would be evaluated again.
    again: u64,
}

impl Fate {
    fn of(judged: &Judged) -> Self {
        let (Want::Judge(asked) | Want::Deliver(asked)) = &judged.want;
        let asked = u64::from(asked.count(judged.messages));
        let accepted = judged.parcel.as_ref().map_or(0, |parcel| parcel.accepted.count(judged.messages));
        Self { asked, accepted: u64::from(accepted).min(asked), again: judged.waits.len() as u64 }
    }
}

impl BacklogAnalysis {
    fn add(&mut self, position: Position, Fate { asked, accepted, again }: Fate) {
        self.entries += 1;
        self.messages += asked;
        self.filter_accepted_messages += accepted;
        self.filter_rescheduled_messages += again;
        self.filter_rejected_messages += asked.saturating_sub(accepted + again);
        let entries = match (accepted, again) {
            (0, 0) => &mut self.filter_rejected_entries,
            (0, _) => &mut self.filter_rescheduled_entries,
            _ => &mut self.filter_accepted_entries,
        };
        *entries += 1;
        let at = spell(Some(position));
        self.first_message_id.get_or_insert_with(|| at.clone());
        self.last_message_id = Some(at);
    }
}

impl Subscription {
    /// Returns the `nth` entry, counted from 1, that is not fully acknowledged. Blocks on disk I/O.
    pub(crate) fn nth_open(&self, nth: u64) -> Result<Option<StoredEntry>, BrokerError> {
        let topic = &self.topic;
        let cursor = self.window.lock().cursor();
        let mut at = cursor.mark_delete.map_or(Position { ledger: 0, entry: 0 }, next);
        let (known, mut left) = (Snapshot::of(cursor), nth);
        loop {
            let entries = topic.log.lend(topic.id, at, MAX_READ_ENTRIES, MAX_READ_BYTES)?;
            let Some(end) = entries.last().map(|entry| entry.position) else { return Ok(None) };
            at = next(end);
            for entry in entries.into_iter().filter(|entry| known.unacknowledged(entry.position).is_some()) {
                left -= 1;
                if left == 0 {
                    return Ok(Some(entry));
                }
            }
        }
    }

    /// Finds the last entry up to `end` with a message that is deliverable now or later, and that entry's
    /// extent. Evaluates backwards from `end` as a dry run. Blocks on disk I/O and on filters.
    ///
    /// # Errors
    /// Fails if there is no such entry within [`MAX_ENTRIES`], or the filters cannot be called.
    pub(crate) fn last_let_through(
        &self,
        worker: &mut Worker,
        end: Position,
    ) -> Result<LetThrough, BrokerError> {
        /// Entries evaluated per backward step.
        const STEP: u64 = 256;
        let chain = self.chain().map(|chain| chain.pin());
        let keys = self.window.lock().only_keys();
        if chain.is_none() && keys.is_none() {
            return Err(BrokerError::NotAllowed("the subscription no longer has a filter".to_owned()));
        }
        let mut looked_at = 0;
        let ledgers = self.topic.log.ledgers(self.topic.id)?;
        for ledger in ledgers.into_iter().rev().filter(|ledger| ledger.ledger <= end.ledger) {
            // Entry ids within a ledger have no gaps. `end` may be past the ledger's last entry.
            let at = |entry| Position { ledger: ledger.ledger, entry };
            let mut up_to = ledger.holds.entries;
            if ledger.ledger == end.ledger {
                up_to = up_to.min(end.entry.saturating_add(1));
            }
            while up_to > 0 {
                let first = up_to.saturating_sub(STEP);
                looked_at += up_to - first;
                if looked_at > MAX_ENTRIES {
                    return Err(BrokerError::TooSlow(
                        "the last deliverable message is too far from the end of the topic".to_owned(),
                    ));
                }
                let found =
                    self.last_let_through_of(worker, chain.as_ref(), keys.as_ref(), at(first)..at(up_to))?;
                if found.is_some() {
                    return Ok(found);
                }
                up_to = first;
            }
        }
        Ok(None)
    }

    /// Finds the last deliverable entry within `range`.
    fn last_let_through_of(
        &self,
        worker: &mut Worker,
        chain: Option<&Pinned>,
        keys: Option<&KeyRanges>,
        range: Range<Position>,
    ) -> Result<LetThrough, BrokerError> {
        let (mut at, mut found) = (range.start, None);
        while at < range.end {
            let entries = self.read(at, MAX_READ_ENTRIES, MAX_READ_BYTES)?;
            let Some(last) = entries.last() else { break };
            at = next(last.position);
            let decoder = &self.topic.engine.decoder;
            let is_wanted =
                |entry: &StoredEntry| keys.is_none_or(|keys| has_key(keys, decoder.key(&entry.bytes)));
            let of_it = entries.into_iter().filter(|entry| entry.position < range.end && is_wanted(entry));
            let tasks = of_it.map(|entry| Task::for_people(entry, Indexes::All, Rest::None)).collect();
            for judged in judged_by(worker, chain, &self.whose(), tasks)? {
                let waiting = || Extent::of(judged.waits.iter().map(|(index, _)| *index));
                let extent = judged.parcel.as_ref().map_or_else(waiting, Parcel::extent);
                found = found.max((!extent.is_empty()).then_some((judged.part.position, extent)));
            }
        }
        Ok(found)
    }

    /// Evaluates the unacknowledged messages as a dry run, starting at `from` or at the mark-delete position.
    /// Blocks on disk I/O and on filters.
    pub(crate) fn analyze(
        &self,
        worker: &mut Worker,
        from: Option<Position>,
    ) -> Result<BacklogAnalysis, BrokerError> {
        let topic = &self.topic;
        let chain = self.chain().map(|chain| chain.pin());
        let (cursor, last) = (self.window.lock().cursor(), *topic.last.borrow());
        let mut at = from.max(cursor.mark_delete.map(next)).unwrap_or(Position { ledger: 0, entry: 0 });
        let (known, whose) = (Snapshot::of(cursor), self.whose());
        let (mut found, began) = (BacklogAnalysis::default(), Instant::now());
        // All chunks of a message share the first chunk's outcome. If the first chunk precedes the range,
        // each is evaluated separately.
        let mut said: HashMap<MessageHash, Option<Fate>> = HashMap::new();
        let decoder = &*topic.engine.decoder;
        let reads_payloads = chain.as_ref().is_some_and(|chain| chain.reads().contains(&Field::Payload));
        while Some(at) <= last {
            let entries = topic.log.lend(topic.id, at, MAX_READ_ENTRIES, MAX_READ_BYTES)?;
            if entries.is_empty() {
                break;
            }
            let (mut tasks, mut seen, mut joined) = (Vec::new(), Vec::new(), 0);
            for entry in entries {
                let position = entry.position;
                at = next(position);
                let Some(of_it) = known.unacknowledged(position).filter(|_| Some(position) <= last) else {
                    continue;
                };
                let piece = decoder.head(&entry.bytes).piece.filter(|_| chain.is_some());
                seen.push((position, piece));
                let rest = match piece {
                    Some(piece) if piece.is_first && !piece.is_last => {
                        said.insert(piece.message, None);
                        if reads_payloads { self.rest_now(&entry, piece.message)? } else { Rest::None }
                    }
                    Some(piece) if said.contains_key(&piece.message) => continue,
                    _ => Rest::None,
                };
                joined += rest.bytes();
                tasks.push(Task::for_people(entry, of_it, rest));
                if joined > MAX_READ_BYTES {
                    break;
                }
            }
            let judged = judged_by(worker, chain.as_ref(), &whose, tasks)?;
            let judged: HashMap<Position, Fate> =
                judged.iter().map(|judged| (judged.part.position, Fate::of(judged))).collect();
            for (position, piece) in seen {
                let first = piece.and_then(|piece| said.get(&piece.message).copied().flatten());
                let Some(fate) = judged.get(&position).copied().or(first) else { continue };
                found.add(position, fate);
                if let Some(piece) = piece.filter(|piece| piece.is_first) {
                    said.insert(piece.message, Some(fate));
                }
            }
            if found.entries >= MAX_ENTRIES || began.elapsed() >= LONGEST {
                found.aborted = Some(at) <= last;
                break;
            }
        }
        Ok(found)
    }
}

/// Evaluates messages as a dry run.
///
/// # Errors
/// Fails with the reason if the filters cannot be called.
fn judged_by(
    worker: &mut Worker,
    chain: Option<&Pinned>,
    whose: &Whose,
    tasks: Vec<Task>,
) -> Result<Vec<Judged>, BrokerError> {
    let batch = judge(worker, For::People, chain, whose, tasks);
    match batch.paused {
        Some(paused) => Err(BrokerError::NotAllowed(format!("cannot evaluate messages: {}", paused.reason))),
        None => Ok(batch.judged),
    }
}
