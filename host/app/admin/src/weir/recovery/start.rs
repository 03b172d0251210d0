//! The start of recoveries.
//!
//! 1. A commit stores them, which holds delivery on every instance.
//! 2. The consumers get a moment to acknowledge what they have. The cursors are then read again, and moved.
//! 3. A second commit stores what those cursors had acknowledged, and releases delivery.
//!
//! If the instance dies in between, the [supervisor](super::supervisor) of any instance moves the cursors and releases
//! delivery. It skips only what the first commit has, and drops no dead letter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::http::StatusCode;
use futures_util::{StreamExt as _, stream};
use weir_auth::Announcer;
use weir_filter::control::{Control, subscriber};
use weir_filter::recovery::{PartitionRecovery, Phase, RunningRecovery as Recovery};
use weir_filter::{Bindings, Spans};
use weir_inspect::Positions;
use weir_model::{AuditRecord, timestamp};
use weir_plan::recovery::{RewindCheck, record_rewind};
use weir_types::{Position, SeekTo, TopicName};

use super::search::{self, Found, MAX_SPANS};
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::change::change_controls;
use crate::weir::pause::record_of;
use crate::weir::subscription_tools::{CONCURRENT_PARTITIONS, find};

/// Time for which held consumers may go on acknowledging, and the interval at which that is checked. Clients group their
/// acknowledgements for 100 ms.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const SETTLE_INTERVAL: Duration = Duration::from_millis(300);

/// A subscription whose cursors have moved, or did not have to.
#[derive(Default)]
pub(super) struct Started {
    /// Why the messages may not arrive nevertheless.
    pub(super) risk: Option<String>,
    /// Why it is a full rewind instead.
    pub(super) full_because: Option<String>,
    /// The dead letters that are dropped when their messages have arrived.
    pub(super) letters: Spans,
}

impl Found {
    /// Returns the recovery for the cursors in `positions`. It takes the place of `earlier`, and continues that.
    fn recovery(&self, since: u64, earlier: Option<&Recovery>) -> Recovery {
        let mut partitions = earlier.map(|it| it.partitions.clone()).unwrap_or_default();
        for (partition, missed) in &self.missed {
            let (now, earlier) = (&self.positions[partition], partitions.remove(partition));
            let mut acknowledged = now.acknowledged[&self.subscription].clone();
            if let Some(earlier) = &earlier {
                acknowledged = acknowledged.union(&earlier.skipped);
            }
            let start =
                now.next_from(missed.start().unwrap_or(Position::MAX).min(now.backlogs[&self.subscription]));
            let end = acknowledged.end().max(missed.end()).max(earlier.map(|it| it.end)).unwrap_or(start);
            let skipped = acknowledged.intersection(&Spans::of_entries(start, end)).without(missed);
            partitions.insert(partition.clone(), PartitionRecovery::new(start, end, skipped));
        }
        let letters = earlier.map(|it| it.letters.clone()).unwrap_or_default();
        Recovery { id: since, phase: Phase::Moving, driver: None, partitions, letters }
    }

    /// Reads the cursors until they stand still.
    async fn settle(&mut self, admin: &Admin) -> ApiResult<()> {
        let (deadline, name) = (Instant::now() + SETTLE_TIMEOUT, &self.subscription);
        for round in 0.. {
            let mut is_settled = true;
            for (partition, known) in &mut self.positions {
                let now = search::positions(admin, partition, name).await?;
                is_settled &= now.first_from(now.backlogs[name]).is_none()
                    || (round > 0 && now.acknowledged == known.acknowledged);
                *known = now;
            }
            if is_settled || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(SETTLE_INTERVAL).await;
        }
        // The embedded broker's seek takes messages out of the quarantine, so none of those may be skipped.
        if admin.backend().embedded().is_some() {
            let quarantined = search::quarantined(admin, &self.topic, name).await?;
            for (partition, missed) in &mut self.missed {
                let reopened = Spans::of_entries(
                    missed
                        .start()
                        .min(Some(self.positions[partition].backlogs[name]))
                        .unwrap_or(Position::MAX),
                    Position::MAX,
                );
                *missed = missed.union(&search::spans_in(&quarantined, partition).intersection(&reopened));
            }
        }
        Ok(())
    }

