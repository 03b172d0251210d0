//! The log of fetched topic properties, from which other instances and restarts take them.
//!
//! ```text
//! topic-properties/<namespace's digest>.<expiry>.<random>   what an instance has fetched; opaque here
//! topic-properties/needs.<instance>                         the lists for which it needs properties, and since when
//! ```
//!
//! All properties are fetched again in time, so objects only expire and are never merged. A list is kept fresh by the
//! instance that has needed it longest. Instances may briefly disagree on that, which costs only requests.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::time::timeout;
use weir_bucket::Bucket;
use weir_registry::digest_of;
use weir_types::NamespaceName;

use crate::contents::is_within;
use crate::handle::SharedState;
use crate::instances::REPORT_INTERVAL;
use crate::peers::LIVE_PERIOD;
use crate::replica::Replica;
use crate::stores::{WRITE_TIMEOUT, blocking, store_is_down};

pub(crate) const FOLDER: &str = "topic-properties";
const NEEDS: &str = "needs.";
const MAX_BYTES: u64 = 64 << 20;

/// Maximum number of expired objects that one survey deletes.
const MAX_DELETIONS: usize = 256;

/// The names of lists, each with the time since which its properties are needed, in milliseconds since the Unix epoch.
pub type Needs = BTreeMap<String, u64>;

/// An instance's access to the log.
pub struct PropertyLog {
    replica: Arc<Replica>,
    /// The name of this instance's object of needs.
    own: String,
    announced: (Needs, Instant),
    /// The needs of the other instances, each with the time of its object.
    others: HashMap<String, (SystemTime, Needs)>,
    cleanup: Option<tokio::task::JoinHandle<io::Result<()>>>,
}

/// What the log has.
#[derive(Debug, Default)]
pub struct LogSurvey {
    /// The names and expiry times of the objects, by the digest of their namespace.
    objects: HashMap<String, Vec<(String, SystemTime)>>,
    /// The lists that another instance keeps fresh.
    pub supplied: HashSet<String>,
    /// The number of instances that keep any list fresh.
    pub fetchers: usize,
}

fn digest(namespace: &NamespaceName) -> String {
    digest_of(namespace.as_str().as_bytes())
}

impl LogSurvey {
    /// Returns the names and expiry times of a namespace's objects.
    pub fn objects(&self, namespace: &NamespaceName) -> &[(String, SystemTime)] {
        self.objects.get(&digest(namespace)).map_or(&[], Vec::as_slice)
    }
}

impl PropertyLog {
    /// Opens the log in the shared state.
    pub fn new(SharedState(replica): SharedState) -> Self {
        let own = format!("{NEEDS}{}", replica.instances.name());
        Self {
            replica,
            own,
            announced: (Needs::new(), Instant::now()),
            others: HashMap::new(),
            cleanup: None,
        }
    }

    /// Returns whether this instance's announced needs must be replaced by these, or renewed.
    pub fn must_announce(&self, needs: &Needs) -> bool {
        let (announced, at) = &self.announced;
        announced != needs || (!needs.is_empty() && at.elapsed() >= REPORT_INTERVAL)
    }

    /// Adds an object, and returns its name. Fails if the store does, or is slow.
    pub async fn append(
        &self,
        namespace: &NamespaceName,
        expiry: SystemTime,
        content: Vec<u8>,
    ) -> io::Result<String> {
        let seconds = expiry.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() + 1;
        let name = format!("{}.{seconds}.{:016x}", digest(namespace), getrandom::u64()?);
        self.request(move |store| store.put(&format!("{FOLDER}/{name}"), &content).map(|()| name)).await
    }

    /// Returns the content of an object, which is empty if it has expired. Fails if the store does, or is slow.
    pub async fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = format!("{FOLDER}/{name}");
        self.request(move |store| Ok(store.read(&path, MAX_BYTES)?.unwrap_or_default().into())).await
    }

    /// Announces this instance's needs, reads those of the others, and deletes what has expired. Fails if the store
    /// does, or is slow.
    pub async fn survey(&mut self, needs: Needs) -> io::Result<LogSurvey> {
        if self.must_announce(&needs) {
            let (path, content) = (format!("{FOLDER}/{}", self.own), serde_json::to_vec(&needs)?);
            let is_empty = needs.is_empty();
            self.announced = (needs, Instant::now());
            self.request(move |store| match is_empty {
                true => store.delete(&path),
                false => store.put(&path, &content),
            })
            .await?;
        }
        let (listed, now) = (self.request(|store| store.list(FOLDER)).await?, SystemTime::now());
        let (mut survey, mut expired, mut others) = (LogSurvey::default(), Vec::new(), HashMap::new());
        for object in listed.into_iter().filter(|object| object.name != self.own) {
            if object.name.starts_with(NEEDS) && is_within(LIVE_PERIOD, object.modified, now) {
                let needs = match self.others.get(&object.name).filter(|(at, _)| *at == object.modified) {
                    Some((_, needs)) => needs.clone(),
                    None => serde_json::from_slice(&self.read(&object.name).await?).unwrap_or_default(),
                };
                others.insert(object.name, (object.modified, needs));
            } else if let Some((digest, expiry)) = parse(&object.name).filter(|(_, expiry)| *expiry > now) {
                survey.objects.entry(digest).or_default().push((object.name, expiry));
            } else {
                expired.push(object.name);
            }
        }
        self.others = others;
        self.assign(&mut survey);
        self.delete(expired);
        Ok(survey)
    }

    fn assign(&self, survey: &mut LogSurvey) {
        let others = self.others.iter().map(|(name, (_, needs))| (name, needs));
        let mut first = HashMap::new();
        for (instance, needs) in others.chain([(&self.own, &self.announced.0)]) {
            for (list, since) in needs {
                let known = first.entry(list).or_insert((since, instance));
                *known = (since, instance).min(*known);
            }
        }
        survey.fetchers = first.values().map(|(_, instance)| instance).collect::<HashSet<_>>().len();
        let supplied = first.into_iter().filter(|(_, (_, instance))| **instance != self.own);
        survey.supplied = supplied.map(|(list, _)| list.clone()).collect();
    }

    /// Deletes objects in the background. What fails is found again by a later survey.
    fn delete(&mut self, names: Vec<String>) {
        if !names.is_empty() && self.cleanup.as_ref().is_none_or(tokio::task::JoinHandle::is_finished) {
            let store = Arc::clone(&self.replica.bucket);
            self.cleanup = Some(tokio::task::spawn_blocking(move || {
                names
                    .iter()
                    .take(MAX_DELETIONS)
                    .try_for_each(|name| store.delete(&format!("{FOLDER}/{name}")))
            }));
        }
    }

    async fn request<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Bucket) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if self.replica.status.borrow().failure.is_some() {
            return Err(store_is_down());
        }
        timeout(WRITE_TIMEOUT, blocking(&self.replica.bucket, work)).await?
    }
}

/// Returns the digest and the expiry time in the name of an object.
fn parse(name: &str) -> Option<(String, SystemTime)> {
    let [digest, seconds, _] = Vec::from_iter(name.split('.'))[..] else { return None };
    let expiry = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds.parse().ok()?))?;
    (!name.starts_with(NEEDS)).then(|| (digest.to_owned(), expiry))
}
