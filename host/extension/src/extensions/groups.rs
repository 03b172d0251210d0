//! What RocketMQ groups register for themselves: one class for each group on each topic, the last one.
//!
//! It is kept, checked, tried and swapped as everything else is, under a key of its own. An artifact that several
//! groups register is kept and opened once, and their messages are judged by the same instances.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;

use super::errors::RegisterError;
use super::info::Registered;
use super::key::{Checksums, ClassName, Key, Kind, Scope};
use super::reference::Reference;
use super::schema::check_config_limits;
use super::version::Version;
use super::{Books, Extensions};

/// The most groups on topics that may have registered something. Each costs a file, and some kilobytes of memory.
pub const MAX_GROUPS: usize = 10_000;

/// The most bytes that the artifacts of all groups may have together, those that are kept from before included;
/// equal ones count once.
pub const MAX_GROUP_BYTES: u64 = 1 << 30;

/// Versions before the one in force that are kept for a group: the last good one, for the trial.
pub(super) const KEPT_VERSIONS: usize = 1;

/// What is in force for a group on a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfGroup {
    /// Where it is found.
    pub key: Key,
    /// What judges in its place, if it is a reference.
    pub refers_to: Option<Reference>,
    /// SHA-256 of its bytes, in lower-case hex.
    pub sha256: String,
    /// When it came into force.
    pub since: SystemTime,
    /// The digests of versions before it that are known, the newest first.
    pub before: Vec<String>,
}

/// The digest by which an artifact is known: SHA-256 in lower-case hex.
pub fn digest_of(artifact: &[u8]) -> String {
    Checksums::of(artifact).sha256
}

impl Extensions {
    /// Where whoever is of this scope finds a class, and with which configuration: what a group registered itself comes
    /// before what is installed, and a reference leads on to what it stands for.
    pub fn locate(&self, scope: &Scope, class: &ClassName, config: Option<&Value>) -> (Key, Option<Value>) {
        let own = Key { scope: scope.clone(), class: class.clone() };
        match self.entry_of(&own) {
            None => (Key::installed(own.class), config.cloned()),
            Some(entry) => match entry.refers_to().cloned() {
                Some(Reference { class, config }) => (Key::installed(class), config),
                None => (own, config.cloned()),
            },
        }
    }

    /// What a group on a topic registered last; `None` if that is nothing.
    pub fn of_group(&self, group: &Scope) -> Option<OfGroup> {
        let table = self.table.load();
        let class = table.groups.get(group.group()?)?;
        let entry = table.entries.get(&Key { scope: group.clone(), class: class.clone() })?;
        let in_force = &entry.registration.in_force;
        Some(OfGroup {
            key: entry.registration.key.clone(),
            refers_to: entry.refers_to().cloned(),
            sha256: in_force.checksums.sha256.clone(),
            since: in_force.since,
            before: entry.registration.kept.iter().map(|kept| kept.checksums.sha256.clone()).collect(),
        })
    }

    /// The result of registering these bytes, if they are active for the group already. Changes nothing.
    pub fn already_registered(&self, group: &Scope, class: &ClassName, bytes: &[u8]) -> Option<Registered> {
        let key = Key { scope: group.clone(), class: class.clone() };
        // An error here is reported by the registration that follows.
        self.unchanged(&key, &Checksums::of(bytes)).ok().flatten()
    }

    /// The configuration that is set for a key. A group's own has that of the configuration file: what REST sets is
    /// for what is installed.
    pub(super) fn config_set(&self, books: &Books, key: &Key) -> Option<Arc<Value>> {
        match key.scope {
            Scope::Installed => books.configs.get(&key.class).cloned(),
            Scope::Group(_) => {
                let by_file = self.door.as_ref()?.options.config_of(&key.class)?;
                Some(Arc::new(by_file.clone()))
            }
        }
    }

    /// An equal artifact that is open already, for a group: it is opened once.
    pub(super) fn held(&self, key: &Key, sha256: &str) -> Option<Arc<Version>> {
        if key.is_installed() {
            return None;
        }
        let table = self.table.load();
        let mut equal = table.entries.values().filter(|entry| {
            let registration = &entry.registration;
            registration.in_force.checksums.sha256 == sha256 && registration.key.class == key.class
        });
        equal.find_map(|entry| entry.opened.as_ref().ok().cloned())
    }

    /// Sums up what a version counts. A reference counts nothing itself.
    pub(super) fn enroll(&self, key: &Key, version: &Version) {
        if key.is_installed() {
            self.totals.enroll(version);
        } else if version.refers_to().is_none() {
            self.totals.enroll_upload(version);
        }
    }

    /// Whether a group is judged by this installed class.
    pub(super) fn is_referred_to(&self, class: &ClassName) -> bool {
        let table = self.table.load();
        table
            .entries
            .values()
            .any(|entry| entry.refers_to().is_some_and(|reference| reference.class == *class))
    }

    /// Whether what a reference stands for is there, and takes what it is given.
    pub(super) fn check_reference(&self, version: &Version) -> Result<(), RegisterError> {
        let Some(reference) = version.refers_to() else { return Ok(()) };
        if let Some(Err(reason)) = reference.config.as_ref().map(check_config_limits) {
            return Err(RegisterError::ConfigRefused {
                class: reference.class.clone(),
                path: String::new(),
                reason,
            });
        }
        let found = self.configured(&reference.class, Kind::Filter, reference.config.as_ref());
        found.map(drop).map_err(|unavailable| RegisterError::Refused(unavailable.to_string()))
    }

    /// Whether there is room for what a group registers.
    pub(super) fn check_room(&self, key: &Key, checksums: &Checksums) -> Result<(), RegisterError> {
        let Some(group) = key.scope.group() else { return Ok(()) };
        let table = self.table.load();
        if !table.groups.contains_key(group) && table.groups.len() >= MAX_GROUPS {
            return Err(RegisterError::NoRoomForGroups);
        }
        let of_groups = table.entries.values().filter(|entry| !entry.registration.key.is_installed());
        let records = of_groups.flat_map(|entry| entry.registration.records());
        let mut sizes: HashMap<&str, u64> =
            records.map(|record| (record.checksums.sha256.as_str(), record.checksums.size)).collect();
        sizes.insert(&checksums.sha256, checksums.size);
        match sizes.values().sum::<u64>() <= MAX_GROUP_BYTES {
            true => Ok(()),
            false => Err(RegisterError::NoRoomForGroups),
        }
    }

    /// The class that a group registered before this one: it goes when this one has come.
    pub(super) fn registered_before(&self, key: &Key) -> Option<Key> {
        let before = self.table.load().groups.get(key.scope.group()?).cloned()?;
        (before != key.class).then(|| Key { scope: key.scope.clone(), class: before })
    }
}
