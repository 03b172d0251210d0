//! The changes that lead to a manifest. Each is made in a proposal, so that an invalid manifest changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weir_commit::{ChosenLister, Proposal};
use weir_filter::{Binding, BindingId, Change, Origin, revision};
use weir_model::{AuditRecord, Plan, PlannedChange, build_label};
use weir_registry::{ExtensionInfo, Registry};
use weir_types::{ClassName, Kind};

use super::request::{Problems, Wanted, WantedClass};
use super::{Managed, ManagedClass, Options};
use crate::Admin;
use crate::http::access::Access;
use crate::http::errors::ApiResult;
use crate::weir::bindings::{check_tenant_quota, details};
use crate::weir::extensions::blocking;
use crate::weir::ownership::{check_ownership, check_use, owner_of};
use crate::weir::recorder::Recorder;
use crate::weir::required::check_schemas;
use crate::weir::{audit, lister};

/// A valid manifest.
pub(super) struct Drafted {
    pub(super) plan: Plan,
    /// The state afterwards.
    pub(super) proposal: Proposal,
    pub(super) recorder: Recorder,
}

struct Planner<'a> {
    admin: &'a Admin,
    options: &'a Options,
    proposal: &'a mut Proposal,
    plan: Plan,
    /// The audit records of classes and the lister.
    records: Vec<AuditRecord>,
    /// The classes that change, each with the item that causes it.
    touched: BTreeMap<ClassName, String>,
    problems: Problems,
}

pub(super) async fn draft(access: &Access, options: Options, wanted: Wanted) -> ApiResult<Drafted> {
    let mut problems = Problems::default();
    for (i, binding) in wanted.bindings.iter().enumerate() {
        let is_new = access.admin.bindings.find(&binding.id()).as_ref() != Some(binding);
        // The planner refuses a binding of someone else's topics, whose schemas must not be revealed.
        let is_own = options.covers(owner_of(&binding.id()).as_deref()) && check_ownership(binding).is_ok();
        if is_new
            && is_own
            && let Err(error) = check_schemas(&access.admin, binding).await
        {
            problems.add(&format!("bindings[{i}]"), error.reason);
        }
    }
    let caller = access.clone();
    let work = move |_: &Registry| {
        let mut proposal = caller.admin.committer.propose();
        let (plan, recorder) = change(&caller, &options, wanted, &mut proposal, problems)?;
        Ok(Drafted { plan, proposal, recorder })
    };
    blocking(&access.admin, work).await?
}

/// Makes a manifest's changes in a proposal. `problems` are those that are known already. Blocks.
pub(super) fn change(
    access: &Access,
    options: &Options,
    wanted: Wanted,
    proposal: &mut Proposal,
    problems: Problems,
) -> ApiResult<(Plan, Recorder)> {
    let (admin, managed) = (&*access.admin, Managed::of(&access.admin, options));
    proposal.allows_mixed_state = options.allow_mixed_state;
    let mut planner = Planner {
        admin,
        options,
        proposal,
        plan: Plan::default(),
        records: Vec::new(),
        touched: BTreeMap::new(),
        problems,
    };
    planner.classes(wanted.classes, managed.classes);
    // The bindings of an invalid class would only repeat its problem.
    planner.problems.check()?;
    let changed = planner.bindings(wanted.bindings, managed.bindings);
    planner.lister(wanted.lister, managed.lister.as_ref());
    planner.check_uses(&changed);
    let Planner { plan, records, problems, .. } = planner;
    problems.check()?;
    if !access.caller.is_superuser {
        check_tenant_quota(proposal.bindings().list(), options.tenant.as_deref(), &admin.extensions)?;
    }
    Ok((plan, Recorder::new(access, records, proposal, None)))
}

