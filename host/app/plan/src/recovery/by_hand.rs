//! A recovery without a rollback: the messages that a subscription has missed since a time that the operator gives.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;

use weir_filter::Spans;
use weir_filter::observations::{Behaviour, Observation};
use weir_filter::recovery::{RecoveryRequest, Since};
use weir_inspect::{Positions, Start, ToolError};
use weir_model::Rewind;
use weir_types::{Position, TopicName};

use super::checkpoint::Checkpoint;
use super::controls::SubscriptionId;
use super::doubts::deletions;
use super::driver::Outcome;
use super::observed::Observed;
use super::reports::CLOCK_MARGIN_MILLIS;
use super::start::{Confirmation, Wanted, start_one};
use super::stored::{describe_missing, first_entry, is_retained_since, message_id};
use super::subject::{Keys, subjects_of};
use super::survey::Backlogs;
use crate::context::{Instance, Requester};
use crate::error::{PlanError, PlanResult};

/// A request for missed messages.
pub struct MissedSince {
    /// The subscription's name.
    pub subscription: String,
    /// Only acknowledgements from this time on count. In milliseconds since the Unix epoch.
    pub time: u64,
    /// The partitions of one topic, each with its first message, if the operator has named one.
    pub partitions: BTreeMap<TopicName, Option<Start>>,
    /// Whether the rewound backlog may exceed a quota.
    pub ignores_quota: bool,
}

/// What weir has recorded since the time.
struct History {
    checkpoint: Checkpoint,
    /// Whether the subscription has been moved or deleted, so that a message may have been wanted a second time.
    was_moved: bool,
}

/// Returns the missed messages to a subscription. It starts at those published since the time, or at an older backlog that
/// a change since then has recorded.
///
/// # Errors
/// Fails if the recovery could not start. One that has started but may be incomplete says so in its result.
pub async fn recover_by_hand(
    requester: &Requester,
    topic: &TopicName,
    missed: MissedSince,
) -> PlanResult<Rewind> {
    let (instance, MissedSince { subscription: name, time, partitions, ignores_quota }) =
        (&requester.instance, missed);
    let subscription = SubscriptionId::new(topic, &name);
    instance.refresh().await?;
    let (owned, key) = (instance.clone(), subscription.clone());
    let history = instance.blocking(move |_| History::read(&owned, &key, time)).await?;
    let history = history
        .map_err(|error| PlanError::internal(format!("cannot read what has happened since then: {error}")))?;

    let mut rewind = Rewind::default();
    rewind.topic = subscription.topic.to_string();
    rewind.subscription.clone_from(&name);
    rewind.mistake_time = Some(time);
    let mut request =
        RecoveryRequest { mistake_time: Some(time), ignores_quota, ..RecoveryRequest::default() };
    let (mut entries, mut since) = (BTreeMap::new(), Since::Published(time));
    for (partition, named) in partitions {
        let positions = match instance.cluster.positions(&partition, from_ref(&name)).await {
            // Pulsar may create a partition only when it is first used.
            Err(ToolError::TopicNotFound(_)) => continue,
            positions => positions?,
        };
        let Some(cursor) = positions.backlogs.get(&name).copied() else { continue };
        let end = positions.next_from(Position::MAX);
        let published = first_position(instance, &partition, Start::Since(time)).await?.unwrap_or(end);
        let start = match named {
            Some(Start::At(position)) => check_id(&partition, &positions, position)?,
            Some(named) => first_position(instance, &partition, named).await?.unwrap_or(end),
            None => {
                history.checkpoint.earliest_start(&partition, &name).map_or(published, |it| it.min(published))
            }
        };
        match named.unwrap_or(Start::Since(time)) {
            Start::At(_) | Start::Since(0) => {}
            Start::Since(time) => {
                rewind.missing.extend(missing(instance, &partition, &positions, start, time).await?)
            }
        }
        let Some(start) = positions.first_from(start.min(cursor)).map(|_| positions.next_from(start)) else {
            continue;
        };
        if start < published {
            // These messages can have been acknowledged before the time too.
            since = Since::Change(time);
        }
        request.done.insert(partition.clone(), Spans::of_entries(Position::MIN, start));
        entries.insert(partition, start..end);
    }
    let running = instance.bindings.recovery(&subscription.topic, &name).map(|recovery| recovery.id);
    request.done_recoveries.extend(running.filter(|id| id + CLOCK_MARGIN_MILLIS < time));
    request.acknowledged_since = (!history.was_moved).then_some(since);
    rewind.position =
        Vec::from_iter(entries.iter().map(|(partition, it)| message_id(partition, it.start))).join(",");
    let outcome = match entries.is_empty() {
        true => Outcome { returning: Some(0), ..Outcome::default() },
        false => {
            start_one(requester, Wanted { subscription, entries, request }, Confirmation::Required).await?
        }
    };
    Outcome::report(Ok(outcome), &mut rewind);
    Ok(rewind)
}

async fn first_position(
    instance: &Instance,
    partition: &TopicName,
    start: Start,
) -> PlanResult<Option<Position>> {
    Ok(first_entry(instance, partition, start).await?.map(|(position, _)| position))
}

/// A mistyped id would return nothing, and look like a success.
fn check_id(partition: &TopicName, positions: &Positions, position: Position) -> PlanResult<Position> {
    let is_valid = positions.next_from(position) == position;
    let advice = if position < positions.floor {
        "; if retention has deleted it, start at earliest for the rest"
    } else {
        ""
    };
    let missing =
        || format!("topic {partition} stores no message {}{advice}", message_id(partition, position));
    is_valid.then_some(position).ok_or_else(|| ToolError::MessageNotFound(missing()).into())
}

/// Says which messages from `start` on may have been deleted, if any. `start` was chosen for the publish time `time`.
async fn missing(
    instance: &Instance,
    partition: &TopicName,
    positions: &Positions,
    start: Position,
    time: u64,
) -> PlanResult<Option<String>> {
    let oldest = positions.first_from(Position::MIN);
    if positions.floor == Position::MIN || oldest.is_some_and(|oldest| oldest < start) {
        return Ok(None);
    }
    let published = match oldest {
        Some(oldest) => {
            first_entry(instance, partition, Start::At(oldest)).await?.and_then(|(_, published)| published)
        }
        None => None,
    };
    let is_complete = start >= positions.floor
        && (published.is_some_and(|published| published <= time)
            || is_retained_since(instance, partition, time).await);
    Ok((!is_complete).then(|| describe_missing(partition, oldest, published)))
}

impl History {
    /// Blocks.
    fn read(
        instance: &Instance,
        SubscriptionId { topic, name }: &SubscriptionId,
        time: u64,
    ) -> std::io::Result<Self> {
        let chain = instance.bindings.chain(topic, name);
        let used = chain.iter().flat_map(|chain| subjects_of(&instance.bindings, chain.binding(), true));
        let checkpoint =
            Checkpoint::since(instance, &Keys::from_iter(used.map(|subject| subject.key())), time)?;
        let mut moves = BTreeSet::from(deletions(topic, name));
        moves.insert(Observation::new(Behaviour::Sought, topic, name));
        let mut observed = Observed::default();
        observed.read(instance, &moves)?;
        let is_rewound = |(partition, backlogs): (&TopicName, &Backlogs)| {
            partition.base() == *topic && backlogs.fully_rewound.contains(name)
        };
        let was_moved =
            moves.iter().any(|it| observed.has(it, time)) || checkpoint.partitions.iter().any(is_rewound);
        Ok(Self { checkpoint, was_moved })
    }
}
