//! The driver: the one instance that takes the recoveries of a request through their phases.
//!
//! | Phase | Work | Stored when it is done |
//! | --- | --- | --- |
//! | `Searching` | Collects the instances' reports, and reads the entries | The skipped messages, or the previous state if nothing returns |
//! | `Moving` | Moves the cursors | That delivery goes on |
//!
//! Its lease is its report in the shared state. If that expires, the [supervisor](super::supervisor) of another instance
//! continues with the stored phase.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use weir_filter::recovery::{Phase, RunningRecovery};

use super::checkpoint::RewindRecord;
use super::controls::{Claim, SubscriptionId, without_partition};
use super::moves::{self, Moved};
use super::reports::Reports;
use super::search::{Found, Search, SizeBudget};
use crate::cluster::Quarantined;
use crate::context::Instance;
use crate::error::{ErrorKind, PlanError, PlanResult};

/// Number of subscriptions that are searched at a time.
const CONCURRENT_SEARCHES: usize = 2;

pub(super) const ENDED: &str = "a seek or another instance has taken over the recovery";

/// What happens to a recovery when the cluster fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFailure {
    /// It ends, because a caller gets the error.
    GiveUp,
    /// It keeps its phase, so that the supervisor tries again.
    Keep,
}

/// A recovery whose cursors have moved, or did not have to.
#[derive(Default)]
pub(super) struct Outcome {
    /// The number of acknowledged messages that return. `None` if that is all of them.
    pub(super) returning: Option<u64>,
    /// Why messages that a consumer has acknowledged may be among them.
    pub(super) doubt: Option<String>,
    /// Whether a consumer holds a message, whose acknowledgement can complete others.
    pub(super) is_held: bool,
    /// Whether a connected consumer acknowledges cumulatively, and so drops the messages as duplicates.
    pub(super) is_cumulative: bool,
    /// Why the messages may not arrive.
    pub(super) problem: Option<String>,
    /// What else the operator should know.
    pub(super) note: Option<String>,
    /// The quarantined messages that the topic still stores.
    pub(super) stored: Vec<Quarantined>,
    /// Those whose dead letters are dropped when they have arrived.
    pub(super) released: Vec<Quarantined>,
}

pub(super) type Results = BTreeMap<SubscriptionId, PlanResult<Outcome>>;

pub(super) struct Driver<'a> {
    pub(super) instance: &'a Instance,
    pub(super) claim: &'a Claim,
    /// When the searches stop reading.
    pub(super) deadline: Instant,
    pub(super) on_failure: OnFailure,
}

