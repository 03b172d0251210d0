//! Ledger statistics and maintenance for a topic.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_store::{Position, Roll};

use super::{Core, Engine, Topic};
use crate::error::BrokerError;
use crate::internal::{InternalCursor, InternalStats};
use crate::retention::{Retention, now};
use crate::subscription::Subscription;

impl Topic {
    /// Returns the ledger and cursor statistics. This costs one row read per ledger and a few reads per
    /// subscription.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn internal_stats(&self) -> Result<InternalStats, BrokerError> {
        let subscriptions = self.state.lock().subscriptions.clone();
        let count = move |core: &Arc<Core>| {
            let ledgers = core.log.ledgers(core.id)?;
            let mut stats = InternalStats::of(&ledgers, *core.last.borrow());
            stats.entries_added_counter = core.entries_in.load(Ordering::Relaxed);
            for (name, subscription) in subscriptions {
                let cursor = InternalCursor::of(subscription.stats()?, stats.entries_added_counter);
                stats.cursors.insert(name, cursor);
            }
            Ok(stats)
        };
        self.core.blocking("counting", count).await
    }

    /// Deletes the unneeded ledgers outside the retention policy now, instead of at the next retention check.
    ///
    /// # Errors
    /// Fails if the store cannot be read or written.
    pub async fn trim(self: &Arc<Self>) -> Result<(), BrokerError> {
        let topic = Arc::clone(self);
        let trim = move |core: &Arc<Core>| {
            let Engine { options, stop, .. } = &*core.engine;
            topic.look_after(options.retention, now(), &|| !stop.is_cancelled())
        };
        self.core.blocking("deleting ledgers", trim).await
    }

    /// Acknowledges all messages for all subscriptions and deletes them, regardless of retention. Ledgers are
    /// deleted in order, so a quarantined message retains its ledger and all later ones.
    ///
    /// # Errors
    /// Fails if the store cannot be read or written. Some ledgers may already have been deleted.
    pub async fn truncate(self: &Arc<Self>) -> Result<(), BrokerError> {
        let topic = Arc::clone(self);
        let truncate = move |core: &Arc<Core>| {
            core.log.roll(core.id, Roll::Now)?;
            let Some(last) = *core.last.borrow() else { return Ok(()) };
            let subscriptions = || topic.subscriptions_unless_closed().unwrap_or_default();
            subscriptions().iter().for_each(|subscription| subscription.finish_up_to(last));
            // Subscriptions created in the meantime retain their unread entries.
            let Some(subscriptions) = topic.subscriptions_unless_closed() else { return Ok(()) };
            let go_on = || !core.engine.stop.is_cancelled();
            core.delete_unneeded(&subscriptions, Retention::default(), now(), &go_on)
        };
        self.core.blocking("deleting ledgers", truncate).await
    }

    /// Applies changes to the topic's effective policy. Blocks on disk I/O.
    pub(crate) fn follow_policies(&self) -> Result<(), BrokerError> {
        self.core.deduplicate()
    }

    /// Expires messages, rolls the open ledger if it is due, and deletes unneeded ledgers. `now` is in
    /// milliseconds since the Unix epoch. Blocks on disk I/O, and stops between steps if `should_continue`
    /// returns false.
    pub(crate) fn look_after(
        &self,
        retention: Retention,
        now: u64,
        go_on: &dyn Fn() -> bool,
    ) -> Result<(), BrokerError> {
        self.follow_policies()?;
        if self.core.log.roll(self.core.id, Roll::IfDue)? {
            self.core.engine.offloads.ledger_closed(self.name());
        }
        let Some(subscriptions) = self.subscriptions_unless_closed() else { return Ok(()) };
        let rule = self.core.engine.policies.rule(self.name());
        if let Some(ttl) = rule.message_ttl {
            let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            self.expire(&subscriptions, now.saturating_sub(ttl))?;
        }
        self.core.delete_unneeded(&subscriptions, retention.but(rule.retention), now, go_on)
    }

    fn subscriptions_unless_closed(&self) -> Option<Vec<Arc<Subscription>>> {
        let state = self.state.lock();
        (!state.closed).then(|| state.subscriptions.values().cloned().collect())
    }
}

impl Core {
    /// Deletes the ledgers that these subscriptions do not need and that are outside `retention`. A
    /// concurrent subscribe or seek sees whichever ledgers remain. Blocks on disk I/O.
    fn delete_unneeded(
        &self,
        subscriptions: &[Arc<Subscription>],
        retention: Retention,
        now: u64,
        go_on: &dyn Fn() -> bool,
    ) -> Result<(), BrokerError> {
        let marks = subscriptions.iter().map(|one| one.needs_nothing_up_to());
        let mut marks: Vec<Option<Position>> = marks.collect::<Result<_, _>>()?;
        marks.extend(self.write_sequences()?);
        let first_kept = retention.first_kept(&self.log.ledgers(self.id)?, &marks, now);
        self.log.trim(self.id, first_kept, go_on)?;
        Ok(())
    }
}
