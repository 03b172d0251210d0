//! The earlier configurations of each class. Functions that take an instance block.
//!
//! They are stored beside the checkpoints, and not with the class. Built-in classes therefore have them too, and an older
//! instance does not drop them when it changes the shared state.
//!
//! A configuration occurs once in a history. If the active one is among them, those that came after it have been undone,
//! by a rollback or by hand. A rollback returns to an undone one only by name, and the next change discards them.

use std::io;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;
use weir_commit::Proposal;
use weir_model::build_label;
use weir_registry::find_version;
use weir_types::ClassName;

use super::subject::config_version;
use crate::context::Instance;

const GROUP: &str = "previous configurations";

/// Number of earlier configurations that a class retains. At their maximum size, they still fit into a note.
const MAX_EARLIER_CONFIGS: usize = 10;

/// A class configuration that a request has replaced. The serde names are the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousConfig {
    /// `None` if the class had no configuration.
    pub config: Option<Value>,
    /// When it was replaced, in milliseconds since the Unix epoch, or 0 if that is unknown.
    pub until: u64,
}

impl PreviousConfig {
    /// Returns its version as a [subject](super::Subject::Config), which is a SHA-256.
    pub fn version(&self) -> String {
        config_version(self.config.as_ref())
    }
}

/// The serde names are the stored format. 3.0.0 reads and writes it without `earlier` and `restored`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Note {
    /// The configuration that was replaced last, and when.
    config: Option<Value>,
    until: u64,
    /// The version of its successor.
    replaced_by: String,
    /// Set if that successor had been active before, until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reverted_to: Option<u64>,
    /// The configurations before it, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<PreviousConfig>,
    /// The version that a rollback of the configuration has activated since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restored: Option<String>,
}

impl Note {
    fn read(instance: &Instance, class: &ClassName) -> io::Result<Option<Self>> {
        let json = instance.audit.note(GROUP, class.as_str())?;
        Ok(json.map(|json| weir_model::json::from_slice(&json)).transpose()?)
    }

    fn write(&self, instance: &Instance, class: &ClassName) -> io::Result<()> {
        instance.audit.set_note(GROUP, class.as_str(), Some(&serde_json::to_vec(self)?))
    }
}

/// The configurations that a class has had before the active one.
pub struct ConfigHistory {
    /// Newest first.
    configs: Vec<PreviousConfig>,
    active: Option<Value>,
    /// The index of the active configuration, if it has returned.
    active_index: Option<usize>,
    /// Whether a rollback of the configuration has made it return.
    is_restored: bool,
}

impl ConfigHistory {
    /// Returns the history of a class that has the `active` configuration.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn of(instance: &Instance, class: &ClassName, active: Option<&Value>) -> io::Result<Self> {
        Ok(Self::from_note(Note::read(instance, class)?, active))
    }

    fn from_note(note: Option<Note>, active: Option<&Value>) -> Self {
        let mut history =
            Self { configs: Vec::new(), active: active.cloned(), active_index: None, is_restored: false };
        let Some(Note { config, until, replaced_by, reverted_to, earlier, restored }) = note else {
            return history;
        };
        let version = config_version(active);
        let mut configs = Vec::from_iter([PreviousConfig { config, until }].into_iter().chain(earlier));
        // A note without `earlier` has only the time of the configuration that was set again.
        if let Some(until) = reverted_to
            && configs.len() == 1
            && version == replaced_by
        {
            configs.push(PreviousConfig { config: active.cloned(), until });
        }
        history.active_index = configs.iter().position(|config| config.version() == version);
        // Otherwise an older instance, or a reload, has changed the configuration without a note.
        if history.active_index.is_some() || version == replaced_by {
            history.configs = configs;
            history.is_restored = restored == Some(version);
        }
        history
    }

    /// Returns the configurations, newest first.
    pub fn configs(&self) -> &[PreviousConfig] {
        &self.configs
    }

    /// Returns the index of the active configuration, if it has returned. Those before it have been undone.
    pub fn active_index(&self) -> Option<usize> {
        self.active_index
    }

    /// Returns what a rollback without a name restores. If the active configuration has returned in another way, as by hand,
    /// that is the active one: the mistake has been undone, and only its messages are missing.
    pub fn previous(&self) -> Option<&PreviousConfig> {
        self.configs.get(self.active_index.map_or(0, |index| index + usize::from(self.is_restored)))
    }

    /// Returns the configuration whose version starts with `wanted`. It may be the active one.
    ///
    /// # Errors
    /// Says why no single one has that name, and lists the names.
    pub fn find(&self, wanted: &str) -> Result<PreviousConfig, String> {
        let active = PreviousConfig { config: self.active.clone(), until: 0 };
        let all =
            Vec::from_iter(self.active_index.is_none().then_some(&active).into_iter().chain(&self.configs));
        let versions = Vec::from_iter(all.iter().map(|config| config.version()));
        let names = Vec::from_iter(versions.iter().map(|version| ("", version.as_str())));
        Ok(all[find_version(&names, wanted)?].clone())
    }

    /// Returns whether a configuration is the active one.
    pub fn is_active(&self, config: &PreviousConfig) -> bool {
        config.version() == config_version(self.active.as_ref())
    }

    /// Returns the name by which a rollback finds the active configuration.
    pub fn active_label(&self) -> String {
        build_label("", &config_version(self.active.as_ref()))
    }

    /// Records that a rollback has activated this version, so that the next one goes further back.
    pub fn record_rollback(instance: &Instance, class: &ClassName, version: &str) {
        let recorded = Note::read(instance, class).and_then(|note| match note {
            Some(note) => Note { restored: Some(version.to_owned()), ..note }.write(instance, class),
            None => Ok(()),
        });
        if let Err(error) = recorded {
            warn!(%class, %error, "cannot record the rollback of the configuration, so going further back needs --to");
        }
    }
}

