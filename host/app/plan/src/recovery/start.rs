//! The start of recoveries: one commit stores their requests, which holds delivery on every instance.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_auth::Announcer;
use weir_filter::recovery::{PartitionRecovery, Phase, RecoveryRequest, RunningRecovery};
use weir_filter::{Bindings, Spans};
use weir_model::{AuditRecord, Rewind};
use weir_types::{Position, TopicName};

use super::controls::{Claim, SubscriptionId, commit, confirm, with_recovery};
use super::driver::{Driver, OnFailure, Outcome};
use super::full_rewind;
use super::outcomes::record_moves;
use crate::context::Requester;
use crate::error::{PlanError, PlanResult};

/// Time for which one request searches. The command line waits five minutes.
pub(super) const SEARCH_TIMEOUT: Duration = Duration::from_secs(200);

/// Number of subscriptions that are held and rewound together.
const GROUP_SIZE: usize = 32;

/// A recovery that is to start.
#[derive(Clone)]
pub(super) struct Wanted {
    pub(super) subscription: SubscriptionId,
    /// For each partition, the entries from the first one that may return to the present end of the topic.
    pub(super) entries: BTreeMap<TopicName, Range<Position>>,
    pub(super) request: RecoveryRequest,
}

/// Whether every instance must first confirm that it has the current filters. A rollback has waited for that already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Confirmation {
    Required,
    Optional,
}

impl Wanted {
    fn recovery(&self, claim: &Claim, earlier: Option<Arc<RunningRecovery>>) -> RunningRecovery {
        let mut partitions = earlier.as_ref().map(|it| it.partitions.clone()).unwrap_or_default();
        for (partition, entries) in &self.entries {
            partitions.insert(
                partition.clone(),
                PartitionRecovery::new(entries.start, entries.end, Spans::default()),
            );
        }
        RunningRecovery {
            id: claim.id,
            driver: claim.driver.clone(),
            partitions,
            letters: earlier.as_ref().map(|it| it.letters.clone()).unwrap_or_default(),
            phase: Phase::Searching(RecoveryRequest { earlier, ..self.request.clone() }),
        }
    }
}

impl Outcome {
    /// Adds the result of a recovery to its row in a response.
    pub(super) fn report(result: PlanResult<Self>, rewind: &mut Rewind) {
        match result {
            Ok(Self { returning, doubt, is_held, is_cumulative, problem, note, .. }) => {
                rewind.rewound = true;
                rewind.returning = returning;
                rewind.doubtful = if doubt.is_some() { returning.unwrap_or(0) } else { 0 };
                rewind.doubt = doubt;
                rewind.note = note.or(rewind.note.take());
                rewind.cumulative = is_cumulative;
                rewind.busy = is_held || is_cumulative;
                rewind.problem = problem.filter(|_| !is_cumulative);
            }
            Err(error) => rewind.problem = Some(error.reason),
        }
    }
}

/// Starts recoveries, and returns when their cursors have moved. It runs to its end even if the caller disconnects, so
/// that no subscription stays held.
pub(super) async fn start(
    requester: &Requester,
    all: Vec<Wanted>,
    confirmation: Confirmation,
) -> PlanResult<Vec<PlanResult<Outcome>>> {
    let requester = requester.clone();
    let run = async move {
        let (deadline, mut results) = (Instant::now() + SEARCH_TIMEOUT, Vec::new());
        for group in all.chunks(GROUP_SIZE) {
            match start_group(&requester, group, confirmation, deadline).await {
                Ok(group_results) => results.extend(group_results),
                Err(error) => results.extend(group.iter().map(|_| Err(error.clone()))),
            }
        }
        results
    };
    tokio::spawn(run).await.map_err(PlanError::internal)
}

/// Like [`start`], for one subscription.
pub(super) async fn start_one(
    requester: &Requester,
    wanted: Wanted,
    confirmation: Confirmation,
) -> PlanResult<Outcome> {
    start(requester, vec![wanted], confirmation).await?.pop().expect("each subscription has a result")
}

