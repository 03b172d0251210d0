//! The preview of a change, as `bind`, `unbind`, `diff` and `apply` request and print it.

use std::time::Duration;

use clap::Args;
use weir_client::Admin;
use weir_client::admin::model::{BindingEdits, ChangePreview, LookupCounts, SubscriptionChange};
use weir_client::admin::routes::DiffBindings;

use super::output::{self, pluralize};

/// Time for which a change waits for its preview, unless it depends on the result.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The same with `--strict`.
pub(super) const STRICT_TIMEOUT: Duration = Duration::from_secs(300);

/// Time for the server's answer after that.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of subscriptions in text output.
const MAX_PRINTED: usize = 50;

/// The override of [`ChangePreview::unintended_rejects`].
#[derive(Debug, Args)]
pub(super) struct Rejects {
    /// Make the change even if the preview shows that a redaction makes an unchanged filter reject messages, or pauses a consumer's.
    #[arg(long)]
    pub(super) allow_rejects: bool,
}

/// Previews a change of bindings. A failure must prevent only a strict change, so it is otherwise part of the result.
pub(super) async fn of_bindings(
    admin: &Admin,
    edits: &BindingEdits,
    is_strict: bool,
) -> anyhow::Result<ChangePreview> {
    let (timeout, mut preview) =
        (if is_strict { STRICT_TIMEOUT } else { CHECK_TIMEOUT }, ChangePreview::default());
    let request = admin.call_with(DiffBindings { count: None, timeout: Some(timeout.as_secs()) }, edits);
    let reason = match tokio::time::timeout(timeout + ANSWER_TIMEOUT, request).await {
        Ok(Ok(preview)) => return Ok(preview),
        // The change itself is invalid.
        Ok(Err(error)) if is_strict && error.status().is_some_and(|status| status.is_client_error()) => {
            return Err(error.into());
        }
        Ok(Err(error)) => error.to_string(),
        Err(_elapsed) => format!(
            "no answer within {} s. The change may still be right; try again when weir is less busy, or leave out --strict",
            timeout.as_secs()
        ),
    };
    preview.unexamined.push(format!("recent messages could not be checked: {reason}"));
    Ok(preview)
}

pub(super) fn warn<'a>(warnings: impl IntoIterator<Item = &'a String>) {
    warnings.into_iter().for_each(|warning| output::note(&format!("warning: {warning}")));
}

/// Writes the existing subscriptions that lose messages, lookups without a hit, and the warnings, to standard error.
pub(super) fn note(preview: &ChangePreview) {
    let losing = preview.subscriptions.iter().filter(|it| it.exists && it.no_longer_accepted > 0);
    losing.take(MAX_PRINTED).for_each(|row| output::note(&describe(row)));
    let lookups = preview
        .subscriptions
        .iter()
        .flat_map(|row| row.lookups.iter().map(move |(table, counts)| (row, table, counts)));
    for (row, table, counts) in lookups.filter(|(.., counts)| counts.hits == 0).take(MAX_PRINTED) {
        output::note(&format!(
            "{}: recent messages find no row in the table {table} ({})",
            row.name,
            describe_lookups(*counts)
        ));
    }
    warn(preview.misdirected.iter().chain(preview.objections()));
    advise(&preview.advice);
}

pub(super) fn advise(advice: &[String]) {
    advice.iter().for_each(|advice| output::note(&format!("advice: {advice}")));
}

/// Prints the effects on subscriptions, the most serious first.
pub(super) fn print(subscriptions: &[SubscriptionChange]) {
    let mut rows = Vec::from_iter(subscriptions);
    rows.sort_by_key(|it| {
        std::cmp::Reverse((it.revealed.messages > 0, it.exists, it.no_longer_accepted, it.different))
    });
    if !rows.is_empty() {
        output::line("");
    }
    for row in rows.iter().take(MAX_PRINTED) {
        output::line(&describe(row));
        for (table, counts) in &row.lookups {
            output::line(&format!("  lookups in the table {table}: {}", describe_lookups(*counts)));
        }
        for (sample, what) in [
            (&row.newly_rejected, "newly be rejected"),
            (&row.newly_failed, "newly fail"),
            (&row.revealed, "show something that is hidden now"),
        ] {
            if let Some(id) = sample.ids.first() {
                output::line(&format!("  {} would {what}, such as {id}", sample.messages));
            }
        }
    }
    if rows.len() > MAX_PRINTED {
        output::line(&format!("and {} more; --output json lists all", rows.len() - MAX_PRINTED));
    }
}

fn describe(row: &SubscriptionChange) -> String {
    let SubscriptionChange { name, different, no_longer_accepted: lost, .. } = row;
    let compared = pluralize(row.after.messages, "recent message", "recent messages");
    let is_content = row.before == row.after && row.after.failed == 0;
    let counts = match (row.after.messages, different, lost) {
        (0, ..) => "no messages were compared.".to_owned(),
        (_, 0, _) => format!("none of {compared} would change."),
        (.., 0) if is_content => {
            format!("{different} of {compared} would have other content. None would be dropped.")
        }
        (.., 0) => format!("{different} of {compared} would change. None would be dropped."),
        _ => format!("{different} of {compared} would change. {lost} would no longer be accepted."),
    };
    let pause = row.paused.as_ref().map(|reason| format!("delivery would pause: {reason}"));
    match Vec::from_iter(pause.into_iter().chain(row.notes.iter().cloned())).join("; ").as_str() {
        "" => format!("{name}: {counts}"),
        notes => format!("{name}: {counts} Note: {notes}"),
    }
}

pub(super) fn describe_lookups(counts: LookupCounts) -> String {
    format!("{}, {}", pluralize(counts.hits, "hit", "hits"), pluralize(counts.misses, "miss", "misses"))
}
