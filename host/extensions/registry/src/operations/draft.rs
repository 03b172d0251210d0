//! Drafts: what the registry would be after some changes. Checks and dry runs read a draft, and a commit activates it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::{error, warn};
use weir_model::AuditRecord;
use weir_model::recording::{Evidence, Recorder};
use weir_types::{ClassName, Key};

use super::change::{Cause, Change};
use super::publish::{local, replace_in, round_times};
use super::transaction::{ClassChanges, NewArtifact};
use crate::audit::{ClassChange, fingerprint};
use crate::entry::Entry;
use crate::shared::{Local, SharedExtension, SharedExtensions};
use crate::source::IncomingArtifact;
use crate::state::ClassUsage;
use crate::{Registry, Snapshot};

/// A copy of a registry that shares its loaded versions.
pub struct Draft {
    pub(crate) live: Arc<Registry>,
    pub(crate) base: Snapshot,
    pub(crate) staged: ClassChanges,
    /// The audit record of an automatic change.
    pub(super) record: Option<AuditRecord>,
    /// See [`State::use_changes`](crate::state::State::use_changes).
    use_changes: u64,
    /// The uses against which a class has been checked. A program that embeds weir changes them without a transaction.
    checked_uses: Vec<(ClassName, Option<ClassUsage>)>,
    copy: Arc<Registry>,
}

impl Registry {
    /// Starts a draft.
    pub fn draft(self: &Arc<Self>) -> Draft {
        let (base, use_changes) = self.snapshot_with(|| self.state.use_changes.load(Ordering::Acquire));
        let copy = Self::with_builtins(Vec::new());
        copy.state.lock().swap(|table| table.clone_from(&base.classes));
        let draft = Draft {
            live: Arc::clone(self),
            base,
            staged: ClassChanges::default(),
            record: None,
            use_changes,
            checked_uses: Vec::new(),
            copy,
        };
        let entries = draft.base.classes.entries().map(Arc::as_ref);
        draft.show(entries.filter(|entry| entry.trial.is_some() || entry.candidate.is_some()));
        draft
    }

    /// Returns the digest and the signature of a class's active version, if that was uploaded.
    pub fn upload_of(&self, class: &ClassName) -> Option<(String, Option<String>)> {
        let entry =
            self.state.classes.installed(class).filter(|entry| entry.registration.active.is_upload())?;
        Some((entry.sha256().to_owned(), entry.registration.active.signature.as_deref().map(str::to_owned)))
    }
}

impl Draft {
    /// Returns the registry with the changes so far.
    pub fn registry(&self) -> &Arc<Registry> {
        &self.copy
    }

