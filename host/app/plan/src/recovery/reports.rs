//! Reports: what each instance remembers of the subscriptions that a recovery holds, and how the driver gets that.
//!
//! | Object | Content |
//! | --- | --- |
//! | `recoveries/ID-report-INSTANCE.json` | One instance's report for the recoveries of a request |
//! | `acknowledgements/TIME-RANDOM.json` | The whole memory of an instance that has stopped cleanly |
//!
//! A report that is missing or cannot be read causes duplicates, and no loss.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use weir_bucket::Bucket;
use weir_filter::Spans;
use weir_filter::recovery::{MEMORY_LIFETIME, MessageSet, Phase, RunningRecovery, SavedAcks, Since};
use weir_model::timestamp;
use weir_types::TopicName;

use super::controls::SubscriptionId;
use crate::context::Instance;
use crate::error::PlanResult;

pub(super) const RECOVERIES: &str = "recoveries";
const SAVED: &str = "acknowledgements";

/// Maximum size of either object.
const MAX_OBJECT_BYTES: u64 = 256 << 20;

/// Time for which held consumers may go on acknowledging.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval at which that is checked. Clients group their acknowledgements for 100 ms.
pub(super) const SETTLE_INTERVAL: Duration = Duration::from_millis(150);

/// Time for which the driver waits for the reports of the other instances.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(10);

/// Time by which the clock of another instance may be behind.
pub(super) const CLOCK_MARGIN_MILLIS: u64 = 60_000;

/// A partition and a subscription's name.
type Cursor = (TopicName, String);

/// What is known of one subscription in one partition. The serde names are the stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// The messages that consumers have acknowledged since the mistake.
    pub(super) acknowledged: MessageSet,
    /// The entries that connected consumers have been shown, and may not have acknowledged.
    pub(super) unacknowledged: Spans,
}

/// The reports of all instances.
#[derive(Default)]
pub(super) struct Reports {
    all: BTreeMap<Cursor, Report>,
    /// The instances that have not reported.
    pub(super) missing: Vec<String>,
    /// Why the memory of a stopped instance could not be read.
    pub(super) failure: Option<String>,
}

/// The cursors that some recoveries search, with the acknowledgements that count for each.
struct SearchedCursors(BTreeMap<Cursor, Option<Since>>);

impl SearchedCursors {
    fn new(searching: &[(SubscriptionId, Arc<RunningRecovery>)]) -> Self {
        let mut cursors = BTreeMap::new();
        for (subscription, recovery) in searching {
            let Phase::Searching(request) = &recovery.phase else { continue };
            for partition in request.done.keys() {
                cursors.insert((partition.clone(), subscription.name.clone()), request.acknowledged_since);
            }
        }
        Self(cursors)
    }

    /// Returns this instance's reports, once its consumers have acknowledged what they hold or have had time to.
    async fn own_reports(&self, instance: &Instance) -> Vec<(Cursor, Report)> {
        let (memory, deadline) = (instance.bindings.acknowledgements(), Instant::now() + SETTLE_TIMEOUT);
        let is_settled =
            || self.0.keys().all(|(partition, name)| memory.unacknowledged(partition, name).is_empty());
        // A batch that was being evaluated when the hold began can still be delivered.
        sleep(SETTLE_INTERVAL).await;
        while !is_settled() && Instant::now() < deadline {
            sleep(SETTLE_INTERVAL).await;
        }
        let report = |((partition, name), since): (&Cursor, &Option<Since>)| {
            let unacknowledged = memory.unacknowledged(partition, name);
            let acknowledged = since.map(|since| memory.recall(partition, name, since)).unwrap_or_default();
            ((partition.clone(), name.clone()), Report { acknowledged, unacknowledged })
        };
        self.0.iter().map(report).collect()
    }
}

fn report_name(id: u64, instance: &str) -> String {
    format!("{RECOVERIES}/{id}-report-{instance}.json")
}

/// Stores this instance's report for recoveries that another one drives.
pub(super) async fn publish(
    instance: &Instance,
    id: u64,
    searching: &[(SubscriptionId, Arc<RunningRecovery>)],
) {
    let reports = SearchedCursors::new(searching).own_reports(instance).await;
    let name = report_name(id, &instance.name().unwrap_or_default());
    if let Err(error) =
        instance.with_store(move |store| store.put(&name, &serde_json::to_vec(&reports)?)).await
    {
        warn!(%error, "cannot store the acknowledgements for a recovery, so their messages arrive again");
    }
}

