//! Message expiry and skipping: the broker acknowledges messages on behalf of a subscription.
//!
//! Expiry uses the broker's clock for whole ledgers. A ledger that was closed before the cutoff has expired
//! entirely, and one that was created after it has not. Producers' publish times are used only within the one
//! ledger that spans the cutoff. No other ledger is read, and nothing is read from the object store, which
//! could be slow and delay other topics.

use std::sync::Arc;
use std::time::Duration;

use weir_store::{LedgerInfo, Position};

use super::Topic;
use crate::error::BrokerError;
use crate::retention::now;
use crate::subscription::Subscription;

impl Topic {
    /// Acknowledges up to `entries` of a subscription's oldest unacknowledged entries, even if they are
    /// dispatched.
    ///
    /// # Errors
    /// Fails if the subscription does not exist or the store cannot be read.
    pub async fn skip(&self, subscription: &str, entries: u64) -> Result<(), BrokerError> {
        let subscription = self.subscription(subscription)?;
        self.core.blocking("skipping messages", move |_| subscription.skip(entries)).await
    }

    /// Expires a subscription's messages that are older than `age`.
    ///
    /// # Errors
    /// See [`skip`](Self::skip).
    pub async fn expire_older(
        self: &Arc<Self>,
        subscription: &str,
        age: Duration,
    ) -> Result<(), BrokerError> {
        let (topic, subscription) = (Arc::clone(self), self.subscription(subscription)?);
        let before = now().saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        self.core.blocking("expiring messages", move |_| topic.expire(&[subscription], before)).await
    }

    /// Expires the messages published before `before`, in milliseconds since the Unix epoch, for the given
    /// subscriptions. An offloaded ledger expires only as a whole. Quarantined messages stay quarantined.
    /// Blocks on disk I/O.
    ///
    /// Source: Pulsar `PersistentMessageExpiryMonitor`.
    pub(super) fn expire(&self, subscriptions: &[Arc<Subscription>], before: u64) -> Result<(), BrokerError> {
        let Some(last) = *self.core.last.borrow() else { return Ok(()) };
        let waits = |one: &&Arc<Subscription>| one.window.lock().mark_delete() < Some(last);
        let waiting: Vec<_> = subscriptions.iter().filter(waits).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        let ledgers = self.core.log.ledgers(self.core.id)?;
        let is_over = |ledger: &LedgerInfo| ledger.closed_at.is_some_and(|at| at < before);
        let over = ledgers.iter().take_while(|ledger| is_over(ledger)).count();
        let mut up_to = None;
        if let Some(partly) = ledgers.get(over)
            && partly.created_at < before
            && partly.offloaded.is_none()
        {
            let position = |entry| Position { ledger: partly.ledger, entry };
            up_to = self.core.before_time_in(position(0)..position(partly.holds.entries), before)?;
        }
        let last_over = ledgers[..over].iter().rfind(|ledger| ledger.holds.entries > 0);
        let last_over = last_over.map(|one| Position { ledger: one.ledger, entry: one.holds.entries - 1 });
        let Some(up_to) = up_to.max(last_over) else { return Ok(()) };
        waiting.into_iter().try_for_each(|subscription| subscription.expire(up_to))
    }
}
