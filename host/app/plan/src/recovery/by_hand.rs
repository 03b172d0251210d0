//! A recovery without a rollback: the messages that a subscription has missed since a time that the operator gives.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::slice::from_ref;
use std::time::SystemTime;

use weir_filter::observations::{Behaviour, Observation};
use weir_filter::recovery::{RecoveryRequest, Since};
use weir_filter::{Spans, retry_topics};
use weir_inspect::{Positions, Start, ToolError};
use weir_model::{Recovery, Rewind, timestamp};
use weir_types::{Position, TopicName};

use super::checkpoint::Checkpoint;
use super::controls::SubscriptionId;
use super::doubts::deletions;
use super::driver::Outcome;
use super::observed::Observed;
use super::outcomes::record_recovered;
use super::reports::CLOCK_MARGIN_MILLIS;
use super::start::{Confirmation, Wanted, start_one};
use super::stored::{
    UNCHANGED_RETENTION, describe_missing, first_entry, is_retained_since, message_id, publish_time,
};
use super::subject::{Keys, subjects_of};
use super::survey::Backlogs;
use crate::context::{Instance, Requester};
use crate::error::{PlanError, PlanResult};

/// A request for missed messages.
pub struct MissedSince {
    /// A topic, or one of its partitions.
    pub topic: TopicName,
    /// The subscription's name.
    pub subscription: String,
    /// Only acknowledgements from this time on count. In milliseconds since the Unix epoch.
    pub time: u64,
    /// The first message of each partition for which the operator has named one.
    pub starts: BTreeMap<TopicName, Start>,
    /// Whether the rewound backlog may exceed a quota.
    pub ignores_quota: bool,
}

/// Returns the missed messages to a subscription, also from its retry topic if that is filtered. It starts at those published
/// since the time, or at an older backlog that a change or a rewind since then has recorded.
///
/// # Errors
/// Fails if the topic's own recovery could not start. Whatever else is incomplete is part of the result.
pub async fn recover_by_hand(requester: &Requester, missed: &MissedSince) -> PlanResult<Recovery> {
    let (instance, name, mut recovery) = (&requester.instance, &missed.subscription, Recovery::default());
    let began = timestamp(SystemTime::now());
    instance.refresh().await?;
    let history = History::read(instance, SubscriptionId::new(&missed.topic, name), missed.time).await?;
    if history.was_sought && missed.starts.is_empty() {
        recovery.warnings.push(format!(
            "{} has been moved by a seek or created again since then; if that went back, give that position with --to",
            history.subscription
        ));
    }
    recovery.rewinds.push(recover_topic(requester, &missed.topic, missed, &history).await?);

    for topic in retry_topics(&missed.topic, name).into_iter().filter(|_| missed.topic.partition().is_none())
    {
        let history = History::read(instance, SubscriptionId::new(&topic, name), missed.time).await?;
        if !history.was_filtered {
            continue;
        }
        match recover_topic(requester, &topic, missed, &history).await {
            Ok(rewind) if rewind.position.is_empty() && rewind.missing.is_empty() => {}
            Ok(rewind) => recovery.rewinds.push(rewind),
            Err(error) => {
                recovery
                    .warnings
                    .push(format!("the retry topic {topic} was not recovered: {}", error.reason));
            }
        }
    }
    if missed.topic.partition().is_none() {
        record_recovered(instance, began, &recovery).await;
    }
    Ok(recovery)
}

async fn recover_topic(
    requester: &Requester,
    topic: &TopicName,
    missed: &MissedSince,
    history: &History,
) -> PlanResult<Rewind> {
    let (instance, MissedSince { subscription: name, time, ignores_quota, .. }) =
        (&requester.instance, missed);
    let mut rewind = Rewind::default();
    rewind.topic = topic.base().to_string();
    rewind.subscription.clone_from(name);
    rewind.mistake_time = Some(*time);
    let mut request = RecoveryRequest {
        mistake_time: Some(*time),
        ignores_quota: *ignores_quota,
        ..RecoveryRequest::default()
    };
    let (mut entries, mut since) = (BTreeMap::new(), Since::Published(*time));
    for partition in instance.cluster.partitions(topic).await? {
        let Some(found) = find_entries(instance, &partition, missed, history, &mut rewind).await? else {
            continue;
        };
        if found.has_older_messages {
            since = Since::Change(*time);
        }
        request.done.insert(partition.clone(), Spans::of_entries(Position::MIN, found.entries.start));
        entries.insert(partition, found.entries);
    }
    let running = instance.bindings.recovery(&topic.base(), name).map(|recovery| recovery.id);
    request.done_recoveries.extend(running.filter(|id| id + CLOCK_MARGIN_MILLIS < *time));
    request.acknowledged_since = (!history.was_sought && !history.was_rewound).then_some(since);
    rewind.position =
        Vec::from_iter(entries.iter().map(|(partition, it)| message_id(partition, it.start))).join(",");
    let outcome = if entries.is_empty() {
        Outcome { returning: Some(0), ..Outcome::default() }
    } else {
        let wanted = Wanted { subscription: history.subscription.clone(), entries, request };
        start_one(requester, wanted, Confirmation::Required).await?
    };
    Outcome::report(Ok(outcome), &mut rewind);
    Ok(rewind)
}

/// The entries of one partition that may return.
struct Candidates {
    entries: Range<Position>,
    /// Whether some were published before the time, and so can have been acknowledged before it too.
    has_older_messages: bool,
}

