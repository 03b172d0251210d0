//! The periodic work of an instance besides following generations: its report, those of the others, and cleanup.

use std::time::{Duration, Instant, SystemTime};

use tokio::sync::watch;
use tracing::{debug, warn};
use weir_tasks::Problem;

use crate::instances::REPORT_INTERVAL;
use crate::replica::Replica;
use crate::status::Status;

/// Interval at which the other reports are read from a directory. On a cloud store it is [`REPORT_INTERVAL`].
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);

const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Reporter {
    status: watch::Receiver<Status>,
    reported: Option<Instant>,
    surveyed: Option<Instant>,
    cleaned: Instant,
    is_failing: bool,
    unread_reports: Problem,
}

impl Reporter {
    pub(crate) fn new(replica: &Replica) -> Self {
        let status = replica.status.subscribe();
        Self {
            status,
            reported: None,
            surveyed: None,
            cleaned: Instant::now(),
            is_failing: false,
            unread_reports: Problem::default(),
        }
    }

    /// Does what is due. Blocks.
    pub(crate) fn step(&mut self, replica: &Replica) {
        let is_due = |last: Option<Instant>, interval| last.is_none_or(|at| at.elapsed() >= interval);
        let is_report_due = is_due(self.reported, REPORT_INTERVAL);
        let is_survey_due =
            is_due(self.surveyed, if replica.bucket.is_cloud() { REPORT_INTERVAL } else { SURVEY_INTERVAL });
        // This precedes the report, which would replace that of a namesake.
        let is_renamed = (is_report_due || is_survey_due)
            && self.status.borrow().failure.is_none()
            && replica.avoid_namesake().unwrap_or_else(|error| {
                debug!(%error, "cannot check whether another instance has this one's name");
                false
            });
        if self.status.has_changed().unwrap_or(false) || self.is_failing || is_report_due || is_renamed {
            self.status.mark_unchanged();
            let written = replica.report();
            if let (Err(error), false) = (&written, self.is_failing) {
                warn!(%error, "cannot report this instance to the shared state");
            }
            (self.reported, self.is_failing) = (Some(Instant::now()), written.is_err());
        }
        if self.status.borrow().failure.is_some() {
            return;
        }
        replica.notices.publish();
        if is_survey_due {
            self.unread_reports.set(
                replica
                    .survey()
                    .err()
                    .map(|error| format!("this instance cannot compare itself with the others: {error}")),
            );
            self.surveyed = Some(Instant::now());
        }
        if self.cleaned.elapsed() >= CLEANUP_INTERVAL {
            if let Err(error) = replica.clean_up(SystemTime::now()) {
                warn!(%error, "cannot delete old objects from the shared state");
            }
            self.cleaned = Instant::now();
        }
    }
}
