//! The host's operations on classes.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::Value;
use weir_registry::{ClassRequests as _, Unavailable};
use weir_types::{ClassName, Kind};

use crate::artifact::{Artifact, CALLER, Counters, Extension, Registration};
use crate::builder::{Builder, DirectoryLock};
use crate::chain::{Chain, Step};
use crate::error::{Error, ErrorKind, describe};
use crate::lister::Lister;
use crate::opening::Parts;
use crate::stack::on_own_stack;

/// A set of classes, each with an active version and a configuration.
///
/// Clones share one host, and any thread may use them. It closes when the last clone, chain and lister is dropped.
#[derive(Clone)]
pub struct Host {
    pub(crate) parts: Arc<Parts>,
    /// The classes that have options in the builder.
    pub(crate) expected: Arc<[ClassName]>,
    /// Declared last, so that the parts stop first. The server's store has a lock of its own.
    pub(crate) _lock: Option<Arc<DirectoryLock>>,
}

impl Host {
    /// Starts to build a host that keeps its registrations and compiled code in the directory `data`, which is created
    /// if necessary. Any user with write access to it can run code in this program.
    pub fn builder(data: impl Into<PathBuf>) -> Builder {
        Builder::new(data.into())
    }

    pub(crate) fn new(parts: Parts) -> Self {
        Self { parts: Arc::new(parts), expected: Arc::default(), _lock: None }
    }

    /// Compiles a component, stores it, and makes it the active version of its class. Batches in progress finish on
    /// the old version. The new one stays active even if it fails on messages, until [`rollback`](Self::rollback).
    ///
    /// # Errors
    /// Fails, and keeps the active version, if the artifact is invalid, is a native library, or does not suit the
    /// configuration, a chain or a lister of its class.
    pub fn register(&self, artifact: impl Into<Artifact>) -> Result<Registration, Error> {
        let (Artifact { class, upload }, registry) = (artifact.into(), &self.parts.registry);
        let class = match class {
            Some(class) => class_name(&class)?,
            None => on_own_stack(|| registry.class_of(&upload, None).map_err(Error::of_registration))?,
        };
        let registered = on_own_stack(|| {
            self.parts.committer.register(upload.into_source(class)).map_err(Error::of_registration)
        })?;
        let extension = self.extension(&registered.class)?;
        Ok(match (registered.unchanged, registered.replaced) {
            (true, _) => Registration::Unchanged(extension),
            (false, true) => Registration::Replaced(extension),
            (false, false) => Registration::Activated(extension),
        })
    }

    /// Replaces and stores the configuration of a class.
    ///
    /// # Errors
    /// Fails if the class is not registered or rejects the configuration, or [`Builder::configure`] has fixed one.
    pub fn configure(&self, class: &str, config: Value) -> Result<(), Error> {
        on_own_stack(|| {
            self.parts.committer.set_config(&class_name(class)?, config).map_err(Error::of_config)
        })
    }

    /// Removes the stored configuration of a class, which then gets `{}`.
    ///
    /// # Errors
    /// Fails if the class is in use and needs a configuration, or [`Builder::configure`] has fixed one.
    pub fn clear_config(&self, class: &str) -> Result<(), Error> {
        on_own_stack(|| self.parts.committer.clear_config(&class_name(class)?).map_err(Error::of_config))
    }

    /// Activates the previous version of a class, and returns it.
    ///
    /// # Errors
    /// Fails if there is none, or it can no longer be used.
    pub fn rollback(&self, class: &str) -> Result<Extension, Error> {
        on_own_stack(|| {
            self.parts.committer.rollback(&class_name(class)?, CALLER, false).map_err(Error::of_rollback)
        })?;
        self.extension(class)
    }

    /// Removes a class.
    ///
    /// # Errors
    /// Fails if it is not registered, is built in, or is used by a chain or lister.
    pub fn remove(&self, class: &str) -> Result<(), Error> {
        on_own_stack(|| self.parts.committer.remove(&class_name(class)?, false).map_err(Error::of_removal))
    }

    /// Returns one class.
    ///
    /// # Errors
    /// Fails if it is not registered.
    pub fn extension(&self, class: &str) -> Result<Extension, Error> {
        let class = class_name(class)?;
        self.parts.registry.info(&class).map(Extension::new).ok_or_else(|| self.missing(&class))
    }

    /// Returns all classes, including the built-in ones, sorted by name.
    pub fn extensions(&self) -> Vec<Extension> {
        self.parts.registry.list().into_iter().map(Extension::new).collect()
    }

    /// Returns the counters of a class.
    ///
    /// # Errors
    /// Fails if it is not registered.
    pub fn counters(&self, class: &str) -> Result<Counters, Error> {
        let class = class_name(class)?;
        self.parts.registry.info(&class).map(Counters::new).ok_or_else(|| self.missing(&class))
    }

    /// Returns the classes that have options in the [`Builder`] but are not registered. If such a name is misspelt, the
    /// intended class runs with its defaults. Creating a chain or a lister also logs them as a warning.
    pub fn missing_classes(&self) -> Vec<String> {
        let missing = self.expected.iter().filter(|class| self.parts.registry.info(class).is_none());
        missing.map(ToString::to_string).collect()
    }

    /// Returns the files of the plugin directory that are not active, each with the reason.
    pub fn rejected_files(&self) -> Vec<(PathBuf, String)> {
        self.parts
            .registry
            .rejected_files()
            .into_iter()
            .map(|file| (file.path, describe(&file.reason)))
            .collect()
    }

    /// Returns a chain of filters and transforms, given as class names or as [`Step`]s.
    ///
    /// # Errors
    /// Fails if there is no step or too many, or a class is not registered, is a lister or rejects its configuration.
    pub fn chain(&self, steps: impl IntoIterator<Item = impl Into<Step>>) -> Result<Chain, Error> {
        self.warn_of_missing_classes();
        on_own_stack(|| Chain::new(self, steps.into_iter().map(Into::into).collect()))
    }

    /// Returns a lister.
    ///
    /// # Errors
    /// Fails if the class is not registered, is no lister or rejects its configuration.
    pub fn lister(&self, class: &str) -> Result<Lister, Error> {
        self.warn_of_missing_classes();
        on_own_stack(|| Lister::new(self, class_name(class)?))
    }

    fn warn_of_missing_classes(&self) {
        for class in self.missing_classes() {
            tracing::warn!(
                class,
                "the Builder has options for a class that is not registered; check its name"
            );
        }
    }

    /// Checks that a class can be called.
    pub(crate) fn check(&self, class: &ClassName, kind: Kind, config: Option<&Value>) -> Result<(), Error> {
        match self.parts.registry.configured(class, kind, config) {
            Err(Unavailable::Missing { .. }) => Err(self.missing(class)),
            result => result.map(drop).map_err(Error::of_lookup),
        }
    }

    /// Returns the error for a missing class. It names the files that may have been meant to provide it.
    fn missing(&self, class: &ClassName) -> Error {
        let files = self.parts.registry.rejected_files().into_iter();
        let files = files.filter(|file| file.class.as_ref().is_none_or(|declared| declared == class));
        let hints: String = files
            .map(|file| format!("; {} is not active: {}", file.path.display(), describe(&file.reason)))
            .collect();
        Error::new(ErrorKind::NotFound, format!("{class} is not registered{hints}"))
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").finish_non_exhaustive()
    }
}

pub(crate) fn class_name(text: &str) -> Result<ClassName, Error> {
    ClassName::new(text).map_err(Error::invalid)
}
