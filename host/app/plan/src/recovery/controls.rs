//! Changes of the stored recoveries. Each is one commit.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use weir_commit::Proposal;
use weir_filter::control::{Control, Subscriber, subscriber};
use weir_filter::recovery::{Phase, RunningRecovery};
use weir_filter::{Bindings, Spans, Target};
use weir_model::recording::Recorder;
use weir_state::Needed;
use weir_types::TopicName;

use crate::change::{Intent, Made, make};
use crate::context::Instance;
use crate::error::{PlanError, PlanResult};

/// Time that a change waits for the other instances.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// A subscription with all its partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SubscriptionId {
    /// The base topic.
    pub(super) topic: TopicName,
    pub(super) name: String,
}

impl SubscriptionId {
    pub(super) fn new(topic: &TopicName, name: &str) -> Self {
        Self { topic: topic.base(), name: name.to_owned() }
    }

    pub(super) fn subscriber(&self) -> Subscriber {
        subscriber(&self.topic, &self.name)
    }
}

impl fmt::Display for SubscriptionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "subscription {} of {}", self.name, self.topic)
    }
}

/// Returns all stored recoveries.
pub(super) fn running(state: &Bindings) -> Vec<(SubscriptionId, Arc<RunningRecovery>)> {
    let of_control = |control: Control| match control.subscriber {
        (Target::Topic(topic), name) => Some((SubscriptionId { topic, name }, control.recovery?)),
        _ => None,
    };
    state.controls().into_iter().filter_map(of_control).collect()
}

/// The right to drive the recoveries of one request. A seek, a later recovery or another instance can end it.
#[derive(Clone)]
pub(super) struct Claim {
    pub(super) id: u64,
    pub(super) driver: Option<String>,
}

impl Claim {
    pub(super) fn new(instance: &Instance, id: u64) -> Self {
        Self { id, driver: instance.name() }
    }

    /// Returns a subscription's recovery, if the claim still covers it.
    pub(super) fn recovery(
        &self,
        state: &Bindings,
        subscription: &SubscriptionId,
    ) -> Option<Arc<RunningRecovery>> {
        let stored = state.control(subscription.subscriber()).recovery;
        stored.filter(|recovery| recovery.id == self.id && recovery.driver == self.driver)
    }

    /// Replaces or removes each recovery that the claim still covers, and returns their subscriptions.
    pub(super) async fn replace<T: Send + 'static>(
        &self,
        instance: &Instance,
        changes: Vec<(SubscriptionId, T)>,
        replace: fn(&RunningRecovery, &T) -> Option<Arc<RunningRecovery>>,
    ) -> PlanResult<BTreeSet<SubscriptionId>> {
        if changes.is_empty() {
            return Ok(BTreeSet::new());
        }
        let claim = self.clone();
        let edit = move |state: &Bindings| {
            let (mut controls, mut covered) = (Vec::new(), BTreeSet::new());
            for (subscription, change) in &changes {
                if let Some(stored) = claim.recovery(state, subscription) {
                    controls.push(with_recovery(state, subscription, replace(&stored, change)));
                    covered.insert(subscription.clone());
                }
            }
            (controls, covered, ())
        };
        Ok(commit(instance, edit).await?.value)
    }
}

/// Returns a subscription's control with another recovery.
pub(super) fn with_recovery(
    state: &Bindings,
    subscription: &SubscriptionId,
    recovery: Option<Arc<RunningRecovery>>,
) -> Control {
    Control { recovery, ..state.control(subscription.subscriber()) }
}

/// Sets the controls that `edit` returns for the newest state, with its audit records.
pub(super) async fn commit<T: Send + 'static, R: Recorder>(
    instance: &Instance,
    mut edit: impl FnMut(&Bindings) -> (Vec<Control>, T, R) + Send + 'static,
) -> PlanResult<Made<T>> {
    let edit = move |proposal: &mut Proposal| {
        let (controls, value, recorder) = edit(proposal.bindings());
        proposal.set_controls(controls);
        Ok::<_, PlanError>((value, recorder))
    };
    let owned = instance.clone();
    let made = instance.blocking(move |_| make(&owned, Intent::Commit, edit)).await?;
    made.map_err(|error| PlanError::internal(format!("cannot store the recovery: {error}")))?
}

/// Waits until the other instances have a commit. The error says which may lack it.
pub(super) async fn confirm(instance: &Instance, generation: Option<u64>) -> Result<(), String> {
    let Some((state, generation)) = instance.shared_state.as_ref().zip(generation) else { return Ok(()) };
    state.confirm(generation, &Needed::default(), CONFIRM_TIMEOUT).await.map(drop)
}

/// Takes a partition, or all of a topic's, out of a subscription's recovery on all instances. Its dead letters then stay.
pub(super) async fn end(instance: &Instance, topic: TopicName, name: &str) -> Result<(), String> {
    let subscription = SubscriptionId::new(&topic, name);
    let edit = move |state: &Bindings| {
        let stored = state.control(subscription.subscriber()).recovery;
        let rest = match stored {
            Some(stored) if topic.partition().is_some() => without_partition(&stored, &topic),
            _ => None,
        };
        (vec![with_recovery(state, &subscription, rest)], (), ())
    };
    let made = commit(instance, edit).await.map_err(|error| error.reason)?;
    confirm(instance, made.generation).await
}

/// Returns what remains of a recovery, if anything does.
pub(super) fn without_partition(
    recovery: &RunningRecovery,
    partition: &TopicName,
) -> Option<Arc<RunningRecovery>> {
    let mut rest = recovery.clone();
    if rest.partitions.remove(partition).is_some() {
        rest.letters = Spans::default();
    }
    if let Phase::Searching(request) = &mut rest.phase {
        request.done.remove(partition);
        request.released.remove(partition);
        request.earlier =
            request.earlier.as_deref().and_then(|earlier| without_partition(earlier, partition));
    }
    (!rest.partitions.is_empty()).then(|| Arc::new(rest))
}
