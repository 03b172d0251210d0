//! Quarantine API. A subscription quarantines a withheld message after too many failed attempts
//! ([`BrokerOptions::quarantine_after`](crate::BrokerOptions::quarantine_after)).
//!
//! Quarantine is durable and survives restarts. The message leaves the backlog, and the mark-delete position
//! moves past it. It stays quarantined until an operator releases or drops it, or its subscription or topic
//! is deleted. A seek ends the quarantine of messages from the new position onwards, but not of earlier ones.
//!
//! A released message is evaluated again by the active filters, regardless of earlier attempts, and the
//! mark-delete position moves back before it. The entry of a quarantined message stays in its ledger, which
//! is retained during the quarantine.

use std::sync::Arc;

use bytes::Bytes;
use weir_types::{MessagePosition, Position};

use super::Topic;
use crate::error::BrokerError;
use crate::subscription::cursor::wait_until_persisted;
use crate::subscription::quarantine_admin::{QuarantineChange, QuarantineItem, QuarantineSelection};

/// Maximum number of quarantined messages returned per call.
pub const MAX_QUARANTINE_PAGE: usize = 1000;

impl Topic {
    /// Returns a subscription's quarantined messages after `after`, in order, up to `limit` and
    /// [`MAX_QUARANTINE_PAGE`]. Only the last page is shorter.
    ///
    /// # Errors
    /// Fails if the subscription does not exist or the store cannot be read.
    pub async fn quarantined(
        &self,
        subscription: &str,
        after: Option<MessagePosition>,
        limit: usize,
    ) -> Result<Vec<QuarantineItem>, BrokerError> {
        let subscription = self.subscription(subscription)?;
        let limit = limit.min(MAX_QUARANTINE_PAGE);
        self.core().blocking("reading the quarantine", move |_| subscription.quarantined(after, limit)).await
    }

    /// Returns the quarantined messages of one entry, or only the one at `index`, and the entry's bytes if it
    /// is still stored.
    ///
    /// # Errors
    /// Fails if the subscription does not exist, no such message is quarantined
    /// ([`BrokerError::NotQuarantined`]), or the store cannot be read.
    pub async fn quarantined_in_entry(
        &self,
        subscription: &str,
        position: Position,
        index: Option<u32>,
    ) -> Result<(Vec<QuarantineItem>, Option<Bytes>), BrokerError> {
        let subscription = self.subscription(subscription)?;
        let read = move |_: &Arc<_>| subscription.quarantined_in_entry(position, index);
        self.core().blocking("reading the quarantine", read).await
    }

    /// Durably releases messages from quarantine for another evaluation, and returns their number.
    ///
    /// # Errors
    /// Fails without any change if the subscription does not exist, a message is not quarantined, a consumer acknowledges
    /// cumulatively, or a recovery holds delivery. Also fails if the store cannot be written. If this write is the first to fail,
    /// the release is persisted once the store recovers.
    pub async fn release(
        &self,
        subscription: &str,
        selection: QuarantineSelection,
    ) -> Result<u64, BrokerError> {
        if let Some(name) = self.subscription(subscription)?.state.lock().consumers.cumulative_name() {
            return Err(BrokerError::NotAllowed(format!(
                "consumer {name:?} acknowledges cumulatively, so its client would drop the released messages; close it, \
                 release them, and subscribe again"
            )));
        }
        self.change_quarantine(subscription, selection, QuarantineChange::Release).await
    }

    /// Permanently acknowledges quarantined messages, and returns their number.
    ///
    /// # Errors
    /// See [`release`](Self::release).
    pub async fn drop_quarantined(
        &self,
        subscription: &str,
        selection: QuarantineSelection,
    ) -> Result<u64, BrokerError> {
        self.change_quarantine(subscription, selection, QuarantineChange::Drop).await
    }

    async fn change_quarantine(
        &self,
        subscription: &str,
        selection: QuarantineSelection,
        change: QuarantineChange,
    ) -> Result<u64, BrokerError> {
        let subscription = self.subscription(subscription)?;
        let target = Arc::clone(&subscription);
        let work = move |_: &Arc<_>| target.change_quarantine(&selection, change);
        let (changed, version) = self.core().blocking("updating the quarantine", work).await?;
        wait_until_persisted(subscription, version).await?;
        Ok(changed)
    }
}
