//! The entry point of the registry. [`ClassRequests`](crate::ClassRequests) has the changes that someone can ask for.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use serde_json::Value;
use weir_model::Registered;
use weir_model::recording::Recorder;
use weir_runtime::{Loader, LoaderMetrics};
use weir_types::{ClassName, Form, Key, Kind, Scope};

use crate::builtin::Builtin;
use crate::candidate::Candidate;
use crate::checksums::Checksums;
use crate::configured::ConfiguredExtension;
use crate::errors::{ActivateError, RegisterError, Unavailable};
use crate::info::{ClassConfig, ExtensionInfo, GroupRegistration, Inspection, RejectedFile};
use crate::loader::ArtifactLoader;
use crate::opener::Opener;
use crate::operations::adopt::{self, FetchArtifact};
use crate::operations::config_check::ConfigCheck;
use crate::operations::publish::{self, Sharing};
use crate::operations::transaction::ClassChanges;
use crate::operations::{
    builtins, candidates, checks, config_check, end_trial, files, inspect, recovery, restore, status,
};
use crate::options::{Options, TrialRule};
use crate::outline::{Outline, Revisions};
use crate::persistence::{RegistryStore, StoredFiles, StoredState};
use crate::schema::ClassConfigs;
use crate::shared::{SharedExtensions, TrialOutcomes};
use crate::source::{Source, Upload};
use crate::state::{ClassUsage, State};
use crate::trial::{RunningTrial, Trial, TrialOutcome};
use crate::version_metrics::VersionTotals;

/// The registry of extensions. Artifacts enter through [`register`](crate::ClassRequests::register), and callers look up the
/// active version with [`configured`](Self::configured).
pub struct Registry {
    pub(crate) state: State,
}

impl Registry {
    /// Creates an in-memory registry that holds only built-ins and accepts no registrations.
    pub fn with_builtins(builtins: Vec<Builtin>) -> Arc<Self> {
        Self::new(None, ClassConfigs::new(), StoredFiles::default(), builtins)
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
        let (store, StoredState { registrations, mut configs, files, tables }) =
            RegistryStore::open(&options.directory)?;
        // The configuration file overrides the REST API.
        for (class, options) in options.classes.0.load().iter() {
            configs.extend(options.config.clone().map(|config| (class.clone(), Arc::new(config))));
        }
        let loader = ArtifactLoader::new(options, store, opener);
        let registry = Self::new(Some(loader), configs, files, builtins);
        if !tables.is_empty() {
            crate::lookup::loading::restore(&registry.state, tables);
        }
        for registration in registrations {
            restore::restore(&registry.state, registration);
        }
        Ok(registry)
    }

    fn new(
        loader: Option<ArtifactLoader>,
        configs: ClassConfigs,
        files: StoredFiles,
        builtins: Vec<Builtin>,
    ) -> Arc<Self> {
        let registry = Arc::new_cyclic(|owner: &Weak<Self>| {
            let this = Weak::clone(owner);
            // A trial ends on its own thread, which can outlive the registry.
            let end = move |trial: &RunningTrial, outcome: &TrialOutcome| {
                this.upgrade().map_or(Ok(()), |this| end_trial::end_trial(&this.state, trial, outcome))
            };
            Self { state: State::new(Weak::clone(owner), loader, configs, files, Arc::new(end)) }
        });
        for builtin in builtins {
            registry.put_builtin(builtin);
        }
        registry
    }

