//! The diff for read-only roles. It compares digests and values, and neither loads, configures nor calls an extension.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weir_filter::{Binding, Bindings, Change, Origin};
use weir_model::{ChangePreview, Plan, PlannedChange, build_label};
use weir_registry::{ExtensionInfo, Registry};
use weir_types::ClassName;

use super::request::{Problems, Wanted, WantedClass};
use super::{Managed, Options};
use crate::Admin;
use crate::http::errors::ApiResult;
use crate::weir::bindings::details;
use crate::weir::ownership::{check_ownership, owner_of};

const UNEXAMINED: &str = "a read-only role gets only the list of changes: artifacts and configurations were not validated, and no messages were evaluated";

struct Differ<'a> {
    admin: &'a Admin,
    options: &'a Options,
    plan: Plan,
    /// The classes afterwards.
    classes: BTreeSet<ClassName>,
    problems: Problems,
}

/// Returns the changes that an apply would make, if the manifest's artifacts and configurations are valid. Blocks.
pub(super) fn diff(admin: &Admin, options: &Options, wanted: Wanted) -> ApiResult<Plan> {
    let installed = admin.extensions.list().into_iter().filter(|it| it.key.is_installed());
    let classes = installed.map(|it| it.key.class).collect();
    let mut differ = Differ { admin, options, plan: Plan::default(), classes, problems: Problems::default() };
    let (mut managed, mut seen) = (Managed::of(admin, options), BTreeSet::new());
    for (i, WantedClass { class, sha256, config, .. }) in wanted.classes.into_iter().enumerate() {
        managed.classes.remove(&class);
        let compared = match seen.insert(class.clone()) {
            true => differ.class(&class, sha256, config.as_ref()),
            false => Err(format!("{class} is listed twice")),
        };
        compared.unwrap_or_else(|reason| differ.problems.add(&format!("extensions[{i}]"), reason));
    }
    for (class, left) in managed.classes {
        if left.upload.is_none() {
            differ.config(&class, left.config.as_ref(), None);
        } else if differ.prunes(format!("the extension {class}")) {
            differ.add(
                "extension",
                class.as_str(),
                label(admin.extensions.info(&class).as_ref()),
                Value::Null,
            );
            differ.classes.remove(&class);
        }
    }
    differ.check_removals(&wanted.bindings);
    differ.bindings(wanted.bindings, managed.bindings);
    let is_changed = match (&wanted.lister, &managed.lister) {
        (None, Some(chosen)) => differ.prunes(format!("the choice of the lister {}", chosen.class)),
        (wanted, managed) => wanted != managed,
    };
    if is_changed {
        differ.check_tenant(None).unwrap_or_else(|reason| differ.problems.add("lister", reason));
        let class = wanted
            .lister
            .as_ref()
            .map_or_else(|| admin.listing.config().class.clone(), |it| it.class.clone());
        if !differ.classes.contains(&class) {
            differ.problems.add("lister", format!("{class} would not be registered"));
        }
        differ.add("lister", class.as_str(), json!(managed.lister), json!(wanted.lister));
    }
    differ.problems.check()?;
    let (mut plan, mut preview) = (differ.plan, ChangePreview::default());
    preview.unexamined.extend(plan.changes.first().map(|_| UNEXAMINED.to_owned()));
    plan.preview = Some(preview);
    Ok(plan)
}

