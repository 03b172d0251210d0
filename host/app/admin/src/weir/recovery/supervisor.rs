//! The end of recoveries. Every instance follows their cursors, so none depends on the one that has started it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tracing::{info, warn};
use weir_filter::control::{Control, Subscriber, subscriber};
use weir_filter::recovery::RunningRecovery as Recovery;
use weir_filter::{Bindings, RecoveryEnder, Spans, Target};
use weir_inspect::ToolError;
use weir_model::timestamp;
use weir_tasks::Problem;
use weir_types::TopicName;

use super::search::positions;
use super::start::{move_back, released};
use crate::Admin;
use crate::http::errors::ApiResult;
use crate::weir::change::change_controls;

/// Interval at which the cursors of recoveries are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which the instance that was starting a recovery counts as dead.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts to follow the recoveries, and lets seeks end them.
pub(crate) fn supervise(admin: &Arc<Admin>) {
    let weak = Arc::downgrade(admin);
    let ender: RecoveryEnder = Box::new(move |topic, name| {
        let admin = weak.upgrade();
        Box::pin(async move { end(&*admin.ok_or("weir is shutting down")?, topic, &name).await })
    });
    admin.bindings.supervision().ender.get_or_init(|| ender);
    let (stop, admin) = (admin.stop.clone(), Arc::downgrade(admin));
    let watch = async move {
        let problem = Problem::default();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(admin) = admin.upgrade() else { return };
            let _logged = weir_tasks::contain_async(
                "the check of the recoveries",
                Box::pin(check_all(&admin, &problem)),
            )
            .await;
        }
    };
    tokio::spawn(weir_tasks::essential("weir-recoveries", async move {
        stop.run_until_cancelled(watch).await;
    }));
}

/// Takes a partition, or all of a topic's, out of a recovery. Its dead letters then stay.
async fn end(admin: &Admin, topic: TopicName, name: &str) -> Result<(), String> {
    let key = subscriber(&topic, name);
    let edit = move |state: &Bindings| {
        let mut control = state.control(key.clone());
        control.recovery =
            control.recovery.filter(|_| topic.partition().is_some()).and_then(|mut recovery| {
                let rest = Arc::make_mut(&mut recovery);
                rest.partitions.remove(&topic);
                rest.letters = Spans::default();
                Some(recovery).filter(|rest| !rest.partitions.is_empty())
            });
        Ok((vec![control], (), ()))
    };
    change_controls(admin, edit).await.map_err(|error| error.reason)?.unconfirmed.map_or(Ok(()), Err)
}

async fn check_all(admin: &Admin, problem: &Problem) {
    let (mut progress, mut finished, mut failure) = (BTreeMap::new(), Vec::new(), None);
    for Control { subscriber, recovery, .. } in admin.bindings.controls() {
        let (Some(recovery), (Target::Topic(topic), name)) = (recovery, &subscriber) else { continue };
        match check(admin, topic, name, &recovery).await {
            Ok(Some(entries)) => drop(progress.insert(subscriber, entries)),
            Ok(None) => finished.push((subscriber, recovery)),
            Err(error) => {
                failure = Some(format!(
                    "cannot go on with the recovery of subscription {name} of {topic}: {}",
                    error.reason
                ));
            }
        }
    }
    *admin.bindings.supervision().progress.lock() = progress;
    if !finished.is_empty()
        && let Err(error) = remove(admin, finished).await
    {
        failure = Some(format!("cannot store that a recovery has ended: {}", error.reason));
    }
    problem.set(failure.map(|reason| format!("{reason}; weir tries again")));
}

async fn remove(admin: &Admin, finished: Vec<(Subscriber, Arc<Recovery>)>) -> ApiResult<()> {
    let edit = move |state: &Bindings| {
        let ended = finished.iter().map(|(key, recovery)| (state.control(key.clone()), recovery));
        let ended = ended.filter(|(control, recovery)| control.recovery.as_ref() == Some(recovery));
        let controls = Vec::from_iter(ended.map(|(control, _)| Control { recovery: None, ..control }));
        let subscribers = Vec::from_iter(controls.iter().map(|it| it.subscriber.clone()));
        Ok((controls, subscribers, ()))
    };
    for (target, subscription) in change_controls(admin, edit).await?.value {
        info!(%target, subscription, "a recovery has ended");
    }
    Ok(())
}

/// Makes this instance the starter of the recovery from `since`, unless that has gone on, and returns its new time.
///
/// This precedes any move of a cursor, so that an instance with outdated state moves none.
async fn take_over(admin: &Admin, key: Subscriber, since: u64) -> ApiResult<Option<u64>> {
    let now = timestamp(SystemTime::now());
    let edit = move |state: &Bindings| {
        let mut control = state.control(key.clone());
        let stored = control.recovery.as_mut().filter(|it| it.id == since && it.holds_delivery());
        let taken_at = stored.map(|it| Arc::make_mut(it).id = now).map(|()| now);
        Ok((vec![control], taken_at, ()))
    };
    admin.refresh().await?;
    Ok(change_controls(admin, edit).await?.value)
}

/// Returns the entries that the cursors have passed and have to pass, or `None` if the recovery is over.
async fn check(
    admin: &Admin,
    topic: &TopicName,
    name: &String,
    recovery: &Recovery,
) -> ApiResult<Option<(u64, u64)>> {
    let is_abandoned =
        recovery.holds_delivery() && timestamp(SystemTime::now() - START_TIMEOUT) > recovery.id;
    let taken_at =
        if is_abandoned { take_over(admin, subscriber(topic, name), recovery.id).await? } else { None };
    let (mut left, mut total, mut has_skipped) = (0, 0, false);
    for (partition, stretch) in &recovery.partitions {
        let now = match positions(admin, partition, name).await {
            Err(ToolError::SubscriptionNotFound(_) | ToolError::TopicNotFound(_)) => {
                has_skipped = true;
                continue;
            }
            now => now?,
        };
        if taken_at.is_some() {
            move_back(admin, partition, name, stretch.start).await?;
        }
        let cursor = if !recovery.holds_delivery() { now.backlogs[name] } else { stretch.start };
        left += now.count(cursor, stretch.end);
        total += now.count(stretch.start.min(cursor), stretch.end);
    }
    if let Some(since) = taken_at {
        let key = subscriber(topic, name);
        let release =
            move |state: &Bindings| Ok((vec![released(state.control(key.clone()), since, None)], (), ()));
        change_controls(admin, release).await?;
    }
    if left > 0 || recovery.holds_delivery() {
        return Ok(Some((total - left, total)));
    }
    if let Some(gateway) = admin.backend().gateway().filter(|_| !has_skipped && !recovery.letters.is_empty())
    {
        for partition in recovery.partitions.keys() {
            // A message TTL and a backlog quota also move the cursor.
            has_skipped |= gateway.eviction_risk(partition).await?.is_some();
        }
        if has_skipped {
            warn!(%topic, subscription = name, "released messages stay in quarantine, because the broker may have skipped them");
        }
        // A seek is stored before it moves the cursor, and a later recovery may have released the same messages.
        admin.refresh().await?;
        if !has_skipped && admin.bindings.recovery(topic, name).is_some_and(|stored| *stored == *recovery) {
            gateway.drop_letters(topic, name, &recovery.letters).await?;
        }
    }
    Ok(None)
}
