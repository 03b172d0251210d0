//! Message deduplication: an entry that a producer resends because it missed the receipt is stored only once.
//!
//! The highest stored sequence id is tracked per producer name. A snapshot is persisted periodically, with
//! the position that it covers, and later entries are replayed when the topic is loaded. The state is
//! therefore exact after a crash, without a write per entry. Ledgers are retained until the snapshot covers
//! them.
//!
//! A batch that starts with duplicates and continues with new messages is stored whole. Nothing is lost,
//! whereas Pulsar drops the new messages.
//!
//! Source: Pulsar `MessageDeduplication`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use weir_store::{Position, Records, TopicId};

use super::Core;
use crate::decoder::Sequence;
use crate::error::BrokerError;
use crate::subscription::next;

const SEQUENCES: &str = "sequence-ids";

/// A snapshot is written after this many entries, or after four times the number of producers if that is
/// larger. Pulsar: `brokerDeduplicationEntriesInterval`.
const BETWEEN_WRITES: usize = 1_000;

/// Maximum number of producers tracked per topic. The least recently active are evicted. Pulsar:
/// `brokerDeduplicationMaxNumberOfProducers`.
const MAX_REMEMBERED: usize = 10_000;

/// Limits for each read of the replay when a topic is loaded.
const READ_ENTRIES: usize = 256;
const READ_BYTES: usize = 4 << 20;

/// The deduplication state of a topic.
#[derive(Default)]
pub(crate) struct Sequences {
    /// Checked for every entry. The other fields are used only if it is set.
    is_on: AtomicBool,
    /// Serializes enabling, disabling and snapshot writes. Held across disk I/O, on blocking threads. While
    /// deduplication is enabled, it holds the guard that stops the writer task.
    ///
    /// Lock order: `change_lock`, then `state`.
    changing: Mutex<Option<DropGuard>>,
    /// Held briefly.
    known: Mutex<Known>,
    /// `snapshot_due` wakes the writer task. `settled` is notified when a producer has no appends in flight,
    /// or deduplication is disabled.
    unwritten: Notify,
    settled: Notify,
}

#[derive(Default)]
struct Known {
    producers: BTreeMap<String, Sent>,
    /// The last entry that this state covers.
    up_to: Option<Position>,
    /// The last entry that the persisted snapshot covers.
    written: Option<Position>,
    /// Entries since the last snapshot.
    unwritten: usize,
    /// A logical clock that advances with each entry.
    now: u64,
}

#[derive(Default)]
struct Sent {
    /// The highest stored sequence id.
    last: Option<u64>,
    under_way: usize,
    /// The logical time of the producer's last entry.
    at: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Row {
    up_to: Option<Position>,
    last: BTreeMap<String, u64>,
}

impl Known {
    fn store(&mut self, producer: String, last: u64) {
        self.now += 1;
        let sent = self.producers.entry(producer).or_default();
        sent.last = sent.last.max(Some(last));
        sent.at = self.now;
        if self.producers.len() > MAX_REMEMBERED + MAX_REMEMBERED / 10 {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let mut times: Vec<u64> = self.producers.values().map(|sent| sent.at).collect();
        times.sort_unstable();
        let first_kept = times[times.len() - MAX_REMEMBERED];
        self.producers.retain(|_, sent| sent.at >= first_kept || sent.under_way > 0);
    }

    /// Replaces `state` with `self`, preserving the in-flight counts, because those appends will still
    /// complete and are waited for.
    fn replace(mut self, known: &mut Self) {
        for (name, sent) in std::mem::take(&mut known.producers) {
            if sent.under_way > 0 {
                self.producers.entry(name).or_default().under_way = sent.under_way;
            }
        }
        *known = self;
    }

    fn row(&self) -> Row {
        let last = self.producers.iter().filter_map(|(name, sent)| Some((name.clone(), sent.last?)));
        Row { up_to: self.up_to, last: last.collect() }
    }
}

fn key(topic: TopicId) -> String {
    format!("{:016x}", topic.0)
}

/// Deletes a topic's deduplication snapshot.
pub(super) fn forget(records: &Records, topic: TopicId) -> Result<(), BrokerError> {
    Ok(records.delete_all(SEQUENCES, &key(topic))?)
}

impl Sequences {
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Records that an entry of this producer is about to be queued.
    pub(crate) fn queue(&self, producer: &str) {
        let mut known = self.known.lock();
        match known.producers.get_mut(producer) {
            Some(sent) => sent.under_way += 1,
            None => {
                let sent = Sent { under_way: 1, ..Sent::default() };
                known.producers.insert(producer.to_owned(), sent);
            }
        }
    }

    /// Records the result of an append. Must be called for all entries, in storage order.
    pub(crate) fn queued(&self, producer: &str, sequence: Option<Sequence>, position: Option<Position>) {
        let mut known = self.known.lock();
        if let Some(position) = position {
            known.up_to = known.up_to.max(Some(position));
            known.unwritten += 1;
            if let Some(sequence) = sequence.filter(|sequence| sequence.is_whole) {
                known.store(producer.to_owned(), sequence.last);
            }
            if known.unwritten >= BETWEEN_WRITES.max(4 * known.producers.len()) {
                self.unwritten.notify_one();
            }
        }
        if let Some(sent) = known.producers.get_mut(producer) {
            sent.under_way = sent.under_way.saturating_sub(1);
            if sent.under_way == 0 {
                self.settled.notify_waiters();
            }
        }
    }