impl Driver<'_> {
    /// Continues the recoveries of some subscriptions until they deliver.
    pub(super) async fn run(&self, subscriptions: Vec<SubscriptionId>) -> Results {
        let mut results =
            Results::from_iter(subscriptions.into_iter().map(|it| (it, Ok(Outcome::default()))));
        let mut moved = Moved::read(self.instance, self.claim.id).await;
        let driven = async {
            let record = self.record(&results).await?;
            self.search(&mut results, &mut moved).await?;
            // A move that has failed may still be under way.
            if self.move_cursors(&mut results, &mut moved).await? {
                record.finish(self.instance).await;
            }
            Ok::<_, PlanError>(())
        };
        match driven.await {
            Ok(()) if self.recoveries(&results, RunningRecovery::holds_delivery).is_empty() => {
                Reports::delete(self.instance, self.claim.id).await;
            }
            Ok(()) => {}
            Err(error) => {
                let reason =
                    format!("delivery waits until weir can go on with the recovery: {}", error.reason);
                for (subscription, _) in self.recoveries(&results, RunningRecovery::holds_delivery) {
                    results.insert(subscription, Err(PlanError::unavailable(reason.clone())));
                }
            }
        }
        results
    }

    /// Returns those recoveries that this instance still drives.
    fn recoveries(
        &self,
        results: &Results,
        is_wanted: fn(&RunningRecovery) -> bool,
    ) -> Vec<(SubscriptionId, Arc<RunningRecovery>)> {
        let own = |it: &SubscriptionId| Some((it.clone(), self.claim.recovery(&self.instance.bindings, it)?));
        results.keys().filter_map(own).filter(|(_, recovery)| is_wanted(recovery)).collect()
    }

    /// Records where the searches start, even if no cursor then moves. What the current filters reject from there on must
    /// return if they turn out to be wrong too.
    async fn record(&self, results: &Results) -> PlanResult<RewindRecord> {
        let (held, mut starts) = (self.recoveries(results, RunningRecovery::holds_delivery), Vec::new());
        let mut id = self.claim.id;
        for (subscription, recovery) in &held {
            for (partition, it) in &recovery.partitions {
                if !matches!(&recovery.phase, Phase::Searching(request) if !request.done.contains_key(partition))
                {
                    starts.push((partition, subscription.name.as_str(), it.start));
                }
            }
            // The record of an earlier driver's search must not be replaced.
            if recovery.phase == Phase::Moving {
                id = self.claim.id + 1;
            }
        }
        RewindRecord::of_recoveries(self.instance, id, starts).await
    }

    fn is_given_up(&self, error: &PlanError) -> bool {
        self.on_failure == OnFailure::GiveUp
            || matches!(error.kind, ErrorKind::Conflict | ErrorKind::NotFound)
    }

    async fn search(&self, results: &mut Results, moved: &mut Moved) -> PlanResult<()> {
        let instance = self.instance;
        for (subscription, result) in results.iter_mut() {
            if self.claim.recovery(&instance.bindings, subscription).is_none() {
                *result = Err(PlanError::conflict(ENDED));
            }
        }
        let searching = self.recoveries(results, |it| matches!(it.phase, Phase::Searching(_)));
        if searching.is_empty() {
            return Ok(());
        }
        let reports = Reports::collect(instance, self.claim.id, &searching).await?;
        let budget = Arc::new(SizeBudget::left_by(&instance.bindings));
        let search = Search { instance, reports: &reports, budget: &budget, deadline: self.deadline };
        let searches =
            searching.iter().map(|(subscription, recovery)| search.run(subscription, recovery).boxed());
        let all_found: Vec<_> =
            stream::iter(Vec::from_iter(searches)).buffered(CONCURRENT_SEARCHES).collect().await;

        let mut changes = Vec::new();
        for ((subscription, _), found) in searching.iter().zip(all_found) {
            let subscription = subscription.clone();
            let result = match found {
                Ok(Found { recovery, unmoved, outcome }) => {
                    moved.leave_in_place(&subscription, unmoved);
                    changes.push((subscription.clone(), recovery));
                    Ok(outcome)
                }
                Err(error) => {
                    changes.extend(self.is_given_up(&error).then(|| (subscription.clone(), None)));
                    Err(error)
                }
            };
            results.insert(subscription, result);
        }
        moved.write(instance).await?;
        let changed = Vec::from_iter(changes.iter().map(|(subscription, _)| subscription.clone()));
        let to_move =
            changes.iter().filter_map(|(it, found)| Some((it.clone(), found.as_ref()?.partitions.len())));
        let to_move = Vec::from_iter(to_move);
        let covered = self.claim.replace(instance, changes, after_search).await?;
        fail_others(results, &changed, &covered);
        for (subscription, partitions) in to_move {
            let stored = self.claim.recovery(&instance.bindings, &subscription);
            if stored.is_none_or(|it| it.partitions.len() < partitions) {
                results.insert(subscription, Err(PlanError::conflict(ENDED)));
            }
        }
        Ok(())
    }

    /// Returns whether all moves have succeeded.
    async fn move_cursors(&self, results: &mut Results, moved: &mut Moved) -> PlanResult<bool> {
        let moving = self.recoveries(results, |it| matches!(it.phase, Phase::Moving));
        if moving.is_empty() {
            return Ok(true);
        }
        let mut failures = moves::move_all(self.instance, self.claim, &moving, moved).await;
        let has_moved_all = failures.is_empty();
        let mut changes = Vec::new();
        for (subscription, _) in moving {
            let failed = failures.remove(&subscription).unwrap_or_default();
            if let Some((partition, error)) = failed.first() {
                let reason = format!("cannot move the cursor in {partition}: {}", error.reason);
                results.insert(subscription.clone(), Err(PlanError::new(error.kind, reason)));
            }
            if failed.iter().all(|(_, error)| self.is_given_up(error)) {
                changes.push((subscription, ()));
            }
        }
        let changed = Vec::from_iter(changes.iter().map(|(subscription, _)| subscription.clone()));
        let covered = self.claim.replace(self.instance, changes, after_moves).await?;
        fail_others(results, &changed, &covered);
        Ok(has_moved_all)
    }
}

/// Without a result, the recovery that this one has replaced goes on.
fn after_search(stored: &RunningRecovery, found: &Option<RunningRecovery>) -> Option<Arc<RunningRecovery>> {
    let Some(found) = found else {
        let Phase::Searching(request) = &stored.phase else { return None };
        return request.earlier.clone();
    };
    // A seek may have taken partitions out meanwhile.
    let mut sought = found.partitions.keys().filter(|partition| !stored.partitions.contains_key(*partition));
    sought.try_fold(Arc::new(found.clone()), |rest, partition| without_partition(&rest, partition))
}

/// A partition whose move has failed stays, because the cluster may have made it. Otherwise its recovery ends at once.
fn after_moves(stored: &RunningRecovery, (): &()) -> Option<Arc<RunningRecovery>> {
    Some(Arc::new(RunningRecovery { phase: Phase::Delivering, ..stored.clone() }))
}

/// Fails those `changed` subscriptions that the claim no longer covers.
fn fail_others(results: &mut Results, changed: &[SubscriptionId], covered: &BTreeSet<SubscriptionId>) {
    for subscription in changed.iter().filter(|it| !covered.contains(it)) {
        results.insert(subscription.clone(), Err(PlanError::conflict(ENDED)));
    }
}
