//! Transactions: changes of any number of classes, which take effect together with the bindings and the lister.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use serde_json::Value;
use tracing::{info, warn};

use super::change::{Cause, Change};
use super::reload::Reload;
use crate::Registry;
use crate::entry::Entry;
use crate::loader::ArtifactLoader;
use crate::lookup::TableChange;
use crate::persistence::journal::{Rest, Write};
use crate::persistence::{FileRecord, StagedArtifact};
use crate::records::{Registration, RollbackRecord};
use crate::state::{State, Writer};

/// Changes whose versions are loaded, from a [`Draft`](crate::Draft) or from the shared state.
#[derive(Default)]
pub struct ClassChanges {
    pub(super) changes: Vec<Change>,
    /// The artifacts that are not stored yet, by digest.
    pub(super) artifacts: HashMap<String, NewArtifact>,
    pub(crate) tables: Vec<TableChange>,
    /// The contents of tables that are not stored yet, by id.
    pub(crate) contents: HashMap<String, Bytes>,
    pub(super) reload: Option<Reload>,
    /// A plugin file, and what has been loaded from it.
    pub(super) loaded_file: Option<(PathBuf, FileRecord)>,
    /// The shared rollback that this file [lifts](crate::reactivation).
    pub(super) lifted: Option<RollbackRecord>,
    pub(super) warnings: Vec<String>,
    pub(super) cause: Cause,
}

pub(super) struct NewArtifact {
    pub bytes: Bytes,
    /// The bytes on disk, if they were written without the lock.
    pub staged: Option<StagedArtifact>,
}

/// The exclusive right to change the registry. Dropping it changes nothing in memory.
pub struct Transaction<'a> {
    state: &'a State,
    writer: Writer<'a>,
    staged: ClassChanges,
}

impl Registry {
    /// Waits for other writers. Returns `None` if one of the classes has changed since `staged` was prepared.
    pub fn begin(&self, mut staged: ClassChanges) -> Option<Transaction<'_>> {
        let state = &self.state;
        let precedence = state.take_precedence();
        let writer = state.lock();
        drop(precedence);
        if staged.cause == Cause::Adoption {
            // Nothing else depends on a group's upload, so that is left to the next adoption.
            staged
                .changes
                .retain(|change| change.local.key.is_installed() || change.is_current(state, &writer));
        }
        let is_unchanged = |change: &TableChange| {
            state.classes.load().lookup.get(&change.name).map(|now| &now.record)
                == change.before.as_ref().map(|before| &before.record)
        };
        let is_current = staged.changes.iter().all(|change| change.is_current(state, &writer))
            && staged.tables.iter().all(is_unchanged)
            && staged.reload.as_ref().is_none_or(|reload| reload.generation == self.generation());
        is_current.then_some(Transaction { state, writer, staged })
    }

    /// Passes the [`Rest`] of a commit that a crash has interrupted to `write`, which returns whether it has stored it.
    /// Call this at startup, before reading what the rest may change.
    pub fn finish_commit(&self, write: impl FnOnce(&Value) -> io::Result<bool>) -> io::Result<()> {
        self.state.loader.as_ref().map_or(Ok(()), |loader| loader.store.finish_commit(write))
    }
}