async fn start_group(
    requester: &Requester,
    group: &[Wanted],
    confirmation: Confirmation,
    deadline: Instant,
) -> PlanResult<Vec<PlanResult<Outcome>>> {
    let instance = &requester.instance;
    if Instant::now() > deadline {
        return Err(PlanError::conflict(
            "the searches for other subscriptions have used up the time of this request",
        ));
    }
    let mut doubt_about_filters = None;
    if let Some(state) = instance.shared_state.as_ref().filter(|_| confirmation == Confirmation::Required) {
        confirm(instance, state.instance().generation).await.map_err(|reason| {
            PlanError::conflict(format!(
                "nothing was rewound, because an instance may lack the last change and reject the messages again: {reason}"
            ))
        })?;
        let disagreement = state.disagreement().await.map_err(PlanError::internal)?;
        doubt_about_filters = disagreement.map(|it| format!("this instance {it}, and run the command again"));
    }
    let is_release = group.iter().all(|it| it.request.mistake_time.is_none());
    let mut results = Vec::new();
    match if is_release { None } else { full_rewind::reason(instance).await? } {
        Some(reason) => {
            for wanted in group {
                results.push(full_rewind::run(requester, wanted, &reason).await);
            }
        }
        None => results = hold_and_drive(requester, group, deadline).await?,
    }
    let moved = group.iter().zip(&results).filter(|(_, result)| result.is_ok());
    record_moves(instance, Vec::from_iter(moved.map(|(wanted, _)| &wanted.subscription))).await;
    for outcome in results.iter_mut().flatten() {
        outcome.problem = outcome.problem.take().or_else(|| doubt_about_filters.clone());
    }
    Ok(results)
}

async fn hold_and_drive(
    requester: &Requester,
    group: &[Wanted],
    deadline: Instant,
) -> PlanResult<Vec<PlanResult<Outcome>>> {
    let instance = &requester.instance;
    let driving = instance.recoveries.drive_new();
    let claim = Claim::new(instance, driving.id());
    let (requester, claimed, all) = (requester.clone(), claim.clone(), group.to_vec());
    let hold = move |state: &Bindings| {
        let (mut controls, mut held, mut records) = (Vec::new(), Vec::new(), Vec::new());
        for wanted in &all {
            let earlier = state.control(wanted.subscription.subscriber()).recovery;
            if earlier.as_ref().is_none_or(|earlier| !earlier.holds_delivery()) {
                let recovery = Arc::new(wanted.recovery(&claimed, earlier));
                controls.push(with_recovery(state, &wanted.subscription, Some(recovery)));
                held.push(wanted.subscription.clone());
                records.push(audit_record(&requester, "subscription.recover", &wanted.subscription));
            }
        }
        (controls, held, Announcer::new(&requester.instance.audit, records))
    };
    let made = commit(instance, hold).await?;
    // An instance that has the right filters and lacks the hold only repeats messages.
    let _unconfirmed = confirm(instance, made.generation).await;
    let driver = Driver { instance, claim: &claim, deadline, on_failure: OnFailure::GiveUp };
    let mut results = driver.run(made.value).await;
    let is_starting =
        || Err(PlanError::conflict("another recovery of the subscription is starting; try again"));
    Ok(group.iter().map(|it| results.remove(&it.subscription).unwrap_or_else(is_starting)).collect())
}

pub(super) fn audit_record(
    requester: &Requester,
    action: &str,
    subscription: &SubscriptionId,
) -> AuditRecord {
    AuditRecord {
        action: action.to_owned(),
        role: requester.caller.role.as_deref().map(str::to_owned),
        source: requester.address.to_string(),
        target: subscription.topic.to_string(),
        tenant: weir_filter::tenant_of_target(&subscription.subscriber().0),
        detail: Some(format!("subscription {:?}", subscription.name)),
        ..AuditRecord::default()
    }
}
