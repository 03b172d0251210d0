//! The one door: from bytes to the version in force.
//!
//! read whole and bounded → checksums → unchanged? → which form → open → describe → check class, kinds,
//! schema, configurations → keep on disk → swap. Whatever goes wrong before the swap leaves everything
//! as it was.

mod commit;
mod file;

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use parking_lot::MutexGuard;
use serde_json::Value;
use tracing::{debug, warn};

use super::config::config_key;
use super::door::read_whole;
use super::errors::RegisterError;
use super::info::{Inspection, Registered};
use super::key::{Checksums, ClassName, Key, Scope};
use super::schema::check_config_limits;
use super::table::{Entry, Origin};
use super::{Books, Door, Extensions, Source, no_config};
use crate::message::Field;
pub(super) use file::{Over, Refused};

/// What is to be registered, read and measured.
pub(super) struct Arrival {
    /// For whom.
    pub scope: Scope,
    pub bytes: Bytes,
    pub checksums: Checksums,
    pub origin: Origin,
    /// The class that the request named.
    pub declared: Option<ClassName>,
    /// The configuration that came along.
    pub config: Option<Arc<Value>>,
    /// It is taken without a trial, although it was taken back before, or refuses the configuration of a binding.
    pub force: bool,
}

impl Arrival {
    /// What it is registered under, as this class.
    fn key(&self, class: &ClassName) -> Key {
        Key { scope: self.scope.clone(), class: class.clone() }
    }
}

/// A refusal, and the class that it concerns as far as that is known.
pub(super) struct Failure {
    pub class: Option<ClassName>,
    /// Of the bytes of a file that was read.
    pub sha256: Option<String>,
    pub error: RegisterError,
}

impl Extensions {
    /// The one door. Reads, sniffs, checks and loads an artifact, and swaps it in. Of several at once
    /// for one class, the one that swaps last stays.
    ///
    /// Blocks while a component is compiled; call it off the async threads.
    ///
    /// # Errors
    /// Each leaves the version in force as it was, and is shown in [`list`](Self::list) (a refused file
    /// in [`refused`](Self::refused)).
    pub fn register(&self, source: Source) -> Result<Registered, RegisterError> {
        let Some(door) = &self.door else {
            return Err(RegisterError::Refused("this table holds built-in extensions only".to_owned()));
        };
        match source {
            Source::File(path) => self.register_file(door, &path),
            Source::Upload { ref class, .. } | Source::Group { ref class, .. } => {
                let scope = if let Source::Group { group, .. } = &source { group } else { &Scope::Installed };
                let key = Key { scope: scope.clone(), class: class.clone() };
                let result = self
                    .arrived(source)
                    .and_then(|(door, arrival)| self.admit(door, &arrival).map_err(|failure| failure.error));
                let books = self.books.lock();
                match &result {
                    Ok(registered) => self.forgive(&books, &key, &registered.sha256),
                    // It was told once, when that happened; clients send again and again.
                    Err(error @ RegisterError::TakenBack { .. }) => {
                        debug!(class = %key, %error, "upload not taken");
                    }
                    Err(error) => {
                        warn!(class = %key, %error, "upload refused{}", self.stays(Some(&key)));
                        self.note_error(&books, &key, &error.to_string(), None);
                    }
                }
                drop(books);
                result
            }
        }
    }

    /// An upload, measured, with what it declared of itself.
    pub(super) fn arrived(&self, source: Source) -> Result<(&Door, Arrival), RegisterError> {
        let Some(door) = &self.door else {
            return Err(RegisterError::Refused("this table holds built-in extensions only".to_owned()));
        };
        let (class, bytes, crc32, sha256, config, force, from) = match source {
            Source::Upload { class, bytes, crc32, sha256, config, force, from } => {
                (class, bytes, crc32, sha256, config, force, from)
            }
            Source::Group { group, class, bytes, from } => {
                let (checksums, origin) = (door.measure(&bytes, None, None)?, Origin::Upload(from));
                let (declared, config) = (Some(class), None);
                let arrival =
                    Arrival { scope: group, bytes, checksums, origin, declared, config, force: false };
                return Ok((door, arrival));
            }
            Source::File(_) => return Err(RegisterError::Refused("a file is not sent".to_owned())),
        };
        let checksums = door.measure(&bytes, crc32, sha256.as_deref())?;
        if let Some(Err(reason)) = config.as_ref().map(check_config_limits) {
            return Err(RegisterError::ConfigRefused { class, path: String::new(), reason });
        }
        let (origin, config) = (Origin::Upload(from), config.map(Arc::new));
        if config.is_some() && self.set_by_file(&class) {
            return Err(RegisterError::ConfigSetByFile { key: config_key(&class) });
        }
        let scope = Scope::Installed;
        Ok((door, Arrival { scope, bytes, checksums, origin, declared: Some(class), config, force }))
    }

