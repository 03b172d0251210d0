//! The progress of recoveries that deliver. Their driver reads one partition at a time, and less often while nothing changes.
//!
//! A recovery ends when the entries that were acknowledged before it are acknowledged again. Ending one early only
//! repeats messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use tracing::{info, warn};
use weir_filter::Spans;
use weir_filter::control::Subscriber;
use weir_filter::observations::Behaviour;
use weir_filter::recovery::{PartitionRecovery, RunningRecovery};
use weir_inspect::{Positions, ToolError};
use weir_model::timestamp;
use weir_tasks::Problem;
use weir_types::{Position, TopicName};

use super::controls::{self, Claim, SubscriptionId, running};
use crate::context::Instance;
use crate::error::PlanResult;

/// The interval at which a partition is read after it has advanced, and the one up to which that doubles otherwise.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(20);

/// Time after which a recovery counts as stalled if it still holds delivery, or has not advanced.
pub(super) const MAX_HOLD: Duration = Duration::from_mins(5);
const MAX_STANDSTILL: Duration = Duration::from_hours(1);

/// How far a recovery has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The entries that its cursors have passed again.
    pub passed: u64,
    /// All that they have to pass.
    pub total: u64,
    /// Whether it has not advanced for a long time, although no operator has paused it.
    pub is_stalled: bool,
}

/// What this instance knows of recoveries, beyond their stored state.
#[derive(Default)]
pub struct LocalRecoveries {
    /// The last id that it has given out, and the ids for which a driver runs.
    driven: Mutex<(u64, BTreeSet<u64>)>,
    progress: Mutex<BTreeMap<Subscriber, Progress>>,
    /// The subscriptions that a recovery has held for too long.
    pub(super) long_holds: Mutex<BTreeSet<Subscriber>>,
}

/// Shows that a driver runs for the recoveries of a request.
pub(super) struct Driving(Arc<LocalRecoveries>, u64);

impl Driving {
    pub(super) fn id(&self) -> u64 {
        self.1
    }
}

impl Drop for Driving {
    fn drop(&mut self) {
        self.0.driven.lock().1.remove(&self.1);
    }
}

impl LocalRecoveries {
    /// Returns the progress of the delivering recoveries that this instance drives.
    pub fn progress(&self) -> BTreeMap<Subscriber, Progress> {
        self.progress.lock().clone()
    }

    /// Returns the number of recoveries that hold delivery for too long, or have not advanced for too long.
    pub fn stalled(&self) -> usize {
        self.long_holds.lock().len() + self.progress.lock().values().filter(|it| it.is_stalled).count()
    }

    /// Chooses the id of a new request.
    pub(super) fn drive_new(self: &Arc<Self>) -> Driving {
        let (last, driven) = &mut *self.driven.lock();
        *last = timestamp(SystemTime::now()).max(*last + 1);
        driven.insert(*last);
        Driving(Arc::clone(self), *last)
    }

    /// Returns `None` if a driver runs already.
    pub(super) fn drive(self: &Arc<Self>, id: u64) -> Option<Driving> {
        let is_new = self.driven.lock().1.insert(id);
        is_new.then(|| Driving(Arc::clone(self), id))
    }
}

/// What was last read of one subscription in one partition.
#[derive(Clone, Copy)]
struct Reading {
    /// The first unacknowledged entry.
    cursor: Position,
    left: u64,
    total: u64,
}

/// A recovery that is being followed.
struct Watched {
    recovery: Arc<RunningRecovery>,
    readings: BTreeMap<TopicName, Reading>,
    advanced: Instant,
}

impl Watched {
    /// Returns the partitions that have not been seen to end.
    fn open_partitions(&self) -> impl Iterator<Item = &TopicName> {
        self.recovery
            .partitions
            .keys()
            .filter(|it| self.readings.get(*it).is_none_or(|reading| reading.left > 0))
    }
}

/// Follows the delivering recoveries that this instance drives.
#[derive(Default)]
pub(super) struct Watcher {
    watched: BTreeMap<SubscriptionId, Watched>,
    /// When each partition is read next, and the interval that has led to that.
    schedule: BTreeMap<TopicName, (Instant, Duration)>,
    failure: Problem,
}

impl Watcher {
    /// Makes at most one request to the cluster, and ends the recoveries that are over.
    pub(super) async fn step(&mut self, instance: &Instance) {
        self.follow_state(instance);
        let due = self
            .schedule
            .iter()
            .min_by_key(|(_, (due, _))| *due)
            .filter(|(_, (due, _))| *due <= Instant::now());
        let Some((partition, (_, interval))) = due.map(|(partition, it)| (partition.clone(), *it)) else {
            return self.end_finished(instance).await;
        };
        let read = self.read(instance, &partition).await;
        let interval =
            if read == Ok(true) { MIN_POLL_INTERVAL } else { (interval * 2).min(MAX_POLL_INTERVAL) };
        self.schedule.insert(partition.clone(), (Instant::now() + interval, interval));
        self.failure.set(read.err().map(|error| {
            format!(
                "cannot read how far a recovery in {partition} has got: {}; weir tries again",
                error.reason
            )
        }));
        self.end_finished(instance).await;
    }