impl Reports {
    /// Gathers what the running and the stopped instances remember.
    pub(super) async fn collect(
        instance: &Instance,
        id: u64,
        searching: &[(SubscriptionId, Arc<RunningRecovery>)],
    ) -> PlanResult<Self> {
        let (searched, mut reports) = (SearchedCursors::new(searching), Self::default());
        let mut awaited = BTreeSet::from_iter(instance.live_peers().await);
        let (own, _timed_out) = tokio::join!(
            searched.own_reports(instance),
            timeout(REPORTS_TIMEOUT, reports.wait(instance, id, &mut awaited))
        );
        reports.add(own);
        reports.missing = Vec::from_iter(awaited);
        let mistake_time = |(_, recovery): &(_, Arc<RunningRecovery>)| match &recovery.phase {
            Phase::Searching(request) => request.acknowledged_since.and(request.mistake_time),
            Phase::Moving | Phase::Delivering => None,
        };
        // This comes last, because an instance may have stopped instead of reporting.
        if let Some(time) = searching.iter().filter_map(mistake_time).min() {
            match instance.with_store(move |store| read_saved(store, &searched, time)).await {
                Ok(saved) => reports.add(saved),
                Err(error) => reports.failure = Some(error.to_string()),
            }
        }
        // The broker gets an acknowledgement a moment after an instance has remembered it.
        sleep(SETTLE_INTERVAL).await;
        Ok(reports)
    }

    /// Reads the report of each `awaited` instance, and removes its name.
    async fn wait(&mut self, instance: &Instance, id: u64, awaited: &mut BTreeSet<String>) {
        while !awaited.is_empty() {
            sleep(SETTLE_INTERVAL).await;
            for peer in awaited.clone() {
                let name = report_name(id, &peer);
                let read = move |store: &Bucket| {
                    let json = store.read(&name, MAX_OBJECT_BYTES)?;
                    Ok(json.map(|json| serde_json::from_slice(&json)).transpose()?)
                };
                match instance.with_store(read).await {
                    Ok(Some(reports)) => {
                        self.add(reports);
                        awaited.remove(&peer);
                    }
                    Ok(None) => {}
                    Err(error) => debug!(%error, peer, "cannot read a report for a recovery"),
                }
            }
        }
    }

    fn add(&mut self, reports: Vec<(Cursor, Report)>) {
        for (cursor, report) in reports {
            let known = self.all.entry(cursor).or_default();
            known.acknowledged.extend(&report.acknowledged);
            known.unacknowledged = known.unacknowledged.union(&report.unacknowledged);
        }
    }

    pub(super) fn of(&self, partition: &TopicName, name: &str) -> Report {
        self.all.get(&(partition.clone(), name.to_owned())).cloned().unwrap_or_default()
    }

    /// Deletes the objects of recoveries that deliver, and those that an interrupted driver has left long ago.
    pub(super) async fn delete(instance: &Instance, id: u64) {
        let delete = move |store: &Bucket| {
            delete_expired(store, SAVED)?;
            for name in delete_expired(store, RECOVERIES)? {
                if name.starts_with(&format!("{id}-")) {
                    store.delete(&format!("{RECOVERIES}/{name}"))?;
                }
            }
            Ok(())
        };
        if let Err(error) = instance.with_store(delete).await {
            debug!(%error, "cannot delete the reports for a recovery, which will expire");
        }
    }
}

/// Returns the names of the remaining objects in a folder.
fn delete_expired(store: &Bucket, folder: &str) -> io::Result<Vec<String>> {
    let mut remaining = Vec::new();
    for object in store.list(folder)? {
        if object.modified.elapsed().is_ok_and(|age| age > MEMORY_LIFETIME) {
            store.delete(&format!("{folder}/{}", object.name))?;
        } else {
            remaining.push(object.name);
        }
    }
    Ok(remaining)
}

/// Reads the memories of the instances that have stopped since a time.
fn read_saved(store: &Bucket, searched: &SearchedCursors, since: u64) -> io::Result<Vec<(Cursor, Report)>> {
    let (earliest, mut reports) = (since.saturating_sub(CLOCK_MARGIN_MILLIS), Vec::new());
    for object in store.list(SAVED)? {
        let stopped = object.name.split_once('-').and_then(|(time, _)| time.parse::<u64>().ok());
        if stopped.is_none_or(|stopped| stopped < earliest) {
            continue;
        }
        let Some(json) = store.read(&format!("{SAVED}/{}", object.name), MAX_OBJECT_BYTES)? else { continue };
        for saved in serde_json::from_slice::<Vec<SavedAcks>>(&json)? {
            let cursor = (saved.partition.clone(), saved.subscription.clone());
            if let Some(Some(since)) = searched.0.get(&cursor) {
                reports.push((cursor, Report { acknowledged: saved.recall(*since), ..Report::default() }));
            }
        }
    }
    Ok(reports)
}

/// Stores the memory of an instance whose consumers have disconnected, so that a restart causes no duplicates.
pub async fn save_acknowledgements(instance: &Instance) {
    let memory = Arc::clone(instance.bindings.acknowledgements());
    let save = move |store: &Bucket| {
        let (saved, now) = (memory.save(), timestamp(SystemTime::now()));
        if saved.is_empty() {
            return Ok(());
        }
        let suffix = RandomState::new().hash_one(now);
        store.put(&format!("{SAVED}/{now:015}-{suffix:016x}.json"), &serde_json::to_vec(&saved)?)?;
        if let Err(error) = delete_expired(store, SAVED) {
            debug!(%error, "cannot delete expired acknowledgements");
        }
        Ok(())
    };
    if let Err(error) = instance.with_store(save).await {
        warn!(%error, "cannot store the remembered acknowledgements, so a recovery would repeat their messages");
    }
}
