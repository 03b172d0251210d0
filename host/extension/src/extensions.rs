//! The one door and the one table: artifacts come in by [`Extensions::register`], and whoever calls an
//! extension finds the one in force here.
//!
//! Readers take one atomic load and never wait. Whoever changes the table opens, describes and
//! configures first, under no lock, and only then takes the writer's lock to write the change down and
//! to swap the table. Two changes of one key that overlap are both made, the later swap last; if what a
//! change was checked against is gone by then, it is checked again.
//!
//! In `extensions/`: the nouns (`key`), what is kept (`durable`), what an artifact is held to (`door`), what a
//! version is (`version`, `configurations`, `schema`, `times`, `totals`), the table of them (`table`), the trial of a
//! new one (`trial`), the drop folder (`files`), what the configuration file takes them for (`fit`), what judges beside
//! (`candidate`), and those that change it: `register`, `beside`, `rollback`, `config`, `withdraw`. What RocketMQ groups
//! register for themselves goes the same way, under keys of their own (`groups`, `reference`).

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tracing::{error, info};

mod beside;
mod candidate;
mod config;
mod configurations;
mod crashes;
mod door;
mod durable;
mod errors;
mod files;
mod fit;
#[cfg(test)]
pub(crate) mod fixture;
mod groups;
mod info;
mod key;
mod opener;
mod options;
mod reference;
mod register;
mod rollback;
mod schema;
mod table;
#[cfg(test)]
mod tests;
mod times;
mod totals;
mod trial;
mod version;
mod withdraw;

pub use candidate::{Candidate, MAX_CANDIDATES};
pub use config::ClassConfig;
pub use errors::{ConfigError, RegisterError, RemoveError, RollbackError, Unavailable};
pub use fit::Fit;
pub use groups::{MAX_GROUP_BYTES, MAX_GROUPS, OfGroup, digest_of};
pub use info::{
    CandidateInfo, ExtensionInfo, Inspection, KeptVersion, RefusedFile, Registered, RolledBack,
    TakenBackVersion, TrialInfo,
};
pub use key::{ClassName, Form, Key, Kind, Scope};
pub use options::{ClassOptions, Options};
pub use reference::Reference;
pub use schema::{MAX_CONFIG_BYTES, MAX_CONFIG_DEPTH, MAX_SCHEMA_BYTES, check_config_limits};
pub(crate) use table::millis;
pub use times::Times;
pub use totals::VersionTotals;
pub use trial::{Trial, TrialRule};
pub use version::{Configured, Counts, Identity, Tally};

use crate::artifact::{Limits, Loader, LoaderFigures};
use crate::builtin::Builtin;
use crashes::Crashes;
use durable::{Files, Found, Store};
use key::Checksums;
use opener::Opener;
use options::Permits;
use register::Refused;
use table::{Entry, LastError, Origin, Record, Registration, State, Table};
use totals::Totals;
use version::Version;

/// Where an artifact comes from.
#[derive(Clone, Debug)]
pub enum Source {
    /// A settled file of the drop folder. May be either form.
    File(PathBuf),
    /// Bytes that arrived on a socket (REST, later request 302). Components only.
    Upload {
        /// The class that the request names; the artifact must declare the same.
        class: ClassName,
        /// The artifact.
        bytes: Bytes,
        /// The CRC32 that the request declares (`X-Weir-Crc32`); checked if given.
        crc32: Option<u32>,
        /// The SHA-256 that the request declares (`X-Weir-Sha256`), in hex; checked if given.
        sha256: Option<String>,
        /// The configuration of the class from then on, checked with the artifact: both come into force, or
        /// neither. `None` leaves the one that is set.
        config: Option<Value>,
        /// Takes it although it was taken back before.
        force: bool,
        /// Who sent it, for the listing: `PUT from 127.0.0.1:41000`.
        from: String,
    },
    /// What a RocketMQ group registers for itself (request 302): a component, or a [`Reference`].
    Group {
        /// For whom.
        group: Scope,
        /// The class that the request names. A component must declare the same; a reference has none of its own.
        class: ClassName,
        /// The artifact, or the reference's text.
        bytes: Bytes,
        /// Who sent it.
        from: String,
    },
}

