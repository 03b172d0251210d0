//! Replacement of the configuration file's settings for classes. Everything is loaded and checked before anything changes.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Value;
use weir_types::ClassName;

use super::draft::Draft;
use super::restore::load_entry;
use crate::candidate::Candidate;
use crate::entry::Entry;
use crate::options::{ClassSections, Options};
use crate::records::VersionRecord;
use crate::schema::check_config_limits;
use crate::state::{State, Writer};
use crate::version::Version;

/// New settings, and the classes as they will be with them.
pub(super) struct Reload {
    sections: ClassSections,
    /// The generation from which it was prepared.
    pub generation: u64,
    configs: Vec<(ClassName, Option<Arc<Value>>)>,
    entries: Vec<Entry>,
}

impl Draft {
    /// Replaces the configuration file's settings, and loads the classes for which they differ. Blocks.
    ///
    /// # Errors
    /// Returns a class that would stop working, and why.
    pub fn reload(&mut self, sections: ClassSections) -> Result<(), (ClassName, String)> {
        let state = &self.live.state;
        let generation = self.base.generation();
        let old = &state.loader.as_ref().expect("a server's registry has a loader").options;
        let new = Options { classes: sections.clone(), ..Options::clone(old) };
        let classes: BTreeSet<ClassName> =
            old.classes.0.load().keys().chain(sections.0.load().keys()).cloned().collect();
        let mut reload = Reload { sections, generation, configs: Vec::new(), entries: Vec::new() };
        for class in classes {
            let has_new_limits = new.limits_of(Some(&class)) != old.limits_of(Some(&class));
            if has_new_limits || new.config_of(&class) != old.config_of(&class) {
                reload.add(state, &new, &class, has_new_limits).map_err(|reason| (class, reason))?;
            }
        }
        self.show(reload.entries.iter());
        self.staged.reload = Some(reload);
        Ok(())
    }
}

impl Reload {
    /// Activates the settings, and returns the entries for the table.
    pub(super) fn install(self, options: &Options, writer: &mut Writer<'_>) -> Vec<Entry> {
        options.classes.0.store(self.sections.0.load_full());
        for (class, config) in self.configs {
            writer.set_config(&class, config);
        }
        self.entries
    }

    fn add(
        &mut self,
        state: &State,
        new: &Options,
        class: &ClassName,
        has_new_limits: bool,
    ) -> Result<(), String> {
        let loader = state.loader().map_err(|error| error.to_string())?;
        let in_file = new.config_of(class).map(Arc::new);
        in_file.as_deref().map_or(Ok(()), check_config_limits)?;
        let config = match &in_file {
            Some(config) => Some(Arc::clone(config)),
            None if !state.set_by_file(class) => state.lock().configs.get(class).cloned(),
            // This instance has not followed the shared configuration, which would apply again.
            None if state.sharing.get().is_some() => {
                return Err("with gateway.state, removing its config needs a restart".to_owned());
            }
            None => loader.store.config(class).map_err(|error| error.to_string())?.map(Arc::new),
        };
        // Groups with the same artifact share its version.
        let loaded = RefCell::new(HashMap::<String, Arc<Version>>::new());
        let table = Arc::clone(&state.classes.load());
        for old in table.entries().filter(|entry| entry.class() == class) {
            let key = &old.registration.key;
            if let Some(version) = old.opened.as_ref().ok().filter(|_| !has_new_limits || old.is_built_in()) {
                loaded.borrow_mut().insert(old.sha256().to_owned(), Arc::clone(version));
            }
            let open = |record: &VersionRecord| {
                let sha256 = &record.checksums.sha256;
                if !loaded.borrow().contains_key(sha256) {
                    let version = loader.reopen_under(new, key, record)?;
                    state.enroll(key, &version);
                    loaded.borrow_mut().insert(sha256.clone(), Arc::new(version));
                }
                Ok(Arc::clone(&loaded.borrow()[sha256]))
            };
            let mut registration = old.registration.clone();
            // The file's configuration is never rolled back.
            if in_file.is_some() {
                registration.previous_config = None;
            }
            let own_config = if key.is_installed() { &config } else { &in_file };
            let mut entry = load_entry(state, registration, own_config.clone(), &open);
            entry.candidate = entry.registration.candidate.clone().map(|stored| {
                let opened = open(&stored.record);
                Candidate::new(class.clone(), stored, opened, own_config.as_ref())
            });
            let is_needed = own_config.is_some()
                || old.default.is_ok() && (state.needs_config(class) || !key.is_installed());
            match (&entry.opened, &entry.default) {
                (Err(reason), _) if old.opened.is_ok() => {
                    return Err(format!("{key} would not load: {reason}"));
                }
                (Ok(_), Err(rejection)) if is_needed => {
                    return Err(format!("{key} rejects its configuration: {rejection}"));
                }
                _ => self.entries.push(entry),
            }
        }
        self.configs.push((class.clone(), config));
        Ok(())
    }
}
