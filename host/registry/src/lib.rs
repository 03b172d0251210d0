//! Extension registry. Artifacts enter through [`Registry::register`], and callers look up the active version
//! here.
//!
//! A reader needs one atomic load and never blocks. A writer loads, describes and configures the artifact
//! without a lock, then takes the writer lock to persist the change and swap the table. Concurrent changes to
//! one key are both applied, and the later swap wins. If the state that a change was validated against has
//! changed by then, it is validated again.
//!
//! Submodules:
//!
//! - Data: `types`, `table`, `version`, `config_cache`, `schema` and `persistence`.
//! - Changes: `register`, `candidate_lifecycle`, `rollback`, `config` and `unregister`.
//! - Checks: `validate` for artifacts, `config_check` for the configuration file, and `trial` for new
//!   versions.
//! - Status: `file_status` for the plugin directory, `latency_histogram` and `version_metrics`.
//! - Shadow mode: `candidate`.
//! - RocketMQ groups, whose registrations take the same path under their own keys: `groups` and `reference`.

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
use weir_runtime::{Limits, Loader, LoaderMetrics};
use weir_types::{ClassName, Form, Key, Kind, Scope};

mod builtin;
mod candidate;
mod candidate_lifecycle;
mod checksums;
mod config;
mod config_cache;
mod config_check;
mod crashes;
mod errors;
mod file_status;
#[cfg(test)]
pub(crate) mod fixture;
mod groups;
mod info;
mod latency_histogram;
mod loader;
mod options;
mod persistence;
mod reference;
mod register;
mod rollback;
mod schema;
mod table;
#[cfg(test)]
mod tests;
mod trial;

mod unregister;
mod validate;
mod version;
mod version_metrics;
mod watch;

pub use candidate::{Candidate, MAX_CANDIDATES};
pub use config::ClassConfig;
pub use config_check::ConfigCheck;
pub use errors::{ConfigError, RegisterError, RemoveError, RollbackError, Unavailable};
pub use groups::{GroupRegistration, MAX_GROUP_BYTES, MAX_GROUPS, digest_of};
pub use info::{
    CandidateInfo, ExtensionInfo, Inspection, PreviousVersion, RegisterOutcome, RejectedFile,
    RollbackOutcome, RolledBackVersion, TrialInfo,
};
pub use latency_histogram::LatencyHistogram;
pub use options::{ClassOptions, Options};
pub use reference::Reference;
pub use schema::{MAX_CONFIG_BYTES, MAX_CONFIG_DEPTH, MAX_SCHEMA_BYTES, check_config_limits};

pub use builtin::Builtin;
pub use trial::{Trial, TrialRule};
pub use version::{BatchStats, CallStats, ConfiguredExtension, VersionIdentity};
pub use version_metrics::VersionTotals;
pub use watch::{WatchOptions, Watcher};

use checksums::Checksums;
use crashes::Crashes;
use loader::Opener;
use options::LoadPermits;
use persistence::{FileRecords, RegistryStore, StoredState};
use register::FileRejection;
use table::{Entry, EntryState, LastError, Origin, Registration, Table, VersionRecord};
use version::Version;
use version_metrics::VersionMetrics;

/// The source of an artifact.
#[derive(Clone, Debug)]
pub enum Source {
    /// A file in the plugin directory that has stopped changing. It can be a native library or a component.
    File(PathBuf),
    /// An artifact uploaded through the REST API. Only components are accepted.
    Upload {
        /// The class named in the request. The artifact must declare the same class.
        class: ClassName,
        /// The artifact.
        bytes: Bytes,
        /// The CRC32 declared in the request (`X-Weir-Crc32`). Verified if present.
        crc32: Option<u32>,
        /// The SHA-256 declared in the request (`X-Weir-Sha256`), in hex. Verified if present.
        sha256: Option<String>,
        /// New configuration for the class. It is validated with the artifact, and both are activated or
        /// neither. `None` keeps the current configuration.
        config: Option<Value>,
        /// Whether to accept the artifact even if it was rolled back before.
        force: bool,
        /// The sender, as shown in the extension list: `PUT from 127.0.0.1:41000`.
        from: String,
    },
    /// A component or [`Reference`] that a RocketMQ group registers for itself (request 302).
    Group {
        /// The topic and group.
        group: Scope,
        /// The class named in the request. A component must declare the same class; a reference declares
        /// none.
        class: ClassName,
        /// The artifact, or the text of the reference.
        bytes: Bytes,
        /// The sender.
        from: String,
    },
}