/// Returns `None` if the subscription has nothing there. Adds what may have been deleted to `rewind`.
async fn find_entries(
    instance: &Instance,
    partition: &TopicName,
    missed: &MissedSince,
    history: &History,
    rewind: &mut Rewind,
) -> PlanResult<Option<Candidates>> {
    let name = &missed.subscription;
    let positions = match instance.cluster.positions(partition, from_ref(name)).await {
        // Pulsar may create a partition only when it is first used.
        Err(ToolError::TopicNotFound(_)) => return Ok(None),
        positions => positions?,
    };
    let Some(cursor) = positions.backlogs.get(name).copied() else { return Ok(None) };
    let end = positions.next_from(Position::MAX);
    let published_since = async |time| {
        let first = first_entry(instance, partition, Start::Since(time)).await?;
        Ok::<_, PlanError>(first.map_or(end, |(position, _)| position))
    };
    let published = published_since(missed.time).await?;
    let (start, time) = match missed.starts.get(partition).copied() {
        Some(Start::At(position)) => (check_id(partition, &positions, position)?, None),
        Some(Start::Since(0)) => (positions.floor, None),
        Some(Start::Since(time)) => (published_since(time).await?, Some(time)),
        None => {
            let recorded = history.checkpoint.earliest_start(partition, name, positions.floor);
            // A checkpoint from that very time shows where the topic stood, so only its start can have been deleted.
            let first_time = history.checkpoint.partitions.get(partition).and_then(|it| it.first_time);
            let is_stored = first_time == Some(missed.time) && recorded >= Some(positions.floor);
            (
                recorded.map_or(published, |recorded| recorded.min(published)),
                (!is_stored).then_some(missed.time),
            )
        }
    };
    if let Some(time) = time {
        note_deletions(instance, partition, &positions, (start, time), rewind).await?;
    }
    if positions.first_from(start.min(cursor)).is_none() {
        return Ok(None);
    }
    let start = positions.next_from(start);
    Ok(Some(Candidates { entries: start..end, has_older_messages: start < published }))
}

/// A mistyped id would return nothing, and look like a success.
fn check_id(partition: &TopicName, positions: &Positions, position: Position) -> PlanResult<Position> {
    if positions.next_from(position) == position {
        return Ok(position);
    }
    let advice = if position < positions.floor {
        "; if retention has deleted it, start at earliest for the rest"
    } else {
        ""
    };
    let reason = format!("topic {partition} stores no message {}{advice}", message_id(partition, position));
    Err(ToolError::MessageNotFound(reason).into())
}

/// Adds which messages may have been deleted from `start` on, which was chosen for the publish time `time`.
async fn note_deletions(
    instance: &Instance,
    partition: &TopicName,
    positions: &Positions,
    (start, time): (Position, u64),
    rewind: &mut Rewind,
) -> PlanResult<()> {
    let oldest = positions.first_from(Position::MIN);
    if positions.floor == Position::MIN || oldest.is_some_and(|oldest| oldest < start) {
        return Ok(());
    }
    let published = match oldest {
        Some(oldest) => publish_time(instance, partition, oldest).await?,
        None => None,
    };
    let has_start = start >= positions.floor;
    if has_start && published.is_some_and(|published| published <= time) {
        return Ok(());
    }
    if has_start && is_retained_since(instance, partition, time).await {
        rewind.note = Some(UNCHANGED_RETENTION.to_owned());
    } else {
        rewind.missing.push(describe_missing(partition, oldest, published));
    }
    Ok(())
}

/// What weir has recorded about a subscription since the time.
struct History {
    subscription: SubscriptionId,
    checkpoint: Checkpoint,
    /// Whether it has a filter, or a change has concerned it.
    was_filtered: bool,
    /// Whether it has been moved to an unknown position, by a client or by being created again.
    was_sought: bool,
    was_rewound: bool,
}

impl History {
    async fn read(instance: &Instance, subscription: SubscriptionId, time: u64) -> PlanResult<Self> {
        let owned = instance.clone();
        let history = instance.blocking(move |_| Self::read_blocking(&owned, subscription, time)).await?;
        history.map_err(|error| {
            PlanError::internal(format!("cannot read what has happened since then: {error}"))
        })
    }

    fn read_blocking(instance: &Instance, subscription: SubscriptionId, time: u64) -> io::Result<Self> {
        let SubscriptionId { topic, name } = &subscription;
        let mut checkpoint = Checkpoint::since(instance, time)?;
        let chain = instance.bindings.chain(topic, name);
        let used_now = chain.iter().flat_map(|chain| subjects_of(&instance.bindings, chain.binding(), true));
        let mut used = Keys::from_iter(used_now.map(|subject| subject.key()));
        used.extend(backlogs_of(&checkpoint, topic).filter_map(|it| it.uses.get(name)).flatten().cloned());
        checkpoint.add_changes_of(instance, &used, time)?;

        let mut moves = BTreeSet::from(deletions(topic, name));
        moves.insert(Observation::new(Behaviour::Sought, topic, name));
        let mut observed = Observed::default();
        observed.read(instance, &moves)?;
        let was_rewound = backlogs_of(&checkpoint, topic).any(|it| it.fully_rewound.contains(name));
        Ok(Self {
            was_filtered: !used.is_empty()
                || instance.bindings.policy(topic, None).restricting().next().is_some(),
            was_sought: moves.iter().any(|it| observed.has(it, time)),
            was_rewound,
            checkpoint,
            subscription,
        })
    }
}

fn backlogs_of<'a>(checkpoint: &'a Checkpoint, topic: &'a TopicName) -> impl Iterator<Item = &'a Backlogs> {
    checkpoint
        .partitions
        .iter()
        .filter(|(partition, _)| partition.base() == *topic)
        .map(|(_, backlogs)| backlogs)
}
