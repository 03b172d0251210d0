//! The moves of a recovery's cursors. The driver stores which have been made, so that its successor goes on from there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::time::sleep;
use tracing::debug;
use weir_bucket::Bucket;
use weir_filter::recovery::RunningRecovery;
use weir_types::{Position, SeekTo, TopicName};

use super::controls::{Claim, SubscriptionId};
use super::driver::ENDED;
use super::reports::RECOVERIES;
use super::search::positions;
use super::survey::CONCURRENT_REQUESTS;
use crate::context::Instance;
use crate::error::{ErrorKind, PlanError, PlanResult};

/// The pauses before the further attempts at a move that the cluster has failed.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];

/// Least interval at which the moved cursors are stored.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

const MAX_MOVED_BYTES: u64 = 64 << 20;

/// The cursors that need no further move, each as a partition and a subscription's name. Without this record, a cursor
/// moves again, which repeats at most what an earlier recovery has returned.
pub(super) struct Moved {
    object: String,
    cursors: BTreeSet<(TopicName, String)>,
}

impl Moved {
    pub(super) async fn read(instance: &Instance, id: u64) -> Self {
        let object = format!("{RECOVERIES}/{id}-moved.json");
        let name = object.clone();
        let read = move |store: &Bucket| match store.read(&name, MAX_MOVED_BYTES)? {
            Some(json) => Ok(serde_json::from_slice(&json)?),
            None => Ok(BTreeSet::new()),
        };
        let cursors = instance.with_store(read).await;
        let cursors = cursors.inspect_err(|error| debug!(%error, "cannot read which cursors have moved"));
        Self { object, cursors: cursors.unwrap_or_default() }
    }

    /// Replaces the cursors of a subscription with those that its search has left where they are.
    pub(super) fn leave_in_place(&mut self, subscription: &SubscriptionId, unmoved: Vec<TopicName>) {
        // An interrupted search may have found others.
        self.cursors.retain(|(partition, name)| SubscriptionId::new(partition, name) != *subscription);
        self.cursors.extend(unmoved.into_iter().map(|partition| (partition, subscription.name.clone())));
    }

    pub(super) async fn write(&self, instance: &Instance) -> PlanResult<()> {
        let (name, cursors) = (self.object.clone(), self.cursors.clone());
        let written =
            instance.with_store(move |store| store.put(&name, &serde_json::to_vec(&cursors)?)).await;
        written
            .map_err(|error| PlanError::internal(format!("cannot store which cursors have moved: {error}")))
    }
}

/// The partitions whose cursors could not be moved.
pub(super) type Failures = BTreeMap<SubscriptionId, Vec<(TopicName, PlanError)>>;

/// Moves each cursor that has not been moved.
pub(super) async fn move_all(
    instance: &Instance,
    claim: &Claim,
    moving: &[(SubscriptionId, Arc<RunningRecovery>)],
    moved: &mut Moved,
) -> Failures {
    let mut all = Vec::new();
    for (subscription, recovery) in moving {
        all.extend(recovery.partitions.iter().map(|(partition, it)| (subscription, partition, it.start)));
    }
    all.retain(|(subscription, partition, _)| {
        !moved.cursors.contains(&((*partition).clone(), subscription.name.clone()))
    });
    let requests = Vec::from_iter(all.into_iter().map(|(subscription, partition, start)| {
        let request = move_claimed(instance, claim, subscription, partition, start);
        request.map(move |result| (subscription, partition, result)).boxed()
    }));
    let mut results = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
    let (mut failures, mut written) = (Failures::new(), Instant::now());
    while let Some((subscription, partition, result)) = results.next().await {
        if let Err(error) = result {
            failures.entry(subscription.clone()).or_default().push((partition.clone(), error));
            continue;
        }
        moved.cursors.insert((partition.clone(), subscription.name.clone()));
        if written.elapsed() >= WRITE_INTERVAL {
            if let Err(error) = moved.write(instance).await {
                debug!(reason = error.reason, "another driver would move some cursors again");
            }
            written = Instant::now();
        }
    }
    failures
}

/// Moves a cursor while the claim covers it, and tries again if the cluster fails.
async fn move_claimed(
    instance: &Instance,
    claim: &Claim,
    subscription: &SubscriptionId,
    partition: &TopicName,
    start: Position,
) -> PlanResult<()> {
    let mut delays = RETRY_DELAYS.into_iter();
    loop {
        instance.refresh().await?;
        if claim
            .recovery(&instance.bindings, subscription)
            .is_none_or(|it| !it.partitions.contains_key(partition))
        {
            return Err(PlanError::conflict(ENDED));
        }
        match (move_back(instance, partition, &subscription.name, start).await, delays.next()) {
            (Err(error), Some(delay)) if error.kind == ErrorKind::Unavailable => sleep(delay).await,
            (result, _) => return result,
        }
    }
}

/// Moves a cursor to an entry, or to the start of its backlog if that is earlier.
pub(super) async fn move_back(
    instance: &Instance,
    partition: &TopicName,
    name: &str,
    start: Position,
) -> PlanResult<()> {
    let before = positions(instance, partition, name).await?;
    if let Some(target) = before.first_from(start.min(before.backlogs[name])) {
        instance.cluster.seek(partition, name, SeekTo::Position(target)).await?;
        // Pulsar stores a reset cursor with its former individual acknowledgements, which come back if the broker crashes.
        if instance.cluster.gateway().is_some()
            && before.acknowledged[name].end() > Some(before.backlogs[name])
        {
            instance.cluster.seek(partition, name, SeekTo::Position(target)).await?;
        }
    }
    let after = instance.cluster.positions(partition, &[]).await?;
    match after.floor > start {
        true => {
            Err(PlanError::conflict("the topic has just deleted some of the messages; the others return"))
        }
        false => Ok(()),
    }
}