/// The registry of extensions.
pub struct Registry {
    table: ArcSwap<Table>,
    /// Incremented after each swap that can change the result of a lookup.
    generation: AtomicU64,
    /// The writer lock. Never held across a call into an extension, and always acquired before `listeners`.
    writer: Mutex<WriterState>,
    /// `None` if the registry holds only built-ins.
    loader: Option<ArtifactLoader>,
    usage: OnceLock<Box<UsageFn>>,
    opened_at: SystemTime,
    listeners: Mutex<Vec<Arc<dyn Fn() + Send + Sync>>>,
    /// Lets a trial reach the registry from the thread that ends it.
    this: Weak<Self>,
    /// Number of versions and configurations that were rolled back automatically.
    auto_rollbacks: AtomicU64,
    totals: VersionMetrics,
}

/// How a class is currently used.
#[derive(Clone, Debug)]
pub struct ClassUsage {
    /// The kind of extension that the class is used as.
    pub kind: Kind,
    /// The configurations that its bindings specify.
    pub configs: Vec<Value>,
}

impl From<Kind> for ClassUsage {
    /// Creates a usage that relies on the class configuration.
    fn from(kind: Kind) -> Self {
        Self { kind, configs: Vec::new() }
    }
}

type UsageFn = dyn Fn(&ClassName) -> Option<ClassUsage> + Send + Sync;

/// Validates, loads and stores artifacts for the registry.
struct ArtifactLoader {
    options: Options,
    store: RegistryStore,
    opener: Arc<dyn Opener>,
    load_permits: LoadPermits,
}

/// Registry state that only writers access.
#[derive(Default)]
struct WriterState {
    /// Class configurations from the configuration file or the REST API, whether or not the class is
    /// registered.
    configs: HashMap<ClassName, Arc<Value>>,
    files: FileRecords,
    /// Digest and class of files that were rejected because of a conflict, so that they need not be loaded to
    /// be rejected again.
    conflicting: FileRecords,
    /// Rejected files in the plugin directory, until they change or are deleted.
    rejected_files: BTreeMap<PathBuf, FileRejection>,
    /// The time at which each explicitly removed class was removed.
    removed: HashMap<ClassName, SystemTime>,
    crashes: Crashes,
}

impl Registry {
    /// Creates an in-memory registry that holds only built-ins and accepts no registrations.
    pub fn with_builtins(builtins: Vec<Builtin>) -> Arc<Self> {
        let extensions = Self::new(None, WriterState::default());
        for builtin in builtins {
            extensions.put_builtin(builtin);
        }
        extensions
    }

    /// Opens the registry and restores the extensions that were active when weir last ran. An extension that
    /// fails to load or now rejects its configuration is listed with the reason and cannot be called. See
    /// [`Watcher`](crate::Watcher) for the plugin directory.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written, or contains data that weir did not write.
    pub fn open(options: Options, builtins: Vec<Builtin>) -> io::Result<Arc<Self>> {
        let opener = Arc::new(Loader::new(options.loader_options())?);
        Self::open_with(options, builtins, opener)
    }

    /// Like [`open`](Self::open), but on a copy of `original`, to find out what a startup would load.
    /// `original` is only read and may belong to a running weir. The copy is made in the directory of
    /// `options`, which must be empty and which the caller removes afterwards.
    ///
    /// # Errors
    /// Fails if `original` cannot be read or the copy cannot be written.
    pub fn open_copy(options: Options, builtins: Vec<Builtin>, original: &Path) -> io::Result<Arc<Self>> {
        RegistryStore::copy(original, &options.directory)?;
        Self::open(options, builtins)
    }

    pub(crate) fn open_with(
        options: Options,
        builtins: Vec<Builtin>,
        opener: Arc<dyn Opener>,
    ) -> io::Result<Arc<Self>> {
        let (store, StoredState { registrations, configs, files, conflicting }) =
            RegistryStore::open(&options.directory)?;
        let mut writer = WriterState { files, conflicting, ..WriterState::default() };
        writer.configs.extend(configs.into_iter().map(|(class, config)| (class, Arc::new(config))));
        for (class, class_options) in &options.classes {
            if let Some(config) = &class_options.config {
                writer.configs.insert(class.clone(), Arc::new(config.clone()));
            }
        }
        let load_permits = LoadPermits::new(options.concurrent_loads);
        let extensions = Self::new(Some(ArtifactLoader { options, store, opener, load_permits }), writer);
        for builtin in builtins {
            extensions.put_builtin(builtin);
        }
        for registration in registrations {
            extensions.restore(registration);
        }
        Ok(extensions)
    }

