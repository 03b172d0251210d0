//! The immutable map from each key to its entry.
//!
//! A change creates a new map that shares all entries but one. With ten thousand entries that copies ten
//! thousand pointers, about 100 µs per registration, at no cost to readers.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use weir_types::{ClassName, Form, Key, Kind, Scope};

use crate::checksums::Checksums;
use crate::entry::Entry;
use crate::errors::{RegisterError, Unavailable};
use crate::info::GroupRegistration;
use crate::lookup::{TableChange, TableEntries};
use crate::options::{MAX_GROUP_BYTES, MAX_GROUPS};
use crate::outline::revision;
use crate::records::Registration;
use crate::reference::Reference;
use crate::version::Version;

#[derive(Clone, Default)]
pub(crate) struct ClassMap {
    entries: HashMap<Key, Arc<Entry>>,
    /// The class that each group registered last, keyed by `topic@group`.
    groups: HashMap<String, ClassName>,
    pub lookup: Arc<TableEntries>,
}

impl ClassMap {
    pub(crate) fn apply_lookup(&mut self, TableChange { name, after, .. }: &TableChange) {
        let lookup = Arc::make_mut(&mut self.lookup);
        lookup.remove(name);
        lookup.extend(after.clone().map(|entry| (name.clone(), entry)));
    }

    pub(crate) fn put(&mut self, entry: Entry) {
        let Registration { key, active, .. } = &entry.registration;
        if let Some(group) = key.scope.group() {
            // After a crash, the group's previous registration may still exist too.
            let last = self.latest_of_group(&key.scope);
            if last.is_none_or(|last| last.registration.active.since <= active.since) {
                self.groups.insert(group.to_owned(), key.class.clone());
            }
        }
        self.entries.insert(key.clone(), Arc::new(entry));
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.entries.remove(key);
        if let Some(group) = key.scope.group()
            && self.groups.get(group) == Some(&key.class)
        {
            self.groups.remove(group);
        }
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Arc<Entry>> {
        self.entries.get(key)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.values()
    }

    /// Returns whether a class is a filter or a transform, if it is loaded.
    pub(crate) fn kind_of_step(&self, class: &ClassName) -> Option<Kind> {
        let version = self.get(&Key::installed(class.clone()))?.opened.as_ref().ok()?;
        Some(if version.implements(Kind::Transform) { Kind::Transform } else { Kind::Filter })
    }

    /// See [`Revisions`](crate::Revisions).
    pub(crate) fn revision(&self, class: &ClassName, config: Option<&Value>) -> String {
        let entry = self.get(&Key::installed(class.clone()));
        entry.map(|entry| revision(entry.sha256(), config.or(entry.config.as_deref()))).unwrap_or_default()
    }

    /// Returns the revisions as they would be if `class` had another artifact and configuration.
    pub(crate) fn revisions_with(
        &self,
        class: &ClassName,
        sha256: &str,
        class_config: Option<&Value>,
    ) -> impl Fn(&ClassName, Option<&Value>) -> String {
        move |asked, config| match asked == class {
            true => revision(sha256, config.or(class_config)),
            false => self.revision(asked, config),
        }
    }

    pub(crate) fn locate(
        &self,
        scope: &Scope,
        class: &ClassName,
        config: Option<&Value>,
    ) -> (Key, Option<Value>) {
        let group_key = Key { scope: scope.clone(), class: class.clone() };
        match self.entries.get(&group_key) {
            None => (Key::installed(group_key.class), config.cloned()),
            Some(entry) => match entry.refers_to().cloned() {
                Some(Reference { class, config }) => (Key::installed(class), config),
                None => (group_key, config.cloned()),
            },
        }
    }

    /// See [`Snapshot::check_consumer_config`](crate::Snapshot::check_consumer_config).
    pub(crate) fn check_consumer_config(&self, key: &Key, config: Option<&Value>) -> Result<(), Unavailable> {
        let is_native = self.entries.get(key).is_some_and(|it| it.registration.active.form == Form::Native);
        if !is_native || config.is_none() {
            return Ok(());
        }
        let reason = "it is a native library, which only an operator can configure; name the class without a \
                      configuration, or ask for a binding";
        Err(Unavailable::Rejected { class: key.class.clone(), reason: reason.into() })
    }

    pub(crate) fn group_registration(&self, group: &Scope) -> Option<GroupRegistration> {
        let entry = self.latest_of_group(group)?;
        let Registration { key, active, previous, .. } = &entry.registration;
        Some(GroupRegistration {
            key: key.clone(),
            refers_to: entry.refers_to().cloned(),
            sha256: active.upload_digest().clone(),
            since: active.since,
            previous_digests: previous.iter().map(|previous| previous.upload_digest().clone()).collect(),
        })
    }

    /// Returns an identical artifact that is already loaded, so that groups can share it.
    pub(crate) fn already_loaded(&self, key: &Key, sha256: &str) -> Option<Arc<Version>> {
        if key.is_installed() {
            return None;
        }
        self.entries().filter(|entry| *entry.class() == key.class).find_map(|entry| entry.loaded(sha256))
    }

    /// Returns whether a group references this installed class.
    pub(crate) fn is_referred_to(&self, class: &ClassName) -> bool {
        self.entries().any(|entry| entry.refers_to().is_some_and(|reference| reference.class == *class))
    }

    /// Checks that a group's registration stays within the limits on groups and total size.
    pub(crate) fn check_group_limits(&self, key: &Key, checksums: &Checksums) -> Result<(), RegisterError> {
        let Some(group) = key.scope.group() else { return Ok(()) };
        if !self.groups.contains_key(group) && self.groups.len() >= MAX_GROUPS {
            return Err(RegisterError::GroupLimitReached);
        }
        let group_entries = self.entries.values().filter(|entry| !entry.registration.key.is_installed());
        let records = group_entries.flat_map(|entry| entry.registration.records());
        let mut sizes: HashMap<&str, u64> =
            records.map(|record| (record.checksums.sha256.as_str(), record.checksums.size)).collect();
        sizes.insert(&checksums.sha256, checksums.size);
        match sizes.values().sum::<u64>() <= MAX_GROUP_BYTES {
            true => Ok(()),
            false => Err(RegisterError::GroupLimitReached),
        }
    }

    /// Returns the entry that a change of `key` replaces. A group has one registration, whatever its class.
    pub(crate) fn occupant(&self, key: &Key) -> Option<Arc<Entry>> {
        self.latest_of_group(&key.scope).or_else(|| self.get(key)).cloned()
    }

    /// Returns the classes whose active version comes from a file.
    pub(crate) fn classes_provided_by(&self, path: &Path) -> Vec<ClassName> {
        let entries = self.entries.values().filter(|entry| entry.origin_file() == Some(path));
        entries.map(|entry| entry.class().clone()).collect()
    }

    pub(crate) fn latest_of_group(&self, scope: &Scope) -> Option<&Arc<Entry>> {
        let class = self.groups.get(scope.group()?)?;
        self.entries.get(&Key { scope: scope.clone(), class: class.clone() })
    }

    /// Returns whether any registration references this artifact. Scans all entries, which takes a few
    /// hundred microseconds for ten thousand.
    pub(crate) fn references_artifact(&self, sha256: &str) -> bool {
        self.entries.values().any(|entry| entry.registration.records().any(|r| r.checksums.sha256 == sha256))
    }
}
