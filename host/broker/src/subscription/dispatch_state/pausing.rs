//! Delivery pauses: their reason and retry time.

use std::time::SystemTime;

use tokio::time::Instant;

use super::DispatchState;
use super::entry::PartState;
use crate::clock::millis;
use crate::stats::PausedStats;

/// A pause of delivery at the cursor.
pub(super) struct DeliveryPause {
    pub stats: PausedStats,
    /// The time of the next attempt.
    pub until: Instant,
    /// Whether the filter chain caused the pause.
    pub caused_by_chain: bool,
}

impl DispatchState {
    /// Pauses delivery until `until` because the chain cannot be called.
    pub(crate) fn pause(&mut self, reason: String, until: Instant) {
        self.set_pause(reason, None, until, true);
    }

    /// Like [`pause`](Self::pause), with an explicit start time.
    pub(crate) fn pause_since(&mut self, reason: String, since: SystemTime, until: Instant) {
        self.set_pause(reason, Some(since), until, true);
    }

    /// Pauses delivery until `until` because of a failure within weir.
    pub(crate) fn pause_after_error(&mut self, reason: String, until: Instant) {
        self.set_pause(reason, None, until, false);
    }

    fn set_pause(
        &mut self,
        reason: String,
        since: Option<SystemTime>,
        until: Instant,
        caused_by_chain: bool,
    ) {
        let since = match (since, &self.paused) {
            (None, Some(DeliveryPause { stats, .. })) if stats.reason == reason => stats.since,
            (since, _) => millis(since.unwrap_or_else(SystemTime::now)),
        };
        self.paused = Some(DeliveryPause { stats: PausedStats { reason, since }, until, caused_by_chain });
    }

    /// Updates the pause from the chain's status, without a delivery attempt. Returns whether the status has
    /// changed, in which case the dispatcher should retry immediately.
    pub(crate) fn update_chain_status(&mut self, reason: Option<String>, now: Instant) -> bool {
        match (reason, &self.paused) {
            (Some(reason), Some(DeliveryPause { stats, .. })) if stats.reason == reason => false,
            (Some(reason), _) => {
                self.pause(reason, now);
                true
            }
            (None, Some(DeliveryPause { caused_by_chain: true, .. })) => {
                self.unpause();
                true
            }
            (None, _) => false,
        }
    }

    /// Prefers new entries to replays until the pause ends. After a filter has failed on everything, this
    /// tests it with messages that it has not failed on.
    pub(crate) fn prefer_new_entries(&mut self) {
        self.prefers_new_entries = true;
    }

    /// Returns whether new entries are preferred to replays.
    pub(crate) fn prefers_new_entries(&self) -> bool {
        self.prefers_new_entries
    }

    /// Returns whether any message is rescheduled, withheld or delayed.
    pub(crate) fn has_waiting_messages(&self) -> bool {
        self.withheld + self.rescheduled > 0
    }

    /// Makes rescheduled and withheld messages due now, because the chain has changed or been removed.
    pub(crate) fn retry_waiting_now(&mut self, now: Instant) {
        let mut due = Vec::new();
        for (part, open) in &mut self.open {
            let mut by_filters = open.waiting.iter_mut().filter(|waiting| waiting.since > 0).peekable();
            if by_filters.peek().is_some() && matches!(open.state, PartState::Waiting(_)) {
                due.push(*part);
            }
            by_filters.for_each(|waiting| waiting.until = waiting.until.min(now));
        }
        due.into_iter().for_each(|part| self.set_state(part, PartState::Ready));
    }

    /// Resumes delivery.
    pub(crate) fn unpause(&mut self) {
        self.paused = None;
        self.prefers_new_entries = false;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }
}
