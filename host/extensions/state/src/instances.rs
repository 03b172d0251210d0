//! Reports through which instances learn of each other.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::debug;
use weir_bucket::{Bucket, ListedObject};
use weir_filter::MEMBER_TIMEOUT;
use weir_model::{GatewayInstance, timestamp};
use weir_registry::{MAX_GROUPS, digest_of};
use weir_tasks::Problem;

use crate::clock::{StoreClock, Write};
use crate::contents::is_within;
use crate::error::StateError;
use crate::peers::{Details, LIVE_PERIOD, Peer};

const FOLDER: &str = "instances";

/// Interval between reports while nothing changes.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Time for which an instance that stopped reporting stays visible. It may be cut off and still filter.
pub(crate) const UNREACHABLE_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

const MAX_REPORT_BYTES: u64 = 512 << 10;

/// Maximum number of other instances whose reports are read. Further ones are not listed.
const MAX_INSTANCES: usize = 1000;

/// Maximum number of filter versions in a report. A group has two during a rolling deployment.
const MAX_SENT: usize = 2 * MAX_GROUPS;

#[derive(Serialize, Deserialize)]
struct Report {
    instance: GatewayInstance,
    /// Hashes of the filter versions that RocketMQ consumers keep sending to the instance.
    sent: Vec<String>,
    details: Option<Details>,
    /// A random number of the process that has written it. The report of an instance that is too old may lack it.
    process: Option<u64>,
}

pub(crate) struct Instances {
    bucket: Arc<Bucket>,
    /// It changes only while `has_left` is held.
    name: Mutex<String>,
    process: u64,
    /// When this process began, in milliseconds since the Unix epoch.
    started: u64,
    /// When a consumer last sent each filter version to this instance.
    sent: Mutex<HashMap<String, Instant>>,
    /// The versions in the reports of the others, and when those were read.
    sent_elsewhere: Mutex<(HashSet<String>, Option<Instant>)>,
    /// The unreachable instances by object name, whose reports need not be read again.
    unreachable: Mutex<HashMap<String, Peer>>,
    /// Whether the report has been withdrawn. Held while it is written, so that it cannot reappear.
    has_left: Mutex<bool>,
    /// When the last successful report began.
    pub reported: Mutex<Option<Instant>>,
    /// The write of the report that the store has. `None` during a write, and after a failed one.
    last_write: Mutex<Option<Write>>,
    store_clock: Mutex<Option<StoreClock>>,
    pub wrong_clock: Problem,
    /// That another instance is too old to share the state.
    pub too_old: Problem,
    /// The other instances, when the store last answered.
    pub last_known: Mutex<Vec<GatewayInstance>>,
    /// The names of those among them that are unreachable, and may still filter.
    pub lost: Mutex<Vec<String>>,
    /// Whether the store is known to have no report of this instance.
    pub is_withdrawn: AtomicBool,
}