    /// Returns a producer's highest stored sequence id, after its in-flight appends have finished.
    pub(crate) async fn last_of(&self, producer: &str) -> Option<u64> {
        loop {
            let settled = self.settled.notified();
            if !self.is_on() {
                return None;
            }
            match self.known.lock().producers.get(producer) {
                None => return None,
                Some(Sent { under_way: 0, last, .. }) => return *last,
                Some(_) => {}
            }
            settled.await;
        }
    }
}

impl Core {
    /// Enables or disables deduplication according to the current policy. Blocks on disk I/O.
    pub(crate) fn deduplicate(self: &Arc<Self>) -> Result<(), BrokerError> {
        let sequences = &self.sequences;
        let mut writing = sequences.changing.lock();
        // Read the policy under the lock, so that the later of two concurrent changes wins.
        let on = self.engine.policies.rule(&self.name).deduplication;
        if self.passing.is_some() || on == sequences.is_on() {
            return Ok(());
        }
        let (records, key) = (&self.engine.records, key(self.id));
        if !on {
            // Delete first: if that fails, deduplication stays enabled and a later call disables it.
            records.delete_all(SEQUENCES, &key)?;
            sequences.is_on.store(false, Ordering::Release);
            Known::default().replace(&mut sequences.known.lock());
            *writing = None;
            sequences.settled.notify_waiters();
            return Ok(());
        }
        let mut known = Known::default();
        match records.get::<Row>(SEQUENCES, &key)? {
            // Without a snapshot, tracking starts with the next entry.
            None => {
                known.up_to = *self.last.borrow();
                records.put(SEQUENCES, &key, &known.row())?;
            }
            Some(row) => {
                known.up_to = row.up_to;
                known.producers = row
                    .last
                    .into_iter()
                    .map(|(name, last)| (name, Sent { last: Some(last), ..Sent::default() }))
                    .collect();
                self.read_again(&mut known)?;
            }
        }
        known.written = known.up_to;
        known.replace(&mut sequences.known.lock());
        sequences.is_on.store(true, Ordering::Release);
        let stop = self.engine.stop.child_token();
        self.engine.tasks.spawn(keep_written(Arc::clone(self), stop.clone()));
        *writing = Some(stop.drop_guard());
        Ok(())
    }

    /// Replays the entries stored after the last snapshot.
    fn read_again(&self, known: &mut Known) -> Result<(), BrokerError> {
        loop {
            let from = known.up_to.map_or(Position { ledger: 0, entry: 0 }, next);
            let entries = self.log.lend(self.id, from, READ_ENTRIES, READ_BYTES)?;
            let Some(last) = entries.last() else { return Ok(()) };
            known.up_to = Some(last.position);
            known.unwritten += entries.len();
            for entry in entries {
                if let Some((producer, sequence)) = self.engine.decoder.sequence(&entry.bytes)
                    && sequence.is_whole
                {
                    known.store(producer, sequence.last);
                }
            }
        }
    }

    /// Writes a snapshot, and returns the position up to which deduplication no longer needs the entries.
    /// Returns `None` if deduplication is disabled. Blocks on disk I/O.
    pub(crate) fn write_sequences(&self) -> Result<Option<Option<Position>>, BrokerError> {
        let _one_at_a_time = self.sequences.changing.lock();
        if !self.sequences.is_on() {
            return Ok(None);
        }
        let (row, unwritten) = {
            let known = self.sequences.known.lock();
            if known.unwritten == 0 {
                return Ok(Some(known.written));
            }
            (known.row(), known.unwritten)
        };
        self.engine.records.put(SEQUENCES, &key(self.id), &row)?;
        let mut known = self.sequences.known.lock();
        known.unwritten = known.unwritten.saturating_sub(unwritten);
        known.written = known.written.max(row.up_to);
        Ok(Some(known.written))
    }
}

/// Writes a snapshot whenever one is due, until the topic closes or `stop` is cancelled.
async fn keep_written(core: Arc<Core>, stop: CancellationToken) {
    let mut end = core.end.subscribe();
    loop {
        tokio::select! {
            () = core.sequences.unwritten.notified() => {}
            () = stop.cancelled() => return,
            _ = end.wait_for(|end| *end != super::End::Open) => return,
        }
        match core.blocking("writing sequence ids", |core| core.write_sequences()).await {
            Ok(None) => return,
            Ok(Some(_)) => {}
            // The next entries trigger another attempt.
            Err(error) => {
                tracing::warn!(topic = %core.name, %error, "failed to persist sequence ids; will retry");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_the_least_recently_active_producers() {
        let mut known = Known::default();
        let busy = Sent { under_way: 1, ..Sent::default() };
        known.producers.insert("busy".to_owned(), busy);
        for n in 0..3 * MAX_REMEMBERED as u64 {
            known.store(format!("p{n}"), n);
            known.store("often".to_owned(), n);
        }
        assert!(known.producers.len() <= MAX_REMEMBERED + MAX_REMEMBERED / 10);
        let last = format!("p{}", 3 * MAX_REMEMBERED - 1);
        assert!(["busy", "often", last.as_str()].iter().all(|name| known.producers.contains_key(*name)));
        assert!(!known.producers.contains_key("p0"));
    }
}
