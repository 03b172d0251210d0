//! The full rewind that takes the place of a recovery where the instances cannot run one together.

use std::collections::BTreeMap;
use std::time::Instant;

use weir_auth::Announcer;
use weir_model::recording::{Evidence, Recorder as _};
use weir_types::SeekTo;

use super::checkpoint::RewindRecord;
use super::doubts::RewindCheck;
use super::driver::Outcome;
use super::reports::{SETTLE_INTERVAL, SETTLE_TIMEOUT};
use super::search::positions;
use super::start::{Wanted, audit_record};
use super::{hazards, moves};
use crate::context::{Instance, Requester};
use crate::error::{PlanError, PlanResult};

/// Returns why no recovery can run, if that is so.
pub(super) async fn reason(instance: &Instance) -> PlanResult<Option<String>> {
    if instance.own_broker.is_some() {
        return Ok(Some("instances with topics of their own cannot share a recovery".to_owned()));
    }
    let earlier = instance.earlier_peer().await?;
    Ok(earlier
        .map(|name| format!("instance {name} has an earlier release, which remembers no acknowledgements")))
}

/// Moves the cursors without skipping anything.
pub(super) async fn run(requester: &Requester, wanted: &Wanted, reason: &str) -> PlanResult<Outcome> {
    let (instance, name) = (&requester.instance, &wanted.subscription.name);
    let starts =
        BTreeMap::from_iter(wanted.entries.iter().map(|(partition, it)| (partition.clone(), it.start)));
    if !wanted.request.ignores_quota {
        hazards::check_quotas(instance, name, &starts).await?;
    }
    for partition in starts.keys() {
        instance.bindings.end_recovery(partition, name).await.map_err(PlanError::unavailable)?;
    }
    let check = RewindCheck::begin(instance, &Vec::from_iter(starts.keys().cloned()), name).await?;
    let has_consumers = check.has_consumers();
    let is_cumulative = has_consumers && check.is_cumulative();
    let is_held = has_consumers && !wait_for_consumers(instance, wanted).await?;

    let record = audit_record(requester, "subscription.rewind", &wanted.subscription);
    let announcer = Announcer::new(&instance.audit, vec![record]);
    let announced = instance.blocking(move |_| announcer.announce(Evidence::None).map(|()| announcer));
    let announcer = announced.await?.map_err(PlanError::internal)?;
    let targets = starts.iter().map(|(partition, start)| (partition.clone(), SeekTo::Position(*start)));
    let record = RewindRecord::of_full_rewind(instance, name, &targets.collect()).await?;
    let mut moved = Ok(());
    for (partition, start) in &starts {
        moved = moved.and(moves::move_back(instance, partition, name, *start).await);
    }
    instance.blocking(move |_| announcer.finish(true)).await?;
    moved?;
    record.finish(instance).await;

    let problem = check.finish(instance).await?.filter(|_| has_consumers).map(str::to_owned);
    Ok(Outcome {
        returning: None,
        doubt: Some(reason.to_owned()),
        is_held,
        is_cumulative,
        problem,
        ..Outcome::default()
    })
}

/// Lets consumers acknowledge the entries from before the request, and returns whether they have. After the rewind, the
/// acknowledgement of a filtered batch would skip its rejected messages again.
async fn wait_for_consumers(instance: &Instance, wanted: &Wanted) -> PlanResult<bool> {
    let (deadline, name) = (Instant::now() + SETTLE_TIMEOUT, &wanted.subscription.name);
    for (partition, entries) in &wanted.entries {
        loop {
            let now = positions(instance, partition, name).await?;
            if now.first_from(now.backlogs[name]).is_none_or(|first| first >= entries.end) {
                break;
            }
            if Instant::now() > deadline {
                return Ok(false);
            }
            tokio::time::sleep(SETTLE_INTERVAL * 2).await;
        }
    }
    Ok(true)
}
