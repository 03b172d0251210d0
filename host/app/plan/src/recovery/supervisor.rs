//! The work of every instance on recoveries: it reports to their drivers, and takes over from a driver that is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{error, info};
use weir_filter::recovery::{Phase, RunningRecovery};
use weir_filter::{Bindings, RecoveryEnder};
use weir_tasks::{Problem, contain_async};

use super::controls::{self, Claim, SubscriptionId, commit, running, with_recovery};
use super::driver::{Driver, OnFailure};
use super::letters::LetterDropper;
use super::progress::{Driving, MAX_HOLD, Watcher, end_after_reset};
use super::reports;
use super::start::SEARCH_TIMEOUT;
use crate::context::Instance;
use crate::error::PlanResult;

/// Interval at which an instance looks at the stored recoveries.
const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// Least time between two requests for the progress of recoveries.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);

/// Least time between two readings of the quarantines that have released messages.
const LETTERS_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which it checks that other drivers are alive, and at which it continues a recovery that has failed.
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(5);

type Recoveries = Vec<(SubscriptionId, Arc<RunningRecovery>)>;

/// Lets seeks end recoveries, and returns the work that keeps recoveries going. That never ends.
pub fn supervise(instance: Instance) -> impl Future<Output = ()> + Send + use<> {
    let instance = Arc::new(instance);
    let weak = Arc::downgrade(&instance);
    let ender: RecoveryEnder = Box::new(move |topic, name| {
        let instance = weak.upgrade();
        Box::pin(async move { controls::end(&*instance.ok_or("weir is shutting down")?, topic, &name).await })
    });
    instance.bindings.set_recovery_ender(ender);
    async move {
        tokio::join!(report(&instance), keep_driven(&instance), watch(&instance), drop_letters(&instance));
    }
}

/// Runs one step. A panic is logged, and ends only that step.
async fn contained(step: impl Future<Output = ()> + Send) {
    let _logged = contain_async("the supervision of recoveries", Box::pin(step)).await;
}

/// Answers the drivers on other instances, and shows which holds last too long. It never waits for the store or the cluster.
async fn report(instance: &Instance) {
    let (mut reported, mut publishing) = (BTreeSet::new(), JoinSet::new());
    let (mut held_since, long_hold) = (BTreeMap::new(), Problem::default());
    loop {
        sleep(STEP_INTERVAL).await;
        while publishing.try_join_next().is_some() {}
        let mut held = running(&instance.bindings);
        held.retain(|(_, recovery)| recovery.holds_delivery());

        let holds = BTreeSet::from_iter(held.iter().map(|(subscription, it)| (subscription.clone(), it.id)));
        held_since.retain(|hold, _| holds.contains(hold));
        for hold in holds {
            held_since.entry(hold).or_insert_with(Instant::now);
        }
        let long = Vec::from_iter(
            held_since.iter().filter(|(_, it)| it.elapsed() > MAX_HOLD).map(|((it, _), _)| it),
        );
        long_hold.set(long.first().map(|subscription| {
            format!(
                "a recovery has stopped delivery to {subscription} for over {} minutes; check that the cluster's admin API and \
                 gateway.state work; weir goes on when they do",
                MAX_HOLD.as_secs() / 60
            )
        }));
        *instance.recoveries.long_holds.lock() = long.into_iter().map(SubscriptionId::subscriber).collect();

        held.retain(|(_, it)| matches!(it.phase, Phase::Searching(_)) && it.driver != instance.name());
        let requests = by_request(held);
        for (id, searching) in requests.iter().filter(|(id, _)| !reported.contains(*id)) {
            let (instance, id, searching) = (instance.clone(), *id, searching.clone());
            publishing.spawn(async move { reports::publish(&instance, id, &searching).await });
        }
        reported = requests.into_keys().collect();
    }
}

fn by_request(recoveries: Recoveries) -> BTreeMap<u64, Recoveries> {
    let mut requests = BTreeMap::<u64, Recoveries>::new();
    for (subscription, recovery) in recoveries {
        requests.entry(recovery.id).or_default().push((subscription, recovery));
    }
    requests
}

