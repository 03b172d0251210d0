//! Live traces of filter decisions.
//!
//! Dispatch never waits for a trace: records that do not fit in its buffer are dropped and counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;
use tokio::sync::mpsc;
use weir_types::{ClassName, MessagePosition, TopicName};

use super::{BatchRecord, Decision, EntryRun};
use crate::error::ToolError;

/// Maximum number of concurrent traces.
pub const MAX_TRACES: usize = 8;

/// Capacity of a trace's buffer, in records of about 200 bytes. Further records are dropped and counted.
const BUFFER_CAPACITY: usize = 1024;

/// Selects the decisions that a trace receives. A field that is `None` matches everything.
#[derive(Clone, Debug, Default)]
pub struct TraceQuery {
    /// The topic. A base name matches all its partitions.
    pub topic: Option<TopicName>,
    /// The subscription.
    pub subscription: Option<String>,
    /// A class that the filter chain must contain.
    pub class: Option<ClassName>,
    /// Report one in this many decisions. 0 and 1 report all.
    pub sample: u64,
}

/// A traced decision about one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceRecord {
    /// The topic, including its partition suffix.
    pub topic: TopicName,
    /// The subscription for which the message was evaluated.
    pub subscription: String,
    /// The message's position and batch index.
    pub location: MessagePosition,
    /// Whether the entry holds more than one message.
    pub is_batched: bool,
    /// The id of a RocketMQ message. If set, the local name of `topic` is the RocketMQ topic and
    /// `subscription` is a group.
    pub rocketmq_id: Option<String>,
    /// The decision.
    pub decision: Decision,
}

/// A stream of filter decisions. Dropping it ends the trace.
pub struct Trace {
    decisions: mpsc::Receiver<TraceRecord>,
    dropped: Arc<AtomicU64>,
}

impl Trace {
    /// Returns the next decision, or `None` once the broker has been dropped.
    pub async fn next(&mut self) -> Option<TraceRecord> {
        self.decisions.recv().await
    }

    /// Returns the number of decisions dropped since the previous call because the buffer was full.
    pub fn dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }
}

type IdLookup<'a> = &'a dyn Fn(MessagePosition) -> Option<String>;

struct TraceSink {
    query: TraceQuery,
    /// Number of decisions that matched the query, before sampling.
    matched: AtomicU64,
    decisions: mpsc::Sender<TraceRecord>,
    dropped: Arc<AtomicU64>,
}

/// The open traces.
#[derive(Default)]
pub struct Traces {
    sinks: RwLock<Vec<TraceSink>>,
    /// Whether any trace is open, so that untraced batches take no lock.
    has_sinks: AtomicBool,
}

impl Traces {
    pub(crate) fn open(&self, query: TraceQuery) -> Result<Trace, ToolError> {
        let mut sinks = self.sinks.write();
        sinks.retain(|sink| !sink.decisions.is_closed());
        if sinks.len() >= MAX_TRACES {
            return Err(ToolError::TooMany(format!(
                "cannot open another trace: the limit of {MAX_TRACES} concurrent traces is reached"
            )));
        }
        let (decisions, receiver) = mpsc::channel(BUFFER_CAPACITY);
        let trace = Trace { decisions: receiver, dropped: Arc::default() };
        sinks.push(TraceSink {
            query,
            matched: AtomicU64::new(0),
            decisions,
            dropped: Arc::clone(&trace.dropped),
        });
        self.has_sinks.store(true, Ordering::Relaxed);
        Ok(trace)
    }

    /// Sends a subscription's decisions to the open traces without blocking.
    pub fn publish(&self, topic: &TopicName, subscription: &str, records: &[BatchRecord]) {
        self.publish_with_ids(topic, subscription, records, &|_| None);
    }

    pub(super) fn is_active(&self) -> bool {
        self.has_sinks.load(Ordering::Relaxed)
    }

    /// Like [`publish`](Self::publish), with a function that supplies each [`TraceRecord::rocketmq_id`].
    pub(super) fn publish_with_ids(
        &self,
        topic: &TopicName,
        subscription: &str,
        records: &[BatchRecord],
        id: IdLookup<'_>,
    ) {
        if !self.is_active() {
            return;
        }
        let sinks = self.sinks.read();
        for sink in sinks.iter().filter(|sink| sink.matches(topic, subscription)) {
            records.iter().for_each(|record| sink.publish(topic, subscription, record, id));
        }
        let is_stale = sinks.iter().any(|sink| sink.decisions.is_closed());
        drop(sinks);
        // If the lock is contended, a later call removes the closed traces.
        if is_stale && let Some(mut sinks) = self.sinks.try_write() {
            sinks.retain(|sink| !sink.decisions.is_closed());
            self.has_sinks.store(!sinks.is_empty(), Ordering::Relaxed);
        }
    }
}

