//! The content of one generation. The serde names are the stored format.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use weir_commit::{ChosenLister, HISTORY};
use weir_filter::control::Control;
use weir_filter::{Binding, Target};
use weir_registry::{SharedExtensions, SharedTables};
use weir_types::millis;

use crate::error::StateError;
use crate::format;

/// Maximum size of a generation. Each of 10,000 groups or bindings can have several kilobytes.
pub(crate) const MAX_BYTES: u64 = 64 << 20;

/// Time for which a removed binding is remembered.
pub(crate) const REMOVAL_MEMORY: Duration = Duration::from_secs(7 * 24 * 3600);

/// Maximum number of remembered removals. The oldest are forgotten first.
pub(crate) const MAX_REMOVALS: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Contents {
    /// 0 for an empty store.
    pub generation: u64,
    /// Random ids of this generation and those before it, newest first.
    history: Vec<u64>,
    pub extensions: SharedExtensions,
    #[serde(default, skip_serializing_if = "SharedTables::is_empty")]
    pub tables: SharedTables,
    pub bindings: Vec<Binding>,
    /// Whether one of them has a transform for one subscription. Only an instance knows the kinds of its plugin files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_views: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub controls: Vec<Control>,
    /// Oldest first. Only a store whose records have gaps needs them.
    pub removed_bindings: Vec<RemovedBinding>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lister: Option<ChosenLister>,
    /// Whether this generation or one before it lacked this field. Its writer kept no records of subscriptions.
    #[serde(default = "was_dropped")]
    pub has_gaps: bool,
    /// Whether only the uploads of RocketMQ consumers had written to an empty store, which no operator has then confirmed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_uninitialised: bool,
}

fn was_dropped() -> bool {
    true
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RemovedBinding {
    #[serde(flatten)]
    pub target: Target,
    pub subscription: Option<String>,
    #[serde(with = "millis")]
    pub at: SystemTime,
}

impl Contents {
    /// Parses the object or file `name`.
    pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<Self, StateError> {
        #[derive(Deserialize)]
        struct Header {
            format: u64,
        }
        let corrupt = |reason: String| StateError::Corrupt { name: name.to_owned(), reason };
        let Header { format } =
            weir_model::json::from_slice(bytes).map_err(|error| corrupt(error.to_string()))?;
        if format > format::NEWEST {
            return Err(StateError::NewerFormat { name: name.to_owned(), format });
        }
        let contents: Self =
            weir_model::json::from_slice(bytes).map_err(|error| corrupt(error.to_string()))?;
        if contents.generation == u64::MAX || contents.history.is_empty() != (contents.generation == 0) {
            return Err(corrupt("its number or its history is invalid".to_owned()));
        }
        Ok(contents)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Stored<'a> {
            format: u64,
            #[serde(flatten)]
            contents: &'a Contents,
        }
        let stored = Stored { format: format::of(self), contents: self };
        serde_json::to_vec(&stored).expect("a generation has only string keys")
    }

    /// Returns whether both have the same classes, bindings, controls and lister. The uploads of groups may differ.
    pub(crate) fn has_same_choices(&self, other: &Self) -> bool {
        self.bindings == other.bindings
            && self.controls == other.controls
            && self.lister == other.lister
            && self.extensions.has_same_classes(&other.extensions)
    }

    /// Returns whether neither `init` nor an operator's change has written to the store.
    pub(crate) fn awaits_init(&self) -> bool {
        self.generation == 0 || self.is_uninitialised
    }

    /// Makes this the next generation.
    pub(crate) fn advance(&mut self, id: u64, now: SystemTime) {
        self.generation += 1;
        self.history.insert(0, id);
        self.history.truncate(HISTORY);
        self.removed_bindings.retain(|removed| is_within(REMOVAL_MEMORY, removed.at, now));
        self.removed_bindings.drain(..self.removed_bindings.len().saturating_sub(MAX_REMOVALS));
    }

    /// Returns whether this is `earlier` or was derived from it, or `None` if `earlier` is too old to tell.
    pub(crate) fn follows(&self, earlier: &Self) -> Option<bool> {
        let Some(id) = earlier.history.first() else { return Some(true) };
        if self.generation < earlier.generation {
            return Some(false);
        }
        self.id_of(earlier.generation).map(|known| known == *id)
    }

    /// Returns the id of this generation or of a recent one before it.
    pub(crate) fn id_of(&self, generation: u64) -> Option<u64> {
        self.history.get(usize::try_from(self.generation.checked_sub(generation)?).ok()?).copied()
    }

    /// Changes the bindings, and remembers those of Pulsar subscriptions that are gone afterwards.
    pub(crate) fn change_bindings(&mut self, now: SystemTime, change: impl FnOnce(&mut Vec<Binding>)) {
        let scope = |binding: &Binding| (binding.target.clone(), binding.subscription.clone());
        let mut removed: BTreeSet<_> = self.bindings.iter().map(scope).collect();
        change(&mut self.bindings);
        for binding in &self.bindings {
            removed.remove(&scope(binding));
        }
        removed.retain(|(target, _)| !matches!(target, Target::Group(_)));
        self.removed_bindings
            .retain(|known| !removed.contains(&(known.target.clone(), known.subscription.clone())));
        self.removed_bindings.extend(removed.into_iter().map(|(target, subscription)| RemovedBinding {
            target,
            subscription,
            at: now,
        }));
    }
}

/// Returns whether less than `period` has passed since `time`. A time in the future comes from another clock.
pub(crate) fn is_within(period: Duration, time: SystemTime, now: SystemTime) -> bool {
    now.duration_since(time).unwrap_or_default() < period
}
