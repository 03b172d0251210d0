//! The state that all operations share, and the writer lock under which they change it.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use arc_swap::{ArcSwap, Guard};
use parking_lot::{Mutex, MutexGuard, ReentrantMutex, ReentrantMutexGuard, RwLock};
use serde_json::Value;
use tracing::error;
use weir_text::Reason;
use weir_types::{ClassName, Key, Kind, Scope};

use crate::Registry;
use crate::class_map::ClassMap;
use crate::crashes::Crashes;
use crate::entry::{Entry, LastError};
use crate::errors::{RegisterError, Unavailable};
use crate::group_counters::GroupDirectory;
use crate::loader::ArtifactLoader;
use crate::lookup::loading::TableCache;
use crate::operations::publish::Sharing;
use crate::outline::Outliner;
use crate::persistence::StoredFiles;
use crate::plugin_files::PluginFiles;
use crate::records::VersionRecord;
use crate::schema::ClassConfigs;
use crate::trial::EndTrial;
use crate::trial_policy::TrialPolicy;
use crate::version::Version;
use crate::version_metrics::VersionMetrics;

/// Time for which a change waits for one that has precedence, and may be stuck in a constructor.
const PRECEDENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// How a class is currently used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassUsage {
    /// The kind of extension that the class is used as. `Transform` stands for a use in which a filter works too.
    pub kind: Kind,
    /// The configurations that its bindings specify.
    pub configs: Vec<Value>,
    /// Whether some use has no configuration of its own.
    pub needs_class_config: bool,
}

impl From<Kind> for ClassUsage {
    /// Creates a usage that relies on the class configuration.
    fn from(kind: Kind) -> Self {
        Self { kind, configs: Vec::new(), needs_class_config: true }
    }
}

pub(crate) type UsageFn = dyn Fn(&ClassName) -> Option<ClassUsage> + Send + Sync;

pub(crate) struct State {
    pub owner: Weak<Registry>,
    /// The number of transactions that may have changed the bindings or the lister.
    pub use_changes: AtomicU64,
    pub classes: ActiveClasses,
    /// `None` if the registry holds only built-ins.
    pub loader: Option<ArtifactLoader>,
    pub trials: TrialPolicy,
    pub totals: VersionMetrics,
    pub groups: GroupDirectory,
    /// Never held across a call into an extension.
    writer: Mutex<WriterState>,
    precedence: ReentrantMutex<()>,
    /// Held exclusively while a transaction swaps the table, the bindings and the lister.
    pub gate: RwLock<()>,
    usage: OnceLock<Box<UsageFn>>,
    pub outliner: OnceLock<Box<Outliner>>,
    /// Set if the registry shares its state with other instances.
    pub sharing: OnceLock<Sharing>,
    /// Why the classes that groups have uploaded as source are not registered.
    pub unbuilt: Mutex<HashMap<Key, String>>,
    pub table_cache: TableCache,
    pub lookups: Mutex<weir_table::scope::Lookups>,
}

/// The current table. A reader needs one atomic load and never blocks. Only a [`Writer`] can replace it.
#[derive(Default)]
pub(crate) struct ActiveClasses {
    current: ArcSwap<ClassMap>,
    /// Incremented after each swap that can change the result of a lookup.
    generation: AtomicU64,
    listeners: Mutex<Vec<Arc<dyn Fn() + Send + Sync>>>,
}

/// The parts that only the holder of the writer lock accesses.
pub(crate) struct WriterState {
    pub configs: ClassConfigs,
    pub files: PluginFiles,
    pub crashes: Crashes,
}

/// The held writer lock.
pub(crate) struct Writer<'a> {
    state: &'a State,
    guard: MutexGuard<'a, WriterState>,
}