impl Planner<'_> {
    fn add(&mut self, kind: &str, name: String, before: Value, after: Value) {
        let mut change = PlannedChange::default();
        (change.kind, change.name, change.before, change.after) = (kind.to_owned(), name, before, after);
        self.plan.changes.push(change);
    }

    fn record(&mut self, action: &str, class: &ClassName, sha256: Option<String>, detail: Option<&str>) {
        let (action, detail) = (action.to_owned(), detail.map(str::to_owned));
        self.records.push(AuditRecord { action, sha256, detail, ..audit::of_class(class) });
    }

    /// Returns whether to remove something that the manifest lacks.
    fn prunes(&mut self, description: String) -> bool {
        self.plan.kept.extend((!self.options.prune).then_some(description));
        self.options.prune
    }

    fn check_tenant(&self, tenant: Option<&str>, remedy: &str) -> Result<(), String> {
        match &self.options.tenant {
            Some(own) if !self.options.covers(tenant) => {
                Err(format!("it does not belong to tenant {own}{}", remedy.replace("TENANT", own)))
            }
            _ => Ok(()),
        }
    }

    fn classes(&mut self, wanted: Vec<WantedClass>, mut managed: BTreeMap<ClassName, ManagedClass>) {
        let mut seen = BTreeSet::new();
        for (i, wanted) in wanted.into_iter().enumerate() {
            let item = format!("extensions[{i}]");
            managed.remove(&wanted.class);
            let planned = match seen.insert(wanted.class.clone()) {
                true => self.class(wanted, &item),
                false => Err(format!("{} is listed twice", wanted.class)),
            };
            planned.unwrap_or_else(|reason| self.problems.add(&item, reason));
        }
        for (class, ManagedClass { upload, .. }) in managed {
            let item =
                format!("removing {}{class}", if upload.is_some() { "" } else { "the configuration of " });
            let planned = match upload {
                Some(_) => self.remove_class(class, &item),
                None => self.class(WantedClass { class, sha256: None, upload: None, config: None }, &item),
            };
            planned.unwrap_or_else(|reason| self.problems.add(&item, reason));
        }
    }

    fn class(
        &mut self,
        WantedClass { class, sha256, upload, config }: WantedClass,
        item: &str,
    ) -> Result<(), String> {
        self.check_tenant(class.tenant(), ", whose classes are named CLASS@TENANT")?;
        if self.admin.extensions.is_behind(&class) {
            return Err(format!(
                "the shared version or configuration of {class} does not work on this instance; apply at another one, or see `weir gateway status`"
            ));
        }
        let old = self.admin.extensions.info(&class);
        let is_new = sha256
            .as_ref()
            .is_some_and(|wanted| old.as_ref().is_none_or(|old| old.summary.sha256 != *wanted));
        let upload = upload.filter(|_| is_new);
        if upload.is_none() && (is_new || old.is_none()) {
            return Err(format!(
                "the server does not have {}{class}, and the manifest has no artifact",
                if is_new { "this version of " } else { "" }
            ));
        }
        let old_config = old.as_ref().and_then(|old| old.config.clone());
        let is_set_by_file = old.as_ref().is_some_and(|old| old.config_set_by.as_deref() == Some("file"));
        if is_set_by_file && config.is_some() {
            return Err(format!("the server's configuration file sets the configuration of {class}"));
        }
        let clears = config.is_none()
            && old_config.is_some()
            && !is_set_by_file
            && self.prunes(format!("the configuration of {class}"));
        let config = config.filter(|config| Some(config) != old_config.as_ref());
        // A manifest that names the version to which a trial has rolled back chooses it.
        let confirms = sha256.is_some() && !is_new && self.admin.extensions.has_unconfirmed_rollback(&class);
        if !is_new && !confirms && config.is_none() && !clears {
            return Ok(());
        }
        let effective = config.as_ref().or(old_config.as_ref().filter(|_| !clears));
        self.proposal.classes.put(&class, upload, effective, confirms).map_err(|error| error.to_string())?;
        let after = label(self.proposal.classes.registry().info(&class));
        if is_new {
            self.add("extension", class.to_string(), label(old), after);
            self.record(
                "extension.register",
                &class,
                sha256,
                config.as_ref().map(|_| "with a configuration"),
            );
        } else if confirms {
            self.add("extension", class.to_string(), json!("rolled back after a failed trial"), after);
            self.record("extension.rollback", &class, sha256, Some("accepts the automatic rollback"));
        }
        if config.is_some() || clears {
            self.add("config", class.to_string(), json!(old_config), json!(config));
        }
        if clears || (config.is_some() && !is_new) {
            self.record(
                if clears { "config.remove" } else { "config.set" },
                &class,
                audit::digest(config.as_ref(), None),
                None,
            );
        }
        self.touched.insert(class, item.to_owned());
        Ok(())
    }

    fn remove_class(&mut self, class: ClassName, item: &str) -> Result<(), String> {
        if self.prunes(format!("the extension {class}")) {
            self.proposal.classes.remove(&class).map_err(|error| error.to_string())?;
            self.add("extension", class.to_string(), label(self.admin.extensions.info(&class)), Value::Null);
            self.record(
                "extension.remove",
                &class,
                self.admin.extensions.upload_of(&class).map(|it| it.0),
                None,
            );
            self.touched.insert(class, item.to_owned());
        }
        Ok(())
    }

    /// Returns the bindings that are set or removed.
    fn bindings(&mut self, wanted: Vec<Binding>, managed: Vec<Binding>) -> BTreeSet<BindingId> {
        let key = Binding::id;
        let (table, mut seen) = (self.proposal.bindings().draft(None), BTreeSet::new());
        let managed = BTreeMap::from_iter(managed.into_iter().map(|binding| (key(&binding), binding)));
        let (mut changes, mut items) = (Vec::new(), Vec::new());
        let mut add = |planner: &mut Self, item: String, change: Change, shown: Binding| {
            let before = match change.binding {
                Some(_) => table.find(&change.id),
                None => Some(shown.clone()),
            };
            planner.add(
                "binding",
                shown.scope(),
                json!(before.as_ref().map(details)),
                json!(change.binding.as_ref().map(details)),
            );
            changes.push(Change { expected: Some(revision(before.as_ref())), ..change });
            items.push(item);
        };
        for (i, binding) in wanted.into_iter().enumerate() {
            let item = format!("bindings[{i}]");
            let is_same = managed.get(&key(&binding)) == Some(&binding);
            match self.check_binding(&binding, table.missing_class(&binding).filter(|_| !is_same)) {
                _ if !seen.insert(key(&binding)) => {
                    self.problems.add(&item, format!("{} is bound twice", binding.scope()));
                }
                Err(reason) => self.problems.add(&item, reason),
                Ok(()) if is_same => {}
                Ok(()) => add(self, item, Change::set(binding.clone()), binding),
            }
        }
        for binding in managed.into_values().filter(|binding| !seen.contains(&key(binding))) {
            let description = format!("the binding of {}", binding.scope());
            if self.prunes(description.clone()) {
                add(self, format!("removing {description}"), Change::remove(binding.id()), binding);
            }
        }
        let topics = self.admin.backend().known_topics();
        let changed = changes.iter().map(|change| change.id.clone()).collect();
        while !changes.is_empty()
            && !self.problems.is_full()
            && let Err((i, error)) = self.proposal.change_bindings(&changes, &topics)
        {
            changes.remove(i);
            self.problems.add(&items.remove(i), &error);
            if error == weir_filter::BindingError::TooManyBindings {
                break;
            }
        }
        changed
    }

    fn check_binding(&self, binding: &Binding, missing: Option<&ClassName>) -> Result<(), String> {
        let tenant = owner_of(&binding.id());
        let remedy = match binding.required {
            Some(_) => ", whose required bindings are named NAME@TENANT",
            None => ", whose topics and patterns start with TENANT/",
        };
        self.check_tenant(tenant.as_deref(), remedy)?;
        check_ownership(binding).map_err(|error| error.reason)?;
        let Some(class) = missing else { return Ok(()) };
        let registered = self
            .proposal
            .classes
            .registry()
            .list()
            .into_iter()
            .filter(|info| info.key.is_installed())
            .map(|info| info.key.class);
        let usable = Vec::from_iter(registered.filter(|class| check_use(class, tenant.as_deref()).is_ok()));
        let nearest =
            weir_text::nearest(class.as_str(), &Vec::from_iter(usable.iter().map(ClassName::as_str)));
        let hint = nearest.map(|name| format!("; did you mean {name}?")).unwrap_or_default();
        Err(format!("{class} would not be registered{hint}"))
    }

    fn lister(&mut self, wanted: Option<ChosenLister>, managed: Option<&ChosenLister>) {
        let is_changed = match (&wanted, &managed) {
            (None, Some(chosen)) => self.prunes(format!("the choice of the lister {}", chosen.class)),
            _ => wanted.as_ref() != managed,
        };
        let (file, active) = (self.admin.listing.config(), self.admin.listing.choice());
        let configured = (&file.class, &file.config);
        let (class, config) = match (is_changed, &wanted) {
            (true, Some(chosen)) => (&chosen.class, &chosen.config),
            (true, None) => configured,
            (false, _) => (&active.class, &active.config),
        };
        let check = |(class, config): (&ClassName, &Option<Value>)| {
            check_use(class, None).map_err(|error| error.reason)?;
            self.proposal
                .classes
                .registry()
                .configured(class, Kind::Lister, config.as_ref())
                .map(drop)
                .map_err(|error| error.to_string())
        };
        if is_changed && let Err(reason) = self.check_tenant(None, "").and_then(|()| check((class, config))) {
            self.problems.add("lister", reason);
        }
        // Startup needs the configured lister too.
        for lister in [(class, config), configured] {
            if let Some((item, reason)) =
                self.touched.get(lister.0).and_then(|item| Some((item, check(lister).err()?)))
            {
                self.problems.add(item, format!("topic listing would fail: {reason}"));
            }
        }
        if is_changed {
            self.add("lister", class.to_string(), json!(managed), json!(wanted));
            self.records.push(lister::record(self.admin, wanted.as_ref(), None));
            self.proposal.lister = wanted;
        }
    }

    /// Checks the other bindings that use a class that changes.
    fn check_uses(&mut self, changed: &BTreeSet<BindingId>) {
        let table = self.proposal.bindings();
        let mut using = [table.list(), table.hidden()].concat();
        using.retain(|it| it.origin == Origin::File || !changed.contains(&it.id()));
        for (binding, filter) in
            using.iter().flat_map(|binding| binding.filters.iter().map(move |filter| (binding, filter)))
        {
            if let Some(item) = self.touched.get(&filter.class)
                && let Err(error) = self.proposal.classes.registry().configured(
                    &filter.class,
                    binding.kind_of(&filter.class, self.proposal.classes.registry()),
                    filter.config.as_ref(),
                )
            {
                self.problems
                    .add(item, format!("the binding of {} would stop working: {error}", binding.scope()));
            }
        }
    }
}

fn label(info: Option<ExtensionInfo>) -> Value {
    json!(info.map(|info| build_label(&info.summary.version, &info.summary.sha256)))
}