impl TraceSink {
    fn matches(&self, topic: &TopicName, subscription: &str) -> bool {
        let TraceQuery { topic: query_topic, subscription: query_subscription, .. } = &self.query;
        query_topic.as_ref().is_none_or(|query_topic| query_topic == topic || *query_topic == topic.base())
            && query_subscription.as_ref().is_none_or(|query_subscription| query_subscription == subscription)
    }

    fn publish(&self, topic: &TopicName, subscription: &str, record: &BatchRecord, id: IdLookup<'_>) {
        let TraceQuery { class, sample, .. } = &self.query;
        if class.as_ref().is_some_and(|class| record.filters.iter().all(|filter| filter.class != *class)) {
            return;
        }
        let sample = (*sample).max(1);
        let before = self.matched.fetch_add(u64::from(record.rows), Ordering::Relaxed);
        let is_sampled = |row: u32| (before + u64::from(row)).is_multiple_of(sample);
        let messages = record.runs.iter().flat_map(EntryRun::messages).zip(record.codes());
        for (row, ((location, is_batched), code)) in (0..).zip(messages).filter(|(row, _)| is_sampled(*row)) {
            let Ok(permit) = self.decisions.try_reserve() else {
                self.dropped.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            permit.send(TraceRecord {
                topic: topic.clone(),
                subscription: subscription.to_owned(),
                location,
                is_batched,
                rocketmq_id: id(location),
                decision: record.decode_decision(row, code),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_filter::Outcome;
    use weir_types::Position;

    use super::super::tests::filters;
    use super::*;
    use weir_pipeline::Indexes;

    fn record(messages: u32) -> BatchRecord {
        let mut record = BatchRecord::new(&filters(&["a.A", "a.B"]));
        record.push_entry(Position { ledger: 1, entry: 0 }, &Indexes::All, messages);
        (0..messages).for_each(|_| record.outcome(&Outcome::Reject, 1));
        record
    }

    #[test]
    fn trace_receives_a_sample_of_matching_decisions() {
        let traces = Traces::default();
        let topic = |name: &str| TopicName::new(name).unwrap();
        let query = |class: &str| TraceQuery {
            topic: Some(topic("t")),
            subscription: Some("s".to_owned()),
            class: Some(ClassName::new(class).unwrap()),
            sample: 10,
        };
        let (mut one, mut other) = (traces.open(query("a.B")).unwrap(), traces.open(query("a.C")).unwrap());
        for (name, subscription) in [("t", "s"), ("t-partition-3", "s"), ("t", "other"), ("u", "s")] {
            traces.publish(&topic(name), subscription, &[record(7), record(13)]);
        }
        let mut found = Vec::new();
        while let Ok(traced) = one.decisions.try_recv() {
            assert_eq!(traced.decision.decided_by, Some(1));
            found.push((traced.topic.partition(), traced.location.index));
        }
        assert_eq!(found, [(None, 0), (None, 3), (Some(3), 0), (Some(3), 3)]);
        assert!(other.decisions.try_recv().is_err());
    }

    #[test]
    fn slow_trace_drops_and_counts_overflow() {
        let (traces, topic) = (Traces::default(), TopicName::new("t").unwrap());
        let mut slow = traces.open(TraceQuery::default()).unwrap();
        traces.publish(&topic, "s", &[record(2000)]);
        assert_eq!((slow.dropped(), slow.dropped()), (2000 - BUFFER_CAPACITY as u64, 0));
        assert_eq!(slow.decisions.try_recv().unwrap().location.index, 0);
        let others: Vec<Trace> =
            (1..MAX_TRACES).map(|_| traces.open(TraceQuery::default()).unwrap()).collect();
        assert!(matches!(traces.open(TraceQuery::default()), Err(ToolError::TooMany(_))));
        drop((slow, others));
        traces.publish(&topic, "s", &[record(1)]);
        assert!(!traces.has_sinks.load(Ordering::Relaxed), "no trace is open");
    }
}
