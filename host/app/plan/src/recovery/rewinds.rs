//! The rewinds after a rollback: a checkpoint, compared with what the topics have now.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt as _, stream};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};
use weir_filter::Bindings;
use weir_filter::control::subscriber;
use weir_inspect::Positions;
use weir_model::{OffsetReset, Recovery, Rewind, timestamp};
use weir_text::ShellCommand;
use weir_types::{Position, TopicName};

use super::checkpoint::Checkpoint;
use super::doubts::Review;
use super::former::{Former, History, Period};
use super::stored::{describe_missing, publish_time};
use super::subject::{Dependents, Subject};
use super::survey::{Backlogs, CONCURRENT_REQUESTS, Survey, Surveyor};
use crate::context::Instance;

/// Time for which a rollback searches for subscriptions.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Time allowed for reading publish times, on which no position depends.
const TIMES_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a rollback waits for connected consumers to catch up.
const CONSUMERS_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// Set if the server is to recover the missed messages.
    pub former: Option<Former>,
}

/// For each rewind, the partitions that have messages. Empty unless the server is to recover them.
pub type Periods = Vec<Vec<Period>>;

/// One partition of a subscription.
struct Leg<'a> {
    partition: &'a TopicName,
    positions: &'a Positions,
    /// A position at or before the first message that was rejected, and not after the cursor. `None` if it is unknown.
    start: Option<Position>,
    /// Whether its consumers may hold entries from before the rollback.
    is_busy: bool,
    /// A position from which no entry has been delivered, because the subscription is paused.
    paused_at: Position,
}

impl Leg<'_> {
    /// Returns the entry to rewind to, if there is any.
    fn target(&self) -> Option<Position> {
        self.positions.first_from(self.start.unwrap_or(Position::MIN))
    }

    /// Returns whether an entry at or after the cursor may have been delivered before the rollback.
    fn may_be_held(&self, cursor: Position) -> bool {
        self.positions.first_from(cursor).is_some_and(|first| first < self.paused_at)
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

/// By base topic and subscription.
type Legs<'a> = BTreeMap<(TopicName, &'a String), Vec<Leg<'a>>>;

/// The publish times of some entries.
type Times<'a> = BTreeMap<(&'a TopicName, Position), u64>;

/// Returns how to recover the messages that the undone state may have rejected. Blocks, and needs a thread of the runtime.
pub fn plan(instance: &Instance, undone: &Undone) -> (Recovery, Periods) {
    let mut recovery = Recovery::default();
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
    let dependents =
        Dependents::new(instance, [&instance.bindings, &undone.state], [undone.subject.clone()].into());
    // Their bindings may have been removed since.
    let former =
        checkpoint.partitions.iter().filter(|(_, then)| then.uses.values().any(|keys| keys.contains(&key)));
    let former = former.map(|(partition, _)| partition.clone()).collect();
    let runtime = Handle::current();
    let survey = runtime.block_on(Surveyor { instance, dependents: &dependents }.run(former, SEARCH_TIMEOUT));
    recovery.warnings.extend_from_slice(&survey.gaps);
    let review = Review::new(instance, undone, &checkpoint, &survey, &dependents);
    let mut legs = find_legs(instance, &review, &checkpoint, &survey, &mut recovery);
    if !undone.is_removal {
        recovery.resets = resets(&key, &checkpoint, &dependents);
    }
    runtime.block_on(wait_for_consumers(instance, &mut legs));
    let times = runtime.block_on(read_times(instance, &legs));
    recovery.rewinds = legs.iter().map(|((topic, name), legs)| rewind(topic, name, legs, &times)).collect();
    review.finish(&mut recovery);
    let mut history = History::new(instance, undone, &checkpoint);
    let periods = legs.iter().filter(|_| undone.former.is_some()).map(|((_, name), legs)| {
        let period = |leg: &Leg<'_>| {
            Some(history.period(leg.partition, name, leg.target()?..leg.positions.next_from(Position::MAX)))
        };
        legs.iter().filter_map(period).collect()
    });
    (recovery, periods.collect())
}