    /// Puts entries into the copy. A dry run must not count for their trials and candidates.
    pub(super) fn show<'a>(&self, entries: impl Iterator<Item = &'a Entry>) {
        self.copy.state.lock().swap(|table| {
            for entry in entries {
                table.put(Entry { trial: None, candidate: None, ..entry.clone() });
            }
        });
    }

    /// Returns an entry with the changes so far.
    pub(super) fn entry(&self, key: &Key) -> Option<Entry> {
        match self.staged.changes.iter().find(|change| change.local.key == *key) {
            Some(change) => change.entry.clone(),
            None => self.base.classes.get(key).map(|entry| Entry::clone(entry)),
        }
    }

    /// Adds or replaces an entry.
    pub(super) fn set(&mut self, mut entry: Entry) {
        let is_sharing = self.live.state.sharing.get().is_some();
        if is_sharing {
            round_times(&mut entry.registration);
        }
        self.show([&entry].into_iter());
        let local = self.unstage(&entry.registration.key);
        let config = entry.config.clone().filter(|_| local.shares_config);
        let before = local.shared_part();
        let after = SharedExtension::of(&local.key, Some(&entry.registration), config.as_deref());
        let unpublished = local.registration().and_then(|old| old.unpublished.clone());
        entry.registration.unpublished = match self.staged.cause {
            _ if !is_sharing || before == after => unpublished,
            Cause::Request | Cause::Adoption => None,
            // The first file of a class has only taken over what is shared.
            Cause::Automatic if local.entry.is_none() => None,
            Cause::Automatic | Cause::FailedTrial => {
                unpublished.or_else(|| Some(local.trial_base(before.as_ref())))
            }
            Cause::Upkeep => unpublished,
        };
        self.staged.changes.push(Change { local, entry: Some(entry), config });
    }

    /// Removes an entry. Only a request also removes the configuration of its class, unless other instances keep the class.
    pub(super) fn unset(&mut self, key: &Key) {
        self.copy.state.lock().swap(|table| table.remove(key));
        let local = self.unstage(key);
        let is_from_file = local.registration().is_some_and(|old| !old.active.is_upload());
        let stays_elsewhere = is_from_file && self.live.state.sharing.get().is_some();
        let config = local.config.clone().filter(|_| self.staged.cause != Cause::Request || stays_elsewhere);
        self.staged.changes.push(Change { local, entry: None, config });
    }

    /// Drops any change of a key, and returns what the draft has started from.
    fn unstage(&mut self, key: &Key) -> Local {
        self.staged.changes.retain(|change| change.local.key != *key);
        let state = &self.live.state;
        Local { entry: self.base.classes.occupant(key), ..local(state, &state.lock(), key) }
    }

    pub(super) fn add_artifact(&mut self, incoming: &IncomingArtifact) {
        let artifact =
            NewArtifact { bytes: incoming.bytes.clone(), staged: incoming.loading.staged.lock().take() };
        self.staged.artifacts.insert(incoming.checksums.sha256.clone(), artifact);
    }

    /// Makes the commit depend on the uses that a class has now.
    pub(super) fn rely_on_uses(&mut self, class: &ClassName) {
        self.checked_uses.push((class.clone(), self.live.state.usage_of(class)));
    }

    fn only_change(&self) -> Option<&Change> {
        match &self.staged.changes[..] {
            [only] if self.staged.tables.is_empty() => Some(only),
            _ => None,
        }
    }

    /// Describes the change, if it is that of one class or group and no table.
    pub fn class_change(&self) -> Option<ClassChange> {
        let Change { local, entry, config } = self.only_change()?;
        Some(ClassChange {
            changes_config: local.shares_config && local.config != *config,
            key: local.key.clone(),
            before: local.entry.as_ref().map(|old| old.sha256().to_owned()),
            after: entry.as_ref().map(|new| new.sha256().to_owned()),
            candidate: entry.as_ref().and_then(|new| Some(new.candidate.as_ref()?.sha256().to_owned())),
        })
    }

    /// Returns what the requester must be told: the rolled-back versions that it activates without force.
    pub fn warnings(&self) -> &[String] {
        &self.staged.warnings
    }

    /// Returns the key if only a RocketMQ group changes. That conflicts only with other changes of the same group.
    pub fn group(&self) -> Option<&Key> {
        Some(&self.only_change()?.local.key).filter(|key| !key.is_installed())
    }

    /// Returns whether it changes a class for the other instances too.
    pub fn is_shared(&self) -> bool {
        self.live.state.sharing.get().is_some() && self.staged.changes.iter().any(Change::is_shared)
    }

    /// Returns whether it changes nothing that is stored.
    pub fn is_empty(&self) -> bool {
        self.staged.changes.is_empty() && self.staged.tables.is_empty()
    }

    /// Returns the classes that exist before and after, with another version or configuration.
    pub fn replaced(&self) -> impl Iterator<Item = &ClassName> {
        self.staged
            .changes
            .iter()
            .filter(|change| change.local.entry.is_some())
            .filter_map(|change| Some(change.entry.as_ref()?.class()))
    }

    /// Returns the installed classes that it removes.
    pub fn removed(&self) -> impl Iterator<Item = &ClassName> {
        let removals = self.staged.changes.iter().filter(|change| change.entry.is_none());
        removals.map(|change| &change.local.key).filter(|key| key.is_installed()).map(|key| &key.class)
    }

    /// Returns whether what it depends on is unchanged: its group, or else the installed classes and the tables.
    pub fn is_current(&self) -> bool {
        let base = &self.base.classes;
        let now = self.live.state.classes.load();
        let is_same = |key: &Key| match (base.occupant(key), now.occupant(key)) {
            (Some(old), Some(new)) => Arc::ptr_eq(&old, &new) || old.is_same_as(&new),
            (old, new) => old.is_none() && new.is_none(),
        };
        if let Some(group) = self.group() {
            return is_same(group);
        }
        let keys = base.entries().chain(now.entries()).map(|entry| &entry.registration.key);
        keys.filter(|key| key.is_installed()).all(is_same) && self.fits_tables(&self.live.shared_tables())
    }

    fn has_same_uses(&self) -> bool {
        let state = &self.live.state;
        state.use_changes.load(Ordering::Acquire) == self.use_changes
            && self.checked_uses.iter().all(|(class, usage)| state.usage_of(class) == *usage)
    }

    /// Stores and activates the change of one class on this instance. Returns false, and does nothing, if the state has
    /// changed since the draft was made. The caller [finishes](Recorder::finish) the records.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn try_commit(mut self, recorder: &dyn Recorder) -> io::Result<bool> {
        let evidence =
            self.only_change().map_or(Evidence::None, |Change { local, entry, .. }| Evidence::Class {
                key: local.key.to_string(),
                fingerprint: entry.as_ref().map(|new| fingerprint(&new.registration, new.config.as_deref())),
            });
        let cause = self.staged.cause;
        let is_independent = self.group().is_some();
        let changes = self.take_changes();
        let Some(mut transaction) = self.live.begin(changes) else { return Ok(false) };
        if !(is_independent || (self.is_current() && self.has_same_uses())) {
            return Ok(false);
        }
        match recorder.announce(evidence) {
            Err(error) if cause != Cause::Request => {
                error!(%error, "an automatic change may get no audit record");
            }
            announced => announced?,
        }
        match transaction.persist(None) {
            Err(error) if cause == Cause::Upkeep => {
                warn!(%error, "failed to persist a change; it lasts only until the next startup");
            }
            persisted => persisted?,
        }
        transaction.activate_classes();
        Ok(true)
    }

    /// Activates the change of one class that the shared state has stored, with the version that is loaded already. Returns
    /// false if the class has changed meanwhile or the disk fails, which leaves that to the [adoption](Registry::adopt).
    ///
    /// # Errors
    /// Fails instead for the removal of a plugin file's class, which no adoption makes.
    pub fn activate_stored(mut self) -> io::Result<bool> {
        let removed = self.only_change().filter(|change| change.entry.is_none());
        let removes_file =
            removed.and_then(|change| change.local.registration()).is_some_and(|old| !old.active.is_upload());
        let changes = self.take_changes();
        let activate = || {
            let mut transaction = self
                .live
                .begin(changes)
                .ok_or_else(|| io::Error::other("the class has just changed; try again"))?;
            transaction.persist(None)?;
            transaction.activate_classes();
            Ok(())
        };
        match activate() {
            Err(error) if removes_file => Err(error),
            activated => Ok(activated.is_ok()),
        }
    }

    /// Returns the new artifacts, with their digests.
    pub fn artifacts(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.staged.artifacts.iter().map(|(sha256, artifact)| (sha256.as_str(), &artifact.bytes[..]))
    }

    /// Makes the changes in a generation of the shared state.
    ///
    /// # Errors
    /// Fails if this instance does not have that generation's version of a class that changes.
    pub fn apply_to(&self, shared: &mut SharedExtensions) -> io::Result<()> {
        for change in &self.staged.changes {
            replace_in(shared, &self.live.state.lock(), &change.local, change.shared_part())?;
        }
        Ok(())
    }

    /// Takes the changes out, for [`Registry::begin`].
    pub fn take_changes(&mut self) -> ClassChanges {
        std::mem::take(&mut self.staged)
    }
}
