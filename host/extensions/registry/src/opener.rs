//! The interface through which the registry opens artifacts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use weir_runtime::{
    Description, Limits, LoadedArtifact, Loader, LoaderMetrics, NotAnArtifact, OpenError, Sibling,
};
use weir_types::Form;

/// Opens artifacts. [`Loader`] implements it; the trait lets tests exercise the registry without a compiler.
pub(crate) trait Opener: Send + Sync {
    /// Detects the artifact form, or reports what else the bytes are.
    fn sniff(&self, bytes: &[u8]) -> Result<Form, NotAnArtifact>;

    /// `tenant` is the owner of the class, if any.
    fn component(
        &self,
        tenant: Option<&str>,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError>;

    fn native(
        &self,
        bytes: &[u8],
        sha256: &str,
        from: &Path,
        siblings: &[Sibling],
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError>;

    fn compare_dependencies(&self) {}

    fn changed_dependencies(&self) -> Vec<(PathBuf, SystemTime)> {
        Vec::new()
    }

    /// Reads the description of a component that is not going to run yet.
    fn describe(
        &self,
        tenant: Option<&str>,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Description, OpenError> {
        Ok(self.component(tenant, bytes, sha256, limits)?.description().clone())
    }

    fn metrics(&self) -> LoaderMetrics {
        LoaderMetrics::default()
    }
}

impl Opener for Loader {
    fn sniff(&self, bytes: &[u8]) -> Result<Form, NotAnArtifact> {
        weir_runtime::sniff(bytes)
    }

    fn component(
        &self,
        tenant: Option<&str>,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        self.component_of(tenant, bytes, sha256, limits)
    }

    fn native(
        &self,
        bytes: &[u8],
        sha256: &str,
        from: &Path,
        siblings: &[Sibling],
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        self.native(bytes, sha256, from, siblings)
    }

    fn compare_dependencies(&self) {
        self.compare_dependencies();
    }

    fn changed_dependencies(&self) -> Vec<(PathBuf, SystemTime)> {
        self.changed_dependencies()
    }

    fn describe(
        &self,
        tenant: Option<&str>,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Description, OpenError> {
        self.describe(tenant, bytes, sha256, limits)
    }

    fn metrics(&self) -> LoaderMetrics {
        self.metrics()
    }
}
