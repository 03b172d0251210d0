//! Maintenance of topics that no client has loaded since start-up.
//!
//! Their messages still age. Each topic that may have data to expire, offload or delete is loaded for the
//! duration of its maintenance, and then unloaded unless a client has requested it. Topics are visited one at
//! a time, so few are in memory at once.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use weir_filter::TopicName;
use weir_store::{Roll, TopicId};

use super::Inner;
use crate::error::BrokerError;
use crate::retention::now;
use crate::topic::Topic;

/// The pause between passes is at least this multiple of the last pass's duration, so the interval grows
/// linearly with the number of topics.
const REST: u32 = 10;

/// Upper bound of that pause, because a pass may have been slow only while the store was unresponsive.
const LONGEST_REST: Duration = Duration::from_secs(3600);

/// Runs maintenance passes until `stop` is cancelled or the broker is dropped.
pub(super) async fn look_after(of: Weak<Inner>, every: Duration, stop: CancellationToken) {
    let mut took = Duration::ZERO;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(every.max((took * REST).min(LONGEST_REST))) => {}
        }
        let begun = Instant::now();
        match round(&of, &stop).await {
            None => return,
            Some(Ok(())) => {}
            Some(Err(error)) => {
                tracing::warn!(%error, "maintenance of unloaded topics failed; will retry");
            }
        }
        took = begun.elapsed();
    }
}

/// Runs one pass over all unloaded topics. Returns `None` if the broker has been dropped.
pub(super) async fn round(of: &Weak<Inner>, stop: &CancellationToken) -> Option<Result<(), BrokerError>> {
    let idle = match on_thread(of, Inner::idle).await? {
        Ok(idle) => idle,
        Err(error) => return Some(Err(error)),
    };
    for (name, id) in idle {
        if stop.is_cancelled() {
            break;
        }
        if let Err(error) = visit(of, name.clone(), id).await
            && !stop.is_cancelled()
        {
            tracing::warn!(topic = %name, %error, "maintenance of unloaded topic failed; will retry");
        }
    }
    Some(Ok(()))
}

async fn visit(of: &Weak<Inner>, name: TopicName, id: TopicId) -> Result<(), BrokerError> {
    let visited = name.clone();
    let load = move |inner: &Inner| match inner.may_be_due(&visited, id)? {
        true => inner.load_to_look_after(&visited).map(Some),
        false => Ok(None),
    };
    let Some(topic) = on_thread(of, load).await.transpose()?.flatten() else { return Ok(()) };
    let engine = Arc::clone(&topic.core().engine);
    let looked_after = {
        let (topic, retention) = (Arc::clone(&topic), engine.options.retention);
        let look =
            move |_: &Inner| topic.look_after(retention, now(), &|| !topic.core().engine.stop.is_cancelled());
        on_thread(of, look).await.unwrap_or(Ok(()))
    };
    let offloaded = match engine.offloads.store.address() {
        Some(_) => topic.offload_by_itself().await,
        None => Ok(()),
    };
    for subscription in topic.subscriptions().iter().filter_map(|name| topic.subscription(name).ok()) {
        // Persist the cursors now. Writing them during the unload would make other callers wait, each on a
        // blocking thread.
        subscription.until_written().await;
    }
    drop(topic);
    on_thread(of, move |inner| inner.let_go(&name)).await.transpose()?;
    looked_after.and(offloaded)
}

/// Runs `work` on a blocking thread. Returns `None` if the broker has been dropped.
async fn on_thread<T: Send + 'static>(
    of: &Weak<Inner>,
    work: impl FnOnce(&Inner) -> Result<T, BrokerError> + Send + 'static,
) -> Option<Result<T, BrokerError>> {
    let inner = of.upgrade()?;
    let done = tokio::task::spawn_blocking(move || work(&inner)).await;
    Some(done.unwrap_or_else(|_panicked| Err(BrokerError::lost("topic maintenance"))))
}

impl Inner {
    /// Returns the unloaded topics that have ever stored an entry.
    fn idle(&self) -> Result<Vec<(TopicName, TopicId)>, BrokerError> {
        let with_entries: HashSet<TopicId> = self.engine.log.topics()?.into_iter().collect();
        let mut idle = self.catalogue.of_ids(&with_entries);
        let loaded = self.loaded.read();
        idle.retain(|(name, _)| !loaded.contains_key(name));
        Ok(idle)
    }

    /// Rolls the open ledger if it is due, and returns whether the topic has a closed ledger or messages that
    /// can expire.
    fn may_be_due(&self, name: &TopicName, id: TopicId) -> Result<bool, BrokerError> {
        let log = &self.engine.log;
        log.roll(id, Roll::IfDue)?;
        let ledgers = log.ledgers(id)?;
        let expires = self.engine.policies.rule(name).message_ttl.is_some();
        Ok(ledgers.iter().any(|one| one.closed_at.is_some() || (expires && one.holds.entries > 0)))
    }

    fn load_to_look_after(&self, name: &TopicName) -> Result<Arc<Topic>, BrokerError> {
        let _one_at_a_time = self.changing.lock();
        self.load(name, false)
    }

    /// Unloads a topic that was loaded for maintenance, unless a client has requested it since.
    fn let_go(&self, name: &TopicName) -> Result<(), BrokerError> {
        let _one_at_a_time = self.changing.lock();
        let is_wanted = self.loaded.read().get(name).is_none_or(|topic| topic.is_wanted());
        if is_wanted { Ok(()) } else { self.unload(name) }
    }
}