impl ActiveClasses {
    pub(crate) fn load(&self) -> Guard<Arc<ClassMap>> {
        self.current.load()
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Arc<Entry>> {
        self.load().get(key).cloned()
    }

    pub(crate) fn require(&self, key: &Key) -> Result<Arc<Entry>, Unavailable> {
        self.get(key).ok_or_else(|| Unavailable::Missing { class: key.class.clone() })
    }

    pub(crate) fn installed(&self, class: &ClassName) -> Option<Arc<Entry>> {
        self.get(&Key::installed(class.clone()))
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn on_change(&self, listener: Arc<dyn Fn() + Send + Sync>) {
        self.listeners.lock().push(listener);
    }
}

impl State {
    pub(crate) fn new(
        owner: Weak<Registry>,
        loader: Option<ArtifactLoader>,
        configs: ClassConfigs,
        files: StoredFiles,
        end_trial: Arc<EndTrial>,
    ) -> Self {
        let options = loader.as_ref().map(|loader| Arc::clone(&loader.options));
        let files = PluginFiles::new(files);
        Self {
            owner,
            use_changes: AtomicU64::new(0),
            classes: ActiveClasses::default(),
            loader,
            trials: TrialPolicy::new(options, end_trial),
            totals: VersionMetrics::default(),
            groups: GroupDirectory::default(),
            writer: Mutex::new(WriterState { configs, files, crashes: Crashes::default() }),
            precedence: ReentrantMutex::default(),
            gate: RwLock::default(),
            usage: OnceLock::new(),
            outliner: OnceLock::new(),
            sharing: OnceLock::new(),
            unbuilt: Mutex::default(),
            table_cache: TableCache::default(),
            lookups: Mutex::default(),
        }
    }

    pub(crate) fn lock(&self) -> Writer<'_> {
        Writer { state: self, guard: self.writer.lock() }
    }

    /// Keeps other threads from beginning a transaction, for a limited time. Correctness does not depend on it.
    pub(crate) fn take_precedence(&self) -> Option<ReentrantMutexGuard<'_, ()>> {
        let guard = self.precedence.try_lock_for(PRECEDENCE_TIMEOUT);
        // Wait for the transaction that has begun already.
        drop(self.lock());
        guard
    }

    /// Returns the loader, or the error for a registry that accepts no artifacts.
    pub(crate) fn loader(&self) -> Result<&ArtifactLoader, RegisterError> {
        self.loader
            .as_ref()
            .ok_or_else(|| RegisterError::Rejected("this registry holds only built-in extensions".into()))
    }

    pub(crate) fn set_usage(&self, usage: Box<UsageFn>) {
        if self.usage.set(usage).is_err() {
            error!("the class usage callback was set twice; keeping the first");
        }
    }

    /// Only a transaction changes this, so it is stable under the writer lock.
    pub(crate) fn usage_of(&self, class: &ClassName) -> Option<ClassUsage> {
        self.usage.get().and_then(|usage| usage(class))
    }

    pub(crate) fn used_as(&self, class: &ClassName) -> Option<Kind> {
        let referred_to = || self.classes.load().is_referred_to(class).then_some(Kind::Filter);
        match self.usage_of(class).map(|usage| usage.kind) {
            Some(Kind::Transform) => Some(self.kind_of_step(class).unwrap_or(Kind::Transform)),
            kind => kind.or_else(referred_to),
        }
    }

    /// Returns whether a class is a filter or a transform, if it is loaded.
    pub(crate) fn kind_of_step(&self, class: &ClassName) -> Option<Kind> {
        self.classes.load().kind_of_step(class)
    }

    /// Returns the kind that a new version of a class must have. A filter must not take the place of a transform,
    /// because messages would then pass unchanged.
    pub(crate) fn kind_to_replace(&self, new: &Version) -> Option<Kind> {
        let is_first = self.kind_of_step(new.class()).is_none();
        match self.used_as(new.class())? {
            Kind::Transform if is_first && !new.implements(Kind::Transform) => Some(Kind::Filter),
            kind => Some(kind),
        }
    }

    /// Returns whether anything relies on the configuration of a class.
    pub(crate) fn needs_config(&self, class: &ClassName) -> bool {
        let usage = self.usage_of(class);
        usage.is_some_and(|usage| usage.needs_class_config) || self.classes.load().is_referred_to(class)
    }

    /// Returns the configurations that the bindings of a class specify.
    pub(crate) fn configs_in_use(&self, class: &ClassName) -> Vec<Value> {
        self.usage_of(class).map_or_else(Vec::new, |usage| usage.configs)
    }

