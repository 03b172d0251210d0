//! Whether a listing may have hidden a consumer's topic from its client.
//!
//! Some clients unsubscribe from a topic that leaves their listing, and nothing in that request tells it from a deliberate
//! one. There are two sources of evidence. Each listing that this instance serves marks the consumers whose topics it leaves
//! out. What another instance may have served is computed when the client unsubscribes, from the recent [`History`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use weir_registry::ConfiguredExtension;
use weir_types::{Domain, ListRequest, Mode, NamespaceName, TopicName};

use super::error::ListError;
use super::history::History;
use super::lister_result::ListerResult;
use super::{Inner, Listing};
use crate::client::Client;
use crate::index::{Index, ListedIndex};
use crate::properties::Properties;
use crate::property_equality;
use crate::replaced::RECENT;

/// How long a listing that left a topic out counts, unless a later one has it. Clients poll once a minute, and the Go client
/// unsubscribes from one topic after the other.
pub(super) const MARK_LIFETIME: Duration = Duration::from_secs(60);

/// Interval at which closed consumers and old listers are dropped.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The instances that may have served a client's listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instances {
    /// Only this one, as for the embedded broker.
    One,
    /// Any gateway of the cluster.
    Several,
}

/// The visibility of one consumer's topic in the listings of its client.
#[derive(Clone)]
pub struct Visibility {
    inner: Arc<Inner>,
    client: Client,
    mark: Arc<Mark>,
    /// When the consumer subscribed. A listing from before that cannot have removed it.
    since: Instant,
    is_by_name: Arc<AtomicBool>,
}

/// What the listings of this instance have done with the topic of a subscription. It outlasts a reconnect.
struct Mark {
    topic: TopicName,
    /// Until when the topic counts as left out.
    until: Mutex<Option<Instant>>,
    /// Whether any listing has not left it out.
    was_listed: AtomicBool,
}

impl Mark {
    fn is_set(&self) -> bool {
        self.until.lock().is_some_and(|until| Instant::now() < until)
    }

    fn update(&self, result: &ListerResult) {
        let (is_hidden, now) = (result.hides(&self.topic), Instant::now());
        self.was_listed.fetch_or(!is_hidden, Ordering::Relaxed);
        let mut until = self.until.lock();
        // The listing that has the topic may be that of an equal client.
        *until =
            if is_hidden { Some(now + MARK_LIFETIME) } else { until.map(|until| until.min(now + RECENT)) };
    }
}

/// A client's role and version string, by which rules tell clients apart.
type Audience = (Option<Arc<str>>, String);

/// The marks of one audience, by topic and subscription.
type Marks = HashMap<(TopicName, String), Arc<Mark>>;

/// The consumers whose visibility is tracked.
#[derive(Default)]
pub(super) struct Tracked {
    marks: HashMap<NamespaceName, HashMap<Audience, Marks>>,
    pub(super) history: History,
    /// Whether [`follow`] is running.
    is_followed: bool,
}

impl Tracked {
    /// Drops the marks of closed consumers, unless they are set.
    fn sweep(&mut self) {
        self.marks.retain(|_, audiences| {
            audiences.retain(|_, marks| {
                marks.retain(|_, mark| Arc::strong_count(mark) > 1 || mark.is_set());
                !marks.is_empty()
            });
            !audiences.is_empty()
        });
        self.history.expire();
    }
}

impl Listing {
    /// Starts to track a consumer of a durable subscription, for as long as the result exists. Returns `None` for a topic
    /// that has no backlog, or that is in no listing.
    pub fn track(&self, client: &Client, topic: &TopicName, subscription: &str) -> Option<Visibility> {
        if topic.domain() != Domain::Persistent || topic.is_system() {
            return None;
        }
        let mut tracked = self.inner.tracked.lock();
        let audiences = tracked.marks.entry(topic.namespace()).or_default();
        let marks = audiences.entry((client.role.clone(), client.version.clone())).or_default();
        let new =
            || Arc::new(Mark { topic: topic.clone(), until: Mutex::default(), was_listed: false.into() });
        let mark = Arc::clone(marks.entry((topic.clone(), subscription.to_owned())).or_insert_with(new));
        if !tracked.is_followed {
            tracked.is_followed = true;
            tokio::spawn(follow(Arc::downgrade(&self.inner), self.lister_changes()));
        }
        Some(Visibility {
            inner: Arc::clone(&self.inner),
            client: client.clone(),
            mark,
            since: Instant::now(),
            is_by_name: Arc::default(),
        })
    }

