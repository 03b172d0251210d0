//! Loaded extension versions, which validate configurations and cache the results.

use std::sync::Arc;

use serde_json::Value;
use weir_runtime::{ConfigureError, Description, Limits, LoadedArtifact};
use weir_text::reason;
use weir_types::{CallFailureKind, ClassName, Kind};

use crate::config_cache::{ConfigCache, ConfigResult};
use crate::configured::{ConfiguredExtension, VersionCode, VersionIdentity};
use crate::errors::ConfigRejection;
use crate::reference::Reference;
use crate::schema::{Schema, check_size, empty_config};
use crate::stats::{CallStats, VersionCounters};

/// A loaded and validated artifact, shared by all its configurations.
pub(crate) struct Version {
    pub code: VersionCode,
    /// The target if this is a reference. All calls must then go to the target.
    pub refers_to: Option<Reference>,
    schema: Schema,
    configured: ConfigCache,
}

impl Version {
    /// Validates the description of a loaded artifact. `sha256` is its digest in hex. `advisory_limits` is
    /// set for code that cannot be interrupted, whose late calls are counted.
    pub(crate) fn new(
        loaded: Arc<dyn LoadedArtifact>,
        sha256: &str,
        advisory_limits: Option<Limits>,
    ) -> Result<Self, String> {
        if loaded.description().kinds.is_empty() {
            return Err("the artifact declares no kind; expected filter, lister or transform".to_owned());
        }
        let schema = Schema::compile(&loaded.description().schema)?;
        let version = loaded.description().version.clone();
        let identity = Arc::new(VersionIdentity { version, sha256: sha256.to_owned(), tables: Vec::new() });
        let counters = Arc::new(VersionCounters::new(loaded.cost()));
        let class = loaded.description().class.clone();
        let code = VersionCode { class, loaded, identity, advisory_limits, counters };
        Ok(Self { code, refers_to: None, schema, configured: ConfigCache::default() })
    }

    /// Creates the version for a reference that a group registers as `class`.
    pub(crate) fn of_reference(class: ClassName, target: Reference, sha256: &str) -> Result<Self, String> {
        let loaded = Arc::new(target.placeholder(class));
        Ok(Self { refers_to: Some(target), ..Self::new(loaded, sha256, None)? })
    }

    /// Replaces the declared class name with the registered one.
    pub(crate) fn registered_as(mut self, class: ClassName) -> Self {
        self.code.class = class;
        self
    }

    /// Returns the registered name, which includes the tenant.
    pub(crate) fn class(&self) -> &ClassName {
        &self.code.class
    }

    pub(crate) fn description(&self) -> &Description {
        self.code.loaded.description()
    }

    pub(crate) fn implements(&self, kind: Kind) -> bool {
        self.description().kinds.contains(&kind)
    }

    /// Returns this version with `config` applied. The same `Arc` is returned while it is in use.
    ///
    /// The first call runs extension code. A component's rejection is cached. A failure, and a native library's
    /// rejection, is retried immediately or after a backoff.
    pub(crate) fn configured(&self, config: &Value) -> ConfigResult {
        self.configured.get(config, || self.configure(config))
    }

    /// Like [`configured`](Self::configured), with `{}` if there is no configuration.
    pub(crate) fn configured_or_empty(&self, config: Option<&Value>) -> ConfigResult {
        self.configured(config.unwrap_or(&empty_config()))
    }

    /// Makes the next use of each configuration that has failed call the extension again.
    pub(crate) fn end_backoffs(&self) {
        self.configured.end_backoffs();
    }

    pub(crate) fn cached(&self, config: &Value) -> Option<ConfigResult> {
        self.configured.cached(config)
    }

    /// Checks `config` against the cache or the schema, without calling the extension.
    pub(crate) fn check_cached(&self, config: &Value) -> Result<(), ConfigRejection> {
        match self.configured.cached(config) {
            Some(cached) => cached.map(drop),
            None => self.schema.check(config),
        }
    }

    /// Returns the call statistics of this artifact.
    pub(crate) fn counts(&self) -> CallStats {
        self.code.counters.read()
    }

    fn configure(&self, config: &Value) -> ConfigResult {
        let text = config.to_string();
        check_size(&text).map_err(ConfigRejection::whole)?;
        self.schema.check(config)?;
        let (fields, tables) = weir_table::scope::recording(|| self.code.loaded.configure(&text));
        let fields = fields.map_err(|ConfigureError { failure, crashed }| {
            let native = self.code.advisory_limits;
            let is_temporary = match failure.kind {
                CallFailureKind::Error => native.is_some_and(|limits| limits.temporary_errors),
                kind => kind == CallFailureKind::Temporary,
            };
            if is_temporary {
                let reason = reason!("its constructor has failed, and is tried again: {}", failure.reason);
                return ConfigRejection {
                    call_failed: true,
                    may_pass: true,
                    is_temporary,
                    ..ConfigRejection::whole(reason)
                };
            }
            if failure.kind == CallFailureKind::Error {
                return ConfigRejection {
                    may_pass: native.is_some(),
                    ..ConfigRejection::whole(failure.reason)
                };
            }
            let reason = reason!("the extension failed while applying its configuration: {failure}");
            let is_late = failure.kind == CallFailureKind::Deadline;
            ConfigRejection { call_failed: true, crashed, is_late, ..ConfigRejection::whole(reason) }
        })?;
        Ok(Arc::new(ConfiguredExtension::new(self.code.clone(), text, fields.into(), tables)))
    }
}
