//! The two conditions for serving clients that depend on reports. All methods block.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tracing::{debug, warn};

use crate::error::StateError;
use crate::instances::REPORT_INTERVAL;
use crate::replica::Replica;
use crate::status::Startup;

/// Minimum number of reports within `gateway.state-max-outage`.
const REPORTS_PER_LIMIT: u32 = 8;

/// What a poll earns if it succeeds.
pub(crate) struct Lease {
    pub deadline: Option<Instant>,
    /// Whether the report was on time.
    pub is_renewed: bool,
}

impl Replica {
    /// Reports if that is due, and returns the lease of a poll that begins afterwards.
    ///
    /// A change ignores an instance whose report is older than its limit. So the limit counts from the report, and
    /// the poll after a new report finds any change that has not waited.
    pub(crate) fn renew_lease(&self, limit: Duration) -> Lease {
        let interval = REPORT_INTERVAL.min(limit / REPORTS_PER_LIMIT);
        let is_due = self.instances.reported.lock().is_none_or(|at| at.elapsed() >= interval);
        // The reporter logs a failure.
        let is_renewed = !is_due || self.report().is_ok();
        let deadline = match *self.instances.reported.lock() {
            Some(at) => at.checked_add(limit),
            None => Some(Instant::now()),
        };
        Lease { deadline, is_renewed }
    }

    /// Keeps a new instance unready while it lacks a bound class that a live one has, so that a rolling update stops.
    /// The admin server does the same for a missing lister.
    pub(crate) fn check_startup(&self) {
        let (before, is_store_down) = {
            let status = self.status.borrow();
            if status.startup == Startup::Passed || status.generation.is_none() || status.is_behind {
                return;
            }
            (status.startup.clone(), status.failure.is_some())
        };
        let after = match self.find_missing_class() {
            Ok(None) => Startup::Passed,
            Ok(Some(reason)) => Startup::Blocked(reason),
            // A restart during an outage must not wait for its end.
            Err(_) if is_store_down && before == Startup::Unchecked => Startup::Passed,
            Err(error) => {
                return debug!(%error, "cannot compare the classes with those of the other instances");
            }
        };
        if after == before {
            return;
        }
        if let Startup::Blocked(reason) = &after {
            warn!("weir is not ready: {reason}");
        }
        self.status.send_modify(|status| {
            if status.startup != Startup::Passed {
                status.startup = after;
            }
        });
    }

    fn find_missing_class(&self) -> Result<Option<String>, StateError> {
        let loaded = self.extensions().loaded_classes();
        let bindings = self.committer.bindings().list();
        let bound = bindings.iter().flat_map(|binding| &binding.filters).map(|filter| &filter.class);
        let missing = BTreeSet::from_iter(bound.filter(|class| !loaded.contains(*class)));
        if missing.is_empty() {
            return Ok(None);
        }
        let peers = self.instances.serving()?;
        Ok(missing.into_iter().find_map(|class| {
            let peer = peers.iter().find(|peer| peer.is_live() && peer.has_class(class))?;
            Some(format!(
                "this instance lacks the class {class}, which a binding names and instance {} has; add its file to \
                 plugins.directory, see why it does not load with `weir extension list`, or remove the binding",
                peer.instance.name
            ))
        }))
    }
}
