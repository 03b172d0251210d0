//! Registry options, from `[plugins]` and `[extensions."…"]` in the configuration file, and the fixed limits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde_json::Value;
use weir_runtime::{ChildCommand, Limits, LoaderOptions, SharedLimits};
use weir_types::{ClassName, Kind};

use crate::audit::Recorders;
use crate::signatures::SignatureVerifier;

/// Maximum number of candidates of one tenant.
pub(crate) const MAX_TENANT_CANDIDATES: usize = 2;

/// Maximum number of candidates across all classes. Each has its own thread and instances.
pub(crate) const MAX_CANDIDATES: usize = 16;

/// Maximum number of topic and group pairs with a registration. Each costs a file and a few kilobytes of
/// memory.
pub const MAX_GROUPS: usize = 10_000;

/// Maximum total size of all group artifacts, including previous versions. Identical artifacts count once.
pub(crate) const MAX_GROUP_BYTES: u64 = 1 << 30;

/// Number of previous versions retained for a group: only the last good version, for the trial.
pub(crate) const GROUP_PREVIOUS_VERSIONS: usize = 1;

/// Options for [`Registry::open`](crate::Registry::open).
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory for registrations, artifacts, compiled code and copies of native libraries. Created if
    /// missing.
    pub directory: PathBuf,
    /// Directory for compiled code that the commands of this user share, instead of that in `directory`.
    pub shared_cache: Option<PathBuf>,
    /// Command for the child processes that compile components and probe libraries. It is always the current
    /// executable with the argument `child`.
    pub child: ChildCommand,
    /// Whether large components are compiled with Winch first, and with Cranelift in the background. It has
    /// an effect on x86-64 only. Default: true.
    pub tiered_compilation: bool,
    /// Whether that background compilation takes place. Default: true.
    pub tier_up: bool,
    /// Maximum number of loaded native libraries. They are never unloaded. Default: 256.
    pub max_native_libraries: usize,
    /// Maximum artifact size in bytes. Default: 64 MiB.
    pub max_artifact_size: u64,
    /// Allow list of native library digests, in lower-case hex. `None` allows all libraries.
    pub native_sha256: Option<BTreeSet<String>>,
    /// If set, an artifact is loaded only if this accepts its signature.
    pub verifier: Option<Arc<dyn SignatureVerifier>>,
    /// Receives the changes that no request causes.
    pub audit: Recorders,
    /// Maximum number of classes of one tenant. Zero refuses every upload to a tenant's class. Default: 20.
    pub max_tenant_extensions: usize,
    /// Number of previous versions to retain. Default: 3.
    pub keep_versions: usize,
    /// The rule for automatic rollback of a new version. Requires a retained previous version.
    pub trial: TrialRule,
    /// Maximum number of concurrent artifact loads. Compiling a large component can take a core and several
    /// hundred MiB. A load that runs longer than five seconds stops counting towards this limit. Default: 2.
    pub concurrent_loads: usize,
    /// Limits for extensions that are not listed in `classes`.
    pub limits: Limits,
    /// The memory limits of each tenant and of all components.
    pub shared_limits: SharedLimits,
    /// Per-class settings from the configuration file.
    pub classes: ClassSections,
}

/// The configuration file's settings for each class. A reload replaces them, also for every clone.
#[derive(Clone, Debug, Default)]
pub struct ClassSections(pub(crate) Arc<ArcSwap<BTreeMap<ClassName, ClassOptions>>>);

impl ClassSections {
    /// Sets those of one class, without affecting clones.
    pub fn insert(&mut self, class: ClassName, options: ClassOptions) {
        *self = BTreeMap::clone(&self.0.load()).into_iter().chain([(class, options)]).collect();
    }
}

impl FromIterator<(ClassName, ClassOptions)> for ClassSections {
    fn from_iter<I: IntoIterator<Item = (ClassName, ClassOptions)>>(sections: I) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(sections.into_iter().collect())))
    }
}

/// The configuration file's settings for one extension.
#[derive(Clone, Debug)]
pub struct ClassOptions {
    /// Resource limits.
    pub limits: Limits,
    /// Class configuration. It overrides one set through the REST API and cannot be changed there.
    pub config: Option<Value>,
}

impl Default for Options {
    /// Returns the defaults of the configuration file, and an empty directory path.
    fn default() -> Self {
        let defaults = LoaderOptions::new(PathBuf::new());
        Self {
            child: defaults.child,
            tiered_compilation: defaults.tiered_compilation,
            tier_up: defaults.tier_up,
            shared_cache: defaults.shared_cache,
            max_native_libraries: defaults.max_libraries,
            directory: defaults.directory,
            max_artifact_size: 64 << 20,
            native_sha256: None,
            verifier: None,
            audit: Recorders::default(),
            max_tenant_extensions: 20,
            keep_versions: 3,
            trial: TrialRule::default(),
            concurrent_loads: 2,
            limits: Limits::default(),
            shared_limits: defaults.shared_limits,
            classes: ClassSections::default(),
        }
    }
}

impl Options {
    /// Returns the default options with the given directory and limits.
    pub fn new(directory: PathBuf, limits: Limits) -> Self {
        Self { directory, limits, ..Self::default() }
    }

    pub(crate) fn loader_options(&self) -> LoaderOptions {
        LoaderOptions {
            child: self.child.clone(),
            tiered_compilation: self.tiered_compilation,
            tier_up: self.tier_up,
            shared_cache: self.shared_cache.clone(),
            max_libraries: self.max_native_libraries,
            shared_limits: self.shared_limits,
            ..LoaderOptions::new(self.directory.clone())
        }
    }

    pub(crate) fn limits_of(&self, class: Option<&ClassName>) -> Limits {
        match class {
            Some(class) => self.classes.0.load().get(class).map_or(self.limits, |options| options.limits),
            None => self.widest_limits(None),
        }
    }

    /// Returns the limits for reading the description of an artifact that may be any class of `tenant`.
    pub(crate) fn widest_limits(&self, tenant: Option<&str>) -> Limits {
        let classes = self.classes.0.load();
        let owned = classes.iter().filter(|(class, _)| class.tenant() == tenant);
        owned.fold(self.limits, |widest, (_, ClassOptions { limits, .. })| Limits {
            memory: widest.memory.max(limits.memory),
            grants: widest.grants.list().into_iter().chain(limits.grants.list()).collect(),
            ..widest
        })
    }

    pub(crate) fn config_of(&self, class: &ClassName) -> Option<Value> {
        self.classes.0.load().get(class)?.config.clone()
    }
}

/// The thresholds for passing a trial and for rolling back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrialRule {
    /// Number of messages after which the trial is passed. A lister needs a tenth as many listings. Zero
    /// disables trials.
    pub messages: u64,
    /// Number of messages before which there is no rollback. For a lister, a tenth as many listings.
    pub minimum: u64,
    /// Failure rate, in parts per million, above which the version is rolled back.
    pub max_failures_per_million: u32,
}

impl Default for TrialRule {
    fn default() -> Self {
        Self { messages: 1000, minimum: 100, max_failures_per_million: 10_000 }
    }
}

impl TrialRule {
    /// Scales the rule for `kind`. Listings are rarer than messages, and each one affects a client.
    pub(crate) fn for_kind(self, kind: Kind) -> Self {
        match kind {
            Kind::Filter | Kind::Transform => self,
            Kind::Lister => {
                Self { messages: self.messages.div_ceil(10), minimum: self.minimum.div_ceil(10), ..self }
            }
        }
    }
}
