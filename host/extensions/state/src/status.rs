//! How well this instance follows the shared state. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tracing::{info, warn};
use weir_types::ClassName;

use crate::assessment::BindingReport;
use crate::listings::ListingRules;
use crate::peers::{Details, Peer};
use crate::setup::Setup;

/// Time after which a poll that has not ended is an error.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

const STALLED: &str = "this instance has been reading or applying the shared state for a long time, so it may lack the \
                       newest bindings; unless it is compiling an upload, check that gateway.state answers, or restart it";

/// Time after which a poll that has not ended makes changes on other instances wait longer.
const BUSY_TIME: Duration = Duration::from_secs(2);

const UNREAD: &str = "this instance has not loaded the shared state since it started";

/// Whether a new instance can serve what the running ones can.
#[derive(Clone, Default, PartialEq)]
pub(crate) enum Startup {
    #[default]
    Unchecked,
    /// It lacks a class, or cannot use a binding.
    Blocked(Obstacle),
    /// This is final, so that no running instance is taken out of service.
    Passed,
}

/// Why a new instance does not serve.
#[derive(Clone, PartialEq)]
pub(crate) struct Obstacle {
    /// For the log and the status.
    pub reason: String,
    /// For the readiness and for clients, which need no credentials. It names no topic, and quotes no extension.
    pub public_reason: String,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Status {
    pub startup: Startup,
    /// `None` if the state has never been loaded.
    pub generation: Option<u64>,
    pub details: Details,
    /// Why the last poll failed.
    pub failure: Option<String>,
    /// When the poll began that has not ended yet.
    pub poll_began: Option<Instant>,
    is_stalled: bool,
    /// Whether that poll has taken a while, as it does when it compiles an upload.
    pub is_busy: bool,
    /// Why the last report could not be written.
    pub report_failure: Option<String>,
    /// Which bindings work, once the instance serves.
    pub bindings: Option<BindingReport>,
    /// The last generation that `bindings` covers.
    pub assessed_generation: Option<u64>,
    /// What was deployed, once the instance serves.
    pub deployment: Option<Setup>,
    pub listing_rules: Option<ListingRules>,
    /// The classes that this instance lacks, and that an equal one has had meanwhile.
    pub excused_classes: BTreeSet<ClassName>,
    /// What does not work in the applied generation.
    pub problems: Option<String>,
    /// Until when the instance may serve without another successful poll. `None` without a limit.
    pub deadline: Option<Instant>,
    /// How the local setup differs, by the name of the other instance.
    disagreements: BTreeMap<String, String>,
}

impl Status {
    /// Returns whether a generation from the store has been applied since startup.
    pub(crate) fn has_followed(&self) -> bool {
        self.details.setup.is_some()
    }

    /// Notes whether a poll takes too long, and returns whether that has changed.
    pub(crate) fn check_progress(&mut self, now: Instant) -> bool {
        let has_taken = |time| self.poll_began.is_some_and(|began| now.duration_since(began) >= time);
        let (is_busy, is_stalled) = (has_taken(BUSY_TIME), has_taken(STALL_TIMEOUT));
        if is_stalled && !self.is_stalled {
            warn!("{STALLED}");
        }
        let has_changed = (self.is_busy, self.is_stalled) != (is_busy, is_stalled);
        (self.is_busy, self.is_stalled) = (is_busy, is_stalled);
        has_changed
    }

    pub(crate) fn unready_reason(&self) -> Option<String> {
        let cause = self.failure.as_deref().unwrap_or("it is being loaded");
        match &self.startup {
            _ if !self.has_followed() => Some(format!("{UNREAD}: {cause}")),
            Startup::Unchecked => {
                Some("this instance has not yet compared its classes with those of the others".to_owned())
            }
            Startup::Blocked(obstacle) => Some(obstacle.public_reason.clone()),
            Startup::Passed => None,
        }
    }

