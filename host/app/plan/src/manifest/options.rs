//! What a request says about its manifest.

use crate::error::PlanResult;
use crate::preview::extent::Extent;

/// The parameters of an export, a comparison or an apply.
#[derive(Clone, Default)]
#[cfg_attr(test, derive(serde::Deserialize), serde(default, rename_all = "kebab-case"))]
#[expect(missing_docs, reason = "the routes `ExportManifest` and `ApplyManifest` describe them")]
pub struct Options {
    pub tenant: Option<String>,
    pub running: bool,
    pub all: bool,
    pub prune: bool,
    pub force: bool,
    pub count: Option<usize>,
    pub timeout: Option<u64>,
    pub preview: bool,
    pub strict: bool,
    pub allow_rejects: bool,
}

impl Options {
    pub(super) fn covers(&self, tenant: Option<&str>) -> bool {
        self.tenant.is_none() || self.tenant.as_deref() == tenant
    }

    pub(super) fn check_tenant(&self, tenant: Option<&str>, remedy: &str) -> Result<(), String> {
        let own = self.tenant.as_ref().filter(|_| !self.covers(tenant));
        own.map_or(Ok(()), |own| {
            Err(format!("it does not belong to tenant {own}{}", remedy.replace("TENANT", own)))
        })
    }

    /// Checks the limits of the preview.
    pub fn check(&self) -> PlanResult<()> {
        self.extent().map(drop)
    }

    pub(super) fn extent(&self) -> PlanResult<Extent> {
        Extent::new(self.count, self.timeout, self.tenant.clone())
    }
}
