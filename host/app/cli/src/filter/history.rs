//! `weir filter history` and `weir filter rollback`.

use weir_client::admin::model::{Binding, BindingRevision};
use weir_client::admin::routes::{GetBindingHistory, RollBackBinding};

use super::describe::{describe_filters, describe_id};
use crate::global_options::GlobalOptions;
use crate::output::{self, Table, format_time, or_dash};
use crate::recovery::Recover;

pub(super) async fn list(global: &GlobalOptions, binding: &Binding) -> anyhow::Result<()> {
    let changes = global.admin()?.call(GetBindingHistory { binding: binding.id() }).await?;
    output::result(global.output, &changes, |changes| {
        if changes.is_empty() {
            return output::line(&format!("the binding of {} has no recorded changes", describe_id(binding)));
        }
        let mut table = Table::new(&["number", "time", "role", "source", "filters"]);
        if let Some(BindingRevision { number, before: Some(before), .. }) = changes.first() {
            table.row([
                number.saturating_sub(1).to_string(),
                "earlier".to_owned(),
                or_dash(""),
                or_dash(""),
                describe_filters(before),
            ]);
        }
        for BindingRevision { number, time, role, source, after, restores, .. } in changes {
            let filters = after.as_ref().map_or("(removed)".to_owned(), describe_filters);
            let filters =
                restores.map_or(filters.clone(), |restored| format!("{filters} (rollback to {restored})"));
            table.row([
                number.to_string(),
                format_time(*time),
                or_dash(role.as_deref().unwrap_or_default()),
                source.clone(),
                filters,
            ]);
        }
        table.print();
    })
}

pub(super) async fn roll_back(
    global: &GlobalOptions,
    binding: &Binding,
    to: Option<u64>,
    recover: Recover,
) -> anyhow::Result<()> {
    let route = RollBackBinding { binding: binding.id(), to, recover: recover.rewind, ..Default::default() };
    let rollback = global.admin()?.call(route).await?;
    let state = rollback.restored.binding.as_ref().map_or("binding removed".to_owned(), |restored| {
        format!("filtered by {}", describe_filters(restored))
    });
    let since = format_time(rollback.restored.since);
    let outcome = if rollback.recovery.unchanged { "it already had" } else { "restored" };
    output::confirm(
        global.output,
        &format!("{}: {state}; {outcome} the state from before {since}", describe_id(binding)),
    )?;
    if let Some(number) = rollback.restored.undone_rollback {
        output::note(&format!(
            "warning: this undoes the rollback that was change {number}, so the binding that it had replaced applies again"
        ));
    }
    recover.report(global, &rollback)
}