/// Returns the partitions on which a subscription that may be affected has had messages. Also notes what a rewind may reveal.
fn find_legs<'a>(
    instance: &Instance,
    review: &Review<'_>,
    checkpoint: &Checkpoint,
    survey: &'a Survey,
    recovery: &mut Recovery,
) -> Legs<'a> {
    let mut legs = Legs::new();
    let unknown = Backlogs::default();
    for (partition, (now, positions)) in &survey.partitions {
        let then = checkpoint.partitions.get(partition).unwrap_or(&unknown);
        for (name, cursor) in &now.starts {
            let is_affected = review.is_affected(partition, name);
            let start =
                then.start_of(name, review.was_deleted(partition, name)).map(|start| start.min(*cursor));
            let pause = instance.bindings.control(subscriber(partition, name)).pause;
            let paused_at =
                pause.and_then(|pause| pause.ends.get(partition).copied()).unwrap_or(Position::MAX);
            let mut leg = Leg { partition, positions, start, is_busy: false, paused_at };
            leg.is_busy = now.connected.contains(name) && leg.may_be_held(*cursor);
            if is_affected && (leg.target().is_some() || leg.may_lack_messages()) {
                legs.entry((partition.base(), name)).or_default().push(leg);
                recovery.may_reveal |= now.affects_required
                    || then.affects_required
                    || !then.required_steps.is_subset(&now.required_steps);
            }
        }
    }
    legs
}

/// Lets consumers acknowledge what they got before the rollback. After a rewind, the acknowledgement of a filtered batch
/// would skip its rejected messages again.
async fn wait_for_consumers(instance: &Instance, legs: &mut Legs<'_>) {
    let deadline = Instant::now() + CONSUMERS_TIMEOUT;
    while legs.values().flatten().any(|leg| leg.is_busy) && Instant::now() < deadline {
        tokio::time::sleep(CONSUMERS_TIMEOUT / 10).await;
        let all = legs.iter_mut().flat_map(|((_, name), legs)| legs.iter_mut().map(|leg| (*name, leg)));
        let checks = all.filter(|(_, leg)| leg.is_busy).map(|(name, leg)| async move {
            if let Ok(now) = instance.cluster.positions(leg.partition, from_ref(name)).await
                && let Some(cursor) = now.backlogs.get(name)
            {
                leg.is_busy = leg.may_be_held(*cursor);
            }
        });
        stream::iter(checks)
            .buffer_unordered(CONCURRENT_REQUESTS)
            .take_until(sleep_until(deadline))
            .collect::<()>()
            .await;
    }
}

async fn read_times<'a>(instance: &Instance, legs: &Legs<'a>) -> Times<'a> {
    let mut entries = BTreeSet::new();
    for leg in legs.values().flatten() {
        entries
            .extend([leg.oldest(), leg.target()].into_iter().flatten().map(|entry| (leg.partition, entry)));
    }
    let requests = entries.into_iter().map(|(partition, entry)| async move {
        Some(((partition, entry), publish_time(instance, partition, entry).await.ok()??))
    });
    let answers = stream::iter(requests)
        .buffer_unordered(CONCURRENT_REQUESTS)
        .take_until(tokio::time::sleep(TIMES_TIMEOUT));
    answers.flat_map(stream::iter).collect().await
}

fn rewind(topic: &TopicName, subscription: &str, legs: &[Leg<'_>], times: &Times<'_>) -> Rewind {
    let mut rewind = Rewind::default();
    rewind.topic = topic.to_string();
    subscription.clone_into(&mut rewind.subscription);
    rewind.busy = legs.iter().any(|leg| leg.is_busy);
    let (mut ids, mut published) = (Vec::new(), Vec::new());
    for leg in legs {
        let time_of = |entry| times.get(&(leg.partition, entry)).copied();
        let oldest = leg.oldest().and_then(time_of);
        if leg.may_lack_messages() {
            rewind.missing.push(describe_missing(leg.partition, leg.oldest(), oldest));
        }
        let Some(target @ Position { ledger, entry }) = leg.target() else { continue };
        ids.push(format!("{ledger}:{entry}:{}", leg.partition.partition().map_or(-1, i64::from)));
        // A time that is unknown must neither skip messages nor promise any.
        published.push(time_of(target).unwrap_or(0));
        rewind.oldest = rewind.oldest.max(oldest.or(Some(timestamp(SystemTime::now()))));
    }
    if legs.iter().any(|leg| leg.start.is_none() && leg.target().is_some()) {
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
