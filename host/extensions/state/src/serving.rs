//! The conditions for serving clients that depend on reports. All methods block.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tracing::{debug, warn};
use weir_filter::Target;
use weir_registry::Unavailable;
use weir_types::Form;

use crate::assessment::{Failure, describe_failures, lacking_a_table};
use crate::error::StateError;
use crate::instances::REPORT_INTERVAL;
use crate::replica::{Replica, shorten};
use crate::status::{Obstacle, Startup};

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

    /// Keeps a new instance unready while it lacks a bound class that a live one has, or cannot use a binding that works
    /// there, so that a rolling update stops. The admin server does the same for a missing lister.
    pub(crate) fn check_startup(&self) {
        let (before, is_store_down) = {
            let status = self.status.borrow();
            if status.startup == Startup::Passed || status.generation.is_none() || status.is_behind {
                return;
            }
            (status.startup.clone(), status.failure.is_some())
        };
        let after = match self.find_obstacle() {
            Ok(None) => Startup::Passed,
            Ok(Some(obstacle)) => Startup::Blocked(obstacle),
            // A restart during an outage must not wait for its end.
            Err(_) if is_store_down && before == Startup::Unchecked => Startup::Passed,
            Err(error) => {
                return debug!(%error, "cannot compare the classes with those of the other instances");
            }
        };
        if after == before {
            return;
        }
        if let Startup::Blocked(Obstacle { reason, .. }) = &after {
            warn!("weir is not ready: {reason}");
        }
        self.status.send_modify(|status| {
            if status.startup != Startup::Passed {
                status.startup = after;
            }
        });
    }

    /// Lets the others know which bindings work here, and warns of those that do not. An instance that does not
    /// serve reports nothing, so that two new ones cannot wait for each other.
    pub(crate) fn assess_bindings(&self) {
        if self.status.borrow().startup != Startup::Passed {
            return;
        }
        let assessment = self.assessor.lock().recent(self.committer.bindings());
        // The consumers of a RocketMQ group may still upload their class.
        let is_expected = |failure: &Failure| {
            matches!(
                (&failure.error, &failure.binding.target),
                (Unavailable::Missing { .. }, Target::Group(_))
            )
        };
        let failures = assessment.failures.iter().filter(|failure| !is_expected(failure));
        self.failing_bindings.set(describe_failures(failures).split_first().map(|(first, others)| {
            let more = if others.is_empty() { "" } else { ". Further bindings fail for other reasons" };
            format!(
                "this instance cannot filter with {first}; correct its configuration or its classes, or change the \
                 binding{more}"
            )
        }));
        self.status.send_if_modified(|status| {
            let has_changed = status.bindings != assessment.report;
            status.bindings.clone_from(&assessment.report);
            has_changed
        });
    }

    fn find_obstacle(&self) -> Result<Option<Obstacle>, StateError> {
        match self.find_missing_class()? {
            Some(reason) => Ok(Some(Obstacle { public_reason: reason.clone(), reason })),
            None => self.find_failing_binding(),
        }
    }

    fn find_failing_binding(&self) -> Result<Option<Obstacle>, StateError> {
        let mut peers = self.instances.serving()?;
        peers.retain(|peer| peer.is_live() && peer.reports_bindings());
        if peers.is_empty() {
            return Ok(None);
        }
        let assessment = self.assessor.lock().current(self.committer.bindings());
        let lacking = self.status.borrow().details.lacking_tables.clone();
        let without_table = lacking_a_table(self.committer.bindings(), &lacking);
        let refused = assessment.failures.iter().map(|failure| (failure, None));
        let mut failures = refused.chain(without_table.iter().map(|(failure, table)| (failure, Some(table))));
        Ok(failures.find_map(|(failure, table)| {
            let peer = peers.iter().find(|peer| {
                peer.has_working(&failure.binding) && table.is_none_or(|table| peer.has_table(table))
            })?;
            Some(self.describe_obstacle(failure, &peer.instance.name))
        }))
    }

    fn describe_obstacle(&self, Failure { binding, error }: &Failure, peer: &str) -> Obstacle {
        let describe = |binding: &str, cause: &str| {
            format!(
                "this instance cannot use {binding}, which works on instance {peer}: {cause}; give it that instance's \
                 configuration and plugin files. If the change is intended, replace the binding with one that this \
                 instance accepts: run `weir filter bind` with its --url. Instances that refuse the new one cannot \
                 filter with it until they are replaced"
            )
        };
        let (class, cause) = (error.class(), shorten(&error.to_string()));
        // An extension's error may quote its configuration, such as a database's password.
        let is_built_in =
            self.extensions().info(class).is_some_and(|it| it.summary.form == Form::BuiltIn.as_str());
        let public_cause = match is_built_in {
            true => cause.clone(),
            false => {
                format!("{class} cannot be used, for the reason in the log and in `weir gateway status`")
            }
        };
        let public_binding = binding
            .required
            .as_ref()
            .map_or_else(|| "a binding".to_owned(), |name| format!("the required binding {name}"));
        Obstacle {
            reason: describe(&format!("the binding of {}", binding.scope()), &cause),
            public_reason: describe(&public_binding, &public_cause),
        }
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
