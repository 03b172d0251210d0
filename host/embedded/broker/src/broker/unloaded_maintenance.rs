//! Maintenance of topics that no client has loaded since start-up.
//!
//! Their messages still age. Each topic that may have data to expire, offload or delete is loaded for the
//! duration of its maintenance, and then unloaded unless a client has requested it. Topics are visited one at
//! a time, so few are in memory at once.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use weir_store::{RolloverCondition, TopicId};
use weir_tasks::contain_async;
use weir_types::TopicName;

use super::BrokerInner;
use crate::clock::now;
use crate::error::BrokerError;
use crate::tasks::{blocking, sleep_unless_stopped};
use crate::topic::Topic;

/// The pause between passes is at least this multiple of the last pass's duration, so the interval grows
/// linearly with the number of topics.
const PAUSE_FACTOR: u32 = 10;

/// Upper bound of that pause, because a pass may have been slow only while the store was unresponsive.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

/// Runs maintenance passes until `stop` is cancelled or the broker is dropped.
pub(super) async fn run_maintenance(broker: Weak<BrokerInner>, interval: Duration, stop: CancellationToken) {
    let mut pause = interval;
    while sleep_unless_stopped(pause, &stop).await {
        let started = Instant::now();
        if let Err(error) = run_pass(&broker, &stop).await
            && broker.strong_count() > 0
        {
            tracing::warn!(%error, "maintenance of unloaded topics failed; will retry");
        }
        pause = interval.max((started.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE));
    }
}

pub(super) async fn run_pass(
    broker: &Weak<BrokerInner>,
    stop: &CancellationToken,
) -> Result<(), BrokerError> {
    for (name, id) in run_blocking(broker, BrokerInner::unloaded_topics).await? {
        if stop.is_cancelled() {
            break;
        }
        let maintaining = maintain_topic(broker, name.clone(), id);
        if let Ok(Err(error)) = contain_async("the maintenance of a topic", maintaining).await
            && !stop.is_cancelled()
        {
            tracing::warn!(topic = %name, %error, "maintenance of unloaded topic failed; will retry");
        }
    }
    Ok(())
}

async fn maintain_topic(broker: &Weak<BrokerInner>, name: TopicName, id: TopicId) -> Result<(), BrokerError> {
    let visited = name.clone();
    let load = move |inner: &BrokerInner| match inner.needs_maintenance(&visited, id)? {
        true => inner.load_for_maintenance(&visited).map(Some),
        false => Ok(None),
    };
    let Some(topic) = run_blocking(broker, load).await? else { return Ok(()) };
    let context = Arc::clone(&topic.core().context);
    let maintained = {
        let (topic, retention) = (Arc::clone(&topic), context.options.retention);
        let maintain = move |_: &BrokerInner| {
            topic.run_maintenance(retention, now(), &|| !topic.core().context.stop.is_cancelled())
        };
        run_blocking(broker, maintain).await
    };
    let offloaded = match context.offloads.store.address() {
        Some(_) => topic.auto_offload().await,
        None => Ok(()),
    };
    for subscription in topic.subscriptions().iter().filter_map(|name| topic.subscription(name).ok()) {
        // Persist the cursors now. Writing them during the unload would make other callers wait, each on a
        // blocking thread.
        subscription.flush_cursor().await;
    }
    drop(topic);
    run_blocking(broker, move |inner| inner.unload_unless_requested(&name)).await?;
    maintained.and(offloaded)
}

/// Runs `work` on a blocking thread. Fails if the broker has been dropped.
async fn run_blocking<T: Send + 'static>(
    broker: &Weak<BrokerInner>,
    work: impl FnOnce(&BrokerInner) -> Result<T, BrokerError> + Send + 'static,
) -> Result<T, BrokerError> {
    let inner = broker.upgrade().ok_or_else(|| BrokerError::aborted("topic maintenance"))?;
    blocking("topic maintenance", move || work(&inner)).await
}

impl BrokerInner {
    /// Returns the unloaded topics that have ever stored an entry.
    fn unloaded_topics(&self) -> Result<Vec<(TopicName, TopicId)>, BrokerError> {
        let with_entries: HashSet<TopicId> = self.context.log.topics()?.into_iter().collect();
        let mut unloaded_topics = self.catalogue.topics_with_ids(&with_entries);
        let loaded = self.loaded.read();
        unloaded_topics.retain(|(name, _)| !loaded.contains_key(name));
        Ok(unloaded_topics)
    }

    /// Rolls the open ledger if it is due, and returns whether the topic has a closed ledger or messages that
    /// can expire.
    fn needs_maintenance(&self, name: &TopicName, id: TopicId) -> Result<bool, BrokerError> {
        let log = &self.context.log;
        log.roll(id, RolloverCondition::IfDue)?;
        let ledgers = log.ledgers(id)?;
        let expires = self.context.policies.rule(name).message_ttl.is_some();
        Ok(ledgers
            .iter()
            .any(|ledger| ledger.closed_at.is_some() || (expires && ledger.contents.entries > 0)))
    }

    fn load_for_maintenance(&self, name: &TopicName) -> Result<Arc<Topic>, BrokerError> {
        let _guard = self.change_lock.lock();
        self.load(name, false)
    }

    /// Unloads a topic that was loaded for maintenance, unless a client has requested it since.
    fn unload_unless_requested(&self, name: &TopicName) -> Result<(), BrokerError> {
        let _guard = self.change_lock.lock();
        let is_requested = self.loaded.read().get(name).is_none_or(|topic| topic.is_requested());
        if is_requested { Ok(()) } else { self.unload(name) }
    }
}
