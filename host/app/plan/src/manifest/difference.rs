//! The rules by which a manifest differs from the server's state. They compare digests and values, and neither load,
//! configure nor call an extension.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weir_commit::ChosenLister;
use weir_filter::{Binding, Change, Target, revision};
use weir_model::{Plan, PlannedChange, build_label};
use weir_registry::{ExtensionInfo, Substitute, Upload};
use weir_types::ClassName;

use super::managed::ManagedClass;
use super::options::Options;
use super::problems::Problems;
use super::wanted::WantedClass;
use crate::bindings::details;
use crate::context::Instance;
use crate::ownership::{check_ownership, check_use, owner_of};

/// Collects the changes. Compare the classes first.
pub(super) struct Differ<'a> {
    pub(super) instance: &'a Instance,
    pub(super) options: &'a Options,
    pub(super) plan: Plan,
    /// The installed classes afterwards.
    pub(super) classes: BTreeSet<ClassName>,
    pub(super) problems: Problems,
}

/// A class that changes.
pub(super) enum ClassChange {
    Put(Box<NewClass>),
    Remove(ClassName),
}

pub(super) struct NewClass {
    pub(super) class: ClassName,
    /// The digest of the version afterwards.
    pub(super) sha256: String,
    /// If the version changes, the index of that change in the plan.
    pub(super) new_version: Option<usize>,
    pub(super) upload: Option<Upload>,
    /// The class configuration afterwards.
    pub(super) config: Option<Value>,
    pub(super) changes_config: bool,
    /// Whether the manifest names what a failed trial has restored, and so chooses it.
    pub(super) accepts_rollback: bool,
}

/// Makes a change, or returns why it is invalid.
pub(super) type MakeChange<'a> = &'a mut dyn FnMut(&mut Plan, ClassChange, &str) -> Result<(), String>;

impl<'a> Differ<'a> {
    pub(super) fn new(instance: &'a Instance, options: &'a Options, problems: Problems) -> Self {
        let installed = instance.extensions.list().into_iter().filter(|it| it.key.is_installed());
        Self {
            instance,
            options,
            plan: Plan::default(),
            classes: installed.map(|it| it.key.class).collect(),
            problems,
        }
    }

    pub(super) fn add(&mut self, kind: &str, name: &str, before: Value, after: Value) -> usize {
        let mut change = PlannedChange::default();
        (change.kind, change.name, change.before, change.after) = (kind.into(), name.into(), before, after);
        self.plan.changes.push(change);
        self.plan.changes.len() - 1
    }

    /// Returns whether to remove something that the manifest lacks.
    pub(super) fn prunes(&mut self, description: String) -> bool {
        self.plan.kept.extend((!self.options.prune).then_some(description));
        self.options.prune
    }

    /// Passes each class that changes to `make`, with the item of the manifest that causes it.
    pub(super) fn classes(
        &mut self,
        wanted: Vec<WantedClass>,
        mut managed: BTreeMap<ClassName, ManagedClass>,
        make: MakeChange<'_>,
    ) {
        let mut settle = |differ: &mut Self, item: String, change: Result<Option<ClassChange>, String>| {
            let made =
                change.and_then(|change| change.map_or(Ok(()), |it| make(&mut differ.plan, it, &item)));
            made.unwrap_or_else(|reason| differ.problems.add(&item, reason));
        };
        let mut seen = BTreeSet::new();
        for (i, wanted) in wanted.into_iter().enumerate() {
            managed.remove(&wanted.class);
            let change = match seen.insert(wanted.class.clone()) {
                true => self.class(wanted),
                false => Err(format!("{} is listed twice", wanted.class)),
            };
            settle(self, format!("extensions[{i}]"), change);
        }
        for (class, ManagedClass { upload, .. }) in managed {
            if upload.is_none() {
                let item = format!("removing the configuration of {class}");
                let change = self.class(WantedClass { class, sha256: None, upload: None, config: None });
                settle(self, item, change);
            } else if self.prunes(format!("the extension {class}")) {
                self.add(
                    "extension",
                    class.as_str(),
                    label(self.instance.extensions.info(&class).as_ref()),
                    Value::Null,
                );
                self.classes.remove(&class);
                settle(self, format!("removing {class}"), Ok(Some(ClassChange::Remove(class))));
            }
        }
    }

