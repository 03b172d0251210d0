//! The properties that the cluster stores with durable subscriptions. The cluster does not announce their changes, so the
//! gateway reads them again and again, within one [`Budget`].
//!
//! A caller names the earliest time at which its request may have begun, and shares any request since then. Where several
//! subscriptions of a topic need reads, one request for the topic's statistics serves them all.

mod budget;
mod requests;
mod rights;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, watch};
use weir_filter::consumer_filter::text_in;
use weir_pulsar_common::RequestError;
use weir_types::{Position, TopicName};

pub(crate) use self::budget::Budget;
use self::budget::Lane;
use self::requests::{failure, is_limited, metered, of_topic};
pub(crate) use self::requests::{find_properties, is_denied, unanswered};
pub(crate) use self::rights::ConsumerCredentials;
use self::rights::Rights;
use super::departures::Departures;
use crate::Gateway;
use crate::cluster::rest::Rest;
use crate::cluster::unavailable;

/// Time for which an answer is fresh.
const LIFETIME: Duration = Duration::from_secs(5);

/// The age at which a use of an answer, or of a failure, starts the next read in the background.
const REFRESH_AGE: Duration = Duration::from_secs(4);
const RETRY_AGE: Duration = Duration::from_secs(1);

/// Time after which a read counts as unanswered.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);

/// The least time between the requests for one subscription, except those for new consumers.
const PACE: Duration = Duration::from_millis(50);

/// The least time between the reads that look for an added filter: for one subscription, and for all.
const WATCH_AGE: Duration = Duration::from_secs(10);
const WATCH_PACE: Duration = Duration::from_millis(500);

/// That time after the cluster has denied a read, which it logs.
const DENIED_WATCH_AGE: Duration = Duration::from_secs(60);

/// A topic's statistics are not worth their size if they have more subscriptions than this for each one that needs them.
const MAX_SURPLUS: usize = 8;

/// Time for which statistics that were too large, or have failed, are not requested again.
const SHARING_BREAK: Duration = Duration::from_secs(60);

pub(crate) type Properties = BTreeMap<String, String>;
pub(super) type Answer = Result<Arc<Properties>, RequestError>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Admission,
    Confirmation,
    Refresh,
    /// To notice a filter that has been added.
    Watch,
}

/// The properties of a durable subscription, as its consumers on this instance share them. Each takes only answers from
/// after its own arrival, because the subscription may have been deleted and created with other properties.
pub(crate) struct StoredProperties {
    topic: Arc<SharedTopic>,
    name: String,
    reads: watch::Sender<Reads>,
    /// Whether the last successful read has shown a filter.
    has_filter: AtomicBool,
    rights: Rights,
    departures: Arc<Departures>,
}

#[derive(Default)]
struct Reads {
    /// Of the finished reads, the one that began last.
    latest: Option<Read>,
    /// When the latest request began, while it is in progress.
    request: Option<Instant>,
    /// Since when a read in the background has been due, until it ends.
    refresh: Option<Instant>,
    /// Whether a stored filter would apply to the consumers.
    is_followed: bool,
}

#[derive(Clone)]
struct Read {
    answer: Answer,
    began: Instant,
    ended: Instant,
}

impl Reads {
    fn since(&self, since: Instant) -> Option<&Read> {
        self.latest.as_ref().filter(|read| read.began >= since)
    }

    fn error(&self) -> Option<&RequestError> {
        self.latest.as_ref()?.answer.as_ref().err()
    }

    fn may_share(&self) -> bool {
        self.is_followed && !self.error().is_some_and(is_denied)
    }
}

/// What the subscriptions of one topic or partition share.
pub(crate) struct SharedTopic {
    name: TopicName,
    subscriptions: Mutex<Vec<Weak<StoredProperties>>>,
    /// The entry that a consumer has last wanted confirmed, and since when any of them has known it.
    end: Mutex<Option<(Position, Instant)>>,
    /// Until when each subscription makes its own requests.
    break_until: Mutex<Option<Instant>>,
}

impl SharedTopic {
    /// Returns the subscriptions that the topic's statistics would serve and how many of them need that, if it pays.
    fn sharers(&self, purpose: Purpose) -> Option<(Vec<Arc<StoredProperties>>, usize)> {
        if purpose == Purpose::Admission || *self.break_until.lock() > Some(Instant::now()) {
            return None;
        }
        let mut all = Vec::from_iter(self.subscriptions.lock().iter().filter_map(Weak::upgrade));
        all.retain(|it| it.reads.borrow().may_share() && !it.rights.are_of_consumer());
        let needed = all.iter().filter(|it| purpose == Purpose::Watch || it.has_filter()).count();
        (purpose == Purpose::Watch || needed > 1).then_some((all, needed))
    }

