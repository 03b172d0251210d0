//! What the audit log learns about the change of a class.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};
use weir_model::AuditRecord;
use weir_model::recording::Recorder;
use weir_types::Key;

use crate::checksums::digest_of;
use crate::records::Registration;
use crate::registry::Registry;

/// The change of one class that a request is about to make.
pub struct ClassChange {
    /// The class, and its group if it has one.
    pub key: Key,
    /// The digest of the version that is active now.
    pub before: Option<String>,
    /// The digest of the version that will be active.
    pub after: Option<String>,
    /// The digest of the candidate afterwards.
    pub candidate: Option<String>,
    /// Whether it replaces or removes the class configuration.
    pub changes_config: bool,
}

/// Returns the recorder for a change that no request causes.
#[derive(Clone)]
pub struct Recorders(pub Arc<dyn Fn(AuditRecord) -> Box<dyn Recorder> + Send + Sync>);

impl Default for Recorders {
    fn default() -> Self {
        Self(Arc::new(|_| Box::new(())))
    }
}

impl std::fmt::Debug for Recorders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Recorders")
    }
}

/// `detail` must not have the reason of a failure, because that can quote a configuration or a message.
pub(crate) fn record(action: &str, source: &str, registration: &Registration, detail: String) -> AuditRecord {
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

pub(crate) fn fingerprint(registration: &Registration, config: Option<&Value>) -> String {
    let candidate = registration.candidate.as_ref().map(|it| (&it.record.checksums.sha256, &it.config));
    digest_of(json!([registration.active.checksums.sha256, config, candidate]).to_string().as_bytes())
}

impl Registry {
    /// Returns a digest of all that decides what a promotion, a removal or a rollback of a class does.
    pub fn class_revision(&self, key: &Key) -> Option<String> {
        let entry = self.state.classes.get(key)?;
        let present = fingerprint(&entry.registration, entry.config.as_deref());
        let previous = entry.registration.previous.first().map(|it| &it.checksums.sha256);
        Some(digest_of(json!([present, previous, entry.good_config().as_deref()]).to_string().as_bytes()))
    }

    /// Returns a digest of the version, configuration and candidate of each class, by the text of its key.
    pub fn fingerprints(&self) -> HashMap<String, String> {
        let table = self.state.classes.load();
        let entries = table.entries();
        entries
            .map(|entry| {
                (
                    entry.registration.key.to_string(),
                    fingerprint(&entry.registration, entry.config.as_deref()),
                )
            })
            .collect()
    }
}
