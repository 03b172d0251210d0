//! Audit records of the changes that no request causes: those of the plugin directory, and automatic rollbacks.

use std::path::Path;
use std::sync::Arc;

use weir_model::AuditRecord;

use crate::entry::Entry;
use crate::intent::fingerprint;
use crate::records::Registration;

/// Is told whether an announced change has taken effect. If so, no lock is held and it may block.
pub type Settle = Box<dyn FnOnce(bool)>;

type Announce = dyn Fn(AuditRecord, Option<String>) -> Settle + Send + Sync;

/// Receives the record of each such change before the change is stored.
#[derive(Clone)]
pub struct AuditHook(Arc<Announce>);

/// A change whose record has been announced. Dropping it withdraws the record.
#[must_use]
pub(crate) struct Announced(Option<Settle>);

impl AuditHook {
    /// Wraps a function that runs under the registry's lock. It receives a record without a time, and what
    /// [`Registry::fingerprints`](crate::Registry::fingerprints) will have for the record's target.
    pub fn new(hook: impl Fn(AuditRecord, Option<String>) -> Settle + Send + Sync + 'static) -> Self {
        Self(Arc::new(hook))
    }

    /// Announces that `entry` is about to be stored.
    pub(crate) fn announce(&self, action: &str, source: &str, entry: &Entry, detail: String) -> Announced {
        let after = fingerprint(&entry.registration, entry.config.as_deref());
        Announced(Some((self.0)(record(action, source, &entry.registration, detail), Some(after))))
    }

    /// `detail` must not have the reason of a failure, because that can quote a configuration or a message.
    pub(crate) fn announce_rollback(&self, entry: &Entry, detail: String) -> Announced {
        self.announce("extension.rollback", "trial", entry, detail)
    }

    pub(crate) fn announce_removal(&self, file: &Path, removed: &Registration) -> Announced {
        let (source, detail) = (file.display().to_string(), format!("version {}", removed.active.version));
        Announced(Some((self.0)(record("extension.remove", &source, removed, detail), None)))
    }
}

fn record(action: &str, source: &str, registration: &Registration, detail: String) -> AuditRecord {
    AuditRecord {
        source: source.to_owned(),
        action: action.to_owned(),
        target: registration.key.to_string(),
        tenant: registration.key.class.tenant().map(str::to_owned),
        sha256: Some(registration.active.checksums.sha256.clone()),
        detail: Some(detail),
        ..AuditRecord::default()
    }
}

impl Announced {
    /// Reports that the change has taken effect. Call it without the lock.
    pub(crate) fn confirm(mut self) {
        self.0.take().into_iter().for_each(|settle| settle(true));
    }
}

impl Drop for Announced {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|settle| settle(false));
    }
}

impl Default for AuditHook {
    /// Returns a hook that discards its records.
    fn default() -> Self {
        Self::new(|_, _| Box::new(drop))
    }
}

impl std::fmt::Debug for AuditHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AuditHook")
    }
}
