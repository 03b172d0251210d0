//! The search for the messages that return to one held subscription. It changes nothing.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use weir_filter::recovery::{PartitionRecovery, Phase, RecoveryRequest, RunningRecovery};
use weir_filter::{Bindings, Chain, Pinned, Spans};
use weir_inspect::{Positions, Start, SubscriptionStats, ToolError};
use weir_types::{Field, Position, TopicName};

use super::controls::{SubscriptionId, running};
use super::doubts::RewindCheck;
use super::driver::Outcome;
use super::hazards;
use super::pass::{CHUNK_DISTANCE, Evidence, Findings, Pass};
use super::reports::{Report, Reports};
use super::survey::consumer_filter;
use crate::cluster::Quarantined;
use crate::context::Instance;
use crate::error::{PlanError, PlanResult};

/// Maximum size of the skipped messages of all recoveries together, in bytes. Each generation holds them.
const MAX_SKIPPED_BYTES: usize = 8 << 20;

/// Maximum number of spans that a partition's recovery waits for. Earlier ones are usually passed first.
const MAX_AWAITED_SPANS: usize = 1000;

/// The room that is left for skipped messages.
pub(super) struct SizeBudget(AtomicUsize);

impl SizeBudget {
    pub(super) fn left_by(state: &Bindings) -> Self {
        let used = running(state).iter().map(|(_, recovery)| recovery.size()).sum();
        Self(AtomicUsize::new(MAX_SKIPPED_BYTES.saturating_sub(used)))
    }

    /// Takes some bytes, and returns whether there were enough.
    pub(super) fn take(&self, bytes: usize) -> bool {
        self.0.update(Ordering::Relaxed, Ordering::Relaxed, |left| left.saturating_sub(bytes)) >= bytes
    }
}

/// The result of a search.
pub(super) struct Found {
    /// The recovery in its next phase. `None` if no cursor has to move.
    pub(super) recovery: Option<RunningRecovery>,
    /// Its partitions that only continue the earlier recovery.
    pub(super) unmoved: Vec<TopicName>,
    pub(super) outcome: Outcome,
}

/// What the searches of one driver share.
pub(super) struct Search<'a> {
    pub(super) instance: &'a Instance,
    pub(super) reports: &'a Reports,
    pub(super) budget: &'a Arc<SizeBudget>,
    pub(super) deadline: Instant,
}

/// One subscription in one partition, as the cluster has it during the hold.
struct HeldCursor<'a> {
    partition: &'a TopicName,
    name: &'a str,
    positions: Positions,
    stats: SubscriptionStats,
}

impl HeldCursor<'_> {
    fn position(&self) -> Position {
        self.positions.backlogs[self.name]
    }

    fn acknowledged(&self) -> &Spans {
        &self.positions.acknowledged[self.name]
    }

    fn has_consumers(&self) -> bool {
        !self.stats.consumers.is_empty()
    }
}

/// Reads the cursor of a subscription in one partition.
pub(super) async fn positions(
    instance: &Instance,
    partition: &TopicName,
    name: &str,
) -> Result<Positions, ToolError> {
    let positions = instance.cluster.positions(partition, from_ref(&name.to_owned())).await?;
    match positions.backlogs.contains_key(name) {
        true => Ok(positions),
        false => Err(ToolError::SubscriptionNotFound(name.to_owned())),
    }
}

/// Returns those of `quarantined` that are in one partition.
pub(super) fn spans_in(quarantined: &[Quarantined], partition: &TopicName) -> Spans {
    Spans::of_messages(quarantined.iter().filter(|it| it.partition == *partition).map(|it| it.origin))
}

