//! `weir filter history` and `weir filter rollback`.

use std::time::{Duration, UNIX_EPOCH};

use weir_client::admin::model::{BindingDetails, BindingRevision, BindingRollback, Rewind};
use weir_units::MAX_TIMESTAMP_MILLIS;

use super::describe::{describe_filters, describe_id, shell_option, shell_quote};
use super::warn;
use crate::GlobalOptions;
use crate::output::{self, Table, format_time, or_dash};

pub(super) async fn list(global: &GlobalOptions, binding: &BindingDetails) -> anyhow::Result<()> {
    let changes = match &binding.required {
        Some(name) => global.admin()?.required_binding_history(name).await?,
        None => global.admin()?.binding_history(&binding.binding).await?,
    };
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
        for BindingRevision { number, time, role, source, after, .. } in changes {
            let filters = after.as_ref().map_or("(removed)".to_owned(), describe_filters);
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
    binding: &BindingDetails,
    to: Option<u64>,
) -> anyhow::Result<()> {
    let rollback = match &binding.required {
        Some(name) => global.admin()?.roll_back_required_binding(name, to).await?,
        None => global.admin()?.roll_back_binding(&binding.binding, to).await?,
    };
    output::result(
        global.output,
        &rollback,
        |BindingRollback { binding: restored, since, rewinds, warnings, .. }| {
            let state = restored
                .as_ref()
                .map_or("binding removed".to_owned(), |it| format!("filtered by {}", describe_filters(it)));
            output::line(&format!(
                "{}: {state}; restored the state from before {}",
                describe_id(binding),
                format_time(*since)
            ));
            if !rewinds.is_empty() {
                output::paragraph(
                    "Messages that were rejected since then stay acknowledged. Rewinding delivers them, and repeats the others:",
                );
                rewinds.iter().for_each(|rewind| print_rewind(rewind, *since));
                output::paragraph(
                    "If a subscription was behind at that time, older messages were rejected too; then choose an earlier time.",
                );
            }
            warn(warnings);
        },
    )
}

fn print_rewind(Rewind { topic, subscription, to, oldest, .. }: &Rewind, since: u64) {
    let exact = |millis: u64| {
        humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(millis.min(MAX_TIMESTAMP_MILLIS)))
    };
    let time = exact(*to);
    let subscription = shell_option("subscription", subscription);
    output::line(&format!("  weir subscription rewind {} {subscription} --to {time}", shell_quote(topic)));
    output::line(&match *oldest {
        Some(oldest) if oldest <= since => "    the topic still retains those messages".to_owned(),
        Some(oldest) => format!(
            "    the oldest message that the topic retains is from {}; if there were earlier ones, they are gone",
            exact(oldest)
        ),
        None => "    the topic retains no messages".to_owned(),
    });
}