impl Transaction<'_> {
    /// Stores the changes and `rest`, so that a startup finds both or neither.
    pub fn persist(&mut self, rest: Option<&Rest<'_>>) -> io::Result<()> {
        let Some(ArtifactLoader { store, .. }) = &self.state.loader else {
            return rest.map_or(Ok(()), |rest| (rest.write)());
        };
        for (sha256, NewArtifact { bytes, staged }) in self.staged.artifacts.drain() {
            let runs_it = |entry: &Arc<Entry>| entry.sha256() == sha256 && entry.opened.is_ok();
            match staged {
                Some(staged) => store.commit_artifact(staged)?,
                None if self.state.classes.load().entries().any(runs_it) => {}
                None => store.commit_artifact(store.stage(&sha256, &bytes)?)?,
            }
        }
        for (id, content) in &self.staged.contents {
            store.write_table_content(id, content)?;
        }
        let mut writes = Vec::from_iter(self.staged.changes.iter().flat_map(Change::writes));
        for TableChange { name, after, .. } in &self.staged.tables {
            writes
                .push(Write::Table(name.clone(), after.as_ref().map(|entry| Box::new(entry.record.clone()))));
        }
        store.commit(writes, rest)
    }

    /// Activates the changes. `swap_rest` runs just before, and must only swap pointers. A
    /// [snapshot](Registry::snapshot_with) sees the effects of both or of neither.
    pub fn activate(self, swap_rest: impl FnOnce()) {
        let use_changes = &self.state.use_changes;
        self.swap(|| {
            swap_rest();
            use_changes.fetch_add(1, Ordering::Release);
        });
    }

    /// Activates changes that leave the bindings and the lister as they are.
    pub(super) fn activate_classes(self) {
        self.swap(|| {});
    }

    fn swap(mut self, swap_rest: impl FnOnce()) {
        self.update_files();
        let Self { state, mut writer, staged } = self;
        let ClassChanges { changes, tables, reload, warnings, cause, .. } = staged;
        for warning in warnings {
            warn!("{warning}");
        }
        let has_changes = !changes.is_empty() || !tables.is_empty() || reload.is_some();
        let is_visible = !changes.iter().all(Change::only_moves) || !tables.is_empty() || reload.is_some();
        let mut replaced_artifacts = HashSet::new();
        for change in &changes {
            change.log(cause);
            replaced_artifacts
                .extend(change.local.registration().into_iter().flat_map(Registration::artifacts));
            if change.config != change.local.config {
                writer.set_config(&change.local.key.class, change.config.clone());
            }
            if let Some(Entry { registration, opened: Ok(version), .. }) = &change.entry {
                state.enroll(&registration.key, version);
            }
            if cause == Cause::FailedTrial {
                state.trials.count_rollback();
            }
        }

        let gate = state.gate.write();
        swap_rest();
        if !has_changes {
            return;
        }
        let reloaded = match (reload, &state.loader) {
            (Some(reload), Some(loader)) => reload.install(&loader.options, &mut writer),
            _ => Vec::new(),
        };
        writer.edit(|classes| {
            for old in changes.iter().filter_map(|change| change.local.registration()) {
                classes.remove(&old.key);
            }
            for entry in changes.into_iter().filter_map(|change| change.entry).chain(reloaded) {
                classes.put(entry);
            }
            for change in &tables {
                classes.apply_lookup(change);
            }
        });
        drop(gate);

        for change in &tables {
            log_table(change);
        }
        if let Some(ArtifactLoader { store, .. }) = &state.loader {
            for id in tables.iter().flat_map(TableChange::stale) {
                store.delete_table_content(id);
            }
            for sha256 in &replaced_artifacts {
                // A built-in has no artifact.
                if !sha256.is_empty() && !state.classes.load().references_artifact(sha256) {
                    store.delete_artifact(sha256);
                }
            }
        }
        if is_visible {
            writer.notify();
        }
    }

    /// Updates what the writer knows of the plugin files.
    fn update_files(&mut self) {
        let files = &mut self.writer.files;
        let mut must_save = false;
        for change in self.staged.changes.iter().filter(|change| change.local.key.is_installed()) {
            let class = &change.local.key.class;
            match (&change.local.entry, &change.entry) {
                (Some(_), None) => {
                    must_save |= files.class_removed(class);
                    if self.staged.cause == Cause::Request {
                        files.reactivations.class_removed(class);
                    }
                }
                (None, Some(_)) => {
                    files.class_registered(class);
                    files.reactivations.class_registered(class, self.staged.lifted.take());
                }
                _ => {}
            }
            if let Some(rollback) = change.rollback() {
                let reason = format!("version {} was rolled back: {}", rollback.version, rollback.reason);
                let artifact = FileRecord { sha256: rollback.checksums.sha256.clone(), class: class.clone() };
                files.reject_rolled_back(&artifact, &reason, SystemTime::now());
                must_save = true;
            }
        }
        if let Some((path, record)) = self.staged.loaded_file.take() {
            files.record_loaded(&path, record);
            self.writer.clear_file_rejection(&path);
            must_save = true;
        }
        if must_save
            && let Some(loader) = &self.state.loader
            && let Err(error) = self.writer.files.save(&loader.store)
        {
            // After a restart, the files are read again. One that was rolled back is still not activated.
            warn!(%error, "failed to persist the digests of the plugin files");
        }
    }
}

fn log_table(TableChange { name, before, after }: &TableChange) {
    let old = before.as_ref().map(|entry| &entry.record.active.details);
    match after.as_ref().map(|entry| &entry.record.active.details) {
        None => info!(table = %name, "table removed"),
        Some(new) if old != Some(new) => info!(table = %name, new.sha256, new.rows, "table activated"),
        Some(_) => {}
    }
}
