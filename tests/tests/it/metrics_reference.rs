//! Generates `docs/reference/metrics.md` from a running server, and checks that it is current.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use weir_tests::weir::Home;
use weir_tests::{golden_files, workspace};

const HEAD: &str = "# Metrics

<!-- Generated from the server's response by `make docs`. -->

`GET /metrics` on the admin address returns these metrics in the Prometheus text format, or in OpenMetrics if the client
accepts it. [Upgrading](../upgrading.md#renamed-keys-metrics-and-apis) lists the former names that are also served.

| Metric | Type | Description |
| --- | --- | --- |
";

#[test]
fn metrics_reference_is_current() {
    let weir = Home::new().start();
    let response = weir.try_call("GET", "/metrics", &[("Accept", "application/openmetrics-text")], b"");
    let text = response.unwrap().ok().to_string();
    let comments = |prefix| -> BTreeMap<&str, &str> {
        text.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' ')).collect()
    };
    let types = comments("# TYPE ");
    let mut rows = BTreeSet::new();
    for (name, help) in
        comments("# HELP ").into_iter().filter(|(_, help)| !help.contains("(deprecated name)"))
    {
        let (suffix, kind) = match types[name] {
            "counter" => ("_total", "counter"),
            "info" => ("_info", "gauge"),
            kind => ("", kind),
        };
        rows.insert(format!("| `{name}{suffix}` | {kind} | {help} |"));
    }
    let mut page = HEAD.to_owned();
    rows.iter().for_each(|row| writeln!(page, "{row}").unwrap());
    golden_files::check(&workspace().join("docs/reference/metrics.md"), &page, "docs", "");
}
