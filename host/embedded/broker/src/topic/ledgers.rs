//! Ledger statistics and maintenance for a topic.
//!
//! Maintenance expires messages before it deletes ledgers. Any state that needs stored entries must be
//! considered in `TopicCore::delete_unneeded`, as cursors, the quarantine and the deduplication snapshot are.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_store::RolloverCondition;
use weir_types::Position;

use super::Topic;
use crate::clock::now;
use crate::context::BrokerContext;
use crate::error::BrokerError;
use crate::internal_stats::{InternalCursor, InternalStats};
use crate::retention::Retention;
use crate::subscription::Subscription;
use crate::topic_core::TopicCore;

impl Topic {
    /// Returns the ledger and cursor statistics. This costs one row read per ledger and a few reads per
    /// subscription.
    pub async fn internal_stats(&self) -> Result<InternalStats, BrokerError> {
        let subscriptions = self.state.lock().subscriptions.clone();
        let count = move |core: &Arc<TopicCore>| {
            let ledgers = core.log.ledgers(core.id)?;
            let mut stats = InternalStats::new(&ledgers, *core.last.borrow());
            stats.entries_added_counter = core.entries_in.load(Ordering::Relaxed);
            for (name, subscription) in subscriptions {
                let cursor = InternalCursor::new(subscription.stats()?, stats.entries_added_counter);
                stats.cursors.insert(name, cursor);
            }
            Ok(stats)
        };
        self.core.blocking("counting", count).await
    }

    /// Deletes the unneeded ledgers outside the retention policy now, instead of at the next retention check.
    pub async fn trim(self: &Arc<Self>) -> Result<(), BrokerError> {
        let topic = Arc::clone(self);
        let trim = move |core: &Arc<TopicCore>| {
            let BrokerContext { options, stop, .. } = &*core.context;
            topic.run_maintenance(options.retention, now(), &|| !stop.is_cancelled())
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
        let truncate = move |core: &Arc<TopicCore>| {
            core.log.roll(core.id, RolloverCondition::Now)?;
            let Some(last) = *core.last.borrow() else { return Ok(()) };
            let subscriptions = || topic.subscriptions_unless_closed().unwrap_or_default();
            subscriptions().iter().for_each(|subscription| subscription.finish_up_to(last));
            // Subscriptions created in the meantime retain their unread entries.
            let Some(subscriptions) = topic.subscriptions_unless_closed() else { return Ok(()) };
            let should_continue = || !core.context.stop.is_cancelled();
            core.delete_unneeded(&subscriptions, Retention::default(), now(), &should_continue)
        };
        self.core.blocking("deleting ledgers", truncate).await
    }

    /// Expires messages, rolls the open ledger if it is due, and deletes unneeded ledgers. `now` is in
    /// milliseconds since the Unix epoch. Blocks on disk I/O, and stops between steps if `should_continue`
    /// returns false.
    pub(crate) fn run_maintenance(
        &self,
        retention: Retention,
        now: u64,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<(), BrokerError> {
        self.core.apply_deduplication_policy()?;
        if self.core.log.roll(self.core.id, RolloverCondition::IfDue)? {
            self.core.context.offloads.ledger_closed(self.name());
        }
        let Some(subscriptions) = self.subscriptions_unless_closed() else { return Ok(()) };
        let rule = self.core.context.policies.rule(self.name());
        if let Some(ttl) = rule.message_ttl {
            let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            self.expire(&subscriptions, now.saturating_sub(ttl))?;
        }
        let retention = retention.with_overrides(rule.retention);
        self.core.delete_unneeded(&subscriptions, retention, now, should_continue)
    }

    fn subscriptions_unless_closed(&self) -> Option<Vec<Arc<Subscription>>> {
        let state = self.state.lock();
        (!state.closed).then(|| state.subscriptions.values().cloned().collect())
    }
}

impl TopicCore {
    /// Deletes the ledgers that these subscriptions do not need and that are outside `retention`. A
    /// concurrent subscribe or seek sees whichever ledgers remain. Blocks on disk I/O.
    fn delete_unneeded(
        &self,
        subscriptions: &[Arc<Subscription>],
        retention: Retention,
        now: u64,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<(), BrokerError> {
        let mark_deletes = subscriptions.iter().map(|subscription| subscription.deletable_up_to());
        let mut mark_deletes: Vec<Option<Position>> = mark_deletes.collect::<Result<_, _>>()?;
        mark_deletes.extend(self.write_deduplication_snapshot()?);
        let ledgers = self.log.ledgers(self.id)?;
        let first_retained = retention.first_retained(&ledgers, &mark_deletes, now);
        // A floor tells a rewind that messages are gone. A call with 0 only resumes an interrupted one.
        let deletes = ledgers.first().is_some_and(|first| first.ledger < first_retained);
        self.log.trim(self.id, if deletes { first_retained } else { 0 }, should_continue)?;
        Ok(())
    }
}
