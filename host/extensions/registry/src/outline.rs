//! Outlines: records of the chains in which a class has run. The serde names are the stored format.
//!
//! weir uses an earlier version or configuration in place of the chosen one in three cases: for a message on which a
//! trial fails, after an automatic rollback, and on an instance that cannot load the chosen one. Together with the rest of
//! today's chain, that substitute could reject or reveal what no chosen state does. It may therefore run only in a chain
//! that its outline has.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_types::ClassName;

use crate::checksums::digest_of;
use crate::schema::empty_config;

/// Ends the text of a step that a required binding has.
pub const REQUIRED_STEP: &str = " required";

/// The classes of a chain, each with its revision. After a space, a digest of whatever else decides its results may follow.
pub type Steps = Vec<(ClassName, String)>;

/// Returns a digest of a class's version, and of the given configuration or else that of the class.
pub type Revisions<'a> = &'a dyn Fn(&ClassName, Option<&Value>) -> String;

pub(crate) type Outliner = dyn Fn(&ClassName, Revisions<'_>) -> Outline + Send + Sync;

/// The uses of a class at one moment. It has digests in place of configurations, which may hold secrets.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Outline {
    /// In the form that the binding table has chosen.
    bindings: Value,
    /// Whether a required binding has the class.
    pub(crate) is_required: bool,
    lister: Steps,
    #[serde(skip)]
    parsed: OnceLock<Box<dyn Any + Send + Sync>>,
}

/// A subscription's chain, or the lister.
pub trait Use {
    /// Returns its steps today.
    fn steps(&self, revisions: Revisions<'_>) -> Steps;

    /// Returns the steps that it had when an outline was made.
    fn steps_in(&self, outline: &Outline) -> Steps;

    /// Returns whether this instance's configuration file has a part in it.
    fn has_file_binding(&self) -> bool {
        false
    }
}

/// Where a class is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In an ordinary binding, as a consumer's filter, or as the lister.
    Ordinary,
    /// In a required binding, where a substitute could hide less.
    Required,
    /// In a required binding of the configuration file. A new instance cannot tell since when its file has had that.
    RequiredByFile,
}

/// One step of a chain, in which a substitute would run.
pub(crate) struct CheckedStep<'a> {
    pub class: &'a ClassName,
    /// Its [`revision`] with the substitute's artifact.
    pub revision: String,
    pub place: Place,
    pub chain: &'a dyn Use,
    /// Returns the steps of the chain today, which can be expensive.
    pub now: &'a dyn Fn() -> Steps,
}

/// The state before a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Baseline {
    pub outline: Arc<Outline>,
    /// The [`revision`] of a commit that set the version and the configuration together. While the class has it, a failed
    /// trial takes back both.
    pub began_with: Option<String>,
}

/// Marks the active version, or only its configuration, as a substitute that nobody has chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Substitution {
    /// The substitute's artifact. Empty if it is whichever plugin file an instance has.
    pub sha256: String,
    pub is_config_only: bool,
    /// Whether the class configuration is not the chosen one.
    pub replaces_config: bool,
    /// Set once another version has been chosen. Only a required binding still waits for its configuration then.
    pub is_required_only: bool,
    /// Whether several instances, whose configuration files may differ, have the mark.
    pub is_shared: bool,
    /// The uses when the substitute was last chosen.
    pub before: Arc<Outline>,
    /// The uses when the substitution was published. A later binding of the class may use the substitute.
    pub after: Option<Arc<Outline>>,
}

impl Outline {
    /// Creates an outline.
    pub fn new(bindings: Value, is_required: bool, lister: Steps) -> Self {
        Self { bindings, is_required, lister, parsed: OnceLock::new() }
    }

    /// Returns the lister, if it is this class.
    pub fn lister(&self) -> &Steps {
        &self.lister
    }

    /// Returns the bindings. Only the first call parses them.
    ///
    /// # Panics
    /// If an earlier call has asked for another type.
    pub fn bindings<T: Any + Send + Sync>(&self, parse: impl FnOnce(&Value) -> T) -> &T {
        let parsed = self.parsed.get_or_init(|| Box::new(parse(&self.bindings)));
        parsed.downcast_ref().expect("only the binding table parses outlines")
    }
}

impl PartialEq for Outline {
    fn eq(&self, other: &Self) -> bool {
        self.bindings == other.bindings && self.lister == other.lister
    }
}

impl Eq for Outline {}

impl Substitution {
    /// Returns what remains of the mark once another version is active.
    pub(crate) fn for_another_version(&self) -> Option<Self> {
        self.replaces_config.then(|| Self { is_config_only: true, is_required_only: true, ..self.clone() })
    }

    /// Returns whether a chain that its outlines have may need to pause.
    pub(crate) fn concerns_outlined_chains(&self) -> bool {
        self.after.as_ref().is_none_or(|after| after.is_required || *after != self.before)
    }

    /// Returns whether the substitute must not run in `step`. `after` is either of the outlines from the time of the
    /// substitution; without one, every binding dates from before it.
    pub(crate) fn pauses(&self, step: &CheckedStep<'_>, after: Option<&Outline>) -> bool {
        let CheckedStep { class, revision, place, chain, now } = step;
        let (before, after) = (chain.steps_in(&self.before), after.map(|after| chain.steps_in(after)));
        let is_step = |(other, text): &(ClassName, String)| {
            other == *class
                && text.split(' ').next() == Some(revision.as_str())
                && (*place == Place::Ordinary || text.ends_with(REQUIRED_STEP))
        };
        match place {
            Place::RequiredByFile => true,
            // A binding or configuration from after the rollback was made for the substitute.
            _ if after.as_ref().is_some_and(|after| !after.iter().any(is_step)) => false,
            Place::Required => true,
            Place::Ordinary => {
                !self.is_required_only && after.is_none_or(|after| after != before) && now() != before
            }
        }
    }
}

/// Returns a short digest of an artifact and a configuration.
pub(crate) fn revision(sha256: &str, config: Option<&Value>) -> String {
    let mut config = config.cloned().unwrap_or_else(empty_config);
    config.sort_all_objects();
    digest_of(format!("{sha256} {config}").as_bytes())[..16].to_owned()
}
