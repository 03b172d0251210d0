//! The [controls](crate::control) in the binding table, and the server's part in a recovery.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use weir_types::TopicName;

use super::{BindingMap, Bindings};
use crate::binding::Target;
use crate::chain::PauseReason;
use crate::control::{Control, Subscriber, subscriber};
use crate::recovery::RunningRecovery;

/// Removes a topic or partition from a subscription's recovery on all instances, or says why it cannot.
pub type RecoveryEnder =
    Box<dyn Fn(TopicName, String) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync>;

/// What the server adds to the stored recoveries.
#[derive(Default)]
pub struct Supervision {
    /// See [`Bindings::end_recovery`].
    pub ender: OnceLock<RecoveryEnder>,
    /// For each recovery, the entries that its cursors have passed, and all that they have to pass.
    pub progress: Mutex<BTreeMap<Subscriber, (u64, u64)>>,
}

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

    /// Returns what the server adds to the stored recoveries.
    pub fn supervision(&self) -> &Supervision {
        &self.supervision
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
        let ended = match self.supervision.ender.get() {
            Some(end) => end(topic.clone(), subscription.to_owned()).await,
            None => Err("weir is starting".to_owned()),
        };
        ended.map_err(|reason| {
            format!("cannot end the recovery of subscription {subscription}: {reason}; try again")
        })
    }
}