/// The table of extensions.
pub struct Extensions {
    table: ArcSwap<Table>,
    /// Grows after each swap that a caller of an extension could notice.
    generation: AtomicU64,
    /// Taken by whoever changes the table, never across a call into an extension, and before `listeners`.
    books: Mutex<Books>,
    /// `None` for a table of built-ins only.
    door: Option<Door>,
    usage: OnceLock<Box<AskUsage>>,
    opened_at: SystemTime,
    listeners: Mutex<Vec<Arc<dyn Fn() + Send + Sync>>>,
    /// For trials, which end on threads of their own.
    this: Weak<Self>,
    /// Versions and configurations that were taken back by themselves.
    taken_back: AtomicU64,
    totals: Totals,
}

/// What a class is in use as.
#[derive(Clone, Debug)]
pub struct Usage {
    /// What it does there.
    pub kind: Kind,
    /// The configurations that those who use it bring themselves.
    pub configs: Vec<Value>,
}

impl From<Kind> for Usage {
    /// With the configuration of the class.
    fn from(kind: Kind) -> Self {
        Self { kind, configs: Vec::new() }
    }
}

type AskUsage = dyn Fn(&ClassName) -> Option<Usage> + Send + Sync;

/// What artifacts come in through.
struct Door {
    options: Options,
    store: Store,
    opener: Arc<dyn Opener>,
    loads: Permits,
}

/// What only writers look at.
#[derive(Default)]
struct Books {
    /// The configurations that are set, by the file or by REST, whether the class is there or not.
    configs: HashMap<ClassName, Arc<Value>>,
    files: Files,
    /// What files declare that were refused for the sake of others: they are not opened to be refused again.
    conflicting: Files,
    /// Files that were refused, until they change or go. One for each path of the drop folder.
    refused: BTreeMap<PathBuf, Refused>,
    /// Since when classes are not registered any more that somebody removed.
    removed: HashMap<ClassName, SystemTime>,
    crashes: Crashes,
}

impl Extensions {
    /// A table of built-ins only: no folder, nothing on disk, nothing to register.
    pub fn with_builtins(builtins: Vec<Builtin>) -> Arc<Self> {
        let extensions = Self::new(None, Books::default());
        for builtin in builtins {
            extensions.put_builtin(builtin);
        }
        extensions
    }

    /// Opens the table, with what was in force when weir last ran. See [`Watcher`](crate::Watcher) for
    /// the drop folder. What cannot be opened again, or does
    /// not take its configuration any more, is listed with the reason and cannot be called.
    ///
    /// # Errors
    /// When the folder cannot be read or written, or holds what weir did not write.
    pub fn open(options: Options, builtins: Vec<Builtin>) -> io::Result<Arc<Self>> {
        let loader = Arc::new(Loader::new(options.loader())?);
        Self::open_with(options, builtins, loader)
    }

    /// As [`open`](Self::open), on a copy of what is kept in `original`, which is only read and may belong to a
    /// weir that runs: for finding out what a start would find. The copy is made in the folder of `options`,
    /// which is to be empty and to be removed afterwards.
    ///
    /// # Errors
    /// When `original` cannot be read, or the copy not made.
    pub fn open_copy(options: Options, builtins: Vec<Builtin>, original: &Path) -> io::Result<Arc<Self>> {
        Store::copy(original, &options.folder)?;
        Self::open(options, builtins)
    }

    pub(crate) fn open_with(
        options: Options,
        builtins: Vec<Builtin>,
        opener: Arc<dyn Opener>,
    ) -> io::Result<Arc<Self>> {
        let (store, Found { registrations, configs, files, conflicting }) = Store::open(&options.folder)?;
        let mut books = Books { files, conflicting, ..Books::default() };
        books.configs.extend(configs.into_iter().map(|(class, config)| (class, Arc::new(config))));
        for (class, listed) in &options.classes {
            if let Some(config) = &listed.config {
                books.configs.insert(class.clone(), Arc::new(config.clone()));
            }
        }
        let loads = Permits::new(options.concurrent_loads);
        let extensions = Self::new(Some(Door { options, store, opener, loads }), books);
        for builtin in builtins {
            extensions.put_builtin(builtin);
        }
        for registration in registrations {
            extensions.put_back(registration);
        }
        Ok(extensions)
    }