    fn follow_state(&mut self, instance: &Instance) {
        let (mut own, name, now) = (running(&instance.bindings), instance.name(), Instant::now());
        own.retain(|(_, recovery)| recovery.driver == name && !recovery.holds_delivery());
        let mut known = std::mem::take(&mut self.watched);
        for (subscription, recovery) in own {
            let watched = match known.remove(&subscription) {
                Some(watched) if watched.recovery.id == recovery.id => Watched { recovery, ..watched },
                _ => {
                    self.schedule.extend(
                        recovery.partitions.keys().map(|it| (it.clone(), (now, MIN_POLL_INTERVAL / 2))),
                    );
                    Watched { recovery, readings: BTreeMap::new(), advanced: now }
                }
            };
            self.watched.insert(subscription, watched);
        }
        let open = BTreeSet::from_iter(self.watched.values().flat_map(Watched::open_partitions));
        self.schedule.retain(|partition, _| open.contains(partition));
        if self.watched.is_empty() {
            self.failure.clear();
        }
    }

    /// Reads all followed cursors of a partition, and returns whether one has advanced.
    async fn read(&mut self, instance: &Instance, partition: &TopicName) -> PlanResult<bool> {
        let mut concerned = Vec::from_iter(
            self.watched.iter_mut().filter(|(_, it)| it.recovery.partitions.contains_key(partition)),
        );
        let names = Vec::from_iter(concerned.iter().map(|(subscription, _)| subscription.name.clone()));
        let positions = match instance.cluster.positions(partition, &names).await {
            Err(ToolError::TopicNotFound(_)) => None,
            positions => Some(positions?),
        };
        let mut has_advanced = false;
        for (subscription, watched) in &mut concerned {
            let recovery = &watched.recovery.partitions[partition];
            let reading = positions.as_ref().and_then(|it| reading(it, &subscription.name, recovery));
            let reading = reading.unwrap_or(Reading { cursor: Position::MAX, left: 0, total: 0 });
            let last = watched.readings.insert(partition.clone(), reading);
            if last.is_some_and(|last| reading.left < last.left) {
                (has_advanced, watched.advanced) = (true, Instant::now());
            }
            // The embedded broker ends a recovery at each seek, and a release from quarantine also moves its cursor back.
            let has_gone_back = instance.cluster.gateway().is_some()
                && reading.cursor < last.map_or(recovery.start, |last| last.cursor);
            if has_gone_back
                && reading.left > 0
                && instance.is_running(subscription, watched.recovery.id).await?
            {
                end_after_reset(instance, subscription, partition).await;
            }
        }
        Ok(has_advanced)
    }

    async fn end_finished(&mut self, instance: &Instance) {
        let mut progress = BTreeMap::new();
        let mut finished = BTreeMap::<u64, Vec<_>>::new();
        for (subscription, watched) in &mut self.watched {
            if instance.bindings.control(subscription.subscriber()).pause.is_some() {
                watched.advanced = Instant::now();
            }
            if watched.open_partitions().next().is_none() {
                finished.entry(watched.recovery.id).or_default().push((subscription.clone(), ()));
            }
            let mut sum =
                Progress { is_stalled: watched.advanced.elapsed() > MAX_STANDSTILL, ..Progress::default() };
            for (partition, recovery) in &watched.recovery.partitions {
                let unread = || recovery.awaited.as_ref().map_or(0, Spans::count_entries);
                let reading = watched.readings.get(partition);
                sum.passed += reading.map_or(0, |it| it.total - it.left);
                sum.total += reading.map_or_else(unread, |it| it.total);
            }
            progress.insert(subscription.subscriber(), sum);
        }
        *instance.recoveries.progress.lock() = progress;
        for (id, changes) in finished {
            match Claim::new(instance, id).replace(instance, changes, |_, ()| None).await {
                Ok(ended) => {
                    ended.iter().for_each(|subscription| info!(topic = %subscription.topic, subscription = subscription.name, "a recovery has ended"));
                }
                Err(error) => {
                    self.failure.raise(format!(
                        "cannot store that a recovery has ended: {}; weir tries again",
                        error.reason
                    ));
                    tokio::time::sleep(MIN_POLL_INTERVAL).await;
                }
            }
        }
    }
}

/// Returns `None` if the subscription does not exist.
fn reading(positions: &Positions, name: &str, recovery: &PartitionRecovery) -> Option<Reading> {
    let cursor = positions.next_from(*positions.backlogs.get(name)?);
    let all = || Spans::of_entries(recovery.start, recovery.end).intersection(&positions.stored());
    let awaited = recovery.awaited.clone().unwrap_or_else(all);
    let total = awaited.count_entries();
    let left = positions.backlog_in(name, &awaited.intersection(&positions.stored())).count_entries();
    Some(Reading { cursor, left: left.min(total), total })
}

/// Ends the recovery of a partition whose cursor someone has moved in the cluster, so that all messages arrive.
pub(super) async fn end_after_reset(
    instance: &Instance,
    subscription: &SubscriptionId,
    partition: &TopicName,
) {
    instance.bindings.observations().add(Behaviour::Sought, partition, &subscription.name);
    match controls::end(instance, partition.clone(), &subscription.name).await {
        Ok(()) => {
            info!(subscription = subscription.name, %partition, "a recovery has ended, because its cursor has moved back");
        }
        Err(reason) => {
            warn!(subscription = subscription.name, %partition, reason, "cannot end a recovery whose cursor has moved back");
        }
    }
}

impl Instance {
    /// Returns whether the newest state still has a recovery. A later one also moves cursors back.
    async fn is_running(&self, subscription: &SubscriptionId, id: u64) -> PlanResult<bool> {
        self.refresh().await?;
        Ok(Claim::new(self, id).recovery(&self.bindings, subscription).is_some())
    }
}
