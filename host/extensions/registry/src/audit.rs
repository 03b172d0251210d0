//! Audit records of the changes that no request causes: those of the plugin directory, and automatic rollbacks.

use std::sync::Arc;

use weir_model::AuditRecord;
use weir_types::Key;

/// Receives a record after each such change, without any lock held. It may block.
#[derive(Clone)]
pub struct AuditHook(Arc<dyn Fn(AuditRecord) + Send + Sync>);

impl AuditHook {
    /// Wraps a function. The records that it receives have no time.
    pub fn new(hook: impl Fn(AuditRecord) + Send + Sync + 'static) -> Self {
        Self(Arc::new(hook))
    }

    pub(crate) fn record(&self, action: &str, key: &Key, source: &str, sha256: &str, detail: String) {
        (self.0)(AuditRecord {
            source: source.to_owned(),
            action: action.to_owned(),
            target: key.to_string(),
            tenant: key.class.tenant().map(str::to_owned),
            sha256: Some(sha256.to_owned()),
            detail: Some(detail),
            ..AuditRecord::default()
        });
    }
}

impl Default for AuditHook {
    /// Returns a hook that discards its records.
    fn default() -> Self {
        Self::new(drop)
    }
}

impl std::fmt::Debug for AuditHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AuditHook")
    }
}
