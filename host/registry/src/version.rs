//! Loaded extension versions, which validate configurations and cache the results.

use std::sync::Arc;

use serde_json::Value;
use weir_runtime::{CompilerInfo, ConfigureError, Description, Limits, LoadedArtifact};
use weir_types::{CallFailureKind, ClassName, Kind};

use crate::config_cache::ConfigCache;
use crate::configured::{ConfiguredExtension, VersionCode, VersionIdentity};
use crate::reference::{LoadedReference, Reference};
use crate::schema::{ConfigRejection, MAX_CONFIG_BYTES, Schema};
use crate::stats::{CallStats, VersionCounters};

/// A loaded and validated artifact, shared by all its configurations.
pub(crate) struct Version {
    code: VersionCode,
    /// The target if this is a reference. All calls must then go to the target.
    reference: Option<Reference>,
    schema: Schema,
    configured: ConfigCache,
}

impl Version {
    /// Validates the description of a loaded artifact. `sha256` is its digest in hex. `advisory_limits` is
    /// set for code that cannot be interrupted, whose late calls are counted.
    ///
    /// # Errors
    /// Fails if the artifact declares no kind or an invalid schema.
    pub(crate) fn new(
        loaded: Arc<dyn LoadedArtifact>,
        sha256: &str,
        advisory_limits: Option<Limits>,
    ) -> Result<Self, String> {
        if loaded.description().kinds.is_empty() {
            return Err("the artifact declares no kind; expected filter, lister or both".to_owned());
        }
        let schema = Schema::compile(&loaded.description().schema)?;
        let version = loaded.description().version.clone();
        let identity = Arc::new(VersionIdentity { version, sha256: sha256.to_owned() });
        let counters = Arc::new(VersionCounters::new(loaded.cost()));
        let code = VersionCode { loaded, identity, advisory_limits, counters };
        Ok(Self { code, reference: None, schema, configured: ConfigCache::default() })
    }

    /// Creates the version for a reference that a group registers as `class`.
    pub(crate) fn of_reference(class: ClassName, target: Reference, sha256: &str) -> Result<Self, String> {
        let loaded = Arc::new(LoadedReference::new(class, target.class.clone()));
        Ok(Self { reference: Some(target), ..Self::new(loaded, sha256, None)? })
    }

    /// Returns the metadata that the artifact declares.
    pub(crate) fn description(&self) -> &Description {
        self.code.loaded.description()
    }

    /// Returns the target if this is a reference.
    pub(crate) fn refers_to(&self) -> Option<&Reference> {
        self.reference.as_ref()
    }

    /// Returns the compiler that produced the running code.
    pub(crate) fn compiled_by(&self) -> Option<CompilerInfo> {
        self.code.loaded.compiled_by()
    }

    /// Returns whether this version implements `kind`.
    pub(crate) fn implements(&self, kind: Kind) -> bool {
        self.description().kinds.contains(&kind)
    }

    /// Returns this version with `config` applied. The same `Arc` is returned while it is in use.
    ///
    /// The first call runs extension code. A rejection is cached, and a failure is retried immediately or
    /// after a backoff.
    pub(crate) fn configured(&self, config: &Value) -> Result<Arc<ConfiguredExtension>, ConfigRejection> {
        self.configured.get(config, || self.configure(config))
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

    /// Returns the counters of this artifact.
    pub(crate) fn counters(&self) -> &Arc<VersionCounters> {
        &self.code.counters
    }

    fn configure(&self, config: &Value) -> Result<Arc<ConfiguredExtension>, ConfigRejection> {
        let text = config.to_string();
        if text.len() > MAX_CONFIG_BYTES {
            let reason =
                format!("the configuration has {} bytes; the limit is {MAX_CONFIG_BYTES}", text.len());
            return Err(ConfigRejection::whole(reason));
        }
        self.schema.check(config)?;
        let fields =
            self.code.loaded.configure(&text).map_err(|ConfigureError { failure, crashed }| match failure
                .kind
            {
                CallFailureKind::Error => ConfigRejection::whole(failure.reason),
                CallFailureKind::Trap
                | CallFailureKind::Panic
                | CallFailureKind::Deadline
                | CallFailureKind::Memory
                | CallFailureKind::InvalidResponse => {
                    let reason = format!("the extension failed while applying its configuration: {failure}");
                    ConfigRejection { call_failed: true, crashed, ..ConfigRejection::whole(reason) }
                }
            })?;
        Ok(Arc::new(ConfiguredExtension::new(self.code.clone(), text, fields.into())))
    }
}