    // Lookups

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
        self.state.classes.require(&Key::installed(class.clone()))?.configured(kind, config)
    }

    /// Like [`configured`](Self::configured), but also returns the trial if one is running.
    pub fn configured_with_trial(
        &self,
        class: &ClassName,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(Arc<ConfiguredExtension>, Option<Trial>), Unavailable> {
        self.configured_with_trial_by_key(&Key::installed(class.clone()), kind, config)
    }

    /// Like [`configured_with_trial`](Self::configured_with_trial), for a key that may belong to a group.
    pub fn configured_with_trial_by_key(
        &self,
        key: &Key,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(Arc<ConfiguredExtension>, Option<Trial>), Unavailable> {
        let entry = self.state.classes.require(key)?;
        Ok((entry.configured(kind, config)?, entry.trial(kind, config)))
    }

    /// Returns the kind to ask for where both a filter and a transform can be used.
    pub fn kind_of_step(&self, class: &ClassName) -> Kind {
        self.state.kind_of_step(class).unwrap_or(Kind::Filter)
    }

    /// Checks whether [`configured`](Self::configured) would fail, as far as is known without calling the
    /// extension. Intended for status queries.
    pub fn check_available(
        &self,
        class: &ClassName,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(), Unavailable> {
        self.check_key_available(&Key::installed(class.clone()), kind, config)
    }

    /// Like [`check_available`](Self::check_available), for a key that may belong to a group.
    pub fn check_key_available(
        &self,
        key: &Key,
        kind: Kind,
        config: Option<&Value>,
    ) -> Result<(), Unavailable> {
        self.state.classes.require(key)?.check_available(kind, config)
    }

    /// Returns a counter that increases whenever the result of [`configured`](Self::configured) may have
    /// changed. It costs one atomic load. Read it before a lookup, and repeat the lookup when it has
    /// increased.
    pub fn generation(&self) -> u64 {
        self.state.classes.generation()
    }

    /// Registers a listener for changes of [`generation`](Self::generation). It runs on the thread that made
    /// the change, so it should only wake another task.
    pub fn on_change(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.state.classes.on_change(Arc::new(listener));
    }

    // Changes

    /// Sets the callback that reports how a class is used. Registrations and removals call it, so set it once
    /// before any of them. A second callback is ignored.
    pub fn set_usage(&self, usage: impl Fn(&ClassName) -> Option<ClassUsage> + Send + Sync + 'static) {
        self.state.set_usage(Box::new(usage));
    }

    /// Sets the callback that outlines the uses of a class, once the bindings have been restored. It must not block. A second
    /// callback is ignored.
    /// `has_new_settings` says whether the configuration file has changed since the last run.
    pub fn set_outliner(
        &self,
        has_new_settings: bool,
        outliner: impl Fn(&ClassName, Revisions<'_>) -> Outline + Send + Sync + 'static,
    ) {
        self.state.outliner.get_or_init(|| Box::new(outliner));
        restore::complete_baselines(&self.state, has_new_settings);
        recovery::roll_back_crashes(&self.state);
    }

    /// Returns whether this instance keeps an earlier version or configuration, because the shared one does not work here.
    pub fn is_behind(&self, class: &ClassName) -> bool {
        self.state.classes.installed(class).is_some_and(|entry| entry.registration.behind.is_some())
    }

    /// Returns whether a class is known to be unavailable because of a crash or a temporary failure. Neither is a reason
    /// not to serve everything else.
    pub fn awaits_recovery(&self, class: &ClassName, config: Option<&Value>) -> bool {
        self.state.classes.installed(class).is_some_and(|entry| entry.awaits_recovery(config))
    }

    /// Returns whether an error of [`configured`](Self::configured) can pass while the caller keeps its class and `config`.
    /// A missing class does not count, because it looks like a misspelt one.
    pub fn is_outage(&self, error: &Unavailable, config: Option<&Value>) -> bool {
        matches!(error, Unavailable::Temporary { .. })
            || self.state.classes.installed(error.class()).is_some_and(|entry| entry.has_outage(config))
    }

    /// Lets this instance call a native library again that has ended an earlier process.
    ///
    /// # Errors
    /// Fails if the active version is not marked as failed, or the mark cannot be removed.
    pub fn activate(&self, class: &ClassName, recorder: &dyn Recorder) -> Result<(), ActivateError> {
        recovery::activate(&self.state, class, recorder)
    }

    // Class configurations

    /// Returns the configuration of a class, whether or not the class is registered.
    pub fn config(&self, class: &ClassName) -> Option<ClassConfig> {
        let config = self.state.lock().configs.get(class).cloned()?;
        Some(ClassConfig { config: Value::clone(&config), set_by_file: self.state.set_by_file(class) })
    }

    /// Checks that a class implements `kind`, if given, and accepts `config` or else the class configuration.
    /// If a file in the plugin directory was rejected because of the configuration file's settings for its
    /// class, the result is `Invalid` and not `Unknown`.
    ///
    /// Calls into the extension the first time that it is given this configuration.
    pub fn check_config(&self, class: &ClassName, kind: Option<Kind>, config: Option<&Value>) -> ConfigCheck {
        config_check::check_config(&self.state, class, kind, config)
    }

    // Candidates

    /// Returns the candidate of a class.
    pub fn candidate(&self, class: &ClassName) -> Option<Arc<Candidate>> {
        self.state.classes.installed(class)?.candidate.clone()
    }

    /// Loads an upload as a temporary candidate for a replay. It is neither stored nor registered.
    ///
    /// # Errors
    /// Fails like [`put_candidate`](crate::ClassRequests::put_candidate).
    pub fn load_for_replay(self: &Arc<Self>, source: Source) -> Result<Arc<Candidate>, RegisterError> {
        let incoming = crate::operations::register::prepare_upload(&self.state, source)?;
        candidates::load_for_replay(&self.state, &self.draft(), &incoming)
    }

    // RocketMQ groups

    /// Resolves a class name in a scope to a key and a configuration. A group's own registration takes
    /// precedence over an installed class, and a reference resolves to its target.
    pub fn locate(&self, scope: &Scope, class: &ClassName, config: Option<&Value>) -> (Key, Option<Value>) {
        self.state.classes.load().locate(scope, class, config)
    }

    /// Returns the latest registration of a group on a topic, if any.
    pub fn group_registration(&self, group: &Scope) -> Option<GroupRegistration> {
        self.state.classes.load().group_registration(group)
    }

    /// Returns the result of registering these bytes if they are already active for the group. Changes
    /// nothing.
    pub fn already_registered(&self, group: &Scope, class: &ClassName, bytes: &[u8]) -> Option<Registered> {
        let key = Key { scope: group.clone(), class: class.clone() };
        // The registration that follows reports any error.
        checks::unchanged(&self.state, &key, &Checksums::of(bytes)).ok().flatten()
    }

    // Shared state

    /// Declares that other instances share this registry's state.
    pub fn share(&self) {
        self.state.sharing.get_or_init(Sharing::default);
    }

    /// Loads whatever differs from a generation of the shared state. Also returns a message and the key for each
    /// version or configuration that does not work on this instance.
    ///
    /// Blocks while components are compiled. Do not call it concurrently, or with an older generation than before.
    ///
    /// # Errors
    /// Fails if `fetch` does.
    pub fn adopt(
        &self,
        shared: &SharedExtensions,
        fetch: FetchArtifact<'_>,
        groups: adopt::GroupCode,
    ) -> io::Result<(ClassChanges, Vec<(String, Key)>)> {
        adopt::adopt(&self.state, shared, fetch, groups)
    }

    /// Compiles one component that an [adoption](Self::adopt) has left for later, and returns whether there was one. It
    /// changes the [generation](Self::generation), and the next adoption ends the pause of the groups that have it.
    pub fn compile_next_group(&self) -> bool {
        adopt::compile_next(&self.state)
    }

    /// Returns the part of this registry that instances share.
    pub fn shared_extensions(&self) -> SharedExtensions {
        publish::shared_extensions(&self.state)
    }

    /// Returns the outcomes of trials that still have to be written to the shared state.
    pub fn trial_outcomes(&self) -> TrialOutcomes {
        publish::trial_outcomes(&self.state)
    }

    /// Returns a stored artifact, unless it is missing or corrupt.
    pub fn artifact(&self, sha256: &str) -> Option<Vec<u8>> {
        let bytes = self.state.loader.as_ref()?.store.artifact(sha256).ok()?;
        (Checksums::of(&bytes).sha256 == sha256).then_some(bytes)
    }

    // Built-ins

    /// Adds a built-in, replacing any extension of the same class.
    ///
    /// # Panics
    /// Panics if its schema is not a valid JSON Schema, which is a bug in weir.
    pub fn put_builtin(&self, builtin: Builtin) {
        builtins::put_builtin(&self.state, builtin);
    }

    /// Removes a built-in and returns whether it was present. Calls in flight finish on it.
    pub fn remove_builtin(&self, class: &ClassName) -> bool {
        builtins::remove_builtin(&self.state, class)
    }

    /// Sets a built-in as the candidate of its class, for tests in other crates.
    ///
    /// # Panics
    /// Panics if the class is not registered or the schema is not a valid JSON Schema.
    #[doc(hidden)]
    pub fn put_built_in_candidate(&self, builtin: Builtin) {
        builtins::put_built_in_candidate(&self.state, builtin);
    }

    /// Replaces a class with a built-in and puts it on trial, for tests in other crates. It is never rolled
    /// back, because built-ins are not retained.
    ///
    /// # Panics
    /// Panics if the class is not registered or the schema is not a valid JSON Schema.
    #[doc(hidden)]
    pub fn put_on_trial(&self, builtin: Builtin, rule: TrialRule) {
        builtins::put_on_trial(&self.state, builtin, rule);
    }

    // The plugin directory

    /// Returns the inactive files in the plugin directory, with the reason: files that were rejected, and
    /// files whose class has since been removed or replaced. Checks on disk that the latter still exist.
    pub fn rejected_files(&self) -> Vec<RejectedFile> {
        files::rejected_files(&self.state)
    }

    /// Handles the deletion of a file from the plugin directory: forgets its digest and unregisters the
    /// classes that are active from it. Returns those classes. There can be several if the file's class has
    /// changed.
    ///
    /// If the file's last content was rejected, its earlier version remains active, because the operator
    /// meant to delete only the bad content. A class that a conflicting file is waiting to provide also
    /// remains active until that file replaces it.
    pub(crate) fn file_deleted(&self, path: &Path) -> Vec<ClassName> {
        files::file_deleted(&self.state, path)
    }

    /// Records that the plugin directory was missing at startup, for example because a volume is not mounted
    /// yet. Extensions from files remain active, as they do if the directory disappears at run time.
    pub fn directory_was_missing(&self, directory: &Path) {
        files::directory_was_missing(&self.state, directory);
    }

    pub(crate) fn file_rewritten(&self, path: &Path) {
        self.state.lock().files.record_rewrite(path, &self.state.classes.load());
    }

    /// Records that someone has written a file, which a change of its mode or of a link does not count as.
    pub(crate) fn file_copied(&self, path: &Path) {
        self.state.lock().files.reactivations.file_written(path);
    }

    pub(crate) fn forget_digest(&self, path: &Path) {
        files::forget_digest(&self.state, path);
    }

    /// Returns the rejected files that may be accepted after another change.
    pub(crate) fn waiting_files(&self) -> Vec<PathBuf> {
        self.state.lock().files.blocked().map(Path::to_owned).collect()
    }

    /// Returns the files that were loaded or rejected, or that provide an active version.
    pub(crate) fn known_files(&self) -> BTreeSet<PathBuf> {
        let (writer, table) = (self.state.lock(), self.state.classes.load());
        let origins = table.entries().filter_map(|entry| entry.origin_file());
        writer.files.paths().chain(origins).map(Path::to_owned).collect()
    }

    // Status

    /// Returns all registered extensions, sorted by class name. See [`rejected_files`](Self::rejected_files)
    /// for rejected files.
    pub fn list(&self) -> Vec<ExtensionInfo> {
        let table = self.state.classes.load();
        let mut list: Vec<_> = table.entries().map(|entry| status::info_of(&self.state, entry)).collect();
        list.sort_by(|a, b| (&a.key.class, &a.key.scope).cmp(&(&b.key.class, &b.key.scope)));
        list
    }

    /// Returns the classes whose active version comes from the plugin directory, each with its SHA-256.
    pub fn local_versions(&self) -> Vec<(ClassName, String)> {
        let table = self.state.classes.load();
        let local =
            table.entries().filter(|entry| !entry.is_built_in() && !entry.registration.active.is_upload());
        local.map(|entry| (entry.registration.key.class.clone(), entry.sha256().to_owned())).collect()
    }

    /// Returns the installed classes whose active version is loaded.
    pub fn loaded_classes(&self) -> BTreeSet<ClassName> {
        let classes = self.state.classes.load();
        let loaded =
            classes.entries().filter(|entry| entry.registration.key.is_installed() && entry.opened.is_ok());
        loaded.map(|entry| entry.class().clone()).collect()
    }

    /// Returns the form of an installed class. Unlike [`info`](Self::info), it is cheap enough to call for each binding.
    pub fn form_of(&self, class: &ClassName) -> Option<Form> {
        self.state.classes.installed(class).map(|entry| entry.registration.active.form)
    }

    /// Returns the [`list`](Self::list) entry of an installed class.
    pub fn info(&self, class: &ClassName) -> Option<ExtensionInfo> {
        self.state.classes.installed(class).map(|entry| status::info_of(&self.state, &entry))
    }

    /// Returns the configuration schema of an installed class, if its active version is loaded.
    pub fn schema(&self, class: &ClassName) -> Option<Value> {
        Some(self.state.classes.installed(class)?.opened.as_ref().ok()?.description().schema.clone())
    }

    /// Loads an artifact and returns its metadata without registering it.
    ///
    /// # Errors
    /// Fails like [`register`](crate::ClassRequests::register), for causes that concern only the artifact.
    pub fn inspect(&self, path: &Path) -> Result<Inspection, RegisterError> {
        inspect::inspect(&self.state, path)
    }

    /// Returns the class under which `tenant` would register an upload. Blocks while it is compiled; the
    /// registration then finds the code in the cache.
    ///
    /// # Errors
    /// Fails like [`register`](crate::ClassRequests::register), for causes that concern only the artifact and its signature.
    pub fn class_of(&self, upload: &Upload, tenant: Option<&str>) -> Result<ClassName, RegisterError> {
        inspect::class_of(&self.state, upload, tenant)
    }

    /// Compiles a component into the cache, so that its registration is quick. That reports any error. Blocks.
    pub fn precompile(&self, component: &[u8]) {
        if let Some(loader) = &self.state.loader {
            let (_permit, sha256) = (loader.permits.acquire(), Checksums::of(component).sha256);
            drop(loader.opener.describe(None, component, &sha256, loader.options.widest_limits(None)));
        }
    }

    /// Activates an artifact in a temporary registry, without storing it or checking its signature. Fails like
    /// [`inspect`](Self::inspect).
    pub fn activate_unstored(&self, path: &Path, config: &Value) -> Result<ClassName, RegisterError> {
        inspect::activate_unstored(&self.state, path, config)
    }

    /// Returns monotonic counters since startup for each version, summed over its artifacts, whether or not
    /// it is still active. The last 32 versions of each class are retained.
    pub fn totals(&self) -> Vec<VersionTotals> {
        self.state.totals.all()
    }

    /// Returns the artifact loading metrics since startup, including the number of loaded native libraries.
    pub fn loader_metrics(&self) -> LoaderMetrics {
        self.state.loader.as_ref().map(|loader| loader.opener.metrics()).unwrap_or_default()
    }

    /// Returns the number of versions and configurations rolled back automatically since startup.
    pub fn auto_rollbacks(&self) -> u64 {
        self.state.trials.rollbacks()
    }
}
