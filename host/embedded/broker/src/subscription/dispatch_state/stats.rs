//! The statistics that come from the dispatch state.

use tokio::time::Instant;
use weir_pipeline::FilterStats;
use weir_types::Position;
use weir_types::position::next;

use super::DispatchState;
use super::open_part::OpenPart;
use crate::metrics::BrokerMetrics;
use crate::position::format_position;
use crate::stats::SubscriptionStats;
use crate::subscription::backlog::BacklogBounds;
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::types::SubscriptionType;

impl DispatchState {
    /// Returns the filter statistics and whether delivery is paused, or `None` if no filter has had an effect.
    pub(crate) fn filter_stats(&self) -> Option<(FilterStats, bool)> {
        let (is_paused, withheld_now) = (self.pause.is_fault(), self.waiting.withheld() as u64);
        (is_paused || !self.filter_stats.is_empty())
            .then(|| (FilterStats { withheld_now, ..self.filter_stats.clone() }, is_paused))
    }

    pub(crate) fn add_metrics_to(&self, metrics: &mut BrokerMetrics) {
        metrics.subscriptions += 1;
        metrics.paused_subscriptions += u64::from(self.pause.is_fault());
        metrics.consumers += self.consumers.len() as u64;
        metrics.unacked_messages += self.consumers.unacked_messages();
        metrics.withheld_messages += self.waiting.withheld() as u64;
        metrics.rescheduled_messages += self.waiting.rescheduled() as u64;
        metrics.quarantined_messages += self.quarantine.rows() as u64;
    }

    /// Returns why messages do not reach a consumer although delivery is not paused.
    fn warning(&self) -> Option<String> {
        let declined = || {
            let is_for_none = |open: &OpenPart| {
                !open.declined.is_empty() && open.waiting.iter().any(|waiting| waiting.attempts > 0)
            };
            let at = format_position(Some(self.parts.iter().find(|(_, open)| is_for_none(open))?.0.position));
            Some(format!(
                "a filter keeps rescheduling a message of {at} for the consumers that may receive it; connect one \
                 that it accepts, or use one subscription for each audience"
            ))
        };
        self.batch_warning(Instant::now()).map(str::to_owned).or_else(declined)
    }

    /// Returns the statistics, with only the open parts counted as backlog.
    pub(crate) fn stats(&self) -> (SubscriptionStats, BacklogBounds) {
        let mut filter = self.filter_stats.clone();
        filter.withheld_now = self.waiting.withheld() as u64;
        filter.rescheduled_now = self.waiting.rescheduled() as u64;
        filter.quarantined_now = self.quarantine.rows() as u64;
        let mut entries: Vec<Position> = self.parts.iter().map(|(part, _)| part.position).collect();
        entries.dedup();
        let waiting = self.parts.iter().flat_map(|(_, open)| &open.waiting);
        let now = Instant::now();
        let (consumers, mark_delete, frontier) = (&self.consumers, self.mark_delete(), self.read.frontier());
        let [msg_rate_out, msg_throughput_out, msg_rate_redeliver, message_ack_rate] =
            consumers.outgoing.rates();
        let stats = SubscriptionStats {
            msg_rate_out,
            msg_throughput_out,
            msg_rate_redeliver,
            message_ack_rate,
            backlog_entries: entries.len() as u64,
            msg_backlog: self.parts.iter().map(|(_, open)| open.len()).sum(),
            msg_delayed: waiting.filter(|waiting| waiting.is_delayed && waiting.until > now).count() as u64,
            unacked_messages: consumers.unacked_messages(),
            msg_in_replay: self.parts.ready().len() as u64,
            kind: consumers.kind().map_or("", SubscriptionType::as_str),
            active_consumer_name: consumers.active_name().map(str::to_owned),
            mark_delete_position: format_position(mark_delete),
            read_position: format_position(frontier.map(next)),
            non_contiguous_deleted_messages_ranges: self.cursor().acked_ranges.len() as u64,
            consumers: consumers.values().map(ConsumerState::stats).collect(),
            msg_out_counter: consumers.outgoing.messages,
            bytes_out_counter: consumers.outgoing.bytes,
            redelivered_counter: consumers.redelivered_entries,
            total_msg_expired: self.expired,
            filter,
            paused: self.pause.stats().cloned(),
            warning: self.warning(),
            ..SubscriptionStats::default()
        };
        let (acked_ranges, partial) =
            (self.unread.snapshot().done().to_vec(), self.unread.snapshot().partial());
        (stats, BacklogBounds { mark_delete, frontier, acked_ranges, partial })
    }
}