    /// Opens an artifact and says what it is, without registering it.
    ///
    /// # Errors
    /// As [`register`](Self::register), as far as they concern the artifact alone.
    pub fn inspect(&self, path: &Path) -> Result<Inspection, RegisterError> {
        let Some(door) = &self.door else {
            return Err(RegisterError::Refused("this table holds built-in extensions only".to_owned()));
        };
        let bytes = read_whole(path, door.options.max_artifact_size)?;
        let checksums = Checksums::of(&bytes);
        let origin = Origin::File(path.to_owned());
        let form = door.form(&bytes, &origin, &Scope::Installed)?;
        let version = door.open(&bytes, &checksums, form, &origin, None)?;
        let description = version.description();
        let (reads, reads_note) = match version.configured(&no_config()) {
            Ok(configured) => (Some(Field::names(configured.reads())), None),
            Err(refusal) => (None, Some(refusal.to_string())),
        };
        Ok(Inspection {
            reads,
            reads_note,
            class: description.class.clone(),
            kinds: description.kinds.clone(),
            form,
            version: description.version.clone(),
            contract: description.contract.clone(),
            crc32: format!("{:08x}", checksums.crc32),
            sha256: checksums.sha256,
            size: checksums.size,
            schema: description.schema.clone(),
        })
    }

    /// What a refusal leaves as it is, for the end of a sentence; nothing if nothing of that key is in force.
    fn stays(&self, key: Option<&Key>) -> String {
        let entry = key.and_then(|key| self.entry_of(key)).filter(|entry| entry.opened.is_ok());
        entry.map_or_else(String::new, |entry| {
            format!("; version {} stays in force", entry.registration.in_force.version)
        })
    }

    /// From measured bytes to the swap.
    pub(super) fn admit(&self, door: &Door, arrival: &Arrival) -> Result<Registered, Failure> {
        let Arrival { scope, bytes, checksums, origin, declared, config, .. } = arrival;
        let expected = declared.clone().or_else(|| self.expected_of(origin));
        let failed = |error| Failure { class: expected.clone(), sha256: None, error };
        let form = door.form(bytes, origin, scope).map_err(failed)?;
        if let Some(class) = declared
            && let Some(registered) = self.unchanged(&arrival.key(class), checksums).map_err(failed)?
            && let Some(registered) = self.configure_unchanged(registered, config.as_ref()).map_err(failed)?
        {
            return Ok(registered);
        }
        if let Some(class) = &expected {
            // Nothing is compiled in vain, each time that it is sent.
            let key = arrival.key(class);
            let set = config.clone().or_else(|| self.config_set(&self.books.lock(), &key));
            self.check_taken_back(class, arrival, set.as_deref()).map_err(failed)?;
        }
        let permit = door.loads.take();
        // An equal artifact may have come into force while we waited for our turn.
        if let Some(class) = declared
            && let Some(registered) = self.unchanged(&arrival.key(class), checksums).map_err(failed)?
            && let Some(registered) = self.configure_unchanged(registered, config.as_ref()).map_err(failed)?
        {
            return Ok(registered);
        }
        let held = expected.as_ref().and_then(|class| self.held(&arrival.key(class), &checksums.sha256));
        // What another group has registered, and is open, is on disk.
        let (version, staged) = match held {
            Some(version) => (version, None),
            None => thread::scope(|scope| {
                // The disk takes about as long as opening what is compiled already.
                let stage = || door.store.stage(&checksums.sha256, bytes);
                let staging = thread::Builder::new().spawn_scoped(scope, stage);
                let version = door.open(bytes, checksums, form, origin, expected.as_ref())?;
                let staged =
                    staging.and_then(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
                Ok((Arc::new(version), Some(staged.map_err(RegisterError::Store)?)))
            })
            .map_err(failed)?,
        };
        drop(permit);
        let class = version.description().class.clone();
        if let Some(declared) = declared
            && *declared != class
        {
            let (declared, found) = (declared.clone(), class);
            return Err(failed(RegisterError::OtherClass { declared, found }));
        }
        self.commit(door, arrival, form, &version, staged).map_err(|error| Failure {
            class: Some(class),
            sha256: None,
            error,
        })
    }

    /// What was wrong with what came after these bytes is over once they are sent again and in force.
    fn forgive(&self, books: &MutexGuard<'_, Books>, key: &Key, sha256: &str) {
        if let Some(entry) = self.entry_of(key)
            && entry.last_error.is_some()
            && entry.registration.in_force.checksums.sha256 == sha256
        {
            let entry = Entry { last_error: None, ..Entry::clone(&entry) };
            self.edit(books, |table| table.put(entry));
        }
    }
}

impl Checksums {
    pub(super) fn registered(&self, class: ClassName, unchanged: bool, replaced: bool) -> Registered {
        Registered {
            class,
            crc32: format!("{:08x}", self.crc32),
            sha256: self.sha256.clone(),
            unchanged,
            replaced,
            configured: false,
            candidate: false,
        }
    }
}
