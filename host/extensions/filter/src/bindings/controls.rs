//! The [controls](crate::control) in the binding table, and the server's part in a recovery.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use weir_types::{Domain, TopicName};

use super::{BindingMap, Bindings};
use crate::binding::Target;
use crate::chain::PauseReason;
use crate::control::{Control, Subscriber, subscriber};
use crate::recovery::RunningRecovery;
use crate::retry_topic::{RetrySource, retry_source};

/// Removes a topic or partition from a subscription's recovery on all instances, or says why it cannot.
pub type RecoveryEnder =
    Box<dyn Fn(TopicName, String) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync>;

impl Bindings {
    /// Returns all controls.
    pub fn controls(&self) -> Vec<Control> {
        self.table.load().controls.values().cloned().collect()
    }

    /// Returns the control of a subscriber, which may be empty.
    pub fn control(&self, subscriber: Subscriber) -> Control {
        let found = self.table.load().controls.get(&subscriber).cloned();
        found.unwrap_or(Control { subscriber, pause: None, recovery: None })
    }

    /// Returns the control of a paused subscription whose retry topic this is. Its pause covers that topic too.
    pub fn paused_source(&self, topic: &TopicName, subscription: &str) -> Option<Control> {
        // A paused subscription of any other topic would lose its messages.
        if topic.domain() != Domain::Persistent {
            return None;
        }
        let table = self.table.load();
        let found = match retry_source(topic, subscription)? {
            RetrySource::Topic(source) => table.controls.get(&subscriber(&source, subscription)),
            RetrySource::Namespace => table.controls.values().find(|control| {
                let (Target::Topic(source), name) = &control.subscriber else { return false };
                control.pause.is_some()
                    && name == subscription
                    && source.namespace() == topic.namespace()
                    && *source != topic.base()
            }),
        };
        found.filter(|control| control.pause.is_some()).cloned()
    }

    /// Returns the control that delivery to a subscription obeys: its own, with any pause of its [source](Self::paused_source).
    pub(super) fn control_of_delivery(&self, topic: &TopicName, subscription: &str) -> Control {
        let mut control = self.control(subscriber(topic, subscription));
        if control.pause.is_none() {
            control.pause = self.paused_source(topic, subscription).and_then(|source| source.pause);
        }
        control
    }

    /// Replaces all controls.
    pub fn replace_controls(&self, controls: impl IntoIterator<Item = Control>) {
        let controls = controls.into_iter().map(|control| (control.subscriber.clone(), control));
        let mut controls = BTreeMap::from_iter(controls);
        controls.retain(|_, control| !control.is_empty());
        let (_guard, current) = (self.write_lock.lock(), self.table.load());
        // A recovery that is unchanged keeps what this instance has seen of it.
        for (subscriber, control) in &mut controls {
            if let Some(known) = current.controls.get(subscriber).filter(|it| it.recovery == control.recovery)
            {
                control.recovery.clone_from(&known.recovery);
            }
        }
        if *current.controls != controls {
            self.publish(BindingMap { controls: Arc::new(controls), ..BindingMap::clone(&current) });
        }
    }

    /// Returns why an operator's pause stops a RocketMQ group, given as `topic@group`.
    pub fn group_pause(&self, group: &str) -> Option<PauseReason> {
        let table = self.table.load();
        let controls = Some(&table.controls).filter(|controls| !controls.is_empty())?;
        controls.get(&(Target::Group(group.to_owned()), String::new()))?.obstacle()
    }

    /// Returns the recovery of a subscription, if it includes this partition, or any partition of this topic.
    pub fn recovery(&self, topic: &TopicName, subscription: &str) -> Option<Arc<RunningRecovery>> {
        let recovery = self.control(subscriber(topic, subscription)).recovery;
        recovery.filter(|it| topic.partition().is_none() || it.partitions.contains_key(topic))
    }

    /// Sets what [`end_recovery`](Self::end_recovery) calls. A second one is ignored.
    pub fn set_recovery_ender(&self, ender: RecoveryEnder) {
        self.recovery_ender.get_or_init(|| ender);
    }

    /// Ends a subscription's recovery of a topic or partition, if it has one, and waits for the other instances. This must
    /// precede a seek and the deletion of the subscription, or messages that are then wanted again would be skipped.
    ///
    /// # Errors
    /// Says why some instance may still skip messages.
    pub async fn end_recovery(&self, topic: &TopicName, subscription: &str) -> Result<(), String> {
        if self.recovery(topic, subscription).is_none() {
            return Ok(());
        }
        let ended = match self.recovery_ender.get() {
            Some(end) => end(topic.clone(), subscription.to_owned()).await,
            None => Err("weir is starting".to_owned()),
        };
        ended.map_err(|reason| {
            format!("cannot end the recovery of subscription {subscription}: {reason}; try again")
        })
    }
}

#[cfg(test)]
mod tests {
    use weir_registry::Registry;

    use super::*;
    use crate::Policy;
    use crate::control::Pause;

    #[test]
    fn pause_covers_the_subscriptions_retry_topic() {
        let bindings = Bindings::new(Registry::with_builtins(crate::builtins()));
        let is_paused = |topic: &str, subscription: &str| {
            let topic = TopicName::new(topic).unwrap();
            let chain = bindings.chain_to_deliver(&topic, (subscription, true), &Policy::default(), None);
            chain.is_some_and(|chain| chain.blocked == Some(PauseReason::ByOperator { by: "ops".to_owned() }))
        };
        let pause = Some(Pause { by: "ops".to_owned(), since: 1 });
        let orders = subscriber(&TopicName::new("new-orders").unwrap(), "eu-1");
        bindings.replace_controls([Control { subscriber: orders, pause, recovery: None }]);
        for (topic, subscription, expected) in [
            ("new-orders", "eu-1", true),
            ("new-orders-eu-1-RETRY", "eu-1", true),
            ("new-orders-eu-1-RETRY-partition-2", "eu-1", true),
            ("new-orders-partition-2-eu-1-RETRY", "eu-1", true),
            ("eu-1-RETRY", "eu-1", true),
            ("new-orders-eu-1-RETRY", "audit", false),
            ("new-orders-eu-1-RETRY", "1", false),
            ("new-orders-eu-1-DLQ", "eu-1", false),
            ("orders-eu-1-RETRY", "eu-1", false),
            ("us-RETRY", "us", false),
            ("public/other/new-orders-eu-1-RETRY", "eu-1", false),
            ("public/other/eu-1-RETRY", "eu-1", false),
            ("non-persistent://public/default/eu-1-RETRY", "eu-1", false),
        ] {
            assert_eq!(is_paused(topic, subscription), expected, "{subscription} of {topic}");
        }
        bindings.replace_controls([]);
        assert!(!is_paused("new-orders-eu-1-RETRY", "eu-1"));
    }
}
