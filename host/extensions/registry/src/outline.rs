//! Outlines: records of the chains in which a class has run, by which [`substitute`](crate::substitute) decides. The serde
//! names are the stored format.
//!
//! With such digests, any instance can tell whether a previous version fits a chain, also after a restart, and later commits
//! need no bookkeeping.

mod stored;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_types::{ClassName, TopicName};

use crate::checksums::digest_of;
use crate::schema::empty_config;

/// Returns a digest of a class's version, and of the given configuration or else that of the class.
pub type Revisions<'a> = &'a dyn Fn(&ClassName, Option<&Value>) -> String;

pub(crate) type Outliner = dyn Fn(&ClassName, Revisions<'_>) -> Outline + Send + Sync;

/// One class of a chain, with all that decides its results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The class.
    pub class: ClassName,
    /// See [`Revisions`].
    pub revision: String,
    /// What else decides them.
    pub setting: Setting,
}

/// What surrounds a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// Nothing, because it is the lister.
    Lister,
    /// An ordinary binding, with a digest of its options.
    Binding(String),
    /// A required binding, likewise.
    Required(String),
    /// It is a consumer's filter, behind the bindings that have these [sums](OutlinedBindings::buckets).
    Consumer(Vec<Option<u64>>),
}

/// The uses of a class at one moment. It has digests in place of configurations, which may hold secrets.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Outline {
    /// `None` if they are unknown, so that every chain counts as changed.
    pub bindings: Option<OutlinedBindings>,
    /// Whether a required binding has the class.
    pub is_required: bool,
    /// The class and its revision, if it is the lister.
    pub lister: Vec<(ClassName, String)>,
}

/// The bindings in an outline.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutlinedBindings {
    /// Those that can share a chain with the class.
    pub bindings: Vec<OutlinedBinding>,
    /// The sums of the digests of all bindings, for each bucket that is not empty.
    pub buckets: Vec<(u64, u64)>,
    /// Of the class, with the class configuration.
    pub revision: String,
}

/// Where a binding applied, and its steps.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the fields are those of a binding")]
pub struct OutlinedBinding {
    #[serde(flatten)]
    pub target: OutlinedTarget,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_consumers: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<String>,
    #[serde(flatten, with = "stored")]
    pub steps: Vec<Step>,
}

/// The target of a binding.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the variants are those of a binding's target")]
pub enum OutlinedTarget {
    Topic(TopicName),
    Pattern(String),
    Group(String),
}

/// A subscription's chain, or the lister.
pub trait Use {
    /// Returns its steps today.
    fn steps(&self, revisions: Revisions<'_>) -> Vec<Step>;

    /// Returns the steps that it had when an outline was made.
    fn steps_in(&self, outline: &Arc<Outline>) -> Vec<Step>;

    /// Returns whether this instance's configuration file has a part in it.
    fn has_file_binding(&self) -> bool {
        false
    }
}

/// Returns a short digest of an artifact and a configuration.
pub(crate) fn revision(sha256: &str, config: Option<&Value>) -> String {
    let mut config = config.cloned().unwrap_or_else(empty_config);
    config.sort_all_objects();
    digest_of(format!("{sha256} {config}").as_bytes())[..16].to_owned()
}