    /// Returns an answer for each of these subscriptions, or `None` for one that must ask again.
    async fn fetch(
        &self,
        gateway: &Gateway,
        lane: Lane,
        sharers: &[Arc<StoredProperties>],
        needed: usize,
    ) -> Vec<Option<Answer>> {
        let mut all = match metered(gateway, lane, of_topic(&gateway.rest, &self.name)).await {
            Err(error) if is_limited(&error) => return Vec::new(),
            // Statistics that exceed the limit of a response look like an outage.
            Err(error) if Rest::is_outage(&error) => {
                *self.break_until.lock() = Some(Instant::now() + SHARING_BREAK);
                return vec![Some(Err(error)); sharers.len()];
            }
            all => all.unwrap_or_default(),
        };
        if all.len() > needed * MAX_SURPLUS || sharers.iter().any(|it| !all.contains_key(&it.name)) {
            *self.break_until.lock() = Some(Instant::now() + SHARING_BREAK);
        }
        sharers.iter().map(|it| all.remove(&it.name).map(|found| Ok(Arc::new(found)))).collect()
    }
}

impl StoredProperties {
    pub(crate) fn of(gateway: &Gateway, topic: &TopicName, name: &str) -> Arc<Self> {
        gateway.stored_properties.get_or_cyclic((topic.clone(), name.to_owned()), |this| {
            let topic = gateway.property_topics.get_or(topic.clone(), || SharedTopic {
                name: topic.clone(),
                subscriptions: Mutex::default(),
                end: Mutex::default(),
                break_until: Mutex::default(),
            });
            topic.subscriptions.lock().push(Weak::clone(this));
            Self {
                topic,
                name: name.to_owned(),
                reads: watch::Sender::default(),
                has_filter: false.into(),
                rights: Rights::default(),
                departures: Arc::clone(&gateway.departures),
            }
        })
    }

    /// Lets reads use a consumer's credentials if the gateway's are denied, until they are dropped.
    pub(super) fn allow_reads_as(&self, credentials: &Arc<ConsumerCredentials>) {
        self.rights.add(credentials);
    }

    pub(crate) fn has_filter(&self) -> bool {
        self.has_filter.load(Ordering::Relaxed)
    }

    /// Returns the answer for a new consumer. From then on, the subscription is watched for an added filter.
    pub(super) async fn admit(self: &Arc<Self>, gateway: &Arc<Gateway>) -> Answer {
        self.reads.send_modify(|reads| reads.is_followed = true);
        self.read(gateway, Instant::now(), Purpose::Admission).await
    }

    /// Returns an answer from after the entry `end` existed, as it has since `known`, and from `since` or later.
    pub(super) async fn confirm(
        self: &Arc<Self>,
        gateway: &Arc<Gateway>,
        (end, known): (Position, Instant),
        since: Instant,
    ) -> Answer {
        // Another subscription may have got the entry first, and have started a request that serves this one too.
        let known = match &mut *self.topic.end.lock() {
            Some((entry, earlier)) if *entry == end => known.min(*earlier),
            other => other.insert((end, known)).1,
        };
        // A failure must not answer the attempts that follow it.
        let has_failed = self.reads.borrow().error().is_some();
        self.read(gateway, if has_failed { Instant::now() } else { known.max(since) }, Purpose::Confirmation)
            .await
    }

    /// Returns the latest answer from `since` or later, however old it is.
    pub(super) fn latest(&self, since: Instant) -> Option<Answer> {
        self.reads.borrow().since(since).map(|read| read.answer.clone())
    }

    /// Returns a fresh answer from `since` or later. It waits only briefly for one, and not at all after a recent failure.
    pub(super) async fn fresh(self: &Arc<Self>, gateway: &Arc<Gateway>, since: Instant) -> Answer {
        let now = Instant::now();
        let fresh = |reads: &Reads| reads.since(since).filter(|read| now < read.ended + LIFETIME).cloned();
        let known = fresh(&self.reads.borrow());
        if let Some(Read { answer, ended, .. }) = known {
            if now >= ended + if answer.is_ok() { REFRESH_AGE } else { RETRY_AGE } {
                self.refresh(gateway);
            }
            return answer;
        }
        let (mut reads, deadline) = (self.reads.subscribe(), self.refresh(gateway) + PATIENCE);
        let answered = async {
            loop {
                drop(reads.wait_for(|reads| reads.refresh.is_none() || fresh(reads).is_some()).await);
                if let Some(read) = fresh(&self.reads.borrow()) {
                    return read.answer;
                }
                // That one was for an earlier consumer.
                self.refresh(gateway);
            }
        };
        tokio::time::timeout_at(deadline.into(), answered).await.unwrap_or_else(|_| Err(unanswered(gateway)))
    }

    /// Starts a read in the background, unless one is going on. Returns since when it is.
    fn refresh(self: &Arc<Self>, gateway: &Arc<Gateway>) -> Instant {
        let (now, mut earlier) = (Instant::now(), None);
        self.reads
            .send_modify(|reads| (earlier, reads.refresh) = (reads.refresh, reads.refresh.or(Some(now))));
        earlier.unwrap_or_else(|| {
            let (this, gateway) = (Arc::clone(self), Arc::clone(gateway));
            tokio::spawn(async move {
                drop(this.read(&gateway, now, Purpose::Refresh).await);
                this.reads.send_modify(|reads| reads.refresh = None);
            });
            now
        })
    }