    fn class(&mut self, wanted: WantedClass) -> Result<Option<ClassChange>, String> {
        let WantedClass { class, sha256: named, upload, config } = wanted;
        self.options.check_tenant(class.tenant(), ", whose classes are named CLASS@TENANT")?;
        if self.instance.extensions.is_behind(&class) {
            return Err(format!(
                "the shared version or configuration of {class} does not work on this instance; apply at another one, or see `weir gateway status`"
            ));
        }
        let info = self.instance.extensions.info(&class);
        let (old, name) = (info.as_ref(), class.as_str());
        let (old_sha256, old_config) =
            (old.map(|it| &it.summary.sha256), old.and_then(|it| it.config.as_ref()));
        let Some(sha256) = named.as_ref().or(old_sha256).cloned() else {
            return Err(format!("the server does not have {class}, and the manifest has no artifact"));
        };
        let is_set_by_file = old.is_some_and(|old| old.config_set_by.as_deref() == Some("file"));
        if is_set_by_file && config.is_some() {
            return Err(format!("the server's configuration file sets the configuration of {class}"));
        }
        let is_new = old_sha256 != Some(&sha256);
        let names_config = config.is_some() && config.as_ref() == old_config;
        let accepts_rollback =
            old.and_then(|old| old.unaccepted_rollback).is_some_and(|restored| match is_new {
                true => names_config,
                false => named.is_some() || (names_config && restored == Substitute::Configuration),
            });
        // Only running a new artifact would give its version.
        let new_version =
            is_new.then(|| self.add("extension", name, label(old), json!(build_label("", &sha256))));
        if accepts_rollback && !is_new {
            self.add("extension", name, json!("rolled back after a failed trial"), label(old));
        }
        let changes_config = config.as_ref() != old_config
            && !is_set_by_file
            && (config.is_some() || self.prunes(format!("the configuration of {class}")));
        if changes_config {
            self.add("config", name, json!(old_config), json!(config));
        }
        self.classes.insert(class.clone());
        let (upload, config) =
            (upload.filter(|_| is_new), if changes_config { config } else { old_config.cloned() });
        let new = NewClass { class, sha256, new_version, upload, config, changes_config, accepts_rollback };
        Ok((is_new || changes_config || accepts_rollback).then(|| ClassChange::Put(Box::new(new))))
    }

    /// Returns the changes of bindings, each with the item of the manifest that causes it.
    pub(super) fn bindings(
        &mut self,
        wanted: Vec<Binding>,
        managed: Vec<Binding>,
    ) -> (Vec<Change>, Vec<String>) {
        let mut managed = BTreeMap::from_iter(managed.into_iter().map(|binding| (binding.id(), binding)));
        let (mut seen, mut changes) = (BTreeSet::new(), Vec::new());
        for (i, binding) in wanted.into_iter().enumerate() {
            let (item, is_same) =
                (format!("bindings[{i}]"), managed.remove(&binding.id()).as_ref() == Some(&binding));
            if !seen.insert(binding.id()) {
                self.problems.add(&item, format!("{} is bound twice", binding.scope()));
            } else if let Err(reason) = self.check_binding(&binding, is_same) {
                self.problems.add(&item, reason);
            } else if !is_same {
                let before = self.instance.bindings.find(&binding.id());
                self.add(
                    "binding",
                    &binding.scope(),
                    json!(before.as_ref().map(details)),
                    json!(details(&binding)),
                );
                changes.push((
                    Change { expected: Some(revision(before.as_ref())), ..Change::set(binding) },
                    item,
                ));
            }
        }
        for binding in managed.into_values() {
            let description = format!("the binding of {}", binding.scope());
            if self.prunes(description.clone()) {
                self.add("binding", &binding.scope(), json!(details(&binding)), Value::Null);
                let removal =
                    Change { expected: Some(revision(Some(&binding))), ..Change::remove(binding.id()) };
                changes.push((removal, format!("removing {description}")));
            }
        }
        changes.into_iter().unzip()
    }

    fn check_binding(&self, binding: &Binding, is_same: bool) -> Result<(), String> {
        let tenant = owner_of(&binding.id());
        let remedy = match binding.required {
            Some(_) => ", whose required bindings are named NAME@TENANT",
            None => ", whose topics and patterns start with TENANT/",
        };
        self.options.check_tenant(tenant.as_deref(), remedy)?;
        check_ownership(binding).map_err(|error| error.reason)?;
        // The consumers of a RocketMQ group may still upload a class.
        let may_wait = is_same || matches!(binding.target, Target::Group(_));
        let mut classes = binding.filters.iter().map(|filter| &filter.class);
        let Some(class) = classes.find(|class| !may_wait && !self.classes.contains(*class)) else {
            return Ok(());
        };
        let usable = self.classes.iter().filter(|class| check_use(class, tenant.as_deref()).is_ok());
        let nearest = weir_text::nearest(class.as_str(), &Vec::from_iter(usable.map(ClassName::as_str)));
        let hint = nearest.map(|name| format!("; did you mean {name}?")).unwrap_or_default();
        Err(format!("{class} would not be registered{hint}"))
    }

    /// Returns the class and the configuration of the lister afterwards, if it changes.
    pub(super) fn lister(
        &mut self,
        wanted: Option<&ChosenLister>,
        managed: Option<&ChosenLister>,
    ) -> Option<ChosenLister> {
        let is_changed = match (wanted, managed) {
            (None, Some(chosen)) => self.prunes(format!("the choice of the lister {}", chosen.class)),
            _ => wanted != managed,
        };
        let lister =
            is_changed.then(|| wanted.cloned().unwrap_or_else(|| configured_lister(self.instance)))?;
        self.add("lister", lister.class.as_str(), json!(managed), json!(wanted));
        let checked =
            self.options.check_tenant(None, "").inspect_err(|reason| self.problems.add("lister", reason));
        checked.ok().map(|()| lister)
    }
}

/// Returns the lister of the configuration file.
pub(super) fn configured_lister(instance: &Instance) -> ChosenLister {
    let file = instance.listing.config();
    ChosenLister { class: file.class.clone(), config: file.config.clone() }
}

pub(super) fn label(info: Option<&ExtensionInfo>) -> Value {
    json!(info.map(|info| build_label(&info.summary.version, &info.summary.sha256)))
}
