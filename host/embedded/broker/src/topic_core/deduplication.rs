//! Message deduplication: an entry that a producer resends because it missed the receipt is stored only once.
//!
//! The highest stored sequence id is tracked per producer name. A snapshot is persisted periodically, with
//! the position that it covers, and later entries are replayed when the topic is loaded. The state is
//! therefore exact after a crash, without a write per entry. Ledgers are retained until the snapshot covers
//! them.
//!
//! An entry is a duplicate if its last sequence id is not above the highest one queued for its producer name.
//! Its receipt has no position, and follows the original's because receipts are sent in order.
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
use weir_pipeline::Sequence;
use weir_store::{Records, TopicId};
use weir_types::Position;
use weir_types::position::next;

use super::{TopicCore, TopicLifecycle, topic_key};
use crate::error::BrokerError;

const SEQUENCES: &str = "sequence-ids";

/// A snapshot is written after this many entries, or after four times the number of producers if that is
/// larger. Pulsar: `brokerDeduplicationEntriesInterval`.
const SNAPSHOT_INTERVAL_ENTRIES: usize = 1_000;

/// Maximum number of producers tracked per topic. The least recently active are evicted. Pulsar:
/// `brokerDeduplicationMaxNumberOfProducers`.
const MAX_TRACKED_PRODUCERS: usize = 10_000;

/// Limits for each read of the replay when a topic is loaded.
const READ_ENTRIES: usize = 256;
const READ_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Deduplicator {
    /// Checked for every entry. The other fields are used only if it is set.
    is_enabled: AtomicBool,
    /// Serializes enabling, disabling and snapshot writes. Held across disk I/O, on blocking threads. While
    /// deduplication is enabled, it holds the guard that stops the writer task.
    ///
    /// Lock order: `change_lock`, then `state`.
    change_lock: Mutex<Option<DropGuard>>,
    /// Held briefly.
    state: Mutex<DeduplicationState>,
    /// `snapshot_due` wakes the writer task. `settled` is notified when a producer has no appends in flight,
    /// or deduplication is disabled.
    snapshot_due: Notify,
    settled: Notify,
}

#[derive(Default)]
struct DeduplicationState {
    producers: BTreeMap<String, ProducerSequence>,
    /// The last entry that this state covers.
    up_to: Option<Position>,
    /// The last entry that the persisted snapshot covers.
    written: Option<Position>,
    /// Entries since the last snapshot.
    unwritten: usize,
    /// A logical clock that advances with each entry.
    clock: u64,
}

#[derive(Default)]
struct ProducerSequence {
    /// The highest stored sequence id.
    last: Option<u64>,
    in_flight: usize,
    /// The logical time of the producer's last entry.
    last_active: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct DeduplicationSnapshot {
    up_to: Option<Position>,
    last: BTreeMap<String, u64>,
}

impl DeduplicationState {
    fn store(&mut self, producer: String, last: u64) {
        self.clock += 1;
        let tracked = self.producers.entry(producer).or_default();
        tracked.last = tracked.last.max(Some(last));
        tracked.last_active = self.clock;
        if self.producers.len() > MAX_TRACKED_PRODUCERS + MAX_TRACKED_PRODUCERS / 10 {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        let mut times: Vec<u64> = self.producers.values().map(|tracked| tracked.last_active).collect();
        times.sort_unstable();
        let cutoff = times[times.len() - MAX_TRACKED_PRODUCERS];
        self.producers.retain(|_, tracked| tracked.last_active >= cutoff || tracked.in_flight > 0);
    }

    /// Replaces `state` with `self`, preserving the in-flight counts, because those appends will still
    /// complete and are waited for.
    fn replace(mut self, state: &mut Self) {
        for (name, tracked) in std::mem::take(&mut state.producers) {
            if tracked.in_flight > 0 {
                self.producers.entry(name).or_default().in_flight = tracked.in_flight;
            }
        }
        *state = self;
    }

    fn snapshot(&self) -> DeduplicationSnapshot {
        let last = self.producers.iter().filter_map(|(name, tracked)| Some((name.clone(), tracked.last?)));
        DeduplicationSnapshot { up_to: self.up_to, last: last.collect() }
    }
}

pub(crate) fn delete_snapshot(records: &Records, topic: TopicId) -> Result<(), BrokerError> {
    Ok(records.delete_all(SEQUENCES, &topic_key(topic))?)
}

impl Deduplicator {
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Records that an entry of this producer is about to be queued.
    pub(crate) fn begin_append(&self, producer: &str) {
        let mut state = self.state.lock();
        match state.producers.get_mut(producer) {
            Some(tracked) => tracked.in_flight += 1,
            None => {
                let tracked = ProducerSequence { in_flight: 1, ..ProducerSequence::default() };
                state.producers.insert(producer.to_owned(), tracked);
            }
        }
    }

    /// Records the result of an append. Must be called for all entries, in storage order.
    pub(crate) fn finish_append(
        &self,
        producer: &str,
        sequence: Option<Sequence>,
        position: Option<Position>,
    ) {
        let mut state = self.state.lock();
        if let Some(position) = position {
            state.up_to = state.up_to.max(Some(position));
            state.unwritten += 1;
            if let Some(sequence) = sequence.filter(|sequence| sequence.is_complete) {
                state.store(producer.to_owned(), sequence.last);
            }
            if state.unwritten >= SNAPSHOT_INTERVAL_ENTRIES.max(4 * state.producers.len()) {
                self.snapshot_due.notify_one();
            }
        }
        if let Some(tracked) = state.producers.get_mut(producer) {
            tracked.in_flight = tracked.in_flight.saturating_sub(1);
            if tracked.in_flight == 0 {
                self.settled.notify_waiters();
            }
        }
    }

