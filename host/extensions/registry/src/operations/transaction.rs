//! Transactions: changes of any number of classes, which take effect together with the bindings and the lister.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use serde_json::Value;
use tracing::{info, warn};

use super::publish::local;
use super::reload::Reload;
use crate::Registry;
use crate::entry::Entry;
use crate::lookup::TableChange;
use crate::persistence::FileRecord;
use crate::persistence::journal::{Rest, Write};
use crate::records::Registration;
use crate::shared::Local;
use crate::state::{State, Writer};

/// Changes whose versions are loaded, from a [`Draft`](crate::Draft) or from the shared state.
#[derive(Default)]
pub struct ClassChanges {
    pub(super) changes: Vec<Change>,
    /// The artifacts that are not stored yet, by digest.
    pub(super) artifacts: HashMap<String, Bytes>,
    pub(crate) tables: Vec<TableChange>,
    /// The contents of tables that are not stored yet, by id.
    pub(crate) contents: HashMap<String, Bytes>,
    pub(super) reload: Option<Reload>,
    /// Whether they come from the shared state.
    pub(super) is_adopted: bool,
}

/// A change to one class or group.
pub(super) struct Change {
    /// What it replaces.
    pub local: Local,
    pub entry: Option<Entry>,
    /// The class configuration, unless the configuration file sets it.
    pub config: Option<Arc<Value>>,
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
        let (state, writer) = (&self.state, self.state.lock());
        let is_current = |Change { local: before, .. }: &Change| {
            let now = local(state, &writer, &before.key);
            now.registration() == before.registration()
                && (&now.config, now.shares_config) == (&before.config, before.shares_config)
        };
        // Nothing else depends on a group's upload, so that is left to the next adoption.
        staged.changes.retain(|change| change.local.key.is_installed() || is_current(change));
        let is_unchanged = |change: &TableChange| {
            state.table.load().lookup.get(&change.name).map(|it| &it.record)
                == change.before.as_ref().map(|it| &it.record)
        };
        let is_current = staged.changes.iter().all(is_current)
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
    pub fn persist(&self, rest: &Rest<'_>) -> io::Result<()> {
        let Some(store) = self.state.loader.as_ref().map(|loader| &loader.store) else {
            return (rest.write)();
        };
        for (sha256, bytes) in &self.staged.artifacts {
            store.commit_artifact(store.stage(sha256, bytes)?)?;
        }
        self.staged.contents.iter().try_for_each(|(id, content)| store.write_table_content(id, content))?;
        let table = |it: &TableChange| {
            Write::Table(it.name.clone(), it.after.as_ref().map(|it| Box::new(it.record.clone())))
        };
        let writes =
            self.staged.changes.iter().flat_map(Change::writes).chain(self.staged.tables.iter().map(table));
        store.commit(writes.collect(), Some(rest))
    }

    /// Activates the changes. `swap_rest` runs just before, and must only swap pointers. A
    /// [snapshot](Registry::snapshot_with) sees the effects of both or of neither.
    pub fn activate(mut self, swap_rest: impl FnOnce()) {
        let changes = std::mem::take(&mut self.staged.changes);
        changes.iter().for_each(|change| self.note(change));
        let Self { state, mut writer, staged } = self;
        let old = changes.iter().filter_map(|change| change.local.registration());
        // A built-in has no artifact.
        let stale: HashSet<String> =
            old.flat_map(Registration::artifacts).filter(|it| !it.is_empty()).collect();

        let gate = state.gate.write();
        swap_rest();
        let has_changes = !changes.is_empty() || !staged.tables.is_empty() || staged.reload.is_some();
        let Some(loader) = state.loader.as_ref().filter(|_| has_changes) else { return };
        let reloaded = staged.reload.map(|reload| reload.install(&loader.options, &mut writer));
        writer.edit(|table| {
            for Change { local, entry, .. } in changes {
                local.registration().inspect(|old| table.remove(&old.key));
                entry.into_iter().for_each(|entry| table.put(entry));
            }
            reloaded.into_iter().flatten().for_each(|entry| table.put(entry));
            staged.tables.iter().for_each(|change| table.apply_lookup(change));
        });
        drop(gate);
        for change in &staged.tables {
            change.stale().for_each(|id| loader.store.delete_table_content(id));
            let [before, after] =
                [&change.before, &change.after].map(|it| it.as_ref().map(|it| &it.record.active.details));
            match after {
                None => info!(table = %change.name, "table removed"),
                Some(new) if before != after => {
                    info!(table = %change.name, new.sha256, new.rows, "table activated");
                }
                Some(_) => {}
            }
        }
        writer.sweep_and_notify(loader, &Vec::from_iter(stale));
    }

    /// Logs a change, and updates what the writer knows of configurations and files.
    fn note(&mut self, Change { local, entry, config }: &Change) {
        let (old, new) = (local.registration(), entry.as_ref().map(|entry| &entry.registration));
        let (class, writer) = (&local.key.class, &mut self.writer);
        let source = if self.staged.is_adopted { " through the shared state" } else { "" };
        match (old, entry) {
            (Some(old), None) => info!(class = %old.key, "extension removed{source}"),
            (_, Some(Entry { registration: Registration { key, active, .. }, opened, .. }))
                if old.is_none_or(|old| old.active != *active) =>
            {
                // An adoption has enrolled its versions when it loaded them.
                opened.iter().filter(|_| !self.staged.is_adopted).for_each(|it| self.state.enroll(key, it));
                let (version, sha256) = (&active.version, &active.checksums.sha256);
                info!(class = %key, version, sha256, origin = %active.origin, "extension activated{source}");
            }
            _ => {}
        }
        if *config != local.config {
            writer.set_config(class, config.clone());
            info!(%class, "extension configured{source}");
        }
        match (old, new) {
            _ if !local.key.is_installed() => {}
            (_, None) => old.into_iter().for_each(|_| writer.files.class_removed(class)),
            (None, Some(_)) => writer.files.class_registered(class),
            (Some(old), Some(new)) => {
                let sha256 = &old.active.checksums.sha256;
                let (Some(record), Some(loader)) = (new.rollback_of(sha256), &self.state.loader) else {
                    return;
                };
                let reason = format!("version {} was rolled back: {}", record.version, record.reason);
                let artifact = FileRecord { sha256: sha256.clone(), class: class.clone() };
                writer.files.reject_rolled_back(&artifact, &reason, SystemTime::now());
                if let Err(error) = writer.files.save(&loader.store) {
                    warn!(%class, %error, "failed to persist the list of rejected files");
                }
            }
        }
    }
}

impl Change {
    fn writes(&self) -> impl Iterator<Item = Write> {
        let Self { local, entry, config } = self;
        let (old, new) = (local.registration(), entry.as_ref().map(|entry| &entry.registration));
        let is_stored = entry.as_ref().is_some_and(|entry| !entry.is_built_in());
        [
            (*config != local.config)
                .then(|| Write::Configure(local.key.class.clone(), config.as_deref().cloned())),
            new.filter(|_| is_stored && new != old).map(|new| Write::Register(Box::new(new.clone()))),
            old.filter(|old| new.is_none_or(|new| new.key != old.key))
                .map(|old| Write::Remove(old.key.clone())),
        ]
        .into_iter()
        .flatten()
    }
}
