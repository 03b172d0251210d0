//! Snapshots of the registry, so that all classes of a chain come from one state.

use std::sync::Arc;

use serde_json::Value;
use weir_types::{ClassName, Key, Kind, Scope};

use crate::Registry;
use crate::configured::ConfiguredExtension;
use crate::errors::Unavailable;
use crate::outline::{CheckedStep, Outline, Place, Substitution, Use, revision};
use crate::table::Table;
use crate::trial::Trial;

/// The active versions and configurations at one moment.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) table: Arc<Table>,
    generation: u64,
}

impl Registry {
    /// Returns the current state. Never blocks.
    pub fn snapshot(&self) -> Snapshot {
        // Read the generation first, so that the caller detects a concurrent change later.
        let generation = self.generation();
        Snapshot { table: Arc::clone(&self.state.table.load()), generation }
    }

    /// Also calls `read`, which sees the bindings and the lister of the same [commit](crate::Transaction::activate).
    /// Waits only while a commit swaps its pointers.
    pub fn snapshot_with<T>(&self, read: impl FnOnce() -> T) -> (Snapshot, T) {
        let _gate = self.state.gate.read();
        (self.snapshot(), read())
    }
}

impl Snapshot {
    /// Returns its [generation](Registry::generation).
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// See [`Registry::locate`].
    pub fn locate(&self, scope: &Scope, class: &ClassName, config: Option<&Value>) -> (Key, Option<Value>) {
        self.table.locate(scope, class, config)
    }

    /// See [`Registry::kind_of_step`].
    pub fn kind_of_step(&self, class: &ClassName) -> Kind {
        self.table.kind_of_step(class).unwrap_or(Kind::Filter)
    }

    /// See [`Revisions`](crate::Revisions).
    pub fn revision(&self, class: &ClassName, config: Option<&Value>) -> String {
        self.table.revision(class, config)
    }

    /// Like [`Registry::configured_with_trial`], for one step of `chain`.
    pub fn configured(
        &self,
        key: &Key,
        kind: Kind,
        config: Option<&Value>,
        chain: &dyn Use,
    ) -> Result<(Arc<ConfiguredExtension>, Option<Trial>), Unavailable> {
        let class = &key.class;
        let entry = self.table.get(key).ok_or_else(|| Unavailable::Missing { class: class.clone() })?;
        let (configured, mut trial) = (entry.configured(kind, config)?, entry.trial(kind, config));
        if let (Some(trial), Some(running), Some(baseline)) =
            (&mut trial, &entry.trial, &entry.registration.baseline)
        {
            let class_config = entry.config_before_trial().unwrap_or(&entry.config).as_deref();
            let steps =
                chain.steps(&self.table.revisions_with(class, &running.last_good.sha256, class_config));
            // Each step falls back by itself, so two steps of one class could use different versions.
            let is_single = steps.iter().filter(|step| step.0 == *class).count() <= 1;
            let has_config = config.is_some() || class_config == running.last_good.config.as_deref();
            trial.may_fall_back = is_single && has_config && steps == chain.steps_in(&baseline.outline);
        }
        Ok((configured, trial))
    }

    /// Returns the active version with a configuration, if it has accepted that before. Calls no extension.
    pub fn cached(&self, key: &Key, config: Option<&Value>) -> Option<Arc<ConfiguredExtension>> {
        let entry = self.table.get(key)?;
        config
            .map_or_else(|| Some(entry.default.clone()), |config| entry.opened.as_ref().ok()?.cached(config))?
            .ok()
    }

    /// Checks that someone has chosen the active version and configuration for this step of `chain`. Calls no extension.
    ///
    /// # Errors
    /// Returns why the chain must pause, whatever its failure policy.
    pub fn check_chosen(
        &self,
        key: &Key,
        config: Option<&Value>,
        place: Place,
        chain: &dyn Use,
    ) -> Result<(), Unavailable> {
        let class = &key.class;
        let Some(entry) = self.table.get(key) else { return Ok(()) };
        let registration = &entry.registration;
        let pauses = |it: &Substitution, seen: Option<&Outline>| {
            let now = &|| chain.steps(&|class, config| self.revision(class, config));
            let revision = revision(&it.sha256, config.or(entry.config.as_deref()));
            let step = CheckedStep { class, revision, place, chain, now };
            // An instance that has not seen the rollback cannot tell since when its file has had a binding.
            let is_undated = it.is_shared && place == Place::Ordinary && chain.has_file_binding();
            (!it.is_config_only || config.is_none())
                && (it.pauses(&step, it.after.as_deref())
                    || ((seen.is_some() || is_undated) && it.pauses(&step, seen)))
        };
        let risk = |it: &Substitution| {
            let substitute = match it.is_config_only {
                true => "the previous configuration".to_owned(),
                false => format!("version {}", registration.active.label()),
            };
            match place {
                Place::Ordinary => {
                    format!("{substitute} may never have run with today's bindings and configurations")
                }
                _ => format!("{substitute} could let through what a required binding now holds back"),
            }
        };
        let reason = if let Some(reason) = registration.revocation().or_else(|| entry.crash()) {
            reason
        } else if let Some(it) = registration.behind.as_ref().filter(|it| pauses(it, None)) {
            format!(
                "its latest change does not work on this instance, and {}; see `weir gateway status`",
                risk(it)
            )
        } else if let Some(it) =
            registration.unconfirmed_rollback().filter(|it| pauses(it, registration.own_uses.as_deref()))
        {
            format!(
                "it failed its trial, and {}; correct it, or accept the rollback with `weir extension rollback {class} --accept`",
                risk(&it)
            )
        } else {
            return Ok(());
        };
        Err(Unavailable::Rejected { class: class.clone(), reason })
    }
}
