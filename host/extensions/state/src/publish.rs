//! Publication of this instance's changes: each becomes one generation. All methods block.

use std::collections::BTreeMap;
use std::io;
use std::time::SystemTime;

use weir_commit::{CommitId, Outcome, Proposal, SharedStore};
use weir_filter::{Binding, BindingStore};
use weir_registry::{ExtensionStore, SharedExtensions};
use weir_types::ClassName;

use crate::contents::Contents;
use crate::error::StateError;
use crate::replica::Replica;
use crate::{artifacts, tables};

impl SharedStore for Replica {
    fn refresh(&self) -> io::Result<()> {
        Self::refresh(self)
    }

    fn store(&self, proposal: &Proposal, announce: &dyn Fn(CommitId) -> io::Result<()>) -> io::Result<bool> {
        if !self.status.borrow().has_followed() {
            // The store may have lost generations, and must not get others in their place.
            Self::refresh(self)?;
        }
        proposal.classes.artifacts().try_for_each(|(sha256, bytes)| self.put_artifact(sha256, bytes))?;
        proposal
            .classes
            .new_contents()
            .chain(proposal.classes.renewed_contents())
            .try_for_each(|(id, content)| tables::put(&self.bucket, id, content))?;
        let mut is_current = false;
        let change = |contents: &mut Contents| {
            // In this order, because a generation counts as applied only after it is active.
            is_current = contents.has_same_choices(&self.generations.applied())
                && proposal.is_current()
                && proposal.classes.fits_tables(&contents.tables);
            if is_current { self.change(contents, proposal) } else { Ok(()) }
        };
        let stored = self.generations.update_announced(change, announce)?;
        match is_current {
            true => tables::delete(&self.bucket, proposal.classes.stale_contents()),
            false => tables::delete(&self.bucket, proposal.classes.new_contents().map(|(id, _)| id)),
        }
        self.apply(stored).map(|()| is_current).map_err(|error| match is_current {
            true => io::Error::other(format!(
                "the change was stored, but is not active on this instance yet: {error}"
            )),
            false => error,
        })
    }

    fn outcome(&self, id: CommitId) -> io::Result<Outcome> {
        let newest = self.generations.newest()?;
        Ok(id.outcome(newest.generation, newest.id_of(id.number)))
    }
}

impl Replica {
    /// Makes a proposal's changes, provided that all instances can follow them.
    fn change(&self, contents: &mut Contents, proposal: &Proposal) -> io::Result<()> {
        let (changes, needed_new_format) = (proposal.binding_changes(), contents.exceeds_released_format());
        let change_bindings = |bindings: &mut Vec<Binding>| {
            let mut all =
                BTreeMap::from_iter(bindings.drain(..).map(|binding| (binding.id(), Some(binding))));
            all.extend(changes.iter().map(|change| (change.id.clone(), change.binding.clone())));
            bindings.extend(all.into_values().flatten());
        };
        match contents.has_gaps || self.gaps.exist() {
            true => contents.change_bindings(SystemTime::now(), change_bindings),
            false => change_bindings(&mut contents.bindings),
        }
        contents.lister.clone_from(&proposal.lister);
        proposal.classes.apply_to(&mut contents.extensions)?;
        let had_tables = !contents.tables.is_empty();
        proposal.classes.apply_tables_to(&mut contents.tables);
        if !had_tables && !contents.tables.is_empty() {
            self.ensure_tables_are_supported()?;
        }

        if changes
            .iter()
            .filter_map(|change| change.binding.as_ref())
            .any(|binding| binding.required.is_some())
        {
            self.ensure_required_is_supported()?;
        }
        if !needed_new_format
            && contents.exceeds_released_format()
            && let Some(old) =
                self.survey()?.into_iter().find(|peer| peer.is_live() && peer.details.is_none())
        {
            return Err(StateError::NotUpgraded(old.instance.name).into());
        }
        // An instance that is unreachable may still follow the store.
        if let Some(class) = proposal.class_with_uses().filter(|_| !proposal.allows_mixed_state)
            && let Some(old) = self.survey()?.into_iter().find(|peer| !peer.is_atomic())
        {
            return Err(
                StateError::NotAtomic { instance: old.instance.name, class: class.to_string() }.into()
            );
        }
        Ok(())
    }

    /// Fails unless every known instance supports required bindings. One that is unreachable may still deliver.
    pub(crate) fn ensure_required_is_supported(&self) -> io::Result<()> {
        let other = self.survey()?.into_iter().find(|peer| !peer.supports_required_bindings());
        other.map_or(Ok(()), |peer| Err(StateError::LacksRequiredBindings(peer.instance.name).into()))
    }

    /// Stores the marks that this instance has restored, so that they outlast the generation that they come from.
    pub(crate) fn publish_repairs(&self) -> io::Result<()> {
        if !self.generations.applied().is_repaired {
            return Ok(());
        }
        self.apply(self.generations.update(|contents| {
            contents.is_repaired = false;
            Ok(())
        })?)
    }

    /// Publishes the outcomes of trials. They describe the bindings that this instance has, so after another commit they
    /// wait for the next poll.
    pub(crate) fn publish_outcomes(&self) -> io::Result<()> {
        let (applied, outcomes) = (self.generations.applied(), self.extensions().trial_outcomes());
        if outcomes.is_empty() {
            return Ok(());
        }
        self.apply(self.generations.update(|contents| {
            if contents.has_same_choices(&applied) {
                outcomes.apply(&mut contents.extensions);
            }
            Ok(())
        })?)
    }
}

impl ExtensionStore for Replica {
    fn refresh(&self) -> io::Result<()> {
        Self::refresh(self)
    }

    fn put_artifact(&self, sha256: &str, bytes: &[u8]) -> io::Result<()> {
        Ok(artifacts::put(&self.bucket, sha256, bytes)?)
    }

    fn update(
        &self,
        class: &ClassName,
        change: &dyn Fn(&mut SharedExtensions, bool) -> io::Result<()>,
    ) -> io::Result<u64> {
        let stored = self.generations.update(|contents| {
            let has_same_uses = contents.has_same_uses(&self.generations.applied(), class);
            change(&mut contents.extensions, has_same_uses)
        });
        Ok(stored?.generation)
    }
}

impl BindingStore for Replica {
    fn record_sent(&self, version: &str) {
        self.instances.record_sent(version);
    }

    fn is_sent_elsewhere(&self, version: &str) -> bool {
        self.instances.is_sent_elsewhere(version)
    }
}
