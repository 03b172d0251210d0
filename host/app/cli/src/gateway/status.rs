//! The text of `weir gateway status`.

use weir_client::admin::model::GatewayStatus;

use crate::output::{self, Table, or_dash};
use crate::subscription::print_notice;

/// Maximum number of rows in a table. `-o json` has all.
const MAX_ROWS: usize = 100;

fn text(text: Option<&str>) -> String {
    or_dash(text.unwrap_or_default())
}

pub(super) fn print(report: &GatewayStatus) {
    let GatewayStatus { connections, held_bytes, buffered_bytes, brokers, subscriptions, instances, .. } =
        report;
    if print_attention(report) {
        output::line("");
    }
    if let Some(own) = instances.iter().find(|it| it.is_answering) {
        output::line(&format!("Answered by instance {}, whose connections and counts follow", own.name));
    }
    output::line(&format!(
        "Pulsar client connections: {connections}; bytes held for them: {held_bytes}; bytes in their buffers: {buffered_bytes}"
    ));
    section(["broker", "connections"], brokers, |row| [row.address.clone(), row.connections.to_string()]);
    section(["instance", "version", "generation", "error"], instances, |row| {
        let generation = row.generation.map(|number| number.to_string());
        [
            row.name.clone(),
            text(row.version.as_deref()),
            text(generation.as_deref()),
            text(row.last_error.as_deref()),
        ]
    });
    section(
        ["namespace", "topics", "unknown", "oldest", "age limit", "fetched by"],
        &report.namespaces,
        |row| {
            let [oldest, limit] =
                [row.age_seconds, row.max_age_seconds].map(|seconds| format!("{seconds} s"));
            let fetcher = if row.supplied { "another instance" } else { "this instance" };
            [
                row.namespace.clone(),
                row.topics.to_string(),
                row.unknown.to_string(),
                oldest,
                limit,
                fetcher.to_owned(),
            ]
        },
    );
    let headings = [
        "topic",
        "subscription",
        "consumers",
        "accepted",
        "rejected",
        "withheld",
        "quarantined",
        "skipped",
        "paused",
    ];
    let mut subscriptions = Vec::from_iter(subscriptions);
    subscriptions.sort_by_key(|it| (it.paused.is_none(), it.withheld + it.quarantined + it.skipped == 0));
    section(headings, &subscriptions, |row| {
        let counts = [row.consumers, row.accepted, row.rejected, row.withheld, row.quarantined, row.skipped];
        let [consumers, accepted, rejected, withheld, quarantined, skipped] =
            counts.map(|count| count.to_string());
        let (topic, name, paused) =
            (row.topic.clone(), row.subscription.clone(), text(row.paused.as_deref()));
        [topic, name, consumers, accepted, rejected, withheld, quarantined, skipped, paused]
    });
}

/// Returns whether anything needs attention.
fn print_attention(report: &GatewayStatus) -> bool {
    let GatewayStatus { cluster_error, subscriptions, instances, .. } = report;
    let mut notices = report.attention.clone();
    notices.extend(instances.iter().flat_map(|instance| instance.attention.clone()));
    let mut lines = Vec::from_iter(cluster_error.clone());
    lines.extend(
        instances.iter().filter_map(|it| Some(format!("instance {}: {}", it.name, it.last_error.as_ref()?))),
    );
    for it in report.namespaces.iter().filter(|it| it.unknown > 0) {
        lines.push(format!(
            "namespace {}: listings wait for the properties of {} of {} topics",
            it.namespace, it.unknown, it.topics
        ));
    }
    let subject = |name: &str, topic: &str| format!("subscription {name} of {topic}");
    for (row, warning) in subscriptions.iter().filter_map(|it| Some((it, it.warning.as_ref()?))) {
        if !notices.iter().any(|notice| notice.reason == *warning) {
            lines.push(format!("{}: {warning}", subject(&row.subscription, &row.topic)));
        }
    }
    if lines.is_empty() && notices.is_empty() {
        return false;
    }
    output::line("Needs attention:");
    lines.iter().take(MAX_ROWS).for_each(|line| output::line(line));
    for notice in notices.iter().take(MAX_ROWS) {
        let named =
            notice.subscription.as_ref().zip(notice.topic.as_ref()).map(|(name, topic)| subject(name, topic));
        let named = named.or_else(|| notice.group.as_ref().map(|group| format!("group {group}")));
        let named = named.or_else(|| notice.table.as_ref().map(|table| format!("table {table}")));
        let named = named.or_else(|| notice.topic.clone());
        print_notice(named.as_ref().or(notice.path.as_ref()).map_or("weir", String::as_str), notice);
    }
    print_rest(lines.len().saturating_sub(MAX_ROWS) + notices.len().saturating_sub(MAX_ROWS));
    true
}

fn print_rest(count: usize) {
    if count > 0 {
        output::line(&format!("and {count} more, which -o json shows"));
    }
}

/// Prints a table after an empty line, unless it has no rows.
fn section<T, const N: usize>(headings: [&str; N], rows: &[T], cells: impl Fn(&T) -> [String; N]) {
    if !rows.is_empty() {
        let mut table = Table::new(&headings);
        rows.iter().take(MAX_ROWS).for_each(|row| table.row(cells(row)));
        output::line("");
        table.print();
        print_rest(rows.len().saturating_sub(MAX_ROWS));
    }
}
