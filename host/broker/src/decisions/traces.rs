//! Live traces of filter decisions.
//!
//! Dispatch never waits for a trace: records that do not fit in its buffer are dropped and counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;
use tokio::sync::mpsc;
use weir_filter::{ClassName, TopicName};
use weir_store::MessagePlace;

use super::{Decision, Page};
use crate::error::BrokerError;

/// Maximum number of concurrent traces.
pub const MAX_TRACES: usize = 8;

/// Capacity of a trace's buffer, in records of about 200 bytes.
const MAX_WAITING: usize = 1024;

/// Selects the decisions that a trace receives. A field that is `None` matches everything.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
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
pub struct Traced {
    /// The topic, including its partition suffix.
    pub topic: TopicName,
    /// The subscription for which the message was evaluated.
    pub subscription: String,
    /// The message's position and batch index.
    pub place: MessagePlace,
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
    decisions: mpsc::Receiver<Traced>,
    lost: Arc<AtomicU64>,
}

impl Trace {
    /// Returns the next decision, or `None` once the broker has been dropped.
    pub async fn next(&mut self) -> Option<Traced> {
        self.decisions.recv().await
    }

    /// Returns the number of decisions dropped since the previous call because the buffer was full.
    pub fn lost(&self) -> u64 {
        self.lost.swap(0, Ordering::Relaxed)
    }
}

type IdOf<'a> = &'a dyn Fn(MessagePlace) -> Option<String>;

struct Follower {
    wanted: Wanted,
    /// Number of decisions that matched the query, before sampling.
    seen: AtomicU64,
    decisions: mpsc::Sender<Traced>,
    lost: Arc<AtomicU64>,
}

/// The open traces.
#[derive(Default)]
pub(crate) struct Traces {
    all: RwLock<Vec<Follower>>,
    /// Whether any trace is open, so that untraced batches take no lock.
    any: AtomicBool,
}

impl Traces {
    pub(crate) fn follow(&self, wanted: Wanted) -> Result<Trace, BrokerError> {
        let mut all = self.all.write();
        all.retain(|follower| !follower.decisions.is_closed());
        if all.len() >= MAX_TRACES {
            return Err(BrokerError::TooMany(format!(
                "cannot open another trace: the limit of {MAX_TRACES} concurrent traces is reached"
            )));
        }
        let (sender, decisions) = mpsc::channel(MAX_WAITING);
        let lost = Arc::new(AtomicU64::new(0));
        all.push(Follower { wanted, seen: AtomicU64::new(0), decisions: sender, lost: Arc::clone(&lost) });
        self.any.store(true, Ordering::Relaxed);
        Ok(Trace { decisions, lost })
    }

    /// Sends a subscription's decisions to the open traces without blocking.
    pub(crate) fn tell(&self, topic: &TopicName, subscription: &str, pages: &[Page]) {
        self.tell_with_ids(topic, subscription, pages, &|_| None);
    }

    /// Returns whether any trace is open.
    pub(super) fn is_followed(&self) -> bool {
        self.any.load(Ordering::Relaxed)
    }

    /// Like [`publish`](Self::publish), with a function that supplies each [`TraceRecord::rocketmq_id`].
    pub(super) fn tell_with_ids(&self, topic: &TopicName, subscription: &str, pages: &[Page], id: IdOf<'_>) {
        if !self.is_followed() {
            return;
        }
        let all = self.all.read();
        for follower in all.iter().filter(|follower| follower.wants(topic, subscription)) {
            pages.iter().for_each(|page| follower.tell(topic, subscription, page, id));
        }
        let is_stale = all.iter().any(|follower| follower.decisions.is_closed());
        drop(all);
        // If the lock is contended, a later call removes the closed traces.
        if is_stale && let Some(mut all) = self.all.try_write() {
            all.retain(|follower| !follower.decisions.is_closed());
            self.any.store(!all.is_empty(), Ordering::Relaxed);
        }
    }
}

impl Follower {
    fn wants(&self, topic: &TopicName, subscription: &str) -> bool {
        let Wanted { topic: of, subscription: to, .. } = &self.wanted;
        of.as_ref().is_none_or(|of| of == topic || *of == topic.base())
            && to.as_ref().is_none_or(|to| to == subscription)
    }

    fn tell(&self, topic: &TopicName, subscription: &str, page: &Page, id: IdOf<'_>) {
        let Wanted { class, sample, .. } = &self.wanted;
        if class.as_ref().is_some_and(|class| page.filters.iter().all(|filter| filter.class != *class)) {
            return;
        }
        let sample = (*sample).max(1);
        let before = self.seen.fetch_add(u64::from(page.rows), Ordering::Relaxed);
        let is_sampled = |row: u32| (before + u64::from(row)).is_multiple_of(sample);
        for judged in page.all().filter(|judged| is_sampled(judged.row)) {
            let Ok(room) = self.decisions.try_reserve() else {
                self.lost.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            room.send(Traced {
                topic: topic.clone(),
                subscription: subscription.to_owned(),
                place: judged.place,
                is_batched: judged.is_batched,
                rocketmq_id: id(judged.place),
                decision: page.decided(judged.row, judged.code),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_filter::Outcome;
    use weir_store::Position;

    use super::super::tests::filters;
    use super::*;
    use crate::subscription::Indexes;

    fn page(messages: u32) -> Page {
        let mut page = Page::new(&filters(&["a.A", "a.B"]));
        page.entry(Position { ledger: 1, entry: 0 }, &Indexes::All, messages);
        (0..messages).for_each(|_| page.outcome(&Outcome::Reject, 1));
        page
    }

    #[test]
    fn trace_receives_a_sample_of_matching_decisions() {
        let traces = Traces::default();
        let topic = |name: &str| TopicName::new(name).unwrap();
        let wanted = |class: &str| Wanted {
            topic: Some(topic("t")),
            subscription: Some("s".to_owned()),
            class: Some(ClassName::new(class).unwrap()),
            sample: 10,
        };
        let (mut one, mut other) =
            (traces.follow(wanted("a.B")).unwrap(), traces.follow(wanted("a.C")).unwrap());
        for (name, subscription) in [("t", "s"), ("t-partition-3", "s"), ("t", "other"), ("u", "s")] {
            traces.tell(&topic(name), subscription, &[page(7), page(13)]);
        }
        let mut found = Vec::new();
        while let Ok(traced) = one.decisions.try_recv() {
            assert_eq!(traced.decision.by, Some(1));
            found.push((traced.topic.partition(), traced.place.index));
        }
        assert_eq!(found, [(None, 0), (None, 3), (Some(3), 0), (Some(3), 3)]);
        assert!(other.decisions.try_recv().is_err());
    }

    #[test]
    fn slow_trace_drops_and_counts_overflow() {
        let (traces, topic) = (Traces::default(), TopicName::new("t").unwrap());
        let mut slow = traces.follow(Wanted::default()).unwrap();
        traces.tell(&topic, "s", &[page(2000)]);
        assert_eq!((slow.lost(), slow.lost()), (2000 - MAX_WAITING as u64, 0));
        assert_eq!(slow.decisions.try_recv().unwrap().place.index, 0);
        let others: Vec<Trace> = (1..MAX_TRACES).map(|_| traces.follow(Wanted::default()).unwrap()).collect();
        assert!(matches!(traces.follow(Wanted::default()), Err(BrokerError::TooMany(_))));
        drop((slow, others));
        traces.tell(&topic, "s", &[page(1)]);
        assert!(!traces.any.load(Ordering::Relaxed), "no trace is open");
    }
}
