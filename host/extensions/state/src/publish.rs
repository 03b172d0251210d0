//! Publication of this instance's changes: each becomes one generation. All methods block.

use std::collections::BTreeMap;
use std::io;
use std::time::SystemTime;

use weir_commit::{CommitId, Outcome, Proposal, SharedStore};
use weir_filter::{Binding, BindingStore};
use weir_model::recording::Recorder;

use crate::contents::Contents;
use crate::replica::Replica;
use crate::{artifacts, format, tables};

impl SharedStore for Replica {
    fn refresh(&self) -> io::Result<()> {
        Self::refresh(self)
    }

    fn generation(&self) -> u64 {
        self.generations.applied().generation
    }

    fn check(&self, proposal: &Proposal) -> io::Result<()> {
        let applied = self.generations.applied();
        let mut next = Contents::clone(&applied);
        // A proposal that does not fit this generation is made again before it is stored.
        let Ok(()) = self.change(&mut next, proposal) else { return Ok(()) };
        format::check(format::ADDITIONS, &applied, &next, || self.instances.serving())
    }

    fn store(&self, proposal: Proposal, recorder: &dyn Recorder) -> io::Result<Option<u64>> {
        if !self.status.borrow().has_followed() {
            // The store may have lost generations, and must not get others in their place.
            Self::refresh(self)?;
        }
        let classes = &proposal.classes;
        for (sha256, bytes) in classes.artifacts() {
            artifacts::put(&self.bucket, sha256, bytes)?;
        }
        for (id, content) in classes.new_contents().chain(classes.renewed_contents()) {
            tables::put(&self.bucket, id, content)?;
        }
        // No generation is applied between the checks and the activation.
        let mut applied = self.applied.lock();
        // A plugin file or a trial may have changed the registry since the last adoption.
        self.apply_locked(&mut applied, self.generations.applied())?;
        let mut is_current = false;
        let change = |newest: &Contents, next: &mut Contents| {
            is_current = self.is_made_from(&proposal, newest);
            if !is_current {
                return Ok(());
            }
            self.change(next, &proposal)?;
            format::check(format::ADDITIONS, newest, next, || self.instances.serving())
        };
        let (own, stored) = self.generations.update_recorded(change, recorder)?;
        if !is_current {
            tables::delete(&self.bucket, classes.new_contents().map(|(id, _)| id));
            self.apply_locked(&mut applied, stored)?;
            return Ok(None);
        }
        tables::delete(&self.bucket, classes.stale_contents());
        applied.written = stored.generation;
        let is_active = proposal.changes_one_class() && proposal.classes.activate_stored()?;
        match self.apply_locked(&mut applied, stored) {
            Err(error) if !is_active => Err(io::Error::other(format!(
                "the change was stored, but is not active on this instance yet: {error}"
            ))),
            // The next poll reports a failure to follow the changes of others.
            _ => Ok(Some(own)),
        }
    }

    fn outcome(&self, id: CommitId) -> io::Result<Outcome> {
        let newest = self.generations.newest()?;
        Ok(id.outcome(newest.generation, newest.id_of(id.number)))
    }
}

impl Replica {
    /// Returns whether a generation and this instance still have all that a proposal depends on.
    fn is_made_from(&self, proposal: &Proposal, contents: &Contents) -> bool {
        let applied = self.generations.applied();
        match proposal.classes.group() {
            Some(group) => {
                contents.extensions.agrees_on(&applied.extensions, group) && proposal.classes.is_current()
            }
            None => {
                contents.has_same_choices(&applied)
                    && proposal.is_current()
                    && proposal.classes.fits_tables(&contents.tables)
            }
        }
    }

    /// Makes a proposal's changes.
    fn change(&self, contents: &mut Contents, proposal: &Proposal) -> io::Result<()> {
        proposal.classes.apply_to(&mut contents.extensions)?;
        if !proposal.changes_one_class() {
            self.change_choices(contents, proposal);
        }
        contents.has_views =
            contents.bindings.iter().any(|binding| proposal.bindings().is_known_view(binding));
        Ok(())
    }

    fn change_choices(&self, contents: &mut Contents, proposal: &Proposal) {
        let changes = proposal.binding_changes();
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
        contents.controls = proposal.bindings().controls();
        contents.lister.clone_from(&proposal.lister);
        proposal.classes.apply_tables_to(&mut contents.tables);
    }

    /// Publishes the outcomes of trials. They describe the bindings that this instance has, so after another commit they
    /// wait for the next poll.
    pub(crate) fn publish_outcomes(&self) -> io::Result<()> {
        let applied = self.generations.applied();
        let outcomes = self.extensions().trial_outcomes();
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

impl BindingStore for Replica {
    fn record_sent(&self, version: &str) {
        self.instances.record_sent(version);
    }

    fn is_sent_elsewhere(&self, version: &str) -> bool {
        self.instances.is_sent_elsewhere(version)
    }
}
