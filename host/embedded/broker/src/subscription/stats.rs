//! Statistics and metrics of a subscription.

use super::Subscription;
use super::properties::Properties;
use crate::error::BrokerError;
use crate::metrics::BrokerMetrics;
use crate::non_persistent::Inbox;
use crate::stats::SubscriptionStats;

impl Subscription {
    pub(crate) fn add_metrics_to(&self, metrics: &mut BrokerMetrics) {
        self.lock_refreshed_state().add_metrics_to(metrics);
    }

    /// Returns the subscription's statistics. Blocks on disk I/O.
    pub(crate) fn stats(&self) -> Result<SubscriptionStats, BrokerError> {
        let (mut stats, bounds) = self.lock_refreshed_state().stats();
        let unread = bounds.unread(|after| self.topic.log.count_after(self.topic.id, after))?;
        stats.msg_backlog += unread.messages;
        stats.msg_backlog_no_delayed = stats.msg_backlog.saturating_sub(stats.msg_delayed);
        stats.backlog_entries += unread.entries;
        stats.backlog_size = self.topic.log.estimate_after(self.topic.id, bounds.mark_delete)?.bytes;
        stats.durable = self.durable;
        stats.subscription_properties = Properties::clone(&self.properties());
        stats.msg_drop_counter = self.inbox().map(Inbox::dropped);
        Ok(stats)
    }
}
