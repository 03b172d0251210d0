//! Proposals: private copies of the classes, the bindings and the lister.

use std::sync::Arc;

use weir_filter::control::Control;
use weir_filter::{Binding, BindingError, Bindings, Change};
use weir_listing::Listing;
use weir_registry::Draft;
use weir_types::TopicName;

use crate::ChosenLister;

/// The state after some changes. Change the classes first, because bindings are validated against them.
pub struct Proposal {
    /// The versions and configurations.
    pub classes: Draft,
    /// The lister. `None` is the configured one.
    pub lister: Option<ChosenLister>,
    bindings: Bindings,
    changes: Vec<Change>,
    before: Vec<Option<Binding>>,
    controls: Vec<Control>,
    base: Base,
}

/// What a proposal was copied from.
struct Base {
    bindings: Arc<Bindings>,
    generation: u64,
    listing: Arc<Listing>,
    lister: Option<ChosenLister>,
}

impl Proposal {
    /// A commit between the copies is noticed by [`is_current`](Self::is_current).
    pub(crate) fn new(live: &Arc<Bindings>, listing: &Arc<Listing>) -> Self {
        let classes = live.extensions().draft();
        let lister = chosen(listing);
        let bindings = live.draft(Some(&classes));
        let base = Base {
            bindings: Arc::clone(live),
            generation: bindings.generation(),
            listing: Arc::clone(listing),
            lister: lister.clone(),
        };
        Self {
            classes,
            lister,
            bindings,
            changes: Vec::new(),
            before: Vec::new(),
            controls: Vec::new(),
            base,
        }
    }

    /// Returns the bindings afterwards, whose chains use the classes afterwards. Only a reload may change them directly.
    pub fn bindings(&self) -> &Bindings {
        &self.bindings
    }

    /// See [`Bindings::change`].
    pub fn change_bindings(
        &mut self,
        changes: &[Change],
        known_topics: &[TopicName],
    ) -> Result<(), (usize, BindingError)> {
        self.before.extend(self.bindings.change(changes, known_topics)?);
        self.changes.extend_from_slice(changes);
        Ok(())
    }

    /// Sets the controls of some subscribers. An empty one is removed.
    pub fn set_controls(&mut self, mut controls: Vec<Control>) {
        controls.retain(|control| self.bindings.control(control.subscriber.clone()) != *control);
        self.bindings.replace_controls(self.bindings.controls().into_iter().chain(controls.iter().cloned()));
        self.controls.append(&mut controls);
    }

    /// Returns the controls that it has changed.
    pub(crate) fn control_changes(&self) -> &[Control] {
        &self.controls
    }

    /// Returns the changes of bindings so far.
    pub fn binding_changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the binding before each of those changes.
    pub fn bindings_before(&self) -> &[Option<Binding>] {
        &self.before
    }

    /// Returns whether it chooses another lister.
    pub fn changes_lister(&self) -> bool {
        self.lister != self.base.lister
    }

    fn changes_uses(&self) -> bool {
        self.changes_lister()
            || !self.controls.is_empty()
            || self.changes.iter().map(|change| &change.binding).ne(&self.before)
    }

    /// Returns whether it changes one class or group, and nothing else.
    pub fn changes_one_class(&self) -> bool {
        self.classes.class_change().is_some() && !self.changes_uses()
    }

    /// Returns whether it would change a shared state.
    pub(crate) fn is_shared(&self) -> bool {
        !self.is_empty() && (!self.changes_one_class() || self.classes.is_shared())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.classes.is_empty() && !self.changes_uses()
    }

    /// Returns whether this instance still has the state from which the proposal was made.
    pub fn is_current(&self) -> bool {
        let Base { bindings, generation, listing, lister } = &self.base;
        let is_same = || {
            bindings.generation() == *generation && chosen(listing) == *lister && self.classes.is_current()
        };
        bindings.extensions().snapshot_with(is_same).1
    }
}

fn chosen(listing: &Listing) -> Option<ChosenLister> {
    let choice = listing.choice();
    (!choice.is_configured)
        .then(|| ChosenLister { class: choice.class.clone(), config: choice.config.clone() })
}
