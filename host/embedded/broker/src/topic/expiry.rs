//! Message expiry and skipping: the broker acknowledges messages on behalf of a subscription.
//!
//! Expiry uses the broker's clock for whole ledgers. A ledger that was closed before the cutoff has expired
//! entirely, and one that was created after it has not. Producers' publish times are used only within the one
//! ledger that spans the cutoff. No other ledger is read, and nothing is read from the object store, which
//! could be slow and delay other topics.

use std::sync::Arc;
use std::time::Duration;

use weir_store::LedgerInfo;
use weir_types::Position;

use super::Topic;
use crate::clock::now;
use crate::error::BrokerError;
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
        let has_backlog = |item: &&Arc<Subscription>| item.state.lock().mark_delete() < Some(last);
        let with_backlog: Vec<_> = subscriptions.iter().filter(has_backlog).collect();
        if with_backlog.is_empty() {
            return Ok(());
        }
        let ledgers = self.core.log.ledgers(self.core.id)?;
        let is_expired = |ledger: &LedgerInfo| ledger.closed_at.is_some_and(|at| at < before);
        let expired = ledgers.iter().take_while(|ledger| is_expired(ledger)).count();
        let mut up_to = None;
        if let Some(boundary) = ledgers.get(expired)
            && boundary.created_at < before
            && boundary.offloaded.is_none()
        {
            let position = |entry| Position { ledger: boundary.ledger, entry };
            up_to = self.core.before_time_in(position(0)..position(boundary.contents.entries), before)?;
        }
        let last_expired = ledgers[..expired].iter().rfind(|ledger| ledger.contents.entries > 0);
        let last_expired =
            last_expired.map(|item| Position { ledger: item.ledger, entry: item.contents.entries - 1 });
        let Some(up_to) = up_to.max(last_expired) else { return Ok(()) };
        with_backlog.into_iter().try_for_each(|subscription| subscription.expire(up_to))
    }
}
