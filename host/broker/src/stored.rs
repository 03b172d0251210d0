//! Stored messages, looked at without a subscription or without moving one; and subscriptions, moved without a consumer.

use std::sync::Arc;

use bytes::Bytes;
use weir_store::Position;

use crate::error::BrokerError;
use crate::subscription::{SeekTo, before, next};
use crate::topic::{Core, Topic};

/// An entry, and where it lies.
pub type Placed = (Position, Bytes);

impl Topic {
    /// The entry at a position.
    ///
    /// # Errors
    /// When there is none ([`BrokerError::MessageNotFound`]), or the store cannot be read.
    pub async fn entry(&self, position: Position) -> Result<Placed, BrokerError> {
        let read = move |core: &Arc<Core>| {
            let entry = core.log.read(core.id, position, 1, 0)?.into_iter().next();
            entry.filter(|entry| entry.position == position).ok_or_else(|| {
                let Position { ledger, entry } = position;
                BrokerError::MessageNotFound(format!("topic {} has no message {ledger}:{entry}", core.name))
            })
        };
        self.core().blocking("reading", read).await.map(|entry| (entry.position, entry.bytes))
    }

    /// The `nth` entry that is stored, from 1 on; from the end backwards, if `from_end`.
    ///
    /// # Errors
    /// As [`entry`](Self::entry).
    pub async fn nth_entry(&self, nth: u64, from_end: bool) -> Result<Placed, BrokerError> {
        let find = move |core: &Arc<Core>| {
            let ledgers = core.log.ledgers(core.id)?;
            let all: u64 = ledgers.iter().map(|one| one.holds.entries).sum();
            let missing = || {
                let reason = format!("topic {} has {all} entries, none with the number {nth}", core.name);
                BrokerError::MessageNotFound(reason)
            };
            let index = if from_end { all.checked_sub(nth) } else { nth.checked_sub(1) };
            let mut left = index.filter(|index| *index < all).ok_or_else(missing)?;
            for one in ledgers {
                match left.checked_sub(one.holds.entries) {
                    Some(rest) => left = rest,
                    // Entries of a ledger have no gaps.
                    None => return Ok(Position { ledger: one.ledger, entry: left }),
                }
            }
            Err(missing())
        };
        let position = self.core().blocking("reading", find).await?;
        self.entry(position).await
    }

    /// The `nth` entry, from 1 on, that a subscription has not acknowledged, or not all of.
    ///
    /// # Errors
    /// As [`entry`](Self::entry); and when there is no such subscription.
    pub async fn peek(&self, subscription: &str, nth: u64) -> Result<Placed, BrokerError> {
        let subscription = self.subscription(subscription)?;
        let peek = move |_: &Arc<Core>| {
            let missing = || {
                let reason = format!("subscription {} has no {nth} entries to come", subscription.name);
                BrokerError::MessageNotFound(reason)
            };
            subscription.nth_open(nth)?.ok_or_else(missing)
        };
        self.core().blocking("reading", peek).await.map(|entry| (entry.position, entry.bytes))
    }

    /// Where the last entry lies; `None` if there never was one.
    pub fn last(&self) -> Option<Position> {
        *self.core().last.borrow()
    }

    /// Where the first entry lies that was published at or after this time, in milliseconds since 1970; behind the last
    /// one, if none was.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn published_since(&self, time: u64) -> Result<Position, BrokerError> {
        let mark_delete = self.core().find(SeekTo::PublishTime(time)).await?;
        let first = move |core: &Arc<Core>| Ok(core.log.bounds(core.id)?.map(|(first, _)| first));
        let first = self.core().blocking("reading", first).await?.unwrap_or(Position { ledger: 0, entry: 0 });
        Ok(mark_delete.map_or(first, next))
    }

    /// Bytes of the entries from this one on.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn bytes_from(&self, position: Position) -> Result<u64, BrokerError> {
        let count = move |core: &Arc<Core>| Ok(core.log.count_after(core.id, before(position))?.bytes);
        self.core().blocking("counting", count).await
    }

    /// Moves a subscription, durably, and closes its consumers: their clients come again.
    ///
    /// # Errors
    /// When there is no such subscription, or the store cannot read or write; nothing has changed then.
    pub async fn seek(&self, subscription: &str, to: SeekTo) -> Result<(), BrokerError> {
        self.subscription(subscription)?.seek(to).await
    }
}
