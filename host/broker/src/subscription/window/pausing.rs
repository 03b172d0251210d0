//! Why nothing is delivered, and until when.

use std::time::SystemTime;

use tokio::time::Instant;

use super::super::seat::millis;
use super::{Place, Window};
use crate::stats::PausedStats;

/// Delivery waits at the cursor.
pub(super) struct Pause {
    pub stats: PausedStats,
    /// When it is tried again.
    pub until: Instant,
    /// The chain is to blame.
    pub by_chain: bool,
}

impl Window {
    /// Delivery waits at the cursor until then: its chain cannot be called.
    pub(crate) fn pause(&mut self, reason: String, until: Instant) {
        self.wait(reason, None, until, true);
    }

    /// As [`pause`](Self::pause), since then already.
    pub(crate) fn pause_since(&mut self, reason: String, since: SystemTime, until: Instant) {
        self.wait(reason, Some(since), until, true);
    }

    /// Delivery waits at the cursor until then: something of weir's own failed.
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

    /// How the chain stands, found out without delivering anything. Gives back whether that is news: then it is
    /// worth a try at once.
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

    /// A filter broke on everything: whether it works again is to be found out with what it has not broken on
    /// before. Until it has worked.
    pub(crate) fn try_new_first(&mut self) {
        self.new_first = true;
    }

    /// Whether that is being found out.
    pub(crate) fn tries_new_first(&self) -> bool {
        self.new_first
    }

    /// Whether something waits that a filter put off, or broke on; or that its producer wants delivered later.
    pub(crate) fn has_put_off(&self) -> bool {
        self.withheld + self.rescheduled > 0
    }

    /// What filters put off, or broke on, is looked at now: others judge it, or none.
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

    /// Delivery goes on.
    pub(crate) fn unpause(&mut self) {
        self.paused = None;
        self.new_first = false;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }
}