    /// Moves the cursors, and returns the recovery that is then to be stored.
    async fn rewind(
        &mut self,
        admin: &Admin,
        since: u64,
        earlier: Option<&Recovery>,
    ) -> ApiResult<(Recovery, Started)> {
        self.settle(admin).await?;
        let (instance, name) = (admin.instance(), &self.subscription);
        let partitions = Vec::from_iter(self.missed.keys().cloned());
        let has_consumers = find(admin, &partitions, name).await?.consumers > 0;
        let risk = RewindCheck::begin(&instance, &partitions, name).await?.finish(&instance).await?;
        let mut started =
            Started { risk: risk.filter(|_| has_consumers).map(str::to_owned), ..Started::default() };
        let mut recovery = self.recovery(since, earlier);
        let mut may_arrive = !self.keeps_letters && started.risk.is_none();
        for partition in &partitions {
            if admin.bindings.recovery(partition, name).is_none_or(|it| it.id != since) {
                return Err(ApiError::conflict("a seek or another rewind has ended the recovery"));
            }
            let stretch = recovery.partitions.get_mut(partition).expect("it has each partition with misses");
            if let Some(gateway) = admin.backend().gateway() {
                if let Some(risk) = gateway.eviction_risk(partition).await? {
                    (started.risk, may_arrive) = (Some(risk), false);
                }
            }
            let start = stretch.start;
            move_back(admin, partition, name, start).await?;
            // Retention may have deleted them meanwhile.
            let first = self.missed[partition].start().unwrap_or(start);
            if admin.backend().positions(partition, &[]).await?.floor > first {
                started.risk = Some(format!("{partition} has just deleted some of the messages"));
                may_arrive = false;
            }
        }
        // A consumer that holds the rest of a batch would acknowledge all of it.
        let is_in_use =
            |now: &Positions, entry| has_consumers && now.acknowledged[name].has_whole(entry) != Some(true);
        let arriving = self
            .quarantined
            .iter()
            .filter(|it| may_arrive && !is_in_use(&self.positions[&it.partition], it.origin.0));
        started.letters = Spans::of_messages(arriving.filter_map(|it| Some((it.letter?, None))));
        recovery.letters = recovery.letters.union(&started.letters);
        Ok((recovery, started))
    }

    /// Rewinds without a recovery.
    async fn rewind_fully(&self, access: &Access, reason: String) -> ApiResult<Started> {
        let key = subscriber(&self.topic, &self.subscription);
        let announced = access.announce("subscription.rewind", record_of(&key)).await?;
        for (partition, stretch) in self.recovery(0, None).partitions {
            move_back(&access.admin, &partition, &self.subscription, stretch.start).await?;
        }
        announced.finish(true).await;
        let (instance, partitions) = (access.admin.instance(), Vec::from_iter(self.missed.keys().cloned()));
        let risk =
            RewindCheck::begin(&instance, &partitions, &self.subscription).await?.finish(&instance).await?;
        Ok(Started { risk: risk.map(str::to_owned), full_because: Some(reason), ..Started::default() })
    }
}

/// Moves a cursor to an entry, unless it is before that.
pub(super) async fn move_back(
    admin: &Admin,
    partition: &TopicName,
    name: &String,
    start: Position,
) -> ApiResult<()> {
    let now = search::positions(admin, partition, name).await?;
    let Some(start) = now.first_from(start.min(now.backlogs[name])) else { return Ok(()) };
    let to = SeekTo::Position(start);
    record_rewind(&admin.instance(), name, &BTreeMap::from([(partition.clone(), to)])).await?;
    Ok(admin.backend().seek(partition, name, to).await?)
}