    /// Returns whether there is a lister or a rule that could hide topics from a client that sends no properties.
    pub fn can_hide(&self) -> bool {
        self.choice().class != property_equality::class() || !self.inner.rules.load().is_empty()
    }
}

impl Inner {
    /// Updates the marks of a client's consumers, before that client gets its listing.
    pub(super) async fn mark_hidden(
        &self,
        client: &Client,
        request: &ListRequest,
        result: &Arc<ListerResult>,
    ) -> Result<(), ListError> {
        if request.mode == Mode::NonPersistent {
            return Ok(());
        }
        let marks: Vec<_> = {
            let tracked = self.tracked.lock();
            let audiences = tracked.marks.get(&request.namespace).into_iter().flatten();
            let own =
                audiences.filter(|((role, version), _)| *role == client.role && client.lists_for(version));
            own.flat_map(|(_, marks)| marks.values().cloned()).collect()
        };
        if marks.is_empty() {
            return Ok(());
        }
        let result = Arc::clone(result);
        self.lister.run_blocking(move || marks.iter().for_each(|mark| mark.update(&result))).await
    }

    async fn current_lister(&self) -> Result<Arc<ConfiguredExtension>, ListError> {
        let choice = Arc::clone(&self.choice.borrow());
        Ok(Arc::clone(&self.lister.current(&choice).await?.lister))
    }
}

/// Keeps the history of listers for as long as consumers are tracked.
async fn follow(inner: Weak<Inner>, mut changes: watch::Receiver<u64>) {
    let mut swept = Instant::now();
    while let Some(inner) = inner.upgrade() {
        // An unavailable lister serves no listing.
        let lister = inner.current_lister().await.ok();
        {
            let mut tracked = inner.tracked.lock();
            tracked.history.set_lister(lister);
            if swept.elapsed() >= SWEEP_INTERVAL {
                swept = Instant::now();
                tracked.sweep();
            }
            if tracked.marks.is_empty() {
                *tracked = Tracked::default();
                return;
            }
        }
        drop(inner);
        if let Ok(Err(_stopping)) = timeout(SWEEP_INTERVAL, changes.changed()).await {
            return;
        }
    }
}

impl Visibility {
    /// Returns the consumer's topic or partition.
    pub fn topic(&self) -> &TopicName {
        &self.mark.topic
    }

    /// Returns the listing that has the topic if nothing hides it.
    pub fn request(&self) -> ListRequest {
        let (namespace, role) = (self.topic().namespace(), self.client.role.clone());
        ListRequest { namespace, mode: Mode::Persistent, properties: BTreeMap::new(), role }
    }

    /// Returns whether this instance has recently served the client a listing without the topic.
    pub fn was_left_out(&self) -> bool {
        self.mark.is_set()
    }

    /// Notes that the topic has been [surely hidden](Self::is_surely_hidden_in) at each SUBSCRIBE of the subscription.
    pub fn set_by_name(&self) {
        self.is_by_name.store(true, Ordering::Relaxed);
    }

    /// Returns whether the consumer is known not to have found its topic in a listing.
    pub fn is_by_name(&self) -> bool {
        self.is_by_name.load(Ordering::Relaxed) && !self.mark.was_listed.load(Ordering::Relaxed)
    }

    /// Like [`is_surely_hidden_in`](Self::is_surely_hidden_in), for a broker that is alone with its topics.
    ///
    /// # Errors
    /// As for that.
    pub async fn is_surely_hidden(&self) -> Result<bool, ListError> {
        self.is_surely_hidden_in(Instances::One, &self.inner.index).await
    }

