//! Snapshots of the registry, so that all classes of a chain come from one state.

use std::sync::Arc;

use serde_json::Value;
use weir_types::{ClassName, Key, Kind, Scope};

use crate::Registry;
use crate::class_map::ClassMap;
use crate::configured::ConfiguredExtension;
use crate::entry::COMPILING;
use crate::errors::Unavailable;
use crate::outline::Use;
use crate::substitute::{CheckedStep, Place};
use crate::trial::Trial;

/// The active versions and configurations at one moment.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) classes: Arc<ClassMap>,
    generation: u64,
}

impl Registry {
    /// Returns the current state. Never blocks.
    pub fn snapshot(&self) -> Snapshot {
        // Read the generation first, so that the caller detects a concurrent change later.
        let generation = self.generation();
        Snapshot { classes: Arc::clone(&self.state.classes.load()), generation }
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
        self.classes.locate(scope, class, config)
    }

    /// See [`Registry::kind_of_step`].
    pub fn kind_of_step(&self, class: &ClassName) -> Kind {
        self.classes.kind_of_step(class).unwrap_or(Kind::Filter)
    }

    /// Returns whether a class is a transform, or is not loaded and so may turn out to be one.
    pub fn may_transform(&self, class: &ClassName) -> bool {
        self.classes.kind_of_step(class) != Some(Kind::Filter)
    }

    /// See [`Revisions`](crate::Revisions).
    pub fn revision(&self, class: &ClassName, config: Option<&Value>) -> String {
        self.classes.revision(class, config)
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
        let entry = self.classes.get(key).ok_or_else(|| Unavailable::Missing { class: class.clone() })?;
        let configured = entry.configured(kind, config)?;
        let mut trial = entry.trial(kind, config);
        if let Some(trial) = &mut trial {
            trial.may_fall_back =
                CheckedStep { classes: &self.classes, entry, config, chain }.may_fall_back();
        }
        Ok((configured, trial))
    }

    /// Returns the active version of a filter or transform with a configuration, unless it cannot be called.
    pub fn configured_step(
        &self,
        class: &ClassName,
        config: Option<&Value>,
    ) -> Option<Arc<ConfiguredExtension>> {
        let entry = self.classes.get(&Key::installed(class.clone()))?;
        if entry.is_compiling || entry.registration.revocation().is_some() {
            return None;
        }
        entry.configured(self.kind_of_step(class), config).ok()
    }

    /// Returns the active version with a configuration, if it has accepted that before. Calls no extension.
    pub fn cached(&self, key: &Key, config: Option<&Value>) -> Option<Arc<ConfiguredExtension>> {
        let entry = self.classes.get(key)?;
        config
            .map_or_else(|| Some(entry.default.clone()), |config| entry.opened.as_ref().ok()?.cached(config))?
            .ok()
    }

    /// Checks that a consumer may give a class this configuration. Calls no extension.
    ///
    /// # Errors
    /// Fails for a native library, which runs with weir's rights and may trust its configuration.
    pub fn check_consumer_config(&self, key: &Key, config: Option<&Value>) -> Result<(), Unavailable> {
        self.classes.check_consumer_config(key, config)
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
        let Some(entry) = self.classes.get(key) else { return Ok(()) };
        let step = CheckedStep { classes: &self.classes, entry, config, chain };
        let compiling = entry.is_compiling.then(|| COMPILING.to_owned());
        let unusable = compiling.or_else(|| entry.registration.revocation()).or_else(|| entry.crash());
        match unusable.or_else(|| step.pause_reason(place)) {
            Some(reason) => Err(Unavailable::Rejected { class: class.clone(), reason: reason.into() }),
            None => Ok(()),
        }
    }
}
