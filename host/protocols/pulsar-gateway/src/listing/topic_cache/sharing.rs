//! The task that exchanges properties with other instances and with restarts, through the [`PropertyLog`].
//!
//! While the log cannot be used, each instance fetches for itself.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::debug;
use weir_listing::Properties;
use weir_model::timestamp;
use weir_state::{LogSurvey, Needs, PropertyLog, SharedState};
use weir_types::{NamespaceName, TopicName};

use super::{Namespace, TopicCache};
use crate::listing::topic_table::{Due, IDLE_TIMEOUT, Progress};

/// Minimum interval between two rounds.
const MIN_INTERVAL: Duration = Duration::from_millis(200);

/// Interval between rounds while a listing waits for another instance.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);

/// Fetched properties are written when nothing more is due, or at these limits.
const MAX_UNSHARED_AGE: Duration = Duration::from_secs(4);
const MAX_UNSHARED_TOPICS: usize = 4000;

/// Number of concurrent requests to the log.
const CONCURRENCY: usize = 16;

/// A topic's name, a time in milliseconds since the Unix epoch, and the properties that were requested then. Without
/// any, the topic was changed then.
type Entry = (TopicName, u64, Option<Properties>);

pub(super) struct Sharing {
    /// Taken by the task, when it is first needed.
    state: Mutex<Option<SharedState>>,
    wake: Notify,
    /// The changes through this instance that the others do not know yet.
    changes: Mutex<HashMap<NamespaceName, Vec<Entry>>>,
}

/// What has been fetched for a namespace, and is not in the log yet.
#[derive(Default)]
pub(super) struct Unshared {
    entries: Vec<Entry>,
    first: Option<Instant>,
    /// Whether more is being fetched, for each [`Due`].
    is_open: [bool; 2],
}

impl Sharing {
    pub(super) fn new(state: SharedState) -> Self {
        Self { state: Some(state).into(), wake: Notify::new(), changes: Mutex::default() }
    }
}

impl Unshared {
    pub(super) fn add(&mut self, kind: Due, name: TopicName, requested: Instant, properties: Properties) {
        self.entries.push((name, timestamp(SystemTime::now() - requested.elapsed()), Some(properties)));
        self.first.get_or_insert(requested);
        self.is_open[kind as usize] = true;
    }

    /// Notes that nothing more is due, and returns whether that is new.
    pub(super) fn finish(&mut self, kind: Due) -> bool {
        std::mem::take(&mut self.is_open[kind as usize])
    }

    fn is_due(&self) -> bool {
        self.first.is_some_and(|first| {
            self.is_open == [false; 2]
                || first.elapsed() >= MAX_UNSHARED_AGE
                || self.entries.len() >= MAX_UNSHARED_TOPICS
        })
    }
}

impl Namespace {
    /// Returns the name by which all instances know this list.
    fn list_name(&self) -> String {
        format!("{} {:?}", self.key.0, self.key.1)
    }
}

fn needs(tracked: &[(Arc<Namespace>, Progress)]) -> Needs {
    let mut needs = Needs::new();
    for (namespace, progress) in tracked {
        let (name, since) = (namespace.list_name(), timestamp(progress.needed_since));
        // A list that no other instance has makes this one count among those that divide the rate.
        if progress.is_neglected && progress.is_supplied == Some(true) {
            needs.insert(format!("{name} {since}"), since);
        }
        needs.entry(name).and_modify(|known| *known = since.min(*known)).or_insert(since);
    }
    needs
}

async fn append(
    log: &PropertyLog,
    namespace: &NamespaceName,
    expiry: SystemTime,
    entries: &[Entry],
) -> Option<String> {
    let appended = log.append(namespace, expiry, serde_json::to_vec(entries).ok()?).await;
    appended.inspect_err(|error| debug!(%error, "cannot share the properties of topics")).ok()
}

impl TopicCache {
    /// Makes the task look for work.
    pub(super) fn wake_sharing(self: &Arc<Self>) {
        if let Some(state) = self.sharing.state.lock().take() {
            tokio::spawn(weir_tasks::essential(
                "pulsar-property-sharing",
                Arc::clone(self).share(PropertyLog::new(state)),
            ));
        }
        self.sharing.wake.notify_one();
    }

    /// Has a topic's properties fetched again before the next listing, here at once and on other instances soon.
    pub(crate) async fn topic_changed(self: &Arc<Self>, topic: &TopicName) {
        let (base, name, changed) = (topic.base(), topic.namespace(), Instant::now());
        let notice = (base.clone(), timestamp(SystemTime::now()) + 1, None);
        self.sharing.changes.lock().entry(name.clone()).or_default().push(notice);
        self.wake_sharing();
        let own = Vec::from_iter(
            self.namespaces
                .lock()
                .values()
                .filter(|it| it.namespace.key.0 == name)
                .map(|it| Arc::clone(&it.namespace)),
        );
        for namespace in own {
            namespace.table.lock().await.invalidate(&base, changed);
            namespace.is_waiting.notify_one();
        }
    }

