//! The previous configuration of each class. All functions block.
//!
//! It is stored beside the checkpoints, and not with the class. Built-in classes therefore have one too, and an older
//! instance does not drop it when it changes the shared state.

use std::io;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;
use weir_commit::Proposal;
use weir_registry::Registry;
use weir_types::ClassName;

use super::subject::config_version;
use crate::context::Instance;

const GROUP: &str = "previous configurations";

/// A class configuration that a request has replaced. The serde names are the stored format.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PreviousConfig {
    /// `None` if the class had no configuration.
    pub config: Option<Value>,
    /// When it was replaced, in milliseconds since the Unix epoch.
    pub until: u64,
    /// The version of its successor.
    replaced_by: String,
    /// Set if its successor is the configuration that it had itself replaced at this time. Someone has then corrected it
    /// by hand, so a rollback must not restore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reverted_to: Option<u64>,
}

/// The notes to write after a commit. `None` deletes that of a removed class.
pub(super) type Updates = Vec<(ClassName, Option<PreviousConfig>)>;

impl PreviousConfig {
    /// Returns the configuration before the active one. After a rollback, that is the active one itself.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn of(instance: &Instance, class: &ClassName) -> io::Result<Option<Self>> {
        let Some(previous) = Self::read(instance, class)? else { return Ok(None) };
        // An older instance, or a reload, may have changed the configuration without a note.
        let active = config_version(config_of(&instance.extensions, class).as_ref());
        Ok((active == previous.replaced_by || active == previous.version()).then_some(previous))
    }

    fn read(instance: &Instance, class: &ClassName) -> io::Result<Option<Self>> {
        let json = instance.audit.note(GROUP, class.as_str())?;
        Ok(json.map(|json| weir_model::json::from_slice(&json)).transpose()?)
    }

    /// Returns whether someone has corrected it by hand.
    pub fn was_reverted(&self) -> bool {
        self.reverted_to.is_some()
    }

    /// Returns what a rollback restores. If the last change was a revert, that is the `active` configuration.
    #[must_use]
    pub fn rollback_target(self, active: Option<&Value>) -> Self {
        match self.reverted_to {
            Some(until) => Self { config: active.cloned(), until, ..self },
            None => self,
        }
    }

    /// Returns its version as a [subject](super::Subject::Config).
    pub fn version(&self) -> String {
        config_version(self.config.as_ref())
    }
}

fn config_of(registry: &Registry, class: &ClassName) -> Option<Value> {
    registry.info(class)?.config
}

pub(super) fn updates(instance: &Instance, proposal: &Proposal, until: u64) -> Updates {
    let replaced = proposal.classes.replaced().filter_map(|class| {
        let config = config_of(&instance.extensions, class);
        let replaced_by = config_version(config_of(proposal.classes.registry(), class).as_ref());
        let previous = PreviousConfig { config, until, replaced_by, reverted_to: None };
        (previous.version() != previous.replaced_by).then(|| (class.clone(), Some(previous)))
    });
    replaced.chain(proposal.classes.removed().map(|class| (class.clone(), None))).collect()
}

pub(super) fn store(instance: &Instance, updates: &Updates) {
    for (class, previous) in updates {
        if let Err(error) = write(instance, class, previous.clone()) {
            warn!(%class, %error, "cannot store the previous configuration, so a rollback cannot restore it");
        }
    }
}

fn write(instance: &Instance, class: &ClassName, previous: Option<PreviousConfig>) -> io::Result<()> {
    let Some(mut previous) = previous else { return instance.audit.set_note(GROUP, class.as_str(), None) };
    // A note that cannot be read is replaced like any other.
    let earlier = PreviousConfig::read(instance, class).unwrap_or_default();
    let is_reverted =
        |earlier: &PreviousConfig| earlier.reverted_to.is_none() && earlier.version() == previous.replaced_by;
    previous.reverted_to = earlier.filter(is_reverted).map(|earlier| earlier.until);
    instance.audit.set_note(GROUP, class.as_str(), Some(&serde_json::to_vec(&previous)?))
}