    /// Returns whether every listing that the client could get hides the topic among those of `index`.
    ///
    /// # Errors
    /// As for [`is_hidden_in`](Self::is_hidden_in).
    pub async fn is_surely_hidden_in(
        &self,
        instances: Instances,
        index: &Arc<Index>,
    ) -> Result<bool, ListError> {
        for call in self.all_calls(instances).await? {
            if !can_hide(&call)
                || !self.inner.lister.call_with_timeout(&call.0, index, &call.1).await?.hides(self.topic())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the topic is hidden or recently was, for a broker that is alone with its topics.
    ///
    /// # Errors
    /// As for [`is_hidden_in`](Self::is_hidden_in).
    pub async fn is_hidden(&self) -> Result<bool, ListError> {
        let (index, base) = (&self.inner.index, self.topic().base());
        if !index.has(&base) {
            return Ok(false);
        }
        if self.was_left_out() || self.is_hidden_in(Instances::One, index).await? {
            return Ok(true);
        }
        self.is_hidden_with(Instances::One, index.replaced_properties(&base, self.since.into_std())).await
    }

    /// Returns whether a recent lister or rule can hide any topic from the client.
    ///
    /// # Errors
    /// If the lister is unavailable, or has changed too often.
    pub async fn can_be_hidden(&self, instances: Instances) -> Result<bool, ListError> {
        Ok(!self.calls(instances).await?.is_empty())
    }

    /// Returns whether a recent lister or rule hides the topic among those of `index`. A topic that does not exist is not
    /// hidden.
    ///
    /// # Errors
    /// As for [`can_be_hidden`](Self::can_be_hidden), and if a call of a lister fails.
    pub async fn is_hidden_in(&self, instances: Instances, index: &Arc<Index>) -> Result<bool, ListError> {
        for (lister, request) in self.calls(instances).await? {
            if self.inner.lister.call_with_timeout(&lister, index, &request).await?.hides(self.topic()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Like [`is_hidden_in`](Self::is_hidden_in), for the topic alone with each of these versions of its properties.
    ///
    /// # Errors
    /// As for `is_hidden_in`.
    pub async fn is_hidden_with(
        &self,
        instances: Instances,
        versions: Vec<Properties>,
    ) -> Result<bool, ListError> {
        let (topic, base) = (self.topic(), self.topic().base());
        for properties in BTreeSet::from_iter(versions) {
            let alone = [(&base, std::slice::from_ref(topic), properties)];
            let index = ListedIndex::new(topic.namespace(), true, alone).freeze();
            if self.is_hidden_in(instances, &index).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the lister calls that a recent listing may have made, without those that show every topic.
    async fn calls(&self, instances: Instances) -> Result<Vec<Call>, ListError> {
        Ok(self.all_calls(instances).await?.into_iter().filter(can_hide).collect())
    }

    async fn all_calls(&self, instances: Instances) -> Result<Vec<Call>, ListError> {
        let (inner, request) = (&self.inner, self.request());
        let (current, current_rules) = (inner.current_lister().await?, inner.rules.load_full());
        let (mut listers, rules) = {
            let history = &inner.tracked.lock().history;
            (history.listers(self.since)?, history.rules(self.since))
        };
        listers.retain(|lister| lister.id() != current.id());
        listers.insert(0, current);
        let supplied = rules.iter().chain([&current_rules]).flat_map(|rules| match instances {
            Instances::One => {
                vec![inner.clients.rule_properties(
                    rules,
                    &self.client,
                    &request.namespace,
                    &request.properties,
                )]
            }
            Instances::Several => {
                super::client_properties::possible_properties(rules, &self.client, &request.namespace)
            }
        });
        let mut calls = Vec::new();
        for properties in BTreeSet::from_iter(supplied) {
            let request = Arc::new(ListRequest { properties, ..request.clone() });
            calls.extend(listers.iter().map(|lister| (Arc::clone(lister), Arc::clone(&request))));
        }
        Ok(calls)
    }
}

type Call = (Arc<ConfiguredExtension>, Arc<ListRequest>);

fn can_hide((lister, request): &Call) -> bool {
    *lister.class() != property_equality::class() || !request.properties.is_empty()
}
