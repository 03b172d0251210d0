//! Statistics and metrics of a subscription.

use super::Subscription;
use super::consumer_state::ConsumerState;
use super::properties::Properties;
use super::types::SubscriptionType;
use crate::error::BrokerError;
use crate::metrics::SubscriptionMetrics;
use crate::non_persistent::Inbox;
use crate::position::{before, format_position, next};
use crate::rate_meter::OutgoingRates;
use crate::stats::SubscriptionStats;

impl Subscription {
    /// Returns the numbers of messages and bytes dispatched.
    pub(crate) fn sent(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.consumers().outgoing().messages, state.consumers().outgoing().bytes)
    }

    /// Returns the subscription's current totals.
    pub(crate) fn metrics(&self) -> SubscriptionMetrics {
        self.lock_refreshed_state().metrics()
    }

    /// Returns the subscription's statistics. Blocks on disk I/O.
    pub(crate) fn stats(&self) -> Result<SubscriptionStats, BrokerError> {
        let (state, mut stats) = {
            let state = self.lock_refreshed_state();
            let OutgoingRates { messages, bytes, redelivered, acknowledged } =
                state.consumers().outgoing().rates();
            let stats = SubscriptionStats {
                msg_rate_out: messages,
                msg_throughput_out: bytes,
                msg_rate_redeliver: redelivered,
                message_ack_rate: acknowledged,
                durable: self.durable,
                subscription_properties: Properties::clone(&self.properties()),
                kind: state.consumers().kind().map_or("", SubscriptionType::as_str),
                active_consumer_name: state.consumers().active_name().map(str::to_owned),
                consumers: state.consumers().values().map(ConsumerState::stats).collect(),
                msg_out_counter: state.consumers().outgoing().messages,
                bytes_out_counter: state.consumers().outgoing().bytes,
                redelivered_counter: state.consumers().redelivered_entries(),
                msg_drop_counter: self.inbox().map(Inbox::dropped),
                ..SubscriptionStats::default()
            };
            (state.stats(), stats)
        };
        let count = |after| self.topic.log.count_after(self.topic.id, after);
        let mut unread = count(state.frontier)?;
        for (after, up_to) in &state.unread_acked_ranges {
            let (from, to) = (count(Some(*after))?, count(Some(*up_to))?);
            unread.entries = unread.entries.saturating_sub(from.entries.saturating_sub(to.entries));
            unread.messages = unread.messages.saturating_sub(from.messages.saturating_sub(to.messages));
            unread.bytes = unread.bytes.saturating_sub(from.bytes.saturating_sub(to.bytes));
        }
        for (position, remaining) in state.unread_partial {
            let (from, to) = (count(before(position))?, count(Some(position))?);
            let done = from.messages.saturating_sub(to.messages).saturating_sub(remaining);
            unread.messages = unread.messages.saturating_sub(done);
        }
        stats.msg_backlog = unread.messages + state.open_messages;
        stats.total_msg_expired = state.expired;
        stats.msg_delayed = state.delayed;
        stats.msg_backlog_no_delayed = stats.msg_backlog.saturating_sub(state.delayed);
        stats.backlog_entries = unread.entries + state.open_entries;
        stats.backlog_size = self.topic.log.estimate_after(self.topic.id, state.mark_delete)?.bytes;
        stats.unacked_messages = state.unacked_messages;
        stats.msg_in_replay = state.ready;
        stats.mark_delete_position = format_position(state.mark_delete);
        stats.read_position = format_position(state.frontier.map(next));
        stats.non_contiguous_deleted_messages_ranges = state.acked_ranges;
        stats.filter = state.filter;
        stats.paused = state.paused;
        Ok(stats)
    }
}