/// A change of a class's configuration.
#[derive(Clone)]
pub(super) struct Replacement {
    replaced: PreviousConfig,
    /// The version of its successor.
    replaced_by: String,
}

/// The notes to write after a commit. `None` deletes that of a class which is removed or new.
pub(super) type Updates = Vec<(ClassName, Option<Replacement>)>;

pub(super) fn updates(instance: &Instance, proposal: &Proposal, until: u64) -> Updates {
    let replaced = proposal.classes.replaced().filter_map(|class| {
        let before = instance.extensions.info(class).map(|info| info.config);
        let after = proposal.classes.registry().info(class).and_then(|info| info.config);
        let replaced_by = config_version(after.as_ref());
        if config_version(before.as_ref().and_then(Option::as_ref)) == replaced_by {
            return None;
        }
        let replacement =
            before.map(|config| Replacement { replaced: PreviousConfig { config, until }, replaced_by });
        Some((class.clone(), replacement))
    });
    replaced.chain(proposal.classes.removed().map(|class| (class.clone(), None))).collect()
}

pub(super) fn store(instance: &Instance, updates: &Updates) {
    for (class, replacement) in updates {
        let stored = match replacement {
            Some(replacement) => add(instance, class, replacement.clone()),
            None => instance.audit.set_note(GROUP, class.as_str(), None),
        };
        if let Err(error) = stored {
            warn!(%class, %error, "cannot store the previous configuration, so a rollback cannot restore it");
        }
    }
}

fn add(
    instance: &Instance,
    class: &ClassName,
    Replacement { replaced, replaced_by }: Replacement,
) -> io::Result<()> {
    // A note that cannot be read is replaced like any other.
    let note = Note::read(instance, class).unwrap_or_default();
    let ConfigHistory { configs, active_index, .. } =
        ConfigHistory::from_note(note, replaced.config.as_ref());
    let first_kept = active_index.map_or(0, |index| index + 1);
    let earlier = Vec::from_iter(configs.into_iter().skip(first_kept).take(MAX_EARLIER_CONFIGS - 1));
    let reverted_to =
        earlier.iter().find(|config| config.version() == replaced_by).map(|config| config.until);
    let PreviousConfig { config, until } = replaced;
    Note { config, until, replaced_by, reverted_to, earlier, restored: None }.write(instance, class)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn note_with_one_configuration_is_a_history() {
        let [right, wrong] = [1, 2].map(|limit| json!({ "limit": limit }));
        let note = |config: &Value, successor: &Value, reverted_to: Option<u64>| {
            let replaced_by = config_version(Some(successor));
            let json = json!({ "config": config, "until": 20, "replaced-by": replaced_by, "reverted-to": reverted_to });
            Some(serde_json::from_value(json).unwrap())
        };
        for (note, active, until) in [
            (note(&right, &wrong, None), &wrong, Some(20)),
            (note(&right, &wrong, None), &right, Some(20)),
            (note(&wrong, &right, Some(10)), &right, Some(10)),
            (note(&right, &wrong, None), &json!({ "limit": 3 }), None),
        ] {
            let expected = until.map(|until| PreviousConfig { config: Some(right.clone()), until });
            assert_eq!(ConfigHistory::from_note(note, Some(active)).previous(), expected.as_ref());
        }
    }
}
