//! The diff for read-only roles, which lists the changes without making them in a proposal.

use weir_filter::{Binding, BindingError, Bindings, Change, Origin};
use weir_model::{ChangePreview, Plan};
use weir_registry::Registry;

use super::difference::Differ;
use super::managed::Managed;
use super::options::Options;
use super::problems::Problems;
use super::wanted::Wanted;
use crate::context::Instance;
use crate::error::PlanResult;

const UNEXAMINED: &str = "a read-only role gets only the list of changes: artifacts and configurations were not validated, and no messages were evaluated";

/// Returns the changes that an apply would make, if the manifest's artifacts and configurations are valid. Blocks.
pub fn diff(instance: &Instance, options: &Options, wanted: Wanted) -> PlanResult<Plan> {
    let (managed, mut differ) =
        (Managed::of(instance, options), Differ::new(instance, options, Problems::default()));
    differ.tables(wanted.tables);
    differ.classes(wanted.classes, managed.classes, &mut |_, _, _| Ok(()));
    differ.problems.check()?;
    check_removals(&mut differ, &wanted.bindings);
    let (changes, items) = differ.bindings(wanted.bindings, managed.bindings);
    check_forms(&mut differ, changes, &items);
    if let Some(lister) = differ.lister(wanted.lister.as_ref(), managed.lister.as_ref())
        && !differ.classes.contains(&lister.class)
    {
        differ.problems.add("lister", format!("{} would not be registered", lister.class));
    }
    differ.problems.check()?;
    let (mut plan, mut preview) = (differ.plan, ChangePreview::default());
    preview.unexamined.extend(plan.changes.first().map(|_| UNEXAMINED.to_owned()));
    plan.preview = Some(preview);
    Ok(plan)
}

/// Checks that no binding that stays needs a class that is pruned.
fn check_removals(differ: &mut Differ<'_>, wanted: &[Binding]) {
    let of_file =
        Vec::from_iter(differ.instance.bindings.list().into_iter().filter(|it| it.origin == Origin::File));
    for binding in wanted.iter().chain(&of_file) {
        for class in binding.filters.iter().map(|filter| &filter.class) {
            if !differ.classes.contains(class) && differ.instance.extensions.info(class).is_some() {
                let reason = format!("the binding of {} would stop working", binding.scope());
                differ.problems.add(&format!("removing {class}"), reason);
            }
        }
    }
}

/// Checks the new bindings in a table without classes, which configures nothing.
fn check_forms(differ: &mut Differ<'_>, changes: Vec<Change>, items: &[String]) {
    let new = changes
        .into_iter()
        .zip(items)
        .filter_map(|(change, item)| Some((Change::set(change.binding?), item)));
    let (changes, items): (Vec<_>, Vec<_>) = new.unzip();
    for (Change { id, .. }, item) in changes.iter().zip(&items) {
        if differ.instance.bindings.find(id).is_some_and(|old| old.origin == Origin::File) {
            differ.problems.add(item, BindingError::DefinedInFile { id: id.clone() });
        }
    }
    if let Err((i, error)) = Bindings::new(Registry::with_builtins(Vec::new())).change(&changes, &[]) {
        differ.problems.add(items[i], error);
    }
}
