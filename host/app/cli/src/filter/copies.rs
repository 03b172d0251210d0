//! The options of `weir filter bind` that say where the copies of a required binding are.

use anyhow::{Context as _, ensure};
use weir_client::Admin;
use weir_client::admin::model::Binding;
use weir_client::admin::routes::{ListBindings, SetBinding};

use super::describe::describe_audience;
use crate::global_options::GlobalOptions;
use crate::output::confirm;

/// Gives a replacement the stored patterns of each option that is absent. Dropping them by accident could show originals.
pub(super) async fn keep_patterns(admin: &Admin, binding: &mut Binding) -> anyhow::Result<()> {
    if binding.required.is_none() {
        return Ok(());
    }
    let stored = find(admin, binding).await?.unwrap_or_default();
    for (given, kept) in
        [(&mut binding.copies_in, stored.copies_in), (&mut binding.no_copies_in, stored.no_copies_in)]
    {
        if given.is_empty() {
            *given = kept;
        }
        given.retain(|pattern| !pattern.is_empty());
    }
    Ok(())
}

async fn find(admin: &Admin, given: &Binding) -> anyhow::Result<Option<Binding>> {
    Ok(admin.call(ListBindings {}).await?.into_iter().find(|stored| stored.required == given.required))
}

/// Adds the patterns of `given` to the stored binding of its name. A pattern leaves the other list.
pub(super) async fn add_patterns(
    global: &GlobalOptions,
    given: Binding,
    has_other_options: bool,
) -> anyhow::Result<()> {
    let Binding { required, copies_in, no_copies_in, .. } = given.clone();
    let on_failure = given.on_failure.clone();
    let bare = Binding { required, copies_in, no_copies_in, on_failure, ..Binding::default() };
    ensure!(
        given == bare && !has_other_options,
        "without classes, only --required, --copies-in and --no-copies-in can be given; add the classes to replace the binding"
    );
    let admin = global.admin()?;
    let stored = find(&admin, &given).await?;
    let name = given.required.unwrap_or_default();
    let mut binding =
        stored.with_context(|| format!("there is no required binding {name}; see weir filter list"))?;
    let is_given =
        |pattern: &String| given.copies_in.contains(pattern) || given.no_copies_in.contains(pattern);
    for (patterns, added) in
        [(&mut binding.copies_in, &given.copies_in), (&mut binding.no_copies_in, &given.no_copies_in)]
    {
        patterns.retain(|pattern| !is_given(pattern));
        patterns.extend_from_slice(added);
    }
    let change = admin
        .call_with(SetBinding { expect: binding.revision.clone(), ..Default::default() }, &binding)
        .await?;
    confirm(global.output, &format!("{}: {}", describe_audience(&binding), change.outcome))
}