/// Gives each recovery a driver, and ends those whose cursor has been reset in the cluster.
async fn keep_driven(instance: &Instance) {
    let (mut drivers, mut next_check, failure) = (JoinSet::new(), Instant::now(), Problem::default());
    loop {
        sleep(STEP_INTERVAL).await;
        while drivers.try_join_next().is_some() {}
        let step = async {
            for (subscription, recovery) in running(&instance.bindings) {
                for (partition, _) in recovery.partitions.iter().filter(|(_, it)| it.was_reset()) {
                    end_after_reset(instance, &subscription, partition).await;
                    sleep(REQUEST_INTERVAL).await;
                }
            }
            if Instant::now() < next_check {
                return;
            }
            failure.set(take_over(instance).await.err().map(|error| {
                format!(
                    "cannot take over a recovery from a stopped instance: {}; weir tries again",
                    error.reason
                )
            }));
            let mut own = running(&instance.bindings);
            own.retain(|(_, recovery)| recovery.holds_delivery() && recovery.driver == instance.name());
            for (id, held) in by_request(own) {
                if let Some(driving) = instance.recoveries.drive(id) {
                    drivers.spawn(resume(instance.clone(), driving, held));
                }
            }
            next_check = Instant::now() + TAKEOVER_INTERVAL;
        };
        contained(step).await;
    }
}

/// Makes this instance the driver of the recoveries whose driver has stopped or is unreachable.
async fn take_over(instance: &Instance) -> PlanResult<()> {
    let (mut orphans, name) = (running(&instance.bindings), instance.name());
    orphans.retain(|(_, recovery)| recovery.driver != name);
    // An embedded broker has none of the cursors that another instance's recovery names.
    if orphans.is_empty() || instance.own_broker.is_some() {
        return Ok(());
    }
    instance.refresh().await?;
    let live = instance.live_peers().await;
    // A recovery of 3.0.0 names no driver, and all instances of that release drive it.
    let has_earlier_peer = instance.earlier_peer().await?.is_some();
    orphans.retain(|(_, recovery)| {
        recovery.driver.as_ref().map_or(!has_earlier_peer, |driver| !live.contains(driver))
    });
    if orphans.is_empty() {
        return Ok(());
    }
    let edit = move |state: &Bindings| {
        let mut controls = Vec::new();
        for (subscription, orphan) in &orphans {
            if let Some(stored) =
                (Claim { id: orphan.id, driver: orphan.driver.clone() }).recovery(state, subscription)
            {
                let taken = RunningRecovery { driver: name.clone(), ..RunningRecovery::clone(&stored) };
                controls.push(with_recovery(state, subscription, Some(Arc::new(taken))));
            }
        }
        let count = controls.len();
        (controls, count, ())
    };
    let recoveries = commit(instance, edit).await?.value;
    info!(recoveries, "this instance has taken over recoveries whose driver is gone");
    Ok(())
}

/// Continues recoveries for which no caller waits.
async fn resume(instance: Instance, driving: Driving, held: Recoveries) {
    let (claim, deadline) = (Claim::new(&instance, driving.id()), Instant::now() + SEARCH_TIMEOUT);
    let driver = Driver { instance: &instance, claim: &claim, deadline, on_failure: OnFailure::Keep };
    for (subscription, result) in
        driver.run(held.into_iter().map(|(subscription, _)| subscription).collect()).await
    {
        let problem = match result {
            Ok(outcome) if outcome.is_held => {
                Some("its consumers held messages; stop them, and recover again".to_owned())
            }
            Ok(outcome) => outcome.problem,
            Err(error) => Some(error.reason),
        };
        match problem {
            Some(reason) => {
                error!(topic = %subscription.topic, subscription = subscription.name, reason, "an interrupted recovery is incomplete");
            }
            None => {
                info!(topic = %subscription.topic, subscription = subscription.name, "an interrupted recovery goes on");
            }
        }
    }
}

async fn watch(instance: &Instance) {
    let mut watcher = Watcher::default();
    loop {
        sleep(REQUEST_INTERVAL).await;
        contained(watcher.step(instance)).await;
    }
}

async fn drop_letters(instance: &Instance) {
    let Some(gateway) = instance.cluster.gateway() else { return };
    let dropper = LetterDropper::default();
    let follow = async {
        loop {
            sleep(STEP_INTERVAL).await;
            dropper.follow_state(instance);
        }
    };
    let drop_handled = async {
        loop {
            sleep(STEP_INTERVAL).await;
            let step = async {
                if dropper.step(instance, gateway).await {
                    sleep(LETTERS_INTERVAL).await;
                }
            };
            contained(step).await;
        }
    };
    tokio::join!(follow, drop_handled);
}
