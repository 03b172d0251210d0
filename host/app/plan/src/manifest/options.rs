//! What a request says about its manifest.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::error::PlanResult;
use crate::preview::extent::Extent;

/// The parameters of an export, a comparison or an apply.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Options {
    /// The only tenant that the manifest is about.
    pub tenant: Option<String>,
    /// Exports what this instance runs, with the rows of all tables, without reading the shared state.
    pub running: bool,
    /// Accounts for all of the state, by naming what the export leaves out.
    pub(super) all: bool,
    /// Removes what the manifest lacks.
    pub(super) prune: bool,
    /// Activates new versions without a trial, even if they were rolled back, and accepts tables that look incomplete.
    /// Also prunes classes that consumers use, and accepts a required binding whose field or topic looks mistaken.
    pub force: bool,
    /// The number of recent messages of each topic that the preview compares.
    pub(super) count: Option<usize>,
    /// The seconds after which the preview returns what it has found.
    pub(super) timeout: Option<u64>,
    /// Previews the change before applying it.
    pub preview: bool,
    /// Applies only if the preview is complete and has no warning.
    pub(super) strict: bool,
    /// Applies even if the preview shows that a redaction makes an unchanged filter reject messages.
    pub(super) allow_rejects: bool,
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
