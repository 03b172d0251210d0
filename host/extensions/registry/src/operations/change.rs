//! The change of one class or group: what it writes, shares and logs.

use std::sync::Arc;

use serde_json::Value;
use tracing::{info, warn};

use super::publish::local;
use crate::entry::Entry;
use crate::persistence::journal::Write;
use crate::records::{RollbackRecord, VersionRecord};
use crate::shared::{Local, SharedExtension};
use crate::state::{State, Writer};

/// Why a change is made.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It is shared before it takes effect, and fails if it cannot be.
    #[default]
    Request,
    /// It comes from the shared state.
    Adoption,
    /// A plugin file or a passed trial. It takes effect first, and is [shared](crate::TrialOutcomes) when the store allows.
    Automatic,
    /// Like `Automatic`, and it is counted.
    FailedTrial,
    /// It follows a fact about this instance, such as a deleted file. It is not shared, and takes effect even if the disk fails.
    Upkeep,
}

/// A change to one class or group.
pub(super) struct Change {
    /// What it replaces.
    pub local: Local,
    pub entry: Option<Entry>,
    /// The class configuration, unless the configuration file sets it.
    pub config: Option<Arc<Value>>,
}

impl Change {
    /// Returns whether the registry still has what it replaces.
    pub(super) fn is_current(&self, state: &State, writer: &Writer<'_>) -> bool {
        let now = local(state, writer, &self.local.key);
        let is_same_entry = match (&now.entry, &self.local.entry) {
            (Some(now), Some(then)) => now.is_same_as(then),
            (now, then) => now.is_none() && then.is_none(),
        };
        is_same_entry && now.config == self.local.config && now.shares_config == self.local.shares_config
    }

    /// Returns what the shared state has afterwards.
    pub(super) fn shared_part(&self) -> Option<SharedExtension> {
        match (&self.entry, self.local.registration()) {
            (Some(entry), _) => {
                SharedExtension::of(&self.local.key, Some(&entry.registration), self.config.as_deref())
            }
            // A class from the plugin directory is removed only on this instance.
            (None, Some(old)) if !old.active.is_upload() => self.local.shared_part(),
            (None, _) => self.local.shared_part()?.after_removal(),
        }
    }

    /// Returns whether only the origin of the active version differs, which no lookup sees.
    pub(super) fn only_moves(&self) -> bool {
        let (Some(old), Some(new)) = (&self.local.entry, &self.entry) else { return false };
        let mut moved = Entry::clone(old);
        moved.registration.active.origin.clone_from(&new.registration.active.origin);
        moved.registration != old.registration && moved.is_same_as(new)
    }

    pub(super) fn is_shared(&self) -> bool {
        self.shared_part() != self.local.shared_part()
    }

    /// Returns the record of the rollback, if the version that was active has one afterwards.
    pub(super) fn rollback(&self) -> Option<&RollbackRecord> {
        self.entry.as_ref()?.registration.rollback_of(self.local.entry.as_ref()?.sha256())
    }

    pub(super) fn log(&self, cause: Cause) {
        let source = if cause == Cause::Adoption { " through the shared state" } else { "" };
        let old = self.local.registration();
        let Some(Entry { registration: new, opened, .. }) = &self.entry else {
            if let Some(old) = old {
                info!(class = %old.key, "extension removed{source}");
            }
            return;
        };
        if self.config != self.local.config {
            info!(class = %new.key, "extension configured{source}");
        }
        let VersionRecord { version, checksums, origin, since, .. } = &new.active;
        let is_known = |old: &Arc<Entry>| {
            let active = &old.registration.active;
            active.checksums == *checksums && active.since == *since && !old.is_compiling
        };
        if self.local.entry.as_ref().is_some_and(is_known)
            || self.entry.as_ref().is_some_and(|entry| entry.is_compiling)
        {
            return;
        }
        let sha256 = &checksums.sha256;
        match (opened, self.rollback()) {
            (Err(reason), _) => {
                warn!(class = %new.key, sha256, %origin, reason = reason.as_str(), "extension is inactive");
            }
            (Ok(_), Some(from)) => warn!(
                class = %new.key, version, sha256, from = from.version, from_sha256 = from.checksums.sha256,
                reason = from.reason, "extension rolled back to its previous version{source}"
            ),
            (Ok(loaded), None) => {
                info!(class = %new.key, version, sha256, %origin, "extension activated{source}");
                for note in loaded.code.loaded.notes() {
                    info!(class = %new.key, "{note}");
                }
            }
        }
    }

    pub(super) fn writes(&self) -> Vec<Write> {
        let Self { local, entry, config } = self;
        let mut writes = Vec::new();
        if *config != local.config {
            writes.push(Write::Configure(local.key.class.clone(), config.as_deref().cloned()));
        }
        if let Some(entry) = entry
            && !entry.is_built_in()
            && Some(&entry.registration) != local.registration()
        {
            writes.push(Write::Register(Box::new(entry.registration.clone())));
        }
        if let Some(old) = local.registration()
            && entry.as_ref().is_none_or(|new| new.registration.key != old.key)
        {
            writes.push(Write::Remove(old.key.clone()));
        }
        writes
    }
}
