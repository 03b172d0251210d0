//! The dead letters of released messages. An instance drops one when it has seen its message acknowledged, rejected or
//! quarantined again. A cursor that has passed the message proves nothing, because a TTL or a crash of the broker also moves it.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_filter::Spans;
use weir_filter::recovery::{MessageSet, RunningRecovery};
use weir_pulsar_gateway::Gateway;
use weir_tasks::Problem;
use weir_types::TopicName;

use super::controls::{SubscriptionId, running};
use crate::cluster::Quarantined;
use crate::context::Instance;
use crate::error::PlanResult;

/// A recovery with dead letters, and the handled messages whose letters have not been dropped.
struct Release {
    subscription: SubscriptionId,
    recovery: Arc<RunningRecovery>,
    handled: BTreeMap<TopicName, MessageSet>,
}

/// Follows the recoveries with dead letters, on any instance.
#[derive(Default)]
pub(super) struct LetterDropper {
    /// Those that the state had when it was last followed.
    known: Mutex<Vec<Arc<RunningRecovery>>>,
    releases: Mutex<Vec<Release>>,
    failure: Problem,
}

impl LetterDropper {
    /// Notes the recoveries that deliver. Call it also during a [`step`](Self::step), because one can begin and end meanwhile.
    pub(super) fn follow_state(&self, instance: &Instance) {
        let mut current = running(&instance.bindings);
        current.retain(|(_, recovery)| !recovery.letters.is_empty() && !recovery.holds_delivery());
        let recoveries = current.iter().map(|(_, recovery)| Arc::clone(recovery)).collect();
        let known = std::mem::replace(&mut *self.known.lock(), recoveries);
        for (subscription, recovery) in current {
            if !known.iter().any(|it| Arc::ptr_eq(it, &recovery)) {
                self.releases.lock().push(Release { subscription, recovery, handled: BTreeMap::new() });
            }
        }
    }

    /// Drops the letters of the messages that have been handled since the last step. Returns whether it has asked the cluster.
    pub(super) async fn step(&self, instance: &Instance, gateway: &Gateway) -> bool {
        let (mut has_asked, mut failure) = (false, None);
        let releases = std::mem::take(&mut *self.releases.lock());
        for mut release in releases {
            let is_current = self.known.lock().iter().any(|it| Arc::ptr_eq(it, &release.recovery));
            release.take_handled();
            if !release.handled.is_empty() {
                has_asked = true;
                if let Err(error) = release.drop_letters(instance, gateway).await {
                    failure = Some(format!(
                        "released messages of {} have arrived, but stay in quarantine: {}; weir tries again",
                        release.subscription, error.reason
                    ));
                }
            }
            if is_current || !release.handled.is_empty() {
                self.releases.lock().push(release);
            }
        }
        self.failure.set(failure);
        has_asked
    }
}

impl Release {
    fn take_handled(&mut self) {
        for (partition, recovery) in &self.recovery.partitions {
            let handled = recovery.take_handled();
            if !handled.is_empty() {
                self.handled.entry(partition.clone()).or_default().extend(&handled);
            }
        }
    }

    async fn drop_letters(&mut self, instance: &Instance, gateway: &Gateway) -> PlanResult<()> {
        let SubscriptionId { topic, name } = &self.subscription;
        let has_arrived = |message: &Quarantined| {
            self.handled.get(&message.partition).is_some_and(|handled| match message.origin {
                (entry, None) => handled.has_entry(entry),
                (_, Some(_)) => handled.contains(message.first_message()),
            })
        };
        let all = instance.cluster.quarantined(topic, name).await?;
        let arrived = Spans::of_messages(
            all.iter().filter(|it| has_arrived(it)).filter_map(|it| Some((it.letter?, None))),
        );
        // A message that has failed again has a new letter, which stays.
        let letters = arrived.intersection(&self.recovery.letters);
        if !letters.is_empty() {
            gateway.drop_letters(topic, name, &letters).await?;
        }
        self.handled.clear();
        Ok(())
    }
}
