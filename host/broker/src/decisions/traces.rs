//! Decisions as they are made, for people who follow them.
//!
//! Nobody waits for a follower: what it has no room for is counted and gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;
use tokio::sync::mpsc;
use weir_filter::{ClassName, TopicName};
use weir_store::MessagePlace;

use super::{Decision, Page};
use crate::error::BrokerError;

/// So many may follow at one time.
pub const MAX_TRACES: usize = 8;

/// Decisions that wait for a follower, of some 200 bytes each.
const MAX_WAITING: usize = 1024;

/// Which decisions somebody wants to see; all of them where nothing is said.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// About messages of this topic: all partitions, or the one that it names.
    pub topic: Option<TopicName>,
    /// For this subscription.
    pub subscription: Option<String>,
    /// By a chain that has this class.
    pub class: Option<ClassName>,
    /// One of so many; 0 and 1 are all.
    pub sample: u64,
}

/// A message that was judged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traced {
    /// The topic, partition and all.
    pub topic: TopicName,
    /// For which subscription.
    pub subscription: String,
    /// Where it lies.
    pub place: MessagePlace,
    /// Whether its entry has more than one.
    pub is_batched: bool,
    /// The id of a RocketMQ message. Then the local name of `topic` is its topic, and `subscription` is a group.
    pub rocketmq_id: Option<String>,
    /// What was decided.
    pub decision: Decision,
}

/// What somebody follows. Ends with its drop.
pub struct Trace {
    decisions: mpsc::Receiver<Traced>,
    lost: Arc<AtomicU64>,
}

impl Trace {
    /// The next decision; `None` when the broker is gone.
    pub async fn next(&mut self) -> Option<Traced> {
        self.decisions.recv().await
    }

    /// How many decisions there was no room for since this was asked the last time.
    pub fn lost(&self) -> u64 {
        self.lost.swap(0, Ordering::Relaxed)
    }
}

type IdOf<'a> = &'a dyn Fn(MessagePlace) -> Option<String>;

struct Follower {
    wanted: Wanted,
    /// Decisions that it wants, of which it gets a sample.
    seen: AtomicU64,
    decisions: mpsc::Sender<Traced>,
    lost: Arc<AtomicU64>,
}

/// All who follow.
#[derive(Default)]
pub(crate) struct Traces {
    all: RwLock<Vec<Follower>>,
    /// Whether there is any: so that a batch that nobody follows locks nothing.
    any: AtomicBool,
}

impl Traces {
    pub(crate) fn follow(&self, wanted: Wanted) -> Result<Trace, BrokerError> {
        let mut all = self.all.write();
        all.retain(|follower| !follower.decisions.is_closed());
        if all.len() >= MAX_TRACES {
            return Err(BrokerError::TooMany(format!("{MAX_TRACES} others follow decisions, no more may")));
        }
        let (sender, decisions) = mpsc::channel(MAX_WAITING);
        let lost = Arc::new(AtomicU64::new(0));
        all.push(Follower { wanted, seen: AtomicU64::new(0), decisions: sender, lost: Arc::clone(&lost) });
        self.any.store(true, Ordering::Relaxed);
        Ok(Trace { decisions, lost })
    }

    /// Hands on what was decided for a subscription. Waits for nobody.
    pub(crate) fn tell(&self, topic: &TopicName, subscription: &str, pages: &[Page]) {
        self.tell_with_ids(topic, subscription, pages, &|_| None);
    }

    /// Whether any trace is open.
    pub(super) fn is_followed(&self) -> bool {
        self.any.load(Ordering::Relaxed)
    }

    /// As [`tell`](Self::tell), with a function that gives each [`Traced::rocketmq_id`].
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
        // Whoever comes here next does it, if another one is at it.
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
    fn who_follows_gets_a_sample_of_what_is_wanted() {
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
    fn what_a_slow_follower_has_no_room_for_is_counted() {
        let (traces, topic) = (Traces::default(), TopicName::new("t").unwrap());
        let mut slow = traces.follow(Wanted::default()).unwrap();
        traces.tell(&topic, "s", &[page(2000)]);
        assert_eq!((slow.lost(), slow.lost()), (2000 - MAX_WAITING as u64, 0));
        assert_eq!(slow.decisions.try_recv().unwrap().place.index, 0);
        let others: Vec<Trace> = (1..MAX_TRACES).map(|_| traces.follow(Wanted::default()).unwrap()).collect();
        assert!(matches!(traces.follow(Wanted::default()), Err(BrokerError::TooMany(_))));
        drop((slow, others));
        traces.tell(&topic, "s", &[page(1)]);
        assert!(!traces.any.load(Ordering::Relaxed), "nobody is left");
    }
}
