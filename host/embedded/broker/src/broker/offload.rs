//! Offload administration, and the task that starts automatic offloads.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use weir_tasks::essential;
use weir_types::{Position, TopicName};

use super::{Broker, BrokerInner};
use crate::context::BrokerContext;
use crate::error::BrokerError;
use crate::offload::policy::{OffloadPolicy, OffloadRule};
use crate::offload::{OffloadStatus, clean_object_store};
use crate::policies::PolicyScope;
use crate::tasks::blocking;
use crate::topic::Topic;

impl Broker {
    /// Starts offloading the ledgers of a topic or partition that precede a position.
    /// [`offload_status`](Self::offload_status) reports the progress.
    ///
    /// # Errors
    /// Fails if the topic does not exist or a manual offload is already running. A partitioned base topic has
    /// no ledgers.
    pub async fn trigger_offload(&self, name: &TopicName, before: Position) -> Result<(), BrokerError> {
        self.topic(name, false).await?.trigger_offload(before)
    }

    /// Returns the status of a topic's last manual offload.
    ///
    /// # Errors
    /// Fails if the topic does not exist. A partitioned base topic has no ledgers.
    pub async fn offload_status(&self, name: &TopicName) -> Result<OffloadStatus, BrokerError> {
        Ok(self.topic(name, false).await?.offload_status())
    }

    /// Returns the offload policy of a namespace or topic, which is empty if none is set.
    ///
    /// # Errors
    /// Fails if the namespace or topic does not exist.
    pub fn offload_policy(&self, scope: &PolicyScope) -> Result<OffloadPolicy, BrokerError> {
        self.check_exists(scope)?;
        Ok(self.context().offloads.policies.get(scope))
    }

    /// Returns a topic's effective offload settings, merged from all levels.
    pub fn offload_rule(&self, topic: &TopicName) -> OffloadRule {
        self.context().offloads.policies.rule(topic)
    }

    /// Updates the offload policy of a namespace or topic. The change is active and durable when this
    /// returns.
    ///
    /// # Errors
    /// Fails if the namespace or topic does not exist.
    pub async fn change_offload_policy(
        self: &Arc<Self>,
        scope: PolicyScope,
        change: impl FnOnce(&mut OffloadPolicy) + Send + 'static,
    ) -> Result<(), BrokerError> {
        let broker = Arc::clone(self);
        let work =
            move || broker.context().offloads.policies.change(&scope, || broker.check_exists(&scope), change);
        blocking("a policy change", work).await?;
        if self.context().offloads.store.address().is_some() {
            self.loaded().iter().for_each(Topic::schedule_auto_offload);
        }
        Ok(())
    }
}

/// Starts the background tasks that offload the ledgers of loaded topics and delete unreferenced objects.
/// They end when the broker is dropped. Does nothing without an object store.
pub(super) fn start_offloading(broker: &Arc<BrokerInner>, closed: mpsc::UnboundedReceiver<TopicName>) {
    let BrokerContext { offloads, options, tasks, stop, .. } = &*broker.context;
    if offloads.store.address().is_none() {
        return;
    }
    let interval = options.retention.check;
    let offloading = offload_due_ledgers(Arc::downgrade(broker), closed, interval, stop.child_token());
    tasks.spawn(essential("the offloading of ledgers", offloading));
    let cleaning =
        clean_object_store(Arc::downgrade(offloads), interval, options.offload.sweep, stop.child_token());
    tasks.spawn(essential("the clean-up of the object store", cleaning));
}

/// Offloads due ledgers: immediately for a topic whose ledger has closed, and periodically for all loaded
/// topics.
async fn offload_due_ledgers(
    broker: Weak<BrokerInner>,
    mut closed: mpsc::UnboundedReceiver<TopicName>,
    interval: Duration,
    stop: CancellationToken,
) {
    let mut next = tokio::time::interval(interval);
    loop {
        let name = tokio::select! {
            () = stop.cancelled() => return,
            name = closed.recv() => name,
            _ = next.tick() => None,
        };
        let Some(topics) = broker.upgrade().map(|broker| broker.loaded(name.as_ref())) else { return };
        topics.iter().for_each(Topic::schedule_auto_offload);
    }
}
