//! The recoveries after a rollback: a checkpoint, compared with what the topics have now.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt as _, stream};
use tokio::runtime::Handle;
use weir_filter::recovery::RecoveryRequest;
use weir_filter::{Bindings, Spans};
use weir_inspect::Positions;
use weir_model::{OffsetReset, Recovery, Rewind, timestamp};
use weir_text::ShellCommand;
use weir_types::{Position, TopicName};

use super::checkpoint::Checkpoint;
use super::controls::SubscriptionId;
use super::doubts::Review;
use super::driver::Outcome;
use super::outcomes::{mark_recovered, record_recovered};
use super::start::{Confirmation, Wanted, start};
use super::stored::{UNCHANGED_RETENTION, describe_missing, is_retained_since, message_id, publish_time};
use super::subject::{Dependents, Subject};
use super::survey::{Backlogs, CONCURRENT_REQUESTS, Survey, Surveyor};
use crate::context::{Instance, Requester};
use crate::error::PlanResult;

/// Time for which a rollback searches for subscriptions.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time allowed for reading publish times, on which no position depends.
const TIMES_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest time between a checkpoint and its commit. An earlier checkpoint would repeat messages needlessly.
const MAX_LEAD_MILLIS: u64 = 600_000;

/// What a rollback has undone.
pub struct Undone {
    /// What was rolled back.
    pub subject: Subject,
    /// The version that it has again.
    pub restored: String,
    /// When that was replaced, in milliseconds since the Unix epoch, or 0 if that is unknown.
    pub since: u64,
    /// The state before the rollback.
    pub state: Bindings,
    /// Whether only the removal of a binding was undone. A subscription that had no filter meanwhile has lost nothing.
    pub is_removal: bool,
}

/// One partition of an affected subscription.
struct AffectedPartition<'a> {
    partition: &'a TopicName,
    positions: &'a Positions,
    /// A position at or before the first message that was rejected, and not after the cursor. `None` if it is unknown.
    start: Option<Position>,
    /// What the cursor had acknowledged after that before the mistake, unless it has been moved since.
    acknowledged_before: Option<&'a Spans>,
    may_have_moved: bool,
    /// Whether it has a consumer and a backlog.
    is_busy: bool,
}

impl AffectedPartition<'_> {
    /// Returns the entry to rewind to, if there is any.
    fn target(&self) -> Option<Position> {
        self.positions.first_from(self.start.unwrap_or(Position::MIN))
    }

    fn oldest(&self) -> Option<Position> {
        self.positions.first_from(Position::MIN)
    }

    fn may_lack_messages(&self) -> bool {
        let start = self.start.unwrap_or(Position::MIN);
        // A topic that has been deleted and created again has only later ledgers.
        let is_ledger_gone =
            start > Position::MIN && self.positions.ends.first().is_none_or(|end| start.ledger < end.ledger);
        start < self.positions.floor || is_ledger_gone
    }
}

type Affected<'a> = BTreeMap<SubscriptionId, Vec<AffectedPartition<'a>>>;

/// The publish times of some entries.
type Times<'a> = BTreeMap<(&'a TopicName, Position), u64>;

/// Returns how to recover the messages that the undone state may have rejected, and starts the recoveries if
/// `recovers` is set. `unconfirmed` says which instances may lack the rollback. They would reject the messages again.
/// `is_unchanged` says that the rollback had been made before.
///
/// # Errors
/// Fails only if weir is shutting down. Other failures are part of the result.
pub async fn after_rollback(
    requester: &Requester,
    undone: Undone,
    unconfirmed: Option<String>,
    is_unchanged: bool,
    recovers: bool,
) -> PlanResult<Recovery> {
    let (instance, owned, subject) = (&requester.instance, requester.instance.clone(), undone.subject.key());
    let unchanged_since = is_unchanged.then_some(undone.since);
    let (mut recovery, all_wanted) = instance.blocking(move |_| plan(&owned, &undone, unconfirmed)).await?;
    recovery.unchanged = is_unchanged;
    if let Some(name) = &instance.own_broker
        && !instance.is_rocketmq_gateway_only
        && instance.shared_state.as_ref().is_some_and(|state| !state.known_peers().is_empty())
    {
        recovery
            .warnings
            .push(format!("each instance has its own topics, and only those of {name} were searched"));
    }
    mark_recovered(instance, subject, unchanged_since, &mut recovery.rewinds).await;
    if !recovers || recovery.may_reveal || recovery.unconfirmed.is_some() {
        return Ok(recovery);
    }
    let (began, mut rewinds, mut started) = (timestamp(SystemTime::now()), Vec::new(), Vec::new());
    for (rewind, wanted) in recovery.rewinds.iter_mut().zip(all_wanted) {
        let Some(wanted) = wanted else { continue };
        rewind.recovered_at = None;
        rewinds.push(rewind);
        started.push(wanted);
    }
    for (rewind, result) in rewinds.into_iter().zip(start(requester, started, Confirmation::Optional).await?)
    {
        Outcome::report(result, rewind);
    }
    record_recovered(instance, began, &recovery).await;
    Ok(recovery)
}

