//! The statistics that come from the dispatch state.

use tokio::time::Instant;
use weir_pipeline::FilterStats;
use weir_store::Position;

use super::DispatchState;
use crate::metrics::SubscriptionMetrics;
use crate::stats::PausedStats;

/// The subscription statistics that come from the dispatch state.
#[derive(Clone, Debug, Default)]
pub(crate) struct DispatchStats {
    pub open_entries: u64,
    pub open_messages: u64,
    pub unacked_messages: u64,
    pub ready: u64,
    /// Messages whose delivery time has not been reached.
    pub delayed: u64,
    pub expired: u64,
    pub frontier: Option<Position>,
    pub mark_delete: Option<Position>,
    pub acked_ranges: u64,
    /// Acknowledged ranges after the frontier.
    pub unread_acked_ranges: Vec<(Position, Position)>,
    /// Partly acknowledged batches after the frontier, each with its number of unacknowledged messages.
    pub unread_partial: Vec<(Position, u64)>,
    pub filter: FilterStats,
    pub paused: Option<PausedStats>,
}

impl DispatchState {
    /// Returns the filter statistics, or `None` if no message has been evaluated.
    pub(crate) fn filter_stats(&self) -> Option<FilterStats> {
        (!self.filter_stats.is_empty()).then(|| self.filter_stats.clone())
    }

    pub(crate) fn metrics(&self) -> SubscriptionMetrics {
        SubscriptionMetrics {
            paused: self.pause.stats().is_some(),
            consumers: self.consumers.len() as u64,
            unacked_messages: self.consumers.unacked_messages(),
            withheld_messages: self.waiting.withheld() as u64,
            rescheduled_messages: self.waiting.rescheduled() as u64,
            quarantined_messages: self.quarantine.rows() as u64,
        }
    }

    pub(crate) fn stats(&self) -> DispatchStats {
        let mut filter = self.filter_stats.clone();
        filter.withheld_now = self.waiting.withheld() as u64;
        filter.rescheduled_now = self.waiting.rescheduled() as u64;
        filter.quarantined_now = self.quarantine.rows() as u64;
        let mut entries: Vec<Position> = self.parts.iter().map(|(part, _)| part.position).collect();
        entries.dedup();
        let waiting = self.parts.iter().flat_map(|(_, open)| &open.waiting);
        let now = Instant::now();
        DispatchStats {
            open_entries: entries.len() as u64,
            open_messages: self.parts.iter().map(|(_, open)| open.len()).sum(),
            delayed: waiting.filter(|waiting| waiting.is_delayed && waiting.until > now).count() as u64,
            unacked_messages: self.consumers.unacked_messages(),
            ready: self.parts.ready().len() as u64,
            expired: self.expired,
            frontier: self.read.frontier(),
            mark_delete: self.mark_delete(),
            acked_ranges: self.cursor().acked_ranges.len() as u64,
            unread_acked_ranges: self.unread.snapshot().done().to_vec(),
            unread_partial: self.unread.snapshot().partial(),
            filter,
            paused: self.pause.stats().cloned(),
        }
    }
}