    /// Never returns.
    async fn share(self: Arc<Self>, mut log: PropertyLog) {
        let mut last = Instant::now();
        loop {
            let tracked = self.tracked();
            let is_due = |(namespace, progress): &(Arc<Namespace>, Progress)| {
                let is_waiting = progress.unknown > 0 && progress.is_supplied == Some(true);
                progress.is_supplied.is_none()
                    || namespace.unshared.lock().is_due()
                    || last.elapsed() >= self.poll_interval()
                    || (is_waiting && last.elapsed() >= WAITING_INTERVAL)
            };
            let has_changes = !self.sharing.changes.lock().is_empty();
            if has_changes || tracked.iter().any(is_due) || log.must_announce(&needs(&tracked)) {
                last = Instant::now();
                if weir_tasks::contain_async(
                    "an exchange of topic properties",
                    self.round(&mut log, &tracked),
                )
                .await
                .is_err()
                {
                    // As while the log cannot be read, this instance fetches for itself.
                    for (namespace, _) in &tracked {
                        set_supplied(namespace, false).await;
                    }
                    sleep(self.poll_interval()).await;
                }
                sleep(MIN_INTERVAL.saturating_sub(last.elapsed())).await;
            } else if tracked.is_empty() {
                self.sharing.wake.notified().await;
            } else {
                drop(tracked);
                drop(timeout(WAITING_INTERVAL.min(self.poll_interval()), self.sharing.wake.notified()).await);
            }
        }
    }

    async fn round(&self, log: &mut PropertyLog, tracked: &[(Arc<Namespace>, Progress)]) {
        let mut writes = Vec::new();
        for (index, (namespace, progress)) in tracked.iter().enumerate() {
            let mut unshared = namespace.unshared.lock();
            if unshared.is_due() {
                let (entries, log) = (std::mem::take(&mut unshared.entries), &*log);
                unshared.first = None;
                let expiry =
                    SystemTime::now() + progress.shareable_age.min(Duration::from_secs(u32::MAX.into()));
                writes.push(async move { (index, append(log, &namespace.key.0, expiry, &entries).await) });
            }
        }
        let written: HashMap<_, _> = stream::iter(writes).buffer_unordered(CONCURRENCY).collect().await;
        let survey = log.survey(needs(tracked)).await;
        let survey =
            survey.inspect_err(|error| debug!(%error, "cannot read the shared properties of topics")).ok();
        let changes = std::mem::take(&mut *self.sharing.changes.lock());
        for (namespace, mut entries) in changes {
            // The notice must outlive every object that it corrects. Without any, there is nothing to correct.
            let objects = survey.iter().flat_map(|survey| survey.objects(&namespace));
            let is_needed = survey.as_ref().is_some_and(|survey| survey.fetchers > 0).then(SystemTime::now);
            let is_done = match objects.map(|(_, expiry)| *expiry).chain(is_needed).max() {
                Some(last) => {
                    append(log, &namespace, last + Duration::from_secs(60), &entries).await.is_some()
                }
                None => survey.is_some(),
            };
            // After a long outage, the others have fetched for themselves.
            let oldest = timestamp(SystemTime::now() - IDLE_TIMEOUT);
            entries.retain(|(_, time, _)| !is_done && *time > oldest);
            if !entries.is_empty() {
                self.sharing.changes.lock().entry(namespace).or_default().append(&mut entries);
            }
        }
        let rate = self.pace.share_with(survey.as_ref().map_or(1, |survey| survey.fetchers));
        let total: usize = tracked.iter().map(|(_, progress)| progress.topics).sum();
        for (index, (namespace, progress)) in tracked.iter().enumerate() {
            // It gets what the refreshes of the others leave, and at least an equal part.
            let left = rate - (total - progress.topics) as f64 / self.refresh.as_secs_f64();
            let own = written.get(&index).cloned().flatten();
            adopt(log, namespace, (survey.as_ref(), own), left.max(rate / tracked.len() as f64)).await;
        }
    }
}

/// Gives a table what the log has for it, apart from its `own` last object, and lets it fetch the rest.
async fn adopt(
    log: &PropertyLog,
    namespace: &Arc<Namespace>,
    (survey, own): (Option<&LogSurvey>, Option<String>),
    rate: f64,
) {
    let objects = survey.iter().flat_map(|survey| survey.objects(&namespace.key.0));
    let objects: HashSet<_> = objects.map(|(name, _)| name.clone()).collect();
    let mut unread =
        namespace.with_table(move |table, _| table.plan(rate, objects)).await.unwrap_or_default();
    unread.retain(|name| Some(name) != own.as_ref());
    let reads = Vec::from_iter(unread.iter().map(|name| log.read(name)));
    let mut contents = stream::iter(reads).buffer_unordered(CONCURRENCY);
    // What cannot be read is fetched instead.
    while let Some(Ok(content)) = contents.next().await {
        let adopted = namespace.with_table(move |table, now| {
            let clock = timestamp(SystemTime::now());
            for (name, time, properties) in serde_json::from_slice::<Vec<Entry>>(&content).unwrap_or_default()
            {
                match (now.checked_sub(Duration::from_millis(clock.saturating_sub(time))), properties) {
                    (Some(requested), Some(properties)) => table.adopt(name, requested, properties, now),
                    (Some(changed), None) => table.invalidate(&name, changed),
                    (None, _) => {}
                }
            }
        });
        let _logged_panic = adopted.await;
    }
    let is_supplied = survey.is_some_and(|survey| survey.supplied.contains(&namespace.list_name()));
    set_supplied(namespace, is_supplied).await;
}

/// Tells a table whether another instance fetches its properties.
async fn set_supplied(namespace: &Arc<Namespace>, is_supplied: bool) {
    let _logged_panic = namespace.with_table(move |table, _| table.set_supplied(is_supplied)).await;
    namespace.is_waiting.notify_one();
    namespace.fetched.send_replace(());
}
