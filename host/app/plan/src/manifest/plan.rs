//! The changes that lead to a manifest. Each is made in a proposal, so that an invalid manifest changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use weir_auth::Announcer;
use weir_commit::{ChosenLister, Proposal};
use weir_filter::{BindingError, BindingId, Bindings, Change, NewExpression, Origin};
use weir_model::Problem;
use weir_model::{AuditRecord, Overrides, Plan};
use weir_registry::Registry;
use weir_types::ClassName;

use super::difference::{ClassChange, Differ, NewClass, configured_lister, label};
use super::managed::Managed;
use super::options::Options;
use super::problems::Problems;
use super::wanted::Wanted;
use crate::bindings::{check_filters, check_tenant_quota};
use crate::change::propose;
use crate::context::{Instance, Requester};
use crate::error::{PlanError, PlanResult};
use crate::listings::{self, Compared, Side};
use crate::ownership::{check_ownership, check_use, owner_of};
use crate::preview::extent::GUARD_SECONDS;
use crate::{audit, expressions, lister, preview, table_uses};

/// A valid manifest.
pub struct Drafted {
    /// What it changes.
    pub plan: Plan,
    /// The state afterwards.
    pub(super) proposal: Proposal,
    pub(super) recorder: Announcer,
    /// Why its preview forbids it.
    pub(super) refusal: Option<String>,
}

impl Drafted {
    /// Returns whether a class is installed afterwards.
    pub fn has_class(&self, class: &ClassName) -> bool {
        self.proposal.classes.registry().form_of(class).is_some()
    }

    /// Adds the preview to the plan, if the options ask for one. A change of required bindings or of the lister's tables is
    /// checked by one in any case.
    /// Fails if `strict` forbids the change.
    pub async fn add_preview(&mut self, requester: &Requester, options: &Options) -> PlanResult<()> {
        let (is_asked, planned) = (options.preview || options.strict, self.proposal.bindings().draft(None));
        let required =
            |table: &Bindings| Vec::from_iter(table.list().into_iter().filter(|it| it.required.is_some()));
        let instance = &requester.instance;
        // No tenant's class or table can concern the lister.
        let listings = match options.tenant {
            Some(_) => None,
            None => {
                listings::compare(
                    instance,
                    [Side::current(instance), Side::planned(instance, &self.proposal)],
                )
                .await
            }
        };
        if let Some(Err(error)) = listings.as_ref().filter(|_| !options.force).map(Compared::check) {
            self.refusal = Some(error.reason);
        }
        if !is_asked && required(&requester.instance.bindings) == required(&planned) {
            return Ok(());
        }
        let timeout = options.timeout.or((!is_asked).then_some(GUARD_SECONDS));
        let mut report =
            preview::run(requester, planned, Options { timeout, ..options.clone() }.extent()?).await?;
        let overrides = Overrides { force: options.force, allow_rejects: options.allow_rejects };
        self.refusal = report.preview.refusal(overrides).or(self.refusal.take());
        if !is_asked {
            return Ok(());
        }
        // In the preview, they prevent a strict apply.
        let of_classes = self.proposal.classes.warnings();
        self.plan.warnings.retain(|warning| !of_classes.contains(warning));
        report.preview.warnings.splice(..0, of_classes.iter().cloned());
        report.preview.listings = listings.map(|it| it.change);
        report.preview.warnings.extend(report.preview.listings.iter().flat_map(|it| it.warnings.clone()));
        let objections = Vec::from_iter(report.preview.objections().map(|text| Problem::new(None, text)));
        if options.strict && !objections.is_empty() {
            return Err(PlanError::strict_refusal(objections));
        }
        self.plan.verdicts = report.verdicts.into_values().collect();
        self.plan.preview = Some(report.preview);
        Ok(())
    }
}

struct Planner<'a> {
    instance: &'a Instance,
    proposal: &'a mut Proposal,
    /// The audit records of tables, classes and the lister.
    records: Vec<AuditRecord>,
    /// The classes that change, each with the item that causes it.
    touched: BTreeMap<ClassName, String>,
}

