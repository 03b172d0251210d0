//! Generates `docs/reference/metrics.md` from a running server, and checks that it is current.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use weir_tests::{golden_files, workspace};

const HEAD: &str = "# Metrics

<!-- Generated from the server's response by `make docs`. -->

`GET /metrics` on the admin address returns these metrics in the Prometheus text format, or in OpenMetrics if the client
accepts it. Both have the same series. In the text format, the `pulsar_*_count` series are `untyped`, because Prometheus reserves
that suffix for histograms and summaries.
[Monitoring](../monitoring.md) explains the series limits and what a gateway reports. Metrics with a `topic` label
also have `cluster` and `namespace`, except RocketMQ's.

| Metric | Type | Labels | Description |
| --- | --- | --- | --- |
";

#[test]
fn metrics_reference_is_current() {
    let (weir, _consumers) = crate::admin::monitoring::with_clients::busy_broker();
    let response = weir.try_call("GET", "/metrics", &[("Accept", "application/openmetrics-text")], b"");
    let text = String::from_utf8(response.unwrap().ok().body).unwrap();
    let comments = |prefix| -> BTreeMap<&str, &str> {
        text.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' ')).collect()
    };
    let types = comments("# TYPE ");
    let helps = comments("# HELP ");
    let mut rows = BTreeSet::new();
    for (name, help) in helps {
        let (suffix, kind) = match types[name] {
            "counter" => ("_total", "counter"),
            "info" => ("_info", "gauge"),
            kind => ("", kind),
        };
        let prefix = format!("{name}{}{{", if kind == "histogram" { "_sum" } else { suffix });
        let series = text.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default();
        let labels = series.split(',').filter_map(|pair| Some(pair.split_once('=')?.0));
        let labels =
            labels.skip(if series.contains("namespace=") { 2 } else { 0 }).collect::<Vec<_>>().join(", ");
        rows.insert(format!("| `{name}{suffix}` | {kind} | {labels} | {help} |"));
    }
    let mut page = HEAD.to_owned();
    rows.iter().for_each(|row| writeln!(page, "{row}").unwrap());
    golden_files::check(&workspace().join("docs/reference/metrics.md"), &page, "docs", "");
}