    /// Returns the answer to a request that began at `since` or later. A 429 is no answer, so that request is repeated.
    async fn read(self: &Arc<Self>, gateway: &Arc<Gateway>, since: Instant, purpose: Purpose) -> Answer {
        let mut reads = self.reads.subscribe();
        loop {
            let has_begun = |reads: &Reads| reads.since(since).is_some() || reads.request >= Some(since);
            tokio::select! {
                biased;
                () = async { drop(reads.wait_for(has_begun).await) } => {}
                (lane, permit) = self.turn(gateway, purpose) => self.request(gateway, purpose, lane, permit),
            }
            drop(reads.wait_for(|reads| reads.since(since).is_some() || reads.request < Some(since)).await);
            if let Some(answer) = self.latest(since) {
                return answer;
            }
        }
    }

    async fn turn(&self, gateway: &Gateway, purpose: Purpose) -> (Lane, OwnedSemaphorePermit) {
        let (has_failed, last_began) = {
            let reads = self.reads.borrow();
            (reads.error().is_some(), reads.request.max(reads.latest.as_ref().map(|read| read.began)))
        };
        let lane = match purpose {
            Purpose::Admission => Lane::Admission,
            _ if has_failed => Lane::Retry,
            Purpose::Confirmation => Lane::Confirmation,
            Purpose::Refresh | Purpose::Watch => Lane::Refresh,
        };
        if let Some(began) = last_began.filter(|began| lane != Lane::Admission && began.elapsed() < PACE) {
            tokio::time::sleep_until((began + PACE).into()).await;
        }
        (lane, gateway.property_budget.turn(lane).await)
    }

    /// Starts a request. It has its own task, because others may wait for it after the caller has left.
    fn request(
        self: &Arc<Self>,
        gateway: &Arc<Gateway>,
        purpose: Purpose,
        lane: Lane,
        permit: OwnedSemaphorePermit,
    ) {
        let has_this =
            |(all, _): &(Vec<_>, _)| lane != Lane::Retry && all.iter().any(|it| Arc::ptr_eq(it, self));
        let (served, needed) = match self.topic.sharers(purpose).filter(has_this) {
            Some((all, needed)) => (all, Some(needed)),
            None => (vec![Arc::clone(self)], None),
        };
        let (began, this, gateway) = (Instant::now(), Arc::clone(self), Arc::clone(gateway));
        for it in &served {
            it.reads.send_modify(|reads| reads.request = reads.request.max(Some(began)));
        }
        tokio::spawn(async move {
            let mut answers = match needed {
                Some(needed) => this.topic.fetch(&gateway, lane, &served, needed).await,
                None => vec![this.fetch(&gateway, lane).await],
            };
            drop(permit);
            answers.resize(served.len(), None);
            served.iter().zip(answers).for_each(|(it, answer)| it.finish(began, answer));
        });
    }

    async fn fetch(&self, gateway: &Gateway, lane: Lane) -> Option<Answer> {
        let missing = || failure(unavailable("the cluster's admin API does not know the subscription"));
        match metered(gateway, lane, self.rights.read(&gateway.rest, &self.topic.name, &self.name)).await {
            Err(error) if is_limited(&error) => None,
            found => Some(found.and_then(|found| found.map(Arc::new).ok_or_else(missing))),
        }
    }

    fn finish(&self, began: Instant, answer: Option<Answer>) {
        self.reads.send_modify(|reads| {
            reads.request.take_if(|at| *at == began);
            // The answer to a later request may have overtaken it.
            let Some(answer) = answer.filter(|_| reads.since(began).is_none()) else { return };
            if let Ok(properties) = &answer {
                self.has_filter.store(text_in(properties).is_some(), Ordering::Relaxed);
            }
            reads.latest = Some(Read { answer, began, ended: Instant::now() });
        });
    }

    /// Returns whether it is time to look for an added filter.
    fn is_due(&self) -> bool {
        let reads = self.reads.borrow();
        let age = if reads.error().is_some_and(is_denied) { DENIED_WATCH_AGE } else { WATCH_AGE };
        let is_old = reads.latest.as_ref().is_none_or(|read| read.ended.elapsed() >= age);
        is_old && reads.request.is_none() && reads.is_followed && !self.has_filter()
    }
}

impl Drop for StoredProperties {
    fn drop(&mut self) {
        self.topic.subscriptions.lock().retain(|it| !std::ptr::eq(it.as_ptr(), self));
        self.departures.left(&self.topic.name, &self.name);
    }
}

impl Gateway {
    /// Looks for filters that have been added to subscriptions with consumers, one request at a time. Never returns.
    pub(crate) async fn watch_properties(self: Arc<Self>) {
        loop {
            tokio::time::sleep(WATCH_PACE).await;
            for subscription in self.stored_properties.all() {
                let Some(due) = subscription.upgrade().filter(|it| it.is_due()) else { continue };
                drop(due.read(&self, Instant::now(), Purpose::Watch).await);
                drop(due);
                tokio::time::sleep(WATCH_PACE).await;
            }
        }
    }
}