/// Returns the steps, and for each rewind its recovery, if its start is known. Blocks, and needs a thread of the runtime.
fn plan(
    instance: &Instance,
    undone: &Undone,
    unconfirmed: Option<String>,
) -> (Recovery, Vec<Option<Wanted>>) {
    let mut recovery = Recovery::default();
    recovery.unconfirmed = unconfirmed;
    let key = undone.subject.key();
    // A binding can have had the same version again since. The time of a class or table is that of its draft.
    let latest = if matches!(undone.subject, Subject::Binding(_)) { undone.since } else { u64::MAX };
    let period = undone.since.saturating_sub(MAX_LEAD_MILLIS)..=latest;
    let found = Checkpoint::find(instance, &key, &undone.restored, &period);
    let checkpoint = match found.and_then(|checkpoint| checkpoint.with_later(instance, undone.since)) {
        Ok(checkpoint) => checkpoint,
        Err(error) => {
            recovery.warnings.push(format!("cannot read where the backlogs began: {error}"));
            Checkpoint::default()
        }
    };
    let mistake_time = checkpoint.time.or(Some(undone.since).filter(|time| *time > 0));
    let dependents =
        Dependents::new(instance, [&instance.bindings, &undone.state], [undone.subject.clone()].into());
    // Their bindings may have been removed since.
    let earlier =
        checkpoint.partitions.iter().filter(|(_, then)| then.uses.values().any(|keys| keys.contains(&key)));
    let earlier = earlier.map(|(partition, _)| partition.clone()).collect();
    let runtime = Handle::current();
    let survey =
        runtime.block_on(Surveyor { instance, dependents: &dependents }.run(earlier, SURVEY_TIMEOUT));
    recovery.warnings.extend_from_slice(&survey.gaps);
    let review = Review::new(instance, undone, &checkpoint, &survey, &dependents);
    let added = runtime.block_on(starts_of_added_partitions(instance, &checkpoint, &survey));
    let affected = find_affected(&review, &checkpoint, &survey, &added, &mut recovery);
    if !undone.is_removal {
        recovery.resets = resets(&key, &checkpoint, &dependents);
    }
    let times = runtime.block_on(read_times(instance, &affected));
    let mut all_wanted = Vec::new();
    for (subscription, partitions) in &affected {
        let mut rewind = rewind(subscription, partitions, &times);
        rewind.mistake_time = mistake_time;
        if partitions.iter().any(|it| added.get(it.partition).is_some_and(|start| *start > Position::MIN)) {
            rewind.note = Some(UNCHANGED_RETENTION.to_owned());
        }
        recovery.rewinds.push(rewind);
        all_wanted.push(wanted(subscription, partitions, &checkpoint));
    }
    review.finish(&mut recovery);
    (recovery, all_wanted)
}

/// A partition that has been added since the mistake starts at its beginning. That is its first stored entry if it is known
/// to have lost none.
async fn starts_of_added_partitions<'a>(
    instance: &Instance,
    checkpoint: &Checkpoint,
    survey: &'a Survey,
) -> BTreeMap<&'a TopicName, Position> {
    let mut starts = BTreeMap::new();
    for (partition, (_, positions)) in survey.partitions.iter().filter(|(it, _)| checkpoint.is_added(it)) {
        let is_complete = is_retained_since(instance, partition, checkpoint.time.unwrap_or(0)).await;
        starts.insert(partition, if is_complete { positions.floor } else { Position::MIN });
    }
    starts
}

/// Returns the partitions on which a subscription that may be affected has had messages. Also notes what a rewind may reveal.
fn find_affected<'a>(
    review: &Review<'_>,
    checkpoint: &'a Checkpoint,
    survey: &'a Survey,
    added: &BTreeMap<&TopicName, Position>,
    recovery: &mut Recovery,
) -> Affected<'a> {
    let mut all = Affected::new();
    for (partition, (now, positions)) in &survey.partitions {
        let then = checkpoint.partitions.get(partition);
        for (name, cursor) in now.starts.iter().filter(|(name, _)| review.is_affected(partition, name)) {
            let was_deleted = review.was_deleted(partition, name);
            let start = added.get(partition).copied().or_else(|| then?.start_of(name, was_deleted));
            let may_have_moved = review.may_have_moved(partition, name);
            let unmoved = then.filter(|then| !may_have_moved && !then.rewound.contains_key(name));
            let affected = AffectedPartition {
                partition,
                positions,
                start: start.map(|start| start.min(*cursor)),
                acknowledged_before: unmoved.and_then(|then| then.acknowledged.get(name)),
                may_have_moved,
                is_busy: now.connected.contains(name) && positions.first_from(*cursor).is_some(),
            };
            // An instance that lacks the rollback goes on rejecting.
            if affected.target().is_some() || affected.may_lack_messages() || recovery.unconfirmed.is_some() {
                all.entry(SubscriptionId::new(partition, name)).or_default().push(affected);
                recovery.may_reveal |= now.affects_required || then.is_some_and(|then| hid_more(then, now));
            }
        }
    }
    all
}

