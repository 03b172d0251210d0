//! The order of an apply's steps.
//!
//! Each class changes in a step of its own, and all bindings in one. Between steps, a subscription must be filtered as
//! before the apply or as after it. A mixture could reject messages that both accept, and no comparison would show it.

use weir_filter::{Binding, Bindings};
use weir_types::{ClassName, TopicName};

use super::apply::Step;
use super::request::Problems;

const REMEDY: &str =
    "apply these changes one at a time, give the new version another class name, or use --allow-mixed-state";

/// A new version or configuration of a class.
pub(super) struct ClassChange {
    pub(super) class: ClassName,
    /// Its name in the manifest.
    pub(super) item: String,
    pub(super) is_new_class: bool,
    pub(super) steps: Vec<Step>,
}

impl ClassChange {
    fn affects(&self, binding: &Binding) -> bool {
        let is_new_version = self.steps.iter().any(|step| matches!(step, Step::Register(..)));
        binding
            .filters
            .iter()
            .any(|filter| filter.class == self.class && (is_new_version || filter.config.is_none()))
    }
}

/// Returns the steps that come before the change of the bindings, and those after it. `tables` are the bindings before
/// and after, and `changed` those that are set or removed. A mixture that no order avoids is added to `problems`.
pub(super) fn arrange(
    classes: Vec<ClassChange>,
    tables: [&Bindings; 2],
    changed: &[Binding],
    topics: &[TopicName],
    problems: &mut Problems,
) -> [Vec<Step>; 2] {
    let [old, new] = tables.map(|table| {
        let applying = |binding: &Binding| match table.find(&binding.id()) {
            Some(own) => vec![own],
            None => table.overridden_by(binding, topics),
        };
        let changed = changed.iter().filter(|_| !classes.is_empty());
        Vec::from_iter(changed.flat_map(|binding| applying(binding).into_iter().map(move |it| (binding, it))))
    });
    for binding in tables[1].list().iter().filter(|binding| !changed.contains(binding)) {
        let affecting = Vec::from_iter(classes.iter().filter(|change| change.affects(binding)));
        // Nothing is delivered until the last of several new classes has arrived.
        if let [first, second, ..] = affecting[..]
            && !affecting.iter().all(|change| change.is_new_class)
        {
            let (scope, other) = (binding.scope(), &second.class);
            problems.add(&first.item, format!("{scope} would be filtered with only one of {} and {other} changed for a moment; {REMEDY}", first.class));
        }
    }
    let mut steps = [Vec::new(), Vec::new()];
    for change in classes {
        let [in_old, in_new] =
            [&old, &new].map(|all| all.iter().find(|(_, applying)| change.affects(applying)));
        if let (Some((binding, _)), Some(_)) = (in_old, in_new) {
            let (scope, class) = (binding.scope(), &change.class);
            problems.add(&change.item, format!("the binding of {scope} changes too, and its old form would run with the new {class} for a moment; {REMEDY}"));
        }
        steps[usize::from(in_old.is_some() && in_new.is_none())].extend(change.steps);
    }
    steps
}