/// Starts a recovery for each subscription that lacks messages. If none can be stored, `may_repeat_all` allows full rewinds.
pub(super) async fn start(access: &Access, all: Vec<Found>, may_repeat_all: bool) -> Vec<ApiResult<Started>> {
    let (admin, since, all) = (&access.admin, timestamp(SystemTime::now()), Arc::new(all));
    access.peer.activity.enter("rewinding");
    let held = match admin.instance().own_broker {
        _ if all.iter().all(|it| it.missed.is_empty()) => Ok(all.iter().map(|_| Ok(None)).collect()),
        Some(_) => Err(ApiError::conflict("instances with topics of their own cannot share a recovery")),
        None => hold(access, Arc::clone(&all), since).await,
    };
    let mut all = Arc::into_inner(all).expect("the commit has ended");
    let held = match held {
        Ok(held) => held,
        Err(error) => {
            let mut results = Vec::new();
            for found in &all {
                results.push(match error.status {
                    _ if found.missed.is_empty() => Ok(Started::default()),
                    StatusCode::CONFLICT if may_repeat_all => {
                        found
                            .rewind_fully(access, format!("no recovery can be stored: {}", error.reason))
                            .await
                    }
                    _ => Err(ApiError::new(error.status, error.reason.clone())),
                });
            }
            return results;
        }
    };
    let mut rewinds = Vec::new();
    for (found, held) in all.iter_mut().zip(held) {
        rewinds.push(Box::pin(async move {
            let rewound = match held {
                Ok(_) if found.missed.is_empty() => Ok((None, Started::default())),
                Ok(earlier) => found
                    .rewind(admin, since, earlier.as_deref())
                    .await
                    .map(|(it, started)| (Some(it), started)),
                Err(error) => Err(error),
            };
            match rewound {
                Ok((recovery, started)) => {
                    ((subscriber(&found.topic, &found.subscription), recovery), Ok(started))
                }
                Err(error) => ((subscriber(&found.topic, &found.subscription), None), Err(error)),
            }
        }));
    }
    let (recoveries, mut results): (Vec<_>, Vec<_>) =
        stream::iter(rewinds).buffered(CONCURRENT_PARTITIONS).unzip().await;
    let release = move |state: &Bindings| {
        let controls = recoveries
            .iter()
            .map(|(key, recovery)| released(state.control(key.clone()), since, recovery.as_ref()));
        let is_taken = |(key, recovery): &(_, Option<Recovery>)| {
            let stored = state.control(Clone::clone(key)).recovery;
            recovery.is_some() && stored.is_none_or(|it| it.id != since)
        };
        Ok((controls.collect(), Vec::from_iter(recoveries.iter().map(is_taken)), ()))
    };
    if all.iter().any(|it| !it.missed.is_empty()) {
        let stored = change_controls(admin, release).await;
        for (index, started) in results.iter_mut().enumerate() {
            let risk = match &stored {
                Ok(taken) if taken.value[index] => {
                    "a seek or another instance has taken over the recovery".to_owned()
                }
                Ok(_) => continue,
                Err(error) => format!("delivery waits until the recovery can be stored: {}", error.reason),
            };
            if let Ok(started) = started {
                (started.letters, started.risk) = (Spans::default(), Some(risk));
            }
        }
    }
    results
}

/// Stores the recoveries, and returns for each the one that it has replaced.
async fn hold(
    access: &Access,
    all: Arc<Vec<Found>>,
    since: u64,
) -> ApiResult<Vec<ApiResult<Option<Arc<Recovery>>>>> {
    let caller = access.clone();
    let edit = move |state: &Bindings| {
        let mut size: usize =
            state.controls().iter().filter_map(|it| Some(it.recovery.as_ref()?.size())).sum();
        let (mut controls, mut records) = (Vec::new(), Vec::new());
        let mut add = |found: &Found| {
            let control = state.control(subscriber(&found.topic, &found.subscription));
            let earlier = control.recovery.clone();
            if found.missed.is_empty() {
                return Ok(earlier);
            }
            if earlier.as_ref().is_some_and(|it| it.holds_delivery()) {
                return Err(ApiError::conflict(
                    "another recovery of the subscription is starting; try again",
                ));
            }
            let recovery = found.recovery(since, earlier.as_deref());
            let total = size + recovery.size() - earlier.as_ref().map_or(0, |it| it.size());
            if total > MAX_SPANS {
                return Err(ApiError::conflict(format!(
                    "the running recoveries would skip more than {MAX_SPANS} separate runs of messages, which is the limit"
                )));
            }
            size = total;
            let record = record_of(&control.subscriber);
            records.push(AuditRecord {
                action: "subscription.recover".to_owned(),
                role: caller.caller.role.as_deref().map(str::to_owned),
                source: caller.peer.to_string(),
                detail: record.detail.as_ref().map(|it| format!("{it}, {} messages", found.messages)),
                ..record
            });
            controls.push(Control { recovery: Some(Arc::new(recovery)), ..control });
            Ok(earlier)
        };
        let results = Vec::from_iter(all.iter().map(&mut add));
        Ok((controls, results, Announcer::new(&caller.admin.audit, records)))
    };
    // An instance that has not confirmed it only repeats messages.
    Ok(change_controls(&access.admin, edit).await?.value)
}

/// Returns a control whose recovery no longer holds delivery, if that is still the one from `since`. A seek may have taken
/// partitions out of it.
pub(super) fn released(control: Control, since: u64, newer: Option<&Recovery>) -> Control {
    let Some(stored) = control.recovery.as_deref().filter(|it| it.id == since && it.holds_delivery()) else {
        return control;
    };
    let recovery = newer.filter(|it| it.partitions.keys().eq(stored.partitions.keys())).unwrap_or(stored);
    Control { recovery: Some(Arc::new(Recovery { phase: Phase::Delivering, ..recovery.clone() })), ..control }
}
