//! Registrations by RocketMQ groups. Each group has one class per topic: the one that it registered last.
//!
//! These are stored, validated, put on trial and swapped like installed extensions, under their own keys. An
//! artifact that several groups register is stored and loaded once, and the same instances evaluate their
//! messages.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use weir_types::{ClassName, Key, Kind, Scope};

use super::checksums::Checksums;
use super::errors::RegisterError;
use super::info::RegisterOutcome;
use super::reference::Reference;
use super::schema::check_config_limits;
use super::version::Version;
use super::{Registry, WriterState};

/// Maximum number of topic and group pairs with a registration. Each costs a file and a few kilobytes of
/// memory.
pub const MAX_GROUPS: usize = 10_000;

/// Maximum total size of all group artifacts, including previous versions. Identical artifacts count once.
pub const MAX_GROUP_BYTES: u64 = 1 << 30;

/// Number of previous versions retained for a group: only the last good version, for the trial.
pub(super) const GROUP_PREVIOUS_VERSIONS: usize = 1;

/// The active registration of a group on a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRegistration {
    /// The registry key.
    pub key: Key,
    /// The target, if the registration is a reference.
    pub refers_to: Option<Reference>,
    /// SHA-256 of the artifact, in lower-case hex.
    pub sha256: String,
    /// Activation time.
    pub since: SystemTime,
    /// Digests of the retained previous versions, newest first.
    pub previous_digests: Vec<String>,
}

/// Returns the digest that identifies an artifact: its SHA-256 in lower-case hex.
pub fn digest_of(artifact: &[u8]) -> String {
    Checksums::of(artifact).sha256
}

impl Registry {
    /// Resolves a class name in a scope to a key and a configuration. A group's own registration takes
    /// precedence over an installed class, and a reference resolves to its target.
    pub fn locate(&self, scope: &Scope, class: &ClassName, config: Option<&Value>) -> (Key, Option<Value>) {
        let group_key = Key { scope: scope.clone(), class: class.clone() };
        match self.entry_of(&group_key) {
            None => (Key::installed(group_key.class), config.cloned()),
            Some(entry) => match entry.refers_to().cloned() {
                Some(Reference { class, config }) => (Key::installed(class), config),
                None => (group_key, config.cloned()),
            },
        }
    }

    /// Returns the latest registration of a group on a topic, if any.
    pub fn group_registration(&self, group: &Scope) -> Option<GroupRegistration> {
        let table = self.table.load();
        let class = table.groups.get(group.group()?)?;
        let entry = table.entries.get(&Key { scope: group.clone(), class: class.clone() })?;
        let active = &entry.registration.active;
        Some(GroupRegistration {
            key: entry.registration.key.clone(),
            refers_to: entry.refers_to().cloned(),
            sha256: active.checksums.sha256.clone(),
            since: active.since,
            previous_digests: entry
                .registration
                .previous
                .iter()
                .map(|previous| previous.checksums.sha256.clone())
                .collect(),
        })
    }

    /// Returns the result of registering these bytes if they are already active for the group. Changes
    /// nothing.
    pub fn already_registered(
        &self,
        group: &Scope,
        class: &ClassName,
        bytes: &[u8],
    ) -> Option<RegisterOutcome> {
        let key = Key { scope: group.clone(), class: class.clone() };
        // The registration that follows reports any error.
        self.unchanged(&key, &Checksums::of(bytes)).ok().flatten()
    }

    /// Returns the class configuration for a key. A group's registration uses only the configuration file,
    /// because the REST API configures installed classes.
    pub(super) fn class_config(&self, writer: &WriterState, key: &Key) -> Option<Arc<Value>> {
        match key.scope {
            Scope::Installed => writer.configs.get(&key.class).cloned(),
            Scope::Group(_) => {
                let by_file = self.loader.as_ref()?.options.config_of(&key.class)?;
                Some(Arc::new(by_file.clone()))
            }
        }
    }

    /// Returns an identical artifact that is already loaded, so that groups can share it.
    pub(super) fn already_loaded(&self, key: &Key, sha256: &str) -> Option<Arc<Version>> {
        if key.is_installed() {
            return None;
        }
        let table = self.table.load();
        let mut identical = table.entries.values().filter(|entry| {
            let registration = &entry.registration;
            registration.active.checksums.sha256 == sha256 && registration.key.class == key.class
        });
        identical.find_map(|entry| entry.opened.as_ref().ok().cloned())
    }

    /// Adds a version's counters to the totals. A reference has no counts of its own.
    pub(super) fn enroll(&self, key: &Key, version: &Version) {
        if key.is_installed() {
            self.totals.enroll(version);
        } else if version.refers_to().is_none() {
            self.totals.enroll_upload(version);
        }
    }

    /// Returns whether a group references this installed class.
    pub(super) fn is_referred_to(&self, class: &ClassName) -> bool {
        let table = self.table.load();
        table
            .entries
            .values()
            .any(|entry| entry.refers_to().is_some_and(|reference| reference.class == *class))
    }

    /// Checks that the target of a reference exists and accepts the reference's configuration.
    pub(super) fn check_reference(&self, version: &Version) -> Result<(), RegisterError> {
        let Some(reference) = version.refers_to() else { return Ok(()) };
        if let Some(Err(reason)) = reference.config.as_ref().map(check_config_limits) {
            return Err(RegisterError::ConfigRejected {
                class: reference.class.clone(),
                path: String::new(),
                reason,
            });
        }
        let found = self.configured(&reference.class, Kind::Filter, reference.config.as_ref());
        found.map(drop).map_err(|unavailable| RegisterError::Rejected(unavailable.to_string()))
    }

    /// Checks that a group's registration stays within the limits on groups and total size.
    pub(super) fn check_group_limits(&self, key: &Key, checksums: &Checksums) -> Result<(), RegisterError> {
        let Some(group) = key.scope.group() else { return Ok(()) };
        let table = self.table.load();
        if !table.groups.contains_key(group) && table.groups.len() >= MAX_GROUPS {
            return Err(RegisterError::GroupLimitReached);
        }
        let group_entries = table.entries.values().filter(|entry| !entry.registration.key.is_installed());
        let records = group_entries.flat_map(|entry| entry.registration.records());
        let mut sizes: HashMap<&str, u64> =
            records.map(|record| (record.checksums.sha256.as_str(), record.checksums.size)).collect();
        sizes.insert(&checksums.sha256, checksums.size);
        match sizes.values().sum::<u64>() <= MAX_GROUP_BYTES {
            true => Ok(()),
            false => Err(RegisterError::GroupLimitReached),
        }
    }

    /// Returns the key of the different class that the group registered earlier, which this registration
    /// replaces.
    pub(super) fn replaced_group_key(&self, key: &Key) -> Option<Key> {
        let previous = self.table.load().groups.get(key.scope.group()?).cloned()?;
        (previous != key.class).then(|| Key { scope: key.scope.clone(), class: previous })
    }
}