    pub(crate) fn set_by_file(&self, class: &ClassName) -> bool {
        self.loader.as_ref().is_some_and(|loader| loader.options.config_of(class).is_some())
    }

    /// Adds a version's counters to the totals. A reference has no counts of its own.
    pub(crate) fn enroll(&self, key: &Key, version: &Version) {
        if key.is_installed() {
            self.totals.enroll(version);
        } else if version.refers_to.is_none() {
            self.totals.enroll_upload(version);
        }
    }

    /// Loads a stored version from disk and adds its counters to the totals.
    pub(crate) fn reopen(&self, key: &Key, record: &VersionRecord) -> Result<Arc<Version>, Reason> {
        let loader = self.loader.as_ref().expect("a registry with stored registrations has a loader");
        let version = loader.reopen(key, record)?;
        self.enroll(key, &version);
        Ok(Arc::new(version))
    }
}

impl Writer<'_> {
    /// Swaps in a modified copy of the table without notification. The change must not affect any lookup.
    pub(crate) fn edit(&self, change: impl FnOnce(&mut ClassMap)) {
        let mut table = ClassMap::clone(&self.state.classes.load());
        change(&mut table);
        self.state.classes.current.store(Arc::new(table));
    }

    /// Swaps in a modified copy of the table, releases the lock and notifies the listeners.
    pub(crate) fn swap(self, change: impl FnOnce(&mut ClassMap)) {
        self.edit(change);
        self.notify();
    }

    /// Starts a new generation, releases the lock and notifies the listeners.
    pub(crate) fn notify(self) {
        let Self { state, guard } = self;
        state.classes.generation.fetch_add(1, Ordering::Release);
        drop(guard);
        let listeners = state.classes.listeners.lock().clone();
        for listener in listeners {
            listener();
        }
    }

    /// Records a rejection as the last error of the entry for `key`, if there is one. `file` is the rejected
    /// file, if any.
    pub(crate) fn record_error(&self, key: &Key, reason: Reason, file: Option<PathBuf>) {
        if let Some(entry) = self.state.classes.get(key) {
            self.set_last_error(&entry, Some(LastError { reason, at: SystemTime::now(), file }));
        }
    }

    /// Clears the entry's last error when the active artifact is registered again.
    pub(crate) fn clear_last_error(&self, key: &Key, sha256: &str) {
        if let Some(entry) = self.state.classes.get(key)
            && entry.last_error.is_some()
            && entry.sha256() == sha256
        {
            self.set_last_error(&entry, None);
        }
    }

    /// Clears a file's rejection, because the file is now valid, deleted, or rejected for another reason.
    pub(crate) fn clear_file_rejection(&mut self, path: &Path) {
        if !self.files.clear_rejection(path) {
            return;
        }
        let has_file_error = |entry: &&Arc<Entry>| {
            entry.last_error.as_ref().is_some_and(|last| last.file.as_deref() == Some(path))
        };
        let table = self.state.classes.load();
        for entry in table.entries().filter(has_file_error) {
            self.set_last_error(entry, None);
        }
    }

    fn set_last_error(&self, entry: &Entry, last_error: Option<LastError>) {
        self.edit(|table| table.put(Entry { last_error, ..entry.clone() }));
    }

    pub(crate) fn set_config(&mut self, class: &ClassName, config: Option<Arc<Value>>) {
        match config {
            Some(config) => self.configs.insert(class.clone(), config),
            None => self.configs.remove(class),
        };
    }

    /// Returns the class configuration for a key. A group's registration uses only the configuration file,
    /// because the REST API configures installed classes.
    pub(crate) fn class_config(&self, key: &Key) -> Option<Arc<Value>> {
        match key.scope {
            Scope::Installed => self.configs.get(&key.class).cloned(),
            Scope::Group(_) => {
                let by_file = self.state.loader.as_ref()?.options.config_of(&key.class)?;
                Some(Arc::new(by_file))
            }
        }
    }
}

impl Deref for Writer<'_> {
    type Target = WriterState;

    fn deref(&self) -> &WriterState {
        &self.guard
    }
}

impl DerefMut for Writer<'_> {
    fn deref_mut(&mut self) -> &mut WriterState {
        &mut self.guard
    }
}