impl Differ<'_> {
    fn add(&mut self, kind: &str, name: &str, before: Value, after: Value) {
        let mut change = PlannedChange::default();
        (change.kind, change.name, change.before, change.after) = (kind.into(), name.into(), before, after);
        self.plan.changes.push(change);
    }

    /// Returns whether to remove something that the manifest lacks.
    fn prunes(&mut self, description: String) -> bool {
        self.plan.kept.extend((!self.options.prune).then_some(description));
        self.options.prune
    }

    fn check_tenant(&self, tenant: Option<&str>) -> Result<(), String> {
        let own = self.options.tenant.as_ref().filter(|_| !self.options.covers(tenant));
        own.map_or(Ok(()), |own| Err(format!("it does not belong to tenant {own}")))
    }

    fn class(
        &mut self,
        class: &ClassName,
        sha256: Option<String>,
        config: Option<&Value>,
    ) -> Result<(), String> {
        self.check_tenant(class.tenant())?;
        let old = self.admin.extensions.info(class);
        let confirms = sha256.is_some() && self.admin.extensions.has_unconfirmed_rollback(class);
        match sha256.filter(|new| old.as_ref().is_none_or(|old| old.summary.sha256 != *new)) {
            // Only running the artifact would give its version.
            Some(new) => {
                self.add("extension", class.as_str(), label(old.as_ref()), json!(build_label("", &new)));
            }
            None if old.is_none() => {
                return Err(format!("the server does not have {class}, and the manifest has no artifact"));
            }
            None if confirms => self.add(
                "extension",
                class.as_str(),
                json!("rolled back after a failed trial"),
                label(old.as_ref()),
            ),
            None => {}
        }
        self.classes.insert(class.clone());
        if old.as_ref().is_none_or(|old| old.config_set_by.as_deref() != Some("file")) {
            self.config(class, old.and_then(|old| old.config).as_ref(), config);
        } else if config.is_some() {
            return Err(format!("the server's configuration file sets the configuration of {class}"));
        }
        Ok(())
    }

    fn config(&mut self, class: &ClassName, old: Option<&Value>, new: Option<&Value>) {
        if old != new && (new.is_some() || self.prunes(format!("the configuration of {class}"))) {
            self.add("config", class.as_str(), json!(old), json!(new));
        }
    }

    fn bindings(&mut self, wanted: Vec<Binding>, managed: Vec<Binding>) {
        let mut managed = BTreeMap::from_iter(managed.into_iter().map(|binding| (binding.id(), binding)));
        let (mut seen, mut changes, mut items) = (BTreeSet::new(), Vec::new(), Vec::new());
        for (i, binding) in wanted.into_iter().enumerate() {
            let (item, before) = (format!("bindings[{i}]"), managed.remove(&binding.id()));
            if !seen.insert(binding.id()) {
                self.problems.add(&item, format!("{} is bound twice", binding.scope()));
            } else if before.as_ref() != Some(&binding) {
                self.check_binding(&binding).unwrap_or_else(|reason| self.problems.add(&item, reason));
                self.add(
                    "binding",
                    &binding.scope(),
                    json!(before.as_ref().map(details)),
                    json!(details(&binding)),
                );
                changes.push(Change::set(binding));
                items.push(item);
            }
        }
        // A table without classes checks only the form of the bindings.
        if let Err((i, error)) = Bindings::new(Registry::with_builtins(Vec::new())).change(&changes, &[]) {
            self.problems.add(&items[i], error);
        }
        for binding in managed.into_values() {
            if self.prunes(format!("the binding of {}", binding.scope())) {
                self.add("binding", &binding.scope(), json!(details(&binding)), Value::Null);
            }
        }
    }

    /// Checks that no binding that stays needs a class that is pruned.
    fn check_removals(&mut self, wanted: &[Binding]) {
        let of_file =
            Vec::from_iter(self.admin.bindings.list().into_iter().filter(|it| it.origin == Origin::File));
        for binding in wanted.iter().chain(&of_file) {
            for class in binding.filters.iter().map(|filter| &filter.class) {
                if !self.classes.contains(class) && self.admin.extensions.info(class).is_some() {
                    self.problems.add(
                        &format!("removing {class}"),
                        format!("the binding of {} would stop working", binding.scope()),
                    );
                }
            }
        }
    }

    fn check_binding(&self, binding: &Binding) -> Result<(), String> {
        self.check_tenant(owner_of(&binding.id()).as_deref())?;
        check_ownership(binding).map_err(|error| error.reason)?;
        if self.admin.bindings.find(&binding.id()).is_some_and(|old| old.origin == Origin::File) {
            return Err(weir_filter::BindingError::DefinedInFile { id: binding.id() }.to_string());
        }
        // The consumers of a RocketMQ group may still upload a class.
        let may_wait = matches!(binding.target, weir_filter::Target::Group(_));
        let missing =
            binding.filters.iter().find(|filter| !may_wait && !self.classes.contains(&filter.class));
        missing.map_or(Ok(()), |filter| Err(format!("{} would not be registered", filter.class)))
    }
}

fn label(info: Option<&ExtensionInfo>) -> Value {
    json!(info.map(|info| build_label(&info.summary.version, &info.summary.sha256)))
}
