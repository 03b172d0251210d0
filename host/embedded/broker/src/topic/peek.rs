//! Admin access to stored messages: peeking without moving a cursor, and seeking without a consumer.

use std::sync::Arc;

use bytes::Bytes;
use weir_types::position::next;
use weir_types::{Position, SeekTo};

use super::Topic;
use crate::error::BrokerError;
use crate::position::before;
use crate::topic_core::TopicCore;

/// An entry's position and bytes.
pub type PositionedEntry = (Position, Bytes);

impl Topic {
    /// Returns the entry at a position.
    ///
    /// # Errors
    /// Fails if there is no such entry ([`BrokerError::MessageNotFound`]) or the store cannot be read.
    pub async fn entry(&self, position: Position) -> Result<PositionedEntry, BrokerError> {
        let read = move |core: &Arc<TopicCore>| {
            core.entry(position)?.ok_or_else(|| {
                let Position { ledger, entry } = position;
                BrokerError::MessageNotFound(format!("topic {} has no message {ledger}:{entry}", core.name))
            })
        };
        self.core().blocking("reading", read).await.map(|entry| (entry.position, entry.bytes))
    }

    /// Returns the `nth` stored entry, counted from 1. Counts backwards from the newest if `from_end` is
    /// true.
    ///
    /// # Errors
    /// See [`entry`](Self::entry).
    pub async fn nth_entry(&self, nth: u64, from_end: bool) -> Result<PositionedEntry, BrokerError> {
        let find = move |core: &Arc<TopicCore>| {
            let ledgers = core.log.ledgers(core.id)?;
            let total: u64 = ledgers.iter().map(|ledger| ledger.contents.entries).sum();
            let missing = || {
                let reason =
                    format!("topic {} has {total} entries, so entry number {nth} does not exist", core.name);
                BrokerError::MessageNotFound(reason)
            };
            let index = if from_end { total.checked_sub(nth) } else { nth.checked_sub(1) };
            let mut remaining = index.filter(|index| *index < total).ok_or_else(missing)?;
            for ledger in ledgers {
                match remaining.checked_sub(ledger.contents.entries) {
                    Some(rest) => remaining = rest,
                    // Entry ids within a ledger have no gaps.
                    None => return Ok(Position { ledger: ledger.ledger, entry: remaining }),
                }
            }
            Err(missing())
        };
        let position = self.core().blocking("reading", find).await?;
        self.entry(position).await
    }

    /// Returns the `nth` entry, counted from 1, that a subscription has not fully acknowledged.
    ///
    /// # Errors
    /// See [`entry`](Self::entry). Also fails if the subscription does not exist.
    pub async fn peek(&self, subscription: &str, nth: u64) -> Result<PositionedEntry, BrokerError> {
        let subscription = self.subscription(subscription)?;
        let peek = move |_: &Arc<TopicCore>| {
            let missing = || {
                let reason =
                    format!("subscription {} has fewer than {nth} unacknowledged entries", subscription.name);
                BrokerError::MessageNotFound(reason)
            };
            subscription.nth_unacknowledged(nth)?.ok_or_else(missing)
        };
        self.core().blocking("reading", peek).await.map(|entry| (entry.position, entry.bytes))
    }

    /// Returns the position after the last entry of each ledger, oldest first.
    pub async fn ledger_ends(&self) -> Result<Vec<Position>, BrokerError> {
        let read = |core: &Arc<TopicCore>| Ok(core.log.ledgers(core.id)?);
        let ledgers = self.core().blocking("reading", read).await?;
        Ok(ledgers.iter().map(|it| Position { ledger: it.ledger, entry: it.contents.entries }).collect())
    }

    /// Returns the position before which retention has deleted the entries.
    pub fn floor(&self) -> Position {
        self.core().log.deleted_before(self.core().id)
    }

    /// Returns the position of the last entry, or `None` if nothing has ever been published.
    pub fn last(&self) -> Option<Position> {
        *self.core().last.borrow()
    }

    /// Returns the position of the first entry published at or after `time`, in milliseconds since the Unix
    /// epoch. If there is none, returns the position after the last entry.
    pub async fn published_since(&self, time: u64) -> Result<Position, BrokerError> {
        let mark_delete = self.core().resolve_seek(SeekTo::PublishTime(time)).await?;
        let first = move |core: &Arc<TopicCore>| Ok(core.log.bounds(core.id)?.map(|(first, _)| first));
        let first = self.core().blocking("reading", first).await?.unwrap_or(Position { ledger: 0, entry: 0 });
        Ok(mark_delete.map_or(first, next))
    }

    /// Returns the size in bytes of the entries from `position` onwards.
    pub async fn bytes_from(&self, position: Position) -> Result<u64, BrokerError> {
        let count = move |core: &Arc<TopicCore>| Ok(core.log.count_after(core.id, before(position))?.bytes);
        self.core().blocking("counting", count).await
    }

    /// Durably moves a subscription's cursor and closes its consumers, whose clients then reconnect.
    ///
    /// # Errors
    /// Fails without any change if the subscription does not exist or the store cannot be read or written.
    pub async fn seek(&self, subscription: &str, to: SeekTo) -> Result<(), BrokerError> {
        self.subscription(subscription)?.seek(to).await
    }
}