impl Instances {
    pub(crate) fn new(bucket: Arc<Bucket>, name: String) -> Self {
        Self {
            bucket,
            name: Mutex::new(name),
            process: RandomState::new().hash_one(()),
            started: timestamp(SystemTime::now()),
            lost: Mutex::default(),
            is_withdrawn: AtomicBool::new(false),
            sent: Mutex::default(),
            sent_elsewhere: Mutex::default(),
            unreachable: Mutex::default(),
            has_left: Mutex::default(),
            reported: Mutex::default(),
            last_write: Mutex::default(),
            store_clock: Mutex::default(),
            wrong_clock: Problem::default(),
            too_old: Problem::default(),
            last_known: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> String {
        self.name.lock().clone()
    }

    fn object_name(&self) -> String {
        format!("{FOLDER}/{}.json", self.name())
    }

    /// Takes the name that `choose` returns if another process has replaced this one's report, as one with a copy of the
    /// data directory does. Returns the new name. The last writer always finds its own report, so it keeps the old one.
    pub(crate) fn avoid_namesake(
        &self,
        choose: impl FnOnce() -> Result<String, StateError>,
    ) -> Result<Option<String>, StateError> {
        let has_left = self.has_left.lock();
        if *has_left || self.reported.lock().is_none() {
            return Ok(None);
        }
        // A restored store can have the report of an earlier process.
        let is_foreign = |report: Report| {
            report.process != Some(self.process) && report.instance.reported_at >= self.started
        };
        if !self.read(&format!("{}.json", self.name()))?.is_some_and(is_foreign) {
            return Ok(None);
        }
        let name = choose()?;
        self.name.lock().clone_from(&name);
        *self.last_write.lock() = None;
        Ok(Some(name))
    }

    /// Writes what `current` returns. It is called under the lock, so that an earlier status cannot replace a later one.
    pub(crate) fn report(
        &self,
        current: impl FnOnce() -> (GatewayInstance, Details),
    ) -> Result<(), StateError> {
        let has_left = self.has_left.lock();
        let name = self.object_name();
        let (instance, details) = current();
        let sent = {
            let mut sent = self.sent.lock();
            sent.retain(|_, at| at.elapsed() < MEMBER_TIMEOUT);
            sent.keys().cloned().collect()
        };
        let bytes = serde_json::to_vec(&Report {
            instance,
            sent,
            details: Some(details),
            process: Some(self.process),
        })
        .expect("a report has only string keys");
        if !*has_left {
            let began = Instant::now();
            *self.last_write.lock() = None;
            self.bucket.put(&name, &bytes).map_err(StateError::store("write", &name))?;
            *self.last_write.lock() = Some(Write { began, ended: Instant::now() });
            *self.reported.lock() = Some(began);
        }
        Ok(())
    }

    /// Withdraws this instance's report for good.
    pub(crate) fn leave(&self) -> Result<(), StateError> {
        *self.has_left.lock() = true;
        self.delete(&format!("{}.json", self.name()))?;
        self.is_withdrawn.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Deletes another instance's report, and returns whether there was one. A running instance writes it again.
    pub(crate) fn forget(&self, name: &str) -> Result<bool, StateError> {
        let found = self.list()?.into_iter().find(|object| object.name.strip_suffix(".json") == Some(name));
        let Some(object) = found else { return Ok(false) };
        self.delete(&object.name)?;
        self.lost.lock().retain(|lost| lost != name);
        Ok(true)
    }

    /// Deletes the reports that are older than [`UNREACHABLE_PERIOD`].
    pub(crate) fn prune(&self, now: SystemTime) -> Result<(), StateError> {
        let mut old = self.list()?.into_iter().filter(|it| !is_within(UNREACHABLE_PERIOD, it.modified, now));
        old.try_for_each(|object| self.delete(&object.name))
    }

    fn delete(&self, object: &str) -> Result<(), StateError> {
        let name = format!("{FOLDER}/{object}");
        self.bucket.delete(&name).map_err(StateError::store("delete", &name))
    }

    /// Returns the other instances, live or not, sorted by name. `now` is the local time.
    pub(crate) fn others(&self, now: SystemTime) -> Result<Vec<Peer>, StateError> {
        let (mut others, mut unreachable) = (Vec::new(), HashMap::new());
        let began = Instant::now();
        let (listed, clock) = (self.list()?, *self.store_clock.lock());
        if let Some(clock) = clock {
            self.wrong_clock.set(clock.warning(began, now));
        }
        let (now, is_age_confirmed) = (clock.map_or(now, |clock| clock.at(began).min(now)), clock.is_some());
        for object in listed.into_iter().take(MAX_INSTANCES) {
            let (written, age) = (object.modified, now.duration_since(object.modified).unwrap_or_default());
            let known = self.unreachable.lock().get(&object.name).filter(|it| it.written == written).cloned();
            let peer = if let Some(known) = known {
                Peer { age, is_age_confirmed, ..known }
            } else if let Some(Report { instance, details, .. }) = self.read(&object.name)? {
                Peer { instance, details, written, age, is_age_confirmed }
            } else {
                continue;
            };
            if !peer.is_live() {
                unreachable.insert(object.name, peer.clone());
            }
            others.push(peer);
        }
        *self.unreachable.lock() = unreachable;
        others.sort_by(|a, b| a.instance.name.cmp(&b.instance.name));
        *self.last_known.lock() = others.iter().map(|peer| peer.instance.clone()).collect();
        let lost = others.iter().filter(|peer| peer.is_lost());
        *self.lost.lock() = lost.map(|peer| peer.instance.name.clone()).collect();
        Ok(others)
    }

    /// Returns the other instances that may be evaluating messages.
    pub(crate) fn serving(&self) -> Result<Vec<Peer>, StateError> {
        let mut peers = self.others(SystemTime::now())?;
        peers.retain(|peer| !peer.has_paused());
        Ok(peers)
    }

    /// Lists the reports of the others, newest first, and reads the store's clock from this instance's.
    fn list(&self) -> Result<Vec<ListedObject>, StateError> {
        let write = *self.last_write.lock();
        let own_name = self.name();
        let mut listed = self.bucket.list(FOLDER).map_err(StateError::store("list", FOLDER))?;
        let own = listed.iter().find(|object| object.name.strip_suffix(".json") == Some(own_name.as_str()));
        if let Some((write, own)) = write.zip(own)
            && *self.last_write.lock() == Some(write)
        {
            *self.store_clock.lock() = Some(StoreClock { write, written: own.modified });
        }
        listed.retain(|object| object.name.strip_suffix(".json").is_some_and(|name| name != own_name));
        listed.sort_by_key(|object| Reverse(object.modified));
        Ok(listed)
    }

    /// Returns `None` if the report is unreadable, or if its instance has just stopped.
    fn read(&self, object: &str) -> Result<Option<Report>, StateError> {
        let name = format!("{FOLDER}/{object}");
        let bytes = self.bucket.read(&name, MAX_REPORT_BYTES).map_err(StateError::store("read", &name))?;
        let report = bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        Ok(report
            .inspect_err(|error| debug!(name, %error, "ignoring an unreadable report"))
            .unwrap_or_default())
    }

    fn read_sent(&self) -> Result<HashSet<String>, StateError> {
        let (mut sent, now) = (HashSet::new(), SystemTime::now());
        for object in self.list()?.iter().take(MAX_INSTANCES) {
            if is_within(LIVE_PERIOD, object.modified, now)
                && let Some(report) = self.read(&object.name)?
            {
                sent.extend(report.sent.into_iter().take(MAX_SENT - sent.len()));
            }
        }
        Ok(sent)
    }

    pub(crate) fn record_sent(&self, version: &str) {
        let (hash, mut sent) = (hash(version), self.sent.lock());
        if sent.len() < MAX_SENT || sent.contains_key(&hash) {
            sent.insert(hash, Instant::now());
        }
    }

    pub(crate) fn is_sent_elsewhere(&self, version: &str) -> bool {
        let (versions, read_at) = &mut *self.sent_elsewhere.lock();
        if read_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            match self.read_sent() {
                Ok(current) => *versions = current,
                Err(error) => debug!(%error, "cannot read the reports; using the previous ones"),
            }
            *read_at = Some(Instant::now());
        }
        versions.contains(&hash(version))
    }
}

fn hash(version: &str) -> String {
    digest_of(version.as_bytes())[..16].to_owned()
}