    /// Returns a producer's highest stored sequence id, after its in-flight appends have finished.
    pub(crate) async fn last_sequence_id(&self, producer: &str) -> Option<u64> {
        loop {
            let settled = self.settled.notified();
            if !self.is_enabled() {
                return None;
            }
            match self.state.lock().producers.get(producer) {
                None => return None,
                Some(ProducerSequence { in_flight: 0, last, .. }) => return *last,
                Some(_) => {}
            }
            settled.await;
        }
    }
}

impl TopicCore {
    /// Enables or disables deduplication according to the current policy. Blocks on disk I/O.
    pub(crate) fn apply_deduplication_policy(self: &Arc<Self>) -> Result<(), BrokerError> {
        let deduplicator = &self.deduplicator;
        let mut writer_guard = deduplicator.change_lock.lock();
        // Read the policy under the lock, so that the later of two concurrent changes wins.
        let enabled = self.context.policies.rule(&self.name).deduplication;
        if self.non_persistent.is_some() || enabled == deduplicator.is_enabled() {
            return Ok(());
        }
        let (records, key) = (&self.context.records, topic_key(self.id));
        if !enabled {
            // Delete first: if that fails, deduplication stays enabled and a later call disables it.
            records.delete_all(SEQUENCES, &key)?;
            deduplicator.is_enabled.store(false, Ordering::Release);
            DeduplicationState::default().replace(&mut deduplicator.state.lock());
            *writer_guard = None;
            deduplicator.settled.notify_waiters();
            return Ok(());
        }
        let mut state = DeduplicationState::default();
        match records.get::<DeduplicationSnapshot>(SEQUENCES, &key)? {
            // Without a snapshot, tracking starts with the next entry.
            None => {
                state.up_to = *self.last.borrow();
                records.put(SEQUENCES, &key, &state.snapshot())?;
            }
            Some(snapshot) => {
                state.up_to = snapshot.up_to;
                for (name, last) in snapshot.last {
                    state.producers.entry(name).or_default().last = Some(last);
                }
                self.replay_after_snapshot(&mut state)?;
            }
        }
        state.written = state.up_to;
        state.replace(&mut deduplicator.state.lock());
        deduplicator.is_enabled.store(true, Ordering::Release);
        let stop = self.context.stop.child_token();
        self.context.tasks.spawn(run_writer(Arc::clone(self), stop.clone()));
        *writer_guard = Some(stop.drop_guard());
        Ok(())
    }

    fn replay_after_snapshot(&self, state: &mut DeduplicationState) -> Result<(), BrokerError> {
        loop {
            let from = state.up_to.map_or(Position { ledger: 0, entry: 0 }, next);
            let entries = self.log.read_shared(self.id, from, READ_ENTRIES, READ_BYTES)?;
            let Some(last) = entries.last() else { return Ok(()) };
            state.up_to = Some(last.position);
            state.unwritten += entries.len();
            for entry in entries {
                if let Some((producer, sequence)) = self.context.decoder.sequence(&entry.bytes)
                    && sequence.is_complete
                {
                    state.store(producer, sequence.last);
                }
            }
        }
    }

    /// Writes a snapshot, and returns the position up to which deduplication no longer needs the entries.
    /// Returns `None` if deduplication is disabled. Blocks on disk I/O.
    pub(crate) fn write_deduplication_snapshot(&self) -> Result<Option<Option<Position>>, BrokerError> {
        let _guard = self.deduplicator.change_lock.lock();
        if !self.deduplicator.is_enabled() {
            return Ok(None);
        }
        let (snapshot, unwritten) = {
            let state = self.deduplicator.state.lock();
            if state.unwritten == 0 {
                return Ok(Some(state.written));
            }
            (state.snapshot(), state.unwritten)
        };
        self.context.records.put(SEQUENCES, &topic_key(self.id), &snapshot)?;
        let mut state = self.deduplicator.state.lock();
        state.unwritten = state.unwritten.saturating_sub(unwritten);
        state.written = state.written.max(snapshot.up_to);
        Ok(Some(state.written))
    }
}

/// Writes a snapshot whenever one is due, until the topic closes or `stop` is cancelled.
async fn run_writer(core: Arc<TopicCore>, stop: CancellationToken) {
    let mut end = core.lifecycle.subscribe();
    loop {
        tokio::select! {
            () = core.deduplicator.snapshot_due.notified() => {}
            () = stop.cancelled() => return,
            _ = end.wait_for(|end| *end != TopicLifecycle::Open) => return,
        }
        match core.blocking("writing sequence ids", |core| core.write_deduplication_snapshot()).await {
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
        let mut state = DeduplicationState::default();
        let busy = ProducerSequence { in_flight: 1, ..ProducerSequence::default() };
        state.producers.insert("busy".to_owned(), busy);
        for n in 0..3 * MAX_TRACKED_PRODUCERS as u64 {
            state.store(format!("p{n}"), n);
            state.store("often".to_owned(), n);
        }
        assert!(state.producers.len() <= MAX_TRACKED_PRODUCERS + MAX_TRACKED_PRODUCERS / 10);
        let last = format!("p{}", 3 * MAX_TRACKED_PRODUCERS - 1);
        assert!(["busy", "often", last.as_str()].iter().all(|name| state.producers.contains_key(*name)));
        assert!(!state.producers.contains_key("p0"));
    }
}