/// Validates a manifest, by making its changes in a proposal.
pub async fn draft(requester: &Requester, options: Options, wanted: Wanted) -> PlanResult<Drafted> {
    let mut problems = Problems::default();
    for (i, binding) in wanted.bindings.iter().enumerate() {
        let is_new = requester.instance.bindings.find(&binding.id()).as_ref() != Some(binding);
        // The planner refuses a binding of someone else's topics, whose schemas must not be revealed.
        let is_own = options.covers(owner_of(&binding.id()).as_deref()) && check_ownership(binding).is_ok();
        let check = async {
            check_filters(requester, binding).await?;
            expressions::check(&requester.instance, binding).await
        };
        if is_new
            && is_own
            && let Err(error) = check.await
        {
            problems.add(&format!("bindings[{i}]"), error.reason);
        }
    }
    let caller = requester.clone();
    let work = move |_: &Registry| {
        let ((plan, recorder), proposal) = propose(&caller.instance, |proposal| {
            change(&caller, &options, wanted.clone(), proposal, std::mem::take(&mut problems))
        })?;
        Ok(Drafted { plan, proposal, recorder, refusal: None })
    };
    requester.instance.blocking(work).await?
}

/// Makes a manifest's changes in a proposal. `problems` are those that are known already. Blocks.
pub(super) fn change(
    requester: &Requester,
    options: &Options,
    wanted: Wanted,
    proposal: &mut Proposal,
    problems: Problems,
) -> PlanResult<(Plan, Announcer)> {
    let instance = &requester.instance;
    let managed = Managed::of(&requester.instance, options);
    let mut planner = Planner { instance, proposal, records: Vec::new(), touched: BTreeMap::new() };
    let mut differ = Differ::new(instance, options, problems);
    let tables = differ.tables(wanted.tables);
    for table in &tables {
        match table.make(planner.proposal) {
            Ok(record) => planner.records.push(record),
            Err(reason) => differ.problems.add(&table.item, reason),
        }
    }
    differ.classes(wanted.classes, managed.classes, &mut |plan, change, item| {
        planner.class(plan, change, item)
    });
    // The bindings of an invalid class would only repeat its problem.
    differ.problems.check()?;
    let (changes, items) = differ.bindings(wanted.bindings, managed.bindings);
    crate::conflicts::check_rights(requester, &changes)?;
    let changed = changes.iter().map(|change| change.id.clone()).collect();
    planner.bindings(changes, items, &mut differ.problems);
    let new_lister = differ.lister(wanted.lister.as_ref(), managed.lister.as_ref());
    planner.check_listers(new_lister.as_ref(), &mut differ.problems);
    planner.check_uses(&changed, &mut differ.problems);
    differ.problems.check()?;
    let mut records = planner.records;
    if new_lister.is_some() {
        records.push(lister::record(instance, wanted.lister.as_ref(), None));
        proposal.lister = wanted.lister;
    }
    for table in tables {
        table_uses::check_change(instance, proposal, &table.name)
            .unwrap_or_else(|reason| differ.problems.add(&table.item, reason));
    }
    differ.problems.check()?;
    if !requester.caller.is_superuser {
        check_tenant_quota(proposal.bindings().list(), options.tenant.as_deref(), &instance.extensions)?;
    }
    differ.plan.warnings.extend_from_slice(proposal.classes.warnings());
    Ok((differ.plan, audit::of_commit(requester, records, proposal, None)))
}