    fn new(loader: Option<ArtifactLoader>, writer: WriterState) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            table: ArcSwap::default(),
            generation: AtomicU64::new(0),
            writer: Mutex::new(writer),
            loader,
            usage: OnceLock::new(),
            opened_at: SystemTime::now(),
            listeners: Mutex::default(),
            auto_rollbacks: AtomicU64::new(0),
            totals: VersionMetrics::default(),
        })
    }

    /// Adds a built-in, replacing any extension of the same class.
    ///
    /// # Panics
    /// Panics if its schema is not a valid JSON Schema, which is a bug in weir.
    pub fn put_builtin(&self, builtin: Builtin) {
        let version = Version::new(Arc::new(builtin), "", None)
            .expect("a built-in declares a kind and a valid JSON Schema");
        self.totals.enroll(&version);
        let description = version.description();
        let key = Key::installed(description.class.clone());
        let record = VersionRecord {
            checksums: Checksums { crc32: 0, sha256: String::new(), size: 0 },
            form: Form::BuiltIn,
            origin: Origin::BuiltIn,
            since: SystemTime::now(),
            version: description.version.clone(),
            kinds: description.kinds.clone(),
            contract: description.contract.clone(),
            deactivation: None,
        };
        let config = self.writer.lock().configs.get(&key.class).cloned();
        let entry = Entry {
            registration: Registration::first(key, record),
            default: version.configured(config.as_deref().unwrap_or(&empty_config())),
            opened: Ok(Arc::new(version)),
            config,
            last_error: None,
            trial: None,
            candidate: None,
        };
        let writer = self.writer.lock();
        self.swap(writer, |table| table.put(entry));
    }

    /// Removes a built-in and returns whether it was present. Calls in flight finish on it.
    pub fn remove_builtin(&self, class: &ClassName) -> bool {
        let key = Key::installed(class.clone());
        let writer = self.writer.lock();
        let is_present = self.table.load().entries.get(&key).is_some_and(|entry| entry.is_built_in());
        if is_present {
            self.swap(writer, |table| table.remove(&key));
        }
        is_present
    }

    /// Returns the active version of `class` with `config`, or with the class configuration if `config` is
    /// `None`. After the first call this costs one atomic load and a map lookup.
    ///
    /// # Errors
    /// Fails if the extension cannot be called. Delivery then pauses, unless the failure policy specifies
    /// otherwise.
    pub fn configured(
        &self,
        class: &ClassName,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<Arc<ConfiguredExtension>, Unavailable> {
        let entry = self.entry(class).ok_or_else(|| Unavailable::Missing { class: class.clone() })?;
        entry.configured(kind, config)
    }

    /// Checks whether [`configured`](Self::configured) would fail, as far as is known without calling the
    /// extension. Intended for status queries.
    ///
    /// # Errors
    /// Fails if the extension cannot be called.
    pub fn check_available(
        &self,
        class: &ClassName,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(), Unavailable> {
        self.check_key_available(&Key::installed(class.clone()), kind, config)
    }

    /// Like [`check_available`](Self::check_available), for a key that may belong to a group.
    ///
    /// # Errors
    /// Fails if the extension cannot be called.
    pub fn check_key_available(
        &self,
        key: &Key,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(), Unavailable> {
        let entry = self.entry_of(key).ok_or_else(|| Unavailable::Missing { class: key.class.clone() })?;
        entry.check_available(kind, config)
    }

    /// Like [`configured`](Self::configured), but also returns the trial if one is running.
    ///
    /// # Errors
    /// Fails if the extension cannot be called.
    pub fn configured_with_trial(
        &self,
        class: &ClassName,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(Arc<ConfiguredExtension>, Option<Trial>), Unavailable> {
        self.configured_with_trial_by_key(&Key::installed(class.clone()), kind, config)
    }

    /// Like [`configured_with_trial`](Self::configured_with_trial), for a key that may belong to a group.
    ///
    /// # Errors
    /// Fails if the extension cannot be called.
    pub fn configured_with_trial_by_key(
        &self,
        key: &Key,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(Arc<ConfiguredExtension>, Option<Trial>), Unavailable> {
        let entry = self.entry_of(key).ok_or_else(|| Unavailable::Missing { class: key.class.clone() })?;
        Ok((entry.configured(kind, config)?, entry.trial(kind, config)))
    }

    /// Returns a counter that increases whenever the result of [`configured`](Self::configured) may have
    /// changed. It costs one atomic load. Read it before a lookup, and repeat the lookup when it has
    /// increased.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Registers a listener for changes of [`generation`](Self::generation). It runs on the thread that made
    /// the change, so it should only wake another task.
    pub fn on_change(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.listeners.lock().push(Arc::new(listener));
    }

    /// Sets the callback that reports how a class is used. Registrations and removals call it, so set it once
    /// before any of them. A second callback is ignored.
    pub fn set_usage(&self, usage: impl Fn(&ClassName) -> Option<ClassUsage> + Send + Sync + 'static) {
        if self.usage.set(Box::new(usage)).is_err() {
            error!("the class usage callback was set twice; keeping the first");
        }
    }

    /// Returns all registered extensions, sorted by class name. See [`rejected_files`](Self::rejected_files)
    /// for rejected files.
    pub fn list(&self) -> Vec<ExtensionInfo> {
        let table = self.table.load();
        let mut list: Vec<_> = table.entries.values().map(|entry| self.info_of(entry)).collect();
        list.sort_by(|a, b| (&a.class, &a.scope).cmp(&(&b.class, &b.scope)));
        list
    }

    /// Returns the [`list`](Self::list) entry of an installed class.
    pub fn info(&self, class: &ClassName) -> Option<ExtensionInfo> {
        self.entry(class).map(|entry| self.info_of(&entry))
    }

    fn info_of(&self, entry: &Entry) -> ExtensionInfo {
        let Registration { key, active: in_force, .. } = &entry.registration;
        let counts = match (key.scope.group(), &entry.opened) {
            (Some(_), Ok(version)) => version.counts(),
            _ => self.totals.of(&key.class, &in_force.version),
        };
        let mut info = entry.info(counts);
        let set_by = if self.set_by_file(&key.class) { "file" } else { "rest" };
        info.config_set_by = info.config.is_some().then(|| set_by.to_owned());
        if let Some(loader) = self.loader.as_ref().filter(|_| !entry.is_built_in()) {
            let Limits { deadline, memory, grants } = loader.options.limits_of(Some(&key.class));
            info.deadline_micros = u64::try_from(deadline.as_micros()).ok();
            if info.form == Form::Component {
                (info.memory_limit, info.grants) = (Some(memory), grants.list());
            }
        }
        if let Some(reference) = entry.refers_to() {
            info.config.clone_from(&reference.config);
            info.config_set_by = None;
            if let Err(unavailable) =
                self.check_available(&reference.class, Kind::Filter, reference.config.as_ref())
            {
                info.state = format!("waits: {unavailable}");
            }
        }
        info
    }

    /// Returns monotonic counters since startup for each version, summed over its artifacts, whether or not
    /// it is still active. The last 32 versions of each class are retained.
    pub fn totals(&self) -> Vec<VersionTotals> {
        self.totals.all()
    }

    /// Returns the artifact loading metrics since startup, including the number of loaded native libraries.
    pub fn loader_metrics(&self) -> LoaderMetrics {
        self.loader.as_ref().map(|loader| loader.opener.metrics()).unwrap_or_default()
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

    /// Returns the configurations that the bindings of a class specify.
    fn configs_in_use(&self, class: &ClassName) -> Vec<Value> {
        self.usage.get().and_then(|usage| usage(class)).map_or_else(Vec::new, |usage| usage.configs)
    }

    /// Swaps in a modified copy of the table, releases the writer lock and notifies the listeners.
    fn swap(&self, writer: MutexGuard<'_, WriterState>, change: impl FnOnce(&mut Table)) {
        self.edit(&writer, change);
        self.generation.fetch_add(1, Ordering::Release);
        drop(writer);
        let listeners = self.listeners.lock().clone();
        listeners.iter().for_each(|listener| listener());
    }

    /// Swaps in a modified copy of the table without notification. The change must not affect any lookup.
    fn edit(&self, _: &MutexGuard<'_, WriterState>, change: impl FnOnce(&mut Table)) {
        let mut table = Table::clone(&self.table.load());
        change(&mut table);
        self.table.store(Arc::new(table));
    }

    /// Like [`swap`](Self::swap), and also deletes those `artifacts` that no registration references any
    /// more.
    fn swap_and_sweep(
        &self,
        loader: &ArtifactLoader,
        writer: MutexGuard<'_, WriterState>,
        artifacts: &[String],
        change: impl FnOnce(&mut Table),
    ) {
        self.edit(&writer, change);
        let table = self.table.load();
        for sha256 in artifacts.iter().filter(|sha256| !table.references_artifact(sha256)) {
            loader.store.delete_artifact(sha256);
        }
        self.swap(writer, |_| {});
    }

    /// Records a rejection as the last error of the entry for `key`, if there is one. `file` is the rejected
    /// file, if any.
    fn record_error(
        &self,
        writer: &MutexGuard<'_, WriterState>,
        key: &Key,
        reason: &str,
        file: Option<PathBuf>,
    ) {
        if let Some(entry) = self.entry_of(key) {
            let mut entry = Entry::clone(&entry);
            entry.last_error = Some(LastError { reason: reason.to_owned(), at: SystemTime::now(), file });
            self.edit(writer, |table| table.put(entry));
        }
    }

    /// Restores a registration that was active when weir last ran.
    fn restore(&self, registration: Registration) {
        let key = registration.key.clone();
        let class = key.class.clone();
        let config = self.class_config(&self.writer.lock(), &key);
        let opened = match self.already_loaded(&key, &registration.active.checksums.sha256) {
            Some(version) => Ok(version),
            None => self.reopen(&key, &registration.active),
        };
        let default = match &opened {
            Ok(version) => version.configured(config.as_deref().unwrap_or(&empty_config())),
            Err(reason) => Err(schema::ConfigRejection::whole(reason.clone())),
        };
        let trial = registration.last_good.as_deref().filter(|_| opened.is_ok());
        let trial = trial.and_then(|last_good| {
            self.restore_version_trial(&key, &registration.previous, last_good, config.as_ref())
        });
        let trial = trial.or_else(|| {
            let version = opened.as_ref().ok().filter(|_| default.is_ok())?;
            self.restore_config_trial(&registration, version, config.as_ref())
        });
        let candidate = registration.candidate.clone();
        let candidate = candidate.map(|stored| self.restore_candidate(&key, stored, config.as_ref()));
        let entry = Entry { registration, opened, default, config, last_error: None, trial, candidate };
        let VersionRecord { checksums, version, .. } = &entry.registration.active;
        match entry.state() {
            EntryState::Active => {
                info!(class = %key, version, sha256 = checksums.sha256, "extension restored and active");
            }
            // This was also the state before shutdown. Bindings may supply their own configurations.
            state @ (EntryState::Unconfigured(_) | EntryState::PerBinding(_)) => {
                info!(class = %key, version, %state, "extension restored without a class configuration");
            }
            state => error!(class = %key, version, %state, "extension is inactive after startup"),
        }
        let writer = self.writer.lock();
        if self.entry_of(&key).is_some_and(|entry| entry.is_built_in()) {
            error!(%class, "a built-in extension now has this class name; ignoring the registered extension");
            return;
        }
        self.swap(writer, |table| table.put(entry));
    }

    /// Loads a stored version from disk.
    fn reopen(&self, key: &Key, record: &VersionRecord) -> Result<Arc<Version>, String> {
        let class = &key.class;
        let loader = self.loader.as_ref().expect("a registry with stored registrations has a loader");
        let VersionRecord { checksums, form, origin, .. } = record;
        let bytes = loader
            .store
            .artifact(&checksums.sha256)
            .map_err(|error| format!("cannot read the stored artifact {}: {error}", checksums.sha256))?;
        if Checksums::of(&bytes) != *checksums {
            return Err(format!(
                "the stored artifact {} is corrupt: its digest does not match",
                checksums.sha256
            ));
        }
        let version =
            loader.open(&bytes, checksums, *form, origin, Some(class)).map_err(|error| error.to_string())?;
        if version.description().class == *class {
            self.enroll(key, &version);
            Ok(Arc::new(version))
        } else {
            Err(format!("the stored artifact now declares class {}", version.description().class))
        }
    }
}

/// Returns the configuration of an unconfigured extension.
fn empty_config() -> Value {
    json!({})
}