/// Returns whether a required binding may have hidden something at the time of the mistake that it shows now.
fn hid_more(then: &Backlogs, now: &Backlogs) -> bool {
    then.affects_required || !then.required_steps.is_subset(&now.required_steps)
}

/// Returns the recovery of a subscription, if its start is known and any of its messages is stored.
fn wanted(
    subscription: &SubscriptionId,
    partitions: &[AffectedPartition<'_>],
    checkpoint: &Checkpoint,
) -> Option<Wanted> {
    let may_have_moved = partitions.iter().any(|it| it.may_have_moved);
    let mut request = RecoveryRequest {
        mistake_time: Some(checkpoint.time?),
        acknowledged_since: checkpoint.acknowledged_since().filter(|_| !may_have_moved),
        done_recoveries: checkpoint.recoveries.clone(),
        ..RecoveryRequest::default()
    };
    let mut entries = BTreeMap::new();
    for affected in partitions {
        let Some(target) = affected.target() else { continue };
        affected.start?;
        let earlier = Spans::of_entries(Position::MIN, target);
        let done = affected.acknowledged_before.map_or_else(|| earlier.clone(), |later| earlier.union(later));
        request.done.insert(affected.partition.clone(), done);
        entries.insert(affected.partition.clone(), target..affected.positions.next_from(Position::MAX));
    }
    (!entries.is_empty()).then(|| Wanted { subscription: subscription.clone(), entries, request })
}

async fn read_times<'a>(instance: &Instance, affected: &Affected<'a>) -> Times<'a> {
    let mut entries = BTreeSet::new();
    for it in affected.values().flatten() {
        entries.extend([it.oldest(), it.target()].into_iter().flatten().map(|entry| (it.partition, entry)));
    }
    let requests = entries.into_iter().map(|(partition, entry)| async move {
        Some(((partition, entry), publish_time(instance, partition, entry).await.ok()??))
    });
    let answers = stream::iter(requests)
        .buffer_unordered(CONCURRENT_REQUESTS)
        .take_until(tokio::time::sleep(TIMES_TIMEOUT));
    answers.flat_map(stream::iter).collect().await
}

fn rewind(subscription: &SubscriptionId, partitions: &[AffectedPartition<'_>], times: &Times<'_>) -> Rewind {
    let mut rewind = Rewind::default();
    rewind.topic = subscription.topic.to_string();
    rewind.subscription.clone_from(&subscription.name);
    rewind.busy = partitions.iter().any(|affected| affected.is_busy);
    let (mut ids, mut published) = (Vec::new(), Vec::new());
    for affected in partitions {
        let time_of = |entry| times.get(&(affected.partition, entry)).copied();
        let oldest = affected.oldest().and_then(time_of);
        if affected.may_lack_messages() {
            rewind.missing.push(describe_missing(affected.partition, affected.oldest(), oldest));
        }
        let Some(target) = affected.target() else { continue };
        ids.push(message_id(affected.partition, target));
        // A time that is unknown must neither skip messages nor promise any.
        published.push(time_of(target).unwrap_or(0));
        rewind.oldest = rewind.oldest.max(oldest.or(Some(timestamp(SystemTime::now()))));
    }
    if partitions.iter().any(|affected| affected.start.is_none() && affected.target().is_some()) {
        rewind.position = Rewind::EARLIEST.to_owned();
    } else {
        rewind.position = ids.join(",");
        rewind.to = published.into_iter().min().unwrap_or(0);
    }
    rewind
}

fn resets(key: &str, checkpoint: &Checkpoint, dependents: &Dependents) -> Vec<OffsetReset> {
    let former = checkpoint.groups.iter().filter(|(_, then)| then.uses.contains(key)).map(|(name, _)| name);
    let reset = |name: &String| {
        let (topic, group) = name.split_once('@')?;
        let mut reset = OffsetReset::default();
        topic.clone_into(&mut reset.topic);
        group.clone_into(&mut reset.group);
        reset.to = checkpoint.groups.get(name).map_or(0, |then| then.since);
        reset.command = ShellCommand::reset_offset(topic, group, reset.to).to_string();
        Some(reset)
    };
    BTreeSet::from_iter(dependents.groups.keys().chain(former)).into_iter().filter_map(reset).collect()
}