    /// Says how its local files differ from those of another instance, if they do.
    pub(crate) fn disagreement(&self) -> Option<String> {
        let (name, differences) = self.disagreements.first_key_value()?;
        Some(format!("differs from instance {name} in {differences}; give all instances the same files"))
    }

    /// The text leaves out the failure, which can differ at each poll.
    pub(crate) fn stale_reason(&self, now: Instant) -> Option<&'static str> {
        if !self.has_followed() {
            return Some(UNREAD);
        }
        self.deadline.is_some_and(|deadline| now >= deadline).then_some(
            "this instance has been cut off from the shared state for longer than gateway.state-max-outage; \
             it pauses delivery and refuses connections until it can read and write gateway.state again",
        )
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        let disagreement = self.disagreement();
        let stale = self.stale_reason(Instant::now()).filter(|_| self.has_followed()).map(str::to_owned);
        let blocked =
            if let Startup::Blocked(obstacle) = &self.startup { Some(obstacle.reason.clone()) } else { None };
        // An error without a generation would tell the others that changes need not wait for this instance.
        let stalled = (self.is_stalled && self.generation.is_some()).then(|| STALLED.to_owned());
        let failure = self.failure.clone().or_else(|| self.problems.clone());
        // A store that is down fails both.
        let unreported = self.report_failure.clone().filter(|_| self.failure.is_none());
        let errors = [blocked, stale, stalled, failure, unreported, disagreement];
        errors.into_iter().flatten().reduce(|all, error| format!("{all}; {error}"))
    }

    /// Records how a poll went, and returns whether that is worth a report. A successful one sets the deadline.
    pub(crate) fn set_polled(&mut self, failure: Option<String>, deadline: Option<Instant>) -> bool {
        match (&self.failure, &failure, self.generation.filter(|_| self.has_followed())) {
            (None, Some(error), None) => {
                warn!(error, "cannot load the shared state; weir is not ready until it can");
            }
            (None, Some(error), Some(generation)) => {
                warn!(
                    generation,
                    error, "cannot follow the shared state; the last good generation stays active"
                );
            }
            (Some(_), None, generation) => info!(generation, "following the shared state again"),
            _ => {}
        }
        let summary =
            |status: &Self| (status.failure.is_some(), status.is_busy, status.stale_reason(Instant::now()));
        let before = summary(self);
        if failure.is_none() {
            self.deadline = deadline;
        }
        self.failure = failure;
        self.poll_began = None;
        (self.is_busy, self.is_stalled) = (false, false);
        summary(self) != before
    }

    fn excuse_classes(&mut self, peers: &[Peer]) {
        let Some(loaded) = &self.details.classes else { return };
        let equal =
            peers.iter().filter(|peer| peer.is_live() && peer.is_deployed_as(self.deployment.as_ref()));
        let theirs = equal.filter_map(|peer| peer.details.as_ref()?.classes.as_ref());
        self.excused_classes.extend(theirs.flat_map(|classes| classes.difference(loaded)).cloned());
        self.excused_classes.retain(|class| !loaded.contains(class));
    }

    /// Compares the local setup with those of the live peers, and returns whether the result has changed.
    pub(crate) fn compare(&mut self, peers: &[Peer]) -> bool {
        self.excuse_classes(peers);
        let disagreement = |Peer { instance, details, .. }: &Peer| {
            // An upload hides a file of the same class, so only equal generations can be compared.
            let differences = match instance.generation == self.generation {
                true => self.details.setup.as_ref()?.differences(details.as_ref()?.setup.as_ref()?)?,
                false => self.disagreements.get(&instance.name)?.clone(),
            };
            if self.disagreements.get(&instance.name) != Some(&differences) {
                warn!(instance = instance.name, differences, "another instance has different local files");
            }
            Some((instance.name.clone(), differences))
        };
        let found = peers.iter().filter(|peer| peer.is_live()).filter_map(disagreement).collect();
        std::mem::replace(&mut self.disagreements, found) != self.disagreements
    }
}
