//! What the reports of the other instances mean for this one. No I/O.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use weir_filter::Binding;
use weir_model::GatewayInstance;
use weir_types::ClassName;

use crate::assessment::BindingReport;
use crate::clock::CLOCK_MARGIN;
use crate::contents::Contents;
use crate::error::{StateError, forget_command};
use crate::listings::ListingRules;
use crate::setup::Setup;

/// An instance is live while its report is younger than this.
pub(crate) const LIVE_PERIOD: Duration = Duration::from_secs(35);

/// What this release tells its peers about itself. Raise it when they must know whether an instance has a new behaviour.
pub(crate) const LEVEL: u32 = 3;

/// The level of the previous release, which is the oldest that can share the state with this one.
const OLDEST_LEVEL: u32 = 2;

/// The error of an instance that is too old to share the state.
pub(crate) const TOO_OLD: &str = "its release is too old to share the state, so it may ignore bindings, show hidden fields \
                                  and renumber batches; stop it, and replace it with this release";

/// The part of a report that only other instances read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Details {
    /// The random id of the applied generation.
    pub generation_id: Option<u64>,
    /// `None` until the instance has applied a generation from the store.
    pub setup: Option<Setup>,
    /// The [`LEVEL`] of its release.
    pub level: u32,
    /// The installed classes whose version or configuration in the applied generation does not work on it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unusable_classes: Vec<ClassName>,
    /// The lookup tables of the applied generation that it could not load.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lacking_tables: Vec<String>,
    /// Whether it has been applying a generation for a while.
    pub is_busy: bool,
    /// The first of the installed classes that it has loaded.
    pub classes: Option<BTreeSet<ClassName>>,
    /// Which bindings work on it. `None` until it serves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bindings: Option<BindingReport>,
    /// The last generation that `bindings` covers.
    pub assessed_generation: Option<u64>,
    /// Its build of weir, its plugin files on disk and its settings that affect loading. `None` until it serves, and if a part
    /// is unknown.
    pub deployment: Option<Setup>,
    /// `None` until it serves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listing_rules: Option<ListingRules>,
    /// Whether it is new, and does not serve because of another instance.
    pub is_held_back: bool,
    /// The time after this report at which it pauses, unless it reports again and then follows the store.
    pub pauses_after: Option<Duration>,
}

/// Another instance, as it last reported itself.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Peer {
    pub instance: GatewayInstance,
    /// `None` if it is so old that it writes no records of subscriptions.
    pub details: Option<Details>,
    /// When the report was written, by the store's clock.
    pub written: SystemTime,
    /// The age of the report by the local clock or by the store's, whichever is less.
    pub age: Duration,
    /// Whether the store's clock is known, and so has been considered.
    pub is_age_confirmed: bool,
}

impl Peer {
    pub(crate) fn is_live(&self) -> bool {
        self.age < LIVE_PERIOD
    }

    /// Returns whether it has been silent for so long that it evaluates nothing until it has the newest generation.
    pub(crate) fn has_paused(&self) -> bool {
        let limit = self.details.as_ref().and_then(|details| details.pauses_after);
        self.is_age_confirmed && limit.is_some_and(|limit| self.age > limit.saturating_add(CLOCK_MARGIN))
    }

    /// Returns whether it makes every change fail, because it is unreachable and may still filter.
    pub(crate) fn is_lost(&self) -> bool {
        !self.is_live() && !self.has_paused() && self.lacks(u64::MAX)
    }

    pub(crate) fn is_held_back(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_held_back)
    }

    pub(crate) fn deployment(&self) -> Option<&Setup> {
        self.details.as_ref()?.deployment.as_ref()
    }

    /// Returns whether it serves, and is known to have this deployment.
    pub(crate) fn is_deployed_as(&self, deployment: Option<&Setup>) -> bool {
        deployment.is_some() && self.deployment() == deployment
    }

    pub(crate) fn has_assessed(&self, generation: u64) -> bool {
        self.details.as_ref().is_some_and(|details| details.assessed_generation >= Some(generation))
    }

    pub(crate) fn has_class(&self, class: &ClassName) -> bool {
        self.details
            .as_ref()
            .and_then(|details| details.classes.as_ref())
            .is_some_and(|all| all.contains(class))
    }

    pub(crate) fn has_table(&self, table: &String) -> bool {
        self.details.as_ref().is_some_and(|details| !details.lacking_tables.contains(table))
    }

    pub(crate) fn reports_bindings(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.bindings.is_some())
    }

    pub(crate) fn has_working(&self, binding: &Binding) -> bool {
        let report = self.details.as_ref().and_then(|details| details.bindings.as_ref());
        report.is_some_and(|report| report.has_working(binding))
    }

    /// Returns whether it may filter with an earlier generation. An instance that has failed to load any serves no
    /// clients, but one that is still loading may have read an earlier one.
    pub(crate) fn lacks(&self, generation: u64) -> bool {
        let GatewayInstance { generation: applied, last_error, .. } = &self.instance;
        applied.map_or(last_error.is_none(), |applied| applied < generation)
    }

    pub(crate) fn is_too_old(&self) -> bool {
        self.details.as_ref().is_none_or(|details| details.level < OLDEST_LEVEL)
    }

    /// Returns whether its release is earlier than this one.
    pub(crate) fn is_earlier(&self) -> bool {
        self.details.as_ref().is_none_or(|details| details.level < LEVEL)
    }

    /// Returns what operators see.
    pub(crate) fn status(&self) -> GatewayInstance {
        let mut instance = self.instance.clone();
        let seconds = self.age.as_secs();
        let error = if self.has_paused() {
            format!(
                "unreachable: no report for {seconds} s, so it has stopped or paused, and changes do not wait for it"
            )
        } else if !self.is_live() {
            format!(
                "unreachable: no report for {seconds} s, so what needs attention on it is unknown; if it has stopped, run `{}`",
                forget_command(&instance.name)
            )
        } else {
            if self.is_too_old() {
                instance.last_error = Some(TOO_OLD.to_owned());
            }
            return instance;
        };
        instance.is_unreachable = true;
        instance.last_error = Some(error);
        instance
    }
}

/// Fails if a live instance has applied a generation that `contents` does not follow.
pub(crate) fn ensure_not_behind(peers: &[Peer], contents: &Contents) -> Result<(), StateError> {
    for Peer { instance, details, .. } in peers.iter().filter(|peer| peer.is_live()) {
        let (generation, newest) = (instance.generation.unwrap_or(0), contents.generation);
        let ids = details.as_ref().and_then(|details| details.generation_id).zip(contents.id_of(generation));
        if generation > newest || ids.is_some_and(|(theirs, ours)| theirs != ours) {
            let instance = instance.name.clone();
            return Err(match newest {
                0 => StateError::Emptied { instance, generation },
                _ => StateError::Behind { instance, generation, newest },
            });
        }
    }
    Ok(())
}
