//! Delivery pauses: their reason and retry time.

use std::time::SystemTime;

use tokio::time::Instant;

use super::super::seat::millis;
use super::{Place, Window};
use crate::stats::PausedStats;

/// A pause of delivery at the cursor.
pub(super) struct Pause {
    pub stats: PausedStats,
    /// The time of the next attempt.
    pub until: Instant,
    /// Whether the filter chain caused the pause.
    pub by_chain: bool,
}

impl Window {
    /// Pauses delivery until `until` because the chain cannot be called.
    pub(crate) fn pause(&mut self, reason: String, until: Instant) {
        self.wait(reason, None, until, true);
    }

    /// Like [`pause`](Self::pause), with an explicit start time.
    pub(crate) fn pause_since(&mut self, reason: String, since: SystemTime, until: Instant) {
        self.wait(reason, Some(since), until, true);
    }

    /// Pauses delivery until `until` because of a failure within weir.
    pub(crate) fn fail(&mut self, reason: String, until: Instant) {
        self.wait(reason, None, until, false);
    }

    fn wait(&mut self, reason: String, since: Option<SystemTime>, until: Instant, by_chain: bool) {
        let since = match (since, &self.paused) {
            (None, Some(Pause { stats, .. })) if stats.reason == reason => stats.since,
            (since, _) => millis(since.unwrap_or_else(SystemTime::now)),
        };
        self.paused = Some(Pause { stats: PausedStats { reason, since }, until, by_chain });
    }

    /// Updates the pause from the chain's status, without a delivery attempt. Returns whether the status has
    /// changed, in which case the dispatcher should retry immediately.
    pub(crate) fn chain_stands(&mut self, reason: Option<String>, now: Instant) -> bool {
        match (reason, &self.paused) {
            (Some(reason), Some(Pause { stats, .. })) if stats.reason == reason => false,
            (Some(reason), _) => {
                self.pause(reason, now);
                true
            }
            (None, Some(Pause { by_chain: true, .. })) => {
                self.unpause();
                true
            }
            (None, _) => false,
        }
    }

    /// Prefers new entries to replays until the pause ends. After a filter has failed on everything, this
    /// tests it with messages that it has not failed on.
    pub(crate) fn try_new_first(&mut self) {
        self.new_first = true;
    }

    /// Returns whether new entries are preferred to replays.
    pub(crate) fn tries_new_first(&self) -> bool {
        self.new_first
    }

    /// Returns whether any message is rescheduled, withheld or delayed.
    pub(crate) fn has_put_off(&self) -> bool {
        self.withheld + self.rescheduled > 0
    }

    /// Makes rescheduled and withheld messages due now, because the chain has changed or been removed.
    pub(crate) fn look_again(&mut self, now: Instant) {
        let mut due = Vec::new();
        for (part, open) in &mut self.open {
            let mut by_filters = open.waiting.iter_mut().filter(|waiting| waiting.since > 0).peekable();
            if by_filters.peek().is_some() && matches!(open.place, Place::Waiting(_)) {
                due.push(*part);
            }
            by_filters.for_each(|waiting| waiting.until = waiting.until.min(now));
        }
        due.into_iter().for_each(|part| self.put(part, Place::Ready));
    }

    /// Resumes delivery.
    pub(crate) fn unpause(&mut self) {
        self.paused = None;
        self.new_first = false;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }
}