impl Planner<'_> {
    fn record(&mut self, action: &str, class: &ClassName, sha256: Option<String>, detail: Option<&str>) {
        let action = action.to_owned();
        let detail = detail.map(str::to_owned);
        self.records.push(AuditRecord { action, sha256, detail, ..audit::of_class(class) });
    }

    fn class(&mut self, plan: &mut Plan, change: ClassChange, item: &str) -> Result<(), String> {
        let class = match change {
            ClassChange::Put(new) => self.put_class(plan, *new)?,
            ClassChange::Remove(class) => {
                self.proposal.classes.remove(&class).map_err(|error| error.to_string())?;
                self.record(
                    "extension.remove",
                    &class,
                    self.instance.extensions.upload_of(&class).map(|upload| upload.0),
                    None,
                );
                class
            }
        };
        self.touched.insert(class, item.to_owned());
        Ok(())
    }

    fn put_class(&mut self, plan: &mut Plan, new: NewClass) -> Result<ClassName, String> {
        let NewClass { class, sha256, new_version, upload, config, changes_config, accepts_rollback } = new;
        if new_version.is_some() && upload.is_none() {
            return Err(format!(
                "the server does not have this version of {class}, and the manifest has no artifact"
            ));
        }
        NewExpression::check_class_config(&class, config.as_ref().filter(|_| changes_config))?;
        let classes = &mut self.proposal.classes;
        classes.put(&class, upload, config.as_ref(), accepts_rollback).map_err(|error| error.to_string())?;
        if let Some(index) = new_version {
            plan.changes[index].after = label(classes.registry().info(&class).as_ref());
            let detail = (changes_config && config.is_some()).then_some("with a configuration");
            self.record("extension.register", &class, Some(sha256), detail);
        } else if accepts_rollback {
            self.record("extension.rollback", &class, Some(sha256), Some(audit::ACCEPTANCE));
        }
        if changes_config && (config.is_none() || new_version.is_none()) {
            let action = if config.is_some() { "config.set" } else { "config.remove" };
            self.record(action, &class, audit::digest(config.as_ref(), None), None);
        }
        Ok(class)
    }

    fn bindings(&mut self, mut changes: Vec<Change>, mut items: Vec<String>, problems: &mut Problems) {
        let topics = self.instance.cluster.known_topics();
        while !changes.is_empty()
            && !problems.is_full()
            && let Err((i, error)) = self.proposal.change_bindings(&changes, &topics)
        {
            changes.remove(i);
            problems.add(&items.remove(i), &error);
            if error == BindingError::TooManyBindings {
                break;
            }
        }
    }

    fn check_listers(&self, new: Option<&ChosenLister>, problems: &mut Problems) {
        let check = |ChosenLister { class, config }: &ChosenLister| {
            check_use(class, None).map_err(|error| error.reason)?;
            lister::check_usable(self.proposal, class, config.as_ref()).map_err(|error| error.reason)
        };
        new.map_or(Ok(()), check).unwrap_or_else(|reason| problems.add("lister", reason));
        let active = self.instance.listing.choice();
        let active = ChosenLister { class: active.class.clone(), config: active.config.clone() };
        // Startup needs the configured lister too.
        for lister in [new.unwrap_or(&active), &configured_lister(self.instance)] {
            if let Some(item) = self.touched.get(&lister.class)
                && let Err(reason) = check(lister)
            {
                problems.add(item, format!("topic listing would fail: {reason}"));
            }
        }
    }

    /// Checks the other bindings that use a class that changes.
    fn check_uses(&self, changed: &BTreeSet<BindingId>, problems: &mut Problems) {
        let table = self.proposal.bindings();
        let classes = self.proposal.classes.registry();
        let mut using = [table.list(), table.hidden()].concat();
        using.retain(|binding| binding.origin == Origin::File || !changed.contains(&binding.id()));
        for (binding, filter) in
            using.iter().flat_map(|binding| binding.filters.iter().map(move |filter| (binding, filter)))
        {
            let class = &filter.class;
            if let Some(item) = self.touched.get(class)
                && let Err(error) = classes
                    .configured(class, binding.kind_of(class, classes), filter.config.as_ref())
                    .and_then(|filter| classes.snapshot().check_tables(&filter, &binding.reader()))
            {
                problems.add(item, format!("the binding of {} would stop working: {error}", binding.scope()));
            }
        }
    }
}
