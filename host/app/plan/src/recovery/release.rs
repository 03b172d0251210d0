//! The return of a gateway's quarantined messages to their own subscription. It skips all else that the cursor has
//! acknowledged, and so needs no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use weir_filter::Spans;
use weir_filter::recovery::RecoveryRequest;
use weir_inspect::ToolError;
use weir_model::QuarantineChanged;
use weir_pulsar_gateway::LetterSelection;
use weir_types::{Domain, Position, TopicName};

use super::controls::SubscriptionId;
use super::doubts::RewindCheck;
use super::reports::{SETTLE_INTERVAL, SETTLE_TIMEOUT};
use super::search::{positions, spans_in};
use super::start::{Confirmation, Wanted, start_one};
use crate::cluster::Quarantined;
use crate::context::{Instance, Requester};
use crate::error::{ErrorKind, PlanError, PlanResult};

const COPIES: &str = "publish the copies to another topic with --to TOPIC (to=TOPIC)";
const IN_USE: &str = "a consumer holds the rest of their batch; release them when it has acknowledged that";

/// Starts a recovery of quarantined messages of a topic or partition. A dead letter stays until its message
/// has arrived.
///
/// # Errors
/// Fails unless all selected messages are released.
pub async fn release(
    requester: &Requester,
    topic: &TopicName,
    name: &str,
    selection: &LetterSelection,
    ignores_quota: bool,
) -> PlanResult<QuarantineChanged> {
    let instance = &requester.instance;
    if topic.domain() != Domain::Persistent {
        return Err(PlanError::conflict(format!(
            "{topic} is non-persistent and stores no messages; {COPIES}"
        )));
    }
    instance.refresh().await?;
    let check = RewindCheck::begin(instance, &instance.cluster.partitions(topic).await?, name).await?;
    let has_consumers = check.has_consumers();
    let mut selected = select(instance, topic, name, selection).await?;
    let wanted = count(&selected);
    if selected.is_empty() {
        if !matches!(selection, LetterSelection::Message(_)) {
            return Ok(QuarantineChanged::default());
        }
        let reason =
            format!("that message is not quarantined for subscription {name}, or is already being released");
        return Err(ToolError::NotQuarantined(reason).into());
    }
    if has_consumers {
        if check.finish(instance).await?.is_some() {
            return Err(PlanError::new(
                ErrorKind::Precondition,
                "its consumers may acknowledge cumulatively, and would then drop these messages as duplicates; stop them, \
                 release the messages, and start them again",
            ));
        }
        remove_those_in_use(instance, name, &mut selected).await?;
    }
    if selected.is_empty() {
        return Err(PlanError::conflict(format!("released no message: {IN_USE}")));
    }

    let (mut entries, mut request) =
        (BTreeMap::new(), RecoveryRequest { ignores_quota, ..RecoveryRequest::default() });
    for partition in BTreeSet::from_iter(selected.iter().map(|it| &it.partition)) {
        let released = spans_in(&selected, partition);
        entries
            .extend(released.start().zip(released.end()).map(|(start, end)| (partition.clone(), start..end)));
        request.done.insert(partition.clone(), Spans::of_entries(Position::MIN, Position::MAX));
        request.released.insert(partition.clone(), released);
    }
    let recovery = Wanted { subscription: SubscriptionId::new(topic, name), entries, request };
    let outcome = start_one(requester, recovery, Confirmation::Optional).await?;
    let messages = count(&outcome.released);
    let cause = match outcome.problem {
        _ if messages == wanted => {
            return Ok(QuarantineChanged { messages, warnings: Vec::from_iter(outcome.note) });
        }
        Some(problem) => problem,
        None if count(&outcome.stored) < count(&selected) => {
            format!("the topic no longer stores them; {COPIES}")
        }
        None => IN_USE.to_owned(),
    };
    Err(PlanError::conflict(format!(
        "released {messages} of {wanted} messages; the rest stay in quarantine: {cause}"
    )))
}

/// Returns the selected dead letters, except those that a recovery is already returning.
async fn select(
    instance: &Instance,
    topic: &TopicName,
    name: &str,
    selection: &LetterSelection,
) -> PlanResult<Vec<Quarantined>> {
    let mut all = instance.cluster.quarantined(topic, name).await?;
    if let Some(running) = instance.bindings.recovery(&topic.base(), name) {
        all.retain(|it| it.letter.and_then(|letter| running.letters.has_whole(letter)) != Some(true));
    }
    all.retain(|it| selection.has(&it.partition, it.origin));
    Ok(all)
}

/// A message can have several dead letters.
fn count(letters: &[Quarantined]) -> u64 {
    BTreeSet::from_iter(letters.iter().map(|it| (&it.partition, it.origin))).len() as u64
}

/// Removes the messages whose batch stays unacknowledged. A consumer that holds the rest of it would acknowledge all of it.
async fn remove_those_in_use(
    instance: &Instance,
    name: &str,
    selected: &mut Vec<Quarantined>,
) -> PlanResult<()> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    for partition in BTreeSet::from_iter(selected.iter().map(|it| it.partition.clone())) {
        loop {
            let now = positions(instance, &partition, name).await?;
            let is_free = |it: &Quarantined| {
                it.partition != partition || now.acknowledged[name].has_whole(it.origin.0) == Some(true)
            };
            if selected.iter().all(is_free) || Instant::now() >= deadline {
                selected.retain(is_free);
                break;
            }
            tokio::time::sleep(SETTLE_INTERVAL * 2).await;
        }
    }
    Ok(())
}
