//! What an instance has, and its export lacks.

use std::collections::BTreeSet;

use weir_filter::{Binding, Origin, Target, tenant_of_target};
use weir_model::Manifest;
use weir_registry::ExtensionInfo;

use super::options::Options;
use crate::context::Instance;
use crate::ownership::owner_of;
use crate::tables::tenant_of;

/// What no export has, whatever the state.
const ALWAYS: &str = "earlier bindings and configurations, the filters that consumers state, the records of subscriptions, the \
                      audit log and the configuration file";

/// Returns one item for each kind, with the names that the options cover.
pub(super) fn list(instance: &Instance, options: &Options, manifest: &Manifest) -> Vec<String> {
    let mut classes = instance.extensions.list();
    classes.retain(|it| options.covers(it.key.class.tenant().filter(|_| it.key.is_installed())));
    let classes_with = |has: &dyn Fn(&ExtensionInfo) -> bool| {
        Vec::from_iter(classes.iter().filter(|it| has(it)).map(|it| it.key.to_string()))
    };
    let is_file = |it: &ExtensionInfo| {
        it.key.is_installed()
            && it.summary.form != "built-in"
            && instance.extensions.upload_of(&it.key.class).is_none()
    };
    let is_covered = |binding: &Binding| options.covers(owner_of(&binding.id()).as_deref());
    let bindings = Vec::from_iter(instance.bindings.list().into_iter().filter(is_covered));
    let of_file = bindings.iter().filter(|it| it.origin == Origin::File).map(Binding::scope);
    // The consumers of a RocketMQ group may upload the class.
    let stored =
        bindings.iter().filter(|it| it.origin == Origin::Rest && !matches!(it.target, Target::Group(_)));
    let mut missing = BTreeSet::from_iter(stored.flat_map(|it| &it.filters).map(|it| &it.class));
    missing.retain(|class| instance.extensions.info(class).is_none());
    let mut tables = instance.extensions.tables();
    tables.retain(|it| !it.previous.is_empty() && options.covers(tenant_of(&it.name).as_deref()));
    let without_rows = manifest.tables.iter().filter(|it| !it.has_file).map(|it| it.name.clone());
    let paused =
        instance.bindings.controls().into_iter().filter(|it| it.pause.is_some()).map(|it| it.subscriber);
    let paused = paused.filter(|(target, _)| options.covers(tenant_of_target(target).as_deref()));
    let paused = paused.map(
        |(target, name)| if name.is_empty() { target.to_string() } else { format!("{name} of {target}") },
    );
    let kinds = [
        ("the candidates of these classes", classes_with(&|it| it.candidate.is_some())),
        ("the classes that RocketMQ groups have uploaded", classes_with(&|it| !it.key.is_installed())),
        ("the plugin files of these classes", classes_with(&is_file)),
        (
            "classes that are bound but not registered, which an apply needs",
            missing.into_iter().map(ToString::to_string).collect(),
        ),
        ("the rows of these tables, which --running includes", without_rows.collect()),
        ("the bindings of the configuration file", of_file.collect()),
        (
            "the configurations that the configuration file gives these classes",
            classes_with(&|it| it.config_set_by.as_deref() == Some("file")),
        ),
        (
            "the previous and rolled-back versions of these classes",
            classes_with(&|it| {
                it.key.is_installed() && !(it.previous.is_empty() && it.rolled_back.is_empty())
            }),
        ),
        ("the pauses of these subscriptions and groups", paused.collect()),
        ("the previous versions of these tables", tables.into_iter().map(|it| it.name).collect()),
    ];
    let present = kinds.into_iter().filter(|(_, names)| !names.is_empty());
    present.map(|(kind, names)| format!("{kind}: {}", names.join("; "))).chain([ALWAYS.to_owned()]).collect()
}
