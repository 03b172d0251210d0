//! What a chain's verdicts depend on, to tell a change that concerns it from one that does not.

use std::sync::Arc;

use weir_registry::Snapshot;

use super::{Chain, FilterVersion};
use crate::binding::Binding;

/// The bindings, versions, configurations and tables with which a batch was evaluated. It keeps no table in memory.
#[derive(Clone)]
pub struct ChainRevision {
    pub(super) binding: Arc<Binding>,
    /// A generation of the registry in which the classes and tables were these.
    pub(super) generation: u64,
    pub(super) steps: Arc<[String]>,
    pub(super) versions: Arc<[FilterVersion]>,
}

impl ChainRevision {
    /// Returns whether `chain` would evaluate messages in the same way now. Calls no extension.
    pub fn is_current(&mut self, chain: Option<&Chain>) -> bool {
        let Some(chain) = chain else { return false };
        if !Arc::ptr_eq(&chain.binding, &self.binding) && chain.binding != self.binding {
            return false;
        }
        if chain.extensions.generation() == self.generation {
            return true;
        }
        let classes = chain.extensions.snapshot();
        let mut identities = self.versions.iter().filter_map(|version| version.identity.as_ref());
        // A copy can bring any class along.
        if chain.covers_copies()
            || chain.step_revisions(&classes) != self.steps
            || identities.any(|identity| classes.has_replaced_tables(identity))
        {
            return false;
        }
        self.generation = classes.generation();
        true
    }
}

impl Chain {
    pub(super) fn step_revisions(&self, classes: &Snapshot) -> Arc<[String]> {
        self.binding
            .filters
            .iter()
            .map(|filter| classes.revision(&filter.class, filter.config.as_ref()))
            .collect()
    }
}
