//! The dead letters of released messages. An instance drops one when it has seen its message acknowledged, rejected or
//! quarantined again. A cursor that has passed the message proves nothing, because a TTL or a crash of the broker also moves it.

use std::collections::BTreeMap;
use std::sync::Arc;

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
    releases: Vec<Release>,
    failure: Problem,
}

impl LetterDropper {
    /// Notes the recoveries that deliver. One can end before the next [`step`](Self::step).
    pub(super) fn follow_state(&mut self, instance: &Instance) {
        for (subscription, recovery) in running(&instance.bindings) {
            let is_known = self.releases.iter().any(|it| Arc::ptr_eq(&it.recovery, &recovery));
            if !is_known && !recovery.letters.is_empty() && !recovery.holds_delivery() {
                self.releases.push(Release { subscription, recovery, handled: BTreeMap::new() });
            }
        }
    }

    /// Drops the letters of the messages that have been handled since the last step. Returns whether it has asked the cluster.
    pub(super) async fn step(&mut self, instance: &Instance, gateway: &Gateway) -> bool {
        let (mut has_asked, mut failure) = (false, None);
        for mut release in std::mem::take(&mut self.releases) {
            let current = instance.bindings.control(release.subscription.subscriber()).recovery;
            let is_current = current.is_some_and(|current| Arc::ptr_eq(&current, &release.recovery));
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
                self.releases.push(release);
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
