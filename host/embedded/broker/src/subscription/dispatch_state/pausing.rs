//! Delivery pauses: their reason and retry time.

use std::time::SystemTime;

use tokio::time::Instant;

use weir_filter::PauseStatus;
use weir_model::ErrorCode;

use crate::clock;
use crate::clock::millis;
use crate::stats::PausedStats;

#[derive(Default)]
pub(crate) struct PauseState {
    paused: Option<DeliveryPause>,
    prefers_new_entries: bool,
    /// Set if waiting messages prevent new entries from being read.
    read_block: Option<PausedStats>,
    /// Set once a task of the subscription has panicked. It never ends.
    failure: Option<PausedStats>,
}

struct DeliveryPause {
    stats: PausedStats,
    /// The time of the next attempt.
    until: Instant,
    caused_by_chain: bool,
}

impl PauseState {
    /// Pauses delivery until `until` because the chain cannot be called.
    pub(crate) fn pause(&mut self, status: PauseStatus, until: Instant) {
        self.set_pause(status, None, until, true);
    }

    /// Like [`pause`](Self::pause), with an explicit start time.
    pub(crate) fn pause_since(&mut self, status: PauseStatus, since: SystemTime, until: Instant) {
        self.set_pause(status, Some(since), until, true);
    }

    /// Pauses delivery until `until` because of a failure within weir.
    pub(crate) fn pause_after_error(&mut self, reason: String, until: Instant) {
        self.set_pause(PauseStatus::unavailable(reason), None, until, false);
    }

    /// Records that the subscription has stopped permanently.
    pub(crate) fn fail(&mut self, reason: String) {
        self.failure = Some(PausedStats::new(PauseStatus::new(ErrorCode::Other, reason), clock::now()));
    }

    /// Returns the reason that was given to [`fail`](Self::fail).
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_ref().map(|failure| failure.reason.as_str())
    }

    fn set_pause(
        &mut self,
        status: PauseStatus,
        since: Option<SystemTime>,
        until: Instant,
        caused_by_chain: bool,
    ) {
        let since = match (since, &self.paused) {
            (None, Some(DeliveryPause { stats, .. })) if stats.reason == status.reason => stats.since,
            (since, _) => millis(since.unwrap_or_else(SystemTime::now)),
        };
        self.paused = Some(DeliveryPause { stats: PausedStats::new(status, since), until, caused_by_chain });
    }

    /// Updates the pause from the chain's status, without a delivery attempt. Returns whether the status has
    /// changed, in which case the dispatcher should retry immediately.
    pub(crate) fn update_chain_status(&mut self, status: Option<PauseStatus>, now: Instant) -> bool {
        match (status, &self.paused) {
            (Some(status), Some(DeliveryPause { stats, .. })) if stats.reason == status.reason => false,
            (Some(status), _) => {
                self.pause(status, now);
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

    pub(crate) fn prefers_new_entries(&self) -> bool {
        self.prefers_new_entries
    }

    pub(crate) fn unpause(&mut self) {
        self.paused = None;
        self.prefers_new_entries = false;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.paused.as_ref().map(|pause| pause.until)
    }

    /// Sets or clears the reason why unread entries are not read. It is reported like a pause.
    pub(super) fn set_read_block(&mut self, reason: Option<String>) {
        self.read_block = reason.map(|reason| match self.read_block.take() {
            Some(existing) if existing.reason == reason => existing,
            _ => PausedStats::new(PauseStatus::waiting(reason), clock::now()),
        });
    }

    /// Returns whether delivery is paused or reading is blocked, and no operator has asked for that.
    pub(super) fn is_fault(&self) -> bool {
        self.stats().is_some_and(|stats| stats.code != ErrorCode::PausedByOperator)
    }

    /// Returns the reason why delivery is paused or reading is blocked.
    pub(super) fn stats(&self) -> Option<&PausedStats> {
        let paused = self.paused.as_ref().map(|pause| &pause.stats);
        self.failure.as_ref().or(paused).or(self.read_block.as_ref())
    }
}