    fn new(door: Option<Door>, books: Books) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            table: ArcSwap::default(),
            generation: AtomicU64::new(0),
            books: Mutex::new(books),
            door,
            usage: OnceLock::new(),
            opened_at: SystemTime::now(),
            listeners: Mutex::default(),
            taken_back: AtomicU64::new(0),
            totals: Totals::default(),
        })
    }

    /// Puts a built-in into the table, in place of the one of that class.
    ///
    /// # Panics
    /// When its schema is no JSON Schema: that is a mistake in weir.
    pub fn put_builtin(&self, builtin: Builtin) {
        let version = Version::new(Arc::new(builtin), "", None)
            .expect("a built-in declares a kind and a valid JSON Schema");
        self.totals.enroll(&version);
        let description = version.description();
        let key = Key::installed(description.class.clone());
        let record = Record {
            checksums: Checksums { crc32: 0, sha256: String::new(), size: 0 },
            form: Form::BuiltIn,
            origin: Origin::BuiltIn,
            since: SystemTime::now(),
            version: description.version.clone(),
            kinds: description.kinds.clone(),
            contract: description.contract.clone(),
            left: None,
        };
        let config = self.books.lock().configs.get(&key.class).cloned();
        let entry = Entry {
            registration: Registration::first(key, record),
            default: version.configured(config.as_deref().unwrap_or(&no_config())),
            opened: Ok(Arc::new(version)),
            config,
            last_error: None,
            trial: None,
            candidate: None,
        };
        let books = self.books.lock();
        self.swap(books, |table| table.put(entry));
    }

    /// Takes a built-in out of the table; gives back whether it was there. Calls in flight end on it.
    pub fn remove_builtin(&self, class: &ClassName) -> bool {
        let key = Key::installed(class.clone());
        let books = self.books.lock();
        let there = self.table.load().entries.get(&key).is_some_and(|entry| entry.is_built_in());
        if there {
            self.swap(books, |table| table.remove(&key));
        }
        there
    }

    /// The extension of that class, ready to make instances, with this configuration or (if `None`) the
    /// one registered for the class. Costs one atomic load and a look-up once it has been asked for.
    ///
    /// # Errors
    /// When it cannot be called: delivery pauses then, unless the policy says otherwise.
    pub fn configured(
        &self,
        class: &ClassName,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<Arc<Configured>, Unavailable> {
        let entry = self.entry(class).ok_or_else(|| Unavailable::Missing { class: class.clone() })?;
        entry.configured(kind, config)
    }

    /// Why [`configured`](Self::configured) would not give it, as far as that is known without a call into
    /// the extension: for those who only ask.
    ///
    /// # Errors
    /// When it cannot be called.
    pub fn standing(&self, class: &ClassName, kind: Kind, config: Option<&Value>) -> Result<(), Unavailable> {
        self.standing_of(&Key::installed(class.clone()), kind, config)
    }

    /// As [`standing`](Self::standing), of what may be a group's own.
    ///
    /// # Errors
    /// When it cannot be called.
    pub fn standing_of(&self, key: &Key, kind: Kind, config: Option<&Value>) -> Result<(), Unavailable> {
        let entry = self.entry_of(key).ok_or_else(|| Unavailable::Missing { class: key.class.clone() })?;
        entry.standing(kind, config)
    }

    /// As [`configured`](Self::configured), with the trial of the version while it is on trial.
    ///
    /// # Errors
    /// When it cannot be called.
    pub fn on_trial(
        &self,
        class: &ClassName,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(Arc<Configured>, Option<Trial>), Unavailable> {
        self.on_trial_of(&Key::installed(class.clone()), kind, config)
    }

    /// As [`on_trial`](Self::on_trial), of what may be a group's own.
    ///
    /// # Errors
    /// When it cannot be called.
    pub fn on_trial_of(
        &self,
        key: &Key,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(Arc<Configured>, Option<Trial>), Unavailable> {
        let entry = self.entry_of(key).ok_or_else(|| Unavailable::Missing { class: key.class.clone() })?;
        Ok((entry.configured(kind, config)?, entry.trial(kind, config)))
    }

    /// A number that grows whenever an answer of [`configured`](Self::configured) may have changed. One
    /// atomic load: ask before you look up, and look up again when it has grown.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Has `listener` called after each change of [`generation`](Self::generation), on the thread that
    /// made the change: it is to wake somebody, not to work.
    pub fn on_change(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.listeners.lock().push(Arc::new(listener));
    }

    /// Tells the table how to find out what a class is in use as. Asked at registrations and removals;
    /// to be set once, before any. A second one is not taken.
    pub fn set_usage(&self, usage: impl Fn(&ClassName) -> Option<Usage> + Send + Sync + 'static) {
        if self.usage.set(Box::new(usage)).is_err() {
            error!("the usage of classes was told twice; the first stands");
        }
    }

    /// Everything registered, by class name. Files that were refused are in [`refused`](Self::refused).
    pub fn list(&self) -> Vec<ExtensionInfo> {
        let table = self.table.load();
        let mut list: Vec<_> = table.entries.values().map(|entry| self.info_of(entry)).collect();
        list.sort_by(|a, b| (&a.class, &a.scope).cmp(&(&b.class, &b.scope)));
        list
    }

    /// One entry of [`list`](Self::list).
    pub fn info(&self, class: &ClassName) -> Option<ExtensionInfo> {
        self.entry(class).map(|entry| self.info_of(&entry))
    }

    fn info_of(&self, entry: &Entry) -> ExtensionInfo {
        let Registration { key, in_force, .. } = &entry.registration;
        let counts = match (key.scope.group(), &entry.opened) {
            (Some(_), Ok(version)) => version.counts(),
            _ => self.totals.of(&key.class, &in_force.version),
        };
        let mut info = entry.info(counts);
        let by = if self.set_by_file(&key.class) { "file" } else { "rest" };
        info.config_set_by = info.config.is_some().then(|| by.to_owned());
        if let Some(door) = self.door.as_ref().filter(|_| !entry.is_built_in()) {
            let Limits { deadline, memory, grants } = door.options.limits_of(Some(&key.class));
            info.deadline_micros = u64::try_from(deadline.as_micros()).ok();
            if info.form == Form::Component {
                (info.memory_limit, info.grants) = (Some(memory), grants.list());
            }
        }
        if let Some(reference) = entry.refers_to() {
            info.config.clone_from(&reference.config);
            info.config_set_by = None;
            if let Err(unavailable) = self.standing(&reference.class, Kind::Filter, reference.config.as_ref())
            {
                info.state = format!("waits: {unavailable}");
            }
        }
        info
    }

    /// What every version has done since the start, whatever artifact brought it and whether it is in force
    /// still: counters that do not fall. The last 32 versions of each class are remembered.
    pub fn totals(&self) -> Vec<VersionTotals> {
        self.totals.all()
    }

    /// What opening artifacts has cost since the start, and how many native libraries are open.
    pub fn figures(&self) -> LoaderFigures {
        self.door.as_ref().map(|door| door.opener.figures()).unwrap_or_default()
    }

    fn entry(&self, class: &ClassName) -> Option<Arc<Entry>> {
        self.entry_of(&Key::installed(class.clone()))
    }

    fn entry_of(&self, key: &Key) -> Option<Arc<Entry>> {
        self.table.load().entries.get(key).cloned()
    }

    fn used_as(&self, class: &ClassName) -> Option<Kind> {
        let referred_to = || self.is_referred_to(class).then_some(Kind::Filter);
        self.usage.get().and_then(|usage| usage(class)).map(|usage| usage.kind).or_else(referred_to)
    }

    /// The configurations that those who use a class bring themselves.
    fn configs_in_use(&self, class: &ClassName) -> Vec<Value> {
        self.usage.get().and_then(|usage| usage(class)).map_or_else(Vec::new, |usage| usage.configs)
    }

    /// Swaps in a changed copy of the table, gives the writer's lock back and tells the listeners.
    fn swap(&self, books: MutexGuard<'_, Books>, change: impl FnOnce(&mut Table)) {
        self.edit(&books, change);
        self.generation.fetch_add(1, Ordering::Release);
        drop(books);
        let listeners = self.listeners.lock().clone();
        listeners.iter().for_each(|listener| listener());
    }

    /// Swaps in a changed copy of the table that answers no look-up differently.
    fn edit(&self, _: &MutexGuard<'_, Books>, change: impl FnOnce(&mut Table)) {
        let mut table = Table::clone(&self.table.load());
        change(&mut table);
        self.table.store(Arc::new(table));
    }

    /// [`swap`](Self::swap)s, then deletes those of `artifacts` that no registration names any more.
    fn swap_and_sweep(
        &self,
        door: &Door,
        books: MutexGuard<'_, Books>,
        artifacts: &[String],
        change: impl FnOnce(&mut Table),
    ) {
        self.edit(&books, change);
        let table = self.table.load();
        for sha256 in artifacts.iter().filter(|sha256| !table.names(sha256)) {
            door.store.drop_artifact(sha256);
        }
        self.swap(books, |_| {});
    }

    /// Notes a refusal, of this file if it was one, at the entry of a key, if there is one.
    fn note_error(&self, books: &MutexGuard<'_, Books>, key: &Key, reason: &str, file: Option<PathBuf>) {
        if let Some(entry) = self.entry_of(key) {
            let mut entry = Entry::clone(&entry);
            entry.last_error = Some(LastError { reason: reason.to_owned(), at: SystemTime::now(), file });
            self.edit(books, |table| table.put(entry));
        }
    }

    /// Opens again what was in force when weir last ran.
    fn put_back(&self, registration: Registration) {
        let key = registration.key.clone();
        let class = key.class.clone();
        let config = self.config_set(&self.books.lock(), &key);
        let opened = match self.held(&key, &registration.in_force.checksums.sha256) {
            Some(version) => Ok(version),
            None => self.reopen(&key, &registration.in_force),
        };
        let default = match &opened {
            Ok(version) => version.configured(config.as_deref().unwrap_or(&no_config())),
            Err(reason) => Err(schema::Refusal::whole(reason.clone())),
        };
        let trial = registration.last_good.as_deref().filter(|_| opened.is_ok());
        let trial = trial
            .and_then(|last_good| self.trial_again(&key, &registration.kept, last_good, config.as_ref()));
        let trial = trial.or_else(|| {
            let version = opened.as_ref().ok().filter(|_| default.is_ok())?;
            self.configuration_again(&registration, version, config.as_ref())
        });
        let candidate = registration.candidate.clone();
        let candidate = candidate.map(|stored| self.candidate_again(&key, stored, config.as_ref()));
        let entry = Entry { registration, opened, default, config, last_error: None, trial, candidate };
        let Record { checksums, version, .. } = &entry.registration.in_force;
        match entry.state() {
            State::InForce => {
                info!(class = %key, version, sha256 = checksums.sha256, "extension in force again");
            }
            // As before the stop; bindings may bring configurations of their own.
            state @ (State::Unconfigured(_) | State::PerBinding(_)) => {
                info!(class = %key, version, %state, "extension opened again");
            }
            state => error!(class = %key, version, %state, "extension not in force after the start"),
        }
        let books = self.books.lock();
        if self.entry_of(&key).is_some_and(|entry| entry.is_built_in()) {
            error!(%class, "an extension of this name is built into weir now; the registered one is not used");
            return;
        }
        self.swap(books, |table| table.put(entry));
    }

    /// Opens a version again that is kept on disk.
    fn reopen(&self, key: &Key, record: &Record) -> Result<Arc<Version>, String> {
        let class = &key.class;
        let door = self.door.as_ref().expect("registrations are read through a door");
        let Record { checksums, form, origin, .. } = record;
        let bytes = door
            .store
            .artifact(&checksums.sha256)
            .map_err(|error| format!("its artifact {} cannot be read: {error}", checksums.sha256))?;
        if Checksums::of(&bytes) != *checksums {
            return Err(format!("its artifact {} is damaged: the digest differs", checksums.sha256));
        }
        let version =
            door.open(&bytes, checksums, *form, origin, Some(class)).map_err(|error| error.to_string())?;
        if version.description().class == *class {
            self.enroll(key, &version);
            Ok(Arc::new(version))
        } else {
            Err(format!("it declares class {} now", version.description().class))
        }
    }
}

/// What an extension is given when nobody has configured it.
fn no_config() -> Value {
    json!({})
}
