//! Subscriptions that have lost their last consumer on this instance. Each is forgotten once the cluster no longer has it.
//!
//! A subscription can also be deleted or expire without the gateway seeing that. So the cluster is asked after the
//! departure, at intervals that grow fourfold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::debug;
use weir_types::{Domain, TopicName};

use crate::Gateway;

const FIRST_DELAY: Duration = Duration::from_secs(15);
const MAX_DELAY: Duration = Duration::from_secs(24 * 3600);

/// Time in which a disconnected client may come back with rewritten batches of a deleted subscription, and create it
/// again. Clients retry at least once a minute.
const RECONNECT_TIME: Duration = Duration::from_secs(600);

/// Number of subscriptions at which no further ones are checked.
const MAX_DEPARTURES: usize = 100_000;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The subscriptions, by topic and name.
#[derive(Default)]
pub(crate) struct Departures(Mutex<BTreeMap<(TopicName, String), Departure>>);

struct Departure {
    left: Instant,
    due: Instant,
    /// Since when it is known to be deleted.
    deleted: Option<Instant>,
}

impl Departures {
    pub(crate) fn left(&self, topic: &TopicName, name: &str) {
        let (mut all, now) = (self.0.lock(), Instant::now());
        if all.len() < MAX_DEPARTURES {
            all.insert(
                (topic.clone(), name.to_owned()),
                Departure { left: now, due: now + FIRST_DELAY, deleted: None },
            );
        }
    }

    /// Returns the subscriptions to check now, by topic, and plans their next check.
    fn take_due(&self, now: Instant) -> BTreeMap<TopicName, Vec<String>> {
        let mut due = BTreeMap::<_, Vec<_>>::new();
        for ((topic, name), departure) in self.0.lock().iter_mut().filter(|(_, it)| it.due <= now) {
            departure.due = now + ((now - departure.left) * 3).clamp(POLL_INTERVAL * 2, MAX_DELAY);
            due.entry(topic.clone()).or_default().push(name.clone());
        }
        due
    }
}

impl Gateway {
    /// Forgets a subscription that has been deleted through this instance, of a topic or all its partitions.
    pub async fn subscription_deleted(&self, topic: &TopicName, name: &str) {
        self.forget_role(topic, name).await;
        let now = Instant::now();
        for (_, departure) in
            self.departures.0.lock().iter_mut().filter(|((it, own), _)| own == name && it.base() == *topic)
        {
            departure.due = now;
        }
        if topic.domain() == Domain::Persistent {
            self.forget_subscription(topic, name, true).await;
        }
    }

    /// Removes the status and the record of a subscription that the cluster has just been without. What must stay for
    /// now is removed by a later check. `is_new` if it had the subscription until just before.
    pub(crate) async fn forget_subscription(&self, topic: &TopicName, name: &str, is_new: bool) {
        self.bindings.observations().forget(topic, name);
        if is_new {
            self.bindings.acknowledgements().forget(topic, name);
        }
        let (key, now) = ((topic.clone(), name.to_owned()), Instant::now());
        self.subscriptions.remove_unused(topic, name);
        let (left, deleted) = {
            let mut all = self.departures.0.lock();
            let departure = all.entry(key.clone()).or_insert(Departure {
                left: now,
                due: now + FIRST_DELAY,
                deleted: None,
            });
            departure.deleted.take_if(|_| is_new);
            (departure.left, *departure.deleted.get_or_insert(now))
        };
        let is_gone = async { self.subscriptions_of(topic).await.is_some_and(|names| !names.contains(name)) };
        let forgotten = self.records.forget((topic, name), now - deleted < RECONNECT_TIME, is_gone).await;
        let forgotten = forgotten
            .inspect_err(|error| debug!(%topic, name, %error, "cannot delete a subscription's record"));
        let mut all = self.departures.0.lock();
        // An evaluation that was still running may have kept the status.
        let is_done = forgotten.unwrap_or(false) && self.subscriptions.remove_unused(topic, name);
        if all.len() > MAX_DEPARTURES
            || (is_done && all.get(&key).is_some_and(|departure| departure.left == left))
        {
            all.remove(&key);
        }
    }

    /// Returns the names of a topic's subscriptions, or `None` if the cluster does not say.
    async fn subscriptions_of(&self, topic: &TopicName) -> Option<BTreeSet<String>> {
        let names = self.rest.get(topic, &["subscriptions"]).await.ok()?;
        // A wrong URL knows no topic either.
        names.or_else(|| self.unverified.lock().is_none().then(BTreeSet::new))
    }

    /// Checks the subscriptions without consumers when they are due. Never returns.
    pub(crate) async fn follow_departures(self: Arc<Self>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            for (topic, names) in self.departures.take_due(Instant::now()) {
                // The next check is already planned.
                let _logged_panic = weir_tasks::contain_async(
                    "a check of subscriptions",
                    self.check_departures(&topic, names),
                )
                .await;
            }
        }
    }

    async fn check_departures(&self, topic: &TopicName, mut names: Vec<String>) {
        for name in names.extract_if(.., |name| self.stored_properties.has(&(topic.clone(), name.clone()))) {
            self.departures.0.lock().remove(&(topic.clone(), name));
        }
        if names.is_empty() {
            return;
        }
        let Some(existing) = self.subscriptions_of(topic).await else { return };
        for name in names {
            if !existing.contains(&name) {
                self.forget_subscription(topic, &name, false).await;
            } else if let Some(departure) = self.departures.0.lock().get_mut(&(topic.clone(), name)) {
                departure.deleted = None;
            }
        }
    }
}
