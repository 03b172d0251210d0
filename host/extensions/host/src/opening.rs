//! The parts of a host, and the order in which they open. The server, `weir config check`, `weir try` and
//! [`Builder`](crate::Builder) all go through [`Opening`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use weir_commit::{Committer, Storage};
use weir_filter::{Binding, BindingError, Bindings, DEFAULT_SHADOW_CPU_PPM, HashKey, PayloadRules, Shadows};
use weir_listing::Listing;
use weir_registry::{Builtin, Options, Registry, WatchOptions, Watcher};

use crate::child;
use crate::error::Error;
use crate::host::Host;
use crate::lister::Listers;

/// Everything that is fixed when a host opens.
pub struct Settings {
    /// The directory, the limits, and the settings of each class.
    pub registry: Options,
    /// Another host's directory, whose registrations are copied. It is only read.
    pub copy_of: Option<PathBuf>,
    /// The secret of `weir.Redact`.
    pub hash_key: Option<HashKey>,
    /// The CPU budget of shadow candidates, in millionths of one CPU.
    pub shadow_cpu_ppm: u32,
    /// How the payloads of some topics are decoded.
    pub payload_rules: PayloadRules,
    /// The configured lister, and the limits of listings.
    pub listing: weir_listing::Config,
    /// The bindings of the configuration file.
    pub bindings: Vec<Binding>,
    /// Where the bindings and the lister that are chosen at run time are kept.
    pub storage: Option<Box<dyn Storage>>,
}

impl Settings {
    /// Returns the defaults for everything but the registry.
    pub fn new(registry: Options) -> Self {
        Self {
            registry,
            copy_of: None,
            hash_key: None,
            shadow_cpu_ppm: DEFAULT_SHADOW_CPU_PPM,
            payload_rules: PayloadRules::default(),
            listing: weir_listing::Config::default(),
            bindings: Vec::new(),
            storage: None,
        }
    }
}

/// The parts of a host, which the protocol crates use directly.
pub struct Parts {
    /// The classes.
    pub registry: Arc<Registry>,
    /// The binding table.
    pub bindings: Arc<Bindings>,
    /// The chosen lister and its topic index.
    pub listing: Arc<Listing>,
    /// Changes all three in one step.
    pub committer: Arc<Committer>,
    pub(crate) listers: Arc<Listers>,
    /// Stops on drop.
    watcher: Option<Watcher>,
}

impl Parts {
    /// Returns the parts of a host.
    pub fn of(host: &Host) -> &Self {
        &host.parts
    }
}

/// A host whose plugin directory is not loaded yet.
pub struct Opening {
    parts: Parts,
    from_file: Vec<Binding>,
}

/// A host that has all its classes.
pub struct Loaded(Opening);

impl Opening {
    /// Loads the registered extensions, the bindings and the lister.
    ///
    /// # Errors
    /// Fails if the program cannot be its own child process, or the registry's directory cannot be used.
    pub fn start(settings: Settings) -> Result<Self, Error> {
        let options = Options { child: child::command()?, ..settings.registry };
        let builtins = builtins(settings.hash_key);
        let registry = match &settings.copy_of {
            Some(original) => Registry::open_copy(options, builtins, original)?,
            None => Registry::open(options, builtins)?,
        };
        let shadows = Shadows::new(Arc::clone(&registry), settings.shadow_cpu_ppm);
        let bindings = Arc::new(Bindings::with_shadows(shadows).with_payload_rules(settings.payload_rules));
        let listing = Arc::new(Listing::new(Arc::clone(&registry), Arc::default(), settings.listing));
        let committer = Committer::open(
            Arc::clone(&bindings),
            Arc::clone(&listing),
            settings.storage,
            &settings.bindings,
        )?;
        let parts = Parts { registry, bindings, listing, committer, listers: Arc::default(), watcher: None };
        report_usage(&parts);
        Ok(Self { parts, from_file: settings.bindings })
    }

    /// Returns the parts.
    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Tries every file of the plugin directory, and then watches it.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn load_plugins(mut self, directory: &Path, options: WatchOptions) -> io::Result<Loaded> {
        let watcher = Watcher::start(Arc::clone(&self.parts.registry), directory.to_owned(), options)?;
        self.parts.watcher = Some(watcher);
        Ok(Loaded(self))
    }

    /// Goes on without a plugin directory.
    pub fn without_plugins(self) -> Loaded {
        Loaded(self)
    }
}

impl Loaded {
    /// Checks the bindings of the configuration file against the classes.
    ///
    /// # Errors
    /// Returns the index of a binding that is refused, and the reason.
    pub fn check_configured(&self) -> Result<(), (usize, BindingError)> {
        self.0.parts.bindings.draft(None).put_all(self.0.from_file.iter().cloned())
    }

    /// Returns the open host.
    pub fn finish(self) -> Host {
        Host::new(self.0.parts)
    }
}

/// Tells the registry how each class is used. The references are weak, because the parts own the registry.
fn report_usage(parts: &Parts) {
    let (listing, listers) = (Arc::downgrade(&parts.listing), Arc::downgrade(&parts.listers));
    let bindings = Arc::downgrade(&parts.bindings);
    parts.registry.set_usage(move |class| {
        (listing.upgrade().and_then(|listing| listing.usage(class)))
            .or_else(|| listers.upgrade()?.usage(class))
            .or_else(|| bindings.upgrade()?.usage(class))
    });
}

/// Returns the built-in extensions.
pub fn builtins(key: Option<HashKey>) -> Vec<Builtin> {
    let mut builtins = weir_filter::builtins_with(key);
    builtins.push(weir_listing::property_equality());
    builtins
}