impl Search<'_> {
    pub(super) async fn run(
        &self,
        subscription: &SubscriptionId,
        stored: &RunningRecovery,
    ) -> PlanResult<Found> {
        let (instance, name) = (self.instance, &subscription.name);
        let Phase::Searching(request) = &stored.phase else {
            unreachable!("the driver has checked the phase")
        };
        let quarantined = self.quarantined(subscription, request).await?;
        let mut outcome = Outcome { returning: Some(0), doubt: self.doubt(request), ..Outcome::default() };
        let mut partitions = request.earlier.as_ref().map(|it| it.partitions.clone()).unwrap_or_default();
        let (mut starts, mut has_consumers) = (BTreeMap::new(), false);
        for partition in request.done.keys() {
            let positions = positions(instance, partition, name).await?;
            let stats = instance.cluster.stats(partition).await?.subscriptions.remove(name);
            let stats = stats.ok_or_else(|| ToolError::SubscriptionNotFound(name.clone()))?;
            let cursor = HeldCursor { partition, name, positions, stats };
            has_consumers |= cursor.has_consumers();
            let requested = &stored.partitions[partition];
            if let Some(found) =
                self.search_partition(&cursor, request, requested, &quarantined, &mut outcome).await?
            {
                starts.insert(partition.clone(), found.start);
                partitions.insert(partition.clone(), found);
            }
        }
        if starts.is_empty() {
            return Ok(Found { recovery: None, unmoved: Vec::new(), outcome });
        }
        if !request.ignores_quota {
            hazards::check_quotas(instance, name, &starts).await?;
        }
        if has_consumers {
            let check = RewindCheck::begin(instance, &Vec::from_iter(starts.keys().cloned()), name).await?;
            outcome.is_cumulative = check.is_cumulative();
            let risk = check.finish(instance).await?.filter(|_| !outcome.is_held);
            outcome.problem = outcome.problem.or(risk.map(str::to_owned));
        }
        // A release has checked the batches of its own messages.
        let is_at_risk = outcome.problem.is_some() || (outcome.is_held && request.mistake_time.is_some());
        if is_at_risk {
            outcome.released.clear();
        }
        for partition in starts.keys() {
            let found = partitions.get_mut(partition).expect("each start has its partition");
            found.released = found.released.union(&spans_in(&outcome.released, partition));
        }
        let letters = Spans::of_messages(outcome.released.iter().filter_map(|it| Some((it.letter?, None))));
        let unmoved = partitions.keys().filter(|it| !starts.contains_key(*it)).cloned().collect();
        let recovery = RunningRecovery {
            id: stored.id,
            phase: Phase::Moving,
            driver: stored.driver.clone(),
            partitions,
            letters: stored.letters.union(&letters),
        };
        Ok(Found { recovery: Some(recovery), unmoved, outcome })
    }

    /// Returns the quarantined messages that must not be skipped.
    async fn quarantined(
        &self,
        subscription: &SubscriptionId,
        request: &RecoveryRequest,
    ) -> PlanResult<Vec<Quarantined>> {
        let mut all = self.instance.cluster.quarantined(&subscription.topic, &subscription.name).await?;
        if request.mistake_time.is_none() {
            let is_selected = |it: &Quarantined| {
                request
                    .released
                    .get(&it.partition)
                    .is_some_and(|selected| selected.contains(it.first_message()))
            };
            all.retain(is_selected);
        }
        Ok(all)
    }

    /// Returns why messages that a consumer has acknowledged are likely to return.
    fn doubt(&self, request: &RecoveryRequest) -> Option<String> {
        request.mistake_time?;
        if request.acknowledged_since.is_none() {
            return Some(
                "the subscription has been moved or deleted since, so no acknowledgement counts".to_owned(),
            );
        }
        if !self.reports.missing.is_empty() {
            let names = self.reports.missing.join(", ");
            return Some(format!("the acknowledgements on these instances are unknown: {names}"));
        }
        let failure = self.reports.failure.as_ref()?;
        Some(format!("the acknowledgements on stopped instances cannot be read: {failure}"))
    }

    /// Returns the partition's recovery if its cursor has to move, and adds to the `outcome`.
    async fn search_partition(
        &self,
        cursor: &HeldCursor<'_>,
        request: &RecoveryRequest,
        requested: &PartitionRecovery,
        quarantined: &[Quarantined],
        outcome: &mut Outcome,
    ) -> PlanResult<Option<PartitionRecovery>> {
        let HeldCursor { partition, name, positions, .. } = cursor;
        let Report { acknowledged: remembered, unacknowledged } = self.reports.of(partition, name);
        let earlier = request.earlier.as_ref();
        let evidence = Arc::new(Evidence {
            acknowledged: cursor.acknowledged().clone(),
            done: request.done[*partition].clone(),
            remembered,
            released: spans_in(quarantined, partition),
            earlier: earlier
                .and_then(|it| it.partitions.get(*partition))
                .filter(|it| !it.was_reset())
                .cloned(),
            is_earlier_done: earlier
                .is_some_and(|it| request.mistake_time.is_none() || request.done_recoveries.contains(&it.id)),
        });
        let findings = self.read(cursor, &evidence, requested.start).await?;
        if request.mistake_time.is_some() && positions.floor > requested.start {
            outcome.problem = Some(format!("{partition} has just deleted some of the messages"));
        }

        // A batch in the backlog may be partly acknowledged, which a cluster does not tell.
        let backlog = positions.first_from(cursor.position());
        let has_old_backlog =
            request.mistake_time.is_some() && backlog.is_some_and(|first| first < requested.end);
        let has_unread = findings.unread.and_then(|unread| positions.first_from(unread)).is_some();
        if findings.returning == 0 && !has_old_backlog && !has_unread {
            return Ok(None);
        }
        let start = positions.next_from(findings.start.unwrap_or(Position::MAX).min(cursor.position()));
        self.describe(cursor, &findings, start, outcome);
        let held = match self.reports.missing.is_empty() {
            true => unacknowledged.intersection(&positions.stored()),
            false => positions.stored(),
        };
        outcome.is_held |= cursor.has_consumers() && !positions.backlog_in(name, &held).is_empty();
        for message in quarantined.iter().filter(|it| it.partition == **partition) {
            let entry = message.origin.0;
            if entry >= start && findings.released_entries.contains(&entry) {
                outcome.stored.push(message.clone());
                // A consumer that holds the rest of a batch would acknowledge all of it.
                if !cursor.has_consumers() || cursor.acknowledged().has_whole(entry) == Some(true) {
                    outcome.released.push(message.clone());
                }
            }
        }
        self.recovery_of(cursor, &evidence, findings, start).map(Some)
    }

    /// Runs the pass. If it meets a chunked message that began before it, it runs again from further back.
    async fn read(
        &self,
        cursor: &HeldCursor<'_>,
        evidence: &Arc<Evidence>,
        from: Position,
    ) -> PlanResult<Findings> {
        let first = from.min(cursor.position());
        let findings = self.read_from(cursor, evidence, first, from).await?;
        let further_back = cursor.positions.back_from(first, CHUNK_DISTANCE);
        match findings.start {
            Some(start) if findings.last_orphan >= Some(start) && further_back < first => {
                self.read_from(cursor, evidence, further_back, from).await
            }
            _ => Ok(findings),
        }
    }

    async fn read_from(
        &self,
        cursor: &HeldCursor<'_>,
        evidence: &Arc<Evidence>,
        first: Position,
        from: Position,
    ) -> PlanResult<Findings> {
        let chain = self.current_chain(cursor).await?;
        let replay =
            self.instance.cluster.replay(cursor.partition, Some(cursor.name), Start::At(first)).await?;
        let (evidence, budget, deadline) = (Arc::clone(evidence), Arc::clone(self.budget), self.deadline);
        let pass = move |_: &_| {
            let pinned = chain.as_ref().map(Chain::pin).filter(|chain| !reads_consumer(chain));
            Pass::new(&evidence, from).run((replay, first), pinned.as_ref(), &budget, deadline)
        };
        Ok(self.instance.blocking(pass).await??)
    }

    /// Returns the subscription's chain, unless it has none or that depends on an unknown role.
    async fn current_chain(&self, cursor: &HeldCursor<'_>) -> PlanResult<Option<Arc<Chain>>> {
        let (instance, partition, name) = (self.instance, cursor.partition, cursor.name);
        let (policy, mut role) = (instance.bindings.policy(partition, None), None);
        if policy.depends_on_role() {
            let Some(record) = instance.cluster.roles(partition, name, true).await?.recorded else {
                return Ok(None);
            };
            role = policy.owner(&record).map(str::to_owned);
        }
        let (owned, partition, name, stats) =
            (instance.clone(), partition.clone(), name.to_owned(), cursor.stats.clone());
        let build = move |_: &_| {
            let (state, filter) = (owned.bindings.draft(None), consumer_filter(&owned, &partition, &stats));
            state.chain_with(&partition, &name, &state.policy(&partition, role.as_deref()), filter)
        };
        instance.blocking(build).await
    }

    /// Adds what the operator should know about a partition whose cursor moves.
    fn describe(&self, cursor: &HeldCursor<'_>, findings: &Findings, start: Position, outcome: &mut Outcome) {
        let partition = cursor.partition;
        outcome.returning = outcome.returning.map(|known| known + findings.returning);
        if findings.is_out_of_time {
            outcome.returning = None;
            outcome.doubt =
                Some(format!("the search ran out of time, so the rest of {partition} is not skipped"));
        } else if findings.is_truncated {
            outcome.returning = None;
            outcome.doubt =
                Some(format!("too many messages of {partition} are to be skipped, so the rest is not"));
        }
        if self.instance.cluster.gateway().is_some() && findings.last_orphan >= Some(start) {
            outcome.note = Some(hazards::describe_open_chunks(partition));
        } else if cursor.positions.compacted_before.is_some_and(|horizon| start < horizon) {
            outcome.note = Some(format!(
                "{partition} has been compacted, so a consumer that reads it compacted gets only the latest message of each \
                 key, and weir acknowledges the others"
            ));
        }
    }

    fn recovery_of(
        &self,
        cursor: &HeldCursor<'_>,
        evidence: &Evidence,
        findings: Findings,
        start: Position,
    ) -> PlanResult<PartitionRecovery> {
        let earlier = evidence.earlier.as_ref();
        let mut acknowledged = evidence.all_acknowledged();
        if let Some(awaited) = earlier.and_then(|it| it.awaited.as_ref()) {
            acknowledged = acknowledged.union(awaited);
        }
        let end = acknowledged.end().max(evidence.released.end()).max(earlier.map(|it| it.end));
        let end = end.unwrap_or(start).max(start);
        let entries = Spans::of_entries(start, end);
        let awaited = acknowledged.intersection(&entries).intersection(&cursor.positions.stored());
        let mut recovery = PartitionRecovery::new(start, end, findings.runs.intersection(&entries));
        recovery.awaited = Some(awaited.last_spans(MAX_AWAITED_SPANS));
        recovery.released = earlier.map(|it| it.released.clone()).unwrap_or_default();
        if !findings.is_truncated && !self.budget.take(recovery.size()) {
            return Err(PlanError::conflict(format!(
                "the running recoveries would skip messages whose ids take more than {} MiB; try again when some have ended",
                MAX_SKIPPED_BYTES >> 20
            )));
        }
        recovery.scattered = findings.scattered;
        Ok(recovery)
    }
}

/// Such a chain's verdicts in a dry run say nothing about a delivery.
fn reads_consumer(chain: &Pinned) -> bool {
    chain.reads().iter().any(Field::is_per_attempt)
}
